//! Torture of real processes: nodes are killed, stopped, cut off and damaged under load, and every answer is judged.
//!
//! Each test is short by default. A variable of the environment makes it long, as `TORTURE_KILLS=200`; `TORTURE_SEED` draws the
//! same schedule again, though not the same run. What a failed run leaves is kept, and its place is printed;
//! with `TORTURE_KEEP=1` that of any run.

mod absence;
mod bank;
mod barrier;
#[path = "../e2e/cluster/mod.rs"]
mod cluster;
mod cuts;
mod damage;
mod disks;
mod figures;
mod kills;
mod links;
mod partitions;
mod power;
mod scene;

use std::str::FromStr;

/// A number from the environment, or what is given.
fn setting<T: FromStr>(name: &str, default: T) -> T {
    let text = std::env::var(name).ok();
    text.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}
