//! A fixed-size latency histogram and a one-minute sliding window.

use std::cell::{Cell, RefCell};

/// About two minutes. Longer latencies are recorded as this.
const LATENCY_MAX_US: u64 = (1 << 27) - 1;
/// One decimal digit gives 16 buckets per power of two, so a quantile is overestimated by at most one sixteenth.
const SIGNIFICANT_DIGITS: u8 = 1;

/// Seconds per slot of the sliding window.
const SLOT_S: u64 = 5;
const SLOTS: usize = 12;

/// An HDR histogram of latencies, in microseconds. Each worker has its own, so recording contends with no other worker.
#[derive(Debug)]
pub(crate) struct Histogram(RefCell<hdrhistogram::Histogram<u64>>);

impl Default for Histogram {
    fn default() -> Self {
        let empty = hdrhistogram::Histogram::new_with_max(LATENCY_MAX_US, SIGNIFICANT_DIGITS);
        Self(RefCell::new(empty.expect("the bounds are valid")))
    }
}

impl Histogram {
    pub(crate) fn record(&self, us: u64) {
        self.0.borrow_mut().saturating_record(us);
    }

    fn clear(&self) {
        self.0.borrow_mut().reset();
    }

    pub(crate) fn add(&self, other: &Self) {
        self.0.borrow_mut().add(&*other.0.borrow()).expect("all histograms have the same bounds");
    }

    /// The latencies that were recorded since the last call with `seen`, which is brought up to date.
    pub(crate) fn since(&self, seen: &Self) -> Self {
        let mut recent = self.0.borrow().clone();
        let earlier = seen.0.replace(recent.clone());
        recent.subtract(earlier).expect("the count of a bucket never decreases");
        Self(RefCell::new(recent))
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.borrow().len()
    }

    /// Counts the latencies of at most `us`. The count is exact if `us` is one less than a power of two.
    pub(crate) fn count_up_to(&self, us: u64) -> u64 {
        self.0.borrow().count_between(0, us)
    }

    /// Returns the quantile `share`, or `None` if the histogram is empty.
    pub(crate) fn quantile(&self, share: f64) -> Option<u64> {
        let histogram = self.0.borrow();
        (!histogram.is_empty()).then(|| histogram.value_at_quantile(share))
    }
}

/// Counts for the last minute, kept in a ring of slots that are cleared on reuse.
#[derive(Debug)]
pub(crate) struct Minute<const N: usize> {
    slots: [Slot<N>; SLOTS],
}

#[derive(Debug)]
struct Slot<const N: usize> {
    /// Index of the interval that this slot holds, counted from the start of the monotonic clock.
    nth: Cell<u64>,
    counts: [Cell<u64>; N],
    latencies: Histogram,
}

impl<const N: usize> Slot<N> {
    fn turn_to(&self, nth: u64) {
        if self.nth.replace(nth) != nth {
            self.latencies.clear();
            for count in &self.counts {
                count.set(0);
            }
        }
    }
}

impl<const N: usize> Default for Minute<N> {
    fn default() -> Self {
        let slot =
            |_| Slot { nth: Cell::new(u64::MAX), counts: [const { Cell::new(0) }; N], latencies: Histogram::default() };
        Self { slots: std::array::from_fn(slot) }
    }
}

impl<const N: usize> Minute<N> {
    /// Counts one event of `kind` at `now_us`, with its latency if given.
    pub(crate) fn record(&self, now_us: u64, kind: usize, latency_us: Option<u64>) {
        let nth = now_us / (SLOT_S * 1_000_000);
        let slot = &self.slots[nth as usize % SLOTS];
        slot.turn_to(nth);
        slot.counts[kind].set(slot.counts[kind].get() + 1);
        if let Some(us) = latency_us {
            slot.latencies.record(us);
        }
    }

    /// Adds the events of another worker. Of two intervals in one slot, the later one stays.
    pub(crate) fn add(&self, other: &Self) {
        for (slot, other) in self.slots.iter().zip(&other.slots).filter(|(_, other)| other.nth.get() != u64::MAX) {
            if slot.nth.get() == u64::MAX || slot.nth.get() <= other.nth.get() {
                slot.turn_to(other.nth.get());
                for (sum, count) in slot.counts.iter().zip(&other.counts) {
                    sum.set(sum.get() + count.get());
                }
                slot.latencies.add(&other.latencies);
            }
        }
    }

    /// Returns the counts and latencies of the last 55 to 60 seconds.
    pub(crate) fn sum(&self, now_us: u64) -> ([u64; N], Histogram) {
        let nth = now_us / (SLOT_S * 1_000_000);
        let (mut counts, latencies) = ([0; N], Histogram::default());
        for slot in self.slots.iter().filter(|slot| slot.nth.get() <= nth && nth - slot.nth.get() < SLOTS as u64) {
            for (sum, count) in counts.iter_mut().zip(&slot.counts) {
                *sum += count.get();
            }
            latencies.add(&slot.latencies);
        }
        (counts, latencies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn events_expire_after_a_minute() {
        let minute = Minute::<2>::default();
        minute.record(0, 0, Some(100));
        minute.record(30 * SECOND, 1, None);
        assert_eq!(minute.sum(59 * SECOND).0, [1, 1]);
        let (counts, latencies) = minute.sum(61 * SECOND);
        assert_eq!((counts, latencies.count()), ([0, 1], 0));
        // This reuses the first event's slot, which must be cleared.
        minute.record(60 * SECOND, 1, Some(5));
        let (counts, latencies) = minute.sum(60 * SECOND);
        assert_eq!((counts, latencies.quantile(0.5)), ([0, 2], Some(5)));
    }

    #[test]
    fn quantiles_use_nearest_rank_and_need_a_sample() {
        let times = Histogram::default();
        assert_eq!(times.quantile(0.5), None);
        for us in 1..=4 {
            times.record(us);
        }
        assert_eq!([times.quantile(0.0), times.quantile(0.5), times.quantile(1.0)], [Some(1), Some(2), Some(4)]);
        times.record(u64::MAX);
        assert_eq!(times.quantile(1.0), Some(LATENCY_MAX_US));
    }

    proptest! {
        #[test]
        fn quantiles_are_within_a_sixteenth_of_the_value(us in 0..120 * SECOND) {
            let times = Histogram::default();
            times.record(us);
            prop_assert!(times.quantile(0.5).is_some_and(|median| (us..=us + us / 16).contains(&median)));
        }
    }
}
