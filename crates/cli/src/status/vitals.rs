//! The figures that tell a sick node from its peers.

use super::query::{Sample, label};
use serde::Serialize;
use std::collections::BTreeMap;

/// The times are means over 10 s. A figure is absent if there was no such operation, or if the node's release lacks it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub(super) struct Vitals {
    pub(super) sync_us: Option<i64>,
    pub(super) read_us: Option<i64>,
    /// How long this node has waited for the votes of each replica.
    pub(super) vote_us: BTreeMap<u32, i64>,
    pub(super) cpu_us_per_second: Option<i64>,
    pub(super) memory_bytes: Option<i64>,
    pub(super) disk_free_bytes: Option<i64>,
}

impl Vitals {
    pub(super) fn of(samples: &[Sample]) -> Self {
        let value = |name: &str| samples.iter().find(|sample| sample.0 == name).map(|sample| sample.2);
        let votes = samples.iter().filter(|(name, _, us)| name == "accordd_recent_vote_microseconds" && *us > 0);
        Self {
            sync_us: value("accordd_recent_sync_microseconds").filter(|us| *us > 0),
            read_us: value("accordd_recent_read_microseconds").filter(|us| *us > 0),
            vote_us: votes.filter_map(|(_, labels, us)| Some((label(labels, "peer")?.parse().ok()?, *us))).collect(),
            cpu_us_per_second: value("accordd_recent_cpu_microseconds"),
            memory_bytes: value("accordd_memory_bytes"),
            disk_free_bytes: value("accordd_disk_free_bytes"),
        }
    }
}
