//! C3 and C4: nodes that stand still, and links that are silent, slow or cut, in one direction or both.

use crate::links::pairs;
use crate::scene::{NODES, Scene};
use crate::setting;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use workload::list_append::Outcome;

/// How long a node may need for an answer once all is well again.
const HEALED_MAX: Duration = Duration::from_secs(60);

/// What happens between nodes.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    /// A process stands still and does not know it afterwards.
    Pause { node: usize },
    /// Nobody hears a node, and it hears nobody.
    Isolate { node: usize },
    /// A node speaks to another and is not heard, but hears.
    OneWay { from: usize, to: usize },
    /// Every message takes its time.
    Slow { delay: Duration },
    /// Connections end, whatever is on them.
    Cut { from: usize, to: usize },
}

impl Scene {
    fn draw_trouble(&mut self) -> Trouble {
        let node = self.rng.index(NODES);
        let other = (node + 1 + self.rng.index(NODES - 1)) % NODES;
        match self.rng.below(5) {
            0 => Trouble::Pause { node },
            1 => Trouble::Isolate { node },
            2 => Trouble::OneWay { from: node, to: other },
            3 => Trouble::Slow { delay: self.draw(1, 50) },
            _ => Trouble::Cut { from: node, to: other },
        }
    }

    fn begin(&self, trouble: Trouble) {
        match trouble {
            Trouble::Pause { node } => self.processes.signal(node, "STOP"),
            Trouble::Isolate { node } => {
                let ways = pairs(NODES).filter(|(from, to)| [*from, *to].contains(&node));
                ways.for_each(|(from, to)| self.links.silence(from, to));
            }
            Trouble::OneWay { from, to } => self.links.silence(from, to),
            Trouble::Slow { delay } => pairs(NODES).for_each(|(from, to)| self.links.delay(from, to, delay)),
            Trouble::Cut { from, to } => self.links.cut(from, to),
        }
    }

    fn end(&self, trouble: Trouble) {
        if let Trouble::Pause { node } = trouble {
            self.processes.signal(node, "CONT");
        }
        self.links.heal();
    }

    /// Time until every node has applied a transaction.
    async fn wait_healed(&self) -> Duration {
        let began = Instant::now();
        for node in 0..NODES {
            while !matches!(self.load.run_one(node).await, Ok(Outcome::Applied)) {
                assert!(began.elapsed() < HEALED_MAX, "node {} applies nothing", node + 1);
                sleep(Duration::from_millis(20)).await;
            }
        }
        began.elapsed()
    }
}

#[tokio::test]
async fn pauses_and_partitions_keep_strict_serializability() {
    run_faults(setting("TORTURE_TROUBLES", 4)).await;
}

#[tokio::test]
#[ignore = "needs about two minutes"]
async fn many_pauses_and_partitions_keep_strict_serializability() {
    run_faults(setting("TORTURE_TROUBLES", 30)).await;
}

async fn run_faults(troubles: usize) {
    let longest = setting("TORTURE_TROUBLE_MS", 3000);
    let mut scene = Scene::open("partitions", |_| {}, |_| {}).await;
    let mut healed = Vec::new();
    for _ in 0..troubles {
        let trouble = scene.draw_trouble();
        let (before, during) = (scene.draw(100, 1000), scene.draw(100, longest));
        sleep(before).await;
        scene.begin(trouble);
        sleep(during).await;
        scene.end(trouble);
        let took = scene.wait_healed().await;
        println!("partitions: {trouble:?} for {during:?}, then all nodes applied after {took:?}");
        healed.push(took);
    }
    println!("partitions: {troubles} troubles, healed after at most {:?}", healed.iter().max());
    scene.close().await.assert_faultless();
}
