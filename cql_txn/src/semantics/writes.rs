//! Builds the writes of a plan whose conditions hold.
//!
//! A version 1 plan applies its deletions first and then its assignments in order, each to the result of the previous
//! one. To change a part of a collection, it reads the old value and writes the whole. That must never change, because
//! nodes of different releases execute the same plan. A version 2 plan resolves competing writes in [`reconcile`].

mod candidate;
mod draft;
mod elements;
mod packed;
mod reconcile;
mod stored;
mod tombstones;

pub(super) use tombstones::Deletions;

use super::size::{self, Failure};
use super::slots::Slots;
use crate::check::Checker;
use crate::overflow::{self, OnOverflow, Warnings};
use crate::plan::{Assigned, ColumnRef, Op, Part, Plan, PlanColumn, PlanTable, PlanWrite, Value, WriteKind};
use crate::row::{CellWrite, RowWrite, Write};
use cql_value::Type;
use cql_value::error::{At, Error};
use draft::Draft;
use protocol::Timestamp;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::cmp::Reverse;

/// The encoded writes, sorted by key index, and the warnings for the client.
pub(super) type Built = (SmallVec<(usize, Vec<u8>), 2>, Vec<String>);

/// The warnings about overflows go to `wrapped`.
pub(super) fn build<'p>(
    plan: &'p Plan<'p>,
    slots: &'p Slots<'p>,
    at: Timestamp,
    wrapped: &'p mut Warnings,
) -> Result<Built, Failure> {
    let drafts = smallvec::from_elem(None, plan.steps.keys.len());
    let mut building =
        Building { plan, slots, checker: Checker::of(plan), at, drafts, bytes: 0, warnings: Vec::new(), wrapped };
    match &plan.steps.header {
        None => {
            plan.steps.writes.iter().for_each(|write| building.deletion(write));
            plan.steps.writes.iter().try_for_each(|write| building.assignments(write))?;
        }
        Some(header) => building.reconcile(header)?,
    }
    let Building { drafts, warnings, .. } = building;
    let encode = |(key, draft): (usize, Option<Draft>)| Some((key, draft?.encode(plan.steps.version())));
    Ok((drafts.into_iter().enumerate().filter_map(encode).collect(), warnings))
}

/// A lower bound of a cell's size in an encoded write.
fn size_of_cell(cell: &CellWrite) -> usize {
    size_of_val(&cell.column) + cell.path.as_ref().map_or(0, Vec::len) + cell.value.as_ref().map_or(0, Vec::len)
}

struct Building<'p> {
    plan: &'p Plan<'p>,
    slots: &'p Slots<'p>,
    checker: Checker<'p>,
    at: Timestamp,
    /// The write for each key index.
    drafts: SmallVec<Option<Draft>, 2>,
    /// The size of their cells.
    bytes: usize,
    warnings: Vec<String>,
    wrapped: &'p mut Warnings,
}

/// A new value: `None` clears the cell.
type NewValue<'p> = Option<Cow<'p, [u8]>>;

impl<'p> Building<'p> {
    fn deletion(&mut self, write: &PlanWrite<'p>) {
        match write.kind {
            WriteKind::DeletePartition => self.partition(write.key).delete = true,
            WriteKind::DeleteRow => self.row(write.key, &write.clustering).delete = true,
            WriteKind::DeleteFound(read) => {
                for row in self.slots.rows(read).filter(|row| !self.slots.is_static_only(read, *row)) {
                    self.row(write.key, row.clustering()).delete = true;
                }
            }
            WriteKind::Update | WriteKind::Insert => {}
        }
    }

    fn assignments(&mut self, write: &PlanWrite<'p>) -> Result<(), Failure> {
        let expiry = write.expiry(self.slots.now);
        if write.kind == WriteKind::Insert {
            let row = self.row(write.key, &write.clustering);
            (row.live, row.live_expiry) = (true, expiry);
        }
        let table = &self.plan.tables[self.plan.steps.keys[write.key].table];
        let mut ordered: SmallVec<&Assigned<'p>, 4> = write.assignments.iter().collect();
        ordered.sort_by_key(|assigned| self.removed_index(table, assigned).map(Reverse));
        for assigned in ordered {
            let column = &table.columns[assigned.column];
            let clustering = if column.is_static { &[] } else { &*write.clustering };
            let Some(value) = self.assigned(write.key, clustering, table, assigned)? else { continue };
            const EMPTY: &[u8] = &[0; 4];
            let value = value.filter(|value| !column.ty.is_multi_cell_collection() || **value != *EMPTY);
            let (expiry, value) = (expiry.filter(|_| value.is_some()), value.map(Cow::into_owned));
            let cell = CellWrite { column: column.id, path: None, value, shown: write.shown, expiry };
            self.bytes += size_of_cell(&cell);
            let cells = &mut self.row(write.key, clustering).cells;
            match cells.iter_mut().find(|known| known.column == column.id) {
                Some(known) => {
                    let replaced = std::mem::replace(known, cell);
                    self.bytes -= size_of_cell(&replaced);
                }
                None => cells.push(cell),
            }
            size::check(self.bytes)?;
        }
        Ok(())
    }

    /// The list index that an assignment removes, if any. Removals run last, from the highest index down, so that all
    /// indices of a statement refer to the list as it was before the statement.
    fn removed_index(&self, table: &PlanTable<'p>, assigned: &Assigned<'p>) -> Option<[u8; 4]> {
        let is_list = matches!(table.columns[assigned.column].ty, Type::List(_));
        let is_removal = match &assigned.value {
            Value::Null | Value::Computed(_) => true,
            Value::Bytes(_) => false,
            Value::Reference(at) => is_list && assigned.op == Op::Put && self.slots.operand(at).is_none(),
        };
        match &assigned.part {
            Part::Element(place) if is_list && is_removal => (&**place).try_into().ok(),
            _ => None,
        }
    }

    fn operand(&self, assigned: &Assigned<'p>) -> NewValue<'p> {
        match &assigned.value {
            // Computed values are filled in before the writes are built.
            Value::Null | Value::Computed(_) => None,
            Value::Bytes(bytes) => Some(bytes.clone()),
            Value::Reference(at)
                if self.slots.copies_empty && assigned.op == Op::Set && assigned.part == Part::Whole =>
            {
                self.slots.value(at)
            }
            Value::Reference(at) => self.slots.operand(at),
        }
    }

    fn partition(&mut self, key: usize) -> &mut Write {
        &mut self.drafts[key].get_or_insert_default().write
    }

    fn row(&mut self, key: usize, clustering: &[u8]) -> &mut RowWrite {
        self.drafts[key].get_or_insert_default().row(clustering)
    }

    /// The collection to change: the plan's own earlier write, else null if the plan deletes the row, else the stored
    /// value.
    fn old_part(&self, key: usize, clustering: &[u8], column: &PlanColumn<'p>, at: &ColumnRef<'p>) -> NewValue<'p> {
        let draft = self.drafts[key].as_ref();
        let row = draft.and_then(|draft| draft.get(clustering));
        if let Some(cell) = row.and_then(|row| row.cells.iter().find(|cell| cell.column == column.id)) {
            return cell.value.clone().map(Cow::Owned);
        }
        let is_deleted = draft.is_some_and(|draft| draft.write.delete) || row.is_some_and(|row| row.delete);
        if is_deleted { None } else { self.slots.value(at) }
    }

    /// The value that an assignment writes; `None` if it writes nothing.
    fn assigned(
        &mut self,
        key: usize,
        clustering: &[u8],
        table: &PlanTable<'p>,
        assigned: &Assigned<'p>,
    ) -> Result<Option<NewValue<'p>>, Error> {
        let value = self.operand(assigned);
        let Some(read) = assigned.read else { return Ok(Some(value)) };
        let column = &table.columns[assigned.column];
        let at = ColumnRef { read, column: Some(assigned.column), part: Part::Whole };
        if column.ty.is_open() {
            let old = self.old_part(key, clustering, column, &at);
            self.slots.meter.spend(old.as_ref().map_or(0, |old| old.len()));
            self.slots.meter.check()?;
            return changed(table, column, assigned, old, value);
        }
        let place = || format!("{}.{}", table.name, column.name);
        let Some(old) = self.slots.operand(&at) else {
            let sign = assigned.op.sign();
            if table.on_overflow == OnOverflow::Fail {
                return Err(overflow::missing_value(&place(), sign));
            }
            self.warnings.push(format!("{sign} on {} wrote nothing: the row or its value does not exist", place()));
            return Ok(None);
        };
        match value {
            Some(operand) => {
                let sum = overflow::increment(table, column, assigned.op, &old, &operand, self.wrapped)?;
                Ok(Some(Some(Cow::Owned(sum))))
            }
            None => Err(invalid(format!("null cannot be added to or subtracted from {}", place()))),
        }
    }
}

/// Applies a partial update to a collection or user type; `None` if it writes nothing.
fn changed<'p>(
    table: &PlanTable<'_>,
    column: &PlanColumn<'_>,
    assigned: &Assigned<'_>,
    old: NewValue<'p>,
    value: NewValue<'p>,
) -> Result<Option<NewValue<'p>>, Error> {
    const EMPTY: &[u8] = &[0; 4];
    let place = || format!("{}.{}", table.name, column.name);
    let ty = &column.ty;
    if assigned.op == Op::Put {
        let field;
        let key: &[u8] = match &assigned.part {
            Part::Element(key) => key,
            Part::Field(number) => {
                field = number.to_be_bytes();
                &field
            }
            Part::Whole => return Ok(None),
        };
        let new = ty.with_part(old.as_deref(), key, value.as_deref());
        return new.map(|new| Some(new.map(Cow::Owned))).map_err(|why| invalid(format!("{}: {why}", place())));
    }
    let Some(operand) = value else { return Ok(None) };
    let start = old.as_deref().unwrap_or(EMPTY);
    let new = match assigned.op {
        Op::Subtract => ty.without(start, &operand),
        op => ty.with(start, &operand, op == Op::Prepend),
    };
    match new {
        Some(new) => Ok(Some(Some(Cow::Owned(new)))),
        None => Err(invalid(format!("{}: the value does not fit the collection", place()))),
    }
}

fn invalid(message: String) -> Error {
    Error::invalid(At::NOWHERE, message)
}
