//! The arrangements of nodes and shards that a run can use.

use protocol::{Epoch, NodeId, NodeSet, Range, Shard, Token, Topology};
use serde::{Deserialize, Serialize};

/// The cluster topology.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Layout {
    /// Three nodes, one shard.
    Three,
    /// Three nodes, two shards with the same replicas.
    ThreeTwoShards,
    /// Four nodes, shards {1,2,3} and {2,3,4}.
    FourOverlapping,
    /// Five nodes, shards {1,2,3} and {3,4,5}.
    FiveOverlapping,
    /// Six nodes, disjoint shards of three.
    SixDisjoint,
    /// Five nodes, one shard.
    Five,
    /// Seven nodes, one shard.
    Seven,
    /// Nine nodes, one shard.
    Nine,
    /// Three nodes, shards {1,2} and {2,3}.
    Pairs,
    /// Four nodes, shards {1,2} and {2,3,4}.
    PairAndTriple,
    /// Three nodes, shards {1,2} and {3}.
    PairAndSingle,
}

impl Layout {
    pub(crate) const DRAWN: [Self; 7] = [
        Self::Three,
        Self::ThreeTwoShards,
        Self::FourOverlapping,
        Self::FiveOverlapping,
        Self::SixDisjoint,
        Self::Five,
        Self::Seven,
    ];

    /// A layout with at least `count` nodes, for a run that takes only that number from it.
    pub(crate) const fn with_nodes(count: u32) -> Self {
        match count {
            ..=4 => Self::FourOverlapping,
            5 => Self::Five,
            6 => Self::SixDisjoint,
            7 => Self::Seven,
            _ => Self::Nine,
        }
    }

    pub(crate) fn node_count(self) -> u32 {
        match self {
            Self::Three | Self::ThreeTwoShards | Self::Pairs | Self::PairAndSingle => 3,
            Self::FourOverlapping | Self::PairAndTriple => 4,
            Self::FiveOverlapping | Self::Five => 5,
            Self::SixDisjoint => 6,
            Self::Seven => 7,
            Self::Nine => 9,
        }
    }

    pub(crate) fn shards(self) -> Vec<Vec<u32>> {
        let all = (1..=self.node_count()).collect();
        match self {
            Self::Three | Self::Five | Self::Seven | Self::Nine => vec![all],
            Self::ThreeTwoShards => vec![all.clone(), all],
            Self::FourOverlapping => vec![vec![1, 2, 3], vec![2, 3, 4]],
            Self::FiveOverlapping => vec![vec![1, 2, 3], vec![3, 4, 5]],
            Self::SixDisjoint => vec![vec![1, 2, 3], vec![4, 5, 6]],
            Self::Pairs => vec![vec![1, 2], vec![2, 3]],
            Self::PairAndTriple => vec![vec![1, 2], vec![2, 3, 4]],
            Self::PairAndSingle => vec![vec![1, 2], vec![3]],
        }
    }

    /// One shard on all nodes, of which the first `count` are its electorate.
    pub(crate) fn with_electors(self, count: u32) -> Topology {
        let all = protocol::Replicas::of((1..=self.node_count()).map(NodeId).collect());
        let replicas = protocol::Replicas { electorate: (1..=count).map(NodeId).collect(), ..all };
        Topology::of_shards(Epoch(1), vec![Shard::new(Range::whole(1), replicas)]).expect("the shard covers the ring")
    }

    pub(crate) fn topology(self) -> Topology {
        let shards = self.shards();
        let shard = |(at, nodes): (usize, &Vec<u32>)| {
            let nodes: NodeSet = nodes.iter().map(|node| NodeId(*node)).collect();
            let is_last = at + 1 == shards.len();
            let end = if is_last { Token(i64::MAX) } else { Token(-1) };
            let start = (at > 0).then_some(Token(-1));
            Shard::new(Range { group: 1, start, end }, protocol::Replicas::of(nodes))
        };
        let shards = shards.iter().enumerate().map(shard).collect();
        Topology::of_shards(Epoch(1), shards).expect("the built-in layouts cover the ring")
    }
}
