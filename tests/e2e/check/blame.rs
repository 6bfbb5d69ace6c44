//! Node 1 lacks a row, node 3 loses its disk, and an operator follows the printed advice.

use super::damage::Damage;
use super::{fill, ok, rebuild, stop};
use crate::e2e::cluster::processes::{PROGRAM, Processes, WAIT_TIMEOUT};
use client::RequestOptions;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const ROW: &str = "FROM k.t WHERE p = 7 AND c = 0";

async fn without_row_on_node_1(name: &str) -> Processes {
    let mut processes =
        Processes::prepare_with(name, 3, |config| config.timeouts.client_deadline = Duration::from_secs(2));
    processes.start_all().await;
    let connection = processes.connect(0).await;
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
    ok(&connection, &format!("CREATE KEYSPACE IF NOT EXISTS k WITH replication = {replication}")).await;
    fill(&connection, "t", 100).await;
    stop(&mut processes).await;
    let mut damage = Damage::open(&processes.data_dir(0));
    damage.remove_first_row("t", 7);
    damage.save();
    processes.start_all().await;
    processes
}

/// The values that `SELECT v` followed by `rest` returns through a node.
async fn values(processes: &Processes, index: usize, rest: &str) -> Vec<i32> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let connection = processes.connect(index).await;
    loop {
        match connection.query(&format!("SELECT v {rest}"), &[], &RequestOptions::default()).await {
            Ok(response) => return response.rows().unwrap().iter().map(|row| row.int(0).unwrap().unwrap()).collect(),
            Err(error) => assert!(Instant::now() < deadline, "{rest}: {error}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn is_node_1_blamed(processes: &Processes) -> bool {
    String::from_utf8_lossy(&processes.status(&[]).stdout).contains("node 1 is blamed for wrong rows")
}

async fn assert_cured(processes: &Processes) {
    assert_eq!(processes.check(&[]), (0, "compared 100 rows of 1 table: no difference\n".to_owned()));
    for index in 0..3 {
        assert_eq!(values(processes, index, ROW).await, [70]);
    }
    processes.wait_healthy().await;
}

#[tokio::test]
async fn the_row_survives_a_lost_disk_between_two_checks() {
    let mut processes = without_row_on_node_1("check-blame").await;
    let first = processes.check(&[]);
    assert!(
        first.1.starts_with("k.t (p = 7): 1 missing row on node 1") && first.1.contains("- Rebuild node 1"),
        "{first:?}"
    );

    processes.kill_together(&[0, 1, 2]);
    processes.start(0);
    processes.start(1);
    rebuild(&mut processes, 2).await;
    processes.wait_until(|| is_node_1_blamed(&processes)).await;
    assert_eq!(values(&processes, 0, ROW).await, [70]);
    assert_eq!(values(&processes, 0, "FROM k.t").await.len(), 100);
    assert_eq!(processes.check(&[]), first);

    rebuild(&mut processes, 0).await;
    processes.wait_until(|| !is_node_1_blamed(&processes)).await;
    assert_cured(&processes).await;
}

#[tokio::test]
async fn a_backup_reads_a_blamed_replica_only_with_consent() {
    let mut processes = without_row_on_node_1("check-backup").await;
    assert!(processes.check(&[]).1.contains("1 missing row on node 1"));
    processes.wait_until(|| is_node_1_blamed(&processes)).await;
    processes.kill(1);
    let create = |more: &[&str]| {
        let mut command = Command::new(PROGRAM);
        command.args(["backup", "create", "b", "--pace=100", "--config"]).arg(&processes.file).args(more);
        let ran = command.current_dir(processes.dir.path()).output().expect("runs");
        (ran.status.code(), String::from_utf8_lossy(&ran.stderr).into_owned())
    };
    let (code, log) = create(&[]);
    assert!(code == Some(1) && log.contains("a majority needs node 1, which a check has blamed"), "{log}");
    let (code, log) = create(&["--accept-loss"]);
    assert!(code == Some(0) && log.contains("may have its wrong rows"), "{log}");
}

#[tokio::test]
async fn the_row_survives_a_lost_disk_before_the_first_check() {
    let mut processes = without_row_on_node_1("check-copy").await;
    rebuild(&mut processes, 2).await;
    let (code, printed) = processes.check(&[]);
    // The rebuild copies from node 2 if node 1 is slow, but no check can tell.
    assert!(code == 1 && printed.contains("1 disputed row") && !printed.contains("- Rebuild"), "{printed}");
    assert!(printed.contains("node 3 has copied rows") && printed.contains("- SELECT each of these rows"), "{printed}");

    // A node that counts itself as slow lets another one read.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while values(&processes, 1, ROW).await != [70] {
        assert!(Instant::now() < deadline, "node 2 does not show its row");
    }
    let connection = processes.connect(1).await;
    ok(&connection, &format!("DELETE {ROW}")).await;
    ok(&connection, "INSERT INTO k.t (p, c, v) VALUES (7, 0, 70)").await;
    assert_cured(&processes).await;
}
