//! 5.3: power cuts, of one node or of all at once.

use crate::cluster::processes::Processes;
use crate::power::{Disk, Taken};
use crate::scene::{NODES, Scene};
use crate::setting;
use accordd::config::{Config, Sync};
use std::time::Duration;
use tokio::time::sleep;

impl Scene {
    /// Cuts the power of some nodes at once and starts them again. Of each file, one of these shares of what was not synced survives.
    async fn cut_power(&mut self, disks: &[Disk], nodes: &[usize], survival: &[u32]) -> Taken {
        self.kill(nodes);
        let mut taken = Taken::default();
        for node in nodes {
            let lost = disks[*node].cut(survival, &mut self.rng);
            taken = Taken { sectors: taken.sectors + lost.sectors, names: taken.names + lost.names };
        }
        self.start_again(nodes).await;
        taken
    }
}

fn watch(disks: &mut Vec<Disk>) -> impl FnOnce(&mut Processes) {
    |processes| disks.extend((0..NODES).map(|node| Disk::watch(processes, node)))
}

#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn power_cuts_lose_no_acknowledged_write() {
    let cuts = setting("TORTURE_CUTS", 6);
    // rows and their marker are written often, so that cuts meet them too
    let often = |config: &mut Config| config.rows.checkpoint_period = Duration::from_millis(500);
    let mut disks = Vec::new();
    let mut scene = Scene::open("power", often, watch(&mut disks)).await;
    let (mut count, mut sectors, mut names) = (0, 0, 0);
    // a few may have nothing to take
    while count < cuts || (sectors == 0 && count < 5 * cuts) {
        let pause = scene.draw(500, 2500);
        sleep(pause).await;
        let dark = if scene.rng.below(4) == 0 { (0..NODES).collect() } else { vec![scene.rng.index(NODES)] };
        let taken = scene.cut_power(&disks, &dark, &[0, 50, 100]).await;
        (count, sectors, names) = (count + dark.len(), sectors + taken.sectors, names + taken.names);
    }
    println!("power: {count} power cuts took {sectors} sectors and {names} names of files");
    assert!(sectors > 0, "the cuts took nothing, so they showed nothing");
    scene.close().await.assert_faultless();
}

/// The cuts are real: nodes that answer before they sync lose all that they answered since their start.
#[tokio::test]
#[ignore = "needs Linux with glibc and a C compiler"]
async fn power_cuts_do_harm_nodes_that_answer_before_they_sync() {
    let mut disks = Vec::new();
    let mut scene = Scene::open("lazy", |_| {}, watch(&mut disks)).await;
    scene.wait_applied(100).await;
    scene.processes.terminate();
    for node in 0..NODES {
        scene.processes.configure(node, |config| {
            config.journal.sync = Sync::Periodic;
            config.journal.sync_interval = Duration::from_secs(3600);
        });
    }
    scene.start_again(&[0, 1, 2]).await;
    scene.wait_applied(100).await;
    scene.cut_power(&disks, &[0, 1, 2], &[0]).await;
    assert!(scene.close().await.lost > 0, "nothing was lost");
}
