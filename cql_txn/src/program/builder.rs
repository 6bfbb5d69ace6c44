//! Builds materialized views and unique indexes while their base tables take writes.
//!
//! Before each stage of a [`Build`] does its work, every write that was bound for the stage before must have finished or
//! be refused. The copy then lists the base's partitions in token order, and adds their rows to the view in transactions
//! that also read them. Such a transaction is right whenever it runs and however often, so any number of nodes may
//! build at once, and one that takes over starts from the progress in the schema.
//!
//! Every node runs a builder. To save work, each waits for those of a lower [rank](Builder::set_rank), but only while the
//! schema shows progress. No node can therefore hold a build or a fence up, whatever is wrong with it.
//! A node that reaches no quorum of the schema's replicas must not poll its builder. Its transactions would stay
//! undecided, and those of the other builders would wait for their recovery.
//!
//! A unique index stays announced until the logged batches from before it have ended, because it could reject their replays.
//!
//! The builder also confirms each [`Fence`] of a base, and keeps the values of rows out of the schema.

mod copy;

use super::duplicates;
use crate::{Bound, Outcome, decode_result};
use copy::{Copy, Progress};
use cql_schema::ddl::{Ddl, ViewChange};
use cql_schema::{Build, Fence, Keyspace, Schema, Table, schema_key};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Blob, Micros, TableId, TxnKind};
use std::collections::BTreeMap;

/// Each report of progress is a change of the schema, after which all statements are prepared again.
const REPORT_PERIOD: Micros = Micros::from_secs(5);
const RETRY_PAUSE: Micros = Micros::from_millis(200);
/// By then the replicas that are up know that a table has lost its last view.
const RELEASE_DELAY: Micros = Micros::from_secs(5);

/// How long a builder waits for the one of the lowest rank: to report on a copy, and to take any other step.
const COPY_TIMEOUT: Micros = Micros(3 * REPORT_PERIOD.0);
const STEP_TIMEOUT: Micros = Micros::from_secs(2);

/// Work for the host, which answers each task with one call of [`Builder::on_result`].
#[derive(Clone, PartialEq, Debug)]
pub enum BuildTask {
    /// List keys through Accord.
    List(ListKeys),
    /// Run a transaction.
    Transact(Bound),
}

/// What a replica must report about a version of the schema, which it has persisted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Awaited {
    /// See [`protocol::StoreReport::views_enforced`].
    Generations(u64),
    /// See [`protocol::StoreReport::schema_drained`].
    Drops(u64),
}

/// The result of a [`BuildTask`].
#[derive(Clone, PartialEq, Debug)]
pub enum TaskResult {
    /// The keys.
    Listed(KeysListed),
    /// The result of the transaction.
    Executed(Blob),
    /// The task has failed, or its outcome is unknown.
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Announced,
    Copying,
    Fencing(Fence),
    /// The table is a base without views or row images.
    Releasing,
    /// The stored reason of a failure quotes values.
    Redacting,
}

/// What a task is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Purpose {
    #[default]
    Copy,
    Duplicates,
    Schema,
}

/// The builder that has last worked on a table, as far as this one knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lead {
    Unknown,
    Own,
    /// Another has stored more progress than this one has made.
    Other,
}

/// The work for one table at one stage.
#[derive(Debug)]
struct Job {
    keyspace: String,
    name: String,
    stage: Stage,
    /// A version of the schema that has the stage.
    version: u64,
    /// Present once the writers of the stage before are gone.
    copy: Option<Copy>,
    has_stored_duplicates: bool,
    /// Whether it is an announced unique index on a table that logged batches may have written.
    awaits_batches: bool,
    due: Micros,
    reported_at: Micros,
    /// The progress in the schema, and since when it has been that.
    stored: (Build, Micros),
    lead: Lead,
}

/// The state machine. It has at most one task in flight, and its views take turns.
#[derive(Debug)]
pub struct Builder {
    /// Bytes per second.
    rate: u64,
    rank: u64,
    /// Selects its jobs.
    takes: fn(Stage) -> bool,
    jobs: BTreeMap<TableId, Job>,
    /// The version of the schema that has those jobs.
    listed_version: u64,
    /// The version that its last change of the schema has seen. It decides nothing by an older one.
    seen_version: u64,
    /// The job of the last task, and its purpose.
    last: (TableId, Purpose),
    /// When it was last polled, and so when the task in flight began.
    polled_at: Micros,
    resume_at: Micros,
    /// See [`Self::set_batches_ended`].
    batches_ended: u64,
}

fn stage_of(table: &Table) -> Option<Stage> {
    if let Some(fence) = table.fence() {
        return Some(Stage::Fencing(fence));
    }
    match table.build() {
        Build::Announced => Some(Stage::Announced),
        Build::Copying { .. } => Some(Stage::Copying),
        build if build.quoting_reason().is_some() => Some(Stage::Redacting),
        _ => (table.is_followed() && !table.has_views_or_images()).then_some(Stage::Releasing),
    }
}

fn may_reject_batches(keyspace: &Keyspace, view: &Table) -> bool {
    let base = view.view().filter(|view| view.is_unique()).and_then(|index| keyspace.tables.get(index.base));
    base.is_some_and(|base| base.sets_keep_deletions())
}

impl Builder {
    /// A builder that copies at most `rate` bytes per second.
    pub fn new(rate: u64) -> Self {
        Self {
            rate: rate.max(1),
            rank: 0,
            takes: |_| true,
            polled_at: Micros(0),
            jobs: BTreeMap::new(),
            listed_version: 0,
            seen_version: 0,
            last: Default::default(),
            resume_at: Micros(0),
            batches_ended: u64::MAX,
        }
    }

    /// Two builders that share the work of one. Writes wait for a fence, so the second confirms those, even while a task
    /// of the first waits for a blocked shard.
    pub fn pair(rate: u64) -> [Self; 2] {
        [
            Self { takes: |stage| !matches!(stage, Stage::Fencing(_)), ..Self::new(rate) },
            Self { takes: |stage| matches!(stage, Stage::Fencing(_)), ..Self::new(rate) },
        ]
    }

    /// Changes the most bytes per second.
    pub fn set_rate(&mut self, rate: u64) {
        self.rate = rate.max(1);
    }

    /// Sets the number of nodes that are up and have a lower id.
    pub fn set_rank(&mut self, rank: usize) {
        self.rank = rank as u64;
    }

    /// Sets the version of the schema before which all logged batches have ended. A host without batches need not call it.
    pub fn set_batches_ended(&mut self, version: u64) {
        self.batches_ended = version;
    }

    /// The lowest version of the schema for whose older batches a build waits.
    pub fn awaited_batches(&self) -> Option<u64> {
        let awaited = self.jobs.values().filter(|job| job.awaits_batches).map(|job| job.version);
        awaited.filter(|version| *version > self.batches_ended).min()
    }

    /// Whether it works on a build or a fence. [`Self::poll`] is then due every few milliseconds.
    pub fn is_busy(&self) -> bool {
        let is_urgent = |job: &Job| !matches!(job.stage, Stage::Releasing | Stage::Redacting);
        self.jobs.values().any(|job| is_urgent(job) && job.is_turn_of(self.rank, self.polled_at))
    }

    fn list_jobs(&mut self, now: Micros, schema: &Schema) {
        if std::mem::replace(&mut self.listed_version, schema.version) == schema.version {
            return;
        }
        let mut known = std::mem::take(&mut self.jobs);
        // A restore installs its tables before it has loaded their rows.
        for (keyspace, table) in schema.tables().filter(|(keyspace, _)| Keyspace::staged_by(&keyspace.name).is_none()) {
            let Some(stage) = stage_of(table).filter(|stage| (self.takes)(*stage)) else { continue };
            let is_same = |job: &Job| job.stage == stage && job.keyspace == keyspace.name && job.name == table.name;
            let has_announced =
                known.get(&table.id).is_some_and(|job| job.stage == Stage::Announced && job.lead == Lead::Own);
            let due = if stage == Stage::Releasing { now + RELEASE_DELAY } else { now };
            let mut job = known.remove(&table.id).filter(is_same).unwrap_or_else(|| Job {
                keyspace: keyspace.name.clone(),
                name: table.name.clone(),
                stage,
                version: schema.version,
                copy: None,
                has_stored_duplicates: false,
                awaits_batches: stage == Stage::Announced && may_reject_batches(keyspace, table),
                due,
                reported_at: now,
                stored: (table.build(), due),
                lead: if has_announced { Lead::Own } else { Lead::Unknown },
            });
            if job.stored.0 != table.build() {
                job.stored = (table.build(), now);
                if job.copy.as_ref().is_none_or(|copy| copy.is_behind(&job.stored.0)) {
                    job.lead = Lead::Other;
                }
            }
            self.jobs.insert(table.id, job);
        }
    }

    /// The next task, if one is due. No task may be in flight.
    ///
    /// `is_enforced` tells whether enough replicas of a replication group have reported what is awaited, for
    /// the keys of some tables. If it is given none, it answers for all.
    pub fn poll(
        &mut self,
        now: Micros,
        schema: &Schema,
        is_enforced: &dyn Fn(u8, &[TableId], Awaited) -> bool,
    ) -> Option<BuildTask> {
        self.list_jobs(now, schema);
        self.polled_at = now;
        if schema.version < self.seen_version {
            return None;
        }
        // The rate limits only the copies, because writes may wait for a fence.
        let is_paced = |job: &Job| job.stage == Stage::Copying && now < self.resume_at;
        let is_due = |job: &Job| job.due <= now && !is_paced(job) && job.is_turn_of(self.rank, now);
        let mut due = Vec::from_iter(self.jobs.iter_mut().filter(|(_, job)| is_due(job)));
        due.sort_by_key(|(id, _)| **id <= self.last.0);
        for (id, job) in due {
            let keyspace = &schema.keyspaces[&job.keyspace];
            let table = &keyspace.tables[&job.name];
            let awaited = match job.stage {
                Stage::Fencing(Fence::Readers(_)) => Awaited::Drops(job.version),
                _ => Awaited::Generations(job.version),
            };
            // The table whose writes must know of the change.
            let written = match job.stage {
                Stage::Fencing(Fence::Readers(_)) => None,
                Stage::Fencing(_) => Some(table.id),
                _ => table.view().and_then(|view| Some(keyspace.tables.get(view.base)?.id)),
            };
            let mut change = match job.stage {
                Stage::Releasing => ViewChange::Release,
                Stage::Redacting => ViewChange::Redact,
                _ if job.awaits_batches && job.version > self.batches_ended => continue,
                _ if job.copy.is_none() && !is_enforced(keyspace.group_of(table), written.as_slice(), awaited) => {
                    continue;
                }
                Stage::Fencing(fence) => ViewChange::Confirm(*id, fence),
                Stage::Announced => ViewChange::Advance(*id, Build::Copying { through: None, rows: 0 }),
                Stage::Copying => match job.copy_next(now, schema, keyspace, table) {
                    Progress::Task(task) => {
                        self.last = (*id, Purpose::Copy);
                        return Some(task);
                    }
                    Progress::Reached(build) => ViewChange::Advance(*id, build),
                },
            };
            let build = match &mut change {
                ViewChange::Advance(_, build) => std::mem::replace(build, build.redacted()),
                _ => table.build(),
            };
            // A client that learns of the failure must find the values that the schema lacks.
            if let Some(reason) = build.quoting_reason().filter(|_| !job.has_stored_duplicates)
                && let Ok(bound) = duplicates::store(schema, keyspace, table, reason)
            {
                self.last = (*id, Purpose::Duplicates);
                return Some(BuildTask::Transact(bound));
            }
            self.last = (*id, Purpose::Schema);
            let ddl = Ddl::View { keyspace: job.keyspace.clone(), base: None, name: job.name.clone(), change };
            let body = ddl.encode(schema).ok()?;
            return Some(BuildTask::Transact(Bound::of(TxnKind::Write, vec![schema_key(schema.largest_group)], body)));
        }
        None
    }

    /// Takes the result of the task in flight.
    pub fn on_result(&mut self, now: Micros, result: TaskResult) {
        let (id, purpose) = self.last;
        // A copy whose tasks time out leaves the other jobs half of the time.
        let yields = purpose == Purpose::Copy && self.jobs.len() > 1;
        let pause = if yields { RETRY_PAUSE.max(now - self.polled_at) } else { RETRY_PAUSE };
        let Some(job) = self.jobs.get_mut(&id) else { return };
        job.due = now + pause;
        job.lead = Lead::Own;
        if purpose == Purpose::Duplicates {
            if matches!(result, TaskResult::Executed(_)) {
                job.has_stored_duplicates = true;
                job.due = now;
            }
        } else if purpose == Purpose::Schema {
            if let TaskResult::Executed(result) = &result
                && let Ok(Outcome::Schema(_, version)) = decode_result(result).map(|result| result.outcome)
            {
                self.seen_version = version;
                job.due = now;
            }
        } else if let Some(bytes) = job.copy.as_mut().and_then(|copy| copy.on_result(result)) {
            job.due = now;
            self.resume_at = now + Micros((bytes as u64).saturating_mul(1_000_000) / self.rate);
        }
    }
}

impl Job {
    fn is_turn_of(&self, rank: u64, now: Micros) -> bool {
        // A successor's first report is due after one period, so the next one need not wait for a whole timeout.
        let (first, further) = match self.stage {
            Stage::Copying => (COPY_TIMEOUT, REPORT_PERIOD + STEP_TIMEOUT),
            _ => (STEP_TIMEOUT, STEP_TIMEOUT),
        };
        let before = match self.lead {
            Lead::Own => 0,
            Lead::Unknown => rank,
            Lead::Other => rank.max(1),
        };
        before == 0 || now >= self.stored.1 + first + Micros((before - 1) * further.0)
    }

    fn copy_next(&mut self, now: Micros, schema: &Schema, keyspace: &Keyspace, view: &Table) -> Progress {
        protocol::invariant!(self.stage == Stage::Copying, "no row is copied before all writers know the view");
        let stored = view.build();
        // Another node may have got further.
        self.copy.take_if(|copy| copy.is_behind(&stored));
        let copy = self.copy.get_or_insert_with(|| Copy::after(&stored));
        protocol::invariant!(!copy.is_behind(&stored), "the progress of a build never falls");
        if now >= self.reported_at + REPORT_PERIOD && copy.reached() > stored {
            self.reported_at = now;
            return Progress::Reached(copy.reached());
        }
        copy.next(schema, keyspace, view).unwrap_or_else(|error| Progress::Reached(Build::Failed(error.message)))
    }
}
