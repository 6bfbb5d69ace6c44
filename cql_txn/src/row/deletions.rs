//! The tombstones of a row or of a range of rows.
//!
//! ```text
//! deletions  flags | [version 20] | [count | retained*]
//! retained   version 20 | timestamp 8 | until 8 | swept u8           sorted; none supersedes another
//! ```
//!
//! A *plain* tombstone comes from a DELETE without USING TIMESTAMP and covers all cells with a lower version. A
//! *retained* tombstone has a timestamp, and covers only those of them whose write time is not newer. Until the second
//! `until`, later writes whose USING TIMESTAMP is not newer lose to it. It is *swept* once the cells that it covers
//! have been purged. With `keep_deletions`, a DELETE without USING TIMESTAMP writes one of each kind.

use super::{Cell, MICROS_PER_SECOND, Version, flag, hlc_of};
use cql_value::encoding::{Reader, put_count, put_some};

const PLAIN: u8 = 1;
const RETAINED: u8 = 2;

/// An encoded retained tombstone.
pub(super) type Record = [u8; protocol::TIMESTAMP_BYTES + 17];

/// The timestamp of a DELETE, and how long it is retained.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Retention {
    /// Microseconds.
    pub(crate) timestamp: i64,
    /// Seconds since 1970.
    pub(crate) until: u64,
}

impl Retention {
    pub(super) fn take(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self { timestamp: from.u64()?.cast_signed(), until: from.u64()? })
    }

    pub(super) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.timestamp.cast_unsigned()) << 64 | u128::from(self.until)).to_be_bytes()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Retained {
    pub(super) version: Version,
    pub(super) retention: Retention,
    pub(super) is_swept: bool,
}

impl Retained {
    fn decode(record: &Record) -> Self {
        let mut from = Reader(record);
        let mut take = || Some((*from.array()?, Retention::take(&mut from)?, from.u8()? != 0));
        let (version, retention, is_swept) = take().expect("a record holds every field");
        Self { version, retention, is_swept }
    }

    pub(super) fn encode(self) -> Record {
        let mut record: Record = [u8::from(self.is_swept); _];
        record[..20].copy_from_slice(&self.version);
        record[20..36].copy_from_slice(&self.retention.to_bytes());
        record
    }

    /// The lowest horizon at which the tombstone can be dropped.
    pub(super) fn end(&self) -> u64 {
        self.retention.until.saturating_mul(MICROS_PER_SECOND).max(hlc_of(&self.version).saturating_add(1))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Deletions<'a> {
    pub(crate) plain: Option<&'a Version>,
    pub(crate) records: &'a [Record],
}

impl<'a> Deletions<'a> {
    pub(super) fn take(from: &mut Reader<'a>) -> Option<Self> {
        let flags = from.u8().filter(|flags| flags & !(PLAIN | RETAINED) == 0)?;
        let plain = if flags & PLAIN == 0 { None } else { Some(from.array()?) };
        let count = if flags & RETAINED == 0 { 0 } else { from.count()? };
        Some(Self { plain, records: from.take(count.checked_mul(size_of::<Record>())?)?.as_chunks().0 })
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        out.push(flag(self.plain.is_some(), PLAIN) | flag(!self.records.is_empty(), RETAINED));
        put_some(out, self.plain);
        if !self.records.is_empty() {
            put_count(out, self.records.len());
            out.extend_from_slice(self.records.as_flattened());
        }
    }

    pub(super) fn is_empty(self) -> bool {
        self.plain.is_none() && self.records.is_empty()
    }

    pub(super) fn retained(self) -> impl Iterator<Item = Retained> {
        self.records.iter().map(Retained::decode)
    }

    /// The tombstones of both, without those that another supersedes. `scratch` holds the records of the result.
    pub(super) fn union(self, other: Self, scratch: &'a mut Vec<Record>) -> Self {
        let plain = self.plain.max(other.plain);
        if self.records.is_empty() || other.records.is_empty() {
            return Self { plain, records: self.records.max(other.records) };
        }
        let mut all: Vec<Retained> = self.retained().chain(other.retained()).collect();
        all.sort_unstable_by_key(|of| std::cmp::Reverse((of.version, of.retention, !of.is_swept)));
        let mut kept: Vec<Retained> = Vec::new();
        let mut newest = None;
        for next in all {
            let Retention { timestamp, until } = next.retention;
            let supersedes = |kept: &Retained| kept.retention.timestamp >= timestamp && kept.retention.until >= until;
            if newest < Some(timestamp) || !kept.iter().any(supersedes) {
                newest = newest.max(Some(timestamp));
                kept.push(next);
            }
        }
        scratch.clear();
        scratch.extend(kept.into_iter().rev().map(Retained::encode));
        Self { plain, records: scratch }
    }

    /// Whether the plain tombstone covers `cell`. What a transaction writes survives its own deletion.
    pub(super) fn plain_covers(self, cell: &Cell<'_>) -> bool {
        self.plain.is_some_and(|plain| cell.version < plain || cell.version == plain && cell.is_plain_tombstone())
    }

    /// Whether any tombstone covers `cell`. A clustering value stays as written while newer cells keep its row alive.
    pub(super) fn covers(self, cell: &Cell<'_>) -> bool {
        let covers = |by: Retained| *cell.version < by.version && cell.write_time() <= by.retention.timestamp;
        self.plain_covers(cell) || !cell.is_key_as_written() && self.retained().any(covers)
    }
}
