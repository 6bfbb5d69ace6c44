//! Decides whether files are of the cluster that a command has reached. The configured id does not show that, because
//! nodes that start without their data found a new cluster under it.

use crate::{BackupId, Full};
use cluster::identity::{Identity, is_unused};
use cql_txn::Schema;
use protocol::Hlc;
use serde::{Deserialize, Serialize};

/// Binds the location of a continuous or unfinished backup to one cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owner {
    /// The cluster.
    pub cluster: Identity,
    /// A random number by which the nodes know the location. Two machines may use the same path.
    pub location: BackupId,
}

impl Owner {
    /// The name of its file.
    pub const FILE: &str = "owner.json";
}

/// The schema that a cluster had at some time. It identifies the cluster where no [`Identity`] was recorded.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The time.
    pub at: Hlc,
    /// The schema.
    pub schema: Schema,
}

impl Origin {
    /// That of a full backup.
    pub fn of(full: &Full) -> Self {
        Self { at: full.point(), schema: full.schema.clone() }
    }

    /// Whether a cluster with this identity was founded later, and so is another.
    pub fn precedes(&self, identity: Identity) -> bool {
        identity.is_from_founding && self.at < identity.since && !is_unused(&self.schema)
    }

    /// Whether the same cluster can have the schema `later` afterwards.
    pub fn can_lead_to(&self, later: &Schema) -> bool {
        let earlier = &self.schema;
        if later.version <= earlier.version {
            return later.version == earlier.version && later.feed == earlier.feed;
        }
        let tables = earlier.dropped_tables().assigned;
        // Only a cluster that has never had a table takes a whole restore.
        let keeps_lineage = tables.is_empty() || later.feed.lineage == earlier.feed.lineage;
        let keeps_times = earlier.feed.changed_at == Hlc(0) || later.feed.changed_at > Hlc(0);
        keeps_lineage && keeps_times && later.dropped_tables().assigned.end >= tables.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_is_pinned() {
        let owner = Owner { cluster: Identity { since: Hlc(5), is_from_founding: true }, location: BackupId(1) };
        let pinned = r#"{"cluster":{"since":5,"is_from_founding":true},"location":"0000000000000001"}"#;
        assert_eq!(serde_json::to_string(&owner).unwrap(), pinned);
    }

    #[test]
    fn a_schema_never_goes_back_and_never_loses_the_time_of_its_last_change() {
        let schema = |(version, changed_at)| {
            let mut schema = Schema::new(1);
            schema.version = version;
            schema.feed.changed_at = Hlc(changed_at);
            schema
        };
        let origin = Origin { at: Hlc(20), schema: schema((3, 10)) };
        assert_eq!([(3, 10), (4, 30)].map(|later| origin.can_lead_to(&schema(later))), [true; 2]);
        assert_eq!([(2, 30), (3, 30), (4, 0)].map(|later| origin.can_lead_to(&schema(later))), [false; 3]);
        let precedes = |(since, is_from_founding)| origin.precedes(Identity { since: Hlc(since), is_from_founding });
        assert_eq!([(30, true), (30, false), (5, true)].map(precedes), [true, false, false]);
    }
}
