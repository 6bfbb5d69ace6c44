//! Keeps the tombstones of quorum tables beyond `gc_grace_seconds` for as long as a member may lack them.
//!
//! A member is *caught up* to a time if it holds no value that a deletion from before that time covers. The *floor* is a
//! time to which all members are caught up. A tombstone ends `gc_grace_seconds` after it was made, and a replica purges it
//! only once the floor, too, has passed the time at which it was made. It has then reached every replica, so no repair
//! can bring its rows back, however long a node was away. No node discards a row, so no write is lost.
//!
//! 1. A repair of all tables with all peers catches a node up to the time at which it began. The peers still had the
//!    tombstones since the node's earlier time, because the floor was not above that.
//! 2. If no link has broken since that repair began, the node has been sent every later write. It is then *current*:
//!    caught up to the time at which it has last heard from each member, less a coordinator's timeout for writes in flight.
//!    A write that it has refused meanwhile is left to hints and scheduled repairs.
//! 3. A node that knows no quorum table has no rows, and is caught up to the present.
//! 4. Each node announces its own time and its floor. A floor is a fact about all members, so the highest one counts.
//!    Nothing is stored: if all nodes start again, the floor is zero until each has repaired itself.
//!
//! A node that is not current repairs itself once half of the shortest grace has passed, so a short outage delays no purge.
//! Hardened tables never purge a deletion, and a table whose grace is zero asks for none to be kept.

use super::context::Context;
use super::repair::{FIRST_DELAY, Repair};
use super::{Node, batch_log};
use cql_txn::Storage;
use protocol::{ClusterVersion, Hlc, Micros, NodeId, Now, TableId};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::message::Message;
use std::collections::BTreeMap;

/// A link counts as broken after this long without an announcement, by either clock. One of the nodes may have been paused.
const SILENCE_MAX: Micros = Micros::from_secs(10);

/// The pause between the end of any repair and one that catches the node up.
const REPAIR_PAUSE: Micros = Micros::from_secs(2);

/// A tombstone records when it was made only in whole seconds.
const ROUNDING: Micros = Micros::from_secs(1);

/// What decides how far each slice may purge.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Floor {
    time: Micros,
    /// The shortest `gc_grace_seconds` above zero of the quorum tables.
    shortest_grace: Option<Micros>,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    caught_up: Micros,
    heard_at: Now,
}

/// A repair of all tables in which no comparison has failed so far.
#[derive(Clone, Copy, Debug)]
struct Round {
    began: Micros,
    has_broken_link: bool,
}

/// The state of the first slice.
#[derive(Debug, Default)]
pub(super) struct Purging {
    caught_up: Micros,
    is_current: bool,
    peers: BTreeMap<NodeId, Peer>,
    round: Option<Round>,
    /// The monotonic times of the first review, and before which the node begins no repair of its own accord.
    started_at: Option<Micros>,
    repair_after: Micros,
    /// See [`super::Input::SchemaConfirmed`].
    pub(super) is_schema_confirmed: bool,
}

impl Peer {
    fn is_silent(&self, now: Now) -> bool {
        now.mono > self.heard_at.mono + SILENCE_MAX || now.wall > self.heard_at.wall + SILENCE_MAX
    }
}

impl Purging {
    pub(super) fn on_link_broken(&mut self) {
        self.is_current = false;
        if let Some(round) = &mut self.round {
            round.has_broken_link = true;
        }
    }

    pub(super) fn on_full_repair_begun(&mut self, now: Now) {
        self.round = Some(Round { began: now.wall, has_broken_link: false });
    }

    pub(super) fn on_comparison_failed(&mut self) {
        self.round = None;
    }
}

impl Context {
    pub(super) fn on_caught_up(&mut self, from: NodeId, caught_up: Micros, floor: Micros) {
        let now = self.now;
        let earlier = self.purging.peers.get(&from).copied();
        if earlier.is_some_and(|peer| peer.is_silent(now)) {
            self.purging.on_link_broken();
        }
        // A peer that has started again does not remember how far it had come.
        let caught_up = caught_up.max(earlier.map_or(Micros(0), |peer| peer.caught_up)).min(now.wall);
        self.purging.peers.insert(from, Peer { caught_up, heard_at: now });
        self.floor.time = self.floor.time.max(floor.min(now.wall));
    }

    /// Advances this node's time and the floor, announces them, and starts a repair if that is due. Call it every second.
    pub(super) fn review_purging(&mut self, repair: &mut Repair) {
        let now = self.now;
        let graces = self.tables.values().filter(|table| table.is_quorum).map(|table| table.gc_grace);
        self.floor.shortest_grace = graces.clone().filter(|grace| grace.0 > 0).min();
        let has_tables = graces.count() > 0;
        let mut others = self.members();
        others.remove(self.config.id);
        let started_at = *self.purging.started_at.get_or_insert(now.mono);
        if !has_tables && self.purging.is_schema_confirmed {
            self.purging.caught_up = now.wall;
            self.purging.is_current = others.iter().all(|node| self.live.contains(node));
            // No node announces anything yet. The silence of each counts from the first table on.
            let unknown = Peer { caught_up: Micros(0), heard_at: now };
            self.purging.peers = others.iter().map(|node| (node, unknown)).collect();
        }
        if !has_tables || self.version < Some(ClusterVersion::V7) {
            return;
        }
        let is_repairing = repair.progress().remaining > 0;
        let peers = Vec::from_iter(others.iter().map(|node| self.purging.peers.get(&node).copied()));
        let hears_all = others.iter().all(|node| self.live.contains(node))
            && peers.iter().all(|peer| peer.is_some_and(|peer| !peer.is_silent(now)));
        let margin = self.config.timeout + ROUNDING;
        let purging = &mut self.purging;
        if !hears_all {
            purging.on_link_broken();
        }
        let mut reached = Micros(0);
        if let Some(round) = purging.round.take_if(|_| !is_repairing) {
            reached = round.began;
            purging.is_current = !round.has_broken_link;
        }
        if purging.is_current || self.crypto.has(Mutant::ReturnedReplicaSkipsRepair) {
            reached = peers.iter().flatten().map(|peer| peer.heard_at.wall).fold(now.wall, Micros::min);
        }
        let reached = Micros(reached.0.saturating_sub(margin.0));
        // The clocks may have been set back.
        for peer in purging.peers.values_mut() {
            peer.caught_up = peer.caught_up.min(now.wall);
        }
        purging.caught_up = purging.caught_up.max(reached).max(self.floor.time).min(now.wall);
        let of_peers = peers.iter().map(|peer| peer.map_or(Micros(0), |peer| peer.caught_up));
        self.floor.time = self.floor.time.max(of_peers.fold(purging.caught_up, Micros::min)).min(now.wall);

        let is_due = self.floor.shortest_grace.is_some_and(|grace| {
            let half = Micros(grace.0 / 2);
            match purging.caught_up {
                // The node may have been away for only a moment, like all others.
                Micros(0) => now.mono >= started_at + half.min(FIRST_DELAY),
                caught_up => now.wall >= caught_up + half,
            }
        });
        if is_repairing {
            purging.repair_after = now.mono + REPAIR_PAUSE;
        }
        let must_repair = is_due && hears_all && !purging.is_current && now.mono >= purging.repair_after;
        let announcement = Message::CaughtUp { own: purging.caught_up.0, floor: self.floor.time.0 };
        self.send(self.live.clone(), announcement);
        if must_repair {
            repair.begin_all(self);
        }
    }

    /// The latest end of a tombstone with this `grace` that every replica has got.
    fn purge_limit(&self, grace: Option<Micros>) -> Micros {
        // Earlier releases announce nothing. A node that has just started knows neither the version nor its tables.
        if self.version.is_some_and(|version| version < ClusterVersion::V7)
            || self.crypto.has(Mutant::PurgeIgnoresAbsence)
        {
            return Micros(u64::MAX);
        }
        grace.map_or(Micros(u64::MAX), |grace| self.floor.time + grace)
    }
}

impl Node {
    /// The horizon of an [`super::Effect::Read`] or [`super::Effect::Scan`] of `table` at the time `wall`. The answer leaves
    /// out the tombstones that have ended by then.
    pub fn horizon(&self, table: TableId, wall: Micros) -> Hlc {
        if Storage::is_hardened(table) || table == batch_log::TABLE {
            return Hlc(wall.0);
        }
        let grace = match self.context.tables.get(&table) {
            Some(table) => Some(table.gc_grace).filter(|grace| grace.0 > 0),
            None => Some(Micros(0)),
        };
        Hlc(wall.min(self.context.purge_limit(grace)).0)
    }

    /// Whether the store of quorum tables may write final purge records, which earlier releases would not retract.
    pub fn marks_final(&self) -> bool {
        self.context.version >= Some(ClusterVersion::V7)
    }

    /// The highest horizon at which the store of quorum tables may purge.
    pub fn purge_limit(&self) -> Hlc {
        let Context { floor, purging, .. } = &self.context;
        let grace = if purging.started_at.is_some() { floor.shortest_grace } else { Some(Micros(0)) };
        Hlc(self.context.purge_limit(grace).0)
    }
}
