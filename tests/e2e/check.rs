//! `accordd check` on nodes whose rows were damaged, and its cures.

mod blame;
mod damage;

use crate::e2e::catch_up::metric;
use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use crate::e2e::disk::run;
use client::Connection;
use damage::Damage;
use std::fs;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const VIEW: &str = "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.base \
                    WHERE v IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (v, p, c)";
const ALARM: &str = "a check has found rows that differ in k.";

/// Repeats the statement, because the deadline is short for a busy machine.
async fn ok(connection: &Connection, text: &str) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while let Err(error) = run(connection, text, &[]).await {
        assert!(Instant::now() < deadline, "{text}: {error}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Partitions of ten rows.
async fn fill(connection: &Connection, table: &str, rows: usize) {
    ok(connection, &format!("CREATE TABLE IF NOT EXISTS k.{table} (p int, c int, v int, PRIMARY KEY (p, c))")).await;
    let insert = |row| format!("INSERT INTO k.{table} (p, c, v) VALUES ({}, {}, {row}); ", row / 10, row % 10);
    for first in (0..rows).step_by(500) {
        let inserts = String::from_iter((first..rows.min(first + 500)).map(insert));
        ok(connection, &format!("BEGIN BATCH {inserts} APPLY BATCH")).await;
    }
}

async fn start(name: &str, rows: usize) -> Processes {
    let mut processes =
        Processes::prepare_with(name, 3, |config| config.timeouts.client_deadline = Duration::from_secs(2));
    processes.start_all().await;
    let connection = processes.connect(0).await;
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
    ok(&connection, &format!("CREATE KEYSPACE IF NOT EXISTS k WITH replication = {replication}")).await;
    fill(&connection, "t", rows).await;
    ok(&connection, "CREATE INDEX IF NOT EXISTS ON k.t (v)").await;
    fill(&connection, "base", 200).await;
    ok(&connection, VIEW).await;
    // It is refused until the view is built.
    ok(&connection, "SELECT * FROM k.by_v LIMIT 1").await;
    processes
}

/// Stops the nodes once no replay would write the rows again.
async fn stop(processes: &mut Processes) {
    let written = Instant::now();
    for index in 0..3 {
        while written.elapsed().as_micros()
            <= metric(processes, index, "accordd_gc_watermark_age_microseconds").await.into()
        {
            sleep(Duration::from_millis(100)).await;
        }
    }
    assert!(processes.terminate().iter().all(|ended| ended.success()), "{}", processes.logs());
}

fn has_alarm(processes: &Processes) -> bool {
    String::from_utf8_lossy(&processes.status(&[]).stdout).contains(ALARM)
}

async fn rebuild(processes: &mut Processes, index: usize) {
    processes.kill(index);
    fs::remove_dir_all(processes.data_dir(index)).unwrap();
    processes.start_rebuild(index);
    assert!(processes.wait_ended(index).await.success(), "{}", processes.log(index));
    processes.start(index);
}

async fn find_and_cure(rows: usize) {
    let mut processes = start("check", rows).await;
    let clean = format!("compared {} rows of 3 tables: no difference\n", rows + 400);
    assert_eq!(processes.check(&[]), (0, clean.clone()));
    stop(&mut processes).await;
    for index in 0..3 {
        let mut damage = Damage::open(&processes.data_dir(index));
        damage.remove_first_row("by_v", 42);
        if index == 2 {
            damage.change_first_row("t", 1);
            damage.remove_first_row("t", 2);
            damage.add("t", -3, damage.first_row("t", 3));
        }
        damage.save();
    }
    processes.start_all().await;

    let before = [0, 1].map(|index| processes.memory(index).0 >> 20);
    let (code, printed) = processes.check(&[]);
    let peak = [0, 1].map(|index| processes.memory(index).1 >> 20);
    println!("{printed}MiB on the checking node and on another: {before:?} before, {peak:?} at the peak");
    assert_eq!(code, 1);
    for line in [
        "k.t (p = 1): 1 changed row on node 3: (c = 0)\n",
        "k.t (p = 2): 1 missing row on node 3: (c = 0)\n",
        "k.t (p = -3): 1 extra row on node 3: (c = 0)\n",
        "k.base (p = 4): 1 missing row in materialized view k.by_v: (c = 2)\n",
        "of 3 tables: 4 differences\n",
        "- Rebuild node 3",
        "drop materialized view k.by_v and create it again",
    ] {
        assert!(printed.contains(line), "{line}");
    }
    assert!(has_alarm(&processes));

    rebuild(&mut processes, 2).await;
    let (code, printed) = processes.check(&["--json", "k.by_v"]);
    let report: serde_json::Value = serde_json::from_str(&printed).unwrap();
    assert_eq!((code, &report["differing_rows"], &report["differences"][0]["kind"]), (1, &1.into(), &"missing".into()));
    let connection = processes.connect(0).await;
    for text in ["DROP MATERIALIZED VIEW IF EXISTS k.by_v", VIEW, "SELECT * FROM k.by_v LIMIT 1"] {
        ok(&connection, text).await;
    }
    assert_eq!(processes.check(&[]), (0, clean));
    processes.wait_healthy().await;
}

#[tokio::test]
async fn differing_rows_and_a_view_that_lacks_one_are_named_and_cured() {
    find_and_cure(5_000).await;
}

#[tokio::test]
async fn a_scheduled_check_raises_an_alarm_that_outlasts_restarts_and_incomplete_checks() {
    let mut processes = start("check-schedule", 100).await;
    assert_eq!(processes.check(&["k.absent"]), (2, String::new()));
    stop(&mut processes).await;
    assert_eq!(processes.check(&[]).0, 3);
    let mut damage = Damage::open(&processes.data_dir(0));
    damage.remove_first_row("t", 7);
    damage.save();
    for index in 0..3 {
        processes.configure(index, |config| config.check.period = Duration::from_secs(3600));
        processes.start(index);
    }
    let is_stored = || {
        let file = fs::read(processes.data_dir(2).join("metadata/checks")).unwrap_or_default();
        // The map of tables, which follows the format and the head of the record, has one entry.
        file.get(2) == Some(&0x81)
    };
    processes.wait_until(is_stored).await;
    assert!(!processes.logs().contains("p = 7"), "a key is in the log");

    processes.kill_together(&[0, 1, 2]);
    for index in [1, 2] {
        processes.start(index);
    }
    processes.wait_until(|| has_alarm(&processes)).await;
    let gap = "incomplete: node 1 was not fully compared: it does not answer";
    processes.wait_until(|| matches!(processes.check(&["--wait=1s"]), (3, printed) if printed.contains(gap))).await;
    assert!(has_alarm(&processes));

    processes.start(0);
    ok(&processes.connect(1).await, "DELETE FROM k.t WHERE p = 7 AND c = 0").await;
    assert_eq!(processes.check(&["k.t"]).0, 0);
    processes.wait_healthy().await;
}

mod exhaustive {
    #[tokio::test]
    async fn three_rows_are_found_among_a_million() {
        super::find_and_cure(std::env::var("CHECK_ROWS").map_or(1_000_000, |rows| rows.parse().unwrap())).await;
    }
}
