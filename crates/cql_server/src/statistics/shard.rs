//! The statistics that one thread records, and their eviction.

use super::{Call, Label, Record, SlowStatement, Totals};
use cql_txn::roles::Actor;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A full shard evicts one in this many of its entries at once, which keeps the cost per new entry constant.
const EVICTED_SHARE: usize = 10;

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) label: Arc<Label>,
    pub(super) role: Option<Arc<Actor>>,
    pub(super) totals: Totals,
    /// The number of its last call among all of the shard.
    last_call: u64,
}

#[derive(Default)]
pub(super) struct Shard {
    /// By the ids of the statement and the role.
    entries: BTreeMap<(u64, Option<u64>), Box<Entry>>,
    call_count: u64,
    pub(super) evicted_count: u64,
    /// Oldest first.
    pub(super) slow: VecDeque<SlowStatement>,
}

impl Shard {
    /// Adds `call` to its entry, of which there may be `entries_max`. Only a new entry asks for the time.
    pub(super) fn record(
        &mut self,
        label: &Arc<Label>,
        role: Option<&Actor>,
        call: &Call,
        now_us: impl FnOnce() -> u64,
        entries_max: usize,
    ) -> &Entry {
        let key = (label.id, role.map(|role| role.id));
        // A restore can give the id of one role to another.
        if self.entries.get(&key).is_none_or(|entry| entry.role.as_deref() != role) {
            if self.entries.len() >= entries_max {
                self.evict();
            }
            let role = role.cloned().map(Arc::new);
            let entry = Entry { label: Arc::clone(label), role, totals: Totals::new(now_us()), last_call: 0 };
            self.entries.insert(key, Box::new(entry));
        }
        let entry = self.entries.get_mut(&key).expect("the entry exists or was just inserted");
        self.call_count += 1;
        entry.last_call = self.call_count;
        entry.totals.add(call);
        entry
    }

    /// Evicts the entries that were called least recently.
    fn evict(&mut self) {
        let mut last_calls = Vec::from_iter(self.entries.values().map(|entry| entry.last_call));
        let count = last_calls.len().div_ceil(EVICTED_SHARE);
        let Some(rank) = count.checked_sub(1) else { return };
        let newest_evicted = *last_calls.select_nth_unstable(rank).1;
        self.entries.retain(|_, entry| entry.last_call > newest_evicted);
        self.evicted_count += count as u64;
    }

    pub(super) fn keep_slow(&mut self, slow: SlowStatement, slow_max: usize) {
        if self.slow.len() >= slow_max {
            self.slow.pop_front();
        }
        self.slow.push_back(slow);
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        self.entries.values().map(|entry| Entry::clone(entry)).collect()
    }

    pub(super) fn reset(&mut self, record: Record) {
        match record {
            Record::Statements => self.entries.clear(),
            Record::SlowStatements => self.slow.clear(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALL: Call =
        Call { duration_us: 5, queue_us: 0, dependency_us: 0, rows: 0, rows_read: 0, outcome: Ok("fast") };

    fn label(number: usize) -> Arc<Label> {
        Arc::new(Label::of(&format!("SELECT v FROM t{number}"), None))
    }

    #[test]
    fn a_flood_of_new_statements_evicts_only_those_that_are_not_called() {
        let mut shard = Shard::default();
        let frequent = label(0);
        for number in 1..=1000 {
            shard.record(&frequent, None, &CALL, || 0, 20);
            shard.record(&label(number), None, &CALL, || 0, 20);
            assert!(shard.entries.len() <= 20);
        }
        assert_eq!(shard.entries[&(frequent.id, None)].totals.calls, 1000);
        assert!((984..=1000).all(|number| shard.entries.contains_key(&(label(number).id, None))));
        assert_eq!(shard.evicted_count + shard.entries.len() as u64, 1001);
    }

    #[test]
    fn a_role_does_not_inherit_the_entry_of_another_with_its_id() {
        let mut shard = Shard::default();
        for name in ["alice", "bob"] {
            let role = Actor { name: name.into(), id: 4 };
            let entry = shard.record(&label(0), Some(&role), &CALL, || 0, 20);
            assert_eq!((entry.role.as_deref(), entry.totals.calls), (Some(&role), 1));
        }
    }
}
