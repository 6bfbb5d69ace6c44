//! Turns the entries of a quorum table into the writes of transactions.
//!
//! A cell keeps its timestamp as its write time, and its expiry. A tombstone becomes a retained one, which ends when the
//! quorum table would have purged it. No write has data that a tombstone covers, so the writes of a partition, and even
//! of a row, may be spread over several transactions that run in order.

use super::by_timestamp::{converted, purge_entry, retention_of};
use super::{CellWrite, Header, RangeWrite, RowWrite, StoredRow, Undecodable, Write, clustering_of};
use protocol::{Bytes, HEADER, Key, invariant};
use std::collections::VecDeque;

/// The most partitions in a batch.
const KEYS_MAX: usize = 256;

/// What a cell, a row or a range counts for besides its bytes.
const PART_BYTES: usize = 32;

/// The writes of one transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Batch {
    /// Sorted by key.
    pub(crate) writes: Vec<(Key, Write)>,
    bytes: usize,
}

impl Batch {
    /// Deletes the partitions with these sorted keys.
    pub fn deleting(keys: &[Key]) -> Self {
        let deletion = |key: &Key| (key.clone(), Write { delete: true, ..Write::default() });
        Self { writes: keys.iter().map(deletion).collect(), bytes: 0 }
    }

    /// The lowest key that it writes.
    pub fn first_key(&self) -> Option<&Key> {
        self.writes.first().map(|(key, _)| key)
    }
}

/// Collects entries into batches. A batch exceeds the size limit only if it has a single cell.
#[derive(Clone, Debug)]
pub struct Converter {
    bytes_max: usize,
    /// The last header, and its partition.
    header: Option<(Key, Bytes)>,
    batches: VecDeque<Batch>,
}

impl Converter {
    /// Makes batches of about `bytes_max`.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, header: None, batches: VecDeque::new() }
    }

    /// Takes the oldest batch.
    pub fn pop(&mut self) -> Option<Batch> {
        self.batches.pop_front()
    }

    /// Adds the next entry of the table, merged from all replicas. Returns whether it has added a row.
    pub fn add(&mut self, key: &Key, name: &[u8], value: &Bytes) -> Result<bool, Undecodable> {
        if name == HEADER {
            return self.add_header(key, value).map(|()| false);
        }
        let clustering = clustering_of(name).ok_or(Undecodable)?;
        // A replica has applied only its own header to its rows.
        let header = self.header.as_ref().filter(|(of, _)| of == key).map(|(_, header)| &**header);
        let Some(value) = purge_entry(header, name, value, 0)? else { return Ok(false) };
        let stored = StoredRow::open(&value).ok_or(Undecodable)?;
        let row = self.row(key, clustering, clustering.len());
        row.retention = stored.deletions.plain.map(retention_of);
        if let Some(live) = &stored.live {
            row.set_liveness(live);
        }
        for cell in stored.cells {
            let size = cell.path.map_or(0, <[u8]>::len) + cell.value.map_or(0, <[u8]>::len);
            self.row(key, clustering, size).cells.push(CellWrite::from(&converted(cell)));
        }
        Ok(true)
    }

    fn add_header(&mut self, key: &Key, value: &Bytes) -> Result<(), Undecodable> {
        self.header = Some((key.clone(), value.clone()));
        let ranges = Header::open(Some(value)).and_then(|header| header.ranges_by_timestamp());
        for (start, end, version) in ranges.ok_or(Undecodable)? {
            let retention = Some(retention_of(version));
            let range = RangeWrite { start: start.to_vec(), end: end.map(Vec::from), retention };
            self.partition(key, start.len() + end.map_or(0, <[u8]>::len)).ranges.push(range);
        }
        Ok(())
    }

    /// The write to `key` in a batch that takes `size` more bytes.
    fn partition(&mut self, key: &Key, size: usize) -> &mut Write {
        let size = size + PART_BYTES;
        let is_new_in = |batch: &Batch| batch.writes.last().is_none_or(|(last, _)| last != key);
        let is_full =
            |batch: &Batch| batch.bytes + size > self.bytes_max || batch.writes.len() >= KEYS_MAX && is_new_in(batch);
        if self.batches.back().is_none_or(is_full) {
            self.batches.push_back(Batch::default());
        }
        let batch = self.batches.back_mut().expect("there is a batch");
        batch.bytes += size;
        if is_new_in(batch) {
            invariant!(batch.writes.last().is_none_or(|(last, _)| last < key), "entries are converted in order");
            batch.bytes += key.partition.len();
            batch.writes.push((key.clone(), Write::default()));
        }
        &mut batch.writes.last_mut().expect("the batch has the partition").1
    }

    fn row(&mut self, key: &Key, clustering: &[u8], size: usize) -> &mut RowWrite {
        let rows = &mut self.partition(key, size).rows;
        if rows.last().is_none_or(|last| *last.clustering != *clustering) {
            rows.push(RowWrite { clustering: Bytes::copy_of(clustering), ..RowWrite::default() });
        }
        rows.last_mut().expect("the write has the row")
    }
}
