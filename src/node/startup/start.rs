//! The startup and shutdown sequence of a node.

use super::base::NodeBase;
use super::ports::Port;
use super::tasks::{Reservations, build_indexes, drop_tables, forward_durability, keep_schema_current, settle, tick};
use super::{failpoint, security};
use crate::Error;
use crate::node::LANGUAGE;
use crate::node::NodeSetup;
use crate::node::clients::backend::NodeBackend;
use crate::node::clients::{Capacity, ClusterView, Names, Serving, follow_names, resolve_names};
use crate::node::observability::counters::{Counters, ProtocolCounts};
use crate::node::observability::health::Health;
use crate::node::observability::http::{MetricsPort, Observed};
use crate::node::observability::observer::Observer;
use crate::node::peers::links::{Dialler, Links};
use crate::node::peers::switch::{InboundHandler, Mailboxes, SharedSwitch, Switch, SwitchContext};
use crate::node::quorum_service::{QuorumService, QuorumSetup};
use crate::node::storage::checkpoint::Checkpointer;
use crate::node::storage::compaction::{Compactor, ready_max};
use crate::node::storage::durability::Durability;
use crate::node::storage::log::NodeLog;
use crate::node::storage::rebuild;
use crate::node::topology::{Files, Host, RowMover};
use actix::{Actor, Addr};
use command_store::actor::{CommandStoreActor, StoreCallbacks, StoreRows};
use command_store::{CommandStore, Slices, StoreInput};
use coordinator::Coordinator;
use coordinator::actor::{CoordinatorActor, CoordinatorCallbacks, CountCoordinations, RequestQueue};
use cql_txn::roles::roles_key;
use journal::DirLock;
use protocol::{NoHooks, NodeId, Note, Now, StoreId, Tell};
use row_store::Rows;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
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

/// Clients are refused when unsynced journal data exceeds `[journal] pending_max` divided by this.
const PENDING_SHARE: usize = 4;

/// A running node; lives on the thread that started it.
pub struct Node {
    id: NodeId,
    backend: Rc<NodeBackend>,
    counters: Rc<Counters>,
    coordinator: Addr<CoordinatorActor>,
    serving: Serving,
    peer_address: SocketAddr,
    metrics_address: Option<SocketAddr>,
    dialler: Rc<Dialler>,
    removed: Rc<tokio::sync::Notify>,
    tasks: Vec<JoinHandle<()>>,
    checkpointing: JoinHandle<()>,
    checkpointer: Rc<Checkpointer>,
    /// Set while shutdown closes the journal. Failed appends are not fatal from then on.
    is_closing: Rc<Cell<bool>>,
    lock: DirLock,
}

/// The actors of a node.
struct Actors {
    switch: SharedSwitch,
    coordinator: Addr<CoordinatorActor>,
    stores: Vec<Addr<CommandStoreActor<NodeLog>>>,
    request_queue: Rc<RequestQueue>,
    capacity: Arc<Capacity>,
}

impl Node {
    /// Recovers the node from disk and starts serving. Must be called on an actix arbiter. Fails if the data directory
    /// or a port cannot be used.
    pub async fn start(mut setup: NodeSetup, fatal: Fatal) -> Result<Self, Error> {
        rebuild::is_whole(&setup.data_dir)?;
        let is_closing = Rc::new(Cell::new(false));
        let health = Rc::new(Health::default());
        let fatal = until_closing(&is_closing, noted(&health, fatal));
        let quorum = QuorumSetup::take_from(&mut setup);
        let (ground, found) = NodeBase::lay(&setup, &[Port::Peer, Port::Client], health, fatal).await?;
        let peers = ground.peers(&setup).await?;
        let (actors, links) = (ground.actors(found.stores, &peers.dialler.links), &peers.dialler.links);
        let quorum = QuorumService::start(
            quorum,
            links,
            (Some(ground.schema.shared()), &ground.cluster),
            Rc::clone(&ground.fatal),
        )?;
        let backend = ground.backend(&actors, links, Rc::clone(&quorum));
        let (rows, buffers, log) = (Rc::clone(&ground.rows), Rc::clone(&ground.buffers), Rc::clone(&ground.log));
        let checkpointer =
            Rc::new(Checkpointer::new(rows, actors.stores.clone(), buffers, log, found.durable_rx.clone()));
        let host = ground.host(&actors, &backend, &peers.dialler, &checkpointer);
        resolve_names(&backend.view).await;
        let serving = ground.client_port(&backend).await?;
        ground.schema.open(serving.clients.clone());
        let clients = serving.clients.clone();
        quorum.on_new_policy(move || clients.schema_changed());
        // This is the only call that sets the cell, so it cannot fail.
        let _ = ground.clients.set(serving.clients.clone());
        ground.start_observer(&backend, &actors, peers.listener.counters(), found.durable_rx.clone());
        let mut tasks = ground.tasks(&actors, &backend, found.durable_rx.clone());
        let removed = Rc::clone(&host.removed);
        tasks.extend([
            spawn_local(follow_names(Arc::clone(&backend.view), serving.clients.clone())),
            spawn_local(Rc::clone(&host).watch_removal()),
            spawn_local(host.run()),
        ]);
        let metrics_address = ground.serve_metrics(&backend, &mut tasks).await;
        let compactor = Compactor {
            dir: ground.data_dir.join("journal"),
            is_blocked: ground.is_blocked(),
            log: Rc::clone(&ground.log),
            stores: actors.stores.clone(),
            admission: Rc::clone(&ground.admission),
            checkpointer: Rc::clone(&checkpointer),
            durable_rx: found.durable_rx,
            ready_max: ready_max(ground.config.journal.max_bytes, ground.config.journal.segment_size),
        };
        tasks.push(spawn_local(compactor.run()));
        let checkpointing =
            spawn_local(Rc::clone(&checkpointer).run(ground.config.rows.checkpoint_period, Rc::clone(&ground.fatal)));
        let handler = InboundHandler::new(actors.switch, &backend);
        tasks.push(spawn_local(async move { peers.listener.run(handler).await }));
        let node = Self {
            id: ground.id,
            backend,
            counters: ground.counters,
            coordinator: actors.coordinator,
            serving,
            peer_address: peers.address,
            metrics_address,
            dialler: peers.dialler,
            removed,
            tasks,
            checkpointing,
            checkpointer,
            is_closing,
            lock: found.lock,
        };
        // Programs wait for this message, so its text must not change.
        info!(node = node.id.0, clients = %node.client_address(), peers = %node.peer_address, caught_up = false, "node {} is ready", node.id.0);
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

    /// Resolves once the node has been removed from the cluster.
    pub async fn removed(&self) {
        self.removed.notified().await;
    }

    /// The node's transaction counters.
    pub fn figures(&self) -> ProtocolCounts {
        self.counters.figures()
    }

    /// Drains requests for at most `[timeouts] drain` and shuts down. Returns true if every client was answered. Fails
    /// if the final disk writes fail; the next start then replays the journal.
    pub async fn stop(mut self) -> Result<bool, Error> {
        let deadline = Instant::now() + self.backend.view.config.timeouts.drain;
        self.backend.is_stopping.set(true);
        self.serving.clients.stop();
        let is_drained = timeout_at(deadline, &mut self.serving.served).await.is_ok();
        idle(&self.coordinator, deadline.min(Instant::now() + IDLE_TIMEOUT)).await;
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
        drop(self.lock);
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
fn noted(health: &Rc<Health>, fatal: Fatal) -> Fatal {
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
    async fn client_port(&self, backend: &Rc<NodeBackend>) -> Result<Serving, Error> {
        let listen = Port::Client.resolve(&self.config, self.id).await?;
        security::warn_if_exposed(&self.config, self.id, listen);
        let has_thread = self.config.node.arbiters > 1;
        let serving = Serving::start(backend, has_thread, listen, self.config.port_config()).await;
        serving.map_err(|error| Port::Client.bind_error(&format!("cannot listen on {listen}: {error}")))
    }

    fn actors(&self, stores: Vec<(CommandStore<NoHooks>, Rows)>, links: &Links) -> Actors {
        let context = SwitchContext {
            node: self.id,
            topology: Arc::clone(&self.cluster.topology),
            links: links.clone(),
            schema: Rc::clone(&self.schema),
            admission: Rc::clone(&self.admission),
            counters: Rc::clone(&self.counters),
            clients: Rc::clone(&self.clients),
        };
        let switch = Rc::new(RefCell::new(Switch::new(context, Slices::new(self.config.node.stores))));
        let (request_queue, capacity) = (Rc::new(RequestQueue::default()), Arc::new(Capacity::default()));
        let coordinator = self.coordinator(&switch, &request_queue, &capacity);
        let stores = stores.into_iter().zip(0..).map(|((machine, rows), store)| {
            let (log, clock) = (Rc::clone(&self.log), Arc::clone(&self.clock));
            let callbacks = self.store_callbacks(store, &switch, &coordinator);
            let rows = StoreRows::new(rows, self.rows.clone());
            CommandStoreActor::new(StoreId(store), machine, rows, log, clock, callbacks).start()
        });
        let stores: Vec<_> = stores.collect();
        switch.borrow_mut().connect(Mailboxes {
            stores: stores.iter().map(|store| store.clone().recipient()).collect(),
            coordinator: coordinator.clone().recipient(),
            statuses: coordinator.clone().recipient(),
        });
        for store in &stores {
            // An empty batch makes the store resume the work that the replay left pending.
            store.do_send(Tell(Vec::<StoreInput>::new()));
        }
        Actors { switch, coordinator, stores, request_queue, capacity }
    }

    fn coordinator(
        &self,
        switch: &SharedSwitch,
        request_queue: &Rc<RequestQueue>,
        capacity: &Arc<Capacity>,
    ) -> Addr<CoordinatorActor> {
        let config = self.config.coordinator_config(self.id, Arc::clone(&self.cluster.topology));
        let machine = Coordinator::new(config, Arc::new(LANGUAGE), NoHooks);
        let switch = Rc::clone(switch);
        let clocks = self.now();
        // Only the coordinator calls this, once per turn, so the failpoint counts its turns.
        let now = Rc::new(move || {
            failpoint::hit("coordinator");
            clocks()
        });
        let output = Box::new(move |output| switch.borrow_mut().take_output(output));
        let (capacity, counters, time) = (Arc::clone(capacity), Rc::clone(&self.counters), self.time);
        let capacity = Box::new(move |places, why| {
            let refused = capacity.set(places, &why);
            if refused > 0 {
                counters.ends.count_refused(refused, why, time.now().mono);
            }
        });
        let callbacks =
            CoordinatorCallbacks { output, now, note: self.note(), capacity, fatal: Rc::clone(&self.fatal) };
        CoordinatorActor::new(machine, Rc::clone(request_queue), Arc::clone(&self.clock), callbacks).start()
    }

    fn store_callbacks(
        &self,
        store: u16,
        switch: &SharedSwitch,
        coordinator: &Addr<CoordinatorActor>,
    ) -> StoreCallbacks {
        let (group, security) = (self.cluster.metadata.group, self.security.clone());
        let register = |register: cluster::Register| -> (_, command_store::actor::Watcher) {
            let topology = Rc::clone(&self.topology);
            (
                register.key(group),
                Box::new(move |value| topology.give(cluster::Input::Written(register, value.clone()))),
            )
        };
        let (switch, buffers) = (Rc::clone(switch), Rc::clone(&self.buffers));
        StoreCallbacks {
            replies: Box::new(move |replies| switch.borrow_mut().take_replies(replies)),
            progress_checks: coordinator.clone().recipient(),
            watched: vec![
                // The roles come first, so that no client sees a new table with the grants of a dropped one.
                (roles_key(group), Box::new(move |rows| security::roles_written(&security, rows))),
                register(cluster::Register::Schema),
                register(cluster::Register::Metadata),
            ],
            buffered: Box::new(move |usage| buffers.update(store.into(), usage)),
            now: self.now(),
            note: self.note(),
            fatal: Rc::clone(&self.fatal),
        }
    }

    fn now(&self) -> Rc<dyn Fn() -> Now> {
        let time = self.time;
        Rc::new(move || time.now())
    }

    fn note(&self) -> Rc<dyn Fn(Note)> {
        let counters = Rc::clone(&self.counters);
        Rc::new(move |note| counters.note(note))
    }

    fn backend(&self, actors: &Actors, links: &Links, quorum: Rc<QuorumService>) -> Rc<NodeBackend> {
        let view = ClusterView {
            node: self.id,
            config: Arc::clone(&self.config),
            cluster: Arc::clone(&self.topology.current),
            links: links.clone(),
            schema: self.schema.shared(),
            hardened: quorum.hardened_schema(),
            staleness: self.schema.staleness(),
            security: self.security.clone(),
            client_address: OnceLock::new(),
            names: Names::default(),
            tls: self.tls.clone(),
            cluster_version: self.admission.cluster_version(),
            began: std::time::Instant::now(),
            is_unadmitted: AtomicBool::new(false),
        };
        Rc::new(NodeBackend {
            view: Arc::new(view),
            quorum,
            topology: Rc::clone(&self.topology),
            schema: Rc::clone(&self.schema),
            request_queue: Rc::clone(&actors.request_queue),
            capacity: Arc::clone(&actors.capacity),
            coordinator: actors.coordinator.clone().recipient(),
            log: Rc::clone(&self.log),
            admission: Rc::clone(&self.admission),
            time: self.time,
            counters: Rc::clone(&self.counters),
            health: Rc::clone(&self.health),
            observer: OnceCell::new(),
            pending_max: usize::try_from(self.config.journal.pending_max).unwrap_or(usize::MAX) / PENDING_SHARE,
            is_stopping: Cell::new(false),
        })
    }

    /// Connects the agent of the cluster's metadata to the rest of the node.
    fn host(
        &self,
        actors: &Actors,
        backend: &Rc<NodeBackend>,
        dialler: &Rc<Dialler>,
        checkpointer: &Rc<Checkpointer>,
    ) -> Rc<Host> {
        let (rows, buffers, checkpointer) = (Rc::clone(&self.rows), Rc::clone(&self.buffers), Rc::clone(checkpointer));
        let host = Rc::new(Host {
            backend: Rc::clone(backend),
            switch: Rc::clone(&actors.switch),
            dialler: Rc::clone(dialler),
            clients: Rc::clone(&self.clients),
            rows: RowMover { stores: actors.stores.clone(), rows, buffers, checkpointer },
            files: Files::new(&self.data_dir),
            fatal: Rc::clone(&self.fatal),
            report_due: tokio::sync::Notify::new(),
            removed: Rc::default(),
            erasing: RefCell::default(),
        });
        self.topology.connect(&host);
        let (switch, topology, links) = (Rc::clone(&actors.switch), Rc::clone(&self.topology), dialler.links.clone());
        dialler.watch(move |peer| {
            switch.borrow_mut().peer_changed(peer);
            topology.give(cluster::Input::Link(peer, links.is_connected(peer)));
        });
        host
    }

    /// See [`Compactor::is_blocked`].
    fn is_blocked(&self) -> Box<dyn Fn() -> bool> {
        let (current, log, node, limit) =
            (Arc::clone(&self.topology.current), Rc::clone(&self.log), self.id, self.config.journal.max_bytes);
        Box::new(move || {
            let topology = &current.load().topology;
            log.borrow().stats().is_some_and(|stats| stats.live_bytes >= limit / 2)
                && topology.shards().iter().any(|shard| shard.has_voter(node) && topology.is_blocked(shard))
        })
    }

    /// Creates the observer that serves metrics and virtual tables.
    fn start_observer(
        &self,
        backend: &Rc<NodeBackend>,
        actors: &Actors,
        inbound: Arc<ListenerCounters>,
        durable_rx: watch::Receiver<Durability>,
    ) {
        let observer = Observer {
            backend: Rc::downgrade(backend),
            time: self.time,
            counters: Rc::clone(&self.counters),
            stores: actors.stores.clone(),
            coordinator: actors.coordinator.clone(),
            rows: Rc::clone(&self.rows),
            inbound,
            durable_rx,
        };
        // This is the only call that sets the cell, so it cannot fail.
        let _ = backend.observer.set(Rc::new(observer));
    }

    /// Opens the metrics port if it is enabled.
    async fn serve_metrics(&self, backend: &NodeBackend, tasks: &mut Vec<JoinHandle<()>>) -> Option<SocketAddr> {
        let (listen, observer) = (self.config.metrics_listen(self.id)?, backend.observer.get()?);
        let (port, address) = MetricsPort::bind(listen, Observed::Node(Rc::clone(observer))).await?;
        tasks.push(spawn_local(port.run()));
        info!(%address, "serving metrics and health checks");
        Some(address)
    }

    fn tasks(
        &self,
        actors: &Actors,
        backend: &Rc<NodeBackend>,
        durable_rx: watch::Receiver<Durability>,
    ) -> Vec<JoinHandle<()>> {
        let reservations = Reservations::new(Rc::clone(&self.log), Arc::clone(&self.clock), self.time);
        let stores = actors.stores.iter().map(|store| store.clone().recipient()).collect();
        let (admission, fatal) = (Rc::clone(&self.admission), Rc::clone(&self.fatal));
        vec![
            spawn_local(async move { admission.run().await.unwrap_or_else(|why| fatal(why)) }),
            spawn_local(forward_durability(
                durable_rx,
                stores,
                Rc::clone(&self.buffers),
                reservations.clone(),
                Rc::clone(&self.fatal),
            )),
            spawn_local(tick(reservations, Rc::clone(backend), Rc::clone(&actors.switch), Rc::clone(&self.fatal))),
            spawn_local(keep_schema_current(Rc::clone(backend))),
            spawn_local(build_indexes(Rc::clone(backend), Rc::clone(&self.rows))),
            spawn_local(drop_tables(Rc::clone(backend), actors.stores.clone(), Rc::clone(&self.rows))),
            spawn_local(settle(actors.coordinator.clone().recipient())),
            spawn_local(super::catch_up::run(actors.coordinator.clone(), Rc::clone(backend))),
        ]
    }
}
