//! The metadata as a replicated value, and the transaction that replaces it.
//!
//! ```text
//! value    format=1 | version u64 | MessagePack                 the higher version wins; the schema starts alike
//! body     schema version u64 | value                           kind 16, version 1
//! result   0 if the value was stored; otherwise 1 | the stored value
//! ```
//!
//! The cluster's metadata is one value, which a transaction replaces. Accord already provides the consensus, and nodes
//! need only the newest epoch.

use crate::{Metadata, install};
use protocol::bundle::Bundling;
use protocol::{
    Blob, Bytes, Entry, EntryList, Execution, Hlc, Indexer, IsVoid, Key, PartitionReader, Purge, RowFormat, SOLE_ENTRY,
    Semantics, Span, TableId, Timestamp, Token, TxnId, UnknownFormat,
};
use serde::{Deserialize, Serialize};

/// The reserved table that stores the metadata.
pub const METADATA_TABLE: TableId = TableId(63);

const FORMAT: u8 = 1;
const HEADER_LEN: usize = 9;
const BODY_KIND: u8 = 16;
const BODY_VERSION: u8 = 1;
const STORED: u8 = 0;
const REFUSED: u8 = 1;

/// A value that a few nodes replicate, and of which every node keeps a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Register {
    /// The [`Metadata`]. Its version is the epoch.
    Metadata,
    /// The [`cql_txn::Schema`].
    Schema,
}

impl Register {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Metadata, Self::Schema];

    /// Where the value is stored, given [`Metadata::group`].
    pub fn key(self, group: u8) -> Key {
        match self {
            Self::Metadata => Key::with_token(group, Token(0), METADATA_TABLE, b"metadata"),
            Self::Schema => cql_txn::schema_key(group),
        }
    }

    /// The version of a stored value, or zero.
    pub fn version_of(value: &[u8]) -> u64 {
        cql_txn::SchemaLog::version_of(value).unwrap_or(0)
    }
}

pub(crate) fn header(version: u64) -> Vec<u8> {
    [&[FORMAT][..], &version.to_be_bytes()].concat()
}

pub(crate) fn open(value: &[u8]) -> Option<(u64, &[u8])> {
    let (version, body) = value.strip_prefix(&[FORMAT])?.split_first_chunk()?;
    Some((u64::from_be_bytes(*version), body))
}

/// A write transaction that stores the next epoch, unless the metadata or the schema has changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposal {
    /// The keys of both registers.
    pub keys: Vec<Key>,
    /// The body.
    pub body: Blob,
}

impl Proposal {
    pub(crate) fn new(next: &Metadata, value: &[u8], schema_version: u64) -> Self {
        let bytes = [&schema_version.to_be_bytes(), value].concat().into();
        let keys = [Register::Schema, Register::Metadata].map(|register| register.key(next.group)).to_vec();
        Self { keys, body: Blob { kind: BODY_KIND, version: BODY_VERSION, bytes } }
    }

    /// The value that a refused proposal has found; `None` if it was stored.
    pub(crate) fn conflict(result: &Blob) -> Option<&[u8]> {
        (*result.bytes != [STORED]).then(|| result.bytes.get(1..).unwrap_or_default())
    }
}

fn execute(body: &[u8], data: &[(Key, Bytes)]) -> Option<Execution> {
    let (schema_version, value) = body.split_first_chunk()?;
    let [(_, schema), (key, stored)] = data else { return None };
    // Epoch 1 is not stored.
    let is_next = Register::version_of(value).checked_sub(1) == Some(Register::version_of(stored).max(1));
    let result = |bytes: Vec<u8>| Blob { kind: BODY_KIND, version: BODY_VERSION, bytes: bytes.into() };
    Some(if is_next && Register::version_of(schema) == u64::from_be_bytes(*schema_version) {
        Execution { writes: vec![(key.clone(), Bytes::copy_of(value))], result: result(vec![STORED]) }
    } else {
        Execution { writes: Vec::new(), result: result([&[REFUSED], &stored[..]].concat()) }
    })
}

fn is_own(body: &Blob) -> bool {
    matches!(body.kind, BODY_KIND | install::BODY_KIND)
}

/// Adds the metadata and its transactions to a language.
#[derive(Clone, Copy, Debug)]
pub struct WithMetadata<L>(pub L);

#[deny(clippy::missing_trait_methods, reason = "a default method would hide that of the language")]
impl<L: Semantics> Semantics for WithMetadata<L> {
    fn check_format(&self, body: &Blob) -> Result<(), UnknownFormat> {
        if is_own(body) && body.version == BODY_VERSION { Ok(()) } else { self.0.check_format(body) }
    }

    fn is_costly(&self, body: &Blob, data_bytes: usize) -> bool {
        !is_own(body) && self.0.is_costly(body, data_bytes)
    }

    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        if !is_own(body) {
            return self.0.read(body, key, rows, at);
        }
        let value = rows.get(SOLE_ENTRY).unwrap_or_default();
        value[..if key.table == METADATA_TABLE { value.len() } else { value.len().min(HEADER_LEN) }].to_vec()
    }

    fn reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> protocol::KeyReader<'a> {
        if is_own(body) { Box::new(move |key, rows| self.read(body, key, rows, at)) } else { self.0.reader(body, at) }
    }

    fn range_reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> Option<Box<dyn protocol::RangeReader + 'a>> {
        self.0.range_reader(body, at)
    }

    fn conditional_range_reader<'a>(
        &'a self,
        body: &'a Blob,
        condition: &[u8],
    ) -> Option<Box<dyn protocol::RangeReader + 'a>> {
        self.0.conditional_range_reader(body, condition)
    }

    fn has_taken_effect(&self, result: &Blob) -> bool {
        self.0.has_taken_effect(result)
    }

    fn is_bulk(&self, body: &Blob) -> bool {
        self.0.is_bulk(body)
    }

    fn is_blind(&self, body: &Blob) -> bool {
        !is_own(body) && self.0.is_blind(body)
    }

    fn size_limits(&self, body: &Blob) -> protocol::SizeLimits {
        self.0.size_limits(body)
    }

    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        match body.kind {
            BODY_KIND => execute(&body.bytes, data).unwrap_or_default(),
            install::BODY_KIND => install::execute(&body.bytes, data),
            _ => self.0.execute(body, id, at, data),
        }
    }

    fn bundling(&self, body: &Blob) -> Bundling {
        if is_own(body) { Bundling::Never } else { self.0.bundling(body) }
    }

    fn read_after(&self, body: &Blob, key: &Key, data: &[u8], write: &[u8]) -> Option<Vec<u8>> {
        self.0.read_after(body, key, data, write)
    }

    fn compose(&self, body: &Blob, first: &[u8], second: &[u8]) -> Option<Vec<u8>> {
        self.0.compose(body, first, second)
    }

    fn of_member(&self, table: TableId, write: Bytes, index: usize) -> Bytes {
        self.0.of_member(table, write, index)
    }

    fn evades_views(&self, body: &Blob, keys: &[Key], generation: &dyn Fn(TableId) -> Option<u32>) -> bool {
        self.0.evades_views(body, keys, generation)
    }

    fn evades_capture(&self, body: &Blob, keys: &[Key], is_captured: &dyn Fn(TableId) -> bool) -> bool {
        self.0.evades_capture(body, keys, is_captured)
    }

    fn refuse(&self, why: &str) -> Execution {
        self.0.refuse(why)
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would hide that of the language")]
impl<L: RowFormat> RowFormat for WithMetadata<L> {
    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        match table {
            METADATA_TABLE if open(write).is_none() => Err(UnknownFormat("the cluster metadata".to_owned())),
            METADATA_TABLE => Ok(vec![(Bytes::copy_of(SOLE_ENTRY), Bytes::copy_of(write))]),
            _ => self.0.entries(table, at, write),
        }
    }

    fn list_entries(
        &self,
        table: TableId,
        at: Timestamp,
        write: &[u8],
        list: &mut EntryList,
    ) -> Result<(), UnknownFormat> {
        match table {
            METADATA_TABLE => self.entries(table, at, write).map(|entries| *list = entries.into()),
            _ => self.0.list_entries(table, at, write, list),
        }
    }

    fn captured_as(&self, table: TableId, write: &[u8]) -> Option<protocol::ChangeKind> {
        if table == METADATA_TABLE { None } else { self.0.captured_as(table, write) }
    }

    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        self.0.split(table, partition)
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        if table == METADATA_TABLE { Ok(Bytes::copy_of(one.max(other))) } else { self.0.merge(table, name, one, other) }
    }

    fn merge_in_place(
        &self,
        table: TableId,
        entry: &Entry,
        one: &mut Bytes,
        scratch: &mut Vec<u8>,
    ) -> Result<(), UnknownFormat> {
        match table {
            METADATA_TABLE => self.merge(table, &entry.0, one, &entry.1).map(|merged| *one = merged),
            _ => self.0.merge_in_place(table, entry, one, scratch),
        }
    }

    fn check(&self, table: TableId, name: &[u8], value: &[u8]) -> Result<(), UnknownFormat> {
        match table {
            METADATA_TABLE => open(value).map(drop).ok_or_else(|| UnknownFormat("the cluster metadata".to_owned())),
            _ => self.0.check(table, name, value),
        }
    }

    fn is_void_entry(&self, table: TableId, header: Option<&[u8]>, name: &[u8], value: &[u8]) -> bool {
        table != METADATA_TABLE && self.0.is_void_entry(table, header, name, value)
    }

    fn deleted_spans(&self, table: TableId, header: &[u8], horizon: Hlc) -> Vec<Span> {
        self.0.deleted_spans(table, header, horizon)
    }

    fn without_sweep_marks(&self, table: TableId, header: &[u8]) -> Option<Bytes> {
        self.0.without_sweep_marks(table, header)
    }

    fn is_void<'h>(&self, table: TableId, header: Option<&'h [u8]>) -> IsVoid<'h> {
        if table == METADATA_TABLE { Box::new(|_, _| false) } else { self.0.is_void(table, header) }
    }

    fn purge<'h>(&self, table: TableId, header: Option<&'h [u8]>, horizon: Hlc) -> Purge<'h> {
        match table {
            METADATA_TABLE => Box::new(|_, value| Some(value.clone())),
            _ => self.0.purge(table, header, horizon),
        }
    }

    fn written_from(&self, table: TableId, name: &[u8], value: &Bytes, floor: Hlc) -> Option<Bytes> {
        if table == METADATA_TABLE { Some(value.clone()) } else { self.0.written_from(table, name, value, floor) }
    }

    fn values_before(&self, table: TableId, name: &[u8], value: &Bytes, before: Hlc) -> Option<Bytes> {
        if table == METADATA_TABLE { None } else { self.0.values_before(table, name, value, before) }
    }

    fn horizon_may_fall(&self) -> bool {
        self.0.horizon_may_fall()
    }

    fn purge_due(&self, table: TableId, name: &[u8], value: &[u8], purged: Hlc) -> Option<Hlc> {
        if table == METADATA_TABLE { None } else { self.0.purge_due(table, name, value, purged) }
    }

    fn indexer(&self, definition: &[u8]) -> Option<Indexer> {
        self.0.indexer(definition)
    }
}
