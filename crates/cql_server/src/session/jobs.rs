//! Makes a statement that starts or cancels a job wait for its end, so that a script can go on. Tells a client why a job
//! has failed.
//!
//! A new constraint and a cancellation promise something about the rows, so their statements succeed only once that holds.
//! CREATE JOB and RESUME JOB promise only that the job runs.

use super::Attempt;
use super::view_build::{POLL_PERIOD, REASON_WAIT, WAIT_MAX, read_until};
use crate::backend::NewTxn;
use crate::error::Error;
use crate::local_reply::LocalReply;
use crate::reply::Reply;
use crate::server::Server;
use crate::system::{Filter, VirtualRead, jobs};
use cql_txn::program::JobRead;
use cql_txn::{Ddl, Job, JobChange, JobState, Keyspace, Outcome, Schema, Table, TableChange, TxnResult};
use std::rc::Rc;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

const REASON_IS_HIDDEN: &str = "only a role with SELECT on its tables sees the reason";
const JOB_GOES_ON: &str = "the job goes on in the background and may still fail; it has changed only some rows until \
                           accord.jobs shows that it is done";
const CHECK_GOES_ON: &str = "the constraint is committed, but the stored rows are still being checked, and it is \
                             removed if one fails; follow that in accord.jobs";
const NOT_CANCELLED: &str =
    "the job may still change rows, until enough replicas are up; repeat the statement to wait on";

/// Why `job` has failed.
async fn reason(server: &Server, (keyspace, table): (&Keyspace, &Table), job: &Job, deadline: Instant) -> String {
    let read = JobRead::of_cursor(keyspace, table, job);
    let result = read_until(server, Some(read.txn()), deadline).await;
    result.and_then(|result| read.reason_in(&result)).unwrap_or_else(|| "the reason cannot be read".to_owned())
}

impl Attempt<'_> {
    /// Answers a read of `accord.jobs`.
    pub(super) fn read_jobs(&self, reply: LocalReply, wanted: Filter) -> Result<(), Error> {
        let server = Rc::clone(&self.server);
        let read = VirtualRead::new(server.admit(&self.outbox)?, reply, wanted);
        let schema = server.backend().schema();
        // The counts tell about the rows of the walked table, and a reason about those of the written one too.
        let may_read = Vec::from_iter(schema.jobs().map(|(keyspace, table, _, job)| {
            let written = job.statement().and_then(|statement| statement.tables.last());
            (self.may_read(&keyspace.name, &table.name), written.is_none_or(|of| self.may_read(&of.keyspace, &of.name)))
        }));
        drop(spawn_local(async move {
            let deadline = Instant::now() + REASON_WAIT;
            let mut rows = Vec::new();
            for ((keyspace, table, name, job), may_read) in schema.jobs().zip(may_read) {
                let detail = match may_read {
                    (false, _) => continue,
                    _ if job.state != JobState::Failed => None,
                    (true, false) => Some(REASON_IS_HIDDEN.to_owned()),
                    (true, true) => Some(reason(&server, (keyspace, table), &job, deadline).await),
                };
                rows.push(jobs::row(&keyspace.name, table, name, &job, detail));
            }
            rows.sort_by(|one, other| one[..2].cmp(&other[..2]));
            read.deliver_cells(&rows);
        }));
        Ok(())
    }

    /// Present if `ddl` may start or cancel a job.
    pub(super) fn job_wait(&self, ddl: &Ddl, schema: &Schema) -> Option<Box<JobWait>> {
        let (keyspace, subject, may_read) = match ddl {
            Ddl::Job { keyspace, name, written: Some(written), change, .. } => {
                let subject = match change {
                    JobChange::Create { .. } | JobChange::Resume => Subject::Run(name.clone()),
                    JobChange::Cancel => Subject::Cancellation(name.clone()),
                    JobChange::Pace(_) | JobChange::Drop { .. } | JobChange::Report(..) => return None,
                };
                let existing = schema.keyspaces.get(keyspace)?.job(name);
                let reads_source = existing.is_none_or(|(table, _)| self.may_read(keyspace, &table.name));
                (keyspace, subject, reads_source && self.may_read(&written.0, &written.1))
            }
            Ddl::AlterTable { keyspace, name, change, .. } if ddl.v7_feature().is_some() => {
                let (TableChange::Check { .. } | TableChange::AddChecked { .. }) = change else { return None };
                (keyspace, Subject::Checks(name.clone()), self.may_read(keyspace, name))
            }
            _ => return None,
        };
        Some(Box::new(JobWait { server: Rc::clone(&self.server), keyspace: keyspace.clone(), subject, may_read }))
    }
}

/// What a statement waits for.
enum Subject {
    /// The job with this name.
    Run(String),
    Cancellation(String),
    /// The checks of the table with this name.
    Checks(String),
}

pub(super) struct JobWait {
    server: Rc<Server>,
    keyspace: String,
    subject: Subject,
    /// Whether the client may see the values in the reason of a failure.
    may_read: bool,
}

impl JobWait {
    pub(super) fn submit(self: Box<Self>, mut reply: Reply, txn: NewTxn) {
        reply.origin().submit(txn, move |answer, txn_trace| match reply.record(answer, txn_trace) {
            Ok(result) => drop(spawn_local(self.answer(reply, result))),
            Err(error) => reply.deliver_error(&error),
        });
    }

    /// The names of the jobs that a statement has started in this `version` of the schema, or has found running.
    fn awaited(&self, keyspace: &Keyspace, version: u64) -> Vec<String> {
        match &self.subject {
            Subject::Run(name) | Subject::Cancellation(name) => vec![name.clone()],
            Subject::Checks(table) => {
                let jobs = keyspace.tables.get(table).into_iter().flat_map(Table::jobs);
                let checks = jobs.filter(|(_, job)| job.checked_column().is_some());
                checks
                    .filter(|(_, job)| job.state.is_active() || job.is_of_version(version))
                    .map(|(name, _)| name.to_owned())
                    .collect()
            }
        }
    }

    async fn answer(self, mut reply: Reply, mut result: TxnResult) {
        let Outcome::Schema(_, version) = &mut result.outcome else { return reply.deliver_result(result) };
        let deadline = Instant::now() + WAIT_MAX;
        let mut awaited = None;
        while Instant::now() < deadline && !self.server.is_stopping() {
            let schema = self.server.backend().ordinary_schema();
            if schema.version >= *version {
                let Some(keyspace) = schema.keyspaces.get(&self.keyspace) else { return reply.deliver_result(result) };
                let names = awaited.get_or_insert_with(|| self.awaited(keyspace, *version));
                // A check that has passed is not listed any more.
                let found = Vec::from_iter(names.iter().filter_map(|name| Some((name, keyspace.job(name)?))));
                if found.iter().all(|(_, (_, job))| !job.state.is_active()) {
                    let wanted =
                        if let Subject::Cancellation(_) = self.subject { JobState::Cancelled } else { JobState::Done };
                    if let Some((name, (table, job))) = found.iter().find(|(_, (_, job))| job.state != wanted) {
                        return self.report(reply, (keyspace, table), name, job).await;
                    }
                    // The other nodes must know that it has ended.
                    *version = schema.version;
                    return reply.deliver_result(result);
                }
            }
            sleep(POLL_PERIOD).await;
        }
        match self.subject {
            Subject::Run(_) => {
                reply.warn(JOB_GOES_ON.to_owned());
                reply.deliver_result(result);
            }
            Subject::Cancellation(_) => reply.deliver_error(&Error::WriteTimeout(NOT_CANCELLED.into())),
            Subject::Checks(_) => reply.deliver_error(&Error::WriteTimeout(CHECK_GOES_ON.into())),
        }
    }

    /// Tells the client that a job has not ended as it wanted.
    async fn report(&self, reply: Reply, place: (&Keyspace, &Table), name: &str, job: &Job) {
        let title = format!("job {}.{name}", self.keyspace);
        let error = |why: &str| {
            Error::Invalid(match (&self.subject, job.state) {
                (Subject::Checks(_), JobState::Failed) => format!(
                    "a stored row fails the new constraint, which is therefore removed again, while a new column stays: \
                     {why}; correct the rows and use ALTER column, or add NOT VALID to check only new writes"
                ),
                (Subject::Checks(_), _) => format!("{title} was cancelled, so the new constraint is removed again"),
                (_, JobState::Failed) => format!(
                    "{title} has failed: {why}; the rows that it has changed stay so; correct the cause and run RESUME \
                     JOB, or run CANCEL JOB"
                ),
                (_, JobState::Done) => format!("{title} was done before it could be cancelled"),
                _ => format!("{title} was cancelled; the rows that it has changed stay so"),
            })
        };
        if self.may_read && job.state == JobState::Failed {
            let why = reason(&self.server, place, job, Instant::now() + REASON_WAIT).await;
            return reply.deliver_confidential_error(&error(&why), &error(REASON_IS_HIDDEN));
        }
        reply.deliver_error(&error(REASON_IS_HIDDEN));
    }
}
