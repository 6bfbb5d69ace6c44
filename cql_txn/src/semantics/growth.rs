//! Finds the partitions in which a statement may make a row larger.

use super::plan_bytes;
use crate::plan::{Assigned, Op, Part, Plan, PlanWrite, Value, WriteKind};
use protocol::{Blob, TableId};
use std::collections::BTreeSet;

/// The deletion of an element or of a range may itself stay as a tombstone, of which there can be any number.
fn only_frees(write: &PlanWrite<'_>) -> bool {
    let deletes_column = |assigned: &Assigned<'_>| match assigned.op {
        Op::Delete | Op::KeepKey => assigned.part == Part::Whole,
        Op::Set => assigned.part == Part::Whole && assigned.value == Value::Null,
        Op::Add | Op::Subtract | Op::Prepend | Op::Put => false,
    };
    match write.kind {
        WriteKind::DeleteRow | WriteKind::DeletePartition => true,
        WriteKind::DeleteFound(_) | WriteKind::Insert => false,
        WriteKind::Update => write.assignments.iter().all(deletes_column),
    }
}

/// The tables and partition keys that `body` may write, except where it only deletes whole columns, rows or partitions.
/// An empty partition key stands for any.
pub fn growing_partitions(body: &Blob) -> BTreeSet<(TableId, Vec<u8>)> {
    if body.kind == crate::BLOB_PROGRAM {
        return crate::program::plans(body).iter().flat_map(growing_partitions).collect();
    }
    let Some(Plan { tables, steps }) = plan_bytes(body).and_then(|bytes| Plan::decode(bytes, body.version)) else {
        return BTreeSet::new();
    };
    let indices = BTreeSet::from_iter(steps.writes.iter().filter(|write| !only_frees(write)).map(|write| write.key));
    let keys = indices.into_iter().map(|index| &steps.keys[index]);
    keys.map(|key| (tables[key.table].id, key.partition.to_vec())).collect()
}
