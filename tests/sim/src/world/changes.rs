//! Changes the members and the schema at random, and checks the outcome.
//!
//! T-META: each epoch has one value. T-DROP: a transaction that starts after a DROP or TRUNCATE was acknowledged does
//! not execute on the table.

mod cells;
mod ending;
mod home;
mod lost_disks;
mod regions;
#[cfg(test)]
mod scripts;

use super::{Event, World, stream};
use crate::checker::Rng;
use crate::features::Feature;
use crate::list_append::Operation;
use crate::network::Network;
use crate::options::{Options, TICK};
use crate::reshape::member_in;
use cluster::{Change, Cluster, Input, Job, Member, Proposal, State};
use coordinator::CoordinatorInput;
use cql_txn::{Outcome, Schema};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, ClientOutcome, Epoch, Key, NodeId, NodeSet, NotApplied, RequestId, Shard, TableId, TxnKind};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Request id flag for the transactions of this module. The low 32 bits hold the index of their purpose.
const CHANGES: u64 = 1 << 34;

/// Ticket flag for a DDL statement on the keyspace `side`. The low bits hold the version of the schema.
const OF_SIDE: u64 = 1 << 39;

#[derive(Clone, Copy)]
enum Purpose {
    Proposal(Job),
    Ddl,
    Cell,
    /// An access to a table, with whether its drop had been acknowledged.
    Probe(TableId, bool),
    /// A transaction or a listing with this ticket of the quorum tables.
    Tables(u64),
    /// A listing with this ticket of a view's builder.
    Build(u64),
    /// A read with this ticket of a check.
    Check(u64),
    /// A request of a backup command, with the version of the schema if it installs one.
    Call(u64, Option<u64>),
}

pub(super) struct Changes {
    /// A tape records no decision of the agents, so they draw from no stream that a replay leaves out.
    pub(super) rng: Rng,
    /// For the cuts, the keyspace `home` and the blames at the end of a run with regions.
    outage_rng: Rng,
    /// The replication group of `home`, which has its replicas in one region.
    home: Option<u8>,
    pub(super) network: Network,
    /// A node that has caught up compares itself with its peers in one of this many rounds of sync points.
    pub(super) survey_rounds: u64,
    /// When each node learns that the latest cluster version is active.
    pub(super) upgraded_at: Vec<u64>,
    /// While set, no agent learns which shards a rebuild has started empty.
    pub(super) hides_losses: bool,
    /// When the operator rebuilds the node that has lost its disk.
    rebuild_at: u64,
    purposes: Vec<Purpose>,
    /// The CQL statements that clients have sent while faults were injected.
    pub(super) statement_count: u64,
    epochs: BTreeMap<Epoch, Arc<Cluster>>,
    /// The newest schema that a statement on `side` was answered with, if its node still had that version then.
    acknowledged: Option<Arc<Schema>>,
    /// The newest version of the schema that a node has acknowledged under a lease.
    pub(super) leased_version: u64,
    /// The nodes that are kept away until further notice, from all others or from those whose features are checked.
    pub(super) lost_region: NodeSet,
    /// The events of the nodes that are frozen until further notice.
    pub(super) parked: Vec<Event>,
    /// Set once the cluster is stable for good. The agents stop, so that the event queue can empty.
    pub(super) is_over: bool,
}

impl Changes {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        Self {
            rng: stream(seed, 41),
            outage_rng: stream(seed, 963),
            home: None,
            network: Network::new(stream(seed, 43), options),
            survey_rounds: [1, 3, 3, 6, 6, 6, 12, 12][stream(seed, 80).index(8)],
            hides_losses: false,
            upgraded_at: draw_upgrades(&mut stream(seed, 81), options),
            rebuild_at: u64::MAX,
            purposes: Vec::new(),
            statement_count: 0,
            epochs: BTreeMap::new(),
            acknowledged: None,
            leased_version: 0,
            lost_region: NodeSet::new(),
            parked: Vec::new(),
            is_over: false,
        }
    }

    /// The number of epochs that nodes have adopted.
    pub(super) fn epoch_count(&self) -> u64 {
        self.epochs.len() as u64
    }

    /// The number of transactions started.
    pub(super) fn count(&self) -> usize {
        self.purposes.len()
    }
}

/// The runs without regions or bundles that can be split stay below the latest version. A fifth of the others reach it
/// during the faults.
fn draw_upgrades(rng: &mut Rng, options: &Options) -> Vec<u64> {
    let nodes = options.node_ids().into_iter();
    let has_regions = options.has_regions || options.features.has(Feature::Regions);
    if !has_regions && (!options.has_bundles || options.has_old_bundles) {
        return nodes.map(|_| u64::MAX).collect();
    }
    let last = if rng.percent(20) { options.fault_end } else { 0 };
    nodes.map(|_| rng.below(last + 1) * TICK).collect()
}

pub(super) fn is_change(request: RequestId) -> bool {
    request.0 & CHANGES != 0
}

impl World<'_> {
    fn any_node(&mut self) -> NodeId {
        NodeId(1 + self.changes.rng.index(self.nodes.len()) as u32)
    }

    /// Whether `node` knows that the latest cluster version is active.
    pub(super) fn is_upgraded(&self, node: NodeId) -> bool {
        self.founding().is_upgraded && self.time >= self.changes.upgraded_at[node.0 as usize - 1]
    }

    /// The newest metadata that any node has adopted.
    pub(super) fn newest_cluster(&self) -> Arc<Cluster> {
        let adopted = self.changes.epochs.last_key_value().map(|(_, cluster)| cluster);
        Arc::clone(adopted.unwrap_or(&self.hosts[0].stored.cluster))
    }

    fn any_member(&mut self) -> NodeId {
        let members: Vec<NodeId> = self.newest_cluster().metadata.nodes().map(|(node, _)| node).collect();
        members[self.changes.rng.index(members.len())]
    }

    /// A new replica of a moving shard.
    fn any_receiver(&mut self) -> Option<NodeId> {
        let mut receivers = NodeSet::new();
        for placement in self.newest_cluster().topology.shards().iter().map(Shard::latest) {
            receivers = receivers.union(&placement.voters().without(&placement.current.voters()));
        }
        let nth = self.changes.rng.index(receivers.len().max(1));
        receivers.iter().nth(nth)
    }

    /// Makes one random change, and schedules the next.
    pub(super) fn change(&mut self) {
        if !self.is_faulty() {
            return;
        }
        let [at, other] = [(); 2].map(|()| self.any_member());
        let [one, anywhere] = [(); 2].map(|()| self.any_node());
        let rng = &mut self.changes.rng;
        let choice = rng.below(40);
        let factor = [1, 2, 2, 3, 3, 3, 3, 5][rng.index(8)];
        let delay = 1 + rng.below(150);
        let member = member_in(one, self.founding().sites[one.0 as usize - 1]);
        let add = |state| Some(Input::Change(0, Change::Add(one, Member { state, ..member })));
        self.after(delay, Event::Change);
        self.write_cell(anywhere);
        match choice {
            _ if !self.node(at).is_up => {}
            0..13 if self.options.extremes.wide_cells.is_some_and(|cells| cells.has_absence) => self.write_cell(at),
            0..4 => self.step_agent(at, add(State::Joining(1 + choice as u16 % 3))),
            4..6 => self.step_agent(at, add(State::Replacing(other))),
            6 => self.step_agent(at, Some(Input::Change(0, Change::Remove(one)))),
            7 => self.lose_some_disk(),
            8..10 if self.has_live_tables() => self.alter_factor_of_tables(at, factor),
            8..11 => self.write_cell(at),
            11 => self.run_ddl(at, &format!("ALTER KEYSPACE lists WITH {}", self.founding().replication(factor))),
            12 => self.run_ddl(at, &format!("ALTER KEYSPACE lists WITH fast_path = {{'size': {factor}}}")),
            13..18 => self.run_ddl(at, &format!("CREATE KEYSPACE side WITH {}", self.founding().replication(3))),
            18..24 => self.run_ddl(at, "CREATE TABLE side.probe (k int PRIMARY KEY)"),
            24..28 => self.run_ddl(at, ["TRUNCATE side.probe", "DROP TABLE side.probe"][choice as usize % 2]),
            28 => self.run_ddl(at, "DROP KEYSPACE side"),
            29..32 => self.step_agent(at, Some(Input::Change(0, Change::Keep(other)))),
            32 => self.step_agent(at, Some(Input::Change(0, Change::Withdraw(other)))),
            33 if self.founding().has_regions() => self.order_fencing(at, one),
            _ => self.probe(anywhere),
        }
    }

    fn request_for(&mut self, purpose: Purpose) -> RequestId {
        self.changes.purposes.push(purpose);
        RequestId(CHANGES | (self.changes.purposes.len() - 1) as u64)
    }

    pub(super) fn start_for_tables(&mut self, node: NodeId, ticket: u64, txn: (TxnKind, Vec<Key>, Blob)) {
        self.start(node, Purpose::Tables(ticket), txn);
    }

    pub(super) fn start_for_check(&mut self, node: NodeId, ticket: u64, txn: (TxnKind, Vec<Key>, Blob)) {
        self.start(node, Purpose::Check(ticket), txn);
    }

    pub(super) fn start_for_call(
        &mut self,
        node: NodeId,
        call: u64,
        installed: Option<u64>,
        txn: (TxnKind, Vec<Key>, Blob),
    ) {
        self.start(node, Purpose::Call(call, installed), txn);
    }

    pub(super) fn list_for_tables(&mut self, node: NodeId, ticket: u64, list: ListKeys) {
        let request = self.request_for(Purpose::Tables(ticket));
        self.give_coordinator(node, CoordinatorInput::List { request, list, body: None, names_deps: false });
    }

    pub(super) fn list_for_builder(&mut self, node: NodeId, ticket: u64, list: ListKeys, body: Option<Blob>) {
        let request = self.request_for(Purpose::Build(ticket));
        self.give_coordinator(node, CoordinatorInput::List { request, list, body, names_deps: false });
    }

    pub(super) fn on_change_listed(&mut self, request: RequestId, listed: Result<RangeRead, NotApplied>) {
        match self.changes.purposes[request.0 as u32 as usize] {
            Purpose::Tables(ticket) => self.on_listed_for_tables(ticket, listed),
            Purpose::Build(ticket) => self.on_listed_for_builder(ticket, listed),
            _ => {}
        }
    }

    fn start(&mut self, node: NodeId, purpose: Purpose, (kind, keys, body): (TxnKind, Vec<Key>, Blob)) {
        if matches!(purpose, Purpose::Cell | Purpose::Ddl) && self.time < self.fault_end() {
            self.changes.statement_count += 1;
        }
        let request = self.request_for(purpose);
        self.give_coordinator(
            node,
            CoordinatorInput::Begin { request, kind, keys, body, is_traced: false, stamp: None },
        );
    }

    pub(super) fn propose(&mut self, node: NodeId, job: Job, Proposal { keys, body }: Proposal) {
        self.start(node, Purpose::Proposal(job), (TxnKind::Write, keys, body));
    }

    pub(super) fn run_ddl(&mut self, node: NodeId, text: &str) {
        let schema = Arc::clone(&self.host(node).published);
        let prepared = cql_txn::parse(text).and_then(|parsed| cql_txn::prepare(&parsed, &schema, None));
        let bound = prepared.and_then(|prepared| prepared.bind(&[], &schema)).expect(text);
        self.start_ddl(node, text, bound);
    }

    pub(super) fn start_ddl(&mut self, node: NodeId, text: &str, bound: cql_txn::Bound) {
        self.trace.say(self.time, || format!("** {text} at {node}"));
        self.start(node, Purpose::Ddl, (bound.kind, bound.keys, bound.body));
    }

    /// Reads or writes the table `side.probe`, if `node` knows one.
    fn probe(&mut self, node: NodeId) {
        let schema = Arc::clone(&self.host(node).published);
        let side = schema.tables().find(|(keyspace, _)| keyspace.name == "side");
        let Some((keyspace, table)) = side.filter(|_| self.node(node).is_up) else { return };
        if self.founding().has_capture || self.options.has_programs {
            // A backup cannot hold a list, and no id tells a new view from a table of lists.
            return self
                .run_on_cells(node, &format!("INSERT INTO side.probe (k) VALUES ({})", self.changes.count() % 4));
        }
        let is_dropped = self.changes.acknowledged.as_ref().is_some_and(|schema| schema.has_dropped(table.id));
        let kind = [TxnKind::Write, TxnKind::Read, TxnKind::EphemeralRead][self.changes.rng.index(3)];
        let number = u32::MAX / 2 + self.changes.count() as u32;
        let body = Operation { number, reads: 1, appends: (kind == TxnKind::Write).into() }.to_body();
        let keys = vec![Key::new(keyspace.replication.group(), table.id, &[0, self.changes.rng.below(4) as u8])];
        self.start(node, Purpose::Probe(table.id, is_dropped), (kind, keys, body));
    }

    pub(super) fn on_change_answered(&mut self, node: NodeId, request: RequestId, outcome: &ClientOutcome) {
        let result = if let ClientOutcome::Applied { result, .. } = outcome { Some(result) } else { None };
        let input = match (self.changes.purposes[request.0 as u32 as usize], result) {
            (Purpose::Tables(ticket), _) => return self.on_transacted(ticket, outcome),
            (Purpose::Call(call, installed), _) => return self.on_call_transacted(node, call, installed, outcome),
            (Purpose::Check(ticket), _) => return self.on_check_transacted(node, ticket, result),
            (Purpose::Proposal(job), _) => Input::Proposed(job, result.cloned()),
            (Purpose::Ddl, Some(result)) => match cql_txn::decode_result(result).map(|result| result.outcome) {
                Ok(Outcome::Schema(change, version)) => {
                    let ticket = if change.keyspace == "side" { OF_SIDE | version } else { version };
                    Input::AwaitSchema(ticket, version, cluster::AwaitedDrops(vec![change.keyspace]))
                }
                _ => return,
            },
            (Purpose::Probe(table, true), Some(_)) => {
                return self
                    .ghost
                    .violate("T-DROP", format!("{node} has served {table:?} after its drop was acknowledged"));
            }
            (Purpose::Probe(_, true), None) => return self.counters.add("dropped table refused", 1),
            _ => return,
        };
        self.after(0, Event::Agent(node, super::agents::AgentEvent::Input(Box::new(input))));
    }

    /// A DDL statement is acknowledged. Every node then tries the table that it knows.
    pub(super) fn on_agreed(&mut self, node: NodeId, ticket: u64) {
        let schema = Arc::clone(self.host(node).agent.schema());
        let version = ticket & !OF_SIDE;
        if self.host(node).has_leases {
            self.changes.leased_version = self.changes.leased_version.max(version);
            for other in self.options.node_ids() {
                self.check_schema_lease(other);
            }
        }
        let is_newer = self.changes.acknowledged.as_ref().is_none_or(|old| old.version < version);
        if schema.version == version && is_newer {
            self.counters.add("schema agreed", 1);
            if ticket & OF_SIDE != 0 {
                self.changes.acknowledged = Some(schema);
            }
            self.options.node_ids().into_iter().for_each(|node| self.probe(node));
        }
    }

    pub(super) fn check_epoch(&mut self, cluster: &Arc<Cluster>) {
        let before = self.changes.epochs.last_key_value().map(|(_, before)| Arc::clone(before));
        match self.changes.epochs.insert(cluster.epoch(), Arc::clone(cluster)) {
            Some(known) if known != *cluster => {
                self.ghost.violate("T-META", format!("{:?} has two values", cluster.epoch()))
            }
            Some(_) => {}
            None => {
                self.counters.add("epoch with learners", cluster.is_learning().into());
                let counts = |of: &Cluster| {
                    let left = of.metadata.members.len() - of.metadata.nodes().count();
                    [
                        of.epoch().0 as usize,
                        of.metadata.map.fenced.len(),
                        usize::from(of.metadata.moving.is_some()),
                        left,
                        usize::from(!of.absent().is_empty()),
                    ]
                };
                let (old, new) = (before.map_or([1, 0, 0, 0, 0], |before| counts(&before)), counts(cluster));
                for (nth, name) in
                    ["epochs", "node fenced", "move begun", "node left", "electorate shrunk"].into_iter().enumerate()
                {
                    self.counters.add(name, new[nth].saturating_sub(old[nth]) as u64);
                }
            }
        }
    }
}
