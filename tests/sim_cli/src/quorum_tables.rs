//! `accordd-sim conditions` and `accordd-sim mode-change`: the mixed runs that have these features.

use super::hardened::VIOLATION;
use super::seeds::{self, parse_seed};
use super::{OK, crash, say};
use sim::{Feature, Generator, Overrides, Summary, run_seed};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed. Defaults to the current time.
    #[arg(long, value_name = "SEED", value_parser = parse_seed)]
    from: Option<u64>,
    /// Print every event.
    #[arg(long)]
    trace: bool,
}

/// The command that runs one seed again.
pub(super) fn replay_command(name: &str, seed: u64) -> String {
    format!("accordd-sim {name} --from {seed} --seeds 1")
}

/// Runs the sub-command `name`, all of whose seeds have the `features`.
pub(super) fn run(args: &Args, name: &'static str, features: &[Feature]) -> u8 {
    let from = args.from.unwrap_or_else(seeds::fresh);
    say(&format!("seeds from {from}\n"));
    let features = features.iter().copied().collect();
    let overrides = Overrides { generator: Some(Generator::Mixed), features, ..Overrides::default() };
    let mut summary = Summary::default();
    for seed in seeds::span(from, args.seeds) {
        crash::running_quorum_tables(name, seed);
        let mut print = |line: &str| say(&format!("{line}\n"));
        let report = run_seed(seed, &overrides, args.trace.then_some(&mut print));
        if let Some(found) = &report.violation {
            say(&format!(
                "FAILED seed {seed}: {}: {}\n  {}\n",
                found.checker,
                found.verdict,
                replay_command(name, seed)
            ));
        }
        summary.take(report);
    }
    for (what, count) in summary.counters.iter() {
        say(&format!("{count:>10}  {what}\n"));
    }
    let failed = summary.failures.len() as u64;
    say(&format!("{} passed, {failed} failed\n", summary.seeds - failed));
    if failed == 0 { OK } else { VIOLATION }
}
