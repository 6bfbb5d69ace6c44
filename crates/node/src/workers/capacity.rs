//! A coordinator's admission capacity, shared with the client port's threads.

use arc_swap::ArcSwapOption;
use protocol::NotApplied;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The number of further transactions that the coordinator can accept, and the number refused since its last update.
///
/// The threads update the count without locking, so it is approximate. The coordinator refuses any excess itself, and
/// clients that are refused too early retry.
pub(crate) struct Capacity {
    slots: AtomicUsize,
    why: ArcSwapOption<NotApplied>,
    refused: AtomicU64,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { slots: AtomicUsize::new(usize::MAX), why: ArcSwapOption::empty(), refused: AtomicU64::new(0) }
    }
}

impl Capacity {
    /// Sets the capacity and the reason to give once it is used up. Returns the number of refusals since the previous
    /// call.
    pub(crate) fn set(&self, slots: usize, why: &NotApplied) -> u64 {
        if slots != usize::MAX {
            self.why.store(Some(Arc::new(why.clone())));
        }
        self.slots.store(slots, Ordering::Release);
        if self.refused.load(Ordering::Relaxed) == 0 { 0 } else { self.refused.swap(0, Ordering::Relaxed) }
    }

    /// Uses one slot for a submitted transaction.
    pub(crate) fn take(&self) {
        self.change(|slots| slots.saturating_sub(1));
    }

    /// Releases the slot of a transaction that never reached the coordinator.
    pub(crate) fn release(&self) {
        self.change(|slots| slots + 1);
    }

    fn change(&self, by: impl Fn(usize) -> usize) {
        let counted = |slots| (slots != usize::MAX).then(|| by(slots));
        // The update is skipped while the capacity is unlimited.
        let _ = self.slots.try_update(Ordering::Relaxed, Ordering::Relaxed, counted);
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.slots.load(Ordering::Acquire) == 0
    }

    /// If no capacity is left, counts a refusal and returns its reason.
    pub(crate) fn refusal(&self) -> Option<NotApplied> {
        if !self.is_used_up() {
            return None;
        }
        let why = self.why.load().as_deref().cloned()?;
        self.refused.fetch_add(1, Ordering::Relaxed);
        Some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_are_refused_while_capacity_is_exhausted() {
        let capacity = Capacity::default();
        capacity.take();
        assert_eq!(capacity.refusal(), None, "the capacity is unlimited at first");
        capacity.set(2, &NotApplied::Overloaded);
        capacity.take();
        assert_eq!(capacity.refusal(), None);
        capacity.take();
        capacity.take();
        assert_eq!(capacity.refusal(), Some(NotApplied::Overloaded));
        capacity.release();
        assert_eq!(capacity.refusal(), None);
        assert_eq!(capacity.set(usize::MAX, &NotApplied::Overloaded), 1);
        capacity.take();
        assert_eq!((capacity.refusal(), capacity.set(0, &NotApplied::Overloaded)), (None, 0));
    }
}
