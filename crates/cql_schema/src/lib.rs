//! The schema: keyspaces, tables, columns and their ids.
//!
//! The whole schema is stored under one reserved key, and a DDL statement is a write to that key. Table and column ids
//! are never reused, so a transaction bound before a table was dropped and recreated cannot touch the new table.
//!
//! [`resolve`] turns a parsed statement into a [`ddl::Ddl`], which [`ddl::apply_ddl`] applies to a [`Schema`].
#![deny(missing_docs)]

mod check;
mod comments;
pub mod ddl;
mod difference;
mod dropped;
pub(crate) mod feed;
mod fence;
mod former;
mod index;
pub mod index_terms;
mod job;
mod kept_deletions;
mod log;
mod mode_change;
pub(crate) mod options;
mod redaction;
mod replication;
pub mod resolve;
mod retention;
mod staging;
#[cfg(test)]
mod testing;
mod types;
mod unique;
mod version1;
mod view;
mod warnings;

pub use comments::Commented;
pub use difference::ChangedTables;
pub use dropped::DroppedColumn;
pub use feed::FeedState;
pub use fence::{Fence, Pause};
pub use index::Index;
pub use index::{SIMILARITY_FUNCTION, VECTOR_TUNING};
pub use job::{Job, JobProgress, JobState, JobStatement, JobTable, JobWork};
pub use log::SchemaLog;
pub use mode_change::{Frozen, ModeChange};
pub use options::Setting;
pub use redaction::QUOTED_DUPLICATES;
pub use replication::{Electorate, Layout, Replication};
pub use retention::{RETENTION_PERIOD, Removal, Retained, Retention};
pub use unique::UniqueIndex;
pub use view::{Build, View, ViewKind, is_index_table_name};

use cql_value::error::Error;

use cql_value::{Type, UserType};
use imbl::OrdMap;
use protocol::{Key, TableId, Token};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Blob kind of a DDL statement.
pub const BLOB_DDL: u8 = 3;

/// The table id under which the schema itself is stored.
pub const SCHEMA_TABLE: TableId = TableId(0);

/// The table option with the variant of a hardened table. Only the schema that a CQL port describes has it.
pub const HARDENED_OPTIONS: &str = "hardened_options";

/// The stored option of a serial table. No statement can name it.
const SERIAL: &str = "hardened_serial";

/// Lower table ids are reserved for internal tables.
const FIRST_TABLE: u32 = TableId::FIRST_OF_USERS.0;

const FIRST_HARDENED_TABLE: u32 = 1 << 31;

/// First byte of a stored schema.
const FORMAT: u8 = 1;

/// Length of the stored header: the format byte and the schema version.
const HEAD_BYTES: usize = 9;

/// The key that stores the schema, in the largest replication group.
pub fn schema_key(largest_group: u8) -> Key {
    Key::with_token(largest_group, Token(0), SCHEMA_TABLE, b"schema")
}

/// All keyspaces at one version. A clone shares them with the original, so it takes constant time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Schema {
    /// The number of DDL statements that have changed the schema.
    pub version: u64,
    /// The replication group of the schema and the roles: the number of founding nodes, at most nine.
    pub largest_group: u8,
    /// The keyspaces by name.
    pub keyspaces: OrdMap<String, Keyspace>,
    pub(crate) next_keyspace: u32,
    pub(crate) next_table: u32,
    /// A schema that has never had a captured table is encoded as in the first release.
    #[serde(default, skip_serializing_if = "FeedState::is_unused")]
    pub feed: FeedState,
    /// What can be undone. Once it is used, its encoding follows that of the other fields.
    #[serde(skip)]
    pub retention: Retention,
}

/// A keyspace with its replication, tables and user types.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Keyspace {
    /// The keyspace id, which is never reused.
    pub id: u32,
    /// The keyspace name.
    pub name: String,
    /// The replication factor and options.
    pub replication: Replication,
    /// Reported to drivers only; writes are always durable.
    pub durable_writes: bool,
    /// The tables by name.
    pub tables: OrdMap<String, Table>,
    /// The types by name.
    pub types: OrdMap<String, UserType>,
    /// The comments on the keyspace, its types and their fields, which [`Self::comment`] reads. A keyspace without any is
    /// encoded as in the first release.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub comments: OrdMap<String, String>,
}

impl Keyspace {
    /// The replication group of the keys of a table, which is the same for all tables of the keyspace.
    pub fn group_of(&self, _table: &Table) -> u8 {
        self.replication.group()
    }
}

/// A table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Table {
    /// The table id, which is never reused.
    pub id: TableId,
    /// The table name.
    pub name: String,
    /// Columns in the order of `SELECT *`: partition key, clustering, static by name, regular by name.
    pub columns: Vec<Column>,
    /// The id that the next added column gets.
    pub next_column: u16,
    /// Whether rows go through Accord.
    pub transactional_mode: TransactionalMode,
    /// The text of the other options, as given. [`Self::settings`] parses it.
    pub options: BTreeMap<String, String>,
    /// The secondary indexes, sorted by name. A table without any is encoded as in the first release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<Index>,
}

/// A column.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Column {
    /// The column id, which is never reused within the table.
    pub id: u16,
    /// The column name.
    pub name: String,
    /// The column type.
    pub ty: Type,
    /// Whether this is a key, static or regular column.
    pub kind: ColumnKind,
    /// Whether a clustering column sorts in descending order.
    pub descending: bool,
}

/// The role of a column, in the order of `SELECT *`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ColumnKind {
    /// Part of the partition key.
    PartitionKey,
    /// Orders rows within a partition.
    Clustering,
    /// One value per partition.
    Static,
    /// One value per row.
    Regular,
}

/// Whether a table is transactional.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TransactionalMode {
    /// Reads and writes use quorums, and the newest timestamp wins.
    Off,
    /// Every read and write is a transaction.
    Full,
}

impl TransactionalMode {
    /// The value of the `transactional_mode` option.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Full => "full",
        }
    }
}

/// The protocol that replicates a table's rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Storage {
    /// Transactions.
    #[default]
    Accord,
    /// Tunable quorums.
    Quorum,
    /// Byzantine quorums and signed writes.
    Hardened,
}

impl Storage {
    /// Whether `table` is the id of a hardened table. Such ids come from [`Schema::hardened`] only.
    pub fn is_hardened(table: TableId) -> bool {
        table.0 >= FIRST_HARDENED_TABLE
    }
}

impl Schema {
    /// The id that the next keyspace gets.
    pub fn next_keyspace(&self) -> u32 {
        self.next_keyspace
    }

    /// An empty schema for hardened tables. The administrator signs it, and Accord does not store it.
    pub fn hardened(largest_group: u8) -> Self {
        Self { next_table: FIRST_HARDENED_TABLE, ..Self::new(largest_group) }
    }

    /// This schema with the tables and types of `hardened`, which hide any of the same name.
    pub fn with_hardened(&self, hardened: &Self) -> Self {
        let mut both = Self { version: self.version.saturating_add(hardened.version), ..self.clone() };
        for (name, added) in &hardened.keyspaces {
            let keyspace = both.keyspaces.entry(name.clone()).or_insert_with(|| added.clone());
            keyspace.tables.extend(added.tables.clone());
            keyspace.types = added.types.clone().into_iter().chain(std::mem::take(&mut keyspace.types)).collect();
        }
        both
    }

    /// All tables, each with its keyspace.
    pub fn tables(&self) -> impl Iterator<Item = (&Keyspace, &Table)> {
        self.keyspaces.values().flat_map(|keyspace| keyspace.tables.values().map(move |table| (keyspace, table)))
    }

    /// The schema of a new cluster whose largest replication group is `largest_group`.
    pub fn new(largest_group: u8) -> Self {
        Self {
            version: 0,
            largest_group,
            keyspaces: OrdMap::new(),
            next_keyspace: 1,
            next_table: FIRST_TABLE,
            feed: FeedState::default(),
            retention: Retention::default(),
        }
    }

    /// A schema of tables whose rows the caller holds, for `prepare_local`. Each has its keyspace, its name and
    /// its columns in the order of `SELECT *`.
    pub fn of_local_tables<'n>(tables: impl Iterator<Item = (&'n str, &'n str, Vec<Column>)>) -> Self {
        let mut schema = Self::new(1);
        for (id, (keyspace, name, columns)) in (FIRST_TABLE..).zip(tables) {
            let keyspace = schema.keyspaces.entry(keyspace.to_owned()).or_insert_with(|| Keyspace {
                id,
                name: keyspace.to_owned(),
                replication: Replication { factor: 1, options: BTreeMap::new(), layout: None },
                durable_writes: true,
                tables: OrdMap::new(),
                types: OrdMap::new(),
                comments: OrdMap::new(),
            });
            let (next_column, transactional_mode, name) =
                (columns.len() as u16, TransactionalMode::Full, name.to_owned());
            let (options, indexes) = Default::default();
            keyspace.tables.insert(
                name.clone(),
                Table { id: TableId(id), name, columns, next_column, transactional_mode, options, indexes },
            );
        }
        schema
    }

    /// Table `name` of `keyspace`.
    pub fn table(&self, keyspace: &str, name: &str) -> Option<&Table> {
        self.keyspaces.get(keyspace)?.tables.get(name)
    }

    /// User type `name` of `keyspace`.
    pub fn user_type(&self, keyspace: &str, name: &str) -> Option<&UserType> {
        self.keyspaces.get(keyspace)?.types.get(name)
    }

    /// Whether `table` is the id of a table that was dropped or truncated, or of an index that is gone.
    pub fn has_dropped(&self, table: TableId) -> bool {
        let mut tables = self.keyspaces.values().flat_map(|keyspace| keyspace.tables.values());
        (FIRST_TABLE..self.next_table).contains(&table.0)
            && !tables.any(|known| known.id == table || known.indexes.iter().any(|index| index.id == table))
    }

    /// How many tables there are in all keyspaces.
    pub(crate) fn table_count(&self) -> usize {
        self.keyspaces.values().map(|keyspace| keyspace.tables.len()).sum()
    }

    /// Encodes the schema for storage: format byte, schema version, MessagePack body.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = encode_versioned(self.version, self);
        if !self.retention.is_unused() {
            rmp_serde::encode::write(&mut bytes, &self.retention).expect("encoding into a vector cannot fail");
        }
        bytes
    }

    /// Reads the stored form, which may be a [`SchemaLog`] with a snapshot.
    ///
    /// *Errors*: [`cql_value::error::Class::Server`] if the bytes are not exactly one schema of a known format.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        Self::newest(None, bytes)?.ok_or_else(|| Error::server("the stored schema lacks its snapshot"))
    }

    /// [`SchemaLog::replay`] for an encoded log.
    pub fn newest(known: Option<&Self>, stored: &[u8]) -> Result<Option<Self>, Error> {
        let unreadable = || Error::server(format!("the stored schema of {} bytes cannot be read", stored.len()));
        SchemaLog::open(stored).ok_or_else(unreadable)?.replay(known)
    }

    fn decode_snapshot(bytes: &[u8]) -> Result<Self, Error> {
        let schema = || -> Option<Self> {
            let version = stored_version(bytes)?;
            let mut rest = &bytes[HEAD_BYTES..];
            let mut schema: Self = decode_next(&mut rest)?;
            if !rest.is_empty() {
                schema.retention = decode_exactly(rest)?;
            }
            let is_well_formed =
                schema.tables().chain(schema.retention.tables()).all(|(_, table)| table.is_well_formed());
            (schema.version == version && is_well_formed).then_some(schema)
        };
        schema().ok_or_else(|| Error::server(format!("the stored schema of {} bytes cannot be read", bytes.len())))
    }
}

/// The values of `columns` in ordered bytes, such as a clustering key, in the form of [`Table::partition_text`].
pub fn ordered_text(columns: &[Column], ordered: &[u8]) -> String {
    let mut from = cql_value::encoding::Reader(ordered);
    let mut text = String::new();
    for (position, column) in columns.iter().filter(|column| !column.is_tie_breaker()).enumerate() {
        text += &format!("{}{} = ", if position > 0 { ", " } else { "" }, column.name);
        column.ty.put_json(&mut text, column.ty.take_ordered(&mut from, column.descending).as_deref());
    }
    text
}

impl Table {
    /// The column called `name`.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name && !column.is_tie_breaker())
    }

    /// Columns of the partition key, in order.
    pub fn partition_key(&self) -> &[Column] {
        &self.columns[..self.count(ColumnKind::PartitionKey)]
    }

    /// A serialized partition key as `column = value`, with each value in JSON.
    pub fn partition_text(&self, partition: &[u8]) -> String {
        let (columns, mut text) = (self.partition_key(), String::new());
        for (position, column) in columns.iter().enumerate() {
            text += &format!("{}{} = ", if position > 0 { ", " } else { "" }, column.name);
            let value = cql_value::partition_component(partition, position, columns.len());
            column.ty.put_json(&mut text, value.as_deref());
        }
        text
    }

    /// Clustering columns, in order.
    pub fn clustering(&self) -> &[Column] {
        let start = self.count(ColumnKind::PartitionKey);
        &self.columns[start..start + self.count(ColumnKind::Clustering)]
    }

    /// The `default_time_to_live` option in seconds; zero means that writes do not expire by default.
    pub fn default_ttl(&self) -> u32 {
        self.options.get(options::DEFAULT_TTL).and_then(|seconds| seconds.parse().ok()).unwrap_or(0)
    }

    /// For how many seconds a deletion by timestamp is retained.
    pub fn gc_grace(&self) -> u32 {
        let seconds = self.options.get(options::GC_GRACE).map_or(options::GC_GRACE_DEFAULT, String::as_str);
        seconds.parse().unwrap_or(0)
    }

    /// Whether the writers of this hardened table agree on the order of each partition's writes.
    pub fn is_serial(&self) -> bool {
        Storage::is_hardened(self.id) && self.options.contains_key(SERIAL)
    }

    /// Makes a new hardened table serial.
    pub fn make_serial(&mut self) {
        self.options.insert(SERIAL.to_owned(), "true".to_owned());
    }

    /// Whether the columns outside the primary key are counters.
    pub fn has_counters(&self) -> bool {
        self.columns.iter().any(|column| column.ty == Type::Counter)
    }

    /// The mode that is in effect. Counters are always transactional.
    pub fn mode(&self) -> TransactionalMode {
        if self.has_counters() { TransactionalMode::Full } else { self.transactional_mode }
    }

    /// Which protocol replicates the rows.
    pub fn storage(&self) -> Storage {
        match self.transactional_mode {
            _ if Storage::is_hardened(self.id) => Storage::Hardened,
            // The first release stored the mode 'off' for a table with counters, and could not write to it.
            TransactionalMode::Off if !self.has_counters() => Storage::Quorum,
            _ => Storage::Accord,
        }
    }

    /// Puts the columns outside the primary key in the order of `SELECT *`.
    pub(crate) fn sort_columns(&mut self) {
        let keys = self.partition_key().len() + self.clustering().len();
        self.columns[keys..].sort_by(|left, right| (left.kind, &left.name).cmp(&(right.kind, &right.name)));
    }

    fn count(&self, kind: ColumnKind) -> usize {
        self.columns.iter().filter(|column| column.kind == kind).count()
    }

    /// Checks the invariants of a table: unique column ids, columns sorted by kind, and a primary key within the
    /// limits.
    pub(crate) fn is_well_formed(&self) -> bool {
        let mut ids: Vec<u16> = self.columns.iter().map(|column| column.id).collect();
        ids.sort_unstable();
        ids.dedup();
        ids.len() == self.columns.len()
            && ids.last().is_some_and(|last| *last < self.next_column)
            && self.columns.is_sorted_by_key(|column| column.kind)
            && (1..=KEY_COLUMNS_MAX).contains(&self.count(ColumnKind::PartitionKey))
            && self.count(ColumnKind::Clustering) <= KEY_COLUMNS_MAX
    }
}

/// The maximum number of columns in a table.
pub(crate) const COLUMNS_MAX: usize = 1000;

/// The maximum number of partition key columns, and of clustering columns.
pub(crate) const KEY_COLUMNS_MAX: usize = 100;

/// The stored form of the schema or the roles.
pub fn encode_versioned(version: u64, body: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    bytes.extend_from_slice(&version.to_be_bytes());
    rmp_serde::encode::write(&mut bytes, body).expect("encoding into a vector cannot fail");
    bytes
}

/// Decodes the output of [`encode_versioned`].
pub fn decode_versioned<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<(u64, T)> {
    Some((stored_version(bytes)?, decode_exactly(&bytes[HEAD_BYTES..])?))
}

/// The version of the stored schema or roles, without reading the rest.
pub fn stored_version(bytes: &[u8]) -> Option<u64> {
    let (format, rest) = bytes.split_first()?;
    let version = rest.first_chunk()?;
    (*format == FORMAT).then(|| u64::from_be_bytes(*version))
}

/// Decodes exactly one MessagePack value; trailing bytes are an error.
pub fn decode_exactly<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    let mut rest = bytes;
    decode_next(&mut rest).filter(|_| rest.is_empty())
}

/// Takes one MessagePack value from the start of `bytes`.
fn decode_next<'a, T: Deserialize<'a>>(bytes: &mut &[u8]) -> Option<T> {
    let mut deserializer = rmp_serde::Deserializer::new(bytes);
    deserializer.set_max_depth(96);
    T::deserialize(&mut deserializer).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn schema_round_trips_and_rejects_a_wrong_length() {
        let schema = testing::schema();
        let mut bytes = schema.encode();
        assert_eq!(Schema::decode(&bytes).unwrap(), schema);
        assert_eq!(stored_version(&bytes), Some(schema.version));
        bytes.push(0);
        assert!(Schema::decode(&bytes).is_err());
        bytes.truncate(bytes.len() - 2);
        assert!(Schema::decode(&bytes).is_err());
    }

    proptest! {
        #[test]
        fn decoding_corrupt_bytes_never_panics(noise: Vec<u8>, at in 0usize..300, byte: u8) {
            prop_assert!(Schema::decode(&noise).is_err());
            let mut bytes = testing::schema().encode();
            let at = at % bytes.len();
            bytes[at] = byte;
            let _ = Schema::decode(&bytes);
        }
    }
}
