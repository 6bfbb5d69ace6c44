//! The state that the connections of one thread of a port share.

use crate::backend::Backend;
use crate::clients::Clients;
use crate::closed_columns::ClosedColumns;
use crate::config::PortConfig;
use crate::envelope::{Prefix, opcode};
use crate::error::Error;
use crate::group::PortGroup;
use crate::limits::admission::{Admission, Permit};
use crate::outbox::{Outbox, Subscriptions, replace_share};
use crate::requests::Requests;
use crate::response::{put_node_event, put_schema_event};
use crate::schema_events::changes;
use crate::security::Security;
use crate::security::lease::Renewals;
use crate::snapshots::StatementSnapshots;
use crate::statements::Statements;
use crate::traces::{Traced, Traces};
use cql_txn::{Bound, Schema, Value};
use protocol::message::TraceSession;
use std::cell::{Cell, RefCell, RefMut};
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};

/// What is in flight on a node that is short of memory: requests in all, and bytes on each connection. It goes on
/// serving, because its memory may not fall by waiting.
const SHORT_IN_FLIGHT: usize = 256;
const SHORT_CONNECTION_BYTES: usize = 1 << 20;

fn short_of_memory() -> Error {
    Error::Overloaded(
        "this node is close to its [node] memory_max, and takes few requests: try later or another node".into(),
    )
}

/// The most bytes taken from a socket in one read.
const SCRATCH_BYTES: usize = 64 << 10;
/// The stream id of server-initiated EVENT messages.
const EVENT_STREAM: i16 = -1;

pub(crate) fn size_of_values(values: &[Value<'_>]) -> usize {
    values.iter().map(|value| if let Value::Bytes(bytes) = value { bytes.len() } else { 0 }).sum()
}

pub(crate) struct Server {
    backend: Rc<dyn Backend>,
    group: Arc<PortGroup>,
    reloaded: Cell<Option<&'static PortConfig>>,
    /// The number of this thread in the group.
    member: usize,
    security: Security,
    admission: Admission,
    requests: Rc<Requests>,
    statements: Statements,
    pub(crate) statement_snapshots: StatementSnapshots,
    outboxes: RefCell<Vec<Weak<Outbox>>>,
    /// The schema up to which change events have been sent.
    announced: RefCell<Arc<Schema>>,
    closed_columns: RefCell<ClosedColumns>,
    /// Held while this worker turns `keep_deletions` on for a table.
    pub(crate) altering: tokio::sync::Mutex<()>,
    scratch: RefCell<Vec<u8>>,
    is_stopping: Cell<bool>,
    /// Once set, connections close as soon as they have no request in flight.
    is_closing: Cell<bool>,
    /// Notified when shutdown starts.
    state_changed: Notify,
}

impl Server {
    pub(crate) fn new(group: Arc<PortGroup>, member: usize, backend: Rc<dyn Backend>) -> Self {
        Self {
            security: backend.security(),
            admission: Admission::new(group.config.in_flight_max, Arc::clone(&group.in_flight)),
            requests: Rc::new(Requests::new(backend.clock().now_us(), member, group.members.len())),
            statements: Statements::new(&group),
            statement_snapshots: StatementSnapshots::default(),
            outboxes: RefCell::default(),
            announced: RefCell::new(backend.schema()),
            closed_columns: RefCell::default(),
            altering: tokio::sync::Mutex::default(),
            scratch: RefCell::new(Vec::with_capacity(SCRATCH_BYTES)),
            reloaded: Cell::new(None),
            is_stopping: Cell::new(false),
            is_closing: Cell::new(false),
            state_changed: Notify::new(),
            backend,
            group,
            member,
        }
    }

    pub(crate) fn member(&self) -> usize {
        self.member
    }

    pub(crate) fn backend(&self) -> &dyn Backend {
        &*self.backend
    }

    pub(crate) fn claims(&self) -> Option<crate::NodeClaims> {
        self.backend.accord()?.claims()
    }

    /// Those of the node's current schema.
    pub(crate) fn closed_columns(&self) -> RefMut<'_, ClosedColumns> {
        let mut closed = self.closed_columns.borrow_mut();
        let schema = self.backend.schema();
        if closed.version != schema.version {
            *closed = ClosedColumns::of(&schema);
        }
        closed
    }

    pub(crate) fn config(&self) -> &PortConfig {
        self.reloaded.get().unwrap_or(&self.group.config)
    }

    pub(crate) fn reconfigure(&self, config: &'static PortConfig) {
        self.reloaded.set(Some(config));
        self.admission.in_flight_max.set(config.in_flight_max);
    }

    pub(crate) fn security(&self) -> &Security {
        &self.security
    }

    pub(crate) fn renewals(&self) -> &Renewals {
        &self.group.renewals
    }

    pub(crate) fn statements(&self) -> &Statements {
        &self.statements
    }

    /// Starts a trace of the statement `text` from `client`.
    pub(crate) fn trace(&self, client: &Outbox, text: &str) -> Traced {
        let local = self.backend.local_node();
        let node = self.backend.nodes().into_iter().find(|node| node.id == local);
        let own = node.map_or(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)), |node| (node.address, node.port).into());
        Traced::begin(self.moment(), client.client(), own, text).owned_by(client.actor())
    }

    /// The node's time, and new random bytes.
    pub(crate) fn moment(&self) -> cql_txn::Moment {
        self.statements.moment(self.backend.clock().now_us())
    }

    /// Stores a finished trace and sends it to the other nodes.
    pub(crate) fn traced(&self, session: TraceSession) {
        self.backend.peers().broadcast_trace(&session);
        self.group.traces.add(session);
    }

    pub(crate) fn requests(&self) -> &Rc<Requests> {
        &self.requests
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.group.clients
    }

    pub(crate) fn scan_reads(&self) -> &Arc<Semaphore> {
        &self.group.scan_reads
    }

    pub(crate) fn traces(&self) -> &Traces {
        &self.group.traces
    }

    /// The buffer every read goes through; borrowed for one read at a time.
    pub(crate) fn scratch(&self) -> RefMut<'_, Vec<u8>> {
        self.scratch.borrow_mut()
    }

    /// Admits one more request of a connection, unless the node is stopping or overloaded.
    pub(crate) fn admit(&self, outbox: &Rc<Outbox>) -> Result<Permit, Error> {
        if self.is_stopping.get() {
            return Err(Error::Stopping("this node is stopping: use another".into()));
        }
        if outbox.in_flight() >= self.config().connection_in_flight_max {
            let max = self.config().connection_in_flight_max;
            return Err(Error::Overloaded(format!(
                "{max} requests are in flight on this connection: send fewer at once"
            )));
        }
        if self.group.is_short_of_memory() && self.in_flight() >= SHORT_IN_FLIGHT {
            return Err(short_of_memory());
        }
        self.admission.enter(outbox).ok_or_else(|| {
            let max = self.config().in_flight_max;
            Error::Overloaded(format!("{max} requests are in flight at this node: try later or another node"))
        })
    }

    /// The error for a request of `bytes` that has found no memory.
    pub(crate) fn lacks_memory(&self, bytes: usize) -> Error {
        if self.group.is_short_of_memory() {
            return short_of_memory();
        }
        let max = self.config().in_flight_max_bytes;
        Error::Overloaded(format!(
            "a request of {bytes} bytes was not started: other large ones are being prepared, or fill the {max} bytes in \
             flight at this node (in_flight_memory_max); try later or another node"
        ))
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.admission.in_flight()
    }

    /// The most bytes of a transaction.
    pub(crate) fn txn_max(&self) -> usize {
        self.config().txn_max_bytes
    }

    /// Checks a transaction against the limits on keys and bytes.
    pub(crate) fn check_size(&self, bound: &Bound) -> Result<(), Error> {
        let (keys, keys_max) = (bound.keys.len(), self.config().txn_keys_max);
        if keys > keys_max {
            return Err(Error::Invalid(format!(
                "the transaction touches {keys} keys; the limit here is {keys_max} (txn_keys_max): split it"
            )));
        }
        let bytes = bound.body.bytes.len();
        let bytes_max = self.txn_max();
        if bytes > bytes_max {
            return Err(Error::Invalid(format!(
                "the transaction has {bytes} bytes; the limit here is {bytes_max} (txn_max): split it"
            )));
        }
        Ok(())
    }

    /// A name may stand for many markers. Its value must not thereby exceed what a request without names could hold.
    pub(crate) fn check_named_values(&self, values: &[Value<'_>]) -> Result<(), Error> {
        let bytes = size_of_values(values);
        let bytes_max = self.config().envelope_max_bytes;
        if bytes > bytes_max {
            return Err(Error::Invalid(format!(
                "the named values come to {bytes} bytes in all their markers; the limit here is {bytes_max} (envelope_max)"
            )));
        }
        Ok(())
    }

    pub(crate) fn group(&self) -> &Arc<PortGroup> {
        &self.group
    }

    /// Updates a connection's buffered input from `held` to `now` bytes.
    pub(crate) fn hold_input(&self, held: &mut usize, now: usize) {
        replace_share(&self.group.held_input, std::mem::replace(held, now), now);
    }

    /// Like [`Self::hold_input`], for the connections without a proven key. Returns false if they grow beyond two requests.
    pub(crate) fn hold_unproven(&self, held: &mut usize, now: usize) -> bool {
        let before = std::mem::replace(held, now);
        if before == now {
            return true;
        }
        let total = replace_share(&self.group.held_unproven, before, now);
        now < before || total <= 2 * self.config().envelope_max_bytes
    }

    /// The bytes in flight from which a connection is not read.
    pub(crate) fn connection_bytes_max(&self) -> usize {
        let most = self.config().connection_in_flight_max_bytes;
        if self.group.is_short_of_memory() { most.min(SHORT_CONNECTION_BYTES) } else { most }
    }

    pub(crate) fn connections(&self) -> usize {
        self.group.slots.taken()
    }

    /// Creates the outbox of a new connection and registers it for event delivery.
    pub(crate) fn open_outbox(&self, client: SocketAddr) -> Rc<Outbox> {
        let outbox = Rc::new(Outbox::new(self.config().output_max_bytes, &self.group.unsent).of(client));
        let mut outboxes = self.outboxes.borrow_mut();
        outboxes.retain(|known| known.strong_count() > 0);
        outboxes.push(Rc::downgrade(&outbox));
        outbox
    }

    pub(crate) fn live_outboxes(&self) -> Vec<Rc<Outbox>> {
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
}
