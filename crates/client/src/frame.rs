//! Builds request envelopes and validates response envelopes.

use crate::error::Error;
use cql_wire::envelope::{self, HEADER_BYTES, Header, RESPONSE};

pub(crate) use cql_wire::envelope::{flag, opcode, set_stream};

/// Protocol version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Version {
    /// Version 4, which sends envelopes directly on the socket.
    V4,
    /// Version 5, which wraps envelopes in segments with checksums.
    V5,
}

impl Version {
    /// The number on the wire, without the response bit.
    pub fn number(self) -> u8 {
        match self {
            Self::V4 => 4,
            Self::V5 => 5,
        }
    }

    /// Returns the version with this number, if it is supported.
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            4 => Some(Self::V4),
            5 => Some(Self::V5),
            _ => None,
        }
    }
}

/// A complete response with an undecoded body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) flags: u8,
    pub(crate) stream: i16,
    pub(crate) opcode: u8,
    pub(crate) body: Vec<u8>,
}

/// Starts a request envelope in an empty buffer; the length and the stream id are filled in later.
pub(crate) fn begin(version: Version, flags: u8, opcode: u8) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    envelope::begin(&mut out, version.number(), flags, 0, opcode);
    out
}

/// Writes the body length of an envelope begun with [`begin`].
///
/// Fails with [`Error::TooLong`] beyond `body_max`.
pub(crate) fn finish(out: &mut [u8], body_max: usize) -> Result<(), Error> {
    let length = out.len() - HEADER_BYTES;
    if length > body_max {
        return Err(Error::TooLong { what: "request body", length, max: body_max });
    }
    envelope::finish(out);
    Ok(())
}

/// Decodes the response at the start of `buffer` and returns it with its length; `None` if it is incomplete.
///
/// Fails with [`Error::Stream`] for a request, an unsupported version, compression or a body over `body_max`.
pub(crate) fn decode(buffer: &[u8], body_max: usize) -> Result<Option<(Envelope, usize)>, Error> {
    let Some(Header { version, flags, stream, opcode, body_len }) = Header::decode(buffer) else { return Ok(None) };
    if version & RESPONSE == 0 || Version::from_number(version & !RESPONSE).is_none() {
        return Err(Error::Stream { reason: format!("version byte 0x{version:02x} is not a v4 or v5 response") });
    }
    if flags & flag::COMPRESSED != 0 && version == RESPONSE | 4 {
        return Err(Error::Stream { reason: "compressed response without negotiated compression".to_owned() });
    }
    if body_len > body_max {
        return Err(Error::Stream { reason: format!("response of {body_len} bytes exceeds the limit of {body_max}") });
    }
    let total = HEADER_BYTES + body_len;
    let Some(body) = buffer.get(HEADER_BYTES..total) else { return Ok(None) };
    Ok(Some((Envelope { flags, stream, opcode, body: body.to_vec() }, total)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(version: u8, length: u32, body: &[u8]) -> Vec<u8> {
        let mut raw = vec![version, 0, 0x12, 0x34, 8];
        raw.extend_from_slice(&length.to_be_bytes());
        raw.extend_from_slice(body);
        raw
    }

    #[test]
    fn incomplete_response_is_not_decoded() {
        let raw = answer(0x84, 3, b"abc");
        for cut_at in 0..raw.len() {
            assert_eq!(decode(&raw[..cut_at], 100).expect("incomplete is no error"), None);
        }
        let (envelope, used) = decode(&raw, 100).expect("well formed").expect("whole");
        assert_eq!((envelope.stream, envelope.opcode, envelope.body.as_slice(), used), (0x1234, 8, &b"abc"[..], 12));
    }

    #[test]
    fn a_huge_length_is_refused_before_it_is_buffered() {
        assert!(matches!(decode(&answer(0x84, 0x7fff_ffff, b""), 1 << 24), Err(Error::Stream { .. })));
    }

    #[test]
    fn requests_and_unknown_versions_are_rejected() {
        assert!(decode(&answer(0x04, 0, b""), 10).is_err());
        assert!(decode(&answer(0x86, 0, b""), 10).is_err());
    }

    #[test]
    fn request_header_gets_its_length_and_stream() {
        let mut out = begin(Version::V5, flag::PAYLOAD, opcode::QUERY);
        out.extend_from_slice(b"xy");
        finish(&mut out, 10).expect("short enough");
        set_stream(&mut out, 258);
        assert_eq!(out, [5, 4, 1, 2, 7, 0, 0, 0, 2, b'x', b'y']);
        assert!(finish(&mut out, 1).is_err());
    }
}
