//! Message routing between nodes, and the checks that admit a node to its cluster.

pub(super) mod admission;
pub(super) mod metadata;
pub(super) mod switch;
