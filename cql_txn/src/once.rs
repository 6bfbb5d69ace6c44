//! Request ids: a transaction takes effect once, however often the client sends it.
//!
//! The id and the first result are stored in an extra partition that the transaction reads and writes. If the id is
//! already there, the transaction writes nothing and returns the stored result. Accord orders two transactions with the
//! same id, even on different coordinators, so the later one always sees the earlier.
//!
//! Ids are spread over 65,536 partitions of a reserved table. Each write drops the partition's expired ids, so no
//! cleanup task is needed. The stored bytes depend only on the executed transactions.

use crate::encoding::{Reader, put_bytes, put_count};
use crate::error::{At, Error};
use crate::result;
use protocol::{Blob, Bytes, Execution, Key, TableId, Timestamp, TxnKind};

/// The reserved table that stores request ids. Statements cannot name it.
pub const REQUESTS_TABLE: TableId = TableId(u32::MAX);

/// The most unexpired ids in one partition. Further ids are refused until some expire.
const BUCKET_MAX: usize = 1024;

/// The largest result that is stored, in bytes. A transaction with a larger one is refused.
const RESULT_MAX: usize = 64 << 10;

/// Format version of a stored partition.
const FORMAT: u8 = 1;

/// The size in bytes of the header that precedes the plan in a body.
const HEAD: usize = 16 + 16 + 4;

/// Identifies a request across retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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
        if body.kind != crate::BLOB_PLAN {
            let message = "a schema statement cannot have a request id; retry it with IF NOT EXISTS or IF EXISTS";
            return Err(Error::invalid(At::NOWHERE, message));
        }
        let Some(group) = keys.iter().map(|key| key.routing.group).max().filter(|_| kind == TxnKind::Write) else {
            return Ok(());
        };
        let mut bytes = Vec::with_capacity(HEAD + body.bytes.len());
        bytes.extend_from_slice(&self.request_id);
        bytes.extend_from_slice(&self.statement);
        bytes.extend_from_slice(&self.retention.to_be_bytes());
        bytes.extend_from_slice(&body.bytes);
        *body = Blob { kind: crate::BLOB_ONCE, version: body.version, bytes: bytes.into() };
        let key = self.key(group);
        if let Err(at) = keys.binary_search(&key) {
            keys.insert(at, key);
        }
        Ok(())
    }

    /// The partition that stores this id in replication group `group`.
    fn key(&self, group: u8) -> Key {
        // Client ids need not be random, so they are hashed to spread them evenly.
        let place = Key::new(group, REQUESTS_TABLE, &self.request_id).routing.token.0 as u64;
        let bucket = (place >> 48) as u16;
        Key::new(group, REQUESTS_TABLE, &bucket.to_be_bytes())
    }
}

/// Splits a body with a request id into its header and its plan.
pub(crate) fn open(body: &Blob) -> Option<(Once, &[u8])> {
    if body.kind != crate::BLOB_ONCE || !matches!(body.version, crate::BLOB_VERSION | crate::PLAN_VERSION_2) {
        return None;
    }
    let mut from = Reader(&body.bytes);
    let (request_id, statement, retention) = (*from.array()?, *from.array()?, from.u32()?);
    Some((Once { request_id, statement, retention }, from.0))
}

/// The stored record of one request id.
#[derive(Clone, Copy)]
struct Record<'a> {
    request_id: &'a [u8; 16],
    statement: &'a [u8; 16],
    /// Microseconds on the executeAt clock.
    expires: u64,
    result: &'a [u8],
}

impl<'a> Record<'a> {
    fn take(from: &mut Reader<'a>) -> Option<Self> {
        let (request_id, statement) = (from.array()?, from.array()?);
        Some(Self { request_id, statement, expires: from.u64()?, result: from.bytes()? })
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.request_id);
        out.extend_from_slice(self.statement);
        out.extend_from_slice(&self.expires.to_be_bytes());
        put_bytes(out, self.result);
    }
}

/// Decodes a partition into the executeAt of its last write and its records; `None` if it is malformed.
fn open_rows(rows: Option<&[u8]>) -> Option<(&[u8], Vec<Record<'_>>)> {
    let Some(rows) = rows else { return Some((&[], Vec::new())) };
    let mut from = Reader(rows);
    let (format, last) = (from.u8()?, from.take(Timestamp::NONE.to_bytes().len())?);
    if format != FORMAT {
        return None;
    }
    let count = from.count()?;
    let kept = (0..count).map(|_| Record::take(&mut from)).collect::<Option<Vec<_>>>()?;
    from.end((last, kept))
}

/// Whether this build can decode a stored request-id partition.
pub(crate) fn is_readable(rows: &[u8]) -> bool {
    open_rows(Some(rows)).is_some()
}

const FREE: u8 = 0;
const TAKEN: u8 = 1;
const FULL: u8 = 2;
const UNREADABLE: u8 = 3;

/// Looks up the request id of `body` as of `at`. Returns a status byte, followed by the record if the id is taken.
pub(crate) fn read(body: &Blob, rows: Option<&[u8]>, at: Timestamp) -> Vec<u8> {
    let (Some((once, _)), Some((_, kept))) = (open(body), open_rows(rows)) else { return vec![UNREADABLE] };
    let live = || kept.iter().filter(|kept| kept.expires > at.hlc().0);
    match live().find(|kept| *kept.request_id == once.request_id) {
        Some(first) => {
            let mut out = vec![TAKEN];
            first.put(&mut out);
            out
        }
        None => vec![if live().count() < BUCKET_MAX { FREE } else { FULL }],
    }
}

/// Executes the plan with `run` unless the id is already taken. `data` includes the request-id partition.
pub(crate) fn execute(
    (once, plan): (Once, &[u8]),
    at: Timestamp,
    data: &[(Key, Bytes)],
    run: impl FnOnce(&[u8], &[(Key, Bytes)]) -> Execution,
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
    let mut execution = run(plan, &others);
    if execution.result.bytes.len() > RESULT_MAX {
        return refused("with a request id, a transaction may return 64 KiB: select less, or send none");
    }
    let expires = at.hlc().0.saturating_add(u64::from(once.retention) * 1_000_000);
    let (request_id, statement) = (&once.request_id, &once.statement);
    let mut write = Vec::new();
    Record { request_id, statement, expires, result: &execution.result.bytes }.put(&mut write);
    let place = execution.writes.partition_point(|(other, _)| *other < key);
    execution.writes.insert(place, (key, write.into()));
    Ok(execution)
}

/// The partition after the write of a transaction executing at `at`, without what has expired by then.
///
/// Returns `None` if the write or the partition cannot be decoded.
pub(crate) fn apply(at: Timestamp, write: &[u8], rows: Option<&[u8]>) -> Option<Vec<u8>> {
    let ((last, mut kept), new) = (open_rows(rows)?, Record::take(&mut Reader(write))?);
    let now = at.to_bytes();
    if *last >= now[..] {
        // Writes are applied in executeAt order, so the partition already contains this one.
        return rows.map(<[u8]>::to_vec);
    }
    kept.retain(|kept| kept.expires > at.hlc().0);
    kept.push(new);
    let mut out = vec![FORMAT];
    out.extend_from_slice(&now);
    put_count(&mut out, kept.len());
    kept.iter().for_each(|kept| kept.put(&mut out));
    Some(out)
}
