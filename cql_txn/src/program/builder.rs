//! Builds materialized views and unique indexes, and runs jobs, while their tables take writes.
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
//! A [`Job`] walks its table in the same way, but keeps its position in a row of its own. One that checks a new constraint
//! first waits, as a build does, until the writers that lack the constraint are gone.
//!
//! The builder also confirms each [`Fence`] of a base, and keeps the values of rows out of the schema.

mod copy;
mod listing;
mod read_ahead;
mod walk;

use super::duplicates;
use crate::roles::Catalog;
use crate::{Bound, Outcome, decode_result};
use copy::{Copy, Progress};
use cql_schema::ddl::{Ddl, JobChange, ViewChange};
use cql_schema::{Build, Fence, Job, JobState, JobWork, Keyspace, Schema, Table};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, ClusterVersion, Micros, TableId};
use std::collections::BTreeMap;
use std::sync::Arc;
use walk::{Next, Subject, Walk};

/// Each report of progress is a change of the schema, after which all statements are prepared again.
const REPORT_PERIOD: Micros = Micros::from_secs(5);
const RETRY_PAUSE: Micros = Micros::from_millis(200);
/// By then the replicas that are up know that a table has lost its last view.
const RELEASE_DELAY: Micros = Micros::from_secs(5);
/// By then the writes that were bound before a column was dropped have ended.
const ERASE_DELAY: Micros = Micros::from_secs(60);

/// Each request of a client that ends during a task delays the next task by this long, so that an idle node never pauses.
const YIELD_PER_REQUEST: Micros = Micros::from_millis(2);
/// That pause is at most this many times the task's own time. The fixed limit is for distant replicas, where a task
/// mostly waits.
const YIELD_FACTOR_MAX: u64 = 3;
const YIELD_MAX: Micros = Micros::from_millis(60);

/// How long a builder waits for the one of the lowest rank: to report on a copy, and to take any other step.
const COPY_TIMEOUT: Micros = Micros(3 * REPORT_PERIOD.0);
const STEP_TIMEOUT: Micros = Micros::from_secs(2);

/// Work for the host, which answers each task with one call of [`Builder::on_result`].
#[derive(Clone, PartialEq, Debug)]
pub enum BuildTask {
    /// List keys through Accord, and with a body read their partitions on the way.
    List(ListKeys, Option<Blob>),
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
    Listed(RangeRead),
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
    /// The table has this many dropped columns, and needs a job that erases their values.
    Unerased(u16),
    /// A job is in this run, and perhaps being cancelled.
    Walking(u32, JobState),
}

/// Under which rights a [`Builder`] runs jobs.
#[derive(Clone, Debug, Default)]
pub enum JobRights {
    /// It runs none, because some node could not execute them, or because the roles may be outdated.
    #[default]
    None,
    /// Logins are off.
    Unchecked,
    /// A client's job needs the permissions of its role.
    Of(Arc<Catalog>),
}

/// The table, and the id of its job or zero.
type AssignmentId = (TableId, u64);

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
struct Assignment {
    keyspace: String,
    name: String,
    stage: Stage,
    /// A version of the schema that has the stage.
    version: u64,
    /// Present once the writers of the stage before are gone.
    copy: Option<Copy>,
    /// The name of the job and its state in the schema, if that is the work.
    job: Option<(String, Job)>,
    /// Like `copy`, for a job.
    walk: Option<Walk>,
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
    /// Selects its assignments.
    takes: fn(Stage) -> bool,
    assignments: BTreeMap<AssignmentId, Assignment>,
    /// The version of the schema that has those assignments.
    listed_version: u64,
    /// The version that its last change of the schema has seen. It decides nothing by an older one.
    seen_version: u64,
    /// The assignment of the last task, and its purpose.
    last: (AssignmentId, Purpose),
    /// When it was last polled, and so when the task in flight began.
    polled_at: Micros,
    /// No copy or job goes on before this time.
    resume_at: Micros,
    /// See [`Self::set_requests`]: the count when the task in flight began, and the latest.
    requests: (u64, u64),
    /// See [`Self::set_batches_ended`].
    batches_ended: u64,
    job_rights: JobRights,
    cluster_version: ClusterVersion,
}

fn stage_of(table: &Table) -> Option<Stage> {
    if let Some(fence) = table.fence() {
        return Some(Stage::Fencing(fence));
    }
    match table.build() {
        Build::Announced => Some(Stage::Announced),
        Build::Copying { .. } => Some(Stage::Copying),
        build if build.quoting_reason().is_some() => Some(Stage::Redacting),
        _ if table.is_followed() && !table.enforces_generation() => Some(Stage::Releasing),
        _ => table.unerased_columns().map(Stage::Unerased),
    }
}

/// All work for a table, each with the progress that the schema has of it.
fn stages_of(table: &Table) -> impl Iterator<Item = (Stage, Build, Option<(String, Job)>)> {
    let jobs = table.jobs().filter(|(_, job)| job.state.is_active());
    let jobs = jobs
        .map(|(name, job)| (Stage::Walking(job.run, job.state), job.progress.as_build(), Some((name.to_owned(), job))));
    stage_of(table).map(|stage| (stage, table.build(), None)).into_iter().chain(jobs)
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
            assignments: BTreeMap::new(),
            listed_version: 0,
            seen_version: 0,
            last: Default::default(),
            resume_at: Micros(0),
            requests: (0, 0),
            batches_ended: u64::MAX,
            job_rights: JobRights::None,
            cluster_version: ClusterVersion::LATEST,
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

    /// Sets the active cluster version. Only from version 7 on does a copy read ahead, and leave the caches as they are.
    pub fn set_cluster_version(&mut self, version: ClusterVersion) {
        self.cluster_version = version;
    }

    /// Sets how many requests of clients the node has answered so far. Copies and jobs yield to those that end between a
    /// poll and its result.
    pub fn set_requests(&mut self, count: u64) {
        self.requests.1 = count;
    }

    /// When the pause of the copies and jobs ends.
    pub fn resume_at(&self) -> Micros {
        self.resume_at
    }

    /// Lets it run jobs, or stops that.
    pub fn set_job_rights(&mut self, rights: JobRights) {
        self.job_rights = rights;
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
        let awaited = self
            .assignments
            .values()
            .filter(|assignment| assignment.awaits_batches)
            .map(|assignment| assignment.version);
        awaited.filter(|version| *version > self.batches_ended).min()
    }

    /// Whether it works on a build, a job or a fence. [`Self::poll`] is then due every few milliseconds.
    pub fn is_busy(&self) -> bool {
        let is_urgent = |assignment: &Assignment| {
            !matches!(assignment.stage, Stage::Releasing | Stage::Redacting | Stage::Unerased(_))
        };
        self.assignments
            .values()
            .any(|assignment| is_urgent(assignment) && assignment.is_turn_of(self.rank, self.polled_at))
    }

    fn list_assignments(&mut self, now: Micros, schema: &Schema) {
        if std::mem::replace(&mut self.listed_version, schema.version) == schema.version {
            return;
        }
        let mut known = std::mem::take(&mut self.assignments);
        // A restore installs its tables before it has loaded their rows.
        for (keyspace, table) in schema.tables().filter(|(keyspace, _)| Keyspace::staged_by(&keyspace.name).is_none()) {
            for (stage, progress, job) in stages_of(table).filter(|(stage, ..)| (self.takes)(*stage)) {
                let id = (table.id, job.as_ref().map_or(0, |(_, job)| job.id));
                let is_same =
                    |of: &Assignment| of.stage == stage && of.keyspace == keyspace.name && of.name == table.name;
                let has_announced =
                    known.get(&id).is_some_and(|of| of.stage == Stage::Announced && of.lead == Lead::Own);
                let due = match stage {
                    Stage::Releasing => now + RELEASE_DELAY,
                    Stage::Unerased(_) => now + ERASE_DELAY,
                    _ => now,
                };
                let mut assignment = known.remove(&id).filter(is_same).unwrap_or_else(|| Assignment {
                    keyspace: keyspace.name.clone(),
                    name: table.name.clone(),
                    stage,
                    version: schema.version,
                    copy: None,
                    job: None,
                    walk: None,
                    has_stored_duplicates: false,
                    awaits_batches: stage == Stage::Announced && may_reject_batches(keyspace, table),
                    due,
                    reported_at: now,
                    stored: (progress.clone(), due),
                    lead: if has_announced { Lead::Own } else { Lead::Unknown },
                });
                if assignment.stored.0 != progress {
                    let has_got_there = assignment.copy.as_ref().is_some_and(|copy| !copy.is_behind(&progress))
                        || assignment.walk.as_ref().is_some_and(|walk| walk.progress().as_build() >= progress);
                    assignment.stored = (progress, now);
                    if !has_got_there {
                        assignment.lead = Lead::Other;
                    }
                }
                assignment.job = job;
                self.assignments.insert(id, assignment);
            }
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
        self.list_assignments(now, schema);
        self.polled_at = now;
        self.requests.0 = self.requests.1;
        if schema.version < self.seen_version {
            return None;
        }
        // The rate limits only the copies and the jobs, because writes may wait for a fence.
        let is_paced = |assignment: &Assignment| {
            matches!(assignment.stage, Stage::Copying | Stage::Walking(..)) && now < self.resume_at
        };
        let is_due = |assignment: &Assignment| {
            assignment.due <= now && !is_paced(assignment) && assignment.is_turn_of(self.rank, now)
        };
        let mut due = Vec::from_iter(self.assignments.iter_mut().filter(|(_, assignment)| is_due(assignment)));
        due.sort_by_key(|(id, _)| **id <= self.last.0);
        for (id, assignment) in due {
            let keyspace = &schema.keyspaces[&assignment.keyspace];
            let table = &keyspace.tables[&assignment.name];
            if let Stage::Walking(..) | Stage::Unerased(_) = assignment.stage {
                let subject = (schema, keyspace, table);
                let Some((purpose, task)) = assignment.job_task(now, subject, &self.job_rights, is_enforced) else {
                    continue;
                };
                self.last = (*id, purpose);
                return Some(task);
            }
            let awaited = match assignment.stage {
                Stage::Fencing(Fence::Readers(_)) => Awaited::Drops(assignment.version),
                _ => Awaited::Generations(assignment.version),
            };
            // The table whose writes must know of the change.
            let written = match assignment.stage {
                Stage::Fencing(Fence::Readers(_)) => None,
                Stage::Fencing(_) => Some(table.id),
                _ => table.view().and_then(|view| Some(keyspace.tables.get(view.base)?.id)),
            };
            let mut change = match assignment.stage {
                Stage::Releasing => ViewChange::Release,
                Stage::Redacting => ViewChange::Redact,
                Stage::Walking(..) | Stage::Unerased(_) => unreachable!("jobs are handled above"),
                _ if assignment.awaits_batches && assignment.version > self.batches_ended => continue,
                _ if assignment.copy.is_none()
                    && !is_enforced(keyspace.group_of(table), written.as_slice(), awaited) =>
                {
                    continue;
                }
                Stage::Fencing(fence) => ViewChange::Confirm(id.0, fence),
                Stage::Announced => ViewChange::Advance(id.0, Build::Copying { through: None, rows: 0 }),
                Stage::Copying => match assignment.copy_next(now, (schema, keyspace, table), self.cluster_version) {
                    Progress::Task(task) => {
                        self.last = (*id, Purpose::Copy);
                        return Some(task);
                    }
                    Progress::Reached(build) => ViewChange::Advance(id.0, build),
                },
            };
            let build = match &mut change {
                ViewChange::Advance(_, build) => std::mem::replace(build, build.redacted()),
                _ => table.build(),
            };
            // A client that learns of the failure must find the values that the schema lacks.
            if let Some(reason) = build.quoting_reason().filter(|_| !assignment.has_stored_duplicates)
                && let Ok(bound) = duplicates::store(schema, keyspace, table, reason)
            {
                self.last = (*id, Purpose::Duplicates);
                return Some(BuildTask::Transact(bound));
            }
            self.last = (*id, Purpose::Schema);
            let ddl =
                Ddl::View { keyspace: assignment.keyspace.clone(), base: None, name: assignment.name.clone(), change };
            return Some(BuildTask::Transact(Bound::of_ddl(&ddl, schema).ok()?));
        }
        None
    }

    /// Takes the result of the task in flight.
    pub fn on_result(&mut self, now: Micros, result: TaskResult) {
        let (id, purpose) = self.last;
        // A copy whose tasks time out leaves the other assignments half of the time.
        let yields = purpose == Purpose::Copy && self.assignments.len() > 1;
        let pause = if yields { RETRY_PAUSE.max(now - self.polled_at) } else { RETRY_PAUSE };
        let Some(assignment) = self.assignments.get_mut(&id) else { return };
        assignment.due = now + pause;
        assignment.lead = Lead::Own;
        if purpose == Purpose::Duplicates {
            if matches!(result, TaskResult::Executed(_)) {
                assignment.has_stored_duplicates = true;
                assignment.due = now;
            }
        } else if purpose == Purpose::Schema {
            if let TaskResult::Executed(result) = &result
                && let Ok(Outcome::Schema(_, version)) = decode_result(result).map(|result| result.outcome)
            {
                self.seen_version = version;
                assignment.due = now;
            }
        } else if let Some((bytes, period)) = assignment.on_work_result(result) {
            assignment.due = self.polled_at + period;
            let at_rate = Micros((bytes as u64).saturating_mul(1_000_000) / self.rate);
            let requested = Micros(self.requests.1.saturating_sub(self.requests.0).saturating_mul(YIELD_PER_REQUEST.0));
            let yielded = requested.min(Micros((now - self.polled_at).0 * YIELD_FACTOR_MAX)).min(YIELD_MAX);
            self.resume_at = (self.polled_at + at_rate).max(now + yielded);
        }
    }
}

impl Assignment {
    fn is_turn_of(&self, rank: u64, now: Micros) -> bool {
        // A successor's first report is due after one period, so the next one need not wait for a whole timeout.
        let (first, further) = match self.stage {
            Stage::Copying | Stage::Walking(..) => (COPY_TIMEOUT, REPORT_PERIOD + STEP_TIMEOUT),
            _ => (STEP_TIMEOUT, STEP_TIMEOUT),
        };
        let before = match self.lead {
            Lead::Own => 0,
            Lead::Unknown => rank,
            Lead::Other => rank.max(1),
        };
        before == 0 || now >= self.stored.1 + first + Micros((before - 1) * further.0)
    }

    /// Returns the bytes that the task has read, and how long after its start the next one is due; `None` if it has failed.
    fn on_work_result(&mut self, result: TaskResult) -> Option<(usize, Micros)> {
        match &mut self.walk {
            Some(walk) => walk.on_result(result),
            None => Some((self.copy.as_mut()?.on_result(result)?, Micros(0))),
        }
    }

    /// The next task of its job, or the one that creates the job.
    fn job_task(
        &mut self,
        now: Micros,
        (schema, keyspace, table): (&Schema, &Keyspace, &Table),
        rights: &JobRights,
        is_enforced: &dyn Fn(u8, &[TableId], Awaited) -> bool,
    ) -> Option<(Purpose, BuildTask)> {
        let roles = match rights {
            JobRights::None => return None,
            JobRights::Unchecked => None,
            JobRights::Of(catalog) => Some(&**catalog),
        };
        let change_job = |name: String, id, change| {
            let ddl = Ddl::Job { keyspace: keyspace.name.clone(), name, id, written: None, change };
            Some((Purpose::Schema, BuildTask::Transact(Bound::of_ddl(&ddl, schema).ok()?)))
        };
        if let Stage::Unerased(dropped) = self.stage {
            let work = JobWork::Erase(dropped);
            let create = JobChange::Create {
                if_not_exists: true,
                table: table.name.clone(),
                work,
                rate: None,
                text: String::new(),
            };
            return change_job(
                format!("erase_{}_{}", schema.version, table.id.0),
                Job::id_at(schema.version, u16::MAX),
                create,
            );
        }
        let (name, job) = self.job.as_ref()?;
        let awaits_writers = self.walk.is_none() && job.checked_column().is_some() && job.state == JobState::Running;
        if awaits_writers && !is_enforced(keyspace.group_of(table), &[table.id], Awaited::Generations(self.version)) {
            return None;
        }
        let walk = self.walk.get_or_insert_with(Walk::new);
        if now >= self.reported_at + REPORT_PERIOD && walk.progress().as_build() > self.stored.0 {
            self.reported_at = now;
            return change_job(name.clone(), job.id, JobChange::Report(job.run, walk.progress(), JobState::Running));
        }
        match walk.next(Subject { schema, keyspace, table, job, roles }) {
            Next::Task(task) => Some((Purpose::Copy, task)),
            Next::Ended(progress, state) => {
                change_job(name.clone(), job.id, JobChange::Report(job.run, progress, state))
            }
            Next::Wait => None,
        }
    }

    fn copy_next(
        &mut self,
        now: Micros,
        (schema, keyspace, view): (&Schema, &Keyspace, &Table),
        version: ClusterVersion,
    ) -> Progress {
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
        copy.next(schema, keyspace, view, version >= ClusterVersion::V7)
            .unwrap_or_else(|error| Progress::Reached(Build::Failed(error.message)))
    }
}
