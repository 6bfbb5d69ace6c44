//! The buffered changes to one entry.
//!
//! Merging takes time in proportion to the larger value. Small changes to a large entry, such as the edits of a
//! collection's elements, therefore collect in runs that are merged only with runs of a similar size.

use protocol::{Bytes, Entry, RowFormat, TableId, UnknownFormat};
use std::sync::Arc;

/// A smaller run takes every change directly.
const RUN_BYTES_MIN: usize = 2 << 10;

/// Runs that together are larger are left to a background thread. Two of the largest values are not.
const MERGED_BYTES_MAX: usize = 33 << 20;

/// A list of runs, the newest first. Apart from the first and from very large ones, each has less than half the size of
/// the next.
#[derive(Clone, Debug, Default)]
pub(crate) struct Delta {
    newest: Bytes,
    older: Option<Arc<Self>>,
}

impl protocol::Prefetch for Delta {
    fn touch(&self) -> usize {
        self.newest.touch()
    }

    fn touch_heap(&self) -> usize {
        self.newest.touch_heap()
    }
}

impl Delta {
    pub(crate) fn new(value: Bytes) -> Self {
        Self { newest: value, older: None }
    }

    /// Adds a change to the entry of `table` that it names.
    pub(crate) fn add(
        &mut self,
        format: &dyn RowFormat,
        table: TableId,
        entry: &Entry,
        scratch: &mut Vec<u8>,
    ) -> Result<(), UnknownFormat> {
        let (name, change) = entry;
        let newest = self.newest.len();
        if newest >= RUN_BYTES_MIN && (2 * change.len() < newest || newest + change.len() > MERGED_BYTES_MAX) {
            *self = Self { newest: change.clone(), older: Some(Arc::new(std::mem::take(self))) };
            return Ok(());
        }
        format.merge_in_place(table, entry, &mut self.newest, scratch)?;
        let size = |run: &Self| run.newest.len();
        while let Some(older) = self.older.clone().filter(|older| size(self) >= RUN_BYTES_MIN.max(size(older) / 2))
            && size(self) + size(&older) <= MERGED_BYTES_MAX
        {
            self.newest = format.merge(table, name, &older.newest, &self.newest)?;
            self.older.clone_from(&older.older);
        }
        Ok(())
    }

    /// The values whose merge is the whole change.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &Bytes> {
        std::iter::successors(Some(self), |run| run.older.as_deref()).map(|run| &run.newest)
    }

    /// The size of all runs in bytes.
    pub(crate) fn len(&self) -> usize {
        self.runs().map(|run| run.len()).sum()
    }

    /// The whole change to the entry `name` of `table`.
    pub(crate) fn merged(&self, format: &dyn RowFormat, table: TableId, name: &[u8]) -> Result<Bytes, UnknownFormat> {
        crate::turn::take_for(self.len());
        self.runs().skip(1).try_fold(self.newest.clone(), |newer, older| format.merge(table, name, older, &newer))
    }
}
