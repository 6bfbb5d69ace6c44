//! Finds the newest of the partition and range deletions that cover a row.

use smallvec::SmallVec;
use std::collections::BinaryHeap;

/// The clustering keys from `start` (inclusive) to `end` (exclusive; `None` is unbounded).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Bounds<'a> {
    /// Empty only for a whole partition, because that is the key of the static row.
    pub(super) start: &'a [u8],
    /// Above `start`.
    pub(super) end: Option<&'a [u8]>,
}

impl Bounds<'_> {
    pub(super) const ALL: Self = Self { start: &[], end: None };

    pub(super) fn is_empty(self) -> bool {
        self.end.is_some_and(|end| end <= self.start)
    }
}

/// A step function: from each key on, the highest rank of the deletions that cover it.
pub(super) struct Coverage<'a, R>(SmallVec<(&'a [u8], Option<R>), 1>);

impl<'a, R: Ord + Copy> Coverage<'a, R> {
    pub(super) fn of(deletions: impl Iterator<Item = (Bounds<'a>, R)>) -> Self {
        let mut deletions: SmallVec<(Bounds<'a>, R), 1> = deletions.collect();
        if let [(Bounds { start, end: None }, rank)] = deletions[..] {
            return Self([(start, Some(rank))].into());
        }
        deletions.sort_unstable();
        let mut keys = Vec::from_iter(deletions.iter().flat_map(|(of, _)| [Some(of.start), of.end]).flatten());
        keys.sort_unstable();
        keys.dedup();
        let mut unopened = deletions.into_iter().peekable();
        let mut open = BinaryHeap::new();
        let mut steps = SmallVec::with_capacity(keys.len());
        for key in keys {
            while let Some((bounds, rank)) = unopened.next_if(|(bounds, _)| bounds.start == key) {
                open.push((rank, bounds.end));
            }
            // A deletion that has ended matters only once it is the highest.
            while open.peek().is_some_and(|(_, end)| end.is_some_and(|end| end <= key)) {
                open.pop();
            }
            steps.push((key, open.peek().map(|(rank, _)| *rank)));
        }
        Self(steps)
    }

    pub(super) fn at(&self, clustering: &[u8]) -> Option<R> {
        self.0[..self.0.partition_point(|(start, _)| *start <= clustering)].last()?.1
    }

    /// The ranks that are the highest for some key, possibly repeated.
    pub(super) fn winners(&self) -> impl Iterator<Item = R> {
        self.0.iter().filter_map(|(_, rank)| *rank)
    }
}
