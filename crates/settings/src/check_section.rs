//! `[check]`: the comparison of replicas, views and indexes.

use super::problem::Problem;
use super::units::{duration, size};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const RATE_MIN: u64 = 64 << 10;
const RATE_ADVICE: &str = "choose 64KiB or more";

/// `[check]`: the schedule and the pace of `accordd check`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CheckSection {
    #[serde(with = "duration")]
    pub period: Duration,
    #[serde(with = "size")]
    pub rate: u64,
}

impl Default for CheckSection {
    fn default() -> Self {
        Self { period: Duration::ZERO, rate: 32 << 20 }
    }
}

impl CheckSection {
    /// Parses a rate on the command line.
    pub fn parse_rate(text: &str) -> Result<u64, String> {
        let rate = size::parse(text)?;
        if rate < RATE_MIN { Err(RATE_ADVICE.to_owned()) } else { Ok(rate) }
    }

    pub(super) fn validate(&self) -> Result<(), Problem> {
        if self.rate < RATE_MIN { Err(Problem::new("check", "rate", RATE_ADVICE)) } else { Ok(()) }
    }
}
