//! The privileged-coordinator fast path. The coordinator's replica votes first, so two of three replicas form a fast
//! quorum.
//!
//! That vote is durable before other replicas are asked, and each replica that votes for the id stores it, so a
//! recovery can learn it from any of them. The decision is first stored in the coordinator's journal. A recovery that
//! obtains the coordinator's promise and finds no decision therefore knows that the fast path cannot complete.

use super::laggards::Laggards;
use super::{CoordinatorConfig, Privileged};
use protocol::{FastPathKind, NodeSet, VotingGroup};

/// The state of the votes that come first: the local replica's, or those of a stamped write's first voters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FirstVotes {
    /// All replicas are asked at once.
    Plain,
    /// Only those replicas have been asked so far.
    Awaited,
    /// Those replicas voted for the id, and the request to the other replicas says so.
    Given,
    /// One voted for a later time or timed out, which rules out the fast path.
    Missed,
}

/// The fast-path variants that are open to a new transaction.
pub(super) struct FastPaths<'a> {
    pub(super) config: &'a CoordinatorConfig,
    pub(super) groups: &'a [VotingGroup],
    /// See [`super::first_voters`].
    pub(super) is_stamped: bool,
}

impl FastPaths<'_> {
    fn allows(&self, kind: FastPathKind) -> bool {
        !self.is_stamped || self.groups.iter().all(|group| group.recovery_sees_majority(kind))
    }

    /// The variant in which the coordinator votes like any other replica.
    pub(super) fn plain(&self) -> FastPathKind {
        if self.allows(FastPathKind::Unoptimised) { FastPathKind::Unoptimised } else { FastPathKind::Unanimous }
    }

    /// The privileged variant with the smallest fast quorum. Sending deps gains nothing with three replicas.
    fn privileged(&self) -> FastPathKind {
        let without = FastPathKind::PrivilegedWithoutDeps;
        let with = FastPathKind::PrivilegedWithDeps;
        let is_better = |group: &VotingGroup| group.fast_quorum(with) < group.fast_quorum(without);
        let sends_deps = self.config.privileged_with_deps && self.groups.iter().any(is_better) && self.allows(with);
        if sends_deps { with } else { without }
    }

    /// Chooses the variant. A privileged one requires this node to vote in every group, and must shrink some fast quorum.
    pub(super) fn choose(&self, laggards: &Laggards) -> FastPathKind {
        let Self { config, groups, .. } = *self;
        let late = laggards.nodes();
        let distances = laggards.distances();
        let plain = self.plain();
        let kind = self.privileged();
        let votes_everywhere =
            || groups.iter().all(|group| group.electorate.contains(config.node) && group.readers.contains(config.node));
        let saves = |group: &VotingGroup| {
            let fewer = group.fast_quorum(kind);
            let (voters, more) = match plain {
                FastPathKind::Unanimous => (&group.nodes, group.nodes.len().max(group.fast_quorum(plain))),
                _ => (&group.electorate, group.fast_quorum(plain)),
            };
            let in_time = |nodes: &NodeSet| nodes.iter().filter(|node| !late.contains(*node)).count();
            // The local vote and the decision each take a sync.
            let is_saved_vote_distant = || {
                let saved = distances.to_nearest(&voters.without(late), more)
                    - distances.to_nearest(&group.electorate.without(late), fewer);
                saved.0 > 2 * laggards.latency(config.node).0
            };
            match config.privileged {
                Privileged::Never => false,
                Privileged::AsNeeded if late.contains(config.node) => false,
                Privileged::AsNeeded => {
                    (in_time(voters) < more && in_time(&group.electorate) >= fewer)
                        || (!distances.is_empty() && is_saved_vote_distant())
                }
                Privileged::Always => fewer < more,
            }
        };
        if config.fast_path && votes_everywhere() && groups.iter().any(saves) && self.allows(kind) {
            kind
        } else {
            plain
        }
    }
}
