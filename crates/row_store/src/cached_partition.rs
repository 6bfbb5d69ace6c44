//! The cached parts of one partition: current values, and the ranges in which no other entry exists.
//!
//! Void entries are left out, so a read does not step over deleted rows. That keeps the head of a queue cheap to read.
//!
//! The cache never purges. A partition that has entries also has its header, with every deletion that covers them,
//! because the stored header may lose those. The cache drops the whole partition once it is due for a purge.
//!
//! It records ranges because a cache of single rows cannot serve a slice.

use crate::buffer::ENTRY_OVERHEAD;
use crate::entry_map::EntryMap;
use crate::key::successor;
use protocol::{Bytes, Entry, HEADER, Hlc, RowFormat, Span, TableId, UnknownFormat, invariant, paranoid};
use std::ops::Bound;

/// Merging into a row of this size costs far more than a small change.
const LARGE_BYTES: usize = 8 << 10;

/// A small change drops a row of this size at once. The store's thread would otherwise copy all of it for each write.
const VERY_LARGE_BYTES: usize = 256 << 10;

/// After this many small changes to large rows without a read, the partition is dropped. Reading it again costs about
/// as much as they did.
const UNREAD_EDITS_MAX: u8 = 16;

/// What the cache knows about one name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Lookup {
    Unknown,
    Absent,
    Present(Bytes),
}

#[derive(Clone, Debug)]
struct Slot {
    value: Lookup,
    /// Whether all names between this slot and the next are known to be absent. False if the value is unknown.
    is_gap_known: bool,
}

impl Slot {
    fn memory(&self, name: &[u8]) -> usize {
        ENTRY_OVERHEAD + name.len() + if let Lookup::Present(value) = &self.value { value.len() } else { 0 }
    }
}

/// What a read learned from the disk.
#[derive(Debug)]
pub(crate) enum Fill {
    /// The value of one name.
    Point(Bytes, Option<Bytes>),
    /// All entries in a span that are not void. The span never includes the header.
    Range(Span, Vec<Entry>),
}

/// What the cache needs to know to change a partition.
#[derive(Clone, Copy)]
pub(crate) struct MergeContext<'a> {
    pub(crate) format: &'a dyn RowFormat,
    pub(crate) table: TableId,
    /// The horizon of the last checkpoint.
    pub(crate) horizon: Hlc,
}

/// A cache has millions of these, so the partition of one row takes few bytes and no allocation of its own.
#[derive(Clone, Debug)]
pub(crate) struct CachedPartition {
    slots: EntryMap<Slot, 1>,
    /// The lowest horizon at which one of the entries is worth purging, or [`NEVER`].
    due: Hlc,
    /// The cache empties a partition long before this overflows.
    memory: u32,
    /// Whether the header is known to be absent, unless it has a slot.
    lacks_header: bool,
    /// See [`UNREAD_EDITS_MAX`].
    pub(crate) unread_edits: u8,
    /// Whether a read has used it since eviction last passed it.
    pub(crate) was_read: bool,
}

const NEVER: Hlc = Hlc(u64::MAX);

const _: () = assert!(size_of::<CachedPartition>() <= 88);

impl Default for CachedPartition {
    fn default() -> Self {
        Self {
            slots: EntryMap::default(),
            due: NEVER,
            memory: 0,
            lacks_header: false,
            unread_edits: 0,
            was_read: false,
        }
    }
}

impl protocol::Prefetch for Slot {
    fn touch(&self) -> usize {
        self.is_gap_known.into()
    }

    fn touch_heap(&self) -> usize {
        if let Lookup::Present(value) = &self.value { value.touch_heap() } else { 0 }
    }
}

impl protocol::Prefetch for CachedPartition {
    fn touch(&self) -> usize {
        self.slots.touch() ^ self.memory()
    }

    fn touch_heap(&self) -> usize {
        self.slots.touch_heap()
    }
}

impl CachedPartition {
    /// Estimated memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.memory as usize
    }

    /// Whether the files no longer hold data that this partition still does, so that reloading it is cheaper.
    pub(crate) fn is_due(&self, horizon: Hlc) -> bool {
        self.due <= horizon && self.due != NEVER
    }

    pub(crate) fn lookup(&self, name: &[u8]) -> Lookup {
        self.slot_at(name).value
    }

    /// The slot of `name`, or one that could be inserted there without changing what is known.
    fn slot_at(&self, name: &[u8]) -> Slot {
        match self.slots.floor(name) {
            Some((found, slot)) if **found == *name => slot.clone(),
            Some((_, slot)) if slot.is_gap_known => Slot { value: Lookup::Absent, is_gap_known: true },
            _ if self.lacks_header && name.is_empty() => Slot { value: Lookup::Absent, is_gap_known: false },
            _ => Slot { value: Lookup::Unknown, is_gap_known: false },
        }
    }

    /// Visits the entries of a non-empty span until `visit` returns false or the cached range ends. In the second case,
    /// returns the rest of the span.
    pub(crate) fn scan(
        &self,
        span: &Span,
        backwards: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> bool,
    ) -> Option<Span> {
        paranoid!(*span.start != *HEADER, "a scan does not include the header");
        let rest = if backwards { self.scan_backwards(span, visit) } else { self.scan_forwards(span, visit) };
        rest.filter(|rest| !rest.is_empty())
    }

    fn scan_forwards(&self, span: &Span, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) -> Option<Span> {
        let rest = |start| Some(Span { start, end: span.end.clone() });
        if *span.start == *HEADER || self.lookup(&span.start) == Lookup::Unknown {
            return Some(span.clone());
        }
        for (name, slot) in self.slots.range(span.bounds(), false) {
            match &slot.value {
                Lookup::Unknown => return rest(name.clone()),
                Lookup::Present(value) if !visit(name, value) => return None,
                _ if !slot.is_gap_known => return rest(successor(name)),
                _ => {}
            }
        }
        None
    }

    fn scan_backwards(&self, span: &Span, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) -> Option<Span> {
        let mut end = span.end.as_ref();
        for (name, slot) in self.slots.range((Bound::Unbounded, span.bounds().1), true) {
            let has_no_gap = end.is_some_and(|end| end.strip_suffix(&[0]) == Some(name));
            if !slot.is_gap_known && !has_no_gap {
                break;
            }
            match &slot.value {
                _ if *name < span.start => return None,
                Lookup::Unknown => break,
                Lookup::Present(value) if !visit(name, value) => return None,
                _ => end = Some(name),
            }
        }
        Some(Span { start: span.start.clone(), end: end.cloned() })
    }

    /// Adds what a read found. The caller must then [`Self::merge`] the writes since that read's snapshot.
    pub(crate) fn fill(&mut self, context: MergeContext<'_>, fill: Fill) -> Result<(), UnknownFormat> {
        match fill {
            Fill::Point(name, value) if self.lookup(&name) == Lookup::Unknown => match value {
                Some(value) => self.set_present(context, name, value, false),
                None if *name == *HEADER => self.lacks_header = true,
                None => self.put(name, Slot { value: Lookup::Absent, is_gap_known: false }),
            },
            Fill::Point(name, Some(header)) if *name == *HEADER => self.merge(context, &(name, header))?,
            Fill::Range(span, entries) if !span.is_empty() => {
                paranoid!(entries.iter().all(|(name, _)| span.contains(name)), "a fill stays within its span");
                // A slot at the end keeps what is known from there on, which may rest on a slot inside the span.
                if let Some(end) = &span.end {
                    self.put(end.clone(), self.slot_at(end));
                }
                let stale: Vec<Bytes> = self.slots.range(span.bounds(), false).map(|(name, _)| name.clone()).collect();
                for name in &stale {
                    self.remove(name);
                }
                self.put(span.start.clone(), Slot { value: Lookup::Absent, is_gap_known: true });
                for (name, value) in entries {
                    self.set_present(context, name, value, true);
                }
                if let Some(end) = &span.end {
                    self.remove_if_redundant(end);
                }
                self.remove_if_redundant(&span.start);
            }
            Fill::Point(..) | Fill::Range(..) => {}
        }
        paranoid!(self.memory() == self.memory_of_slots(), "a cached partition accounts for exactly its slots");
        Ok(())
    }

    fn memory_of_slots(&self) -> usize {
        self.slots.range((Bound::Unbounded, Bound::Unbounded), false).map(|(name, slot)| slot.memory(name)).sum()
    }

    /// Like [`Self::merge`], but changes a row that is present without allocating.
    pub(crate) fn merge_in_place(
        &mut self,
        context: MergeContext<'_>,
        entry: &Entry,
        scratch: &mut Vec<u8>,
    ) -> Result<(), UnknownFormat> {
        let MergeContext { format, table, horizon } = context;
        let name = &entry.0;
        let slot = if **name == *HEADER { None } else { self.slots.get_mut(name) };
        let Some(Slot { value: Lookup::Present(value), is_gap_known }) = slot else {
            return self.merge(context, entry);
        };
        let before = value.len();
        if before >= LARGE_BYTES.max(8 * entry.1.len()) {
            self.unread_edits += 1;
            if self.unread_edits > UNREAD_EDITS_MAX || before >= VERY_LARGE_BYTES {
                *self = Self::default();
                return Ok(());
            }
        }
        let is_gap_known = *is_gap_known;
        format.merge_in_place(table, entry, value, scratch)?;
        let value = value.clone();
        self.resize(before, value.len());
        if format.is_void_entry(table, self.header(), name, &value) {
            self.set_absent(name, is_gap_known);
        } else {
            self.due = self.due.min(format.purge_due(table, name, &value, horizon).unwrap_or(NEVER));
        }
        Ok(())
    }

    /// Merges a write into the cached entry, if the entry is known.
    pub(crate) fn merge(&mut self, context: MergeContext<'_>, (name, delta): &Entry) -> Result<(), UnknownFormat> {
        let MergeContext { format, table, .. } = context;
        let Slot { value, is_gap_known } = self.slot_at(name);
        let merged = match value {
            Lookup::Unknown => return Ok(()),
            Lookup::Absent => delta.clone(),
            Lookup::Present(known) => format.merge(table, name, &known, delta)?,
        };
        if **name == *HEADER {
            self.drop_void(format, table, &merged, &format.deleted_spans(table, delta, Hlc(u64::MAX)));
        } else if format.is_void_entry(table, self.header(), name, &merged) {
            self.set_absent(name, is_gap_known);
            return Ok(());
        }
        self.set_present(context, name.clone(), merged, is_gap_known);
        Ok(())
    }

    fn header(&self) -> Option<&[u8]> {
        match &self.slots.get(HEADER)?.value {
            Lookup::Present(header) => Some(header),
            Lookup::Absent | Lookup::Unknown => None,
        }
    }

    /// Drops the entries in `spans` that `header` has made void.
    fn drop_void(&mut self, format: &dyn RowFormat, table: TableId, header: &[u8], spans: &[Span]) {
        let is_void = format.is_void(table, Some(header));
        let slots =
            spans.iter().filter(|span| !span.is_empty()).flat_map(|span| self.slots.range(span.bounds(), false));
        let void: Vec<(Bytes, bool)> = slots
            .filter(|(name, slot)| matches!(&slot.value, Lookup::Present(value) if is_void(name, value)))
            .map(|(name, slot)| (name.clone(), slot.is_gap_known))
            .collect();
        for (name, is_gap_known) in void.iter() {
            self.set_absent(name, *is_gap_known);
        }
    }

    fn set_present(&mut self, context: MergeContext<'_>, name: Bytes, value: Bytes, is_gap_known: bool) {
        self.due =
            self.due.min(context.format.purge_due(context.table, &name, &value, context.horizon).unwrap_or(NEVER));
        if let Some(Slot { value: Lookup::Present(old), is_gap_known: old_gap }) = self.slots.get_mut(&name) {
            let length = value.len();
            *old_gap = is_gap_known;
            let before = std::mem::replace(old, value).len();
            return self.resize(before, length);
        }
        self.put(name, Slot { value: Lookup::Present(value), is_gap_known });
    }

    fn set_absent(&mut self, name: &Bytes, is_gap_known: bool) {
        self.put(name.clone(), Slot { value: Lookup::Absent, is_gap_known });
        self.remove_if_redundant(name);
    }

    /// Removes the slot of an absent name between two known gaps.
    fn remove_if_redundant(&mut self, name: &[u8]) {
        let is_empty = self.slots.get(name).is_some_and(|slot| slot.value == Lookup::Absent && slot.is_gap_known);
        let previous = self.slots.range((Bound::Unbounded, Bound::Excluded(name)), true).next();
        if is_empty && previous.is_some_and(|(_, slot)| slot.is_gap_known) {
            self.remove(name);
        }
    }

    fn put(&mut self, name: Bytes, slot: Slot) {
        invariant!(!slot.is_gap_known || slot.value != Lookup::Unknown, "a known gap follows a known name");
        let bytes = slot.memory(&name);
        let before = self.slots.insert(name.clone(), slot).map_or(0, |old| old.memory(&name));
        self.resize(before, bytes);
    }

    fn remove(&mut self, name: &[u8]) {
        let before = self.slots.remove(name).map_or(0, |old| old.memory(name));
        self.resize(before, 0);
    }

    /// Accounts for a part whose size has changed from `before` to `after` bytes.
    fn resize(&mut self, before: usize, after: usize) {
        self.memory = u32::try_from(self.memory() + after - before).expect("a write is far smaller than 3 GiB");
    }
}
