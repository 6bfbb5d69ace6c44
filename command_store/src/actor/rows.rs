//! The in-memory rows of one store, with dirty tracking for checkpoints.

use protocol::{Bytes, Key, RowStore, TableId};
use rustc_hash::{FxHashMap, FxHashSet};

/// The partitions of one store.
#[derive(Debug, Default)]
pub struct Rows {
    rows: FxHashMap<Key, Bytes>,
    dirty: FxHashSet<Key>,
    /// The keys that the running checkpoint has yet to take, or `None` if no checkpoint is running.
    checkpointing: Option<Vec<Key>>,
    bytes: usize,
}

impl Rows {
    /// Adds a partition from a checkpoint without marking it dirty.
    pub fn load(&mut self, key: Key, rows: Bytes) {
        self.set(key, Some(rows));
    }

    /// Bytes of keys and contents, excluding map overhead.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Number of partitions changed since the last checkpoint.
    pub fn dirty_count(&self) -> usize {
        self.dirty.len() + self.checkpointing.as_ref().map_or(0, Vec::len)
    }

    /// Bytes in the dirty partitions, estimated from the average partition size.
    pub fn dirty_bytes(&self) -> usize {
        self.bytes / self.len().max(1) * self.dirty_count().min(self.len())
    }

    fn set(&mut self, key: Key, rows: Option<Bytes>) {
        let key_bytes = key.partition.len();
        let before = match rows {
            Some(rows) => {
                self.bytes += key_bytes + rows.len();
                self.rows.insert(key, rows)
            }
            None => self.rows.remove(&key),
        };
        self.bytes -= before.map_or(0, |before| key_bytes + before.len());
    }

    /// The keys and contents of all partitions, unordered.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Key, &Bytes)> {
        self.rows.iter()
    }

    /// The keys of all partitions, unordered.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.rows.keys()
    }

    /// Removes the partitions of dropped tables and returns their number.
    pub(crate) fn sweep(&mut self, is_gone: impl Fn(TableId) -> bool) -> usize {
        let mut known = FxHashMap::default();
        let mut is_gone = |key: &&Key| *known.entry(key.table).or_insert_with(|| is_gone(key.table));
        let gone: Vec<Key> = self.rows.keys().filter(&mut is_gone).cloned().collect();
        gone.iter().for_each(|key| self.put(key, None));
        gone.len()
    }

    /// Number of partitions.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there are no partitions.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Takes up to `most` of the partitions that were dirty at the checkpoint's first call, sorted by key. `None` marks
    /// a deleted partition. An empty result ends the checkpoint.
    pub fn take_dirty(&mut self, most: usize) -> Vec<(Key, Option<Bytes>)> {
        let checkpointing = self.checkpointing.get_or_insert_with(|| self.dirty.drain().collect());
        let mut taken = checkpointing.split_off(checkpointing.len().saturating_sub(most));
        if taken.is_empty() {
            self.checkpointing = None;
        }
        taken.sort_unstable();
        taken.into_iter().map(|key| (self.rows.get(&key).cloned(), key)).map(|(rows, key)| (key, rows)).collect()
    }
}

impl RowStore for Rows {
    fn get(&self, key: &Key) -> Option<Bytes> {
        self.rows.get(key).cloned()
    }

    fn put(&mut self, key: &Key, rows: Option<Bytes>) {
        if self.rows.get(key) == rows.as_ref() {
            // Replay and duplicate messages rewrite identical contents, which need no checkpoint.
            return;
        }
        if !self.dirty.contains(key) {
            self.dirty.insert(key.clone());
        }
        self.set(key.clone(), rows);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_rows_are_taken_once_and_unchanged_rows_never() {
        let key = |n: u8| Key::new(3, TableId(1), &[n]);
        let bytes = |n: u8| Some(Bytes::copy_of(&[n]));
        let mut rows = Rows::default();
        rows.load(key(1), Bytes::copy_of(&[1]));
        rows.put(&key(1), bytes(1));
        assert!(rows.take_dirty(9).is_empty());
        let one = rows.bytes();
        rows.put(&key(1), None);
        assert_eq!((rows.bytes(), rows.dirty_count()), (0, 1));
        rows.put(&key(2), bytes(2));
        assert_eq!(rows.bytes(), one);
        let mut expected = vec![(key(1), None), (key(2), bytes(2))];
        expected.sort_unstable();
        assert_eq!(rows.take_dirty(9), expected);
        assert!(rows.take_dirty(9).is_empty());
    }

    #[test]
    fn sweep_removes_partitions_of_dropped_tables() {
        let key = |table: u32, n: u8| Key::new(3, TableId(table), &[n]);
        let mut rows = Rows::default();
        (0..9).for_each(|n| rows.load(key(u32::from(n) % 3, n), Bytes::copy_of(&[n])));
        assert_eq!(rows.sweep(|table| table == TableId(1)), 3);
        assert_eq!((rows.len(), rows.dirty_count(), rows.get(&key(1, 4))), (6, 3, None));
        assert_eq!(rows.sweep(|table| table == TableId(1)), 0);
    }

    #[test]
    fn checkpoint_ends_despite_concurrent_writes() {
        let key = |n: u8| Key::new(3, TableId(1), &[n]);
        let bytes = |n: u8| Some(Bytes::copy_of(&[n]));
        let mut rows = Rows::default();
        (0..5).for_each(|n| rows.put(&key(n), bytes(n)));
        let mut taken = rows.take_dirty(3);
        rows.put(&key(7), bytes(7));
        assert_eq!((taken.len(), rows.dirty_count()), (3, 3));
        taken.extend(rows.take_dirty(3));
        assert_eq!(taken.len(), 5);
        assert!(rows.take_dirty(3).is_empty());
        assert_eq!(rows.take_dirty(3), [(key(7), bytes(7))]);
    }
}
