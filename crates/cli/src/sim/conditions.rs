//! `accordd sim conditions`: conditions, logged batches and local consistency levels on quorum tables.

use super::hardened::VIOLATION;
use super::seeds::{self, parse_seed};
use super::{OK, crash, say};
use std::collections::BTreeMap;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed. Defaults to the current time.
    #[arg(long, value_name = "SEED", value_parser = parse_seed)]
    from: Option<u64>,
}

/// The command that runs one seed again.
pub(super) fn replay_command(seed: u64) -> String {
    format!("accordd sim conditions --from {seed} --seeds 1")
}

pub(super) fn run(args: &Args) -> u8 {
    let from = args.from.unwrap_or_else(seeds::fresh);
    say(&format!("seeds from {from}\n"));
    let mut counts = BTreeMap::<&str, u64>::new();
    let mut passed = 0;
    let mut failed = 0;
    for seed in seeds::span(from, args.seeds) {
        crash::running_conditions(seed);
        let report = sim::conditions::run(seed, None);
        for (what, count) in report.counts {
            *counts.entry(what).or_default() += count;
        }
        match report.violation {
            Some(what) => {
                failed += 1;
                say(&format!("FAILED seed {seed}: {what}\n  {}\n", replay_command(seed)));
            }
            None => passed += 1,
        }
    }
    for (what, count) in counts {
        say(&format!("{count:>10}  {what}\n"));
    }
    say(&format!("{passed} passed, {failed} failed\n"));
    if failed == 0 { OK } else { VIOLATION }
}
