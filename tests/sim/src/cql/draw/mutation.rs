//! Generates INSERT, UPDATE and DELETE.

use super::Draw;
use crate::cql::reference::PartitionId;
use crate::cql::table::{Role, draw_key};
use crate::cql::value::{Given, Type, Value};

/// The number of attempts to generate a statement that assigns no cell of an earlier one.
const TRIES: usize = 4;

impl Draw<'_> {
    /// An INSERT of an initial row with a random subset of the columns, or an increment.
    pub(super) fn first_row(&mut self, place: &PartitionId) {
        let row = self.row(self.table(place));
        if self.table(place).has_counters {
            let columns: Vec<usize> = self.table(place).of_role(Role::Regular).take(1).collect();
            self.assignments(place, &columns);
            self.emit(" WHERE ");
            self.partition(place);
            return self.clustering(place, &row);
        }
        let columns: Vec<usize> = self.table(place).of_role(Role::Static).collect();
        let columns = if self.percent(60) { columns } else { Vec::new() };
        let regular: Vec<usize> = self.table(place).of_role(Role::Regular).filter(|_| self.rng.percent(70)).collect();
        self.insert(place, Some(&row), &[columns, regular].concat());
    }

    pub(super) fn plain_mutation(&mut self) {
        if !self.mutation() {
            let place = self.place();
            self.delete_partition_or_row(&place);
        }
    }

    /// Appends an INSERT, UPDATE or DELETE that does not conflict with the earlier ones; `false` if all attempts fail.
    pub(super) fn mutation(&mut self) -> bool {
        for _ in 0..TRIES {
            let (text, binds) = (self.text.len(), self.binds.len());
            let taken = self.taken.clone();
            let place = self.place();
            let fits = match self.rng.index(10) {
                0..3 if !self.table(&place).has_counters => self.drawn_insert(&place),
                0..8 => self.update(&place),
                _ => self.delete(&place),
            };
            if fits {
                return true;
            }
            self.text.truncate(text);
            self.binds.truncate(binds);
            self.taken = taken;
        }
        false
    }

    /// Records that `column` of `rows` is assigned; `false` if another statement already assigns it.
    fn take(&mut self, place: &PartitionId, rows: &[Vec<Value>], column: usize) -> bool {
        // Increments add up in any order.
        if self.table(place).has_counters {
            return true;
        }
        let is_static = self.table(place).columns[column].role == Role::Static;
        let of_statics = [Vec::new()];
        let rows = if is_static { &of_statics[..] } else { rows };
        let mut rows: Vec<&Vec<Value>> = rows.iter().collect();
        rows.sort();
        rows.dedup();
        // The static row shares the empty key with the row of a table without clustering columns; the column tells them
        // apart.
        rows.into_iter().all(|row| self.taken.insert((place.clone(), row.clone(), column)))
    }

    /// At least `at_least` distinct random columns of `roles`, if the table has that many.
    pub(super) fn some_columns(&mut self, place: &PartitionId, roles: &[Role], at_least: usize) -> Vec<usize> {
        let table = self.table(place);
        let mut all: Vec<usize> =
            (0..table.columns.len()).filter(|at| roles.contains(&table.columns[*at].role)).collect();
        let count = (at_least + self.rng.index(3)).min(all.len());
        let mut some = Vec::new();
        while some.len() < count {
            some.push(all.swap_remove(self.rng.index(all.len())));
        }
        some
    }

    fn drawn_insert(&mut self, place: &PartitionId) -> bool {
        let row = self.row(self.table(place));
        let has_statics = self.table(place).of_role(Role::Static).next().is_some();
        let (row, columns) = if has_statics && self.percent(15) {
            (None, self.some_columns(place, &[Role::Static], 1))
        } else {
            (Some(row), self.some_columns(place, &[Role::Static, Role::Regular], 0))
        };
        let rows = [row.clone().unwrap_or_default()];
        if !columns.iter().all(|column| self.take(place, &rows, *column)) {
            return false;
        }
        self.insert(place, row.as_deref(), &columns);
        true
    }

    pub(super) fn insert(&mut self, place: &PartitionId, row: Option<&[Value]>, columns: &[usize]) {
        let table = self.table(place);
        let mut named: Vec<(usize, Option<Value>)> = Vec::new();
        named.extend(table.of_role(Role::Partition).zip(place.1.iter().cloned().map(Some)));
        named.extend(table.of_role(Role::Clustering).zip(row.unwrap_or_default().iter().cloned().map(Some)));
        named.extend(columns.iter().map(|column| (*column, None)));
        let names: Vec<&str> = named.iter().map(|(at, _)| table.columns[*at].name.as_str()).collect();
        self.emit(&format!("INSERT INTO {} ({}) VALUES (", table.name, names.join(", ")));
        for (nth, (at, value)) in named.into_iter().enumerate() {
            if nth > 0 {
                self.emit(", ");
            }
            match value {
                Some(value) => self.value(value),
                None => self.new_value(&table.columns[at].ty),
            }
        }
        self.emit(")");
        if self.is_conditional {
            self.emit(" IF NOT EXISTS");
        }
        self.using(" USING TIMESTAMP ");
    }

    /// A constant, a reference, null, or a marker that is left unset.
    pub(super) fn new_value(&mut self, ty: &Type) {
        if self.percent(35)
            && let Some(reference) = self.reference_to(ty)
        {
            return self.emit(&reference);
        }
        if self.percent(10) {
            return self.term(Given::Null);
        }
        if self.marker_percent > 0 && self.percent(5) {
            return self.term(Given::NotSet);
        }
        self.drawn_value(ty);
    }

    pub(super) fn update(&mut self, place: &PartitionId) -> bool {
        let table = self.table(place);
        let has_statics = table.of_role(Role::Static).next().is_some();
        let is_static_only = has_statics && self.percent(25);
        let roles: &[Role] = if is_static_only { &[Role::Static] } else { &[Role::Static, Role::Regular] };
        let columns = self.some_columns(place, roles, 1);
        let row = self.row(table);
        let others = self.other_rows(place);
        let start = &row[..row.len().saturating_sub(1)];
        let mut rows: Vec<Vec<Value>> =
            others.iter().map(|value| [start, std::slice::from_ref(value)].concat()).collect();
        if rows.is_empty() {
            rows.push(row.clone());
        }
        let mut places = vec![place.clone()];
        if !self.is_conditional && self.percent(30) {
            places = Some(self.alike(place)).filter(|alike| !alike.is_empty()).unwrap_or(places);
        }
        if !places.iter().all(|place| columns.iter().all(|column| self.take(place, &rows, *column))) {
            return false;
        }
        self.assignments(place, &columns);
        self.emit(" WHERE ");
        match &places[..] {
            [only] => self.partition(only),
            several => self.partitions(several),
        }
        if is_static_only && self.percent(70) {
            if self.is_conditional {
                self.tests(place, &[Role::Static]);
            }
            return true;
        }
        match table.of_role(Role::Clustering).last().filter(|_| !others.is_empty()) {
            Some(last) => {
                self.clustering(place, start);
                self.emit(&format!(" AND {} IN (", table.columns[last].name));
                self.listed(others);
                self.emit(")");
            }
            None => self.clustering(place, &row),
        }
        self.row_condition(place);
        true
    }

    /// Values for an IN on the last clustering column; usually empty, which means no IN.
    fn other_rows(&mut self, place: &PartitionId) -> Vec<Value> {
        let table = self.table(place);
        match table.of_role(Role::Clustering).last() {
            Some(last) if !self.is_conditional && self.percent(12) => {
                (0..2 + self.rng.index(2)).map(|_| draw_key(self.rng, &table.columns[last].ty)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// `UPDATE … SET …`
    fn assignments(&mut self, place: &PartitionId, columns: &[usize]) {
        let table = self.table(place);
        self.emit(&format!("UPDATE {}", table.name));
        if !table.has_counters {
            self.using(" USING TIMESTAMP ");
        }
        self.emit(" SET ");
        for (nth, column) in columns.iter().enumerate() {
            if nth > 0 {
                self.emit(", ");
            }
            let column = &table.columns[*column];
            if table.has_counters { self.increment(column) } else { self.assignment(column) }
        }
    }

    fn delete(&mut self, place: &PartitionId) -> bool {
        let table = self.table(place);
        if self.percent(35) {
            self.delete_partition_or_row(place);
            return true;
        }
        if table.has_clustering() && self.percent(40) {
            self.emit(&format!("DELETE FROM {} WHERE ", table.name));
            self.partition(place);
            self.some_rows(place);
            return true;
        }
        let row = self.row(table);
        let columns = self.some_columns(place, &[Role::Static, Role::Regular], 1);
        if !columns.iter().all(|column| self.take(place, std::slice::from_ref(&row), *column)) {
            return false;
        }
        self.emit("DELETE ");
        for (nth, column) in columns.iter().enumerate() {
            if nth > 0 {
                self.emit(", ");
            }
            self.deleted_column(&table.columns[*column]);
        }
        self.emit(&format!(" FROM {} WHERE ", table.name));
        self.partition(place);
        self.clustering(place, &row);
        true
    }

    pub(super) fn delete_partition_or_row(&mut self, place: &PartitionId) {
        let table = self.table(place);

        self.emit(&format!("DELETE FROM {} WHERE ", table.name));
        self.partition(place);
        if self.percent(70) {
            let row = self.row(table);
            self.clustering(place, &row);
        }
    }
}
