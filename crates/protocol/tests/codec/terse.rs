//! The forms of cluster version 5: version 4 of messages and deltas, early reads and shared records.

use super::*;
use protocol::codec::{Header, encode_diff_compact};
use protocol::shared_record::Content;

fn sent(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_compact(message, &mut bytes);
    assert_eq!(decode(&bytes).as_ref(), Ok(message));
    bytes
}

fn stored(diff: &CommandDiff) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_diff_compact(id(20), diff, &[], &mut bytes);
    assert_eq!(decode_diff(id(20), &bytes).as_ref(), Ok(diff));
    bytes
}

fn watermarks() -> GcWatermarks {
    GcWatermarks::of(route().keys(), |_| Hlc(2))
}

pub(super) fn early_read() -> ReplyVerb {
    let data = vec![(key(1), Bytes::copy_of(b"row 1")), (key(2), Bytes::copy_of(b"row 2"))];
    ReplyVerb::EarlyRead(EarlyRead { data, deps: deps(), gc_before: watermarks() })
}

fn pre_accept(keys: &[Key], readers: NodeSet) -> Message {
    let (_, body) = bundle::join(true, [(keys, &txn().body)].into_iter());
    let verb = Verb::PreAccept(PreAccept { txn: Txn { body }, readers, ..PreAccept::default() });
    Message::Request(Request { txn_id: id(20), scope: Scope::Full(route()), verb })
}

fn reply(verb: ReplyVerb) -> Message {
    Message::Reply(Reply { txn_id: id(20), ballot: Ballot::ZERO, verb })
}

fn messages_of_an_early_read() -> [Message; 3] {
    let status = EarlyReadStatus { is_reading: true, gc_before: watermarks() };
    let vote = PreAcceptOk { deps: deps(), early_read: Some(status), ..PreAcceptOk::default() };
    let request = pre_accept(route().keys(), NodeSet::from_iter([NodeId(3)]));
    [request, reply(ReplyVerb::PreAcceptOk(vote)), reply(early_read())]
}

#[test]
fn a_vote_keeps_its_doubts_in_each_form() {
    for (is_overtaken, may_be_attempt) in [(true, false), (false, true), (true, true)] {
        let doubts = stamp::Doubts { is_overtaken, may_be_attempt };
        let vote = reply(ReplyVerb::PreAcceptOk(PreAcceptOk { doubts, ..PreAcceptOk::default() }));
        for bytes in [sent(&vote), encoded(&vote)] {
            assert_eq!(decode(&bytes).unwrap(), vote);
        }
    }
}

#[test]
fn the_terse_forms_keep_their_bytes() {
    let mut lines = Vec::new();
    for message in compact_samples().into_iter().chain(messages_of_an_early_read()) {
        let bytes = sent(&message);
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_err()), "{message:?}");
        lines.push(format!("{} {}", message.name(), hex::encode(bytes)));
    }
    for message in messages_of_an_early_read() {
        lines.push(format!("{}/1 {}", message.name(), hex::encode(encoded(&message))));
    }
    let full = full_diff(ballot(), Ballot::ZERO);
    let deltas = [
        ("definition", full.shared(Content::Definition)),
        ("outcome", full.shared(Content::Outcome)),
        ("referring", full.referring()),
        ("durable", CommandDiff { also_durable: Some(vec![id(1)]), ..CommandDiff::durable(Durability::Majority) }),
        ("full", full),
    ];
    lines.extend(deltas.map(|(name, diff)| format!("delta/{name} {}", hex::encode(stored(&diff)))));
    assert!(lines.iter().eq(include_str!("../golden/terse.txt").lines()), "the forms are now:\n{}", lines.join("\n"));
}

#[test]
fn a_bundle_omits_its_keys_only_if_the_route_has_them() {
    let size = |keys: &[Key]| sent(&pre_accept(keys, NodeSet::new())).len();
    assert!(size(route().keys()) + 24 <= size(&[key(7), key(8)]));
}

#[test]
fn a_delta_is_whole_only_with_all_its_shared_records() {
    let full = full_diff(ballot(), Ballot::ZERO);
    let records = [Content::Outcome, Content::Definition].map(|content| full.shared(content));
    for count in 0..=2 {
        let mut diff = full.referring();
        diff.resolve(&records[..count]);
        assert_eq!(diff == full, count == 2);
        let mut command = Command::default();
        command.fold(&full);
        command.fold(&diff);
        assert_eq!(command == Command::default(), count < 2);
    }
}

#[test]
fn a_header_names_the_transaction_of_its_message() {
    for message in compact_samples() {
        for bytes in [encoded(&message), sent(&message)] {
            let txn_id = match &message {
                Message::Request(request) => Some(request.txn_id),
                Message::Reply(reply) if bytes[1] > 1 => Some(reply.txn_id),
                _ => None,
            };
            assert_eq!(Header::peek(&bytes), txn_id.map(|txn_id| Header { kind: message.kind(), txn_id }));
            assert_eq!(Header::peek(&bytes[..3]), None);
        }
    }
}

#[test]
fn indexed_deps_keep_their_bytes() {
    let deps = Deps::from_sets([(route().keys()[1].clone(), DepSet::default())]);
    let diff = CommandDiff { deps: Some((DepsKnown::Known, deps)), ..CommandDiff::default() };
    assert_eq!(hex::encode(stored(&diff.indexing(route().keys()))), "04400005010100");
}

#[test]
fn deps_come_back_from_any_place_in_their_route() {
    let mut keys = Vec::from_iter((0..300u16).map(|number| Key::new(3, TableId(7), &number.to_be_bytes())));
    keys.sort();
    let scope = Scope::Full(Route::of_keys(keys.clone(), &keys[0]));
    let set = DepSet::from_entries([3, 4].into_iter().map(|hlc| Dep { id: id(hlc), unstable: hlc == 3 }).collect());
    for (other, is_indexed) in [(&keys[1], true), (&keys[255], true), (&keys[256], false), (&key(1), false)] {
        let deps = Deps::from_sets([(keys[0].clone(), DepSet::default()), (other.clone(), set.clone())]);
        let diff = CommandDiff { deps: Some((DepsKnown::Known, deps.clone())), ..CommandDiff::default() };
        let read = decode_diff(id(20), &stored(&diff.indexing(&keys))).expect("it was just encoded");
        assert_eq!(read.indexed_deps.is_some(), is_indexed);
        let mut command = Command::default();
        command.fold(&CommandDiff { scope: Some(scope.clone()), ..CommandDiff::default() });
        command.fold(&read);
        assert_eq!((command.deps_known(), command.deps()), (DepsKnown::Known, &deps));
    }
}

proptest! {
    #[test]
    fn values_with_any_common_prefix_come_back_equal(lengths in prop::collection::vec((0..80usize, 0..4usize), 0..8)) {
        let values = lengths.iter().map(|(same, other)| Bytes::from([vec![1u8; *same], vec![2u8; *other]].concat()));
        let message = reply(ReplyVerb::ReadOk(ReadOk::of((0..8).map(key).zip(values).collect())));
        prop_assert_eq!(decode(&sent(&message)), Ok(message));
    }
}
