//! The interfaces between the row store and the language that defines the stored bytes.
//!
//! A partition is an ordered map from entry names to values. The entry named [`HEADER`] holds deletions that cover
//! other entries. The row store treats all names and values as opaque.

use crate::bytes::Bytes;
use crate::key::{Key, TableId};
use crate::message::IndexLookup;
use crate::semantics::UnknownFormat;
use crate::timestamp::{Hlc, Timestamp};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The name of a partition's header. It sorts before all other names.
///
/// It points at mapped memory. With the dangling pointer of `&[]`, glibc's AVX-512 `memcmp` takes 100 ns instead of 2.
pub const HEADER: &[u8] = b"\0".split_at(0).0;

/// The name of the only entry of a partition that is stored as one value, such as the schema.
pub const SOLE_ENTRY: &[u8] = &[1];

/// The name and value of an entry.
pub type Entry = (Bytes, Bytes);

/// A list of entries whose memory is reused for the next write.
#[derive(Clone, Debug, Default)]
pub struct EntryList {
    /// Those from `len` on are left over from earlier writes.
    entries: Vec<Entry>,
    len: usize,
    scratch: Vec<u8>,
}

impl EntryList {
    /// Empties the list and keeps its memory.
    pub fn clear(&mut self) {
        self.len = 0;
    }

    /// Adds an entry whose value `encode` appends to an empty vector. Adds none if that fails.
    pub fn push(&mut self, name: &[u8], encode: impl FnOnce(&mut Vec<u8>) -> Option<()>) -> Option<()> {
        self.scratch.clear();
        encode(&mut self.scratch)?;
        if self.len == self.entries.len() {
            self.entries.push(Entry::default());
        }
        self.entries[self.len].0.overwrite(name);
        self.entries[self.len].1.overwrite(&self.scratch);
        self.len += 1;
        Some(())
    }

    /// The entries.
    pub fn as_slice(&self) -> &[Entry] {
        &self.entries[..self.len]
    }
}

impl From<Vec<Entry>> for EntryList {
    fn from(entries: Vec<Entry>) -> Self {
        Self { len: entries.len(), entries, scratch: Vec::new() }
    }
}

/// A range of entry names.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Span {
    /// Inclusive lower bound.
    pub start: Bytes,
    /// Exclusive upper bound; `None` is unbounded.
    pub end: Option<Bytes>,
}

impl Span {
    /// Whether the span contains `name`.
    pub fn contains(&self, name: &[u8]) -> bool {
        *self.start <= *name && self.end.as_deref().is_none_or(|end| name < end)
    }

    /// Whether the span contains no name.
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// The bounds, for a range query on an ordered map. The span must not be empty.
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (Bound::Included(&self.start), self.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
    }
}

/// A consistent view of one partition.
///
/// It may omit entries for which [`RowFormat::is_void`] holds. After a cache miss or a disk error it returns nothing
/// more, and its owner discards the result of the read.
pub trait PartitionReader {
    /// The value of an entry. Cheaper than a scan.
    fn get(&mut self, name: &[u8]) -> Option<Bytes>;

    /// Passes the names and values in `span` to `visit`, in ascending or descending order, until it returns false.
    /// The span must not include the header.
    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool);

    /// Like [`Self::scan`], for a caller that keeps no value. That can save copying each of them.
    fn scan_borrowed(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        self.scan(span, backwards, &mut |name, value| visit(name, value));
    }

    /// Like [`Self::scan`], but may leave out the entries that lack the terms of any of the `lookups`. Which of
    /// those it passes varies between replicas.
    fn scan_terms(
        &mut self,
        _lookups: &[IndexLookup],
        span: &Span,
        backwards: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> bool,
    ) {
        self.scan(span, backwards, visit);
    }
}

/// Defines the stored entries of a kind of table, and the order of their versions. Every method is a pure function.
///
/// A *horizon* is a time below which every write has been merged and will never be merged again, and below which no
/// transaction reads. Purging at a horizon must not change the result of any read at or after it.
pub trait RowFormat: Send + Sync + 'static {
    /// The entries that `write`, executed at `at`, merges into its partition.
    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat>;

    /// Like [`Self::entries`], but replaces the contents of `list`. It need not allocate.
    fn list_entries(
        &self,
        table: TableId,
        at: Timestamp,
        write: &[u8],
        list: &mut EntryList,
    ) -> Result<(), UnknownFormat> {
        *list = self.entries(table, at, write)?.into();
        Ok(())
    }

    /// What `write` changes, if replicas must also keep it for the feed.
    fn captured_as(&self, _table: TableId, _write: &[u8]) -> Option<crate::ChangeKind> {
        None
    }

    /// Splits a partition that the first release stored as one value.
    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat>;

    /// Merges two values of one entry. Must be commutative, associative and idempotent in what reads return.
    ///
    /// An error stops the node. If a value is only damaged, the result should instead keep both and fail [`Self::check`].
    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat>;

    /// Fails if reads cannot decode the entry. It is for callers that copy entries without reading them.
    fn check(&self, _table: TableId, _name: &[u8], _value: &[u8]) -> Result<(), UnknownFormat> {
        Ok(())
    }

    /// Like [`Self::merge`], but replaces `one`. It need not allocate, because `scratch` may be overwritten.
    fn merge_in_place(
        &self,
        table: TableId,
        (name, other): &Entry,
        one: &mut Bytes,
        _scratch: &mut Vec<u8>,
    ) -> Result<(), UnknownFormat> {
        let merged = self.merge(table, name, one, other)?;
        one.overwrite(&merged);
        Ok(())
    }

    /// The spans of the deletions in `header` that executed below `horizon`, sorted and disjoint. They never include the
    /// header itself, nor a deletion that an earlier purge has dealt with and this one keeps. They may include newer
    /// deletions, because one of those may have superseded a deletion below the horizon.
    fn deleted_spans(&self, _table: TableId, _header: &[u8], _horizon: Hlc) -> Vec<Span> {
        Vec::new()
    }

    /// `header` without its marks of the deletions whose entries have been purged; `None` if it has none. Such a mark is
    /// true only in the store that has set it.
    fn without_sweep_marks(&self, _table: TableId, _header: &[u8]) -> Option<Bytes> {
        None
    }

    /// Whether reads treat the entry as absent at any time, also after newer writes are merged into it. A cache omits
    /// such entries, so that reads do not step over them. Never called for the header.
    ///
    /// The returned function serves one partition, so that its header is decoded once.
    fn is_void<'h>(&self, _table: TableId, _header: Option<&'h [u8]>) -> IsVoid<'h> {
        Box::new(|_, _| false)
    }

    /// [`Self::is_void`] for one entry.
    fn is_void_entry(&self, table: TableId, header: Option<&[u8]>, name: &[u8], value: &[u8]) -> bool {
        self.is_void(table, header)(name, value)
    }

    /// Removes deleted data, expired data and tombstones below `horizon` from the entries of one partition.
    ///
    /// The returned function maps a name and value to what remains, or to `None` if nothing does. It keeps a value that
    /// it cannot decode, so that reads go on failing. It is called for the header itself only after it was called for all
    /// entries in the header's [`Self::deleted_spans`], at the same horizon.
    fn purge<'h>(&self, _table: TableId, _header: Option<&'h [u8]>, _horizon: Hlc) -> Purge<'h> {
        Box::new(|_, value| Some(value.clone()))
    }

    /// What remains of an entry without the writes that executed below `floor`, if anything. A replica that has missed
    /// purged deletions keeps only that, and merges another replica's value into it.
    ///
    /// It may keep what no later write can take back, such as a deletion. The default suits entries that are never deleted.
    fn written_from(&self, _table: TableId, _name: &[u8], value: &Bytes, _floor: Hlc) -> Option<Bytes> {
        Some(value.clone())
    }

    /// The values of an entry whose writes executed below `before`, if it has any. The entry has been purged at that time or
    /// later. Replicas that have applied the same writes return the same bytes, whatever they had purged earlier.
    fn values_before(&self, _table: TableId, _name: &[u8], value: &Bytes, _before: Hlc) -> Option<Bytes> {
        Some(value.clone())
    }

    /// Whether horizons are readings of a clock. A wrong one must not outlast the error and purge later writes, so each
    /// checkpoint replaces the stored horizon, even by a lower one.
    fn horizon_may_fall(&self) -> bool {
        false
    }

    /// The lowest horizon at which the entry is worth purging, regardless of its partition's header. For a header, that
    /// includes a horizon at which the entries that it deletes can be purged. `purged` is a horizon at which the entry
    /// has just been purged, or zero; the result must be above it.
    fn purge_due(&self, _table: TableId, _name: &[u8], _value: &[u8], _purged: Hlc) -> Option<Hlc> {
        None
    }

    /// The function that gives the terms under which the secondary index with this definition lists an entry; `None` if
    /// the definition is unknown. The terms of a merged value must all be terms of the values that were merged.
    fn indexer(&self, _definition: &[u8]) -> Option<Indexer> {
        None
    }
}

/// See [`RowFormat::indexer`]. Takes an entry's partition, name and value, and the number of terms after which it may
/// stop. A term has at most 256 bytes.
pub type Indexer = Box<dyn Fn(&Key, &[u8], &[u8], usize) -> Vec<Vec<u8>> + Send + Sync>;

/// See [`RowFormat::is_void`]. Takes an entry's name and value.
pub type IsVoid<'h> = Box<dyn Fn(&[u8], &[u8]) -> bool + 'h>;

/// See [`RowFormat::purge`]. Takes an entry's name and value.
pub type Purge<'h> = Box<dyn Fn(&[u8], &Bytes) -> Option<Bytes> + 'h>;

/// A whole partition in memory, for tests and reference models.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemoryPartition(pub BTreeMap<Bytes, Bytes>);

impl MemoryPartition {
    /// Merges `write`, executed at `at`, into this partition of `table`.
    pub fn apply(
        &mut self,
        format: &dyn RowFormat,
        table: TableId,
        at: Timestamp,
        write: &[u8],
    ) -> Result<(), UnknownFormat> {
        for (name, new) in format.entries(table, at, write)? {
            let merged = match self.0.get(&name) {
                Some(old) => format.merge(table, &name, old, &new)?,
                None => new,
            };
            self.0.insert(name, merged);
        }
        Ok(())
    }

    /// Purges every entry of this partition of `table` at `horizon`.
    pub fn purge(&mut self, format: &dyn RowFormat, table: TableId, horizon: Hlc) {
        let header = self.0.get(HEADER).cloned();
        let purge = format.purge(table, header.as_deref(), horizon);
        let entries = std::mem::take(&mut self.0).into_iter();
        self.0 = entries.rev().filter_map(|(name, value)| purge(&name, &value).map(|value| (name, value))).collect();
    }
}

impl PartitionReader for &MemoryPartition {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        self.0.get(name).cloned()
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if span.is_empty() {
            return;
        }
        let mut entries = self.0.range::<[u8], _>(span.bounds());
        while let Some((name, value)) = if backwards { entries.next_back() } else { entries.next() }
            && visit(name, value)
        {}
    }
}
