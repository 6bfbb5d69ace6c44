//! What a program asks of the replicas of a partition, and their answer.
//!
//! ```text
//! data       1 | length | rows, as a write | detail* | [the write of the earlier members of its bundle]
//! ```
//!
//! Each of the [`Scopes`] has one detail, which may be null. The data is empty if there are no fetches, and the byte 0 if
//! an entry cannot be decoded.

use super::Head;
use crate::once::{self, REQUESTS_TABLE};
use crate::plan::RETAINED_MAX;
use crate::row::image::CellPosition;
use crate::row::{Header, Row, Selection, Write, captured, clustering_of, seconds_of};
use crate::{Allowance, BodyKind, CqlSemantics};
use cql_value::encoding::{Reader, put_bytes, put_nullable};
use protocol::message::ReadOk;
use protocol::{
    Blob, Bytes, HEADER, Key, KeyReader, PartitionReader, RangeReader, SOLE_ENTRY, Semantics, SizeLimits, Span,
    TableId, Timestamp,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const READ: u8 = 1;
const UNREADABLE: u8 = 0;
/// A fetch of more rows would delay the other members of a bundle.
const SMALL_ROWS_MAX: u32 = 16;
/// See [`Fetch::SmallRow`] and [`Fetch::Piece`]. Both sizes are part of the format.
const SMALL_ROW_BYTES: usize = 4 << 10;
pub(super) const PIECE_BYTES: usize = 4 << 20;
/// See [`Fetch::RowImage`]. The outcome of a row's DELETE must hold its image, and its keys.
pub(super) const IMAGE_BYTES_MAX: usize = SizeLimits::LARGE.outcome - (256 << 10);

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
    /// Like [`Self::Row`] if the copy is small. Otherwise it copies nothing, and the detail is null. This variant and the
    /// following ones need [`super::LAYOUT_2`].
    SmallRow(Bytes),
    /// Like [`Self::SmallRow`], for a copy of up to [`IMAGE_BYTES_MAX`].
    RowImage(Bytes),
    /// The detail is the [`Piece`] of this row that starts here.
    Piece(Bytes, CellPosition),
    /// Another fetch, which copies only these cells of its rows.
    Only(Box<Self>, Selection),
}

/// Some values of a row that is too large for one transaction.
#[derive(Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) write: Bytes,
    pub(super) next: Option<CellPosition>,
}

/// Fetches other than [`Fetch::Only`], each with all the cells that are wanted of its rows.
#[derive(Clone, Default)]
pub(super) struct Scopes(pub(super) BTreeMap<Fetch, Selection>);

impl Scopes {
    pub(super) fn add(&mut self, scope: Fetch, selection: &Selection) {
        self.0.entry(scope).or_default().extend(selection);
    }

    pub(super) fn into_fetches(self) -> BTreeSet<Fetch> {
        // Collecting would first sort them in a vector.
        let mut fetches = BTreeSet::new();
        fetches.extend(self.0.into_iter().map(|(scope, selection)| scope.only(selection)));
        fetches
    }
}

/// The [`Scopes`] of `fetches`, in order.
pub(super) fn scopes_of<'f>(fetches: impl IntoIterator<Item = &'f Fetch>) -> Vec<(&'f Fetch, Selection)> {
    let mut scopes: Vec<(&Fetch, Selection)> = Vec::new();
    for fetch in fetches {
        let selection = if let Fetch::Only(_, selection) = fetch { selection.clone() } else { Selection::WHOLE };
        scopes.push((fetch.scope(), selection));
    }
    scopes.sort_by_key(|(scope, _)| *scope);
    scopes.dedup_by(|(scope, selection), (kept, all)| {
        if scope == kept {
            all.extend(selection);
        }
        scope == kept
    });
    scopes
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
    pub(super) fn only(self, selection: Selection) -> Self {
        if selection == Selection::WHOLE { self } else { Self::Only(Box::new(self), selection) }
    }

    /// The fetch without its selection.
    pub(super) fn scope(&self) -> &Self {
        if let Self::Only(scope, _) = self { scope } else { self }
    }

    pub(super) fn needs_version_5(&self) -> bool {
        match self {
            Self::Row(_) | Self::Rows(_) | Self::Retained | Self::Native => false,
            Self::SmallRow(_) | Self::RowImage(_) | Self::Piece(..) | Self::Only(..) => true,
        }
    }

    pub(super) fn is_small(&self) -> bool {
        match self {
            Self::Row(_) | Self::SmallRow(_) => true,
            Self::Rows(rows) => rows.limit <= SMALL_ROWS_MAX,
            Self::Retained | Self::Native | Self::RowImage(_) | Self::Piece(..) => false,
            Self::Only(scope, _) => scope.is_small(),
        }
    }
}

impl Head {
    pub(super) fn fetches_of(&self, key: &Key) -> Option<&[Fetch]> {
        if let Some((_, fetches)) = self.by_table.iter().find(|(table, _)| *table == key.table) {
            return Some(fetches);
        }
        self.fetches.binary_search_by(|(other, _)| other.cmp(key)).ok().map(|index| &self.fetches[index].1[..])
    }
}

/// The tables that have several keys in `footprint`, all with the same fetches.
pub(super) fn by_table(footprint: &Footprint) -> Vec<(TableId, &BTreeSet<Fetch>)> {
    let mut tables: BTreeMap<TableId, Vec<&BTreeSet<Fetch>>> = BTreeMap::new();
    for (key, fetches) in footprint {
        tables.entry(key.table).or_default().push(fetches);
    }
    tables.retain(|_, all| all.len() > 1 && !all[0].is_empty() && all.iter().all(|fetches| *fetches == all[0]));
    tables.into_iter().map(|(table, all)| (table, all[0])).collect()
}

/// Splits the data of one key into its rows, as a write, and what follows them.
pub(super) fn open_data(data: &[u8]) -> Option<(&[u8], Reader<'_>)> {
    let mut from = Reader(data.strip_prefix(&[READ])?);
    Some((from.bytes()?, from))
}

/// See [`Semantics::reader`].
pub(crate) fn reader(body: &Blob, at: Timestamp) -> KeyReader<'_> {
    let Some((head, _)) = super::open(body) else { return Box::new(|_, _| Vec::new()) };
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

/// Performs the fetches of a program's only key on each partition of a range. Its data have the key and the data of each,
/// both with their lengths.
pub(crate) struct RangeScout {
    head: Head,
    at: Timestamp,
    out: Vec<u8>,
}

impl RangeScout {
    /// A partition with more data is left to a read of its own, so that a reply and a batch stay small.
    const PARTITION_BYTES_MAX: usize = 16 << 10;

    pub(crate) fn of(body: &Blob, at: Timestamp) -> Option<Self> {
        let (head, _) = super::open(body).filter(|(head, _)| head.fetches.len() == 1)?;
        Some(Self { head, at, out: Vec::new() })
    }
}

impl RangeReader for RangeScout {
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool {
        let data = read(&self.head, key, &self.head.fetches[0].1, rows, self.at, Self::PARTITION_BYTES_MAX);
        let Some(data) = data.filter(|data| data.len() <= Self::PARTITION_BYTES_MAX) else { return false };
        put_bytes(&mut self.out, &key.partition);
        put_bytes(&mut self.out, &data);
        true
    }

    fn size(&self) -> usize {
        self.out.len()
    }

    fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }
}

/// Reads what `fetches` ask of one partition. Stops once the data exceeds `bytes_max`, which fails the transaction.
fn read(
    head: &Head,
    key: &Key,
    fetches: &[Fetch],
    rows: &mut dyn PartitionReader,
    at: Timestamp,
    bytes_max: usize,
) -> Option<Vec<u8>> {
    let now = seconds_of(at);
    let header = rows.get(HEADER);
    let header = Header::open(header.as_deref())?;
    let mut copies = Write::default().encode(crate::PLAN_VERSION_2);
    let mut details = Vec::new();
    let omits_absent = fetches.iter().any(Fetch::needs_version_5);
    let put_row = |name: &[u8], entry: Option<Bytes>, selection: &Selection, most: usize, copies: &mut Vec<u8>| {
        let row = Row::of_entry(&header, clustering_of(name)?, entry.as_deref(), now)?;
        if omits_absent && !row.is_occupied() && row.tombstone().is_none() {
            return row.end(());
        }
        row.put_copy(copies, selection, most)
    };
    for (fetch, selection) in &scopes_of(fetches) {
        let detail = match *fetch {
            _ if copies.len() > bytes_max => None,
            Fetch::Row(name) => {
                put_row(name, rows.get(name), selection, bytes_max, &mut copies)?;
                None
            }
            Fetch::Rows(wanted) => {
                clustering_of(&wanted.start)?;
                let mut count = 0;
                let mut last = None;
                let mut visit = |name: &[u8], value: &[u8]| {
                    let row = Row::open(&header, clustering_of(name)?, value, now)?;
                    if row.is_occupied() {
                        row.put_copy(&mut copies, selection, bytes_max)?;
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
            Fetch::SmallRow(name) | Fetch::RowImage(name) => {
                let most = if fetch.is_small() { SMALL_ROW_BYTES } else { IMAGE_BYTES_MAX };
                let start = copies.len();
                put_row(name, rows.get(name), selection, most, &mut copies)?;
                let is_small = copies.len() - start <= most;
                if !is_small {
                    copies.truncate(start);
                }
                is_small.then(Vec::new)
            }
            Fetch::Piece(name, start) if details.len() <= bytes_max => {
                let entry = rows.get(name);
                let row = Row::of_entry(&header, clustering_of(name)?, entry.as_deref(), now)?;
                let mut write = Write::default().encode(crate::PLAN_VERSION_2);
                let next = row.put_piece(&mut write, selection, start, PIECE_BYTES)?;
                Some(super::encode(&Piece { write: write.into(), next }))
            }
            Fetch::Piece(..) | Fetch::Only(..) => return None,
        };
        put_nullable(&mut details, detail.as_deref());
    }
    let mut out = Vec::with_capacity(8 + copies.len() + details.len());
    out.push(READ);
    put_bytes(&mut out, &copies);
    out.extend_from_slice(&details);
    Some(out)
}

/// See [`Semantics::read_after`]. The execution applies the write to its working set, so any write will do.
pub(crate) fn read_after(body: &Blob, key: &Key, data: &[u8], write: &[u8]) -> Option<Vec<u8>> {
    if body.kind != BodyKind::Program.tag() || key.table == REQUESTS_TABLE {
        return None;
    }
    let write = if data.first() == Some(&READ) { captured::effective(write)? } else { &[] };
    Some([data, write].concat())
}
