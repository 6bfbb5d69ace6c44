//! Finds a store's busiest partitions in its conflict index, so that transactions pay nothing for the count.

use super::CommandStore;
use protocol::{Hlc, Hooks, Key};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A partition with its recent transactions. Ephemeral reads leave no record, and are not counted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HotKey {
    /// The partition.
    pub key: Key,
    /// The recent transactions.
    pub transactions: usize,
    /// The transactions of any age that are neither applied nor invalidated.
    pub unfinished: usize,
}

impl<H: Hooks> CommandStore<H> {
    /// The `most` partitions with the most transactions that began at or after `since`, the busiest first.
    pub fn hot_keys(&self, since: Hlc, most: usize) -> Vec<HotKey> {
        let mut top = BinaryHeap::with_capacity(most + 1);
        for (key, cfk) in self.keys.iter() {
            let count = cfk.entries().len() - cfk.entries().partition_point(|entry| entry.id.hlc() < since);
            if count > 0 && (top.len() < most || top.peek().is_some_and(|Reverse(least)| (count, key) > *least)) {
                top.push(Reverse((count, key)));
            }
            if top.len() > most {
                top.pop();
            }
        }
        let hot = |Reverse((transactions, key)): Reverse<(usize, &Key)>| {
            let active = self.keys[key].entries().iter().rev().take(self.keys[key].active_len());
            HotKey {
                key: key.clone(),
                transactions,
                unfinished: active.filter(|entry| !entry.status.is_done()).count(),
            }
        };
        top.into_sorted_vec().into_iter().map(hot).collect()
    }
}
