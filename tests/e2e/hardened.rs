//! The Rust client of hardened tables: which statements it verifies, and how it gets past a slow proxy.

use crate::e2e::cluster::processes::Processes;
use crate::e2e::refill::command;
use client::{ClientKey, ConnectOptions, Error, Hardened, HardenedOptions, RequestOptions, Session, SessionOptions};
use std::time::Duration;

const KEYSPACE: &str = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}";

fn administer(processes: &Processes, args: &[&str]) {
    command(processes, &[&["hardened", "--config=cluster.toml"], args].concat());
}

/// Four nodes with the hardened table `k.t`, and a session with a key for it.
async fn start(name: &str, verified_only: bool) -> (Processes, Session) {
    let mut processes = Processes::prepare_with(name, 4, |_| {});
    processes.start_all().await;
    administer(&processes, &["ddl", KEYSPACE, "CREATE TABLE k.t (id int PRIMARY KEY, v text) WITH hardened = true"]);
    administer(&processes, &["add-client", "app", "--out=app.key", "--write=k"]);
    let key = ClientKey::parse(&std::fs::read_to_string(processes.dir.path().join("app.key")).unwrap()).unwrap();
    let contacts = Vec::from_iter(processes.contacts.iter().map(ToString::to_string));
    let connect = ConnectOptions { request_timeout: Duration::from_secs(60), ..ConnectOptions::default() };
    let mut options = HardenedOptions::new(connect, None);
    options.verified_only = verified_only;
    let hardened = Hardened::connect(&contacts, key, options).await.unwrap();
    (processes, Session::connect_with_key(SessionOptions::new(contacts), None, hardened).await.unwrap())
}

#[tokio::test]
async fn a_prepared_statement_follows_a_hardened_table_that_hides_its_own() {
    let (mut processes, session) = start("hardened-hides", false).await;
    let options = RequestOptions::default();
    let node = processes.connect(0).await;
    for text in [KEYSPACE, "CREATE TABLE k.later (id int PRIMARY KEY)", "INSERT INTO k.later (id) VALUES (1)"] {
        node.query(text, &[], &options).await.unwrap();
    }
    let select = session.prepare("SELECT id FROM k.later WHERE id = 1").await.unwrap();
    assert_eq!(session.execute(&select, &[], &options).await.unwrap().rows().unwrap().len(), 1);

    administer(&processes, &["ddl", "CREATE TABLE k.later (id int PRIMARY KEY) WITH hardened = true"]);
    administer(&processes, &["grant", "app", "k.later"]);
    let hardened = session.hardened().unwrap();
    hardened.refresh().await;
    let response = session.execute(&select, &[], &options).await.unwrap();
    assert_eq!((response.rows().unwrap().len(), hardened.counts().operations), (0, 1));

    let insert = session.transaction(|txn| async move { txn.query("INSERT INTO k.t (id) VALUES (1)", &[]).await });
    assert!(matches!(insert.await, Err(Error::Transaction { .. })));
    assert_eq!(hardened.counts().operations, 1, "the write must not run outside the transaction");

    // Two nodes cannot tell that a table is not hardened. The last confirmation lasts for a second.
    processes.kill_together(&[2, 3]);
    let error = loop {
        match hardened.prepare("SELECT id FROM k.unknown WHERE id = 1", None).await {
            Ok(_) => tokio::task::yield_now().await,
            Err(error) => break error,
        }
    };
    assert!(matches!(&error, Error::NotSent { reason } if reason.contains("too few nodes confirm")), "{error}");
}

#[tokio::test]
async fn a_verified_only_client_refuses_other_tables_and_gets_past_a_silent_proxy() {
    let (processes, session) = start("hardened-hedges", true).await;
    let options = RequestOptions::default();
    for text in ["SELECT v FROM k.other WHERE id = 1", "SELECT v FROM t WHERE id = 1", "DROP KEYSPACE k"] {
        let error = session.query(text, &[], &options).await.unwrap_err();
        assert!(error.to_string().contains("verified-only allows"), "{text}: {error}");
    }
    session.query("SELECT key FROM system.local", &[], &options).await.unwrap();

    processes.signal(3, "STOP");
    for id in 0..40 {
        session.query(&format!("INSERT INTO k.t (id, v) VALUES ({id}, 'a')"), &[], &options).await.unwrap();
    }
    let counts = session.hardened().unwrap().counts();
    processes.signal(3, "CONT");
    assert!(counts.hedges > 0 && counts.suspects.contains_key(&4), "{counts:?}");
}

#[tokio::test]
async fn a_scan_of_small_partitions_needs_few_requests() {
    const ROWS: u64 = 1000;
    let (_processes, session) = start("hardened-scan", true).await;
    let options = RequestOptions::default();
    for first in (0..ROWS).step_by(100) {
        let inserts = String::from_iter((first..first + 100).map(|id| format!("INSERT INTO k.t (id) VALUES ({id});")));
        session.query(&format!("BEGIN UNLOGGED BATCH {inserts} APPLY BATCH"), &[], &options).await.unwrap();
    }
    let hardened = session.hardened().unwrap();
    // Reads go alone after a slow reply, so only some scan shows the least. Rounds of 32 would take ROWS / 8 requests.
    loop {
        let before = hardened.counts().requests;
        let response = session.query("SELECT id FROM k.t", &[], &options).await.unwrap();
        assert_eq!(response.rows().unwrap().len() as u64, ROWS);
        if hardened.counts().requests - before < ROWS / 12 {
            break;
        }
    }
}
