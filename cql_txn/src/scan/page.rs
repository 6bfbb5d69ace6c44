//! Page requests and paging states.
//!
//! ```text
//! version 1   see `version1/scan.rs`
//! version 2   2 | fingerprint u64 | rows left u32 | partition key | 0, or clustering key | checksum u64
//! ```
//!
//! In version 2 the keys have length prefixes, and a clustering key is followed by the rows left in its partition (u32).
//! The maximum number of rows means no limit. A state needs no MAC: a forged one gives a client nothing that a WHERE
//! clause would not.

use crate::bind::Prepared;
use crate::template::{TableUse, Value};
use crate::version1;
use cql_value::encoding::{Reader, put_bytes, put_nullable};
use cql_value::error::{At, Error};
use protocol::{ClusterVersion, Key, TableId, murmur3};

/// The page that a client requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Page<'a> {
    /// The most rows to return.
    pub size: Option<u32>,
    /// The paging state returned with the previous page.
    pub state: Option<&'a [u8]>,
}

/// A page request, with what the node adds to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Paging<'a> {
    /// The client's request.
    pub page: Page<'a>,
    /// The statement's text. A paging state is valid for one text.
    pub text: &'a str,
    /// The node's limit on the bytes of a response. A page ends before it would exceed the limit.
    pub bytes_max: usize,
}

/// Where a page ends and the next one starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Position {
    /// The last partition that was read.
    pub(super) key: Key,
    /// Present if that partition may have further rows.
    pub(super) inside: Option<Inside>,
}

/// A position inside a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Inside {
    /// The last row that was read.
    pub(super) clustering: Vec<u8>,
    /// The rows that PER PARTITION LIMIT still allows.
    pub(super) left: u32,
}

/// A decoded paging state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PagingState {
    /// See [`fingerprint`]. A version 1 state has none.
    pub(super) fingerprint: Option<u64>,
    /// The rows that LIMIT still allows.
    pub(super) left: u32,
    pub(super) position: Position,
}

const VERSION_2: u8 = 2;

/// Identifies a statement, its table and the values that the client bound. The same on every node.
pub(super) fn fingerprint(
    prepared: &Prepared,
    text: &str,
    table: TableId,
    values: &[Value<'_>],
    version: ClusterVersion,
) -> u64 {
    let mut bytes = table.0.to_be_bytes().to_vec();
    put_bytes(&mut bytes, text.as_bytes());
    for (index, value) in values.iter().enumerate() {
        match value {
            Value::NotSet => bytes.push(0),
            Value::Null => bytes.push(1),
            Value::Bytes(value) => {
                bytes.push(2);
                put_bytes(&mut bytes, &prepared.comparable_value(index, value, version));
            }
        }
    }
    murmur3(&bytes) as u64
}

impl PagingState {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Position { key, inside } = &self.position;
        let fingerprint = self.fingerprint.expect("a state without a fingerprint is only read");
        let mut state = [&[VERSION_2][..], &fingerprint.to_be_bytes(), &self.left.to_be_bytes()].concat();
        put_bytes(&mut state, &key.partition);
        put_nullable(&mut state, inside.as_ref().map(|inside| &*inside.clustering));
        state.extend(inside.iter().flat_map(|inside| inside.left.to_be_bytes()));
        sealed(state)
    }

    /// Decodes a state of the statement with this fingerprint.
    pub(super) fn open(state: &[u8], table: &TableUse, fingerprint: u64) -> Result<Self, Error> {
        let state = Self::decode(state, table).ok_or_else(damaged)?;
        match state.fingerprint {
            Some(found) if found != fingerprint => Err(foreign()),
            _ => Ok(state),
        }
    }

    fn decode(state: &[u8], table: &TableUse) -> Option<Self> {
        let key = |partition: &[u8]| (!partition.is_empty()).then(|| Key::new(table.group, table.id, partition));
        if let Some((left, partition)) = version1::scan::decode_paging_state(state) {
            let position = Position { key: key(partition)?, inside: None };
            return Some(Self { fingerprint: None, left, position });
        }
        let (body, _) =
            state.split_last_chunk().filter(|(body, checksum)| murmur3(body).to_be_bytes() == **checksum)?;
        let mut from = Reader(body.strip_prefix(&[VERSION_2])?);
        let fingerprint = Some(from.u64()?);
        let left = from.u32()?;
        // A view may have a partition with an empty key.
        let key = Key::new(table.group, table.id, from.bytes()?);
        let inside = match from.nullable()? {
            Some(clustering) => Some(Inside { clustering: clustering.to_vec(), left: from.u32()? }),
            None => None,
        };
        from.end(Self { fingerprint, left, position: Position { key, inside } })
    }
}

fn sealed(mut state: Vec<u8>) -> Vec<u8> {
    state.extend_from_slice(&murmur3(&state).to_be_bytes());
    state
}

pub(super) fn damaged() -> Error {
    Error::invalid(At::NOWHERE, "invalid paging state; use the one returned with the previous page")
}

pub(super) fn foreign() -> Error {
    let message = "the paging state belongs to another statement, other bound values, or a table that has been dropped \
                   or truncated; repeat the previous page's request unchanged, or start again without a state";
    Error::invalid(At::NOWHERE, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn open(state: &[u8]) -> Result<PagingState, Error> {
        let table = TableUse { id: TableId(7), group: 3, ..TableUse::default() };
        PagingState::open(state, &table, 9)
    }

    fn state(fingerprint: Option<u64>, inside: Option<Inside>) -> PagingState {
        PagingState { fingerprint, left: 5, position: Position { key: Key::new(3, TableId(7), b"pk"), inside } }
    }

    fn inside() -> Option<Inside> {
        Some(Inside { clustering: vec![0x80, 1], left: u32::MAX })
    }

    #[test]
    fn the_state_of_the_first_release_opens() {
        let bytes = hex::decode("0100000005706b").ok().unwrap();
        assert_eq!(open(&bytes), Ok(state(None, None)));
    }

    #[test]
    fn a_state_round_trips_only_for_its_statement() {
        for inside in [None, inside()] {
            assert_eq!(open(&state(Some(9), inside.clone()).encode()), Ok(state(Some(9), inside.clone())));
            assert_eq!(open(&state(Some(8), inside).encode()), Err(foreign()));
        }
    }

    #[test]
    fn a_truncated_extended_or_flipped_state_is_refused() {
        let bytes = state(Some(9), inside()).encode();
        assert!((0..bytes.len()).all(|end| open(&bytes[..end]) == Err(damaged())));
        assert_eq!(open(&[&bytes[..], &[0]].concat()), Err(damaged()));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(&flipped), Err(damaged()), "bit {bit}");
        }
        for noise in [&[1, 0, 0, 0, 1][..], &[1, 0]] {
            assert_eq!(open(noise), Err(damaged()));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(noise: Vec<u8>) {
            let _ = open(&noise);
            let _ = open(&sealed([&[VERSION_2][..], &noise].concat()));
        }
    }
}
