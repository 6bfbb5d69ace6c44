//! Token-aware routing: sends a request to a replica of its key, so that the coordinator can read locally.
//!
//! The first node at or after a key's token is a replica under any replication factor. Only the Murmur3 partitioner is
//! supported; with another partitioner, requests go round robin.

use std::borrow::Cow;

use protocol::murmur3;

use crate::error::Error;
use crate::value::{Value, decode_text};
use crate::wire::Reader;

/// Pairs of token and connection slot, sorted by token.
#[derive(Debug, Default)]
pub(crate) struct Ring(Vec<(i64, usize)>);

impl Ring {
    /// Builds the ring from each slot's index and its node's tokens.
    pub(crate) fn new(nodes: impl IntoIterator<Item = (usize, Vec<i64>)>) -> Self {
        let owned = |(slot, tokens): (usize, Vec<i64>)| tokens.into_iter().map(move |token| (token, slot));
        let mut owners: Vec<_> = nodes.into_iter().flat_map(owned).collect();
        owners.sort_unstable();
        Self(owners)
    }

    /// Returns the slot of the partition's `nth` replica under SimpleStrategy, counting from zero.
    pub(crate) fn replica(&self, partition: &[u8], nth: usize) -> Option<usize> {
        let token = murmur3(partition);
        let (before, from) = self.0.split_at(self.0.partition_point(|(end, _)| *end < token));
        let mut passed = Vec::new();
        for (_, slot) in from.iter().chain(before) {
            if !passed.contains(slot) {
                if passed.len() == nth {
                    return Some(*slot);
                }
                passed.push(*slot);
            }
        }
        None
    }
}

/// Serializes the partition key from the bound values; `None` unless every component is bound.
///
/// A single component is used as is. Each component of a composite key has a length prefix and a trailing zero byte.
pub(crate) fn partition<'v>(positions: &[u16], values: &'v [Value]) -> Option<Cow<'v, [u8]>> {
    let value = |position: &u16| values.get(usize::from(*position))?.as_deref();
    if let [only] = positions {
        return value(only).map(Cow::Borrowed);
    }
    let mut bytes = Vec::new();
    for position in positions {
        let part = value(position)?;
        bytes.extend(u16::try_from(part.len()).ok()?.to_be_bytes());
        bytes.extend(part);
        bytes.push(0);
    }
    (!positions.is_empty()).then_some(Cow::Owned(bytes))
}

/// Decodes a node's tokens from a `set<text>`. Skips tokens of other partitioners, which are not 64-bit integers.
pub(crate) fn decode_tokens(cell: &[u8]) -> Result<Vec<i64>, Error> {
    let mut reader = Reader::new(cell);
    let mut tokens = Vec::new();
    for _ in 0..reader.count("number of tokens")? {
        let text = decode_text(reader.bytes("token")?.unwrap_or_default())?;
        tokens.extend(text.parse::<i64>());
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::{bigint, int};

    #[test]
    fn first_token_at_or_after_a_key_owns_it() {
        let token = murmur3(&7i64.to_be_bytes());
        let owner =
            |tokens: [i64; 2]| Ring::new([(0, vec![tokens[0]]), (1, vec![tokens[1]])]).replica(&7i64.to_be_bytes(), 0);
        assert_eq!(owner([token, token + 1]), Some(0));
        assert_eq!(owner([token - 1, token + 1]), Some(1));
        assert_eq!(owner([token - 1, token - 2]), Some(1), "the ring must wrap around");
        assert_eq!(Ring::default().replica(b"key", 0), None);
    }

    #[test]
    fn further_replicas_are_the_next_different_nodes() {
        let token = murmur3(b"key");
        let ring = Ring::new([(0, vec![token - 1]), (1, vec![token, token + 1]), (2, vec![token + 2])]);
        assert_eq!([0, 1, 2, 3].map(|nth| ring.replica(b"key", nth)), [Some(1), Some(2), Some(0), None]);
    }

    #[test]
    fn composite_key_is_serialized() {
        let values = [int(1), bigint(9), int(2)];
        assert_eq!(partition(&[1], &values).as_deref(), Some(&9i64.to_be_bytes()[..]));
        assert_eq!(partition(&[0, 2], &values).as_deref(), Some(&[0, 4, 0, 0, 0, 1, 0, 0, 4, 0, 0, 0, 2, 0][..]));
        assert_eq!((partition(&[], &values), partition(&[3], &values), partition(&[0], &[None])), (None, None, None));
    }

    #[test]
    fn tokens_of_other_partitioners_are_left_out() {
        let mut cell = 2i32.to_be_bytes().to_vec();
        for token in ["-42", "85070591730234615865843651857942052864"] {
            cell.extend((token.len() as i32).to_be_bytes());
            cell.extend(token.as_bytes());
        }
        assert_eq!(decode_tokens(&cell).expect("a set"), [-42]);
        assert!(decode_tokens(&cell[..9]).is_err());
    }
}
