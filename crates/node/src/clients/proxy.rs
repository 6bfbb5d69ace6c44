//! The proxy through which one worker's part of the client port reaches all workers.

use crate::counters::End;
use crate::peers::ClusterView;
use crate::storage::log::NodeLog;
use crate::workers::answers::reason;
use crate::workers::{Batcher, ClaimService, Parts, Services, ToPort, ToWorker, Worker, Workers};
use cql_server::{
    Accord, Answer, Answered, Backend, Caller, Clock, Error, Feed, Listed, NewTxn, NodeInfo, Peers, PortHandle,
    QuorumOptions, Reason, Relay, SchemaState, Security, Snapshots, TxnOutcome, VirtualRow, VirtualTable,
};
use cql_txn::Schema;
use protocol::NodeClock;
use protocol::message::{ListKeys, RangeRead, SnapshotId, SnapshotScope, TraceSession};
use protocol::{Blob, ClusterVersion, NodeId, TxnId};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// Large transactions wait while this many bytes are queued for the journal, or twice as many for one peer.
const CONGESTED_BYTES: usize = 4 << 20;

/// Forwards requests to the workers and keeps their callbacks, which must stay on this thread.
pub(super) struct NodeProxy {
    view: Arc<ClusterView>,
    workers: Arc<Workers>,
    admission: Arc<crate::peers::admission::Admission>,
    claims: Arc<ClaimService>,
    log: Arc<NodeLog>,
    index: usize,
    to_workers: Rc<Batcher<ToWorker>>,
    last: Cell<u64>,
    waiting: RefCell<FxHashMap<u64, Waiting>>,
    relayed: RefCell<FxHashMap<u64, Relayed>>,
    /// The schema with the hardened tables, and the versions of its two parts.
    combined: RefCell<Option<([u64; 2], Arc<Schema>)>>,
}

struct Waiting {
    answer: Answered,
    is_gathered: bool,
}

type Relayed = Box<dyn FnOnce(Vec<u8>)>;

impl NodeProxy {
    pub(super) fn new(parts: &Parts, index: usize) -> Self {
        let to_workers = Batcher::start(parts.workers.handles.iter().map(|worker| worker.to_worker.clone()));
        Self {
            view: Arc::clone(&parts.view),
            workers: Arc::clone(&parts.workers),
            admission: Arc::clone(&parts.admission),
            claims: Arc::clone(&parts.claims),
            log: Arc::clone(&parts.log),
            index,
            to_workers,
            last: Cell::new(0),
            waiting: RefCell::default(),
            relayed: RefCell::default(),
            combined: RefCell::default(),
        }
    }

    fn next_number(&self) -> u64 {
        self.last.set(self.last.get() + 1);
        self.last.get()
    }

    fn take_waiting(&self, number: u64) -> Option<Answered> {
        let waiting = self.waiting.borrow_mut().remove(&number)?;
        if waiting.is_gathered {
            self.workers.gathering.leave();
        }
        Some(waiting.answer)
    }

    /// Enough for one bundle in flight and one that forms, but never so many that they wait for admission.
    fn gathered_per_worker(&self) -> usize {
        let limits = &self.view.config.limits;
        (limits.under_way_max / 4).clamp(1, 2 * limits.bundle_max)
    }

    pub(super) fn take(&self, told: ToPort, port: &PortHandle) {
        match told {
            ToPort::Answer(number, answer, txn_trace) => {
                if let Some(answered) = self.take_waiting(number) {
                    answered(answer, txn_trace);
                }
            }
            ToPort::Relayed(number, reply) => {
                let waiting = self.relayed.borrow_mut().remove(&number);
                if let Some(answer) = waiting {
                    answer(reply);
                }
            }
            ToPort::Nothing(number) => {
                // Dropping the callback reports an unknown outcome to the client.
                drop(self.take_waiting(number));
            }
            ToPort::Linked(node) => {
                let node = self.view.nodes().into_iter().find(|known| known.id == node);
                if let Some(node) = node.filter(|node| node.is_up && !node.address.is_unspecified()) {
                    port.status_changed((node.address, node.port).into(), true);
                }
            }
            ToPort::Ring(old) => {
                let old = self.view.nodes_in(&old.metadata);
                let new = self.view.nodes();
                let tokens = |nodes: &[NodeInfo], id| {
                    nodes.iter().find(|node| node.id == id).map(|node| node.tokens.clone()).unwrap_or_default()
                };
                let gone = old.iter().filter(|node| new.iter().all(|other| other.id != node.id));
                for node in new.iter().chain(gone).filter(|node| !node.address.is_unspecified()) {
                    port.tokens_changed(
                        (node.address, node.port).into(),
                        &tokens(&old, node.id),
                        &tokens(&new, node.id),
                    );
                }
            }
            ToPort::Reconfigure(config) => port.reconfigure(config),
            ToPort::Run(task) => task(port),
        }
    }

    #[cold]
    fn read_snapshot(&self, point: snapshot::Point, txn: NewTxn, answer: Answered) {
        let NewTxn { keys, body, .. } = txn;
        let request = snapshot::Request::Read(point, SnapshotScope::Keys(keys), body.clone());
        let node = self.view.node;
        let execute = move |read: Result<snapshot::Response, Error>| {
            spawn_local(async move {
                let executed = super::snapshot_reads::execute(node, point.at, body, read).await;
                answer(executed.unwrap_or_else(|error| Answer::Quorum(Err(error))), None);
            });
        };
        Snapshots::request(self, request, Box::new(execute));
    }

    /// Runs `ask` on the first worker and passes its result to `answer` on this thread.
    fn ask<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&Rc<dyn Services>, Box<dyn FnOnce(T)>) + Send + 'static,
        answer: Box<dyn FnOnce(T)>,
    ) {
        let tell = forward_to(answer);
        self.to_workers.put(0, ToWorker::Node(Box::new(move |node| ask(node, Box::new(tell)))));
    }

    /// Like [`Self::ask`], for the worker with this `index`.
    fn ask_worker<T: Send + 'static>(
        &self,
        index: usize,
        ask: impl FnOnce(&Rc<Worker>, Box<dyn FnOnce(T)>) + Send + 'static,
        answer: Box<dyn FnOnce(T)>,
    ) {
        let tell = forward_to(answer);
        self.to_workers.put(index, ToWorker::Run(Box::new(move |worker| ask(worker, Box::new(tell)))));
    }
}

/// A callback for any thread, which calls `answer` on this one.
fn forward_to<T: Send + 'static>(answer: Box<dyn FnOnce(T)>) -> impl FnOnce(T) + Send {
    let (tell, told) = oneshot::channel();
    spawn_local(async move {
        if let Ok(told) = told.await {
            answer(told);
        }
    });
    // Sending fails if the client port has stopped.
    |told| drop(tell.send(told))
}

impl Backend for NodeProxy {
    fn schema(&self) -> Arc<Schema> {
        let schema = self.view.schema.load_full();
        let hardened = self.view.hardened.load();
        if hardened.version == 0 {
            return schema;
        }
        let versions = [schema.version, hardened.version];
        let mut combined = self.combined.borrow_mut();
        combined.take_if(|(known, _)| *known != versions);
        Arc::clone(&combined.get_or_insert_with(|| (versions, Arc::new(schema.with_hardened(&hardened)))).1)
    }

    fn ordinary_schema(&self) -> Arc<Schema> {
        self.view.schema.load_full()
    }

    fn security(&self) -> Security {
        self.view.security.clone()
    }

    fn cluster_version(&self) -> ClusterVersion {
        *self.view.cluster_version.borrow()
    }

    fn awaits_founding(&self) -> bool {
        self.admission.awaits_founding()
    }

    fn submit(&self, txn: NewTxn, answer: Answered) {
        if let Some(point) = txn.snapshot {
            return self.read_snapshot(point, txn, answer);
        }
        // The transaction's worker may be the one that hangs.
        if let Some((reason, text)) = self.view.detection.refusal() {
            let now = self.view.time.now().mono;
            self.workers.handles[self.index].counters().ends.count(End::REFUSED, now, now);
            // The caller expects the answer only after this call has returned.
            spawn_local(async move { answer(Answer::NotApplied { reason, text, txn_id: None }, None) });
            return;
        }
        let number = self.next_number();
        if self.claims.may_hold(&txn) {
            let tracked = self.claims.submit((self.index, number), txn);
            let answer = move |outcome, txn_trace| {
                drop(tracked);
                answer(outcome, txn_trace);
            };
            self.waiting.borrow_mut().insert(number, Waiting { answer: Box::new(answer), is_gathered: false });
            return;
        }
        let gathering = &self.workers.gathering;
        let is_gathered = txn.quorum.is_none() && gathering.takes(&txn.keys, &txn.body);
        let home = match txn.keys.first() {
            _ if is_gathered => gathering.enter(self.view.node, &txn.keys, self.gathered_per_worker()),
            _ if txn.leaves_quorum.is_some() => 0,
            Some(key) if txn.quorum.is_some() => quorum::Slices::new(self.workers.handles.len()).of_key(key),
            _ => self.workers.home_of(&txn.keys),
        };
        if txn.quorum.is_none() {
            self.workers.handles[home].capacity.take();
        }
        self.waiting.borrow_mut().insert(number, Waiting { answer, is_gathered });
        self.to_workers.put(home, ToWorker::Submit((self.index, number), txn));
    }

    fn list_quorum_keys(
        &self,
        list: ListKeys,
        body: Option<Blob>,
        options: QuorumOptions,
        answer: Box<dyn FnOnce(Result<RangeRead, Error>)>,
    ) {
        self.ask_worker(0, move |worker, tell| worker.list_quorum_keys(list, body, options, tell), answer);
    }

    fn schema_state(&self) -> SchemaState {
        self.view.schema_state()
    }

    fn refresh_schema(&self, renewed: Box<dyn FnOnce(bool)>) {
        self.ask(|node, tell| node.schema().request_refresh(Box::new(tell)), renewed);
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        self.view.nodes()
    }

    fn local_node(&self) -> NodeId {
        self.view.node
    }

    fn cluster_name(&self) -> String {
        self.view.config.cluster.name.clone()
    }

    fn virtual_rows(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        self.ask(move |node, tell| node.read_virtual_table(table, tell), answer);
    }

    fn accord(&self) -> Option<&dyn Accord> {
        Some(self)
    }

    fn snapshots(&self) -> Option<&dyn Snapshots> {
        Some(self)
    }

    fn feed(&self) -> Option<&dyn Feed> {
        Some(self)
    }

    fn relay(&self) -> Option<&dyn Relay> {
        Some(self)
    }

    fn clock(&self) -> &dyn Clock {
        self
    }

    fn peers(&self) -> &dyn Peers {
        self
    }
}

impl Accord for NodeProxy {
    fn refuses_all(&self) -> Option<(Reason, String)> {
        // The request's worker is not known before it is bound.
        let handles = &self.workers.handles;
        let own = &self.workers.handles[self.index].capacity;
        if !own.is_used_up() || !handles.iter().all(|worker| worker.capacity.is_used_up()) {
            return None;
        }
        let why = own.refusal()?;
        Some((reason(&why), why.to_string()))
    }

    fn is_congested(&self) -> bool {
        self.log.pending_bytes() > CONGESTED_BYTES
            || self.view.links.all().values().any(|link| link.queued_bytes() > 2 * CONGESTED_BYTES)
    }

    fn claims(&self) -> Option<cql_server::NodeClaims> {
        self.claims.handle()
    }

    fn lookup_outcome(&self, txn_id: TxnId, answer: Box<dyn FnOnce(TxnOutcome)>) {
        let index = NodeClock::worker_of(txn_id, self.workers.handles.len());
        self.ask_worker(index, move |worker, tell| worker.lookup_outcome(txn_id, tell), answer);
    }

    fn list_keys(&self, list: ListKeys, body: Option<Blob>, answer: Box<dyn FnOnce(Listed)>) {
        self.ask_worker(self.index, move |worker, tell| worker.list_keys(list, body, tell), answer);
    }
}

impl Snapshots for NodeProxy {
    fn request(&self, request: snapshot::Request, answer: Box<dyn FnOnce(Result<snapshot::Response, Error>)>) {
        self.ask(move |node, tell| node.use_snapshot(request, tell), answer);
    }

    fn release(&self, id: SnapshotId) {
        let request = snapshot::Request::Release(id);
        self.to_workers.put(0, ToWorker::Node(Box::new(move |node| node.use_snapshot(request, Box::new(|_| {})))));
    }

    fn recent_moment(&self, wanted: &snapshot::Wanted, within: protocol::Micros) -> Option<snapshot::Recent> {
        let cluster = self.view.cluster.load();
        let now = self.view.time.now();
        crate::lock::lock(&self.view.moments).find(now, (wanted, within), cluster.topology.blames(), &protocol::NoHooks)
    }
}

impl Feed for NodeProxy {
    fn read(&self, query: cql_server::FeedQuery, answer: Box<dyn FnOnce(Result<feed::Page, Error>)>) {
        self.ask(move |node, tell| node.read_feed(query, tell), answer);
    }
}

impl Relay for NodeProxy {
    fn relay(&self, request: Vec<u8>, caller: Caller, answer: Relayed) {
        let number = self.next_number();
        self.relayed.borrow_mut().insert(number, answer);
        // This worker decodes a read or a write, and so finds the slice of its partition.
        let home = if quorum::message::Request::is_read_or_write(&request) { self.index } else { 0 };
        self.to_workers.put(home, ToWorker::Relay((self.index, number), request, caller));
    }

    fn proves_key(&self, reply: &[u8]) -> bool {
        quorum::decode(reply).as_ref().is_some_and(quorum::message::Reply::was_served)
    }
}

impl Clock for NodeProxy {
    fn now_us(&self) -> u64 {
        self.view.time.calendar().wall.0
    }

    fn cluster_time(&self) -> protocol::Micros {
        self.view.time.now().wall
    }

    fn is_time_behind(&self) -> bool {
        self.view.time.is_behind()
    }

    fn clock_refusal(&self) -> Option<String> {
        self.view.time.start_refusal()
    }

    fn refuses_timestamps(&self) -> bool {
        self.view.time.is_ahead() && !self.view.config.limits.allow_stale_timestamps
    }
}

impl Peers for NodeProxy {
    fn when_schema_agreed(&self, version: u64, keyspace: Option<String>, agreed: Box<dyn FnOnce()>) {
        let wait = move |node: &Rc<dyn Services>, tell: Box<dyn FnOnce(())>| {
            node.when_schema_agreed(version, keyspace, Box::new(|| tell(())));
        };
        self.ask(wait, Box::new(|()| agreed()));
    }

    fn is_schema_everywhere(&self, version: u64, answer: Box<dyn FnOnce(bool)>) {
        self.ask(move |node, tell| tell(node.is_schema_everywhere(version)), answer);
    }

    fn may_quorum_lack_schema(&self, group: u8, version: u64, answer: Box<dyn FnOnce(bool)>) {
        self.ask(move |node, tell| tell(node.may_quorum_lack_schema(group, version)), answer);
    }

    fn fence_shortfall(&self, group: u8) -> Option<(usize, usize)> {
        let topology = &self.view.cluster.load().topology;
        let up = topology.voters().iter().filter(|node| self.view.presence.counts_on(*node)).collect();
        feed::coverage::shortfall_in(topology, group, &up)
    }

    fn has_distant_peers(&self) -> bool {
        !self.view.suspicions.load().distances.is_empty()
    }

    fn send_to_port(&self, node: NodeId, message: &[u8]) -> bool {
        self.view.links.with(node, |link| link.try_send(message).is_ok()) == Some(true)
    }

    fn broadcast_trace(&self, session: &TraceSession) {
        self.view.broadcast_trace(session);
    }
}
