//! Decides which replication groups are listed, and moves them towards the definitions of their keyspaces.
//!
//! A group stays on the ring for as long as that fits its keyspaces, so that its rows need not move.

use super::Draft;
use cql_txn::{Ddl, Layout, Replication, Schema};
use protocol::{ClusterVersion, NodeSet, Range, Topology};
use quorum_protocol::hardened::Moving;
use quorum_protocol::hardened::placement::{Listed, Ring, Sites, merged, replica_sets, wanted_by};
use quorum_protocol::hardened::policy::Body;
use std::collections::BTreeSet;
use std::collections::btree_map::Entry;

fn needs_version_6(what: &str) -> String {
    let floor = ClusterVersion::FLOOR as u8;
    format!("{what} needs cluster version {floor} on all but f members; {}", ClusterVersion::HOW_TO_RAISE)
}

/// The ranges of a group as they are.
fn as_list(topology: &Topology, group: u8) -> Vec<Listed> {
    let shards = topology.shards_in(Range::whole(group)).map(|(_, shard)| shard);
    merged(
        shards.map(|of| Listed { end: of.range.end, nodes: of.nodes().clone(), before: of.nodes().clone() }).collect(),
    )
}

/// The keyspace whose definition a group follows, with that definition. Keyspaces share a group if they were created on
/// the ring with the same factor.
fn leader<'k>(schema: &'k Schema, group: u8, ring: &Ring<'_>) -> Result<(&'k str, &'k Replication), String> {
    let all = schema.keyspaces.values().map(|keyspace| (&*keyspace.name, &keyspace.replication));
    let sharing = Vec::from_iter(all.filter(|(_, replication)| replication.group() == group));
    let rank = |(_, replication): &&(&str, &Replication)| (!ring.knows(replication), wanted_by(replication).is_empty());
    let (name, replication) = *sharing.iter().min_by_key(rank).expect("a group has a keyspace");
    match sharing.iter().find(|(_, other)| ring.knows(other) && wanted_by(other) != wanted_by(replication)) {
        None => Ok((name, replication)),
        Some((other, _)) => Err(format!(
            "keyspaces {name} and {other} share their replicas, but name other data centres; give both the same \
             replication with ALTER KEYSPACE, or copy the rows of one into a new keyspace"
        )),
    }
}

impl Draft {
    /// Takes the sites of some nodes, and whether the members have attested that they can follow a placement.
    #[must_use]
    pub fn with_sites(mut self, sites: Sites, may_place: bool) -> Self {
        self.sites.extend(sites);
        self.may_place |= may_place;
        self
    }

    /// The members that stay, with their sites.
    pub fn ring(&self) -> Ring<'_> {
        self.body.ring(&self.sites)
    }

    pub(super) fn signed_sites(&self) -> Sites {
        if !self.may_place || (self.ring().is_uniform() && self.body.placement.groups.is_empty()) {
            return Sites::new();
        }
        let of_members = self.sites.iter().filter(|(node, _)| self.body.members.contains_key(node));
        of_members.map(|(node, site)| (*node, site.clone())).collect()
    }

    /// `ddl`, changed so that a new keyspace gets a group of its own if the ring does not suit it.
    pub(super) fn with_group(&self, ddl: &Ddl, warnings: &mut Vec<String>) -> Result<Ddl, String> {
        let mut ddl = ddl.clone();
        let is_creation = matches!(ddl, Ddl::CreateKeyspace { .. });
        let Some((name, replication)) = ddl.replication_mut() else { return Ok(ddl) };
        let ring = self.ring();
        let check =
            |replication: &Replication| ring.place(replication).map_err(|why| format!("keyspace {name}: {why}"));
        match self.schema.keyspaces.get(name) {
            Some(old) if is_creation || old.replication.options == replication.options => return Ok(ddl),
            Some(_) if !self.may_place => return Err(needs_version_6("a change of the replication")),
            Some(_) => {
                check(replication)?;
                return Ok(ddl);
            }
            None if !is_creation => return Ok(ddl),
            None => {}
        }
        let wanted = wanted_by(replication);
        let data_centres = ring.data_centres();
        let is_misnamed = wanted.len() == 1 && data_centres.len() <= 1 && !ring.knows(replication);
        if let Some(only) = data_centres.first().filter(|_| is_misnamed) {
            warnings.push(format!("keyspace {name} names an unknown data centre; its rows are stored in {only:?}"));
        } else if wanted.is_empty() && replication.is_per_data_centre() && data_centres.len() > 1 {
            let factor = replication.factor;
            warnings
                .push(format!("keyspace {name} has {factor} replicas in all, on any members; name its data centres"));
        } else if !wanted.is_empty() && !is_misnamed {
            check(replication)?;
        }
        let follows_sites = !wanted.is_empty() && !is_misnamed && !ring.is_uniform();
        if !self.may_place && wanted.len() > 1 {
            return Err(needs_version_6("replication in several data centres"));
        }
        let is_listed =
            self.body.placement.groups.contains_key(&replication.factor) || (follows_sites && self.may_place);
        replication.layout = is_listed.then(Layout::default);
        Ok(ddl)
    }

    /// Lists the groups of the new keyspaces in `next`, and drops the lists that no keyspace uses.
    pub(super) fn list_groups_of(&mut self, next: &Schema) -> Result<(), String> {
        let mut groups = self.body.placement.groups.clone();
        groups.retain(|group, _| next.keyspaces.values().any(|keyspace| keyspace.replication.group() == *group));
        for keyspace in next.keyspaces.values().filter(|keyspace| keyspace.replication.layout.is_some()) {
            let group = keyspace.replication.group();
            if let Entry::Vacant(unlisted) = groups.entry(group) {
                let list = self.ring().place(&keyspace.replication);
                unlisted.insert(list.map_err(|why| format!("keyspace {}: {why}", keyspace.name))?);
            }
        }
        self.body.placement.groups = groups;
        Ok(())
    }

    /// Lists the groups whose ring has fitted a keyspace `before` the move, and would not afterwards.
    pub(super) fn list_groups_that_would_stray(&mut self, before: &Body) {
        let (Some(old), Some(new)) = (before.topology(), self.body.topology()) else { return };
        let mut straying = BTreeSet::new();
        for keyspace in self.schema.keyspaces.values() {
            let replication = &keyspace.replication;
            let group = replication.group();
            let has_fitted = before.ring(&self.sites).fits(replication, replica_sets(&old, group));
            if self.may_place && has_fitted && !self.ring().fits(replication, replica_sets(&new, group)) {
                straying.insert(group);
            }
        }
        for group in straying {
            self.body.placement.groups.entry(group).or_insert_with(|| as_list(&old, group));
        }
    }

    /// Takes each listed group one step towards its definition. Returns whether any partition gets a new replica.
    pub(super) fn step_lists(&mut self) -> Result<bool, String> {
        let ring = self.body.ring(&self.sites);
        let revoked: NodeSet =
            self.body.members.iter().filter(|(_, of)| of.until == 0).map(|(node, _)| *node).collect();
        let mut has_changed = false;
        for (group, list) in &mut self.body.placement.groups {
            let (name, replication) = leader(&self.schema, *group, &ring)?;
            *list = ring.step(replication, list, &revoked).map_err(|why| {
                format!("keyspace {name}: {why}; move it onto a further node first, or change it with ALTER KEYSPACE")
            })?;
            has_changed |= list.iter().any(|listed| listed.nodes != listed.before);
        }
        Ok(has_changed)
    }

    pub(super) fn end_step(&mut self) {
        for list in self.body.placement.groups.values_mut() {
            let ended = list.drain(..).map(|listed| Listed { before: listed.nodes.clone(), ..listed });
            *list = merged(ended.collect());
        }
    }

    /// Makes a keyspace follow its definition from now on. [`Self::begin_step`] then moves its rows.
    pub fn follow_definition(&mut self, keyspace: &str) -> Result<(), String> {
        self.check_no_move()?;
        let found = self.schema.keyspaces.get(keyspace);
        let group = found.ok_or_else(|| format!("there is no hardened keyspace {keyspace:?}"))?.replication.group();
        let topology = self.body.topology().expect("a signed policy has a topology");
        if !self.ring().misplaced(&self.schema, &topology).contains(&keyspace) {
            return Ok(());
        }
        if !self.may_place {
            return Err(needs_version_6("moving a keyspace"));
        }
        self.body.placement.groups.entry(group).or_insert_with(|| as_list(&topology, group));
        self.change(None, |_| {})
    }

    /// Begins a move among the same members, if a listed group differs from its definition. Returns whether one does.
    pub fn begin_step(&mut self) -> Result<bool, String> {
        self.check_no_move()?;
        if !self.step_lists()? {
            return Ok(false);
        }
        self.body.moving = Some(Moving { since: self.body.epoch, joining: None, leaving: None });
        self.change(None, |_| {}).map(|()| true)
    }

    /// Computes each list again, for a restore. If the members lack its data centres, any members take its rows.
    pub(super) fn place_on_new_members(&mut self) -> Result<(), String> {
        if !self.may_place && !self.body.placement.groups.is_empty() {
            return Err(needs_version_6("a keyspace that follows data centres"));
        }
        let ring = self.body.ring(&self.sites);
        for (group, list) in &mut self.body.placement.groups {
            let anywhere = Replication { factor: list[0].nodes.len() as u8, ..Replication::default() };
            let defined = leader(&self.schema, *group, &ring).and_then(|(_, replication)| ring.place(replication));
            *list = defined.or_else(|_| ring.place(&anywhere))?;
        }
        Ok(())
    }
}
