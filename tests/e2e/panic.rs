//! A panic in any actor exits the whole process, and the next start recovers from the journal.
//!
//! Injecting a panic needs the `mutants` feature.

use crate::e2e::cluster::bank;
use crate::e2e::cluster::processes::{PROGRAM, Processes};
use std::ops::ControlFlow;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use workload::simplebank::{self, Ledger};
use workload::{CheckArgs, Progress, RunArgs, Tick};

/// Timeout for the process to reach the failpoint and exit.
const LIMIT: Duration = Duration::from_secs(120);

/// Number of transactions acknowledged before the panic, and again after the restart.
const CYCLES: u64 = 200;

/// Three processes and a bank, all of whose clients talk to the first node.
struct Bank {
    processes: Processes,
    ledger: Arc<Ledger>,
    run: RunArgs,
    check: CheckArgs,
}

impl Bank {
    /// Starts a cluster, runs some transactions and kills the first node.
    async fn without_first_node(name: &str) -> Self {
        let mut processes = Processes::prepare(name);
        (0..3).for_each(|index| processes.start(index));
        for index in 0..3 {
            processes.wait_serving(index).await;
        }
        let (init, run, check) = bank(vec![processes.contacts[0].clone()]);
        simplebank::init(&init, &mut ()).await.expect("the accounts are created");
        let ledger = Arc::new(run.target.ledger().expect("a ledger"));
        let mut bank = Self { processes, ledger, run, check };
        bank.pay().await;
        bank.processes.kill(0);
        bank
    }

    /// Runs transactions through the first node and asserts that all succeed.
    async fn pay(&self) {
        let run = RunArgs { cycles: Some(CYCLES), ..self.run.clone() };
        let report = simplebank::run(&run, &self.ledger, &mut ()).await.expect("a report");
        assert_eq!(report.totals.ok, CYCLES, "{:?} {:?}", report.totals.failures, report.notes);
    }

    fn start_with_failpoint(&mut self, mutants: &str) {
        self.processes.start_with(0, &[("ACCORDD_PANIC_AT", mutants)]);
    }

    /// Sends load to the first node until it exits, and returns its exit status.
    async fn load_until_end(&mut self) -> Option<ExitStatus> {
        let run = RunArgs { duration: LIMIT, interval: Duration::from_millis(50), ..self.run.clone() };
        let mut watch = Watch { processes: &mut self.processes, ended: None };
        let report = simplebank::run(&run, &self.ledger, &mut watch).await.expect("a report");
        println!("{} transactions succeeded, {} did not", report.totals.ok, report.totals.ops - report.totals.ok);
        watch.ended
    }

    /// Waits until the first node exits, and returns its exit status.
    async fn wait_end(&mut self) -> Option<ExitStatus> {
        let deadline = Instant::now() + LIMIT;
        loop {
            let ended = self.processes.ended(0);
            if ended.is_some() || Instant::now() >= deadline {
                return ended;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Asserts that the first node exited with the panic message and that `accordd status` reports a degraded cluster.
    fn assert_died(&self, place: &str, ended: Option<ExitStatus>) {
        let log = self.processes.log(0);
        let ended = ended.unwrap_or_else(|| panic!("a panic at {place} does not end the process\n{log}"));
        println!("{place}: {ended}");
        assert!(!ended.success(), "{place}: {ended}");
        assert!(log.contains(&format!("injected panic at {place}")), "{place}\n{log}");
        let mut status = Command::new(PROGRAM);
        let status = status.arg("status").arg("--config").arg(&self.processes.file).output().expect("the command runs");
        assert_eq!(status.status.code(), Some(1), "{}", String::from_utf8_lossy(&status.stdout));
    }

    /// Restarts the node without the failpoint and asserts that no acknowledged write is lost.
    async fn assert_comes_back(mut self) {
        self.processes.start(0);
        self.processes.wait_serving(0).await;
        self.pay().await;
        let report = simplebank::check(&self.check, Some(&self.ledger), &mut ()).await.expect("checked");
        assert!(report.is_ok(), "{:?}", report.checks);
        for (index, ended) in self.processes.terminate().into_iter().enumerate() {
            let log = self.processes.log(index);
            assert_eq!(ended.code(), Some(0), "node {}\n{log}", index + 1);
            let errors = log.matches("ERROR").count();
            assert_eq!(errors, usize::from(index == 0), "the panic is the only error\n{log}");
        }
    }
}

/// Stops the workload when the first node exits.
struct Watch<'a> {
    processes: &'a mut Processes,
    ended: Option<ExitStatus>,
}

impl Progress for Watch<'_> {
    fn tick(&mut self, _: &Tick) -> ControlFlow<()> {
        self.ended = self.ended.or_else(|| self.processes.ended(0));
        if self.ended.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Panics only after 100 passes of the failpoint, so that the node has acknowledged writes in memory.
async fn dies_under_load(place: &str) {
    let mut bank = Bank::without_first_node(place).await;
    bank.start_with_failpoint(&format!("{place}:100"));
    bank.processes.wait_serving(0).await;
    let ended = bank.load_until_end().await;
    bank.assert_died(place, ended);
    bank.assert_comes_back().await;
}

#[tokio::test]
#[cfg_attr(not(feature = "mutants"), ignore = "needs --features mutants")]
async fn panic_of_a_store_in_pre_accept_ends_the_process() {
    dies_under_load("store-pre-accept").await;
}

#[tokio::test]
#[cfg_attr(not(feature = "mutants"), ignore = "needs --features mutants")]
async fn panic_of_a_store_in_apply_ends_the_process() {
    dies_under_load("store-apply").await;
}

#[tokio::test]
#[cfg_attr(not(feature = "mutants"), ignore = "needs --features mutants")]
async fn panic_of_the_coordinator_ends_the_process() {
    dies_under_load("coordinator").await;
}

#[tokio::test]
#[cfg_attr(not(feature = "mutants"), ignore = "needs --features mutants")]
async fn panic_of_the_journal_thread_ends_the_process() {
    dies_under_load("journal").await;
}

/// The panic comes after 30 records. The journal has more, however full the bundles were.
#[tokio::test]
#[cfg_attr(not(feature = "mutants"), ignore = "needs --features mutants")]
async fn panic_in_replay_ends_the_process() {
    let mut bank = Bank::without_first_node("replay").await;
    bank.start_with_failpoint("replay:30");
    let ended = bank.wait_end().await;
    bank.assert_died("replay", ended);
    bank.assert_comes_back().await;
}
