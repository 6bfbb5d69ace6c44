//! Vote counting. Trackers deal only with nodes and voting groups, not with messages.

mod fast_path;
mod quorum;

pub use fast_path::{FastPathTracker, Reached};
use protocol::VotingGroup;
pub use quorum::QuorumTracker;
use std::sync::Arc;

/// The voting groups of a transaction, shared by all its phases.
pub type Groups = Arc<[VotingGroup]>;
