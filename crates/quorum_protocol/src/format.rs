//! Connects both kinds of table to the row store.

use crate::hardened::{Rules, envelope};
use crate::query::Query;
use cql_txn::by_timestamp::Undecodable;
use cql_txn::{Storage, by_timestamp};
use protocol::message::ReadOk;
use protocol::{
    Blob, Bytes, Entry, Execution, Hlc, Key, PartitionReader, Purge, RangeReader, RowFormat, Semantics, Span, TableId,
    Timestamp, TxnId, UnknownFormat,
};

/// The entries of quorum and hardened tables. The body of a read is an encoded [`Query`].
///
/// No entry is void: a tombstone must reach the replicas that lack it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Format;

impl Format {
    /// Merges two values of an entry. It never fails, so that no peer can stop a node by what it writes.
    pub fn merged(table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Bytes {
        if Storage::is_hardened(table) {
            return envelope::merge(one, other).unwrap_or_else(|| Bytes::copy_of(one.max(other)));
        }
        by_timestamp::merge_entries(name, one, other).unwrap_or_else(|| by_timestamp::keep_both(name, one, other))
    }

    /// Like [`Self::merged`], but follows the revocations in `rules`.
    pub fn merged_under(table: TableId, rules: Option<&Rules>, name: &[u8], one: &[u8], other: &[u8]) -> Bytes {
        let merged = rules.filter(|rules| rules.has_custodian()).and_then(|of| envelope::merge_under(of, one, other));
        merged.unwrap_or_else(|| Self::merged(table, name, one, other))
    }

    /// Drops the signed writes that others in the same entry supersede. A store merges only into an existing entry, so
    /// a lying node could otherwise make replicas with the same writes differ for good.
    pub fn reduced(table: TableId, rules: Option<&Rules>, mut entries: Vec<Entry>) -> Vec<Entry> {
        if !Storage::is_hardened(table) {
            return entries;
        }
        for (name, value) in &mut entries {
            if envelope::envelopes(value).nth(1).is_some() {
                *value = Self::merged_under(table, rules, name, value, &[]);
            }
        }
        entries
    }

    /// Whether a lying node's entry is safe to use. The nodes that serve a quorum table are trusted.
    pub fn is_valid(table: TableId, name: &[u8], value: &[u8]) -> bool {
        !Storage::is_hardened(table) || envelope::is_valid(name, value)
    }

    /// The size that counts against the limit of an answer. It is equal on replicas that have the same writes.
    pub(crate) fn weight(table: TableId, value: &[u8]) -> usize {
        if Storage::is_hardened(table) { envelope::weight(value) } else { value.len() }
    }
}

impl RowFormat for Format {
    fn entries(&self, table: TableId, _: Timestamp, _: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Err(UnknownFormat(format!("a transaction's write to quorum table {}", table.0)))
    }

    fn split(&self, table: TableId, _: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Err(UnknownFormat(format!("a whole partition of quorum table {}", table.0)))
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        Ok(Self::merged(table, name, one, other))
    }

    fn check(&self, table: TableId, name: &[u8], value: &[u8]) -> Result<(), UnknownFormat> {
        let is_decodable = match Storage::is_hardened(table) {
            true => envelope::is_valid(name, value),
            false => by_timestamp::check_entry(name, value).is_ok(),
        };
        if is_decodable { Ok(()) } else { Err(UnknownFormat(format!("a stored row of table {}", table.0))) }
    }

    fn indexer(&self, definition: &[u8]) -> Option<protocol::Indexer> {
        cql_txn::CqlSemantics.indexer(definition)
    }

    fn deleted_spans(&self, table: TableId, header: &[u8], _: Hlc) -> Vec<Span> {
        if Storage::is_hardened(table) { Vec::new() } else { by_timestamp::deleted_spans(header) }
    }

    fn purge<'h>(&self, table: TableId, header: Option<&'h [u8]>, horizon: Hlc) -> Purge<'h> {
        match Storage::is_hardened(table) {
            true => {
                let deleted = envelope::Deleted::new(None, header);
                Box::new(move |name, value| deleted.purge(name, value))
            }
            false => Box::new(move |name, value| {
                let purged = by_timestamp::purge_entry(header, name, value, horizon.0);
                purged.unwrap_or_else(|Undecodable| Some(value.clone()))
            }),
        }
    }

    fn is_void<'h>(&self, table: TableId, header: Option<&'h [u8]>) -> protocol::IsVoid<'h> {
        match header.filter(|_| !Storage::is_hardened(table)) {
            Some(header) => Box::new(move |name, value| by_timestamp::is_covered(header, name, value)),
            None => Box::new(|_, _| false),
        }
    }

    fn horizon_may_fall(&self) -> bool {
        true
    }

    fn purge_due(&self, table: TableId, name: &[u8], value: &[u8], purged: Hlc) -> Option<Hlc> {
        if Storage::is_hardened(table) {
            return None;
        }
        let next = purged.0.saturating_add(1);
        if name != protocol::HEADER {
            return by_timestamp::entry_due(name, value).map(|due| Hlc(due.max(next)));
        }
        // Only the tombstones of a header must outlast the grace. The rows under them go at the first sweep.
        if purged == Hlc(0) {
            return Some(Hlc(next));
        }
        // Each sweep schedules the header again. Up to an eighth of delay lets those of a busy partition share a record.
        let due = by_timestamp::entry_due(name, value)?.max(next);
        Some(Hlc(due.next_multiple_of(1 << ((due - purged.0) / 8).max(1).ilog2())))
    }
}

impl Format {
    /// The body with which a store runs the encoded `query`. The store drops an answer far above `limit` bytes at once,
    /// so that it waits in no queue. The body never leaves its node, and its version is the logarithm of that limit.
    pub fn query_body(query: Bytes, limit: Option<u32>) -> Blob {
        let version = limit.map_or(0, |limit| limit.max(1).ilog2() as u8 + 1);
        Blob { kind: 0, version, bytes: query }
    }

    /// Answers a [`Self::query_body`] with entries that `format` purges.
    pub fn run_query(
        format: &dyn RowFormat,
        body: &Blob,
        key: &Key,
        rows: &mut dyn PartitionReader,
        at: Timestamp,
    ) -> Vec<u8> {
        let bytes_max = if body.version == 0 { usize::MAX } else { 2usize.saturating_pow(body.version.into()) };
        Query::decode(&body.bytes)
            .map_or_else(Vec::new, |query| query.answer_within(format, key.table, rows, at.hlc(), bytes_max))
    }

    /// The size of the answer that a store has returned as `data`, or has dropped.
    pub fn answer_size(data: &[u8]) -> usize {
        let size = data.strip_prefix(ReadOk::WITHHELD).and_then(|size| size.try_into().ok());
        size.map_or(data.len(), |size| u64::from_be_bytes(size) as usize)
    }
}

impl Semantics for Format {
    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        Self::run_query(self, body, key, rows, at)
    }

    fn conditional_range_reader<'a>(&'a self, body: &'a Blob, condition: &[u8]) -> Option<Box<dyn RangeReader + 'a>> {
        crate::fingerprint::reader(body, condition)
    }

    /// The store runs no transactions.
    fn execute(&self, _: &Blob, _: TxnId, _: Timestamp, _: &[(Key, Bytes)]) -> Execution {
        Execution::default()
    }
}
