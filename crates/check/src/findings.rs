//! Collects the differences of a check in bounded memory.

use crate::sample::Hashes;
use crate::scope::Target;
use crate::witnesses::{Witnesses, wrong_row};
use crate::{Difference, Kind, Report};
use cql_txn::by_timestamp::clustering_of;
use cql_txn::{Keyspace, Table};
use protocol::message::EntryPosition;
use protocol::{Blame, Blames, Epoch, Key, NodeId, NodeSet, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The most differences that a report lists.
pub(crate) const LISTED_MAX: usize = 1000;

/// The most bytes of partition keys in a report, and again of clustering keys. Each key also counts its overhead.
const KEY_BYTES_MAX: usize = 2 << 20;
const KEY_OVERHEAD: usize = 32;

const GAPS_MAX: usize = 100;

/// How one row differs. See [`Difference`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    pub(crate) nodes: NodeSet,
    pub(crate) index: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) report: Report,
    /// The tables that differ, and those that were compared only in part.
    pub(crate) differing: BTreeSet<TableId>,
    pub(crate) incomplete: BTreeSet<TableId>,
    /// The tables with a disputed row.
    pub(crate) disputed: BTreeSet<TableId>,
    pub(crate) blames: Blames,
    /// The position of each difference in the report.
    listed: BTreeMap<(Key, Fault), usize>,
    partition_bytes: usize,
    clustering_bytes: usize,
}

impl Findings {
    pub(crate) fn add_gap(&mut self, table: TableId, why: String) {
        self.incomplete.insert(table);
        if self.report.gaps.len() < GAPS_MAX {
            self.report.gaps.insert(why);
        }
    }

    /// Blames `node` for its version of `row`, which has this `hash`.
    pub(crate) fn blame(&mut self, node: NodeId, row: &EntryPosition, hash: Option<u64>) {
        let blame = Blame { group: row.key.routing.group, rows: Some([wrong_row(row, hash)].into()), since: Epoch(0) };
        self.blames.add(node, row.key.table, blame);
    }

    /// Adds a row whose replicas have different `hashes`.
    pub(crate) fn add_differing(
        &mut self,
        table: (&Keyspace, &Table),
        row: &EntryPosition,
        hashes: &Hashes,
        witnesses: &Witnesses,
    ) {
        for fault in witnesses.faults(row, hashes) {
            for (node, hash) in hashes.iter().filter(|(node, _)| fault.nodes.contains(*node)) {
                if fault.kind == Kind::Disputed {
                    self.add_dispute(*node, &row.key, witnesses);
                } else {
                    self.blame(*node, row, *hash);
                }
            }
            self.add(table, row, fault);
        }
    }

    fn add_dispute(&mut self, node: NodeId, key: &Key, witnesses: &Witnesses) {
        self.disputed.insert(key.table);
        if witnesses.copies.contains(node) {
            let why = "has copied rows since the last check that found no difference, and may only repeat its source";
            self.report.forbid_rebuild(&format!("node {} {why}", node.0));
        }
        if witnesses.blames.covers(node, key) {
            let why = "is blamed for a partition with a disputed row, so no read shows its version of that row";
            self.report.notes.insert(format!("node {} {why}", node.0));
        }
    }

    pub(crate) fn add(&mut self, (keyspace, table): (&Keyspace, &Table), row: &EntryPosition, fault: Fault) {
        let report = &mut self.report;
        let nodes = Vec::from_iter(fault.nodes.iter().map(|node| node.0));
        self.differing.insert(table.id);
        report.differing_rows += 1;
        match &fault.index {
            Some(index) => drop(report.damaged_indexes.insert(index.clone())),
            None if fault.kind == Kind::Disputed => report.is_disputed = true,
            None => report.damaged_nodes.extend(&nodes),
        }
        let subject = (row.key.clone(), fault);
        let has_space = self.listed.len() < LISTED_MAX && self.partition_bytes < KEY_BYTES_MAX;
        if has_space && !self.listed.contains_key(&subject) {
            let partition = keyspace.partition_text(table, &row.key.partition);
            self.partition_bytes += KEY_OVERHEAD + partition.len();
            self.listed.insert(subject.clone(), report.differences.len());
            report.differences.push(Difference {
                table: Target::of(keyspace, table).title,
                partition,
                token: row.key.routing.token.0,
                kind: subject.1.kind,
                nodes,
                index: subject.1.index.clone(),
                rows: 0,
                clustering: Vec::new(),
            });
        }
        let Some(position) = self.listed.get(&subject) else { return };
        let difference = &mut report.differences[*position];
        difference.rows += 1;
        if self.clustering_bytes < KEY_BYTES_MAX && !table.clustering().is_empty() {
            let text = match clustering_of(&row.name) {
                None => "the deletions of the partition".to_owned(),
                Some([]) => "the static columns".to_owned(),
                Some(ordered) => cql_txn::ordered_text(table.clustering(), ordered),
            };
            self.clustering_bytes += KEY_OVERHEAD + text.len();
            difference.clustering.push(text);
        }
    }
}
