//! Leases on the schema, which keep a node from binding statements with one that an acknowledged DDL has replaced.
//!
//! Only the coordinator applies settings such as a default TTL or a constraint, and DDL does not wait for a node that is
//! down. So a node must stop trusting its schema before the others stop waiting for it:
//!
//! - Each heartbeat carries a stamp, and echoes the last stamp of its receiver. An echo grants a lease, if the receiver
//!   has the sender's epoch and schema. The lease counts from when the stamp was sent, so an echo that has waited in a
//!   socket extends nothing.
//! - A node trusts its schema while it has leases from a quorum of the schema's replicas.
//! - A DDL statement is acknowledged once a quorum of those replicas has no running lease on an older schema. The two
//!   quorums intersect. It also suffices that every member uses the new schema, unless a former one may hold a lease.
//! - A node grants no lease to a peer which reports that it does not hear this node. Such a peer may never learn the new
//!   schema, and would hold up DDL for ever. Withholding an echo is always safe, because the network may lose it too.
//!
//! This needs monotonic clocks that keep running while a process is stopped, but no synchronized ones.

use super::Agent;
use crate::{Lease, Message, Register, State, Status};
use protocol::{Epoch, Hooks, Micros, Mutant, NodeId, NodeSet, Now};
use std::collections::{BTreeMap, VecDeque};

/// The length of a lease, in heartbeats. A silent peer counts as down after the same time.
const LEASE_BEATS: u64 = 6;

/// A node that takes no step for this many heartbeats has been paused. Its peers wait at least one more for it.
const PAUSE_BEATS: u64 = 4;

const NEVER: Micros = Micros(u64::MAX);

/// How far a node may trust its published schema, in its monotonic time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SchemaTrust {
    /// Until then, the schema has every acknowledged change.
    pub until: Micros,
    /// Until then, closed links and silent peers are not the result of a pause of this node.
    pub awake_until: Micros,
    /// Whether the node has listened for long enough, and hears no quorum of the schema's replicas.
    pub is_isolated: bool,
}

/// A lease that counts once this node has caught up with its grantor.
#[derive(Clone, Copy)]
struct Offer {
    epoch: Epoch,
    schema: u64,
    until: Micros,
}

#[derive(Default)]
struct Peer {
    /// The peer's last heartbeat.
    last: Option<Lease>,
    /// When a lease for that heartbeat would end.
    asked_until: Micros,
    /// When the leases that this node has granted to it end.
    granted_until: Micros,
    /// When the leases that it has granted to this node end.
    held_until: Micros,
    offer: Option<Offer>,
}

impl Peer {
    fn accept_offer(&mut self, epoch: Epoch, published: u64) {
        if let Some(offer) = self.offer.take_if(|offer| offer.epoch <= epoch && offer.schema <= published) {
            self.held_until = self.held_until.max(offer.until);
        }
    }
}

#[derive(Default)]
pub(super) struct Leases {
    peers: BTreeMap<NodeId, Peer>,
    /// The stamps of the last lease period, each with the monotonic time at which it was sent.
    stamps: VecDeque<(Micros, Micros)>,
    /// The first and the last step of this agent.
    steps: Option<(Micros, Micros)>,
    resumed_at: Option<Micros>,
    /// The last [`Lease::oldest_in_use`] that was sent.
    announced: u64,
}

impl<H: Hooks> Agent<H> {
    /// How far the clients may trust the last `Effect::Publish`. Call it after performing the effects of a step.
    pub fn schema_trust(&self, now: Now) -> SchemaTrust {
        let Leases { peers, steps, resumed_at, .. } = &self.leases;
        let awake_until = match steps {
            Some((_, last)) if resumed_at.is_none_or(|at| *last >= at + self.beats(LEASE_BEATS)) => {
                *last + self.beats(PAUSE_BEATS)
            }
            _ => Micros(0),
        };
        let held_until = |node: NodeId| match peers.get(&node) {
            _ if node == self.config.node => NEVER.0,
            peer => peer.map_or(0, |peer| peer.held_until.0),
        };
        // A founder has no lease before it is admitted, and no schema to miss.
        let until = if self.local.is_enabled { Micros(self.reached_by_quorum(held_until)) } else { awake_until };
        let is_heard =
            |node: NodeId| u64::from(node == self.config.node || self.peers.status(node, now.mono).is_some());
        let is_isolated =
            self.local.is_enabled && self.peers.has_listened(now.mono) && self.reached_by_quorum(is_heard) == 0;
        SchemaTrust { until, awake_until, is_isolated }
    }

    /// Call it in every step, after publishing the schema.
    pub(super) fn follow_leases(&mut self, now: Micros) {
        let (first, last) = self.leases.steps.unwrap_or((now, now));
        if now >= last + self.beats(PAUSE_BEATS) {
            self.leases.resumed_at = Some(now);
        }
        self.leases.steps = Some((first, now));
        for peer in self.leases.peers.values_mut() {
            peer.accept_offer(self.cluster.epoch(), self.published);
        }
    }

    pub(super) fn on_lease(&mut self, now: Micros, from: NodeId, epoch: Epoch, lease: Lease) {
        let length = self.beats(LEASE_BEATS);
        let sent = self.leases.stamps.iter().find(|(stamp, _)| Some(*stamp) == lease.echo);
        let sent_at =
            if self.hooks.mutant(Mutant::LeaseCountsFromReceipt) { Some(now) } else { sent.map(|(_, at)| *at) };
        let peer = self.leases.peers.entry(from).or_default();
        if peer.asked_until <= now {
            // The peer makes its clients wait for a schema refresh until it has the echo.
            self.announce_at = now;
        }
        peer.asked_until = now + length;
        peer.last = Some(lease);
        // During a series of changes the newest offer is always ahead of this node, so an older one is kept.
        peer.accept_offer(self.cluster.epoch(), self.published);
        if let Some(sent_at) = sent_at
            && peer.offer.is_none_or(|offer| offer.until <= now)
        {
            peer.offer = Some(Offer { epoch, schema: lease.published, until: sent_at + length });
        }
    }

    /// The newest version of the schema below which no node binds statements any more.
    pub(super) fn schema_in_use(&self, now: Micros) -> u64 {
        if self.hooks.mutant(Mutant::LeasesNotAwaited) {
            return u64::MAX;
        }
        let own = self.own_lease(now);
        let lease_of = |node: NodeId| match self.leases.peers.get(&node) {
            _ if node == self.config.node => own,
            peer => peer.and_then(|peer| peer.last).unwrap_or_default(),
        };
        let in_use_at = |lease: Lease| if lease.has_former_holder { 0 } else { lease.published };
        let at_all_members = self.cluster.metadata.nodes().map(|(node, _)| in_use_at(lease_of(node))).min();
        self.reached_by_quorum(|node| lease_of(node).oldest_in_use).max(at_all_members.unwrap_or_default())
    }

    /// Whether a DDL statement may be waiting to hear that the lease of an unreached member has ended.
    pub(super) fn has_lease_news(&self, now: Micros, reached: &BTreeMap<NodeId, Status>) -> bool {
        self.cluster.metadata.nodes().any(|(node, _)| !reached.contains_key(&node))
            && self.own_lease(now).oldest_in_use != self.leases.announced
    }

    pub(super) fn send_heartbeats(&mut self, now: Now, to: &NodeSet, status: Status) {
        let length = self.beats(LEASE_BEATS);
        // Unlike the monotonic time, this does not repeat after a restart.
        let lease = Lease { stamp: now.wall, ..self.own_lease(now.mono) };
        self.leases.announced = lease.oldest_in_use;
        let expired = self.leases.stamps.partition_point(|(_, at)| *at + length <= now.mono);
        self.leases.stamps.drain(..expired);
        self.leases.stamps.push_back((lease.stamp, now.mono));
        for node in to.iter() {
            let peer = self.leases.peers.entry(node).or_default();
            let mut echo = None;
            if !self.reach.is_deaf_to(node, self.config.node) || self.hooks.mutant(Mutant::DeafNodeKeepsLease) {
                peer.granted_until = peer.asked_until;
                echo = peer.last.map(|last| last.stamp);
            }
            let heartbeat = Message::Heartbeat(status, Lease { echo, ..lease });
            self.out.push(super::Effect::Send(NodeSet::from_iter([node]), heartbeat));
        }
    }

    /// This node's part of a heartbeat, without the stamps.
    fn own_lease(&self, now: Micros) -> Lease {
        // A restart loses the grants, and returns to the persisted schema.
        let knows_grants = self.leases.steps.is_some_and(|(first, _)| now >= first + self.beats(LEASE_BEATS));
        let own = if knows_grants { self.published.min(self.copies[Register::Schema as usize].version) } else { 0 };
        let holders = self.leases.peers.values().filter(|peer| now < peer.granted_until);
        let oldest_in_use = holders.filter_map(|peer| peer.last).map(|last| last.published).fold(own, u64::min);
        let may_hold =
            |node: &NodeId| !knows_grants || self.leases.peers.get(node).is_some_and(|peer| now < peer.granted_until);
        let mut members = self.cluster.metadata.members.iter();
        let has_former_holder = members.any(|(node, member)| member.state == State::Left && may_hold(node));
        Lease { published: self.published, oldest_in_use, has_former_holder, ..Lease::default() }
    }

    /// The highest value that a quorum of the schema's replicas has reached; during a move, of both sets.
    fn reached_by_quorum(&self, value_of: impl Fn(NodeId) -> u64) -> u64 {
        let key = Register::Schema.key(self.cluster.metadata.group);
        let mut reached = None;
        for group in self.cluster.topology.voting_groups(self.cluster.epoch(), &[key]) {
            let mut values = Vec::from_iter(group.nodes.iter().map(&value_of));
            values.sort_unstable();
            let value = values[values.len() - group.slow_quorum()];
            reached = Some(reached.map_or(value, |other: u64| other.min(value)));
        }
        reached.unwrap_or_default()
    }
}
