//! Checks the rows that the committed writes have made in each table that the keyspace has had.
//!
//! T-JOB: a row has the number of each acknowledged write, and no number twice. Its count equals their number, under any
//! name and type. A job that is done has changed every row that passed its filter before it began, and has counted its rows.
//! No job fails, except after a TRUNCATE. A required column that has been checked is in every row. A view equals its base.

use super::{KEYSPACE, Ledger, ROWS, bases, count_of};
use crate::cql::programs::stored::{Rows, execute};
use crate::report::Counters;
use crate::reshape::persisted_schema;
use crate::world::World;
use cql_txn::{Build, Job, JobState, Outcome, SCHEMA_TABLE, Schema, Table, decode_result, parse, prepare};
use protocol::{TableId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A row as JSON: its key, its count and its list, and perhaps the required column.
type Row = Vec<String>;

/// All that has committed.
#[derive(Default)]
struct Replay {
    rows: Rows,
    /// The last schema that has had each base.
    schemas: BTreeMap<TableId, Arc<Schema>>,
    /// The last state of each job of a client by its number, with the id that its table then had.
    jobs: BTreeMap<i32, (TableId, Job)>,
}

impl World<'_> {
    pub(in crate::world::programs) fn judge_ledger(&mut self) {
        let mut commits = self.ghost.commits.clone();
        commits.sort_by_key(|(_, at)| *at);
        let mut replay = Replay::default();
        let mut schema = Arc::clone(&self.founding().schema);
        let mut writes = Vec::new();
        for (id, at) in commits {
            let outcome = self.ghost.txns[&id].outcome.iter();
            writes.extend(outcome.flat_map(|outcome| &outcome.writes).map(|write| (at, write)));
        }
        let mut tables = BTreeSet::new();
        for (_, (_, bytes)) in writes.iter().filter(|(_, (key, _))| key.table == SCHEMA_TABLE) {
            let next = persisted_schema(&schema, bytes);
            count_changes(&schema, &next, &mut self.counters);
            schema = next;
            replay.learn(&schema);
            tables.extend(schema.tables().filter(|(of, _)| of.name == KEYSPACE).map(|(_, table)| table.id));
        }
        for (at, write) in writes.into_iter().filter(|(_, (key, _))| tables.contains(&key.table)) {
            crate::cql::apply(&mut replay.rows, at, std::slice::from_ref(write));
        }
        if let Err(verdict) = replay.check(&self.programs.ledger, &mut self.counters) {
            self.ghost.violate("T-JOB", verdict);
        }
    }
}

fn count_changes(old: &Schema, new: &Schema, counters: &mut Counters) {
    let has_returned = new.returned_since(old).next().is_some();
    let kind = if old.keyspaces.contains_key(KEYSPACE) { "table" } else { "keyspace" };
    counters.add(&format!("ledger: {kind} returned"), has_returned.into());
    for (was, now) in bases(old).flat_map(|was| bases(new).filter(|now| now.id == was.id).map(move |now| (was, now))) {
        counters.add("ledger: table renamed", (was.name != now.name).into());
        counters.add("ledger: column renamed", (count_of(was) != count_of(now)).into());
        let types = [was, now].map(|table| table.column(count_of(table)).map(|column| &column.ty));
        counters.add("ledger: column widened", (types[0] != types[1]).into());
    }
}

impl Replay {
    fn learn(&mut self, schema: &Arc<Schema>) {
        for table in bases(schema) {
            self.schemas.insert(table.id, Arc::clone(schema));
            for (name, job) in table.jobs() {
                if let Some(number) = name.strip_prefix('j').and_then(|number| number.parse().ok()) {
                    self.jobs.insert(number, (table.id, job));
                }
            }
        }
    }

    /// The rows of `table`, which is `base` or its view, whose partition key is below `bound`.
    fn read(&self, schema: &Schema, base: &Table, table: &Table, bound: u64) -> BTreeSet<Row> {
        let columns = ["k", count_of(base), "l", "required"].into_iter().filter(|name| table.column(name).is_some());
        let columns = Vec::from_iter(columns.map(|name| format!("toJson({name})"))).join(", ");
        let keys = Vec::from_iter((0..bound).map(|key| key.to_string())).join(", ");
        let text = format!("SELECT {columns} FROM {} WHERE {} IN ({keys})", table.name, table.columns[0].name);
        let prepared = parse(&text).and_then(|parsed| prepare(&parsed, schema, Some(KEYSPACE))).expect(&text);
        let mut bound = prepared.bind(&[], schema).expect(&text);
        let result = decode_result(&execute(&bound, &self.rows, Timestamp::MAX)).expect(&text);
        let Outcome::Rows(rows) = bound.projection.take().expect(&text).apply(result).outcome else {
            panic!("{text} gives no rows")
        };
        let json = |value: Option<Vec<u8>>| String::from_utf8(value.unwrap_or_default()).expect("JSON is text");
        rows.into_iter().map(|row| row.into_iter().map(json).collect()).collect()
    }

    fn check(&self, ledger: &Ledger, counters: &mut Counters) -> Result<(), String> {
        let mut marks = BTreeMap::new();
        for (id, schema) in &self.schemas {
            let base = bases(schema).find(|table| table.id == *id).expect("the schema has had it");
            let rows = self.read(schema, base, base, ROWS);
            let mut longest = 0;
            for row in &rows {
                let list =
                    Vec::from_iter(row[2].split(['[', ']', ',', ' ']).filter_map(|mark| mark.parse::<i32>().ok()));
                let distinct = BTreeSet::from_iter(list.iter().copied());
                let is_unfilled = row.get(3).is_some_and(|value| value != "1") && !base.is_being_checked();
                if row[1] != list.len().to_string() || distinct.len() < list.len() || is_unfilled {
                    return Err(format!("{id:?} has the row {row:?}"));
                }
                longest = longest.max(list.len() as u64);
                marks.insert((*id, row[0].parse::<u64>().expect("a key")), distinct);
                counters.add("ledger: required value compared", (row.len() > 3).into());
            }
            for (view, _) in schema.keyspaces[KEYSPACE].views_of(base).filter(|(view, _)| view.build() == Build::Done) {
                let found = self.read(schema, base, view, longest + 1);
                if found != rows {
                    return Err(format!("{id:?} has {rows:?}, and its view has {found:?}"));
                }
                counters.add("ledger: row of a view compared", rows.len() as u64);
            }
        }
        if let Some((row, lost)) = ledger.acknowledged.iter().find(|(row, acknowledged)| {
            marks.get(*row).is_none_or(|found: &BTreeSet<i32>| !acknowledged.is_subset(found))
        }) {
            return Err(format!("the row {row:?} has {:?}, but {lost:?} were acknowledged", marks.get(row)));
        }
        for (number, (table, job)) in &self.jobs {
            let is_truncated = job.statement().is_some_and(|statement| statement.tables[0].id != *table);
            if is_truncated || job.state.is_active() {
                continue;
            }
            let changed = BTreeSet::from_iter(marks.iter().filter(|(_, of)| of.contains(number)).map(|(row, _)| row));
            let has_missed = ledger.due[number].iter().any(|row| row.0 == *table && !changed.contains(row));
            let is_right = job.state == JobState::Cancelled || job.state == JobState::Done && !has_missed;
            let is_counted = changed.len() as u64 == job.progress.changed && job.progress.read <= ROWS;
            if !is_right || !is_counted {
                return Err(format!("the job {number} has changed {changed:?} of {:?}: {job:?}", ledger.due[number]));
            }
            counters.add(&format!("ledger: rows of a job that is {}", job.state.name()), changed.len() as u64);
            counters.add("ledger: rows that a job has left", job.progress.read - job.progress.changed);
        }
        Ok(())
    }
}
