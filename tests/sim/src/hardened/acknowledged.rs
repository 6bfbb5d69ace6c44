//! Checks in the replicas' stores that every acknowledged write stays on a quorum.

use super::Check;
use super::statement::Statement;
use super::tables::Tables;
use protocol::{Entry, Key, NodeId};
use quorum::hardened::quorum_size;

/// A write whose client has learned that it succeeded.
pub(super) struct Acknowledged {
    pub(super) statement: Statement,
    pub(super) key: Key,
    pub(super) entries: Vec<Entry>,
    pub(super) began_at: u64,
    pub(super) ended_at: u64,
}

impl Tables {
    pub(super) fn acknowledge(&mut self, write: Acknowledged) {
        self.say(|world| {
            let has = |node: &NodeId| world.host(*node).store.includes(&write.key, &write.entries, world.now(0).wall);
            let holders = Vec::from_iter(world.nodes().filter(has));
            format!("** {:?} at {:?} is acknowledged, and on {holders:?}", write.statement, write.key.routing.token)
        });
        if let Some(what) = self.shortage(&write) {
            self.fail(Check::Durability, what);
        }
        self.acknowledged.push(write);
    }

    /// Call it after each step that could lose a write.
    pub(super) fn check_acknowledged(&mut self, step: &str) {
        if let Some(what) = self.acknowledged.iter().find_map(|write| self.shortage(write)) {
            self.fail(Check::Durability, format!("after {step}, {what}"));
        }
    }

    /// Whether a replica must fetch its rows before it may serve a read. It is checked again once it has.
    fn is_filling(&self, node: NodeId, key: &Key) -> bool {
        let is_hardened = self.options.table.is_some();
        let is_new = |shard: &protocol::Shard| !shard.placements[0].current.nodes.contains(node);
        self.host(node).is_incomplete[usize::from(is_hardened)]
            || is_hardened && self.placement().shard_of(key.routing).is_some_and(is_new)
    }

    fn shortage(&self, write: &Acknowledged) -> Option<String> {
        let Acknowledged { statement, key, entries, began_at, ended_at } = write;
        let replicas = self.correct_replicas(key);
        let needed = if self.options.table.is_some() {
            // A verifying client keeps a statement until its operation ends, so a disk that is lost meanwhile is one of
            // the f faults of that operation.
            let lost = self.losses.times.iter().filter(|at| (began_at..=ended_at).contains(at)).count();
            quorum_size(self.options.replicas) - self.adversary.nodes.len() - lost
        } else {
            replicas.len() / 2 + 1
        };
        let wall = self.now(0).wall;
        let holds = |node: &NodeId| self.is_filling(*node, key) || self.host(*node).store.includes(key, entries, wall);
        let holders = Vec::from_iter(replicas.iter().copied().filter(holds));
        (holders.len() < needed)
            .then(|| format!("{statement:?} is acknowledged, but only {holders:?} of {replicas:?} have it"))
    }
}
