//! Tells apart clusters with the same configuration, such as one that has lost all its disks and its successor.
//!
//! The first epoch that a cluster proposes fixes its identity. A new cluster needs an epoch for the shards of its first
//! keyspace, so it has the identity before any table. New and rebuilt nodes get it with the metadata. A restore does not
//! copy the metadata, so a restored cluster has its own.

use crate::Metadata;
use cql_txn::{FeedState, Schema};
use protocol::{ClusterVersion, Hlc, Sealing};
use serde::{Deserialize, Serialize};

/// What one cluster has for its whole life.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Identity {
    /// The microsecond at which it was proposed.
    pub since: Hlc,
    /// Whether the cluster was [unused](is_unused) until then, so that no earlier cursor or backup is its own.
    pub is_from_founding: bool,
}

/// Whether a cluster with this schema has never had a table or a continuous backup.
pub fn is_unused(schema: &Schema) -> bool {
    schema.feed == FeedState::default() && schema.dropped_tables().assigned.is_empty()
}

impl Metadata {
    /// Gives the cluster an identity, unless it has one. The proposal fails if `schema` is outdated.
    pub(crate) fn identify(&mut self, now: Hlc, schema: &Schema) {
        self.identity.get_or_insert_with(|| Identity { since: now, is_from_founding: is_unused(schema) });
        // The fields are encoded by their position.
        self.feed_floor.get_or_insert_default();
    }

    /// The stored form for a backup, as a command that supports this version can read it. It has no identity.
    pub fn encode_for_backups(&self, supported: ClusterVersion) -> Vec<u8> {
        let feed_floor = self.feed_floor.filter(|floor| *floor > Hlc(0));
        let mut plain = Self { feed_floor, identity: None, is_spread: false, ..self.clone() };
        plain.core.clear();
        for shard in &mut plain.map.shards {
            shard.is_stalled = false;
        }
        plain.map.losses.clear();
        if supported < ClusterVersion::V7 {
            for placement in plain.map.shards.iter_mut().flat_map(|shard| &mut shard.placements) {
                if !std::mem::take(&mut placement.stuck).is_empty() {
                    placement.sealing = Sealing::Open;
                }
                for set in std::iter::once(&mut placement.current).chain(&mut placement.pending) {
                    set.is_slow = false;
                }
            }
        }
        plain.encode()
    }

    /// What stands for the `configured` id in the feed's cursors. An upgraded cluster keeps its cursors valid.
    pub fn id_for_cursors(&self, configured: [u8; 16]) -> [u8; 16] {
        let founded = self.identity.filter(|identity| identity.is_from_founding).map_or(0, |identity| identity.since.0);
        (u128::from_be_bytes(configured) ^ (u128::from(founded) << 64)).to_be_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cluster, Member};
    use protocol::{NodeId, Token};

    #[test]
    fn an_identity_is_pinned_never_changes_and_spares_the_cursors_of_an_upgraded_cluster() {
        let first = Metadata::first([(NodeId(1), Member::default())].into(), &[(NodeId(1), Token(0))]).unwrap();
        let mut schema = Schema::new(1);
        let mut new = first.clone();
        new.identify(Hlc(5), &schema);
        new.identify(Hlc(6), &schema);
        assert!(new.encode().ends_with(b"\xc0\x00\x92\x05\xc3"));
        assert_eq!(Cluster::decode(&new.encode()).unwrap().metadata, new);
        assert_eq!(new.encode_for_backups(ClusterVersion::FLOOR), first.encode());
        assert_ne!(new.id_for_cursors([7; 16]), [7; 16]);

        schema.feed.changed_at = Hlc(1);
        let mut upgraded = first;
        upgraded.identify(Hlc(5), &schema);
        assert_eq!(upgraded.id_for_cursors([7; 16]), [7; 16]);
    }
}
