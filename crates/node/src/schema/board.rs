//! The node's current schema, and the requests that wait for a newer one.
//!
//! A DDL statement is a transaction on the schema key. The agent in `topology` decides when the nodes agree on a version.

use super::staleness::Staleness;
use crate::schema::version1::SchemaAgreement;
use arc_swap::ArcSwap;
use cql_txn::{Schema, schema_key};
use protocol::message::Message;
use protocol::{NodeId, NodeSet};
use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use tokio::sync::Notify;
use tracing::info;

/// Callback that learns whether a schema refresh succeeded.
pub(crate) type RefreshCallback = Box<dyn FnOnce(bool)>;

/// The current schema, and the requests that wait for a version or a refresh.
pub(crate) struct SchemaBoard {
    pub(crate) agreement_v1: SchemaAgreement,
    current: Arc<ArcSwap<Schema>>,
    on_change: OnceCell<Box<dyn Fn()>>,
    waiters: VersionWaiters,
    /// Callbacks waiting for the next schema refresh.
    refresh_callbacks: RefCell<Vec<RefreshCallback>>,
    wake: Notify,
    /// Wakes its waiters when a newer schema is published.
    pub(crate) published: Notify,
    staleness: Arc<Staleness>,
}

impl SchemaBoard {
    pub(crate) fn new(node: NodeId, schema: Arc<Schema>) -> Self {
        Self {
            agreement_v1: SchemaAgreement::new(node, schema_key(schema.largest_group)),
            current: Arc::new(ArcSwap::new(schema)),
            on_change: OnceCell::new(),
            waiters: VersionWaiters::default(),
            refresh_callbacks: RefCell::default(),
            wake: Notify::new(),
            published: Notify::new(),
            staleness: Arc::default(),
        }
    }

    /// Requests a schema refresh and calls `callback` with whether it succeeded.
    pub(crate) fn request_refresh(&self, callback: RefreshCallback) {
        self.refresh_callbacks.borrow_mut().push(callback);
        self.wake.notify_one();
    }

    /// Marks the local schema as possibly stale and schedules a refresh.
    pub(crate) fn mark_stale(&self) {
        self.staleness.raise();
        self.request_refresh(Box::new(|_| {}));
    }

    /// The staleness flag, readable on any thread.
    pub(crate) fn staleness(&self) -> Arc<Staleness> {
        Arc::clone(&self.staleness)
    }

    /// Waits until a refresh has been requested.
    pub(crate) async fn refresh_requested(&self) {
        while self.refresh_callbacks.borrow().is_empty() {
            self.wake.notified().await;
        }
    }

    /// Removes and returns the pending refresh callbacks.
    pub(crate) fn take_refresh_callbacks(&self) -> Vec<RefreshCallback> {
        self.refresh_callbacks.take()
    }

    /// A handle to the current schema, readable on any thread.
    pub(crate) fn shared(&self) -> Arc<ArcSwap<Schema>> {
        Arc::clone(&self.current)
    }

    pub(crate) fn current(&self) -> Arc<Schema> {
        self.current.load_full()
    }

    /// Sets what to call after each change of the schema.
    pub(crate) fn watch(&self, changed: impl Fn() + 'static) {
        self.on_change.get_or_init(|| Box::new(changed));
    }

    /// Makes clients use `schema`, if it is newer.
    pub(crate) fn publish(&self, schema: Arc<Schema>) {
        let old = self.current();
        if schema.version <= old.version {
            return;
        }
        // A change of mode takes several steps a second, and logs its own progress.
        let changed = schema.changed_tables(&old);
        if !matches!((&changed.old[..], &changed.new[..]), ([(_, was)], [now]) if was.differs_only_in_progress(now)) {
            info!(version = schema.version, "new schema");
        }
        self.current.store(schema);
        self.published.notify_waiters();
        if let Some(changed) = self.on_change.get() {
            changed();
        }
    }

    /// Calls `known` from [`Self::poll`] once this node has `version`, without waiting for peers.
    pub(crate) fn when_known(&self, version: u64, known: Box<dyn FnOnce()>) {
        self.waiters.add(version, known);
    }

    /// Completes the requests that wait for a version. Returns the messages to send. Call it periodically.
    pub(crate) fn poll(&self, is_live: impl Fn(NodeId) -> bool) -> Vec<(NodeSet, Message)> {
        let version = self.current().version;
        self.waiters.complete(version);
        self.agreement_v1.poll(version, is_live)
    }
}

/// Callbacks that each wait for a version of the schema.
#[derive(Default)]
pub(crate) struct VersionWaiters(RefCell<Vec<Waiter>>);

struct Waiter {
    version: u64,
    callback: Box<dyn FnOnce()>,
}

impl VersionWaiters {
    pub(crate) fn add(&self, version: u64, callback: Box<dyn FnOnce()>) {
        self.0.borrow_mut().push(Waiter { version, callback });
    }

    /// Calls those that wait for `version` or an earlier one.
    pub(crate) fn complete(&self, version: u64) {
        // A callback may add a waiter, so the borrow must end first.
        let ready: Vec<Waiter> = self.0.borrow_mut().extract_if(.., |waiter| waiter.version <= version).collect();
        for waiter in ready {
            (waiter.callback)();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use protocol::TxnId;
    use protocol::message::{Apply, ApplyReply};
    use protocol::message::{ApplyOutcome, Reply, ReplyVerb, Request, Verb};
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
            omitted: None,
        };
        let scope = Scope::Part(Participants::of_keys(vec![schema_key(board.current().largest_group)]));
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
        board.agreement_v1.applies.on_request(&to, &apply(&board));
        let agreed = Rc::new(Cell::new(false));
        let told = Rc::clone(&agreed);
        board.agreement_v1.when_agreed(1, Box::new(move || told.set(true)));
        let known = Rc::new(Cell::new(false));
        let told = Rc::clone(&known);
        board.when_known(1, Box::new(move || told.set(true)));
        let is_live = |node: NodeId| node != NodeId(3);
        board.publish(schema_of(1));
        board.poll(is_live);
        assert!(known.get() && !agreed.get(), "node 2 has not answered");
        let reply = |outcome| {
            let verb = ReplyVerb::ApplyReply(ApplyReply { outcome, race: false });
            Reply { txn_id: id(), ballot: Ballot::ZERO, verb }
        };
        board.agreement_v1.applies.on_reply(NodeId(2), &reply(ApplyOutcome::Insufficient));
        board.poll(is_live);
        assert!(!agreed.get(), "node 2 could not apply it");
        board.agreement_v1.applies.on_reply(NodeId(2), &reply(ApplyOutcome::Stored));
        let node_2 = [NodeId(2)].into_iter().collect();
        assert_eq!(board.poll(is_live), [(node_2, Message::Request(apply(&board)))], "Apply is resent");
        assert!(!agreed.get() && board.poll(is_live).is_empty(), "Apply is resent once per reply");
        board.agreement_v1.applies.on_reply(NodeId(2), &reply(ApplyOutcome::Applied));
        board.poll(is_live);
        assert!(agreed.get());
    }

    #[test]
    fn a_waiter_for_a_later_version_keeps_waiting() {
        let board = board();
        let agreed = Rc::new(Cell::new(false));
        let told = Rc::clone(&agreed);
        board.agreement_v1.when_agreed(2, Box::new(move || told.set(true)));
        board.publish(schema_of(1));
        board.poll(|_| true);
        assert!(!agreed.get());
        board.publish(schema_of(2));
        board.poll(|_| true);
        assert!(agreed.get());
    }

    #[test]
    fn an_older_schema_never_replaces_a_newer_one() {
        let board = board();
        board.publish(schema_of(4));
        board.publish(schema_of(3));

        assert_eq!(board.current().version, 4);
    }
}
