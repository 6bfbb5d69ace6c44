//! Executes a plan on a quorum or hardened table.
//!
//! Its writes do not depend on stored data, because replicas resolve them by timestamp. As in Cassandra, only list edits
//! by index or value read first. The caller of a plan with conditions orders it against the partition's other such plans.

use super::edits::{Edit, ElementWrite, ListEnds};
use super::returned;
use super::slots::Slots;
use super::writes::Deletions;
use crate::bind::has_decimal;
use crate::check::Checker;
use crate::overflow::{self, Warnings};
use crate::plan::{
    Assigned, ColumnRef, Op, Part, Plan, PlanColumn, PlanTable, PlanWrite, ReadMode, Slice, Value, WriteKind,
    fetched_of,
};
use crate::row::Cell;
use crate::row::by_timestamp::{CellChange, Grace, LIVENESS, PartitionChange, RangeChange};
use cql_value::error::{At, Error};
use protocol::{Blob, Bytes, Hlc, Key, SizeLimits, Timestamp};
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// The changes of a statement, by the index of their key, and its result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Executed {
    /// Empty for a SELECT.
    pub changes: BTreeMap<usize, PartitionChange>,
    /// For [`crate::decode_result`].
    pub result: Blob,
    /// What has made the changes.
    pub origin: WriteOrigin,
}

/// The plan that has made some changes, and its times. The batch log needs them for the partitions that Accord serves.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteOrigin {
    /// The body of the plan.
    pub plan: Blob,
    /// When it ran.
    pub at: Timestamp,
    /// The write time of its statements without USING TIMESTAMP.
    pub timestamp: i64,
    /// Whether any of its statements has USING TIMESTAMP.
    pub has_own_timestamps: bool,
}

/// Executes `body` on the `data` that [`protocol::Semantics::read`] returned for each of its keys. `timestamp` is the
/// write time of statements without USING TIMESTAMP. `at` is the current time, and must be unique.
pub fn execute(body: &Blob, at: Timestamp, timestamp: i64, data: &[(Key, Bytes)]) -> Result<Executed, Error> {
    run(body, at, timestamp, data, false)
}

/// Like [`execute`], for a statement with IF on a quorum table. Its `timestamp` is above those of the partition's earlier
/// ones whatever the clocks, so it also orders the list elements that the statement adds.
pub fn execute_conditional(
    body: &Blob,
    at: Timestamp,
    timestamp: i64,
    data: &[(Key, Bytes)],
) -> Result<Executed, Error> {
    run(body, at, timestamp, data, true)
}

fn run(
    body: &Blob,
    at: Timestamp,
    timestamp: i64,
    data: &[(Key, Bytes)],
    is_conditional: bool,
) -> Result<Executed, Error> {
    let plan = Plan::decode(&body.bytes, body.version).ok_or_else(|| super::unreadable(body))?;
    let slots = Slots::open(&plan, data, at)?;
    // The flag keeps the paths of list elements apart from those of the node's other statements.
    let at = if is_conditional { Timestamp::new(at.epoch(), Hlc(timestamp.cast_unsigned()), 1, at.node()) } else { at };
    let mut builder = Builder {
        plan: &plan,
        slots: &slots,
        timestamp,
        is_conditional,
        ends: ListEnds::new(at),
        spellings: BTreeMap::new(),
        deletions: None,
        changes: BTreeMap::new(),
        warnings: Vec::new(),
        wrapped: Warnings::default(),
    };
    let is_applied = super::execute::all_hold(&plan, &slots)?;
    if is_applied {
        let checker = Checker::of(&plan);
        for write in &plan.steps.writes {
            checker.row(write)?;
            for assigned in write.assignments.iter().filter(|assigned| matches!(assigned.op, Op::Set | Op::Delete)) {
                let value = if let Value::Bytes(bytes) = &assigned.value { Some(&**bytes) } else { None };
                checker.assigned(write.key, assigned, value)?;
            }
            builder.write(write, &checker)?;
        }
        builder.drop_respelled_elements();
        builder.warnings.append(&mut builder.wrapped.0);
    }
    let result = returned::result(&plan, &slots, is_applied, &builder.warnings)
        .map_err(|failure| failure.into_error(SizeLimits::LARGE))?;
    let has_own_timestamps = plan.steps.writes.iter().any(|write| write.shown.is_some());
    let origin = WriteOrigin { plan: body.clone(), at, timestamp, has_own_timestamps };
    Ok(Executed { changes: builder.changes, result, origin })
}

/// Whether the plan has writes.
pub fn writes(body: &Blob) -> bool {
    Plan::decode(&body.bytes, body.version).is_some_and(|plan| !plan.steps.writes.is_empty())
}

/// How many elements the plan's values add to collections or remove from them. Each becomes a cell.
pub fn element_count(body: &Blob) -> usize {
    let Some(Plan { tables, steps }) = Plan::decode(&body.bytes, body.version) else { return 0 };
    let of_write = |write: &PlanWrite<'_>| -> usize {
        let columns = &tables[steps.keys[write.key].table].columns;
        write.assignments.iter().map(|assigned| elements_in(&columns[assigned.column], assigned)).sum()
    };
    steps.writes.iter().map(of_write).sum()
}

fn elements_in(column: &PlanColumn<'_>, assigned: &Assigned<'_>) -> usize {
    match &assigned.value {
        Value::Bytes(bytes) if column.ty.is_multi_cell_collection() && assigned.op != Op::Put => {
            bytes.first_chunk().map_or(0, |count| u32::from_be_bytes(*count) as usize).min(bytes.len() / 4)
        }
        _ => 0,
    }
}

/// The highest row limit of the plan's reads; `None` if one has no limit.
pub fn rows_wanted(body: &Blob) -> Option<u32> {
    super::decode_reads(body)?.steps.reads.iter().try_fold(0, |most, read| Some(read.limit?.max(most)))
}

/// The index of a key, a clustering key, and the index of a column.
type CellId<'p> = (usize, &'p [u8], usize);

struct Builder<'p> {
    plan: &'p Plan<'p>,
    slots: &'p Slots<'p>,
    timestamp: i64,
    /// Whether it runs a statement with IF on a quorum table.
    is_conditional: bool,
    ends: ListEnds,
    /// The clustering values as written.
    spellings: BTreeMap<CellId<'p>, Option<&'p [u8]>>,
    /// Present once a spelling has needed it.
    deletions: Option<Deletions<'p>>,
    changes: BTreeMap<usize, PartitionChange>,
    warnings: Vec<String>,
    wrapped: Warnings,
}

/// The writes of one statement to one column.
struct Cells<'c> {
    column: u16,
    timestamp: i64,
    expiry: Option<u64>,
    out: &'c mut Vec<CellChange<'static>>,
}

impl Cells<'_> {
    fn put(&mut self, path: Option<Vec<u8>>, value: Option<Vec<u8>>) {
        let (Self { column, timestamp, .. }, expiry) = (&*self, self.expiry.filter(|_| value.is_some()));
        self.out.push(CellChange {
            column: *column,
            path,
            timestamp: *timestamp,
            expiry,
            value: value.map(Into::into),
        });
    }
}

/// Keeps the memory of the longer list, which may take a hundred megabytes.
fn append(cells: &mut Vec<CellChange<'static>>, mut more: Vec<CellChange<'static>>) {
    if cells.len() < more.len() {
        more.splice(..0, cells.drain(..));
        *cells = more;
    } else {
        cells.append(&mut more);
    }
}

fn drop_ties(column: &PlanColumn<'_>, cells: &mut Vec<CellChange<'static>>) {
    let mut winners = BTreeMap::new();
    let mut is_kept = vec![true; cells.len()];
    for (index, cell) in cells.iter().enumerate().filter(|(_, cell)| cell.column == column.id && cell.path.is_some()) {
        let Some((_, value)) = cell.value.as_deref().and_then(|packed| column.ty.unpack_element(packed)) else {
            continue;
        };
        let winner = winners.entry((&cell.path, cell.timestamp, cell.expiry)).or_insert((index, value));
        if value > winner.1 {
            is_kept[winner.0] = false;
            *winner = (index, value);
        }
        is_kept[index] = winner.0 == index;
    }
    let mut is_kept = is_kept.into_iter();
    cells.retain(|_| is_kept.next() == Some(true));
}

impl<'p> Builder<'p> {
    fn change(&mut self, write: &PlanWrite<'_>) -> &mut PartitionChange {
        let grace = Grace { now: self.slots.now, seconds: write.grace.unwrap_or_default() };
        self.changes.entry(write.key).or_insert_with(|| PartitionChange { grace, ..PartitionChange::default() })
    }

    fn write(&mut self, write: &'p PlanWrite<'p>, checker: &Checker<'_>) -> Result<(), Error> {
        let (plan, timestamp) = (self.plan, write.shown.unwrap_or(self.timestamp));
        let expiry = write.expiry(self.slots.now);
        let deleted_at = timestamp - i64::from(plan.steps.is_dated_before_writes(write));
        let range = |(start, end)| RangeChange { start, end, timestamp: deleted_at };
        match write.kind {
            WriteKind::Update => {}
            WriteKind::Insert => {
                let out = &mut self.change(write).row(&write.clustering).cells;
                Cells { column: LIVENESS, timestamp, expiry, out }.put(None, Some(Vec::new()));
            }
            WriteKind::DeleteRow => {
                let row = self.change(write).row(&write.clustering);
                row.deleted = row.deleted.max(Some(deleted_at));
            }
            WriteKind::DeletePartition => self.change(write).ranges.push(range((Vec::new(), None))),
            WriteKind::DeleteFound(read) => {
                let ranges = plan.steps.reads[read].slices.iter().map(Slice::deleted_range).map(range);
                self.change(write).ranges.extend(ranges);
            }
        }
        let table = &plan.tables[plan.steps.keys[write.key].table];
        let mut own: BTreeMap<usize, Vec<CellChange<'static>>> = BTreeMap::new();
        for assigned in &write.assignments {
            let column = &table.columns[assigned.column];
            let mut cells =
                Cells { column: column.id, timestamp, expiry, out: own.entry(assigned.column).or_default() };
            let failed = |why| Error::invalid(At::NOWHERE, format!("{}.{}: {why}", table.name, column.name));
            if !self.is_conditional || column.ty.is_open() || !matches!(assigned.op, Op::Add | Op::Subtract) {
                self.assign(write, column, assigned, cells).map_err(failed)?;
            } else if let Some(sum) = self.sum(table, assigned)? {
                checker.assigned(write.key, assigned, Some(&sum))?;
                cells.put(None, Some(sum));
            } else {
                let sign = assigned.op.sign();
                let place = format!("{}.{}", table.name, column.name);
                if table.on_overflow == overflow::OnOverflow::Fail {
                    return Err(overflow::missing_value(&place, sign));
                }
                self.warnings.push(format!("{sign} on {place} wrote nothing: the row or its value does not exist"));
            }
        }
        for (column, cells) in own.into_iter().filter(|(_, cells)| !cells.is_empty()) {
            let clustering = if table.columns[column].is_static { &[] } else { &*write.clustering };
            append(&mut self.change(write).row(clustering).cells, cells);
        }
        Ok(())
    }

    /// Keeps one of the writes to an element that tie in their times. As in a transaction, that is the first with the
    /// greatest value. A replica would also compare how they spell a decimal in the element's key.
    fn drop_respelled_elements(&mut self) {
        let plan = self.plan;
        for (key, change) in &mut self.changes {
            let columns = plan.tables[plan.steps.keys[*key].table].columns.iter();
            for column in columns.filter(|column| column.ty.is_open() && has_decimal(&column.ty)) {
                for row in change.rows.values_mut() {
                    drop_ties(column, &mut row.cells);
                }
            }
        }
    }

    /// The result of `+=` or `-=` on a number or text; `None` if the stored value is null.
    fn sum(&mut self, table: &PlanTable<'_>, assigned: &Assigned<'_>) -> Result<Option<Vec<u8>>, Error> {
        let column = |read| ColumnRef { read, column: Some(assigned.column), part: Part::Whole };
        let old = assigned.read.and_then(|read| self.slots.operand(&column(read)));
        let (Some(old), Value::Bytes(operand)) = (old, &assigned.value) else { return Ok(None) };
        overflow::increment(table, &table.columns[assigned.column], assigned.op, &old, operand, &mut self.wrapped)
            .map(Some)
    }

    /// How a row spells a clustering value. An existing row keeps its spelling unless the plan deletes it, with whatever
    /// timestamp. A new one takes that of the plan's first statement.
    fn spelling(
        &mut self,
        write: &'p PlanWrite<'p>,
        assigned: &Assigned<'_>,
        given: Option<&'p [u8]>,
    ) -> Option<&'p [u8]> {
        let is_deleted =
            self.deletions.get_or_insert_with(|| Deletions::of(self.plan)).has((write.key, &write.clustering));
        let stored = assigned.read.filter(|_| !is_deleted).and_then(|read| self.slots.rows(read).next());
        let spelling = stored.map_or(given, |row| row.values().next().flatten());
        *self.spellings.entry((write.key, &write.clustering, assigned.column)).or_insert(spelling)
    }

    fn assign(
        &mut self,
        write: &'p PlanWrite<'p>,
        column: &PlanColumn<'_>,
        assigned: &'p Assigned<'p>,
        mut cells: Cells<'_>,
    ) -> Result<(), String> {
        let (ty, operand) = (&column.ty, if let Value::Bytes(bytes) = &assigned.value { Some(&**bytes) } else { None });
        match assigned.op {
            Op::KeepKey => {
                // The spelling needs this write's timestamp, to survive the same deletions.
                if let Some(spelling) = self.spelling(write, assigned, operand) {
                    Cells { expiry: Some(0), ..cells }.put(None, Some(spelling.to_vec()));
                }
            }
            _ if matches!(assigned.value, Value::Reference(_) | Value::Computed(_)) => {
                return Err(
                    "a value that is computed from a row needs a table with transactional_mode = 'full'".to_owned()
                );
            }
            _ if ty.is_open() => self.edit(write, column, assigned, operand, cells)?,
            Op::Delete => cells.put(None, None),
            Op::Set => cells.put(None, operand.map(Vec::from)),
            _ => {
                return Err(
                    "arithmetic needs a transactional table; here, compute the new value in the client".to_owned()
                );
            }
        }
        Ok(())
    }

    /// Applies an assignment to a non-frozen collection or user type.
    fn edit(
        &mut self,
        write: &PlanWrite<'_>,
        column: &PlanColumn<'_>,
        assigned: &Assigned<'_>,
        operand: Option<&[u8]>,
        cells: Cells<'_>,
    ) -> Result<(), String> {
        let ty = &column.ty;
        let list = OnceCell::new();
        let visible = || {
            let list = list.get_or_init(|| self.list(write, column, assigned.column, cells.out));
            list.iter().map(|(path, value)| (path.clone(), &value[..]))
        };
        let mut ends = self.ends;
        let mut elements = Vec::with_capacity(elements_in(column, assigned));
        let mut added = Cells { out: &mut elements, ..cells };
        let edit = Edit::of(ty, (assigned.op, &assigned.part, operand), &mut ends, visible, &mut |element| {
            let ElementWrite { path, key, value } = element;
            added.put(Some(path), value.map(|value| ty.pack_element(key, value)));
        })?;
        self.ends = ends;
        let Some(Edit { clears_before }) = edit else { return Ok(()) };
        if let Some(before) = clears_before {
            Cells { timestamp: cells.timestamp.saturating_sub(before.into()), out: cells.out, ..cells }.put(None, None);
        }
        append(cells.out, elements);
        Ok(())
    }

    /// The paths and values of a stored list, with the statement's `own` earlier changes applied.
    fn list(
        &self,
        write: &PlanWrite<'_>,
        column: &PlanColumn<'_>,
        index: usize,
        own: &[CellChange<'_>],
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        let clustering = if column.is_static { &[] } else { &*write.clustering };
        let reads = self.plan.steps.reads.iter().enumerate();
        let mut reads = reads.filter(|(_, read)| read.mode == ReadMode::Stored && read.key == write.key);
        let fetched = reads.find_map(|(number, read)| {
            let row = self.slots.rows(number).find(|row| row.clustering() == clustering)?;
            read.columns.iter().zip(row.values()).find(|(column, _)| fetched_of(*column).1 == index)?.1
        });
        let stored = Cell::fetched(fetched.unwrap_or_default()).map(|cell| CellChange {
            column: column.id,
            path: cell.path.map(Vec::from),
            timestamp: cell.write_time(),
            expiry: cell.expiry,
            value: cell.value.map(Into::into),
        });
        let mut all: Vec<CellChange<'_>> = stored.chain(own.iter().cloned()).collect();
        all.sort_unstable_by(|a, b| (&a.path, b.rank()).cmp(&(&b.path, a.rank())));
        all.dedup_by(|loser, winner| loser.path == winner.path);
        let deleted = all.first().filter(|first| first.path.is_none()).map(|first| first.timestamp);
        let live = all.into_iter().filter(|cell| Some(cell.timestamp) > deleted);
        live.filter_map(|cell| Some((cell.path?, cell.value?.into_owned()))).collect()
    }
}
