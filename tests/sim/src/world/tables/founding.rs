//! Creates the tables of a mixed run through Accord, before the first fault.

use super::{TableEvent, World};
use crate::features::Feature;
use crate::hardened::{COLUMNS, Surroundings, Tables};
use crate::mixed::{Mix, in_two_sites};
use crate::options::TICK;
use protocol::{Micros, NodeId, NodeSet};
use std::sync::Arc;

/// A statement is repeated after this many ticks, at most this often. A wrong clock may delay the first ones.
const ATTEMPT_TICKS: u64 = 2000;
const ATTEMPTS_MAX: u32 = 30;

impl World<'_> {
    pub(super) fn mix(&self) -> &Mix {
        self.options.mix().expect("the run is mixed")
    }

    /// Creates the tables, and plans what their clients do.
    pub(in crate::world) fn found_tables(&mut self) {
        self.begin_hold(self.options.node_ids().into_iter().collect());
        self.create_tables();
        self.end_hold();
        if self.ghost.violation.is_some() {
            return;
        }
        self.start_tables();
        self.plan_backups(self.mixed.seed);
        let span = self.options.fault_end;
        if self.mix().statements > 0 {
            self.tables_after(0, TableEvent::Client);
        }
        for (feature, event) in [(Feature::ModeChange, TableEvent::Alter), (Feature::LostDisks, TableEvent::LoseDisk)] {
            if self.options.features.has(feature) {
                let delay = span / 5 + self.mixed.rng.below(span / 2);
                self.tables_after(delay, event);
            }
        }
    }

    fn create_tables(&mut self) {
        let Mix { replication, gc_grace_seconds, .. } = self.mix();
        let statements = [
            format!("CREATE KEYSPACE IF NOT EXISTS q WITH {replication}"),
            format!("CREATE TABLE IF NOT EXISTS q.t {COLUMNS} WITH transactional_mode = 'off'"),
            format!(
                "CREATE TABLE IF NOT EXISTS q.events (p int, c int, v int, last int STATIC, log list<int> STATIC, \
                 PRIMARY KEY (p, c)) WITH transactional_mode = 'off' AND gc_grace_seconds = {gc_grace_seconds}"
            ),
            "CREATE TABLE IF NOT EXISTS q.lists (p int PRIMARY KEY, v int, l list<int>) WITH keep_deletions = true"
                .to_owned(),
        ];
        for (count, text) in statements.iter().enumerate() {
            // The later statements need only their coordinator to know of the earlier ones. Only members learn a schema.
            let nodes = if count + 1 < statements.len() { 1 } else { self.founding().cluster.metadata.members.len() };
            let is_done = |world: &Self| {
                let mut schemas = world.hosts.iter().take(nodes).map(|host| &host.published);
                schemas.all(|schema| schema.keyspaces.get("q").is_some_and(|q| q.tables.len() == count))
            };
            let has_succeeded = (0..ATTEMPTS_MAX).any(|_| {
                self.run_ddl(NodeId(1), text);
                self.run_for_at_most(ATTEMPT_TICKS * TICK, is_done)
            });
            if !has_succeeded {
                return self.ghost.violate("T-META", format!("{text} does not take effect without faults"));
            }
        }
        let id_of = |name| self.hosts[0].published.table("q", name).map(|table| table.id);
        assert_eq!(
            [id_of("events"), id_of("lists")],
            self.founding().mixed_tables().map(Some),
            "the ids select the format"
        );
    }

    fn start_tables(&mut self) {
        let mix = self.mix();
        let surroundings = Surroundings {
            wall_start: self.nodes[0].true_time(0),
            span: self.options.fault_end * TICK,
            hint_window: Micros::from_secs(if mix.has_hints { 10 * 86_400 } else { 0 }),
            repair_period: Micros::from_secs(if mix.has_repairs { 4 } else { 0 }),
            paused: NodeSet::new(),
        };
        let cells = crate::hardened::Options { mutant: self.options.quorum_mutant, ..mix.cells.clone() };
        let schema = Arc::clone(&self.hosts[0].published);
        let tables = Tables::beside_accord(cells, self.nodes.len(), (&self.newest_cluster(), &schema), surroundings);
        self.add_tables(tables);
        self.mixed.hosts = self.options.node_ids().into_iter().map(|node| (node, Default::default())).collect();
        for node in self.options.node_ids() {
            self.start_tables_of(node);
        }
        self.poll_nodes();
        self.with_tables(Tables::start_beside_accord);
    }

    /// The replication group of the keyspace `q`, once that exists.
    pub(in crate::world) fn tables_group(&self) -> Option<u8> {
        Some(self.hosts.first()?.published.keyspaces.get("q")?.replication.group())
    }

    /// Gives the keyspace `q` another replication factor.
    pub(in crate::world) fn alter_factor_of_tables(&mut self, node: NodeId, factor: u64) {
        let has_two_sites = crate::mixed::data_centres(&self.founding().cluster).len() == 2;
        let replication =
            if has_two_sites { in_two_sites(factor.div_ceil(2)) } else { self.founding().replication(factor) };
        self.run_ddl(node, &format!("ALTER KEYSPACE q WITH {replication}"));
    }
}
