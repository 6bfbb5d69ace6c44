//! Messages that are too large for a link, or that meet a full one. Whoever waits for them learns so at once.

use super::script::{Script, nodes};
use protocol::{Bytes, ClusterVersion, Micros};
use quorum::hardened::Progress;
use quorum::message::{ANSWER_TOO_LARGE, Cause, Message, ROW_TOO_LARGE};
use quorum::{Consistency, Failure, Input, Outcome};

const QUORUM: Consistency = Consistency::QUORUM;
const TOO_LARGE: Option<Outcome> = Some(Outcome::Failed(Failure::Invalid(ROW_TOO_LARGE)));

fn timeout(received: usize, required: usize) -> Option<Outcome> {
    Some(Outcome::Failed(Failure::Timeout { required, received }))
}

fn with_hints() -> Script {
    let mut script = Script::new(&[0, 1, 2], None);
    script.hosts[0].hint_window = Micros::from_secs(3600);
    script.start(0);
    script
}

fn has_data(message: &Message) -> bool {
    matches!(message, Message::Response { response, .. } if response.data.is_some())
}

#[test]
fn a_write_that_meets_full_links_fails_at_once_and_arrives_by_hints() {
    for is_stored in [true, false] {
        let mut script = with_hints();
        script.hosts[0].is_full = !is_stored;
        script.drops = |message| matches!(message, Message::Write { .. }).then_some(Cause::Crowded);
        assert_eq!(script.try_write(0, 1, QUORUM), timeout(usize::from(is_stored), 2));
        script.wait();
        assert_eq!([0, 1, 2].map(|id| script.stores(id, 1)), [is_stored, false, false]);
        script.drops = |_| None;
        script.wait();
        assert_eq!([1, 2].map(|id| script.stores(id, 1)), [true; 2]);
        assert!(script.hosts[0].hints.is_empty());
    }
}

#[test]
fn a_hint_that_is_too_large_does_not_hold_up_the_others() {
    let mut script = with_hints();
    script.stop(2);
    for partition in [1, 2] {
        assert!(script.write(0, partition));
    }
    script.drops = |message| {
        matches!(message, Message::Write { write, .. } if write.key.partition[..] == [1]).then_some(Cause::TooLarge)
    };
    script.start(2);
    script.wait();
    assert_eq!([1, 2].map(|partition| script.stores(2, partition)), [false, true]);
    assert!(script.hosts[0].hints.is_empty());
}

#[test]
fn a_large_hint_is_not_sent_again_to_a_replica_that_is_slow_with_it() {
    let [small, large] = [1, 12 << 20].map(|bytes| {
        let mut script = with_hints();
        script.stop(2);
        assert_eq!(script.write_value(0, 1, vec![1; bytes]), Some(Outcome::Written));
        script.slow = nodes(&[2]);
        script.start(2);
        script.pass_tenths(20, &[]);
        let is_write = |(_, input): &(_, Input)| matches!(input, Input::Message(_, Message::Write { .. }));
        let sent = script.take_held().into_iter().filter(is_write).count();
        script.pass_tenths(200, &[]);
        assert!(script.stores(2, 1) && script.hosts[0].hints.is_empty());
        sent
    });
    assert!(small > 1 && large == 1, "{small} and {large}");
}

#[test]
fn a_read_says_at_once_why_the_answers_do_not_come() {
    let mut script = Script::new(&[0, 1, 2], None);
    assert!(script.write(0, 1));
    script.drops = |message| has_data(message).then_some(Cause::TooLarge);
    assert_eq!(script.try_read(3, 1, QUORUM), TOO_LARGE);
    assert_eq!(script.read(0, 1, QUORUM), Some(true), "a replica needs only the digests of the others");
    script.drops = |message| matches!(message, Message::Read { .. }).then_some(Cause::Crowded);
    assert_eq!(script.try_read(0, 1, QUORUM), timeout(1, 2));
    assert_eq!(script.try_read(3, 1, QUORUM), timeout(0, 2));
}

#[test]
fn a_read_whose_repair_is_too_large_returns_no_row_that_a_later_read_could_miss() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.stop(1);
    script.stop(2);
    assert!(script.write_at(0, 1, Consistency::ONE));
    script.start(1);
    script.drops = |message| matches!(message, Message::Write { .. }).then_some(Cause::TooLarge);
    assert_eq!(script.try_read(0, 1, QUORUM), TOO_LARGE);
}

#[test]
fn a_hardened_read_is_refused_if_the_answers_are_too_large() {
    let mut script = Script::new(&[0, 1, 2], None);
    assert!(script.write_hardened(1));
    script.drops = |message| matches!(message, Message::Response { .. }).then_some(Cause::TooLarge);
    let progress = script.try_read_hardened(1);
    assert!(matches!(&progress, Progress::Refused(why) if why.to_string().contains(ANSWER_TOO_LARGE)), "{progress:?}");
}

#[test]
fn a_replica_sends_no_hardened_answer_that_its_proxy_would_discard() {
    let mut script = Script::new(&[0, 1, 2], None);
    for column in 0..5 {
        assert!(script.write_hardened_cell(1, column, vec![1; 1_400_000]));
    }
    let refusal = script.try_read_hardened(1);
    assert!(matches!(&refusal, Progress::Refused(why) if why.to_string().contains(ANSWER_TOO_LARGE)), "{refusal:?}");
    for node in 0..4 {
        script.give(node, Input::Version(ClusterVersion::FLOOR));
    }
    script.drops = |message| {
        assert!(!matches!(message, Message::Response { .. }), "a replica has answered");
        None
    };
    assert_eq!(script.try_read_hardened(1), refusal);
}

#[test]
fn a_refill_says_that_a_row_is_too_large_and_ends_once_it_fits() {
    let mut script = Script::new(&[0, 1, 2], None);
    assert!(script.write(0, 1));
    script.drops = |message| {
        matches!(message, Message::Compared { entries, .. } if !entries.is_empty()).then_some(Cause::TooLarge)
    };
    script.empty(1);
    script.wait();
    let wait = script.node(1).refill_wait().unwrap();
    assert!(wait.contains("too large to send"), "{wait}");
    script.drops = |_| None;
    script.wait();
    assert_eq!(script.node(1).refill_wait(), None);
    assert!(script.stores(1, 1));
}

#[test]
fn a_change_of_mode_learns_why_a_page_does_not_come() {
    let mut script = Script::new(&[0, 1, 2], None);
    assert!(matches!(script.try_pages(0), Some(Outcome::Page(_))));
    script.drops = |message| matches!(message, Message::Page { .. }).then_some(Cause::TooLarge);
    assert_eq!(script.try_pages(0), TOO_LARGE);
}

#[test]
fn a_change_of_mode_waits_longer_for_pages_once_a_large_one_was_late() {
    for (size, is_served) in [(100, false), (4 << 20, true)] {
        let mut script = Script::new(&[0, 1, 2], None);
        assert!(script.write(0, 1));
        for _ in 0..2 {
            script.slow = nodes(&[3]);
            assert_eq!(script.try_pages(3), None);
            script.pass_tenths(10, &[]);
            for (to, mut input) in script.take_held() {
                if let Input::Message(_, Message::Page { page: Some(page), .. }) = &mut input {
                    page.entries[0].1 = Bytes::from(vec![0; size]);
                }
                script.give(to.0, input);
            }
        }
        assert_eq!(matches!(script.outcome, Some(Outcome::Page(_))), is_served, "{size} bytes");
    }
}
