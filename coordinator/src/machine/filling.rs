//! Decides how long a bundle waits for more members.
//!
//! Most of the cost of a small bundle is per round. Waiting pays only while the worker lacks CPU time, and otherwise adds
//! latency. The wait therefore grows while the worker is busy and shrinks while it is not. Transactions that wait for a
//! distant replica or a slow disk leave the worker idle, and so delay no others.
//!
//! A bundle waits for members only while its worker is busy. A fixed number of bundles in flight would limit the
//! throughput to that number per round trip.
//!
//! With several replica sets, a worker begins its bundles together, in *waves*. They stay separate transactions, but share
//! frames, wake-ups and syncs. A bundle waits for another class only if one of the two spans sets, and only while that class
//! is about as fast as the others.
//!
//! A worker is busy if its thread is awake for 40 % of the time, or on Linux if it runs or waits for a core for 60 %.
//!
//! A recently busy worker also puts a read of single rows into a bundle of writes, unless the read is ephemeral. That
//! saves the rounds of a second bundle, and does not depend on `bundle_wait`. The keys of that read then count as
//! written, both for conflicts and in the list of a salvage's losses. A read therefore stays apart if another
//! transaction of the worker uses one of its keys.

use super::bundles::BundleClass;
use protocol::{Micros, TxnId};

/// A worker is busy if it is awake for this share of its time, in thousandths. The share is low, because the time in which
/// a woken thread waits for a core counts only in part.
const BUSY_PERMILLE: u64 = 400;

/// Below this share the wait ends at once. An idle worker makes no reports, so its next one may cover a long time.
const IDLE_PERMILLE: u64 = 100;

/// The reports of a busy worker after which the wait has its full length.
const STEPS: u64 = 8;

/// The most classes whose last transaction is remembered. The bundles of further ones do not wait.
const CLASSES_MAX: usize = 32;

/// A round over several replica sets costs twice as much and fills half as fast, so it is worth this much more waiting.
pub(super) const SPANNING_FACTOR: u64 = 4;

/// A wave waits for no round that takes this multiple of the usual time.
const LATE_FACTOR: u64 = 2;

/// A late round counts as at most this late, so that one stuck transaction hardly changes the usual time.
const USUAL_STEP: Micros = Micros::from_millis(1);

/// Each round has a weight of 1 / `SMOOTHING` in the usual time.
const SMOOTHING: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Filling {
    /// From zero to [`STEPS`].
    level: u64,
    /// The transaction or bundle of each class that began last, while its clients wait.
    ahead: Vec<Ahead>,
    /// The moving average of the time from the start of a wave's round until its clients are answered.
    usual: Micros,
}

#[derive(Debug)]
struct Ahead {
    class: BundleClass,
    id: TxnId,
    began_at: Micros,
    /// Whether the bundles of other classes wait for it.
    holds_wave: bool,
}

impl Filling {
    pub(super) fn observe(&mut self, busy: Micros, elapsed: Micros) {
        self.level = match busy.0 * 1000 / elapsed.0.max(1) {
            BUSY_PERMILLE.. => STEPS.min(self.level + 1),
            ..IDLE_PERMILLE => 0,
            _ => self.level.saturating_sub(1),
        };
    }

    pub(super) fn is_busy(&self) -> bool {
        self.level > 0
    }

    /// Until when a bundle that has been forming `since` waits, if a single replica set's longest wait is `most`.
    pub(super) fn due(&self, class: BundleClass, since: Micros, most: Micros) -> Micros {
        let mut due = since;
        for ahead in &self.ahead {
            let is_wide = class.spans_sets || ahead.class.spans_sets;
            let factor = if is_wide { SPANNING_FACTOR } else { 1 };
            let latest = since + Micros(factor * most.0 * self.level / STEPS);
            if ahead.class.hash == class.hash {
                due = due.max(latest);
            } else if is_wide && class.joins_waves && ahead.holds_wave {
                due = due.max(latest.min(ahead.began_at + self.late_after()));
            }
        }
        due
    }

    fn late_after(&self) -> Micros {
        Micros(LATE_FACTOR * self.usual.0)
    }

    pub(super) fn began(&mut self, class: BundleClass, id: TxnId, now: Micros) {
        let mut holds_wave = class.joins_waves;
        if let Some(index) = self.ahead.iter().position(|ahead| ahead.class.hash == class.hash) {
            // The class does not keep step. Its replicas may be distant or down.
            self.ahead.swap_remove(index);
            holds_wave = false;
        }
        if self.is_busy() && self.ahead.len() < CLASSES_MAX {
            self.ahead.push(Ahead { class, id, began_at: now, holds_wave });
        }
    }

    /// Removes the rounds whose clients have been answered.
    pub(super) fn retain(&mut self, now: Micros, is_awaited: impl Fn(TxnId) -> bool) {
        let sample_max = self.late_after() + USUAL_STEP;
        for ended in self.ahead.extract_if(.., |ahead| !is_awaited(ahead.id)) {
            if ended.class.joins_waves {
                let took = (now - ended.began_at).min(sample_max);
                self.usual = Micros((self.usual.0 * (SMOOTHING - 1) + took.0) / SMOOTHING);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Hlc, NodeId, TxnShape};

    const LOCAL: BundleClass =
        BundleClass { hash: 1, epoch: Epoch(1), shares_keys: true, spans_sets: false, joins_waves: true };
    const WIDE: BundleClass = BundleClass { hash: 2, spans_sets: true, ..LOCAL };
    const MOST: Micros = Micros::from_millis(8);
    const START: Micros = Micros(0);

    fn begin(filling: &mut Filling, class: BundleClass) {
        filling.began(class, TxnId::new(Epoch(1), Hlc(class.hash), NodeId(1), TxnShape::default()), START);
    }

    /// A busy worker whose rounds take 3 ms.
    fn busy() -> Filling {
        let mut filling = Filling::default();
        for _ in 0..100 {
            filling.observe(Micros(1), Micros(1));
            begin(&mut filling, LOCAL);
            filling.retain(Micros::from_millis(3), |_| false);
        }
        filling
    }

    fn wait_ms(filling: &Filling, class: BundleClass) -> u64 {
        filling.due(class, START, MOST).0.div_ceil(1000)
    }

    #[test]
    fn a_wave_waits_for_another_class_until_it_is_answered_or_late() {
        let mut filling = busy();
        begin(&mut filling, WIDE);
        let read = BundleClass { hash: 3, joins_waves: false, ..LOCAL };
        assert_eq!([WIDE, LOCAL, read].map(|class| wait_ms(&filling, class)), [32, 6, 0]);
        filling.retain(Micros::from_millis(3), |_| false);
        assert_eq!([WIDE, LOCAL].map(|class| wait_ms(&filling, class)), [0, 0]);
    }

    #[test]
    fn the_classes_of_single_sets_do_not_wait_for_each_other() {
        let mut filling = busy();
        begin(&mut filling, LOCAL);
        let other = BundleClass { hash: 3, ..LOCAL };
        assert_eq!([LOCAL, other, WIDE].map(|class| wait_ms(&filling, class)), [8, 0, 6]);
    }

    #[test]
    fn a_stuck_class_holds_one_wave_and_hardly_changes_the_usual_time() {
        let mut filling = busy();
        begin(&mut filling, WIDE);
        begin(&mut filling, WIDE);
        assert_eq!(wait_ms(&filling, LOCAL), 0);
        filling.retain(Micros::from_secs(5), |_| false);
        begin(&mut filling, WIDE);
        assert_eq!(wait_ms(&filling, LOCAL), 7);
    }
}
