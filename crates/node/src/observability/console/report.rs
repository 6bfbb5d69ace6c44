//! The pages of the console, and what one node reports for each. `types.d.ts` declares the same fields.

use crate::observability::observer::Observer;
use crate::observability::sizes;
use cql_server::{ClientInfo, SlowStatement, StatementTotals};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most bytes of a list in JSON, so that a report takes little of the queue to a peer.
const LIST_MAX_BYTES: usize = 256 << 10;

/// The numbers are sent to peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Page {
    Overview = 0,
    Statements = 1,
    Slow = 2,
    Clients = 3,
    Tables = 4,
    Requests = 5,
}

impl Page {
    /// With their names in the path, in the order of their numbers.
    pub(super) const ALL: [(Self, &str); 6] = [
        (Self::Overview, "overview"),
        (Self::Statements, "statements"),
        (Self::Slow, "slow"),
        (Self::Clients, "clients"),
        (Self::Tables, "tables"),
        (Self::Requests, "requests"),
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(_, known)| *known == name).map(|(page, _)| page)
    }
}

/// Each list starts with what matters most, because its end may be left out.
pub(super) fn statements(observer: &Observer) -> Value {
    let sources = &observer.sources;
    let statistics = sources.worker.port.statistics();
    let mut report = list(statistics.statements(|_| true).iter().map(statement));
    report["enabled"] = statistics.config().is_enabled.into();
    report["evicted"] = statistics.evicted_count().into();
    report
}

pub(super) fn slow_statements(observer: &Observer) -> Value {
    let sources = &observer.sources;
    let statistics = sources.worker.port.statistics();
    let mut report = list(statistics.slow_statements().iter().map(slow));
    report["enabled"] = (statistics.config().is_enabled && !statistics.config().slow_threshold.is_zero()).into();
    report["threshold_us"] = json!(statistics.config().slow_threshold.as_secs_f64() * 1e6);
    report
}

pub(super) fn clients(observer: &Observer) -> Value {
    let mut clients = observer.sources.worker.port.clients();
    clients.sort_by_key(|client| Reverse(client.requests));
    list(clients.iter().map(client))
}

/// `None` if a worker does not answer.
pub(super) async fn requests(observer: &Observer) -> Option<Value> {
    let running = observer.sources.worker.port.requests().await.ok()?;
    let mut report = list(running.requests.iter().map(|request| json!(request)));
    let shown = report["items"].as_array().map_or(0, Vec::len);
    report["omitted"] = (running.found - shown).into();
    Some(report)
}

pub(super) async fn tables(observer: &Observer) -> Value {
    let mut tables = sizes::tables(observer).await;
    tables.sort_by_key(|table| Reverse(table.bytes));
    list(tables.iter().map(|table| json!(table)))
}

fn list(all: impl ExactSizeIterator<Item = Value>) -> Value {
    let count = all.len();
    let mut items = Vec::new();
    let mut bytes = 0;
    for item in all {
        bytes += item.to_string().len() + 1;
        if bytes > LIST_MAX_BYTES {
            break;
        }
        items.push(item);
    }
    json!({ "omitted": count - items.len(), "items": items })
}

fn statement(StatementTotals { label, role, totals }: &StatementTotals) -> Value {
    json!({
        "id": label.id(),
        "text": label.text,
        "keyspace": label.keyspace,
        "role": role,
        "calls": totals.calls,
        "errors": totals.errors,
        "last_error": totals.last_error,
        "rows": totals.rows,
        "rows_read": totals.rows_read,
        "total_us": totals.total_us,
        "max_us": totals.max_us,
        "queue_us": totals.queue_us,
        "dependency_us": totals.dependency_us,
        "paths": BTreeMap::from_iter(totals.paths()),
        "buckets": Vec::from_iter(totals.buckets()),
    })
}

fn slow(slow: &SlowStatement) -> Value {
    json!({
        "at_ms": slow.at_us / 1000,
        "text": slow.label.text,
        "keyspace": slow.label.keyspace,
        "role": slow.role_name(),
        "client": slow.client,
        "txn": slow.txn_id.map(|id| id.to_string()),
        "duration_us": slow.call.duration_us,
        "queue_us": slow.call.queue_us,
        "dependency_us": slow.call.dependency_us,
        "rows": slow.call.rows,
        "rows_read": slow.call.rows_read,
        "path": slow.call.outcome.ok(),
        "error": slow.call.outcome.err(),
    })
}

fn client(client: &ClientInfo) -> Value {
    json!({
        "address": client.address,
        "role": client.role,
        "driver_name": client.driver_name,
        "driver_version": client.driver_version,
        "protocol": client.protocol_version,
        "tls": client.is_tls,
        "open": client.is_open,
        "keyspace": client.keyspace,
        "requests": client.requests,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_cut_and_says_by_how_much() {
        let report = list((0..1000).map(|_| json!("x".repeat(1021))));
        assert_eq!((report["items"].as_array().map(Vec::len), report["omitted"].as_u64()), (Some(256), Some(744)));
    }
}
