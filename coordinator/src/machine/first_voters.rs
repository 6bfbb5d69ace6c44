//! The fast path of a stamped write whose usual fast quorum is too small for it.
//!
//! A stamped write may execute only if a majority has admitted its stamps, because the others may have admitted its rival.
//! A recovery must execute whatever may have taken the fast path, so it must learn of that majority whenever it cannot rule
//! the fast path out. A write of the kind [`FastPathKind::Unanimous`] therefore takes the fast path in one of two ways:
//!
//! - All replicas vote for the id. A recovery then hears only such votes, and those are a majority.
//! - All electors do. For each replica outside the electorate, one elector near the coordinator is a *first voter*. The
//!   first voters vote before the others are asked, which the request tells those, and they accept the decision before it
//!   takes effect.
//!
//! In the second case a recovery that hears a first voter finds the decision. One that hears none of the k first voters
//! hears at most k replicas outside the electorate. The electors that it hears were told of the k first votes, so together
//! those are a majority. A recovery invalidates the write if its replies fit neither case.
//!
//! Across regions, the two further rounds stay in the coordinator's region, and the write waits for no distant region.

use super::subject::Subject;
use super::{Env, Privileged};
use protocol::{FastPathKind, Micros, NodeId, NodeSet, VotingGroup};
use smallvec::SmallVec;

/// The first voters of a new transaction. It has none if it needs none, or is faster without them.
pub(super) fn choose<H>(subject: &Subject, env: &Env<'_, H>) -> NodeSet {
    let shape = subject.txn_id.shape();
    // Replicas hold the request of a contended transaction, which would then wait twice.
    let is_possible = shape.fast_path == FastPathKind::Unanimous && shape.medium_path && !subject.is_contended;
    if !is_possible || !env.config.fast_path || env.config.privileged == Privileged::Never {
        return NodeSet::new();
    }
    let late = env.laggards.nodes();
    let distances = env.laggards.distances();
    let mut first = NodeSet::new();
    for group in subject.groups.iter() {
        let mut electors: SmallVec<NodeId, 9> = group.electorate.iter().collect();
        electors.sort_by_key(|node| (distances.to(*node), *node != env.config.node));
        for node in electors.into_iter().take(group.nodes.len() - group.electorate.len()) {
            first.insert(node);
        }
    }
    if env.config.privileged == Privileged::Always {
        return first;
    }
    if late.count_in(&subject.electors()) > 0 {
        return NodeSet::new();
    }
    let near_round = distances.farthest_of(&first) + env.laggards.latency(env.config.node);
    let with = near_round + distances.farthest_of(&subject.electors()) + near_round;
    let round = |group: &VotingGroup| distances.to_nearest(&group.nodes.without(late), group.slow_quorum());
    let round = subject.groups.iter().map(round).max().unwrap_or_default();
    let replicas = subject.replicas();
    let all = if late.count_in(&replicas) == 0 { distances.farthest_of(&replicas) } else { Micros(u64::MAX) };
    if with < all.min(round + round) { first } else { NodeSet::new() }
}
