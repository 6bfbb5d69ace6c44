//! The state machines of `accordd check`. See `docs/operate/checking.md`.
//!
//! A [`Check`] runs on one node. It goes through each table a page at a time, and asks every replica for the hashes of the
//! rows. `suspects.rs` tells a difference from a write in flight. `views.rs` compares the rows of each page with their views
//! in ordinary read transactions. A [`Record`] keeps what the checks have found, for the nodes' health. `witnesses.rs` decides
//! which replicas are wrong, and the host stores that [judgement](Check::judgement) in the cluster's metadata.
#![deny(missing_docs)]

mod findings;
mod record;
mod report;
mod run;
mod sample;
mod scope;
mod suspects;
#[cfg(test)]
mod tests;
mod views;
pub mod wire;
mod witnesses;

pub use record::Record;
pub use report::{Difference, Kind, Progress, Report};
pub use run::{Check, Limits, Task};
