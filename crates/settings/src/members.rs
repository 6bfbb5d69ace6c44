//! The nodes of the configuration as members of a cluster.

use super::validate::WORKERS_MAX;
use super::{Address, Config, NodeEntry};
use crate::Error;
use cluster::{Cluster, Member, Metadata, Site};
use protocol::{Bytes, Epoch, NodeId, Token, Topology};
use std::sync::LazyLock;

/// Client port of a node without `client_addr`.
const CLIENT_PORT: u16 = 9042;

impl NodeEntry {
    /// An entry without any of the optional keys but `client_addr`.
    pub fn new(id: u32, peer_addr: Address, client_addr: Option<Address>) -> Self {
        Self { id, peer_addr, client_addr, identity: None, token: None, data_centre: None, rack: None }
    }

    /// Where clients reach the node: `client_addr`, else port 9042 of its peer address.
    pub fn client_address(&self) -> Address {
        self.client_addr.clone().unwrap_or_else(|| self.peer_addr.with_port(CLIENT_PORT))
    }
}

fn refused(why: impl std::fmt::Display) -> Error {
    Error(format!("[cluster] nodes: {why}"))
}

impl Config {
    /// One token for each node: as configured, or evenly spaced in the order of `[cluster] nodes`.
    pub fn tokens(&self) -> Vec<(NodeId, Token)> {
        let even = Topology::even_tokens(self.cluster.nodes.len());
        let token = |(entry, even): (&NodeEntry, Token)| (NodeId(entry.id), entry.token.map_or(even, Token));
        self.cluster.nodes.iter().zip(even).map(token).collect()
    }

    /// The placement by [`Self::tokens`]. It cannot fail after [`Config::check`] has passed.
    pub fn topology(&self) -> Result<Topology, Error> {
        Topology::ring(Epoch(1), &self.tokens()).map_err(refused)
    }

    /// The tokens with which the nodes found a cluster. It starts with one token of each node.
    pub fn founding_ring(&self) -> Vec<(NodeId, Token)> {
        if self.cluster.nodes.iter().any(|entry| entry.token.is_some()) {
            return self.tokens();
        }
        let sites = Vec::from_iter(self.cluster.nodes.iter().map(|entry| (NodeId(entry.id), self.site_of(entry))));
        Metadata::even_ring(&sites, self.cluster.num_tokens)
    }

    /// The first epoch of the cluster that the nodes found. `identity` gives the record of each.
    pub fn founding(&self, identity: impl Fn(NodeId) -> Bytes) -> Result<Cluster, Error> {
        let members =
            self.cluster.nodes.iter().map(|entry| (NodeId(entry.id), self.member(entry, identity(NodeId(entry.id)))));
        Metadata::first(members.collect(), &self.founding_ring()).and_then(Cluster::new).map_err(refused)
    }

    /// The data centre and the rack of a node.
    pub fn site_of(&self, entry: &NodeEntry) -> Site {
        let data_centre = entry.data_centre.as_ref().unwrap_or(&self.cluster.data_centre).clone();
        Site { data_centre, rack: entry.rack.as_ref().unwrap_or(&self.cluster.rack).clone() }
    }

    /// The number of nodes on the host of `node`, which counts too.
    pub(crate) fn nodes_on_host(&self, node: NodeId) -> usize {
        let is_loopback = |address: &Address| matches!(address, Address::Ip(address) if address.ip().is_loopback());
        let own = self.entry(node).map(|entry| &entry.peer_addr);
        let is_beside =
            |other: &Address| own.is_some_and(|own| own.has_same_host(other) || is_loopback(own) && is_loopback(other));
        self.cluster.nodes.iter().filter(|entry| is_beside(&entry.peer_addr)).count().max(1)
    }

    /// The number of worker threads of `node`.
    pub fn workers(&self, node: NodeId) -> u16 {
        // Asking reads several files, and a running node keeps its workers anyway.
        static CORES: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
        let cores = *CORES / self.nodes_on_host(node);
        self.node.workers.unwrap_or_else(|| (cores.min(WORKERS_MAX.into()) as u16).max(self.node.arbiters))
    }

    /// The member that `entry` describes.
    pub fn member(&self, entry: &NodeEntry, identity: Bytes) -> Member {
        let peer_addr = entry.peer_addr.to_string();
        let client_addr = entry.client_address().to_string();
        Member { peer_addr, client_addr, site: self.site_of(entry), identity, ..Member::default() }
    }

    /// The addresses of a member. Those in the configuration override those in the metadata.
    pub fn addresses(&self, node: NodeId, member: &Member) -> Option<NodeEntry> {
        let stored = || Some(NodeEntry::new(node.0, member.peer_addr.parse().ok()?, member.client_addr.parse().ok()));
        self.entry(node).cloned().or_else(stored)
    }

    /// The `client_addr` of `node`, if it binds another address. Clients may reach that only through a mapped port.
    pub fn advertised(&self, node: NodeId) -> Option<&Address> {
        // With port 0, only the node knows its port.
        self.client_port.listen.filter(|listen| listen.port() != 0)?;
        self.entry(node)?.client_addr.as_ref()
    }

    /// Whether a keyspace may ask for replicas that the cluster has no nodes for.
    pub fn allows_missing_replicas(&self) -> bool {
        self.cluster.allow_missing_replicas.unwrap_or(false)
    }

    /// The addresses of the members that have not left.
    pub fn members<'c>(&'c self, metadata: &'c Metadata) -> impl Iterator<Item = NodeEntry> + 'c {
        metadata.nodes().filter_map(|(node, member)| self.addresses(node, member))
    }

    /// The site that clients are told for all nodes, if they share one and the configuration has renamed it.
    pub fn renamed_site(&self, node: NodeId, metadata: &Metadata) -> Option<Site> {
        let configured = self.site_of(self.entry(node)?);
        let stored = &metadata.members.get(&node)?.site;
        (configured != *stored && metadata.nodes().all(|(_, member)| member.site == *stored)).then_some(configured)
    }
}
