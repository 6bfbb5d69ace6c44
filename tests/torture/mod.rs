//! Fault injection on real processes: nodes are killed, paused, partitioned and corrupted under load, and the history
//! is checked.
//!
//! Long runs, in the modules named `exhaustive`, and tests that need `LD_PRELOAD` are ignored by default. Environment variables such as `TORTURE_KILLS=200`
//! set a run's length. `TORTURE_SEED` selects the fault schedule, but process timing still varies. The files of a
//! failed run are kept and their path is printed; `TORTURE_KEEP=1` keeps them for every run.

mod absence;
mod bank;
mod barrier;
mod checks;
mod cuts;
mod damage;
mod disks;
mod harness;
mod kills;
mod links;
mod mixed;
mod namespace;
mod partitions;
mod power;
mod quorum;
mod reshape;
mod statistics;

use std::str::FromStr;

/// Reads a number from the environment variable `name`, or returns `default`.
fn setting<T: FromStr>(name: &str, default: T) -> T {
    let text = std::env::var(name).ok();
    text.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}
