//! A message that is too large for a frame travels in pieces.
//!
//! ```text
//! piece   length of the message u32 | offset u32 | bytes        the payload of a frame that announces no message
//! ```
//!
//! Other frames may come between two pieces, but a connection carries the pieces of one message at a time.

use auth::Payload;

use crate::BatchError;
use crate::batch::PREFIX;

/// The longest message that is sent in pieces: a row of 256 MiB, and the rest of its page.
pub const MESSAGE_MAX: usize = 260 << 20;

/// The size of the fields before the bytes of a piece.
pub(crate) const HEAD: usize = 8;

/// Appends the piece that has these `bytes` of `message`.
pub(crate) fn put(out: &mut Vec<u8>, message: &[u8], bytes: std::ops::Range<usize>) {
    for field in [message.len(), bytes.start] {
        out.extend_from_slice(&u32::try_from(field).expect("a message is far below 4 GiB").to_be_bytes());
    }
    out.extend_from_slice(&message[bytes]);
}

/// Whether a frame has a piece. A heartbeat also announces no message, but is empty.
pub(crate) const fn is_piece(payload: &Payload<'_>) -> bool {
    payload.count == 0 && !payload.bytes.is_empty()
}

/// The message that a connection is receiving in pieces. It grows only as they arrive.
#[derive(Debug, Default)]
pub(crate) struct Assembly {
    /// The length prefix of the message and its bytes so far; empty between two messages.
    payload: Vec<u8>,
}

impl Assembly {
    /// After the last piece, returns the payload of a frame with only that message.
    pub(crate) fn add(&mut self, piece: &[u8]) -> Result<Option<Vec<u8>>, BatchError> {
        let (prefix, rest) = piece.split_first_chunk::<PREFIX>().ok_or(BatchError::StrayPiece)?;
        let (offset, bytes) = rest.split_first_chunk().ok_or(BatchError::StrayPiece)?;
        let length = u32::from_be_bytes(*prefix) as usize;
        let offset = u32::from_be_bytes(*offset) as usize;
        if self.payload.is_empty() {
            self.payload.extend_from_slice(prefix);
        }
        let is_next = self.payload.starts_with(prefix) && offset == self.payload.len() - PREFIX;
        if !is_next || length > MESSAGE_MAX || offset + bytes.len() > length {
            return Err(BatchError::StrayPiece);
        }
        self.payload.extend_from_slice(bytes);
        Ok((offset + bytes.len() == length).then(|| std::mem::take(&mut self.payload)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(message: &[u8], bytes: std::ops::Range<usize>) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, message, bytes);
        out
    }

    #[test]
    fn a_piece_is_pinned() {
        assert_eq!(piece(b"hello", 2..4), b"\0\0\0\x05\0\0\0\x02ll");
    }

    #[test]
    fn pieces_in_order_make_one_message_after_another() {
        let mut assembly = Assembly::default();
        for _ in 0..2 {
            assert_eq!(assembly.add(&piece(b"hello", 0..2)), Ok(None));
            assert_eq!(assembly.add(&piece(b"hello", 2..5)), Ok(Some(b"\0\0\0\x05hello".to_vec())));
        }
    }

    #[test]
    fn a_piece_that_does_not_continue_the_message_is_refused() {
        let too_long = [piece(b"hello", 2..5), vec![0]].concat();
        for stray in [piece(b"hello", 3..5), piece(b"hello", 0..2), piece(b"hello!", 2..5), too_long, vec![0; 7]] {
            let mut assembly = Assembly::default();
            assembly.add(&piece(b"hello", 0..2)).unwrap();
            assert_eq!(assembly.add(&stray), Err(BatchError::StrayPiece), "{stray:?}");
        }
        let beyond_the_limit = [&(MESSAGE_MAX as u32 + 1).to_be_bytes()[..], &[0; 5]].concat();
        assert_eq!(Assembly::default().add(&beyond_the_limit), Err(BatchError::StrayPiece));
    }
}
