//! Message routing between nodes, and the checks that admit a node to its cluster.

pub(super) mod admission;
pub(super) mod detection;
pub(super) mod inbound;
pub(super) mod links;
pub(super) mod metadata;
mod store_inboxes;
pub(super) mod switch;
