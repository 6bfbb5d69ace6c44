//! The body of a transaction. It holds column ids and types, so any node can execute or recover it without a schema.
//!
//! ```text
//! body       tables | keys | reads | conditions | returning | writes       each is a count followed by entries
//! table      number u32 | name | key columns u8 | clustering columns u8 | column*
//! column     number u16 | flags u8, 1 = descending, 2 = static | type | name
//! key        table | partition key                                         in the order of the transaction's keys
//! read       key | slice* | limit + 1 or 0 | backwards u8 | columns u16*, top bit = its write time, next = its time to live
//! slice      0 | prefix of the clustering key, or 1 | start | 0 or end + 1
//! reference  read | column + 1, or 0 for the row | [part: 0 whole, 1 | element, 2 | field u16]
//! condition  reference | test u8 | [value, or count and values for IN]
//! returning  0, or 1 | rows, or 2 | references, or 3 | read + 1 or 0 | columns u16*, or 4 | rows | filter*
//! rows       first read | reads | limit + 1 or 0 | item*
//! filter     column | comparison u8 | value*
//! item       kind u8 | column + 1, or 0 | part
//! write      key | kind u8 | [read of the rows to delete] | clustering | times u8, 1 = shown i64, 2 = ttl u32 | those | assignment*
//! assignment column | op u8 | value | [read of the old value] | [part]
//! value      0 null, 1 | bytes, 2 | reference
//! ```
//!
//! Version 2 puts a header before the body and adds some codes. The binder uses it only for statements that need it.
//!
//! ```text
//! header     flags u8, 1 = BEGIN TRANSACTION, 2 = a [`Logic`] in MessagePack follows the writes |
//!            for each table: ids of dropped columns u16*
//!            with the flag 4: length | constraints in MessagePack
//! read       the backwards byte also holds the read mode, shifted left by one; columns may be clustering columns
//!            if its top bit is set, a byte budget follows it; a column with both top bits is fetched as cells
//! write      times u8, 4 = gc_grace_seconds u32; 8 = keep deletions
//! test       11 = any fetched column has a value
//! returning  5 | read | columns u16*, or 6 | rows | filter* | limit per partition + 1,
//!            or 7 | page rows | page bytes | flags u8, 1 = may complete | returning of kind 1, 4 or 6
//! op         5 = delete the column, 6 = keep a clustering value as written, 7 = ensure a value
//! value      3 | index into the values of the logic
//! filter     the other codes of [`FilterKind`]
//! ```
//!
//! A plan of either version that computes a number states the [`OnOverflow`] of each table in the flags of its first
//! column: 4 = warn, 8 = fail. The flag 8 of a header is [`Header::omits_columns`], and the flag 2 of a page is
//! [`PageLimit::counts_rows`].

mod decode;
mod derived;
mod encode;
mod filter;
mod list;
mod logic;
mod metering;

pub(crate) use derived::{DEPTH_MAX, Derived};
pub(crate) use filter::{Filter, FilterKind};
pub(crate) use list::List;
pub(crate) use logic::{Branch, Logic, StatementLogic};

use crate::check::Check;
use crate::overflow::OnOverflow;
use cql_syntax::ast::{Comparison, Function};
use cql_value::Type;
use protocol::TableId;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;

/// A decoded transaction body. All indices in it have been checked.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) tables: List<PlanTable<'a>>,
    pub(crate) steps: Steps<'a>,
}

/// A plan without its tables, which are encoded once per prepared statement.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Steps<'a> {
    /// Present in version 2 only.
    pub(crate) header: Option<Cow<'a, Header>>,
    pub(crate) keys: List<PlanKey<'a>>,
    pub(crate) reads: Vec<Read<'a>>,
    pub(crate) conditions: Vec<(ColumnRef<'a>, Test<'a>)>,
    pub(crate) returning: Returning<'a>,
    pub(crate) writes: Vec<PlanWrite<'a>>,
    /// Present if a transaction has branches or expressions (version 2).
    pub(crate) logic: Option<Logic>,
}

/// The header of a version 2 plan.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Header {
    /// In `BEGIN TRANSACTION` an assignment survives a deletion of its row; in a batch the deletion usually wins.
    pub(crate) is_transaction: bool,
    /// For each table, the sorted ids of its dropped columns. Their cells do not keep a row alive.
    pub(crate) dropped: Vec<Vec<u16>>,
    /// The constraints of the tables that the plan writes.
    pub(crate) checks: Vec<Check>,
    /// Whether it is a SELECT whose quorum table has a collection that it does not use.
    pub(crate) omits_columns: bool,
}

/// A table and the columns that the plan uses, primary key columns first.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlanTable<'a> {
    pub(crate) id: TableId,
    /// `keyspace.table`, for warnings and errors.
    pub(crate) name: Name<'a>,
    pub(crate) partition_count: usize,
    pub(crate) clustering_count: usize,
    pub(crate) columns: Vec<PlanColumn<'a>>,
    pub(crate) on_overflow: OnOverflow,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlanColumn<'a> {
    pub(crate) id: u16,
    pub(crate) ty: Type,
    pub(crate) descending: bool,
    pub(crate) is_static: bool,
    pub(crate) name: Name<'a>,
}

/// A table or column name. It is rarely displayed, so UTF-8 decoding is deferred until then.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Name<'a>(pub(crate) Cow<'a, [u8]>);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlanKey<'a> {
    pub(crate) table: usize,
    pub(crate) partition: Cow<'a, [u8]>,
}

/// A read of the rows of one partition whose clustering keys lie in any of the slices.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Read<'a> {
    pub(crate) key: usize,
    /// Sorted and disjoint.
    pub(crate) slices: Slices<'a>,
    pub(crate) limit: Option<u32>,
    /// Whether rows are read in reverse clustering order.
    pub(crate) backwards: bool,
    pub(crate) mode: ReadMode,
    /// The read stops after the row that brings its encoded rows to this many bytes or more (version 2).
    pub(crate) budget: Option<u32>,
    /// The columns to fetch. [`WRITE_TIME`] or [`TIME_TO_LIVE`] in an index fetches that property instead of the value.
    pub(crate) columns: Columns<'a>,
}

/// Which rows a read returns. Version 1 has only [`Self::Select`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum ReadMode {
    /// The live rows. If there are none and the whole partition is read, the static row.
    Select = 0,
    /// The live rows. If there are none, the static row, provided that a fetched static column has a value.
    Tested = 1,
    /// Like [`Self::Tested`], but only rows created by INSERT. Cassandra ignores regular cells when a conditional
    /// statement concerns static columns only.
    TestedStatics = 2,
    /// The one row that the slice names, even if it does not exist; the empty slice names the static row. A column is
    /// fetched as its own cell, or with [`CELLS`] as all its cells. Retained tombstones are included.
    Stored = 3,
    /// The rows that a DELETE would change: those with a value or a retained tombstone in any column.
    Occupied = 4,
    /// No row, unless the partition has [`RETAINED_MAX`] retained range tombstones. Then one, whose value is the newest
    /// of their timestamps.
    Retained = 5,
}

pub(crate) type Slices<'a> = List<Slice<'a>>;

/// A range of clustering keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Slice<'a> {
    /// The keys that start with these bytes.
    Prefix(Cow<'a, [u8]>),
    /// An inclusive start and an exclusive end; `None` is unbounded.
    Between(Cow<'a, [u8]>, Option<Cow<'a, [u8]>>),
}

/// Flag in a fetched column's index: fetch the write time instead of the value.
pub(crate) const WRITE_TIME: u16 = 0x8000;

/// Flag in a fetched column's index: fetch the remaining TTL instead of the value.
pub(crate) const TIME_TO_LIVE: u16 = 0x4000;

/// Flags in a fetched column's index: fetch its cells with their write times and expiries (version 2).
pub(crate) const CELLS: u16 = WRITE_TIME | TIME_TO_LIVE;

/// A column of a [`ReadMode::Stored`] read that stands for the row. Its cells are the liveness marker, and a tombstone
/// with the newest timestamp of the retained tombstones that cover the row.
pub(crate) const ROW_TIMES: u16 = CELLS;

/// A column of the read of an [`Op::KeepKey`] that stands for the row: the newest write time of its values and its
/// liveness marker (version 2). Column 0 is part of the key, so it has no write time of its own.
pub(crate) const ROW_WRITE_TIME: u16 = WRITE_TIME;

/// The version of a plan's layout, without its flags.
pub(crate) fn layout_of(version: u8) -> u8 {
    version & !(crate::PLAN_METERED | crate::PLAN_LARGE | crate::PLAN_CAPTURED | crate::PLAN_ALLOWANCE)
}

/// A range DELETE that finds at most this many rows writes a tombstone for each (version 2).
pub(crate) const FEW_ROWS: u32 = 64;

/// The most retained range tombstones in a partition. One that overlaps others counts once for each part (version 2).
pub(crate) const RETAINED_MAX: usize = 10_000;

/// Splits a fetched column into the requested property and the column index.
pub(crate) fn fetched_of(column: usize) -> (Fetched, usize) {
    let index = column & !usize::from(WRITE_TIME | TIME_TO_LIVE);
    let has = |bit: u16| column & usize::from(bit) != 0;
    match (has(WRITE_TIME), has(TIME_TO_LIVE)) {
        (true, true) => (Fetched::Cells, index),
        (true, false) => (Fetched::WriteTime, index),
        (false, true) => (Fetched::TimeToLive, index),
        (false, false) => (Fetched::Value, index),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fetched {
    Value,
    WriteTime,
    TimeToLive,
    Cells,
}

/// Indices of columns, two bytes each.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Columns<'a>(pub(crate) Cow<'a, [u8]>);

/// A column of the first row of a read, a part of one, or the row itself.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ColumnRef<'a> {
    pub(crate) read: usize,
    pub(crate) column: Option<usize>,
    pub(crate) part: Part<'a>,
}

/// A part of a collection or user type.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Part<'a> {
    Whole,
    Element(Cow<'a, [u8]>),
    Field(u16),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Test<'a> {
    Null,
    NotNull,
    Compare(Comparison, Cow<'a, [u8]>),
    /// The column equals one of these values; `None` is null.
    In(Vec<Option<Cow<'a, [u8]>>>),
    /// A list or set contains this element, or a map contains this value.
    Contains(Cow<'a, [u8]>),
    /// A map contains this key.
    ContainsKey(Cow<'a, [u8]>),
    /// Any fetched column of the row has a value (version 2).
    AnyValue,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Returning<'a> {
    Nothing,
    /// The rows of `reads` consecutive reads, starting at `first`.
    Rows {
        first: usize,
        reads: usize,
        limit: Option<u32>,
        /// The most rows to return from each read, counted after filtering (version 2).
        per_partition: Option<u32>,
        items: Vec<Item<'a>>,
        /// A row is returned only if it passes every filter.
        filters: Vec<Filter<'a>>,
        /// Present if the result may be a part of the rows (version 2).
        page: Option<PageLimit>,
    },
    References(Vec<ColumnRef<'a>>),
    /// `[applied]`. If it is false and `read` found a row, also these columns of the first row.
    Applied {
        read: Option<usize>,
        columns: Columns<'a>,
    },
    /// Like [`Self::Applied`], but returns every row of the read (version 2).
    Conditional {
        read: usize,
        columns: Columns<'a>,
    },
}

/// The most that the result of a paged SELECT may hold. It always holds the first row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PageLimit {
    pub(crate) rows: u32,
    pub(crate) bytes: u32,
    /// Whether the reads cover the whole statement, so that a result that fits is returned as an ordinary row set.
    pub(crate) may_complete: bool,
    /// Whether the result says how many rows were read.
    pub(crate) counts_rows: bool,
}

/// A column of a result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Item<'a> {
    pub(crate) function: Option<Function>,
    /// `None` is `count(*)`.
    pub(crate) column: Option<usize>,
    pub(crate) part: Part<'a>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlanWrite<'a> {
    pub(crate) key: usize,
    pub(crate) kind: WriteKind,
    pub(crate) clustering: Cow<'a, [u8]>,
    /// The USING TIMESTAMP value. In version 1 it only sets what `writetime()` returns.
    pub(crate) shown: Option<i64>,
    /// The TTL in seconds, or one of the [`EXPIRIES`]; never zero.
    pub(crate) ttl: Option<u32>,
    /// The table's `gc_grace_seconds`, if the write may leave a retained tombstone (version 2).
    pub(crate) grace: Option<u32>,
    /// Whether its deletions are retained although it has no USING TIMESTAMP (version 2).
    pub(crate) keeps_deletions: bool,
    /// Whether `keeps_deletions` also retains the deletion that assigning a whole collection implies, after the new
    /// elements have expired (version 2).
    pub(crate) keeps_overwrites: bool,
    /// Whether its tombstones and expiring values beat equal stored ones (version 2). A second later they would anyway,
    /// and only a write that beats the stored data competes with the plan's other writes.
    pub(crate) wins_ties: bool,
    /// Whether its values beat the stored ones with the same timestamp and expiry, whatever their bytes (version 2). They
    /// have a TTL, so a second later they would anyway.
    pub(crate) renews: bool,
    /// Whether a range deletion with `keeps_deletions` fails if its partition can retain no more (version 2, from cluster
    /// version 7). Otherwise it deletes the rows, and warns.
    pub(crate) needs_retention: bool,
    pub(crate) assignments: Vec<Assigned<'a>>,
}

/// The values of [`PlanWrite::ttl`] that are seconds since 1970: the years 1990 to 2089. All exceed the longest TTL.
pub(crate) const EXPIRIES: std::ops::Range<u32> = 631_152_000..3_786_912_000;

impl PlanWrite<'_> {
    /// The second since 1970 at which the values expire, if they are written in the second `now`.
    pub(crate) fn expiry(&self, now: u64) -> Option<u64> {
        self.ttl.map(|ttl| if EXPIRIES.contains(&ttl) { u64::from(ttl) } else { now + u64::from(ttl) })
    }

    /// The second of USING EXPIRY.
    pub(crate) fn fixed_expiry(&self) -> Option<u32> {
        self.ttl.filter(|ttl| EXPIRIES.contains(ttl))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteKind {
    /// Assigns columns.
    Update,
    /// Assigns columns and sets the row's liveness marker.
    Insert,
    /// Deletes one row.
    DeleteRow,
    /// Deletes the partition.
    DeletePartition,
    /// Deletes the rows that this read has found, or in version 2 all rows in its slices.
    DeleteFound(usize),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Assigned<'a> {
    pub(crate) column: usize,
    pub(crate) op: Op,
    pub(crate) value: Value<'a>,
    /// The read of the old value, if [`Op::reads_old_value`]. Version 2 edits collections without it.
    pub(crate) read: Option<usize>,
    /// The element or field that [`Op::Put`] changes.
    pub(crate) part: Part<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Op {
    Set = 0,
    /// Adds to the old value.
    Add = 1,
    /// Subtracts from the old value.
    Subtract = 2,
    /// Prepends elements to a list.
    Prepend = 3,
    /// Replaces or removes one element or field.
    Put = 4,
    /// `DELETE column` (version 2). Unlike setting a collection to null, it also removes elements that the same batch adds.
    Delete = 5,
    /// Stores a clustering value as the client wrote it, unless the row already exists (version 2).
    KeepKey = 6,
    /// Gives the column its default if the write creates the row, or if the column has NOT NULL and no value. A null default
    /// fails the write. Any other assignment to the cell takes its place (version 2, from cluster version 7).
    Ensure = 7,
}

impl Op {
    pub(crate) fn reads_old_value(self) -> bool {
        !matches!(self, Self::Set | Self::Delete)
    }

    /// Whether the statement has asked for it. The binder adds the others.
    pub(crate) fn is_explicit(self) -> bool {
        !matches!(self, Self::KeepKey | Self::Ensure)
    }

    /// How CQL spells [`Self::Add`] or [`Self::Subtract`].
    pub(crate) fn sign(self) -> &'static str {
        if self == Self::Subtract { "-=" } else { "+=" }
    }
}

impl Steps<'_> {
    /// The version of the encoded plan.
    pub(crate) fn version(&self) -> u8 {
        if self.header.is_some() { crate::PLAN_VERSION_2 } else { crate::BLOB_VERSION }
    }

    /// Whether the plan's other writes survive `deletion` although they have its timestamp. In a batch with IF, Cassandra
    /// dates partition and range deletions just before them.
    pub(crate) fn is_dated_before_writes(&self, deletion: &PlanWrite<'_>) -> bool {
        let is_clustered_row = deletion.kind == WriteKind::DeleteRow && !deletion.clustering.is_empty();
        matches!(self.returning, Returning::Conditional { .. }) && !is_clustered_row
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Bytes(Cow<'a, [u8]>),
    Reference(ColumnRef<'a>),
    /// An index into [`Logic::values`] (version 2).
    Computed(usize),
}

impl Slice<'_> {
    pub(crate) fn start(&self) -> &[u8] {
        match self {
            Self::Prefix(start) | Self::Between(start, _) => start,
        }
    }

    /// A lower bound of the encoded size.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Prefix(start) | Self::Between(start, None) => 2 + start.len(),
            Self::Between(start, Some(end)) => 3 + start.len() + end.len(),
        }
    }

    /// The exclusive end; `None` is unbounded.
    pub(crate) fn end(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Between(_, end) => end.as_deref().map(Cow::Borrowed),
            Self::Prefix(prefix) => {
                let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
                Some(Cow::Owned([&prefix[..last], &[prefix[last] + 1]].concat()))
            }
        }
    }

    /// The start and the end of the range tombstone that deletes the slice. It spares the static row, which has the empty
    /// clustering key.
    pub(crate) fn deleted_range(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        (self.start().max(&[0]).to_vec(), self.end().map(Vec::from))
    }

    /// Whether the slice contains `clustering`, which must not precede the slice's start.
    pub(crate) fn reaches(&self, clustering: &[u8]) -> bool {
        match self {
            Self::Prefix(prefix) => clustering.starts_with(prefix),
            Self::Between(_, end) => end.as_ref().is_none_or(|end| clustering < &**end),
        }
    }
}

impl<'a> Columns<'a> {
    pub(crate) fn of(indices: &[u16]) -> Columns<'static> {
        Columns(Cow::Owned(indices.iter().flat_map(|index| index.to_be_bytes()).collect()))
    }

    /// The indices, including their [`WRITE_TIME`] and [`TIME_TO_LIVE`] flags.
    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.as_chunks().0.iter().map(|pair| usize::from(u16::from_be_bytes(*pair)))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len() / 2
    }

    pub(crate) fn borrowed(&'a self) -> Self {
        Columns(Cow::Borrowed(&self.0))
    }
}

/// A comparison is encoded as its position here plus [`FIRST_COMPARISON`].
const COMPARISONS: [Comparison; 6] =
    [Comparison::Eq, Comparison::Ne, Comparison::Lt, Comparison::Le, Comparison::Gt, Comparison::Ge];

const FIRST_COMPARISON: u8 = 2;

const IN: u8 = 8;

const CONTAINS: u8 = 9;

const CONTAINS_KEY: u8 = 10;

const ANY_VALUE: u8 = 11;

/// Flags in the first byte of a header.
const IS_TRANSACTION: u8 = 1;
const HAS_LOGIC: u8 = 2;
const HAS_CHECKS: u8 = 4;
const OMITS_COLUMNS: u8 = 8;
/// Flags of a [`PageLimit`].
const MAY_COMPLETE: u8 = 1;
const COUNTS_ROWS: u8 = 2;
/// Flag in a read's backwards byte: a byte budget follows.
const HAS_BUDGET: u8 = 0x80;

/// The position of a table's [`OnOverflow`] in the flags of its first column.
const ON_OVERFLOW_SHIFT: u8 = 2;

/// The kind of `returning` that puts a [`PageLimit`] before a row set.
const PAGED: u8 = 7;

/// A function is encoded as its position here plus one.
const FUNCTIONS: [Function; 9] = Function::ALL;
