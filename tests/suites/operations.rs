//! The suites in `tests/operations`. Each test has clusters of its own, so the long suites are declared test by test.

use super::{run, unittest};

python_suites! { unittest, "needs tests/drivers/install python":
    contention = "tests.operations.test_contention.ContentionTest",
    long_turn = "tests.operations.test_contention.LongTurnTest",
    copy_files = "tests.operations.test_copy.FilesTest",
    copy_settings = "tests.operations.test_copy.SettingsTest",
    copy_backslashes_like_cqlsh = "tests.operations.test_copy_cqlsh.CqlshTest.test_every_character_after_a_backslash",
    copy_files_like_cqlsh = "tests.operations.test_copy_cqlsh.CqlshTest.test_generated_files",
    copy_readers = "tests.operations.test_copy_readers",
    copy_cluster = "tests.operations.test_copy.ClusterTest",
    import = "tests.operations.test_import",
    interactive = "tests.operations.test_interactive",
    large_view_rows = "tests.operations.test_large_view_rows",
    view_bundles = "tests.operations.test_view_bundles",
    manual = "tests.operations.test_manual",
    generated_tables = "tests.operations.test_generated_tables",
    monitoring = "tests.operations.test_monitoring",
    explain = "tests.operations.test_queries.ExplainTest",
    explain_permissions = "tests.operations.test_queries.PermissionTest",
    replica_work = "tests.operations.test_queries.ReplicaWorkTest",
    vector_search = "tests.operations.test_queries.VectorTest",
    requests = "tests.operations.test_requests",
    package_links = "tests.operations.test_package.AssetsTest",
    rounds = "tests.operations.test_rounds",
    statistics = "tests.operations.test_statistics",
    timed_drop = "tests.operations.test_timed_drop",
    unreadable_rows = "tests.operations.test_unreadable_rows",
    view_metadata = "tests.operations.test_view_metadata",
}

python_tests! { views = "tests.operations.test_views.ViewTest":
    a_view_is_built_through_a_kill_and_a_move_and_always_equals_its_base,
    exactly_one_of_the_clients_that_race_for_a_value_gets_it,
    clients_see_no_error_while_views_come_and_go_and_guesses_fail,
    a_drop_that_would_block_writes_is_refused,
    changes_that_wait_for_a_silent_replica_say_so_and_end_when_it_returns,
    permissions_cover_duplicates_views_and_the_state_of_a_transaction,
}

python_tests! { keys = "tests.operations.test_keys.KeysTest":
    expiry_is_announced_and_a_renewal_ends_it_without_a_restart,
    keys_are_replaced_under_load_and_old_proofs_and_backups_stay_valid,
    an_old_key_is_shut_out_and_a_node_with_old_files_is_rebuilt,
    replacements_that_were_not_finished_are_reported_and_one_command_finishes_them,
    outdated_identity_files_bring_no_replaced_key_into_a_policy,
    a_refused_renewal_changes_no_file,
    an_unconfirmed_replacement_still_asks_for_the_files,
    a_stopped_cluster_of_only_hardened_tables_is_renewed_from_files,
}

python_tests! { import_switch = "tests.operations.test_import_switch.SwitchTest":
    a_finished_import_writes_nothing_even_if_it_is_running,
    a_repair_after_the_switch_counts_its_deletions_and_they_can_be_undone,
    a_copy_saves_the_counters_that_it_overwrites_and_only_their_cluster_takes_them_back,
    a_repair_asks_on_a_terminal_and_deletes_no_more_than_it_said,
    every_kind_of_value_is_put_back_but_never_over_a_later_write,
    a_copy_starts_over_if_the_target_has_lost_its_data,
    a_killed_copy_or_repair_can_be_repeated_and_disturbs_no_other,
}

python_tests! { backup = "tests.operations.test_backup.BackupTest":
    schema_roles_counters_indexes_and_quorum_tables_are_restored,
    a_row_that_is_larger_than_a_request_is_restored,
    hardened_tables_are_restored_for_the_same_administrator_and_clients,
    an_interrupted_backup_and_restore_continue,
    a_damaged_or_incomplete_backup_is_refused_before_anything_changes,
}

python_tests! { view_copies = "tests.operations.test_view_copies.ViewCopyTest":
    every_form_of_restore_brings_them_with_their_table,
    filters_and_several_columns_survive_describe_a_restore_and_an_import,
    an_index_or_option_without_effect_is_pointed_out,
    a_build_since_the_full_backup_is_repeated,
    a_salvage_without_some_ranges_builds_them_from_what_is_left,
    a_restored_table_takes_no_write_until_its_unique_index_is_built_again,
    a_logged_batch_from_before_them_is_completed_in_them_too,
    an_import_succeeds_only_once_they_are_built,
}

python_tests! { batch_stall = "tests.operations.test_batch_stall.BatchStallTest":
    a_replay_maintains_a_new_view,
    a_unique_index_waits_for_the_batch_and_finds_its_duplicate,
}

python_tests! { absence = "tests.operations.test_deleted_rows.AbsenceTest":
    a_node_that_was_away_for_eleven_days_brings_no_row_back,
    a_node_that_returns_after_the_grace_repairs_itself,
}

python_tests! { repeated_timestamp = "tests.operations.test_deleted_rows.RepeatedWriteTest":
    a_write_with_a_timestamp_does_not_undo_a_plain_deletion,
}

python_tests! { batch_backup = "tests.operations.test_batch_backup.BatchBackupTest":
    a_batch_that_waits_in_the_logs_is_completed,
    a_batch_is_whole_without_the_only_replica_that_was_up,
    batches_during_and_after_a_full_backup_are_whole,
    a_backup_without_two_batch_logs_is_restored_only_if_the_loss_is_accepted,
}

python_tests! { backup_clocks = "tests.operations.test_backup_faults.ClockTest":
    a_backup_from_the_future_is_restored_and_later_writes_replace_its_rows,
    a_backup_is_a_prefix_of_a_sequence_while_the_clocks_differ,
}

python_tests! { backup_locations = "tests.operations.test_backup_faults.LocationTest":
    a_data_directory_is_refused_as_the_location,
    of_several_backups_to_one_directory_exactly_one_succeeds,
    a_second_backup_to_a_bucket_is_refused_while_the_first_runs,
    a_frozen_backup_to_a_bucket_is_replaced_and_its_late_write_is_refused,
    a_failed_backup_frees_the_bucket_and_is_continued,
    a_bucket_that_times_out_and_demands_checksums_needs_no_variables,
    a_request_is_retried_more_than_ten_times,
    a_store_without_conditional_writes_gets_a_warning_and_a_missing_bucket_an_error,
}

python_tests! { backup_leftovers = "tests.operations.test_backup_leftovers.LeftoverTest":
    a_cluster_that_has_lost_all_disks_continues_no_backup,
    the_cursors_and_files_of_a_lost_cluster_are_not_taken_for_its_successors,
    a_stop_leaves_a_named_gap_and_loses_no_write_of_a_quorum_table,
    one_of_two_captures_that_dies_is_an_alarm_until_it_is_retired,
    restores_run_side_by_side_and_a_table_keeps_its_index,
}

python_tests! { salvage = "tests.operations.test_backup_faults.SalvageTest":
    the_last_of_three_disks_gives_tables_schema_and_roles_to_a_new_cluster,
    the_commands_that_fail_without_a_majority_point_to_the_salvage,
    a_node_that_was_killed_under_load_gives_whole_transactions,
    a_lost_shard_is_reported_with_the_transactions_that_it_tears,
    hardened_tables_are_salvaged_for_nodes_with_new_keys,
}

python_tests! { commands = "tests.operations.test_commands.CommandTest":
    status_is_short_only_on_a_terminal_and_for_a_healthy_cluster,
    several_nodes_are_removed_together_or_not_at_all,
    several_nodes_are_added_together_or_not_at_all,
    an_addition_says_what_it_waits_for,
    a_node_that_was_never_added_can_join_after_a_mistaken_rebuild,
    the_removal_of_a_dead_node_outlasts_its_command_and_retires_the_id,
    a_salvage_asks_without_calling_itself_final,
    a_removal_is_confirmed_on_a_terminal_after_its_checks,
    only_a_policy_that_deletes_data_is_confirmed,
    a_second_administrator_says_that_it_waits_for_the_first,
}

python_tests! { access = "tests.operations.test_access.DefaultsTest":
    a_new_node_without_logins_serves_no_client_even_without_a_quorum,
    the_first_role_closes_the_running_nodes_unless_they_ignore_roles,
    roles_are_restored_only_into_a_cluster_with_logins,
    a_port_on_a_network_needs_logins_or_an_opt_out_and_the_console_stays_local,
    data_backups_and_exports_are_closed_to_other_users,
    dev_starts_after_a_holiday_and_asks_after_a_month,
}

python_tests! { console_access = "tests.operations.test_console.AccessTest":
    with_logins_only_a_superuser_gets_in_and_the_metrics_stay_open,
    without_logins_a_foreign_domain_is_refused,
    a_node_with_logins_reports_nothing_to_a_console_without,
}

python_tests! { console_page = "tests.operations.test_console.PageTest":
    the_page_follows_a_loaded_cluster_and_shows_user_text_as_text,
    the_lists_cover_all_nodes_and_show_user_text_as_text,
    a_job_is_shown_and_each_request_counts_once,
    a_build_is_shown_through_a_tls_proxy,
    a_lying_node_is_named,
    waits_streams_surveys_and_any_names_are_drawn,
}

python_tests! { capture_faults = "tests.operations.test_capture_faults.CaptureFaultsTest":
    a_hole_fails_verify_and_restore_unless_the_time_is_before_it,
    a_write_below_the_point_that_only_the_changes_have_is_restored,
    the_capture_notices_an_unmounted_directory_and_a_damaged_part,
    a_repeated_restore_continues_and_full_backups_go_on,
    the_capture_outlasts_a_failing_store_and_a_stopped_cluster,
    an_encrypted_backup_needs_its_key_only_to_restore,
    offered_moments_restore_exactly_after_sampled_damage,
}

python_tests! { capture_health = "tests.operations.test_capture_health.CaptureHealthTest":
    a_failing_store_and_a_silent_command_are_alarms_until_the_capture_is_stopped,
    a_keyspace_without_its_replica_is_named_and_catches_up,
    the_packaged_unit_takes_a_backup_from_which_a_dropped_keyspace_returns,
}

python_tests! { continuous_backup = "tests.operations.test_continuous_backup.ContinuousBackupTest":
    a_dropped_table_returns_as_it_was_a_second_before,
    a_renamed_and_an_undropped_table,
    schema_roles_deletions_gaps_and_pruning,
}

python_tests! { table_of_failures = "tests.operations.test_failures.TableTest":
    every_row_quotes_status_and_is_followed,
}

python_tests! { failures = "tests.operations.test_failures.FailureTest":
    a_dead_node_is_fenced_and_then_another_loses_its_disk,
    a_dead_node_returns_and_is_removed_when_it_dies_again,
    a_disk_is_lost_with_three_two_and_one_replicas,
    a_joining_node_is_lost,
    a_link_is_broken,
    row_files_are_damaged,
    a_majority_is_down_and_then_lost,
    a_majority_is_down_while_logins_are_on,
    quorum_and_hardened_tables_are_lost_and_a_member_is_revoked,
    one_clock_is_wrong_and_then_all,
}

python_tests! { feed = "tests.operations.test_feed.FeedTest":
    a_range_deletion_beyond_nan_or_an_infinity_leaves_that_value_out,
    events_describe_each_kind_of_change_in_order,
    a_consumer_that_starts_during_an_outage_waits_and_sees_renamed_fields,
    no_cursor_passes_a_restore,
    a_copy_from_the_start_or_from_a_snapshot_under_load_equals_the_table,
    each_member_of_a_bundle_is_an_event_and_a_large_transaction_is_whole,
    mistakes_and_missing_permissions_get_clear_errors,
    now_skips_no_write_after_all_nodes_have_restarted,
    the_size_limit_removes_old_changes_for_good_and_stops_no_write,
    the_loss_of_an_only_replica_is_an_error_for_the_consumers_of_its_tables_alone,
}

python_tests! { sick_node = "tests.operations.test_sick_node.SickNodeTest":
    a_node_that_cannot_store_a_new_epoch_is_refused,
    a_hung_disk_is_refused_and_a_slow_one_only_named,
    a_node_that_cannot_send_or_receive_is_refused,
    nodes_serve_while_every_sync_outlasts_a_clock_reservation,
    a_failed_index_does_not_block_a_restart,
    a_node_with_a_hung_worker_is_not_ready_and_the_others_serve,
    a_node_with_only_hardened_tables_judges_its_disk_and_workers,
}

python_tests! { stale_schema = "tests.operations.test_stale_schema.StaleSchemaTest":
    a_thawed_node_writes_with_the_new_settings,
    a_thawed_node_writes_with_the_new_settings_while_an_upgrade_is_held,
    a_node_writes_with_the_new_settings_after_its_disk_has_hung,
    a_node_that_is_cut_off_warns_and_then_writes_with_the_new_settings,
}

python_tests! { health = "tests.operations.test_health.HealthTest":
    writes_are_stopped_until_the_founders_are_admitted,
    a_first_start_with_logins_names_the_missing_node,
    a_dead_node_and_the_garbage_collection_that_waits_for_it,
    a_move_that_does_not_end_says_what_it_waits_for,
    the_pages_of_a_quorum_table_are_progress_of_a_move,
    writes_that_keep_failing_are_reported_until_one_succeeds,
    a_revoked_node_uses_up_the_tolerance_of_hardened_tables,
    a_node_that_serves_only_hardened_tables_has_a_verdict_too,
}

python_tests! { waits = "tests.operations.test_waits.WaitsTest":
    a_blocked_keyspace_delays_no_change_of_another,
    a_large_row_that_keeps_changing_is_moved_and_rebuilt,
}

python_tests! { large_rows = "tests.operations.test_large_rows.LargeRowsTest":
    a_full_row_takes_only_deletions_and_survives_a_restart,
}

python_tests! { rejoin = "tests.operations.test_rejoin.RejoinTest":
    a_fenced_node_receives_only_what_differs_although_both_sides_are_killed,
    deleted_rows_of_many_pages_do_not_return_when_their_deletion_ends,
    a_removal_and_an_addition_are_cancelled,
}

python_tests! { reload = "tests.operations.test_reload.ReloadTest":
    a_node_applies_what_it_can_and_status_compares_the_nodes,
    a_sighup_during_the_start_is_served_after_it_and_systemd_learns_of_the_start,
    systemd_learns_that_a_new_node_waits_to_be_added,
    a_watched_file_needs_no_signal,
    the_files_of_a_projected_volume_are_read_again,
}

python_tests! { half_dead = "tests.operations.test_neither_up_nor_dead.HalfDeadTest":
    another_node_takes_over_from_a_lowest_one_that_misses_two_replicas,
    a_write_that_needs_a_copyset_without_a_quorum_is_refused_and_blocks_no_other_key,
    a_frozen_node_that_resumes_has_missed_no_transaction,
}

python_tests! { regional_outage = "tests.operations.test_regions.OutageTest":
    five_nodes_with_short_waits,
    five_nodes_with_a_cut_link_and_short_waits,
    a_region_that_never_returns_stops_only_its_transactions_and_is_abandoned,
}

python_tests! { sites = "tests.operations.test_regions.SiteTest":
    status_warns_and_the_operator_backs_up_and_fences_without_a_region,
    a_keyspace_of_a_region_that_is_cut_off_serves_only_if_unconfirmed_roles_may,
}

python_tests! { distances = "tests.operations.test_distances.DistanceTest":
    a_region_that_is_cut_off_reads_locally_within_the_bound,
    all_pages_of_a_local_read_have_whole_transactions,
    only_one_page_of_one_partition_needs_no_snapshot,
    the_table_option_makes_only_the_local_levels_local,
    programs_read_near_replicas_and_commit_checks_them,
    the_nearest_regions_decide_and_a_value_crosses_about_once,
}

python_tests! { indexes = "tests.operations.test_indexes.IndexTest":
    the_rarest_condition_finds_the_partitions_in_any_order,
    any_conditions_give_the_rows_that_pass_them_all,
    an_index_finds_the_rows_of_wide_partitions,
    the_values_decide_between_one_index_two_and_a_scan,
    a_scan_for_a_common_value_still_finds_the_rows_of_wide_partitions_by_index,
}

python_tests! { dev_regions = "tests.operations.test_dev_regions.RegionsTest":
    regions_are_distant_and_one_can_be_cut_off,
    the_other_commands_find_the_addresses_of_each_start,
    separate_processes_use_the_same_links,
    a_restore_ends_although_a_region_has_more_nodes_than_replicas_of_the_metadata,
    mistakes_are_refused_and_create_nothing,
}

python_tests! { setup = "tests.operations.test_setup.SetupTest":
    dev_keeps_its_data_across_a_kill_and_a_new_port,
    dev_runs_three_nodes_and_stops_without_warnings,
    a_node_that_is_removed_from_dev_stops_and_is_not_started_again,
    the_script_of_the_first_steps_runs_on_dev_also_when_it_is_typed,
    dev_advertises_other_ports_and_keygen_keeps_whole_sets_of_keys,
    dev_leaves_a_foreign_directory_alone,
    each_folder_of_init_is_enough_for_its_node_and_logs_can_be_json,
    init_refuses_bad_hosts_and_writes_nothing,
    demo_names_its_console_and_ends_with_its_verdict,
}

python_tests! { snapshots = "tests.operations.test_snapshots.SnapshotTest":
    every_kind_of_read_keeps_its_moment,
    snapshots_are_limited_listed_and_cancelled,
    a_forgotten_snapshot_expires,
    sums_are_exact_through_a_kill,
}

python_tests! { whole_transactions = "tests.operations.test_whole_transactions.WholeTransactionTest":
    totals_are_exact_beside_transfers_and_with_a_replica_down,
    no_total_fails_during_a_move,
    named_partitions_that_exceed_one_transaction_have_an_exact_total,
    statements_have_all_earlier_writes_and_take_no_snapshot_of_others,
    without_enough_replicas_for_a_snapshot_only_a_long_scan_succeeds,
}

python_tests! { running_applications = "tests.operations.test_running_applications.RunningApplicationTest":
    a_request_is_recognised_whatever_the_order_of_its_maps_and_sets,
    a_prepared_statement_never_stores_a_value_as_another_type,
    a_failed_start_and_its_end_reach_every_connection_of_a_driver,
    writes_are_refused_between_a_failed_start_and_its_end,
}

python_tests! { snapshot_retries = "tests.operations.test_snapshot_retries.SnapshotRetryTest":
    each_reply_may_be_lost,
    each_request_may_go_to_all_nodes_at_once,
    an_export_outlasts_the_loss_of_each_reply,
}

python_tests! { snapshot_sharing = "tests.operations.test_snapshot_sharing.SnapshotSharingTest":
    a_role_has_a_share_and_its_snapshots_end_with_it,
    a_later_grant_shows_no_earlier_rows,
    a_later_page_that_fails_leaves_no_snapshot_open_and_can_be_repeated,
    a_schema_change_gives_the_old_answer_or_loses_the_snapshot,
}

python_tests! { tpcc = "tests.operations.test_tpcc.TpccTest":
    the_conditions_hold_after_a_kill,
    check_fails_for_each_broken_condition,
    a_used_damaged_or_incomplete_keyspace_is_reported,
}

mod exhaustive {
    use super::*;

    python_suites! { unittest, "needs Python, dpkg-dev and cargo-deb":
        package = "tests.operations.test_package.PackageTest",
    }

    python_suites! { unittest, "needs tests/drivers/install python":
        copy_all_backslashes_like_cqlsh = "tests.operations.test_copy_cqlsh.CqlshTest.test_every_character_after_a_backslash_in_every_form",
        copy_many_files_like_cqlsh = "tests.operations.test_copy_cqlsh.CqlshTest.test_many_generated_files",
        feed_through_kills = "tests.operations.test_feed.FeedTest.test_a_killed_consumer_keeps_an_exact_copy_through_kills_a_rebuild_and_a_new_node",
        purging_beside_a_blocked_shard = "tests.operations.test_failures.FailureTest.test_a_blocked_shard_lets_other_keyspaces_purge",
        rebuild_of_a_blocking_node = "tests.operations.test_failures.FailureTest.test_the_node_that_blocks_a_shard_is_rebuilt",
        rebuild_beside_a_fenced_node = "tests.operations.test_failures.FailureTest.test_a_rebuild_waits_for_the_fenced_node_of_a_blocked_shard",
        salvage_of_the_last_copy = "tests.operations.test_backup_faults.SalvageTest.test_a_rebuild_waits_for_the_node_with_the_last_copy_which_the_salvage_reads_too",
        views_after_a_rebuild = "tests.operations.test_view_copies.ViewCopyTest.test_a_rebuild_that_loses_rows_says_how_to_correct_them",
        any_damage_to_a_backup = "tests.operations.test_capture_faults.CaptureFaultsTest.test_offered_moments_restore_exactly_after_any_damage",
        capture_beside_a_blocked_keyspace = "tests.operations.test_capture_health.CaptureHealthTest.test_a_capture_begins_beside_a_blocked_keyspace_and_outlasts_a_lost_replica",
        long_outage_of_the_store = "tests.operations.test_capture_faults.CaptureFaultsTest.test_an_idle_capture_writes_little_and_outlasts_the_retries_of_a_request",
        snapshots_through_kills = "tests.operations.test_snapshots.SnapshotTest.test_a_thousand_sums_are_exact_through_kills",
        tpcc_through_kills = "tests.operations.test_tpcc.TpccTest.test_the_conditions_hold_after_many_kills",
        backup_under_load = "tests.operations.test_backup.BackupTest.test_a_backup_under_load_survives_a_kill_and_restores_into_other_sizes",
    }

    python_tests! { regional_outage = "tests.operations.test_regions.OutageTest":
        three_nodes_killed,
        three_nodes_without_the_link_ab,
        three_nodes_without_the_link_ac,
        three_nodes_without_the_link_bc,
        five_nodes_without_the_link_ab,
        five_nodes_without_the_link_ac,
        five_nodes_without_the_link_bc,
        three_nodes_frozen,
        three_nodes_cut,
        five_nodes_killed,
        five_nodes_frozen,
        five_nodes_cut,
        five_nodes_hung,
        nine_nodes_killed,
        nine_nodes_frozen,
        nine_nodes_cut,
    }

    python_tests! { sites = "tests.operations.test_regions.SiteTest":
        a_cluster_that_has_grown_into_three_regions_survives_its_first,
    }

    python_suites! { unittest, "needs Python and SeaweedFS":
        backup_to_s3 = "tests.operations.test_backup.BackupTest.test_a_backup_goes_to_s3_and_back",
    }
}
