//! 5.4: what leaves a real node, and when: no promise before it is durable, and an orderly end that owes the disk nothing.

use crate::cluster::processes::Processes;
use crate::power::Disk;
use crate::scene::{NODES, Scene};
use crate::setting;
use client::{Connection, RequestOptions, Response};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long an answer that must not come is waited for. One that rests on no sync comes within milliseconds.
const SILENCE: Duration = Duration::from_secs(1);

pub(crate) async fn run(connection: &Connection, text: &str) -> Response {
    let answer = connection.query(text, &[], &RequestOptions::default()).await;
    answer.unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Two disks of three stand still: their nodes vote, and no vote may leave, so nothing can be decided.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn nothing_is_answered_before_a_quorum_is_durable() {
    let mut processes = Processes::prepare("barrier");
    processes.dir.keep_if_failed();
    let disks: Vec<Disk> = (0..NODES).map(|node| Disk::watch(&mut processes, node)).collect();
    processes.start_all().await;
    let connection = processes.connect(0).await;
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
    run(&connection, &format!("CREATE KEYSPACE k WITH replication = {replication}")).await;
    run(&connection, "CREATE TABLE k.t (id int PRIMARY KEY, v int) WITH transactional_mode = 'full'").await;
    run(&connection, "INSERT INTO k.t (id, v) VALUES (1, 1)").await;
    disks[1..].iter().for_each(Disk::hold);
    let options = RequestOptions::default();
    let insert = connection.query("INSERT INTO k.t (id, v) VALUES (1, 2)", &[], &options);
    tokio::pin!(insert);
    while !disks[1..].iter().all(Disk::is_held) {
        let early = timeout(Duration::from_millis(10), &mut insert).await;
        assert!(early.is_err(), "answered while the disks stood still");
    }
    assert!(timeout(SILENCE, &mut insert).await.is_err(), "answered though only one node can have synced it");
    disks[1..].iter().for_each(Disk::release);
    if insert.await.is_err() {
        // on a machine that stood still it has waited for too long
        run(&connection, "INSERT INTO k.t (id, v) VALUES (1, 2)").await;
    }
    let read = run(&connection, "SELECT v FROM k.t WHERE id = 1").await;
    let row = read.rows().and_then(|rows| rows.row(0)).expect("a row");
    assert_eq!(row.int(0).expect("an int"), Some(2));
    assert!(processes.terminate().iter().all(|ended| ended.code() == Some(0)), "{}", processes.logs());
}

/// C17: nodes are stopped and started one by one under load, and the power goes when they have ended.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn c17_nodes_that_stop_in_order_owe_nothing_to_the_disk() {
    let mut disks = Vec::new();
    let prepare = |processes: &mut Processes| disks.extend((0..NODES).map(|node| Disk::watch(processes, node)));
    let mut scene = Scene::open("rolling", |_| {}, prepare).await;
    for node in (0..NODES).cycle().take(NODES * setting("TORTURE_ROUNDS", 1)) {
        sleep(Duration::from_millis(500)).await;
        scene.processes.signal(node, "TERM");
        let ended = scene.processes.wait_ended(node).await;
        assert_eq!(ended.code(), Some(0), "node {}\n{}", node + 1, scene.processes.log(node));
        let taken = disks[node].cut(&[0, 50, 100], &mut scene.rng);
        println!("rolling: node {} ended; the power cut behind it took {taken:?}", node + 1);
        scene.start_again(&[node]).await;
        let log = scene.processes.log(node);
        assert!(!log.contains("set aside"), "{log}");
    }
    scene.close().await.assert_faultless();
}
