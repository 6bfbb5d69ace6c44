//! The interface to the stored tree, and an implementation in memory.

use crate::vector_codes::{Coder, VectorCodes};
use crate::{Error, Summary};
use imbl::OrdMap;
use protocol::{Bytes, Key, RowFormat, Span, TableId, VectorQuery, paranoid};
use std::sync::Arc;

/// A stored key with its new value. `None` deletes the key.
pub type Change = (Bytes, Option<Bytes>);

/// Keys and values in order.
pub type Scan<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), Error>> + 'a>;

/// Looks up keys, each above the one before.
pub type Cursor<'a> = Box<dyn FnMut(&[u8]) -> Result<Option<Bytes>, Error> + 'a>;

/// The most entries for one call of [`Snapshot::read_ahead`]. Their blocks must stay cached until they are read.
pub(crate) const READ_AHEAD_MAX: usize = 256;

/// An immutable version of the stored tree. Its calls may block on the disk.
pub trait Snapshot: Send + Sync {
    /// The value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Like [`Self::get`], for ascending keys. It is cheaper where they lie close together.
    fn cursor(&self) -> Cursor<'_> {
        Box::new(|key| self.get(key))
    }

    /// Announces that these entries, each a partition and a name, their headers and their purge records are about
    /// to be read one by one.
    fn read_ahead(&self, _format: &dyn RowFormat, _upcoming: &[(&Key, &[u8])]) {}

    /// The keys and values in `span`, in ascending or descending order.
    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_>;

    /// Passes the keys and values in `span` to `visit` in ascending order, until it returns false. Unlike [`Self::scan`],
    /// it need not copy them.
    fn visit(&self, span: &Span, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), Error> {
        visit_all(self.scan(span, false), visit)
    }

    /// Codes that include those of all vectors in `span`, which lies within `table`. They may also have earlier vectors of
    /// a row. `None` if they are not at hand.
    fn vector_codes(
        &self,
        _table: TableId,
        span: &Span,
        query: &VectorQuery,
    ) -> Result<Option<Vec<Arc<VectorCodes>>>, Error> {
        let coder = Coder::new(query);
        let mut codes = VectorCodes::default();
        for entry in self.scan(span, false) {
            let (stored, value) = entry?;
            coder.add(&mut codes, &stored, Some(&value))?;
        }
        Ok(Some(vec![Arc::new(codes)]))
    }

    /// The stored summary.
    fn summary(&self) -> Result<Arc<Summary>, Error> {
        Summary::read(self).map(Arc::new)
    }

    /// The same version for one small query. Its calls neither block nor take long, and fail with [`Error::NotCached`]
    /// instead.
    fn cached(&self) -> Option<Box<dyn Snapshot + '_>> {
        None
    }

    /// The number of the last [`crate::Checkpoint`] in this version; zero if there was none since the start.
    fn checkpoint(&self) -> u64;

    /// The id and the size in bytes of each file that this version keeps on the disk.
    fn files(&self) -> Vec<(u64, u64)> {
        Vec::new()
    }
}

impl dyn Snapshot + '_ {
    /// Like [`Snapshot::visit`], with a `visit` that can fail.
    pub(crate) fn try_visit(
        &self,
        span: &Span,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut failure = None;
        self.visit(span, &mut |key, value| {
            visit(key, value).unwrap_or_else(|error| {
                failure = Some(error);
                false
            })
        })?;
        failure.map_or(Ok(()), Err)
    }
}

/// Passes `entries` to `visit` until it returns false.
pub(crate) fn visit_all(entries: Scan<'_>, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), Error> {
    for entry in entries {
        let (key, value) = entry?;
        if !visit(&key, &value) {
            break;
        }
    }
    Ok(())
}

/// A stored tree in memory, for the simulator and tests. A clone is a snapshot.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct MemoryFiles {
    values: OrdMap<Bytes, Bytes>,
    checkpoint: u64,
}

impl MemoryFiles {
    /// Applies the changes of a [`crate::Sweeper`] or a [`crate::Migration`].
    pub fn write(&mut self, changes: impl IntoIterator<Item = Change>) {
        for (key, value) in changes {
            match value {
                Some(value) => self.values.insert(key, value),
                None => self.values.remove(&key),
            };
        }
    }

    /// Merges a checkpoint's buffers into the tree.
    pub fn flush(&mut self, format: &dyn RowFormat, checkpoint: &crate::Checkpoint) -> Result<(), Error> {
        let mut pruner = crate::prune::Pruner::new(checkpoint);
        while !pruner.is_done() {
            let changes = pruner.step(format, self, Summary::read(self)?)?;
            self.write(changes);
        }
        let summary = Summary::read(self)?;
        let changes: Vec<Change> = crate::Flush::new(format, self, summary, checkpoint).collect::<Result<_, _>>()?;
        paranoid!(changes.is_sorted_by(|one, next| one.0 < next.0), "a checkpoint has each key once and in order");
        self.write(changes);
        self.checkpoint = checkpoint.number;
        Ok(())
    }
}

impl Snapshot for MemoryFiles {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.values.get(key).cloned())
    }

    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_> {
        if span.is_empty() {
            return Box::new(std::iter::empty());
        }
        let entries = self.values.range::<_, [u8]>(span.bounds()).map(|(key, value)| Ok((key.clone(), value.clone())));
        if backwards { Box::new(entries.rev()) } else { Box::new(entries) }
    }

    fn checkpoint(&self) -> u64 {
        self.checkpoint
    }
}
