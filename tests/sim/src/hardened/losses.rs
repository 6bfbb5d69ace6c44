//! Lost disks, as many at once as the replicas can survive.

use super::Store;
use super::tables::{Event, MILLISECOND, Tables};
use protocol::{Bytes, NodeId, Placement};

#[derive(Default)]
pub(super) struct Losses {
    /// When disks were lost.
    pub(super) times: Vec<u64>,
    /// When the last refill ended.
    refilled_at: u64,
}

impl Tables {
    /// The nodes that may lack rows of the workload's table.
    pub(super) fn incomplete_count(&self) -> usize {
        self.hosts.iter().filter(|host| host.is_incomplete[usize::from(self.options.table.is_some())]).count()
    }

    pub(super) fn survives_another_loss(&self) -> bool {
        if self.options.table.is_some() {
            // The lost disk takes the place of one liar, and so does the new replica of a move.
            return self.incomplete_count() == 0
                && (self.adversary.nodes.is_empty() || self.policy.moving().is_none())
                && !self.has_statement_from_before(self.losses.refilled_at);
        }
        self.quorums_survive_another_loss(self.group)
    }

    /// A write to a quorum table is on a majority, of which one replica must remain.
    pub(super) fn quorums_survive_another_loss(&self, group: u8) -> bool {
        let shards = self.moves.newest.topology.shards().iter().filter(|shard| shard.range.group == group);
        let sets = shards.flat_map(|shard| &shard.placements).flat_map(Placement::sets);
        let incomplete = self.hosts.iter().filter(|host| host.is_incomplete[0]).count();
        incomplete < sets.map(|set| set.nodes.len() / 2).min().unwrap_or(0)
    }

    /// Stops a node, empties its stores and starts it again later.
    pub(super) fn lose_disk(&mut self) {
        if self.losses.times.len() >= self.options.disk_losses || !self.survives_another_loss() {
            return;
        }
        let node = self.any_correct_node();
        self.wipe(node);
        self.announce_links();
        let downtime = [0, self.rng.below(600 * MILLISECOND)][self.rng.index(2)];
        self.schedule(downtime, Event::Restart(node));
    }

    /// Stops a node and empties its stores.
    pub(crate) fn wipe(&mut self, node: NodeId) {
        self.say(|_| format!("!! {node} loses its disk"));
        self.report.add("disks lost", 1);
        self.losses.times.push(self.time);
        self.stop(node);
        let host = self.host_mut(node);
        host.store = Store::default();
        host.hints.clear();
        host.policy = Bytes::default();
        host.is_incomplete = [true; 2];
    }

    pub(super) fn on_refilled(&mut self, node: NodeId, is_hardened: bool) {
        self.host_mut(node).is_incomplete[usize::from(is_hardened)] = false;
        if is_hardened == self.options.table.is_some() {
            self.say(|_| format!("++ {node} is refilled"));
            self.report.add("refills", 1);
            self.losses.refilled_at = self.time;
            self.check_acknowledged(&format!("the refill of node {}", node.0));
        }
    }
}
