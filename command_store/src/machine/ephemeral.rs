//! Serves ephemeral reads: reports their deps, and returns their data once those deps are applied.
//!
//! An ephemeral read is not journaled, has no dependents and is never recovered. Its coordinator resends unanswered
//! requests.
//!
//! Nothing holds writes back for such a read, so a write may *overtake* it: execute in a later second, and be applied
//! first. That write took some values for expired which the read's id still takes for live. A range deletion, for one,
//! skips them. The read therefore moves to the time of the write.

use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{EphemeralReadDeps, GetEphemeralReadDeps, ReadEphemeral, ReadOk, ReadSuperseded, ReplyVerb};
use protocol::{
    Bytes, Effect, Hlc, Hooks, Key, Micros, Mutant, Participants, ReadId, RowQuery, Scope, Timestamp, Txn, TxnId,
    invariant, paranoid,
};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum pending reads. Beyond it the oldest is dropped, like a lost message.
const READS_MAX: usize = 4096;

/// A pending read is dropped when one that is this much newer arrives. Its client has timed out by then.
const AGE_MAX: Micros = Micros::from_secs(30);

/// A pending ephemeral read.
struct EphemeralRead {
    reply_to: ReplyTo,
    txn: Txn,
    keys: SmallVec<Key, 2>,
    /// The reply that the data completes. Set only in the first round.
    named: Option<EphemeralReadDeps>,
    /// The deps that are not yet applied locally.
    waits_for: BTreeSet<TxnId>,
    /// Identifies this request's query of the rows. An earlier request's answer may lack the writes of later deps.
    serial: u64,
    /// See [`ReadOk::moved_to`].
    moved_to: Option<Hlc>,
}

/// Values expire at whole seconds, so times within one second give a read the same rows.
pub(super) fn is_in_later_second(time: Hlc, read: TxnId) -> bool {
    const SECOND: u64 = Micros::from_secs(1).0;
    time.0 / SECOND > read.hlc().0 / SECOND
}

impl EphemeralRead {
    fn query(&self) -> Effect {
        invariant!(self.waits_for.is_empty(), "an ephemeral read queries the rows only after its deps");
        let txn_id = self.reply_to.txn_id;
        let serial = self.serial;
        let body = self.txn.body.clone();
        let keys = self.keys[..].into();
        let at = txn_id.read_time(self.moved_to);
        Effect::QueryRows(RowQuery::Read { id: ReadId { txn_id, serial }, body, at, keys })
    }
}

/// The pending ephemeral reads of one store.
#[derive(Default)]
pub(super) struct EphemeralReads {
    /// Ordered by id, so the oldest read is first.
    reads: BTreeMap<TxnId, Box<EphemeralRead>>,
    /// The reads that each transaction blocks.
    waiting: BTreeMap<TxnId, SmallVec<TxnId, 2>>,
    last_serial: u64,
}

impl EphemeralReads {
    /// Drops all reads. Their coordinators start them again in the new topology.
    pub(super) fn clear(&mut self) {
        *self = Self { last_serial: self.last_serial, ..Self::default() };
    }

    fn next_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    /// Adds a read, replacing any earlier request with the same id.
    fn put(&mut self, read: Box<EphemeralRead>) {
        let id = read.reply_to.txn_id;
        let waits_for = read.waits_for.clone();
        if let Some(earlier) = self.reads.insert(id, read) {
            self.stop_waiting(id, &earlier);
        }
        for awaited in waits_for {
            self.waiting.entry(awaited).or_default().push(id);
        }
        while let Some((oldest, _)) = self.reads.first_key_value()
            && (self.reads.len() > READS_MAX || oldest.hlc().0 + AGE_MAX.0 < id.hlc().0)
        {
            let oldest = *oldest;
            self.take(oldest);
        }
    }

    fn take(&mut self, id: TxnId) -> Option<Box<EphemeralRead>> {
        let read = self.reads.remove(&id)?;
        self.stop_waiting(id, &read);
        invariant!(!self.reads.is_empty() || self.waiting.is_empty(), "only pending reads wait for transactions");
        Some(read)
    }

    fn stop_waiting(&mut self, id: TxnId, read: &EphemeralRead) {
        for awaited in &read.waits_for {
            if let Some(waiting) = self.waiting.get_mut(awaited) {
                waiting.retain(|other| *other != id);
                if waiting.is_empty() {
                    self.waiting.remove(awaited);
                }
            }
        }
    }

    /// Ends the waits for `id` of the reads at whose keys it `is_done`. Returns those that wait no more.
    fn release(&mut self, id: TxnId, is_done: impl Fn(&Key) -> bool) -> Vec<TxnId> {
        let mut released = Vec::new();
        for waiting in self.waiting.remove(&id).unwrap_or_default() {
            let Some(read) = self.reads.get_mut(&waiting) else { continue };
            if !read.keys.iter().all(&is_done) {
                self.waiting.entry(id).or_default().push(waiting);
                continue;
            }
            read.waits_for.remove(&id);
            if read.waits_for.is_empty() {
                released.push(waiting);
            }
        }
        released
    }
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_get_ephemeral_read_deps(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: &Scope,
        get: GetEphemeralReadDeps,
    ) {
        let mut keys = self.own_keys(reply_to.txn_id, scope.keys());
        // A write with a higher id may have been acknowledged before the read began, because clocks differ.
        let (deps, backlog) = self.conflicts(reply_to.txn_id, &keys, Timestamp::MAX);
        let is_bundle = scope.keys().len() > 1;
        let watermarks = keys.iter().map(|key| (key, self.watermarks.gc_before_at(key)));
        let gc_before = if is_bundle {
            Some(EphemeralReadDeps::checksum(watermarks))
        } else {
            watermarks.map(|(_, bound)| bound).max()
        };
        let is_reader = get.reader == self.config.node;
        if is_bundle && is_reader && backlog.is_some() {
            keys.retain(|key| deps.at(key).is_some_and(|deps| deps.iter().all(|dep| self.is_done_at(dep.id, key))));
        }
        // Only the second round can move a read to another time.
        let is_overtaken = is_reader && self.overtaken_at(reply_to.txn_id, &keys).is_some();
        if is_overtaken && is_bundle {
            keys.retain(|key| self.overtaken_at(reply_to.txn_id, std::slice::from_ref(key)).is_none());
        }
        let named = EphemeralReadDeps { deps, data: None, gc_before };
        let can_read = is_reader
            && ((backlog.is_none() && !is_overtaken) || is_bundle)
            && keys.iter().all(|key| self.can_read(key))
            && !self.watermarks.is_unreadable(reply_to.txn_id.as_timestamp(), &keys);
        if can_read {
            let waits_for = BTreeSet::new();
            let serial = self.ephemeral_reads.next_serial();
            let read =
                EphemeralRead { reply_to, txn: get.txn, keys, named: Some(named), waits_for, serial, moved_to: None };
            return self.read_ephemeral(turn, read);
        }
        self.answer(turn, reply_to, ReplyVerb::EphemeralReadDeps(named), false);
    }

    pub(super) fn on_read_ephemeral(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: &Scope,
        read: ReadEphemeral,
    ) {
        let keys = self.own_keys(reply_to.txn_id, scope.keys());
        if self.watermarks.is_unreadable(reply_to.txn_id.as_timestamp(), &keys)
            || !keys.iter().all(|key| self.can_read(key))
        {
            return self.answer(turn, reply_to, ReplyVerb::ReadSuperseded(ReadSuperseded {}), false);
        }
        let mut waits_for = BTreeSet::new();
        let skips_wait = self.hooks.mutant(Mutant::EphemeralReadSkipsWait);
        for (key, set) in read.deps.sets().iter().filter(|(key, _)| !skips_wait && keys.binary_search(key).is_ok()) {
            for dep in set.iter() {
                if !self.is_done_at(dep.id, key) {
                    waits_for.insert(dep.id);
                    self.watch_read_blocker(dep.id, key, turn.now.mono);
                }
            }
        }
        let serial = self.ephemeral_reads.next_serial();
        let moved_to = self.overtaken_at(reply_to.txn_id, &keys);
        let read = EphemeralRead { reply_to, txn: read.txn, keys, named: None, waits_for, serial, moved_to };
        self.read_ephemeral(turn, read);
    }

    /// If a write or a purge at `keys` may have overtaken the `read`, returns a time that none of them has passed.
    pub(super) fn overtaken_at(&self, read: TxnId, keys: &[Key]) -> Option<Hlc> {
        let in_store = self.latest_write.max(self.watermarks.max_in_rows());
        if !is_in_later_second(in_store, read) || self.hooks.mutant(Mutant::OvertakenReadKeepsTime) {
            return None;
        }
        let latest_at = |key: &Key| {
            let recorded = self.keys.get(key).map_or(Hlc(0), |cfk| cfk.max_conflict().hlc());
            recorded.min(self.latest_write).max(self.watermarks.gc_before_at(key))
        };
        keys.iter().map(latest_at).max().filter(|latest| is_in_later_second(*latest, read))
    }

    /// Whether `id` is applied, invalidated or garbage-collected at `key`.
    pub(super) fn is_done_at(&self, id: TxnId, key: &Key) -> bool {
        let entry = self.keys.get(key).and_then(|cfk| cfk.get(id));
        entry.map_or_else(|| self.skips(id, key), |entry| entry.status.is_done())
    }

    /// Ensures that the progress log watches `id`, which blocks a read at `key`.
    pub(super) fn watch_read_blocker(&mut self, id: TxnId, key: &Key, now: Micros) {
        if !self.track_unknown(id, key, now) {
            self.progress.watch_blocker(id, &Scope::Part(Participants::of_keys(vec![key.clone()])), now);
        }
    }

    fn read_ephemeral(&mut self, turn: &mut Turn<'_>, read: EphemeralRead) {
        if !turn.out.require_format(&*self.semantics, &read.txn) {
            return;
        }
        if let Some(earlier) = self.ephemeral_reads.reads.get_mut(&read.reply_to.txn_id)
            && earlier.waits_for.is_empty()
            && earlier.named.is_some() == read.named.is_some()
        {
            // A resent request joins the running query. Otherwise a read slower than the timeout would never finish.
            earlier.reply_to = read.reply_to;
            return;
        }
        if read.waits_for.is_empty() {
            turn.out.push(read.query());
        }
        self.ephemeral_reads.put(Box::new(read));
    }

    /// Resumes the reads that waited for `id`, which is now applied or invalidated where it `is_done`.
    pub(super) fn release_ephemeral_reads(&mut self, turn: &mut Turn<'_>, id: TxnId, is_done: impl Fn(&Key) -> bool) {
        if self.ephemeral_reads.waiting.is_empty() {
            return;
        }
        for released in self.ephemeral_reads.release(id, is_done) {
            let moved_to = self.overtaken_at(released, &self.ephemeral_reads.reads[&released].keys);
            if let Some(read) = self.ephemeral_reads.reads.get_mut(&released) {
                read.moved_to = moved_to;
                turn.out.push(read.query());
            }
        }
    }

    /// Removes a read whose query the host has dropped, so that a resent request starts a new one.
    pub fn on_query_dropped(&mut self, id: ReadId) {
        if self.ephemeral_reads.reads.get(&id.txn_id).is_some_and(|read| read.serial == id.serial) {
            self.ephemeral_reads.take(id.txn_id);
        }
    }

    pub(super) fn on_ephemeral_data(&mut self, turn: &mut Turn<'_>, id: ReadId, data: Vec<(Key, Bytes)>) {
        if self.ephemeral_reads.reads.get(&id.txn_id).is_none_or(|read| read.serial != id.serial) {
            return;
        }
        let Some(read) = self.ephemeral_reads.take(id.txn_id) else { return };
        paranoid!(read.waits_for.is_empty(), "a blocked read does not take the data of an earlier request");
        let found = ReadOk::of(data);
        let verb = match read.named {
            Some(named) => ReplyVerb::EphemeralReadDeps(EphemeralReadDeps { data: Some(found.data), ..named }),
            None => ReplyVerb::ReadOk(ReadOk { moved_to: read.moved_to, ..found }),
        };
        self.answer(turn, read.reply_to, verb, false);
    }
}
