//! Request ids: a transaction takes effect once, however often the client sends it.
//!
//! The id and the first result are stored in an extra partition that the transaction reads and writes. If the id is
//! already there, the transaction writes nothing and returns the stored result. Accord orders two transactions with the
//! same id, even on different coordinators, so the later one always sees the earlier.
//!
//! Ids are spread over 65,536 partitions of a reserved table. Each id is an entry, which the row store purges once it
//! has expired. The receipts of logged batches are request ids too; see [`crate::row::late`].
//!
//! ```text
//! name    1 | request id 16
//! value   format=2 | record
//! record  request id 16 | statement digest 16 | expiry 8 | result              a write is one record
//! ```

use crate::BodyKind;
use crate::plan::layout_of;
use crate::result;
use crate::row::{captured, late};
use cql_value::encoding::{Reader, put_bytes};
use cql_value::error::{At, Error};
use protocol::{Blob, Bytes, Entry, Execution, Key, PartitionReader, Span, TableId, Timestamp, TxnKind};
use serde::{Deserialize, Serialize};

/// The reserved table that stores request ids. Statements cannot name it.
pub const REQUESTS_TABLE: TableId = TableId(u32::MAX);

/// The most unexpired ids in one partition. Further ids are refused until some expire.
const BUCKET_MAX: usize = 1024;

/// The largest result that is stored, in bytes. A transaction with a larger one is refused.
const RESULT_MAX: usize = 64 << 10;

/// Format version of a stored entry. Format 1 was a whole partition.
const FORMAT: u8 = 2;

/// The size in bytes of the header that precedes the plan in a body.
const HEAD: usize = 16 + 16 + 4;

/// Identifies a request across retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Once {
    /// Chosen by the client: new for each operation, and the same for its retries.
    pub request_id: [u8; 16],
    /// A digest of the statement and its values. Reusing an id with another digest is refused.
    pub statement: [u8; 16],
    /// How long the id is retained, in seconds.
    pub retention: u32,
}

impl Once {
    /// Adds the request id to `body` and its partition to `keys`. A read is left unchanged, because it is safe to
    /// repeat. Fails for DDL.
    pub(crate) fn guard(&self, kind: TxnKind, keys: &mut Vec<Key>, body: &mut Blob) -> Result<(), Error> {
        if body.kind != BodyKind::Plan.tag() {
            let message = "a schema statement cannot have a request id; retry it with IF NOT EXISTS or IF EXISTS";
            return Err(Error::invalid(At::NOWHERE, message));
        }
        let Some(group) = keys.iter().map(|key| key.routing.group).max().filter(|_| kind == TxnKind::Write) else {
            return Ok(());
        };
        *body = self.wrap(body);
        let key = self.key(group);
        if let Err(at) = keys.binary_search(&key) {
            keys.insert(at, key);
        }
        Ok(())
    }

    /// `plan` with this request id.
    pub(crate) fn wrap(&self, plan: &Blob) -> Blob {
        let mut bytes = Vec::with_capacity(HEAD + plan.bytes.len());
        self.put(&mut bytes);
        bytes.extend_from_slice(&plan.bytes);
        Blob { kind: BodyKind::Once.tag(), version: plan.version, bytes: bytes.into() }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.request_id);
        out.extend_from_slice(&self.statement);
        out.extend_from_slice(&self.retention.to_be_bytes());
    }

    pub(crate) fn take(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self { request_id: *from.array()?, statement: *from.array()?, retention: from.u32()? })
    }

    /// The request id of a plan or of a batch's replay.
    pub(crate) fn of_body(body: &Blob) -> Option<Self> {
        if (body.kind, body.version) == (BodyKind::LateWrite.tag(), crate::LATE_WRITE_VERSION_2) {
            return Self::take(&mut Reader(&body.bytes));
        }
        open(body).map(|(once, _)| once)
    }

    /// The write that stores this id with the `result` of a transaction that executes at `at`.
    pub(crate) fn write(&self, at: Timestamp, result: &Blob) -> Bytes {
        let expires = at.hlc().0.saturating_add(u64::from(self.retention) * 1_000_000);
        let mut write = Vec::new();
        Record { request_id: &self.request_id, statement: &self.statement, expires, result: &result.bytes }
            .put(&mut write);
        write.into()
    }

    /// The partition that stores this id in replication group `group`.
    pub(crate) fn key(&self, group: u8) -> Key {
        // Client ids need not be random, so they are hashed to spread them evenly.
        let place = Key::new(group, REQUESTS_TABLE, &self.request_id).routing.token.0 as u64;
        let bucket = (place >> 48) as u16;
        Key::new(group, REQUESTS_TABLE, &bucket.to_be_bytes())
    }
}

/// Splits a body with a request id into its header and its plan.
pub(crate) fn open(body: &Blob) -> Option<(Once, &[u8])> {
    if body.kind != BodyKind::Once.tag()
        || !matches!(layout_of(body.version), crate::BLOB_VERSION | crate::PLAN_VERSION_2)
    {
        return None;
    }
    let mut from = Reader(&body.bytes);
    Some((Once::take(&mut from)?, from.0))
}

/// The stored record of one request id.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) request_id: &'a [u8; 16],
    statement: &'a [u8; 16],
    /// Microseconds on the executeAt clock.
    expires: u64,
    pub(crate) result: &'a [u8],
}

impl<'a> Record<'a> {
    pub(crate) fn take(from: &mut Reader<'a>) -> Option<Self> {
        let (request_id, statement) = (from.array()?, from.array()?);
        Some(Self { request_id, statement, expires: from.u64()?, result: from.bytes()? })
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.request_id);
        out.extend_from_slice(self.statement);
        out.extend_from_slice(&self.expires.to_be_bytes());
        put_bytes(out, self.result);
    }

    /// Decodes the value of an entry.
    pub(crate) fn open(value: &'a [u8]) -> Option<Self> {
        let mut from = Reader(value.strip_prefix(&[FORMAT])?);
        Self::take(&mut from).filter(|_| from.is_empty())
    }

    pub(crate) fn entry(&self) -> Entry {
        let mut value = vec![FORMAT];
        self.put(&mut value);
        (Bytes::copy_of(&name_of(self.request_id)), value.into())
    }
}

/// Whether the id that is stored under `key` is the receipt of a batch. Only those have a partition of their own.
pub(crate) fn is_receipt(key: &Key, request_id: &[u8; 16]) -> bool {
    *key.partition == *request_id
}

fn name_of(request_id: &[u8; 16]) -> [u8; 17] {
    let mut name = [1; 17];
    name[1..].copy_from_slice(request_id);
    name
}

/// The entry that a write adds; `None` if it cannot be decoded.
pub(crate) fn entries(write: &[u8]) -> Option<Vec<Entry>> {
    Some(vec![Record::take(&mut Reader(write))?.entry()])
}

/// When a stored id expires, in microseconds. An id is used again only after that, so the later expiry wins a merge.
pub(crate) fn expiry(value: &[u8]) -> Option<u64> {
    Some(Record::open(value)?.expires)
}

const FREE: u8 = 0;
const TAKEN: u8 = 1;
const FULL: u8 = 2;
const UNREADABLE: u8 = 3;

/// Looks up the request id of `body` as of `at`. Returns a status byte, followed by the record if the id is taken.
pub(crate) fn read(body: &Blob, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
    Once::of_body(body).map_or_else(|| vec![UNREADABLE], |once| look_up(&once, rows, at))
}

/// Like [`read`], for a request id that is decoded.
pub(crate) fn look_up(once: &Once, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
    let (mut out, mut live) = (vec![FREE], 0);
    rows.scan(&Span { start: Bytes::copy_of(&name_of(&[0; 16])), end: None }, false, &mut |_, value| {
        match Record::open(value) {
            None => out[0] = UNREADABLE,
            Some(kept) if kept.expires <= at.hlc().0 => {}
            Some(kept) if *kept.request_id == once.request_id => {
                out[0] = TAKEN;
                kept.put(&mut out);
            }
            Some(_) => live += 1,
        }
        out[0] == FREE
    });
    if out[0] == FREE && live >= BUCKET_MAX { vec![FULL] } else { out }
}

/// The stored result in what [`read`] has returned, if the id is taken. The outer `None` means that it cannot be used.
pub(crate) fn result_in(data: &[u8]) -> Option<Option<Blob>> {
    let mut from = Reader(data);
    match from.u8()? {
        FREE => Some(None),
        TAKEN => Some(Some(result::blob(Record::take(&mut from)?.result.to_vec()))),
        _ => None,
    }
}

/// Executes the plan with `run` unless the id is already taken. `data` includes the request-id partition. If `run`
/// fails, the id stays free.
pub(crate) fn execute(
    (once, plan): (Once, &[u8]),
    at: Timestamp,
    data: &[(Key, Bytes)],
    run: impl FnOnce(&[u8], &[(Key, Bytes)]) -> Result<Execution, Error>,
) -> Result<Execution, Error> {
    let refused = |why: &str| Err(Error::invalid(At::NOWHERE, why));
    let Some(place) = data.iter().position(|(key, _)| key.table == REQUESTS_TABLE) else {
        return Err(Error::server("a request id without its partition"));
    };
    let mut seen = Reader(&data[place].1);
    match seen.u8() {
        Some(FREE) => {}
        Some(TAKEN) => {
            let first =
                Record::take(&mut seen).ok_or_else(|| Error::server("what is kept of a request id is damaged"))?;
            if *first.statement != once.statement {
                return refused("this request id was used for another statement: take a fresh one for each");
            }
            return Ok(Execution { writes: Vec::new(), result: result::blob(first.result.to_vec()) });
        }
        Some(FULL) => return refused("too many request ids are kept just now: try again later, or send none"),
        _ => return Err(Error::server("the request ids that are kept cannot be read by this build")),
    }
    let mut others = data.to_vec();
    let (key, _) = others.remove(place);
    let mut execution = run(plan, &others)?;
    if execution.result.bytes.len() > RESULT_MAX {
        return refused("with a request id, a transaction may return 64 KiB: select less, or send none");
    }
    let mut write = once.write(at, &execution.result);
    if is_receipt(&key, &once.request_id) && execution.writes.iter().any(|(_, write)| captured::is_captured(write)) {
        write = late::trail::captured(&write);
    }
    let place = execution.writes.partition_point(|(other, _)| *other < key);
    execution.writes.insert(place, (key, write));
    Ok(execution)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::MemoryPartition;

    /// The row cache serves no scan that includes the header.
    #[test]
    fn a_lookup_scans_the_lowest_id_and_not_the_header() {
        let once = Once { request_id: [0; 16], statement: [1; 16], retention: 1 };
        let mut rows = MemoryPartition([(Bytes::default(), Bytes::copy_of(b"header"))].into());
        assert_eq!(look_up(&once, &mut &rows, Timestamp::NONE), [FREE]);
        let record = Record { request_id: &once.request_id, statement: &once.statement, expires: 1, result: &[] };
        rows.0.extend([record.entry()]);
        assert_eq!(look_up(&once, &mut &rows, Timestamp::NONE)[0], TAKEN);
    }
}
