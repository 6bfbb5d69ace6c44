//! Keys that a transaction computes from its references.
//!
//! The statement has a *placeholder* among the keys of its plan, with an empty partition key, and its reads and writes
//! have made-up clustering keys. The execution of a [`crate::program`] replaces both.

use super::{Item, Plan};
use crate::expr::Expr;
use cql_syntax::ast::Comparison;
use cql_value::{Analyzer, Type};
use serde::{Deserialize, Serialize, Serializer};

/// The longest chain of keys that each depend on the row before. A guess takes one round of reads for each.
pub(crate) const DEPTH_MAX: u8 = 16;

/// The key of one statement.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub(crate) struct Derived {
    /// The index of its placeholder.
    pub(crate) key: usize,
    /// Its inputs come from keys of a lower depth. A key that is not derived has depth zero.
    pub(crate) depth: u8,
    /// Like [`super::Logic::inputs`].
    pub(crate) inputs: Vec<(usize, Item<'static>)>,
    /// One value for each column of the partition key.
    pub(crate) partition: Vec<Expr>,
    /// The values of the leading clustering columns.
    pub(crate) prefix: Vec<Expr>,
    /// The bounds on the next one.
    pub(crate) bounds: Vec<(Comparison, Expr)>,
    /// For a read of a unique index, the type of the value whose ordered bytes are the partition key.
    pub(crate) indexed: Option<Type>,
    /// Replaces `indexed`, which only stored plans have. `partition` then has a value for each of these columns.
    #[serde(default)]
    pub(crate) index_columns: Vec<(Type, Analyzer)>,
    /// Whether the partition key may be `''` or `0x`, as only that of a view can.
    #[serde(default)]
    pub(crate) may_be_empty: bool,
}

/// Fields are decoded by position. Unused ones at the end are left out, so that older builds can read the key.
impl Serialize for Derived {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self { key, depth, inputs, partition, prefix, bounds, indexed, index_columns, may_be_empty } = self;
        if *may_be_empty {
            (key, depth, inputs, partition, prefix, bounds, indexed, index_columns, may_be_empty).serialize(to)
        } else if !index_columns.is_empty() {
            (key, depth, inputs, partition, prefix, bounds, indexed, index_columns).serialize(to)
        } else {
            (key, depth, inputs, partition, prefix, bounds, indexed).serialize(to)
        }
    }
}

impl Derived {
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.partition.iter().chain(&self.prefix).chain(self.bounds.iter().map(|(_, expr)| expr))
    }

    /// Whether all indices are valid for `plan`.
    pub(crate) fn fits(&self, plan: &Plan<'_>) -> bool {
        let table_of = |key: usize| plan.steps.keys.get(key).map(|key| &plan.tables[key.table]);
        let is_valid = |(read, item): &(usize, Item<'_>)| {
            let table = plan.steps.reads.get(*read).and_then(|read| table_of(read.key));
            table.is_some_and(|table| item.column.is_none_or(|column| column < table.columns.len()))
        };
        let Some(table) = table_of(self.key) else { return false };
        let width = if self.index_columns.is_empty() { table.partition_count } else { self.index_columns.len() };
        (1..=DEPTH_MAX).contains(&self.depth)
            && self.partition.len() == width
            && self.prefix.len() + usize::from(!self.bounds.is_empty()) <= table.clustering_count
            && self.inputs.iter().all(is_valid)
    }
}
