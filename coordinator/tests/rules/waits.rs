//! The waits that the coordinator reports with an outcome.

use crate::rules::stage::*;
use protocol::message::*;
use protocol::*;

/// The microseconds in the queue, and those for dependencies.
fn waits(done: &Done) -> (u64, u64) {
    match done.answer() {
        Some(ClientOutcome::Applied { waits, .. }) => (waits.queue.0, waits.dependencies.0),
        other => panic!("expected an applied transaction, got {other:?}"),
    }
}

#[test]
fn the_read_round_is_a_wait_only_if_a_voter_has_an_unapplied_dependency() {
    for (is_ready, expected) in [(true, 0), (false, 700)] {
        let mut stage = Stage::write(3);
        stage.vote_ready(1, deps(&[id(5)]));
        stage.vote_ready(2, deps(&[id(5)]));
        stage.wait(Micros(40));
        if is_ready {
            stage.vote_ready(3, deps(&[id(5)]));
        } else {
            stage.vote(3, deps(&[id(5)]));
        }
        stage.wait(Micros(700));
        assert_eq!(waits(&stage.data(1, &[key(1)])), (0, expected));
    }
}

#[test]
fn the_time_behind_another_transaction_of_the_key_is_spent_in_the_queue() {
    let mut stage = Stage::write_tuned(3, |config| config.key_in_flight_max = 1);
    assert!(stage.begin().nothing());
    stage.wait(Micros(300));
    for expected in [(0, 0), (300, 0)] {
        for node in 1..=3 {
            stage.vote_ready(node, deps(&[]));
        }
        let done = stage.data(1, &[key(1)]);
        assert_eq!(waits(&done), expected);
        if let Some((_, next)) = done.sent().into_iter().find(|(_, request)| request.verb.name() == "PreAccept") {
            stage.id = next.txn_id;
        }
    }
}

#[test]
fn an_ephemeral_read_waits_only_in_its_second_round() {
    let reply = |hlc, data| {
        ReplyVerb::EphemeralReadDeps(EphemeralReadDeps { deps: deps(&[id(hlc)]), data, gc_before: Some(Hlc(0)) })
    };
    let (mut stage, _) = Stage::read(3);
    stage.wait(Micros(40));
    stage.reply(1, reply(7, Some(vec![(key(1), Bytes::default())])));
    stage.reply(2, reply(8, None));
    stage.wait(Micros(700));
    assert_eq!(waits(&stage.data(1, &[key(1)])), (0, 700));
}

#[test]
fn a_transaction_on_many_keys_is_repeated_later() {
    let [few, many] = [2, 4096].map(|count| {
        let mut stage = Stage::write(3);
        let keys = (0..count).map(|token| Key::with_token(key(1).routing.group, Token(token), TableId(70), b"k"));
        let id = stage.begin_at(keys.collect()).sent()[0].1.txn_id;
        (0..100).position(|_| stage.wait(Micros::from_millis(100)).sent().iter().any(|(_, sent)| sent.txn_id == id))
    });
    assert_eq!((few, many), (Some(5), Some(25)));
}
