//! A cluster in three regions, and the faults that take a whole region away.

use crate::checker::Rng;
use crate::faults::{Fault, FaultClass, Planned, Tail};
use crate::layout::Layout;
use crate::links::{LinkFault, LinkPeriod};
use crate::options::Options;
use crate::reshape::{Founding, NODES_MAX, simple};
use crate::world::stream;
use cluster::Cluster;
use protocol::{NodeId, NodeSet};
use std::sync::Arc;

pub(crate) const REGIONS: [&str; 3] = ["east", "west", "north"];

/// The percentage of the runs with a changing topology that have regions.
pub(crate) const PERCENT: u32 = 15;

/// The number of founders of a run. Nine nodes cost three times as much as five.
pub(crate) fn draw_count(seed: u64) -> u32 {
    [3, 3, 5, 5, 5, 6, 9, 9][stream(seed, 961).index(8)]
}

/// The nodes of the region with this index, among the first `count`.
pub(crate) fn region(index: usize, count: usize) -> NodeSet {
    (1..=count as u32).skip(index).step_by(REGIONS.len()).map(NodeId).collect()
}

/// The option of a keyspace with a replica on each of `count` founders.
pub(crate) fn in_all_regions(count: u32) -> String {
    let factor = |(index, name)| format!("'{name}': {}", region(index, count as usize).len());
    let factors = Vec::from_iter(REGIONS.into_iter().enumerate().map(factor));
    format!("replication = {{'class': 'NetworkTopologyStrategy', {}}}", factors.join(", "))
}

/// Cuts the links between `region` and the others of `nodes`.
pub(crate) fn cut(region: &NodeSet, nodes: &[NodeId], from: u64, until: u64) -> LinkPeriod {
    let others = || nodes.iter().filter(|node| !region.contains(**node));
    let links = region.iter().flat_map(|one| others().flat_map(move |other| [(one, *other), (*other, one)])).collect();
    LinkPeriod { from, until, fault: LinkFault::Cut, links, class: FaultClass::Partition }
}

/// The links between the regions that are cut, with one bit for each direction of each.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Cuts(pub(crate) u8);

impl Cuts {
    /// Any matrix with a cut. Half of them cut only whole links.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let whole = 1 + rng.below(7) as u8;
        Self(if rng.percent(50) { whole | whole << 3 } else { 1 + rng.below(63) as u8 })
    }

    fn has(self, from: NodeId, to: NodeId) -> bool {
        let [from, to] = [from, to].map(|node| (node.0 as usize - 1) % REGIONS.len());
        // Bit n is from region n to the next, and bit n + 3 is the way back.
        from != to && self.0 >> (if to == (from + 1) % REGIONS.len() { from } else { to + 3 }) & 1 == 1
    }

    /// Those of `nodes` with which `node` has no link that works both ways.
    pub(crate) fn unreached_by(self, node: NodeId, nodes: &[NodeId]) -> NodeSet {
        nodes.iter().copied().filter(|other| self.has(node, *other) || self.has(*other, node)).collect()
    }

    pub(crate) fn period(self, nodes: &[NodeId], from: u64, until: u64) -> LinkPeriod {
        let all = nodes.iter().flat_map(|one| nodes.iter().map(move |other| (*one, *other)));
        let links = all.filter(|(one, other)| self.has(*one, *other)).collect();
        LinkPeriod { from, until, fault: LinkFault::Cut, links, class: FaultClass::Partition }
    }
}

impl Founding {
    /// The nodes take the regions in turns. The lists have a replica on each of the `count` founders.
    pub(crate) fn in_regions(count: u32) -> Self {
        let sites = std::array::from_fn::<_, NODES_MAX, _>(|index| REGIONS[index % REGIONS.len()]);
        Self { layout: Layout::with_nodes(count.max(4) + 1), ..Self::in_sites(count, count, sites) }
    }

    /// Leaves out the first epoch's shards for the other replication factors. Nine nodes have so many that their sync
    /// points would be most of a run, and a lost region would leave some without a quorum.
    pub(crate) fn without_unused_shards(self) -> Self {
        let mut metadata = self.cluster.metadata.clone();
        let used = self.schema.keyspaces.values().map(|keyspace| keyspace.replication.group());
        let used = Vec::from_iter(used.chain([metadata.group]));
        metadata.map.shards.retain(|shard| used.contains(&shard.range.group));
        Self { cluster: Arc::new(Cluster::new(metadata).expect("the metadata keeps its shard")), ..self }
    }

    /// The option of a keyspace with about `factor` replicas.
    pub(crate) fn replication(&self, factor: u64) -> String {
        if self.has_regions() { in_all_regions(3 + 2 * (factor as u32 % 3)) } else { simple(factor) }
    }

    pub(crate) fn has_regions(&self) -> bool {
        self.sites.starts_with(&REGIONS)
    }
}

impl Options {
    /// Adds outages of whole regions, and cuts between regions, to the storm. They may overlap, and most outlast the change of an electorate.
    pub(crate) fn add_regional_outages(&mut self, rng: &mut Rng) {
        let nodes = self.node_ids();
        for _ in 0..1 + rng.below(4) {
            let lost = region(rng.index(REGIONS.len()), nodes.len());
            let at = 1 + rng.below(self.fault_end);
            let ticks = 200 + rng.below(2500);
            let (class, fault) = match rng.below(5) {
                0 => (FaultClass::PowerCut, Fault::Crash { tail: Tail::Torn(0), down: Some(ticks) }),
                1 => (FaultClass::Freeze, Fault::Pause(ticks)),
                2 => (FaultClass::HungSync, Fault::HangSync(ticks)),
                _ => {
                    self.storm.classes.insert(FaultClass::Partition);
                    self.storm.links.push(cut(&lost, &nodes, at, self.fault_end.min(at + ticks)));
                    continue;
                }
            };
            self.storm.classes.insert(class);
            self.storm.planned.extend(lost.iter().map(|node| Planned { at, node, fault, class }));
        }
        for _ in 0..rng.below(3) {
            let at = 1 + rng.below(self.fault_end);
            let until = self.fault_end.min(at + 200 + rng.below(2500));
            self.storm.classes.insert(FaultClass::Partition);
            self.storm.links.push(Cuts::draw(rng).period(&nodes, at, until));
        }
    }
}
