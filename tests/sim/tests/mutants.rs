//! The simulator detects every injected bug. Needs the `mutants` feature.
//!
//! Random schedules find most bugs within the limits in `tests/sim/src/mutants.rs`. Each bug that needs hundreds of seeds has
//! a scripted schedule instead, which does not depend on the generators. `accordd-sim shrink SEED --mutant BUG` writes
//! such a file, and `accordd-sim replay FILE --trace` shows its run.
#![cfg(feature = "mutants")]

use crate::scripted::injected_bugs::CAUGHT;
use sim::mutants::{OF_DEFAULT_SEEDS, OF_EXTREMES, Search};
use sim::{Case, Mutant, Script, Setting};

const SCHEDULES: [(Mutant, &str); 7] = [
    (Mutant::MediumDepsNotMerged, include_str!("schedules/medium_deps_not_merged.toml")),
    (Mutant::FailedSyncTrusted, include_str!("schedules/failed_sync_trusted.toml")),
    (Mutant::StableForgetsProposal, include_str!("schedules/stable_forgets_proposal.toml")),
    (Mutant::NoSimpleWait, include_str!("schedules/no_simple_wait.toml")),
    (Mutant::UnstableCounts, include_str!("schedules/unstable_counts.toml")),
    (Mutant::ProposalAddsLocal, include_str!("schedules/proposal_adds_local.toml")),
    (Mutant::SlowWithoutCommit, include_str!("schedules/slow_without_commit.toml")),
];

/// The bugs that no random search finds within a test's time.
const ONLY_SCRIPTED: [Mutant; 64] = [
    Mutant::OvertakenAttemptVotedFast,
    Mutant::DoubtedAttemptExecutesLater,
    Mutant::OvertakenAttemptAdmitted,
    Mutant::FirstAgeTrusted,
    Mutant::LocalReadSkipsComparison,
    Mutant::LocalReadTrustsClock,
    Mutant::AnyReplicaRulesOutBundle,
    Mutant::SealedBeforeApplied,
    Mutant::SealIgnored,
    Mutant::StuckKeySealed,
    Mutant::FeedPassesStuckTable,
    Mutant::OwnViewShrinks,
    Mutant::StrandedNotRecovered,
    Mutant::SlowReplicaVotesFast,
    Mutant::LostShardHearsQuorum,
    Mutant::LateOutcomeTaken,
    Mutant::ElectorateVotesAtOnce,
    Mutant::OutdatedEntryLosesNewWrites,
    Mutant::ComparedBeforeFlush,
    Mutant::RejoinsBeforeApplying,
    Mutant::RebuildCopiesFromBlamed,
    Mutant::CopyCountsAsWitness,
    Mutant::SnapshotReadsStaleRows,
    Mutant::BundleTakesFastQuorum,
    Mutant::BundleIgnoresNewReplicas,
    Mutant::OutcomeNeverSplit,
    Mutant::BundleRecoveryWaits,
    Mutant::HolesReplayed,
    Mutant::FencedBeforeOthersApply,
    Mutant::FloorIgnored,
    Mutant::LostShardInvalidates,
    Mutant::LossUnmarked,
    Mutant::LeaseCountsFromReceipt,
    Mutant::LeasesNotAwaited,
    Mutant::DeafNodeKeepsLease,
    Mutant::DropNotAwaited,
    Mutant::EarlyReadMissesCollected,
    Mutant::VoterReadsBeforeApplying,
    Mutant::VoterReadIgnoresDeps,
    Mutant::VoterReadMissesCollected,
    Mutant::ApplyOmitsDeps,
    Mutant::CopyRefersToOldRecord,
    Mutant::OvertakenReadKeepsTime,
    Mutant::RangeReadIgnoresDeps,
    Mutant::RangeReadPassesDeps,
    Mutant::ListingNamesNoWrites,
    Mutant::ListingsNotCompared,
    Mutant::BundledReadIgnoresDeps,
    Mutant::FeedClosesNothing,
    Mutant::FeedPassesUnfinished,
    Mutant::FeedTrustsMajority,
    Mutant::FeedHidesGap,
    Mutant::SnapshotTrustsClock,
    Mutant::SnapshotSkipsNamedWrites,
    Mutant::SnapshotPinnedLate,
    Mutant::StatementSnapshotTrustsOneReplica,
    Mutant::SnapshotIgnoresMoves,
    Mutant::FeedIgnoresRestore,
    Mutant::CaptureNeedsAllGroups,
    Mutant::StableForgetsProposal,
    Mutant::NoSimpleWait,
    Mutant::UnstableCounts,
    Mutant::ProposalAddsLocal,
    Mutant::SlowWithoutCommit,
];

/// The bugs that need hundreds of seeds, or dozens of long ones. They have scripts, and only the exhaustive tier searches for them.
const SLOW_TO_FIND: [Mutant; 7] = [
    Mutant::SplitKeyReadAgain,
    Mutant::StaleRowsKept,
    Mutant::BlindWriteSkipsWait,
    Mutant::PreAcceptOverwritesAccepted,
    Mutant::MediumDepsNotMerged,
    Mutant::LowestAcceptedBallot,
    Mutant::FailedSyncTrusted,
];

fn assert_found_by_random_schedules(mutants: impl IntoIterator<Item = Mutant>) {
    let survives = |mutant: &Mutant| Search::of(*mutant).run(*mutant, 1, |_| ()).is_none();
    let survivors: Vec<Mutant> = mutants.into_iter().filter(survives).collect();
    assert!(survivors.is_empty(), "the expected checkers did not detect {survivors:?}");
}

/// The bugs that neither a script nor the search of the default seeds covers.
fn quick_to_find() -> impl Iterator<Item = Mutant> {
    let others = [&ONLY_SCRIPTED[..], &SLOW_TO_FIND, &OF_DEFAULT_SEEDS, &OF_EXTREMES].concat();
    Mutant::ALL.into_iter().filter(move |mutant| !others.contains(mutant) && !mutant.is_of_programs())
}

#[test]
fn random_schedules_detect_protocol_bugs() {
    let is_of_protocol = |mutant: &Mutant| !mutant.is_of_language() && !mutant.is_of_topology();
    assert_found_by_random_schedules(quick_to_find().filter(is_of_protocol));
}

/// Their runs are long, so two tests share them.
#[test]
fn random_schedules_detect_half_of_the_topology_bugs() {
    assert_found_by_random_schedules(quick_to_find().filter(|mutant| mutant.is_of_topology()).step_by(2));
}

#[test]
fn random_schedules_detect_the_other_topology_bugs() {
    assert_found_by_random_schedules(quick_to_find().filter(|mutant| mutant.is_of_topology()).skip(1).step_by(2));
}

#[test]
fn random_schedules_detect_cql_bugs() {
    assert_found_by_random_schedules(quick_to_find().filter(|mutant| mutant.is_of_language()));
}

fn without_comments(source: &str) -> String {
    assert!(!source.contains("/*"), "a block comment could name a mutant");
    source.lines().filter_map(|line| line.split("//").next()).collect()
}

#[test]
fn each_bug_that_is_slow_to_find_has_a_script() {
    let scripted =
        Vec::from_iter(SCHEDULES.map(|(mutant, _)| mutant).into_iter().chain(CAUGHT.map(|(_, mutant)| mutant)));
    let of_moves = without_comments(concat!(
        include_str!("../src/world/changes/scripts.rs"),
        include_str!("../src/world/changes/scripts/rejoin.rs")
    ));
    for mutant in SLOW_TO_FIND {
        let is_of_a_move = of_moves.contains(&format!("(Mutant::{mutant:?}, "));
        assert!(scripted.contains(&mutant) || is_of_a_move, "{mutant:?}");
    }
}

#[test]
fn each_bug_of_programs_has_a_script() {
    let scripts = without_comments(include_str!("../src/world/programs/scripts.rs"));
    for mutant in Mutant::ALL.into_iter().filter(|mutant| mutant.is_of_programs()) {
        assert!(scripts.contains(&format!("(Mutant::{mutant:?}, ")), "{mutant:?}");
    }
}

#[test]
fn scripted_schedules_fail_only_with_their_bug() {
    for (mutant, text) in SCHEDULES {
        let parse = |text: &str| toml::from_str::<Case>(text).expect("the schedule parses");
        let failed_checker =
            |case: &Case| case.replay(None).expect("the schedule is valid").violation.map(|found| found.checker);
        let (with_bug, without_bug) = (parse(text), parse(&text.replace(&format!("mutant = \"{mutant:?}\""), "")));
        assert_eq!(failed_checker(&with_bug), Some(with_bug.checker.as_str()), "with {mutant:?}");
        assert_eq!(failed_checker(&without_bug), None, "without {mutant:?}");
    }
}

/// Node 3 applies two appends without syncing. A power cut loses the four records of the first and keeps the rest.
fn restart_with_a_journal_hole(mutant: Option<Mutant>) {
    let mut script = Script::new(Setting { mutant, ..Setting::default() });
    script.stall_syncs(3, true);
    for _ in 0..2 {
        script.begin(1, 0, 0b1);
        script.run_for(100);
    }
    script.cut_power(3, !0b1111);
    script.start(3);
    script.stall_syncs(3, false);
    script.finish();
}

#[test]
fn scripted_journal_hole_is_harmless_when_replay_stops_at_it() {
    restart_with_a_journal_hole(None);
}

#[test]
#[should_panic(expected = "I4: ")]
fn scripted_journal_hole_is_detected_when_replay_continues_past_it() {
    restart_with_a_journal_hole(Some(Mutant::HolesReplayed));
}

/// Covers the bugs that client-visible results expose quickly. `accordd-sim mutants --black-box` covers the rest.
#[test]
fn black_box_checkers_detect_frequent_bugs() {
    for mutant in [Mutant::ApplyBeforeDependencies, Mutant::SlowProposesFirst, Mutant::ReplyBeforeSync] {
        assert!(Search::from_outside(mutant).run(mutant, 1, |_| ()).is_some(), "{mutant:?}");
    }
}

mod exhaustive {
    #[test]
    #[ignore = "needs about two minutes"]
    fn random_schedules_detect_the_bugs_that_are_slow_to_find() {
        super::assert_found_by_random_schedules(super::SLOW_TO_FIND);
    }
}
