//! Chooses the cells in a copy of a row, so that a program reads only the columns that it needs. Its rules are part of
//! the format of programs.
//!
//! Any value keeps its row alive, so a copy has at least the *outline* of each column: its cells with their times, but with
//! empty values, and of a collection only the elements that may outlast all others.

use super::image::COPIED;
use super::{Cell, Row, StoredRow};
use crate::template::KEY_MAX;
use protocol::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::cmp::Reverse;

/// What a copy has of a column besides its outline, as a set of flags.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Depth(u8);

impl Depth {
    pub(crate) const OUTLINE: Self = Self(0);
    /// The value of its own cell, but not those of its elements.
    pub(crate) const OWN_VALUE: Self = Self(1);
    /// The path and times of every element.
    pub(crate) const TIMES: Self = Self(2);
    /// Every cell, with a digest in place of a long value.
    pub(crate) const DIGESTS: Self = Self(2 | 4);
    /// As much of its own value as tells whether that fits a key.
    pub(crate) const KEY: Self = Self(8);
    pub(crate) const WHOLE: Self = Self(15);

    /// A word in which each packed column has this depth.
    fn repeated(self) -> u64 {
        u64::from(self.0 & Self::WHOLE.0) * 0x1111_1111_1111_1111
    }

    fn covers(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    fn has_value(self, cell: &Cell<'_>) -> bool {
        self.covers(if cell.path.is_none() { Self::OWN_VALUE } else { Self::WHOLE }) || cell.is_key_as_written()
    }
}

/// The depths of the columns with lower ids share one word, so that most selections need no allocation.
const PACKED_COLUMNS: u16 = 16;
const DEPTH_BITS: u16 = 4;

/// The depth of each column. The default has only outlines.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Selection {
    others: Depth,
    /// For each packed column, the flags in which its depth differs from that of the others.
    differences: u64,
    /// By id, the further columns whose depth differs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    further: Vec<(u16, Depth)>,
}

impl Selection {
    pub(crate) const WHOLE: Self = Self::all(Depth::WHOLE);

    pub(crate) const fn all(depth: Depth) -> Self {
        Self { others: depth, differences: 0, further: Vec::new() }
    }

    /// The depths of the packed columns.
    fn packed(&self) -> u64 {
        self.differences ^ self.others.repeated()
    }

    fn find(&self, column: u16) -> Result<usize, usize> {
        self.further.binary_search_by_key(&column, |(other, _)| *other)
    }

    pub(crate) fn depth(&self, column: u16) -> Depth {
        if column < PACKED_COLUMNS {
            return Depth((self.packed() >> (DEPTH_BITS * column)) as u8 & Depth::WHOLE.0);
        }
        self.find(column).map_or(self.others, |index| self.further[index].1)
    }

    pub(crate) fn set(&mut self, column: u16, depth: Depth) {
        if column < PACKED_COLUMNS {
            self.differences ^= u64::from(self.depth(column).0 ^ depth.0) << (DEPTH_BITS * column);
            return;
        }
        match self.find(column) {
            Ok(index) if depth == self.others => {
                self.further.remove(index);
            }
            Ok(index) => self.further[index].1 = depth,
            Err(_) if depth == self.others => {}
            Err(index) => self.further.insert(index, (column, depth)),
        }
    }

    pub(crate) fn add(&mut self, column: u16, depth: Depth) {
        self.set(column, Depth(self.depth(column).0 | depth.0));
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        let mut both = Self::all(Depth(self.others.0 | other.others.0));
        both.differences = (self.packed() | other.packed()) ^ both.others.repeated();
        for (column, _) in self.further.iter().chain(&other.further) {
            both.set(*column, Depth(self.depth(*column).0 | other.depth(*column).0));
        }
        protocol::paranoid!(both.covers(self) && both.covers(other), "a selection only grows");
        *self = both;
    }

    /// Whether it has all that `other` has.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let is_covered = |(column, _): &(u16, Depth)| self.depth(*column).covers(other.depth(*column));
        self.others.covers(other.others)
            && other.packed() & !self.packed() == 0
            && self.further.iter().all(is_covered)
            && other.further.iter().all(is_covered)
    }

    /// An entry of a working set without the outlines that a reader of this selection would take for values.
    pub(crate) fn without_outlines(&self, entry: &Bytes) -> Bytes {
        let Some(row) = StoredRow::open(entry) else { return entry.clone() };
        let mut out = Vec::new();
        StoredRow::put_head(row.deletions, row.live, &mut out);
        for cell in row.cells {
            let is_outline = cell.version == COPIED && cell.value.is_some_and(<[u8]>::is_empty);
            if !is_outline || !self.depth(cell.column).has_value(&cell) {
                cell.put(&mut out);
            }
        }
        out.into()
    }
}

/// Those of the `elements` that live longest, whichever of them a DELETE with USING TIMESTAMP removes.
fn outline<'a>(elements: impl Iterator<Item = Cell<'a>>) -> Vec<Cell<'a>> {
    let end = |cell: &Cell<'_>| cell.value.map_or(0, |_| cell.expiry.unwrap_or(u64::MAX));
    let outlasts = |one: &Cell<'_>, other: &Cell<'_>| one.write_time() >= other.write_time() && end(one) >= end(other);
    // Comparing neighbours usually leaves one, so that a large collection needs no memory.
    let mut kept: Vec<Cell<'a>> = Vec::new();
    for element in elements {
        match kept.last_mut() {
            Some(last) if outlasts(last, &element) => {}
            Some(last) if outlasts(&element, last) => *last = element,
            _ => kept.push(element),
        }
    }
    kept.sort_by_key(|cell| Reverse((cell.write_time(), end(cell))));
    kept.dedup_by(|older, newer| outlasts(newer, older));
    kept.sort_by_key(|cell| cell.path);
    kept
}

impl Row<'_> {
    /// Calls `visit` with each cell of a copy in order, while it returns true.
    pub(super) fn visit_selected(&self, selection: &Selection, mut visit: impl FnMut(Cell<'_>) -> bool) {
        let mut cells = self.copied_cells().peekable();
        while let Some(cell) = cells.next() {
            let depth = selection.depth(cell.column);
            let goes_on = if depth.has_value(&cell) {
                visit(cell)
            } else if depth.covers(Depth::KEY) && cell.path.is_none() {
                visit(Cell { value: cell.value.map(|value| &value[..value.len().min(KEY_MAX + 1)]), ..cell })
            } else if depth.covers(Depth::DIGESTS) {
                let digest = cell.value.filter(|value| value.len() > Sha256::output_size()).map(Sha256::digest);
                visit(Cell { value: digest.as_ref().map(|digest| &digest[..]).or(cell.value), ..cell })
            } else if cell.path.is_none() || depth.covers(Depth::TIMES) {
                visit(emptied(cell))
            } else {
                let rest = std::iter::from_fn(|| cells.next_if(|next| next.column == cell.column));
                outline(std::iter::once(cell).chain(rest)).into_iter().all(|cell| visit(emptied(cell)))
            };
            if !goes_on {
                return;
            }
        }
    }
}

fn emptied(cell: Cell<'_>) -> Cell<'_> {
    Cell { value: cell.value.and(Some(&[])), ..cell }
}

/// The columns in which the entry of a write removes an element of the entry `old`, or gives it an expiry. If that element
/// stood for others in an outline, nothing tells any more how long the column lives.
pub(crate) fn shortened_columns(old: &[u8], written: &[u8]) -> Option<Vec<u16>> {
    let mut stored = StoredRow::open(old)?.cells.peekable();
    let mut overwritten = None;
    let mut columns = Vec::new();
    for cell in StoredRow::open(written)?.cells {
        if cell.path.is_none() {
            overwritten = Some(cell.column);
        }
        if overwritten == Some(cell.column) || cell.value.is_some() && cell.expiry.is_none() {
            continue;
        }
        let place = (cell.column, cell.path);
        while stored.next_if(|other| (other.column, other.path) < place).is_some() {}
        if stored.peek().is_some_and(|other| (other.column, other.path) == place) {
            columns.push(cell.column);
        }
    }
    columns.dedup();
    Some(columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_and_further_columns_follow_the_same_rules() {
        let depths = [Depth::OUTLINE, Depth::OWN_VALUE, Depth::TIMES, Depth::WHOLE];
        let columns = [0, 15, 16, u16::MAX];
        let mut selections = Vec::new();
        for (others, depth) in depths.into_iter().flat_map(|others| depths.map(|depth| (others, depth))) {
            for column in columns {
                let mut selection = Selection::all(others);
                selection.set(column, Depth::DIGESTS);
                selection.set(column, depth);
                assert_eq!([selection.depth(column), selection.depth(column ^ 1)], [depth, others]);
                assert_eq!(selection == Selection::all(others), depth == others);
                selections.push(selection);
            }
        }
        for one in &selections {
            for other in &selections {
                let mut both = one.clone();
                both.extend(other);
                assert_eq!(one.covers(other), both == *one);
                for column in columns {
                    assert_eq!(both.depth(column).0, one.depth(column).0 | other.depth(column).0);
                }
            }
        }
    }
}
