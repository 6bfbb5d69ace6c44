//! The virtual tables of statement statistics and of sizes, and who may see which of their rows.

use super::tables::{self, Source, SystemColumn, SystemTable, clustering, partition, regular};
use crate::backend::{Field, VirtualRow};
use crate::statistics::{Record, SlowStatement, StatementTotals, Statistics};
use crate::wire::Put;
use crate::wire_type::{Cell, WireType, bigint, inet, text};
use cql_txn::ast::{Statement, StatementKind};
use cql_txn::roles::{Actor, Need, Permission, Resource, Rights};
use cql_txn::{Schema, Table};

const T: WireType = WireType::TEXT;
const L: WireType = WireType::BIGINT;

pub(super) const STATEMENTS: &[SystemColumn] = &[
    partition("statement_id", T),
    clustering("role", T),
    regular("calls", L),
    regular("dependency_us", L),
    regular("errors", L),
    regular("keyspace_name", T),
    regular("last_error", T),
    regular("max_us", L),
    regular("mean_us", L),
    regular("p50_us", L),
    regular("p95_us", L),
    regular("p99_us", L),
    regular("paths", WireType::Map(&T, &L)),
    regular("queue_us", L),
    regular("rows", L),
    regular("rows_read", L),
    regular("since", WireType::TIMESTAMP),
    regular("statement", T),
    regular("total_us", L),
];

pub(super) const SLOW_STATEMENTS: &[SystemColumn] = &[
    partition("number", L),
    regular("client", WireType::INET),
    regular("dependency_us", L),
    regular("duration_us", L),
    regular("ended_at", WireType::TIMESTAMP),
    regular("error", T),
    regular("keyspace_name", T),
    regular("path", T),
    regular("queue_us", L),
    regular("role", T),
    regular("rows", L),
    regular("rows_read", L),
    regular("statement", T),
    regular("statement_id", T),
    regular("txn_id", T),
];

pub(super) const TABLE_SIZES: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    regular("bytes", L),
    regular("disk_bytes", L),
    regular("index_bytes", L),
    regular("kind", T),
    regular("max_partition_bytes", L),
    regular("partitions", L),
    regular("survey_age_us", L),
];

pub(super) const LARGEST_PARTITIONS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("table_name", T),
    clustering("rank", WireType::INT),
    regular("bytes", L),
    regular("entries", L),
    regular("partition_key", T),
    regular("partition_token", L),
];

/// Cassandra's columns for a size by table.
pub(super) const MEBIBYTES: &[SystemColumn] =
    &[partition("keyspace_name", T), partition("table_name", T), regular("mebibytes", L)];

/// The table and the record that `statement` resets, if it is a TRUNCATE of statistics.
pub(crate) fn truncated(statement: &Statement, keyspace: Option<&str>) -> Option<(&'static SystemTable, Record)> {
    let StatementKind::Truncate(name) = &statement.kind else { return None };
    let keyspace = name.keyspace.as_ref().map(|name| &*name.text).or(keyspace)?;
    let table = tables::find(keyspace, &name.name.text)?;
    if let Source::Statistics(record) = table.source { Some((table, record)) } else { None }
}

pub(crate) fn may_see_all_roles(reader: &Rights, table: &SystemTable) -> bool {
    // SELECT on the keyspace is what monitoring has always been granted, and must not open other roles' statements.
    [table.need(), Need::new(Permission::Describe, &Resource::AllRoles)].iter().all(|need| reader.check(need).is_ok())
}

/// The rows of `table` that `reader` may see. It is `None` if logins are off.
pub(crate) fn rows(
    statistics: &Statistics,
    (table, record): (&SystemTable, Record),
    reader: Option<&Rights>,
) -> Vec<Vec<Cell>> {
    let restricted = reader.filter(|rights| !may_see_all_roles(rights, table));
    let is_visible = |role: Option<&Actor>| restricted.is_none_or(|rights| role == Some(rights.actor()));
    match record {
        Record::Statements => statistics.statements(is_visible).iter().map(statement_row).collect(),
        Record::SlowStatements => {
            statistics.slow_statements().iter().filter(|slow| is_visible(slow.role.as_deref())).map(slow_row).collect()
        }
    }
}

/// Whether `reader` may read the table that a row of `largest_partitions` is about. `ordinary` lacks the hardened
/// tables of `schema`.
pub(crate) fn may_see_key(reader: &Rights, row: &VirtualRow, schema: &Schema, ordinary: &Schema) -> bool {
    let name = |wanted| match row.iter().find(|(column, _)| *column == wanted) {
        Some((_, Field::Text(name))) => Some(name.clone()),
        _ => None,
    };
    let (Some(keyspace), Some(table)) = (name("keyspace_name"), name("table_name")) else { return false };
    // A view has the permissions of its base.
    let table = schema.table(&keyspace, &table).and_then(Table::view).map_or(table, |view| view.base.to_owned());
    crate::security::hardened::may_read(reader, &Resource::Table(keyspace, table), schema, ordinary)
}

fn count(value: u64) -> Cell {
    bigint(value.try_into().unwrap_or(i64::MAX))
}

fn statement_row(StatementTotals { label, role, totals }: &StatementTotals) -> Vec<Cell> {
    let mut paths = Vec::new();
    paths.put_i32(totals.paths().count() as i32);
    for (path, calls) in totals.paths() {
        paths.put_bytes(Some(path.as_bytes()));
        paths.put_bytes(count(calls).as_deref());
    }
    vec![
        text(label.id()),
        text(role),
        count(totals.calls),
        count(totals.dependency_us),
        count(totals.errors),
        label.keyspace.as_ref().and_then(text),
        totals.last_error.and_then(text),
        count(totals.max_us),
        count(totals.mean_us()),
        count(totals.quantile_us(0.5)),
        count(totals.quantile_us(0.95)),
        count(totals.quantile_us(0.99)),
        Some(paths),
        count(totals.queue_us),
        count(totals.rows),
        count(totals.rows_read),
        count(totals.since_us / 1000),
        text(&label.text),
        count(totals.total_us),
    ]
}

fn slow_row(slow: &SlowStatement) -> Vec<Cell> {
    vec![
        count(slow.number),
        inet(slow.client),
        count(slow.call.dependency_us),
        count(slow.call.duration_us),
        count(slow.at_us / 1000),
        slow.call.outcome.err().and_then(text),
        slow.label.keyspace.as_ref().and_then(text),
        slow.call.outcome.ok().and_then(text),
        count(slow.call.queue_us),
        text(slow.role_name()),
        count(slow.call.rows),
        count(slow.call.rows_read),
        text(&slow.label.text),
        text(slow.label.id()),
        slow.txn_id.and_then(|id| text(id.to_string())),
    ]
}
