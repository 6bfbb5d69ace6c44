//! Ephemeral reads: single-key reads that replicas do not record.

use crate::rules::stage::*;
use protocol::message::*;
use protocol::*;

fn names(stage: &mut Stage, from: u32, deps: Deps, data: Option<&[u8]>) -> Done {
    let data = data.map(|data| vec![(key(1), Bytes::copy_of(data))]);
    stage.reply(from, ReplyVerb::EphemeralReadDeps(EphemeralReadDeps { deps, data, gc_before: Some(Hlc(0)) }))
}

fn question(request: &Request) -> &GetEphemeralReadDeps {
    match &request.verb {
        Verb::GetEphemeralReadDeps(get) => get,
        other => panic!("expected GetEphemeralReadDeps, got {other:?}"),
    }
}

fn was_read(done: &Done) -> bool {
    matches!(done.answer(), Some(ClientOutcome::Applied { path: Path::Ephemeral, .. }))
}

#[test]
fn local_data_is_returned_if_the_quorum_reports_no_other_deps() {
    let (mut stage, done) = Stage::read(3);
    let sent = done.sent();
    let [(reading, first), (naming, second)] = sent[..] else { panic!("expected two requests, got {done:?}") };
    let (first, second) = (question(first), question(second));
    assert_eq!((reading, first.reader, naming.len()), (&nodes(1..=1), NodeId(1), 1), "two of three are enough");
    assert!(first.txn != Txn::default() && second.txn == Txn::default(), "only the reader needs the definition");
    let write = deps(&[id(7)]);
    assert!(names(&mut stage, 1, write.clone(), Some(b"seven")).nothing());
    let other = done.sent()[1].0.iter().next().expect("a second replica is asked");
    assert!(was_read(&names(&mut stage, other.0, write, None)));
}

#[test]
fn reader_waits_for_deps_reported_by_another_replica() {
    let (mut stage, _) = Stage::read(3);
    names(&mut stage, 1, deps(&[id(7)]), Some(b"seven"));
    let done = names(&mut stage, 2, deps(&[id(8)]), None);
    let Verb::ReadEphemeral(read) = done.verb() else { panic!("expected ReadEphemeral, got {done:?}") };
    assert_eq!((&read.deps, done.sent()[0].0), (&deps(&[id(7), id(8)]), &nodes(1..=1)));
    assert!(was_read(&stage.data(1, &[key(1)])));
}

#[test]
fn early_data_is_returned_only_if_no_replica_has_collected_more_than_the_reader() {
    let cases = [
        (Some(5), Some(5), true),
        (Some(6), Some(5), true),
        (Some(5), Some(6), false),
        // Before cluster version 3, peers do not send their watermarks.
        (Some(5), None, false),
        (None, None, false),
    ];
    for (of_reader, of_other, is_one_round) in cases {
        let (mut stage, _) = Stage::read(3);
        let reply = |data, bound: Option<u64>| {
            ReplyVerb::EphemeralReadDeps(EphemeralReadDeps { deps: Deps::NONE, data, gc_before: bound.map(Hlc) })
        };
        stage.reply(1, reply(Some(vec![(key(1), Bytes::default())]), of_reader));
        let done = stage.reply(2, reply(None, of_other));
        assert_eq!(was_read(&done), is_one_round, "{of_reader:?} and {of_other:?}");
        assert_eq!(done.sends("ReadEphemeral"), !is_one_round, "{of_reader:?} and {of_other:?}");
    }
}

#[test]
fn unavailable_replica_is_replaced_while_a_quorum_remains() {
    let (mut stage, done) = Stage::read(3);
    let other = done.sent()[1].0.iter().next().expect("a second replica is asked").0;
    let third = 5 - other;
    assert!(stage.unavailable(other).sends("GetEphemeralReadDeps"));
    names(&mut stage, 1, Deps::NONE, Some(b""));
    assert!(was_read(&names(&mut stage, third, Deps::NONE, None)));

    let (mut stage, _) = Stage::read(3);
    stage.unavailable(2);
    assert_eq!(stage.unavailable(3).answer(), Some(&ClientOutcome::NotApplied(NotApplied::Unavailable)));
}

#[test]
fn timed_out_read_is_reported_as_not_applied() {
    let (mut stage, _) = Stage::read(3);
    let timeout = stage.config.client_deadline;
    assert_eq!(stage.wait(timeout).answer(), Some(&ClientOutcome::NotApplied(NotApplied::Unavailable)));
    assert!(stage.wait(timeout).nothing(), "the coordination has ended");
}
