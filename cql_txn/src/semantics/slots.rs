//! The data that a plan reads: collected on a replica, and looked up on the node that executes the plan.
//!
//! The data of one key starts with a status byte (1, or 0 if the partition cannot be decoded). For each read of that
//! key, in plan order, follow a row count and each row's clustering key and fetched values. A read with a byte
//! budget ends with one more byte: 1 if the budget kept it from returning a further row, otherwise 0.

use super::meter::{LOOKUP, Meter};
use crate::plan::List;
use crate::plan::{ColumnRef, Part, Plan, PlanTable, Read};
use crate::row::seconds_of;
use cql_value::encoding::Reader;
use cql_value::error::Error;
use cql_value::{Type, element, field, partition_component, parts};
use protocol::{Bytes, Key, Timestamp};
use smallvec::SmallVec;
use std::borrow::Cow;

/// The results of all reads of a plan.
pub(super) struct Slots<'p> {
    plan: &'p Plan<'p>,
    slots: List<Slot<'p>>,
    /// The executeAt, in seconds since 1970.
    pub(super) now: u64,
    /// Counts each use of a value. Once it refuses one, all values are null and the execution must fail.
    pub(super) meter: Meter,
    /// The earlier statements of the transaction have added fewer elements than this to any list.
    pub(super) list_offset: i32,
    /// See [`super::step::Expiries::columns`].
    pub(super) expiries: &'p [(u16, u64)],
    /// Whether a reference copies an empty value to a whole column. Only a job does; a transaction writes null.
    pub(super) copies_empty: bool,
}

impl<'p> Found<'p> {
    pub(super) fn clustering(&self) -> &'p [u8] {
        self.clustering
    }

    /// The fetched values, in the order of the read's columns.
    pub(super) fn values(&self) -> impl Iterator<Item = Option<&'p [u8]>> + use<'p> {
        let mut values = Reader(self.values);
        std::iter::from_fn(move || values.nullable())
    }

    /// The value that `read` fetched for `column`; `None` if it is null or was not fetched.
    fn fetched(&self, read: &Read<'_>, column: usize) -> Option<Cow<'p, [u8]>> {
        let position = read.columns.iter().position(|fetched| fetched == column)?;
        self.values().nth(position)?.map(Cow::Borrowed)
    }
}

/// The encoded rows of one read.
#[derive(Clone, Copy, Default)]
struct Slot<'p> {
    count: usize,
    rows: &'p [u8],
    is_cut: bool,
}

/// One row that was read.
#[derive(Clone, Copy)]
pub(super) struct Found<'p> {
    clustering: &'p [u8],
    values: &'p [u8],
}

impl<'p> Slots<'p> {
    /// Splits `data`, which has one entry per key of the plan, in the same order.
    pub(super) fn open(plan: &'p Plan<'p>, data: &'p [(Key, Bytes)], at: Timestamp) -> Result<Self, Error> {
        let keys = &plan.steps.keys;
        let is_same = |(key, known): (&Key, &crate::plan::PlanKey<'_>)| {
            key.table == plan.tables[known.table].id && *key.partition == *known.partition
        };
        if keys.len() != data.len() || !data.iter().map(|(key, _)| key).zip(keys).all(is_same) {
            return Err(Error::server("the data read does not belong to the keys of this transaction"));
        }
        let mut rest: SmallVec<Reader<'p>, 4> = data.iter().map(|(_, bytes)| Reader(bytes)).collect();
        let mut begun: SmallVec<bool, 4> = smallvec::from_elem(false, keys.len());
        let slots = plan.steps.reads.iter().map(|read| {
            let from = &mut rest[read.key];
            if !std::mem::replace(&mut begun[read.key], true) && from.u8() != Some(READ) {
                return Err(Error::server("the stored rows cannot be read by this build"));
            }
            take_slot(from, read).ok_or_else(|| Error::server("the data read is damaged"))
        });
        let slots = slots.collect::<Result<_, _>>()?;
        Ok(Self {
            plan,
            slots,
            now: seconds_of(at),
            meter: Meter::new(false),
            list_offset: 0,
            expiries: &[],
            copies_empty: false,
        })
    }

    /// Like [`Self::open`], for a plan whose only read has returned `data`.
    pub(super) fn of_one_key(plan: &'p Plan<'p>, data: &'p [u8], at: Timestamp) -> Option<Self> {
        let slot = take_slot(&mut Reader(data.strip_prefix(&[READ])?), plan.steps.reads.first()?)?;
        Some(Self {
            plan,
            slots: List::One(slot),
            now: seconds_of(at),
            meter: Meter::new(false),
            list_offset: 0,
            expiries: &[],
            copies_empty: false,
        })
    }

    /// Like [`Self::open`], with the rows of each read apart. A read without data has found nothing.
    pub(super) fn of_reads(plan: &'p Plan<'p>, data: &'p [Vec<u8>], at: Timestamp, meter: Meter) -> Self {
        let slots = plan
            .steps
            .reads
            .iter()
            .zip(data)
            .map(|(read, rows)| take_slot(&mut Reader(rows), read).unwrap_or_default());
        Self {
            plan,
            slots: slots.collect(),
            now: seconds_of(at),
            meter,
            list_offset: 0,
            expiries: &[],
            copies_empty: false,
        }
    }

    /// The rows of a read, in the order in which it returned them.
    pub(super) fn rows(&self, read: usize) -> impl ExactSizeIterator<Item = Found<'p>> {
        let Slot { count, rows, .. } = self.slots[read];
        let columns = self.plan.steps.reads[read].columns.iter().count();
        let mut rest = Reader(rows);
        (0..count).map(move |_| take_row(&mut rest, columns).unwrap_or(Found { clustering: &[], values: &[] }))
    }

    /// The number of rows of all reads.
    pub(super) fn row_count(&self) -> usize {
        self.slots.iter().map(|slot| slot.count).sum()
    }

    /// Whether a read stopped at its byte budget, so that more rows follow its last one.
    pub(super) fn is_cut(&self, read: usize) -> bool {
        self.slots[read].is_cut
    }

    /// The size of a read's rows in bytes, as its budget counts them.
    pub(super) fn size(&self, read: usize) -> usize {
        self.slots[read].rows.len()
    }

    /// The value of a column reference; `None` is null. Not meaningful for a reference to a whole row.
    pub(super) fn value(&self, of: &ColumnRef<'_>) -> Option<Cow<'p, [u8]>> {
        let column = of.column?;
        let value = self.value_in(of.read, column, self.rows(of.read).next()?)?;
        part_of(self.type_of(of.read, column), value, &of.part)
    }

    /// Like [`Self::value`], but an empty value is null, so that it cannot get into a collection or a key.
    pub(super) fn operand(&self, of: &ColumnRef<'_>) -> Option<Cow<'p, [u8]>> {
        self.value(of).filter(|value| !self.is_empty_value(of.read, of.column, value))
    }

    /// Whether `value` is an [empty value](Type::may_be_empty) of `column`.
    pub(super) fn is_empty_value(&self, read: usize, column: Option<usize>, value: &[u8]) -> bool {
        value.is_empty() && column.is_some_and(|column| self.type_of(read, column).may_be_empty())
    }

    /// The value of `column` in a row that `read` returned.
    pub(super) fn value_in(&self, read: usize, column: usize, row: Found<'p>) -> Option<Cow<'p, [u8]>> {
        // The value is found by stepping through those before it.
        if !self.meter.spend(LOOKUP + self.plan.steps.reads[read].columns.len() / 4) {
            return None;
        }
        self.find(read, column, row).filter(|value| self.meter.spend(value.len()))
    }

    fn find(&self, read: usize, column: usize, row: Found<'p>) -> Option<Cow<'p, [u8]>> {
        let read = &self.plan.steps.reads[read];
        let key = &self.plan.steps.keys[read.key];
        let table = &self.plan.tables[key.table];
        if column < table.partition_count {
            return partition_component(&key.partition, column, table.partition_count);
        }
        if let Some(position) = column.checked_sub(table.partition_count).filter(|at| *at < table.clustering_count) {
            let as_written = row.fetched(read, column);
            return as_written.or_else(|| clustering_component(table, position, row.clustering).map(Cow::Owned));
        }
        row.fetched(read, column)
    }

    /// Whether the first row of a read has a value in any fetched column.
    pub(super) fn has_any_value(&self, read: usize) -> bool {
        self.rows(read).next().is_some_and(|row| row.values().any(|value| value.is_some()))
    }

    /// The `token()` of the partition that a read addresses.
    pub(super) fn token(&self, read: usize) -> i64 {
        protocol::murmur3(&self.plan.steps.keys[self.plan.steps.reads[read].key].partition)
    }

    /// Whether a reference is null. A row reference is null if the partition has only static values.
    pub(super) fn is_null(&self, of: &ColumnRef<'_>) -> bool {
        match of.column {
            None => self.rows(of.read).next().is_none_or(|row| self.is_static_only(of.read, row)),
            Some(_) => self.value(of).is_none(),
        }
    }

    /// Whether a row stands for the static values of a partition without rows.
    pub(super) fn is_static_only(&self, read: usize, row: Found<'_>) -> bool {
        self.table_of(read).clustering_count > 0 && row.clustering.is_empty()
    }

    pub(super) fn table_of(&self, read: usize) -> &'p PlanTable<'p> {
        &self.plan.tables[self.plan.steps.keys[self.plan.steps.reads[read].key].table]
    }

    /// The type of a column in the table that `read` addresses.
    pub(super) fn type_of(&self, read: usize, column: usize) -> &'p Type {
        &self.table_of(read).columns[column].ty
    }

    /// The type of the column, element or field that a reference names.
    pub(super) fn type_of_part(&self, of: &ColumnRef<'_>) -> Option<&'p Type> {
        let ty = self.type_of(of.read, of.column?);
        match (&of.part, ty.unfrozen()) {
            (Part::Whole, _) => Some(ty),
            (Part::Element(_), Type::List(of) | Type::Set(of)) => Some(of),
            (Part::Element(_), Type::Map(of)) => Some(&of.1),
            (Part::Field(number), ty) => parts(ty).get(usize::from(*number)).copied(),
            _ => None,
        }
    }
}

/// Extracts an element or field from a value of type `ty`.
pub(super) fn part_of<'v>(ty: &Type, value: Cow<'v, [u8]>, part: &Part<'_>) -> Option<Cow<'v, [u8]>> {
    fn cut<'b>(ty: &Type, value: &'b [u8], part: &Part<'_>) -> Option<&'b [u8]> {
        match part {
            Part::Whole => Some(value),
            Part::Element(key) => element(ty, value, key),
            Part::Field(number) => field(ty, value, usize::from(*number)),
        }
    }
    match value {
        Cow::Borrowed(value) => cut(ty, value, part).map(Cow::Borrowed),
        Cow::Owned(value) => cut(ty, &value, part).map(|part| Cow::Owned(part.to_vec())),
    }
}

fn clustering_component(table: &PlanTable<'_>, position: usize, clustering: &[u8]) -> Option<Vec<u8>> {
    let columns = table.columns.get(table.partition_count..)?;
    let mut from = Reader(clustering);
    for column in columns.get(..position)? {
        column.ty.take_ordered(&mut from, column.descending)?;
    }
    let column = columns.get(position)?;
    column.ty.take_ordered(&mut from, column.descending)
}

fn take_slot<'p>(from: &mut Reader<'p>, read: &Read<'_>) -> Option<Slot<'p>> {
    let columns = read.columns.iter().count();
    let count = from.count_of(1)?;
    let rows = from.0;
    for _ in 0..count {
        take_row(from, columns)?;
    }
    let rows = &rows[..rows.len() - from.0.len()];
    let is_cut = read.budget.is_some() && from.u8().filter(|flag| *flag == 0 || *flag == 1 && count > 0)? == 1;
    Some(Slot { count, rows, is_cut })
}

fn take_row<'p>(from: &mut Reader<'p>, columns: usize) -> Option<Found<'p>> {
    let clustering = from.bytes()?;
    let values = from.0;
    for _ in 0..columns {
        from.nullable()?;
    }
    Some(Found { clustering, values: &values[..values.len() - from.0.len()] })
}

pub(super) const UNREADABLE: u8 = 0;
pub(super) const READ: u8 = 1;
