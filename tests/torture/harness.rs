//! The torture harness: three processes behind proxies, two workloads and the final checks.

use crate::e2e::cluster::processes::{Processes, SIMULATOR};
use crate::torture::bank::Bank;
use crate::torture::links::Links;
use crate::torture::setting;
use crate::torture::statistics::{Crash, Wait, blocked, lost, percentile};
use settings::Config;
use sim::checker::Rng;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use workload::list_append::{History, Load, Options};

pub(crate) const NODES: usize = 3;

/// The least `[rows] memory_max`. Most reads then need the row files, and checkpoints follow each other closely.
pub(crate) const ROW_MEMORY_MIN: u64 = 64 << 10;

/// Timeout for unfinished transactions to complete after the last fault.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(180);

/// A cluster under load.
pub(crate) struct Harness {
    pub(crate) processes: Processes,
    pub(crate) links: Links,
    pub(crate) load: Load,
    pub(crate) rng: Rng,
    name: &'static str,
    bank: Bank,
    crashes: Vec<Crash>,
    /// Times of all crashes, on the history's clock.
    deaths: Vec<u64>,
}

impl Harness {
    /// Starts the cluster and the workloads, and prints the seed of all later random choices.
    ///
    /// `change` edits each node's configuration, and `prepare` runs before the first start.
    pub(crate) async fn open(
        name: &'static str,
        change: impl Fn(&mut Config),
        prepare: impl FnOnce(&mut Processes),
    ) -> Self {
        let seed = setting("TORTURE_SEED", 1);
        println!("{name}: TORTURE_SEED={seed}");
        let mut processes = Processes::prepare(name);
        processes.dir.keep_if_failed();
        let links = Links::open();
        for node in 0..NODES {
            links.add(&mut processes, node);
            processes.configure(node, &change);
        }
        prepare(&mut processes);
        processes.start_all().await;
        let bank = Bank::open(processes.contacts.clone(), seed).await;
        let load = Load::start(Options {
            contacts: processes.contacts.clone(),
            keyspace: "torture".to_owned(),
            clients: 12,
            lists: 12,
            appends_max: 40,
            pause: Duration::from_millis(5),
            seed,
        });
        let load = load.await.expect("a load");
        Self { processes, links, load, rng: Rng::from_seed(seed), name, bank, crashes: Vec::new(), deaths: Vec::new() }
    }

    /// A random duration between `from` and `to` milliseconds.
    pub(crate) fn draw(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + self.rng.below(to - from))
    }

    /// Waits until `more` further transactions are acknowledged.
    pub(crate) async fn wait_applied(&self, more: u64) {
        let enough = self.load.applied_count() + more;
        while self.load.applied_count() < enough {
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Kills nodes with SIGKILL, at the same time.
    pub(crate) fn kill(&mut self, nodes: &[usize]) {
        let at = Duration::from_nanos(self.load.now());
        println!("{}: {at:.3?}: killed {:?}", self.name, nodes.iter().map(|node| node + 1).collect::<Vec<_>>());
        self.deaths.push(self.load.now());
        if let [node] = nodes {
            self.crashes.push(Crash { at: self.load.now(), node: *node });
        }
        self.processes.kill_together(nodes);
    }

    /// Starts nodes that were killed; returns how long it took until they served.
    pub(crate) async fn start_again(&mut self, nodes: &[usize]) -> Duration {
        let began = Instant::now();
        nodes.iter().for_each(|node| self.processes.start(*node));
        for node in nodes {
            self.processes.wait_serving(*node).await;
        }
        if nodes.len() > NODES / 2 {
            // There was no quorum until now, so recovery times count from here.
            self.deaths.push(self.load.now());
        }
        began.elapsed()
    }

    /// Removes all faults, stops the workloads, prints statistics and runs the checks.
    pub(crate) async fn close(self) -> Verdict {
        let Self { mut processes, links, load, name, bank, crashes, deaths, .. } = self;
        links.heal();
        for node in 0..NODES {
            processes.wait_serving(node).await;
        }
        let bank = bank.close().await;
        let history = match load.finish().await {
            Ok(history) => history,
            Err(error) => return Verdict { lost: 0, faults: vec![error.to_string()], processes },
        };
        let (report, is_serializable) = check_history(&processes, &history);
        let stuck = wait_drained(&processes).await;
        let (lost, appends) = lost(&history);
        let mut waits = blocked(&history, &crashes);
        let since = |from: fn(&Wait, &[u64]) -> Duration| {
            let mut times: Vec<Duration> = waits.iter().map(|wait| from(wait, &deaths)).collect();
            times.sort_unstable();
            [50, 99, 100].map(|percent| percentile(&times, percent))
        };
        println!(
            "{name}: {report}{name}: {appends} acknowledged appends, {lost} lost; bank: {bank:?}; {stuck} \
             transactions stuck"
        );
        let (own, last) = (since(|wait, _| wait.since_crash()), since(Wait::since_last_death));
        println!("{name}: {} lists blocked by a killed node, available after (p50, p99, max) {own:.2?}", waits.len());
        println!("{name}: measured from the latest crash: {last:.2?}");
        waits.sort_unstable_by_key(|wait| std::cmp::Reverse(wait.since_last_death(&deaths)));
        waits.iter().take(SLOWEST).for_each(|wait| println!("{name}: among the slowest: {wait}"));
        // A run that has lost writes has failed anyway, and its replicas may never agree.
        let mut faults = Vec::from_iter(if lost == 0 { processes.failed_check() } else { None });
        faults.extend(stop_in_order(&mut processes));
        faults.extend(bank.as_ref().err().cloned());
        let wrong = [
            (!is_serializable, "the history is not strictly serializable"),
            (lost > 0, "acknowledged writes are lost"),
            (stuck > 0, "transactions are stuck"),
            (appends == 0 || bank == Ok(0), "nothing was acknowledged"),
        ];
        faults.extend(wrong.iter().filter(|(is_wrong, _)| *is_wrong).map(|(_, what)| (*what).to_owned()));
        Verdict { lost, faults, processes }
    }
}

/// Number of longest waits that are printed.
const SLOWEST: usize = 8;

/// The results of a run's checks.
pub(crate) struct Verdict {
    /// Number of acknowledged appends that were lost.
    pub(crate) lost: usize,
    faults: Vec<String>,
    /// Held so that the nodes' files are kept if the test fails.
    processes: Processes,
}

impl Verdict {
    /// Panics with the list of failed checks, if there are any.
    pub(crate) fn assert_faultless(self) {
        assert!(self.faults.is_empty(), "{}\n{}", self.processes.dir.path().display(), self.faults.join("\n"));
    }
}

/// Stops the nodes and reports each one that exited with a failure or logged an error.
pub(crate) fn stop_in_order(processes: &mut Processes) -> Vec<String> {
    let ended = processes.terminate().into_iter().enumerate();
    let ended = ended.map(|(node, ended)| (node, ended, processes.log(node)));
    let bad = ended.filter(|(_, ended, log)| ended.code() != Some(0) || log.contains("ERROR"));
    bad.map(|(node, ended, log)| format!("node {}: {ended}\n{log}", node + 1)).collect()
}

/// Saves `history` among the nodes' files and runs `accordd-sim check` on it. Returns its report, and whether the history
/// is strictly serializable.
pub(crate) fn check_history(processes: &Processes, history: &History) -> (String, bool) {
    let file = processes.dir.path().join("history.json");
    history.save(&file).expect("the write succeeds");
    let checked = Command::new(SIMULATOR).arg("check").arg(&file).output().expect("the command runs");
    (String::from_utf8_lossy(&checked.stdout).into_owned(), checked.status.success())
}

/// Waits until no node has unfinished transactions. Returns the number left at the timeout.
async fn wait_drained(processes: &Processes) -> i64 {
    let began = Instant::now();
    loop {
        let mut left = 0;
        for node in 0..NODES {
            left += unfinished(processes, node).await;
        }
        if left == 0 || began.elapsed() > DRAIN_TIMEOUT {
            return left;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

async fn unfinished(processes: &Processes, node: usize) -> i64 {
    let connection = processes.connect(node).await;
    let mut left = 0;
    for name in ["accordd_blocked", "accordd_progress_backlog", "accordd_recoveries_running"] {
        let text = format!("SELECT value FROM accord.metrics WHERE name = '{name}'");
        let response = connection.query(&text, &[], &client::RequestOptions::default()).await.expect("a reply arrives");
        let row = response.rows().and_then(|rows| rows.row(0)).expect("a metric");
        left += row.bigint(0).expect("a bigint").unwrap_or(0);
    }
    left
}
