//! Reads the records of a range page by page, or the record of one key.

use crate::Error;
use crate::pace::PageSize;
use crate::progress::Cursor;
use crate::rows::{Decoder, Key, Layout, Record, Statement};
use crate::side::Side;

/// The requests for single partitions that one range has in flight.
pub(crate) const IN_FLIGHT: usize = 16;

/// Cassandra counts the rows of a query down from this number, and ends it silently at zero.
const ROWS_MAX: u64 = i32::MAX as u64;

pub(crate) struct Scan<'s> {
    side: &'s Side,
    layout: &'s Layout,
    select: Statement,
    size: PageSize,
    decoder: Decoder,
    /// The paging state after the last page.
    pub(crate) state: Option<Vec<u8>>,
    rows: u64,
    is_over: bool,
}

#[derive(Default)]
pub(crate) struct Page {
    pub(crate) records: Vec<Record>,
    /// The rows of the result. One may give a record for its static values too.
    pub(crate) rows: u64,
    /// When it was requested, in microseconds.
    pub(crate) at: i64,
}

impl Page {
    pub(crate) fn last_token(&self) -> &[u8] {
        self.records.last().map_or(&[], |record| &record.token)
    }
}

impl<'s> Scan<'s> {
    pub(crate) fn new(side: &'s Side, layout: &'s Layout, cursor: &Cursor, page_rows: u32) -> Self {
        Self {
            state: cursor.state.clone(),
            rows: cursor.rows,
            ..Self::of(side, layout, layout.select_range(&cursor.range), page_rows)
        }
    }

    fn of(side: &'s Side, layout: &'s Layout, select: Statement, page_rows: u32) -> Self {
        let size = PageSize::new(page_rows);
        Self { side, layout, select, size, decoder: Decoder::default(), state: None, rows: 0, is_over: false }
    }

    /// A page may be empty although more follow.
    pub(crate) async fn next(&mut self) -> Result<Option<Page>, Error> {
        if self.is_over {
            return Ok(None);
        }
        self.side.await_throttle().await;
        let page = self.read().await;
        page.map(Some).map_err(|error| error.during(&format!("reading {}", self.layout.name)))
    }

    async fn read(&mut self) -> Result<Page, Error> {
        let read = self.side.read(&self.select, &mut self.size, self.state.as_deref(), true).await?;
        let mut records = Vec::with_capacity(read.rows.len());
        let mut bytes = 0;
        for row in read.rows.iter() {
            let fields: Vec<Option<&[u8]>> =
                (0..read.rows.columns().len()).map(|position| row.bytes(position)).collect();
            bytes += fields.iter().map(|field| 4 + field.map_or(0, <[u8]>::len)).sum::<usize>();
            self.decoder.decode(self.layout, &fields, read.at / 1_000_000, &mut records).map_err(|column| {
                Error::Failed(format!(
                    "a value of column {column} at the {} does not fit its type; has the schema changed?",
                    self.side.name
                ))
            })?;
        }
        let rows = read.rows.len();
        self.rows += rows as u64;
        if self.rows >= ROWS_MAX {
            return Err(Error::Failed(format!(
                "a token range has {ROWS_MAX} rows or more; start again with a higher --splits"
            )));
        }
        self.size.received(rows, bytes);
        self.state = read.rows.paging_state().map(<[u8]>::to_vec);
        self.is_over = self.state.is_none();
        self.side.charge(rows, bytes);
        Ok(Page { records, rows: rows as u64, at: read.at })
    }
}

/// The record of `key`, if the cluster has one. The caller waits for the throttle.
pub(crate) async fn find(side: &Side, layout: &Layout, key: &Key) -> Result<Option<Record>, Error> {
    let mut scan = Scan::of(side, layout, layout.select_one(key), 2);
    let mut records = Vec::new();
    while records.is_empty() && !scan.is_over {
        records = match scan.read().await {
            Ok(page) => page.records,
            // A cluster has no row with a key that it refuses.
            Err(Error::Refused(_)) if key_is_odd(layout, key) => return Ok(None),
            Err(error) => return Err(error.during(&format!("reading {}", layout.place(key)))),
        };
    }
    Ok(records.into_iter().find(|record| record.key.clustering.is_some() == key.clustering.is_some()))
}

fn key_is_odd(layout: &Layout, key: &Key) -> bool {
    layout.columns.iter().zip(key.parts()).any(|(column, value)| value.is_empty() || column.ty.check(value).is_err())
}
