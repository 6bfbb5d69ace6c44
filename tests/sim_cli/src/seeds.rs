//! Selects and parses simulation seeds.

use super::choice::{Choice, GeneratorName, LayoutName, WORKERS_MAX, WorkName};
use crate::Error;
use clap::ValueEnum;
use std::path::Path;

/// The default first seed: the wall clock in microseconds.
pub(super) fn fresh() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64)
}

/// Threads that can run at once.
pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// `count` consecutive seeds starting at `from`, wrapping around at `u64::MAX`.
pub(super) fn span(from: u64, count: u64) -> impl Iterator<Item = u64> {
    (0..count).map(move |at| from.wrapping_add(at))
}

/// Reads a seed in decimal or, after `0x`, hexadecimal digits.
pub(super) fn parse_seed(text: &str) -> Result<u64, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    parsed.map_err(|error| format!("invalid seed `{text}`: {error}"))
}

/// Reads a seed file. Each line has a seed and optional flags (`generator=island layout=five work=cql`). `#` starts a
/// comment.
pub(super) fn read_file(path: &Path) -> Result<Vec<(u64, Choice)>, Error> {
    let name = path.display();
    let text =
        std::fs::read_to_string(path).map_err(|error| Error::Config(format!("{name}: cannot be read: {error}")))?;
    let wrong = |line: usize, reason: String| Error::Config(format!("{name}:{}: {reason}", line + 1));
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let lines = text.lines().enumerate().map(|(at, line)| (at, line.split('#').next().unwrap_or("").trim()));
    let seeds = lines
        .filter(|(_, line)| !line.is_empty())
        .map(|(at, line)| parse_line(line).map_err(|reason| wrong(at, reason)))
        .collect::<Result<Vec<_>, Error>>()?;
    if seeds.is_empty() {
        return Err(Error::Config(format!("{name}: the file contains no seeds; list one per line")));
    }
    Ok(seeds)
}

fn invalid_flag(word: &str) -> String {
    format!(
        "`{word}`: write generator=NAME, layout=NAME, work=NAME, privileged=BOOL, shedding=BOOL, workers=N, \
         counters=BOOL, holds=BOOL, bundles=BOOL, extremes=BOOL, programs=BOOL, drivers=BOOL, regions=BOOL, \
         feed=BOOL or variation=N, where BOOL is true or false"
    )
}

fn parse_line(line: &str) -> Result<(u64, Choice), String> {
    let mut words = line.split_whitespace();
    let seed = parse_seed(words.next().unwrap_or(""))?;
    let mut choice = Choice::default();
    for word in words {
        match word.split_once('=') {
            Some(("generator", name)) => choice.generator = Some(GeneratorName::from_str(name, false)?),
            Some(("layout", name)) => choice.layout = Some(LayoutName::from_str(name, false)?),
            Some(("work", name)) => choice.work = Some(WorkName::from_str(name, false)?),
            Some(("privileged", value)) => choice.privileged = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("shedding", value)) => choice.shedding = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("workers", value)) => {
                let count = value.parse().ok().filter(|count| (1..=WORKERS_MAX).contains(count));
                choice.workers = Some(count.ok_or_else(|| format!("`{word}`: write 1 to {WORKERS_MAX} workers"))?);
            }
            Some(("counters", value)) => choice.counters = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("holds", value)) => choice.holds = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("bundles", value)) => choice.bundles = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("extremes", value)) => choice.extremes = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("programs", value)) => choice.programs = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("drivers", value)) => choice.drivers = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("regions", value)) => choice.regions = Some(value.parse().map_err(|_| invalid_flag(word))?),
            Some(("feed", value)) => choice.feed = value.parse().map_err(|_| invalid_flag(word))?,
            Some(("variation", value)) => choice.variation = Some(value.parse().map_err(|_| invalid_flag(word))?),
            _ => return Err(invalid_flag(word)),
        }
    }
    Ok((seed, choice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_read_in_both_bases() {
        assert_eq!(parse_seed("0x10"), Ok(16));
        assert_eq!(parse_seed("18446744073709551615"), Ok(u64::MAX));
        assert!(parse_seed("-1").is_err() && parse_seed("").is_err());
    }

    #[test]
    fn span_wraps_around() {
        assert_eq!(span(u64::MAX, 3).collect::<Vec<_>>(), [u64::MAX, 0, 1]);
    }

    #[test]
    fn line_of_a_seed_file_carries_its_flags() {
        let (seed, choice) = parse_line(
            "7 generator=island layout=three-two-shards work=cql privileged=false shedding=true variation=3",
        )
        .expect("valid");
        let flags =
            " --generator island --layout three-two-shards --work cql --privileged false --shedding true --variation 3";
        assert_eq!((seed, choice.to_string()), (7, flags.to_owned()));
        assert_eq!(parse_line("7").expect("valid").1, Choice::default());
        let mixed = parse_line("7 workers=2 counters=true holds=false").expect("valid").1;
        assert_eq!(mixed.to_string(), " --workers 2 --counters true --holds false");
        assert_eq!(parse_line("7 feed=true").expect("valid").1.to_string(), " --feed");
        assert!(parse_line("7 workers=0").is_err());
        assert!(parse_line("7 island").is_err() && parse_line("7 layout=eight").is_err());
    }

    #[test]
    fn seed_file_may_have_a_byte_order_mark_and_any_line_ending() {
        let path = std::env::temp_dir().join(format!("accordd-seed-file-{}", std::process::id()));
        std::fs::write(&path, "\u{feff}1\r\n# comment\r2\n").expect("write the file");
        assert_eq!(read_file(&path).expect("a valid file"), [1, 2].map(|seed| (seed, Choice::default())));
        std::fs::remove_file(path).expect("remove the file");
    }
}
