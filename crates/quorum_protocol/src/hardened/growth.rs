//! Limits the entries that grow with each write: a header by its range deletions, and a row by its elements.
//!
//! Replicas must keep every write that still counts, so they cannot enforce a limit. The client reads these entries before
//! it writes, and refuses a statement that would take one beyond its limit. Concurrent writers can exceed it a little.

use super::Unit;
use super::envelope::{self, Envelope, envelopes};
use crate::hardened::bodies::bodies;
use crate::query::{Answer, ENTRIES_MAX, Query, point};
use cql_txn::by_timestamp::{PartitionChange, RowChange};
use protocol::{Bytes, HEADER};
use std::collections::{BTreeMap, BTreeSet};

/// The most signed writes in an entry, and their most bytes.
struct Limit {
    writes: usize,
    bytes: usize,
    message: &'static str,
}

/// Every answer has the header. With a full page and one more row, it must fit the 6 MiB of an answer.
const OF_HEADER: Limit = Limit {
    writes: 512,
    bytes: 512 << 10,
    message: "a hardened partition holds at most 512 range deletions or 512 KiB of them; \
              delete single rows, or a range that covers earlier ones",
};

const OF_ROW: Limit = Limit {
    writes: 4096,
    bytes: 4 << 20,
    message: "a hardened row holds at most 4,096 signed writes or 4 MiB; \
              assign its collections as a whole, which replaces their earlier writes",
};

/// The check of one partition's changes.
#[derive(Clone, Debug)]
pub(crate) struct Growth {
    /// What the statement adds to each entry that has not been checked, without signatures.
    unchecked: BTreeMap<Bytes, Bytes>,
}

/// Whether the change has elements of a column that it does not replace.
fn adds_elements(row: &RowChange<'_>) -> bool {
    let mut elements = row.cells.iter().filter(|cell| cell.path.is_some()).peekable();
    if elements.peek().is_none() {
        return false;
    }
    let replaced = BTreeSet::from_iter(row.cells.iter().filter(|cell| cell.path.is_none()).map(|cell| cell.column));
    elements.any(|cell| !replaced.contains(&cell.column))
}

impl Growth {
    /// `None` if `change` needs no check.
    pub(crate) fn of(change: &PartitionChange) -> Option<Self> {
        let has_range = change.ranges.iter().any(|range| !range.start.is_empty());
        let rows = change.rows.iter().filter(|(_, row)| adds_elements(row));
        let growing = PartitionChange {
            grace: change.grace,
            ranges: if has_range { change.ranges.clone() } else { Vec::new() },
            rows: rows.map(|(name, row)| (name.clone(), row.clone())).collect(),
        };
        if growing.ranges.is_empty() && growing.rows.is_empty() {
            return None;
        }
        // The signer and the unit of signing hardly change the size. The verifier refuses what cannot be encoded.
        let writes = bodies(u32::MAX, Unit::Row, |_| true, growing).ok()?;
        let mut unchecked = BTreeMap::new();
        for same in writes.chunk_by(|one, next| one.0 == next.0) {
            let added = envelope::entry(same.iter().map(|(_, body)| Envelope { body, proof: &[] }));
            unchecked.extend(added.map(|added| (same[0].0.clone(), added)));
        }
        (!unchecked.is_empty()).then_some(Self { unchecked })
    }

    /// The next query; `None` once all entries are checked.
    pub(crate) fn query(&self) -> Option<Query> {
        let rows = self.unchecked.keys().filter(|name| ***name != *HEADER);
        let spans = Vec::from_iter(rows.take(ENTRIES_MAX - 1).map(|name| point(name)));
        let limit = spans.len() as u32 + 1;
        (!self.unchecked.is_empty()).then(|| Query::new(spans, false, limit))
    }

    /// Checks the entries that the answer to `query` covers.
    pub(crate) fn check(&mut self, query: &Query, answer: &Answer) -> Result<(), &'static str> {
        let found = &answer.entries;
        let last = answer.cut.as_ref().or(query.spans.last().map(|span| &span.start)).cloned().unwrap_or_default();
        while let Some(first) = self.unchecked.first_entry().filter(|first| *first.key() <= last) {
            let (name, added) = first.remove_entry();
            let stored = found.binary_search_by(|(of, _)| of.cmp(&name)).map_or(&[][..], |index| &found[index].1);
            let merged = envelope::merge(stored, &added).unwrap_or_default();
            let limit = if *name == *HEADER { OF_HEADER } else { OF_ROW };
            // An entry that is beyond its limit may still shrink.
            if envelopes(&merged).count() > limit.writes.max(envelopes(stored).count())
                || envelope::weight(&merged) > limit.bytes.max(envelope::weight(stored))
            {
                return Err(limit.message);
            }
        }
        Ok(())
    }
}
