//! The size and number of merges, in trees whose tables are scaled down from 64 MiB.

use super::{Node, TempDir, noise, row};
use crate::toy::{NEVER, delete, key, put};
use journal::RealDisk;
use protocol::TableId;
use row_store::Eraser;
use row_store::disk::RowOptions;
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

const TABLE: u64 = 16 << 10;

/// The most that a merge of scattered writes takes: 25 runs of two tables each, and the top level.
const MERGE_MAX: u64 = 80 * TABLE;

/// The rows fill over 300 tables.
const ROWS: u32 = 5000;
const ROW_BYTES: usize = 1000;
const LOADED: u64 = ROWS as u64 * ROW_BYTES as u64;

fn open(dir: &TempDir) -> Node {
    Node::on(&RowOptions { table_bytes: TABLE, ..dir.0.clone() }, Arc::new(RealDisk))
}

/// Writes the rows in a scattered order, two tables' worth per checkpoint. Returns the most level-0 runs.
fn load(node: &mut Node) -> usize {
    let mut runs = 0;
    for nth in 1..=ROWS {
        let number = nth * 1009 % ROWS;
        node.write(&key(1, 1), put(number, NEVER, &noise(number, ROW_BYTES)));
        if nth % 32 == 0 || nth == ROWS {
            node.checkpoint().expect("the data becomes durable");
            runs = runs.max(node.store.stats().runs);
        }
    }
    runs
}

/// Waits until the files have less than `bytes`, without further writes that would push the garbage out.
fn wait_for_size(node: &mut Node, bytes: u64) {
    node.checkpoint().expect("the data becomes durable");
    let began = Instant::now();
    while node.store.stats().file_bytes >= bytes {
        assert!(began.elapsed() < Duration::from_secs(240), "{:?}", node.store.stats());
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn assert_rows(node: &mut Node, seeds: &BTreeMap<u32, u32>) {
    let rows = Vec::from_iter(seeds.iter().map(|(number, seed)| row(*number, &noise(*seed, ROW_BYTES))));
    assert!(node.read(&key(1, 1), false).unwrap() == rows.concat(), "the rows differ");
}

#[test]
fn deleted_rows_are_freed_in_merges_that_are_small_against_the_tree() {
    let dir = TempDir::new();
    let mut node = open(&dir);
    let runs = load(&mut node);
    let loaded = node.store.stats();
    println!("{runs} runs; {loaded:?}");
    assert!(runs <= 26, "{runs} runs");
    assert!(loaded.merged_bytes < 15 * LOADED, "write amplification: {loaded:?}");

    let mut seeds = BTreeMap::from_iter((0..ROWS).map(|number| (number, number)));
    for number in (0..ROWS).filter(|number| number % 5 < 3) {
        seeds.remove(&number);
        node.write(&key(1, 1), delete(number));
    }
    // The rows that remain, and a third of garbage.
    wait_for_size(&mut node, LOADED * 13 / 20);
    let freed = node.store.stats();
    println!("{freed:?}");
    assert!(freed.largest_merge_bytes <= MERGE_MAX, "{freed:?}");
    assert!(freed.merged_bytes - loaded.merged_bytes < 10 * LOADED, "write amplification: {freed:?}");
    assert_rows(&mut node, &seeds);

    // Writes and restarts fall between the rewrites of files.
    for round in 1..=3 {
        for number in (round..ROWS).step_by(7) {
            if round % 3 == 0 && number % 4 == 0 {
                seeds.insert(number, ROWS * round + number);
                node.write(&key(1, 1), put(number, NEVER, &noise(ROWS * round + number, ROW_BYTES)));
            } else if seeds.remove(&number).is_some() {
                node.write(&key(1, 1), delete(number));
            }
            if number % 97 == 0 {
                node.checkpoint().expect("the data becomes durable");
            }
        }
        node.checkpoint().expect("the data becomes durable");
        drop(node);
        node = open(&dir);
        assert_rows(&mut node, &seeds);
    }
}

fn assert_freed_in_small_merges(remove_all: impl FnOnce(&Node)) {
    let dir = TempDir::new();
    let mut node = open(&dir);
    load(&mut node);
    remove_all(&node);
    wait_for_size(&mut node, LOADED / 10);
    let stats = node.store.stats();
    println!("{stats:?}");
    assert!(stats.largest_merge_bytes <= MERGE_MAX, "{stats:?}");
    assert_eq!(stats.live.keys, 0);
}

#[test]
fn erased_rows_are_freed_in_merges_that_are_small_against_the_tree() {
    assert_freed_in_small_merges(|node| {
        let (done, erased) = mpsc::channel();
        node.store.erase(Eraser::new(Vec::new()), move || done.send(()).expect("the receiver is alive"));
        erased.recv().expect("the eraser finishes");
        assert!(node.store.erased_steps() > 0);
    });
}

#[test]
fn dropped_rows_are_freed_in_merges_that_are_small_against_the_tree() {
    assert_freed_in_small_merges(|node| node.store.drop_tables(Arc::new(|table| table == TableId(1))));
}

#[test]
fn one_deleted_value_leaves_the_files_of_a_large_tree() {
    let dir = TempDir::new();
    let is_stored = |number: u32| {
        let value = &noise(number, ROW_BYTES)[100..132];
        let files = std::fs::read_dir(dir.0.rows_dir().join("tables")).expect("a directory").flatten();
        // A file that a merge has just deleted may have been copied into one that is not listed.
        let read = |file: std::fs::DirEntry| std::fs::read(file.path()).unwrap_or_else(|_| value.to_vec());
        files.map(read).any(|bytes| bytes.windows(value.len()).any(|window| window == value))
    };
    let mut node = open(&dir);
    load(&mut node);
    node.write(&key(1, 1), delete(7));
    node.checkpoint().expect("the data becomes durable");
    drop(node);
    assert!(is_stored(7));

    let options = RowOptions { table_bytes: TABLE, erase_period: Duration::from_secs(1), ..dir.0.clone() };
    let mut node = Node::on(&options, Arc::new(RealDisk));
    let began = Instant::now();
    while is_stored(7) {
        assert!(began.elapsed() < Duration::from_secs(240), "{:?}", node.store.stats());
        node.checkpoint().expect("the data becomes durable");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_rows(&mut node, &(0..ROWS).filter(|number| *number != 7).map(|number| (number, number)).collect());
}
