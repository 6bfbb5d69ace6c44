//! The cells of one partition that a write changes.
//!
//! ```text
//! touch   change and flags u8 | columns | [element u32] | length | row or start | [length | end]     counts are varints
//! flags   8 = it has an element, 16 = a range, 32 = the range has an end, 64 = all columns, which are then left out
//! ```

use crate::reader::Reader;
use smallvec::SmallVec;

const CHANGE_MASK: u8 = 7;
const HAS_ELEMENT: u8 = 8;
const IS_RANGE: u8 = 16;
const HAS_END: u8 = 32;
const ALL_COLUMNS: u8 = 64;

/// What a [`Touch`] does to its cells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Change {
    /// Sets them to given values.
    Assigns = 0,
    /// Sets them to given values, and makes the row exist.
    Inserts = 1,
    /// Deletes the rows.
    Deletes = 2,
    /// Computes them from stored values, as an increment does. Two such changes may run in either order.
    Adjusts = 3,
    /// May change some of them in any way.
    Unknown = 4,
}

/// The rows of a [`Touch`], by their encoded clustering keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Extent<'a> {
    /// One row. The static row has the empty key.
    Row(&'a [u8]),
    /// An inclusive start, and an exclusive end unless the range is unbounded.
    Range(&'a [u8], Option<&'a [u8]>),
}

impl Extent<'_> {
    fn start(&self) -> &[u8] {
        match self {
            Self::Row(start) | Self::Range(start, _) => start,
        }
    }

    fn contains(&self, row: &[u8]) -> bool {
        match *self {
            Self::Row(own) => own == row,
            Self::Range(start, end) => start <= row && end.is_none_or(|end| row < end),
        }
    }
}

/// One change of some cells of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Touch<'a> {
    /// What happens to the cells.
    pub change: Change,
    /// Their rows.
    pub extent: Extent<'a>,
    /// A [`Self::column`] for each of their columns.
    pub columns: u64,
    /// A hash of the one element or field that changes; `None` for whole columns.
    pub element: Option<u32>,
}

impl<'a> Touch<'a> {
    /// Any change of a whole partition.
    pub const UNKNOWN: Self =
        Self { change: Change::Unknown, extent: Extent::Range(&[], None), columns: u64::MAX, element: None };

    /// The columns with ids from 63 on share this bit.
    const SHARED_COLUMN: u64 = 1 << 63;

    /// The bit of the column with this id.
    pub fn column(id: u16) -> u64 {
        1 << id.min(63)
    }

    /// Whether the result can depend on the order of the two changes.
    pub fn overlaps(&self, other: &Self) -> bool {
        let has_deletion = self.change == Change::Deletes || other.change == Change::Deletes;
        let have_same_element = self.element.zip(other.element).is_none_or(|(own, other)| own == other);
        let share_cell = has_deletion || (self.columns & other.columns != 0 && have_same_element);
        share_cell && (self.extent.contains(other.extent.start()) || other.extent.contains(self.extent.start()))
    }

    /// Whether this change leaves no trace of `earlier`.
    pub fn replaces(&self, earlier: &Self) -> bool {
        let Extent::Row(row) = earlier.extent else { return false };
        let has_all_cells = self.element.is_none() && earlier.columns & (!self.columns | Self::SHARED_COLUMN) == 0;
        let is_stronger = match (self.change, earlier.change) {
            (Change::Deletes, Change::Assigns | Change::Inserts | Change::Deletes) => true,
            (Change::Inserts, Change::Assigns | Change::Inserts) | (Change::Assigns, Change::Assigns) => has_all_cells,
            _ => false,
        };
        is_stronger && self.extent.contains(row)
    }

    /// Appends the encoded touch.
    pub fn put(&self, out: &mut Vec<u8>) {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let end = if let Extent::Range(_, end) = self.extent { end } else { None };
        out.push(
            self.change as u8
                | flag(self.element.is_some(), HAS_ELEMENT)
                | flag(matches!(self.extent, Extent::Range(..)), IS_RANGE)
                | flag(end.is_some(), HAS_END)
                | flag(self.columns == u64::MAX, ALL_COLUMNS),
        );
        if self.columns != u64::MAX {
            let unused = self.columns.leading_zeros() as usize / 8;
            put_bytes(out, &self.columns.to_be_bytes()[unused..]);
        }
        if let Some(element) = self.element {
            out.extend_from_slice(&element.to_be_bytes());
        }
        put_bytes(out, self.extent.start());
        if let Some(end) = end {
            put_bytes(out, end);
        }
    }

    fn take(from: &mut Reader<'a>) -> Option<Self> {
        let flags = from.u8()?;
        let changes = [Change::Assigns, Change::Inserts, Change::Deletes, Change::Adjusts, Change::Unknown];
        let change = *changes.get(usize::from(flags & CHANGE_MASK))?;
        let columns = match flags & ALL_COLUMNS {
            0 => from.bytes()?.iter().fold(0, |columns, byte| columns << 8 | u64::from(*byte)),
            _ => u64::MAX,
        };
        let element = if flags & HAS_ELEMENT != 0 { Some(from.u32()?) } else { None };
        let start = from.bytes()?;
        let end = if flags & HAS_END != 0 { Some(from.bytes()?) } else { None };
        let extent = if flags & IS_RANGE != 0 { Extent::Range(start, end) } else { Extent::Row(start) };
        Some(Self { change, extent, columns, element })
    }

    /// Decodes consecutive touches, up to the first malformed one.
    pub fn all(bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        let mut from = Reader(bytes);
        std::iter::from_fn(move || Self::take(&mut from))
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend_from_slice(bytes);
}

/// The touches of one write in one partition, indexed so that two large batches are compared in about linear time.
#[derive(Debug)]
pub struct Touches<'a> {
    /// Sorted by their keys.
    rows: SmallVec<Touch<'a>, 2>,
    ranges: Vec<Touch<'a>>,
}

impl<'a> Touches<'a> {
    /// Decodes and indexes consecutive touches.
    pub fn of(bytes: &'a [u8]) -> Self {
        let mut touches = Self { rows: SmallVec::new(), ranges: Vec::new() };
        for touch in Touch::all(bytes) {
            match touch.extent {
                Extent::Row(_) => touches.rows.push(touch),
                Extent::Range(..) => touches.ranges.push(touch),
            }
        }
        touches.rows.sort_unstable_by(|one, next| one.extent.start().cmp(next.extent.start()));
        touches
    }

    /// Those that [`Touch::overlaps`] `other`.
    pub fn overlapping(&self, other: &Touch<'a>) -> impl Iterator<Item = &Touch<'a>> {
        let first = self.rows.partition_point(|own| own.extent.start() < other.extent.start());
        let rows = self.rows[first..].iter().take_while(|own| other.extent.contains(own.extent.start()));
        rows.chain(&self.ranges).filter(|own| own.overlaps(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(change: Change, row: &[u8], columns: u64) -> Touch<'_> {
        Touch { change, extent: Extent::Row(row), columns, element: None }
    }

    #[test]
    fn touches_are_pinned() {
        let element = Touch { element: Some(9), ..row(Change::Assigns, b"r", 0x102) };
        let range = Touch { change: Change::Deletes, extent: Extent::Range(b"a", Some(b"c")), ..Touch::UNKNOWN };
        let long = row(Change::Adjusts, &[7; 300], 1);
        let mut bytes = Vec::new();
        for touch in [element, range, Touch::UNKNOWN, long] {
            touch.put(&mut bytes);
        }
        assert_eq!(bytes[..17], *b"\x08\x02\x01\x02\0\0\0\x09\x01r\x72\x01a\x01c\x54\0");
        assert!(Touch::all(&bytes).eq([element, range, Touch::UNKNOWN, long]));
    }

    #[test]
    fn only_changes_of_the_same_cell_overlap() {
        let assigned = row(Change::Assigns, b"b", 2);
        let range = |start, end| Touch { change: Change::Deletes, extent: Extent::Range(start, end), ..Touch::UNKNOWN };
        let element = |element| Touch { element: Some(element), ..assigned };
        let mut bytes = Vec::new();
        for touch in [row(Change::Inserts, b"d", 0), element(1)] {
            touch.put(&mut bytes);
        }
        let own = Touches::of(&bytes);
        let others = [
            (assigned, 1),
            (element(1), 1),
            (element(2), 0),
            (row(Change::Assigns, b"b", 4), 0),
            (row(Change::Assigns, b"c", 2), 0),
            (row(Change::Inserts, b"d", 0), 0),
            (row(Change::Deletes, b"d", u64::MAX), 1),
            (range(b"a", Some(b"b")), 0),
            (range(b"b", Some(b"d")), 1),
            (range(b"a", None), 2),
        ];
        for (other, count) in others {
            assert_eq!(own.overlapping(&other).count(), count, "{other:?}");
        }
    }

    #[test]
    fn a_change_replaces_another_only_if_nothing_of_that_remains() {
        let inserted = row(Change::Inserts, b"r", 6);
        let assigned = row(Change::Assigns, b"r", 6);
        assert!(inserted.replaces(&assigned) && row(Change::Deletes, b"r", u64::MAX).replaces(&inserted));
        assert!(!assigned.replaces(&inserted), "the row would exist without its values");
        assert!(!row(Change::Assigns, b"r", 2).replaces(&assigned));
        assert!(!Touch { element: Some(1), ..assigned }.replaces(&assigned));
        assert!(!assigned.replaces(&row(Change::Adjusts, b"r", 2)), "an increment can fail");
        let wide = row(Change::Assigns, b"r", Touch::column(70));
        assert!(!wide.replaces(&wide), "the bit may stand for two columns");
    }
}
