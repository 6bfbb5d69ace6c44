//! The ways in which a node or client lies.

macro_rules! misbehaviours {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// One way to lie. B1 to B40 number the misbehaviours of the threat model.
        ///
        /// Three have no variant, because they do not reach the state machines of `quorum`. B37 (tampered Accord
        /// messages) and B39 (frames of an earlier incarnation) are stopped by the MACs of the peer links. B38 (a
        /// member that lies in Accord) is not tolerated, and hardened tables do not use Accord.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Misbehaviour {
            $($(#[$doc])* $name,)*
        }

        impl Misbehaviour {
            /// Every misbehaviour.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

misbehaviours! {
    /// B1: a node drops messages and requests.
    Silence,
    /// B2: a node sends messages after their timeout.
    Delay,
    /// B3: a replica acknowledges a write that it does not store.
    SilentWrite,
    /// B4: a proxy invents acknowledgements, or repeats or renames its own.
    ForgedAcks,
    /// B5: a proxy completes a quorum with a member that is no replica of the partition.
    OutsiderAck,
    /// B6: a proxy presents the acknowledgements of an earlier write.
    ReplayedAcks,
    /// B7: a replica answers with a value that no client signed.
    FabricatedValue,
    /// B8: a replica answers with old signed values.
    StaleValue,
    /// B9: a proxy writes to as few correct replicas as it can, and reads from those that lag. All liars confirm it.
    StaleCollusion,
    /// B10: a proxy presents the answers to an earlier read.
    ReplayedAnswer,
    /// B11: a replica gives different readers different answers.
    Equivocation,
    /// B12: a replica or proxy changes the entries under a correct digest.
    AlteredRow,
    /// B13: a proxy repeats the oldest answer and withholds the others.
    SuppressedRow,
    /// B14: a proxy claims that a partition is empty.
    FalseAbsence,
    /// B15: a replica acknowledges a write-back that it does not store.
    SkippedWriteBack,
    /// B16: a node writes back junk, forged values or future timestamps.
    PoisonedRepair,
    /// B17: a client sends a wrong MAC to one replica.
    WrongSeal,
    /// B18: a client sends wrong MACs to more than f replicas.
    WrongSeals,
    /// B19: a client sends valid MACs and a wrong signature. Full-Sym replicas acknowledge such a write, and drop it.
    WrongSignature,
    /// B20: a proxy truncates, reorders or duplicates the MAC vector.
    DamagedVector,
    /// B21: a proxy removes the MAC vector.
    StrippedVector,
    /// B22: a proxy presents the client's seals as statements, and replicas' statements as seals.
    ReflectedSeal,
    /// B23: a client writes two values with one timestamp.
    SplitBrain,
    /// B24: a client's timestamp is negative, far ahead, or just within the allowed skew.
    BadTimestamp,
    /// B25: a proxy changes the timestamp, expiry, column, row, partition or table of a write.
    EditedWrite,
    /// B26: a node sends old writes again, also to another table.
    ReplayedWrite,
    /// B27: a proxy turns a write into a deletion.
    ForgedDelete,
    /// B28: a replica answers with deleted values and without their deletions. Deletions are never purged, so there is
    /// no resurrection after a purge.
    Resurrection,
    /// B29: a proxy withholds hints or delivers forged ones.
    ForgedHint,
    /// B30: a replica sends wrong Merkle roots, ranges or pages.
    CorruptTree,
    /// B31: a replica sends forged entries in a repair. There is no bootstrap; repair fills an empty node.
    ForgedStream,
    /// B32: a node spreads old, damaged or self-signed policies and false epochs. There are no heartbeats to forge.
    ForgedPolicy,
    /// B33: a client, and sometimes a lying node, goes on after the administrator has revoked it. Liars and relays also
    /// try to keep the revocation from taking effect, or to make it lose writes.
    Revoked,
    /// B34: a node sends corrupt and oversized messages. Frame limits belong to the peer links.
    Garbage,
    /// B35: a client floods the replicas with wrong MACs and signatures. Verification takes no virtual time, so this
    /// exercises the budgets but does not measure latency.
    SignatureFlood,
    /// B36: a proxy replaces a signature with its high-s twin.
    HighS,
    /// B40: the clock of an otherwise correct replica is ten minutes off.
    WrongClock,
    /// A replica or proxy damages the proofs of statements or the signatures of writes.
    DamagedProof,
    /// A replica refuses valid requests, with a valid MAC.
    FalseRefusal,
    /// A node runs [`super::Forger`].
    Forger,
}

impl Misbehaviour {
    /// Those of a client.
    pub(crate) const OF_CLIENT: &[Self] = &[
        Self::WrongSeal,
        Self::WrongSeals,
        Self::WrongSignature,
        Self::SplitBrain,
        Self::BadTimestamp,
        Self::Revoked,
        Self::SignatureFlood,
    ];
}
