//! Finds the data centres and racks whose loss would stop writes to a keyspace.

use super::exposition::{Kind, List};
use crate::health::critical_site::LOGINS;
use crate::health::verdict::{DATA_CENTRE, Dependence, Tolerance};
use crate::sites::sites_in;
use cluster::{Cluster, Register};
use cql_txn::Schema;
use protocol::quorum::slow_quorum;
use protocol::{NodeId, NodeSet, Topology};
use quorum::hardened::{Policy, quorum_size};
use std::collections::{BTreeMap, BTreeSet};

/// Nodes that may fail together: the kind, the name and the members.
type Site = (&'static str, String, NodeSet);

/// Leaves out a cluster's only data centre and a data centre's only rack, of which the operator needs no warning.
fn sites(cluster: &Cluster) -> Vec<Site> {
    let mut data_centres: BTreeMap<&str, BTreeMap<&str, NodeSet>> = BTreeMap::new();
    for (node, member) in cluster.metadata.nodes() {
        data_centres.entry(&member.site.data_centre).or_default().entry(&member.site.rack).or_default().insert(node);
    }
    let mut sites = Vec::new();
    for (data_centre, racks) in &data_centres {
        if data_centres.len() > 1 {
            sites.push((DATA_CENTRE, (*data_centre).to_owned(), racks.values().flat_map(NodeSet::iter).collect()));
        }
        if racks.len() > 1 {
            sites.extend(racks.iter().map(|(rack, nodes)| ("rack", format!("{data_centre}/{rack}"), nodes.clone())));
        }
    }
    sites
}

fn is_stopped(topology: &Topology, group: u8, quorum: fn(usize) -> usize, counts: impl Fn(NodeId) -> bool) -> bool {
    let mut tolerance = Tolerance::default();
    tolerance.add(topology, &[group], quorum, counts);
    tolerance.is_stopped
}

/// What a node stores.
#[derive(Clone, Copy)]
pub(super) struct Contents<'a> {
    pub(super) cluster: &'a Cluster,
    /// `None` on a node that serves only hardened tables.
    pub(super) schema: Option<&'a Schema>,
    pub(super) policy: Option<&'a Policy>,
}

/// The keyspaces that have a quorum without the `unable` nodes, and none without the `lost` ones too.
fn stopped_keyspaces(contents: Contents<'_>, unable: &NodeSet, lost: &NodeSet) -> BTreeSet<String> {
    let Contents { cluster, schema, policy } = contents;
    let both = unable.union(lost);
    let would_stop = |topology: &Topology, group, quorum| {
        is_stopped(topology, group, quorum, |node| !both.contains(node))
            && !is_stopped(topology, group, quorum, |node| !unable.contains(node))
    };
    let mut stopped = BTreeSet::new();
    if let Some(policy) = policy {
        for (keyspace, table) in policy.definitions().tables() {
            if would_stop(policy.topology(), keyspace.group_of(table), quorum_size) {
                stopped.insert(keyspace.name.clone());
            }
        }
    }
    let Some(schema) = schema else { return stopped };
    let mut by_group = BTreeMap::new();
    for keyspace in schema.keyspaces.values() {
        let group = keyspace.replication.group();
        if *by_group.entry(group).or_insert_with(|| would_stop(&cluster.topology, group, slow_quorum)) {
            stopped.insert(keyspace.name.clone());
        }
    }
    let groups = cluster.topology.voting_groups(cluster.epoch(), &[Register::Schema.key(cluster.metadata.group)]);
    let has_quorum = |without: &NodeSet| groups.iter().all(|of| of.nodes.without(without).len() >= of.slow_quorum());
    if has_quorum(unable) && !has_quorum(&both) {
        stopped.insert(LOGINS.to_owned());
    }
    stopped
}

/// The sites whose loss, on top of the `unable` nodes, would stop writes.
pub(super) fn dependences(contents: Contents<'_>, unable: &NodeSet) -> Vec<Dependence> {
    let mut found = Vec::new();
    for (kind, name, nodes) in sites(contents.cluster) {
        for keyspace in stopped_keyspaces(contents, unable, &nodes) {
            found.push((kind.to_owned(), name.clone(), keyspace));
        }
    }
    found
}

pub(super) fn add_sites(list: &mut List, contents: Contents<'_>, unable: &NodeSet) {
    let count = sites(contents.cluster).len() as u64;
    list.gauge("accordd_sites", count, "data centres and racks that could be lost singly");
    for (kind, name, keyspace) in dependences(contents, unable) {
        let help = "1 for each site whose loss would stop writes to a keyspace; system_auth stands for logins and DDL";
        let labels: [(_, &dyn std::fmt::Display); 3] = [("keyspace", &keyspace), ("kind", &kind), ("site", &name)];
        list.add(Kind::Gauge, "accordd_critical_site", &labels, 1, help);
    }
    for keyspace in contents.schema.iter().flat_map(|schema| schema.keyspaces.values()) {
        let mut named = keyspace.replication.data_centres().filter(|(_, factor)| *factor > 0);
        let has_node = |name| contents.cluster.metadata.nodes().any(|(_, member)| member.site.data_centre == name);
        if named.any(|(name, _)| !has_node(name)) {
            let help = "1 for each keyspace that asks for replicas in a data centre without nodes";
            list.add(Kind::Gauge, "accordd_missing_data_centre", &[("keyspace", &keyspace.name)], 1, help);
        }
    }
    let Some(policy) = contents.policy else { return };
    let mut sites = sites_in(&contents.cluster.metadata);
    sites.extend(policy.body().placement.sites.clone());
    for keyspace in policy.body().ring(&sites).misplaced(policy.definitions(), policy.topology()) {
        let help = "1 for each hardened keyspace whose replicas do not follow its data centres and racks";
        list.add(Kind::Gauge, "accordd_hardened_misplaced", &[("keyspace", &keyspace)], 1, help);
    }
}
