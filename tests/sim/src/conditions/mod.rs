//! The simulator of conditions, logged batches and local consistency levels on quorum tables.
//!
//! It runs real [`quorum::Node`]s and [`quorum::conditions::Conditions`]. Accord is a model that executes the real
//! transaction bodies one at a time, late or never, and may lose their outcomes. The main simulator checks that Accord
//! behaves like that.

mod accord;
mod cluster;
pub(crate) mod history;
mod run;
mod workload;

pub use cluster::{Cluster, Event, Layout, Reply, TIMEOUT};
pub use run::{Report, run};

pub(crate) use cluster::rows_of;
