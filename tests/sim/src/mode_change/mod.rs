//! The simulator of a table's change from `'off'` to `'full'`.
//!
//! It runs real [`quorum::Node`]s, copiers, routes and conditions under clients' CQL statements, while nodes crash, lose their disks,
//! learn or persist the schema late, and the replicas move. Accord is one serial store with the real language, whose
//! transactions may fail, time out and execute long afterwards.

mod accord;
mod clients;
mod conditions;
mod faults;
mod history;
mod host;
mod moves;
#[cfg(all(test, feature = "mutants"))]
mod scripts;
mod world;

pub use crate::conditions::Report;
pub use faults::run;
