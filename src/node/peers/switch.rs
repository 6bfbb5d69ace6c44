//! Routes messages between the peer links, the command stores and the coordinator.
//!
//! The switch is shared by the node's actors and is not an actor itself, which saves a mailbox hop. It preserves
//! batching: each call sends at most one batch to each store and to the coordinator. Messages to the local node are
//! passed without encoding.

use super::admission::Admission;
use super::links::Links;
use crate::clock::Clock;
use crate::node::clients::Clients;
use crate::node::observability::counters::Counters;
use crate::node::quorum_service::QuorumService;
use crate::node::schema::board::SchemaBoard;
use crate::node::topology::TopologyService;
use actix::Recipient;
use auth::{Party, Verified};
use cluster::{Gate, Input};
use command_store::actor::{StoreReplies, StoreReply};
use command_store::{FanIn, Slices, StoreInput};
use coordinator::CoordinatorInput;
use coordinator::actor::{Output, Statuses};
use protocol::message::{CheckStatusReply, Message, Reply, ReplyVerb, Request, Unavailable, Verb};
use protocol::{Ballot, Inbox, NodeId, NodeSet, StoreId, Tell, Topology, TxnId, codec};
use std::cell::{OnceCell, RefCell};

use std::rc::Rc;
use std::sync::Arc;
use transport::{Batch, Candidate, Inbound, Link, Refusal, SendError, Status};

/// The mailboxes of the local actors.
pub(crate) struct Mailboxes {
    pub(crate) stores: Vec<Recipient<Tell<Inbox<StoreInput>>>>,
    pub(crate) coordinator: Recipient<Tell<Inbox<CoordinatorInput>>>,
    pub(crate) statuses: Recipient<Tell<Statuses>>,
}

/// The node state that the switch uses.
pub(crate) struct SwitchContext {
    pub(crate) node: NodeId,
    pub(crate) topology: Arc<Topology>,
    pub(crate) links: Links,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) admission: Rc<Admission>,
    pub(crate) counters: Rc<Counters>,
    /// Set once clients can connect.
    pub(crate) clients: Rc<OnceCell<Clients>>,
}

/// Used only on the node's thread. The switch only fills mailboxes and never calls back, so borrows cannot nest.
pub(crate) type SharedSwitch = Rc<RefCell<Switch>>;

/// The node's message router.
pub(crate) struct Switch {
    context: SwitchContext,
    gate: Gate<(NodeId, Vec<Message>)>,
    fan_in: FanIn,
    /// Set after construction, because the stores and the coordinator need the switch to start.
    mailboxes: Option<Mailboxes>,
    to_stores: Vec<Inbox<StoreInput>>,
    to_coordinator: Inbox<CoordinatorInput>,
    statuses: Statuses,
    buffer: Vec<u8>,
}

impl Switch {
    pub(crate) fn new(context: SwitchContext, slices: Slices) -> Self {
        Self {
            gate: Gate::new(context.topology.epoch()),
            context,
            fan_in: FanIn::new(slices),
            mailboxes: None,
            to_stores: (0..slices.count()).map(|_| Vec::new()).collect(),
            to_coordinator: Vec::new(),
            statuses: Vec::new(),
            buffer: Vec::new(),
        }
    }

    /// Connects the local actors and delivers the messages buffered for them.
    pub(crate) fn connect(&mut self, mailboxes: Mailboxes) {
        self.mailboxes = Some(mailboxes);
        self.flush();
    }

    /// Routes the messages of one frame of about `bytes`. Returns false if they wait for the sender's `epoch`.
    fn take_frame(&mut self, from: NodeId, (epoch, bytes): (protocol::Epoch, usize), messages: Vec<Message>) -> bool {
        let Some((_, messages)) = self.gate.pass(epoch, bytes, (from, messages)) else { return false };
        messages.into_iter().for_each(|message| self.deliver(from, message));
        self.flush();
        true
    }

    /// Passes a new topology to the stores and the coordinator, and then the messages that waited for it.
    pub(crate) fn adopt(&mut self, topology: Arc<Topology>) {
        self.to_stores.iter_mut().for_each(|store| store.push(StoreInput::Topology(Arc::clone(&topology))));
        self.to_coordinator.push(CoordinatorInput::Topology(Arc::clone(&topology)));
        self.context.topology = topology;
        for (from, messages) in self.gate.open(self.context.topology.epoch()) {
            messages.into_iter().for_each(|message| self.deliver(from, message));
        }
        self.flush();
    }

    /// Makes the stores refuse transactions on dropped tables.
    pub(crate) fn refuse_tables(&mut self, dropped: &protocol::DroppedTables) {
        self.to_stores.iter_mut().for_each(|store| store.push(StoreInput::Dropped(dropped.clone())));
        self.flush();
    }

    /// Notifies the stores and clients that the link to `peer` went down or came up.
    pub(crate) fn peer_changed(&mut self, peer: NodeId) {
        for store in &mut self.to_stores {
            store.push(StoreInput::PeerChanged(peer));
        }
        if let Some(clients) = self.context.clients.get() {
            clients.peer_changed(peer);
        }
        self.flush();
    }

    /// Handles a new inbound connection: `peer` is reachable, and may have changed the schema while it was
    /// disconnected.
    fn peer_connected(&self, peer: NodeId) {
        self.context.links.with(peer, Link::dial_now);
        self.context.schema.mark_stale();
    }

    /// Merges and routes the replies of a command store.
    pub(crate) fn take_replies(&mut self, replies: StoreReplies) {
        for StoreReply { to, ticket, reply } in replies {
            if let Some(reply) = self.fan_in.reduce(ticket, reply) {
                self.answer(to, reply);
            }
        }
        self.flush();
    }

    /// Routes the coordinator's output.
    pub(crate) fn take_output(&mut self, output: Output) {
        let Output { sends, propagates, statuses } = output;
        for (to, message) in sends {
            self.send(&to, message);
        }
        for propagate in propagates {
            for store in &mut self.to_stores {
                store.push(StoreInput::Propagate(propagate.clone()));
            }
        }
        for (to, reply) in statuses {
            self.send_reply(to, reply);
        }
        self.flush();
    }

    fn deliver(&mut self, from: NodeId, message: Message) {
        match message {
            Message::Request(request) => self.spread(from, request),
            Message::Reply(reply) => {
                self.context.schema.on_reply(from, &reply);
                self.to_coordinator.push(CoordinatorInput::Reply { from, reply });
            }
            Message::InformDurable(inform) => {
                for store in &mut self.to_stores {
                    store.push(StoreInput::InformDurable(inform.clone()));
                }
            }
            Message::InformTraced(session) => {
                if let Some(clients) = self.context.clients.get() {
                    clients.add_remote_trace(session);
                }
            }
        }
    }

    fn spread(&mut self, from: NodeId, request: Request) {
        let (id, ballot) = (request.txn_id, request.verb.ballot());
        if let Some(why) = self.context.admission.refuses(&request) {
            let verb = ReplyVerb::Unavailable(Unavailable { why: why.to_owned() });
            return self.answer(from, Reply { txn_id: id, ballot, verb });
        }
        let asks_coordinator = matches!(request.verb, Verb::CheckStatus(_));
        let (node, topology) = (self.context.node, &self.context.topology);
        let to_stores = &mut self.to_stores;
        let mut is_taken = false;
        let deliver = |store: StoreId, input| {
            is_taken = true;
            to_stores[usize::from(store.0)].push(input);
        };
        self.fan_in.spread(from, request, |key| topology.votes(node, id.epoch(), key), deliver);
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
            self.statuses.push((to, reply));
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
        self.send_encoded(to);
    }

    fn send(&mut self, to: &NodeSet, message: Message) {
        let own = self.context.node;
        if let Message::Request(request) = &message {
            self.context.schema.on_request(to, request);
        }
        if to.iter().any(|node| node != own) {
            self.encode(&message);
            for peer in to.iter().filter(|node| *node != own) {
                match waits_for_all(&message).filter(|_| !self.context.links.is_connected(peer)) {
                    Some(coordination) => self.deliver(peer, unavailable(coordination)),
                    None => self.send_encoded(peer),
                }
            }
        }
        if to.contains(own) {
            self.deliver(own, message);
        }
    }

    fn encode(&mut self, message: &Message) {
        self.buffer.clear();
        codec::encode(message, &mut self.buffer);
    }

    /// Queues the encoded message. If the link is full, the message is counted and dropped like a lost packet.
    fn send_encoded(&self, to: NodeId) {
        match self.context.links.with(to, |link| link.send(&self.buffer)) {
            Some(Ok(())) => {}
            Some(Err(error)) => self.context.counters.count_unsent(to, error),
            None => self.context.counters.count_unsent(to, SendError::Closed),
        }
    }

    fn flush(&mut self) {
        let Some(mailboxes) = &self.mailboxes else { return };
        for (inbox, store) in self.to_stores.iter_mut().zip(&mailboxes.stores) {
            if !inbox.is_empty() {
                store.do_send(Tell(std::mem::take(inbox)));
            }
        }
        if !self.to_coordinator.is_empty() {
            mailboxes.coordinator.do_send(Tell(std::mem::take(&mut self.to_coordinator)));
        }
        if !self.statuses.is_empty() {
            mailboxes.statuses.do_send(Tell(std::mem::take(&mut self.statuses)));
        }
    }
}

/// Identifies the coordination if `message` is a request whose coordinator waits for every replica's reply.
fn waits_for_all(message: &Message) -> Option<(TxnId, Ballot)> {
    match message {
        Message::Request(Request { txn_id, verb, .. }) => {
            let waits = matches!(verb, Verb::PreAccept(_) | Verb::CheckStatus(_) | Verb::ListKeys(_));
            waits.then(|| (*txn_id, verb.ballot()))
        }
        _ => None,
    }
}

/// A local reply on behalf of a disconnected replica, so that the coordinator counts it as failed without a timeout.
fn unavailable((txn_id, ballot): (TxnId, Ballot)) -> Message {
    let verb = ReplyVerb::Unavailable(Unavailable { why: "the replica is not connected".to_owned() });
    Message::Reply(Reply { txn_id, ballot, verb })
}

/// The inbound handler: decodes verified frames and passes their messages to the switch.
pub(crate) struct InboundHandler {
    switch: SharedSwitch,
    admission: Rc<Admission>,
    quorum: Rc<QuorumService>,
    topology: Rc<TopologyService>,
    counters: Rc<Counters>,
    time: Clock,
    /// The peers that serve only hardened tables. They are not admitted to Accord.
    hardened_only: RefCell<NodeSet>,
}

impl InboundHandler {
    pub(crate) fn new(switch: SharedSwitch, backend: &crate::node::clients::backend::NodeBackend) -> Self {
        Self {
            switch,
            admission: Rc::clone(&backend.admission),
            quorum: Rc::clone(&backend.quorum),
            topology: Rc::clone(&backend.topology),
            counters: Rc::clone(&backend.counters),
            time: backend.time,
            hardened_only: RefCell::default(),
        }
    }

    /// Records the newest transaction id that `from` issued in this frame, and estimates its clock offset from it.
    fn note_lead(&self, from: NodeId, messages: &[Message]) {
        let own = messages.iter().filter_map(|message| match message {
            Message::Request(request) if request.txn_id.node() == from => Some(request.txn_id.hlc()),
            _ => None,
        });
        self.admission.on_messages(from, own.max());
        let begun = messages.iter().filter_map(|message| match message {
            Message::Request(Request { txn_id, verb: Verb::PreAccept(_), .. }) => Some(*txn_id),
            _ => None,
        });
        if let Some(id) = begun.filter(|id| id.node() == from).max() {
            let now = self.time.now();
            let [id_us, wall_us] = [id.hlc().0, now.wall.0].map(|us| i64::try_from(us).unwrap_or(i64::MAX));
            self.counters.note_lead(from, id_us - wall_us, now.mono);
        }
    }
}

impl Inbound for InboundHandler {
    async fn admit(&self, candidate: Candidate) -> Result<(), Refusal> {
        let peer = NodeId(candidate.party.node);
        if candidate.profile.as_ref().is_some_and(|profile| profile.versions.is_hardened_only) {
            self.hardened_only.borrow_mut().insert(peer);
        } else {
            self.admission.admit(candidate).await?;
            self.hardened_only.borrow_mut().remove(peer);
        }
        self.switch.borrow().peer_connected(peer);
        Ok(())
    }

    fn on_frame(&self, from: Party, status: Status) {
        if !self.hardened_only.borrow().contains(NodeId(from.node)) {
            self.admission.on_frame(from, status);
        }
    }

    fn on_closed(&self, from: Party) {
        self.admission.on_closed(from);
    }

    fn deliver(&self, from: u32, batch: Verified<Batch<'_>>) {
        let (from, epoch, mut size) = (NodeId(from), protocol::Epoch(batch.epoch()), 0);
        let (mut messages, votes) =
            (Vec::with_capacity(batch.get().len()), !self.hardened_only.borrow().contains(from));
        let is_outdated = self.quorum.is_outdated(epoch);
        let is_accord =
            |bytes: &&[u8]| !self.quorum.takes(from, bytes, is_outdated) && votes && !self.topology.takes(from, bytes);
        for bytes in batch.into_inner().iter().filter(is_accord) {
            size += bytes.len();
            match codec::decode(bytes) {
                Ok(Message::Reply(page @ Reply { verb: ReplyVerb::EntriesFetched(_), .. })) => {
                    self.topology.give(Input::Reply(from, page))
                }
                Ok(message) => messages.push(message),
                Err(error) => self.counters.count_bad_message(from, &error),
            }
        }
        if !messages.is_empty() {
            self.note_lead(from, &messages);
            let has_passed = self.switch.borrow_mut().take_frame(from, (epoch, size), messages);
            if !has_passed {
                self.topology.give(Input::Ahead(from));
            }
        }
    }
}
