//! Chooses the replicas of the metadata so that a quorum survives the loss of any one data centre, or else of any rack.

use crate::{Member, Site};
use protocol::{GROUP_MAX, NodeId, NodeSet, quorum};
use std::collections::BTreeMap;

/// The loss of one of fewer failure domains takes half of any replicas.
const DOMAINS_MIN: usize = 3;

/// As many of `owners` as that allows, and as evenly as possible. Among equals, the `current` replicas stay.
/// `None` if the owners are in too few racks.
pub(super) fn replicas(members: &BTreeMap<NodeId, Member>, owners: &NodeSet, current: &NodeSet) -> Option<NodeSet> {
    let site = |node: NodeId| &members[&node].site;
    let by_data_centre = domains(owners, |node| &site(node).data_centre);
    let domains = if by_data_centre.len() >= DOMAINS_MIN { by_data_centre } else { domains(owners, site) };
    let capacity = |share: usize| domains.iter().map(|nodes| nodes.len().min(share)).sum::<usize>();
    let count = (DOMAINS_MIN..=GROUP_MAX).rfind(|count| capacity(quorum::max_failures(*count)) >= *count)?;
    let share = (1..=count).find(|share| capacity(*share) >= count)?;

    let mut chosen = NodeSet::new();
    while chosen.len() < count {
        let has_room = |nodes: &&NodeSet| chosen.count_in(nodes) < share;
        let candidates = domains.iter().filter(has_room).flat_map(NodeSet::iter).filter(|node| !chosen.contains(*node));
        let crowding = |Site { data_centre, rack }: &Site| {
            let local = || chosen.iter().map(site).filter(|other| other.data_centre == *data_centre);
            (local().count(), local().filter(|other| other.rack == *rack).count())
        };
        let node = candidates.min_by_key(|node| (!current.contains(*node), crowding(site(*node)), *node))?;
        chosen.insert(node);
    }
    Some(chosen)
}

fn domains<K: Ord>(nodes: &NodeSet, domain_of: impl Fn(NodeId) -> K) -> Vec<NodeSet> {
    let mut domains: BTreeMap<K, NodeSet> = BTreeMap::new();
    for node in nodes.iter() {
        domains.entry(domain_of(node)).or_default().insert(node);
    }
    domains.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The replicas in each domain, if the first nodes have the metadata at first.
    fn shares(sizes: &[usize], site: fn(usize) -> Site) -> Option<Vec<usize>> {
        let sites = sizes.iter().enumerate().flat_map(|(domain, size)| std::iter::repeat_n(site(domain), *size));
        let members: BTreeMap<_, _> =
            (1..).map(NodeId).zip(sites.map(|site| Member { site, ..Member::default() })).collect();
        let owners = members.keys().copied().collect();
        let chosen = replicas(&members, &owners, &members.keys().copied().take(GROUP_MAX).collect())?;
        assert_eq!(replicas(&members, &owners, &chosen).as_ref(), Some(&chosen), "a second move would follow");
        let share = |domain| chosen.iter().filter(|node| members[node].site == site(domain)).count();
        Some((0..sizes.len()).map(share).collect())
    }

    #[test]
    fn no_data_centre_or_rack_has_half_of_the_metadata() {
        let data_centre = |nth: usize| Site { data_centre: nth.to_string(), rack: String::new() };
        let rack = |nth: usize| Site { data_centre: String::new(), rack: nth.to_string() };
        for site in [data_centre, rack] {
            assert_eq!(shares(&[5, 3, 3], site).unwrap(), [3, 3, 3]);
            assert_eq!(shares(&[5, 2, 2], site).unwrap(), [3, 2, 2]);
            assert_eq!(shares(&[5, 1, 1], site).unwrap(), [1, 1, 1]);
            assert_eq!(shares(&[2, 2, 1], site).unwrap(), [2, 2, 1]);
            assert_eq!(shares(&[20, 20, 1], site).unwrap(), [4, 4, 1]);
            assert_eq!(shares(&[1; 12], site).unwrap().iter().sum::<usize>(), GROUP_MAX);
            assert_eq!([shares(&[9], site), shares(&[5, 4], site)], [None, None]);
        }
    }
}
