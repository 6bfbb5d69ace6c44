//! The outgoing side of one connection, shared by its task and its requests in flight.

use crate::codec::Output;
use crate::envelope::{Header, Prefix, opcode};
use crate::error::Error;
use crate::limits::admission::Permit;
use crate::limits::load::Load;
use crate::statistics::ANONYMOUS;
use cql_txn::roles::Actor;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Instant;
use tokio::sync::{Mutex, Notify};

/// A connection with less than this part of the limit for all is not closed when others have filled that.
const SPARED_SHARE: usize = 8192;

/// Collects the responses of one connection.
///
/// The connection task removes its waker while it runs and stores it again before it sleeps. So any number of responses
/// wakes the task once, and responses that the task itself produces never wake it.
#[derive(Debug)]
pub(crate) struct Outbox {
    output: RefCell<Output>,
    waker: RefCell<Option<Waker>>,
    in_flight: Cell<usize>,
    load: Load,
    /// When the client closed its side of the connection.
    input_ended_at: Cell<Option<Instant>>,
    /// Once set, responses are discarded.
    closed: Cell<bool>,
    overflowed: Cell<bool>,
    is_evicted: Cell<bool>,
    output_max: usize,
    /// This connection's share of the bytes counted in `waiting`.
    counted: Cell<usize>,
    waiting: Arc<UnsentBytes>,
    version: Cell<u8>,
    subscriptions: Cell<Subscriptions>,
    client: SocketAddr,
    actor: OnceCell<Actor>,
    /// Requests to retry, now that their wait has ended.
    retry: RefCell<VecDeque<Retry>>,
    /// Held by the one request of this connection that waits for memory for its rows.
    pub(crate) reserving: Mutex<()>,
    /// Notified when output has gone, while that request `awaits_output`.
    drained: Notify,
    awaits_output: Cell<bool>,
}

/// A request that is kept while the node refreshes its schema from its peers, or until it can start.
pub(crate) struct Retry {
    pub(crate) permit: Permit,
    pub(crate) header: Header,
    pub(crate) body: Vec<u8>,
    pub(crate) history: crate::session::History,
}

impl std::fmt::Debug for Retry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Retry").field("header", &self.header).finish_non_exhaustive()
    }
}

/// Counts the unsent response bytes of all connections.
#[derive(Debug)]
pub(crate) struct UnsentBytes {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl UnsentBytes {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), bytes_max }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Which events a client registered for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Subscriptions {
    pub(crate) schema: bool,
    pub(crate) status: bool,
    pub(crate) topology: bool,
}

impl Outbox {
    pub(crate) fn new(output_max: usize, waiting: &Arc<UnsentBytes>) -> Self {
        Self {
            output: RefCell::default(),
            waker: RefCell::default(),
            in_flight: Cell::new(0),
            load: Load::new(),
            input_ended_at: Cell::new(None),
            closed: Cell::new(false),
            overflowed: Cell::new(false),
            is_evicted: Cell::new(false),
            output_max,
            counted: Cell::new(0),
            waiting: Arc::clone(waiting),
            version: Cell::new(crate::envelope::VERSION_MAX),
            subscriptions: Cell::default(),
            client: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            actor: OnceCell::new(),
            retry: RefCell::default(),
            reserving: Mutex::new(()),
            drained: Notify::new(),
            awaits_output: Cell::new(false),
        }
    }

    /// Sets the client's address.
    pub(crate) fn of(mut self, client: SocketAddr) -> Self {
        self.client = client;
        self
    }

    pub(crate) fn client(&self) -> IpAddr {
        self.client.ip()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.client
    }

    pub(crate) fn role_name(&self) -> &str {
        self.actor().map_or(ANONYMOUS, |actor| actor.name.as_str())
    }

    /// Makes the connection take no further request, and close after its last response.
    pub(crate) fn evict(&self) {
        self.is_evicted.set(true);
        self.wake();
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.is_evicted.get()
    }

    /// The role as which the client has logged in; `None` if logins are off.
    pub(crate) fn actor(&self) -> Option<&Actor> {
        self.actor.get()
    }

    pub(crate) fn set_actor(&self, actor: Actor) {
        self.actor.get_or_init(|| actor);
    }

    /// Queues a request for the connection task to retry.
    pub(crate) fn queue_retry(&self, retry: Retry) {
        // The request's permit references this outbox. With no task to drain the queue, the cycle would leak both.
        if !self.closed.get() {
            self.retry.borrow_mut().push_back(retry);
            self.wake();
        }
    }

    pub(crate) fn take_retry(&self) -> Option<Retry> {
        self.retry.borrow_mut().pop_front()
    }

    /// The protocol version of responses; the highest supported one until the client's first request.
    pub(crate) fn version(&self) -> u8 {
        self.version.get()
    }

    pub(crate) fn set_version(&self, version: u8) {
        self.version.set(version);
    }

    /// Queues one message, unless the connection is closed.
    pub(crate) fn send(&self, stream: i16, opcode: u8, prefix: Prefix<'_>, write: impl FnOnce(&mut Vec<u8>)) {
        if self.closed.get() {
            return;
        }
        let mut output = self.output.borrow_mut();
        output.put((self.version.get(), stream, opcode), prefix, write);
        let total = self.count(output.pending());
        let fills_total = total > self.waiting.bytes_max && output.pending() > self.waiting.bytes_max / SPARED_SHARE;
        if output.pending() > self.output_max || fills_total {
            *output = Output::default();
            self.count(0);
            self.overflowed.set(true);
            self.closed.set(true);
        }
        drop(output);
        self.wake();
    }

    pub(crate) fn send_error(&self, stream: i16, prefix: Prefix<'_>, error: &Error) {
        self.send(stream, opcode::ERROR, prefix, |body| error.put(body, self.version.get()));
    }

    pub(crate) fn use_segments(&self) {
        self.output.borrow_mut().use_segments();
    }

    /// Runs `with` on the output buffer and updates the byte count.
    pub(crate) fn with_output<T>(&self, with: impl FnOnce(&mut Output) -> T) -> T {
        let mut output = self.output.borrow_mut();
        let result = with(&mut output);
        self.count(output.pending());
        if self.awaits_output.take() {
            self.drained.notify_one();
        }
        result
    }

    /// Waits until at most `bytes` are unsent, or the connection is closed. The caller must hold [`Self::reserving`].
    pub(crate) async fn drained_to(&self, bytes: usize) {
        while self.pending() > bytes && !self.is_closed() {
            self.awaits_output.set(true);
            self.drained.notified().await;
        }
    }

    /// Sets this connection's unsent bytes to `pending` and returns the total of all connections.
    fn count(&self, pending: usize) -> usize {
        replace_share(&self.waiting.bytes, self.counted.replace(pending), pending)
    }

    pub(crate) fn pending(&self) -> usize {
        self.output.borrow().pending()
    }

    pub(crate) fn close(&self) {
        self.closed.set(true);
        self.drained.notify_one();
        drop(self.retry.take());
    }

    /// Whether further responses are discarded.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Whether the connection was closed because its unsent responses exceeded a limit.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.overflowed.get()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.get()
    }

    pub(crate) fn load(&self) -> &Load {
        &self.load
    }

    pub(crate) fn end_input(&self) {
        self.input_ended_at.set(Some(self.input_ended_at.get().unwrap_or_else(Instant::now)));
    }

    /// When the client closed its side. It has usually left, but a script may still read the responses.
    pub(crate) fn input_ended_at(&self) -> Option<Instant> {
        // A connection that is not being read checks its socket only when it is woken.
        self.wake();
        self.input_ended_at.get()
    }

    pub(crate) fn enter(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    pub(crate) fn leave(&self) {
        self.in_flight.set(self.in_flight.get() - 1);
        self.wake();
    }

    /// Adds event subscriptions to the existing ones.
    pub(crate) fn subscribe(&self, more: Subscriptions) {
        let now = self.subscriptions.get();
        self.subscriptions.set(Subscriptions {
            schema: now.schema || more.schema,
            status: now.status || more.status,
            topology: now.topology || more.topology,
        });
    }

    pub(crate) fn subscriptions(&self) -> Subscriptions {
        self.subscriptions.get()
    }

    pub(crate) fn take_waker(&self) {
        self.waker.borrow_mut().take();
    }

    pub(crate) fn rest(&self, waker: &Waker) {
        *self.waker.borrow_mut() = Some(waker.clone());
    }

    /// Wakes the connection task.
    pub(crate) fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.count(0);
    }
}

/// Changes one connection's share of `total`, and returns the new total.
pub(crate) fn replace_share(total: &AtomicUsize, old: usize, new: usize) -> usize {
    match new.wrapping_sub(old) {
        0 => total.load(Ordering::Relaxed),
        change => total.fetch_add(change, Ordering::Relaxed).wrapping_add(change),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn many_answers_wake_the_task_once() {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let outbox = Outbox::new(1000, &Arc::new(UnsentBytes::new(1000)));
        outbox.rest(&Waker::from(Arc::clone(&count)));
        (0..5).for_each(|stream| outbox.send(stream, opcode::RESULT, Prefix::NONE, |body| body.push(1)));
        assert_eq!((count.0.load(Ordering::Relaxed), outbox.pending()), (1, 50));
    }

    #[test]
    fn a_client_that_never_reads_is_closed() {
        let outbox = Outbox::new(100, &Arc::new(UnsentBytes::new(1000)));
        (0..20).for_each(|stream| outbox.send(stream, opcode::RESULT, Prefix::NONE, |body| body.push(1)));
        assert!(outbox.has_overflowed());
        assert_eq!(outbox.pending(), 0);
    }

    #[test]
    fn unsent_output_is_limited_across_connections() {
        let waiting = Arc::new(UnsentBytes::new(100));
        let [first, second] = [(), ()].map(|()| Outbox::new(1000, &waiting));
        let send = |outbox: &Outbox, count| {
            (0..count).for_each(|_| outbox.send(1, opcode::RESULT, Prefix::NONE, |body| body.push(1)));
        };
        send(&first, 6);
        send(&second, 5);
        assert!(second.has_overflowed() && !first.has_overflowed());
        assert_eq!(waiting.bytes.load(Ordering::Relaxed), 60);
        first.with_output(|output| output.advance(25));
        assert_eq!(waiting.bytes.load(Ordering::Relaxed), 35);
        drop(first);
        assert_eq!(waiting.bytes.load(Ordering::Relaxed), 0);
    }
}
