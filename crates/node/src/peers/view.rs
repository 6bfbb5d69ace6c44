//! This node's view of the cluster, readable on any thread.

use super::{Names, Presence};
use crate::clock::Clock;
use crate::links::Links;
use crate::peers::detection::Detection;
use crate::schema::staleness::Staleness;
use arc_swap::ArcSwap;
use cql_server::{NodeInfo, SchemaState, Security};
use cql_txn::Schema;
use protocol::message::{Message, TraceSession};
use protocol::{ClusterVersion, NodeId, codec};
use settings::{Address, Config, NodeEntry};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long clients wait for a schema refresh, and how long a starting node waits for its peers before it refuses
/// clients.
pub(crate) const PEER_WAIT: Duration = Duration::from_secs(5);

/// The cluster's members, their connection state and the current schema.
pub(crate) struct ClusterView {
    pub(crate) node: NodeId,
    /// As at the start.
    pub(crate) config: Arc<Config>,
    /// With the changes of all reloads. Read the keys that [`settings::Reload`] can change from here.
    pub(crate) reloaded: ArcSwap<Config>,
    pub(crate) cluster: Arc<ArcSwap<cluster::Cluster>>,
    pub(crate) links: Links,
    pub(crate) endpoint: Arc<transport::Endpoint>,
    /// The failure detector's last advice.
    pub(crate) suspicions: ArcSwap<protocol::Suspicions>,
    /// The moments that this node's local reads can use.
    pub(crate) moments: Mutex<snapshot::Moments>,
    pub(crate) presence: Presence,
    pub(crate) detection: Detection,
    pub(crate) time: Clock,
    pub(crate) cluster_version: watch::Receiver<ClusterVersion>,
    pub(crate) schema: Arc<ArcSwap<Schema>>,
    /// The hardened tables.
    pub(crate) hardened: Arc<ArcSwap<Schema>>,
    pub(crate) staleness: Arc<Staleness>,
    pub(crate) security: Security,
    /// The bound address of this node's client port.
    pub(crate) client_address: OnceLock<SocketAddr>,
    /// Resolved addresses of the nodes that are configured by host name.
    pub(crate) names: Names,
    pub(crate) tls: Option<Arc<tls::NodeTls>>,
    /// When this node started to dial its peers.
    pub(crate) began: Instant,
    /// Set while this node has not been admitted by its peers.
    pub(crate) is_unadmitted: AtomicBool,
}

impl ClusterView {
    /// Whether statements can be bound now: the schema is up to date, or cannot be refreshed anyway.
    pub(crate) fn schema_state(&self) -> SchemaState {
        let has_lease = self.staleness.has_lease(self.time.now().mono);
        if has_lease && self.staleness.is_fresh() {
            SchemaState::Current
        } else if self.may_find_out() {
            SchemaState::Stale
        } else if has_lease {
            SchemaState::Current
        } else {
            SchemaState::Unconfirmed
        }
    }

    /// Whether a schema refresh can succeed. Just after startup or a pause this is assumed, because peers may be about
    /// to connect.
    pub(crate) fn may_find_out(&self) -> bool {
        let is_known = || self.has_quorum() && !self.is_unadmitted.load(Ordering::Relaxed);
        // A node that hangs, or whose journal is ahead of the cluster time, runs no transaction and tells its clients so.
        let runs_transactions = self.time.refusal().is_none() && self.detection.refusal().is_none();
        let awaits_peers = self.began.elapsed() < PEER_WAIT || self.staleness.was_paused(self.time.now().mono);
        runs_transactions && (awaits_peers || is_known())
    }

    /// Whether a request can count on a quorum of the schema's replicas.
    pub(crate) fn has_quorum(&self) -> bool {
        self.has_metadata_quorum(|node| self.presence.counts_on(node))
    }

    /// Whether the nodes for which `is_up` holds can read and write the schema.
    pub(crate) fn has_metadata_quorum(&self, is_up: impl Fn(NodeId) -> bool) -> bool {
        let cluster = self.cluster.load();
        let groups = cluster.topology.voting_groups(cluster.epoch(), &[cql_txn::schema_key(cluster.metadata.group)]);
        groups.iter().all(|group| group.nodes.iter().filter(|node| is_up(*node)).count() >= group.slow_quorum())
    }

    /// All nodes, as reported to drivers.
    pub(crate) fn nodes(&self) -> Vec<NodeInfo> {
        self.nodes_in(&self.cluster.load().metadata)
    }

    pub(crate) fn nodes_in(&self, metadata: &cluster::Metadata) -> Vec<NodeInfo> {
        let renamed = self.config.renamed_site(self.node, metadata);
        let info = |entry: NodeEntry| {
            self.info(&entry, metadata, renamed.as_ref().unwrap_or(&metadata.members[&NodeId(entry.id)].site))
        };
        self.config.members(metadata).map(info).collect()
    }

    fn info(&self, entry: &NodeEntry, metadata: &cluster::Metadata, site: &cluster::Site) -> NodeInfo {
        let id = NodeId(entry.id);
        let listed = entry.client_address();
        let own = self.client_address.get().filter(|_| id == self.node && self.config.advertised(id).is_none());
        let known = || match listed {
            Address::Ip(address) => Some(address.ip()),
            Address::Name(..) => self.names.of(id),
        };
        // A wildcard address is useless to clients, so fall back to the configured one.
        let ip = own.map(SocketAddr::ip).filter(|own| !own.is_unspecified()).or_else(known);
        let tokens = metadata.tokens_of(id).map(|token| token.0);
        NodeInfo {
            id,
            address: ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            port: own.map_or(listed.port(), SocketAddr::port),
            peer_port: entry.peer_addr.port(),
            tokens: tokens.collect(),
            is_up: !self.presence.is_down(id),
            schema_version: self.schema.load().version.saturating_add(self.hardened.load().version),
            data_centre: site.data_centre.clone(),
            rack: site.rack.clone(),
        }
    }

    /// Sends a request's trace to all peers, so that a driver can read it from any node.
    pub(crate) fn broadcast_trace(&self, session: &TraceSession) {
        let mut bytes = Vec::new();
        codec::encode(&Message::InformTraced(session.clone()), &mut bytes);
        for link in self.links.all().values() {
            // Traces are best effort: skip a peer whose queue is full.
            let _ = link.try_send(&bytes);
        }
    }
}
