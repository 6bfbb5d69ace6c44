//! Clients of a quorum table that check each QUORUM read against their acknowledged writes.
//!
//! No row is written twice with the same value, so a later write cannot mask the loss of an earlier one.

use crate::torture::quorum::{Ledger, ROWS_PER_PARTITION, TABLE, Write, value_of};
use client::{ConnectOptions, Connection, Consistency, RequestOptions, Response};
use sim::checker::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

const CLIENTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(150);

/// How long a statement that must succeed is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Shared {
    contacts: Mutex<Vec<String>>,
    writes: AtomicU64,
    reads: AtomicU64,
    failures: AtomicU64,
    is_over: AtomicBool,
    /// The first wrong read.
    anomaly: OnceLock<String>,
}

/// The running clients.
pub(super) struct RowLoad {
    shared: Arc<Shared>,
    clients: JoinSet<Client>,
}

/// The only writer of its partitions.
struct Client {
    writer: usize,
    shared: Arc<Shared>,
    connections: BTreeMap<String, Connection>,
    ledger: Ledger,
}

impl RowLoad {
    /// Creates the table in the keyspace of the lists.
    pub(super) async fn start(contacts: &[String], seed: u64) -> Self {
        let shared = Arc::new(Shared { contacts: Mutex::new(contacts.to_vec()), ..Shared::default() });
        Client::new(0, &shared).insist(&contacts[0], TABLE).await;
        let mut seeds = Rng::from_seed(!seed);
        let mut clients = JoinSet::new();
        for writer in 0..CLIENTS {
            clients.spawn(Client::new(writer, &shared).run(Rng::from_seed(seeds.next_u64())));
        }
        Self { shared, clients }
    }

    pub(super) fn set_contacts(&self, contacts: &[String]) {
        *self.shared.contacts.lock().expect("not poisoned") = contacts.to_vec();
    }

    /// The writes that were acknowledged so far.
    pub(super) fn write_count(&self) -> u64 {
        self.shared.writes.load(Relaxed)
    }

    /// The reads so far that had an acknowledged write to show.
    pub(super) fn read_count(&self) -> u64 {
        self.shared.reads.load(Relaxed)
    }

    pub(super) fn anomaly(&self) -> Option<&String> {
        self.shared.anomaly.get()
    }

    /// Stops the clients and reads every partition through every node. Returns the run's figures or its first anomaly.
    pub(super) async fn finish(self) -> Result<String, String> {
        let shared = self.shared;
        shared.is_over.store(true, Relaxed);
        let clients = self.clients.join_all().await;
        let [writes, reads, failures] =
            [&shared.writes, &shared.reads, &shared.failures].map(|count| count.load(Relaxed));
        let mut rows = 0;
        for mut client in clients {
            rows += client.ledger.len();
            for contact in shared.contacts() {
                for partition in 0..=client.last_partition() {
                    let response = client.insist(&contact, &client.select(partition)).await;
                    client.check(&contact, partition, &response);
                }
            }
        }
        match shared.anomaly.get() {
            Some(anomaly) => Err(anomaly.clone()),
            None => Ok(format!("{writes} writes, {reads} reads, {failures} failures; {rows} rows checked at the end")),
        }
    }
}

impl Shared {
    fn contacts(&self) -> Vec<String> {
        self.contacts.lock().expect("not poisoned").clone()
    }
}

impl Client {
    fn new(writer: usize, shared: &Arc<Shared>) -> Self {
        Self { writer, shared: shared.clone(), connections: BTreeMap::new(), ledger: Ledger::new() }
    }

    /// Alternates between a write and a read, each through any node. Half of the reads are of the row just written.
    async fn run(mut self, mut rng: Rng) -> Self {
        let mut step = 0;
        while !self.shared.is_over.load(Relaxed) {
            let contacts = self.shared.contacts();
            let [writing, reading] = [(); 2].map(|()| &contacts[rng.index(contacts.len())]);
            step += 1;
            let Write { n, is_insert, text } = Write::at(self.writer, step);
            self.ledger.remove(&n);
            if self.send(writing, &text).await.is_ok() {
                self.ledger.insert(n, is_insert);
                self.shared.writes.fetch_add(1, Relaxed);
            }
            let any = rng.below(self.last_partition() as u64 + 1) as i64;
            let partition = if rng.percent(50) { n / ROWS_PER_PARTITION } else { any };
            if let Ok(response) = self.send(reading, &self.select(partition)).await {
                self.check(reading, partition, &response);
            }
            sleep(PAUSE).await;
        }
        self
    }

    fn last_partition(&self) -> i64 {
        self.ledger.last_key_value().map_or(0, |(n, _)| n / ROWS_PER_PARTITION)
    }

    fn select(&self, partition: i64) -> String {
        format!("SELECT n, v FROM torture.t WHERE writer = {} AND p = {partition}", self.writer)
    }

    fn check(&self, contact: &str, partition: i64, response: &Response) {
        let mut found = BTreeSet::new();
        let mut garbled = Vec::new();
        for row in response.rows().expect("rows").iter() {
            let n = row.bigint(0).expect("a bigint").expect("a key");
            found.insert(n);
            if n / ROWS_PER_PARTITION != partition || row.text(1).expect("a text") != Some(&*value_of(n)) {
                garbled.push(n);
            }
        }
        let known = self.ledger.range(partition * ROWS_PER_PARTITION..(partition + 1) * ROWS_PER_PARTITION);
        self.shared.reads.fetch_add(u64::from(known.clone().next().is_some()), Relaxed);
        let wrong = known.filter(|(n, is_present)| found.contains(n) != **is_present).map(|(n, _)| *n);
        let (undeleted, missing): (Vec<i64>, Vec<i64>) = wrong.partition(|n| found.contains(n));
        if !(missing.is_empty() && undeleted.is_empty() && garbled.is_empty()) {
            self.shared.anomaly.get_or_init(|| {
                format!(
                    "{contact}: {}: missing rows {missing:?}, deleted rows {undeleted:?}, garbled rows {garbled:?}",
                    self.select(partition)
                )
            });
        }
    }

    async fn insist(&mut self, contact: &str, text: &str) -> Response {
        let began = Instant::now();
        loop {
            match self.send(contact, text).await {
                Ok(response) => return response,
                Err(error) => assert!(began.elapsed() < RETRY_TIMEOUT, "{text}: {error}"),
            }
            sleep(PAUSE).await;
        }
    }

    async fn send(&mut self, contact: &str, text: &str) -> Result<Response, client::Error> {
        let options = RequestOptions { consistency: Consistency::Quorum, ..RequestOptions::default() };
        let answer = async { self.connect(contact).await?.query(text, &[], &options).await }.await;
        if answer.is_err() {
            self.shared.failures.fetch_add(1, Relaxed);
        }
        answer
    }

    async fn connect(&mut self, contact: &str) -> Result<Connection, client::Error> {
        self.connections.retain(|_, connection| connection.is_live());
        if let Some(connection) = self.connections.get(contact) {
            return Ok(connection.clone());
        }
        // A paused node must not hold a client for long. The nodes time a statement out after 2 s.
        let connect_timeout = Duration::from_secs(1);
        let request_timeout = Duration::from_secs(3);
        let options = ConnectOptions { connect_timeout, request_timeout, ..ConnectOptions::default() };
        let connection = Connection::connect(contact, &options).await?;
        self.connections.insert(contact.to_owned(), connection.clone());
        Ok(connection)
    }
}
