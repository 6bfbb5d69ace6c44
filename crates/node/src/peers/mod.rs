//! What this node knows of its peers, and the checks that admit a node to its cluster.

pub(super) mod admission;
pub(super) mod detection;
mod names;
mod presence;
mod view;

pub(crate) use names::{Names, follow_names, resolve_names};
pub(crate) use presence::{Presence, Verdicts};
pub(crate) use view::{ClusterView, PEER_WAIT};
