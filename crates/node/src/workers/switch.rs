//! Routes messages between the peer links, the command stores and the coordinator.
//!
//! Each worker has a switch. It is shared by the worker's actors and is not an actor itself, which saves a mailbox hop.
//! It preserves batching: each call sends at most one batch to each store and coordinator. Messages to the local node
//! are passed without encoding.
//!
//! A worker calls its own stores directly with requests, unless an earlier batch is still in a store's mailbox.

use super::store_inboxes::{StoreInboxes, take_batch};
use super::{Services, ToWorker, Workers};
use crate::links::Links;
use crate::lock::lock;
use crate::peers::Presence;
use crate::peers::admission::{Admission, relief_of};
use crate::storage::log::StoreLog;
use cluster::admission::ReplicaState;
use command_store::actor::{DirectStore, StoreReplies, StoreReply};
use command_store::{FanIn, StoreInput};
use coordinator::CoordinatorInput;
use coordinator::actor::{Output, Statuses};
use cql_server::PortGroup;
use protocol::message::{CheckStatusReply, Message, Reply, ReplyVerb, Request, Unavailable, Verb};
use protocol::{
    Ballot, Epoch, Inbox, NodeClock, NodeId, NodeSet, ProgressCheck, StoreId, Suspicions, Tell, Topology, TxnId, codec,
};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use transport::{Link, SendError};

/// The buffer of a larger message is freed once that is queued.
const BUFFER_KEPT_MAX: usize = 1 << 20;

/// The node state that the switch uses.
pub(crate) struct SwitchContext {
    pub(crate) node: NodeId,
    /// The index of the switch's worker.
    pub(crate) index: usize,
    pub(crate) workers: Arc<Workers>,
    pub(crate) links: Links,
    pub(crate) presence: Presence,
    pub(crate) admission: Arc<Admission>,
    pub(crate) port: Arc<PortGroup>,
}

/// The switch never calls back, so borrows cannot nest.
pub(crate) type SharedSwitch = Rc<RefCell<Switch>>;

/// Runs `route`, which makes one call to the switch, and then this worker's stores on what it routed to them. No store
/// may be running.
pub(crate) fn route_and_run<T>(switch: &SharedSwitch, route: impl FnOnce(&mut Switch) -> T) -> T {
    switch.borrow_mut().to_stores.may_call = true;
    let result = route(&mut switch.borrow_mut());
    // The store calls the switch, so the borrow must end before the store runs.
    let next_store = || switch.borrow_mut().to_stores.calls.pop();
    while let Some(store) = next_store() {
        store.call();
    }
    result
}

/// A worker's message router.
pub(crate) struct Switch {
    context: SwitchContext,
    /// The node's topology as of the current call.
    topology: Arc<Topology>,
    /// Read at the first request of each call.
    replica: Option<ReplicaState>,
    fan_in: FanIn,
    to_stores: StoreInboxes,
    to_workers: Vec<Outgoing>,
    buffer: Vec<u8>,
}

/// What one call sends to one worker.
#[derive(Default)]
struct Outgoing {
    inputs: Inbox<CoordinatorInput>,
    statuses: Statuses,
    /// Replies to requests that the worker's switch has spread over several stores.
    replies: StoreReplies,
}

impl Switch {
    pub(crate) fn new(context: SwitchContext) -> Self {
        let Workers { slices, handles, topology, .. } = &*context.workers;
        let topology = Arc::clone(&topology.read().unwrap_or_else(PoisonError::into_inner));
        Self {
            topology,
            replica: None,
            fan_in: FanIn::of_worker(*slices, context.index, handles.len()),
            to_stores: StoreInboxes::new(slices.count().into()),
            to_workers: handles.iter().map(|_| Outgoing::default()).collect(),
            buffer: Vec::new(),
            context,
        }
    }

    /// Lets [`route_and_run`] call a store of this worker.
    pub(crate) fn add_local(&mut self, id: StoreId, store: DirectStore<StoreLog>) {
        self.to_stores.add_local(id, store);
    }

    /// Runs `route` and fills the mailboxes, while no switch adopts a topology.
    fn batch<T>(&mut self, route: impl FnOnce(&mut Self) -> T) -> T {
        let workers = Arc::clone(&self.context.workers);
        let topology = workers.topology.read().unwrap_or_else(PoisonError::into_inner);
        if !Arc::ptr_eq(&topology, &self.topology) {
            self.topology = Arc::clone(&topology);
        }
        let result = route(self);
        self.flush();
        result
    }

    /// Routes the messages of one frame of about `bytes`. Returns false if they wait for the sender's `epoch`.
    pub(crate) fn take_frame(&mut self, from: NodeId, epoch: Epoch, bytes: usize, messages: Vec<Message>) -> bool {
        self.batch(|switch| {
            let passed = if epoch <= switch.topology.epoch() {
                Some((from, messages))
            } else {
                lock(&switch.context.workers.gate).pass(epoch, messages.len(), bytes, (from, messages))
            };
            let Some((_, messages)) = passed else { return false };
            for message in messages {
                switch.deliver(from, message);
            }
            true
        })
    }

    /// Passes a new topology to all stores and coordinators, and then the messages that waited for it. The other switches
    /// wait meanwhile, so that no actor hears from one that has the topology before it has it too.
    pub(crate) fn adopt(&mut self, topology: Arc<Topology>) {
        let workers = Arc::clone(&self.context.workers);
        let mut shared = workers.topology.write().unwrap_or_else(PoisonError::into_inner);
        self.to_stores.push_to_all(|| StoreInput::Topology(Arc::clone(&topology)));
        for outgoing in &mut self.to_workers {
            outgoing.inputs.push(CoordinatorInput::Topology(Arc::clone(&topology)));
        }
        *shared = Arc::clone(&topology);
        self.topology = topology;
        for (from, messages) in lock(&workers.gate).open(self.topology.epoch()) {
            for message in messages {
                self.deliver(from, message);
            }
        }
        self.flush();
    }

    /// Makes the stores refuse transactions on dropped tables.
    pub(crate) fn refuse_tables(&mut self, dropped: &protocol::DroppedTables) {
        self.batch(|switch| switch.to_stores.push_to_all(|| StoreInput::Dropped(dropped.clone())));
    }

    /// Makes the stores end the snapshots of clients.
    pub(crate) fn evict_snapshots(&mut self) {
        self.batch(|switch| switch.to_stores.push_to_all(|| StoreInput::EvictSnapshots));
    }

    /// Notifies the stores that the link to `peer` went down or came up.
    pub(crate) fn peer_changed(&mut self, peer: NodeId) {
        self.batch(|switch| switch.to_stores.push_to_all(|| StoreInput::PeerChanged(peer)));
    }

    /// Passes the failure detector's advice to all coordinators and stores.
    pub(crate) fn suspect(&mut self, suspicions: &Arc<Suspicions>) {
        // The coordinators come first, so that they have it for the progress checks that the stores then request.
        self.batch(|switch| {
            for outgoing in &mut switch.to_workers {
                outgoing.inputs.push(CoordinatorInput::Suspicions(Arc::clone(suspicions)));
            }
        });
        self.batch(|switch| switch.to_stores.push_to_all(|| StoreInput::Suspicions(Arc::clone(suspicions))));
    }

    /// Routes a store's requests for progress checks.
    pub(crate) fn take_checks(&mut self, checks: Vec<ProgressCheck>) {
        self.batch(|switch| {
            for check in checks {
                switch.tell_coordinator(CoordinatorInput::ProgressCheck(check));
            }
        });
    }

    /// Merges and routes the replies of a command store.
    pub(crate) fn take_replies(&mut self, replies: StoreReplies) {
        self.batch(|switch| {
            for reply in replies {
                switch.reduce(reply);
            }
        });
    }

    fn reduce(&mut self, part: StoreReply) {
        if let Some(worker) = self.fan_in.worker_of(part.ticket).filter(|worker| *worker != self.context.index) {
            self.to_workers[worker].replies.push(part);
        } else if let Some(reply) = self.fan_in.reduce(part.ticket, part.reply) {
            self.answer(part.to, reply);
        }
    }

    /// Routes the coordinator's output.
    pub(crate) fn take_output(&mut self, Output { sends, propagates, statuses }: Output) {
        self.batch(|switch| {
            for (to, message) in sends {
                switch.send(&to, message);
            }
            for propagate in propagates {
                switch.to_stores.push_to_all(|| StoreInput::Propagate(propagate.clone()));
            }
            for (to, reply) in statuses {
                switch.send_reply(to, reply);
            }
        });
    }

    fn tell_coordinator(&mut self, input: CoordinatorInput) {
        let worker = input.worker(self.to_workers.len());
        self.to_workers[worker].inputs.push(input);
    }

    fn deliver(&mut self, from: NodeId, message: Message) {
        match message {
            Message::Request(request) => self.spread(from, request),
            Message::Reply(reply) if cluster::Input::is_comparison(&reply) => {
                let input = cluster::Input::Reply(from, reply);
                self.context.workers.handles[0].send(ToWorker::Node(Box::new(|node| node.tell_agent(input))));
            }
            Message::Reply(reply) if protocol::message::ReadResolved::is_answered_by(&reply) => {
                let take = move |node: &Rc<dyn Services>| node.take_round_reply(from, reply);
                self.context.workers.handles[0].send(ToWorker::Node(Box::new(take)));
            }
            Message::Reply(reply) => {
                self.tell_coordinator(CoordinatorInput::Reply { from, reply });
            }
            Message::InformDurable(inform) => {
                self.to_stores.push_to_all(|| StoreInput::InformDurable(inform.clone()));
            }
            Message::Delegate(request) => self.tell_coordinator(CoordinatorInput::Delegate(request)),
            Message::InformDelegated(_) => {}
            Message::InformTraced(session) => self.context.port.add_remote_trace(session),
        }
    }

    fn spread(&mut self, from: NodeId, request: Request) {
        let id = request.txn_id;
        let ballot = request.verb.ballot();
        if let Some(why) =
            self.replica.get_or_insert_with(|| self.context.admission.replica_state()).refuses(&request, relief_of)
        {
            let verb = ReplyVerb::Unavailable(Unavailable { why: why.to_owned() });
            return self.answer(from, Reply { txn_id: id, ballot, verb });
        }
        let asks_coordinator = matches!(request.verb, Verb::CheckStatus(_));
        let node = self.context.node;
        let topology = &self.topology;
        let to_stores = &mut self.to_stores.inputs;
        let mut is_taken = false;
        let deliver = |store: StoreId, input| {
            is_taken = true;
            to_stores[usize::from(store.0)].push(input);
        };
        self.fan_in.spread(from, request, |key| topology.handles(node, id, key), deliver);
        if !is_taken && asks_coordinator {
            // This node replicates none of the transaction's keys, but it may be the coordinator.
            let verb = ReplyVerb::CheckStatusReply(CheckStatusReply { is_coordinating: false, slices: Vec::new() });
            self.answer(from, Reply { txn_id: id, ballot, verb });
        }
    }

    /// Sends this node's merged reply. Status replies pass through the coordinator, which adds whether it is working on
    /// the transaction.
    fn answer(&mut self, to: NodeId, reply: Reply) {
        if matches!(reply.verb, ReplyVerb::CheckStatusReply(_)) {
            let worker = NodeClock::worker_of(reply.txn_id, self.to_workers.len());
            self.to_workers[worker].statuses.push((to, reply));
        } else {
            self.send_reply(to, reply);
        }
    }

    fn send_reply(&mut self, to: NodeId, reply: Reply) {
        let message = Message::Reply(reply);
        if to == self.context.node {
            return self.deliver(to, message);
        }
        self.encode(&message);
        // After a lost page the receiver may ask another replica, and start a large partition again.
        let is_page = matches!(
            message,
            Message::Reply(Reply { verb: ReplyVerb::EntriesFetched(_) | ReplyVerb::EntriesCompared(_), .. })
        );
        self.send_encoded(to, if is_page { Link::send_or_hold } else { Link::send });
    }

    fn send(&mut self, to: &NodeSet, message: Message) {
        let own = self.context.node;
        if to.iter().any(|node| node != own) {
            self.encode(&message);
            let is_status_check = matches!(message, Message::Request(Request { verb: Verb::CheckStatus(_), .. }));
            let is_pre_accept = matches!(message, Message::Request(Request { verb: Verb::PreAccept(_), .. }));
            // Only requests of these kinds have values that several replicas need.
            let forwarded = match message {
                Message::Request(Request { verb: Verb::PreAccept(_) | Verb::Apply(_), .. }) if to.len() > 2 => {
                    self.context.links.forward(to, &self.buffer)
                }
                _ => NodeSet::new(),
            };
            for peer in to.iter().filter(|node| *node != own && !forwarded.contains(*node)) {
                let refused = waits_for_all(&message).filter(|_| !self.context.presence.counts_on(peer));
                // A node that is being rebuilt sends no probes, and learns from status checks what it may have voted on.
                // A frozen node that missed PreAccepts would block the keys of its own transactions when it resumes.
                if refused.is_none() || is_status_check || (is_pre_accept && self.context.presence.may_resume(peer)) {
                    self.send_encoded(peer, Link::send);
                }
                if let Some(coordination) = refused {
                    self.deliver(peer, unavailable(coordination));
                }
            }
        }
        if to.contains(own) {
            self.deliver(own, message);
        }
    }

    fn encode(&mut self, message: &Message) {
        self.buffer.clear();
        codec::encode_compact(message, &mut self.buffer);
    }

    /// Queues the encoded message. If the link is full, the message is counted and dropped like a lost packet.
    fn send_encoded(&self, to: NodeId, send: impl Fn(&Link, &[u8]) -> Result<(), SendError>) {
        if let Err(error) =
            self.context.links.with(to, |link| send(link, &self.buffer)).unwrap_or(Err(SendError::Closed))
        {
            self.context.workers.handles[self.context.index].counters().count_unsent(to, error);
        }
    }

    fn flush(&mut self) {
        self.replica = None;
        if self.buffer.capacity() > BUFFER_KEPT_MAX {
            self.buffer = Vec::new();
        }
        self.to_stores.flush(&self.context.workers);
        for (Outgoing { inputs, statuses, replies }, worker) in
            self.to_workers.iter_mut().zip(&self.context.workers.handles)
        {
            if !inputs.is_empty() {
                worker.coordinator.do_send(Tell(take_batch(inputs)));
            }
            if !statuses.is_empty() {
                worker.coordinator.do_send(Tell(std::mem::take(statuses)));
            }
            if !replies.is_empty() {
                worker.send(ToWorker::Replies(std::mem::take(replies)));
            }
        }
    }
}

/// Identifies the coordination if `message` is a request whose coordinator waits for every replica's reply.
fn waits_for_all(message: &Message) -> Option<(TxnId, Ballot)> {
    match message {
        Message::Request(Request { txn_id, verb, .. }) => {
            let is_scan = matches!(
                verb,
                Verb::ListKeys(_)
                    | Verb::ListWithDeps(_)
                    | Verb::GetRangeDeps(_)
                    | Verb::ReadRange(_)
                    | Verb::UseSnapshot(_)
            );
            let waits = is_scan || matches!(verb, Verb::PreAccept(_) | Verb::CheckStatus(_) | Verb::ReadResolved(_));
            waits.then(|| (*txn_id, verb.ballot()))
        }
        _ => None,
    }
}

/// A local reply on behalf of a replica that is down, so that the coordinator counts it as failed without a timeout.
fn unavailable((txn_id, ballot): (TxnId, Ballot)) -> Message {
    let verb = ReplyVerb::Unavailable(Unavailable { why: "the replica is not connected".to_owned() });
    Message::Reply(Reply { txn_id, ballot, verb })
}
