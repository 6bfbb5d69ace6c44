//! Builds virtual table rows from a status snapshot.

use super::metrics;
use super::observer::{LIST_MAX, Snapshot};
use crate::health::verdict::{Facts, Problem, Verdict};
use crate::mode_change::Report;
use crate::snapshots::pins::HeldSnapshot;
use cql_server::{Field, VirtualRow, VirtualTable};
use protocol::{Micros, NodeId, TxnId, TxnKind};
use settings::Config;
use std::collections::BTreeMap;

/// Settings whose names contain one of these strings have their values masked.
const SECRETS: [&str; 4] = ["key_file", "password", "secret", "private"];

pub(crate) fn rows(snapshot: &Snapshot, table: VirtualTable) -> Vec<VirtualRow> {
    match table {
        VirtualTable::Nodes => nodes(snapshot),
        VirtualTable::Stores => stores(snapshot),
        VirtualTable::Transactions => transactions(snapshot),
        VirtualTable::BlockedBy => blocked_by(snapshot),
        VirtualTable::Journal => vec![journal(snapshot)],
        VirtualTable::Caches => caches(snapshot),
        VirtualTable::Memory => super::memory::rows(snapshot),
        VirtualTable::AuthCaches => super::access::cache_rows(snapshot),
        VirtualTable::TableReads => super::access::table_read_rows(snapshot),
        VirtualTable::Evidence => super::quorum::evidence_rows(&snapshot.sources.quorum),
        VirtualTable::Health => health_rows(&snapshot.facts()),
        VirtualTable::ModeChanges => {
            let reports = snapshot.sources.mode_changes.reports.of(&snapshot.sources.schema.current());
            reports.into_iter().map(mode_change).collect()
        }
        VirtualTable::Peers => peers(snapshot),
        VirtualTable::Settings => {
            let view = &snapshot.sources.view;
            let mut rows = settings(&view.reloaded.load());
            if let Some(identity) = view.cluster.load().metadata.identity {
                let value = Field::Text(identity.since.0.to_string());
                let after_id = rows
                    .iter()
                    .position(|row| row[0].1 == text("cluster") && row[1].1 == text("id"))
                    .map_or(0, |id| id + 1);
                rows.insert(after_id, vec![("section", text("cluster")), ("name", text("identity")), ("value", value)]);
            }
            rows
        }
        VirtualTable::TableSizes => table_sizes(snapshot),
        // The observer answers these without a snapshot.
        VirtualTable::Sizes(_)
        | VirtualTable::IndexBuilds
        | VirtualTable::Snapshots
        | VirtualTable::RetainedSnapshots => Vec::new(),
        VirtualTable::Metrics => metrics::samples(snapshot).rows(),
    }
}

pub(crate) fn text(value: impl ToString) -> Field {
    Field::Text(value.to_string())
}

/// Converts a count, size or position to a `bigint`, saturating at its maximum.
pub(crate) fn big(value: impl TryInto<i64>) -> Field {
    Field::Bigint(value.try_into().unwrap_or(i64::MAX))
}

fn id(node: NodeId) -> Field {
    small(node.0 as usize)
}

fn small(value: usize) -> Field {
    Field::Int(i32::try_from(value).unwrap_or(i32::MAX))
}

/// Builds a row, omitting null columns.
pub(super) fn row<const N: usize>(columns: [(&'static str, Option<Field>); N]) -> VirtualRow {
    columns.into_iter().filter_map(|(name, field)| Some((name, field?))).collect()
}

pub(super) fn pinned_snapshots(snapshots: BTreeMap<u64, HeldSnapshot>, now: Micros) -> Vec<VirtualRow> {
    let mut rows = Vec::new();
    for (number, HeldSnapshot { pin, bytes, replaced, .. }) in snapshots {
        rows.push(row([
            ("id", Some(Field::Text(format!("{number:016x}")))),
            ("age_ms", Some(big((now - pin.pinned).0 / 1000))),
            ("bytes", bytes.map(big)),
            ("coordinator", Some(id(pin.coordinator))),
            ("disk_bytes", Some(big(replaced.values().sum::<u64>()))),
            ("idle_ms", Some(big((now - pin.renewed).0 / 1000))),
            ("reason", pin.retained_as().map(text)),
            ("role", pin.terms.role.map(Field::Text)),
        ]));
    }
    rows
}

fn mode_change(Report { keyspace, table, change, waits_for }: Report) -> VirtualRow {
    row([
        ("keyspace_name", Some(Field::Text(keyspace))),
        ("table_name", Some(Field::Text(table))),
        ("converted_through", change.converted.map(|token| Field::Bigint(token.0))),
        ("frozen_through", change.frozen.map(|frozen| Field::Bigint(frozen.through.0))),
        ("percent", Some(Field::Int(change.percent().into()))),
        ("rows", Some(big(change.rows))),
        ("waits_for", waits_for.map(Field::Text)),
    ])
}

fn nodes(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let sources = &snapshot.sources;
    let cluster = sources.view.cluster.load();
    let tokens = cluster.topology.nodes();
    let row_of = |entry: settings::NodeEntry| {
        let node = NodeId(entry.id);
        let is_local = node == sources.view.node;
        let is_up = !sources.view.presence.is_down(node);
        let trouble = if is_local { sources.not_ready() } else { failure_of(snapshot, node) };
        let state = match (is_up, is_local, &trouble) {
            (false, ..) => "down",
            (true, true, Some(_)) => "not ready",
            (true, true, None) => "ready",
            (true, false, _) => "up",
        };
        row([
            ("node", Some(id(node))),
            ("client_address", Some(text(entry.client_address()))),
            ("clock_lead_us", snapshot.counters.lead_of(node, snapshot.now.mono).map(Field::Bigint)),
            ("is_local", Some(Field::Boolean(is_local))),
            ("is_up", Some(Field::Boolean(is_up))),
            ("peer_address", Some(text(&entry.peer_addr))),
            ("reason", trouble.map(Field::Text)),
            ("schema_version", is_local.then(|| big(sources.schema.current().version))),
            ("state", Some(text(state))),
            ("token", tokens.iter().find(|(of, _)| *of == node).map(|(_, token)| Field::Bigint(token.0))),
        ])
    };
    sources.view.config.members(&cluster.metadata).map(row_of).collect()
}

/// One row for each problem.
pub(super) fn health_rows(facts: &Facts) -> Vec<VirtualRow> {
    let row_of = |Problem { condition, node, detail }: Problem| {
        row([
            ("condition", Some(text(condition.name()))),
            ("detail", Some(Field::Text(detail))),
            ("level", Some(text(condition.level().name()))),
            ("node", node.map(id)),
        ])
    };
    Verdict::of(facts).problems.into_iter().map(row_of).collect()
}

fn failure_of(snapshot: &Snapshot, node: NodeId) -> Option<String> {
    snapshot.sources.view.links.with(node, transport::Link::failure).flatten()
}

fn table_sizes(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let sizes = snapshot.table_sizes.iter();
    sizes
        .map(|(id, size)| vec![("table_id", big(id.0)), ("keys", big(size.keys)), ("bytes", big(size.bytes))])
        .collect()
}

fn stores(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let row_of = |(at, store): (usize, &command_store::actor::ActorSnapshot)| {
        let machine = &store.machine;
        row([
            ("store", Some(small(at))),
            ("blocked", Some(big(machine.blocked_count))),
            ("commands", Some(big(machine.command_count))),
            ("held_answers", Some(big(store.held_count))),
            ("keys", Some(big(machine.key_count))),
            ("oldest_blocked", machine.oldest_blocked.map(text)),
            ("oldest_blocked_us", machine.oldest_blocked.map(|id| big(snapshot.age_us(id)))),
            ("row_bytes", Some(big(store.rows.memory()))),
            ("rows", Some(big(store.rows.partitions()))),
            ("rows_not_checkpointed", Some(big(store.rows.buffered_partitions))),
            ("watched", Some(big(machine.watched_count))),
        ])
    };
    snapshot.stores.iter().enumerate().map(row_of).collect()
}

/// Lists this node's active coordinations, then the unfinished transactions in its stores.
fn transactions(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let about = |id: TxnId, place: String, keys: usize, phase: String| {
        vec![
            ("txn_id", text(id)),
            ("place", Field::Text(place)),
            ("age_us", big(snapshot.age_us(id))),
            ("begun_by", self::id(id.node())),
            ("keys", small(keys)),
            ("kind", text(kind(id.kind()))),
            ("phase", Field::Text(phase)),
        ]
    };
    let coordinated = snapshot.coordinator.active.iter().map(|work| {
        let mut row = about(work.txn_id, "coordinator".to_owned(), work.key_count, work.phase.to_owned());
        row.push(("has_client", Field::Boolean(work.has_client)));
        row.push(("ballot", text(work.ballot.as_timestamp())));
        row
    });
    let stored = snapshot.stores.iter().enumerate().flat_map(|(at, store)| {
        let about = &about;
        store.machine.unfinished.iter().map(move |one| {
            let phase = one.status.map_or("known by name only".to_owned(), |status| format!("{status:?}"));
            about(one.txn_id, format!("store {at}"), one.key_count, phase)
        })
    });
    coordinated.chain(stored).take(LIST_MAX).collect()
}

fn kind(kind: TxnKind) -> &'static str {
    match kind {
        TxnKind::Read => "read",
        TxnKind::EphemeralRead => "ephemeral read",
        TxnKind::Write => "write",
        _ => "other",
    }
}

fn blocked_by(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let of_store = |(at, store): (usize, &command_store::actor::ActorSnapshot)| {
        let row_of = |blocked: &command_store::Blocked| {
            vec![
                ("txn_id", text(blocked.txn_id)),
                ("store", small(at)),
                ("blocked_by", text(blocked.by)),
                ("age_us", big(snapshot.age_us(blocked.txn_id))),
                ("blocker_age_us", big(snapshot.age_us(blocked.by))),
                ("blocker_phase", text(format!("{:?}", blocked.by_status))),
            ]
        };
        store.machine.blocked.iter().map(row_of).collect::<Vec<_>>()
    };
    snapshot.stores.iter().enumerate().flat_map(of_store).take(LIST_MAX).collect()
}

fn journal(snapshot: &Snapshot) -> VirtualRow {
    let config = &snapshot.sources.view.config.journal;
    let log = &snapshot.sources.log;
    let stats = log.stats();
    let sync = match config.sync {
        settings::Sync::Group => "group",
        settings::Sync::Periodic => "periodic",
    };
    row([
        ("key", Some(text("local"))),
        ("appended", Some(big(log.appended().0))),
        ("batches", stats.map(|stats| big(stats.batch_count))),
        ("durable", Some(big(snapshot.durability.upto.0))),
        ("failure", snapshot.durability.failed.as_ref().map(text)),
        ("index_bytes", stats.map(|stats| big(stats.index_bytes))),
        ("live_bytes", stats.map(|stats| big(stats.live_bytes))),
        ("max_bytes", Some(big(config.max_bytes))),
        ("pending_bytes", stats.map(|stats| big(stats.pending_bytes))),
        ("pending_max_bytes", Some(big(config.pending_max))),
        ("segments", stats.map(|stats| big(stats.segment_count))),
        ("sync", Some(text(sync))),
        ("syncs", stats.map(|stats| big(stats.sync_count))),
    ])
}

fn caches(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let cache = |name: &str, entries: u64, bytes: Option<u64>, max: Option<u64>| {
        row([
            ("name", Some(text(name))),
            ("bytes", bytes.map(big)),
            ("entries", Some(big(entries))),
            ("max_bytes", max.map(big)),
        ])
    };
    let index = snapshot.sources.log.stats().map(|stats| stats.index_bytes as u64);
    vec![
        cache("commands", snapshot.sum(|store| store.machine.command_count), None, None),
        cache("conflicts", snapshot.sum(|store| store.machine.key_count), None, None),
        cache("journal index", 0, index, None),
        cache(
            "rows",
            snapshot.sum(|store| store.rows.partitions()),
            Some(snapshot.sum(|store| store.rows.memory())),
            Some(snapshot.sources.view.config.rows.memory_max),
        ),
    ]
}

fn peers(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let queue_max = snapshot.sources.view.config.peer_port.queue_max;
    let row_of = |(node, link): (&NodeId, &std::sync::Arc<transport::Link>)| {
        let sent = link.counters();
        let received = snapshot.inbound.peer(node.0);
        let of = |count: fn(&transport::InboundCounters) -> u64| Some(big(count(&received)));
        row([
            ("node", Some(id(*node))),
            ("clock_lead_us", snapshot.counters.lead_of(*node, snapshot.now.mono).map(Field::Bigint)),
            ("connected", Some(Field::Boolean(link.connected_to().is_some()))),
            ("connects", Some(big(sent.connects.get()))),
            ("dropped_messages", Some(big(sent.dropped_messages.get()))),
            ("failure", link.failure().map(Field::Text)),
            ("incarnation", link.connected_to().map(|incarnation| text(format!("{incarnation:016x}")))),
            ("losses", Some(big(sent.losses.get()))),
            ("queue_max_bytes", Some(big(queue_max))),
            ("queued_bytes", Some(big(link.queued_bytes()))),
            ("received_bytes", of(|received| received.bytes.get())),
            ("received_frames", of(|received| received.frames.get())),
            ("received_messages", of(|received| received.messages.get())),
            ("refused_frames", of(transport::InboundCounters::refused_total)),
            ("refused_messages", Some(big(sent.refused_full.get() + sent.refused_new.get()))),
            ("sent_bytes", Some(big(sent.bytes.get()))),
            ("sent_frames", Some(big(sent.frames.get()))),
            ("sent_messages", Some(big(sent.messages.get()))),
        ])
    };
    snapshot.sources.view.links.all().iter().map(row_of).collect()
}

/// Lists the effective configuration by section, masking secrets and key file paths.
fn settings(config: &Config) -> Vec<VirtualRow> {
    let table = toml::Table::try_from(config).unwrap_or_default();
    let mut rows = Vec::new();
    for (section, values) in &table {
        for (name, value) in values.as_table().into_iter().flatten() {
            let is_secret = SECRETS.iter().any(|secret| name.contains(secret));
            let shown = match value {
                _ if is_secret => "(hidden)".to_owned(),
                toml::Value::String(value) => value.clone(),
                other => other.to_string(),
            };
            rows.push(vec![("section", text(section)), ("name", text(name)), ("value", Field::Text(shown))]);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_listed_with_secrets_masked() {
        let config = Config::from_text("a", include_str!("../../../../config/three-node.toml")).expect("valid");
        let rows = settings(&config);
        let value = |section: &str, name: &str| {
            let row = rows.iter().find(|row| row[0].1 == text(section) && row[1].1 == text(name));
            row.map(|row| row[2].1.clone())
        };
        assert_eq!(value("cluster", "name"), Some(text("three-node")));
        assert_eq!(value("journal", "sync"), Some(text("group")));
        assert_eq!(value("limits", "attempts_max"), Some(text("4")));
        for name in ["key_file", "ecdh_key_file"] {
            assert_eq!(value("security", name), Some(text("(hidden)")));
        }
    }

    #[test]
    fn numbers_saturate_at_the_column_maximum() {
        assert_eq!(big(u64::MAX), Field::Bigint(i64::MAX));
        assert_eq!(small(usize::MAX), Field::Int(i32::MAX));
        assert_eq!(row([("a", None), ("b", Some(big(1u64)))]), vec![("b", Field::Bigint(1))]);
    }
}
