//! Lists the partitions of a build or a job, and scouts their first rows in the same pass over the table.
//!
//! The rows may be seconds old when their batch begins. That is safe for a build, because they only decide which keys of
//! the view the batch declares, and a writer that has changed such a key since has added the row itself. For a job, see
//! [`crate::program::job`].

use super::BuildTask;
use super::listing::Listing;
use crate::program::Program;
use crate::program::fetch::{Fetch, Footprint};
use crate::program::guesser::Scouted;
use cql_value::encoding::Reader;
use protocol::message::{KeysListed, ListKeys, RangeRead};
use protocol::{Key, Range, TableId, Token};
use std::collections::{BTreeMap, BTreeSet};

/// A replica passes over all its keys in memory for each listing, so few large ones cost less.
const LISTED_KEYS: u32 = 16_384;

#[derive(Debug)]
struct Request {
    range: Range,
    /// Whether no range follows it.
    is_last: bool,
    table: TableId,
    fetches: Option<BTreeSet<Fetch>>,
}

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The last request.
    asked: Option<Request>,
    /// What it has returned for each partition, until a batch takes that.
    data: BTreeMap<Key, Vec<u8>>,
    /// The token up to which the partitions are listed.
    reached: Option<Token>,
    /// The tokens of the next range. Every store in a range reads as much as a reply holds, so it must not be much wider.
    width: Option<u64>,
}

impl ReadAhead {
    /// The task that lists the next part of `whole`, and performs any `fetches` on each partition.
    pub(super) fn task(
        &mut self,
        listing: &Listing,
        whole: Range,
        table: TableId,
        fetches: Option<BTreeSet<Fetch>>,
    ) -> BuildTask {
        let after = listing.listed_through.clone();
        // Another node may have taken a job further.
        let passed = after.as_ref().and_then(|key| key.routing.token.0.checked_sub(1)).map(Token);
        let start = self.reached.max(passed).max(whole.start);
        let narrowed = start.zip(self.width).map(|(start, width)| Token(start.0.saturating_add_unsigned(width)));
        let range = Range { start, end: narrowed.unwrap_or(whole.end).min(whole.end), ..whole };
        let body = fetches.clone().map(|fetches| {
            let any = Footprint::from([(Key::new(whole.group, table, &[0]), fetches)]);
            Program { is_bulk: true, ..Program::default() }.scout(&any).body
        });
        self.data.clear();
        self.asked = Some(Request { range, is_last: range.end == whole.end, table, fetches });
        BuildTask::List(ListKeys { range, table, after, most: LISTED_KEYS, index: None }, body)
    }

    /// Keeps the data of `read`, and returns its keys; `None` if it cannot be decoded.
    pub(super) fn on_read(&mut self, read: RangeRead) -> Option<KeysListed> {
        let Request { range, is_last, table, .. } = *self.asked.as_ref()?;
        let mut keys = Vec::new();
        for part in read.parts {
            let Some(data) = part.data else {
                keys.push(part.last);
                continue;
            };
            let mut from = Reader(&data);
            while !from.is_empty() {
                let key = Key::new(range.group, table, from.bytes()?);
                self.data.insert(key.clone(), from.bytes()?.to_vec());
                keys.push(key);
            }
        }
        // The next listing starts after the last key, which must be where this one has ended.
        let is_all = read.through.is_none() && is_last;
        let end = read.through.as_ref().map_or(range.end, |last| last.routing.token);
        keys.extend(read.through.clone().filter(|last| keys.last() != Some(last)));
        let covered = end.0.abs_diff(range.start.map_or(i64::MIN, |start| start.0));
        self.width = Some(covered.max(1).saturating_mul(2));
        // Further partitions may have the token of the last one.
        self.reached = if read.through.is_some() { end.0.checked_sub(1).map(Token) } else { Some(end) };
        Some(KeysListed { keys, is_all })
    }

    /// The fetches that it has performed on a partition, with their data.
    pub(super) fn get(&self, key: &Key) -> Option<(&BTreeSet<Fetch>, &[u8])> {
        Some((self.asked.as_ref()?.fetches.as_ref()?, self.data.get(key)?))
    }

    /// The size of the data that it has.
    pub(super) fn bytes(&self) -> usize {
        self.data.values().map(Vec::len).sum()
    }

    /// Takes what a scout of `footprint` would return, if it has all of that.
    pub(super) fn take(&mut self, footprint: &Footprint) -> Option<Vec<Scouted>> {
        let performed = self.asked.as_ref()?.fetches.as_ref()?;
        let mut scouted = Vec::with_capacity(footprint.len());
        for (key, fetches) in footprint {
            if let Some(data) = self.data.remove(key).filter(|_| fetches == performed) {
                scouted.push((key.clone(), fetches.clone(), data));
            }
        }
        (scouted.len() == footprint.len()).then_some(scouted)
    }
}
