//! The `RecoverOk` replies of a recovery, and what they prove about a possible fast-path decision.

use super::await_conflicts::AwaitedConflict;
use super::subject::Subject;
use protocol::message::{AwaitUntil, RecoverOk};
use protocol::{Deps, Hooks, Key, LatestDeps, Mutant, NodeId, Status, StatusPhase, TxnId, VotingGroup, invariant};
use std::collections::{BTreeMap, BTreeSet};

/// The recovery replies, one per replica.
#[derive(Debug, Default)]
pub(super) struct RecoveryReplies(Vec<(NodeId, RecoverOk)>);

impl RecoveryReplies {
    pub(super) fn push(&mut self, from: NodeId, ok: RecoverOk) {
        invariant!(!self.is_from(from), "the evidence of {from} counts once");
        self.0.push((from, ok));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &RecoverOk> {
        self.0.iter().map(|(_, ok)| ok)
    }

    /// Whether a replica has the outcome, or knows that there is none.
    pub(super) fn has_outcome(&self) -> bool {
        self.iter().any(|ok| ok.outcome.is_some() || ok.status == Status::Invalidated)
    }

    fn is_from(&self, node: NodeId) -> bool {
        self.0.iter().any(|(from, _)| *from == node)
    }

    /// The deps of each key, taken from the most advanced reply for that key.
    pub(super) fn latest(&self) -> LatestDeps {
        let mut latest = LatestDeps::default();
        for ok in self.iter() {
            latest.merge(&ok.latest);
        }
        latest
    }

    /// The most advanced reply that has at least an accepted proposal. `lowest_ballot` injects a bug.
    pub(super) fn most_advanced(&self, lowest_ballot: bool) -> Option<&RecoverOk> {
        let accepted = self.iter().filter(|ok| ok.status.phase() >= StatusPhase::Accept);
        if lowest_ballot {
            return accepted.max_by_key(|ok| (ok.status.phase(), std::cmp::Reverse(ok.accepted), ok.status));
        }
        accepted.max_by_key(|ok| ok.status.rank(ok.accepted))
    }

    /// Whether the transaction's privileged coordinator has promised this recovery. Its fast path must commit in its
    /// own journal first, which that promise prevents.
    pub(super) fn is_withdrawn(&self, id: TxnId, even_if_absent: bool) -> bool {
        id.shape().fast_path.is_privileged() && (even_if_absent || self.is_from(id.node()))
    }

    /// Whether some group cannot have formed a fast quorum.
    pub(super) fn is_voted_out(&self, subject: &Subject, hooks: &impl Hooks) -> bool {
        let heeds_later = !hooks.mutant(Mutant::LaterCoordinatorsUnheeded);
        // A stamped write needs no vote from outside the electorate only if it has had first voters.
        let electors = subject.electors();
        let lacks_first_votes = || self.0.iter().any(|(node, ok)| !ok.coordinator_vote && electors.contains(*node));
        let needs_replicas =
            (subject.is_unanimous() && lacks_first_votes()) || hooks.mutant(Mutant::AnyReplicaRulesOutBundle);
        let needed = if needs_replicas { subject.replicas() } else { electors };
        if subject.needs_all_votes() && self.0.iter().any(|(node, ok)| !ok.accepts_fast_path && needed.contains(*node))
        {
            return true;
        }
        let kind = subject.txn_id.shape().fast_path;
        subject
            .groups
            .iter()
            .any(|group| self.rejects(subject.txn_id, group, heeds_later) > group.fast_rejects_max(kind))
    }

    /// Whether a majority of `group` is known to have voted for the id.
    pub(super) fn has_majority_for_id(&self, group: &VotingGroup) -> bool {
        let votes = self.0.iter().filter(|(node, ok)| ok.accepts_fast_path && group.nodes.contains(*node));
        votes.count() >= group.slow_quorum()
    }

    /// The number of electorate members in `group` known not to have cast a fast-path vote for `id`.
    fn rejects(&self, id: TxnId, group: &VotingGroup, heeds_later: bool) -> usize {
        let in_group = || self.0.iter().filter(|(node, _)| group.electorate.contains(*node)).map(|(_, ok)| ok);
        let against = in_group().filter(|ok| !ok.accepts_fast_path).count();
        // An absent privileged coordinator counts against the fast path unless some reply holds its vote.
        let is_silent = id.shape().fast_path.is_privileged() && !in_group().any(|ok| ok.coordinator_vote);
        // An absent coordinator that started a later transaction without this one in its deps had not voted for this
        // one.
        let is_passed_over = |later: &TxnId, keys: &[Key]| !self.is_from(later.node()) && touches(group, keys);
        let later = self.iter().fold(Deps::NONE, |all, ok| all.union(&ok.coordinator_rejects));
        let is_passed_over = heeds_later && by_id(&later).iter().any(|(later, keys)| is_passed_over(later, keys));
        against + usize::from(is_silent) + usize::from(is_passed_over)
    }

    /// The conflicts at `keys` that must be decided first, except those that some reply reports as decided.
    pub(super) fn waits(&self, keys: &[Key], until: AwaitUntil) -> Vec<AwaitedConflict> {
        let is_decided = |id: &TxnId| self.iter().any(|ok| ok.no_wait.contains(id));
        let wait = self.iter().fold(Deps::NONE, |all, ok| all.union(&ok.wait));
        let met = by_id(&wait).into_iter().filter(|(id, _)| !is_decided(id));
        let keys: BTreeSet<&Key> = keys.iter().collect();
        let met = met.map(|(id, at)| (id, at.into_iter().filter(|key| keys.contains(key)).collect::<Vec<_>>()));
        met.filter(|(_, at)| !at.is_empty()).map(|(id, at)| AwaitedConflict::new(id, until, at)).collect()
    }

    /// The later transactions that must be decided, or barred from the fast path, before `subject` can be proposed at
    /// its id. Their coordinators replied to this recovery, omitted `subject` from their deps, and were needed for its
    /// fast quorum.
    pub(super) fn later_coordinators(&self, subject: &Subject) -> Vec<AwaitedConflict> {
        let id = subject.txn_id;
        let until = AwaitUntil::CommittedOrNotFastPathCommit;
        let kind = id.shape().fast_path;
        let is_vote_unknown = kind.is_privileged() && !self.iter().any(|ok| ok.coordinator_vote);
        let needs = |group: &&VotingGroup| {
            let missing = self.rejects(id, group, true) + usize::from(is_vote_unknown);
            group.fast_quorum(kind) + missing >= group.elector_count()
        };
        let own = |(from, ok): &(NodeId, RecoverOk)| {
            let own = by_id(&ok.coordinator_rejects).into_iter();
            let from = *from;
            own.filter(move |(later, _)| later.node() == from)
        };
        let is_needed = |keys: &[Key]| subject.groups.iter().filter(needs).any(|group| touches(group, keys));
        let later = self.0.iter().flat_map(own).filter(|(_, keys)| is_needed(keys));
        later.map(|(later, keys)| AwaitedConflict::new(later, until, keys)).collect()
    }
}

fn touches(group: &VotingGroup, keys: &[Key]) -> bool {
    keys.iter().any(|key| group.keys.binary_search(key).is_ok())
}

/// Inverts `deps` into a map from each transaction to its keys.
fn by_id(deps: &Deps) -> BTreeMap<TxnId, Vec<Key>> {
    let mut met: BTreeMap<_, Vec<Key>> = BTreeMap::new();
    for (key, set) in deps.sets() {
        for dep in set.iter() {
            met.entry(dep.id).or_default().push(key.clone());
        }
    }
    met
}
