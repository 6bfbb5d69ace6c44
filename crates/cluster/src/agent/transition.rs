//! What holds from each epoch to the next, whichever step or change leads there.

use crate::layout::{metadata_range, overlay};
use crate::steps::by_range;
use crate::{Cluster, State};
use protocol::{Shard, paranoid};

/// Checks the proposal of `next` after `current`, in builds with debug assertions.
pub(super) fn check(current: &Cluster, next: &Cluster) {
    paranoid!(keeps_floors(current, next), "the GC floor of a range never falls");
    paranoid!(current.metadata.feed_floor <= next.metadata.feed_floor, "removed changes never return");
    paranoid!(
        current.metadata.identity.is_none_or(|identity| next.metadata.identity == Some(identity)),
        "a cluster keeps its identity"
    );
    paranoid!(
        next.topology.shards_in(metadata_range(next.metadata.group)).all(|(_, shard)| !shard.is_closed),
        "the shard of the metadata stays open, or no further epoch could be stored"
    );
    paranoid!(keeps_members(current, next), "a member stays listed, and one that has left never returns");
    paranoid!(has_data_only_on_members(next), "a node that has left has no token and no vote");
    paranoid!(
        next.metadata.moving.is_some() || !next.topology.shards().iter().any(Shard::is_moving),
        "a shard has pending replicas only during a move"
    );
    paranoid!(
        !next.is_learning() || next.topology.shards().iter().all(|of| of.is_moving() == of.latest().is_learning),
        "the moving shards are promoted together"
    );
}

fn keeps_floors(current: &Cluster, next: &Cluster) -> bool {
    let before = by_range(&current.metadata);
    let after = by_range(&next.metadata);
    overlay(&before, &after).into_iter().all(|(_, before, after)| match (before, after) {
        (Some(before), Some(after)) => before.gc_floor <= after.gc_floor,
        _ => true,
    })
}

fn keeps_members(current: &Cluster, next: &Cluster) -> bool {
    current.metadata.members.iter().all(|(node, before)| {
        let after = next.metadata.members.get(node);
        after.is_some_and(|after| before.state != State::Left || after.state == State::Left)
    })
}

fn has_data_only_on_members(cluster: &Cluster) -> bool {
    let metadata = &cluster.metadata;
    let voters = cluster.topology.voters();
    let mut left = metadata.members.iter().filter(|(_, member)| member.state == State::Left);
    left.all(|(node, _)| !voters.contains(*node) && metadata.tokens_of(*node).next().is_none())
}
