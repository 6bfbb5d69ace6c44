//! The work and memory of a query, as counts.

use crate::toy::{NEVER, Toy, at, key, put, select};
use protocol::message::{IndexLookup, KeysListed, ListKeys, ReadOk, ReplyVerb};
use protocol::{
    Bytes, Entry, Hlc, Indexer, Key, NodeId, Range, ReadId, Requester, RowAnswer, RowFormat, RowQuery, TableId, Ticket,
    Timestamp, Token, TxnId, UnknownFormat,
};
use row_store::{MemoryFiles, Rows, RowsConfig, Started};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// [`Toy`], counting the entries whose terms are computed.
struct Counting(Arc<AtomicUsize>);

impl RowFormat for Counting {
    fn indexer(&self, definition: &[u8]) -> Option<Indexer> {
        let calls = Arc::clone(&self.0);
        let indexer = Toy.indexer(definition)?;
        Some(Box::new(move |key, name, value| {
            calls.fetch_add(1, Ordering::Relaxed);
            indexer(key, name, value)
        }))
    }

    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Toy.entries(table, at, write)
    }

    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Toy.split(table, partition)
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        Toy.merge(table, name, one, other)
    }
}

fn answer(rows: &mut Rows, query: RowQuery) -> RowAnswer {
    match rows.start(query, || Arc::new(MemoryFiles::default())) {
        Started::Answered(answer) => answer,
        Started::Job(job) => rows.finish(job.run()).unwrap(),
    }
}

fn look_up(rows: &mut Rows, term: u8) -> Vec<Key> {
    let start = Bytes::copy_of(&[term]);
    let index = IndexLookup {
        id: TableId(9),
        definition: Bytes::copy_of(&[200]),
        start,
        end: Some(Bytes::copy_of(&[term, 0])),
    };
    let range = Range { group: 3, start: None, end: Token(i64::MAX) };
    let list = ListKeys { range, table: TableId(0), after: None, most: 10, index: Some(index) };
    let requester = Requester { node: NodeId(2), ticket: Ticket(0), txn_id: TxnId::NONE };
    match answer(rows, RowQuery::List { requester, list, known: KeysListed { keys: Vec::new(), is_all: true } }) {
        RowAnswer::Reply { verb: ReplyVerb::KeysListed(listed), .. } => listed.keys,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_lookup_tests_one_entry_of_each_matching_partition_in_the_buffers() {
    let calls = Arc::new(AtomicUsize::new(0));
    let format = Arc::new(Counting(Arc::clone(&calls)));
    let tokens = Token(i64::MIN)..=Token(i64::MAX);
    let mut rows = Rows::new(RowsConfig { format, semantics: Arc::new(Toy), tokens, cache_bytes: 0 });
    let fill = |rows: &mut Rows, time: u64| {
        for number in 0..100 {
            for row in 0..100 {
                rows.apply(at(time), &[(key(0, number), put(row, NEVER, &[number]))]).unwrap();
            }
        }
    };
    let tested = |rows: &mut Rows| {
        calls.store(0, Ordering::Relaxed);
        assert_eq!(look_up(rows, 7), [key(0, 7)]);
        calls.load(Ordering::Relaxed)
    };
    fill(&mut rows, 1);
    let memory = rows.usage().active_bytes;
    assert_eq!([tested(&mut rows), tested(&mut rows)], [10_001, 1]);
    assert!(rows.usage().active_bytes > memory, "the terms count as memory of the buffer");

    rows.seal(1);
    fill(&mut rows, 2);
    assert_eq!(tested(&mut rows), 2, "the next buffer keeps the index from its start");
    rows.release(Hlc(0));
    for row in 0..100 {
        rows.apply(at(3), &[(key(0, 7), put(row, NEVER, &[8]))]).unwrap();
    }
    assert_eq!((look_up(&mut rows, 7), look_up(&mut rows, 8)), (Vec::new(), vec![key(0, 7), key(0, 8)]));
}

#[test]
fn a_read_of_many_large_partitions_ends_once_it_exceeds_the_limit() {
    const SIZE: usize = 100_000;
    let mut rows = crate::toy::rows(256 << 20);
    let keys: Vec<Key> = (0..=255).map(|number| key(0, number)).collect();
    for key in &keys {
        rows.apply(at(1), &[(key.clone(), put(0, NEVER, &vec![1; SIZE]))]).unwrap();
    }
    // The second read finds the first partitions in the cache.
    for round in 0..2 {
        let id = ReadId { txn_id: TxnId::NONE, serial: 0 };
        let query = RowQuery::Read { id, body: select(0, 1, false, 1), at: at(2), keys: keys.clone().into() };
        let RowAnswer::Data { data, .. } = answer(&mut rows, query) else { panic!("no data") };
        let bytes: usize = data.iter().map(|(_, bytes)| bytes.len()).sum();
        assert!(data.len() == keys.len() && (1..=SIZE + 4).contains(&(bytes - ReadOk::BYTES_MAX)), "{bytes}");
        assert_eq!(rows.usage().hits > 0, round == 1);
    }
}
