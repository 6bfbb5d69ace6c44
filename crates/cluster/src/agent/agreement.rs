//! Decides when a DDL statement may be acknowledged.
//!
//! Every node that votes and that this one [reaches](super::reach) must have the schema, and the leases of the others must
//! have ended (see `lease.rs`).
//!
//! After a DROP or TRUNCATE, enough replicas of each shard of the table must have the schema that no quorum can form
//! without one of them, and their transactions on the table must have finished. The drop
//! is then *enforced*. Later statements on its keyspace wait for that too, because their success also tells a client that
//! the table is gone: it may have created a table of the same name.

use super::interface::{AwaitedDrops, Effect, Outbox};
use super::saved_drops::PendingDrops;
use crate::{Cluster, Status};
use cql_txn::Schema;
use protocol::{DroppedTables, Micros, NodeId, Range, Replicas, Shard, TableId, quorum};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The client has been answered by then.
const WAIT_MAX: Micros = Micros::from_secs(120);

/// The most waiting statements, and the most pending drops.
const KEPT_MAX: usize = 4096;

/// The versions of the schema that clients' statements are bound with.
#[derive(Clone, Copy)]
pub(super) struct Versions {
    /// On this node.
    pub(super) published: u64,
    /// The oldest that any node may still trust.
    pub(super) in_use: u64,
}

struct Waiter {
    ticket: u64,
    version: u64,
    drops: AwaitedDrops,
    until: Micros,
}

/// Drops that this node has not yet seen enforced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct PendingDrop {
    /// The versions above `after` and up to `version` have made them.
    after: u64,
    version: u64,
    /// The names and replication groups of the keyspaces that may have had the tables, if this node knows them.
    keyspaces: Option<BTreeSet<(String, u8)>>,
}

pub(super) struct Agreement {
    waiters: VecDeque<Waiter>,
    drops: PendingDrops,
    dropped: DroppedTables,
}

impl Agreement {
    /// The `saved` drops may be those of an earlier or a later version than the stored `schema`.
    pub(super) fn new(schema: &Schema, saved: &PendingDrops) -> Self {
        let dropped = schema.dropped_tables();
        let mut drops = PendingDrops { unused_ids: unused_ids(&dropped, schema), pending: VecDeque::new() };
        if saved.unused_ids < drops.unused_ids {
            let keyspaces = all_keyspaces(&Schema::new(schema.largest_group), schema);
            drops.pending.push_back(PendingDrop { after: 0, version: schema.version, keyspaces });
        } else {
            // The node will learn of the later drops again.
            for drop in saved.pending.iter().filter(|drop| drop.after < schema.version) {
                drops.pending.push_back(PendingDrop { version: drop.version.min(schema.version), ..drop.clone() });
            }
        }
        Self { waiters: VecDeque::new(), drops, dropped }
    }

    pub(super) fn drops(&self) -> &PendingDrops {
        &self.drops
    }

    pub(super) fn wait(&mut self, ticket: u64, version: u64, drops: AwaitedDrops, now: Micros) {
        self.waiters.drain(..self.waiters.len().saturating_sub(KEPT_MAX));
        self.waiters.push_back(Waiter { ticket, version, drops, until: now + WAIT_MAX });
    }

    /// Those of the newest schema.
    pub(super) fn dropped(&self) -> &DroppedTables {
        &self.dropped
    }

    pub(super) fn on_schema(&mut self, old: &Schema, new: &Schema) {
        let first_new = self.dropped.assigned.end;
        let groups = new.update_dropped(old, &mut self.dropped);
        self.drops.unused_ids = unused_ids(&self.dropped, new);
        // The first test is quick, but also holds for the id of a new index.
        let is_gone = |id: u32| self.dropped.contains(TableId(id)) && new.has_dropped(TableId(id));
        let has_unseen = (first_new..self.dropped.assigned.end).any(is_gone);
        if !has_unseen && groups.is_empty() {
            return;
        }
        let is_full = self.drops.pending.len() >= KEPT_MAX;
        if let Some(last) = self.drops.pending.back_mut().filter(|_| is_full) {
            last.version = new.version;
            last.keyspaces = None;
            return;
        }
        let concerned = old.keyspaces.values().filter(|keyspace| {
            groups.contains(&keyspace.replication.group())
                && keyspace.tables.values().any(|table| self.dropped.contains(table.id))
        });
        let concerned = concerned.map(|keyspace| (keyspace.name.clone(), keyspace.replication.group()));
        let keyspaces = if has_unseen { all_keyspaces(old, new) } else { Some(concerned.collect()) };
        self.drops.pending.push_back(PendingDrop { after: old.version, version: new.version, keyspaces });
    }

    /// `up` has the statuses of the nodes that this one reaches.
    pub(super) fn answer(
        &mut self,
        now: Micros,
        (cluster, Versions { published, in_use }): (&Cluster, Versions),
        up: &BTreeMap<NodeId, Status>,
        awaits_drops: bool,
        out: &mut Outbox,
    ) {
        let is_known = |version: u64| {
            // A node with a hung or full disk cannot store the schema, and counts as down.
            let mut awaited = up.values().filter(|status| status.is_able);
            published >= version && awaited.all(|status| status.schema >= version && status.epoch >= cluster.epoch())
        };
        // This also runs while no statement waits, so that a later outage does not delay statements for an old drop.
        self.drops.pending.retain_mut(|drop| !is_known(drop.version) || drop.remains(cluster, up));
        let is_agreed = |waiter: &Waiter| {
            let is_delayed = !is_known(waiter.version) || self.drops.pending.iter().any(|drop| drop.delays(waiter));
            published.min(in_use) >= waiter.version && !(awaits_drops && is_delayed)
        };
        self.waiters.retain(|waiter| {
            if is_agreed(waiter) {
                out.push(Effect::Agreed(waiter.ticket));
                return false;
            }
            now < waiter.until
        });
    }
}

impl PendingDrop {
    fn delays(&self, waiter: &Waiter) -> bool {
        let has =
            |awaited: &String| self.keyspaces.as_ref().is_none_or(|all| all.iter().any(|(name, _)| name == awaited));
        self.after < waiter.version && waiter.drops.0.iter().any(has)
    }

    /// Removes the keyspaces in which the drops are enforced, and returns whether any other is left.
    fn remains(&mut self, cluster: &Cluster, up: &BTreeMap<NodeId, Status>) -> bool {
        let is_open = |shard: &Shard| !is_enforced(self.version, shard, up);
        let Some(keyspaces) = &mut self.keyspaces else { return cluster.topology.shards().iter().any(is_open) };
        keyspaces
            .retain(|(_, group)| cluster.topology.shards_in(Range::whole(*group)).any(|(_, shard)| is_open(shard)));
        !keyspaces.is_empty()
    }
}

/// It rises with every drop and never falls, because it still counts the ids that UNDROP has returned.
fn unused_ids(dropped: &DroppedTables, schema: &Schema) -> u64 {
    dropped.assigned.len().saturating_sub(dropped.live.len()) as u64 + schema.retention.returned
}

/// The names and groups of all keyspaces that have existed from `old` to `new`, if the two schemas show them.
fn all_keyspaces(old: &Schema, new: &Schema) -> Option<BTreeSet<(String, u8)>> {
    if new.has_dropped_keyspace_unknown_to(old) {
        return None;
    }
    let keyspaces = old.keyspaces.values().chain(new.keyspaces.values());
    Some(keyspaces.map(|keyspace| (keyspace.name.clone(), keyspace.replication.group())).collect())
}

fn is_enforced(version: u64, shard: &Shard, up: &BTreeMap<NodeId, Status>) -> bool {
    let has_drained =
        |node: &NodeId| up.get(node).is_some_and(|status| status.stores.drops().covers(version, shard.range.group));
    let is_barred = |set: &Replicas| {
        set.voters().iter().filter(|node| !has_drained(node)).count() < quorum::slow_quorum(set.nodes.len())
    };
    shard.placements.iter().all(|placement| is_barred(&placement.current))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(schema: &Schema, text: &str) -> Schema {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), schema, None).unwrap();
        let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("not DDL") };
        cql_txn::apply_ddl(schema, ddl).unwrap().0
    }

    fn with_table() -> Schema {
        let text = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}";
        run(&run(&Schema::new(3), text), "CREATE TABLE k.t (k int PRIMARY KEY, v int)")
    }

    fn drops_between(old: &Schema, new: &Schema) -> PendingDrops {
        let mut agreement = Agreement::new(old, &PendingDrops::default());
        agreement.on_schema(old, new);
        agreement.drops
    }

    #[test]
    fn a_new_index_is_no_drop() {
        let old = with_table();
        assert!(drops_between(&old, &run(&old, "CREATE INDEX ON k.t (v)")).pending.is_empty());
    }

    #[test]
    fn a_start_uses_the_saved_drops_as_far_as_they_match_its_schema() {
        let created = with_table();
        let truncated = run(&created, "TRUNCATE k.t");
        let saved = drops_between(&created, &truncated);
        assert_eq!(Agreement::new(&created, &saved).drops, PendingDrops::default());
        assert_eq!(Agreement::new(&run(&truncated, "ALTER TABLE k.t ADD w int"), &saved).drops, saved);
        let later = Agreement::new(&run(&truncated, "DROP KEYSPACE k"), &saved);
        assert_eq!(later.drops.pending, [PendingDrop { after: 0, version: 4, keyspaces: None }]);
    }

    #[test]
    fn the_saved_drops_are_pinned() {
        let drop = PendingDrop { after: 2, version: 3, keyspaces: Some([("k".to_owned(), 11)].into()) };
        let drops = PendingDrops { unused_ids: 1, pending: [drop].into() };
        let pinned = b"\x92\x01\x91\x93\x02\x03\x91\x92\xa1k\x0b";
        assert_eq!(crate::encode(&[], &drops), pinned);
        assert_eq!(crate::decode(pinned), Some(drops));
    }
}
