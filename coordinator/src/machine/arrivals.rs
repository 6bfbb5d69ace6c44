//! Holds client requests while the clock cannot issue ids, until its next reservation is durable.
//!
//! This is common. A peer that restarts quickly resumes at the end of its own reservation, ahead of real time. One
//! conflict with that peer pushes this node's clock past its reservation. A reservation also runs out while the process
//! is paused or its fsync hangs.

use super::CoordinatorInput;
use protocol::{Inbox, Micros, NodeClock, Now};

/// Interval for polling the clock. The coordinator is not notified of new reservations.
const POLL_INTERVAL: Micros = Micros::from_millis(5);

/// Held client requests in arrival order, each with the time at which it is released even without a reservation.
///
/// The caller's limit on in-flight requests bounds the size.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    waiting: Vec<(Micros, CoordinatorInput)>,
    /// When to poll the clock next. Set while a request waits for it, here or in an admission queue.
    next_poll: Option<Micros>,
}

impl Arrivals {
    /// Returns the inputs to process now. While the clock is blocked, client requests are held for up to `timeout`, and
    /// then released to be rejected.
    pub(super) fn admit(
        &mut self,
        (now, hlc): (Now, &NodeClock),
        inbox: Inbox<CoordinatorInput>,
        timeout: Micros,
    ) -> Inbox<CoordinatorInput> {
        self.next_poll = None;
        let can_issue = hlc.can_issue(now);
        if can_issue && self.waiting.is_empty() {
            return inbox;
        }
        let (clients, others): (Vec<_>, Vec<_>) = inbox.into_iter().partition(is_clients);
        let deadline = now.mono + timeout;
        self.waiting.extend(clients.into_iter().map(|input| (deadline, input)));
        let is_let_through = |(deadline, _): &mut (Micros, _)| can_issue || *deadline <= now.mono;
        let admitted = self.waiting.extract_if(.., is_let_through).map(|(_, input)| input);
        let admitted = admitted.chain(others).collect();
        if !self.waiting.is_empty() {
            self.wait_for_clock(now.mono);
        }
        admitted
    }

    /// Schedules a poll, because a request cannot start until the clock can issue ids.
    pub(super) fn wait_for_clock(&mut self, now: Micros) {
        self.next_poll = Some(now + POLL_INTERVAL);
    }

    /// When to poll the clock next.
    pub(super) fn due(&self) -> Option<Micros> {
        self.next_poll
    }
}

const fn is_clients(input: &CoordinatorInput) -> bool {
    use CoordinatorInput::{Ask, Begin, BeginNear, List};
    matches!(input, Begin { .. } | BeginNear(..) | Ask { .. } | List { .. })
}
