//! Node admission: which peers a node accepts, when it may vote, and which cluster version it uses.
//!
//! A node that has lost votes must not vote again, so its peers check its journal whenever it connects. The host gives
//! each [`Input`] to [`NodeAdmission::step`], appends the [`NodeMetadata`] to the journal when it is asked to, and then
//! presents the node to its peers with [`NodeAdmission::profile`].
//!
//! Each journal has a random id for that. A node's first start waits until a majority of its peers has recorded the id.

mod history;
mod journal_id;
mod machine;
mod metadata;
mod placement;
mod replica;
#[cfg(test)]
mod tests;

pub use history::reported_watermark;
pub use journal_id::{provisional_journal_id, rebuilt_journal_id};
pub use machine::{AdmissionConfig, Input, MetadataWrite, NodeAdmission, Output};
pub use metadata::NodeMetadata;
pub use replica::{Relief, ReplicaState};

use protocol::{Micros, RESERVATION};

/// How far a node's logical clock may be ahead of its wall clock at startup: one reservation plus a margin.
pub const LEAD_MAX: Micros = Micros(RESERVATION.0 + RESERVATION.0 / 4);
