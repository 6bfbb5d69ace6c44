//! Holds back the messages of peers that have a newer epoch, until this node has that epoch too.
//!
//! Safety rests on it: a peer may have collected garbage without a node that this one still counts.

use protocol::{Epoch, invariant, paranoid};
use std::collections::VecDeque;

/// The most encoded bytes that are held. Further messages are dropped, like lost packets.
const BYTES_MAX: usize = 32 << 20;

/// Each message counts as at least this many bytes. A small one takes far more memory once it is decoded, and the state
/// machines get all held messages in one turn.
const MESSAGE_BYTES_MIN: usize = 2 << 10;

/// The held messages, in arrival order.
#[derive(Debug)]
pub struct Gate<T> {
    epoch: Epoch,
    held: VecDeque<(Epoch, usize, T)>,
    bytes: usize,
}

impl<T> Gate<T> {
    /// The gate of a node that has `epoch`.
    pub fn new(epoch: Epoch) -> Self {
        Self { epoch, held: VecDeque::new(), bytes: 0 }
    }

    /// Returns `item`, which has `count` messages of `bytes` in all and was sent in `epoch`, unless it must wait.
    pub fn pass(&mut self, epoch: Epoch, count: usize, bytes: usize, item: T) -> Option<T> {
        self.hold(epoch, bytes.max(count.saturating_mul(MESSAGE_BYTES_MIN)), item)
    }

    fn hold(&mut self, epoch: Epoch, bytes: usize, item: T) -> Option<T> {
        if epoch <= self.epoch {
            return Some(item);
        }
        if self.bytes + bytes <= BYTES_MAX {
            self.bytes += bytes;
            self.held.push_back((epoch, bytes, item));
        }
        None
    }

    /// Call it once all state machines have `epoch`. Returns the items that no longer wait.
    pub fn open(&mut self, epoch: Epoch) -> Vec<T> {
        invariant!(epoch >= self.epoch, "a node's epoch never falls: {epoch:?} after {:?}", self.epoch);
        paranoid!(
            self.bytes == self.held.iter().map(|(_, bytes, _)| bytes).sum::<usize>(),
            "the gate accounts for exactly the messages that it holds"
        );
        self.epoch = epoch;
        self.bytes = 0;
        let held = std::mem::take(&mut self.held);
        held.into_iter().filter_map(|(epoch, bytes, item)| self.hold(epoch, bytes, item)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_wait_for_their_epoch_in_order_and_within_the_limit() {
        let mut gate = Gate::new(Epoch(2));
        let passed = [(2, 1, 'a'), (4, 1, 'b'), (3, 1, 'c'), (3, BYTES_MAX, 'd'), (3, 1, 'e')];
        assert_eq!(
            passed.map(|(epoch, bytes, item)| gate.pass(Epoch(epoch), 1, bytes, item)),
            [Some('a'), None, None, None, None]
        );
        assert_eq!(gate.open(Epoch(3)), ['c', 'e']);
        assert_eq!(gate.open(Epoch(5)), ['b']);
    }

    #[test]
    fn small_messages_are_limited_by_their_number() {
        let mut gate = Gate::new(Epoch(1));
        for frame in 0..1000 {
            gate.pass(Epoch(2), 1024, 30_000, frame);
        }
        assert_eq!(gate.open(Epoch(2)), Vec::from_iter(0..16));
    }
}
