//! Disks that fail once, and disks that stand still: what that does to their own node, and to the others.

use crate::barrier::run;
use crate::cluster::processes::{PATIENCE, Processes};
use crate::cluster::raw::{OPTIONS, Raw, SUPPORTED};
use crate::power::Disk;
use crate::scene::Scene;
use accordd::config::Config;
use std::fs;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Transactions under way or done before the disk fails.
const APPLIED: u64 = 300;

/// J03: what a failed sync was asked for may be gone, and no later sync makes it good. The node ends, and is owed nothing.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn j03_a_node_ends_with_its_first_failed_sync_and_has_promised_nothing_of_it() {
    let mut disks = Vec::new();
    let mut scene = Scene::open("failed-sync", |_| {}, |processes| disks.push(Disk::watch(processes, 1))).await;
    scene.wait_applied(APPLIED).await;
    scene.ends_with_failed_sync(&disks[0], "journal/").await;
    let taken = disks[0].cut(&[0], &mut scene.rng);
    println!("failed-sync: the power cut behind it took {taken:?}");
    scene.start_again(&[1]).await;
    scene.close().await.assert_faultless();
}

/// J03 for the rows: a later checkpoint must not vouch for what a failed sync has lost, though the system shows it and calls it clean.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn j03_rows_behind_a_failed_sync_are_written_again() {
    let often = |config: &mut Config| config.rows.checkpoint_period = Duration::from_millis(500);
    let mut disks = Vec::new();
    let mut scene = Scene::open("failed-rows", often, |processes| disks.push(Disk::watch(processes, 1))).await;
    scene.wait_applied(APPLIED).await;
    scene.ends_with_failed_sync(&disks[0], "rows/").await;
    scene.start_again(&[1]).await;
    // the first is durable for certain when there is a second
    for _ in 0..2 {
        scene.wait_checkpoint(1).await;
    }
    scene.kill(&[1]);
    let taken = disks[0].cut(&[0], &mut scene.rng);
    println!("failed-rows: the power cut behind a later checkpoint took {taken:?}");
    scene.start_again(&[1]).await;
    let log = scene.processes.log(1);
    assert!(!log.contains("restored from the journal"), "{log}");
    scene.close().await.assert_faultless();
}

impl Scene {
    async fn wait_checkpoint(&self, node: usize) {
        let marker = self.processes.data_dir(node).join("rows.marker");
        let (before, deadline) = (fs::read(&marker).ok(), Instant::now() + PATIENCE);
        while fs::read(&marker).ok() == before {
            assert!(Instant::now() < deadline, "no checkpoint\n{}", self.processes.log(node));
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Fails the next sync of node 2 below this path in its data directory, and waits until it has ended of it.
    async fn ends_with_failed_sync(&mut self, disk: &Disk, within: &str) {
        disk.fail_next(within);
        let ended = self.processes.wait_ended(1).await;
        let log = self.processes.take_log(1);
        assert!(ended.code().is_some_and(|code| code != 0), "{ended}\n{log}");
        assert!(log.contains("sync"), "{log}");
    }
}

/// O03: the disk of node 1 does not finish a sync. Its node still talks, and the others do without it.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn o03_a_disk_that_stands_still_freezes_neither_its_node_nor_the_others() {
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
    let status = processes.status(&[]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("3 up, 0 down"), "{status:?}");
    disk.release();
    let first = processes.connect(0).await;
    let read = run(&first, "SELECT v FROM k.t WHERE id = 49").await;
    let row = read.rows().and_then(|rows| rows.row(0)).expect("a row");
    assert_eq!(row.int(0).expect("an int"), Some(7));
    assert!(processes.terminate().iter().all(|ended| ended.code() == Some(0)), "{}", processes.logs());
}
