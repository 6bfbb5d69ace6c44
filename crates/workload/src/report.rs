//! Command reports, printable as text or JSON.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::args::RunFormat;
use crate::cluster_args::ClusterArgs;
use crate::compare::CompareReport;
use crate::drive::{Measured, RunConfig};
use crate::find_max::FindMaxReport;
use crate::histogram::Summary;
use crate::host::{Host, rfc3339};
use crate::load::{Touched, TxnType};
use crate::outcome::FailureClass;
use crate::overload::OverloadReport;
use crate::plot::PlotReport;
use crate::schedule_report::ScheduleReport;
use crate::simplebank::SimplebankInfo;
use crate::stats::{PATHS, TypeStats};
use crate::stress::StressInfo;
use crate::sweep::SweepReport;
use crate::ticker::{SeriesPoint, rate};
use crate::tpcc::{TpccCheckReport, TpccInfo, TpccInitReport};
use crate::ycsb::{YcsbInfo, YcsbInitReport};

/// Version of the JSON report format.
const SCHEMA: u32 = 1;

/// The result of any command.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "command", rename_all = "lowercase")]
pub enum Report {
    Init(InitReport),
    Run(Box<RunReport>),
    Check(CheckReport),
    #[serde(rename = "init")]
    YcsbInit(YcsbInitReport),
    #[serde(rename = "init")]
    TpccInit(TpccInitReport),
    #[serde(rename = "check")]
    TpccCheck(TpccCheckReport),
    Plot(PlotReport),
    Sweep(SweepReport),
    Compare(CompareReport),
    #[serde(rename = "find-max")]
    FindMax(FindMaxReport),
    Overload(OverloadReport),
}

impl Report {
    /// Returns 0 on success, 1 if too many transactions failed or no rate passed, 3 if an invariant was violated, and 4
    /// if a `--fail-if` condition was met.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Init(_) | Self::YcsbInit(_) | Self::TpccInit(_) | Self::Plot(_) => 0,
            Self::TpccCheck(report) if report.is_ok() => 0,
            Self::TpccCheck(_) => 3,
            Self::Run(report) if !report.checks.iter().all(|check| check.ok) => 3,
            Self::Run(report) => u8::from(report.totals.failed_percent > report.errors_max),
            Self::FindMax(report) => report.exit_code(),
            Self::Overload(report) => report.exit_code(),
            Self::Sweep(report) => report.exit_code(),
            Self::Compare(report) => report.exit_code(),
            Self::Check(report) => {
                if report.is_ok() {
                    0
                } else {
                    3
                }
            }
        }
    }

    /// Formats the report, falling back to text if the command does not support `format`.
    pub fn print(&self, format: RunFormat) -> String {
        match (self, format) {
            (_, RunFormat::Json) => self.json() + "\n",
            (Self::Run(report), RunFormat::Cstress) => report.stress(),
            (Self::Run(report), RunFormat::CstressLegacy) => report.stress_legacy(),
            (Self::Run(report), RunFormat::Ycsb) => report.ycsb(),
            _ => self.text(),
        }
    }

    /// Formats the report as one JSON object.
    pub fn json(&self) -> String {
        // Serialising plain structs with string keys cannot fail.
        serde_json::to_string_pretty(self).unwrap_or_default()
    }
}

/// The result of checking one invariant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckLine {
    pub name: &'static str,
    pub ok: bool,
    pub detail: String,
}

impl CheckLine {
    pub(crate) fn new(name: &'static str, ok: bool, detail: String) -> Self {
        Self { name, ok, detail }
    }
}

/// The report of `simplebank init`.
#[derive(Debug, Clone, Serialize)]
pub struct InitReport {
    pub keyspace: String,
    pub customers: u64,
    /// Rows read back, two per customer.
    pub rows_counted: u64,
    /// Inserts that were retried after an unknown outcome.
    pub unknown_inserts: u64,
    pub load_s: f64,
    pub total_s: f64,
}

/// The report of `simplebank check`.
#[derive(Debug, Clone, Serialize)]
pub struct CheckReport {
    pub keyspace: String,
    pub customers: u64,
    pub rows: u64,
    pub sum: i128,
    /// Number of passes made over the rows.
    pub passes: u32,
    pub checks: Vec<CheckLine>,
}

impl CheckReport {
    /// Whether every invariant holds.
    pub fn is_ok(&self) -> bool {
        self.checks.iter().all(|check| check.ok)
    }
}

/// The report of a `run` command.
#[derive(Debug, Clone, Serialize)]
pub struct RunReport {
    pub schema: u32,
    pub tool: &'static str,
    pub version: &'static str,
    pub started_at: String,
    pub host: Host,
    pub cluster: Cluster,
    pub workload: WorkloadInfo,
    pub totals: TypeReport,
    /// Schedule counters; `None` in a closed loop.
    pub schedule: Option<ScheduleReport>,
    /// Results for each transaction type in the mix.
    pub by_type: BTreeMap<&'static str, TypeReport>,
    pub series: Vec<SeriesPoint>,
    pub checks: Vec<CheckLine>,
    pub notes: Vec<String>,
    /// Utilisation of the load driver, in percent.
    pub driver_busy_percent: f64,
    /// Whether the run was stopped early.
    pub stopped_early: bool,
    /// Failures tolerated, in percent.
    pub errors_max: f64,
}

/// The cluster as described by the command-line options.
#[derive(Debug, Clone, Serialize)]
pub struct Cluster {
    /// Number of contact points.
    pub nodes: usize,
    pub contacts: Vec<String>,
    pub rf: u8,
    pub config_digest: Option<String>,
    pub durability: Option<String>,
}

/// The parameters of a run.
#[derive(Debug, Clone, Serialize)]
pub struct WorkloadInfo {
    #[serde(flatten)]
    pub load: LoadInfo,
    /// `closed`: each client sends its next request when the last was answered; `const` or `poisson`: at a rate.
    pub arrival: &'static str,
    /// Transactions begun per second, in an open loop.
    pub rate: Option<f64>,
    /// Number of clients; in an open loop, the concurrency limit.
    pub threads: u32,
    pub protocol: u8,
    pub trace_every: u64,
    pub warmup_s: f64,
    /// Length of the measurement window, the denominator of throughput.
    pub duration_s: f64,
    /// The sweep's `--scale` factor. Below 1, customers, rates and durations were reduced by it.
    pub scale: f64,
    pub cycles: Option<u64>,
}

/// Workload-specific parameters, distinguished by `name` in JSON.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "name", rename_all = "lowercase")]
pub enum LoadInfo {
    Simplebank(SimplebankInfo),
    Ycsb(YcsbInfo),
    Stress(StressInfo),
    Tpcc(TpccInfo),
}

/// Results for one transaction type, or for all types together.
#[derive(Debug, Clone, Serialize)]
pub struct TypeReport {
    /// Transactions that were due (open loop) or started (closed loop) in the measurement window.
    pub ops: u64,
    pub ok: u64,
    /// Successful transactions completed in the measurement window, per second.
    pub tps: f64,
    #[serde(flatten)]
    pub touched: Touched,
    pub failures: BTreeMap<&'static str, u64>,
    /// Failures, of any class, that may have taken effect.
    pub unknown: u64,
    pub failed_percent: f64,
    /// Service time of successes.
    pub st: Summary,
    /// Response time (due until answered) and wait time (due until sent) of successes. Both are `None` in a closed
    /// loop.
    pub rt: Option<Summary>,
    pub wt: Option<Summary>,
    /// Service time of failures.
    pub failed_st: Summary,
    /// Paths of the transactions that were traced.
    pub paths: BTreeMap<&'static str, u64>,
}

impl TypeReport {
    fn new(type_stats: &TypeStats, touched: Touched, measured_s: f64) -> Self {
        let failures = FailureClass::ALL.iter().map(|class| (class.name(), type_stats.failures[class.index()]));
        Self {
            ops: type_stats.ok + type_stats.failed(),
            ok: type_stats.ok,
            tps: rate(type_stats.ok_inside, measured_s),
            touched,
            failures: failures.filter(|(_, count)| *count > 0).collect(),
            unknown: type_stats.unknown,
            failed_percent: type_stats.failed_percent(),
            st: type_stats.service.summary(),
            rt: type_stats.scheduled.as_ref().map(|scheduled| scheduled.response.summary()),
            wt: type_stats.scheduled.as_ref().map(|scheduled| scheduled.wait.summary()),
            failed_st: type_stats.failed_service.summary(),
            paths: PATHS.into_iter().zip(type_stats.paths).collect(),
        }
    }

    /// Returns response time in an open loop and service time in a closed loop.
    pub fn latency(&self) -> &Summary {
        self.rt.as_ref().unwrap_or(&self.st)
    }

    /// Returns the number of transactions rejected by admission control.
    pub fn rejected(&self) -> u64 {
        self.failures.get(FailureClass::Rejected.name()).copied().unwrap_or(0)
    }

    /// Failures that are neither rejections nor of unknown outcome.
    pub fn other_errors(&self) -> u64 {
        let failed: u64 = self.failures.values().sum();
        failed.saturating_sub(self.rejected() + self.unknown)
    }
}

impl RunReport {
    /// Builds the report from a run's measurements.
    pub(crate) fn new(
        cluster: &ClusterArgs,
        load: LoadInfo,
        kinds: impl Iterator<Item = impl TxnType>,
        config: &RunConfig,
        measured: Measured,
    ) -> Self {
        let stats = &measured.stats;
        let by_type: BTreeMap<_, _> = kinds
            .map(|kind| {
                let type_stats = &stats.by_kind[kind.index()];
                (kind.name(), TypeReport::new(type_stats, kind.touches().times(type_stats.ok), measured.seconds))
            })
            .collect();
        let touched = by_type.values().fold(Touched::default(), |sum, result| sum.and(result.touched));
        let contacts = cluster.contacts.clone();
        Self {
            schema: SCHEMA,
            tool: "accordd workload",
            version: env!("CARGO_PKG_VERSION"),
            started_at: rfc3339(measured.started_at),
            host: measured.host,
            cluster: Cluster { nodes: contacts.len(), contacts, rf: cluster.rf, config_digest: None, durability: None },
            workload: WorkloadInfo::new(cluster, load, config, measured.seconds),
            totals: TypeReport::new(&stats.total(), touched, measured.seconds),
            schedule: measured.schedule,
            by_type,
            series: measured.series,
            checks: Vec::new(),
            notes: measured.notes,
            driver_busy_percent: measured.busy_percent,
            stopped_early: measured.stopped_early,
            errors_max: config.errors_max,
        }
    }
}

impl WorkloadInfo {
    pub(crate) fn new(cluster: &ClusterArgs, load: LoadInfo, config: &RunConfig, measured_s: f64) -> Self {
        Self {
            load,
            arrival: config.pace.rate.map_or("closed", |_| config.pace.arrival.name()),
            rate: config.pace.rate,
            threads: config.clients,
            protocol: cluster.protocol,
            trace_every: config.trace_every,
            warmup_s: if config.cycles.is_some() { 0.0 } else { config.warmup.as_secs_f64() },
            duration_s: measured_s,
            scale: config.scale,
            cycles: config.cycles.map(|(_, count)| count),
        }
    }
}
