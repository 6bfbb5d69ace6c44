//! A liar can neither hide a partition from a scan, nor keep the scan from ending.

use super::script::{Cluster, OTHER, assert_only_the_mutant_fails};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Key, NodeId, Range, Token};
use quorum::hardened::{Mutant, Progress, RangeListing};
use std::collections::BTreeSet;

const PARTITIONS: u8 = 24;

/// Node 3 misses all writes. Returns the cluster and the keys.
fn filled(mutant: Option<Mutant>) -> (Cluster, Vec<Key>) {
    let mut cluster = Cluster::new(4, mutant);
    cluster.run_only(&[0, 1, 2]);
    for partition in 0..PARTITIONS {
        assert_eq!(cluster.write(OTHER, partition, 9, Some(1)), Progress::Written);
    }
    cluster.run_only(&[0, 1, 2, 3]);
    let keys = BTreeSet::from_iter((0..PARTITIONS).map(|partition| cluster.key(partition)));
    (cluster, keys.into_iter().collect())
}

#[derive(Default)]
struct Scanned {
    keys: Vec<Key>,
    /// The pages that the replicas were asked for.
    rounds: usize,
    replies: usize,
}

/// Lists `range` with `most` keys at a time. The replicas answer in this `order`.
fn scan(cluster: &mut Cluster, range: Range, most: u32, order: &[u32]) -> Scanned {
    let mut client = cluster.client(OTHER);
    let mut scanned = Scanned::default();
    loop {
        let after = scanned.keys.last().cloned();
        let mut listing = RangeListing::new(ListKeys { range, table: cluster.table(), after, most, index: None });
        while let Some(list) = listing.next(&cluster.policy).unwrap() {
            scanned.rounds += 1;
            let mut shard = client.list(cluster.now, list.clone(), (scanned.rounds as u128).to_be_bytes()).unwrap();
            for node in order {
                if !shard.is_decided() {
                    scanned.replies += 1;
                    let reply = cluster.ask_on(0, NodeId(*node), shard.request.clone()).unwrap();
                    client.on_page(&mut shard, &reply);
                }
            }
            listing.add(list.range, shard.page().unwrap());
        }
        let page = listing.finish();
        scanned.keys.extend(page.keys);
        if page.is_all {
            return scanned;
        }
    }
}

/// The first `count` of a few hundred keys without rows that `list` asks for.
fn invented(list: &ListKeys, count: usize) -> Vec<Key> {
    let all = (0..400u16).map(|number| Key::new(4, list.table, &number.to_be_bytes()));
    BTreeSet::from_iter(all.filter(|key| list.takes(key))).into_iter().take(count).collect()
}

#[test]
fn a_page_ends_where_the_shortest_of_its_quorum_does() {
    assert_only_the_mutant_fails(Mutant::ListingIgnoresCut, |mutant| {
        let (mut cluster, keys) = filled(mutant);
        scan(&mut cluster, Range::whole(4), 2, &[0, 3, 1, 2]).keys != keys
    });
}

#[test]
fn short_pages_of_invented_keys_do_not_slow_a_scan() {
    assert_only_the_mutant_fails(Mutant::ListingTakesFirstQuorum, |mutant| {
        let (mut cluster, keys) = filled(mutant);
        cluster.liar_lists = |list| {
            let keys = invented(list, 1);
            KeysListed { is_all: keys.is_empty(), keys }
        };
        let scanned = scan(&mut cluster, Range::whole(4), 100, &[0, 1, 2, 3]);
        assert!(keys.iter().all(|key| scanned.keys.contains(key)));
        scanned.rounds > 2 * keys.len()
    });
}

#[test]
fn many_invented_keys_are_not_read() {
    assert_only_the_mutant_fails(Mutant::ListingTakesFirstQuorum, |mutant| {
        let (mut cluster, keys) = filled(mutant);
        cluster.liar_lists = |list| KeysListed { keys: invented(list, list.keys_max()), is_all: true };
        scan(&mut cluster, Range::whole(4), 1000, &[0, 1, 2, 3]).keys.len() > 2 * keys.len()
    });
}

#[test]
fn a_key_that_no_statement_can_name_is_not_listed() {
    let (mut cluster, keys) = filled(None);
    cluster.liar_lists = |list| {
        let unnameable = [0, 1 << 16].map(|length| Key::new(4, list.table, &vec![1; length]));
        let keys = BTreeSet::from_iter(unnameable.into_iter().filter(|key| list.takes(key)));
        KeysListed { keys: keys.into_iter().collect(), is_all: true }
    };
    assert_eq!(scan(&mut cluster, Range::whole(4), 100, &[0, 1, 2, 3]).keys, keys);
}

#[test]
fn correct_replicas_do_not_wait_for_a_silent_one() {
    let (mut cluster, keys) = filled(None);
    for most in [1, 3, 100] {
        let scanned = scan(&mut cluster, Range::whole(4), most, &[3, 2, 1, 0]);
        assert_eq!(scanned.keys, keys);
        assert_eq!(scanned.replies, 3 * scanned.rounds);
    }
}

#[test]
fn a_range_has_exactly_the_keys_within_its_bounds() {
    let (mut cluster, keys) = filled(None);
    let members = Vec::from_iter(cluster.policy.members().values().map(|member| member.token.0));
    let own = [keys[3].routing.token.0, keys[17].routing.token.0];
    let bounds = [&[i64::MIN, i64::MAX, own[0] - 1], &own[..], &members[1..3]].concat();
    for (start, end) in bounds.iter().flat_map(|start| bounds.iter().map(move |end| (*start, *end))) {
        let range = Range { group: 4, start: Some(Token(start)), end: Token(end) };
        let expected = Vec::from_iter(keys.iter().filter(|key| range.contains(key.routing)).cloned());
        assert_eq!(scan(&mut cluster, range, 2, &[0, 3, 2, 1]).keys, expected, "{range:?}");
    }
}
