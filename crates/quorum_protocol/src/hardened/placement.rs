//! The sites of the members, and the replicas of the keyspaces that follow them.
//!
//! A replication group is either on the ring of the members' tokens, or *listed*: the policy names the replicas of each of
//! its ranges. Only the administrator computes a list, so nodes and clients need not agree on any strategy. A move takes
//! each range one replica closer to its target, which is as much as a new replica can safely take over.

use super::policy::{faults_tolerated, quorum_size};
use cql_txn::{Replication, Schema};
use protocol::{Bytes, Epoch, NodeId, NodeSet, Range, Replicas, Shard, Token, Topology, invariant};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Where a member is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Site {
    /// Its data centre.
    pub data_centre: String,
    /// Its rack within the data centre.
    pub rack: String,
}

/// The sites of the members.
pub type Sites = BTreeMap<NodeId, Site>;

/// The replicas of the tokens from the end of the previous entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listed {
    /// The last token.
    pub end: Token,
    /// The replicas.
    pub nodes: NodeSet,
    /// The replicas before the move in progress. Otherwise the same as `nodes`.
    pub before: NodeSet,
}

/// Where the rows of the hardened tables are, if the ring does not tell.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Placement {
    /// Empty if all members have the same site and no group is listed.
    pub sites: Sites,
    /// The ranges of each listed group, in the order of their tokens.
    pub groups: BTreeMap<u8, Vec<Listed>>,
    /// The keys that were replaced, and those of revoked members that have left. After a restore, no node would know them.
    pub retired_keys: Vec<Bytes>,
}

impl Placement {
    /// Whether a release without this part reads the whole policy.
    pub fn is_empty(&self) -> bool {
        self.sites.is_empty() && self.groups.is_empty() && self.retired_keys.is_empty()
    }

    /// `ring` with the shards of the listed groups in place of its own. `None` if a list does not cover all tokens.
    pub(super) fn apply_to(&self, ring: Topology, is_moving: bool) -> Option<Topology> {
        if self.groups.is_empty() {
            return Some(ring);
        }
        let mut map = ring.map().clone();
        map.shards.retain(|shard| !self.groups.contains_key(&shard.range.group));
        for (group, list) in &self.groups {
            let mut start = None;
            for Listed { end, nodes, before } in list {
                let mut shard = Shard::new(Range { group: *group, start, end: *end }, Replicas::of(before.clone()));
                if is_moving {
                    shard.placements.push(protocol::Placement::new(Epoch(1), Replicas::of(nodes.clone())));
                }
                map.shards.push(shard);
                start = Some(*end);
            }
            if start != Some(Token(i64::MAX)) {
                return None;
            }
        }
        map.shards.sort_by_key(|shard| shard.range);
        Topology::new(map).ok()
    }
}

/// How many replicas a keyspace wants in each data centre. Empty if any members will do.
pub fn wanted_by(replication: &Replication) -> BTreeMap<&str, usize> {
    let named = replication.data_centres().filter(|(_, count)| *count > 0);
    let wanted: BTreeMap<&str, usize> = named.map(|(name, count)| (name, count.into())).collect();
    if wanted.values().sum::<usize>() == usize::from(replication.factor) { wanted } else { BTreeMap::new() }
}

/// The members that stay, with their sites.
#[derive(Debug)]
pub struct Ring<'s> {
    /// In the order of their tokens.
    members: Vec<(NodeId, Token)>,
    sites: &'s Sites,
}

impl<'s> Ring<'s> {
    /// A member without a site is in no data centre.
    pub fn new(members: impl Iterator<Item = (NodeId, Token)>, sites: &'s Sites) -> Self {
        let mut members = Vec::from_iter(members);
        members.sort_unstable_by_key(|(_, token)| *token);
        Self { members, sites }
    }

    fn site(&self, node: NodeId) -> Option<&'s Site> {
        self.sites.get(&node)
    }

    fn data_centre(&self, node: NodeId) -> Option<&'s str> {
        self.site(node).map(|site| &*site.data_centre)
    }

    /// The data centres that have members.
    pub fn data_centres(&self) -> BTreeSet<&'s str> {
        self.members.iter().filter_map(|(node, _)| self.data_centre(*node)).collect()
    }

    /// Whether all members are in one rack.
    pub fn is_uniform(&self) -> bool {
        BTreeSet::from_iter(self.members.iter().map(|(node, _)| self.site(*node))).len() <= 1
    }

    /// Whether some data centre of `replication` has a member. Earlier releases accepted any name.
    pub fn knows(&self, replication: &Replication) -> bool {
        let known = self.data_centres();
        wanted_by(replication).keys().any(|name| known.contains(name))
    }

    /// The next members from `token` on. Within a data centre, each replica is in one of the racks that have the fewest.
    fn replicas(&self, replication: &Replication, token: Token) -> Result<NodeSet, String> {
        let (before, after) = self.members.split_at(self.members.partition_point(|(_, of)| *of < token));
        let walk = || after.iter().chain(before).map(|(node, _)| *node);
        let wanted = wanted_by(replication);
        if wanted.is_empty() {
            let factor = replication.factor.into();
            let count = self.members.len();
            if count < factor {
                return Err(format!("it has {factor} replicas, but there are only {count} members"));
            }
            return Ok(walk().take(factor).collect());
        }
        let mut nodes = NodeSet::new();
        for (name, count) in wanted {
            for found in 0..count {
                let free = walk().filter(|node| self.data_centre(*node) == Some(name) && !nodes.contains(*node));
                let in_rack = |node: &NodeId| nodes.iter().filter(|of| self.site(*of) == self.site(*node)).count();
                let next = free.min_by_key(in_rack).ok_or_else(|| {
                    format!("it has {count} replicas in data centre {name:?}, which has {found} members")
                })?;
                nodes.insert(next);
            }
        }
        Ok(nodes)
    }

    /// Where the rows of a new keyspace go. The error completes "keyspace k: ".
    pub fn place(&self, replication: &Replication) -> Result<Vec<Listed>, String> {
        let mut list = Vec::new();
        for (range, _) in Range::arcs(0, &self.members) {
            let nodes = self.replicas(replication, range.end)?;
            list.push(Listed { end: range.end, before: nodes.clone(), nodes });
        }
        Ok(merged(list))
    }

    /// Replaces at most one replica of each range of `list`, and first any that is `unwanted`.
    pub fn step(&self, replication: &Replication, list: &[Listed], unwanted: &NodeSet) -> Result<Vec<Listed>, String> {
        let ends = list.iter().map(|of| of.end).chain(self.members.iter().map(|(_, token)| *token));
        let mut next = Vec::new();
        for end in BTreeSet::from_iter(ends) {
            let before = list[list.partition_point(|of| of.end < end)].nodes.clone();
            let target = self.replicas(replication, end)?;
            let mut nodes = before.clone();
            // A member that is leaving has only this step to hand over its rows.
            let urgency = |node: &NodeId| (self.members.iter().any(|(of, _)| of == node), !unwanted.contains(*node));
            if let Some(old) = before.without(&target).iter().min_by_key(urgency) {
                // The data centres keep their shares for as long as possible.
                let missing = target.without(&before);
                let new = missing.iter().min_by_key(|node| self.data_centre(*node) != self.data_centre(old));
                nodes.remove(old);
                nodes.insert(new.expect("the factor never changes"));
            }
            invariant!(nodes.without(&before).len() <= 1, "a move gives a partition at most one new replica");
            next.push(Listed { end, nodes, before });
        }
        Ok(merged(next))
    }

    /// The numbers of `nodes` in the racks of each data centre, sorted.
    fn spread(&self, nodes: &NodeSet) -> Vec<(Option<&'s str>, usize)> {
        let mut racks: BTreeMap<Option<&Site>, usize> = BTreeMap::new();
        for node in nodes.iter() {
            *racks.entry(self.site(node)).or_default() += 1;
        }
        let mut spread =
            Vec::from_iter(racks.into_iter().map(|(site, count)| (site.map(|of| &*of.data_centre), count)));
        spread.sort_unstable();
        spread
    }

    /// Whether each of `replica_sets` has the data centres of `replication`, and is spread over the racks as well as can be.
    pub fn fits<'n>(&self, replication: &Replication, mut replica_sets: impl Iterator<Item = &'n NodeSet>) -> bool {
        if wanted_by(replication).is_empty() {
            return true;
        }
        let Ok(best) = self.replicas(replication, Token(0)) else { return false };
        let best = self.spread(&best);
        replica_sets.all(|nodes| self.spread(nodes) == best)
    }

    /// The keyspaces of `schema` whose replicas in `topology` are not where their definitions say.
    pub fn misplaced<'k>(&self, schema: &'k Schema, topology: &Topology) -> Vec<&'k str> {
        let mut names = Vec::new();
        for keyspace in schema.keyspaces.values() {
            let replication = &keyspace.replication;
            // With one data centre, its name makes no difference.
            let is_meant = self.knows(replication) || self.data_centres().len() > 1;
            if is_meant && !self.fits(replication, replica_sets(topology, replication.group())) {
                names.push(&*keyspace.name);
            }
        }
        names
    }

    /// The losses that every partition of a keyspace survives.
    pub fn survival(&self, replication: &Replication, topology: &Topology) -> Survival {
        let mut in_data_centre = 0;
        let mut in_rack = 0;
        for nodes in replica_sets(topology, replication.group()) {
            for node in nodes.iter() {
                let neighbours = || nodes.iter().filter(|other| self.data_centre(*other) == self.data_centre(node));
                in_data_centre = in_data_centre.max(neighbours().count());
                in_rack = in_rack.max(neighbours().filter(|other| self.site(*other) == self.site(node)).count());
            }
        }
        let replicas = replication.factor.into();
        Survival { liars: faults_tolerated(replicas), spare: replicas - quorum_size(replicas), in_data_centre, in_rack }
    }
}

/// What a keyspace tolerates. A liar may also stay silent, so it counts as a loss.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Survival {
    /// With this many lying replicas of a partition no read is wrong, however many are lost.
    pub liars: usize,
    /// How many replicas a quorum does without.
    pub spare: usize,
    /// The most replicas of a partition in one data centre.
    pub in_data_centre: usize,
    /// The most in one rack.
    pub in_rack: usize,
}

impl Survival {
    /// The largest loss after which the keyspace stays available, if `liars` replicas lie too.
    pub fn largest_loss(&self, liars: usize) -> String {
        match self.spare.saturating_sub(liars) {
            0 => "no loss".to_owned(),
            spare if self.in_data_centre <= spare => "the loss of any data centre".to_owned(),
            spare if self.in_rack <= spare => "the loss of any rack".to_owned(),
            1 => "the loss of any node".to_owned(),
            spare => format!("the loss of any {spare} nodes"),
        }
    }
}

/// The replicas of each shard of a group.
pub fn replica_sets(topology: &Topology, group: u8) -> impl Iterator<Item = &NodeSet> {
    topology.shards_in(Range::whole(group)).map(|(_, shard)| shard.nodes())
}

/// Joins neighbouring ranges that have the same replicas.
pub fn merged(list: Vec<Listed>) -> Vec<Listed> {
    let mut merged: Vec<Listed> = Vec::new();
    for listed in list {
        match merged.last_mut() {
            Some(last) if last.nodes == listed.nodes && last.before == listed.before => last.end = listed.end,
            _ => merged.push(listed),
        }
    }
    merged
}
