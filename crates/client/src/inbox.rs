//! Splits received bytes into responses. In v5, envelopes arrive inside segments once the handshake is complete.

use crate::error::Error;
use crate::frame::{self, Envelope};
use cql_wire::segment::{SEGMENT_HEADER_BYTES, Segment};

/// Buffer space reserved for each socket read.
const READ_BYTES: usize = 64 << 10;

/// Receive buffer of a connection.
///
/// `raw` holds socket bytes and `envelopes` unpacked segment payloads. The `_at` fields are their read offsets.
#[derive(Debug)]
pub(crate) struct Inbox {
    raw: Vec<u8>,
    raw_at: usize,
    envelopes: Vec<u8>,
    envelopes_at: usize,
    segmented: bool,
    body_max: usize,
}

impl Inbox {
    pub(crate) fn new(body_max: usize) -> Self {
        Self { raw: Vec::new(), raw_at: 0, envelopes: Vec::new(), envelopes_at: 0, segmented: false, body_max }
    }

    pub(crate) fn starts_with(&self, prefix: &[u8]) -> bool {
        self.raw[self.raw_at..].starts_with(prefix)
    }

    /// Switches to v5 segment framing.
    pub(crate) fn expect_segments(&mut self) {
        self.segmented = true;
    }

    /// Returns the buffer to append socket bytes to.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        compact(&mut self.raw, &mut self.raw_at);
        self.raw.reserve(READ_BYTES);
        &mut self.raw
    }

    /// Returns the next complete response, or `None` if more bytes are needed. After an error, close the connection.
    pub(crate) fn next(&mut self) -> Result<Option<Envelope>, Error> {
        if !self.segmented {
            return take(&self.raw, &mut self.raw_at, self.body_max);
        }
        loop {
            if let Some(envelope) = take(&self.envelopes, &mut self.envelopes_at, self.body_max)? {
                return Ok(Some(envelope));
            }
            if !self.unwrap_segment()? {
                return Ok(None);
            }
        }
    }

    fn unwrap_segment(&mut self) -> Result<bool, Error> {
        let unread = &self.raw[self.raw_at..];
        let segment = Segment::peek(unread).map_err(|error| Error::Stream { reason: error.to_string() })?;
        let Some(segment) = segment else { return Ok(false) };
        compact(&mut self.envelopes, &mut self.envelopes_at);
        if segment.self_contained && !self.envelopes.is_empty() {
            let reason = "a self-contained segment interrupted a fragmented envelope".to_owned();
            return Err(Error::Stream { reason });
        }
        self.envelopes.extend_from_slice(&unread[SEGMENT_HEADER_BYTES..][..segment.payload_len]);
        self.raw_at += segment.encoded_len();
        Ok(true)
    }
}

fn take(buffer: &[u8], at: &mut usize, body_max: usize) -> Result<Option<Envelope>, Error> {
    let cut = frame::decode(&buffer[*at..], body_max)?;
    Ok(cut.map(|(envelope, used)| {
        *at += used;
        envelope
    }))
}

/// Discards the consumed prefix of the buffer.
fn compact(buffer: &mut Vec<u8>, at: &mut usize) {
    buffer.drain(..*at);
    *at = 0;
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_wire::segment;

    fn answer(stream: u8, body_bytes: u32) -> Vec<u8> {
        let mut raw = vec![0x85, 0, 0, stream, 8];
        raw.extend_from_slice(&body_bytes.to_be_bytes());
        raw.resize(raw.len() + body_bytes as usize, stream);
        raw
    }

    fn drain(inbox: &mut Inbox) -> Vec<(i16, usize)> {
        let mut seen = Vec::new();
        while let Some(envelope) = inbox.next().expect("good stream") {
            seen.push((envelope.stream, envelope.body.len()));
        }
        seen
    }

    #[test]
    fn responses_are_decoded_for_any_read_size() {
        let envelopes = [answer(1, 5), answer(2, 300_000), answer(3, 0), answer(4, 7)].concat();
        let mut segments = Vec::new();
        segment::put_envelopes(&mut segments, &envelopes);
        for (bytes, segmented) in [(&envelopes, false), (&segments, true)] {
            for step in [7, 1000, bytes.len()] {
                let mut inbox = Inbox::new(1 << 20);
                if segmented {
                    inbox.expect_segments();
                }
                let mut seen = Vec::new();
                for part in bytes.chunks(step) {
                    inbox.buffer().extend_from_slice(part);
                    seen.extend(drain(&mut inbox));
                }
                assert_eq!(seen, [(1, 5), (2, 300_000), (3, 0), (4, 7)]);
            }
        }
    }

    #[test]
    fn an_envelope_over_the_limit_is_refused_inside_segments_too() {
        let mut segments = Vec::new();
        segment::put_envelopes(&mut segments, &answer(1, 300_000));
        let mut inbox = Inbox::new(1000);
        inbox.expect_segments();
        inbox.buffer().extend_from_slice(&segments);
        assert!(inbox.next().is_err());
    }
}
