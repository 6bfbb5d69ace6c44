//! A SELECT over partitions that it does not name, under way: which keys to ask for, which to read, and what it all comes to.
//!
//! Each partition is read by itself, as it stands when its turn comes, which leaves no record: every one is linearizable, all together are
//! no snapshot. *Source*: [CQL 1.7, 2], [SPEC 9.4].

mod combine;
mod page;
mod range;

pub use page::Page;

use crate::bind::{Bound, Given, Prepared};
use crate::error::{At, Error};
use crate::schema::Schema;
use crate::template::{Moment, Value};
use combine::Combined;
use page::Place;
use protocol::message::{KeysListed, ListKeys};
use protocol::{ClusterVersion, Key, Range, TableId};
use std::collections::VecDeque;

/// Partitions asked for at once.
const LISTED_MAX: u32 = 4096;

/// Partitions read at once, and to begin with, while their size is not known.
const READ_MAX: usize = 32;
const READ_FIRST: usize = 4;

/// *Units*: bytes that partitions read at once should not exceed together, as far as one can tell from the last ones.
const READ_MAX_BYTES: usize = 4 << 20;

/// Values of a row, as many as the statement has columns.
pub type Row = Vec<Option<Vec<u8>>>;

/// What a scan needs next.
#[derive(Clone, PartialEq, Debug)]
pub enum ScanStep {
    /// The answer goes to [`Scan::listed`].
    List(ListKeys),
    /// Reads that may run side by side; the rows of each go to [`Scan::read`], in this order.
    Read(Vec<Bound>),
    /// Nothing: take [`Scan::finish`].
    Done,
}

/// What a scan has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scanned {
    /// In the order of their tokens.
    pub rows: Vec<Row>,
    /// Where to go on, if there may be more.
    pub next: Option<Vec<u8>>,
}

/// The scan of one request.
#[derive(Clone, PartialEq, Debug)]
pub struct Scan {
    values: Vec<Option<Option<Vec<u8>>>>,
    table: TableId,
    version: ClusterVersion,
    /// `None` if the bounds leave nothing.
    range: Option<Range>,
    /// The last key that was read or is about to be.
    after: Option<Key>,
    /// Keys that were listed and not read yet.
    keys: VecDeque<Key>,
    is_all_listed: bool,
    /// Rows that LIMIT still allows.
    left: Option<u32>,
    /// Rows after which to stop.
    page_size: Option<usize>,
    rows: Vec<Row>,
    bytes: usize,
    /// *Units*: bytes of the largest partition among those that were read at once last.
    largest: Option<usize>,
    combined: Option<Combined>,
}

/// How many partitions to read at once after some of which the largest had so many bytes.
fn next_count(largest: Option<usize>) -> usize {
    largest.map_or(READ_FIRST, |bytes| (READ_MAX_BYTES / bytes.max(1)).clamp(1, READ_MAX))
}

impl Prepared {
    /// Begins to scan, if this is a SELECT whose partitions must be found first: then it cannot be bound.
    ///
    /// *Errors*: those of [`Prepared::bind`], and a place to go on from that this statement never gave.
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
        let place = match page.state {
            Some(state) => Place::open(state, table.group, table.id)?,
            None => Place { after: None, left: limit.unwrap_or(u32::MAX) },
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
            after: place.after,
            keys: VecDeque::new(),
            is_all_listed: false,
            left: limit.map(|limit| limit.min(place.left)),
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
    /// What is needed next. `prepared` is the statement it was made from.
    ///
    /// *Errors*: the table has gone.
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
        let room = self.page_size.map_or(usize::MAX, |size| size - self.rows.len());
        let count = next_count(self.largest.take()).min(room).min(self.keys.len());
        let keys: Vec<Key> = self.keys.drain(..count).collect();
        self.after = keys.last().cloned();
        prepared.read(self, &keys, schema).map(ScanStep::Read)
    }

    /// Takes in keys that were asked for.
    ///
    /// *Errors*: an answer that leads nowhere.
    pub fn listed(&mut self, listed: KeysListed) -> Result<(), Error> {
        if listed.keys.is_empty() && !listed.is_all {
            return Err(Error::server("the keys of the table cannot be told just now; try again"));
        }
        self.is_all_listed = listed.is_all;
        self.keys = listed.keys.into();
        Ok(())
    }

    /// Takes in the rows of a partition.
    ///
    /// *Errors*: numbers that cannot be added up.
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

    /// *Units*: bytes of the rows found so far, without their headers.
    pub fn size(&self) -> usize {
        self.bytes
    }

    /// What was found.
    pub fn finish(self) -> Scanned {
        let is_over = self.range.is_none() || self.left == Some(0) || (self.keys.is_empty() && self.is_all_listed);
        let next = self.after.filter(|_| !is_over).map(|after| Place::seal(&after, self.left));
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

/// An answer that is no rows, or a page state nobody gave.
fn strange(what: &str) -> Error {
    Error::invalid(At::NOWHERE, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_partitions_are_read_few_at_once() {
        let sizes = [None, Some(0), Some(100), Some(READ_MAX_BYTES / 8), Some(READ_MAX_BYTES * 2)];
        assert_eq!(sizes.map(next_count), [READ_FIRST, READ_MAX, READ_MAX, 8, 1]);
    }
}
