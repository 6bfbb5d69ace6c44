//! A cluster inside one process, with loopback ports, in-memory keys and one parent directory.

use crate::Error;
use crate::clock::Clock;
use crate::keys::new_keys;
use crate::{NodeReport, NodeSetup, NodeThread};
use auth::keygen::{self, ClusterFiles};
use auth::{ClusterId, Identity, KeyRing};
use protocol::NodeId;
use quorum::Interceptor;
use settings::{Config, NodeEntry};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// First client port. Like [`PEER_PORTS`] it is below the ephemeral range, so that an outgoing connection cannot take
/// the port of a stopped node.
const CLIENT_PORTS: u16 = 19_042;
const PEER_PORTS: u16 = 17_000;

/// A cluster reserves block n of both port ranges by listening on port `GUARD_PORTS + n`.
const GUARD_PORTS: u16 = 16_000;

/// Ports per block.
const BLOCK: u16 = 16;

/// Number of blocks. The port ranges must not overlap.
const BLOCKS: u16 = 60;

/// Validity of the generated identities.
const KEY_DAYS: u64 = 365;

/// Interval at which link states are polled.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// Nodes on threads of this process, each with its own directory.
#[derive(Debug)]
pub struct LocalCluster {
    config: Arc<Config>,
    keys: ClusterFiles,
    dir: PathBuf,
    clock: Clock,
    nodes: Vec<Option<NodeThread>>,
    /// Reserves the cluster's ports, including those of stopped nodes.
    _guard: TcpListener,
}

impl LocalCluster {
    /// Prepares `count` nodes under `dir` without starting them. The addresses, ids and paths in `config` are replaced.
    /// Fails if no ports are free or the configuration is invalid.
    pub fn prepare(config: Config, count: u32, dir: &Path) -> Result<Self, Error> {
        Self::prepare_at(config, count, dir, None)
    }

    /// Like [`Self::prepare`]. With `first_client`, that is the first node's client address, and the others' ports follow.
    pub fn prepare_at(config: Config, count: u32, dir: &Path, first_client: Option<SocketAddr>) -> Result<Self, Error> {
        let mut id = [0; 16];
        crate::entropy::fill(&mut id)?;
        let Ports { guard, clients, peers } = claim_ports(count)?;
        let address = |port: &u16| SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
        let clients: Option<Vec<SocketAddr>> = match first_client {
            Some(first) => {
                (0..count as u16).map(|nth| Some((first.ip(), first.port().checked_add(nth)?).into())).collect()
            }
            None => Some(clients.iter().map(address).collect()),
        };
        let clients =
            clients.ok_or_else(|| Error::Config(format!("the client ports of {count} nodes exceed 65535")))?;
        let entries = (1..=count)
            .zip(peers.iter().zip(clients))
            .map(|(id, (peer, client))| NodeEntry::new(id, address(peer).into(), Some(client.into())));
        let mut config = config;
        let id = ClusterId(id).to_string();
        // Drivers identify a cluster by name, and one machine may run several local clusters.
        config.cluster.name = format!("{} {}", config.cluster.name, &id[..8]);
        config.cluster.id = Some(id);
        config.cluster.nodes = entries.collect();
        config.check()?;
        let keys = new_keys(&config, KEY_DAYS)?;
        let nodes = (0..count).map(|_| None).collect();
        let config = Arc::new(config);
        let dir = dir.to_path_buf();
        let clock = Clock::start();
        Ok(Self { config, keys, dir, clock, nodes, _guard: guard })
    }

    /// Starts every stopped node. Fails like [`LocalCluster::start`].
    pub async fn start_all(&mut self) -> Result<(), Error> {
        for index in 0..self.nodes.len() {
            if self.nodes[index].is_none() {
                self.start(index).await?;
            }
        }
        Ok(())
    }

    /// Starts the node with zero-based `index` from its data directory. Fails like [`crate::Node::start`].
    pub async fn start(&mut self, index: usize) -> Result<(), Error> {
        self.start_with(index, None).await
    }

    /// Like [`Self::start`], with an interceptor that makes the node lie.
    pub async fn start_with(&mut self, index: usize, interceptor: Option<Box<dyn Interceptor>>) -> Result<(), Error> {
        let thread = NodeThread::start(NodeSetup { interceptor, ..self.setup(index)? }).await?;
        self.nodes[index] = Some(thread);
        Ok(())
    }

    /// The configuration of the nodes.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The keys of the administrator and of the nodes.
    pub fn keys(&self) -> &ClusterFiles {
        &self.keys
    }

    /// Removes the handle of node `index`, so that the caller can stop or kill it.
    pub fn take(&mut self, index: usize) -> Option<NodeThread> {
        self.nodes.get_mut(index).and_then(Option::take)
    }

    /// Waits until all running nodes are connected to each other. Fails after `timeout`.
    pub async fn wait_linked(&self, timeout: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        loop {
            let reports = self.reports().await;
            if reports.iter().all(|report| report.connected_count + 1 >= reports.len()) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::Failed(format!("the nodes did not connect to each other within {timeout:?}")));
            }
            sleep(POLL_PERIOD).await;
        }
    }

    /// Returns a status report from each running node.
    pub async fn reports(&self) -> Vec<NodeReport> {
        let mut reports = Vec::new();
        for node in self.nodes.iter().flatten() {
            reports.extend(node.report().await);
        }
        reports
    }

    /// Number of nodes, including stopped ones.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether the cluster has no nodes.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Client addresses of all nodes, running or not.
    pub fn contacts(&self) -> Vec<String> {
        self.config.cluster.nodes.iter().map(|entry| entry.client_address().to_string()).collect()
    }

    /// Shuts down all nodes, blocking the calling thread. Returns true if all requests drained in time, or the first
    /// error once every node has stopped.
    pub fn stop(mut self) -> Result<bool, Error> {
        NodeThread::stop_all(self.nodes.iter_mut().filter_map(Option::take).collect())
    }

    fn setup(&self, index: usize) -> Result<NodeSetup, Error> {
        let id = NodeId(self.config.cluster.nodes[index].id);
        let tls = self.config.load_tls(id)?.map(Arc::new);
        let record = |files: &keygen::NodeFiles| {
            Some((NodeId(files.id), protocol::Bytes::copy_of(&keygen::parse_identity(&files.identity).ok()?.encode())))
        };
        Ok(NodeSetup {
            config: Arc::clone(&self.config),
            id,
            endpoint: crate::setup::endpoint(&self.config, self.ring(id)?, tls.as_deref())?,
            records: self.keys.nodes.iter().filter_map(record).collect(),
            tls,
            data_dir: self.dir.join(format!("node-{}", id.0)),
            clock: self.clock,
            admin: keygen::parse_admin_public(&self.keys.admin_public).ok(),
            interceptor: None,
            probe: None,
            on_waiting: |_| {},
        })
    }

    fn ring(&self, id: NodeId) -> Result<KeyRing, Error> {
        let bad = |error: auth::Error| Error::Failed(format!("keys of node {}: {error}", id.0));
        let admin = keygen::parse_admin_public(&self.keys.admin_public).map_err(bad)?;
        let cluster = self.config.cluster_id();
        let now_s = self.clock.now().wall.0 / 1_000_000;
        let identity = |text: &str| keygen::parse_identity(text)?.verify(&admin, cluster, now_s);
        let files = self.keys.nodes.iter().find(|files| files.id == id.0);
        let files = files.ok_or_else(|| Error::Failed(format!("no keys were generated for node {}", id.0)))?;
        let secrets = keygen::parse_node_secrets(files.signing.expose(), files.agreement.expose()).map_err(bad)?;
        let own = identity(&files.identity).map_err(bad)?;
        let peers = self.keys.nodes.iter().filter(|files| files.id != id.0);
        let peers: Result<Vec<Identity>, auth::Error> = peers.map(|files| identity(&files.identity)).collect();
        KeyRing::new(cluster, secrets, &own, peers.map_err(bad)?).map_err(bad)
    }
}

/// The ports of one cluster and the listener that reserves them.
struct Ports {
    guard: TcpListener,
    clients: Vec<u16>,
    peers: Vec<u16>,
}

/// Reserves a block of ports against all other local clusters on this machine.
///
/// Finding free ports is not enough: a killed node's port is free, and its clients would reach the cluster that took
/// it.
fn claim_ports(count: u32) -> Result<Ports, Error> {
    let listen = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
    let count = u16::try_from(count).ok().filter(|count| *count <= BLOCK);
    let count = count.ok_or_else(|| Error::Failed(format!("a cluster in one process has at most {BLOCK} nodes")))?;
    for block in 0..BLOCKS {
        let Some(guard) = listen(GUARD_PORTS + block) else { continue };
        let of = |first: u16| (0..count).map(|nth| first + block * BLOCK + nth).collect::<Vec<u16>>();
        let clients = of(CLIENT_PORTS);
        let peers = of(PEER_PORTS);
        if clients.iter().chain(&peers).all(|port| listen(*port).is_some()) {
            return Ok(Ports { guard, clients, peers });
        }
    }
    Err(Error::Failed(format!(
        "no free ports from {CLIENT_PORTS} and {PEER_PORTS} up on 127.0.0.1; stop another demo first"
    )))
}
