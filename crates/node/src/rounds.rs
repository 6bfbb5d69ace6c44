//! Runs the rounds of requests about whole shards, for the feed, snapshots and checks. They bypass the coordinator.

use crate::peers::ClusterView;
use crate::topology::TopologyService;
use crate::workers::Worker;
use cluster::Metadata;
use coordinator::actor::Output;
use feed::Env;
use protocol::message::{self, Message, ReadResolved, Reply, ReplyVerb, Verb};
use protocol::{Micros, NoHooks, NodeId, NodeSet, Participants, Scope, Suspicions, TxnId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout, timeout_at};

/// Gets at most one reply from each node for each round.
type Mailbox = UnboundedSender<(NodeId, Reply)>;

type Sends = Vec<(NodeId, Message)>;

/// The state machine of one request that takes several rounds.
pub(crate) trait Exchange {
    type Output;

    /// Takes a reply. One to another request is ignored.
    fn take(&mut self, from: NodeId, reply: Reply);

    /// When [`Self::advance`] has something to do without a reply.
    fn due(&self, now: Micros) -> Micros;

    /// Runs at the start, after each reply, and at [`Self::due`]. Returns the result once.
    fn advance(&mut self, env: &mut Env<'_, NoHooks>, metadata: &Metadata) -> Option<Self::Output>;
}

/// Sends the requests of rounds, and routes their replies. It lives on the node's thread.
pub(crate) struct Rounds {
    pub(crate) view: Arc<ClusterView>,
    worker: Rc<Worker>,
    topology: Rc<TopologyService>,
    /// By the ids of the rounds in progress.
    mailboxes: RefCell<BTreeMap<TxnId, Mailbox>>,
}

impl Rounds {
    pub(crate) fn new(worker: Rc<Worker>, topology: Rc<TopologyService>) -> Self {
        Self { view: Arc::clone(&worker.view), worker, topology, mailboxes: RefCell::default() }
    }

    pub(crate) fn take(&self, from: NodeId, reply: Reply) {
        if let Some(mailbox) = self.mailboxes.borrow().get(&reply.txn_id) {
            // The request may just have ended.
            let _ = mailbox.send((from, reply));
        }
    }

    /// Runs `step` with what this node knows. Returns its result and its requests.
    pub(crate) fn with_env<T>(&self, step: impl FnOnce(&mut Env<'_, NoHooks>, &Metadata) -> T) -> (T, Sends) {
        let view = &self.view;
        let cluster = view.cluster.load_full();
        let statuses = self.topology.statuses();
        let mut nodes = Vec::from_iter(statuses.keys().copied().filter(|node| view.presence.counts_on(*node)));
        let suspicions = view.suspicions.load_full();
        let Suspicions { slow_readers, distances, .. } = &*suspicions;
        // This node's own stores cost no transfer. The others follow it on the ring of ids, which spreads the reads.
        nodes.sort_by_key(|other| {
            (
                statuses[other].is_behind,
                slow_readers.contains(*other),
                distances.to(*other),
                other.0.wrapping_sub(view.node.0),
            )
        });
        let mut env = Env {
            now: self.view.time.now(),
            clock: &self.topology.clock,
            topology: &cluster.topology,
            nodes: &nodes,
            distances,
            hooks: &NoHooks,
            out: Vec::new(),
        };
        (step(&mut env, &cluster.metadata), env.out)
    }

    /// Sends requests whose replies go to `mailbox`.
    pub(crate) fn send(&self, sends: Sends, mailbox: &Mailbox) {
        if sends.is_empty() {
            return;
        }
        let rounds = sends.iter().filter_map(|(_, message)| message.subject());
        self.mailboxes.borrow_mut().extend(rounds.map(|id| (id, mailbox.clone())));
        let sends = sends.into_iter().map(|(to, message)| (NodeSet::from_iter([to]), message)).collect();
        self.worker.switch.borrow_mut().take_output(Output { sends, ..Output::default() });
    }

    /// Stops passing the replies of the rounds that have ended to `mailbox`.
    pub(crate) fn close_rounds(&self, mailbox: &Mailbox, has_ended: impl Fn(TxnId) -> bool) {
        self.mailboxes.borrow_mut().retain(|id, other| !(other.same_channel(mailbox) && has_ended(*id)));
    }

    /// Runs a request to its end, which takes at most a few seconds.
    pub(crate) async fn run<E: Exchange>(&self, mut exchange: E) -> E::Output {
        let (mailbox, mut replies) = unbounded_channel();
        loop {
            let (result, sends) = self.with_env(|env, metadata| exchange.advance(env, metadata));
            // A request may end without waiting for the replies to its last messages.
            self.send(sends, &mailbox);
            if let Some(result) = result {
                drop(replies);
                self.mailboxes.borrow_mut().retain(|_, mailbox| !mailbox.is_closed());
                return result;
            }
            let now = self.view.time.now().mono;
            let wait = Duration::from_micros(exchange.due(now).0.saturating_sub(now.0));
            if let Ok(Some((from, reply))) = timeout(wait, replies.recv()).await {
                exchange.take(from, reply);
            }
        }
    }

    /// Sends one request about shards to `nodes`, and returns the replies that arrive within `wait`.
    pub(crate) async fn ask(&self, nodes: NodeSet, verb: Verb, wait: Duration) -> BTreeMap<NodeId, ReplyVerb> {
        let mut answers = BTreeMap::new();
        let Some(id) = self.topology.clock.txn_id(self.view.time.now(), ReadResolved::shape()) else { return answers };
        let txn_id = id.in_epoch(self.view.cluster.load().epoch());
        let (mailbox, mut replies) = unbounded_channel();
        self.mailboxes.borrow_mut().insert(txn_id, mailbox);
        let awaited = self.view.presence.count(&nodes);
        let request = message::Request { txn_id, scope: Scope::Part(Participants::of_keys(Vec::new())), verb };
        let sends = vec![(nodes, Message::Request(request))];
        self.worker.switch.borrow_mut().take_output(Output { sends, ..Output::default() });
        let deadline = Instant::now() + wait;
        while answers.len() < awaited
            && let Ok(Some((from, reply))) = timeout_at(deadline, replies.recv()).await
        {
            answers.insert(from, reply.verb);
        }
        self.mailboxes.borrow_mut().remove(&txn_id);
        answers
    }
}
