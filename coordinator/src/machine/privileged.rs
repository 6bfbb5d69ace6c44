//! The privileged-coordinator fast path. The coordinator's replica votes first, so two of three replicas form a fast
//! quorum.
//!
//! That vote is durable before other replicas are asked, and each replica that votes for the id stores it, so a
//! recovery can learn it from any of them. The decision is first stored in the coordinator's journal. A recovery that
//! obtains the coordinator's promise and finds no decision therefore knows that the fast path cannot complete.

use super::laggards::Laggards;
use super::{CoordinatorConfig, Privileged};
use protocol::{FastPathKind, VotingGroup};

/// The state of the local replica's vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OwnVote {
    /// The coordinator is not privileged, so the vote has no special role.
    Plain,
    /// Only the local replica has been asked so far.
    Awaited,
    /// The local replica voted for the id, and the request to the other replicas says so.
    Given,
    /// The local replica voted for a later time or timed out, which rules out the fast path.
    Missed,
}

impl OwnVote {
    /// The initial state. `tells_first` injects a bug.
    pub(super) fn first(kind: FastPathKind, tells_first: bool) -> Self {
        match kind.is_privileged() {
            true if tells_first => Self::Given,
            true => Self::Awaited,
            false => Self::Plain,
        }
    }

    /// Whether replicas that vote for the id also store the coordinator's vote.
    pub(super) fn is_told(self) -> bool {
        matches!(self, Self::Awaited | Self::Given)
    }
}

/// The privileged variant with the smallest fast quorum. Sending deps gains nothing with three replicas.
fn best(config: &CoordinatorConfig, groups: &[VotingGroup]) -> FastPathKind {
    let without = FastPathKind::PrivilegedWithoutDeps;
    let with = FastPathKind::PrivilegedWithDeps;
    let is_better = |group: &VotingGroup| group.fast_quorum(with) < group.fast_quorum(without);
    if config.privileged_with_deps && groups.iter().any(is_better) { with } else { without }
}

/// Chooses the fast-path variant for a new transaction. A privileged variant requires this node to vote in every group,
/// and must shrink some fast quorum.
pub(super) fn choose(config: &CoordinatorConfig, groups: &[VotingGroup], laggards: &Laggards) -> FastPathKind {
    let late = laggards.nodes();
    let distances = laggards.distances();
    let kind = best(config, groups);
    let votes_everywhere =
        || groups.iter().all(|group| group.electorate.contains(config.node) && group.readers.contains(config.node));
    let saves = |group: &VotingGroup| {
        let fewer = group.fast_quorum(kind);
        let more = group.fast_quorum(FastPathKind::Unoptimised);
        let in_time = group.electorate.iter().filter(|node| !late.contains(*node)).count();
        // The local vote and the decision each take a sync.
        let is_saved_vote_distant = || {
            let electors = group.electorate.without(late);
            let saved = distances.to_nearest(&electors, more) - distances.to_nearest(&electors, fewer);
            saved.0 > 2 * laggards.latency(config.node).0
        };
        match config.privileged {
            Privileged::Never => false,
            Privileged::AsNeeded if late.contains(config.node) => false,
            Privileged::AsNeeded => {
                (fewer..more).contains(&in_time) || (!distances.is_empty() && is_saved_vote_distant())
            }
            Privileged::Always => fewer < more,
        }
    };
    if config.fast_path && votes_everywhere() && groups.iter().any(saves) { kind } else { FastPathKind::Unoptimised }
}
