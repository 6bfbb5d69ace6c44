//! One node's rows of a quorum table, on the real row store. They expire, and are purged by the node's clocks.

use cql_txn::by_timestamp::{CellChange, Grace, RowChange};
use protocol::{Bytes, Entry, Hlc, Key, Micros, Mutant, Purge, RowFormat, TableId, Timestamp, Token, UnknownFormat};
use quorum::Format;
use row_store::{Checkpoint, MemoryFiles, Rows, RowsConfig, Snapshot, Summary, Sweeper};
use std::sync::Arc;

/// The lifetime of a row, in seconds.
const TTL: u64 = 2;

const TABLE: TableId = TableId(64);

/// The name of a row without clustering columns.
const ROW: &[u8] = &[1];

const KNOWN: &str = "the simulator writes only known formats";

/// The files of the table, and the rows that they must hold.
pub(crate) struct ExpiringRows {
    format: Arc<dyn RowFormat>,
    rows: Rows,
    files: MemoryFiles,
    sweeper: Sweeper,
    /// The partitions whose expiry no horizon has reached since they were written, with that expiry in microseconds.
    live: Vec<(Key, u64)>,
}

impl ExpiringRows {
    pub(crate) fn new(mutant: Option<Mutant>) -> Self {
        let format: Arc<dyn RowFormat> =
            if mutant == Some(Mutant::HorizonNeverFalls) { Arc::new(WithRisingHorizon) } else { Arc::new(Format) };
        let tokens = Token(i64::MIN)..=Token(i64::MAX);
        let config = RowsConfig { format: Arc::clone(&format), semantics: Arc::new(Format), tokens, cache_bytes: 0 };
        Self {
            format,
            rows: Rows::new(config),
            files: MemoryFiles::default(),
            sweeper: Sweeper::default(),
            live: Vec::new(),
        }
    }

    /// Writes a row at the calendar time `now`, takes a checkpoint, and sweeps. Fails if the new row or the one before it is gone too early.
    pub(crate) fn write_and_purge(&mut self, now: Micros, horizon: Hlc) -> Result<(), String> {
        let number = self.files.checkpoint() + 1;
        let key = Key::new(1, TABLE, &number.to_be_bytes());
        let expiry = now.0 / 1_000_000 + TTL;
        let value = Some(vec![1].into());
        let cell = CellChange { column: 0, path: None, timestamp: now.0.cast_signed(), expiry: Some(expiry), value };
        let row = RowChange { deleted: None, cells: vec![cell] }.encode(Grace { now: now.0 / 1_000_000, seconds: 0 });
        self.rows.merge(&key, &[(Bytes::copy_of(ROW), row)]).expect(KNOWN);
        let checkpoint = Checkpoint {
            number,
            buffers: vec![self.rows.seal(number)],
            horizon,
            marks_final: true,
            ..Checkpoint::default()
        };
        self.files.flush(&*self.format, &checkpoint).expect(KNOWN);
        self.rows.release(horizon);
        let summary = Summary::read(&self.files).expect(KNOWN);
        let swept = self.sweeper.step(&*self.format, &self.files, summary, 1 << 20).expect(KNOWN);
        self.files.write(swept.unwrap_or_default());

        self.live.push((key, expiry * 1_000_000));
        self.live.retain(|(_, expiry)| *expiry > horizon.0);
        // Rows are purged in the order of their expiry, so the first and the last one stand for all.
        let first = self.live.iter().min_by_key(|(_, expiry)| *expiry);
        for (key, expiry) in first.into_iter().chain(self.live.last()) {
            if self.rows.partition(&self.files, key).expect(KNOWN).0.is_empty() {
                return Err(format!("has purged a row {} us before its expiry", expiry - horizon.0));
            }
        }
        Ok(())
    }
}

/// An injected bug: the format of quorum tables, with the horizon of transactional ones.
struct WithRisingHorizon;

impl RowFormat for WithRisingHorizon {
    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Format.entries(table, at, write)
    }

    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Format.split(table, partition)
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        Format.merge(table, name, one, other)
    }

    fn purge<'h>(&self, table: TableId, header: Option<&'h [u8]>, horizon: Hlc) -> Purge<'h> {
        Format.purge(table, header, horizon)
    }

    fn purge_due(&self, table: TableId, name: &[u8], value: &[u8], purged: Hlc) -> Option<Hlc> {
        Format.purge_due(table, name, value, purged)
    }
}
