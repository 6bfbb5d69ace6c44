//! One connection to each member of a cluster. A node that fails is left out from then on.

use super::{Target, plain};
use backup::wire::{Description, PAUSE_MAX, PREFIX, Reply, Request};
use backup::{BackupId, Coverage, pieces};
use client::{ConnectOptions, Connection};
use client_args::Security;
use cluster::Cluster;
use cql_txn::Schema;
use node::Error;
use operator::with_tls_defaults;
use protocol::{Bytes, ClusterVersion, NodeId, NodeSet};
use quorum::hardened::Survey;
use settings::Config;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// How long a node may take to answer, and to do so after a checkpoint.
const TIMEOUT: Duration = Duration::from_secs(20);
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long all pieces of one answer may take.
const PIECES_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a node may take to pause. The others are paused meanwhile, and must be resumed before that lapses.
const PAUSE_TIMEOUT: Duration = Duration::from_micros(PAUSE_MAX.0 / 2);

/// How long the other nodes may take once enough have pinned their files.
const STRAGGLER_WAIT: Duration = Duration::from_secs(10);

pub(super) struct Nodes {
    pub(super) config: Option<Config>,
    connections: BTreeMap<NodeId, Connection>,
    /// Why the other members are left out.
    failures: BTreeMap<NodeId, String>,
    /// The answers to the last [`Self::describe`].
    pub(super) descriptions: BTreeMap<NodeId, Description>,
    /// The newest metadata and schema in them.
    pub(super) cluster: Cluster,
    pub(super) schema: Schema,
}

async fn ask(connection: &Connection, request: &Request) -> Result<Reply, String> {
    let limit = match request {
        Request::Pin(_) | Request::Mark(_) | Request::Load(..) | Request::Install { .. } => CHECKPOINT_TIMEOUT,
        Request::Pause(_) => PAUSE_TIMEOUT,
        _ => TIMEOUT,
    };
    let encoded = cluster::encode(&PREFIX, request);
    if !pieces::is_large(&encoded) || !takes_pieces(connection).await {
        return relay(connection, &encoded, limit).await;
    }
    let mut reply = Reply::Done;
    for piece in pieces::split(&encoded) {
        reply = relay(connection, &cluster::encode(&PREFIX, &Request::Piece(piece)), limit).await?;
    }
    Ok(reply)
}

async fn takes_pieces(connection: &Connection) -> bool {
    let reply = relay(connection, &cluster::encode(&PREFIX, &Request::Version), TIMEOUT).await;
    matches!(reply, Ok(Reply::Version(number)) if number >= ClusterVersion::V3 as u8)
}

/// Sends a request, and fetches all pieces of its answer.
async fn relay(connection: &Connection, request: &[u8], limit: Duration) -> Result<Reply, String> {
    let mut reply = decode(&connection.relay(request, Some(limit)).await.map_err(plain)?)?;
    let mut assembly = pieces::Assembly::default();
    // A node could otherwise send pieces for ever.
    let deadline = Instant::now() + PIECES_TIMEOUT;
    while let Reply::Piece(piece) = &reply {
        if let Some(whole) = assembly.add(piece).map_err(|_| "its answer is malformed, or has a row above 256 MiB")? {
            return decode(&whole);
        }
        let left = deadline.checked_duration_since(Instant::now()).ok_or("its answer takes too long")?;
        let next = cluster::encode(&PREFIX, &Request::NextPiece);
        reply = decode(&connection.relay(&next, Some(TIMEOUT.min(left))).await.map_err(plain)?)?;
    }
    Ok(reply)
}

fn decode(reply: &[u8]) -> Result<Reply, String> {
    let reply: Result<Reply, String> = cluster::decode(reply).ok_or("the node does not serve backups")?;
    reply.map_err(plain)
}

async fn connect(address: String, security: Security) -> Result<(Connection, Description), String> {
    let options = ConnectOptions { credentials: security.credentials, ..ConnectOptions::default() };
    let connection = Connection::connect_with_tls(&address, &options, security.tls.as_ref()).await.map_err(plain)?;
    match ask(&connection, &Request::Describe).await {
        Ok(Reply::Described(description)) => Ok((connection, description)),
        other => Err(format!("{address}: {}", other.err().unwrap_or_else(|| "the reply is malformed".to_owned()))),
    }
}

impl Nodes {
    /// Learns the members from the first contact that answers, and connects to all of them.
    pub(super) async fn connect(target: &Target) -> Result<Self, Error> {
        let config = target.config.as_deref().map(Config::read).transpose()?;
        let listed = || config.iter().flat_map(|config| &config.cluster.nodes);
        let args = match config.as_ref().zip(listed().next()) {
            Some((config, entry)) => {
                with_tls_defaults(target.security.clone(), config, NodeId(config.node.id.unwrap_or(entry.id)))
            }
            None => target.security.clone(),
        };
        let security = args.resolve().map_err(|error| Error::Config(format!("backup: {error}")))?;
        let mut contacts = target.contacts.clone();
        contacts
            .extend(listed().filter(|_| target.contacts.is_empty()).map(|entry| entry.client_address().to_string()));
        let mut failures = Vec::new();
        let (connection, first) = loop {
            let Some(address) = contacts.get(failures.len()) else {
                return Err(Error::Failed(format!("no member can be used\n  {}", failures.join("\n  "))));
            };
            match connect(address.clone(), security.clone()).await {
                Ok(found) => break found,
                Err(why) => failures.push(why),
            }
        };
        if config.as_ref().is_some_and(|config| config.cluster_id().to_string() != first.cluster_id) {
            return Err(Error::Config(format!("{} is in another cluster than that of --config", connection.address())));
        }
        let cluster = Cluster::decode(&first.metadata).map_err(Error::Failed)?;
        let mut connecting = JoinSet::new();
        for (node, member) in cluster.metadata.nodes().filter(|(node, _)| *node != first.node) {
            let entry = config.as_ref().and_then(|config| config.entry(node));
            let address = entry.map_or(member.client_addr.clone(), |entry| entry.client_address().to_string());
            let connected = connect(address, security.clone());
            connecting.spawn(async move { (node, connected.await) });
        }
        let (connections, schema) = ([(first.node, connection)].into(), Schema::new(cluster.metadata.group));
        let mut nodes =
            Self { config, connections, failures: BTreeMap::new(), descriptions: BTreeMap::new(), cluster, schema };
        for (node, connected) in connecting.join_all().await {
            match connected {
                Ok((connection, found)) if (found.node, &found.cluster_id) == (node, &first.cluster_id) => {
                    nodes.connections.insert(node, connection);
                }
                Ok((connection, _)) => nodes.fail(node, format!("{} is another node", connection.address())),
                Err(why) => nodes.fail(node, why),
            }
        }
        nodes.describe().await.map(|()| nodes)
    }

    /// Refreshes the descriptions, the metadata and the schema.
    pub(super) async fn describe(&mut self) -> Result<(), Error> {
        let replies = self.ask_all(&Request::Describe).await.into_iter();
        let described =
            replies.filter_map(|(node, reply)| if let Reply::Described(of) = reply { Some((node, of)) } else { None });
        self.descriptions = described.collect();
        let newest = |of: fn(&Description) -> &Bytes| {
            self.descriptions.values().map(of).max_by_key(|value| cluster::Register::version_of(value))
        };
        let both = newest(|of| &of.metadata).zip(newest(|of| &of.schema));
        let (metadata, schema) = both.ok_or_else(|| self.error("no member can be used"))?;
        self.schema = Schema::decode(schema).map_err(|error| Error::Failed(error.to_string()))?;
        self.cluster = Cluster::decode(metadata).map_err(Error::Failed)?;
        Ok(())
    }

    /// The active cluster version, which is at least 2 if the nodes serve backups.
    pub(super) async fn version(&self) -> ClusterVersion {
        let replies = self.try_each(self.to_all(&Request::Version)).await.into_iter();
        let numbers = replies.filter_map(|(_, reply)| if let Ok(Reply::Version(of)) = reply { Some(of) } else { None });
        numbers.max().map_or(ClusterVersion::V2, ClusterVersion::at_most)
    }

    /// The nodes that have not failed.
    pub(super) fn available(&self) -> NodeSet {
        self.connections.keys().copied().collect()
    }

    pub(super) fn fail(&mut self, node: NodeId, why: String) {
        eprintln!("warning: node {} cannot be used: {why}", node.0);
        self.connections.remove(&node);
        self.failures.insert(node, why);
    }

    /// An error that also lists the failed nodes.
    pub(super) fn error(&self, what: &str) -> Error {
        let failures = self.failures.iter().map(|(node, why)| format!("\n  node {}: {why}", node.0));
        Error::Failed(format!("{what}{}", String::from_iter(failures)))
    }

    /// Sends the requests at once, and returns every result. A node that has failed before has none.
    pub(super) async fn try_each(
        &self,
        requests: impl IntoIterator<Item = (NodeId, Request)>,
    ) -> Vec<(NodeId, Result<Reply, String>)> {
        let mut asked = JoinSet::new();
        for (node, request) in requests {
            if let Some(connection) = self.connections.get(&node).cloned() {
                asked.spawn(async move { (node, ask(&connection, &request).await) });
            }
        }
        asked.join_all().await
    }

    /// Like [`Self::try_each`], and fails the nodes that have no reply.
    pub(super) async fn ask_each(
        &mut self,
        requests: impl IntoIterator<Item = (NodeId, Request)>,
    ) -> BTreeMap<NodeId, Reply> {
        let results = self.try_each(requests).await.into_iter();
        results.filter_map(|(node, result)| Some((node, result.map_err(|why| self.fail(node, why)).ok()?))).collect()
    }

    /// `request` for each available node.
    pub(super) fn to_all(&self, request: &Request) -> Vec<(NodeId, Request)> {
        self.connections.keys().map(|node| (*node, request.clone())).collect()
    }

    pub(super) async fn ask_all(&mut self, request: &Request) -> BTreeMap<NodeId, Reply> {
        self.ask_each(self.to_all(request)).await
    }

    /// Releases the snapshots of `nodes` without waiting, because one may hang while others are paused.
    pub(super) fn release_soon(&self, id: BackupId, nodes: &NodeSet) {
        for connection in nodes.iter().filter_map(|node| self.connections.get(&node).cloned()) {
            tokio::spawn(async move { ask(&connection, &Request::Release(id)).await });
        }
    }

    /// Drops the snapshots of all nodes. One that is not reached lets its snapshot expire.
    pub(super) async fn release(&self, id: BackupId) {
        self.try_each(self.to_all(&Request::Release(id))).await;
    }

    /// Has the nodes pin their files. They record writes from then on, so a straggler is not waited for long.
    pub(super) async fn pin(&mut self, id: BackupId, coverage: &Coverage) {
        let (mut asked, mut pinned, mut deadline) = (JoinSet::new(), NodeSet::new(), None);
        for (node, connection) in self.connections.clone() {
            asked.spawn(async move { (node, ask(&connection, &Request::Pin(id)).await) });
        }
        let latest = Instant::now() + CHECKPOINT_TIMEOUT;
        while let Ok(Some(Ok((node, result)))) = timeout_at(deadline.unwrap_or(latest), asked.join_next()).await {
            match result {
                Ok(_) => drop(pinned.insert(node)),
                Err(why) => self.fail(node, why),
            }
            deadline = deadline.or_else(|| coverage.check(&pinned).ok().map(|()| Instant::now() + STRAGGLER_WAIT));
        }
        for node in self.available().without(&pinned).iter() {
            self.fail(node, "it has not finished a checkpoint in time".to_owned());
        }
    }

    /// Runs `survey` on the nodes that have not failed.
    pub(super) async fn survey(&self, survey: &mut Survey) {
        let ask = |node: NodeId, request: Vec<u8>| {
            let connection = self.connections[&node].clone();
            async move { (node, connection.relay(&request, Some(TIMEOUT)).await.map_err(plain)) }
        };
        let mut asked: JoinSet<_> = self.connections.keys().map(|node| ask(*node, survey.request().to_vec())).collect();
        while let Some(Ok((node, reply))) = asked.join_next().await {
            if let Some(further) = survey.on_reply(node, reply.as_deref().map_err(String::clone)) {
                asked.spawn(ask(node, further));
            }
        }
    }

    /// The signed policy of each node that answers, which is not verified.
    pub(super) async fn policies(&self) -> BTreeMap<NodeId, Option<Bytes>> {
        let mut asked = JoinSet::new();
        for (node, connection) in self.connections.clone() {
            asked.spawn(
                async move { (node, operator::ask(&connection, &quorum::message::Request::GetPolicy(0)).await) },
            );
        }
        let signed = |(node, reply)| {
            if let Ok(quorum::message::Reply::Policy(signed)) = reply { Some((node, signed)) } else { None }
        };
        asked.join_all().await.into_iter().filter_map(signed).collect()
    }
}
