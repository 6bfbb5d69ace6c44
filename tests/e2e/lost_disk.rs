//! Rebuilds with a wrong clock, with fewer than three replicas, and after a refused start.

use crate::e2e::cluster::processes::{PROGRAM, Processes};
use crate::e2e::cluster::shifted_clock::ShiftedClock;
use client::{Connection, RequestOptions, Response};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use tokio::task::JoinSet;

async fn run(connection: &Connection, text: &str) -> Response {
    let answer = connection.query(text, &[], &RequestOptions::default()).await;
    answer.unwrap_or_else(|error| panic!("{text}: {error}"))
}

async fn create(connection: &Connection, keyspace: &str, factor: u8) {
    let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}");
    run(connection, &format!("CREATE KEYSPACE {keyspace} WITH replication = {replication}")).await;
    run(connection, &format!("CREATE TABLE {keyspace}.t (id int PRIMARY KEY, v int) WITH transactional_mode = 'full'"))
        .await;
}

fn insert(keyspace: &str, id: u32) -> String {
    format!("INSERT INTO {keyspace}.t (id, v) VALUES ({id}, 0)")
}

async fn value(connection: &Connection, keyspace: &str, id: u32) -> Option<i32> {
    let found = run(connection, &format!("SELECT v FROM {keyspace}.t WHERE id = {id}")).await;
    found.rows()?.row(0)?.int(0).expect("an int")
}

/// Whether the condition held.
async fn set_once(connection: &Connection, id: u32) -> bool {
    let answer = run(connection, &format!("UPDATE k.t SET v = 1 WHERE id = {id} IF v = 0")).await;
    answer.rows().and_then(|rows| rows.row(0)).expect("a row").boolean(0).expect("[applied]") == Some(true)
}

fn lose_disk(processes: &mut Processes, index: usize) {
    processes.kill(index);
    fs::remove_dir_all(processes.data_dir(index)).expect("the removal succeeds");
}

/// A running `accordd rebuild`. Dropping it kills the process.
struct Rebuild {
    child: Mutex<Child>,
    log: PathBuf,
}

impl Rebuild {
    fn start(processes: &Processes, index: usize, environment: Vec<(String, String)>) -> Self {
        let log = processes.dir.path().join("rebuild.log");
        let file = File::create(&log).expect("a log file");
        let mut command = Command::new(PROGRAM);
        command.args(["rebuild", "--node", &(index + 1).to_string(), "--config"]).arg(&processes.file);
        command.envs(environment).stdout(file.try_clone().expect("a second handle")).stderr(file);
        Self { child: Mutex::new(command.spawn().expect("starts")), log }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.log).expect("the log exists")
    }

    fn exit_code(&self) -> Option<i32> {
        let ended = self.child.lock().expect("not poisoned").try_wait().expect("a child of this process");
        ended.map(|status| status.code().unwrap_or(-1))
    }

    /// Waits until the rebuild, which must not end meanwhile, has logged `words`.
    async fn says(&self, processes: &Processes, words: &str) {
        processes.wait_until(|| self.exit_code().is_some() || self.output().contains(words)).await;
        assert_eq!(self.exit_code(), None, "{}", self.output());
    }

    /// Waits for the exit `code`, and returns the output.
    async fn ends_with(self, processes: &Processes, code: i32) -> String {
        processes.wait_until(|| self.exit_code().is_some()).await;
        assert_eq!(self.exit_code(), Some(code), "{}", self.output());
        self.output()
    }
}

impl Drop for Rebuild {
    fn drop(&mut self) {
        if let Ok(child) = self.child.get_mut() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// Restarts nodes 1 and 3. If `is_apart`, each dials the other at an address of this cluster on which nothing listens.
fn restart_1_and_3(processes: &mut Processes, is_apart: bool) {
    let nodes = settings::Config::read(&processes.file).expect("a configuration").cluster.nodes;
    // Node 2 opens its client and metrics ports only when it serves.
    let unused = processes.metrics(1);
    for (index, other) in [(0, 2), (2, 0)] {
        let address = if is_apart { unused.into() } else { nodes[other].peer_addr.clone() };
        processes.kill(index);
        processes.configure(index, |config| config.cluster.nodes[other].peer_addr = address);
    }
    for index in [0, 2] {
        processes.start(index);
    }
}

#[tokio::test]
#[ignore = "needs Linux and a C compiler"]
async fn a_rebuild_with_a_slow_clock_waits_until_the_replicas_agree() {
    let mut processes = Processes::prepare("rebuild-slow-clock");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    create(&connection, "k", 3).await;
    for id in 0..20 {
        run(&connection, &insert("k", id)).await;
    }
    processes.kill(2);
    for id in 0..20 {
        assert!(set_once(&connection, id).await);
    }
    lose_disk(&mut processes, 1);
    let clock = ShiftedClock::of(&mut processes, 1);
    clock.set(-60.0);
    let rebuild = Rebuild::start(&processes, 1, clock.environment());
    rebuild.says(&processes, "waiting for node 3 to answer").await;
    restart_1_and_3(&mut processes, true);
    rebuild.says(&processes, "must be able to reach each other").await;

    restart_1_and_3(&mut processes, false);
    rebuild.ends_with(&processes, 0).await;
    clock.set(0.0);
    processes.start(1);
    processes.wait_healthy().await;
    processes.kill(0);
    let connection = processes.connect(2).await;
    for id in 0..20 {
        assert_eq!(value(&connection, "k", id).await, Some(1));
        assert!(!set_once(&connection, id).await, "the condition of key {id} held twice");
    }
}

/// The fast clock must leave neither a reservation that delays the start, nor a journal id that outranks the next one.
#[tokio::test]
#[ignore = "needs Linux and a C compiler"]
async fn a_node_is_rebuilt_with_a_clock_a_day_ahead_and_then_with_one_a_day_behind() {
    let mut processes = Processes::prepare("rebuild-any-clock");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    create(&connection, "k", 3).await;
    run(&connection, &insert("k", 1)).await;
    let clock = ShiftedClock::of(&mut processes, 2);
    for seconds in [86_400.0, -86_400.0] {
        lose_disk(&mut processes, 2);
        clock.set(seconds);
        Rebuild::start(&processes, 2, clock.environment()).ends_with(&processes, 0).await;
        clock.set(0.0);
        processes.start(2);
        processes.wait_healthy().await;
    }
    processes.kill(0);
    assert!(set_once(&processes.connect(2).await, 1).await);
}

#[tokio::test]
async fn a_keyspace_with_two_replicas_survives_a_disk_that_is_lost_under_load() {
    const WRITERS: u32 = 12;
    let mut processes = Processes::prepare("rebuild-factor-2");
    processes.start_all().await;
    create(&processes.connect(0).await, "k", 2).await;
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let connection = processes.connect(writer as usize % 3).await;
        let acknowledged = Arc::clone(&acknowledged);
        writers.spawn(async move {
            for id in (writer..).step_by(WRITERS as usize) {
                match connection.query(&insert("k", id), &[], &RequestOptions::default()).await {
                    Ok(_) => acknowledged.lock().expect("not poisoned").push(id),
                    Err(_) if connection.is_live() => {}
                    Err(_) => return,
                }
            }
        });
    }
    processes.wait_until(|| acknowledged.lock().expect("not poisoned").len() >= 300).await;
    let fourth = processes.prepare_joiner();
    let replace = |processes: &Processes| processes.node_command(fourth, &["replace", "3", "4", "--no-wait"]);
    lose_disk(&mut processes, 2);
    processes.wait_until(|| processes.listing().is_some_and(|listing| !listing.nodes[2].up)).await;
    let refusal = replace(&processes).unwrap_err();
    assert!(refusal.contains("run `accordd rebuild --node 3`"), "{refusal}");
    let output = Rebuild::start(&processes, 2, Vec::new()).ends_with(&processes, 0).await;
    assert!(output.contains("rebuilt node 3"), "{output}");
    writers.shutdown().await;

    processes.start(2);
    processes.wait_healthy().await;
    let connection = processes.connect(2).await;
    let acknowledged = acknowledged.lock().expect("not poisoned").clone();
    for id in acknowledged {
        assert_eq!(value(&connection, "k", id).await, Some(0), "key {id}");
    }
    for id in 1_000_000..1_000_020 {
        run(&connection, &insert("k", id)).await;
    }
    replace(&processes).unwrap();
}

#[tokio::test]
async fn a_rebuild_names_the_keyspace_whose_rows_it_cannot_restore() {
    let mut processes = Processes::prepare("rebuild-factor-1");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    for (keyspace, factor) in [("single", 1), ("triple", 3)] {
        create(&connection, keyspace, factor).await;
        for id in 0..30 {
            run(&connection, &insert(keyspace, id)).await;
        }
    }
    lose_disk(&mut processes, 2);
    let rebuild = Rebuild::start(&processes, 2, Vec::new());
    // Without node 2 the rebuild cannot end, so the warning precedes its result.
    processes.signal(1, "STOP");
    rebuild.says(&processes, "cannot restore about 33 % of keyspace single,").await;
    processes.signal(1, "CONT");
    let output = rebuild.ends_with(&processes, 3).await;
    assert!(output.contains("ROWS ARE LOST") && !output.contains("rebuilt node"), "{output}");
    assert!(!output.contains("triple"), "{output}");

    processes.start(2);
    processes.wait_healthy().await;
    let connection = processes.connect(2).await;
    let mut kept = 0;
    for id in 0..30 {
        assert_eq!(value(&connection, "triple", id).await, Some(0));
        kept += u32::from(value(&connection, "single", id).await.is_some());
        run(&connection, &insert("single", id)).await;
    }
    assert!((1..30).contains(&kept), "{kept} rows are left");
}

#[tokio::test]
async fn a_refused_start_on_an_empty_directory_does_not_stop_the_rebuild() {
    let mut processes = Processes::prepare("rebuild-after-start");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    create(&connection, "k", 3).await;
    run(&connection, &insert("k", 1)).await;
    lose_disk(&mut processes, 2);
    // A process supervisor starts the node again and again.
    for _ in 0..2 {
        let (_, said) = processes.start_refused(2).await;
        assert!(said.contains("run `accordd rebuild`") && !said.contains("move this directory"), "{said}");
    }
    Rebuild::start(&processes, 2, Vec::new()).ends_with(&processes, 0).await;
    let refused = Rebuild::start(&processes, 2, Vec::new()).ends_with(&processes, 1).await;
    assert!(refused.contains("this node still has data"), "{refused}");
    processes.start(2);
    processes.wait_healthy().await;
    processes.kill(0);
    assert_eq!(value(&processes.connect(2).await, "k", 1).await, Some(0));
}
