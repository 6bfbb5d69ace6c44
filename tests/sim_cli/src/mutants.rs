//! `accordd-sim mutants`: shows which checker catches each injected bug, and after how many seeds.

use super::choice::Choice;
use super::seeds::parse_seed;
use super::{FAILED, OK, crash, say};
use sim::Mutant;
use sim::mutants::Search;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    /// Maximum number of seeds per bug. By default each bug has its own limit.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_seeds: Option<u64>,
    /// First seed.
    #[arg(long, value_name = "SEED", default_value = "1", value_parser = parse_seed)]
    from: u64,
    /// Test only the bugs whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Use only the checkers that rely on client-visible behaviour.
    #[arg(long)]
    black_box: bool,
}

/// Tests each mutant and prints one table row for it.
pub(super) fn run(args: &Args) -> u8 {
    let mut survivors = 0;
    say(&format!("{:<28} {:<8} {:>8}  caught by\n", "bug", "faults", "after"));
    let wanted = |name: &str| args.only.as_ref().is_none_or(|text| name.contains(text.as_str()));
    for mutant in Mutant::ALL.into_iter().filter(|mutant| wanted(&format!("{mutant:?}"))) {
        let search = if args.black_box { Search::from_outside(mutant) } else { Search::of(mutant) };
        let search = Search { limit: args.max_seeds.unwrap_or(search.limit), ..search };
        let (name, faults) = (format!("{mutant:?}"), format!("{:?}", search.generator));
        match search.run(mutant, args.from, |seed| crash::running(seed, &Choice::default())) {
            Some((seed, count, checker)) => {
                say(&format!("{name:<28} {faults:<8} {count:>8}  {checker} (seed {seed})\n"));
            }
            None => {
                survivors += 1;
                say(&format!("{name:<28} {faults:<8} {:>8}  no checker: SURVIVED\n", search.limit));
            }
        }
    }
    if survivors > 0 { FAILED } else { OK }
}

/// Parses the name of a mutant.
pub(super) fn parse(text: &str) -> Result<Mutant, String> {
    let known = Mutant::ALL.into_iter().find(|mutant| format!("{mutant:?}") == text);
    known.ok_or_else(|| format!("unknown mutant `{text}`; `accordd-sim mutants` lists the names"))
}
