//! Finds the shards in which a bypassed node can be fenced, because the other replicas have all its transactions.
//!
//! A replica that has adopted the bypass supports no new id of an earlier placement. Every quorum has a replica that is
//! not bypassed, so that one counts each such transaction that can commit. If none of them has an unfinished one and their
//! checksums match, all have applied them. Each reply holds by itself, so they need not be of the same moment.
//!
//! This is a sync point's comparison without its garbage collection, after which the bypassed node could not take part
//! in a rebuild. Replicas that differ converge by catching up. The end of a rejoin (`parity.rs`) and a change of an
//! electorate use it too.

use super::interface::{Effect, Input, Outbox};
use crate::Cluster;
use crate::steps::bypass::can_bypass;
use crate::steps::electorate::can_seal;
use protocol::message::{Except, Forget, Message, Reply, ReplyVerb, Request, Settle, Settled, Verb};
use protocol::{Cardinality, Domain, Epoch, Hlc, Micros, NodeClock, NodeId, NodeSet, Now, Range, ReplicaSet, Scope};
use protocol::{Key, Shard, TxnId, TxnKind, TxnShape};
use std::collections::{BTreeMap, BTreeSet};

/// A time above every id.
const END: Hlc = Hlc(u64::MAX / 4);

/// No other `Settle` has an id of this kind.
pub(super) const REQUEST_KIND: TxnKind = TxnKind::Read;

/// The shards that match wait this many rounds for the others, which saves epochs.
const ROUNDS_MAX: u32 = 4;

/// A key that has an unfinished transaction of an earlier electorate after this many rounds is stuck.
const STUCK_ROUNDS: u32 = 2;

impl Input {
    /// Whether `reply` answers the agent's comparison of transactions or of rows, and no request of the coordinator.
    pub fn is_comparison(reply: &Reply) -> bool {
        match reply.verb {
            ReplyVerb::Settled(_) => reply.txn_id.kind() == REQUEST_KIND,
            ReplyVerb::EntriesHashed(_) | ReplyVerb::EntriesCompared(_) => true,
            _ => false,
        }
    }
}

/// The transactions that are compared.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    /// Those of the placements before a bypass, at the replicas that are not bypassed.
    Bypass,
    /// Those of the earlier placements of the shards that have kept one of these fenced nodes, at the other replicas.
    /// A match only shows that another bypass is worth trying.
    Kept(&'a NodeSet),
    /// Those of the earlier placements of the shards whose electorate is changing, at the replicas that are not `away`.
    Electing { away: &'a NodeSet, spares_stuck: bool },
    /// Those with ids below `bound`, at all replicas of the shards that `node` receives.
    Received { node: NodeId, bound: Hlc },
    /// Those with ids below `bound`, at all replicas of each shard that waits for no fenced node.
    Overdue { bound: Hlc, only_stalled: bool },
}

/// Shards with the same replicas, and the latest counts of those that are not bypassed.
struct ComparedSet {
    replicas: ReplicaSet,
    others: NodeSet,
    /// The first generation that is left out.
    since: Epoch,
    /// The keys that are left out, sorted.
    stuck: Vec<Key>,
    counts: BTreeMap<NodeId, Settled>,
}

impl ComparedSet {
    /// Leaves out the keys at which a replica has reported an unfinished transaction. Returns whether there are new ones.
    fn spare_open_keys(&mut self) -> bool {
        let open: BTreeSet<&Key> = self.counts.values().flat_map(|counts| &counts.open).chain(&self.stuck).collect();
        let count = open.len();
        let mut stuck = Vec::from_iter(open.into_iter().cloned());
        Except::limit(&mut stuck);
        if count == self.stuck.len() || stuck.len() < count {
            return false;
        }
        self.stuck = stuck;
        self.counts.clear();
        true
    }

    fn matches(&self, period: Micros) -> bool {
        if self.counts.len() < self.others.len() {
            return false;
        }
        // Any replica's watermark was agreed by all.
        let first = self.counts.values().map(|counts| counts.gc_before.0 / period.0).max().unwrap_or_default();
        let periods = self.counts.values().flat_map(|counts| &counts.periods);
        periods.filter(|of| of.number >= first && of.generation < self.since).all(|of| {
            let mut voters = self.counts.iter().filter(|(node, _)| self.replicas.has_voter(of.generation, **node));
            of.open == 0 && (of.applied == 0 || voters.all(|(_, counts)| counts.at(of.key()) == *of))
        })
    }

    /// The watermarks of the shards that are ahead of the set. Replicas that have missed one count more transactions.
    fn ahead(&self) -> BTreeMap<Hlc, BTreeSet<Range>> {
        let mut ahead: BTreeMap<Hlc, BTreeSet<Range>> = BTreeMap::new();
        for (range, bound) in self.counts.values().flat_map(|counts| &counts.ahead) {
            ahead.entry(*bound).or_default().insert(*range);
        }
        ahead
    }
}

/// The comparison of one topology's shards.
#[derive(Default)]
pub(super) struct Comparison {
    /// The sets that do not match yet, by the id of their requests.
    sets: BTreeMap<TxnId, ComparedSet>,
    matching: BTreeSet<Range>,
    /// The keys without which those shards match.
    pub(super) stuck: BTreeMap<Range, Vec<Key>>,
    rounds: u32,
    next_round: Micros,
}

impl Comparison {
    /// Asks the replicas of the sets that do not match yet, at most once in each `interval`.
    pub(super) fn ask(
        &mut self,
        turn: (Now, &NodeClock),
        (cluster, subject): (&Cluster, Subject<'_>),
        interval: Micros,
        out: &mut Outbox,
    ) {
        let (now, _) = turn;
        if now.mono < self.next_round {
            return;
        }
        if self.rounds == 0 {
            let Some(sets) = compared_sets(turn, cluster, subject) else { return };
            self.sets = sets;
        }
        let spares_stuck = matches!(subject, Subject::Electing { spares_stuck: true, .. });
        if spares_stuck && self.rounds >= STUCK_ROUNDS {
            self.spare_open_keys(turn, cluster);
        }
        self.rounds = self.rounds.saturating_add(1);
        self.next_round = now.mono + interval;
        let bound = match subject {
            Subject::Bypass | Subject::Kept(_) | Subject::Electing { .. } => END,
            Subject::Received { bound, .. } | Subject::Overdue { bound, .. } => bound,
        };
        for (id, set) in &self.sets {
            let mut send = |txn_id, verb| {
                let request = Request { txn_id, scope: Scope::nowhere(), verb };
                out.push(Effect::Request(set.others.clone(), Message::Request(request)));
            };
            for (bound, ranges) in set.ahead() {
                if let Some(id) = request_id(turn, cluster, TxnKind::ExclusiveSyncPoint) {
                    send(id, Verb::Forget(Forget { ranges: Vec::from_iter(ranges), bound }));
                }
            }
            let except =
                spares_stuck.then(|| Box::new(Except { keys: set.stuck.clone(), before: set.since, wants_ids: false }));
            send(*id, Verb::Settle(Settle { ranges: set.replicas.ranges.clone(), bound, except }));
        }
    }

    fn spare_open_keys(&mut self, turn: (Now, &NodeClock), cluster: &Cluster) {
        for (mut id, mut set) in std::mem::take(&mut self.sets) {
            // A late reply about other keys must not count, so the requests get a new id.
            if let Some(new) = request_id(turn, cluster, REQUEST_KIND)
                && set.spare_open_keys()
            {
                id = new;
            }
            self.sets.insert(id, set);
        }
    }

    /// `period` is the length of the periods of sync points.
    pub(super) fn on_reply(&mut self, from: NodeId, reply: &Reply, period: Micros) {
        let ReplyVerb::Settled(counts) = &reply.verb else { return };
        let Some(set) = self.sets.get_mut(&reply.txn_id).filter(|set| set.others.contains(from)) else { return };
        set.counts.insert(from, counts.clone());
        if set.matches(period) {
            self.matching.extend(&set.replicas.ranges);
            self.stuck.extend(set.replicas.ranges.iter().map(|range| (*range, set.stuck.clone())));
            self.sets.remove(&reply.txn_id);
        }
    }

    /// Whether some shards were compared, and all of them match.
    pub(super) fn is_complete(&self) -> bool {
        self.sets.is_empty() && !self.matching.is_empty()
    }

    /// The shards in which some replica has last reported an unfinished transaction.
    pub(super) fn unfinished(&self) -> BTreeSet<Range> {
        let has_open = |counts: &Settled| counts.periods.iter().any(|period| period.open > 0);
        let sets = self.sets.values().filter(|set| set.counts.values().any(has_open));
        sets.flat_map(|set| set.replicas.ranges.iter().copied()).collect()
    }

    /// How often the replicas have been asked.
    pub(super) fn rounds(&self) -> u32 {
        self.rounds
    }

    /// The shards whose replicas match, once it is not worth waiting for more.
    pub(super) fn matching(&self) -> Option<&BTreeSet<Range>> {
        (self.sets.is_empty() || self.rounds > ROUNDS_MAX).then_some(&self.matching)
    }
}

/// `None` while the clock waits for a reservation.
pub(super) fn request_id((now, clock): (Now, &NodeClock), cluster: &Cluster, kind: TxnKind) -> Option<TxnId> {
    let shape = TxnShape { domain: Domain::Range, kind, cardinality: Cardinality::Any, ..TxnShape::default() };
    Some(clock.txn_id(now, shape)?.in_epoch(cluster.epoch()))
}

fn compared_sets(
    turn: (Now, &NodeClock),
    cluster: &Cluster,
    subject: Subject<'_>,
) -> Option<BTreeMap<TxnId, ComparedSet>> {
    let mut sets = Vec::new();
    for replicas in cluster.topology.replica_sets() {
        let shards = replicas.ranges.iter().flat_map(|range| cluster.topology.shards_in(*range));
        let mut shards = shards.map(|(_, shard)| shard);
        match subject {
            Subject::Bypass => {
                sets.extend(shards.filter_map(|shard| shard_without(replicas, shard, &shard.latest().bypassed())));
            }
            Subject::Kept(away) => {
                let available = shards.filter(|shard| can_bypass(shard, away));
                sets.extend(available.filter_map(|shard| shard_without(replicas, shard, away)));
            }
            Subject::Electing { away, .. } => {
                let electing = shards.filter(|shard| can_seal(shard, away));
                sets.extend(electing.map(|shard| earlier_placements(replicas, shard, away)));
            }
            Subject::Overdue { only_stalled, .. } => {
                let asked = shards
                    .filter(|shard| (shard.is_stalled || !only_stalled) && !cluster.topology.has_fenced_voter(shard));
                sets.extend(asked.map(|shard| whole_shard(replicas, shard)));
            }
            Subject::Received { node, .. } => {
                if replicas.nodes.contains(node) && shards.any(|shard| !shard.has_reader(node)) {
                    sets.push(whole_set(replicas.clone()));
                }
            }
        }
    }
    sets.into_iter().map(|set| Some((request_id(turn, cluster, REQUEST_KIND)?, set))).collect()
}

/// One shard of `set`, unless no node is `absent`. It is compared alone, so that its unfinished transactions delay no other.
fn shard_without(set: &ReplicaSet, shard: &Shard, absent: &NodeSet) -> Option<ComparedSet> {
    (!absent.is_empty()).then(|| earlier_placements(set, shard, absent))
}

/// The transactions of the earlier placements of one shard of `set`, at the replicas that are not `absent`.
fn earlier_placements(set: &ReplicaSet, shard: &Shard, absent: &NodeSet) -> ComparedSet {
    let since = shard.generation(shard.latest().since);
    ComparedSet { others: set.nodes.without(absent), since, ..whole_shard(set, shard) }
}

/// All transactions and replicas of one shard of `set`.
fn whole_shard(set: &ReplicaSet, shard: &Shard) -> ComparedSet {
    whole_set(ReplicaSet { nodes: set.nodes.clone(), generations: set.generations.clone(), ranges: vec![shard.range] })
}

fn whole_set(replicas: ReplicaSet) -> ComparedSet {
    let others = replicas.nodes.clone();
    ComparedSet { replicas, others, since: Epoch(u64::MAX), stuck: Vec::new(), counts: BTreeMap::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::Period;

    /// Whether nodes 1 and 2 match. Each has a watermark and its periods, and the bypass began in epoch 5.
    fn matches(replies: &[(u64, &[Period])]) -> bool {
        let nodes: NodeSet = (1..=3).map(NodeId).collect();
        let generations = vec![(Epoch(0), nodes.clone()), (Epoch(5), nodes.clone())];
        let counts = replies.iter().map(|(gc_before, periods)| Settled {
            gc_before: Hlc(*gc_before),
            periods: periods.to_vec(),
            ..Settled::default()
        });
        let set = ComparedSet {
            replicas: ReplicaSet { nodes, generations, ranges: Vec::new() },
            others: (1..=2).map(NodeId).collect(),
            since: Epoch(5),
            stuck: Vec::new(),
            counts: (1..).map(NodeId).zip(counts).collect(),
        };
        set.matches(Micros(10))
    }

    #[test]
    fn replicas_match_once_all_have_applied_the_same_transactions_of_earlier_placements() {
        let applied = Period { number: 7, applied: 1, sum: 42, ..Period::default() };
        assert!(matches(&[(0, &[applied]), (0, &[applied])]));
        assert!(!matches(&[(0, &[applied])]));
        assert!(!matches(&[(0, &[applied]), (70, &[])]));
        assert!(!matches(&[(0, &[applied]), (0, &[Period { sum: 43, ..applied }])]));
        let open = Period { open: 1, ..applied };
        assert!(!matches(&[(0, &[open]), (0, &[open])]));
        assert!(matches(&[(0, &[open]), (80, &[])]), "it is below an agreed watermark");
        assert!(matches(&[(0, &[Period { generation: Epoch(5), ..open }]), (0, &[])]), "it bypasses node 3");
    }
}
