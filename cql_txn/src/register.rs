//! The register through which Accord orders the conditional writes of one partition of a quorum table.
//!
//! It holds the timestamp of the last write that was decided, and that write's entries until a majority of the
//! partition's replicas has them. Timestamps rise strictly, so they also name the register's versions. A register expires
//! no earlier than [`RETENTION`] after both its timestamp and its last change, by the clock of Accord's execution times.
//!
//! ```text
//! body     operation u8 | known: version | 1: before 8, timestamp 8, keep 8, entries
//! version  0, or 1 | timestamp 8
//! write    expiry 8 | timestamp 8 | entries
//! value    format=1 | executeAt 20 | write                     the later executeAt wins
//! data     time 8 | version | entries                          no entries if the version is the known one
//! result   is decided u8 | data
//! entries  (name | value)*
//! ```

use crate::BodyKind;
use cql_value::encoding::{Reader, put_bytes};
use protocol::{Blob, Bytes, Entry, Execution, Key, PartitionReader, SOLE_ENTRY, TableId, Timestamp};

/// The reserved table that stores the registers. Statements cannot name it.
pub const REGISTERS_TABLE: TableId = TableId(2);

/// How long an idle register is kept, in microseconds. It is part of the format.
pub const RETENTION: u64 = 600_000_000;

const FORMAT: u8 = 1;

const OBSERVE: u8 = 0;
const DECIDE: u8 = 1;
const FINISH: u8 = 2;

/// The key of the register of `partition`. It has the same replicas.
pub fn key_of(partition: &Key) -> Key {
    let name = [&partition.table.0.to_be_bytes()[..], &partition.partition].concat();
    Key::with_token(partition.routing.group, partition.routing.token, REGISTERS_TABLE, &name)
}

/// A register as a transaction has found it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct State {
    /// The transaction's execution time, in microseconds.
    pub at: u64,
    /// The timestamp of the last write; `None` if there was none, or the register has expired.
    pub version: Option<i64>,
    /// The entries of that write, unless they are known to be on a majority or the transaction knew the version.
    pub pending: Vec<Entry>,
}

/// A write that replaces a known version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proposal<'p> {
    /// The proposal is refused from this execution time on.
    pub before: u64,
    /// The timestamp of the entries.
    pub timestamp: i64,
    /// How long the entries are kept if no coordinator finishes the write, in microseconds.
    pub keep: u64,
    /// The changes to the partition.
    pub entries: &'p [Entry],
}

/// The body that reads a register.
pub fn observe(known: Option<i64>) -> Blob {
    blob(begin(OBSERVE, known))
}

/// The body that stores `proposal` if the register still has the `known` version.
pub fn decide(known: Option<i64>, proposal: Proposal<'_>) -> Blob {
    let mut out = begin(DECIDE, known);
    out.extend_from_slice(&proposal.before.to_be_bytes());
    out.extend_from_slice(&proposal.timestamp.to_be_bytes());
    out.extend_from_slice(&proposal.keep.to_be_bytes());
    put_entries(&mut out, proposal.entries);
    blob(out)
}

/// The body that drops the entries of this version, because a majority has them.
pub fn finish(version: i64) -> Blob {
    blob(begin(FINISH, Some(version)))
}

/// Whether a proposal was decided, and the state before it. `None` if the transaction was rejected.
pub fn decode_result(result: &Blob) -> Option<(bool, State)> {
    if result.kind != BodyKind::Register.tag() {
        return None;
    }
    let mut from = Reader(&result.bytes);
    let is_decided = from.u8()? == 1;
    let at = from.u64()?;
    let version = take_version(&mut from)?;
    Some((is_decided, State { at, version, pending: take_entries(from)? }))
}

fn blob(bytes: Vec<u8>) -> Blob {
    Blob { kind: BodyKind::Register.tag(), version: crate::BLOB_VERSION, bytes: bytes.into() }
}

fn begin(operation: u8, known: Option<i64>) -> Vec<u8> {
    let mut out = vec![operation];
    put_version(&mut out, known);
    out
}

pub(crate) fn put_version(out: &mut Vec<u8>, version: Option<i64>) {
    out.push(u8::from(version.is_some()));
    if let Some(timestamp) = version {
        out.extend_from_slice(&timestamp.to_be_bytes());
    }
}

/// The outer `None` means that the input is truncated.
pub(crate) fn take_version(from: &mut Reader<'_>) -> Option<Option<i64>> {
    if from.u8()? == 0 { Some(None) } else { Some(Some(from.u64()?.cast_signed())) }
}

pub(crate) fn put_entries(out: &mut Vec<u8>, entries: &[Entry]) {
    for (name, value) in entries {
        put_bytes(out, name);
        put_bytes(out, value);
    }
}

pub(crate) fn take_entries(mut from: Reader<'_>) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while !from.is_empty() {
        entries.push((Bytes::copy_of(from.bytes()?), Bytes::copy_of(from.bytes()?)));
    }
    Some(entries)
}

struct Stored<'v> {
    expiry: u64,
    timestamp: i64,
    entries: &'v [u8],
}

impl<'v> Stored<'v> {
    fn open(value: &'v [u8]) -> Option<Self> {
        let mut from = Reader(value.strip_prefix(&[FORMAT])?);
        from.take(protocol::TIMESTAMP_BYTES)?;
        let expiry = from.u64()?;
        let timestamp = from.u64()?.cast_signed();
        Some(Self { expiry, timestamp, entries: from.0 })
    }
}

/// The entry that a write executed at `at` stores; `None` if it cannot be decoded.
pub(crate) fn entries(write: &[u8], at: Timestamp) -> Option<Vec<Entry>> {
    let value = [&[FORMAT][..], &at.to_bytes(), write].concat();
    Stored::open(&value)?;
    Some(vec![(Bytes::copy_of(SOLE_ENTRY), value.into())])
}

/// `None` if a value has an unknown format.
pub(crate) fn merge(one: &[u8], other: &[u8]) -> Option<Bytes> {
    Stored::open(one)?;
    Stored::open(other)?;
    Some(Bytes::copy_of(one.max(other)))
}

/// When a stored register was last changed.
pub(crate) fn written_at(value: &[u8]) -> Option<Timestamp> {
    Timestamp::from_bytes(value.strip_prefix(&[FORMAT])?.first_chunk::<{ protocol::TIMESTAMP_BYTES }>()?).ok()
}

/// When a stored register expires, in microseconds.
pub(crate) fn expiry(value: &[u8]) -> Option<u64> {
    Some(Stored::open(value)?.expiry)
}

/// The data that `body` reads; `None` if that or the register cannot be decoded.
pub(crate) fn read(body: &[u8], rows: &mut dyn PartitionReader, at: Timestamp) -> Option<Vec<u8>> {
    let known = take_version(&mut Reader(body.get(1..)?))?;
    let value = rows.get(SOLE_ENTRY);
    let stored = match &value {
        Some(value) => Some(Stored::open(value)?).filter(|stored| stored.expiry > at.hlc().0),
        None => None,
    };
    let mut out = at.hlc().0.to_be_bytes().to_vec();
    put_version(&mut out, stored.as_ref().map(|stored| stored.timestamp));
    if let Some(stored) = stored.filter(|stored| Some(stored.timestamp) != known) {
        out.extend_from_slice(stored.entries);
    }
    Some(out)
}

/// `None` if the body or its data cannot be decoded.
pub(crate) fn execute(body: &[u8], data: &[(Key, Bytes)]) -> Option<Execution> {
    let [(key, data)] = data else { return None };
    let mut found = Reader(data);
    let at = found.u64()?;
    let version = take_version(&mut found)?;
    let mut from = Reader(body);
    let operation = from.u8()?;
    let is_known = take_version(&mut from)? == version;
    let write = |timestamp: i64, keep: u64, entries: &[u8]| {
        let expiry = at.max(timestamp.max(0).cast_unsigned()).saturating_add(keep.max(RETENTION));
        [&expiry.to_be_bytes()[..], &timestamp.to_be_bytes(), entries].concat()
    };
    let written = match operation {
        OBSERVE => None,
        DECIDE => {
            let before = from.u64()?;
            let timestamp = from.u64()?.cast_signed();
            let keep = from.u64()?;
            (is_known && at < before).then(|| write(timestamp, keep, from.0))
        }
        FINISH => version.filter(|_| is_known).map(|timestamp| write(timestamp, 0, &[])),
        _ => return None,
    };
    let result = blob([&[u8::from(written.is_some())][..], data].concat());
    Some(Execution { writes: written.into_iter().map(|write| (key.clone(), write.into())).collect(), result })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CqlSemantics;
    use protocol::{Epoch, Hlc, MemoryPartition, NodeId, Semantics, TxnId};

    fn run(rows: &mut MemoryPartition, body: &Blob, at: u64) -> (bool, State) {
        let key = key_of(&Key::new(3, TableId(64), b"k"));
        let at = Timestamp::new(Epoch(1), Hlc(at), 0, NodeId(1));
        let data = CqlSemantics.read(body, &key, &mut &*rows, at);
        let execution = CqlSemantics.execute(body, TxnId::NONE, at, &[(key, data.into())]);
        for (_, write) in &execution.writes {
            rows.apply(&CqlSemantics, REGISTERS_TABLE, at, write).unwrap();
        }
        decode_result(&execution.result).unwrap()
    }

    fn proposal(known: Option<i64>, timestamp: i64) -> Blob {
        let entries = &[(Bytes::copy_of(b"n"), Bytes::copy_of(b"v"))];
        decide(known, Proposal { before: 100, timestamp, keep: 2 * RETENTION, entries })
    }

    #[test]
    fn a_proposal_needs_the_known_version_and_must_be_in_time() {
        let rows = &mut MemoryPartition::default();
        assert!(run(rows, &proposal(None, 5), 10).0);
        let (is_decided, found) = run(rows, &proposal(None, 6), 11);
        assert_eq!((is_decided, found.version, found.pending.len()), (false, Some(5), 1));
        assert!(!run(rows, &finish(4), 12).0);
        assert!(run(rows, &proposal(Some(5), 6), 13).0);
        assert!(!run(rows, &proposal(Some(6), 7), 100).0);
    }

    #[test]
    fn a_register_is_purged_once_it_is_finished_and_its_timestamp_is_old() {
        let rows = &mut MemoryPartition::default();
        run(rows, &proposal(None, 50), 10);
        let mut unfinished = rows.clone();
        run(rows, &finish(50), 11);
        assert_eq!(
            run(rows, &observe(None), RETENTION + 49).1,
            State { at: RETENTION + 49, version: Some(50), pending: Vec::new() }
        );
        assert_eq!(run(rows, &observe(None), RETENTION + 50).1.version, None);
        for (rows, left) in [(rows, 0), (&mut unfinished, 1)] {
            rows.purge(&CqlSemantics, REGISTERS_TABLE, Hlc(RETENTION + 50));
            assert_eq!(rows.0.len(), left);
        }
    }

    #[test]
    fn the_formats_are_pinned() {
        let rows = &mut MemoryPartition::default();
        run(rows, &proposal(None, 5), 10);
        assert_eq!(
            hex::encode(&proposal(Some(4), 5).bytes),
            "01010000000000000004000000000000006400000000000000050000000047868c00016e0176"
        );
        assert_eq!(
            hex::encode(&rows.0[SOLE_ENTRY]),
            "01000000000001000000000000000a0000000000010000000047868c0a0000000000000005016e0176"
        );
    }
}
