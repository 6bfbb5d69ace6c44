//! Paused nodes, and links that are stalled, slow or closed in one or both directions.

use crate::torture::harness::{Harness, NODES};
use crate::torture::links::pairs;
use crate::torture::setting;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use workload::list_append::Outcome;

/// Timeout for the nodes to commit a transaction after a fault is removed.
const HEALED_MAX: Duration = Duration::from_secs(60);

/// The number of variants of [`Fault`].
const KINDS: usize = 5;

/// A process or network fault.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The process is suspended with SIGSTOP.
    Pause { node: usize },
    /// All traffic to and from the node is held back.
    Isolate { node: usize },
    /// Traffic is held back in one direction only.
    OneWay { from: usize, to: usize },
    /// All traffic is delayed.
    Slow { delay: Duration },
    /// The connections are closed, and data in transit is lost.
    Cut { from: usize, to: usize },
}

impl Harness {
    /// The first faults of a run are one of each kind.
    fn draw_fault(&mut self, nth: usize) -> Fault {
        let kind = if nth < KINDS { nth } else { self.rng.index(KINDS) };
        let node = self.rng.index(NODES);
        let other = (node + 1 + self.rng.index(NODES - 1)) % NODES;
        match kind {
            0 => Fault::Pause { node },
            1 => Fault::Isolate { node },
            2 => Fault::OneWay { from: node, to: other },
            3 => Fault::Slow { delay: self.draw(1, 50) },
            _ => Fault::Cut { from: node, to: other },
        }
    }

    fn begin(&self, fault: Fault) {
        match fault {
            Fault::Pause { node } => self.processes.signal(node, "STOP"),
            Fault::Isolate { node } => {
                let directions = pairs(NODES).filter(|(from, to)| [*from, *to].contains(&node));
                directions.for_each(|(from, to)| self.links.silence(from, to));
            }
            Fault::OneWay { from, to } => self.links.silence(from, to),
            Fault::Slow { delay } => pairs(NODES).for_each(|(from, to)| self.links.delay(from, to, delay)),
            Fault::Cut { from, to } => self.links.cut(from, to),
        }
    }

    fn end(&self, fault: Fault) {
        if let Fault::Pause { node } = fault {
            self.processes.signal(node, "CONT");
        }
        self.links.heal();
    }

    /// Time until every node has applied a transaction.
    async fn wait_healed(&self) -> Duration {
        let began = Instant::now();
        for node in 0..NODES {
            while !matches!(self.load.run_one(node).await, Ok(Outcome::Applied)) {
                assert!(
                    began.elapsed() < HEALED_MAX,
                    "node {} commits no transaction after the fault was removed",
                    node + 1
                );
                sleep(Duration::from_millis(20)).await;
            }
        }
        began.elapsed()
    }
}

#[tokio::test]
async fn pauses_and_partitions_keep_strict_serializability() {
    run_faults(setting("TORTURE_TROUBLES", KINDS)).await;
}

async fn run_faults(faults: usize) {
    let longest = setting("TORTURE_TROUBLE_MS", 3000);
    let mut harness = Harness::open("partitions", |_| {}, |_| {}).await;
    let mut healed = Vec::new();
    for nth in 0..faults {
        let fault = harness.draw_fault(nth);
        let (before, during) = (harness.draw(100, 1000), harness.draw(100, longest));
        sleep(before).await;
        harness.begin(fault);
        sleep(during).await;
        harness.end(fault);
        let took = harness.wait_healed().await;
        println!("partitions: {fault:?} for {during:?}, then all nodes applied after {took:?}");
        healed.push(took);
    }
    println!("partitions: {faults} faults, slowest recovery {:?}", healed.iter().max());
    harness.close().await.assert_faultless();
}

mod exhaustive {
    #[tokio::test]
    #[ignore = "needs about two minutes"]
    async fn many_pauses_and_partitions_keep_strict_serializability() {
        super::run_faults(super::setting("TORTURE_TROUBLES", 30)).await;
    }
}
