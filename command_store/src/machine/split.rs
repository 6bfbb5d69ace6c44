//! Splits a bundle that is blocked at some of its keys: reads and applies it at each other key as soon as that is ready.
//!
//! A key is *applied early* once the writes to it are known, from the data of its part or from the whole outcome. The
//! bundle then blocks nothing there. It stays open for garbage collection and recovery until it is applied at all keys.

use super::{CommandStore, ReplyTo, Tracked, Turn};
use protocol::bundle::Parts;
use protocol::message::{CommitOutcome, Reply, ReplyVerb, Split, SplitRead};
use protocol::{
    Ballot, Bytes, CommandDiff, Effect, Hooks, Key, Micros, Mutant, NodeId, ReadId, RowQuery, Scope, Status, Ticket,
    TxnId,
};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Tells the query for some keys of a bundle from the one for all of them.
pub(super) const READ_SERIAL: u64 = 1;

/// A blocked outcome is split after the delay for blockers divided by this. Most wait only for a message in flight.
const DELAY_SHARE: u64 = 4;

/// The pending reads of a split bundle.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct SplitReads {
    /// The latest request of each node.
    readers: BTreeMap<NodeId, SplitReader>,
    rows_asked: bool,
}

#[derive(Clone, PartialEq, Debug)]
struct SplitReader {
    ticket: Ticket,
    ballot: Ballot,
    /// The keys for which it has not been sent data.
    wanted: BTreeSet<Key>,
    /// The first reply is sent even without data, because it names the keys that wait.
    is_answered: bool,
}

impl Tracked {
    pub(super) fn is_split(&self) -> bool {
        self.split_reads.is_some() || self.command.parts().is_some()
    }
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_split(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: &Scope, split: Split) {
        let id = reply_to.txn_id;
        let Split { stable, mut data } = split;
        if self.known(id).promised() > stable.ballot && self.has_abandoned_key(id) {
            return;
        }
        let reads = stable.readers.contains(self.config.node);
        let at = stable.execute_at;
        let is_taken = matches!(self.take_stable(turn, id, scope, stable), Ok(()) | Err(CommitOutcome::AlreadyDone));
        // With an outcome, the store needs no data and serves no read.
        if !is_taken || self.known(id).status() != Status::Stable || !self.known(id).can_split() {
            return;
        }
        let own = self.keys_of(id);
        if reads && !self.watermarks.is_unreadable(at, &own) {
            let is_wanted = |key: &&Key| self.can_read(key) && data.iter().all(|(known, _)| known != *key);
            let wanted = own.iter().filter(is_wanted).cloned().collect();
            let reader = SplitReader { ticket: reply_to.ticket, ballot: reply_to.ballot, wanted, is_answered: false };
            if let Some(tracked) = self.commands.get_mut(&id) {
                tracked.split_reads.get_or_insert_default().readers.insert(reply_to.from, reader);
            }
        }
        // Both the request and the store have whole parts, so what remains are whole parts too.
        data.retain(|(key, _)| self.known(id).parts().is_none_or(|parts| parts.data_at(key).is_none()));
        if data.iter().any(|(key, _)| own.contains(key)) {
            self.add_parts(turn, id, Parts { data, applied: Vec::new() });
        }
        self.runnable.push_back(id);
    }

    fn add_parts(&mut self, turn: &mut Turn<'_>, id: TxnId, parts: Parts) {
        let Some(scope) = self.known(id).scope().cloned() else { return };
        self.update(turn, id, &scope, CommandDiff { parts: Some(Arc::new(parts)), ..CommandDiff::default() });
    }

    /// Goes on with the bundle `id`, which has ceased to wait at one key and still waits at another.
    pub(super) fn on_key_ready(&mut self, id: TxnId, now: Micros) {
        let Some(tracked) = self.commands.get(&id) else { return };
        if tracked.is_split() {
            self.runnable.push_back(id);
        }
        if tracked.command.status() == Status::Stable {
            // The bundle may have no coordinator that reads the key.
            let index = tracked.command.scope().map_or(0, |scope| self.index_in_home_shard(scope));
            self.progress.reset_backoff(id, now, index);
        } else {
            self.watch_outcome(id, now);
        }
    }

    /// Splits `id` after a delay, if it is a bundle that has an outcome and is blocked. No coordinator would.
    pub(super) fn watch_outcome(&mut self, id: TxnId, now: Micros) {
        let Some(tracked) = self.commands.get_mut(&id) else { return };
        let is_blocked = tracked.command.status() == Status::PreApplied && tracked.command.can_split();
        if is_blocked && !tracked.is_late_outcome && !self.hooks.mutant(Mutant::OutcomeNeverSplit) {
            tracked.is_late_outcome = true;
            self.late_outcomes.push_back((now + Micros(self.config.progress.blocked_delay.0 / DELAY_SHARE), id));
        }
    }

    pub(super) fn split_late_outcomes(&mut self, turn: &mut Turn<'_>) {
        while let Some((due, id)) = self.late_outcomes.front().copied() {
            // An entry whose bundle has been applied is removed at once, so that it causes no wake-up.
            if let Some(tracked) = self.commands.get_mut(&id)
                && tracked.command.status() == Status::PreApplied
            {
                if due > turn.now.mono {
                    return;
                }
                tracked.is_late_outcome = false;
                self.apply_ready_keys(turn, id);
            }
            self.late_outcomes.pop_front();
        }
    }

    /// Applies the bundle `id` at the keys that are ready and whose writes are known.
    pub(super) fn apply_ready_keys(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        let Some(Tracked { command, waiting_on, is_scheduled: true, .. }) = self.commands.get(&id) else { return };
        let (Some(txn), Some(at)) = (command.txn(), command.execute_at()) else { return };
        let is_due = |key: &Key| {
            let is_ready = !waiting_on.contains(key) || self.hooks.mutant(Mutant::SplitSkipsWait);
            let has_data = command.parts().is_some_and(|parts| parts.data_at(key).is_some());
            is_ready
                && (has_data || command.outcome().is_some())
                && !command.is_applied_early(key)
                && !self.is_below_floor(id, key)
        };
        let applied: Vec<Key> = self.keys_of(id).into_iter().filter(is_due).collect();
        if applied.is_empty() || !turn.out.require_format(&*self.semantics, txn) {
            return;
        }
        let writes = self.writes_at(id, &applied);
        if !writes.is_empty() {
            turn.out.push(Effect::WriteRows { at, writes });
        }
        self.latest_write = self.latest_write.max(at.hlc());
        self.add_parts(turn, id, Parts { data: Vec::new(), applied: applied.clone() });
        self.finish_stamps_at(id, turn.now, &applied);
        self.release_ephemeral_reads(turn, id, |key| applied.contains(key));
    }

    /// The store's own writes of the split bundle `id` to `keys`.
    pub(super) fn writes_at(&self, id: TxnId, keys: &[Key]) -> SmallVec<(Key, Bytes), 2> {
        if keys.is_empty() {
            return SmallVec::new();
        }
        let command = self.known(id);
        let mut writes = command.known_writes(id, &*self.semantics);
        writes.retain(|(key, _)| keys.contains(key));
        self.own_writes(id, &writes, command.deps())
    }

    /// Queries the rows of the ready keys that a reader of the stable bundle `id` lacks.
    pub(super) fn read_ready_keys(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        let Some(Tracked { command, waiting_on, split_reads: Some(reads), .. }) = self.commands.get(&id) else {
            return;
        };
        let (Some(txn), Some(at)) = (command.txn(), command.execute_at()) else { return };
        if reads.rows_asked || !turn.out.require_format(&*self.semantics, txn) {
            return;
        }
        let is_stored = |key: &Key| command.parts().is_some_and(|parts| parts.data_at(key).is_some());
        let is_due = |key: &Key| {
            let is_wanted = reads.readers.values().any(|reader| reader.wanted.contains(key));
            is_wanted
                && !waiting_on.contains(key)
                && !is_stored(key)
                && self.can_read(key)
                && !self.is_below_floor(id, key)
        };
        let mut keys = self.keys_of(id);
        keys.retain(|key| is_due(key));
        if keys.is_empty() {
            return self.answer_split_readers(turn, id, Vec::new());
        }
        let query = RowQuery::Read { id: ReadId { txn_id: id, serial: READ_SERIAL }, body: txn.body.clone(), at, keys };
        turn.out.push(Effect::QueryRows(query));
        if let Some(reads) = self.commands.get_mut(&id).and_then(|tracked| tracked.split_reads.as_mut()) {
            reads.rows_asked = true;
        }
    }

    pub(super) fn on_split_data(&mut self, turn: &mut Turn<'_>, id: TxnId, data: Vec<(Key, Bytes)>) {
        let Some(Tracked { command, split_reads: Some(reads), .. }) = self.commands.get_mut(&id) else { return };
        reads.rows_asked = false;
        if command.status() == Status::Stable {
            self.answer_split_readers(turn, id, data);
            // Further keys may have become ready during the query.
            self.runnable.push_back(id);
        }
    }

    /// Sends each reader what it lacks of the stored parts and of the data that was `read` from the rows.
    fn answer_split_readers(&mut self, turn: &mut Turn<'_>, id: TxnId, read: Vec<(Key, Bytes)>) {
        let Some(Tracked { command, waiting_on, split_reads: Some(reads), .. }) = self.commands.get_mut(&id) else {
            return;
        };
        // The stored data prevails, because its key may have been applied during the query.
        let stored = command.parts().map_or(&[][..], |parts| &parts.data);
        let known: BTreeMap<Key, Bytes> = read.into_iter().chain(stored.iter().cloned()).collect();
        for (from, reader) in &mut reads.readers {
            let new = known.iter().filter(|(key, _)| reader.wanted.remove(*key));
            let data: Vec<(Key, Bytes)> = new.map(|(key, data)| (key.clone(), data.clone())).collect();
            if std::mem::replace(&mut reader.is_answered, true) && data.is_empty() {
                continue;
            }
            let verb = ReplyVerb::SplitRead(SplitRead { data, waiting: waiting_on.iter().cloned().collect() });
            turn.out.reply(*from, reader.ticket, Reply { txn_id: id, ballot: reader.ballot, verb });
        }
    }
}
