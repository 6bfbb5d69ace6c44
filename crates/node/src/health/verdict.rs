//! The verdict on a node's health, as a pure function of what the node knows.
//!
//! The readiness check, `accord.health`, `accordd status`, the console and the metrics behind the alerts all show this
//! verdict, so they cannot disagree. Besides the known causes it reports their symptoms, which are failing writes, a
//! stalled GC watermark and a stalled move. A fault that nothing diagnoses therefore still shows.

pub use super::capture::{CaptureFacts, backup_ages};
pub use super::condition::{Condition, Level};
pub use super::critical_site::{CriticalSite, DATA_CENTRE, Dependence};
pub use super::facts::Facts;
pub use super::observed::{Observed, Reported, merged_problems};
pub use super::risk::{Risk, has_noticed, risk};
pub use super::tolerance::Tolerance;

use crate::setup::FileState;
use protocol::{Micros, NodeId, NodeSet};

/// A transaction that has waited longer for a dependency is a problem.
const BLOCKED_MAX: Micros = Micros::from_secs(10);

/// A table whose writes have waited longer for the drop of a view is a problem.
const HELD_MAX: Micros = Micros::from_secs(5);

/// The least time beyond the normal lag after which something counts as stalled. Load alone causes a few seconds.
const STALL_MIN: Micros = Micros::from_secs(10);

/// Journal usage, in percent of its limit, that is a problem.
const FULL_PERCENT: u64 = 90;

/// The words with which every release begins to say that it is short of space.
pub const TAKES_NO_WRITES: &str = "this node takes no writes";

/// One thing that is wrong.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// Its kind.
    pub condition: Condition,
    /// The node that it is about, or `None` for the whole cluster. Two nodes that report the same condition about the
    /// same node mean the same problem.
    pub node: Option<NodeId>,
    /// What is wrong, and what helps.
    pub detail: String,
}

/// Everything that is wrong, with the reasons for not being ready first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Verdict {
    /// The problems.
    pub problems: Vec<Problem>,
}

/// Why a member in `state` is not ready.
pub fn not_normal(state: &str) -> String {
    format!("the node is {state}; see `accordd node list`")
}

impl Verdict {
    /// Judges `facts`.
    pub fn of(facts: &Facts) -> Self {
        let mut verdict = Self::default();
        verdict.judge_readiness(facts);
        verdict.judge_members(facts);
        verdict.judge_storage(facts);
        verdict.judge_progress(facts);
        verdict.judge_checks(facts);
        verdict.judge_file(facts);
        for (condition, detail) in facts.capture.iter().flat_map(|capture| capture.problems(facts.node)) {
            verdict.report(condition, None, detail);
        }
        verdict
    }

    /// The level of the worst problem.
    pub fn level(&self) -> Level {
        self.problems.iter().map(|problem| problem.condition.level()).max().unwrap_or(Level::Well)
    }

    /// The first reason why clients should use another node.
    pub fn not_ready(&self) -> Option<String> {
        let first = self.problems.iter().find(|problem| problem.condition.level() == Level::NotReady);
        first.map(|problem| problem.detail.clone())
    }

    fn report(&mut self, condition: Condition, node: Option<NodeId>, detail: impl Into<String>) {
        self.problems.push(Problem { condition, node, detail: detail.into() });
    }

    fn judge_readiness(&mut self, facts: &Facts) {
        let own = Some(facts.node);
        if let Some(why) = &facts.fatal {
            self.report(Condition::Fatal, own, why);
        }
        if facts.is_stopping {
            self.report(Condition::Stopping, own, "the node is stopping");
        }
        if let Some(why) = &facts.hang {
            self.report(Condition::CannotServe, own, why);
        }
        if let Some(why) = &facts.not_admitted {
            self.report(Condition::NotAdmitted, own, why);
        }
        if let Some(why) = &facts.clock_objection {
            self.report(Condition::ClockRefused, own, why);
        }
        if let Some(why) = facts.shortage.as_ref().or(facts.quorum_shortage.as_ref()) {
            self.report(Condition::WritesRefused, own, why);
        }
        if facts.lacks_quorum {
            self.report(Condition::NoQuorum, own, "too few nodes are connected and responding to form a quorum");
        } else if facts.lacks_write_quorum {
            let detail = format!("too few nodes take writes to form a quorum; see {}", names(&facts.refusing));
            self.report(Condition::NoQuorum, own, detail);
        }
        if facts.refuses_logins {
            let detail = "the node has not confirmed its roles with a quorum, so it refuses logins";
            self.report(Condition::RolesUnconfirmed, own, detail);
        }
        if facts.lacks_logins {
            self.report(Condition::LoginsMissing, own, access::LOGINS_ARE_MISSING);
        }
        if let Some(state) = facts.abnormal_state {
            self.report(Condition::NotNormal, own, not_normal(state));
        } else if let Some(why) = &facts.lag {
            self.report(Condition::CatchingUp, own, why);
        }
        if let Some(why) = &facts.refill {
            self.report(Condition::Refilling, own, why);
        }
    }

    fn judge_members(&mut self, facts: &Facts) {
        let own = facts.node.0;
        if facts.tolerance.is_stopped {
            let cause = facts.outage.as_ref().map(|outage| format!(" of {outage}")).unwrap_or_default();
            let detail = format!("node {own} sees too few replicas that take writes to some partitions{cause}");
            self.report(Condition::PartitionsUnavailable, None, detail);
        }
        self.problems.extend(facts.findings.iter().filter_map(|finding| super::sickness::problem(finding, facts)));
        for node in facts.down.iter() {
            self.report(Condition::NodeDown, Some(node), format!("node {} does not answer node {own}", node.0));
        }
        for node in facts.fenced.iter() {
            let progress = match facts.rejoins.iter().find(|(rejoining, _)| *rejoining == node) {
                Some((_, progress)) => progress,
                None if facts.leaving.contains(node) => "leaves the cluster once its data has moved",
                None => "counts again once it runs and has brought its rows up to date",
            };
            let detail = format!("node {} was fenced, and {progress}", node.0);
            self.report(Condition::NodeFenced, Some(node), detail);
        }
        for node in facts.refusing.iter() {
            let detail = format!("node {} takes no writes; its /health/ready has the reason", node.0);
            self.report(Condition::NodeRefusing, Some(node), detail);
        }
        for node in facts.revoked.union(&facts.expired).union(&facts.with_other_key).iter() {
            let id = node.0;
            let (state, cure) = if facts.revoked.contains(node) {
                ("is revoked", format!("`accordd hardened renew-node {id}` or `accordd hardened move --from {id}`"))
            } else if facts.expired.contains(node) {
                ("has an expired identity in the policy", "`accordd keys renew`".to_owned())
            } else if node == facts.node {
                let cure = format!("`accordd hardened renew-node {id}`, or restart it with its newest key files");
                ("has another key than the policy", cure)
            } else {
                ("has another key than the policy", format!("`accordd hardened renew-node {id}`"))
            };
            let detail = format!("node {id} {state}, and counts as faulty for hardened tables: run {cure}");
            self.report(Condition::NodeRevoked, Some(node), detail);
        }
        if let Some(why) = &facts.clock_warning {
            self.report(Condition::ClockSkewed, Some(facts.node), format!("node {own}: {why}"));
        }
        if facts.has_stale_roles && !facts.refuses_logins {
            let detail = format!("node {own} serves clients with roles that no quorum has confirmed recently");
            self.report(Condition::RolesStale, Some(facts.node), detail);
        }
        if facts.caught_lying > 0 {
            let detail = format!("node {own} has caught a node or a client lying: query accord.evidence there");
            self.report(Condition::CaughtLying, Some(facts.node), detail);
        }
    }

    fn judge_storage(&mut self, facts: &Facts) {
        let own = facts.node.0;
        if facts.is_disk_full {
            let detail = format!("the disk of node {own} is full, so it cannot checkpoint rows: free some space");
            self.report(Condition::DiskFull, Some(facts.node), detail);
        }
        if facts.are_rows_behind {
            let detail = format!(
                "node {own} slows writes, because it cannot store rows as fast as they change: write less, or give it a \
                 faster disk or more memory"
            );
            self.report(Condition::RowsBehind, Some(facts.node), detail);
        }
        // A node that has just started has an old watermark until its first sync point.
        let is_gc_stalled = facts.gc_age.min(facts.uptime) > stall_after(facts);
        if is_gc_stalled {
            let awaited = facts.down.union(&facts.behind).union(&facts.refusing).union(&facts.hung());
            let awaited = awaited.without(&facts.fenced);
            let cause = match awaited.is_empty() {
                true if !facts.fenced.is_empty() => format!(
                    "it has waited for {}, and should resume shortly after the fencing; if not, query accord.transactions",
                    names(&facts.fenced)
                ),
                true if facts.are_rows_behind => "it waits for the row checkpoints".to_owned(),
                true => "compare the clocks, and query accord.transactions for an old transaction".to_owned(),
                false => format!("it waits for {}", names(&awaited)),
            };
            let age = seconds(facts.gc_age);
            let detail = format!("garbage collection on node {own} is {age} s behind, so journals grow: {cause}");
            self.report(Condition::GcStalled, None, detail);
        }
        let Facts { journal_bytes, journal_max_bytes, .. } = *facts;
        if journal_max_bytes > 0 && journal_bytes / FULL_PERCENT >= journal_max_bytes / 100 {
            // While the watermark stands still, a larger journal would only fill later.
            let advice = if is_gc_stalled { "garbage collection must resume" } else { "raise [journal] max_bytes" };
            let detail =
                format!("the journal of node {own} holds {journal_bytes} of {journal_max_bytes} bytes: {advice}");
            self.report(Condition::JournalNearlyFull, Some(facts.node), detail);
        }
    }

    fn judge_checks(&mut self, facts: &Facts) {
        if let Some((first, others)) = facts.differing_tables.split_first() {
            let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            let detail =
                format!("a check has found rows that differ in {first}{others}: `accordd check` names the cure");
            self.report(Condition::RowsDiffer, None, detail);
        }
        for node in facts.blamed_nodes.iter() {
            let cure = "reads and copies prefer the other replicas; `accordd check` names the cure";
            self.report(Condition::RowsDiffer, Some(node), format!("node {} is blamed for wrong rows: {cure}", node.0));
        }
        if facts.is_check_overdue {
            let detail = format!(
                "no check has compared all replicas for {} s: run `accordd check` to see why, or raise [check] rate",
                seconds(facts.check_age)
            );
            self.report(Condition::CheckOverdue, None, detail);
        }
    }

    fn judge_file(&mut self, facts: &Facts) {
        let own = facts.node.0;
        let (condition, detail) = match &facts.file_state {
            FileState::Applied => return,
            FileState::Invalid(why) => {
                let detail = format!("node {own} would not restart with its file; correct it, and reload: {why}");
                (Condition::ConfigInvalid, detail)
            }
            FileState::NeedsRestart(keys) => {
                (Condition::RestartNeeded, format!("node {own} needs a restart to apply its file: {keys}"))
            }
        };
        self.report(condition, Some(facts.node), detail);
    }

    fn judge_progress(&mut self, facts: &Facts) {
        let own = facts.node.0;
        // Clients that have left for other nodes send no write that could succeed, so the problem must also expire.
        if let Some(ago) = facts.writes_failed.filter(|ago| *ago <= facts.gc_lag) {
            let detail = format!(
                "the last writes through node {own} have all failed, most recently {} s ago: \
                 accordd_transactions_total has the reasons",
                seconds(ago)
            );
            self.report(Condition::WritesFailing, Some(facts.node), detail);
        }
        if facts.oldest_blocked > BLOCKED_MAX {
            let detail = format!(
                "a transaction on node {own} has been blocked for {} s: query accord.blocked_by on that node",
                seconds(facts.oldest_blocked)
            );
            self.report(Condition::TransactionBlocked, Some(facts.node), detail);
        }
        if let Some(detail) = &facts.stuck {
            self.report(Condition::TransactionStuck, None, detail.clone());
        }
        // Each step of a healthy move waits for the GC watermark once.
        if facts.move_idle > facts.gc_lag + stall_after(facts) {
            let idle = seconds(facts.move_idle);
            let detail = format!("a move has made no progress for {idle} s: {}", facts.move_waits_for);
            self.report(Condition::MoveStalled, None, detail);
        }
        if let Some((idle, state)) = facts.mode_change.as_ref().filter(|(idle, _)| *idle > stall_after(facts)) {
            let detail = format!("a change of mode has made no progress for {} s: {state}", seconds(*idle));
            self.report(Condition::ModeChangeStalled, None, detail);
        }
        if facts.view_build_idle > facts.gc_lag + stall_after(facts) {
            let detail = format!(
                "the build of a view or unique index has made no progress for {} s: query accord.view_builds",
                seconds(facts.view_build_idle)
            );
            self.report(Condition::ViewBuildStalled, None, detail);
        }
        if facts.stalled_batches > 0 {
            let detail = "a logged batch may be partly applied, because its replays keep failing: if one of its tables \
                          has a new unique index, delete or change the row that has the batch's value";
            self.report(Condition::BatchStalled, None, detail.to_owned());
        }
        // `accordd status` shows one problem for each condition and node.
        if !facts.failed_views.is_empty() {
            let detail = format!(
                "{} could not be built: accord.view_builds shows why; repeat the CREATE, or use DROP",
                facts.failed_views.join(", ")
            );
            self.report(Condition::ViewBuildFailed, None, detail);
        }
        let held = facts.fenced_tables.iter().filter(|(_, lasted)| *lasted > HELD_MAX);
        let held = Vec::from_iter(held.map(|(table, _)| table.as_str()));
        if !held.is_empty() {
            let detail = format!(
                "writes to {} wait until enough replicas confirm the drop of a view: start or fence the nodes that are down",
                held.join(", ")
            );
            self.report(Condition::WritesHeld, None, detail);
        }
        if !facts.full_tables.is_empty() {
            let detail = format!(
                "a row above [limits] row_max takes no further data in {}: accord.largest_partitions helps to find \
                 it; delete it or its largest columns, or raise the limit",
                facts.full_tables.join(", ")
            );
            self.report(Condition::RowTooLarge, Some(facts.node), detail);
        }
        if let Some(epoch) = facts.hardened_move {
            let detail = format!(
                "the move of hardened tables that began in policy epoch {epoch} has not ended: \
                 `accordd hardened move` says what it waits for, and finishes it"
            );
            self.report(Condition::HardenedMove, None, detail);
        }
        if !facts.frozen_clients.is_empty() {
            let detail = format!(
                "the revocation of client {} has not ended, and its key is frozen: `accordd hardened publish` finishes it",
                facts.frozen_clients.join(", ")
            );
            self.report(Condition::ClientFrozen, None, detail);
        }
        if let Some(backup) = facts.unfinished_restore {
            let detail = format!(
                "the restore of backup {backup} has not ended, so its tables are missing or incomplete: \
                 unless it still runs, run `accordd backup restore` again with the same options"
            );
            self.report(Condition::RestoreUnfinished, None, detail);
        }
    }
}

/// The age at which the GC watermark counts as stalled.
fn stall_after(facts: &Facts) -> Micros {
    facts.gc_lag + facts.fence_after.max(STALL_MIN)
}

fn seconds(time: Micros) -> u64 {
    time.0 / 1_000_000
}

/// Formats a set as `node 2` or `node 2, node 3`.
pub(crate) fn names(nodes: &NodeSet) -> String {
    Vec::from_iter(nodes.iter().map(|node| format!("node {}", node.0))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use backup::BackupId;
    use backup::wire::CaptureReport;
    use cluster::detector::{Finding, Trouble};

    const SECOND: Micros = Micros::from_secs(1);

    fn healthy() -> Facts {
        Facts {
            node: NodeId(1),
            uptime: Micros::from_secs(1000),
            gc_lag: Micros::from_secs(12),
            fence_after: Micros::from_secs(20),
            gc_age: Micros::from_secs(13),
            journal_bytes: 899,
            journal_max_bytes: 1000,
            ..Facts::default()
        }
    }

    fn third() -> NodeSet {
        NodeSet::from_iter([NodeId(3)])
    }

    fn conditions(facts: &Facts) -> Vec<Condition> {
        Verdict::of(facts).problems.iter().map(|problem| problem.condition).collect()
    }

    /// Facts in which only `condition` holds.
    fn with(condition: Condition) -> Facts {
        let why = Some("why".to_owned());
        let hour = Micros::from_secs(3600);
        let capture = CaptureFacts { report: Some(CaptureReport::default()), ..CaptureFacts::default() };
        let found = |trouble| vec![Finding { node: NodeId(3), trouble, seen_by: third() }];
        let mut facts = healthy();
        match condition {
            Condition::Fatal => facts.fatal = why,
            Condition::Stopping => facts.is_stopping = true,
            Condition::CannotServe => facts.hang = why,
            Condition::NodeHung => facts.findings = found(Trouble::DiskHung),
            Condition::NodeSlow => facts.findings = found(Trouble::Pauses),
            Condition::LinkFailing => facts.findings = found(Trouble::Unsteady),
            Condition::NotAdmitted => facts.not_admitted = why,
            Condition::WritesRefused => facts.quorum_shortage = why,
            Condition::NoQuorum => facts.lacks_write_quorum = true,
            Condition::RolesUnconfirmed => facts.refuses_logins = true,
            Condition::LoginsMissing => facts.lacks_logins = true,
            Condition::NotNormal => facts.abnormal_state = Some("joining"),
            Condition::CatchingUp => facts.lag = why,
            Condition::Refilling => facts.refill = why,
            Condition::PartitionsUnavailable => facts.tolerance.is_stopped = true,
            Condition::NodeDown => facts.down = third(),
            Condition::NodeFenced => facts.fenced = third(),
            Condition::NodeRefusing => facts.refusing = third(),
            Condition::NodeRevoked => facts.revoked = third(),
            Condition::RolesStale => facts.has_stale_roles = true,
            Condition::ClockRefused => facts.clock_objection = why,
            Condition::ClockSkewed => facts.clock_warning = why,
            Condition::WritesFailing => facts.writes_failed = Some(SECOND),
            Condition::DiskFull => facts.is_disk_full = true,
            Condition::RowsBehind => facts.are_rows_behind = true,
            Condition::RowTooLarge => facts.full_tables = vec!["k.t".to_owned()],
            Condition::GcStalled => facts.gc_age = Micros::from_secs(33),
            Condition::JournalNearlyFull => facts.journal_bytes = 900,
            Condition::TransactionBlocked => facts.oldest_blocked = Micros::from_secs(11),
            Condition::TransactionStuck => facts.stuck = why,
            Condition::MoveStalled => facts.move_idle = Micros::from_secs(45),
            Condition::ModeChangeStalled => facts.mode_change = Some((Micros::from_secs(33), "state".to_owned())),
            Condition::WritesHeld => facts.fenced_tables = vec![("k.t".to_owned(), Micros::from_secs(6))],
            Condition::ViewBuildStalled => facts.view_build_idle = Micros::from_secs(45),
            Condition::ViewBuildFailed => facts.failed_views = vec!["unique index k.i".to_owned()],
            Condition::BatchStalled => facts.stalled_batches = 1,
            Condition::RowsDiffer => facts.differing_tables = vec!["k.t".to_owned()],
            Condition::CheckOverdue => facts.is_check_overdue = true,
            Condition::HardenedMove => facts.hardened_move = Some(7),
            Condition::ClientFrozen => facts.frozen_clients = vec!["app".to_owned()],
            Condition::ConfigInvalid => facts.file_state = FileState::Invalid("line 1".to_owned()),
            Condition::RestartNeeded => facts.file_state = FileState::NeedsRestart("[node] stores".to_owned()),
            Condition::RestoreUnfinished => facts.unfinished_restore = Some(BackupId(7)),
            Condition::BackupSilent => facts.capture = Some(CaptureFacts { report_age: hour, ..capture }),
            Condition::BackupBehind => facts.capture = Some(CaptureFacts { restorable_age: hour, ..capture }),
            Condition::FullBackupOverdue => facts.capture = Some(CaptureFacts { full_age: hour, ..capture }),
            Condition::BackupHindered => {
                let report = Some(CaptureReport { problems: Vec::from_iter(why), ..CaptureReport::default() });
                facts.capture = Some(CaptureFacts { report, ..capture });
            }
            Condition::CaughtLying => facts.caught_lying = 1,
        }
        facts
    }

    #[test]
    fn a_lost_majority_is_named_with_its_keyspace_and_its_cure() {
        let mut facts = with(Condition::PartitionsUnavailable);
        facts.outage = Some(cluster::Outage { down: third(), keyspaces: vec!["solo".to_owned()] });
        let detail = &Verdict::of(&facts).problems[0].detail;
        assert!(detail.contains("partitions of keyspace solo, which has no majority without node 3"), "{detail}");
        assert!(detail.ends_with("`accordd node abandon 3`"), "{detail}");
    }

    #[test]
    fn a_fenced_node_that_leaves_is_not_expected_back() {
        let detail = |leaving| Verdict::of(&Facts { fenced: third(), leaving, ..healthy() }).problems.remove(0).detail;
        assert!(detail(NodeSet::new()).contains("counts again"));
        assert_eq!(detail(third()), "node 3 was fenced, and leaves the cluster once its data has moved");
    }

    #[test]
    fn each_condition_alone_ends_all_well_and_only_some_end_readiness() {
        assert_eq!(Verdict::of(&healthy()).level(), Level::Well);
        assert_eq!(Verdict::of(&Facts::default()).level(), Level::Well);
        for condition in Condition::ALL.iter().copied() {
            assert_eq!(conditions(&with(condition)), [condition]);
            let verdict = Verdict::of(&with(condition));
            assert_ne!(verdict.level(), Level::Well);
            assert_eq!(verdict.not_ready().is_some(), verdict.level() == Level::NotReady, "{condition:?}");
        }
    }

    #[test]
    fn a_dead_peer_and_its_consequences_leave_the_node_ready() {
        let stalled = Micros::from_secs(600);
        let facts = Facts { down: third(), gc_age: stalled, move_idle: stalled, journal_bytes: 950, ..healthy() };
        let verdict = Verdict::of(&facts);
        assert_eq!((verdict.level(), verdict.problems.len()), (Level::Degraded, 4));
        assert!(verdict.problems[1].detail.ends_with("600 s behind, so journals grow: it waits for node 3"));
        assert!(verdict.problems[2].detail.ends_with("garbage collection must resume"));
        let verdict = Verdict::of(&Facts { fenced: third(), ..facts });
        assert!(verdict.problems[2].detail.contains("it has waited for node 3"), "{verdict:?}");
    }

    #[test]
    fn one_problem_names_all_failed_builds() {
        let failed_views = vec!["unique index k.a".to_owned(), "unique index k.b".to_owned()];
        let verdict = Verdict::of(&Facts { failed_views, ..healthy() });
        assert!(verdict.problems[0].detail.starts_with("unique index k.a, unique index k.b could not"), "{verdict:?}");
    }

    #[test]
    fn waits_of_a_healthy_cluster_are_no_problem() {
        let restarted = Facts { uptime: SECOND, gc_age: Micros::from_secs(86_400), ..healthy() };
        let draining = Facts { move_idle: Micros::from_secs(44), ..healthy() };
        let failed_long_ago = Facts { writes_failed: Some(Micros::from_secs(13)), ..healthy() };
        let loaded = Facts { fence_after: Micros::from_secs(3), gc_age: Micros::from_secs(22), ..healthy() };
        for facts in [loaded, restarted, draining, failed_long_ago] {
            assert_eq!(conditions(&facts), [], "{facts:?}");
        }
    }

    #[test]
    fn the_reason_for_not_being_ready_is_the_most_basic_one() {
        let facts = Facts { shortage: Some("no space".to_owned()), lacks_quorum: true, down: third(), ..healthy() };
        assert_eq!(Verdict::of(&facts).not_ready().as_deref(), Some("no space"));
    }
}
