//! `accordd sim conditions` and `accordd sim mode-change`: the simulators of quorum tables in which Accord is a model.

use super::hardened::VIOLATION;
use super::seeds::{self, parse_seed};
use super::{OK, crash, say};
use sim::conditions::Report;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed. Defaults to the current time.
    #[arg(long, value_name = "SEED", value_parser = parse_seed)]
    from: Option<u64>,
}

/// The command that runs one seed again.
pub(super) fn replay_command(name: &str, seed: u64) -> String {
    format!("accordd sim {name} --from {seed} --seeds 1")
}

/// Runs the sub-command `name`, whose simulator is `run_seed`.
pub(super) fn run(args: &Args, name: &'static str, run_seed: fn(u64) -> Report) -> u8 {
    let from = args.from.unwrap_or_else(seeds::fresh);
    say(&format!("seeds from {from}\n"));
    let mut sum = Report::default();
    let mut passed = 0;
    let mut failed = 0;
    for seed in seeds::span(from, args.seeds) {
        crash::running_quorum_tables(name, seed);
        let report = run_seed(seed);
        sum.add(&report);
        match report.violation {
            Some(violation) => {
                failed += 1;
                say(&format!("FAILED seed {seed}: {violation}\n  {}\n", replay_command(name, seed)));
            }
            None => passed += 1,
        }
    }
    for (what, count) in &sum.counts {
        say(&format!("{count:>10}  {what}\n"));
    }
    say(&format!("{passed} passed, {failed} failed\n"));
    if failed == 0 { OK } else { VIOLATION }
}
