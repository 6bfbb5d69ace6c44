//! The buffer, cache, flush and sweeper against a model that keeps everything.

use crate::toy::{NEVER, Toy, at, delete, delete_range, key, put, query, select};
use proptest::prelude::*;
use protocol::message::{
    EntryPosition, FetchEntries, IndexLookup, KeysListed, ListKeys, RangeDeps, RangeRead, ReadRange, ReplyVerb,
};
use protocol::{
    Blob, Bytes, Hlc, Key, MemoryPartition, NodeId, Range, Requester, RowAnswer, RowQuery, Semantics, Span, TableId,
    Ticket, Token, TxnId,
};
use row_store::{Checkpoint, Error, Job, MemoryFiles, Migration, Rows, Scan, Snapshot, Started, Summary, Sweeper};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const REQUESTER: Requester = Requester { node: NodeId(2), ticket: Ticket(0), txn_id: TxnId::NONE };
const ALL_TOKENS: Range = Range { group: 3, start: None, end: Token(i64::MAX) };

const INDEX: TableId = TableId(9);
/// The number of different terms in [`INDEX`].
const TERMS: u8 = 50;

/// Files that count the keys read from them.
struct Counted(MemoryFiles, Arc<AtomicUsize>);

impl Snapshot for Counted {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.get(key)
    }

    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_> {
        Box::new(self.0.scan(span, backwards).inspect(|_| _ = self.1.fetch_add(1, Ordering::Relaxed)))
    }

    fn checkpoint(&self) -> u64 {
        self.0.checkpoint()
    }
}

struct World {
    rows: Rows,
    cache_bytes: usize,
    files: MemoryFiles,
    keys_read: Arc<AtomicUsize>,
    sweeper: Sweeper,
    /// The running checkpoint, and whether it has been flushed.
    checkpoint: Option<(Checkpoint, bool)>,
    time: u64,
    journal: Vec<(u64, Key, Bytes)>,
    model: BTreeMap<Key, MemoryPartition>,
    /// Unfinished reads, with the data that they must return.
    jobs: Vec<(Box<Job>, Vec<u8>)>,
}

impl World {
    fn new(cache_bytes: usize) -> Self {
        let (files, keys_read, sweeper, checkpoint, journal, model, jobs) = Default::default();
        Self {
            rows: crate::toy::rows(cache_bytes),
            cache_bytes,
            files,
            keys_read,
            sweeper,
            checkpoint,
            time: 1,
            journal,
            model,
            jobs,
        }
    }

    fn write(&mut self, key: &Key, write: Bytes) {
        self.time += 1;
        self.model.entry(key.clone()).or_default().apply(&Toy, key.table, at(self.time), &write).unwrap();
        self.rows.apply(at(self.time), &[(key.clone(), write.clone())]).unwrap();
        self.journal.push((self.time, key.clone(), write));
    }

    fn start(&mut self, query: RowQuery) -> Started {
        self.rows.start(query, || Arc::new(Counted(self.files.clone(), Arc::clone(&self.keys_read))))
    }

    fn start_read(&mut self, key: &Key, body: Blob) {
        let expected = Toy.read(&body, key, &mut &*self.model.entry(key.clone()).or_default(), at(self.time));
        match self.start(query(body, key, self.time)) {
            Started::Answered(answer) => assert_eq!(data_of(answer), expected),
            Started::Job(job) => self.jobs.push((job, expected)),
        }
    }

    fn finish_read(&mut self, nth: usize) {
        if !self.jobs.is_empty() {
            let (job, expected) = self.jobs.swap_remove(nth % self.jobs.len());
            assert_eq!(data_of(self.rows.finish(job.run()).unwrap()), expected);
        }
    }

    /// Checks a read, and returns the number of keys that it read from the files.
    fn read(&mut self, key: &Key, body: Blob) -> usize {
        self.keys_read.store(0, Ordering::Relaxed);
        self.start_read(key, body);
        self.finish_read(self.jobs.len().saturating_sub(1));
        self.keys_read.load(Ordering::Relaxed)
    }

    fn reply(&mut self, query: RowQuery) -> ReplyVerb {
        let answer = match self.start(query) {
            Started::Answered(answer) => answer,
            Started::Job(job) => self.rows.finish(job.run()).unwrap(),
        };
        let RowAnswer::Reply { verb, .. } = answer else { panic!("not a reply") };
        verb
    }

    /// Seals, flushes or releases. The horizon trails the last write by `lag`.
    fn advance(&mut self, lag: u64) {
        self.checkpoint = match self.checkpoint.take() {
            None => {
                let (number, horizon) = (self.files.checkpoint() + 1, Hlc((self.time + 1).saturating_sub(lag)));
                Some((
                    Checkpoint {
                        number,
                        buffers: vec![self.rows.seal(number)],
                        position: 0,
                        horizon,
                        // A tree has both kinds of purge records.
                        marks_final: number % 4 != 0,
                        ..Checkpoint::default()
                    },
                    false,
                ))
            }
            Some((checkpoint, false)) => {
                self.sweeper.on_flush(&Toy, &checkpoint);
                self.files.flush(&Toy, &checkpoint).unwrap();
                Some((checkpoint, true))
            }
            Some((checkpoint, true)) => {
                self.rows.release(checkpoint.horizon);
                None
            }
        };
    }

    fn flush(&mut self, lag: u64) {
        while self.checkpoint.is_some() {
            self.advance(lag);
        }
        (0..3).for_each(|_| self.advance(lag));
    }

    fn summary(&self) -> Summary {
        Summary::read(&self.files).unwrap()
    }

    fn sweep(&mut self, budget: usize) -> bool {
        let summary = self.summary();
        let changes = self.sweeper.step(&Toy, &self.files, summary, budget).unwrap();
        changes
            .inspect(|changes| assert!(changes.is_sorted_by(|one, next| one.0 < next.0)))
            .map(|changes| self.files.write(changes))
            .is_some()
    }

    /// Loses everything but the files, and replays the journal above their horizon.
    fn restart(&mut self) {
        (self.rows, self.sweeper, self.checkpoint) = (crate::toy::rows(self.cache_bytes), Sweeper::default(), None);
        self.jobs.clear();
        let horizon = self.summary().horizon.0;
        for (time, key, write) in self.journal.iter().filter(|(time, ..)| *time >= horizon) {
            self.rows.apply(at(*time), &[(key.clone(), write.clone())]).unwrap();
        }
    }

    /// Copies all rows as a rebuild does, and returns them with the size of the largest page.
    fn fetch(&mut self, ranges: &[Range], gc_before: Hlc) -> (BTreeMap<Key, MemoryPartition>, usize) {
        let (mut copy, mut from, mut largest) = (BTreeMap::<Key, MemoryPartition>::new(), None::<EntryPosition>, 0);
        loop {
            let fetch = FetchEntries { ranges: ranges.to_vec(), from: from.clone() };
            let reply = self.reply(RowQuery::Fetch {
                requester: REQUESTER,
                fetch,
                gc_before,
                horizon: gc_before,
                latest: gc_before,
            });
            let ReplyVerb::EntriesFetched(page) = reply else { panic!("not a page") };
            largest = largest.max(page.pieces.iter().map(|piece| piece.bytes.len()).sum());
            for piece in page.pieces {
                let value = copy.entry(piece.at.key).or_default().0.entry(piece.at.name).or_default();
                assert_eq!(value.len() as u64, piece.at.offset);
                *value = [&value[..], &piece.bytes].concat().into();
            }
            assert!(page.next.is_none() || page.next > from);
            from = page.next;
            if from.is_none() {
                return (copy, largest);
            }
        }
    }

    fn build(&mut self, budget: usize) -> bool {
        let wanted = [(INDEX, TableId(0), Bytes::copy_of(&[TERMS]))];
        let changes = row_store::build_indexes(&Toy, &self.files, self.summary(), &wanted, budget).unwrap();
        changes.map(|changes| self.files.write(changes)).is_some()
    }

    /// Looks up `width` terms. Returns the listed keys, and the keys with a live row that has one of the terms.
    fn look_up(&mut self, term: u8, width: u8) -> [Vec<Key>; 2] {
        let end = Bytes::copy_of(&[term + width - 1, 0]);
        let lookup = IndexLookup {
            id: INDEX,
            definition: Bytes::copy_of(&[TERMS]),
            start: Bytes::copy_of(&[term]),
            end: Some(end),
        };
        let has_term = |rows: &[u8]| rows.chunks(12).any(|row| (term..term + width).contains(&(row[11] % TERMS)));
        let live = self.live(&self.model).into_iter().filter(|(key, rows)| key.table == TableId(0) && has_term(rows));
        [self.list_by(0, ALL_TOKENS, 1, Some(&lookup)), live.map(|(key, _)| key).collect()]
    }

    fn list(&mut self, table: u32, range: Range, most: u32) -> Vec<Key> {
        self.list_by(table, range, most, None)
    }

    fn list_by(&mut self, table: u32, range: Range, most: u32, index: Option<&IndexLookup>) -> Vec<Key> {
        let mut keys: Vec<Key> = Vec::new();
        loop {
            let list =
                ListKeys { range, table: TableId(table), after: keys.last().cloned(), most, index: index.cloned() };
            let known = KeysListed { keys: Vec::new(), is_all: true };
            let ReplyVerb::KeysListed(page) =
                self.reply(RowQuery::List { requester: REQUESTER, list, known, names_deps: false })
            else {
                panic!("not a list")
            };
            keys.extend(page.keys);
            if page.is_all {
                return keys;
            }
        }
    }

    /// Reads `ranges` of table 0 in pages, and compares the rows with the model. Returns the number of pages.
    fn check_ranges(&mut self, ranges: &[Range], keys: &[Key], unread: &[Key], most: u32, body: &Blob) -> usize {
        let txn_id = TxnId::new(protocol::Epoch(1), Hlc(self.time), NodeId(1), protocol::TxnShape::default());
        let list = Box::new(ListKeys { range: ALL_TOKENS, table: TableId(0), after: None, most, index: None });
        let named = RangeDeps::default();
        let mut read = ReadRange {
            list,
            ranges: ranges.to_vec(),
            keys: keys.to_vec(),
            named,
            body: body.clone(),
            condition: None,
        };
        let of_model = |world: &Self, key: &Key| {
            let empty = MemoryPartition::default();
            let rows = Toy.read(body, key, &mut world.model.get(key).unwrap_or(&empty), at(world.time));
            if rows.is_empty() { rows } else { [&key.partition[..], &rows].concat() }
        };
        let is_wanted = |key: &&Key| read.takes(key) && (keys.is_empty() || keys.contains(key));
        let expected: Vec<u8> = self.model.keys().filter(is_wanted).flat_map(|key| of_model(self, key)).collect();
        let due = Vec::from_iter(unread.iter().filter(is_wanted).cloned());
        let mut found = Vec::new();
        let mut named = Vec::new();
        for pages in 1.. {
            read.keys.retain(|key| read.list.takes(key));
            if read.keys.is_empty() == keys.is_empty() {
                let unread = due.iter().filter(|key| read.takes(key)).cloned().collect();
                let query = RowQuery::Range {
                    requester: Requester { txn_id, ..REQUESTER },
                    read: Box::new(read.clone()),
                    unread,
                };
                let ReplyVerb::RangeRead(RangeRead { parts, through }) = self.reply(query) else {
                    panic!("not a range")
                };
                for part in parts {
                    found.extend(part.data.as_ref().map_or_else(|| of_model(self, &part.last), |data| data.to_vec()));
                    named.extend(part.data.is_none().then_some(part.last));
                }
                assert!(through.is_none() || through > read.list.after);
                read.list.after = through;
                if read.list.after.is_some() {
                    continue;
                }
            }
            assert!(found == expected && due.iter().all(|key| named.contains(key)));
            assert!(!keys.is_empty() || named == due);
            return pages;
        }
        unreachable!()
    }

    fn live(&self, partitions: &BTreeMap<Key, MemoryPartition>) -> BTreeMap<Key, Vec<u8>> {
        let read = |(key, mut partition): (&Key, &MemoryPartition)| {
            (key.clone(), Toy.read(&everything(), key, &mut partition, at(self.time)))
        };
        partitions.iter().map(read).filter(|(_, rows)| !rows.is_empty()).collect()
    }
}

fn data_of(answer: RowAnswer) -> Vec<u8> {
    let RowAnswer::Data { data, .. } = answer else { panic!("not data") };
    data[0].1.to_vec()
}

fn everything() -> Blob {
    select(0, u32::MAX, false, u32::MAX)
}

#[derive(Clone, Debug)]
enum Op {
    Put(u8, u32, Option<u64>),
    Delete(u8, u32),
    DeleteRange(u8, u32, u32),
    Read(u8, Blob),
    Finish(usize),
    Advance(u64),
    Sweep(usize),
    Restart,
}

fn an_op() -> impl Strategy<Value = Op> {
    let (partition, row) = (|| prop_oneof![4 => Just(0u8), 1 => 1u8..6], || 0u32..60);
    let length = prop_oneof![Just(1u32), 2u32..30, Just(u32::MAX)];
    let read = (row(), length, any::<bool>(), 1u32..40)
        .prop_map(|(start, length, backwards, limit)| select(start, start.saturating_add(length), backwards, limit));
    prop_oneof![
        40 => (partition(), row(), prop::option::weighted(0.2, 1u64..40)).prop_map(|(key, row, ttl)| Op::Put(key, row, ttl)),
        8 => (partition(), row()).prop_map(|(key, row)| Op::Delete(key, row)),
        3 => (partition(), row(), 1u32..30).prop_map(|(key, start, length)| Op::DeleteRange(key, start, start + length)),
        30 => (partition(), read).prop_map(|(key, body)| Op::Read(key, body)),
        25 => any::<usize>().prop_map(Op::Finish),
        12 => (0u64..20).prop_map(Op::Advance),
        6 => (1usize..2000).prop_map(Op::Sweep),
        1 => Just(Op::Restart),
    ]
}

proptest! {
    #[test]
    fn reads_listings_and_copies_match_the_model_and_garbage_is_removed(
        cache_bytes in prop::sample::select(vec![0, 3_000, 12_000, 1 << 20]),
        ops in prop::collection::vec(an_op(), 0..500),
    ) {
        let mut world = World::new(cache_bytes);
        let key = |number: u8| key(u32::from(number % 2), number);
        for op in ops {
            let time = world.time;
            match op {
                Op::Put(number, row, ttl) => world.write(&key(number), put(row, ttl.map_or(NEVER, |ttl| time + ttl), &time.to_be_bytes())),
                Op::Delete(number, row) => world.write(&key(number), delete(row)),
                Op::DeleteRange(number, start, end) => world.write(&key(number), delete_range(start, end)),
                Op::Read(number, body) => world.start_read(&key(number), body),
                Op::Finish(nth) => world.finish_read(nth),
                Op::Advance(lag) => world.advance(lag),
                Op::Sweep(budget) => _ = world.sweep(budget),
                Op::Restart => world.restart(),
            }
            prop_assert!(world.rows.usage().cache_bytes <= cache_bytes);
        }
        let range = Range { start: Some(Token(0)), ..ALL_TOKENS };
        let mut live = world.live(&world.model);
        let copy = world.fetch(&[ALL_TOKENS], Hlc(world.time)).0;
        prop_assert_eq!(&world.live(&copy), &live);
        live.retain(|key, _| range.contains(key.routing));
        let copy = world.fetch(&[range], Hlc(0)).0;
        prop_assert_eq!(&world.live(&copy), &live);
        let listed = world.list(0, range, 1);
        prop_assert!(listed.is_sorted() && live.keys().all(|key| listed.contains(key) == (key.table == TableId(0))));

        let apart = [Range { end: Token(0), ..ALL_TOKENS }, Range { start: Some(Token(1)), ..ALL_TOKENS }];
        for (most, body) in [(1, everything()), (2, select(5, 50, true, 3)), (100, select(7, 8, false, 1))] {
            world.check_ranges(&[ALL_TOKENS], &[], &[], most, &body);
            world.check_ranges(&apart, &[], &[key(2), key(4), key(8)], most, &body);
            world.check_ranges(&[ALL_TOKENS], &[key(0), key(4), key(6)], &[key(6)], most, &body);
        }

        world.time += 100;
        world.flush(0);
        while world.sweep(500) {}
        world.flush(0);
        world.time += 1;
        world.flush(0);
        while world.sweep(500) {}
        (0..6).for_each(|number| _ = world.read(&key(number), everything()));
        let live_rows = world.live(&world.model).values().map(|rows| rows.len() / 12).sum::<usize>();
        // The two other keys are the position and the summary.
        prop_assert_eq!(world.files.scan(&Span::default(), false).count(), live_rows + 2);
        prop_assert_eq!(world.summary().total().keys, live_rows as u64);
    }
}

#[test]
fn reads_of_a_few_rows_do_not_depend_on_the_width_of_the_partition() {
    let cost = |width: u32| {
        let mut world = World::new(0);
        (0..width).for_each(|row| world.write(&key(1, 1), put(row, NEVER, b"value")));
        world.flush(0);
        [
            select(width / 2, width / 2 + 1, false, 1),
            select(0, u32::MAX, true, 10),
            select(width / 2, u32::MAX, false, 10),
        ]
        .map(|body| world.read(&key(1, 1), body))
    };
    assert_eq!(cost(200), cost(20_000));
}

#[test]
fn the_head_of_a_queue_is_read_without_stepping_over_deleted_rows() {
    let (mut world, queue) = (World::new(1 << 20), key(1, 1));
    (0..1000).for_each(|row| world.write(&queue, put(row, NEVER, b"job")));
    let mut keys_read = 0;
    for head in 0..4000 {
        if head % 500 == 0 {
            // The horizon does not move, so every tombstone stays in the files.
            world.flush(u64::MAX);
        }
        keys_read += world.read(&queue, select(0, u32::MAX, false, 1));
        world.write(&queue, delete(head));
        world.write(&queue, put(head + 1000, NEVER, b"job"));
    }
    assert!(keys_read < 2 * 4000, "{keys_read} keys were read");
    assert!(world.rows.usage().cache_bytes < 10_000);
}

#[test]
fn a_read_that_outlives_an_eviction_caches_no_row_without_its_deletion() {
    let (mut world, hot) = (World::new(3_000), key(1, 0));
    (0..2).for_each(|row| world.write(&hot, put(row, NEVER, b"old")));
    world.flush(0);
    world.read(&hot, select(0, 1, false, 1));
    world.start_read(&hot, select(1, 2, false, 1));
    (1..40).for_each(|other| _ = world.read(&key(1, other), select(0, 1, false, 1)));
    world.write(&hot, delete_range(0, 9));
    world.finish_read(0);
    for _ in 0..2 {
        world.time += 1;
        world.flush(0);
        while world.sweep(500) {}
    }
    world.read(&hot, select(1, 2, false, 1));
}

#[test]
fn expired_rows_leave_the_cache() {
    let mut world = World::new(1 << 20);
    world.read(&key(1, 1), everything());
    (0..100).for_each(|row| world.write(&key(1, 1), put(row, 200, b"sample")));
    assert!(world.rows.usage().cache_bytes > 10_000);
    world.time = 200;
    world.flush(0);
    world.read(&key(1, 1), everything());
    assert!(world.rows.usage().cache_bytes < 1000);
}

#[test]
fn listing_skips_over_wide_partitions() {
    let mut world = World::new(0);
    (0..3).for_each(|number| (0..2000).for_each(|row| world.write(&key(1, number), put(row, NEVER, b""))));
    world.flush(0);
    assert_eq!(world.list(1, ALL_TOKENS, 100), [0, 1, 2].map(|number| key(1, number)));
    assert!(world.keys_read.load(Ordering::Relaxed) < 300);
}

#[test]
fn a_range_read_passes_the_files_once_skips_unwanted_rows_and_caches_nothing() {
    let mut world = World::new(1 << 20);
    let key = |number: u32| Key::new(3, TableId(0), &number.to_be_bytes());
    for number in 0..40_000 {
        world.write(&key(number), put(0, NEVER, b"x"));
    }
    for row in 0..5000 {
        world.write(&key(7), put(row, NEVER, b"x"));
    }
    world.flush(0);
    assert_eq!(world.check_ranges(&[ALL_TOKENS], &[], &[], u32::MAX, &select(0, u32::MAX, false, 1)), 4);
    assert!(world.keys_read.load(Ordering::Relaxed) < 40_100);
    assert_eq!(world.rows.usage().cache_bytes, 0);
}

#[test]
fn wide_partitions_large_values_and_large_buffers_are_copied_in_bounded_pages() {
    let mut world = World::new(0);
    (0..3000).for_each(|row| world.write(&key(1, 1), put(row, NEVER, &[7; 1000])));
    world.flush(0);
    world.write(&key(1, 1), put(5, NEVER, &vec![8; 5 << 20]));
    world.write(&key(1, 1), delete_range(2000, 2900));
    (0..10_000u32)
        .for_each(|number| world.write(&Key::new(3, TableId(number % 3), &number.to_be_bytes()), put(0, NEVER, b"x")));
    let (copy, largest) = world.fetch(&[ALL_TOKENS], Hlc(world.time));
    assert!(largest <= 2 << 20, "a page has {largest} bytes");
    assert!(world.live(&copy) == world.live(&world.model));
    assert_eq!(copy[&key(1, 1)].0.len(), 1 + 2100, "deleted rows must not be sent");
}

#[test]
fn an_interrupted_migration_continues_and_unmigrated_partitions_are_readable() {
    let mut world = World::new(0);
    let legacy = |key: &Key| {
        [&[3][..], &(key.routing.token.0 as u64 ^ 1 << 63).to_be_bytes(), &key.table.0.to_be_bytes(), &key.partition]
            .concat()
    };
    let keys = [key(2, 1), key(1, 2), key(1, 3)];
    world.files.write(keys.iter().map(|key| (legacy(key).into(), Some(Bytes::copy_of(b"abc")))));
    let mut steps = 0;
    while let Some(changes) = Migration::default().step(&Toy, &world.files, world.summary(), 1).unwrap() {
        assert!(keys.iter().all(|key| world.rows.partition(&world.files, key).unwrap().0.len() == 3));
        assert!(changes.is_sorted());
        world.files.write(changes);
        steps += 1;
    }
    assert_eq!((steps, world.summary().total().keys), (3, 9));
    assert_eq!(world.list(1, ALL_TOKENS, 9), keys[1..]);
}

proptest! {
    #[test]
    fn an_index_never_misses_a_row_and_is_exact_once_garbage_is_removed(
        ops in prop::collection::vec((an_op(), 0..TERMS, 1u8..4), 0..300),
    ) {
        let mut world = World::new(3_000);
        let key = |number: u8| key(u32::from(number == 5), number);
        for (op, term, width) in ops {
            let time = world.time;
            match op {
                Op::Put(number, row, ttl) => world.write(&key(number), put(row, ttl.map_or(NEVER, |ttl| time + ttl), &time.to_be_bytes())),
                Op::Delete(number, row) => world.write(&key(number), delete(row)),
                Op::DeleteRange(number, start, end) => world.write(&key(number), delete_range(start, end)),
                Op::Read(..) => {
                    let [listed, due] = world.look_up(term, width);
                    prop_assert!(due.iter().all(|key| listed.contains(key)), "{listed:?} lacks one of {due:?}");
                }
                Op::Finish(budget) => _ = world.build(1 + budget % 300),
                Op::Advance(lag) => world.advance(lag),
                Op::Sweep(budget) => _ = world.sweep(budget),
                Op::Restart => world.restart(),
            }
        }
        for _ in 0..3 {
            world.time += 100;
            world.flush(0);
            while world.build(500) | world.sweep(500) {}
        }
        for term in 0..TERMS {
            let [listed, due] = world.look_up(term, 1 + term % 2);
            prop_assert_eq!(listed, due);
        }
    }
}

#[test]
fn a_lookup_in_a_built_index_reads_only_its_own_keys() {
    let mut world = World::new(0);
    for number in 0..200 {
        (0..20).for_each(|row| world.write(&key(0, number), put(row, NEVER, &u64::from(number).to_be_bytes())));
    }
    world.flush(0);
    while world.build(10_000) {}
    world.keys_read.store(0, Ordering::Relaxed);
    let [listed, due] = world.look_up(7, 1);
    assert_eq!((listed.len(), &listed), (4, &due));
    assert!(world.keys_read.load(Ordering::Relaxed) <= 4 * 25);
}

#[test]
fn a_deletion_from_below_the_horizon_that_arrives_during_a_sweep_takes_its_rows() {
    let mut world = World::new(0);
    let key = key(1, 1);
    world.write(&key, delete_range(0, 10));
    for row in 0..10 {
        world.write(&key, put(row, NEVER, b"v"));
    }
    world.flush(world.time);
    world.time = 100;
    world.flush(0);
    assert!(world.sweep(1) && world.sweep(1), "the sweep has passed two rows, which are newer than its deletion");
    // A restore loads the changes with their old times.
    world.time = 50;
    world.write(&key, delete_range(0, 10));
    world.time = 200;
    world.flush(0);
    while world.sweep(1) {}
    world.read(&key, select(0, 10, false, 10));
}
