//! The writes and the changes of the schema that a capture has to follow.

use super::World;
use crate::reshape::{CELLS_COLUMNS, simple};
use cql_txn::Keyspace;
use protocol::NodeId;
use std::sync::Arc;

const PARTITIONS: u64 = 6;

impl World<'_> {
    pub(super) fn any_running_member(&mut self) -> Option<NodeId> {
        let mut members = Vec::from_iter(self.newest_cluster().metadata.nodes().map(|(node, _)| node));
        members.retain(|node| self.node(*node).is_up);
        members.get(self.capture().rng.index(members.len().max(1))).copied()
    }

    /// Sends a few writes to one node at once, so that they may form a bundle.
    pub(super) fn write_rows(&mut self) {
        let Some(node) = self.any_running_member() else { return };
        let schema = Arc::clone(&self.host(node).published);
        // The tables of a mixed run and of programs have other columns, and clients of their own.
        let is_own = |name: &str| !["q", "side", "jobs"].contains(&name) && Keyspace::staged_by(name).is_none();
        let tables = schema.tables().filter(|(keyspace, table)| is_own(&keyspace.name) && table.column("k").is_some());
        let tables = Vec::from_iter(tables.map(|(keyspace, table)| format!("{}.{}", keyspace.name, table.name)));
        for _ in 0..[1, 1, 3][self.capture().rng.index(3)] {
            let mut text = self.draw_write(&tables);
            if self.capture().rng.percent(15) {
                text = format!("BEGIN BATCH {text}; {}; APPLY BATCH", self.draw_write(&tables));
            }
            self.run_on_cells(node, &text);
        }
    }

    fn draw_write(&mut self, tables: &[String]) -> String {
        let rng = &mut self.capture().rng;
        let table = &tables[rng.index(tables.len())];
        let partition = rng.below(PARTITIONS);
        let row = rng.below(2);
        match rng.below(8) {
            0 => format!("DELETE FROM {table} WHERE k = {partition}"),
            1 => format!("DELETE FROM {table} WHERE k = {partition} AND c = {row}"),
            _ => format!("INSERT INTO {table} (k, c, v) VALUES ({partition}, {row}, {})", rng.below(1 << 30)),
        }
    }

    pub(super) fn change_schema(&mut self) {
        let Some(node) = self.any_running_member() else { return };
        let schema = Arc::clone(&self.host(node).published);
        // One replica cannot survive the loss of its disk.
        let least = if self.options.features.has(crate::Feature::LostDisks) { 2 } else { 1 };
        let rng = &mut self.capture().rng;
        let (keyspace, name) = [("lists", "extra"), ("small", "cells"), ("late", "cells")][rng.index(3)];
        let table = format!("{keyspace}.{name}");
        let text = match rng.below(4) {
            _ if !schema.keyspaces.contains_key(keyspace) => {
                format!("CREATE KEYSPACE {keyspace} WITH {}", simple(least + rng.below(4 - least)))
            }
            _ if schema.table(keyspace, name).is_none() => {
                format!("CREATE TABLE {table} {CELLS_COLUMNS} WITH cdc = true")
            }
            0 => format!("TRUNCATE {table}"),
            1 => format!("ALTER TABLE {table} ADD added_{} int", schema.version),
            2 if keyspace != "lists" => format!("DROP KEYSPACE {keyspace}"),
            _ => format!("DROP TABLE {table}"),
        };
        self.run_ddl(node, &text);
    }
}
