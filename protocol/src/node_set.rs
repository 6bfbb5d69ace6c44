//! Sets of nodes.

use crate::id::NodeId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use std::fmt;

/// A small sorted set of nodes.
#[derive(PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct NodeSet(SmallVec<[NodeId; 4]>);

impl Clone for NodeSet {
    /// The derived function would copy the members one by one.
    fn clone(&self) -> Self {
        Self(SmallVec::from_slice(&self.0))
    }
}

impl NodeSet {
    /// The empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds `node`; returns false if it was already a member.
    pub fn insert(&mut self, node: NodeId) -> bool {
        match self.0.binary_search(&node) {
            Ok(_) => false,
            Err(at) => {
                self.0.insert(at, node);
                true
            }
        }
    }

    /// Removes `node`; returns false if it was not a member.
    pub fn remove(&mut self, node: NodeId) -> bool {
        self.0.binary_search(&node).map(|at| self.0.remove(at)).is_ok()
    }

    /// Whether `node` is a member.
    pub fn contains(&self, node: NodeId) -> bool {
        self.0.contains(&node)
    }

    /// The members, ascending.
    pub fn iter(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.0.iter().copied()
    }

    pub(crate) fn as_slice(&self) -> &[NodeId] {
        &self.0
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The size of the intersection with `other`.
    pub fn count_in(&self, other: &Self) -> usize {
        self.0.iter().filter(|node| other.contains(**node)).count()
    }

    /// The union with `other`.
    pub fn union(&self, other: &Self) -> Self {
        if self.is_empty() { other.clone() } else { self.iter().chain(other.iter()).collect() }
    }

    /// The members that are not in `other`.
    pub fn without(&self, other: &Self) -> Self {
        self.iter().filter(|node| !other.contains(*node)).collect()
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let mut nodes: SmallVec<[NodeId; 4]> = nodes.into_iter().collect();
        if !nodes.is_sorted_by(|one, next| one < next) {
            nodes.sort_unstable();
            nodes.dedup();
        }
        Self(nodes)
    }
}

impl Serialize for NodeSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_slice().serialize(serializer)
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
