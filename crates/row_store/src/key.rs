//! The keys of the stored tree. They sort bytewise.
//!
//! ```text
//! position   0x00
//! legacy     group u8 (1 to 127) | token | table u32 | partition key        a whole partition; see `version1`
//! entry      0x80 | table u32 | group u8 | token | escaped partition key | 0x00 0x01 | name
//! due        0x81 | horizon u64 | the key of an entry                       purge the entry at that horizon
//! index      0x82 | index u32 | escaped term | 0x00 0x01 | the key of an entry, from its group on
//! change     0x83 | a `protocol::ChangeKey`                                 a captured write
//! piece      0x84 | table u32 | ...                                         a part of a large value; see `disk`
//! summary    0xff
//! ```
//!
//! A token has its sign bit flipped. In an escaped key, 0x00 is followed by 0xff.
//!
//! Row keys start with the table. A scan reads only its table, and DROP deletes whole files.

use crate::Error;
use protocol::message::{IndexLookup, ListKeys};
use protocol::{Bytes, Hlc, Key, Range, RoutingKey, Span, TableId, Token};
use smallvec::SmallVec;
use std::ops::RangeInclusive;

pub(crate) const POSITION: &[u8] = &[0];
pub(crate) const SUMMARY: &[u8] = &[0xff];
pub(crate) const ENTRY: u8 = 0x80;
const DUE: u8 = 0x81;
const INDEX: u8 = 0x82;
pub(crate) const CHANGE: u8 = 0x83;
pub(crate) const PIECE: u8 = 0x84;
/// The length of the prefix of a table or index.
const PREFIX_BYTES: usize = 5;
const TERMINATOR: [u8; 2] = [0, 1];
pub(crate) const SIGN: u64 = 1 << 63;

/// The keys that start with `prefix`.
pub(crate) fn with_prefix(prefix: &[u8]) -> Span {
    let end = prefix.iter().rposition(|byte| *byte != 0xff).map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    Span { start: Bytes::copy_of(prefix), end: end.map(Bytes::from) }
}

/// The lowest key or name above `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

pub(crate) fn all_entries() -> Span {
    with_prefix(&[ENTRY])
}

pub(crate) fn table_prefix(table: TableId) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    out.push(ENTRY);
    out.extend_from_slice(&table.0.to_be_bytes());
    out
}

/// `base` is the prefix of a table or of an index term.
pub(crate) fn token_prefix(mut base: Vec<u8>, routing: RoutingKey) -> Vec<u8> {
    base.push(routing.group);
    base.extend_from_slice(&(routing.token.0 as u64 ^ SIGN).to_be_bytes());
    base
}

/// The start of an entry's key up to its token. Few partitions share one.
#[cfg(feature = "disk")]
pub(crate) type TokenPrefix = [u8; PREFIX_BYTES + 9];

/// `None` if `key` is not that of an entry.
#[cfg(feature = "disk")]
pub(crate) fn token_prefix_of(key: &[u8]) -> Option<&TokenPrefix> {
    key.first_chunk().filter(|prefix: &&TokenPrefix| prefix[0] == ENTRY)
}

/// The bytes that precede the name in the keys of a partition's entries. They are also the key of its header.
pub(crate) fn partition_prefix(key: &Key) -> Vec<u8> {
    partition_under(table_prefix(key.table), key)
}

/// `base` is the prefix of a table or of an index term.
pub(crate) fn partition_under(base: Vec<u8>, key: &Key) -> Vec<u8> {
    let mut out = token_prefix(base, key.routing);
    put_escaped(&mut out, &key.partition);
    out
}

/// The keys under `base` of the partitions that are in both `tokens` and `range`, and follow the position of `list`.
pub(crate) fn partitions_in(base: &[u8], tokens: &RangeInclusive<Token>, range: Range, list: &ListKeys) -> Span {
    let prefix = |token: Token| token_prefix(base.to_vec(), RoutingKey { group: range.group, token });
    let after_partition = |key: &Key| with_prefix(&partition_under(base.to_vec(), key)).end;
    let starts = [
        Some(prefix(*tokens.start()).into()),
        range.start.and_then(|start| with_prefix(&prefix(start)).end),
        list.after.as_ref().filter(|after| after.table == list.table).and_then(after_partition),
    ];
    let start = starts.into_iter().flatten().max().unwrap_or_default();
    Span { start, end: with_prefix(&prefix(range.end.min(*tokens.end()))).end }
}

fn put_escaped(out: &mut Vec<u8>, bytes: &[u8]) {
    for byte in bytes {
        out.push(*byte);
        if *byte == 0 {
            out.push(0xff);
        }
    }
    out.extend_from_slice(&TERMINATOR);
}

/// Returns the unescaped bytes and what follows them.
fn take_escaped(mut rest: &[u8]) -> Option<(SmallVec<u8, 64>, &[u8])> {
    let mut bytes = SmallVec::new();
    loop {
        let (byte, tail) = match rest {
            [0, 1, tail @ ..] => return Some((bytes, tail)),
            [0, 0xff, tail @ ..] => (0, tail),
            [byte @ 1..=0xff, tail @ ..] => (*byte, tail),
            _ => return None,
        };
        bytes.push(byte);
        rest = tail;
    }
}

pub(crate) fn index_prefix(index: TableId) -> Vec<u8> {
    [&[INDEX][..], &index.0.to_be_bytes()].concat()
}

#[cfg(feature = "disk")]
pub(crate) fn pieces_prefix(table: TableId) -> Vec<u8> {
    [&[PIECE][..], &table.0.to_be_bytes()].concat()
}

pub(crate) fn term_prefix(index: TableId, term: &[u8]) -> Vec<u8> {
    let mut out = index_prefix(index);
    put_escaped(&mut out, term);
    out
}

/// The key that lists the entry with the key `entry` under `term`.
pub(crate) fn indexed(index: TableId, term: &[u8], entry: &[u8]) -> Bytes {
    [&term_prefix(index, term), &entry[PREFIX_BYTES..]].concat().into()
}

/// The index keys of the terms of `lookup`.
pub(crate) fn terms_in(lookup: &IndexLookup) -> Span {
    let end = lookup.end.as_ref().map(|end| term_prefix(lookup.id, end).into());
    Span { start: term_prefix(lookup.id, &lookup.start).into(), end: end.or(with_prefix(&index_prefix(lookup.id)).end) }
}

/// The partition of `table` and the name of the entry that an index key lists.
pub(crate) fn decode_indexed(table: TableId, bytes: &[u8]) -> Result<(Key, &[u8]), Error> {
    let rest = bytes.get(PREFIX_BYTES..).and_then(take_escaped).ok_or_else(|| Error::unknown("the key of an index"))?.1;
    decode_partition(table, rest)
}

/// The keys of the entries in `names` of the partition with this prefix.
pub(crate) fn entries_in(prefix: &[u8], names: &Span) -> Span {
    let key = |name: &Bytes| Bytes::from([prefix, name].concat());
    Span { start: key(&names.start), end: names.end.as_ref().map(key).or_else(|| with_prefix(prefix).end) }
}

/// Splits an entry's key into its partition and its name.
pub(crate) fn decode_entry(bytes: &[u8]) -> Result<(Key, &[u8]), Error> {
    let split = bytes.strip_prefix(&[ENTRY]).and_then(<[u8]>::split_first_chunk);
    let (table, rest) = split.ok_or_else(|| Error::unknown("the key of an entry"))?;
    decode_partition(TableId(u32::from_be_bytes(*table)), rest)
}

/// Like [`decode_entry`], for the part of the key from its group on.
pub(crate) fn decode_partition(table: TableId, bytes: &[u8]) -> Result<(Key, &[u8]), Error> {
    let decode = || {
        let (group, rest) = bytes.split_first()?;
        let (token, rest) = rest.split_first_chunk()?;
        let (partition, name) = take_escaped(rest)?;
        Some((Key::with_token(*group, decode_token(token), table, &partition), name))
    };
    decode().ok_or_else(|| Error::unknown("the key of an entry"))
}

pub(crate) fn decode_token(bytes: &[u8; 8]) -> Token {
    Token((u64::from_be_bytes(*bytes) ^ SIGN) as i64)
}

/// The table that an entry, a due key or a piece belongs to, or the id of an index.
pub(crate) fn table_of(key: &[u8]) -> Option<TableId> {
    if key.first() == Some(&CHANGE) {
        return Some(protocol::CHANGES_TABLE);
    }
    let entry = due_entry(key).unwrap_or(key);
    let [ENTRY | INDEX | PIECE, rest @ ..] = entry else { return None };
    Some(TableId(u32::from_be_bytes(*rest.first_chunk()?)))
}

/// The stored key for an encoded [`protocol::ChangeKey`].
pub(crate) fn of_change(change: &[u8]) -> Bytes {
    [&[CHANGE][..], change].concat().into()
}

pub(crate) fn due(horizon: Hlc, entry: &[u8]) -> Bytes {
    [&[DUE][..], &horizon.0.to_be_bytes(), entry].concat().into()
}

/// The replication group in the key of an entry.
pub(crate) fn group_of(entry: &[u8]) -> Option<u8> {
    entry.strip_prefix(&[ENTRY])?.get(size_of::<u32>()).copied()
}

/// The entry's key within a due key.
pub(crate) fn due_entry(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[DUE])?.get(8..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version1::{decode_legacy, legacy};
    use proptest::prelude::*;

    #[test]
    fn key_bytes_are_pinned() {
        let key = Key::with_token(3, Token(-2), TableId(0x0102_0304), b"p\0k");
        let entry = b"\x80\x01\x02\x03\x04\x03\x7f\xff\xff\xff\xff\xff\xff\xfep\0\xffk\0\x01";
        assert_eq!(partition_prefix(&key), entry);
        assert_eq!(*due(Hlc(0x0506), entry), [&b"\x81\0\0\0\0\0\0\x05\x06"[..], entry].concat());
        let old = b"\x03\x7f\xff\xff\xff\xff\xff\xff\xfe\x01\x02\x03\x04p\0k";
        assert_eq!(legacy(&key), old);
        assert_eq!(decode_legacy(old).unwrap(), key);
        assert_eq!(
            [table_of(entry), table_of(&due(Hlc(1), entry)), table_of(old)],
            [Some(key.table), Some(key.table), None]
        );
    }

    fn an_entry() -> impl Strategy<Value = (Key, Vec<u8>)> {
        let bytes = || prop::collection::vec(prop::sample::select(vec![0u8, 1, 0xff]), 0..4);
        (0u32..2, -1i64..2, bytes(), bytes())
            .prop_map(|(table, token, key, name)| (Key::with_token(3, Token(token), TableId(table), &key), name))
    }

    proptest! {
        #[test]
        fn entries_round_trip_and_sort_by_table_key_and_name(one in an_entry(), other in an_entry()) {
            let encode = |(key, name): &(Key, Vec<u8>)| [&partition_prefix(key)[..], name].concat();
            let bytes = encode(&one);
            prop_assert_eq!(decode_entry(&bytes).unwrap(), (one.0.clone(), &one.1[..]));
            prop_assert_eq!(bytes.cmp(&encode(&other)), (one.0.table, &one).cmp(&(other.0.table, &other)));
            prop_assert_eq!(with_prefix(&partition_prefix(&other.0)).contains(&bytes), one.0 == other.0);
        }
    }
}
