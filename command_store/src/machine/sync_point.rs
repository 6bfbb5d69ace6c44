//! Closing time below a bound, telling how things stand there, and forgetting it once it is settled everywhere.
//!
//! *Source*: [SPEC 12.2 to 12.4].

use super::replay::can_be_found;
use super::{Asked, CommandStore, Turn};
use crate::bounds::{self, is_below};
use crate::cfk::Entry;
use crate::ledger::Standing;
use protocol::message::{
    AcceptOutcome, AcceptReply, ApplyOutcome, ApplyReply, CheckStatusReply, Close, Closed, CommitOutcome, CommitReply,
    Forget, InvalidateReply, Missed, PreAcceptNack, ReadSuperseded, Recount, RecountPage, Recounted, RecoverNack,
    RecoverRefusal, ReplyVerb, Request, Settle, Settled, SliceReport, StableReply, Verb,
};
use protocol::{Ballot, Command, Deps, DepsKnown, Durability, Hooks, Key, Mutant, Participants, Scope, Status, TxnId};

impl<H: Hooks> CommandStore<H> {
    /// Never closes what is yet to come by the own clock: somebody else's may run ahead.
    pub(super) fn on_close(&mut self, turn: &mut Turn<'_>, asked: Asked, close: &Close) {
        let bound = close.bound.min(turn.hlc.read(turn.now));
        let is_new = self.bounds.close(&close.ranges, bound);
        if is_new {
            turn.out.append(asked.txn_id, bounds::diff(&close.ranges, bound, Status::PreAccepted));
        }
        self.answer(turn, asked, ReplyVerb::Closed(Closed { bound }), !is_new);
    }

    pub(super) fn on_settle(&self, turn: &mut Turn<'_>, asked: Asked, settle: &Settle) {
        let shards = self.bounds.shards(&settle.ranges);
        let settled = self.bounds.settled_in(&settle.ranges);
        let periods = shards.flat_map(|shard| self.ledger.periods(shard, settled, settle.bound));
        // Joining adds up the shards' counts for each period.
        let counts = Settled { settled, periods: periods.collect() }.join(Settled::default());
        self.answer(turn, asked, ReplyVerb::Settled(counts), true);
    }

    /// Replies with one page of the applied transactions, at keys above `after`.
    pub(super) fn on_recount(&self, turn: &mut Turn<'_>, asked: Asked, recount: &Recount, after: Option<&Key>) {
        let (mut applied, mut page) = (Vec::new(), RecountPage::default());
        let period_of = |entry: &Entry| entry.id.hlc().0 / self.config.period.0.max(1);
        'page: for &period in &recount.periods {
            let keys = self.bounds.shards(&recount.ranges).flat_map(|shard| self.ledger.keys(shard, period));
            for key in keys.filter(|key| Some(key) > after) {
                let entries = self.keys.get(&key).map_or(&[][..], |cfk| cfk.entries());
                let first = entries.partition_point(|entry| period_of(entry) < period);
                let in_period = entries[first..].iter().take_while(|entry| period_of(entry) == period);
                for entry in in_period.filter(|entry| entry.standing() == Standing::Applied) {
                    page.add(&key);
                    applied.push((key.clone(), entry.id));
                }
                if page.is_full() {
                    break 'page;
                }
            }
        }
        self.answer(turn, asked, ReplyVerb::Recounted(Recounted { applied }), false);
    }

    /// Others have applied what was never heard of here: it is looked after like every transaction known by name alone.
    pub(super) fn on_missed(&mut self, turn: &mut Turn<'_>, missed: &Missed) {
        for (key, id) in &missed.applied {
            if !self.lag.will_reach(*id, turn.now.mono) && self.hear_of(*id, key, turn.now.mono) {
                // others have it stored, so nobody is still about to tell
                self.hasten(*id, turn.now.mono);
            }
        }
    }

    pub(super) fn on_forget(&mut self, turn: &mut Turn<'_>, id: TxnId, forget: &Forget) {
        if self.bounds.settle(&forget.ranges, forget.bound) {
            turn.out.append(id, bounds::diff(&forget.ranges, forget.bound, Status::Applied));
            for shard in self.bounds.shards(&forget.ranges) {
                self.forgettable.extend(self.ledger.take_below(shard, forget.bound));
            }
            self.forget_partial();
        }
    }

    /// Clears the next `most` keys of what is settled.
    pub(super) fn forget_some(&mut self, most: usize) {
        for _ in 0..most {
            let Some(key) = self.forgettable.pop_front() else { return };
            self.forget_at(key);
        }
    }

    /// An invalidation that does not know all its keys is kept until every shard here has settled it.
    fn forget_partial(&mut self) {
        let bound = self.bounds.lowest_settled(self.config.node);
        self.commands.retain(|id, tracked| can_be_found(&tracked.command) || !is_below(*id, &tracked.command, bound));
    }

    fn forget_at(&mut self, key: Key) {
        let (bound, shard) = (self.bounds.settled_at(&key), self.config.topology.shard_index(key.routing));
        let (Some(cfk), Some(shard)) = (self.keys.get_mut(&key), shard) else { return };
        let forgotten = cfk.forget(bound);
        let latest = cfk.latest(bound);
        for id in cfk.entries().iter().map(|entry| entry.id).take_while(|id| id.hlc() < bound) {
            let keys = self.lingering.entry(id).or_default();
            if !keys.contains(&key) {
                keys.push(key.clone());
            }
        }
        for id in &forgotten {
            if let Some(keys) = self.lingering.get_mut(id) {
                keys.retain(|other| *other != key);
                if keys.is_empty() {
                    self.lingering.remove(id);
                }
            }
        }
        if !cfk.entries().is_empty() || cfk.has_waiting() || latest >= bound {
            // executes after the bound, as somebody knows it: its turn comes with that time
            self.ledger.look_again(shard, key, latest.max(bound));
        } else {
            self.keys.remove(&key);
        }
        for id in forgotten {
            let is_on_record = |key: &Key| self.keys.get(key).is_some_and(|cfk| cfk.get(id).is_some());
            let is_whole = self.commands.get(&id).is_some_and(|tracked| can_be_found(&tracked.command));
            if is_whole && !self.keys_of(id).iter().any(is_on_record) {
                self.commands.remove(&id);
            }
        }
    }

    /// What the log still has of transactions that are settled is let go after a replay.
    pub(super) fn drop_settled(&mut self) {
        for id in self.txn_ids() {
            let (keys, command) = (self.keys_of(id), &self.commands[&id].command);
            let bound = keys.iter().map(|key| self.bounds.settled_at(key)).min().unwrap_or_default();
            if can_be_found(command) && is_below(id, command, bound) {
                self.commands.remove(&id);
            }
        }
        self.forget_partial();
    }

    /// Forgets at once whatever is settled at any key: the ledger begins above it.
    pub(super) fn forget_all(&mut self) {
        for shard in 0..self.config.topology.shards().len() {
            let keys = self.ledger.take_below(shard, self.bounds.settled(shard));
            keys.into_iter().for_each(|key| self.forget_at(key));
        }
    }

    /// Whether `id` is settled and no longer on record: applied at every replica of a key it has here, or never to be.
    pub(super) fn is_forgotten(&self, id: TxnId, scope: &Scope) -> bool {
        let is_settled = |key: &Key| self.owns(key) && self.bounds.is_settled(id, key);
        if self.commands.contains_key(&id) || !scope.keys().iter().any(is_settled) {
            return false;
        }
        let is_on_record = |key: &Key| self.keys.get(key).is_some_and(|cfk| cfk.get(id).is_some());
        !scope.keys().iter().any(is_on_record) && !self.hooks.mutant(Mutant::ForgottenIsUnheard)
    }

    /// What can be said of a forgotten transaction. It proves neither that it was applied nor that it was not.
    pub(super) fn answer_forgotten(&self, turn: &mut Turn<'_>, asked: Asked, request: &Request) {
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
                let own = Participants::of_keys(self.own_keys(request.scope.keys()).into_vec());
                return self.answer_truncated(turn, asked, own);
            }
            _ => return,
        };
        self.answer(turn, asked, reply, true);
    }

    pub(super) fn answer_truncated(&self, turn: &mut Turn<'_>, asked: Asked, keys: Participants) {
        let reply = CheckStatusReply { is_coordinating: false, slices: vec![truncated(keys)] };
        self.answer(turn, asked, ReplyVerb::CheckStatusReply(reply), true);
    }
}

fn truncated(keys: Participants) -> SliceReport {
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
