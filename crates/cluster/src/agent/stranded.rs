//! Finishes the transactions of replicas that reach no quorum, from a node that reaches them all.
//!
//! A replica recovers its own unfinished transactions. If a cut link separates the only two voters of a shard, neither can,
//! and those transactions would hold up the clients of every other node. The node that has taken over their sync points
//! therefore asks for the oldest ones, and checks them itself. That is safe, because any node may recover any transaction.

use super::Agent;
use super::comparison::{REQUEST_KIND, request_id};
use super::interface::Effect;
use protocol::message::{Except, Message, Reply, ReplyVerb, Request, Settle, Verb};
use protocol::{
    Epoch, Hlc, Hooks, Mutant, NodeClock, NodeId, Now, Participants, ProgressCheck, Range, ReplicaSet, Scope,
};

impl<H: Hooks> Agent<H> {
    /// `firsts` has the first shard of each replica set whose sync points this node runs.
    pub(super) fn ask_for_stranded(&mut self, turn: (Now, &NodeClock), firsts: &[Range]) {
        let (now, _) = turn;
        let (_, period) = self.config.sync_point;
        // Newer transactions may still have a coordinator.
        let bound = Hlc(now.wall.0.saturating_sub(self.peers.timeout().0) / period.0 * period.0);
        for set in self.cluster.topology.replica_sets() {
            let is_own = set.ranges.first().is_some_and(|first| firsts.contains(first));
            if !is_own || !self.is_stranded(set) || self.hooks.mutant(Mutant::StrandedNotRecovered) {
                continue;
            }
            let Some(txn_id) = request_id(turn, &self.cluster, REQUEST_KIND) else { return };
            let except = Except { keys: Vec::new(), before: Epoch(u64::MAX), wants_ids: true };
            let verb = Verb::Settle(Settle { ranges: set.ranges.clone(), bound, except: Some(Box::new(except)) });
            let request = Request { txn_id, scope: Scope::nowhere(), verb };
            self.out.push(Effect::Request(set.nodes.clone(), Message::Request(request)));
        }
    }

    /// Whether `set` has a placement of which no replica reaches a quorum.
    fn is_stranded(&self, set: &ReplicaSet) -> bool {
        let shards = set.ranges.iter().flat_map(|range| self.cluster.topology.shards_in(*range));
        shards.flat_map(|(_, shard)| &shard.placements).any(|placement| {
            let replicas = &placement.current;
            let lacks_quorum =
                |node: NodeId| self.reach.unreached_by(node).is_some_and(|lost| !replicas.has_quorum_without(lost));
            replicas.voters().iter().all(lacks_quorum)
        })
    }

    /// Starts a check of each transaction that `reply` names.
    pub(super) fn check_stranded(&mut self, reply: Reply) {
        let ReplyVerb::Settled(counts) = reply.verb else { return };
        for (txn_id, key) in counts.oldest {
            let scope = Scope::Part(Participants::of_keys(vec![key]));
            let check = ProgressCheck { txn_id, scope, txn: None, attempt: 0, is_early: false, is_for_peers: true };
            self.out.push(Effect::ProgressCheck(check));
        }
    }
}
