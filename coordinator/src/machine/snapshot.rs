//! A read-only status snapshot of the coordinator, for monitoring.

use super::{Coordinator, Phase};
use protocol::{Ballot, Micros, NodeId, TxnId};
use std::collections::BTreeMap;

/// A snapshot of one node's coordinations.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CoordinatorSnapshot {
    /// Number of active coordinations.
    pub count: usize,
    /// Number of coordinations with a waiting client.
    pub live_count: usize,
    /// Number of transactions in the admission queues. They are not included in `count`.
    pub waiting_count: usize,
    /// Number of running or queued progress checks, recoveries and invalidations.
    pub recovering_count: usize,
    /// The active coordinations in id order, up to the requested limit.
    pub active: Vec<ActiveCoordination>,
    /// For each replica, the number of its votes since the start, and the sum of their latencies.
    pub votes: BTreeMap<NodeId, (u64, Micros)>,
}

impl CoordinatorSnapshot {
    /// Combines the snapshots of two coordinators of a node, listing at most `most` coordinations.
    pub fn join(mut self, other: Self, most: usize) -> Self {
        self.active.extend(other.active);
        self.active.sort_unstable_by_key(|one| one.txn_id);
        self.active.truncate(most);
        for (node, (count, total)) in other.votes {
            let sum = self.votes.entry(node).or_default();
            *sum = (sum.0 + count, sum.1 + total);
        }
        Self {
            votes: self.votes,
            count: self.count + other.count,
            live_count: self.live_count + other.live_count,
            waiting_count: self.waiting_count + other.waiting_count,
            recovering_count: self.recovering_count + other.recovering_count,
            active: self.active,
        }
    }
}

/// A snapshot of one active coordination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActiveCoordination {
    /// The transaction being coordinated.
    pub txn_id: TxnId,
    /// The ballot. It is zero for the original coordinator.
    pub ballot: Ballot,
    /// The name of the current phase.
    pub phase: &'static str,
    /// Whether a client is waiting for the outcome.
    pub has_client: bool,
    /// Number of the transaction's keys known to this node.
    pub key_count: usize,
}

impl<H> Coordinator<H> {
    /// Takes a snapshot that lists at most `most` coordinations.
    pub fn snapshot(&self, most: usize) -> CoordinatorSnapshot {
        let shown = self.coordinations.iter().map(|(txn_id, coordination)| {
            let phase = coordination.phase.name();
            let subject = &coordination.subject;
            let has_client = subject.client.is_some();
            let key_count = subject.scope.keys().len();
            ActiveCoordination { txn_id: *txn_id, ballot: subject.ballot, phase, has_client, key_count }
        });
        let mut active: Vec<ActiveCoordination> = shown.collect();
        active.sort_unstable_by_key(|one| one.txn_id);
        active.truncate(most);
        let is_taken_over = |phase: &Phase| {
            use Phase::{Await, Inquire, Invalidate, Recover};
            matches!(phase, Inquire(_) | Recover(_) | Await(_) | Invalidate(_))
        };
        CoordinatorSnapshot {
            count: self.coordinations.len(),
            live_count: self.live_count,
            waiting_count: self.queues.len(),
            recovering_count: self.coordinations.values().filter(|one| is_taken_over(&one.phase)).count()
                + self.progress_checks.waiting_count(),
            active,
            votes: self.laggards.votes().collect(),
        }
    }
}

impl Phase {
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::PreAccept(_) => "pre-accept",
            Self::Read(_) | Self::NearRead(_) => "read",
            Self::Propose(_) => "accept",
            Self::Stabilise(_) => "commit",
            Self::Execute(_) => "execute",
            Self::Compute(_) => "compute",
            Self::Persist(_) => "apply",
            Self::NotAccept(_) => "give up",
            Self::Recover(_) => "recover",
            Self::Await(_) => "await conflicts",
            Self::Invalidate(_) => "invalidate",
            Self::Inquire(_) => "ask around",
            Self::List(_) => "list keys",
            Self::Range(_) => "read range",
            Self::SyncPoint(_) => "settle",
            Self::Locate(_) => "find by id",
        }
    }
}
