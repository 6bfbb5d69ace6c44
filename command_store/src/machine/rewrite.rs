//! Journal compaction: copies live commands forward so that the oldest segment can be deleted.
//!
//! Each command's full state is appended within one turn, after all its deltas. The rows must then be checkpointed
//! before the segment is deleted, for two reasons. Garbage-collected transactions are not copied, so only the rows keep
//! their writes. Copied transactions are replayed after later ones, which is harmless only if the rows already contain
//! them all; replay does not even repeat the writes of a durable one.

use super::{CommandStore, StoreInput, Turn};
use crate::watermarks;
use protocol::{Cardinality, Domain, Hlc, Hooks, TxnId, TxnKind, TxnShape};

impl<H: Hooks> CommandStore<H> {
    /// Returns those of `ids` that may still be needed. The records of the others can be deleted.
    pub fn survivors(&self, ids: impl Iterator<Item = TxnId>) -> Vec<TxnId> {
        let blocked = self.config.topology.blocked_groups();
        // Below this time, `lingering` has every id with an entry. It is incomplete while keys are queued for collection.
        let unlisted_from = match self.gc_before_outside(blocked) {
            _ if !self.gc_queue.is_empty() => Hlc(0),
            None => Hlc(u64::MAX),
            Some(lowest) if blocked.is_empty() => lowest,
            Some(_) => self.watermarks.max_gc_before(),
        };
        let survives = |id: &TxnId| {
            !id.kind().is_sync_point()
                && (id.hlc() >= unlisted_from || self.lingering.contains_key(id) || self.commands.contains_key(id))
        };
        ids.filter(survives).collect()
    }

    /// Appends the command's full state. An evicted command is loaded first, and skipped if it has been
    /// garbage-collected by then.
    pub(super) fn on_rewrite(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        match self.commands.get(&id) {
            Some(tracked) => turn.out.append(id, tracked.command.to_diff()),
            None => self.load_first(turn, StoreInput::Rewrite { txn_id: id }),
        }
    }

    pub(super) fn on_rewrite_bounds(&mut self, turn: &mut Turn<'_>) {
        let shape = TxnShape {
            domain: Domain::Range,
            kind: TxnKind::ExclusiveSyncPoint,
            cardinality: Cardinality::Any,
            ..TxnShape::default()
        };
        for diff in self.watermarks.to_diffs(&self.config.topology) {
            let bound = diff.execute_at.unwrap_or_default();
            turn.out.append(TxnId::new(bound.epoch(), bound.hlc(), self.config.node, shape), diff);
        }
        for diff in self.stamps.recent.clients.to_diffs(turn.now.wall) {
            turn.out.append(watermarks::record_id(self.config.node, Hlc(turn.now.wall.0)), diff);
        }
    }
}
