//! The table `accord.dropped`, which lists what UNDROP can return.

use super::tables::{SystemColumn, clustering, partition, regular};
use crate::wire_type::{Cell, WireType, bigint, text};
use cql_txn::{Removal, Schema};
use protocol::Micros;

const T: WireType = WireType::TEXT;

pub(super) const COLUMNS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("schema_version", WireType::BIGINT),
    regular("dropped_at", WireType::TIMESTAMP),
    regular("kept_until", WireType::TIMESTAMP),
    regular("state", T),
    regular("statement", T),
];

pub(super) fn rows(schema: &Schema) -> Vec<Vec<Cell>> {
    let timestamp = |time: Micros| bigint((time.0 / 1000).cast_signed());
    let rows = schema.retention.entries.iter().map(|entry| {
        // The keyspace may have returned under another name since.
        let current = schema.keyspaces.values().find(|keyspace| keyspace.id == entry.keyspace.id);
        vec![
            text(&current.unwrap_or(&entry.keyspace).name),
            text(entry.table_name().unwrap_or_default()),
            bigint(entry.version.cast_signed()),
            timestamp(entry.at),
            if entry.is_freed { None } else { timestamp(entry.until()) },
            text(if entry.is_freed { "freed for lack of disk space" } else { "kept" }),
            text(match entry.removal {
                Removal::Table(_) => "DROP TABLE",
                Removal::Rows(_) => "TRUNCATE",
                Removal::Keyspace(_) => "DROP KEYSPACE",
            }),
        ]
    });
    let mut rows = Vec::from_iter(rows);
    rows.sort_by(|one, other| one[..3].cmp(&other[..3]));
    rows
}
