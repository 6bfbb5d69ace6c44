//! A deterministic, single-threaded cluster simulator. It runs the production state machines with virtual time, a
//! faulty network and faulty journals, and checks global invariants.
//!
//! One `u64` seed determines the topology, workload, faults and timers, so it produces the same trace in any process. A
//! *tick* is one millisecond of virtual time. Checker codes such as I2 and T-DSG are defined in
//! `tests/sim/README.md`.

mod case;
pub mod checker;
pub mod conditions;
mod cql;
#[cfg(feature = "mutants")]
pub mod default_mix;
pub mod exhaustive;
mod expiry;
mod faults;
mod features;
mod ghost;
pub mod hardened;
mod hooks;
mod island;
mod judge;
pub mod latency;
mod layout;
mod links;
mod list_append;
mod lost_disk;
mod mixed;
pub mod mutants;
mod network;
mod node;
mod options;
mod quorum_seeds;
mod regions;
mod report;
mod reshape;
mod rows;
mod script;
mod shrink;
mod tape;
mod variation;
mod worker;
mod workload;
mod world;

pub use case::Case;
pub use faults::FaultClass;
pub use features::{Feature, Features};
pub use hooks::SimHooks;
pub use layout::Layout;
pub use options::{Generator, Options, Overrides, Work};
pub use protocol::Mutant;
pub use report::{Counters, SeedReport, Summary, Violation};
pub use script::{Ruling, Script, Sent, Setting};
pub use shrink::shrink;
pub use world::{Driver, run_seed};
