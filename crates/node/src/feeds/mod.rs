//! Performs the effects of the `feed` crate: it serves consumers, and removes old changes.

mod trim;

pub(crate) use trim::keep_retention;

use crate::clock::micros;
use crate::peers::ClusterView;
use crate::rounds::{Exchange, Rounds};
use crate::schema::board::SchemaBoard;
use crate::topology::TopologyService;
use cluster::Metadata;
use cql_server::FeedQuery;
use feed::{Context, Env, Error, History, Position, Read, Reader, Request};
use protocol::message::Reply;
use protocol::{Micros, NoHooks, NodeId};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// The most requests that a node serves at once. Each holds a few pages in memory.
const READS_MAX: usize = 64;

/// The service of the feed.
pub(crate) struct Feeds {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) rounds: Rc<Rounds>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) state: FeedState,
}

/// The state that a node's consumers share. It lives on the node's thread.
#[derive(Default)]
pub(crate) struct FeedState {
    history: RefCell<History>,
    /// Each request in progress holds a clone.
    serving: Rc<()>,
    /// The events that consumers have been sent.
    pub(crate) events: Cell<u64>,
    /// The size of the changes in the row files, as of the last check of the retention.
    pub(crate) stored_bytes: Cell<u64>,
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

/// Runs a read of the feed to its end.
pub(crate) async fn run<R: Reader>(feeds: &Feeds, reader: R) -> Result<R::Output, Error> {
    feeds.rounds.run(FeedRead { feeds, reader }).await
}

/// A read, with the state that it shares with the node's other consumers.
struct FeedRead<'a, R> {
    feeds: &'a Feeds,
    reader: R,
}

impl<R: Reader> Exchange for FeedRead<'_, R> {
    type Output = Result<R::Output, Error>;

    fn take(&mut self, from: NodeId, reply: Reply) {
        self.reader.take(from, reply);
    }

    fn due(&self, now: Micros) -> Micros {
        self.reader.due(now)
    }

    fn advance(&mut self, env: &mut Env<'_, NoHooks>, metadata: &Metadata) -> Option<Self::Output> {
        let mut context = Context {
            schema: &self.feeds.schema.current(),
            history: &mut self.feeds.state.history.borrow_mut(),
            floor: metadata.feed_floor.unwrap_or_default(),
            delay: micros(self.feeds.view.reloaded.load().feed.delay),
        };
        self.reader.advance(env, &mut context)
    }
}
