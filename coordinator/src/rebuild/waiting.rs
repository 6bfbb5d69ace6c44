//! What a rebuild waits for, in words for the operator.

use protocol::{Micros, NodeId, NodeSet};
use std::fmt;

/// Why a rebuild has not ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Waiting {
    /// These nodes do not answer.
    Answers(NodeSet),
    /// The bound is further ahead of a node's clock than the allowed skew explains.
    Clocks {
        /// The node that reported the bound.
        fast: NodeId,
        /// The node with the slowest clock.
        slow: NodeId,
        /// The difference.
        ahead: Micros,
    },
    /// Sync points trail the clocks, and reach the bound after this time.
    Time(Micros),
    /// A replica has unfinished transactions below the bound.
    Transactions {
        /// The replica with the most.
        node: NodeId,
        /// Their number, counted once per key.
        count: u64,
    },
    /// Unfinished transactions below the bound also have keys in a shard that needs these fenced nodes.
    Fenced(NodeSet),
    /// The GC watermarks of these nodes are below the bound, although they have nothing unfinished.
    Watermarks(NodeSet),
    /// Rows are being copied from these nodes.
    Rows(NodeSet),
    /// The schema, which tells whether rows are lost, is being read from these nodes.
    Schema(NodeSet),
}

fn named(nodes: &NodeSet) -> String {
    let ids: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

fn seconds(time: Micros) -> u64 {
    time.0.div_ceil(Micros::from_secs(1).0)
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const CONNECTED: &str = "the other nodes must be able to reach each other; see `accordd status`";
        match self {
            Self::Answers(nodes) => write!(
                f,
                "waiting for {} to answer; a rebuild needs the other nodes running and reachable; if a majority is \
                 lost for good, see `accordd backup salvage --help`",
                named(nodes)
            ),
            Self::Clocks { fast, slow, ahead } => write!(
                f,
                "waiting for the clock of node {} to pass the timestamps of node {}, which are {} s ahead of it; \
                 correct the clock that is wrong",
                slow.0,
                fast.0,
                seconds(*ahead)
            ),
            Self::Time(left) => write!(
                f,
                "waiting about {} s for the transactions that this node may have voted on to end",
                seconds(*left)
            ),
            Self::Transactions { node, count } => write!(
                f,
                "waiting for node {} to finish up to {count} transactions that this node may have voted on; {CONNECTED}",
                node.0
            ),
            Self::Fenced(nodes) => write!(
                f,
                "waiting for transactions that this node may have voted on, and that need an unavailable shard; start {}",
                named(nodes)
            ),
            Self::Watermarks(nodes) => write!(
                f,
                "waiting for {} to catch up on the transactions that this node may have voted on; {CONNECTED}",
                named(nodes)
            ),
            Self::Rows(nodes) => write!(f, "copying rows from {}", named(nodes)),
            Self::Schema(nodes) => write!(f, "waiting for the schema from {}", named(nodes)),
        }
    }
}
