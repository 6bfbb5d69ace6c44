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
    ($($variant:ident = $name:literal, $level:ident;)*) => {
        /// A kind of problem. `docs/operate/monitoring.md` describes each.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Condition {
            $($variant,)*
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
    Fatal = "fatal", NotReady;
    Stopping = "stopping", NotReady;
    CannotServe = "cannot_serve", NotReady;
    NotAdmitted = "not_admitted", NotReady;
    ClockRefused = "clock_refused", NotReady;
    WritesRefused = "writes_refused", NotReady;
    NoQuorum = "no_quorum", NotReady;
    RolesUnconfirmed = "roles_unconfirmed", NotReady;
    NotNormal = "not_normal", NotReady;
    CatchingUp = "catching_up", NotReady;
    Refilling = "refilling", NotReady;
    PartitionsUnavailable = "partitions_unavailable", Degraded;
    NodeDown = "node_down", Degraded;
    NodeHung = "node_hung", Degraded;
    NodeSlow = "node_slow", Degraded;
    LinkFailing = "link_failing", Degraded;
    NodeFenced = "node_fenced", Degraded;
    NodeRefusing = "node_refusing", Degraded;
    NodeRevoked = "node_revoked", Degraded;
    RolesStale = "roles_stale", Degraded;
    ClockSkewed = "clock_skewed", Degraded;
    WritesFailing = "writes_failing", Degraded;
    DiskFull = "disk_full", Degraded;
    RowTooLarge = "row_too_large", Degraded;
    GcStalled = "gc_stalled", Degraded;
    JournalNearlyFull = "journal_nearly_full", Degraded;
    TransactionBlocked = "transaction_blocked", Degraded;
    MoveStalled = "move_stalled", Degraded;
    ModeChangeStalled = "mode_change_stalled", Degraded;
    ViewBuildStalled = "view_build_stalled", Degraded;
    ViewBuildFailed = "view_build_failed", Degraded;
    RowsDiffer = "rows_differ", Degraded;
    CheckOverdue = "check_overdue", Degraded;
    HardenedMove = "hardened_move", Degraded;
    ClientFrozen = "client_frozen", Degraded;
    RestoreUnfinished = "restore_unfinished", Degraded;
    BackupSilent = "backup_silent", Degraded;
    BackupBehind = "backup_behind", Degraded;
    BackupHindered = "backup_hindered", Degraded;
    FullBackupOverdue = "full_backup_overdue", Degraded;
    CaughtLying = "caught_lying", Degraded;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_condition_with_its_level() {
        let manual = include_str!("../../../../docs/operate/monitoring.md");
        for condition in Condition::ALL {
            let row = format!("| `{}` | {} |", condition.name(), condition.level().name().replace('_', " "));
            assert!(manual.contains(&row), "docs/operate/monitoring.md lacks {row}");
        }
    }
}
