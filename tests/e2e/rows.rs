//! Rows on disk: more data than memory, reclaimed space, damage, a full disk and the rebuild of wide partitions.

use crate::e2e::catch_up::metric;
use crate::e2e::cluster::processes::{PROGRAM, Processes, WAIT_TIMEOUT};
use crate::e2e::disk::{SmallDisk, run, shrink_segments, wait_checkpointed};
use client::{Connection, RequestOptions, bytes, int};
use settings::Config;
use sim::checker::Rng;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Bytes per row.
const SIZE: usize = 100_000;

/// Starts three nodes with 1 MiB of row memory and frequent checkpoints, and creates the tables.
async fn start(processes: &mut Processes, tables: &[&str], change: impl Fn(&mut Config)) -> Connection {
    shrink_segments(processes);
    for index in 0..3 {
        processes.configure(index, |config| {
            (config.rows.memory_max, config.rows.checkpoint_period) = (1 << 20, Duration::from_millis(200));
            change(config);
        });
    }
    processes.start_all().await;
    let connection = processes.connect(0).await;
    ok(&connection, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}").await;
    for table in tables {
        ok(&connection, &format!("CREATE TABLE k.{table} (p int, c int, v blob, PRIMARY KEY (p, c))")).await;
    }
    connection
}

async fn ok(connection: &Connection, text: &str) {
    run(connection, text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error}"));
}

/// The value of a row. It does not compress.
fn value(row: i32) -> Vec<u8> {
    let mut rng = Rng::from_seed(row as u64);
    (0..SIZE / 8).flat_map(|_| rng.below(u64::MAX).to_be_bytes()).collect()
}

/// Writes rows to partition 1.
async fn insert(connection: &Connection, table: &str, rows: Range<i32>, using: &str) {
    let text = format!("INSERT INTO k.{table} (p, c, v) VALUES (1, ?, ?) {using}");
    for row in rows {
        run(connection, &text, &[int(row), bytes(&value(row))])
            .await
            .unwrap_or_else(|error| panic!("row {row}: {error}"));
    }
}

/// The rows of `candidates` that partition 1 holds. Checks their values.
async fn stored(connection: &Connection, table: &str, candidates: Range<i32>) -> Vec<i32> {
    let (text, mut found) = (format!("SELECT v FROM k.{table} WHERE p = 1 AND c = ?"), Vec::new());
    for row in candidates {
        let response =
            connection.query(&text, &[int(row)], &RequestOptions::default()).await.expect("the read succeeds");
        if let Some(stored) = response.rows().and_then(|rows| rows.row(0)) {
            assert!(stored.bytes(0) == Some(&value(row)), "row {row} has the wrong value");
            found.push(row);
        }
    }
    found
}

async fn wait_for_metric(processes: &Processes, index: usize, name: &str, condition: impl Fn(u64) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let value = metric(processes, index, name).await;
        if condition(value) {
            return;
        }
        assert!(Instant::now() < deadline, "{name} is still {value}\n{}", processes.log(index));
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_partition_larger_than_memory_is_served_and_rebuilt() {
    let mut processes = Processes::prepare("rows-wide");
    let connection = start(&mut processes, &["t"], |_| {}).await;
    // The partition is larger than a peer frame.
    insert(&connection, "t", 0..200, "").await;
    ok(&connection, "DELETE FROM k.t WHERE p = 1 AND c >= 190").await;
    assert_eq!(stored(&connection, "t", 0..200).await, Vec::from_iter(0..190));
    wait_checkpointed(&processes, 0).await;
    assert!(metric(&processes, 0, "accordd_row_bytes").await <= 1 << 20);
    assert!(metric(&processes, 0, "accordd_row_cache_misses_total").await > 0);

    processes.kill(2);
    fs::remove_dir_all(processes.data_dir(2)).expect("the removal succeeds");
    let output = Command::new(PROGRAM).args(["rebuild", "--node", "3", "--config"]).arg(&processes.file).output();
    let output = output.expect("the command runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    processes.start(2);
    processes.wait_healthy().await;
    assert_eq!(stored(&processes.connect(2).await, "t", 0..200).await, Vec::from_iter(0..190));
    assert!(metric(&processes, 2, "accordd_row_cache_misses_total").await >= 100, "other nodes served the reads");
}

#[tokio::test]
async fn space_returns_and_deleted_rows_do_not() {
    const TABLES: [&str; 6] = ["by_row", "by_range", "by_partition", "expiring", "truncated", "dropped"];
    let mut processes = Processes::prepare("rows-space");
    let connection = start(&mut processes, &TABLES, |_| {}).await;
    for table in TABLES {
        insert(&connection, table, 0..10, if table == "expiring" { "USING TTL 5" } else { "" }).await;
    }
    wait_for_metric(&processes, 0, "accordd_row_file_bytes", |bytes| bytes > 50 * SIZE as u64).await;
    for row in 0..10 {
        ok(&connection, &format!("DELETE FROM k.by_row WHERE p = 1 AND c = {row}")).await;
    }
    ok(&connection, "DELETE FROM k.by_range WHERE p = 1 AND c > 0").await;
    ok(&connection, "DELETE FROM k.by_partition WHERE p = 1").await;
    ok(&connection, "TRUNCATE k.truncated").await;
    ok(&connection, "DROP TABLE k.dropped").await;
    ok(&connection, "PURGE KEYSPACE k").await;
    for index in 0..3 {
        wait_for_metric(&processes, index, "accordd_row_stored_bytes", |bytes| bytes < 2 * SIZE as u64).await;
        wait_for_metric(&processes, index, "accordd_row_file_bytes", |bytes| bytes < 5 * SIZE as u64).await;
    }

    // The journals still hold the inserts, and the tombstones are gone.
    processes.kill_together(&[0, 1, 2]);
    processes.start_all().await;
    for index in 0..3 {
        let connection = processes.connect(index).await;
        for table in &TABLES[..5] {
            let expected = if *table == "by_range" { vec![0] } else { Vec::new() };
            assert_eq!(stored(&connection, table, 0..10).await, expected, "{table}");
        }
    }
}

/// The files below `dir` that contain `text`.
fn files_with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let has_text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(text);
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if fs::read(&path).is_ok_and(has_text) {
            found.push(path);
        }
    }
    found
}

#[tokio::test]
async fn deleted_values_leave_all_files_of_an_idle_node() {
    const REMOVALS: [&str; 6] = [
        "DELETE v FROM {} WHERE p = 1 AND c = 1",
        "DELETE FROM {} WHERE p = 1 AND c = 1",
        "DELETE FROM {} WHERE p = 1 AND c > 0",
        "DELETE FROM {} WHERE p = 1",
        "UPDATE {} SET v = 'new' WHERE p = 1 AND c = 1",
        "DROP TABLE {}",
    ];
    let mut processes = Processes::prepare_with("rows-erase", 1, |config| {
        config.rows.checkpoint_period = Duration::from_millis(200);
        config.rows.erase_period = Duration::from_secs(1);
        config.timeouts.client_deadline = Duration::from_secs(2);
    });
    processes.start_all().await;
    let connection = processes.connect(0).await;
    ok(&connection, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}").await;
    let mut rng = Rng::from_seed(1);
    // Random letters survive compression as they are.
    let mut secret = || String::from_iter((0..24).map(|_| char::from(b'A' + rng.below(26) as u8)));
    let kept = secret();
    let mut cases = Vec::new();
    for mode in ["full", "off"] {
        for (index, removal) in REMOVALS.iter().enumerate() {
            let table = format!("k.{mode}{index}");
            let secret = secret();
            let columns = "(p int, c int, v text, PRIMARY KEY (p, c))";
            // A quorum table purges the rows under a deleted range together with its tombstone.
            let grace = if mode == "off" && matches!(index, 2 | 3) { 1 } else { 864_000 };
            let options = format!("transactional_mode = '{mode}' AND gc_grace_seconds = {grace}");
            ok(&connection, &format!("CREATE TABLE {table} {columns} WITH {options}")).await;
            ok(&connection, &format!("INSERT INTO {table} (p, c, v) VALUES (1, 1, '{secret}')")).await;
            ok(&connection, &format!("INSERT INTO {table} (p, c, v) VALUES (2, 1, '{kept}')")).await;
            cases.push((removal.replace("{}", &table), secret));
        }
    }
    let data = processes.data_dir(0);
    for (removal, secret) in &cases {
        let is_table = |path: &PathBuf| path.parent().is_some_and(|dir| dir.ends_with("tables"));
        processes.wait_until(|| files_with(&data, secret).iter().any(is_table)).await;
        ok(&connection, removal).await;
    }
    ok(&connection, "PURGE ALL").await;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for (removal, secret) in &cases {
        while let [file, ..] = &files_with(&data, secret)[..] {
            assert!(Instant::now() < deadline, "after {removal}, {} has the value", file.display());
            sleep(Duration::from_millis(200)).await;
        }
    }
    // A search can miss a file that a merge replaces meanwhile.
    processes.kill(0);
    assert!(cases.iter().all(|(_, secret)| files_with(&data, secret).is_empty()));
    processes.start_all().await;
    let connection = processes.connect(0).await;
    for table in ["k.full1", "k.off1"] {
        let read = connection.query(&format!("SELECT v FROM {table}"), &[], &RequestOptions::default()).await;
        let read = read.expect("the read succeeds");
        let values = Vec::from_iter(read.rows().expect("rows").iter().map(|row| row.bytes(0).map(<[u8]>::to_vec)));
        assert_eq!(values, [Some(kept.clone().into_bytes())]);
    }
}

#[tokio::test]
#[ignore = "needs Linux and permission to mount a tmpfs"]
async fn rows_that_fill_the_disk_can_be_deleted_truncated_and_dropped() {
    let removals = [("a", "DELETE FROM k.a WHERE p = 1"), ("b", "TRUNCATE k.b"), ("c", "DROP TABLE k.c")];
    fill_and_remove("full", ("journal", "accordd_row_file_bytes"), &removals).await;
}

#[tokio::test]
#[ignore = "needs Linux and permission to mount a tmpfs"]
async fn rows_that_fill_the_disk_can_be_deleted_beside_a_view() {
    let removals = [("viewed", "DELETE FROM k.viewed WHERE p = 1")];
    fill_and_remove("full", ("journal", "accordd_row_file_bytes"), &removals).await;
}

#[tokio::test]
#[ignore = "needs Linux and permission to mount a tmpfs"]
async fn quorum_rows_that_fill_the_disk_can_be_deleted_within_their_grace() {
    fill_and_remove("off", ("quorum/journal", "accordd_quorum_file_bytes"), &[("a", "DELETE FROM k.a WHERE p = 1")])
        .await;
}

/// Fills the disk with each table of `removals` in turn, and empties it with that table's statement.
async fn fill_and_remove(mode: &str, (journal, metric): (&str, &str), removals: &[(&str, &str)]) {
    let mut processes = Processes::prepare_with(&format!("rows-relief-{mode}-{}", removals[0].0), 1, |config| {
        config.rows.checkpoint_period = Duration::from_secs(1);
        // Beside a view, the DELETE first reads all rows on the disk, which can take longer.
        if removals[0].0 != "viewed" {
            config.timeouts.client_deadline = Duration::from_secs(2);
        }
        // A node that has a quorum table from its first second on purges it only after a repair.
        config.quorum.repair_period = Duration::from_secs(1);
    });
    shrink_segments(&processes);
    let _disk = SmallDisk::mount(&processes.data_dir(0), "200m");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    ok(&connection, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}").await;
    let journal = processes.data_dir(0).join(journal);
    let is_compacted = || fs::read_dir(&journal).expect("a directory").flatten().filter(is_segment).count() == 1;
    for (table, removal) in removals {
        let columns = "p int, c int, v blob, PRIMARY KEY (p, c)";
        ok(&connection, &format!("CREATE TABLE k.{table} ({columns}) WITH transactional_mode = '{mode}'")).await;
        if *table == "viewed" {
            let rows = "SELECT c, p FROM k.viewed WHERE c IS NOT NULL AND p IS NOT NULL";
            ok(&connection, &format!("CREATE MATERIALIZED VIEW k.by_c AS {rows} PRIMARY KEY (c, p)")).await;
        }
        let text = format!("INSERT INTO k.{table} (p, c, v) VALUES (1, ?, ?)");
        let insert = async |row| run(&connection, &text, &[int(row), bytes(&value(row))]).await;
        // A refusal counts only once the journal has deleted its old segments.
        let mut rows = 0;
        let mut refusals = 0;
        while refusals < 20 {
            if let Err(error) = insert(rows).await {
                let refusal = if mode == "off" { "0 of the 1 replicas" } else { "takes no writes" };
                assert!(error.to_string().contains(refusal), "{error}");
                processes.wait_until(is_compacted).await;
                refusals += 1;
                sleep(Duration::from_millis(100)).await;
            } else {
                rows += 1;
                refusals = 0;
            }
        }
        assert!(rows > 300, "{rows} rows fill the disk");
        if *table == "c" {
            let error = run(&connection, "SELECT c FROM k.c WHERE p IN (7, 8)", &[]).await.expect_err("no vote");
            assert!(error.to_string().contains("needs disk space"), "{error}");
        }
        ok(&connection, removal).await;
        wait_for_metric(&processes, 0, metric, |bytes| bytes < 10 * SIZE as u64).await;
        processes.wait_healthy().await;
    }
}

fn is_segment(file: &fs::DirEntry) -> bool {
    file.file_name().to_string_lossy().starts_with("segment-")
}

#[tokio::test]
async fn the_scrub_stops_a_node_with_damaged_rows_and_its_next_start_restores_them() {
    let mut processes = Processes::prepare("rows-scrub");
    let connection = start(&mut processes, &["t"], |config| config.rows.scrub_period = Duration::from_millis(50)).await;
    insert(&connection, "t", 0..10, "").await;
    wait_checkpointed(&processes, 2).await;
    // Merges replace files, so damage them until the node notices.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let status = loop {
        if let Some(status) = processes.ended(2) {
            break status;
        }
        assert!(Instant::now() < deadline, "the damage was not found\n{}", processes.log(2));
        let tables = fs::read_dir(processes.data_dir(2).join("rows/tables")).expect("tables").flatten();
        for file in tables.filter_map(|table| fs::File::options().write(true).open(table.path()).ok()) {
            if file.metadata().is_ok_and(|file| file.len() > SIZE as u64) {
                file.write_all_at(b"damage", 50_000).expect("the write succeeds");
            }
        }
        sleep(Duration::from_millis(100)).await;
    };
    assert_eq!(status.code(), Some(70));
    assert!(processes.log(2).contains("damaged row store"), "{}", processes.log(2));
    processes.start(2);
    processes.wait_healthy().await;
    assert_eq!(stored(&processes.connect(2).await, "t", 0..10).await, Vec::from_iter(0..10));
}

/// The sorted partition keys of the rows with `v = value`, and the number of partitions that the replicas read for them.
async fn look_up(processes: &Processes, value: i32) -> (Vec<i32>, u64) {
    let reads = async || {
        let mut sum = 0;
        for index in 0..3 {
            sum += metric(processes, index, r#"accordd_table_reads_total{keyspace="k",table="t"}"#).await;
        }
        sum
    };
    let (connection, before) = (processes.connect(0).await, reads().await);
    let response = connection.query("SELECT p FROM k.t WHERE v = ?", &[int(value)], &RequestOptions::default()).await;
    let response = response.expect("the read succeeds");
    let rows = response.rows().expect("the result has rows");
    let mut keys = Vec::from_iter((0..).map_while(|at| rows.row(at)?.int(0).expect("an int")));
    keys.sort_unstable();
    (keys, reads().await - before)
}

#[tokio::test]
async fn an_index_is_stored_and_spares_the_reads_of_other_partitions() {
    const ROWS: i32 = 1000;
    let mut processes = Processes::prepare("rows-index");
    let connection = start(&mut processes, &[], |_| {}).await;
    ok(&connection, "CREATE TABLE k.t (p int PRIMARY KEY, v int)").await;
    for p in 0..ROWS {
        ok(&connection, &format!("INSERT INTO k.t (p, v) VALUES ({p}, {})", p % 500)).await;
    }
    wait_checkpointed(&processes, 0).await;
    let plain = metric(&processes, 0, "accordd_row_stored_bytes").await;
    ok(&connection, "CREATE INDEX ON k.t (v)").await;
    wait_for_metric(&processes, 0, "accordd_row_stored_bytes", |bytes| bytes > plain + 20 * ROWS as u64).await;
    ok(&connection, "UPDATE k.t SET v = 7 WHERE p = 1").await;
    ok(&connection, "DELETE FROM k.t WHERE p = 507").await;

    // A key is also a candidate while a replica has not applied a write to it.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let (keys, reads) = look_up(&processes, 7).await;
        assert_eq!(keys, [1, 7]);
        if reads < 20 {
            break;
        }
        assert!(Instant::now() < deadline, "the query read {reads} partitions");
        sleep(Duration::from_millis(500)).await;
    }
    (0..3).for_each(|index| processes.kill(index));
    processes.start_all().await;
    assert_eq!([look_up(&processes, 7).await.0, look_up(&processes, 1).await.0], [vec![1, 7], vec![501]]);
}

mod exhaustive {
    use super::*;

    #[tokio::test]
    #[ignore = "needs Linux and permission to mount a tmpfs"]
    async fn node_with_a_full_disk_resumes_its_checkpoint_and_catch_up() {
        let mut processes = Processes::prepare("rows-full");
        let disk = SmallDisk::mount(&processes.data_dir(2), "256m");
        let connection = start(&mut processes, &["t"], |_| {}).await;
        // A node that cannot store the last epoch of the keyspace's move does not begin to catch up.
        processes.wait_stable(&["normal"; 3]).await;
        processes.signal(2, "STOP");
        insert(&connection, "t", 0..400, "").await;
        disk.fill();
        processes.signal(2, "CONT");
        processes.wait_until(|| processes.log(2).contains("takes no writes")).await;
        assert!(metric(&processes, 2, "accordd_row_stored_bytes").await < 400 * SIZE as u64);
        disk.free();
        wait_for_metric(&processes, 2, "accordd_row_stored_bytes", |bytes| bytes > 400 * SIZE as u64).await;
        processes.wait_healthy().await;
        processes.kill(0);
        let connection = processes.connect(2).await;
        insert(&connection, "t", 400..401, "").await;
        assert_eq!(stored(&connection, "t", 0..401).await, Vec::from_iter(0..401));
    }
}
