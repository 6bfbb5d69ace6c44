//! Requests that are large or multiply their parts: each is served or refused, and no node's memory follows it.

use crate::e2e::cluster::processes::Processes;
use crate::e2e::cluster::raw::{self, Raw};
use client::{ConnectOptions, Connection, Consistency, Error, ErrorCode, RequestOptions, Response, Value, bytes};
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

/// The most resident memory that any node may reach, in bytes.
const MEMORY_MAX: u64 = 600 << 20;

/// The servers' timeout for the largest requests, which take many seconds while other tests use the cores.
pub(super) const SLOW_REQUEST: Duration = Duration::from_secs(40);

const BATCH: u8 = 0x0d;

struct Cluster {
    processes: Processes,
    connection: Arc<Connection>,
}

impl Cluster {
    /// Three nodes with 1 GiB each, and the table `k.t`.
    async fn start(name: &str) -> Self {
        Self::start_with(name, |_| {}).await
    }

    async fn start_with(name: &str, configure: impl Fn(&mut settings::Config)) -> Self {
        let mut processes = Processes::prepare_with(name, 3, |config| {
            config.node.memory_max = Some(1 << 30);
            configure(config);
        });
        processes.start_all().await;
        let options = ConnectOptions { request_timeout: 2 * SLOW_REQUEST, ..ConnectOptions::default() };
        let connection = Arc::new(processes.connect_with(0, &options).await);
        let cluster = Self { processes, connection };
        cluster.ok("CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}").await;
        cluster.ok("CREATE TABLE k.t (id int PRIMARY KEY, s text, v int, d decimal, n set<int>)").await;
        cluster
    }

    async fn run(&self, text: &str, values: &[Value]) -> Result<Response, Error> {
        self.connection.query(text, values, &RequestOptions::default()).await
    }

    async fn ok(&self, text: &str) -> Response {
        self.run(text, &[]).await.unwrap_or_else(|error| panic!("{text:.100}: {error}"))
    }

    async fn write_text(&self, id: i32, size: usize) {
        let text = format!("UPDATE k.t SET s = ?, v = 0 WHERE id = {id}");
        self.run(&text, &[bytes(&vec![b'x'; size])]).await.expect("written");
    }

    async fn refuses(&self, text: &str, values: &[Value], words: &str) {
        let Err(error) = self.run(text, values).await else { panic!("{text:.100} was served") };
        let is_invalid = error.server().is_some_and(|error| error.code == ErrorCode::Invalid);
        assert!(is_invalid && error.to_string().contains(words), "{text:.100}: {error}");
    }

    async fn int(&self, text: &str) -> Option<i32> {
        self.ok(text).await.rows()?.row(0)?.int(0).expect("an int")
    }

    async fn finish(self) {
        self.processes.wait_healthy().await;
        for index in 0..3 {
            let (_, peak) = self.processes.memory(index);
            println!("node {index}: {} MiB at most", peak >> 20);
            assert!(peak < MEMORY_MAX, "node {index} reached {peak} bytes");
        }
    }
}

fn numbers(count: usize) -> String {
    (0..count).map(|number| number.to_string()).collect::<Vec<_>>().join(", ")
}

fn repeated(piece: &str, count: usize) -> String {
    vec![piece; count].join(", ")
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn statements_that_multiply_a_large_value_are_refused() {
    let cluster = Cluster::start("multiply").await;
    cluster.write_text(7, 1_500_000).await;
    cluster.ok(&format!("UPDATE k.t SET d = {} WHERE id = 8", "7".repeat(199))).await;
    let transaction =
        |body: String| format!("BEGIN TRANSACTION LET a = (SELECT s FROM k.t WHERE id = 7); {body} COMMIT TRANSACTION");

    let selects = transaction(format!("SELECT {}; UPDATE k.t SET v = 1 WHERE id = 7;", repeated("a.s", 4000)));
    cluster.refuses(&selects, &[], "one transaction may have").await;
    let copies = transaction(format!("UPDATE k.t SET s = a.s, v = 1 WHERE id IN ({});", numbers(1000)));
    cluster.refuses(&copies, &[], "one transaction may have").await;
    let bound = format!("UPDATE k.t SET s = ?, v = 1 WHERE id IN ({})", numbers(1000));
    cluster.refuses(&bound, &[bytes(&vec![b'x'; 1_900_000])], "txn_max").await;
    let lists = repeated(&format!("[{}]", vec!["1"; 4000].join(",")), 1800);
    cluster.refuses(&format!("UPDATE k.t SET v = [{lists}] WHERE id = 7"), &[], "more than 1048576 values").await;
    for rows in ["WHERE id = 8", "WHERE id IN (8, 9)", ""] {
        cluster.refuses(&format!("SELECT {} FROM k.t {rows}", repeated("log(d)", 1000)), &[], "units of work").await;
        let logarithms = cluster.ok(&format!("SELECT log(d), log(d) FROM k.t {rows}")).await;
        assert_eq!(logarithms.rows().map(client::Rows::len), Some(if rows.is_empty() { 2 } else { 1 }));
    }
    assert_eq!(cluster.int("SELECT v FROM k.t WHERE id = 7").await, Some(0));
    cluster.finish().await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn many_large_writes_and_unread_large_reads_leave_the_node_serving() {
    let cluster = Cluster::start_with("large", |config| config.timeouts.client_deadline = SLOW_REQUEST).await;
    let write = |id: i32| {
        let connection = Arc::clone(&cluster.connection);
        tokio::spawn(async move {
            let text = format!("UPDATE k.t SET s = ?, v = 1 WHERE id = {id}");
            connection.query(&text, &[bytes(&vec![b'x'; 1_000_000])], &RequestOptions::default()).await
        })
    };
    let writes: Vec<_> = (0..64).map(write).collect();
    for write in writes {
        write.await.expect("no panic").expect("slowed, but not refused");
    }
    assert_eq!(cluster.int("SELECT sum(v) FROM k.t").await, Some(64));

    cluster.write_text(100, 1_000_000).await;
    let mut reader = Raw::open(&cluster.processes.contacts[0]);
    let read = raw::envelope(raw::QUERY, &raw::query(b"SELECT s FROM k.t WHERE id = 100"));
    reader.0.write_all(&read.repeat(2000)).expect("taken");
    for _ in 0..50 {
        assert_eq!(cluster.int("SELECT v FROM k.t WHERE id = 100").await, Some(0));
    }
    // The node has paused the connection instead of closing it.
    for _ in 0..300 {
        assert!(reader.read().expect("answered").body.len() > 1_000_000);
    }
    drop(reader);
    cluster.finish().await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn concurrent_reads_of_many_large_rows_of_a_quorum_table_get_their_pages() {
    let cluster = Cluster::start_with("pages", |config| {
        config.timeouts.client_deadline = SLOW_REQUEST;
        config.quorum.timeout = SLOW_REQUEST;
    })
    .await;
    cluster.ok("CREATE TABLE k.q (id int PRIMARY KEY, s blob) WITH transactional_mode = 'off'").await;
    let all = RequestOptions { consistency: Consistency::All, ..RequestOptions::default() };
    for id in 0..60 {
        let text = format!("UPDATE k.q SET s = ? WHERE id = {id}");
        cluster.connection.query(&text, &[bytes(&vec![b'x'; 1_000_000])], &all).await.expect("written");
    }
    let mut reads = tokio::task::JoinSet::new();
    for _ in 0..10 {
        let connection = Arc::clone(&cluster.connection);
        reads.spawn(async move {
            let text = format!("SELECT * FROM k.q WHERE id IN ({})", numbers(200));
            let page = client::Page { size: Some(5000), state: None };
            connection.query_page(&text, client::Binds::Values(&[]), &RequestOptions::default(), page).await
        });
    }
    for page in reads.join_all().await {
        assert_eq!(page.expect("served").rows().map(client::Rows::len), Some(4));
    }
    assert_eq!(cluster.int(&format!("SELECT sum(id) FROM k.q WHERE id IN ({})", numbers(200))).await, Some(1770));

    // Small results let the connection have all the large reads admitted at once.
    let mut reader = Raw::open(&cluster.processes.contacts[0]);
    for (id, count, size) in [(-1, 60, 0), (1, 2000, 1_000_000)] {
        let text = format!("SELECT s FROM k.q WHERE id = {id}");
        reader.0.write_all(&raw::envelope(raw::QUERY, &raw::query(text.as_bytes())).repeat(count)).expect("taken");
        for _ in 0..60 {
            assert!(reader.read().expect("answered").body.len() > size);
        }
    }
    drop(reader);
    cluster.finish().await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn the_memory_table_shows_the_shares_of_the_limit() {
    let cluster = Cluster::start("shares").await;
    cluster.write_text(1, 1_000_000).await;
    assert_eq!(cluster.int("SELECT v FROM k.t WHERE id = 1").await, Some(0));
    let part = async |name: &str| {
        let response = cluster.ok(&format!("SELECT bytes, max_bytes FROM accord.memory WHERE name = '{name}'")).await;
        let row = response.rows().and_then(|rows| rows.row(0)).expect("a row");
        [0, 1].map(|column| row.bigint(column).expect("a bigint").expect("a value"))
    };
    let [rows, rows_max] = part("rows").await;
    let [total, total_max] = part("total").await;
    assert_eq!((rows_max, total_max), (256 << 20, 1 << 30));
    assert!(0 < rows && rows < total, "{rows} of {total}");
    assert_eq!(part("requests in flight").await, [0, 32 << 20]);
    cluster.finish().await;
}

#[tokio::test]
async fn the_memory_table_counts_the_keys_of_a_load() {
    let cluster = Cluster::start("load-shares").await;
    let inserts = String::from_iter((0..500).map(|id| format!("INSERT INTO k.t (id, v) VALUES ({id}, 0); ")));
    cluster.ok(&format!("BEGIN UNLOGGED BATCH {inserts} APPLY BATCH")).await;
    let response = cluster.ok("SELECT bytes FROM accord.memory WHERE name = 'transactions'").await;
    let bytes = response.rows().and_then(|rows| rows.row(0)).expect("a row").bigint(0).expect("a bigint");
    assert!(bytes > Some(500 * 256), "{bytes:?}");
    cluster.finish().await;
}

/// A BATCH request of `count` executions of one prepared INSERT.
fn batch_of_inserts(raw: &mut Raw, count: u16) -> Vec<u8> {
    let text = b"INSERT INTO k.t (id, v, s) VALUES (?, ?, ?)";
    let prepared = raw.ask(raw::PREPARE, &[&(text.len() as u32).to_be_bytes()[..], text].concat());
    let id_length = usize::from(u16::from_be_bytes([prepared.body[4], prepared.body[5]]));
    let mut body = [&[1][..], &count.to_be_bytes()].concat();
    for id in 0..i32::from(count) {
        body.extend([&[1][..], &prepared.body[4..6 + id_length], &[0, 3]].concat());
        for value in [id.to_be_bytes(), 1i32.to_be_bytes(), *b"text"] {
            body.extend([4i32.to_be_bytes(), value].concat());
        }
    }
    body.extend([0, 1, 0]);
    body
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn large_batches_key_lists_and_literals_are_served() {
    let cluster = Cluster::start_with("wide", |config| config.timeouts.client_deadline = SLOW_REQUEST).await;
    let mut raw = Raw::open(&cluster.processes.contacts[0]);
    let batch = batch_of_inserts(&mut raw, 5000);
    assert_eq!(raw.ask(BATCH, &batch).error(), None);
    let keys = numbers(10_000);
    assert_eq!(cluster.int(&format!("SELECT sum(v) FROM k.t WHERE id IN ({keys})")).await, Some(5000));
    cluster.ok(&format!("UPDATE k.t SET v = 2 WHERE id IN ({keys})")).await;
    let rows = cluster.ok(&format!("SELECT v FROM k.t WHERE id IN ({keys})")).await;
    let values: Vec<_> = rows.rows().expect("rows").iter().map(|row| row.int(0).expect("an int")).collect();
    assert_eq!(values, [Some(2); 10_000]);
    cluster.ok(&format!("UPDATE k.t SET n = {{{}}} WHERE id = 1", numbers(65_535))).await;
    assert_eq!(cluster.int("SELECT collection_count(n) FROM k.t WHERE id = 1").await, Some(65_535));
    cluster.finish().await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn values_of_16_megabytes_pass_the_smallest_segments_and_frames_and_survive_a_kill() {
    let mut cluster = Cluster::start_with("values", |config| {
        config.peer_port.frame_max = 13 << 20;
        config.journal.segment_size = 28 << 20;
        config.quorum.timeout = SLOW_REQUEST;
    })
    .await;
    cluster.ok("CREATE TABLE k.q (id int PRIMARY KEY, s text) WITH transactional_mode = 'off'").await;
    let value: Vec<u8> = (0..16_000_000u32).map(|at| b'a' + (at % 23) as u8).collect();
    let all = RequestOptions { consistency: Consistency::All, ..RequestOptions::default() };
    for table in ["t", "q"] {
        // The transaction's Apply may still fill a link when the quorum table's write comes.
        let text = format!("UPDATE k.{table} SET s = ? WHERE id = 1");
        cluster.connection.query(&text, &[bytes(&value)], &all).await.expect("written");
    }
    cluster.processes.kill(2);
    let copy = "LET a = (SELECT s FROM k.t WHERE id = 1); UPDATE k.t SET s = a.s WHERE id = 2;";
    cluster.ok(&format!("BEGIN TRANSACTION {copy} COMMIT TRANSACTION")).await;
    // Catching up passes the body and the outcome of this one in one message.
    cluster.run("UPDATE k.t SET s = ? WHERE id = 3", &[bytes(&value)]).await.expect("written");
    cluster.processes.start(2);
    cluster.processes.wait_healthy().await;
    cluster.processes.kill(2);
    cluster.processes.start(2);
    cluster.processes.wait_healthy().await;

    let connection = cluster.processes.connect(2).await;
    for rows in ["k.t WHERE id = 1", "k.t WHERE id = 2", "k.t WHERE id IN (3, 4)", "k.q WHERE id = 1", "k.q"] {
        let response = connection.query(&format!("SELECT s FROM {rows}"), &[], &all).await.expect(rows);
        let text = response.rows().and_then(|rows| rows.row(0)).expect("a row").text(0).expect("a text");
        assert!(text.map(str::as_bytes) == Some(&value), "{rows}");
    }
    cluster.ok("UPDATE k.t SET v = 7 WHERE id = 1 IF s != null").await;
    assert_eq!(cluster.int("SELECT v FROM k.t WHERE id = 1").await, Some(7));
    let twice = "BEGIN TRANSACTION SELECT s FROM k.t WHERE id IN (1, 2); COMMIT TRANSACTION";
    cluster.refuses(twice, &[], "reads more than 20971520 bytes").await;
    cluster.finish().await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn schema_changes_are_stored_as_changes_and_reach_a_node_that_missed_them() {
    let mut cluster = Cluster::start("changes").await;
    for number in 0..60 {
        if number == 40 {
            cluster.processes.kill(2);
        }
        cluster.ok(&format!("CREATE TABLE k.t{number} (id int PRIMARY KEY, v int)")).await;
    }
    cluster.ok("DROP TABLE k.t7").await;
    let files = std::fs::read_dir(cluster.processes.data_dir(0).join("metadata")).expect("a directory");
    let changes = files.flatten().filter(|file| file.file_name().to_string_lossy().starts_with("schema-")).count();
    assert!((1..30).contains(&changes), "{changes} files of changes");

    cluster.processes.kill(0);
    for index in [0, 2] {
        cluster.processes.start(index);
    }
    cluster.processes.wait_healthy().await;
    for index in 0..3 {
        cluster.connection = Arc::new(cluster.processes.connect(index).await);
        cluster.ok("SELECT v FROM k.t59 WHERE id = 1").await;
        let tables = cluster.ok("SELECT table_name FROM system_schema.tables WHERE keyspace_name = 'k'").await;
        assert_eq!(tables.rows().map(client::Rows::len), Some(60));
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn an_index_finds_the_same_rows_of_a_wide_partition_before_and_after_a_checkpoint() {
    let cluster = Cluster::start_with("terms", |config| config.rows.checkpoint_period = Duration::from_secs(1)).await;
    cluster.ok("CREATE TABLE k.w (p int, c int, v int, PRIMARY KEY (p, c))").await;
    cluster.ok("CREATE INDEX ON k.w (v)").await;
    cluster.ok(&format!("UPDATE k.w SET v = 0 WHERE p = 1 AND c IN ({})", numbers(3000))).await;
    let mut expected = Vec::new();
    for row in (0..3000).rev().step_by(29) {
        cluster.ok(&format!("UPDATE k.w SET v = 7 WHERE p = 1 AND c IN ({row}, {})", row + 5000)).await;
        cluster.ok(&format!("DELETE FROM k.w WHERE p = 1 AND c = {}", row + 5000)).await;
        expected.insert(0, Some(row));
        for restriction in ["v = 7", "p = 1 AND v = 7"] {
            let found = cluster.ok(&format!("SELECT c FROM k.w WHERE {restriction}")).await;
            let found: Vec<_> = found.rows().expect("rows").iter().map(|row| row.int(0).expect("an int")).collect();
            assert_eq!(found, expected, "{restriction}");
        }
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn a_node_near_its_memory_limit_says_so_and_goes_on_serving() {
    let cluster = Cluster::start_with("short", |config| {
        config.node.memory_max = Some(256 << 20);
        // The write buffer alone can then take more than the limit.
        config.rows.memory_max = 4 << 30;
        config.rows.pending_max = 1 << 30;
    })
    .await;
    let mut id = 0;
    while !cluster.processes.logs().contains("admits few requests") {
        id += 1;
        assert!(id < 100, "the node has not noticed {id} values of 4 MB");
        cluster.write_text(id, 4_000_000).await;
    }
    cluster.write_text(0, 1_000_000).await;
    assert_eq!(cluster.int("SELECT v FROM k.t WHERE id = 0").await, Some(0));
}
