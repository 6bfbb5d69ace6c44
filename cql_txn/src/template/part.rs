//! Takes the plan of a statement on quorum tables apart, for a table whose partitions Accord serves in part.

use super::TableUse;
use super::stored::add_reads;
use crate::plan::{Columns, Op, Plan, PlanTable, ReadMode, Slices};
use cql_schema::Storage;
use cql_value::Type;
use cql_value::encoding::put_count;
use protocol::Blob;

/// The plan with which `storage` runs the part of `body` that concerns the keys for whose index `is_taken` holds.
///
/// It has the same keys, and neither reads nor writes the others. Returns `None` if `body` is no plan.
pub fn plan_part(body: &Blob, storage: Storage, is_taken: impl Fn(usize) -> bool) -> Option<Blob> {
    let Plan { tables, mut steps } =
        Plan::decode(&body.bytes, body.version).filter(|_| body.kind == crate::BLOB_PLAN)?;
    let mut uses = Vec::from_iter(tables.iter().map(|table| use_of(table, storage)));
    for write in &steps.writes {
        uses[steps.keys[write.key].table].gc_grace = write.grace.unwrap_or_default();
    }
    steps.writes.retain(|write| is_taken(write.key));
    if storage == Storage::Accord {
        // Only a write that timestamps order needs the stored spelling of its key.
        let assignments = steps.writes.iter().flat_map(|write| &write.assignments);
        for read in assignments.filter(|of| of.op == Op::KeepKey).filter_map(|of| of.read) {
            steps.reads[read].columns = Columns::of(&[]);
        }
    }
    // These reads come last, and nothing refers to them. Which ones the writes need depends on the protocol.
    steps.reads.retain(|read| !matches!(read.mode, ReadMode::Stored | ReadMode::Retained));
    for read in steps.reads.iter_mut().filter(|read| !is_taken(read.key)) {
        read.slices = Slices::new();
        read.columns = Columns::of(&[]);
    }
    add_reads(&mut steps.reads, &mut steps.writes, |key| &uses[steps.keys[key].table]);
    let mut encoded_tables = Vec::new();
    put_count(&mut encoded_tables, tables.len());
    for table in tables.iter() {
        table.put(&mut encoded_tables);
    }
    // The table may be captured as soon as its change of mode has ended.
    let version =
        if storage == Storage::Accord { steps.replicated_version() | crate::PLAN_CAPTURED } else { steps.version() };
    Some(Blob { kind: body.kind, version, bytes: steps.encode(&encoded_tables).into() })
}

/// What [`add_reads`] needs of a table. It keeps its deletions, as it did under quorums.
fn use_of(table: &PlanTable<'_>, storage: Storage) -> TableUse {
    let columns = || 0..table.columns.len();
    TableUse {
        storage,
        statics: columns().filter(|index| table.columns[*index].is_static).collect(),
        open: columns().filter(|index| table.columns[*index].ty.is_open()).collect(),
        lists: columns().filter(|index| matches!(table.columns[*index].ty, Type::List(_))).collect(),
        keeps_deletions: true,
        is_captured: false,
        ..TableUse::default()
    }
}
