//! Writes the rows that a rebuild copies to the row store, through a bounded buffer.

use crate::Error;
use crate::LANGUAGE;
use crate::storage::checkpoint::flush;
use crate::storage::recover::failed;
use coordinator::Copied;
use protocol::{Hlc, Key};
use row_store::disk::RowStore;
use row_store::{Buffer, Checkpoint};
use std::sync::Arc;

pub(super) struct Import {
    rows: Arc<RowStore>,
    buffer: Buffer,
    /// The buffer is flushed at this many bytes.
    flush_at: usize,
    flushes: u64,
    /// The partition of the last entry.
    last: Option<Key>,
    /// The partitions and bytes received. A partition whose pages alternate with those of other shards counts again.
    pub(super) partitions: u64,
    pub(super) bytes: u64,
}

impl Import {
    pub(super) fn new(rows: Arc<RowStore>, flush_at: usize) -> Self {
        Self { rows, buffer: Buffer::default(), flush_at, flushes: 0, last: None, partitions: 0, bytes: 0 }
    }

    pub(super) async fn add(&mut self, copied: Vec<Copied>) -> Result<(), Error> {
        for (key, entry) in copied {
            self.buffer.merge(&LANGUAGE, &key, &entry).map_err(failed)?;
            self.bytes += (entry.0.len() + entry.1.len()) as u64;
            self.partitions += u64::from(self.last.as_ref() != Some(&key));
            self.last = Some(key);
        }
        if self.buffer.memory() >= self.flush_at { self.flush(0).await } else { Ok(()) }
    }

    /// Takes a checkpoint that covers the journal up to `position`. It purges nothing, because a partition may still be
    /// incomplete.
    pub(super) async fn flush(&mut self, position: u64) -> Result<(), Error> {
        self.flushes += 1;
        let buffers = vec![Arc::new(std::mem::take(&mut self.buffer))];
        flush(
            &self.rows,
            Checkpoint { number: self.flushes, buffers, position, horizon: Hlc(0), ..Checkpoint::default() },
        )
        .await
        .map_err(failed)
    }
}
