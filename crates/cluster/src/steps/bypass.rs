//! Fences nodes in two steps, so that a fenced node never has the last copy of an acknowledged write.
//!
//! A fenced replica drops its commands, and a rebuild takes nothing from it. But it may have formed the whole quorum of a
//! write with a replica that then loses its disk. So the other replicas must have its writes before it is fenced.
//!
//! 1. [`begin`] starts a move to the same replicas with the node fenced. New transactions are joint, so each has a quorum
//!    without the node: they bypass it. It remains a replica, for which garbage collection and a rebuild wait.
//! 2. [`finish`] fences it in a shard once the other replicas have applied all transactions of the earlier placements,
//!    which the agent finds out in `agent/comparison.rs`.
//!
//! A transaction that also has keys in an unavailable shard cannot finish, so its shards never get to the second step.
//! They [`keep`] the node, and are then blocked like the unavailable one. The rest of the cluster stops waiting for them.
//!
//! The first step may be cancelled like any move.

use super::{cancel_move, following};
use crate::{Cluster, Metadata, Move};
use protocol::{NodeSet, Placement, Replicas, Shard, invariant, quorum};

impl Cluster {
    /// The nodes that are about to be fenced. New transactions need a quorum without them.
    pub fn bypassed(&self) -> NodeSet {
        bypassed(&self.metadata)
    }
}

pub(crate) fn bypassed(metadata: &Metadata) -> NodeSet {
    metadata.map.shards.iter().fold(NodeSet::new(), |all, shard| all.union(&shard.latest().bypassed()))
}

/// Whether `shard` has a voter among `nodes`, and a quorum without them in every placement.
pub(crate) fn can_bypass(shard: &Shard, nodes: &NodeSet) -> bool {
    let has_quorum = |set: &Replicas| set.has_quorum_without(nodes);
    nodes.iter().any(|node| shard.has_voter(node)) && shard.placements.iter().flat_map(Placement::sets).all(has_quorum)
}

/// Begins to fence `nodes`, which include those that are bypassed already. A shard that needs one of them keeps them all,
/// because that one may lack the writes of the others.
pub(crate) fn begin(metadata: &mut Metadata, nodes: &NodeSet) {
    invariant!(bypassed(metadata).without(nodes).is_empty(), "a new bypass replaces the one in progress");
    // The move may wait for these nodes, as sources or as receivers. It begins again once the cluster is stable.
    cancel_move(metadata);
    let since = following(metadata);
    for shard in metadata.map.shards.iter_mut().filter(|shard| can_bypass(shard, nodes)) {
        let readers: NodeSet = nodes.iter().filter(|node| shard.has_reader(*node)).collect();
        // The others have left at a cut-over, so each of their transactions also has a quorum of the present replicas.
        mark(shard, &nodes.without(&readers));
        if !readers.is_empty() {
            let current = shard.latest().current.clone();
            let pending = Some(without(&current, &readers));
            shard.placements.push(Placement { pending, ..Placement::new(since, current) });
        }
    }
    conclude(metadata, nodes);
}

/// Fences the bypassed nodes in the shards whose other replicas `have_applied` the transactions of earlier placements.
pub(crate) fn finish(metadata: &mut Metadata, have_applied: impl Fn(&Shard) -> bool) {
    let nodes = bypassed(metadata);
    let since = following(metadata);
    for shard in &mut metadata.map.shards {
        let bypassed = shard.latest().bypassed();
        if bypassed.is_empty() || !have_applied(shard) {
            continue;
        }
        let current = without(&shard.latest().current, &bypassed);
        mark(shard, &bypassed);
        shard.placements.push(Placement::new(since, current));
    }
    conclude(metadata, &nodes);
}

/// Cancels the bypass in the shards in which it has not finished. The nodes remain their replicas.
pub(super) fn keep(metadata: &mut Metadata) {
    let nodes = bypassed(metadata);
    // `cancel_move` would also erase the finished bypasses, from which a rebuild learns that no write is in doubt.
    for placement in metadata.map.shards.iter_mut().filter_map(|shard| shard.placements.last_mut()) {
        placement.pending = None;
    }
    conclude(metadata, &nodes);
}

/// Makes `nodes` count as failed in all placements, whose transactions must finish without them. The quorum sizes do not
/// change, so old and new quorums still intersect.
fn mark(shard: &mut Shard, nodes: &NodeSet) {
    for placement in &mut shard.placements {
        for set in std::iter::once(&mut placement.current).chain(&mut placement.pending) {
            set.fenced = set.fenced.union(&nodes.iter().filter(|node| set.nodes.contains(*node)).collect());
        }
    }
}

/// `set` with `nodes` fenced. A smaller electorate keeps the fast path open.
pub(crate) fn without(set: &Replicas, nodes: &NodeSet) -> Replicas {
    let electorate = electorate_among(set, &set.electorate, &set.voters().without(nodes));
    let absent = set.absent.without(nodes).without(&electorate);
    Replicas { nodes: set.nodes.clone(), electorate, fenced: set.fenced.union(nodes), absent, is_slow: set.is_slow }
}

/// The `wanted` nodes that are `present`, and as many of the other present ones as a quorum of `set` needs.
pub(super) fn electorate_among(set: &Replicas, wanted: &NodeSet, present: &NodeSet) -> NodeSet {
    let spare = present.without(wanted);
    let electors = present.without(&spare);
    let lacking = quorum::slow_quorum(set.nodes.len()).saturating_sub(electors.len());
    electors.union(&spare.iter().take(lacking).collect())
}

/// Stops waiting for those of `nodes` that no shard bypasses any more. The move lasts as long as a shard bypasses one.
fn conclude(metadata: &mut Metadata, nodes: &NodeSet) {
    let since = following(metadata);
    let left = bypassed(metadata);
    metadata.map.fenced = metadata.map.fenced.union(&nodes.without(&left));
    metadata.map.reshaped = since;
    if left.is_empty() {
        metadata.moving = None;
    } else if metadata.moving.is_none() {
        metadata.moving = Some(Move { since, ring: metadata.map.ring.clone() });
    }
}
