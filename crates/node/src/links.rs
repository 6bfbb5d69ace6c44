//! The links to the peers, which follow the members of the cluster.

pub(crate) mod forwarding;

use crate::identities::unix_seconds;
use arc_swap::{ArcSwap, ArcSwapOption};
use auth::{AdminPublic, Identity, IdentityRecord};
use cluster::{Cluster, Member, State};
use forwarding::Forwarding;
use protocol::{NodeId, NodeSet};
use settings::Config;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::task::{JoinHandle, spawn_local};
use tracing::warn;
use transport::{Endpoint, Link};

/// The links of a node, readable on any thread.
#[derive(Clone, Default)]
pub(crate) struct Links {
    by_peer: Arc<ArcSwap<BTreeMap<NodeId, Arc<Link>>>>,
    forwarding: Arc<ArcSwapOption<Forwarding>>,
}

impl Links {
    /// The current links, by peer.
    pub(crate) fn all(&self) -> Arc<BTreeMap<NodeId, Arc<Link>>> {
        self.by_peer.load_full()
    }

    /// Calls `action` on the link to `peer`, if there is one.
    pub(crate) fn with<T>(&self, peer: NodeId, action: impl FnOnce(&Link) -> T) -> Option<T> {
        self.by_peer.load().get(&peer).map(|link| action(link))
    }

    pub(crate) fn set_forwarding(&self, forwarding: Option<Forwarding>) {
        self.forwarding.store(forwarding.map(Arc::new));
    }

    /// Sends `message` through one node of each distant data centre, where that pays. Returns the recipients that it
    /// has served.
    pub(crate) fn forward(&self, recipients: &NodeSet, message: &[u8]) -> NodeSet {
        self.forwarding.load().as_ref().map(|forwarding| forwarding.send(self, recipients, message)).unwrap_or_default()
    }

    /// Whether `peer` is connected and takes part in Accord.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.with(peer, Link::connected_to).flatten().is_some()
    }
}

/// Verifies that the administrator has signed `record` for `node`. Returns it or its successor, if that is valid now.
pub(crate) fn identity_of(
    endpoint: &Endpoint,
    admin: &AdminPublic,
    node: NodeId,
    record: &[u8],
) -> Result<Identity, String> {
    let ring = endpoint.ring();
    let signed = IdentityRecord::decode(record).and_then(|record| record.verify_signature(admin, ring.cluster()));
    let identity = ring.newest(signed.map_err(|error| error.to_string())?);
    identity.check_period(unix_seconds()).map_err(|error| error.to_string())?;
    match identity {
        identity if identity.id() == node.0 && identity.role() == auth::Role::Node => Ok(identity),
        _ => Err(format!("the identity is not that of node {}", node.0)),
    }
}

type Watcher = Rc<OnceCell<Box<dyn Fn(NodeId)>>>;

/// The member that a link was opened for, and its task unless it could not be opened.
type Dialled = (Member, Option<JoinHandle<()>>);

/// Opens and closes the links. It lives on the node's thread.
pub(crate) struct Dialler {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) links: Links,
    /// `None` if MACs are off.
    pub(crate) admin: Option<AdminPublic>,
    config: Arc<Config>,
    /// The identities in the configuration. They override those in the metadata, which any member can change.
    configured: BTreeMap<NodeId, Option<Identity>>,

    dialled: RefCell<BTreeMap<NodeId, Dialled>>,
    watcher: Watcher,
    /// The runtimes of the workers after the first.
    runtimes: Vec<Handle>,
}

impl Dialler {
    /// The key ring of `endpoint` must have the nodes of the configuration.
    pub(crate) fn new(endpoint: Arc<Endpoint>, config: Arc<Config>, admin: Option<AdminPublic>) -> Self {
        let configured = endpoint.ring().peers().map(|peer| (NodeId(peer), endpoint.ring().identity(peer))).collect();
        let (links, dialled, watcher) = Default::default();
        Self { endpoint, links, admin, config, configured, dialled, watcher, runtimes: Vec::new() }
    }

    /// Runs the links on these runtimes as well as on the calling thread.
    pub(crate) fn spread_over(self, runtimes: Vec<Handle>) -> Self {
        Self { runtimes, ..self }
    }

    /// Sets what to call each time a link goes down or comes up.
    pub(crate) fn watch(&self, changed: impl Fn(NodeId) + 'static) {
        self.watcher.get_or_init(|| Box::new(changed));
    }

    /// Marks frames with the epoch of `cluster`, and links this node to its members and to the nodes of `kept`.
    pub(crate) fn follow(&self, cluster: &Cluster, kept: &NodeSet) {
        self.endpoint.set_epoch(cluster.epoch().0);
        if cluster.epoch().0 > 1 {
            self.endpoint.set_directory(cluster.metadata.encode().into());
            let removed = cluster.metadata.members.iter().filter(|(_, member)| member.state == State::Left);
            self.endpoint.set_removed(removed.map(|(node, _)| node.0).collect());
        }
        let members = cluster
            .metadata
            .members
            .iter()
            .filter(|(node, member)| member.state != State::Left || kept.contains(**node));
        let mut wanted: BTreeMap<NodeId, Member> =
            members.map(|(node, member)| (*node, Member { state: State::Normal, ..member.clone() })).collect();
        wanted.extend(
            self.configured
                .keys()
                .filter(|node| wanted.contains_key(node) || kept.contains(**node))
                .map(|node| (*node, Member::default()))
                .collect::<Vec<_>>(),
        );
        wanted.remove(&NodeId(self.endpoint.own()));
        let mut dialled = self.dialled.borrow_mut();
        let mut links = BTreeMap::clone(&self.links.all());
        dialled.retain(|node, (member, _)| wanted.get(node) == Some(member));
        for (node, link) in &links {
            if !dialled.contains_key(node) {
                link.close();
            }
        }
        links.retain(|node, _| dialled.contains_key(node));
        let ring = self.endpoint.ring();
        for peer in ring.peers() {
            if !wanted.contains_key(&NodeId(peer)) {
                ring.remove_peer(peer);
            }
        }
        for (node, member) in wanted {
            if let Entry::Vacant(vacant) = dialled.entry(node) {
                let opened = self.open(node, &member).inspect_err(|why| warn!("no link to node {}: {why}", node.0));
                let (link, task) = opened.ok().unzip();
                links.extend(link.map(|link| (node, link)));
                vacant.insert((member, task));
            }
        }
        self.links.by_peer.store(Arc::new(links));
    }

    /// Opens the links to the members whose identities had expired, if they have been renewed.
    pub(crate) fn retry_unopened(&self) {
        let mut links = BTreeMap::clone(&self.links.all());
        for (node, (member, task)) in self.dialled.borrow_mut().iter_mut() {
            if let Entry::Vacant(vacant) = links.entry(*node)
                && let Ok((link, running)) = self.open(*node, member)
            {
                vacant.insert(link);
                *task = Some(running);
            }
        }
        self.links.by_peer.store(Arc::new(links));
    }

    fn open(&self, node: NodeId, member: &Member) -> Result<(Arc<Link>, JoinHandle<()>), String> {
        let stored = || self.admin.map(|admin| identity_of(&self.endpoint, &admin, node, &member.identity)).transpose();
        let identity = self.configured.get(&node).cloned().map_or_else(stored, Ok)?;
        self.endpoint.ring().set_peer(node.0, identity).map_err(|error| error.to_string())?;
        let address = self.config.addresses(node, member).ok_or("its address is invalid")?.peer_addr.to_string();
        let (link, task) =
            transport::link(Arc::clone(&self.endpoint), node.0, address).map_err(|error| error.to_string())?;
        let link = Arc::new(link);
        let watcher = Rc::clone(&self.watcher);
        let watched = Arc::clone(&link);
        let watching = async move {
            loop {
                watched.changed().await;
                if let Some(changed) = watcher.get() {
                    changed(node);
                }
            }
        };
        // The set ends the task when it is dropped.
        let mut running = JoinSet::new();
        match (node.0 as usize % (self.runtimes.len() + 1)).checked_sub(1) {
            Some(other) => running.spawn_on(task.run(), &self.runtimes[other]),
            None => running.spawn_local(task.run()),
        };
        Ok((
            link,
            spawn_local(async move {
                tokio::select! { _ = running.join_next() => {}, () = watching => {} }
            }),
        ))
    }

    /// Closes all links. Returns their tasks, which end once the queues are written.
    pub(crate) fn close(&self) -> Vec<JoinHandle<()>> {
        for link in self.links.all().values() {
            link.close();
        }
        self.dialled.borrow_mut().values_mut().filter_map(|(_, task)| task.take()).collect()
    }
}
