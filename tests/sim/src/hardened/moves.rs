//! Changes of the members and of the replication factor.
//!
//! Where no agents run, this module takes their steps for a quorum table, on their conditions and to arbitrary replicas.
//! Each node learns of an epoch at a time of its own. The [`super::administrator`] moves a hardened table.

use super::tables::{Event, MILLISECOND, Tables};
use protocol::{Epoch, NodeId, NodeSet, Placement, Replicas, Shard, Topology};
use quorum::{Input, Node};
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
    begun: usize,
    /// The nodes that have not reported their rows. A report outlives a crash, as one that is on its way does.
    awaited: NodeSet,
}

impl Moves {
    pub(super) fn new(topology: Arc<Topology>) -> Self {
        Self { newest: Metadata { topology, moving: Epoch(0) }, begun: 0, awaited: NodeSet::new() }
    }
}

impl Tables {
    /// The newest placement of the workload's table.
    pub(super) fn placement(&self) -> &Topology {
        if self.options.table.is_some() { self.policy.topology() } else { &self.moves.newest.topology }
    }

    pub(super) fn workload_shards(&self) -> impl Iterator<Item = &Shard> {
        self.placement().shards().iter().filter(|shard| shard.range.group == self.group)
    }

    /// Gives the quorum table its first factor and members.
    pub(super) fn draw_first_placement(&mut self) {
        let factor = [1, 2, 3, 3, 3, 5][self.rng.index(6)];
        let mut next_replicas = self.draw_replicas(factor);
        self.reshape(|shard, _| *shard = Shard::new(shard.range, next_replicas()));
        for host in &mut self.hosts {
            host.metadata = self.moves.newest.clone();
        }
    }

    /// Draws the members. Returns a function that gives the replicas of one shard after the other.
    fn draw_replicas(&mut self, factor: usize) -> impl FnMut() -> Replicas + use<> {
        let mut ring: Vec<NodeId> = self.nodes().collect();
        while ring.len() > factor && self.rng.percent(50) {
            ring.remove(self.rng.index(ring.len()));
        }
        move || {
            ring.rotate_left(1);
            Replicas::of(ring[..factor].iter().copied().collect())
        }
    }

    /// Makes the next epoch, in which `change` has been applied to each shard of the quorum table.
    fn reshape(&mut self, mut change: impl FnMut(&mut Shard, Epoch)) {
        let mut map = self.moves.newest.topology.map().clone();
        map.epoch = Epoch(map.epoch.0 + 1);
        map.reshaped = map.epoch;
        for shard in map.shards.iter_mut().filter(|shard| shard.range.group == self.group) {
            change(shard, map.epoch);
        }
        self.moves.newest.topology = Arc::new(Topology::new(map).expect("valid shards"));
    }

    pub(super) fn disrupt(&mut self) {
        if self.has_faults && self.surroundings.is_none() && self.rng.percent(5) {
            self.lose_disk();
        }
        let may_begin = self.has_faults && self.moves.begun < self.options.moves && self.rng.percent(10);
        if self.options.table.is_some() {
            self.advance_policy(may_begin);
        } else {
            self.spread_metadata();
            self.advance_metadata(may_begin);
        }
        let pause = self.rng.below(100 * MILLISECOND);
        self.schedule(pause, Event::Disrupt);
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.host(node).node.is_some() && self.isolated != Some(node)
    }

    fn has_newest_epoch(&self, node: NodeId) -> bool {
        self.host(node).metadata.topology.epoch() == self.moves.newest.topology.epoch()
    }

    fn spread_metadata(&mut self) {
        for node in self.nodes() {
            if !self.is_reachable(node) || self.rng.percent(50) {
                continue;
            }
            let Metadata { topology, moving } = self.moves.newest.clone();
            if !self.has_newest_epoch(node) {
                self.host_mut(node).metadata = self.moves.newest.clone();
                self.step(node, Input::Topology(topology, moving));
            } else if self.host(node).node.as_ref().and_then(Node::streamed).is_some_and(|(of, _)| of == moving) {
                self.moves.awaited.remove(node);
            }
        }
    }

    fn advance_metadata(&mut self, may_begin: bool) {
        let is_known = self.nodes().all(|node| self.has_newest_epoch(node));
        if self.workload_shards().any(|shard| shard.placements.len() > 1) {
            if is_known {
                self.reshape(|shard, _| drop(shard.placements.drain(..shard.placements.len() - 1)));
            }
        } else if self.moves.newest.moving != Epoch(0) {
            let is_learning = self.workload_shards().any(|shard| shard.latest().is_learning);
            if self.moves.awaited.is_empty() && is_learning {
                self.promote();
            } else if self.moves.awaited.is_empty() {
                self.cut_over();
            }
        } else if may_begin && is_known {
            self.begin_reshaping();
        }
    }

    fn begin_reshaping(&mut self) {
        let factor = [1, 1, 2, 2, 3, 3, 3, 4, 5][self.rng.index(9)];
        let is_lower = self.workload_shards().all(|shard| factor < shard.nodes().len());
        let mut next_replicas = self.draw_replicas(factor);
        let is_learning = self.rng.percent(40);
        self.reshape(|shard, since| {
            let new = next_replicas();
            if new.nodes != *shard.nodes() {
                let mut joint = shard.latest().clone();
                joint.since = since;
                joint.pending = Some(new);
                joint.is_learning = is_learning;
                shard.placements.push(joint);
            }
        });
        self.begin_stage();
        self.moves.begun += 1;
        self.report.add("factors lowered", u64::from(is_lower));
    }

    /// Every replica of the new placement merges once for each stage of a move.
    fn begin_stage(&mut self) {
        let pending = self.workload_shards().filter_map(|shard| shard.latest().pending.as_ref());
        self.moves.awaited = pending.flat_map(|set| set.nodes.iter()).collect();
        self.moves.newest.moving = self.moves.newest.topology.epoch();
    }

    fn promote(&mut self) {
        self.reshape(|shard, since| {
            if shard.latest().is_learning {
                shard.placements.push(Placement { since, is_learning: false, ..shard.latest().clone() });
            }
        });
        self.begin_stage();
    }

    fn cut_over(&mut self) {
        self.reshape(|shard, since| {
            let mut placement = shard.latest().clone();
            if let Some(new) = placement.pending.take() {
                placement.since = since;
                placement.current = new;
                shard.placements.push(placement);
            }
        });
        self.moves.newest.moving = Epoch(0);
        self.report.add("moves of quorum tables", 1);
        self.check_acknowledged("a cut-over");
    }

    fn has_newest_policy(&self, node: NodeId) -> bool {
        self.host(node).policy == *self.policy.signed()
    }

    /// Removes a member, adds the node that was removed before, or replaces a member by that node. Half of the runs
    /// first make the keyspace follow racks.
    fn advance_policy(&mut self, may_begin: bool) {
        let is_idle = !self.administrator.is_busy() && self.policy.moving().is_none();
        // A new replica takes the place of one liar, as a lost disk does.
        if !may_begin || !is_idle || (!self.adversary.nodes.is_empty() && self.incomplete_count() > 0) {
            return;
        }
        if self.moves.begun == 0 && self.options.seed.is_multiple_of(2) {
            self.moves.begun += 1;
            return self.follow_racks();
        }
        let members: NodeSet = self.policy.members().keys().copied().collect();
        let joining = self.nodes().find(|node| !members.contains(*node));
        let leaving = Some(self.any_correct_node());
        let leaving = leaving.filter(|node| members.contains(*node) && (joining.is_none() || self.rng.percent(50)));
        self.moves.begun += 1;
        self.begin_move(joining, leaving);
    }

    pub(super) fn is_undisturbed(&self) -> bool {
        let is_current = |node| self.has_newest_epoch(node) && self.has_newest_policy(node);
        self.nodes().all(|node| is_current(node) && self.host(node).is_incomplete == [false; 2])
            && self.moves.newest.moving == Epoch(0)
            && !self.administrator.is_busy()
            && self.workload_shards().all(|shard| shard.placements.len() == 1)
    }
}
