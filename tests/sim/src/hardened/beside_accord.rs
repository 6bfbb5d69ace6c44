//! Runs the tables on the nodes that run Accord.
//!
//! The rest of the world then decides when a node starts, stops or loses its disk, what its clock shows, and which
//! schema and metadata it has. No node lies, because the other kinds of table do not tolerate that.

use super::moves::Metadata;
use super::tables::{Event, Tables};
use super::{Options, Setup};
use crate::checker::Rng;
use cluster::{Cluster, State};
use cql_txn::Schema;
use protocol::{ClusterVersion, Epoch, Key, Micros, NodeId, NodeSet};
use quorum::{Input, Node, Query};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The submissions of the rest of the world have this number and higher ones.
pub(crate) const FIRST_TICKET: u64 = 1 << 62;

/// What the rest of the world decides.
pub(crate) struct Surroundings {
    /// The true time at the start of the run.
    pub(crate) wall_start: u64,
    /// For how long the faults last.
    pub(crate) span: u64,
    pub(crate) hint_window: Micros,
    pub(crate) repair_period: Micros,
    /// The nodes whose processes are suspended.
    pub(crate) paused: NodeSet,
}

fn metadata_of(cluster: &Cluster) -> Metadata {
    Metadata { topology: Arc::clone(&cluster.topology), moving: cluster.move_stage() }
}

impl Tables {
    /// The tables of the nodes from 1 to `nodes`, which are yet to start. `schema` has the quorum table `q.t`.
    pub(crate) fn beside_accord(
        options: Options,
        nodes: usize,
        (cluster, schema): (&Cluster, &Arc<Schema>),
        surroundings: Surroundings,
    ) -> Self {
        let setup = Setup::counting_from(1, nodes, options.replicas, options.table.unwrap_or_default());
        let setup = Setup { schema: Arc::clone(schema), topology: Arc::clone(&cluster.topology), ..setup };
        let rng = Rng::from_seed(options.seed);
        let mut tables = Self::with_setup(options, setup, rng);
        tables.wall_start = surroundings.wall_start;
        tables.hint_window = surroundings.hint_window;
        tables.surroundings = Some(surroundings);
        tables
    }

    /// Call it once the nodes have started.
    pub(crate) fn start_beside_accord(&mut self) {
        self.choose_liars();
        assert!(self.adversary.nodes.is_empty(), "only a client lies beside Accord");
        if self.options.table.is_some() && self.options.moves > 0 {
            self.schedule(0, Event::Disrupt);
        }
        self.start_clients();
    }

    /// `loss` is the percentage of the clients' messages that are lost, or `None` once the faults are over.
    pub(crate) fn follow_faults(&mut self, loss: Option<u32>) {
        self.has_faults = loss.is_some();
        self.loss = loss.unwrap_or(0);
    }

    /// Sets how far the calendar time of `node` is ahead, and whether its process is suspended.
    pub(crate) fn follow_node(&mut self, node: NodeId, clock_error: i64, is_paused: bool) {
        self.host_mut(node).clock_error = clock_error;
        let paused = &mut self.surroundings.as_mut().expect("Accord runs").paused;
        if is_paused {
            paused.insert(node);
        } else {
            paused.remove(node);
        }
    }

    /// Starts a node with what it has stored.
    pub(crate) fn start_node(&mut self, node: NodeId, cluster: &Cluster, schema: Arc<Schema>) {
        self.host_mut(node).metadata = metadata_of(cluster);
        self.boot(node);
        self.step(node, Input::Version(ClusterVersion::LATEST));
        self.adopt(node, cluster);
        self.step(node, Input::Schema(schema));
        self.step(node, Input::ReplayBatchLog);
    }

    pub(crate) fn stop_node(&mut self, node: NodeId) {
        self.stop(node);
    }

    pub(crate) fn give(&mut self, node: NodeId, input: Input) {
        self.step(node, input);
    }

    /// Gives `node` a new epoch, as a real node does.
    pub(crate) fn adopt(&mut self, node: NodeId, cluster: &Cluster) {
        let unwanted = cluster.metadata.nodes().filter_map(|(node, member)| match member.state {
            State::Leaving => Some(node),
            State::Replacing(old) => Some(old),
            _ => None,
        });
        self.step(node, Input::Abandoned(unwanted.filter(|of| cluster.metadata.map.fenced.contains(*of)).collect()));
        self.step(node, Input::DataCentres(crate::mixed::data_centres(cluster)));
        self.host_mut(node).metadata = metadata_of(cluster);
        self.step(node, Input::Topology(Arc::clone(&cluster.topology), cluster.move_stage()));
        if cluster.epoch() <= self.moves.newest.topology.epoch() {
            return;
        }
        let before = std::mem::replace(&mut self.moves.newest, metadata_of(cluster));
        if before.moving != Epoch(0) && cluster.metadata.moving.is_none() {
            self.report.add("moves by agents", 1);
            self.check_acknowledged(&format!("the move that ends in {:?}", cluster.epoch()));
        }
    }

    /// Whether `node` drops the requests that were sent in `epoch`, because it has retired their placement.
    pub(super) fn is_outdated(&self, node: NodeId, epoch: Epoch) -> bool {
        let shards = self.host(node).metadata.topology.shards();
        self.surroundings.is_some() && shards.iter().any(|shard| epoch < shard.placements[0].since)
    }

    /// See [`Node::streamed`].
    pub(crate) fn streamed(&self, node: NodeId) -> Option<(Epoch, u64)> {
        self.host(node).node.as_ref().and_then(Node::streamed)
    }

    /// Whether the tables would keep their acknowledged writes if one more disk were lost. The quorum tables have this
    /// replication `group`.
    pub(crate) fn may_lose_disk(&self, group: u8) -> bool {
        self.quorums_survive_another_loss(group) && self.survives_another_loss()
    }

    /// Whether a node may lack rows of quorum tables.
    pub(crate) fn is_refilling(&self) -> bool {
        self.hosts.iter().any(|host| host.is_incomplete[0])
    }

    pub(crate) fn is_refilling_besides(&self, absent: NodeId) -> bool {
        self.nodes().any(|node| node != absent && self.host(node).is_incomplete[0])
    }

    pub(crate) fn batches_held(&self) -> BTreeMap<NodeId, u64> {
        self.nodes().map(|node| (node, self.host(node).batches_held())).filter(|(_, count)| *count > 0).collect()
    }

    /// The nodes whose disks have entries for `query`, or that must refill before they serve a read.
    pub(crate) fn holders(&self, key: &Key, query: &Query) -> NodeSet {
        let query = query.encode();
        let wall = self.now(0).wall;
        let nothing = super::Store::default().read(key, &query, wall);
        let holds = |node: &NodeId| {
            let host = self.host(*node);
            host.is_incomplete[0] || host.store.read(key, &query, wall) != nothing
        };
        self.nodes().filter(holds).collect()
    }
}
