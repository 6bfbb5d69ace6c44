//! Finds the rows and the columns to which a statement may add data.

use super::decode_plan;
use crate::BodyKind;
use crate::plan::{Assigned, Op, Part, Plan, PlanTable, PlanWrite, Value, WriteKind};
use crate::row::name_of;
use protocol::{Blob, Bytes, HEADER, Key, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The deletion of an element may itself stay as a tombstone, of which there can be any number.
fn only_frees(assigned: &Assigned<'_>) -> bool {
    match assigned.op {
        Op::Delete | Op::KeepKey => assigned.part == Part::Whole,
        Op::Set | Op::Ensure => assigned.part == Part::Whole && assigned.value == Value::Null,
        Op::Add | Op::Subtract | Op::Prepend | Op::Put => false,
    }
}

/// Calls `visit` with each write in `body`, its table and its partition key. That is empty if the execution computes it.
fn visit_writes(body: &Blob, visit: &mut dyn FnMut(&PlanWrite<'_>, &PlanTable<'_>, &[u8])) {
    let Some(kind) = BodyKind::of(body) else { return };
    match kind {
        BodyKind::Program => {
            for plan in crate::program::plans(body) {
                visit_writes(&plan, visit);
            }
        }
        BodyKind::Plan | BodyKind::Once | BodyKind::Indexed => {
            let Some(Plan { tables, steps }) = decode_plan(body) else { return };
            for write in &steps.writes {
                let key = &steps.keys[write.key];
                visit(write, &tables[key.table], &key.partition);
            }
        }
        // These carry statements that were admitted earlier, and must not be refused now.
        BodyKind::Bundle | BodyKind::LateWrite | BodyKind::ModeCopy => {}
        // These write no row of a user's table.
        BodyKind::Ddl
        | BodyKind::Roles
        | BodyKind::Ranked
        | BodyKind::Grouped
        | BodyKind::Register
        | BodyKind::BatchCopy => {}
    }
}

/// The full name of one of the `columns` to which `body` may give a value. Each is the id of a table and of its column.
pub fn assigned_column(body: &Blob, columns: &BTreeSet<(TableId, u16)>) -> Option<String> {
    let mut found = None;
    visit_writes(body, &mut |write, table, _| {
        for assigned in write.assignments.iter().filter(|assigned| !only_frees(assigned)) {
            let column = &table.columns[assigned.column];
            if columns.contains(&(table.id, column.id)) {
                found.get_or_insert_with(|| format!("{}.{}", table.name, column.name));
            }
        }
    });
    found
}

/// The entries that a statement may make larger. Deleting whole columns, rows or partitions makes none larger.
#[derive(Debug, Default)]
pub struct Growth {
    /// The names of the entries, by table and partition key.
    named: BTreeMap<(TableId, Bytes), BTreeSet<Bytes>>,
    /// The tables in which only the execution finds the row.
    derived: BTreeSet<TableId>,
}

impl Growth {
    /// That of the transaction with this body.
    pub fn of(body: &Blob) -> Self {
        let mut growth = Self::default();
        visit_writes(body, &mut |write, table, partition| {
            if matches!(write.kind, WriteKind::DeleteFound(_)) {
                growth.add(table.id, partition, HEADER);
            }
            for assigned in write.assignments.iter().filter(|assigned| !only_frees(assigned)) {
                let clustering = if table.columns[assigned.column].is_static { &[] } else { &*write.clustering };
                growth.add(table.id, partition, &name_of(clustering));
            }
        });
        growth
    }

    fn add(&mut self, table: TableId, partition: &[u8], name: &[u8]) {
        if partition.is_empty() {
            self.derived.insert(table);
        } else {
            self.named.entry((table, Bytes::copy_of(partition))).or_default().insert(Bytes::copy_of(name));
        }
    }

    /// The names of those in the partition `key`. `None` stands for any entry.
    pub fn entries_of(&self, key: &Key) -> Vec<Option<&[u8]>> {
        if self.derived.contains(&key.table) {
            return vec![None];
        }
        let names = self.named.get(&(key.table, key.partition.clone()));
        names.into_iter().flatten().map(|name| Some(&**name)).collect()
    }
}
