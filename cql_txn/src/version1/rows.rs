//! Converts format 1, in which the first release stored a partition as one value.
//!
//! ```text
//! partition  format=1 | flags | [deletion 20] | row*          rows in clustering order
//! row        length u32 | clustering | flags | [liveness 20] | [its expiry 8] | [deletion 20] | cell*
//! ```
//!
//! The cells are encoded as they are now. None has a path, and no tombstone has an expiry.

use crate::once::Record;
use crate::row::{Cell, Cells, DELETED, Deletions, EXPIRES, Header, LIVE, StoredRow, name_of};
use cql_value::encoding::Reader;
use protocol::{Bytes, Entry};

/// The entries of a partition, in order; `None` if it cannot be decoded.
pub(crate) fn split(partition: &[u8]) -> Option<Vec<Entry>> {
    let mut from = Reader(partition.strip_prefix(&[1])?);
    let mut entries = Vec::new();
    match from.u8()? {
        0 => {}
        DELETED => {
            let deletions = Deletions { plain: Some(from.array()?), records: &[] };
            entries.push((Bytes::default(), Header::of_range(&[], None, deletions).into()));
        }
        _ => return None,
    }
    while !from.is_empty() {
        let length = from.u32()? as usize;
        entries.push(row(Reader(from.take(length)?))?);
    }
    Some(entries)
}

fn row(mut from: Reader<'_>) -> Option<Entry> {
    let clustering = from.bytes()?;
    let flags = from.u8()?;
    let version = if flags & LIVE == 0 { None } else { Some(from.array()?) };
    let expiry = if version.is_none() || flags & EXPIRES == 0 { None } else { Some(from.u64()?) };
    let plain = if flags & DELETED == 0 { None } else { Some(from.array()?) };
    let mut out = Vec::with_capacity(from.0.len() + 64);
    let live = version.map(|version| Cell::liveness(version, None, expiry));
    StoredRow::put_head(Deletions { plain, records: &[] }, live, &mut out);
    let mut cells = Cells(from.0);
    for cell in &mut cells {
        cell.put(&mut out);
    }
    cells.end((Bytes::copy_of(&name_of(clustering)), out.into()))
}

/// Converts a partition of request ids: format 1, the executeAt of its last write, a count and the records.
pub(crate) fn split_request_ids(partition: &[u8]) -> Option<Vec<Entry>> {
    let mut from = Reader(partition.strip_prefix(&[1])?);
    from.take(protocol::TIMESTAMP_BYTES)?;
    let mut entries = (0..from.count()?).map(|_| Some(Record::take(&mut from)?.entry())).collect::<Option<Vec<_>>>()?;
    entries.sort_unstable();
    from.end(entries)
}
