//! Checks what an agent does against the statuses that the network has delivered to it.
//!
//! T-KEEP: a node erases the rows of a shard in which it is fenced only when their replacement can begin.
//! T-ADMIT: an agent proposes only while it hears a quorum of the metadata's replicas.
//! T-SCHEMA: a node that trusts its schema has every acknowledged change of it.

use super::super::World;
use super::HEARTBEAT;
use crate::options::TICK;
use cluster::Register;
use protocol::{NodeId, NodeSet, Range};

/// Twice the silence after which an agent takes a peer to be down.
const SILENCE_TICKS: u64 = 12 * HEARTBEAT;

impl World<'_> {
    /// `node` and the peers that it has heard recently.
    fn heard_by(&self, node: NodeId) -> NodeSet {
        let heard_at = &self.hosts[node.0 as usize - 1].heard_at;
        let recent =
            heard_at.iter().filter(|(_, at)| self.time < **at + SILENCE_TICKS * self.founding().slowness * TICK);
        recent.map(|(peer, _)| *peer).chain([node]).collect()
    }

    pub(super) fn check_erasure(&mut self, node: NodeId, kept: &[Range]) {
        let heard = self.heard_by(node);
        let topology = &self.hosts[node.0 as usize - 1].agent.cluster().topology;
        let fenced = &topology.map().fenced;
        for shard in topology.shards().iter().filter(|shard| !kept.contains(&shard.range)) {
            let current = &shard.latest().current;
            if !current.nodes.contains(node) {
                continue;
            }
            self.counters.add("stale rows erased", 1);
            if current.has_voter(node) || fenced.contains(node) || current.voters().count_in(fenced) > 0 {
                self.ghost.violate("T-KEEP", format!("{node} erases {shard:?} while {fenced:?} are fenced"));
            } else if !current.voters().without(&heard).is_empty() {
                self.ghost.violate("T-KEEP", format!("{node} erases {shard:?} although it hears only {heard:?}"));
            }
        }
    }

    /// Whether `node` would bind a statement now, without refreshing its schema first.
    pub(in crate::world) fn trusts_schema(&self, node: NodeId) -> bool {
        let index = node.0 as usize - 1;
        let now = self.nodes[index].now(self.time);
        self.nodes[index].is_up && now.mono < self.hosts[index].agent.schema_trust(now).until
    }

    pub(in crate::world) fn check_schema_lease(&mut self, node: NodeId) {
        let host = &self.hosts[node.0 as usize - 1];
        // As in a real node, the agent's trust counts only after the effects of its step, which may publish a schema.
        if host.is_stepping {
            return;
        }
        let published = host.published.version;
        let acknowledged = self.changes.leased_version;
        if published < acknowledged && host.has_leases && self.trusts_schema(node) {
            let verdict = format!("{node} trusts schema {published} after {acknowledged} was acknowledged");
            self.ghost.violate("T-SCHEMA", verdict);
        }
    }

    pub(super) fn check_proposal(&mut self, node: NodeId) {
        let heard = self.heard_by(node);
        let cluster = self.hosts[node.0 as usize - 1].agent.cluster();
        let shard = cluster.topology.shard_of(Register::Metadata.key(cluster.metadata.group).routing);
        let current = &shard.expect("the metadata has a shard").latest().current;
        if 2 * current.voters().count_in(&heard) <= current.nodes.len() {
            self.ghost.violate("T-ADMIT", format!("{node} proposes to {current:?} although it hears only {heard:?}"));
        }
    }
}
