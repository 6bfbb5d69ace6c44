//! Sends a request or a reply in pieces, because a row can be larger than any message of the client port.

use crate::part;
use protocol::{Bytes, Size};
use serde::{Deserialize, Serialize};

/// The size of a piece. A request of up to twice this size is sent whole.
const PIECE_BYTES: Size = Size::new("piece of a request", 512 << 10, 128);

/// The most requests that a node receives in pieces at once.
const ASSEMBLIES_MAX: usize = 4;

/// Consecutive bytes of an encoded request or reply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Piece {
    /// A hash of the request, which tells the pieces of two commands apart.
    hash: i64,
    length: u64,
    offset: u64,
    bytes: Bytes,
}

/// Whether an encoded request should be sent in [`split`] pieces.
pub fn is_large(request: &[u8]) -> bool {
    request.len() > 2 * PIECE_BYTES.get()
}

/// The pieces of an encoded request. Each must be answered before the next is sent.
pub fn split(request: &[u8]) -> impl Iterator<Item = Piece> {
    let hash = protocol::murmur3(request);
    request.chunks(PIECE_BYTES.get()).enumerate().map(move |(nth, bytes)| Piece {
        hash,
        length: request.len() as u64,
        offset: (nth * PIECE_BYTES.get()) as u64,
        bytes: Bytes::copy_of(bytes),
    })
}

/// The one request or reply that is arriving in pieces. A first piece replaces it.
#[derive(Debug, Default)]
pub struct Assembly {
    hash: i64,
    received: Vec<u8>,
}

impl Assembly {
    /// Returns the request if `piece` is its last.
    pub fn add(&mut self, piece: &Piece) -> Result<Option<Vec<u8>>, &'static str> {
        let end = piece.offset.saturating_add(piece.bytes.len() as u64);
        if end > piece.length || piece.length > part::BYTES_MAX as u64 {
            return Err("the request is larger than any part of a backup");
        }
        if piece.offset == 0 {
            *self = Self { hash: piece.hash, received: Vec::new() };
        }
        if self.hash != piece.hash || self.received.len() as u64 != piece.offset {
            return Err("another command is restoring into this node");
        }
        self.received.extend_from_slice(&piece.bytes);
        Ok((end == piece.length).then(|| std::mem::take(&mut self.received)))
    }
}

/// The requests that are arriving at a node. One too many replaces the one that has waited longest for a piece.
#[derive(Debug, Default)]
pub struct Assemblies(Vec<Assembly>);

impl Assemblies {
    /// Returns the request if `piece` is its last.
    pub fn add(&mut self, piece: &Piece) -> Result<Option<Vec<u8>>, &'static str> {
        let begun = self.0.iter().position(|assembly| assembly.hash == piece.hash);
        let mut assembly = begun.map(|index| self.0.remove(index)).unwrap_or_default();
        let whole = assembly.add(piece)?;
        if whole.is_none() {
            self.0.push(assembly);
        }
        if self.0.len() > ASSEMBLIES_MAX {
            self.0.remove(0);
        }
        Ok(whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_requests_arrive_side_by_side() {
        let requests = [1, 2, 3, 4, 5].map(|byte| vec![byte; PIECE_BYTES.get() + 1]);
        let mut assemblies = Assemblies::default();
        for request in &requests {
            assert_eq!(assemblies.add(&split(request).next().unwrap()), Ok(None));
        }
        let arrived = requests.map(|request| {
            let last = split(&request).last().unwrap();
            assemblies.add(&last) == Ok(Some(request))
        });
        assert_eq!(arrived, [false, true, true, true, true]);
    }

    #[test]
    fn a_piece_is_pinned() {
        let piece = Piece { hash: 1, length: 5, offset: 3, bytes: Bytes::copy_of(b"ab") };
        assert_eq!(
            cluster::encode(&[], &crate::wire::Request::Piece(piece.clone())),
            b"\x81\xa5Piece\x94\x01\x05\x03\xc4\x02ab"
        );
        assert_eq!(cluster::encode(&[], &crate::wire::Reply::Piece(piece)), b"\x81\xa5Piece\x94\x01\x05\x03\xc4\x02ab");
        assert_eq!(cluster::encode(&[], &crate::wire::Request::NextPiece), b"\xa9NextPiece");
    }

    #[test]
    fn a_request_arrives_whole_or_not_at_all() {
        let requests = [1, 2].map(|byte| vec![byte; 2 * PIECE_BYTES.get() + 1]);
        let [one, other] = requests.each_ref().map(|request| Vec::from_iter(split(request)));
        let mut assembly = Assembly::default();
        assert_eq!(assembly.add(&one[0]), Ok(None));
        assert_eq!(assembly.add(&other[0]), Ok(None));
        assert!(assembly.add(&one[1]).is_err() && assembly.add(&other[2]).is_err());
        assert_eq!(assembly.add(&other[1]), Ok(None));
        assert!(assembly.add(&other[2]) == Ok(Some(requests[1].clone())));
        assert!(assembly.add(&other[2]).is_err());
        assert!(assembly.add(&Piece { length: u64::MAX, ..one[0].clone() }).is_err());
    }
}
