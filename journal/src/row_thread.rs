//! The background thread that performs all writes to the row store.

use crate::checkpoint::{RowOptions, encode_marker, space_for_rows};
use crate::disk::{Disk, replace_durably};
use crate::poison::Poison;
use crate::{BytePosition, Error, RowChange, Rows};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// Bytes charged per request, so that the queue limit also bounds empty requests.
const REQUEST_COST: usize = 64;

/// Interval between maintenance checks while there are no requests.
const IDLE: Duration = Duration::from_secs(1);

/// Bytes of changes buffered in memory before they are flushed to a table.
const HELD_MAX: usize = 16 << 20;

/// Callback that receives the checkpointed position. It runs on the row thread.
pub type CheckpointDone = Box<dyn FnOnce(Result<BytePosition, Error>) + Send>;

pub(crate) enum RowRequest {
    Apply(Vec<RowChange>),
    Checkpoint(BytePosition, CheckpointDone),
}

impl RowRequest {
    /// Bytes that the request counts against the queue limit.
    pub(crate) fn cost(&self) -> usize {
        let changes = match self {
            Self::Apply(changes) => changes.iter().map(RowChange::size).sum(),
            Self::Checkpoint(..) => 0,
        };
        REQUEST_COST + changes
    }
}

/// What the handle and the thread share.
#[derive(Clone, Default)]
pub(crate) struct Shared {
    /// Bytes of queued requests.
    pub(crate) pending: Arc<AtomicUsize>,
    /// Bytes of changes that are applied in memory but not flushed.
    pub(crate) held: Arc<AtomicUsize>,
    pub(crate) poison: Poison,
}

pub(crate) struct RowThread {
    pub(crate) rows: Rows,
    pub(crate) options: RowOptions,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) shared: Shared,
}

impl RowThread {
    pub(crate) fn run(self, inbox: &Receiver<RowRequest>) {
        loop {
            match inbox.recv_timeout(IDLE) {
                Ok(request) => self.execute(request),
                // Run maintenance anyway: a full disk may have free space again.
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // A failure is reported to the next checkpoint request.
            let _ = self.guard(|| self.maintain());
        }
    }

    fn execute(&self, request: RowRequest) {
        let cost = request.cost();
        match request {
            RowRequest::Apply(changes) => {
                self.rows.apply(&changes);
                self.shared.held.fetch_add(cost, Ordering::Relaxed);
            }
            RowRequest::Checkpoint(position, done) => done(self.guard(|| self.checkpoint(position))),
        }
        self.shared.pending.fetch_sub(cost, Ordering::Relaxed);
    }

    fn checkpoint(&self, position: BytePosition) -> Result<BytePosition, Error> {
        self.rows.set_position(position);
        self.write_table()?;
        let marker = encode_marker(position, &self.options.owner);
        replace_durably(&*self.disk, &self.options.dir, &self.options.marker(), &marker)?;
        Ok(position)
    }

    fn write_table(&self) -> Result<(), Error> {
        self.rows.sync()?;
        self.shared.held.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Flushes a large memtable, and merges tables if there are many or if they waste space on a nearly full disk.
    /// Checkpoints have priority for disk space: a merge needs as much as the rows take, and one that fills the disk
    /// leaves its partial output until the next start.
    fn maintain(&self) -> Result<(), Error> {
        if self.shared.held.load(Ordering::Relaxed) > HELD_MAX {
            self.write_table()?;
        }
        let space = self.rows.merge_space();
        let free = self.disk.free(&self.options.dir).unwrap_or(0);
        if free < space + space_for_rows(0) {
            return Ok(());
        }
        // After one more flush there might not be enough space to merge.
        let is_tight = free < space + space_for_rows(HELD_MAX as u64);
        match is_tight && self.rows.has_grown() {
            true => self.rows.merge_all(),
            false if self.rows.needs_merge() => self.rows.merge(),
            false => Ok(()),
        }
    }

    /// Runs one step. After a disk-full error the rows stay in memory and the step can be retried. Any other failure
    /// disables all later steps, so that the marker never covers lost rows.
    fn guard<T>(&self, step: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        self.shared.poison.check()?;
        step().inspect_err(|error| {
            if !error.is_disk_full() {
                self.shared.poison.set(error);
            }
        })
    }
}
