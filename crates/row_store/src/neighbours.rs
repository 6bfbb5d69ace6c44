//! Reads neighbouring partitions in one pass. A batch of a build or a job would otherwise seek each of them twice, for its
//! header and for its rows.

use crate::{Error, Scan, Snapshot, key};
use protocol::{Bytes, Key, Size, Span, Token};
use std::ops::RangeInclusive;

/// A pass needs this many partitions of a table, within this part of the store's tokens. Scattered ones are read alone.
const PARTITIONS_MIN: Size = Size::new("partitions of one pass", 8, 2);
const TOKENS_SHARE: Size = Size::new("share of the tokens of one pass", 4, 1);
/// A pass ends after this many entries for each partition, or once the passes hold this many bytes.
const STEPS_PER_PARTITION: Size = Size::new("steps of a pass for each partition", 16, 1);
const BYTES_MAX: usize = 1 << 20;

/// The stored tree, with all entries of some partitions in memory.
pub(crate) struct Neighbours<'a> {
    stored: &'a dyn Snapshot,
    /// The prefixes of those partitions, sorted.
    prefixes: Vec<Vec<u8>>,
    /// Sorted. A pass that ends inside a partition leaves some of its entries here too.
    entries: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

impl<'a> Neighbours<'a> {
    /// Reads those of `keys` that lie close together among the store's `tokens`.
    pub(crate) fn read(
        stored: &'a dyn Snapshot,
        tokens: &RangeInclusive<Token>,
        keys: impl Iterator<Item = &'a Key>,
    ) -> Result<Self, Error> {
        let mut keys = Vec::from_iter(keys.map(|key| (key::partition_prefix(key), key)));
        keys.sort_unstable();
        let width_max = tokens.end().0.abs_diff(tokens.start().0) / TOKENS_SHARE.get() as u64;
        let mut neighbours = Self { stored, prefixes: Vec::new(), entries: Vec::new(), bytes: 0 };
        let place = |key: &Key| (key.table, key.routing.group);
        for table in keys.chunk_by(|(_, one), (_, next)| place(one) == place(next)) {
            let width = table[table.len() - 1].1.routing.token.0.abs_diff(table[0].1.routing.token.0);
            if table.len() >= PARTITIONS_MIN.get() && width <= width_max {
                neighbours.pass(table.iter().map(|(prefix, _)| prefix.clone()).collect())?;
            }
        }
        Ok(neighbours)
    }

    fn pass(&mut self, mut wanted: Vec<Vec<u8>>) -> Result<(), Error> {
        let span = Span { start: Bytes::copy_of(&wanted[0]), ..key::with_prefix(&wanted[wanted.len() - 1]) };
        let mut steps_left = wanted.len() * STEPS_PER_PARTITION.get();
        let mut reached = 0;
        let mut is_cut = false;
        self.stored.visit(&span, &mut |key, value| {
            while *wanted[reached] < *key && !key.starts_with(&wanted[reached]) {
                reached += 1;
            }
            is_cut = steps_left == 0 || self.bytes + key.len() + value.len() > BYTES_MAX;
            if is_cut {
                return false;
            }
            steps_left -= 1;
            if key.starts_with(&wanted[reached]) {
                self.bytes += key.len() + value.len();
                self.entries.push((Bytes::copy_of(key), Bytes::copy_of(value)));
            }
            true
        })?;
        if is_cut {
            wanted.truncate(reached);
        }
        self.prefixes.append(&mut wanted);
        Ok(())
    }

    /// The prefix of the partition of `key`, if that is in memory.
    fn prefix_of(&self, key: &[u8]) -> Option<&[u8]> {
        let prefix = self.prefixes[..self.prefixes.partition_point(|prefix| **prefix <= *key)].last()?;
        key.starts_with(prefix).then_some(prefix)
    }

    fn position_of(&self, key: &[u8]) -> usize {
        self.entries.partition_point(|(other, _)| **other < *key)
    }
}

impl Snapshot for Neighbours<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.prefix_of(key).is_none() {
            return self.stored.get(key);
        }
        Ok(self.entries.get(self.position_of(key)).filter(|(found, _)| **found == *key).map(|(_, value)| value.clone()))
    }

    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_> {
        self.stored.scan(span, backwards)
    }

    fn visit(&self, span: &Span, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), Error> {
        let partition = self.prefix_of(&span.start).map(key::with_prefix);
        if !partition.is_some_and(|partition| span.end.is_some() && span.end <= partition.end) {
            return self.stored.visit(span, visit);
        }
        for (key, value) in &self.entries[self.position_of(&span.start)..] {
            if !span.contains(key) || !visit(key, value) {
                break;
            }
        }
        Ok(())
    }

    fn checkpoint(&self) -> u64 {
        self.stored.checkpoint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::TableId;
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    /// A tree that counts its seeks.
    #[derive(Default)]
    struct Counted(BTreeMap<Bytes, Bytes>, AtomicUsize);

    impl Snapshot for Counted {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
            self.1.fetch_add(1, Relaxed);
            Ok(self.0.get(key).cloned())
        }

        fn scan(&self, span: &Span, _: bool) -> Scan<'_> {
            self.1.fetch_add(1, Relaxed);
            Box::new(self.0.range::<[u8], _>(span.bounds()).map(|(key, value)| Ok((key.clone(), value.clone()))))
        }

        fn checkpoint(&self) -> u64 {
            0
        }
    }

    /// Reads every second of 40 partitions, of which each third is empty, and returns the number of seeks.
    fn seeks(token_step: i64, rows_of: impl Fn(i64) -> u32) -> usize {
        let key_of = |number: i64| Key::with_token(3, Token(number * token_step), TableId(99), &number.to_be_bytes());
        let mut tree = Counted::default();
        for number in (0..40).filter(|number| number % 3 != 0) {
            let prefix = key::partition_prefix(&key_of(number));
            tree.0.insert(prefix.clone().into(), Bytes::copy_of(b"header"));
            for row in (0..rows_of(number)).map(u32::to_be_bytes) {
                tree.0.insert([&prefix[..], &row].concat().into(), Bytes::copy_of(&row));
            }
        }
        let keys = Vec::from_iter((0..40).step_by(2).map(key_of));
        let read = |snapshot: &dyn Snapshot| {
            Vec::from_iter(keys.iter().map(key::partition_prefix).map(|prefix| {
                let mut entries = Vec::new();
                let mut take = |key: &[u8], value: &[u8]| {
                    entries.push((key.to_vec(), value.to_vec()));
                    true
                };
                snapshot.visit(&key::with_prefix(&prefix), &mut take).unwrap();
                (snapshot.get(&prefix).unwrap(), entries)
            }))
        };
        let found = read(&Neighbours::read(&tree, &(Token(0)..=Token(1000)), keys.iter()).unwrap());
        let seeks = tree.1.load(Relaxed);
        assert_eq!(found, read(&tree));
        seeks
    }

    #[test]
    fn close_partitions_take_one_seek_up_to_a_wide_one() {
        assert_eq!(seeks(1, |_| 2), 1);
        assert_eq!(seeks(1, |number| if number == 20 { 1000 } else { 2 }), 1 + 2 * 10);
        assert_eq!(seeks(25, |_| 2), 2 * 20);
    }
}
