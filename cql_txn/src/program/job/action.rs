//! What a batch of a job does with each of its rows.

use super::Answer;
use crate::check::{Check, Pattern};
use crate::program::fetch::Rows;
use crate::program::maintain::Maintenance;
use crate::program::working_set::WorkingSet;
use crate::program::{Statement, ViewsAndImages, damaged};
use crate::row::{CellWrite, Depth, RowWrite, Selection, Write, clustering_of};
use crate::semantics::size::Failure;
use crate::semantics::step::{EachRow, Expiries};
use cql_schema::{Column, ColumnKind, Table};
use cql_value::encoding::Reader;
use cql_value::error::{At, Error};
use cql_value::partition_component;
use protocol::{Bytes, Key, SOLE_ENTRY};
use serde::{Deserialize, Serialize};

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
    views_and_images: &'w ViewsAndImages,
    statement: Option<EachRow<'w>>,
    /// One for each constraint.
    patterns: Vec<Pattern>,
    /// Whether the rows decide which other partitions the batch writes. One row's writes may then concern the next.
    leads_elsewhere: bool,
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
        partitions: &[(Key, Rows)],
        views_and_images: &ViewsAndImages,
        working_set: &mut WorkingSet,
        answer: &mut Answer,
    ) -> Result<(), Failure> {
        let Some(walked) = partitions.first().map(|(key, _)| key.table) else { return Ok(()) };
        let statement = self.statement().map(|statement| EachRow::of(statement).ok_or_else(damaged)).transpose()?;
        let mut selection = statement.as_ref().map(|statement| statement.selection.clone()).unwrap_or_default();
        let mut patterns = Vec::new();
        if let Kind::Check(column, checks) = &self.kind {
            selection.add(column.id, Depth::WHOLE);
            patterns.resize(checks.len(), Pattern::default());
        }
        if views_and_images.of_table(walked).is_some() {
            selection.extend(&working_set.deciding(walked));
        }
        let leads_elsewhere = views_and_images.views().next().is_some()
            || views_and_images.generations().any(|(written, _)| written != walked);
        let mut walking = Walking { action: self, views_and_images, statement, patterns, leads_elsewhere };
        for (key, rows) in partitions {
            if self.has_statics {
                working_set.need_row(key, &Bytes::copy_of(SOLE_ENTRY), &selection, leads_elsewhere);
            }
            // A guess goes on, to ask for the other partitions too.
            let Some((names, last)) = working_set.walk(key, rows, &selection, leads_elsewhere) else { continue };
            answer.widest = answer.widest.max(names.len() as u32);
            for name in &names {
                answer.bytes += working_set.bytes_of(key, name);
                let turn = match walking.turn(key, name, working_set) {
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

impl Walking<'_> {
    fn turn(&mut self, key: &Key, name: &Bytes, working_set: &mut WorkingSet) -> Result<Turn, Failure> {
        let writes = match &self.action.kind {
            Kind::Check(column, checks) => return self.check(column, checks, key, name, working_set),
            Kind::Write(..) if self.action.is_static(name) => return Ok(Turn::Absent),
            Kind::Write(_, inheritance) => {
                let statement = self.statement.as_mut().expect("it was decoded");
                match statement.test(key, clustering_of(name).ok_or_else(damaged)?, working_set)? {
                    Some(true) => {}
                    Some(false) => return Ok(Turn::Unchanged),
                    None => return Ok(Turn::Absent),
                }
                let expiries =
                    inheritance.as_ref().map(|of| of.expiries(self.action, key, name, working_set)).transpose()?;
                let writes = statement.writes(expiries, self.views_and_images, working_set)?;
                if writes.is_empty() {
                    return Ok(Turn::Unchanged);
                }
                writes
            }
            Kind::Erase => {
                let stored = working_set.cells(key, name, &Selection::default(), true)?;
                let mut columns = Vec::from_iter(stored.cells.iter().map(|cell| cell.column));
                columns.dedup();
                columns.retain(|column| self.action.dropped.binary_search(column).is_ok());
                if columns.is_empty() {
                    return Ok(Turn::Unchanged);
                }
                let cells = columns.into_iter().map(|column| CellWrite { column, ..CellWrite::default() }).collect();
                let row = RowWrite { clustering: stored.clustering, cells, ..RowWrite::default() };
                vec![(key.clone(), Write { rows: vec![row], ..Write::default() }.encode(crate::PLAN_VERSION_2).into())]
            }
        };
        Maintenance::new(self.views_and_images, working_set, self.leads_elsewhere)
            .apply(writes, self.action.statement())?;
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
