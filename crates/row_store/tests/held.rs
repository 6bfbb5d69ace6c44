//! The pieces of a large value that changes while it is sent.

use crate::toy::{NEVER, Toy, at, key, name, put, rows};
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, ReplyVerb};
use protocol::{Hlc, Micros, NodeId, Range, Requester, RowAnswer, RowQuery, Ticket, Token, TxnId};
use row_store::{HeldBudget, MemoryFiles, Rows, RowsConfig, Started};
use std::sync::Arc;

const PIECE: usize = 1 << 20;

/// Fills a row of three pieces with `version`.
fn write(rows: &mut Rows, version: u8) {
    rows.apply(at(version.into()), &[(key(0, 0), put(1, NEVER, &vec![version; 2 * PIECE]))]).unwrap();
}

fn piece(nth: usize) -> EntryPosition {
    EntryPosition { key: key(0, 0), name: name(1), offset: (nth * PIECE) as u64 }
}

fn start(rows: &mut Rows, receiver: NodeId, from: EntryPosition) -> Started {
    let requester = Requester { node: receiver, ticket: Ticket(0), txn_id: TxnId::NONE };
    let fetch = FetchEntries { ranges: vec![Range::whole(3)], from: Some(from) };
    let query = RowQuery::Fetch { requester, fetch, gc_before: Hlc(7), latest: Hlc(8), horizon: Hlc(0) };
    rows.start(query, || Arc::new(MemoryFiles::default()))
}

fn fetch(rows: &mut Rows, receiver: NodeId, from: EntryPosition) -> EntriesFetched {
    let answer = match start(rows, receiver, from) {
        Started::Answered(answer) => answer,
        Started::Job(job) => rows.finish(job.run()).unwrap(),
    };
    let RowAnswer::Reply { verb: ReplyVerb::EntriesFetched(page), .. } = answer else { panic!("not a page") };
    assert_eq!((page.gc_before, page.latest), (Hlc(7), Hlc(8)));
    page
}

fn version_of(rows: &mut Rows, receiver: NodeId, nth: usize) -> u8 {
    *fetch(rows, receiver, piece(nth)).pieces[0].bytes.last().unwrap()
}

#[test]
fn each_receiver_gets_the_version_of_its_first_piece() {
    let mut rows = rows(0);
    write(&mut rows, 1);
    let Started::Job(late) = start(&mut rows, NodeId(2), piece(1)) else { panic!("nothing is held") };
    for (receiver, version) in [(2, 2), (3, 3), (2, 4)] {
        write(&mut rows, version);
        assert_eq!(version_of(&mut rows, NodeId(receiver), 0), version);
    }
    rows.finish(late.run()).unwrap();
    write(&mut rows, 5);
    // The reply with the last piece may be lost.
    for nth in [1, 2, 2] {
        assert_eq!([2, 3].map(|receiver| version_of(&mut rows, NodeId(receiver), nth)), [4, 3]);
    }
}

#[test]
fn values_above_the_budget_take_turns() {
    let budget = Arc::new(HeldBudget::new(PIECE));
    let mut stores = [(); 2].map(|()| rows(0).holding_within(Arc::clone(&budget)));
    let holds = |rows: &mut Rows| {
        write(rows, 1);
        fetch(rows, NodeId(2), piece(0));
        matches!(start(rows, NodeId(2), piece(1)), Started::Answered(_))
    };
    assert_eq!(stores.each_mut().map(holds), [true, false]);
    assert_eq!(version_of(&mut stores[1], NodeId(2), 2), 1);
    let after = fetch(&mut stores[0], NodeId(2), piece(2)).next.unwrap();
    assert!(fetch(&mut stores[0], NodeId(2), after).pieces.is_empty());
    assert!(holds(&mut stores[1]));
}

#[test]
fn a_value_expires_two_minutes_after_its_last_request() {
    let mut rows = rows(0);
    write(&mut rows, 1);
    fetch(&mut rows, NodeId(2), piece(0));
    write(&mut rows, 2);
    for (from, until, version) in [(0, 119, 1), (120, 239, 1), (240, 360, 2)] {
        rows.expire_held(Micros::from_secs(from));
        rows.expire_held(Micros::from_secs(until));
        assert_eq!(version_of(&mut rows, NodeId(2), 1), version);
    }
}

#[test]
fn another_store_reads_nothing_for_a_piece_and_loses_no_row() {
    let mut owner = rows(0);
    write(&mut owner, 1);
    let tokens = Token(1)..=Token(i64::MAX);
    let mut other = Rows::new(RowsConfig { format: Arc::new(Toy), semantics: Arc::new(Toy), tokens, cache_bytes: 0 });
    other.apply(at(1), &[(key(0, 9), put(1, NEVER, b"small"))]).unwrap();
    assert!(matches!(start(&mut other, NodeId(2), piece(1)), Started::Answered(_)));
    let mut next = Some(piece(0));
    let mut positions = Vec::new();
    while let Some(from) = next {
        let page = fetch(&mut owner, NodeId(2), from.clone()).join(fetch(&mut other, NodeId(2), from));
        positions.extend(page.pieces.into_iter().map(|piece| piece.at));
        next = page.next;
    }
    assert_eq!(positions, [piece(0), piece(1), piece(2), EntryPosition { key: key(0, 9), ..piece(0) }]);
}
