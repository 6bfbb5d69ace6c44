//! The peers from which this node has merged a table, for a move or a refill.
//!
//! A comparison covers the ranges that both nodes replicate. It counts only if both had the same placement throughout,
//! so each page names its sender's epoch, and a change of this node's placement discards all progress.
//! A fenced peer may be behind, and is told the ranges instead.

use super::context::Context;
use cql_txn::Storage;
use protocol::message::EntryPosition;
use protocol::{Key, Micros, NodeId, NodeSet, Range, Shard, TableId, Token};
use quorum_protocol::message::Source;
use std::collections::BTreeMap;

/// The least time between two attempts to merge a table from one peer.
const RETRY_PAUSE: Micros = Micros::from_secs(1);

/// A connected peer counts as gone if a comparison fails, and none has brought a page for this long.
const GONE_AFTER: Micros = Micros::from_secs(20);

/// What this node knows about the other replicas of one table.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The peers that were merged in full, and had lost no rows.
    pub(super) complete: NodeSet,
    /// The peers that were refilling the table when they were last asked.
    pub(super) incomplete: NodeSet,
    /// Those of them that were merged in full nevertheless.
    pub(super) exhausted: NodeSet,
    retry_at: BTreeMap<NodeId, Micros>,
    /// The furthest that any attempt with a peer has come.
    reached: BTreeMap<NodeId, EntryPosition>,
    /// Where the next attempt with a peer starts. The entries before were merged while that peer was complete. Without
    /// it, a table that takes longer than the time between two failures would never end.
    resume_at: BTreeMap<NodeId, EntryPosition>,
    /// Why the last attempt with a peer failed.
    failures: BTreeMap<NodeId, &'static str>,
}

/// The progress of all tables.
#[derive(Debug, Default)]
pub(super) struct Merges {
    /// For quorum and for hardened tables: how often the progress was discarded.
    rounds: [u64; 2],
    tables: BTreeMap<TableId, Sources>,
    /// The pages merged since the start. A comparison that keeps failing and starting again does not add to them.
    pub(super) pages: u64,
    /// When the first comparison with a peer began that has brought no page since.
    unanswered: BTreeMap<NodeId, Micros>,
    /// See [`GONE_AFTER`].
    gone: NodeSet,
}

/// The terms of a comparison for a move or a refill.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fill {
    round: u64,
    /// Whether the comparison goes on with a peer that is refilling the table itself.
    pub(super) takes_incomplete: bool,
    /// Whether a page has come from such a peer.
    pub(super) is_partial: bool,
}

/// A quorum or hardened table.
pub(super) struct Target {
    pub(super) id: TableId,
    /// `keyspace.table`
    pub(super) name: String,
    group: u8,
}

/// A comparison that can start.
pub(super) struct Comparison {
    pub(super) peer: NodeId,
    pub(super) name: String,
    pub(super) from: EntryPosition,
    pub(super) fill: Fill,
}

/// The index of a table's kind in the pairs of values for quorum and for hardened tables.
pub(super) fn kind_of(table: TableId) -> usize {
    usize::from(Storage::is_hardened(table))
}

impl Merges {
    /// Discards the progress of all hardened tables, or of all quorum tables.
    pub(super) fn discard(&mut self, is_hardened: bool) {
        self.rounds[usize::from(is_hardened)] += 1;
        self.tables.retain(|table, _| Storage::is_hardened(*table) != is_hardened);
        self.unanswered.clear();
        self.gone = NodeSet::new();
    }

    pub(super) fn of(&self, table: TableId) -> Option<&Sources> {
        self.tables.get(&table)
    }

    /// Whether a comparison began under the current placement.
    pub(super) fn is_current(&self, table: TableId, fill: Fill) -> bool {
        fill.round == self.rounds[kind_of(table)]
    }

    pub(super) fn on_started(&mut self, table: TableId, peer: NodeId, now: Micros) {
        self.tables.entry(table).or_default().retry_at.insert(peer, now + RETRY_PAUSE);
        self.unanswered.entry(peer).or_insert(now);
    }

    /// Records what a page says about its sender.
    pub(super) fn on_page(&mut self, table: TableId, peer: NodeId, is_complete: bool) {
        self.unanswered.remove(&peer);
        self.gone.remove(peer);
        let sources = self.tables.entry(table).or_default();
        if is_complete {
            sources.incomplete.remove(peer);
        } else {
            sources.incomplete.insert(peer);
        }
    }

    /// Records that a comparison has merged the entries before `next`.
    pub(super) fn on_advanced(&mut self, peer: NodeId, next: &EntryPosition, fill: Fill) {
        let is_resumable = !fill.is_partial && self.is_current(next.key.table, fill);
        let Sources { reached, resume_at, .. } = self.tables.entry(next.key.table).or_default();
        if is_resumable {
            resume_at.insert(peer, next.clone());
        }
        if reached.get(&peer) < Some(next) {
            reached.insert(peer, next.clone());
            self.pages += 1;
        }
    }

    pub(super) fn on_failed(&mut self, table: TableId, peer: NodeId, why: &'static str, now: Micros) {
        if self.unanswered.get(&peer).is_some_and(|since| now >= *since + GONE_AFTER) {
            self.gone.insert(peer);
        }
        self.tables.entry(table).or_default().failures.insert(peer, why);
    }

    /// Whether the last comparison with `peer` has brought no page.
    pub(super) fn is_unanswered(&self, peer: NodeId) -> bool {
        self.unanswered.contains_key(&peer)
    }

    /// Gives the `peers` another chance, because they have connected again.
    pub(super) fn on_connected(&mut self, peers: &NodeSet) {
        self.unanswered.retain(|peer, _| !peers.contains(*peer));
        self.gone = self.gone.without(peers);
    }

    /// Records a comparison that has reached the end of the table.
    pub(super) fn on_merged(&mut self, table: TableId, peer: NodeId, fill: Fill) {
        if self.is_current(table, fill) {
            let sources = self.tables.entry(table).or_default();
            sources.resume_at.remove(&peer);
            let merged = if fill.is_partial { &mut sources.exhausted } else { &mut sources.complete };
            self.pages += u64::from(merged.insert(peer));
        }
    }
}

impl Context {
    /// The hardened tables, or the quorum tables.
    pub(super) fn targets(&self, is_hardened: bool) -> Vec<Target> {
        let schema = if is_hardened { self.policy.as_ref().map(|of| of.definitions()) } else { self.schema.as_ref() };
        let tables = schema.into_iter().flat_map(|schema| schema.tables());
        let targets = tables.filter(|(_, table)| table.storage() != Storage::Accord).map(|(keyspace, table)| Target {
            id: table.id,
            name: format!("{}.{}", keyspace.name, table.name),
            group: keyspace.group_of(table),
        });
        targets.collect()
    }

    pub(super) fn shards_of(&self, table: &Target) -> impl Iterator<Item = &Shard> {
        self.topology(table.id).shards_in(Range::whole(table.group)).map(|(_, shard)| shard)
    }

    /// What this node says about itself with a page of `table`.
    pub(super) fn as_source(&self, table: TableId) -> Source {
        let epoch = match &self.policy {
            Some(policy) if Storage::is_hardened(table) => policy.epoch(),
            _ => self.config.topology.reshaped().0,
        };
        Source { epoch, is_complete: !self.refills.lacks(table) }
    }

    /// Whether a comparison tells `peer` its ranges, and then takes pages of earlier epochs too.
    ///
    /// The cluster does not wait for a fenced node to store its epochs, nor for one that has returned but votes nowhere
    /// yet. Either may have the last copy of a write. The missing epochs would give it no further rows.
    pub(super) fn names_ranges(&self, table: TableId, peer: NodeId) -> bool {
        !Storage::is_hardened(table) && (self.config.topology.map().fenced.contains(peer) || self.votes_nowhere(peer))
    }

    /// Whether `peer` is dead, frozen or unable to read its tables. This only matters for a peer that has no vote.
    pub(super) fn is_gone(&self, peer: NodeId) -> bool {
        !self.is_live(peer) || self.merges.gone.contains(peer)
    }

    pub(super) fn votes_nowhere(&self, peer: NodeId) -> bool {
        !self.config.topology.shards().iter().any(|shard| shard.has_voter(peer))
    }

    /// The `peers` that can wait for a nearer one. A comparison with them then finds few rows to send.
    fn behind_nearer(&self, table: TableId, peers: &NodeSet) -> NodeSet {
        let sources = self.merges.of(table);
        let has_failed =
            |peer| sources.is_some_and(|of| of.incomplete.contains(peer) || of.failures.contains_key(&peer));
        let able: NodeSet = peers.iter().filter(|peer| self.live.contains(*peer) && !has_failed(*peer)).collect();
        // A near replica of a hardened table may lie, and never end its pages.
        if able.is_empty() || Storage::is_hardened(table) {
            return NodeSet::new();
        }
        self.distances.beyond(self.distances.to_nearest(&able, 1))
    }

    /// Adds the comparisons with those of `peers` that can start.
    pub(super) fn plan(&self, table: &Target, peers: &NodeSet, takes_incomplete: bool, work: &mut Vec<Comparison>) {
        let now = self.now.mono;
        let retry_at = |peer| self.merges.of(table.id)?.retry_at.get(&peer).copied();
        // In a move of hardened tables, a source must have stopped taking the writes that leave the new replica out.
        let since = if Storage::is_hardened(table.id) { self.handover.move_of(table.id) } else { 0 };
        for peer in peers.without(&self.behind_nearer(table.id, peers)).iter() {
            let is_ready = peer != self.config.id
                && self.live.contains(peer)
                && self.epochs.get(&peer).copied().unwrap_or(0) >= since
                && retry_at(peer).is_none_or(|at| at <= now);
            if is_ready && self.refills.may_merge(table.id, now) {
                let round = self.merges.rounds[kind_of(table.id)];
                let first = Key::with_token(table.group, Token(i64::MIN), table.id, &[]);
                let resumed = self.merges.of(table.id).and_then(|sources| sources.resume_at.get(&peer).cloned());
                work.push(Comparison {
                    peer,
                    name: table.name.clone(),
                    from: resumed.unwrap_or_else(|| EntryPosition::start_of(first)),
                    fill: Fill { round, takes_incomplete, is_partial: false },
                });
            }
        }
    }

    /// Names the `peers` whose rows of `table` this node lacks, each with what holds it up.
    pub(super) fn describe(&self, table: TableId, peers: &NodeSet) -> String {
        let sources = self.merges.of(table);
        let describe = |peer: NodeId| {
            let obstacle = if !self.is_live(peer) {
                Some("not connected")
            } else if peer == self.config.id || sources.is_some_and(|of| of.incomplete.contains(peer)) {
                Some("refilling")
            } else {
                sources.and_then(|of| of.failures.get(&peer).copied())
            };
            match obstacle {
                Some(obstacle) => format!("node {} ({obstacle})", peer.0),
                None => format!("node {}", peer.0),
            }
        };
        Vec::from_iter(peers.iter().map(describe)).join(", ")
    }
}
