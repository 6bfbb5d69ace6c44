//! The simulator of quorum and hardened tables.
//!
//! It runs real [`quorum::Node`]s and verifying clients on a faulty network, while up to f nodes and one client lie.
//! Disks are lost, and members and replication factors change. One seed determines the table's options, the
//! faults, the lies and the workload.

mod acknowledged;
mod administrator;
mod agents;
mod chain;
mod clients;
mod clocks;
mod convergence;
mod faults;
mod forger;
mod history;
mod host;
mod losses;
mod lying_client;
mod lying_peer;
mod lying_proxy;
mod lying_replica;
mod misbehaviour;
mod moves;
mod options;
mod report;
mod scans;
#[cfg(all(test, feature = "mutants"))]
mod scripts;
mod serial;
mod setup;
mod sharing;
mod statement;
mod store;
mod world;

pub use forger::Forger;
pub use misbehaviour::Misbehaviour;
pub use options::{Convergence, Options};
pub use report::{Check, Report, Violation};
pub use setup::Setup;
pub(crate) use setup::after_ddl;
pub use store::Store;
pub use world::run;
pub(crate) use world::run_traced;
