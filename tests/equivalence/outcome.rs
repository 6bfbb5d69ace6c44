//! What a statement has answered, in a form that is equal on all paths.

use super::coverage::Proof;
use super::times::Start;
use crate::e2e::conformance::value::{parts, show};
use client::{Column, ColumnType, ErrorCode, Row, Rows, decode_bigint, decode_int};
use cql_value::Type;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Time {
    Null,
    /// A write time that a statement has given, or a TTL that none explains.
    Exactly(i64),
    /// A write time from a clock, with the number of earlier such times in its row.
    Present(usize),
    Ttl(i64),
    Expiry(i64),
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Cell {
    Value(Option<Vec<u8>>),
    /// The column `id`, less that of the run's first partition.
    Partition(Option<i64>),
    Times(Times),
}

/// The result of `writetime()` or `ttl()`, with an item for each element.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Times(Vec<Time>);

#[derive(Clone)]
pub(super) enum Outcome {
    Done,
    Rows(Arc<[Column]>, Vec<Vec<Cell>>),
    Refused(ErrorCode, String),
}

/// What is needed to read the ids and times of a result.
#[derive(Clone, Copy)]
pub(super) struct Context {
    pub(super) start: Start,
    /// The second in which the request was sent.
    pub(super) sent: i64,
    pub(super) id: i64,
}

/// A number, or the numbers of a list.
fn numbers(kind: &ColumnType, raw: Option<&[u8]>) -> Vec<Option<i64>> {
    let number = |raw: &[u8]| decode_bigint(raw).or_else(|_| decode_int(raw).map(i64::from)).expect("an integer");
    match raw {
        Some(raw) if matches!(kind, ColumnType::List(_)) => {
            parts(kind, raw).expect("a list").into_iter().map(|(_, item)| item.map(number)).collect()
        }
        _ => vec![raw.map(number)],
    }
}

fn cells(columns: &[Column], row: Row<'_>, context: Context) -> Vec<Cell> {
    let mut present = BTreeSet::new();
    for (position, column) in columns.iter().enumerate().filter(|(_, column)| column.name.starts_with("writetime(")) {
        let times = numbers(&column.kind, row.bytes(position)).into_iter().flatten();
        present.extend(times.filter(|time| context.start.is_present(*time)));
    }
    let write_time = |time: i64| match present.contains(&time) {
        true => Time::Present(present.range(..time).count()),
        false => Time::Exactly(time),
    };
    let life = |ttl: i64| {
        let expiry = Start::expiry_of(ttl, context.sent).map(Time::Expiry);
        expiry.or_else(|| context.start.ttl_of(ttl).map(Time::Ttl)).unwrap_or(Time::Exactly(ttl))
    };
    let cell = |(position, Column { name, kind, .. }): (usize, &Column)| {
        let raw = row.bytes(position);
        let times = |time: &dyn Fn(i64) -> Time| {
            Cell::Times(Times(numbers(kind, raw).into_iter().map(|item| item.map_or(Time::Null, time)).collect()))
        };
        match name.as_str() {
            // Only some paths write it, and a failed IF NOT EXISTS returns it.
            super::views::UNIQUE | super::views::TENANT | super::views::LOGIN => Cell::Value(None),
            "id" => Cell::Partition(numbers(kind, raw)[0].map(|id| id - context.id)),
            _ if name.starts_with("writetime(") => times(&write_time),
            _ if name.starts_with("ttl(") => times(&life),
            _ => Cell::Value(raw.map(Vec::from)),
        }
    };
    columns.iter().enumerate().map(cell).collect()
}

/// Bytes that are equal for values that differ only in the scales of decimals that are part of a key.
fn without_scale(kind: &ColumnType, raw: &[u8], is_key: bool) -> Vec<u8> {
    if *kind == ColumnType::Decimal && is_key && !raw.is_empty() {
        return Type::Set(Box::new(Type::Decimal)).key_path(raw).expect("a set has paths");
    }
    let Some(parts) = parts(kind, raw) else { return raw.to_vec() };
    let mut bytes = Vec::new();
    for (position, (part_kind, part)) in parts.into_iter().enumerate() {
        let is_element = match kind {
            ColumnType::Set(_) => true,
            ColumnType::Map(..) => position % 2 == 0,
            _ => false,
        };
        let part = part.map(|part| without_scale(part_kind, part, is_key || is_element));
        bytes.extend(format!("{part:?}").bytes());
    }
    bytes
}

impl Cell {
    fn without_order(&self) -> Self {
        let Self::Times(Times(times)) = self else { return self.clone() };
        let unordered = |time: &Time| if matches!(time, Time::Present(_)) { Time::Present(0) } else { *time };
        Self::Times(Times(times.iter().map(unordered).collect()))
    }
}

impl Outcome {
    pub(super) fn of_pages(pages: &[Rows], context: Context) -> Self {
        let Some(columns) = pages.first().map(Rows::columns) else { return Self::Done };
        let rows = pages.iter().flat_map(Rows::iter).map(|row| cells(columns, row, context));
        Self::Rows(Arc::clone(columns), rows.collect())
    }

    /// Drops the rows that a scan has found in other partitions than the run's first.
    pub(super) fn keep_first_partition(&mut self) {
        if let Self::Rows(_, rows) = self {
            rows.retain(|row| row[0] == Cell::Partition(Some(0)));
        }
    }

    /// The outcome without the scales of the decimals in clustering values, set elements and map keys.
    pub(super) fn without_scales(&self) -> Self {
        let Self::Rows(columns, rows) = self else { return self.clone() };
        let mut rows = rows.clone();
        for row in &mut rows {
            for (Column { name, kind, .. }, cell) in columns.iter().zip(row) {
                if let Cell::Value(Some(raw)) = cell {
                    *raw = without_scale(kind, raw, name.starts_with('c'));
                }
            }
        }
        Self::Rows(Arc::clone(columns), rows)
    }

    /// The outcome without the columns of `writetime()` and `ttl()`.
    pub(super) fn without_times(&self) -> Self {
        let Self::Rows(columns, rows) = self else { return self.clone() };
        let is_value = |column: &&Column| !column.name.starts_with("writetime(") && !column.name.starts_with("ttl(");
        let values = |row: &Vec<Cell>| row.iter().filter(|cell| !matches!(cell, Cell::Times(_))).cloned().collect();
        Self::Rows(columns.iter().filter(is_value).cloned().collect(), rows.iter().map(values).collect())
    }

    pub(super) fn rows(&self) -> &[Vec<Cell>] {
        if let Self::Rows(_, rows) = self { rows } else { &[] }
    }

    pub(super) fn has_rows(&self) -> bool {
        matches!(self, Self::Rows(_, rows) if !rows.is_empty())
    }

    pub(super) fn is_refused(&self) -> bool {
        matches!(self, Self::Refused(..))
    }

    /// The proof that it gives, if a strict table has refused the statement.
    pub(super) fn strict_failure(&self) -> Option<Proof> {
        match self {
            Self::Refused(_, message) if message.contains("overflow in ") => Some(Proof::StrictOverflow),
            Self::Refused(_, message) if message.contains("arithmetic on null in ") => Some(Proof::StrictNull),
            _ => None,
        }
    }

    /// Whether it is the result of a write whose condition has held.
    pub(super) fn is_applied(&self) -> bool {
        let Self::Rows(columns, rows) = self else { return false };
        columns[0].name == "[applied]" && *rows == [[Cell::Value(Some(vec![1]))]]
    }

    /// Whether both are equal, perhaps but for the order of the write times that clocks have given. An internal error
    /// equals nothing, and neither does a syntax error, which the generator must not cause.
    pub(super) fn agrees_with(&self, other: &Self, compares_order: bool) -> bool {
        match (self, other) {
            (Self::Done, Self::Done) => true,
            (Self::Refused(ErrorCode::ServerError | ErrorCode::SyntaxError, _), _) => false,
            // A statement may have several strict faults, of which plans of different kinds report different ones.
            (Self::Refused(own_code, _), Self::Refused(other_code, _)) => {
                own_code == other_code && self.strict_failure().is_some() == other.strict_failure().is_some()
            }
            (Self::Rows(own_columns, own), Self::Rows(other_columns, other)) => {
                let names = |columns: &[Column]| Vec::from_iter(columns.iter().map(|column| column.name.clone()));
                let unordered = |rows: &[Vec<Cell>]| Vec::from_iter(rows.iter().flatten().map(Cell::without_order));
                names(own_columns) == names(other_columns)
                    && (own == other || !compares_order && unordered(own) == unordered(other))
            }
            _ => false,
        }
    }
}

/// One line for each row, without the times that are null.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (columns, rows) = match self {
            Self::Done => return writeln!(f, "no result"),
            Self::Refused(code, message) => return writeln!(f, "{code:?}: {message}"),
            Self::Rows(_, rows) if rows.is_empty() => return writeln!(f, "no rows"),
            Self::Rows(columns, rows) => (columns, rows),
        };
        for row in rows {
            let mut shown = Vec::new();
            for (Column { name, kind, .. }, cell) in columns.iter().zip(row) {
                match cell {
                    Cell::Value(Some(raw)) => shown.push(format!("{name} = {}", show(kind, Some(raw)))),
                    Cell::Value(None) => shown.push(format!("{name} = null")),
                    Cell::Partition(Some(offset)) => shown.push(format!("partition {offset}")),
                    Cell::Times(Times(times)) if *times != [Time::Null] => shown.push(format!("{name} = {times:?}")),
                    _ => {}
                }
            }
            writeln!(f, "row: {}", shown.join(", "))?;
        }
        Ok(())
    }
}
