//! The shards that have lost their majority: names them, and gives them up at the operator's word.

use super::Agent;
use super::watch::named;
use crate::steps::fencing::{DOWN, having};
use crate::{Abandonment, Metadata, abandon};
use protocol::{Hlc, Hooks, NodeSet, Now, Placement, Range};
use std::fmt;

/// Some shards have no quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outage {
    /// Their replicas that no node reaches, or that cannot vote.
    pub down: NodeSet,
    /// The keyspaces that use them. A shard outlives its last keyspace until its transactions have finished.
    pub keyspaces: Vec<String>,
}

impl fmt::Display for Outage {
    /// Completes "... waits for", and says what ends the wait.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.keyspaces[..] {
            [] => write!(f, "a dropped keyspace, which has")?,
            [only] => write!(f, "keyspace {only}, which has")?,
            several => write!(f, "keyspaces {}, which have", several.join(", "))?,
        }
        let ids = Vec::from_iter(self.down.iter().map(|node| node.0.to_string())).join(" ");
        write!(
            f,
            " no majority without {}; start what is down, or, if it is gone for good, give up its data with \
             `accordd node abandon {ids}`",
            named(&self.down)
        )
    }
}

impl<H: Hooks> Agent<H> {
    /// `None` if every shard has a quorum, or if this node cannot tell because it reaches no majority.
    pub fn outage(&self, now: Now) -> Option<Outage> {
        let down = having(&self.obstacles(now), &DOWN, self.peers.timeout());
        if down.is_empty() || self.missing_from_quorum(&self.statuses(now)).is_some() {
            return None;
        }
        let mut outage = Outage { down: NodeSet::new(), keyspaces: Vec::new() };
        let mut groups = Vec::new();
        for shard in self.cluster.topology.shards() {
            let sets = shard.placements.iter().flat_map(Placement::deciding_sets);
            for set in sets.filter(|set| !set.has_quorum_without(&down)) {
                outage.down = outage.down.union(&down.iter().filter(|node| set.has_voter(*node)).collect());
                groups.push(shard.range.group);
            }
        }
        let affected = self.schema.keyspaces.values().filter(|of| groups.contains(&of.replication.group()));
        outage.keyspaces = affected.map(|keyspace| keyspace.name.clone()).collect();
        (!groups.is_empty()).then_some(outage)
    }

    /// What would be lost if `nodes` were abandoned, or why they cannot be.
    pub fn abandonment(&self, now: Now, nodes: &NodeSet) -> Result<Abandonment, String> {
        let loss = Abandonment::of(&self.cluster.metadata, &self.schema, nodes);
        self.abandon(now, nodes, &loss.ranges)?;
        Ok(loss)
    }

    /// The metadata after [`crate::Change::Abandon`].
    pub(crate) fn abandon(&self, now: Now, nodes: &NodeSet, confirmed: &[Range]) -> Result<Metadata, String> {
        let metadata = &self.cluster.metadata;
        let statuses = self.statuses(now);
        if !self.local.shares_links {
            return Err("nodes can be abandoned only at cluster version 7".to_owned());
        }
        if !self.peers.has_listened(now.mono) {
            return Err(format!("node {} has just started, and does not know yet who is down", self.config.node.0));
        }
        if let Some(quorum) = self.lost_quorum(now, &statuses) {
            return Err(format!("no change is possible without {quorum}"));
        }
        let up: NodeSet =
            nodes.iter().filter(|node| statuses.contains_key(node) || self.reach.cut_off.contains(*node)).collect();
        if !up.is_empty() {
            return Err(format!(
                "the cluster still reaches {}; remove a node that runs with `accordd node remove`",
                named(&up)
            ));
        }
        let is_clean = |status: &crate::Status| status.epoch == metadata.epoch() && status.is_able && status.is_clean;
        let clean = statuses.iter().filter(|(_, status)| is_clean(status)).map(|(node, _)| *node).collect();
        let (_, period) = self.config.sync_point;
        let next = abandon::apply(metadata, nodes, &clean, Hlc(now.wall.0 - now.wall.0 % period.0.max(1)))?;
        if !next.map.losses[metadata.map.losses.len()..].iter().all(|loss| confirmed.contains(&loss.range)) {
            return Err("the shards have changed since the loss was confirmed; run the command again".to_owned());
        }
        Ok(next)
    }
}
