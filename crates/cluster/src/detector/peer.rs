//! Judges the link to one peer, in both directions.

use super::LASTING;
use super::distance::Distance;
use super::history::{Episodes, Peak, times};
use super::message::{Opinion, Probe, Trouble};
use protocol::Micros;

/// The time for the first probe of a connection. The peer may not have connected back or activated the cluster version.
const GRACE: Micros = Micros::from_secs(2);

/// A longer gap is an outage, and says nothing about how busy the cluster is.
pub(super) const GAP_MAX: Micros = Micros::from_secs(2);

/// The interval between the probes of two nodes that are not neighbours, while no node has trouble.
pub(super) const QUIET_INTERVAL: Micros = Micros::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) is_connected: bool,
    /// When the next probe should arrive.
    expected_at: Micros,
    /// When this node's next probe is due at the latest, if the last one has announced [`QUIET_INTERVAL`].
    pub(super) promised_at: Option<Micros>,
    /// The number of probes that this node has sent on this connection.
    pub(super) probes_sent: u64,
    /// The last probe of this connection, and when it arrived.
    pub(super) last: Option<(Micros, Probe)>,
    pub(super) round_trip: Option<Micros>,
    /// The distance to the peer, which outlasts the connection.
    pub(super) distance: Distance,
    /// For how long a probe in either direction was overdue at the last tick.
    gap: Micros,
    /// The gaps that have ended. An open one must not count, or two silent peers would excuse each other.
    pub(super) gaps: Peak,
    pub(super) syncs: Peak,
    pub(super) reads: Peak,
    pub(super) work: Peak,
    /// Why the peer is unreachable, and since when.
    pub(super) suspected: Option<(Trouble, Micros)>,
    /// Whether the peer has said that it cannot serve, and still has that trouble. It withdraws that word whenever it
    /// suspects too many of its own peers, if only for a moment.
    pub(super) is_hung: bool,
    episodes: Episodes,
}

impl Peer {
    pub(super) fn on_probe(&mut self, now: Micros, interval: Micros, probe: Probe) {
        self.expected_at = now + probe.next_in.map_or(interval, |time| Micros(time).min(QUIET_INTERVAL));
        if let Some(echo) = probe.echo.filter(|echo| *echo <= now.0) {
            self.round_trip = Some(now - Micros(echo));
            self.distance.record(now, now - Micros(echo));
        }
        self.syncs.record(now, Micros(probe.delays.sync));
        self.reads.record(now, Micros(probe.delays.read));
        self.work.record(now, Micros(probe.delays.work));
        let hangs = matches!(probe.opinion.trouble, Some(Trouble::DiskHung | Trouble::WorkerHung));
        self.is_hung = probe.opinion.cannot_serve || (self.is_hung && hangs);
        self.last = Some((now, probe));
    }

    pub(super) fn set_connected(&mut self, now: Micros, is_connected: bool) {
        if is_connected && !self.is_connected {
            *self = Self { expected_at: now + GRACE, distance: self.distance, ..Self::default() };
        }
        self.is_connected = is_connected;
    }

    /// When the last probe arrived, if it has announced [`QUIET_INTERVAL`].
    pub(super) fn quiet_since(&self) -> Option<Micros> {
        self.last.as_ref().filter(|(_, probe)| probe.next_in.is_some()).map(|(arrived_at, _)| *arrived_at)
    }

    /// Expects the next probe no later than `time`.
    pub(super) fn expect_by(&mut self, time: Micros) {
        self.expected_at = self.expected_at.min(time);
    }

    /// Discounts a `pause` of this node, during which it could not receive.
    pub(super) fn excuse(&mut self, now: Micros, pause: Micros) {
        self.expected_at = self.expected_at.max((self.expected_at + pause).min(now));
    }

    pub(super) fn overdue(&self, now: Micros) -> Micros {
        now - self.expected_at
    }

    /// Suspects the peer if a probe is overdue by more than `timeout`. This node has been `running` since its last outage.
    pub(super) fn judge(&mut self, now: Micros, running: Micros, timeout: Micros) {
        let inbound = self.overdue(now);
        let outbound = self.last.as_ref().map_or(Micros(0), |(_, probe)| Micros(probe.overdue).min(running));
        let gap = inbound.max(outbound);
        if gap < self.gap && self.gap <= GAP_MAX {
            self.gaps.record(now, self.gap);
        }
        // Only a probe ends a suspicion. A timeout that has grown meanwhile does not.
        let holds = self.suspected.is_some() && gap >= self.gap;
        self.gap = gap;
        self.episodes.expire(now);
        if !self.is_connected || gap > timeout || holds {
            let is_heard = self.is_connected && inbound < outbound && inbound <= timeout;
            let trouble = if is_heard { Trouble::Deaf } else { Trouble::Silent };
            self.suspected = Some((trouble, self.suspected.map_or(now, |(_, since)| since)));
        } else if let Some((_, since)) = self.suspected.take() {
            let length = now - since + timeout;
            // If the peer says that it was busy for most of that time, the link is not to blame.
            if times(self.work.get(now), 2) < length {
                self.episodes.record(now, length);
            }
        }
    }

    /// The peer's verdicts, unless they are stale or it is out of touch.
    pub(super) fn opinion(&self) -> Option<&Opinion> {
        self.last.as_ref().filter(|_| self.suspected.is_none()).map(|(_, probe)| &probe.opinion)
    }

    pub(super) fn lasting(&self, now: Micros) -> Option<Trouble> {
        match self.suspected {
            Some((trouble, since)) if now >= since + LASTING => Some(trouble),
            _ => self.episodes.is_recurrent().then_some(Trouble::Unsteady),
        }
    }
}
