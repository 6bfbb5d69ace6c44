//! Reads a transaction's data at the moment of the vote. `docs/internals/protocol.md` has the argument.
//!
//! The vote does not wait for the rows, so a slow read does not cost the fast path.

use super::{CommandStore, ReplyTo, Turn};
use crate::fan_in::SINGLE;
use protocol::message::{EarlyRead, EarlyReadStatus, GcWatermarks, PreAcceptOk, ReadOk, ReplyVerb};
use protocol::{Bytes, Effect, Hooks, Key, Mutant, NodeSet, ReadId, RowQuery, TxnId};
use rustc_hash::FxHashMap;

/// Tells the query of an early read from the other queries of its transaction.
pub(super) const READ_SERIAL: u64 = 2;

/// With this many early reads waiting for the disk, further transactions read after their decision.
const READS_MAX: usize = 4096;

/// The replies that wait for their data.
pub(super) type EarlyReads = FxHashMap<TxnId, (ReplyTo, EarlyRead)>;

impl<H: Hooks> CommandStore<H> {
    /// Starts the read if this node is one of `readers`, and the `vote` that it has just cast allows it.
    pub(super) fn read_early(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        own: &[Key],
        readers: &NodeSet,
        vote: &PreAcceptOk,
    ) -> EarlyReadStatus {
        let txn_id = reply_to.txn_id;
        let gc_before = GcWatermarks::of(own, |key| self.watermarks.gc_before_at(key));
        if readers.contains(self.config.node)
            && self.can_read_early(txn_id, own, vote)
            && let Some(txn) = self.known(txn_id).txn()
            && turn.out.require_format(&*self.semantics, txn)
        {
            let id = ReadId { txn_id, serial: READ_SERIAL };
            let query = RowQuery::Read { id, body: txn.body.clone(), at: txn_id.as_timestamp(), keys: own.into() };
            turn.out.push(Effect::QueryRows(query));
            let read = EarlyRead { data: Vec::new(), deps: vote.deps.clone(), gc_before: gc_before.clone() };
            // The request's ticket merges the votes.
            self.early_reads.insert(txn_id, (ReplyTo { ticket: SINGLE, ..reply_to }, read));
            return EarlyReadStatus { is_reading: true, gc_before };
        }
        EarlyReadStatus { is_reading: false, gc_before }
    }

    fn can_read_early(&self, id: TxnId, own: &[Key], vote: &PreAcceptOk) -> bool {
        // A store that votes for the id has applied nothing later at these keys.
        vote.witnessed_at == id.as_timestamp()
            && (vote.deps_applied || self.hooks.mutant(Mutant::VoterReadsBeforeApplying))
            && own.iter().all(|key| self.can_read(key))
            && !self.watermarks.is_unreadable(id.as_timestamp(), own)
            && self.early_reads.len() < READS_MAX
            && !self.early_reads.contains_key(&id)
    }

    pub(super) fn on_early_data(&mut self, turn: &mut Turn<'_>, id: TxnId, data: Vec<(Key, Bytes)>) {
        let Some((reply_to, read)) = self.early_reads.remove(&id) else { return };
        let read = EarlyRead { data: ReadOk::of(data).data, ..read };
        self.answer(turn, reply_to, ReplyVerb::EarlyRead(read), false);
    }
}
