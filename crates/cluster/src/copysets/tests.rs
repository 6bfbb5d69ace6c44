use super::*;
use crate::{MEMBERS_MAX, Metadata, Site};
use std::collections::BTreeSet;

type Members = BTreeMap<NodeId, Member>;

/// Nodes in racks of these sizes.
fn in_racks(sizes: &[usize]) -> Members {
    let member = |rack: usize| Member {
        site: Site { data_centre: "dc".to_owned(), rack: rack.to_string() },
        ..Member::default()
    };
    let members = sizes.iter().enumerate().flat_map(|(rack, size)| vec![member(rack); *size]);
    (1..).map(NodeId).zip(members).collect()
}

/// Nodes in data centres of these sizes, with three racks in each that has a multiple of three.
fn in_data_centres(sizes: &[u32]) -> Members {
    let mut members = Members::new();
    for (data_centre, size) in (0u32..).zip(sizes) {
        for nth in 0..*size {
            let rack = if size.is_multiple_of(3) { nth % 3 } else { 0 };
            let site = Site { data_centre: data_centre.to_string(), rack: rack.to_string() };
            members.insert(NodeId(100 * data_centre + nth + 1), Member { site, ..Member::default() });
        }
    }
    members
}

fn in_each(members: &Members, factor: usize) -> Strategy {
    Strategy::PerDataCentre(members.values().map(|member| (member.site.data_centre.clone(), factor)).collect())
}

fn by_rack() -> Strategy {
    Strategy::PerDataCentre([("dc".to_owned(), 3)].into())
}

fn placed(members: &Members, schema: &Schema, workers: u16) -> Option<Ring> {
    Copysets { workers, is_requested: false }.ring(members, schema, &members.keys().copied().collect(), &[])
}

fn founded(members: &Members, workers: u16) -> Ring {
    placed(members, &Schema::new(3), workers).expect("the nodes suit copysets")
}

fn replica_sets(strategy: &Strategy, members: &Members, ring: &Ring) -> BTreeSet<Vec<NodeId>> {
    let placer = Placer::new(strategy, members, ring);
    (0..ring.len()).map(|index| placer.replicas(index).iter().collect()).collect()
}

fn imbalance(strategy: &Strategy, members: &Members, ring: &Ring) -> f64 {
    tokens::deviations(strategy, members, ring).iter().map(|(_, deviation)| deviation.abs()).fold(0.0, f64::max)
}

fn cells_of(members: &Members, ring: &Ring) -> Vec<Holders> {
    holders(&Placer::new(&by_rack(), members, ring), ring)
}

#[test]
fn any_number_of_nodes_has_few_sets_with_even_data_and_coordination() {
    for count in NODES_MIN..=MEMBERS_MAX {
        let members = in_racks(&[count]);
        let ring = founded(&members, [1, 4, 7, 64][count % 4]);
        assert!(ring.is_sorted_by(|one, next| one.1 < next.1) && has_copysets(&ring));
        assert_eq!(replica_sets(&by_rack(), &members, &ring).len(), count / 3 + [0, 3, 4][count % 3], "{count} nodes");
        assert!(imbalance(&by_rack(), &members, &ring) < 0.05, "the data of {count} nodes");
        assert!(imbalance(&Strategy::Simple(1), &members, &ring) < 0.15, "the first replicas of {count} nodes");
    }
}

#[test]
fn the_rules_for_racks_never_skip_a_node_of_a_set() {
    for number in 0..5 * 5 * 5 * 5 {
        let sizes = [2 * (number % 5), number / 5 % 5, number / 25 % 5, number / 125];
        let members = in_racks(&sizes);
        if members.len() >= NODES_MIN {
            let ring = founded(&members, 2);
            let sets = replica_sets(&by_rack(), &members, &ring);
            assert_eq!(sets, replica_sets(&Strategy::Simple(3), &members, &ring), "{sizes:?}");
            assert!(sets.len() <= members.len(), "{sizes:?}");
        }
    }
    for sizes in [&[3, 3][..], &[4, 2], &[2, 2, 2], &[4, 4, 4], &[3, 3, 3, 3]] {
        let members = in_racks(sizes);
        assert_eq!(replica_sets(&by_rack(), &members, &founded(&members, 1)).len(), members.len() / 3, "{sizes:?}");
    }
}

#[test]
fn every_worker_stores_and_coordinates_an_equal_part() {
    let members = in_racks(&[12]);
    for slice in cells_of(&members, &founded(&members, 32)).chunks(CELLS / 32) {
        for node in members.keys() {
            assert_eq!(slice.iter().filter(|cell| cell.replicas.contains(*node)).count(), slice.len() / 4);
            assert_eq!(slice.iter().filter(|cell| cell.first == Some(*node)).count(), slice.len() / 12);
        }
    }
}

#[test]
fn a_change_of_the_nodes_moves_little_more_than_their_shares() {
    let members = in_racks(&[24]);
    let mut ring = Metadata::even_ring(&[1, 2, 3].map(|id| (NodeId(id), Site::default())), 1);
    let mut previous = 3;
    for count in [6, 9, 10, 11, 12, 13, 14, 15, 24, 23, 22, 21, 7, 6, 5, 4, 3] {
        let before = cells_of(&members, &ring);
        let nodes: NodeSet = (1..=count).map(NodeId).collect();
        ring = Copysets { workers: 4, is_requested: false }.ring(&members, &Schema::new(3), &nodes, &ring).unwrap();
        let after = cells_of(&members, &ring);
        let copies: usize = before.iter().zip(&after).map(|(old, new)| new.replicas.without(&old.replicas).len()).sum();
        let least = f64::from(count.abs_diff(previous)) / f64::from(count.max(previous)) * (FACTOR * CELLS) as f64;
        let ratio = copies as f64 / least;
        let most = if [(3, 6), (6, 9), (15, 24)].contains(&(previous, count)) { 1.05 } else { 3.0 };
        assert!(ratio < most, "{previous} to {count} nodes: {ratio}");
        assert!(imbalance(&by_rack(), &members, &ring) < 0.05, "{count} nodes");
        previous = count;
    }
}

#[test]
fn other_factors_are_balanced_in_whole_sets() {
    for count in [6, 9, 12] {
        let members = in_racks(&[count]);
        let ring = founded(&members, 2);
        assert!((1..=6).all(|factor| imbalance(&Strategy::Simple(factor), &members, &ring) < 0.01), "{count} nodes");
    }
}

#[test]
fn few_nodes_and_unbalanced_keyspaces_get_no_copysets() {
    let empty = Schema::new(3);
    assert_eq!(placed(&in_racks(&[5]), &empty, 1), None);
    assert_eq!(placed(&in_data_centres(&[5, 5, 3]), &empty, 1), None);
    assert_eq!(placed(&in_data_centres(&[6, 1, 1, 1, 1, 1, 1, 1, 1, 1]), &empty, 1), None);

    let text = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}";
    let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &empty, None).unwrap();
    let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("not DDL") };
    let simple = cql_txn::apply_ddl(&empty, ddl).unwrap().0;
    assert!(placed(&in_racks(&[2, 2, 2]), &simple, 1).is_some());
    assert_eq!(placed(&in_racks(&[4, 1, 1]), &simple, 1), None);
}

#[test]
fn the_sets_of_several_data_centres_pair_up() {
    let cases: [(&[u32], usize); 8] = [
        (&[6, 6], 2),
        (&[6, 3], 2),
        (&[6, 6, 1], 2),
        (&[2, 9], 3),
        (&[12, 12, 12], 4),
        (&[12, 6], 4),
        (&[6, 9], 4),
        (&[6, 4], 4),
    ];
    for (sizes, set_count) in cases {
        for workers in [1, 8] {
            let members = in_data_centres(sizes);
            let ring = founded(&members, workers);
            assert!(ring.is_sorted_by(|one, next| one.1 < next.1) && has_copysets(&ring));
            assert_eq!(replica_sets(&in_each(&members, 3), &members, &ring).len(), set_count, "{sizes:?}");
            for factor in 1..=3 {
                assert!(imbalance(&in_each(&members, factor), &members, &ring) < 0.05, "{sizes:?}, factor {factor}");
            }
        }
    }
}

#[test]
fn simple_strategy_spans_equal_data_centres_evenly() {
    for sizes in [&[6, 6][..], &[6, 6, 6]] {
        let members = in_data_centres(sizes);
        let ring = founded(&members, 4);
        assert!((1..=5).all(|factor| imbalance(&Strategy::Simple(factor), &members, &ring) < 0.05), "{sizes:?}");
        for set in replica_sets(&Strategy::Simple(3), &members, &ring) {
            assert_eq!(BTreeSet::from_iter(set.iter().map(|node| &members[node].site.data_centre)).len(), sizes.len());
        }
    }
}

#[test]
fn only_new_nodes_receive_data_when_a_data_centre_is_added_or_grows() {
    let mut old = in_data_centres(&[0, 6]);
    let mut ring = founded(&old, 4);
    for (sizes, sets_max) in [([3, 6], 2), ([6, 6], 2), ([6, 9], 4), ([9, 9], 3)] {
        let members = in_data_centres(&sizes);
        let strategy = in_each(&members, 3);
        let before = holders(&Placer::new(&strategy, &members, &ring), &ring);
        let nodes: NodeSet = members.keys().copied().collect();
        ring = Copysets { workers: 4, is_requested: false }.ring(&members, &Schema::new(3), &nodes, &ring).unwrap();
        for (was, is) in before.iter().zip(holders(&Placer::new(&strategy, &members, &ring), &ring)) {
            assert!(is.replicas.without(&was.replicas).iter().all(|node| !old.contains_key(&node)), "{sizes:?}");
        }
        let sets = replica_sets(&strategy, &members, &ring);
        assert!(sets.len() <= sets_max, "{sizes:?}: {sets:?}");
        old = members;
    }
}

#[test]
fn consecutive_tokens_of_an_operator_keep_their_ranges() {
    let ring = Vec::from_iter((1..=6).map(NodeId).zip([0, 1, 2, 100, 101, 102].map(Token)));
    assert_eq!(replica_sets(&by_rack(), &in_racks(&[6]), &ring).len(), 6);
}

/// The shards of a stored ring follow from these bits.
#[test]
fn the_mark_is_pinned() {
    let ring = founded(&in_racks(&[6]), 1);
    assert_eq!((ring.len(), ring[17].1), (18, Token(0x7FFF_FFFF_C0B5_E702)));
    assert_eq!([14, 15, 16, 17].map(|index| start_of_walk(&ring, index)), [12, 15, 15, 15]);
}
