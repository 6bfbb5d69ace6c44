//! Hooks for injecting bugs (mutants) into the state machines.
//!
//! `accordd-sim` and `accordd serve` run the same state machines; only the simulator's hooks ever enable a mutant.

/// A deliberate bug, to prove that the simulator's checkers can fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// Applies and serves reads without waiting for dependencies.
    ApplyBeforeDependencies,
    /// Decides the fast path with one vote fewer than the quorum.
    FastQuorumMinusOne,
    /// Tells the client that its transaction was shed, without invalidating it.
    ShedUnsettled,
    /// Recovery does not count the votes and witnesses that rule the fast path out.
    RecoveryIgnoresFastRejects,
    /// Recovery follows the lowest accepted ballot.
    LowestAcceptedBallot,
    /// Answers a repeated request without waiting for the log.
    ReackBeforeSync,
    /// Answers any request without waiting for the log.
    ReplyBeforeSync,
    /// The medium path takes the dependencies of one vote.
    MediumDepsNotMerged,
    /// The slow path executes right after its Accept round.
    SlowWithoutCommit,
    /// Final dependencies learned from another replica erase the recovery evidence of an accepted proposal.
    StableForgetsProposal,
    /// A late PreAccept overwrites an accepted record.
    PreAcceptOverwritesAccepted,
    /// The reply to a duplicate PreAccept loses its `rejected` flag.
    RejectedLostOnReack,
    /// Recovery does not wait for earlier accepted conflicts.
    NoSimpleWait,
    /// The clock restarts from the wall clock and ignores its reservation.
    ClockFromWall,
    /// Promises are not journalled.
    PromiseNotPersisted,
    /// A quorum counts the same node twice.
    DoubleCount,
    /// The slow path proposes the first witnessed time instead of the highest.
    SlowProposesFirst,
    /// Quorums of the Accept round are one too small.
    SlowQuorumMinusOne,
    /// A recovery's proposal adds local dependencies to accepted ones.
    ProposalAddsLocal,
    /// UNSTABLE dependencies count as witnessed.
    UnstableCounts,
    /// A range scan lists keys from one replica instead of a quorum.
    ListsOneReplica,
    /// A range read takes a partition at which its reader has not applied a named write.
    RangeReadIgnoresDeps,
    /// A range read goes on beyond the keys for which a quorum has named the writes.
    RangeReadPassesDeps,
    /// A replica that lists keys through an index names no writes at them.
    ListingNamesNoWrites,
    /// An index query skips its round for the recent writes although the replicas have listed different keys.
    ListingsNotCompared,
    /// If one member of a bundle is deferred, all run again.
    BundleRetriedWhole,
    /// A bundle of ephemeral reads takes the data of a key at which its reader has missed a write.
    BundledReadIgnoresDeps,
    /// All members of a bundle wait if one of its keys is blocked.
    BundleWaitsWhole,
    /// A replica votes for a client's write although it has applied a repeat or a newer write of that client.
    AppliedRivalIgnored,
    /// A replica votes for a client's write while a repeat or a rival of it is unfinished.
    UnfinishedRivalIgnored,
    /// A replica that has restarted votes for a write that was sent before.
    RestartKeepsRivals,
    /// A replica votes for a speculative attempt that the write of another client has overtaken.
    OvertakenAttemptAdmitted,
    /// A replica that knows no other attempt votes for the id of an overtaken one.
    OvertakenAttemptVotedFast,
    /// A coordinator takes the slow path although a voter knows another attempt.
    DoubtedAttemptExecutesLater,
    /// A replica believes the age of a connection's first write, although the client's clock may be ahead.
    FirstAgeTrusted,
    /// A stamped write takes the fast path with so few votes that a recovery may find only a minority of them.
    StampedWriteTakesFastQuorum,
    /// A stamped write takes effect before its first voters have accepted the decision.
    FirstVotersUnconfirmed,
    /// A key of a split bundle is applied although a member links it to a key that is blocked.
    SplitIgnoresLinks,
    /// A replica applies a part of a bundle without waiting for the dependencies at its keys.
    SplitSkipsWait,
    /// A bundle reads the rows of a key at which it is already applied.
    SplitKeyReadAgain,
    /// Replay leaves out the writes of the parts of a split bundle.
    SplitNotReplayed,
    /// A replica that has the outcome of a bundle applies it only once all its keys are ready.
    OutcomeNeverSplit,
    /// The recovery of a bundle waits for conflicting transactions.
    BundleRecoveryWaits,
    /// A bundle takes the fast path without the votes of all replicas, on which its recovery relies.
    BundleTakesFastQuorum,
    /// An ephemeral read does not wait for its dependencies.
    EphemeralReadSkipsWait,
    /// An ephemeral read returns its first-round data although another replica has collected a later write.
    EarlyReadMissesCollected,
    /// A replica reads with its vote although it has not applied the dependencies.
    VoterReadsBeforeApplying,
    /// An early read counts although another voter names a dependency that its reader lacked.
    VoterReadIgnoresDeps,
    /// An early read counts although another voter has collected more than its reader had.
    VoterReadMissesCollected,
    /// The Apply for one replica set also lacks the dependencies at that set's own keys.
    ApplyOmitsDeps,
    /// A replica stores an outcome without the values that Apply has left out.
    OmittedValuesLost,
    /// The copies that compaction makes refer to shared records in the segment that it deletes.
    CopyRefersToOldRecord,
    /// An ephemeral or range read judges expiry by its id, although it sees a write of a later second.
    OvertakenReadKeepsTime,
    /// A write that reads nothing is acknowledged while its dependencies are unapplied.
    BlindWriteSkipsWait,
    /// A privileged coordinator announces its vote before the vote is durable.
    PrivilegedTellsFirst,
    /// Recovery rules out the fast path of a privileged coordinator that has not replied.
    AbsentCoordinatorRejects,
    /// Recovery ignores coordinators whose later transactions did not witness the recovered one.
    LaterCoordinatorsUnheeded,
    /// A replica votes for a garbage-collected transaction as if it were new.
    ForgottenIsUnheard,
    /// The GC watermark advances on the reply of a single replica.
    SettledByOne,
    /// Journal: a failed fsync is treated as successful.
    FailedSyncTrusted,
    /// Journal: records after a gap are replayed.
    HolesReplayed,
    /// Journal: corruption in the middle is truncated as if it were a torn tail.
    RotTakenForTorn,
    /// Journal: compaction drops undecided transactions that are promised or accepted.
    CompactionForgetsPromises,
    /// Journal: a segment is deleted before its writes are in a row checkpoint.
    LogGoesBeforeRows,
    /// A change of durability is not journalled.
    DurabilityNotPersisted,
    /// The progress log checks on a transaction only once.
    ChasedOnce,
    /// A preempted recovery retries without backoff.
    NoBackOff,
    /// A backup takes its point from the nodes' clocks, without pausing them.
    BackupTrustsClocks,
    /// A salvage does not complete the transactions that only some of the surviving rows have.
    SalvageTakesOnlyRows,
    /// An interrupted restore continues after the parts that any node has made durable, instead of all nodes.
    RestoreResumesAtHighestMark,
    /// A rebuilt node votes on transactions that it may have voted on before it lost its disk.
    RebuiltAtOnce,
    /// A rebuild takes its bound from its own machine's clock.
    RebuildTrustsOwnClock,
    /// A rebuild does not recover the transactions that have no quorum without its node.
    RebuildAwaitsLostVotes,
    /// A rebuild invalidates the transactions that the remaining replicas have only voted for.
    RebuildAbortsUndecided,
    /// A ballot that is over a minute ahead of the coordinator's clock cannot be outbid.
    BallotBoundByClock,
    /// The cluster time follows every jump of the system clock.
    TimeFollowsJumps,
    /// The purge horizon of a quorum table never falls.
    HorizonNeverFalls,
    /// A client's transaction gets an id from a reservation that has run out.
    IdFromStaleReservation,
    /// Old placements are retired without waiting for their transactions.
    BarrierSkipped,
    /// Transactions on a moving shard need only a quorum of its current replicas.
    OneQuorumWhileMoving,
    /// A fenced replica votes and gives evidence again as soon as it returns.
    FencedReplicaCounts,
    /// New replicas serve reads before they have received the rows.
    ReadBeforeStreamed,
    /// A move waits until the GC watermark has passed ids that were only ever invalidated.
    InvalidatedIdsAwaited,
    /// A new replica votes before it has received the rows, also on the metadata.
    JoinerVotesAtOnce,
    /// Transactions share a bundle although their shards need the votes of different new replicas.
    BundleIgnoresNewReplicas,
    /// A fenced node erases its rows as soon as it returns.
    FencedNodeErasesAtOnce,
    /// A fenced node drops none of its stale rows, and merges the streamed ones into them.
    StaleRowsKept,
    /// A replica takes a deletion for swept because the replica that has sent it had swept it.
    ForeignSweepTrusted,
    /// A returning node also drops the new writes from an entry that differs.
    OutdatedEntryLosesNewWrites,
    /// A returning node compares its rows although some outdated entries are not pruned yet.
    ComparedBeforeFlush,
    /// A returning node serves reads before it has applied the writes that its received rows contain.
    RejoinsBeforeApplying,
    /// A rebuild copies from a replica that a check has blamed, although another has the rows.
    RebuildCopiesFromBlamed,
    /// A check is not told which nodes were rebuilt, and counts a copy as a second witness.
    CopyCountsAsWitness,
    /// A returning node serves its stale rows to a snapshot of the feed.
    SnapshotReadsStaleRows,
    /// Agents propose epochs while the metadata has no quorum.
    ProposesWithoutQuorum,
    /// A node that holds garbage collection back is not fenced as long as it sends statuses.
    OnlySilenceFences,
    /// A node is fenced before the other replicas have applied the transactions that it has voted on.
    FencedBeforeOthersApply,
    /// An earlier placement is sealed before a quorum has applied the transactions that took its fast path.
    SealedBeforeApplied,
    /// A recovery may commit a transaction of a sealed placement for which it finds only votes.
    SealIgnored,
    /// A key with an unfinished transaction is sealed with the rest of its shard.
    StuckKeySealed,
    /// A replica resolves a time for a table although an old transaction on that table is unfinished.
    FeedPassesStuckTable,
    /// A node takes the replicas that it does not hear out of the electorate, although its peers reach them.
    OwnViewShrinks,
    /// No other node finishes the transactions of replicas that reach no quorum.
    StrandedNotRecovered,
    /// Slow replicas cast fast-path votes.
    SlowReplicaVotesFast,
    /// A recovery executes a transaction without its lost shard once a quorum has promised.
    LostShardHearsQuorum,
    /// A replica takes an outcome from the rows of an abandoned shard after it has promised a recovery without them.
    LateOutcomeTaken,
    /// The fast path of a new electorate is open while transactions of the earlier one may still commit.
    ElectorateVotesAtOnce,
    /// A recovery invalidates a bundle because a replica outside the electorate has not voted for its id.
    AnyReplicaRulesOutBundle,
    /// A store that has not finished a transaction also takes part in it in a shard that it has received since.
    FloorIgnored,
    /// A committed transaction is invalidated, because a shard that has lost its only replica reports it as truncated.
    LostShardInvalidates,
    /// A rebuild stores no mark of the shards that it has started empty.
    LossUnmarked,
    /// A lease on the schema counts from when its grant is received, however long that has waited.
    LeaseCountsFromReceipt,
    /// DDL is acknowledged while a node that is down may still have a lease on the old schema.
    LeasesNotAwaited,
    /// A node renews the lease of a peer that does not hear it, and so never learns a new schema.
    DeafNodeKeepsLease,
    /// DROP and TRUNCATE are acknowledged before the replicas know of them.
    DropNotAwaited,
    /// Feed: a replica goes on voting for the times that it has reported as resolved.
    FeedClosesNothing,
    /// Feed: a replica reports a time as resolved although it has an unfinished transaction below it.
    FeedPassesUnfinished,
    /// Feed: any majority of a shard resolves a time, although a recovery could still commit below it.
    FeedTrustsMajority,
    /// A snapshot's time is that of its coordinator's clock, whatever the replicas have seen.
    SnapshotTrustsClock,
    /// A replica serves local reads although its transactions differ from those of the others.
    LocalReadSkipsComparison,
    /// The age of a local read is taken from its coordinator's clock alone.
    LocalReadTrustsClock,
    /// A replica reads a snapshot without the writes that others have named.
    SnapshotSkipsNamedWrites,
    /// A replica that has pinned its rows after a later write serves the snapshot.
    SnapshotPinnedLate,
    /// The snapshot of a statement gets its time from the first replica that answers.
    StatementSnapshotTrustsOneReplica,
    /// A replica serves a snapshot of rows that it has received since it pinned its own.
    SnapshotIgnoresMoves,
    /// Feed: a rebuild does not record that a shard has lost its changes.
    FeedHidesGap,
    /// Feed: a cursor from before a restore, or from the source of the backup, is accepted.
    FeedIgnoresRestore,
    /// A continuous backup gets no changes while one replication group cannot be read.
    CaptureNeedsAllGroups,
    /// Language: an increment of null counts from zero.
    NullCountsAsZero,
    /// Language: the last condition of a transaction is ignored.
    ConditionDropped,
    /// Language: a reference shows what an earlier statement of its own transaction has assigned.
    SeesOwnWrite,
    /// Language: static columns are read from the row.
    StaticReadFromRow,
    /// Language: a comparison with null holds.
    NullComparesTrue,
    /// Language: an inserted row exists only through its values.
    InsertWithoutLiveness,
    /// Language: of several statements the last one writes nothing.
    LastStatementLost,
    /// Language: a request with a repeated request id executes again.
    RequestIdIgnored,
    /// Language: a member of a bundle does not see the writes of the earlier members.
    MemberMissesWrite,
    /// Language: of two members of a bundle that write one cell, the first wins.
    FirstMemberWins,
    /// Language: a member of a bundle sees a value that an earlier member has written with an expiry in the past.
    MemberReadsExpired,
    /// A new index counts as built without the rows that were stored before it.
    IndexBuiltWithoutRows,
    /// Programs: a program that has missed takes effect on the rows that it has.
    WrongGuessApplied,
    /// Programs: a miss stores the request id, so that the next attempt does nothing.
    MissUsesRequestId,
    /// Programs: the coordinator repeats its first guess after a miss.
    MissForgotten,
    /// Programs: a view keeps the row under its old partition key.
    ViewKeepsOldRow,
    /// Programs: a write does not see the entries of a unique index.
    UniquenessUnchecked,
    /// Programs: COMMIT does not compare the results that the client has seen.
    CommitSkipsDigests,
    /// Programs: a row image says that the row did not exist before.
    ImageLacksOldRow,
    /// Programs: replicas accept a write that was bound without a view.
    StaleWriterAdmitted,
    /// Programs: a build does not wait until replicas refuse the writers of the stage before.
    BuildSkipsFence,
    /// Programs: writers leave out a dropped view while replicas still serve it.
    DropSkipsFence,
    /// Programs: writers add rows to a view that other writers do not know yet.
    BuildSkipsAnnouncement,
    /// Programs: a builder stops when one of its tasks fails.
    BuildNeverRetries,
    /// Programs: a build takes the entry that a row already has in a unique index for a duplicate.
    OwnEntryFailsBuild,
    /// Programs and plans: the execution treats a strict table as an ordinary one.
    StrictTableWraps,
}

impl Mutant {
    /// Every mutant.
    pub const ALL: [Self; 154] = [
        Self::ApplyBeforeDependencies,
        Self::FastQuorumMinusOne,
        Self::RecoveryIgnoresFastRejects,
        Self::ShedUnsettled,
        Self::LowestAcceptedBallot,
        Self::ReackBeforeSync,
        Self::ReplyBeforeSync,
        Self::MediumDepsNotMerged,
        Self::SlowWithoutCommit,
        Self::StableForgetsProposal,
        Self::PreAcceptOverwritesAccepted,
        Self::RejectedLostOnReack,
        Self::NoSimpleWait,
        Self::ClockFromWall,
        Self::PromiseNotPersisted,
        Self::DoubleCount,
        Self::SlowProposesFirst,
        Self::SlowQuorumMinusOne,
        Self::ProposalAddsLocal,
        Self::UnstableCounts,
        Self::ListsOneReplica,
        Self::BundleRetriedWhole,
        Self::BundledReadIgnoresDeps,
        Self::BundleWaitsWhole,
        Self::AppliedRivalIgnored,
        Self::UnfinishedRivalIgnored,
        Self::RestartKeepsRivals,
        Self::OvertakenAttemptAdmitted,
        Self::OvertakenAttemptVotedFast,
        Self::DoubtedAttemptExecutesLater,
        Self::FirstAgeTrusted,
        Self::StampedWriteTakesFastQuorum,
        Self::FirstVotersUnconfirmed,
        Self::SplitIgnoresLinks,
        Self::SplitSkipsWait,
        Self::SplitKeyReadAgain,
        Self::SplitNotReplayed,
        Self::OutcomeNeverSplit,
        Self::BundleRecoveryWaits,
        Self::BundleTakesFastQuorum,
        Self::RangeReadIgnoresDeps,
        Self::RangeReadPassesDeps,
        Self::ListingNamesNoWrites,
        Self::ListingsNotCompared,
        Self::EphemeralReadSkipsWait,
        Self::EarlyReadMissesCollected,
        Self::VoterReadsBeforeApplying,
        Self::VoterReadIgnoresDeps,
        Self::VoterReadMissesCollected,
        Self::ApplyOmitsDeps,
        Self::OmittedValuesLost,
        Self::CopyRefersToOldRecord,
        Self::OvertakenReadKeepsTime,
        Self::BlindWriteSkipsWait,
        Self::PrivilegedTellsFirst,
        Self::AbsentCoordinatorRejects,
        Self::LaterCoordinatorsUnheeded,
        Self::ForgottenIsUnheard,
        Self::SettledByOne,
        Self::FailedSyncTrusted,
        Self::HolesReplayed,
        Self::RotTakenForTorn,
        Self::CompactionForgetsPromises,
        Self::LogGoesBeforeRows,
        Self::DurabilityNotPersisted,
        Self::ChasedOnce,
        Self::NoBackOff,
        Self::BackupTrustsClocks,
        Self::SalvageTakesOnlyRows,
        Self::RestoreResumesAtHighestMark,
        Self::RebuiltAtOnce,
        Self::RebuildTrustsOwnClock,
        Self::RebuildAwaitsLostVotes,
        Self::RebuildAbortsUndecided,
        Self::BallotBoundByClock,
        Self::TimeFollowsJumps,
        Self::HorizonNeverFalls,
        Self::IdFromStaleReservation,
        Self::BarrierSkipped,
        Self::OneQuorumWhileMoving,
        Self::FencedReplicaCounts,
        Self::ReadBeforeStreamed,
        Self::InvalidatedIdsAwaited,
        Self::JoinerVotesAtOnce,
        Self::BundleIgnoresNewReplicas,
        Self::FencedNodeErasesAtOnce,
        Self::StaleRowsKept,
        Self::ForeignSweepTrusted,
        Self::OutdatedEntryLosesNewWrites,
        Self::ComparedBeforeFlush,
        Self::RejoinsBeforeApplying,
        Self::RebuildCopiesFromBlamed,
        Self::CopyCountsAsWitness,
        Self::SnapshotReadsStaleRows,
        Self::ProposesWithoutQuorum,
        Self::OnlySilenceFences,
        Self::FencedBeforeOthersApply,
        Self::SealedBeforeApplied,
        Self::SealIgnored,
        Self::StuckKeySealed,
        Self::FeedPassesStuckTable,
        Self::OwnViewShrinks,
        Self::StrandedNotRecovered,
        Self::SlowReplicaVotesFast,
        Self::LostShardHearsQuorum,
        Self::LateOutcomeTaken,
        Self::AnyReplicaRulesOutBundle,
        Self::ElectorateVotesAtOnce,
        Self::FloorIgnored,
        Self::LostShardInvalidates,
        Self::LossUnmarked,
        Self::LeaseCountsFromReceipt,
        Self::LeasesNotAwaited,
        Self::DeafNodeKeepsLease,
        Self::DropNotAwaited,
        Self::FeedClosesNothing,
        Self::FeedPassesUnfinished,
        Self::FeedTrustsMajority,
        Self::SnapshotTrustsClock,
        Self::LocalReadSkipsComparison,
        Self::LocalReadTrustsClock,
        Self::SnapshotSkipsNamedWrites,
        Self::SnapshotPinnedLate,
        Self::StatementSnapshotTrustsOneReplica,
        Self::SnapshotIgnoresMoves,
        Self::FeedHidesGap,
        Self::FeedIgnoresRestore,
        Self::CaptureNeedsAllGroups,
        Self::NullCountsAsZero,
        Self::ConditionDropped,
        Self::SeesOwnWrite,
        Self::StaticReadFromRow,
        Self::NullComparesTrue,
        Self::InsertWithoutLiveness,
        Self::LastStatementLost,
        Self::RequestIdIgnored,
        Self::MemberMissesWrite,
        Self::FirstMemberWins,
        Self::MemberReadsExpired,
        Self::IndexBuiltWithoutRows,
        Self::WrongGuessApplied,
        Self::MissUsesRequestId,
        Self::MissForgotten,
        Self::ViewKeepsOldRow,
        Self::UniquenessUnchecked,
        Self::CommitSkipsDigests,
        Self::ImageLacksOldRow,
        Self::StaleWriterAdmitted,
        Self::BuildSkipsFence,
        Self::DropSkipsFence,
        Self::BuildSkipsAnnouncement,
        Self::BuildNeverRetries,
        Self::OwnEntryFailsBuild,
        Self::StrictTableWraps,
    ];

    /// Whether the bug takes effect only if the topology or the schema changes.
    pub const fn is_of_topology(self) -> bool {
        self as u8 >= Self::BarrierSkipped as u8 && !self.is_of_language()
    }

    /// Whether the bug is in the transactions whose keys depend on their reads, or in the build of a view.
    pub const fn is_of_programs(self) -> bool {
        self as u8 >= Self::WrongGuessApplied as u8
    }

    /// Whether the bug is in the query language and not in the protocol.
    pub const fn is_of_language(self) -> bool {
        self as u8 >= Self::NullCountsAsZero as u8
    }
}

/// Tells a state machine which bugs are injected.
pub trait Hooks: Clone + 'static {
    /// Whether `mutant` is enabled in this run.
    fn mutant(&self, mutant: Mutant) -> bool;

    /// Whether any mutant is enabled. Some mutants break invariants that are otherwise asserted.
    fn has_mutant(&self) -> bool;
}

/// The hooks of a real node, which enable no mutant. Zero-sized.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NoHooks;

impl Hooks for NoHooks {
    #[inline(always)]
    fn mutant(&self, _: Mutant) -> bool {
        false
    }

    #[inline(always)]
    fn has_mutant(&self) -> bool {
        false
    }
}
