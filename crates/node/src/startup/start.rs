//! The startup and shutdown sequence of a node.

use super::base::NodeBase;
use super::ports::Port;
use super::rebuild;
use super::reservations::Reservations;
use super::services::NodeServices;
use super::tasks::{
    build_indexes, evict_snapshots, keep_schema_current, purge_dropped, start_sync_points, tick, watch_journal,
};
use crate::Boxed;
use crate::Error;
use crate::Fatal;
use crate::counters::ProtocolCounts;
use crate::health::Health;
use crate::inbound::InboundHandler;
use crate::links::Dialler;
use crate::observability::http::{MetricsPort, Observed};
use crate::observability::sizes;
use crate::peers::{follow_names, resolve_names};
use crate::quorum_service::{QuorumService, QuorumSetup};
use crate::setup::NodeSetup;
use crate::storage::checkpoint::Checkpointer;
use crate::storage::compaction::{Compactor, ready_max};
use crate::storage::durability::Durability;
use crate::storage::row_limit::TRANSACTIONAL_TREE;
use crate::topology::{Files, Host, RowMover, drop_tables};
use crate::workers::{Clients, Threads, Worker};
use actix::Addr;
use coordinator::actor::{CoordinatorActor, CountCoordinations};
use journal::DirLock;
use protocol::{NodeId, Tell};
use settings::Config;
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

/// How long shutdown waits for the links to write their queues.
const LINK_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long shutdown waits for the coordinator to send outcomes to the replicas.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which shutdown polls the number of active coordinations.
const DRAIN_PAUSE: Duration = Duration::from_millis(10);

/// A running node; lives on the thread that started it.
pub struct Node {
    id: NodeId,
    services: Rc<NodeServices>,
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
        super::security::check_exposure_early(&setup).await?;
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
        let (parts, mailboxes) = base.parts(&peers.dialler, &quorum, unclaimed.durable_rx.clone());
        resolve_names(&parts.view).await;
        let listener = base.client_port(&parts.view).await?;
        let workers = Arc::clone(&parts.workers);
        let (served, serving) = mpsc::channel(1);
        let (worker, serve) =
            base.start_first_worker(parts, mailboxes, unclaimed.stores, (quorum, quorum_workers), listener, served);
        let rows = Arc::clone(&base.rows);
        let buffers = Arc::clone(&base.buffers);
        let log = Arc::clone(&base.log);
        let checkpointer =
            Rc::new(Checkpointer::new(rows, workers.stores.clone(), buffers, log, unclaimed.durable_rx.clone()));
        let mover = RowMover {
            stores: workers.stores.clone(),
            rows: Arc::clone(&base.rows),
            buffers: Arc::clone(&base.buffers),
            checkpointer: Rc::clone(&checkpointer),
        };
        let services = base.services(&worker, mover.clone(), peers.listener.counters(), unclaimed.durable_rx.clone());
        let host = base.host(&worker, &peers.dialler, mover);
        // The host has told the stores of dropped tables, which must precede any request.
        serve(&threads, Rc::<NodeServices>::clone(&services));
        let clients = base.clients.get_or_init(|| Clients(Rc::clone(&worker.to_ports))).clone();
        let told = clients.clone();
        let quorum = Rc::downgrade(&services.quorum);
        base.schema.watch(move || {
            told.schema_changed();
            if let Some(quorum) = quorum.upgrade() {
                quorum.on_new_schema();
            }
        });
        let told = clients.clone();
        services.quorum.on_new_policy(move || told.schema_changed());
        let mut tasks = base.tasks(&services, unclaimed.durable_rx.clone());
        let told = clients.clone();
        let removed = Rc::clone(&host.removed);
        tasks.extend([
            spawn_local(follow_names(Arc::clone(&services.view), move |node| told.peer_changed(node))),
            spawn_local(super::key_reload::run(
                Arc::clone(&base.config),
                Rc::clone(&peers.dialler),
                Rc::clone(&services.quorum),
            )),
            spawn_local(Rc::clone(&host).watch_removal()),
            spawn_local(host.run()),
        ]);
        let metrics_address = base.serve_metrics(&services, &mut tasks).await;
        let admission = Arc::clone(&base.admission);
        let compactor = Compactor {
            dir: base.data_dir.join("journal"),
            is_blocked: base.is_blocked(),
            log: Arc::clone(&base.log),
            stores: workers.stores.clone(),
            layout: base.layout.clone(),
            record_start: Box::new(move |start| admission.record_journal_start(start)),
            checkpointer: Rc::clone(&checkpointer),
            durable_rx: unclaimed.durable_rx,
            ready_max: ready_max(base.config.journal.max_bytes, base.config.journal.segment_size),
        };
        tasks.push(spawn_local(compactor.run()));
        let checkpointing =
            spawn_local(Rc::clone(&checkpointer).run(base.config.rows.checkpoint_period, Rc::clone(&base.fatal)));
        let handler = InboundHandler::new(&worker, Rc::<NodeServices>::clone(&services));
        tasks.push(spawn_local(async move { peers.listener.run(handler).await }));
        let node = Self {
            id: base.id,
            services,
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
        self.services.view.client_address.get().copied().unwrap_or_else(unset)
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
        let view = &self.services.view;
        view.presence.count(&view.links.all().keys().copied().collect())
    }

    /// Whether the node is ready for clients, and uses the latest cluster version or the one that it holds.
    pub fn is_ready(&self) -> bool {
        let version = *self.services.view.cluster_version.borrow();
        self.services.observer.sources.not_ready().is_none() && version == self.services.admission.supported_version()
    }

    /// Why the node waits for the operator to correct or accept its clock.
    pub fn clock_refusal(&self) -> Option<String> {
        self.services.view.time.start_refusal()
    }

    /// Passes the result of a reload to all parts of the node.
    pub fn reconfigure(&self, config: &Arc<Config>) {
        let NodeServices { view, worker, topology, quorum, admission, .. } = &*self.services;
        view.reloaded.store(Arc::clone(config));
        view.security.anonymous.set_ignores_roles(config.auth.ignore_roles);
        self.clients.reconfigure(worker.port.reconfigure(config.port_config()));
        for handle in &worker.workers.handles {
            let placement = Arc::clone(&view.cluster.load().topology);
            handle.coordinator.do_send(Tell(config.coordinator_config(self.id, placement)));
        }
        topology.set_stream_rate(config.cluster.stream_rate);
        quorum.set_stream_rate(config.cluster.stream_rate);
        admission.hold(config.held_version());
    }

    /// Makes the node's health show the result of a reload.
    pub fn set_file_state(&self, state: crate::setup::FileState) {
        self.services.quorum.file_state.replace(state);
    }

    /// Resolves once the node has been removed from the cluster.
    pub async fn removed(&self) {
        self.removed.notified().await;
    }

    /// The node's transaction counters.
    pub fn figures(&self) -> ProtocolCounts {
        self.services.worker.workers.counters().figures()
    }

    /// Drains requests for at most `[timeouts] drain` and shuts down. Returns true if every client was answered. Fails
    /// if the final disk writes fail; the next start then replays the journal.
    pub async fn stop(mut self) -> Result<bool, Error> {
        let deadline = Instant::now() + self.services.view.reloaded.load().timeouts.drain;
        let workers = &self.services.worker.workers;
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
        self.services.admission.write_watermarks().map_err(Error::Failed)?;
        self.is_closing.set(true);
        self.services.quorum.close().await?;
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
    fn host(&self, worker: &Rc<Worker>, dialler: &Rc<Dialler>, rows: RowMover) -> Rc<Host> {
        let host = Rc::new(Host {
            view: Arc::clone(&worker.view),
            worker: Rc::clone(worker),
            schema: Rc::clone(&self.schema),
            topology: Rc::clone(&self.topology),
            quorum: Rc::clone(&worker.quorum),
            admission: Arc::clone(&self.admission),
            log: Arc::clone(&self.log),
            health: Rc::clone(&self.health),
            dialler: Rc::clone(dialler),
            clients: Rc::clone(&self.clients),
            rows,
            files: Files::new(&self.data_dir),
            fatal: Rc::clone(&self.fatal),
            report_due: tokio::sync::Notify::new(),
            removed: Rc::default(),
            erasing: RefCell::default(),
        });
        self.topology.connect(&host);
        let clients = Clients(Rc::clone(&worker.to_ports));
        let switch = Rc::clone(&worker.switch);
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
        let limit = self.config.journal.max_bytes;
        Box::new(move || {
            log.stats().is_some_and(|stats| stats.live_bytes >= limit / 2)
                && !current.load().topology.blocked_groups().is_empty()
        })
    }

    /// Opens the metrics port if it is enabled.
    async fn serve_metrics(&self, services: &NodeServices, tasks: &mut Vec<JoinHandle<()>>) -> Option<SocketAddr> {
        let listen = self.config.metrics_listen(self.id)?;
        let observed = Observed::Node(Rc::clone(&services.observer), Rc::clone(&services.console));
        let (port, address) = MetricsPort::bind(listen, observed).await?;
        tasks.push(spawn_local(port.run()));
        info!(%address, "serving metrics and health checks");
        Some(address)
    }

    fn tasks(&self, services: &Rc<NodeServices>, durable_rx: watch::Receiver<Durability>) -> Vec<JoinHandle<()>> {
        let reservations = Rc::new(Reservations::new(Arc::clone(&self.log), Arc::clone(&self.clocks[0]), self.time));
        let coordinator = &services.worker.handle().coordinator;
        let admission = Arc::clone(&self.admission);
        let fatal = Rc::clone(&self.fatal);
        let row_limit = &services.quorum.row_limit;
        self.rows.report_to(row_limit.rows.of_tree(TRANSACTIONAL_TREE));
        vec![
            spawn_local(Arc::clone(row_limit).announce(services.view.links.clone())),
            spawn_local(async move { admission.run().await.unwrap_or_else(|why| fatal(why)) }),
            spawn_local(watch_journal(durable_rx, Rc::clone(&reservations), Rc::clone(&self.fatal))),
            spawn_local(tick(reservations, Rc::clone(services), Rc::clone(&self.fatal))),
            spawn_local(super::probing::run(Rc::clone(services))),
            spawn_local(super::timekeeping::keep_time(Arc::clone(&services.view), Arc::clone(&self.admission))),
            spawn_local(crate::memory::guard::run(
                Arc::clone(&services.worker.port),
                services.view.config.node.memory_max,
            )),
            spawn_local(keep_schema_current(Rc::clone(services))),
            spawn_local(super::cluster_roles::follow(Rc::clone(services), Files::new(&self.data_dir))),
            spawn_local(build_indexes(Rc::clone(services), Arc::clone(&self.rows))),
            spawn_local(drop_tables(
                Arc::clone(&services.view),
                Rc::clone(&self.topology),
                services.worker.workers.stores.clone(),
                Arc::clone(&self.rows),
            )),
            spawn_local(evict_snapshots(Rc::clone(services), Arc::clone(&self.rows), Arc::clone(&self.buffers))),
            spawn_local(purge_dropped(Rc::clone(services), Arc::clone(&self.rows), Arc::clone(&self.buffers))),
            spawn_local(crate::feeds::keep_retention(Rc::clone(&services.feeds), Arc::clone(&self.rows))),
            spawn_local(crate::snapshots::keep_moments(Rc::clone(&services.rounds), Rc::clone(&services.schema))),
            spawn_local(crate::backups::reports::keep(Rc::clone(&services.backups))),
            spawn_local(crate::mode_change::run_copier(Rc::clone(&services.mode_changes))),
            spawn_local(Arc::clone(&services.worker.claims).run_timers()),
            spawn_local(crate::views::run_builder(self.views(&services.worker))),
            spawn_local(crate::checks::schedule::keep_record(Rc::clone(&services.checks), Files::new(&self.data_dir))),
            spawn_local(crate::checks::schedule::run(Rc::clone(&services.checks))),
            spawn_local(start_sync_points(coordinator.clone().recipient())),
            spawn_local(crate::observability::watch::run(Rc::clone(&services.observer.sources))),
            spawn_local(crate::observability::vitals::keep_samples(Rc::clone(&services.observer.sources))),
            spawn_local(super::catch_up::run(coordinator.clone(), Arc::clone(&self.log), Rc::clone(&self.health))),
            spawn_local(sizes::run(Rc::clone(&services.observer))),
            spawn_local(Rc::clone(&services.console).keep_history()),
        ]
    }
}
