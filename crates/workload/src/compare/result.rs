//! Reads JSON run reports for comparison.

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use crate::error::Error;
use crate::measure::{Measure, Metrics};
use crate::ticker::SeriesPoint;

/// The fields of a run report that a comparison uses.
#[derive(Debug, Deserialize)]
pub(super) struct RunResult {
    workload: serde_json::Map<String, Value>,
    pub(super) totals: Metrics,
    series: Vec<SeriesPoint>,
}

/// Options that may differ between comparable runs.
const IGNORED_OPTIONS: [&str; 3] = ["seed", "keyspace", "trace_every"];

impl RunResult {
    pub(super) fn read(path: &Path) -> Result<Self, Error> {
        let fail = |reason: String| Error::Result { path: path.to_owned(), reason };
        let text = files::read_text(path).map_err(|error| fail(error.to_string()))?;
        serde_json::from_str(&text).map_err(|error| fail(format!("not a run report: {error}")))
    }

    /// Returns the metric for each measured interval, or `None` if the time series does not record it.
    pub(super) fn series(&self, measure: Measure) -> Option<Vec<f64>> {
        let value: fn(&SeriesPoint) -> f64 = match measure {
            Measure::Tps => |point| point.tps,
            Measure::P50 => |point| point.p50,
            Measure::P99 => |point| point.p99,
            _ => return None,
        };
        Some(self.series.iter().filter(|point| !point.is_warmup).map(value).collect())
    }

    /// Returns one note for each workload option that differs between the runs.
    pub(super) fn option_differences(&self, new: &Self) -> Vec<String> {
        let mut keys: Vec<&String> = self.workload.keys().chain(new.workload.keys()).collect();
        keys.sort_unstable();
        keys.dedup();
        let shown = |run: &Self, key: &str| run.workload.get(key).map_or_else(|| "none".to_owned(), Value::to_string);
        let differing = keys.into_iter().filter(|key| !IGNORED_OPTIONS.contains(&key.as_str()));
        let differing = differing.filter(|key| self.workload.get(*key) != new.workload.get(*key));
        differing.map(|key| format!("the runs differ in {key}: {} and {}", shown(self, key), shown(new, key))).collect()
    }
}
