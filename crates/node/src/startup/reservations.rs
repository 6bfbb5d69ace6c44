//! Persists clock reservations ahead of time, so that a restarted node never reissues an id.
//!
//! On a slow disk a reservation would run out before the next one is durable. If all disks are slow, no node could then
//! start a transaction. The journal's record therefore reaches further on such a disk. The clock still gets only what it
//! asks for, because the cluster time follows the clocks' reservations.

use crate::clock::Clock;
use crate::peers::admission::Admission;
use crate::storage::log::NodeLog;
use command_store::actor::Position;
use protocol::{Hlc, Micros, NodeClock, Now, RESERVATION};
use std::cell::Cell;
use std::sync::Arc;

/// The most by which a record exceeds the clock's need. A node that restarts at once waits for that long.
const EXTENSION_MAX: Micros = Micros::from_secs(10);

/// A record that waits for fsync.
#[derive(Clone, Copy)]
struct Pending {
    position: Position,
    upto: Hlc,
    appended_at: Micros,
}

pub(crate) struct Reservations {
    log: Arc<NodeLog>,
    clock: Arc<NodeClock>,
    time: Clock,
    pending: Cell<Option<Pending>>,
    durable: Cell<Hlc>,
    /// How long the last two records took to become durable.
    waits: Cell<[Micros; 2]>,
}

impl Reservations {
    pub(super) fn new(log: Arc<NodeLog>, clock: Arc<NodeClock>, time: Clock) -> Self {
        Self { log, clock, time, pending: Cell::default(), durable: Cell::new(Hlc(0)), waits: Cell::default() }
    }

    pub(super) fn renew(&self, admission: &Admission) -> Result<(), String> {
        let now = self.time.now();
        self.release(now);
        let later = Now { wall: now.wall + extension(self.waits.get()), ..now };
        if self.pending.get().is_none()
            && let Some(upto) = self.clock.reservation_due(later)
        {
            if self.time.steers() {
                admission.mark_steered()?;
            }
            // Compaction keeps only the newest record.
            let upto = upto.max(self.durable.get());
            let position = self.log.reserve(upto.0)?;
            self.pending.set(Some(Pending { position, upto, appended_at: now.mono }));
        }
        Ok(())
    }

    pub(super) fn on_durable(&self, position: Position) {
        let Some(pending) = self.pending.get().filter(|pending| pending.position <= position) else { return };
        let now = self.time.now();
        self.pending.set(None);
        self.durable.set(pending.upto);
        self.waits.set([self.waits.get()[1], now.mono - pending.appended_at]);
        self.release(now);
    }

    /// Gives the clock as much of its need as is durable.
    fn release(&self, now: Now) {
        if let Some(needed) = self.clock.reservation_due(now) {
            self.clock.reserved(needed.min(self.durable.get()));
        }
    }
}

/// A record must last through its own wait and that of the next. Either may double, if another fsync has just begun.
fn extension([before, last]: [Micros; 2]) -> Micros {
    Micros((4 * before.min(last).0).saturating_sub(RESERVATION.0)).min(EXTENSION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_stays_slow_extends_the_record() {
        let after = |millis: [u64; 2]| extension(millis.map(Micros::from_millis)).0 / 1000;
        assert_eq!([[500, 500], [1, 60_000], [2500, 2500], [9000, 9000]].map(after), [0, 0, 8000, 10_000]);
    }
}
