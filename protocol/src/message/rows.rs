//! Messages that stream rows to a replica that is being rebuilt.

use crate::bytes::Bytes;
use crate::key::{Key, Range};
use crate::timestamp::Hlc;
use serde::{Deserialize, Serialize};

/// A page ends once its rows exceed this many bytes.
const BYTES_MAX: usize = 1 << 20;

/// Asks for the rows of whole shards, in the order of their keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchRows {
    /// The shards.
    pub ranges: Vec<Range>,
    /// Exclusive lower bound, for paging.
    pub after: Option<Key>,
}

impl FetchRows {
    /// Whether `key` is asked for.
    pub fn takes(&self, key: &Key) -> bool {
        self.ranges.iter().any(|range| range.contains(key.routing))
            && self.after.as_ref().is_none_or(|after| after < key)
    }
}

/// A page of rows and the time span that they reflect. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RowsFetched {
    /// Partitions in order, each once.
    pub rows: Vec<(Key, Bytes)>,
    /// Whether this is the last page.
    pub is_all: bool,
    /// The sender's GC watermark. The rows include every transaction below it.
    pub gc_before: Hlc,
    /// No write in the rows has a later execution time.
    pub latest: Hlc,
}

impl RowsFetched {
    /// The first page of the unsorted `rows` that match `fetch`.
    pub fn of<'r>(rows: impl Iterator<Item = (&'r Key, &'r Bytes)>, fetch: &FetchRows) -> Self {
        let mut found: Vec<(&Key, &Bytes)> = rows.filter(|(key, _)| fetch.takes(key)).collect();
        found.sort_unstable_by_key(|(key, _)| *key);
        let mut bytes = 0;
        let page = found.iter().take_while(|(key, rows)| {
            let fits = bytes < BYTES_MAX;
            bytes += key.partition.len() + rows.len();
            fits
        });
        let rows: Vec<(Key, Bytes)> = page.map(|(key, rows)| ((*key).clone(), (*rows).clone())).collect();
        Self { is_all: rows.len() == found.len(), rows, ..Self::default() }
    }

    /// Merges the pages of two stores. The result ends where the first incomplete page ends.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let reach = |page: &Self| if page.is_all { None } else { Some(page.rows.last().map(|(key, _)| key.clone())) };
        let end = match (reach(&self), reach(&other)) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        let mut rows = self.rows;
        rows.extend(other.rows);
        rows.sort_unstable_by(|one, next| one.0.cmp(&next.0));
        if let Some(end) = &end {
            rows.retain(|(key, _)| end.as_ref().is_some_and(|end| key <= end));
        }
        Self {
            rows,
            is_all: end.is_none(),
            gc_before: self.gc_before.min(other.gc_before),
            latest: self.latest.max(other.latest),
        }
    }
}
