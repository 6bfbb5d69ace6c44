//! The transactions of a job. Each *batch* handles the next rows of a table, and moves the job's [`Cursor`] past them.
//!
//! The cursor is a row that every batch reads and writes. A batch names the number of batches before it, and writes
//! nothing unless the cursor has that number. So no row has two turns, however many nodes run the job, and however late
//! a batch commits whose outcome was unknown. A job ends with a batch too, so that none can follow its end.
//!
//! A batch *passes over* a partition if a read since the job's start has shown that none of its rows needs a change. That
//! read is linearizable, so it counts as their turn. The batch only adds those rows to the job's progress.

mod action;

pub(super) use action::Sieve;
pub(crate) use action::{Action, Inheritance};

use super::fetch::{Fetch, Footprint, Rows};
use super::guesser::{scouted, working_set_of};
use super::working_set::WorkingSet;
use super::{Program, ViewsAndImages, damaged, decode, encode};
use crate::Bound;
use crate::row::{CellWrite, RowWrite, Write, seconds_of};
use crate::semantics::copy::GUARDS_TABLE;
use crate::semantics::size::Failure;
use cql_schema::{Job, JobProgress, JobState, Keyspace, Schema, Table, schema_key};
use cql_value::error::Error;
use protocol::{Blob, Bytes, Key, SOLE_ENTRY, Timestamp, invariant};
use serde::{Deserialize, Serialize};

/// For how many seconds the statement of a job is kept. It ends sooner with the job, unless the table is dropped first.
const TEXT_LIFETIME: u64 = 30 * 86_400;

/// The same for a cursor, from its last batch. No node can load the statement by then.
const CURSOR_LIFETIME: u64 = 2 * TEXT_LIFETIME;

/// Where a job goes on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// The number of batches that have committed.
    pub(super) batches: u64,
    /// The last partition that has had a turn, with the name from which its rows have not, if there may be more.
    pub(super) position: Option<(Key, Option<Bytes>)>,
    pub(super) progress: JobProgress,
    /// The last [`Job::run`] that has ended, and how.
    pub(super) ended: Option<(u32, End)>,
}

/// How a run of a job has ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum End {
    Done,
    /// The reason may quote values.
    Failed(String),
    Cancelled,
}

/// One transaction of a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(super) cursor: Key,
    /// See [`Job::run`].
    pub(super) run: u32,
    /// See [`Cursor::batches`].
    pub(super) after: u64,
    pub(super) work: BatchWork,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum BatchWork {
    /// Handles these partitions in order. It ends early with one that has as many rows as its limit.
    Rows(Vec<Visit>, Box<Action>),
    End(End),
}

/// The rows of one partition in a batch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Visit {
    pub(super) key: Key,
    pub(super) rows: Rows,
    /// The number of rows in the partitions that the batch passes over just before this one.
    pub(super) passed: u32,
}

/// The result of a batch.
#[derive(Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) cursor: Cursor,
    /// The most rows that it has met in one partition.
    pub(super) widest: u32,
    /// The size of what it has read of them.
    pub(super) bytes: usize,
}

impl End {
    pub(super) fn state(&self) -> JobState {
        match self {
            Self::Done => JobState::Done,
            Self::Failed(_) => JobState::Failed,
            Self::Cancelled => JobState::Cancelled,
        }
    }
}

impl Cursor {
    /// The key is in the table's replication group, so that a job depends on no other.
    pub(super) fn key(keyspace: &Keyspace, table: &Table, job: &Job) -> Key {
        // TRUNCATE changes the id of the table, and must not hide how a client's job has ended.
        let first_id =
            job.statement().and_then(|statement| statement.tables.first()).map_or(table.id, |first| first.id);
        Key::new(
            keyspace.group_of(table),
            GUARDS_TABLE,
            &[&first_id.0.to_be_bytes()[..], &job.id.to_be_bytes()].concat(),
        )
    }

    pub(super) fn decode(stored: Option<Vec<u8>>) -> Result<Self, Error> {
        stored.map_or(Some(Self::default()), |bytes| decode(&bytes)).ok_or_else(damaged)
    }

    /// How `run` has ended, if it has.
    pub(super) fn end_of(&self, run: u32) -> Option<&End> {
        self.ended.as_ref().filter(|(ended, _)| *ended >= run).map(|(_, end)| end)
    }
}

/// The key of the statement of the job with this id. It is in the schema's shard, because one transaction writes both.
pub(crate) fn text_key(schema: &Schema, job: u64) -> Key {
    let routing = schema_key(schema.largest_group).routing;
    Key::with_token(routing.group, routing.token, GUARDS_TABLE, &job.to_be_bytes())
}

/// The write that stores a statement, or deletes it if it is empty.
pub(crate) fn text_write(text: String, at: Timestamp) -> Bytes {
    value_write(Some(text.into_bytes()).filter(|text| !text.is_empty()), seconds_of(at) + TEXT_LIFETIME)
}

fn value_write(value: Option<Vec<u8>>, expiry: u64) -> Bytes {
    let cell = CellWrite { expiry: value.is_some().then_some(expiry), value, ..CellWrite::default() };
    let write = Write { rows: vec![RowWrite { cells: [cell].into(), ..RowWrite::default() }], ..Write::default() };
    write.encode(crate::PLAN_VERSION_2).into()
}

fn value_in(working_set: &WorkingSet, key: &Key) -> Result<Option<Vec<u8>>, Error> {
    Ok(working_set.row(key, SOLE_ENTRY)?.cells.pop().and_then(|cell| cell.value))
}

/// A read of the cursor or of the statement of a job.
#[derive(Clone, Debug)]
pub struct JobRead(Key);

impl JobRead {
    /// The read that [`Self::reason_in`] needs.
    pub fn of_cursor(keyspace: &Keyspace, table: &Table, job: &Job) -> Self {
        Self(Cursor::key(keyspace, table, job))
    }

    pub(super) fn of_text(schema: &Schema, job: &Job) -> Self {
        Self(text_key(schema, job.id))
    }

    fn footprint(&self) -> Footprint {
        [(self.0.clone(), [Fetch::Row(Bytes::copy_of(SOLE_ENTRY))].into())].into()
    }

    /// The transaction.
    pub fn txn(&self) -> Bound {
        Program::default().scout(&self.footprint())
    }

    pub(super) fn value_in(&self, result: &Blob) -> Result<Option<Vec<u8>>, Error> {
        value_in(&working_set_of(&scouted(self.footprint(), result)?, false)?, &self.0)
    }

    /// Why the job has last failed, by the `result` of the read of its cursor.
    pub fn reason_in(&self, result: &Blob) -> Option<String> {
        match Cursor::decode(self.value_in(result).ok()?).ok()?.ended? {
            (_, End::Failed(why)) => Some(why),
            (_, End::Done | End::Cancelled) => None,
        }
    }
}

impl Batch {
    pub(super) fn action(&self) -> Option<&Action> {
        if let BatchWork::Rows(_, action) = &self.work { Some(action) } else { None }
    }

    /// Returns the encoded [`Answer`].
    pub(super) fn run(
        &self,
        views_and_images: &ViewsAndImages,
        working_set: &mut WorkingSet,
    ) -> Result<Vec<u8>, Failure> {
        working_set.need(&self.cursor, Fetch::Row(Bytes::copy_of(SOLE_ENTRY)), false);
        let mut answer = Answer { cursor: Cursor::decode(value_in(working_set, &self.cursor)?)?, widest: 0, bytes: 0 };
        // A cancellation holds wherever the job has got.
        let follows = answer.cursor.batches == self.after || self.work == BatchWork::End(End::Cancelled);
        if !working_set.is_guess && (!follows || answer.cursor.end_of(self.run).is_some()) {
            return Ok(encode(&answer));
        }
        let before = answer.cursor.position.clone();
        match &self.work {
            BatchWork::Rows(partitions, action) => {
                action.run(partitions, views_and_images, working_set, &mut answer)?;
                let key_of = |position: &Option<(Key, _)>| position.as_ref().map(|(key, _)| key.clone());
                invariant!(key_of(&before) <= key_of(&answer.cursor.position), "a job never turns back");
            }
            BatchWork::End(end) => {
                answer.cursor.ended = Some((self.run, end.clone()));
                // Only a job that can be resumed keeps the key of a row.
                answer.cursor.position = before.filter(|_| matches!(end, End::Failed(_)));
            }
        }
        answer.cursor.batches += 1;
        let write = value_write(Some(encode(&answer.cursor)), seconds_of(working_set.at) + CURSOR_LIFETIME);
        working_set.write(&self.cursor, write, Vec::new())?;
        Ok(encode(&answer))
    }
}
