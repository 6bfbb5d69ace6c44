//! What an observer of the whole cluster knows of one member. `accordd status` and the console both judge by it.

use super::verdict::{Condition, Dependence, TAKES_NO_WRITES, not_normal};
use serde::{Deserialize, Serialize};

/// One member's report. The default is a member that has not answered.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Observed {
    /// Its id.
    pub id: u32,
    /// Whether it has answered.
    pub up: bool,
    /// Whether it is ready for clients.
    pub ready: bool,
    /// Why it is down or not ready.
    pub reason: Option<String>,
    /// The name of each condition that it reports, which a newer node may have added, and the node concerned.
    pub problems: Vec<(String, Option<u32>)>,
    /// The replication factors of the users' keyspaces.
    pub factors: Vec<usize>,
    /// The nodes that it needs for a quorum.
    pub critical: Vec<u32>,
    /// The sites that it needs for a quorum.
    pub dependences: Vec<Dependence>,
}

impl Observed {
    /// Whether the node counts towards quorums. A fenced node does not, until it has streamed its rows again.
    pub fn votes(&self) -> bool {
        let is_fenced = ["fencing", "fenced", "rejoining"].iter().any(|state| self.reason == Some(not_normal(state)));
        let is_hung =
            self.has(Condition::CannotServe) || self.subjects(Condition::NodeHung).any(|node| node == Some(self.id));
        self.up && !is_fenced && !is_hung && !self.has(Condition::NotAdmitted)
    }

    /// Whether the node is short of space.
    pub fn refuses_writes(&self) -> bool {
        self.reason.as_ref().is_some_and(|reason| reason.starts_with(TAKES_NO_WRITES))
    }

    pub(super) fn has(&self, condition: Condition) -> bool {
        self.subjects(condition).next().is_some()
    }

    /// For each report of `condition`, the node that it is about, or `None` for the whole cluster.
    pub(super) fn subjects(&self, condition: Condition) -> impl Iterator<Item = Option<u32>> {
        self.problems.iter().filter(move |(name, _)| name == condition.name()).map(|(_, node)| *node)
    }
}
