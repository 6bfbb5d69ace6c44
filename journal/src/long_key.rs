//! Stores keys that exceed lsm-tree's length limit. The key's tail is replaced by its SHA-256 digest and moved to the
//! front of the value.

use sha2::{Digest, Sha256};

/// lsm-tree's maximum key length in bytes. A stored key has this length exactly if it was shortened.
const LONGEST: usize = u16::MAX as usize;
const DIGEST: usize = 32;
const KEPT: usize = LONGEST - DIGEST;
const LENGTH: usize = 4;

/// Returns the stored form of a long key and the prefix for its value, or `None` if the key fits unchanged.
pub(crate) fn shorten(key: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    if key.len() < LONGEST {
        return None;
    }
    let (kept, rest) = key.split_at(KEPT);
    let before = [&(rest.len() as u32).to_be_bytes()[..], rest].concat();
    Some(([kept, &Sha256::digest(rest)[..]].concat(), before))
}

/// Reverses [`shorten`]: returns the original key and value, or `None` if the key was not shortened.
pub(crate) fn restore<'a>(key: &[u8], value: &'a [u8]) -> Option<(Vec<u8>, &'a [u8])> {
    if key.len() < LONGEST {
        return None;
    }
    let (length, rest) = value.split_first_chunk::<LENGTH>()?;
    let (rest, value) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    Some(([&key[..KEPT], rest].concat(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_keys_round_trip_and_stay_distinct() {
        assert_eq!(shorten(&[7; LONGEST - 1]), None);
        let mut seen = Vec::new();
        for length in [LONGEST, LONGEST + 1, LONGEST + 13, 3 * LONGEST] {
            let key = vec![7; length];
            let (short, before) = shorten(&key).expect("a long key");
            assert!(short.len() == LONGEST && !seen.contains(&short));
            let value = [&before[..], b"value"].concat();
            assert_eq!(restore(&short, &value), Some((key, &b"value"[..])));
            seen.push(short);
        }
    }
}
