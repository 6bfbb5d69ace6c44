//! Holds the times of clients' transactions to real time (T-TTL).
//!
//! A write's TTL starts at its execution time, and a read judges expiry by its own. Neither may be earlier than the moment
//! at which the client has sent the request, by more than any system clock has been slow.
//!
//! The cluster time has two further errors. A starting node takes it from a reply, which has aged on its way. And until a
//! majority has answered, a node continues from its journal. It is held to that time only while it reports this, because
//! its client port then refuses writes with a TTL.

use super::World;
use protocol::{Hlc, NodeId, RequestId};
use std::collections::BTreeMap;

/// A client's request. The two kinds are numbered separately.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timed {
    Transaction(RequestId),
    Range(RequestId),
}

#[derive(Default)]
pub(super) struct RealTime {
    /// When each request that has not been served has reached its node.
    sent_at: BTreeMap<(NodeId, Timed), u64>,
    /// The most by which a system clock has been slow, in microseconds.
    lag: u64,
    /// The sum of the round trips from which starting nodes have taken their time, in microseconds.
    pub(super) reply_ages: u64,
}

impl World<'_> {
    /// Call it before a system clock jumps.
    pub(super) fn note_clock_lag(&mut self) {
        for node in &self.nodes {
            let lag = node.true_time(self.time).saturating_sub(node.system(self.time).wall.0);
            self.real_time.lag = self.real_time.lag.max(lag);
        }
    }

    pub(super) fn note_request(&mut self, node: NodeId, request: Timed) {
        // A slow clock that drifts forward lags less by the time of the answer.
        self.note_clock_lag();
        let state = &self.nodes[node.0 as usize - 1];
        let mut sent_at = state.true_time(self.time);
        if state.keeper.as_ref().is_some_and(|keeper| keeper.status().is_waiting || keeper.status().is_behind) {
            sent_at = sent_at.min(state.now(self.time).wall.0);
        }
        self.real_time.sent_at.insert((node, request), sent_at);
    }

    /// `node` serves `request` as of the time `at`.
    pub(super) fn check_request_time(&mut self, node: NodeId, request: Timed, at: Hlc) {
        let Some(sent_at) = self.real_time.sent_at.remove(&(node, request)) else { return };
        self.note_clock_lag();
        let early = sent_at.saturating_sub(at.0);
        if early > self.real_time.lag + self.real_time.reply_ages {
            let verdict = format!("{node} serves {request:?} as of {early} µs before it was sent");
            self.ghost.violate("T-TTL", verdict);
        }
    }
}
