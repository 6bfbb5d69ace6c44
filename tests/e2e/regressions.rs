//! Edge cases of statement semantics on three processes: unprepared, prepared, and after restarts.

use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use crate::e2e::cluster::raw::{self, Raw, Sent};
use client::{Connection, ErrorCode, RequestOptions, Response, Rows};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The two ways to send a statement.
const WAYS: [Way; 2] = [Way::Query, Way::Execute];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Query,
    Execute,
}

async fn send(connection: &Connection, way: Way, text: &str) -> Result<Response, client::Error> {
    let options = RequestOptions::default();
    match way {
        Way::Query => connection.query(text, &[], &options).await,
        Way::Execute => connection.execute(&connection.prepare(text).await?, &[], &options).await,
    }
}

async fn run(connection: &Connection, way: Way, text: &str) -> Response {
    send(connection, way, text).await.unwrap_or_else(|error| panic!("{way:?} {text}: {error}"))
}

/// Asserts that the statement fails with `code` and returns the error message.
async fn refused(connection: &Connection, way: Way, text: &str, code: ErrorCode) -> String {
    match send(connection, way, text).await {
        Err(client::Error::Server(error)) if error.code == code => error.message,
        other => panic!("{way:?} {text}: {code:?} expected, not {other:?}"),
    }
}

async fn rows(connection: &Connection, text: &str) -> Rows {
    run(connection, Way::Query, text).await.rows().unwrap_or_else(|| panic!("{text}: no rows")).clone()
}

/// The bigint of a row that has one column; `None` if there is no row.
async fn bigint(connection: &Connection, text: &str) -> Option<Option<i64>> {
    let rows = rows(connection, text).await;
    assert!(rows.len() < 2, "{text}: {} rows", rows.len());
    rows.row(0).map(|row| row.bigint(0).expect("a bigint"))
}

async fn balance(connection: &Connection, id: i64) -> Option<Option<i64>> {
    bigint(connection, &format!("SELECT balance FROM bank.accounts {}", of(id))).await
}

fn of(id: i64) -> String {
    format!("WHERE id = {id} AND kind = 'CHECKING'")
}

fn set(id: i64, change: &str) -> String {
    format!("UPDATE bank.accounts SET balance {change} {};", of(id))
}

fn insert(id: i64, balance: &str) -> String {
    format!("INSERT INTO bank.accounts (id, kind, balance) VALUES ({id}, 'CHECKING', {balance})")
}

fn in_transaction(statements: &[String]) -> String {
    format!("BEGIN TRANSACTION {} COMMIT TRANSACTION", statements.join(" "))
}

/// Three processes with the test tables, and a connection to each.
struct Cluster {
    processes: Processes,
    connections: Vec<Connection>,
}

impl Cluster {
    async fn new(name: &str) -> Self {
        let mut processes = Processes::prepare(name);
        processes.start_all().await;
        let mut cluster = Self { processes, connections: Vec::new() };
        cluster.connect().await;
        let replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
        let accounts = "bank.accounts (id bigint, kind text, balance bigint, PRIMARY KEY (id, kind))";
        for text in [
            format!("CREATE KEYSPACE bank WITH replication = {replication}"),
            format!("CREATE TABLE {accounts} WITH transactional_mode = 'full'"),
            "CREATE TABLE bank.t (k int PRIMARY KEY, v int, s text) WITH transactional_mode = 'full'".to_owned(),
        ] {
            run(cluster.first(), Way::Query, &text).await;
        }
        cluster
    }

    fn first(&self) -> &Connection {
        &self.connections[0]
    }

    async fn connect(&mut self) {
        self.connections.clear();
        for index in 0..3 {
            self.connections.push(self.processes.connect(index).await);
        }
    }

    /// Kills nodes with SIGKILL, restarts them and waits until the cluster is healthy.
    async fn kill_and_start(&mut self, indexes: &[usize]) {
        self.connections.clear();
        indexes.iter().for_each(|index| self.processes.kill(*index));
        indexes.iter().for_each(|index| self.processes.start(*index));
        self.processes.wait_healthy().await;
        self.connect().await;
    }

    /// Asserts that every node returns the expected balance.
    async fn balance_everywhere(&self, id: i64, expected: Option<Option<i64>>) {
        for (index, connection) in self.connections.iter().enumerate() {
            assert_eq!(balance(connection, id).await, expected, "account {id} at node {}", index + 1);
        }
    }

    fn finish(mut self) {
        self.connections.clear();
        for (index, ended) in self.processes.terminate().into_iter().enumerate() {
            let log = self.processes.log(index);
            assert!(ended.code() == Some(0) && !log.contains("ERROR"), "node {}: {ended}\n{log}", index + 1);
        }
    }
}

/// The error must suggest IS NULL or IS NOT NULL.
#[tokio::test]
async fn comparison_with_null_is_rejected_before_a_transaction_starts() {
    let cluster = Cluster::new("null-comparison").await;
    let connection = cluster.first();
    let states = ["SELECT k FROM bank.t WHERE k = 5", "INSERT INTO bank.t (k, v) VALUES (5, null)"];
    for state in states.iter().chain(&["INSERT INTO bank.t (k, v) VALUES (5, 1)"]) {
        run(connection, Way::Query, state).await;
        let before = begun(connection).await;
        for (way, operator) in WAYS.iter().flat_map(|way| ["= null", "!= null", "< null"].map(|of| (*way, of))) {
            let text = format!(
                "BEGIN TRANSACTION LET r = (SELECT * FROM bank.t WHERE k = 5); IF r.v {operator} THEN \
                 UPDATE bank.t SET v = 2 WHERE k = 5; END IF COMMIT TRANSACTION"
            );
            let message = refused(connection, way, &text, ErrorCode::Invalid).await;
            assert!(message.contains("IS NULL") && message.contains("IS NOT NULL"), "{message}");
        }
        bound_null_is_refused(connection).await;
        assert_eq!(begun(connection).await, before, "a refused statement began a transaction");
    }
    let v = rows(connection, "SELECT v FROM bank.t WHERE k = 5").await;
    assert_eq!(v.row(0).expect("a row").int(0).expect("an int"), Some(1));
    cluster.finish();
}

async fn bound_null_is_refused(connection: &Connection) {
    let text = "BEGIN TRANSACTION LET r = (SELECT * FROM bank.t WHERE k = 5); IF r.v = ? THEN \
                UPDATE bank.t SET v = 2 WHERE k = 5; END IF COMMIT TRANSACTION";
    let options = RequestOptions::default();
    let prepared = connection.prepare(text).await.expect("prepared");
    let answers =
        [connection.query(text, &[None], &options).await, connection.execute(&prepared, &[None], &options).await];
    for answer in answers {
        let Err(client::Error::Server(error)) = answer else { panic!("{answer:?}") };
        assert!(error.code == ErrorCode::Invalid && error.message.contains("IS NULL"), "{error:?}");
    }
}

/// Returns the number of completed transactions that this node coordinated.
async fn begun(connection: &Connection) -> i64 {
    let text = "SELECT value FROM accord.metrics WHERE name = 'accordd_transactions_total'";
    rows(connection, text).await.iter().map(|row| row.bigint(0).expect("a bigint").unwrap_or(0)).sum()
}

/// A false condition prevents the write at any consistency level, with or without a serial consistency.
#[tokio::test]
async fn condition_applies_regardless_of_request_options() {
    let cluster = Cluster::new("condition").await;
    run(cluster.first(), Way::Query, "INSERT INTO bank.t (k, s) VALUES (1, 'orig')").await;
    let plain = "UPDATE bank.t SET s = 'x' WHERE k = 1 IF s = 'nope'";
    let transaction = "BEGIN TRANSACTION LET r = (SELECT * FROM bank.t WHERE k = 1); IF r.s = 'nope' THEN \
                       UPDATE bank.t SET s = 'x' WHERE k = 1; END IF COMMIT TRANSACTION";
    // The encoding of one row with [applied] = false and s = 'orig'.
    let not_applied = [&[0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 4][..], b"orig"].concat();
    let mut connection = Raw::open(&cluster.processes.contacts[0]);
    let mut runs = 0;
    for consistency in [1, 4, 5] {
        for (is_prepared, has_serial) in [(false, false), (false, true), (true, false), (true, true)] {
            let sent = Sent { is_prepared, consistency, has_serial };
            for text in [plain, transaction] {
                let answer = connection.run(text, sent);
                assert_eq!(answer.opcode, raw::RESULT, "{sent:?} {text}: {:?}", answer.error());
                assert!(text != plain || answer.body.ends_with(&not_applied), "{sent:?}: {:?}", answer.body);
                let s = rows(cluster.first(), "SELECT s FROM bank.t WHERE k = 1").await;
                assert_eq!(s.row(0).expect("a row").text(0).expect("text"), Some("orig"), "{sent:?} {text}");
                runs += 1;
            }
        }
    }
    assert_eq!(runs, 24);
    cluster.finish();
}

/// Without `strict`, incrementing a null or missing value creates no row. The rest of the transaction still applies.
#[tokio::test]
async fn increment_of_a_missing_value_writes_nothing() {
    let mut cluster = Cluster::new("increment").await;
    let connection = cluster.first();
    let mut rest = 100;
    run(connection, Way::Query, &insert(1, "100")).await;
    refused(connection, Way::Query, &in_transaction(&[set(1, "-= 5"), set(9, "+= 5")]), ErrorCode::Invalid).await;
    run(connection, Way::Query, "ALTER TABLE bank.accounts WITH strict = false").await;
    for (absent, way) in
        [(None, Way::Query), (None, Way::Execute), (Some(None), Way::Query), (Some(None), Way::Execute)]
    {
        if absent.is_some() {
            run(connection, way, &insert(9, "null")).await;
        }
        // Arithmetic on the stored value is valid only inside a transaction.
        refused(connection, way, &set(9, "+= 5"), ErrorCode::Invalid).await;
        warns(&run(connection, way, &in_transaction(&[set(9, "+= 5")])).await);
        assert_eq!(balance(connection, 9).await, absent, "{way:?}");
        let payment = [set(1, "-= 5"), set(9, "+= 5")];
        warns(&run(connection, way, &in_transaction(&payment)).await);
        rest -= 5;
        let guard = format!("LET b = (SELECT balance FROM bank.accounts {});", of(9));
        let guarded = format!("IF b.balance IS NOT NULL THEN {} END IF", payment.join(" "));
        let answer = run(connection, way, &in_transaction(&[guard, guarded])).await;
        assert!(answer.warnings.is_empty(), "{:?}", answer.warnings);
        cluster.balance_everywhere(9, absent).await;
        cluster.balance_everywhere(1, Some(Some(rest))).await;
    }
    cluster.kill_and_start(&[0, 1, 2]).await;
    cluster.balance_everywhere(9, Some(None)).await;
    cluster.balance_everywhere(1, Some(Some(rest))).await;
    warns(&run(cluster.first(), Way::Query, &in_transaction(&[set(9, "+= 5")])).await);
    cluster.finish();
}

/// Asserts that the response has a warning that names the table.
fn warns(answer: &Response) {
    assert!(answer.warnings.iter().any(|text| text.contains("bank.accounts")), "{:?}", answer.warnings);
}

/// Two writes to one row either have the same result on every node, or are rejected without effect.
#[tokio::test]
async fn two_writes_to_one_row_apply_consistently_or_are_rejected() {
    let mut cluster = Cluster::new("same-row").await;
    let connection = cluster.first();
    let delete = format!("DELETE FROM bank.accounts {};", of(4));
    let cases = [
        (vec![set(4, "-= 1"), set(4, "-= 2")], 97),
        (vec![set(4, "= 7"), set(4, "+= 1")], 8),
        (vec![delete, insert(4, "1") + ";"], 1),
        (vec![set(4, "-= 10"), set(4, "+= 10")], 100),
    ];
    let mut last = None;
    for (way, (statements, expected)) in WAYS.iter().flat_map(|way| cases.iter().map(move |case| (*way, case))) {
        run(connection, way, &insert(4, "100")).await;
        let expected = match send(connection, way, &in_transaction(statements)).await {
            Ok(_) => *expected,
            Err(client::Error::Server(error)) if error.code == ErrorCode::Invalid => 100,
            Err(error) => panic!("{statements:?}: {error}"),
        };
        cluster.balance_everywhere(4, Some(Some(expected))).await;
        last = Some(Some(expected));
    }
    cluster.kill_and_start(&[0, 1, 2]).await;
    cluster.balance_everywhere(4, last).await;
    cluster.finish();
}

/// The result columns depend only on the statement, not on which rows exist.
#[tokio::test]
async fn missing_row_does_not_change_the_result_columns() {
    let cluster = Cluster::new("result-columns").await;
    let connection = cluster.first();
    run(connection, Way::Query, &insert(1, "100")).await;
    let let_clause = |name: &str, id| format!("LET {name} = (SELECT balance FROM bank.accounts {});", of(id));
    let audit =
        in_transaction(&[let_clause("a1", 1), let_clause("a2", 99), "SELECT a1.balance, a2.balance;".to_owned()]);
    let one = format!("SELECT balance FROM bank.accounts {}", of(99));
    let options = RequestOptions::default();
    let (prepared_audit, prepared_one) =
        (connection.prepare(&audit).await.expect("prepared"), connection.prepare(&one).await.expect("prepared"));
    let columns = run(connection, Way::Query, &audit).await.rows().expect("rows").columns().to_vec();
    assert_eq!(columns.iter().map(|column| &*column.name).collect::<Vec<_>>(), ["a1.balance", "a2.balance"]);
    for nth in 0..3 {
        let there = (nth > 0).then_some(50 + nth);
        if let Some(balance) = there {
            run(connection, Way::Query, &insert(99, &balance.to_string())).await;
        }
        for answer in [
            run(connection, Way::Query, &audit).await,
            connection.execute(&prepared_audit, &[], &options).await.expect("executed"),
        ] {
            let rows = answer.rows().expect("rows");
            assert_eq!((rows.len(), rows.columns().to_vec()), (1, columns.clone()));
            let row = rows.row(0).expect("a row");
            assert_eq!([row.bigint(0).expect("a bigint"), row.bigint(1).expect("a bigint")], [Some(100), there]);
        }
        let answer = connection.execute(&prepared_one, &[], &options).await.expect("executed");
        let rows = answer.rows().expect("rows");
        assert_eq!((rows.len(), rows.columns().len()), (usize::from(there.is_some()), 1));
    }
    cluster.finish();
}

/// Flags and counters shared by the clients of the DROP TABLE test.
#[derive(Debug, Default)]
struct Counts {
    is_dropped: AtomicBool,
    is_over: AtomicBool,
    first_table: AtomicU64,
    second_only: AtomicU64,
    second_only_after: AtomicU64,
    refused_after: AtomicU64,
}

impl Counts {
    /// Waits until each counter exceeds 100.
    async fn wait_for_many(&self, each: &[&AtomicU64]) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !each.iter().all(|count| count.load(SeqCst) > 100) {
            assert!(Instant::now() < deadline, "{self:?}");
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Number of keys in each of the tables `two.t1` and `two.t2`.
const KEYS: u64 = 8;

/// Runs a client that alternates between updating both tables and updating only `t2`.
async fn client_of_two_tables(connection: Connection, way: Way, counts: Arc<Counts>, seed: u64) {
    for nth in seed.. {
        if counts.is_over.load(SeqCst) {
            return;
        }
        let update = |table: &str| format!("UPDATE two.{table} SET v += 1 WHERE k = {};", nth * 7 % KEYS);
        let is_dropped = counts.is_dropped.load(SeqCst);
        if nth % 2 == 0 {
            let answer = send(&connection, way, &in_transaction(&[update("t1"), update("t2")])).await;
            match answer {
                Ok(_) if is_dropped => panic!("a transaction on a table that is dropped was applied"),
                Ok(_) => drop(counts.first_table.fetch_add(1, SeqCst)),
                Err(client::Error::Server(error)) if error.code == ErrorCode::Invalid => {
                    assert!(error.message.contains("t1"), "{error:?}");
                    counts.refused_after.fetch_add(u64::from(is_dropped), SeqCst);
                    // Back off, so that fast rejections do not dominate the load.
                    sleep(Duration::from_millis(5)).await;
                }
                // The coordinator had not yet learned of the DROP. Unavailable guarantees that nothing was written.
                Err(client::Error::Server(error)) if error.code == ErrorCode::Unavailable => {}
                Err(error) => panic!("{error}"),
            }
        } else {
            run(&connection, way, &in_transaction(&[update("t2")])).await;
            counts.second_only.fetch_add(1, SeqCst);
            counts.second_only_after.fetch_add(u64::from(is_dropped), SeqCst);
        }
    }
}

/// Also checks that a node restarts from a journal that contains transactions on the dropped table.
#[tokio::test]
async fn drop_table_under_load_fails_only_transactions_on_that_table() {
    let mut cluster = Cluster::new("drop-table").await;
    make_two_tables(cluster.first()).await;
    let counts = Arc::new(Counts::default());
    let mut clients = tokio::task::JoinSet::new();
    for nth in 0..16_u64 {
        let connection = cluster.connections[nth as usize % 3].clone();
        let way = WAYS[nth as usize / 8];
        clients.spawn(client_of_two_tables(connection, way, Arc::clone(&counts), nth));
    }
    counts.wait_for_many(&[&counts.first_table]).await;
    run(cluster.first(), Way::Query, "DROP TABLE two.t1").await;
    counts.is_dropped.store(true, SeqCst);
    counts.wait_for_many(&[&counts.second_only_after, &counts.refused_after]).await;
    counts.is_over.store(true, SeqCst);
    while let Some(ended) = clients.join_next().await {
        ended.expect("a client task panicked");
    }
    let count = |of: &AtomicU64| of.load(SeqCst);
    println!("{} on both, {} on the second", count(&counts.first_table), count(&counts.second_only));
    println!("after the drop {} refused, {} applied", count(&counts.refused_after), count(&counts.second_only_after));
    nothing_stays_blocked(&cluster).await;
    let expected = count(&counts.first_table) + count(&counts.second_only);
    both_agree(&cluster, expected as i64).await;
    cluster.kill_and_start(&[1]).await;
    both_agree(&cluster, expected as i64).await;
    for key in 0..KEYS {
        let text = in_transaction(&[format!("UPDATE two.t2 SET v += 0 WHERE k = {key};")]);
        run(&cluster.connections[1], Way::Query, &text).await;
    }
    refused(&cluster.connections[1], Way::Query, "SELECT * FROM two.t1 WHERE k = 1", ErrorCode::Invalid).await;
    cluster.finish();
}

async fn make_two_tables(connection: &Connection) {
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
    run(connection, Way::Query, &format!("CREATE KEYSPACE two WITH replication = {replication}")).await;
    for table in ["t1", "t2"] {
        let create = format!("CREATE TABLE two.{table} (k int PRIMARY KEY, v bigint) WITH transactional_mode = 'full'");
        run(connection, Way::Query, &create).await;
        for key in 0..KEYS {
            run(connection, Way::Query, &format!("INSERT INTO two.{table} (k, v) VALUES ({key}, 0)")).await;
        }
    }
}

/// Waits until no node has a blocked transaction.
async fn nothing_stays_blocked(cluster: &Cluster) {
    for connection in &cluster.connections {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let blocked = rows(connection, "SELECT txn_id FROM accord.blocked_by").await.len();
            if blocked == 0 {
                break;
            }
            assert!(Instant::now() < deadline, "{blocked} stay blocked\n{}", cluster.processes.logs());
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Asserts that every node sees all acknowledged increments of `t2`.
async fn both_agree(cluster: &Cluster, expected: i64) {
    for (index, connection) in cluster.connections.iter().enumerate() {
        let mut sum = 0;
        for key in 0..KEYS {
            sum +=
                bigint(connection, &format!("SELECT v FROM two.t2 WHERE k = {key}")).await.flatten().expect("a value");
        }
        assert_eq!(sum, expected, "node {}", index + 1);
    }
}

/// The error must give a line and column, and the connection must stay usable.
#[tokio::test]
async fn invalid_statements_are_rejected_with_their_position() {
    let cluster = Cluster::new("invalid-statements").await;
    run(cluster.first(), Way::Query, &insert(1, "100")).await;
    let mut connection = Raw::open(&cluster.processes.contacts[0]);
    let read = format!("SELECT balance FROM bank.accounts {}", of(1));
    for text in invalid_statements() {
        let shown = String::from_utf8_lossy(&text[..text.len().min(120)]).into_owned();
        for answer in [connection.query(&text), connection.ask(raw::PREPARE, &long(&text))] {
            let (code, message) = answer.error().unwrap_or_else(|| panic!("{shown}: {answer:?}"));
            let is_text = std::str::from_utf8(&text).is_ok();
            let codes: &[i32] =
                if is_text { &[raw::SYNTAX, raw::INVALID] } else { &[raw::SYNTAX, raw::INVALID, raw::PROTOCOL] };
            assert!(codes.contains(&code), "{shown}: {code:#06x} {message}");
            let has_place = message.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            let has_place = has_place.is_some_and(|(place, _)| place.split_once(':').is_some());
            assert!(has_place || !is_text, "{shown}: no line and column in {message}");
            assert!(message.len() < 1_100, "{shown}: {} bytes", message.len());
            if code == raw::PROTOCOL {
                connection = Raw::open(&cluster.processes.contacts[0]);
            }
            let answer = connection.query(read.as_bytes());
            assert!(
                answer.opcode == raw::RESULT && answer.body.ends_with(&100_i64.to_be_bytes()),
                "{shown}: {answer:?}"
            );
        }
    }
    cluster.finish();
}

fn long(text: &[u8]) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes()[..], text].concat()
}

fn invalid_statements() -> Vec<Vec<u8>> {
    let let_clause = "BEGIN TRANSACTION LET r = (SELECT * FROM bank.t WHERE k = 5);";
    let update = "UPDATE bank.t SET v = 2 WHERE k = 5;";
    let texts = [
        "SELECT * FROM bank.t WHERE k = 1 OR k = 2".to_owned(),
        format!("{let_clause} IF r.v = 1 OR THEN {update} END IF COMMIT TRANSACTION"),
        format!("{let_clause} IF r.v IN (1, 2 THEN {update} END IF COMMIT TRANSACTION"),
        format!("{let_clause} IF r.v IS NULL THEN IF r.v IS NULL THEN {update} END IF COMMIT TRANSACTION"),
        format!("{let_clause} IF r.v IS NULL THEN {update} COMMIT TRANSACTION"),
        format!("{let_clause} IF r.v IS NULL {update} END IF COMMIT TRANSACTION"),
        format!("{let_clause} IF THEN {update} END IF COMMIT TRANSACTION"),
        format!("{let_clause} {update} END IF COMMIT TRANSACTION"),
        format!("{let_clause} {update}"),
        format!("BEGIN TRANSACTION {update} COMMIT"),
        "BEGIN TRANSACTION COMMIT TRANSACTION".to_owned(),
        format!("{let_clause} LET r = (SELECT * FROM bank.t WHERE k = 6); SELECT r.v; COMMIT TRANSACTION"),
        format!("BEGIN TRANSACTION {update} LET r = (SELECT * FROM bank.t WHERE k = 5); COMMIT TRANSACTION"),
        "BEGIN TRANSACTION SELECT x.v; COMMIT TRANSACTION".to_owned(),
        format!("{let_clause} SELECT r.nothing; COMMIT TRANSACTION"),
        format!("SELECT {}1{} FROM bank.t", "(".repeat(10_000), ")".repeat(10_000)),
        format!("INSERT INTO bank.t (k, v) VALUES (1, {}1{})", "(".repeat(10_000), ")".repeat(10_000)),
        format!("SELECT * FROM bank.t WHERE s = '{}", "x".repeat(5 << 20)),
        format!("SELECT {} FROM bank.t", "y".repeat(5 << 20)),
        "SELECT * FROM bank.t WHERE k\0 = 1".to_owned(),
        "\0".to_owned(),
        "SELECT * FROM bank.t WHERE s = 'unclosed".to_owned(),
        "SELECT \"unclosed FROM bank.t".to_owned(),
        "/* unclosed".to_owned(),
        String::new(),
        ";".to_owned(),
        "🦀".to_owned(),
        "UPDATE bank.t SET v".to_owned(),
        "INSERT INTO bank.t (k) VALUES (1, 2)".to_owned(),
        "SELECT * FROM nowhere.t".to_owned(),
        "SELECT * FROM bank.nothing".to_owned(),
    ];
    let not_text = [&b"SELECT * FROM bank.t WHERE s = '\xff\xfe'"[..], b"\xc0\x80"].map(<[u8]>::to_vec);
    texts.into_iter().map(String::into_bytes).chain(not_text).collect()
}

/// `writetime()` returns the client's timestamp, but a write without one wins. Transactions reject USING TIMESTAMP.
#[tokio::test]
async fn future_client_timestamp_does_not_hide_later_writes() {
    let mut cluster = Cluster::new("future-timestamp").await;
    const FUTURE: i64 = 9_999_999_999_999_999;
    let stamped = format!("UPDATE bank.accounts USING TIMESTAMP {FUTURE} SET balance = 1 {};", of(4));
    let written = format!("SELECT writetime(balance) FROM bank.accounts {}", of(4));
    for way in WAYS {
        run(cluster.first(), way, &stamped).await;
        cluster.balance_everywhere(4, Some(Some(1))).await;
        assert_eq!(bigint(cluster.first(), &written).await, Some(Some(FUTURE)));
        run(cluster.first(), way, &in_transaction(&[set(4, "= 2")])).await;
        cluster.balance_everywhere(4, Some(Some(2))).await;
        refused(cluster.first(), way, &in_transaction(std::slice::from_ref(&stamped)), ErrorCode::Invalid).await;
        cluster.balance_everywhere(4, Some(Some(2))).await;
        // Repeat with a plain UPDATE as the later write.
        run(cluster.first(), way, &stamped).await;
        run(&cluster.connections[1], way, &set(4, "= 2")).await;
        cluster.balance_everywhere(4, Some(Some(2))).await;
        cluster.kill_and_start(&[0]).await;
        cluster.balance_everywhere(4, Some(Some(2))).await;
    }
    run(cluster.first(), Way::Query, &stamped).await;
    cluster.kill_and_start(&[0, 1, 2]).await;
    cluster.balance_everywhere(4, Some(Some(1))).await;
    run(cluster.first(), Way::Query, &set(4, "= 2")).await;
    cluster.kill_and_start(&[0, 1, 2]).await;
    cluster.balance_everywhere(4, Some(Some(2))).await;
    assert_ne!(bigint(cluster.first(), &written).await, Some(Some(FUTURE)));
    cluster.finish();
}

/// A node that was down during a TRUNCATE must not acknowledge writes to the old incarnation of the table.
#[tokio::test]
async fn a_node_that_missed_a_truncate_loses_nothing_that_it_acknowledges() {
    let mut processes = Processes::prepare("missed");
    processes.start_all().await;
    processes.wait_healthy().await;
    let first = processes.connect(0).await;
    make_two_tables(&first).await;
    run(&first, Way::Query, &format!("INSERT INTO two.t1 (k, v) VALUES ({KEYS}, 7)")).await;
    processes.kill(2);
    run(&first, Way::Query, "TRUNCATE two.t1").await;
    processes.start(2);
    processes.wait_serving(2).await;
    let third = processes.connect(2).await;
    let before = third.query(&format!("SELECT v FROM two.t1 WHERE k = {KEYS}"), &[], &RequestOptions::default()).await;
    if let Ok(answer) = before {
        assert_eq!(answer.rows().map(Rows::len), Some(0), "a truncated row is still visible\n{}", processes.logs());
    }
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for key in 0..KEYS {
        let text = format!("INSERT INTO two.t1 (k, v) VALUES ({key}, 7)");
        while let Err(error) = third.query(&text, &[], &RequestOptions::default()).await {
            assert!(Instant::now() < deadline, "the restarted node still rejects writes: {error}");
            sleep(Duration::from_millis(20)).await;
        }
    }
    for key in 0..KEYS {
        let found = rows(&first, &format!("SELECT v FROM two.t1 WHERE k = {key} AND v = 7 ALLOW FILTERING")).await;
        assert_eq!(found.len(), 1, "key {key} was acknowledged\n{}", processes.logs());
    }
    processes.terminate();
}
