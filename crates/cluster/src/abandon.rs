//! Removes nodes that are gone for good, and gives up the shards that have no majority without them.
//!
//! One epoch takes the nodes out of every quorum. What becomes of a shard depends on the replicas that are left:
//!
//! - With a majority, it fences the nodes at once. A bypass would protect only writes that are gone with them anyway.
//! - If every quorum needed all its voters, as with two replicas, each survivor has every decision. They become the replicas.
//! - Otherwise a survivor may lack any write, and may have parts of transactions. The shard starts empty on a *stand-in*,
//!   which has none of its rows, with the mark of a [`Loss`]. The other shards of its transactions then finish those alone.
//!
//! Ordinary moves restore the replication factors afterwards, and the nodes leave.

use crate::change::{state_of, successor};
use crate::steps::{bypass, cancel_move, following};
use crate::{Metadata, State};
use cql_txn::Schema;
use protocol::{Hlc, Loss, NodeId, NodeSet, Placement, Range, Replicas, Shard, quorum};
use serde::{Deserialize, Serialize};

/// What the operator must confirm.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Abandonment {
    /// The shards that start empty.
    pub ranges: Vec<Range>,
    /// The keyspaces that have tables in them, each with the percentage of its partitions.
    pub keyspaces: Vec<(String, u8)>,
}

impl Abandonment {
    /// The loss if `nodes` are abandoned.
    pub(crate) fn of(metadata: &Metadata, schema: &Schema, nodes: &NodeSet) -> Self {
        let mut metadata = metadata.clone();
        cancel_move(&mut metadata);
        let ranges = Vec::from_iter(metadata.map.shards.iter().filter(|of| is_lost(of, nodes)).map(|of| of.range));
        Self { keyspaces: shares_of_keyspaces(schema, &ranges), ranges }
    }
}

/// The keyspaces that have rows and use one of `ranges`, each with the percentage of its partitions there.
pub(crate) fn shares_of_keyspaces(schema: &Schema, ranges: &[Range]) -> Vec<(String, u8)> {
    let has_rows = |keyspace: &&cql_txn::Keyspace| {
        !keyspace.tables.is_empty() || schema.retention.tables().any(|(of, _)| of.id == keyspace.id)
    };
    let mut keyspaces = Vec::new();
    for keyspace in schema.placed_keyspaces().filter(has_rows) {
        let ranges = ranges.iter().filter(|range| range.group == keyspace.replication.group());
        let width = |range: &Range| u128::from(range.end.0.abs_diff(range.start.map_or(i64::MIN, |start| start.0)));
        let tokens: u128 = ranges.map(width).sum();
        if tokens > 0 {
            let percent = (tokens * 100 + (1 << 63)) >> 64;
            keyspaces.push((keyspace.name.clone(), percent.clamp(1, 100) as u8));
        }
    }
    keyspaces
}

fn is_lost(shard: &Shard, nodes: &NodeSet) -> bool {
    let survivors_have_all = |set: &Replicas| {
        set.voters().len() == quorum::slow_quorum(set.nodes.len())
            && !set.voters().without(nodes).is_empty()
            && shard.recently_fenced().is_empty()
    };
    let mut sets = shard.placements.iter().flat_map(Placement::sets);
    !sets.all(|set| set.has_quorum_without(nodes) || survivors_have_all(set))
}

/// The metadata without `nodes`. The lost shards start at `floor`, on nodes that are `clean`.
pub(crate) fn apply(metadata: &Metadata, nodes: &NodeSet, clean: &NodeSet, floor: Hlc) -> Result<Metadata, String> {
    let mut next = metadata.clone();
    for node in nodes.iter() {
        if let Some(NodeId(new)) = successor(metadata, node) {
            return Err(format!(
                "node {} is being replaced; first cancel that with `accordd node cancel {new}`",
                node.0
            ));
        }
        if state_of(metadata, node)? != State::Left {
            next.members.entry(node).and_modify(|member| member.state = State::Leaving);
            next.map.fenced.insert(node);
        }
    }
    next.map.ring.retain(|(owner, _)| !nodes.contains(*owner));
    if next == *metadata && !metadata.map.shards.iter().any(|shard| has_voter_among(shard, nodes)) {
        return Ok(next);
    }
    if !next.nodes().any(|(_, member)| member.state == State::Normal) {
        return Err("no node would be left; add another and let it join first".to_owned());
    }
    cancel_move(&mut next);
    let since = following(&next);
    let is_staying = |node: &NodeId| state_of(&next, *node) == Ok(State::Normal) && !next.map.fenced.contains(*node);
    let candidates: NodeSet = clean.iter().filter(is_staying).collect();
    for (index, shard) in next.map.shards.iter_mut().filter(|shard| has_voter_among(shard, nodes)).enumerate() {
        if !is_lost(shard, nodes) {
            leave_out(shard, nodes, since);
            continue;
        }
        let free = candidates.without(&shard.holders());
        let Some(stand_in) = free.iter().nth(index % free.len().max(1)) else {
            return Err("a lost shard needs a node that is up and has none of its rows, and there is none now; see \
                        `accordd backup salvage --help`, or try again once the nodes have erased their old rows"
                .to_owned());
        };
        shard.placements = vec![Placement::new(since, Replicas::of([stand_in].into_iter().collect()))];
        shard.gc_floor = shard.gc_floor.max(floor);
        shard.is_stalled = false;
        next.map.losses.push(Loss { range: shard.range, before: shard.gc_floor, abandoned_in: since });
    }
    next.map.reshaped = since;
    Ok(next)
}

fn has_voter_among(shard: &Shard, nodes: &NodeSet) -> bool {
    nodes.iter().any(|node| shard.has_voter(node))
}

/// Takes `nodes` out of all placements of a shard that is not lost.
fn leave_out(shard: &mut Shard, nodes: &NodeSet, since: protocol::Epoch) {
    let gone = |set: &Replicas| nodes.iter().filter(|node| set.nodes.contains(*node)).collect::<NodeSet>();
    let latest = shard.latest().current.clone();
    for placement in &mut shard.placements {
        for set in std::iter::once(&mut placement.current).chain(&mut placement.pending) {
            if set.has_quorum_without(nodes) {
                set.fenced = set.fenced.union(&gone(set));
                set.absent = set.absent.without(nodes);
            } else {
                *set = Replicas { is_slow: set.is_slow, ..Replicas::of(set.voters().without(nodes)) };
            }
        }
    }
    let has_quorum = latest.has_quorum_without(nodes);
    let current = if has_quorum { bypass::without(&latest, &gone(&latest)) } else { shard.latest().current.clone() };
    shard.placements.push(Placement::new(since, current));
}
