//! What a check tells its command. `accordd check --json` prints the names of these fields, so they never change.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How far a check has come.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The number of tables, with views and unique indexes.
    pub tables: u64,
    /// Those that it has gone through.
    pub tables_done: u64,
    /// The table that it is at, and the share of its tokens that are done, in percent.
    pub current: Option<(String, u8)>,
    /// The rows that it has compared.
    pub rows: u64,
    /// The rows that either differ or have a write in flight.
    pub undecided_rows: u64,
    /// The rows that differ.
    pub differing_rows: u64,
    /// Why it cannot go on at present.
    pub obstacle: Option<String>,
}

/// How some rows differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The nodes, the view or the index lack them.
    Missing,
    /// The nodes, the view or the index have the rows with other values.
    Changed,
    /// The nodes, the view or the index have the rows, and should not.
    Extra,
    /// The replicas differ, and no version has a majority of independent replicas.
    Disputed,
    /// The nodes cannot decode them.
    Undecodable,
}

/// The rows of one partition that differ in the same way.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Difference {
    /// `keyspace.table`.
    pub table: String,
    /// The columns and values of the partition key.
    pub partition: String,
    /// Its token.
    pub token: i64,
    /// How the rows differ.
    pub kind: Kind,
    /// The nodes that differ from the majority. It is empty if a view or unique index differs from its base.
    pub nodes: Vec<u32>,
    /// The view or index that differs from the table, with its kind.
    pub index: Option<String>,
    /// The number of rows.
    pub rows: u64,
    /// The clustering columns and values of those rows, as far as the size of a report allows.
    pub clustering: Vec<String>,
}

/// The result of a check.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The number of tables, with views and unique indexes.
    pub tables: u64,
    /// The rows that it has compared.
    pub rows: u64,
    /// The rows that differ, including those that `differences` leaves out. A row counts once for each way in which it does.
    pub differing_rows: u64,
    /// The first differences.
    pub differences: Vec<Difference>,
    /// The nodes that have an undecodable row, or one that differs from a majority.
    pub damaged_nodes: BTreeSet<u32>,
    /// Whether some row has no majority.
    pub is_disputed: bool,
    /// The views and indexes that differ from their tables.
    pub damaged_indexes: BTreeSet<String>,
    /// What the check could not compare, and why.
    pub gaps: BTreeSet<String>,
    /// The kinds of table in its scope that no check compares, and remarks about the cure.
    pub notes: BTreeSet<String>,
}

/// Starts a note that rules a rebuild out. It is a note because the commands of 0.6.0 cannot decode a further field.
const NO_REBUILD: &str = "a rebuild is unsafe, because ";

impl Report {
    /// Rules a rebuild out as the cure.
    pub fn forbid_rebuild(&mut self, why: &str) {
        self.notes.insert(format!("{NO_REBUILD}{why}"));
    }

    /// The node whose rebuild cures the differences between the replicas, and erases no right row.
    pub fn node_to_rebuild(&self) -> Option<u32> {
        let is_forbidden = self.notes.iter().any(|note| note.starts_with(NO_REBUILD));
        let is_safe = self.damaged_nodes.len() == 1 && !self.is_disputed && self.gaps.is_empty() && !is_forbidden;
        self.damaged_nodes.first().copied().filter(|_| is_safe)
    }
}
