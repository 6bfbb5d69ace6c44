//! Holds the writes of collection elements in little more memory than their values take.
//!
//! One value of a request may have millions of elements, so none gets an allocation or times of its own.
//!
//! ```text
//! element   the bytes that its path shares with the first of its group | the rest of its path | key | value
//! ```

use super::candidate::Candidate;
use crate::row::rank;
use cql_value::encoding::{Reader, put_bytes, put_count};
use std::cmp::Ordering;

/// Writes that have the same times, and that either all set or all remove their elements.
pub(super) struct Group {
    /// Its value only tells whether the elements have one.
    times: Candidate,
    first_path: Vec<u8>,
    bytes: Vec<u8>,
    count: usize,
}

/// Where a write is in a list of groups.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) group: u32,
    offset: u32,
}

/// A write of one element.
#[derive(Clone, Copy)]
pub(super) struct Written<'g> {
    /// Its value is not that of the element.
    pub(super) times: &'g Candidate,
    /// In two pieces.
    path: [&'g [u8]; 2],
    /// The element of a set or the key of a map, as written.
    pub(super) key: &'g [u8],
    pub(super) value: Option<&'g [u8]>,
}

impl Group {
    pub(super) fn new(times: Candidate) -> Self {
        Self { times, first_path: Vec::new(), bytes: Vec::new(), count: 0 }
    }

    pub(super) fn times(&self) -> &Candidate {
        &self.times
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn push(&mut self, path: &[u8], key: &[u8], value: &[u8]) {
        if self.count == 0 {
            self.first_path = path.to_vec();
        }
        let shared = path.iter().zip(&self.first_path).take_while(|(one, other)| one == other).count();
        put_count(&mut self.bytes, shared);
        for bytes in [&path[shared..], key, value] {
            put_bytes(&mut self.bytes, bytes);
        }
        self.count += 1;
    }

    fn take<'g>(&'g self, from: &mut Reader<'g>) -> Option<Written<'g>> {
        let path = [&self.first_path[..from.count()?], from.bytes()?];
        let key = from.bytes()?;
        let value = from.bytes()?;
        Some(Written { times: &self.times, path, key, value: self.times.value.is_some().then_some(value) })
    }

    /// The positions of its writes, if it has this index in its list.
    pub(super) fn positions(&self, index: usize) -> impl Iterator<Item = Position> {
        let mut from = Reader(&self.bytes);
        std::iter::from_fn(move || {
            let offset = (self.bytes.len() - from.0.len()) as u32;
            self.take(&mut from).map(|_| Position { group: index as u32, offset })
        })
    }
}

impl Position {
    pub(super) fn within(self, groups: &[Group]) -> Written<'_> {
        let group = &groups[self.group as usize];
        group.take(&mut Reader(&group.bytes[self.offset as usize..])).expect("a position is the start of an element")
    }
}

impl<'g> Written<'g> {
    pub(super) fn new(times: &'g Candidate, path: &'g [u8], key: &'g [u8], value: Option<&'g [u8]>) -> Self {
        Self { times, path: [&[], path], key, value }
    }

    pub(super) fn path(&self) -> Vec<u8> {
        self.path.concat()
    }

    pub(super) fn compare_paths(&self, other: &Written<'_>) -> Ordering {
        if self.path[0] == other.path[0] {
            return self.path[1].cmp(other.path[1]);
        }
        self.path.into_iter().flatten().cmp(other.path.into_iter().flatten())
    }

    /// The order of [`Candidate`].
    pub(super) fn compare_ranks(&self, other: &Written<'_>) -> Ordering {
        let own = rank(self.times.time, self.times.expiry, self.value);
        let others = rank(other.times.time, other.times.expiry, other.value);
        own.cmp(&others).then(self.times.is_timed.cmp(&other.times.is_timed))
    }
}
