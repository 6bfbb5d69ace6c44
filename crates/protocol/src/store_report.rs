//! What a command store learns about the schema, and what it reports for changes of the topology and the schema.

use crate::group_set::GroupSet;
use crate::key::TableId;
use crate::timestamp::{Epoch, Hlc};
use serde::{Deserialize, Serialize};

/// The tables that one version of the schema has dropped or truncated, and those that it captures.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DroppedTables {
    /// The version of the schema.
    pub version: u64,
    /// The ids that users' tables have had so far.
    pub assigned: std::ops::Range<u32>,
    /// The tables that exist, sorted.
    pub live: Vec<TableId>,
    /// Those of them whose writes the feed captures, sorted.
    pub captured: Vec<TableId>,
    /// Those with views or row images, sorted, each with the generation that its writers must know.
    pub generations: Vec<(TableId, u32)>,
}

impl DroppedTables {
    /// Whether `table` existed and is gone.
    #[inline]
    pub fn contains(&self, table: TableId) -> bool {
        self.assigned.contains(&table.0) && self.live.binary_search(&table).is_err()
    }
}

/// Where a store has finished the transactions that a version of the schema refuses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Enforced {
    /// The version of the schema.
    pub version: u64,
    /// The replication groups in which such a transaction is unfinished.
    pub except: GroupSet,
}

impl Enforced {
    /// Whether `version` is enforced in `group`.
    pub fn covers(self, version: u64, group: u8) -> bool {
        self.version >= version && !self.except.contains(group)
    }

    /// The version, if it is enforced in all groups.
    pub fn everywhere(self) -> Option<u64> {
        self.except.is_empty().then_some(self.version)
    }

    fn join(self, other: Self) -> Self {
        Self { version: self.version.min(other.version), except: self.except.union(other.except) }
    }
}

/// How far a store, or all stores of a node, have finished earlier transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoreReport {
    /// The epoch of the store's topology.
    pub epoch: Epoch,
    /// No id that the store has supported under an older placement, or still has undecided, is above this.
    pub highest: Hlc,
    /// The lowest GC watermark of the store's shards that are not blocked. `None` if it has none.
    pub gc_before: Option<Hlc>,
    /// No transaction is unfinished, or can start, on a table that this version of the schema has dropped.
    pub schema_drained: u64,
    /// No id that the store has voted for, accepted or seen decided is above this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supported: Option<Hlc>,
    /// The store refuses the writes that lack a generation of this version of the schema, and has finished those that it
    /// has supported. It is sent only while a table has a generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub views_enforced: Option<u64>,
    /// [`Self::drops`] and [`Self::generations`], while either excepts a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_group: Option<(Enforced, Enforced)>,
    /// The bound of a rebuild whose lost shards have no mark in the topology yet. It is not sent to other nodes.
    #[serde(skip)]
    pub unmarked_loss: Option<Hlc>,
}

impl StoreReport {
    /// `schema_drained` for each replication group.
    pub fn drops(&self) -> Enforced {
        self.by_group.map_or(Enforced { version: self.schema_drained, ..Enforced::default() }, |(drops, _)| drops)
    }

    /// `views_enforced` for each replication group.
    pub fn generations(&self) -> Enforced {
        let everywhere = Enforced { version: self.views_enforced.unwrap_or(0), ..Enforced::default() };
        self.by_group.map_or(everywhere, |(_, generations)| generations)
    }

    /// Combines the reports of two stores.
    pub fn join(self, other: Self) -> Self {
        Self {
            epoch: self.epoch.min(other.epoch),
            highest: self.highest.max(other.highest),
            gc_before: self.gc_before.into_iter().chain(other.gc_before).min(),
            schema_drained: self.schema_drained.min(other.schema_drained),
            supported: self.supported.max(other.supported),
            views_enforced: self.views_enforced.min(other.views_enforced),
            by_group: (self.by_group.is_some() || other.by_group.is_some())
                .then(|| (self.drops().join(other.drops()), self.generations().join(other.generations()))),
            unmarked_loss: self.unmarked_loss.max(other.unmarked_loss),
        }
    }
}
