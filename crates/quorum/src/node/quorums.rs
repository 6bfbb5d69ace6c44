//! Which replicas must acknowledge a write.
//!
//! While a shard of a quorum table moves, some coordinators read its old replicas and others its new ones. A write
//! therefore needs its consistency level in each of the shard's replica sets, and so meets the reads of all of them.
//! Learners get the write but do not count. They merge again after their promotion.

use super::Failure;
use super::context::Context;
use super::levels::Demands;
use protocol::{Epoch, Key, NodeSet, Placement};
use quorum_protocol::Consistency;
use quorum_protocol::hardened::Mutant;

pub(super) struct Quorums {
    /// The nodes that get the write.
    pub(super) replicas: NodeSet,
    /// Sets of those, each with the number of acknowledgements that it must give.
    sets: Demands,
    /// For a quorum table: the level, and the last change of the shards that the sets reflect.
    basis: Option<(Consistency, Epoch)>,
    /// How many of the first sets are the majorities that a commit needs besides its level.
    majorities: usize,
}

/// A replica set that has too few of some nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortfall {
    pub(super) required: usize,
    pub(super) found: usize,
}

impl Quorums {
    /// `needed` of the `replicas` besides those in `avoid`.
    pub(super) fn among(replicas: NodeSet, needed: usize, avoid: &NodeSet) -> Self {
        Self { sets: [(replicas.without(avoid), needed)].into(), replicas, basis: None, majorities: 0 }
    }

    pub(super) fn all(replicas: NodeSet) -> Self {
        Self { sets: [(replicas.clone(), replicas.len())].into(), replicas, basis: None, majorities: 0 }
    }

    /// For a write to a quorum table.
    pub(super) fn of_write(context: &Context, key: &Key, level: Consistency) -> Result<Self, Failure> {
        let topology = &context.config.topology;
        let demands = |nodes: &NodeSet| context.demands(key.routing.group, nodes, level, true);
        let Some(shard) = topology.shard_of(key.routing) else {
            let required = level.required(0, true).map_err(Failure::Invalid)?.max(1);
            return Err(Failure::Unavailable { required, alive: 0 });
        };
        let replicas = shard.holders();
        let mut sets = demands(shard.nodes())?;
        for set in shard.placements.iter().flat_map(Placement::deciding_sets) {
            if set.nodes != *shard.nodes() && !context.crypto.has(Mutant::WriteIgnoresMove) {
                for (nodes, required) in demands(&set.nodes)? {
                    // A level such as TWO may exceed the size of a set that the client's keyspace does not have.
                    let holders: NodeSet = nodes.iter().filter(|node| replicas.contains(*node)).collect();
                    let needed = required.min(holders.len());
                    sets.push((holders, needed));
                }
            }
        }
        Ok(Self { replicas, sets, basis: Some((level, topology.reshaped())), majorities: 0 })
    }

    /// For a conditional write. Later statements with IF, backups and a change of the table's mode rely on its majority.
    pub(super) fn of_commit(context: &Context, key: &Key, level: Consistency) -> Result<Self, Failure> {
        let mut quorums = Self::of_write(context, key, level)?;
        if !context.crypto.has(Mutant::CommitBelowMajority) {
            let majorities = Self::of_write(context, key, Consistency::QUORUM)?.sets;
            quorums.majorities = majorities.len();
            quorums.sets.splice(..0, majorities);
        }
        Ok(quorums)
    }

    /// Fails if too few of the replicas are connected.
    pub(super) fn check_available(&self, context: &Context) -> Result<(), Failure> {
        let alive = self.replicas.iter().filter(|node| context.is_live(*node)).collect();
        match self.shortfall(&alive) {
            Some(Shortfall { required, found }) => Err(Failure::Unavailable { required, alive: found }),
            None => Ok(()),
        }
    }

    /// Whether it is a commit, and the acknowledgements of `nodes` suffice for its majorities.
    pub(super) fn has_majorities(&self, nodes: &NodeSet) -> bool {
        self.majorities > 0 && self.sets[..self.majorities].iter().all(|(set, needed)| set.count_in(nodes) >= *needed)
    }

    /// The replicas that lack a write, in each set of three or more where only one has `stored` it. The majority that a
    /// backup reads may consist of them. With fewer replicas it reads all.
    pub(super) fn beside_sole_copy(&self, stored: &NodeSet) -> NodeSet {
        let thin = self.sets.iter().filter(|(set, _)| set.len() > 2 && set.count_in(stored) < 2);
        thin.flat_map(|(set, _)| set.iter()).filter(|node| !stored.contains(*node)).collect()
    }

    /// The quorums of the same write, if the shards have changed since it began.
    pub(super) fn renewed(&self, context: &Context, key: &Key) -> Option<Self> {
        let (level, reshaped) = self.basis?;
        if reshaped == context.config.topology.reshaped() {
            return None;
        }
        let renew = if self.majorities > 0 { Self::of_commit } else { Self::of_write };
        renew(context, key, level).ok()
    }

    /// `None` if the acknowledgements of `nodes` suffice.
    pub(super) fn shortfall(&self, nodes: &NodeSet) -> Option<Shortfall> {
        let mut counts =
            self.sets.iter().map(|(set, required)| Shortfall { required: *required, found: set.count_in(nodes) });
        counts.find(|count| count.found < count.required)
    }
}
