//! Runs a body on the partitions of some token ranges, in one pass over the stored tree and without the cache.

use crate::fetch::{Buffered, merged};
use crate::layers::Layers;
use crate::{Buffer, Error, RowsConfig, Snapshot, key};
use protocol::message::{RangePart, RangeRead, ReadRange};
use protocol::{Bytes, Key, PartitionReader, Range, RangeReader, Size, Span, Timestamp};

/// A partition with more entries or bytes is read by seeking, because the body may want few of its rows.
const NARROW_ENTRIES: Size = Size::new("narrow partition", 32, 1);
const NARROW_BYTES: usize = 64 << 10;

/// The partitions of `buffer` that `read` may reach.
pub(crate) fn buffered(buffer: &Buffer, read: &ReadRange) -> Buffered {
    if read.keys.is_empty() {
        return Buffered::first(buffer.iter().filter(|(key, _)| read.takes(key)), read.list.keys_max());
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
        last: None,
        is_cut: false,
    };
    for range in &read.ranges {
        if read.keys.is_empty() {
            pass.go_through(*range)?;
        } else {
            pass.look_up(*range)?;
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
    last: Option<Key>,
    is_cut: bool,
}

impl Pass<'_> {
    /// Reads all partitions of `range`.
    fn go_through(&mut self, range: Range) -> Result<(), Error> {
        let list = &self.read.list;
        let mut span = key::partitions_in(&key::table_prefix(list.table), &self.config.tokens, range, list);
        'seek: while !self.is_cut && !span.is_empty() {
            let mut stream = merged(self.config, self.snapshot, self.buffers, &span).peekable();
            while let Some(first) = stream.next() {
                let (stored, value) = first?;
                let (key, name) = key::decode_entry(&stored)?;
                if !self.reach(&key) {
                    break 'seek;
                }
                let prefix = &stored[..stored.len() - name.len()];
                let is_same = |entry: &Result<(Bytes, Bytes), Error>| {
                    entry.as_ref().is_ok_and(|(key, _)| key.starts_with(prefix))
                };
                let rest = std::iter::from_fn(|| stream.next_if(is_same));
                let rest = rest.map(|entry| entry.map(|(key, value)| (Bytes::copy_of(&key[prefix.len()..]), value)));
                let is_narrow = self.hold(std::iter::once(Ok((Bytes::copy_of(name), value))).chain(rest))?;
                // An entry that cannot be read may belong to this partition.
                if let Some(Err(error)) = stream.next_if(Result::is_err) {
                    return Err(error);
                }
                self.take(key, is_narrow)?;
                if !is_narrow {
                    span.start = key::with_prefix(prefix).end.unwrap_or_default();
                    continue 'seek;
                }
            }
            break;
        }
        self.name_unread(|key| key.routing <= range.last());
        Ok(())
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
            if self.hold(layers.scan(&Span::default(), false))? {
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
    fn hold(&mut self, entries: impl Iterator<Item = Result<(Bytes, Bytes), Error>>) -> Result<bool, Error> {
        self.entries.clear();
        let mut bytes = 0;
        for entry in entries {
            if self.entries.len() == NARROW_ENTRIES.get() || bytes > NARROW_BYTES {
                return Ok(false);
            }
            let entry = entry?;
            bytes += entry.1.len();
            self.entries.push(entry);
        }
        Ok(true)
    }

    fn skip_unread(&mut self, key: &Key) -> bool {
        let is_unread = self.unread.first() == Some(key);
        self.unread = &self.unread[usize::from(is_unread)..];
        is_unread
    }

    /// Runs the body on the partition whose entries are held.
    fn take(&mut self, key: Key, is_narrow: bool) -> Result<(), Error> {
        let mut cost = RangeRead::PARTITION_COST + self.entries.iter().map(|(_, value)| cost_of(value)).sum::<u64>();
        let is_unread = self.skip_unread(&key);
        let is_read = match self.reader.as_mut().filter(|_| !is_unread) {
            None => false,
            Some(reader) if is_narrow => reader.read(&key, &mut Held(&self.entries)),
            Some(reader) => {
                let layers = layers(self.config, self.snapshot, self.buffers, &key);
                let mut wide = Wide { layers, cost: 0, error: None };
                let is_read = reader.read(&key, &mut wide);
                cost += wide.error.map_or(Ok(wide.cost), Err)?;
                is_read
            }
        };
        self.cost += cost;
        if !is_read {
            self.add_unread(key);
            return Ok(());
        }
        cost += self.open.as_ref().map_or(0, |part| part.cost);
        self.open = Some(RangePart { last: key.clone(), data: None, cost });
        self.partitions += 1;
        self.last = Some(key);
        Ok(())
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

fn cost_of(value: &[u8]) -> u64 {
    RangeRead::ENTRY_COST + value.len() as u64
}

fn layers<'a>(config: &'a RowsConfig, snapshot: &'a dyn Snapshot, buffers: &'a [Buffered; 2], key: &Key) -> Layers<'a> {
    Layers::new(&*config.format, snapshot, key, buffers.iter().filter_map(|buffer| buffer.get(key)))
}

/// All entries of a partition, sorted by name.
struct Held<'a>(&'a [(Bytes, Bytes)]);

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
}
