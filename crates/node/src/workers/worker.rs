//! Executes client requests on one worker.

use super::answers::{reason, to_answer, txn_outcome};
use super::switch::SharedSwitch;
use super::{Batcher, ClaimService, Services, ToPort, WorkerHandle, Workers};
use crate::clock::Clock;
use crate::counters::End;
use crate::memory::RecentBlocks;
use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use crate::quorum_service::QuorumService;
use crate::storage::log::NodeLog;
use command_store::actor::StoreReplies;
use coordinator::actor::{RequestQueue, Submission, Submitted};
use cql_server::{Answer, Caller, Form, Listed, NewTxn, QuorumOptions, Reason, TxnOutcome};
use protocol::message::{ListKeys, RangeRead};
use protocol::{NodeSet, NotApplied, Tell, TxnId, TxnKind, TxnTrace};
use quorum::message::Request;
use quorum::mode_change::Routes;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// Clients are refused when unsynced journal data exceeds `[journal] pending_max` divided by this.
const PENDING_SHARE: usize = 4;

/// A closure to run on the thread of a `T`.
type Task<T> = Box<dyn FnOnce(&Rc<T>) + Send>;

/// The worker whose part of the client port waits for an answer, and the request's number there.
pub(crate) type Requester = (usize, u64);

/// A message to a worker.
pub(crate) enum ToWorker {
    /// Coordinate a transaction or a statement on quorum tables. Only the first worker changes a table's mode.
    Submit(Requester, NewTxn),
    /// Relay the request of a verifying client or an operator. Only the first worker takes other requests than reads and writes.
    Relay(Requester, Vec<u8>, Caller),
    /// Replies of other workers' stores, which this worker's switch merges.
    Replies(StoreReplies),
    /// Any less frequent request.
    Run(Task<Worker>),
    /// Any less frequent request to the first worker.
    Node(Task<dyn Services>),
}

/// The parts of a node that one thread uses for transactions.
pub(crate) struct Worker {
    pub(super) index: usize,
    pub(crate) workers: Arc<Workers>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) claims: Arc<ClaimService>,
    pub(crate) switch: SharedSwitch,
    pub(crate) quorum: Rc<QuorumService>,
    pub(crate) routes: RefCell<Routes>,
    pub(crate) request_queue: Rc<RequestQueue>,
    pub(crate) to_ports: Rc<Batcher<ToPort>>,
    pub(super) log: Arc<NodeLog>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) port: Arc<cql_server::PortGroup>,
    pub(crate) time: Clock,
    pub(super) _recent_blocks: RecentBlocks,
}

impl Worker {
    pub(crate) fn handle(&self) -> &WorkerHandle {
        &self.workers.handles[self.index]
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.workers.is_stopping.load(Ordering::Relaxed)
    }

    /// Handles the worker's messages until the task is cancelled. The first worker has the `node`.
    pub(crate) async fn serve(
        self: Rc<Self>,
        mut inbox: UnboundedReceiver<Vec<ToWorker>>,
        node: Option<Rc<dyn Services>>,
    ) {
        while let Some(batch) = inbox.recv().await {
            // These checks take locks that all workers share, so one result serves a whole batch.
            let mut is_well = None;
            for message in batch {
                if let ToWorker::Submit(requester, txn) = &message
                    && let Some((reason, text)) = self.refusal_of_bound(txn)
                {
                    if txn.quorum.is_none() {
                        self.handle().capacity.release();
                    }
                    self.pending(*requester).send(Answer::NotApplied { reason, text, txn_id: None }, None);
                    continue;
                }
                match (message, &node) {
                    (ToWorker::Submit(requester, txn @ NewTxn { quorum: Some(options), .. }), _) => {
                        self.run_on_quorum_tables(txn, options, self.pending(requester));
                    }
                    (ToWorker::Submit(requester, txn @ NewTxn { leaves_quorum: Some(table), .. }), Some(node)) => {
                        self.pending(requester).send_later(node.alter_mode(table, txn));
                    }
                    (ToWorker::Submit(requester, txn), _) => {
                        let pending = self.pending(requester);
                        let is_well = *is_well.get_or_insert_with(|| self.is_well());
                        self.begin(txn, is_well, move |answer, txn_trace| pending.send(answer, txn_trace));
                    }
                    (ToWorker::Relay(requester, request, caller), _) if Request::is_read_or_write(&request) => {
                        self.quorum.relay(request, &caller, self.relayed(requester));
                    }
                    (ToWorker::Relay(requester, request, caller), Some(node)) => {
                        node.relay(request, caller, Box::new(self.relayed(requester)));
                    }
                    (ToWorker::Replies(replies), _) => self.switch.borrow_mut().take_replies(replies),
                    (ToWorker::Run(task), _) => task(&self),
                    (ToWorker::Node(task), Some(node)) => task(node),
                    (ToWorker::Relay(..) | ToWorker::Node(_), None) => unreachable!("a message for the first worker"),
                }
            }
        }
    }

    /// Returns the reason if `txn` must not run as it was bound, whatever its kind of table.
    fn refusal_of_bound(&self, txn: &NewTxn) -> Option<(Reason, String)> {
        // The peers that have returned since the binding would take the write, and may have a newer schema.
        if txn.is_schema_unconfirmed && self.view.may_find_out() {
            let text = "this node has just reconnected, and may have missed a schema change; try again";
            return Some((Reason::Overloaded, text.to_owned()));
        }
        self.quorum.row_limit.refusal(&self.view.schema, txn)
    }

    fn run_on_quorum_tables(self: &Rc<Self>, txn: NewTxn, options: QuorumOptions, pending: PendingAnswer) {
        if options.form == Form::Logged {
            // The version decides the format in which the batch is logged.
            self.quorum.follow_version(*self.view.cluster_version.borrow());
        }
        if self.needs_routing(txn.keys.iter().map(|key| key.table)) {
            let worker = Rc::clone(self);
            return pending.send_later(async move { worker.route(txn, options).await });
        }
        self.quorum.run(txn, options, |result| pending.send(Answer::Quorum(result), None));
    }

    /// See [`cql_server::Backend::list_quorum_keys`].
    pub(crate) fn list_quorum_keys(
        self: &Rc<Self>,
        list: ListKeys,
        body: Option<protocol::Blob>,
        options: QuorumOptions,
        answer: Box<dyn FnOnce(Result<RangeRead, cql_server::Error>)>,
    ) {
        if let Some((_, text)) = self.view.detection.refusal() {
            return answer(Err(cql_server::Error::Stopping(text)));
        }
        if !self.needs_routing(std::iter::once(list.table)) {
            return self.quorum.list(list, body, options, answer);
        }
        let worker = Rc::clone(self);
        spawn_local(async move { answer(worker.route_list(list, body, options).await) });
    }

    fn pending(&self, requester: Requester) -> PendingAnswer {
        PendingAnswer { requester, to_ports: Some(Rc::clone(&self.to_ports)) }
    }

    /// Passes the reply to a relayed request to its client.
    fn relayed(&self, (index, number): Requester) -> impl FnOnce(Vec<u8>) + use<> {
        let to_ports = Rc::clone(&self.to_ports);
        move |reply| to_ports.put(index, ToPort::Relayed(number, reply))
    }

    fn pending_max(&self) -> usize {
        usize::try_from(self.view.config.journal.pending_max).unwrap_or(usize::MAX) / PENDING_SHARE
    }

    /// Returns the reason if the node must refuse a transaction of this kind, whatever its keys.
    fn node_refusal(&self, kind: TxnKind, body: Option<&protocol::Blob>) -> Option<(Reason, String)> {
        if self.is_stopping() {
            return Some((Reason::Stopping, "this node is stopping; use another node".to_owned()));
        }
        if let Some(refusal) = self.view.detection.refusal().or_else(|| self.admission.refuses_client(kind, body)) {
            return Some(refusal);
        }
        if self.log.pending_bytes() > self.pending_max() {
            let text = "the disk cannot keep up with journal writes; retry shortly";
            return Some((Reason::Overloaded, text.to_owned()));
        }
        None
    }

    /// Whether the node accepts writes and reaches all replicas.
    fn is_well(&self) -> bool {
        let voters = self.view.cluster.load().topology.voters();
        self.node_refusal(TxnKind::Write, None).is_none() && self.view.presence.count(&voters) == voters.len()
    }

    /// Returns the reason if `txn` has too few connected replicas.
    fn refusal(&self, txn: &NewTxn) -> Option<(Reason, String)> {
        let short = self.view.presence.without_quorum(&self.view.cluster.load().topology, &txn.keys)?;
        self.shortfall(&short.nodes, short.slow_quorum())
    }

    /// Returns the reason if this node reaches fewer than `required` of `replicas`.
    fn shortfall(&self, replicas: &NodeSet, required: usize) -> Option<(Reason, String)> {
        let alive = self.view.presence.count(replicas);
        (alive < required).then(|| {
            let text =
                format!("{required} replicas are needed and {alive} are connected to this node; nothing was sent");
            (Reason::Unavailable { required: required as u32, alive: alive as u32 }, text)
        })
    }

    /// Returns the reason if a shard of `list` has too few replicas.
    fn range_refusal(&self, list: &ListKeys) -> Option<(Reason, String)> {
        let topology = &self.view.cluster.load().topology;
        let mut replicas = topology.shards_in(list.range).map(|(_, shard)| shard.nodes());
        replicas.find_map(|nodes| self.shortfall(nodes, protocol::quorum::slow_quorum(nodes.len())))
    }

    /// Coordinates `txn` and calls `answer` once.
    pub(crate) fn submit(&self, txn: NewTxn, answer: impl FnOnce(Answer, Option<Box<TxnTrace>>) + 'static) {
        self.begin(txn, false, answer);
    }

    /// Like [`Self::submit`]. Returns `None` if the node stops first.
    pub(crate) async fn transact(&self, txn: NewTxn) -> Option<(Answer, Option<Box<TxnTrace>>)> {
        let (sender, receiver) = oneshot::channel();
        self.submit(txn, move |answer, txn_trace| drop(sender.send((answer, txn_trace))));
        receiver.await.ok()
    }

    /// `is_well` is a recent result of [`Self::is_well`].
    fn begin(&self, txn: NewTxn, is_well: bool, answer: impl FnOnce(Answer, Option<Box<TxnTrace>>) + 'static) {
        let began = self.time.now().mono;
        let refusal =
            if is_well { None } else { self.node_refusal(txn.kind, Some(&txn.body)).or_else(|| self.refusal(&txn)) };
        if let Some((reason, text)) = refusal {
            self.handle().counters().count_end(txn.kind, End::REFUSED, began, began);
            self.handle().capacity.release();
            return answer(Answer::NotApplied { reason, text, txn_id: None }, None);
        }
        let workers = Arc::clone(&self.workers);
        let index = self.index;
        let time = self.time;
        // A read may do without this node's journal, so only its failure shows that the other disks are full too.
        let shortage = if is_well || txn.kind != TxnKind::Read { None } else { self.admission.shortage() };
        let completion = Box::new(move |txn_id, outcome, txn_trace| {
            workers.handles[index].counters().count_end(txn.kind, End::of(&outcome), began, time.now().mono);
            let mut answered = to_answer(txn_id, outcome);
            if let (Answer::NotApplied { reason: Reason::Invalidated, text, .. }, Some(why)) = (&mut answered, shortage)
            {
                *text =
                    format!("a read of several partitions needs disk space on a majority of the replicas, and {why}");
            }
            answer(answered, txn_trace);
        });
        let kind = if txn.ephemeral_candidate { TxnKind::EphemeralRead } else { txn.kind };
        let submission =
            Submission { kind, keys: txn.keys, body: txn.body, is_traced: txn.wants_trace, stamp: txn.stamp };
        let submit = if txn.may_read_near { RequestQueue::submit_near } else { RequestQueue::submit };
        if submit(&self.request_queue, submission, completion) {
            self.handle().coordinator.do_send(Tell(Submitted));
        }
    }

    /// Looks up the outcome of a transaction coordinated by any node and calls `answer` once.
    pub(crate) fn lookup_outcome(&self, txn_id: TxnId, answer: Box<dyn FnOnce(TxnOutcome)>) {
        if self.is_stopping() || self.view.detection.refusal().is_some() {
            return answer(TxnOutcome::Unknown);
        }
        if self.request_queue.ask(txn_id, Box::new(move |_, outcome, _| answer(txn_outcome(outcome)))) {
            self.handle().coordinator.do_send(Tell(Submitted));
        }
    }

    /// See [`cql_server::Accord::list_keys`].
    pub(crate) fn list_keys(&self, list: ListKeys, body: Option<protocol::Blob>, answer: Box<dyn FnOnce(Listed)>) {
        if self.is_stopping() {
            return answer(Err((Reason::Stopping, "this node is stopping; use another node".to_owned())));
        }
        if let Some(refusal) = self.view.detection.refusal().or_else(|| self.range_refusal(&list)) {
            return answer(Err(refusal));
        }
        let listed = Box::new(move |listed: Result<RangeRead, NotApplied>| {
            answer(listed.map_err(|why| (reason(&why), why.to_string())));
        });
        let names_deps = *self.view.cluster_version.borrow() >= protocol::ClusterVersion::V7;
        if self.request_queue.list(list, body, names_deps, listed) {
            self.handle().coordinator.do_send(Tell(Submitted));
        }
    }
}

/// A pending answer. Dropping it tells the client port that no answer will come.
struct PendingAnswer {
    requester: Requester,
    to_ports: Option<Rc<Batcher<ToPort>>>,
}

impl PendingAnswer {
    fn send_later(self, answered: impl Future<Output = Option<(Answer, Option<Box<TxnTrace>>)>> + 'static) {
        spawn_local(async move {
            if let Some((answer, txn_trace)) = answered.await {
                self.send(answer, txn_trace);
            }
        });
    }

    fn send(mut self, answer: Answer, txn_trace: Option<Box<TxnTrace>>) {
        if let Some(to_ports) = self.to_ports.take() {
            to_ports.put(self.requester.0, ToPort::Answer(self.requester.1, answer, txn_trace));
        }
    }
}

impl Drop for PendingAnswer {
    fn drop(&mut self) {
        if let Some(to_ports) = self.to_ports.take() {
            to_ports.put(self.requester.0, ToPort::Nothing(self.requester.1));
        }
    }
}
