//! Every worker serves quorum and hardened tables, and a replica verifies Full-Sym writes before it merges them.

use crate::e2e::cluster::processes::Processes;
use crate::e2e::refill::command;
use client::{ClientKey, ConnectOptions, Connection, Consistency, Hardened, HardenedOptions, RequestOptions};
use client::{Session, SessionOptions};
use cql_txn::by_timestamp::{PartitionChange, RangeChange};
use protocol::{Key, NodeSet};
use quorum::hardened::Verifier;
use quorum::hardened::envelope::{Envelope, entry, envelopes};
use quorum::message::{Reply, Request, Status};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

fn keyspace(factor: usize) -> String {
    format!(
        "CREATE KEYSPACE IF NOT EXISTS k WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"
    )
}

/// The values of a node's series with this name; none while it does not answer.
fn series(processes: &Processes, index: usize, name: &str) -> Vec<u64> {
    let mut response = String::new();
    let _ = TcpStream::connect(processes.metrics(index)).and_then(|mut stream| {
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    let lines = response.lines().filter(|line| line.starts_with(name));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect()
}

/// Waits until each of a node's `workers` has served some requests as a replica. The first also serves listings.
async fn wait_served(processes: &Processes, index: usize, workers: usize) {
    let served = || series(processes, index, "accordd_quorum_served_total");
    processes.wait_until(|| served().iter().filter(|count| **count >= 3).count() == workers).await;
}

/// The number of rows that a statement returns.
async fn run(connection: &Connection, text: &str) -> usize {
    let options = RequestOptions { consistency: Consistency::All, ..RequestOptions::default() };
    let answer = connection.query(text, &[], &options).await.unwrap_or_else(|error| panic!("{text}: {error}"));
    answer.rows().map_or(0, client::Rows::len)
}

#[tokio::test]
async fn any_number_of_workers_serves_the_journal_and_the_checkpoints_of_a_quorum_table() {
    let mut processes = Processes::prepare_with("quorum-workers", 1, |_| {});
    for (round, workers) in (1..).zip([3, 8, 1, 5]) {
        processes.configure(0, |config| config.node.workers = Some(workers));
        processes.start_all().await;
        let node = processes.connect(0).await;
        run(&node, &keyspace(1)).await;
        let columns = "(id int, round int, PRIMARY KEY (id, round))";
        run(&node, &format!("CREATE TABLE IF NOT EXISTS k.t {columns} WITH transactional_mode = 'off'")).await;
        for id in 0..60 {
            let inserts = [id, id + 60].map(|id| format!("INSERT INTO k.t (id, round) VALUES ({id}, {round});"));
            run(&node, &format!("BEGIN BATCH {} APPLY BATCH", inserts.concat())).await;
        }
        wait_served(&processes, 0, workers.into()).await;
        let reads = || series(&processes, 0, "accordd_quorum_reads_total");
        let reads_before = reads();
        assert_eq!(run(&node, "SELECT * FROM k.t").await, 120 * round);
        assert_eq!(run(&node, "SELECT DISTINCT id FROM k.t LIMIT 70").await, 70);
        assert_eq!(reads(), reads_before, "the scans read ranges");
        assert_eq!(run(&node, "SELECT * FROM k.t WHERE id IN (1, 2, 3, 4, 5)").await, 5 * round);
        // A stop ends with a checkpoint, and a kill leaves the last writes in the journal.
        if round == 2 {
            assert!(processes.terminate().iter().all(std::process::ExitStatus::success), "{}", processes.logs());
        } else {
            processes.kill(0);
        }
    }
}

#[tokio::test]
async fn nodes_with_different_workers_deliver_hints_and_repair_each_other() {
    let mut processes = Processes::prepare_with("quorum-workers-repair", 3, |_| {});
    for (index, workers) in [8, 1, 3].into_iter().enumerate() {
        processes.configure(index, |config| config.node.workers = Some(workers));
    }
    processes.configure(1, |config| config.quorum.hint_window = Duration::ZERO);
    processes.start_all().await;
    let nodes = [processes.connect(0).await, processes.connect(1).await];
    run(&nodes[0], &keyspace(3)).await;
    run(&nodes[0], "CREATE TABLE k.t (id int PRIMARY KEY, v text) WITH transactional_mode = 'off'").await;
    processes.kill(2);
    // Half of the writes leave hints. All of them fill several pages.
    let options = RequestOptions { consistency: Consistency::Quorum, ..RequestOptions::default() };
    for id in 0..120 {
        let insert = format!("INSERT INTO k.t (id, v) VALUES ({id}, '{}')", "v".repeat(30_000));
        nodes[id % 2].query(&insert, &[], &options).await.unwrap();
    }
    processes.start(2);
    processes.wait_healthy().await;
    processes.wait_until(|| series(&processes, 0, "accordd_hints_delivered_total") == [60]).await;
    command(&processes, &["repair", "--config=cluster.toml"]);
    let repaired = [0, 1, 2].map(|index| series(&processes, index, "accordd_repaired_entries_total"));
    assert_eq!(repaired, [[0], [0], [60]]);
}

#[tokio::test]
async fn writes_to_all_workers_outgrow_the_journal() {
    let mut processes = Processes::prepare_with("quorum-workers-checkpoints", 1, |config| {
        config.node.workers = Some(4);
        config.rows.checkpoint_period = Duration::from_secs(3600);
        config.client_port.envelope_max = 1 << 20;
        config.limits.txn_max = 512 << 10;
        config.journal.segment_size = 13 << 20;
        config.journal.max_bytes = 6 * (13 << 20);
    });
    processes.start_all().await;
    let node = processes.connect(0).await;
    run(&node, &keyspace(1)).await;
    run(&node, "CREATE TABLE k.t (id int PRIMARY KEY, v text) WITH transactional_mode = 'off'").await;
    let insert = node.prepare("INSERT INTO k.t (id, v) VALUES (?, ?)").await.unwrap();
    let text = client::text(&"v".repeat(256 << 10));
    for id in 0..400 {
        // A replica refuses writes while its journal is nearly full.
        let deadline = std::time::Instant::now() + Duration::from_secs(120);
        while let Err(error) = node.execute(&insert, &[client::int(id), text.clone()], &RequestOptions::default()).await
        {
            assert!(std::time::Instant::now() < deadline, "{error}\n{}", processes.logs());
        }
    }
    processes.kill(0);
    processes.configure(0, |config| config.node.workers = Some(3));
    processes.start_all().await;
    assert_eq!(run(&processes.connect(0).await, "SELECT id FROM k.t").await, 400);
}

async fn session(processes: &Processes, key: &ClientKey) -> Session {
    let connect = ConnectOptions { request_timeout: Duration::from_secs(60), ..ConnectOptions::default() };
    let hardened = Hardened::connect(&processes.contacts, key.clone(), HardenedOptions::new(connect, None));
    let options = SessionOptions::new(processes.contacts.clone());
    Session::connect_with_key(options, None, hardened.await.unwrap()).await.unwrap()
}

/// Deletes a partition with valid MACs and a wrong signature, and waits until all four replicas have acknowledged that.
async fn forge_deletion(processes: &Processes, mut verifier: Verifier, id: i32) {
    let now = node::clock::Clock::start().now();
    let key = Key::new(4, verifier.policy().definitions().table("k", "t").unwrap().id, &id.to_be_bytes());
    let mut change = PartitionChange::default();
    change.ranges.push(RangeChange { start: Vec::new(), end: None, timestamp: now.wall.0.cast_signed() });
    let unsigned = verifier.prepare(&key, change).unwrap();
    let (name, signed) = verifier.sign(&[unsigned], 1).remove(0).remove(0);
    let deletion = envelopes(&signed).next().unwrap();
    let mut proof = deletion.proof.to_vec();
    *proof.last_mut().unwrap() ^= 1;
    let forged = entry([Envelope { proof: &proof, ..deletion }].into_iter()).unwrap();
    let mut operation = verifier.write(now, &key, vec![(name, forged)]).unwrap();
    let Some(Request::Write { write, .. }) = quorum::decode(&verifier.attempt(now, &mut operation).request) else {
        panic!("not a write")
    };
    let mut request = Vec::new();
    quorum::encode(&Request::Write { write, needed: 4, avoid: NodeSet::new() }, &mut request);
    let reply = quorum::decode(&processes.connect(0).await.relay(&request, None).await.unwrap());
    let Some(Reply::Responses(responses)) = reply else { panic!("{reply:?}") };
    assert_eq!(Vec::from_iter(responses.iter().map(|response| response.statement.status)), [Status::Ok; 4]);
}

#[tokio::test]
async fn a_deletion_with_valid_macs_and_a_wrong_signature_deletes_nothing_also_after_a_crash() {
    let mut processes = Processes::prepare_with("hardened-workers", 4, |config| {
        config.node.workers = Some(4);
        config.quorum.timeout = Duration::from_secs(5);
        config.rows.checkpoint_period = Duration::from_secs(3600);
    });
    processes.start_all().await;
    let table = "CREATE TABLE k.t (id int PRIMARY KEY) WITH hardened = true";
    command(&processes, &["hardened", "--config=cluster.toml", "ddl", &keyspace(4), table]);
    command(&processes, &["hardened", "--config=cluster.toml", "add-client", "app", "--out=app.key", "--write=k"]);
    let key = ClientKey::parse(&std::fs::read_to_string(processes.dir.path().join("app.key")).unwrap()).unwrap();
    let options = RequestOptions::default();
    let client = session(&processes, &key).await;
    for id in 0..40 {
        client.query(&format!("INSERT INTO k.t (id) VALUES ({id})"), &[], &options).await.unwrap();
    }
    for index in 0..4 {
        wait_served(&processes, index, 4).await;
        // A store's only checkpoint in this hour follows its creation, so the forgery stays in the journal.
        processes.wait_until(|| series(&processes, index, "accordd_quorum_file_bytes").first() > Some(&0)).await;
    }
    forge_deletion(&processes, Verifier::new(&key, client.hardened().unwrap().policy()).unwrap(), 7).await;
    let select = "SELECT id FROM k.t WHERE id IN (7, 8)";
    assert_eq!(client.query(select, &[], &options).await.unwrap().rows().unwrap().len(), 2);
    for index in 0..4 {
        processes.wait_until(|| series(&processes, index, "accordd_caught_lying{client") == [1]).await;
        assert!(series(&processes, index, "accordd_hardened_background_verifications_total")[0] > 0);
    }

    processes.kill_together(&[0, 1, 2, 3]);
    for (index, workers) in [1, 2, 7, 4].into_iter().enumerate() {
        processes.configure(index, |config| config.node.workers = Some(workers));
        processes.start(index);
    }
    // The evidence against the client keeps the cluster from counting as healthy.
    for index in 0..4 {
        processes.wait_serving(index).await;
    }
    let client = session(&processes, &key).await;
    assert_eq!(client.query(select, &[], &options).await.unwrap().rows().unwrap().len(), 2);
    assert!((0..4).all(|index| processes.log(index).contains("wrong signatures")), "{}", processes.logs());
}
