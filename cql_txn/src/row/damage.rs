//! Entries that cannot be decoded.
//!
//! Such an entry is never purged, and no write replaces it: it may hold data or deletions that no other entry has. Each
//! read, copy or backup that meets it fails. A write to it must not stop the node, because replaying the journal would
//! stop it again. A merge therefore keeps both values in an entry that cannot be decoded either.
//!
//! ```text
//! damaged    format=0 | (length | value)*         the undecodable values in order, then the merge of the others
//! ```

use super::{FORMAT, Header, StoredRow, clustering_of};
use cql_value::encoding::{Reader, put_bytes};
use protocol::{Bytes, HEADER};
use std::collections::BTreeSet;

const DAMAGED: u8 = 0;

/// A row or a header is malformed, or has an unknown format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Undecodable;

/// Decodes all of a row or a header.
pub fn check_entry(name: &[u8], value: &[u8]) -> Result<(), Undecodable> {
    let decode = || {
        if name == HEADER {
            return Header::open(Some(value))?.decode().map(drop);
        }
        clustering_of(name)?;
        let mut cells = StoredRow::open(value)?.cells;
        while cells.next().is_some() {}
        cells.end(())
    };
    decode().ok_or(Undecodable)
}

/// Whether `value` is damaged if it cannot be decoded. Otherwise a later release may have written it.
pub(crate) fn has_known_format(value: &[u8]) -> bool {
    matches!(value, [] | [FORMAT | DAMAGED, ..])
}

/// The values that [`keep_both`] has put into `value`, or else that itself.
fn parts(value: &[u8]) -> Vec<&[u8]> {
    let take = || {
        let mut from = Reader(value.strip_prefix(&[DAMAGED])?);
        let mut parts = vec![from.bytes()?];
        while !from.is_empty() {
            parts.push(from.bytes()?);
        }
        Some(parts)
    };
    take().unwrap_or_else(|| vec![value])
}

/// Merges two values of an entry of which at least one cannot be decoded. Further writes do not make the result grow
/// more than they would the row.
pub fn keep_both(name: &[u8], one: &[u8], other: &[u8]) -> Bytes {
    let mut undecodable = BTreeSet::new();
    let mut merged: Option<Vec<u8>> = None;
    for part in parts(one).into_iter().chain(parts(other)) {
        let next = match &merged {
            Some(merged) => super::merge(name, merged, part),
            None => check_entry(name, part).ok().map(|()| part.to_vec()),
        };
        match next {
            Some(next) => merged = Some(next),
            None => {
                undecodable.insert(part);
            }
        }
    }
    let mut out = vec![DAMAGED];
    for part in undecodable.into_iter().chain(merged.as_deref()) {
        put_bytes(&mut out, part);
    }
    out.into()
}
