//! Performs the effects of the `feed` crate: it serves consumers, and removes old changes.

mod trim;

pub(crate) use trim::keep_retention;

use crate::peers::ClusterView;
use crate::schema::board::SchemaBoard;
use crate::topology::TopologyService;
use crate::workers::Worker;
use cluster::Metadata;
use coordinator::actor::Output;
use cql_server::FeedQuery;
use feed::{Context, Env, Error, History, Position, Read, Reader, Request};
use protocol::message::{self, Message, ReadResolved, Reply, ReplyVerb, Verb};
use protocol::{Micros, NoHooks, NodeId, NodeSet, Participants, Scope, Suspicions, TxnId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

/// The most requests that a node serves at once. Each holds a few pages in memory.
const READS_MAX: usize = 64;

/// Gets at most one reply from each node for each round.
type Mailbox = UnboundedSender<(NodeId, Reply)>;

type Sends = Vec<(NodeId, Message)>;

/// The service of the feed.
pub(crate) struct Feeds {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) state: FeedState,
}

/// The state that a node's consumers share. It lives on the node's thread.
#[derive(Default)]
pub(crate) struct FeedState {
    history: RefCell<History>,
    /// By the ids of the rounds of the requests in progress.
    rounds: RefCell<BTreeMap<TxnId, Mailbox>>,
    /// Each request in progress holds a clone.
    serving: Rc<()>,
    /// The events that consumers have been sent.
    pub(crate) events: Cell<u64>,
    /// The size of the changes in the row files, as of the last check of the retention.
    pub(crate) stored_bytes: Cell<u64>,
}

impl Feeds {
    pub(crate) fn take(&self, from: NodeId, reply: Reply) {
        if let Some(mailbox) = self.state.rounds.borrow().get(&reply.txn_id) {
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
        self.state.rounds.borrow_mut().extend(rounds.map(|id| (id, mailbox.clone())));
        let sends = sends.into_iter().map(|(to, message)| (NodeSet::from_iter([to]), message)).collect();
        self.worker.switch.borrow_mut().take_output(Output { sends, ..Output::default() });
    }

    /// Stops passing the replies of the rounds that have ended to `mailbox`.
    pub(crate) fn close_rounds(&self, mailbox: &Mailbox, has_ended: impl Fn(TxnId) -> bool) {
        self.state.rounds.borrow_mut().retain(|id, other| !(other.same_channel(mailbox) && has_ended(*id)));
    }
}

/// Serves one page of a CQL query.
pub(crate) async fn serve(feeds: &Feeds, query: FeedQuery) -> Result<feed::Page, cql_server::Error> {
    let serving = Rc::clone(&feeds.state.serving);
    if Rc::strong_count(&serving) > READS_MAX + 1 {
        let why = format!("the node serves at most {READS_MAX} queries of the feed at once; try again or use another");
        return Err(cql_server::Error::Overloaded(why));
    }
    let id = feeds.view.cluster.load().metadata.id_for_cursors(feeds.view.config.cluster_id().0);
    let cluster = feed::issuer(&id, &feeds.schema.current(), &NoHooks);
    let FeedQuery { selection, after, position, events_max } = query;
    // A paging state does not name its cluster, so the cursor is checked on every page.
    let start = Position::parse(&after, &cluster)?;
    let request = Request { selection, position: position.unwrap_or(start), events_max };
    let answer = run(feeds, Read::new(request, feeds.view.time.now().mono)).await?;
    let rendered = spawn_blocking(move || answer.render(&cluster)).await;
    let page =
        rendered.map_err(|_| cql_server::Error::Stopping("this node is stopping; query another node".into()))??;
    feeds.state.events.set(feeds.state.events.get() + page.events.len() as u64);
    Ok(page)
}

/// Runs a request to its end, which takes at most a few seconds.
pub(crate) async fn run<R: Reader>(feeds: &Feeds, mut read: R) -> Result<R::Output, Error> {
    let (mailbox, mut replies) = unbounded_channel();
    loop {
        let (result, sends) = advance(feeds, &mut read);
        // A request may end without waiting for the replies to its last messages.
        feeds.send(sends, &mailbox);
        if let Some(result) = result {
            drop(replies);
            feeds.state.rounds.borrow_mut().retain(|_, mailbox| !mailbox.is_closed());
            return result;
        }
        let now = feeds.view.time.now().mono;
        let wait = Duration::from_micros(read.due(now).0.saturating_sub(now.0));
        if let Ok(Some((from, reply))) = timeout(wait, replies.recv()).await {
            read.take(from, reply);
        }
    }
}

/// Sends one request about shards to `nodes`, and returns the replies that arrive within `wait`.
pub(crate) async fn ask(feeds: &Feeds, nodes: NodeSet, verb: Verb, wait: Duration) -> BTreeMap<NodeId, ReplyVerb> {
    let mut answers = BTreeMap::new();
    let Some(id) = feeds.topology.clock.txn_id(feeds.view.time.now(), ReadResolved::shape()) else { return answers };
    let txn_id = id.in_epoch(feeds.view.cluster.load().epoch());
    let (mailbox, mut replies) = unbounded_channel();
    feeds.state.rounds.borrow_mut().insert(txn_id, mailbox);
    let awaited = feeds.view.presence.count(&nodes);
    let request = message::Request { txn_id, scope: Scope::Part(Participants::of_keys(Vec::new())), verb };
    let sends = vec![(nodes, Message::Request(request))];
    feeds.worker.switch.borrow_mut().take_output(Output { sends, ..Output::default() });
    let deadline = Instant::now() + wait;
    while answers.len() < awaited
        && let Ok(Some((from, reply))) = timeout_at(deadline, replies.recv()).await
    {
        answers.insert(from, reply.verb);
    }
    feeds.state.rounds.borrow_mut().remove(&txn_id);
    answers
}

fn advance<R: Reader>(feeds: &Feeds, read: &mut R) -> (Option<Result<R::Output, Error>>, Sends) {
    let view = &feeds.view;
    let schema = feeds.schema.current();
    feeds.with_env(|env, metadata| {
        let mut context = Context {
            schema: &schema,
            history: &mut feeds.state.history.borrow_mut(),
            floor: metadata.feed_floor.unwrap_or_default(),
            delay: micros(view.reloaded.load().feed.delay),
        };
        read.advance(env, &mut context)
    })
}

pub(crate) fn micros(time: Duration) -> Micros {
    Micros(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}
