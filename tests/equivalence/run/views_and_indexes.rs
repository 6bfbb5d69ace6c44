//! Compares the views and the unique index of a run's table with its rows.

use super::Run;
use crate::equivalence::cluster::{Cluster, Request};
use crate::equivalence::coverage::Proof;
use crate::equivalence::outcome::{Cell, Context, Outcome};
use crate::equivalence::statement::{Partitions, Phase, Statement};
use crate::equivalence::times::now;
use crate::equivalence::types::Domain;
use crate::equivalence::views::{LOGIN, TENANT, UNIQUE, View, by_login, has_login_index, views_of};
use client::decode_int;
use std::collections::BTreeSet;

fn have_same_rows(one: &Outcome, other: &Outcome) -> bool {
    one.rows().len() == other.rows().len() && one.rows().iter().all(|row| other.rows().contains(row))
}

impl Run<'_> {
    /// Runs a statement that must succeed. The error is an obstacle.
    pub(super) async fn query(&self, cluster: &Cluster, text: &str) -> Result<Outcome, String> {
        let context = Context { start: self.start, sent: now(), id: self.place.id };
        let reply = self.send(cluster, Request::new(text, self.node())).await;
        Ok(Outcome::of_pages(&reply.map_err(|error| format!("{text}: {error}"))?.pages, context))
    }

    fn views_in(&self, phase: Phase) -> Vec<View> {
        if self.path.table_in(phase).has_views() { views_of(self.case().shape) } else { Vec::new() }
    }

    /// The views take turns, so that a later write seldom hides a difference.
    pub(super) async fn check_view_after(&mut self, cluster: &Cluster, index: usize) -> Result<(), String> {
        let statement = self.statement(index);
        let mut views = self.views_in(statement.phase);
        views.retain(|view| view.regular.is_none_or(|column| self.case().columns.contains(&column)));
        if views.is_empty() || statement.is_read() {
            return Ok(());
        }
        self.check_view(cluster, &views[index % views.len()]).await
    }

    pub(super) async fn check_views_and_indexes(&mut self, cluster: &Cluster) -> Result<(), String> {
        for view in self.views_in(Phase::Final) {
            self.check_view(cluster, &view).await?;
        }
        let mutations = self.case().statements.iter().flat_map(Statement::mutations);
        for value in BTreeSet::from_iter(mutations.filter_map(|mutation| self.place.unique_value(mutation))) {
            self.check_unique_value(cluster, value).await?;
        }
        Ok(())
    }

    async fn check_view(&mut self, cluster: &Cluster, view: &View) -> Result<(), String> {
        let mut selectors = view.key.join(", ");
        for column in view.columns.iter().filter(|column| self.case().columns.contains(column)) {
            let name = &self.case().shape.columns[*column].name;
            selectors += &match view.regular {
                _ if self.is_in_transaction() => format!(", {name}"),
                None if view.filter.is_empty() => format!(", {name}, writetime({name}), ttl({name})"),
                // In the view, a value expires no later than those that the key and the filter need.
                _ => format!(", {name}, writetime({name})"),
            };
        }
        let table = &self.place.table;
        let partitions = self.place.restriction(Partitions::Both, &[]);
        let filter = if view.filter.is_empty() { String::new() } else { format!("{} ALLOW FILTERING", view.filter) };
        let mut expected =
            self.query(cluster, &format!("SELECT {selectors} FROM {table} WHERE {partitions}{filter}")).await?;
        if let Outcome::Rows(_, rows) = &mut expected {
            rows.retain(|row| !row[..view.key.len()].contains(&Cell::Value(None)));
        }
        let id = self.place.id;
        let mut text = format!("SELECT {selectors} FROM {} WHERE id IN ({id}, {})", view.name(table), id + 1);
        if view.is_spread() {
            let mut numbers = BTreeSet::from_iter(Domain::int().literals.iter().cloned());
            for row in expected.rows() {
                let Cell::Value(Some(raw)) = &row[1] else { unreachable!("a key has no null") };
                // The view has no row for an empty value, which the comparison then reports.
                numbers.extend(decode_int(raw).ok().map(|number| number.to_string()));
            }
            text += &format!(" AND v0 IN ({})", Vec::from_iter(numbers).join(", "));
        }
        let found = self.query(cluster, &text).await?;
        self.expect_rows(&text, &expected, &found, Proof::ViewEqualsBase);
        Ok(())
    }

    /// The index finds the row that has the value, and another row can take the value only if none has.
    async fn check_unique_value(&mut self, cluster: &Cluster, value: i64) -> Result<(), String> {
        let shape = self.case().shape;
        let table = self.place.table.clone();
        let clustering = String::from_iter(shape.clustering.iter().map(|column| format!(", {}", column.name)));
        let key = format!("{}{clustering}", shape.partition_key());
        let partitions = self.place.restriction(Partitions::Both, &[]);
        // Only an equality uses the index.
        let filter = format!("{UNIQUE} >= {value} AND {UNIQUE} <= {value} ALLOW FILTERING");
        let expected =
            self.query(cluster, &format!("SELECT {key} FROM {table} WHERE {partitions} AND {filter}")).await?;
        let mut rival = self.place.key_values(-self.place.id);
        rival.extend(shape.clustering.iter().map(|column| format!(", {}", column.domain.literals[0])));
        let mut indexes = vec![(format!("{UNIQUE} = {value}"), UNIQUE.to_owned(), value.to_string())];
        if has_login_index(shape) {
            indexes.push((by_login(value), format!("{TENANT}, {LOGIN}"), format!("7, 'äNn{value:016x}'")));
        }
        for (lookup, columns, values) in indexes {
            let text = format!("SELECT {key} FROM {table} WHERE {lookup}");
            let found = self.query(cluster, &text).await?;
            self.expect_rows(&text, &expected, &found, Proof::UniqueLookup);

            let text = format!("INSERT INTO {table} ({key}, {columns}) VALUES ({rival}, {values})");
            let is_taken = match self.query(cluster, &text).await {
                Err(error) if !error.contains("duplicate value in unique index") => return Err(error),
                inserted => inserted.is_err(),
            };
            if is_taken != expected.has_rows() {
                self.fault
                    .get_or_insert(format!("{text} is wrongly {}", if is_taken { "refused" } else { "accepted" }));
            }
        }
        Ok(())
    }

    fn expect_rows(&mut self, text: &str, expected: &Outcome, found: &Outcome, proof: Proof) {
        if !have_same_rows(expected, found) {
            let count = self.exchanges.len();
            let fault = format!("after {count} statements, {text} gives\n{found}but the table has\n{expected}");
            self.fault.get_or_insert(fault.trim_end().replace('\n', "\n-- "));
        } else if found.has_rows() {
            self.prove(proof);
        }
    }
}
