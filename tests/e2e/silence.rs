//! Client errors and readiness while the other nodes are frozen or dead.

use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use client::{Connection, ErrorCode, RequestOptions};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The default request timeout of cqlsh and the Python driver.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(10);

/// The first node's HTTP response to a readiness probe.
fn readiness(processes: &Processes) -> String {
    let mut stream = TcpStream::connect(processes.metrics(0)).unwrap();
    stream.write_all(b"GET /health/ready HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

async fn refusal(connection: &Connection) -> (ErrorCode, String) {
    let text = "UPDATE k.t SET v = 1 WHERE id = 1";
    let options = RequestOptions { timeout: Some(DRIVER_TIMEOUT), ..RequestOptions::default() };
    match connection.query(text, &[], &options).await {
        Err(client::Error::Server(error)) => (error.code, error.message),
        other => panic!("a refusal is expected, not {other:?}"),
    }
}

/// A frozen replica may have received the write, so the outcome is unknown. With both peers dead, nothing is sent.
#[tokio::test]
async fn frozen_peers_give_a_timeout_and_dead_peers_give_unavailable() {
    let mut processes = Processes::prepare("silence");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE TABLE k.t (id bigint PRIMARY KEY, v bigint) WITH transactional_mode = 'full'",
        "INSERT INTO k.t (id, v) VALUES (1, 0)",
    ] {
        connection.query(text, &[], &RequestOptions::default()).await.unwrap_or_else(|error| panic!("{text}: {error}"));
    }
    processes.signal(1, "STOP");
    processes.signal(2, "STOP");
    let (code, message) = refusal(&connection).await;
    assert_eq!(code, ErrorCode::WriteTimeout, "both silent: {message}");
    assert!(message.contains("txn_id = '["), "the error must name the transaction: {message}");
    let response = readiness(&processes);
    assert!(response.starts_with("HTTP/1.1 503") && response.contains("quorum"), "{response}");
    processes.signal(2, "CONT");
    processes.wait_until(|| readiness(&processes).starts_with("HTTP/1.1 200")).await;
    // Without a lease on the schema the node would send nothing. DDL waits for a heartbeat, which renews that lease.
    let ddl = "ALTER TABLE k.t WITH comment = 'thawed'";
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while let Err(error) = connection.query(ddl, &[], &RequestOptions::default()).await {
        assert!(Instant::now() < deadline, "{error}");
        sleep(Duration::from_millis(100)).await;
    }
    processes.signal(2, "STOP");

    processes.kill(1);
    let (code, message) = refusal(&connection).await;
    assert_eq!(code, ErrorCode::WriteTimeout, "one gone, one silent: {message}");

    processes.kill(2);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let (code, message) = refusal(&connection).await;
        if code == ErrorCode::Unavailable {
            assert!(message.contains("2 replicas are needed"), "{message}");
            break;
        }
        assert!(Instant::now() < deadline, "both gone: {code:?} {message}");
        sleep(Duration::from_millis(100)).await;
    }
}
