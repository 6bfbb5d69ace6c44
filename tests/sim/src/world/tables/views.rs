//! Gives the tables of the keyspace `q` views, while batches are in the log and right after a change of mode.
//!
//! Writes that were bound without regard to a view then run inside programs. T-VIEW: each view ends equal to its base.

use super::transactions::Waiter;
use super::{TableEvent, World};
use crate::cql::programs::stored::{Rows, execute};
use crate::options::TICK;
use crate::world::programs::{Handle, answer_of};
use cql_txn::program::{Aborted, Driver, DriverAction, DriverOptions, Program};
use cql_txn::{Build, Outcome, Storage, decode_result, parse, prepare};
use protocol::{ClientOutcome, Micros, NodeId, NotApplied, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

const KEYS_MAX: usize = 1024;

/// A view with the regular column `v` in its key.
pub(super) struct ByValue {
    base: &'static str,
    key: &'static [&'static str],
    /// They start with `v`.
    columns: &'static str,
}

pub(super) const OF_LISTS: ByValue = ByValue { base: "lists", key: &["v", "p"], columns: "v, p, l" };
pub(super) const OF_EVENTS: ByValue = ByValue { base: "events", key: &["p", "v", "c"], columns: "v, p, c" };

impl ByValue {
    pub(super) fn name(&self) -> String {
        format!("{}_by_v", self.base)
    }
}

/// A program that a node runs in place of one transaction.
pub(super) struct Driven {
    driver: Driver<Handle>,
    began: u64,
    /// The ticket that waits for its outcome.
    ticket: u64,
    last: Option<ClientOutcome>,
}

impl World<'_> {
    /// Does nothing unless the run has programs, and `node` knows a transactional base without the view.
    pub(super) fn create_view(&mut self, node: NodeId, view: &ByValue, percent: u32) {
        let ByValue { base, key, columns } = view;
        let table = self.host(node).published.table("q", base);
        let is_due = table.is_some_and(|table| table.storage() == Storage::Accord && !table.has_views_or_images());
        if self.options.has_programs && is_due && self.mixed.rng.percent(percent) {
            let text = format!(
                "CREATE MATERIALIZED VIEW IF NOT EXISTS q.{} AS SELECT {columns} FROM q.{base} WHERE {} IS NOT NULL PRIMARY KEY ({})",
                view.name(),
                key.join(" IS NOT NULL AND "),
                key.join(", ")
            );
            self.run_ddl(node, &text);
        }
    }

    /// Runs a `program` that was bound for the schema that `node` has now.
    pub(super) fn drive(&mut self, node: NodeId, program: Program, waiter: Waiter) {
        let ticket = self.wait(node, waiter);
        let schema_version = self.process(node).expect("the coordinator runs").schema.version;
        let timeout = Micros(self.options.deadline * TICK);
        let driver = Driver::new(
            program,
            DriverOptions { schema_version, keys_max: KEYS_MAX, timeout, seed: ticket, transaction: None },
            None,
        );
        self.advance_driven(node, Box::new(Driven { driver, began: self.time, ticket, last: None }));
    }

    pub(super) fn wake_driven(&mut self, ticket: u64) {
        if let Some((node, Waiter::Program(driven))) = self.take_waiter(ticket) {
            self.advance_driven(node, driven);
        }
    }

    fn advance_driven(&mut self, node: NodeId, mut driven: Box<Driven>) {
        let schema = Arc::clone(&self.process(node).expect("the coordinator runs").schema);
        match driven.driver.next_action(Micros(self.time - driven.began), &schema) {
            Ok(DriverAction::Submit(bound)) => {
                let ticket = self.wait(node, Waiter::Program(driven));
                self.coordinate(node, ticket, (bound.kind, bound.keys, bound.body));
            }
            Ok(DriverAction::Sleep(time)) => {
                let ticket = self.wait(node, Waiter::Program(driven));
                self.tables_after(time.0 / TICK, TableEvent::Wake(ticket));
            }
            Ok(DriverAction::Report) => self.on_transacted(driven.ticket, &driven.last.expect("a transaction has run")),
            Ok(DriverAction::Wait(..)) => unreachable!("a driver without claims waits for none"),
            Ok(DriverAction::Return(_)) => unreachable!("each write of the workload has a key"),
            Err(aborted) => self.on_driven_aborted(driven.ticket, &aborted),
        }
    }

    pub(super) fn on_driven_answered(&mut self, node: NodeId, mut driven: Box<Driven>, outcome: &ClientOutcome) {
        driven.last = Some(outcome.clone());
        match driven.driver.on_answer(answer_of(outcome)) {
            Ok(()) => self.advance_driven(node, driven),
            Err(aborted) => self.on_driven_aborted(driven.ticket, &aborted),
        }
    }

    fn on_driven_aborted(&mut self, ticket: u64, aborted: &Aborted) {
        if let Aborted::Invalid(error) = aborted {
            self.ghost.violate("T-VIEW", format!("a view makes a write of the keyspace q fail: {error}"));
        }
        self.on_transacted(ticket, &ClientOutcome::NotApplied(NotApplied::Invalidated));
    }

    /// Compares the views with their bases, in the rows that all committed writes make.
    pub(in crate::world) fn check_views_of_tables(&mut self) {
        for view in [OF_LISTS, OF_EVENTS] {
            let name = view.name();
            match self.newest_schema().table("q", &name).map(cql_txn::Table::build) {
                Some(Build::Done) => {}
                Some(Build::Failed(why)) => return self.ghost.violate("T-VIEW", format!("q.{name} has failed: {why}")),
                _ => continue,
            }
            let mut expected = self.committed_rows(view.base, view.columns);
            expected.retain(|row| row[0].is_some());
            let found = self.committed_rows(&name, view.columns);
            self.counters.add(&format!("programs: rows of q.{name} compared"), found.len() as u64);
            if let Some(row) = found.symmetric_difference(&expected).next() {
                let holder = if found.contains(row) { name.as_str() } else { view.base };
                self.ghost.violate("T-VIEW", format!("of a view and its base, only q.{holder} has {row:?}"));
            }
        }
    }

    fn committed_rows(&self, name: &str, columns: &str) -> BTreeSet<super::statements::Row> {
        let schema = self.newest_schema();
        let table = schema.table("q", name).expect(name);
        let mut rows = Rows::new();
        let mut last = Timestamp::NONE;
        for (id, at) in &self.ghost.commits {
            last = last.max(*at);
            let writes = self.ghost.txns[id].outcome.iter().flat_map(|outcome| &outcome.writes);
            crate::cql::apply(
                &mut rows,
                *at,
                &Vec::from_iter(writes.filter(|(key, _)| key.table == table.id).cloned()),
            );
        }
        let text = format!("SELECT {columns} FROM q.{name} WHERE {} = ?", table.columns[0].name);
        let prepared = parse(&text).and_then(|parsed| prepare(&parsed, schema, None)).expect(&text);
        let mut found = BTreeSet::new();
        for key in rows.keys() {
            let bound = prepared.bind(&[cql_txn::Value::Bytes(&key.partition)], schema).expect(&text);
            match decode_result(&execute(&bound, &rows, last)).expect(&text).outcome {
                Outcome::Rows(rows) => found.extend(rows),
                other => panic!("{text} gives {other:?}"),
            }
        }
        found
    }
}
