//! What a backup needs to know about a store to find a consistent point. Nothing here changes the store.

use super::CommandStore;
use crate::cfk::{Entry, EntryStatus};
use protocol::{Epoch, Hlc, Hooks, RoutingKey, Status, TxnId, TxnKind, UnfinishedIds};

/// A store's transactions relative to the point of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cut {
    /// The epoch of the store's topology.
    pub epoch: Epoch,
    /// No execution time that the store has voted for, accepted, applied or received in copied rows is later.
    pub highest: Hlc,
    /// The writes that the store has witnessed and not finished, and that may execute before the point, once per key.
    pub unfinished: u64,
    /// Present if the caller has named transactions to leave out.
    pub by_id: Option<UnfinishedIds>,
}

impl<H: Hooks> CommandStore<H> {
    /// Takes time in proportion to the keys that have transactions in memory.
    pub fn cut(&self, point: Hlc) -> Cut {
        self.cut_of(point, &|_| true, None)
    }

    /// Like [`Self::cut`], but counts unfinished writes only on the keys for which `is_awaited` holds. The sorted
    /// transactions that are `left_out` count only once they have an outcome, and then also if they are applied.
    pub fn cut_of(&self, point: Hlc, is_awaited: &dyn Fn(RoutingKey) -> bool, left_out: Option<&[TxnId]>) -> Cut {
        let is_unfinished = |entry: &&Entry| match entry.status {
            _ if entry.id.kind() != TxnKind::Write || entry.id.hlc() >= point => false,
            // A majority has witnessed every committed transaction, so a mere dependency need not be waited for.
            EntryStatus::Transitive | EntryStatus::Applied | EntryStatus::Invalidated => false,
            status => !status.is_decided() || entry.at.hlc() < point,
        };
        let highest = self.latest_write.max(self.watermarks.max_in_rows());
        let mut cut = Cut { epoch: self.config.topology.epoch(), highest, unfinished: 0, by_id: None };
        let is_left_out = |id: TxnId| left_out.is_some_and(|ids| ids.binary_search(&id).is_ok());
        let has_outcome = |entry: &Entry| {
            entry.status == EntryStatus::Applied
                || self.command(entry.id).is_some_and(|command| command.status() == Status::PreApplied)
        };
        let mut by_id = UnfinishedIds::default();
        for (key, cfk) in self.keys.iter() {
            cut.highest = cut.highest.max(cfk.max_conflict().hlc());
            if !is_awaited(key.routing) {
                continue;
            }
            for entry in cfk.entries().iter().rev().take(cfk.active_len()).filter(is_unfinished) {
                cut.unfinished += u64::from(!is_left_out(entry.id));
                if left_out.is_some() && !has_outcome(entry) && by_id.without_outcome.len() < UnfinishedIds::IDS_MAX {
                    by_id.without_outcome.insert(entry.id);
                }
            }
            if left_out.is_some_and(|ids| !ids.is_empty()) {
                let finishing = cfk.entries().iter().filter(|entry| is_left_out(entry.id) && has_outcome(entry));
                by_id.with_outcome.extend(finishing.map(|entry| entry.id));
            }
        }
        cut.unfinished += by_id.with_outcome.len() as u64;
        Cut { by_id: left_out.map(|_| by_id), ..cut }
    }
}
