//! Logins on three processes: revocation, partitions, restarts, recovery and the audit log.

use crate::e2e::cluster::processes::{PROGRAM, Processes, WAIT_TIMEOUT};
use client::{ConnectOptions, Connection, Consistency, Credentials, Error, ErrorCode, RequestOptions, Response};
use settings::UnconfirmedRoles;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const ADMIN: (&str, &str) = ("admin", "first-s3cret");
const ALICE: (&str, &str) = ("alice", "her-s3cret");
const WRITE: &str = "INSERT INTO k.t (a, b) VALUES (1, 'row-s3cret')";
const SCHEMA: [&str; 2] = [
    "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
    "CREATE TABLE k.t (a int PRIMARY KEY, b text)",
];
const ROLES: [&str; 2] =
    ["CREATE ROLE alice WITH LOGIN = true AND PASSWORD = 'her-s3cret'", "GRANT ALL ON k.t TO alice"];
/// A lease that is never renewed during a test.
const LONG_LEASE: Duration = Duration::from_secs(3600);

fn enable(processes: &mut Processes, index: usize, max_staleness: Duration) {
    fs::write(processes.dir.path().join("password"), format!("\u{feff}{}\r\n", ADMIN.1)).unwrap();
    processes.configure(index, |config| {
        (config.auth.enabled, config.auth.hash_cost, config.auth.max_staleness) = (true, 4, max_staleness);
        config.auth.superuser_password_file = Some("password".into());
    });
}

async fn secured(name: &str, leases: [Duration; 3]) -> (Processes, Connection) {
    let mut processes = Processes::prepare(name);
    for (index, lease) in leases.into_iter().enumerate() {
        enable(&mut processes, index, lease);
    }
    (0..3).for_each(|index| processes.start_with(index, &[("RUST_LOG", "debug")]));
    let admin = log_in(&processes, 0, ADMIN).await;
    for text in SCHEMA.into_iter().chain(ROLES) {
        run(&admin, text).await.unwrap();
    }
    (processes, admin)
}

async fn try_log_in(processes: &Processes, index: usize, (user, password): (&str, &str)) -> Result<Connection, Error> {
    let credentials = Some(Credentials { user: user.into(), password: password.into() });
    let options = ConnectOptions { credentials, connect_timeout: WAIT_TIMEOUT, ..ConnectOptions::default() };
    Connection::connect(&processes.contacts[index], &options).await
}

async fn log_in(processes: &Processes, index: usize, user: (&str, &str)) -> Connection {
    eventually(processes, async || try_log_in(processes, index, user).await.ok()).await
}

async fn refusal(processes: &Processes, index: usize, user: (&str, &str)) -> String {
    try_log_in(processes, index, user).await.map(drop).unwrap_err().to_string()
}

async fn eventually<T>(processes: &Processes, attempt: impl AsyncFn() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(done) = attempt().await {
            return done;
        }
        assert!(Instant::now() < deadline, "timed out\n{}", processes.logs());
        sleep(Duration::from_millis(50)).await;
    }
}

async fn run(connection: &Connection, text: &str) -> Result<Response, Error> {
    connection.query(text, &[], &RequestOptions { timeout: Some(WAIT_TIMEOUT), ..RequestOptions::default() }).await
}

async fn error_of(connection: &Connection, text: &str) -> Option<ErrorCode> {
    run(connection, text).await.err().map(|error| error.server().unwrap_or_else(|| panic!("{error}")).code)
}

async fn await_error(processes: &Processes, connection: &Connection, text: &str, wanted: Option<ErrorCode>) {
    eventually(processes, async || (error_of(connection, text).await == wanted).then_some(())).await;
}

async fn sum(connections: &[Connection], text: &str) -> i64 {
    let mut total = 0;
    for connection in connections {
        total += run(connection, text).await.unwrap().rows().unwrap().row(0).unwrap().bigint(0).unwrap().unwrap();
    }
    total
}

#[tokio::test]
async fn a_role_that_may_only_write_is_not_told_the_length_of_a_list() {
    let (processes, admin) = secured("list-length", [LONG_LEASE; 3]).await;
    let alice = log_in(&processes, 0, ALICE).await;
    for mode in ["full", "off"] {
        let table = format!("k.list_{mode}");
        for text in [
            format!("CREATE TABLE {table} (a int PRIMARY KEY, l list<int>) WITH transactional_mode = '{mode}'"),
            format!("GRANT MODIFY ON {table} TO alice"),
            format!("INSERT INTO {table} (a, l) VALUES (1, [0])"),
            format!("INSERT INTO {table} (a, l) VALUES (2, [0, 0, 0])"),
        ] {
            run(&admin, &text).await.unwrap();
        }
        assert_eq!(error_of(&alice, &format!("SELECT l FROM {table}")).await, Some(ErrorCode::Unauthorized));
        for edit in [format!("UPDATE {table} SET l[7] = 0"), format!("DELETE l[7] FROM {table}")] {
            let mut messages = Vec::new();
            for row in 0..3 {
                let error = run(&alice, &format!("{edit} WHERE a = {row}")).await.unwrap_err();
                messages.push(error.server().unwrap_or_else(|| panic!("{error}")).message.clone());
            }
            assert!(messages[0].contains("the cause is withheld"), "{messages:?}");
            assert!(messages.iter().all(|message| *message == messages[0]), "{messages:?}");
        }
    }
}

#[tokio::test]
async fn a_condition_on_a_quorum_table_needs_select_and_modify() {
    let (processes, admin) = secured("quorum-conditions", [LONG_LEASE; 3]).await;
    run(&admin, "CREATE TABLE k.q (a int PRIMARY KEY, b int) WITH transactional_mode = 'off'").await.unwrap();
    run(&admin, "INSERT INTO k.q (a, b) VALUES (1, 1) IF NOT EXISTS").await.unwrap();
    let alice = log_in(&processes, 0, ALICE).await;
    let conditions = [
        "INSERT INTO k.q (a, b) VALUES (2, 2) IF NOT EXISTS",
        "UPDATE k.q SET b = 2 WHERE a = 1 IF b = 1",
        "BEGIN BATCH DELETE FROM k.q WHERE a = 1 IF EXISTS APPLY BATCH",
    ];
    let serial = RequestOptions { consistency: Consistency::Serial, ..RequestOptions::default() };
    for (only, may_read) in [("MODIFY", false), ("SELECT", true)] {
        run(&admin, &format!("GRANT {only} ON k.q TO alice")).await.unwrap();
        for text in conditions {
            assert_eq!(error_of(&alice, text).await, Some(ErrorCode::Unauthorized), "{only}: {text}");
        }
        assert_eq!(alice.query("SELECT b FROM k.q WHERE a = 1", &[], &serial).await.is_ok(), may_read);
        run(&admin, &format!("REVOKE {only} ON k.q FROM alice")).await.unwrap();
    }
    run(&admin, "GRANT SELECT, MODIFY ON k.q TO alice").await.unwrap();
    for text in conditions {
        let response = run(&alice, text).await.unwrap();
        let applied = response.rows().and_then(|rows| rows.row(0)).and_then(|row| row.bytes(0));
        assert_eq!(applied, Some(&[1][..]), "a refused statement has changed the rows: {text}");
    }
}

#[tokio::test]
async fn requests_read_no_role_data_and_a_revocation_reaches_every_open_connection() {
    let (processes, admin) = secured("revocation", [LONG_LEASE; 3]).await;
    let (mut admins, mut alices) = (Vec::new(), Vec::new());
    for index in 0..3 {
        admins.push(log_in(&processes, index, ADMIN).await);
        alices.push(log_in(&processes, index, ALICE).await);
        await_error(&processes, &alices[index], WRITE, None).await;
    }
    let reads = "SELECT reads FROM accord.table_reads WHERE keyspace_name = 'system_auth'";
    let before = sum(&admins, reads).await;
    for (index, alice) in alices.iter().enumerate().cycle().take(150) {
        run(alice, "SELECT * FROM k.t WHERE a = 1").await.unwrap();
        log_in(&processes, index, ALICE).await;
    }
    // A slow replica may still be answering a read of the setup.
    assert!(before > 0 && sum(&admins, reads).await < before + 10);
    assert!(sum(&admins, &reads.replace("system_auth", "k")).await >= 150);
    assert!(sum(&admins, "SELECT hits FROM accord.auth_caches WHERE name = 'credentials'").await >= 150);

    let is_confirmed = run(&admin, "REVOKE MODIFY ON k.t FROM alice").await.unwrap().warnings.is_empty();
    for alice in &alices {
        if !is_confirmed {
            await_error(&processes, alice, WRITE, Some(ErrorCode::Unauthorized)).await;
        }
        assert_eq!(error_of(alice, WRITE).await, Some(ErrorCode::Unauthorized));
    }
}

#[tokio::test]
async fn a_node_without_a_quorum_stops_trusting_its_roles_and_recovers() {
    let (mut processes, admin) = secured("cut-off", [LONG_LEASE, LONG_LEASE, Duration::from_secs(2)]).await;
    let (alice, local) = (log_in(&processes, 2, ALICE).await, "SELECT * FROM system.local");
    log_in(&processes, 1, ALICE).await;
    (0..2).for_each(|index| processes.signal(index, "STOP"));
    await_error(&processes, &alice, local, Some(ErrorCode::Unavailable)).await;
    assert!(refusal(&processes, 2, ALICE).await.contains("cannot confirm that its roles are current"));
    let status = || {
        let arguments = ["status", "--user", ADMIN.0, "--password", ADMIN.1, "--config"];
        String::from_utf8(Command::new(PROGRAM).args(arguments).arg(&processes.file).output().unwrap().stdout).unwrap()
    };
    processes.wait_until(|| status().contains("node 3 is refusing access")).await;
    (0..2).for_each(|index| processes.signal(index, "CONT"));
    await_error(&processes, &alice, WRITE, None).await;

    processes.kill(1);
    let revoked = eventually(&processes, async || run(&admin, "REVOKE MODIFY ON k.t FROM alice").await.ok()).await;
    assert!(revoked.warnings[0].contains("not all nodes confirmed"), "{:?}", revoked.warnings);
    log_in(&processes, 0, ALICE).await;
    processes.start(1);
    assert_eq!(error_of(&log_in(&processes, 1, ALICE).await, WRITE).await, Some(ErrorCode::Unauthorized));
}

#[tokio::test]
async fn the_operator_chooses_whether_a_node_without_a_quorum_serves_with_its_roles() {
    let (mut processes, admin) = secured("unconfirmed", [LONG_LEASE, LONG_LEASE, Duration::from_secs(1)]).await;
    run(&admin, "CREATE TABLE k.q (a int PRIMARY KEY) WITH transactional_mode = 'off'").await.unwrap();
    run(&admin, "GRANT SELECT ON k.q TO alice").await.unwrap();
    let at_one = RequestOptions { consistency: Consistency::One, ..RequestOptions::default() };
    let read = async |connection: &Connection| {
        let answer = connection.query("SELECT * FROM k.q WHERE a = 1", &[], &at_one).await;
        answer.map(drop).map_err(|error| error.to_string())
    };
    let alice = log_in(&processes, 2, ALICE).await;
    eventually(&processes, async || read(&alice).await.ok()).await;
    processes.kill_together(&[0, 1]);
    let is_refused = async || read(&alice).await.err().filter(|error| error.contains("[auth] unconfirmed_roles"));
    eventually(&processes, is_refused).await;

    // An operator changes the key during the outage.
    assert!(processes.terminate()[0].success());
    processes.configure(2, |config| config.auth.unconfirmed_roles = UnconfirmedRoles::Serve);
    processes.start(2);
    let alice = log_in(&processes, 2, ALICE).await;
    eventually(&processes, async || read(&alice).await.ok()).await;
    processes.wait_until(|| processes.log(2).contains("serving with roles that no quorum has confirmed")).await;
    assert!(refusal(&processes, 2, ("alice", "wrong")).await.contains("password"));
    assert_eq!(error_of(&alice, "INSERT INTO k.q (a) VALUES (1)").await, Some(ErrorCode::Unauthorized));

    // A revocation reaches the node once it has a quorum.
    processes.signal(2, "STOP");
    processes.start(0);
    processes.start(1);
    let admin = log_in(&processes, 0, ADMIN).await;
    eventually(&processes, async || run(&admin, "REVOKE SELECT ON k.q FROM alice").await.ok()).await;
    processes.signal(2, "CONT");
    await_error(&processes, &alice, "SELECT * FROM k.q WHERE a = 1", Some(ErrorCode::Unauthorized)).await;
}

#[tokio::test]
async fn roles_survive_restarts_and_a_lost_password_can_be_reset() {
    let (mut processes, admin) = secured("reset", [LONG_LEASE; 3]).await;
    run(&admin, "ALTER ROLE admin WITH PASSWORD = 'lost'").await.unwrap();
    processes.kill_together(&[0, 1, 2]);
    (0..3).for_each(|index| processes.start(index));
    for index in 0..3 {
        log_in(&processes, index, ("admin", "lost")).await;
    }
    assert!(refusal(&processes, 0, ADMIN).await.contains("incorrect"), "a plain restart must not reset the password");
    processes.terminate();
    processes.configure(0, |config| config.auth.superuser_password_file = Some("deleted".into()));
    processes.start(0);
    processes.start_with_flags(1, &["--reset-admin-password"]);
    log_in(&processes, 0, ADMIN).await;
    await_error(&processes, &log_in(&processes, 0, ALICE).await, WRITE, None).await;
}

#[tokio::test]
async fn logins_are_enabled_by_a_rolling_restart() {
    let mut processes = Processes::prepare_with("rolling-logins", 3, |config| config.auth.ignore_roles = true);
    processes.start_all().await;
    for text in SCHEMA {
        run(&processes.connect(0).await, text).await.unwrap();
    }
    for index in 0..3 {
        let application = log_in(&processes, (index + 1) % 3, ALICE).await;
        processes.kill(index);
        await_error(&processes, &application, WRITE, None).await;
        enable(&mut processes, index, LONG_LEASE);
        processes.start(index);
        let admin = log_in(&processes, index, ADMIN).await;
        for text in ROLES.iter().filter(|_| index == 0) {
            run(&admin, text).await.unwrap();
        }
        await_error(&processes, &log_in(&processes, index, ALICE).await, WRITE, None).await;
        assert!(Connection::connect(&processes.contacts[index], &ConnectOptions::default()).await.is_err());
    }
}

#[tokio::test]
async fn the_audit_log_records_logins_denials_and_changes_without_secrets() {
    let (mut processes, admin) = secured("audit", [LONG_LEASE; 3]).await;
    let alice = log_in(&processes, 0, ALICE).await;
    let wrong = refusal(&processes, 0, ("alice", "wrong-s3cret")).await;
    assert_eq!(refusal(&processes, 0, ("name-s3cret", "x")).await.replace("name-s3cret", "alice"), wrong);
    run(&admin, "REVOKE MODIFY ON k.t FROM alice").await.unwrap();
    for text in [WRITE, "ALTER USER admin WITH PASSWORD 'new-s3cret'"] {
        assert_eq!(error_of(&alice, text).await, Some(ErrorCode::Unauthorized));
    }
    processes.terminate();
    let text = fs::read_to_string(processes.data_dir(0).join("audit.jsonl")).unwrap();
    let summary = |line| {
        let record: serde_json::Value = serde_json::from_str(line).unwrap();
        ["event", "role", "statement"].map(|field| record[field].as_str().unwrap_or("-")).join(" ")
    };
    let records: Vec<String> = text.lines().map(summary).collect();
    let expected = [
        "login admin -",
        &format!("schema_change admin {}", SCHEMA[0]),
        &format!("schema_change admin {}", SCHEMA[1]),
        "role_change admin CREATE ROLE alice WITH PASSWORD = *** AND LOGIN = true",
        "role_change admin GRANT ALTER, DROP, SELECT, MODIFY, AUTHORIZE, UNMASK, SELECT_MASKED ON TABLE k.t TO alice",
        "login alice -",
        "login_failed alice -",
        "login_failed - -",
        "role_change admin REVOKE MODIFY ON TABLE k.t FROM alice",
        "denied alice -",
        "denied alice ALTER ROLE admin WITH PASSWORD = ***",
    ];
    assert_eq!(records[records.len().saturating_sub(expected.len())..], expected);
    let output = text + &processes.logs();
    assert!(!output.contains("s3cret") && !output.contains("$2a$"), "{output}");
}

#[tokio::test]
async fn there_is_no_default_password() {
    let mut processes = Processes::prepare("no-password");
    fs::write(processes.dir.path().join("empty"), "\n").unwrap();
    for file in [None, Some("missing"), Some("empty")] {
        processes.configure(0, |config| {
            (config.auth.enabled, config.auth.superuser_password_file) = (true, file.map(Into::into))
        });
        let (code, log) = processes.start_refused(0).await;
        assert!(code == Some(2) && log.contains("superuser_password_file"), "{code:?} {log}");
    }
}
