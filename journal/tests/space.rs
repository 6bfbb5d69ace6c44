//! The journal on a full disk, and detection of data lost while the node was stopped.

use crate::harness::{id, numbers, open, open_log, options, segment, write_synced};
use journal::{BytePosition, Capacity, Durable, Error, FaultDisk, Options};
use std::time::Duration;

#[test]
fn full_disk_is_reported_early_and_writes_resume_automatically() {
    let disk = FaultDisk::new(13);
    let mut running = open(&disk, &options());
    assert_eq!((running.journal.capacity(), running.journal.shortage().is_none()), (Capacity::Ample, true));
    disk.set_free(0);
    let mut acked = Vec::new();
    let mut seen = Vec::new();
    // Fill the current and the spare segment, recording the reported space after each append.
    while running.journal.capacity() < Capacity::Exhausted {
        let number = acked.len() as u64;
        let position = running.append(number, 300).expect("admitted work is always accepted");
        running.await_durable(position).expect("the data becomes durable");
        acked.push(number);
        seen.push(running.journal.capacity());
    }
    seen.dedup();
    assert_eq!(seen, [Capacity::Ample, Capacity::Scarce, Capacity::Exhausted]);
    let why = running.journal.shortage().expect("a reason").to_string();
    assert!(why.contains("data/journal") && why.contains("4096 bytes") && why.contains("free space"), "{why}");
    // Further appends wait in memory without failing.
    let first = acked.len() as u64;
    let last = (first..first + 20)
        .map(|number| running.append(number, 300).expect("queued"))
        .last()
        .expect("at least one item");
    let (sender, answer) = std::sync::mpsc::channel();
    let answered = Box::new(move |found: Result<Vec<_>, Error>| {
        sender.send(found.map(|found| found.len())).expect("the receiver is alive")
    });
    running.journal.reader().read(1, &id(3), BytePosition::ZERO, answered).expect("the request is queued");
    assert_eq!(answer.recv().expect("a reply arrives").expect("the read succeeds"), 1, "reads still work");
    assert!(running.journal.pending_bytes() > 0);
    disk.set_free(1 << 20);
    running.await_durable(last).expect("written once space is freed");
    while running.journal.capacity() != Capacity::Ample {
        std::thread::yield_now();
    }
    disk.cut_power();
    assert_eq!(numbers(open(&disk, &options()).replay), (0..first + 20).collect::<Vec<u64>>());
}

#[test]
fn new_segment_leaves_disk_space_for_the_rows() {
    let disk = FaultDisk::new(13);
    let mut running = open(&disk, &Options { left_free: 100_000, ..options() });
    disk.set_free(100_000);
    let mut number = 0;
    while running.journal.capacity() == Capacity::Ample {
        let position = running.append(number, 300).expect("the request is accepted");
        running.await_durable(position).expect("the data becomes durable");
        number += 1;
    }
    let why = running.journal.shortage().expect("a reason").to_string();
    assert!(why.contains("100000 bytes are kept for rows"), "{why}");
    disk.set_free(200_000);
    while running.journal.capacity() != Capacity::Ample {
        std::thread::yield_now();
    }
}

#[test]
fn spares_of_an_earlier_run_are_kept_on_a_nearly_full_disk() {
    let (disk, tight) = (FaultDisk::new(13), Options { left_free: 100_000, ..options() });
    let mut log = open_log(&disk, &options()).expect("a new log opens").log;
    write_synced(&mut log, &options(), 1, 300).expect("the write succeeds");
    log.preallocate(2, 0).expect("preallocate two segments");
    drop(log);
    disk.set_free(1000);
    for _ in 0..2 {
        assert_eq!(open(&disk, &tight).journal.capacity(), Capacity::Ample);
        disk.cut_power();
    }
}

#[test]
fn records_that_never_fit_are_never_reported_durable() {
    let disk = FaultDisk::new(14);
    let mut running = open(&disk, &options());
    disk.set_free(0);
    let last = (0..60).map(|number| running.append(number, 300).expect("queued")).last().expect("at least one item");
    while running.journal.capacity() < Capacity::Exhausted {
        std::thread::yield_now();
    }
    let refused = running.journal.close().expect_err("not all is written").to_string();
    assert!(refused.contains("no disk space"), "{refused}");
    let published = running.notifications.try_iter().filter_map(|notifications| match notifications {
        Durable::Synced(upto) => Some(upto),
        _ => None,
    });
    let published = published.last().expect("some of it fitted");
    assert!(published < last);
    // The last segment is still preallocated, so the log opens on a full disk.
    let replay = open_log(&disk, &options()).expect("opening succeeds").replay;
    assert_eq!(replay.end(), published);
}

#[test]
fn size_limit_is_reported_until_segments_are_purged() {
    let disk = FaultDisk::new(13);
    let options = Options { max_bytes: 16384, ..options() };
    let mut running = open(&disk, &options);
    let (mut last, mut number) = (BytePosition::ZERO, 0);
    while running.journal.capacity() < Capacity::Exhausted {
        last = running.append(number, 1000).expect("the request is accepted");
        running.await_durable(last).expect("the data becomes durable");
        number += 1;
    }
    let why = running.journal.shortage().expect("a reason").to_string();
    assert!(why.contains("16384") && why.contains("[journal] max_bytes"), "{why}");
    assert!(running.journal.stats().live_bytes <= 16384);
    let (sender, done) = std::sync::mpsc::channel();
    running
        .journal
        .purge_below(last, move |purged| sender.send(purged).expect("the receiver is alive"))
        .expect("the request is queued");
    let purged = done.recv().expect("a reply arrives").expect("the removal succeeds");
    assert!(!purged.segments.is_empty() && purged.held.is_empty());
    while running.journal.capacity() != Capacity::Ample {
        std::thread::yield_now();
    }
    running.append(number, 1000).expect("the request is accepted");
    assert_eq!(running.read(0).expect("the read succeeds"), Vec::<Vec<u8>>::new(), "purged ids have no records");
    assert_eq!(running.read(number).expect("the read succeeds").len(), 1);
}

#[test]
fn missing_newest_segment_is_detected_after_any_stop() {
    let options = options();
    for (seed, is_orderly) in (0..20).flat_map(|seed| [(seed, true), (seed, false)]) {
        let disk = FaultDisk::new(seed);
        let mut log = open_log(&disk, &options).expect("a new log opens").log;
        for number in 0..30 {
            write_synced(&mut log, &options, number, 500).expect("the write succeeds");
        }
        log.preallocate(1, 0).expect("preallocate the next segment");
        let newest = log.segment_count() as u64;
        if is_orderly {
            log.close().expect("closed");
        }
        disk.cut_power();
        journal::Disk::remove(&*disk.mount(), &segment(newest)).expect("the removal succeeds");
        match open_log(&disk, &options) {
            Err(Error::Corrupt { path, reason, .. }) => {
                assert_eq!(path, segment(newest));
                assert!(reason.contains("missing") || reason.contains("closed cleanly"), "{reason}");
            }
            Err(other) => panic!("{other}"),
            Ok(_) => panic!("a log without its newest segment was opened, orderly {is_orderly}"),
        }
    }
}

#[test]
fn a_log_cut_at_a_record_after_an_orderly_stop_is_refused() {
    let disk = FaultDisk::new(3);
    let mut running = open(&disk, &options());
    let position = running.append(1, 100).expect("the append succeeds");
    running.await_durable(position).expect("the data becomes durable");
    let end_of_first = running.journal.stats().live_bytes as usize;
    let position = running.append(2, 100).expect("the append succeeds");
    running.await_durable(position).expect("the data becomes durable");
    running.journal.close().expect("closed");
    let whole = disk.contents(&segment(1)).expect("the file exists");
    disk.replace(&segment(1), whole[..end_of_first].to_vec());
    let refused = open_log(&disk, &options()).err().expect("the call fails").to_string();
    assert!(refused.contains("closed cleanly at position"), "{refused}");
    disk.replace(&segment(1), whole);
    assert_eq!(numbers(open_log(&disk, &options()).expect("whole again").replay), [1, 2]);
}

#[test]
fn a_scarce_journal_borrows_a_segment_from_the_merges_but_none_from_the_checkpoint() {
    for (for_checkpoint, for_merges, segments) in [(0, 1 << 30, 3), (1 << 30, 0, 2)] {
        let disk = FaultDisk::new(13);
        let mut running = open(&disk, &options());
        disk.set_free(1 << 20);
        running.journal.leave_free(for_checkpoint, for_merges);
        let mut count = 0;
        while running.journal.capacity() == Capacity::Ample || running.journal.reserve_share() > 0.0 {
            let position = running.append(count, 300).expect("the request is accepted");
            running.await_durable(position).expect("the data becomes durable");
            count += 1;
        }
        while running.journal.stats().segment_count < segments {
            std::thread::yield_now();
        }
        running.journal.close().expect("all is written");
        let opened = open_log(&disk, &options()).expect("opening succeeds");
        assert_eq!((opened.log.segment_count(), numbers(opened.replay)), (segments, Vec::from_iter(0..count)));
    }
}

#[test]
fn an_idle_journal_seals_an_old_segment_once() {
    let disk = FaultDisk::new(13);
    let mut running = open(&disk, &Options { segment_age_max: Duration::from_millis(1), ..options() });
    for number in 0..3 {
        running.append(number, 300).expect("the request is accepted");
        while running.journal.stats().segment_count < number as usize + 2 {
            std::thread::yield_now();
        }
    }
    disk.cut_power();
    let opened = open_log(&disk, &options()).expect("opening succeeds");
    assert_eq!((opened.log.segment_count(), numbers(opened.replay)), (4, vec![0, 1, 2]));
}
