//! Runs a body on the partitions of some token ranges, in one pass over the stored tree and without the cache.

use crate::fetch::{self, Buffered};
use crate::layers::Layers;
use crate::nearest::{Found, Search};
use crate::vector_codes::Coder;
use crate::{Buffer, Error, RowsConfig, Snapshot, key};
use protocol::message::{RangePart, RangeRead, ReadRange};
use protocol::{Bytes, Key, PartitionReader, Range, RangeReader, Size, Span, Timestamp, VectorQuery, invariant};

/// A partition with more entries or bytes is read by seeking, because the body may want few of its rows.
const NARROW_ENTRIES: Size = Size::new("narrow partition", 32, 1);
const NARROW_BYTES: usize = 64 << 10;

/// So is one with a larger entry, which a copy would hold in memory twice.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// The partitions of `buffer` that `read` may reach.
pub(crate) fn buffered(buffer: &Buffer, read: &ReadRange) -> Buffered {
    if read.keys.is_empty() {
        return Buffered::first(buffer.first_of(&read.list, |key| read.takes(key)), read.list.keys_max());
    }
    Buffered::first(read.keys.iter().filter_map(|key| Some((key, buffer.get(key)?))), usize::MAX)
}

/// Performs `read` as of `at`. The partitions in `unread` are only named. Also returns how many it has read.
pub(crate) fn read(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: &[Buffered; 2],
    read: &ReadRange,
    (at, unread): (Timestamp, &[Key]),
) -> Result<(RangeRead, u64), Error> {
    // Beyond this partition the pass would lack buffered writes.
    let through = buffers.iter().filter_map(Buffered::last_if_cut).min().cloned();
    let reader = match &read.condition {
        Some(condition) => config.semantics.conditional_range_reader(&read.body, condition),
        None => config.semantics.range_reader(&read.body, at),
    };
    let mut pass = Pass {
        config,
        snapshot,
        buffers,
        read,
        unread,
        reader,
        found: RangeRead { parts: Vec::new(), through },
        open: None,
        entries: Vec::new(),
        partitions: 0,
        cost: 0,
        search_cost: 0,
        last: None,
        is_cut: false,
    };
    let vector_query = pass.reader.as_ref().and_then(|reader| reader.vector_query());
    for range in &read.ranges {
        if !read.keys.is_empty() {
            pass.look_up(*range)?;
        } else if let Some(query) = &vector_query {
            pass.search(*range, query)?;
        } else {
            pass.scan_range(*range)?;
        }
        // Another replica may read the keys before the next range.
        pass.close_part();
    }
    let unread = pass.found.parts.iter().filter(|part| part.data.is_none()).count();
    Ok((pass.found, (pass.partitions - unread) as u64))
}

struct Pass<'a> {
    config: &'a RowsConfig,
    snapshot: &'a dyn Snapshot,
    buffers: &'a [Buffered; 2],
    read: &'a ReadRange,
    /// Those that the pass has not reached yet.
    unread: &'a [Key],
    reader: Option<Box<dyn RangeReader + 'a>>,
    found: RangeRead,
    /// The part whose data the reader holds.
    open: Option<RangePart>,
    /// The first entries of the current partition, by name.
    entries: Vec<(Bytes, Bytes)>,
    partitions: usize,
    /// Without the bytes that the reader holds.
    cost: u64,
    /// The cost of vector searches, which the next partition that is read takes on.
    search_cost: u64,
    last: Option<Key>,
    is_cut: bool,
}

impl Pass<'_> {
    /// The stored keys of the partitions of `range` that the pass may reach.
    fn span_of(&self, range: Range) -> Span {
        let list = &self.read.list;
        key::partitions_in(&key::table_prefix(list.table), &self.config.tokens, range, list)
    }

    /// Reads the rows of `range` that may have the nearest vectors.
    fn search(&mut self, range: Range, query: &VectorQuery) -> Result<(), Error> {
        let Some(parts) = self.nearest_in(range, query)? else { return self.scan_range(range) };
        for rows in parts {
            if rows.first().is_none_or(|first| !self.reach(&first.key)) {
                continue;
            }
            for Found { key, entries, .. } in rows {
                let is_read = self.reader.as_mut().is_some_and(|reader| reader.read(&key, &mut Held(&entries)));
                invariant!(is_read, "a row that has a rank can be read");
                self.record_read(key, 0);
            }
        }
        self.name_unread(|key| key.routing <= range.last());
        Ok(())
    }

    /// The best rows between each two unread partitions of `range`. Rows do not compete across those, because the
    /// coordinator may discard the later parts of a reply. `None` if all rows must be read.
    fn nearest_in(&mut self, range: Range, query: &VectorQuery) -> Result<Option<Vec<Vec<Found>>>, Error> {
        let mut rest = self.span_of(range);
        for last in [&self.found.through, &self.read.named.through].into_iter().flatten() {
            rest.end = rest.end.min(key::with_prefix(&key::partition_prefix(last)).end);
        }
        let Self { config, snapshot, buffers, .. } = *self;
        let Some(reader) = self.reader.as_mut().filter(|_| !self.is_cut && !rest.is_empty()) else { return Ok(None) };
        let Some(codes) = snapshot.vector_codes(self.read.list.table, &rest, query)? else { return Ok(None) };
        let mut spans = Vec::new();
        for key in self.unread {
            let unread = key::with_prefix(&key::partition_prefix(key));
            if rest.contains(&unread.start) {
                let start = std::mem::replace(&mut rest.start, unread.end.unwrap_or_default());
                spans.push(Span { start, end: Some(unread.start) });
            }
        }
        spans.push(rest);
        let mut search = Search { config, snapshot, buffers, coder: Coder::new(query), codes, cost: 0 };
        let parts = spans.iter().filter(|span| !span.is_empty()).map(|span| search.nearest(span, &mut **reader));
        let parts = parts.collect();
        self.search_cost += search.cost;
        parts
    }

    /// Reads all partitions of `range`.
    fn scan_range(&mut self, range: Range) -> Result<(), Error> {
        let mut span = self.span_of(range);
        // The bytes before the name in the stored keys of the last partition.
        let mut prefix = Vec::new();
        while !self.is_cut && !span.is_empty() {
            let Some(wide) = self.take_narrow(&span, &mut prefix)? else { break };
            self.take(wide, false)?;
            span.start = key::with_prefix(&prefix).end.unwrap_or_default();
        }
        self.name_unread(|key| key.routing <= range.last());
        Ok(())
    }

    /// Reads the first partitions of `span` up to a wide one, which it returns with its `prefix`.
    fn take_narrow(&mut self, span: &Span, prefix: &mut Vec<u8>) -> Result<Option<Key>, Error> {
        let Self { config, snapshot, buffers, .. } = *self;
        let mut current: Option<Key> = None;
        let mut bytes = 0;
        let mut is_fully_buffered = true;
        let mut hold = |stored: &[u8], value: &[u8]| {
            if current.is_none() || !stored.starts_with(prefix) {
                if let Some(previous) = current.take() {
                    self.take(previous, true)?;
                }
                let (key, name) = key::decode_entry(stored)?;
                if !self.reach(&key) {
                    return Ok(false);
                }
                prefix.clear();
                prefix.extend_from_slice(&stored[..stored.len() - name.len()]);
                self.entries.clear();
                current = Some(key);
                bytes = 0;
            }
            is_fully_buffered =
                self.entries.len() < NARROW_ENTRIES.get() && bytes <= NARROW_BYTES && value.len() <= COPIED_BYTES_MAX;
            if is_fully_buffered {
                bytes += value.len();
                self.entries.push((Bytes::copy_of(&stored[prefix.len()..]), Bytes::copy_of(value)));
            }
            Ok::<_, Error>(is_fully_buffered)
        };
        let mut held = Ok(true);
        fetch::visit(config, snapshot, buffers, span, &mut |stored, value| {
            held = hold(stored, value);
            matches!(held, Ok(true))
        })?;
        held?;
        if let Some(last) = current.take_if(|_| is_fully_buffered) {
            self.take(last, true)?;
        }
        Ok(current)
    }

    /// Reads the partitions of `range` that the request names.
    fn look_up(&mut self, range: Range) -> Result<(), Error> {
        let keys = &self.read.keys;
        let start = keys.partition_point(|key| Some(key.routing.token) <= range.start);
        for key in keys[start..].iter().take_while(|key| range.contains(key.routing)) {
            if !self.config.tokens.contains(&key.routing.token) {
                continue;
            }
            if !self.reach(key) {
                break;
            }
            let layers = layers(self.config, self.snapshot, self.buffers, key);
            if self.hold(&layers)? {
                self.take(key.clone(), true)?;
            } else {
                // A read of its own finds the rows of a wide partition through the index.
                self.skip_unread(key);
                self.add_unread(key.clone());
            }
        }
        Ok(())
    }

    /// Names the unread partitions before `key`, which may have no entry here. Returns whether the pass takes `key`.
    fn reach(&mut self, key: &Key) -> bool {
        self.name_unread(|other| other < key);
        self.admits(key)
    }

    fn name_unread(&mut self, is_due: impl Fn(&Key) -> bool) {
        while let Some((key, rest)) = self.unread.split_first()
            && is_due(key)
            && self.admits(key)
        {
            self.unread = rest;
            self.add_unread(key.clone());
        }
    }

    /// Whether the pass goes on to `key`. If it has done enough, it ends at the previous partition.
    fn admits(&mut self, key: &Key) -> bool {
        let ends = [&self.found.through, &self.read.named.through];
        if self.is_cut || ends.into_iter().flatten().any(|last| key > last) {
            return false;
        }
        let held = self.reader.as_ref().map_or(0, |reader| reader.size() as u64);
        let is_enough = self.partitions >= self.read.list.keys_max()
            || self.cost + RangeRead::SENT_BYTE_COST * held >= RangeRead::COST_MAX
            || self.reader.as_ref().is_some_and(|reader| reader.is_satisfied());
        if is_enough && self.last.is_some() {
            self.found.through = self.last.take();
            self.is_cut = true;
        }
        !self.is_cut
    }

    /// Keeps the first entries of a partition. Returns whether they are all.
    fn hold(&mut self, layers: &Layers<'_>) -> Result<bool, Error> {
        self.entries.clear();
        let mut bytes = 0;
        let mut is_all = true;
        layers.visit(&Span::default(), &mut |name, value| {
            is_all =
                self.entries.len() < NARROW_ENTRIES.get() && bytes <= NARROW_BYTES && value.len() <= COPIED_BYTES_MAX;
            if is_all {
                bytes += value.len();
                self.entries.push((Bytes::copy_of(name), Bytes::copy_of(value)));
            }
            is_all
        })?;
        Ok(is_all)
    }

    fn skip_unread(&mut self, key: &Key) -> bool {
        let is_unread = self.unread.first() == Some(key);
        self.unread = &self.unread[usize::from(is_unread)..];
        is_unread
    }

    /// Runs the body on the partition whose entries are held.
    fn take(&mut self, key: Key, is_fully_buffered: bool) -> Result<(), Error> {
        let mut cost = RangeRead::PARTITION_COST + self.entries.iter().map(|(_, value)| cost_of(value)).sum::<u64>();
        let is_unread = self.skip_unread(&key);
        let is_read = match self.reader.as_mut().filter(|_| !is_unread) {
            None => false,
            Some(reader) if is_fully_buffered => reader.read(&key, &mut Held(&self.entries)),
            Some(reader) if reader.uses_row_index() => false,
            Some(reader) => {
                let layers = layers(self.config, self.snapshot, self.buffers, &key);
                let mut wide = Wide { layers, cost: 0, error: None };
                let is_read = reader.read(&key, &mut wide);
                cost += wide.error.map_or(Ok(wide.cost), Err)?;
                is_read
            }
        };
        if is_read {
            self.record_read(key, cost);
        } else {
            self.cost += cost;
            self.add_unread(key);
        }
        Ok(())
    }

    fn record_read(&mut self, key: Key, mut cost: u64) {
        cost += std::mem::take(&mut self.search_cost);
        self.cost += cost;
        cost += self.open.as_ref().map_or(0, |part| part.cost);
        self.open = Some(RangePart { last: key.clone(), data: None, cost });
        self.partitions += 1;
        self.last = Some(key);
    }

    fn add_unread(&mut self, key: Key) {
        self.close_part();
        let part = RangePart::unread(key.clone());
        self.cost += part.cost;
        self.found.parts.push(part);
        self.partitions += 1;
        self.last = Some(key);
    }

    fn close_part(&mut self) {
        let (Some(part), Some(reader)) = (self.open.take(), &mut self.reader) else { return };
        let data = reader.take();
        let sent = RangeRead::SENT_BYTE_COST * data.len() as u64;
        self.cost += sent;
        self.found.parts.push(RangePart { data: Some(data.into()), cost: part.cost + sent, ..part });
    }
}

pub(crate) fn cost_of(value: &[u8]) -> u64 {
    RangeRead::ENTRY_COST + value.len() as u64
}

fn layers<'a>(config: &'a RowsConfig, snapshot: &'a dyn Snapshot, buffers: &'a [Buffered; 2], key: &Key) -> Layers<'a> {
    Layers::new(&*config.format, snapshot, key, buffers.iter().filter_map(|buffer| buffer.get(key)))
}

/// All entries of a partition, sorted by name.
pub(crate) struct Held<'a>(pub(crate) &'a [(Bytes, Bytes)]);

impl PartitionReader for Held<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        self.0.iter().find(|(known, _)| **known == *name).map(|(_, value)| value.clone())
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        let mut entries = self.0.iter().filter(|(name, _)| span.contains(name));
        while let Some((name, value)) = if backwards { entries.next_back() } else { entries.next() }
            && visit(name, value)
        {}
    }
}

/// A partition that is read from the buffers and the tree as needed.
struct Wide<'a> {
    layers: Layers<'a>,
    cost: u64,
    error: Option<Error>,
}

impl Wide<'_> {
    fn check<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        result.map_err(|error| self.error = Some(error)).ok()
    }
}

impl PartitionReader for Wide<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        let value = self.layers.get(name);
        self.cost += RangeRead::PARTITION_COST;
        self.check(value)?.inspect(|value| self.cost += cost_of(value))
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if span.is_empty() {
            return;
        }
        self.cost += RangeRead::PARTITION_COST;
        for entry in self.layers.scan(span, backwards) {
            let Some((name, value)) = self.check(entry) else { return };
            self.cost += cost_of(&value);
            if !visit(&name, &value) {
                return;
            }
        }
    }

    fn scan_borrowed(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        if backwards || span.is_empty() {
            return self.scan(span, backwards, &mut |name, value| visit(name, value));
        }
        self.cost += RangeRead::PARTITION_COST;
        let visited = self.layers.visit(span, &mut |name, value| {
            self.cost += cost_of(value);
            visit(name, value)
        });
        self.check(visited);
    }
}
