//! The features that a run may combine, and which of them have met in one run.

use crate::report::Counters;
use serde::{Deserialize, Serialize};

/// Something that users turn on or do, and that must stay right beside everything else.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Transactions of Accord.
    Transactions,
    /// Bundles of transactions.
    Bundles,
    /// Reads and writes of quorum tables.
    QuorumTables,
    /// Hardened tables with verifying clients.
    HardenedTables,
    /// Conditions on hardened tables.
    SerialTables,
    /// Conditions and serial reads on quorum tables.
    Conditions,
    /// Logged batches, also over both quorum and transactional tables.
    BatchLog,
    /// The change of a quorum table into a transactional one.
    ModeChange,
    /// A consumer of the feed.
    Feed,
    /// A backup and its restore.
    Backups,
    /// Changes of the members and the replication factors.
    Moves,
    /// The loss and the rebuild of a disk.
    LostDisks,
    /// A continuous backup, and a restore from it.
    Capture,
    /// `accordd check`. It runs only together with extremes.
    Checks,
    /// Keys from references, views, unique indexes, row images and interactive transactions.
    Programs,
    /// Reads of snapshots. They run only together with extremes.
    Snapshots,
    /// Three regions, of which whole ones are lost and return.
    Regions,
}

impl Feature {
    /// Every feature.
    pub const ALL: [Self; 17] = [
        Self::Transactions,
        Self::Bundles,
        Self::QuorumTables,
        Self::HardenedTables,
        Self::SerialTables,
        Self::Conditions,
        Self::BatchLog,
        Self::ModeChange,
        Self::Feed,
        Self::Backups,
        Self::Moves,
        Self::LostDisks,
        Self::Capture,
        Self::Checks,
        Self::Programs,
        Self::Snapshots,
        Self::Regions,
    ];

    /// The counter which shows that a run has used the feature, and has not merely turned it on.
    const fn counter(self) -> &'static str {
        match self {
            Self::Transactions => "executed live",
            Self::Bundles => "Bundle",
            Self::QuorumTables => "statements that quorums served",
            Self::HardenedTables => "statements on hardened tables",
            Self::SerialTables => "quorum: conditions that held",
            Self::Conditions => "conditions that quorums applied",
            Self::BatchLog => "logged batches",
            Self::ModeChange => "ranges converted",
            Self::Feed => "feed change",
            Self::Backups => "backup taken",
            Self::Moves => "move begun",
            Self::LostDisks => "disk rebuilt",
            Self::Capture => "capture: cluster restored",
            Self::Snapshots => "snapshot: lists read",
            Self::Regions => "electorate shrunk",
            Self::Checks => "check: rows",
            Self::Programs => "programs: view compared",
        }
    }
}

/// A set of features.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Features(u32);

impl Features {
    /// Whether the set has `feature`.
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >> feature as u32 & 1 == 1
    }

    /// The set with `feature`.
    #[must_use]
    pub const fn with(self, feature: Feature) -> Self {
        Self(self.0 | 1 << feature as u32)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0 == 0
    }

    /// The features that the run with these counters has used.
    fn used(counters: &Counters) -> Self {
        Feature::ALL.into_iter().filter(|feature| counters.get(feature.counter()) > 0).collect()
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        features.into_iter().fold(Self::default(), Self::with)
    }
}

/// For each feature, those that some run has used together with it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pairs([Features; Feature::ALL.len()]);

impl Pairs {
    pub(crate) fn add_run(&mut self, counters: &Counters) {
        let used = Features::used(counters);
        for feature in Feature::ALL.into_iter().filter(|feature| used.has(*feature)) {
            self.0[feature as usize].0 |= used.0;
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(other.0) {
            own.0 |= other.0;
        }
    }

    /// The pairs that no run has used together.
    pub(crate) fn unmet(&self) -> Vec<(Feature, Feature)> {
        let mut unmet = Vec::new();
        for (index, one) in Feature::ALL.into_iter().enumerate() {
            let others = Feature::ALL.into_iter().skip(index + 1);
            unmet.extend(others.filter(|other| !self.0[index].has(*other)).map(|other| (one, other)));
        }
        unmet
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_features_meet_only_in_one_run() {
        let mut pairs = Pairs::default();
        for absent in [Feature::Feed, Feature::Backups] {
            let mut counters = Counters::default();
            for feature in Feature::ALL {
                counters.add(feature.counter(), (feature != absent).into());
            }
            pairs.add_run(&counters);
        }
        assert_eq!(pairs.unmet(), [(Feature::Feed, Feature::Backups)]);
    }
}
