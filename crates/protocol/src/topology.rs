//! The topology of one epoch: the token ring and the shards.

use crate::group_set::GroupSet;
use crate::id::NodeId;
use crate::key::{Key, Range, RoutingKey, Token};
use crate::loss::Loss;
use crate::node_set::NodeSet;
use crate::shard::{Replicas, Sealing, Shard, StuckKey, VotingGroup};
use crate::timestamp::{Epoch, Hlc, TxnId};
use crate::trust::{Blames, Trust};
use crate::{invariant, paranoid};
use serde::{Deserialize, Serialize, Serializer};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::fmt;

/// The maximum replication factor. Quorum intersection is checked up to this size.
pub const GROUP_MAX: usize = 9;

/// Why a topology is invalid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadTopology(String);

impl fmt::Display for BadTopology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What replicas had promised when an electorate last changed. Every later fast-path vote keeps those promises.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FastFloor {
    /// No id up to this time gets a fast-path vote.
    pub through: Hlc,
    /// A store casts no fast-path vote until it enforces this version of the schema.
    pub schema: u64,
}

/// The contents of a [`Topology`], as they are stored.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct ShardMap {
    /// Rises with every change of the cluster's metadata.
    pub epoch: Epoch,
    /// The last epoch that changed an existing shard or `fenced`.
    pub reshaped: Epoch,
    /// The nodes that the others do not wait for. They still vote in the shards that have no quorum without them.
    pub fenced: NodeSet,
    /// The tokens and their nodes, sorted by token.
    pub ring: Vec<(NodeId, Token)>,
    /// Sorted by range, without overlap.
    pub shards: Vec<Shard>,
    /// The ranges that have started again without their data. It is not encoded if empty.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// Which replicas have wrong or copied rows. It is not encoded if empty.
    #[serde(default)]
    pub trust: Trust,
    /// What replicas had promised when an electorate last changed. It is not encoded until
    /// an electorate has changed.
    #[serde(default)]
    pub fast_floor: FastFloor,
}

impl Serialize for ShardMap {
    /// The fields are encoded by their position, so only the empty ones at the end can be left out.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { epoch, reshaped, fenced, ring, shards, losses, trust, fast_floor } = self;
        if *fast_floor != FastFloor::default() {
            (epoch, reshaped, fenced, ring, shards, losses, trust, fast_floor).serialize(serializer)
        } else if !trust.is_empty() {
            (epoch, reshaped, fenced, ring, shards, losses, trust).serialize(serializer)
        } else if !losses.is_empty() {
            (epoch, reshaped, fenced, ring, shards, losses).serialize(serializer)
        } else {
            (epoch, reshaped, fenced, ring, shards).serialize(serializer)
        }
    }
}

/// Shards that have the same voters in each placement. One sync point covers them all.
///
/// While a [group is blocked](Topology::blocked_groups), each set has the shards of one group. A transaction that cannot
/// finish then holds back no group that it does not use. Stalled shards share no set with the others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaSet {
    /// The voters of all placements.
    pub nodes: NodeSet,
    /// The voters of each placement, by [`Shard::generation`].
    pub generations: Vec<(Epoch, NodeSet)>,
    /// The shards.
    pub ranges: Vec<Range>,
}

impl ReplicaSet {
    /// Whether `node` must apply the transactions of `generation`.
    pub fn has_voter(&self, generation: Epoch, node: NodeId) -> bool {
        self.generations.iter().any(|(known, voters)| *known == generation && voters.contains(node))
    }
}

/// A valid [`ShardMap`] with its indexes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topology {
    map: ShardMap,
    replica_sets: Vec<ReplicaSet>,
    blocked_groups: GroupSet,
    /// For each replication group, the nodes that vote on and serve every token in every epoch.
    everywhere: Vec<NodeSet>,
    /// Whether any placement is learning, which spares transactions the lookup of their learners.
    has_learners: bool,
    is_electing: bool,
    may_bar_fast_path: bool,
}

impl Topology {
    /// Fails on shards that overlap or have no quorum.
    pub fn new(map: ShardMap) -> Result<Self, BadTopology> {
        let is_ordered = |one: &Shard, next: &Shard| one.range < next.range && !one.range.meets(&next.range);
        if !map.shards.is_sorted_by(is_ordered) || !map.ring.is_sorted_by(|one, next| one.1 < next.1) {
            return Err(BadTopology("the shards or tokens overlap or are not sorted".to_owned()));
        }
        for Shard { range, placements, .. } in &map.shards {
            let is_valid = range.start < Some(range.end)
                && placements.last().is_some_and(|latest| latest.sealing == Sealing::Open)
                && placements.iter().all(|placement| placement.pending.is_some() || !placement.is_learning)
                && placements.is_sorted_by(|one, next| one.since < next.since)
                && placements.iter().all(|placement| placement.stuck.is_sorted_by_key(StuckKey::name))
                && placements.iter().flat_map(|placement| placement.sets()).all(Replicas::is_well_formed);
            if !is_valid {
                return Err(BadTopology(format!("the shard {range:?} has invalid replicas: {placements:?}")));
            }
        }
        let blocked =
            map.shards.iter().filter(|shard| shard.is_stalled || map.fenced.iter().any(|node| shard.has_voter(node)));
        let blocked_groups = blocked.map(|shard| shard.range.group).collect();
        let replica_sets = replica_sets(&map.shards, blocked_groups);
        invariant!(
            replica_sets.iter().map(|set| set.ranges.len()).sum::<usize>() == map.shards.len(),
            "each shard is in one replica set, or no sync point would collect its garbage"
        );
        let everywhere = everywhere(&map.shards);
        paranoid!(
            map.shards
                .iter()
                .all(|shard| everywhere[usize::from(shard.range.group)].iter().all(|node| shard.has_reader(node))),
            "a node for which the shard lookup is skipped serves every shard of the group"
        );
        let has_learners = map.shards.iter().flat_map(|shard| &shard.placements).any(|of| of.is_learning);
        let is_electing = map.shards.iter().any(|shard| shard.is_electing() || shard.has_stuck_keys());
        let may_bar_fast_path = is_electing || map.shards.iter().any(|shard| shard.latest().current.is_slow);
        Ok(Self { replica_sets, blocked_groups, everywhere, has_learners, is_electing, may_bar_fast_path, map })
    }

    /// The ring of `nodes`: in every group g the replicas of a token are the g nodes walking clockwise from it.
    ///
    /// Fails on an empty list, a repeated node or a repeated token.
    pub fn ring(epoch: Epoch, nodes: &[(NodeId, Token)]) -> Result<Self, BadTopology> {
        let mut ring = nodes.to_vec();
        ring.sort_unstable_by_key(|(_, token)| *token);
        let ids: NodeSet = ring.iter().map(|(node, _)| *node).collect();
        if ring.is_empty() || ids.len() != ring.len() {
            return Err(BadTopology(format!("{} nodes with {} different ids", ring.len(), ids.len())));
        }
        if let Some(twice) = ring.windows(2).find(|pair| pair[0].1 == pair[1].1) {
            return Err(BadTopology(format!("{} and {} have the same token {}", twice[0].0, twice[1].0, twice[0].1.0)));
        }
        let groups = 1..=ring.len().min(GROUP_MAX) as u8;
        let shards = groups.flat_map(|group| Self::arcs(group, &ring)).collect();
        Self::new(ShardMap { epoch, ring, shards, ..ShardMap::default() })
    }

    fn arcs(group: u8, ring: &[(NodeId, Token)]) -> impl Iterator<Item = Shard> {
        Range::arcs(group, ring).map(move |(range, first)| {
            let nodes = (0..usize::from(group)).map(|nth| ring[(first + nth) % ring.len()].0);
            Shard::new(range, Replicas::of(nodes.collect()))
        })
    }

    /// A topology of hand-made shards, for tests and simulations. Fails like [`Self::new`].
    pub fn of_shards(epoch: Epoch, mut shards: Vec<Shard>) -> Result<Self, BadTopology> {
        shards.sort_unstable_by_key(|shard| shard.range);
        Self::new(ShardMap { epoch, shards, ..ShardMap::default() })
    }

    /// Evenly spaced tokens for `count` nodes, in node order.
    pub fn even_tokens(count: usize) -> Vec<Token> {
        let step = (1u128 << 64) / count.max(1) as u128;
        (0..count).map(|i| Token((i64::MIN as i128 + (step * (i as u128 + 1)) as i128 - 1) as i64)).collect()
    }

    /// The stored form.
    pub fn map(&self) -> &ShardMap {
        &self.map
    }

    /// The epoch it describes.
    pub fn epoch(&self) -> Epoch {
        self.map.epoch
    }

    /// See [`ShardMap::reshaped`].
    pub fn reshaped(&self) -> Epoch {
        self.map.reshaped
    }

    /// The replicas in which a check has found wrong rows.
    #[inline]
    pub fn blames(&self) -> &Blames {
        &self.map.trust.blames
    }

    /// The tokens and their nodes, in ring order.
    pub fn nodes(&self) -> &[(NodeId, Token)] {
        &self.map.ring
    }

    /// The nodes that vote in any shard.
    pub fn voters(&self) -> NodeSet {
        self.replica_sets.iter().flat_map(|set| set.nodes.iter()).collect()
    }

    /// All shards.
    pub fn shards(&self) -> &[Shard] {
        &self.map.shards
    }

    /// The shard of a routing key, if it has one.
    pub fn shard_of(&self, routing: RoutingKey) -> Option<&Shard> {
        self.shard_index(routing).map(|at| &self.shards()[at])
    }

    /// The index in [`Self::shards`] of a routing key's shard.
    #[inline]
    pub fn shard_index(&self, routing: RoutingKey) -> Option<usize> {
        let at = self.shards().partition_point(|shard| shard.range.last() < routing);
        self.shards().get(at).filter(|shard| shard.range.contains(routing)).map(|_| at)
    }

    /// The shards that overlap `range`, with their indexes.
    pub fn shards_in(&self, range: Range) -> impl Iterator<Item = (usize, &Shard)> {
        let is_before = |shard: &Shard| (shard.range.group, Some(shard.range.end)) <= (range.group, range.start);
        let from = self.shards().iter().enumerate().skip(self.shards().partition_point(is_before));
        from.take_while(move |(_, shard)| shard.range.meets(&range))
    }

    /// The ranges of the shards that `node` votes in, which are those whose rows it needs.
    pub fn ranges_of(&self, node: NodeId) -> Vec<Range> {
        self.shards().iter().filter(|shard| shard.has_voter(node)).map(|shard| shard.range).collect()
    }

    /// The shards, grouped by their voters.
    pub fn replica_sets(&self) -> &[ReplicaSet] {
        &self.replica_sets
    }

    /// Whether a fenced node still votes in `shard`, which therefore cannot collect garbage until it returns.
    pub fn has_fenced_voter(&self, shard: &Shard) -> bool {
        self.map.fenced.iter().any(|node| shard.has_voter(node))
    }

    /// Whether `shard` cannot collect garbage until a fenced node returns, as its own replica or for a transaction.
    pub fn is_blocked(&self, shard: &Shard) -> bool {
        shard.is_stalled || self.has_fenced_voter(shard)
    }

    /// The replication groups with a blocked shard. A transaction that spans their shards can hold back any of those.
    #[inline]
    pub fn blocked_groups(&self) -> GroupSet {
        self.blocked_groups
    }

    /// Whether any shard [is electing](Shard::is_electing), if only at its stuck keys.
    pub fn is_electing(&self) -> bool {
        self.is_electing
    }

    /// Whether the shard of one of `keys` [bars the fast path](Shard::bars_fast_path) there.
    #[inline]
    pub fn bars_fast_path(&self, keys: &[Key]) -> bool {
        self.may_bar_fast_path
            && keys.iter().any(|key| self.shard_of(key.routing).is_some_and(|shard| shard.bars_fast_path(key)))
    }

    fn is_everywhere(&self, node: NodeId, key: &Key) -> bool {
        self.everywhere.get(usize::from(key.routing.group)).is_some_and(|nodes| nodes.contains(node))
    }

    /// Whether `node` is one of the current replicas of `key`, fenced or not.
    pub fn replicates(&self, node: NodeId, key: &Key) -> bool {
        self.is_everywhere(node, key) || self.shard_of(key.routing).is_some_and(|shard| shard.nodes().contains(node))
    }

    /// Whether `node` votes on `key` in the transactions that began in `epoch`.
    pub fn votes(&self, node: NodeId, epoch: Epoch, key: &Key) -> bool {
        self.is_everywhere(node, key)
            || self.shard_of(key.routing).is_some_and(|shard| shard.placement(epoch).has_voter(node))
    }

    /// Whether the shard of `key` has lost what it knew of `id`.
    pub fn has_lost(&self, id: TxnId, key: &Key) -> bool {
        self.map.losses.iter().any(|loss| loss.covers(id) && loss.range.contains(key.routing))
    }

    /// Whether the operator has given up the shard of one of `keys` since `id` began.
    pub fn has_abandoned(&self, id: TxnId, keys: &[Key]) -> bool {
        let mut later = self.map.losses.iter().filter(|loss| id.epoch() < loss.abandoned_in);
        later.any(|loss| keys.iter().any(|key| loss.range.contains(key.routing)))
    }

    /// Whether the stores of `node` handle `key` in the transaction `id`.
    ///
    /// Once the floor of a lost shard has passed `id`, its replicas may have changed. They leave the key out, so that one
    /// that also replicates another key of the transaction can finish it there. The new replica of an abandoned
    /// shard does so from the start.
    #[inline]
    pub fn handles(&self, node: NodeId, id: TxnId, key: &Key) -> bool {
        self.votes(node, id.epoch(), key) && (self.map.losses.is_empty() || !self.is_lost_below_floor(id, key))
    }

    #[cold]
    fn is_lost_below_floor(&self, id: TxnId, key: &Key) -> bool {
        self.has_abandoned(id, std::slice::from_ref(key))
            || (self.has_lost(id, key) && self.shard_of(key.routing).is_some_and(|shard| id.hlc() < shard.gc_floor))
    }

    /// The shards that `node` has started empty in a rebuild with `bound`, and that lack their mark in
    /// [`ShardMap::losses`]. A floor passes the bound only after the mark is set, which is then no longer needed.
    pub fn unmarked_losses(&self, node: NodeId, bound: Hlc) -> impl Iterator<Item = Range> {
        self.shards().iter().filter_map(move |shard| {
            let was_alone = shard.placements.iter().any(|placement| placement.current.voters().iter().eq([node]));
            let is_marked = self.map.losses.iter().any(|loss| loss.before >= bound && loss.range.meets(&shard.range));
            (shard.gc_floor < bound && was_alone && !is_marked).then_some(shard.range)
        })
    }

    /// Whether `node` serves reads of `key`.
    pub fn reads(&self, node: NodeId, key: &Key) -> bool {
        self.is_everywhere(node, key) || self.shard_of(key.routing).is_some_and(|shard| shard.has_reader(node))
    }

    /// Whether a transaction on `keys` that began in `epoch` is too late to start, because a shard has changed since.
    pub fn is_outdated(&self, epoch: Epoch, keys: &[Key]) -> bool {
        let is_same = |shard: &Shard| !shard.is_closed && shard.latest().since <= epoch;
        epoch < self.epoch() && !keys.iter().all(|key| self.shard_of(key.routing).is_some_and(is_same))
    }

    /// The voting groups of a transaction on `keys` (sorted) that began in `epoch`. Keys without a shard are left out.
    /// A key's group of current replicas is the one that has readers.
    pub fn voting_groups(&self, epoch: Epoch, keys: &[Key]) -> VotingGroups {
        let mut groups = VotingGroups::new();
        for (key, shard) in keys.iter().filter_map(|key| Some((key, self.shard_of(key.routing)?))) {
            add_groups(&mut groups, shard, epoch, Some(key));
        }
        groups
    }

    /// The nodes that need the outcome of a transaction on `keys` that began in `epoch`, but have no vote on some key.
    pub fn learners(&self, epoch: Epoch, keys: &[Key]) -> NodeSet {
        if !self.has_learners {
            return NodeSet::new();
        }
        let shards = keys.iter().filter_map(|key| self.shard_of(key.routing));
        shards.fold(NodeSet::new(), |all, shard| all.union(&shard.placement(epoch).learners()))
    }

    /// The voting groups of the shards that overlap `range`, with empty key lists.
    pub fn voting_groups_of_range(&self, range: &Range) -> Vec<VotingGroup> {
        let mut groups = VotingGroups::new();
        for (_, shard) in self.shards_in(*range) {
            add_groups(&mut groups, shard, self.epoch(), None);
        }
        groups.into_vec()
    }
}

/// Most transactions have one group.
type VotingGroups = SmallVec<VotingGroup, 1>;

fn add_groups(groups: &mut VotingGroups, shard: &Shard, epoch: Epoch, key: Option<&Key>) {
    let placement = shard.placement(epoch);
    // A reader needs the rows, which only the latest replicas have, and the transaction, which only the voters of its
    // epoch have. The first set takes all readers, so that a key is read once.
    let mut readers = match shard.placements.len() {
        1 => placement.current.voters(),
        _ => shard.nodes().iter().filter(|node| shard.has_reader(*node) && placement.has_voter(*node)).collect(),
    };
    paranoid!(
        readers.iter().all(|node| placement.has_voter(node)),
        "a reader votes on the transaction, or it could not order the read"
    );
    for set in placement.deciding_sets() {
        let new = VotingGroup::new(set, std::mem::take(&mut readers));
        let at = match groups.iter().position(|group| group.is_like(&new)) {
            Some(at) => at,
            None => {
                groups.push(new);
                groups.len() - 1
            }
        };
        if let Some(key) = key {
            groups[at].keys.push(key.clone());
        }
    }
}

/// The sets are in the order of their first shards.
fn replica_sets(shards: &[Shard], blocked: GroupSet) -> Vec<ReplicaSet> {
    let mut sets = Vec::<ReplicaSet>::new();
    let mut indexes = BTreeMap::new();
    for shard in shards {
        let generations: Vec<_> = shard.placements.iter().map(|of| (shard.generation(of.since), of.voters())).collect();
        let apart = (!blocked.is_empty()).then_some((shard.range.group, shard.is_stalled));
        let at = *indexes.entry((apart, generations.clone())).or_insert_with(|| {
            let nodes = generations.iter().flat_map(|(_, voters)| voters.iter()).collect();
            sets.push(ReplicaSet { nodes, generations, ranges: Vec::new() });
            sets.len() - 1
        });
        sets[at].ranges.push(shard.range);
    }
    sets
}

fn everywhere(shards: &[Shard]) -> Vec<NodeSet> {
    let mut all = vec![NodeSet::new(); shards.last().map_or(0, |shard| usize::from(shard.range.group) + 1)];
    for group in shards.chunk_by(|one, next| one.range.group == next.range.group) {
        let ends = std::iter::once(None).chain(group.iter().map(|shard| Some(shard.range.end)));
        let starts = group.iter().map(|shard| shard.range.start).chain([Some(Token(i64::MAX))]);
        let placements = || group.iter().flat_map(|shard| &shard.placements);
        let is_in_all = |node: &NodeId| placements().all(|placement| placement.current.has_voter(*node));
        if ends.eq(starts) {
            all[usize::from(group[0].range.group)] = group[0].nodes().iter().filter(is_in_all).collect();
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Topology {
        let tokens = Topology::even_tokens(3);
        let nodes: Vec<_> = tokens.into_iter().enumerate().map(|(i, t)| (NodeId(i as u32 + 1), t)).collect();
        Topology::ring(Epoch(1), &nodes).expect("a ring of three")
    }

    fn set(nodes: &[u32]) -> NodeSet {
        nodes.iter().map(|node| NodeId(*node)).collect()
    }

    #[test]
    fn every_token_of_every_group_has_a_shard() {
        let topology = three();
        for group in 1..=3 {
            for token in [i64::MIN, -1, 0, 1, i64::MAX] {
                let shard = topology.shard_of(RoutingKey { group, token: Token(token) }).expect("covered");
                assert_eq!(shard.nodes().len(), usize::from(group));
            }
        }
        assert_eq!(topology.shard_of(RoutingKey { group: 4, token: Token(0) }), None);
    }

    #[test]
    fn replicas_walk_clockwise_from_the_token() {
        let topology = three();
        let (first, token) = topology.nodes()[1];
        let shard = topology.shard_of(RoutingKey { group: 2, token }).expect("covered");
        assert_eq!(*shard.nodes(), [first, topology.nodes()[2].0].into_iter().collect());
    }

    #[test]
    fn equal_replica_sets_vote_together() {
        let topology = three();
        let keys: Vec<Key> = (0..20i64).map(|i| Key::new(3, crate::TableId(1), &i.to_be_bytes())).collect();
        let groups = topology.voting_groups(Epoch(1), &keys);
        assert_eq!(groups.len(), 1);
        assert_eq!(groups[0].keys.len(), 20);
        assert_eq!(groups[0].nodes, set(&[1, 2, 3]));
    }

    fn shard(start: Option<i64>, end: i64) -> Shard {
        Shard::new(Range { group: 3, start: start.map(Token), end: Token(end) }, Replicas::of(set(&[1, 2, 3])))
    }

    #[test]
    fn shards_may_leave_gaps_but_not_overlap() {
        let topology = Topology::of_shards(Epoch(1), vec![shard(None, 0), shard(Some(5), i64::MAX)]).unwrap();
        let votes =
            |token| topology.votes(NodeId(1), Epoch(1), &Key::with_token(3, Token(token), crate::TableId(1), &[]));
        assert_eq!([0, 1, 5, 6].map(votes), [true, false, false, true]);
        assert!(Topology::of_shards(Epoch(1), vec![shard(None, 5), shard(Some(0), i64::MAX)]).is_err());
    }

    #[test]
    fn a_transaction_keeps_the_voters_of_its_epoch_and_reads_from_the_current_replicas() {
        let (mut moved, old, new) =
            (shard(None, i64::MAX), Replicas::of(set(&[1, 2, 3])), Replicas::of(set(&[1, 2, 4])));
        let joint = crate::Placement { pending: Some(new.clone()), ..crate::Placement::new(Epoch(5), old) };
        moved.placements.push(crate::Placement { since: Epoch(3), is_learning: true, ..joint.clone() });
        moved.placements.push(joint);
        moved.placements.push(crate::Placement::new(Epoch(7), new));
        let topology = Topology::of_shards(Epoch(7), vec![moved]).unwrap();
        let keys = [Key::new(3, crate::TableId(1), b"k")];
        let groups = |epoch| -> Vec<_> {
            topology.voting_groups(Epoch(epoch), &keys).into_iter().map(|group| (group.nodes, group.readers)).collect()
        };
        assert_eq!(groups(2), [(set(&[1, 2, 3]), set(&[1, 2]))]);
        assert_eq!(groups(4), [(set(&[1, 2, 3]), set(&[1, 2, 4]))], "no quorum needs a learner");
        assert_eq!([2, 4, 6].map(|epoch| topology.learners(Epoch(epoch), &keys)), [set(&[]), set(&[4]), set(&[])]);
        assert_eq!(groups(6), [(set(&[1, 2, 3]), set(&[1, 2, 4])), (set(&[1, 2, 4]), set(&[]))]);
        assert_eq!(groups(7), [(set(&[1, 2, 4]), set(&[1, 2, 4]))]);
        assert_eq!([6, 7].map(|epoch| topology.is_outdated(Epoch(epoch), &keys)), [true, false]);
    }

    #[test]
    fn tokens_are_evenly_spaced_and_end_at_the_top() {
        assert_eq!(Topology::even_tokens(2), [Token(-1), Token(i64::MAX)]);
    }
}
