//! Counts the partitions of each table and finds its largest ones, in steps of bounded size.

use crate::{Error, Snapshot, key};
use protocol::{Bytes, Span, TableId, Token};
use std::collections::BTreeMap;

/// The partitions that are kept for each table.
const LARGEST_MAX: usize = 10;

/// A longer partition key is not kept.
const KEY_MAX: usize = 1 << 10;

/// What an entry counts against a step besides its bytes.
const ENTRY_COST: u64 = 128;

/// The stored data of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionSize {
    /// The partition key, unless it has more than 1 KiB.
    pub partition: Option<Bytes>,
    /// Its token.
    pub token: Token,
    /// The rows and the header, including deleted ones that have not been purged.
    pub entries: u64,
    /// The size of their keys and values, before compression.
    pub bytes: u64,
}

/// What a survey has found in one table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableSurvey {
    /// The number of partitions.
    pub partitions: u64,
    /// The ten largest, in descending order.
    pub largest: Vec<PartitionSize>,
}

/// One pass over the stored entries. Each step may read a newer snapshot, so the pass keeps no old files alive.
#[derive(Debug)]
pub struct Survey {
    /// `None` once the pass has ended.
    remaining: Option<Span>,
    /// The partition that the last entry belongs to, and the prefix of its keys.
    current: Option<(Vec<u8>, TableId, PartitionSize)>,
    tables: BTreeMap<TableId, TableSurvey>,
}

impl Default for Survey {
    fn default() -> Self {
        Self { remaining: Some(key::all_entries()), current: None, tables: BTreeMap::new() }
    }
}

impl Survey {
    /// Reads about `budget` bytes, and at least one entry.
    pub fn step(&mut self, snapshot: &dyn Snapshot, budget: u64) -> Result<(), Error> {
        let Some(span) = self.remaining.clone() else { return Ok(()) };
        let mut spent = 0;
        for entry in snapshot.scan(&span, false) {
            let (stored, value) = entry?;
            let bytes = (stored.len() + value.len()) as u64;
            self.count(&stored, bytes)?;
            spent += bytes + ENTRY_COST;
            if spent >= budget {
                self.remaining = Some(Span { start: key::successor(&stored), end: span.end.clone() });
                return Ok(());
            }
        }
        self.end_partition();
        self.remaining = None;
        Ok(())
    }

    /// Whether the pass has read all entries.
    pub fn is_done(&self) -> bool {
        self.remaining.is_none()
    }

    /// Whether the pass has read all entries of `table`. It takes the tables in the order of their ids.
    pub fn has_passed(&self, table: TableId) -> bool {
        self.is_done() || self.current.as_ref().is_some_and(|(_, current, _)| *current > table)
    }

    /// The partitions that have been read to their end.
    pub fn tables(&self) -> &BTreeMap<TableId, TableSurvey> {
        &self.tables
    }

    fn count(&mut self, stored: &[u8], bytes: u64) -> Result<(), Error> {
        if let Some((prefix, _, size)) = &mut self.current
            && stored.starts_with(prefix)
        {
            size.entries += 1;
            size.bytes += bytes;
            return Ok(());
        }
        self.end_partition();
        let (key, name) = key::decode_entry(stored)?;
        let prefix = stored[..stored.len() - name.len()].to_vec();
        let partition = (key.partition.len() <= KEY_MAX).then_some(key.partition);
        self.current =
            Some((prefix, key.table, PartitionSize { partition, token: key.routing.token, entries: 1, bytes }));
        Ok(())
    }

    fn end_partition(&mut self) {
        let Some((_, table, size)) = self.current.take() else { return };
        let table = self.tables.entry(table).or_default();
        table.partitions += 1;
        let rank = table.largest.partition_point(|other| other.bytes >= size.bytes);
        if rank < LARGEST_MAX {
            table.largest.truncate(LARGEST_MAX - 1);
            table.largest.insert(rank, size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryFiles;
    use protocol::Key;

    /// Table 1 has 30 partitions, of which number n has n entries. Table 2 has one, with a long key.
    fn files() -> MemoryFiles {
        let mut files = MemoryFiles::default();
        let mut put = |key: Key, name: u8| {
            let stored = [&key::partition_prefix(&key)[..], &[name]].concat();
            files.write([(stored.into(), Some(Bytes::copy_of(&[7; 100])))]);
        };
        for number in 1..=30 {
            for name in 0..number {
                put(Key::new(3, TableId(1), &[number]), name);
            }
        }
        put(Key::new(3, TableId(2), &[1; KEY_MAX + 1]), 0);
        files
    }

    #[test]
    fn the_largest_partitions_are_found_with_any_size_of_step() {
        for (budget, expected_steps) in [(1, 467), (2460, 47), (u64::MAX, 1)] {
            let files = files();
            let mut survey = Survey::default();
            let mut steps = 0;
            while !survey.is_done() {
                assert!(!survey.has_passed(TableId(2)));
                survey.step(&files, budget).unwrap();
                steps += 1;
            }
            assert!((expected_steps..=expected_steps + 1).contains(&steps), "{steps} steps of {budget} bytes");
            let first = &survey.tables()[&TableId(1)];
            let found =
                first.largest.iter().map(|size| (size.partition.as_ref().unwrap()[0], size.entries, size.bytes));
            let expected = (21..=30).rev().map(|number| (number, number.into(), 118 * u64::from(number)));
            assert_eq!((first.partitions, Vec::from_iter(found)), (30, Vec::from_iter(expected)));
            assert_eq!(survey.tables()[&TableId(2)].largest[0].partition, None);
        }
    }
}
