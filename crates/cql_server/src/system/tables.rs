//! Definitions of the system tables.

use super::rows::{self, View};
use super::{auth, estimates, traces, view_builds, views, virtual_tables};
use crate::backend::VirtualTable;
use crate::statistics::Record;
use crate::traces::Traces;
use crate::wire_type::{Cell, WireType};
use cql_txn::roles::{Catalog, Need, Permission, Resource, Rights};

pub(crate) use cql_txn::is_system_keyspace;

/// A table answered from memory.
pub(crate) struct SystemTable {
    pub(crate) keyspace: &'static str,
    pub(crate) name: &'static str,
    /// In the order of `SELECT *`: partition key, clustering, the rest by name.
    pub(crate) columns: &'static [SystemColumn],
    pub(crate) comment: &'static str,
    pub(crate) source: Source,
}

impl SystemTable {
    /// Whether every logged-in role may query the table, because drivers do or because it shows each role its own rows.
    pub(crate) fn is_public(&self) -> bool {
        matches!(
            (self.keyspace, self.name),
            ("system", "local" | "peers" | "peers_v2" | "size_estimates" | "table_estimates")
                | (NODE_KEYSPACE, "columns" | "dropped")
                | ("system_schema" | VIRTUAL | TRACES, _)
        ) || matches!(self.source, Source::Statistics(_) | Source::Requests | Source::ViewBuilds | Source::Jobs)
    }

    /// The permission to read all rows.
    pub(crate) fn need(&self) -> Need {
        Need::new(Permission::Select, &self.resource())
    }

    pub(crate) fn resource(&self) -> Resource {
        Resource::Table(self.keyspace.to_owned(), self.name.to_owned())
    }
}

/// Where the rows of a table come from.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    /// The port computes all rows, with one cell per column.
    Port(fn(&View<'_>) -> Vec<Vec<Cell>>),
    /// The node computes the rows on request.
    Node(VirtualTable),
    /// The port computes the rows from the sizes that the node reports.
    Estimates,
    /// The port lists its connections.
    Clients,
    /// The ports of all nodes list their running requests, as the reader may see them.
    Requests,
    /// The port lists its statistics, as the reader may see them.
    Statistics(Record),
    /// The node finds the largest partitions, and the port keeps those that the reader may see.
    LargestPartitions,
    /// The port lists the builds of views, with the reasons that the reader may see.
    ViewBuilds,
    /// The port lists the jobs, with the reasons that the reader may see.
    Jobs,
    /// The port renames the settings that the node reports.
    Settings,
    /// The node asks the cluster for the outcome of one transaction.
    Outcomes,
    /// The node reads a page of the cluster's changes.
    Feed,
    /// The rows come from the cached roles, as the reader may see them.
    Roles(fn(&Catalog, &Rights) -> Vec<Vec<Cell>>),
    /// The rows come from the stored request traces.
    Traces(fn(&Traces) -> Vec<Vec<Cell>>),
}

/// A column of a system table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SystemColumn {
    pub(crate) name: &'static str,
    pub(crate) ty: WireType,
    pub(crate) kind: ColumnKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ColumnKind {
    Partition,
    Clustering,
    Static,
    Regular,
}

pub(super) const fn partition(name: &'static str, ty: WireType) -> SystemColumn {
    SystemColumn { name, ty, kind: ColumnKind::Partition }
}

pub(super) const fn clustering(name: &'static str, ty: WireType) -> SystemColumn {
    SystemColumn { name, ty, kind: ColumnKind::Clustering }
}

pub(super) const fn regular(name: &'static str, ty: WireType) -> SystemColumn {
    SystemColumn { name, ty, kind: ColumnKind::Regular }
}

const T: WireType = WireType::TEXT;

const TRACES: &str = "system_traces";
const VIRTUAL: &str = "system_virtual_schema";
/// The keyspace of the virtual tables that expose a node's state.
pub(super) const NODE_KEYSPACE: &str = "accord";
pub(super) const VIRTUAL_KEYSPACES: [&str; 3] = [NODE_KEYSPACE, views::KEYSPACE, VIRTUAL];

/// The system keyspaces that `system_schema.keyspaces` lists.
pub(crate) fn described_keyspaces() -> impl Iterator<Item = &'static str> {
    ["system", auth::KEYSPACE, "system_distributed", "system_schema", TRACES].into_iter()
}

/// All system keyspaces that have tables, including the virtual ones.
pub(super) fn all_keyspaces() -> impl Iterator<Item = &'static str> {
    described_keyspaces().chain(VIRTUAL_KEYSPACES)
}

pub(crate) fn find(keyspace: &str, name: &str) -> Option<&'static SystemTable> {
    all().find(|table| table.keyspace == keyspace && table.name == name)
}

/// All system tables, including virtual tables.
pub(crate) fn all() -> impl Iterator<Item = &'static SystemTable> {
    ordinary().chain(of_node())
}

/// The system tables that `system_schema` describes.
pub(crate) fn ordinary() -> impl Iterator<Item = &'static SystemTable> {
    TABLES.iter().chain(auth::TABLES)
}

/// The virtual tables, which `system_virtual_schema` describes.
pub(crate) fn of_node() -> impl Iterator<Item = &'static SystemTable> {
    virtual_tables::TABLES.iter().chain(views::TABLES).chain(VIRTUAL_SCHEMA)
}

const fn table(
    (keyspace, name): (&'static str, &'static str),
    columns: &'static [SystemColumn],
    rows: fn(&View<'_>) -> Vec<Vec<Cell>>,
) -> SystemTable {
    SystemTable { keyspace, name, columns, comment: "", source: Source::Port(rows) }
}

const fn traced(
    name: &'static str,
    columns: &'static [SystemColumn],
    rows: fn(&Traces) -> Vec<Vec<Cell>>,
) -> SystemTable {
    SystemTable { keyspace: TRACES, name, columns, comment: "", source: Source::Traces(rows) }
}

const fn estimated(name: &'static str, columns: &'static [SystemColumn]) -> SystemTable {
    SystemTable { keyspace: "system", name, columns, comment: "", source: Source::Estimates }
}

fn empty(_: &View<'_>) -> Vec<Vec<Cell>> {
    Vec::new()
}

static TABLES: &[SystemTable] = &[
    table(("system", "local"), LOCAL, rows::local),
    table(("system", "peers"), PEERS, rows::peers),
    table(("system", "peers_v2"), PEERS_V2, rows::peers_v2),
    table(("system", "prepared_statements"), PREPARED_STATEMENTS, empty),
    estimated("size_estimates", estimates::SIZE_ESTIMATES),
    estimated("table_estimates", estimates::TABLE_ESTIMATES),
    table(("system", "IndexInfo"), INDEX_INFO, rows::index_info),
    table(("system", "built_views"), view_builds::BUILT, view_builds::built),
    table(("system", "view_builds_in_progress"), view_builds::IN_PROGRESS, view_builds::in_progress),
    table(("system_distributed", "view_build_status"), view_builds::STATUS, view_builds::status),
    table(("system_schema", "keyspaces"), SCHEMA_KEYSPACES, rows::keyspaces),
    table(("system_schema", "tables"), SCHEMA_TABLES, rows::tables),
    table(("system_schema", "columns"), SCHEMA_COLUMNS, rows::columns),
    table(("system_schema", "types"), SCHEMA_TYPES, rows::types),
    table(("system_schema", "functions"), SCHEMA_FUNCTIONS, empty),
    table(("system_schema", "aggregates"), SCHEMA_AGGREGATES, empty),
    table(("system_schema", "indexes"), SCHEMA_INDEXES, rows::indexes),
    table(("system_schema", "triggers"), SCHEMA_TRIGGERS, empty),
    table(("system_schema", "views"), SCHEMA_VIEWS, rows::views),
    table(("system_schema", "dropped_columns"), SCHEMA_DROPPED, rows::dropped_columns),
    table(("system_schema", "column_masks"), SCHEMA_MASKS, empty),
    traced("events", traces::EVENTS, traces::events),
    traced("sessions", traces::SESSIONS, traces::sessions),
];

static VIRTUAL_SCHEMA: &[SystemTable] = &[
    table((VIRTUAL, "columns"), SCHEMA_COLUMNS, rows::virtual_columns),
    table((VIRTUAL, "keyspaces"), &[partition("keyspace_name", T)], rows::virtual_keyspaces),
    table((VIRTUAL, "tables"), VIRTUAL_TABLES, rows::virtual_tables),
];

const LOCAL: &[SystemColumn] = &[
    partition("key", T),
    regular("bootstrapped", T),
    regular("broadcast_address", WireType::INET),
    regular("broadcast_port", WireType::INT),
    regular("cluster_name", T),
    regular("cql_version", T),
    regular("data_center", T),
    regular("gossip_generation", WireType::INT),
    regular("host_id", WireType::UUID),
    regular("listen_address", WireType::INET),
    regular("listen_port", WireType::INT),
    regular("native_protocol_version", T),
    regular("partitioner", T),
    regular("rack", T),
    regular("release_version", T),
    regular("rpc_address", WireType::INET),
    regular("rpc_port", WireType::INT),
    regular("schema_version", WireType::UUID),
    regular("tokens", WireType::TEXT_SET),
    regular("truncated_at", WireType::TRUNCATIONS),
];

const PEERS: &[SystemColumn] = &[
    partition("peer", WireType::INET),
    regular("data_center", T),
    regular("host_id", WireType::UUID),
    regular("preferred_ip", WireType::INET),
    regular("rack", T),
    regular("release_version", T),
    regular("rpc_address", WireType::INET),
    regular("schema_version", WireType::UUID),
    regular("tokens", WireType::TEXT_SET),
];

const PEERS_V2: &[SystemColumn] = &[
    partition("peer", WireType::INET),
    clustering("peer_port", WireType::INT),
    regular("data_center", T),
    regular("host_id", WireType::UUID),
    regular("native_address", WireType::INET),
    regular("native_port", WireType::INT),
    regular("preferred_ip", WireType::INET),
    regular("preferred_port", WireType::INT),
    regular("rack", T),
    regular("release_version", T),
    regular("schema_version", WireType::UUID),
    regular("tokens", WireType::TEXT_SET),
];

const PREPARED_STATEMENTS: &[SystemColumn] =
    &[partition("prepared_id", WireType::BLOB), regular("logged_keyspace", T), regular("query_string", T)];

/// As in Cassandra, `table_name` holds the keyspace.
const INDEX_INFO: &[SystemColumn] =
    &[partition("table_name", T), clustering("index_name", T), regular("value", WireType::BLOB)];

const SCHEMA_KEYSPACES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    regular("durable_writes", WireType::BOOLEAN),
    regular("replication", WireType::TEXT_MAP),
];

pub(super) const SCHEMA_TABLES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    regular("additional_write_policy", T),
    regular("allow_auto_snapshot", WireType::BOOLEAN),
    regular("auto_repair", WireType::TEXT_MAP),
    regular("bloom_filter_fp_chance", WireType::DOUBLE),
    regular("caching", WireType::TEXT_MAP),
    regular("cdc", WireType::BOOLEAN),
    regular("comment", T),
    regular("compaction", WireType::TEXT_MAP),
    regular("compression", WireType::TEXT_MAP),
    regular("crc_check_chance", WireType::DOUBLE),
    regular("dclocal_read_repair_chance", WireType::DOUBLE),
    regular("default_time_to_live", WireType::INT),
    regular("extensions", WireType::BLOB_MAP),
    regular("fast_path", WireType::TEXT_MAP),
    regular("flags", WireType::TEXT_SET),
    regular("gc_grace_seconds", WireType::INT),
    regular("id", WireType::UUID),
    regular("incremental_backups", WireType::BOOLEAN),
    regular("max_index_interval", WireType::INT),
    regular("memtable", T),
    regular("memtable_flush_period_in_ms", WireType::INT),
    regular("min_index_interval", WireType::INT),
    regular("read_repair", T),
    regular("read_repair_chance", WireType::DOUBLE),
    regular("speculative_retry", T),
    regular("transactional_migration_from", T),
    regular("transactional_mode", T),
];

const SCHEMA_COLUMNS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("column_name", T),
    regular("clustering_order", T),
    regular("column_name_bytes", WireType::BLOB),
    regular("kind", T),
    regular("position", WireType::INT),
    regular("type", T),
];

const SCHEMA_TYPES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("type_name", T),
    regular("field_names", WireType::TEXT_LIST),
    regular("field_types", WireType::TEXT_LIST),
];

const SCHEMA_FUNCTIONS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("function_name", T),
    clustering("argument_types", WireType::TEXT_LIST),
    regular("argument_names", WireType::TEXT_LIST),
    regular("body", T),
    regular("called_on_null_input", WireType::BOOLEAN),
    regular("language", T),
    regular("return_type", T),
];

const SCHEMA_AGGREGATES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("aggregate_name", T),
    clustering("argument_types", WireType::TEXT_LIST),
    regular("final_func", T),
    regular("initcond", T),
    regular("return_type", T),
    regular("state_func", T),
    regular("state_type", T),
];

const SCHEMA_INDEXES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("index_name", T),
    regular("kind", T),
    regular("options", WireType::TEXT_MAP),
];

const SCHEMA_TRIGGERS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("trigger_name", T),
    regular("options", WireType::TEXT_MAP),
];

pub(super) const SCHEMA_VIEWS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("view_name", T),
    regular("additional_write_policy", T),
    regular("allow_auto_snapshot", WireType::BOOLEAN),
    regular("auto_repair", WireType::TEXT_MAP),
    regular("base_table_id", WireType::UUID),
    regular("base_table_name", T),
    regular("bloom_filter_fp_chance", WireType::DOUBLE),
    regular("caching", WireType::TEXT_MAP),
    regular("cdc", WireType::BOOLEAN),
    regular("comment", T),
    regular("compaction", WireType::TEXT_MAP),
    regular("compression", WireType::TEXT_MAP),
    regular("crc_check_chance", WireType::DOUBLE),
    regular("dclocal_read_repair_chance", WireType::DOUBLE),
    regular("default_time_to_live", WireType::INT),
    regular("extensions", WireType::BLOB_MAP),
    regular("gc_grace_seconds", WireType::INT),
    regular("id", WireType::UUID),
    regular("include_all_columns", WireType::BOOLEAN),
    regular("incremental_backups", WireType::BOOLEAN),
    regular("max_index_interval", WireType::INT),
    regular("memtable", T),
    regular("memtable_flush_period_in_ms", WireType::INT),
    regular("min_index_interval", WireType::INT),
    regular("read_repair", T),
    regular("read_repair_chance", WireType::DOUBLE),
    regular("speculative_retry", T),
    regular("where_clause", T),
];

const SCHEMA_DROPPED: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("column_name", T),
    regular("dropped_time", WireType::TIMESTAMP),
    regular("kind", T),
    regular("type", T),
];

const SCHEMA_MASKS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("column_name", T),
    regular("function_keyspace", T),
    regular("function_name", T),
];

const VIRTUAL_TABLES: &[SystemColumn] =
    &[partition("keyspace_name", T), clustering("table_name", T), regular("comment", T)];
