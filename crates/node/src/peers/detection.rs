//! The node's failure detector, and those of its verdicts that requests consult on any thread.

use crate::lock::lock;
use cluster::detector::{Detector, Probe, Trouble};
use cql_server::Reason;
use protocol::{Micros, NodeId, NodeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use tracing::debug;

pub(crate) struct Detection {
    detector: Mutex<Detector>,
    /// Lets a request to a healthy node pass without the lock.
    is_hung: AtomicBool,
    /// See [`cluster::Agent::is_left_behind`].
    is_left_behind: AtomicBool,
    /// See [`cluster::SchemaTrust::is_isolated`].
    is_isolated: AtomicBool,
}

impl Detection {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            detector: Mutex::new(Detector::new(node)),
            is_hung: AtomicBool::new(false),
            is_left_behind: AtomicBool::new(false),
            is_isolated: AtomicBool::new(false),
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

    /// The peers that count as down, of those that are `connected`.
    pub(crate) fn silent(&self, connected: &NodeSet) -> NodeSet {
        let detector = self.detector();
        if self.is_isolated.load(Ordering::Relaxed) {
            // A write that waited for these peers could commit after they return, under a schema that they have replaced.
            return detector.lost().iter().filter(|peer| connected.contains(*peer)).collect();
        }
        detector.silent()
    }

    /// Publishes whether this node hangs.
    pub(crate) fn publish_hang(&self) {
        self.is_hung.store(self.detector().cannot_serve().is_some_and(is_hang), Ordering::Relaxed);
    }

    pub(crate) fn set_left_behind(&self, is_left_behind: bool) {
        self.is_left_behind.store(is_left_behind, Ordering::Relaxed);
    }

    pub(crate) fn set_isolated(&self, is_isolated: bool) {
        self.is_isolated.store(is_isolated, Ordering::Relaxed);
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
