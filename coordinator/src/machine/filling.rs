//! Decides how long a bundle waits for more members.
//!
//! Most of the cost of a small bundle is per round. Waiting pays only while the worker lacks CPU time, and otherwise adds
//! latency. The wait therefore grows while the worker is busy and shrinks while it is not. Transactions that wait for a
//! distant replica or a slow disk leave the worker idle, and so delay no others.
//!
//! A bundle waits for members only while its worker is busy. A fixed number of bundles in flight would limit the
//! throughput to that number per round trip.
//!
//! A worker is busy if its thread is awake for 40 % of the time, or on Linux if it runs or waits for a core for 60 %.
//!
//! A recently busy worker also puts a read of single rows into a bundle of writes, unless the read is ephemeral. That
//! saves the rounds of a second bundle, and does not depend on `bundle_wait`. The keys of that read then count as
//! written, both for conflicts and in the list of a salvage's losses. A read therefore stays apart if another
//! transaction of the worker uses one of its keys.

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

#[derive(Debug, Default)]
pub(super) struct Filling {
    /// From zero to [`STEPS`].
    level: u64,
    /// The transaction or bundle of each class that began last, while its clients wait.
    ahead: Vec<(u64, TxnId)>,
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

    /// How long a bundle of `class` may wait, if the longest wait is `most`.
    pub(super) fn wait(&self, class: u64, most: Micros) -> Micros {
        let is_behind = self.ahead.iter().any(|(known, _)| *known == class);
        Micros(if is_behind { most.0 * self.level / STEPS } else { 0 })
    }

    pub(super) fn began(&mut self, class: u64, id: TxnId) {
        self.ahead.retain(|(known, _)| *known != class);
        if self.is_busy() && self.ahead.len() < CLASSES_MAX {
            self.ahead.push((class, id));
        }
    }

    pub(super) fn retain(&mut self, is_awaited: impl Fn(TxnId) -> bool) {
        self.ahead.retain(|(_, id)| is_awaited(*id));
    }
}
