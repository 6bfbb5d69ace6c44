//! Reads a page of entries for a replica that is being rebuilt or repaired.
//!
//! The pages of one partition may come from different replicas, which have purged different amounts. Entries are
//! therefore purged before they are sent. Otherwise a deleted row could arrive without its tombstone.

use crate::buffer::Deltas;
use crate::changes::{self, BufferedChanges, Wanted};
use crate::layers::{Layers, merge_sorted, visit_merged};
use crate::{Buffer, Error, RowsConfig, Scan, Snapshot, key};
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, Piece};
use protocol::{Bytes, HEADER, Hlc, Key, RoutingKey, RowFormat, Size, Span, TableId, Token, invariant, paranoid};
use std::ops::{Bound, ControlFlow};

/// A page ends once this many bytes have been read.
pub(crate) const PAGE_BYTES: Size = Size::new("page of entries", 1 << 20, 200);

/// A larger value is sent in pieces of this size.
pub(crate) const PIECE_BYTES: Size = Size::new("piece of an entry", 1 << 20, 64);

/// The most partitions of one buffer that a page covers.
const BUFFERED_MAX: Size = Size::new("buffered partitions", 4096, 1);

/// The first partitions of a buffer that a fetch or a range read asks for.
#[derive(Default)]
pub(crate) struct Buffered {
    /// Sorted by table and key.
    partitions: Vec<(Key, Deltas)>,
    /// The first partition that was left out.
    next: Option<Key>,
}

impl Buffered {
    pub(crate) fn of(buffer: &Buffer, fetch: &FetchEntries) -> Self {
        let from = fetch.from.as_ref().map(|from| (from.key.table, &from.key));
        let is_wanted = |key: &Key| Some((key.table, key)) >= from && fetch.covers(key.routing);
        Self::first(buffer.iter().filter(|(key, _)| is_wanted(key)), BUFFERED_MAX.get())
    }

    /// The first `most` of some unsorted partitions.
    pub(crate) fn first<'a>(partitions: impl Iterator<Item = (&'a Key, &'a Deltas)>, most: usize) -> Self {
        let mut found: Vec<(&Key, &Deltas)> = partitions.collect();
        let mut next = None;
        if found.len() > most {
            next = Some(found.select_nth_unstable_by_key(most, |(key, _)| (key.table, *key)).1.0.clone());
            found.truncate(most);
        }
        found.sort_unstable_by_key(|(key, _)| (key.table, *key));
        if let (Some((last, _)), Some(next)) = (found.last(), &next) {
            invariant!((last.table, *last) < (next.table, next), "a page ends before the first partition left out");
        }
        Self { partitions: found.into_iter().map(|(key, deltas)| (key.clone(), deltas.clone())).collect(), next }
    }

    /// The last partition, if others were left out.
    pub(crate) fn last_if_cut(&self) -> Option<&Key> {
        self.next.as_ref().and(self.partitions.last()).map(|(key, _)| key)
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Deltas> {
        let at = self.partitions.binary_search_by_key(&(key.table, key), |(known, _)| (known.table, known)).ok()?;
        Some(&self.partitions[at].1)
    }

    /// The stored keys and the deltas within `span`.
    pub(crate) fn entries(
        &self,
        format: &dyn RowFormat,
        span: Span,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), Error>> {
        let Span { start, end } = span;
        let is_before = |key: &Key| key::with_prefix(&key::partition_prefix(key)).end.is_some_and(|end| end <= start);
        let first = self.partitions.partition_point(|(key, _)| is_before(key));
        let entries = self.partitions[first..].iter().flat_map(move |(key, deltas)| {
            let prefix = key::partition_prefix(key);
            let from = start.strip_prefix(&prefix[..]).map_or(Bound::Unbounded, Bound::Included);
            let deltas = deltas.range((from, Bound::Unbounded), false);
            deltas.map(move |(name, delta)| (Bytes::from([&prefix[..], name].concat()), key.table, name, delta))
        });
        let entries = entries.take_while(move |(key, ..)| end.as_ref().is_none_or(|end| key < end));
        entries.map(move |(key, table, name, delta)| Ok((key, delta.merged(format, table, name)?)))
    }
}

/// What a page for a new replica needs of one buffer. The changes for the feed follow all entries.
#[derive(Default)]
pub(crate) struct Streamed {
    pub(crate) entries: Buffered,
    pub(crate) changes: BufferedChanges,
    pub(crate) has_changes: bool,
}

pub(crate) fn wanted_changes(fetch: &FetchEntries) -> Option<Wanted<'_>> {
    let from = fetch.from.as_ref().filter(|from| from.change().is_some())?;
    Some(Wanted { fetch, from, until: None, tables: &[], bytes: PAGE_BYTES.get() })
}

impl Streamed {
    pub(crate) fn of(buffer: &Buffer, fetch: &FetchEntries) -> Self {
        let has_changes = !buffer.changes.is_empty();
        match wanted_changes(fetch) {
            Some(wanted) => Self { changes: BufferedChanges::of(buffer, wanted), has_changes, ..Self::default() },
            None => Self { entries: Buffered::of(buffer, fetch), has_changes, ..Self::default() },
        }
    }
}

/// A page for a new replica, and the value of an entry within which it ends. `buffers` are the sealed and the active one.
pub(crate) fn streamed_page(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: [Streamed; 2],
    fetch: &FetchEntries,
    horizon: Hlc,
) -> Result<(EntriesFetched, Option<Bytes>), Error> {
    if let Some(wanted) = wanted_changes(fetch) {
        let page = changes::page(config, snapshot, buffers.map(|buffer| buffer.changes), wanted, PIECE_BYTES.get())?;
        return Ok((page, None));
    }
    let are_buffered = buffers.iter().any(|buffer| buffer.has_changes);
    let buffers = buffers.map(|buffer| buffer.entries);
    let (mut page, cut) = page_and_cut(config, snapshot, &buffers, fetch, None, (horizon, PIECE_BYTES.get()))?;
    if page.next.is_none() && changes::exist(snapshot, are_buffered)? {
        page.next = Some(changes::start());
    }
    Ok((page, cut))
}

/// The page that starts at `fetch.from` and ends before `until` at the latest, purged at `horizon`, in pieces of at most
/// `piece_max` bytes. The caller sets its times.
pub(crate) fn page(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: &[Buffered; 2],
    fetch: &FetchEntries,
    until: Option<EntryPosition>,
    (horizon, piece_max): (Hlc, usize),
) -> Result<EntriesFetched, Error> {
    page_and_cut(config, snapshot, buffers, fetch, until, (horizon, piece_max)).map(|(page, _)| page)
}

fn page_and_cut(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: &[Buffered; 2],
    fetch: &FetchEntries,
    until: Option<EntryPosition>,
    (horizon, piece_max): (Hlc, usize),
) -> Result<(EntriesFetched, Option<Bytes>), Error> {
    let mut pieces = Vec::new();
    let mut cut = None;
    let mut bytes = 0;
    let next = walk(config, snapshot, buffers, fetch, (until, horizon), |at, size, value| {
        if bytes >= PAGE_BYTES.get() {
            return ControlFlow::Break(at);
        }
        bytes += size;
        let Some(value) = value else { return ControlFlow::Continue(()) };
        push_piece(&mut pieces, &mut cut, fetch, (at, value), piece_max)
    })?;
    Ok((EntriesFetched { pieces, next, ..EntriesFetched::default() }, cut))
}

/// Adds an entry to the page of `fetch`, or as much of it as fits. The page then ends at the rest, and `cut` has the value.
pub(crate) fn push_piece(
    pieces: &mut Vec<Piece>,
    cut: &mut Option<Bytes>,
    fetch: &FetchEntries,
    (mut at, value): (EntryPosition, Bytes),
    piece_max: usize,
) -> ControlFlow<EntryPosition> {
    let resumed = fetch.from.as_ref().filter(|from| (&from.key, &from.name) == (&at.key, &at.name));
    at.offset = resumed.map_or(0, |from| from.offset);
    let piece = Piece::of(at, &value, piece_max);
    paranoid!(pieces.last().is_none_or(|last| last.at < piece.at), "a page is in order");
    let rest = piece.rest();
    pieces.push(piece);
    *cut = rest.is_some().then_some(value);
    rest.map_or(ControlFlow::Continue(()), ControlFlow::Break)
}

/// Passes each entry from `fetch.from` on and before `until` to `visit`, with its stored size and what remains of it at
/// `horizon`. Returns where the next page starts, which `visit` decides if it breaks.
pub(crate) fn walk(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: &[Buffered; 2],
    fetch: &FetchEntries,
    (until, horizon): (Option<EntryPosition>, Hlc),
    mut visit: impl FnMut(EntryPosition, usize, Option<Bytes>) -> ControlFlow<EntryPosition>,
) -> Result<Option<EntryPosition>, Error> {
    let format = &*config.format;
    let stored_key = |at: &EntryPosition| Bytes::from([&key::partition_prefix(&at.key)[..], &at.name].concat());
    // Beyond this partition the page would lack buffered writes.
    let limit = buffers.iter().filter_map(|buffer| buffer.next.clone()).map(EntryPosition::start_of).chain(until).min();
    let all = key::all_entries();
    let mut span = Span {
        start: fetch.from.as_ref().map_or(all.start, stored_key),
        end: limit.as_ref().map(stored_key).or(all.end),
    };
    'seek: loop {
        if span.is_empty() {
            return Ok(limit);
        }
        let mut entries = merged(config, snapshot, buffers, &span).peekable();
        while let Some(first) = entries.next() {
            let first = first?;
            let (key, name) = key::decode_entry(&first.0)?;
            if !fetch.covers(key.routing) || !config.tokens.contains(&key.routing.token) {
                let Some(start) = next_wanted(config, fetch, &key) else { return Ok(limit) };
                invariant!(start > first.0, "a fetch seeks forwards");
                span.start = start;
                continue 'seek;
            }
            let prefix = first.0[..first.0.len() - name.len()].to_vec();
            let header = if name == HEADER {
                Some(first.1.clone())
            } else if span.start.starts_with(&prefix) {
                Layers::new(format, snapshot, &key, buffers.iter().filter_map(|buffer| buffer.get(&key))).get(HEADER)?
            } else {
                None
            };
            let purge = format.purge(key.table, header.as_deref(), horizon);
            let is_same =
                |entry: &Result<(Bytes, Bytes), Error>| entry.as_ref().is_ok_and(|(key, _)| key.starts_with(&prefix));
            for entry in std::iter::once(Ok(first)).chain(std::iter::from_fn(|| entries.next_if(is_same))) {
                let (stored, value) = entry?;
                let at = EntryPosition { key: key.clone(), name: Bytes::copy_of(&stored[prefix.len()..]), offset: 0 };
                let size = stored.len() + value.len();
                let value = if *at.name == *HEADER { Some(value) } else { purge(&at.name, &value) };
                if let ControlFlow::Break(next) = visit(at, size, value) {
                    return Ok(Some(next));
                }
            }
        }
        return Ok(limit);
    }
}

/// The stored keys in `span` and their current values.
pub(crate) fn merged<'a>(
    config: &'a RowsConfig,
    snapshot: &'a dyn Snapshot,
    buffers: &'a [Buffered; 2],
    span: &Span,
) -> Scan<'a> {
    over(config, snapshot.scan(span, false), buffers, span)
}

/// Like [`merged`], until `visit` returns false. It copies no stored entry.
pub(crate) fn visit(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: &[Buffered; 2],
    span: &Span,
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<(), Error> {
    let buffered = over(config, Box::new(std::iter::empty()), buffers, span);
    visit_merged(snapshot, span, buffered, |stored, old, new| merge_stored(config, stored, old, new), visit)
}

/// Merges the buffered changes in `span` into `stored`.
fn over<'a>(config: &'a RowsConfig, stored: Scan<'a>, buffers: &'a [Buffered; 2], span: &Span) -> Scan<'a> {
    buffers.iter().filter(|buffer| !buffer.partitions.is_empty()).fold(stored, |older, buffer| {
        let newer = buffer.entries(&*config.format, span.clone());
        merge_sorted(older, newer, false, |stored, old, new| merge_stored(config, stored, old, new))
    })
}

fn merge_stored(config: &RowsConfig, stored: &[u8], old: &[u8], new: &[u8]) -> Result<Bytes, Error> {
    let (key, name) = key::decode_entry(stored)?;
    Ok(config.format.merge(key.table, name, old, new)?)
}

/// The lowest stored key above the partition `after` at which one of the fetched ranges starts.
fn next_wanted(config: &RowsConfig, fetch: &FetchEntries, after: &Key) -> Option<Bytes> {
    let starts = fetch.ranges.iter().filter_map(|range| {
        let first = range.start.map_or(Some(i64::MIN), |start| start.0.checked_add(1))?;
        Some(RoutingKey { group: range.group, token: Token(first).max(*config.tokens.start()) })
    });
    match starts.filter(|start| *start > after.routing).min() {
        Some(start) => Some(key::token_prefix(key::table_prefix(after.table), start).into()),
        None => Some(key::table_prefix(TableId(after.table.0.checked_add(1)?)).into()),
    }
}
