//! Splits a byte stream into frames. The magic number and length are checked before a frame's payload is buffered.

use auth::frame::{HEADER_LEN, MAGIC, claimed_len};

/// Initial size of the read buffer, in bytes.
const BUFFER_INITIAL: usize = 128 << 10;
/// The buffer is compacted when fewer bytes than this are free at its end.
const READ_MIN: usize = 16 << 10;

/// The most memory that the buffer keeps beyond what its current frame needs.
const SPARE_MAX: usize = 4 << 20;

/// The read buffer of one connection.
///
/// Read into [`FrameDecoder::space`], call [`FrameDecoder::filled`], then call [`FrameDecoder::next_frame`] until it
/// returns `None`. Memory use is at most one maximum-size frame plus the initial buffer.
#[derive(Debug)]
pub struct FrameDecoder {
    /// Always fully initialised. Bytes `start..end` are received but not yet consumed.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    frame_max: usize,
}

/// A framing error. The connection must be closed, because the start of the next frame is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CutError {
    #[error("received data that is not a peer frame (bad magic number)")]
    BadMagic,
    #[error("frame of {claimed} bytes exceeds [peer_port] frame_max = {max}")]
    TooLong { claimed: u64, max: usize },
}

impl FrameDecoder {
    /// `frame_max` is in bytes and includes the header and MAC.
    pub fn new(frame_max: usize) -> Self {
        Self { buffer: vec![0; BUFFER_INITIAL], start: 0, end: 0, frame_max }
    }

    /// Returns the free part of the buffer, which is never empty.
    pub fn space(&mut self) -> &mut [u8] {
        if self.start == self.end {
            self.start = 0;
            self.end = 0;
            if self.buffer.len() > BUFFER_INITIAL {
                // Release the memory that a large frame needed.
                self.buffer.truncate(BUFFER_INITIAL);
                self.buffer.shrink_to_fit();
            }
        }
        let wanted = self.wanted();
        // Each frame is moved at most once, because `start` is 0 afterwards.
        if self.start > 0 && (self.buffer.len() - self.start < wanted || self.buffer.len() - self.end < READ_MIN) {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
            // Under load the buffer is never empty, and would keep the size of the largest frame.
            let needed = BUFFER_INITIAL.max(wanted).max(self.end);
            if self.buffer.len() > needed + SPARE_MAX {
                self.buffer = self.buffer[..needed].to_vec();
            }
        }
        if self.end == self.buffer.len() {
            // Grow only as bytes arrive, so that a header alone cannot cause a large allocation.
            let grown = (self.buffer.len() * 2).min(wanted).max(self.end + HEADER_LEN);
            self.buffer.reserve_exact(grown - self.end);
            self.buffer.resize(grown, 0);
        }
        &mut self.buffer[self.end..]
    }

    /// Size of the frame at `start`, capped at `frame_max`, or the header size if the header is incomplete.
    fn wanted(&self) -> usize {
        match self.waiting().first_chunk() {
            Some(header) => usize::try_from(claimed_len(header)).unwrap_or(self.frame_max).min(self.frame_max),
            None => HEADER_LEN,
        }
    }

    /// Records that the first `count` bytes of [`FrameDecoder::space`] were filled.
    pub fn filled(&mut self, count: usize) {
        self.end = (self.end + count).min(self.buffer.len());
    }

    /// Returns the next complete frame. Only its magic number and length have been checked.
    pub fn next_frame(&mut self) -> Result<Option<&[u8]>, CutError> {
        let waiting = &self.buffer[self.start..self.end];
        let seen = waiting.len().min(MAGIC.len());
        if waiting[..seen] != MAGIC[..seen] {
            return Err(CutError::BadMagic);
        }
        let Some(header) = waiting.first_chunk::<HEADER_LEN>() else { return Ok(None) };
        let claimed = claimed_len(header);
        let len = match usize::try_from(claimed) {
            Ok(len) if len <= self.frame_max => len,
            _ => return Err(CutError::TooLong { claimed, max: self.frame_max }),
        };
        if waiting.len() < len {
            return Ok(None);
        }
        let start = self.start;
        self.start += len;
        Ok(Some(&self.buffer[start..start + len]))
    }

    fn waiting(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Whether all received bytes have been consumed.
    pub const fn is_empty(&self) -> bool {
        self.start == self.end
    }
}

#[cfg(test)]
mod tests {
    use auth::frame::MAC_LEN;
    use proptest::prelude::*;

    use super::*;

    fn frame(payload: &[u8]) -> Vec<u8> {
        let mut frame = vec![7; HEADER_LEN];
        frame[..4].copy_from_slice(&MAGIC);
        frame[HEADER_LEN - 4..].copy_from_slice(&(payload.len() as u32).to_be_bytes());
        frame.extend_from_slice(payload);
        frame.extend_from_slice(&[8; MAC_LEN]);
        frame
    }

    /// Feeds `stream` in chunks, cycling through `sizes`, and returns the frames and the first error.
    fn cut(stream: &[u8], sizes: &[usize], frame_max: usize) -> (Vec<Vec<u8>>, Option<CutError>) {
        let mut cutter = FrameDecoder::new(frame_max);
        let mut frames = Vec::new();
        let mut rest = stream;
        let mut sizes = sizes.iter().cycle();
        while !rest.is_empty() {
            let space = cutter.space();
            let count = rest.len().min(*sizes.next().unwrap()).min(space.len());
            space[..count].copy_from_slice(&rest[..count]);
            rest = &rest[count..];
            cutter.filled(count);
            loop {
                match cutter.next_frame() {
                    Ok(Some(frame)) => frames.push(frame.to_vec()),
                    Ok(None) => break,
                    Err(error) => return (frames, Some(error)),
                }
            }
        }
        (frames, None)
    }

    #[test]
    fn frame_beyond_the_limit_is_refused_at_its_header() {
        let long = frame(&[0; 100]);
        let max = long.len() - 1;
        let (frames, error) = cut(&long[..HEADER_LEN], &[HEADER_LEN], max);
        assert_eq!(frames.len(), 0);
        assert_eq!(error, Some(CutError::TooLong { claimed: long.len() as u64, max }));
        assert_eq!(cut(&long, &[usize::MAX], long.len()), (vec![long.clone()], None));
    }

    #[test]
    fn header_alone_does_not_grow_the_buffer() {
        let mut promise = frame(&[]);
        promise.truncate(HEADER_LEN);
        promise[HEADER_LEN - 4..].copy_from_slice(&(15u32 << 20).to_be_bytes());
        let mut cutter = FrameDecoder::new(16 << 20);
        cutter.space()[..HEADER_LEN].copy_from_slice(&promise);
        cutter.filled(HEADER_LEN);
        assert_eq!(cutter.next_frame(), Ok(None));
        assert!(cutter.space().len() <= BUFFER_INITIAL);
    }

    #[test]
    fn memory_of_a_large_frame_is_released() {
        let large = frame(&vec![1; 1 << 20]);
        let mut cutter = FrameDecoder::new(16 << 20);
        let mut rest = &large[..];
        while !rest.is_empty() {
            let space = cutter.space();
            let count = space.len().min(rest.len());
            space[..count].copy_from_slice(&rest[..count]);
            cutter.filled(count);
            rest = &rest[count..];
        }
        assert_eq!(cutter.next_frame().unwrap(), Some(&large[..]));
        assert!(cutter.is_empty());
        assert_eq!(cutter.space().len(), BUFFER_INITIAL);
    }

    #[test]
    fn foreign_protocol_is_refused_at_its_first_byte() {
        assert_eq!(cut(b"G", &[1], 1000).1, Some(CutError::BadMagic));
    }

    proptest! {
        #[test]
        fn chunked_equals_one_shot(
            lengths in proptest::collection::vec(0..3000usize, 0..20),
            sizes in proptest::collection::vec(1..5000usize, 1..8),
            garbage in proptest::collection::vec(any::<u8>(), 0..80),
        ) {
            let frames: Vec<_> = lengths.iter().map(|len| frame(&vec![*len as u8; *len])).collect();
            let stream = [frames.concat(), garbage].concat();
            let whole = cut(&stream, &[usize::MAX], 2900);
            prop_assert_eq!(&cut(&stream, &sizes, 2900), &whole);
            let fit = frames.iter().take_while(|frame| frame.len() <= 2900).count();
            prop_assert_eq!(&whole.0[..fit], &frames[..fit]);
        }

        #[test]
        fn frames_larger_than_the_initial_buffer_are_decoded(len in BUFFER_INITIAL..3 * BUFFER_INITIAL, sizes in proptest::collection::vec(1..BUFFER_INITIAL, 1..5)) {
            let frames = vec![frame(b"before"), frame(&vec![3; len]), frame(b"after")];
            prop_assert_eq!(cut(&frames.concat(), &sizes, 4 * BUFFER_INITIAL), (frames, None));
        }
    }
}
