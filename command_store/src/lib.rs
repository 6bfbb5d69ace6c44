//! The replica side of Accord: stores votes, promises and decisions, and applies transactions in order.
//!
//! [`CommandStore`] is a pure state machine. [`FanIn`] distributes a node's requests to its stores and merges their
//! replies.
#![deny(missing_docs)]

#[cfg(feature = "actor")]
pub mod actor;
mod backlog;
mod cfk;
mod fan_in;
mod ledger;
mod machine;
mod progress_log;
mod recent_writes;
mod stores;
mod sync_policy;
mod watermarks;

pub use backlog::BacklogLimits;
pub use cfk::{CommandsForKey, Entry, EntryStatus};
pub use fan_in::FanIn;
pub use machine::{Blocked, CommandStore, Cut, HotKey, Replay, StoreConfig, StoreInput, StoreSnapshot, Unfinished};
pub use machine::{HeldRange, PauseStep, PinnedSnapshot};
pub use progress_log::ProgressConfig;
pub use stores::Slices;
pub use sync_policy::needs_prompt_sync;
pub use watermarks::{lost, rebuilt, rejecting};
