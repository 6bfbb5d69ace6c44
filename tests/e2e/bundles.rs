//! Bundles and range reads on three processes: they are used, and clients cannot tell.

use crate::e2e::catch_up::metric;
use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use client::{Class, Connection, Error, Payload, RequestOptions, Response};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

async fn run(connection: &Connection, text: &str) -> Result<Response, Error> {
    let timeout = Some(Duration::from_secs(90));
    let options = RequestOptions { timeout, payload: Payload::branches(), ..RequestOptions::default() };
    connection.query(text, &[], &options).await
}

async fn start(name: &str) -> (Processes, Connection) {
    let mut processes = Processes::prepare(name);
    processes.start_all().await;
    let connection = processes.connect(0).await;
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE TABLE k.t (p int PRIMARY KEY, v int, l list<int>)",
        "INSERT INTO k.t (p, v) VALUES (0, 0)",
    ] {
        run(&connection, text).await.expect(text);
    }
    (processes, connection)
}

fn int_of(response: &Response) -> i32 {
    response.rows().and_then(|rows| rows.row(0)).and_then(|row| row.int(0).expect("an int")).expect("a value")
}

/// Runs `text(client)` 20 times on each of 64 clients, and returns all results.
async fn concurrently(connection: &Connection, text: fn(i32) -> String) -> Vec<(i32, Result<Response, Error>)> {
    let client = |client: i32| {
        let connection = connection.clone();
        tokio::spawn(async move {
            let mut results = Vec::new();
            for _ in 0..20 {
                results.push((client, run(&connection, &text(client)).await));
            }
            results
        })
    };
    let mut results = Vec::new();
    for client in (0..64).map(client).collect::<Vec<_>>() {
        results.extend(client.await.expect("no panic"));
    }
    results
}

#[tokio::test]
async fn increments_of_one_row_share_bundles_and_each_gets_its_own_result() {
    let (processes, connection) = start("bundled").await;
    let text = |client: i32| match client {
        0..4 => format!("UPDATE k.t SET l[5] = 1 WHERE p = {}", client + 1),
        _ => "BEGIN TRANSACTION LET a = (SELECT v FROM k.t WHERE p = 0); SELECT a.v; \
              IF a.v % 2 = 0 THEN UPDATE k.t SET v += 1 WHERE p = 0; ELSE UPDATE k.t SET v += 1 WHERE p = 0; END IF \
              COMMIT TRANSACTION"
            .to_owned(),
    };
    let mut seen = BTreeSet::new();
    for (client, result) in concurrently(&connection, text).await {
        match result {
            Ok(response) => {
                assert!(client >= 4 && seen.insert(int_of(&response)));
                assert_eq!(response.branches(), Some(vec![1 + int_of(&response).cast_unsigned() % 2]));
            }
            Err(error) => assert!(client < 4 || error.class() == Class::DefiniteNo, "{error}"),
        }
    }
    let total = int_of(&run(&connection, "SELECT v FROM k.t WHERE p = 0").await.expect("read"));
    assert!(total > 600 && seen.into_iter().eq(0..total));
    let bundles = metric(&processes, 0, "accordd_bundles_total").await;
    let members = metric(&processes, 0, "accordd_bundled_total").await;
    assert!(members > 600 && members > 4 * bundles, "{members} transactions in {bundles} bundles");
}

/// The keys of `k.t` below this are blocked, of this many.
const BLOCKED: i32 = 5;
const KEYS: i32 = 2000;

/// Runs `text(key)` for every key of `k.t`, in bursts of 100. Returns the keys at which it has failed.
async fn in_bursts(connection: &Connection, text: fn(i32) -> String) -> Vec<i32> {
    let mut blocked = Vec::new();
    let mut failed = Vec::new();
    for burst in 0..KEYS / 100 {
        let start = |key: i32| {
            let connection = connection.clone();
            (key, tokio::spawn(async move { run(&connection, &text(key)).await }))
        };
        for (key, request) in Vec::from_iter((burst..KEYS).step_by(KEYS as usize / 100).map(start)) {
            if key < BLOCKED {
                // The next burst does not wait for its timeout.
                blocked.push((key, request));
            } else if request.await.expect("no panic").is_err() {
                failed.push(key);
            }
        }
    }
    for (key, request) in blocked {
        failed.extend(request.await.expect("no panic").is_err().then_some(key));
    }
    failed
}

#[tokio::test]
async fn blocked_keys_fail_no_other_member_of_their_bundles() {
    let mut processes = Processes::prepare_with("bundle-blocked", 3, |config| {
        config.timeouts.client_deadline = Duration::from_secs(4);
    });
    processes.start_all().await;
    let connections = [processes.connect(0).await, processes.connect(1).await, processes.connect(2).await];
    let lonely =
        format!("UPDATE s.t SET v = 1 WHERE p IN ({})", Vec::from_iter((0..30).map(|p| p.to_string())).join(","));
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE KEYSPACE s WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
        // An increment may come before the first write of its row.
        "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH strict = false",
        "CREATE TABLE s.t (p int PRIMARY KEY, v int)",
    ] {
        run(&connections[2], text).await.expect(text);
    }

    // The transaction has rows on every node. It waits for the stopped one, and then loses its coordinator and a shard.
    let keys_before = metric(&processes, 0, "accordd_conflict_keys").await;
    processes.signal(1, "STOP");
    let text =
        format!("BEGIN TRANSACTION UPDATE k.t SET v = 0 WHERE p IN (0, 1, 2, 3, 4); {lonely}; COMMIT TRANSACTION");
    let doomed = connections[2].clone();
    let orphan = tokio::spawn(async move { run(&doomed, &text).await });
    while metric(&processes, 0, "accordd_conflict_keys").await <= keys_before {
        assert!(!orphan.is_finished(), "{:?}", orphan.await);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    processes.kill(2);
    processes.signal(1, "CONT");

    let write = |key| format!("UPDATE k.t SET v = {key} WHERE p = {key}");
    let increment = |key| format!("BEGIN TRANSACTION UPDATE k.t SET v += 1 WHERE p = {key}; COMMIT TRANSACTION");
    let read = |key| format!("SELECT v FROM k.t WHERE p = {key}");
    let failed = tokio::join!(
        in_bursts(&connections[0], write),
        in_bursts(&connections[1], increment),
        in_bursts(&connections[1], read)
    );
    let blocked = Vec::from_iter(0..BLOCKED);
    assert_eq!(failed, (blocked.clone(), blocked.clone(), blocked));
    assert!(metric(&processes, 0, "accordd_bundles_split_total").await > 0);

    // The split bundles end as a whole, and keep the results of their parts.
    let free = format!(
        "SELECT sum(v) FROM k.t WHERE p IN ({})",
        Vec::from_iter((BLOCKED..KEYS).map(|p| p.to_string())).join(",")
    );
    let before = int_of(&run(&connections[1], &free).await.expect("the other keys are readable"));
    let written: i32 = (BLOCKED..KEYS).sum();
    assert!((written..=written + KEYS - BLOCKED).contains(&before), "{before}");
    processes.kill(0);
    processes.start(0);
    processes.start(2);
    let restarted = processes.connect(0).await;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while let Err(error) = run(&restarted, "SELECT v FROM k.t WHERE p IN (0, 1, 2, 3, 4)").await {
        assert!(Instant::now() < deadline, "{error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(int_of(&run(&restarted, &free).await.expect("read")), before);
}

#[tokio::test]
async fn truncating_one_table_fails_no_write_to_another() {
    let (_processes, connection) = start("bundle-truncate").await;
    run(&connection, "CREATE TABLE k.u (p int PRIMARY KEY, v int)").await.expect("created");
    let text = |client: i32| match client {
        0 => "TRUNCATE k.u".to_owned(),
        _ => format!("UPDATE k.{} SET v = 1 WHERE p = {client}", if client % 2 == 0 { "t" } else { "u" }),
    };
    for (client, result) in concurrently(&connection, text).await {
        assert!(client % 2 == 1 || result.is_ok(), "{client}: {result:?}");
    }
}

#[tokio::test]
async fn a_scan_reads_ranges_without_the_row_cache_also_beside_a_dead_node() {
    let (mut processes, connection) = start("ranges").await;
    run(&connection, "CREATE INDEX ON k.t (v)").await.expect("created");
    for batch in 0..6 {
        let keys = Vec::from_iter((1..=5000).map(|key| (batch * 5000 + key).to_string()));
        run(&connection, &format!("UPDATE k.t SET v = {} WHERE p IN ({})", batch + 1, keys.join(",")))
            .await
            .expect("written");
    }
    let reads = async |processes: &Processes| {
        metric(processes, 0, "accordd_row_cache_misses_total").await
            + metric(processes, 0, "accordd_row_cache_hits_total").await
    };
    // The coordinator's replica applies the last writes after the client has its answer.
    run(&connection, "BEGIN TRANSACTION SELECT v FROM k.t WHERE p IN (29999, 30000); COMMIT TRANSACTION")
        .await
        .expect("read");
    let before = reads(&processes).await;
    for round in 0..2 {
        if round == 1 {
            processes.kill(2);
        }
        assert_eq!(int_of(&run(&connection, "SELECT sum(v) FROM k.t").await.expect("scanned")), 105_000);
        assert_eq!(int_of(&run(&connection, "SELECT sum(v) FROM k.t WHERE v = 2").await.expect("looked up")), 10_000);
    }
    let alone = reads(&processes).await - before;
    assert!(alone < 20_000, "{alone} of 70,000 partitions were read one by one");
}

#[tokio::test]
async fn a_large_value_is_journalled_once_and_survives_a_kill_of_all_nodes() {
    const COUNT: u64 = 20;
    let (mut processes, connection) = start("journalled-once").await;
    run(&connection, "CREATE TABLE k.texts (p int PRIMARY KEY, s text)").await.expect("created");
    let value = |key: u64| String::from_iter((0..20_000).map(|nth| (10_000 + key + nth).to_string()));
    let before = metric(&processes, 0, "accordd_journal_live_bytes").await;
    for key in 0..COUNT {
        run(&connection, &format!("UPDATE k.texts SET s = '{}' WHERE p = {key}", value(key))).await.expect("written");
    }
    let each = (metric(&processes, 0, "accordd_journal_live_bytes").await - before) / COUNT;
    assert!((50_000..110_000).contains(&each), "{each} bytes");

    processes.kill_together(&[0, 1, 2]);
    processes.start_all().await;
    let connection = processes.connect(1).await;
    for key in 0..COUNT {
        let response = run(&connection, &format!("SELECT s FROM k.texts WHERE p = {key}")).await.expect("read");
        let row = response.rows().and_then(|rows| rows.row(0)).expect("a row");
        assert!(row.bytes(0) == Some(value(key).as_bytes()), "{key}");
    }
}
