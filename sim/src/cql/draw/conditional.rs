//! Statements of their own with IF, and batches.

use super::Draw;
use crate::cql::reference::Place;
use crate::cql::table::Role;
use crate::cql::value::{Given, Value};

impl Draw<'_> {
    /// What `writetime()` shall show, if the client chooses it.
    pub(super) fn using(&mut self, words: &str) {
        if !self.in_transaction && !self.may_count && self.percent(15) {
            self.say(words);
            let time = self.rng.below(1 << 40) as i64;
            self.value(Value::Integer(time));
        }
    }

    /// The IF of a statement of its own.
    pub(super) fn row_condition(&mut self, place: &Place) {
        if !self.is_conditional {
            return;
        }
        if self.percent(25) {
            return self.say(" IF EXISTS");
        }
        let roles: &[Role] = if self.percent(30) { &[Role::Static] } else { &[Role::Static, Role::Regular] };
        self.tests(place, roles);
    }

    /// IF with tests of columns of `roles`.
    pub(super) fn tests(&mut self, place: &Place, roles: &[Role]) {
        let columns = self.some_columns(place, roles, 1);
        if columns.is_empty() || self.percent(10) {
            return self.say(" IF EXISTS");
        }
        for (nth, column) in columns.into_iter().take(2).enumerate() {
            let column = &self.table(place).columns[column];
            self.say(if nth == 0 { " IF " } else { " AND " });
            self.say(&column.name);
            if self.percent(30) {
                let comparison = if self.percent(50) { " = " } else { " != " };
                self.say(comparison);
                self.term(Given::Null);
            } else {
                let comparison = ["=", "!=", "<", "<=", ">", ">="][self.rng.index(6)];
                self.say(&format!(" {comparison} "));
                self.drawn_value(&column.ty);
            }
        }
    }

    /// An INSERT, UPDATE or DELETE with IF.
    pub(super) fn conditional(&mut self) {
        let place = self.place();
        self.is_conditional = true;
        self.may_count = true;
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
                self.say(&format!("DELETE FROM {} WHERE ", table.name));
                self.partition(&place);
                self.clustering(&place, &row);
                self.row_condition(&place);
            }
        }
    }

    /// A batch with IF stays within one partition.
    pub(super) fn conditional_batch(&mut self) {
        self.places.truncate(1);
        let place = self.places[0].clone();
        (self.is_conditional, self.may_count) = (true, true);
        self.say("BEGIN BATCH ");
        for nth in 0..2 + self.rng.index(2) {
            self.is_conditional = nth == 0 || self.percent(40);
            let (text, binds, taken) = (self.text.len(), self.binds.len(), self.taken.clone());
            if self.update(&place) {
                self.say("; ");
            } else {
                self.text.truncate(text);
                self.binds.truncate(binds);
                self.taken = taken;
            }
        }
        self.say("APPLY BATCH");
    }

    /// A few statements as one, without a transaction around them.
    pub(super) fn batch(&mut self) {
        let head = if self.percent(50) { "BEGIN BATCH " } else { "BEGIN UNLOGGED BATCH " };
        self.say(head);
        self.using("USING TIMESTAMP ");
        self.say(" ");
        for _ in 0..1 + self.rng.index(4) {
            // Statements of a batch may write the same cell.
            if self.percent(40) {
                self.taken.clear();
            }
            if self.mutation() {
                let end = if self.percent(70) { "; " } else { " " };
                self.say(end);
            }
        }
        if !self.text.contains(" INTO ") && !self.text.contains(" WHERE ") {
            let place = self.place();
            self.delete_partition_or_row(&place);
            self.say(" ");
        }
        self.say("APPLY BATCH");
    }
}
