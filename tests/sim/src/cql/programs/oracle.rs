//! Replays the committed attempts and schema changes of a run in executeAt order.
//!
//! T-REPLAY: each result and each base equals that of the reference. T-VIEW: so does each built view, after every write
//! and in every second with a transaction. T-UNIQUE: a built index has no duplicate and finds each row, and no write or
//! build fails for a duplicate that the reference lacks.
//!
//! A view is *watched* from the end of its build until the first write whose coordinator knows that it is dropped.
//! Outside that time, the results of its users may differ only with an [`Excuse`].

use super::excuses::{self, Excuse};
use super::model::{Expected, Tables};
use super::stored::{Probe, Rows};
use super::{Attempt, BASES, Catalog, KEYSPACE, Purpose, Told, fences, images, index_of, lacks_column};
use crate::checker::{History, Observed, Op, Read, check_serializable};
use crate::cql::reference::Reference;
use crate::cql::table::Table;
use crate::ghost::Ghost;
use crate::report::Counters;
use crate::reshape::persisted_schema;
use cql_txn::{Build, SCHEMA_TABLE, Schema};
use protocol::{Blob, ClientOutcome, Key, Outcome, Path, TableId, Timestamp, TxnId, bundle};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) type Verdict<T> = Result<T, (&'static str, String)>;

const SECOND: i64 = 1_000_000;

/// A finished run. The maps are by operation number.
pub(crate) struct Case<'c> {
    pub(crate) catalog: &'c Catalog,
    pub(crate) first_schema: &'c Arc<Schema>,
    pub(crate) attempts: &'c BTreeMap<u32, Attempt>,
    pub(crate) ops: &'c [Op],
    pub(crate) ids: &'c BTreeMap<u32, TxnId>,
    pub(crate) answers: &'c BTreeMap<u32, ClientOutcome>,
}

pub(super) struct Committed<'c> {
    pub(super) at: Timestamp,
    /// How many transactions had committed before it, in real time.
    pub(super) position: usize,
    pub(super) outcome: &'c Outcome,
    pub(super) members: Vec<Member<'c>>,
    /// The schema that it has made.
    pub(super) schema: Option<Arc<Schema>>,
}

pub(super) struct Member<'c> {
    /// Its position in its bundle, or 0.
    index: usize,
    pub(super) number: u32,
    pub(super) attempt: &'c Attempt,
    pub(super) result: Blob,
}

/// A base, view or unique index.
struct Watched<'w> {
    checker: &'static str,
    /// The index of the base in the reference.
    base: usize,
    /// See [`Reference::hide`].
    hidden: BTreeSet<usize>,
    /// The definitions that its probes know.
    tables: &'w [Table],
    probes: Vec<Probe>,
}

struct Replay<'r> {
    catalog: &'r Catalog,
    committed: &'r [Committed<'r>],
    tables: &'r Tables,
    reference: Reference<'r>,
    rows: Rows,
    watched: BTreeMap<TableId, Watched<'r>>,
    /// The schema that drops a column, and whether some transaction has known it so far.
    narrowing: Option<&'r Schema>,
    is_narrowed: bool,
    /// Every view and unique index of the run, with the id of its base.
    views: BTreeMap<TableId, TableId>,
    /// Those that a writer has left out, because it knew that they are dropped.
    abandoned: BTreeSet<TableId>,
    /// The indexes whose base had duplicates when a transaction of a builder executed.
    may_fail: BTreeSet<TableId>,
    /// The first result of each request id.
    answered: BTreeMap<u32, Told>,
    counters: &'r mut Counters,
}

fn micros(at: Timestamp) -> i64 {
    i64::try_from(at.hlc().0).unwrap_or(i64::MAX)
}

pub(super) fn second_of(at: Timestamp) -> i64 {
    micros(at) / SECOND
}

/// Returns the first violation, with its checker.
pub(crate) fn judge(case: &Case<'_>, ghost: &Ghost, counters: &mut Counters) -> Verdict<()> {
    let mut committed = in_order(case, ghost);
    check_answers(case, &committed)?;
    check_serializable(&history(case, &committed)).map_err(|anomaly| ("T-DSG", anomaly.to_string()))?;
    fences::check_drops(&committed)?;
    fences::check_images(&committed)?;
    order_after_copies(case, &mut committed);
    let schemas = || std::iter::once(case.first_schema).chain(committed.iter().filter_map(|txn| txn.schema.as_ref()));
    let tables = Tables::of(case.catalog, schemas());
    let mut replay = Replay {
        catalog: case.catalog,
        committed: &committed,
        tables: &tables,
        reference: Reference::new(tables.as_of(case.first_schema)),
        rows: Rows::new(),
        watched: BTreeMap::new(),
        narrowing: schemas()
            .find(|schema| lacks_column(schema) && !lacks_column(case.first_schema))
            .map(|schema| &**schema),
        is_narrowed: false,
        views: BTreeMap::new(),
        abandoned: BTreeSet::new(),
        may_fail: BTreeSet::new(),
        answered: BTreeMap::new(),
        counters,
    };
    for schema in schemas() {
        replay.add_tables(schema);
    }
    let mut last = Timestamp::NONE;
    for txn in &committed {
        if second_of(txn.at) > second_of(last) {
            replay.compare(txn.at, |watched| watched.checker != "T-UNIQUE", || "a second has begun".to_owned())?;
        }
        last = txn.at;
        if !replay.run(txn)? {
            replay.counters.add("programs: replay ended by an excused write", 1);
            return Ok(());
        }
    }
    replay.compare(last, |_| true, || "the run has ended".to_owned())?;
    replay.compare(Timestamp::MAX, |_| true, || "all TTLs have ended".to_owned())?;
    replay.check_failures(schemas())
}

fn in_order<'c>(case: &Case<'c>, ghost: &'c Ghost) -> Vec<Committed<'c>> {
    let numbers = BTreeMap::from_iter(case.ids.iter().map(|(number, id)| (*id, *number)));
    let member = |id: TxnId, index, result| {
        let number = *numbers.get(&id)?;
        Some(Member { index, number, attempt: case.attempts.get(&number)?, result })
    };
    let mut committed = Vec::new();
    for (position, (id, at)) in ghost.commits.iter().enumerate() {
        let Some(outcome) = &ghost.txns[id].outcome else { continue };
        let mut members = Vec::from_iter(member(*id, 0, outcome.result.clone()));
        for (index, result) in bundle::results(&outcome.result).into_iter().enumerate() {
            members.extend(result.and_then(|result| member(bundle::member_id(*id, index), index, result)));
        }
        committed.push(Committed { at: *at, position, outcome, members, schema: None });
    }
    committed.sort_by_key(|txn| txn.at);
    let mut schema = Arc::clone(case.first_schema);
    for txn in &mut committed {
        if let Some((_, write)) = txn.outcome.writes.iter().find(|(key, _)| key.table == SCHEMA_TABLE) {
            schema = persisted_schema(&schema, write);
            txn.schema = Some(Arc::clone(&schema));
        }
    }
    committed.retain(|txn| txn.schema.is_some() || !txn.members.is_empty());
    committed
}

/// Moves each schema change of a builder behind the transactions of builders that had ended before it began. They share
/// no key, so its execution time may be lower, although every reader that it admits to a view sees their rows.
fn order_after_copies(case: &Case<'_>, committed: &mut [Committed<'_>]) {
    let mut ended = Vec::new();
    for txn in &*committed {
        for member in txn.members.iter().filter(|member| member.attempt.purpose == Purpose::Build) {
            ended.extend(case.ops[member.number as usize].known_done().map(|event| (event, txn.at)));
        }
    }
    let mut latest = Timestamp::NONE;
    for txn in committed.iter_mut().filter(|txn| txn.schema.is_some()) {
        let began = txn.members.first().map_or(0, |member| case.ops[member.number as usize].invoke);
        latest =
            ended.iter().filter(|(event, _)| *event <= began).map(|(_, at)| *at).fold(latest.max(txn.at), Ord::max);
        txn.at = latest;
    }
    committed.sort_by_key(|txn| (txn.at, txn.schema.is_some()));
}

/// Each definite answer, also that of an outcome lookup, is the committed result.
fn check_answers(case: &Case<'_>, committed: &[Committed<'_>]) -> Verdict<()> {
    let results = BTreeMap::from_iter(committed.iter().flat_map(|txn| &txn.members).map(|of| (of.number, &of.result)));
    for (number, attempt) in case.attempts {
        let answer = match case.answers.get(number) {
            Some(ClientOutcome::Applied { result, path, .. }) if *path != Path::Ephemeral => Some(result),
            Some(ClientOutcome::NotApplied(_)) if attempt.is_write => None,
            _ => continue,
        };
        let result = results.get(number).copied();
        if answer != result {
            return Err((
                "T-REPLAY",
                format!("op {number}, {}, was answered {answer:?} but committed {result:?}", attempt.text()),
            ));
        }
    }
    Ok(())
}

/// The execution order as a list-append history, to compare it with real time. A member of a bundle counts as a writer
/// of all its keys that the bundle writes.
fn history(case: &Case<'_>, committed: &[Committed<'_>]) -> History {
    let ops = case.ops.iter().map(|op| Op { reads: Vec::new(), appends: Vec::new(), ..*op }).collect();
    let mut history = History { ops, finals: BTreeMap::new() };
    let mut numbers: BTreeMap<&Key, u32> = BTreeMap::new();
    for (txn, member) in committed.iter().flat_map(|txn| txn.members.iter().map(move |member| (txn, member))) {
        let op = &mut history.ops[member.number as usize];
        for key in &member.attempt.keys {
            let next = numbers.len() as u32;
            let number = *numbers.entry(key).or_insert(next);
            let list = history.finals.entry(number).or_default();
            op.reads.push(Read { key: number, list: Observed::compact(list) });
            if member.attempt.is_write && txn.outcome.writes.iter().any(|(written, _)| written == key) {
                op.appends.push(number);
                list.push(member.number);
            }
        }
    }
    history
}

impl Replay<'_> {
    /// Watches the bases of `schema` from the start, and its new views that need no build.
    fn add_tables(&mut self, schema: &Schema) {
        for base in BASES.iter().filter_map(|name| schema.table(KEYSPACE, name)) {
            self.watch(schema, base);
            for (view, _) in schema.keyspaces[KEYSPACE].views_of(base) {
                if self.views.insert(view.id, base.id).is_none() {
                    self.watch(schema, view);
                }
            }
        }
    }

    /// Returns whether `table` is watched from now on.
    fn watch(&mut self, schema: &Schema, table: &cql_txn::Table) -> bool {
        if table.build() != Build::Done || self.watched.contains_key(&table.id) || self.abandoned.contains(&table.id) {
            return false;
        }
        let narrowing = self.narrowing.filter(|later| self.is_narrowed && later.version > schema.version);
        let has_table = |later: &&Schema| later.table(KEYSPACE, &table.name).is_some_and(|same| same.id == table.id);
        let schema = narrowing.filter(has_table).unwrap_or(schema);
        let (checker, base) = match table.view() {
            Some(view) => (if view.is_unique() { "T-UNIQUE" } else { "T-VIEW" }, view.base),
            None => ("T-REPLAY", &*table.name),
        };
        let base = self.tables.base(schema, base);
        let hidden = self.tables.absent_from(schema);
        let probes = Probe::all(self.catalog, schema, table);
        self.watched.insert(table.id, Watched { checker, base, hidden, tables: self.tables.as_of(schema), probes });
        true
    }

    /// From the first transaction that knows of the drop of a column, the views must equal the base without it.
    fn follow_columns(&mut self, txn: &Committed<'_>) -> Verdict<()> {
        let Some(narrowing) = self.narrowing.filter(|_| !self.is_narrowed) else { return Ok(()) };
        let mut known = txn.members.iter().map(|member| &member.attempt.followed).chain(&txn.schema);
        if !known.any(|schema| lacks_column(schema)) {
            return Ok(());
        }
        self.is_narrowed = true;
        for table in narrowing.keyspaces[KEYSPACE].tables.values() {
            if self.watched.remove(&table.id).is_some() {
                self.watch(narrowing, table);
            }
        }
        self.counters.add("programs: column dropped", 1);
        self.compare(txn.at, |_| true, || "the drop of a column".to_owned())
    }

    /// Compares the chosen tables with the reference, and looks for duplicates under all indexes.
    fn compare(
        &mut self,
        at: Timestamp,
        is_chosen: impl Fn(&Watched<'_>) -> bool,
        event: impl Fn() -> String,
    ) -> Verdict<()> {
        let mut snapshots = [None, None];
        for watched in self.watched.values() {
            let snapshot = &mut snapshots[usize::from(std::ptr::eq(watched.tables, &*self.tables.all))];
            let snapshot = snapshot.get_or_insert_with(|| self.reference.at(watched.tables, micros(at)));
            let fail = |what| Err((watched.checker, format!("{what}, at {at} after {}", event())));
            if watched.checker == "T-UNIQUE"
                && let Some(entry) = snapshot.duplicate(watched.base)
            {
                return fail(format!("two rows of {} have {entry:?}", self.tables.all[watched.base].name));
            }
            if is_chosen(watched) {
                snapshot.hide(watched.hidden.clone());
                if let Some(what) = watched.probes.iter().find_map(|probe| probe.difference(&self.rows, snapshot, at)) {
                    return fail(what);
                }
                self.counters.add("programs: view compared", (watched.checker == "T-VIEW").into());
            }
        }
        Ok(())
    }

    /// Returns false if the reference cannot follow the transaction.
    fn run(&mut self, txn: &Committed<'_>) -> Verdict<bool> {
        self.follow_columns(txn)?;
        if let Some(schema) = &txn.schema {
            for view in schema.keyspaces[KEYSPACE].tables.values().filter(|table| table.view().is_some()) {
                if self.watch(schema, view) {
                    self.counters
                        .add(if view.is_hidden() { "programs: index built" } else { "programs: view built" }, 1);
                    self.compare(txn.at, |_| true, || format!("the build of {}", view.name))?;
                }
            }
            return Ok(true);
        }
        let mut written = BTreeSet::new();
        let mut written_keys: BTreeSet<&Key> = BTreeSet::new();
        for member @ Member { attempt, .. } in &txn.members {
            let told = Told::of(&member.result);
            if !self.run_member(txn, member, &told)? {
                return Ok(false);
            }
            if attempt.is_write && told.is_success() {
                let has_key = |table: &cql_txn::Table| attempt.keys.iter().any(|key| key.table == table.id);
                let bases = BASES.iter().filter(|name| attempt.bound.table(KEYSPACE, name).is_some_and(has_key));
                written.extend(bases.map(|name| self.tables.base(&attempt.bound, name)));
                let is_shared =
                    attempt.keys.iter().any(|key| self.views.contains_key(&key.table) && written_keys.contains(key));
                self.counters.add("programs: members share a key of a view", is_shared.into());
                written_keys.extend(&attempt.keys);
            }
        }
        crate::cql::apply(&mut self.rows, txn.at, &txn.outcome.writes);
        if !written.is_empty() {
            // The lookups in an index cost more than all other probes, and its users show a wrong entry too.
            let is_chosen = |watched: &Watched<'_>| written.contains(&watched.base) && watched.checker != "T-UNIQUE";
            let text = |member: &Member<'_>| format!("op {}, {}", member.number, member.attempt.text());
            self.compare(txn.at, is_chosen, || Vec::from_iter(txn.members.iter().map(text)).join("; "))?;
        }
        Ok(true)
    }

    fn run_member(&mut self, txn: &Committed<'_>, member: &Member<'_>, told: &Told) -> Verdict<bool> {
        let Member { attempt, number, .. } = member;
        let time = micros(txn.at);
        if attempt.purpose == Purpose::Build {
            self.note_duplicates(&attempt.bound, time);
        }
        if matches!(attempt.purpose, Purpose::Build | Purpose::Scout) || *told == Told::Missed {
            return Ok(true);
        }
        let wrong = |expected: &Told| {
            let checker = if [told, expected].contains(&&Told::Duplicate) { "T-UNIQUE" } else { "T-REPLAY" };
            Err((checker, format!("op {number}, {}, returned {told}, expected {expected}", attempt.text())))
        };
        if let Some(first) = attempt.request_id.and_then(|id| self.answered.insert(id, told.clone())) {
            self.counters.add("programs: request repeated", 1);
            return if first == *told { Ok(true) } else { wrong(&first) };
        }
        let commits = attempt.is_write && told.is_success();
        let mut after = self.reference.clone();
        let expected = self.tables.run(&mut after, attempt, told, time, &self.abandoned);
        // Its result need not show what it has read, but its writes may depend on that.
        if commits && let Some(excuse) = self.excuse(txn, member, false) {
            self.counters.add(&format!("programs: excused by {excuse:?}"), 1);
            return Ok(false);
        }
        match expected {
            Expected::Told(expected) if expected == *told => self.count(attempt, told, &member.result),
            Expected::Anything if !matches!(told, Told::Unexpected(_)) => {}
            Expected::Anything => return wrong(&Told::Conflict),
            Expected::Told(expected) => {
                let excuse = self.excuse(txn, member, [told, &expected].contains(&&Told::Duplicate));
                let Some(excuse) = excuse.filter(|_| !matches!(told, Told::Unexpected(_))) else {
                    return wrong(&expected);
                };
                self.counters.add(&format!("programs: excused by {excuse:?}"), 1);
                return Ok(!commits);
            }
        }
        if commits {
            self.check_images(txn, member, &after)?;
            self.abandon_views(txn, member);
            self.reference = after;
        }
        Ok(true)
    }

    fn count(&mut self, attempt: &Attempt, told: &Told, result: &Blob) {
        let name = match (told, attempt.purpose) {
            (Told::Conflict, _) => "programs: conflict",
            (Told::Duplicate, _) => "programs: duplicate refused",
            _ if super::is_strict_failure(result) => "programs: refused by a strict table",
            _ if !told.is_success() => "programs: null key refused",
            (_, Purpose::Commit) => "programs: commit replayed",
            (_, Purpose::Trial) => "programs: trial replayed",
            _ => "programs: statement replayed",
        };
        self.counters.add(name, 1);
    }

    fn check_failures<'s>(&mut self, schemas: impl Iterator<Item = &'s Arc<Schema>>) -> Verdict<()> {
        let mut active = BTreeSet::new();
        for view in schemas.flat_map(|schema| schema.keyspaces[KEYSPACE].tables.values()) {
            let build = view.build();
            if build.is_active() {
                active.insert(view.id);
            } else if let Build::Failed(why) = build
                && active.remove(&view.id)
            {
                self.counters.add("programs: build failed", 1);
                if !self.may_fail.contains(&view.id) {
                    return Err((
                        "T-UNIQUE",
                        format!("the build of {} has failed without duplicates: {why}", view.name),
                    ));
                }
            }
        }
        Ok(())
    }

    fn note_duplicates(&mut self, schema: &Schema, time: i64) {
        let snapshot = self.reference.at(self.tables.as_of(schema), time);
        for base in BASES {
            if snapshot.duplicate(self.tables.base(schema, base)).is_some() {
                self.may_fail.extend(schema.table(KEYSPACE, &index_of(base)).map(|index| index.id));
            }
        }
    }

    /// Why a view that `member` reads may differ from the reference. If `is_of_index`, the unique indexes of the tables that
    /// it writes count too.
    fn excuse(&self, txn: &Committed<'_>, member: &Member<'_>, is_of_index: bool) -> Option<Excuse> {
        let attempt = member.attempt;
        let names = attempt.steps.iter().flat_map(|step| step.statement.views());
        let read = names.filter_map(|name| attempt.bound.table(KEYSPACE, &name));
        let written = BASES.iter().filter(|base| is_of_index && attempt.may_change(base));
        let checked = written.filter_map(|base| attempt.followed.table(KEYSPACE, &index_of(base)));
        read.chain(checked).find_map(|view| {
            if self.is_narrowed && !lacks_column(&attempt.bound) && self.catalog.needs_no_value(view.view()?) {
                return Some(Excuse::ColumnDropped);
            }
            if self.watched.contains_key(&view.id) {
                return None;
            }
            excuses::of_unwatched(self.committed, (txn, member), view, self.views[&view.id])
        })
    }

    fn abandon_views(&mut self, txn: &Committed<'_>, member: &Member<'_>) {
        for (id, base) in &self.views {
            if member.attempt.followed.has_dropped(*id) && fences::written(txn, member).any(|table| table.id == *base) {
                self.abandoned.insert(*id);
                self.counters.add("programs: view dropped", self.watched.remove(id).is_some().into());
            }
        }
    }

    fn check_images(&mut self, txn: &Committed<'_>, member: &Member<'_>, after: &Reference<'_>) -> Verdict<()> {
        let schema = &member.attempt.followed;
        let is_due = |table: &&cql_txn::Table| {
            table.has_row_images() && member.attempt.keys.iter().any(|key| key.table == table.id)
        };
        for table in BASES.iter().filter_map(|name| schema.table(KEYSPACE, name)).filter(is_due) {
            let base = self.tables.base(schema, &table.name);
            let rows =
                |reference: &Reference<'_>| reference.at(self.tables.as_of(schema), micros(txn.at)).named_rows(base);
            let count = images::objects(table, txn.at, &txn.outcome.writes, member.index)
                .ok_or_else(|| "the feed cannot decode the write".to_owned())
                .and_then(|objects| images::check(table, &objects, &rows(&self.reference), &rows(after)))
                .map_err(|what| ("T-IMAGE", format!("{what}, for op {}, {}", member.number, member.attempt.text())))?;
            self.counters.add("programs: image compared", count);
        }
        Ok(())
    }
}
