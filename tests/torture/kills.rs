//! Kills nodes with SIGKILL at random times and right after they acknowledge a write.

use crate::torture::harness::{Harness, NODES, ROW_MEMORY_MIN};
use crate::torture::setting;
use std::time::Duration;
use tokio::time::sleep;
use workload::list_append::Outcome;

/// Limit on consecutive refusals by a node that may still be reconnecting to its peers.
const REFUSALS_MAX: u32 = 10;

/// Which nodes are killed, and when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Death {
    /// One node, at any time.
    One,
    /// One node, as soon as it has acknowledged a transaction.
    AfterAnswer,
    /// All at once.
    All,
}

/// Every run begins with these, so that the shortest has each kind.
const FIRST_DEATHS: [Death; 3] = [Death::One, Death::AfterAnswer, Death::All];

impl Harness {
    fn draw_death(&mut self) -> Death {
        match self.rng.below(10) {
            0 => Death::All,
            1..4 => Death::AfterAnswer,
            _ => Death::One,
        }
    }

    /// Kills nodes and returns their indexes.
    async fn strike(&mut self, death: Death) -> Vec<usize> {
        let node = self.rng.index(NODES);
        if death == Death::AfterAnswer {
            // Retry refused transactions. After any other outcome, including an unknown one, kill the node.
            let mut refusals = 0;
            while matches!(self.load.run_one(node).await, Ok(Outcome::NotApplied)) {
                refusals += 1;
                assert!(refusals < REFUSALS_MAX, "node {} refuses {refusals} transactions", node + 1);
                sleep(Duration::from_secs(1)).await;
            }
            self.kill(&[node]);
            return vec![node];
        }
        let dead = if death == Death::All { (0..NODES).collect() } else { vec![node] };
        self.kill(&dead);
        dead
    }

    /// Waits for a conflict, and for `more` interactive transactions that read their own appends and commit.
    async fn wait_interactive(&self, more: u64) {
        let before = self.load.interactive_counts();
        while !self.load.has_failed() {
            let counts = self.load.interactive_counts();
            if counts.own_reads >= before.own_reads + more && counts.conflicts > before.conflicts {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
async fn kills_lose_no_acknowledged_write() {
    run_kills(setting("TORTURE_KILLS", 4), None).await;
}

/// With `workers`, each restart of a node has the next of these numbers.
async fn run_kills(kills: usize, workers: Option<&[u16]>) {
    let name = if workers.is_some() { "splits" } else { "kills" };
    let mut workers = [(); NODES].map(|()| workers.unwrap_or_default().iter().cycle());
    let mut harness = Harness::open(name, |config| config.rows.memory_max = ROW_MEMORY_MIN, |_| {}).await;
    let (mut count, mut slowest) = (0, Duration::ZERO);
    let mut first_deaths = FIRST_DEATHS.into_iter();
    while count < kills {
        let pause = harness.draw(500, 2500);
        sleep(pause).await;
        let death = first_deaths.next().unwrap_or_else(|| harness.draw_death());
        let dead = harness.strike(death).await;
        count += dead.len();
        for (node, workers) in dead.iter().filter_map(|node| Some((*node, *workers[*node].next()?))) {
            harness.processes.configure(node, |config| config.node.workers = Some(workers));
        }
        let pause = harness.draw(0, 1000);
        sleep(pause).await;
        slowest = slowest.max(harness.start_again(&dead).await);
    }
    println!("kills: {count} kills; nodes serve again after at most {slowest:?}");
    harness.close().await.assert_faultless();
}

#[tokio::test]
async fn interactive_transactions_are_strictly_serializable() {
    run_interactive(setting("TORTURE_KILLS", 4), 5).await;
}

/// At least `commits` transactions commit between two kills.
async fn run_interactive(kills: usize, commits: u64) {
    let mut harness = Harness::open("interactive", |_| {}, |_| {}).await;
    harness.load.make_interactive().await.expect("connected");
    let mut first_deaths = [Death::One, Death::All].into_iter();
    let mut count = 0;
    while count < kills {
        harness.wait_interactive(commits).await;
        let death = first_deaths.next().unwrap_or_else(|| harness.draw_death());
        let dead = harness.strike(death).await;
        count += dead.len();
        if death != Death::All {
            harness.wait_interactive(commits).await;
        }
        harness.start_again(&dead).await;
    }
    harness.wait_interactive(commits).await;
    println!("interactive: {count} kills; {:?}", harness.load.interactive_counts());
    harness.close().await.assert_faultless();
}

mod exhaustive {
    use super::*;

    #[tokio::test]
    #[ignore = "needs about two minutes"]
    async fn interactive_transactions_are_strictly_serializable_through_many_kills() {
        run_interactive(setting("TORTURE_KILLS", 30), 50).await;
    }

    #[tokio::test]
    #[ignore = "needs about two minutes"]
    async fn many_kills_lose_no_acknowledged_write() {
        run_kills(setting("TORTURE_KILLS", 30), None).await;
    }

    #[tokio::test]
    async fn stores_are_split_for_more_workers_between_kills() {
        run_kills(setting("TORTURE_KILLS", 7), Some(&[4, 8, 3])).await;
    }
}
