//! Takes the plan of a statement on quorum tables apart, for a table whose partitions Accord serves in part.

use super::TableUse;
use super::stored::add_reads;
use crate::BodyKind;
use crate::index::RowTerms;
use crate::plan::{
    Columns, Header, List, Op, Plan, PlanKey, PlanTable, PlanWrite, ROW_WRITE_TIME, Read, ReadMode, Returning, Slices,
    Steps, Value, WriteKind,
};
use cql_schema::Storage;
use cql_value::Type;
use cql_value::encoding::put_count;
use protocol::{Blob, Key};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The plan with which `storage` runs the part of `body` that concerns the keys for whose index `is_taken` holds.
///
/// It has the same keys, and neither reads nor writes the others. Returns `None` if `body` is no plan.
pub fn plan_part(body: &Blob, storage: Storage, is_taken: impl Fn(usize) -> bool) -> Option<Blob> {
    // The plan's filters repeat the terms of an index.
    let (_, body) = RowTerms::detach(body.clone());
    let Plan { tables, mut steps } =
        Plan::decode(&body.bytes, body.version).filter(|_| body.kind == BodyKind::Plan.tag())?;
    let mut uses = Vec::from_iter(tables.iter().map(|table| use_of(table, storage)));
    for write in &steps.writes {
        uses[steps.keys[write.key].table].gc_grace = write.grace.unwrap_or_default();
    }
    steps.writes.retain(|write| is_taken(write.key));
    if storage == Storage::Accord {
        // Only a write that timestamps order needs the stored spelling of its key.
        let assignments = steps.writes.iter().flat_map(|write| &write.assignments);
        for read in assignments.filter(|of| of.op == Op::KeepKey).filter_map(|of| of.read) {
            let columns = &mut steps.reads[read].columns;
            if !columns.iter().eq([usize::from(ROW_WRITE_TIME)]) {
                *columns = Columns::of(&[]);
            }
        }
    }
    // These reads come last, and nothing refers to them. Which ones the writes need depends on the protocol.
    steps.reads.retain(|read| !matches!(read.mode, ReadMode::Stored | ReadMode::Retained));
    for read in steps.reads.iter_mut().filter(|read| !is_taken(read.key)) {
        read.slices = Slices::new();
        read.columns = Columns::of(&[]);
    }
    add_reads(&mut steps.reads, &mut steps.writes, |key| &uses[steps.keys[key].table]);
    // The table may be captured as soon as its change of mode has ended.
    let version =
        if storage == Storage::Accord { steps.replicated_version() | crate::PLAN_CAPTURED } else { steps.version() };
    Some(Blob { kind: body.kind, version, bytes: steps.encode(&encode_tables(&tables)).into() })
}

/// For each of `keys`, the plan with which Accord runs the writes of the batch `body` to that partition, which is its only
/// key. The batch must have passed its constraints. Returns `None` unless `body` only writes, and has all these keys.
pub fn partition_plans(body: &Blob, keys: &[&Key]) -> Option<Vec<Blob>> {
    let Plan { tables, steps } =
        Plan::decode(&body.bytes, body.version).filter(|_| body.kind == BodyKind::Plan.tag())?;
    let Steps { header: Some(header), keys: known, reads, returning: Returning::Nothing, writes, logic: None, .. } =
        steps
    else {
        return None;
    };
    let mut parts: BTreeMap<usize, (Vec<Read<'_>>, Vec<PlanWrite<'_>>)> = BTreeMap::new();
    // The index of each read among those of its key.
    let mut moved = Vec::with_capacity(reads.len());
    for read in reads {
        let (own, _) = parts.entry(read.key).or_default();
        moved.push(own.len());
        own.push(Read { key: 0, ..read });
    }
    for mut write in writes {
        if let WriteKind::DeleteFound(read) = &mut write.kind {
            *read = moved[*read];
        }
        for assigned in &mut write.assignments {
            if matches!(assigned.value, Value::Reference(_)) {
                return None;
            }
            assigned.read = assigned.read.map(|read| moved[read]);
        }
        parts.entry(write.key).or_default().1.push(PlanWrite { key: 0, ..write });
    }
    let named = known.iter().enumerate().map(|(index, key)| ((tables[key.table].id, &*key.partition), index));
    let indices = BTreeMap::from_iter(named);
    let mut plans = Vec::with_capacity(keys.len());
    for key in keys {
        let index = *indices.get(&(key.table, &*key.partition))?;
        let table = known[index].table;
        let (reads, writes) = parts.remove(&index)?;
        let header = Header { dropped: vec![header.dropped[table].clone()], ..Header::default() };
        let part = Steps {
            header: Some(Cow::Owned(header)),
            keys: List::One(PlanKey { table: 0, partition: Cow::Borrowed(&key.partition) }),
            reads,
            conditions: Vec::new(),
            returning: Returning::Nothing,
            writes,
            logic: None,
        };
        let alone = Blob { bytes: part.encode(&encode_tables(&tables[table..=table])).into(), ..body.clone() };
        plans.push(plan_part(&alone, Storage::Accord, |_| true)?);
    }
    Some(plans)
}

fn encode_tables(tables: &[PlanTable<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    put_count(&mut out, tables.len());
    for table in tables {
        table.put(&mut out);
    }
    out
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
