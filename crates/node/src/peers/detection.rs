//! The node's failure detector, and those of its verdicts that requests consult on any thread.

use crate::lock::lock;
use arc_swap::ArcSwap;
use cluster::detector::{Detector, Probe, Trouble};
use cql_server::Reason;
use protocol::{Micros, NodeId, NodeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tracing::debug;

pub(crate) struct Detection {
    detector: Mutex<Detector>,
    /// Lets a request to a healthy node pass without the lock.
    is_hung: AtomicBool,
    /// See [`cluster::Agent::is_left_behind`].
    is_left_behind: AtomicBool,
    /// See [`cluster::SchemaTrust::is_isolated`].
    is_isolated: AtomicBool,
    /// See [`cut_off`].
    cut_off: ArcSwap<NodeSet>,
}

impl Detection {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            detector: Mutex::new(Detector::new(node)),
            is_hung: AtomicBool::new(false),
            is_left_behind: AtomicBool::new(false),
            is_isolated: AtomicBool::new(false),
            cut_off: ArcSwap::default(),
        }
    }

    pub(crate) fn detector(&self) -> MutexGuard<'_, Detector> {
        lock(&self.detector)
    }

    pub(crate) fn on_probe(&self, now: Micros, from: NodeId, bytes: &[u8]) {
        match Probe::decode(bytes) {
            Some(probe) => self.detector().on_probe(now, from, probe),
            None => debug!(peer = from.0, "dropped a malformed probe"),
        }
    }

    /// Publishes the verdicts of the last tick. Returns the peers that are cut off, if they have changed.
    pub(crate) fn publish(&self, members: &NodeSet, connected: &NodeSet) -> Option<NodeSet> {
        self.publish_hang();
        let detector = self.detector();
        let peers = if self.is_isolated.load(Ordering::Relaxed) {
            // A write that waited for these peers could commit after they return, under a schema that they have replaced.
            detector.lost().iter().filter(|peer| connected.contains(*peer)).collect()
        } else {
            cut_off(detector.lost(), members, connected, !self.cut_off.load().is_empty())
        };
        if peers == **self.cut_off.load() {
            return None;
        }
        self.cut_off.store(Arc::new(peers.clone()));
        Some(peers)
    }

    /// Publishes only whether this node hangs.
    pub(crate) fn publish_hang(&self) {
        self.is_hung.store(self.detector().cannot_serve().is_some_and(is_hang), Ordering::Relaxed);
    }

    pub(crate) fn set_left_behind(&self, is_left_behind: bool) {
        self.is_left_behind.store(is_left_behind, Ordering::Relaxed);
    }

    pub(crate) fn set_isolated(&self, is_isolated: bool) {
        self.is_isolated.store(is_isolated, Ordering::Relaxed);
    }

    pub(crate) fn is_cut_off(&self, peer: NodeId) -> bool {
        self.cut_off.load().contains(peer)
    }

    /// The answer to every request while this node cannot serve and others can. It is cheap enough for each of them.
    pub(crate) fn refusal(&self) -> Option<(Reason, String)> {
        if self.is_left_behind.load(Ordering::Relaxed) {
            let text =
                "this node cannot store the cluster's metadata, because its disk is full or failing; use another node";
            return Some((Reason::Stopping, text.to_owned()));
        }
        if !self.is_hung.load(Ordering::Relaxed) {
            return None;
        }
        let trouble = self.detector().cannot_serve()?;
        // On the error of a stopping node, the Python and Java drivers try the next node for any statement.
        Some((Reason::Stopping, format!("this node {trouble}; use another node")))
    }
}

/// Whether a node with this trouble casts no votes, although its links work.
pub(crate) const fn is_hang(trouble: Trouble) -> bool {
    matches!(trouble, Trouble::DiskHung | Trouble::WorkerHung)
}

/// The peers that requests treat as down, although their links are open.
///
/// A minority, or one stalled peer beside dead ones, is probably lost to the other nodes too. A request would fare no
/// better there, so it may as well wait. The links of a node that `was_cut_off` time out one by one, which changes nothing.
fn cut_off(lost: &NodeSet, members: &NodeSet, connected: &NodeSet, was_cut_off: bool) -> NodeSet {
    let silent: NodeSet = lost.iter().filter(|peer| connected.contains(*peer)).collect();
    if (silent.len() < 2 && !was_cut_off) || 2 * lost.len() < members.len() {
        return NodeSet::new();
    }
    silent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_without_a_majority_stops_waiting_for_its_lost_peers() {
        let nodes = |count: u32| NodeSet::from_iter((1..=count).map(NodeId));
        let of = |(lost, members)| cut_off(&nodes(lost), &nodes(members), &nodes(members), false).len();
        assert_eq!([(1, 2), (1, 3), (2, 3), (2, 4), (2, 5), (3, 5)].map(of), [0, 0, 2, 2, 0, 3]);
        let with_one_link = |was_cut_off| cut_off(&nodes(2), &nodes(3), &nodes(1), was_cut_off).len();
        assert_eq!([false, true].map(with_one_link), [0, 1]);
    }
}
