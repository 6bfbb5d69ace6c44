//! The four nodes of a round, their tables, and the requests to them.

use super::path::{BASELINE_KEYSPACE, Companion, KEYSPACE, Table, VAULT, create_keyspace};
use super::shape::Shape;
use super::views;
use crate::e2e::catch_up::metric;
use crate::e2e::cluster::processes::{Processes, node_program};
use client::{
    Binds, ClientKey, ConnectOptions, Connection, Error, ErrorCode, Hardened, HardenedOptions, Page, Payload,
    RequestOptions, Rows, Value,
};
use futures_util::future::join_all;
use settings::Config;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const NODES: usize = 4;

/// The node that bundles nothing. It is also the one that copies a table during a change of mode.
pub(super) const UNBUNDLED_NODE: usize = 0;

/// The node with one worker, whose transactions reach the replicas in the order of their ids.
pub(super) const ORDERED_NODE: usize = 1;

pub(super) const CLIENT_DEADLINE: Duration = Duration::from_secs(3);

/// A full round changes the modes of many tables in turn, at the lowest rate and beside all other paths.
const EVENT_TIMEOUT: Duration = Duration::from_secs(600);

const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Cluster {
    pub(super) processes: Processes,
    connections: Vec<Connection>,
    hardened: Hardened,
    /// The names of the tables that exist.
    tables: RefCell<BTreeSet<String>>,
    /// The last number that was given to a keyspace or to a partition.
    last_number: Cell<i64>,
}

pub(super) struct Request<'a> {
    pub(super) text: &'a str,
    pub(super) values: &'a [Value],
    /// `None` runs it in the verifying client.
    pub(super) node: Option<usize>,
    pub(super) options: RequestOptions,
    pub(super) page_size: Option<u32>,
}

pub(super) struct Reply {
    /// Empty if the statement returns no rows.
    pub(super) pages: Vec<Rows>,
    /// That of the last page.
    pub(super) payload: Payload,
}

impl<'a> Request<'a> {
    pub(super) fn new(text: &'a str, node: Option<usize>) -> Self {
        Self { text, values: &[], node, options: RequestOptions::default(), page_size: None }
    }
}

/// Each step of a move waits for `client_deadline`. A transaction on a busy machine should still take the fast path.
fn configure(config: &mut Config) {
    config.timeouts.client_deadline = CLIENT_DEADLINE;
    config.timeouts.rpc_timeout = Duration::from_secs(1);
    config.timeouts.slow_pre_accept = Duration::from_secs(1);
    config.timeouts.slow_read = Duration::from_secs(1);
    config.quorum.timeout = CLIENT_DEADLINE;
}

fn prepare(name: &str) -> Processes {
    let mut processes = Processes::prepare_with(name, NODES, configure);
    processes.configure(UNBUNDLED_NODE, |config| {
        config.limits.bundle_max = 1;
        config.node.workers = Some(1);
        // The lowest rate makes even a small table change its mode in several steps.
        config.cluster.stream_rate = 64 << 10;
    });
    processes.configure(ORDERED_NODE, |config| config.node.workers = Some(1));
    processes
}

pub(super) fn command(processes: &Processes, args: &[&str]) {
    let mut command = Command::new(node_program());
    let ran = command.args(args).current_dir(processes.dir.path()).output().expect("runs");
    assert!(ran.status.success(), "{args:?}: {}\n{}", String::from_utf8_lossy(&ran.stderr), processes.logs());
}

impl Cluster {
    /// Starts the nodes, with the hardened tables of all `shapes`.
    pub(super) async fn start(shapes: &[Shape]) -> Self {
        let mut processes = prepare("equivalence");
        processes.start_all().await;
        let mut statements = Vec::from(create_keyspace(VAULT, NODES));
        statements.push(Companion::Hardened.definition());
        for shape in shapes.iter().filter(|shape| !shape.has_counters) {
            for table in [Table::Hardened, Table::Serial] {
                statements.extend(table.definition(&table.name(VAULT, shape), shape));
            }
        }
        let mut args = vec!["hardened", "--config=cluster.toml", "ddl"];
        args.extend(statements.iter().map(String::as_str));
        command(&processes, &args);
        let write = format!("--write={VAULT}");
        command(&processes, &["hardened", "--config=cluster.toml", "add-client", "app", "--out=app.key", &write]);
        let cluster = Self::connect(processes).await;
        cluster.run_all(&create_keyspace(KEYSPACE, 3)).await;
        cluster.run_all(&create_keyspace(BASELINE_KEYSPACE, 1)).await;
        cluster.run_all(&[Companion::Transactional, Companion::Quorum].map(Companion::definition)).await;
        cluster
    }

    async fn connect(processes: Processes) -> Self {
        let options = ConnectOptions { request_timeout: Duration::from_secs(30), ..ConnectOptions::default() };
        let connections = join_all((0..NODES).map(|node| processes.connect_with(node, &options))).await;
        let key = fs::read_to_string(processes.dir.path().join("app.key")).expect("a key file");
        let key = ClientKey::parse(&key).expect("a key");
        let hardened = Hardened::connect(&processes.contacts, key, HardenedOptions::new(options, None)).await;
        let hardened = hardened.expect("a policy");
        Self { processes, connections, hardened, tables: RefCell::default(), last_number: Cell::default() }
    }

    /// Takes a backup, and restores it into a new cluster. That needs the old administrator for the hardened tables.
    pub(super) async fn restored(&self) -> Self {
        let backup = self.processes.dir.path().join(format!("backup-{}", self.next_number()));
        let backup = backup.to_str().expect("a plain path");
        command(&self.processes, &["backup", "create", backup, "--pace=100", "--config=cluster.toml"]);
        let mut processes = prepare("equivalence-restored");
        let dir = processes.dir.path();
        fs::remove_dir_all(dir.join("keys")).expect("removed");
        fs::create_dir(dir.join("keys")).expect("created");
        for file in ["keys/admin.secret", "keys/admin.public", "app.key"] {
            fs::copy(self.processes.dir.path().join(file), dir.join(file)).expect("copied");
        }
        command(&processes, &["keygen", "--config=cluster.toml", "--add=1", "--add=2", "--add=3", "--add=4"]);
        processes.start_all().await;
        command(&processes, &["backup", "restore", backup, "--config=cluster.toml"]);
        Self::connect(processes).await
    }

    /// An even number that no earlier call has returned.
    pub(super) fn next_number(&self) -> i64 {
        self.last_number.set(self.last_number.get() + 2);
        self.last_number.get()
    }

    /// Creates the tables that do not exist yet. The hardened ones do.
    pub(super) async fn create_tables<'s>(&self, keyspace: &str, tables: impl Iterator<Item = (Table, &'s Shape)>) {
        let mut creations = Vec::new();
        for (table, shape) in tables.filter(|(table, _)| !table.is_hardened()) {
            let name = table.name(keyspace, shape);
            if self.tables.borrow_mut().insert(name.clone()) {
                creations.push(async move {
                    self.run_all(&table.definition(&name, shape)).await;
                    if table.has_views() {
                        views::build(self, &name, shape).await;
                        views::drop_unused_column(self, &name, shape).await;
                    }
                });
            }
        }
        join_all(creations).await;
    }

    /// Runs statements that must succeed.
    pub(super) async fn run_all(&self, statements: &[String]) {
        for text in statements {
            self.run(UNBUNDLED_NODE, text).await;
        }
    }

    /// Runs a statement that must succeed, and returns its rows.
    pub(super) async fn run(&self, node: usize, text: &str) -> Option<Rows> {
        match self.send(&Request::new(text, Some(node))).await {
            Ok(mut reply) => reply.pages.pop(),
            Err(error) => panic!("{text}: {error}\n{}", self.processes.logs()),
        }
    }

    /// Fetches all pages. It repeats a request that a busy or frozen partition has refused.
    pub(super) async fn send(&self, request: &Request<'_>) -> Result<Reply, Error> {
        let deadline = Instant::now() + 2 * CLIENT_DEADLINE;
        let is_transient = |error: &Error| {
            error.server().is_some_and(|error| matches!(error.code, ErrorCode::Unavailable | ErrorCode::Overloaded))
        };
        loop {
            match self.fetch_pages(request).await {
                Err(error) if is_transient(&error) && Instant::now() < deadline => sleep(RETRY_PAUSE).await,
                reply => return reply,
            }
        }
    }

    async fn fetch_pages(&self, request: &Request<'_>) -> Result<Reply, Error> {
        let Request { text, values, node, options, page_size } = request;
        let verified = match node {
            Some(_) => None,
            None => Some(self.hardened.prepare(text, None).await?.expect("the policy has the table")),
        };
        let binds = Binds::Values(values);
        let mut pages = Vec::<Rows>::new();
        loop {
            let page = Page { size: *page_size, state: pages.last().and_then(Rows::paging_state) };
            let response = match &verified {
                Some(statement) => Box::pin(statement.execute(binds, options, page)).await?,
                None => self.connections[node.unwrap_or_default()].query_page(text, binds, options, page).await?,
            };
            pages.extend(response.rows().cloned());
            if response.rows().and_then(Rows::paging_state).is_none() {
                return Ok(Reply { pages, payload: response.payload });
            }
        }
    }

    pub(super) async fn metric(&self, node: usize, name: &str) -> u64 {
        metric(&self.processes, node, name).await
    }

    /// Polls until `condition` fails. Returns a time before which it still held; `None` if it never did.
    pub(super) async fn wait_while(&self, period: Duration, condition: impl AsyncFn() -> bool) -> Option<Instant> {
        let deadline = Instant::now() + EVENT_TIMEOUT;
        let mut held_at = None;
        loop {
            let polled_at = Instant::now();
            if !condition().await {
                return held_at;
            }
            assert!(polled_at < deadline, "timed out\n{}", self.processes.logs());
            held_at = Some(polled_at);
            sleep(period).await;
        }
    }
}
