//! The schema in force at this node, and when the others have it too.
//!
//! A DDL statement is a transaction on the schema key, which every node stores. It is agreed on once this node has its version and
//! every peer that is connected has said, in its answer to Apply, that it was applied there: the answers pass through here. Who has only
//! stored it, because something earlier is missing, is asked again.

use super::staleness::Doubts;
use crate::node::clients::Clients;
use arc_swap::ArcSwap;
use cql_txn::{Schema, schema_key};
use protocol::message::{ApplyOutcome, Message, Reply, ReplyVerb, Request, Verb};
use protocol::{Key, NodeId, NodeSet, TxnId};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;
use tracing::{error, info};

/// Statements whose outcome is on its way; the oldest are given up beyond it.
const PENDING_MAX: usize = 64;

/// Looks after which a peer that stays silent is not waited for any more: it learns the outcome from its own progress log.
const LOOKS_MAX: u32 = 200;

/// Hears whether the others could be asked.
pub(crate) type Asker = Box<dyn FnOnce(bool)>;

struct Waiter {
    version: u64,
    /// It is enough that this node has it.
    is_own: bool,
    agreed: Box<dyn FnOnce()>,
}

/// An outcome on its way.
struct Pending {
    /// What was sent.
    apply: Request,
    /// Peers that have not yet said that it is applied there.
    silent: NodeSet,
    /// Those of them that have it and still lack something before it.
    behind: NodeSet,
    /// How often this was looked at.
    looks: u32,
}

/// Snapshot, statements on their way, and clients that wait for them.
pub(crate) struct SchemaBoard {
    key: Key,
    node: NodeId,
    current: Arc<ArcSwap<Schema>>,
    clients: OnceCell<Clients>,
    pending: RefCell<BTreeMap<TxnId, Pending>>,
    waiters: RefCell<Vec<Waiter>>,
    /// Who wants to know what the others have agreed on.
    askers: RefCell<Vec<Asker>>,
    bell: Notify,
    doubts: Arc<Doubts>,
}

impl SchemaBoard {
    /// With the schema as stored, or that of a new cluster.
    ///
    /// *Errors*: stored bytes that are no schema of this build.
    pub(crate) fn new(node: NodeId, largest_group: u8, stored: Option<&[u8]>) -> Result<Self, cql_txn::Error> {
        let schema = stored.map_or_else(|| Ok(Schema::new(largest_group)), Schema::decode)?;
        Ok(Self {
            key: schema_key(largest_group),
            node,
            current: Arc::new(ArcSwap::from_pointee(schema)),
            clients: OnceCell::new(),
            pending: RefCell::default(),
            waiters: RefCell::default(),
            askers: RefCell::default(),
            bell: Notify::new(),
            doubts: Arc::default(),
        })
    }

    /// Calls `renewed` after the next time that this node has asked the others, with whether it knows all now.
    pub(crate) fn ask(&self, renewed: Asker) {
        self.askers.borrow_mut().push(renewed);
        self.bell.notify_one();
    }

    /// Somebody may know more; asks.
    pub(crate) fn doubt(&self) {
        self.doubts.raise();
        self.ask(Box::new(|_| {}));
    }

    /// Whether this node may be behind, to be read on any thread.
    pub(crate) fn doubts(&self) -> Arc<Doubts> {
        Arc::clone(&self.doubts)
    }

    /// Returns once somebody has asked.
    pub(crate) async fn asked(&self) {
        while self.askers.borrow().is_empty() {
            self.bell.notified().await;
        }
    }

    /// Those who have asked so far.
    pub(crate) fn take_askers(&self) -> Vec<Asker> {
        self.askers.take()
    }

    /// The key under which it is stored.
    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// Where the schema in force can always be read, on any thread.
    pub(crate) fn shared(&self) -> Arc<ArcSwap<Schema>> {
        Arc::clone(&self.current)
    }

    pub(crate) fn current(&self) -> Arc<Schema> {
        self.current.load_full()
    }

    /// Whether one of `keys` belongs to a table that is gone: who asks has missed that.
    pub(crate) fn has_dropped(&self, keys: &[Key]) -> bool {
        let schema = self.current.load();
        keys.iter().any(|key| schema.has_dropped(key.table))
    }

    /// From now on clients are told of changes.
    pub(crate) fn open(&self, clients: Clients) {
        let _ = self.clients.set(clients);
    }

    /// The schema key was written at this node.
    pub(crate) fn written(&self, rows: &[u8]) {
        let schema = match Schema::decode(rows) {
            Ok(schema) => schema,
            // a newer build wrote it: statements go on with what is known here
            Err(error) => return error!("the schema that was stored cannot be read: {error}; start a newer accordd"),
        };
        if schema.version <= self.current().version {
            return;
        }
        info!(version = schema.version, "new schema");
        self.current.store(Arc::new(schema));
        if let Some(clients) = self.clients.get() {
            clients.schema_changed();
        }
    }

    /// A request of this node's coordinator leaves.
    pub(crate) fn on_request(&self, to: &NodeSet, request: &Request) {
        if matches!(request.verb, Verb::Apply(_)) && request.scope.keys() == [self.key.clone()] {
            let mut pending = self.pending.borrow_mut();
            pending.entry(request.txn_id).or_insert_with(|| Pending {
                apply: request.clone(),
                silent: to.iter().filter(|node| *node != self.node).collect(),
                behind: NodeSet::new(),
                looks: 0,
            });
            if pending.len() > PENDING_MAX {
                pending.pop_first();
            }
        }
    }

    /// An answer for this node's coordinator arrives.
    pub(crate) fn on_reply(&self, from: NodeId, reply: &Reply) {
        let mut pending = self.pending.borrow_mut();
        let Some(outcome) = pending.get_mut(&reply.txn_id) else { return };
        match &reply.verb {
            ReplyVerb::ApplyReply(apply) => match apply.outcome {
                ApplyOutcome::Applied | ApplyOutcome::AlreadyDone => outcome.silent.remove(from),
                ApplyOutcome::Stored => outcome.behind.insert(from),
                ApplyOutcome::Insufficient => false,
            },
            // it takes no part just now, and learns of it later like a node that is away
            ReplyVerb::Unavailable(_) => outcome.silent.remove(from),
            _ => false,
        };
    }

    /// Calls `agreed` from [`SchemaBoard::settle`] once all live nodes have `version`.
    pub(crate) fn when_agreed(&self, version: u64, agreed: Box<dyn FnOnce()>) {
        self.waiters.borrow_mut().push(Waiter { version, is_own: false, agreed });
    }

    /// The same once this node has it, whatever the others have.
    pub(crate) fn when_known(&self, version: u64, known: Box<dyn FnOnce()>) {
        self.waiters.borrow_mut().push(Waiter { version, is_own: true, agreed: known });
    }

    /// Answers those whose version is everywhere; `is_live` tells which peers count. To be called every now and then.
    ///
    /// Returns what to ask those again that were behind.
    pub(crate) fn settle(&self, is_live: impl Fn(NodeId) -> bool) -> Vec<(NodeSet, Message)> {
        let mut pending = self.pending.borrow_mut();
        pending.retain(|_, outcome| {
            outcome.looks += 1;
            outcome.silent = outcome.silent.iter().filter(|node| is_live(*node)).collect();
            !outcome.silent.is_empty() && outcome.looks < LOOKS_MAX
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
        SchemaBoard::new(NodeId(1), 3, None).expect("new")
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
        let scope = Scope::Part(Participants::of_keys(vec![board.key().clone()]));
        Request { txn_id: id(), scope, verb: Verb::Apply(apply) }
    }

    fn schema_of(version: u64) -> Vec<u8> {
        let mut schema = Schema::new(3);
        schema.version = version;
        schema.encode()
    }

    #[test]
    fn a_version_is_agreed_once_in_force_here_and_at_every_connected_peer() {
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
        board.written(&schema_of(1));
        board.settle(is_live);
        assert!(known.get() && !agreed.get(), "node 2 has not answered");
        let reply = |outcome| {
            let verb = ReplyVerb::ApplyReply(ApplyReply { outcome, race: false });
            Reply { txn_id: id(), ballot: Ballot::ZERO, verb }
        };
        board.on_reply(NodeId(2), &reply(ApplyOutcome::Insufficient));
        board.settle(is_live);
        assert!(!agreed.get(), "node 2 lacks something");
        board.on_reply(NodeId(2), &reply(ApplyOutcome::Stored));
        let node_2 = [NodeId(2)].into_iter().collect();
        assert_eq!(board.settle(is_live), [(node_2, Message::Request(apply(&board)))], "it is asked again");
        assert!(!agreed.get() && board.settle(is_live).is_empty(), "once for each answer");
        board.on_reply(NodeId(2), &reply(ApplyOutcome::Applied));
        board.settle(is_live);
        assert!(agreed.get() && board.waiters.borrow().is_empty());
    }

    #[test]
    fn a_waiter_for_a_later_version_waits_on() {
        let board = board();
        board.when_agreed(2, Box::new(|| panic!("told too early")));
        board.written(&schema_of(1));
        board.settle(|_| true);
        assert_eq!(board.waiters.borrow().len(), 1);
    }

    #[test]
    fn an_older_schema_never_replaces_a_newer_one() {
        let board = board();
        board.written(&schema_of(4));
        board.written(&schema_of(3));
        board.written(b"garbage");
        assert_eq!(board.current().version, 4);
    }
}
