//! Results and statistics of simulator runs.

use crate::faults::FaultClass;
use crate::features::{Feature, Pairs};
use protocol::{Note, Path, RecoveryBranch};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A failed check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The checker's code, as defined in `tests/sim/README.md`.
    pub checker: &'static str,
    /// Description of the violation.
    pub verdict: String,
}

/// Event counts by name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Counters(BTreeMap<String, u64>);

impl Counters {
    /// Counts `note`.
    pub fn note(&mut self, note: Note) {
        let name = match note {
            Note::PathTaken(path) => format!("path {}", path.name()),
            Note::Recovery(branch) => format!("recovery {branch:?}"),
            other => format!("{other:?}"),
        };
        self.add(&name, 1);
    }

    /// Adds `count` to the counter `name`.
    pub fn add(&mut self, name: &str, count: u64) {
        if let Some(so_far) = self.0.get_mut(name) {
            *so_far += count;
        } else {
            self.0.insert(name.to_owned(), count);
        }
    }

    /// Returns the value of the counter `name`.
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// The counters by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (name.as_str(), *count))
    }

    /// Returns the coverage counters that are still zero: paths, recovery branches, fault classes, blind writes, range
    /// reads, load shedding, workers, holds, restores, the kinds of table and CQL oracle events.
    pub fn missing(&self) -> Vec<String> {
        let paths = [Path::Ephemeral, Path::Fast, Path::Medium, Path::Slow].map(|path| format!("path {}", path.name()));
        let branches = RecoveryBranch::ALL.map(|branch| format!("recovery {branch:?}"));
        let reads = ["BlindWrite", "keys listed", "range reads", "partition read in a range", "Shed"];
        let reads = reads.into_iter().chain([
            "Bundle",
            "Unbundled",
            "ephemeral read in a bundle",
            "cql members share a key",
            "bundle waits for members",
            "outcome refers to its body",
            "record shared",
            "EarlyRead",
            "drivers: Repeated",
            "drivers: Overtaken",
        ]);
        let reads = reads.chain(["BundleSplit", "bundle applied early", "progress checked beside a blocked key"]);
        let mixed = ["store called directly", "progress checked beside faulty nodes", "restore continued"];
        let others = reads.chain(mixed).chain(["quorum seeds", "hardened seeds"]).map(str::to_owned);
        let faults = FaultClass::ALL.map(FaultClass::counter);
        let replay = crate::cql::COUNTED.map(str::to_owned);
        paths
            .into_iter()
            .chain(branches)
            .chain(faults)
            .chain(others)
            .chain(replay)
            .filter(|name| self.get(name) == 0)
            .collect()
    }

    /// Every branch of recovery, and how often it was taken.
    pub fn recoveries(&self) -> impl Iterator<Item = (String, u64)> {
        let named = RecoveryBranch::ALL.map(|branch| format!("recovery {branch:?}"));
        named.into_iter().map(|name| (name.clone(), self.get(&name)))
    }

    /// Adds all counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(name, count)| self.add(name, *count));
    }
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, count)| writeln!(f, "  {name:<32} {count:>10}"))
    }
}

/// The result of running one seed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeedReport {
    /// The seed.
    pub seed: u64,
    /// Number of events processed.
    pub events: u64,
    /// Number of transactions started.
    pub txns: u64,
    /// Hash of all message deliveries and their times.
    pub trace_hash: u64,
    /// Hash of the order of message deliveries, without their times.
    pub shape_hash: u64,
    /// Ticks from healing a majority until it was quiescent, if the run had that phase.
    pub rest: Option<u64>,
    /// Coverage counters.
    pub counters: Counters,
    /// The first violation, if any.
    pub violation: Option<Violation>,
}

/// Aggregated results of many seeds.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Seeds run.
    pub seeds: u64,
    /// Number of events processed.
    pub events: u64,
    /// Number of transactions started.
    pub txns: u64,
    /// The largest event count of any seed.
    pub events_max: u64,
    /// Coverage counters.
    pub counters: Counters,
    /// Failing seeds and their violations.
    pub failures: Vec<(u64, Violation)>,
    pairs: Pairs,
    shapes: BTreeSet<u64>,
    rests: Vec<u64>,
}

impl Summary {
    /// Adds the result of one seed.
    pub fn take(&mut self, report: SeedReport) {
        self.seeds += 1;
        self.events += report.events;
        self.txns += report.txns;
        self.events_max = self.events_max.max(report.events);
        self.counters.merge(&report.counters);
        self.pairs.add_run(&report.counters);
        self.shapes.insert(report.shape_hash);
        self.rests.extend(report.rest);
        if let Some(violation) = report.violation {
            self.failures.push((report.seed, violation));
        }
    }

    /// Adds the results of `other`.
    pub fn merge(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.events += other.events;
        self.txns += other.txns;
        self.events_max = self.events_max.max(other.events_max);
        self.counters.merge(&other.counters);
        self.pairs.merge(&other.pairs);
        self.shapes.extend(other.shapes);
        self.rests.extend(other.rests);
        self.failures.extend(other.failures);
    }

    /// Returns the median, p99 and maximum ticks from healing a majority until it was quiescent.
    pub fn rests(&self) -> Option<[u64; 3]> {
        let mut rests = self.rests.clone();
        rests.sort_unstable();
        let last = rests.len().checked_sub(1)?;
        Some([rests[last / 2], rests[last * 99 / 100], rests[last]])
    }

    /// The pairs of features that no run has used together.
    pub fn unmet_pairs(&self) -> Vec<(Feature, Feature)> {
        self.pairs.unmet()
    }

    /// How many different orders of events were seen.
    pub fn distinct_traces(&self) -> usize {
        self.shapes.len()
    }
}
