//! The part of the simulated world that serves quorum and hardened tables.
//!
//! It runs real [`quorum::Node`]s and verifying clients on a faulty network, while up to f nodes and one client lie.
//! Disks are lost, and members and replication factors change. One seed determines the table's options, the
//! faults, the lies and the workload.
//!
//! In a run of these tables alone, this part draws its own faults and Accord is idle. Otherwise its nodes are those
//! that run Accord, and share their faults; see `beside_accord.rs`.

mod acknowledged;
mod administrator;
mod beside_accord;
mod chain;
mod clients;
mod clocks;
mod convergence;
mod ending;
mod faults;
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
mod tables;

pub(crate) use beside_accord::{FIRST_TICKET, Surroundings};
pub use ending::run;
pub(crate) use ending::run_traced;
pub use misbehaviour::Misbehaviour;
pub use options::{Convergence, Options};
use quorum::forger::{self, Forger};
pub use report::{Check, Report, Violation};
pub use setup::Setup;
pub(crate) use setup::after_ddl;
pub(crate) use setup::{COLUMNS, TIMEOUT};
pub use store::Store;
pub(crate) use tables::{Event, Output, Tables};
