//! Scripts of conditions, logged batches and local consistency levels on quorum tables.
//!
//! A test decides when each message, transaction and outcome arrives at the real [`quorum::Node`]s and
//! [`quorum::conditions::Conditions`]. The random runs of these features are the mixed ones of the simulated world.

mod accord;
mod cluster;

pub use cluster::backup::{BackupStep, Restored};
pub use cluster::{Cluster, Event, Layout, Reply, TIMEOUT};
