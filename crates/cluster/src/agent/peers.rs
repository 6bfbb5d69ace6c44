//! The failure detector. It listens for statuses, so it notices a frozen peer as well as a closed connection.

use crate::Status;
use protocol::{Micros, NodeId};
use std::collections::BTreeMap;

/// A peer is down after this many heartbeats without a status.
const MISSED_MAX: u64 = 6;

#[derive(Debug, Default)]
struct Peer {
    status: Status,
    heard_at: Micros,
    is_connected: bool,
}

#[derive(Debug)]
pub(super) struct Peers {
    timeout: Micros,
    peers: BTreeMap<NodeId, Peer>,
    /// Since when this node has listened without a pause, and its last step.
    listening: Option<(Micros, Micros)>,
}

impl Peers {
    pub(super) fn new(heartbeat: Micros) -> Self {
        Self { timeout: Micros(heartbeat.0 * MISSED_MAX), peers: BTreeMap::new(), listening: None }
    }

    /// Call it in every step. The time for which this node was frozen says nothing about the others.
    pub(super) fn listen(&mut self, now: Micros) {
        let since = self.listening.filter(|(_, last)| now < *last + self.timeout).map_or(now, |(since, _)| since);
        self.listening = Some((since, now));
    }

    /// Disregards the silence so far. Peers send no status to a node that is not a member.
    pub(super) fn restart(&mut self, now: Micros) {
        self.listening = Some((now, now));
    }

    /// Since when this node has listened without a pause.
    pub(super) fn listening_since(&self) -> Micros {
        self.listening.map(|(since, _)| since).unwrap_or_default()
    }

    /// Whether this node has listened for long enough to call a silent peer down.
    pub(super) fn has_listened(&self, now: Micros) -> bool {
        self.listening.is_some_and(|(since, last)| now >= since + self.timeout && now < last + self.timeout)
    }

    /// The silence after which a peer is down.
    pub(super) fn timeout(&self) -> Micros {
        self.timeout
    }

    pub(super) fn on_status(&mut self, node: NodeId, status: Status, now: Micros) {
        self.peers.insert(node, Peer { status, heard_at: now, is_connected: true });
    }

    pub(super) fn on_link(&mut self, node: NodeId, is_open: bool, now: Micros) {
        let peer = self.peers.entry(node).or_default();
        peer.is_connected = is_open;
        if is_open {
            *peer = Peer { heard_at: now, is_connected: true, ..Peer::default() };
        }
    }

    /// The status of `node`, unless it is down.
    pub(super) fn status(&self, node: NodeId, now: Micros) -> Option<&Status> {
        self.peers
            .get(&node)
            .filter(|peer| peer.is_connected && now < peer.heard_at + self.timeout)
            .map(|peer| &peer.status)
    }

    /// For how long this node has listened and heard nothing of `node`.
    pub(super) fn silence(&self, node: NodeId, now: Micros) -> Micros {
        let heard_at = self.peers.get(&node).map(|peer| peer.heard_at);
        now - heard_at.max(self.listening.map(|(since, _)| since)).unwrap_or(now)
    }
}
