//! Encodes partition keys for the row store as group, token, table and partition key, so that they sort in ring order.

use protocol::{Key, TableId, Token};

const HEAD: usize = 1 + 8 + 4;

/// The bytes of `key`.
pub(crate) fn encode(key: &Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD + key.partition.len());
    bytes.push(key.routing.group);
    bytes.extend_from_slice(&((key.routing.token.0 as u64) ^ (1 << 63)).to_be_bytes());
    bytes.extend_from_slice(&key.table.0.to_be_bytes());
    bytes.extend_from_slice(&key.partition);
    bytes
}

/// Decodes a key. Returns `None` if `bytes` is too short.
pub(crate) fn decode(bytes: &[u8]) -> Option<Key> {
    let (group, rest) = bytes.split_first()?;
    let (token, rest) = rest.split_first_chunk()?;
    let (table, partition) = rest.split_first_chunk()?;
    let token = Token((u64::from_be_bytes(*token) ^ (1 << 63)) as i64);
    Some(Key::with_token(*group, token, TableId(u32::from_be_bytes(*table)), partition))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_and_sort_in_ring_order() {
        let key = |token| Key::with_token(3, Token(token), TableId(70), b"customer");
        let mut last = Vec::new();
        for token in [i64::MIN, -5, 0, 7, i64::MAX] {
            let bytes = encode(&key(token));
            assert_eq!(decode(&bytes), Some(key(token)));
            assert!(last < bytes);
            last = bytes;
        }
        assert_eq!(decode(&[3; HEAD - 1]), None);
    }

    #[test]
    fn key_bytes_are_pinned() {
        let key = Key::with_token(3, Token(-2), TableId(0x0102_0304), b"pk");
        let pinned = b"\x03\x7f\xff\xff\xff\xff\xff\xff\xfe\x01\x02\x03\x04pk";
        assert_eq!(encode(&key), pinned);
        assert_eq!(decode(pinned), Some(key));
    }

    /// Journal records carry a store number and rows do not, so the mapping is part of the on-disk format.
    #[test]
    fn token_to_store_mapping_is_pinned() {
        let store = |token| {
            let key = Key::with_token(3, Token(token), TableId(70), b"");
            command_store::Slices::new(4).store_of(key.routing).0
        };
        let quarter = 1 << 62;
        let tokens = [i64::MIN, -quarter - 1, -quarter, -1, 0, quarter - 1, quarter, i64::MAX];
        assert_eq!(tokens.map(store), [0, 0, 1, 1, 2, 2, 3, 3]);
    }
}
