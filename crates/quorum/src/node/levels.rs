//! Applies consistency levels to data centres.
//!
//! Only a keyspace with NetworkTopologyStrategy has replicas per data centre. In any other, and in a replica set without
//! a node of the coordinator's data centre, a local level counts all replicas.

use super::Failure;
use super::context::Context;
use super::coordinator::ReplicaOrder;
use protocol::{NodeId, NodeSet};
use quorum_protocol::Consistency;
use quorum_protocol::hardened::Mutant;
use smallvec::SmallVec;

/// Sets of replicas, each with the number of them that must answer.
pub(super) type Demands = SmallVec<(NodeSet, usize), 1>;

fn common(one: &NodeSet, other: &NodeSet) -> NodeSet {
    one.iter().filter(|node| other.contains(*node)).collect()
}

impl Context {
    fn own_data_centre(&self) -> Option<&NodeSet> {
        self.data_centres.iter().find(|members| members.contains(self.config.id))
    }

    /// Whether `node` is in this node's data centre.
    pub(super) fn is_near(&self, node: NodeId) -> bool {
        self.own_data_centre().is_none_or(|members| members.contains(node))
    }

    fn counts_data_centres(&self, group: u8) -> bool {
        self.data_centres.len() > 1 && self.groups_per_data_centre.contains(&group)
    }

    /// Those of the `replicas` that the local levels count; `None` if they count all.
    pub(super) fn local_replicas(&self, group: u8, replicas: &NodeSet) -> Option<NodeSet> {
        if !self.counts_data_centres(group) {
            return None;
        }
        let local = common(replicas, self.own_data_centre()?);
        (!local.is_empty()).then_some(local)
    }

    /// What `level` requires of one replica set. The sets of the result are disjoint.
    pub(super) fn demands(
        &self,
        group: u8,
        replicas: &NodeSet,
        level: Consistency,
        is_write: bool,
    ) -> Result<Demands, Failure> {
        let required = |nodes: &NodeSet| level.required(nodes.len(), is_write).map_err(Failure::Invalid);
        if level.is_local()
            && let Some(local) = self.local_replicas(group, replicas)
        {
            let counted = if self.crypto.has(Mutant::RemoteReplicaCounts) { replicas } else { &local };
            return Ok([(counted.clone(), required(&local)?)].into());
        }
        let mut demands = Demands::new();
        if level == Consistency::EACH_QUORUM && self.counts_data_centres(group) {
            for nodes in self.data_centres.iter().map(|members| common(replicas, members)) {
                if !nodes.is_empty() {
                    let needed = required(&nodes)?;
                    demands.push((nodes, needed));
                }
            }
        }
        if demands.is_empty() {
            demands.push((replicas.clone(), required(replicas)?));
        }
        Ok(demands)
    }

    /// The demands of a read. Fails if one has too few connected replicas.
    pub(super) fn read_demands(&self, group: u8, replicas: &NodeSet, level: Consistency) -> Result<Demands, Failure> {
        let demands = self.demands(group, replicas, level, false)?;
        for (nodes, required) in &demands {
            let alive = nodes.iter().filter(|node| self.is_live(*node)).count();
            if alive < *required {
                return Err(Failure::Unavailable { required: *required, alive });
            }
        }
        Ok(demands)
    }
}

/// How a read counts its answers.
///
/// With several demands, no set counts for more than its own number. The sum is then reached only if each number is.
#[derive(Debug, Default)]
pub(super) struct Counting {
    /// Empty if there is only one demand.
    quotas: Vec<(NodeSet, usize)>,
    /// The read's level, if it is a majority of each or of the local data centre.
    per_data_centre: Option<Consistency>,
}

impl Counting {
    pub(super) fn new(level: Consistency, demands: Demands) -> Self {
        let is_per_data_centre = matches!(level, Consistency::LOCAL_QUORUM | Consistency::EACH_QUORUM);
        let quotas = if demands.len() > 1 { demands.into_vec() } else { Vec::new() };
        Self { quotas, per_data_centre: is_per_data_centre.then_some(level) }
    }

    /// The level at which a monotonic read stores its result, so that later reads of its kind find it.
    pub(super) fn majority(&self) -> Consistency {
        self.per_data_centre.unwrap_or(Consistency::QUORUM)
    }

    /// Whether the answer of `node` counts after those of the `counted` replicas.
    pub(super) fn admits(&self, node: NodeId, counted: impl Iterator<Item = NodeId>) -> bool {
        let quota = self.quotas.iter().find(|(nodes, _)| nodes.contains(node));
        quota.is_none_or(|(nodes, quota)| counted.filter(|other| nodes.contains(*other)).count() < *quota)
    }

    /// Keeps only the first replicas of each set, as many as count.
    pub(super) fn drop_surplus(&self, replicas: &mut ReplicaOrder) {
        if self.quotas.is_empty() {
            return;
        }
        for node in std::mem::take(replicas) {
            if self.admits(node, replicas.iter().copied()) {
                replicas.push(node);
            }
        }
    }
}
