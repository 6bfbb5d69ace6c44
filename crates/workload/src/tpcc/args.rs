//! Options of `workload tpcc`.

use std::time::Duration;

use clap::{Subcommand, value_parser};
use client::Session;

use super::schema::Scale;
use crate::args::{Format, RunFormat, parse_duration};
use crate::cluster_args::ClusterArgs;
use crate::error::Error;
use crate::keyspace::check_name;
use crate::rate_args::RateArgs;

/// Options of `workload tpcc`.
#[derive(Debug, Clone, clap::Args)]
pub struct TpccArgs {
    #[command(subcommand)]
    pub action: TpccAction,
}

/// TPC-C sub-commands.
#[derive(Debug, Clone, Subcommand)]
pub enum TpccAction {
    /// Create the tables in a new or empty keyspace, and load the initial population.
    Init(TpccInitArgs),
    /// Run the five transactions without think times, and report rates, latencies and retries.
    Run(TpccRunArgs),
    /// Verify the consistency conditions while no run is active.
    Check(DatabaseArgs),
}

/// Options that select the cluster and the keyspace.
#[derive(Debug, Clone, clap::Args)]
pub struct DatabaseArgs {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Keyspace that holds the tables.
    #[arg(long, default_value = "tpcc")]
    pub keyspace: String,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub format: Format,
}

impl DatabaseArgs {
    pub(super) async fn connect(&self, in_flight: u32) -> Result<Session, Error> {
        check_name(&self.keyspace)?;
        self.cluster.connect(in_flight).await
    }
}

/// Options of `workload tpcc init`.
#[derive(Debug, Clone, clap::Args)]
pub struct TpccInitArgs {
    #[command(flatten)]
    pub database: DatabaseArgs,
    #[command(flatten)]
    pub scale: Scale,
    /// Random seed for the rows.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Batches in flight.
    #[arg(long, default_value_t = 12, value_parser = value_parser!(u32).range(1..=1024))]
    pub in_flight: u32,
}

/// Options of `workload tpcc run`.
#[derive(Debug, Clone, clap::Args)]
pub struct TpccRunArgs {
    #[command(flatten)]
    pub database: DatabaseArgs,
    /// Number of clients, each with one transaction in flight. With --rate, the concurrency limit.
    #[arg(long, alias = "threads", default_value_t = 32, value_parser = value_parser!(u32).range(1..=65_536))]
    pub clients: u32,
    #[command(flatten)]
    pub pace: RateArgs,
    /// Time measured, after the warm-up.
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    pub duration: Duration,
    /// Time before the measurement.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    pub warmup: Duration,
    /// Run exactly N transactions and measure all of them, ignoring --warmup and --duration.
    #[arg(long, alias = "ops", value_name = "N")]
    pub cycles: Option<u64>,
    /// Random seed for the inputs of the transactions.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Trace the consensus path of every N-th transaction. Delivery and Order-Status are traced even with 0.
    #[arg(long, value_name = "N", default_value_t = 16)]
    pub trace_every: u64,
    /// Time between progress lines.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    pub interval: Duration,
    /// Fail (exit code 1) if more than this percentage of the measured transactions failed.
    #[arg(long, default_value_t = 100.0)]
    pub errors_max: f64,
}

impl TpccAction {
    pub(crate) fn format(&self) -> RunFormat {
        match self {
            Self::Init(args) => args.database.format.into(),
            Self::Run(args) => args.database.format.into(),
            Self::Check(args) => args.format.into(),
        }
    }
}
