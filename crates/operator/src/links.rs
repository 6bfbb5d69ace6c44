//! The administrator's connections to the nodes' client ports. Each is opened when it is needed.

use client::{ConnectOptions, Connection, TlsOptions};
use protocol::NodeId;
use quorum::hardened::Policy;
use settings::Config;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a request may take, including the time to connect.
const TIMEOUT: Duration = Duration::from_secs(6);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The end of a request.
pub(super) struct Answered {
    pub(super) id: u64,
    pub(super) node: NodeId,
    pub(super) reply: Result<Vec<u8>, String>,
}

struct Link {
    address: String,
    tls: Option<TlsOptions>,
    connection: Mutex<Option<Connection>>,
}

pub(super) struct Links {
    links: BTreeMap<NodeId, Arc<Link>>,
    asked: JoinSet<Answered>,
}

impl Link {
    async fn ask(&self, request: &[u8]) -> Result<Vec<u8>, client::Error> {
        let mut open = self.connection.lock().await;
        let connection = match open.clone().filter(Connection::is_live) {
            Some(connection) => connection,
            None => {
                let options = ConnectOptions { connect_timeout: CONNECT_TIMEOUT, ..ConnectOptions::default() };
                Connection::connect_for_keys(&self.address, &options, self.tls.as_ref()).await?
            }
        };
        *open = Some(connection.clone());
        drop(open);
        connection.relay(request, Some(TIMEOUT)).await
    }
}

impl Links {
    /// Links to the nodes of the configuration.
    pub(super) fn new(config: &Config, tls: &BTreeMap<NodeId, TlsOptions>) -> Self {
        let mut links = Self { links: BTreeMap::new(), asked: JoinSet::new() };
        for entry in &config.cluster.nodes {
            links.add(NodeId(entry.id), entry.client_address().to_string(), tls.get(&NodeId(entry.id)).cloned());
        }
        links
    }

    /// Adds the members that the configuration lacks.
    pub(super) fn learn(&mut self, policy: &Policy) {
        let tls = self.links.values().find_map(|link| link.tls.clone());
        for (node, member) in policy.members() {
            self.add(*node, member.address.clone(), tls.clone());
        }
    }

    fn add(&mut self, node: NodeId, address: String, tls: Option<TlsOptions>) {
        self.links.entry(node).or_insert_with(|| Arc::new(Link { address, tls, connection: Mutex::new(None) }));
    }

    /// Sends a request. [`Self::next`] returns its end.
    pub(super) fn ask(&mut self, id: u64, node: NodeId, request: Vec<u8>) {
        let link = self.links.get(&node).cloned();
        self.asked.spawn(async move {
            let Some(link) = link else {
                return Answered { id, node, reply: Err("its address is unknown".to_owned()) };
            };
            let late = Err(client::Error::Timeout { after: TIMEOUT });
            let reply = timeout(TIMEOUT, link.ask(&request)).await.unwrap_or(late);
            Answered { id, node, reply: reply.map_err(|error| error.to_string()) }
        });
    }

    /// `None` if no request is in flight.
    pub(super) async fn next(&mut self) -> Option<Answered> {
        self.asked.join_next().await.map(|ended| ended.expect("a request neither panics nor is cancelled"))
    }
}
