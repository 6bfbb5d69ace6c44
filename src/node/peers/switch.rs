//! The crossroads of a node: frames of peers to stores and coordinator, their answers and requests to peers.
//!
//! No actor but a part that all actors of a node share: what one of them hands over is in the mailbox of the next at once. Whatever comes
//! in one go leaves in one go: one batch per store, one for the coordinator, and what is queued on a link until its task runs is one
//! frame. Messages to the own node are handed over as values.

use super::admission::Standing;
use crate::clock::Clock;
use crate::node::clients::Clients;
use crate::node::observability::counters::Counters;
use crate::node::schema::board::SchemaBoard;
use actix::Recipient;
use auth::{Party, Verified};
use command_store::actor::{StoreReplies, StoreReply};
use command_store::{FanIn, Slices, StoreInput};
use coordinator::CoordinatorInput;
use coordinator::actor::{Output, Statuses};
use protocol::message::{CheckStatusReply, Message, Reply, ReplyVerb, Request, Unavailable, Verb};
use protocol::{Ballot, Inbox, NodeId, NodeSet, StoreId, Tell, Topology, TxnId, codec};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use transport::{Batch, Candidate, Inbound, Link, Refusal, SendError, Status};

/// The links of a node, by peer.
pub(crate) type Links = Arc<BTreeMap<NodeId, Link>>;

/// The neighbours of a switch.
pub(crate) struct Neighbours {
    pub(crate) stores: Vec<Recipient<Tell<Inbox<StoreInput>>>>,
    pub(crate) coordinator: Recipient<Tell<Inbox<CoordinatorInput>>>,
    pub(crate) statuses: Recipient<Tell<Statuses>>,
}

/// What the switch shares with the rest of its node.
pub(crate) struct Surroundings {
    pub(crate) node: NodeId,
    pub(crate) topology: Arc<Topology>,
    pub(crate) links: Links,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) standing: Rc<Standing>,
    pub(crate) counters: Rc<Counters>,
    /// Set once clients can connect.
    pub(crate) clients: Rc<OnceCell<Clients>>,
}

/// On the one thread of its node. Nobody is called back while he hands something over: it only fills mailboxes.
pub(crate) type SharedSwitch = Rc<RefCell<Switch>>;

/// The crossroads.
pub(crate) struct Switch {
    around: Surroundings,
    fan_in: FanIn,
    /// Stores and coordinator exist after the switch, since they know it.
    neighbours: Option<Neighbours>,
    to_stores: Vec<Inbox<StoreInput>>,
    to_coordinator: Inbox<CoordinatorInput>,
    statuses: Statuses,
    buffer: Vec<u8>,
}

impl Switch {
    pub(crate) fn new(around: Surroundings, slices: Slices) -> Self {
        Self {
            around,
            fan_in: FanIn::new(slices),
            neighbours: None,
            to_stores: (0..slices.count()).map(|_| Vec::new()).collect(),
            to_coordinator: Vec::new(),
            statuses: Vec::new(),
            buffer: Vec::new(),
        }
    }

    /// Knows its neighbours from now on.
    pub(crate) fn meet(&mut self, neighbours: Neighbours) {
        self.neighbours = Some(neighbours);
        self.flush();
    }

    /// Takes the messages of one frame.
    fn take_frame(&mut self, from: NodeId, messages: Vec<Message>) {
        for message in messages {
            self.deliver(from, message);
        }
        self.flush();
    }

    /// The link to `peer` broke or is new.
    fn peer_changed(&mut self, peer: NodeId) {
        for store in &mut self.to_stores {
            store.push(StoreInput::PeerChanged(peer));
        }
        if let Some(clients) = self.around.clients.get() {
            clients.peer_changed(peer);
        }
        self.flush();
    }

    /// `peer` has a new connection to this node: it can be reached, and may have changed the schema while it had none.
    fn peer_called(&self, peer: NodeId) {
        if let Some(link) = self.around.links.get(&peer) {
            link.dial_now();
        }
        self.around.schema.doubt();
    }

    /// Takes answers of a store.
    pub(crate) fn take_replies(&mut self, replies: StoreReplies) {
        for StoreReply { to, ticket, reply } in replies {
            if let Some(reply) = self.fan_in.reduce(ticket, reply) {
                self.answer(to, reply);
            }
        }
        self.flush();
    }

    /// Takes what the coordinator has to say.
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
                self.around.schema.on_reply(from, &reply);
                self.to_coordinator.push(CoordinatorInput::Reply { from, reply });
            }
            Message::InformDurable(inform) => {
                for store in &mut self.to_stores {
                    store.push(StoreInput::InformDurable(inform.clone()));
                }
            }
            Message::InformTraced(session) => {
                if let Some(clients) = self.around.clients.get() {
                    clients.traced_elsewhere(session);
                }
            }
        }
    }

    fn spread(&mut self, from: NodeId, request: Request) {
        let (id, ballot) = (request.txn_id, request.verb.ballot());
        if let Some(why) = self.around.standing.refuses(&request.verb) {
            let verb = ReplyVerb::Unavailable(Unavailable { why: why.to_owned() });
            return self.answer(from, Reply { txn_id: id, ballot, verb });
        }
        let asks_coordinator = matches!(request.verb, Verb::CheckStatus(_));
        let is_first = matches!(request.verb, Verb::PreAccept(_) | Verb::GetEphemeralReadDeps(_));
        if is_first && self.around.schema.has_dropped(request.scope.keys()) {
            // begun by a node that has missed the end of a table: what it would write there is lost to everybody, and what it would read is
            let verb = ReplyVerb::Unavailable(Unavailable { why: "one of its tables has been dropped".to_owned() });
            return self.answer(from, Reply { txn_id: id, ballot, verb });
        }
        let (node, topology) = (self.around.node, &self.around.topology);
        let to_stores = &mut self.to_stores;
        let mut is_taken = false;
        let deliver = |store: StoreId, input| {
            is_taken = true;
            to_stores[usize::from(store.0)].push(input);
        };
        self.fan_in.spread(from, request, |key| topology.replicates(node, key), deliver);
        if !is_taken && asks_coordinator {
            // nothing of it is stored here, but it may be coordinated here
            let verb = ReplyVerb::CheckStatusReply(CheckStatusReply { is_coordinating: false, slices: Vec::new() });
            self.answer(from, Reply { txn_id: id, ballot, verb });
        }
    }

    /// A whole answer of this node.
    fn answer(&mut self, to: NodeId, reply: Reply) {
        if matches!(reply.verb, ReplyVerb::CheckStatusReply(_)) {
            self.statuses.push((to, reply));
        } else {
            self.send_reply(to, reply);
        }
    }

    fn send_reply(&mut self, to: NodeId, reply: Reply) {
        let message = Message::Reply(reply);
        if to == self.around.node {
            return self.deliver(to, message);
        }
        self.encode(&message);
        self.send_encoded(to);
    }

    fn send(&mut self, to: &NodeSet, message: Message) {
        let own = self.around.node;
        if let Message::Request(request) = &message {
            self.around.schema.on_request(to, request);
        }
        if to.iter().any(|node| node != own) {
            self.encode(&message);
            for peer in to.iter().filter(|node| *node != own) {
                match waits_for_all(&message).filter(|_| !self.is_linked(peer)) {
                    Some(coordination) => self.deliver(peer, unavailable(coordination)),
                    None => self.send_encoded(peer),
                }
            }
        }
        if to.contains(own) {
            self.deliver(own, message);
        }
    }

    fn is_linked(&self, peer: NodeId) -> bool {
        self.around.links.get(&peer).is_some_and(|link| link.connected_to().is_some())
    }

    fn encode(&mut self, message: &Message) {
        self.buffer.clear();
        codec::encode(message, &mut self.buffer);
    }

    /// Work that has begun is always queued; what a link cannot take is lost, as on any network, and counted by the link.
    fn send_encoded(&self, to: NodeId) {
        match self.around.links.get(&to).map(|link| link.send(&self.buffer)) {
            Some(Ok(())) => {}
            Some(Err(error)) => self.around.counters.count_unsent(to, error),
            None => self.around.counters.count_unsent(to, SendError::Closed),
        }
    }

    fn flush(&mut self) {
        let Some(neighbours) = &self.neighbours else { return };
        for (inbox, store) in self.to_stores.iter_mut().zip(&neighbours.stores) {
            if !inbox.is_empty() {
                store.do_send(Tell(std::mem::take(inbox)));
            }
        }
        if !self.to_coordinator.is_empty() {
            neighbours.coordinator.do_send(Tell(std::mem::take(&mut self.to_coordinator)));
        }
        if !self.statuses.is_empty() {
            neighbours.statuses.do_send(Tell(std::mem::take(&mut self.statuses)));
        }
    }
}

/// The coordination that waits for every answer to `message`: one that asks for first votes, asks around, or asks for keys.
fn waits_for_all(message: &Message) -> Option<(TxnId, Ballot)> {
    match message {
        Message::Request(Request { txn_id, verb, .. }) => {
            let waits = matches!(verb, Verb::PreAccept(_) | Verb::CheckStatus(_) | Verb::ListKeys(_));
            waits.then(|| (*txn_id, verb.ballot()))
        }
        _ => None,
    }
}

/// The answer of a node that cannot be asked: it counts as failed at once, instead of being waited for. Nothing was sent to it.
fn unavailable((txn_id, ballot): (TxnId, Ballot)) -> Message {
    let verb = ReplyVerb::Unavailable(Unavailable { why: "no link to it".to_owned() });
    Message::Reply(Reply { txn_id, ballot, verb })
}

/// Tells the switch whenever the link to `peer` breaks or is made, for ever.
pub(crate) async fn watch_link(links: Links, peer: NodeId, switch: SharedSwitch) {
    let Some(link) = links.get(&peer) else { return };
    loop {
        link.changed().await;
        switch.borrow_mut().peer_changed(peer);
    }
}

/// Hands opened frames to the switch.
pub(crate) struct FrameDoor {
    pub(crate) switch: SharedSwitch,
    pub(crate) standing: Rc<Standing>,
    pub(crate) counters: Rc<Counters>,
    pub(crate) time: Clock,
}

impl FrameDoor {
    /// The newest id that `from` has begun in this frame tells how its clock stands against the own one.
    fn note_lead(&self, from: NodeId, messages: &[Message]) {
        let own = messages.iter().filter_map(|message| match message {
            Message::Request(request) if request.txn_id.node() == from => Some(request.txn_id.hlc()),
            _ => None,
        });
        self.standing.on_messages(from, own.max());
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

impl Inbound for FrameDoor {
    async fn admit(&self, candidate: Candidate) -> Result<(), Refusal> {
        let peer = NodeId(candidate.party.node);
        self.standing.admit(candidate).await?;
        self.switch.borrow().peer_called(peer);
        Ok(())
    }

    fn on_frame(&self, from: Party, status: Status) {
        self.standing.on_frame(from, status);
    }

    fn on_closed(&self, from: Party) {
        self.standing.on_closed(from);
    }

    fn deliver(&self, from: u32, batch: Verified<Batch<'_>>) {
        let from = NodeId(from);
        let mut messages = Vec::with_capacity(batch.get().len());
        for bytes in batch.into_inner() {
            match codec::decode(bytes) {
                Ok(message) => messages.push(message),
                Err(error) => self.counters.count_bad_message(from, &error),
            }
        }
        self.note_lead(from, &messages);
        self.switch.borrow_mut().take_frame(from, messages);
    }
}
