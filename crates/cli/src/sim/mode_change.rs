//! `accordd sim mode-change`: a table's change from `'off'` to `'full'` under faults.

use super::hardened::VIOLATION;
use super::seeds::{self, parse_seed};
use super::{OK, crash, say};
use sim::mode_change::Report;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed. Defaults to the current time.
    #[arg(long, value_name = "SEED", value_parser = parse_seed)]
    from: Option<u64>,
}

pub(super) fn run(args: &Args) -> u8 {
    let from = args.from.unwrap_or_else(seeds::fresh);
    say(&format!("seeds from {from}\n"));
    let mut sum = Report::default();
    let mut failed = 0;
    for seed in seeds::span(from, args.seeds) {
        crash::running_mode_change(seed);
        let report = sim::mode_change::run(seed);
        sum.add(&report);
        if let Some(violation) = report.violation {
            failed += 1;
            say(&format!("FAILED seed {seed}: {violation}\n  {}\n", replay_command(seed)));
        }
    }
    for (what, count) in &sum.counts {
        say(&format!("{count:>10} {what}\n"));
    }
    say(&format!("{} passed, {failed} failed\n", args.seeds - failed));
    if failed == 0 { OK } else { VIOLATION }
}

/// The command that runs one seed again.
pub(super) fn replay_command(seed: u64) -> String {
    format!("accordd sim mode-change --from {seed} --seeds 1")
}
