//! Compresses the frames to a distant peer.
//!
//! ```text
//! 0xffffffff | message count u32 | size u32 | LZ4 of the messages      the payload of a frame that announces no message
//! ```

use auth::Payload;
use auth::frame::HEADER_LEN;

use crate::BatchError;

/// No [piece](crate::pieces) starts like this, because no message is so long.
const MARK: [u8; 4] = [0xff; 4];

/// A smaller payload gains little, and a larger one would keep the link's worker busy for too long.
const SIZES: std::ops::RangeInclusive<usize> = 128..=4 << 20;

/// The frame that replaces `frame` with its `count` messages, without a header. `None` unless it is smaller.
pub(crate) fn compress(frame: &[u8], count: u32) -> Option<Vec<u8>> {
    let messages = &frame[HEADER_LEN..];
    if count == 0 || !SIZES.contains(&messages.len()) {
        return None;
    }
    let sizes = [count.to_be_bytes(), (messages.len() as u32).to_be_bytes()];
    let compressed = [&[0; HEADER_LEN][..], &MARK, sizes.as_flattened(), &lz4_flex::block::compress(messages)].concat();
    (compressed.len() < frame.len()).then_some(compressed)
}

pub(crate) fn is_compressed(payload: &Payload<'_>) -> bool {
    payload.count == 0 && payload.bytes.starts_with(&MARK)
}

/// The messages of a compressed payload, and their number.
pub(crate) fn expand(payload: &[u8]) -> Result<(Vec<u8>, u32), BatchError> {
    let mut from = protocol::Reader(&payload[MARK.len()..]);
    let count = from.u32().ok_or(BatchError::BadCompression)?;
    let size = from.u32().map(|size| size as usize).filter(|size| SIZES.contains(size));
    let messages = size.and_then(|size| lz4_flex::block::decompress(from.0, size).ok().filter(|of| of.len() == size));
    Ok((messages.ok_or(BatchError::BadCompression)?, count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_compressed_only_if_it_shrinks_and_expands_only_to_its_size() {
        let frame = [vec![0; HEADER_LEN], vec![7; 300]].concat();
        let payload = compress(&frame, 2).unwrap().split_off(HEADER_LEN);
        assert!(payload.starts_with(b"\xff\xff\xff\xff\0\0\0\x02\0\0\x01\x2c") && payload.len() < 40);
        assert_eq!(expand(&payload), Ok((vec![7; 300], 2)));
        for (at, byte) in [(8, 0xff), (11, 0x2b), (11, 0x2d)] {
            let mut damaged = payload.clone();
            damaged[at] = byte;
            assert_eq!(expand(&damaged), Err(BatchError::BadCompression));
        }
        assert_eq!(expand(&payload[..6]), Err(BatchError::BadCompression));
        assert_eq!(compress(&[vec![0; HEADER_LEN], (0..=255).collect()].concat(), 1), None);
    }
}
