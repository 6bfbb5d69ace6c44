//! Exchanges the nodes' distances, from which any of them can choose the electorates.

use super::Agent;
use super::interface::Effect;
use crate::Message;
use protocol::{Hooks, NodeSet, Now};

/// In heartbeats: how often a node repeats its distances, for the peers that have missed them or restarted.
const REPEAT_BEATS: u64 = 8;

impl<H: Hooks> Agent<H> {
    pub(super) fn announce_distances(&mut self, now: Now) {
        if now.mono < self.distances_due {
            return;
        }
        self.distances_due = now.mono + self.beats(REPEAT_BEATS);
        let metadata = &self.cluster.metadata;
        let node = self.config.node;
        let (Some(distances), Some(own)) = (self.distances.get(&node), metadata.members.get(&node)) else { return };
        if metadata.nodes().any(|(_, member)| member.site.data_centre != own.site.data_centre) {
            let peers: NodeSet = metadata.nodes().map(|(peer, _)| peer).filter(|peer| *peer != node).collect();
            self.out.push(Effect::Send(peers, Message::Distances(distances.clone())));
        }
    }
}
