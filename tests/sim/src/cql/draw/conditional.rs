//! Generates statements with IF, and batches.

use super::Draw;
use crate::cql::reference::PartitionId;
use crate::cql::table::Role;
use crate::cql::value::{Given, Value};

impl Draw<'_> {
    /// Sometimes appends USING TIMESTAMP, where it is allowed.
    pub(super) fn using(&mut self, words: &str) {
        if !self.in_transaction && !self.allows_arithmetic && self.percent(15) {
            self.emit(words);
            // Few values, so that ties occur. Some are in the future.
            let time = self.rng.below(8) as i64 + if self.percent(20) { 1 << 62 } else { 0 };
            self.value(Value::Integer(time));
        }
    }

    /// Appends an IF clause if the statement is conditional.
    pub(super) fn row_condition(&mut self, place: &PartitionId) {
        if !self.is_conditional {
            return;
        }
        if self.percent(25) {
            return self.emit(" IF EXISTS");
        }
        let roles: &[Role] = if self.percent(30) { &[Role::Static] } else { &[Role::Static, Role::Regular] };
        self.tests(place, roles);
    }

    /// Appends an IF clause that tests columns of `roles`, or IF EXISTS.
    pub(super) fn tests(&mut self, place: &PartitionId, roles: &[Role]) {
        let columns = self.some_columns(place, roles, 1);
        if columns.is_empty() || self.percent(10) {
            return self.emit(" IF EXISTS");
        }
        for (nth, column) in columns.into_iter().take(2).enumerate() {
            let column = &self.table(place).columns[column];
            self.emit(if nth == 0 { " IF " } else { " AND " });
            self.emit(&column.name);
            if self.percent(30) {
                let comparison = if self.percent(50) { " = " } else { " != " };
                self.emit(comparison);
                self.term(Given::Null);
            } else {
                let comparison = ["=", "!=", "<", "<=", ">", ">="][self.rng.index(6)];
                self.emit(&format!(" {comparison} "));
                self.drawn_value(&column.ty);
            }
        }
    }

    /// An INSERT, UPDATE or DELETE with IF.
    pub(super) fn conditional(&mut self) {
        let place = self.place();
        self.is_conditional = true;
        self.allows_arithmetic = true;
        match self.rng.index(10) {
            0 if self.table(&place).of_role(Role::Static).next().is_some() => {
                let columns = self.some_columns(&place, &[Role::Static], 1);
                self.insert(&place, None, &columns);
            }
            0..4 => {
                let row = self.row(self.table(&place));
                let columns = self.some_columns(&place, &[Role::Static, Role::Regular], 0);
                self.insert(&place, Some(&row), &columns);
            }
            4..8 => drop(self.update(&place)),
            _ => {
                let table = self.table(&place);
                let row = self.row(table);
                self.emit(&format!("DELETE FROM {} WHERE ", table.name));
                self.partition(&place);
                self.clustering(&place, &row);
                self.row_condition(&place);
            }
        }
    }

    /// A batch with IF, on one partition.
    pub(super) fn conditional_batch(&mut self) {
        self.places.truncate(1);
        let place = self.places[0].clone();
        (self.is_conditional, self.allows_arithmetic) = (true, true);
        self.emit("BEGIN BATCH ");
        for nth in 0..2 + self.rng.index(2) {
            self.is_conditional = nth == 0 || self.percent(40);
            let (text, binds, taken) = (self.text.len(), self.binds.len(), self.taken.clone());
            if self.update(&place) {
                self.emit("; ");
            } else {
                self.text.truncate(text);
                self.binds.truncate(binds);
                self.taken = taken;
            }
        }
        self.emit("APPLY BATCH");
    }

    /// A batch of up to four statements without conditions. It writes either counters or other tables.
    pub(super) fn batch(&mut self) {
        let tables = self.tables;
        let has_counters = tables[self.places[0].0].has_counters;
        self.places.retain(|place| tables[place.0].has_counters == has_counters);
        let logged = if has_counters { "BEGIN COUNTER BATCH " } else { "BEGIN BATCH " };
        let head = if self.percent(50) { logged } else { "BEGIN UNLOGGED BATCH " };
        self.emit(head);
        if !has_counters {
            self.using("USING TIMESTAMP ");
        }
        self.emit(" ");
        for _ in 0..1 + self.rng.index(4) {
            // Statements of a batch may write the same cell.
            if self.percent(40) {
                self.taken.clear();
            }
            if self.mutation() {
                let end = if self.percent(70) { "; " } else { " " };
                self.emit(end);
            }
        }
        if !self.text.contains(" INTO ") && !self.text.contains(" WHERE ") {
            let place = self.place();
            self.delete_partition_or_row(&place);
            self.emit(" ");
        }
        self.emit("APPLY BATCH");
    }
}
