//! What a backup needs to know about a store to find a consistent point. Nothing here changes the store.

use super::CommandStore;
use crate::cfk::{Entry, EntryStatus};
use protocol::{Epoch, Hlc, Hooks, RoutingKey, TxnKind};

/// A store's transactions relative to the point of a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cut {
    /// The epoch of the store's topology.
    pub epoch: Epoch,
    /// No execution time that the store has voted for, accepted, applied or received in copied rows is later.
    pub highest: Hlc,
    /// The writes that the store has witnessed and not finished, and that may execute before the point, once per key.
    pub unfinished: u64,
}

impl<H: Hooks> CommandStore<H> {
    /// Takes time in proportion to the keys that have transactions in memory.
    pub fn cut(&self, point: Hlc) -> Cut {
        self.cut_of(point, &|_| true)
    }

    /// Like [`Self::cut`], but counts unfinished writes only on the keys for which `is_awaited` holds.
    pub fn cut_of(&self, point: Hlc, is_awaited: &dyn Fn(RoutingKey) -> bool) -> Cut {
        let is_unfinished = |entry: &&Entry| match entry.status {
            _ if entry.id.kind() != TxnKind::Write || entry.id.hlc() >= point => false,
            // A majority has witnessed every committed transaction, so a mere dependency need not be waited for.
            EntryStatus::Transitive | EntryStatus::Applied | EntryStatus::Invalidated => false,
            status => !status.is_decided() || entry.at.hlc() < point,
        };
        let highest = self.latest_write.max(self.watermarks.max_in_rows());
        let mut cut = Cut { epoch: self.config.topology.epoch(), highest, unfinished: 0 };
        for (key, cfk) in self.keys.iter() {
            cut.highest = cut.highest.max(cfk.max_conflict().hlc());
            if is_awaited(key.routing) {
                cut.unfinished +=
                    cfk.entries().iter().rev().take(cfk.active_len()).filter(is_unfinished).count() as u64;
            }
        }
        cut
    }
}
