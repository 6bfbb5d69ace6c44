//! The node's current schema, and schema agreement.
//!
//! A DDL statement is a transaction on the schema key. At cluster version 2, the agent in `topology` decides when the
//! nodes agree. Before that, a version is agreed once this node has it and every connected replica of the key has
//! replied to Apply that it applied it. Apply is resent to one that lacks an earlier transaction.

use super::staleness::Staleness;
use crate::node::clients::Clients;
use arc_swap::ArcSwap;
use cql_txn::{Schema, schema_key};
use protocol::message::{ApplyOutcome, Message, Reply, ReplyVerb, Request, Verb};
use protocol::{Key, NodeId, NodeSet, TxnId};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;
use tracing::info;

/// Limit on tracked schema transactions. The oldest is dropped beyond it.
const PENDING_MAX: usize = 64;

/// Number of polls after which agreement stops waiting for a silent peer. That peer's progress log fetches the outcome.
const POLLS_MAX: u32 = 200;

/// Callback that learns whether a schema refresh succeeded.
pub(crate) type Asker = Box<dyn FnOnce(bool)>;

struct Waiter {
    version: u64,
    /// Wait only for this node to have the version.
    is_own: bool,
    agreed: Box<dyn FnOnce()>,
}

/// A schema transaction that some peers have not applied yet.
struct Pending {
    /// The Apply request, kept for resending.
    apply: Request,
    /// Peers that have not confirmed that they applied it.
    silent: NodeSet,
    /// The subset of `silent` that has stored it but lacks an earlier transaction.
    behind: NodeSet,
    /// Number of polls so far.
    polls: u32,
}

/// The current schema, the schema transactions in flight and the clients that wait for agreement.
pub(crate) struct SchemaBoard {
    key: Key,
    node: NodeId,
    current: Arc<ArcSwap<Schema>>,
    clients: OnceCell<Clients>,
    pending: RefCell<BTreeMap<TxnId, Pending>>,
    waiters: RefCell<Vec<Waiter>>,
    /// Callbacks waiting for the next schema refresh.
    askers: RefCell<Vec<Asker>>,
    wake: Notify,
    staleness: Arc<Staleness>,
}

impl SchemaBoard {
    pub(crate) fn new(node: NodeId, schema: Arc<Schema>) -> Self {
        Self {
            key: schema_key(schema.largest_group),
            node,
            current: Arc::new(ArcSwap::new(schema)),
            clients: OnceCell::new(),
            pending: RefCell::default(),
            waiters: RefCell::default(),
            askers: RefCell::default(),
            wake: Notify::new(),
            staleness: Arc::default(),
        }
    }

    /// Requests a schema refresh and calls `renewed` with whether it succeeded.
    pub(crate) fn ask(&self, renewed: Asker) {
        self.askers.borrow_mut().push(renewed);
        self.wake.notify_one();
    }

    /// Marks the local schema as possibly stale and schedules a refresh.
    pub(crate) fn mark_stale(&self) {
        self.staleness.raise();
        self.ask(Box::new(|_| {}));
    }

    /// The staleness flag, readable on any thread.
    pub(crate) fn staleness(&self) -> Arc<Staleness> {
        Arc::clone(&self.staleness)
    }

    /// Waits until a refresh has been requested.
    pub(crate) async fn asked(&self) {
        while self.askers.borrow().is_empty() {
            self.wake.notified().await;
        }
    }

    /// Removes and returns the pending refresh callbacks.
    pub(crate) fn take_askers(&self) -> Vec<Asker> {
        self.askers.take()
    }

    /// A handle to the current schema, readable on any thread.
    pub(crate) fn shared(&self) -> Arc<ArcSwap<Schema>> {
        Arc::clone(&self.current)
    }

    pub(crate) fn current(&self) -> Arc<Schema> {
        self.current.load_full()
    }

    /// Starts to notify `clients` of schema changes.
    pub(crate) fn open(&self, clients: Clients) {
        let _ = self.clients.set(clients);
    }

    /// Makes clients use `schema`, if it is newer.
    pub(crate) fn publish(&self, schema: Arc<Schema>) {
        if schema.version <= self.current().version {
            return;
        }
        info!(version = schema.version, "new schema");
        self.current.store(schema);
        if let Some(clients) = self.clients.get() {
            clients.schema_changed();
        }
    }

    /// Tracks an outgoing request if it is an Apply on the schema key.
    pub(crate) fn on_request(&self, to: &NodeSet, request: &Request) {
        if matches!(request.verb, Verb::Apply(_)) && request.scope.keys().first() == Some(&self.key) {
            let mut pending = self.pending.borrow_mut();
            pending.entry(request.txn_id).or_insert_with(|| Pending {
                apply: request.clone(),
                silent: to.iter().filter(|node| *node != self.node).collect(),
                behind: NodeSet::new(),
                polls: 0,
            });
            if pending.len() > PENDING_MAX {
                pending.pop_first();
            }
        }
    }

    /// Records a peer's reply to a tracked Apply.
    pub(crate) fn on_reply(&self, from: NodeId, reply: &Reply) {
        let mut pending = self.pending.borrow_mut();
        let Some(outcome) = pending.get_mut(&reply.txn_id) else { return };
        match &reply.verb {
            ReplyVerb::ApplyReply(apply) => match apply.outcome {
                ApplyOutcome::Applied | ApplyOutcome::AlreadyDone => outcome.silent.remove(from),
                ApplyOutcome::Stored => outcome.behind.insert(from),
                ApplyOutcome::Insufficient => false,
            },
            // Treat an unavailable peer as disconnected: it catches up later.
            ReplyVerb::Unavailable(_) => outcome.silent.remove(from),
            _ => false,
        };
    }

    /// Calls `agreed` from [`SchemaBoard::settle`] once all live nodes have `version`.
    pub(crate) fn when_agreed(&self, version: u64, agreed: Box<dyn FnOnce()>) {
        self.waiters.borrow_mut().push(Waiter { version, is_own: false, agreed });
    }

    /// Calls `known` once this node has `version`, without waiting for peers.
    pub(crate) fn when_known(&self, version: u64, known: Box<dyn FnOnce()>) {
        self.waiters.borrow_mut().push(Waiter { version, is_own: true, agreed: known });
    }

    /// Completes the waiters whose version is agreed among the peers for which `is_live` holds. Returns the Apply
    /// requests to resend. Call it periodically.
    pub(crate) fn settle(&self, is_live: impl Fn(NodeId) -> bool) -> Vec<(NodeSet, Message)> {
        let mut pending = self.pending.borrow_mut();
        pending.retain(|_, outcome| {
            outcome.polls += 1;
            outcome.silent = outcome.silent.iter().filter(|node| is_live(*node)).collect();
            !outcome.silent.is_empty() && outcome.polls < POLLS_MAX
        });
        let (is_agreed, version) = (pending.is_empty(), self.current().version);
        let behind = pending.values_mut().filter(|outcome| !outcome.behind.is_empty());
        let again =
            |outcome: &mut Pending| (std::mem::take(&mut outcome.behind), Message::Request(outcome.apply.clone()));
        let again = behind.map(again).collect();
        drop(pending);
        let is_ready = |waiter: &Waiter| waiter.version <= version && (is_agreed || waiter.is_own);
        let (ready, rest): (Vec<Waiter>, Vec<Waiter>) = self.waiters.take().into_iter().partition(is_ready);
        *self.waiters.borrow_mut() = rest;
        for waiter in ready {
            (waiter.agreed)();
        }
        again
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::{Apply, ApplyReply};
    use protocol::{Ballot, Deps, Epoch, Hlc, Participants, Scope, Timestamp, TxnShape};
    use std::cell::Cell;
    use std::rc::Rc;

    fn board() -> SchemaBoard {
        SchemaBoard::new(NodeId(1), schema_of(0))
    }

    fn id() -> TxnId {
        TxnId::new(Epoch(1), Hlc(5), NodeId(1), TxnShape::default())
    }

    fn apply(board: &SchemaBoard) -> Request {
        let apply = Apply {
            ballot: Ballot::ZERO,
            execute_at: Timestamp::NONE,
            deps: Deps::NONE,
            outcome: Arc::default(),
            txn: None,
        };
        let scope = Scope::Part(Participants::of_keys(vec![board.key.clone()]));
        Request { txn_id: id(), scope, verb: Verb::Apply(apply) }
    }

    fn schema_of(version: u64) -> Arc<Schema> {
        let mut schema = Schema::new(3);
        schema.version = version;
        Arc::new(schema)
    }

    #[test]
    fn a_version_is_agreed_once_applied_locally_and_at_every_connected_peer() {
        let board = board();
        let to = [1, 2, 3].into_iter().map(NodeId).collect();
        board.on_request(&to, &apply(&board));
        let agreed = Rc::new(Cell::new(false));
        let told = Rc::clone(&agreed);
        board.when_agreed(1, Box::new(move || told.set(true)));
        let known = Rc::new(Cell::new(false));
        let told = Rc::clone(&known);
        board.when_known(1, Box::new(move || told.set(true)));
        let is_live = |node: NodeId| node != NodeId(3);
        board.publish(schema_of(1));
        board.settle(is_live);
        assert!(known.get() && !agreed.get(), "node 2 has not answered");
        let reply = |outcome| {
            let verb = ReplyVerb::ApplyReply(ApplyReply { outcome, race: false });
            Reply { txn_id: id(), ballot: Ballot::ZERO, verb }
        };
        board.on_reply(NodeId(2), &reply(ApplyOutcome::Insufficient));
        board.settle(is_live);
        assert!(!agreed.get(), "node 2 could not apply it");
        board.on_reply(NodeId(2), &reply(ApplyOutcome::Stored));
        let node_2 = [NodeId(2)].into_iter().collect();
        assert_eq!(board.settle(is_live), [(node_2, Message::Request(apply(&board)))], "Apply is resent");
        assert!(!agreed.get() && board.settle(is_live).is_empty(), "Apply is resent once per reply");
        board.on_reply(NodeId(2), &reply(ApplyOutcome::Applied));
        board.settle(is_live);
        assert!(agreed.get() && board.waiters.borrow().is_empty());
    }

    #[test]
    fn a_waiter_for_a_later_version_keeps_waiting() {
        let board = board();
        board.when_agreed(2, Box::new(|| panic!("agreement was reported too early")));
        board.publish(schema_of(1));
        board.settle(|_| true);
        assert_eq!(board.waiters.borrow().len(), 1);
    }

    #[test]
    fn an_older_schema_never_replaces_a_newer_one() {
        let board = board();
        board.publish(schema_of(4));
        board.publish(schema_of(3));

        assert_eq!(board.current().version, 4);
    }
}
