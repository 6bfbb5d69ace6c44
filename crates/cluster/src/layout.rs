//! The shards that a ring and a schema call for.

mod spread;

use crate::steps::proximity::electors_min;
use crate::strategy::{Placer, Strategy};
use crate::{Member, Metadata};
use cql_txn::{Electorate, Schema};
use protocol::{GROUP_MAX, NodeId, NodeSet, Range, Replicas, Shard, Token, invariant, paranoid, quorum};
use std::collections::{BTreeMap, BTreeSet};

/// The tokens of the metadata, the schema and the roles. They have replicas of their own.
pub(crate) fn metadata_range(group: u8) -> Range {
    Range { group, start: Some(Token(-1)), end: Token(0) }
}

/// Up to [`GROUP_MAX`] nodes of `ring`: those of `current`, and then nodes from the least used data centres and racks.
pub(crate) fn metadata_replicas(
    members: &BTreeMap<NodeId, Member>,
    ring: &[(NodeId, Token)],
    current: &NodeSet,
) -> NodeSet {
    let all: NodeSet = ring.iter().map(|(node, _)| *node).collect();
    let mut chosen: NodeSet = current.iter().filter(|node| all.contains(*node)).collect();
    let site = |node: NodeId| members.get(&node).map(|member| &member.site);
    while chosen.len() < GROUP_MAX {
        let crowding = |node: &NodeId| {
            let data_centre = |node| site(node).map(|site| &site.data_centre);
            let local = || chosen.iter().filter(|other| data_centre(*other) == data_centre(*node));
            (local().count(), local().filter(|other| site(*other) == site(*node)).count())
        };
        let Some(node) = all.without(&chosen).iter().min_by_key(crowding) else { break };
        chosen.insert(node);
    }
    invariant!(chosen.len() == all.len().min(GROUP_MAX), "the metadata has as many replicas as the ring allows");
    chosen
}

/// The replicas that the metadata has.
pub(crate) fn current_metadata_nodes(metadata: &Metadata) -> NodeSet {
    let own = metadata_range(metadata.group);
    metadata.map.shards.iter().find(|shard| shard.range.meets(&own)).map(Shard::nodes).cloned().unwrap_or_default()
}

/// The replicas that the metadata should have on `ring`.
pub(crate) fn metadata_nodes(metadata: &Metadata, ring: &[(NodeId, Token)]) -> NodeSet {
    let current = current_metadata_nodes(metadata);
    let owners: NodeSet = ring.iter().map(|(node, _)| *node).collect();
    let spread = metadata.is_spread.then(|| spread::replicas(&metadata.members, &owners, &current));
    spread.flatten().unwrap_or_else(|| metadata_replicas(&metadata.members, ring, &current))
}

/// The replicas `nodes`. If more of them are fenced than a quorum allows, none is marked as fenced.
fn replicas(metadata: &Metadata, nodes: NodeSet, wish: &Electorate) -> Replicas {
    let fenced = nodes.iter().filter(|node| metadata.map.fenced.contains(*node)).collect::<NodeSet>();
    let fenced = if fenced.len() <= quorum::max_failures(nodes.len()) { fenced } else { NodeSet::new() };
    let rank = |node: &NodeId| {
        let site = &metadata.members.get(node)?.site;
        wish.data_centres.iter().position(|name| *name == site.data_centre)
    };
    let mut voters: Vec<NodeId> = nodes.without(&fenced).iter().collect();
    voters.sort_by_key(|node| rank(node).unwrap_or(usize::MAX));
    let size = match wish.size {
        0 if wish.data_centres.is_empty() => voters.len(),
        0 => voters.iter().filter_map(rank).count(),
        size => size.into(),
    };
    voters.truncate(size.max(quorum::slow_quorum(nodes.len())));
    Replicas { electorate: voters.into_iter().collect(), fenced, ..Replicas::of(nodes) }
}

/// `set` with the electorate in the [core](Metadata::core), if that has enough of its voters.
fn with_core(metadata: &Metadata, set: Replicas) -> Replicas {
    let is_in_core =
        |node: &NodeId| metadata.members.get(node).is_some_and(|of| metadata.core.contains(&of.site.data_centre));
    let electorate: NodeSet = set.electorate.iter().filter(is_in_core).collect();
    if electorate.len() >= electors_min(set.nodes.len()) { Replicas { electorate, ..set } } else { set }
}

/// The wanted replicas of every range in use, sorted. Keyspaces that share a group get the replicas of them all.
pub(crate) fn wanted(metadata: &Metadata, schema: &Schema, ring: &[(NodeId, Token)]) -> Vec<(Range, Replicas)> {
    wanted_with(metadata, schema, ring, metadata_nodes(metadata, ring))
}

/// Like [`wanted`], with the metadata on `own_nodes`.
pub(crate) fn wanted_with(
    metadata: &Metadata,
    schema: &Schema,
    ring: &[(NodeId, Token)],
    own_nodes: NodeSet,
) -> Vec<(Range, Replicas)> {
    let mut groups: BTreeMap<u8, (BTreeSet<Strategy>, Electorate)> = BTreeMap::new();
    // A data centre exists for a keyspace only once one of its nodes has tokens.
    let mut owners = metadata.members.clone();
    owners.retain(|node, _| ring.iter().any(|(owner, _)| owner == node));
    for keyspace in schema.placed_keyspaces() {
        let (strategies, electorate) = groups.entry(keyspace.replication.group()).or_default();
        strategies.insert(Strategy::of(&keyspace.replication, &owners));
        *electorate = keyspace.replication.electorate().max(std::mem::take(electorate));
    }
    let mut all = Vec::new();
    for (group, (strategies, electorate)) in &groups {
        let placers: Vec<Placer<'_>> = strategies.iter().map(|of| Placer::new(of, &metadata.members, ring)).collect();
        for (range, first) in Range::arcs(*group, ring) {
            let mut nodes = NodeSet::new();
            for node in placers.iter().flat_map(|placer| Vec::from_iter(placer.replicas(first).iter())) {
                if nodes.len() < GROUP_MAX {
                    nodes.insert(node);
                }
            }
            // The keyspace's only data centres with nodes may have a factor of zero.
            if nodes.is_empty() {
                nodes.insert(ring[first].0);
            }
            let set = replicas(metadata, nodes, electorate);
            all.push((range, if *electorate == Electorate::default() { with_core(metadata, set) } else { set }));
        }
    }
    let own = [(metadata_range(metadata.group), replicas(metadata, own_nodes, &Electorate::default()))];
    let both = overlay(&all, &own).into_iter();
    let mut all: Vec<_> = both.filter_map(|(range, general, own)| Some((range, own.or(general)?.clone()))).collect();
    merge(&mut all, |(range, _)| range, |one, next| one.1 == next.1);
    all
}

/// Merges adjacent items for which `is_same` holds. That may update the first of the two.
pub(crate) fn merge<T>(items: &mut Vec<T>, range: fn(&mut T) -> &mut Range, is_same: impl Fn(&mut T, &T) -> bool) {
    items.dedup_by(|next, kept| {
        let before = *range(kept);
        let after = *range(next);
        let merges = (before.group, Some(before.end)) == (after.group, after.start) && is_same(kept, next);
        if merges {
            range(kept).end = after.end;
        }
        merges
    });
}

/// Splits two sorted lists of disjoint ranges at each other's bounds. Leaves out what neither covers.
pub(crate) fn overlay<'a, A, B>(
    one: &'a [(Range, A)],
    other: &'a [(Range, B)],
) -> Vec<(Range, Option<&'a A>, Option<&'a B>)> {
    fn covering<'a, T>(items: &'a [(Range, T)], part: &Range) -> Option<&'a T> {
        let (range, item) = items.get(items.partition_point(|(range, _)| range.last() < part.last()))?;
        range.contains(part.last()).then_some(item)
    }
    fn is_ordered<T>(items: &[(Range, T)]) -> bool {
        items.is_sorted_by(|(one, _), (next, _)| one < next && !one.meets(next))
    }
    paranoid!(is_ordered(one) && is_ordered(other), "the ranges of a layout are sorted and disjoint");
    let ranges = one.iter().map(|(range, _)| range).chain(other.iter().map(|(range, _)| range));
    let bounds: BTreeSet<_> =
        ranges.flat_map(|range| [(range.group, range.start), (range.group, Some(range.end))]).collect();
    let pairs = bounds.iter().zip(bounds.iter().skip(1)).filter(|(start, end)| start.0 == end.0);
    let parts =
        pairs.filter_map(|((group, start), (_, end))| Some(Range { group: *group, start: *start, end: (*end)? }));
    let parts = parts.map(|part| (part, covering(one, &part), covering(other, &part)));
    parts.filter(|(_, one, other)| one.is_some() || other.is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Site, State};
    use protocol::Topology;

    #[test]
    fn a_node_without_tokens_does_not_make_its_data_centre_exist() {
        let text = "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'far': 3}";
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &Schema::new(3), None).unwrap();
        let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("not DDL") };
        let schema = cql_txn::apply_ddl(&Schema::new(3), ddl).unwrap().0;
        let ring = Vec::from_iter((1..=3).map(NodeId).zip(Topology::even_tokens(3)));
        let members = ring.iter().map(|(node, _)| (*node, Member::default())).collect();
        let mut metadata = Metadata::first(members, &ring).unwrap();
        for state in [State::Joining(1), State::Leaving, State::Left] {
            let site = Site { data_centre: "far".to_owned(), ..Site::default() };
            metadata.members.insert(NodeId(4), Member { site, state, ..Member::default() });
            assert!(wanted(&metadata, &schema, &ring).iter().all(|(_, of)| of.nodes.len() == 3), "{state:?}");
        }
    }
}
