//! Handles BeginRecovery: promises the ballot, and reports the command's state and the evidence about its fast path.

use super::{CommandStore, ReplyTo, Turn};
use crate::cfk::{EntryStatus, Witness};
use protocol::message::{BeginRecovery, RecoverNack, RecoverOk, RecoverRefusal, ReplyVerb};
use protocol::{
    Command, CommandDiff, DepSet, Deps, DepsKnown, Hooks, Key, LatestAt, LatestDeps, Mutant, Scope, Status, TxnId,
    invariant, paranoid,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the local conflicts prove about the fast path of the recovered transaction.
#[derive(Default)]
struct Evidence {
    superseding_rejects: bool,
    wait: BTreeMap<Key, Vec<TxnId>>,
    no_wait: Vec<TxnId>,
    coordinator_rejects: BTreeMap<Key, Vec<TxnId>>,
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_begin_recovery(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: Scope,
        begin: BeginRecovery,
    ) {
        let id = reply_to.txn_id;
        let ballot = begin.ballot;
        let command = self.record(id);
        if command.promised() > ballot && command.status() != Status::Invalidated {
            let nack = RecoverNack { refusal: RecoverRefusal::Rejected, promised: command.promised() };
            return self.answer(turn, reply_to, ReplyVerb::RecoverNack(nack), true);
        }
        if command.status() != Status::Invalidated {
            let diff = self.promise(turn, id, &scope, &command, begin);
            self.update(turn, id, &scope, diff);
            paranoid!(self.known(id).promised() == ballot, "the evidence on {id} is given under the promise");
        }
        let own = self.own_keys(id, scope.keys());
        let reply = self.recovery_reply(id, &own);
        self.answer(turn, reply_to, ReplyVerb::RecoverOk(reply), command.status() == Status::Invalidated);
    }

    /// The delta that records the promise, and the body if it was missing. A vote cast during recovery is never a
    /// fast-path vote.
    fn promise(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        scope: &Scope,
        command: &Command,
        begin: BeginRecovery,
    ) -> CommandDiff {
        let mut diff = CommandDiff { promised: Some(begin.ballot), ..CommandDiff::default() };
        if command.txn().is_some() {
            return diff;
        }
        diff.txn = Some(begin.txn);
        let is_unknown = command.status() == Status::NotDefined;
        let overwrites =
            self.hooks.mutant(Mutant::PreAcceptOverwritesAccepted) && command.status() < Status::PreCommitted;
        if is_unknown || overwrites || command.execute_at().is_none() {
            let vote = self.vote(turn, id, scope, &self.own_keys(id, scope.keys()), false);
            invariant!(vote.witnessed_at != id.as_timestamp(), "a recovery of {id} creates no fast-path vote");
            diff.execute_at = Some(vote.witnessed_at);
            diff.rejected = vote.rejected.then_some(true);
            diff.status = (is_unknown || overwrites).then_some(Status::PreAccepted);
        }
        diff
    }

    fn recovery_reply(&self, id: TxnId, own: &[Key]) -> RecoverOk {
        let command = self.record(id);
        let is_voted =
            matches!(command.status(), Status::PreAccepted | Status::AcceptedInvalidate | Status::NotDefined);
        // Once a proposal is accepted, the recovery follows it and needs no evidence about the fast path.
        let evidence = if is_voted {
            self.evidence(id, own)
        } else {
            Evidence { superseding_rejects: true, ..Evidence::default() }
        };
        RecoverOk {
            status: command.status(),
            accepted: command.accepted(),
            execute_at: command.execute_at(),
            latest: self.latest_deps(id, &command, own),
            accepts_fast_path: command.accepts_fast_path(id),
            coordinator_vote: command.privileged_vote(),
            superseding_rejects: evidence.superseding_rejects,
            wait: to_deps(evidence.wait),
            no_wait: evidence.no_wait,
            coordinator_rejects: to_deps(evidence.coordinator_rejects),
            outcome: command.outcome().cloned(),
            parts: command.parts().filter(|_| self.has_abandoned_key(id)).map(|parts| Arc::new(parts.clone())),
        }
    }

    fn latest_deps(&self, id: TxnId, command: &Command, own: &[Key]) -> LatestDeps {
        if command.status() == Status::Invalidated {
            return LatestDeps::default();
        }
        let local =
            if command.status().is_committed() { Deps::NONE } else { self.conflicts(id, own, id.as_timestamp()).0 };
        let at = |key: &Key| {
            // A proposal for a subset of the keys leaves the deps of the others unknown.
            let coordinated = command.deps().at(key);
            let known = coordinated.map_or(DepsKnown::Unknown, |_| command.deps_known());
            LatestAt {
                known,
                ballot: command.accepted(),
                coordinated: coordinated.cloned().unwrap_or_default(),
                local: local.at(key).cloned().unwrap_or_default(),
            }
        };
        LatestDeps::from_entries(own.iter().map(|key| (key.clone(), at(key))).collect())
    }

    /// Classifies each local conflict by whether it rules out the fast path of `id` or must be decided first.
    fn evidence(&self, id: TxnId, own: &[Key]) -> Evidence {
        let mut met: BTreeMap<TxnId, (Witness, Vec<Key>)> = BTreeMap::new();
        let count_unstable = self.hooks.mutant(Mutant::UnstableCounts);
        for key in own {
            let Some(cfk) = self.keys.get(key) else { continue };
            for (other, witness) in cfk.witnesses(id, count_unstable) {
                let seen = met.entry(other).or_insert_with(|| (witness, Vec::new()));
                seen.0 = seen.0.and(witness);
                seen.1.push(key.clone());
            }
        }
        let mut evidence = Evidence::default();
        for (other, (witness, keys)) in met {
            evidence.weigh(id, other, witness, &keys);
        }
        evidence.superseding_rejects |= self.is_sealed(id, own);
        if self.hooks.mutant(Mutant::RecoveryIgnoresFastRejects) {
            evidence.superseding_rejects = false;
        }
        if self.hooks.mutant(Mutant::NoSimpleWait) {
            evidence.wait.clear();
        }
        evidence
    }
}

impl Evidence {
    fn weigh(&mut self, id: TxnId, other: TxnId, witness: Witness, keys: &[Key]) {
        let is_privileged = |id: TxnId| id.shape().fast_path.is_privileged();
        let await_at = |map: &mut BTreeMap<Key, Vec<TxnId>>| {
            for key in keys {
                map.entry(key.clone()).or_default().push(other);
            }
        };
        // Had `id` taken the fast path, every quorum would have a replica that voted for it before it saw any conflict
        // that is ordered later. Such a conflict would therefore have `id` among its deps.
        if other > id {
            match witness.names {
                // These deps come from one replica and not from a quorum, so they count as one vote against.
                Some(false) if witness.status == EntryStatus::PreAcceptedWithDeps => {
                    await_at(&mut self.coordinator_rejects)
                }
                Some(false) => self.superseding_rejects = true,
                _ => {}
            }
            return;
        }
        match (witness.names, witness.status) {
            (Some(true), EntryStatus::Stable | EntryStatus::Applied) => self.no_wait.push(other),
            (Some(true), _) => {}
            (Some(false), _) => self.superseding_rejects = true,
            (None, EntryStatus::Invalidated) => self.no_wait.push(other),
            // It may commit after `id`, and only its final deps will show whether it has witnessed `id`.
            (None, EntryStatus::Accepted) if witness.at > id.as_timestamp() => await_at(&mut self.wait),
            (None, EntryStatus::PreAccepted | EntryStatus::PreAcceptedWithDeps | EntryStatus::NotAccepted)
                if is_privileged(id) || is_privileged(other) =>
            {
                await_at(&mut self.wait);
            }
            (None, _) => {}
        }
    }
}

fn to_deps(sets: BTreeMap<Key, Vec<TxnId>>) -> Deps {
    Deps::from_sets(sets.into_iter().map(|(key, ids)| (key, DepSet::stable(ids))))
}
