use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use auth::Sealer;
use auth::frame::HEADER_LEN;
use tls::{HandshakeError, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::backoff::Backoff;
use crate::compression;
use crate::handshake::{Dialled, dial};
use crate::link::Shared;
use crate::queue::Taken;
use crate::socket::{self, prepare, timed_out};
use crate::{Endpoint, HandshakeFailure, successors};

/// Keeps one link connected and writes its queue. Spawn [`LinkTask::run`] once.
#[derive(Debug)]
pub struct LinkTask {
    endpoint: Arc<Endpoint>,
    peer: u32,
    address: String,
    shared: Arc<Shared>,
}

/// Why a link is down.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("cannot connect: {0}")]
    Unreachable(io::Error),
    #[error("{0}")]
    Handshake(HandshakeFailure),
    #[error("connection lost: {0}")]
    Lost(io::Error),
    #[error("cannot seal a frame: {0}")]
    Seal(auth::Error),
}

/// How a connection has ended without a failure.
enum End {
    Closed,
    /// A key was replaced. The link keeps its queue and counts as up while it reconnects.
    NewKey,
}

impl LinkTask {
    pub(crate) const fn new(endpoint: Arc<Endpoint>, peer: u32, address: String, shared: Arc<Shared>) -> Self {
        Self { endpoint, peer, address, shared }
    }

    /// Connects, writes, reconnects; returns once the [`crate::Link`] is closed and, if connected, its queue is written.
    pub async fn run(self) {
        let settings = &self.endpoint.settings;
        let mut backoff = Backoff::new(settings.backoff.clone());
        loop {
            let revision = self.endpoint.revision();
            let connected = tokio::select! {
                biased;
                () = self.shared.stop.notified() => break,
                connected = self.connect() => connected,
            };
            let outcome = match connected {
                Ok((stream, dialled)) => {
                    let since = Instant::now();
                    let outcome = self.stay_connected(stream, dialled, revision).await;
                    // Keep backing off from a peer that completes the handshake and then disconnects.
                    if since.elapsed() >= *settings.backoff.end() {
                        backoff.reset();
                    }
                    outcome
                }
                Err(failure) => Err(failure),
            };
            let failure = match outcome {
                Ok(End::Closed) => break,
                Ok(End::NewKey) => continue,
                Err(failure) => failure,
            };
            self.report(&failure);
            let pause = backoff.pause(u32::from_be_bytes(self.endpoint.random()));
            tokio::select! {
                biased;
                () = self.shared.stop.notified() => break,
                () = self.shared.dial.notified() => {}
                () = sleep(pause) => {}
            }
        }
        self.drop_queue();
    }

    async fn connect(&self) -> Result<(Stream, Dialled), Failure> {
        if !self.endpoint.ring.successors().is_empty() {
            successors::offer(&mut self.open_stream().await?, &self.endpoint).await;
        }
        let mut stream = self.open_stream().await?;
        let limit = self.endpoint.settings.handshake_timeout;
        let dialled = timeout(limit, dial(&mut stream, &self.endpoint, self.peer)).await;
        let dialled = dialled.unwrap_or(Err(HandshakeFailure::Timeout(limit)));
        Ok((stream, dialled.map_err(|failure| self.count_failure(failure))?))
    }

    /// Connects with TLS if it is turned on. If TLS is optional and the peer closes the connection, as a peer without TLS
    /// does, connects again without it. A certificate error never causes that fallback.
    pub(crate) async fn open_stream(&self) -> Result<Stream, Failure> {
        let socket = self.open_socket().await?;
        let Some(tls) = &self.endpoint.settings.tls else { return Ok(Stream::plain(socket)) };
        let limit = self.endpoint.settings.handshake_timeout;
        let connected = timeout(limit, tls.connector().connect(socket, &self.address)).await;
        match connected.unwrap_or(Err(HandshakeError::Timeout(limit))) {
            Err(HandshakeError::Closed) if !tls.is_required() => self.open_socket().await.map(Stream::plain),
            connected => connected.map_err(|error| self.count_failure(error.into())),
        }
    }

    async fn open_socket(&self) -> Result<TcpStream, Failure> {
        let settings = &self.endpoint.settings;
        let stream = socket::connect(&self.address, settings.connect_timeout).await.map_err(|error| {
            self.shared.counters.unreachable.add(1);
            Failure::Unreachable(error)
        })?;
        prepare(&stream).map_err(Failure::Unreachable)?;
        #[cfg(target_os = "linux")]
        socket::limit_retransmission(&stream, settings.write_timeout).map_err(Failure::Unreachable)?;
        Ok(stream)
    }

    fn count_failure(&self, failure: HandshakeFailure) -> Failure {
        self.shared.counters.handshake_failures.count(&failure);
        Failure::Handshake(failure)
    }

    /// Writes queued messages and heartbeats until the connection ends. The peer has the identities of `revision`.
    async fn stay_connected(&self, mut stream: Stream, dialled: Dialled, mut revision: u64) -> Result<End, Failure> {
        let Dialled { mut sealer, key_numbers, admitted_by, peer, wire } = dialled;
        self.shared.counters.connects.add(1);
        self.shared.set_up(peer.incarnation, admitted_by);
        info!(peer = self.peer, address = self.address, wire, tls = stream.is_tls(), "link up");
        if self.endpoint.settings.tls.is_some() && !stream.is_tls() {
            warn!("the link to node {} is not encrypted, because that node did not accept TLS", self.peer);
        }
        let period = self.endpoint.settings.heartbeat;
        let mut heartbeat = std::pin::pin!(sleep(period));
        loop {
            let closing = tokio::select! {
                biased;
                () = self.shared.wake.notified() => false,
                lost = end_of(&mut stream) => return Err(Failure::Lost(lost)),
                () = self.shared.stop.notified() => true,
                () = &mut heartbeat => {
                    if self.shared.is_superseded() {
                        return Err(Failure::Lost(io::Error::other("the peer has restarted")));
                    }
                    heartbeat.as_mut().reset(Instant::now() + period);
                    self.write_frame(&mut stream, &mut sealer, &mut vec![0; HEADER_LEN], 0).await?;
                    false
                }
            };
            while let Some(taken) = self.shared.queue.take() {
                self.write(&mut stream, &mut sealer, taken).await?;
            }
            if closing {
                // All frames are written, and dropping the socket closes it even if shutdown fails.
                let _ = timeout(self.endpoint.settings.write_timeout, stream.shutdown()).await;
                return Ok(End::Closed);
            }
            if revision == self.endpoint.revision() {
                continue;
            }
            revision = self.endpoint.revision();
            if self.endpoint.ring.key_numbers(self.peer) != key_numbers {
                // The peer closes its side once it has read all frames. A new connection would make it drop the rest.
                let drained = async {
                    let _ = stream.shutdown().await;
                    end_of(&mut stream).await
                };
                let _ = timeout(self.endpoint.settings.handshake_timeout, drained).await;
                return Ok(End::NewKey);
            }
            if let Ok(mut second) = self.open_stream().await {
                successors::offer(&mut second, &self.endpoint).await;
            }
        }
    }

    /// Appends this node's status to `frame`, which holds `count` messages, then seals and writes it.
    async fn write_frame(
        &self,
        stream: &mut Stream,
        sealer: &mut Sealer,
        frame: &mut Vec<u8>,
        count: u32,
    ) -> Result<(), Failure> {
        frame.extend_from_slice(&self.endpoint.status().encode());
        sealer.set_epoch(self.endpoint.epoch());
        sealer.seal_in_place(frame, count).map_err(Failure::Seal)?;
        let limit = self.endpoint.settings.write_timeout;
        let written = timeout(limit, tls::send(stream, frame)).await;
        written.unwrap_or_else(|_| Err(timed_out("writing", limit))).map_err(Failure::Lost)
    }

    async fn write(&self, stream: &mut Stream, sealer: &mut Sealer, taken: Taken) -> Result<(), Failure> {
        let Taken { mut frame, count, ended } = taken;
        let payload = frame.len() - HEADER_LEN;
        let may_compress = self.shared.is_distant.load(Ordering::Relaxed);
        let mut compressed = if may_compress { compression::compress(&frame, count) } else { None };
        let (sent, count) = compressed.as_mut().map_or((&mut frame, count), |compressed| (compressed, 0));
        let written = self.write_frame(stream, sealer, sent, count).await;
        let counters = &self.shared.counters;
        match &written {
            Ok(()) => {
                counters.frames.add(1);
                counters.bytes.add(sent.len() as u64);
                counters.messages.add(u64::from(ended));
            }
            Err(_) => self.count_dropped(ended, payload),
        }
        self.shared.queue.written(frame);
        written
    }

    fn report(&self, failure: &Failure) {
        if matches!(failure, Failure::Lost(_) | Failure::Seal(_)) {
            self.shared.counters.losses.add(1);
        }
        self.shared.set_refusal(match failure {
            Failure::Handshake(HandshakeFailure::RefusedByPeer(refusal)) => Some(refusal),
            _ => None,
        });
        let dropped = self.drop_queue();
        let peer = self.peer;
        let address = &self.address;
        if self.shared.set_down(failure.to_string()) {
            warn!(peer, address, dropped, "no link to node {peer} at {address}: {failure}");
        } else {
            debug!(peer, address, dropped, "still no link to node {peer} at {address}: {failure}");
        }
    }

    /// Drops the queued messages, which would be stale after a reconnect. Returns their number.
    fn drop_queue(&self) -> u32 {
        let mut dropped = 0;
        while let Some(Taken { frame, ended, .. }) = self.shared.queue.take() {
            self.count_dropped(ended, frame.len() - HEADER_LEN);
            self.shared.queue.written(frame);
            dropped += ended;
        }
        dropped
    }

    fn count_dropped(&self, count: u32, payload: usize) {
        self.shared.counters.dropped_messages.add(u64::from(count));
        self.shared.counters.dropped_bytes.add(payload as u64);
    }
}

/// Waits until the peer closes the connection. A peer sends no data on it after the handshake.
async fn end_of(stream: &mut Stream) -> io::Error {
    match stream.read(&mut [0; 1]).await {
        Ok(0) => io::Error::new(io::ErrorKind::UnexpectedEof, "closed by the peer"),
        Ok(_) => io::Error::new(io::ErrorKind::InvalidData, "the peer sent data on a send-only connection"),
        Err(error) => error,
    }
}
