//! The keyspace `home`, which has all its replicas in one region, and transactions that span it and `lists.probe`.
//!
//! They cannot finish while the region is away. Once the operator has abandoned it, they must, and its nodes must leave
//! (T-ABANDON). The ghost checks that each has one outcome at the nodes that are left.

use super::super::World;
use super::Purpose;
use super::regions::{POLL_TICKS, RESUME_TICKS_MAX};
use crate::list_append::Operation;
use crate::options::TICK;
use cluster::{Change, Input};
use cql_txn::Schema;
use protocol::{Key, NodeId, NodeSet, TxnKind};

impl World<'_> {
    /// Creates `home` in `region`, and a table `probe` in it and in `lists`.
    pub(super) fn create_home(&mut self, region: &NodeSet) {
        let cluster = self.newest_cluster();
        let members = Vec::from_iter(region.iter().filter(|node| cluster.participants().contains(*node)));
        let Some(first) = members.first().copied() else { return };
        let name = &cluster.metadata.members[&first].site.data_centre;
        let replication = format!("{{'class': 'NetworkTopologyStrategy', '{name}': {}}}", members.len());
        let text = format!("CREATE KEYSPACE IF NOT EXISTS home WITH replication = {replication}");
        self.run_until_published(first, &text, |schema| schema.keyspaces.contains_key("home"));
        for keyspace in ["home", "lists"] {
            let text = format!("CREATE TABLE IF NOT EXISTS {keyspace}.probe (k int PRIMARY KEY)");
            self.run_until_published(first, &text, |schema| schema.table(keyspace, "probe").is_some());
        }
        if self.ghost.violation.is_none() {
            let schema = std::sync::Arc::clone(self.newest_schema());
            self.changes.home = Some(schema.keyspaces["home"].replication.group());
            self.leave_out_of_feed(schema.keyspaces["lists"].tables["probe"].id);
        }
    }

    fn run_until_published(&mut self, node: NodeId, text: &str, is_done: impl Fn(&Schema) -> bool) {
        let deadline = self.time + RESUME_TICKS_MAX * TICK;
        while !is_done(&self.host(node).published) && self.ghost.violation.is_none() {
            if self.time > deadline {
                self.ghost.violate("T-META", format!("{text} has no effect without faults"));
            }
            self.run_ddl(node, text);
            self.run_until(self.time + 20 * POLL_TICKS * TICK);
        }
    }

    /// The key with this number in the table `probe` of `keyspace`.
    pub(super) fn probe_key(&self, keyspace: &str, number: u8) -> Key {
        let keyspace = &self.newest_schema().keyspaces[keyspace];
        Key::new(keyspace.replication.group(), keyspace.tables["probe"].id, &[0, number])
    }

    /// Starts a transaction through `node` that reads and appends to `keys`.
    pub(super) fn start_probe(&mut self, node: NodeId, mut keys: Vec<Key>) {
        keys.sort();
        let number = u32::MAX / 2 + self.changes.count() as u32;
        let body = Operation { number, reads: u8::MAX, appends: u8::MAX }.to_body();
        self.start(node, Purpose::Probe(keys[0].table, false), (TxnKind::Write, keys, body));
    }

    /// Starts some transactions that span `home`, and returns while the last ones are in flight.
    pub(super) fn span_home(&mut self) {
        for _ in 0..if self.changes.home.is_some() { 12 } else { 0 } {
            let rng = &mut self.changes.outage_rng;
            let [one, other] = [(); 2].map(|()| rng.below(3) as u8);
            let pause = rng.below(6);
            let keyspace = if rng.percent(80) { "home" } else { "lists" };
            let keys = vec![self.probe_key(keyspace, 3 + one), self.probe_key("lists", other)];
            let node = self.any_member();
            self.start_probe(node, keys);
            self.run_until(self.time + pause * TICK);
        }
    }

    /// The operator gives up `region`, which is dead. Returns whether the cluster has agreed.
    pub(super) fn order_abandonment(&mut self, region: &NodeSet) -> bool {
        let members: NodeSet = self.newest_cluster().metadata.nodes().map(|(node, _)| node).collect();
        let others = members.without(region);
        let nodes = members.without(&others);
        let is_done = |world: &Self| {
            let cluster = world.newest_cluster();
            nodes.iter().all(|node| matches!(cluster.state_of(node), "leaving" | "left"))
                && cluster.topology.voters().count_in(&nodes) == 0
        };
        let mut is_ordered = false;
        for attempt in 0..50 {
            let Some(node) = others.iter().nth(attempt % others.len().max(1)) else { break };
            let now = self.nodes[node.0 as usize - 1].now(self.time);
            let preview = self.host(node).agent.abandonment(now, &nodes);
            self.trace.say(self.time, || format!("!! {node} is asked to abandon {nodes:?}: {preview:?}"));
            if let Ok(loss) = preview
                && loss.ranges.iter().all(|range| Some(range.group) == self.changes.home)
            {
                if !std::mem::replace(&mut is_ordered, true) {
                    self.ghost.abandon(&nodes, &loss.ranges);
                }
                self.step_agent(node, Some(Input::Change(0, Change::Abandon(nodes.clone(), loss.ranges))));
            }
            if self.run_for_at_most(5 * POLL_TICKS * TICK, is_done) || self.ghost.violation.is_some() {
                return is_ordered;
            }
        }
        if is_ordered {
            self.ghost.violate("T-ABANDON", format!("{nodes:?} are not abandoned, although the preview has passed"));
        }
        false
    }

    /// Abandons `region`. In half of the runs it stays away until its nodes have left.
    pub(super) fn abandon_region(&mut self, region: &NodeSet) {
        if self.ghost.violation.is_none() && !self.needs_region(region) && self.order_abandonment(region) {
            self.counters.add("region abandoned", 1);
            if self.changes.outage_rng.percent(50) {
                self.await_departure(region);
            }
        }
    }

    pub(super) fn await_departure(&mut self, region: &NodeSet) {
        self.await_quiet(|world| {
            let cluster = world.newest_cluster();
            let has_left = region.iter().all(|node| cluster.state_of(node) == "left");
            (!has_left).then(|| ("T-ABANDON", format!("{region:?} have not left: {:?}", cluster.metadata)))
        });
    }
}
