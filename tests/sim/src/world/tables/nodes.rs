//! Starts and stops each node's part in the tables with its process, and tells it what the node learns.

use super::{TableEvent, World};
use crate::features::Feature;
use crate::hardened::{TIMEOUT, Tables};
use crate::links::LinkFault;
use crate::options::TICK;
use cluster::Cluster;
use cql_txn::Schema;
use protocol::{Epoch, Micros, NodeId, NodeSet, Now};
use quorum::Input;
use quorum::conditions::Conditions;
use quorum::mode_change::{Copier, Routes};
use quorum::statement::StatementClock;
use std::sync::Arc;

const POLL_TICKS: u64 = 10;

/// How long a coordinator retries a condition, and holds a statement on a frozen range.
pub(super) const STATEMENT_TIMEOUT: Micros = Micros(5 * TIMEOUT.0);

/// What a script has done to a node's part in the tables. Accord goes on as before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Handicaps {
    /// It loses the messages that it sends.
    pub(super) is_mute: bool,
    /// It keeps its schema, and starts with the one in its file.
    pub(super) misses_schemas: bool,
    pub(super) is_copier_paused: bool,
}

#[derive(Default)]
pub(super) struct Host {
    /// `None` while the node is down.
    pub(super) process: Option<Process>,
    pub(super) handicaps: Handicaps,
    /// Whether the tables have been told that the node's disk is lost.
    is_wiped: bool,
}

pub(super) struct Process {
    incarnation: u32,
    pub(super) schema: Arc<Schema>,
    pub(super) routes: Routes,
    pub(super) clock: StatementClock,
    pub(super) conditions: Conditions,
    pub(super) copier: Copier,
    pub(super) has_task: bool,
    /// The peers that it takes for connected.
    pub(super) live: NodeSet,
    /// The newest schema that any node had published when this one started, until it has that too.
    unconfirmed: Option<u64>,
}

impl World<'_> {
    /// `None` while `node` is down.
    pub(super) fn process(&mut self, node: NodeId) -> Option<&mut Process> {
        let process = self.mixed.hosts.get_mut(&node)?.process.as_mut()?;
        let state = &self.nodes[node.0 as usize - 1];
        (state.is_up && state.incarnation == process.incarnation).then_some(process)
    }

    /// The time of quorum and hardened tables at `node`.
    pub(super) fn calendar(&self, node: NodeId) -> Now {
        let node = &self.nodes[node.0 as usize - 1];
        node.keeper.as_ref().map(|keeper| keeper.offsets()).unwrap_or_default().calendar(node.system(self.time))
    }

    pub(super) fn is_paused(&self, node: NodeId) -> bool {
        let stall = self.nodes[node.0 as usize - 1].stall;
        stall.step.is_none() && stall.until > self.time
    }

    /// Brings `tables` up to date with the faults. Many places crash a node, and none of them need know of the tables.
    pub(super) fn follow_nodes(&mut self, tables: &mut Tables) {
        tables.follow_faults(self.is_faulty().then_some(self.options.drop_percent));
        for node in &self.nodes {
            let error = self.calendar(node.id).wall.0.cast_signed() - node.true_time(self.time).cast_signed();
            tables.follow_node(node.id, error, self.is_paused(node.id));
            let host = self.mixed.hosts.get_mut(&node.id).expect("each node has a host");
            if host.process.take_if(|process| !node.is_up || node.incarnation != process.incarnation).is_some() {
                tables.stop_node(node.id);
            }
            if node.is_lost && !std::mem::replace(&mut host.is_wiped, true) {
                tables.wipe(node.id);
                self.mixed.clients.lost_disks.push((self.time, node.id));
            }
        }
    }

    /// Call it once the agent of `node` has started.
    pub(in crate::world) fn start_tables_of(&mut self, node: NodeId) {
        if !self.has_live_tables() {
            return;
        }
        let misses_schemas = self.mixed.hosts[&node].handicaps.misses_schemas;
        let host = self.host(node);
        let cluster = Arc::clone(host.agent.cluster());
        let schema = Arc::clone(if misses_schemas { &host.stored.schema } else { &host.published });
        self.with_tables(|tables| tables.start_node(node, &cluster, Arc::clone(&schema)));
        let mutant = self.options.quorum_mutant;
        let newest = self.hosts.iter().map(|host| host.published.version).max();
        let mut process = Process {
            incarnation: self.node(node).incarnation,
            schema: Arc::clone(&schema),
            routes: Routes::default(),
            clock: StatementClock::default(),
            conditions: Conditions::new(node, STATEMENT_TIMEOUT),
            copier: Copier::new(node, self.mix().copy_rate, Micros(self.time)),
            has_task: false,
            live: NodeSet::new(),
            unconfirmed: newest,
        };
        process.routes.follow(&schema);
        process.clock.set_mutant(mutant);
        process.conditions.set_mutant(mutant);
        process.copier.set_mutant(mutant);
        let host = self.mixed.hosts.get_mut(&node).expect("each node has a host");
        host.process = Some(process);
        host.is_wiped = false;
    }

    /// Call it when `node` has published a schema.
    pub(in crate::world) fn follow_schema(&mut self, node: NodeId) {
        if !self.has_live_tables() || self.mixed.hosts[&node].handicaps.misses_schemas {
            return;
        }
        let schema = Arc::clone(&self.host(node).published);
        self.count_step_of_change(&schema);
        let Some(process) = self.process(node).filter(|process| process.schema.version < schema.version) else {
            return;
        };
        process.routes.follow(&schema);
        process.schema = Arc::clone(&schema);
        self.with_tables(|tables| tables.give(node, Input::Schema(schema)));
    }

    pub(in crate::world) fn follow_cluster(&mut self, node: NodeId, cluster: &Cluster) {
        if self.has_live_tables() {
            self.with_tables(|tables| tables.adopt(node, cluster));
        }
    }

    /// The stage of a move for which `node` has the rows of all quorum tables, on the conditions of a real node.
    pub(in crate::world) fn tables_streamed(&self, node: NodeId) -> Epoch {
        let host = &self.hosts[node.0 as usize - 1];
        let stage = host.agent.cluster().move_stage();
        if !self.has_live_tables() || stage == Epoch(0) {
            return stage;
        }
        let Some((streamed, version)) = self.tables().streamed(node) else { return Epoch(0) };
        let statuses = host.agent.statuses(self.nodes[node.0 as usize - 1].now(self.time));
        let known = statuses.get(&node).map_or(0, |own| own.schema).min(host.published.version);
        let knows_all_tables = statuses.values().all(|status| status.schema <= known);
        if version >= host.published.version && knows_all_tables { streamed } else { Epoch(0) }
    }

    /// Whether the quorum and hardened tables of the run, if it has any, let one more disk be lost.
    pub(in crate::world) fn tables_may_lose_disk(&self) -> bool {
        let Some(group) = self.tables_group() else { return true };
        self.options.features.has(Feature::LostDisks) && self.tables().may_lose_disk(group)
    }

    pub(super) fn poll_nodes(&mut self) {
        self.tables_after(POLL_TICKS, TableEvent::Poll);
        self.end_abandoned_statements();
        for node in self.options.node_ids() {
            if !self.is_paused(node) {
                self.follow_links(node);
                self.confirm_schema(node);
                self.poll_copier(node);
            }
        }
    }

    /// In half of the runs a cut link still seems connected.
    fn follow_links(&mut self, node: NodeId) {
        let tick = self.fault_time() / TICK;
        let cuts = self.options.storm.links.iter().filter(|period| period.fault == LinkFault::Cut);
        let is_cut = |peer| cuts.clone().any(|period| period.holds(tick, node, peer));
        let is_live = |peer: NodeId| peer != node && (self.mixed.seed.is_multiple_of(2) || !is_cut(peer));
        let live: NodeSet = self.nodes.iter().filter(|peer| peer.is_up && is_live(peer.id)).map(|of| of.id).collect();
        let Some(process) = self.process(node).filter(|process| process.live != live) else { return };
        process.live = live.clone();
        self.with_tables(|tables| tables.give(node, Input::Live(live)));
    }

    /// A real node reads the schema from a quorum to know this. One that is no member has no rows that it could lack.
    fn confirm_schema(&mut self, node: NodeId) {
        if self.process(node).is_none_or(|process| process.unconfirmed.is_none()) {
            return;
        }
        let is_member = self.newest_cluster().metadata.nodes().any(|(member, _)| member == node);
        let Some(Process { schema, unconfirmed, .. }) = self.process(node) else { return };
        if unconfirmed.take_if(|version| *version <= schema.version || !is_member).is_some() {
            self.with_tables(|tables| tables.give(node, Input::SchemaConfirmed));
        }
    }
}
