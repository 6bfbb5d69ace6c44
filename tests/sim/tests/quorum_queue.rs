//! A queue on a quorum table whose rows are acknowledged by range deletions, on the real row store.

use cql_txn::by_timestamp::{CellChange, Grace, RangeChange, RowChange};
use protocol::{Bytes, Hlc, Key, ReadId, RowAnswer, RowQuery, Span, TableId, Timestamp, Token, TxnId};
use quorum::{Answer, Format, Query};
use row_store::{Checkpoint, MemoryFiles, Rows, RowsConfig, Snapshot, Started, Summary, Sweeper};
use std::sync::Arc;

const TABLE: TableId = TableId(64);
const GRACE: Grace = Grace { now: 1000, seconds: 864_000 };

/// The rows that the queue holds at any time.
const LENGTH: u32 = 10;

struct Queue {
    rows: Rows,
    files: MemoryFiles,
    sweeper: Sweeper,
    key: Key,
}

fn name(row: u32) -> Bytes {
    [&[1][..], &row.to_be_bytes()].concat().into()
}

impl Queue {
    fn new() -> Self {
        let tokens = Token(i64::MIN)..=Token(i64::MAX);
        let config =
            RowsConfig { format: Arc::new(Format), semantics: Arc::new(Format), tokens, cache_bytes: 64 << 20 };
        let key = Key::new(1, TABLE, b"queue");
        let mut queue =
            Self { rows: Rows::new(config), files: MemoryFiles::default(), sweeper: Sweeper::default(), key };
        for row in 0..LENGTH {
            queue.insert(row);
        }
        queue
    }

    fn insert(&mut self, row: u32) {
        let cell =
            CellChange { column: 0, path: None, timestamp: row.into(), expiry: None, value: Some(vec![1].into()) };
        let value = RowChange { deleted: None, cells: vec![cell] }.encode(GRACE);
        self.rows.merge(&self.key, &[(name(row), value)]).unwrap();
    }

    /// The name of the first row.
    fn head(&mut self) -> Bytes {
        let query = Query::new(vec![Span { start: Bytes::copy_of(&[1]), end: None }], false, 1);
        let id = ReadId { txn_id: TxnId::NONE, serial: 0 };
        let body = Format::query_body(query.encode(), None);
        let read = RowQuery::Read { id, body, at: Timestamp::NONE, keys: vec![self.key.clone()].into() };
        let answer = match self.rows.start(read, || Arc::new(self.files.clone())) {
            Started::Answered(answer) => answer,
            Started::Job(job) => self.rows.finish(job.run()).unwrap(),
        };
        let RowAnswer::Data { data, .. } = answer else { panic!("{answer:?}") };
        Answer::decode(TABLE, &query, &data[0].1).unwrap().entries.pop().unwrap().0
    }

    fn step(&mut self, head: u32) {
        self.insert(head + LENGTH);
        assert_eq!(self.head(), name(head));
        let grace = Grace { now: GRACE.now + u64::from(head / 100), ..GRACE };
        let deletion = RangeChange { start: vec![0], end: Some(name(head + 1)[1..].to_vec()), timestamp: head.into() };
        self.rows.merge(&self.key, &[(Bytes::default(), deletion.encode(grace).into())]).unwrap();
    }

    fn flush_and_sweep(&mut self) {
        let number = self.files.checkpoint() + 1;
        let horizon = Hlc((GRACE.now + number) * 1_000_000);
        let checkpoint = Checkpoint { number, buffers: vec![self.rows.seal(number)], horizon, ..Checkpoint::default() };
        self.sweeper.on_flush(&Format, &checkpoint);
        self.files.flush(&Format, &checkpoint).unwrap();
        self.rows.release(horizon);
        while let Some(changes) = self.sweeper.step(&Format, &self.files, self.summary(), 1 << 20).unwrap() {
            self.files.write(changes);
        }
    }

    fn summary(&self) -> Summary {
        Summary::read(&self.files).unwrap()
    }
}

#[test]
fn the_cache_serves_the_head_and_holds_no_deleted_row() {
    let mut queue = Queue::new();
    let [few, many] = [0..100, 100..4000].map(|heads| {
        for head in heads {
            queue.step(head);
        }
        queue.rows.usage()
    });
    assert_eq!((many.cache_bytes, many.misses), (few.cache_bytes, 1));
}

#[test]
fn the_stored_rows_under_a_deletion_go_long_before_it() {
    let mut queue = Queue::new();
    for first in [0, 100, 200] {
        for head in first..first + 100 {
            queue.step(head);
        }
        queue.flush_and_sweep();
        queue.flush_and_sweep();
        // The other keys are the header and its purge record.
        assert_eq!(queue.summary().total().keys, u64::from(LENGTH) + 2);
    }
}
