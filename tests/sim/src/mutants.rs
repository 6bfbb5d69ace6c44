//! For each injected bug: the schedules that expose it and the checkers that must detect it.
//!
//! An undetected bug is a gap in the simulator, to be closed by widening its schedules.

use crate::layout::Layout;
use crate::options::{Generator, Overrides, Work};
use crate::world::run_seed;
use Generator::{Duel, Island, Lagging, LostDisk, Orphan, Programs, Relapse, Reshape, Storm, Swarm};
use protocol::Mutant;

/// The checkers that use only client-visible behaviour: serializability, CQL results and liveness.
pub const BLACK_BOX: &[&str] = &[
    "T-DSG",
    "T-REPLAY",
    "T-OUTCOME",
    "T-RESEND",
    "T-RANGE",
    "T-INDEX",
    "T-VIEW",
    "T-UNIQUE",
    "T-IMAGE",
    "T-DROP",
    "T-FINISH",
    "T-BACKUP",
    "T-SALVAGE",
    "T-RESTORE",
    "T-CAPTURE",
    "T-MIRROR",
    "T-LIVE",
    "L1",
    "L2",
];

/// The bugs that the tests find with the default seeds, so that no test need use their own generators.
pub const OF_DEFAULT_SEEDS: [Mutant; 16] = [
    Mutant::BundleWaitsWhole,
    Mutant::MemberReadsExpired,
    Mutant::RebuildTrustsOwnClock,
    Mutant::RebuildAwaitsLostVotes,
    Mutant::RebuildAbortsUndecided,
    Mutant::HorizonNeverFalls,
    Mutant::TimeFollowsJumps,
    Mutant::BallotBoundByClock,
    Mutant::InvalidatedIdsAwaited,
    Mutant::FencedNodeErasesAtOnce,
    Mutant::ProposesWithoutQuorum,
    Mutant::JoinerVotesAtOnce,
    Mutant::OnlySilenceFences,
    Mutant::BackupTrustsClocks,
    Mutant::SalvageTakesOnlyRows,
    Mutant::RestoreResumesAtHighestMark,
];

/// The bugs that need tiny pages, the end of a retention, or a long stall.
pub const OF_EXTREMES: [Mutant; 2] = [Mutant::IdFromStaleReservation, Mutant::ForeignSweepTrusted];

/// The safety checkers. Lost replica state may trigger any of them first.
const LOST: &[&str] = &["I1", "I2", "I3", "I4", "I5", "I6", "I16", "I19", "T-DSG", "T-CONV", "T-JRN"];

/// The search parameters for one injected bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Search {
    /// The fault generator that exposes the bug.
    pub generator: Generator,
    /// The cluster layout, if the bug needs a particular one.
    pub layout: Option<Layout>,
    /// Maximum number of seeds to try.
    pub limit: u64,
    /// One of these checkers must detect the bug.
    pub checkers: &'static [&'static str],
}

impl Search {
    /// The search parameters for `mutant`.
    pub fn of(mutant: Mutant) -> Self {
        let five = Some(Layout::Five);
        let (generator, layout, limit, checkers): (_, _, _, &[&str]) = match mutant {
            Mutant::FastQuorumMinusOne => (Swarm, None, 200, &["I8", "I7"]),
            Mutant::SlowQuorumMinusOne => (Swarm, None, 200, &["I8", "T-DSG"]),
            Mutant::MediumDepsNotMerged => (Swarm, None, 5000, &["I7", "I2", "T-DSG"]),
            Mutant::SlowProposesFirst => (Swarm, None, 500, &["I2", "I3", "T-DSG"]),
            Mutant::RecoveryIgnoresFastRejects => (Island, five, 2000, &["I1", "I2", "T-DSG"]),
            Mutant::NoSimpleWait => (Island, five, 300_000, &["I7", "I2"]),
            Mutant::LowestAcceptedBallot => (Duel, five, 10_000, &["I1"]),
            Mutant::PromiseNotPersisted => (Swarm, None, 500, &["I5", "I6"]),
            Mutant::ApplyBeforeDependencies => (Swarm, None, 100, &["I4", "T-DSG"]),
            Mutant::ReplyBeforeSync => (Swarm, None, 100, &["I6"]),
            Mutant::ReackBeforeSync => (Swarm, None, 500, &["I6"]),
            Mutant::ClockFromWall => (Storm, None, 500, &["I11"]),
            Mutant::BallotBoundByClock => (Storm, None, 1000, &["T-LIVE", "L1", "L2"]),
            Mutant::TimeFollowsJumps => (Storm, None, 200, &["T-CLOCK"]),
            Mutant::HorizonNeverFalls | Mutant::IdFromStaleReservation => (Storm, None, 500, &["T-TTL"]),
            Mutant::InvalidatedIdsAwaited => (Reshape, None, 100, &["T-META", "L1"]),
            Mutant::DoubleCount => (Swarm, None, 300, &["I8", "I12"]),
            Mutant::FailedSyncTrusted => (Storm, None, 1000, LOST),
            Mutant::HolesReplayed => (Storm, None, 10_000, &["T-JRN", "T-CONV"]),
            Mutant::RotTakenForTorn => (Storm, None, 1000, LOST),
            Mutant::DurabilityNotPersisted => (Storm, None, 200, &["T-JRN"]),
            Mutant::CompactionForgetsPromises => (Storm, None, 500, &["T-JRN", "I5"]),
            Mutant::LogGoesBeforeRows => (Lagging, None, 500, &["T-JRN", "T-CONV", "T-DSG"]),
            Mutant::ChasedOnce => (Storm, None, 500, &["T-LIVE", "L1"]),
            Mutant::NoBackOff => (Storm, None, 500, &["T-LIVE"]),
            Mutant::BackupTrustsClocks => (Swarm, None, 5000, &["T-BACKUP"]),
            Mutant::SalvageTakesOnlyRows => (Swarm, None, 2000, &["T-SALVAGE"]),
            Mutant::RestoreResumesAtHighestMark => (Swarm, None, 2000, &["T-RESTORE"]),
            Mutant::RebuiltAtOnce => (Swarm, None, 1000, LOST),
            Mutant::RebuildTrustsOwnClock => (LostDisk, None, 500, LOST),
            Mutant::RebuildAwaitsLostVotes => (LostDisk, None, 100, &["L6"]),
            Mutant::RebuildAbortsUndecided => (LostDisk, None, 1000, &["I1", "I7", "I16"]),
            Mutant::SlowWithoutCommit => (Orphan, five, 300_000, &["I1", "I2", "I3", "I4"]),
            Mutant::StableForgetsProposal => (Orphan, five, 300_000, &["I2", "I3", "I4"]),
            Mutant::PreAcceptOverwritesAccepted => (Swarm, None, 2000, &["I1", "I5", "I7"]),
            Mutant::RejectedLostOnReack => (Swarm, None, 1000, &["I4", "I6"]),
            Mutant::UnstableCounts | Mutant::ProposalAddsLocal => (Island, five, 300_000, &["I1", "I2", "I7"]),
            Mutant::EphemeralReadSkipsWait => (Swarm, None, 300, &["T-DSG"]),
            Mutant::OvertakenReadKeepsTime => (Storm, None, 1_000_000, &["T-REPLAY"]),
            Mutant::EarlyReadMissesCollected => (Storm, None, 1_000_000, &["T-DSG"]),
            Mutant::VoterReadsBeforeApplying | Mutant::VoterReadIgnoresDeps | Mutant::VoterReadMissesCollected => {
                (Swarm, Some(Layout::SixDisjoint), 1_000_000, &["T-DSG", "I10"])
            }
            Mutant::OmittedValuesLost => (Swarm, Some(Layout::SixDisjoint), 100, &["I10"]),
            Mutant::ApplyOmitsDeps => (Swarm, Some(Layout::SixDisjoint), 5000, &["I2", "I3", "I4"]),
            Mutant::CopyRefersToOldRecord => (Swarm, None, 100_000, &["T-JRN"]),
            // Clients notice it only if a dependency is still undecided at another key, which short runs hardly reach.
            Mutant::BlindWriteSkipsWait => (Lagging, Some(Layout::SixDisjoint), 5000, &["T-DSG"]),
            Mutant::PrivilegedTellsFirst => (Swarm, None, 1000, &["I6", "I2"]),
            Mutant::AbsentCoordinatorRejects => (Island, None, 2000, &["I7", "T-DSG"]),
            Mutant::LaterCoordinatorsUnheeded => (Island, five, 5000, &["I1", "I2", "I3", "I4"]),
            Mutant::ShedUnsettled => (Swarm, None, 500, &["T-OUTCOME", "I16"]),
            Mutant::RangeReadIgnoresDeps
            | Mutant::RangeReadPassesDeps
            | Mutant::ListingNamesNoWrites
            | Mutant::ListingsNotCompared => (Swarm, None, 100_000, &["T-RANGE"]),
            Mutant::BundleRetriedWhole => (Swarm, None, 500, &["I16", "T-DSG"]),
            Mutant::BundledReadIgnoresDeps => (Swarm, None, 100_000, &["T-DSG", "T-RANGE"]),
            Mutant::BundleWaitsWhole => (Storm, Some(Layout::FiveOverlapping), 500, &["T-LIVE"]),
            Mutant::OutcomeNeverSplit | Mutant::BundleRecoveryWaits => {
                (Storm, Some(Layout::FiveOverlapping), 1_000_000, &["T-LIVE"])
            }
            Mutant::SplitIgnoresLinks | Mutant::SplitKeyReadAgain => {
                (Swarm, None, 2000, &["I10", "I16", "I19", "T-DSG", "T-CONV"])
            }
            Mutant::AppliedRivalIgnored | Mutant::UnfinishedRivalIgnored | Mutant::RestartKeepsRivals => {
                (Storm, None, 10_000, &["T-RESEND"])
            }
            Mutant::OvertakenAttemptAdmitted
            | Mutant::OvertakenAttemptVotedFast
            | Mutant::DoubtedAttemptExecutesLater
            | Mutant::FirstAgeTrusted => (Storm, None, 1_000_000, &["T-RESEND"]),
            Mutant::StampedWriteTakesFastQuorum => (Island, five, 1000, &["T-RESEND"]),
            Mutant::FirstVotersUnconfirmed => (Swarm, five, 1000, &["I7", "I8"]),
            Mutant::SplitSkipsWait => (Swarm, None, 2000, &["I3", "I4"]),
            Mutant::SplitNotReplayed => (Swarm, None, 2000, &["T-JRN", "T-CONV", "I19"]),
            Mutant::BundleTakesFastQuorum => (Island, five, 1_000_000, &["I1", "I7"]),
            Mutant::ListsOneReplica => (Swarm, None, 500, &["T-RANGE"]),
            Mutant::ForgottenIsUnheard | Mutant::SettledByOne => (Swarm, None, 2000, LOST),
            Mutant::BarrierSkipped
            | Mutant::OneQuorumWhileMoving
            | Mutant::FencedReplicaCounts
            | Mutant::ReadBeforeStreamed => (Reshape, None, 300, LOST),
            Mutant::JoinerVotesAtOnce | Mutant::OnlySilenceFences => (Reshape, None, 300, &["T-MOVE"]),
            Mutant::BundleIgnoresNewReplicas => (Reshape, None, 10_000, &["T-LIVE", "T-MOVE"]),
            Mutant::FencedNodeErasesAtOnce => (Reshape, None, 100, &["T-KEEP"]),
            Mutant::FencedBeforeOthersApply
            | Mutant::FloorIgnored
            | Mutant::LostShardInvalidates
            | Mutant::LostShardHearsQuorum
            | Mutant::LateOutcomeTaken
            | Mutant::LossUnmarked => (Reshape, None, 10_000, LOST),
            Mutant::SealedBeforeApplied => (Reshape, None, 10_000, &["I7"]),
            Mutant::SealIgnored
            | Mutant::StuckKeySealed
            | Mutant::FeedPassesStuckTable
            | Mutant::SlowReplicaVotesFast => (Reshape, None, 10_000, &["T-FEED"]),
            Mutant::OwnViewShrinks | Mutant::StrandedNotRecovered | Mutant::DeafNodeKeepsLease => {
                (Reshape, None, 10_000, &["T-REGION"])
            }
            Mutant::ElectorateVotesAtOnce => (Reshape, None, 10_000, LOST),
            Mutant::StaleRowsKept => (Reshape, None, 300, &["T-CONV"]),
            Mutant::OutdatedEntryLosesNewWrites | Mutant::ComparedBeforeFlush => (Reshape, None, 10_000, LOST),
            Mutant::ForeignSweepTrusted => (Reshape, None, 10_000, &["T-CONV"]),
            // Only scripts damage rows.
            Mutant::RebuildCopiesFromBlamed | Mutant::CopyCountsAsWitness => (Reshape, None, 1, &["T-CONV"]),
            Mutant::RejoinsBeforeApplying => (Reshape, None, 10_000, LOST),
            Mutant::SnapshotReadsStaleRows => (Reshape, None, 10_000, &["T-FEED"]),
            Mutant::ProposesWithoutQuorum => (Reshape, None, 100, &["T-ADMIT"]),
            Mutant::LeaseCountsFromReceipt | Mutant::LeasesNotAwaited => (Reshape, None, 10_000, &["T-SCHEMA"]),
            Mutant::DropNotAwaited => (Reshape, None, 10_000, &["T-DROP"]),
            Mutant::FeedClosesNothing | Mutant::FeedPassesUnfinished | Mutant::FeedTrustsMajority => {
                (Swarm, None, 5000, &["T-FEED"])
            }
            Mutant::FeedIgnoresRestore | Mutant::CaptureNeedsAllGroups => {
                (Generator::Capture, None, 500, &["T-MIRROR", "T-LIVE"])
            }
            Mutant::SnapshotTrustsClock | Mutant::SnapshotSkipsNamedWrites | Mutant::SnapshotPinnedLate => {
                (Swarm, None, 5000, &["T-SNAPSHOT"])
            }
            Mutant::StatementSnapshotTrustsOneReplica => (Swarm, None, 5000, &["T-SNAPSHOT"]),
            Mutant::LocalReadSkipsComparison | Mutant::LocalReadTrustsClock => (Swarm, None, 5000, &["T-SNAPSHOT"]),
            Mutant::AnyReplicaRulesOutBundle => (Reshape, None, 10_000, LOST),
            Mutant::SnapshotIgnoresMoves => (Reshape, None, 5000, &["T-SNAPSHOT"]),
            Mutant::FeedHidesGap => (LostDisk, None, 500, &["T-FEED"]),
            Mutant::SeesOwnWrite => (Swarm, None, 1000, &["T-REPLAY"]),
            Mutant::NullCountsAsZero
            | Mutant::ConditionDropped
            | Mutant::StaticReadFromRow
            | Mutant::NullComparesTrue
            | Mutant::InsertWithoutLiveness
            | Mutant::LastStatementLost => (Swarm, None, 200, &["T-REPLAY"]),
            Mutant::MemberMissesWrite | Mutant::FirstMemberWins | Mutant::MemberReadsExpired => {
                (Swarm, None, 5000, &["T-REPLAY"])
            }
            Mutant::RequestIdIgnored => (Swarm, None, 1000, &["T-REPLAY"]),
            Mutant::IndexBuiltWithoutRows => (Swarm, None, 1000, &["T-INDEX"]),
            Mutant::WrongGuessApplied
            | Mutant::MissUsesRequestId
            | Mutant::CommitSkipsDigests
            | Mutant::StrictTableWraps => (Programs, None, 500, &["T-REPLAY"]),
            Mutant::ViewKeepsOldRow | Mutant::BuildSkipsAnnouncement => (Programs, None, 5000, &["T-VIEW"]),
            Mutant::UniquenessUnchecked | Mutant::OwnEntryFailsBuild => (Programs, None, 500, &["T-UNIQUE"]),
            Mutant::StaleWriterAdmitted | Mutant::BuildSkipsFence => (Programs, None, 5000, &["T-VIEW", "T-IMAGE"]),
            Mutant::DropSkipsFence => (Programs, None, 20_000, &["T-DROP"]),
            Mutant::ImageLacksOldRow => (Programs, None, 500, &["T-IMAGE"]),
            Mutant::MissForgotten | Mutant::BuildNeverRetries => (Programs, None, 500, &["T-FINISH"]),
        };
        Self { generator, layout, limit, checkers }
    }

    /// The parameters for a search with only the black-box checkers and twenty times as many seeds.
    pub fn from_outside(mutant: Mutant) -> Self {
        let search = Self::of(mutant);
        let generator = match mutant {
            // Clients notice lost replica state only if nodes restart often.
            Mutant::PromiseNotPersisted
            | Mutant::ReplyBeforeSync
            | Mutant::ReackBeforeSync
            | Mutant::RejectedLostOnReack => Relapse,
            _ => search.generator,
        };
        Self { generator, limit: 20 * search.limit, checkers: BLACK_BOX, ..search }
    }

    /// Runs seeds from `first` until a checker detects `mutant`, calling `running` before each. Returns the seed, the
    /// number of seeds run and the checker.
    pub fn run(&self, mutant: Mutant, first: u64, running: impl Fn(u64)) -> Option<(u64, u64, &'static str)> {
        // List-append exposes protocol bugs, but only the CQL workload exposes language bugs.
        let work = Some(if mutant.is_of_language() { Work::Cql } else { Work::ListAppend });
        let overrides = Overrides {
            features: crate::Features::default(),
            reorder: 0,
            has_regions: Some(matches!(
                mutant,
                Mutant::SealedBeforeApplied | Mutant::SealIgnored | Mutant::ElectorateVotesAtOnce
            )),
            generator: Some(self.generator),
            layout: self.layout,
            work,
            // The limits of the other bugs were calibrated without privileged coordinators, workers, counters and holds.
            is_privileged: Some(matches!(
                mutant,
                Mutant::PrivilegedTellsFirst
                    | Mutant::AbsentCoordinatorRejects
                    | Mutant::LaterCoordinatorsUnheeded
                    | Mutant::FirstVotersUnconfirmed
            )),
            counts_deps: Some(mutant == Mutant::LaterCoordinatorsUnheeded),
            sheds: Some(mutant == Mutant::ShedUnsettled),
            workers: Some(1),
            has_counters: Some(false),
            has_holds: Some(matches!(
                mutant,
                Mutant::BundleWaitsWhole | Mutant::OutcomeNeverSplit | Mutant::BundleRecoveryWaits
            )),
            has_feed: self.checkers == ["T-FEED"],
            has_bundles: Some(matches!(
                mutant,
                Mutant::BundleRetriedWhole
                    | Mutant::OutdatedEntryLosesNewWrites
                    | Mutant::ForeignSweepTrusted
                    | Mutant::ComparedBeforeFlush
                    | Mutant::RejoinsBeforeApplying
                    | Mutant::SnapshotReadsStaleRows
                    | Mutant::BundledReadIgnoresDeps
                    | Mutant::BundleIgnoresNewReplicas
                    | Mutant::BundleWaitsWhole
                    | Mutant::SplitIgnoresLinks
                    | Mutant::SplitSkipsWait
                    | Mutant::SplitKeyReadAgain
                    | Mutant::SplitNotReplayed
                    | Mutant::CopyRefersToOldRecord
                    | Mutant::OutcomeNeverSplit
                    | Mutant::BundleRecoveryWaits
                    | Mutant::BundleTakesFastQuorum
                    | Mutant::MemberMissesWrite
                    | Mutant::FirstMemberWins
                    | Mutant::MemberReadsExpired
            )),
            has_programs: None,
            has_drivers: Some(self.checkers == ["T-RESEND"] || mutant == Mutant::FirstVotersUnconfirmed),
            has_extremes: Some(OF_EXTREMES.contains(&mutant) || self.checkers == ["T-SNAPSHOT"]),
            quorum_mutant: None,
            mutant: Some(mutant),
            variation: None,
            judges: Some(self.checkers),
        };
        (1..=self.limit).find_map(|count| {
            let seed = first.wrapping_add(count - 1);
            running(seed);
            let found = run_seed(seed, &overrides, None).violation?;
            // A run that never ends reports a violation even if its checker is not selected.
            self.checkers.contains(&found.checker).then_some((seed, count, found.checker))
        })
    }
}
