use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use auth::Refused;

use crate::HandshakeFailure;

/// A monotonic counter that any thread can read.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns the new value.
    pub(crate) fn add(&self, count: u64) -> u64 {
        self.0.fetch_add(count, Ordering::Relaxed).wrapping_add(count)
    }
}

/// Counters of one outbound link. Byte counts include headers, MACs and length prefixes. Heartbeats are not counted.
#[derive(Debug, Default)]
pub struct LinkCounters {
    pub frames: Counter,
    pub bytes: Counter,
    pub messages: Counter,
    /// Messages that [`crate::Link::try_send`] refused because the queue was full.
    pub refused_new: Counter,
    /// Other messages that were refused, because they were too long or the queue had reached its hard limit.
    pub refused_full: Counter,
    /// Messages and bytes dropped because the peer was lost or could not be reached.
    pub dropped_messages: Counter,
    pub dropped_bytes: Counter,
    pub connects: Counter,
    /// Connections that ended with a failure.
    pub losses: Counter,
    /// Attempts that did not reach the peer's port.
    pub unreachable: Counter,
    pub handshake_failures: HandshakeCounters,
}

/// Counters of the traffic received from one peer.
#[derive(Debug, Default)]
pub struct InboundCounters {
    pub connections: Counter,
    /// Connections closed because the peer opened a newer one.
    pub replaced: Counter,
    pub frames: Counter,
    pub bytes: Counter,
    pub messages: Counter,
    /// Connections closed because a frame had a bad magic number or exceeded the size limit.
    pub uncuttable: Counter,
    /// Authenticated frames with a malformed payload.
    pub malformed: Counter,
    refused: [Counter; Refused::CAUSES.len()],
}

impl InboundCounters {
    pub(crate) fn count_refused(&self, refused: &Refused) {
        self.refused[refused.index()].add(1);
    }

    /// Frames refused, by the label of the cause.
    pub fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Refused::CAUSES.into_iter().zip(self.refused.iter().map(Counter::get))
    }

    /// Frames refused for any cause.
    pub fn refused_total(&self) -> u64 {
        self.refused.iter().map(Counter::get).sum()
    }
}

/// Counters of the peer port.
#[derive(Debug, Default)]
pub struct ListenerCounters {
    pub accepted: Counter,
    /// Connections closed immediately because `unauthenticated_max` was reached.
    pub turned_away: Counter,
    pub handshake_failures: HandshakeCounters,
    peers: Mutex<BTreeMap<u32, Arc<InboundCounters>>>,
}

impl ListenerCounters {
    /// Counters of the peer `id`, which start at zero.
    pub fn peer(&self, id: u32) -> Arc<InboundCounters> {
        Arc::clone(self.peers.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_default())
    }
}

/// Handshakes that failed, by cause.
#[derive(Debug, Default)]
pub struct HandshakeCounters([Counter; HandshakeFailure::CAUSES.len()]);

impl HandshakeCounters {
    /// Counts a failure and returns the total for its cause.
    pub(crate) fn count(&self, failure: &HandshakeFailure) -> u64 {
        self.0[failure.index()].add(1)
    }

    /// Number of failures for each label of [`HandshakeFailure::CAUSES`].
    pub fn by_cause(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        HandshakeFailure::CAUSES.into_iter().zip(self.0.iter().map(Counter::get))
    }

    /// Number of failures with this label; 0 for an unknown one.
    pub fn of(&self, cause: &str) -> u64 {
        self.by_cause().find(|(label, _)| *label == cause).map_or(0, |(_, count)| count)
    }
}
