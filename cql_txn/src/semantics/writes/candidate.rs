//! The order of competing writes to one cell, which is Cassandra's.

use crate::row::{Cell, CellWrite, rank};
use std::cmp::Ordering;

/// A write timestamp in microseconds, widened so that there are values beyond every timestamp that a client can send.
pub(super) type Time = i128;

/// One write to a cell or collection element. The one with the greatest [`rank`] wins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Candidate {
    pub(super) time: Time,
    /// For a tombstone, until when it is retained.
    pub(super) expiry: Option<u64>,
    pub(super) value: Option<Vec<u8>>,
    /// Whether `time` is not simply the executeAt.
    pub(super) is_timed: bool,
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> Ordering {
        let own = rank(self.time, self.expiry, self.value.as_deref());
        own.cmp(&rank(other.time, other.expiry, other.value.as_deref())).then(self.is_timed.cmp(&other.is_timed))
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Candidate {
    /// A stored cell that holds `value`.
    pub(super) fn stored(cell: &Cell<'_>, value: Option<&[u8]>) -> Self {
        let (time, value) = (cell.write_time().into(), value.map(<[u8]>::to_vec));
        Self { time, expiry: cell.expiry, value, is_timed: true }
    }

    /// Whether this write may replace the `stored` cell, whose retained tombstones reach up to `deleted`. A write
    /// without USING TIMESTAMP always may.
    pub(super) fn beats(&self, stored: Option<&Self>, deleted: Option<Time>) -> bool {
        !self.is_timed || Some(self.time) > deleted && Some(self) > stored
    }

    /// The write time to store with the cell.
    pub(super) fn shown(&self) -> Option<i64> {
        self.is_timed.then(|| self.time.try_into().unwrap_or(i64::MIN))
    }

    pub(super) fn into_cell(self, column: u16, path: Option<Vec<u8>>) -> CellWrite {
        CellWrite { column, path, shown: self.shown(), expiry: self.expiry, value: self.value }
    }
}

/// The times that a statement gives to its writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stamp {
    pub(super) time: Time,
    /// Whether the statement has USING TIMESTAMP.
    pub(super) is_timed: bool,
    /// Whether its deletions are retained: it has USING TIMESTAMP, or its table has `keep_deletions`.
    pub(super) is_retained: bool,
    /// Whether the tombstone of a collection that it overwrites is retained even if the new elements expire earlier.
    pub(super) keeps_overwrites: bool,
    /// Whether its tombstones and expiring values beat equal stored ones.
    pub(super) wins_ties: bool,
    /// See [`crate::plan::PlanWrite::renews`].
    pub(super) renews: bool,
    /// When its values expire, in seconds since 1970.
    pub(super) expiry: Option<u64>,
    /// When its retained tombstones end, in seconds since 1970.
    pub(super) until: u64,
}

impl Stamp {
    /// A write of `value`, or a tombstone for `None`.
    pub(super) fn write(self, value: Option<&[u8]>) -> Candidate {
        let Self { time, is_timed, .. } = self;
        let expiry = if value.is_some() { self.expiry } else { self.is_retained.then_some(self.until) };
        Candidate { time, expiry, value: value.map(<[u8]>::to_vec), is_timed }
    }

    /// The `stored` cell, unless the statement's `write` ties with it and wins that tie.
    pub(super) fn rival<'c>(self, write: &Candidate, stored: Option<&'c Candidate>) -> Option<&'c Candidate> {
        stored.filter(|stored| !(self.wins_tie(write) && *stored == write || self.is_renewal(write, stored)))
    }

    /// Whether the statement's `write` beats a `stored` value that differs at most in its bytes.
    pub(super) fn is_renewal(self, write: &Candidate, stored: &Candidate) -> bool {
        let are_values = write.value.is_some() && stored.value.is_some();
        self.renews && are_values && (write.time, write.expiry) == (stored.time, stored.expiry)
    }

    pub(super) fn wins_tie(self, write: &Candidate) -> bool {
        self.wins_ties && write.expiry.is_some()
    }

    /// The newest write time of the stored data that a deletion with this stamp removes.
    pub(super) fn reach(self) -> Time {
        if self.is_timed { self.time } else { Time::MAX }
    }
}

/// What deletions remove from one row or column. Both bounds are inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Deleted {
    /// The newest timestamp of the plan's own writes that are removed.
    pub(super) own: Option<Time>,
    /// The newest write time of the stored cells that are removed.
    pub(super) stored: Option<Time>,
}

impl Deleted {
    pub(super) fn and(self, other: Self) -> Self {
        Self { own: self.own.max(other.own), stored: self.stored.max(other.stored) }
    }
}
