//! Collects what the console's overview shows of this node. `types.d.ts` declares the same fields.

use super::history::History;
use crate::health::verdict::{Problem, Verdict};
use crate::observability::observer::{Observer, Snapshot};
use crate::observability::sizes::abridged;
use crate::observability::sources::Sources;
use crate::observability::vitals::Vitals;
use command_store::HotKey;
use command_store::actor::GetHotKeys;
use cql_txn::{REQUESTS_TABLE, Schema};
use protocol::Hlc;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::cmp::Reverse;

/// The most entries of each list.
const HOT_KEYS_MAX: usize = 8;
const WAITS_MAX: usize = 200;

/// Transactions are counted over this many seconds. Garbage collection keeps them for longer.
const HOT_SECONDS: u64 = 5;

/// `None` during shutdown.
pub(super) async fn collect(observer: &Observer, history: &RefCell<History>) -> Option<Value> {
    let (since, mut hot) = (Hlc(observer.time.now().wall.0.saturating_sub(HOT_SECONDS * 1_000_000)), Vec::new());
    for store in &observer.workers.stores {
        hot.extend(store.send(GetHotKeys(since, HOT_KEYS_MAX)).await.ok()?);
    }
    hot.sort_by_key(|key| Reverse(key.transactions));
    let snapshot = observer.snapshot(WAITS_MAX).await?;
    let sources = &snapshot.sources;
    let schema = sources.schema.current();
    let quorum = sources.quorum.status();
    // The records against each party are in the order of their times.
    let evidence = sources.quorum.evidence();
    let caught = evidence.chunk_by(|one, next| one.culprit == next.culprit).filter_map(|records| {
        let last = records.last()?;
        Some(json!({ "culprit": last.culprit.to_string(), "what": last.what, "at_ms": last.at / 1000, "records": records.len() }))
    });
    let mut state = heading(&snapshot);
    state["vitals"] = json!(Vitals::of(&snapshot));
    state["history"] = json!(history.borrow().points);
    state["hot"] = hot.iter().filter_map(|key| hot_key(&schema, key)).take(HOT_KEYS_MAX).collect();
    state["blocked"] = snapshot.sum(|store| store.machine.blocked_count).into();
    state["waits"] = waits(&snapshot).into();
    state["catch_up_remaining"] = sources.health.catch_up_remaining().into();
    state["backups"] = sources.backups.pins.count().into();
    state["capture"] = crate::backups::reports::facts(&sources.backups).map(|capture| capture.ages()).into();
    state["repair"] = json!(quorum.repair);
    state["hint_bytes"] = quorum.hint_bytes.into();
    state["caught"] = caught.collect();
    state["has_hardened_tables"] =
        quorum.policy.is_some_and(|policy| policy.definitions().tables().next().is_some()).into();
    Some(state)
}

/// The node's names and its health, which every page shows.
pub(super) fn heading(snapshot: &Snapshot) -> Value {
    let view = &snapshot.sources.view;
    let verdict = Verdict::of(&snapshot.facts());
    json!({
        "cluster_name": view.config.cluster.name,
        "node": view.node.0,
        "version": env!("CARGO_PKG_VERSION"),
        "not_ready": verdict.not_ready(),
        "level": verdict.level().name(),
        "problems": Vec::from_iter(verdict.problems.iter().map(problem)),
    })
}

/// Adds the members and their tokens, which no node needs to ask its peers for.
pub(super) fn add_ring(state: &mut Value, sources: &Sources) {
    let cluster = sources.view.cluster.load();
    let share = |token: protocol::Token| token.0 as f64 / u64::MAX as f64 + 0.5;
    state["listing"] = json!(sources.topology.listing());
    state["ring"] = cluster.metadata.map.ring.iter().map(|(node, token)| json!([node.0, share(*token)])).collect();
}

/// The progress of the builds, jobs and changes of mode. The schema stores it, so it is the same on each node.
pub(super) fn tasks(schema: &Schema) -> Vec<Value> {
    let task = |name: String, state: &str, percent: u8| json!({ "name": name, "state": state, "percent": percent });
    let mut tasks = Vec::new();
    for (keyspace, table, view) in schema.views().filter(|(_, table, _)| table.build().is_active()) {
        tasks.push(task(view.title(&keyspace.name), "building", table.build().percent()));
    }
    for (keyspace, _, name, job) in schema.jobs().filter(|(.., job)| !job.state.is_final()) {
        tasks.push(task(format!("job {}.{name}", keyspace.name), job.state.name(), job.progress.as_build().percent()));
    }
    for (keyspace, table, change) in schema.mode_changes() {
        tasks.push(task(format!("table {}.{}", keyspace.name, table.name), "changing its mode", change.percent()));
    }
    tasks
}

fn problem(Problem { condition, node, detail }: &Problem) -> Value {
    json!({ "condition": condition.name(), "node": node.map(|node| node.0), "detail": detail })
}

/// `None` for the schema, the roles and dropped tables.
fn hot_key(schema: &Schema, HotKey { key, transactions, unfinished }: &HotKey) -> Option<Value> {
    let (table, partition) = match schema.tables().find(|(_, table)| table.id == key.table) {
        Some((keyspace, table)) => {
            (format!("{}.{}", keyspace.name, table.name), abridged(keyspace.partition_text(table, &key.partition)))
        }
        None if key.table == REQUESTS_TABLE => ("request ids".to_owned(), String::new()),
        None => return None,
    };
    Some(
        json!({ "table": table, "partition": partition, "token": key.routing.token.0.to_string(), "rate": *transactions as f64 / HOT_SECONDS as f64, "unfinished": unfinished }),
    )
}

/// The edges from each blocked transaction to those that it waits for, oldest first.
fn waits(snapshot: &Snapshot) -> Vec<Value> {
    let mut edges = Vec::from_iter(snapshot.stores.iter().flat_map(|store| &store.machine.blocked));
    edges.sort_by_key(|edge| edge.txn_id);
    let edges = edges.into_iter().take(WAITS_MAX).map(|edge| {
        json!({
            "txn": edge.txn_id.to_string(),
            "age_us": snapshot.age_us(edge.txn_id),
            "by": edge.by.to_string(),
            "by_status": format!("{:?}", edge.by_status),
            "by_node": edge.by.node().0,
        })
    });
    edges.collect()
}
