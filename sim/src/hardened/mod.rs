//! The simulator of quorum and hardened tables.

mod forger;

pub use forger::Forger;
