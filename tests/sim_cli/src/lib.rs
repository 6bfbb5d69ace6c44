//! The command line of `accordd-sim`, the deterministic simulator.
//!
//! A seed and its flags determine a run completely, so any process can reproduce it.

mod case;
mod check;
mod choice;
mod crash;
mod directed;
mod exhaustive;
mod goal;
mod hardened;
#[cfg(feature = "mutants")]
mod mutants;
mod quorum_tables;
mod run;
mod seeds;
mod verdict;

use choice::Choice;
use clap::Parser;
use seeds::parse_seed;
use sim::{Feature, SeedReport, run_seed};
use std::fmt::Write;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

const OK: u8 = 0;
const FAILED: u8 = 1;
const USAGE: u8 = 2;

#[derive(Debug, thiserror::Error)]
enum Error {
    /// An argument, a seed file or a case file is invalid.
    #[error("{0}")]
    Config(String),
    #[error("{0}")]
    Failed(String),
}

/// Tests the protocols of accordd in a deterministic simulation with injected faults.
#[derive(Debug, Parser)]
#[command(name = "accordd-sim", version)]
struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Action {
    /// Run many seeds and report violations.
    Run(run::Args),
    /// Replay one seed or a case file.
    Replay(ReplayArgs),
    /// Shrink a failing seed to a small case file.
    Shrink(case::Args),
    /// Inject a crash at every step of the protocol.
    Exhaustive(exhaustive::Args),
    /// Run every seed twice and compare.
    Determinism(DeterminismArgs),
    /// Inject each known bug and count the seeds until a checker finds it.
    #[cfg(feature = "mutants")]
    Mutants(mutants::Args),
    /// Run quorum and hardened tables against lying nodes and clients. Exit code 3: a violation.
    Hardened(hardened::Args),
    /// Change a quorum table into a transactional one under faults. Exit code 3: a violation.
    ModeChange(quorum_tables::Args),
    /// Run conditions, logged batches and local levels on quorum tables under faults. Exit code 3: a violation.
    Conditions(quorum_tables::Args),
    /// Compare the checkers with a brute-force search on tiny histories.
    Selftest(SelftestArgs),
    /// Check the history of a real run. Exit code 2: it is not strictly serializable.
    Check(check::Args),
}

#[derive(Debug, Clone, clap::Args)]
struct ReplayArgs {
    /// A seed, or the path of a case file.
    #[arg(value_name = "SEED|FILE", value_parser = parse_target)]
    what: ReplayTarget,
    #[command(flatten)]
    choice: Choice,
    /// Print every event.
    #[arg(long)]
    trace: bool,
}

#[derive(Debug, Clone)]
enum ReplayTarget {
    Seed(u64),
    File(PathBuf),
}

fn parse_target(text: &str) -> Result<ReplayTarget, String> {
    match parse_seed(text) {
        Ok(seed) => Ok(ReplayTarget::Seed(seed)),
        Err(_) if text.ends_with(".toml") => Ok(ReplayTarget::File(text.into())),
        Err(error) => Err(format!("{error}; a case file ends in .toml")),
    }
}

#[derive(Debug, Clone, clap::Args)]
struct DeterminismArgs {
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed. Defaults to the current time.
    #[arg(long, value_name = "SEED", value_parser = parse_seed)]
    from: Option<u64>,
    #[command(flatten)]
    choice: Choice,
}

#[derive(Debug, Clone, clap::Args)]
struct SelftestArgs {
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    histories: u32,
    /// Seed for the histories. Defaults to the current time.
    #[arg(long, value_parser = parse_seed)]
    seed: Option<u64>,
}

/// Parses the command line and runs its sub-command. The kind of violation found determines the exit code.
pub fn main() -> ExitCode {
    ExitCode::from(run(&Args::parse()).unwrap_or_else(|error| {
        eprintln!("accordd-sim: {error}");
        if matches!(error, Error::Config(_)) { USAGE } else { FAILED }
    }))
}

/// Prints `text`. Unlike `print!`, it does not panic after a reader such as `head` has closed the pipe.
fn say(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

fn run(args: &Args) -> Result<u8, Error> {
    crash::name_the_seed();
    match &args.action {
        Action::Run(args) => run::run(args),
        Action::Replay(args) => replay(args),
        Action::Shrink(args) => case::cut(args),
        Action::Exhaustive(args) => Ok(exhaustive::run(args)),
        Action::Determinism(args) => Ok(determinism(args)),
        #[cfg(feature = "mutants")]
        Action::Mutants(args) => Ok(mutants::run(args)),
        Action::Hardened(args) => Ok(hardened::run(args)),
        Action::ModeChange(args) => Ok(quorum_tables::run(args, "mode-change", &[Feature::ModeChange])),
        Action::Conditions(args) => {
            Ok(quorum_tables::run(args, "conditions", &[Feature::Conditions, Feature::BatchLog]))
        }
        Action::Selftest(args) => Ok(selftest(args)),
        Action::Check(args) => check::run(args),
    }
}

fn replay(args: &ReplayArgs) -> Result<u8, Error> {
    let seed = match &args.what {
        ReplayTarget::Seed(seed) => *seed,
        ReplayTarget::File(path) => return case::replay(path, args.trace),
    };
    crash::running(seed, &args.choice);
    let mut print = |line: &str| say(&format!("{line}\n"));
    let report = run_seed(seed, &args.choice.overrides(), args.trace.then_some(&mut print));
    say(&describe(&report));
    Ok(report.violation.map_or(OK, |found| verdict::code_of(found.checker)))
}

fn describe(report: &SeedReport) -> String {
    let SeedReport { seed, txns, events, trace_hash, .. } = report;
    let mut text = format!("seed {seed}: {txns} transactions, {events} events, trace {trace_hash:016x}\n");
    let _ = write!(text, "{}", report.counters);
    match &report.violation {
        Some(found) => _ = writeln!(text, "FAILED {}: {}", found.checker, found.verdict),
        None => text.push_str("ok\n"),
    }
    text
}

fn determinism(args: &DeterminismArgs) -> u8 {
    let from = args.from.unwrap_or_else(seeds::fresh);
    let overrides = args.choice.overrides();
    let mut differing = 0;
    for seed in seeds::span(from, args.seeds) {
        crash::running(seed, &args.choice);
        let (first, second) = (run_seed(seed, &overrides, None), run_seed(seed, &overrides, None));
        if first != second {
            differing += 1;
            let hashes = format!("traces {:016x} and {:016x}", first.trace_hash, second.trace_hash);
            say(&format!("seed {seed}: two runs differ, {hashes}\n"));
        }
    }
    say(&format!("{} seeds from {from} run twice, {differing} differ\n", args.seeds));
    if differing > 0 { verdict::DETERMINISM } else { OK }
}

fn selftest(args: &SelftestArgs) -> u8 {
    let seed = args.seed.unwrap_or_else(seeds::fresh);
    let report = sim::checker::self_test(args.histories as _, seed);
    say(&format!("seed {seed}\n{report}\n"));
    if report.is_clean() { OK } else { FAILED }
}
