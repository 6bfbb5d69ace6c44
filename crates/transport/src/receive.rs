use crate::endpoint::Endpoint;
use crate::registry::Registry;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use auth::{Payload, Refused};
use tls::Stream;
use tokio::io::AsyncReadExt;
use tracing::{info, warn};

use crate::compression;
use crate::counters::InboundCounters;
use crate::handshake::Accepted;
use crate::listener::{Inbound, Port};
use crate::pieces::{self, Assembly};
use crate::registry::{Arrival, Registration};
use crate::{Batch, BatchError, CutError, FrameDecoder, FrameStatus};

/// A connection delivers this many bytes, and the rest of a frame, before it waits for [`Inbound::processed`].
const WINDOW_BYTES: usize = 2 << 20;

/// After a key was replaced, the peer has this long to finish its frames and to reconnect.
const OLD_KEY_GRACE: Duration = Duration::from_secs(10);

/// Why an authenticated connection ended.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("closed by the peer")]
    Closed,
    #[error("closed by the peer in the middle of a frame")]
    CutOff,
    #[error("the peer opened a newer connection")]
    Replaced,
    #[error("{0}")]
    Io(io::Error),
    #[error("{0}")]
    Cut(CutError),
    #[error("frame refused: {0}")]
    Refused(Refused),
    #[error("{0}")]
    Batch(BatchError),
    #[error("node {0} is no longer a member")]
    Unknown(u32),
    #[error("the peer's build is too old for the cluster version; upgrade it")]
    Outdated,
    #[error("it was authenticated with a key that has been replaced")]
    OldKey,
}

/// An authenticated inbound connection. It can be served on any thread, and ends when its listener is dropped.
pub struct Incoming {
    endpoint: Arc<Endpoint>,
    counters: Arc<InboundCounters>,
    registry: Weak<Registry>,
    registration: Registration,
    stream: Stream,
    accepted: Accepted,
    address: SocketAddr,
}

impl Incoming {
    /// Registers the connection, which replaces the peer's previous one.
    pub(crate) fn new<I>(port: &Port<I>, stream: Stream, accepted: Accepted, address: SocketAddr) -> Self {
        let peer = accepted.peer;
        let (registration, arrival) = port.registry.enter(peer);
        let node = peer.node;
        if arrival == Arrival::Duplicate {
            warn!(node, %address, "two processes are connecting alternately as node {node}; stop one of them");
        } else {
            info!(node, %address, replaced = (arrival == Arrival::Replaced), "node {node} connected");
        }
        let endpoint = Arc::clone(&port.endpoint);
        let registry = Arc::downgrade(&port.registry);
        Self { endpoint, counters: port.counters.peer(node), registry, registration, stream, accepted, address }
    }

    /// The id of the node at the other end.
    pub const fn peer(&self) -> u32 {
        self.accepted.peer.node
    }

    /// Reads frames until the connection ends, on another thread than the listener's.
    pub async fn serve_here(mut self, inbound: &impl Inbound) {
        if let Err(error) = self.stream.move_here() {
            warn!(%error, "the connection of node {} is still polled by the listener's thread", self.peer());
        }
        self.serve(inbound).await;
    }

    /// An invalid frame closes the connection, because the rest of the stream cannot be trusted. The peer then reconnects
    /// with a new key.
    pub(crate) async fn serve(self, inbound: &impl Inbound) {
        let Self { endpoint, counters, registry, mut registration, stream, accepted, address } = self;
        let peer = accepted.peer;
        let node = accepted.peer.node;
        let end = read_frames((&endpoint, inbound), &counters, stream, accepted, &mut registration).await;
        let Some(registry) = registry.upgrade() else { return };
        registry.leave(&registration);
        if !matches!(end, End::Replaced) {
            inbound.on_closed(peer);
        }
        match end {
            End::Closed | End::Replaced => info!(node, %address, "connection of node {node} ended: {end}"),
            _ => warn!(node, %address, "connection of node {node} ended: {end}"),
        }
    }
}

async fn read_frames(
    (endpoint, inbound): (&Endpoint, &impl Inbound),
    counters: &InboundCounters,
    mut stream: Stream,
    mut accepted: Accepted,
    registration: &mut Registration,
) -> End {
    counters.connections.add(1);
    let mut cutter = FrameDecoder::new(endpoint.settings.received_max());
    let mut assembly = Assembly::default();
    let mut delivered = 0;
    let mut checked_revision = 0;
    loop {
        let read = tokio::select! {
            biased;
            _ = &mut registration.replaced => {
                counters.replaced.add(1);
                return End::Replaced;
            }
            read = stream.read(cutter.space()) => read,
        };
        match read {
            Ok(0) if cutter.is_empty() => return End::Closed,
            Ok(0) => return End::CutOff,
            Ok(count) => cutter.filled(count),
            Err(error) => return End::Io(error),
        }
        let revision = endpoint.revision();
        if revision != checked_revision {
            if endpoint.ring().key_numbers(accepted.peer.node) == accepted.key_numbers {
                checked_revision = revision;
            } else if endpoint.since_revision() > OLD_KEY_GRACE {
                return End::OldKey;
            }
        }
        if !endpoint.ring().is_peer(accepted.peer.node) {
            return End::Unknown(accepted.peer.node);
        }
        accepted.opener.set_epoch_floor(endpoint.epoch_floor());
        let active = endpoint.versions().active;
        match take_frames(inbound, counters, &mut cutter, &mut assembly, &mut accepted, active) {
            Ok(bytes) => delivered += bytes,
            Err(end) => return end,
        }
        if delivered >= WINDOW_BYTES {
            // Compacting the buffer frees the memory of a large frame before the wait.
            cutter.space();
            inbound.processed(delivered).await;
            delivered = 0;
        }
    }
}

/// Verifies and delivers every complete frame in the buffer, and returns their size. `active` is this node's cluster version.
fn take_frames(
    inbound: &impl Inbound,
    counters: &InboundCounters,
    cutter: &mut FrameDecoder,
    assembly: &mut Assembly,
    accepted: &mut Accepted,
    active: u8,
) -> Result<usize, End> {
    let uncuttable = |error| {
        counters.uncuttable.add(1);
        End::Cut(error)
    };
    let malformed = |error| {
        counters.malformed.add(1);
        End::Batch(error)
    };
    let mut bytes = 0;
    while let Some(frame) = cutter.next_frame().map_err(uncuttable)? {
        bytes += frame.len();
        let payload = accepted.opener.open(frame).map_err(|refused| {
            counters.count_refused(&refused);
            End::Refused(refused)
        })?;
        let mut status = FrameStatus::default();
        let payload = payload.try_map(|payload| take_status(payload, &mut status)).map_err(malformed)?;
        let is_piece = pieces::is_piece(payload.get());
        let mut whole = (Vec::new(), 0);
        if compression::is_compressed(payload.get()) {
            whole = compression::expand(payload.get().bytes).map_err(malformed)?;
            bytes += whole.0.len();
        } else if is_piece && let Some(message) = assembly.add(payload.get().bytes).map_err(malformed)? {
            whole = (message, 1);
        }
        let assembled = Payload { bytes: &whole.0, count: whole.1 };
        let batch = payload.try_map(|own| Batch::parse(if is_piece { assembled } else { own })).map_err(malformed)?;
        if status.versions.supported < active {
            return Err(End::Outdated);
        }
        inbound.on_frame(accepted.peer, status);
        if is_piece || !batch.get().is_empty() {
            counters.frames.add(1);
            counters.bytes.add(frame.len() as u64);
        }
        if !batch.get().is_empty() {
            counters.messages.add(batch.get().len() as u64);
            inbound.deliver(batch.from(), batch);
        }
    }
    Ok(bytes)
}

/// Moves the sender's status from the payload to `status`.
fn take_status<'a>(payload: Payload<'a>, status: &mut FrameStatus) -> Result<Payload<'a>, BatchError> {
    let (bytes, trailer) = payload.bytes.split_last_chunk().ok_or(BatchError::NoStatus)?;
    *status = FrameStatus::decode(trailer);
    Ok(Payload { bytes, ..payload })
}
