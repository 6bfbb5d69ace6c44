//! The kinds of problem that a node reports. Their names are metric labels, so a released name never changes.

/// What a problem means to a load balancer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// There is no problem.
    Well,
    /// The cluster needs an operator, but another node would serve clients no better. Such a problem often holds on
    /// every node at once, so failing the readiness check for it would take a working cluster out of service.
    Degraded,
    /// This node refuses writes or logins, or has outdated data. Clients should use another node.
    NotReady,
}

impl Level {
    /// The name in metrics, virtual tables and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Well => "well",
            Self::Degraded => "degraded",
            Self::NotReady => "not_ready",
        }
    }
}

macro_rules! conditions {
    ($($(#[$meaning:meta])+ $variant:ident = $name:literal, $level:ident;)*) => {
        /// A kind of problem. The table in `docs/operate/monitoring.md` is generated from the comments of the variants,
        /// so their links are relative to that page.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Condition {
            $($(#[$meaning])+ $variant,)*
        }

        impl Condition {
            /// Every condition.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name in metrics, virtual tables and JSON.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The level of a node that has this condition.
            pub const fn level(self) -> Level {
                match self {
                    $(Self::$variant => Level::$level,)*
                }
            }
        }
    };
}

conditions! {
    /// The node is about to exit, or serves only its hardened tables after a failure.
    Fatal = "fatal", NotReady;
    /// It is shutting down.
    Stopping = "stopping", NotReady;
    /// Its disk or a worker hangs while a majority is well, so it [refuses all requests](#a-sick-node).
    CannotServe = "cannot_serve", NotReady;
    /// Its peers have not admitted it yet.
    NotAdmitted = "not_admitted", NotReady;
    /// It has no cluster time yet, its journal is ahead of that time, or its system clock is far from the majority's.
    ClockRefused = "clock_refused", NotReady;
    /// A journal or the write buffer has no space.
    WritesRefused = "writes_refused", NotReady;
    /// Too few replicas of the cluster's metadata answer, or too few take writes.
    NoQuorum = "no_quorum", NotReady;
    /// It refuses logins until a quorum [confirms its roles](security.md#revocation-and-caches).
    RolesUnconfirmed = "roles_unconfirmed", NotReady;
    /// The cluster has roles, but the node has no [logins](security.md#turning-on-logins).
    LoginsMissing = "logins_missing", NotReady;
    /// It is joining, replacing, leaving, fenced or rejoining.
    NotNormal = "not_normal", NotReady;
    /// It lacks transactions or the schema, and is [fetching them](operations.md#catching-up).
    CatchingUp = "catching_up", NotReady;
    /// It is new, or has lost its rows of quorum or hardened tables, and is [fetching them](quorum.md#a-lost-disk).
    Refilling = "refilling", NotReady;
    /// For some partitions, too few replicas take writes.
    PartitionsUnavailable = "partitions_unavailable", Degraded;
    /// A member is not connected, or has not sent or received for 3 s.
    NodeDown = "node_down", Degraded;
    /// The disk or a worker of a member hangs, so it counts towards no quorum.
    NodeHung = "node_hung", Degraded;
    /// A member keeps pausing, or its syncs, reads or workers are much slower than those of its peers.
    NodeSlow = "node_slow", Degraded;
    /// Messages to or from a member are lost, or stall again and again. If one link is bad, both its ends are named.
    LinkFailing = "link_failing", Degraded;
    /// A member is [fenced](membership.md#a-node-stays-away), or is still comparing its rows.
    NodeFenced = "node_fenced", Degraded;
    /// A member is out of space.
    NodeRefusing = "node_refusing", Degraded;
    /// A member of the hardened policy is revoked, has expired, or has another key than the policy.
    NodeRevoked = "node_revoked", Degraded;
    /// The node serves clients with unconfirmed roles, as `[auth] unconfirmed_roles` allows.
    RolesStale = "roles_stale", Degraded;
    /// Its system clock is over 1 s from the majority's, or the cluster time is far from the system clocks.
    ClockSkewed = "clock_skewed", Degraded;
    /// The last three transactional writes through this node failed, the last one within 12 s.
    WritesFailing = "writes_failing", Degraded;
    /// Less than 8 MiB are free. Writes go on until the journal needs another segment.
    DiskFull = "disk_full", Degraded;
    /// Row checkpoints have been [slowing writes](../internals/storage.md#writes-and-checkpoints) for 10 s.
    RowsBehind = "rows_behind", Degraded;
    /// The named tables have a row above [`[limits] row_max`](../reference/resource-limits.md#large-rows), which takes
    /// no further data. Delete it or its largest columns, or raise the limit.
    RowTooLarge = "row_too_large", Degraded;
    /// Garbage collection is over 32 s behind, so the journal grows. Usually a replica is down.
    GcStalled = "gc_stalled", Degraded;
    /// The journal is at 90 % of `[journal] max_bytes`.
    JournalNearlyFull = "journal_nearly_full", Degraded;
    /// A transaction that is over 10 s old [waits for another](operations.md#blocked-transactions).
    TransactionBlocked = "transaction_blocked", Degraded;
    /// A transaction holds up some partitions, because [another of its keyspaces has no majority](regions.md#a-keyspace-without-a-majority).
    TransactionStuck = "transaction_stuck", Degraded;
    /// A move has made no progress for 44 s.
    MoveStalled = "move_stalled", Degraded;
    /// A [change of mode](quorum.md#changing-the-mode) has converted no range for 32 s. The detail says what it waits
    /// for. A huge partition can take that long.
    ModeChangeStalled = "mode_change_stalled", Degraded;
    /// No [view or unique index](../reference/views.md) that is being built has advanced for 44 s. Start the nodes that
    /// are down.
    ViewBuildStalled = "view_build_stalled", Degraded;
    /// A view or unique index could not be built. `accord.view_builds` shows why. Create it again, or drop it.
    ViewBuildFailed = "view_build_failed", Degraded;
    /// The named tables take no writes until enough replicas confirm that a view was dropped.
    WritesHeld = "writes_held", Degraded;
    /// The replays of a [logged batch](../reference/quorum.md#batches) keep failing although all members are up, so it
    /// may be partly applied.
    BatchStalled = "batch_stalled", Degraded;
    /// A [check](checking.md) has found a difference between replicas, or between a view or index and its table.
    RowsDiffer = "rows_differ", Degraded;
    /// With `[check] period`, no check has compared all replicas for two periods, and at least five minutes.
    CheckOverdue = "check_overdue", Degraded;
    /// A move of hardened tables has not ended.
    HardenedMove = "hardened_move", Degraded;
    /// The [revocation](hardened.md#revoking-a-client) of a client of hardened tables is running or was interrupted.
    /// The detail names the client.
    ClientFrozen = "client_frozen", Degraded;
    /// A [restore](backup.md#restoring) is running or was interrupted, so its tables are missing or incomplete.
    RestoreUnfinished = "restore_unfinished", Degraded;
    /// The [continuous backup](../reference/observability.md#the-continuous-backup) has not reported for 45 s.
    BackupSilent = "backup_silent", Degraded;
    /// Its last restorable moment is over 45 s old.
    BackupBehind = "backup_behind", Degraded;
    /// It waits for its store or a keyspace.
    BackupHindered = "backup_hindered", Degraded;
    /// Its last full backup is over two days old.
    FullBackupOverdue = "full_backup_overdue", Degraded;
    /// At the last [reload](../reference/configuration.md#reloading), the node's file was invalid. Correct it before the node restarts.
    ConfigInvalid = "config_invalid", Degraded;
    /// At the last reload, the file had settings that only a restart applies.
    RestartNeeded = "restart_needed", Degraded;
    /// The node has [evidence](hardened.md#lying-nodes-and-repair) against a node or a client.
    CaughtLying = "caught_lying", Degraded;
}
