//! The listener of the client port.

use crate::backend::Backend;
use crate::config::PortConfig;
use crate::connection::Connection;
use crate::group::PortGroup;
use crate::negotiate::Negotiator;
use crate::requests::supervisor;
use crate::security::lease;
use crate::server::Server;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tls::{PortTls, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio::time::Instant;

/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long a stopping node refuses requests before it closes idle connections.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(50);

/// Minimum interval between log lines about the same problem.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// One thread's part of a client port. Its connections stay on the thread that calls [`ClientPort::serve`].
pub struct ClientPort {
    /// Only the first member of a group has the listener.
    listener: Option<TcpListener>,
    member: usize,
    tls: Option<Rc<Negotiator>>,
    server: Rc<Server>,
}

/// The node's handle to a running port.
#[derive(Clone)]
pub struct PortHandle {
    server: Rc<Server>,
}

impl ClientPort {
    /// Binds `address` for one thread. No connection is accepted before [`ClientPort::serve`].
    ///
    /// *Errors*: the address cannot be bound.
    pub async fn bind(address: SocketAddr, config: PortConfig, backend: Rc<dyn Backend>) -> Result<Self, io::Error> {
        Ok(Self::in_group(PortGroup::new(config, 1), 0, backend).with_listener(TcpListener::bind(address).await?))
    }

    /// Creates the part of thread number `member`. The first member needs a listener.
    pub fn in_group(group: Arc<PortGroup>, member: usize, backend: Rc<dyn Backend>) -> Self {
        Self { listener: None, member, tls: None, server: Rc::new(Server::new(group, member, backend)) }
    }

    /// Makes this member accept the connections of its group.
    pub fn with_listener(self, listener: TcpListener) -> Self {
        Self { listener: Some(listener), ..self }
    }

    /// Turns on TLS if `tls` is given.
    #[must_use]
    pub fn with_tls(self, tls: Option<Arc<PortTls>>) -> Self {
        Self { tls: tls.map(Negotiator::new), ..self }
    }

    /// The bound address, including the port that the operating system chose for port 0.
    ///
    /// *Errors*: the operating system cannot report the address.
    pub fn local_addr(&self) -> Result<SocketAddr, io::Error> {
        self.listener.as_ref().ok_or(io::ErrorKind::NotConnected)?.local_addr()
    }

    /// A handle that outlives `serve`.
    pub fn handle(&self) -> PortHandle {
        PortHandle { server: Rc::clone(&self.server) }
    }

    /// Serves connections until [`PortHandle::stop`], then returns once the requests in flight have finished.
    ///
    /// *Panics*: outside a `LocalSet` (an actix arbiter has one).
    pub async fn serve(self) {
        let Self { listener, member, tls, server } = self;
        if let Some(access) = server.security().access.clone().filter(|_| member == 0) {
            spawn_local(lease::keep(Rc::clone(&server), access));
        }
        let supervising = spawn_local(supervisor::run(Rc::clone(&server)));
        let mut handed = server.group().take_inbox(member);
        let start = |stream: TcpStream, slot| match &tls {
            Some(tls) => spawn_local(Rc::clone(tls).serve(stream, slot, Rc::clone(&server))),
            None => spawn_local(Connection::new(Stream::plain(stream), slot, Rc::clone(&server))),
        };
        let (mut refused, mut failed) = (LogThrottle::default(), LogThrottle::default());
        loop {
            tokio::select! {
                biased;
                () = server.stopped() => break,
                Some((stream, slot)) = handed.recv() => match TcpStream::from_std(stream) {
                    Ok(stream) => drop(start(stream, slot)),
                    Err(error) => tracing::debug!(%error, "cannot poll a client connection"),
                },
                accepted = accept(listener.as_ref()) => match accepted {
                    Ok((stream, address)) => admit(stream, address, server.group(), &mut refused),
                    Err(error) => {
                        if let Some(times) = failed.is_due() {
                            tracing::warn!(%error, times, "cannot accept a client connection");
                        }
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
        drop((listener, handed));
        // Refuse requests that are still in transit. Closing at once would leave their clients with an unknown outcome.
        tokio::time::sleep(SHUTDOWN_GRACE).await;
        server.close();
        if let Some(tls) = tls {
            tls.close();
        }
        server.group().slots.drained(member).await;
        supervising.abort();
    }
}

/// Rate-limits the log line for a problem that may occur thousands of times a second.
#[derive(Default)]
pub(crate) struct LogThrottle {
    last: Option<Instant>,
    times: u64,
}

impl LogThrottle {
    /// Counts an occurrence. If a log line is due, returns the number of occurrences since the last one.
    pub(crate) fn is_due(&mut self) -> Option<u64> {
        self.times += 1;
        let now = Instant::now();
        if self.last.is_some_and(|last| now.duration_since(last) < LOG_INTERVAL) {
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.times))
    }
}

async fn accept(listener: Option<&TcpListener>) -> io::Result<(TcpStream, SocketAddr)> {
    match listener {
        Some(listener) => listener.accept().await,
        None => std::future::pending().await,
    }
}

/// Hands a connection to the thread that has the fewest, if the limits allow it.
fn admit(stream: TcpStream, address: SocketAddr, group: &PortGroup, refused: &mut LogThrottle) {
    let slot = match group.slots.enter(address.ip().to_canonical()) {
        Ok(slot) => slot,
        Err(full) => {
            if let Some(times) = refused.is_due() {
                tracing::warn!(%address, times, "refused a client: {full}");
            }
            return;
        }
    };
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    match stream.into_std() {
        // A member that has stopped closes the connection.
        Ok(stream) => drop(group.members[slot.member].send((stream, slot))),
        Err(error) => tracing::debug!(%error, "cannot hand over a client connection"),
    }
}

impl PortHandle {
    /// Takes the result of [`PortGroup::reconfigure`].
    pub fn reconfigure(&self, config: &'static PortConfig) {
        self.server.reconfigure(config);
    }

    /// Sends registered clients an event for each schema change since the last call.
    pub fn schema_changed(&self) {
        self.server.announce_schema();
    }

    /// Sends registered clients an UP or DOWN event for the node whose client address is `address`.
    pub fn status_changed(&self, address: SocketAddr, is_up: bool) {
        self.server.announce_status(address, is_up);
    }

    /// Sends registered clients an event if the tokens of the node whose client address is `address` have changed.
    pub fn tokens_changed(&self, address: SocketAddr, old: &[i64], new: &[i64]) {
        let change = match (old, new) {
            _ if old == new => return,
            ([], _) => "NEW_NODE",
            (_, []) => "REMOVED_NODE",
            _ => "MOVED_NODE",
        };
        self.server.announce_topology(address, change);
    }

    /// Refuses new connections and requests. `serve` returns once the requests in flight are answered.
    pub fn stop(&self) {
        self.server.stop();
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.server.connections()
    }

    /// The number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.server.in_flight()
    }
}
