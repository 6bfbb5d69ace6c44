//! The thread that changes entries: it flushes checkpoints, marks dropped tables, runs the sweeper and builds indexes.
//! With one such thread, nothing changes an entry between its read and its write.
//!
//! The sweeper runs between checkpoints. If they leave it too little time, each begins with its share of the purging. Writes
//! keep pace with a checkpoint, so they then slow down to the rate at which their data can be removed again.

use super::levels::RUNS_URGENT;
use super::pace::{PAUSE, Pace, REPORT_STRIDE, STRIDE};
use super::spill_file::SpillFiles;
use super::store::Shared;
use super::tree::{Version, lock};
use crate::prune::Pruner;
use crate::{Checkpoint, Error, Flush, Summary, Sweeper, Trimmer, WantedIndex, build_indexes};
use journal::BytePosition;
use protocol::TableId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// Interval between checks for work while there are no requests. A full disk may have free space again.
const IDLE: Duration = Duration::from_secs(1);

/// Bytes that one step of the sweeper or of an index build handles.
const SWEEP_BYTES: usize = 8 << 20;

/// While the sweeper is behind, a checkpoint purges this many times what the previous one has left for it to purge.
const CATCH_UP_FACTOR: usize = 2;

/// Bytes of changes that one step removes. It is more than a write buffer of the default size adds.
const TRIM_BYTES: usize = 64 << 20;

/// With this many level-0 runs, writes wait for a running merge, because each run slows every read.
const RUNS_STALL: usize = 24;
const STALL_PAUSE: Duration = Duration::from_millis(10);

/// With this many level-0 runs, background work waits for the merges, which by then run at full speed.
const RUNS_BACKGROUND: usize = RUNS_URGENT + 1;

/// While merges lack disk space, purging goes on up to this many runs, because only it can free that space.
const RUNS_STARVED: usize = 180;

/// Tells whether a table has been dropped and no transaction can read it any more.
pub(crate) type IsGone = Arc<dyn Fn(TableId) -> bool + Send + Sync>;

/// An eraser, and what to call when it has finished.
pub(crate) type Erasure = (crate::Eraser, Box<dyn FnOnce() + Send>);

/// A trimmer, and what to call when it has finished.
pub(crate) type Trimming = (Trimmer, Box<dyn FnOnce() + Send>);

pub(crate) enum WriterRequest {
    Trim(Trimming),
    Checkpoint(Checkpoint, Pace, Box<dyn FnOnce(Result<(), Error>) + Send>),
    Erase(Option<Erasure>),
    DropTables(IsGone),
    WantIndexes(Vec<WantedIndex>),
}

pub(crate) struct Writer {
    shared: Arc<Shared>,
    erasure: Option<Erasure>,
    trimming: Option<Trimming>,
    sweeper: Sweeper,
    /// The budget that the sweeper gets before the next flush, unless it runs out of work first.
    owed: usize,
    is_gone: Option<IsGone>,
    wanted: Vec<WantedIndex>,
    /// See [`crate::RowSizes::deleted_by`].
    deleted_rows: BTreeSet<protocol::Bytes>,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            erasure: None,
            trimming: None,
            sweeper: Sweeper::default(),
            owed: 0,
            is_gone: None,
            wanted: Vec::new(),
            deleted_rows: BTreeSet::new(),
        }
    }

    pub(crate) fn run(mut self, inbox: &Receiver<WriterRequest>) {
        let mut has_work = true;
        let mut next = None;
        loop {
            let request = match next.take() {
                Some(request) => Ok(request),
                None => inbox.recv_timeout(if has_work { Duration::ZERO } else { IDLE }),
            };
            let is_checkpoint = matches!(request, Ok(WriterRequest::Checkpoint(..)));
            match request {
                Ok(WriterRequest::Erase(erasure)) => self.erasure = erasure,
                Ok(WriterRequest::Checkpoint(checkpoint, pace, done)) => {
                    let first = self.catch_up(&checkpoint, &pace);
                    self.sweeper.on_flush(&*self.shared.format, &checkpoint);
                    // A pause would also hold up the other work of this thread.
                    let mut may_pause = !has_work && first == 0.0 && self.shared.tree.new_runs() < RUNS_BACKGROUND;
                    let flushed = self.checkpoint(&checkpoint, |merged, is_pause_due| {
                        let progress = first + (1.0 - first) * merged;
                        while progress > pace(progress) && is_pause_due && may_pause {
                            may_pause = self.pause(inbox, &mut next);
                        }
                    });
                    done(flushed.map(|purge_cost| self.owed = CATCH_UP_FACTOR * purge_cost));
                    if let Some(sizes) = self.shared.tree.sizes.get() {
                        self.deleted_rows.extend(sizes.deleted_by(&checkpoint));
                    }
                }
                Ok(WriterRequest::Trim(trimming)) => self.trimming = Some(trimming),
                Ok(WriterRequest::DropTables(is_gone)) => self.is_gone = Some(is_gone),
                Ok(WriterRequest::WantIndexes(wanted)) => self.wanted = wanted,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            has_work = self.maintain(is_checkpoint).unwrap_or_else(|error| {
                self.sweeper = Sweeper::default();
                self.erasure = None;
                self.shared.note_failure(&error);
                false
            });
            if has_work || self.shared.tree.new_runs() >= RUNS_URGENT {
                self.shared.tree.slow_merges(false);
            }
            self.shared.wake_compactor();
        }
    }

    /// Gives the sweeper what it is owed, as the first part of a checkpoint. Returns the progress of that checkpoint.
    fn catch_up(&mut self, checkpoint: &Checkpoint, pace: &Pace) -> f64 {
        let owed = std::mem::take(&mut self.owed);
        let share = CATCH_UP_FACTOR as f64 / (CATCH_UP_FACTOR + 1) as f64;
        let progress_at = |used: usize| share * used as f64 / owed.max(1) as f64;
        let mut used = 0;
        // The flush still needs a run and disk space.
        let size = checkpoint.buffers.iter().map(|buffer| buffer.disk_size()).sum::<u64>() + SWEEP_BYTES as u64;
        let may_sweep = |shared: &Shared| {
            !shared.tree.is_stopping() && shared.tree.new_runs() < RUNS_STARVED && shared.has_space(size)
        };
        while used < owed && may_sweep(&self.shared) {
            self.shared.tree.slow_merges(false);
            self.shared.wake_compactor();
            self.wait_for_merges();
            let before = used;
            let swept = self.sweep(SWEEP_BYTES.min(owed - used), &mut |of_step| {
                used = before + of_step;
                pace(progress_at(used));
            });
            match swept {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    self.sweeper = Sweeper::default();
                    self.shared.note_failure(&error);
                    break;
                }
            }
        }
        progress_at(used)
    }

    /// Performs one step of the sweeper. Returns false if nothing is due.
    fn sweep(&mut self, budget: usize, report: &mut dyn FnMut(usize)) -> Result<bool, Error> {
        let Shared { tree, format, .. } = &*self.shared;
        let Version { tables, summary, .. } = tree.current();
        let summary = tree.with_term_limit(&summary);
        let Some(changes) = self.sweeper.step_reporting(&**format, &*tables, summary, budget, report)? else {
            return Ok(false);
        };
        tree.write(changes.into_iter().map(Ok), None).map(|()| true)
    }

    /// Flushes the buffers, then writes the marker. Calls `report` at intervals with its progress, and whether it may pause.
    /// Returns the [`Flush::purge_cost`].
    fn checkpoint(&self, checkpoint: &Checkpoint, mut report: impl FnMut(f64, bool)) -> Result<usize, Error> {
        let Shared { tree, format, options, disk, .. } = &*self.shared;
        tree.slow_merges(false);
        self.wait_for_merges();
        let mut pruner = Pruner::new(checkpoint);
        while !pruner.is_done() {
            let Version { tables, summary, .. } = tree.current();
            let changes = pruner.step(&**format, &*tables, Summary::clone(&summary))?;
            tree.write(changes.into_iter().map(Ok), None)?;
            self.wait_for_merges();
        }
        let Version { tables, summary, .. } = tree.current();
        let spill = SpillFiles(&tree.dir);
        let mut flush = Flush::new(&**format, &*tables, tree.with_term_limit(&summary), checkpoint).spilling_to(&spill);
        let mut count = 0u64;
        let changes = std::iter::from_fn(|| {
            count += 1;
            if count.is_multiple_of(REPORT_STRIDE) {
                report(flush.progress(), count.is_multiple_of(STRIDE));
            }
            flush.next()
        });
        tree.write(changes, Some(checkpoint.number))?;
        // The marker allows the deletion of journal segments, so it follows the durable tables. After a crash between
        // the two, the tables only cover more than the marker says.
        let written = options.marker().write(&**disk, BytePosition(checkpoint.position)).map_err(Error::from);
        written.inspect_err(|error| self.shared.note_failure(error))?;
        Ok(flush.purge_cost())
    }

    /// Keeps the checkpoints from outrunning the merges, if those are running.
    fn wait_for_merges(&self) {
        let tree = &self.shared.tree;
        while tree.new_runs() >= RUNS_STALL
            && self.shared.is_merging_runs.load(Ordering::Relaxed)
            && !tree.is_stopping()
        {
            std::thread::sleep(STALL_PAUSE);
        }
    }

    /// Pauses a checkpoint. Returns false if it must not pause again, for example because the `next` request waits.
    fn pause(&self, inbox: &Receiver<WriterRequest>, next: &mut Option<WriterRequest>) -> bool {
        let tree = &self.shared.tree;
        tree.slow_merges(tree.new_runs() < RUNS_URGENT);
        match inbox.recv_timeout(PAUSE) {
            Ok(request) => {
                *next = Some(request);
                false
            }
            Err(RecvTimeoutError::Timeout) => {
                !tree.is_stopping() && tree.check().is_ok() && !self.shared.is_reclaiming.load(Ordering::Relaxed)
            }
            Err(RecvTimeoutError::Disconnected) => false,
        }
    }

    /// Performs one step of background work. Returns false if there was none.
    fn maintain(&mut self, follows_checkpoint: bool) -> Result<bool, Error> {
        let shared = Arc::clone(&self.shared);
        let Shared { tree, format, .. } = &*shared;
        let Version { tables, summary, .. } = tree.current();
        let mut summary = Summary::clone(&summary);
        if tree.is_stopping() {
            return Ok(false);
        }
        if self.mark_dropped(&mut summary) {
            return tree.write(std::iter::once(Ok(summary.to_change())), None).map(|()| true);
        }
        // A move waits for the eraser, so it gets a step after each checkpoint even if writes keep level 0 full.
        let runs_max = if follows_checkpoint { RUNS_STALL + 1 } else { RUNS_BACKGROUND };
        if tree.new_runs() < runs_max
            && let Some((mut eraser, done)) = self.erasure.take()
        {
            let Some(changes) = eraser.step(&**format, &*tables, summary, SWEEP_BYTES)? else {
                done();
                return Ok(true);
            };
            self.erasure = Some((eraser, done));
            tree.write(changes.into_iter().map(Ok), None)?;
            self.shared.erased_steps.fetch_add(1, Ordering::Relaxed);
            return Ok(true);
        }
        // The limit on the size of the feed must hold under load too.
        if tree.new_runs() < runs_max
            && let Some((mut trimmer, done)) = self.trimming.take()
        {
            let Some(changes) = trimmer.step(&**format, &*tables, summary, TRIM_BYTES)? else {
                done();
                return Ok(true);
            };
            tree.write(changes.into_iter().map(Ok), None)?;
            self.trimming = Some((trimmer, done));
            return Ok(true);
        }
        let is_starved = || !tree.is_merging() && !self.shared.can_merge(tree.current().merge_space(tree.table_bytes));
        let may_add_run = tree.new_runs() < RUNS_BACKGROUND || (tree.new_runs() < RUNS_STARVED && is_starved());
        if !may_add_run || !self.shared.has_space(0) {
            return Ok(false);
        }
        if let Some(row) = self.deleted_rows.pop_first() {
            let purged = crate::turn::run(|| {
                crate::sweep::purge_early(&**format, &*tables, tree.with_term_limit(&summary), &row)
            })?;
            let Some(changes) = purged else { return Ok(true) };
            return tree.write(changes.into_iter().map(Ok), None).map(|()| true);
        }
        self.wanted.retain(|(id, ..)| {
            !summary.indexes.contains_key(id) && !self.is_gone.as_ref().is_some_and(|is_gone| is_gone(*id))
        });
        if self.sweep(SWEEP_BYTES, &mut |_| {})? {
            self.owed = self.owed.saturating_sub(SWEEP_BYTES);
            return Ok(true);
        }
        if tree.new_runs() >= RUNS_BACKGROUND {
            return Ok(false);
        }
        let changes = build_indexes(&**format, &*tables, tree.with_term_limit(&summary), &self.wanted, SWEEP_BYTES)?;
        let Some(changes) = changes else { return Ok(false) };
        tree.write(changes.into_iter().map(Ok), None).map(|()| true)
    }

    /// Marks the tables that are gone as dropped, and unmarks those that no file holds any more. Returns whether
    /// `summary` changed.
    fn mark_dropped(&self, summary: &mut Summary) -> bool {
        let before = (summary.dropped.clone(), summary.indexes.len());
        let erased = std::mem::take(&mut *lock(&self.shared.erased));
        summary.dropped.retain(|table| !erased.contains(table));
        if let Some(is_gone) = &self.is_gone {
            summary.dropped.extend(summary.tables.keys().filter(|table| is_gone(**table)));
            summary.tables.retain(|table, _| !summary.dropped.contains(table));
            summary.indexes.retain(|id, _| !is_gone(*id));
        }
        summary.dropped != before.0 || summary.indexes.len() != before.1
    }
}
