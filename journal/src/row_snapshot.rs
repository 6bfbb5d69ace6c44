//! Read-only access to a row directory.
//!
//! lsm-tree has no read-only mode: opening a tree creates and deletes files. A start that may still be refused therefore
//! merges the table files itself, with the iterators that the tree uses.

use crate::long_key::restore;
use crate::row_manifest::{TableEntry, live_tables};
use crate::rows::{ENTRY_COST, POSITION};
use crate::{BytePosition, Error};
use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::{Cache, Checksum, DescriptorTable, InternalValue, Table};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Block cache size in bytes. It can be small because a scan reads each block once.
const CACHE_BYTES: u64 = 1 << 20;
const OPEN_FILES_MAX: usize = 64;

/// The verified tables of a row directory that no process is writing to.
pub struct RowSnapshot {
    dir: PathBuf,
    tables: Vec<Table>,
}

impl RowSnapshot {
    /// Verifies the checksum of every live file in `dir`. A missing directory gives an empty snapshot.
    ///
    /// # Errors
    /// `RowsDamaged` for a missing or altered file, `Unknown` for a newer format, `Rows`, `Io`.
    pub fn read(dir: &Path) -> Result<Self, Error> {
        let cache = Arc::new(Cache::with_capacity_bytes(CACHE_BYTES));
        let files = Some(Arc::new(DescriptorTable::new(OPEN_FILES_MAX)));
        let (tree_id, pin_filter, pin_index) = (0, false, true);
        let open = |entry: TableEntry| {
            entry.verify()?;
            let (checksum, seqno) = (Checksum::from_raw(entry.checksum), entry.global_seqno);
            Table::recover(entry.path, checksum, seqno, tree_id, cache.clone(), files.clone(), pin_filter, pin_index)
                .map_err(Error::rows(dir))
        };
        let tables = live_tables(dir)?.into_iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { dir: dir.to_path_buf(), tables })
    }

    /// The journal position of the last checkpoint in these tables, or zero if there is none.
    ///
    /// # Errors
    /// `Rows`, `RowsDamaged`.
    pub fn position(&self) -> Result<BytePosition, Error> {
        // The position's key sorts before every row key.
        let first = self.entries().next().transpose()?;
        let Some(entry) = first.filter(|entry| *entry.key.user_key == POSITION) else { return Ok(BytePosition::ZERO) };
        let malformed =
            |_| Error::RowsDamaged { path: self.dir.clone(), reason: "the checkpoint position is malformed" };
        entry.value[..].try_into().map(|bytes| BytePosition(u64::from_be_bytes(bytes))).map_err(malformed)
    }

    /// Calls `row` with each key and value. Returns the size to pass to [`crate::RowCheckpoint::set_live_bytes`].
    ///
    /// # Errors
    /// `Rows`. The caller must then discard the rows that it has received.
    pub fn load_all(&self, mut row: impl FnMut(&[u8], &[u8])) -> Result<u64, Error> {
        let mut live_bytes = 0;
        for entry in self.entries() {
            let entry = entry?;
            let (key, value) = (&entry.key.user_key[..], &entry.value[..]);
            live_bytes += (key.len() + value.len() + ENTRY_COST) as u64;
            match restore(key, value) {
                Some((key, value)) => row(&key, value),
                None if key == POSITION => {}
                None => row(key, value),
            }
        }
        Ok(live_bytes)
    }

    /// The newest entry of each key that is not deleted, in key order.
    fn entries(&self) -> impl Iterator<Item = Result<InternalValue, Error>> {
        MvccStream::new(Merger::new(self.tables.iter().map(Table::iter).collect()))
            .filter(|entry| !entry.as_ref().is_ok_and(|entry| entry.key.is_tombstone()))
            .map(|entry| entry.map_err(|error| Error::rows(&self.dir)(error)))
    }
}
