//! The state machine of a SELECT that does not name its partitions: it lists keys, reads them and combines the rows.
//!
//! Each partition is read with its own ephemeral read. Every partition's rows are linearizable, but the whole result is
//! not a snapshot.

mod combine;
mod page;
mod range;

pub use page::Page;

use crate::bind::{Bound, Given, Prepared};
use crate::error::{At, Error};
use crate::schema::Schema;
use crate::template::{Moment, Value};
use combine::Combined;
use page::PagingState;
use protocol::message::{KeysListed, ListKeys};
use protocol::{ClusterVersion, Key, Range, TableId};
use std::collections::VecDeque;

/// The most partition keys requested in one listing.
const LISTED_MAX: u32 = 4096;

/// The most partitions read concurrently. The first round reads only [`READ_FIRST`], because their size is unknown.
const READ_MAX: usize = 32;
const READ_FIRST: usize = 4;

/// The target for the total bytes of concurrent reads, estimated from the previous round.
const READ_MAX_BYTES: usize = 4 << 20;

/// One value per result column; `None` is null.
pub type Row = Vec<Option<Vec<u8>>>;

/// What a scan needs next.
#[derive(Clone, PartialEq, Debug)]
pub enum ScanStep {
    /// List keys, and pass the reply to [`Scan::listed`].
    List(ListKeys),
    /// Run these reads, possibly concurrently, and pass the rows of each to [`Scan::read`] in this order.
    Read(Vec<Bound>),
    /// The page is complete; call [`Scan::finish`].
    Done,
}

/// One page of a scan's result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scanned {
    /// The rows in token order.
    pub rows: Vec<Row>,
    /// The paging state, if there may be more rows.
    pub next: Option<Vec<u8>>,
}

/// The scan of one request.
#[derive(Clone, PartialEq, Debug)]
pub struct Scan {
    values: Vec<Option<Option<Vec<u8>>>>,
    table: TableId,
    version: ClusterVersion,
    /// The token range; `None` if it is empty.
    range: Option<Range>,
    /// The last key that was read or is about to be.
    after: Option<Key>,
    /// Keys that were listed and not read yet.
    keys: VecDeque<Key>,
    is_all_listed: bool,
    /// Rows that LIMIT still allows.
    left: Option<u32>,
    /// The page ends once it has this many rows.
    page_size: Option<usize>,
    rows: Vec<Row>,
    bytes: usize,
    /// The size in bytes of the largest partition in the previous round of reads.
    largest: Option<usize>,
    combined: Option<Combined>,
}

/// How many partitions to read concurrently, given the size of the largest in the previous round.
fn next_count(largest: Option<usize>) -> usize {
    largest.map_or(READ_FIRST, |bytes| (READ_MAX_BYTES / bytes.max(1)).clamp(1, READ_MAX))
}

impl Prepared {
    /// Starts a scan if this is a SELECT that does not name its partitions. Such a statement cannot be bound directly.
    ///
    /// Fails like [`Prepared::bind`], and also for an invalid paging state.
    pub fn scan(
        &self,
        values: &[Value<'_>],
        moment: Option<&Moment>,
        schema: &Schema,
        page: Page<'_>,
        version: ClusterVersion,
    ) -> Result<Option<Scan>, Error> {
        let Some(of) = self.template().scan.as_ref() else { return Ok(None) };
        self.check(values, schema, version)?;
        let given = self.given(values, moment, schema)?;
        let values: Vec<Value<'_>> = values.iter().copied().chain(given.iter().map(Given::value)).collect();
        let Some(table) = self.template().tables.first() else { return Ok(None) };
        let combined = Combined::of(self.template(), self.result_columns().unwrap_or_default());
        let limit = self.template().limit(&values)?;
        let position = match page.state {
            Some(state) => PagingState::open(state, table.group, table.id)?,
            None => PagingState { after: None, left: limit.unwrap_or(u32::MAX) },
        };
        let held = |value: &Value<'_>| match value {
            Value::NotSet => None,
            Value::Null => Some(None),
            Value::Bytes(bytes) => Some(Some(bytes.to_vec())),
        };
        Ok(Some(Scan {
            values: values.iter().map(held).collect(),
            table: table.id,
            version,
            range: range::of(of, table, &values)?,
            after: position.after,
            keys: VecDeque::new(),
            is_all_listed: false,
            left: limit.map(|limit| limit.min(position.left)),
            page_size: page.size.map(|size| size.max(1) as usize).filter(|_| combined.is_none()),
            rows: Vec::new(),
            bytes: 0,
            largest: None,
            combined,
        }))
    }

    /// The reads of `keys` for `scan`.
    fn read(&self, scan: &Scan, keys: &[Key], schema: &Schema) -> Result<Vec<Bound>, Error> {
        let values = scan.values.iter().map(|value| match value {
            None => Value::NotSet,
            Some(None) => Value::Null,
            Some(Some(bytes)) => Value::Bytes(bytes),
        });
        self.tables_are_still_there(schema)?;
        let values: Vec<Value<'_>> = values.collect();
        keys.iter().map(|key| self.bind_found(&values, std::slice::from_ref(key), scan.version)).collect()
    }
}

impl Scan {
    /// Returns the next step. `prepared` must be the statement that started the scan. Fails if the table was dropped.
    pub fn step(&mut self, prepared: &Prepared, schema: &Schema) -> Result<ScanStep, Error> {
        let is_full = self.page_size.is_some_and(|size| self.rows.len() >= size) || self.left == Some(0);
        let Some(range) = self.range.filter(|_| !is_full) else { return Ok(ScanStep::Done) };
        if self.keys.is_empty() && self.is_all_listed {
            return Ok(ScanStep::Done);
        }
        if self.keys.is_empty() {
            let after = self.after.clone();
            return Ok(ScanStep::List(ListKeys { range, table: self.table, after, most: LISTED_MAX }));
        }
        let remaining = self.page_size.map_or(usize::MAX, |size| size - self.rows.len());
        let count = next_count(self.largest.take()).min(remaining).min(self.keys.len());
        let keys: Vec<Key> = self.keys.drain(..count).collect();
        self.after = keys.last().cloned();
        prepared.read(self, &keys, schema).map(ScanStep::Read)
    }

    /// Accepts the reply to [`ScanStep::List`]. Fails if it is empty but not final, because the scan could not advance.
    pub fn listed(&mut self, listed: KeysListed) -> Result<(), Error> {
        if listed.keys.is_empty() && !listed.is_all {
            return Err(Error::server("the table's partition keys cannot be listed at the moment; try again"));
        }
        self.is_all_listed = listed.is_all;
        self.keys = listed.keys.into();
        Ok(())
    }

    /// Accepts the rows of one partition. Fails if a sum cannot be represented.
    pub fn read(&mut self, mut rows: Vec<Row>) -> Result<(), Error> {
        self.largest = self.largest.max(Some(size(&rows)));
        if let Some(combined) = &mut self.combined {
            return rows.into_iter().try_for_each(|row| combined.take(row));
        }
        if let Some(left) = &mut self.left {
            rows.truncate(*left as usize);
            *left -= rows.len() as u32;
        }
        self.bytes += size(&rows);
        self.rows.append(&mut rows);
        Ok(())
    }

    /// The total size in bytes of the values found so far.
    pub fn size(&self) -> usize {
        self.bytes
    }

    /// Returns the page's rows and the paging state.
    pub fn finish(self) -> Scanned {
        let is_over = self.range.is_none() || self.left == Some(0) || (self.keys.is_empty() && self.is_all_listed);
        let next = self.after.filter(|_| !is_over).map(|after| PagingState::encode(&after, self.left));
        let rows = match self.combined {
            Some(combined) => vec![combined.finish()],
            None => self.rows,
        };
        Scanned { rows, next }
    }
}

fn size(rows: &[Row]) -> usize {
    rows.iter().flatten().flatten().map(Vec::len).sum()
}

/// An Invalid error without a position in the text.
fn invalid(what: &str) -> Error {
    Error::invalid(At::NOWHERE, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_partitions_reduce_read_concurrency() {
        let sizes = [None, Some(0), Some(100), Some(READ_MAX_BYTES / 8), Some(READ_MAX_BYTES * 2)];
        assert_eq!(sizes.map(next_count), [READ_FIRST, READ_MAX, READ_MAX, 8, 1]);
    }
}
