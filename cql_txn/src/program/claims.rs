//! Finds the unique values that a write may give to its row, without reading that row.

use super::view_row::BaseRow;
use super::views_and_images::{Base, View, ViewsAndImages};
use crate::plan::{ColumnRef, Op, Plan, PlanWrite, Returning, Test, Value, WriteKind};
use crate::row::{CellWrite, RowWrite};
use protocol::{Bytes, Key, TableId};
use std::collections::BTreeSet;

impl ViewsAndImages {
    /// Each unique index in which `write` may add an entry, and the key of that entry. The key is empty if it depends on
    /// stored values.
    pub(crate) fn claims(&self, plan: &Plan<'_>, write: &PlanWrite<'_>) -> Vec<(TableId, Bytes)> {
        let base = self.of_table(plan.tables[plan.steps.keys[write.key].table].id);
        let Some(base) = base.filter(|_| matches!(write.kind, WriteKind::Insert | WriteKind::Update)) else {
            return Vec::new();
        };
        let indexes = base.views.iter().filter(|view| view.is_unique);
        indexes.filter_map(|index| Some((index.id, claim(base, index, plan, write)?))).collect()
    }
}

fn claim(base: &Base, index: &View, plan: &Plan<'_>, write: &PlanWrite<'_>) -> Option<Bytes> {
    let key = &plan.steps.keys[write.key];
    let table = &plan.tables[key.table];
    let assignment = |column: u16| write.assignments.iter().find(|of| table.columns[of.column].id == column);
    if index.needs_value() && index.deciding_columns().all(|column| assignment(column).is_none()) {
        return None;
    }
    let unknown = Some(Bytes::default());
    if key.partition.is_empty() {
        return unknown;
    }
    let mut row = RowWrite { clustering: Bytes::copy_of(&write.clustering), live: true, ..RowWrite::default() };
    // Only an INSERT IF NOT EXISTS knows that the columns which it leaves out are null.
    let is_new = write.kind == WriteKind::Insert && plan.steps.writes.len() == 1 && expects_no_row(plan);
    for column in BTreeSet::from_iter(index.deciding_columns()) {
        match assignment(column).map(|assigned| (assigned.op, &assigned.value)) {
            Some((Op::Set, Value::Bytes(value))) => {
                row.cells.push(CellWrite { column, value: Some(value.to_vec()), ..CellWrite::default() });
            }
            Some((Op::Set | Op::Delete, Value::Null)) => {}
            None if is_new => {}
            _ => return unknown,
        }
    }
    // A value that is unfit for the index fails the write, which then claims nothing.
    let row = BaseRow::of(base, &Key::new(0, table.id, &key.partition), row, true).ok()??;
    Some(row.in_view(index).ok()??.0.partition)
}

fn expects_no_row(plan: &Plan<'_>) -> bool {
    matches!(plan.steps.returning, Returning::Conditional { .. })
        && matches!(plan.steps.conditions[..], [(ColumnRef { column: None, .. }, Test::Null)])
}
