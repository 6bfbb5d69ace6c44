//! Case files: the parameters and random decisions of a run, replayable without the generators that produced them.

use crate::options::{Language, Options, Overrides, Work};
use crate::report::{SeedReport, Violation};
use crate::tape::{Entries, Tape};
use crate::variation;
use crate::world::{World, stream};
use protocol::Mutant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A failing run that can be saved, shrunk and replayed.
///
/// `decisions` is keyed by decision point. A missing entry takes its default: messages arrive after one tick, journals
/// sync immediately, and nothing crashes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Case {
    /// Code of the checker that failed.
    pub checker: String,
    /// Description of the violation.
    pub verdict: String,
    /// The original seed, which regenerates the tables and initial rows of a CQL run.
    seed: String,
    is_cql: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mutant: Option<String>,
    #[serde(with = "signed")]
    pub(crate) decisions: Entries,
    pub(crate) options: Options,
}

/// Stores `u64` values as `i64`, because TOML integers are signed.
mod signed {
    use super::{BTreeMap, Entries};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(entries: &Entries, to: S) -> Result<S::Ok, S::Error> {
        let signed = |numbers: &Vec<u64>| numbers.iter().map(|number| *number as i64).collect::<Vec<_>>();
        entries.iter().map(|(name, numbers)| (name, signed(numbers))).collect::<BTreeMap<_, _>>().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Entries, D::Error> {
        let signed = BTreeMap::<String, Vec<i64>>::deserialize(from)?;
        let unsigned = |numbers: Vec<i64>| numbers.into_iter().map(|number| number as u64).collect();
        Ok(signed.into_iter().map(|(name, numbers)| (name, unsigned(numbers))).collect())
    }
}

impl Case {
    /// Runs `seed` and records its decisions. Returns `None` if no checker fails, or if the seed runs quorum tables,
    /// whose simulator records nothing.
    pub fn record(seed: u64, overrides: &Overrides) -> Option<Self> {
        if overrides.quorum_options(seed).is_some() {
            return None;
        }
        let world = match overrides.variation {
            Some(number) => variation::world(seed, number, overrides, None),
            None => World::with_tape(seed, Options::of_seed(seed, overrides), Tape::recording(), None),
        };
        let (options, decisions, report) = world.finish_for_replay(seed);
        let Violation { checker, verdict } = report.violation?;
        Some(Self {
            checker: checker.to_owned(),
            verdict,
            seed: seed.to_string(),
            is_cql: matches!(options.language, Language::Cql(_)),
            mutant: overrides.mutant.map(|mutant| format!("{mutant:?}")),
            decisions,
            options,
        })
    }

    /// Replays the case. Fails if the file has an invalid seed or an unknown mutant.
    pub fn replay(&self, print: Option<&mut dyn FnMut(&str)>) -> Result<SeedReport, String> {
        let seed: u64 = self.seed.parse().map_err(|error| format!("seed `{}`: {error}", self.seed))?;
        let parse_mutant = |name: &String| {
            let known = Mutant::ALL.into_iter().find(|mutant| format!("{mutant:?}") == *name);
            known.ok_or_else(|| format!("unknown mutant `{name}`"))
        };
        let mutant = self.mutant.as_ref().map(parse_mutant).transpose()?;
        let work = Some(if self.is_cql { Work::Cql } else { Work::ListAppend });
        let overrides = Overrides { work, mutant, ..Overrides::default() };
        let mut options = self.options.clone().placed();
        options.mutant = mutant;
        let options = options.with_language(&mut stream(seed, 7), &overrides);
        let tape = Tape::playing(self.decisions.clone());
        Ok(World::with_tape(seed, options, tape, print).finish(seed).1)
    }

    /// Whether a replay still fails the same checker.
    pub(crate) fn still_fails(&self) -> bool {
        let report = self.replay(None);
        report.is_ok_and(|report| report.violation.is_some_and(|found| found.checker == self.checker))
    }

    /// Returns the number of non-default decisions.
    pub fn decision_count(&self) -> usize {
        self.decisions.len()
    }

    /// Formats the non-default decisions, one per line.
    pub fn told(&self) -> Vec<String> {
        self.decisions.iter().map(|(name, numbers)| format!("{name} = {numbers:?}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Events, digests and verdict of a run.
    fn fingerprint(report: SeedReport) -> (u64, u64, u64, Option<Violation>) {
        (report.events, report.trace_hash, report.shape_hash, report.violation)
    }

    fn assert_tapes_replay(seeds: impl IntoIterator<Item = u64>) {
        for seed in seeds {
            let options = Options::of_seed(seed, &Overrides::default());
            let world = World::with_tape(seed, options, Tape::recording(), None);
            let (options, decisions, recorded) = world.finish_for_replay(seed);
            let (_, played) = World::with_tape(seed, options, Tape::playing(decisions), None).finish(seed);
            assert_eq!(fingerprint(recorded), fingerprint(played), "seed {seed}");
        }
    }

    fn assert_recording_changes_nothing(seeds: u64) {
        for seed in (1..=seeds).filter(|seed| Overrides::default().quorum_options(*seed).is_none()) {
            let options = Options::of_seed(seed, &Overrides::default());
            let (_, recorded) = World::with_tape(seed, options, Tape::recording(), None).finish(seed);
            assert_eq!(recorded, crate::run_seed(seed, &Overrides::default(), None), "seed {seed}");
        }
    }

    #[test]
    fn replaying_a_tape_reproduces_the_recorded_run() {
        // In seed 40, the clients stop using the keys of a lost disk.
        assert_tapes_replay((1..=12).chain([40]));
    }

    #[test]
    fn recording_changes_nothing() {
        assert_recording_changes_nothing(8);
    }

    mod exhaustive {
        #[test]
        #[ignore = "needs a minute"]
        fn tapes_of_many_seeds_replay_and_change_nothing() {
            super::assert_tapes_replay(1..=120);
            super::assert_recording_changes_nothing(30);
        }
    }
}
