//! Runs jobs, changes in place and undone drops on the keyspace `jobs`, beside clients that write to it.
//!
//! Each write of a client or a job adds its own number to the list `l` of a row, and 1 to the row's count. [`judge`] checks
//! the rows that result.

mod judge;

use super::super::{World, stream};
use super::{ProgramEvent, Waiter};
use crate::checker::Rng;
use crate::cql::programs::{Attempt, Purpose};
use crate::options::Options;
use cql_txn::program::{Guesser, Verdict};
use cql_txn::{Bound, Error, Moment, Outcome, Schema, Table, Type, decode_result, parse, prepare};
use protocol::{ClientOutcome, ClusterVersion, NodeId, TableId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const KEYSPACE: &str = "jobs";
const ROWS: u64 = 6;
/// Of the runs with programs.
const PERCENT: u32 = 40;
/// The id of the column with the count. Its name and type change.
const COUNT: u16 = 2;

/// A client's write that has no answer yet.
pub(super) struct Write {
    node: NodeId,
    row: (TableId, u64),
    /// What it adds to the list. `None` for an INSERT.
    mark: Option<i32>,
    /// Whether it was bound after its count had become a bigint.
    is_wide: bool,
    /// Present if the table has a view.
    guesser: Option<Box<Guesser>>,
}

pub(super) struct Ledger {
    /// `None` in a run without this workload.
    rng: Option<Rng>,
    /// The last number for a write, a job or a name.
    number: i32,
    /// The rows whose insertion was acknowledged, each with the marks of its acknowledged updates.
    acknowledged: BTreeMap<(TableId, u64), BTreeSet<i32>>,
    /// For the number of each job, the rows that were known to pass its filter before its statement was sent.
    due: BTreeMap<i32, Vec<(TableId, u64)>>,
}

impl Ledger {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        let mut rng = stream(seed, 1111);
        let rng = (options.mutant.is_none() && rng.percent(PERCENT)).then_some(rng);
        Self { rng, number: 0, acknowledged: BTreeMap::new(), due: BTreeMap::new() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.rng.is_some()
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.as_mut().expect("the run has the workload").below(bound)
    }

    /// The operator's next statement on `table`.
    fn draw_change(&mut self, schema: &Schema, table: &Table) -> String {
        let (name, count, number) = (&table.name, count_of(table), self.number);
        let retained = schema.retention.entries.iter().rev().find_map(|entry| entry.table_name());
        let running = table.jobs().find(|(_, job)| job.statement().is_some() && job.state.is_active());
        match (self.below(20), retained, running) {
            (0..6, Some(old), _) => format!("UNDROP TABLE {old} AS t{number}"),
            (6, _, Some((job, _))) => format!("CANCEL JOB {job}"),
            (7, ..) => format!("ALTER TABLE {name} RENAME COLUMN {count} TO n{number}"),
            (8, ..) => format!("ALTER TABLE {name} RENAME TO t{number}"),
            (9, ..) => format!("ALTER TABLE {name} ALTER {count} TYPE bigint"),
            (10, ..) => format!("ALTER TABLE {name} ADD required int NOT NULL DEFAULT 1"),
            (11, ..) if table.view_names().next().is_none() => format!(
                "CREATE MATERIALIZED VIEW v{number} AS SELECT * FROM {name} \
                 WHERE {count} IS NOT NULL AND k IS NOT NULL PRIMARY KEY ({count}, k)"
            ),
            (12, ..) => format!("TRUNCATE {name}"),
            (13, ..) => format!("DROP TABLE {name}"),
            (14, ..) => format!("DROP KEYSPACE {KEYSPACE}"),
            _ => {
                // A count never falls, so a row that has passed the filter once always does.
                let least = number.cast_unsigned() as usize % 3;
                let passing = self.acknowledged.iter().filter(|(_, marks)| marks.len() >= least);
                self.due.insert(number, passing.map(|(row, _)| *row).collect());
                let filter = if least == 0 { String::new() } else { format!("WHERE {count} >= {least}") };
                format!("CREATE JOB j{number} AS UPDATE {name} SET {count} += 1, l += [{number}] {filter}")
            }
        }
    }
}

fn count_of(table: &Table) -> &str {
    &table.columns.iter().find(|column| column.id == COUNT).expect("no statement drops it").name
}

fn is_wide(table: &Table) -> bool {
    table.columns.iter().any(|column| column.id == COUNT && column.ty == Type::BigInt)
}

fn bases(schema: &Schema) -> impl Iterator<Item = &Table> {
    let tables = schema.keyspaces.get(KEYSPACE).into_iter().flat_map(|keyspace| keyspace.tables.values());
    tables.filter(|table| table.view().is_none())
}

fn bind(text: &str, schema: &Schema, moment: &Moment) -> Result<Bound, Error> {
    prepare(&parse(text).expect(text), schema, Some(KEYSPACE))?.bind_at(
        &[],
        Some(moment),
        schema,
        ClusterVersion::LATEST,
    )
}

impl World<'_> {
    /// Sends one statement of the operator, or some writes.
    pub(super) fn step_ledger(&mut self) {
        let ledger = &mut self.programs.ledger;
        ledger.number += 1;
        let (pause, is_change) = (1 + ledger.below(120), ledger.below(5) < 2);
        let node = NodeId(1 + ledger.below(self.nodes.len() as u64) as u32);
        self.programs_after(pause, ProgramEvent::Ledger);
        if !self.node(node).is_up {
            return;
        }
        let schema = Arc::clone(&self.host(node).published);
        let tables = Vec::from_iter(bases(&schema));
        let table = tables.get(self.programs.ledger.below(tables.len().max(1) as u64) as usize);
        let text = match (table, schema.retention.entries.back().map(|entry| entry.table_name())) {
            (Some(table), _) if is_change => self.programs.ledger.draw_change(&schema, table),
            (Some(table), _) => return self.write_ledger(node, &schema, table),
            (None, Some(Some(table))) => format!("UNDROP TABLE {table}"),
            (None, Some(None)) => format!("UNDROP KEYSPACE {KEYSPACE}"),
            (None, None) if schema.keyspaces.contains_key(KEYSPACE) => {
                "CREATE TABLE t (k int PRIMARY KEY, l list<int>, n int DEFAULT 0)".to_owned()
            }
            (None, None) => format!("CREATE KEYSPACE {KEYSPACE} WITH {}", self.founding().replication(3)),
        };
        match bind(&text, &schema, &self.ledger_moment(node)) {
            Ok(bound) => self.start_ddl(node, &text, bound),
            Err(_) => self.counters.add("ledger: change refused", 1),
        }
    }

    fn ledger_moment(&self, node: NodeId) -> Moment {
        let micros = self.nodes[node.0 as usize - 1].now(self.time).wall.0;
        Moment { micros, random: u128::from(self.programs.ledger.number.cast_unsigned()).to_be_bytes() }
    }

    fn write_ledger(&mut self, node: NodeId, schema: &Schema, table: &Table) {
        for _ in 0..2 {
            let ledger = &mut self.programs.ledger;
            ledger.number += 1;
            let (name, count, key) = (&table.name, count_of(table), ledger.below(ROWS));
            let mark = ledger.acknowledged.contains_key(&(table.id, key)).then_some(ledger.number);
            let text = match mark {
                Some(mark) => format!("UPDATE {name} SET {count} += 1, l += [{mark}] WHERE k = {key} IF EXISTS"),
                None => format!("INSERT INTO {name} (k) VALUES ({key}) IF NOT EXISTS"),
            };
            let mut bound = bind(&text, schema, &self.ledger_moment(node)).expect(&text);
            let guesser = bound.program.take().map(|program| Box::new(Guesser::new(*program, schema.version, 64)));
            self.trace.say(self.time, || format!("** {text} at {node}"));
            let write = Write { node, row: (table.id, key), mark, is_wide: is_wide(table), guesser };
            if write.guesser.is_some() {
                self.guess_ledger(write);
            } else {
                self.send_ledger(write, bound);
            }
        }
    }

    fn guess_ledger(&mut self, mut write: Write) {
        let guesser = write.guesser.as_mut().expect("the write is a program");
        if guesser.pause().is_none() && self.node(write.node).is_up {
            let bound = guesser.next_txn().expect("a row of one view has few keys");
            self.send_ledger(write, bound);
        }
    }

    fn send_ledger(&mut self, write: Write, bound: Bound) {
        // The oracle of programs replays no scout.
        let attempt = Attempt::new(Purpose::Scout, &[], &self.host(write.node).published);
        self.start_attempt(write.node, bound, attempt, Waiter::Ledger(write));
    }

    pub(super) fn on_ledger_answered(&mut self, mut write: Write, outcome: ClientOutcome) {
        let ClientOutcome::Applied { result, .. } = outcome else { return };
        if let Some(guesser) = &mut write.guesser
            && guesser.on_result(&result).expect("the result is that of its transaction") != Verdict::Done
        {
            return self.guess_ledger(write);
        }
        let outcome = decode_result(&result).expect("a known format").outcome;
        let schema = Arc::clone(self.newest_schema());
        let mut tables = schema.tables().chain(schema.retention.tables());
        let is_outdated = !write.is_wide && tables.any(|(_, table)| table.id == write.row.0 && is_wide(table));
        // A plan for the narrow type cannot hold a wider value, so it must fail where it meets one.
        if is_outdated && matches!(&outcome, Outcome::Rejected(error) if error.message.contains("cannot be read")) {
            return self.counters.add("ledger: narrow plan refused", 1);
        }
        let Outcome::Rows(rows) = &outcome else {
            return self.ghost.violate("T-JOB", format!("a write to {:?} has given {outcome:?}", write.row));
        };
        if write.mark.is_some() && rows[0][0] != Some(vec![1]) {
            return self.ghost.violate("T-JOB", format!("an update has not found the row {:?}", write.row));
        }
        self.programs.ledger.acknowledged.entry(write.row).or_default().extend(write.mark);
    }

    /// A partition that some replica does not have as it was written. Those of dropped tables count too.
    pub(super) fn divergent_ledger(&self) -> Option<String> {
        let schema = self.newest_schema();
        let mut own =
            schema.tables().chain(schema.retention.tables()).filter(|(keyspace, _)| keyspace.name == KEYSPACE);
        own.find_map(|(_, table)| self.divergent_partition(table.id))
    }
}
