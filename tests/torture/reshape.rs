//! The cluster grows from three nodes to six, shrinks to four and replaces a dead node, while nodes are killed.

use crate::e2e::cluster::processes::Processes;
use crate::torture::bank::Bank;
use crate::torture::harness::{ROW_MEMORY_MIN, check_history};
use crate::torture::setting;
use crate::torture::statistics::lost;
use sim::checker::Rng;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use workload::list_append::{Load, Options};

/// Each step of a move waits for garbage collection, which each kill delays.
const MOVE_TIMEOUT: Duration = Duration::from_secs(600);

/// Kills and restarts the normal and the joining nodes, one at a time, until the nodes have these states.
async fn reach(processes: &mut Processes, rng: &mut Rng, states: &[&str]) {
    let (began, mut kills, mut kill_at) = (Instant::now(), 0, Instant::now());
    loop {
        let listing = processes.listing();
        let is_reached =
            |of: &&::cluster::Listing| of.phase == "stable" && of.nodes.iter().map(|node| &node.state).eq(states);
        if let Some(listing) = listing.as_ref().filter(is_reached) {
            let owns = Vec::from_iter(listing.nodes.iter().filter(|node| node.state == "normal").map(|node| node.owns));
            println!("reshape: {states:?} after {:.0?} and {kills} kills, with the shares {owns:.3?}", began.elapsed());
            return assert!(owns.iter().all(|share| (share * owns.len() as f64 / 3.0 - 1.0).abs() < 0.15));
        }
        assert!(began.elapsed() < MOVE_TIMEOUT, "{listing:?}\n{}", processes.dir.path().display());
        let node = rng.index(states.len());
        if Instant::now() >= kill_at && states[node] == "normal" {
            processes.kill(node);
            sleep(Duration::from_millis(rng.below(1000))).await;
            processes.start(node);
            processes.wait_serving(node).await;
            (kills, kill_at) = (kills + 1, Instant::now() + Duration::from_millis(2000 + rng.below(8000)));
        }
        sleep(Duration::from_millis(250)).await;
    }
}

mod exhaustive {
    #[tokio::test]
    #[ignore = "needs about three minutes"]
    async fn growing_shrinking_and_replacing_lose_no_acknowledged_write() {
        super::grow_shrink_and_replace().await;
    }
}

async fn grow_shrink_and_replace() {
    let seed = setting("TORTURE_SEED", 1);
    let mut processes = Processes::prepare_with("reshape", 3, |config| {
        (config.timeouts.client_deadline, config.rows.memory_max) = (config.timeouts.rpc_timeout, 16 * ROW_MEMORY_MIN);
        config.cluster.fence_after = Duration::from_secs(3);
    });
    processes.dir.keep_if_failed();
    processes.start_all().await;
    let (contacts, rng) = (processes.contacts.clone(), &mut Rng::from_seed(seed));
    let bank = Bank::open(contacts.clone(), seed).await;
    let (keyspace, pause) = ("torture".to_owned(), Duration::from_millis(20));
    // The final reads need every contact, and the third is removed.
    let load = Load::start(Options {
        contacts: contacts[..2].to_vec(),
        keyspace,
        clients: 12,
        lists: 12,
        appends_max: 40,
        pause,
        seed,
    });
    let load = load.await.expect("a load");

    for id in ["4", "5", "6"] {
        let node = processes.prepare_joiner();
        processes.node_command(node, &["add", id, "--no-wait"]).unwrap();
    }
    (3..6).for_each(|node| processes.start(node));
    reach(&mut processes, rng, &["normal"; 6]).await;

    processes.node_command(0, &["remove", "3", "4", "--no-wait"]).unwrap();
    reach(&mut processes, rng, &["normal", "normal", "left", "left", "normal", "normal"]).await;
    assert!(processes.wait_ended(2).await.success() && processes.wait_ended(3).await.success());
    assert!(processes.start_refused(2).await.1.contains("was removed from the cluster"));

    processes.kill(4);
    let node = processes.prepare_joiner();
    processes.start(node);
    processes.node_command(node, &["replace", "5", "7", "--no-wait"]).unwrap();
    reach(&mut processes, rng, &["normal", "normal", "left", "left", "left", "normal", "normal"]).await;

    let (bank, history) = (bank.close().await, load.finish().await.expect("a history"));
    let (report, is_serializable) = check_history(&processes, &history);
    let (lost, appends) = lost(&history);
    println!("reshape: {report}{appends} acknowledged appends, {lost} lost; bank: {bank:?}");
    assert!(is_serializable && lost == 0 && appends > 0 && bank.is_ok_and(|count| count > 0));
    assert_eq!(processes.failed_check(), None);
    assert!(!processes.logs().contains("ERROR"));
}
