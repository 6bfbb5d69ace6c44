//! Decodes the peers' verified frames, and passes their messages to a worker's switch or to the node's services.

mod sharing;

use crate::health::REFUSAL_PREFIX;
use crate::links::forwarding::Envelope;
use crate::observability::console::CONSOLE_PREFIX;
use crate::storage::row_limit;
use crate::workers::switch::route_and_run;
use crate::workers::{Services, ToWorker, Worker};
use auth::{Party, Verified};
use cluster::Input;
use protocol::codec::Header;
use protocol::message::{Message, Reply, ReplyVerb, Service};
use protocol::{Epoch, GROUP_MAX, NodeClock, NodeId, codec};
use sharing::Sharing;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use transport::{Batch, Candidate, FrameStatus, Inbound, Incoming, Refusal};

/// The handler of the connections that one worker reads.
pub(crate) struct InboundHandler {
    worker: Rc<Worker>,
    /// Set on the first worker, which also accepts the connections.
    node: Option<Rc<dyn Services>>,
    sharing: RefCell<Sharing>,
}

/// The kinds of message that go to [`Services::take_message`], beside those about the metadata.
const SERVICE_PREFIXES: &[&[u8]] = &[&REFUSAL_PREFIX, &check::wire::PREFIX, &CONSOLE_PREFIX];

impl InboundHandler {
    pub(crate) fn new(worker: &Rc<Worker>, node: Rc<dyn Services>) -> Self {
        Self { node: Some(node), ..Self::on(worker) }
    }

    fn on(worker: &Rc<Worker>) -> Self {
        Self { worker: Rc::clone(worker), node: None, sharing: RefCell::default() }
    }

    /// Runs `task` on the first worker.
    fn on_node(&self, task: impl FnOnce(&Rc<dyn Services>) + Send + 'static) {
        match &self.node {
            Some(node) => task(node),
            None => self.worker.workers.handles[0].send(ToWorker::Node(Box::new(task))),
        }
    }

    /// Passes `messages` of about `size` bytes to this worker's switch.
    fn route(&self, from: NodeId, epoch: Epoch, size: usize, messages: Vec<Message>) {
        let has_passed = route_and_run(&self.worker.switch, |switch| switch.take_frame(from, epoch, size, messages));
        if !has_passed {
            self.on_node(move |node| node.tell_agent(Input::Ahead(from)));
        }
    }

    fn shares_requests(&self) -> bool {
        self.worker.workers.handles.len() >= sharing::WORKERS_MIN
            && self.sharing.borrow_mut().pays(self.worker.time.now().mono, sharing::thread_cpu_time)
    }

    /// Passes each message to the worker that its id selects, which decodes and routes it. The requests of one
    /// transaction stay in order, except when the sharing ends, and a reply arrives on the thread of its coordinator.
    fn share(&self, from: NodeId, epoch: Epoch, messages: &[(Header, &[u8])]) {
        let handles = &self.worker.workers.handles;
        let mut shares: Vec<Vec<Vec<u8>>> = vec![Vec::new(); handles.len()];
        for (header, bytes) in messages {
            shares[NodeClock::worker_of(header.txn_id, handles.len())].push(bytes.to_vec());
        }
        for (handle, share) in handles.iter().zip(shares).filter(|(_, share)| !share.is_empty()) {
            handle.send(ToWorker::Run(Box::new(move |worker| {
                let handler = Self::on(worker);
                let size: usize = share.iter().map(Vec::len).sum();
                let decoded = share.into_iter().filter_map(|bytes| handler.decode(from, &bytes)).collect();
                handler.route(from, epoch, size, decoded);
            })));
        }
    }

    #[inline]
    fn decode(&self, from: NodeId, bytes: &[u8]) -> Option<Message> {
        codec::decode(bytes).inspect_err(|error| self.worker.handle().counters().count_bad_message(from, error)).ok()
    }

    /// Waits until every worker has routed the messages that were shared with it, which bounds its queue.
    async fn await_shares(&self) {
        let (pending, mut all_dropped) = mpsc::channel::<()>(1);
        for handle in &self.worker.workers.handles {
            let pending = pending.clone();
            handle.send(ToWorker::Run(Box::new(move |_| drop(pending))));
        }
        drop(pending);
        all_dropped.recv().await;
    }

    /// Records the newest transaction id that `from` issued in this frame, and estimates its clock offset from it.
    fn note_lead(&self, from: NodeId, requests: impl Iterator<Item = Header> + Clone) {
        let own = requests.filter(|request| request.txn_id.node() == from);
        self.worker.admission.on_messages(from, own.clone().map(|request| request.txn_id.hlc()).max());
        if let Some(id) = own.filter(Header::is_pre_accept).map(|request| request.txn_id).max()
            && self.worker.time.is_current()
        {
            let now = self.worker.time.now();
            let [id_us, wall_us] = [id.hlc().0, now.wall.0].map(|us| i64::try_from(us).unwrap_or(i64::MAX));
            self.worker.handle().counters().note_lead(from, id_us - wall_us, now.mono);
        }
    }
}

impl Inbound for InboundHandler {
    async fn admit(&self, candidate: Candidate) -> Result<(), Refusal> {
        let peer = candidate.node;
        let incarnation = candidate.incarnation;
        let admission = &self.worker.admission;
        let versions = candidate.profile.versions;
        if !versions.is_hardened_only {
            admission.admit(candidate).await?;
        }
        admission.set_hardened_only(peer, versions.is_hardened_only.then_some(versions.supported));
        // The peer is reachable, and may have changed the schema while it was disconnected.
        self.worker.view.links.with(peer, |link| link.follow(incarnation));
        self.on_node(|node| node.schema().mark_stale());
        Ok(())
    }

    async fn processed(&self, bytes: usize) {
        // Messages that were shared earlier may still wait.
        if self.worker.workers.handles.len() >= sharing::WORKERS_MIN {
            self.await_shares().await;
        }
        self.worker.workers.processed().await;
        self.worker.quorum.processed().await;
        crate::memory::guard::slow_peer(bytes).await;
    }

    fn hand_over(&self, connection: Incoming) -> Option<Incoming> {
        // The link to the same peer runs on worker `peer % count`.
        let handles = &self.worker.workers.handles;
        let index = (connection.peer() as usize + handles.len() / 2) % handles.len();
        if index == 0 {
            return Some(connection);
        }
        handles[index].send(ToWorker::Run(Box::new(|worker| {
            let handler = Self::on(worker);
            spawn_local(async move { connection.serve_here(&handler).await });
        })));
        None
    }

    fn on_frame(&self, from: Party, status: FrameStatus) {
        if !self.worker.admission.is_hardened_only(NodeId(from.node)) {
            self.worker.admission.on_frame(from, status);
        }
    }

    fn on_closed(&self, from: Party) {
        self.worker.admission.on_closed(from);
    }

    fn deliver(&self, from: u32, batch: Verified<Batch<'_>>) {
        let from = NodeId(from);
        let epoch = Epoch(batch.epoch());
        let count = batch.get().len();
        let unwrap = |bytes| self.unwrap(from, bytes);
        self.take_messages(from, epoch, count, &mut batch.into_inner().into_iter().filter_map(unwrap));
    }
}

impl InboundHandler {
    /// Returns the message if it is one of `from`. If `from` only forwards it, it is taken here as one of its origin.
    fn unwrap<'m>(&self, from: NodeId, bytes: &'m [u8]) -> Option<&'m [u8]> {
        if Service::of(bytes) != Some(Service::Forwarding) {
            return Some(bytes);
        }
        let view = &self.worker.view;
        let envelope = Envelope::decode(bytes).filter(|_| !self.worker.admission.is_hardened_only(from))?;
        if envelope.origin == from {
            for (recipient, _) in envelope.recipients().take(GROUP_MAX * 2) {
                // The origin repeats a message that is lost.
                view.links.with(recipient, |link| link.send(bytes).is_ok());
            }
            return Some(envelope.message);
        }
        if envelope.is_authentic(view.node, view.endpoint.ring()) && !view.presence.is_down(envelope.origin) {
            self.take_messages(envelope.origin, envelope.epoch, 1, &mut std::iter::once(envelope.message));
        }
        None
    }

    fn take_messages(&self, from: NodeId, epoch: Epoch, count: usize, all: &mut dyn Iterator<Item = &[u8]>) {
        let mut size = 0;
        let mut messages = Vec::with_capacity(count);
        let mut others = Vec::new();
        let mut shared = Vec::new();
        let votes = !self.worker.admission.is_hardened_only(from);
        let shares = self.shares_requests();
        for bytes in all {
            self.worker.handle().counters().count_received(bytes);
            if self.worker.quorum.takes(from, epoch, bytes) {
                continue;
            }
            match Service::of(bytes) {
                Some(Service::Detector) => {
                    self.worker.view.detection.on_probe(self.worker.time.now().mono, from, bytes)
                }
                Some(Service::Cluster) => match &self.node {
                    Some(node) => node.take_message(from, bytes),
                    None => others.push(bytes.to_vec()),
                },
                Some(Service::Notice) if row_limit::is_notice(bytes) => {
                    self.worker.quorum.row_limit.take(from, !votes, bytes);
                }
                // A peer that serves only hardened tables may lie, so nothing else of it counts.
                _ if !votes => {}
                Some(Service::Time) => {
                    if let Some(reply) = self.worker.time.on_message(from, bytes) {
                        // The peer repeats a probe whose reply is lost.
                        self.worker.view.links.with(from, |link| link.try_send(&reply).is_ok());
                    }
                }
                Some(Service::Claims) if bytes.starts_with(&cql_txn::program::contention::PREFIX) => {
                    self.worker.claims.take(from, bytes);
                }
                Some(Service::Requests) if bytes.starts_with(&cql_server::PORT_PREFIX) => {
                    self.worker.port.take_message(from, bytes);
                }
                Some(_) if SERVICE_PREFIXES.iter().any(|prefix| bytes.starts_with(prefix)) => {
                    let message = bytes.to_vec();
                    self.on_node(move |node| node.take_message(from, &message));
                }
                _ => {
                    if shares && let Some(header) = Header::peek(bytes) {
                        shared.push((header, bytes));
                        continue;
                    }
                    size += bytes.len();
                    match self.decode(from, bytes) {
                        Some(Message::Reply(page @ Reply { verb: ReplyVerb::EntriesFetched(_), .. })) => {
                            self.on_node(move |node| node.tell_agent(Input::Reply(from, page)));
                        }
                        Some(message) => messages.push(message),
                        None => {}
                    }
                }
            }
        }
        if !others.is_empty() {
            self.on_node(move |node| {
                for bytes in &others {
                    node.take_message(from, bytes);
                }
            });
        }
        if !shared.is_empty() {
            self.note_lead(from, shared.iter().map(|(header, _)| *header).filter(Header::is_request));
            self.share(from, epoch, &shared);
        }
        if !messages.is_empty() {
            let requests = messages.iter().filter_map(|message| match message {
                Message::Request(request) => Some(Header { kind: message.kind(), txn_id: request.txn_id }),
                _ => None,
            });
            self.note_lead(from, requests);
            self.route(from, epoch, size, messages);
        }
    }
}
