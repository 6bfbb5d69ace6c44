//! Hashes the old values of a page of rows for `accordd check`, and looks each row up in the secondary indexes.

use crate::fetch::{self, Buffered};
use crate::terms::{self, OVERFLOW};
use crate::{Buffer, Error, RowsConfig, Snapshot, Summary, index, key};
use protocol::message::{EntriesInspected, EntryFault, EntryPosition, InspectEntries};
use protocol::{Bytes, Indexer, Key, Size, TableId};
use std::ops::ControlFlow;
use xxhash_rust::xxh3::xxh3_64;

/// The most bytes that one request reads, and the most partitions of one buffer.
const READ_MAX: u64 = 1 << 20;
const BUFFERED_MAX: Size = Size::new("buffered partitions of a check", 8192, 1);

/// The most bytes for a store in whose tokens the page does not start. In a large table another store fills the page.
const READ_AHEAD_MAX: u64 = 8 << 10;

/// What an entry and a lookup in an index count against the bytes of a request.
const ENTRY_COST: u64 = 64;
const LOOKUP_COST: u64 = 512;

/// What the page needs of one buffer.
pub(crate) fn buffered(buffer: &Buffer, request: &InspectEntries) -> Buffered {
    let first = request.fetch.from.as_ref().map(|from| (from.key.table, &from.key));
    let last = (request.until.key.table, &request.until.key);
    let is_wanted =
        |key: &Key| first <= Some((key.table, key)) && (key.table, key) <= last && request.fetch.covers(key.routing);
    Buffered::first(buffer.iter().filter(|(key, _)| is_wanted(key)), BUFFERED_MAX.get())
}

/// `buffers` are the sealed and the active one. The caller sets the times of the result.
pub(crate) fn page(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: &[Buffered; 2],
    request: &InspectEntries,
) -> Result<EntriesInspected, Error> {
    let mut found = EntriesInspected::default();
    let Some(from) = &request.fetch.from else { return Ok(found) };
    let starts_here = config.tokens.contains(&from.key.routing.token);
    let budget = request.bytes.clamp(1, if starts_here { READ_MAX } else { READ_AHEAD_MAX });
    let indexes = Index::all_of(config, snapshot, from.key.table)?;
    let mut looked_up = Ok(());
    let bounds = (Some(request.until.clone()), request.horizon);
    let next = fetch::walk(config, snapshot, buffers, &request.fetch, bounds, |at, size, value| {
        if found.bytes >= budget || looked_up.is_err() {
            return ControlFlow::Break(at);
        }
        found.bytes += size as u64 + ENTRY_COST;
        let Some(value) = value else { return ControlFlow::Continue(()) };
        if config.format.check(at.key.table, &at.name, &value).is_err() {
            found.faults.push((at, EntryFault::Undecodable));
        } else if let Some(old) = config.format.values_before(at.key.table, &at.name, &value, request.before) {
            looked_up = look_up(snapshot, &indexes, &at, &mut found);
            found.page.hashes.push((at, xxh3_64(&old)));
        }
        ControlFlow::Continue(())
    })?;
    looked_up?;
    found.page.next = next.filter(|next| *next < request.until);
    Ok(found)
}

struct Index {
    id: TableId,
    indexer: Indexer,
    built_below: Option<Bytes>,
}

impl Index {
    fn all_of(config: &RowsConfig, snapshot: &dyn Snapshot, table: TableId) -> Result<Vec<Self>, Error> {
        let mut indexes = Vec::new();
        for (id, stored) in Summary::read(snapshot)?.indexes {
            if stored.table == table {
                let indexer = index::indexer(&*config.format, &stored)?;
                indexes.push(Self { id, indexer, built_below: stored.built_below });
            }
        }
        Ok(indexes)
    }
}

/// Records each index that lacks a key for the entry `at`. A surplus key is harmless, because queries filter their rows.
fn look_up(
    snapshot: &dyn Snapshot,
    indexes: &[Index],
    at: &EntryPosition,
    found: &mut EntriesInspected,
) -> Result<(), Error> {
    if indexes.is_empty() {
        return Ok(());
    }
    // An index changes atomically with the files, so it must match their value and not the buffered one.
    let stored = [&key::partition_prefix(&at.key)[..], &at.name].concat();
    let Some(value) = snapshot.get(&stored)? else { return Ok(()) };
    for index in indexes.iter().filter(|index| index.built_below.as_ref().is_none_or(|end| stored[..] < end[..])) {
        let is_listed = |term: &[u8]| snapshot.get(&key::indexed(index.id, term, &stored)).map(|key| key.is_some());
        let mut terms = terms::of(&index.indexer, &at.key, &at.name, &value);
        if terms == [OVERFLOW] && !is_listed(OVERFLOW)? {
            // Without the mark, a stored entry is listed under each of its terms.
            terms = (index.indexer)(&at.key, &at.name, &value, usize::MAX);
        }
        for term in terms {
            found.bytes += LOOKUP_COST;
            if !is_listed(&term)? {
                found.faults.push((at.clone(), EntryFault::Unindexed(index.id)));
                break;
            }
        }
    }
    Ok(())
}
