//! The round trips from one node to its distant peers.

use crate::id::NodeId;
use crate::node_set::NodeSet;
use crate::time::Micros;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The peers that are not at this node's site, each with its round trip. All other nodes have a distance of zero.
///
/// Peers that are about equally far have the same value, so that requests still spread over them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Distances(Vec<(NodeId, Micros)>);

impl Distances {
    /// A shorter round trip counts as zero. The zones of one region are nearer than this.
    pub const MIN: Micros = Micros::from_millis(5);

    /// Those of a cluster at one site.
    pub const NONE: &Self = &Self(Vec::new());

    /// Groups the measured round trips.
    pub fn new(measured: impl IntoIterator<Item = (NodeId, Micros)>) -> Self {
        let mut peers = Vec::from_iter(measured.into_iter().filter(|(_, time)| *time >= Self::MIN));
        peers.sort_unstable_by_key(|(_, time)| *time);
        let mut shared = Micros(0);
        for (_, time) in &mut peers {
            if *time > shared + Self::tolerance(shared) {
                shared = *time;
            }
            *time = shared;
        }
        peers.sort_unstable();
        Self(peers)
    }

    fn tolerance(time: Micros) -> Micros {
        Micros(time.0 / 8).max(Micros::from_millis(2))
    }

    /// Whether the `measured` round trip to `node` is close enough to its distance. Noise then changes no choice.
    pub fn fits(&self, node: NodeId, measured: Micros) -> bool {
        let known = self.to(node);
        let slack = Self::tolerance(known) + Self::tolerance(known);
        if known == Micros(0) { measured < Self::MIN } else { measured + slack >= known && measured <= known + slack }
    }

    /// Whether all peers are at this node's site.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The round trip to `node`.
    #[inline]
    pub fn to(&self, node: NodeId) -> Micros {
        self.0.iter().find(|(peer, _)| *peer == node).map_or(Micros(0), |(_, time)| *time)
    }

    /// The longest round trip.
    #[inline]
    pub fn farthest(&self) -> Micros {
        self.0.iter().map(|(_, time)| *time).max().unwrap_or_default()
    }

    /// The longest round trip to one of `nodes`.
    #[inline]
    pub fn farthest_of(&self, nodes: &NodeSet) -> Micros {
        self.0.iter().filter(|(peer, _)| nodes.contains(*peer)).map(|(_, time)| *time).max().unwrap_or_default()
    }

    /// The time in which the nearest `count` of `nodes` can answer, or all of them if they are fewer.
    pub fn to_nearest(&self, nodes: &NodeSet, count: usize) -> Micros {
        let mut times: SmallVec<Micros, 9> = nodes.iter().map(|node| self.to(node)).collect();
        times.sort_unstable();
        times.into_iter().take(count).next_back().unwrap_or_default()
    }

    /// The peers that are farther away than `time`.
    pub fn beyond(&self, time: Micros) -> NodeSet {
        self.0.iter().filter(|(_, distance)| *distance > time).map(|(peer, _)| *peer).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_round_trips_are_equal_and_short_ones_are_zero() {
        let measured = [1, 4, 61, 60, 66, 180, 240].map(Micros::from_millis);
        let distances = Distances::new((1..).map(NodeId).zip(measured));
        let all = NodeSet::from_iter((1..=7).map(NodeId));
        assert_eq!(Vec::from_iter(all.iter().map(|node| distances.to(node).0 / 1000)), [0, 0, 60, 60, 60, 180, 240]);
        assert!(all.iter().zip(measured).all(|(node, time)| distances.fits(node, time)));
        assert!(!distances.fits(NodeId(3), Micros::from_millis(80)) && !distances.fits(NodeId(1), Distances::MIN));
        assert_eq!([2, 3, 6, 9].map(|count| distances.to_nearest(&all, count).0 / 1000), [0, 60, 180, 240]);
    }
}
