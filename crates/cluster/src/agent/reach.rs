//! Tells a node that is down from one to which only some links are cut.
//!
//! A node *reaches* a peer if each gets the statuses of the other, and tells all peers which ones it does not reach.
//! A peer that it does not reach is *cut off* if another peer reaches it, and silent otherwise. Where two nodes that
//! reach each other differ about a third, that one is *disputed*.
//!
//! Any two majorities share a node. So if two nodes that reach a majority would choose different electorates, at least
//! one of them knows of a dispute. It then chooses none (see `steps/electorate.rs`).

use super::Agent;
use super::interface::Effect;
use crate::{Links, Message, Status};
use protocol::{Hooks, Micros, Mutant, NodeClock, NodeId, NodeSet, Now, Range};
use std::collections::BTreeMap;

/// In heartbeats: how often a node starts the sync points that their own coordinator cannot finish.
const SYNC_BEATS: u64 = 2;

#[derive(Default)]
pub(super) struct Reach {
    /// What each peer has last reported, and when.
    reports: BTreeMap<NodeId, (Links, Micros)>,
    own: Links,
    /// When `own` is repeated, unless it is empty.
    announce_at: Micros,
    /// Those of the unreached nodes that a peer reaches.
    pub(super) cut_off: NodeSet,
    /// The nodes that are cut off, and those that this node reaches and a peer does not.
    pub(super) disputed: NodeSet,
    /// When this node or a peer last reached each member.
    reached_at: BTreeMap<NodeId, Micros>,
    sync_at: Micros,
}

impl Reach {
    /// Whether `peer` reports that it gets no status from `node`.
    pub(super) fn is_deaf_to(&self, peer: NodeId, node: NodeId) -> bool {
        self.reports.get(&peer).is_some_and(|(links, _)| links.silent.contains(node))
    }

    pub(super) fn unreached_by(&self, peer: NodeId) -> Option<&NodeSet> {
        self.reports.get(&peer).map(|(links, _)| &links.unreached)
    }

    fn is_unreached_by(&self, peer: NodeId, node: NodeId) -> bool {
        self.unreached_by(peer).is_some_and(|unreached| unreached.contains(node))
    }
}

impl<H: Hooks> Agent<H> {
    pub(super) fn on_links(&mut self, now: Micros, from: NodeId, links: Links) {
        if self.reach.is_deaf_to(from, self.config.node) && !links.silent.contains(self.config.node) {
            // The peer makes its clients wait until it has a lease again.
            self.announce_at = now;
        }
        self.reach.reports.insert(from, (links, now));
    }

    /// Call it in every step. Returns the statuses of the nodes that this one reaches, including its own.
    pub(super) fn follow_links(&mut self, now: Now, clock: &NodeClock) -> BTreeMap<NodeId, Status> {
        let mut statuses = self.statuses(now);
        if !self.local.shares_links || self.hooks.mutant(Mutant::OwnViewShrinks) {
            return statuses;
        }
        let node = self.config.node;
        let timeout = self.peers.timeout();
        let members: NodeSet = self.cluster.metadata.nodes().map(|(member, _)| member).collect();
        let reach = &mut self.reach;
        reach.reports.retain(|_, (_, at)| now.mono < *at + timeout);
        let silent = members.without(&statuses.keys().copied().collect());
        statuses.retain(|peer, _| !reach.is_deaf_to(*peer, node));
        let reached: NodeSet = statuses.keys().copied().collect();
        let own = Links { silent, unreached: members.without(&reached) };

        // A fenced node may have metadata that lacks some members.
        let mut witnesses = reached.without(&self.cluster.metadata.map.fenced);
        witnesses.remove(node);
        let is_reached_by_peer = |other: &NodeId| witnesses.iter().any(|peer| !reach.is_unreached_by(peer, *other));
        let cut_off: NodeSet = own.unreached.iter().filter(is_reached_by_peer).collect();
        let reports = reach.reports.iter().filter(|(peer, _)| witnesses.contains(**peer));
        let missed = reports.flat_map(|(_, (links, _))| links.unreached.iter());
        reach.disputed = cut_off.union(&missed.filter(|other| reached.contains(*other)).collect());
        for other in reached.union(&cut_off).iter() {
            reach.reached_at.insert(other, now.mono);
        }
        reach.cut_off = cut_off;

        if own != reach.own || (own != Links::default() && now.mono >= reach.announce_at) {
            reach.announce_at = now.mono + self.config.heartbeat;
            reach.own = own.clone();
            self.out.push(Effect::Send(members.iter().filter(|peer| *peer != node).collect(), Message::Links(own)));
        }
        self.sync_across_cuts(now, clock, &witnesses);
        statuses
    }

    /// Whether this node reaches a quorum of the metadata's replicas, which it needs to change the schema.
    pub fn reaches_quorum(&self, now: Now) -> bool {
        let mut statuses = self.statuses(now);
        statuses.retain(|node, _| !self.reach.own.unreached.contains(*node));
        self.missing_from_quorum(&statuses).is_none()
    }

    /// For how long neither this node nor a peer has had a sign of life from `node`.
    pub(super) fn silence(&self, node: NodeId, now: Micros) -> Micros {
        let own = self.peers.silence(node, now);
        let Some(reached_at) = self.reach.reached_at.get(&node) else { return own };
        // A peer notices a silence only after the timeout. A node that hears nobody may itself still be heard.
        let unreached = now - *reached_at;
        own.clamp(unreached, unreached + self.peers.timeout())
    }

    /// A sync point needs every replica. If their first does not reach them all, the first node that does takes over.
    fn sync_across_cuts(&mut self, now: Now, clock: &NodeClock, witnesses: &NodeSet) {
        let reach = &self.reach;
        if reach.disputed.is_empty() || now.mono < reach.sync_at || !self.local.is_able {
            return;
        }
        let mut ranges: Vec<Range> = Vec::new();
        for set in self.cluster.topology.replica_sets() {
            let reaches_all = |peer: NodeId| !set.nodes.iter().any(|replica| reach.is_unreached_by(peer, replica));
            let is_needed = set.nodes.iter().next().is_some_and(|first| !reaches_all(first));
            let is_first = !witnesses.iter().any(|peer| peer < self.config.node && reaches_all(peer));
            if is_needed && is_first && set.nodes.count_in(&reach.own.unreached) == 0 {
                ranges.extend(set.ranges.first());
            }
        }
        self.reach.sync_at = now.mono + self.beats(SYNC_BEATS);
        if !ranges.is_empty() {
            self.ask_for_stranded((now, clock), &ranges);
            self.out.push(Effect::SyncPoint(ranges));
        }
    }
}
