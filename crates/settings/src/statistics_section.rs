//! `[statistics]`: statement statistics and the log of slow statements.

use super::problem::Problem;
use super::units::duration;
use cql_server::StatisticsConfig;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The most entries of either kind. A read of the table copies them all.
const ENTRIES_MAX: usize = 10_000;

/// `[statistics]`: what the client port measures.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StatisticsSection {
    pub enabled: bool,
    pub statements_max: usize,
    #[serde(with = "duration")]
    pub slow_threshold: Duration,
    pub slow_max: usize,
}

impl Default for StatisticsSection {
    fn default() -> Self {
        let StatisticsConfig { is_enabled, statements_max, slow_threshold, slow_max } = StatisticsConfig::default();
        Self { enabled: is_enabled, statements_max, slow_threshold, slow_max }
    }
}

impl StatisticsSection {
    pub(super) fn validate(&self) -> Result<(), Problem> {
        for (key, count) in [("statements_max", self.statements_max), ("slow_max", self.slow_max)] {
            if !(1..=ENTRIES_MAX).contains(&count) {
                return Err(Problem::new("statistics", key, format!("choose 1 to {ENTRIES_MAX}")));
            }
        }
        Ok(())
    }

    pub(super) fn config(&self) -> StatisticsConfig {
        let Self { enabled, statements_max, slow_threshold, slow_max } = *self;
        StatisticsConfig { is_enabled: enabled, statements_max, slow_threshold, slow_max }
    }
}
