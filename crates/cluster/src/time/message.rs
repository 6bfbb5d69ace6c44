//! The messages with which nodes compare their clocks. Times are in microseconds.

use protocol::message::Service;
use serde::{Deserialize, Serialize};

/// The kind and version bytes that start a [`Message`] on a peer link.
pub const PREFIX: [u8; 2] = Service::Time.prefix(1);

/// A reading above this is ignored, so that no arithmetic on it overflows. It is over 70,000 years.
const TIME_MAX: u64 = 1 << 61;

/// A node's clocks at one instant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reading {
    /// The system clock.
    pub system: u64,
    /// The cluster time, if the node has agreed on one with its peers.
    pub time: Option<u64>,
    /// The calendar time, if a majority's system clocks have confirmed the cluster time.
    pub calendar: Option<u64>,
    /// The lowest cluster time at which the node's logical clock is not too far ahead.
    pub floor: u64,
    /// While the node has agreed on no time: how far the cluster time must have come, according to a steered journal.
    pub reached: Option<u64>,
}

impl Reading {
    pub(super) fn is_in_range(&self) -> bool {
        let times = [Some(self.system), self.time, self.calendar, Some(self.floor), self.reached];
        times.iter().flatten().all(|time| *time <= TIME_MAX)
    }
}

/// A message between timekeepers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Asks for a reading. It has the sender's monotonic time.
    Probe(u64),
    /// Answers the probe that had this time.
    Reply(u64, Reading),
}

impl Message {
    /// The message with its [`PREFIX`].
    pub fn encode(&self) -> Vec<u8> {
        crate::encode(&PREFIX, self)
    }

    /// Decodes a message with its [`PREFIX`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        crate::decode(bytes.strip_prefix(&PREFIX)?)
    }
}
