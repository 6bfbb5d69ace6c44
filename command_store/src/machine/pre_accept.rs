//! Handles PreAccept: votes on whether a transaction can execute at its id, and computes its deps.

use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{Backlog, PreAccept, PreAcceptNack, PreAcceptOk, ReplyVerb};
use protocol::stamp::Doubts;
use protocol::{
    Ballot, Command, CommandDiff, Deps, DepsKnown, Effect, FastPathKind, Hlc, Hooks, Key, Mutant, Note, Scope, Status,
    Timestamp, TxnId, invariant, paranoid,
};

/// A replica's PreAccept vote.
pub(super) struct Vote {
    /// The transaction id for a fast-path vote, otherwise a time from this node's clock.
    pub(super) witnessed_at: Timestamp,
    /// Whether the transaction is too old to start or too far in the future, or a lagging replica has no memory for it.
    pub(super) rejected: bool,
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_pre_accept(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: Scope,
        pre_accept: PreAccept,
    ) {
        let id = reply_to.txn_id;
        if turn.hlc.is_held() {
            return self.refuse(turn, reply_to, "the replica has just started and is asking its peers for the time");
        }
        if self.is_far_ahead(turn, id) {
            turn.out.push(Effect::Note(Note::ClockSkew));
            return self.refuse(
                turn,
                reply_to,
                "the transaction id is too far ahead of the replica's clock; synchronise the clocks",
            );
        }
        let command = self.known(id);
        let promised = command.promised();
        let overwrites = self.hooks.mutant(Mutant::PreAcceptOverwritesAccepted)
            && command.txn().is_none()
            && command.status() < Status::PreCommitted;
        let nack = ReplyVerb::PreAcceptNack(PreAcceptNack { promised });
        // A recovery has counted this replica as it was at the promise. A later vote could complete a fast quorum
        // that the recovery has ruled out.
        if command.status() == Status::Invalidated || promised > Ballot::ZERO {
            return self.answer(turn, reply_to, nack, true);
        }
        if command.txn().is_some() {
            if command.status() > Status::PreAccepted {
                return self.answer(turn, reply_to, nack, true);
            }
            return self.vote_again(turn, reply_to, command, &scope, &pre_accept);
        }
        if command.status() != Status::NotDefined && !overwrites {
            let diff = self.late_definition(turn, id, &scope, command, pre_accept);
            self.update(turn, id, &scope, diff);
            return self.answer(turn, reply_to, nack, false);
        }
        if let Some(pre_accept) = self.check_stamps(turn, reply_to, &scope, pre_accept) {
            self.vote_first(turn, reply_to, &scope, pre_accept);
        }
    }

    fn is_far_ahead(&self, turn: &Turn<'_>, id: TxnId) -> bool {
        id.hlc().0 > turn.hlc.read(turn.now).0 + self.config.max_clock_skew.0
    }

    fn vote_first(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: &Scope, pre_accept: PreAccept) {
        let id = reply_to.txn_id;
        let own = self.own_keys(id, scope.keys());
        paranoid!(self.known(id).promised().is_zero(), "a promise to a recovery of {id} ends its PreAccept round");
        // A lagging replica does not know yet what the transaction would wait for. It gets here only if a quorum needs it,
        // and its soft reject alone would not stop the transaction in a shard of five.
        let must_reject = self.lacks_memory_for(&own) && self.lag.will_reach(id, turn.now.mono);
        let doubts = self.doubts(id, &pre_accept);
        let permit_fast = !must_reject && !doubts.is_overtaken && self.permits_fast_path(id, &own);
        let mut vote = self.vote(turn, id, scope, &own, permit_fast);
        vote.rejected |= must_reject;
        let is_fast = vote.witnessed_at == id.as_timestamp();
        invariant!(!(is_fast && vote.rejected), "the vote for {id} both rejects it and supports its fast path");
        invariant!(is_fast || vote.witnessed_at.hlc() > id.hlc(), "a vote for {id} is not before its id");
        paranoid!(
            vote.rejected
                || own
                    .iter()
                    .filter_map(|key| self.keys.get(key))
                    .all(|cfk| cfk.max_conflict().hlc() <= vote.witnessed_at.hlc()),
            "the vote for {id} is not before any known conflict"
        );
        let (deps, backlog) = self.conflicts(id, &own, id.as_timestamp());
        let is_first = id.node() == self.config.node && id.shape().fast_path == FastPathKind::PrivilegedWithDeps;
        // On the coordinator's own replica, the local deps are the ones that the coordinator will send.
        let coordinator_deps = if is_first { Some(deps.clone()) } else { pre_accept.coordinator_deps };
        // A recovery that cannot reach the privileged coordinator learns its vote from the replicas that agreed.
        let is_privileged_vote = is_fast && pre_accept.coordinator_vote;
        let coordinator_deps = if is_privileged_vote { coordinator_deps } else { None };
        let diff = CommandDiff {
            status: Some(Status::PreAccepted),
            txn: Some(pre_accept.txn),
            execute_at: Some(vote.witnessed_at),
            rejected: vote.rejected.then_some(true),
            privileged_vote: is_privileged_vote.then_some(true),
            deps: coordinator_deps.map(|deps| (DepsKnown::FromCoordinator, deps.slice(|key| self.owns(id, key)))),
            ..CommandDiff::default()
        };
        self.update(turn, id, scope, diff);
        let mut reply = PreAcceptOk { doubts, ..self.vote_reply(turn, &own, vote, deps, backlog) };
        if !pre_accept.readers.is_empty() {
            reply.early_read = Some(self.read_early(turn, reply_to, &own, &pre_accept.readers, &reply));
        }
        if reply.soft_reject.is_some() {
            for key in &own {
                if let Some(cfk) = self.keys.get_mut(key) {
                    cfk.mark_soft_rejected(id);
                }
            }
        }
        self.answer(turn, reply_to, ReplyVerb::PreAcceptOk(reply), false);
    }

    /// Repeats the stored vote, including its `rejected` flag, with freshly computed deps.
    fn vote_again(
        &self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        command: &Command,
        scope: &Scope,
        pre_accept: &PreAccept,
    ) {
        let id = reply_to.txn_id;
        let own = self.own_keys(id, scope.keys());
        let (deps, backlog) = self.conflicts(id, &own, id.as_timestamp());
        let vote = Vote {
            witnessed_at: command.execute_at().unwrap_or(id.as_timestamp()),
            rejected: command.rejected() && !self.hooks.mutant(Mutant::RejectedLostOnReack),
        };
        let doubts = self.doubts(id, pre_accept);
        let reply = PreAcceptOk { doubts, ..self.vote_reply(turn, &own, vote, deps, backlog) };
        self.answer(turn, reply_to, ReplyVerb::PreAcceptOk(reply), true);
    }

    /// Records a body that arrived after a message of a later round. The status must not change, or an accepted
    /// proposal or invalidation would be lost.
    fn late_definition(
        &self,
        turn: &mut Turn<'_>,
        id: TxnId,
        scope: &Scope,
        command: &Command,
        pre_accept: PreAccept,
    ) -> CommandDiff {
        let mut diff = CommandDiff { txn: Some(pre_accept.txn), ..CommandDiff::default() };
        if command.status() == Status::AcceptedInvalidate && command.execute_at().is_none() {
            let vote = self.vote(turn, id, scope, &self.own_keys(id, scope.keys()), false);
            diff.execute_at = Some(vote.witnessed_at);
            diff.rejected = vote.rejected.then_some(true);
        }
        diff
    }

    /// Computes the vote. A fast-path vote requires every known conflicting execution time to be below the id.
    pub(super) fn vote(&self, turn: &Turn<'_>, id: TxnId, scope: &Scope, own: &[Key], permit_fast: bool) -> Vote {
        if self.is_far_ahead(turn, id) {
            // Only a recovery reads this vote, and only to see that it is not for the id. A vote after the id would take
            // this node's clock and every later transaction on these keys into the future.
            return Vote { witnessed_at: turn.hlc.unique_after(turn.now, Timestamp::NONE), rejected: true };
        }
        let age = turn.hlc.read(turn.now).0.saturating_sub(id.hlc().0);
        if let Some(bound) = self.watermarks.rejecting_watermark(id, own) {
            // The coordinator advances its clock to this vote, so that a retry is above the watermark.
            let bound = Timestamp::new(turn.hlc.epoch(), bound, 0, id.node());
            return Vote { witnessed_at: turn.hlc.unique_after(turn.now, bound), rejected: true };
        }
        if age >= self.config.pre_accept_timeout.0 || self.config.topology.is_outdated(id.epoch(), scope.keys()) {
            return Vote { witnessed_at: turn.hlc.unique_after(turn.now, id.as_timestamp()), rejected: true };
        }
        let conflicts = own.iter().filter_map(|key| self.keys.get(key)).map(|cfk| cfk.max_conflict());
        let closed = if self.hooks.mutant(Mutant::FeedClosesNothing) { Hlc(0) } else { self.watermarks.vote_floor() };
        let floor = self.pauses.floor().max(closed);
        let point = (id.hlc() < floor).then(|| Timestamp::new(turn.hlc.epoch(), floor, 0, id.node()));
        let highest = conflicts.chain(point).fold(id.as_timestamp(), Timestamp::merge_max);
        if permit_fast && highest == id.as_timestamp() {
            return Vote { witnessed_at: highest, rejected: false };
        }
        Vote { witnessed_at: turn.hlc.unique_after(turn.now, highest), rejected: false }
    }

    /// The deps of `id` below `bound` for every key in `own`, and their backlog (`None` if all are applied).
    pub(super) fn conflicts(&self, id: TxnId, own: &[Key], bound: Timestamp) -> (Deps, Option<Backlog>) {
        let mut backlog = None;
        let set = |(index, key): (usize, &Key)| {
            protocol::prefetch_rest(&self.keys, own[index + 1..].iter());
            let found = self.keys.get(key).map(|cfk| cfk.conflicts(id, bound, self.config.elide)).unwrap_or_default();
            // Report the worst key instead of the sum, so that a transaction on several keys counts once.
            let size = |backlog: Option<Backlog>| backlog.map(|backlog| (backlog.count, backlog.sum_age));
            if size(found.backlog) > size(backlog) {
                backlog = found.backlog;
            }
            (key.clone(), found.deps)
        };
        (Deps::from_sets(own.iter().enumerate().map(set)), backlog)
    }

    fn vote_reply(
        &self,
        turn: &mut Turn<'_>,
        own: &[Key],
        vote: Vote,
        deps: Deps,
        backlog: Option<Backlog>,
    ) -> PreAcceptOk {
        let soft_reject =
            backlog.filter(|backlog| self.config.backlog.is_exceeded(backlog) || self.lacks_memory_for(own));
        if soft_reject.is_some() {
            turn.out.push(Effect::Note(Note::SoftReject));
        }
        PreAcceptOk {
            witnessed_at: vote.witnessed_at,
            rejected: vote.rejected,
            soft_reject,
            deps: if vote.rejected { Deps::NONE } else { deps },
            deps_applied: backlog.is_none(),
            early_read: None,
            doubts: Doubts::default(),
        }
    }
}
