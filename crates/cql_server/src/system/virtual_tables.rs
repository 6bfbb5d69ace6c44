//! The virtual tables of keyspace `accord`, which expose a node's state to CQL clients.
//!
//! Times are in microseconds and sizes in bytes. The rows come from [`Backend::virtual_rows`](crate::Backend::virtual_rows).

use super::tables::{NODE_KEYSPACE, Source, SystemColumn, SystemTable, clustering, partition, regular};
use super::{outcomes, statistics};
use crate::backend::{SizeTable, VirtualTable};
use crate::statistics::Record;
use crate::wire_type::WireType;

const T: WireType = WireType::TEXT;
const I: WireType = WireType::INT;
const L: WireType = WireType::BIGINT;
const B: WireType = WireType::BOOLEAN;

const fn table(
    name: &'static str,
    of: VirtualTable,
    comment: &'static str,
    columns: &'static [SystemColumn],
) -> SystemTable {
    SystemTable { keyspace: NODE_KEYSPACE, name, columns, comment, source: Source::Node(of) }
}

pub(super) static TABLES: &[SystemTable] = &[
    table("auth_caches", VirtualTable::AuthCaches, "lookups in this node's caches of role data", AUTH_CACHES),
    table("blocked_by", VirtualTable::BlockedBy, "blocked transactions on this node and their blockers", BLOCKED_BY),
    table("caches", VirtualTable::Caches, "memory use of this node's caches", CACHES),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "columns",
        columns: &[
            partition("keyspace_name", T),
            clustering("table_name", T),
            clustering("position", I),
            regular("column_name", T),
        ],
        comment: "the columns of each table, in the order in which they were declared",
        source: Source::Port(super::rows::declared_columns),
    },
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "dropped",
        columns: super::dropped::COLUMNS,
        comment: "the dropped or truncated tables and dropped keyspaces that UNDROP can return",
        source: Source::Port(|view| super::dropped::rows(view.schema())),
    },
    table("evidence", VirtualTable::Evidence, "nodes and clients that this node caught lying", EVIDENCE),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "feed",
        columns: super::feed::COLUMNS,
        comment: "the committed changes of tables with cdc = true; query any node by tables and after",
        source: Source::Feed,
    },
    table("health", VirtualTable::Health, "the problems that this node knows of; empty if all is well", HEALTH),
    table("index_builds", VirtualTable::IndexBuilds, "the secondary indexes that this node is building", INDEX_BUILDS),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "jobs",
        columns: super::jobs::COLUMNS,
        comment: "the jobs that change or check the rows of a table, with their progress",
        source: Source::Jobs,
    },
    table("journal", VirtualTable::Journal, "the state of this node's journal", JOURNAL),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "largest_partitions",
        columns: statistics::LARGEST_PARTITIONS,
        comment: "the ten largest partitions of each table on this node",
        source: Source::LargestPartitions,
    },
    table("memory", VirtualTable::Memory, "the memory of each part of this node, and its bound", MEMORY),
    table("metrics", VirtualTable::Metrics, "this node's metrics, as served at /metrics", METRICS),
    table("mode_changes", VirtualTable::ModeChanges, "the tables that are becoming transactional", MODE_CHANGES),
    table("nodes", VirtualTable::Nodes, "all nodes, as this one sees them", NODES),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "outcomes",
        columns: outcomes::COLUMNS,
        comment: "the outcome of a transaction; query any node by txn_id",
        source: Source::Outcomes,
    },
    table("peers", VirtualTable::Peers, "this node's connections to its peers", PEERS),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "requests",
        columns: super::requests::COLUMNS,
        comment: "the running requests of all nodes, oldest first",
        source: Source::Requests,
    },
    table(
        "retained_snapshots",
        VirtualTable::RetainedSnapshots,
        "the snapshots that this node keeps for repeated requests",
        RETAINED_SNAPSHOTS,
    ),
    table("settings", VirtualTable::Settings, "the effective configuration, without secrets", SETTINGS),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "slow_statements",
        columns: statistics::SLOW_STATEMENTS,
        comment: "the last slow statements of this node's clients, newest first",
        source: Source::Statistics(Record::SlowStatements),
    },
    table("snapshots", VirtualTable::Snapshots, "the open snapshots of the cluster that this node holds", SNAPSHOTS),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "statements",
        columns: statistics::STATEMENTS,
        comment: "the statements of this node's clients, those with the most time first",
        source: Source::Statistics(Record::Statements),
    },
    table("stores", VirtualTable::Stores, "the command stores of this node", STORES),
    table("table_reads", VirtualTable::TableReads, "partition reads from this node's storage", TABLE_READS),
    table(
        "table_sizes",
        VirtualTable::Sizes(SizeTable::Tables),
        "what this node stores of each table",
        statistics::TABLE_SIZES,
    ),
    table("transactions", VirtualTable::Transactions, "active transactions on this node, at most 1000", TRANSACTIONS),
    SystemTable {
        keyspace: NODE_KEYSPACE,
        name: "view_builds",
        columns: super::view_builds::COLUMNS,
        comment: "the materialized views and unique indexes, with the state of their builds",
        source: Source::ViewBuilds,
    },
];

const INDEX_BUILDS: &[SystemColumn] =
    &[partition("keyspace_name", T), clustering("name", T), regular("base_table", T), regular("percent", I)];

const NODES: &[SystemColumn] = &[
    partition("node", I),
    regular("client_address", T),
    regular("clock_lead_us", L),
    regular("is_local", B),
    regular("is_up", B),
    regular("peer_address", T),
    regular("reason", T),
    regular("schema_version", L),
    regular("state", T),
    regular("token", L),
];

const STORES: &[SystemColumn] = &[
    partition("store", I),
    regular("blocked", L),
    regular("commands", L),
    regular("held_answers", L),
    regular("keys", L),
    regular("oldest_blocked", T),
    regular("oldest_blocked_us", L),
    regular("row_bytes", L),
    regular("rows", L),
    regular("rows_not_checkpointed", L),
    regular("watched", L),
];

const TRANSACTIONS: &[SystemColumn] = &[
    partition("txn_id", T),
    clustering("place", T),
    regular("age_us", L),
    regular("ballot", T),
    regular("begun_by", I),
    regular("has_client", B),
    regular("keys", I),
    regular("kind", T),
    regular("phase", T),
];

const BLOCKED_BY: &[SystemColumn] = &[
    partition("txn_id", T),
    clustering("store", I),
    clustering("blocked_by", T),
    regular("age_us", L),
    regular("blocker_age_us", L),
    regular("blocker_phase", T),
];

const JOURNAL: &[SystemColumn] = &[
    partition("key", T),
    regular("appended", L),
    regular("batches", L),
    regular("durable", L),
    regular("failure", T),
    regular("index_bytes", L),
    regular("live_bytes", L),
    regular("max_bytes", L),
    regular("pending_bytes", L),
    regular("pending_max_bytes", L),
    regular("segments", L),
    regular("sync", T),
    regular("syncs", L),
];

const CACHES: &[SystemColumn] =
    &[partition("name", T), regular("bytes", L), regular("entries", L), regular("max_bytes", L)];

const MEMORY: &[SystemColumn] =
    &[partition("name", T), regular("bytes", L), regular("max_bytes", L), regular("setting", T)];

const AUTH_CACHES: &[SystemColumn] =
    &[partition("name", T), regular("entries", L), regular("hits", L), regular("misses", L)];

const EVIDENCE: &[SystemColumn] =
    &[partition("culprit", T), clustering("at_us", L), regular("sample", T), regular("what", T)];

const HEALTH: &[SystemColumn] =
    &[partition("condition", T), clustering("detail", T), regular("level", T), regular("node", I)];

const MODE_CHANGES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    regular("converted_through", L),
    regular("frozen_through", L),
    regular("percent", I),
    regular("rows", L),
    regular("waits_for", T),
];

const SNAPSHOTS: &[SystemColumn] = &[
    partition("id", T),
    regular("age_ms", L),
    regular("bytes", L),
    regular("coordinator", I),
    regular("disk_bytes", L),
    regular("idle_ms", L),
    regular("role", T),
];

const RETAINED_SNAPSHOTS: &[SystemColumn] = &[
    partition("id", T),
    regular("age_ms", L),
    regular("bytes", L),
    regular("coordinator", I),
    regular("disk_bytes", L),
    regular("idle_ms", L),
    regular("reason", T),
    regular("role", T),
];

const TABLE_READS: &[SystemColumn] = &[partition("keyspace_name", T), clustering("table_name", T), regular("reads", L)];

const PEERS: &[SystemColumn] = &[
    partition("node", I),
    regular("clock_lead_us", L),
    regular("connected", B),
    regular("connects", L),
    regular("dropped_messages", L),
    regular("failure", T),
    regular("incarnation", T),
    regular("losses", L),
    regular("queue_max_bytes", L),
    regular("queued_bytes", L),
    regular("received_bytes", L),
    regular("received_frames", L),
    regular("received_messages", L),
    regular("refused_frames", L),
    regular("refused_messages", L),
    regular("sent_bytes", L),
    regular("sent_frames", L),
    regular("sent_messages", L),
];

const SETTINGS: &[SystemColumn] = &[partition("section", T), clustering("name", T), regular("value", T)];

const METRICS: &[SystemColumn] =
    &[partition("name", T), clustering("labels", T), regular("help", T), regular("kind", T), regular("value", L)];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::tables::ColumnKind;

    #[test]
    fn columns_are_in_select_star_order() {
        for table in TABLES {
            let regular: Vec<&str> = names(table, |kind| kind == ColumnKind::Regular);
            assert!(regular.is_sorted_by(|a, b| a < b), "{}", table.name);
            let keys = names(table, |kind| kind != ColumnKind::Regular).len();
            assert!(table.columns[keys..].iter().all(|column| column.kind == ColumnKind::Regular), "{}", table.name);
        }
    }

    fn names(table: &SystemTable, wanted: impl Fn(ColumnKind) -> bool) -> Vec<&'static str> {
        table.columns.iter().filter(|column| wanted(column.kind)).map(|column| column.name).collect()
    }
}
