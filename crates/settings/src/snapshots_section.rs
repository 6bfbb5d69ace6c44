//! `[snapshots]`: the limits of `USING SNAPSHOT` and of read-only transactions.

use super::problem::Problem;
use super::units::duration;
use cql_server::SnapshotLimits;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Each write visits every snapshot.
const COUNT_MAX: u32 = 1024;

/// `[snapshots]`: those of the node that opens a snapshot apply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SnapshotsSection {
    pub count_max: u32,
    #[serde(with = "duration")]
    pub idle_max: Duration,
    #[serde(with = "duration")]
    pub age_max: Duration,
}

impl Default for SnapshotsSection {
    fn default() -> Self {
        let SnapshotLimits { count_max, idle_max, age_max } = SnapshotLimits::default();
        Self { count_max, idle_max, age_max }
    }
}

impl SnapshotsSection {
    pub(super) fn limits(&self) -> SnapshotLimits {
        SnapshotLimits { count_max: self.count_max, idle_max: self.idle_max, age_max: self.age_max }
    }

    pub(super) fn validate(&self) -> Result<(), Problem> {
        if !(1..=COUNT_MAX).contains(&self.count_max) {
            return Err(Problem::new("snapshots", "count_max", "choose 1 to 1024"));
        }
        for (key, time) in [("idle_max", self.idle_max), ("age_max", self.age_max)] {
            if time < Duration::from_secs(1) {
                return Err(Problem::new("snapshots", key, "choose 1s or more"));
            }
        }
        Ok(())
    }
}
