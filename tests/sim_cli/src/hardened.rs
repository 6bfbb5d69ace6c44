//! `accordd-sim hardened`: quorum and hardened tables under faults and lies.

use super::seeds::{self, parse_seed};
use super::{OK, crash, say};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use sim::hardened::{Options, Report, Violation};
use std::fmt::Write;
use std::sync::Mutex;
use std::time::Instant;

/// The exit code for any violation.
pub(super) const VIOLATION: u8 = 3;

/// A thread stops after this many failures.
const FAILURES_MAX: usize = 20;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Run seeds until the correct clients have run this many statements.
    #[arg(long, value_name = "N", conflicts_with = "seeds", value_parser = clap::value_parser!(u64).range(1..))]
    operations: Option<u64>,
    /// First seed. Defaults to the current time.
    #[arg(long, value_name = "SEED", value_parser = parse_seed)]
    from: Option<u64>,
    /// Replicas of each partition. By default the seed decides.
    #[arg(long, value_parser = PossibleValuesParser::new(["4", "7"]).try_map(|text| text.parse::<usize>()))]
    nodes: Option<usize>,
    /// Number of threads. Defaults to the number of cores.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
}

pub(super) fn run(args: &Args) -> u8 {
    let (from, jobs) = (args.from.unwrap_or_else(seeds::fresh), args.jobs.map_or_else(seeds::cores, usize::from));
    say(&format!("seeds from {from}\n"));
    let started = Instant::now();
    let report = run_all(plan(args, from), args.nodes, jobs);
    let (Report { seeds, operations, .. }, took) = (&report, started.elapsed().as_secs_f64());
    say(&format!(
        "{seeds} seeds: {operations} operations; {jobs} jobs, {took:.1} s\n{}",
        describe(&report, args.nodes)
    ));
    if report.violations.is_empty() { OK } else { VIOLATION }
}

/// The options of each run. They do not depend on the number of threads.
fn plan(args: &Args, from: u64) -> impl Iterator<Item = Options> + Send {
    let (count, goal) = args.operations.map_or((args.seeds, u64::MAX), |operations| (u64::MAX, operations));
    let (nodes, mut planned) = (args.nodes, 0);
    seeds::span(from, count).map(move |seed| Options::of_seed(seed, nodes)).take_while(move |options| {
        let is_needed = planned < goal;
        planned += options.operations;
        is_needed
    })
}

fn run_all(plan: impl Iterator<Item = Options> + Send, nodes: Option<usize>, jobs: usize) -> Report {
    let plan = Mutex::new(plan.fuse());
    let next = || plan.lock().ok()?.next();
    let work = || {
        let mut sum = Report::default();
        while let Some(options) = next().filter(|_| sum.violations.len() < FAILURES_MAX) {
            crash::running_hardened(options.seed, nodes);
            sum.merge(sim::hardened::run(&options));
        }
        sum
    };
    let mut sum = Report::default();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        // `join` cannot fail, because a panic exits the process.
        workers.into_iter().flat_map(|worker| worker.join()).for_each(|part| sum.merge(part));
    });
    sum
}

/// The command that runs one seed again.
pub(super) fn replay_command(seed: u64, nodes: Option<usize>) -> String {
    let nodes = nodes.map_or(String::new(), |nodes| format!(" --nodes {nodes}"));
    format!("accordd-sim hardened --from {seed} --seeds 1{nodes}")
}

fn describe(report: &Report, nodes: Option<usize>) -> String {
    let mut text = report.to_string();
    for Violation { seed, check, what } in &report.violations {
        let _ = writeln!(text, "FAILED seed {seed}: {check:?}: {what}\n  {}", replay_command(*seed, nodes));
    }
    let failed = report.violations.len() as u64;
    let _ = writeln!(text, "{} passed, {failed} failed", report.seeds - failed);
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use sim::hardened::Check;

    #[test]
    fn the_last_seed_reaches_the_number_of_operations() {
        let args = Args { seeds: 1, operations: Some(5000), from: None, nodes: None, jobs: None };
        let planned: Vec<u64> = plan(&args, 1).map(|options| options.operations).collect();
        assert!(planned.iter().sum::<u64>() >= 5000 && planned[..planned.len() - 1].iter().sum::<u64>() < 5000);
    }

    #[test]
    fn failure_is_printed_with_its_replay_command() {
        let violations = vec![Violation { seed: 9, check: Check::Freshness, what: "stale".to_owned() }];
        let text = describe(&Report { seeds: 2, violations, ..Report::default() }, Some(7));
        let end = "Freshness: stale\n  accordd-sim hardened --from 9 --seeds 1 --nodes 7\n1 passed, 1 failed\n";
        assert!(text.ends_with(end), "{text}");
    }
}
