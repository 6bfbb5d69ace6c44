//! Hands a new topology to a node's state machines. As in a real node, it queues behind each machine's other inputs,
//! so the machines work in different epochs for a while. The checkers are told which topology each turn has used.

use super::super::{Event, World};
use crate::options::TICK;
use cluster::Cluster;
use command_store::StoreInput;
use coordinator::CoordinatorInput;
use protocol::{NodeId, StoreId};
use std::sync::Arc;

/// The most ticks for which a machine leaves a topology in its inbox.
const LAG_TICKS: [u64; 3] = [0, 5, 40];

/// Leaves in `inbox` what one turn takes under one topology, and returns the rest.
fn split<T>(inbox: &mut Vec<T>, may_adopt: bool, is_topology: impl Fn(&T) -> bool) -> Vec<T> {
    let skipped = usize::from(may_adopt);
    let next = inbox.iter().skip(skipped).position(is_topology);
    next.map_or_else(Vec::new, |at| inbox.split_off(skipped + at))
}

impl World<'_> {
    pub(super) fn adopt(&mut self, node: NodeId, cluster: &Arc<Cluster>) {
        self.trace.say(self.time, || format!("== {node} adopts {:?}", cluster.metadata));
        self.check_epoch(cluster);
        let topology = &cluster.topology;
        self.ghost.record_losses(&topology.map().losses);
        self.host(node).erasing = None;
        self.node(node).topology = Arc::clone(topology);
        self.ghost.topologies.insert(node, Arc::clone(topology));
        let most = LAG_TICKS[self.changes.rng.index(LAG_TICKS.len())];
        for store in (0..self.options.store_count).map(StoreId) {
            let time = self.time + self.changes.rng.below(most + 1) * TICK;
            self.host(node).adopts_at.insert(store, time);
        }
        self.give_stores(node, || StoreInput::Topology(Arc::clone(topology)));
        for worker in 0..self.node(node).workers.len() {
            self.node(node).workers[worker].adopts_at = self.time + self.changes.rng.below(most + 1) * TICK;
            self.give_worker(node, worker, CoordinatorInput::Topology(Arc::clone(topology)));
        }
        self.follow_cluster(node, cluster);
        for (from, message) in self.host(node).gate.open(cluster.epoch()) {
            self.deliver(from, node, message);
        }
    }

    /// The machines of a node that starts all have its stored topology.
    pub(super) fn reset_topologies(&mut self, node: NodeId) {
        let topology = Arc::clone(&self.node(node).topology);
        for store in (0..self.options.store_count).map(StoreId) {
            self.ghost.store_topologies.insert((node, store), Arc::clone(&topology));
        }
        self.ghost.topologies.insert(node, topology);
    }

    /// Takes the inputs of a store's next turn.
    pub(in crate::world) fn take_store_inputs(&mut self, node: NodeId, store: StoreId) -> Vec<StoreInput> {
        let host = self.hosts.get(node.0 as usize - 1);
        let adopts_at = host.and_then(|host| host.adopts_at.get(&store)).copied().unwrap_or_default();
        let may_adopt = self.time >= adopts_at;
        let incarnation = self.node(node).incarnation;
        let state = &mut self.node(node).stores[usize::from(store.0)];
        let rest = split(&mut state.inbox, may_adopt, |input| matches!(input, StoreInput::Topology(_)));
        let inputs = std::mem::replace(&mut state.inbox, rest);
        if !state.inbox.is_empty() && !std::mem::replace(&mut state.is_turn_queued, true) {
            self.at(adopts_at, Event::StoreTurn(node, incarnation, store));
        }
        if let Some(StoreInput::Topology(topology)) = inputs.first() {
            self.ghost.store_topologies.insert((node, store), Arc::clone(topology));
        }
        inputs
    }

    /// Takes the inputs of a coordinator's next turn.
    pub(in crate::world) fn take_coordinator_inputs(&mut self, node: NodeId, worker: usize) -> Vec<CoordinatorInput> {
        let time = self.time;
        let incarnation = self.node(node).incarnation;
        let state = &mut self.node(node).workers[worker];
        let adopts_at = state.adopts_at;
        let rest = split(&mut state.inbox, time >= adopts_at, |input| matches!(input, CoordinatorInput::Topology(_)));
        let inputs = std::mem::replace(&mut state.inbox, rest);
        if let Some(CoordinatorInput::Topology(topology)) = inputs.first() {
            state.topology = Arc::clone(topology);
        }
        if !state.inbox.is_empty() && !std::mem::replace(&mut state.is_turn_queued, true) {
            self.at(adopts_at, Event::CoordinatorTurn(node, incarnation, worker));
        }
        inputs
    }
}
