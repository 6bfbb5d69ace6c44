//! Decides when a DDL statement may be acknowledged.
//!
//! Every node that is up must have the schema. After a DROP or TRUNCATE, so must enough replicas of each shard of the
//! table that no quorum can form without one of them, and their transactions on the table must have finished. The drop
//! is then *enforced*. Later statements on its keyspace wait for that too, because their success also tells a client that
//! the table is gone: it may have created a table of the same name.

use super::interface::{AwaitedDrops, Effect, Outbox};
use crate::{Cluster, Status};
use cql_txn::Schema;
use protocol::{DroppedTables, Micros, NodeId, Range, Replicas, Shard, TableId, quorum};
use std::collections::{BTreeMap, VecDeque};

/// The client has been answered by then.
const WAIT_MAX: Micros = Micros::from_secs(120);

/// The most waiting statements, and the most pending drops.
const KEPT_MAX: usize = 4096;

struct Waiter {
    ticket: u64,
    version: u64,
    drops: AwaitedDrops,
    until: Micros,
}

/// Drops that this node has not yet seen enforced.
struct PendingDrop {
    /// The versions above `after` and up to `version` have made them.
    after: u64,
    version: u64,
    /// The names and replication groups of the tables' keyspaces, if this node knows them.
    keyspaces: Option<Vec<(String, u8)>>,
}

pub(super) struct Agreement {
    waiters: VecDeque<Waiter>,
    /// In the order of their versions.
    drops: VecDeque<PendingDrop>,
    dropped: DroppedTables,
}

impl Agreement {
    /// A node that starts does not know which drops of its stored `schema` are enforced.
    pub(super) fn new(schema: &Schema) -> Self {
        let dropped = schema.dropped_tables();
        let mut drops = VecDeque::new();
        if dropped.assigned.clone().any(|id| dropped.contains(TableId(id))) {
            drops.push_back(PendingDrop { after: 0, version: schema.version, keyspaces: None });
        }
        Self { waiters: VecDeque::new(), drops, dropped }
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
        let has_unseen = (first_new..self.dropped.assigned.end).any(|id| self.dropped.contains(TableId(id)));
        if !has_unseen && groups.is_empty() {
            return;
        }
        let is_full = self.drops.len() >= KEPT_MAX;
        if let Some(last) = self.drops.back_mut().filter(|_| is_full) {
            last.version = new.version;
            last.keyspaces = None;
            return;
        }
        let concerned = old.keyspaces.values().filter(|keyspace| {
            groups.contains(&keyspace.replication.group())
                && keyspace.tables.values().any(|table| self.dropped.contains(table.id))
        });
        let concerned = concerned.map(|keyspace| (keyspace.name.clone(), keyspace.replication.group()));
        let keyspaces = (!has_unseen).then(|| concerned.collect());
        self.drops.push_back(PendingDrop { after: old.version, version: new.version, keyspaces });
    }

    /// `up` has the statuses of the nodes that are up. `published` is the version that this node's clients use.
    pub(super) fn answer(
        &mut self,
        now: Micros,
        (cluster, published): (&Cluster, u64),
        up: &BTreeMap<NodeId, Status>,
        awaits_drops: bool,
        out: &mut Outbox,
    ) {
        let is_known = |version: u64| {
            published >= version
                && up.values().all(|status| status.schema >= version && status.epoch >= cluster.epoch())
        };
        // This also runs while no statement waits, so that a later outage does not delay statements for an old drop.
        self.drops.retain_mut(|drop| !is_known(drop.version) || drop.remains(cluster, up));
        let is_agreed = |waiter: &Waiter| match awaits_drops {
            true => is_known(waiter.version) && !self.drops.iter().any(|drop| drop.delays(waiter)),
            false => published >= waiter.version,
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

fn is_enforced(version: u64, shard: &Shard, up: &BTreeMap<NodeId, Status>) -> bool {
    let has_drained =
        |node: &NodeId| up.get(node).is_some_and(|status| status.stores.drops().covers(version, shard.range.group));
    let is_barred = |set: &Replicas| {
        set.voters().iter().filter(|node| !has_drained(node)).count() < quorum::slow_quorum(set.nodes.len())
    };
    shard.placements.iter().all(|placement| is_barred(&placement.current))
}
