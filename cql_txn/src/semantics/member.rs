//! Plans as members of a [`protocol::bundle`]: which may join one, and how they see the writes of earlier members.
//!
//! [`read_after`] decides which members are deferred, so its rules are part of the format of a bundle. Only the
//! coordinator runs [`bundling`], which keeps apart the plans for which those rules would give a wrong result.

use super::collect::is_whole_key;
use super::slots::READ;
use crate::BodyKind;
use crate::plan::{
    Fetched, Op, Part, Plan, PlanTable, PlanWrite, ROW_WRITE_TIME, Read, ReadMode, Slice, Value, WriteKind, fetched_of,
};
use crate::row::{WrittenRow, written_rows};
use cql_value::encoding::{Reader, put_bytes, put_count, put_nullable};
use protocol::bundle::Bundling;
use protocol::{Blob, Key};

/// See [`protocol::Semantics::bundling`].
pub(super) fn bundling(body: &Blob) -> Bundling {
    // A plan that is not marked large is small, and a metered one may take long.
    if body.version & (crate::PLAN_LARGE | crate::PLAN_METERED) != crate::PLAN_LARGE {
        return Bundling::Never;
    }
    let Some(kind) = BodyKind::of(body) else { return Bundling::Never };
    match kind {
        BodyKind::Plan if Plan::decode(&body.bytes, body.version).is_some_and(|plan| can_share(&plan)) => {
            Bundling::Shared
        }
        BodyKind::Plan | BodyKind::Once => Bundling::Apart,
        BodyKind::Program => crate::program::bundling(body),
        BodyKind::Indexed
        | BodyKind::Ranked
        | BodyKind::Grouped
        | BodyKind::Ddl
        | BodyKind::Roles
        | BodyKind::Bundle => Bundling::Never,
        BodyKind::Register | BodyKind::LateWrite | BodyKind::BatchCopy | BodyKind::ModeCopy => Bundling::Never,
    }
}

/// Whether the plan reads and sets only whole values in single rows, and each value is live when it is written.
fn can_share(plan: &Plan<'_>) -> bool {
    let table_of = |key: usize| &plan.tables[plan.steps.keys[key].table];
    let is_plain_read = |read: &Read<'_>| {
        let table = table_of(read.key);
        let is_value = |(what, column): (Fetched, usize)| what == Fetched::Value && !table.columns[column].is_static;
        matches!(read.mode, ReadMode::Select | ReadMode::Tested)
            && read.budget.is_none()
            && read.slices.iter().all(|slice| matches!(slice, Slice::Prefix(key) if is_whole_key(table, key)))
            && read.columns.iter().map(fetched_of).all(is_value)
    };
    let is_plain_write = |write: &PlanWrite<'_>| {
        // `read_after` takes every written value for live. The execution time is not known yet, so any fixed expiry may
        // have passed by then. A TTL ends after the execution time.
        matches!(write.kind, WriteKind::Update | WriteKind::Insert)
            && write.fixed_expiry().is_none()
            && write.assignments.iter().all(|assigned| {
                let column = &table_of(write.key).columns[assigned.column];
                matches!(assigned.op, Op::Set | Op::Add | Op::Subtract)
                    && assigned.part == Part::Whole
                    && assigned.value != Value::Null
                    && !column.is_static
                    && !column.ty.is_open()
            })
    };
    plan.steps.reads.iter().all(is_plain_read) && plan.steps.writes.iter().all(is_plain_write)
}

/// See [`protocol::Semantics::read_after`]. [`super::slots`] describes `data`.
pub(super) fn read_after(body: &Blob, key: &Key, data: &[u8], write: &[u8]) -> Option<Vec<u8>> {
    if body.kind != BodyKind::Plan.tag() {
        return crate::program::read_after(body, key, data, write);
    }
    if data.is_empty() {
        return Some(Vec::new());
    }
    let plan = Plan::decode_reads(&body.bytes, body.version)?;
    let written = written_rows(crate::row::captured::effective(write)?)?;
    let mut from = Reader(data.strip_prefix(&[READ])?);
    let mut out = Vec::with_capacity(data.len() + write.len());
    out.push(READ);
    for read in &plan.steps.reads {
        let known = &plan.steps.keys[read.key];
        let table = &plan.tables[known.table];
        if table.id == key.table && *known.partition == *key.partition {
            update_slot(read, table, &written, &mut from, &mut out)?;
        }
    }
    from.end(out)
}

/// Copies the rows of one read with the written values. Fails unless the read would find the same rows.
fn update_slot(
    read: &Read<'_>,
    table: &PlanTable<'_>,
    written: &[WrittenRow<'_>],
    from: &mut Reader<'_>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let is_static = |row: &WrittenRow<'_>| table.clustering_count > 0 && row.clustering.is_empty();
    if read.budget.is_some()
        || !matches!(read.mode, ReadMode::Select | ReadMode::Tested)
        || written.iter().any(is_static)
        || read.columns.iter().any(|column| column == usize::from(ROW_WRITE_TIME))
    {
        return None;
    }
    let is_read = |row: &&WrittenRow<'_>| {
        read.slices.iter().any(|slice| slice.start() <= row.clustering && slice.reaches(row.clustering))
    };
    let mut unseen = written.iter().filter(is_read).count();
    let count = from.count()?;
    put_count(out, count);
    for _ in 0..count {
        let clustering = from.bytes()?;
        put_bytes(out, clustering);
        let changed = written.iter().find(|row| row.clustering == clustering);
        if let Some(row) = changed {
            unseen = unseen.checked_sub(1).filter(|_| row.only_sets_values())?;
        }
        for (what, column) in read.columns.iter().map(fetched_of) {
            let old = from.nullable()?;
            let new = changed.and_then(|row| row.value(table.columns[column].id));
            if new.is_some() && what != Fetched::Value {
                return None;
            }
            put_nullable(out, new.or(old));
        }
    }
    (unseen == 0).then_some(())
}
