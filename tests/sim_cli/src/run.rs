//! `accordd-sim run`: many seeds on several threads.

use super::choice::{Choice, GeneratorName};
use super::goal::{Goal, Progress};
use super::seeds::{self, parse_seed};
use super::{OK, crash, directed, say, verdict};
use crate::Error;
use clap::ValueEnum;
use sim::{Counters, Summary, run_seed};
use std::fmt::Write;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// With a profile, one in this many seeds runs twice to check determinism.
const TWICE: usize = 100;

/// The run stops after this many failures.
const FAILURES_MAX: usize = 20;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Number of threads. Defaults to the number of cores.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// First seed. Defaults to the current time.
    #[arg(long, value_name = "SEED", value_parser = parse_seed)]
    from: Option<u64>,
    /// Run until this profile's coverage goals are met, instead of a fixed number of seeds. Unmet goals fail the run.
    #[arg(long, value_enum, conflicts_with = "seeds")]
    profile: Option<ProfileName>,
    /// Time limit for a profile, in minutes.
    #[arg(long, value_name = "N", default_value_t = 10, requires = "profile")]
    minutes: u64,
    /// Run the seeds listed in this file, one per line.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "from", "profile", "generator", "layout", "work"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    choice: Choice,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ProfileName {
    /// 10,000 fresh seeds, a million transactions, and every branch of recovery a hundred times.
    Ci,
    /// A million transactions with one slow replica and eager garbage collection.
    Truncate,
}

impl ProfileName {
    fn goal(self, end: Instant) -> Goal {
        match self {
            Self::Ci => Goal::ci(end),
            Self::Truncate => Goal::long(end),
        }
    }

    fn choice(self, choice: Choice) -> Choice {
        match self {
            Self::Ci => choice,
            Self::Truncate => Choice { generator: choice.generator.or(Some(GeneratorName::Lagging)), ..choice },
        }
    }
}

/// The seeds of a run, addressed by index.
enum Plan {
    Span { from: u64, count: u64, choice: Choice },
    List(Vec<(u64, Choice)>),
}

impl Plan {
    fn seed(&self, at: usize) -> Option<(u64, Choice)> {
        match self {
            Self::Span { from, count, choice } => {
                ((at as u64) < *count).then(|| (from.wrapping_add(at as u64), *choice))
            }
            Self::List(seeds) => seeds.get(at).copied(),
        }
    }
}

pub(super) fn run(args: &Args) -> Result<u8, Error> {
    let plan = match &args.file {
        Some(file) => Plan::List(seeds::read_file(file)?),
        None => {
            let from = args.from.unwrap_or_else(seeds::fresh);
            let count = if args.profile.is_some() { u64::MAX } else { args.seeds };
            let choice = args.profile.map_or(args.choice, |profile| profile.choice(args.choice));
            let counted = if args.profile.is_some() { "fresh".to_owned() } else { count.to_string() };
            say(&format!("{counted} seeds from {from}{choice}\n"));
            Plan::Span { from, count, choice }
        }
    };
    let jobs = args.jobs.map_or_else(seeds::cores, usize::from);
    let started = Instant::now();
    let goal = args.profile.map(|profile| profile.goal(started + Duration::from_secs(60 * args.minutes)));
    let mut rare = Summary::default();
    let mut failures = Vec::new();
    for (choice, report) in directed::run(goal.as_ref().map_or(1, Goal::visits)) {
        failures.extend(report.violation.clone().map(|found| (report.seed, choice, found)));
        rare.take(report);
    }
    let (summary, found) = run_plan(&plan, jobs, goal.as_ref());
    failures.extend(found);
    say(&describe(&summary, &rare.counters, &failures, jobs, started.elapsed()));
    if !failures.is_empty() {
        return Ok(verdict::worst(failures.iter().map(|(.., found)| found.checker)));
    }
    let short = goal.map_or_else(Vec::new, |goal| goal.shortfalls(&summary, &rare.counters));
    short.iter().for_each(|short| say(&format!("INSUFFICIENT COVERAGE: {short}\n")));
    Ok(if short.is_empty() { OK } else { verdict::COVERAGE })
}

/// A failing seed, its replay flags and the violation.
type Failure = (u64, Choice, sim::Violation);

fn run_plan(plan: &Plan, jobs: usize, goal: Option<&Goal>) -> (Summary, Vec<Failure>) {
    let progress = Progress::default();
    let mut summary = Summary::default();
    let mut failures = Vec::new();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(|| work(plan, &progress, goal))).collect();
        for worker in workers {
            // `join` cannot fail, because a panic exits the process.
            if let Ok((part, found)) = worker.join() {
                summary.merge(part);
                failures.extend(found);
            }
        }
    });
    failures.sort_by_key(|(seed, ..)| *seed);
    (summary, failures)
}

fn work(plan: &Plan, progress: &Progress, goal: Option<&Goal>) -> (Summary, Vec<Failure>) {
    let mut summary = Summary::default();
    let mut failures = Vec::new();
    while progress.failed.load(Ordering::Relaxed) < FAILURES_MAX && !goal.is_some_and(|goal| goal.is_over(progress)) {
        let index = progress.next.fetch_add(1, Ordering::Relaxed);
        let Some((seed, choice)) = plan.seed(index) else { break };
        crash::running(seed, &choice);
        let mut report = run_seed(seed, &choice.overrides(), None);
        if goal.is_some() && index.is_multiple_of(TWICE) && report != run_seed(seed, &choice.overrides(), None) {
            let verdict = "the same seed gave two different runs".to_owned();
            report.violation = Some(sim::Violation { checker: verdict::SAME_RUN, verdict });
        }
        if let Some(found) = &report.violation {
            progress.failed.fetch_add(1, Ordering::Relaxed);
            failures.push((seed, choice, found.clone()));
        }
        progress.txns.fetch_add(report.txns, Ordering::Relaxed);
        summary.take(report);
    }
    (summary, failures)
}

fn describe(summary: &Summary, rare: &Counters, failures: &[Failure], jobs: usize, took: Duration) -> String {
    let Summary { seeds, txns, events, events_max, .. } = summary;
    let distinct = summary.distinct_traces();
    let mut text = format!(
        "{seeds} seeds: {txns} transactions, {events} events (at most {events_max} in one), {distinct} distinct traces; \
         {jobs} jobs, {:.1} s\n{}",
        took.as_secs_f64(),
        summary.counters
    );
    if let Some([middle, most_of, most]) = summary.rests() {
        let _ = writeln!(
            text,
            "time to quiescence after a quorum healed: median {middle} ms, p99 {most_of} ms, maximum {most} ms"
        );
    }
    let missing = summary.counters.missing();
    if missing.is_empty() {
        text.push_str("missing: nothing\n");
    } else {
        let _ = writeln!(text, "missing: {}", missing.join(", "));
    }
    let unmet = Vec::from_iter(summary.unmet_pairs().iter().map(|(one, other)| format!("{one:?} and {other:?}")));
    let unmet = if unmet.is_empty() { "none".to_owned() } else { unmet.join(", ") };
    let _ = writeln!(text, "pairs of features that never met: {unmet}");
    let _ = writeln!(text, "directed tier: {}", directed::describe(rare));
    for (seed, choice, found) in failures {
        let _ = writeln!(text, "FAILED seed {seed}: {}: {}", found.checker, found.verdict);
        let _ = writeln!(text, "  accordd-sim replay {seed}{choice}");
    }
    let _ = writeln!(text, "{} passed, {} failed", (*seeds).saturating_sub(failures.len() as u64), failures.len());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(from: u64, count: u64) -> Plan {
        Plan::Span { from, count, choice: Choice::default() }
    }

    #[test]
    fn number_of_jobs_changes_nothing_but_the_time() {
        let text = |jobs| {
            let (summary, failures) = run_plan(&plan(1, 12), jobs, None);
            describe(&summary, &Counters::default(), &failures, 1, Duration::ZERO)
        };
        assert_eq!(text(1), text(3));
        assert!(text(1).starts_with("12 seeds: "), "{}", text(1));
    }

    #[test]
    fn failure_is_printed_with_its_replay_command() {
        let generator = Some(GeneratorName::Island);
        let choice = Choice { generator, ..Choice::default() };
        let found = sim::Violation { checker: "order", verdict: "two orders".into() };
        let mut summary = Summary::default();
        summary.seeds = 1;
        let text = describe(&summary, &Counters::default(), &[(9, choice, found)], 1, Duration::ZERO);
        assert!(
            text.contains("FAILED seed 9: order: two orders\n  accordd-sim replay 9 --generator island\n"),
            "{text}"
        );
        assert!(text.ends_with("0 passed, 1 failed\n"), "{text}");
    }

    #[test]
    fn list_and_span_end() {
        assert_eq!(plan(5, 2).seed(1).map(|(seed, _)| seed), Some(6));
        assert!(plan(5, 2).seed(2).is_none());
        assert!(Plan::List(vec![(3, Choice::default())]).seed(1).is_none());
    }
}
