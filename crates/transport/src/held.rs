//! The messages of a link that its ordinary queue cannot take, because that is full or they are too large for a frame.

use std::collections::VecDeque;

use auth::frame::{HEADER_LEN, MAC_LEN};

use crate::batch::PREFIX;
use crate::queue::Taken;
use crate::{FrameStatus, pieces};

/// Further messages are refused while this many bytes are held. The last one that is accepted may have any size.
pub(crate) const HELD_MAX: usize = 64 << 20;

/// What a message counts for besides its bytes.
const MESSAGE_COST: usize = 64;

#[derive(Debug)]
struct Message {
    bytes: Vec<u8>,
    /// Present if it is large.
    hash: Option<u64>,
    /// For a message that travels in pieces, how many of its bytes have been taken.
    taken: Option<usize>,
}

/// The messages, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Held {
    messages: VecDeque<Message>,
    /// The hashes of the large ones, in the same order.
    hashes: VecDeque<u64>,
    bytes: usize,
}

impl Held {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.bytes >= HELD_MAX
    }

    pub(crate) fn has(&self, hash: u64) -> bool {
        self.hashes.contains(&hash)
    }

    pub(crate) fn push(&mut self, message: &[u8], hash: Option<u64>, is_split: bool) {
        self.bytes += MESSAGE_COST + message.len();
        self.hashes.extend(hash);
        self.messages.push_back(Message { bytes: message.to_vec(), hash, taken: is_split.then_some(0) });
    }

    /// The next frame: one piece, one whole message, or several that have at most `payload_max` bytes together. The
    /// hashes of the messages that end in it are added to `ended`.
    pub(crate) fn take(&mut self, payload_max: usize, ended: &mut Vec<u64>) -> Option<Taken> {
        let first = self.messages.front_mut()?;
        let payload = if first.taken.is_some() { payload_max } else { PREFIX + first.bytes.len() };
        let mut frame = Vec::with_capacity(HEADER_LEN + payload + FrameStatus::LEN + MAC_LEN);
        frame.resize(HEADER_LEN, 0);
        if let Some(start) = first.taken {
            let end = first.bytes.len().min(start + payload_max.saturating_sub(pieces::HEAD).max(1));
            pieces::put(&mut frame, &first.bytes, start..end);
            first.taken = Some(end);
            let is_last = end == first.bytes.len();
            if is_last {
                self.pop(ended);
            }
            return Some(Taken { frame, count: 0, ended: u32::from(is_last) });
        }
        let mut count = 0;
        while let Some(next) = self.messages.front()
            && next.taken.is_none()
            && (count == 0 || frame.len() - HEADER_LEN + PREFIX + next.bytes.len() <= payload_max)
        {
            let length = u32::try_from(next.bytes.len()).expect("a message that is sent whole fits a frame");
            frame.extend_from_slice(&length.to_be_bytes());
            frame.extend_from_slice(&next.bytes);
            self.pop(ended);
            count += 1;
        }
        Some(Taken { frame, count, ended: count })
    }

    fn pop(&mut self, ended: &mut Vec<u64>) {
        let message = self.messages.pop_front().expect("only a message that is held can end");
        self.bytes -= MESSAGE_COST + message.bytes.len();
        if message.hash.is_some() {
            ended.extend(self.hashes.pop_front());
        }
    }
}
