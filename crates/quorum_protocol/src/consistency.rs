//! Cassandra's consistency levels. `node/levels.rs` applies them to data centres.

/// A consistency level, by its number in the native protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Consistency(pub u16);

impl Consistency {
    /// One replica.
    pub const ONE: Self = Self(1);
    /// A majority of the replicas.
    pub const QUORUM: Self = Self(4);
    /// Every replica.
    pub const ALL: Self = Self(5);

    /// A majority of the replicas in the coordinator's data centre.
    pub const LOCAL_QUORUM: Self = Self(6);
    /// A majority of the replicas in each data centre.
    pub const EACH_QUORUM: Self = Self(7);
    /// One replica in the coordinator's data centre.
    pub const LOCAL_ONE: Self = Self(10);

    /// Whether only the coordinator's data centre counts.
    pub fn is_local(self) -> bool {
        matches!(self, Self::LOCAL_ONE | Self::LOCAL_QUORUM)
    }

    /// The level with the same rule for the replicas of all data centres together.
    #[must_use]
    pub fn cluster_wide(self) -> Self {
        match self {
            Self::LOCAL_ONE => Self::ONE,
            Self::LOCAL_QUORUM | Self::EACH_QUORUM => Self::QUORUM,
            other => other,
        }
    }

    /// Whether one replica suffices whatever the replication factor.
    pub fn is_one(self) -> bool {
        matches!(self.0, 0 | 1 | 10)
    }

    /// How many of `replicas` must answer. Fails for a level that does not apply.
    pub fn required(self, replicas: usize, is_write: bool) -> Result<usize, &'static str> {
        match self.0 {
            0 if !is_write => Err("consistency level ANY is only supported for writes"),
            0 | 1 | 10 => Ok(1),
            2 | 3 => Ok(self.0.into()),
            4 | 6 | 7 => Ok(replicas / 2 + 1),
            5 => Ok(replicas),
            _ => Err(
                "a write cannot have the consistency level SERIAL or LOCAL_SERIAL; with IF, those are its serial level",
            ),
        }
    }
}
