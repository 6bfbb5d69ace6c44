use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use auth::{Party, Verified};
use tls::Stream;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use crate::handshake::{Accepted, accept};
use crate::receive::Incoming;
use crate::registry::Registry;
use crate::socket::prepare;
use crate::{Batch, Candidate, Endpoint, Error, FrameStatus, HandshakeFailure, ListenerCounters, Refusal};

/// Delay after `accept` fails, which usually means that the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The handler of inbound peer connections.
pub trait Inbound {
    /// Receives the messages of one frame from node `from`. It runs in the connection's task and must not block.
    fn deliver(&self, from: u32, batch: Verified<Batch<'_>>);

    /// Resolves once the messages delivered so far are processed. A connection waits for that after every few megabytes,
    /// which are the `bytes`, so a backlog stays in the sender's queue, which is bounded.
    fn processed(&self, _bytes: usize) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    /// Admits or refuses an authenticated peer. The default admits every peer.
    ///
    /// Anything recorded about the peer must be durable before this returns, because an admitted peer may vote.
    fn admit(&self, _candidate: Candidate) -> impl Future<Output = Result<(), Refusal>> {
        std::future::ready(Ok(()))
    }

    /// May pass an admitted connection to another thread, for [`Incoming::serve_here`]. Returns it otherwise.
    fn hand_over(&self, connection: Incoming) -> Option<Incoming> {
        Some(connection)
    }

    /// Called for every frame, including heartbeats, before its messages are delivered.
    fn on_frame(&self, _from: Party, _status: FrameStatus) {}

    /// Called when a peer's connection ends without being replaced by a newer one.
    fn on_closed(&self, _from: Party) {}
}

/// The peer port of a node.
#[derive(Debug)]
pub struct Listener {
    endpoint: Arc<Endpoint>,
    socket: TcpListener,
    counters: Arc<ListenerCounters>,
}

/// State shared by the tasks of all inbound connections.
pub(crate) struct Port<I> {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) counters: Arc<ListenerCounters>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) inbound: I,
}

impl Listener {
    /// Binds `address`, given as `host:port`. Fails if it cannot be resolved or is in use.
    pub async fn bind(endpoint: Arc<Endpoint>, address: &str) -> Result<Self, Error> {
        let bound = TcpListener::bind(address).await;
        let socket = bound.map_err(|source| Error::Bind { address: address.to_owned(), source })?;
        let counters = Arc::default();
        Ok(Self { endpoint, socket, counters })
    }

    /// The bound address, with the assigned port if port 0 was requested.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    pub fn counters(&self) -> Arc<ListenerCounters> {
        Arc::clone(&self.counters)
    }

    /// Serves connections until the future is dropped, which closes the port and all connections. Panics outside a
    /// `LocalSet` or actix arbiter, because it spawns local tasks.
    pub async fn run<I: Inbound + 'static>(self, inbound: I) {
        let Self { endpoint, socket, counters } = self;
        let unauthenticated = Arc::new(Semaphore::new(endpoint.settings.unauthenticated_max));
        let port = Rc::new(Port { endpoint, counters, registry: Arc::default(), inbound });
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                Some(ended) = connections.join_next() => {
                    propagate_panic(ended);
                    continue;
                }
            };
            match accepted {
                Ok((stream, address)) => {
                    port.counters.accepted.add(1);
                    let Ok(permit) = Arc::clone(&unauthenticated).try_acquire_owned() else {
                        port.counters.turned_away.add(1);
                        debug!(%address, "connection refused: [peer_port] unauthenticated_max reached");
                        continue;
                    };
                    let port = Rc::clone(&port);
                    connections.spawn_local(async move { serve(&port, stream, address, permit).await });
                }
                Err(error) => {
                    warn!(%error, "peer port cannot accept connections");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// Propagates a panic from a connection task, so that a bug is not mistaken for a closed connection.
fn propagate_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}

/// Runs the TLS handshake, if any, and then the peer handshake. Each has its own timeout.
async fn handshake<I: Inbound>(port: &Port<I>, socket: TcpStream) -> Result<(Stream, Accepted), HandshakeFailure> {
    let settings = &port.endpoint.settings;
    let limit = settings.handshake_timeout;
    prepare(&socket).map_err(HandshakeFailure::Io)?;
    let mut stream = match &settings.tls {
        Some(tls) => match tls.accept(socket, limit).await? {
            Some(stream) if tls.allows(&stream) => stream,
            Some(_) => return Err(HandshakeFailure::TlsRequired),
            None => return Err(HandshakeFailure::Closed),
        },
        None => Stream::plain(socket),
    };
    let admit = async |candidate| port.inbound.admit(candidate).await;
    let accepted = timeout(limit, accept(&mut stream, &port.endpoint, admit)).await;
    Ok((stream, accepted.unwrap_or(Err(HandshakeFailure::Timeout(limit)))?))
}

/// Serves one connection. `permit` counts against `unauthenticated_max` until the handshake ends.
async fn serve<I: Inbound>(port: &Port<I>, socket: TcpStream, address: SocketAddr, permit: OwnedSemaphorePermit) {
    let handshake = handshake(port, socket).await;
    drop(permit);
    match handshake {
        Ok((stream, accepted)) => {
            if let Some(connection) = port.inbound.hand_over(Incoming::new(port, stream, accepted, address)) {
                connection.serve(&port.inbound).await;
            }
        }
        Err(HandshakeFailure::Directory) => {}
        Err(failure) => {
            let count = port.counters.handshake_failures.count(&failure);
            let cause = failure.cause();
            // Warn at exponentially growing intervals, so that unauthenticated connections cannot flood the log.
            if count.is_power_of_two() {
                warn!(%address, cause, count, "connection from {address} refused: {failure}");
            } else {
                debug!(%address, cause, count, "connection from {address} refused: {failure}");
            }
        }
    }
}
