//! The work and memory of a query, as counts.

use crate::toy::{
    MANY_TERMS, NEVER, Toy, at, delete, delete_range, key, lookup, name, put, query, select, select_range, select_term,
};
use protocol::message::{KeysListed, ListKeys, ReadOk, ReplyVerb};
use protocol::{
    Bytes, Entry, Hlc, Indexer, Key, NodeId, Range, ReadId, Requester, RowAnswer, RowFormat, RowQuery, Span, TableId,
    Ticket, Timestamp, Token, TxnId, UnknownFormat,
};
use row_store::{
    Change, Checkpoint, Error, Flush, MemoryFiles, Rows, RowsConfig, Run, Scan, Snapshot, Spill, Started, Summary,
    Sweeper, build_indexes,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// [`Toy`], counting the entries whose terms are computed, and the bytes of the headers that are merged.
struct Counting(Arc<AtomicUsize>);

impl RowFormat for Counting {
    fn horizon_may_fall(&self) -> bool {
        true
    }

    fn indexer(&self, definition: &[u8]) -> Option<Indexer> {
        let calls = Arc::clone(&self.0);
        let indexer = Toy.indexer(definition)?;
        Some(Box::new(move |key, name, value, most| {
            calls.fetch_add(1, Ordering::Relaxed);
            indexer(key, name, value, most)
        }))
    }

    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Toy.entries(table, at, write)
    }

    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Toy.split(table, partition)
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        if name.is_empty() {
            self.0.fetch_add(one.len() + other.len(), Ordering::Relaxed);
        }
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
    let index = lookup(term);
    let range = Range { group: 3, start: None, end: Token(i64::MAX) };
    let list = ListKeys { range, table: TableId(0), after: None, most: 10, index: Some(index) };
    let requester = Requester { node: NodeId(2), ticket: Ticket(0), txn_id: TxnId::NONE };
    match answer(
        rows,
        RowQuery::List { requester, list, known: KeysListed { keys: Vec::new(), is_all: true }, names_deps: false },
    ) {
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

#[test]
fn a_bulk_read_uses_the_cache_but_adds_nothing_to_it() {
    let mut rows = crate::toy::rows(1 << 20);
    let keys = [key(0, 1), key(0, 2)];
    for key in &keys {
        rows.apply(at(1), &[(key.clone(), put(0, NEVER, b"row"))]).unwrap();
    }
    let read = |rows: &mut Rows, kind, key| {
        let body = protocol::Blob { kind, ..select(0, u32::MAX, false, 9) };
        let RowAnswer::Data { data, .. } = answer(rows, query(body, key, 2)) else { panic!("no data") };
        assert!(data[0].1.ends_with(b"row"));
    };
    read(&mut rows, 1, &keys[0]);
    for key in &keys {
        read(&mut rows, 2, key);
    }
    assert_eq!((rows.usage().cached_partitions, rows.usage().hits), (1, 1));
}

#[test]
fn small_changes_to_a_large_entry_cost_in_proportion_to_their_number() {
    let merged_bytes = |count: u32| {
        let merged = Arc::new(AtomicUsize::new(0));
        let format = Arc::new(Counting(Arc::clone(&merged)));
        let tokens = Token(i64::MIN)..=Token(i64::MAX);
        let mut rows = Rows::new(RowsConfig { format, semantics: Arc::new(Toy), tokens, cache_bytes: 0 });
        for row in 0..count {
            rows.apply(at(row.into()), &[(key(0, 1), delete_range(row, row + 1))]).unwrap();
        }
        let bytes = merged.load(Ordering::Relaxed);
        let partition = rows.partition(&MemoryFiles::default(), &key(0, 1)).unwrap();
        assert_eq!(partition.0[protocol::HEADER].len(), 16 * count as usize);
        bytes
    };
    assert!(merged_bytes(20_000) <= 12 * merged_bytes(2000));
}

#[test]
fn a_large_row_leaves_the_cache_only_if_it_is_edited_without_reads() {
    let mut rows = crate::toy::rows(1 << 20);
    rows.apply(at(1000), &[(key(0, 1), put(0, NEVER, &[1; 50_000]))]).unwrap();
    let mut misses_after = |edits: u64| {
        for time in 0..edits {
            rows.apply(at(time), &[(key(0, 1), put(0, NEVER, &[2]))]).unwrap();
        }
        answer(&mut rows, query(select(0, 1, false, 1), &key(0, 1), 2000));
        rows.usage().misses
    };
    assert_eq!([0, 10, 10, 10, 20].map(&mut misses_after), [1, 1, 1, 1, 2]);
}

#[test]
fn one_read_caches_a_row_of_megabytes() {
    let mut rows = crate::toy::rows(64 << 20);
    rows.apply(at(1), &[(key(0, 1), put(0, NEVER, &vec![1; 6 << 20]))]).unwrap();
    for _ in 0..3 {
        answer(&mut rows, query(select(0, 1, false, 1), &key(0, 1), 2));
    }
    assert_eq!(rows.usage().misses, 1);
}

/// Counts the stored keys that are read.
struct CountedFiles(MemoryFiles, AtomicUsize);

impl Snapshot for CountedFiles {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.get(key)
    }

    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_> {
        Box::new(self.0.scan(span, backwards).inspect(|_| {
            self.1.fetch_add(1, Ordering::Relaxed);
        }))
    }

    fn checkpoint(&self) -> u64 {
        self.0.checkpoint()
    }
}

/// Files with the index of [`lookup`], and a first checkpoint of `count` rows with the term 0 that is not flushed yet.
fn indexed(rows: &mut Rows, count: u32) -> (MemoryFiles, Checkpoint) {
    let mut files = MemoryFiles::default();
    let wanted = [(lookup(0).id, TableId(0), lookup(0).definition)];
    files.write(build_indexes(&Toy, &files, Summary::default(), &wanted, usize::MAX).unwrap().unwrap());
    for row in 0..count {
        rows.apply(at(1), &[(key(0, 1), put(row, NEVER, &[if row % 2000 == 500 { 7 } else { 0 }]))]).unwrap();
    }
    (files, Checkpoint { number: 1, buffers: vec![rows.seal(1)], ..Checkpoint::default() })
}

#[test]
fn a_read_by_term_finds_the_rows_of_every_layer_without_going_through_the_partition() {
    let mut rows = crate::toy::rows(0);
    let (mut files, checkpoint) = indexed(&mut rows, 10_000);
    files.flush(&Toy, &checkpoint).unwrap();
    rows.release(Hlc(0));
    let write = |rows: &mut Rows, time, write| rows.apply(at(time), &[(key(0, 1), write)]).unwrap();
    write(&mut rows, 2, put(3000, NEVER, &[7]));
    write(&mut rows, 2, delete(2500));
    rows.seal(2);
    write(&mut rows, 3, put(5000, NEVER, &[7]));
    write(&mut rows, 3, put(4500, NEVER, &[8]));
    write(&mut rows, 3, put(6500, NEVER, &[7]));

    let files = Arc::new(CountedFiles(files, AtomicUsize::new(0)));
    let mut expected = [500, 3000, 5000, 6500, 8500].map(|row| [&name(row)[..], &[7]].concat());
    for backwards in [false, true] {
        for (body, keys_max) in [(select_term(7, backwards), 150), (select_range(backwards), 220)] {
            let read = query(body, &key(0, 1), 4);
            let Started::Job(job) = rows.start(read, || Arc::clone(&files) as _) else { panic!("nothing is cached") };
            let Ok(RowAnswer::Data { data, .. }) = rows.finish(job.run()) else { panic!("no data") };
            assert_eq!(*data[0].1, expected.concat());
            assert!(files.1.swap(0, Ordering::Relaxed) < keys_max);
        }
        expected.reverse();
    }
}

#[test]
fn a_read_by_a_common_term_scans_the_partition() {
    let mut rows = crate::toy::rows(0);
    let (mut files, checkpoint) = indexed(&mut rows, 10_000);
    files.flush(&Toy, &checkpoint).unwrap();
    rows.release(Hlc(0));
    let files = Arc::new(CountedFiles(files, AtomicUsize::new(0)));
    for backwards in [false, true] {
        let read = query(select_term(0, backwards), &key(0, 1), 4);
        let Started::Job(job) = rows.start(read, || Arc::clone(&files) as _) else { panic!("nothing is cached") };
        let Ok(RowAnswer::Data { data, .. }) = rows.finish(job.run()) else { panic!("no data") };
        assert_eq!(data[0].1.len(), 9995 * (name(0).len() + 1));
        // The index would add one key for each row.
        assert!(files.1.swap(0, Ordering::Relaxed) < 11_000);
    }
}

/// Keeps the runs in memory, and notes the longest.
struct LongestRun(Cell<usize>);

impl Spill for LongestRun {
    fn memory_max(&self) -> usize {
        10_000
    }

    fn store(&self, changes: BTreeMap<Bytes, Option<Bytes>>) -> Result<Run<'static>, Error> {
        self.0.set(self.0.get().max(changes.len()));
        Ok(Box::new(changes.into_iter().map(Ok)))
    }
}

#[test]
fn a_checkpoint_holds_few_index_keys_at_a_time_and_writes_the_same_changes() {
    let (files, checkpoint) = indexed(&mut crate::toy::rows(0), 10_000);
    let flush = || Flush::new(&Toy, &files, Summary::read(&files).unwrap(), &checkpoint);
    let spill = LongestRun(Cell::new(0));
    let whole: Vec<Change> = flush().map(Result::unwrap).collect();
    assert!(flush().spilling_to(&spill).map(Result::unwrap).eq(whole));
    assert!((1..160).contains(&spill.0.get()), "{}", spill.0.get());
}

/// An empty tree that notes the last span that was scanned.
#[derive(Default)]
struct LastScan(Mutex<Span>);

impl Snapshot for LastScan {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(None)
    }

    fn scan(&self, span: &Span, _: bool) -> Scan<'_> {
        self.0.lock().unwrap().clone_from(span);
        Box::new(std::iter::empty())
    }

    fn checkpoint(&self) -> u64 {
        0
    }
}

/// A scan that finds nothing may still have stepped over any number of tombstones.
#[test]
fn an_idle_sweeper_scans_no_key_twice_unless_the_horizon_has_fallen() {
    let format = Counting(Arc::default());
    let scanned = |sweeper: &mut Sweeper, horizon| {
        let files = LastScan::default();
        let summary = Summary { horizon: Hlc(horizon), ..Summary::default() };
        assert_eq!(sweeper.step(&format, &files, summary, 1).unwrap(), None);
        files.0.into_inner().unwrap()
    };
    let mut sweeper = Sweeper::default();
    let first = scanned(&mut sweeper, 10);
    assert!(scanned(&mut sweeper, 10).is_empty());
    assert_eq!(Some(scanned(&mut sweeper, 20).start), first.end);
    sweeper.on_flush(&format, &Checkpoint { horizon: Hlc(5), ..Checkpoint::default() });
    assert_eq!(scanned(&mut sweeper, 30).start, first.start);
}

#[test]
fn an_entry_with_too_many_terms_has_one_index_key_and_is_found_in_every_layer() {
    // Each term would repeat this key.
    let long = Key::with_token(3, Token(1), TableId(0), &[1; 6600]);
    let check = |rows: &mut Rows, files: &MemoryFiles, payload: &[u8]| {
        let mut answer = |query| match rows.start(query, || Arc::new(files.clone())) {
            Started::Answered(answer) => answer,
            Started::Job(job) => rows.finish(job.run()).unwrap(),
        };
        for end in [lookup(7).end, Some(Bytes::copy_of(&[9]))] {
            let index = Some(protocol::message::IndexLookup { end, ..lookup(7) });
            let range = Range { group: 3, start: None, end: Token(i64::MAX) };
            let list = ListKeys { range, table: TableId(0), after: None, most: 10, index };
            let requester = Requester { node: NodeId(2), ticket: Ticket(0), txn_id: TxnId::NONE };
            let listed = answer(RowQuery::List {
                requester,
                list,
                known: KeysListed { keys: Vec::new(), is_all: true },
                names_deps: false,
            });
            let RowAnswer::Reply { verb: ReplyVerb::KeysListed(listed), .. } = listed else { panic!("no listing") };
            assert_eq!(listed.keys, std::slice::from_ref(&long));
        }
        for body in [select_term(7, false), select_range(false)] {
            let RowAnswer::Data { data, .. } = answer(query(body, &long, 9)) else { panic!("no data") };
            assert_eq!(*data[0].1, [&name(900)[..], payload].concat());
        }
    };
    let mut rows = crate::toy::rows(0);
    let (mut files, first) = indexed(&mut rows, 0);
    files.flush(&Toy, &first).unwrap();
    rows.release(Hlc(0));
    // A read uses the index only in a partition with many rows.
    for row in 0..200 {
        rows.apply(at(1), &[(long.clone(), put(row, NEVER, &[0]))]).unwrap();
    }
    let many = [MANY_TERMS, &[7]].concat();
    // The first step is below cluster version 4, and the third is like a write before a starting node knows its version.
    let steps = [(&many[..], false, 5001), (&many, true, 1), (&many, false, 1), (&[7], true, 1)];
    for (number, (payload, limits_terms, keys)) in (2..).zip(steps) {
        rows.apply(at(number), &[(long.clone(), put(900, NEVER, payload))]).unwrap();
        check(&mut rows, &files, payload);
        let checkpoint = Checkpoint { number, buffers: vec![rows.seal(number)], ..Checkpoint::default() };
        check(&mut rows, &files, payload);
        let summary = Summary { limits_terms, ..Summary::read(&files).unwrap() };
        let changes = Vec::from_iter(Flush::new(&Toy, &files, summary, &checkpoint).map(Result::unwrap));
        files.write(changes);
        files.flush(&Toy, &Checkpoint { number, ..Checkpoint::default() }).unwrap();
        rows.release(Hlc(0));
        check(&mut rows, &files, payload);
        assert_eq!(Summary::read(&files).unwrap().tables[&lookup(7).id].keys, 200 + keys);
    }
}
