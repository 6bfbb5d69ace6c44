use super::clients::CLIENTS_MAX;
use super::*;
use protocol::stamp::{Change, Extent, Touch};
use protocol::{Epoch, Hlc, NodeId, TxnShape};

const START: u64 = 1_000_000_000;
const PLAIN: u8 = Stamp::UNCONDITIONAL;
const OVERTAKEN: Result<(), Obstacle> = Err(Obstacle::Objection(Objection::Overtaken));
const REPEATED: Result<(), Obstacle> = Err(Obstacle::Objection(Objection::Repeated));
const TOO_OLD: Result<(), Obstacle> = Err(Obstacle::Objection(Objection::TooOld));

fn id(number: u64) -> TxnId {
    TxnId::new(Epoch(1), Hlc(number), NodeId(1), TxnShape::default())
}

fn touching(change: Change, row: u8) -> Bytes {
    let mut touches = Vec::new();
    Touch { change, extent: Extent::Row(&[row]), columns: 1, element: None }.put(&mut touches);
    touches.into()
}

/// A write to row 0 of partition 0, sent so many milliseconds after the start. Each has a statement of its own.
fn write(millis: u64, change: Change, flags: u8) -> Stamp {
    let sent_at = START + millis * 1000;
    let partitions = [(0, touching(change, 0))].into();
    let timestamp = sent_at.cast_signed();
    Stamp { client: 1, timestamp, digest: millis as u32, sent_at, sent_after: sent_at, sent_by: 0, flags, partitions }
}

fn overwrite(millis: u64) -> Stamp {
    write(millis, Change::Assigns, PLAIN)
}

fn admit(recent: &mut RecentWrites, number: u64, millis: u64, members: &[Stamp]) -> Result<(), Obstacle> {
    let now = Micros(START + millis * 1000);
    recent.evict(now);
    let stamps = Vec::from_iter((0..).zip(members.iter().cloned()));
    recent.admit(id(number), &stamps, |_| true, |_| &[], now)?;
    recent.clients.reserve(&stamps, now);
    Ok(())
}

/// Ends the transaction 10 ms after the last vote.
fn finish(recent: &mut RecentWrites, number: u64, outcome: Outcome) {
    let now = recent.records.back().expect("a write is recorded").voted_at + Micros(10_000);
    recent.finish(id(number), now, |_, _| outcome);
}

/// The answer to `second`, once `first` has this outcome.
fn after(first: Stamp, outcome: Outcome, second: Stamp) -> Result<(), Obstacle> {
    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 5000, &[first]), Ok(()));
    finish(&mut recent, 1, outcome);
    admit(&mut recent, 2, 5000, &[second])
}

fn after_applied(first: Stamp, second: Stamp) -> Result<(), Obstacle> {
    after(first, Outcome::Applied, second)
}

#[test]
fn a_repeat_runs_only_if_the_first_attempt_had_no_effect() {
    let increment = || write(0, Change::Adjusts, 0);
    assert_eq!(after_applied(increment(), increment()), REPEATED);
    assert_eq!(after(increment(), Outcome::MaybeApplied, increment()), REPEATED);
    assert_eq!(after(increment(), Outcome::Unfinished, increment()), Err(Obstacle::Awaits(id(1))));
    assert_eq!(after(increment(), Outcome::NoEffect, increment()), Ok(()));
}

#[test]
fn an_equal_timestamp_alone_is_no_repeat() {
    assert_eq!(after_applied(overwrite(0), Stamp { digest: 7, ..overwrite(0) }), Ok(()));
    assert_eq!(after_applied(overwrite(0), Stamp { client: 2, ..overwrite(0) }), Ok(()));
    for flags in [Stamp::HAS_REQUEST_ID, Stamp::SYNCHRONOUS] {
        assert_eq!(after_applied(write(0, Change::Adjusts, flags), write(0, Change::Adjusts, flags)), Ok(()));
    }
}

#[test]
fn overwrites_of_one_cell_run_in_the_order_of_their_timestamps() {
    assert_eq!(after_applied(overwrite(0), overwrite(1)), Ok(()));
    assert_eq!(after_applied(overwrite(1), overwrite(0)), OVERTAKEN);
    assert_eq!(after(overwrite(0), Outcome::Unfinished, overwrite(1)), Err(Obstacle::Awaits(id(1))));
    assert_eq!(after(overwrite(1), Outcome::Unfinished, overwrite(0)), Err(Obstacle::Awaits(id(1))));
    for (partition, row) in [(0, 1), (1, 0)] {
        let partitions = [(partition, touching(Change::Assigns, row))].into();
        assert_eq!(after_applied(overwrite(1), Stamp { partitions, ..overwrite(0) }), Ok(()));
    }
}

#[test]
fn increments_commute_with_each_other_but_not_with_an_overwrite() {
    let increment = |millis| write(millis, Change::Adjusts, PLAIN);
    assert_eq!(after_applied(increment(4000), increment(0)), Ok(()));
    assert_eq!(after_applied(overwrite(1), increment(0)), OVERTAKEN);
    assert_eq!(after_applied(increment(1), overwrite(0)), OVERTAKEN);
}

#[test]
fn a_write_that_depends_on_stored_values_may_be_a_second_late() {
    for older in [write(0, Change::Assigns, 0), write(0, Change::Unknown, PLAIN)] {
        assert_eq!(after_applied(overwrite(1000), older.clone()), Ok(()));
        assert_eq!(after_applied(overwrite(1001), older), OVERTAKEN);
    }
}

#[test]
fn close_writes_with_the_same_effect_have_no_order() {
    let deletion = |millis| write(millis, Change::Deletes, PLAIN);
    for (millis, answer) in [(100, Ok(())), (101, OVERTAKEN)] {
        assert_eq!(after_applied(deletion(millis), deletion(0)), answer);
        assert_eq!(after_applied(Stamp { digest: 0, ..overwrite(millis) }, overwrite(0)), answer);
    }
}

#[test]
fn a_write_is_replaced_only_by_a_close_one_that_has_certainly_made_its_changes() {
    let older = || write(0, Change::Assigns, PLAIN | Stamp::REPLACEABLE);
    assert_eq!(after_applied(overwrite(1000), older()), Err(Obstacle::Objection(Objection::Replaced)));
    assert_eq!(after_applied(overwrite(1001), older()), OVERTAKEN);
    assert_eq!(after(overwrite(1), Outcome::MaybeApplied, older()), OVERTAKEN);
    for flags in [0, PLAIN | Stamp::HAS_REQUEST_ID] {
        assert_eq!(after_applied(write(1, Change::Assigns, flags), older()), OVERTAKEN);
    }
}

#[test]
fn a_write_that_may_have_been_sent_after_the_newer_one_began_is_not_replaced() {
    let older = |sent_by| Stamp { sent_by, ..write(0, Change::Assigns, PLAIN | Stamp::REPLACEABLE) };
    let began_at = id(1).hlc().0;
    assert_eq!(after_applied(overwrite(1), older(began_at)), Err(Obstacle::Objection(Objection::Replaced)));
    assert_eq!(after_applied(overwrite(1), older(began_at + 1)), OVERTAKEN);
}

#[test]
fn a_speculative_attempt_does_not_run_long_after_another() {
    for (applied, late) in [(0, 50), (50, 0)] {
        let mut recent = RecentWrites::default();
        let attempt = |millis, change| [Stamp { digest: 7, ..write(millis, change, PLAIN | Stamp::RENEWS) }];
        assert_eq!(admit(&mut recent, 1, 50, &attempt(applied, Change::Assigns)), Ok(()));
        finish(&mut recent, 1, Outcome::Applied);
        assert_eq!(admit(&mut recent, 2, 210, &attempt(late, Change::Assigns)), REPEATED);
        // These were sent after the first had ended, but perhaps before the driver had read the reply.
        let [renewed] = attempt(70, Change::Assigns);
        let of_python = Stamp { flags: PLAIN, ..renewed.clone() };
        assert_eq!(admit(&mut recent, 3, 900, &[renewed]), REPEATED);
        assert_eq!(admit(&mut recent, 4, 900, &[of_python]), Ok(()));
    }
}

#[test]
fn an_equal_write_is_doubted_only_if_another_client_has_changed_its_cells_since_it_was_sent() {
    let attempt =
        |millis| Stamp { digest: 7, ..write(millis, Change::Assigns, PLAIN | Stamp::RENEWS | Stamp::CONFIRMABLE) };
    let answer = |other: Stamp, late: Stamp| {
        let mut recent = RecentWrites::default();
        assert_eq!(admit(&mut recent, 1, 0, &[attempt(0)]), Ok(()));
        finish(&mut recent, 1, Outcome::Applied);
        assert_eq!(admit(&mut recent, START + 20_000, 20, &[other]), Ok(()));
        finish(&mut recent, START + 20_000, Outcome::Applied);
        let mut key = cfk::CommandsForKey::default();
        key.add_transitive(id(START + 20_000));
        recent.admit(id(2), &[(0, late)], |_| true, |_| key.entries(), Micros(START + 40_000))
    };
    let other = || Stamp { client: 2, ..overwrite(20) };
    assert_eq!(answer(other(), attempt(5)), Err(Obstacle::Objection(Objection::Unconfirmed)));
    assert_eq!(answer(other(), Stamp { flags: PLAIN | Stamp::RENEWS, ..attempt(5) }), REPEATED);
    assert_eq!(answer(other(), attempt(21)), Ok(()), "it was sent later");
    assert_eq!(answer(other(), Stamp { digest: 8, ..attempt(5) }), Ok(()), "it is another write");
    assert_eq!(answer(other(), Stamp { flags: PLAIN, ..attempt(5) }), Ok(()), "its driver keeps timestamps");
    assert_eq!(answer(Stamp { digest: 7, ..other() }, attempt(5)), Ok(()), "the other write is equal too");
    let partitions = [(0, touching(Change::Assigns, 1))].into();
    assert_eq!(answer(Stamp { partitions, ..other() }, attempt(5)), Ok(()), "the other write changes another row");
}

#[test]
fn an_equal_write_raises_a_doubt_only_soon_after_the_other_and_from_a_client_that_is_not_busy() {
    let may_be_attempt = |earlier: u64, millis| {
        let equal =
            |millis| Stamp { digest: 7, ..write(millis, Change::Assigns, PLAIN | Stamp::RENEWS | Stamp::CONFIRMABLE) };
        let mut recent = RecentWrites::default();
        for number in 0..earlier {
            assert_eq!(admit(&mut recent, number, number, &[equal(number)]), Ok(()));
            finish(&mut recent, number, Outcome::Applied);
        }
        assert_eq!(admit(&mut recent, 99, millis, &[equal(millis)]), Ok(()));
        recent.doubts(id(99)).may_be_attempt
    };
    let cases = [(0, 50), (1, 110), (1, 111), (32, 50), (33, 50)];
    assert_eq!(cases.map(|(earlier, millis)| may_be_attempt(earlier, millis)), [false, true, false, true, false]);
}

#[test]
fn a_write_that_comes_again_after_another_of_its_client_is_no_attempt() {
    let equal = |millis| Stamp { digest: 7, ..write(millis, Change::Assigns, PLAIN | Stamp::RENEWS) };
    let mut recent = RecentWrites::default();
    for (number, write) in [(1, equal(0)), (2, overwrite(2))] {
        assert_eq!(admit(&mut recent, number, 2, &[write]), Ok(()));
        finish(&mut recent, number, Outcome::Applied);
    }
    let mut key = cfk::CommandsForKey::default();
    key.add_transitive(id(START + 20_000));
    assert_eq!(recent.admit(id(3), &[(0, equal(5))], |_| true, |_| key.entries(), Micros(START + 40_000)), Ok(()));
}

#[test]
fn an_overtaken_attempt_waits_for_the_outcome_of_the_other() {
    let attempt = |millis| Stamp { digest: 7, ..write(millis, Change::Assigns, PLAIN | Stamp::RENEWS) };
    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 0, &[attempt(0)]), Ok(()));
    let mut key = cfk::CommandsForKey::default();
    key.add_transitive(id(START + 20_000));
    let answer = recent.admit(id(2), &[(0, attempt(5))], |_| true, |_| key.entries(), Micros(START + 40_000));
    assert_eq!(answer, Err(Obstacle::Awaits(id(1))));
}

#[test]
fn an_attempt_waits_for_an_unfinished_one_outside_its_bundle() {
    let attempt =
        |millis| Stamp { digest: 7, ..write(millis, Change::Assigns, PLAIN | Stamp::RENEWS | Stamp::CONFIRMABLE) };
    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 1, &[attempt(0), attempt(1)]), Ok(()));
    assert_eq!(recent.doubts(id(1)), Doubts::default());
    assert_eq!(admit(&mut recent, 2, 5, &[attempt(5)]), Err(Obstacle::Awaits(id(1))));
}

#[test]
fn close_synchronous_writes_have_no_order_unless_one_is_a_further_attempt() {
    let synchronous = |millis| write(millis, Change::Assigns, PLAIN | Stamp::SYNCHRONOUS);
    assert_eq!(after_applied(synchronous(100), synchronous(0)), Ok(()));
    assert_eq!(after_applied(synchronous(101), synchronous(0)), OVERTAKEN);

    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 20, &[Stamp { digest: 0, ..synchronous(10) }, synchronous(20)]), Ok(()));
    finish(&mut recent, 1, Outcome::Applied);
    assert_eq!(admit(&mut recent, 2, 30, &[synchronous(0)]), OVERTAKEN);
}

#[test]
fn a_timestamp_of_another_clock_overtakes_nothing() {
    let ahead = |seconds: i64| Stamp { timestamp: overwrite(0).timestamp + seconds * 1_000_000, ..overwrite(1) };
    assert_eq!(after_applied(ahead(25), overwrite(0)), OVERTAKEN);
    assert_eq!(after_applied(ahead(26), overwrite(0)), Ok(()));
}

#[test]
fn a_refused_bundle_leaves_no_record() {
    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 0, &[overwrite(0)]), Ok(()));
    finish(&mut recent, 1, Outcome::Applied);
    let touch_bytes = recent.touch_bytes;
    let members = [Stamp { client: 2, ..overwrite(1) }, overwrite(3), overwrite(2)];
    assert_eq!(admit(&mut recent, 2, 5, &members), Err(Obstacle::Objection(Objection::Unfinished)));
    assert_eq!((recent.records.len(), recent.chains.len(), recent.touch_bytes), (1, 1, touch_bytes));
    assert_eq!(admit(&mut recent, 3, 5, &[overwrite(0)]), REPEATED);
    assert_eq!(admit(&mut recent, 4, 5, &[overwrite(2), overwrite(3)]), Ok(()));
}

#[test]
fn a_write_is_too_old_once_a_record_that_is_no_older_has_been_evicted() {
    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 20, &[overwrite(10)]), Ok(()));
    finish(&mut recent, 1, Outcome::Applied);
    assert_eq!(admit(&mut recent, 2, 30_000, &[overwrite(10)]), TOO_OLD);
    assert_eq!(admit(&mut recent, 3, 30_000, &[overwrite(0)]), TOO_OLD);
    assert_eq!((recent.records.len(), recent.chains.len(), recent.touch_bytes), (0, 0, 0));
    let seemingly_sent_at = |millis| [Stamp { timestamp: overwrite(0).timestamp, ..overwrite(millis) }];
    let first_of_connection = Stamp { sent_after: START, ..seemingly_sent_at(30_000)[0].clone() };
    assert_eq!(admit(&mut recent, 7, 30_000, &[first_of_connection]), TOO_OLD, "the clock may be ahead");
    assert_eq!(admit(&mut recent, 5, 30_000, &seemingly_sent_at(5000)), TOO_OLD, "the age is underestimated");
    assert_eq!(admit(&mut recent, 6, 30_000, &seemingly_sent_at(30_000)), Ok(()), "the clock was set back");
    finish(&mut recent, 6, Outcome::Applied);
    assert_eq!(admit(&mut recent, 4, 30_000, &[overwrite(11), Stamp { client: 2, ..overwrite(0) }]), Ok(()));
}

#[test]
fn an_attempt_is_too_old_once_the_earlier_attempt_has_been_evicted() {
    let attempt = |millis| [Stamp { digest: 7, ..write(millis, Change::Assigns, PLAIN | Stamp::RENEWS) }];
    for (sent, answer) in [(50, TOO_OLD), (2000, TOO_OLD), (2001, Ok(()))] {
        let mut recent = RecentWrites::default();
        assert_eq!(admit(&mut recent, 1, 0, &attempt(0)), Ok(()));
        finish(&mut recent, 1, Outcome::Applied);
        assert_eq!(admit(&mut recent, 2, 30_000, &attempt(sent)), answer);
    }
}

#[test]
fn an_early_eviction_refuses_a_late_attempt_but_no_prompt_write() {
    let attempt = |millis| [Stamp { digest: 7, ..write(millis, Change::Assigns, PLAIN | Stamp::RENEWS) }];
    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 0, &attempt(0)), Ok(()));
    finish(&mut recent, 1, Outcome::Applied);
    let partitions =
        (1..=RECORDS_MAX.get() as u64).map(|partition| (partition, touching(Change::Assigns, 0))).collect();
    assert_eq!(admit(&mut recent, 2, 500, &[Stamp { client: 2, partitions, ..overwrite(500) }]), Ok(()));
    assert_eq!(admit(&mut recent, 3, 500, &attempt(50)), TOO_OLD);
    assert_eq!(admit(&mut recent, 4, 500, &attempt(490)), Ok(()));
}

#[test]
fn a_client_beyond_the_limit_waits_until_others_are_idle() {
    let mut recent = RecentWrites::default();
    let further = CLIENTS_MAX.get() as u64;
    for client in 0..further {
        assert_eq!(admit(&mut recent, client, 20, &[Stamp { client, ..overwrite(10) }]), Ok(()));
        finish(&mut recent, client, Outcome::Applied);
    }
    assert_eq!(admit(&mut recent, 1, 30_000, &[Stamp { client: further, ..overwrite(30_000) }]), TOO_OLD);
    assert_eq!(admit(&mut recent, 2, 50_000, &[overwrite(10)]), TOO_OLD);
    assert_eq!(admit(&mut recent, 2, 50_000, &[write(50, Change::Assigns, PLAIN | Stamp::RENEWS)]), TOO_OLD);
    assert_eq!(admit(&mut recent, 3, 50_000, &[Stamp { client: further, ..overwrite(50_000) }]), Ok(()));
}

#[test]
fn reservations_keep_their_form_and_refuse_a_repeat_that_seems_new() {
    let mut before = RecentWrites::default();
    let now = Micros(START);
    let record = before.clients.reserve(&[(0, overwrite(0))], now).expect("the client is new");
    assert_eq!(before.clients.reserve(&[(0, overwrite(10))], now), None);
    let partition = &record.scope.as_ref().unwrap().keys()[0].partition;
    assert_eq!(partition[..], [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0x3b, 0x9a, 0xf1, 0x10]);
    assert_eq!(before.clients.to_diffs(now), std::slice::from_ref(&record));

    let mut restarted = RecentWrites::default();
    restarted.clients.fold(&record);
    assert_eq!(restarted.clients.to_diffs(now), [record]);
    let repeat = Stamp { sent_at: overwrite(5000).sent_at, ..overwrite(10) };
    assert_eq!(admit(&mut restarted, 1, 5000, &[repeat]), TOO_OLD);
    assert_eq!(admit(&mut restarted, 2, 5000, &[overwrite(5000)]), Ok(()));
}

#[test]
fn an_evicted_write_that_is_unfinished_stays_known() {
    let mut recent = RecentWrites::default();
    assert_eq!(admit(&mut recent, 1, 0, &[overwrite(0)]), Ok(()));
    recent.evict(Micros(START) + RETENTION + Micros(1));
    assert!(!recent.is_unfinished(id(1)) && recent.unrecorded.contains(&id(1)));
}
