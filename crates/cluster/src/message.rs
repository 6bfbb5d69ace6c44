//! The messages between agents.

use crate::Register;
use cql_txn::program::Awaited;
use protocol::message::Service;
use protocol::{Bytes, Distances, Epoch, Micros, NodeSet, StoreReport};
use serde::{Deserialize, Serialize};

/// The kind and version bytes that start a [`Message`] on a peer link.
pub const PREFIX: [u8; 2] = Service::Cluster.prefix(1);

/// How much of its journal or memory a node has used for transactions that it cannot garbage-collect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Pressure {
    /// The node can wait.
    #[default]
    Low,
    /// The node cannot wait for a replica that is away.
    High,
    /// The node cannot wait for a replica that is catching up either.
    Critical,
}

/// What a node tells all others, also as a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// The epoch that the node has persisted and uses.
    pub epoch: Epoch,
    /// The version of the schema that it has persisted.
    pub schema: u64,
    /// The progress of its stores.
    pub stores: StoreReport,
    /// Whether it votes: it is admitted, has disk space, and its stores and its journal respond.
    pub is_able: bool,
    /// Whether it has erased the rows that it does not replicate in `epoch`, except the stale ones that it keeps.
    pub is_clean: bool,
    /// Whether it is fetching transactions that it missed.
    pub is_behind: bool,
    /// How urgently it needs garbage collection.
    pub pressure: Pressure,
    /// The [`crate::Cluster::move_stage`] for which it has all rows, or zero.
    pub streamed: Epoch,
    /// Of the move in progress: the shards that it has received, their total, and the bytes since its start.
    pub streaming: (u32, u32, u64),
    /// Rises while it merges quorum tables or erases rows, on which a move may wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work: Option<u64>,
    /// Set while it compares its stale rows with another replica's. `work` is then set too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoin: Option<Rejoin>,
}

/// How far a node that was fenced has compared its rows. Both figures are estimates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Rejoin {
    /// The share of its rows that it has compared.
    pub percent: u8,
    /// The time for the others; `None` until the node has measured its speed.
    pub seconds_left: Option<u64>,
}

impl Status {
    /// Whether the node refuses the transactions of `group` that a builder wants fenced, also after a restart.
    ///
    /// A node that is ahead of the builder's `epoch` does not count, because the electorate may have changed.
    pub fn enforces(&self, epoch: Epoch, group: u8, awaited: Awaited) -> bool {
        let (version, enforced) = match awaited {
            Awaited::Generations(version) => (version, self.stores.generations()),
            Awaited::Drops(version) => (version, self.stores.drops()),
        };
        self.epoch <= epoch && self.schema >= version && enforced.covers(version, group)
    }

    /// The status as it is sent.
    pub(crate) fn for_sending(mut self) -> Self {
        if self.stores.by_group.is_some() {
            // The fields are encoded by their position.
            self.stores.views_enforced.get_or_insert(0);
        }
        self
    }

    /// Completes "node 3 ..." while it compares its rows.
    pub fn rejoin_progress(&self) -> Option<String> {
        let Rejoin { percent, seconds_left } = self.rejoin?;
        let (_, _, bytes) = self.streaming;
        let left = match seconds_left {
            None => String::new(),
            Some(seconds @ 0..120) => format!(", with about {seconds} s left"),
            Some(seconds) => format!(", with about {} min left", seconds.div_ceil(60)),
        };
        Some(format!("has compared {percent} % of its rows and received {} MiB{left}", bytes >> 20))
    }

    pub(crate) fn version(&self, register: Register) -> u64 {
        match register {
            Register::Metadata => self.epoch.0,
            Register::Schema => self.schema,
        }
    }
}

/// What a heartbeat says about the leases on the schema. `agent/lease.rs` has the rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lease {
    /// Asks for a lease. Only the sender interprets it.
    pub stamp: Micros,
    /// The last stamp that the sender has received from the receiver, which it grants.
    pub echo: Option<Micros>,
    /// The version of the schema that the sender's clients use.
    pub published: u64,
    /// No lease that the sender has granted, or will grant, lets a node use an older version.
    pub oldest_in_use: u64,
    /// Whether a node that has left the cluster may still hold a lease of the sender.
    pub has_former_holder: bool,
}

/// The members with which a node has no working link. `agent/reach.rs` has the rules.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Links {
    /// The members from which the node gets no status.
    pub silent: NodeSet,
    /// Those, and the members that get no status from the node.
    pub unreached: NodeSet,
}

/// A message between agents. It is handled whatever the sender's epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Message {
    /// The sender's state.
    Status(Status),
    /// Asks for the value if its version is above this one.
    Fetch(Register, u64),
    /// A committed value.
    Value(Register, Bytes),
    /// A status with the lease that the sender grants.
    Heartbeat(Status, Lease),
    /// What the sender has measured. It is sent only if there are several data centres.
    Distances(Distances),
    /// It needs cluster version 7, and is sent only while a link is down, and once afterwards.
    Links(Links),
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

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Enforced, Hlc};

    #[test]
    fn the_heartbeat_is_pinned() {
        let lease =
            Lease { stamp: Micros(1), echo: Some(Micros(2)), published: 4, oldest_in_use: 3, has_former_holder: true };
        let heartbeat = Message::Heartbeat(Status::default(), lease);
        let pinned = concat!(
            r"\xd1\x01\x81\xa9Heartbeat\x92\x99\x00\x00\x94\x00\x00\xc0\x00\xc2\xc2\xc2\xa3Low\x00\x93\x00\x00\x00",
            r"\x95\x01\x02\x04\x03\xc3"
        );
        assert_eq!(heartbeat.encode().escape_ascii().to_string(), pinned);
        assert_eq!(Message::decode(&heartbeat.encode()), Some(heartbeat));
    }

    #[test]
    fn the_distances_are_pinned() {
        let message = Message::Distances(Distances::new([(protocol::NodeId(2), Micros(0x1234_5678))]));
        assert_eq!(message.encode(), b"\xd1\x01\x81\xa9Distances\x91\x92\x02\xce\x12\x34\x56\x78");
    }

    #[test]
    fn the_links_are_pinned() {
        let nodes = |ids: &[u32]| ids.iter().copied().map(protocol::NodeId).collect();
        let message = Message::Links(Links { silent: nodes(&[2]), unreached: nodes(&[2, 3]) });
        assert_eq!(message.encode(), b"\xd1\x01\x81\xa5Links\x92\x91\x02\x92\x02\x03");
    }

    #[test]
    fn the_status_is_pinned() {
        let stores = StoreReport { supported: Some(Hlc(5)), ..StoreReport::default() };
        let newer = Status { stores, work: Some(6), ..Status::default() };
        let drops = Enforced { version: 7, except: [2, 64].into_iter().collect() };
        let held_up =
            Status { stores: StoreReport { by_group: Some((drops, Enforced::default())), ..stores }, ..newer };
        let pins = [
            (newer, r"\x9a\x00\x00\x95\x00\x00\xc0\x00\x05\xc2\xc2\xc2\xa3Low\x00\x93\x00\x00\x00\x06"),
            (
                Status { rejoin: Some(Rejoin { percent: 7, seconds_left: Some(8) }), ..newer },
                r"\x9b\x00\x00\x95\x00\x00\xc0\x00\x05\xc2\xc2\xc2\xa3Low\x00\x93\x00\x00\x00\x06\x92\x07\x08",
            ),
            (
                Status { stores: StoreReport { views_enforced: Some(9), ..stores }, ..newer },
                r"\x9a\x00\x00\x96\x00\x00\xc0\x00\x05\t\xc2\xc2\xc2\xa3Low\x00\x93\x00\x00\x00\x06",
            ),
            (
                held_up.for_sending(),
                concat!(
                    r"\x9a\x00\x00\x97\x00\x00\xc0\x00\x05\x00\x92\x92\x07\x94\x04\x01\x00\x00\x92\x00\x94\x00\x00\x00\x00",
                    r"\xc2\xc2\xc2\xa3Low\x00\x93\x00\x00\x00\x06"
                ),
            ),
        ];
        for (status, pinned) in pins {
            let bytes = Message::Status(status).encode();
            assert_eq!(bytes.escape_ascii().to_string(), format!(r"\xd1\x01\x81\xa6Status{pinned}"));
            assert_eq!(Message::decode(&bytes), Some(Message::Status(status)));
        }
    }
}
