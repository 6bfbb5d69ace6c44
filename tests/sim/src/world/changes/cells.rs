//! Writes and deletes the rows of a CQL table while it moves. Lists only grow, so they cannot show a lost deletion.

use super::super::World;
use super::Purpose;
use crate::ghost::Decision;
use crate::reshape::{CELLS, CELLS_BODY, OTHER_CELLS};
use crate::rows::{SimRows, files_of};
use protocol::{Blob, Entry, Key, NodeId, TableId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// So many that a deletion is often the last write to its partition.
const PARTITIONS: u64 = 16;

/// The partitions of each table in a run with wide cells, and the most rows of one.
const WIDE_PARTITIONS: u64 = 8;
const WIDE_ROWS: u64 = 16;

impl World<'_> {
    pub(super) fn write_cell(&mut self, node: NodeId) {
        if self.options.extremes.wide_cells.is_some() {
            return self.write_wide_cells(node);
        }
        let rng = &mut self.changes.rng;
        let partition = rng.below(PARTITIONS);
        let row = rng.below(2);
        let text = match rng.below(4) {
            0 => format!("DELETE FROM lists.cells WHERE k = {partition}"),
            1 => format!("DELETE FROM lists.cells WHERE k = {partition} AND c = {row}"),
            _ => format!("INSERT INTO lists.cells (k, c, v) VALUES ({partition}, {row}, {})", rng.below(1000)),
        };
        self.run_on_cells(node, &text);
    }

    fn write_wide_cells(&mut self, node: NodeId) {
        let now = self.nodes[node.0 as usize - 1].now(self.time).wall.0;
        let rng = &mut self.changes.rng;
        let table = if rng.percent(70) { "lists.cells" } else { "other.cells" };
        let partition = rng.below(WIDE_PARTITIONS);
        let row = rng.below(WIDE_ROWS);
        let value = rng.below(1000);
        let timestamp = now.saturating_sub(1_000_000) + rng.below(2_000_000);
        let stamped = if rng.percent(30) { format!("USING TIMESTAMP {timestamp}") } else { String::new() };
        let using = if rng.percent(20) { format!("USING TTL {}", [1, 3, 1000][rng.index(3)]) } else { stamped.clone() };
        let rows = format!("FROM {table} {stamped} WHERE k = {partition}");
        let insert = |row| format!("INSERT INTO {table} (k, c, v) VALUES ({partition}, {row}, {value}) {using};");
        let text = match rng.below(10) {
            0 => format!("DELETE {rows}"),
            1 => format!("DELETE {rows} AND c >= {row}"),
            2 => format!("DELETE {rows} AND c > {} AND c <= {row}", row / 3),
            3 => format!("DELETE {rows} AND c = {row}"),
            4 => format!("DELETE v {rows} AND c = {row}"),
            5 | 6 => insert(row),
            _ => format!("BEGIN BATCH {} APPLY BATCH", String::from_iter((row / 2..WIDE_ROWS).map(insert))),
        };
        self.run_on_cells(node, &text);
    }

    pub(in crate::world) fn run_on_cells(&mut self, node: NodeId, text: &str) {
        if !self.node(node).is_up {
            return;
        }
        let schema = Arc::clone(&self.host(node).published);
        let prepared = cql_txn::parse(text).and_then(|parsed| cql_txn::prepare(&parsed, &schema, None));
        let bound = prepared.and_then(|prepared| prepared.bind(&[], &schema)).expect(text);
        assert_eq!(bound.body.kind, cql_txn::BodyKind::Plan.tag(), "{text}");
        self.trace.say(self.time, || format!("** {text} at {node}"));
        // Without clients of the lists, a bundle cannot have both languages.
        let may_bundle = self.founding().has_capture && self.options.txn_count == 0;
        let kind = if may_bundle { bound.body.kind } else { CELLS_BODY };
        self.start(node, Purpose::Cell, (bound.kind, bound.keys, Blob { kind, ..bound.body }));
    }

    pub(super) fn divergent_cell(&self) -> Option<String> {
        let other = self.options.extremes.wide_cells.map(|_| OTHER_CELLS);
        [CELLS].into_iter().chain(other).find_map(|table| self.divergent_partition(table))
    }

    /// Describes a partition that is not the merge of all committed writes on a replica, or that another node keeps.
    pub(in crate::world) fn divergent_partition(&self, table: TableId) -> Option<String> {
        let format = self.options.language.format();
        let mut written: BTreeMap<&Key, Vec<Entry>> = BTreeMap::new();
        for txn in self.ghost.txns.values() {
            let (Some(Decision::Commit(at)), Some(outcome)) = (txn.decided, &txn.outcome) else { continue };
            for (key, write) in outcome.writes.iter().filter(|(key, _)| key.table == table) {
                written.entry(key).or_default().extend(format.entries(table, at, write).expect("a known format"));
            }
        }
        let cluster = self.newest_cluster();
        for (key, entries) in written {
            let store = self.options.slices().store_of(key.routing);
            let files = files_of(&*format, entries.into_iter().map(|entry| (key.clone(), entry)));
            let expected = SimRows::open(&self.options, store, files).partition(key);
            for node in &self.nodes {
                let found = node.stores[usize::from(store.0)].rows.partition(key);
                let is_right =
                    if cluster.topology.replicates(node.id, key) { found == expected } else { found.0.is_empty() };
                if !is_right {
                    return Some(format!("{key:?} is {found:?} at {}, and its writes give {expected:?}", node.id));
                }
            }
        }
        None
    }
}
