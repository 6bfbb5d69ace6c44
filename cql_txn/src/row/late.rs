//! The transactions with which a logged batch writes a partition that Accord serves.
//!
//! The coordinator's *first attempt* runs the batch's own statements for the partition, so they have the effect that they
//! have alone. A *replay* has only the batch's entries, and must lose to later writes; see [`winners`]. Both store a
//! [`Receipt`], and whichever executes second writes nothing. A body of version 1 has no receipt, and its first attempt
//! too has only the entries.
//!
//! ```text
//! version 1  0, or 1 | default timestamp 8 | rest
//! version 2  request id 16 | digest 16 | retention 4 | began 20 | default timestamp 8 | was transactional u8 | rest
//! rest       gc_grace_seconds u32 | count | (column u16 | type)* | entries
//! ```
//!
//! The types are those of the non-frozen columns, which a transaction may have stored as one cell.

pub(crate) mod trail;
mod winners;

use super::{StoredRow, captured, clustering_of, seconds_of};
use crate::BodyKind;
use crate::once::{self, Once, REQUESTS_TABLE};
use crate::register::{put_entries, put_version, take_entries, take_version};
use crate::result::{self, Outcome};
use cql_schema::Table;
use cql_value::Type;
use cql_value::encoding::{Reader, put_count};
use protocol::{Blob, Bytes, Entry, Execution, Key, PartitionReader, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use winners::Late;

/// The digests in a receipt. They differ so that a first attempt fails if a replay has overtaken it: the replay may have
/// lost to stored data, so the client must not be told that the batch has had its effect.
const FIRST_ATTEMPT: [u8; 16] = [0; 16];
const REPLAY: [u8; 16] = [1; 16];

/// The digest of a replay by a restore. Like the other rows of a restore, its writes are not captured.
const RESTORE: [u8; 16] = [2; 16];

/// The request id which records that a batch has written one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receipt {
    /// Unique to the batch and the partition.
    pub id: [u8; 16],
    /// How long it is kept, in seconds. The batch must have expired by then.
    pub retention: u32,
}

/// What a replay needs to know of its batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replay {
    /// The [`crate::by_timestamp::WriteOrigin::at`].
    pub began: Timestamp,
    /// The write time of its statements without USING TIMESTAMP.
    pub timestamp: i64,
    /// Whether Accord has served the partition since before the batch was logged. Otherwise the copy of a change of mode
    /// may have brought the batch's write, without a receipt.
    pub was_transactional: bool,
}

impl Receipt {
    /// The keys and the body of the first attempt. `plan` comes from [`crate::by_timestamp::partition_plans`].
    pub fn first_attempt(self, key: Key, plan: &Blob) -> (Vec<Key>, Blob) {
        (self.keys(key), self.once(FIRST_ATTEMPT).wrap(plan))
    }

    /// The keys and the body of a replay.
    pub fn replay(self, key: Key, table: &Table, entries: &[Entry], replay: Replay) -> (Vec<Key>, Blob) {
        (self.keys(key), self.replay_body(REPLAY, table, entries, replay))
    }

    /// Like [`Self::replay`], for a table that is being restored.
    pub fn restore(self, key: Key, table: &Table, entries: &[Entry], replay: Replay) -> (Vec<Key>, Blob) {
        (self.keys(key), self.replay_body(RESTORE, table, entries, replay))
    }

    fn replay_body(self, digest: [u8; 16], table: &Table, entries: &[Entry], replay: Replay) -> Blob {
        let mut bytes = Vec::new();
        self.once(digest).put(&mut bytes);
        bytes.extend_from_slice(&replay.began.to_bytes());
        bytes.extend_from_slice(&replay.timestamp.to_be_bytes());
        bytes.push(u8::from(replay.was_transactional));
        put_rest(&mut bytes, table, entries);
        Blob { kind: BodyKind::LateWrite.tag(), version: crate::LATE_WRITE_VERSION_2, bytes: bytes.into() }
    }

    fn once(self, statement: [u8; 16]) -> Once {
        Once { request_id: self.id, statement, retention: self.retention }
    }

    /// Each receipt is a partition of its own beside `key`, so it adds neither replicas nor conflicts.
    fn key(self, key: &Key) -> Key {
        Key::with_token(key.routing.group, key.routing.token, REQUESTS_TABLE, &self.id)
    }

    fn keys(self, key: Key) -> Vec<Key> {
        let mut keys = vec![self.key(&key), key];
        keys.sort_unstable();
        keys
    }
}

/// The body of version 1. Its only key is the partition.
///
/// With the `default_timestamp` of all its statements, the write takes the time of the transaction if that is later. It
/// then wins over earlier transactions although its client's clock is behind.
pub fn late_write(table: &Table, entries: &[Entry], default_timestamp: Option<i64>) -> Blob {
    let mut bytes = Vec::new();
    put_version(&mut bytes, default_timestamp);
    put_rest(&mut bytes, table, entries);
    Blob { kind: BodyKind::LateWrite.tag(), version: crate::BLOB_VERSION, bytes: bytes.into() }
}

fn put_rest(out: &mut Vec<u8>, table: &Table, entries: &[Entry]) {
    out.extend_from_slice(&table.gc_grace().to_be_bytes());
    let rows = entries.iter().filter(|(name, _)| clustering_of(name).is_some());
    let cells = rows.filter_map(|(_, value)| StoredRow::open(value)).flat_map(|row| row.cells);
    let written = BTreeSet::from_iter(cells.map(|cell| cell.column));
    let open =
        Vec::from_iter(table.columns.iter().filter(|column| column.ty.is_open() && written.contains(&column.id)));
    put_count(out, open.len());
    for column in open {
        out.extend_from_slice(&column.id.to_be_bytes());
        column.ty.put(out);
    }
    put_entries(out, entries);
}

/// The encoded write with what wins against the partition `rows`; `None` if the body or a row cannot be decoded.
pub(crate) fn read(body: &Blob, rows: &mut dyn PartitionReader, at: Timestamp) -> Option<Vec<u8>> {
    let mut from = Reader(&body.bytes);
    let mut delay = 0;
    let mut replay = None;
    if body.version == crate::BLOB_VERSION {
        delay = take_version(&mut from)?.map_or(0, |default| at.hlc().0.cast_signed().saturating_sub(default).max(0));
    } else {
        Once::take(&mut from)?;
        let began = Timestamp::from_bytes(from.array()?).ok()?;
        let timestamp = from.u64()?.cast_signed();
        replay = Some(Replay { began, timestamp, was_transactional: from.u8()? != 0 });
    }
    let retained_until = seconds_of(at) + u64::from(from.u32()?);
    let mut types = BTreeMap::new();
    for _ in 0..from.count_of(3)? {
        types.insert(from.u16()?, Type::take_from(&mut from)?);
    }
    let write = Late { at, delay, replay, retained_until, types }.write(&take_entries(from)?, rows)?;
    Some(write.encode(crate::PLAN_VERSION_2))
}

/// The data of the partition is what [`read`] has returned, or empty. Returns `None` if the transaction must be rejected.
pub(crate) fn execute(body: &Blob, at: Timestamp, data: &[(Key, Bytes)]) -> Option<Execution> {
    let result = result::void(&[]);
    let mut writes = Vec::with_capacity(2);
    // The sender of a replay cannot know whether the table is captured by now.
    let is_captured = Once::of_body(body).is_none_or(|once| once.statement != RESTORE);
    let (key, write) = if body.version == crate::BLOB_VERSION {
        let [partition] = data else { return None };
        partition
    } else {
        let [one, other] = data else { return None };
        let ((receipt, found), partition) = if one.0.table == REQUESTS_TABLE { (one, other) } else { (other, one) };
        // A first attempt that was rejected has a receipt too, but has written nothing.
        if let Some(earlier) = once::result_in(found)?
            && result::decode_result(&earlier).ok()?.outcome == Outcome::Void
        {
            return Some(Execution { writes, result });
        }
        let stored = Once::of_body(body)?.write(at, &result);
        writes.push((receipt.clone(), if is_captured { trail::captured(&stored) } else { stored }));
        partition
    };
    if write.is_empty() {
        return None;
    }
    writes.push((key.clone(), if is_captured { captured::wrap(write) } else { write.clone() }));
    writes.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Some(Execution { writes, result })
}
