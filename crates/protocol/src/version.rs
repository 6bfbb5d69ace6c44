//! The cluster version, which decides when a node may start to write a new format.

/// The newest set of formats that every node of a cluster can read.
///
/// Any node may recover and execute any transaction, so a coordinator must not use a format before all nodes run a
/// build that reads it. The version rises after the last node of a rolling upgrade has restarted, and never falls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClusterVersion {
    /// The formats of the last release.
    V6 = 6,
    /// Adds the formats that make the defaults safe.
    V7 = 7,
}

impl ClusterVersion {
    /// The newest version that this build supports.
    pub const LATEST: Self = Self::V7;

    /// The version of the last release. A running node knows no older one: it refuses such peers, and migrates such data
    /// before it opens its ports.
    pub const FLOOR: Self = Self::V6;

    /// The advice to a peer or command below the floor, and to a node that cannot migrate beside such a peer.
    pub const BELOW_FLOOR: &str = "a rolling upgrade works only from 0.6.0 with cluster version 6; stop all nodes, and then \
        start the new release on each";

    /// The advice in an error about a version above the floor, which a hold on any node can keep from becoming active.
    pub const HOW_TO_RAISE: &str = "finish the upgrade of all nodes first, and remove any [cluster] hold_version";

    /// The newest version of this build that is not above `number`, which a peer has reported, but at least the floor.
    pub const fn at_most(number: u8) -> Self {
        if number >= Self::V7 as u8 { Self::V7 } else { Self::V6 }
    }
}
