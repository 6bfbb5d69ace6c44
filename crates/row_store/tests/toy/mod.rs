//! A small row format with row deletions, range deletions and expiry.
//!
//! An entry's value is its version, its expiry (0 for a tombstone) and its payload. The header is a list of range
//! deletions. A write is an entry without its version.
#![allow(dead_code, reason = "each test binary uses a different subset")]

use protocol::{
    Blob, Bytes, Entry, Epoch, Execution, HEADER, Hlc, IsVoid, Key, NodeId, PartitionReader, Purge, RangeReader,
    ReadId, RowFormat, RowQuery, Semantics, Span, TableId, Timestamp, Token, TxnId, UnknownFormat,
};
use row_store::{Rows, RowsConfig};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) const NEVER: u64 = u64::MAX;

pub(crate) struct Toy;

pub(crate) fn key(table: u32, number: u8) -> Key {
    Key::with_token(3, Token(i64::from(number) / 2), TableId(table), &[number])
}

pub(crate) fn at(time: u64) -> Timestamp {
    Timestamp::new(Epoch(1), Hlc(time), 0, NodeId(1))
}

pub(crate) fn name(row: u32) -> Bytes {
    Bytes::copy_of(&row.to_be_bytes())
}

pub(crate) fn rows(cache_bytes: usize) -> Rows {
    let tokens = Token(i64::MIN)..=Token(i64::MAX);
    Rows::new(RowsConfig { format: Arc::new(Toy), semantics: Arc::new(Toy), tokens, cache_bytes })
}

pub(crate) fn put(row: u32, expiry: u64, payload: &[u8]) -> Bytes {
    [&[1][..], &name(row), &expiry.to_be_bytes(), payload].concat().into()
}

pub(crate) fn delete(row: u32) -> Bytes {
    put(row, 0, &[])
}

pub(crate) fn delete_range(start: u32, end: u32) -> Bytes {
    [&[0][..], &name(start), &name(end)].concat().into()
}

/// The body of a read of up to `limit` rows. A range of one row is a point read.
pub(crate) fn select(start: u32, end: u32, backwards: bool, limit: u32) -> Blob {
    let bytes = [start, end, backwards.into(), limit].map(u32::to_be_bytes).concat().into();
    Blob { kind: 1, version: 1, bytes }
}

/// The body of a read of the rows whose payload ends with `term`, which is below 200.
pub(crate) fn select_term(term: u8, backwards: bool) -> Blob {
    Blob { version: 2, ..select(0, term.into(), backwards, u32::MAX) }
}

/// The same for the term 7, through a range of all terms and a narrow one.
pub(crate) fn select_range(backwards: bool) -> Blob {
    Blob { version: 3, ..select_term(7, backwards) }
}

fn range(start: u8, end: u8) -> protocol::message::IndexLookup {
    protocol::message::IndexLookup { end: Some(Bytes::copy_of(&[end])), ..lookup(start) }
}

pub(crate) fn lookup(term: u8) -> protocol::message::IndexLookup {
    protocol::message::IndexLookup {
        id: TableId(9),
        definition: Bytes::copy_of(&[200]),
        start: Bytes::copy_of(&[term]),
        end: Some(Bytes::copy_of(&[term, 0])),
    }
}

pub(crate) fn query(body: Blob, key: &Key, time: u64) -> RowQuery {
    RowQuery::Read { id: ReadId { txn_id: TxnId::NONE, serial: 0 }, body, at: at(time), keys: vec![key.clone()].into() }
}

fn number(bytes: &[u8], offset: usize) -> u64 {
    u64::from_be_bytes(bytes[offset..offset + 8].try_into().unwrap())
}

fn deletions(header: Option<&[u8]>) -> impl Iterator<Item = (u64, Span)> {
    let span = |record: &[u8]| Span { start: Bytes::copy_of(&record[8..12]), end: Some(Bytes::copy_of(&record[12..])) };
    header.unwrap_or_default().chunks(16).map(move |record| (number(record, 0), span(record)))
}

fn is_deleted(header: Option<&[u8]>, name: &[u8], value: &[u8]) -> bool {
    number(value, 8) == 0 || deletions(header).any(|(version, span)| version > number(value, 0) && span.contains(name))
}

impl Semantics for Toy {
    /// Returns the names and payloads of the live rows.
    fn read(&self, body: &Blob, _: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        let [start, end, backwards, mut limit] =
            [0, 1, 2, 3].map(|nth| u32::from_be_bytes(body.bytes.as_chunks().0[nth]));
        let (header, mut out) = (rows.get(HEADER), Vec::new());
        let mut visit = |name: &[u8], value: &Bytes| {
            if !is_deleted(header.as_deref(), name, value) && number(value, 8) > at.hlc().0 {
                out.extend([name, &value[16..]].concat());
                limit -= 1;
            }
            limit > 0
        };
        if body.version >= 2 {
            let span = Span { start: name(start), end: None };
            let lookups = if body.version == 2 { vec![lookup(end as u8)] } else { vec![range(0, 200), range(5, 8)] };
            let mut has_term =
                |name: &[u8], value: &Bytes| value[16..].last() != Some(&(end as u8)) || visit(name, value);
            rows.scan_terms(&lookups, &span, backwards == 1, &mut has_term);
        } else if end == start + 1 {
            rows.get(&name(start)).map(|value| visit(&name(start), &value));
        } else {
            rows.scan(
                &Span { start: name(start), end: (end < u32::MAX).then(|| name(end)) },
                backwards == 1,
                &mut visit,
            );
        }
        out
    }

    fn is_bulk(&self, body: &Blob) -> bool {
        body.kind == 2
    }

    fn range_reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> Option<Box<dyn RangeReader + 'a>> {
        Some(Box::new(Concatenating(body, at, Vec::new())))
    }

    fn execute(&self, _: &Blob, _: TxnId, _: Timestamp, _: &[(Key, Bytes)]) -> Execution {
        Execution::default()
    }
}

/// Collects the key and the rows of each partition that has any.
struct Concatenating<'a>(&'a Blob, Timestamp, Vec<u8>);

impl RangeReader for Concatenating<'_> {
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool {
        let rows = Toy.read(self.0, key, rows, self.1);
        if !rows.is_empty() {
            self.2.extend([&key.partition[..], &rows].concat());
        }
        true
    }

    fn size(&self) -> usize {
        self.2.len()
    }

    fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.2)
    }
}

/// A row whose payload starts like this has 5,000 further terms.
pub(crate) const MANY_TERMS: &[u8] = b"many terms";

impl RowFormat for Toy {
    /// The term of a row is the last byte of its payload, modulo the definition.
    fn indexer(&self, definition: &[u8]) -> Option<protocol::Indexer> {
        let modulus = *definition.first()?;
        Some(Box::new(move |_, name, value, most| {
            if value[16..].starts_with(MANY_TERMS) {
                let further = (0..5000u16).map(|term| term.to_be_bytes().to_vec());
                return further.chain(value.last().map(|last| vec![last % modulus])).take(most).collect();
            }
            let last = value[16..].last().filter(|_| name != HEADER);
            last.map(|last| vec![last % modulus]).into_iter().collect()
        }))
    }

    fn entries(&self, _: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        let (name, value) = write[1..].split_at(if write[0] == 0 { 0 } else { 4 });
        Ok(vec![(Bytes::copy_of(name), [&at.hlc().0.to_be_bytes()[..], value].concat().into())])
    }

    /// Each byte is the payload of a row.
    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        (0..)
            .zip(partition)
            .map(|(row, byte)| Ok(self.entries(table, at(1), &put(row, NEVER, &[*byte]))?.remove(0)))
            .collect()
    }

    fn merge(&self, _: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        if name != HEADER {
            return Ok(Bytes::copy_of(one.max(other)));
        }
        Ok(Vec::from_iter(BTreeSet::from_iter(one.chunks(16).chain(other.chunks(16)))).concat().into())
    }

    fn deleted_spans(&self, _: TableId, header: &[u8], horizon: Hlc) -> Vec<Span> {
        deletions(Some(header)).filter(|(version, _)| *version < horizon.0).map(|(_, span)| span).collect()
    }

    fn is_void<'h>(&self, _: TableId, header: Option<&'h [u8]>) -> IsVoid<'h> {
        Box::new(move |name, value| is_deleted(header, name, value))
    }

    fn purge<'h>(&self, _: TableId, header: Option<&'h [u8]>, Hlc(horizon): Hlc) -> Purge<'h> {
        Box::new(move |name, value| {
            if name == HEADER {
                let kept: Vec<&[u8]> = value.chunks(16).filter(|record| number(record, 0) >= horizon).collect();
                return (!kept.is_empty()).then(|| kept.concat().into());
            }
            let is_dead = is_deleted(header, name, value) || number(value, 8) <= horizon;
            (!is_dead || number(value, 0) >= horizon).then(|| value.clone())
        })
    }

    fn purge_due(&self, _: TableId, name: &[u8], value: &[u8], purged: Hlc) -> Option<Hlc> {
        let expiry = if name == HEADER { 0 } else { number(value, 8) };
        (expiry != NEVER).then(|| Hlc(expiry.max(number(value, 0) + 1).max(purged.0 + 1)))
    }
}
