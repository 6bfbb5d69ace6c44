//! Adds the reads that the writes of a version 2 plan need: of stored cells, and of the rows in a deleted range.

use super::TableUse;
use crate::plan::{
    Assigned, CELLS, Columns, FEW_ROWS, Op, PlanWrite, ROW_TIMES, ROW_WRITE_TIME, Read, ReadMode, Slice, Slices,
    WriteKind,
};
use cql_schema::Storage;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Completes `reads` and `writes`. `table_of` maps the index of a key to its table.
pub(super) fn add_reads<'t>(
    reads: &mut Vec<Read<'_>>,
    writes: &mut [PlanWrite<'_>],
    table_of: impl Fn(usize) -> &'t TableUse,
) {
    // The columns to fetch, by key and clustering key.
    let mut wanted: BTreeMap<(usize, &[u8]), BTreeSet<u16>> = BTreeMap::new();
    let mut counted = BTreeSet::new();
    for write in writes {
        // Outside Accord the replicas compare timestamps, so a write need not read what it competes with.
        let (table, is_blind) = (table_of(write.key), Storage::Accord != table_of(write.key).storage);
        let is_timed = write.shown.is_some() && !is_blind;
        let is_open = |assigned: &Assigned<'_>| table.open.contains(&assigned.column);
        write.keeps_deletions = table.keeps_deletions && !is_timed && !is_blind;
        let is_retained = is_timed || write.keeps_deletions;
        write.grace = (is_retained || is_blind || write.assignments.iter().any(is_open)).then_some(table.gc_grace);
        match write.kind {
            WriteKind::DeleteFound(read) => {
                let limit = if is_timed || is_blind { 0 } else { FEW_ROWS + 1 };
                (reads[read].mode, reads[read].limit) = (ReadMode::Occupied, Some(limit));
                counted.extend(is_retained.then_some(write.key));
            }
            WriteKind::DeletePartition if is_timed => drop(counted.insert(write.key)),
            WriteKind::Insert if is_timed => {
                wanted.entry((write.key, &write.clustering)).or_default().insert(ROW_TIMES);
            }
            _ => {}
        }
        for assigned in write.assignments.iter().filter(|assigned| assigned.op != Op::KeepKey) {
            let edit = assigned.read.filter(|_| is_open(assigned));
            if let Some(read) = edit {
                // Only a version 1 plan edits the whole old value.
                (reads[read].slices, reads[read].columns) = (Slices::new(), Columns::of(&[]));
            } else if !is_timed {
                continue;
            }
            let clustering = if table.statics.contains(&assigned.column) { &[][..] } else { &write.clustering };
            let finds_element = table.lists.contains(&assigned.column) && matches!(assigned.op, Op::Put | Op::Subtract);
            if is_blind && !finds_element {
                continue;
            }
            let columns = wanted.entry((write.key, clustering)).or_default();
            columns.insert(assigned.column as u16 | if is_timed || finds_element { CELLS } else { 0 });
            columns.extend(is_timed.then_some(ROW_TIMES));
        }
    }
    for ((key, clustering), columns) in wanted {
        let is_needed = |column: &u16| column & CELLS != 0 || !columns.contains(&(column | CELLS));
        let columns: Vec<u16> = columns.iter().copied().filter(is_needed).collect();
        reads.push(read(key, Slices::One(Slice::Prefix(Cow::Owned(clustering.to_vec()))), ReadMode::Stored, &columns));
    }
    reads.extend(counted.into_iter().map(|key| read(key, Slices::new(), ReadMode::Retained, &[ROW_TIMES])));
}

/// A row that outlives a deletion with USING TIMESTAMP keeps its key as written. Fetches what tells whether it does.
pub(super) fn add_row_write_times<'t>(
    reads: &mut [Read<'_>],
    writes: &[PlanWrite<'_>],
    table_of: impl Fn(usize) -> &'t TableUse,
) {
    if !writes.iter().any(|write| write.shown.is_some() && !matches!(write.kind, WriteKind::Insert | WriteKind::Update))
    {
        return;
    }
    for write in writes.iter().filter(|write| table_of(write.key).storage == Storage::Accord) {
        for read in write.assignments.iter().filter(|of| of.op == Op::KeepKey).filter_map(|of| of.read) {
            reads[read].columns = Columns::of(&[ROW_WRITE_TIME]);
        }
    }
}

/// Sets [`PlanWrite::renews`]. A quorum table ignores it, but its plan may run as a transaction during a change of mode.
pub(super) fn mark_renewals<'t>(writes: &mut [PlanWrite<'_>], table_of: impl Fn(usize) -> &'t TableUse) {
    for write in writes.iter_mut().filter(|write| write.shown.is_some() && write.ttl.is_some()) {
        write.renews = write.fixed_expiry().is_none() && table_of(write.key).storage != Storage::Hardened;
    }
}

/// Sets [`PlanWrite::needs_retention`]. A quorum table ignores it, as it does a renewal.
pub(super) fn mark_retentions<'t>(writes: &mut [PlanWrite<'_>], table_of: impl Fn(usize) -> &'t TableUse) {
    for write in writes.iter_mut().filter(|write| matches!(write.kind, WriteKind::DeleteFound(_))) {
        let is_routable = write.shown.is_none() && table_of(write.key).storage == Storage::Quorum;
        write.needs_retention = write.keeps_deletions || is_routable;
    }
}

fn read<'v>(key: usize, slices: Slices<'v>, mode: ReadMode, columns: &[u16]) -> Read<'v> {
    Read { key, slices, limit: None, backwards: false, mode, budget: None, columns: Columns::of(columns) }
}
