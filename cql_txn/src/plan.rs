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
//! header     BEGIN TRANSACTION u8 | for each table: ids of dropped columns u16*
//! read       the backwards byte also holds the read mode, shifted left by one; columns may be clustering columns
//! test       11 = any fetched column has a value
//! returning  5 | read | columns u16*, or 6 | rows | filter* | limit per partition + 1
//! op         5 = delete the column, 6 = keep a clustering value as written
//! ```

mod decode;
mod encode;

use crate::ast::{Comparison, Function};
use crate::value::Type;
use protocol::TableId;
use std::borrow::Cow;
use std::fmt;

/// A decoded body; indices within it have been checked.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) tables: Vec<PlanTable<'a>>,
    pub(crate) steps: Steps<'a>,
}

/// All of a plan but its tables, which are encoded once per prepared statement.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Steps<'a> {
    /// Present in version 2 only.
    pub(crate) header: Option<Cow<'a, Header>>,
    pub(crate) keys: Vec<PlanKey<'a>>,
    pub(crate) reads: Vec<Read<'a>>,
    pub(crate) conditions: Vec<(ColumnRef<'a>, Test<'a>)>,
    pub(crate) returning: Returning<'a>,
    pub(crate) writes: Vec<PlanWrite<'a>>,
}

/// The header of a version 2 plan.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Header {
    /// In `BEGIN TRANSACTION` an assignment survives a deletion of its row; in a batch the deletion usually wins.
    pub(crate) is_transaction: bool,
    /// For each table, the sorted ids of its dropped columns. Their cells do not keep a row alive.
    pub(crate) dropped: Vec<Vec<u16>>,
}

/// A table and those of its columns that the plan names; the columns of its key come first.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlanTable<'a> {
    pub(crate) id: TableId,
    /// Keyspace and table, for warnings.
    pub(crate) name: Name<'a>,
    pub(crate) partition_count: usize,
    pub(crate) clustering_count: usize,
    pub(crate) columns: Vec<PlanColumn<'a>>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlanColumn<'a> {
    pub(crate) id: u16,
    pub(crate) ty: Type,
    pub(crate) descending: bool,
    pub(crate) is_static: bool,
    pub(crate) name: Name<'a>,
}

/// Hardly ever shown, so it is not looked at before.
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

/// The rows of one key whose clustering keys lie in any of the slices.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Read<'a> {
    pub(crate) key: usize,
    /// In order, none within another.
    pub(crate) slices: Slices<'a>,
    pub(crate) limit: Option<u32>,
    /// From the last row to the first.
    pub(crate) backwards: bool,
    pub(crate) mode: ReadMode,
    /// Values fetched, none of them part of the key; with [`WRITE_TIME`] or [`TIME_TO_LIVE`] that of the value.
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
}

pub(crate) type Slices<'a> = Vec<Slice<'a>>;

/// A run of clustering keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Slice<'a> {
    /// Those that begin with this.
    Prefix(Cow<'a, [u8]>),
    /// From the first on up to, and without, the second, or to the end.
    Between(Cow<'a, [u8]>, Option<Cow<'a, [u8]>>),
}

/// Bit of a fetched column that asks for the time of writing instead of the value.
pub(crate) const WRITE_TIME: u16 = 0x8000;

/// The same for the seconds that the value still lives.
pub(crate) const TIME_TO_LIVE: u16 = 0x4000;

/// What is fetched of a column, and its index.
pub(crate) fn fetched_of(column: usize) -> (Fetched, usize) {
    let index = column & !usize::from(WRITE_TIME | TIME_TO_LIVE);
    let has = |bit: u16| column & usize::from(bit) != 0;
    match (has(WRITE_TIME), has(TIME_TO_LIVE)) {
        (true, _) => (Fetched::WriteTime, index),
        (false, true) => (Fetched::TimeToLive, index),
        (false, false) => (Fetched::Value, index),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fetched {
    Value,
    WriteTime,
    TimeToLive,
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
#[derive(Clone, PartialEq, Debug)]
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
    /// One of these, `None` being null.
    In(Vec<Option<Cow<'a, [u8]>>>),
    /// A list or set with this element, a map with this value.
    Contains(Cow<'a, [u8]>),
    /// A map with this key.
    ContainsKey(Cow<'a, [u8]>),
    /// Any fetched column of the row has a value (version 2).
    AnyValue,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Returning<'a> {
    Nothing,
    /// The rows of so many reads, one after the other.
    Rows {
        first: usize,
        reads: usize,
        limit: Option<u32>,
        /// The most rows to return from each read, counted after filtering (version 2).
        per_partition: Option<u32>,
        items: Vec<Item<'a>>,
        /// Only rows that pass all of these.
        filters: Vec<Filter<'a>>,
    },
    References(Vec<ColumnRef<'a>>),
    /// Whether the conditions held; if not, and this read found a row, these columns of it.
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

/// What a column must be for its row to be shown; null is nothing of it.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Filter<'a> {
    pub(crate) column: usize,
    pub(crate) comparison: Comparison,
    /// Any of these will do.
    pub(crate) values: Vec<Cow<'a, [u8]>>,
}

/// A column of a result.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Item<'a> {
    pub(crate) function: Option<Function>,
    /// `None` counts rows.
    pub(crate) column: Option<usize>,
    pub(crate) part: Part<'a>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlanWrite<'a> {
    pub(crate) key: usize,
    pub(crate) kind: WriteKind,
    pub(crate) clustering: Cow<'a, [u8]>,
    /// What `writetime()` will show.
    pub(crate) shown: Option<i64>,
    /// How long the values will live; never zero. *Units*: seconds.
    pub(crate) ttl: Option<u32>,
    pub(crate) assignments: Vec<Assigned<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteKind {
    /// Assigns.
    Update,
    /// Assigns and makes the row exist.
    Insert,
    /// Deletes one row.
    DeleteRow,
    /// Deletes the partition.
    DeletePartition,
    /// Deletes the rows that this read has found.
    DeleteFound(usize),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Assigned<'a> {
    pub(crate) column: usize,
    pub(crate) op: Op,
    pub(crate) value: Value<'a>,
    /// The read of the old value, for every [`Op`] but Set.
    pub(crate) read: Option<usize>,
    /// For [`Op::Put`].
    pub(crate) part: Part<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Op {
    Set = 0,
    /// Adds to the old value.
    Add = 1,
    /// Subtracts from it.
    Subtract = 2,
    /// Puts elements in front of it.
    Prepend = 3,
    /// Replaces or removes a part of it.
    Put = 4,
    /// `DELETE column` (version 2). Unlike setting a collection to null, it also removes elements that the same batch adds.
    Delete = 5,
    /// Stores a clustering value as the client wrote it, unless the row already exists (version 2).
    KeepKey = 6,
}

impl Op {
    pub(crate) fn reads_old_value(self) -> bool {
        !matches!(self, Self::Set | Self::Delete)
    }
}

impl Steps<'_> {
    /// The version of the encoded plan.
    pub(crate) fn version(&self) -> u8 {
        if self.header.is_some() { crate::PLAN_VERSION_2 } else { crate::BLOB_VERSION }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Bytes(Cow<'a, [u8]>),
    Reference(ColumnRef<'a>),
}

impl Slice<'_> {
    pub(crate) fn start(&self) -> &[u8] {
        match self {
            Self::Prefix(start) | Self::Between(start, _) => start,
        }
    }

    /// Whether a clustering key not before the start lies within.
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

    /// With the bits [`WRITE_TIME`] and [`TIME_TO_LIVE`] where they are set.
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

/// Numbers on the wire: position here plus two.
const COMPARISONS: [Comparison; 6] =
    [Comparison::Eq, Comparison::Ne, Comparison::Lt, Comparison::Le, Comparison::Gt, Comparison::Ge];

const FIRST_COMPARISON: u8 = 2;

const IN: u8 = 8;

const CONTAINS: u8 = 9;

const CONTAINS_KEY: u8 = 10;

const ANY_VALUE: u8 = 11;

/// Numbers on the wire: position here plus one.
const FUNCTIONS: [Function; 8] = Function::ALL;
