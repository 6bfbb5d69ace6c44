//! Wrong system clocks, and the timestamps that they have left in the journals of older releases.

use crate::e2e::cluster::processes::{PROGRAM, Processes, WAIT_TIMEOUT};
use crate::e2e::cluster::shifted_clock::ShiftedClock;
use client::{Connection, RequestOptions, bigint};
use journal::{Journal, Kind, RealDisk};
use protocol::{Ballot, CommandDiff, Epoch, Hlc, NodeId, Route, Scope, Status, TxnId, TxnKind, TxnShape, codec};
use settings::Config;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::time::sleep;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The machine's time plus `seconds`, in microseconds.
fn from_now(seconds: u64) -> u64 {
    UNIX_EPOCH.elapsed().expect("this century").as_micros() as u64 + seconds * 1_000_000
}

fn shifted_clocks(processes: &mut Processes) -> Vec<ShiftedClock> {
    (0..processes.contacts.len()).map(|index| ShiftedClock::of(processes, index)).collect()
}

/// Opens a stopped node's journal, and lets `append` add to it.
fn append_to_journal(processes: &Processes, index: usize, append: impl FnOnce(&mut Journal)) {
    let config = Config::read(&processes.file).expect("readable");
    let mut owner = [0; 32];
    owner[..16].copy_from_slice(&config.cluster_id().0);
    owner[16..20].copy_from_slice(&(index as u32 + 1).to_be_bytes());
    let dir = processes.data_dir(index).join("journal");
    let opened = Journal::open(&dir, &config.journal_options(owner, 1), Arc::new(RealDisk), Box::new(|_| {}));
    let (mut journal, replay) = opened.expect("the node's own log");
    drop(replay);
    append(&mut journal);
    journal.close().expect("written");
}

fn reserve_ahead(processes: &Processes, index: usize, seconds: u64) {
    append_to_journal(processes, index, |journal| {
        journal.reserve_hlc(from_now(seconds)).expect("appended");
    });
}

/// Gives a stopped node a record of a write to the schema. The store that does not own that key ignores its copy.
fn record_schema_write(processes: &Processes, index: usize, time: u64, diff: CommandDiff) {
    let key = cql_txn::schema_key(3);
    let id = TxnId::new(Epoch(1), Hlc(time), NodeId(1), TxnShape { kind: TxnKind::Write, ..TxnShape::default() });
    let scope = Some(Scope::Full(Route::of_keys(vec![key.clone()], &key)));
    let mut payload = Vec::new();
    codec::encode_diff(&CommandDiff { scope, ..diff }, &mut payload);
    append_to_journal(processes, index, |journal| {
        let mut batch = journal.batch();
        for store in 0..2 {
            batch.push(Kind::COMMAND_DELTA, 1, store, &id.to_bytes(), &payload).expect("a small record");
        }
        journal.append(&mut batch).expect("appended");
    });
}

/// The response to a readiness check; empty if the node does not answer.
fn readiness(processes: &Processes, index: usize) -> String {
    let ask = || {
        let mut stream = TcpStream::connect(processes.metrics(index))?;
        stream.write_all(b"GET /health/ready HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    };
    ask().unwrap_or_default()
}

async fn wait_ready(processes: &Processes, indexes: &[usize]) {
    processes.wait_until(|| indexes.iter().all(|index| readiness(processes, *index).starts_with("HTTP/1.1 200"))).await;
}

async fn wait_not_ready(processes: &Processes, index: usize, words: &str) {
    let says_so = |response: String| response.starts_with("HTTP/1.1 503") && response.contains(words);
    processes.wait_until(|| says_so(readiness(processes, index))).await;
}

async fn run(connection: &Connection, text: &str) {
    connection.query(text, &[], &RequestOptions::default()).await.unwrap_or_else(|error| panic!("{text}: {error}"));
}

fn replication(factor: usize) -> String {
    format!("replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}")
}

/// Creates the transactional table `k.t` and the quorum table `k.q`.
async fn create_tables(processes: &Processes) {
    let connection = processes.connect(0).await;
    run(&connection, &format!("CREATE KEYSPACE k WITH {}", replication(processes.contacts.len()))).await;
    for (table, mode) in [("t", "full"), ("q", "off")] {
        let columns = "(id bigint PRIMARY KEY, v bigint)";
        run(&connection, &format!("CREATE TABLE k.{table} {columns} WITH transactional_mode = '{mode}'")).await;
    }
}

/// The first value of the row `id`, if that exists.
async fn select(connection: &Connection, value: &str, table: &str, id: i64) -> Option<i64> {
    let text = format!("SELECT {value} FROM k.{table} WHERE id = ?");
    let answer = connection.query(&text, &[bigint(id)], &RequestOptions::default()).await;
    let answer = answer.unwrap_or_else(|error| panic!("{text}: {error}"));
    answer.rows()?.iter().next()?.bigint(0).expect("a bigint")
}

/// Writes a row that lives for an hour through a node, and returns how many hours its write time is ahead.
async fn write_lead(processes: &Processes, index: usize, id: i64) -> i64 {
    let connection = processes.connect(index).await;
    run(&connection, &format!("INSERT INTO k.t (id, v) VALUES ({id}, toUnixTimestamp(now())) USING TTL {HOUR}")).await;
    let hours_ahead = |micros: i64| ((micros - from_now(0) as i64) as f64 / (HOUR * 1_000_000) as f64).round() as i64;
    let now_ms = select(&connection, "v", "t", id).await.expect("the row is live");
    assert_eq!(hours_ahead(now_ms * 1000), 0, "now() on node {}", index + 1);
    hours_ahead(select(&connection, "writetime(v)", "t", id).await.expect("the row is live"))
}

/// Lowers the replication factor, which needs the GC watermark to advance, and waits until the move has ended.
async fn move_keyspace(processes: &Processes) {
    let epoch = || processes.listing().map(|listing| listing.epoch);
    processes.wait_stable(&["normal"; 3]).await;
    let before = epoch();
    run(&processes.connect(0).await, &format!("ALTER KEYSPACE k WITH {}", replication(2))).await;
    processes.wait_until(|| epoch() > before).await;
    processes.wait_stable(&["normal"; 3]).await;
}

/// Shortens a move, which waits for the GC watermark to trail the clock by this deadline.
fn brief_sync_points(config: &mut Config) {
    config.timeouts.client_deadline = Duration::from_secs(3);
}

#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn a_jump_of_all_clocks_stops_neither_writes_nor_restarts() {
    let mut processes = Processes::prepare("clock-all");
    let clocks = shifted_clocks(&mut processes);
    processes.start_all().await;
    create_tables(&processes).await;
    for (index, (shift, words)) in
        [(DAY as f64, "s behind the nodes'"), (-(DAY as f64), "s ahead of the nodes'")].into_iter().enumerate()
    {
        for clock in &clocks {
            clock.set(shift);
        }
        assert_eq!(write_lead(&processes, index, 1).await, 0);
        processes.kill(index);
        processes.take_log(index);
        processes.start(index);
        processes.wait_until(|| processes.log(index).contains(words)).await;
        wait_ready(&processes, &[0, 1, 2]).await;
        assert_eq!(write_lead(&processes, index, 2).await, 0);
    }
    for clock in &clocks {
        clock.set(0.0);
    }
    processes.kill_together(&[0, 1, 2]);
    processes.start_all().await;
    assert!(select(&processes.connect(2).await, "v", "t", 1).await.is_some(), "the row has not expired");
    assert_eq!(write_lead(&processes, 2, 3).await, 0);
}

#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn a_node_with_a_wrong_clock_is_not_ready_and_holds_back_no_move() {
    let mut processes = Processes::prepare_with("clock-one", 3, brief_sync_points);
    let clocks = shifted_clocks(&mut processes);
    processes.start_all().await;
    create_tables(&processes).await;
    clocks[0].set(DAY as f64);
    wait_not_ready(&processes, 0, "system clock is 86400 s ahead of the majority's").await;
    assert_eq!(write_lead(&processes, 0, 1).await, 0);

    clocks[0].set(-(HOUR as f64));
    processes.kill(0);
    processes.start(0);
    wait_not_ready(&processes, 0, "system clock is 3600 s behind the majority's").await;
    assert_eq!(processes.status(&[]).status.code(), Some(1), "the cluster is degraded but available");
    move_keyspace(&processes).await;
    assert_eq!(write_lead(&processes, 0, 2).await, 0);

    clocks[0].set(0.0);
    processes.wait_healthy().await;
}

/// Waits for a checkpoint of the quorum tables that has begun after this call.
async fn wait_purged(processes: &Processes) {
    let marker = processes.data_dir(0).join("quorum/rows.marker");
    let marked = || std::fs::metadata(&marker).and_then(|marker| marker.modified()).ok();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for _ in 0..2 {
        let before = marked();
        while marked().is_none_or(|at| Some(at) == before) {
            assert!(Instant::now() < deadline, "no checkpoint\n{}", processes.log(0));
            sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn a_clock_that_was_a_month_ahead_purges_no_later_write() {
    let mut processes = Processes::prepare_with("clock-purge", 1, |config| {
        config.rows.checkpoint_period = Duration::from_secs(1);
    });
    let clock = ShiftedClock::of(&mut processes, 0);
    processes.start_all().await;
    create_tables(&processes).await;
    let insert = |id: i64| format!("INSERT INTO k.q (id, v) VALUES ({id}, {id}) USING TTL {DAY}");
    let connection = processes.connect(0).await;
    run(&connection, &insert(1)).await;
    clock.set(30.0 * DAY as f64);
    wait_purged(&processes).await;
    clock.set(0.0);
    run(&connection, &insert(2)).await;
    wait_purged(&processes).await;
    for id in [1, 2] {
        assert_eq!(select(&connection, "v", "q", id).await, Some(id));
    }

    // A node whose operator accepts the wrong clock stores its horizon.
    for shift in [30.0 * DAY as f64, 0.0] {
        processes.kill(0);
        clock.set(shift);
        processes.start_with_flags(0, &["--accept-clock"]);
        wait_ready(&processes, &[0]).await;
        run(&processes.connect(0).await, &insert(3 + i64::from(shift == 0.0))).await;
        wait_purged(&processes).await;
    }
    processes.kill(0);
    processes.start(0);
    wait_ready(&processes, &[0]).await;
    assert_eq!(select(&processes.connect(0).await, "v", "q", 4).await, Some(4));
}

async fn error_of(processes: &Processes, index: usize, text: &str) -> String {
    let answer = processes.connect(index).await.query(text, &[], &RequestOptions::default()).await;
    answer.expect_err(text).to_string()
}

fn timed_update(table: &str) -> String {
    format!("UPDATE k.{table} USING TIMESTAMP {} SET v = 2 WHERE id = 1", from_now(5))
}

#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn a_start_a_month_ahead_loses_no_row_on_one_node_or_on_all() {
    for (count, wrong) in [(1, 1), (3, 1), (3, 3)] {
        let mut processes = Processes::prepare_with("clock-month", count, |_| {});
        let clocks = shifted_clocks(&mut processes);
        let all = Vec::from_iter(0..count);
        processes.start_all().await;
        create_tables(&processes).await;
        let insert = |table, id| format!("INSERT INTO k.{table} (id, v) VALUES ({id}, 1) USING TTL {}", 7 * DAY);
        for table in ["t", "q"] {
            run(&processes.connect(0).await, &insert(table, 1)).await;
        }
        processes.terminate();
        for (index, clock) in clocks.iter().enumerate().take(wrong) {
            clock.set(30.0 * DAY as f64);
            processes.start(index);
        }
        for index in 0..wrong {
            wait_not_ready(&processes, index, "--accept-clock").await;
        }
        assert!(error_of(&processes, 0, &insert("q", 1)).await.contains("--accept-clock"));

        for index in wrong..count {
            processes.start(index);
        }
        wait_ready(&processes, &all[wrong..]).await;
        for clock in &clocks {
            clock.set(0.0);
        }
        wait_ready(&processes, &all).await;
        let connection = processes.connect(0).await;
        for table in ["t", "q"] {
            assert_eq!(select(&connection, "v", table, 1).await, Some(1));
            run(&connection, &timed_update(table)).await;
            assert_eq!(select(&connection, "v", table, 1).await, Some(2));
        }
        assert_eq!(write_lead(&processes, 0, 2).await, 0);
    }
}

#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn a_write_with_a_timestamp_is_refused_after_a_jump_that_passed_for_a_weekend() {
    let mut processes = Processes::prepare_with("clock-weekend", 1, |_| {});
    let clock = ShiftedClock::of(&mut processes, 0);
    processes.start_all().await;
    create_tables(&processes).await;
    for shift in [3 * DAY, 0] {
        processes.kill(0);
        clock.set(shift as f64);
        processes.start(0);
        wait_ready(&processes, &[0]).await;
        run(&processes.connect(0).await, "INSERT INTO k.t (id, v) VALUES (1, 1)").await;
    }
    for table in ["t", "q"] {
        assert!(error_of(&processes, 0, &timed_update(table)).await.contains("time is ahead"));
    }
    assert_eq!(write_lead(&processes, 0, 2).await, 72);

    processes.kill(0);
    processes.configure(0, |config| config.limits.allow_stale_timestamps = true);
    processes.start(0);
    wait_ready(&processes, &[0]).await;
    run(&processes.connect(0).await, &timed_update("t")).await;
}

#[tokio::test]
async fn a_cluster_whose_journals_are_a_day_ahead_starts_and_moves() {
    let mut processes = Processes::prepare_with("clock-journals", 3, brief_sync_points);
    processes.start_all().await;
    create_tables(&processes).await;
    processes.kill_together(&[0, 1, 2]);
    for index in 0..3 {
        reserve_ahead(&processes, index, DAY);
        processes.start(index);
    }
    wait_ready(&processes, &[0, 1, 2]).await;
    assert_eq!(write_lead(&processes, 1, 1).await, 24);
    move_keyspace(&processes).await;
}

#[tokio::test]
async fn a_node_that_starts_without_a_majority_shows_no_expired_value_and_starts_no_ttl() {
    let mut processes = Processes::prepare_with("clock-alone", 3, |_| {});
    processes.start_all().await;
    let connection = processes.connect(0).await;
    run(&connection, &format!("CREATE KEYSPACE k WITH {}", replication(1))).await;
    for (table, ttl) in [("t", 0), ("d", 600)] {
        let options = format!("transactional_mode = 'full' AND default_time_to_live = {ttl}");
        run(&connection, &format!("CREATE TABLE k.{table} (id bigint PRIMARY KEY, v int) WITH {options}")).await;
    }
    processes.terminate();
    processes.start(0);
    processes.wait_until(|| processes.log(0).contains("does not know the time")).await;
    let connection = processes.connect(0).await;
    let send = async |text: &str| connection.query(text, &[], &RequestOptions::default()).await;
    // The node is the only replica of some of these partitions. It may first wait for a refresh of its schema.
    for id in 0..30 {
        send(&format!("SELECT v FROM k.t WHERE id = {id}")).await.expect_err("a value may have expired");
    }
    let id = 0;
    let expiring = [
        format!("SELECT v FROM k.t WHERE id = {id}"),
        format!("INSERT INTO k.t (id, v) VALUES ({id}, 600) IF NOT EXISTS"),
        format!("UPDATE k.t USING TTL 600 SET v = 600 WHERE id = {id}"),
        format!("INSERT INTO k.d (id, v) VALUES ({id}, 1) IF NOT EXISTS"),
        format!(
            "BEGIN TRANSACTION LET r = (SELECT v FROM k.t WHERE id = {id}); \
             UPDATE k.t USING TTL r.v SET v = 1 WHERE id = {id}; COMMIT TRANSACTION"
        ),
    ];
    for text in &expiring {
        let error = send(text).await.expect_err(text).to_string();
        assert!(error.contains("does not know the time"), "{error}");
    }

    processes.start(1);
    processes.start(2);
    processes.wait_healthy().await;
    for text in &expiring {
        assert_eq!(send(text).await.expect(text).warnings, [""; 0]);
    }
}

/// If the cluster followed one journal, its rows would expire a day early.
#[tokio::test]
async fn a_node_whose_journal_is_a_day_ahead_starts_and_is_ready_after_a_rebuild() {
    let mut processes = Processes::prepare_with("clock-journal", 3, brief_sync_points);
    // Alone, the node gets no cluster time. Like a release's journal, its own therefore does not record being steered.
    processes.start(2);
    processes.wait_serving(2).await;
    processes.kill(2);
    reserve_ahead(&processes, 2, DAY);
    for index in 0..3 {
        processes.start(index);
    }
    wait_ready(&processes, &[0, 1]).await;
    create_tables(&processes).await;
    wait_not_ready(&processes, 2, "accordd rebuild").await;
    assert_eq!(write_lead(&processes, 0, 1).await, 0);
    let shown = String::from_utf8_lossy(&processes.status(&[]).stdout).into_owned();
    assert!(shown.contains("journal has timestamps") && !shown.contains("the clock of node"), "{shown}");

    processes.kill(2);
    std::fs::remove_dir_all(processes.data_dir(2)).expect("removed");
    let rebuilt = Command::new(PROGRAM).args(["rebuild", "--node", "3", "--config"]).arg(&processes.file).output();
    let rebuilt = rebuilt.expect("the command runs");
    assert!(rebuilt.status.success(), "{}", String::from_utf8_lossy(&rebuilt.stderr));
    processes.start(2);
    processes.wait_healthy().await;
    assert_eq!(write_lead(&processes, 2, 2).await, 0);
}

#[tokio::test]
async fn an_invalidated_id_from_tomorrow_holds_back_no_move() {
    let mut processes = Processes::prepare_with("clock-invalidated", 3, brief_sync_points);
    processes.start_all().await;
    create_tables(&processes).await;
    processes.kill_together(&[0, 1, 2]);
    let tomorrow = from_now(DAY);
    for index in 0..3 {
        record_schema_write(
            &processes,
            index,
            tomorrow,
            CommandDiff { status: Some(Status::Invalidated), ..CommandDiff::default() },
        );
    }
    processes.start_all().await;
    move_keyspace(&processes).await;
}

/// Node 1 was an hour ahead, and stopped while it invalidated a write. A node is ready only once it can read that key.
#[tokio::test]
async fn a_promise_to_a_fast_clock_is_outbid() {
    let mut processes = Processes::prepare("clock-promise");
    processes.start_all().await;
    create_tables(&processes).await;
    processes.kill_together(&[0, 1, 2]);
    let ballot = Some(Ballot::new(Epoch(1), Hlc(from_now(HOUR)), NodeId(1)));
    let status = Some(Status::AcceptedInvalidate);
    let time = from_now(0);
    for index in [1, 2] {
        record_schema_write(
            &processes,
            index,
            time,
            CommandDiff { status, promised: ballot, accepted: ballot, ..CommandDiff::default() },
        );
        processes.start(index);
    }
    wait_ready(&processes, &[1, 2]).await;
    run(&processes.connect(1).await, "CREATE TABLE k.later (id bigint PRIMARY KEY)").await;
    assert_eq!(write_lead(&processes, 1, 1).await, 0);
}
