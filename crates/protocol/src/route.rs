//! Routes: the keys and ranges that a transaction touches.

use crate::key::{Key, Range};
use crate::{Micros, few};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::sync::Arc;

/// All keys of a transaction, sorted and unique, and its home key. A sync point has ranges instead.
///
/// A node that knows the route can find every participating replica and recover the transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Route(Arc<RouteData>);

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
struct RouteData {
    #[serde(with = "few")]
    keys: SmallVec<Key, 2>,
    ranges: Vec<Range>,
    home: u16,
}

impl Route {
    /// A route over `keys` (sorted and made unique here) with the home at `home`, one of them.
    ///
    /// Panics if `home` is not among the keys; the caller chose it from them.
    pub fn of_keys(keys: Vec<Key>, home: &Key) -> Self {
        let mut keys = SmallVec::from_vec(keys);
        keys.sort_unstable();
        keys.dedup();
        let home = keys.binary_search(home).expect("the home key is one of the transaction's keys");
        Self(Arc::new(RouteData { keys, ranges: Vec::new(), home: home as u16 }))
    }

    /// `None` unless the keys are sorted and unique, and `home` is the index of one.
    pub(crate) fn of_sorted(keys: SmallVec<Key, 2>, home: u16) -> Option<Self> {
        let route = Self(Arc::new(RouteData { keys, ranges: Vec::new(), home }));
        route.is_well_formed().then_some(route)
    }

    pub(crate) fn home_index(&self) -> u16 {
        self.0.home
    }

    /// The route of a sync point over whole shards; it has no keys and no home.
    pub fn of_ranges(ranges: &[Range]) -> Self {
        Self(Arc::new(RouteData { keys: SmallVec::new(), ranges: ranges.to_vec(), home: 0 }))
    }

    /// All keys, sorted.
    #[inline]
    pub fn keys(&self) -> &[Key] {
        &self.0.keys
    }

    /// All ranges.
    pub fn ranges(&self) -> &[Range] {
        &self.0.ranges
    }

    /// The home key. The replicas of its shard monitor the transaction's progress.
    pub fn home(&self) -> &Key {
        &self.0.keys[usize::from(self.0.home)]
    }

    /// Whether a decoded route has sorted, unique keys and a valid home key.
    pub fn is_well_formed(&self) -> bool {
        let RouteData { keys, ranges, home } = &*self.0;
        let has_home = usize::from(*home) < keys.len() || (keys.is_empty() && !ranges.is_empty());
        has_home && keys.is_sorted_by(|one, next| one < next)
    }
}

/// Some of the keys of a transaction, when the rest may be unknown.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Participants {
    keys: Arc<[Key]>,
}

impl Participants {
    /// Participants over `keys`, sorted and made unique here.
    pub fn of_keys(mut keys: Vec<Key>) -> Self {
        keys.sort_unstable();
        keys.dedup();
        Self { keys: keys.into() }
    }

    /// The keys, sorted.
    #[inline]
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// Whether the decoded keys are sorted and unique.
    pub fn is_well_formed(&self) -> bool {
        self.keys.is_sorted_by(|one, next| one < next)
    }
}

/// What a message is addressed to: the full route where it is known, else some participants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scope {
    /// All keys of the transaction.
    Full(Route),
    /// The keys that the sender knows.
    Part(Participants),
}

/// A timeout counts once more for this many keys of its transaction.
const KEYS_PER_TIMEOUT: u64 = 1024;

impl Scope {
    /// Lengthens a timeout for a transaction on many keys. Each of its messages takes a replica long, so early repeats
    /// and recoveries would only add to the queue that it waits in.
    pub fn stretch(&self, timeout: Micros) -> Micros {
        Micros(timeout.0.saturating_mul(1 + self.keys().len() as u64 / KEYS_PER_TIMEOUT))
    }

    /// The keys named, sorted.
    #[inline]
    pub fn keys(&self) -> &[Key] {
        match self {
            Self::Full(route) => route.keys(),
            Self::Part(participants) => participants.keys(),
        }
    }

    /// The scope of a request by id alone, which goes to every store of a node.
    pub fn nowhere() -> Self {
        Self::Part(Participants::of_keys(Vec::new()))
    }

    /// Whether the scope is an empty set of participants.
    pub fn is_nowhere(&self) -> bool {
        matches!(self, Self::Part(participants) if participants.keys().is_empty())
    }

    /// The full route, if known.
    pub fn route(&self) -> Option<&Route> {
        match self {
            Self::Full(route) => Some(route),
            Self::Part(_) => None,
        }
    }
}
