//! Tests the virtual tables, the metrics port and `accordd status` against three processes.

use crate::e2e::cluster::bank;
use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use client::{Connection, RequestOptions, Rows};
use std::net::SocketAddr;
use std::process::Output;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use workload::RunArgs;
use workload::simplebank;

const VERSION: &str = env!("CARGO_PKG_VERSION");

const TABLES: [&str; 27] = [
    "auth_caches",
    "blocked_by",
    "caches",
    "columns",
    "dropped",
    "evidence",
    "health",
    "index_builds",
    "jobs",
    "journal",
    "largest_partitions",
    "memory",
    "metrics",
    "mode_changes",
    "nodes",
    "peers",
    "requests",
    "retained_snapshots",
    "settings",
    "slow_statements",
    "snapshots",
    "statements",
    "stores",
    "table_reads",
    "table_sizes",
    "transactions",
    "view_builds",
];

async fn rows(connection: &Connection, text: &str) -> Rows {
    let response = connection.query(text, &[], &RequestOptions::default()).await;
    let response = response.unwrap_or_else(|error| panic!("{text}: {error}"));
    response.rows().unwrap_or_else(|| panic!("{text}: no rows")).clone()
}

async fn number(connection: &Connection, text: &str) -> i64 {
    let rows = rows(connection, text).await;
    assert_eq!(rows.len(), 1, "{text}");
    rows.row(0).and_then(|row| row.bigint(0).expect("a bigint")).unwrap_or_else(|| panic!("{text}: null"))
}

async fn load(processes: &Processes) {
    let (init, run, _) = bank(processes.contacts.clone());
    simplebank::init(&init, &mut ()).await.expect("loaded");
    let ledger = Arc::new(run.target.ledger().expect("create the ledger"));
    let run = RunArgs { cycles: Some(300), ..run };
    let report = simplebank::run(&run, &ledger, &mut ()).await.expect("a report");
    assert_eq!(report.totals.ok, 300, "{:?} {:?}", report.totals.failures, report.notes);
}

/// Sends one HTTP request on a new connection and returns the response head and body.
async fn ask(address: SocketAddr, request: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).await.expect("connected");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("answered");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head.to_owned(), body.to_owned())
}

async fn get(address: SocketAddr, path: &str) -> (String, String) {
    ask(address, &format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n")).await
}

fn json(output: &Output) -> serde_json::Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| {
        panic!("{error}: {} {}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
    })
}

async fn tables_are_described_and_read(connection: &Connection) {
    let listing = "SELECT table_name, comment FROM system_virtual_schema.tables WHERE keyspace_name = 'accord'";
    let described = rows(connection, listing).await;
    let names: Vec<&str> = described.iter().map(|row| row.text(0).expect("text").expect("a name")).collect();
    // `feed` and `outcomes` can only be queried by their keys, so they cannot be scanned like the others.
    let (one, whole): (Vec<&str>, Vec<&str>) = names.into_iter().partition(|name| ["feed", "outcomes"].contains(name));
    assert_eq!((one, whole), (vec!["feed", "outcomes"], TABLES.to_vec()));
    for table in TABLES {
        let columns = format!(
            "SELECT column_name FROM system_virtual_schema.columns WHERE keyspace_name = 'accord' AND table_name = '{table}'"
        );
        let shown = rows(connection, &format!("SELECT * FROM accord.{table}")).await;
        assert_eq!(rows(connection, &columns).await.len(), shown.columns().len(), "{table}");
        let may_be_empty = [
            "auth_caches",
            "blocked_by",
            "dropped",
            "evidence",
            "health",
            "index_builds",
            "jobs",
            "largest_partitions",
            "mode_changes",
            "requests",
            "retained_snapshots",
            "slow_statements",
            "snapshots",
            "transactions",
            "view_builds",
        ]
        .contains(&table);
        assert!(may_be_empty || !shown.is_empty(), "{table} is empty");
    }
    assert_eq!(rows(connection, "SELECT node FROM accord.nodes").await.len(), 3);
    assert_eq!(rows(connection, "SELECT node FROM accord.peers WHERE connected = true").await.len(), 2);
    assert_eq!(rows(connection, "SELECT store FROM accord.stores").await.len(), 2);
    let secret = "SELECT value FROM accord.settings WHERE section = 'security' AND name = 'key_file'";
    let secret = rows(connection, secret).await;
    assert_eq!(secret.row(0).expect("a row").text(0).expect("text"), Some("(hidden)"));
    let wrong = connection.query("SELECT nonsense FROM accord.nodes", &[], &RequestOptions::default()).await;
    assert!(wrong.is_err());
}

async fn work_is_counted(connection: &Connection) {
    let mut applied = 0;
    for path in ["fast", "medium", "slow", "ephemeral", "recovery"] {
        let labels = format!("outcome=\"applied\",path=\"{path}\"");
        let of = |name: &str| format!("SELECT value FROM accord.metrics WHERE name = '{name}' AND labels = '{labels}'");
        let all = number(connection, &of("accordd_transactions_total")).await;
        let minute = number(connection, &of("accordd_last_minute_transactions")).await;
        assert!((0..=all).contains(&minute), "{path}: {minute} of {all}");
        applied += all;
    }
    assert!(applied > 0, "this node has coordinated nothing");
    let count = "SELECT value FROM accord.metrics WHERE name = 'accordd_latency_microseconds_count'";
    assert_eq!(number(connection, count).await, applied);
    assert!(number(connection, "SELECT syncs FROM accord.journal").await > 0);
    assert!(number(connection, "SELECT bytes FROM accord.caches WHERE name = 'rows'").await > 0);
    assert!(number(connection, "SELECT sent_messages FROM accord.peers WHERE node = 2").await > 0);
}

async fn metrics_and_health_are_served(address: SocketAddr) {
    let (head, body) = get(address, "/metrics").await;
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n") && head.contains("version=0.0.4"), "{head}");
    assert!(head.contains(&format!("Content-Length: {}", body.len())), "{head}");
    for line in ["# TYPE accordd_transactions_total counter", "# TYPE accordd_latency_microseconds histogram"] {
        assert_eq!(body.lines().filter(|shown| *shown == line).count(), 1, "{line}");
    }
    assert!(
        body.contains("\naccordd_link_connected{peer=\"3\"} 1\n") && body.contains("\naccordd_ready 1\n"),
        "{body}"
    );
    let is_sample = |line: &str| line.rsplit_once(' ').is_some_and(|(_, value)| value.parse::<i64>().is_ok());
    assert!(body.lines().all(|line| line.starts_with("# ") || is_sample(line)), "{body}");
    for path in ["/health/live", "/health/ready"] {
        assert_eq!(get(address, path).await.1, "ok\n");
    }
    let (root, _) = get(address, "/").await;
    assert!(root.starts_with("HTTP/1.1 302 ") && root.lines().any(|line| line == "Location: /console"), "{root}");
    assert!(get(address, "/nothing").await.0.starts_with("HTTP/1.1 404 "));
    assert!(ask(address, "DELETE /metrics HTTP/1.1\r\n\r\n").await.0.starts_with("HTTP/1.1 405 "));
    assert!(ask(address, &format!("GET /{} HTTP/1.1\r\n", "a".repeat(8 << 10))).await.0.starts_with("HTTP/1.1 431 "));
}

async fn every_node_shows_its_version(processes: &Processes) {
    let report = json(&processes.status(&["--json"]));
    for at in 0..3 {
        assert_eq!(report["nodes"][at]["version"], VERSION, "{report:#}");
        for path in ["/metrics", "/metrics/prometheus"] {
            let (_, body) = get(processes.metrics(at), path).await;
            let samples = Vec::from_iter(body.lines().filter(|line| line.starts_with("accordd_build_info")));
            assert_eq!(samples, [format!("accordd_build_info{{version=\"{VERSION}\"}} 1")], "{path}");
        }
        let (_, state) = ask(processes.metrics(at), "GET /console/state HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
        assert_eq!(serde_json::from_str::<serde_json::Value>(&state).expect("JSON")["version"], VERSION);
    }
    let text = String::from_utf8_lossy(&processes.status(&[]).stdout).into_owned();
    assert_eq!(text.lines().filter(|line| line.ends_with(&format!(" {VERSION}"))).count(), 3, "{text}");
}

fn status_reports_healthy(processes: &Processes) {
    let well = processes.status(&["--json"]);
    let report = json(&well);
    assert_eq!(well.status.code(), Some(0), "{report:#}");
    assert_eq!((&report["up"], &report["level"]), (&3.into(), &"well".into()));
    assert_eq!(report["writes"]["text"], "no single failure stops writes");
    assert!(report["writes"]["next"].as_array().is_some_and(Vec::is_empty), "{report:#}");
    let figures = |at: usize| &report["nodes"][at]["figures"];
    let fast = |at: usize| figures(at)["last_minute"]["fast"].as_i64().unwrap_or(0);
    assert!((0..3).map(fast).sum::<i64>() > 0, "{report:#}");
    for at in 0..3 {
        for name in ["journal_bytes", "journal_max_bytes", "journal_syncs", "rows", "row_bytes", "row_max_bytes"] {
            assert!(figures(at)[name].as_i64().is_some_and(|value| value > 0), "{name}\n{report:#}");
        }
        let (p50, p99) = (figures(at)["p50_us"].as_i64(), figures(at)["p99_us"].as_i64());
        assert!(p50.is_some() && p50 <= p99, "{report:#}");
        let peers = report["nodes"][at]["peers"].as_array().expect("a list");
        assert!(peers.len() == 2 && peers.iter().all(|peer| peer["connected"] == true), "{report:#}");
    }
    let screen = processes.status(&[]);
    let text = String::from_utf8_lossy(&screen.stdout).into_owned();
    assert!(screen.status.success() && text.contains("3 up, 0 down; all well"), "{text}");
    assert!(text.lines().count() < 21 && text.lines().all(|line| line.len() <= 132), "{text}");
}

/// Polls `/health/ready` until it returns 503 with `reason`.
pub(crate) async fn becomes_not_ready(address: SocketAddr, reason: &str) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let (head, why) = get(address, "/health/ready").await;
        if head.starts_with("HTTP/1.1 503 ") && why.contains(reason) {
            return;
        }
        assert!(Instant::now() < deadline, "{head} {why}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn reports_a_healthy_degraded_and_unreachable_cluster() {
    let mut processes = Processes::prepare("seeing");
    processes.start_all().await;
    load(&processes).await;
    let connection = processes.connect(0).await;
    tables_are_described_and_read(&connection).await;
    work_is_counted(&connection).await;
    let address = processes.metrics(0);
    metrics_and_health_are_served(address).await;
    status_reports_healthy(&processes);
    every_node_shows_its_version(&processes).await;

    processes.kill(2);
    let degraded = processes.status(&["--json"]);
    let report = json(&degraded);
    assert_eq!((degraded.status.code(), &report["level"]), (Some(1), &"degraded".into()), "{report:#}");
    assert_eq!(report["writes"]["text"], "1 of 3 nodes down: losing node 1 or 2 stops writes");
    assert!(report["nodes"][2]["version"].is_null(), "{report:#}");
    let problems = report["problems"].as_array().expect("a list");
    assert!(problems.iter().any(|problem| problem.as_str().is_some_and(|text| text.starts_with("node 3 is down: "))));

    processes.kill(1);
    becomes_not_ready(address, "quorum").await;
    assert_eq!(get(address, "/health/live").await.1, "ok\n");
    let stopped = processes.status(&[]);
    let text = String::from_utf8_lossy(&stopped.stdout).into_owned();
    assert!(stopped.status.code() == Some(1) && text.contains("writes are stopped until a node comes back"), "{text}");

    drop(connection);
    processes.kill(0);
    let gone = processes.status(&[]);
    let text = String::from_utf8_lossy(&gone.stdout).into_owned();
    assert!(gone.status.code() == Some(2) && text.contains("0 up, 3 down; not reachable"), "{text}");
}
