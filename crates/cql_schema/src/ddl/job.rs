//! Execution of the statements on jobs, and what other statements mean for jobs. The error texts are part of the DDL format.

use super::alter::unknown;
use super::{Change, ChangeKind, Ddl, invalid};
use crate::job::CHECKED_SINCE;
use crate::{Job, JobProgress, JobState, JobWork, Schema, Table};
use cql_value::error::Error;
use protocol::Blob;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// The most statements that the jobs of one table have. A new one replaces the oldest that cannot run again.
const STATEMENTS_MAX: usize = 32;

/// What happens to a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobChange {
    /// CREATE
    Create {
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The table that it walks.
        table: String,
        /// What it does.
        work: JobWork,
        /// See [`Job::rate`].
        rate: Option<NonZeroU32>,
        /// The statement with its values. The schema does not keep it.
        text: String,
    },
    /// ALTER, with the new [`Job::rate`].
    Pace(Option<NonZeroU32>),
    /// CANCEL
    Cancel,
    /// RESUME
    Resume,
    /// DROP
    Drop {
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// A node reports on this [`Job::run`], which has ended unless its state is [`JobState::Running`].
    Report(u32, JobProgress, JobState),
}

impl Ddl {
    /// If the statement creates a job: the same, for the role that `owner` names by its name and id.
    pub fn owned_by(&self, owner: (String, u64)) -> Option<Self> {
        let mut ddl = self.clone();
        let Self::Job { change: JobChange::Create { work: JobWork::Statement(statement), .. }, .. } = &mut ddl else {
            return None;
        };
        statement.owner = Some(owner);
        Some(ddl)
    }
}

/// The text that must be stored for the job of `body`, which has made `schema`; `None` if the stored text stays. It is
/// empty once the job cannot run again.
pub fn job_text_after(body: &Blob, schema: &Schema) -> Option<String> {
    let Ddl::Job { keyspace, name, change, .. } = Ddl::decode(&body.bytes)? else { return None };
    if let JobChange::Create { text, .. } = change {
        return Some(text);
    }
    let job = schema.keyspaces.get(&keyspace)?.job(&name);
    job.is_none_or(|(_, job)| job.state.is_final()).then(String::new)
}

impl Schema {
    pub(super) fn change_job(
        &mut self,
        keyspace: &str,
        name: &str,
        id: u64,
        change: &JobChange,
    ) -> Result<Change, Error> {
        let nothing = Ok(Change::of(ChangeKind::Nothing, keyspace, ""));
        let title = format!("job {keyspace}.{name}");
        let found = self.keyspaces.get(keyspace).and_then(|of| of.job(name));
        let (table, mut job) = match (change, found) {
            (JobChange::Create { if_not_exists: true, .. }, Some(_)) => return nothing,
            (JobChange::Create { .. }, Some((_, job))) => {
                let state = job.state.name();
                return Err(invalid(format!(
                    "{title} exists already, and is {state}; choose another name, or drop it"
                )));
            }
            (JobChange::Create { table, work, rate, .. }, None) => {
                return self.create_job(keyspace, table, name, &Job::new(id, work.clone(), *rate));
            }
            (_, Some((table, job))) if job.id == id => (table.name.clone(), job),
            (JobChange::Drop { if_exists: true } | JobChange::Report(..), _) => return nothing,
            _ => return Err(invalid(format!("{title} does not exist"))),
        };
        let before = job.clone();
        let refusal = |advice: &str| Err(invalid(format!("{title} is {}; {advice}", before.state.name())));
        match (change, job.state) {
            (JobChange::Create { .. }, _) => unreachable!("it has returned above"),
            (JobChange::Pace(_), JobState::Done | JobState::Cancelled) => return refusal("it cannot run again"),
            (JobChange::Pace(rate), _) => job.rate = *rate,
            (JobChange::Cancel, _) if matches!(job.work, JobWork::Erase(_)) => {
                return Err(invalid(format!("{title} cannot be cancelled; slow it down with ALTER JOB")));
            }
            (JobChange::Cancel, JobState::Done) => return refusal("it has changed all its rows"),
            (JobChange::Cancel, JobState::Running) => job.state = JobState::Cancelling,
            (JobChange::Cancel, JobState::Failed) => job.state = JobState::Cancelled,
            (JobChange::Cancel, JobState::Cancelling | JobState::Cancelled)
            | (JobChange::Resume, JobState::Running) => {}
            (JobChange::Resume, JobState::Failed) if job.checked_column().is_none() => {
                job.state = JobState::Running;
                job.run += 1;
            }
            (JobChange::Resume, _) => return refusal("only a statement that has failed can be resumed"),
            (JobChange::Drop { .. }, state) if state.is_active() => return refusal("cancel it first"),
            (JobChange::Drop { .. }, _) => {
                self.keyspaces[keyspace].tables[&table].set_job(name, None);
                return Ok(Change::of(ChangeKind::Updated, keyspace, &table));
            }
            (JobChange::Report(run, progress, reported), state) if *run == job.run && state.is_active() => {
                if progress.read >= job.progress.read {
                    job.progress = *progress;
                }
                job.state = match (state, *reported) {
                    (_, JobState::Running) => state,
                    (JobState::Cancelling, JobState::Failed) => JobState::Cancelled,
                    (_, end) => end,
                };
            }
            (JobChange::Report(..), _) => {}
        }
        if job == before {
            return nothing;
        }
        self.keyspaces[keyspace].tables[&table].store_job(name, job);
        Ok(Change::of(ChangeKind::Updated, keyspace, &table))
    }

    fn create_job(&mut self, keyspace: &str, table: &str, name: &str, job: &Job) -> Result<Change, Error> {
        if job.statement().is_some_and(|statement| statement.tables.iter().any(|used| used.find_in(self).is_none())) {
            return Err(invalid("a table of the job was changed by a concurrent statement; try again".to_owned()));
        }
        let walked = self.keyspace_mut(keyspace)?.tables.get_mut(table).ok_or_else(|| unknown(keyspace, table))?;
        if matches!(job.work, JobWork::Erase(dropped) if walked.unerased_columns() != Some(dropped)) {
            return Ok(Change::of(ChangeKind::Nothing, keyspace, ""));
        }
        let age = |(name, job): (&str, Job)| Some((!job.state.is_final(), job.statement()?.micros, name.to_owned()));
        let statements = Vec::from_iter(walked.jobs().filter_map(age));
        if job.statement().is_some() && statements.len() >= STATEMENTS_MAX {
            let Some((false, _, oldest)) = statements.iter().min() else {
                return Err(invalid(format!("a table can have {STATEMENTS_MAX} unfinished jobs; cancel one first")));
            };
            walked.set_job(oldest, None);
        }
        walked.set_job(name, Some(job));
        Ok(Change::of(ChangeKind::Updated, keyspace, table))
    }

    /// Refuses `ddl`, which has made this schema of `old`, if it renames or changes what a running statement uses. A DROP
    /// or TRUNCATE of a table is never refused, and makes such a job fail.
    pub(super) fn check_jobs(&self, old: &Self, ddl: &Ddl) -> Result<(), Error> {
        if !matches!(ddl, Ddl::AlterTable { .. } | Ddl::RenameTable { .. } | Ddl::AlterType { .. }) {
            return Ok(());
        }
        for (keyspace, _, name, job) in old.jobs().filter(|(.., job)| job.state.is_active()) {
            let mut tables = job.statement().into_iter().flat_map(|statement| &statement.tables);
            if let Some(used) = tables.find(|used| used.find_in(old).is_some() && used.find_in(self).is_none()) {
                return Err(invalid(format!(
                    "job {}.{name} uses that part of table {}.{}; wait until it is done, or cancel it",
                    keyspace.name, used.keyspace, used.name
                )));
            }
        }
        Ok(())
    }
}

impl Table {
    /// Stores a job that has changed, and what follows from its end.
    fn store_job(&mut self, name: &str, mut job: Job) {
        let mut is_listed = true;
        match (&mut job.work, job.state) {
            (_, JobState::Running | JobState::Cancelling) | (JobWork::Statement(_), JobState::Failed) => {}
            (JobWork::Statement(statement), _) => {
                for table in &mut statement.tables {
                    table.columns.clear();
                }
            }
            (JobWork::Check { .. }, JobState::Done) => is_listed = false,
            (JobWork::Check { column, previous, .. }, _) => {
                let was_active = self.jobs().any(|(own, stored)| own == name && stored.state.is_active());
                if was_active {
                    self.set_checks(*column, previous);
                }
            }
            (JobWork::Erase(dropped), JobState::Done) => {
                self.set_erased(*dropped);
                is_listed = false;
            }
            (JobWork::Erase(_), _) => {}
        }
        self.set_job(name, is_listed.then_some(&job));
    }

    /// Removes the job that checks this column, and returns it.
    pub(super) fn take_check_job(&mut self, column: u16) -> Option<Job> {
        let (name, job) = self.jobs().find(|(_, job)| job.checked_column() == Some(column))?;
        let name = String::from(name);
        self.set_job(&name, None);
        Some(job)
    }

    /// Starts the job that checks the new constraints of a column. `version` is that of the schema after the change.
    pub(super) fn begin_check(&mut self, column: u16, previous: String, fills_at: Option<u64>, version: u64) {
        self.raise_generation();
        self.options.insert(CHECKED_SINCE.to_owned(), self.generation().to_string());
        let job = Job::new(Job::id_at(version, column), JobWork::Check { column, previous, fills_at }, None);
        // A table or a column may be renamed meanwhile, so their names would not tell two such jobs apart.
        self.set_job(&format!("check_{version}_{column}"), Some(&job));
    }
}
