//! The stored summary of the tree, which every write updates atomically.
//!
//! ```text
//! summary  version=1 | horizon u64 | count u32 | (table u32 | keys u64 | bytes u64)* | dropped table u32*
//! index    id u32 | table u32 | length u32 | definition | length u32 | the key below which it is built, or nothing
//! ```
//!
//! A tree with indexes has version 2, with a count (u32) and the indexes before the dropped tables.
//! Version 3 follows the indexes with a count (u32) and `group u8 | horizon u64` for each group that purges ahead.

use crate::{Change, Error, GroupHorizons, Snapshot, StoredIndex, key};
use protocol::{Bytes, Hlc, Key, TableId, Timestamp, invariant};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u8 = 1;
const WITH_INDEXES: u8 = 2;
const WITH_GROUPS: u8 = 3;

/// Estimated bytes per stored entry besides its partition key, name and value.
pub(crate) const STORED_OVERHEAD: usize = 32;

/// The live data of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TableSize {
    /// Stored keys: entries, and the records of when to purge them.
    pub keys: u64,
    /// Their size with their values, before compression.
    pub bytes: u64,
}

/// What a start needs to know about the tree without reading it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// The tree holds every write that executed below this time, and may have purged their tombstones. Replay must skip
    /// those writes, or deleted data would return.
    pub horizon: Hlc,
    /// The groups for which the same holds up to a later time.
    pub ahead: GroupHorizons,
    /// The tables that have entries.
    pub tables: BTreeMap<TableId, TableSize>,
    /// Dropped tables whose entries may still be in the files.
    pub dropped: BTreeSet<TableId>,
    /// The secondary indexes by id. Their keys count like those of a table with that id.
    pub indexes: BTreeMap<TableId, StoredIndex>,
    /// Whether an index may list an entry with very many terms only once. It is not stored.
    pub limits_terms: bool,
}

impl Summary {
    /// Reads the summary. A new tree, or one of the first release, has an empty one.
    pub fn read(snapshot: &(impl Snapshot + ?Sized)) -> Result<Self, Error> {
        let Some(bytes) = snapshot.get(key::SUMMARY)? else { return Ok(Self::default()) };
        Self::decode(&bytes).ok_or_else(|| Error::unknown("the summary"))
    }

    /// The horizon of the partitions in `group`.
    pub fn horizon_of(&self, group: u8) -> Hlc {
        self.horizon.max(self.ahead.of(group))
    }

    pub(crate) fn highest_horizon(&self) -> Hlc {
        self.ahead.0.values().copied().fold(self.horizon, Hlc::max)
    }

    /// Those `writes` of a transaction that executed `at` which replay may repeat.
    pub fn replayable<'w>(&self, at: Timestamp, writes: &'w [(Key, Bytes)]) -> Cow<'w, [(Key, Bytes)]> {
        if at.hlc() >= self.highest_horizon() {
            return Cow::Borrowed(writes);
        }
        writes.iter().filter(|(key, _)| at.hlc() >= self.horizon_of(key.routing.group)).cloned().collect()
    }

    /// Whether `table` has a secondary index.
    pub(crate) fn is_indexed(&self, table: TableId) -> bool {
        self.indexes.values().any(|index| index.table == table)
    }

    /// The live data of all tables.
    pub fn total(&self) -> TableSize {
        let add =
            |sum: TableSize, size: &TableSize| TableSize { keys: sum.keys + size.keys, bytes: sum.bytes + size.bytes };
        self.tables.values().fold(TableSize::default(), add)
    }

    /// Accounts for a key of `table` whose value changes from `old` to `new`.
    pub(crate) fn replace(&mut self, table: TableId, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        self.resize(table, key, old.map(<[u8]>::len), new.map(<[u8]>::len));
    }

    /// Like [`Self::replace`], with the lengths of the values.
    pub(crate) fn resize(&mut self, table: TableId, key: &[u8], old: Option<usize>, new: Option<usize>) {
        invariant!(key::table_of(key) == Some(table), "a key counts against the table or index that it belongs to");
        let size = self.tables.entry(table).or_default();
        let bytes = |length: Option<usize>| length.map_or(0, |length| (key.len() + length) as u64);
        size.keys = (size.keys + u64::from(new.is_some())).saturating_sub(old.is_some().into());
        size.bytes = (size.bytes + bytes(new)).saturating_sub(bytes(old));
        if size.keys == 0 {
            self.tables.remove(&table);
        }
    }

    /// The change that stores this summary. Its key is above all others.
    pub fn to_change(&self) -> Change {
        let version = match (self.ahead.0.is_empty(), self.indexes.is_empty()) {
            (true, true) => VERSION,
            (true, false) => WITH_INDEXES,
            (false, _) => WITH_GROUPS,
        };
        let mut out = vec![version];
        out.extend_from_slice(&self.horizon.0.to_be_bytes());
        out.extend_from_slice(&(self.tables.len() as u32).to_be_bytes());
        for (table, size) in &self.tables {
            out.extend_from_slice(&table.0.to_be_bytes());
            out.extend_from_slice(&size.keys.to_be_bytes());
            out.extend_from_slice(&size.bytes.to_be_bytes());
        }
        if version >= WITH_INDEXES {
            out.extend_from_slice(&(self.indexes.len() as u32).to_be_bytes());
        }
        for (id, StoredIndex { table, definition, built_below }) in &self.indexes {
            out.extend([id, table].into_iter().flat_map(|id| id.0.to_be_bytes()));
            for bytes in [&definition[..], built_below.as_deref().unwrap_or_default()] {
                out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
                out.extend_from_slice(bytes);
            }
        }
        if version == WITH_GROUPS {
            out.extend_from_slice(&(self.ahead.0.len() as u32).to_be_bytes());
        }
        for (group, horizon) in &self.ahead.0 {
            out.push(*group);
            out.extend_from_slice(&horizon.0.to_be_bytes());
        }
        out.extend(self.dropped.iter().flat_map(|table| table.0.to_be_bytes()));
        (Bytes::copy_of(key::SUMMARY), Some(out.into()))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
            rest.split_off(..N)?.try_into().ok()
        }
        fn sized(rest: &mut &[u8]) -> Option<Bytes> {
            let length = u32::from_be_bytes(take(rest)?) as usize;
            rest.split_off(..length).map(Bytes::copy_of)
        }
        let rest = &mut &*bytes;
        let [version @ VERSION..=WITH_GROUPS] = take(rest)? else { return None };
        let mut summary = Self { horizon: Hlc(u64::from_be_bytes(take(rest)?)), ..Self::default() };
        for _ in 0..u32::from_be_bytes(take(rest)?) {
            let table = TableId(u32::from_be_bytes(take(rest)?));
            let size = TableSize { keys: u64::from_be_bytes(take(rest)?), bytes: u64::from_be_bytes(take(rest)?) };
            summary.tables.insert(table, size);
        }
        for _ in 0..if version >= WITH_INDEXES { u32::from_be_bytes(take(rest)?) } else { 0 } {
            let [id, table] = [take(rest)?, take(rest)?].map(|id| TableId(u32::from_be_bytes(id)));
            let definition = sized(rest)?;
            let built_below = Some(sized(rest)?).filter(|key| !key.is_empty());
            summary.indexes.insert(id, StoredIndex { table, definition, built_below });
        }
        for _ in 0..if version == WITH_GROUPS { u32::from_be_bytes(take(rest)?) } else { 0 } {
            let [group] = take(rest)?;
            summary.ahead.0.insert(group, Hlc(u64::from_be_bytes(take(rest)?)));
        }
        while !rest.is_empty() {
            summary.dropped.insert(TableId(u32::from_be_bytes(take(rest)?)));
        }
        Some(summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_with_a_group_ahead_is_pinned() {
        let summary = Summary { horizon: Hlc(1), ahead: GroupHorizons([(3, Hlc(9))].into()), ..Summary::default() };
        let pinned = b"\x03\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\x01\x03\0\0\0\0\0\0\0\x09";
        assert_eq!(summary.to_change().1, Some(Bytes::copy_of(pinned)));
        assert_eq!(Summary::decode(pinned), Some(summary));
    }

    #[test]
    fn a_summary_with_indexes_is_pinned() {
        let index = |built_below| StoredIndex { table: TableId(2), definition: Bytes::copy_of(b"d"), built_below };
        let indexes = [(TableId(3), index(None)), (TableId(4), index(Some(Bytes::copy_of(b"k"))))].into();
        let summary = Summary { horizon: Hlc(1), indexes, ..Summary::default() };
        let pinned = b"\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\x03\0\0\0\x02\0\0\0\x01d\0\0\0\0\0\0\0\x04\0\0\0\x02\0\0\0\x01d\0\0\0\x01k";
        assert_eq!(summary.to_change().1, Some(Bytes::copy_of(pinned)));
        assert_eq!(Summary::decode(pinned), Some(summary));
    }

    #[test]
    fn summary_bytes_are_pinned_and_another_version_is_refused() {
        let tables = [(TableId(2), TableSize { keys: 3, bytes: 4 })].into();
        let summary = Summary { horizon: Hlc(1), tables, dropped: [TableId(5)].into(), ..Summary::default() };
        let pinned = b"\x01\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\x05";
        assert_eq!(summary.to_change(), (Bytes::copy_of(&[0xff]), Some(Bytes::copy_of(pinned))));
        assert_eq!(Summary::decode(pinned), Some(summary));
        assert_eq!(Summary::decode(&[&[4], &pinned[1..]].concat()), None);
    }
}
