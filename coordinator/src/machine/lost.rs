//! Finishes a transaction of which one shard has lost its only replica, or was abandoned by the operator.
//!
//! The rebuild of that replica recovers such transactions (see `rebuild/recovery.rs`), but does not wait for a shard
//! without a quorum. The rebuilt shard then reports the transaction as truncated, although no other has its outcome.
//! That would prove that it never commits. So the rebuilt node has its bound recorded in the topology before it reports
//! anything, and below that bound the recovery goes on as the rebuild's would have: the other shards decide, and the lost
//! partitions read as empty.
//!
//! An outcome that was computed from the real rows may still exist, and the transaction must have only one. So every replica
//! that is left must promise the recovery, and reports such an outcome, or the data of the parts of a bundle. If the shard
//! was abandoned, the replicas afterwards refuse the outcomes and parts of lower ballots.
//!
//! Stored metadata may lack the mark of an earlier rebuild. That loss shows only if a replica has committed the
//! transaction.

use super::subject::Subject;
use super::{Env, reshape};
use protocol::message::SliceReport;
use protocol::{Bytes, Hooks, Key, MemoryPartition, Mutant, Semantics, Timestamp, Txn, VotingGroup};
use std::collections::{BTreeMap, BTreeSet};

/// Whether the sorted `truncated` keys have one replica each, and a replica has committed the transaction at another key.
pub(super) fn shows_loss(groups: &[VotingGroup], slices: &[SliceReport], truncated: &[Key]) -> bool {
    let is_truncated = |key: &Key| truncated.binary_search(key).is_ok();
    let committed = slices.iter().filter(|slice| slice.status.is_committed());
    committed.flat_map(|slice| slice.keys.keys()).any(|key| !is_truncated(key))
        && groups.iter().all(|group| group.nodes.len() == 1 || !group.keys.iter().any(is_truncated))
}

/// What `txn` reads from a partition that is lost.
pub(crate) fn read_lost(semantics: &dyn Semantics, txn: &Txn, key: &Key, at: Timestamp) -> Bytes {
    // The coordinator stops if it does not know the format, but only once it has data for every key.
    if semantics.check_format(&txn.body).is_err() {
        return Bytes::default();
    }
    semantics.read(&txn.body, key, &mut &MemoryPartition::default(), at).into()
}

impl Subject {
    /// The keys that the topology marks as lost for this transaction, unless no other key is known to decide it.
    pub(super) fn marked_keys<H: Hooks>(&self, env: &Env<'_, H>) -> Vec<Key> {
        let keys = self.scope.keys();
        let lost = Vec::from_iter(keys.iter().filter(|key| env.config.topology.has_lost(self.txn_id, key)).cloned());
        if lost.len() == keys.len() || env.hooks.mutant(Mutant::LostShardInvalidates) { Vec::new() } else { lost }
    }

    /// Stops asking the replicas of the sorted `lost` keys. A change of the topology undoes this.
    pub(super) fn drop_lost_groups<H: Hooks>(&mut self, env: &Env<'_, H>, lost: &[Key]) {
        if lost.is_empty() {
            return;
        }
        let kept = Vec::from_iter(self.scope.keys().iter().filter(|key| lost.binary_search(key).is_err()).cloned());
        self.groups = reshape::groups(env.config, env.hooks, self.txn_id.epoch(), &kept);
        self.has_lost_keys = true;
    }

    /// `keys` without those whose groups have been dropped. A new replica of a lost shard may still report them.
    pub(super) fn without_lost(&self, mut keys: Vec<Key>) -> Vec<Key> {
        if self.has_lost_keys {
            keys.retain(|key| self.groups.iter().any(|group| group.keys.binary_search(key).is_ok()));
        }
        keys
    }

    /// The data of the keys whose groups have been dropped.
    pub(super) fn lost_data<H>(&self, env: &Env<'_, H>, at: Timestamp) -> BTreeMap<Key, Bytes> {
        let Some(txn) = &self.txn else { return BTreeMap::new() };
        let served: BTreeSet<&Key> = self.groups.iter().flat_map(|group| &group.keys).collect();
        let lost = self.scope.keys().iter().filter(|key| !served.contains(key));
        let read = |key: &Key| {
            let stored = self.lost_parts.iter().find_map(|parts| parts.data_at(key));
            stored.cloned().unwrap_or_else(|| read_lost(env.semantics, txn, key, at))
        };
        lost.map(|key| (key.clone(), read(key))).collect()
    }
}
