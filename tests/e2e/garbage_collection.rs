//! Garbage collection keeps disk usage bounded under steady writes, and keeps what a stopped replica still needs.

use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use client::{Connection, RequestOptions, Response, Value, bigint, bytes};
use protocol::NodeId;
use settings::Config;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The smallest segment size that the limits below allow, in bytes.
const SEGMENT: u64 = 13 << 20;

/// A short interval between row checkpoints.
const OFTEN: Duration = Duration::from_secs(1);

/// Number of concurrent writes.
const WRITERS: i64 = 16;

/// Starts a cluster with small segments and a row checkpoint every `period`, and creates a table of blobs.
async fn cluster(name: &str, period: Duration) -> (Processes, Arc<Connection>) {
    let mut processes = Processes::prepare(name);
    let mut config = Config::read(&processes.file).expect("the configuration is readable");
    config.client_port.envelope_max = 1 << 20;
    config.limits.txn_max = 512 << 10;
    config.journal.segment_size = SEGMENT;
    config.rows.checkpoint_period = period;
    // Garbage collection would go on without a fenced node.
    config.cluster.fence_after = Duration::from_secs(3600);
    std::fs::write(&processes.file, config.to_text()).expect("the configuration is writable");
    processes.start_all().await;
    let connection = Arc::new(processes.connect(0).await);
    run(&connection, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}", &[])
        .await;
    run(
        &connection,
        "CREATE TABLE k.t (id bigint PRIMARY KEY, n bigint, body blob) WITH transactional_mode = 'full'",
        &[],
    )
    .await;
    (processes, connection)
}

async fn run(connection: &Connection, text: &str, values: &[Value]) -> Response {
    let answer = connection.query(text, values, &RequestOptions::default()).await;
    answer.unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Overwrites each of `keys` rows `rounds` times with the round number and `size` bytes.
async fn overwrite(connection: &Arc<Connection>, keys: i64, rounds: i64, size: usize) {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let connection = Arc::clone(connection);
        writers.spawn(async move {
            for round in 1..=rounds {
                for id in (writer..keys).step_by(WRITERS as usize) {
                    let values = [bigint(round), bytes(&vec![round as u8; size]), bigint(id)];
                    run(&connection, "UPDATE k.t SET n = ?, body = ? WHERE id = ?", &values).await;
                }
            }
        });
    }
    writers.join_all().await;
}

async fn numbers(connection: &Connection, keys: i64) -> Vec<i64> {
    let mut numbers = Vec::new();
    for id in 0..keys {
        let response = run(connection, "SELECT n FROM k.t WHERE id = ?", &[bigint(id)]).await;
        let row = response.rows().and_then(|rows| rows.row(0)).expect("the row exists");
        numbers.push(row.bigint(0).expect("a bigint").unwrap_or_default());
    }
    numbers
}

fn data_dir(processes: &Processes, node: u32) -> PathBuf {
    Config::read(&processes.file).expect("the configuration is readable").paths_of(NodeId(node)).data_dir
}

/// Total bytes of the files under `dir`. Files deleted during the scan count as zero.
fn size(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(
            |entry| if entry.path().is_dir() { size(&entry.path()) } else { entry.metadata().map_or(0, |at| at.len()) },
        )
        .sum()
}

/// Repeated overwrites leave only a few segments on disk, also after a restart.
#[tokio::test]
async fn overwriting_does_not_grow_the_disk() {
    let (mut processes, connection) = cluster("flat", OFTEN).await;
    let dirs: Vec<PathBuf> = (1..=3).map(|node| data_dir(&processes, node)).collect();
    for _ in 0..4 {
        overwrite(&connection, 64, 50, 8 << 10).await;
    }
    let journal = run(&connection, "SELECT appended FROM accord.journal", &[]).await;
    let appended = journal.rows().and_then(|rows| rows.row(0)).and_then(|row| row.bigint(0).expect("a bigint"));
    // 12,800 writes of 8 KiB take at least 100 MiB.
    assert!(appended > Some(6 * SEGMENT as i64), "only {appended:?} bytes were written, too few to test compaction");
    wait_shorter(&processes, &dirs, 3 * SEGMENT).await;
    (0..3).for_each(|index| processes.kill(index));
    processes.start_all().await;
    assert_eq!(numbers(&processes.connect(1).await, 64).await, vec![50; 64]);
    assert!(dirs.iter().all(|dir| size(dir) < 8 * SEGMENT));
}

/// Waits until no journal has more than `most` bytes.
async fn wait_shorter(processes: &Processes, dirs: &[PathBuf], most: u64) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while dirs.iter().any(|dir| size(&dir.join("journal")) > most) {
        let sizes: Vec<u64> = dirs.iter().map(|dir| size(&dir.join("journal"))).collect();
        assert!(Instant::now() < deadline, "{sizes:?}\n{}", processes.logs());
        sleep(Duration::from_millis(100)).await;
    }
}

async fn watermark_age(connection: &Connection) -> Duration {
    let text = "SELECT value FROM accord.metrics WHERE name = 'accordd_gc_watermark_age_microseconds'";
    let micros = run(connection, text, &[]).await.rows().expect("rows").row(0).expect("a row").bigint(0);
    Duration::from_micros(micros.expect("a bigint").expect("a value").cast_unsigned())
}

/// Garbage collection pauses while a replica is down, so the replica can fetch every write when it returns.
#[tokio::test]
async fn garbage_collection_waits_for_a_stopped_replica() {
    let (mut processes, connection) = cluster("slow-replica", OFTEN).await;
    overwrite(&connection, 50, 1, 1024).await;
    processes.kill(2);
    let killed_at = Instant::now();
    overwrite(&connection, 50, 60, 1024).await;
    // A watermark this old has stood still for two sync points after it would have passed all those writes.
    let timeouts = Config::read(&processes.file).expect("the configuration is readable").timeouts;
    let stalled = killed_at.elapsed() + 2 * (timeouts.client_deadline + timeouts.gc_margin) + 4 * OFTEN;
    let deadline = Instant::now() + stalled + WAIT_TIMEOUT;
    while watermark_age(&connection).await < stalled {
        assert!(Instant::now() < deadline, "garbage collection has gone on\n{}", processes.logs());
        sleep(Duration::from_millis(100)).await;
    }
    processes.start(2);
    processes.wait_healthy().await;
    processes.kill(0);
    let connection = processes.connect(2).await;
    assert_eq!(numbers(&connection, 50).await, vec![60; 50], "{}", processes.logs());
}

mod exhaustive {
    use super::*;

    /// Otherwise a node that keeps crashing before its first checkpoint would replay a longer journal each time.
    #[tokio::test]
    async fn restarted_node_compacts_before_the_checkpoint_period_ends() {
        let (mut processes, connection) = cluster("restarts", Duration::from_secs(3600)).await;
        let dirs: Vec<PathBuf> = (1..=3).map(|node| data_dir(&processes, node)).collect();
        // A checkpoint may free a part of the journals meanwhile.
        let mut least = 0;
        for _ in 0..20 {
            overwrite(&connection, 64, 50, 8 << 10).await;
            least = dirs.iter().map(|dir| size(&dir.join("journal"))).min().unwrap_or_default();
            if least > 6 * SEGMENT {
                break;
            }
        }
        assert!(least > 6 * SEGMENT, "the journals are too short to test compaction");
        for index in 0..3 {
            processes.kill(index);
        }
        processes.start_all().await;
        wait_shorter(&processes, &dirs, least - SEGMENT).await;
    }
}
