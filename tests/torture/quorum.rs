//! Kills and power cuts under writes to a table with `transactional_mode = 'off'`.
//!
//! Hints and scheduled repair are off, and nothing is read before the end, so no second copy can mask a lost write.

use crate::e2e::cluster::processes::Processes;
use crate::torture::harness::{NODES, ROW_MEMORY_MIN, stop_in_order};
use crate::torture::power::Disk;
use crate::torture::setting;
use client::{Binds, ConnectOptions, Connection, Consistency, Page, RequestOptions};
use settings::{Config, Sync};
use sim::checker::Rng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

const WRITERS: usize = 9;
pub(crate) const ROWS_PER_PARTITION: i64 = 50;

const KEYSPACE: &str =
    "CREATE KEYSPACE torture WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}";
pub(crate) const TABLE: &str = "CREATE TABLE IF NOT EXISTS torture.t (writer int, p bigint, n bigint, v text, \
                                PRIMARY KEY ((writer, p), n)) WITH transactional_mode = 'off'";

/// For each row, whether its last statement was an INSERT, if that statement was acknowledged.
pub(crate) type Ledger = BTreeMap<i64, bool>;

#[derive(Default)]
struct Shared {
    acknowledged: AtomicU64,
    is_over: AtomicBool,
}

struct Run {
    processes: Processes,
    disks: Vec<Disk>,
    rng: Rng,
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<Ledger>>,
}

fn at(consistency: Consistency) -> RequestOptions {
    RequestOptions { consistency, ..RequestOptions::default() }
}

pub(crate) fn value_of(n: i64) -> String {
    format!("{n:0200}")
}

/// A statement that inserts or deletes row `n` of a writer.
pub(crate) struct Write {
    pub(crate) n: i64,
    pub(crate) is_insert: bool,
    pub(crate) text: String,
}

impl Write {
    /// Every fifth step deletes an earlier row. The timestamps are fixed, so no clock orders the statements.
    pub(crate) fn at(writer: usize, step: i64) -> Self {
        let is_insert = step % 5 != 0;
        let n = if is_insert { step } else { step / 5 };
        let p = n / ROWS_PER_PARTITION;
        let text = if is_insert {
            let v = value_of(n);
            format!("INSERT INTO torture.t (writer, p, n, v) VALUES ({writer}, {p}, {n}, '{v}') USING TIMESTAMP 1")
        } else {
            format!("DELETE FROM torture.t USING TIMESTAMP 2 WHERE writer = {writer} AND p = {p} AND n = {n}")
        };
        Self { n, is_insert, text }
    }
}

/// Writes at QUORUM through one node.
async fn write(contact: String, writer: usize, shared: Arc<Shared>) -> Ledger {
    let (mut ledger, mut step) = (Ledger::new(), 0);
    while !shared.is_over.load(Relaxed) {
        let connected = Connection::connect(&contact, &ConnectOptions::default()).await;
        while let Ok(connection) = &connected
            && !shared.is_over.load(Relaxed)
        {
            step += 1;
            let Write { n, is_insert, text } = Write::at(writer, step);
            ledger.remove(&n);
            if connection.query(&text, &[], &at(Consistency::Quorum)).await.is_err() {
                break;
            }
            ledger.insert(n, is_insert);
            shared.acknowledged.fetch_add(1, Relaxed);
            sleep(Duration::from_millis(1)).await;
        }
        sleep(Duration::from_millis(20)).await;
    }
    ledger
}

impl Run {
    async fn open(name: &str, cuts_power: bool, change: impl Fn(&mut Config)) -> Self {
        let seed = setting("TORTURE_SEED", 1);
        println!("{name}: TORTURE_SEED={seed}");
        let mut processes = Processes::prepare(name);
        processes.dir.keep_if_failed();
        for node in 0..NODES {
            processes.configure(node, |config| {
                (config.quorum.hint_window, config.quorum.repair_period) = (Duration::ZERO, Duration::ZERO);
                change(config);
            });
        }
        let disks = (0..NODES).filter(|_| cuts_power).map(|node| Disk::watch(&mut processes, node)).collect();
        processes.start_all().await;
        let connection = processes.connect(0).await;
        for text in [KEYSPACE, TABLE] {
            connection.query(text, &[], &RequestOptions::default()).await.expect("the schema is created");
        }
        let shared = Arc::<Shared>::default();
        let start =
            |writer: usize| tokio::spawn(write(processes.contacts[writer % NODES].clone(), writer, shared.clone()));
        let writers = (0..WRITERS).map(start).collect();
        Self { processes, disks, rng: Rng::from_seed(seed), shared, writers }
    }

    /// Waits for further acknowledgements, then kills `nodes` and restarts them. Returns the discarded sectors.
    async fn strike(&mut self, nodes: &[usize], survival: &[u32]) -> u64 {
        let enough = self.shared.acknowledged.load(Relaxed) + 100 + self.rng.below(900);
        self.processes.wait_until(|| self.shared.acknowledged.load(Relaxed) >= enough).await;
        self.processes.kill_together(nodes);
        let disks = nodes.iter().filter_map(|node| self.disks.get(*node));
        let sectors = disks.map(|disk| disk.cut(survival, &mut self.rng).sectors).sum();
        nodes.iter().for_each(|node| self.processes.start(*node));
        for node in nodes {
            self.processes.wait_serving(*node).await;
        }
        sectors
    }

    /// One, two or all nodes.
    fn draw_nodes(&mut self) -> Vec<usize> {
        let first = self.rng.index(NODES);
        (0..[1, 1, 2, NODES][self.rng.index(4)]).map(|next| (first + next) % NODES).collect()
    }

    /// Stops the writers. Returns the number of acknowledged statements that fewer than a quorum of replicas reflect.
    async fn count_lost(&mut self) -> usize {
        self.shared.is_over.store(true, Relaxed);
        let mut ledgers = Vec::new();
        for writer in self.writers.drain(..) {
            ledgers.push(writer.await.expect("no panic"));
        }
        let mut copies = BTreeMap::<(usize, i64), usize>::new();
        for node in 0..NODES {
            for (writer, n) in self.rows_of(node).await {
                *copies.entry((writer, n)).or_default() += 1;
            }
        }
        let rows =
            ledgers.iter().enumerate().flat_map(|(writer, of)| of.iter().map(move |(n, is)| ((writer, *n), *is)));
        let lost = rows.filter(|(row, is_present)| (copies.get(row).copied().unwrap_or(0) > NODES / 2) != *is_present);
        let lost = lost.count();
        println!("quorum: {} acknowledged statements, {lost} lost", self.shared.acknowledged.load(Relaxed));
        lost
    }

    /// The rows of one replica. The others are stopped, so that the scan neither reads nor repairs them.
    async fn rows_of(&mut self, node: usize) -> Vec<(usize, i64)> {
        self.processes.wait_healthy().await;
        let (connection, options) = (self.processes.connect(node).await, at(Consistency::One));
        let others = [(node + 1) % NODES, (node + 2) % NODES];
        self.processes.kill_together(&others);
        let (mut found, mut state) = (Vec::new(), None::<Vec<u8>>);
        loop {
            let page = Page { size: Some(5000), state: state.as_deref() };
            let text = "SELECT writer, n, v FROM torture.t";
            let response = connection.query_page(text, Binds::Values(&[]), &options, page).await;
            let response = response.expect("the scan succeeds");
            let rows = response.rows().expect("rows");
            for row in rows.iter() {
                let (writer, n) = (row.int(0).expect("an int"), row.bigint(1).expect("a bigint"));
                let (writer, n) = writer.zip(n).expect("a key");
                assert_eq!(row.text(2).expect("a text"), Some(&*value_of(n)));
                found.push((writer as usize, n));
            }
            state = rows.paging_state().map(Vec::from);
            if state.is_none() {
                break;
            }
        }
        others.into_iter().for_each(|other| self.processes.start(other));
        found
    }

    async fn assert_faultless(mut self) {
        assert_eq!(self.count_lost().await, 0, "acknowledged writes are lost");
        self.processes.wait_healthy().await;
        assert_eq!(stop_in_order(&mut self.processes), Vec::<String>::new());
    }
}

/// Makes faults hit checkpoints too.
fn checkpoint_often(config: &mut Config) {
    (config.quorum.memory_max, config.rows.checkpoint_period) = (4 * ROW_MEMORY_MIN, Duration::from_millis(500));
}

#[tokio::test]
async fn kills_lose_no_acknowledged_write() {
    let (mut run, mut count) = (Run::open("quorum-kills", false, checkpoint_often).await, 0);
    while count < setting("TORTURE_KILLS", 4) {
        let nodes = run.draw_nodes();
        run.strike(&nodes, &[]).await;
        count += nodes.len();
    }
    println!("quorum: {count} kills");
    run.assert_faultless().await;
}

#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn power_cuts_lose_no_acknowledged_write() {
    let cuts = setting("TORTURE_CUTS", 6);
    let (mut run, mut count, mut sectors) = (Run::open("quorum-power", true, checkpoint_often).await, 0, 0);
    // Some cuts find no unsynced data, so allow extra ones.
    while count < cuts || (sectors == 0 && count < 5 * cuts) {
        let nodes = run.draw_nodes();
        sectors += run.strike(&nodes, &[0, 50, 100]).await;
        count += nodes.len();
    }
    println!("quorum: {count} power cuts discarded {sectors} sectors");
    assert!(sectors > 0, "no power cut discarded any data, so the test proved nothing");
    run.assert_faultless().await;
}

/// Validates the check: replicas that acknowledge before syncing must lose writes.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn power_cuts_lose_writes_in_periodic_sync_mode() {
    let mut run = Run::open("quorum-lazy", true, |_| {}).await;
    run.processes.terminate();
    for node in 0..NODES {
        run.processes.configure(node, |config| {
            (config.journal.sync, config.journal.sync_interval) = (Sync::Periodic, Duration::from_secs(3600));
        });
    }
    run.processes.start_all().await;
    run.strike(&[0, 1, 2], &[0]).await;
    assert!(run.count_lost().await > 0, "nothing was lost");
}
