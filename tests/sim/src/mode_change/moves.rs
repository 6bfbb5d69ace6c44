//! Takes the steps of a move of the table's replicas, on the conditions of the real agents.

use super::world::{NODES, World, nodes};
use protocol::{Epoch, NodeId, NodeSet, Range, Replicas, Shard, ShardMap, Token, Topology};
use quorum::Input;
use std::sync::Arc;

/// An epoch of the cluster's metadata.
#[derive(Clone)]
pub(super) struct Metadata {
    pub(super) topology: Arc<Topology>,
    /// The first epoch of the move in progress, or zero.
    pub(super) moving: Epoch,
}

pub(super) struct Moves {
    pub(super) newest: Metadata,
    /// The new replicas that have not reported their rows.
    awaited: NodeSet,
}

fn replicas_of(ids: &[u32]) -> Replicas {
    Replicas::of(ids.iter().copied().map(NodeId).collect())
}

impl Moves {
    /// Divides the ring evenly among the `shards`.
    pub(super) fn new(group: u8, shards: &[Vec<u32>]) -> Self {
        let ends = Topology::even_tokens(shards.len());
        let range = |index: usize| Range {
            group,
            start: index.checked_sub(1).map(|before| ends[before]),
            end: if index + 1 == ends.len() { Token(i64::MAX) } else { ends[index] },
        };
        let map = ShardMap {
            epoch: Epoch(1),
            ring: nodes().zip(Topology::even_tokens(NODES as usize)).collect(),
            shards: shards.iter().enumerate().map(|(index, ids)| Shard::new(range(index), replicas_of(ids))).collect(),
            ..ShardMap::default()
        };
        let topology = Arc::new(Topology::new(map).expect("valid shards"));
        Self { newest: Metadata { topology, moving: Epoch(0) }, awaited: NodeSet::new() }
    }

    fn is_draining(&self) -> bool {
        self.newest.topology.shards().iter().any(|shard| shard.placements.len() > 1)
    }

    pub(super) fn is_stable(&self) -> bool {
        self.newest.moving == Epoch(0) && !self.is_draining()
    }

    fn reshape(&mut self, mut change: impl FnMut(usize, &mut Shard, Epoch)) {
        let mut map = self.newest.topology.map().clone();
        map.epoch = Epoch(map.epoch.0 + 1);
        map.reshaped = map.epoch;
        for (index, shard) in map.shards.iter_mut().enumerate() {
            change(index, shard, map.epoch);
        }
        self.newest.topology = Arc::new(Topology::new(map).expect("valid shards"));
    }

    /// Begins to move each shard to its entry of `shards`.
    pub(super) fn begin(&mut self, shards: &[Vec<u32>]) {
        self.reshape(|index, shard, since| {
            let mut joint = shard.latest().clone();
            joint.since = since;
            joint.pending = Some(replicas_of(&shards[index]));
            shard.placements.push(joint);
        });
        self.newest.moving = self.newest.topology.epoch();
        self.awaited = shards.iter().flatten().copied().map(NodeId).collect();
    }
}

impl World {
    pub(super) fn adopt(&mut self, node: NodeId, metadata: &Metadata) {
        if self.host(node).metadata.topology.epoch() < metadata.topology.epoch() {
            self.host_mut(node).metadata = metadata.clone();
            self.give(node, Input::Topology(Arc::clone(&metadata.topology), metadata.moving));
        }
    }

    /// Whether `node` has the rows of its move, and has persisted the schema of every other node.
    fn has_streamed(&self, node: NodeId) -> bool {
        let host = self.host(node);
        let streamed = host.process.as_ref().and_then(|process| process.slices[0].streamed());
        streamed.is_some_and(|(moving, _)| moving == self.moves.newest.moving)
            && self.hosts.iter().all(|other| other.persisted.version <= host.persisted.version)
    }

    pub(super) fn advance_move(&mut self) {
        let epoch = self.moves.newest.topology.epoch();
        if self.moves.is_stable() || self.hosts.iter().any(|host| host.metadata.topology.epoch() < epoch) {
            return;
        }
        if self.moves.is_draining() {
            return self.moves.reshape(|_, shard, _| drop(shard.placements.drain(..shard.placements.len() - 1)));
        }
        self.moves.awaited = self.moves.awaited.iter().filter(|node| !self.has_streamed(*node)).collect();
        if self.moves.awaited.is_empty() {
            self.moves.reshape(|_, shard, since| {
                let mut placement = shard.latest().clone();
                placement.since = since;
                placement.current = placement.pending.take().expect("every shard moves");
                shard.placements.push(placement);
            });
            self.moves.newest.moving = Epoch(0);
            self.report.count("moves");
        }
    }
}
