//! The header of a partition: its partition and range tombstones, as a step function over clustering keys.
//!
//! ```text
//! header     format=2 | unswept 8 | count u32 | segment* | offset u32*          one offset per segment
//! segment    first clustering key | deletions                                   sorted; each ends at the next
//! ```
//!
//! The offsets let a reader find a row's tombstones without decoding the header. A partition deletion starts at the
//! empty clustering key, and so covers the static row; a range deletion starts after it.
//!
//! `unswept` is the time of the oldest deletion whose rows have not been purged, even if a newer one has superseded it.
//! Without it, a range that is deleted again and again would never fall below the horizon.

use super::by_timestamp::{end_of, is_over};
use super::deletions::{Deletions, Record, Retained};
use super::{FORMAT, Undecodable, Version, hlc_of, span_of};
use cql_value::encoding::{Reader, put_bytes};
use protocol::{Bytes, Span};

/// The size of the fields before the segments.
const HEAD: usize = 1 + 8 + 4;

/// The value of `unswept` if all deletions are swept.
const ALL_SWEPT: u64 = u64::MAX;

/// An encoded header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header<'a> {
    unswept: u64,
    segments: &'a [u8],
    offsets: &'a [[u8; 4]],
}

type Segment<'a> = (&'a [u8], Deletions<'a>);

/// The start, the end and the version of a deletion.
type DeletedRange<'a> = (&'a [u8], Option<&'a [u8]>, &'a Version);

impl<'a> Header<'a> {
    /// An absent value is a header without tombstones. Returns `None` for an unknown format.
    pub(crate) fn open(value: Option<&'a [u8]>) -> Option<Self> {
        let Some(value) = value else { return Some(Self { unswept: ALL_SWEPT, segments: &[], offsets: &[] }) };
        let mut from = Reader(value.strip_prefix(&[FORMAT])?);
        let (unswept, count) = (from.u64()?, from.u32()? as usize);
        let segments = from.take(from.0.len().checked_sub(count.checked_mul(4)?)?)?;
        Some(Self { unswept, segments, offsets: from.0.as_chunks().0 })
    }

    fn segment(&self, offset: [u8; 4]) -> Option<Segment<'a>> {
        let mut from = Reader(self.segments.get(u32::from_be_bytes(offset) as usize..)?);
        Some((from.bytes()?, Deletions::take(&mut from)?))
    }

    pub(super) fn decode(&self) -> Option<Vec<Segment<'a>>> {
        self.offsets.iter().map(|offset| self.segment(*offset)).collect()
    }

    /// The tombstones that cover a row; `None` if the header is malformed.
    pub(super) fn covering(&self, clustering: &[u8]) -> Option<Deletions<'a>> {
        let has_started = |offset: &[u8; 4]| self.segment(*offset).is_none_or(|(start, _)| start <= clustering);
        match self.offsets[..self.offsets.partition_point(has_started)].last() {
            Some(offset) => Some(self.segment(*offset)?.1),
            None => Some(Deletions::default()),
        }
    }

    /// How many tombstones are retained at `now`, and the newest of their timestamps. One that overlaps others counts
    /// once for each part. The result does not depend on what has been purged.
    pub(crate) fn retained(&self, now: u64) -> Option<(usize, Option<i64>)> {
        let unexpired = |of: Deletions<'a>| {
            of.retained().filter(move |of| of.retention.until > now).map(|of| (of.version, of.retention))
        };
        let (mut count, mut newest, mut previous) = (0, None, Deletions::default());
        for (_, deletions) in self.decode()? {
            if !unexpired(deletions).eq(unexpired(previous)) {
                count += unexpired(deletions).count();
                newest = newest.max(unexpired(deletions).map(|(_, of)| of.timestamp).max());
            }
            previous = deletions;
        }
        Some((count, newest))
    }

    /// A header with `deletions` from `start` (inclusive) to `end` (exclusive; `None` is unbounded).
    pub(crate) fn of_range(start: &[u8], end: Option<&[u8]>, deletions: Deletions<'_>) -> Vec<u8> {
        let mut out = Builder::new(64);
        if end.is_none_or(|end| start < end) {
            out.push(start, deletions);
            end.into_iter().for_each(|end| out.push(end, Deletions::default()));
        }
        out.finish(oldest_unswept(deletions))
    }

    pub(super) fn merge(self, other: Self) -> Option<Vec<u8>> {
        let size = |of: Self| of.segments.len() + of.offsets.len() * 4;
        let mut out = Builder::new(size(self) + size(other));
        let mut sides = [self.decode()?, other.decode()?].map(|side| side.into_iter().peekable());
        let (mut current, mut scratch) = ([Deletions::default(); 2], Vec::new());
        while let Some(start) = sides.iter_mut().filter_map(|side| Some(side.peek()?.0)).min() {
            for (side, current) in sides.iter_mut().zip(&mut current) {
                *current = side.next_if(|next| next.0 == start).map_or(*current, |next| next.1);
            }
            out.push(start, current[0].union(current[1], &mut scratch));
        }
        Some(out.finish(self.unswept.min(other.unswept)))
    }

    /// The rows to purge before the header is purged at `horizon`: those of all unswept deletions, once one of them is
    /// below the horizon, and those of the retained tombstones that end.
    ///
    /// A tombstone that ends is swept again, because a stored mark may be another replica's, over rows that were not swept.
    pub(crate) fn deleted_spans(&self, horizon: u64) -> Vec<Span> {
        let (mut spans, mut open) = (Vec::new(), None);
        for (start, deletions) in self.decode().unwrap_or_default() {
            let is_unswept = self.unswept < horizon && oldest_unswept(deletions) != ALL_SWEPT;
            if is_unswept || deletions.retained().any(|of| of.end() <= horizon) {
                open = open.or(Some(start));
            } else if let Some(first) = open.take() {
                spans.push(span_of(first, Some(start)));
            }
        }
        spans.extend(open.map(|first| span_of(first, None)));
        spans
    }

    /// The header with no tombstone marked as swept; `None` if it has no such mark, or is malformed.
    pub(crate) fn without_sweep_marks(&self) -> Option<Vec<u8>> {
        let mut segments = self.offsets.iter().filter_map(|offset| self.segment(*offset));
        if !segments.any(|(_, deletions)| deletions.retained().any(|of| of.is_swept)) {
            return None;
        }
        let mut out = Builder::new(self.segments.len());
        let mut unswept = self.unswept;
        for (start, deletions) in self.decode()? {
            let records = Vec::from_iter(deletions.retained().map(|of| Retained { is_swept: false, ..of }.encode()));
            let unmarked = Deletions { plain: deletions.plain, records: &records };
            unswept = unswept.min(oldest_unswept(unmarked));
            out.push(start, unmarked);
        }
        Some(out.finish(unswept))
    }

    /// Drops the tombstones below `horizon`, except that retained ones are only marked as swept until they end. The
    /// inner `None` means that nothing remains; the outer, that the header is malformed.
    pub(super) fn purge(&self, horizon: u64) -> Option<Option<Bytes>> {
        let (mut out, mut unswept) = (Builder::new(self.segments.len()), ALL_SWEPT);
        for (start, deletions) in self.decode()? {
            let swept = |of: Retained| Retained { is_swept: of.is_swept || hlc_of(&of.version) < horizon, ..of };
            let retained = deletions.retained().filter(|of| of.end() > horizon);
            let records: Vec<Record> = retained.map(|of| swept(of).encode()).collect();
            let kept = Deletions { plain: deletions.plain.filter(|at| hlc_of(at) >= horizon), records: &records };
            unswept = unswept.min(oldest_unswept(kept));
            out.push(start, kept);
        }
        Some((!out.offsets.is_empty()).then(|| out.finish(unswept).into()))
    }

    /// The lowest horizon at which a deletion can be swept or a quarter of the retained tombstones dropped.
    pub(super) fn purge_due(&self) -> Option<u64> {
        if self.unswept != ALL_SWEPT || self.offsets.is_empty() {
            return Some(self.unswept.wrapping_add(1));
        }
        let mut ends: Vec<u64> = self.decode()?.iter().flat_map(|(_, of)| of.retained()).map(|of| of.end()).collect();
        let quarter = ends.len().checked_sub(1)? / 4;
        Some(*ends.select_nth_unstable(quarter).1)
    }
}

/// For the versions of [`super::by_timestamp`]. Such a header has no retained tombstones, and `unswept` is zero.
impl<'a> Header<'a> {
    /// `None` if the header is malformed.
    pub(super) fn ranges_by_timestamp(&self) -> Option<Vec<DeletedRange<'a>>> {
        let segments = self.decode()?;
        let ends = segments.iter().skip(1).map(|(start, _)| Some(*start)).chain([None]);
        Some(segments.iter().zip(ends).filter_map(|((start, of), end)| Some((*start, end, of.plain?))).collect())
    }

    pub(super) fn of_range_by_timestamp(start: &[u8], end: Option<&[u8]>, deletions: Deletions<'_>) -> Vec<u8> {
        let mut header = Self::of_range(start, end, deletions);
        header[1..9].fill(0);
        header
    }

    pub(super) fn purge_by_timestamp(&self, horizon: u64) -> Result<Option<Bytes>, Undecodable> {
        let mut out = Builder::new(self.segments.len());
        for (start, deletions) in self.decode().ok_or(Undecodable)? {
            out.push(start, Deletions { plain: deletions.plain.filter(|at| !is_over(at, horizon)), records: &[] });
        }
        Ok((!out.offsets.is_empty()).then(|| out.finish(0).into()))
    }

    pub(super) fn due_by_timestamp(&self) -> Option<u64> {
        self.decode()?.iter().filter_map(|(_, deletions)| end_of(deletions.plain?)).min()
    }

    /// Adjacent deletions share a span.
    pub(super) fn spans_by_timestamp(&self) -> Vec<Span> {
        let mut segments = self.decode().unwrap_or_default();
        segments.dedup_by_key(|(_, deletions)| deletions.plain.is_some());
        let ends = segments.iter().skip(1).map(|(start, _)| Some(*start)).chain([None]);
        let deleted = segments.iter().zip(ends).filter(|((_, deletions), _)| deletions.plain.is_some());
        deleted.map(|((start, _), end)| span_of(start, end)).filter(|span| !span.is_empty()).collect()
    }
}

fn oldest_unswept(deletions: Deletions<'_>) -> u64 {
    let retained = deletions.retained().filter(|of| !of.is_swept).map(|of| hlc_of(&of.version));
    retained.chain(deletions.plain.map(hlc_of)).min().unwrap_or(ALL_SWEPT)
}

/// Encodes segments, and joins neighbours with equal tombstones.
struct Builder {
    out: Vec<u8>,
    offsets: Vec<[u8; 4]>,
    /// Where the deletions of the last segment start in `out`.
    last: usize,
}

impl Builder {
    fn new(capacity: usize) -> Self {
        let mut out = Vec::with_capacity(HEAD + capacity);
        out.resize(HEAD, FORMAT);
        Self { out, offsets: Vec::new(), last: HEAD }
    }

    fn push(&mut self, start: &[u8], deletions: Deletions<'_>) {
        if Deletions::take(&mut Reader(&self.out[self.last..])).unwrap_or_default() == deletions {
            return;
        }
        let offset = u32::try_from(self.out.len() - HEAD).expect("a header is bounded far below 4 GiB");
        self.offsets.push(offset.to_be_bytes());
        put_bytes(&mut self.out, start);
        self.last = self.out.len();
        deletions.put(&mut self.out);
    }

    fn finish(mut self, unswept: u64) -> Vec<u8> {
        self.out[1..9].copy_from_slice(&unswept.to_be_bytes());
        self.out[9..HEAD].copy_from_slice(&(self.offsets.len() as u32).to_be_bytes());
        self.out.extend_from_slice(self.offsets.as_flattened());
        self.out
    }
}
