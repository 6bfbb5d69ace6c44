//! A small tree for the tests of merges.

use super::tree::Tree;
use crate::{Change, Summary};
use protocol::Bytes;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A tree in a temporary directory, whose rows are numbered and have a version.
pub(crate) struct TestTree {
    pub(crate) tree: Tree,
    _dir: TempDir,
}

struct TempDir(PathBuf);

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

impl TestTree {
    pub(crate) fn new(name: &str, table_bytes: u64) -> Self {
        let dir = std::env::temp_dir().join(format!("accordd-rows-{name}-{}", std::process::id()));
        // A killed test run may have left a directory with this name.
        drop(TempDir(dir.clone()));
        Self { tree: Tree::open(&dir, 1 << 20, table_bytes).expect("a new tree"), _dir: TempDir(dir) }
    }

    pub(crate) fn key(row: u32) -> Bytes {
        [&[crate::key::ENTRY, 0, 0, 0, 1][..], &row.to_be_bytes()].concat().into()
    }

    /// The changes that give ascending rows a version, or delete them.
    pub(crate) fn changes(rows: impl Iterator<Item = (u32, Option<u32>)>) -> impl Iterator<Item = Change> {
        rows.map(|(row, version)| (Self::key(row), version.map(noise)))
    }

    /// Adds a run that ends with a summary, as those of the writer do.
    pub(crate) fn write(&self, rows: impl Iterator<Item = (u32, Option<u32>)>) {
        let changes = Self::changes(rows).chain([Summary::default().to_change()]);
        self.tree.write(changes.map(Ok), None).expect("the run is written");
    }
}

/// 1 KiB that does not compress.
pub(crate) fn noise(seed: u32) -> Bytes {
    let block = |nth: u32| xxhash_rust::xxh3::xxh3_128(&[seed.to_be_bytes(), nth.to_be_bytes()].concat()).to_be_bytes();
    Vec::from_iter((0..64).flat_map(block)).into()
}

pub(crate) fn wait_until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(120), "timed out");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The bytes that `work` reads from files.
#[cfg(target_os = "linux")]
pub(crate) fn bytes_read(work: impl FnOnce()) -> u64 {
    growth_of("rchar: ", work)
}

/// The number of calls with which `work` reads from files.
#[cfg(target_os = "linux")]
pub(crate) fn reads_of(work: impl FnOnce()) -> u64 {
    growth_of("syscr: ", work)
}

#[cfg(target_os = "linux")]
fn growth_of(counter: &str, work: impl FnOnce()) -> u64 {
    let total = || -> u64 {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix(counter)).unwrap().parse().unwrap()
    };
    let before = total();
    work();
    total() - before
}
