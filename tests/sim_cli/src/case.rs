//! `accordd-sim shrink SEED -o case.toml`, and the replay of such a file.

use super::choice::Choice;
use super::seeds::parse_seed;
use super::{OK, crash, say, verdict};
use crate::Error;
use sim::{Case, shrink};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Maximum number of decisions printed. The case file contains all of them.
const PRINTED_MAX: usize = 40;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    #[arg(value_parser = parse_seed)]
    seed: u64,
    /// Where the smallest failing case is written.
    #[arg(short, long, value_name = "FILE", default_value = "case.toml")]
    output: PathBuf,
    /// Stop shrinking after this many seconds.
    #[arg(long, value_name = "S", default_value_t = 60)]
    seconds: u64,
    /// Inject this bug.
    #[cfg(feature = "mutants")]
    #[arg(long, value_name = "BUG", value_parser = super::mutants::parse)]
    mutant: Option<sim::Mutant>,
    #[command(flatten)]
    choice: Choice,
}

/// Shrinks a failing seed and writes the result to a case file.
///
/// # Errors
/// The seed runs quorum tables, or the file cannot be written.
pub(super) fn cut(args: &Args) -> Result<u8, Error> {
    crash::running(args.seed, &args.choice);
    let overrides = args.choice.overrides();
    #[cfg(feature = "mutants")]
    let overrides = sim::Overrides { mutant: args.mutant, ..overrides };
    if overrides.quorum_options(args.seed).is_some() {
        let seed = args.seed;
        return Err(Error::Config(format!("seed {seed} runs quorum or hardened tables, whose runs cannot be shrunk")));
    }
    let Some(case) = Case::record(args.seed, &overrides) else {
        say(&format!("seed {}: no failure found\n", args.seed));
        return Ok(OK);
    };
    let (before, end) = (case.decision_count(), Instant::now() + Duration::from_secs(args.seconds));
    let small = shrink(case, &mut || Instant::now() < end);
    write(&args.output, &small)?;
    say(&describe(&small, before, &args.output));
    Ok(verdict::code_of(&small.checker))
}

fn describe(case: &Case, before: usize, output: &Path) -> String {
    let mut text = format!("FAILED {}: {}\n", case.checker, case.verdict);
    let _ = writeln!(text, "{} of {before} decisions are left:", case.decision_count());
    let lines = case.told();
    lines.iter().take(PRINTED_MAX).for_each(|line| _ = writeln!(text, "  {line}"));
    if lines.len() > PRINTED_MAX {
        let _ = writeln!(text, "  and {} more", lines.len() - PRINTED_MAX);
    }
    let _ = writeln!(text, "all other decisions take their default\n  accordd-sim replay {} --trace", output.display());
    text
}

fn write(path: &Path, case: &Case) -> Result<(), Error> {
    let text = toml::to_string(case).map_err(|error| Error::Config(format!("the case cannot be written: {error}")))?;
    std::fs::write(path, text).map_err(|error| Error::Config(format!("{}: cannot be written: {error}", path.display())))
}

/// Replays the case file at `path`.
///
/// # Errors
/// The file is unreadable or invalid.
pub(super) fn replay(path: &Path, is_traced: bool) -> Result<u8, Error> {
    let wrong = |why: String| Error::Config(format!("{}: {why}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| wrong(format!("cannot be read: {error}")))?;
    let case: Case = toml::from_str(&text).map_err(|error| wrong(format!("invalid case file: {error}")))?;
    let mut print = |line: &str| say(&format!("{line}\n"));
    let report = case.replay(is_traced.then_some(&mut print)).map_err(wrong)?;
    say(&super::describe(&report));
    Ok(report.violation.map_or(OK, |found| verdict::code_of(found.checker)))
}
