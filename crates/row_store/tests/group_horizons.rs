//! Purging while a blocked shard holds back one replication group.

use crate::toy::{NEVER, Toy, at, delete_range, put};
use protocol::{Hlc, Key, TableId, Token};
use row_store::{Checkpoint, GroupHorizons, MemoryFiles, Summary, Sweeper};

#[test]
fn each_group_purges_and_replays_by_its_own_horizon() {
    let keys = [2, 3, 4].map(|group| Key::with_token(group, Token(0), TableId(100 + u32::from(group)), b"k"));
    let mut rows = crate::toy::rows(0);
    let mut files = MemoryFiles::default();
    let mut sweeper = Sweeper::default();
    for row in 0..20 {
        rows.apply(at(10), &keys.clone().map(|key| (key, put(row, NEVER, b"value")))).unwrap();
    }
    let deletions = keys.clone().map(|key| (key, delete_range(0, 20)));
    let steps: [(_, &[_], &[u32]); 6] = [
        (5, &[], &[2, 3, 4]),
        (5, &[(3, 15), (4, 15)], &[2, 3, 4]),
        (5, &[(3, 30)], &[2, 4]),
        (5, &[], &[2, 4]),
        (6, &[(4, 25)], &[2]),
        (30, &[], &[]),
    ];
    for (number, (horizon, ahead, kept)) in (1..).zip(steps) {
        if number == 2 {
            rows.apply(at(20), &deletions).unwrap();
        }
        let ahead = GroupHorizons(ahead.iter().map(|(group, time)| (*group, Hlc(*time))).collect());
        let buffers = vec![rows.seal(number)];
        files
            .flush(&Toy, &Checkpoint { number, buffers, position: 0, horizon: Hlc(horizon), ahead, marks_final: true })
            .unwrap();
        rows.release(Hlc(horizon));
        while let Some(changes) = sweeper.step(&Toy, &files, Summary::read(&files).unwrap(), 1).unwrap() {
            files.write(changes);
        }
        let summary = Summary::read(&files).unwrap();
        assert_eq!(Vec::from_iter(summary.tables.keys().map(|table| table.0 - 100)), kept, "step {number}");
        assert_eq!(
            Vec::from_iter(summary.replayable(at(20), &deletions).iter().map(|(key, _)| u32::from(key.routing.group))),
            kept
        );
    }
    assert_eq!(Summary::read(&files).unwrap().ahead, GroupHorizons::default());
}

#[test]
fn a_step_that_sweeps_two_groups_has_its_changes_in_order() {
    let mut rows = crate::toy::rows(0);
    let mut files = MemoryFiles::default();
    for (group, time) in [(2, 10), (2, 18), (3, 20)] {
        let key = Key::with_token(group, Token(0), TableId(100 + u32::from(group)), b"k");
        rows.apply(at(time.into()), &[(key, delete_range(time, time + 1))]).unwrap();
    }
    files.flush(&Toy, &Checkpoint { number: 1, buffers: vec![rows.seal(1)], ..Checkpoint::default() }).unwrap();
    let ahead = GroupHorizons([(3, Hlc(30))].into());
    let summary = Summary { horizon: Hlc(12), ahead, ..Summary::read(&files).unwrap() };
    let changes = Sweeper::default().step(&Toy, &files, summary, usize::MAX).unwrap().unwrap();
    assert!(changes.is_sorted_by(|one, next| one.0 < next.0));
    // Two headers, their due keys, the next due key of the first, and the summary.
    assert_eq!(changes.len(), 6);
}
