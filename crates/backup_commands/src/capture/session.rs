//! The connections of one task of a capture, which it makes again when nodes have failed.

use super::Capture;
use crate::Error;
use crate::nodes::{Nodes, Patience};
use crate::ownership;
use backup::wire::{Reply, Request};
use protocol::{Micros, NodeId};

/// After this many retry pauses, a task tries again to reach the nodes that it lacks.
const PAUSES_PER_RECONNECT: u64 = 10;

/// Connects, and remembers all members as contacts, because those of the command may leave the cluster.
pub(super) async fn connect(capture: &Capture, patience: Patience) -> Result<Nodes, Error> {
    let target = capture.target.borrow().clone();
    let mut nodes = Nodes::connect_quietly(&target, patience).await?;
    nodes.version().await?;
    let identity = ownership::identity(&nodes).await?;
    let known = capture.ownership.borrow().clone();
    if known.excludes(&mut nodes, identity).await? {
        capture.is_cluster_replaced.set(true);
    }
    if capture.is_cluster_replaced.get() {
        return Err(ownership::foreign(&capture.location));
    }
    capture.identity.set(identity);
    let mut target = capture.target.borrow_mut();
    target.cluster_id = Some(nodes.cluster_id.clone());
    let mut contacts = nodes.addresses();
    contacts.extend(Vec::from_iter(target.contacts.drain(..).filter(|known| !contacts.contains(known))));
    target.contacts = contacts;
    Ok(nodes)
}

pub(super) struct Session<'a> {
    capture: &'a Capture,
    nodes: Option<Nodes>,
    connected_at: Micros,
    /// Chooses the node that is asked first.
    turn: usize,
    last_asked: Option<NodeId>,
}

impl<'a> Session<'a> {
    pub(super) fn new(capture: &'a Capture) -> Self {
        Self { capture, nodes: None, connected_at: Micros(0), turn: 0, last_asked: None }
    }

    pub(super) async fn nodes(&mut self) -> Result<&mut Nodes, Error> {
        if self.nodes.as_ref().is_none_or(|nodes| nodes.available().is_empty()) {
            self.nodes = Some(connect(self.capture, Patience::Short).await?);
            self.connected_at = self.capture.env.now().mono;
        }
        Ok(self.nodes.as_mut().expect("the session is connected"))
    }

    /// The answer of the first node that has one.
    pub(super) async fn ask(&mut self, request: &Request) -> Result<Reply, Error> {
        self.nodes().await?;
        let nodes = self.nodes.as_mut().expect("the session is connected");
        let available = Vec::from_iter(nodes.available().iter());
        // The nodes of a region may freeze together, and each would cost a whole timeout. Slow ones are asked last.
        for offset in 0..2 * available.len() {
            let index = (self.turn + offset) % available.len();
            let node = available[index];
            let is_untried = offset < available.len() && self.last_asked.is_some_and(|last| last != node);
            if is_untried && !nodes.is_prompt(node).await {
                continue;
            }
            self.last_asked = Some(node);
            if let Some((_, reply)) = nodes.ask_each([(node, request.clone())]).await.pop_first() {
                self.turn = nodes.available().iter().position(|other| other == node).unwrap_or(index);
                return Ok(reply);
            }
        }
        Err(nodes.error("no node can read the changes"))
    }

    /// Turns to another node. The trouble that one node reports may be that of its own links.
    pub(super) fn rotate(&mut self) {
        self.turn += 1;
        if self.is_old() && self.nodes.as_ref().is_some_and(|nodes| !nodes.has_all()) {
            self.nodes = None;
        }
    }

    fn is_old(&self) -> bool {
        (self.capture.env.now().mono - self.connected_at).0 >= self.capture.retry_pause().0 * PAUSES_PER_RECONNECT
    }

    /// Sends a request to all nodes that can be reached, also to those that have returned or joined.
    pub(super) async fn tell_all(&mut self, request: &Request) {
        let is_old = self.is_old();
        let Ok(nodes) = self.nodes().await else { return };
        nodes.ask_all(request).await;
        if is_old {
            if nodes.describe().await.is_err() || !nodes.has_all() {
                self.nodes = None;
            }
            self.connected_at = self.capture.env.now().mono;
        }
    }
}
