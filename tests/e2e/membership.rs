//! Which processes a cluster admits, and the version at which a new cluster starts.

use crate::e2e::cluster::TempDir;
use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use client::{ConnectOptions, Connection, RequestOptions, Response};
use node::LocalCluster;
use settings::Config;
use std::fs;
use std::path::Path;
use std::process::Command;

const LATEST: i64 = protocol::ClusterVersion::LATEST as i64;

async fn run(connection: &Connection, text: &str) -> Response {
    let options = RequestOptions { timeout: Some(WAIT_TIMEOUT), ..RequestOptions::default() };
    connection.query(text, &[], &options).await.unwrap_or_else(|error| panic!("{text}: {error}"))
}

async fn create_keyspace(connection: &Connection, factor: usize) {
    let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}");
    run(connection, &format!("CREATE KEYSPACE k WITH replication = {replication}")).await;
}

async fn cluster_with_table(name: &str) -> Processes {
    let mut processes = Processes::prepare(name);
    processes.start_all().await;
    let connection = processes.connect(0).await;
    create_keyspace(&connection, 3).await;
    run(&connection, "CREATE TABLE k.t (id int PRIMARY KEY) WITH transactional_mode = 'full'").await;
    processes
}

async fn has_row(connection: &Connection) -> bool {
    run(connection, "SELECT id FROM k.t WHERE id = 1").await.rows().unwrap().len() == 1
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
}

async fn cluster_version(connection: &Connection) -> Option<i64> {
    let answer = run(connection, "SELECT value FROM accord.metrics WHERE name = 'accordd_cluster_version'").await;
    answer.rows()?.row(0)?.bigint(0).unwrap()
}

#[tokio::test]
async fn a_new_cluster_serves_at_the_latest_version_and_keeps_it_after_a_restart() {
    for (members, started) in [(1, 1), (3, 3), (4, 3)] {
        let dir = TempDir::new("version");
        let mut cluster = LocalCluster::prepare(Config::default(), members, dir.path()).unwrap();
        for index in 0..started {
            cluster.start(index).await.unwrap();
        }
        cluster.wait_linked(WAIT_TIMEOUT).await.unwrap();
        let contact = cluster.contacts().swap_remove(started - 1);
        let connect = async || Connection::connect(&contact, &ConnectOptions::default()).await.unwrap();
        let connection = connect().await;
        create_keyspace(&connection, started).await;
        assert_eq!(cluster_version(&connection).await, Some(LATEST), "{started} of {members} nodes");

        (0..started).for_each(|index| cluster.take(index).unwrap().kill());
        cluster.start(started - 1).await.unwrap();
        assert_eq!(cluster_version(&connect().await).await, Some(LATEST), "restarted without peers");
    }
}

#[tokio::test]
async fn a_node_with_another_ring_is_refused_until_its_configuration_is_corrected() {
    let mut processes = Processes::prepare("placement");
    processes.configure(2, |config| config.cluster.nodes.swap(0, 1));
    (0..3).for_each(|index| processes.start(index));
    let difference = "node 1 has token -3074457345618258604 on node 1 but has token 3074457345618258601 on node 3";
    processes.wait_until(|| processes.log(2).contains(difference)).await;
    processes.wait_until(|| processes.log(0).contains("disagree on data placement")).await;
    assert!(!processes.status(&[]).status.success());

    processes.kill(2);
    processes.configure(2, |config| config.cluster.nodes.swap(0, 1));
    processes.start(2);
    processes.wait_healthy().await;
}

#[tokio::test]
async fn an_old_copy_that_lacks_only_a_vote_is_refused_even_after_the_peer_restarts() {
    let mut processes = cluster_with_table("old-copy").await;
    processes.kill(2);
    let data = processes.data_dir(1);
    let [old, latest] = ["old", "latest"].map(|name| processes.dir.path().join(name));
    processes.signal(1, "STOP");
    copy(&data, &old);
    processes.signal(1, "CONT");
    run(&processes.connect(0).await, "INSERT INTO k.t (id) VALUES (1)").await;
    processes.kill(1);
    fs::rename(&data, &latest).unwrap();
    fs::rename(&old, &data).unwrap();

    // Node 3 missed the write and admits the copy. Only node 1 can detect it.
    processes.start(2);
    for _ in 0..2 {
        let (code, log) = processes.start_refused(1).await;
        assert!(code == Some(70) && log.contains("refused by node 1") && log.contains("an older copy"), "{log}");
        processes.kill(0);
        processes.start(0);
        processes.wait_serving(0).await;
    }

    fs::remove_dir_all(&data).unwrap();
    fs::rename(&latest, &data).unwrap();
    processes.start(1);
    processes.wait_healthy().await;
    assert!(has_row(&processes.connect(1).await).await);
}

#[tokio::test]
async fn a_copy_of_a_running_node_is_refused_and_the_original_keeps_serving() {
    let mut processes = cluster_with_table("duplicate").await;
    let mut elsewhere = Processes::prepare("duplicate-copy");
    let data = elsewhere.dir.path().join("copy-2");
    processes.signal(1, "STOP");
    copy(&processes.data_dir(1), &data);
    processes.signal(1, "CONT");
    let [peer, client] = [0, 1].map(|index| elsewhere.contacts[index].parse().ok());
    elsewhere.configure(1, |config| {
        *config = Config::read(&processes.file).unwrap();
        (config.node.id, config.node.data_dir) = (Some(2), data);
        (config.peer_port.listen, config.client_port.listen) = (peer, client);
    });
    run(&processes.connect(1).await, "INSERT INTO k.t (id) VALUES (1)").await;
    let (code, log) = elsewhere.start_refused(1).await;
    assert!(code == Some(70) && log.contains("another process is already running as node 2"), "{log}");
    assert!(has_row(&processes.connect(1).await).await);
    assert!(!processes.log(1).contains("handshake refused"), "{}", processes.log(1));

    processes.kill(1);
    processes.start(1);
    processes.wait_healthy().await;
}

#[tokio::test]
async fn configuration_and_key_files_saved_as_utf_16_are_read() {
    let mut processes = Processes::prepare("utf-16");
    let keys = fs::read_dir(processes.dir.path().join("keys")).unwrap().map(|entry| entry.unwrap().path());
    for (path, line_end) in keys.chain([processes.file.clone()]).zip(["\r", "\r\n"].into_iter().cycle()) {
        let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', line_end));
        fs::write(path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    }
    processes.start_all().await;
    assert_eq!(cluster_version(&processes.connect(0).await).await, Some(LATEST));
}
