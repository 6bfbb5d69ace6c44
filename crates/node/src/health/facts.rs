//! The input of a [verdict](super::verdict).

use super::capture::CaptureFacts;
use super::tolerance::Tolerance;
use crate::peers::detection::is_hang;
use crate::setup::FileState;
use backup::BackupId;
use cluster::detector::Finding;
use protocol::{Micros, NodeId, NodeSet};

/// What a node knows about itself and the cluster. The default is a node without a problem.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// This node.
    pub node: NodeId,
    /// The time since it started.
    pub uptime: Micros,
    /// How far the GC watermark trails the clock in a healthy cluster.
    pub gc_lag: Micros,
    /// How long the cluster waits for a silent node.
    pub fence_after: Micros,
    /// The error after which the node has stopped serving transactions.
    pub fatal: Option<String>,
    /// Whether the node is shutting down.
    pub is_stopping: bool,
    /// Why it refuses all requests, if its disk or a worker hangs.
    pub hang: Option<String>,
    /// Why the node may not vote yet.
    pub not_admitted: Option<String>,
    /// Why clients should not rely on its time.
    pub clock_objection: Option<String>,
    /// What an operator should correct about the clocks, although the node is ready.
    pub clock_warning: Option<String>,
    /// Why it takes no transactional writes.
    pub shortage: Option<String>,
    /// Why it takes no writes to quorum or hardened tables.
    pub quorum_shortage: Option<String>,
    /// Too few replicas of the metadata respond.
    pub lacks_quorum: bool,
    /// Too few of them respond and take writes.
    pub lacks_write_quorum: bool,
    /// The node refuses logins, because its roles may be outdated.
    pub refuses_logins: bool,
    /// The node refuses all clients, because the cluster has roles and the node has no logins.
    pub lacks_logins: bool,
    /// No quorum has confirmed its roles recently.
    pub has_stale_roles: bool,
    /// The node's state as a member, unless that is `normal`.
    pub abnormal_state: Option<&'static str>,
    /// Why its data or schema may be outdated.
    pub lag: Option<String>,
    /// What its refill of quorum or hardened tables waits for.
    pub refill: Option<String>,
    /// Whether every shard has a quorum, and which nodes those quorums need.
    pub tolerance: Tolerance,
    /// The keyspaces that have lost their majority, if this node reaches one of the metadata.
    pub outage: Option<cluster::Outage>,
    /// The members that take no transactional writes.
    pub unable: NodeSet,
    /// The peers that are not connected or do not respond.
    pub down: NodeSet,
    /// The lasting trouble of any member, as this node or its peers observe it.
    pub findings: Vec<Finding>,
    /// The peers that are fenced, or have yet to stream their rows after that.
    pub fenced: NodeSet,
    /// How far each of those has compared its rows. It completes "node 3 ...".
    pub rejoins: Vec<(NodeId, String)>,
    /// The peers that are being removed.
    pub leaving: NodeSet,
    /// The peers that take no writes.
    pub refusing: NodeSet,
    /// The peers that are fetching transactions that they missed.
    pub behind: NodeSet,
    /// The members of the hardened policy that are revoked.
    pub revoked: NodeSet,
    /// Those whose identity in the policy has expired.
    pub expired: NodeSet,
    /// The others, if their newest identity has another key than the policy.
    pub with_other_key: NodeSet,
    /// If the last few writes that this node coordinated all failed, the time since the last one.
    pub writes_failed: Option<Micros>,
    /// The disk has no space for the smallest checkpoint.
    pub is_disk_full: bool,
    /// Whether the checkpoints of some row store have been slowing writes for a while.
    pub are_rows_behind: bool,
    /// The tables in which this node has a row above `[limits] row_max`.
    pub full_tables: Vec<String>,
    /// The age of the lowest GC watermark of the node's stores.
    pub gc_age: Micros,
    /// The size of the journal.
    pub journal_bytes: u64,
    /// Its limit.
    pub journal_max_bytes: u64,
    /// The age of the oldest transaction that waits for a dependency.
    pub oldest_blocked: Micros,
    /// The oldest transaction that waits for a shard without a quorum, and what ends that.
    pub stuck: Option<String>,
    /// If data has to move, the time since the last progress.
    pub move_idle: Micros,
    /// What that move waits for.
    pub move_waits_for: String,
    /// If tables are changing their mode: the time since the last progress, and the state of one of them.
    pub mode_change: Option<(Micros, String)>,
    /// If views or unique indexes are being built, the time since the last progress.
    pub view_build_idle: Micros,
    /// The kind and name of each one whose build has failed.
    pub failed_views: Vec<String>,
    /// The tables whose writes wait for the drop of a view, each with the time since that began.
    pub fenced_tables: Vec<(String, Micros)>,
    /// The tables in which the last check has found a difference.
    pub differing_tables: Vec<String>,
    /// The nodes that a check has blamed for wrong rows.
    pub blamed_nodes: NodeSet,
    /// See [`check::Record::age`].
    pub check_age: Micros,
    /// See [`check::Record::is_overdue`].
    pub is_check_overdue: bool,
    /// The number of batches in its batch log whose replays keep failing.
    pub stalled_batches: u64,
    /// The policy epoch that began an unfinished move of hardened tables.
    pub hardened_move: Option<u64>,
    /// The names of the clients of hardened tables whose revocation has not ended.
    pub frozen_clients: Vec<String>,
    /// The backup whose restore has begun and has not ended.
    pub unfinished_restore: Option<BackupId>,
    /// The continuous backup, while its capture is on.
    pub capture: Option<CaptureFacts>,
    /// The number of nodes and clients against which this node has evidence.
    pub caught_lying: usize,
    /// The result of its last reload.
    pub file_state: FileState,
}

impl Facts {
    /// The members that cast no votes although their links work, perhaps with this node.
    pub(crate) fn hung(&self) -> NodeSet {
        // Only a node itself can know that.
        let own_reports = self.findings.iter().filter(|finding| finding.seen_by.contains(finding.node));
        own_reports.filter(|finding| is_hang(finding.trouble)).map(|finding| finding.node).collect()
    }
}
