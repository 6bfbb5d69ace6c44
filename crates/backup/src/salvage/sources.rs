//! Chooses the survivors whose rows stand for each shard.

use command_store::HeldRange;
use protocol::{Blames, Hlc, NodeId, NodeSet, Range, RoutingKey, Shard, Topology, quorum};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a stopped node holds after the replay of its journal.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// The last topology that it has stored.
    pub topology: Arc<Topology>,
    /// The ranges of all its stores, in any order.
    pub held: Vec<HeldRange>,
    /// Whether its journal has a record of every transaction in its rows.
    pub has_whole_journal: bool,
}

impl Survivor {
    /// `held` must be sorted.
    fn within(&self, range: Range) -> impl Iterator<Item = &HeldRange> {
        let is_before = |held: &HeldRange| (held.range.group, Some(held.range.end)) <= (range.group, range.start);
        self.held[self.held.partition_point(is_before)..].iter().take_while(move |held| held.range.meets(&range))
    }

    fn covers(&self, range: Range) -> bool {
        let mut reached = range.start;
        for held in self.within(range) {
            if held.range.start > reached {
                return false;
            }
            reached = Some(held.range.end);
        }
        reached >= Some(range.end)
    }

    /// Whether `other` has collected garbage without this node, and so may have purged deletions that this node lacks.
    fn is_outdated_by(&self, other: &Self, range: Range) -> bool {
        self.within(range).any(|own| {
            let last = RoutingKey { token: own.range.end.min(range.end), ..range.last() };
            other.at(last).is_some_and(|theirs| own.reject_before < theirs.gc_before)
        })
    }

    fn at(&self, routing: RoutingKey) -> Option<&HeldRange> {
        let held = self.held.get(self.held.partition_point(|held| held.range.last() < routing));
        held.filter(|held| held.range.contains(routing))
    }
}

/// How much of a shard remains, from the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Remains {
    /// No survivor has all its rows.
    Fragments,
    /// Only survivors that have since been fenced or replaced have its rows.
    OutdatedCopy,
    /// Current replicas remain, but a quorum may have acknowledged writes without them.
    Minority,
    /// Every quorum includes one of the survivors.
    EveryQuorum,
}

/// The sources of one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardSources {
    /// The shard.
    pub range: Range,
    /// The number of its replicas.
    pub replicas: usize,
    /// The survivors that have all its rows; empty for [`Remains::Fragments`].
    pub nodes: NodeSet,
    /// What that amounts to.
    pub remains: Remains,
}

/// The sources of all shards of the newest topology.
#[derive(Debug)]
pub struct Sources {
    survivors: BTreeMap<NodeId, Survivor>,
    shards: Vec<ShardSources>,
}

impl Sources {
    pub(super) fn new(mut survivors: BTreeMap<NodeId, Survivor>) -> Self {
        for survivor in survivors.values_mut() {
            survivor.held.sort_unstable_by_key(|held| held.range);
        }
        let newest = survivors.values().map(|survivor| &survivor.topology).max_by_key(|topology| topology.epoch());
        let mut shards = Vec::new();
        if let Some(topology) = newest {
            shards.extend(topology.shards().iter().map(|shard| choose(&survivors, shard, topology.blames())));
        }
        Self { shards, survivors }
    }

    /// The shards in order.
    pub fn shards(&self) -> &[ShardSources] {
        &self.shards
    }

    /// The ranges to read from each survivor. Fragments are taken from all of them.
    pub fn assign(&self) -> BTreeMap<NodeId, Vec<Range>> {
        let mut assigned = BTreeMap::<NodeId, Vec<Range>>::new();
        for shard in &self.shards {
            for node in self.survivors.keys().filter(|node| shard.nodes.is_empty() || shard.nodes.contains(**node)) {
                assigned.entry(*node).or_default().push(shard.range);
            }
        }
        assigned
    }

    /// The sources of a key, each with its range there.
    pub(super) fn of(&self, routing: RoutingKey) -> impl Iterator<Item = (NodeId, &HeldRange)> {
        let shard = self.shards.get(self.shards.partition_point(|shard| shard.range.last() < routing));
        let nodes = shard.filter(|shard| shard.range.contains(routing)).into_iter().flat_map(|of| of.nodes.iter());
        nodes.filter_map(move |node| Some((node, self.survivors[&node].at(routing)?)))
    }

    /// Every transaction on the key with a lower id is in its sources' rows, or never commits.
    pub(super) fn gc_before(&self, routing: RoutingKey) -> Hlc {
        self.of(routing).map(|(_, held)| held.gc_before).max().unwrap_or_default()
    }

    /// No write in the sources' rows executed later, unless a journal has its record.
    pub(super) fn unlogged_through(&self) -> Hlc {
        let held = self.survivors.values().flat_map(|survivor| &survivor.held);
        held.map(|held| held.unlogged_through).max().unwrap_or_default()
    }

    /// The first and last execution time at which a transaction on several shards may be incomplete without being
    /// listed, because the sources of one shard have garbage-collected its record and those of another lack it.
    pub fn unlisted(&self, is_used: impl Fn(Range) -> bool) -> Option<(Hlc, Hlc)> {
        let mut first = Hlc(u64::MAX);
        let mut last = Hlc(0);
        for shard in self.shards.iter().filter(|shard| is_used(shard.range) && !shard.nodes.is_empty()) {
            let mut complete_before = Hlc(0);
            for survivor in shard.nodes.iter().map(|node| &self.survivors[&node]) {
                let held = || survivor.within(shard.range);
                complete_before = complete_before.max(held().map(|held| held.gc_before).min().unwrap_or_default());
                if !survivor.has_whole_journal {
                    last = held().map(|held| held.unlogged_through).fold(last, Hlc::max);
                }
            }
            first = first.min(complete_before);
        }
        (first < last).then_some((first, last))
    }
}

fn choose(survivors: &BTreeMap<NodeId, Survivor>, shard: &Shard, blames: &Blames) -> ShardSources {
    let range = shard.range;
    let holders = || survivors.iter().filter(|(_, survivor)| survivor.covers(range));
    let is_outdated = |survivor: &Survivor| holders().any(|(_, other)| survivor.is_outdated_by(other, range));
    let usable: NodeSet = holders().filter(|(_, survivor)| !is_outdated(survivor)).map(|(node, _)| *node).collect();
    // A fenced replica is in no quorum from then on, but the voters may still lack a write from before.
    let voters = shard.latest().current.voters().union(&shard.recently_fenced());
    let current: NodeSet = usable.iter().filter(|node| voters.contains(*node)).collect();
    let replicas = shard.nodes().len();
    let absent_voters = voters.len() - current.len();
    let (nodes, remains) = if usable.is_empty() {
        (usable, Remains::Fragments)
    } else if !current.iter().any(|node| shard.has_reader(node)) {
        (usable, Remains::OutdatedCopy)
    } else if absent_voters >= quorum::slow_quorum(replicas) {
        (current, Remains::Minority)
    } else {
        // A blamed survivor stays a source if it may have the only copy of an acknowledged write.
        let unblamed = blames.sources(range, current.clone());
        let suffices = voters.len() - unblamed.len() < quorum::slow_quorum(replicas)
            && unblamed.iter().any(|node| shard.has_reader(node));
        (if suffices { unblamed } else { current }, Remains::EveryQuorum)
    };
    ShardSources { range, replicas, nodes, remains }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Placement, Replicas, StoreId};

    const RANGE: Range = Range::whole(1);

    fn nodes(ids: &[u32]) -> NodeSet {
        ids.iter().copied().map(NodeId).collect()
    }

    /// A node with both watermarks at `time`, if it holds the only shard, and a topology that may fence node 3.
    fn survivor(time: Option<u64>, is_fenced: bool) -> Survivor {
        let fenced = if is_fenced { nodes(&[3]) } else { NodeSet::new() };
        let shard = Shard::new(RANGE, Replicas { fenced, ..Replicas::of(nodes(&[1, 2, 3])) });
        let topology = Arc::new(Topology::of_shards(Epoch(1 + u64::from(is_fenced)), vec![shard]).unwrap());
        let held = time.map(Hlc).map(|time| HeldRange {
            range: RANGE,
            store: StoreId(0),
            reject_before: time,
            gc_before: time,
            unlogged_through: time,
        });
        Survivor { topology, held: Vec::from_iter(held), has_whole_journal: false }
    }

    fn chosen<const N: usize>(survivors: [(u32, Survivor); N]) -> (NodeSet, Remains) {
        let sources = Sources::new(survivors.into_iter().map(|(id, survivor)| (NodeId(id), survivor)).collect());
        assert_eq!(sources.unlisted(|_| true), None);
        (sources.shards[0].nodes.clone(), sources.shards[0].remains)
    }

    #[test]
    fn a_copy_that_garbage_collection_has_passed_is_not_merged() {
        let at = |time| survivor(Some(time), false);
        assert_eq!(chosen([(1, at(9)), (3, at(9))]), (nodes(&[1, 3]), Remains::EveryQuorum));
        assert_eq!(chosen([(1, at(9)), (3, at(5))]), (nodes(&[1]), Remains::Minority));
    }

    #[test]
    fn a_blamed_survivor_is_a_source_only_if_a_quorum_may_lack_the_others() {
        let mut aware = survivor(Some(9), false);
        let mut map = aware.topology.map().clone();
        map.trust.blames.add(
            NodeId(1),
            protocol::TableId(64),
            protocol::Blame { group: 1, rows: None, since: Epoch(1) },
        );
        aware.topology = Arc::new(Topology::new(map).unwrap());
        assert_eq!(chosen([1, 2, 3].map(|node| (node, aware.clone()))), (nodes(&[2, 3]), Remains::EveryQuorum));
        assert_eq!(chosen([1, 2].map(|node| (node, aware.clone()))), (nodes(&[1, 2]), Remains::EveryQuorum));
    }

    #[test]
    fn a_fenced_replica_is_a_source_only_if_no_other_remains() {
        let unaware = || survivor(Some(9), false);
        assert_eq!(chosen([(1, survivor(Some(9), true)), (3, unaware())]), (nodes(&[1]), Remains::EveryQuorum));
        assert_eq!(chosen([(4, survivor(None, true)), (3, unaware())]), (nodes(&[3]), Remains::OutdatedCopy));
        assert_eq!(chosen([(3, survivor(None, true))]), (nodes(&[]), Remains::Fragments));
    }

    #[test]
    fn a_fenced_replica_counts_until_the_others_have_applied_what_it_acknowledged() {
        let mut first = survivor(Some(9), true);
        let mut shard = first.topology.shards()[0].clone();
        shard.placements.push(Placement { since: Epoch(2), ..shard.latest().clone() });
        first.topology = Arc::new(Topology::of_shards(Epoch(2), vec![shard]).unwrap());
        assert_eq!(chosen([(1, first.clone())]), (nodes(&[1]), Remains::Minority));
        assert_eq!(chosen([(1, first), (3, survivor(Some(9), false))]), (nodes(&[1, 3]), Remains::EveryQuorum));
    }
}
