//! Jobs as the schema stores them: each in an option of the table whose rows it walks.
//!
//! The schema is readable even in an encrypted backup, so it has neither the values in a job's statement nor the key at
//! which a job has stopped. Both are in rows of their own.

use crate::{Build, Column, Keyspace, Schema, Storage, Table, decode_exactly};
use protocol::{TableId, Token};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// The name of the job follows.
const OPTION_PREFIX: &str = "job:";
/// The number of dropped columns whose values are erased.
const ERASED: &str = "erased:columns";
/// The generation since which writers know the newest constraint that a job has had to check.
pub(crate) const CHECKED_SINCE: &str = "checks:generation";

/// A walk through the rows of a table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Job {
    /// No other job of its table has had it.
    pub id: u64,
    /// What it does with each row.
    pub work: JobWork,
    /// Whether it goes on.
    pub state: JobState,
    /// Starts at one, and rises whenever the job is resumed.
    pub run: u32,
    /// The most rows that it reads in a second.
    pub rate: Option<NonZeroU32>,
    /// What a node has last reported.
    pub progress: JobProgress,
}

/// What a job does with each row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobWork {
    /// Runs a client's UPDATE, DELETE or INSERT.
    Statement(Box<JobStatement>),
    /// Checks the new constraints of a column.
    Check {
        /// The id of the column.
        column: u16,
        /// The text of the constraints that it gets back unless the job succeeds.
        previous: String,
        /// Present if the column is new and the job writes its default: the time for that, in microseconds.
        fills_at: Option<u64>,
    },
    /// Deletes the values of the dropped columns, of which there were this many when it began.
    Erase(u16),
}

/// A client's statement, apart from its values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobStatement {
    /// The start of its text, with `?` for each value.
    pub shown: String,
    /// The name and id of the role whose rights it has. `None` if logins were off.
    pub owner: Option<(String, u64)>,
    /// The current time for its functions, in microseconds.
    pub micros: u64,
    /// The table that it walks comes first, and the one that it writes last.
    pub tables: Vec<JobTable>,
}

/// A table as the statement of a job has found it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobTable {
    /// The name of its keyspace.
    pub keyspace: String,
    /// The table's name.
    pub name: String,
    /// The table's id.
    pub id: TableId,
    /// The columns that the statement uses. They are left out once the job cannot run again.
    pub columns: Vec<Column>,
}

/// Whether a job goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobState {
    /// A node works on it.
    Running,
    /// A batch may still commit.
    Cancelling,
    /// Every row has had its turn.
    Done,
    /// The job has stopped at a row, from which it can be resumed.
    Failed,
    /// The job has stopped for good.
    Cancelled,
}

/// How far a job has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct JobProgress {
    /// The token of the last partition that it has reached.
    pub through: Option<Token>,
    /// The rows that it has tested.
    pub read: u64,
    /// The rows that it has written.
    pub changed: u64,
}

impl JobState {
    /// Whether a node has work to do for it.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Cancelling)
    }

    /// Whether the job can never run again.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Cancelled)
    }

    /// For clients.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Cancelling => "cancelling",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

impl JobProgress {
    /// The build that has got equally far.
    pub fn as_build(self) -> Build {
        Build::Copying { through: self.through, rows: self.read }
    }
}

impl Job {
    /// A job that has not begun.
    pub fn new(id: u64, work: JobWork, rate: Option<NonZeroU32>) -> Self {
        Self { id, work, state: JobState::Running, run: 1, rate, progress: JobProgress::default() }
    }

    /// The id of a job that a node, or a change of this `column`, creates in this `version` of the schema. Those of
    /// clients' statements are random, and have their top bit set.
    pub fn id_at(version: u64, column: u16) -> u64 {
        version << u16::BITS | u64::from(column)
    }

    /// Whether the job with this id runs a client's statement.
    pub fn is_of_client(id: u64) -> bool {
        id.leading_zeros() == 0
    }

    /// Whether [`Self::id_at`] has made its id for this version.
    pub fn is_of_version(&self, version: u64) -> bool {
        self.id >> u16::BITS == version
    }

    /// Present if it runs a client's statement.
    pub fn statement(&self) -> Option<&JobStatement> {
        if let JobWork::Statement(statement) = &self.work { Some(statement) } else { None }
    }

    /// The id of the column whose constraints it checks.
    pub fn checked_column(&self) -> Option<u16> {
        if let JobWork::Check { column, .. } = self.work { Some(column) } else { None }
    }
}

impl JobTable {
    /// The table in `schema`, unless it was dropped or truncated, or its name or one of the columns has changed.
    pub fn find_in<'s>(&self, schema: &'s Schema) -> Option<&'s Table> {
        let table = schema.table(&self.keyspace, &self.name).filter(|table| table.id == self.id)?;
        self.columns.iter().all(|column| table.columns.contains(column)).then_some(table)
    }
}

impl Table {
    /// Its jobs with their names, in the order of those.
    pub fn jobs(&self) -> impl Iterator<Item = (&str, Job)> {
        let options =
            self.options.range::<str, _>((std::ops::Bound::Included(OPTION_PREFIX), std::ops::Bound::Unbounded));
        let stored = options.map_while(|(option, text)| Some((option.strip_prefix(OPTION_PREFIX)?, text)));
        stored.filter_map(|(name, text)| Some((name, decode_exactly(&hex::decode(text).ok()?)?)))
    }

    /// Stores or replaces the job with this name. `None` removes it.
    pub(crate) fn set_job(&mut self, name: &str, job: Option<&Job>) {
        let option = format!("{OPTION_PREFIX}{name}");
        match job.map(|job| rmp_serde::to_vec(job).expect("encoding into a vector cannot fail")) {
            Some(bytes) => self.options.insert(option, hex::encode(bytes)),
            None => self.options.remove(&option),
        };
    }

    /// Whether a job checks its rows. Replicas then refuse the writers that do not know the new constraint.
    pub fn is_being_checked(&self) -> bool {
        self.jobs().any(|(_, job)| job.checked_column().is_some() && job.state.is_active())
    }

    /// A write that was bound for a lower generation may lack a constraint that the stored rows are known to pass.
    pub fn checked_since(&self) -> u32 {
        self.options.get(CHECKED_SINCE).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// The number of its dropped columns, if some may still have values and no job erases them.
    pub fn unerased_columns(&self) -> Option<u16> {
        let dropped = self.next_column.saturating_sub(self.columns.len() as u16);
        let erased = || self.options.get(ERASED).and_then(|text| text.parse().ok()).unwrap_or(0u16);
        let is_due = dropped > 0 && self.storage() == Storage::Accord && self.view().is_none() && erased() < dropped;
        (is_due && !self.jobs().any(|(_, job)| matches!(job.work, JobWork::Erase(_)))).then_some(dropped)
    }

    pub(crate) fn set_erased(&mut self, dropped: u16) {
        self.options.insert(ERASED.to_owned(), dropped.to_string());
    }

    /// Removes the options about jobs, which no system table of the schema shows.
    pub(crate) fn remove_job_state(&mut self) {
        self.options.retain(|name, _| !name.starts_with(OPTION_PREFIX) && name != ERASED && name != CHECKED_SINCE);
    }

    /// For a table that UNDROP returns in this `version` of the schema. Its clients have seen their statements fail. The
    /// other jobs go on, under names that a truncated table cannot have too.
    pub(crate) fn return_jobs(&mut self, version: u64) {
        for (index, (name, job)) in self.clone().jobs().enumerate() {
            self.set_job(name, None);
            if job.statement().is_none() && job.state.is_active() {
                let kind = name.split('_').next().unwrap_or(name);
                self.set_job(&format!("{kind}_{version}_{}_{index}", self.id.0), Some(&job));
            }
        }
    }

    /// For a restored table. A backup lacks the row at which a statement goes on, and what an erasure has written. The
    /// other jobs may see a row twice, so they start again.
    pub fn restore_jobs(&mut self) {
        self.options.remove(ERASED);
        for (name, mut job) in self.clone().jobs() {
            job.progress = match job.work {
                JobWork::Statement(_) => job.progress,
                JobWork::Check { .. } | JobWork::Erase(_) => JobProgress::default(),
            };
            if job.statement().is_some() && !job.state.is_final() {
                job.state = JobState::Cancelled;
            }
            self.set_job(name, Some(&job));
        }
    }
}

impl Keyspace {
    /// The job with this name, and the table that it walks.
    pub fn job(&self, name: &str) -> Option<(&Table, Job)> {
        let of = |table| Table::jobs(table).find(|(own, _)| *own == name).map(|(_, job)| (table, job));
        self.tables.values().find_map(of)
    }
}

impl Schema {
    /// All jobs, each with its name and the table that it walks.
    pub fn jobs(&self) -> impl Iterator<Item = (&Keyspace, &Table, &str, Job)> {
        self.tables().flat_map(|(keyspace, table)| table.jobs().map(move |(name, job)| (keyspace, table, name, job)))
    }
}
