//! The state of the continuous backup, from the nodes' metrics.

use super::query::{NodeStatus, Sample};
use protocol::Micros;
use serde::Serialize;

/// What one node has heard. An age is `None` if it knows of no such thing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct Capture {
    restorable_age_us: Option<u64>,
    full_age_us: Option<u64>,
    /// The time since the last report, or since the capture began.
    silence_us: u64,
}

impl Capture {
    /// `None` while the capture is off.
    pub(super) fn of(samples: &[Sample]) -> Option<Self> {
        let value = |wanted: &str| u64::try_from(samples.iter().find(|(name, ..)| name == wanted)?.2).ok();
        let age = |flag: &str, age: &str| if value(flag)? == 1 { value(age) } else { None };
        Some(Self {
            restorable_age_us: age("accordd_backup_has_restorable", "accordd_backup_restorable_age_microseconds"),
            full_age_us: age("accordd_backup_has_full", "accordd_backup_full_age_microseconds"),
            silence_us: age("accordd_backup_continuous", "accordd_backup_report_age_microseconds")?,
        })
    }

    /// That of the node with the latest report. A node that has just joined has none.
    pub(super) fn latest(nodes: &[NodeStatus]) -> Option<Self> {
        nodes.iter().filter_map(|node| node.capture).min_by_key(|of| (of.full_age_us.is_none(), of.silence_us))
    }

    pub(super) fn describe(self) -> String {
        node::verdict::backup_ages(self.restorable_age_us.map(Micros), self.full_age_us.map(Micros))
    }
}
