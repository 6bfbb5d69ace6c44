//! The checkpoints of one store, the deletion of its journal segments, and erasing. They run on the first worker.

use super::QuorumSetup;
use super::inbox::Inboxes;
use super::store::Store;
use crate::clock::Clock;
use crate::storage::checkpoint::{Checkpointer, RowOwner};
use crate::{Boxed, Error, Fatal};
use arc_swap::ArcSwap;
use cql_txn::Schema;
use protocol::{Hlc, Range};
use row_store::{Buffer, Eraser, GroupHorizons};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

/// A checkpoint is taken once the journal has grown by this much, or by a quarter of its limit.
const JOURNAL_GROWTH: u64 = 256 << 20;

/// The growth is checked at most this often, so that not every sync wakes the first worker.
const GROWTH_PAUSE: Duration = Duration::from_millis(20);

/// One slice's part of the store with this `index`.
struct Owner {
    inboxes: Arc<Inboxes>,
    slice: usize,
    index: usize,
    clock: Clock,
    /// Present for the store of quorum tables.
    schema: Option<Arc<ArcSwap<Schema>>>,
}

impl RowOwner for Owner {
    fn seal(&self, number: u64) -> Boxed<'_, Option<(Arc<Buffer>, Hlc, GroupHorizons)>> {
        // A restore loads the writes of logged batches after the rows. Each may have a tombstone that the other needs.
        let is_restoring = self.schema.as_ref().is_some_and(|schema| schema.load().unfinished_restore().is_some());
        let horizon = if is_restoring { Hlc(0) } else { self.clock.purge_horizon() };
        Box::pin(self.inboxes.visit_part(self.slice, self.index, move |part| {
            (part.rows.seal(number), horizon, GroupHorizons::default())
        }))
    }

    fn release(&self, horizon: Hlc) -> Boxed<'_, Option<()>> {
        Box::pin(self.inboxes.visit_part(self.slice, self.index, move |part| part.rows.release(horizon)))
    }

    fn evict(&self, eraser: Eraser) -> Boxed<'_, Option<()>> {
        Box::pin(self.inboxes.visit_part(self.slice, self.index, move |part| part.rows.evict_erased(&eraser)))
    }
}

pub(super) struct Upkeep {
    pub(super) store: Arc<Store>,
    index: usize,
    inboxes: Arc<Inboxes>,
    pub(super) checkpointer: Rc<Checkpointer>,
    checkpointing: JoinHandle<()>,
    trimming: JoinHandle<()>,
    erasing: Option<JoinHandle<()>>,
}

impl Upkeep {
    pub(super) fn start(
        setup: &QuorumSetup,
        store: Arc<Store>,
        index: usize,
        inboxes: &Arc<Inboxes>,
        schema: Option<&Arc<ArcSwap<Schema>>>,
        fatal: Fatal,
    ) -> Self {
        let owner =
            |slice| Owner { inboxes: Arc::clone(inboxes), slice, index, clock: setup.clock, schema: schema.cloned() };
        // The first slice is sealed last. It has then stopped the erasing of any range that another has written again.
        let owners = (0..inboxes.slices.count()).rev().map(owner).collect();
        let Store { log, durable_rx, files, buffers, .. } = &*store;
        let checkpointer = Rc::new(Checkpointer::new(
            Arc::clone(files),
            owners,
            Arc::clone(buffers),
            Arc::clone(log),
            durable_rx.clone(),
        ));
        // The store of quorum tables purges nothing until it has a limit from the state machine.
        if schema.is_none() {
            checkpointer.purge_limit.set(Hlc(u64::MAX));
        }
        let growth_max = JOURNAL_GROWTH.min(setup.config.journal.max_bytes / 4);
        Self {
            checkpointing: spawn_local(
                Rc::clone(&checkpointer).run(setup.config.rows.checkpoint_period, Rc::clone(&fatal)),
            ),
            trimming: spawn_local(trim_journal(Arc::clone(&store), Rc::clone(&checkpointer), growth_max, fatal)),
            erasing: None,
            store,
            index,
            inboxes: Arc::clone(inboxes),
            checkpointer,
        }
    }

    /// Removes the partitions outside `kept` in the background, and stops removing others.
    pub(super) fn retain(&mut self, kept: Vec<Range>) {
        if let Some(erasing) = self.erasing.take() {
            erasing.abort();
        }
        self.store.files.stop_erasing();
        let checkpointer = Rc::clone(&self.checkpointer);
        // A range may return before it is erased, and its cached rows must not outlive those on disk.
        let eraser = Eraser::new(kept.clone());
        for slice in 0..self.inboxes.slices.count() {
            let eraser = eraser.clone();
            drop(self.inboxes.visit_part(slice, self.index, move |part| part.rows.evict_erased(&eraser)));
        }
        self.erasing = Some(spawn_local(async move {
            checkpointer.erase(kept).await;
        }));
    }

    /// Closes the journal and takes a last checkpoint. The slices must have stopped writing.
    pub(super) async fn finish(self) -> Result<(), Error> {
        self.checkpointer.end.notify_one();
        // The final checkpoint must follow the running one.
        let _ = self.checkpointing.await;
        for task in self.erasing.into_iter().chain([self.trimming]) {
            task.abort();
            // A cancellation error is expected here.
            let _ = task.await;
        }
        self.checkpointer.finish().await
    }
}

/// Deletes the segments that checkpoints cover, and asks for a checkpoint whenever the journal has grown by `growth_max`.
async fn trim_journal(store: Arc<Store>, checkpointer: Rc<Checkpointer>, growth_max: u64, fatal: Fatal) {
    let mut durable_rx = store.durable_rx.clone();
    let mut finished = checkpointer.finished();
    let mut covered = 0;
    loop {
        tokio::select! {
            _ = finished.changed() => {
                let reached = checkpointer.reached.get();
                covered = reached.0.max(covered);
                // A segment that cannot be deleted now is tried again after the next checkpoint.
                let _ = store.log.purge_below(reached).await;
            }
            changed = durable_rx.changed() => {
                let durability = durable_rx.borrow().clone();
                if let Some(why) = durability.failed {
                    return fatal(why.to_string());
                }
                if changed.is_err() {
                    return;
                }
                if durability.upto.0.saturating_sub(covered) >= growth_max {
                    covered = durability.upto.0;
                    checkpointer.wanted.notify_one();
                }
                sleep(GROWTH_PAUSE).await;
            }
        }
    }
}
