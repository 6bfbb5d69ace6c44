//! The deliberate bugs of quorum tables, hardened tables, conditions and changes of mode.

/// A deliberate bug, which the simulator must find. It takes effect only with the feature `mutants`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// The client counts a replica once for each of its statements.
    SignerCountedTwice,
    /// Statements do not depend on the nonce of a read.
    NonceUnchecked,
    /// A majority is taken for a quorum.
    MajorityQuorum,
    /// A MAC of the wrong length counts as valid.
    FailOpen,
    /// The MACs of clients and replicas have the same key and no domain tag.
    DomainTagDropped,
    /// The digests in the response to a shared read count without the statement that covers them.
    SharedDigestsUnchecked,
    /// An answer to a shared read is not compared with the digest that a quorum agrees on.
    SharedAnswerUnchecked,
    /// In a move of a quorum table, a replica that stays merges nothing from the others.
    StayingReplicaSkipsMerge,
    /// During a move, a write to a quorum table needs only the replicas that its coordinator reads.
    WriteIgnoresMove,
    /// A write counts the acknowledgements from before a change of its shard's replicas.
    StaleAcknowledgementCounts,
    /// The replica that reads a range of a quorum table ignores the fingerprints of the others.
    RangeReadIgnoresWitnesses,
    /// A range read leaves out the partitions that its reader lacks.
    RangeReadSkipsLacking,
    /// A replica that has lost its rows takes itself for complete.
    RefillSkipped,
    /// A replica serves reads while it refills.
    RefillingReplicaReads,
    /// A replica merges a write whose MAC is valid and whose signature is wrong.
    ForgedWriteMerged,
    /// A read does not wait for the acknowledged writes that are yet to be verified.
    ReadOvertakesWrite,
    /// A node confirms a policy before its other slices have it.
    ViewSharedLate,
    /// A reader returns a frozen write that less than a quorum has.
    FrozenWriteCounts,
    /// A replica takes a frozen client's writes from a peer.
    FrozenWriteRelayed,
    /// A revocation countersigns nothing.
    CountersignSkipped,
    /// A listing of partitions relies on one replica.
    ListingTrustsOne,
    /// A listing goes on beyond the end of the shortest page of its quorum.
    ListingIgnoresCut,
    /// A listing takes the pages of the first quorum, however short or padded they are.
    ListingTakesFirstQuorum,
    /// A range deletion is signed without its end.
    RangeEndDropped,
    /// A deletion of all rows is signed as one of the partition, which has the static columns too.
    RangeDeletesStatics,
    /// An assignment to a collection keeps its older elements.
    ClearingDropped,
    /// A value is signed without its expiry.
    ExpiryDropped,
    /// A move ends without waiting for the new replicas.
    MoveEndsUnfilled,
    /// A survey takes the latest of the members' times.
    LatestClockTrusted,
    /// An attestation counts without its signature.
    AttestationUnchecked,
    /// A policy counts as published whatever the members answer.
    PublishedAtOnce,
    /// A policy counts as published without a quorum of each shard.
    ShardsUncounted,
    /// A key from the administrator's files enters the policy without the members' reports.
    IdentityFilesTrusted,
    /// A key that replaces another enters the policy although few members know of it.
    NewKeyUnconfirmed,
    /// A writer of a serial table proposes its own write although another is waiting for the same place.
    PendingProposalIgnored,
    /// A writer of a serial table proposes its own write although an accepted proposal shows that the place has been
    /// taken.
    LaterProposalIgnored,
    /// A writer of a serial table commits without checking that its ballot is still the highest.
    ChoiceUnconfirmed,
    /// A writer of a serial table does not check whether another writer has committed its proposal.
    OutcomeUnchecked,
    /// A writer of a serial table does not store the rows of the last commit before its own.
    EarlierRowsSkipped,
    /// A reader of a serial table ignores the writes in the last commit.
    CommitNotOverlaid,
    /// A reader of a serial table takes rows that are newer than the commit that it has read.
    NewerRowsTaken,
    /// In a batch with IF on a serial table, a deletion of the partition or a range covers the batch's own writes.
    SerialDeletionHidesInsert,
    /// A change of mode copies a range from a majority of its replicas.
    CopyReadsMajority,
    /// A change of mode reads a range before the replicas have persisted the freeze.
    FenceNotPersisted,
    /// A replica serves the page of a frozen range without fencing it.
    PageNotFenced,
    /// A replica does not fence the frozen ranges after a restart or a move.
    FenceForgotten,
    /// A transaction of an earlier step of the change passes the guard.
    LateCopyApplies,
    /// A step does not delete what an earlier one has copied.
    EarlierCopyKept,
    /// A step repeats a transaction whose outcome is unknown.
    UnknownCopyRepeated,
    /// No node thaws a range whose owner has failed.
    AbandonedRangeStaysFrozen,
    /// A statement with IF, or a serial read, does not store the write that it finds in the register.
    PendingWriteSkipped,
    /// One that writes nothing does not check the register again after it has read the rows.
    RowsUnconfirmed,
    /// A conditional write takes no account of the timestamp in the register.
    RegisterTimestampIgnored,
    /// A conditional write takes no account of the timestamp that an expired register may have had.
    ExpiredTimestampIgnored,
    /// A conditional write takes a register that was absent twice for unchanged, however long ago the first time was.
    AbsenceTrustedForEver,
    /// A conditional write is acknowledged at its own level, without a majority.
    CommitBelowMajority,
    /// A conditional write is acknowledged while the register may keep it for longer than the table keeps a deletion.
    ReleaseNotAwaited,
    /// The time of a coordinator's statements does not follow a correction of the calendar time.
    StatementTimeNeverFalls,
    /// A logged batch is written once its coordinator alone has logged it.
    BatchLoggedAlone,
    /// A batch leaves the log as soon as its level is reached.
    BatchRemovedEarly,
    /// A batch leaves the log although only one replica has one of its partitions, because the others are down.
    BatchLeftOnOneReplica,
    /// A replay skips the tables that have become transactional.
    LateWriteSkipped,
    /// A logged batch writes a transactional partition by its coordinator's time. Its list elements are then out of order,
    /// and it loses to a write time in the future.
    BatchWritesByTimestamp,
    /// A batch adds no copy of itself to the changes of a continuous backup.
    BatchNotCaptured,
    /// A restore completes no batch that was logged after the snapshots of the quorum tables.
    RestoreSkipsLateBatch,
    /// A restore completes every recorded batch, also one that began after the backup's point.
    RestoreAddsLaterBatch,
    /// A restore repeats a batch's write to a transactional table although the full backup has its receipt.
    RestoreIgnoresReceipts,
    /// A local level counts the replicas of all data centres, but needs only as many as the local one requires.
    RemoteReplicaCounts,
    /// A refill merges a majority of all replicas, but not of its own data centre.
    RefillIgnoresDataCentre,
    /// A replica purges a tombstone after `gc_grace_seconds` although a member has been away since it was made.
    PurgeIgnoresAbsence,
    /// A node that was away announces that it has caught up, without a repair.
    ReturnedReplicaSkipsRepair,
    /// The build of a unique index goes on although a node holds an older logged batch.
    IndexOvertakesBatch,
    /// The build of a unique index does not wait for a node that is down, and may hold such a batch.
    IndexIgnoresAbsentHolder,
}
