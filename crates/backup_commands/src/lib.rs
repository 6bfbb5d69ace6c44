//! The steps of `accordd backup`: a full backup, the capture of changes, listing, verifying, pruning and restoring.
//!
//! Each command is a deterministic state machine, written as an async function. It has no runtime, clock or I/O of its
//! own, and acts only through the traits of [`effects`]. `backup_tool` implements those on a real machine. The simulator
//! implements them with faults, and kills a command by dropping its future. The `backup` crate has the formats and rules.
#![deny(missing_docs)]

mod archive;
mod batches;
pub mod capture;
mod closing;
mod copy;
pub mod create;
pub mod effects;
mod graft;
pub mod list;
mod loading;
mod location;
mod mutant;
mod nodes;
mod omissions;
mod ownership;
pub mod parts;
mod point;
pub mod prune;
mod quorum_snapshot;
pub mod restore;
mod source;
pub mod text;
pub mod trust;
pub mod verify;
mod views;
pub mod writer;

pub use archive::Archive;
pub use location::Location;
pub use mutant::Mutant;
pub use nodes::Target;

use futures_util::future::select;
use std::pin::pin;

/// The effects of one command, which all its steps share.
pub type Env = std::rc::Rc<dyn effects::Effects>;

/// Why a command, or one of its steps, has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// An option or a location is invalid.
    #[error("{0}")]
    Config(String),
    /// The store or the cluster has an outage, so a later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The store is full.
    #[error("{0}")]
    NoSpace(String),
    /// Another command writes to the location.
    #[error("{0}")]
    Contended(String),
    /// A file of the backup is missing or damaged.
    #[error("{0}")]
    Damaged(String),
    /// Any other failure or refusal.
    #[error("{0}")]
    Failed(String),
}

/// The result of whichever ends first. The other is dropped.
async fn race<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    select(pin!(first), pin!(second)).await.factor_first().0
}

fn random_id(env: &Env) -> Result<backup::BackupId, Error> {
    let mut bytes = [0; 8];
    env.random(&mut bytes)?;
    Ok(backup::BackupId(u64::from_be_bytes(bytes)))
}
