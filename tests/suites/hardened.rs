//! The Python tests of hardened tables that take too long to run as whole modules.

use super::{run, unittest};

python_tests! { tables = "tests.hardened.test_hardened.HardenedTest":
    every_variant_survives_changing_quorums_and_a_kill_of_all_nodes,
    tables_move_onto_a_new_node_and_off_a_dead_one,
    only_tables_that_need_it_verify_signatures_before_they_answer,
    concurrent_reads_share_requests_also_without_a_node,
    a_direct_driver_reads_with_a_warning_and_changes_nothing,
    an_unmodified_driver_works_through_the_gateway,
    the_policy_decides_who_reads_and_writes,
    a_proof_is_checked_without_the_cluster,
    half_of_the_nodes_confirm_nothing,
    a_node_without_data_gets_the_policy_and_refills_itself,
    a_node_whose_accord_state_is_broken_serves_hardened_tables,
    a_node_that_is_told_that_it_is_outdated_refills_itself,
    the_demo_catches_its_liar_and_serve_cannot_lie,
}

python_tests! { trust = "tests.hardened.test_trust.TrustTest":
    a_revocation_on_a_wrong_clock_keeps_the_writes_and_stops_the_key,
    a_client_that_becomes_read_only_keeps_a_wide_partition,
    a_node_cannot_choose_the_keyspace,
    a_gateway_outlives_a_wrong_clock,
    a_slow_clock_of_the_application_loses_no_write,
    the_gateway_accepts_ddl_that_changes_nothing_and_errors_name_the_cure,
    permissions_know_hardened_tables_and_operations_are_audited,
    the_creator_of_an_ordinary_name_gets_no_right_on_hardened_tables,
    publish_revokes_write_access_that_has_expired,
    a_row_that_exceeds_an_answer_is_refused_at_once_and_can_be_replaced,
    the_administrator_repairs_hardened_only_nodes_without_a_login,
}

python_tests! { large_rows = "tests.hardened.test_large_rows.LargeRowsTest":
    only_the_full_row_takes_no_data,
}

python_tests! { sites = "tests.hardened.test_sites.PlacementTest":
    rows_stay_in_their_data_centre_also_after_a_restore,
    the_client_takes_a_near_proxy_and_needs_one_round,
}

python_tests! { liar_and_lost_region = "tests.hardened.test_sites.LiarTest":
    a_key_is_replaced_and_a_backup_taken_while_a_region_is_lost,
    a_move_waits_for_a_frozen_region_and_no_read_is_wrong,
}

python_tests! { hardened_only = "tests.hardened.test_operating.HardenedOnlyTest":
    a_restore_onto_old_key_files_keeps_a_replaced_key_out,
    an_unfinished_restore_is_reported_and_is_not_backed_up,
    a_node_is_added_as_the_manual_says,
    without_logins_it_restarts_reloads_and_is_restored,
    with_logins_a_stolen_key_is_replaced_and_all_disks_are_lost,
    a_restore_keeps_a_revoked_key_out,
    the_first_password_does_not_return_on_a_node_that_has_run_accord,
}

python_tests! { idle_client_recovers = "tests.hardened.test_operating.IdleClientTest":
    after_the_identities_in_its_policy_have_expired,
    after_all_members_have_changed_their_addresses_and_keys,
}

python_tests! { dev = "tests.hardened.test_operating.DevTest":
    one_command_serves_the_example_of_the_manual,
}
