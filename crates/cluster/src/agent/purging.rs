//! Decides from the nodes' reports, and from no clock, what this node may remove from its rows.
//!
//! **Dropped tables.** A transaction commits only if some replica voted for it in its PreAccept round, and a replica that
//! knows of the drop refuses that round. So once all participants know of it, the highest id that they have supported
//! bounds every transaction on the table. A replica whose GC watermark has passed that id reads the table for none.
//!
//! **The purge horizon.** A node's horizon must not pass a transaction that a shard of a later epoch can commit. On
//! adopting an epoch, a store rejects everything below its highest admission watermark, whatever the shard. So a horizon
//! is safe once every participant has closed it in some shard, in an epoch that is not later than this node's.

use super::Agent;
use crate::steps::bypass::can_bypass;
use crate::{Cluster, Status, layout};
use protocol::{GroupSet, Hlc, Hooks, NodeId, Now};
use std::collections::BTreeMap;

/// The limit of a horizon that the node's own GC watermarks bound.
const UNLIMITED: Hlc = Hlc(u64::MAX);

impl<H: Hooks> Agent<H> {
    /// The GC watermark from which no transaction reads a table that this `version` of the schema has dropped. `None`
    /// until all participants have reported. It leaves out the `skipped` groups.
    pub fn drop_bound(&self, now: Now, version: u64, skipped: GroupSet) -> Option<Hlc> {
        drop_bound(&self.cluster, &self.statuses(now), version, skipped)
    }

    /// The highest horizon at which this node may purge rows.
    pub fn purge_limit(&self, now: Now) -> Hlc {
        // Before the founding no node reports anything, and none gains a shard.
        if self.local.is_enabled { purge_limit(&self.cluster, &self.statuses(now)) } else { UNLIMITED }
    }

    /// The same for the horizons that go ahead of a blocked shard. That may be the metadata's, so only reports count.
    pub fn purge_limit_ahead(&self, now: Now) -> Hlc {
        closed_by_all(&self.cluster, &self.statuses(now), Hlc(0))
    }
}

fn drop_bound(cluster: &Cluster, statuses: &BTreeMap<NodeId, Status>, version: u64, skipped: GroupSet) -> Option<Hlc> {
    let mut highest = Hlc(0);
    for node in cluster.participants().iter() {
        let stores = statuses.get(&node)?.stores;
        let drops = stores.drops();
        if drops.version < version || drops.except.union(skipped) != skipped || stores.epoch < cluster.epoch() {
            return None;
        }
        highest = highest.max(stores.supported?);
    }
    Some(Hlc(highest.0.saturating_add(1)))
}

fn purge_limit(cluster: &Cluster, statuses: &BTreeMap<NodeId, Status>) -> Hlc {
    let participants = cluster.participants();
    // The horizon is below the GC watermark of the metadata's shard, which all its replicas have closed. This node
    // receives no message of a later epoch.
    if participants.without(&layout::current_metadata_nodes(&cluster.metadata)).is_empty() {
        return UNLIMITED;
    }
    // Nodes that report no watermark can form a quorum if their shards are available.
    let fenced = &cluster.metadata.map.fenced;
    let is_available = cluster.topology.shards().iter().any(|shard| shard.is_stalled || can_bypass(shard, fenced));
    closed_by_all(cluster, statuses, if is_available { Hlc(0) } else { UNLIMITED })
}

/// The lowest GC watermark that the participants report. One that has only blocked shards counts as `if_blocked`.
fn closed_by_all(cluster: &Cluster, statuses: &BTreeMap<NodeId, Status>, if_blocked: Hlc) -> Hlc {
    let limit_of = |node| match statuses.get(&node).map(|status| status.stores) {
        Some(stores) if stores.epoch == cluster.epoch() => stores.gc_before.unwrap_or(if_blocked),
        _ => Hlc(0),
    };
    cluster.participants().iter().map(limit_of).min().unwrap_or(UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Member, Metadata};
    use protocol::{Enforced, Epoch, StoreReport, Topology};

    /// Node `n` has drained version 7 of the schema, has supported the id `100 * n`, and has the GC watermark `10 * n`.
    fn reporting(count: u32) -> (Cluster, BTreeMap<NodeId, Status>) {
        let nodes = || (1..=count).map(NodeId);
        let ring = Vec::from_iter(nodes().zip(Topology::even_tokens(count as usize)));
        let metadata = Metadata::first(nodes().map(|node| (node, Member::default())).collect(), &ring).unwrap();
        let status = |node: NodeId| {
            let stores = StoreReport {
                epoch: Epoch(1),
                gc_before: Some(Hlc(10 * u64::from(node.0))),
                schema_drained: 7,
                supported: Some(Hlc(100 * u64::from(node.0))),
                ..StoreReport::default()
            };
            (node, Status { stores, ..Status::default() })
        };
        (Cluster::new(metadata).unwrap(), nodes().map(status).collect())
    }

    #[test]
    fn dropped_rows_outlast_the_highest_id_that_any_participant_has_supported() {
        let (mut cluster, mut statuses) = reporting(3);
        assert_eq!(drop_bound(&cluster, &statuses, 7, GroupSet::default()), Some(Hlc(301)));
        assert_eq!(drop_bound(&cluster, &statuses, 8, GroupSet::default()), None);
        statuses.entry(NodeId(3)).and_modify(|status| status.stores.schema_drained = 6);
        assert_eq!(drop_bound(&cluster, &statuses, 7, GroupSet::default()), None, "node 3 may still vote on the table");
        statuses.remove(&NodeId(3));
        assert_eq!(drop_bound(&cluster, &statuses, 7, GroupSet::default()), None);
        cluster.metadata.map.fenced.insert(NodeId(3));
        assert_eq!(drop_bound(&cluster, &statuses, 7, GroupSet::default()), Some(Hlc(201)));
    }

    #[test]
    fn an_unfinished_transaction_keeps_only_the_dropped_rows_of_its_group() {
        let (cluster, mut statuses) = reporting(3);
        let drops = Enforced { version: 7, except: GroupSet::from_iter([2]) };
        statuses.entry(NodeId(1)).and_modify(|status| status.stores.by_group = Some((drops, Enforced::default())));
        let bound_without = |group| drop_bound(&cluster, &statuses, 7, GroupSet::from_iter([group]));
        assert_eq!([1, 2].map(bound_without), [None, Some(Hlc(301))]);
    }

    #[test]
    fn no_horizon_goes_ahead_of_a_node_that_has_only_blocked_shards() {
        let (cluster, mut statuses) = reporting(3);
        assert_eq!(closed_by_all(&cluster, &statuses, Hlc(0)), Hlc(10));
        statuses.entry(NodeId(2)).and_modify(|status| status.stores.gc_before = None);
        assert_eq!(closed_by_all(&cluster, &statuses, Hlc(0)), Hlc(0));
    }

    #[test]
    fn no_node_purges_ahead_of_one_that_has_only_stalled_shards() {
        let (Cluster { mut metadata, .. }, mut statuses) = reporting(10);
        for shard in &mut metadata.map.shards {
            shard.is_stalled = shard.has_voter(NodeId(2));
        }
        statuses.entry(NodeId(2)).and_modify(|status| status.stores.gc_before = None);
        assert_eq!(purge_limit(&Cluster::new(metadata).unwrap(), &statuses), Hlc(0));
    }

    #[test]
    fn nodes_that_share_no_shard_purge_only_what_all_have_closed() {
        assert_eq!(purge_limit(&reporting(9).0, &BTreeMap::new()), UNLIMITED);
        let (cluster, mut statuses) = reporting(10);
        assert_eq!(purge_limit(&cluster, &statuses), Hlc(10));
        statuses.entry(NodeId(4)).and_modify(|status| status.stores.epoch = Epoch(2));
        assert_eq!(purge_limit(&cluster, &statuses), Hlc(0), "node 4 may have closed it after it gained a shard");
        statuses.remove(&NodeId(4));
        assert_eq!(purge_limit(&cluster, &statuses), Hlc(0));
    }
}
