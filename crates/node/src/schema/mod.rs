//! The node's copy of the schema.

pub(super) mod board;
pub(super) mod staleness;
pub(super) mod version1;
