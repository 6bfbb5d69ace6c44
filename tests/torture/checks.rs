//! Runs `accordd check` again and again while nodes are killed under load. It must never report a difference.

use crate::e2e::cluster::processes::check_through;
use crate::torture::harness::{Harness, NODES};
use crate::torture::setting;
use client::{ConnectOptions, Connection, RequestOptions};
use sim::checker::Rng;
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const SCHEMA: [&str; 4] = [
    "CREATE TABLE torture.churn (p int, c int, g int, u int, s set<int>, PRIMARY KEY (p, c))",
    "CREATE INDEX ON torture.churn (s)",
    "CREATE UNIQUE INDEX ON torture.churn (u) WITH OPTIONS = {'allow_expiry': 'true'}",
    "CREATE MATERIALIZED VIEW torture.by_g AS SELECT * FROM torture.churn \
     WHERE g IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (g, p, c)",
];

/// A third of the writes go to one row.
fn draw_write(rng: &mut Rng) -> String {
    let [p, c] = if rng.percent(33) { [0, 0] } else { [rng.below(40), rng.below(8)] };
    let [g, u, ttl] = [5, 100_000, 6].map(|bound| rng.below(bound));
    match rng.below(10) {
        0 => format!("DELETE FROM torture.churn WHERE p = {p} AND c >= {c}"),
        1..4 => format!("UPDATE torture.churn USING TTL {ttl} SET g = {g}, s = s + {{{g}}} WHERE p = {p} AND c = {c}"),
        _ => format!("INSERT INTO torture.churn (p, c, g, u) VALUES ({p}, {c}, {g}, {u})"),
    }
}

/// Returns the number of successful writes.
async fn churn(contacts: &[String], is_over: &Cell<bool>) -> u64 {
    let mut rng = Rng::from_seed(1);
    let mut count = 0;
    while !is_over.get() {
        sleep(Duration::from_millis(20)).await;
        let contact = &contacts[rng.index(NODES)];
        let Ok(connection) = Connection::connect(contact, &ConnectOptions::default()).await else { continue };
        while !is_over.get() && connection.query(&draw_write(&mut rng), &[], &RequestOptions::default()).await.is_ok() {
            count += 1;
            sleep(Duration::from_millis(5)).await;
        }
    }
    count
}

/// Kills each node at least once.
async fn run_for(time: Duration) {
    let mut harness =
        Harness::open("checks", |config| config.rows.checkpoint_period = Duration::from_secs(2), |_| {}).await;
    let connection = harness.processes.connect(0).await;
    for text in SCHEMA {
        connection.query(text, &[], &RequestOptions::default()).await.expect(text);
    }
    harness.processes.wait_until(|| !harness.processes.check(&[]).1.contains("still being built")).await;
    let contacts = harness.processes.contacts.clone();
    let is_over = Cell::new(false);
    let checks = Cell::new(0);
    let check = async {
        while !is_over.get() {
            let mut contacts = contacts.clone();
            contacts.rotate_left(checks.get() % NODES);
            let (code, printed) = spawn_blocking(move || check_through(&contacts, &[])).await.expect("it runs");
            assert_eq!(code, 0, "{printed}");
            checks.set(checks.get() + 1);
        }
    };
    let kill = async {
        let began = Instant::now();
        let mut kills = 0;
        while kills < NODES || began.elapsed() < time {
            let before = checks.get();
            sleep(harness.draw(200, 2000)).await;
            harness.kill(&[kills % NODES]);
            harness.wait_applied(50).await;
            harness.start_again(&[kills % NODES]).await;
            harness.processes.wait_until(|| checks.get() > before).await;
            kills += 1;
        }
        is_over.set(true);
        kills
    };
    let ((), kills, writes) = tokio::join!(check, kill, churn(&contacts, &is_over));
    println!("checks: {} checks, {kills} kills, {writes} writes to the table with views", checks.get());
    assert!(writes > 0);
    harness.close().await.assert_faultless();
}

#[tokio::test]
async fn checks_under_load_and_kills_report_nothing() {
    run_for(Duration::ZERO).await;
}

mod exhaustive {
    use super::*;

    #[tokio::test]
    #[ignore = "needs ten minutes"]
    async fn checks_report_nothing_for_ten_minutes() {
        run_for(Duration::from_secs(60 * setting("TORTURE_MINUTES", 10))).await;
    }
}
