//! Measures how long a client's transaction waits for others.

use protocol::{Micros, Waits};

/// The times of one attempt, on the monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stopwatch {
    arrived_at: Micros,
    pub(super) began_at: Micros,
    /// Whether a vote has reported a conflicting transaction that was unapplied or later.
    pub(super) has_conflict: bool,
    blocked_since: Option<Micros>,
}

impl Stopwatch {
    pub(super) fn start(arrived_at: Micros, now: Micros) -> Self {
        Self { arrived_at, began_at: now, ..Self::default() }
    }

    /// Notes that a replica is asked for data, which it reads once it has applied the dependencies.
    pub(super) fn ask_for_data(&mut self, now: Micros) {
        // Without a conflict, the round measures only the network and the disk.
        if self.has_conflict {
            self.blocked_since.get_or_insert(now);
        }
    }

    pub(super) fn waits(&self, now: Micros) -> Waits {
        self.waits_of_member(self.arrived_at, now)
    }

    /// The members of a bundle have queued apart, and then waited together.
    pub(super) fn waits_of_member(&self, arrived_at: Micros, now: Micros) -> Waits {
        let dependencies = self.blocked_since.map_or(Micros(0), |since| now - since);
        Waits { queue: self.began_at - arrived_at, dependencies }
    }
}
