//! Scouts the first rows of the partitions that a build lists, in the same pass over the base table.
//!
//! The rows may be seconds old when their batch begins. That is safe, because they only decide which keys of the view the
//! batch declares, and a writer that has changed such a key since has added the row itself.

use crate::program::fetch::{Fetch, Footprint};
use crate::program::guesser::Scouted;
use cql_value::encoding::Reader;
use protocol::message::{KeysListed, RangeRead};
use protocol::{Key, Range, TableId, Token};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The last request.
    asked: Option<(Range, TableId, Fetch)>,
    /// What it has returned for each partition, until a batch takes that.
    data: BTreeMap<Key, Vec<u8>>,
    /// The token up to which the partitions are listed.
    reached: Option<Token>,
    /// The tokens of the next range. Every store in a range reads as much as a reply holds, so it must not be much wider.
    width: Option<u64>,
}

impl ReadAhead {
    /// The next part of `whole` to list, with `fetch` for each partition.
    pub(super) fn next_range(&mut self, whole: Range, table: TableId, fetch: Fetch) -> Range {
        let start = self.reached.or(whole.start);
        let end =
            start.zip(self.width).map_or(whole.end, |(start, width)| Token(start.0.saturating_add_unsigned(width)));
        let range = Range { start, end, ..whole };
        self.asked = Some((range, table, fetch));
        range
    }

    /// Keeps the data of `read`, and returns its keys; `None` if it cannot be decoded.
    pub(super) fn on_read(&mut self, read: RangeRead) -> Option<KeysListed> {
        let (range, table, _) = *self.asked.as_ref()?;
        self.data.clear();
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
        let is_all = read.through.is_none() && range.end == Token(i64::MAX);
        let end = read.through.as_ref().map_or(range.end, |last| last.routing.token);
        keys.extend(read.through.clone().filter(|last| keys.last() != Some(last)));
        let covered = end.0.abs_diff(range.start.map_or(i64::MIN, |start| start.0));
        self.width = Some(covered.max(1).saturating_mul(2));
        // Further partitions may have the token of the last one.
        self.reached = if read.through.is_some() { end.0.checked_sub(1).map(Token) } else { Some(end) };
        Some(KeysListed { keys, is_all })
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.data.contains_key(key)
    }

    /// Takes what a scout of `footprint` would return, if it has all of that.
    pub(super) fn take(&mut self, footprint: &Footprint) -> Option<Vec<Scouted>> {
        let (.., fetch) = self.asked.as_ref()?;
        let mut scouted = Vec::with_capacity(footprint.len());
        for (key, fetches) in footprint {
            if let Some(data) = self.data.remove(key).filter(|_| fetches.iter().eq([fetch])) {
                scouted.push((key.clone(), fetches.clone(), data));
            }
        }
        (scouted.len() == footprint.len()).then_some(scouted)
    }
}
