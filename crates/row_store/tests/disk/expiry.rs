//! The size of a table whose rows expire, under writes that leave the sweeper no time of its own.

use super::{Node, TempDir};
use crate::toy::{at, key, put};
use protocol::Hlc;
use row_store::Checkpoint;
use std::sync::{Arc, Mutex, mpsc};

const CHECKPOINTS: u64 = 6;

/// A checkpoint brings three times what a step of the sweeper removes.
const ROWS: u32 = 2000;
const ROW_BYTES: usize = 12_000;

/// Its rows expire before the horizon of the next one.
fn checkpoint(number: u64) -> Checkpoint {
    let mut rows = crate::toy::rows(0);
    let time = 10 * number;
    for row in 0..ROWS {
        let write = put(row, time + 5, &[0; ROW_BYTES]);
        rows.apply(at(time), &[(key(1, number as u8), write)]).expect("a known format");
    }
    Checkpoint { number, buffers: vec![rows.seal(number)], position: time, horizon: Hlc(time), ..Checkpoint::default() }
}

#[test]
fn checkpoints_without_a_pause_purge_as_much_as_they_bring_and_report_that_as_progress() {
    let dir = TempDir::new();
    let node = Node::open(&dir);
    let (is_flushed, flushed) = mpsc::channel();
    let mut gates = Vec::new();
    let reports = Arc::new(Mutex::new(Vec::new()));
    for number in 1..=CHECKPOINTS {
        let (open, gate) = mpsc::channel::<()>();
        gates.push(open);
        let is_flushed = is_flushed.clone();
        let reports = Arc::clone(&reports);
        let pace = move |progress| {
            reports.lock().unwrap().push(progress);
            1.0
        };
        // The writer goes on only once all are queued, and the test has seen the size.
        node.store.checkpoint_at_pace(checkpoint(number), Box::new(pace), move |result| {
            is_flushed.send(result).unwrap();
            gate.recv().unwrap_err();
        });
    }
    for gate in gates {
        flushed.recv().unwrap().unwrap();
        let stored = node.store.stats().live.bytes / (u64::from(ROWS) * ROW_BYTES as u64);
        assert!(stored <= 2, "the rows of {stored} checkpoints are stored");
        let progress = std::mem::take(&mut *reports.lock().unwrap());
        let steps = Vec::from_iter([&[0.0], &progress[..], &[1.0]].concat().windows(2).map(|two| two[1] - two[0]));
        assert!(steps.iter().all(|step| (0.0..0.1).contains(step)), "{steps:?}");
        drop(gate);
    }
}
