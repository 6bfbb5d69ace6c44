//! Finds the rows with the nearest vectors in a span of stored keys, and reads few others.
//!
//! The codes of the files and the buffered changes bound the rank of every vector that a row has had. The search reads rows
//! in the order of those bounds, as they are now, until no bound reaches the last of the best. A vector that was replaced
//! or deleted thus costs a read, but cannot change the result.

use crate::fetch::Buffered;
use crate::layers::Layers;
use crate::range::{Held, cost_of};
use crate::vector_codes::{Coder, VectorCodes};
use crate::{Error, RowsConfig, Snapshot, key};
use protocol::message::RangeRead;
use protocol::{Bytes, Entry, HEADER, Key, RangeReader, Ranked, SOLE_ENTRY, Size, Span};
use std::cmp::Ordering;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

/// A search keeps the highest bounds: this many, and [`CANDIDATES_PER_ROW`] for each row that it must find. If those do not
/// decide it, as under a filter that few rows pass, the caller reads all rows.
const CANDIDATES: Size = Size::new("candidates of a vector search", 4096, 4);
const CANDIDATES_PER_ROW: usize = 4;

/// Reading one row by its key costs about as much as stepping through this many.
const STEPS_PER_READ: usize = 8;

/// The cost of comparing one code, in the unit of [`RangeRead::COST_MAX`].
const CODE_COST: u64 = 16;

/// The most bytes of the rows that a search returns. The caller cannot end its reply between them.
const FOUND_BYTES_MAX: usize = 4 << 20;

/// A row with the other entries of its partition that a read of it needs.
pub(crate) struct Found {
    pub(crate) key: Key,
    pub(crate) entries: Vec<Entry>,
    stored: Bytes,
    rank: f64,
}

pub(crate) struct Search<'a> {
    pub(crate) config: &'a RowsConfig,
    pub(crate) snapshot: &'a dyn Snapshot,
    pub(crate) buffers: &'a [Buffered; 2],
    pub(crate) coder: Coder<'a>,
    pub(crate) codes: Vec<Arc<VectorCodes>>,
    /// The work so far.
    pub(crate) cost: u64,
}

/// A row that may have a rank up to `bound`. `source` is the index of its codes, or one past them for a buffer.
struct Candidate {
    bound: f64,
    source: usize,
    row: usize,
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> Ordering {
        self.bound.total_cmp(&other.bound)
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Candidate {}

/// The candidates with the highest bounds.
struct Candidates {
    kept: Vec<Candidate>,
    kept_min: usize,
    /// The highest bound of those that were dropped.
    dropped: Option<f64>,
    /// The stored keys of the buffered ones.
    buffered: Vec<Bytes>,
    offered: usize,
}

impl Candidates {
    fn offer(&mut self, candidate: Candidate) {
        self.offered += 1;
        if Some(candidate.bound) <= self.dropped {
            return;
        }
        self.kept.push(candidate);
        if self.kept.len() == 2 * self.kept_min {
            let (_, highest, _) = self.kept.select_nth_unstable_by(self.kept_min, |one, other| other.cmp(one));
            self.dropped = Some(highest.bound);
            self.kept.truncate(self.kept_min);
        }
    }
}

impl Search<'_> {
    /// The best rows of `span` in key order; `None` if reading all of them is the better way.
    pub(crate) fn nearest(&mut self, span: &Span, reader: &mut dyn RangeReader) -> Result<Option<Vec<Found>>, Error> {
        let query = self.coder.query;
        let Candidates { kept, dropped, buffered, offered, .. } = self.candidates(span)?;
        let reads_max = CANDIDATES_PER_ROW * (query.count + 16) + offered / STEPS_PER_READ;
        let mut candidates = BinaryHeap::from(kept);
        let mut read = BTreeSet::new();
        let mut best: Vec<Found> = Vec::new();
        loop {
            let next = candidates.pop();
            let Some(bound) = next.as_ref().map(|next| next.bound).or(dropped) else { break };
            // A row with an equal rank may still win, by its key.
            if best.get(query.count - 1).is_some_and(|last| bound < last.rank) {
                break;
            }
            let Some(Candidate { source, row, .. }) = next.filter(|_| read.len() < reads_max) else { return Ok(None) };
            let stored = self.codes.get(source).map_or_else(|| buffered[row].clone(), |of| Bytes::copy_of(of.key(row)));
            if !read.insert(stored.clone()) {
                continue;
            }
            let (key, entries) = self.read_row(&stored)?;
            self.cost += RangeRead::PARTITION_COST + entries.iter().map(|(_, value)| cost_of(value)).sum::<u64>();
            let rank = match reader.rank(&key, &mut Held(&entries)) {
                Ranked::Selected(rank) => rank,
                Ranked::Rejected => continue,
                Ranked::Unknown => return Ok(None),
            };
            let place = best.partition_point(|other| other.rank > rank || other.rank == rank && other.stored < stored);
            best.insert(place, Found { key, entries, stored, rank });
            best.truncate(query.count);
            if best.iter().flat_map(|row| &row.entries).map(|(_, value)| value.len()).sum::<usize>() > FOUND_BYTES_MAX {
                return Ok(None);
            }
        }
        best.sort_unstable_by(|one, other| one.stored.cmp(&other.stored));
        Ok(Some(best))
    }

    fn candidates(&mut self, span: &Span) -> Result<Candidates, Error> {
        let kept_min = CANDIDATES.get() + CANDIDATES_PER_ROW * self.coder.query.count;
        let mut all = Candidates { kept: Vec::new(), kept_min, dropped: None, buffered: Vec::new(), offered: 0 };
        for (source, codes) in self.codes.iter().enumerate() {
            let rows = codes.rows_in(span);
            self.cost += CODE_COST * rows.len() as u64;
            for row in rows {
                if let Some(bound) = self.coder.rank_max(codes, row) {
                    all.offer(Candidate { bound, source, row });
                }
            }
        }
        for entry in self.buffers.iter().flat_map(|buffer| buffer.entries(&*self.config.format, span.clone())) {
            let (stored, change) = entry?;
            self.cost += RangeRead::ENTRY_COST + change.len() as u64 / STEPS_PER_READ as u64;
            if let Some(bound) = self.coder.rank_max_of_entry(&change)
                && key::decode_entry(&stored)?.1 != HEADER
            {
                all.offer(Candidate { bound, source: self.codes.len(), row: all.buffered.len() });
                all.buffered.push(stored);
            }
        }
        Ok(all)
    }

    /// The current entry with the key `stored`, after its partition's header and static row.
    fn read_row(&self, stored: &[u8]) -> Result<(Key, Vec<Entry>), Error> {
        let (key, name) = key::decode_entry(stored)?;
        let buffered = self.buffers.iter().filter_map(|buffer| buffer.get(&key));
        let layers = Layers::new(&*self.config.format, self.snapshot, &key, buffered);
        let mut entries = Vec::new();
        for name in BTreeSet::from([HEADER, SOLE_ENTRY, name]) {
            entries.extend(layers.get(name)?.map(|value| (Bytes::copy_of(name), value)));
        }
        Ok((key, entries))
    }
}
