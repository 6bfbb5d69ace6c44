//! Stores keys that exceed lsm-tree's length limit. The key's tail is replaced by its SHA-256 digest and moved to the
//! front of the value. Keys that share all their kept bytes are then stored out of order, so scans sort such groups.

use protocol::{Bytes, Span};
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

/// Whether a stored key may be shortened, or be stored out of order with one that is.
pub(crate) fn may_be_unordered(key: &[u8]) -> bool {
    key.len() >= KEPT
}

/// The span of stored keys that includes all keys of `span`.
pub(crate) fn widen(span: &Span) -> Span {
    let start = span.start.get(..KEPT).map_or_else(|| span.start.clone(), Bytes::copy_of);
    let end = span
        .end
        .as_ref()
        .and_then(|end| end.get(..KEPT).map_or_else(|| Some(end.clone()), |kept| crate::key::with_prefix(kept).end));
    Span { start, end }
}

/// Sorts each group of consecutive items whose keys share their kept bytes. The other items must be sorted already.
pub(crate) fn sort_groups<V, E>(
    items: impl Iterator<Item = Result<(Bytes, V), E>>,
    backwards: bool,
) -> impl Iterator<Item = Result<(Bytes, V), E>> {
    // The next item is last in `group`.
    let mut items = items.peekable();
    let mut group = Vec::new();
    std::iter::from_fn(move || {
        if group.is_empty() {
            let first = match items.next()? {
                Ok(first) if first.0.len() >= KEPT => first,
                other => return Some(other),
            };
            // An error may hide members of the group, so it ends the sequence first.
            while let Some(next) =
                items.next_if(|item| item.as_ref().map_or(true, |(key, _)| key.starts_with(&first.0[..KEPT])))
            {
                match next {
                    Ok(item) => group.push(item),
                    Err(error) => return Some(Err(error)),
                }
            }
            group.push(first);
            group.sort_unstable_by(
                |one: &(Bytes, V), other| if backwards { one.0.cmp(&other.0) } else { other.0.cmp(&one.0) },
            );
        }
        group.pop().map(Ok)
    })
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
