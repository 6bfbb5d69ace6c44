//! Human-readable report formatting.

use std::fmt::Write;

use crate::histogram::Summary;
use crate::host::Host;
use crate::report::{CheckLine, InitReport, LoadInfo, Report, RunReport, TypeReport, WorkloadInfo};
use crate::schedule_report::ScheduleReport;
use crate::speed::Speed;
use crate::stats::percent;
use crate::ycsb::YcsbInitReport;

const HEADING: &str =
    "_elapsed___errors_____ops(total)___ops/sec(cum)__avg(ms)__p50(ms)__p95(ms)__p99(ms)_pMax(ms)__total";

impl Report {
    /// Formats the report as newline-terminated text.
    pub fn text(&self) -> String {
        match self {
            Self::Init(report) => init_text(report),
            Self::Run(report) => run_text(report),
            Self::FindMax(report) => report.text(),
            Self::Overload(report) => report.text(),
            Self::Sweep(report) => report.text(),
            Self::Compare(report) => report.text(),
            Self::Check(report) => {
                let head = format!(
                    "bank {}: {} customers, {} rows, sum {}, passes {}\n",
                    report.keyspace, report.customers, report.rows, report.sum, report.passes
                );
                head + &check_lines(&report.checks)
            }
            Self::YcsbInit(report) => {
                let YcsbInitReport { keyspace, records, total_s } = report;
                format!("{keyspace}.usertable: {records} records loaded in {total_s:.1} s\n")
            }
            Self::TpccInit(report) => report.text(),
            Self::TpccCheck(report) => report.heading() + &check_lines(&report.checks),
            Self::Plot(report) => format!("{}: reports plotted: {}\n", report.path, report.runs),
        }
    }

    /// Returns a run's notes and invariant checks, one per line. The `cstress` and `ycsb` formats omit them.
    pub fn remarks(&self) -> String {
        let Self::Run(report) = self else { return String::new() };
        let notes: String = report.notes.iter().map(|note| format!("note: {note}\n")).collect();
        notes + &check_lines(&report.checks)
    }
}

fn init_text(report: &InitReport) -> String {
    let InitReport { keyspace, customers, rows_counted, unknown_inserts, load_s, total_s } = report;
    let mut text = format!(
        "bank {keyspace}: {customers} customers, {rows_counted} rows counted; loaded in {load_s:.1} s, {total_s:.1} s total\n"
    );
    if *unknown_inserts > 0 {
        text += &format!(
            "warning: {unknown_inserts} inserts had an unknown outcome and were retried; if an earlier attempt commits \
             late, it resets a balance. If `check` fails, drop the keyspace and run init again.\n"
        );
    }
    text
}

fn run_text(report: &RunReport) -> String {
    let elapsed_s = report.workload.duration_s;
    let mut text = format!("{HEADING}\n");
    for (name, result) in &report.by_type {
        text += &result_line(elapsed_s, name, result);
    }
    if report.by_type.len() != 1 {
        text += &result_line(elapsed_s, "total", &report.totals);
    }
    text + "\n" + &closing_block(report) + &check_lines(&report.checks)
}

fn machine_text(host: &Host) -> String {
    let Host { cpus, speed, .. } = host;
    let Speed { given_percent, stolen_percent, scaling, .. } = speed;
    let stolen = stolen_percent.filter(|percent| *percent >= 1.0);
    let stolen = stolen.map_or_else(String::new, |percent| format!(", {percent:.0} % steal time"));
    let text = format!(
        "machine: CPUs ran at {given_percent:.0} % of peak speed{stolen}; {cpus} CPUs are {scaling:.2} times as fast as one"
    );
    // Below 90 % of peak speed or of linear scaling, the CPUs are probably shared.
    let is_shared = *given_percent < 90.0 || *scaling < 0.9 * *cpus as f64;
    if is_shared { text + "; CPUs appear shared, so compare ratios only" } else { text }
}

fn result_line(elapsed_s: f64, name: &str, result: &TypeReport) -> String {
    let latency = result.latency();
    format!(
        "{elapsed_s:7.1}s {:8} {:14} {:14.1} {:8.1} {:8.1} {:8.1} {:8.1} {:8.1}  {name}\n",
        result.ops - result.ok,
        result.ok,
        result.tps,
        latency.mean,
        latency.p50,
        latency.p95,
        latency.p99,
        latency.max,
    )
}

fn closing_block(report: &RunReport) -> String {
    let (totals, workload) = (&report.totals, &report.workload);
    let mut lines = vec![format!(
        "throughput: {:.1} successes/s over {:.1} s, {}",
        totals.tps,
        workload.duration_s,
        loop_text(workload)
    )];
    if let LoadInfo::Tpcc(info) = &workload.load {
        lines.extend(info.result_lines());
    }
    lines.extend(report.schedule.as_ref().map(schedule_text));
    lines.extend(
        totals
            .wt
            .as_ref()
            .map(|wait| format!("latency breakdown: {}; {}", times("wait", wait), times("service", &totals.st))),
    );
    lines.extend([
        format!(
            "outcomes: {} ok, {} rejected, {} unknown, {} other errors ({:.3} % failed)",
            totals.ok,
            totals.rejected(),
            totals.unknown,
            totals.other_errors(),
            totals.failed_percent
        ),
        format!(
            "failures by class: {}",
            shares(totals.failures.iter().map(|(name, count)| (*name, *count)), totals.ops)
        ),
        format!(
            "paths of traced transactions: {}",
            shares(totals.paths.iter().map(|(name, count)| (*name, *count)), totals.paths.values().sum())
        ),
        format!(
            "workload: {}, protocol v{}",
            match &workload.load {
                LoadInfo::Simplebank(info) => info.to_string(),
                LoadInfo::Ycsb(info) => info.to_string(),
                LoadInfo::Stress(info) => info.to_string(),
                LoadInfo::Tpcc(info) => info.to_string(),
            },
            workload.protocol
        ),
        machine_text(&report.host),
    ]);
    if report.stopped_early {
        lines.push("stopped early: the results cover only the completed part of the run".to_owned());
    }
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.join("\n") + "\n"
}

fn loop_text(workload: &WorkloadInfo) -> String {
    match workload.rate {
        None => format!("closed loop of {} clients; latency is service time of successes", workload.threads),
        Some(rate) => format!(
            "open loop at {rate}/s ({}), at most {} in flight; latency is response time of successes, from when they were due",
            workload.arrival, workload.threads
        ),
    }
}

fn schedule_text(schedule: &ScheduleReport) -> String {
    let ScheduleReport { offered, started, completed, delayed, dropped, unstarted, .. } = schedule;
    format!(
        "schedule: {offered} offered, {started} started, {completed} completed; {delayed} delayed, \
         {dropped} dropped, {unstarted} never started"
    )
}

fn times(name: &str, summary: &Summary) -> String {
    let Summary { mean, p50, p99, max, .. } = summary;
    format!("{name} avg {mean:.1} p50 {p50:.1} p99 {p99:.1} max {max:.1} ms")
}

fn shares<'a>(counts: impl Iterator<Item = (&'a str, u64)>, whole: u64) -> String {
    let parts: Vec<_> = counts
        .filter(|(_, count)| *count > 0)
        .map(|(name, count)| format!("{name} {count} ({:.2} %)", percent(count, whole)))
        .collect();
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

pub(crate) fn check_lines(checks: &[CheckLine]) -> String {
    checks.iter().fold(String::new(), |mut text, check| {
        let verdict = if check.ok { "ok    " } else { "BROKEN" };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "check {verdict} {}: {}", check.name, check.detail);
        text
    })
}
