//! A shard and the replicas that it has had in the epochs whose transactions may be unfinished.

use crate::id::NodeId;
use crate::key::{Key, Range, TableId, Token};
use crate::node_set::NodeSet;
use crate::timestamp::{Epoch, Hlc};
use crate::txn::FastPathKind;
use crate::{paranoid, quorum};
use serde::{Deserialize, Serialize, Serializer};
use smallvec::SmallVec;

/// Nodes that form quorums together.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Replicas {
    /// All of them. Their number determines the quorum sizes.
    pub nodes: NodeSet,
    /// Those whose votes count on the fast path; at least a slow quorum.
    pub electorate: NodeSet,
    /// Those that count as failed for ever, because the others collect garbage without them; at most a minority.
    pub fenced: NodeSet,
    /// Those that were down when the electorate was chosen without them. They still count for slow quorums.
    /// It is not encoded if empty.
    #[serde(default)]
    pub absent: NodeSet,
    /// Whether no replica casts a fast-path vote, so that any majority resolves a time.
    /// It needs cluster version 7, and is not encoded if false.
    #[serde(default)]
    pub is_slow: bool,
}

impl Serialize for Replicas {
    /// The fields are encoded by their position, so only the defaults at the end can be left out.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { nodes, electorate, fenced, absent, is_slow } = self;
        if *is_slow {
            (nodes, electorate, fenced, absent, is_slow).serialize(serializer)
        } else if !absent.is_empty() {
            (nodes, electorate, fenced, absent).serialize(serializer)
        } else {
            (nodes, electorate, fenced).serialize(serializer)
        }
    }
}

impl Replicas {
    /// Replicas that all vote on the fast path.
    pub fn of(nodes: NodeSet) -> Self {
        Self { electorate: nodes.clone(), nodes, fenced: NodeSet::new(), absent: NodeSet::new(), is_slow: false }
    }

    /// Whether an outage has changed the electorate, or has closed the fast path.
    pub fn is_adapted(&self) -> bool {
        self.is_slow || !self.absent.is_empty()
    }

    /// Whether `node` is one of them and is not fenced.
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.nodes.contains(node) && !self.fenced.contains(node)
    }

    /// Those that are not fenced.
    pub fn voters(&self) -> NodeSet {
        if self.fenced.is_empty() { self.nodes.clone() } else { self.nodes.without(&self.fenced) }
    }

    /// Whether a quorum remains if `node` is fenced too.
    pub fn can_fence(&self, node: NodeId) -> bool {
        !self.has_voter(node) || self.fenced.len() < quorum::max_failures(self.nodes.len())
    }

    /// Whether a quorum remains without `nodes`.
    pub fn has_quorum_without(&self, nodes: &NodeSet) -> bool {
        self.voters().without(nodes).len() >= quorum::slow_quorum(self.nodes.len())
    }

    /// Whether every recovery invalidates a transaction for which none of `nodes` has cast a fast-path vote.
    pub fn outvotes_recovery(&self, nodes: &NodeSet) -> bool {
        let count = self.nodes.len();
        if self.is_slow {
            return self.voters().count_in(nodes) >= quorum::slow_quorum(count);
        }
        let others = self.voters().len() - self.electorate.without(&self.fenced).count_in(nodes);
        others + quorum::fast_rejects_max(count, self.electorate.len(), FastPathKind::Unoptimised)
            < quorum::slow_quorum(count)
    }

    pub(crate) fn is_well_formed(&self) -> bool {
        let count = self.nodes.len();
        let is_within = |part: &NodeSet| part.count_in(&self.nodes) == part.len();
        (1..=crate::GROUP_MAX).contains(&count)
            && is_within(&self.electorate)
            && is_within(&self.fenced)
            && is_within(&self.absent)
            && self.absent.count_in(&self.electorate) == 0
            && self.electorate.len() >= quorum::slow_quorum(count)
            && self.fenced.len() <= quorum::max_failures(count)
    }
}

/// How far the transactions of an earlier placement have ended. `cluster::steps::electorate` has the argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Sealing {
    /// Any of them may have taken the fast path.
    #[default]
    Open,
    /// A quorum has applied those that took the fast path. A recovery invalidates those that have only votes.
    Sealed,
    /// A quorum has applied all that ever commit.
    Drained,
}

impl Sealing {
    /// The stage after one more comparison.
    pub fn next(self) -> Self {
        if self == Self::Open { Self::Sealed } else { Self::Drained }
    }
}

/// A key that is behind the rest of its placement, because it has a transaction that did not finish.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StuckKey {
    /// The key's table.
    pub table: TableId,
    /// The key's token. Other partitions with that token count as stuck too.
    pub token: Token,
    /// The key's own stage.
    pub sealing: Sealing,
}

impl StuckKey {
    /// What stuck keys are sorted by.
    pub fn name(&self) -> (TableId, Token) {
        (self.table, self.token)
    }

    /// The [`Self::name`] of `key`.
    pub fn name_of(key: &Key) -> (TableId, Token) {
        (key.table, key.routing.token)
    }
}

/// The replicas of a shard for the transactions that begin in some epochs.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Placement {
    /// The first of these epochs.
    pub since: Epoch,
    /// The replicas that have the data.
    pub current: Replicas,
    /// The replicas that the shard is moving to. Unless they are learning, every round needs a quorum of them too.
    pub pending: Option<Replicas>,
    /// Whether no round needs the pending replicas yet. They apply every transaction and take part in sync points.
    /// It is not encoded if false.
    #[serde(default)]
    pub is_learning: bool,
    /// The latest placement is always open. It is not encoded if open.
    #[serde(default)]
    pub sealing: Sealing,
    /// The keys that have not reached `sealing`, sorted. It needs cluster version 7, and is not encoded if empty.
    #[serde(default)]
    pub stuck: Vec<StuckKey>,
}

impl Serialize for Placement {
    /// The fields are encoded by their position, so only the defaults at the end can be left out.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { since, current, pending, is_learning, sealing, stuck } = self;
        if !stuck.is_empty() {
            (since, current, pending, is_learning, sealing, stuck).serialize(serializer)
        } else if *sealing != Sealing::Open {
            (since, current, pending, is_learning, sealing).serialize(serializer)
        } else if *is_learning {
            (since, current, pending, is_learning).serialize(serializer)
        } else {
            (since, current, pending).serialize(serializer)
        }
    }
}

impl Placement {
    /// A placement without pending replicas.
    pub fn new(since: Epoch, current: Replicas) -> Self {
        Self { since, current, pending: None, is_learning: false, sealing: Sealing::Open, stuck: Vec::new() }
    }

    /// The entry of `key`, if it is stuck.
    pub fn stuck_at(&self, key: &Key) -> Option<&StuckKey> {
        let index = self.stuck.binary_search_by_key(&StuckKey::name_of(key), StuckKey::name).ok()?;
        Some(&self.stuck[index])
    }

    /// How far the transactions at `key` have ended.
    pub fn sealing_at(&self, key: &Key) -> Sealing {
        self.stuck_at(key).map_or(self.sealing, |stuck| stuck.sealing)
    }

    /// Whether the `next` placement only follows the replicas that have gone down or returned.
    fn is_adapted_by(&self, next: &Self) -> bool {
        self.pending.is_none()
            && next.pending.is_none()
            && self.current.fenced == next.current.fenced
            && (self.current.absent != next.current.absent || self.current.is_slow != next.current.is_slow)
    }

    /// The sets of which every round needs a quorum.
    pub fn deciding_sets(&self) -> impl Iterator<Item = &Replicas> {
        std::iter::once(&self.current).chain(self.pending.as_ref().filter(|_| !self.is_learning))
    }

    /// The nodes that apply the transactions, but count for no quorum.
    pub fn learners(&self) -> NodeSet {
        match &self.pending {
            Some(pending) if self.is_learning => pending.voters().without(&self.current.voters()),
            _ => NodeSet::new(),
        }
    }

    /// The current voters that are fenced among the pending replicas, so that every round has a quorum without them.
    pub fn bypassed(&self) -> NodeSet {
        let fenced = self.pending.iter().flat_map(|pending| pending.fenced.iter());
        fenced.filter(|node| self.current.has_voter(*node)).collect()
    }

    /// The current replicas, then the pending ones.
    pub fn sets(&self) -> impl Iterator<Item = &Replicas> {
        std::iter::once(&self.current).chain(&self.pending)
    }

    /// Whether `node` is in either set and is not fenced there. That includes a learner.
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.sets().any(|set| set.has_voter(node))
    }

    /// The voters of both sets, including learners.
    pub fn voters(&self) -> NodeSet {
        self.sets().flat_map(|set| set.nodes.iter().filter(|node| set.has_voter(*node))).collect()
    }
}

/// A range and its replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shard {
    /// The tokens, within one group.
    pub range: Range,
    /// Oldest first; never empty. The first one also serves all earlier epochs.
    pub placements: Vec<Placement>,
    /// A GC watermark that every replica has reached. Earlier placements have no unfinished transaction above it.
    pub gc_floor: Hlc,
    /// Whether the shard takes no new transactions, because no keyspace uses it.
    pub is_closed: bool,
    /// Whether the shard counts as blocked, because it has a transaction that waits for an unavailable shard.
    /// It is not encoded if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
}

impl Shard {
    /// A shard that has always had these replicas.
    pub fn new(range: Range, current: Replicas) -> Self {
        let placements = vec![Placement::new(Epoch(0), current)];
        Self { range, placements, gc_floor: Hlc(0), is_closed: false, is_stalled: false }
    }

    /// The placement of new transactions.
    pub fn latest(&self) -> &Placement {
        &self.placements[self.placements.len() - 1]
    }

    /// The nodes that have the data, and the fenced ones.
    pub fn nodes(&self) -> &NodeSet {
        &self.latest().current.nodes
    }

    /// The placement of the transactions that began in `epoch`.
    pub fn placement(&self, epoch: Epoch) -> &Placement {
        self.placements.iter().rfind(|placement| placement.since <= epoch).unwrap_or(&self.placements[0])
    }

    /// Names the placement of `epoch` in sync points: zero for the first, and otherwise its first epoch.
    pub fn generation(&self, epoch: Epoch) -> Epoch {
        self.placements[1..].iter().map(|placement| placement.since).rfind(|since| *since <= epoch).unwrap_or_default()
    }

    /// Whether `node` votes in any placement.
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.placements.iter().any(|placement| placement.has_voter(node))
    }

    /// Whether `node` has all the data. Only such a replica serves reads, whenever the transaction began.
    pub fn has_reader(&self, node: NodeId) -> bool {
        self.latest().current.has_voter(node)
    }

    /// Whether `node` was fenced in this shard, and is not a current replica again yet. Its rows are then stale.
    pub fn has_fenced(&self, node: NodeId) -> bool {
        self.latest().current.fenced.contains(node)
    }

    /// The nodes of all placements that are not fenced, and all current ones. Quorum tables are written to these.
    pub fn holders(&self) -> NodeSet {
        self.placements.iter().fold(self.nodes().clone(), |all, placement| all.union(&placement.voters()))
    }

    /// The placements from the last bypass that has ended in a fencing, or else all. Every voter has applied the
    /// transactions of the earlier ones, except those that never commit.
    pub fn placements_since_fencing(&self) -> &[Placement] {
        let is_finished_bypass = |placement: &Placement| {
            let Replicas { nodes, fenced, .. } = &placement.current;
            placement.pending.as_ref().is_some_and(|pending| pending.nodes == *nodes && pending.fenced == *fenced)
        };
        &self.placements[self.placements.iter().rposition(is_finished_bypass).unwrap_or(0)..]
    }

    /// The fenced replicas, as long as they may have acknowledged a write that some voter lacks.
    ///
    /// A node of an earlier release fences without a bypass. That adds a placement, and the earlier one is retired once
    /// the voters have applied all its transactions. A cancelled move or a change of the electorate looks the same for a
    /// while.
    pub fn recently_fenced(&self) -> NodeSet {
        let is_no_move = |pair: &[Placement]| {
            pair.iter().all(|placement| placement.pending.is_none()) && !pair[0].is_adapted_by(&pair[1])
        };
        let is_recent = self.placements_since_fencing().windows(2).any(is_no_move);
        if is_recent { self.latest().current.fenced.clone() } else { NodeSet::new() }
    }

    /// Whether the shard has earlier placements, other than those from before a replica went down or returned.
    pub fn has_moved(&self) -> bool {
        self.placements.windows(2).any(|pair| !pair[0].is_adapted_by(&pair[1]))
    }

    /// Whether a transaction of an earlier electorate may still commit. No new one takes the fast path meanwhile.
    pub fn is_electing(&self) -> bool {
        self.placements.windows(2).any(|pair| {
            let (earlier, later) = (&pair[0].current, &pair[1].current);
            pair[0].pending.is_none()
                && pair[0].sealing != Sealing::Drained
                && (earlier.electorate != later.electorate || earlier.is_slow != later.is_slow)
        })
    }

    /// Whether a change of the electorate has ended without some keys.
    pub fn has_stuck_keys(&self) -> bool {
        self.placements.iter().any(|placement| !placement.stuck.is_empty())
    }

    /// Whether no replica may cast a fast-path vote for a new transaction on `key`.
    pub fn bars_fast_path(&self, key: &Key) -> bool {
        self.latest().current.is_slow
            || self.is_electing()
            || self.placements.iter().any(|placement| placement.stuck_at(key).is_some())
    }

    /// The new replicas that no quorum needs yet.
    pub fn learners(&self) -> NodeSet {
        self.latest().learners()
    }

    /// Whether the shard has pending replicas.
    pub fn is_moving(&self) -> bool {
        self.latest().pending.is_some()
    }
}

/// The shards of a transaction that have the same replicas. A node's reply covers all its keys, so these shards reach
/// their quorums together. The keys of a shard with a joint placement are in two groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VotingGroup {
    /// The replicas that are not fenced.
    pub nodes: NodeSet,
    /// Those of `nodes` that vote on the fast path.
    pub electorate: NodeSet,
    /// The nodes that serve reads of the keys. It is empty in a group of pending replicas.
    pub readers: NodeSet,
    /// The number of fenced replicas.
    pub fenced: u8,
    /// The number of fenced replicas in the electorate.
    pub fenced_electors: u8,
    /// The transaction's keys in these shards, sorted.
    pub keys: SmallVec<Key, 2>,
}

impl VotingGroup {
    /// A group without keys, in which every node votes and reads.
    pub fn of(nodes: NodeSet) -> Self {
        let electorate = nodes.clone();
        let readers = nodes.clone();
        Self { nodes, electorate, readers, fenced: 0, fenced_electors: 0, keys: SmallVec::new() }
    }

    pub(crate) fn new(set: &Replicas, readers: NodeSet) -> Self {
        let fenced = set.fenced.len() as u8;
        let fenced_electors = set.fenced.count_in(&set.electorate) as u8;
        let electorate =
            if fenced_electors == 0 { set.electorate.clone() } else { set.electorate.without(&set.fenced) };
        let nodes = set.voters();
        let group = Self { nodes, electorate, readers, fenced, fenced_electors, keys: SmallVec::new() };
        // `Topology::new` has refused replicas for which these do not hold.
        paranoid!(group.replica_count() == set.nodes.len(), "fencing a replica does not shrink the quorums");
        paranoid!(group.nodes.len() >= group.slow_quorum(), "the replicas that are not fenced form a quorum");
        paranoid!(group.electorate.without(&group.nodes).is_empty(), "a fenced replica has no fast-path vote");
        group
    }

    /// Whether the groups differ only in their keys.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        (&self.nodes, &self.electorate, &self.readers) == (&other.nodes, &other.electorate, &other.readers)
            && (self.fenced, self.fenced_electors) == (other.fenced, other.fenced_electors)
    }

    /// The number of replicas, including fenced ones.
    pub fn replica_count(&self) -> usize {
        self.nodes.len() + usize::from(self.fenced)
    }

    /// The size of the electorate, including fenced replicas.
    pub fn elector_count(&self) -> usize {
        self.electorate.len() + usize::from(self.fenced_electors)
    }

    /// The size of a majority of this group.
    pub fn slow_quorum(&self) -> usize {
        quorum::slow_quorum(self.replica_count())
    }

    /// The number of `nodes` that may fail.
    pub fn max_failures(&self) -> usize {
        self.nodes.len() - self.slow_quorum()
    }

    /// The size of this group's fast quorum.
    pub fn fast_quorum(&self, kind: FastPathKind) -> usize {
        quorum::fast_quorum(self.replica_count(), self.elector_count(), kind)
    }

    /// The most electorate members that may vote against the fast path without preventing it.
    pub fn fast_rejects_max(&self, kind: FastPathKind) -> usize {
        quorum::fast_rejects_max(self.replica_count(), self.elector_count(), kind)
    }

    /// Whether every recovery either rules out the fast path of `kind`, or learns that a majority has voted for the id.
    ///
    /// Each replica that the fast quorum spares can be in the recovery's quorum without a vote. A privileged coordinator
    /// makes up for one of them: the others hold its vote, and a recovery that hears it needs no votes.
    pub fn recovery_sees_majority(&self, kind: FastPathKind) -> bool {
        kind == FastPathKind::Unanimous
            || self.replica_count() - self.fast_quorum(kind) <= usize::from(kind.is_privileged())
    }
}
