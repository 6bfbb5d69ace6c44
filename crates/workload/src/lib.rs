//! The load driver: loads data over the native protocol, runs and measures transactions, and verifies the results.
//!
//! [`run`] implements the command line. [`simplebank`] offers the same commands with an in-memory ledger,
//! [`list_append`] records histories for serializability checking, [`ycsb`] implements the YCSB core workloads,
//! [`stress`] those of cassandra-stress, [`tpcc`] the transactions of TPC-C, and [`plot`] renders reports.
//!
//! A *cycle* is the sequence number of a transaction within a run. A *tick* is one progress-reporting interval.

mod alarm;
mod args;
mod arrival;
mod busy;
mod client_loop;
mod cluster_args;
mod compare;
mod drive;
mod error;
mod find_max;
mod histogram;
mod host;
mod journals;
mod keyspace;
pub mod list_append;
mod load;
mod measure;
mod mix;
mod outcome;
mod overload;
mod pacer;
pub mod plot;
mod pool;
mod progress;
mod random;
mod rate_args;
mod report;
mod report_cstress;
mod report_text;
mod report_ycsb;
mod retry;
mod schedule;
mod schedule_report;
mod scramble;
pub mod simplebank;
mod speed;
mod stats;
pub mod stress;
mod sweep;
mod ticker;
pub mod tpcc;
mod window;
pub mod ycsb;
mod zipf;

pub use args::{
    Action, Args, CheckArgs, Format, InitArgs, MixMode, Pairing, RunArgs, RunFormat, SimplebankArgs, TargetArgs,
    Workload,
};
pub use arrival::Arrival;
pub use cluster_args::ClusterArgs;
pub use compare::{CompareArgs, CompareReport, Difference, FailIf};
pub use error::Error;
pub use find_max::{FindMaxArgs, FindMaxReport, Sla, Trial};
pub use histogram::Summary;
pub use host::Host;
pub use load::Touched;
pub use measure::Measure;
pub use mix::{Kind, Mix};
pub use outcome::{Failure, FailureClass};
pub use overload::OverloadReport;
pub use progress::{Progress, TextProgress, Tick, TickRow};
pub use rate_args::RateArgs;
pub use report::{CheckLine, CheckReport, Cluster, InitReport, LoadInfo, Report, RunReport, TypeReport, WorkloadInfo};
pub use report_cstress::StressProgress;
pub use schedule::Overflow;
pub use schedule_report::ScheduleReport;
pub use simplebank::{Ledger, SimplebankInfo};
pub use speed::Speed;
pub use sweep::{Experiment, PointReport, SweepArgs, SweepReport};
pub use ticker::SeriesPoint;
pub use zipf::Zipf;

/// The future of a public entry point. The body of an `async fn` is compiled again in every crate that awaits it, with
/// that crate's optimisation level. Boxed, it is compiled once, here.
pub type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + 'a>>;

/// Runs a `workload` sub-command. Must be called inside a tokio runtime.
///
/// *Errors*: only failures that prevent a report. Violated invariants and failed transactions are part of the report.
pub fn run<'a>(args: &'a Args, progress: &'a mut dyn Progress) -> Boxed<'a, Result<Report, Error>> {
    Box::pin(dispatch(args, progress))
}

async fn dispatch(args: &Args, progress: &mut dyn Progress) -> Result<Report, Error> {
    match &args.workload {
        Workload::Simplebank(bank) => simplebank::command(&bank.action, progress).await,
        Workload::Ycsb(ycsb) => ycsb::command(&ycsb.action, progress).await,
        Workload::Stress(args) => stress::run(args, progress).await.map(|report| Report::Run(Box::new(report))),
        Workload::Tpcc(tpcc) => tpcc::command(&tpcc.action, progress).await,
        Workload::Plot(args) => plot::plot(args).map(Report::Plot),
        Workload::Compare(args) => compare::compare(args).map(Report::Compare),
    }
}

impl Args {
    /// How the result should be printed.
    pub fn format(&self) -> RunFormat {
        match &self.workload {
            Workload::Simplebank(bank) => bank.action.format(),
            Workload::Ycsb(ycsb) => ycsb.action.format(),
            Workload::Stress(args) => args.format,
            Workload::Tpcc(tpcc) => tpcc.action.format(),
            Workload::Plot(_) => RunFormat::Text,
            Workload::Compare(args) => args.format.into(),
        }
    }
}
