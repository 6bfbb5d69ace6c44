//! Resolves the competing writes of a version 2 plan by Cassandra's rules.
//!
//! A write with USING TIMESTAMP is first compared with the stored data, and discarded if it loses. Among the remaining
//! writes the order of statements does not matter. Each has a timestamp, executeAt unless it has USING TIMESTAMP, and
//! the greatest [`Candidate`] wins. The winner supersedes the stored cell, because it gets a higher version.

use super::candidate::{Candidate, Deleted, Stamp, Time};
use super::elements::Elements;
use super::stored::{RowId, Stored};
use crate::semantics::edits::ListEnds;

use super::{Building, NewValue, invalid};
use crate::overflow::Overflow;
use crate::plan::{Assigned, ColumnRef, Header, Op, Part, PlanColumn, PlanWrite, ROW_WRITE_TIME, WriteKind};
use crate::row::CellWrite;
use crate::semantics::meter::LOOKUP;
use crate::semantics::size::{self, Failure};
use cql_value::error::Error;
use cql_value::overflow::exceeds;
use cql_value::{Type, integer};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// One assignment to a cell.
struct Operation<'p> {
    /// The index of its write in the plan.
    write: usize,
    stamp: Stamp,
    assigned: &'p Assigned<'p>,
}

/// All assignments to one column of one row.
struct Target<'p> {
    row: RowId<'p>,
    /// The index of `column` in its table.
    index: usize,
    column: &'p PlanColumn<'p>,
    operations: Vec<Operation<'p>>,
    /// What the plan's deletions remove from the row.
    deleted: Deleted,
}

impl<'p> Building<'p> {
    /// Adds the tombstones, and the liveness markers and cells that win.
    pub(super) fn reconcile(&mut self, header: &Header) -> Result<(), Failure> {
        let stored = Stored::of(self.plan, self.slots);
        let deletions = self.tombstones(header, &stored)?;
        let mut inserts: BTreeMap<RowId<'p>, Option<Candidate>> = BTreeMap::new();
        let mut cells: BTreeMap<(RowId<'p>, usize), Vec<Operation<'p>>> = BTreeMap::new();
        for (index, write) in self.plan.steps.writes.iter().enumerate() {
            self.checker.row(write)?;
            let (row, stamp) = ((write.key, &*write.clustering), self.stamp(write));
            let live = (write.kind == WriteKind::Insert).then(|| stamp.write(Some(&[])));
            if live
                .as_ref()
                .is_some_and(|live| live.beats(stamp.rival(live, stored.liveness(row).as_ref()), stored.deleted(row)))
            {
                let winner = inserts.entry(row).or_default();
                *winner = winner.take().max(live);
            }
            for assigned in &write.assignments {
                let row = if self.column(write.key, assigned.column).is_static { (write.key, &[][..]) } else { row };
                let own = self.slots.expiries.iter().find(|(id, _)| *id == self.column(write.key, assigned.column).id);
                let stamp = own.map_or(stamp, |(_, end)| Stamp {
                    expiry: Some(stamp.expiry.map_or(*end, |all| all.min(*end))),
                    ..stamp
                });
                cells.entry((row, assigned.column)).or_default().push(Operation { write: index, stamp, assigned });
            }
        }
        for (row, live) in inserts {
            if let Some(live) = live.filter(|live| Some(live.time) > deletions.covering(row, false).own) {
                let row = self.row(row.0, row.1);
                (row.live, row.live_expiry, row.live_shown) = (true, live.expiry, live.shown());
            }
        }
        for ((row, index), operations) in cells {
            let column = self.column(row.0, index);
            let target = Target { row, index, column, operations, deleted: deletions.covering(row, column.is_static) };
            if column.ty.is_open() {
                let table = &self.plan.tables[self.plan.steps.keys[row.0].table];
                // Every operand is copied before the elements that win are known.
                let operands = target.operations.iter().filter_map(|operation| self.operand(operation.assigned));
                size::check(operands.map(|operand| operand.len()).sum())?;
                let elements = self.collection(&target, &stored);
                let elements = elements.map_err(|why| invalid(format!("{}.{}: {why}", table.name, column.name)))?;
                self.slots.meter.check()?;
                let cells = elements.finish(column.id, &mut self.bytes)?;
                if !cells.is_empty() {
                    self.row(row.0, row.1).collections.push(cells);
                }
            } else {
                let cell =
                    if column.ty == Type::Counter { self.counter(&target)? } else { self.cell(&target, &stored)? };
                self.add(row, cell);
            }
            size::check(self.bytes)?;
        }
        Ok(())
    }

    fn add(&mut self, (key, clustering): RowId<'_>, cell: Option<CellWrite>) {
        if let Some(cell) = cell {
            self.bytes += super::size_of_cell(&cell);
            self.row(key, clustering).cells.push(cell);
        }
    }

    pub(super) fn stamp(&self, write: &PlanWrite<'_>) -> Stamp {
        Stamp {
            time: write.shown.map_or_else(|| self.at.hlc().0.into(), Time::from),
            is_timed: write.shown.is_some(),
            expiry: write.expiry(self.slots.now),
            is_retained: write.shown.is_some() || write.keeps_deletions,
            keeps_overwrites: write.keeps_deletions && write.keeps_overwrites,
            wins_ties: write.wins_ties,
            renews: write.renews,
            until: self.slots.now + u64::from(write.grace.unwrap_or(0)),
        }
    }

    fn column(&self, key: usize, column: usize) -> &'p PlanColumn<'p> {
        &self.plan.tables[self.plan.steps.keys[key].table].columns[column]
    }

    /// Whether `read` has found a row that outlives the plan's deletions. Without its write time, any deletion ends it.
    fn row_remains(&self, read: usize, deleted: Deleted) -> bool {
        let Some(row) = self.slots.rows(read).next() else { return false };
        let Some(reach) = deleted.stored else { return true };
        let mut fetched = self.plan.steps.reads[read].columns.iter().zip(row.values());
        let time = fetched.find(|(column, _)| *column == usize::from(ROW_WRITE_TIME)).and_then(|(_, time)| time);
        time.is_some_and(|time| Time::from(integer(time)) > reach)
    }

    /// The outcome of the operations on a column with one cell. `None` writes nothing.
    fn cell(&mut self, target: &Target<'p>, stored: &Stored<'p>) -> Result<Option<CellWrite>, Error> {
        let Target { row, column, deleted, .. } = *target;
        if let Some(first) = target.operations.first().filter(|first| first.assigned.op == Op::KeepKey) {
            let remains = first.assigned.read.is_some_and(|read| self.row_remains(read, deleted));
            let value = self.operand(first.assigned).map(Cow::into_owned);
            return Ok((!remains).then(|| CellWrite::key_as_written(column.id, value)));
        }
        let table = &self.plan.tables[self.plan.steps.keys[row.0].table];
        let old = stored.cells(row, target.index).next().map(|cell| Candidate::stored(&cell, cell.value));
        let mut winner = None;
        for operation in &target.operations {
            let value = match operation.assigned.op {
                Op::Ensure => self.ensured(target, operation)?,
                _ => self.assigned(row.0, row.1, table, operation.assigned)?,
            };
            if let Some(value) = &value {
                self.checker.assigned(row.0, operation.assigned, value.as_deref())?;
            }
            let new = value.map(|value| operation.stamp.write(value.as_deref()));
            winner =
                winner.max(new.filter(|new| new.beats(operation.stamp.rival(new, old.as_ref()), stored.deleted(row))));
        }
        Ok(winner.filter(|winner| Some(winner.time) > deleted.own).map(|winner| winner.into_cell(column.id, None)))
    }

    /// The value that an [`Op::Ensure`] writes; `None` if it writes nothing.
    #[cold]
    fn ensured(&self, target: &Target<'p>, operation: &Operation<'p>) -> Result<Option<NewValue<'p>>, Error> {
        let Operation { write, assigned, .. } = *operation;
        let is_assigned = target.operations.iter().any(|other| other.assigned.op != Op::Ensure);
        let Some(read) = assigned.read.filter(|_| !is_assigned) else { return Ok(None) };
        let lack = self.checker.lack_of(target.row.0, target.column);
        let is_due = if self.row_remains(read, target.deleted) {
            lack.is_some() && self.slots.is_null(&ColumnRef { read, column: Some(target.index), part: Part::Whole })
        } else {
            let write = &self.plan.steps.writes[write];
            let adds_value = |other: &Assigned<'p>| {
                let is_static = self.column(write.key, other.column).is_static;
                matches!(other.op, Op::Set | Op::Add | Op::Prepend | Op::Put)
                    && is_static == target.column.is_static
                    && self.operand(other).is_some()
            };
            write.kind == WriteKind::Insert || write.assignments.iter().any(adds_value)
        };
        match (self.operand(assigned), lack) {
            _ if !is_due => Ok(None),
            (None, Some(error)) => Err(error),
            (default, _) => Ok(default.map(Some)),
        }
    }

    /// The outcome of the operations on a counter. All increments add up, from zero if it has no value. A deletion in
    /// the same batch wins. Only the total can overflow, because the increments have no order.
    fn counter(&mut self, target: &Target<'p>) -> Result<Option<CellWrite>, Error> {
        let mut sum: Option<(i128, &Stamp)> = None;
        let mut winner = None;
        for Operation { stamp, assigned, .. } in &target.operations {
            let Some(read) = assigned.read else {
                self.checker.assigned(target.row.0, assigned, None)?;
                winner = winner.max(Some(stamp.write(None)));
                continue;
            };
            let old = || self.slots.value(&ColumnRef { read, column: Some(assigned.column), part: Part::Whole });
            let operand = self.operand(assigned).map(|operand| i128::from(integer(&operand)));
            let operand = operand.ok_or_else(|| {
                invalid(format!("null cannot be added to or subtracted from counter {}", target.column.name))
            })?;
            let before = sum.map_or_else(|| old().map_or(0, |old| integer(&old).into()), |(sum, _)| sum);
            sum = Some((if assigned.op == Op::Subtract { before - operand } else { before + operand }, stamp));
        }
        let increment = target.operations.iter().find(|operation| operation.assigned.read.is_some());
        if let Some(((sum, _), increment)) = sum.zip(increment) {
            if exceeds(&Type::Counter, sum) {
                let table = &self.plan.tables[self.plan.steps.keys[target.row.0].table];
                let place = format!("{}.{}", table.name, target.column.name);
                let overflow = Overflow { operation: increment.assigned.op.sign(), ty: Type::Counter };
                self.wrapped.report(table.on_overflow, &place, &overflow).map_err(invalid)?;
            }
            self.checker.assigned(target.row.0, increment.assigned, Some(&(sum as i64).to_be_bytes()))?;
        }
        let winner = winner.max(sum.map(|(sum, stamp)| stamp.write(Some(&(sum as i64).to_be_bytes()))));
        Ok(winner
            .filter(|winner| Some(winner.time) > target.deleted.own)
            .map(|winner| winner.into_cell(target.column.id, None)))
    }

    /// Applies the operations on a non-frozen collection or user type. It stops once the plan has exceeded its work.
    fn collection(&self, target: &Target<'p>, stored: &Stored<'p>) -> Result<Elements<'p>, String> {
        let ends = ListEnds::after(self.at, self.slots.list_offset);
        let mut elements = Elements::new(&target.column.ty, ends, target.deleted, stored.deleted(target.row));
        let until = target.operations.iter().map(|operation| operation.stamp.until).max();
        elements.load(stored.cells(target.row, target.index), until.unwrap_or_default())?;
        for statement in target.operations.chunk_by(|one, next| one.write == next.write) {
            elements.begin_statement();
            for Operation { stamp, assigned, .. } in statement {
                if !self.slots.meter.spend(LOOKUP * elements.searched_by(assigned.op)) {
                    return Ok(elements);
                }
                elements.apply(assigned.op, &assigned.part, self.operand(assigned).as_deref(), *stamp)?;
            }
        }
        Ok(elements)
    }
}
