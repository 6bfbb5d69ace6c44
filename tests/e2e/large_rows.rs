//! A row of a quorum table that has grown beyond the largest frame between nodes.

use super::heavy::SLOW_REQUEST;
use super::refill::{command, wait_ready};
use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use client::{Consistency, RequestOptions, Response, Value, bytes};
use std::time::Duration;

/// Three such values exceed 40 MiB.
const VALUE_BYTES: usize = 14 << 20;
const COLUMNS: [&str; 3] = ["a", "b", "c"];

fn value_of(column: &str) -> Vec<u8> {
    format!("{column} is 19 bytes long.").repeat(VALUE_BYTES / 19).into_bytes()
}

fn replication(factor: usize) -> String {
    format!("WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}")
}

struct Cluster(Processes);

impl Cluster {
    /// Three nodes without hints, and the empty table `k.t`.
    async fn start(name: &str, factor: usize) -> Self {
        let mut processes = Processes::prepare_with(name, 3, |config| {
            config.quorum.hint_window = Duration::ZERO;
            config.quorum.repair_period = Duration::ZERO;
            config.quorum.timeout = SLOW_REQUEST;
            config.cluster.stream_rate = 1 << 30;
        });
        processes.start_all().await;
        let cluster = Self(processes);
        cluster.run(0, &format!("CREATE KEYSPACE k {}", replication(factor))).await;
        let columns = "id int PRIMARY KEY, a blob, b blob, c blob, v int";
        cluster.run(0, &format!("CREATE TABLE k.t ({columns}) WITH transactional_mode = 'off'")).await;
        cluster
    }

    /// Repeats a statement that times out, because other tests share the cores.
    async fn run_at(&self, index: usize, consistency: Consistency, text: &str, values: &[Value]) -> Response {
        let options = RequestOptions { consistency, timeout: Some(WAIT_TIMEOUT), ..RequestOptions::default() };
        let connection = self.0.connect(index).await;
        let mut errors = Vec::new();
        while errors.len() < 3 {
            match connection.query(text, values, &options).await {
                Ok(response) => return response,
                Err(error) => errors.push(error.to_string()),
            }
        }
        panic!("{text}: {errors:?}\n{}", self.0.logs());
    }

    async fn run(&self, index: usize, text: &str) -> Response {
        self.run_at(index, Consistency::Quorum, text, &[]).await
    }

    async fn write_row(&self) {
        for column in COLUMNS {
            let text = format!("UPDATE k.t SET {column} = ?, v = 7 WHERE id = 1");
            self.run_at(0, Consistency::Quorum, &text, &[bytes(&value_of(column))]).await;
        }
    }

    async fn assert_small_column(&self, index: usize, consistency: Consistency, rows: &str) {
        let response = self.run_at(index, consistency, &format!("SELECT v FROM {rows}"), &[]).await;
        assert_eq!(response.rows().and_then(|rows| rows.row(0)).map(|row| row.int(0).unwrap()), Some(Some(7)));
    }

    async fn assert_large_columns(&self, index: usize, consistency: Consistency, table: &str) {
        for column in COLUMNS {
            let text = format!("SELECT {column} FROM {table} WHERE id = 1");
            let response = self.run_at(index, consistency, &text, &[]).await;
            let row = response.rows().and_then(|rows| rows.row(0)).expect("a row");
            assert!(row.bytes(0) == Some(&value_of(column)[..]), "{text}");
        }
    }

    /// Kills the other nodes, so that the answers are those of this one's disk.
    async fn assert_stored(&mut self, index: usize) {
        self.0.kill_together(&[(index + 1) % 3, (index + 2) % 3]);
        self.assert_large_columns(index, Consistency::One, "k.t").await;
    }

    /// A cluster whose last node has missed the row.
    async fn with_stale_replica(name: &str) -> Self {
        let mut cluster = Self::start(name, 3).await;
        cluster.0.kill(2);
        cluster.write_row().await;
        cluster.0.start(2);
        cluster.0.wait_healthy().await;
        cluster
    }
}

#[tokio::test]
async fn a_read_fetches_the_row_and_repairs_a_replica_that_lacks_it() {
    let mut cluster = Cluster::with_stale_replica("large-read").await;
    cluster.assert_small_column(2, Consistency::All, "k.t WHERE id = 1").await;
    cluster.assert_stored(2).await;
}

mod exhaustive {
    use super::*;

    #[tokio::test]
    async fn a_repair_and_a_refill_copy_the_row() {
        let mut cluster = Cluster::with_stale_replica("large-repair").await;
        command(&cluster.0, &["repair", &format!("--contact={}", cluster.0.contacts[2])]);
        cluster.assert_stored(2).await;

        for index in [0, 1] {
            std::fs::remove_dir_all(cluster.0.data_dir(index).join("quorum")).expect("removed");
            // A refill waits for twice this time.
            cluster.0.configure(index, |config| config.quorum.timeout = Duration::from_secs(5));
            cluster.0.start(index);
        }
        wait_ready(&cluster.0, 0).await;
        cluster.assert_stored(0).await;
    }

    #[tokio::test]
    async fn a_move_copies_the_row_and_other_nodes_read_it() {
        let mut cluster = Cluster::start("large-move", 1).await;
        cluster.write_row().await;
        for index in 0..3 {
            cluster.assert_small_column(index, Consistency::One, "k.t").await;
        }
        let before = cluster.0.listing().expect("a listing").epoch;
        cluster.run(0, &format!("ALTER KEYSPACE k {}", replication(3))).await;
        cluster.0.wait_until(|| cluster.0.listing().is_some_and(|listing| listing.epoch > before)).await;
        cluster.0.wait_stable(&["normal"; 3]).await;
        cluster.run(1, "UPDATE k.t SET v = 7 WHERE id = 1 IF v = 7").await;
        cluster.assert_stored(2).await;
    }

    #[tokio::test]
    async fn a_backup_and_a_restore_copy_the_row_through_a_small_client_port() {
        let mut cluster = Cluster::start("large-backup", 3).await;
        cluster.write_row().await;
        for index in 0..3 {
            cluster.0.kill(index);
            cluster.0.configure(index, |config| config.client_port.output_max = 24 << 20);
            cluster.0.start(index);
        }
        cluster.0.wait_healthy().await;
        command(&cluster.0, &["backup", "create", "backup", "--config=cluster.toml", "--pace=100"]);
        command(&cluster.0, &["backup", "restore", "backup", "--config=cluster.toml", "--table=k.t", "--as=k.u"]);
        cluster.assert_large_columns(1, Consistency::Quorum, "k.u").await;
    }

    #[tokio::test]
    async fn a_change_of_mode_copies_the_row() {
        let cluster = Cluster::with_stale_replica("large-mode").await;
        cluster.run(0, "ALTER TABLE k.t WITH transactional_mode = 'full'").await;
        let deadline = std::time::Instant::now() + WAIT_TIMEOUT;
        while cluster.run(0, "SELECT * FROM accord.mode_changes").await.rows().is_some_and(|rows| !rows.is_empty()) {
            assert!(std::time::Instant::now() < deadline, "{}", cluster.0.logs());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        cluster.assert_small_column(2, Consistency::Quorum, "k.t WHERE id = 1").await;
        cluster.assert_large_columns(2, Consistency::Quorum, "k.t").await;
    }
}
