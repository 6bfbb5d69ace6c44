//! Tracks which rows a replica has merged for a move. It merges by repair, so those of hardened tables are verified.
//!
//! **Quorum tables.** An acknowledged write may be on a single old replica, and a lower factor may leave none of those
//! that have it. So every replica of the new placement, also one that stays, merges from all old replicas that are not
//! fenced. It begins once every coordinator requires the new replicas too (see `quorums.rs`), so each acknowledged
//! write is either merged or on a quorum of the new replicas.
//!
//! **Hardened tables.** A move keeps the factor and replaces at most one replica. The new one merges from so many old
//! ones that a correct member of every quorum is among them. It then has every completed write, which is therefore on
//! as many replicas as before.
//!
//! An old replica that has lost its rows counts only after its refill, which never waits for a move. A returned node
//! that votes nowhere is merged as it is: it may be unable to finish its refill, which would only bring it the rows of
//! the other old replicas.

use super::batch_log;
use super::context::Context;
use super::interface::Effect;
use super::sources::{Comparison, Target, kind_of};
use cql_txn::Storage;
use protocol::{Epoch, Key, NodeId, NodeSet, Shard, TableId, Topology, invariant};
use quorum_protocol::hardened::{Mutant, Policy, faults_tolerated, quorum_size};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    /// For quorum and for hardened tables: the epoch in which the move in progress began, or zero.
    moves: [u64; 2],
    /// The tables of which this node has all rows for their move.
    complete: BTreeSet<TableId>,
}

impl Handover {
    /// The first epoch of the move of `table`, or zero.
    pub(super) fn move_of(&self, table: TableId) -> u64 {
        self.moves[kind_of(table)]
    }

    /// Returns whether the move has changed.
    fn set_move(&mut self, is_hardened: bool, since: u64) -> bool {
        let has_changed = std::mem::replace(&mut self.moves[usize::from(is_hardened)], since) != since;
        if has_changed {
            self.complete.retain(|table| Storage::is_hardened(*table) != is_hardened);
        }
        has_changed
    }
}

/// How many replicas of a hardened table include a correct member of every quorum.
pub(super) fn hardened_sources(replicas: usize) -> usize {
    let needed = replicas - quorum_size(replicas) + faults_tolerated(replicas) + 1;
    invariant!((1..=replicas).contains(&needed), "a replica needs some of the others, and no more than exist");
    needed
}

/// If `node` is the new replica of a hardened table's `shard`: the old ones, and how many of them it must merge.
fn replaced(shard: &Shard, node: NodeId) -> Option<(NodeSet, usize)> {
    let old = &shard.placements[0].current.nodes;
    (shard.nodes().contains(node) && !old.contains(node)).then(|| (old.clone(), hardened_sources(old.len())))
}

fn held(topology: &Topology, node: NodeId) -> Vec<protocol::Range> {
    topology.shards().iter().filter(|shard| shard.holders().contains(node)).map(|shard| shard.range).collect()
}

impl Context {
    pub(super) fn set_topology(&mut self, topology: Arc<Topology>, moving: Epoch) {
        if self.handover.set_move(false, moving.0) || topology.reshaped() != self.config.topology.reshaped() {
            self.merges.discard(false);
        }
        if topology.epoch() > Epoch(1) {
            let kept = std::iter::once(batch_log::RANGE).chain(held(&topology, self.config.id)).collect();
            self.out.push(Effect::Retain { is_hardened: false, kept });
        }
        self.config.topology = topology;
    }

    pub(super) fn set_policy(&mut self, policy: Arc<Policy>) {
        let is_reshaped = self.policy.as_ref().is_none_or(|old| old.topology() != policy.topology());
        if self.handover.set_move(true, policy.moving().map_or(0, |moving| moving.since)) || is_reshaped {
            self.merges.discard(true);
        }
        self.out.push(Effect::Retain { is_hardened: true, kept: held(policy.topology(), self.config.id) });
        self.policy = Some(policy);
        self.has_new_view = true;
    }

    /// Whether this node is a new replica of a hardened table's `key`, and may still lack rows.
    pub(super) fn is_receiving(&self, key: &Key) -> bool {
        let shard = || self.topology(key.table).shard_of(key.routing);
        self.handover.move_of(key.table) != 0
            && !self.handover.complete.contains(&key.table)
            && shard().is_some_and(|shard| replaced(shard, self.config.id).is_some())
    }

    /// The move for which this node has the rows of all hardened tables, or of all quorum tables.
    pub(super) fn received(&self, is_hardened: bool) -> Option<u64> {
        let schema = if is_hardened { self.policy.as_ref()?.definitions() } else { self.schema.as_ref()? };
        let mut tables = schema.tables().filter(|(_, table)| table.storage() != Storage::Accord);
        tables
            .all(|(_, table)| self.handover.complete.contains(&table.id))
            .then_some(self.handover.moves[usize::from(is_hardened)])
    }

    /// If this node must merge a quorum table's `shard`: the old replicas, and how many of them it must merge.
    fn predecessors(&self, shard: &Shard) -> Option<(NodeSet, usize)> {
        let own = self.config.id;
        let old = &shard.latest().current;
        let new = shard.latest().pending.as_ref().filter(|new| new.has_voter(own))?;
        if old.has_voter(own) && (old.nodes == new.nodes || self.crypto.has(Mutant::StayingReplicaSkipsMerge)) {
            return None;
        }
        // A fenced node keeps these tables, so one that has returned may have writes that no other has.
        let is_back = |node: &NodeId| !self.is_gone(*node) && !self.config.topology.map().fenced.contains(*node);
        let sources = old.voters().union(&old.fenced.iter().filter(is_back).collect());
        let needed = sources.len();
        Some((sources, needed))
    }

    /// The old replicas that this node has yet to merge, given those that it has.
    fn unmerged(&self, table: &Target, mut merged: NodeSet) -> NodeSet {
        let own = self.config.id;
        if !self.refills.lacks(table.id) {
            merged.insert(own);
        }
        let mut unmerged = NodeSet::new();
        for shard in self.shards_of(table) {
            let sources = if Storage::is_hardened(table.id) { replaced(shard, own) } else { self.predecessors(shard) };
            if let Some((old, needed)) = sources
                && old.count_in(&merged) < needed
            {
                unmerged = unmerged.union(&old.without(&merged));
            }
        }
        unmerged
    }

    /// Notes which tables are complete, and adds the comparisons that the others need. Returns what those wait for.
    pub(super) fn review_move(&mut self, is_hardened: bool, work: &mut Vec<Comparison>) -> Option<String> {
        if self.handover.moves[usize::from(is_hardened)] == 0 {
            return None;
        }
        let mut wait = None;
        for table in self.targets(is_hardened) {
            if self.handover.complete.contains(&table.id) {
                continue;
            }
            // Until the earlier placement is retired, some coordinator may leave the new replicas out.
            let is_early = self.shards_of(&table).any(|shard| shard.is_moving() && shard.placements.len() > 1);
            let sources = self.merges.of(table.id).filter(|_| !is_early);
            let returned = |peers: &NodeSet| -> NodeSet {
                peers.iter().filter(|peer| !is_hardened && self.votes_nowhere(*peer)).collect()
            };
            let merged = sources.map(|of| of.complete.union(&returned(&of.exhausted)));
            let unmerged = self.unmerged(&table, merged.unwrap_or_default());
            if unmerged.is_empty() {
                self.handover.complete.insert(table.id);
            } else if !is_early {
                // A refill comes first, and its comparisons count for the move too.
                if !self.refills.lacks(table.id) {
                    let returned = returned(&unmerged);
                    self.plan(&table, &unmerged.without(&returned), false, work);
                    self.plan(&table, &returned, true, work);
                }
                wait.get_or_insert_with(|| {
                    format!("the node has yet to merge {} from {}", table.name, self.describe(table.id, &unmerged))
                });
            }
        }
        wait
    }
}
