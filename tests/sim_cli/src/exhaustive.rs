//! `accordd-sim exhaustive`: injects a crash at every step of the protocol.

use super::seeds::{self, parse_seed};
use super::{OK, say, verdict};
use sim::exhaustive::{Scenario, Tier, all_at_three, some_at_five};
use std::fmt::Write;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum number of failures printed.
const PRINTED_MAX: usize = 20;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    /// Number of random five-node scenarios, in addition to all three-node scenarios.
    #[arg(long, value_name = "N", default_value_t = 2000)]
    drawn: usize,
    /// Seed for the random scenarios. Defaults to the current time.
    #[arg(long, value_parser = parse_seed)]
    seed: Option<u64>,
    /// Number of threads. Defaults to the number of cores.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Run only the scenario with this index, and print its trace.
    #[arg(long, value_name = "INDEX")]
    only: Option<usize>,
}

pub(super) fn run(args: &Args) -> u8 {
    let seed = args.seed.unwrap_or_else(seeds::fresh);
    let mut scenarios = all_at_three();
    scenarios.extend(some_at_five(args.drawn, seed));
    if let Some(index) = args.only {
        return run_one(&scenarios, index);
    }
    let jobs = args.jobs.map_or_else(seeds::cores, usize::from);
    let mut tier = run_all(&scenarios, jobs);
    tier.failures.sort_by_key(|(index, _)| *index);
    let Tier { count, complete, events, failures, .. } = &tier;
    let mut text = format!(
        "{count} scenarios, {complete} reached all planned crashes, at {} different points; {events} events\n",
        tier.point_count()
    );
    for (index, found) in failures.iter().take(PRINTED_MAX) {
        let _ = writeln!(text, "FAILED {}: {}: {}", scenarios[*index], found.checker, found.verdict);
        let _ = writeln!(text, "  accordd-sim exhaustive --drawn {} --seed {seed} --only {index}", args.drawn);
    }
    let _ = writeln!(text, "{} passed, {} failed", count - failures.len(), failures.len());
    say(&text);
    verdict::worst(failures.iter().map(|(_, found)| found.checker))
}

fn run_one(scenarios: &[Scenario], index: usize) -> u8 {
    let Some(scenario) = scenarios.get(index) else {
        say(&format!("there is no scenario {index}; the last is {}\n", scenarios.len().saturating_sub(1)));
        return super::FAILED;
    };
    say(&format!("{scenario}\n"));
    let mut print = |line: &str| say(&format!("{line}\n"));
    match scenario.run(Some(&mut print)).2 {
        Some(found) => verdict::code_of(found.checker),
        None => OK,
    }
}

fn run_all(scenarios: &[Scenario], jobs: usize) -> Tier {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut tier = Tier::default();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(scenario) = scenarios.get(index) else { return tier };
            tier.run(index, scenario);
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        // `join` cannot fail, because a panic exits the process.
        workers.into_iter().filter_map(|worker| worker.join().ok()).fold(Tier::default(), |mut all, part| {
            all.merge(part);
            all
        })
    })
}
