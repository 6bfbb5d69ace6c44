//! Quorum and hardened tables keep their acknowledged writes through a lower factor and through lost disks.

use crate::e2e::cluster::processes::{PROGRAM, Processes};
use client::{Connection, Consistency, RequestOptions};
use settings::Config;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

/// Nothing but a move or a refill copies rows, and the steps of a move are short.
fn without_hints(config: &mut Config) {
    config.quorum.hint_window = Duration::ZERO;
    config.quorum.repair_period = Duration::ZERO;
    config.timeouts.client_deadline = config.timeouts.rpc_timeout;
}

fn replication(factor: usize) -> String {
    format!("WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}")
}

/// The number of rows that a statement returns.
async fn attempt(connection: &Connection, consistency: Consistency, text: &str) -> Result<usize, String> {
    let answer = connection.query(text, &[], &RequestOptions { consistency, ..RequestOptions::default() }).await;
    Ok(answer.map_err(|error| format!("{text}: {error}"))?.rows().map_or(0, client::Rows::len))
}

async fn run(connection: &Connection, text: &str) -> usize {
    attempt(connection, Consistency::Quorum, text).await.unwrap_or_else(|why| panic!("{why}"))
}

async fn insert(connection: &Connection, ids: Range<usize>) {
    for id in ids {
        run(connection, &format!("INSERT INTO k.t (id) VALUES ({id})")).await;
    }
}

async fn three_replicas(name: &str) -> Processes {
    let mut processes = Processes::prepare_with(name, 3, without_hints);
    processes.start_all().await;
    let first = processes.connect(0).await;
    run(&first, &format!("CREATE KEYSPACE k {}", replication(3))).await;
    run(&first, "CREATE TABLE k.t (id int PRIMARY KEY) WITH transactional_mode = 'off'").await;
    processes
}

/// The response to a readiness check; empty if there is none.
pub(crate) fn readiness(processes: &Processes, index: usize) -> String {
    let mut response = String::new();
    let asked = TcpStream::connect(processes.metrics(index)).and_then(|mut stream| {
        stream.write_all(b"GET /health/ready HTTP/1.1\r\nHost: test\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    asked.map(|_| response).unwrap_or_default()
}

pub(crate) async fn wait_ready(processes: &Processes, index: usize) {
    processes.wait_until(|| readiness(processes, index).starts_with("HTTP/1.1 200")).await;
}

/// Waits until a node is not ready because it lacks the rows of the node `down`.
async fn wait_stalled(processes: &Processes, index: usize, down: usize) {
    let reason = format!("the rows of node {} (not connected)", down + 1);
    let is_stalled = |response: String| response.starts_with("HTTP/1.1 503") && response.contains(&reason);
    processes.wait_until(|| is_stalled(readiness(processes, index))).await;
}

/// Runs a sub-command that must succeed, and returns its output.
pub(super) fn command(processes: &Processes, args: &[&str]) -> String {
    let ran = Command::new(PROGRAM).args(args).current_dir(processes.dir.path()).output().expect("runs");
    assert!(ran.status.success(), "{args:?}: {}\n{}", String::from_utf8_lossy(&ran.stderr), processes.logs());
    String::from_utf8_lossy(&ran.stdout).into_owned()
}

#[tokio::test]
async fn lowering_the_factor_to_one_keeps_the_writes_that_a_replica_has_missed() {
    let mut processes = three_replicas("lower-factor").await;
    processes.kill(2);
    let first = processes.connect(0).await;
    insert(&first, 0..90).await;
    processes.start(2);
    processes.wait_healthy().await;

    let before = processes.listing().expect("a listing").epoch;
    run(&first, &format!("ALTER KEYSPACE k {}", replication(1))).await;
    processes.wait_until(|| processes.listing().is_some_and(|listing| listing.epoch > before)).await;
    processes.wait_stable(&["normal"; 3]).await;
    assert_eq!(run(&first, "SELECT id FROM k.t").await, 90);
}

#[tokio::test]
async fn a_rebuilt_replica_serves_no_read_until_it_has_refilled_itself() {
    let mut processes = three_replicas("refill").await;
    processes.kill(2);
    insert(&processes.connect(0).await, 0..100).await;
    processes.start(2);
    processes.wait_healthy().await;
    processes.kill(1);
    std::fs::remove_dir_all(processes.data_dir(1)).expect("removed");
    command(&processes, &["rebuild", "--config=cluster.toml", "--node=2"]);

    // Node 1 has the only copy of the rows.
    processes.kill(0);
    for id in 100..102 {
        processes.start(1);
        wait_stalled(&processes, 1, 0).await;
        let second = processes.connect(1).await;
        insert(&second, id..id + 1).await;
        for text in ["SELECT id FROM k.t WHERE id = 7", "SELECT id FROM k.t"] {
            let refusal = attempt(&second, Consistency::Quorum, text).await.unwrap_err();
            assert!(refusal.contains("1 of the 2 replicas"), "{refusal}");
        }
        processes.kill(1);
    }

    processes.start(0);
    processes.start(1);
    processes.wait_healthy().await;
    let second = processes.connect(1).await;
    processes.kill(0);
    assert_eq!(run(&second, "SELECT id FROM k.t").await, 102);

    // The end of the refill is durable too.
    processes.wait_until(|| !processes.data_dir(1).join("quorum/refilling").exists()).await;
    processes.kill(1);
    processes.start(1);
    wait_ready(&processes, 1).await;
}

#[tokio::test]
async fn an_old_copy_of_the_quorum_directory_is_refilled_before_it_serves() {
    let mut processes = three_replicas("old-copy").await;
    let store = processes.data_dir(1).join("quorum");
    let copy = processes.dir.path().join("copy");
    let first = processes.connect(0).await;
    attempt(&first, Consistency::All, "INSERT INTO k.t (id) VALUES (0)").await.unwrap();
    processes.kill_together(&[1, 2]);
    assert!(Command::new("cp").arg("-r").args([&store, &copy]).status().expect("runs").success());
    processes.start(1);
    for index in [0, 1] {
        wait_ready(&processes, index).await;
    }
    insert(&processes.connect(1).await, 1..20).await;
    processes.terminate();
    std::fs::remove_dir_all(&store).expect("removed");
    std::fs::rename(&copy, &store).expect("renamed");

    // Node 1 has the only copy of the later rows.
    processes.start(1);
    processes.start(2);
    wait_stalled(&processes, 1, 0).await;
    assert!(processes.log(1).contains("like an old copy"), "{}", processes.log(1));
    processes.start(0);
    processes.wait_healthy().await;
    processes.kill(0);
    assert_eq!(run(&processes.connect(1).await, "SELECT id FROM k.t").await, 20);
}

#[tokio::test]
async fn a_replica_that_has_never_stored_a_row_needs_no_refill() {
    let mut processes = three_replicas("no-refill").await;
    processes.kill_together(&[1, 2]);
    processes.start(1);
    wait_ready(&processes, 1).await;
    assert_eq!(run(&processes.connect(1).await, "SELECT id FROM k.t").await, 0);
}

#[tokio::test]
async fn a_hardened_table_survives_being_emptied_node_by_node() {
    const ROWS: usize = 30;
    let mut processes = Processes::prepare_with("refill-hardened", 4, |config| {
        without_hints(config);
        config.quorum.hardened_only = true;
    });
    for index in 0..4 {
        processes.start(index);
    }
    for index in 0..4 {
        wait_ready(&processes, index).await;
    }
    let keyspace = format!("CREATE KEYSPACE k {}", replication(4));
    let table = "CREATE TABLE k.t (id int PRIMARY KEY, v text) WITH hardened = true";
    command(&processes, &["hardened", "--config=cluster.toml", "ddl", &keyspace, table]);
    command(&processes, &["hardened", "--config=cluster.toml", "add-client", "app", "--out=app.key", "--write=k"]);
    let for_each_row = |processes: &Processes, text: &str| {
        let script = String::from_iter((0..ROWS).map(|id| text.replace('?', &id.to_string())));
        let contacts = Vec::from_iter(processes.contacts.iter().map(|contact| format!("--contact={contact}")));
        let mut args = vec!["cql", "--key=app.key", "--format=csv", "--timeout=60", "-e", &script];
        args.extend(contacts.iter().map(String::as_str));
        command(processes, &args)
    };
    for_each_row(&processes, "INSERT INTO k.t (id, v) VALUES (?, 'kept');");

    for index in 0..4 {
        let next = (index + 1) % 4;
        processes.kill_together(&[index, next]);
        std::fs::remove_dir_all(processes.data_dir(index)).expect("removed");
        processes.start(index);
        wait_stalled(&processes, index, next).await;
        processes.start(next);
        wait_ready(&processes, index).await;
        processes.wait_until(|| !processes.data_dir(index).join("hardened/refilling").exists()).await;
    }
    assert_eq!(for_each_row(&processes, "SELECT v FROM k.t WHERE id = ?;").matches("kept").count(), ROWS);
}
