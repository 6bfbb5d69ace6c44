//! What a batch of a job does with each of its rows.

use super::{Answer, Visit};
use crate::check::{Check, Pattern};
use crate::program::fetch::{Fetch, Rows};
use crate::program::maintain::Maintenance;
use crate::program::working_set::WorkingSet;
use crate::program::{Statement, ViewsAndImages, damaged};
use crate::row::{CellWrite, Depth, RowWrite, Selection, Write, clustering_of, span_of};
use crate::semantics::size::Failure;
use crate::semantics::step::{EachRow, Expiries};
use cql_schema::{Column, ColumnKind, Table};
use cql_value::encoding::Reader;
use cql_value::error::{At, Error};
use cql_value::partition_component;
use protocol::{Bytes, Key, SOLE_ENTRY, Size};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A batch passes over no partition with this many rows. The fixed cost of a partition matters little there.
const SIFTED_ROWS: Size = Size::new("rows that a job reads ahead", 64, 1);

/// The work of a job, with what it needs to know of the table that it walks.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Action {
    key_columns: Vec<Column>,
    has_statics: bool,
    /// The ids of the dropped columns, sorted.
    dropped: Vec<u16>,
    kind: Kind,
}

impl Eq for Action {}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Kind {
    Write(Statement, Option<Inheritance>),
    Check(Column, Vec<Check>),
    Erase,
}

/// Makes each written value expire with the row, and no later than the values that it replaces or is computed from. A
/// job would otherwise make expiring rows permanent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Inheritance {
    /// The id of each written column, with those of such values in the walked row.
    pub(crate) sources: Vec<(u16, Vec<u16>)>,
    /// The ids of the columns from which any value is computed.
    pub(crate) read: Vec<u16>,
    /// See [`Expiries::keeps_default`].
    pub(crate) keeps_default: bool,
}

/// What a row's turn has come to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    Absent,
    Unchanged,
    Changed,
}

/// One run of an action.
struct Walking<'w> {
    action: &'w Action,
    statement: Option<EachRow<'w>>,
    /// The cells that decide what a row's turn comes to.
    selection: Selection,
    /// One for each constraint.
    patterns: Vec<Pattern>,
}

/// Finds the partitions that a batch can pass over.
pub(in crate::program) struct Sieve<'s> {
    walking: Walking<'s>,
    rows: Rows,
}

/// When the last of `cells` expires, with `u64::MAX` for never; `None` if there is none.
fn end_of<'c>(cells: impl Iterator<Item = &'c CellWrite>) -> Option<u64> {
    cells.map(|cell| cell.expiry.unwrap_or(u64::MAX)).max()
}

impl Action {
    fn new(table: &Table, kind: Kind) -> Self {
        Self {
            key_columns: table.partition_key().iter().chain(table.clustering()).cloned().collect(),
            has_statics: table.columns.iter().any(|column| column.kind == ColumnKind::Static),
            dropped: table.dropped_ids(),
            kind,
        }
    }

    pub(in crate::program) fn write(table: &Table, statement: Statement, inheritance: Option<Inheritance>) -> Self {
        Self::new(table, Kind::Write(statement, inheritance))
    }

    pub(in crate::program) fn check(table: &Table, column: &Column, checks: Vec<Check>) -> Self {
        Self::new(table, Kind::Check(column.clone(), checks))
    }

    pub(in crate::program) fn erase(table: &Table) -> Self {
        Self::new(table, Kind::Erase)
    }

    pub(in crate::program) fn statement(&self) -> Option<&Statement> {
        if let Kind::Write(statement, _) = &self.kind { Some(statement) } else { None }
    }

    /// An erasure changes nothing that a reader sees, so the feed does not get its writes.
    pub(in crate::program) fn bypasses_feed(&self) -> bool {
        self.kind == Kind::Erase
    }

    /// Gives the rows their turns, and moves the cursor of `answer` past them.
    pub(super) fn run(
        &self,
        partitions: &[Visit],
        views_and_images: &ViewsAndImages,
        working_set: &mut WorkingSet,
        answer: &mut Answer,
    ) -> Result<(), Failure> {
        let Some(walked) = partitions.first().map(|visit| visit.key.table) else { return Ok(()) };
        let mut walking = Walking::of(self).ok_or_else(damaged)?;
        let mut selection = walking.selection.clone();
        if views_and_images.of_table(walked).is_some() {
            selection.extend(&working_set.deciding(walked));
        }
        // Whether the rows decide which other partitions the batch writes. One row's writes may then concern the next.
        let leads_elsewhere = views_and_images.views().next().is_some()
            || views_and_images.generations().any(|(written, _)| written != walked);
        for Visit { key, rows, passed } in partitions {
            if self.has_statics {
                working_set.need_row(key, &Bytes::copy_of(SOLE_ENTRY), &selection, leads_elsewhere);
            }
            // A guess goes on, to ask for the other partitions too.
            let Some((names, last)) = working_set.walk(key, rows, &selection, leads_elsewhere) else { continue };
            answer.cursor.progress.read += u64::from(*passed);
            answer.widest = answer.widest.max(names.len() as u32);
            for name in &names {
                answer.bytes += working_set.bytes_of(key, name);
                let turn = match walking.turn(key, name, views_and_images, leads_elsewhere, working_set) {
                    Ok(turn) => turn,
                    // The error may stem from a row that was not fetched.
                    Err(_) if working_set.is_guess || working_set.has_missed_read() => Turn::Absent,
                    Err(failure) => return Err(self.with_key(failure, key, name)),
                };
                answer.cursor.progress.read += u64::from(turn != Turn::Absent);
                answer.cursor.progress.changed += u64::from(turn == Turn::Changed);
            }
            answer.cursor.progress.through = Some(key.routing.token);
            answer.cursor.position = Some((key.clone(), last.as_ref().map(|last| [&last[..], &[0]].concat().into())));
            if last.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// `None` if it changes every row.
    pub(in crate::program) fn sieve(&self) -> Option<Sieve<'_>> {
        let walking =
            Walking::of(self).filter(|walking| walking.statement.as_ref().is_none_or(EachRow::has_filters))?;
        Some(Sieve { walking, rows: Rows { limit: SIFTED_ROWS.get() as u32, ..Rows::all(span_of(&[], None)) } })
    }

    /// The write that deletes a row's values in the dropped columns, if it has any.
    fn erasure(&self, key: &Key, name: &[u8], working_set: &WorkingSet) -> Result<Option<RowWrite>, Error> {
        let stored = working_set.cells(key, name, &Selection::default(), true)?;
        let mut columns = Vec::from_iter(stored.cells.iter().map(|cell| cell.column));
        columns.dedup();
        columns.retain(|column| self.dropped.binary_search(column).is_ok());
        let cells = columns.into_iter().map(|column| CellWrite { column, ..CellWrite::default() }).collect();
        let row = RowWrite { clustering: stored.clustering, cells, ..RowWrite::default() };
        Ok((!row.cells.is_empty()).then_some(row))
    }

    fn partition_count(&self) -> usize {
        self.key_columns.partition_point(|column| column.kind == ColumnKind::PartitionKey)
    }

    fn is_static(&self, name: &[u8]) -> bool {
        name == SOLE_ENTRY && self.partition_count() < self.key_columns.len()
    }

    /// The values of a row's primary key. The static row has only those of the partition key.
    fn key_values(&self, key: &Key, name: &[u8]) -> Vec<Option<Vec<u8>>> {
        let count = self.partition_count();
        let partition = (0..count).map(|position| partition_component(&key.partition, position, count).map(Vec::from));
        let mut from = Reader(clustering_of(name).unwrap_or_default());
        let clustering = self.key_columns[count..].iter().filter(|_| name != SOLE_ENTRY);
        partition.chain(clustering.map(|column| column.ty.take_ordered(&mut from, column.descending))).collect()
    }

    fn with_key(&self, failure: Failure, key: &Key, name: &[u8]) -> Failure {
        let Failure::Rejected(error) = failure else { return failure };
        let mut text = String::new();
        for (column, value) in self.key_columns.iter().zip(self.key_values(key, name)) {
            text += &format!("{}{} = ", if text.is_empty() { "" } else { ", " }, column.name);
            column.ty.put_json(&mut text, value.as_deref());
        }
        Error { message: format!("at the row with {text}: {}", error.message), ..error }.into()
    }

    /// The cells of `row` that keep it alive.
    fn values<'r>(&self, row: &'r RowWrite) -> impl Iterator<Item = &'r CellWrite> {
        let is_current = |cell: &&CellWrite| self.dropped.binary_search(&cell.column).is_err();
        row.cells.iter().filter(|cell| cell.value.is_some() && cell.expiry != Some(0)).filter(is_current)
    }
}

impl Sieve<'_> {
    /// What it needs of a partition.
    pub(in crate::program) fn fetches(&self) -> BTreeSet<Fetch> {
        let statics = self.walking.action.has_statics.then(|| Fetch::Row(Bytes::copy_of(SOLE_ENTRY)));
        let scopes = statics.into_iter().chain([Fetch::Rows(self.rows.clone())]);
        scopes.map(|scope| scope.only(self.walking.selection.clone())).collect()
    }

    /// The number of rows in a partition, if the `data` of its `fetches` have all of them, and none needs a change.
    /// A row that fails the job is left to a batch too.
    pub(in crate::program) fn idle_rows(&mut self, key: &Key, fetches: &BTreeSet<Fetch>, data: &[u8]) -> Option<u32> {
        let mut working_set = WorkingSet::for_guess(false);
        working_set.is_selective = true;
        working_set.load(key, Some(fetches), data)?;
        let (names, None) = working_set.walk(key, &self.rows, &self.walking.selection, false)? else { return None };
        let mut count = 0;
        for name in &names {
            match self.walking.examine(key, name, &mut working_set).ok()? {
                Turn::Absent => {}
                Turn::Unchanged => count += 1,
                Turn::Changed => return None,
            }
        }
        (!working_set.has_missed_read()).then_some(count)
    }
}

impl<'w> Walking<'w> {
    /// `None` if the statement cannot be decoded.
    fn of(action: &'w Action) -> Option<Self> {
        let mut walking = Self { action, statement: None, selection: Selection::default(), patterns: Vec::new() };
        match &action.kind {
            Kind::Write(statement, _) => {
                walking.selection = walking.statement.insert(EachRow::of(statement)?).selection.clone();
            }
            Kind::Check(column, checks) => {
                walking.selection.add(column.id, Depth::WHOLE);
                walking.patterns.resize(checks.len(), Pattern::default());
            }
            Kind::Erase => {}
        }
        Some(walking)
    }

    /// Like [`Self::turn`], without the write. The statement's `IF` may yet leave a row unchanged.
    fn examine(&mut self, key: &Key, name: &Bytes, working_set: &mut WorkingSet) -> Result<Turn, Failure> {
        let is_due = match &self.action.kind {
            Kind::Check(column, checks) => return self.check(column, checks, key, name, working_set),
            Kind::Write(..) if self.action.is_static(name) => None,
            Kind::Write(..) => {
                let statement = self.statement.as_mut().expect("it was decoded");
                statement.test(key, clustering_of(name).ok_or_else(damaged)?, working_set)?
            }
            Kind::Erase => Some(self.action.erasure(key, name, working_set)?.is_some()),
        };
        Ok(match is_due {
            Some(true) => Turn::Changed,
            Some(false) => Turn::Unchanged,
            None => Turn::Absent,
        })
    }

    fn turn(
        &mut self,
        key: &Key,
        name: &Bytes,
        views_and_images: &ViewsAndImages,
        leads_elsewhere: bool,
        working_set: &mut WorkingSet,
    ) -> Result<Turn, Failure> {
        let turn = self.examine(key, name, working_set)?;
        if turn != Turn::Changed {
            return Ok(turn);
        }
        let writes = if let (Kind::Write(_, inheritance), Some(statement)) = (&self.action.kind, &self.statement) {
            let expiries =
                inheritance.as_ref().map(|of| of.expiries(self.action, key, name, working_set)).transpose()?;
            statement.writes(expiries, views_and_images, working_set)?
        } else {
            let rows = Vec::from_iter(self.action.erasure(key, name, working_set)?);
            vec![(key.clone(), Write { rows, ..Write::default() }.encode(crate::PLAN_VERSION_2).into())]
        };
        if writes.is_empty() {
            return Ok(Turn::Unchanged);
        }
        Maintenance::new(views_and_images, working_set, leads_elsewhere).apply(writes, self.action.statement())?;
        Ok(Turn::Changed)
    }

    fn check(
        &self,
        column: &Column,
        checks: &[Check],
        key: &Key,
        name: &Bytes,
        working_set: &WorkingSet,
    ) -> Result<Turn, Failure> {
        let row = working_set.row(key, name)?;
        let is_of_row = match column.kind {
            ColumnKind::PartitionKey => true,
            ColumnKind::Static => self.action.is_static(name),
            ColumnKind::Clustering | ColumnKind::Regular => !self.action.is_static(name),
        };
        if !is_of_row || !row.live && self.action.values(&row).next().is_none() {
            return Ok(Turn::Absent);
        }
        let value = match self.action.key_columns.iter().position(|of_key| of_key.id == column.id) {
            Some(position) => self.action.key_values(key, name).swap_remove(position),
            None => row.cells.iter().find(|cell| cell.column == column.id).and_then(|cell| cell.value.clone()),
        };
        let value = value.as_deref().map(|value| column.ty.widened(value));
        for (check, pattern) in checks.iter().zip(&self.patterns) {
            if check.problem(&column.ty, value.as_deref(), pattern).is_some() {
                let found = if value.is_some() { "has a value that" } else { "is null, which" };
                return Err(Error::invalid(
                    At::NOWHERE,
                    format!("column {} {found} fails CHECK {}", column.name, check.text),
                )
                .into());
            }
        }
        Ok(Turn::Unchanged)
    }
}

impl Inheritance {
    /// A written value has one expiry, so it would keep some elements too long, or lose the others.
    fn refuse_mixed_expiries(&self, action: &Action, row: &RowWrite) -> Result<(), Error> {
        let cells = Vec::from_iter(action.values(row).filter(|cell| self.read.contains(&cell.column)));
        if cells.array_windows().any(|[one, next]| one.column == next.column && one.expiry != next.expiry) {
            let message =
                "the elements of a value that the job reads expire at different times; give the job USING TTL";
            return Err(Error::invalid(At::NOWHERE, message));
        }
        Ok(())
    }

    fn expiries(&self, action: &Action, key: &Key, name: &[u8], working_set: &WorkingSet) -> Result<Expiries, Error> {
        self.refuse_mixed_expiries(action, &working_set.row(key, name)?)?;
        if action.has_statics {
            self.refuse_mixed_expiries(action, &working_set.row(key, SOLE_ENTRY)?)?;
        }
        let outline = |name| working_set.cells(key, name, &Selection::default(), true);
        let row = outline(name)?;
        let statics = if action.has_statics { outline(SOLE_ENTRY)? } else { RowWrite::default() };
        let marker = row.live.then_some(row.live_expiry.unwrap_or(u64::MAX));
        let row_end = end_of(action.values(&row)).max(marker).unwrap_or(u64::MAX);
        let column_end =
            |id: &u16| end_of(action.values(&row).chain(action.values(&statics)).filter(|cell| cell.column == *id));
        let ends = self
            .sources
            .iter()
            .filter_map(|(written, read)| Some((*written, read.iter().filter_map(column_end).min()?)));
        Ok(Expiries {
            row: (row_end != u64::MAX).then_some(row_end),
            columns: ends.filter(|(_, end)| *end < row_end).collect(),
            keeps_default: self.keeps_default,
        })
    }
}
