//! The horizons of replication groups that purge ahead of the rest of the tree.

use protocol::Hlc;
use std::collections::BTreeMap;

/// A blocked shard stops the tree's horizon until an absent node returns. The other groups then have their own.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupHorizons(pub BTreeMap<u8, Hlc>);

impl GroupHorizons {
    /// Zero if `group` has no horizon of its own.
    pub fn of(&self, group: u8) -> Hlc {
        self.0.get(&group).copied().unwrap_or_default()
    }

    /// What both of two stores allow.
    #[must_use]
    pub fn common(self, other: Self) -> Self {
        Self(self.0.into_iter().map(|(group, horizon)| (group, horizon.min(other.of(group)))).collect())
    }

    /// Lowers each horizon to `limit`.
    #[must_use]
    pub fn at_most(self, limit: Hlc) -> Self {
        Self(self.0.into_iter().map(|(group, horizon)| (group, horizon.min(limit))).collect())
    }

    /// Raises the horizons to `newer`, and drops those that the horizon of the whole `tree` has reached.
    pub(crate) fn advance(&mut self, newer: &Self, tree: Hlc) {
        for (group, horizon) in &newer.0 {
            self.0.insert(*group, self.of(*group).max(*horizon));
        }
        self.0.retain(|_, horizon| *horizon > tree);
    }
}
