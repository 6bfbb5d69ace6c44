//! Tracks PreAccept latency, so that coordinations do not wait for replicas whose last vote was late.
//!
//! A frozen or lagging node would otherwise delay every transaction by the full fast-path timeout. Such a node still
//! receives requests, and is waited for again after one timely vote. "Late" means more than twice the median, so a
//! uniformly slow cluster has no late nodes and is not burdened with extra rounds. The same median tells when a read
//! is late.
//!
//! The failure detector's slow voters are late whatever their last vote was. Votes show trouble before the detector does.
//!
//! A replica's distance does not count as latency. Repeated reads and split bundles would make a busy cluster busier, so
//! such a cluster waits up to `rpc_timeout` for a reader that has just failed.
//!
//! A coordinator alternates its reads between the peers, and avoids slow ones. Always asking the same peer gives fuller
//! batches, but fewer reads a second.

use super::config::CoordinatorConfig;
use protocol::message::{Reply, ReplyVerb};
use protocol::{Distances, Micros, NodeClock, NodeId, NodeSet, Now, Suspicions, VotingGroup};
use smallvec::SmallVec;
use std::sync::Arc;

/// A vote is late if it takes longer than this multiple of the median latency.
const LATE_FACTOR: u64 = 2;
/// A vote that takes longer than this is late regardless of the median.
const LATE_THRESHOLD_MAX: Micros = Micros::from_secs(1);
/// A read is late after this multiple of the median latency. It may wait for a chain of dependencies, each of which
/// takes a few rounds.
const READ_FACTOR: u64 = 16;
/// Each sample has a weight of 1 / `SMOOTHING` in the moving average.
const SMOOTHING: u64 = 8;

/// The nodes whose last vote was late.
#[derive(Clone, Debug, Default)]
pub(super) struct Laggards {
    nodes: NodeSet,
    /// The replicas that have left a status check without a quorum, and have not replied since.
    unanswered: NodeSet,
    suspicions: Arc<Suspicions>,
    voters: Vec<Voter>,
}

/// The latency of one replica's votes.
#[derive(Clone, Debug)]
struct Voter {
    node: NodeId,
    average: Micros,
    count: u64,
    total: Micros,
}

impl Laggards {
    /// Records a first-round reply, using the transaction's age as its latency. A latency below `least` is never late.
    pub(super) fn heard(&mut self, (now, hlc): (Now, &NodeClock), from: NodeId, reply: &Reply, least: Micros) {
        if !matches!(reply.verb, ReplyVerb::PreAcceptOk(_) | ReplyVerb::EphemeralReadDeps(_)) {
            return;
        }
        let age = Micros(hlc.read(now).0.saturating_sub(reply.txn_id.hlc().0));
        let took = (age - self.distances().to(from)).0;
        if Micros(took) > self.late_threshold(least) {
            self.nodes.insert(from);
        } else if self.nodes.contains(from) && !self.suspicions.slow_voters.contains(from) {
            self.nodes.remove(from);
        }
        let capped = took.min(LATE_THRESHOLD_MAX.0);
        match self.voters.iter_mut().find(|voter| voter.node == from) {
            Some(voter) => {
                voter.average.0 = (voter.average.0 * (SMOOTHING - 1) + capped) / SMOOTHING;
                voter.count += 1;
                voter.total = voter.total + age;
            }
            None => self.voters.push(Voter { node: from, average: Micros(capped), count: 1, total: age }),
        }
    }

    /// For each replica, the number of its votes and the sum of their latencies.
    pub(super) fn votes(&self) -> impl Iterator<Item = (NodeId, (u64, Micros))> + '_ {
        self.voters.iter().map(|voter| (voter.node, (voter.count, voter.total)))
    }

    /// The latency above which a vote is late: `least`, or more if most nodes are slow.
    pub(super) fn late_threshold(&self, least: Micros) -> Micros {
        self.times_median(LATE_FACTOR, least, LATE_THRESHOLD_MAX)
    }

    /// The time after which a read is sent to another replica, and its bundle is split. Both add work, so with a fixed
    /// time a busy cluster would make ever more of its reads late.
    pub(super) fn read_threshold(&self, config: &CoordinatorConfig) -> Micros {
        // A dependency may need two rounds of a distant coordinator, and the reader may be distant too.
        let distance = Micros(3 * self.distances().farthest().0);
        self.times_median(READ_FACTOR, config.slow_read, config.rpc_timeout) + distance
    }

    /// If the bounds contradict each other, `least` holds.
    #[inline]
    fn times_median(&self, factor: u64, least: Micros, most: Micros) -> Micros {
        let quick_count = self.voters.iter().filter(|voter| voter.average.0 * factor <= least.0).count();
        if quick_count * 2 >= self.voters.len() {
            return least;
        }
        let mut averages: SmallVec<u64, 8> = self.voters.iter().map(|voter| voter.average.0).collect();
        averages.sort_unstable();
        let usual = averages[(averages.len() - 1) / 2];
        Micros(usual * factor).clamp(least, most.max(least))
    }

    /// Marks nodes that did not reply in time as late.
    pub(super) fn missed(&mut self, silent: &NodeSet) {
        self.nodes = self.nodes.union(silent);
    }

    pub(super) fn note_unanswered(&mut self, silent: &NodeSet) {
        self.unanswered = self.unanswered.union(silent);
    }

    #[inline]
    pub(super) fn note_reply(&mut self, from: NodeId) {
        if !self.unanswered.is_empty() {
            self.unanswered.remove(from);
        }
    }

    /// The nodes whose replies this one does not get. Behind a cut link a node has not failed, because most of its peers
    /// reach it. The failure detector's verdicts are only advice, so the coordinator's own experience counts too.
    pub(super) fn missing(&self) -> NodeSet {
        self.suspicions.failed.union(&self.suspicions.unreachable).union(&self.unanswered)
    }

    pub(super) fn suspect(&mut self, suspicions: Arc<Suspicions>) {
        self.nodes = self.nodes.without(&self.suspicions.slow_voters).union(&suspicions.slow_voters);
        self.suspicions = suspicions;
    }

    pub(super) fn suspicions(&self) -> &Suspicions {
        &self.suspicions
    }

    pub(super) fn distances(&self) -> &Distances {
        &self.suspicions.distances
    }

    /// How long the votes of `node` take, apart from its distance.
    pub(super) fn latency(&self, node: NodeId) -> Micros {
        self.voters.iter().find(|voter| voter.node == node).map_or(Micros(0), |voter| voter.average)
    }

    /// The nodes whose votes a fast path in `groups` does not wait for: the late ones, and those that are farther away
    /// than the two rounds of the medium path.
    pub(super) fn not_awaited(&self, groups: &[VotingGroup]) -> NodeSet {
        let distances = self.distances();
        if distances.is_empty() {
            return self.nodes.clone();
        }
        let round = |group: &VotingGroup| distances.to_nearest(&group.nodes.without(&self.nodes), group.slow_quorum());
        let round = groups.iter().map(round).max().unwrap_or_default();
        self.nodes.union(&distances.beyond(round + round))
    }

    pub(super) fn nodes(&self) -> &NodeSet {
        &self.nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::EphemeralReadDeps;
    use protocol::{Ballot, Deps, Epoch, Hlc, TxnId, TxnShape};

    const LEAST: Micros = Micros::from_millis(50);

    /// Returns the tracker and the late nodes after many rounds with the given per-node latencies in milliseconds.
    fn after(took: [u64; 3]) -> (Laggards, Vec<u32>) {
        let (mut laggards, hlc) = (Laggards::default(), NodeClock::new(NodeId(1), Epoch(1), Hlc(0)));
        for round in 10..100 {
            for (node, took) in (1..).zip(took) {
                let now = Now { mono: Micros(round * 1_000_000), wall: Micros(round * 1_000_000) };
                let began = Hlc(now.wall.0 - took * 1000);
                let txn_id = TxnId::new(Epoch(1), began, NodeId(1), TxnShape::default());
                let verb =
                    ReplyVerb::EphemeralReadDeps(EphemeralReadDeps { deps: Deps::NONE, data: None, gc_before: None });
                laggards.heard((now, &hlc), NodeId(node), &Reply { txn_id, ballot: Ballot::ZERO, verb }, LEAST);
            }
        }
        let late = laggards.nodes().iter().map(|node| node.0).collect();
        (laggards, late)
    }

    #[test]
    fn node_is_late_above_twice_the_median_latency() {
        let (laggards, late) = after([2, 3, 60]);
        assert_eq!((laggards.late_threshold(LEAST), late), (LEAST, vec![3]));
        let (laggards, late) = after([70, 90, 120]);
        assert_eq!((laggards.late_threshold(LEAST), late), (Micros::from_millis(180), vec![]));
        let (laggards, late) = after([70, 90, 200]);
        assert_eq!((laggards.late_threshold(LEAST), late), (Micros::from_millis(180), vec![3]));
        assert_eq!(after([3000, 3000, 3000]).0.late_threshold(LEAST), LATE_THRESHOLD_MAX);
    }
}
