//! The forms of cluster version 4: packed keys and dependencies, and outcomes that refer to their bodies.

use super::*;
use protocol::codec::encode_diff_compact;

fn stored(diff: &CommandDiff, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_diff_compact(id(20), diff, body, &mut bytes);
    bytes
}

/// The delta with the outcome of these writes.
fn writing(writes: &[&[u8]]) -> CommandDiff {
    let writes = (0..).zip(writes).map(|(nth, write)| (key(nth), Bytes::copy_of(write))).collect();
    CommandDiff { outcome: Some(Arc::new(Outcome { writes, result: Blob::default() })), ..CommandDiff::default() }
}

fn outcome_after(body: &[u8], diff: &CommandDiff) -> Option<Arc<Outcome>> {
    let mut command = Command::default();
    let txn = Some(Txn { body: Blob { bytes: Bytes::copy_of(body), ..Blob::default() } });
    command.fold(&CommandDiff { txn, ..CommandDiff::default() });
    command.fold(diff);
    command.outcome().cloned()
}

#[test]
fn the_packed_forms_are_still_read() {
    let pinned = pins(include_str!("../golden/packed.txt"));
    let [messages @ .., full, excerpted] = &pinned[..] else { panic!("too few pins") };
    assert!(messages.iter().map(|bytes| decode(bytes).unwrap()).eq(compact_samples()));
    assert_eq!(decode_diff(id(20), full), Ok(full_diff(ballot(), Ballot::ZERO)));
    let value = Vec::from_iter((0..300u16).flat_map(u16::to_be_bytes));
    let written = writing(&[&[b"head", &value[2..], b"tail"].concat()]);
    assert_eq!(outcome_after(&value, &decode_diff(id(20), excerpted).unwrap()), written.outcome);
}

#[test]
fn large_values_are_journalled_once_in_any_order() {
    let noise = |seed: u32| {
        Vec::from_iter((0..12_500u32).flat_map(|nth| murmur3(&(seed << 16 | nth).to_be_bytes()).to_be_bytes()))
    };
    let [first, second, computed] = [1, 2, 3].map(noise);
    let same = vec![b'x'; 100_000];
    let body = [&b"plan"[..], &first, b"-", &second, b"-", &same, b"end"].concat();
    let diff = writing(&[
        &[&b"row"[..], &second, b"cell", &first].concat(),
        b"small",
        &[b"row", &same[..]].concat(),
        &computed,
    ]);
    let bytes = stored(&diff, &body);
    assert!(bytes.len() < computed.len() + 400, "{}", bytes.len());
    let decoded = decode_diff(id(20), &bytes).unwrap();
    assert_eq!(outcome_after(&body, &decoded), diff.outcome);

    let shuffled = Vec::from_iter((0..100).map(|nth| &first[nth * 37 % 100 * 1000..][..1000]));
    assert!(stored(&writing(&shuffled), &first).len() < 5000);

    let mut left_over = Command::default();
    left_over.fold(&decoded);
    assert_eq!(left_over.outcome(), None, "without its body, a shortened outcome is not taken for the whole");
}

#[test]
fn an_apply_without_its_values_is_pinned_and_needs_the_whole_body() {
    let body = Vec::from_iter(0..=255u8);
    let whole = writing(&[&body[16..]]).outcome.unwrap();
    let (shortened, excerpts) = excerpt::shorten_outcome(&whole, &body, 64).unwrap();
    let omitted = Some(excerpt::Omitted::new(excerpts));
    let outcome = Arc::new(shortened);
    let verb = Verb::Apply(Apply { ballot: Ballot::ZERO, execute_at: at(), deps: deps(), outcome, txn: None, omitted });
    let message = Message::Request(Request { txn_id: id(20), scope: Scope::Full(route()), verb });
    // A message with very many dependencies has the second form.
    for (bytes, end) in
        [(compact(&message), "0101000000000000000000000010000000f0"), (encoded(&message), "9194000010ccf0")]
    {
        assert!(hex::encode(&bytes).ends_with(end), "{}", hex::encode(&bytes));
        for (known, expected) in [(&body[..], Some(&whole)), (&body[..255], None)] {
            let Ok(Message::Request(Request { verb: Verb::Apply(apply), .. })) = decode(&bytes) else {
                panic!("not an Apply")
            };
            assert_eq!(apply.outcome_bytes(), whole.len_bytes());
            assert_eq!(apply.omitted.unwrap().restore(&apply.outcome, known).as_ref(), expected);
        }
    }
}

proptest! {
    #[test]
    fn any_outcome_comes_back_from_its_excerpts(
        body in prop::collection::vec(0..3u8, 0..60),
        writes in prop::collection::vec(prop::collection::vec(0..3u8, 0..60), 0..4),
        length_min in 1..16usize,
    ) {
        let diff = writing(&Vec::from_iter(writes.iter().map(Vec::as_slice)));
        let shortened = excerpt::shorten(&diff, &body, length_min);
        prop_assert_eq!(outcome_after(&body, shortened.as_ref().unwrap_or(&diff)), diff.outcome);
    }
}

#[test]
fn packed_keys_and_dependencies_of_any_number_and_kind_come_back_equal() {
    for count in [1, 9, 64, 254, 255, 300u32] {
        let key = |nth: u32| match nth % 7 {
            5 => Key::with_token(3, Token(nth.into()), TableId(7), b"own token"),
            6 => Key::new(3 + (nth % 2) as u8, TableId(8), &nth.to_be_bytes()),
            _ => Key::new(3, TableId(7), &nth.to_be_bytes()),
        };
        let dep = |nth: u32| {
            let hlc = Hlc(u64::from(nth % 4) << 30);
            let id = TxnId::new(Epoch(1 + u64::from(nth % 11 / 10)), hlc, NodeId(nth), TxnShape::default());
            DepSet::from_entries(vec![Dep { id, unstable: nth % 2 == 1 }])
        };
        let deps = Deps::from_sets((0..count).map(|nth| (key(nth), dep(nth))));
        // The writes are out of order, and some of their keys are not in the route.
        let writes = (0..count + 9).step_by(2).map(|nth| (key(nth), Bytes::default())).collect();
        let outcome = Arc::new(Outcome { writes, result: Blob::default() });
        let scope = Scope::Full(Route::of_keys((0..count).map(key).collect(), &key(0)));
        let verb =
            Verb::Apply(Apply { ballot: Ballot::ZERO, execute_at: at(), deps, outcome, txn: None, omitted: None });
        let message = Message::Request(Request { txn_id: id(20), scope, verb });
        assert!(compact(&message)[1] == 4 && compact(&message).len() < encoded(&message).len());
        assert_eq!(decode(&compact(&message)), Ok(message));
    }
}
