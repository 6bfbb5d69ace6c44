//! The reference interpreter: it executes syntax trees one at a time on plain maps.
//!
//! It shares only the parser with `cql_txn`.

mod changes;
mod conditional;
mod rows;
mod select;
mod stored;
mod strict;
mod transaction;
mod validation;
mod views;
mod write;

pub(crate) use rows::PartitionId;
pub(crate) use views::NamedRows;

use super::table::Table;
use super::value::{Given, Type, Value, value_of};
use cql_txn::ast::{
    ColumnSelector, Function, Mutation, Part, RowCondition, Select, Selection, Statement, StatementKind, TableName,
    Using,
};
use rows::{Found, Partitions};
use std::cell::Cell;
use std::collections::BTreeSet;
use stored::Stored;
use strict::Rule;

/// The result that the client must receive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    Void,
    Rows(Vec<Vec<Option<Vec<u8>>>>),
    /// The statement failed during execution and wrote nothing.
    Refused,
}

/// The outcome of a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Replayed {
    pub(crate) answer: Answer,
    /// The number of increments that found a null value.
    pub(crate) dropped: usize,
    /// Whether its conditions held, if it had any.
    pub(crate) condition: Option<bool>,
    /// Whether a condition of a transaction would have the other value if `!=` were true for null.
    pub(crate) relies_on_null: bool,
    /// The numbers of the branches that a transaction has taken.
    pub(crate) branches: Vec<u32>,
    /// Whether a number has wrapped.
    pub(crate) has_wrapped: bool,
    /// Whether it has failed only because a table is strict.
    pub(crate) is_refused_as_strict: bool,
}

impl Replayed {
    pub(crate) fn refused(condition: Option<bool>) -> Self {
        Self {
            answer: Answer::Refused,
            dropped: 0,
            condition,
            relies_on_null: false,
            branches: Vec::new(),
            has_wrapped: false,
            is_refused_as_strict: false,
        }
    }

    /// The number of warnings in the result. All warnings of an overflow count as one.
    pub(crate) fn warnings(&self) -> usize {
        self.dropped + usize::from(self.has_wrapped)
    }
}

/// Why a statement stopped early.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    Refused,
    /// An overflow or arithmetic on null with a strict table.
    Strict,
    /// A key from a reference is null. A read finds no row, and a write is refused.
    NullKey,
    /// The generator produced a construct that the reference does not support.
    Unsupported(&'static str),
}

/// All rows of all tables.
#[derive(Clone, Debug)]
pub(crate) struct Reference<'m> {
    tables: &'m [Table],
    /// The indices of the tables that no name stands for.
    hidden: BTreeSet<usize>,
    stored: Stored,
    /// What reads see of `stored` once all that can expire has done so.
    partitions: Partitions,
    /// Whether an overflow in a condition counts.
    pub(crate) checks_conditions: bool,
}

/// The execution of one statement against the state before it.
struct Run<'r> {
    tables: &'r [Table],
    hidden: &'r BTreeSet<usize>,
    before: &'r Partitions,
    history: &'r Stored,
    binds: &'r [Given],
    /// The execution time in microseconds.
    time: i64,
    lets: Vec<(&'r cql_txn::ast::Let, usize, Option<Found>)>,
    /// In a batch, a deletion also covers the batch's own writes.
    is_batch: bool,
    checks_conditions: bool,
    has_wrapped: Cell<bool>,
}

/// The outcome of a [`Run`]. `after` is the new state, if the statement's writes were applied.
struct Done {
    answer: Answer,
    after: Option<Stored>,
    dropped: usize,
    condition: Option<bool>,
    relies_on_null: bool,
    branches: Vec<u32>,
}

impl<'m> Reference<'m> {
    pub(crate) fn new(tables: &'m [Table]) -> Self {
        Self {
            tables,
            hidden: BTreeSet::new(),
            stored: Stored::default(),
            partitions: Partitions::new(),
            checks_conditions: true,
        }
    }

    fn reader<'r>(&'r self, binds: &'r [Given]) -> Run<'r> {
        let (tables, before, history) = (self.tables, &self.partitions, &self.stored);
        Run {
            tables,
            hidden: &self.hidden,
            before,
            history,
            binds,
            time: 0,
            lets: Vec::new(),
            is_batch: false,
            checks_conditions: self.checks_conditions,
            has_wrapped: Cell::new(false),
        }
    }

    /// Executes `statement` at `time`. Fails if the reference does not support it.
    pub(crate) fn run(&mut self, statement: &Statement, binds: &[Given], time: i64) -> Result<Replayed, &'static str> {
        let is_batch = matches!(statement.kind, StatementKind::Batch(_));
        let unexpired = self.stored.has_expired(i64::MAX).then(|| self.stored.visible(self.tables, time));
        let mut run =
            Run { time, is_batch, before: unexpired.as_ref().unwrap_or(&self.partitions), ..self.reader(binds) };
        let done = run.statement(&statement.kind);
        let has_wrapped = run.has_wrapped.get();
        match done {
            Ok(Done { answer, after, dropped, condition, relies_on_null, branches }) => {
                if let Some(after) = after {
                    (self.partitions, self.stored) = (after.visible(self.tables, i64::MAX), after);
                }
                Ok(Replayed {
                    answer,
                    dropped,
                    condition,
                    relies_on_null,
                    branches,
                    has_wrapped,
                    is_refused_as_strict: false,
                })
            }
            Err(Stop::Refused | Stop::NullKey) => Ok(Replayed::refused(Some(true))),
            Err(Stop::Strict) => Ok(Replayed { is_refused_as_strict: true, ..Replayed::refused(Some(true)) }),
            Err(Stop::Unsupported(what)) => Err(what),
        }
    }

    /// Whether a drawn statement breaks one of the rules in [`validation`].
    pub(crate) fn refuses(&self, statement: &Statement, binds: &[Given]) -> bool {
        self.reader(binds).validate(&statement.kind) == Err(Stop::Refused)
    }

    /// The result of `SELECT *` on a partition.
    pub(crate) fn shown(&self, place: &PartitionId) -> Vec<Vec<Option<Vec<u8>>>> {
        let run = self.reader(&[]);
        let of = select::Where::of_partition(place.1.clone());
        let table = &self.tables[place.0];
        let row = |row: &Found| (0..table.columns.len()).map(|at| encoded(row.value(table, at))).collect();
        run.found(place.0, &of, false, None).iter().map(row).collect()
    }

    /// The values of a column in the rows of a partition.
    pub(crate) fn values(&self, place: &PartitionId, column: usize) -> Vec<Value> {
        let rows = self.reader(&[]).found(place.0, &select::Where::of_partition(place.1.clone()), false, None);
        rows.iter().filter_map(|row| row.value(&self.tables[place.0], column)).collect()
    }

    /// The partitions that are not empty.
    pub(crate) fn places(&self) -> BTreeSet<PartitionId> {
        self.partitions.keys().cloned().collect()
    }
}

/// The USING and IF clauses of a statement.
fn clauses(mutation: &Mutation) -> (&Using, Option<&RowCondition>) {
    match mutation {
        Mutation::Insert(of) => (&of.using, of.condition.as_ref()),
        Mutation::Update(of) => (&of.using, of.condition.as_ref()),
        Mutation::Delete(of) => (&of.using, of.condition.as_ref()),
    }
}

fn encoded(value: Option<Value>) -> Option<Vec<u8>> {
    value.map(|value| value.encoded())
}

impl<'r> Run<'r> {
    fn statement(&mut self, kind: &'r StatementKind) -> Result<Done, Stop> {
        match kind {
            StatementKind::Transaction(of) => self.transaction(of),
            StatementKind::Select(select) => {
                let answer = Answer::Rows(self.select(select)?);
                Ok(Done {
                    answer,
                    after: None,
                    dropped: 0,
                    condition: None,
                    relies_on_null: false,
                    branches: Vec::new(),
                })
            }
            StatementKind::Mutation(of) => self.plain(std::slice::from_ref(of), None),
            StatementKind::Batch(of) => self.plain(&of.mutations, of.using.timestamp.as_ref()),
            _ => Err(Stop::Unsupported("this kind of statement")),
        }
    }

    fn table(&self, name: &TableName) -> Result<usize, Stop> {
        let is_named = |table: &usize| self.tables[*table].name == name.name.text && !self.hidden.contains(table);
        (0..self.tables.len()).find(is_named).ok_or(Stop::Unsupported("an unknown table"))
    }

    /// The table and rows that a statement writes.
    fn target(&self, mutation: &Mutation) -> Result<(usize, select::Where), Stop> {
        let (name, relations) = match mutation {
            Mutation::Insert(of) => (&of.table, self.inserted(self.table(&of.table)?, of)?.0),
            Mutation::Update(of) => (&of.table, of.relations.clone()),
            Mutation::Delete(of) => (&of.table, of.relations.clone()),
        };
        let table = self.table(name)?;
        if let Some(mut rows) = self.look_up(table, &relations)? {
            return Ok((table, select::Where::of_found(rows.pop())));
        }
        Ok((table, self.restrict(&self.tables[table], &relations)?))
    }

    fn rows_of(&self, select: &Select, is_limited: bool) -> Result<(usize, Vec<Found>), Stop> {
        let table = self.table(&select.table)?;
        if let Some(rows) = self.look_up(table, &select.relations)? {
            return Ok((table, rows));
        }
        let of = match self.restrict(&self.tables[table], &select.relations) {
            Err(Stop::NullKey) => return Ok((table, Vec::new())),
            of => of?,
        };
        let limit = match select.limit.as_ref().filter(|_| is_limited) {
            None => None,
            Some(term) => match value_of(term, &Type::Int, self.binds) {
                Some(Value::Int(limit)) => Some(limit as usize),
                _ => return Err(Stop::Unsupported("this LIMIT")),
            },
        };
        let first = select.clauses.order_by.first();
        let backwards = first.is_some_and(|(name, descends)| {
            let column = self.tables[table].column(&name.text);
            column.is_some_and(|column| self.tables[table].columns[column].descending != *descends)
        });
        Ok((table, self.found(table, &of, backwards, limit)))
    }

    fn select(&self, select: &Select) -> Result<Vec<Vec<Option<Vec<u8>>>>, Stop> {
        let Selection::Columns(columns) = &select.selection else {
            let (table, rows) = self.rows_of(select, true)?;
            let table = &self.tables[table];
            let row = |row: &Found| (0..table.columns.len()).map(|at| encoded(row.value(table, at))).collect();
            return Ok(rows.iter().map(row).collect());
        };
        let columns: Option<Vec<_>> = columns.iter().map(|of| of.term.as_column_selector()).collect();
        let columns = columns.ok_or(Stop::Unsupported("this selector"))?;
        let is_one = columns.iter().any(|of| {
            of.function.is_some_and(|function| !matches!(function, Function::WriteTime | Function::MaxWriteTime))
        });
        let (table, rows) = self.rows_of(select, !is_one)?;
        let table = &self.tables[table];
        if is_one {
            return Ok(vec![columns.iter().map(|of| self.aggregated(table, &rows, of)).collect::<Result<_, _>>()?]);
        }
        let row = |row: &Found| columns.iter().map(|of| self.selected(table, row, of)).collect::<Result<_, _>>();
        rows.iter().map(row).collect()
    }

    fn selected(&self, table: &Table, row: &Found, of: &ColumnSelector) -> Result<Option<Vec<u8>>, Stop> {
        let column = table.column(&of.column.text).ok_or(Stop::Unsupported("an unknown column"))?;
        match of.function {
            None => Ok(encoded(self.part(row.value(table, column), &table.columns[column].ty, of.part.as_ref())?)),
            Some(Function::WriteTime | Function::MaxWriteTime) => {
                Ok(row.time(column).map(|time| time.to_be_bytes().to_vec()))
            }
            Some(_) => Err(Stop::Unsupported("this function")),
        }
    }

    /// Aggregates `rows` into one value. A plain column gives its value in the first row.
    fn aggregated(&self, table: &Table, rows: &[Found], of: &ColumnSelector) -> Result<Option<Vec<u8>>, Stop> {
        let count = |count: usize| Ok(Some((count as i64).to_be_bytes().to_vec()));
        if of.column.text == "*" {
            return count(rows.len());
        }
        let column = table.column(&of.column.text).ok_or(Stop::Unsupported("an unknown column"))?;
        let values = rows.iter().filter_map(|row| row.value(table, column));
        match of.function {
            Some(Function::Count) => count(values.count()),
            Some(Function::Sum) => {
                let total = values.map(|value| strict::number(&value)).sum::<Result<i128, _>>()?;
                Ok(encoded(Some(self.fitted(total, &table.columns[column].ty, Rule::Fail)?)))
            }
            Some(Function::Min) => Ok(encoded(values.min())),
            Some(Function::Max) => Ok(encoded(values.max())),
            None => rows.first().map_or(Ok(None), |row| self.selected(table, row, of)),
            Some(_) => Err(Stop::Unsupported("this function")),
        }
    }

    /// An element of a value of type `ty`, or the whole of it.
    fn part(&self, value: Option<Value>, ty: &Type, part: Option<&Part>) -> Result<Option<Value>, Stop> {
        match (part, ty.element()) {
            (None, _) => Ok(value),
            (Some(Part::Element(term)), Some((_, key))) => match value_of(term, key, self.binds) {
                Some(key) => Ok(value.and_then(|value| value.element(&key))),
                None => Err(Stop::Unsupported("this index")),
            },
            _ => Err(Stop::Unsupported("a part of a column that is not a collection")),
        }
    }
}
