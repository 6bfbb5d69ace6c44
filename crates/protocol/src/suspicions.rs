//! What a node's failure detector tells its coordinators and stores.

use crate::distances::Distances;
use crate::node_set::NodeSet;

/// The nodes that should not be waited for at the moment. This is advice: any value is safe, and a wrong one costs
/// only time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Suspicions {
    /// The peers that this node does not hear, or that do not hear it. Other nodes may still reach them.
    pub unreachable: NodeSet,
    /// The peers that most nodes cannot reach, or that cannot serve. Their transactions need recovery.
    pub failed: NodeSet,
    /// The nodes whose votes come late or never. It includes the sets above, and may include this node.
    pub slow_voters: NodeSet,
    /// The slow voters, the nodes with slow reads, and those that miss the transactions of a running coordinator.
    pub slow_readers: NodeSet,
    /// How long a healthy peer takes to answer at least.
    pub distances: Distances,
}
