//! Checkpoints and the sweeper announce the rows that they read, so that a disk can serve many at once.

use crate::toy::{Toy, at, put, rows};
use protocol::{Bytes, Hlc, Key, Span, TableId};
use row_store::{Checkpoint, Error, Flush, MemoryFiles, Scan, Snapshot, Summary, Sweeper};
use std::collections::BTreeSet;
use std::sync::Mutex;

/// Files that record each announcement.
struct Announced<'a>(&'a MemoryFiles, Mutex<Vec<Vec<Key>>>);

impl Snapshot for Announced<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.0.get(key)
    }

    fn read_ahead(&self, _: &dyn protocol::RowFormat, upcoming: &[(&Key, &[u8])]) {
        self.1.lock().unwrap().push(upcoming.iter().map(|(partition, _)| (*partition).clone()).collect());
    }

    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_> {
        self.0.scan(span, backwards)
    }

    fn checkpoint(&self) -> u64 {
        self.0.checkpoint()
    }
}

fn assert_announced(files: Announced<'_>, keys: &BTreeSet<Key>) {
    let windows = files.1.into_inner().unwrap();
    assert_eq!(Vec::from_iter(windows.iter().map(Vec::len).filter(|len| *len > 0)), [256, 256, 88]);
    assert!(BTreeSet::from_iter(windows.concat()) == *keys);
}

#[test]
fn each_row_of_a_checkpoint_and_of_a_sweep_is_announced_once() {
    let keys = BTreeSet::from_iter((0..600u32).map(|number| Key::new(3, TableId(64), &number.to_be_bytes())));
    let mut buffered = rows(0);
    for key in &keys {
        buffered.apply(at(1), &[(key.clone(), put(1, 50, b"expiring"))]).unwrap();
    }
    let checkpoint = Checkpoint { number: 1, buffers: vec![buffered.seal(1)], ..Checkpoint::default() };
    let mut files = MemoryFiles::default();
    let flushed = Announced(&files, Mutex::default());
    assert!(Flush::new(&Toy, &flushed, Summary::default(), &checkpoint).count() > keys.len());
    assert_announced(flushed, &keys);

    files.flush(&Toy, &checkpoint).unwrap();
    files.flush(&Toy, &Checkpoint { number: 2, horizon: Hlc(100), ..Checkpoint::default() }).unwrap();
    let swept = Announced(&files, Mutex::default());
    Sweeper::default().step(&Toy, &swept, Summary::read(&files).unwrap(), 1 << 20).unwrap();
    assert_announced(swept, &keys);
}

#[test]
fn the_sweeper_reads_only_the_expired_rows_that_have_changed_since_their_final_record() {
    let keys = Vec::from_iter((0..600u32).map(|number| Key::new(3, TableId(64), &number.to_be_bytes())));
    let mut files = MemoryFiles::default();
    for (number, keys, expiry, horizon) in [(1, &keys[..], 50, 0), (2, &keys[..7], 500, 100)] {
        let mut buffered = rows(0);
        for key in keys {
            buffered.apply(at(number), &[(key.clone(), put(1, expiry, b"expiring"))]).unwrap();
        }
        let buffers = vec![buffered.seal(number)];
        let checkpoint =
            Checkpoint { number, buffers, horizon: Hlc(horizon), marks_final: true, ..Checkpoint::default() };
        files.flush(&Toy, &checkpoint).unwrap();
    }
    let swept = Announced(&files, Mutex::default());
    let changes = Sweeper::default().step(&Toy, &swept, Summary::read(&files).unwrap(), 1 << 20).unwrap().unwrap();
    assert!(BTreeSet::from_iter(swept.1.into_inner().unwrap().concat()) == BTreeSet::from_iter(keys[..7].to_vec()));
    files.write(changes);
    // Each of the seven rows has a purge record. The other two keys are the position and the summary.
    let stored = Vec::from_iter(files.scan(&Span::default(), false).map(Result::unwrap));
    let bytes: usize = stored[1..15].iter().map(|(key, value)| key.len() + value.len()).sum();
    let live = Summary::read(&files).unwrap().total();
    assert_eq!((stored.len(), live.keys, live.bytes), (16, 14, bytes as u64));
}
