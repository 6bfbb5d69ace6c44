//! The statements that give the target a record of the source.
//!
//! They have the source's timestamps and expiries, so they lose to whatever the application has written or deleted
//! since, and repeating them changes nothing. Three things need more than that:
//!
//! - CQL does not show whether INSERT has made a row, which then outlives its values. The row's marker gets the stamp of
//!   its oldest cell.
//! - CQL does not show the position keys of list elements, so a second copy of an element would be a second element.
//!   The statements first remove the target's elements with the same values, and then prepend the source's, which puts
//!   them before any that the application has appended since.
//! - A counter has no timestamp. A transaction sets it to the source's value.

use super::layout::Layout;
use super::record::{Cell, Key, Record, Stamp, collection};
use super::untimed;
use crate::catalog::quoted;
use client::{Value, bigint};
use cql_txn::Type;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The bytes of values in a statement or request, unless one value is larger.
const BYTES_MAX: usize = 256 << 10;
/// The columns, fields or elements in a statement.
const CELLS_MAX: usize = 1000;
/// The bound values in a request.
const VALUES_MAX: usize = 4000;
/// The statements that remove the elements of one list. Each searches the whole list.
const REMOVALS_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Statement {
    pub(crate) text: String,
    pub(crate) values: Vec<Value>,
}

/// The statements for a record that was read at `now`, in microseconds. The `target`'s row matters only to a list whose
/// write times the source does not show.
pub(crate) fn copy(layout: &Layout, record: &Record, target: Option<&Record>, now: i64) -> Vec<Statement> {
    // A marker without a known write time must lose to every deletion of the application.
    let mut writer = Writer::new(layout, &record.key, Some(record), now, 0);
    if layout.has_counters() || record.cells.iter().all(|cell| cell.stamp.is_some()) {
        writer.write(&Vec::from_iter(&record.cells), true);
    } else {
        let dated = untimed::date(layout, record, target, now);
        writer.delete_cells(&dated.outdated);
        writer.write(&Vec::from_iter(&dated.cells), true);
    }
    writer.statements
}

/// Joins statements on one partition into few requests, which must be sent in order. After a failure, all must be sent
/// again, because a later one may add list elements that an earlier one removes.
pub(crate) fn requests(layout: &Layout, statements: Vec<Statement>) -> Vec<Statement> {
    if layout.has_counters() {
        return statements;
    }
    let weight =
        |statement: &Statement| (statement.values.len(), statement.values.iter().flatten().map(Vec::len).sum());
    let join = |mut members: Vec<Statement>| {
        if members.len() == 1 {
            return members.remove(0);
        }
        let texts: Vec<&str> = members.iter().map(|member| member.text.as_str()).collect();
        let text = format!("BEGIN UNLOGGED BATCH {}; APPLY BATCH", texts.join("; "));
        Statement { text, values: members.into_iter().flat_map(|member| member.values).collect() }
    };
    pack(statements, VALUES_MAX, weight).into_iter().map(join).collect()
}

/// Divides `items` into runs within `count_max` and [`BYTES_MAX`]. `weight` gives an item's count and bytes.
fn pack<T>(items: impl IntoIterator<Item = T>, count_max: usize, weight: impl Fn(&T) -> (usize, usize)) -> Vec<Vec<T>> {
    let mut runs: Vec<Vec<T>> = Vec::new();
    let mut count = 0;
    let mut bytes = 0;
    for item in items {
        let (own_count, own_bytes) = weight(&item);
        count += own_count;
        bytes += own_bytes;
        match runs.last_mut() {
            Some(run) if count <= count_max && bytes <= BYTES_MAX => run.push(item),
            _ => {
                runs.push(vec![item]);
                count = own_count;
                bytes = own_bytes;
            }
        }
    }
    runs
}

fn chunks<'c>(cells: &[&'c Cell]) -> Vec<Vec<&'c Cell>> {
    pack(cells.iter().copied(), CELLS_MAX, |cell| (1, cell.element.len() + cell.value.len()))
}

fn list_of(cells: &[&Cell]) -> Vec<u8> {
    collection(cells.len(), cells.iter().map(|cell| &cell.value))
}

/// Collects the statements for one key.
pub(super) struct Writer<'w> {
    layout: &'w Layout,
    key: &'w Key,
    /// All cells of the source's record.
    source: &'w [Cell],
    /// The source's cells of NOT NULL columns.
    required: Vec<&'w Cell>,
    /// In microseconds.
    now: i64,
    /// The timestamp for a marker or cell whose own is unknown.
    fallback: i64,
    /// The expiry for such a marker or cell.
    assumed_expiry: Option<i64>,
    /// The latest timestamp of the statements.
    pub(super) newest: i64,
    pub(super) statements: Vec<Statement>,
}

impl<'w> Writer<'w> {
    pub(super) fn new(layout: &'w Layout, key: &'w Key, source: Option<&'w Record>, now: i64, fallback: i64) -> Self {
        let assumed_expiry = untimed::assumed_expiry(layout, source, now);
        let source = source.map_or(&[][..], |record| &record.cells);
        let required = source.iter().filter(|cell| layout.columns[cell.column].is_required).collect();
        Self { layout, key, source, required, now, fallback, assumed_expiry, newest: i64::MIN, statements: Vec::new() }
    }

    /// Writes `cells`, which include either all elements of a list or none. `is_whole` also creates the row.
    pub(super) fn write(&mut self, cells: &[&Cell], is_whole: bool) {
        if self.layout.has_counters() {
            return self.set_counters(cells);
        }
        let mut plain: BTreeMap<Stamp, Vec<&Cell>> = BTreeMap::new();
        let mut columns: Vec<&[&Cell]> = Vec::new();
        for column in cells.chunk_by(|one, next| one.column == next.column) {
            match self.type_of(column[0]).is_open() {
                true => columns.push(column),
                false => plain.entry(self.stamp(column[0])).or_default().push(column[0]),
            }
        }
        if is_whole && self.key.clustering.is_some() && (self.layout.is_inserted || self.source.is_empty()) {
            let stamps = self.source.iter().filter_map(|cell| cell.stamp);
            let oldest = stamps.min_by_key(|stamp| (stamp.timestamp, Reverse(stamp.expiry.unwrap_or(i64::MAX))));
            let stamp = oldest.unwrap_or(self.unknown(self.fallback));
            let mut parts = chunks(&plain.remove(&stamp).unwrap_or_default()).into_iter();
            self.insert(stamp, &parts.next().unwrap_or_default());
            plain.insert(stamp, parts.flatten().collect());
        }
        for (stamp, cells) in plain {
            self.assign(stamp, &cells);
        }
        for column in columns {
            match self.type_of(column[0]) {
                Type::List(_) => self.replace_elements(column),
                _ => self.add_elements(column),
            }
        }
    }

    /// Deletes the target's `cells`, each at its own write time, so that no newer write is lost.
    pub(super) fn delete_cells(&mut self, cells: &[&Cell]) {
        for column in cells.chunk_by(|one, next| one.column == next.column) {
            if matches!(self.type_of(column[0]), Type::List(_)) {
                self.remove_elements(column);
                continue;
            }
            for cell in column {
                let timestamp = self.stamp(cell).timestamp;
                match self.type_of(cell) {
                    Type::Set(_) | Type::Map(_) => {
                        self.delete(&format!("{}[?] ", self.name_of(cell)), Some(&cell.element), timestamp);
                    }
                    _ => self.delete(&format!("{} ", self.name_of(cell)), None, timestamp),
                }
            }
        }
    }

    /// Deletes the target's `row` up to its newest write time.
    pub(super) fn delete_row(&mut self, row: &Record) {
        let newest = row.cells.iter().map(|cell| self.stamp(cell).timestamp).max();
        self.delete("", None, newest.unwrap_or(self.fallback));
    }

    fn type_of(&self, cell: &Cell) -> &'w Type {
        &self.layout.columns[cell.column].ty
    }

    /// The column, with the field if it is a non-frozen user type.
    fn name_of(&self, cell: &Cell) -> String {
        let name = quoted(&self.layout.columns[cell.column].name);
        match self.type_of(cell) {
            Type::User(user) => format!("{name}.{}", quoted(&user.fields[cell.field_number()].0)),
            _ => name,
        }
    }

    fn stamp(&self, cell: &Cell) -> Stamp {
        match (cell.stamp, self.type_of(cell)) {
            (Some(stamp), _) => stamp,
            // A removal must reach the elements that the application has written to both clusters.
            (None, Type::List(_)) => self.unknown(self.now),
            (None, _) => self.unknown(self.fallback),
        }
    }

    fn unknown(&self, timestamp: i64) -> Stamp {
        Stamp { timestamp, expiry: self.assumed_expiry }
    }

    /// The NOT NULL cells that a statement must repeat beside `own`. Each loses to the same cell with its true stamp.
    fn repeated(&self, stamp: Stamp, own: &[&Cell]) -> Vec<&'w Cell> {
        let is_harmless = |cell: &&Cell| self.stamp(cell) == stamp || self.stamp(cell).timestamp > stamp.timestamp;
        let is_missing = |cell: &&Cell| own.iter().all(|own| own.column != cell.column);
        self.required.iter().copied().filter(is_harmless).filter(is_missing).collect()
    }

    fn insert(&mut self, stamp: Stamp, cells: &[&Cell]) {
        let mut values = self.key.values();
        let mut names: Vec<String> =
            self.layout.columns[..values.len()].iter().map(|column| quoted(&column.name)).collect();
        for cell in cells.iter().copied().chain(self.repeated(stamp, cells)) {
            names.push(self.name_of(cell));
            values.push(Some(cell.value.clone()));
        }
        let markers = vec!["?"; names.len()].join(", ");
        let table = self.layout.quoted_name();
        let text = format!("INSERT INTO {table} ({}) VALUES ({markers}) {USING}", names.join(", "));
        values.extend(using(stamp));
        self.newest = self.newest.max(stamp.timestamp);
        self.statements.push(Statement { text, values });
    }

    /// `assignments` have one marker each, and change the columns of `cells`.
    fn update(&mut self, stamp: Stamp, cells: &[&Cell], mut assignments: Vec<(String, Vec<u8>)>) {
        assignments.extend(self.repeated(stamp, cells).into_iter().map(|cell| self.assignment(cell)));
        let (texts, operands): (Vec<String>, Vec<Vec<u8>>) = assignments.into_iter().unzip();
        let table = self.layout.quoted_name();
        let text =
            format!("UPDATE {table} {USING} SET {} WHERE {}", texts.join(", "), self.layout.restriction(self.key));
        let values = using(stamp).into_iter().chain(operands.into_iter().map(Some)).chain(self.key.values()).collect();
        self.newest = self.newest.max(stamp.timestamp);
        self.statements.push(Statement { text, values });
    }

    fn assignment(&self, cell: &Cell) -> (String, Vec<u8>) {
        (format!("{} = ?", self.name_of(cell)), cell.value.clone())
    }

    /// Sets whole values or fields.
    fn assign(&mut self, stamp: Stamp, cells: &[&Cell]) {
        for chunk in chunks(cells) {
            let assignments = chunk.iter().map(|cell| self.assignment(cell)).collect();
            self.update(stamp, &chunk, assignments);
        }
    }

    /// Writes the elements of one set, map or user type. Assigning it whole would delete the target's older elements.
    fn add_elements(&mut self, cells: &[&Cell]) {
        let mut by_stamp: BTreeMap<Stamp, Vec<&Cell>> = BTreeMap::new();
        for cell in cells {
            by_stamp.entry(self.stamp(cell)).or_default().push(cell);
        }
        let ty = self.type_of(cells[0]);
        let name = self.name_of(cells[0]);
        for (stamp, cells) in by_stamp {
            if matches!(ty, Type::User(_)) {
                self.assign(stamp, &cells);
                continue;
            }
            for chunk in chunks(&cells) {
                let operand = match ty {
                    Type::Map(_) => collection(chunk.len(), chunk.iter().flat_map(|cell| [&cell.element, &cell.value])),
                    _ => collection(chunk.len(), chunk.iter().map(|cell| &cell.element)),
                };
                self.update(stamp, &[], vec![(format!("{name} = {name} + ?"), operand)]);
            }
        }
    }

    fn replace_elements(&mut self, list: &[&Cell]) {
        self.remove_elements(list);
        let name = self.name_of(list[0]);
        // Each statement puts its elements before those of the previous one.
        for run in list.chunk_by(|one, next| one.stamp == next.stamp).rev() {
            for chunk in chunks(run).into_iter().rev() {
                self.update(self.stamp(run[0]), &[], vec![(format!("{name} = ? + {name}"), list_of(&chunk))]);
            }
        }
    }

    /// Removes the elements of a list that have the values of `cells` and are not newer.
    fn remove_elements(&mut self, cells: &[&Cell]) {
        let mut by_time: BTreeMap<i64, Vec<&Cell>> = BTreeMap::new();
        for cell in cells {
            by_time.entry(self.stamp(cell).timestamp).or_default().push(cell);
        }
        let by_time = Vec::from_iter(by_time);
        let name = self.name_of(cells[0]);
        for group in by_time.chunks(by_time.len().div_ceil(REMOVALS_MAX)) {
            let stamp = Stamp { timestamp: group[group.len() - 1].0, expiry: None };
            let cells = group.iter().flat_map(|(_, cells)| cells.iter().copied());
            for chunk in pack(cells, usize::MAX, |cell| (0, 4 + cell.value.len())) {
                // The expiry matters only to the NOT NULL cells that the statement repeats.
                let same_time =
                    self.required.iter().map(|cell| self.stamp(cell)).find(|of| of.timestamp == stamp.timestamp);
                self.update(same_time.unwrap_or(stamp), &[], vec![(format!("{name} = {name} - ?"), list_of(&chunk))]);
            }
        }
    }

    /// `what` is empty for the row, or ends with a space.
    fn delete(&mut self, what: &str, element: Option<&Vec<u8>>, timestamp: i64) {
        let mut values: Vec<Value> = element.cloned().map(Some).into_iter().collect();
        let mut text = format!("DELETE {what}FROM {}", self.layout.quoted_name());
        if !self.layout.has_counters() {
            text += " USING TIMESTAMP ?";
            values.push(bigint(timestamp));
            self.newest = self.newest.max(timestamp);
        }
        text += &format!(" WHERE {}", self.layout.restriction(self.key));
        values.extend(self.key.values());
        self.statements.push(Statement { text, values });
    }

    /// Sets a counter if it still has the `expected` value, so that no update of the application is lost.
    pub(super) fn swap_counter(&mut self, expected: Option<&Cell>, wanted: &Cell) {
        let table = self.layout.quoted_name();
        let row = self.layout.restriction(self.key);
        let name = self.name_of(wanted);
        let condition = if expected.is_some() { "= ?" } else { "IS NULL" };
        let text = format!(
            "BEGIN TRANSACTION LET old = (SELECT {name} FROM {table} WHERE {row} LIMIT 1); \
             IF old.{name} {condition} THEN UPDATE {table} SET {name} += ? WHERE {row}; END IF COMMIT TRANSACTION"
        );
        let count = |cell: &Cell| client::decode_bigint(&cell.value).unwrap_or_default();
        let mut values = self.key.values();
        values.extend(expected.map(|cell| Some(cell.value.clone())));
        values.push(bigint(count(wanted).wrapping_sub(expected.map_or(0, count))));
        values.extend(self.key.values());
        self.statements.push(Statement { text, values });
    }

    /// Adds the source's values and subtracts the stored ones.
    fn set_counters(&mut self, cells: &[&Cell]) {
        let table = self.layout.quoted_name();
        let row = self.layout.restriction(self.key);
        // The key is repeated for each counter, and the values of a request are limited.
        for cells in cells.chunks(100) {
            let names: Vec<String> = cells.iter().map(|cell| self.name_of(cell)).collect();
            let mut text =
                format!("BEGIN TRANSACTION LET old = (SELECT {} FROM {table} WHERE {row} LIMIT 1);", names.join(", "));
            let mut values = self.key.values();
            for (name, cell) in names.iter().zip(cells) {
                text += &format!(" UPDATE {table} SET {name} += ? WHERE {row};");
                text += &format!(
                    " IF old.{name} IS NOT NULL THEN UPDATE {table} SET {name} -= old.{name} WHERE {row}; END IF"
                );
                values.push(Some(cell.value.clone()));
                values.extend(self.key.values());
                values.extend(self.key.values());
            }
            self.statements.push(Statement { text: text + " COMMIT TRANSACTION", values });
        }
    }
}

const USING: &str = "USING TIMESTAMP ? AND EXPIRY ?";

/// An expiry of zero also overrides the table's default TTL.
fn using(stamp: Stamp) -> [Value; 2] {
    [bigint(stamp.timestamp), bigint(stamp.expiry.unwrap_or(0))]
}
