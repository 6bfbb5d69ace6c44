//! Frees the garbage of a large tree, one table file at a time.
//!
//! Merges cannot do that. A file of tombstones covers the keys of many files of rows, and lsm-tree merges it either with a
//! whole level or not at all. Instead, a file's visible entries are copied into a new level-0 run, and the file is dropped.
//!
//! Neither step changes what a read returns, so the node may crash between them:
//! - The copy has only entries that no newer file replaces, and nothing else is written meanwhile.
//! - No older file overlaps the dropped one, so its tombstones hide nothing.
//! - lsm-tree drops all files that lie within a key range. No other file lies within this one's. Nor does the copy, because
//!   it also has the summary, whose key is above that range.

use super::levels::RUNS_URGENT;
use super::store::Shared;
use super::tables::Tables;
use super::tree::Tree;
use crate::{Error, key};
use lsm_tree::merge::Merger;
use lsm_tree::{AbstractTree, InternalValue, SeqNo, Slice, Table, TableId as FileId, ValueType};
use protocol::TableId;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

/// A file is rewritten if at least its size divided by this is garbage.
const FILE_GARBAGE_SHARE: u64 = 4;

/// A pass that frees less than the tree's size divided by this is not repeated until there is new garbage.
const PASS_GAIN_SHARE: u64 = 16;

/// A pass proves nothing if merges have replaced more than the tree's size divided by this before it could visit it.
const PASS_MISSED_SHARE: u64 = 4;

/// Visits the files in passes. It keeps only a cursor, so a restart loses nothing.
#[derive(Default)]
pub(crate) struct Reclaimer {
    /// The ids and sizes of the files that the pass has yet to visit, the oldest last. Dropping those uncovers the
    /// tombstones above them.
    remaining: Vec<(FileId, u64)>,
    /// Estimated bytes that the pass has freed.
    freed: u64,
    /// Bytes of the files that a merge has replaced before their turn. Their garbage may be in the new files.
    missed: u64,
    /// The estimated garbage that the last pass could not free: the estimate's error, and tombstones that are needed.
    residue: u64,
    /// Whether that pass lacked the space to copy rows, so that another is due once there is space.
    was_hindered: bool,
}

impl Reclaimer {
    /// Visits the next file, if a pass runs or the garbage calls for one. Returns false if neither is the case.
    pub(crate) fn step(&mut self, shared: &Shared) -> Result<bool, Error> {
        let tree = &shared.tree;
        // Level 0 has that many runs here only if it cannot be merged.
        let may_copy = tree.new_runs() < RUNS_URGENT && shared.can_merge(tree.current().tables.largest_file());
        if self.remaining.is_empty() {
            if may_copy && std::mem::take(&mut self.was_hindered) {
                self.residue = 0;
            }
            let version = tree.current();
            self.residue = self.residue.min(version.garbage());
            if !version.has_much_garbage(self.residue) {
                return Ok(false);
            }
            self.remaining = version.tables.iter().map(|file| (file.id(), file.metadata.file_size)).collect();
            self.freed = 0;
            self.missed = 0;
        }
        if let Some((id, size)) = self.remaining.pop() {
            if tree.current().tables.iter().all(|file| file.id() != id) {
                self.missed += size;
            }
            self.was_hindered |= !may_copy;
            self.freed += visit(shared, id, may_copy)?;
        }
        if self.remaining.is_empty() {
            let version = tree.current();
            let size = version.tables.size();
            if self.freed < size / PASS_GAIN_SHARE && self.missed < size / PASS_MISSED_SHARE {
                self.residue = version.garbage();
            }
        }
        Ok(true)
    }
}

/// Rewrites a file if that is possible and worth it. Returns an estimate of the bytes freed.
fn visit(shared: &Shared, id: FileId, may_copy: bool) -> Result<u64, Error> {
    let tree = &shared.tree;
    let version = tree.current();
    let Some(bottom) = Bottom::find(&version.tables, id) else { return Ok(0) };
    let size = bottom.file.metadata.file_size;
    let (dead, total) = bottom.measure(&version.summary.dropped).map_err(Error::tree(&bottom.file.path))?;
    if dead < total / FILE_GARBAGE_SHARE || (dead < total && !may_copy) {
        return Ok(0);
    }
    shared.is_reclaiming.store(true, Ordering::Relaxed);
    let rewritten = rewrite(tree, id, &version.summary.dropped);
    shared.is_reclaiming.store(false, Ordering::Relaxed);
    Ok(if rewritten? { (size as f64 * dead as f64 / total as f64) as u64 } else { 0 })
}

/// Replaces a file with a copy of its visible entries. Returns false if it has to stay.
fn rewrite(tree: &Tree, id: FileId, dropped: &BTreeSet<TableId>) -> Result<bool, Error> {
    tree.compact(true, |lsm| {
        // A checkpoint may have added files since the file was measured.
        let tables = tree.latest_tables(0);
        match Bottom::find(&tables, id) {
            Some(bottom) if bottom.copy(tree, dropped)? => lsm.drop_range(bottom.keys()),
            _ => Ok(()),
        }
    })
}

/// A file that can be dropped alone, and that has no older file beneath it.
struct Bottom<'a> {
    file: &'a Table,
    /// The other files that overlap it: at most two of each run.
    newer: Vec<&'a Table>,
}

impl<'a> Bottom<'a> {
    fn find(tables: &'a Tables, id: FileId) -> Option<Self> {
        let file = tables.iter().find(|file| file.id() == id)?;
        let range = &file.metadata.key_range;
        let mut overlapping = tables.iter().filter(|other| other.metadata.key_range.overlaps_with_key_range(range));
        let newer = Vec::from_iter(overlapping.by_ref().take_while(|other| other.id() != id));
        let has_older = overlapping.next().is_some();
        let contains_other = newer.iter().any(|other| range.contains_range(&other.metadata.key_range));
        let has_summary = range.contains_key(key::SUMMARY);
        (!has_older && !contains_other && !has_summary).then_some(Self { file, newer })
    }

    fn keys(&self) -> RangeInclusive<Slice> {
        let range = &self.file.metadata.key_range;
        range.min().clone()..=range.max().clone()
    }

    /// The file's entries, each with whether a read can see it.
    fn entries(
        &self,
        dropped: &BTreeSet<TableId>,
    ) -> lsm_tree::Result<impl Iterator<Item = lsm_tree::Result<(InternalValue, bool)>>> {
        let mut newer = Merger::new(self.newer.iter().map(|file| file.range(self.keys())).collect()).peekable();
        let mut previous = None;
        Ok(self.file.scan()?.map(move |entry| {
            let entry = entry?;
            let stored = &entry.key.user_key;
            let mut is_replaced = previous.replace(stored.clone()).as_ref() == Some(stored);
            while let Some(other) = newer.next_if(|other| !other.as_ref().is_ok_and(|it| it.key.user_key > *stored)) {
                is_replaced |= other?.key.user_key == *stored;
            }
            let is_dropped = key::table_of(stored).is_some_and(|table| dropped.contains(&table));
            let is_visible = !is_replaced && !is_dropped && !entry.is_tombstone();
            Ok((entry, is_visible))
        }))
    }

    /// The bytes of the garbage and of all entries, before compression.
    fn measure(&self, dropped: &BTreeSet<TableId>) -> lsm_tree::Result<(u64, u64)> {
        let mut dead = 0;
        let mut total = 0;
        for entry in self.entries(dropped)? {
            let (entry, is_visible) = entry?;
            let bytes = (entry.key.user_key.len() + entry.value.len()) as u64;
            total += bytes;
            if !is_visible {
                dead += bytes;
            }
        }
        Ok((dead, total))
    }

    /// Adds the visible entries to the tree as its newest run, if there are any. Returns whether the file may be dropped.
    fn copy(&self, tree: &Tree, dropped: &BTreeSet<TableId>) -> lsm_tree::Result<bool> {
        let is_kept = |entry: &lsm_tree::Result<(InternalValue, bool)>| !matches!(entry, Ok((_, false)));
        let mut visible = self.entries(dropped)?.filter(is_kept).peekable();
        if visible.peek().is_none() {
            return Ok(true);
        }
        let Some(summary) = tree.lsm.get(key::SUMMARY, SeqNo::MAX)? else { return Ok(false) };
        let seqno = tree.next_seqno();
        let mut bytes = 0;
        let pairs = visible.map(|entry| entry.map(|(entry, _)| (entry.key.user_key, entry.value)));
        let entries = pairs.chain([Ok((key::SUMMARY.into(), summary))]).map(|pair| {
            let (stored, value) = pair?;
            bytes += (stored.len() + value.len()) as u64;
            Ok(InternalValue::from_components(stored, value, seqno, ValueType::Value))
        });
        // Of several files only the last would have the summary, and survive the drop.
        let copy = tree.write_table(entries)?.expect("the copy has the summary");
        tree.control.count_merge(bytes);
        tree.lsm.register_tables(&[copy], None, None, &[], SeqNo::MAX)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Snapshot;
    use crate::disk::Verify;
    use crate::disk::testing::{TestTree, noise};
    use proptest::prelude::*;
    use protocol::{Bytes, Span};

    /// What a restart would find, by a scan and by point reads.
    fn stored(tree: &Tree) -> Vec<(Bytes, Bytes)> {
        let tables = Tables::read(&tree.dir, Verify::All).unwrap();
        let entries = Vec::from_iter(tables.scan(&Span::default(), false).map(Result::unwrap));
        for row in 0..12 {
            let key = TestTree::key(row);
            let scanned = entries.iter().find(|(stored, _)| *stored == key).map(|(_, value)| value.clone());
            assert!(tables.get(&key).unwrap() == scanned, "row {row}");
        }
        entries
    }

    /// Adds a file without a summary, like most of those that a merge writes.
    fn add_file(tree: &Tree, rows: impl Iterator<Item = (u32, Option<u32>)>) -> FileId {
        tree.write(TestTree::changes(rows).map(Ok), None).unwrap();
        tree.current().tables.iter().map(Table::id).max().unwrap()
    }

    #[test]
    fn a_rewrite_frees_the_rows_and_then_the_tombstones_above_them() {
        let test = TestTree::new("uncover", 64 << 20);
        let tree = &test.tree;
        let rows = add_file(tree, (1..9).map(|row| (row, Some(row))));
        let tombstones = add_file(tree, [0, 1, 2, 3, 4, 5, 6].into_iter().map(|row| (row, None)));
        test.write([(11, Some(11))].into_iter());
        let none = BTreeSet::new();
        assert!(!rewrite(tree, tombstones, &none).unwrap(), "the deleted rows would return");
        assert!(rewrite(tree, rows, &none).unwrap());
        assert!(rewrite(tree, tombstones, &none).unwrap());
        let entries: u64 = tree.current().tables.iter().map(|file| file.metadata.item_count).sum();
        assert_eq!((entries, stored(tree).len()), (5, 4), "three rows, and the summary in each of two files");
    }

    #[test]
    fn a_file_above_the_size_of_a_flush_is_rewritten_whole() {
        let test = TestTree::new("large", 64 << 20);
        let tree = &test.tree;
        let value = Slice::from(Vec::from_iter((0..1024).map(|seed| noise(seed).to_vec())).concat());
        let seqno = tree.next_seqno();
        let entry =
            |row| InternalValue::from_components(&TestTree::key(row)[..], value.clone(), seqno, ValueType::Value);
        let file = tree.write_table((0..67).map(entry).map(Ok)).unwrap().unwrap();
        let id = file.id();
        tree.lsm.register_tables(&[file], None, None, &[], SeqNo::MAX).unwrap();
        test.write([(3, None)].into_iter());
        assert!(rewrite(tree, id, &BTreeSet::new()).unwrap());
        let tables = tree.current().tables;
        assert!(tables.iter().all(|file| file.id() != id) && tables.largest_file() > 65 << 20);
        for row in [0, 3, 66] {
            assert!(tables.get(&TestTree::key(row)).unwrap().as_deref() == (row != 3).then_some(&*value), "row {row}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn neither_step_of_a_rewrite_changes_the_contents(
            files in prop::collection::vec(prop::collection::btree_map(0u32..12, any::<Option<u32>>(), 1..5), 2..6),
        ) {
            let test = TestTree::new("steps", 64 << 20);
            let tree = &test.tree;
            let ids = Vec::from_iter(files.into_iter().map(|rows| add_file(tree, rows.into_iter())));
            test.write(std::iter::empty());
            let before = stored(tree);
            let none = BTreeSet::new();
            for (nth, id) in ids.iter().rev().chain(&ids).enumerate() {
                if nth % 3 == 0 && let Some(bottom) = Bottom::find(&tree.latest_tables(0), *id) {
                    // A crash before the drop.
                    bottom.copy(tree, &none).unwrap();
                } else {
                    rewrite(tree, *id, &none).unwrap();
                }
                prop_assert!(stored(tree) == before, "file {}", id);
            }
        }
    }
}
