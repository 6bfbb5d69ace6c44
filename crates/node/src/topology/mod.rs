//! Runs the `cluster` crate's agent, which keeps the node's topology and schema current. See
//! `docs/reference/moves.md`.

mod discover;
mod dropped;
mod files;
mod host;
mod rows;

pub use discover::removed_nodes;
pub(crate) use discover::{discover, newest, wait_for_cluster};
pub(crate) use dropped::drop_tables;
pub(crate) use files::Files;
pub(crate) use host::Host;
pub(crate) use rows::RowMover;

use crate::clock::Clock;
use crate::peers::ClusterView;
use arc_swap::ArcSwap;
use cluster::{Agent, AwaitedDrops, Change, Cluster, Input, Listing, Outage, Request, Status, Stored};
use protocol::{GroupSet, Hlc, NoHooks, NodeClock, NodeId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The most callbacks that wait. The oldest is dropped first; its client has timed out by then.
const WAITING_MAX: usize = 4096;

/// Interval between checks whether all nodes refuse a dropped table.
const DROP_POLL: Duration = Duration::from_millis(500);

type Waiter = Box<dyn FnOnce(Result<(), String>)>;

/// The handle of the agent. It lives on the node's thread, and steps the agent as soon as it has an input.
pub(crate) struct TopologyService {
    agent: RefCell<Agent<NoHooks>>,
    inbox: RefCell<Vec<Input>>,
    /// Weak, because the host's parts hold this handle.
    host: OnceCell<Weak<Host>>,
    is_stepping: Cell<bool>,
    /// The adopted metadata, readable on any thread.
    pub(crate) current: Arc<ArcSwap<Cluster>>,
    waiting: RefCell<BTreeMap<u64, Waiter>>,
    last_ticket: Cell<u64>,
    time: Clock,
    pub(crate) clock: Arc<NodeClock>,
}

impl TopologyService {
    pub(crate) fn new(config: cluster::Config, stored: Stored, time: Clock, clock: Arc<NodeClock>) -> Rc<Self> {
        let current = Arc::new(ArcSwap::new(Arc::clone(&stored.cluster)));
        let (inbox, host, is_stepping, waiting, last_ticket) = Default::default();
        let agent = RefCell::new(Agent::new(config, stored, NoHooks));
        Rc::new(Self { agent, inbox, host, is_stepping, current, waiting, last_ticket, time, clock })
    }

    /// Starts to perform effects. Call it before the stores get any request.
    pub(crate) fn connect(&self, host: &Rc<Host>) {
        self.host.get_or_init(|| Rc::downgrade(host));
        self.step();
    }

    /// False while the node starts or stops.
    pub(crate) fn is_running(&self) -> bool {
        self.host().is_some()
    }

    /// `None` while the node starts or stops.
    fn host(&self) -> Option<Rc<Host>> {
        self.host.get().and_then(Weak::upgrade)
    }

    /// Must not be called while the switch is borrowed.
    pub(crate) fn give(&self, input: Input) {
        self.inbox.borrow_mut().push(input);
        self.step();
    }

    fn step(&self) {
        let Some(host) = self.host.get().and_then(Weak::upgrade) else { return };
        // An effect may give the agent an input. The outer call then takes it from the inbox.
        if self.is_stepping.replace(true) {
            return;
        }
        loop {
            let effects = self.agent.borrow_mut().step(self.time.now(), &self.clock, self.inbox.take());
            for effect in effects {
                host.perform(effect);
            }
            let trust = self.agent.borrow().schema_trust(self.time.now());
            host.view.staleness.set_trust(trust);
            host.view.detection.set_isolated(trust.is_isolated);
            if self.inbox.borrow().is_empty() {
                return self.is_stepping.set(false);
            }
        }
    }

    /// Takes a peer's message if it is of the agent's kind.
    pub(crate) fn takes(&self, from: NodeId, bytes: &[u8]) -> bool {
        if bytes.first() != cluster::PREFIX.first() {
            return false;
        }
        match cluster::Message::decode(bytes) {
            Some(message) => self.give(Input::Message(from, message)),
            None => tracing::debug!(peer = from.0, "dropped a malformed message about the cluster's metadata"),
        }
        true
    }

    fn wait(&self, waiter: Waiter) -> u64 {
        self.last_ticket.set(self.last_ticket.get() + 1);
        let mut waiting = self.waiting.borrow_mut();
        waiting.insert(self.last_ticket.get(), waiter);
        if waiting.len() > WAITING_MAX {
            waiting.pop_first();
        }
        self.last_ticket.get()
    }

    fn answer(&self, ticket: u64, result: Result<(), String>) {
        let waiter = self.waiting.borrow_mut().remove(&ticket);
        if let Some(waiter) = waiter {
            waiter(result);
        }
    }

    /// Calls `agreed` once the nodes that are up have this version of the schema, and none can serve the `drops`.
    pub(crate) fn when_agreed(&self, version: u64, drops: AwaitedDrops, agreed: impl FnOnce() + 'static) {
        self.give(Input::AwaitSchema(self.wait(Box::new(|_| agreed())), version, drops));
    }

    /// Makes a change that this node has decided on.
    pub(crate) async fn change(&self, change: Change) -> Result<(), String> {
        let (done, result) = tokio::sync::oneshot::channel();
        self.give(Input::Change(self.wait(Box::new(move |result| drop(done.send(result)))), change));
        result.await.unwrap_or_else(|_| Err("the node is stopping".to_owned()))
    }

    /// Waits for the GC watermark from which nothing reads a table that this `version` of the schema has dropped,
    /// outside the `skipped` groups.
    pub(crate) async fn drop_bound(&self, view: &ClusterView, version: u64, skipped: GroupSet) -> Hlc {
        loop {
            let bound = self.agent.borrow().drop_bound(self.time.now(), version, skipped);
            if let Some(bound) = bound {
                // No watermark covers an ephemeral read that has passed its first round, but its client's deadline
                // does.
                sleep(view.config.timeouts.client_deadline).await;
                return bound;
            }
            sleep(DROP_POLL).await;
        }
    }

    /// See [`Agent::is_left_behind`].
    fn is_left_behind(&self) -> bool {
        self.agent.borrow().is_left_behind(self.time.now())
    }

    pub(crate) fn set_stream_rate(&self, rate: u64) {
        self.agent.borrow_mut().set_stream_rate(rate);
    }

    /// See [`Agent::purge_limit`].
    pub(crate) fn purge_limit(&self) -> Hlc {
        self.agent.borrow().purge_limit(self.time.now())
    }

    /// See [`Agent::purge_limit_ahead`].
    pub(crate) fn purge_limit_ahead(&self) -> Hlc {
        self.agent.borrow().purge_limit_ahead(self.time.now())
    }

    /// Serves a request of `accordd node`, which starts with the agent's prefix.
    pub(crate) fn relay(self: &Rc<Self>, request: &[u8], is_operator: bool, answer: impl FnOnce(Vec<u8>) + 'static) {
        let request: Option<Request> = request.strip_prefix(&cluster::PREFIX).and_then(cluster::decode);
        if is_operator && request == Some(Request::Explain) {
            return answer(cluster::encode(&[], &Ok::<_, String>(self.explanation())));
        }
        if is_operator && request == Some(Request::Stuck) {
            return answer(cluster::encode(&[], &Ok::<_, String>(self.stuck())));
        }
        if is_operator && let (Some(Request::Preview(nodes)), Some(host)) = (&request, self.host()) {
            let checked = host.check(&Change::Abandon(nodes.clone(), Vec::new()));
            let loss = checked.and_then(|()| self.agent.borrow().abandonment(self.time.now(), nodes));
            return answer(cluster::encode(&[], &loss));
        }
        let service = Rc::downgrade(self);
        let reply = move |result: Result<(), String>| {
            let listing = result.and_then(|()| Ok(service.upgrade().ok_or("the node is stopping")?.listing()));
            answer(cluster::encode(&[], &listing));
        };
        match (request, self.host()) {
            _ if !is_operator => reply(Err("only a superuser may list or change the nodes".to_owned())),
            (Some(Request::List), _) => reply(Ok(())),
            (Some(Request::Change(change)), Some(host)) => match host.check(&change) {
                Ok(()) => self.give(Input::Change(self.wait(Box::new(reply)), change)),
                refusal => reply(refusal),
            },
            // The agent knows of no peer that is up yet, and would give the wrong reason.
            (Some(Request::Check(_)), Some(host)) if host.admission.awaits_founding() => {
                reply(Err(cluster::NOT_FOUNDED.to_owned()))
            }
            (Some(Request::Check(change)), Some(host)) => {
                let checked = host.check(&change).and_then(|()| self.agent.borrow().check(self.time.now(), &change));
                reply(checked);
            }
            _ => reply(Err("the request is malformed".to_owned())),
        }
    }

    pub(crate) fn listing(&self) -> Listing {
        let mut listing = self.agent.borrow().listing(self.time.now());
        // The agents' statuses are the failure detector, but an agent sends none until its node is admitted.
        if let Some(host) = self.host().filter(|host| host.admission.awaits_founding()) {
            for row in &mut listing.nodes {
                row.up = !host.view.presence.is_down(NodeId(row.id));
            }
        }
        listing
    }

    /// What a change of the members or of the replicas waits for.
    pub(crate) fn waits_for(&self) -> Option<String> {
        self.agent.borrow().waits_for(self.time.now())
    }

    /// Like [`Self::waits_for`], with the transaction that cannot finish if this node has one.
    fn explanation(&self) -> Option<String> {
        let awaited = self.waits_for()?;
        let cause = self.stuck().or_else(|| Some(format!("the cluster also waits for {}", self.outage()?)));
        Some(match cause {
            Some(cause) => format!("{awaited}; {cause}"),
            None => awaited,
        })
    }

    fn stuck(&self) -> Option<String> {
        self.host()?.health.stuck.borrow().clone()
    }

    /// See [`Agent::outage`].
    pub(crate) fn outage(&self) -> Option<Outage> {
        self.agent.borrow().outage(self.time.now())
    }

    /// See [`Agent::reaches_quorum`].
    pub(crate) fn reaches_quorum(&self) -> bool {
        self.agent.borrow().reaches_quorum(self.time.now())
    }

    /// The statuses of the members that are up, including this node.
    pub(crate) fn statuses(&self) -> BTreeMap<NodeId, Status> {
        self.agent.borrow().statuses(self.time.now())
    }
}
