//! Tracks the memory of the stores' write buffers, to start checkpoints and to slow writes that outrun them.
//!
//! A checkpoint that reads the disk for each row can take minutes. If the next buffers could fill at once, all writes
//! would then stop until it ends. They therefore fill in step with its progress.

use crate::lock::lock;
use row_store::RowsUsage;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// How far the buffers may exceed their limit through transactions that other nodes decide, in bytes.
const EXCESS_MAX: usize = 64 << 20;

/// The checkpointer renews its reserve on disk whenever the buffers have grown by this many bytes. A burst of writes
/// could otherwise fill the disk with the journal, and leave no space for the checkpoint that would shorten it.
const RESERVE_STEP: usize = 2 << 20;

/// How full the active buffers may be when a checkpoint begins, and when it has merged its last row. The margins
/// cover its start and its final sync, which show no progress.
const SHARE_AT_START: f64 = 0.25;
const SHARE_AT_END: f64 = 0.875;

/// Writes count as slowed once they have had to wait for this long, with no longer break than [`SLOWED_BREAK`].
const SLOWED_AFTER: Duration = Duration::from_secs(10);
const SLOWED_BREAK: Duration = Duration::from_secs(5);

/// How full the write buffers are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fill {
    Normal,
    /// The stores' votes wait for the running checkpoint to advance, which slows new transactions.
    Full,
    /// The replica also refuses the outcomes of transactions. It catches up later.
    Overfull,
}

pub(crate) struct Buffers {
    stores: Vec<Mutex<RowsUsage>>,
    /// The sums over the stores, in bytes: of the active buffers, and of those and the sealed ones.
    active: AtomicUsize,
    total: AtomicUsize,
    /// A checkpoint starts when the active buffers reach this many bytes. With the sealed ones they may use twice that.
    flush_at: usize,
    /// Notified when a checkpoint should start, or needs more disk space.
    pub(crate) wanted: Notify,
    fill: watch::Sender<Fill>,
    /// The bits of the running checkpoint's progress, or of 1 if none runs.
    progress: AtomicU64,
    /// When the latest series of waits began, and when the buffers last became full or ceased to be.
    waits: Mutex<Option<(Instant, Instant)>>,
    /// Set while a checkpoint waits for disk space.
    lacks_space: AtomicBool,
}

impl Buffers {
    pub(crate) fn new(stores: u16, flush_at: usize) -> Self {
        Self {
            stores: (0..stores).map(|_| Mutex::default()).collect(),
            active: AtomicUsize::new(0),
            total: AtomicUsize::new(0),
            flush_at,
            wanted: Notify::new(),
            fill: watch::Sender::new(Fill::Normal),
            progress: AtomicU64::new(1f64.to_bits()),
            waits: Mutex::default(),
            lacks_space: AtomicBool::new(false),
        }
    }

    pub(crate) fn update(&self, store: usize, usage: RowsUsage) {
        let old = std::mem::replace(&mut *lock(&self.stores[store]), usage);
        let change = |sum: &AtomicUsize, of: fn(&RowsUsage) -> usize| {
            let change = of(&usage).wrapping_sub(of(&old));
            let before = sum.fetch_add(change, Relaxed);
            (before, before.wrapping_add(change))
        };
        let (_, active) = change(&self.active, |usage| usage.active_bytes);
        let (before, total) = change(&self.total, |usage| usage.active_bytes + usage.sealed_bytes);
        let is_due = total <= active && (active >= self.flush_at || usage.wants_checkpoint);
        if is_due || total / RESERVE_STEP > before / RESERVE_STEP {
            self.wanted.notify_one();
        }
        self.publish_fill();
    }

    /// Takes the share of the sealed buffers that a checkpoint has merged.
    pub(crate) fn set_progress(&self, progress: f64) {
        self.progress.store(progress.to_bits(), Relaxed);
        self.publish_fill();
    }

    pub(crate) fn set_lacks_space(&self, lacks_space: bool) {
        self.lacks_space.store(lacks_space, Relaxed);
        self.publish_fill();
    }

    /// Whether a checkpoint waits for disk space.
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_space.load(Relaxed)
    }

    /// The memory of the buffers and the caches, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.stores.iter().map(|store| lock(store).memory()).sum()
    }

    /// Whether the active buffers are large enough for a checkpoint, or have changed a full partition.
    pub(crate) fn is_due(&self) -> bool {
        self.active.load(Relaxed) >= self.flush_at || self.stores.iter().any(|store| lock(store).wants_checkpoint)
    }

    /// How full the active buffers are. It reaches 1 when a checkpoint is due or no memory is left.
    pub(crate) fn active_share(&self) -> f64 {
        let active = self.active.load(Relaxed);
        let free = (2 * self.flush_at).saturating_sub(self.total.load(Relaxed));
        (active + 1) as f64 / (self.flush_at.min(active + free) + 1) as f64
    }

    pub(crate) fn fill(&self) -> Fill {
        *self.fill.borrow()
    }

    /// Follows [`Self::fill`].
    pub(crate) fn watch_fill(&self) -> watch::Receiver<Fill> {
        self.fill.subscribe()
    }

    /// Several threads change its inputs. It reads them under the lock of the channel, so the last call sees them all.
    fn publish_fill(&self) {
        self.fill.send_if_modified(|fill| {
            let before = std::mem::replace(fill, self.current_fill());
            if *fill != before {
                self.note_change(before, Instant::now());
            }
            *fill != before
        });
    }

    fn note_change(&self, before: Fill, now: Instant) {
        let mut waits = lock(&self.waits);
        let series = waits.filter(|(_, last)| before != Fill::Normal || now < *last + SLOWED_BREAK);
        *waits = Some((series.map_or(now, |(began, _)| began), now));
    }

    /// Whether checkpoints have been holding writes back for a while.
    pub(crate) fn slows_writes(&self, now: Instant) -> bool {
        let is_full = self.fill() != Fill::Normal;
        let Some((began, last)) = *lock(&self.waits) else { return false };
        let end = if is_full { now } else { last };
        end >= began + SLOWED_AFTER && now < end + SLOWED_BREAK && !self.lacks_space()
    }

    /// Whether the active buffers have filled faster than the running checkpoint advances.
    fn outruns_checkpoint(&self) -> bool {
        let progress = f64::from_bits(self.progress.load(Relaxed));
        // Waiting does not help a checkpoint that lacks space.
        progress < 1.0
            && !self.lacks_space()
            && self.active_share() > SHARE_AT_START + (SHARE_AT_END - SHARE_AT_START) * progress
    }

    fn current_fill(&self) -> Fill {
        match self.total.load(Relaxed).checked_sub(2 * self.flush_at) {
            None if self.outruns_checkpoint() => Fill::Full,
            None => Fill::Normal,
            Some(..EXCESS_MAX) => Fill::Full,
            Some(_) => Fill::Overfull,
        }
    }

    /// Returns the reason if the node must refuse its clients' writes, because waiting would not help soon.
    pub(crate) fn shortage(&self) -> Option<&'static str> {
        match self.fill() {
            Fill::Normal => None,
            _ if self.lacks_space() => Some("the write buffer is full and the disk has no space for a row checkpoint"),
            Fill::Full => None,
            Fill::Overfull => Some("the disk cannot keep up with row checkpoints"),
        }
    }

    /// Estimated size on disk of all buffered changes, in bytes.
    pub(crate) fn unwritten(&self) -> u64 {
        self.stores.iter().map(|store| lock(store).unwritten_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_share_reaches_one_before_the_memory_ends() {
        let buffers = Buffers::new(1, 1000);
        let percent = |(active_bytes, sealed_bytes)| {
            buffers.update(0, RowsUsage { active_bytes, sealed_bytes, ..RowsUsage::default() });
            (buffers.active_share() * 100.0).round()
        };
        let sizes = [(0, 1000), (500, 10), (500, 1000), (250, 1500), (500, 1500), (0, 2000)];
        assert_eq!(sizes.map(percent), [0.0, 50.0, 50.0, 50.0, 100.0, 100.0]);
    }

    /// Writes 10 bytes at a time for as long as the buffers allow it.
    fn write_until_full(buffers: &Buffers, active_bytes: &mut usize) -> usize {
        let before = *active_bytes;
        while buffers.fill() == Fill::Normal {
            *active_bytes += 10;
            buffers.update(0, RowsUsage { active_bytes: *active_bytes, sealed_bytes: 100_000, ..RowsUsage::default() });
        }
        *active_bytes - before
    }

    #[test]
    fn each_step_of_a_slow_checkpoint_admits_as_many_writes() {
        let buffers = Buffers::new(1, 100_000);
        let mut active_bytes = 0;
        let mut changes = buffers.watch_fill();
        buffers.set_progress(0.0);
        assert_eq!(write_until_full(&buffers, &mut active_bytes), 25_000);
        for step in 1..100 {
            changes.mark_unchanged();
            buffers.set_progress(f64::from(step) / 100.0);
            assert!(changes.has_changed().unwrap(), "step {step} wakes no store");
            let written = write_until_full(&buffers, &mut active_bytes);
            assert!((620..=630).contains(&written), "step {step}: {written}");
        }
        buffers.set_progress(1.0);
        assert!(write_until_full(&buffers, &mut active_bytes) >= 12_500, "writes go on during the final sync");
    }

    #[test]
    fn only_a_long_series_of_waits_counts_as_slowing() {
        let buffers = Buffers::new(1, 100);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let wait = |from, until| {
            buffers.note_change(Fill::Normal, at(from));
            buffers.note_change(Fill::Full, at(until));
            buffers.slows_writes(at(until))
        };
        assert_eq!([wait(0, 6), wait(12, 14), wait(16, 21), wait(22, 23)], [false, false, false, true]);
        assert!(!buffers.slows_writes(at(28)));
    }

    #[test]
    fn full_buffers_slow_writes_and_refuse_them_only_if_waiting_cannot_help() {
        let buffers = Buffers::new(2, 100);
        buffers.update(0, RowsUsage { active_bytes: 50, sealed_bytes: 100, ..RowsUsage::default() });
        let mut states = Vec::new();
        for (active_bytes, lacks_space) in [(49, true), (50, false), (50, true), (50 + EXCESS_MAX, false)] {
            buffers.update(1, RowsUsage { active_bytes, ..RowsUsage::default() });
            buffers.set_lacks_space(lacks_space);
            states.push((buffers.fill(), buffers.shortage().is_some()));
        }
        assert_eq!(states, [(Fill::Normal, false), (Fill::Full, false), (Fill::Full, true), (Fill::Overfull, true)]);
    }
}
