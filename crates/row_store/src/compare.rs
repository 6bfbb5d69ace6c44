//! Hashes the entries of a replica that was fenced, and finds the entries of another replica that differ from them.

use crate::fetch::{self, PAGE_BYTES, PIECE_BYTES, Streamed};
use crate::{Error, RowsConfig, Snapshot, Summary, change_after, changes};
use protocol::message::{
    CompareEntries, EntriesCompared, EntriesFetched, EntriesHashed, EntryPosition, HashEntries, Piece,
};
use protocol::{Bytes, CHANGES_TABLE, ChangeKey, ChangeKind, Hlc, Range, RoutingKey};
use rustc_hash::FxHashMap;
use std::ops::ControlFlow;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The most bytes that one request reads.
const READ_MAX: u64 = 16 << 20;

/// The same for a store in whose tokens the page does not start. In a large table another store fills the page.
const READ_AHEAD_MAX: u64 = 32 << 10;

/// What an entry counts against the bytes of a request, besides its size. That bounds the number of hashes.
const ENTRY_COST: usize = 256;

/// The rows of one store at one instant. The buffers are the sealed and the active one.
pub(crate) struct View<'a> {
    pub(crate) config: &'a RowsConfig,
    pub(crate) snapshot: &'a dyn Snapshot,
    pub(crate) buffers: [Streamed; 2],
}

/// Hashes an entry's position and value. The function is part of the format of the messages.
fn hash(seed: u64, at: &EntryPosition, value: &[u8]) -> u64 {
    let RoutingKey { group, token } = at.key.routing;
    let place = (u128::from(at.key.table.0) << 72) | (u128::from(group) << 64) | u128::from(token.0.cast_unsigned());
    let parts = [&place.to_be_bytes()[..], &at.key.partition, &at.name, value];
    parts.into_iter().fold(seed, |seed, part| xxh3_64_with_seed(part, seed))
}

impl View<'_> {
    pub(crate) fn hashes(self, request: &HashEntries) -> Result<EntriesHashed, Error> {
        let mut hashes = Vec::new();
        let next = self.walk(request, None, |at, value| {
            let hash = hash(request.seed, &at, &value);
            hashes.push((at, hash));
            ControlFlow::Continue(())
        })?;
        Ok(EntriesHashed { hashes, next })
    }

    /// Also returns the value within which the page ends. The caller sets the times of the result.
    pub(crate) fn compare(self, request: &CompareEntries) -> Result<(EntriesCompared, Option<Bytes>), Error> {
        let snapshot = self.snapshot;
        let known: FxHashMap<u64, usize> = request.hashes.iter().copied().zip(0..).collect();
        let mut found = vec![0u8; request.hashes.len().div_ceil(8)];
        let mut pieces = Vec::new();
        let mut cut = None;
        let mut read = 0;
        let mut sent = 0;
        let next = self.walk(&request.page, request.until.as_ref(), |at, value| {
            if sent >= PAGE_BYTES.get() {
                return ControlFlow::Break(at);
            }
            let size = at.key.partition.len() + at.name.len() + value.len();
            read += size as u64;
            if let Some(nth) = known.get(&hash(request.page.seed, &at, &value)) {
                found[nth / 8] |= 1 << (nth % 8);
                return ControlFlow::Continue(());
            }
            sent += size;
            fetch::push_piece(&mut pieces, &mut cut, &request.page.fetch, (at, value), PIECE_BYTES.get())
        })?;
        let share = match &next {
            Some(next) => share_before(snapshot, &request.page, next)?,
            None => 1.0,
        };
        let compared = EntriesCompared {
            missing: EntriesFetched { pieces, next, ..EntriesFetched::default() },
            found: found.into(),
            bytes: read,
            share: (share * f64::from(EntriesCompared::WHOLE)) as u32,
            ..EntriesCompared::default()
        };
        Ok((compared, cut))
    }

    /// Passes whole entries, or the feed's changes, to `visit`. Returns where the next page starts: at `until` at the latest.
    fn walk(
        self,
        request: &HashEntries,
        until: Option<&EntryPosition>,
        mut visit: impl FnMut(EntryPosition, Bytes) -> ControlFlow<EntryPosition>,
    ) -> Result<Option<EntryPosition>, Error> {
        let Self { config, snapshot, buffers } = self;
        let fetch = &request.fetch;
        if let Some(wanted) = fetch::wanted_changes(fetch) {
            let from = &EntryPosition { offset: 0, ..wanted.from.clone() };
            let wanted = changes::Wanted { from, until, ..wanted };
            let page = changes::page(config, snapshot, buffers.map(|buffer| buffer.changes), wanted, usize::MAX)?;
            let mut pieces = page.pieces.into_iter().filter(|piece| until.is_none_or(|until| piece.at < *until));
            let cut = pieces.try_for_each(|Piece { at, bytes, .. }| visit(at, bytes)).break_value();
            return Ok(cut.or(page.next).into_iter().chain(until.cloned()).min());
        }
        let starts_here = fetch.from.as_ref().is_some_and(|from| config.tokens.contains(&from.key.routing.token));
        let budget = request.bytes.clamp(1, if starts_here { READ_MAX } else { READ_AHEAD_MAX }) as usize;
        let mut bytes = 0;
        let are_changes_buffered = buffers.iter().any(|buffer| buffer.has_changes);
        let buffers = buffers.map(|buffer| buffer.entries);
        let end = until.filter(|until| until.change().is_none()).cloned();
        let next = fetch::walk(config, snapshot, &buffers, fetch, (end, request.floor), |at, size, value| {
            if bytes >= budget {
                return ControlFlow::Break(at);
            }
            bytes += size + ENTRY_COST;
            value.map_or(ControlFlow::Continue(()), |value| visit(at, value))
        })?;
        if next.is_none() && (until.is_some() || changes::exist(snapshot, are_changes_buffered)?) {
            return Ok(Some(changes::start()));
        }
        Ok(next)
    }
}

/// Estimates the share of the stored data that precedes `at`. It takes rows to be spread evenly over the tokens, and
/// changes over time.
fn share_before(snapshot: &dyn Snapshot, request: &HashEntries, at: &EntryPosition) -> Result<f64, Error> {
    let within_table = match at.change().map(|change| ChangeKey::decode(change)) {
        None => share_of_tokens(&request.fetch.ranges, at.key.routing),
        Some(Some(change)) if change.kind == ChangeKind::Rows => {
            let first = change_after(snapshot, Hlc(0), 0)?.unwrap_or_default().0;
            change.at.hlc().0.saturating_sub(first) as f64 / request.floor.0.saturating_sub(first).max(1) as f64
        }
        Some(_) => 0.0,
    };
    let summary = Summary::read(snapshot)?;
    let order = |table| (table == CHANGES_TABLE, table);
    let mut before = 0.0;
    let mut all = 0.0;
    for (table, size) in summary.tables.iter().filter(|(table, _)| !summary.indexes.contains_key(table)) {
        all += size.bytes as f64;
        if *table == at.key.table {
            before += size.bytes as f64 * within_table.min(1.0);
        } else if order(*table) < order(at.key.table) {
            before += size.bytes as f64;
        }
    }
    // Without a checkpoint, the sizes are not known.
    Ok(if all > 0.0 { before / all } else { within_table.min(1.0) })
}

/// The share of the tokens of `ranges` in the group of `at` that precede it.
fn share_of_tokens(ranges: &[Range], at: RoutingKey) -> f64 {
    let mut before = 0.0;
    let mut all = 1.0;
    for range in ranges.iter().filter(|range| range.group == at.group) {
        let start = range.start.map_or(i64::MIN, |start| start.0);
        all += range.end.0.abs_diff(start) as f64;
        before += at.token.0.min(range.end.0).max(start).abs_diff(start) as f64;
    }
    before / all
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Key, TableId, Token};

    #[test]
    fn the_hash_of_an_entry_is_pinned() {
        let key = Key::with_token(3, Token(-2), TableId(64), b"key");
        assert_eq!(
            hash(7, &EntryPosition { key, name: Bytes::copy_of(b"name"), offset: 0 }, b"value"),
            8_880_344_235_773_878_023
        );
    }

    #[test]
    fn only_the_compared_tokens_count_as_progress() {
        let range = |group, start, end| Range { group, start: Some(Token(start)), end: Token(end) };
        let ranges = [range(2, 0, 9000), range(3, 0, 1000), range(3, 5000, 8000)];
        let percent =
            |token| (100.0 * share_of_tokens(&ranges, RoutingKey { group: 3, token: Token(token) })).round() as u8;
        assert_eq!([-5, 1000, 4000, 6000, 9000].map(percent), [0, 25, 25, 50, 100]);
    }
}
