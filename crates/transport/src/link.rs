use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tracing::{info, warn};

use crate::queue::{Priority, Queue};
use crate::{Endpoint, Error, LinkCounters, LinkState, LinkTask, MESSAGE_MAX, Refusal, RefusalKind, Versions};

/// Why a message did not enter a link's queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    #[error("queue to the peer is full")]
    Full,
    #[error("message of {len} bytes exceeds the frame payload limit of {max} bytes")]
    TooLong { len: usize, max: usize },
    #[error("link is closed")]
    Closed,
}

/// The handle for sending to one peer. Closing or dropping it ends its [`LinkTask`].
///
/// Sending copies the message into a queue and never blocks. Messages queued in one turn of the event loop are written
/// as one frame. While the peer is unreachable, messages are dropped and counted. A large message that is still in
/// the queue is not queued again.
#[derive(Debug)]
pub struct Link {
    peer: u32,
    shared: Arc<Shared>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    /// Signalled when the queue becomes non-empty.
    pub(crate) wake: Notify,
    /// Signalled when the [`Link`] is closed.
    pub(crate) stop: Notify,
    /// Signalled when the connection is lost or re-established.
    changed: Notify,
    /// Signalled to skip the current reconnect delay.
    pub(crate) dial: Notify,
    pub(crate) counters: LinkCounters,
    pub(crate) is_distant: AtomicBool,
    connection: Mutex<Connection>,
}

#[derive(Debug, Default)]
struct Connection {
    incarnation: Option<u64>,
    /// Whether another process of the peer has been admitted since this connection was opened.
    is_superseded: bool,
    /// The peer's versions in the last successful handshake.
    versions: Versions,
    failure: Option<String>,
    state: LinkState,
    refused_since: Option<Instant>,
}

/// Creates a link and the task that the caller must spawn for it. `address` is `host:port` and is resolved on every
/// attempt. Fails if `peer` is not in the key ring.
pub fn link(endpoint: Arc<Endpoint>, peer: u32, address: String) -> Result<(Link, LinkTask), Error> {
    if !endpoint.ring().is_peer(peer) {
        return Err(Error::UnknownPeer(peer));
    }
    Ok(unchecked_link(endpoint, peer, address))
}

pub(crate) fn unchecked_link(endpoint: Arc<Endpoint>, peer: u32, address: String) -> (Link, LinkTask) {
    let settings = &endpoint.settings;
    let shared = Arc::new(Shared {
        queue: Queue::new(settings.queue_max, settings.payload_max(), settings.oversized_max),
        wake: Notify::new(),
        stop: Notify::new(),
        changed: Notify::new(),
        dial: Notify::new(),
        counters: LinkCounters::default(),
        is_distant: AtomicBool::new(false),
        connection: Mutex::default(),
    });
    let task = LinkTask::new(endpoint, peer, address, Arc::clone(&shared));
    (Link { peer, shared }, task)
}

impl Link {
    /// Queues a message of a transaction in flight, such as a reply or commit. The queue may grow to one full frame. On
    /// an error the message is dropped, counted and logged.
    pub fn send(&self, message: &[u8]) -> Result<(), SendError> {
        self.push(message, Priority::InFlight).inspect_err(|error| self.note_refusal(*error))
    }

    /// Like [`Self::send`], for a message that no timer repeats. If the queue is full, up to 64 MiB of such messages wait
    /// beside it. One of up to [`MESSAGE_MAX`] is sent in pieces.
    pub fn send_or_hold(&self, message: &[u8]) -> Result<(), SendError> {
        let queue = &self.shared.queue;
        let max = queue.whole_max().max(MESSAGE_MAX);
        let too_long = SendError::TooLong { len: message.len(), max };
        let pushed = if message.len() <= max { queue.push_or_hold(message) } else { Err(too_long) };
        if pushed.inspect_err(|error| self.note_refusal(*error))? {
            self.shared.wake.notify_one();
        }
        Ok(())
    }

    fn note_refusal(&self, error: SendError) {
        let count = self.shared.counters.refused_full.add(1);
        // Log only at powers of two, because an overload refuses many.
        if count.is_power_of_two() && error != SendError::Closed {
            warn!(peer = self.peer, count, "dropped a message to node {}: {error}", self.peer);
        }
    }

    /// Queues a message for new work. Fails if more than `queue_max` bytes would be queued or being written.
    pub fn try_send(&self, message: &[u8]) -> Result<(), SendError> {
        self.push(message, Priority::New).inspect_err(|error| {
            let count = self.shared.counters.refused_new.add(1);
            if count.is_power_of_two() && *error != SendError::Closed {
                info!(peer = self.peer, count, "skipped a message of low priority to node {}: {error}", self.peer);
            }
        })
    }

    fn push(&self, message: &[u8], priority: Priority) -> Result<(), SendError> {
        if self.shared.queue.push(message, priority)? {
            self.shared.wake.notify_one();
        }
        Ok(())
    }

    /// The frames to a distant peer are compressed.
    pub fn set_distant(&self, is_distant: bool) {
        self.shared.is_distant.store(is_distant, Ordering::Relaxed);
    }

    pub const fn peer(&self) -> u32 {
        self.peer
    }

    /// Bytes waiting or being written, length prefixes included.
    pub fn queued_bytes(&self) -> usize {
        self.shared.queue.len()
    }

    /// The peer's incarnation while it is connected and takes part in Accord.
    pub fn connected_to(&self) -> Option<u64> {
        let connection = self.shared.connection();
        connection.incarnation.filter(|_| !connection.versions.is_hardened_only)
    }

    /// Whether the peer is connected, even if it serves only hardened tables.
    pub fn reaches_quorum_tables(&self) -> bool {
        self.shared.connection().incarnation.is_some()
    }

    /// Waits until the connection has been lost or re-established since the previous call. Only one task may wait.
    pub async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    /// The latest connection failure, or `None` after a successful handshake.
    pub fn failure(&self) -> Option<String> {
        self.shared.connection().failure.clone()
    }

    pub fn state(&self) -> LinkState {
        self.shared.connection().state.clone()
    }

    pub fn counters(&self) -> &LinkCounters {
        &self.shared.counters
    }

    /// Skips the current reconnect delay. Call it when the peer has connected to this node and so is reachable.
    pub fn dial_now(&self) {
        self.shared.dial.notify_waiters();
    }

    /// Call it when the peer's process `incarnation` has connected to this node. If the link leads to another process,
    /// it reconnects at its next heartbeat: a peer that returns at a new address cannot reset the old connection.
    pub fn follow(&self, incarnation: u64) {
        let mut connection = self.shared.connection();
        connection.is_superseded = connection.incarnation.is_some_and(|linked| linked != incarnation);
        drop(connection);
        self.dial_now();
    }

    /// Refuses further messages. The task writes the queued ones, for at most `write_timeout`, and ends.
    pub fn close(&self) {
        self.shared.queue.close();
        self.shared.stop.notify_one();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    pub(crate) fn set_up(&self, incarnation: u64, versions: Versions) {
        let mut connection = self.connection();
        if connection.failure.is_some() {
            self.changed.notify_one();
        }
        let admitted_by = Some(versions).filter(|versions| !versions.is_hardened_only);
        let state = LinkState { has_tried: true, admitted_by, ..LinkState::default() };
        *connection = Connection { incarnation: Some(incarnation), versions, state, ..Connection::default() };
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.connection().is_superseded
    }

    /// Records a failed connection, with the peer's refusal if it sent one.
    pub(crate) fn set_refusal(&self, refusal: Option<&Refusal>) {
        let mut connection = self.connection();
        connection.state.has_tried = true;
        let previous = connection.state.refusal.as_ref().map(|refusal| refusal.kind);
        if previous == Some(RefusalKind::Journal) {
            return;
        }
        if previous != refusal.map(|refusal| refusal.kind) {
            connection.refused_since = refusal.map(|_| Instant::now());
        }
        connection.state.refusal = refusal.cloned();
        connection.state.refused_for = connection.refused_since.map_or(Duration::ZERO, |since| since.elapsed());
    }

    /// Records a failure. Returns true if it differs from the previous one and should be logged.
    pub(crate) fn set_down(&self, failure: String) -> bool {
        let mut connection = self.connection();
        if connection.incarnation.take().is_some() {
            self.changed.notify_one();
        }
        let is_new = connection.failure.as_ref() != Some(&failure);
        connection.failure = Some(failure);
        is_new
    }

    fn connection(&self) -> std::sync::MutexGuard<'_, Connection> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
