//! Puts the findings of the failure detector into words for the operator.

use super::condition::Condition;
use super::verdict::{Facts, Problem, names};
use cluster::detector::{Finding, Trouble};

/// The label in the metrics. A released name never changes.
pub(crate) const fn reason(trouble: Trouble) -> &'static str {
    match trouble {
        Trouble::DiskHung => "disk_hung",
        Trouble::WorkerHung => "worker_hung",
        Trouble::Isolated => "isolated",
        Trouble::Pauses => "pauses",
        Trouble::SlowSyncs => "slow_syncs",
        Trouble::SlowReads => "slow_reads",
        Trouble::SlowWorkers => "slow_workers",
        Trouble::Silent => "silent",
        Trouble::Deaf => "not_receiving",
        Trouble::Unsteady => "unsteady_link",
    }
}

/// `None` if another problem already says as much.
pub(crate) fn problem(Finding { node, trouble, seen_by }: &Finding, facts: &Facts) -> Option<Problem> {
    let observers = names(seen_by);
    let (condition, what) = match trouble {
        Trouble::Silent if facts.down.contains(*node) => return None,
        Trouble::DiskHung | Trouble::WorkerHung if *node == facts.node && facts.hang.is_some() => return None,
        Trouble::DiskHung | Trouble::WorkerHung => (Condition::NodeHung, format!("{trouble}, so it does not vote")),
        Trouble::SlowSyncs | Trouble::SlowReads => (Condition::NodeSlow, format!("{trouble}: check that disk")),
        Trouble::Pauses | Trouble::SlowWorkers => {
            (Condition::NodeSlow, format!("{trouble}: check its machine for CPU limits, swapping and other programs"))
        }
        Trouble::Isolated => (Condition::LinkFailing, trouble.to_string()),
        Trouble::Silent => (Condition::LinkFailing, format!("does not answer {observers}")),
        Trouble::Deaf | Trouble::Unsteady => (Condition::LinkFailing, format!("{trouble}, as seen by {observers}")),
    };
    Some(Problem { condition, node: Some(*node), detail: format!("node {} {what}", node.0) })
}
