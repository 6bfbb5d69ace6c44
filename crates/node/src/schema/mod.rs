//! The node's copy of the schema.

pub(super) mod board;
pub(super) mod staleness;
