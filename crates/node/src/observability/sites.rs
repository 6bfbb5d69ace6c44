//! Finds the data centres and racks whose loss would stop writes to a keyspace.

use super::exposition::{Kind, List};
use super::sources::Sources;
use crate::health::verdict::{Facts, Tolerance};
use cluster::{Cluster, Register};
use protocol::quorum::slow_quorum;
use protocol::{NodeId, NodeSet, Topology};
use quorum::hardened::quorum_size;
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the metadata, the schema and the roles, as in Cassandra.
const LOGINS: &str = "system_auth";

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
            sites.push(("data_centre", (*data_centre).to_owned(), racks.values().flat_map(NodeSet::iter).collect()));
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

/// The keyspaces that have a quorum without the `unable` nodes, and none without the `lost` ones too.
fn stopped_keyspaces(sources: &Sources, cluster: &Cluster, unable: &NodeSet, lost: &NodeSet) -> BTreeSet<String> {
    let both = unable.union(lost);
    let would_stop = |topology: &Topology, group, quorum| {
        is_stopped(topology, group, quorum, |node| !both.contains(node))
            && !is_stopped(topology, group, quorum, |node| !unable.contains(node))
    };
    let mut stopped = BTreeSet::new();
    let mut by_group = BTreeMap::new();
    for keyspace in sources.schema.current().keyspaces.values() {
        let group = keyspace.replication.group();
        if *by_group.entry(group).or_insert_with(|| would_stop(&cluster.topology, group, slow_quorum)) {
            stopped.insert(keyspace.name.clone());
        }
    }
    if let Some(policy) = sources.quorum.status().policy {
        for (keyspace, table) in policy.definitions().tables() {
            if policy.rules(table.id).is_some_and(|rules| would_stop(policy.topology(), rules.replicas, quorum_size)) {
                stopped.insert(keyspace.name.clone());
            }
        }
    }
    let groups = cluster.topology.voting_groups(cluster.epoch(), &[Register::Schema.key(cluster.metadata.group)]);
    let has_quorum = |without: &NodeSet| groups.iter().all(|of| of.nodes.without(without).len() >= of.slow_quorum());
    if has_quorum(unable) && !has_quorum(&both) {
        stopped.insert(LOGINS.to_owned());
    }
    stopped
}

pub(super) fn add_sites(list: &mut List, sources: &Sources, facts: &Facts) {
    let cluster = sources.view.cluster.load();
    let sites = sites(&cluster);
    list.gauge("accordd_sites", sites.len() as u64, "data centres and racks that could be lost singly");
    for (kind, name, nodes) in sites {
        for keyspace in stopped_keyspaces(sources, &cluster, &facts.unable, &nodes) {
            let help =
                "1 for each site whose loss would stop writes to a keyspace; system_auth stands for logins and DDL";
            let labels: [(_, &dyn std::fmt::Display); 3] = [("keyspace", &keyspace), ("kind", &kind), ("site", &name)];
            list.add(Kind::Gauge, "accordd_critical_site", &labels, 1, help);
        }
    }
}
