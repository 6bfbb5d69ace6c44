//! Cells in read data: each is the body of a cell, with its write time instead of a version.

use super::{Cell, Version};
use cql_value::encoding::Reader;

const NO_VERSION: &Version = &[0; _];

impl<'a> Cell<'a> {
    /// A tombstone with only a write time.
    pub(super) fn of_time(time: i64) -> Self {
        Self { column: 0, path: None, version: NO_VERSION, shown: Some(time), expiry: None, value: None }
    }

    pub(crate) fn put_fetched(&self, out: &mut Vec<u8>) {
        Self { shown: Some(self.write_time()), ..*self }.put_body(None, out);
    }

    /// Decodes what [`Self::put_fetched`] wrote, up to the first malformed cell.
    pub(crate) fn fetched(data: &'a [u8]) -> impl Iterator<Item = Self> + Clone {
        let mut from = Reader(data);
        std::iter::from_fn(move || {
            let flags = from.u8()?;
            Self::take_body(&mut from, 0, flags, Some(NO_VERSION))
        })
    }
}
