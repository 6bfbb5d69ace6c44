//! Metrics and virtual tables for logins, the caches of role data, and storage reads per table.

use super::exposition::{Kind, List};
use super::observer::Snapshot;
use super::tables::{big, text};
use access::CacheStats;
use cql_server::VirtualRow;
use cql_txn::roles::ROLES_TABLE;
use cql_txn::{REQUESTS_TABLE, SCHEMA_TABLE, Schema};
use protocol::TableId;

/// The names under which the internal tables are reported.
const INTERNAL_TABLES: [(&str, &str, TableId); 3] = [
    ("system", "request_ids", REQUESTS_TABLE),
    ("system", "schema", SCHEMA_TABLE),
    ("system_auth", "roles", ROLES_TABLE),
];

fn reads_of(snapshot: &Snapshot, table: TableId) -> u64 {
    snapshot.stores.iter().filter_map(|store| store.reads.get(&table)).sum()
}

/// The keyspace, name and number of partition reads of each table.
fn reads<'a>(snapshot: &'a Snapshot, schema: &'a Schema) -> impl Iterator<Item = (&'a str, &'a str, u64)> {
    let user = schema.keyspaces.values().flat_map(|keyspace| {
        keyspace.tables.values().map(|table| (keyspace.name.as_str(), table.name.as_str(), table.id))
    });
    user.chain(INTERNAL_TABLES).map(|(keyspace, name, id)| (keyspace, name, reads_of(snapshot, id)))
}

fn caches(snapshot: &Snapshot) -> Vec<CacheStats> {
    snapshot.sources.view.security.access.iter().flat_map(|access| access.cache_stats()).collect()
}

pub(super) fn table_read_rows(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let schema = snapshot.sources.schema.current();
    let rows = reads(snapshot, &schema).map(|(keyspace, table, count)| {
        vec![("keyspace_name", text(keyspace)), ("table_name", text(table)), ("reads", big(count))]
    });
    rows.collect()
}

pub(super) fn cache_rows(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let row = |CacheStats { name, entries, hits, misses }| {
        vec![("name", text(name)), ("entries", big(entries)), ("hits", big(hits)), ("misses", big(misses))]
    };
    caches(snapshot).into_iter().map(row).collect()
}

pub(super) fn add_samples(list: &mut List, snapshot: &Snapshot) {
    for (keyspace, table, count) in reads(snapshot, &snapshot.sources.schema.current()) {
        let help = "partition reads from this node's storage";
        list.add(
            Kind::Counter,
            "accordd_table_reads_total",
            &[("keyspace", &keyspace), ("table", &table)],
            count,
            help,
        );
    }
    let help = "reads of role data from this node's storage";
    list.counter("accordd_role_storage_reads_total", reads_of(snapshot, ROLES_TABLE), help);
    for cache in caches(snapshot) {
        for (result, count) in [("hit", cache.hits), ("miss", cache.misses)] {
            list.add(
                Kind::Counter,
                "accordd_auth_cache_lookups_total",
                &[("cache", &cache.name), ("result", &result)],
                count,
                "lookups in caches of role data",
            );
        }
    }
    let security = &snapshot.sources.view.security;
    for (outcome, count) in security.access.iter().flat_map(|access| access.authenticator.counts()) {
        list.add(Kind::Counter, "accordd_logins_total", &[("outcome", &outcome)], count, "logins by outcome");
    }
    if let Some(audit) = &security.audit {
        list.counter("accordd_audit_dropped_total", audit.dropped(), "audit records that were not written");
    }
}
