//! The captured writes that the feed reads: pages of them in time order, and the removal of old ones.
//!
//! A change never changes, so it needs no merging, and it stays true on a node that has lost its shard. Only its age
//! removes it.

use crate::layers::merge_sorted;
use crate::update::Update;
use crate::{Buffer, Change, Error, RowsConfig, Scan, Snapshot, Summary, key};
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, Piece};
use protocol::{
    Bytes, CHANGES_TABLE, ChangeKey, ChangeKind, ChangeLog, Hlc, Key, RoutingKey, RowFormat, Size, Span, TableId,
    first_time_at,
};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Changes by their encoded [`ChangeKey`].
pub(crate) type Changes = BTreeMap<Bytes, Bytes>;

/// A page steps over at most this many bytes of other stores, shards and tables.
const SKIPPED_BYTES_MAX: Size = Size::new("skipped changes", 8 << 20, 200);

/// Which changes a page takes.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) fetch: &'a FetchEntries,
    pub(crate) from: &'a EntryPosition,
    pub(crate) until: Option<&'a EntryPosition>,
    /// Sorted; empty for all.
    pub(crate) tables: &'a [TableId],
    /// The page ends with the change that reaches this size.
    pub(crate) bytes: usize,
}

/// The start of a buffer's changes within a page's bounds.
#[derive(Default)]
pub(crate) struct BufferedChanges {
    changes: Vec<(Bytes, Bytes)>,
    /// The first one that was left out.
    next: Option<Bytes>,
}

/// The position before all changes.
pub(crate) fn start() -> EntryPosition {
    ChangeLog::Schema.position(first_time_at(Hlc(0)))
}

pub(crate) fn decode(key: &[u8]) -> Result<ChangeKey<'_>, Error> {
    ChangeKey::decode(key).ok_or_else(|| Error::unknown("the key of a change"))
}

fn position(key: Bytes) -> EntryPosition {
    let routing = ChangeKey::decode(&key).map_or_else(RoutingKey::default, |change| change.routing);
    EntryPosition::start_of(Key { routing, table: CHANGES_TABLE, partition: key })
}

impl Wanted<'_> {
    fn span(&self) -> Span {
        Span { start: self.from.key.partition.clone(), end: self.until.map(|until| until.key.partition.clone()) }
    }

    fn takes(&self, change: &ChangeKey<'_>) -> bool {
        self.fetch.covers(change.routing)
            && (self.tables.is_empty() || self.tables.binary_search(&change.table).is_ok())
    }
}

impl BufferedChanges {
    pub(crate) fn of(buffer: &Buffer, wanted: Wanted<'_>) -> Self {
        let span = wanted.span();
        let mut found = Self::default();
        if span.is_empty() {
            return found;
        }
        let mut taken = 0;
        let mut skipped = 0;
        let bounds: (Bound<&[u8]>, Bound<&[u8]>) = span.bounds();
        for (key, value) in buffer.changes.range::<[u8], _>(bounds) {
            if taken >= wanted.bytes || skipped >= SKIPPED_BYTES_MAX.get() {
                found.next = Some(key.clone());
                break;
            }
            if ChangeKey::decode(key).is_none_or(|change| wanted.takes(&change)) {
                taken += key.len() + value.len();
                found.changes.push((key.clone(), value.clone()));
            } else {
                skipped += key.len() + value.len();
            }
        }
        found
    }
}

/// The stored changes in `span`, by their encoded [`ChangeKey`].
fn stored<'a>(snapshot: &'a dyn Snapshot, span: &Span) -> Scan<'a> {
    if span.is_empty() {
        return Box::new(std::iter::empty());
    }
    let scan = snapshot.scan(&key::entries_in(&[key::CHANGE], span), false);
    Box::new(scan.map(|entry| entry.map(|(key, value)| (Bytes::copy_of(&key[1..]), value))))
}

/// Whether the store may have a change.
pub(crate) fn exist(snapshot: &dyn Snapshot, are_buffered: bool) -> Result<bool, Error> {
    Ok(are_buffered || Summary::read(snapshot)?.tables.contains_key(&CHANGES_TABLE))
}

/// One page, in pieces of at most `piece_max` bytes.
pub(crate) fn page(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: [BufferedChanges; 2],
    wanted: Wanted<'_>,
    piece_max: usize,
) -> Result<EntriesFetched, Error> {
    // Beyond this key the page would lack buffered changes.
    let limit = buffers.iter().filter_map(|buffer| buffer.next.clone()).min();
    let mut span = wanted.span();
    span.end = limit.clone().or(span.end);
    let mut page = EntriesFetched { next: limit.map(position), ..EntriesFetched::default() };
    if span.is_empty() {
        return Ok(page);
    }
    let mut all = stored(snapshot, &span);
    for buffer in buffers.into_iter().filter(|buffer| !buffer.changes.is_empty()) {
        let span = span.clone();
        let changes = buffer.changes.into_iter().take_while(move |(key, _)| span.contains(key));
        all = merge_sorted(all, changes.map(Ok), false, |_, _, same| Ok(Bytes::copy_of(same)));
    }
    let mut taken = 0;
    let mut skipped = 0;
    for entry in all {
        let (key, value) = entry?;
        if taken >= wanted.bytes || skipped >= SKIPPED_BYTES_MAX.get() {
            page.next = Some(position(key));
            break;
        }
        let change = decode(&key)?;
        let size = key.len() + value.len();
        if !wanted.takes(&change) || !config.tokens.contains(&change.routing.token) {
            skipped += size;
            continue;
        }
        taken += size;
        let offset = if key == wanted.from.key.partition { wanted.from.offset } else { 0 };
        let key = Key { routing: change.routing, table: CHANGES_TABLE, partition: key.clone() };
        let piece = Piece::of(EntryPosition { offset, ..EntryPosition::start_of(key) }, &value, piece_max);
        let rest = piece.rest();
        page.pieces.push(piece);
        if rest.is_some() {
            page.next = rest;
            break;
        }
    }
    Ok(page)
}

fn span_of(log: ChangeLog, from: Hlc, until: Hlc) -> Span {
    let bound = |at| log.position(first_time_at(at)).key.partition;
    Span { start: bound(from), end: Some(bound(until)) }
}

/// The time of the first stored change to rows from `from` on that follows at least `bytes` of them, or else the time
/// after the last. `None` if there is no such change at all.
pub fn change_after(snapshot: &dyn Snapshot, from: Hlc, bytes: u64) -> Result<Option<Hlc>, Error> {
    let mut passed = 0;
    let mut after_last = None;
    for entry in stored(snapshot, &span_of(ChangeLog::Rows, from, Hlc(u64::MAX))) {
        let (key, value) = entry?;
        let at = decode(&key)?.at.hlc();
        if passed >= bytes {
            return Ok(Some(at));
        }
        passed += (1 + key.len() + value.len()) as u64;
        after_last = Some(Hlc(at.0 + 1));
    }
    Ok(after_last)
}

/// Removes the changes below a time, in bounded steps. It keeps only a cursor, so a restart loses nothing.
#[derive(Clone, Debug)]
pub struct Trimmer {
    floor: Hlc,
    /// The changes below this key are done.
    resume: Bytes,
}

impl Trimmer {
    /// Keeps the changes from `floor` on, and the earlier ones that lead to the schema of that time.
    pub fn new(floor: Hlc) -> Self {
        Self { floor, resume: Bytes::default() }
    }

    /// Reads about `budget` bytes, and returns the changes to store atomically in key order; `None` at the end. If the
    /// caller cannot store them, it must start again with a new trimmer.
    pub fn step(
        &mut self,
        format: &dyn RowFormat,
        snapshot: &dyn Snapshot,
        summary: Summary,
        mut budget: usize,
    ) -> Result<Option<Vec<Change>>, Error> {
        let mut schemas = span_of(ChangeLog::Schema, Hlc(0), self.floor);
        let mut base = schemas.start.clone();
        for entry in stored(snapshot, &Span { start: self.resume.clone().max(base.clone()), ..schemas.clone() }) {
            let (key, _) = entry?;
            if decode(&key)?.kind == ChangeKind::WholeSchema {
                base = key;
            }
        }
        schemas.end = Some(base);
        let [rows, gaps] = [ChangeLog::Rows, ChangeLog::Gaps].map(|log| span_of(log, Hlc(0), self.floor));
        let mut update = Update::new(format, snapshot, summary);
        let mut changes = Vec::new();
        'logs: for span in [schemas, rows, gaps] {
            for entry in stored(snapshot, &Span { start: self.resume.clone().max(span.start), ..span }) {
                let (key, value) = entry?;
                self.resume = key::successor(&key);
                let key = key::of_change(&key);
                budget = budget.saturating_sub(key.len() + value.len());
                update.summary.replace(CHANGES_TABLE, &key, Some(&value), None);
                changes.push((key, None));
                if budget == 0 {
                    break 'logs;
                }
            }
        }
        Ok((!changes.is_empty()).then(|| update.complete(changes)))
    }
}
