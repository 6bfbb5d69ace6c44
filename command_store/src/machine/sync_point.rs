//! The replica side of sync points: raises the watermarks, reports per-period counts, and garbage-collects.

use super::replay::is_reloadable;
use super::{CommandStore, ReplyTo, Turn};
use crate::cfk::Entry;
use crate::ledger::GcState;
use crate::watermarks::{self, is_below};
use protocol::Hlc;
use protocol::message::{
    AcceptOutcome, AcceptReply, ApplyOutcome, ApplyReply, CheckStatusReply, Close, Closed, CommitOutcome, CommitReply,
    Forget, InvalidateReply, Missed, PreAcceptNack, ReadSuperseded, Recount, RecountPage, Recounted, RecoverNack,
    RecoverRefusal, ReplyVerb, Request, Settle, Settled, SliceReport, StableReply, Verb,
};
use protocol::{Ballot, Command, Deps, DepsKnown, Durability, Hooks, Key, Mutant, Participants, Scope, Status, TxnId};
use protocol::{Range, Shard};

impl<H: Hooks> CommandStore<H> {
    /// Raises the admission watermark, but not beyond the local clock, because the sender's clock may be ahead.
    pub(super) fn on_close(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, close: &Close) {
        if close.ranges.is_empty() {
            // A rebuild asks for its bound.
            let bound = turn.hlc.issued_before();
            return self.answer(turn, reply_to, ReplyVerb::Closed(Closed { bound }), true);
        }
        let bound = self.lag.cap_sync_point(close.bound.min(turn.hlc.read(turn.now)), turn.now.mono);
        let is_new = self.watermarks.raise_reject_before(&close.ranges, bound);
        if is_new {
            turn.out.append(reply_to.txn_id, watermarks::diff(&close.ranges, bound, watermarks::ADMISSION_RECORD));
        }
        // The reply waits for fsync: after a restart, a vote below the bound would make the counts that follow wrong.
        self.answer(turn, reply_to, ReplyVerb::Closed(Closed { bound }), !is_new);
    }

    pub(super) fn on_settle(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, settle: &Settle) {
        let gc_before = self.watermarks.gc_before_in(&settle.ranges);
        let periods =
            self.shards_in(&settle.ranges).flat_map(|shard| self.ledger.periods(shard, gc_before, settle.bound));
        let ahead = settle.ranges.iter().flat_map(|range| self.watermarks.gc_above(*range, gc_before)).collect();
        // Joining adds up the shards' counts for each period.
        let mut counts =
            Settled { gc_before, periods: periods.collect(), ahead, ..Settled::default() }.join(Settled::default());
        if let Some(except) = &settle.except {
            self.leave_out(&mut counts, settle, &except.keys);
            self.sort_open_keys(&mut counts, settle, except);
        }
        self.answer(turn, reply_to, ReplyVerb::Settled(counts), true);
    }

    pub(super) fn shards_in(&self, ranges: &[Range]) -> impl Iterator<Item = (usize, &Shard)> {
        ranges.iter().flat_map(|range| self.config.topology.shards_in(*range))
    }

    /// Replies with one page of the applied transactions, at keys above `after`.
    pub(super) fn on_recount(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, recount: &Recount, after: Option<&Key>) {
        let mut applied = Vec::new();
        let mut page = RecountPage::default();
        let period_of = |entry: &Entry| entry.id.hlc().0 / self.config.period.0.max(1);
        'page: for &period in &recount.periods {
            let keys = self.shards_in(&recount.ranges).flat_map(|(shard, _)| self.ledger.keys(shard, period));
            for key in keys.filter(|key| Some(key) > after) {
                let entries = self.keys.get(&key).map_or(&[][..], |cfk| cfk.entries());
                let first = entries.partition_point(|entry| period_of(entry) < period);
                let in_period = entries[first..].iter().take_while(|entry| period_of(entry) == period);
                for entry in in_period.filter(|entry| entry.gc_state() == GcState::Applied) {
                    page.add(&key);
                    applied.push((key.clone(), entry.id));
                }
                if page.is_full() {
                    break 'page;
                }
            }
        }
        self.answer(turn, reply_to, ReplyVerb::Recounted(Recounted { applied }), false);
    }

    /// Starts progress checks for transactions that other replicas have applied, unless catch-up will fetch them.
    pub(super) fn on_missed(&mut self, turn: &mut Turn<'_>, missed: &Missed) {
        for (key, id) in &missed.applied {
            if !self.lag.will_reach(*id, turn.now.mono) && self.track_unknown(*id, key, turn.now.mono) {
                // The outcome is already durable, so its coordinator will not resend it.
                self.expedite(*id, turn.now.mono);
            }
        }
    }

    pub(super) fn on_forget(&mut self, turn: &mut Turn<'_>, id: TxnId, forget: &Forget) {
        if self.watermarks.raise_gc_before(&forget.ranges, forget.bound) {
            turn.out.append(id, watermarks::diff(&forget.ranges, forget.bound, watermarks::GC_RECORD));
            let shards: Vec<usize> = self.shards_in(&forget.ranges).map(|(index, _)| index).collect();
            for shard in shards {
                self.follow_watermarks(shard);
            }
            self.collect_partial_invalidations();
        }
    }

    /// Removes from the counts of a shard what is below the GC watermark of its key, and queues those keys.
    fn follow_watermarks(&mut self, shard: usize) {
        if !self.watermarks.is_even(self.config.topology.shards()[shard].range) {
            let keys = self.ledger.take_below(shard, Hlc(u64::MAX));
            self.recount(keys);
        }
        self.queue_gc(shard);
    }

    /// Queues the keys of a shard that have state below its GC watermark.
    pub(super) fn queue_gc(&mut self, shard: usize) {
        let bound = self.watermarks.gc_before(&self.config.topology.shards()[shard].range);
        self.gc_queue.extend(self.ledger.take_below(shard, bound));
    }

    /// Adds the entries of `keys` to the ledger, which has no counts of them.
    pub(super) fn recount(&mut self, keys: Vec<Key>) {
        for key in keys {
            let Some((cfk, shard)) = self.keys.get(&key).zip(self.config.topology.shard_index(key.routing)) else {
                continue;
            };
            let gc_before = self.watermarks.gc_before_at(&key);
            for entry in cfk.entries().iter().filter(|entry| entry.id.hlc() >= gc_before) {
                self.ledger.change(shard, &key, entry.id, None, Some(entry.gc_state()));
            }
            self.gc_queue.push_back(key);
        }
    }

    /// Garbage-collects up to `most` queued keys.
    pub(super) fn collect_queued_keys(&mut self, most: usize) {
        protocol::prefetch(&self.keys, self.gc_queue.iter().take(most));
        for _ in 0..most {
            let Some(key) = self.gc_queue.pop_front() else { return };
            self.collect_key(key);
        }
    }

    /// Removes invalidations with a partial scope once they are below the GC watermark of every local shard.
    fn collect_partial_invalidations(&mut self) {
        let bound = self.min_gc_before();
        self.commands.retain(|id, tracked| is_reloadable(&tracked.command) || !is_below(*id, &tracked.command, bound));
    }

    fn collect_key(&mut self, key: Key) {
        let bound = self.watermarks.gc_before_at(&key);
        let shard = self.config.topology.shard_index(key.routing);
        let (Some(cfk), Some(shard)) = (self.keys.get_mut(&key), shard) else { return };
        let collected = cfk.collect_below(bound);
        let latest = cfk.latest(bound);
        for id in cfk.entries().iter().map(|entry| entry.id).take_while(|id| id.hlc() < bound) {
            self.lingering.entry(id).or_default().insert(key.clone());
        }
        for id in &collected {
            if let Some(keys) = self.lingering.get_mut(id) {
                keys.remove(&key);
                if keys.is_empty() {
                    self.lingering.remove(id);
                }
            }
        }
        if !cfk.entries().is_empty() || cfk.has_waiting() || latest >= bound {
            // Some state at this key is not below the watermark yet, so collect the key again later.
            self.ledger.schedule_gc(shard, key.clone(), latest.max(bound));
        } else {
            self.keys.swap_remove(&key);
        }
        for id in collected {
            // A command's shards may have different watermarks, so it stays until its last entry is gone.
            if self.command(id).is_some_and(|command| is_reloadable(command) && !self.has_entry(id, command, &key)) {
                self.commands.remove(&id);
            }
        }
    }

    /// Whether a local key of `command` still has its entry. Keys are collected in order, so the search begins after
    /// `collected` and usually ends at once.
    fn has_entry(&self, id: TxnId, command: &Command, collected: &Key) -> bool {
        let keys = command.scope().map_or(&[][..], Scope::keys);
        let (before, after) = keys.split_at(keys.partition_point(|key| key <= collected));
        let is_on_record = |key: &Key| self.keys.get(key).is_some_and(|cfk| cfk.get(id).is_some());
        after.iter().chain(before).any(|key| is_on_record(key) && self.owns(id, key))
    }

    /// After replay, drops the commands below the GC watermark that the journal still contained.
    pub(super) fn drop_below_gc(&mut self) {
        for id in self.txn_ids() {
            if self.is_collectable(id) {
                self.commands.remove(&id);
            }
        }
        self.collect_partial_invalidations();
    }

    /// Whether the command `id`, which is in memory, is below the GC watermark of each of its local keys.
    pub(super) fn is_collectable(&self, id: TxnId) -> bool {
        let command = &self.commands[&id].command;
        let bound = self.keys_of(id).iter().map(|key| self.watermarks.gc_before_at(key)).min();
        bound.is_none_or(|bound| is_reloadable(command) && is_below(id, command, bound))
    }

    /// After replay, garbage-collects all keys at once, so that the ledger starts at the GC watermark.
    pub(super) fn collect_all_keys(&mut self) {
        let queued = self.gc_queue.len();
        for shard in 0..self.config.topology.shards().len() {
            self.follow_watermarks(shard);
        }
        for key in self.gc_queue.split_off(queued) {
            self.collect_key(key);
        }
    }

    /// Whether `id` is below the GC watermark of a local key and has no command or entry left. It was then applied at
    /// every replica of that key, or can never commit.
    pub(super) fn is_truncated(&self, id: TxnId, scope: &Scope) -> bool {
        let is_below_gc = |key: &Key| self.watermarks.is_below_gc(id, key) && self.owns(id, key);
        if self.commands.contains_key(&id) || !scope.keys().iter().any(is_below_gc) {
            return false;
        }
        let is_on_record = |key: &Key| self.keys.get(key).is_some_and(|cfk| cfk.get(id).is_some());
        !scope.keys().iter().any(is_on_record) && !self.hooks.mutant(Mutant::ForgottenIsUnheard)
    }

    /// Replies to a request for a garbage-collected transaction. The reply does not reveal whether it was applied.
    pub(super) fn answer_truncated(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, request: &Request) {
        let promised = Ballot::ZERO;
        let accept =
            AcceptReply { outcome: AcceptOutcome::Truncated, promised: None, deps: Deps::NONE, committed_at: None };
        let reply = match &request.verb {
            Verb::PreAccept(_) => ReplyVerb::PreAcceptNack(PreAcceptNack { promised }),
            Verb::Accept(_) | Verb::NotAccept(_) => ReplyVerb::AcceptReply(accept),
            Verb::Commit(_) => ReplyVerb::CommitReply(CommitReply { outcome: CommitOutcome::AlreadyDone, promised }),
            Verb::Stable(stable) if stable.readers.contains(self.config.node) => {
                ReplyVerb::ReadSuperseded(ReadSuperseded {})
            }
            Verb::Stable(_) => ReplyVerb::StableReply(StableReply { outcome: CommitOutcome::Superseded, promised }),
            Verb::Apply(_) => ReplyVerb::ApplyReply(ApplyReply { outcome: ApplyOutcome::AlreadyDone, race: false }),
            Verb::BeginRecovery(_) => {
                ReplyVerb::RecoverNack(RecoverNack { refusal: RecoverRefusal::Truncated, promised })
            }
            Verb::BeginInvalidation(_) => ReplyVerb::InvalidateReply(InvalidateReply {
                is_promised: false,
                promised,
                status: Status::Truncated,
                accepted: promised,
                accepts_fast_path: false,
                route: None,
                txn: None,
            }),
            Verb::CheckStatus(_) => {
                let own = Participants::of_keys(self.own_keys(request.txn_id, request.scope.keys()).into_vec());
                return self.report_truncated(turn, reply_to, own);
            }
            _ => return,
        };
        self.answer(turn, reply_to, reply, true);
    }

    pub(super) fn report_truncated(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, keys: Participants) {
        let reply = CheckStatusReply { is_coordinating: false, slices: vec![truncated(keys)] };
        self.answer(turn, reply_to, ReplyVerb::CheckStatusReply(reply), true);
    }
}

pub(super) fn truncated(keys: Participants) -> SliceReport {
    let nothing = Command::default();
    SliceReport {
        keys,
        status: Status::Truncated,
        promised: nothing.promised(),
        accepted: nothing.accepted(),
        durability: Durability::NotDurable,
        route: None,
        txn: None,
        execute_at: None,
        deps_known: DepsKnown::Unknown,
        deps: Deps::NONE,
        outcome: None,
    }
}
