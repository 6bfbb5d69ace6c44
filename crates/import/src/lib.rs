//! `accordd import`: copies the schema, roles and rows of a running Cassandra, the source, into accordd, the target.
//!
//! The decisions are in modules that read no clock and do no I/O: `plan` (what to create and what to report), `rows` (what
//! to write for a row, and whether two rows differ), `ranges`, `progress` and `pace`. The others perform them.
//!
//! Every write carries the source's timestamp and can be repeated. That is why a retry, a restart and the application's
//! own writes to the target need no coordination with the import.

mod args;
mod catalog;
mod copy;
mod newer;
mod output;
mod pace;
mod plan;
mod progress;
mod ranges;
mod rows;
mod run;
mod scan;
mod side;
mod state_file;
mod survey;
mod verify;

pub use args::Args;
pub use run::run;

/// How a run ended that had no error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Complete,
    /// Something cannot be carried over, or the clusters differ.
    Incomplete,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument is invalid.
    #[error("{0}")]
    Usage(String),
    /// A cluster does not accept a statement, and would not on another attempt.
    #[error("{0}")]
    Refused(String),
    /// The role lacks a permission.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Says what the import was doing.
    fn during(self, what: &str) -> Self {
        Self::Failed(output::printable(&format!("{what}: {self}")))
    }
}
