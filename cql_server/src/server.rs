//! The state that all connections of a port share. It is confined to one thread.

use crate::admission::{Admission, ConnectionSlot, ConnectionSlots, Full, Permit};
use crate::backend::Backend;
use crate::config::PortConfig;
use crate::envelope::{Prefix, opcode};
use crate::error::Error;
use crate::outbox::{Outbox, Subscriptions, UnsentBytes};
use crate::response::{put_node_event, put_schema_event};
use crate::schema_events::changes;
use crate::security::Security;
use crate::security::lease::Renewals;
use crate::statements::Statements;
use crate::traces::{Traced, Traces};
use cql_txn::{Bound, Schema};
use protocol::message::TraceSession;
use std::cell::{Cell, RefCell, RefMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};

/// The most bytes taken from a socket in one read.
const SCRATCH_BYTES: usize = 64 << 10;
/// The stream id of server-initiated EVENT messages.
const EVENT_STREAM: i16 = -1;

pub(crate) struct Server {
    backend: Rc<dyn Backend>,
    config: PortConfig,
    security: Security,
    renewals: Renewals,
    admission: Admission,
    statements: Statements,
    outboxes: RefCell<Vec<Weak<Outbox>>>,
    /// The schema up to which change events have been sent.
    announced: RefCell<Arc<Schema>>,
    scratch: RefCell<Vec<u8>>,
    slots: Rc<ConnectionSlots>,
    traces: Traces,
    /// Limits the concurrent partition reads of scans, so that they cannot use all of the node's admission capacity.
    scan_reads: Arc<Semaphore>,
    /// Unsent response bytes of all connections.
    waiting: Rc<UnsentBytes>,
    /// Bytes of requests that have not arrived in full, over all connections.
    held_input: Cell<usize>,
    is_stopping: Cell<bool>,
    /// Once set, connections close as soon as they have no request in flight.
    is_closing: Cell<bool>,
    /// Notified when shutdown starts and whenever a connection closes.
    state_changed: Notify,
}

impl Server {
    pub(crate) fn new(config: PortConfig, backend: Rc<dyn Backend>) -> Self {
        Self {
            security: backend.security(),
            renewals: Renewals::default(),
            admission: Admission::new(config.in_flight_max),
            statements: Statements::new(&config),
            outboxes: RefCell::default(),
            announced: RefCell::new(backend.schema()),
            scratch: RefCell::new(Vec::with_capacity(SCRATCH_BYTES)),
            traces: Traces::default(),
            scan_reads: Arc::new(Semaphore::new(config.scan_reads_max)),
            slots: Rc::new(ConnectionSlots::new(config.connections_max, config.connections_per_address_max)),
            waiting: Rc::new(UnsentBytes::new(config.output_total_max_bytes)),
            held_input: Cell::new(0),
            is_stopping: Cell::new(false),
            is_closing: Cell::new(false),
            state_changed: Notify::new(),
            backend,
            config,
        }
    }

    pub(crate) fn backend(&self) -> &dyn Backend {
        &*self.backend
    }

    pub(crate) fn config(&self) -> &PortConfig {
        &self.config
    }

    pub(crate) fn security(&self) -> &Security {
        &self.security
    }

    pub(crate) fn renewals(&self) -> &Renewals {
        &self.renewals
    }

    pub(crate) fn statements(&self) -> &Statements {
        &self.statements
    }

    /// Starts a trace of the statement `text` from `client`.
    pub(crate) fn trace(&self, client: &Outbox, text: &str) -> Traced {
        let local = self.backend.local_node();
        let node = self.backend.nodes().into_iter().find(|node| node.id == local);
        let own = node.map_or(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)), |node| (node.address, node.port).into());
        Traced::begin(self.statements.moment(), client.client(), own, text).owned_by(client.actor())
    }

    /// Stores a finished trace and sends it to the other nodes.
    pub(crate) fn traced(&self, session: TraceSession) {
        self.backend.broadcast_trace(&session);
        self.traces.add(session);
    }

    pub(crate) fn scan_reads(&self) -> &Arc<Semaphore> {
        &self.scan_reads
    }

    pub(crate) fn traces(&self) -> &Traces {
        &self.traces
    }

    /// The buffer every read goes through; borrowed for one read at a time.
    pub(crate) fn scratch(&self) -> RefMut<'_, Vec<u8>> {
        self.scratch.borrow_mut()
    }

    /// Admits one more request of a connection, or returns Overloaded.
    pub(crate) fn admit(&self, outbox: &Rc<Outbox>) -> Result<Permit, Error> {
        if self.is_stopping.get() {
            return Err(Error::Overloaded("this node is stopping: use another".into()));
        }
        if outbox.in_flight() >= self.config.connection_in_flight_max {
            let max = self.config.connection_in_flight_max;
            return Err(Error::Overloaded(format!(
                "{max} requests are in flight on this connection: send fewer at once"
            )));
        }
        self.admission.enter(outbox).ok_or_else(|| {
            let max = self.config.in_flight_max;
            Error::Overloaded(format!("{max} requests are in flight at this node: try later or another node"))
        })
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.admission.in_flight()
    }

    /// Checks a transaction against the limits on keys and bytes.
    pub(crate) fn check_size(&self, bound: &Bound) -> Result<(), Error> {
        let (keys, keys_max) = (bound.keys.len(), self.config.txn_keys_max);
        if keys > keys_max {
            return Err(Error::Invalid(format!(
                "the transaction touches {keys} keys; the limit here is {keys_max} (txn_keys_max): split it"
            )));
        }
        let (bytes, bytes_max) = (bound.body.bytes.len(), self.config.txn_max_bytes);
        if bytes > bytes_max {
            return Err(Error::Invalid(format!(
                "the transaction has {bytes} bytes; the limit here is {bytes_max} (txn_max): split it"
            )));
        }
        Ok(())
    }

    /// Admits a connection if the connection limits allow it.
    pub(crate) fn enter(&self, address: IpAddr) -> Result<ConnectionSlot, Full> {
        self.slots.enter(address)
    }

    /// Reports that a connection has released its slot.
    pub(crate) fn connection_closed(&self) {
        self.state_changed.notify_waiters();
    }

    /// Updates a connection's buffered input from `held` to `now` bytes; returns `false` if growth exceeds the port's
    /// limit.
    pub(crate) fn hold_input(&self, held: &mut usize, now: usize) -> bool {
        let total = self.held_input.get() - *held + now;
        self.held_input.set(total);
        let grows = now > *held;
        *held = now;
        !grows || total <= self.config.input_max_bytes
    }

    pub(crate) fn connections(&self) -> usize {
        self.slots.taken()
    }

    /// Creates the outbox of a new connection and registers it for event delivery.
    pub(crate) fn open_outbox(&self, client: IpAddr) -> Rc<Outbox> {
        let outbox = Rc::new(Outbox::new(self.config.output_max_bytes, &self.waiting).of(client));
        let mut outboxes = self.outboxes.borrow_mut();
        outboxes.retain(|known| known.strong_count() > 0);
        outboxes.push(Rc::downgrade(&outbox));
        outbox
    }

    fn live_outboxes(&self) -> Vec<Rc<Outbox>> {
        self.outboxes.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Sends registered clients an event for each schema change since the last call.
    pub(crate) fn announce_schema(&self) {
        let now = self.backend.schema();
        if now.version <= self.announced.borrow().version {
            return;
        }
        let before = self.announced.replace(Arc::clone(&now));
        for change in changes(&before, &now) {
            self.announce(|subscriptions| subscriptions.schema, |body| put_schema_event(body, &change));
        }
    }

    /// Sends registered clients an UP or DOWN event for the node whose client address is `node`.
    pub(crate) fn announce_status(&self, node: SocketAddr, is_up: bool) {
        let change = if is_up { "UP" } else { "DOWN" };
        self.announce(|subscriptions| subscriptions.status, |body| put_node_event(body, "STATUS_CHANGE", change, node));
    }

    pub(crate) fn announce_topology(&self, node: SocketAddr, change: &str) {
        self.announce(
            |subscriptions| subscriptions.topology,
            |body| put_node_event(body, "TOPOLOGY_CHANGE", change, node),
        );
    }

    fn announce(&self, is_for: impl Fn(Subscriptions) -> bool, write: impl Fn(&mut Vec<u8>)) {
        for outbox in self.live_outboxes().iter().filter(|outbox| is_for(outbox.subscriptions())) {
            outbox.send(EVENT_STREAM, opcode::EVENT, Prefix::NONE, &write);
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Starts refusing new requests.
    pub(crate) fn stop(&self) {
        self.is_stopping.set(true);
        self.state_changed.notify_waiters();
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.get()
    }

    /// Makes every connection close after its last response.
    pub(crate) fn close(&self) {
        self.is_closing.set(true);
        self.live_outboxes().iter().for_each(|outbox| outbox.wake());
    }

    /// Returns once [`Server::stop`] was called.
    pub(crate) async fn stopped(&self) {
        while !self.is_stopping.get() {
            self.state_changed.notified().await;
        }
    }

    /// Returns once no connection is left.
    pub(crate) async fn drained(&self) {
        while self.connections() > 0 {
            self.state_changed.notified().await;
        }
    }
}
