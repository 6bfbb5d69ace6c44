//! The rows of a page, kept as a response of the native protocol has them, so that the client port only copies them.

use super::Row;

/// The length of a null.
const NULL: i32 = -1;

/// Rows of equal width. Each value has its length as an `i32` before it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PageRows {
    encoded: Vec<u8>,
    rows: usize,
    cells: usize,
}

impl PageRows {
    /// The number of rows.
    pub fn len(&self) -> usize {
        self.rows
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// The values of all rows, as they follow the row count of a response.
    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// The rows in order.
    pub fn decode(&self) -> Vec<Row> {
        let mut rest = &self.encoded[..];
        let mut value = || {
            let (length, tail) = rest.split_first_chunk().expect("the value was encoded here");
            rest = tail;
            let length = usize::try_from(i32::from_be_bytes(*length)).ok()?;
            rest.split_off(..length).map(<[u8]>::to_vec)
        };
        (0..self.rows).map(|_| (0..self.cells / self.rows).map(|_| value()).collect()).collect()
    }

    /// The size of the values without their lengths.
    pub(super) fn value_bytes(&self) -> usize {
        self.encoded.len() - self.cells * size_of::<i32>()
    }

    pub(super) fn memory(&self) -> usize {
        self.encoded.capacity()
    }

    /// Adds a row, unless it is a further one that takes the rows beyond `bytes_max`. Returns whether it has.
    pub(super) fn push<'v>(
        &mut self,
        values: impl Iterator<Item = Option<&'v [u8]>>,
        bytes_max: Option<usize>,
    ) -> bool {
        let before = self.encoded.len();
        let mut cells = 0;
        for value in values {
            self.encoded.extend_from_slice(&value.map_or(NULL, |value| value.len() as i32).to_be_bytes());
            self.encoded.extend_from_slice(value.unwrap_or_default());
            cells += 1;
        }
        if self.rows > 0 && bytes_max.is_some_and(|max| self.encoded.len() > max) {
            self.encoded.truncate(before);
            return false;
        }
        self.rows += 1;
        self.cells += cells;
        true
    }
}
