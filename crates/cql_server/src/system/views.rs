//! The virtual tables of `system_views` that tools for Cassandra read.

use super::comments;
use super::statistics::MEBIBYTES;
use super::tables::{Source, SystemColumn, SystemTable, clustering, partition, regular};
use crate::backend::{Field, SizeTable, VirtualRow, VirtualTable};
use crate::clients::{Client, Clients};
use crate::statistics::ANONYMOUS;
use crate::wire_type::{Cell, WireType, bigint, boolean, inet, int, text, text_map};

pub(super) const KEYSPACE: &str = "system_views";

const T: WireType = WireType::TEXT;

pub(super) static TABLES: &[SystemTable] = &[
    SystemTable {
        keyspace: KEYSPACE,
        name: "clients",
        columns: CLIENTS,
        comment: "the clients that are connected to this node",
        source: Source::Clients,
    },
    SystemTable {
        keyspace: KEYSPACE,
        name: "disk_usage",
        columns: MEBIBYTES,
        comment: "the estimated size of each table in this node's files",
        source: Source::Node(VirtualTable::Sizes(SizeTable::DiskUsage)),
    },
    SystemTable {
        keyspace: KEYSPACE,
        name: "max_partition_size",
        columns: MEBIBYTES,
        comment: "the largest partition of each table on this node",
        source: Source::Node(VirtualTable::Sizes(SizeTable::MaxPartitionSize)),
    },
    SystemTable {
        keyspace: KEYSPACE,
        name: "schema_comments",
        columns: comments::COLUMNS,
        comment: "the comments on keyspaces, tables, columns, types and fields",
        source: Source::Port(comments::rows),
    },
    SystemTable {
        keyspace: KEYSPACE,
        name: "settings",
        columns: &[partition("name", T), regular("value", T)],
        comment: "the effective configuration, without secrets",
        source: Source::Settings,
    },
];

const CLIENTS: &[SystemColumn] = &[
    partition("address", WireType::INET),
    clustering("port", WireType::INT),
    regular("authentication_metadata", WireType::TEXT_MAP),
    regular("authentication_mode", T),
    regular("client_options", WireType::TEXT_MAP),
    regular("connection_stage", T),
    regular("driver_name", T),
    regular("driver_version", T),
    regular("hostname", T),
    regular("keyspace_name", T),
    regular("protocol_version", WireType::INT),
    regular("request_count", WireType::BIGINT),
    regular("ssl_cipher_suite", T),
    regular("ssl_enabled", WireType::BOOLEAN),
    regular("ssl_protocol", T),
    regular("username", T),
];

pub(crate) fn clients(clients: &Clients) -> Vec<Vec<Cell>> {
    clients.all().iter().map(|client| client_row(client)).collect()
}

fn client_row(client: &Client) -> Vec<Cell> {
    let state = client.state();
    let options = Vec::from_iter(state.options.iter().map(|(name, value)| (&**name, &**value)));
    let stage = match (state.is_open, state.version) {
        (true, _) => "ready",
        (false, Some(_)) => "authenticating",
        (false, None) => "established",
    };
    vec![
        inet(client.address.ip()),
        int(client.address.port().into()),
        text_map(&[]),
        text(if state.role.is_some() { "Password" } else { "Unauthenticated" }),
        text_map(&options),
        text(stage),
        state.options.get("DRIVER_NAME").and_then(text),
        state.options.get("DRIVER_VERSION").and_then(text),
        // The node makes no DNS lookups.
        text(client.address.ip().to_string()),
        state.keyspace.as_ref().and_then(text),
        state.version.and_then(|version| int(version.into())),
        bigint(client.requests().cast_signed()),
        None,
        boolean(client.is_tls),
        None,
        text(state.role.as_deref().unwrap_or(ANONYMOUS)),
    ]
}

/// Turns the rows of `accord.settings` into ones that are named `section.key`.
pub(crate) fn settings(rows: &[VirtualRow]) -> Vec<VirtualRow> {
    let joined = |row: &VirtualRow| {
        let field = |wanted| row.iter().find(|(name, _)| *name == wanted).map(|(_, field)| field.clone());
        let (Field::Text(section), Field::Text(key)) = (field("section")?, field("name")?) else { return None };
        Some(vec![("name", Field::Text(format!("{section}.{key}"))), ("value", field("value")?)])
    };
    rows.iter().filter_map(joined).collect()
}
