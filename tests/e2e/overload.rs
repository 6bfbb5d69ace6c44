//! Field case O05 and case C18: hot keys with too much to do refuse at once, without effect, and are calm again afterwards.

use crate::cluster::processes::{PROGRAM, Processes};
use client::{Connection, Error, ErrorCode, Payload, RequestOptions, Response, ServerError};
use serde_json::Value;
use std::process::{Command, Output};
use std::sync::Arc;

/// More than the replicas are told to bear at once.
const BURST: usize = 400;

async fn run(connection: &Connection, text: &str) -> Result<Response, Error> {
    let payload = Payload::default().with("accord.trace", b"1".to_vec());
    connection.query(text, &[], &RequestOptions { payload, ..RequestOptions::default() }).await
}

async fn add_one(connection: Arc<Connection>) -> Result<Response, Error> {
    run(&connection, "BEGIN TRANSACTION UPDATE hot.t SET v += 1 WHERE k = 1; COMMIT TRANSACTION").await
}

/// A refusal says how much waits and when to come back, in words and in numbers.
fn assert_told(error: &ServerError) {
    assert_eq!(error.code, ErrorCode::Overloaded, "{error}");
    assert!(error.message.contains("wait") && error.message.contains("try again in"), "{error}");
    for name in ["accord.waiting", "accord.oldest_ms", "accord.retry_after_ms"] {
        let value = error.payload.get(name).and_then(|value| std::str::from_utf8(value).ok()?.parse::<u64>().ok());
        assert!(value.is_some(), "{name} in {:?}", error.payload);
    }
}

#[tokio::test]
async fn o05_too_much_for_a_hot_key_is_refused_without_effect() {
    let mut processes = Processes::prepare("overload");
    for index in 0..3 {
        processes.configure(index, |config| {
            config.backlog.min_soft_reject_count = 8;
            config.backlog.max_soft_reject_count = 16;
            config.backlog.key_waiting_max = 100;
        });
    }
    processes.start_all().await;
    let connection = Arc::new(processes.connect(0).await);
    for text in [
        "CREATE KEYSPACE hot WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE TABLE hot.t (k int PRIMARY KEY, v int) WITH transactional_mode = 'full'",
        "INSERT INTO hot.t (k, v) VALUES (1, 0)",
    ] {
        run(&connection, text).await.expect("done");
    }
    let burst: Vec<_> = (0..BURST).map(|_| tokio::spawn(add_one(Arc::clone(&connection)))).collect();
    let mut applied = 0;
    for one in burst {
        match one.await.expect("no panic") {
            Ok(_) => applied += 1,
            Err(Error::Server(error)) => assert_told(&error),
            Err(error) => panic!("{error}"),
        }
    }
    assert!((1..BURST).contains(&applied), "{applied} of {BURST} were applied");
    add_one(Arc::clone(&connection)).await.expect("calm again");
    let answer = run(&connection, "SELECT v FROM hot.t WHERE k = 1").await.expect("a row");
    let value = answer.rows().and_then(|rows| rows.row(0)).and_then(|row| row.int(0).ok().flatten());
    assert_eq!(value, Some(applied as i32 + 1), "what was refused has no effect");
}

/// *Units*: bytes. What a node may use at most, whatever it is offered.
const MEMORY_MAX: u64 = 1 << 30;

/// The driver on a bank of 1,000 customers, where the first is half as busy again as the second.
fn bank(processes: &Processes, command: &str, more: &[&str]) -> Output {
    let mut driver = Command::new(PROGRAM);
    driver.args(["workload", "simplebank", command, "--customers", "1000", "--format", "json"]);
    processes.contacts.iter().for_each(|contact| {
        driver.args(["--contact", contact]);
    });
    driver.arg("--ledger").arg(processes.dir.path().join("ledger")).args(more);
    let output = driver.output().expect("runs");
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

/// How often a machine that stood still, or became slower meanwhile, may try.
const ROUNDS: usize = 4;

/// Payments for so many seconds; successes per second. Whatever fails must have been refused, and so have no effect.
fn pay(processes: &Processes, seconds: u64, more: &[&str]) -> f64 {
    let duration = format!("{seconds}s");
    let hot = ["--type", "payment", "--theta", "1", "--duration", &duration, "--warmup", "1s"];
    let report: Value = serde_json::from_slice(&bank(processes, "run", &[&hot, more].concat()).stdout).expect("JSON");
    let totals = &report["totals"];
    let failures = totals["failures"].as_object().expect("counts by class");
    assert!(failures.keys().all(|class| class == "rejected"), "{failures:?}\n{}", processes.logs());
    assert_eq!(totals["unknown"], 0, "{totals}");
    totals["tps"].as_f64().expect("a rate")
}

#[tokio::test]
async fn c18_hot_keys_at_twice_what_they_bear_lose_nothing_and_come_back() {
    let seconds =
        std::env::var("OVERLOAD_SECONDS").map_or(4, |text| text.parse().expect("OVERLOAD_SECONDS is a number"));
    let mut processes = Processes::prepare("hot-keys");
    processes.start_all().await;
    bank(&processes, "init", &[]);
    // far below what is measured, for a busy machine; a collapse leaves less, and does so again
    let mut most: f64 = 0.0;
    let holds = (0..ROUNDS).any(|_| {
        most = most.max(pay(&processes, 2, &["--clients", "64"]));
        let twice = (2.0 * most).to_string();
        let under_load = pay(&processes, seconds, &["--rate", &twice, "--clients", "1024", "--overflow", "drop"]);
        let quarter = (most / 4.0).to_string();
        let is_calm = (0..ROUNDS).any(|_| {
            let after = pay(&processes, 2, &["--rate", &quarter, "--clients", "1024"]);
            println!("payments a second: {most:.0} at most, {under_load:.0} at twice that, {after:.0} at a quarter");
            after > most / 16.0
        });
        assert!(is_calm, "{}", processes.logs());
        under_load > most / 4.0
    });
    assert!(holds, "{}", processes.logs());
    bank(&processes, "check", &[]);
    assert!((0..3).all(|node| processes.memory(node).1 < MEMORY_MAX));
}
