//! Resolves the nodes that are configured by host name, because the native protocol gives drivers IP addresses.

use super::ClusterView;
use protocol::NodeId;
use settings::Address;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Interval between lookups of a resolved name, whose address may change.
const REFRESH_PERIOD: Duration = Duration::from_secs(5);

/// Interval between lookups of a name that does not resolve yet.
const PAUSE: Duration = Duration::from_secs(1);

/// How long startup waits for the first lookups. Drivers drop nodes that are missing from the first peer list.
const STARTUP_WAIT: Duration = Duration::from_secs(2);

/// The latest resolved address of each node.
#[derive(Debug, Default)]
pub(crate) struct Names(Mutex<BTreeMap<NodeId, IpAddr>>);

impl Names {
    /// The address of `node`, if its name has ever resolved.
    pub(super) fn of(&self, node: NodeId) -> Option<IpAddr> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&node).copied()
    }

    fn learn(&self, node: NodeId, ip: IpAddr) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, ip);
    }
}

impl ClusterView {
    /// The nodes that clients reach by name.
    pub(crate) fn named(&self) -> Vec<(NodeId, Address)> {
        let cluster = self.cluster.load();
        let all = self.config.members(&cluster.metadata).map(|entry| (NodeId(entry.id), entry.client_address()));
        all.filter(|(_, address)| matches!(address, Address::Name(..))).collect()
    }

    /// Resolves a name. Returns true if the node's address has changed.
    async fn look_up(&self, (node, address): &(NodeId, Address)) -> std::io::Result<bool> {
        let found = address.look_up().await?;
        let is_usable =
            |found: &&SocketAddr| *node != self.node || !self.config.is_found_by_itself_only(address, **found);
        let known = self.names.of(*node);
        // Keep the current address while the name still resolves to it, whatever the order of the results.
        let is_known = found.iter().any(|found| Some(found.ip()) == known);
        if is_known {
            return Ok(false);
        }
        let new = found.iter().find(is_usable);
        if let Some(new) = new {
            self.names.learn(*node, new.ip());
        }
        Ok(new.is_some())
    }
}

/// Resolves all names once, waiting at most [`STARTUP_WAIT`].
pub(crate) async fn resolve_names(view: &Arc<ClusterView>) {
    let mut lookups = JoinSet::new();
    for named in view.named() {
        let view = Arc::clone(view);
        lookups.spawn_local(async move { view.look_up(&named).await });
    }
    // Nodes that do not resolve in time are announced later.
    let _ = timeout(STARTUP_WAIT, async { while lookups.join_next().await.is_some() {} }).await;
}

/// Follows the name of each member that has one.
pub(crate) async fn follow_names(view: Arc<ClusterView>, changed: impl Fn(NodeId) + Clone + 'static) {
    let mut followed = Vec::new();
    let mut tasks = JoinSet::new();
    loop {
        if followed != view.named() {
            followed = view.named();
            tasks.shutdown().await;
            for named in &followed {
                tasks.spawn_local(follow_name(Arc::clone(&view), named.clone(), changed.clone()));
            }
        }
        sleep(PAUSE).await;
    }
}

/// Resolves a node's name periodically and calls `changed` when its address changes.
async fn follow_name(view: Arc<ClusterView>, named: (NodeId, Address), changed: impl Fn(NodeId)) {
    let (node, address) = &named;
    let mut is_missed = false;
    loop {
        let found = view.look_up(&named).await;
        match &found {
            Ok(true) => {
                info!(node = node.0, %address, "resolved the client address of node {node}");
                changed(*node);
            }
            Err(error) if !is_missed => {
                warn!(node = node.0, %address, "cannot resolve the client address of node {node}: {error}");
            }
            _ => {}
        }
        is_missed = found.is_err();
        sleep(if is_missed { PAUSE } else { REFRESH_PERIOD }).await;
    }
}
