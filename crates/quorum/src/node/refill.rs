//! Refills a replica that has lost its rows. Meanwhile it accepts writes and serves no read.
//!
//! 1. The node learns which tables it may have lost. Those are in the first schema that a quorum confirms, or in the
//!    first policy that all but f members know nothing newer than. A later table has had no write before this start, so
//!    a node of a new cluster has nothing to refill.
//! 2. It waits for two timeouts on its monotonic clock. A coordinator may hold an acknowledgement from before the loss
//!    for a write that has yet to reach the other replicas, but it counts none after its deadline. The second timeout
//!    covers the write-back of a read.
//! 3. In each replica set of its shards, it merges from a majority of the replicas, not counting itself and others that
//!    are refilling. That majority has every write which a read from this node and further replicas could have to see.
//!    The same goes for the replicas in its own data centre, because of the local consistency levels.
//!    For a hardened table it merges from so many that a correct member of every quorum is among them.
//! 4. If there are too few such replicas, it merges from all others, which is all that is left. It takes the rows of a
//!    refilling peer only after it has heard from every peer, so that rows cannot pass it on their way between two.
//!
//! A node that is down is waited for, until the operator removes or revokes it.

use super::context::Context;
use super::handover::hardened_sources;
use super::interface::Effect;
use super::sources::{Comparison, Sources, Target, kind_of};
use cql_txn::Storage;
use protocol::{Micros, NodeId, NodeSet, Shard, TableId};
use quorum_protocol::hardened::{Mutant, faults_tolerated};
use std::collections::BTreeSet;

/// The most tables that [`Effect::Refilled`] names.
const DOUBTFUL_MAX: usize = 100;

#[derive(Clone, Debug)]
enum Refill {
    Complete,
    /// The node does not know yet which tables it has lost.
    Unconfirmed,
    Running {
        tables: BTreeSet<TableId>,
        starts_at: Micros,
        /// The names of the tables that were refilled from too few complete replicas.
        doubtful: Vec<String>,
    },
}

/// For quorum and for hardened tables.
#[derive(Clone, Debug)]
pub(super) struct Refills([Refill; 2]);

/// What the refill of one table still needs.
#[derive(Default)]
struct Need {
    peers: NodeSet,
    /// Whether all replicas of some shard were merged, but too few of them were complete.
    is_doubtful: bool,
}

impl Refills {
    pub(super) fn new(is_incomplete: [bool; 2]) -> Self {
        Self(is_incomplete.map(|is_incomplete| if is_incomplete { Refill::Unconfirmed } else { Refill::Complete }))
    }

    /// Whether this node may lack writes to `table` that it has acknowledged.
    pub(super) fn lacks(&self, table: TableId) -> bool {
        match &self.0[kind_of(table)] {
            Refill::Complete => false,
            Refill::Unconfirmed => true,
            Refill::Running { tables, .. } => tables.contains(&table),
        }
    }

    /// Whether a comparison that starts `now` sees every write that this node has acknowledged and lost.
    pub(super) fn may_merge(&self, table: TableId, now: Micros) -> bool {
        match &self.0[kind_of(table)] {
            Refill::Complete => true,
            Refill::Unconfirmed => false,
            Refill::Running { tables, starts_at, .. } => now >= *starts_at || !tables.contains(&table),
        }
    }

    pub(super) fn is_unconfirmed(&self, is_hardened: bool) -> bool {
        matches!(self.0[usize::from(is_hardened)], Refill::Unconfirmed)
    }
}

impl Context {
    /// Whether this replica must refuse to read `table`.
    pub(super) fn refuses_reads(&self, table: TableId) -> bool {
        self.refills.lacks(table) && !self.crypto.has(Mutant::RefillingReplicaReads)
    }

    /// Takes the tables of the current policy or schema for those that were lost.
    pub(super) fn confirm_tables(&mut self, is_hardened: bool) {
        if self.refills.is_unconfirmed(is_hardened) {
            self.refills.0[usize::from(is_hardened)] = Refill::Running {
                tables: self.targets(is_hardened).iter().map(|table| table.id).collect(),
                starts_at: self.now.mono + self.config.timeout + self.config.timeout,
                doubtful: Vec::new(),
            };
        }
    }

    /// Confirms the policy, or that there is none, once enough nodes agree. Until then, returns what it waits for.
    fn confirm_policy(&mut self) -> Option<String> {
        let own = self.config.id;
        let epoch = self.policy.as_ref().map_or(0, |policy| policy.epoch());
        let nodes: NodeSet = match &self.policy {
            Some(policy) => policy.members().keys().copied().filter(|node| !policy.is_revoked(*node)).collect(),
            None => self.config.topology.nodes().iter().map(|(node, _)| *node).chain([own]).collect(),
        };
        let agrees = |node: &NodeId| *node == own || self.epochs.get(node).is_some_and(|theirs| *theirs <= epoch);
        let agreeing: NodeSet = nodes.iter().filter(agrees).collect();
        // The administrator's change succeeds only on as many nodes, so a correct one of these would have it.
        if agreeing.len() >= nodes.len() - faults_tolerated(nodes.len()) {
            self.confirm_tables(true);
            return None;
        }
        // A cluster without hardened tables needs only a majority.
        if self.policy.is_none() && 2 * agreeing.len() > nodes.len() {
            return None;
        }
        let missing = Vec::from_iter(nodes.without(&agreeing).iter().map(|node| node.0));
        Some(format!("the node has no rows of hardened tables, and waits for the policy of nodes {missing:?}"))
    }

    /// Whether the refill of `shard` skips `node`, because the operator has revoked it or is removing it.
    fn is_abandoned(&self, table: TableId, shard: &Shard, node: NodeId) -> bool {
        match &self.policy {
            Some(policy) if Storage::is_hardened(table) => policy.is_revoked(node),
            // A shard that could not fence the node still counts on its copy, which may be the last.
            _ => self.abandoned.contains(node) && self.is_gone(node) && !shard.latest().current.has_voter(node),
        }
    }

    fn need(&self, table: &Target, sources: &Sources) -> Need {
        let own = self.config.id;
        let mut need = Need::default();
        if self.crypto.has(Mutant::RefillSkipped) {
            return need;
        }
        for shard in self.shards_of(table) {
            let holders = shard.holders();
            if !holders.contains(own) {
                continue;
            }
            let sets = shard.placements.iter().map(|placement| &placement.current.nodes);
            let counts_locally = !Storage::is_hardened(table.id) && !self.crypto.has(Mutant::RefillIgnoresDataCentre);
            let local = |nodes| self.local_replicas(shard.range.group, nodes).filter(|_| counts_locally);
            let local_sets: Vec<NodeSet> = sets.clone().filter_map(local).filter(|nodes| nodes.len() > 1).collect();
            for nodes in sets.chain(&local_sets) {
                let count = nodes.len();
                // `enough` serves every consistency level, and `safe` meets every quorum.
                let (enough, safe) = match Storage::is_hardened(table.id) {
                    true => (hardened_sources(count), hardened_sources(count)),
                    false => (count / 2 + 1, count - count / 2),
                };
                let others: NodeSet = nodes.iter().filter(|node| *node != own && holders.contains(*node)).collect();
                let complete = others.count_in(&sources.complete);
                if complete < enough {
                    let unmerged = others.without(&sources.complete).without(&sources.exhausted);
                    let left: NodeSet =
                        unmerged.iter().filter(|node| !self.is_abandoned(table.id, shard, *node)).collect();
                    need.is_doubtful |= left.is_empty() && complete < safe;
                    need.peers = need.peers.union(&left);
                }
            }
        }
        need
    }

    /// Notes which tables are refilled, and adds the comparisons that the others need. Returns what those wait for.
    pub(super) fn review_refill(&mut self, is_hardened: bool, work: &mut Vec<Comparison>) -> Option<String> {
        let kind = usize::from(is_hardened);
        let mut wait = None;
        if is_hardened && self.config.keys.is_some() && self.refills.is_unconfirmed(true) {
            wait = self.confirm_policy();
        } else if !is_hardened && self.schema.is_some() && self.refills.is_unconfirmed(false) {
            wait = Some("the node has no rows of quorum tables, and waits for a quorum to confirm the schema".into());
        }
        if !matches!(self.refills.0[kind], Refill::Running { .. }) {
            return wait;
        }
        let none = Sources::default();
        let mut remaining = BTreeSet::new();
        let mut newly_doubtful = Vec::new();
        for table in self.targets(is_hardened).into_iter().filter(|table| self.refills.lacks(table.id)) {
            let sources = self.merges.of(table.id).unwrap_or(&none);
            let need = self.need(&table, sources);
            let is_placed = self.shards_of(&table).next().is_some();
            if need.peers.is_empty() && is_placed {
                newly_doubtful.extend(need.is_doubtful.then_some(table.name));
                continue;
            }
            remaining.insert(table.id);
            self.plan(&table, &need.peers, need.peers.without(&sources.incomplete).is_empty(), work);
            wait.get_or_insert_with(|| self.describe_refill(&table, &need.peers));
        }
        if let Refill::Running { tables, doubtful, .. } = &mut self.refills.0[kind] {
            *tables = remaining;
            doubtful.extend(newly_doubtful);
            doubtful.truncate(DOUBTFUL_MAX);
            if tables.is_empty() {
                self.out.push(Effect::Refilled { is_hardened, doubtful: std::mem::take(doubtful) });
                self.refills.0[kind] = Refill::Complete;
            }
        }
        wait
    }

    fn describe_refill(&self, table: &Target, peers: &NodeSet) -> String {
        let start = format!("the node is refilling {} and serves no reads of it; it waits for", table.name);
        if peers.is_empty() {
            return format!("{start} the table's placement");
        }
        let advice = match Storage::is_hardened(table.id) {
            _ if peers.iter().all(|peer| self.is_live(peer)) => "",
            true => "; start the nodes that are down, or give them up with `accordd hardened revoke-node`",
            false => "; start the nodes that are down, or if they are lost, use `accordd rebuild` or `node remove`",
        };
        format!("{start} the rows of {}{advice}", self.describe(table.id, peers))
    }
}
