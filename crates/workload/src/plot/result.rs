//! Lenient reader for JSON run reports. Fields that the requested plot does not use may be missing.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use crate::error::Error;

/// The report fields used by plots; see [`RunReport`](crate::RunReport) for their meaning.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RunResult {
    /// The label given as `NAME=FILE`.
    #[serde(skip)]
    pub(crate) name: Option<String>,
    pub(crate) command: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) cluster: Cluster,
    pub(crate) workload: Workload,
    pub(crate) totals: Totals,
    pub(crate) by_type: BTreeMap<String, Totals>,
    pub(crate) series: Vec<Sample>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Cluster {
    pub(crate) nodes: Option<f64>,
    pub(crate) rf: Option<f64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Workload {
    pub(crate) name: Option<String>,
    /// Letter of a core workload of YCSB.
    pub(crate) workload: Option<String>,
    pub(crate) mix: Option<String>,
    pub(crate) theta: Option<f64>,
    pub(crate) customers: Option<f64>,
    pub(crate) records: Option<f64>,
    pub(crate) statements: Option<String>,
    pub(crate) rate: Option<f64>,
    pub(crate) threads: Option<f64>,
    /// The sweep's `--scale` factor.
    pub(crate) scale: Option<f64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Totals {
    pub(crate) tps: Option<f64>,
    pub(crate) failed_percent: Option<f64>,
    /// Service time.
    pub(crate) st: Option<Times>,
    /// Response time.
    pub(crate) rt: Option<Times>,
    pub(crate) paths: BTreeMap<String, f64>,
}

/// Latency statistics in milliseconds.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Times {
    pub(crate) mean: Option<f64>,
    pub(crate) p50: Option<f64>,
    pub(crate) p95: Option<f64>,
    pub(crate) p99: Option<f64>,
    pub(crate) p999: Option<f64>,
    pub(crate) hdr: String,
}

/// One interval of the series.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    /// End of the interval, in seconds since the start of the run.
    pub(crate) t_s: f64,
    pub(crate) is_warmup: bool,
    pub(crate) tps: Option<f64>,
    pub(crate) p50: Option<f64>,
    pub(crate) p99: Option<f64>,
    /// Total journal segments of all nodes, if reported.
    pub(crate) segments: Option<f64>,
}

impl RunResult {
    /// Reads a report. Returns [`Error::Plot`] if the file is unreadable or is not a run report.
    pub(crate) fn read(path: &Path, name: Option<String>) -> Result<Self, Error> {
        let text = files::read_text(path).map_err(|error| Error::plot(path, error.to_string()))?;
        let result = Self::parse(&text).map_err(|reason| Error::plot(path, reason))?;
        Ok(Self { name, ..result })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let hint = "expected the output of `workload … run --format json`";
        let result: Self = serde_json::from_str(text).map_err(|error| format!("{error}; {hint}"))?;
        match result.command.as_deref() {
            None | Some("run") => {}
            Some(other) => return Err(format!("this is a report of `{other}`; {hint}")),
        }
        if result.totals.tps.is_none() && result.series.is_empty() {
            return Err(format!("the report has neither `totals` nor `series`; {hint}"));
        }
        Ok(result)
    }

    /// Returns the percentage of traced transactions that took the fast path, or `None` if none was traced.
    ///
    /// Ephemeral reads are excluded because they do not go through consensus.
    pub(crate) fn fast_percent(&self) -> Option<f64> {
        let paths = &self.totals.paths;
        let decided: f64 = paths.iter().filter(|(path, _)| *path != "ephemeral").map(|(_, count)| count).sum();
        (decided > 0.0).then(|| paths.get("fast").copied().unwrap_or(0.0) * 100.0 / decided)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_null_and_unknown_fields_are_accepted() {
        let result = RunResult::parse(r#"{"totals": {"tps": 5, "rt": null}, "news": [1]}"#).expect("valid input");
        assert_eq!((result.totals.tps, result.totals.rt.is_none(), result.fast_percent()), (Some(5.0), true, None));
    }

    #[test]
    fn other_files_are_rejected_with_a_hint() {
        for (text, part) in [
            ("_elapsed___errors", "expected value at line 1"),
            (r#"{"command": "init", "keyspace": "bank"}"#, "a report of `init`"),
            ("{}", "neither `totals` nor `series`"),
        ] {
            let message = RunResult::parse(text).expect_err("no report");
            assert!(message.contains(part) && message.contains("run --format json"), "{message}");
        }
    }

    #[test]
    fn fast_path_share_excludes_ephemeral_reads() {
        let text = r#"{"totals": {"tps": 1, "paths": {"ephemeral": 60, "fast": 38, "medium": 1, "slow": 1}}}"#;
        assert_eq!(RunResult::parse(text).expect("valid input").fast_percent(), Some(95.0));
    }
}
