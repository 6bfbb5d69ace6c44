//! The state that the threads of one client port share: its limits, prepared statements, traces and lease.

use crate::clients::{ClientInfo, Clients};
use crate::config::PortConfig;
use crate::files::{connections_within, files_max};
use crate::limits::admission::{ConnectionSlot, ConnectionSlots, InFlight};
use crate::limits::heavy::Turns;
use crate::limits::intake::Intake;
use crate::limits::shares::Shares;
use crate::outbox::UnsentBytes;
use crate::requests::exchange::Exchange;
use crate::security::lease::Renewals;
use crate::statements::PreparedStatements;
use crate::statistics::Statistics;
use crate::traces::Traces;
use protocol::message::TraceSession;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// An accepted connection on its way to a thread. Its slot bounds the queues that carry it.
pub(crate) type Handover = (std::net::TcpStream, ConnectionSlot);

/// A client port that several threads serve. Each runs one [`crate::ClientPort`], and the first one accepts for all.
pub struct PortGroup {
    /// As at the start. `Server::config` follows reloads.
    pub(crate) config: PortConfig,
    pub(crate) slots: Arc<ConnectionSlots>,
    pub(crate) in_flight: Arc<InFlight>,
    /// Unsent response bytes of all connections.
    pub(crate) unsent: Arc<UnsentBytes>,
    /// Bytes of requests that have not arrived in full, over all connections.
    pub(crate) held_input: AtomicUsize,
    /// Bytes above `handshake_max_bytes` that connections without a proven key hold.
    pub(crate) held_unproven: AtomicUsize,
    /// See [`crate::limits::holding::Holding`].
    pub(crate) held_rows: AtomicUsize,
    pub(crate) intake: Intake,
    is_short_of_memory: AtomicBool,
    /// Limits the concurrent partition reads of scans, so that they cannot use all of the node's admission capacity.
    pub(crate) scan_reads: Arc<Semaphore>,
    pub(crate) turns: Turns,
    pub(crate) prepared: Arc<PreparedStatements>,
    pub(crate) traces: Traces,
    pub(crate) clients: Clients,
    pub(crate) exchange: Exchange,
    pub(crate) shares: Shares,
    pub counts: RequestCounts,
    statistics: Statistics,
    pub(crate) renewals: Renewals,
    pub(crate) members: Vec<UnboundedSender<Handover>>,
    inboxes: Mutex<Vec<Option<UnboundedReceiver<Handover>>>>,
}

/// The requests that the port has stopped or held back since its start.
#[derive(Debug, Default)]
pub struct RequestCounts {
    /// By a client's statement, a timeout or a change of roles.
    pub stopped: AtomicU64,
    /// Refused by a limit of their role.
    pub over_limit: AtomicU64,
    /// Queued for their role's share.
    pub queued: AtomicU64,
    /// Refused because that queue was full or slow.
    pub over_share: AtomicU64,
}

/// The memory that all connections of a port hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PortMemory {
    /// Requests that have not arrived in full, or wait to start.
    pub input_bytes: usize,
    /// Admitted requests, except small ones.
    pub in_flight_bytes: usize,
    /// The allowances of large reads, and the rows that scans hold.
    pub read_bytes: usize,
    /// Responses that have not been sent.
    pub output_bytes: usize,
}

fn possible_connections(wanted: usize) -> usize {
    let possible = connections_within(wanted, files_max());
    if possible < wanted {
        tracing::info!(
            "connections_max was lowered from {wanted} to {possible}; raise the limit of open files to allow more"
        );
    }
    possible
}

impl PortGroup {
    /// Creates the state for `count` threads.
    pub fn new(config: PortConfig, count: usize) -> Arc<Self> {
        let connections_max = possible_connections(config.connections_max);
        let channels = (0..count).map(|_| unbounded_channel()).map(|(sender, inbox)| (sender, Some(inbox)));
        let (members, inboxes) = channels.unzip();
        Arc::new(Self {
            slots: Arc::new(ConnectionSlots::new(connections_max, config.connections_per_address_max, count)),
            in_flight: Arc::default(),
            unsent: Arc::new(UnsentBytes::new(config.output_total_max_bytes)),
            held_input: AtomicUsize::new(0),
            held_unproven: AtomicUsize::new(0),
            held_rows: AtomicUsize::new(0),
            intake: Intake::new(&config, count),
            is_short_of_memory: AtomicBool::new(false),
            scan_reads: Arc::new(Semaphore::new(config.scan_reads_max)),
            turns: Turns::new(&config, count),
            prepared: Arc::new(PreparedStatements::new(&config)),
            traces: Traces::default(),
            clients: Clients::default(),
            exchange: Exchange::new(count),
            shares: Shares::new(count),
            counts: RequestCounts::default(),
            statistics: Statistics::new(config.statistics, count),
            renewals: Renewals::default(),
            members,
            inboxes: Mutex::new(inboxes),
            config: PortConfig { connections_max, ..config },
        })
    }

    /// Changes the limits on connections and requests, and the timeouts. The shared budgets of memory must be as before.
    /// Pass the result to [`crate::PortHandle::reconfigure`] on each thread.
    ///
    /// Its few hundred bytes are never freed, so that requests read them without a lock or a reference count.
    pub fn reconfigure(&self, config: PortConfig) -> &'static PortConfig {
        let connections_max = possible_connections(config.connections_max);
        self.slots.set_limits(connections_max, config.connections_per_address_max);
        self.statistics.set_config(config.statistics);
        // A scan that asked for more permits than `scan_reads` has would wait for ever.
        let PortConfig { scan_reads_max, takes_only_keys, .. } = self.config;
        Box::leak(Box::new(PortConfig { connections_max, scan_reads_max, takes_only_keys, ..config }))
    }

    /// The memory that the connections hold now.
    pub fn memory(&self) -> PortMemory {
        PortMemory {
            input_bytes: self.input_bytes(),
            read_bytes: self.turns.reserved_bytes() + self.held_rows.load(Ordering::Relaxed),
            in_flight_bytes: self.in_flight.bytes(),
            output_bytes: self.unsent.bytes(),
        }
    }

    /// The statistics of the statements that the port has run.
    pub fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// The open connections, sorted by address.
    pub fn clients(&self) -> Vec<ClientInfo> {
        self.clients.all().iter().map(|client| client.info()).collect()
    }

    /// While set, the port admits few requests and only one large one at a time.
    pub fn set_short_of_memory(&self, is_short: bool) {
        self.is_short_of_memory.store(is_short, Ordering::Relaxed);
    }

    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.is_short_of_memory.load(Ordering::Relaxed)
    }

    /// Stores a trace received from another node, so that clients can read it here too.
    pub fn add_remote_trace(&self, session: TraceSession) {
        self.traces.add_remote(session);
    }

    /// Takes the queue of the connections that are handed to `member`.
    pub(crate) fn take_inbox(&self, member: usize) -> UnboundedReceiver<Handover> {
        self.inboxes.lock().unwrap_or_else(PoisonError::into_inner)[member].take().expect("each member joins once")
    }
}
