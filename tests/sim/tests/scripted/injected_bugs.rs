//! Runs the scenarios with injected bugs, to verify that they can fail.

use crate::scripted::kit::INJECTED;
use crate::scripted::snapshots::*;
use crate::scripted::{bundles::*, clocks::*, feed::*, load::*, lost_disk::*, reads::*, recovery::*, votes::*};
use crate::scripted::{distances::*, early_reads::*, resends::*, shared_records::*};
use sim::Mutant;
use std::panic::catch_unwind;

/// Each scenario with a bug that it must detect.
pub(crate) const CAUGHT: [(fn(), Mutant); 85] = [
    (attempt_is_refused_although_no_voter_knows_both_other_writes, Mutant::OvertakenAttemptVotedFast),
    (attempt_is_refused_although_no_voter_knows_both_other_writes, Mutant::DoubtedAttemptExecutesLater),
    (late_vote_does_not_move_an_attempt_behind_the_write_of_another_client, Mutant::DoubtedAttemptExecutesLater),
    (speculative_attempt_does_not_undo_the_write_of_another_client, Mutant::OvertakenAttemptAdmitted),
    (fast_clock_hides_no_delay_of_a_first_request, Mutant::FirstAgeTrusted),
    (answered_write_with_first_voters_survives_the_loss_of_any_minority, Mutant::FirstVotersUnconfirmed),
    (recovery_does_not_revive_an_attempt_that_a_minority_has_voted_for, Mutant::StampedWriteTakesFastQuorum),
    (attempt_from_a_frozen_node_does_not_undo_a_newer_write, Mutant::AppliedRivalIgnored),
    (resent_transfer_is_applied_once, Mutant::AppliedRivalIgnored),
    (resent_transfer_is_applied_once, Mutant::UnfinishedRivalIgnored),
    (restarted_replicas_refuse_an_attempt_from_before, Mutant::RestartKeepsRivals),
    (restarted_replica_holds_a_newer_write_for_an_unfinished_one, Mutant::UnfinishedRivalIgnored),
    (write_after_a_stall_has_the_present_time, Mutant::IdFromStaleReservation),
    (bundle_after_a_stall_has_the_present_time, Mutant::IdFromStaleReservation),
    (ephemeral_read_after_a_stall_has_the_present_time, Mutant::IdFromStaleReservation),
    (range_read_after_a_stall_has_the_present_time, Mutant::IdFromStaleReservation),
    (member_does_not_wait_for_the_blocked_key_of_another, Mutant::BundleWaitsWhole),
    (member_does_not_wait_for_the_blocked_key_of_another, Mutant::SplitKeyReadAgain),
    (key_that_a_member_links_to_a_blocked_one_keeps_waiting, Mutant::SplitIgnoresLinks),
    (split_bundle_survives_a_power_cut_at_any_time, Mutant::SplitNotReplayed),
    (outcome_of_a_bundle_is_applied_at_the_keys_that_are_ready, Mutant::OutcomeNeverSplit),
    (recovery_of_a_bundle_does_not_wait_for_a_blocked_conflict, Mutant::BundleRecoveryWaits),
    (answered_bundle_is_recovered_by_a_replica_that_has_not_voted, Mutant::BundleTakesFastQuorum),
    (blind_write_is_acknowledged_only_after_its_dependencies_are_applied, Mutant::BlindWriteSkipsWait),
    (late_pre_accept_leaves_an_accepted_proposal_alone, Mutant::PreAcceptOverwritesAccepted),
    (late_transaction_executes_after_the_time_that_the_feed_has_passed, Mutant::FeedClosesNothing),
    (restarted_replicas_keep_their_vote_floor, Mutant::FeedClosesNothing),
    (feed_waits_for_a_decided_transaction_that_no_replica_has_applied, Mutant::FeedPassesUnfinished),
    (three_of_five_replicas_resolve_nothing_that_a_recovery_can_undercut, Mutant::FeedTrustsMajority),
    (snapshot_through_a_slow_clock_has_the_acknowledged_write, Mutant::SnapshotTrustsClock),
    (snapshot_waits_for_an_earlier_write_and_leaves_out_a_later_one, Mutant::SnapshotSkipsNamedWrites),
    (delayed_transaction_does_not_enter_a_snapshot_that_was_read, Mutant::FeedClosesNothing),
    (replica_that_pins_after_a_later_write_serves_no_read, Mutant::SnapshotPinnedLate),
    (statement_through_a_slow_clock_has_the_acknowledged_write, Mutant::StatementSnapshotTrustsOneReplica),
    (replica_that_has_missed_a_write_holds_no_later_moment, Mutant::LocalReadSkipsComparison),
    (clock_that_falls_back_makes_no_moment_newer, Mutant::LocalReadTrustsClock),
    (bundle_needs_no_vote_from_outside_the_electorate, Mutant::AnyReplicaRulesOutBundle),
    (three_of_five_replicas_open_no_snapshot, Mutant::FeedTrustsMajority),
    (feed_reports_a_gap_after_the_only_replica_is_rebuilt, Mutant::FeedHidesGap),
    (bundle_of_reads_defers_only_the_key_that_its_reader_has_missed, Mutant::BundledReadIgnoresDeps),
    (deferred_member_runs_again_and_the_others_do_not, Mutant::BundleRetriedWhole),
    (range_read_leaves_a_partition_that_its_reader_has_missed, Mutant::RangeReadIgnoresDeps),
    (range_read_ends_where_the_named_writes_end, Mutant::RangeReadPassesDeps),
    (index_query_takes_one_round_if_the_replicas_list_the_same_keys, Mutant::ListingNamesNoWrites),
    (index_query_takes_one_round_if_the_replicas_list_the_same_keys, Mutant::ListingsNotCompared),
    (ephemeral_read_sees_a_write_that_is_collected_meanwhile, Mutant::EarlyReadMissesCollected),
    (ephemeral_read_moves_to_the_second_of_a_write_that_it_sees, Mutant::OvertakenReadKeepsTime),
    (range_read_leaves_a_partition_with_a_write_of_a_later_second, Mutant::OvertakenReadKeepsTime),
    (voter_does_not_read_before_it_has_applied_its_dependencies, Mutant::VoterReadsBeforeApplying),
    (early_read_of_a_replica_that_has_missed_a_write_is_repeated, Mutant::VoterReadIgnoresDeps),
    (early_read_is_repeated_if_a_write_is_collected_meanwhile, Mutant::VoterReadMissesCollected),
    (blind_write_across_shards_waits_only_for_unapplied_dependencies, Mutant::BlindWriteSkipsWait),
    (replica_gets_only_the_dependencies_at_its_keys_and_waits_for_them, Mutant::ApplyOmitsDeps),
    (replica_takes_the_values_from_the_body_or_asks_for_them, Mutant::OmittedValuesLost),
    (commands_survive_the_compaction_of_any_prefix_of_the_journal, Mutant::CopyRefersToOldRecord),
    (promise_to_a_fast_clock_is_outbid, Mutant::BallotBoundByClock),
    (invalidated_id_from_tomorrow_is_no_barrier_to_a_move, Mutant::InvalidatedIdsAwaited),
    (jump_of_all_clocks_enters_no_journal, Mutant::TimeFollowsJumps),
    (start_of_all_nodes_a_month_ahead_enters_no_journal, Mutant::TimeFollowsJumps),
    (purge_horizon_of_wrong_clocks_spares_later_writes, Mutant::HorizonNeverFalls),
    (recovery_follows_the_accepted_ballot, Mutant::LowestAcceptedBallot),
    (recovery_keeps_the_union_of_dependencies, Mutant::SlowProposesFirst),
    (recovery_keeps_the_union_of_dependencies, Mutant::SlowWithoutCommit),
    (round_without_the_last_vote_ends, Mutant::FastQuorumMinusOne),
    (round_with_a_node_down_ends, Mutant::SlowQuorumMinusOne),
    (blocked_outcome_is_stored_but_not_applied, Mutant::ApplyBeforeDependencies),
    (no_vote_is_sent_before_fsync, Mutant::ReackBeforeSync),
    (no_vote_is_sent_before_fsync, Mutant::ReplyBeforeSync),
    (abandoned_insert_is_invalidated_after_a_later_one_commits, Mutant::RecoveryIgnoresFastRejects),
    (later_insert_waits_until_the_abandoned_one_is_decided, Mutant::ApplyBeforeDependencies),
    (recovery_does_not_contradict_an_acknowledged_read, Mutant::RecoveryIgnoresFastRejects),
    (read_of_many_keys_never_sees_half_of_a_transfer, Mutant::ApplyBeforeDependencies),
    (duplicates_and_late_messages_are_harmless, Mutant::DoubleCount),
    (copies_of_two_votes_do_not_make_a_third, Mutant::DoubleCount),
    (promise_binds_a_replica_that_never_saw_the_transaction, Mutant::PromiseNotPersisted),
    (promise_binds_after_a_power_loss, Mutant::PromiseNotPersisted),
    (answered_fast_path_survives_its_coordinator, Mutant::FastQuorumMinusOne),
    (answered_medium_path_survives_its_coordinator, Mutant::SlowQuorumMinusOne),
    (answered_slow_path_survives_its_coordinator, Mutant::SlowWithoutCommit),
    (chain_of_abandoned_transactions_is_recovered_concurrently, Mutant::ApplyBeforeDependencies),
    (append_with_unknown_outcome_is_applied_at_most_once, Mutant::ApplyBeforeDependencies),
    (promise_survives_a_power_loss, Mutant::PromiseNotPersisted),
    (rebuild_with_a_slow_clock_waits_for_a_replica_that_missed_its_votes, Mutant::RebuildTrustsOwnClock),
    (one_of_two_replicas_is_rebuilt_without_losing_an_acknowledged_append, Mutant::RebuildAwaitsLostVotes),
    (one_of_two_replicas_is_rebuilt_without_losing_an_acknowledged_append, Mutant::RebuildAbortsUndecided),
];

#[test]
fn each_scenario_detects_its_injected_bug() {
    for (nth, (case, mutant)) in CAUGHT.into_iter().enumerate() {
        INJECTED.set(Some(mutant));
        let is_caught = catch_unwind(case).is_err();
        INJECTED.set(None);
        assert!(is_caught, "scenario {nth} of the table did not detect {mutant:?}");
    }
}
