//! The startup and shutdown sequence of a node.

use super::base::NodeBase;
use super::ports::Port;
use super::reservations::Reservations;
use super::tasks::{build_indexes, keep_schema_current, start_sync_points, tick, watch_journal};
use crate::Boxed;
use crate::Error;
use crate::NodeSetup;
use crate::clients::backend::NodeBackend;
use crate::clients::{Clients, follow_names, resolve_names};
use crate::observability::console::Console;
use crate::observability::counters::ProtocolCounts;
use crate::observability::health::Health;
use crate::observability::http::{MetricsPort, Observed};
use crate::observability::observer::Observer;
use crate::observability::sizes::{self, Surveys};
use crate::peers::inbound::InboundHandler;
use crate::peers::links::Dialler;
use crate::quorum_service::{QuorumService, QuorumSetup};
use crate::storage::checkpoint::Checkpointer;
use crate::storage::compaction::{Compactor, ready_max};
use crate::storage::dropped::drop_tables;
use crate::storage::durability::Durability;
use crate::storage::rebuild;
use crate::storage::row_limit::TRANSACTIONAL_TREE;
use crate::topology::{Files, Host, RowMover};
use crate::workers::Threads;
use actix::Addr;
use coordinator::actor::{CoordinatorActor, CountCoordinations};
use journal::DirLock;
use protocol::NodeId;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::info;
use transport::ListenerCounters;

/// Callback that receives the reason why the node must stop.
pub type Fatal = Rc<dyn Fn(String)>;

/// How long shutdown waits for the links to write their queues.
const LINK_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long shutdown waits for the coordinator to send outcomes to the replicas.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which shutdown polls the number of active coordinations.
const DRAIN_PAUSE: Duration = Duration::from_millis(10);

/// A running node; lives on the thread that started it.
pub struct Node {
    id: NodeId,
    backend: Rc<NodeBackend>,
    clients: Clients,
    /// Closed by the parts of the client port once they have answered every client. Closing it ends them.
    serving: mpsc::Receiver<()>,
    peer_address: SocketAddr,
    metrics_address: Option<SocketAddr>,
    dialler: Rc<Dialler>,
    removed: Rc<tokio::sync::Notify>,
    tasks: Vec<JoinHandle<()>>,
    checkpointing: JoinHandle<()>,
    checkpointer: Rc<Checkpointer>,
    /// Set while shutdown closes the journal. Failed appends are not fatal from then on.
    is_closing: Rc<Cell<bool>>,
    threads: Threads,
    lock: DirLock,
}

impl Node {
    /// Recovers the node from disk and starts serving. Must be called inside an actix system. Fails if the data directory
    /// or a port cannot be used.
    pub fn start(setup: NodeSetup, fatal: Fatal) -> Boxed<'static, Result<Self, Error>> {
        Box::pin(Self::recover_and_serve(setup, fatal))
    }

    async fn recover_and_serve(mut setup: NodeSetup, fatal: Fatal) -> Result<Self, Error> {
        rebuild::is_whole(&setup.data_dir)?;
        let is_closing = Rc::new(Cell::new(false));
        let health = Rc::new(Health::default());
        let fatal = until_closing(&is_closing, recording_health(&health, fatal));
        setup.clock = setup.clock.steered();
        let quorum = QuorumSetup::take_from(&mut setup);
        let (base, unclaimed) = NodeBase::open(&setup, &[Port::Peer, Port::Client], health, fatal).await?;
        let threads = Threads::start(base.id, base.clocks.len()).await?;
        let peers = base.peers(&setup, threads.runtimes.clone()).await?;
        let links = &peers.dialler.links;
        let tables = (Some(base.schema.shared()), &*base.cluster);
        let (quorum, quorum_workers) =
            QuorumService::start(quorum, links, tables, base.clocks.len(), Rc::clone(&base.fatal))?;
        let (parts, mailboxes) = base.parts(links, &quorum, unclaimed.durable_rx.clone());
        resolve_names(&parts.view).await;
        let listener = base.client_port(&parts.view).await?;
        let workers = Arc::clone(&parts.workers);
        let (served, serving) = mpsc::channel(1);
        let (backend, start_others) =
            base.start_first_worker(parts, mailboxes, unclaimed.stores, (quorum, quorum_workers), listener, served);
        let rows = Arc::clone(&base.rows);
        let buffers = Arc::clone(&base.buffers);
        let log = Arc::clone(&base.log);
        let checkpointer =
            Rc::new(Checkpointer::new(rows, workers.stores.clone(), buffers, log, unclaimed.durable_rx.clone()));
        let host = base.host(&backend, &peers.dialler, &checkpointer);
        // The host has told the stores of dropped tables, which must precede any request.
        start_others(&threads);
        let clients = base.clients.get_or_init(|| Clients(Rc::clone(&backend.worker.to_ports))).clone();
        base.schema.open(clients.clone());
        let told = clients.clone();
        backend.quorum.on_new_policy(move || told.schema_changed());
        let observing = base.start_observer(&backend, peers.listener.counters(), unclaimed.durable_rx.clone());
        let mut tasks = base.tasks(&backend, unclaimed.durable_rx.clone());
        tasks.extend(observing);
        let removed = Rc::clone(&host.removed);
        tasks.extend([
            spawn_local(follow_names(Arc::clone(&backend.view), clients.clone())),
            spawn_local(Rc::clone(&host).watch_removal()),
            spawn_local(host.run()),
        ]);
        let metrics_address = base.serve_metrics(&backend, &mut tasks).await;
        let compactor = Compactor {
            dir: base.data_dir.join("journal"),
            is_blocked: base.is_blocked(),
            log: Arc::clone(&base.log),
            stores: workers.stores.clone(),
            layout: base.layout.clone(),
            admission: Arc::clone(&base.admission),
            checkpointer: Rc::clone(&checkpointer),
            durable_rx: unclaimed.durable_rx,
            ready_max: ready_max(base.config.journal.max_bytes, base.config.journal.segment_size),
        };
        tasks.push(spawn_local(compactor.run()));
        let checkpointing =
            spawn_local(Rc::clone(&checkpointer).run(base.config.rows.checkpoint_period, Rc::clone(&base.fatal)));
        let handler = InboundHandler::new(&backend);
        tasks.push(spawn_local(async move { peers.listener.run(handler).await }));
        let node = Self {
            id: base.id,
            backend,
            clients,
            serving,
            peer_address: peers.address,
            metrics_address,
            dialler: peers.dialler,
            removed,
            tasks,
            checkpointing,
            checkpointer,
            is_closing,
            threads,
            lock: unclaimed.lock,
        };
        // Programs wait for this message, so its text must not change.
        info!(node = node.id.0, clients = %node.client_address(), peers = %node.peer_address, caught_up = false, workers = workers.handles.len(), "node {} is ready", node.id.0);
        Ok(node)
    }

    /// The address of the client port.
    pub fn client_address(&self) -> SocketAddr {
        let unset = || SocketAddr::from(([0, 0, 0, 0], 0));
        self.backend.view.client_address.get().copied().unwrap_or_else(unset)
    }

    /// The address of the peer port.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// The address of the metrics and health endpoint, if it is enabled.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// How many peers this node can send to now.
    pub fn connected_count(&self) -> usize {
        self.backend.view.links.all().keys().filter(|peer| self.backend.view.is_live(**peer)).count()
    }

    /// Whether the node is ready for clients, and uses the latest cluster version.
    pub fn is_ready(&self) -> bool {
        let version = *self.backend.view.cluster_version.borrow();
        self.backend.not_ready().is_none() && version == protocol::ClusterVersion::LATEST
    }

    /// Resolves once the node has been removed from the cluster.
    pub async fn removed(&self) {
        self.removed.notified().await;
    }

    /// The node's transaction counters.
    pub fn figures(&self) -> ProtocolCounts {
        self.backend.worker.workers.counters().figures()
    }

    /// Drains requests for at most `[timeouts] drain` and shuts down. Returns true if every client was answered. Fails
    /// if the final disk writes fail; the next start then replays the journal.
    pub async fn stop(mut self) -> Result<bool, Error> {
        let deadline = Instant::now() + self.backend.view.config.timeouts.drain;
        let workers = &self.backend.worker.workers;
        workers.is_stopping.store(true, Ordering::Relaxed);
        self.clients.stop();
        let is_drained = timeout_at(deadline, self.serving.recv()).await.is_ok();
        let idle_deadline = deadline.min(Instant::now() + IDLE_TIMEOUT);
        for worker in &workers.handles {
            idle(&worker.coordinator, idle_deadline).await;
        }
        drop(self.serving);

        let flush_deadline = Instant::now() + LINK_FLUSH_TIMEOUT;
        for task in self.dialler.close() {
            // A peer that does not read in time loses the queued messages, as it would in a crash.
            let _ = timeout_at(flush_deadline, task).await;
        }
        self.checkpointer.end.notify_one();
        // The final checkpoint must follow the running one.
        let _ = self.checkpointing.await;
        for task in &self.tasks {
            task.abort();
        }
        for task in self.tasks {
            // A cancellation error is expected here.
            let _ = task.await;
        }
        self.backend.admission.write_watermarks().map_err(Error::Failed)?;
        self.is_closing.set(true);
        self.backend.quorum.close().await?;
        self.checkpointer.finish().await?;
        drop((self.threads, self.lock));
        info!(node = self.id.0, "node {} has stopped", self.id.0);
        Ok(is_drained)
    }
}

/// Wraps `fatal` to do nothing once the journal is closing, so that a late store timer cannot fail a clean shutdown.
fn until_closing(is_closing: &Rc<Cell<bool>>, fatal: Fatal) -> Fatal {
    let is_closing = Rc::clone(is_closing);
    Rc::new(move |why| {
        if !is_closing.get() {
            fatal(why);
        }
    })
}

/// Wraps `fatal` to record the reason for health checks that arrive before the process exits.
fn recording_health(health: &Rc<Health>, fatal: Fatal) -> Fatal {
    let health = Rc::clone(health);
    Rc::new(move |why| {
        health.set_fatal(&why);
        fatal(why);
    })
}

/// Waits until no coordination is active or `deadline` passes. Other nodes recover any unfinished transactions.
async fn idle(coordinator: &Addr<CoordinatorActor>, deadline: Instant) {
    while let Ok(count) = coordinator.send(CountCoordinations).await
        && count > 0
    {
        if Instant::now() >= deadline {
            return info!(count, "stopping with unfinished transactions; the other nodes will complete them");
        }
        sleep(DRAIN_PAUSE).await;
    }
}

impl NodeBase {
    /// Connects the agent of the cluster's metadata to the rest of the node.
    fn host(&self, backend: &Rc<NodeBackend>, dialler: &Rc<Dialler>, checkpointer: &Rc<Checkpointer>) -> Rc<Host> {
        let rows = Arc::clone(&self.rows);
        let buffers = Arc::clone(&self.buffers);
        let checkpointer = Rc::clone(checkpointer);
        let host = Rc::new(Host {
            backend: Rc::clone(backend),
            dialler: Rc::clone(dialler),
            clients: Rc::clone(&self.clients),
            rows: RowMover { stores: backend.worker.workers.stores.clone(), rows, buffers, checkpointer },
            files: Files::new(&self.data_dir),
            fatal: Rc::clone(&self.fatal),
            report_due: tokio::sync::Notify::new(),
            removed: Rc::default(),
            erasing: RefCell::default(),
        });
        self.topology.connect(&host);
        let clients = Clients(Rc::clone(&backend.worker.to_ports));
        let switch = Rc::clone(&backend.worker.switch);
        let topology = Rc::clone(&self.topology);
        let links = dialler.links.clone();
        dialler.watch(move |peer| {
            switch.borrow_mut().peer_changed(peer);
            clients.peer_changed(peer);
            topology.give(cluster::Input::Link(peer, links.is_connected(peer)));
        });
        host
    }

    /// See [`Compactor::is_blocked`].
    fn is_blocked(&self) -> Box<dyn Fn() -> bool> {
        let current = Arc::clone(&self.topology.current);
        let log = Arc::clone(&self.log);
        let node = self.id;
        let limit = self.config.journal.max_bytes;
        Box::new(move || {
            let topology = &current.load().topology;
            let blocked = topology.blocked_groups();
            log.stats().is_some_and(|stats| stats.live_bytes >= limit / 2)
                && topology.shards().iter().any(|shard| shard.has_voter(node) && blocked.contains(shard.range.group))
        })
    }

    /// Creates the observer that serves metrics and virtual tables, and the console. Returns their tasks.
    fn start_observer(
        &self,
        backend: &Rc<NodeBackend>,
        inbound: Arc<ListenerCounters>,
        durable_rx: watch::Receiver<Durability>,
    ) -> [JoinHandle<()>; 2] {
        let observer = Observer {
            backend: Rc::downgrade(backend),
            time: self.time,
            workers: Arc::clone(&backend.worker.workers),
            rows: Arc::clone(&self.rows),
            inbound,
            durable_rx,
            surveys: Surveys::new(),
        };
        let observer = backend.observer.get_or_init(|| Rc::new(observer));
        // Other nodes' consoles ask this one, even if it has no port.
        let console = backend.console.get_or_init(|| Rc::new(Console::new(Rc::clone(observer))));
        [spawn_local(sizes::run(Rc::clone(observer))), spawn_local(Rc::clone(console).keep_history())]
    }

    /// Opens the metrics port if it is enabled.
    async fn serve_metrics(&self, backend: &NodeBackend, tasks: &mut Vec<JoinHandle<()>>) -> Option<SocketAddr> {
        let listen = self.config.metrics_listen(self.id)?;
        let observed = Observed::Node(Rc::clone(backend.observer.get()?), Rc::clone(backend.console.get()?));
        let (port, address) = MetricsPort::bind(listen, observed).await?;
        tasks.push(spawn_local(port.run()));
        info!(%address, "serving metrics and health checks");
        Some(address)
    }

    fn tasks(&self, backend: &Rc<NodeBackend>, durable_rx: watch::Receiver<Durability>) -> Vec<JoinHandle<()>> {
        let reservations = Rc::new(Reservations::new(Arc::clone(&self.log), Arc::clone(&self.clocks[0]), self.time));
        let coordinator = &backend.worker.handle().coordinator;
        let admission = Arc::clone(&self.admission);
        let fatal = Rc::clone(&self.fatal);
        let row_limit = &backend.quorum.row_limit;
        self.rows.report_to(row_limit.rows.of_tree(TRANSACTIONAL_TREE));
        vec![
            spawn_local(Arc::clone(row_limit).announce(backend.view.links.clone())),
            spawn_local(Arc::clone(row_limit).allow_pieces(self.admission.cluster_version())),
            spawn_local(async move { admission.run().await.unwrap_or_else(|why| fatal(why)) }),
            spawn_local(watch_journal(durable_rx, Rc::clone(&reservations), Rc::clone(&self.fatal))),
            spawn_local(tick(reservations, Rc::clone(backend), Rc::clone(&self.fatal))),
            spawn_local(super::probing::run(Rc::clone(backend))),
            spawn_local(crate::clock::keep_time(Rc::clone(backend))),
            spawn_local(crate::memory::guard::run(
                Arc::clone(&backend.worker.port),
                backend.view.config.node.memory_max,
            )),
            spawn_local(keep_schema_current(Rc::clone(backend))),
            spawn_local(build_indexes(Rc::clone(backend), Arc::clone(&self.rows))),
            spawn_local(drop_tables(Rc::clone(backend), backend.worker.workers.stores.clone(), Arc::clone(&self.rows))),
            spawn_local(crate::feeds::keep_retention(Rc::clone(backend), Arc::clone(&self.rows))),
            spawn_local(crate::backups::reports::keep(Rc::clone(backend), Files::new(&self.data_dir))),
            spawn_local(crate::mode_change::run_copier(Rc::clone(backend))),
            spawn_local(Arc::clone(&backend.worker.claims).run_timers()),
            spawn_local(crate::views::run_builder(Rc::clone(backend))),
            spawn_local(crate::checks::schedule::keep_record(Rc::clone(backend), Files::new(&self.data_dir))),
            spawn_local(crate::checks::schedule::run(Rc::clone(backend))),
            spawn_local(start_sync_points(coordinator.clone().recipient())),
            spawn_local(crate::observability::health::watch::run(Rc::clone(backend))),
            spawn_local(crate::observability::vitals::keep_samples(Rc::clone(backend))),
            spawn_local(super::catch_up::run(coordinator.clone(), Rc::clone(backend))),
        ]
    }
}
