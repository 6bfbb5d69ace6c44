//! A set of replication groups.

use serde::{Deserialize, Serialize};

/// A set of replication groups, with one bit for each.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct GroupSet([u64; 4]);

impl GroupSet {
    /// Whether `group` is in the set.
    #[inline]
    pub fn contains(&self, group: u8) -> bool {
        self.0[usize::from(group / 64)] & (1 << (group % 64)) != 0
    }

    /// Whether the set has no group.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The groups of both sets.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }
}

impl FromIterator<u8> for GroupSet {
    fn from_iter<I: IntoIterator<Item = u8>>(groups: I) -> Self {
        let mut set = Self::default();
        for group in groups {
            set.0[usize::from(group / 64)] |= 1 << (group % 64);
        }
        set
    }
}
