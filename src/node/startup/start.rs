//! The startup and shutdown sequence of a node.

use super::ports::{Peers, Port};
use super::tasks::{Reservations, drop_tables, forward_durability, keep_schema_current, settle, tick};
use super::{failpoint, security};
use crate::Error;
use crate::clock::Clock;
use crate::config::Config;
use crate::node::NodeSetup;
use crate::node::clients::backend::NodeBackend;
use crate::node::clients::{Capacity, Clients, ClusterView, Names, Serving, follow_name, resolve_names};
use crate::node::observability::counters::{Counters, ProtocolCounts};
use crate::node::observability::health::Health;
use crate::node::observability::http::{MetricsPort, Observed};
use crate::node::observability::observer::Observer;
use crate::node::peers::admission::Admission;
use crate::node::peers::switch::{InboundHandler, Links, Mailboxes, SharedSwitch, Switch, SwitchContext, watch_link};
use crate::node::quorum_service::{QuorumService, QuorumSetup};
use crate::node::schema::board::SchemaBoard;
use crate::node::storage::buffers::Buffers;
use crate::node::storage::checkpoint::Checkpointer;
use crate::node::storage::compaction::{Compactor, ready_max};
use crate::node::storage::durability::{Durability, wait_for};
use crate::node::storage::log::NodeLog;
use crate::node::storage::rebuild;
use crate::node::storage::recover::{Recovered, recover};
use actix::{Actor, Addr};
use auth::KeyRing;
use command_store::actor::{CommandStoreActor, StoreCallbacks, StoreRows};
use command_store::{CommandStore, Slices, StoreInput};
use coordinator::Coordinator;
use coordinator::actor::{CoordinatorActor, CoordinatorCallbacks, CountCoordinations, RequestQueue};
use cql_server::Security;
use cql_txn::roles::roles_key;
use cql_txn::{CqlSemantics, schema_key};
use journal::DirLock;
use protocol::{Epoch, Micros, NoHooks, NodeClock, NodeId, Note, Now, RESERVATION, StoreId, Tell, Topology};
use row_store::Rows;
use row_store::disk::RowStore;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};
use transport::ListenerCounters;

/// Callback that receives the reason why the node must stop.
pub type Fatal = Rc<dyn Fn(String)>;

/// How long shutdown waits for the links to write their queues.
const LINK_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long shutdown waits for the coordinator to send outcomes to the replicas.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which shutdown polls the number of active coordinations.
const DRAIN_PAUSE: Duration = Duration::from_millis(10);

/// How far the node's logical clock may be ahead of the wall clock at startup: one reservation plus a margin.
pub(crate) const LEAD_MAX: Micros = Micros(RESERVATION.0 + RESERVATION.0 / 4);

/// How long startup waits for the wall clock to catch up with the journal. The wall clock may have been set back, or a
/// peer's fast clock may have advanced this node's ballots.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(70);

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
    link_tasks: Vec<JoinHandle<()>>,
    tasks: Vec<JoinHandle<()>>,
    checkpointing: JoinHandle<()>,
    checkpointer: Rc<Checkpointer>,
    /// Set while shutdown closes the journal. Failed appends are not fatal from then on.
    is_closing: Rc<Cell<bool>>,
    lock: DirLock,
}

/// The shared state that is created before the actors start.
pub(crate) struct NodeBase {
    pub(crate) id: NodeId,
    pub(crate) config: Arc<Config>,
    pub(crate) time: Clock,
    pub(crate) topology: Arc<Topology>,
    clock: Arc<NodeClock>,
    tls: Option<Arc<tls::NodeTls>>,
    pub(crate) log: Rc<RefCell<NodeLog>>,
    pub(crate) rows: Rc<RowStore>,
    buffers: Rc<Buffers>,
    pub(crate) admission: Rc<Admission>,
    schema: Rc<SchemaBoard>,
    counters: Rc<Counters>,
    clients: Rc<OnceCell<Clients>>,
    health: Rc<Health>,
    fatal: Fatal,
    journal_dir: PathBuf,
    security: Security,
}

/// Recovered state that has not been passed to its actor yet.
pub(crate) struct Found {
    lock: DirLock,
    pub(crate) durable_rx: watch::Receiver<Durability>,
    stores: Vec<(CommandStore<NoHooks>, Rows)>,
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
        let (ground, found, ring) = NodeBase::lay(setup, &[Port::Peer, Port::Client], health, fatal).await?;
        let peers = ground.peers(ring).await?;
        let actors = ground.actors(found.stores, &peers.links);
        let quorum =
            QuorumService::start(quorum, &peers.links, Some(ground.schema.shared()), Rc::clone(&ground.fatal))?;
        let backend = ground.backend(&actors, &peers.links, Rc::clone(&quorum));
        resolve_names(&backend.view).await;
        let serving = ground.client_port(&backend).await?;
        ground.schema.open(serving.clients.clone());
        let clients = serving.clients.clone();
        quorum.on_new_policy(move || clients.schema_changed());
        // This is the only call that sets the cell, so it cannot fail.
        let _ = ground.clients.set(serving.clients.clone());
        let (rows, buffers, log) = (Rc::clone(&ground.rows), Rc::clone(&ground.buffers), Rc::clone(&ground.log));
        let checkpointer =
            Rc::new(Checkpointer::new(rows, actors.stores.clone(), buffers, log, found.durable_rx.clone()));
        ground.start_observer(&backend, &actors, peers.listener.counters(), found.durable_rx.clone());
        let mut tasks = ground.tasks(&actors, &backend, found.durable_rx.clone());
        let follow = |named| spawn_local(follow_name(Arc::clone(&backend.view), named, serving.clients.clone()));
        tasks.extend(backend.view.named().into_iter().map(follow));
        let metrics_address = ground.serve_metrics(&backend, &mut tasks).await;
        let compactor = Compactor {
            dir: ground.journal_dir.clone(),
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
        tasks.extend(
            peers
                .links
                .keys()
                .map(|peer| spawn_local(watch_link(Arc::clone(&peers.links), *peer, Rc::clone(&actors.switch)))),
        );
        let (counters, time) = (Rc::clone(&ground.counters), ground.time);
        let handler = InboundHandler::new(actors.switch, ground.admission, quorum, counters, time);
        tasks.push(spawn_local(async move { peers.listener.run(handler).await }));
        let node = Self {
            id: ground.id,
            backend,
            counters: ground.counters,
            coordinator: actors.coordinator,
            serving,
            peer_address: peers.address,
            metrics_address,
            link_tasks: peers.tasks,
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
        self.backend.view.links.keys().filter(|peer| self.backend.view.is_live(**peer)).count()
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
        for link in self.backend.view.links.values() {
            link.close();
        }
        let flush_deadline = Instant::now() + LINK_FLUSH_TIMEOUT;
        for task in self.link_tasks {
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

/// Wraps `fatal` to report a removed data directory in place of the I/O error that it caused.
fn explained(admission: &Rc<Admission>, fatal: Fatal) -> Fatal {
    let admission = Rc::clone(admission);
    Rc::new(move |why| fatal(admission.data_dir_moved().unwrap_or(why)))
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
    /// Recovers the state from disk and makes the first clock reservation durable, which must precede any timestamp.
    pub(crate) async fn lay(
        setup: NodeSetup,
        ports: &[Port],
        health: Rc<Health>,
        fatal: Fatal,
    ) -> Result<(Self, Found, KeyRing), Error> {
        let topology = Arc::new(setup.config.topology()?);
        let verified = recover(&setup, &topology)?;
        let journal_dir = setup.data_dir.join("journal");
        let resume_at = verified.resume_at;
        let (config, id, time) = (Arc::clone(&setup.config), setup.id, setup.clock);
        // Without this wait, a node in a restart loop would run further ahead each time, until its peers refused it.
        let ahead = Duration::from_micros(resume_at.0.saturating_sub(time.now().wall.0).saturating_sub(LEAD_MAX.0));
        if ahead > CLOCK_WAIT_MAX {
            return Err(clock_was_ahead(&setup.data_dir, ahead));
        }
        if ahead > Duration::from_secs(1) {
            warn!("the journal has timestamps ahead of the system clock; delaying startup by {} s", ahead.as_secs());
        }
        sleep(ahead).await;
        let has_roles = verified.stored(&roles_key(topology.largest_group()))?.is_some();
        let serves_clients = ports.iter().any(|port| matches!(port, Port::Client));
        let security = if serves_clients { security::open(&setup, has_roles)? } else { Security::default() };
        let schema = verified.stored(&schema_key(topology.largest_group()))?;
        let schema = SchemaBoard::new(id, topology.largest_group(), schema.as_deref());
        let schema = Rc::new(schema.map_err(|error| Error::Failed(format!("{error}; start a newer accordd")))?);
        for port in ports {
            port.check_available(&config, id).await?;
        }
        let Recovered { lock, journal, mut durable_rx, rows, stores, metadata } = verified.open().await?;
        let log = Rc::new(RefCell::new(NodeLog::new(journal)));
        let buffers = Rc::new(Buffers::new(config.node.stores, config.rows.memory().flush_at));
        let admission = Admission::new(&setup, Rc::clone(&log), Rc::clone(&buffers), durable_rx.clone(), metadata)?;
        let clock = Arc::new(NodeClock::new(id, Epoch(1), resume_at));
        if let Some(upto) = clock.reservation_due(time.now()) {
            let position = log.borrow_mut().reserve(upto.0).map_err(Error::Failed)?;
            wait_for(&mut durable_rx, position).await.map_err(Error::Failed)?;
            clock.reserved(upto);
        }
        let (counters, clients) = (Rc::new(Counters::default()), Rc::default());
        let fatal = explained(&admission, fatal);
        let ground = Self {
            id,
            config,
            time,
            topology,
            clock,
            tls: setup.tls,
            log,
            rows: Rc::new(rows),
            buffers,
            admission,
            schema,
            counters,
            clients,
            health,
            fatal,
            journal_dir,
            security,
        };
        Ok((ground, Found { lock, durable_rx, stores }, setup.ring))
    }

    pub(crate) async fn peers(&self, ring: KeyRing) -> Result<Peers, Error> {
        let (peers, endpoint) = Peers::open(&self.config, ring, self.tls.as_deref()).await?;
        self.admission.introduce(endpoint, Arc::clone(&peers.links));
        Ok(peers)
    }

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
            topology: Arc::clone(&self.topology),
            links: Arc::clone(links),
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
        let config = self.config.coordinator_config(self.id, Arc::clone(&self.topology));
        let machine = Coordinator::new(config, Arc::new(CqlSemantics), NoHooks);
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
        let schema = Rc::clone(&self.schema);
        let (key, security) = (schema.key().clone(), self.security.clone());
        let (switch, buffers) = (Rc::clone(switch), Rc::clone(&self.buffers));
        StoreCallbacks {
            replies: Box::new(move |replies| switch.borrow_mut().take_replies(replies)),
            progress_checks: coordinator.clone().recipient(),
            watched: vec![
                // The roles come first, so that no client sees a new table with the grants of a dropped one.
                (roles_key(key.routing.group), Box::new(move |rows| security::roles_written(&security, rows))),
                (key, Box::new(move |rows| schema.written(rows))),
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
            topology: Arc::clone(&self.topology),
            links: Arc::clone(links),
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
            spawn_local(drop_tables(Rc::clone(backend), actors.stores.clone(), Rc::clone(&self.rows))),
            spawn_local(settle(actors.coordinator.clone().recipient())),
            spawn_local(super::catch_up::run(actors.coordinator.clone(), Rc::clone(backend))),
        ]
    }
}

/// The error for a journal with future timestamps. Until that time, this node and its peers would reject each other's
/// transactions.
fn clock_was_ahead(dir: &Path, ahead: Duration) -> Error {
    Error::Failed(format!(
        "{}: the journal has timestamps {} s ahead of this machine's clock, so the clock is slow now \
         or was fast during the last run. Correct the clock. If it is correct, wait that long before starting the \
         node, or move the data directory away and run `accordd rebuild`",
        dir.display(),
        ahead.as_secs()
    ))
}
