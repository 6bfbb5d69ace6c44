//! Every message and delta round-trips and keeps its released bytes. Invalid bytes are rejected without a panic.

mod notices;
mod packed;
mod snapshots;
mod stamps;
mod terse;

use proptest::prelude::*;
use protocol::codec::{DecodeError, decode, decode_diff, encode, encode_compact, encode_diff};
use protocol::message::*;
use protocol::*;
use std::sync::Arc;

fn id(hlc: u64) -> TxnId {
    TxnId::new(Epoch(1), Hlc(hlc), NodeId(2), TxnShape { medium_path: true, ..TxnShape::default() })
}

fn key(number: u8) -> Key {
    Key::new(3, TableId(7), &[number])
}

fn route() -> Route {
    Route::of_keys(vec![key(1), key(2)], &key(2))
}

fn deps() -> Deps {
    let set = |ids: &[u64]| {
        DepSet::from_entries(ids.iter().map(|hlc| Dep { id: id(*hlc), unstable: hlc % 2 == 1 }).collect())
    };
    Deps::from_sets([(key(1), set(&[3, 4])), (key(2), set(&[4, 9]))])
}

fn apply(ballot: Ballot, execute_at: Timestamp, deps: Deps, outcome: Arc<Outcome>) -> Verb {
    Verb::Apply(Apply { ballot, execute_at, deps, outcome, txn: None, omitted: None })
}

fn outcome() -> Arc<Outcome> {
    Arc::new(Outcome {
        writes: vec![(key(1), Bytes::copy_of(b"w"))],
        result: Blob { kind: 2, version: 1, bytes: Bytes::copy_of(b"r") },
    })
}

fn txn() -> Txn {
    Txn { body: Blob { kind: 1, version: 1, bytes: Bytes::copy_of(b"body") } }
}

fn ballot() -> Ballot {
    Ballot::new(Epoch(1), Hlc(50), NodeId(3))
}

fn at() -> Timestamp {
    id(20).as_timestamp()
}

fn verbs() -> Vec<Verb> {
    let readers: NodeSet = [NodeId(1)].into_iter().collect();
    vec![
        Verb::PreAccept(PreAccept {
            txn: txn(),
            coordinator_vote: true,
            coordinator_deps: Some(deps()),
            ..Default::default()
        }),
        Verb::Accept(Accept { kind: AcceptKind::Medium, ballot: ballot(), execute_at: at(), deps: deps() }),
        Verb::NotAccept(NotAccept { ballot: ballot() }),
        Verb::Commit(Commit { ballot: ballot(), execute_at: at(), deps: deps(), txn: Some(txn()) }),
        Verb::Stable(Stable {
            kind: StableKind::Full,
            ballot: ballot(),
            execute_at: at(),
            deps: deps(),
            txn: None,
            readers,
        }),
        apply(ballot(), at(), deps(), outcome()),
        Verb::CommitInvalidate(CommitInvalidate {}),
        Verb::BeginRecovery(BeginRecovery { ballot: ballot(), txn: txn() }),
        Verb::BeginInvalidation(BeginInvalidation { ballot: ballot() }),
        Verb::RecoverAwait(RecoverAwait { ballot: ballot(), awaited: id(3), until: AwaitUntil::HasStableDeps }),
        Verb::CheckStatus(CheckStatus { ballot: ballot() }),
        Verb::GetEphemeralReadDeps(GetEphemeralReadDeps { txn: txn(), reader: NodeId(2) }),
        Verb::ReadEphemeral(ReadEphemeral { txn: txn(), deps: deps() }),
        Verb::Settle(Settle::new(vec![range()], Hlc(7))),
        Verb::Forget(Forget { ranges: vec![range()], bound: Hlc(7) }),
        Verb::ListKeys(ListKeys {
            range: Range { group: 3, start: Some(Token(-9)), end: Token(9) },
            table: TableId(4),
            after: Some(key(1)),
            most: 100,
            index: None,
        }),
        Verb::Close(Close { ranges: vec![range()], bound: Hlc(7) }),
        Verb::Recount(Recount { ranges: vec![range()], periods: vec![8, 9] }),
        Verb::Missed(Missed { applied: vec![(key(1), id(3))] }),
        Verb::FetchEntries(FetchEntries { ranges: vec![range()], from: Some(entry_position()) }),
        Verb::GetRangeDeps(GetRangeDeps { list: listing(), keys: vec![key(2)] }),
        Verb::ReadRange(ReadRange {
            condition: None,
            list: listing(),
            ranges: vec![range()],
            keys: vec![key(2)],
            named: RangeDeps { deps: deps(), through: Some(key(2)) },
            body: txn().body,
        }),
        Verb::ReadResolved(ReadResolved {
            fetch: FetchEntries { ranges: vec![range()], from: Some(entry_position()) },
            until: entry_position(),
            tables: vec![TableId(64)],
            bytes: 9,
            close: Hlc(7),
        }),
        Verb::Split(Split {
            stable: Stable {
                kind: StableKind::Full,
                ballot: ballot(),
                execute_at: at(),
                deps: deps(),
                txn: Some(txn()),
                readers: [NodeId(1)].into_iter().collect(),
            },
            data: parts().data,
        }),
        Verb::HashEntries(hash_entries()),
        Verb::CompareEntries(CompareEntries { page: hash_entries(), until: Some(entry_position()), hashes: vec![5] }),
        Verb::InspectEntries(InspectEntries {
            fetch: hash_entries().fetch,
            until: entry_position(),
            before: Hlc(5),
            horizon: Hlc(6),
            bytes: 7,
        }),
        Verb::UseSnapshot(snapshots::request()),
        Verb::Withdraw(Withdraw { delegate: NodeId(2), after: id(20), end: Hlc(30) }),
        Verb::ListWithDeps(ListWithDeps(listing())),
    ]
}

fn listing() -> Box<ListKeys> {
    Box::new(ListKeys { range: range(), table: TableId(4), after: Some(key(1)), most: 100, index: None })
}

fn entry_position() -> EntryPosition {
    EntryPosition { key: key(1), name: Bytes::copy_of(b"name"), offset: 2 }
}

fn range() -> Range {
    Range { group: 3, start: None, end: Token(9) }
}

fn slice_report() -> SliceReport {
    SliceReport {
        keys: Participants::of_keys(vec![key(1)]),
        status: Status::Applied,
        promised: ballot(),
        accepted: Ballot::ZERO,
        durability: Durability::Majority,
        route: Some(route()),
        txn: Some(txn()),
        execute_at: Some(at()),
        deps_known: DepsKnown::Known,
        deps: deps(),
        outcome: Some(outcome()),
    }
}

fn recover_ok() -> RecoverOk {
    let latest =
        |known, set: &DepSet| LatestAt { known, ballot: ballot(), coordinated: set.clone(), local: DepSet::default() };
    let entries = deps().sets().iter().map(|(key, set)| (key.clone(), latest(DepsKnown::Committed, set))).collect();
    RecoverOk {
        status: Status::Committed,
        accepted: ballot(),
        execute_at: Some(at()),
        latest: LatestDeps::from_entries(entries),
        accepts_fast_path: true,
        coordinator_vote: false,
        superseding_rejects: true,
        wait: deps(),
        no_wait: vec![id(8)],
        coordinator_rejects: Deps::NONE,
        parts: None,
        outcome: None,
    }
}

fn reply_verbs() -> Vec<ReplyVerb> {
    let backlog = Backlog { count: 101, max_age: 5, sum_age: 9 };
    vec![
        ReplyVerb::PreAcceptOk(PreAcceptOk {
            witnessed_at: at(),
            rejected: true,
            soft_reject: Some(backlog),
            deps: deps(),
            deps_applied: true,
            ..PreAcceptOk::default()
        }),
        ReplyVerb::PreAcceptNack(PreAcceptNack { promised: ballot() }),
        ReplyVerb::AcceptReply(AcceptReply {
            outcome: AcceptOutcome::Superseded,
            promised: Some(ballot()),
            deps: deps(),
            committed_at: Some(at()),
        }),
        ReplyVerb::CommitReply(CommitReply { outcome: CommitOutcome::Insufficient, promised: ballot() }),
        ReplyVerb::StableReply(StableReply { outcome: CommitOutcome::Ok, promised: Ballot::ZERO }),
        ReplyVerb::ReadOk(ReadOk::of(vec![(key(1), Bytes::copy_of(b"row"))])),
        ReplyVerb::ApplyReply(ApplyReply { outcome: ApplyOutcome::Stored, race: true }),
        ReplyVerb::ReadSuperseded(ReadSuperseded {}),
        ReplyVerb::RecoverOk(recover_ok()),
        ReplyVerb::InvalidateReply(InvalidateReply {
            is_promised: true,
            promised: ballot(),
            status: Status::PreAccepted,
            accepted: Ballot::ZERO,
            accepts_fast_path: true,
            route: Some(route()),
            txn: Some(txn()),
        }),
        ReplyVerb::RecoverAwaitReply(RecoverAwaitReply {
            awaited: id(3),
            verdict: AwaitVerdict::Reject,
            covering: Participants::of_keys(vec![key(2)]),
        }),
        ReplyVerb::RecoverNack(RecoverNack { refusal: RecoverRefusal::Rejected, promised: ballot() }),
        ReplyVerb::CheckStatusReply(CheckStatusReply { is_coordinating: true, slices: vec![slice_report()] }),
        ReplyVerb::Unavailable(Unavailable { why: "clock".to_owned() }),
        ReplyVerb::EphemeralReadDeps(EphemeralReadDeps {
            deps: deps(),
            data: Some(vec![(key(1), Bytes::copy_of(b"row"))]),
            gc_before: None,
        }),
        ReplyVerb::KeysListed(KeysListed { keys: vec![key(1), key(2)], is_all: false }),
        ReplyVerb::Closed(Closed { bound: Hlc(6) }),
        ReplyVerb::Settled(Settled {
            open: Vec::new(),
            oldest: Vec::new(),
            gc_before: Hlc(4),
            periods: vec![Period { number: 2, open: 1, applied: 3, sum: u64::MAX, generation: Epoch(0) }],
            ahead: Vec::new(),
        }),
        ReplyVerb::Recounted(Recounted { applied: vec![(key(1), id(3))] }),
        ReplyVerb::EntriesFetched(EntriesFetched {
            pieces: vec![Piece::of(entry_position(), &Bytes::copy_of(b"value"), 2)],
            next: Some(entry_position()),
            gc_before: Hlc(3),
            latest: Hlc(9),
        }),
        ReplyVerb::RangeDeps(RangeDeps { deps: deps(), through: None }),
        ReplyVerb::RangeRead(RangeRead {
            parts: vec![
                RangePart::unread(key(1)),
                RangePart { last: key(2), data: Some(Bytes::copy_of(b"rows")), cost: 7 },
            ],
            through: Some(key(2)),
        }),
        ReplyVerb::ResolvedPage(ResolvedPage {
            entries: EntriesFetched::default(),
            resolved: Hlc(7),
            highest: Hlc(8),
            enforced: 3,
            gap_end: Hlc(2),
        }),
        ReplyVerb::SplitRead(SplitRead { data: parts().data, waiting: vec![key(2)] }),
        terse::early_read(),
        ReplyVerb::EntriesHashed(EntriesHashed { hashes: vec![(entry_position(), 5)], next: None }),
        ReplyVerb::EntriesCompared(EntriesCompared {
            missing: EntriesFetched::default(),
            found: Bytes::copy_of(&[1]),
            bytes: 9,
            share: 4,
            latest_below_floor: Hlc(6),
        }),
        ReplyVerb::EntriesInspected(EntriesInspected {
            page: EntriesHashed::default(),
            faults: [EntryFault::Undecodable, EntryFault::Unindexed(TableId(4))]
                .map(|fault| (entry_position(), fault))
                .into(),
            bytes: 5,
            gc_before: Hlc(6),
            latest: Hlc(7),
        }),
        ReplyVerb::SnapshotReply(snapshots::reply()),
        ReplyVerb::Withdrawn(Withdrawn { member: Some(id(21)) }),
        ReplyVerb::Objection(stamp::Objection::Repeated),
        ReplyVerb::ListedWithDeps(ListedWithDeps {
            listed: KeysListed { keys: vec![key(1)], is_all: true },
            deps: deps(),
        }),
    ]
}

fn hash_entries() -> HashEntries {
    HashEntries { fetch: FetchEntries { ranges: vec![range()], from: None }, floor: Hlc(7), seed: 8, bytes: 9 }
}

fn parts() -> bundle::Parts {
    bundle::Parts { data: vec![(key(1), Bytes::copy_of(b"row"))], applied: vec![key(1)] }
}

fn samples() -> Vec<Message> {
    let scopes = [Scope::Full(route()), Scope::Part(Participants::of_keys(vec![key(2)]))];
    let mut scopes = scopes.into_iter().cycle();
    // The pinned scopes alternate, and a retired kind stood before `FetchEntries`.
    let requests = verbs().into_iter().map(|verb| {
        let scope = scopes.nth(usize::from(matches!(verb, Verb::FetchEntries(_)))).unwrap();
        (verb, scope)
    });
    let requests = requests.map(|(verb, scope)| Message::Request(Request { txn_id: id(20), scope, verb }));
    let replies =
        reply_verbs().into_iter().map(|verb| Message::Reply(Reply { txn_id: id(20), ballot: ballot(), verb }));
    let inform = InformDurable { durability: Durability::Majority, ids: [id(1), id(2)].into() };
    requests.chain(replies).chain([Message::InformDurable(inform)]).chain(notices::samples()).collect()
}

fn encoded(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(message, &mut bytes);
    bytes
}

fn compact(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_compact(message, &mut bytes);
    bytes
}

/// The bytes on each line of a file in `golden`.
fn pins(golden: &str) -> Vec<Vec<u8>> {
    golden.lines().map(|line| hex::decode(line.split_once(' ').unwrap().1).unwrap()).collect()
}

fn encoded_diff(diff: &CommandDiff) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_diff(diff, &mut bytes);
    bytes
}

/// The samples that have had a compact form since its first version, with every request also on a full route.
fn compact_samples() -> Vec<Message> {
    let on_route = |message| match message {
        Message::Request(request) => Message::Request(Request { scope: Scope::Full(route()), ..request }),
        other => other,
    };
    let pinned = Vec::from_iter(
        pins(include_str!("golden/compact.txt")).into_iter().take(15).map(|bytes| decode(&bytes).unwrap()),
    );
    samples().into_iter().map(on_route).filter(|message| pinned.contains(message)).collect()
}

#[test]
fn compact_messages_come_back_equal() {
    assert_eq!(compact_samples().len(), 15);
    for message in compact_samples() {
        let (mut bytes, old) = (compact(&message), encoded(&message));
        assert!(bytes.len() < old.len() || !matches!(message, Message::Request(_)), "{message:?}");
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_err()), "{message:?}");
        assert_eq!(decode(&bytes), Ok(message));
        bytes.push(0);
        assert_eq!(decode(&bytes), Err(DecodeError::Trailing));
    }
}

#[test]
fn the_watermark_of_an_ephemeral_read_comes_back() {
    for data in [None, Some(vec![(key(1), Bytes::copy_of(b"row"))])] {
        let reply = |gc_before| {
            let verb = ReplyVerb::EphemeralReadDeps(EphemeralReadDeps { deps: deps(), data: data.clone(), gc_before });
            Message::Reply(Reply { txn_id: id(20), ballot: Ballot::ZERO, verb })
        };
        assert_eq!(decode(&compact(&reply(Some(Hlc(9))))), Ok(reply(Some(Hlc(9)))));
        assert_eq!(decode(&encoded(&reply(Some(Hlc(9))))), Ok(reply(Some(Hlc(9)))));
    }
}

#[test]
fn any_number_of_keys_and_dependencies_comes_back_equal() {
    for (keys, ids, version) in [(1, 0, 2), (8, 8, 2), (9, 1, 2), (200, 0, 2), (1, 65, 1), (200, 1, 1)] {
        let keys: Vec<Key> = (0..keys).map(key).collect();
        let deps = Deps::from_sets(keys.iter().map(|key| (key.clone(), DepSet::stable((1..=ids).map(id)))));
        let writes = keys.iter().map(|key| (key.clone(), vec![7; 300].into())).collect();
        let outcome = Arc::new(Outcome { writes, result: Blob::default() });
        let scope = Scope::Full(Route::of_keys(keys.clone(), &keys[0]));
        let diff = CommandDiff {
            scope: Some(scope.clone()),
            deps: Some((DepsKnown::Known, deps.clone())),
            outcome: Some(outcome.clone()),
            ..CommandDiff::default()
        };
        let verb = apply(Ballot::ZERO, id(21).as_timestamp(), deps, outcome);
        let message = Message::Request(Request { txn_id: id(20), scope, verb });
        assert_eq!(encoded_diff(&diff)[0], version);
        assert!(version == 1 || compact(&message)[1] == 4);
        assert_eq!(decode_diff(id(20), &encoded_diff(&diff)), Ok(diff));
        assert_eq!(decode(&compact(&message)), Ok(message));
    }
}

#[test]
fn the_compact_forms_keep_their_bytes() {
    let batch = CommandDiff { also_durable: Some(vec![id(1), id(2)]), ..CommandDiff::durable(Durability::Majority) };
    let split = CommandDiff { parts: Some(Arc::new(parts())), ..CommandDiff::default() };
    // Version 1 serves for a command with many dependencies.
    assert_eq!(released(&split)[1], 0x9c, "the parts are a twelfth field");
    let deltas = [("delta/full", full_diff(ballot(), Ballot::ZERO)), ("delta/durable", batch), ("delta/parts", split)];
    assert!(deltas.iter().all(|(_, diff)| decode_diff(id(20), &encoded_diff(diff)).as_ref() == Ok(diff)));
    let pinned = pins(include_str!("golden/compact.txt"));
    assert!(compact_samples().into_iter().zip(&pinned).all(|(message, bytes)| decode(bytes) == Ok(message)));
    assert_eq!(deltas.map(|(_, diff)| encoded_diff(&diff)), pinned[compact_samples().len()..]);
}

#[test]
fn every_kind_has_a_sample() {
    let kinds = |all: &[(u8, &str)]| all.iter().map(|(kind, _)| *kind).collect::<Vec<_>>();
    assert_eq!(verbs().iter().map(Verb::kind).collect::<Vec<_>>(), kinds(Verb::KINDS));
    assert_eq!(reply_verbs().iter().map(ReplyVerb::kind).collect::<Vec<_>>(), kinds(ReplyVerb::KINDS));
}

#[test]
fn every_message_comes_back_equal() {
    for message in samples() {
        assert_eq!(decode(&encoded(&message)), Ok(message));
    }
}

#[test]
fn a_byte_too_many_or_too_few_is_refused() {
    for message in samples() {
        let mut bytes = encoded(&message);
        bytes.push(0);
        assert_eq!(decode(&bytes), Err(DecodeError::Trailing), "{message:?}");
        bytes.truncate(bytes.len() - 2);
        assert!(decode(&bytes).is_err(), "{message:?}");
    }
}

#[test]
fn another_version_is_named() {
    let mut bytes = encoded(&samples()[0]);
    bytes[1] = 9;
    assert_eq!(decode(&bytes), Err(DecodeError::UnknownVersion(9)));
    assert_eq!(decode_diff(id(20), &[9, 0x90]), Err(DecodeError::UnknownVersion(9)));
}

fn full_diff(promised: Ballot, accepted: Ballot) -> CommandDiff {
    CommandDiff {
        status: Some(Status::AcceptedSlow),
        promised: Some(promised),
        accepted: Some(accepted),
        scope: Some(Scope::Full(route())),
        txn: Some(txn()),
        execute_at: Some(at()),
        rejected: Some(true),
        privileged_vote: Some(false),
        deps: Some((DepsKnown::Proposed, deps())),
        outcome: Some(outcome()),
        durability: Some(Durability::Majority),
        ..CommandDiff::default()
    }
}

#[test]
fn every_field_of_a_delta_survives_a_save_and_load() {
    for (promised, accepted) in [(ballot(), Ballot::ZERO), (ballot(), ballot())] {
        let diff = full_diff(promised, accepted);
        let mut bytes = Vec::new();
        encode_diff(&diff, &mut bytes);
        assert_eq!(decode_diff(id(20), &bytes), Ok(diff));
    }
}

#[test]
fn the_fold_of_the_whole_state_is_the_state() {
    let mut command = Command::default();
    let pre_accepted = CommandDiff {
        status: Some(Status::PreAccepted),
        scope: Some(Scope::Full(route())),
        txn: Some(txn()),
        execute_at: Some(at()),
        ..CommandDiff::default()
    };
    command.fold(&pre_accepted);
    command.fold(&CommandDiff { promised: Some(ballot()), ..CommandDiff::default() });
    command.fold(&CommandDiff {
        status: Some(Status::Stable),
        deps: Some((DepsKnown::Known, deps())),
        ..CommandDiff::default()
    });
    let mut again = Command::default();
    again.fold(&command.to_diff());
    assert_eq!(again, command);
}

/// Version 1 of a delta, which must still be read.
fn released(diff: &CommandDiff) -> Vec<u8> {
    let bytes = [vec![1], rmp_serde::to_vec(diff).expect("a delta")].concat();
    assert_eq!(decode_diff(id(20), &bytes).as_ref(), Ok(diff));
    bytes
}

/// A new kind adds a line to the golden file. Existing lines are released formats and never change.
#[test]
fn every_message_kind_and_delta_status_keeps_its_released_bytes() {
    let mut lines: Vec<String> =
        samples().iter().map(|message| format!("{} {}", message.name(), hex::encode(encoded(message)))).collect();
    let deltas = Status::ALL
        .iter()
        .map(|status| (format!("{status:?}"), CommandDiff { status: Some(*status), ..CommandDiff::default() }));
    let watermark = CommandDiff {
        scope: Some(Scope::Full(Route::of_ranges(&[range()]))),
        execute_at: Some(at()),
        ..CommandDiff::default()
    };
    for (name, diff) in deltas.chain([("full".into(), full_diff(ballot(), Ballot::ZERO)), ("ranges".into(), watermark)])
    {
        lines.push(format!("delta/{name} {}", hex::encode(released(&diff))));
    }
    // No release since 0.2.0 serves these two kinds, and no journal holds a message.
    let is_retired = |line: &&str| line.starts_with("FetchRows ") || line.starts_with("RowsFetched ");
    let golden = Vec::from_iter(include_str!("golden/kinds.txt").lines().filter(|line| !is_retired(line)));
    let unpinned: Vec<&str> = lines.iter().map(String::as_str).filter(|line| !golden.contains(line)).collect();
    assert!(unpinned.is_empty(), "not in golden/kinds.txt:\n{}", unpinned.join("\n"));
    assert_eq!(lines.len(), golden.len(), "a pinned kind has no sample");
}

#[test]
fn an_index_lookup_follows_the_released_fields_of_a_listing() {
    let [definition, start] = [&[1, 2][..], &[3]].map(Bytes::copy_of);
    let index = Some(IndexLookup { id: TableId(5), definition, start, end: None });
    let verb = Verb::ListKeys(ListKeys { range: range(), table: TableId(4), after: None, most: 100, index });
    let message = Message::Request(Request { txn_id: id(20), scope: Scope::nowhere(), verb });
    assert!(
        hex::encode(compact(&message)).ends_with("04c0649405c4020102c40103c0"),
        "{}",
        hex::encode(compact(&message))
    );
    assert_eq!(decode(&compact(&message)).ok(), Some(message));
}

#[test]
fn golden_bytes() {
    let request = Request {
        txn_id: id(1),
        scope: Scope::Full(Route::of_keys(vec![key(1)], &key(1))),
        verb: Verb::NotAccept(NotAccept { ballot: ballot() }),
    };
    let golden = include_str!("golden/not_accept.hex").trim();
    assert_eq!(hex::encode(encoded(&Message::Request(request))), golden);
    let diff = CommandDiff {
        status: Some(Status::Committed),
        deps: Some((DepsKnown::Committed, deps())),
        ..CommandDiff::default()
    };
    assert_eq!(hex::encode(released(&diff)), include_str!("golden/committed_diff.hex").trim());
}

proptest! {
    #[test]
    fn garbage_is_refused_and_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200), kind in 0u8..80, version in 1u8..=2) {
        let mut framed = vec![kind, version];
        framed.extend_from_slice(&bytes);
        let _ = decode(&framed);
        let _ = decode_diff(id(20), &framed[1..]);
    }

    #[test]
    fn a_flipped_byte_never_panics(at in 0usize..400, flip in 1u8.., sample in 0usize..128) {
        let samples: Vec<_> = samples().iter().map(encoded).chain(compact_samples().iter().map(compact)).collect();
        let mut bytes = samples[sample % samples.len()].clone();
        let at = at % bytes.len();
        bytes[at] ^= flip;
        if let Ok(message) = decode(&bytes) {
            let again = encoded(&message);
            prop_assert_eq!(decode(&again), Ok(message));
        }
    }
}

#[test]
fn the_time_of_an_overtaken_read_comes_back() {
    let reply = |moved_to| {
        let verb = ReplyVerb::ReadOk(ReadOk { data: Vec::new(), moved_to });
        Message::Reply(Reply { txn_id: id(1), ballot: ballot(), verb })
    };
    let moved = compact(&reply(Some(Hlc(9))));
    assert!(moved.ends_with(&[0x92, 0x90, 9]), "{moved:x?}");
    assert_eq!(decode(&moved), Ok(reply(Some(Hlc(9)))));
}
