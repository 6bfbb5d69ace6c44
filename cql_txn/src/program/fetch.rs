//! What a program asks of the replicas of a partition, and their answer.
//!
//! ```text
//! data       1 | length | rows, as a write | detail* | [the write of the earlier members of its bundle]
//! ```
//!
//! Each fetch has one detail, which may be null. The data is empty if there are no fetches, and the byte 0 if an entry
//! cannot be decoded.

use super::Head;
use crate::once::{self, REQUESTS_TABLE};
use crate::plan::RETAINED_MAX;
use crate::row::{Header, Row, Write, captured, clustering_of, seconds_of};
use crate::{Allowance, CqlSemantics};
use cql_value::encoding::{put_bytes, put_nullable};
use protocol::message::ReadOk;
use protocol::{Blob, Bytes, HEADER, Key, KeyReader, PartitionReader, SOLE_ENTRY, Semantics, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const READ: u8 = 1;
const UNREADABLE: u8 = 0;
/// A fetch of more rows would delay the other members of a bundle.
const SMALL_ROWS_MAX: u32 = 16;

/// The partitions of a program, each with what the program reads there.
pub(super) type Footprint = BTreeMap<Key, BTreeSet<Fetch>>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Fetch {
    /// The entry with this name, and the retained tombstones that cover it.
    Row(Bytes),
    /// The detail is the name of the last row, if the limit has ended the fetch.
    Rows(Rows),
    /// The detail is the value of a [`crate::plan::ReadMode::Retained`] read.
    Retained,
    /// The detail is what the program's native body reads.
    Native,
}

/// The first rows in a range of entry names that have a value or a retained tombstone in any column.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Rows {
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
    pub(super) backwards: bool,
    /// The static row does not count. It is the last field, so that fetches of one range sort by it.
    pub(super) limit: u32,
}

impl Rows {
    pub(super) fn all(Span { start, end }: Span) -> Self {
        Self { start, end, backwards: false, limit: u32::MAX }
    }

    pub(super) fn span(&self) -> Span {
        Span { start: self.start.clone(), end: self.end.clone() }
    }
}

impl Fetch {
    pub(super) fn is_small(&self) -> bool {
        match self {
            Self::Row(_) => true,
            Self::Rows(rows) => rows.limit <= SMALL_ROWS_MAX,
            Self::Retained | Self::Native => false,
        }
    }
}

impl Head {
    pub(super) fn fetches_of(&self, key: &Key) -> Option<&BTreeSet<Fetch>> {
        self.fetches.binary_search_by(|(other, _)| other.cmp(key)).ok().map(|index| &self.fetches[index].1)
    }
}

/// See [`Semantics::reader`].
pub(crate) fn reader(body: &Blob, at: Timestamp) -> KeyReader<'_> {
    let head = super::open(body).map(|(head, _)| head).unwrap_or_default();
    let share = Allowance::limit_of(body).map(|bytes| bytes / head.fetches.len().max(1));
    Box::new(move |key, rows| {
        if let Some(once) = head.once.filter(|_| key.table == REQUESTS_TABLE) {
            return once::look_up(&once, rows, at);
        }
        let Some(fetches) = head.fetches_of(key) else { return Vec::new() };
        match read(&head, key, fetches, rows, at, share.unwrap_or(ReadOk::BYTES_MAX)) {
            Some(data) if share.is_some_and(|share| data.len() > share) => ReadOk::WITHHELD.to_vec(),
            Some(data) => data,
            None => vec![UNREADABLE],
        }
    })
}

/// It stops once the data exceeds `bytes_max`, which fails the transaction.
fn read(
    head: &Head,
    key: &Key,
    fetches: &BTreeSet<Fetch>,
    rows: &mut dyn PartitionReader,
    at: Timestamp,
    bytes_max: usize,
) -> Option<Vec<u8>> {
    let now = seconds_of(at);
    let header = rows.get(HEADER);
    let header = Header::open(header.as_deref())?;
    let mut copies = Write::default().encode(crate::PLAN_VERSION_2);
    let mut details = Vec::new();
    for fetch in fetches {
        let detail = match fetch {
            _ if copies.len() > bytes_max => None,
            Fetch::Row(name) => {
                let entry = rows.get(name);
                Row::of_entry(&header, clustering_of(name)?, entry.as_deref(), now)?
                    .put_copy(&mut copies, bytes_max)?;
                None
            }
            Fetch::Rows(wanted) => {
                clustering_of(&wanted.start)?;
                let mut count = 0;
                let mut last = None;
                let mut visit = |name: &[u8], value: &[u8]| {
                    let row = Row::open(&header, clustering_of(name)?, value, now)?;
                    if row.is_occupied() {
                        row.put_copy(&mut copies, bytes_max)?;
                        count += u32::from(name != SOLE_ENTRY);
                        last = (count >= wanted.limit).then(|| name.to_vec());
                    }
                    row.end(last.is_none() && copies.len() <= bytes_max)
                };
                let mut goes_on = Some(true);
                rows.scan(&wanted.span(), wanted.backwards, &mut |name, value| {
                    goes_on = visit(name, value);
                    goes_on == Some(true)
                });
                goes_on?;
                last
            }
            Fetch::Retained => match header.retained(now)? {
                (RETAINED_MAX.., Some(newest)) => Some(newest.to_be_bytes().to_vec()),
                _ => None,
            },
            Fetch::Native => Some(CqlSemantics.read(head.native.as_ref()?, key, rows, at)),
        };
        put_nullable(&mut details, detail.as_deref());
    }
    let mut out = Vec::with_capacity(8 + copies.len() + details.len());
    out.push(READ);
    put_bytes(&mut out, &copies);
    out.extend_from_slice(&details);
    Some(out)
}

/// See [`Semantics::read_after`]. The execution applies the write to its image, so any write will do.
pub(crate) fn read_after(body: &Blob, key: &Key, data: &[u8], write: &[u8]) -> Option<Vec<u8>> {
    if body.kind != crate::BLOB_PROGRAM || key.table == REQUESTS_TABLE {
        return None;
    }
    let write = if data.first() == Some(&READ) { captured::effective(write)? } else { &[] };
    Some([data, write].concat())
}
