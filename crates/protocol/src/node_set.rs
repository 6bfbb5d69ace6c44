//! Sets of nodes.

use crate::id::NodeId;
use crate::paranoid;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::fmt;

/// A small sorted set of nodes. With ids below 64, counting the votes of a quorum takes a few bit operations.
#[derive(PartialEq, Eq, Default)]
pub struct NodeSet {
    /// A bit for each member with an id below 64.
    low: u64,
    /// The other members, ascending.
    high: SmallVec<NodeId, 4>,
}

/// The bit of `node` in [`NodeSet::low`], if it has one.
fn bit(node: NodeId) -> Option<u64> {
    1u64.checked_shl(node.0)
}

impl Clone for NodeSet {
    /// The derived function would copy the members one by one.
    #[inline]
    fn clone(&self) -> Self {
        Self {
            low: self.low,
            high: if self.high.is_empty() { SmallVec::new() } else { SmallVec::from(&self.high[..]) },
        }
    }
}

impl NodeSet {
    /// The empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds `node`; returns false if it was already a member.
    #[inline]
    pub fn insert(&mut self, node: NodeId) -> bool {
        let is_new = !self.contains(node);
        match bit(node) {
            Some(bit) => self.low |= bit,
            None if is_new => self.high.insert(self.high.partition_point(|other| *other < node), node),
            None => {}
        }
        paranoid!(self.is_canonical(), "equal sets have equal fields");
        is_new
    }

    /// Removes `node`; returns false if it was not a member.
    #[inline]
    pub fn remove(&mut self, node: NodeId) -> bool {
        let was_member = self.contains(node);
        match bit(node) {
            Some(bit) => self.low &= !bit,
            None => self.high.retain(|other| *other != node),
        }
        was_member
    }

    /// Whether `node` is a member.
    #[inline]
    pub fn contains(&self, node: NodeId) -> bool {
        bit(node).map_or_else(|| self.high.contains(&node), |bit| self.low & bit != 0)
    }

    /// The members, ascending.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = NodeId> + '_ {
        let mut rest = self.low;
        let low = std::iter::from_fn(move || {
            let lowest = (rest != 0).then(|| NodeId(rest.trailing_zeros()));
            rest &= rest.wrapping_sub(1);
            lowest
        });
        low.chain(self.high.iter().copied())
    }

    /// The number of members.
    #[inline]
    pub fn len(&self) -> usize {
        self.low.count_ones() as usize + self.high.len()
    }

    /// Whether the set is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.low == 0 && self.high.is_empty()
    }

    /// The size of the intersection with `other`.
    #[inline]
    pub fn count_in(&self, other: &Self) -> usize {
        (self.low & other.low).count_ones() as usize + self.high.iter().filter(|node| other.high.contains(node)).count()
    }

    /// The union with `other`.
    #[inline]
    pub fn union(&self, other: &Self) -> Self {
        let mut all = self.clone();
        all.low |= other.low;
        for node in &other.high {
            all.insert(*node);
        }
        paranoid!(all.len() + self.count_in(other) == self.len() + other.len(), "a union counts a shared node once");
        all
    }

    /// The members that are not in `other`.
    #[inline]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.low &= !other.low;
        rest.high.retain(|node| !other.high.contains(node));
        paranoid!(rest.len() + self.count_in(other) == self.len(), "a difference loses exactly the shared nodes");
        rest
    }

    fn is_canonical(&self) -> bool {
        self.high.is_sorted_by(|one, next| one < next) && self.high.iter().all(|node| bit(*node).is_none())
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let mut set = Self::new();
        for node in nodes {
            match bit(node) {
                Some(bit) => set.low |= bit,
                None => set.high.push(node),
            }
        }
        if set.high.len() > 1 {
            set.high.sort_unstable();
            set.high.dedup();
        }
        paranoid!(set.is_canonical(), "equal sets have equal fields");
        set
    }
}

/// Sets are ordered as the lists of their members.
impl Ord for NodeSet {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other.iter())
    }
}

impl PartialOrd for NodeSet {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Serialize for NodeSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.iter().collect::<SmallVec<NodeId, 8>>().as_slice().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NodeSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<NodeId>::deserialize(deserializer).map(Self::from_iter)
    }
}

impl fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
