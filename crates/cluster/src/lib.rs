//! The cluster's metadata and its changes. See `docs/reference/moves.md`.
//!
//! Each epoch of the [`Metadata`] replaces the previous one by a compare-and-set transaction. Every node runs an
//! [`Agent`], a pure state machine that spreads the metadata and the schema, streams rows and proposes the next epoch.

#![deny(missing_docs)]

mod abandon;
pub mod admission;
mod agent;
mod change;
mod copysets;
pub mod detector;
mod gate;
pub mod identity;
mod install;
mod layout;
mod listing;
mod message;
mod metadata;
mod neighbours;
mod pressure;
mod rebuild;
mod register;
mod steps;
mod strategy;
pub mod time;
mod tokens;
mod trust;

pub use abandon::Abandonment;
pub use agent::{
    Agent, AwaitedDrops, Config, Effect, Input, Job, Local, Outage, Outdated, PendingDrops, Progress, SchemaTrust,
    Stored,
};
pub use change::Change;
pub use copysets::Copysets;
pub use gate::Gate;
pub use listing::{Listing, NodeRow, Request};
pub use message::{Lease, Links, Message, PREFIX, Pressure, Rejoin, Status};
pub use metadata::{Cluster, MEMBERS_MAX, Member, Metadata, Move, Site, State, TOKENS_DEFAULT, TOKENS_MAX};
pub use neighbours::non_neighbours;
pub use pressure::{JournalSpace, JournalUsage};
pub use rebuild::{Doubt, Loss, NodeRebuild};
pub use register::{METADATA_TABLE, Proposal, Register, WithMetadata};
pub use steps::MovePhase;
pub use tokens::ownership;

/// Decodes exactly one MessagePack value.
pub fn decode<T: serde::de::DeserializeOwned>(mut bytes: &[u8]) -> Option<T> {
    let mut deserializer = rmp_serde::Deserializer::new(&mut bytes);
    deserializer.set_max_depth(32);
    let value = T::deserialize(&mut deserializer).ok()?;
    bytes.is_empty().then_some(value)
}

/// `prefix`, followed by `value` in MessagePack.
pub fn encode(prefix: &[u8], value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = prefix.to_vec();
    rmp_serde::encode::write(&mut bytes, value).expect("encoding into a vector cannot fail");
    bytes
}

/// Why the nodes cannot change while a founder waits to be admitted.
pub const NOT_FOUNDED: &str = "the cluster has not been founded yet; start the other nodes first";
