//! Outcome lookups and idempotent retries after a coordinator dies, tested with SIGSTOP and SIGKILL on three processes.

use crate::e2e::cluster::processes::Processes;
use client::{Class, Connection, Payload, RequestOptions, Response, bigint};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Timeout for any step, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

const COUNTERS: i64 = 4;

async fn run(connection: &Connection, text: &str) -> Response {
    connection.query(text, &[], &long_timeout()).await.unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn long_timeout() -> RequestOptions {
    RequestOptions { timeout: Some(TIMEOUT), ..RequestOptions::default() }
}

/// A statement that increments a counter and so is not idempotent.
fn increment(of: i64) -> String {
    format!("BEGIN TRANSACTION UPDATE bank.n SET v += 1 WHERE k = {of}; COMMIT TRANSACTION")
}

async fn three_with_counters(name: &str) -> Processes {
    let mut processes = Processes::prepare(name);
    processes.start_all().await;
    let connection = processes.connect(0).await;
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
    run(&connection, &format!("CREATE KEYSPACE bank WITH replication = {replication}")).await;
    run(&connection, "CREATE TABLE bank.n (k bigint PRIMARY KEY, v bigint) WITH transactional_mode = 'full'").await;
    for k in 0..COUNTERS {
        run(&connection, &format!("INSERT INTO bank.n (k, v) VALUES ({k}, 0)")).await;
    }
    processes
}

async fn total(connection: &Connection) -> i64 {
    let mut total = 0;
    for k in 0..COUNTERS {
        let answer = run(connection, &format!("SELECT v FROM bank.n WHERE k = {k}")).await;
        let rows = answer.rows().expect("rows");
        total += rows.row(0).expect("a row").bigint(0).expect("a bigint").expect("a value");
    }
    total
}

/// Polls a node until the transaction's outcome is known. Also returns the execution time if it was applied.
async fn outcome(connection: &Connection, id: &str) -> (String, Option<i64>) {
    let text = format!("SELECT outcome, executed_at_us, detail FROM accord.outcomes WHERE txn_id = '{id}'");
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let answer = run(connection, &text).await;
        let row = answer.rows().and_then(|rows| rows.row(0)).expect("a row");
        let outcome = row.text(0).expect("text").expect("a value").to_owned();
        if outcome != "unknown" {
            return (outcome, row.bigint(1).expect("a bigint"));
        }
        assert!(Instant::now() < deadline, "{id}: {:?}", row.text(2));
        sleep(Duration::from_millis(200)).await;
    }
}

/// Extracts the transaction id from an unknown-outcome error.
fn id_in(text: &str) -> String {
    let (start, end) = (text.find('[').expect("an id"), text.find(']').expect("an id"));
    text[start..=end].to_owned()
}

/// Every node reports the same outcome, which matches the data.
#[tokio::test]
async fn an_unknown_outcome_becomes_definite_after_its_coordinator_died() {
    let mut processes = three_with_counters("outcomes").await;
    let connection = processes.connect(0).await;
    let known = Arc::new(AtomicI64::new(0));
    let clients: Vec<_> = (0..32)
        .map(|nth| {
            let (connection, known) = (connection.clone(), Arc::clone(&known));
            tokio::spawn(async move {
                loop {
                    match connection.query(&increment(nth % COUNTERS), &[], &long_timeout()).await {
                        Ok(_) => drop(known.fetch_add(1, SeqCst)),
                        // The node has noticed that its peers are frozen, and starts no further transaction.
                        Err(error) if error.to_string().contains("nothing was sent") => return None,
                        Err(error) if error.class() == Class::DefiniteNo => {}
                        Err(error) => return Some(id_in(&error.server().expect("an answer of the server").message)),
                    }
                }
            })
        })
        .collect();
    while known.load(SeqCst) < 200 {
        sleep(Duration::from_millis(5)).await;
    }
    // Freeze both peers while the first node has transactions in every phase.
    processes.signal(1, "STOP");
    processes.signal(2, "STOP");
    let mut unknown = Vec::new();
    for client in clients {
        unknown.extend(client.await.expect("no panic"));
    }
    assert!(!unknown.is_empty(), "some transactions were in flight");
    drop(connection);
    processes.kill(0);
    processes.signal(1, "CONT");
    processes.signal(2, "CONT");
    let second = processes.connect(1).await;
    let mut applied = 0;
    let mut told = Vec::new();
    for id in &unknown {
        let (outcome, at) = outcome(&second, id).await;
        assert!(["applied", "not applied"].contains(&&*outcome), "{id}: {outcome}");
        assert_eq!(outcome == "applied", at.is_some());
        applied += i64::from(at.is_some());
        told.push((id, outcome, at));
    }
    assert_eq!(total(&second).await, known.load(SeqCst) + applied, "{} were unknown", unknown.len());
    processes.start(0);
    processes.wait_healthy().await;
    for index in [0, 2] {
        let connection = processes.connect(index).await;
        for (id, before, at) in &told {
            assert_eq!(outcome(&connection, id).await, (before.clone(), *at), "{id} at node {}", index + 1);
        }
    }
}

/// A request with an id is applied once, even if it is retried through other nodes while nodes are killed.
#[tokio::test]
async fn a_repeated_request_does_not_apply_twice() {
    let mut processes = three_with_counters("once").await;
    let contacts = Arc::new(processes.contacts.clone());
    let (is_over, retries) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicI64::new(0)));
    let done = Arc::new(AtomicI64::new(0));
    let clients: Vec<_> = (0..12)
        .map(|nth: u64| {
            let (contacts, is_over, retries) = (Arc::clone(&contacts), Arc::clone(&is_over), Arc::clone(&retries));
            let done = Arc::clone(&done);
            tokio::spawn(async move {
                for count in 0u64.. {
                    if is_over.load(SeqCst) {
                        break;
                    }
                    let request_id = u128::from(nth) << 64 | u128::from(count);
                    retries.fetch_add(retry_until_applied(&contacts, nth, request_id).await, SeqCst);
                    done.fetch_add(1, SeqCst);
                }
            })
        })
        .collect();
    for victim in [0, 1, 2, 0, 1] {
        let enough = done.load(SeqCst) + 100;
        while done.load(SeqCst) < enough {
            sleep(Duration::from_millis(5)).await;
        }
        processes.kill(victim);
        processes.start(victim);
        processes.wait_healthy().await;
    }
    is_over.store(true, SeqCst);
    for client in clients {
        client.await.expect("no panic");
    }
    let connection = processes.connect(1).await;
    assert_eq!(total(&connection).await, done.load(SeqCst), "{} were sent again", retries.load(SeqCst));
    assert!(retries.load(SeqCst) > 0, "no request was retried");
}

#[tokio::test]
async fn a_request_id_belongs_to_one_statement_and_its_values() {
    let processes = three_with_counters("once-values").await;
    let connection = processes.connect(0).await;
    let payload = Payload::default().with("accord.request_id", vec![7; 16]);
    let options = RequestOptions { payload, ..long_timeout() };
    let set = connection.prepare("UPDATE bank.n SET v = ? WHERE k = ?").await.expect("prepared");
    for _ in 0..2 {
        connection.execute(&set, &[bigint(5), bigint(0)], &options).await.expect("once or again");
    }
    let other = connection.execute(&set, &[bigint(6), bigint(0)], &options).await.expect_err("the values differ");
    assert!(other.to_string().contains("was used for another statement"), "{other}");
    assert_eq!(total(&connection).await, 5);

    // A repetition reports the branch of the first attempt, although the condition is false by then.
    let text = "BEGIN TRANSACTION LET a = (SELECT v FROM bank.n WHERE k = 0); \
                IF a.v = 5 THEN UPDATE bank.n SET v = 6 WHERE k = 0; END IF COMMIT TRANSACTION";
    for (node, id, expected) in [(0, 8, vec![1]), (1, 8, vec![1]), (2, 9, vec![])] {
        let options =
            RequestOptions { payload: Payload::branches().with("accord.request_id", vec![id; 16]), ..long_timeout() };
        let response = processes.connect(node).await.query(text, &[], &options).await.expect("answered");
        assert_eq!((response.branches(), response.payload.iter().count()), (Some(expected), 1));
    }
    assert!(run(&connection, text).await.payload.is_empty(), "some drivers cannot decode a payload");
}

/// Sends an increment to each node in turn until one succeeds. Returns the number of retries.
async fn retry_until_applied(contacts: &[String], nth: u64, request_id: u128) -> i64 {
    let payload = Payload::default().with("accord.request_id", request_id.to_be_bytes().to_vec());
    let options = RequestOptions { payload, timeout: Some(Duration::from_secs(3)), ..RequestOptions::default() };
    let text = increment(nth as i64 % COUNTERS);
    let deadline = Instant::now() + TIMEOUT;
    for attempt in 0.. {
        let contact = &contacts[(nth as usize + attempt) % contacts.len()];
        if let Ok(connection) = Connection::connect(contact, &client::ConnectOptions::default()).await
            && connection.query(&text, &[], &options).await.is_ok()
        {
            return attempt as i64;
        }
        assert!(Instant::now() < deadline, "no node answered before the deadline");
        sleep(Duration::from_millis(20)).await;
    }
    unreachable!("the loop returns or fails at the deadline")
}
