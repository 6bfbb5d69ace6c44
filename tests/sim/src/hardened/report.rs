//! The results of runs.

use super::Misbehaviour;
use std::collections::BTreeMap;
use std::fmt;

/// A property that every run must have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Check {
    /// Correct clients read, and correct replicas store, only what a client was allowed to write.
    Authenticity,
    /// A read includes every write and read that completed before it began.
    Freshness,
    /// A completed write is on a quorum, less the liars, also after every move and refill.
    Durability,
    /// The conditional writes of a partition apply one after the other, each once and whole, and only if they say so.
    Seriality,
    /// No correct node accuses a correct node or client.
    Accusation,
    /// Every statement of a correct client succeeds once the network has healed, although the lies go on. Every
    /// move and refill ends.
    Liveness,
    /// The correct replicas end up with the same data.
    Convergence,
    /// Without faults, Full-Sym mode verifies no signature.
    Cost,
    /// A check of Accord or of the cluster's agents, in a run that has those.
    Cluster,
}

/// A failed check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The seed of the run.
    pub seed: u64,
    /// The check.
    pub check: Check,
    /// What was observed.
    pub what: String,
}

/// The sum of one or more runs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Runs.
    pub seeds: u64,
    /// Statements that correct clients completed.
    pub operations: u64,
    /// How often each misbehaviour changed, withheld or added something.
    pub acted: BTreeMap<Misbehaviour, u64>,
    /// How often faults and paths of the protocol occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// The first violation of each run that had one.
    pub violations: Vec<Violation>,
}

impl Report {
    /// Adds other runs.
    pub fn merge(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.operations += other.operations;
        other.acted.into_iter().for_each(|(lie, count)| *self.acted.entry(lie).or_default() += count);
        other.counts.into_iter().for_each(|(name, count)| self.add(name, count));
        self.violations.extend(other.violations);
        self.violations.sort_by_key(|violation| violation.seed);
    }

    /// The counter with this name.
    pub fn count(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, name: &'static str, count: u64) {
        *self.counts.entry(name).or_default() += count;
    }
}

/// Writes the counters, one per line.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts.iter().try_for_each(|(name, count)| writeln!(f, "{count:>12}  {name}"))?;
        writeln!(f, "misbehaviours:")?;
        let acted = |lie| self.acted.get(lie).copied().unwrap_or(0);
        Misbehaviour::ALL.iter().try_for_each(|lie| writeln!(f, "{:>12}  {lie:?}", acted(lie)))
    }
}
