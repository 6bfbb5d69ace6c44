//! The cluster as this node sees it; told on whatever thread asks.

use super::Names;
use crate::config::{Address, Config, NodeEntry};
use crate::node::peers::switch::Links;
use crate::node::schema::staleness::Doubts;
use arc_swap::ArcSwap;
use cql_server::NodeInfo;
use cql_txn::Schema;
use protocol::message::{Message, TraceSession};
use protocol::{ClusterVersion, NodeId, Topology, codec};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long clients are kept waiting for what the peers of their node know, and one that has just started waits for its peers.
pub(crate) const MEETING_TIME: Duration = Duration::from_secs(5);

/// Who there is, who lives, and the schema in force.
pub(crate) struct ClusterView {
    pub(crate) node: NodeId,
    pub(crate) config: Arc<Config>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) links: Links,
    pub(crate) cluster_version: watch::Receiver<ClusterVersion>,
    pub(crate) schema: Arc<ArcSwap<Schema>>,
    pub(crate) doubts: Arc<Doubts>,
    /// Where the client port of this node really listens.
    pub(crate) client_address: OnceLock<SocketAddr>,
    /// Where the nodes are that the configuration lists by name.
    pub(crate) names: Names,
    /// When this node began to call its peers.
    pub(crate) began: Instant,
    /// Too few of its peers know this node, and it has given up waiting: whatever a client wants is refused for that reason.
    pub(crate) is_stranger: AtomicBool,
}

impl ClusterView {
    /// Whether a node takes part as far as this one can see.
    pub(crate) fn is_live(&self, node: NodeId) -> bool {
        node == self.node || self.links.get(&node).is_some_and(|link| link.connected_to().is_some())
    }

    /// Whether no change of the schema can have been missed, or nobody is there to tell.
    pub(crate) fn knows_schema(&self) -> bool {
        self.doubts.are_settled() || !self.may_find_out()
    }

    /// Whether its peers can tell this node what it has missed; while it has only just started, they may be there in a moment.
    pub(crate) fn may_find_out(&self) -> bool {
        let is_known = || self.has_quorum() && !self.is_stranger.load(Ordering::Relaxed);
        self.began.elapsed() < MEETING_TIME || is_known()
    }

    fn has_quorum(&self) -> bool {
        let nodes = &self.config.cluster.nodes;
        2 * nodes.iter().filter(|node| self.is_live(NodeId(node.id))).count() > nodes.len()
    }

    /// All nodes, as clients are told of them.
    pub(super) fn nodes(&self) -> Vec<NodeInfo> {
        self.config.cluster.nodes.iter().map(|entry| self.info(entry)).collect()
    }

    fn info(&self, entry: &NodeEntry) -> NodeInfo {
        let id = NodeId(entry.id);
        let listed = entry.client_address();
        let own = self.client_address.get().filter(|_| id == self.node);
        let known = || match listed {
            Address::Ip(address) => Some(address.ip()),
            Address::Name(..) => self.names.of(id),
        };
        // a port that listens everywhere has no address of its own to tell
        let ip = own.map(SocketAddr::ip).filter(|own| !own.is_unspecified()).or_else(known);
        let tokens = self.topology.nodes().iter().filter(|(node, _)| *node == id).map(|(_, token)| token.0);
        NodeInfo {
            id,
            address: ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            port: own.map_or(listed.port(), SocketAddr::port),
            peer_port: entry.peer_addr.port(),
            tokens: tokens.collect(),
            is_up: self.is_live(id),
            schema_version: self.schema.load().version,
            data_centre: self.config.cluster.data_centre.clone(),
            rack: self.config.cluster.rack.clone(),
        }
    }

    /// Lets the client ports of all other nodes know how a request of this one went.
    pub(super) fn spread_trace(&self, session: &TraceSession) {
        let mut bytes = Vec::new();
        codec::encode(&Message::InformTraced(session.clone()), &mut bytes);
        for link in self.links.values() {
            // a node that cannot be told now knows one trace less
            let _ = link.try_send(&bytes);
        }
    }
}
