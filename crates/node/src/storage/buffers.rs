//! Tracks the memory of the stores' write buffers, to start checkpoints and to slow writes that outrun them.

use crate::lock::lock;
use row_store::RowsUsage;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use tokio::sync::{Notify, watch};

/// How far the buffers may exceed their limit through transactions that other nodes decide, in bytes.
const EXCESS_MAX: usize = 64 << 20;

/// How full the write buffers are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fill {
    Normal,
    /// The stores' votes wait for the running checkpoint, which slows new transactions.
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
    /// Notified when a checkpoint should start.
    pub(crate) wanted: Notify,
    /// Notified when the buffers are no longer full.
    pub(crate) relieved: watch::Sender<()>,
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
            relieved: watch::Sender::new(()),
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
        if total <= active && (active >= self.flush_at || usage.wants_checkpoint) {
            self.wanted.notify_one();
        }
        if self.fill_at(before) > Fill::Normal && self.fill_at(total) == Fill::Normal {
            self.relieved.send_replace(());
        }
    }

    pub(crate) fn set_lacks_space(&self, lacks_space: bool) {
        self.lacks_space.store(lacks_space, Relaxed);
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

    /// How full the active buffers are. It reaches 1 when a checkpoint is due or writes are slowed.
    pub(crate) fn active_share(&self) -> f64 {
        let active = self.active.load(Relaxed);
        let free = (2 * self.flush_at).saturating_sub(self.total.load(Relaxed));
        (active + 1) as f64 / (self.flush_at.min(active + free) + 1) as f64
    }

    pub(crate) fn fill(&self) -> Fill {
        self.fill_at(self.total.load(Relaxed))
    }

    fn fill_at(&self, total: usize) -> Fill {
        match total.checked_sub(2 * self.flush_at) {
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
    fn active_share_reaches_one_before_writes_are_slowed() {
        let buffers = Buffers::new(1, 1000);
        let percent = |(active_bytes, sealed_bytes)| {
            buffers.update(0, RowsUsage { active_bytes, sealed_bytes, ..RowsUsage::default() });
            (buffers.active_share() * 100.0).round()
        };
        let sizes = [(0, 1000), (500, 10), (500, 1000), (250, 1500), (500, 1500), (0, 2000)];
        assert_eq!(sizes.map(percent), [0.0, 50.0, 50.0, 50.0, 100.0, 100.0]);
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
