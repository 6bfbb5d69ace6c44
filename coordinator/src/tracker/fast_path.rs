//! Counts PreAccept votes and determines which path they allow.

use super::Groups;
use protocol::{FastPathKind, NodeId, NodeSet, VotingGroup, paranoid};
use smallvec::SmallVec;

/// The result of the votes so far.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reached {
    /// At least one voting group needs more votes.
    Waiting,
    /// In every group, a fast quorum voted to execute at the transaction id.
    Fast,
    /// In every group, a slow quorum voted to execute at the id, but some group lacks a fast quorum.
    Medium,
    /// A slow quorum voted in every group.
    Slow,
    /// Too many replicas failed in some group to form a quorum.
    Failed,
}

/// The result of one voting group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum GroupResult {
    Fast,
    Medium,
    Slow,
}

/// Counts the PreAccept votes of a transaction.
///
/// Each node counts once. A group's result does not change after it is determined.
#[derive(Clone, PartialEq, Debug)]
pub struct FastPathTracker {
    groups: Groups,
    /// The result of each group, once it is determined.
    done: SmallVec<Option<GroupResult>, 2>,
    kind: FastPathKind,
    is_fast_enabled: bool,
    /// The nodes whose votes the fast path needs in any case.
    needed: NodeSet,
    succeeded: NodeSet,
    fast: NodeSet,
    failed: NodeSet,
    delayed: NodeSet,
    /// Subtracted from the fast quorum size. Nonzero only with an injected bug.
    spared: usize,
}

impl FastPathTracker {
    /// Creates a tracker with the fast quorum of `kind`. If `is_fast_enabled` is false, no vote counts as fast.
    pub fn new(groups: Groups, kind: FastPathKind, is_fast_enabled: bool) -> Self {
        Self {
            done: smallvec::from_elem(None, groups.len()),
            groups,
            kind,
            is_fast_enabled,
            needed: NodeSet::new(),
            succeeded: NodeSet::new(),
            fast: NodeSet::new(),
            failed: NodeSet::new(),
            delayed: NodeSet::new(),
            spared: 0,
        }
    }

    /// Reduces each fast quorum by `spared` votes, to inject a bug.
    pub fn sparing(self, spared: usize) -> Self {
        Self { spared, ..self }
    }

    /// A group then takes the fast path only if all its nodes among `needed` vote for the id.
    pub fn needing(self, needed: NodeSet) -> Self {
        Self { needed, ..self }
    }

    /// Stops counting votes as fast, including those already received.
    pub fn disable_fast(&mut self) {
        self.is_fast_enabled = false;
        self.fast = NodeSet::new();
        self.update_results();
    }

    /// Records a vote; `is_for_id` means that it proposes executing at the id. Returns false if `node` had already
    /// replied.
    pub fn vote(&mut self, node: NodeId, is_for_id: bool) -> bool {
        if self.failed.contains(node) || !self.succeeded.insert(node) {
            return false;
        }
        if is_for_id && self.is_fast_enabled {
            self.fast.insert(node);
        }
        self.delayed.remove(node);
        self.update_results();
        true
    }

    /// Records that `node` cannot vote. Returns false if it had already replied.
    pub fn fail(&mut self, node: NodeId) -> bool {
        if self.succeeded.contains(node) || !self.failed.insert(node) {
            return false;
        }
        self.update_results();
        true
    }

    /// Marks every node that has not replied as slow, so that a group with a slow quorum stops waiting for a fast one.
    pub fn delay_silent(&mut self) {
        self.delay(&self.silent());
    }

    /// Marks those of `nodes` that have not replied as slow.
    pub fn delay(&mut self, nodes: &NodeSet) {
        self.delayed = self.silent().iter().filter(|node| nodes.contains(*node)).collect();
        self.update_results();
    }

    /// The nodes that have not replied.
    pub fn silent(&self) -> NodeSet {
        let all = self.groups.iter().fold(NodeSet::new(), |all, group| all.union(&group.nodes));
        all.without(&self.succeeded).without(&self.failed)
    }

    /// The combined result of all groups.
    pub fn reached(&self) -> Reached {
        if self.groups.iter().any(|group| self.failed.count_in(&group.nodes) > group.max_failures()) {
            return Reached::Failed;
        }
        // The transaction takes the slowest path that any of its groups needs.
        let mut reached = Reached::Fast;
        for done in &self.done {
            let Some(done) = *done else { return Reached::Waiting };
            reached = reached.max(done.into());
        }
        reached
    }

    fn update_results(&mut self) {
        paranoid!(self.succeeded.count_in(&self.failed) == 0, "no node has both voted and failed");
        paranoid!(self.fast.count_in(&self.succeeded) == self.fast.len(), "every fast-path vote is a vote");
        for at in 0..self.groups.len() {
            if self.done[at].is_none() {
                self.done[at] = self.result_of(&self.groups[at]);
            }
        }
    }

    fn result_of(&self, group: &VotingGroup) -> Option<GroupResult> {
        let fast_votes = self.fast.count_in(&group.electorate);
        let fast_quorum = group.fast_quorum(self.kind) - self.spared;
        let needed = || self.needed.iter().filter(|node| group.nodes.contains(*node));
        if fast_votes >= fast_quorum && needed().all(|node| self.fast.contains(node)) {
            paranoid!(
                self.spared > 0 || self.succeeded.count_in(&group.nodes) >= group.slow_quorum(),
                "a fast quorum intersects every recovery quorum"
            );
            return Some(GroupResult::Fast);
        }
        if self.succeeded.count_in(&group.nodes) < group.slow_quorum() {
            return None;
        }
        // Each other path costs a further round, so the group waits while a fast quorum can still form in time.
        let is_doubtful = |node: NodeId| {
            let is_against = self.succeeded.contains(node) && !self.fast.contains(node);
            is_against || self.failed.contains(node) || self.delayed.contains(node)
        };
        let likely_votes = group.electorate.iter().filter(|node| !is_doubtful(*node)).count();
        let is_fast_likely = self.is_fast_enabled && likely_votes >= fast_quorum && !needed().any(is_doubtful);
        if is_fast_likely {
            return None;
        }
        Some(if fast_votes >= group.slow_quorum() { GroupResult::Medium } else { GroupResult::Slow })
    }
}

impl From<GroupResult> for Reached {
    fn from(done: GroupResult) -> Self {
        match done {
            GroupResult::Fast => Self::Fast,
            GroupResult::Medium => Self::Medium,
            GroupResult::Slow => Self::Slow,
        }
    }
}
