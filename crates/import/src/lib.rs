//! `accordd import`: copies the schema, roles and rows of a running Cassandra, the source, into accordd, the target.
//!
//! The decisions are in modules that read no clock and do no I/O: `plan` (what to create and what to report), `rows` (what
//! to write for a row, and whether two rows differ), `ranges`, `progress` and `pace`. The others perform them.
//!
//! Every write carries the source's timestamp and can be repeated. That is why a retry, a restart and the application's
//! own writes to the target need no coordination with the import.
//!
//! Imported writes carry an absolute expiry, not the remaining TTL. With a TTL, each delay would move the expiry later,
//! and the later expiry wins a tie.
//!
//! A list is copied by removing its values and prepending them. CQL hides the position keys of the elements. An
//! overwrite could remove the newest elements only with a later write time, which would change their write times.
//!
//! A copied element without a known write time gets the time of its read minus 2^53 µs. It beats an earlier copy, and
//! loses to the application whatever unit that uses for its timestamps.
//!
//! The import reads over CQL, not from SSTables. One reader serves every Cassandra from version 3 on, and needs no
//! access to the nodes' files. The cost is that it sees no tombstones or row markers.

mod args;
mod catalog;
mod copy;
mod finish;
mod newer;
mod output;
mod pace;
mod plan;
mod progress;
mod ranges;
mod repair;
mod rows;
mod run;
mod scan;
mod side;
mod state_file;
mod survey;
mod undo;
mod undo_file;
mod verify;
mod views;

pub use args::Args;
pub use run::run;

/// Shows the operator the consequence of a step, and fails unless it is confirmed.
pub type Ask<'a> = &'a dyn Fn(&str) -> Result<(), Error>;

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
    /// `--finish` has ended the import of these tables.
    #[error(
        "The import of {0} is finished: the application has switched to the target, and a copy or repair would destroy \
         its writes. Leave finished tables out with --exclude. If the application has gone back to the source, run \
         ALTER TABLE ... WITH import_finished = false at the target."
    )]
    Finished(String),
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Says what the import was doing.
    fn during(self, what: &str) -> Self {
        Self::Failed(output::printable(&format!("{what}: {self}")))
    }
}
