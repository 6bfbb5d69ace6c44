//! The coordinator side of Accord: drives a transaction from PreAccept to Apply, and recovers abandoned transactions.
//!
//! A coordination holds only the state of its current phase. Leaving a phase drops that state, so a late reply cannot
//! affect it.
#![deny(missing_docs)]

#[cfg(feature = "actor")]
pub mod actor;
mod machine;
mod rebuild;
pub mod tracker;

pub use machine::{
    ActiveCoordination, CatchUpStatus, Computation, Coordinator, CoordinatorConfig, CoordinatorInput,
    CoordinatorSnapshot, Privileged, Submission, outcome_of,
};
pub use rebuild::{Copied, Rebuild, Rebuilt, Restored, Transfer, Waiting};
