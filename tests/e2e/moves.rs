//! Moves and fencing while a node loses its disk or holds garbage collection back.

use crate::e2e::cluster::processes::{PROGRAM, Processes, WAIT_TIMEOUT};
use crate::e2e::cluster::shifted_clock::ShiftedClock;
use client::{Connection, RequestOptions, Response};
use settings::Config;
use std::ffi::OsStr;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

const ROWS: i64 = 50;

/// Shortens the lag of garbage collection, and the time for which a move waits for a node.
fn hurry(config: &mut Config) {
    config.timeouts.client_deadline = config.timeouts.rpc_timeout;
    config.cluster.fence_after = Duration::from_secs(3);
}

fn simple(factor: usize) -> String {
    format!("WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}")
}

async fn attempt(connection: &Connection, text: &str) -> Result<Response, String> {
    let options = RequestOptions { timeout: Some(WAIT_TIMEOUT), ..RequestOptions::default() };
    connection.query(text, &[], &options).await.map_err(|error| format!("{text:.80}: {error}"))
}

async fn run(connection: &Connection, text: &str) -> Response {
    attempt(connection, text).await.unwrap_or_else(|why| panic!("{why}"))
}

/// Retries while the cluster finds out that a node is gone or back.
async fn insist(connection: &Connection, text: &str) -> Response {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match attempt(connection, text).await {
            Ok(response) => return response,
            Err(why) => assert!(Instant::now() < deadline, "{why}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn count(connection: &Connection, table: &str) -> i64 {
    let response = insist(connection, &format!("SELECT count(*) FROM {table}")).await;
    response.rows().unwrap().row(0).unwrap().bigint(0).unwrap().unwrap()
}

async fn insert(connection: &Connection, table: &str, ids: std::ops::Range<i64>) {
    for id in ids {
        insist(connection, &format!("INSERT INTO {table} (id) VALUES ({id})")).await;
    }
}

/// Starts `nodes` nodes with the table `k.t`, which has [`ROWS`] rows.
async fn filled(name: &str, nodes: usize, factor: usize, change: impl FnOnce(&mut Config)) -> (Processes, Connection) {
    let mut processes = Processes::prepare_with(name, nodes, change);
    processes.start_all().await;
    let first = processes.connect(0).await;
    run(&first, &format!("CREATE KEYSPACE k {}", simple(factor))).await;
    run(&first, "CREATE TABLE k.t (id int PRIMARY KEY, v text)").await;
    insert(&first, "k.t", 0..ROWS).await;
    processes.wait_stable(&vec!["normal"; nodes]).await;
    (processes, first)
}

fn lose_disk(processes: &mut Processes, index: usize) {
    processes.kill(index);
    fs::remove_dir_all(processes.data_dir(index)).unwrap();
}

fn succeed(processes: &Processes, args: &[&OsStr]) {
    let ran = Command::new(PROGRAM).args(args).arg("--config").arg(&processes.file).output().unwrap();
    assert!(ran.status.success(), "{args:?}: {}", String::from_utf8_lossy(&ran.stderr));
}

#[tokio::test]
async fn losing_the_second_node_while_it_joins_cancels_the_move_and_nothing_else() {
    let (mut processes, first) = filled("lost-joiner", 1, 1, hurry).await;
    run(&first, "CREATE TABLE k.q (id int PRIMARY KEY) WITH transactional_mode = 'off'").await;
    insert(&first, "k.q", 0..ROWS).await;
    let second = processes.prepare_joiner();
    processes.start(second);
    processes.node_command(second, &["add", "2", "--no-wait"]).unwrap();
    processes.wait_until(|| processes.log(0).contains("is_learning=true")).await;
    lose_disk(&mut processes, second);

    // No retry is allowed, because nothing may wait for the move to be cancelled.
    for (id, table) in (ROWS..2 * ROWS).flat_map(|id| [(id, "t"), (id, "q")]) {
        run(&first, &format!("INSERT INTO k.{table} (id) VALUES ({id})")).await;
    }
    run(&first, "CREATE TABLE k.later (id int PRIMARY KEY)").await;
    processes.wait_until(|| processes.log(0).contains("waits for node 2, which is down")).await;
    let backup = processes.dir.path().join("backup");
    succeed(&processes, &["backup".as_ref(), "create".as_ref(), backup.as_ref()]);

    processes.node_command(0, &["remove", "2", "--no-wait"]).unwrap();
    processes.wait_stable(&["normal", "left"]).await;
    assert_eq!([count(&first, "k.t").await, count(&first, "k.q").await], [2 * ROWS; 2]);
}

#[tokio::test]
async fn a_returning_node_keeps_its_rows_until_the_lost_disk_beside_it_is_rebuilt() {
    let (mut processes, first) = filled("return-beside-loss", 3, 3, hurry).await;
    run(&first, &format!("CREATE KEYSPACE moved {}", simple(3))).await;
    processes.kill(2);
    // A move that waits for a node fences it sooner than this test could fill the journals.
    insist(&first, &format!("ALTER KEYSPACE moved {}", simple(2))).await;
    processes.wait_until(|| processes.log(0).contains("node 3 is fenced")).await;
    insist(&first, "DROP KEYSPACE IF EXISTS moved").await;
    insist(&first, "DELETE FROM k.t WHERE id = 0").await;
    processes.wait_stable(&["normal", "normal", "fenced"]).await;

    lose_disk(&mut processes, 1);
    processes.start(2);
    processes.wait_until(|| processes.log(2).contains("node 3 is fenced")).await;
    succeed(&processes, &["rebuild", "--node", "2"].map(OsStr::new));
    let log = processes.log(2);
    let (_, since_return) = log.split_once("node 3 is fenced").unwrap();
    assert!(!since_return.contains("erasing"), "{log}");

    processes.start(1);
    processes.wait_stable(&["normal"; 3]).await;
    assert!(processes.log(2)[log.len()..].contains("erasing"));
    processes.kill(0);
    assert_eq!(count(&processes.connect(2).await, "k.t").await, ROWS - 1);
}

#[tokio::test]
async fn writes_survive_the_fencing_of_one_of_their_replicas_and_the_loss_of_the_other() {
    let (mut processes, first) = filled("fence-then-loss", 3, 3, hurry).await;
    run(&first, &format!("CREATE KEYSPACE moved {}", simple(3))).await;
    processes.kill(2);
    insert(&first, "k.t", ROWS..2 * ROWS).await;
    processes.kill(0);
    processes.start(2);
    insist(&processes.connect(1).await, &format!("ALTER KEYSPACE moved {}", simple(2))).await;
    processes.wait_until(|| processes.log(2).contains("node 1 is fenced")).await;

    // The rebuild would exit with code 2 if it had to ask.
    lose_disk(&mut processes, 1);
    succeed(&processes, &["rebuild", "--node", "2"].map(OsStr::new));
    processes.start(1);
    assert_eq!(count(&processes.connect(1).await, "k.t").await, 2 * ROWS);
}

#[tokio::test]
async fn a_move_ends_although_a_running_node_cannot_store_the_metadata() {
    let (processes, first) = filled("stale-epoch", 4, 3, hurry).await;
    // A node writes the metadata to this path before it renames the file.
    let obstacle = processes.data_dir(3).join("metadata/cluster.new");
    fs::create_dir(&obstacle).unwrap();
    // Node 4 cannot confirm the change until it is fenced.
    if let Err(why) = attempt(&first, &format!("ALTER KEYSPACE k {}", simple(4))).await {
        assert!(why.contains("is committed, but"), "{why}");
    }
    processes.wait_until(|| processes.log(0).contains("waits for node 4, which has not stored")).await;
    processes.wait_stable(&["normal", "normal", "normal", "fenced"]).await;
    insert(&first, "k.t", ROWS..2 * ROWS).await;

    fs::remove_dir(&obstacle).unwrap();
    processes.wait_stable(&["normal"; 4]).await;
    assert_eq!(count(&processes.connect(3).await, "k.t").await, 2 * ROWS);
}

#[tokio::test]
async fn lowering_and_raising_the_factor_keeps_the_writes_that_a_replica_has_missed() {
    let (mut processes, first) = filled("factor", 3, 3, hurry).await;
    processes.kill(2);
    insert(&first, "k.t", ROWS..2 * ROWS).await;
    insist(&first, "DELETE FROM k.t WHERE id IN (0, 1, 2, 3, 4)").await;
    processes.start(2);
    for factor in [1, 2] {
        insist(&first, &format!("ALTER KEYSPACE k {}", simple(factor))).await;
        processes.wait_stable(&["normal"; 3]).await;
        assert_eq!(count(&first, "k.t").await, 2 * ROWS - 5, "factor {factor}");
    }
}

mod exhaustive {
    use super::*;

    #[tokio::test]
    async fn small_journals_are_reclaimed_and_a_move_ends_while_one_clock_is_an_hour_slow() {
        const SEGMENT: u64 = 13 << 20;
        const LARGE_ROWS: i64 = 1200;
        let mut processes = Processes::prepare_with("slow-clock", 3, |config| {
            hurry(config);
            config.client_port.envelope_max = 1 << 20;
            config.limits.txn_max = 512 << 10;
            config.journal.segment_size = SEGMENT;
            config.journal.max_bytes = 4 * SEGMENT;
            config.rows.checkpoint_period = Duration::from_millis(500);
        });
        // Node 1 leads the sync points.
        let clock = ShiftedClock::of(&mut processes, 0);
        processes.start_all().await;
        let second = processes.connect(1).await;
        run(&second, &format!("CREATE KEYSPACE k {}", simple(3))).await;
        run(&second, "CREATE TABLE k.t (id int PRIMARY KEY, v text)").await;
        clock.set(-3600.0);

        // The rows fill each journal more than twice.
        let value = "v".repeat(50_000);
        for id in 0..LARGE_ROWS {
            insist(&second, &format!("INSERT INTO k.t (id, v) VALUES ({id}, '{value}')")).await;
        }
        insist(&second, &format!("ALTER KEYSPACE k {}", simple(2))).await;
        processes.wait_stable(&["normal"; 3]).await;
        assert_eq!(count(&second, "k.t").await, LARGE_ROWS);
    }
}
