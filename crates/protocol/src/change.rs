//! The keys under which replicas keep captured writes for the feed.
//!
//! A change is stored and streamed as the only entry of a partition of [`CHANGES_TABLE`], with the routing key of the
//! partition that it wrote. Unlike rows, changes sort by their partition key alone:
//!
//! ```text
//! partition  log u8 | time | kind u8 | table u32 | group u8 | token i64 | partition key of the write
//! time       hlc u64 | flags u16 | node u32                  the execution time without its epoch, which is always 1
//! ```

use crate::key::{Key, RoutingKey, TableId, Token};
use crate::message::EntryPosition;
use crate::timestamp::{Epoch, Hlc, TIMESTAMP_BYTES, Timestamp};
use crate::{Bytes, NodeId, Range};
use smallvec::SmallVec;

/// The reserved table of the changes.
pub const CHANGES_TABLE: TableId = TableId(4);

/// The length of an execution time without its epoch.
pub const CHANGE_TIME_BYTES: usize = 14;

/// The sequences of changes, each in the order of execution.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeLog {
    /// Writes to the schema.
    Schema = 0,
    /// Writes to users' tables.
    Rows = 1,
    /// The times before which a shard lacks changes.
    Gaps = 2,
}

/// What a captured write changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// A partition of a user's table.
    Rows = 0,
    /// The schema, relative to its previous version.
    SchemaStep = 1,
    /// The schema as a whole, so that no earlier change is needed to read the later ones.
    WholeSchema = 2,
    /// No write: the shard of the routing key has lost all earlier changes, and its rows, with its only replica.
    Gap = 3,
}

/// A decoded key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChangeKey<'a> {
    /// The execution time of the write.
    pub at: Timestamp,
    /// What it changes.
    pub kind: ChangeKind,
    /// The table that it wrote.
    pub table: TableId,
    /// The routing key of the written partition.
    pub routing: RoutingKey,
    /// The key of the written partition.
    pub partition: &'a [u8],
}

/// An execution time as it is in a key.
pub fn change_time(at: Timestamp) -> [u8; CHANGE_TIME_BYTES] {
    *at.to_bytes().last_chunk().expect("a timestamp ends with its time")
}

/// The inverse of [`change_time`].
pub fn time_of_change(time: &[u8; CHANGE_TIME_BYTES]) -> Option<Timestamp> {
    let mut bytes = first_time_at(Hlc(0)).to_bytes();
    bytes[TIMESTAMP_BYTES - CHANGE_TIME_BYTES..].copy_from_slice(time);
    Timestamp::from_bytes(&bytes).ok()
}

/// A time that is above all execution times before `hlc`, and not above any other.
pub fn first_time_at(hlc: Hlc) -> Timestamp {
    Timestamp::new(Epoch(1), hlc.min(Timestamp::MAX.hlc()), 0, NodeId(0))
}

/// The partition in [`CHANGES_TABLE`] which records that `shard` lacks its changes before `end`.
pub fn gap_key(shard: Range, end: Hlc) -> Key {
    let routing = RoutingKey { group: shard.group, token: shard.end };
    let gap =
        ChangeKey { at: first_time_at(end), kind: ChangeKind::Gap, table: CHANGES_TABLE, routing, partition: &[] };
    Key { routing, table: CHANGES_TABLE, partition: gap.encode() }
}

impl ChangeLog {
    /// The position before the changes that execute at `at` or later.
    pub fn position(self, at: Timestamp) -> EntryPosition {
        let partition = Bytes::from([&[self as u8][..], &change_time(at)].concat());
        EntryPosition::start_of(Key { routing: RoutingKey::default(), table: CHANGES_TABLE, partition })
    }

    /// The log and the time of a position among the changes.
    pub fn of(position: &EntryPosition) -> Option<(Self, Timestamp)> {
        let (log, rest) = position.key.partition.split_first().filter(|_| position.key.table == CHANGES_TABLE)?;
        let log = [Self::Schema, Self::Rows, Self::Gaps].into_iter().find(|known| *known as u8 == *log)?;
        Some((log, time_of_change(rest.first_chunk()?)?))
    }
}

impl<'a> ChangeKey<'a> {
    /// The key for a write to `key` that executes at `at`.
    pub fn new(kind: ChangeKind, at: Timestamp, key: &'a Key) -> Self {
        Self { at, kind, table: key.table, routing: key.routing, partition: &key.partition }
    }

    /// The partition key in [`CHANGES_TABLE`].
    pub fn encode(&self) -> Bytes {
        let log = match self.kind {
            ChangeKind::Rows => ChangeLog::Rows,
            ChangeKind::SchemaStep | ChangeKind::WholeSchema => ChangeLog::Schema,
            ChangeKind::Gap => ChangeLog::Gaps,
        };
        let mut out = SmallVec::<u8, 96>::new();
        out.push(log as u8);
        out.extend_from_slice_copy(&change_time(self.at));
        out.push(self.kind as u8);
        out.extend_from_slice_copy(&self.table.0.to_be_bytes());
        out.push(self.routing.group);
        out.extend_from_slice_copy(&self.routing.token.0.to_be_bytes());
        out.extend_from_slice_copy(self.partition);
        Bytes::copy_of(&out)
    }

    /// Returns `None` for an unknown format.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (time, rest) = bytes.get(1..)?.split_first_chunk()?;
        let (kind, rest) = rest.split_first()?;
        let (table, rest) = rest.split_first_chunk()?;
        let (group, rest) = rest.split_first()?;
        let (token, partition) = rest.split_first_chunk()?;
        let kinds = [ChangeKind::Rows, ChangeKind::SchemaStep, ChangeKind::WholeSchema, ChangeKind::Gap];
        Some(Self {
            at: time_of_change(time)?,
            kind: *kinds.get(usize::from(*kind))?,
            table: TableId(u32::from_be_bytes(*table)),
            routing: RoutingKey { group: *group, token: Token(i64::from_be_bytes(*token)) },
            partition,
        })
    }

    /// The partition that the change wrote.
    pub fn written(&self) -> Key {
        Key { routing: self.routing, table: self.table, partition: Bytes::copy_of(self.partition) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_pinned_and_sorts_by_time_after_all_rows() {
        let written = Key::with_token(3, Token(-2), TableId(0x41), b"pk");
        let at = Timestamp::new(Epoch(1), Hlc(0x0102), 5, NodeId(7));
        let change = ChangeKey::new(ChangeKind::Rows, at, &written);
        let pinned = b"\x01\0\0\0\0\0\0\x01\x02\0\x05\0\0\0\x07\0\0\0\0\x41\x03\xff\xff\xff\xff\xff\xff\xff\xfepk";
        assert_eq!(*change.encode(), *pinned);
        assert_eq!(ChangeKey::decode(pinned), Some(change));
        let stored =
            EntryPosition::start_of(Key { table: CHANGES_TABLE, partition: change.encode(), ..written.clone() });
        assert_eq!(ChangeLog::of(&stored), Some((ChangeLog::Rows, at)));
        let in_order = [
            EntryPosition::start_of(Key { table: TableId(u32::MAX), ..written }),
            ChangeLog::Schema.position(first_time_at(Hlc(u64::MAX))),
            ChangeLog::Rows.position(at),
            stored,
            ChangeLog::Rows.position(first_time_at(Hlc(0x0103))),
        ];
        assert!(in_order.is_sorted());
    }

    #[test]
    fn a_gap_is_pinned_and_sorts_after_all_writes() {
        let gap = gap_key(Range { group: 1, start: None, end: Token(5) }, Hlc(0x0102));
        assert_eq!(*gap.partition, *b"\x02\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\x03\0\0\0\x04\x01\0\0\0\0\0\0\0\x05");
        let position = EntryPosition::start_of(gap);
        assert_eq!(ChangeLog::of(&position), Some((ChangeLog::Gaps, first_time_at(Hlc(0x0102)))));
        assert!(ChangeLog::Rows.position(first_time_at(Hlc(u64::MAX))) < position);
    }
}
