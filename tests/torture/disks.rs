//! The effect of a failed or stalled sync on its node and on the cluster.

use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use crate::e2e::cluster::raw::{OPTIONS, Raw, SUPPORTED};
use crate::e2e::refill::{readiness, wait_ready};
use crate::torture::barrier::run;
use crate::torture::harness::Harness;
use crate::torture::power::Disk;
use settings::Config;
use std::fs;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Number of transactions applied before the disk fails.
const APPLIED: u64 = 300;

/// Data in a failed sync may be lost even if a later sync succeeds. The node must exit without acknowledging it.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn node_exits_on_a_failed_sync_without_losing_acknowledged_writes() {
    let mut disks = Vec::new();
    let mut harness = Harness::open("failed-sync", |_| {}, |processes| disks.push(Disk::watch(processes, 1))).await;
    harness.wait_applied(APPLIED).await;
    harness.ends_with_failed_sync(&disks[0], "journal/", "sync").await;
    let discarded = disks[0].cut(&[0], &mut harness.rng);
    println!("failed-sync: the following power cut discarded {discarded:?}");
    harness.start_again(&[1]).await;
    harness.close().await.assert_faultless();
}

/// A later checkpoint must not rely on rows that a failed sync lost, although the page cache still shows them.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn rows_lost_in_a_failed_sync_are_written_again() {
    let often = |config: &mut Config| config.rows.checkpoint_period = Duration::from_millis(500);
    let mut disks = Vec::new();
    let mut harness = Harness::open("failed-rows", often, |processes| disks.push(Disk::watch(processes, 1))).await;
    harness.wait_applied(APPLIED).await;
    harness.ends_with_failed_sync(&disks[0], "rows/", "row store: Input/output error").await;
    harness.start_again(&[1]).await;
    // The first checkpoint is certainly durable once a second one appears.
    for _ in 0..2 {
        harness.wait_checkpoint(1).await;
    }
    harness.kill(&[1]);
    let discarded = disks[0].cut(&[0], &mut harness.rng);
    println!("failed-rows: the power cut after a later checkpoint discarded {discarded:?}");
    harness.start_again(&[1]).await;
    let log = harness.processes.log(1);
    assert!(!log.contains("restored from the journal"), "{log}");
    harness.close().await.assert_faultless();
}

impl Harness {
    async fn wait_checkpoint(&self, node: usize) {
        let marker = self.processes.data_dir(node).join("rows.marker");
        let (before, deadline) = (fs::read(&marker).ok(), Instant::now() + WAIT_TIMEOUT);
        while fs::read(&marker).ok() == before {
            assert!(Instant::now() < deadline, "no checkpoint\n{}", self.processes.log(node));
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Fails node 2's next sync under the relative path `within`, and waits for the node to exit with `reason`.
    async fn ends_with_failed_sync(&mut self, disk: &Disk, within: &str, reason: &str) {
        disk.fail_next(within);
        let ended = self.processes.wait_ended(1).await;
        let log = self.processes.take_log(1);
        assert!(ended.code().is_some_and(|code| code != 0), "{ended}\n{log}");
        assert!(log.contains(reason), "{log}");
    }
}

/// While a sync hangs on node 1, that node still answers requests and the other nodes commit without it.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn stalled_disk_blocks_neither_its_node_nor_the_cluster() {
    let mut processes = Processes::prepare("slow-disk");
    processes.dir.keep_if_failed();
    let disk = Disk::watch(&mut processes, 0);
    processes.start_all().await;
    let mut connections: Vec<Raw> = (0..100).map(|_| Raw::open(&processes.contacts[0])).collect();
    let second = processes.connect(1).await;
    run(&second, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}").await;
    run(&second, "CREATE TABLE k.t (id int PRIMARY KEY, v int) WITH transactional_mode = 'full'").await;
    disk.hold();
    for number in 0..50 {
        run(&second, &format!("INSERT INTO k.t (id, v) VALUES ({number}, 7)")).await;
        let asked = &mut connections[number * 2];
        assert_eq!(asked.ask(OPTIONS, &[]).opcode, SUPPORTED);
    }
    assert!(disk.is_held());
    // From now on the node sends statements away, until it has noticed that the sync ended.
    processes.wait_until(|| readiness(&processes, 0).contains("does not finish a sync")).await;
    assert_eq!(connections[1].ask(OPTIONS, &[]).opcode, SUPPORTED);
    let status = processes.status(&[]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("3 up, 0 down"), "{status:?}");
    disk.release();
    wait_ready(&processes, 0).await;
    let first = processes.connect(0).await;
    let read = run(&first, "SELECT v FROM k.t WHERE id = 49").await;
    let row = read.rows().and_then(|rows| rows.row(0)).expect("a row");
    assert_eq!(row.int(0).expect("an int"), Some(7));
    assert!(processes.terminate().iter().all(|ended| ended.code() == Some(0)), "{}", processes.logs());
}
