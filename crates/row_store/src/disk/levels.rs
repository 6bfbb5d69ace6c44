//! Steers lsm-tree's leveled compaction, which is the only one that merges a part of a level.
//!
//! The *top* level is the first below level 0 that has tables. lsm-tree merges level 0 into it, or a few tables of a level
//! with at most 50 of the next. But it also takes all tables of the upper level that lie within those. After a bulk load into
//! a new key range that can be the whole level, so a second thread merges the top of the tree meanwhile.
//!
//! lsm-tree keeps two merges from sharing a table, but not from moving a table into a key range that a running merge will
//! fill, which would put older values in front of newer ones. That takes a table that has entered the running merge's upper
//! level since it began. The second thread starts after the merge has chosen its tables, adds tables only to the top level
//! and the next, and moves them only out of the top level. lsm-tree adds none to a top level that has a table in a merge, and
//! the thread stops if another level becomes the top. So no such table is moved.
//!
//! lsm-tree's time to choose a merge is cubic in the files of the upper level. Its time to install one, and to start, is
//! quadratic in those of the lower level. The files of a large level therefore grow with it, and their number does not.

use super::tree::Tree;
use crate::Error;
use lsm_tree::compaction::{Leveled, MoveDown, PullDown};
use lsm_tree::{AbstractTree, SeqNo};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// Number of level-0 runs that triggers a merge. Times the table size, it is also the size of the top level.
pub(crate) const RUNS: u8 = 8;

/// With this many level-0 runs, merges run at full speed, and the top of the tree gets turns between deeper merges.
pub(crate) const RUNS_URGENT: usize = 11;

const LAST_LEVEL: usize = 6;

/// The largest ratio between the sizes of two levels. A tree that outgrows it gets another level.
const RATIO_MAX: f32 = 10.0;

/// A tree whose top is this level gets a larger ratio instead, because a sixth level would have small blocks.
const HIGHEST_TOP: usize = 2;

/// The size of a block in level 0, the top level, and so on. lsm-tree keeps a key in memory for about every 50 blocks, so they
/// grow in the levels that only trees above 50 and 500 GiB have. It uses the last entry for all merges that are not leveled.
pub(crate) const BLOCK_BYTES: [u32; 7] = [4 << 10, 4 << 10, 4 << 10, 4 << 10, 16 << 10, 32 << 10, 4 << 10];

/// A merge writes files of at least their level's size divided by this. The last level is never the upper one of a merge, so
/// it may have `LAST_LEVEL_FACTOR` times as many.
pub(crate) const LEVEL_FILES: u64 = 512;
pub(crate) const LAST_LEVEL_FACTOR: u64 = 4;

/// In a level that has shrunk, the target size stays at least that of the largest file divided by this. lsm-tree would
/// otherwise find no merge, because it takes at most 50 times the target size from the lower level.
const SHRINK_MAX: u64 = 4;

/// With this ratio no level below the top is ever too large.
const TOP_ONLY: f32 = 1e6;

/// The top of the tree gets an extra turn once in this many steps, and the second thread starts once a merge has taken
/// `LONG_MERGE`. With more help, writes that outrun the merges would not be slowed, and would swell the middle levels.
const TOP_TURN: u64 = 8;
const LONG_MERGE: Duration = Duration::from_secs(10);

/// Interval at which the second thread counts the runs.
const POLL: Duration = Duration::from_millis(20);

/// Merges the level that exceeds its size most, and the top of the tree if that is urgent. Returns false if no merge was
/// needed.
pub(crate) fn merge_levels(tree: &Tree) -> Result<bool, Error> {
    let top = top_level(tree);
    let has_merged = with_second_thread(|| merge_fullest(tree, top), |running| merge_top_while(tree, top, running))?;
    // lsm-tree does nothing at all if it cannot merge the level that exceeds its size most.
    let is_top_turn = !has_merged || tree.control.steps.fetch_add(1, Ordering::Relaxed).is_multiple_of(TOP_TURN);
    let has_merged_top = is_top_turn && tree.new_runs() >= RUNS_URGENT && merge_once(tree, TOP_ONLY)?;
    Ok(has_merged || has_merged_top)
}

/// Merges all that the tree has now into its last level, one whole level at a time. Unlike lsm-tree's full merge, that lets
/// the second thread merge new runs meanwhile. It puts them into level 1, which is then empty and above the running merge.
pub(crate) fn merge_down(tree: &Tree) -> Result<(), Error> {
    let has_files = |level: usize| tree.lsm.level_table_count(level) > Some(0);
    // Level 0 must not be part of the last merge, which is the longest.
    let levels = Vec::from_iter((0..=LAST_LEVEL).filter(|level| matches!(level, 0 | 5 | 6) || has_files(*level)));
    for &[upper, lower] in levels.array_windows() {
        if !has_files(upper) && !has_files(lower) {
            continue;
        }
        let merge_new_runs = |running: &Receiver<()>| {
            while upper > 1 && running.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                if tree.new_runs() >= RUNS.into() {
                    pull_down(tree, 0, 1)?;
                }
            }
            Ok(())
        };
        with_second_thread(|| pull_down(tree, upper, lower), merge_new_runs)?;
    }
    if has_files(1) {
        // As the top, level 1 would give the tree more levels than its size calls for.
        tree.compact(false, |lsm| lsm.compact(Arc::new(MoveDown(1, LAST_LEVEL as u8 - 1)), SeqNo::MAX))?;
    }
    Ok(())
}

/// Merges two levels into the lower one. The levels between them must be empty.
fn pull_down(tree: &Tree, upper: usize, lower: usize) -> Result<bool, Error> {
    tree.compact(false, |lsm| lsm.compact(Arc::new(PullDown(upper as u8, lower as u8)), SeqNo::MAX))
}

/// Runs `merge`, and `second` on another thread. The channel of `second` closes when `merge` has ended.
fn with_second_thread(
    merge: impl FnOnce() -> Result<bool, Error>,
    second: impl FnOnce(&Receiver<()>) -> Result<(), Error> + Send,
) -> Result<bool, Error> {
    let (is_running, running) = mpsc::channel();
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("rows-merger".to_owned());
        // If the thread cannot start, level 0 only waits longer.
        let second = builder.spawn_scoped(scope, move || second(&running)).ok();
        let merged = merge();
        drop(is_running);
        // A panic has already been reported.
        second.and_then(|second| second.join().ok()).transpose().and(merged)
    })
}

/// Merges the top of the tree whenever that is urgent, until the sender of `running` is dropped.
fn merge_top_while(tree: &Tree, top: usize, running: &Receiver<()>) -> Result<(), Error> {
    let mut pause = LONG_MERGE;
    while running.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let may_merge = tree.new_runs() >= RUNS_URGENT && tree.is_merging() && top_level(tree) == top;
        pause = if may_merge && merge_once(tree, TOP_ONLY)? { Duration::ZERO } else { POLL };
    }
    Ok(())
}

fn merge_once(tree: &Tree, ratio: f32) -> Result<bool, Error> {
    let strategy = Leveled::default()
        .with_l0_threshold(RUNS)
        .with_table_target_size(tree.table_bytes)
        .with_level_ratio_policy(vec![ratio]);
    tree.compact(false, |lsm| lsm.compact(Arc::new(strategy), SeqNo::MAX))
}

/// Merges the level that exceeds its size most.
fn merge_fullest(tree: &Tree, top: usize) -> Result<bool, Error> {
    let ratio = ratio(tree, top);
    let Some(level) = fullest_below_top(tree, top, ratio) else { return merge_once(tree, ratio) };
    let file_bytes = file_bytes(tree, level + 1);
    if file_bytes == tree.table_bytes {
        return merge_once(tree, ratio);
    }
    // lsm-tree has one target size for all levels, and derives theirs from it. These ratios make it choose `level`, which
    // they allow less than a file, and put the sizes of all others out of reach.
    let mut ratios = vec![1.0; LAST_LEVEL];
    ratios[0] = TOP_ONLY;
    ratios[level - top - 1] /= TOP_ONLY * TOP_ONLY;
    ratios[level - top] = TOP_ONLY * TOP_ONLY;
    let strategy = Leveled::default()
        .with_l0_threshold(u8::MAX)
        .with_table_target_size(file_bytes)
        .with_level_ratio_policy(ratios);
    tree.compact(false, |lsm| lsm.compact(Arc::new(strategy), SeqNo::MAX))
}

/// The level that lsm-tree would merge into the next, if that is one below the top level.
fn fullest_below_top(tree: &Tree, top: usize, ratio: f32) -> Option<usize> {
    let version = tree.lsm.current_version();
    let sizes = Vec::from_iter(version.iter_levels().map(|level| level.size()));
    let top_bytes = (tree.table_bytes * u64::from(RUNS)) as f32;
    let excess = |level: usize| sizes[level] as f32 / (top_bytes * ratio.powi((level - top) as i32));
    let needs_new_top = (top..=LAST_LEVEL).all(|level| sizes[level] == 0 || excess(level) > 1.0);
    let new_excess = version.l0().table_count() as f32 / f32::from(RUNS);
    let fullest = (top..LAST_LEVEL).max_by(|one, other| excess(*one).total_cmp(&excess(*other)))?;
    (fullest > top && !needs_new_top && excess(fullest) > new_excess.max(1.0)).then_some(fullest)
}

/// The target size of the files that a merge writes into `level`.
fn file_bytes(tree: &Tree, level: usize) -> u64 {
    let files = if level == LAST_LEVEL { LAST_LEVEL_FACTOR * tree.level_files } else { tree.level_files };
    let version = tree.lsm.current_version();
    let level = version.level(level).expect("the tree has seven levels");
    let largest = level.iter().flat_map(|run| run.iter()).map(|file| file.metadata.file_size).max().unwrap_or(0);
    tree.table_bytes.max(level.size() / files).max(largest / SHRINK_MAX)
}

fn top_level(tree: &Tree) -> usize {
    (1..LAST_LEVEL).find(|level| tree.lsm.level_table_count(*level) > Some(0)).unwrap_or(LAST_LEVEL)
}

/// The ratio with which the last level is just as large as it may be. With a fixed ratio, the level above it could hold
/// as much again in older versions.
fn ratio(tree: &Tree, top: usize) -> f32 {
    let largest = tree.lsm.current_version().iter_levels().map(|level| level.size()).max().unwrap_or(0);
    let growth = largest as f32 / (tree.table_bytes * u64::from(RUNS)) as f32;
    let exact = growth.powf(1.0 / (LAST_LEVEL - top).max(1) as f32);
    let ratio_max = if top > HIGHEST_TOP { RATIO_MAX } else { f32::MAX };
    // The margin keeps a rounding error from adding a level.
    (exact * 1.01).clamp(1.0, ratio_max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Snapshot;
    use crate::disk::compactor::merge_all;
    use crate::disk::testing::{TestTree, noise, wait_until};
    use crate::disk::tree::lock;
    use std::collections::BTreeMap;
    use std::sync::atomic::Ordering::Relaxed;

    /// Lets the merges end if the test fails.
    struct Stopper<'a>(&'a Tree);

    impl Drop for Stopper<'_> {
        fn drop(&mut self) {
            self.0.stop_merges();
        }
    }

    #[test]
    fn a_growing_tree_gets_larger_files_and_blocks_instead_of_more() {
        const ROWS: u32 = 2400;
        const RUN_ROWS: u32 = 20;
        let mut test = TestTree::new("growing", 2 << 10);
        test.tree.level_files = 8;
        let tree = &test.tree;
        let row = |nth: u32| nth.wrapping_mul(2_654_435_761);
        for start in (0..ROWS).step_by(RUN_ROWS as usize) {
            test.write(BTreeMap::from_iter((start..start + RUN_ROWS).map(|nth| (row(nth), Some(nth)))).into_iter());
            while merge_levels(tree).unwrap() {}
            // Files of one small block, the least that lsm-tree writes, would be 600 in the end.
            assert!(tree.lsm.table_count() < 150, "{} files for {start} rows", tree.lsm.table_count());
            assert!(tree.new_runs() < RUNS.into());
        }
        let tables = tree.current().tables;
        let blocks: u64 = tables.iter().map(|file| file.metadata.data_block_count).sum();
        assert!(tables.size() / blocks > 6 << 10, "{blocks} blocks");
        assert!(tree.control.largest_merge_bytes.load(Relaxed) < tables.size() / 4);
        assert!(tree.control.merged_bytes.load(Relaxed) < 20 * tables.size());
        for nth in 0..ROWS {
            assert!(tables.get(&TestTree::key(row(nth))).unwrap() == Some(noise(nth)), "row {nth}");
        }
    }

    #[test]
    fn merging_down_leaves_no_old_value_and_lets_writes_go_on() {
        const ROWS: u32 = 1200;
        let test = TestTree::new("down", 4 << 10);
        let tree = &test.tree;
        test.write((0..ROWS).map(|row| (row, Some(row))));
        merge_all(tree).unwrap();
        for run in 0..43 {
            test.write((run..ROWS).step_by(100).map(|row| (row, (row % 2 == 0).then_some(ROWS + row))));
            while merge_levels(tree).unwrap() {}
        }
        assert!(top_level(tree) < 5 && tree.new_runs() > 0);
        thread::scope(|scope| {
            let closed = lock(&tree.control.gate);
            scope.spawn(|| merge_down(tree).unwrap());
            wait_until(|| tree.control.is_at_gate.load(Relaxed));
            for row in ROWS..ROWS + 260 {
                test.write([(0, Some(row)), (row, Some(row))].into_iter());
                wait_until(|| tree.new_runs() < RUNS.into());
            }
            drop(closed);
        });
        let version = tree.lsm.current_version();
        let last = version.level(LAST_LEVEL).unwrap().iter().flat_map(|run| run.iter());
        let kept = (0..ROWS).filter(|row| row % 100 >= 43 || row % 2 == 0).count() as u64;
        assert_eq!(last.map(|file| file.metadata.item_count).sum::<u64>(), kept + 1, "the rows and the summary");
        assert_eq!(top_level(tree), 5);
        while merge_levels(tree).unwrap() {}
        let tables = tree.current().tables;
        for row in 0..ROWS + 260 {
            let version = match row {
                0 => Some(ROWS + 259),
                1..ROWS if row % 100 < 43 => (row % 2 == 0).then_some(ROWS + row),
                _ => Some(row),
            };
            assert!(tables.get(&TestTree::key(row)).unwrap() == version.map(noise), "row {row}");
        }
    }

    #[test]
    fn writes_go_on_during_a_merge_that_does_not_end() {
        const ROWS: u32 = 3600;
        let test = TestTree::new("endless", 4 << 10);
        let tree = &test.tree;
        let mut versions = BTreeMap::from_iter((0..ROWS).map(|row| (row, row)));
        test.write(versions.iter().map(|(row, version)| (*row, Some(*version))));
        merge_all(tree).unwrap();
        let mut version = ROWS;
        let mut write_run = |count: u32| {
            let rows = BTreeMap::from_iter((version..version + count).map(|nth| (nth * 1009 % ROWS, nth)));
            test.write(rows.iter().map(|(row, version)| (*row, Some(*version))));
            versions.extend(rows);
            version += count;
        };
        while top_level(tree) > 3 {
            write_run(4);
            while merge_levels(tree).unwrap() {}
        }
        thread::scope(|scope| {
            let closed = lock(&tree.control.gate);
            let _stopper = Stopper(tree);
            scope.spawn(|| while merge_levels(tree).is_ok() && !tree.is_stopping() {});
            // More runs than lsm-tree can count.
            let mut left = 260;
            while left > 0 {
                let is_held = tree.control.is_at_gate.load(Relaxed);
                write_run(if is_held { 1 } else { 4 });
                wait_until(|| tree.new_runs() < if is_held { 24 } else { RUNS_URGENT });
                left -= u32::from(is_held);
            }
            drop(closed);
            wait_until(|| tree.new_runs() < RUNS_URGENT && !tree.control.is_at_gate.load(Relaxed));
        });
        let tables = tree.current().tables;
        for (row, version) in versions {
            assert!(tables.get(&TestTree::key(row)).unwrap() == Some(noise(version)), "row {row}");
        }
    }
}
