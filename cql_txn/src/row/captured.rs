//! The wrapper that makes replicas keep a write for the feed.
//!
//! ```text
//! captured   format=3 | count | (member u8 | length | part)* | [write]
//! part       write, or: format=4 | length | the written rows as they were, as a write | write
//! ```
//!
//! The members of a bundle share one execution time, and their writes to a partition are composed. The feed needs each
//! one as it was, so the wrapper lists them. The last write is the composed one, and is omitted if it is the only part.
//!
//! A row as it was has a tombstone if it was too large, so that its values are left out.

use cql_value::encoding::{Reader, put_bytes, put_count};
use protocol::Bytes;
use smallvec::SmallVec;

const FORMAT: u8 = 3;
const WITH_ROWS: u8 = 4;

/// The position of the first member's number.
const MEMBER_AT: usize = 2;

/// The index of a member of a bundle, and its write.
pub(crate) type Part<'a> = (u8, &'a [u8]);

pub(crate) fn is_captured(write: &[u8]) -> bool {
    write.first() == Some(&FORMAT)
}

pub(crate) fn wrap(write: &[u8]) -> Bytes {
    encode(&[(0, write)], &[]).into()
}

/// Like [`wrap`], with the rows `before` the write.
pub(crate) fn wrap_with_rows(before: &[u8], write: &[u8]) -> Bytes {
    let mut part = vec![WITH_ROWS];
    put_bytes(&mut part, before);
    part.extend_from_slice(write);
    wrap(&part)
}

/// The rows before a part, if it has them, and its write.
pub(crate) fn split_part(part: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
    let Some(rest) = part.strip_prefix(&[WITH_ROWS]) else { return Some((None, part)) };
    let mut from = Reader(rest);
    Some((Some(from.bytes()?), from.0))
}

fn encode(parts: &[Part<'_>], composed: &[u8]) -> Vec<u8> {
    let mut out =
        Vec::with_capacity(2 + composed.len() + parts.iter().map(|(_, write)| 5 + write.len()).sum::<usize>());
    out.push(FORMAT);
    put_count(&mut out, parts.len());
    for (member, write) in parts {
        out.push(*member);
        put_bytes(&mut out, write);
    }
    out.extend_from_slice(composed);
    out
}

/// The captured parts of any write, and the write that has the effect of the whole. `None` if it is malformed.
pub(crate) fn open(write: &[u8]) -> Option<(SmallVec<Part<'_>, 1>, &[u8])> {
    let Some(rest) = write.strip_prefix(&[FORMAT]) else { return Some((SmallVec::new(), write)) };
    let mut from = Reader(rest);
    let mut parts = SmallVec::<Part<'_>, 1>::new();
    for _ in 0..from.count()? {
        parts.push((from.u8()?, from.bytes()?));
    }
    let effective = match parts[..] {
        [(_, only)] if from.is_empty() => split_part(only)?.1,
        _ => from.0,
    };
    Some((parts, effective))
}

/// `write`, captured or not, without its wrapper.
pub(crate) fn effective(write: &[u8]) -> Option<&[u8]> {
    if is_captured(write) { open(write).map(|(_, effective)| effective) } else { Some(write) }
}

/// Attributes the write of one transaction to a member of a bundle.
pub(crate) fn of_member(write: Bytes, index: usize) -> Bytes {
    if index == 0 || !is_captured(&write) {
        return write;
    }
    let mut bytes = SmallVec::<u8, 128>::from(&write[..]);
    bytes[MEMBER_AT] = index as u8;
    Bytes::copy_of(&bytes)
}

/// Like [`super::compose`], for writes that may be captured.
pub(crate) fn compose(first: &[u8], second: &[u8], merges_rows: bool) -> Option<Vec<u8>> {
    let (mut parts, first) = open(first)?;
    let (later, second) = open(second)?;
    let composed = super::compose(first, second, merges_rows)?;
    parts.extend(later);
    Some(if parts.is_empty() { composed } else { encode(&parts, &composed) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wrapper_is_pinned_and_keeps_the_write_of_each_member() {
        let write = |value: u8| [2, 0, 0, 0, 1, 0, 9, 1, 1, value];
        let first = wrap(&write(5));
        let second = of_member(wrap(&write(6)), 7);
        assert_eq!(*second, [&[3, 1, 7, 10][..], &write(6)].concat());
        let both = compose(&first, &second, false).unwrap();
        assert_eq!(both, [&[3, 2, 0, 10][..], &write(5), &[7, 10], &write(6), &write(6)].concat());
        assert_eq!(effective(&compose(&first, &write(8), false).unwrap()), Some(&write(8)[..]));
        assert_eq!(compose(&write(5), &write(6), false).unwrap(), write(6));
    }
}
