//! Parameter sweeps: predefined experiments with one run and one report per point.
//!
//! Sweeps drop arrivals while all clients are busy. Beyond saturation a queue grows without bound, so the latency would
//! only reflect the length of the run.

mod args;
mod experiment;
mod plan;
mod report;

pub use args::SweepArgs;
pub use experiment::Experiment;
pub(crate) use plan::{Point, plan};
pub use report::{PointReport, SweepReport};
