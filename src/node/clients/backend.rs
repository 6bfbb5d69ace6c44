//! Executes client requests on the node's thread.

use crate::clock::Clock;
use crate::node::clients::{Capacity, ClusterView};
use crate::node::observability::counters::{Counters, End};
use crate::node::observability::health::Health;
use crate::node::observability::observer::Observer;
use crate::node::peers::admission::Admission;
use crate::node::quorum_service::QuorumService;
use crate::node::schema::board::SchemaBoard;
use crate::node::storage::log::NodeLog;
use actix::Recipient;
use coordinator::actor::{RequestQueue, Submission, Submitted};
use cql_server::{Answer, Listed, NewTxn, Reason, TxnOutcome, VirtualRow, VirtualTable};
use protocol::message::{KeysListed, ListKeys};
use protocol::{ClientOutcome, NotApplied, Tell, TxnId, TxnKind, TxnTrace};
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::spawn_local;

/// The parts of a node that client requests use.
pub(crate) struct NodeBackend {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) quorum: Rc<QuorumService>,
    pub(crate) topology: Rc<crate::node::topology::TopologyService>,
    pub(crate) request_queue: Rc<RequestQueue>,
    pub(crate) capacity: Arc<Capacity>,
    pub(crate) coordinator: Recipient<Tell<Submitted>>,
    pub(crate) log: Rc<RefCell<NodeLog>>,
    pub(crate) admission: Rc<Admission>,
    pub(crate) time: Clock,
    pub(crate) counters: Rc<Counters>,
    pub(crate) health: Rc<Health>,
    /// Set once the actors that the observer queries have started.
    pub(crate) observer: OnceCell<Rc<Observer>>,
    /// New transactions are refused while more journal bytes than this are waiting for the disk.
    pub(crate) pending_max: usize,
    pub(crate) is_stopping: Cell<bool>,
}

impl NodeBackend {
    /// Returns the reason if the node is not ready for clients.
    pub(crate) fn not_ready(&self) -> Option<String> {
        if let Some(why) = self.health.fatal() {
            return Some(why);
        }
        if self.is_stopping.get() {
            return Some("the node is stopping".to_owned());
        }
        if let Some(objection) = self.admission.objection() {
            return Some(objection);
        }
        if !self.view.has_metadata_quorum(|node| self.view.is_live(node) && self.admission.is_responsive(node)) {
            return Some("too few nodes are connected and responding to form a quorum".to_owned());
        }
        if self.view.security.access.as_ref().is_some_and(|access| !access.roles.is_fresh()) {
            return Some("the node has not confirmed its roles with a quorum, so it refuses logins".to_owned());
        }
        match self.view.cluster.load().state_of(self.view.node) {
            "normal" => self.health.lag_reason(),
            state => Some(not_normal(state)),
        }
    }

    /// Returns the reason if `txn` must be refused before it starts.
    fn refusal(&self, txn: &NewTxn) -> Option<(Reason, String)> {
        if self.is_stopping.get() {
            return Some((Reason::Stopping, "this node is stopping; use another node".to_owned()));
        }
        if let Some(refusal) = self.admission.refuses_client(txn.kind) {
            return Some(refusal);
        }
        if self.log.borrow().pending_bytes() > self.pending_max {
            let text = "the disk cannot keep up with journal writes; retry shortly";
            return Some((Reason::Overloaded, text.to_owned()));
        }
        let topology = &self.view.cluster.load().topology;
        let shards = topology.voting_groups(topology.epoch(), &txn.keys);
        let short = shards.iter().find_map(|shard| {
            let alive = shard.nodes.iter().filter(|node| self.view.is_live(*node)).count();
            (alive < shard.slow_quorum()).then(|| (shard.slow_quorum() as u32, alive as u32))
        });
        short.map(|(required, alive)| {
            let text =
                format!("{required} replicas are needed and {alive} are connected to this node; nothing was sent");
            (Reason::Unavailable { required, alive }, text)
        })
    }

    /// Coordinates `txn` and calls `answer` once.
    pub(crate) fn submit(&self, txn: NewTxn, answer: impl FnOnce(Answer, Option<Box<TxnTrace>>) + 'static) {
        let began = self.time.now().mono;
        if let Some((reason, text)) = self.refusal(&txn) {
            self.counters.ends.count(End::REFUSED, began, began);
            self.capacity.release();
            return answer(Answer::NotApplied { reason, text, txn_id: None }, None);
        }
        let (counters, time) = (Rc::clone(&self.counters), self.time);
        let completion = Box::new(move |txn_id, outcome, txn_trace| {
            counters.ends.count(End::of(&outcome), began, time.now().mono);
            answer(to_answer(txn_id, outcome), txn_trace);
        });
        let kind = if txn.ephemeral_candidate { TxnKind::EphemeralRead } else { txn.kind };
        let submission = Submission { kind, keys: txn.keys, body: txn.body, is_traced: txn.wants_trace };
        if self.request_queue.submit(submission, completion) {
            self.coordinator.do_send(Tell(Submitted));
        }
    }

    /// Looks up the outcome of a transaction coordinated by any node and calls `answer` once.
    pub(crate) fn lookup_outcome(&self, txn_id: TxnId, answer: Box<dyn FnOnce(TxnOutcome)>) {
        if self.is_stopping.get() {
            return answer(TxnOutcome::Unknown);
        }
        if self.request_queue.ask(txn_id, Box::new(move |_, outcome, _| answer(txn_outcome(outcome)))) {
            self.coordinator.do_send(Tell(Submitted));
        }
    }

    /// Lists the partition keys in a token range and calls `answer` once.
    pub(crate) fn list_keys(&self, list: ListKeys, answer: Box<dyn FnOnce(Listed)>) {
        if self.is_stopping.get() {
            return answer(Err((Reason::Stopping, "this node is stopping; use another node".to_owned())));
        }
        let listed = Box::new(move |listed: Result<KeysListed, NotApplied>| {
            answer(listed.map_err(|why| (reason(&why), why.to_string())));
        });
        if self.request_queue.list(list, listed) {
            self.coordinator.do_send(Tell(Submitted));
        }
    }

    /// Calls `answer` once with all rows of `table`.
    pub(crate) fn snapshot(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        match self.observer.get().map(Rc::clone) {
            Some(observer) => drop(spawn_local(async move { answer(observer.rows(table).await) })),
            None => answer(Vec::new()),
        }
    }
}

/// Why a member in `state` is not ready.
pub(crate) fn not_normal(state: &str) -> String {
    format!("the node is {state}; see `accordd node list`")
}

/// Converts the coordinator's outcome to the client port's answer.
fn to_answer(txn_id: Option<TxnId>, outcome: ClientOutcome) -> Answer {
    match (outcome, txn_id) {
        (ClientOutcome::Applied { result, path, .. }, Some(txn_id)) => {
            Answer::Applied { result, txn_id, path: path.name() }
        }
        (ClientOutcome::Unknown | ClientOutcome::Forgotten, Some(txn_id)) => Answer::Unknown { txn_id },
        (ClientOutcome::NotApplied(why), txn_id) => {
            Answer::NotApplied { reason: reason(&why), text: why.to_string(), txn_id }
        }
        (_, None) => Answer::NotApplied {
            reason: Reason::Internal,
            text: "internal error: the transaction finished without an id".to_owned(),
            txn_id: None,
        },
    }
}

/// Converts the coordinator's outcome to the result of an outcome lookup.
fn txn_outcome(outcome: ClientOutcome) -> TxnOutcome {
    match outcome {
        ClientOutcome::Applied { result, at, .. } => TxnOutcome::Applied { result, at_us: at.hlc().0 },
        ClientOutcome::NotApplied(why) => TxnOutcome::NotApplied { text: why.to_string() },
        ClientOutcome::Unknown => TxnOutcome::Unknown,
        ClientOutcome::Forgotten => TxnOutcome::Forgotten,
    }
}

/// Converts the coordinator's reason for not applying a transaction to the client port's.
pub(crate) fn reason(why: &NotApplied) -> Reason {
    match why {
        NotApplied::Overloaded => Reason::Overloaded,
        NotApplied::Invalidated | NotApplied::Rejected | NotApplied::Unheard => Reason::Invalidated,
        NotApplied::Shed(shed) => Reason::Shed {
            waiting: shed.backlog.count,
            oldest_us: shed.backlog.max_age,
            retry_after_us: shed.retry_after().0,
        },
        NotApplied::Unavailable => Reason::Unavailable { required: 1, alive: 0 },
        NotApplied::Misplaced => Reason::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Blob, Epoch, Hlc, NodeId, Path, TxnShape};

    #[test]
    fn an_unknown_outcome_is_never_reported_as_a_failure() {
        let id = TxnId::new(Epoch(1), Hlc(9), NodeId(1), TxnShape::default());
        assert_eq!(to_answer(Some(id), ClientOutcome::Unknown), Answer::Unknown { txn_id: id });
        let applied = ClientOutcome::Applied { result: Blob::default(), path: Path::Medium, at: id.as_timestamp() };
        let answer = to_answer(Some(id), applied);
        assert!(matches!(answer, Answer::Applied { path: "medium", .. }), "{answer:?}");
    }
}
