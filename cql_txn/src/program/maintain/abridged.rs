//! Deletes from a row whose image or filter columns are too large for one transaction.
//!
//! A program is *abridged* only after it was refused for its size, so the feed has every image that fits.

use super::Maintenance;
use super::selective::Written;
use crate::program::fetch::IMAGE_BYTES_MAX;
use crate::program::views_and_images::Base;
use crate::row::image::RowChange;
use crate::row::{Depth, RowWrite, Selection};
use cql_value::error::{At, Error};
use protocol::{Bytes, Key};

impl Maintenance<'_> {
    /// Keeps a row for the feed before `change`. Returns whether that image has its values.
    pub(super) fn keep_image(&mut self, key: &Key, name: &Bytes, change: &RowChange) -> Result<bool, Error> {
        let has_values = !self.working_set.is_abridged || self.working_set.need_row_image(key, name);
        if !has_values && change.adds_values {
            let message = format!(
                "the row has more than {IMAGE_BYTES_MAX} bytes, so its image for cdc_row_images does not fit the \
                 transaction; delete the row or its largest columns first"
            );
            return Err(Error::invalid(At::NOWHERE, message));
        }
        if !self.working_set.has_before(key, name) {
            let selection = Selection::all(if has_values { Depth::WHOLE } else { Depth::TIMES });
            let before = RowWrite { delete: !has_values, ..self.working_set.cells(key, name, &selection, true)? };
            self.working_set.keep_before(key, name, &before);
        }
        Ok(has_values)
    }

    /// Reads the deciding columns that outlast the write to `row`. Returns the others, whose old values may be cut off, or
    /// `None` if the read has missed.
    pub(super) fn unread_columns(&mut self, base: &Base, row: &Written<'_>) -> Result<Option<Vec<u16>>, Error> {
        let mut unread = Vec::new();
        if !self.working_set.is_abridged {
            return Ok(Some(unread));
        }
        let deciding = base.deciding_for_views();
        let mut columns = Vec::from_iter(row.old_values().iter().map(|cell| cell.column));
        // An earlier step may have removed the element that stood for a whole collection.
        let is_stale = self.working_set.has_stale_outlines(row.key, &row.name);
        if is_stale {
            columns = base.views.iter().flat_map(|view| view.deciding_columns()).collect();
        }
        columns.retain(|column| deciding.depth(*column) != Depth::OUTLINE);
        columns.dedup();
        let after = self.working_set.cells(row.key, &row.name, &Selection::default(), true)?;
        let mut lasting = Selection::default();
        for column in columns {
            let has_value = after.cells.iter().any(|cell| cell.column == column && cell.value.is_some());
            if !row.change.overwrites(column) && (has_value || is_stale) {
                lasting.set(column, Depth::WHOLE);
            } else {
                unread.push(column);
            }
        }
        let is_fetched =
            lasting == Selection::default() || self.working_set.need_row(row.key, &row.name, &lasting, true);
        Ok(is_fetched.then_some(unread))
    }
}
