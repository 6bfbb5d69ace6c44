//! Passes messages between the links and the workers' queues. A node that waits for one that is dropped is told so.

use super::QuorumService;
use auth::keygen::to_hex;
use protocol::{Epoch, NodeId, NodeSet};
use quorum::message::{Cause, Message, PREFIX, Waiter};
use tracing::warn;
use transport::SendError;

/// The buffer of a larger message is freed once that is sent.
const BUFFER_KEPT_MAX: usize = 1 << 20;

impl QuorumService {
    /// Queues `message` on the links. `buffer` only saves allocations.
    pub(super) fn send(&self, to: &NodeSet, message: &Message, buffer: &mut Vec<u8>) {
        buffer.clear();
        message.encode(buffer);
        let forwarded = match message {
            Message::Write { write, .. } if to.len() > 1 && write.is_from_client() => self.links.forward(to, buffer),
            _ => NodeSet::new(),
        };
        for peer in to.iter().filter(|peer| !forwarded.contains(*peer)) {
            let cause = match self.links.with(peer, |link| link.send_or_hold(buffer)) {
                Some(Err(SendError::Full)) => Cause::Crowded,
                Some(Err(SendError::TooLong { len, max })) => {
                    self.log_oversized(message, len, max);
                    Cause::TooLarge
                }
                // Without a link the peer is no longer a member, or this node is stopping.
                Some(Ok(()) | Err(SendError::Closed)) | None => continue,
            };
            // The link has logged it.
            self.inboxes.count_dropped();
            match message.waiter() {
                Some(Waiter::Sender(id)) => self.tell_self(peer, Message::Dropped { id, cause }),
                Some(Waiter::Receiver(id)) => self.tell_peer(peer, &Message::Dropped { id, cause }),
                None => {}
            }
        }
        if buffer.capacity() > BUFFER_KEPT_MAX {
            *buffer = Vec::new();
        }
    }

    /// Takes a message that a peer has sent in `epoch`, if it is of this service's kind.
    pub(crate) fn takes(&self, from: NodeId, epoch: Epoch, bytes: &[u8]) -> bool {
        if bytes.first() != PREFIX.first() {
            return false;
        }
        let Some(message) = Message::decode(bytes) else {
            self.note_dropped(from, "it is malformed");
            return true;
        };
        let waiter = message.waiter();
        if !self.inboxes.deliver(from, epoch, message, bytes.len()) {
            self.note_dropped(from, "too many are waiting for a worker");
            let cause = Cause::Crowded;
            match waiter {
                Some(Waiter::Sender(id)) => self.tell_peer(from, &Message::Dropped { id, cause }),
                Some(Waiter::Receiver(id)) => self.tell_self(from, Message::Dropped { id, cause }),
                None => {}
            }
        }
        true
    }

    /// Counts a peer's message that this node does not handle.
    pub(super) fn note_dropped(&self, from: NodeId, why: &str) {
        self.inboxes.count_dropped();
        let count = self.unhandled.get() + 1;
        self.unhandled.set(count);
        // Log only at powers of two, so that one peer cannot flood the log.
        if count.is_power_of_two() {
            warn!(peer = from.0, count, "dropped a message of node {} about a quorum or hardened table: {why}", from.0);
        }
    }

    /// Names the row, because the peer that lacks it cannot.
    fn log_oversized(&self, message: &Message, bytes: usize, max: usize) {
        let Some(key) = message.largest_partition() else { return };
        let count = self.oversized.get() + 1;
        self.oversized.set(count);
        if count.is_power_of_two() {
            warn!(
                table = key.table.0,
                "cannot send {bytes} bytes in a message of at most {max}; delete or shrink the largest row of the \
                 partition with the token {} and the key 0x{:.200}",
                key.routing.token.0,
                to_hex(&key.partition)
            );
        }
    }

    fn tell_self(&self, peer: NodeId, notice: Message) {
        // The queues keep space for notices. If that is used up too, the request times out.
        self.inboxes.deliver(peer, Epoch(0), notice, 0);
    }

    fn tell_peer(&self, peer: NodeId, notice: &Message) {
        let mut bytes = Vec::new();
        notice.encode(&mut bytes);
        // If the link has no space for these few bytes, the request times out.
        self.links.with(peer, |link| link.send_or_hold(&bytes).is_ok());
    }
}
