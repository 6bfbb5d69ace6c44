//! The suites in `tests/upgrade`.
//!
//! CI opens the fixtures of every release, and builds only the last one. The exhaustive tier also builds the one before it.

use super::{ROOT, run, unittest};
use std::process::Command;

/// Runs a test on the committed fixtures of a release.
fn with_fixtures(release: &str, test: &str) -> Command {
    let mut command = unittest(test);
    command.env("ACCORDD_RELEASE", release).env_remove("ACCORDD_RELEASE_BINARY");
    command
}

/// Runs a test with the build of a release. A test of a fixture then records that again.
fn with_build(release: &str, test: &str) -> Command {
    let commit = match release {
        "0.5.0" => "962fb792",
        "0.6.0" => "d2197175",
        _ => panic!("no commit is known for release {release}"),
    };
    let binary = run(Command::new(format!("{ROOT}/tests/tools/build-release")).arg(commit));
    let mut command = with_fixtures(release, test);
    command.env("ACCORDD_RELEASE_BINARY", binary.trim_end());
    command
}

/// Defines a macro that declares these tests in the module of a release.
macro_rules! group {
    ($group:ident: $($name:ident = $test:literal,)*) => {
        macro_rules! $group {
            ($runner:ident, $needs:literal) => {
                python_suites! { $runner, $needs: $($name = $test,)* }
            };
        }
    };
}

group! { fixtures_below_the_floor:
    migration = "tests.upgrade.test_data_migration.Migration",
}

group! { peers_below_the_floor:
    mistaken_upgrade = "tests.upgrade.test_mistaken_upgrade.MistakenUpgrade",
}

group! { fixtures_of_any_version:
    unfinished_transactions = "tests.upgrade.test_data_recovery.UnfinishedTransactions",
}

group! { fixtures_of_version_1:
    rows = "tests.upgrade.test_data_v1.StoredData.test_checkpoint_compacted_journal_and_killed_tail_open_whole",
    killed_migration = "tests.upgrade.test_data_v1.StoredData.test_a_killed_migration_continues",
}

group! { fixtures_since_version_2:
    tables = "tests.upgrade.test_data_v2.StoredData.test_checkpoints_killed_journals_roles_and_keys_open_whole",
    hints = "tests.upgrade.test_data_v2.StoredData.test_pending_hints_are_delivered",
    unfinished_move = "tests.upgrade.test_data_v2.Moves.test_a_move_that_was_killed_while_streaming_finishes",
    fenced_node = "tests.upgrade.test_data_v2.Moves.test_a_fenced_node_rejoins_with_the_rows_that_it_has_missed",
    hardened_move = "tests.upgrade.test_data_v2.Moves.test_an_interrupted_move_of_hardened_tables_finishes",
    backups = "tests.upgrade.test_data_v2.Backups",
}

group! { fixtures_since_version_3:
    unfinished_work = "tests.upgrade.test_data_v3.UnfinishedWork",
    feed_and_continuous_backup = "tests.upgrade.test_data_v3.Changes",
    salvaged_backup = "tests.upgrade.test_data_v3.SalvagedBackup",
}

group! { fixtures_since_version_4:
    views_and_programs = "tests.upgrade.test_data_v4.Programs",
    encrypted_and_partial_backups = "tests.upgrade.test_data_v4.Backups",
    large_values_batches_and_imports = "tests.upgrade.test_data_v4.StoredData",
}

group! { fixtures_since_version_5:
    copysets = "tests.upgrade.test_data_v5.ClusterState.test_copysets_keep_their_tokens_and_their_rows",
    replaced_keys =
        "tests.upgrade.test_data_v5.ClusterState.test_renewed_identities_stay_in_force_and_a_replaced_key_stays_out",
    held_upgrade =
        "tests.upgrade.test_data_v5.ClusterState.test_a_held_upgrade_below_the_floor_migrates_only_without_its_hold",
    views_and_limits = "tests.upgrade.test_data_v5.ViewsAndLimits",
}

group! { fixtures_since_version_6:
    strict_tables = "tests.upgrade.test_data_v6.StrictTables",
    lost_region = "tests.upgrade.test_data_v6.LostRegion",
    hardened_only = "tests.upgrade.test_data_v6.HardenedOnly",
}

group! { peers_of_any_version:
    interfaces = "tests.upgrade.test_interfaces.Interfaces",
    commands = "tests.upgrade.test_commands.Commands",
    rebuild = "tests.upgrade.test_rebuild.Rebuild",
}

group! { rolling_since_version_3:
    transactions = "tests.upgrade.test_rolling_v3.RollingUpgrade.test_no_acknowledged_transaction_is_lost",
    quorum_tables_and_feed =
        "tests.upgrade.test_rolling_v3.RollingUpgrade.test_quorum_tables_and_the_feed_lose_no_acknowledged_write",
    hardened_tables = "tests.upgrade.test_rolling_v3.RollingUpgrade.test_hardened_tables_lose_no_acknowledged_write",
    mixed_cluster = "tests.upgrade.test_rolling_v3.MixedCluster",
    released_commands = "tests.upgrade.test_released_commands.ReleasedCommands",
    rollback = "tests.upgrade.test_rolling_v3.Rollback.test_a_node_goes_back_and_forward_with_its_data",
}

group! { rolling_since_version_4:
    views = "tests.upgrade.test_rolling_v4.RollingUpgrade",
    held = "tests.upgrade.test_held.HeldUpgrade.test_no_acknowledged_write_is_lost",
}

group! { rolling_since_version_5:
    snapshots_checks_and_keys = "tests.upgrade.test_rolling_v5.MixedCluster",
}

group! { rolling_since_version_6:
    strict_tables_and_local_reads = "tests.upgrade.test_rolling_v6.MixedCluster",
}

group! { long_hold_since_version_4:
    held_data = "tests.upgrade.test_held.HeldUpgrade.test_the_release_reads_all_that_a_held_cluster_has_stored",
    delegating_load = "tests.upgrade.test_held.HeldUpgrade.test_transactions_that_the_release_delegates_are_applied_once",
}

group! { long_rollback_since_version_3:
    full_rollback = "tests.upgrade.test_rolling_v3.Rollback.test_the_upgraded_nodes_go_back_after_a_rebuild",
}

/// Declares a module with groups of tests for one release.
macro_rules! release {
    ($module:ident, $with:ident($release:literal), $needs:literal: $($group:ident),*) => {
        mod $module {
            use super::*;

            fn runner(test: &str) -> Command {
                $with($release, test)
            }

            $($group!(runner, $needs);)*
        }
    };
}

release! { fixtures_0_1, with_fixtures("0.1.0"), "needs Python and a C compiler":
    fixtures_below_the_floor, fixtures_of_any_version, fixtures_of_version_1
}

release! { fixtures_0_2, with_fixtures("0.2.0"), "needs Python and a C compiler":
    fixtures_below_the_floor, fixtures_of_any_version, fixtures_since_version_2
}

release! { fixtures_0_3, with_fixtures("0.3.0"), "needs Python and a C compiler":
    fixtures_below_the_floor, fixtures_of_any_version, fixtures_since_version_2, fixtures_since_version_3
}

release! { fixtures_0_4, with_fixtures("0.4.0"), "needs Python and a C compiler":
    fixtures_below_the_floor, fixtures_of_any_version, fixtures_since_version_2, fixtures_since_version_3,
    fixtures_since_version_4
}

release! { fixtures_0_5, with_fixtures("0.5.0"), "needs Python and a C compiler":
    fixtures_below_the_floor, fixtures_of_any_version, fixtures_since_version_2, fixtures_since_version_3,
    fixtures_since_version_4, fixtures_since_version_5
}

release! { fixtures_0_6, with_fixtures("0.6.0"), "needs Python and a C compiler":
    fixtures_of_any_version, fixtures_since_version_2, fixtures_since_version_3, fixtures_since_version_4,
    fixtures_since_version_5, fixtures_since_version_6
}

release! { from_0_6, with_build("0.6.0"), "needs Python and the git history":
    peers_of_any_version, rolling_since_version_3, rolling_since_version_4, rolling_since_version_5,
    rolling_since_version_6, peers_below_the_floor
}

mod exhaustive {
    use super::*;

    release! { from_0_5, with_build("0.5.0"), "needs Python and the git history": peers_below_the_floor }

    release! { from_0_6, with_build("0.6.0"), "needs Python and the git history":
        fixtures_of_any_version, fixtures_since_version_2, fixtures_since_version_3, fixtures_since_version_4,
        fixtures_since_version_5, fixtures_since_version_6, long_rollback_since_version_3, long_hold_since_version_4
    }
}
