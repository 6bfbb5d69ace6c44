//! One connection to each member of a cluster. A node that fails is left out from then on.

use crate::Error;
use crate::effects::{Link, Network, Pending};
use crate::text::plain;
use crate::trust::Signer;
use crate::{Env, race};
use backup::wire::{Description, PAUSE_MAX, PREFIX, QuorumStep, Refusal, Reply, Request};
use backup::{BackupId, Coverage, pieces};
use cluster::Cluster;
use cql_txn::Schema;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use protocol::{Bytes, ClusterVersion, Micros, NodeId, NodeSet};
use quorum::hardened::Survey;
use std::collections::BTreeMap;
use std::rc::Rc;

/// How long a node may take to answer, and to do so after a checkpoint.
const TIMEOUT: Micros = Micros::from_secs(20);
const CHECKPOINT_TIMEOUT: Micros = Micros::from_secs(60);

/// See [`Nodes::is_prompt`].
const PROMPT_TIMEOUT: Micros = Micros::from_secs(2);

/// How long all pieces of one answer may take.
const PIECES_TIMEOUT: Micros = Micros::from_secs(300);

/// How long a node may take to pause. The others are paused meanwhile, and must be resumed before that lapses.
const PAUSE_TIMEOUT: Micros = Micros(PAUSE_MAX.0 / 2);

/// How long the other nodes may take once enough have pinned their files.
const STRAGGLER_WAIT: Micros = Micros::from_secs(10);

/// How to reach a cluster.
#[derive(Clone)]
pub struct Target {
    /// The effects of the command.
    pub env: Env,
    /// Makes the connections.
    pub network: Rc<dyn Network>,
    /// The client addresses to ask for the members, in order.
    pub contacts: Vec<String>,
    /// Client addresses that replace those in the cluster's metadata.
    pub addresses: BTreeMap<NodeId, String>,
    /// The id that the cluster must have, in hexadecimal digits.
    pub cluster_id: Option<String>,
    /// For hardened tables. An error matters only if the cluster has any.
    pub signer: Option<Result<Signer, Error>>,
    /// Whether to leave out the hardened tables.
    pub skip_hardened: bool,
    /// The nodes of the configuration, if they serve only hardened tables. Such nodes have no metadata.
    pub hardened_only: Option<Cluster>,
}

impl Target {
    fn describe(&self) -> Request {
        if self.hardened_only.is_some() { Request::DescribeHardenedOnly } else { Request::Describe }
    }
}

type Connection = Rc<dyn Link>;

/// A node, and the result of a request to it.
type Answer = (NodeId, Result<Reply, String>);

pub(crate) struct Nodes {
    pub(crate) env: Env,
    pub(crate) target: Target,
    pub(crate) cluster_id: String,
    /// Whether the failure of a node is logged.
    is_logging: bool,
    connections: BTreeMap<NodeId, Connection>,
    /// Why the other members are left out.
    failures: BTreeMap<NodeId, String>,
    /// The answers to the last [`Self::describe`].
    pub(crate) descriptions: BTreeMap<NodeId, Description>,
    /// The newest metadata and schema in them.
    pub(crate) cluster: Cluster,
    pub(crate) schema: Schema,
}

async fn ask(env: &Env, connection: &Connection, request: &Request) -> Result<Reply, String> {
    let limit = match request {
        Request::Pin(_) | Request::PinWithout(..) | Request::Mark(_) | Request::Load(..) | Request::Install { .. } => {
            CHECKPOINT_TIMEOUT
        }
        Request::Quorum(_, QuorumStep::Pin(_)) | Request::Complete(..) => CHECKPOINT_TIMEOUT,
        Request::Pause(_) => PAUSE_TIMEOUT,
        // No answer to these is used, and a frozen node would cost a whole timeout at each of them.
        Request::Release(_) | Request::Quorum(_, QuorumStep::Release | QuorumStep::Discard) => PROMPT_TIMEOUT,
        _ => TIMEOUT,
    };
    let encoded = cluster::encode(&PREFIX, request);
    if !pieces::is_large(&encoded) {
        return relay(env, connection, encoded, limit).await;
    }
    let mut reply = Reply::Done;
    for piece in pieces::split(&encoded) {
        reply = relay(env, connection, cluster::encode(&PREFIX, &Request::Piece(piece)), limit).await?;
    }
    Ok(reply)
}

/// Sends a request, and fetches all pieces of its answer.
async fn relay(env: &Env, connection: &Connection, request: Vec<u8>, limit: Micros) -> Result<Reply, String> {
    let mut reply = decode(&connection.relay(request, limit).await.map_err(plain)?)?;
    let mut assembly = pieces::Assembly::default();
    // A node could otherwise send pieces for ever.
    let deadline = env.now().mono + PIECES_TIMEOUT;
    while let Reply::Piece(piece) = &reply {
        if let Some(whole) = assembly.add(piece).map_err(|_| "its answer is malformed, or has a row above 256 MiB")? {
            return decode(&whole);
        }
        if env.now().mono >= deadline {
            return Err("its answer takes too long".to_owned());
        }
        let next = cluster::encode(&PREFIX, &Request::NextPiece);
        reply = decode(&connection.relay(next, TIMEOUT).await.map_err(plain)?)?;
    }
    Ok(reply)
}

fn decode(reply: &[u8]) -> Result<Reply, String> {
    let reply: Result<Reply, String> = cluster::decode(reply).ok_or("the node does not serve backups; upgrade it")?;
    reply.map_err(plain)
}

/// Which nodes a command connects to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// All that answer within the usual timeout.
    Usual,
    /// Only those that are [prompt](Nodes::is_prompt). Each frozen one would cost a whole timeout.
    Short,
}

async fn is_prompt(connection: &Connection) -> bool {
    connection.relay(cluster::encode(&PREFIX, &Request::Version), PROMPT_TIMEOUT).await.is_ok()
}

async fn connect(target: &Target, address: &str, patience: Patience) -> Result<(Connection, Description), Error> {
    let connection = target.network.connect(address).await?;
    if patience == Patience::Short && !is_prompt(&connection).await {
        return Err(Error::Unavailable(format!("{address} does not answer")));
    }
    match ask(&target.env, &connection, &target.describe()).await {
        Ok(Reply::Described(description)) => Ok((connection, description)),
        Ok(_) => Err(Error::Failed(format!("{address}: the reply is malformed"))),
        Err(why) if Refusal::of(&why) == Some(Refusal::NotSuperuser) => Err(Error::Failed(format!("{address}: {why}"))),
        Err(why) => Err(Error::Unavailable(format!("{address}: {why}"))),
    }
}

/// The first contact that answers.
async fn first_contact(target: &Target, patience: Patience) -> Result<(Connection, Description), Error> {
    let mut failures = Vec::new();
    for address in &target.contacts {
        match connect(target, address, patience).await {
            Ok(found) if target.cluster_id.as_ref().is_none_or(|id| *id == found.1.cluster_id) => return Ok(found),
            Ok(_) => failures.push(Error::Config(format!("{address} is in another cluster than that of --config"))),
            Err(error) => failures.push(error),
        }
    }
    if let Some(mistake) = failures.iter().find(|error| matches!(error, Error::Config(_))) {
        return Err(mistake.clone());
    }
    let text = format!("no member can be used{}", String::from_iter(failures.iter().map(|why| format!("\n  {why}"))));
    let is_outage = failures.iter().all(|error| matches!(error, Error::Unavailable(_)));
    Err(if is_outage { Error::Unavailable(text) } else { Error::Failed(text) })
}

impl Nodes {
    /// Learns the members from the first contact that answers, and connects to all of them.
    pub(crate) async fn connect(target: &Target) -> Result<Self, Error> {
        let mut nodes = Self::connect_quietly(target, Patience::Usual).await?;
        nodes.is_logging = true;
        for (node, why) in nodes.failures.clone() {
            nodes.fail(node, why);
        }
        Ok(nodes)
    }

    /// For a capture, which connects again and again while a node is down.
    pub(crate) async fn connect_quietly(target: &Target, patience: Patience) -> Result<Self, Error> {
        let (connection, first) = first_contact(target, patience).await?;
        let cluster = target.hardened_only.clone().map_or_else(|| Cluster::decode(&first.metadata), Ok);
        let cluster = cluster.map_err(Error::Failed)?;
        let mut nodes = Self {
            env: target.env.clone(),
            target: target.clone(),
            cluster_id: first.cluster_id,
            is_logging: false,
            connections: [(first.node, connection)].into(),
            failures: BTreeMap::new(),
            descriptions: BTreeMap::new(),
            schema: Schema::new(cluster.metadata.group),
            cluster,
        };
        let others = Vec::from_iter(nodes.members().filter(|(node, _)| *node != first.node));
        let connected = join_all(others.iter().map(|(_, address)| connect(target, address, patience))).await;
        for ((node, address), connected) in others.into_iter().zip(connected) {
            match connected {
                Ok((connection, found)) if found.node == node && found.cluster_id == nodes.cluster_id => {
                    nodes.connections.insert(node, connection);
                }
                Ok(_) => nodes.fail(node, format!("{address} is another node")),
                Err(error) => nodes.fail(node, error.to_string()),
            }
        }
        nodes.describe().await.map(|()| nodes)
    }

    /// Each member with its client address.
    fn members(&self) -> impl Iterator<Item = (NodeId, String)> {
        let members = self.cluster.metadata.nodes();
        members.map(|(node, member)| (node, self.target.addresses.get(&node).unwrap_or(&member.client_addr).clone()))
    }

    /// The client addresses of the members that have not failed.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.members().filter(|(node, _)| self.connections.contains_key(node)).map(|(_, address)| address).collect()
    }

    /// Whether the nodes serve only hardened tables, as the operator's configuration says.
    pub(crate) fn are_hardened_only(&self) -> bool {
        self.target.hardened_only.is_some()
    }

    /// Whether no member has failed.
    pub(crate) fn has_all(&self) -> bool {
        self.members().all(|(node, _)| self.connections.contains_key(&node) && self.descriptions.contains_key(&node))
    }

    /// Refreshes the descriptions, the metadata and the schema.
    pub(crate) async fn describe(&mut self) -> Result<(), Error> {
        let replies = self.ask_all(&self.target.describe()).await.into_iter();
        let described =
            replies.filter_map(|(node, reply)| if let Reply::Described(of) = reply { Some((node, of)) } else { None });
        self.descriptions = described.collect();
        let newest = |of: fn(&Description) -> &Bytes| {
            self.descriptions.values().map(of).max_by_key(|value| cluster::Register::version_of(value))
        };
        if !self.are_hardened_only()
            && let Some((metadata, schema)) = newest(|of| &of.metadata).zip(newest(|of| &of.schema))
        {
            self.schema = Schema::decode(schema).map_err(|error| Error::Failed(error.to_string()))?;
            self.cluster = Cluster::decode(metadata).map_err(Error::Failed)?;
        }
        // A node that has left may still answer, but it follows neither the schema nor the cluster time.
        let members: NodeSet = self.cluster.metadata.nodes().map(|(node, _)| node).collect();
        self.connections.retain(|node, _| members.contains(*node));
        self.descriptions.retain(|node, _| members.contains(*node));
        if self.descriptions.is_empty() { Err(self.error("no member can be used")) } else { Ok(()) }
    }

    /// The active cluster version, which is at least 2 if the nodes serve backups.
    pub(crate) async fn version(&self) -> Result<ClusterVersion, Error> {
        let answers = self.relay_to_all(&cluster::encode(&PREFIX, &Request::Version)).await?;
        let number = |answer: &Vec<u8>| match decode(answer) {
            Ok(Reply::Version(number)) => Some(number),
            _ => None,
        };
        match answers.values().filter_map(number).max().unwrap_or(ClusterVersion::FLOOR as u8) {
            number if number >= ClusterVersion::FLOOR as u8 => Ok(ClusterVersion::at_most(number)),
            number => Err(Error::Failed(format!(
                "the cluster is at version {number}, which this command is too new for; use the `accordd backup` of its release"
            ))),
        }
    }

    /// Whether every node that answers accepts keyspaces with more replicas than nodes.
    pub(crate) async fn allow_missing_replicas(&self) -> Result<bool, Error> {
        let answers = self.relay_to_all(&cluster::encode(&PREFIX, &Request::AllowsMissingReplicas)).await?;
        Ok(answers.values().all(|answer| decode(answer) == Ok(Reply::AllowsMissingReplicas(true))))
    }

    /// The encoded answers to an encoded request. Fails if there is none, because silence says nothing about the cluster.
    async fn relay_to_all(&self, request: &[u8]) -> Result<BTreeMap<NodeId, Vec<u8>>, Error> {
        let answers =
            join_all(self.connections.values().map(|connection| connection.relay(request.to_vec(), TIMEOUT))).await;
        let answers = self.connections.keys().zip(answers).filter_map(|(node, answer)| Some((*node, answer.ok()?)));
        let answers = BTreeMap::from_iter(answers);
        if answers.is_empty() { Err(self.error("no member answers")) } else { Ok(answers) }
    }

    /// Whether `node` answers a trivial request soon. If not, it may be frozen, and a real request would wait for long.
    pub(crate) async fn is_prompt(&self, node: NodeId) -> bool {
        let Some(connection) = self.connections.get(&node) else { return false };
        is_prompt(connection).await
    }

    /// The nodes that have not failed.
    pub(crate) fn available(&self) -> NodeSet {
        self.connections.keys().copied().collect()
    }

    pub(crate) fn fail(&mut self, node: NodeId, why: String) {
        if self.is_logging {
            self.env.log(&format!("warning: node {} cannot be used: {why}", node.0));
        }
        self.connections.remove(&node);
        self.failures.insert(node, why);
    }

    /// Whether a node has failed for this reason.
    pub(crate) fn has_failure(&self, why: &str) -> bool {
        self.failures.values().any(|known| known == why)
    }

    /// An error that also lists the failed nodes.
    pub(crate) fn error(&self, what: &str) -> Error {
        let failures = self.failures.iter().map(|(node, why)| format!("\n  node {}: {why}", node.0));
        Error::Unavailable(format!("{what}{}", String::from_iter(failures)))
    }

    /// Sends the requests at once, and returns every result. A node that has failed before has none.
    pub(crate) async fn try_each(&self, requests: impl IntoIterator<Item = (NodeId, Request)>) -> Vec<Answer> {
        let mut asked = Vec::new();
        for (node, request) in requests {
            if let Some(connection) = self.connections.get(&node) {
                asked.push(self.ask_one(node, connection, request));
            }
        }
        join_all(asked).await
    }

    /// Sends `request` to one node. The future is boxed, so that its state is not a part of every step that makes a
    /// request.
    fn ask_one(&self, node: NodeId, connection: &Connection, request: Request) -> Pending<'static, Answer> {
        let env = self.env.clone();
        let connection = connection.clone();
        Box::pin(async move { (node, ask(&env, &connection, &request).await) })
    }

    /// Like [`Self::try_each`], and fails the nodes that have no reply.
    pub(crate) async fn ask_each(
        &mut self,
        requests: impl IntoIterator<Item = (NodeId, Request)>,
    ) -> BTreeMap<NodeId, Reply> {
        let results = self.try_each(requests).await.into_iter();
        results.filter_map(|(node, result)| Some((node, result.map_err(|why| self.fail(node, why)).ok()?))).collect()
    }

    /// `request` for each available node.
    pub(crate) fn to_all(&self, request: &Request) -> Vec<(NodeId, Request)> {
        self.connections.keys().map(|node| (*node, request.clone())).collect()
    }

    /// `request` for each member, also for those that have failed.
    pub(crate) fn to_members(&self, request: &Request) -> Vec<(NodeId, Request)> {
        self.cluster.metadata.nodes().map(|(node, _)| (node, request.clone())).collect()
    }

    pub(crate) async fn ask_all(&mut self, request: &Request) -> BTreeMap<NodeId, Reply> {
        self.ask_each(self.to_all(request)).await
    }

    /// Releases the snapshots of `nodes` without waiting, because one may hang while others are paused.
    pub(crate) fn release_soon(&self, id: BackupId, nodes: &NodeSet) {
        for connection in nodes.iter().filter_map(|node| self.connections.get(&node)) {
            connection.notify(cluster::encode(&PREFIX, &Request::Release(id)));
        }
    }

    /// Drops the snapshots of all nodes. One that is not reached lets its snapshot expire.
    pub(crate) async fn release(&self, id: BackupId) {
        self.try_each(self.to_all(&Request::Release(id))).await;
    }

    /// Also drops the snapshots of the quorum tables.
    pub(crate) async fn abandon(&self, id: BackupId) {
        self.release(id).await;
        self.step_quorum(id, QuorumStep::Release).await;
    }

    /// Has all nodes take a step whose failure does no harm.
    pub(crate) async fn step_quorum(&self, id: BackupId, step: QuorumStep) {
        self.try_each(self.to_all(&Request::Quorum(id, step))).await;
    }

    /// Has the nodes pin their files. They record writes from then on, so a straggler is not waited for long.
    pub(crate) async fn pin(&mut self, request: &Request, coverage: &Coverage) {
        let env = self.env.clone();
        let asked = self.connections.iter().map(|(node, connection)| self.ask_one(*node, connection, request.clone()));
        let mut asked = FuturesUnordered::from_iter(asked);
        let mut pinned = NodeSet::new();
        let mut deadline = env.now().mono + CHECKPOINT_TIMEOUT;
        loop {
            let timeout = async {
                env.sleep(Micros(deadline.0.saturating_sub(env.now().mono.0))).await;
                None
            };
            match race(asked.next(), timeout).await {
                Some((node, Ok(_))) => drop(pinned.insert(node)),
                Some((node, Err(why))) => self.fail(node, why),
                None => break,
            }
            if coverage.check(&pinned).is_ok() {
                deadline = deadline.min(env.now().mono + STRAGGLER_WAIT);
            }
        }
        for node in self.available().without(&pinned).iter() {
            self.fail(node, "it has not finished a checkpoint in time".to_owned());
        }
    }

    /// Runs `survey` on the nodes that have not failed.
    pub(crate) async fn survey(&self, survey: &mut Survey) {
        let ask = |node: NodeId, request: Vec<u8>| {
            let connection = self.connections[&node].clone();
            async move { (node, connection.relay(request, TIMEOUT).await.map_err(plain)) }
        };
        let mut asked: FuturesUnordered<_> =
            self.connections.keys().map(|node| ask(*node, survey.request().to_vec())).collect();
        while let Some((node, reply)) = asked.next().await {
            survey.on_reply(node, reply.as_deref().map_err(String::clone));
        }
    }

    /// The signed policy of each node that answers, which is not verified.
    pub(crate) async fn policies(&self) -> Result<BTreeMap<NodeId, Option<Bytes>>, Error> {
        let mut request = Vec::new();
        quorum::encode(&quorum::message::Request::GetPolicy(0), &mut request);
        let mut policies = BTreeMap::new();
        for (node, answer) in self.relay_to_all(&request).await? {
            if let Some(quorum::message::Reply::Policy(signed)) = quorum::decode(&answer) {
                policies.insert(node, signed);
            }
        }
        Ok(policies)
    }
}

#[cfg(test)]
mod tests;
