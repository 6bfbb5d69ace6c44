//! Keyspaces that follow data centres and racks, and the moves that take them there.

use super::script::{Cluster, OTHER};
use protocol::{Micros, NodeId, NodeSet};
use quorum::Query;
use quorum::hardened::placement::{Placement, Site, Sites, replica_sets};
use quorum::hardened::policy::Body;
use quorum::hardened::{Command, Draft, Options, Policy, Progress};
use quorum::message::{Reply, Request};
use sim::hardened::Setup;
use std::collections::BTreeSet;
use std::sync::Arc;

const PARTITIONS: std::ops::Range<u8> = 0..12;

/// The sites of the nodes from zero on, each as `data centre/rack`.
fn sites(text: &str) -> Sites {
    let site = |text: &str| {
        let (data_centre, rack) = text.split_once('/').unwrap_or((text, "r"));
        Site { data_centre: data_centre.to_owned(), rack: rack.to_owned() }
    };
    (0..).map(NodeId).zip(text.split(' ').map(site)).collect()
}

fn draft_at(text: &str, may_place: bool) -> Draft {
    let sites = sites(text);
    Draft::after(&Setup::new(sites.len(), 4, Options::default()).policy).with_sites(sites, may_place)
}

fn keyspace(verb: &str, name: &str, counts: &str) -> String {
    format!("{verb} KEYSPACE {name} WITH replication = {{'class': 'NetworkTopologyStrategy', {counts}}}")
}

fn signed(draft: Draft) -> Policy {
    draft.sign(Setup::admin()).unwrap()
}

fn replicas_of(policy: &Policy, keyspace: &str) -> BTreeSet<Vec<u32>> {
    let group = policy.definitions().keyspaces[keyspace].replication.group();
    replica_sets(policy.topology(), group).map(|nodes| nodes.iter().map(|node| node.0).collect()).collect()
}

fn misplaced(policy: &Policy, text: &str) -> Vec<String> {
    let sites = sites(text);
    let names = policy.body().ring(&sites).misplaced(policy.definitions(), policy.topology());
    names.into_iter().map(str::to_owned).collect()
}

#[test]
fn a_new_keyspace_takes_its_data_centres_and_shares_their_racks_evenly() {
    let mut draft = draft_at("a/1 a/1 b a/1 a/2 a/2 b", true);
    draft.ddl(&keyspace("CREATE", "east", "'a': 4")).unwrap();
    draft.ddl(&keyspace("CREATE", "both", "'a': 2, 'b': 2")).unwrap();
    let policy = signed(draft);
    assert_eq!(replicas_of(&policy, "east"), [vec![0, 1, 4, 5], vec![1, 3, 4, 5], vec![0, 3, 4, 5]].into());
    assert!(replicas_of(&policy, "both").iter().all(|nodes| nodes.contains(&2) && nodes.contains(&6)));
    assert_eq!(replicas_of(&policy, "h").len(), 7, "SimpleStrategy stays on the ring");
}

#[test]
fn a_keyspace_that_cannot_have_its_replicas_is_refused() {
    for (counts, may_place, why) in [
        ("'c': 4", true, r#"4 replicas in data centre "c", which has 0 members"#),
        ("'a': 2, 'b': 2", true, r#"2 replicas in data centre "b", which has 1 members"#),
        ("'a': 3, 'b': 1", false, "needs cluster version 6"),
    ] {
        let error = draft_at("a a a a b", may_place).ddl(&keyspace("CREATE", "k", counts)).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
    let error = draft_at("a a a a a", true).ddl(&keyspace("ALTER", "h", "'a': 5")).unwrap_err();
    assert!(error.contains("only their data centres can change"), "{error}");
}

#[test]
fn one_site_or_an_earlier_cluster_version_leaves_the_format_as_it_was() {
    for (text, may_place, name, is_misplaced) in
        [("a a a a a", true, "a", false), ("a a a a a", true, "other", false), ("a a a a b", false, "a", true)]
    {
        let mut draft = draft_at(text, may_place);
        let warnings = draft.ddl(&keyspace("CREATE", "k", &format!("'{name}': 4"))).unwrap();
        assert_eq!(warnings.len(), usize::from(name == "other"));
        let policy = signed(draft);
        assert!(policy.body().placement.is_empty());
        assert_eq!(misplaced(&policy, text).len(), usize::from(is_misplaced));
    }
}

#[test]
fn a_member_in_another_data_centre_gets_no_rows_of_a_keyspace_that_was_on_the_ring() {
    let mut draft = draft_at("a a a a a", true);
    draft.ddl(&keyspace("ALTER", "h", "'a': 4")).unwrap();
    let member = draft.members()[&NodeId(0)].clone();
    let mut draft = draft.with_sites(sites("a a a a a b"), true);
    draft.begin_move(Some((NodeId(5), member)), None).unwrap();
    assert!(replicas_of(&signed(draft), "h").iter().all(|nodes| !nodes.contains(&5)));
}

#[test]
fn a_move_is_refused_if_it_would_empty_a_data_centre_or_serve_two_definitions() {
    let mut draft = draft_at("a a a a b", true);
    draft.ddl(&keyspace("CREATE", "k", "'a': 3, 'b': 1")).unwrap();
    assert!(draft.begin_move(None, Some(NodeId(4))).unwrap_err().contains("which has 0 members"));

    let mut draft = draft_at("a a a a b b b b", false);
    draft.ddl(&keyspace("CREATE", "east", "'a': 4")).unwrap();
    draft.ddl(&keyspace("CREATE", "west", "'b': 4")).unwrap();
    let mut draft = draft.with_sites(Sites::new(), true);
    draft.follow_definition("east").unwrap();
    assert!(draft.begin_step().unwrap_err().contains("east and west share their replicas"));
}

#[test]
fn the_losses_that_a_keyspace_survives_follow_from_its_replicas() {
    for (text, counts, expected) in [
        ("a b c d", "'a': 1, 'b': 1, 'c': 1, 'd': 1", ["the loss of any data centre", "no loss"]),
        ("a a b c", "'a': 2, 'b': 1, 'c': 1", ["the loss of any node", "no loss"]),
        ("a/1 a/2 a/3 a/4", "'a': 4", ["the loss of any rack", "no loss"]),
        ("a a b b c c", "'a': 2, 'b': 2, 'c': 2", ["the loss of any data centre", "the loss of any node"]),
    ] {
        let mut draft = draft_at(text, true);
        draft.ddl(&keyspace("CREATE", "k", counts)).unwrap();
        let policy = signed(draft);
        let ring = policy.body().ring(&policy.body().placement.sites);
        let survival = ring.survival(&policy.definitions().keyspaces["k"].replication, policy.topology());
        assert_eq!([0, 1].map(|liars| survival.largest_loss(liars)), expected, "{text}");
    }
}

/// Eight nodes with rows, and a signed policy that begins to move them to the last four.
fn moving_cluster() -> Cluster {
    let mut cluster = Cluster::new(8, None);
    for partition in PARTITIONS {
        assert_eq!(cluster.write(OTHER, partition, 0, Some(partition)), Progress::Written);
    }
    let mut draft = Draft::after(&cluster.policy).with_sites(sites("a a a a b b b b"), true);
    draft.ddl(&keyspace("ALTER", "h", "'b': 4")).unwrap();
    draft.follow_definition("h").unwrap();
    assert!(draft.begin_step().unwrap());
    cluster.policy = Arc::new(signed(draft));
    cluster
}

fn assert_no_wrong_read(cluster: &mut Cluster) {
    for partition in PARTITIONS {
        if let Ok(value) = cluster.read(partition) {
            assert_eq!(value, Some(partition));
        }
    }
}

/// The command is killed after more and more requests, and repeated each time.
#[test]
fn a_keyspace_changes_all_its_replicas_in_steps_beside_a_liar() {
    let mut cluster = moving_cluster();
    let mut moves = BTreeSet::new();
    for most in 0.. {
        let mut asked = 0;
        let outcome = cluster.roll_out(|cluster, command| {
            match command {
                Command::Save(policy) => moves.extend(policy.moving().map(|moving| moving.since)),
                Command::Published { .. } => assert_no_wrong_read(cluster),
                Command::Ask(_, _, request)
                    if matches!(quorum::decode(request), Some(Request::Attest { offered: Some(_), .. })) =>
                {
                    asked += 1;
                    return (asked > most).then(|| Reply::Refused("killed".to_owned()));
                }
                _ => {}
            }
            None
        });
        assert_no_wrong_read(&mut cluster);
        if outcome.is_ok() {
            break;
        }
    }
    assert_eq!((moves.len(), replicas_of(&cluster.policy, "h")), (4, [vec![4, 5, 6, 7]].into()));
    cluster.run_only(&[5, 6, 7]);
    for partition in PARTITIONS {
        assert_eq!(cluster.read(partition), Ok(Some(partition)));
    }
}

#[test]
fn an_earlier_release_is_served_by_no_replica_and_cannot_drop_the_lists() {
    let mut cluster = moving_cluster();
    cluster.roll_out(|_, _| None).unwrap();
    let policy = Arc::clone(&cluster.policy);
    let message = &policy.signed()[auth::SIGNATURE_LEN + quorum::hardened::policy::DOMAIN.len()..];
    let as_it_reads: Body = quorum::decode(message).unwrap();
    let version = policy.rules(cluster.table()).unwrap().version;
    assert!(as_it_reads.placement.is_empty() && as_it_reads.tables.values().all(|rules| rules.version != version));

    let without = Body { epoch: policy.epoch() + 1, placement: Placement::default(), ..policy.body().clone() };
    let message = without.into_message(policy.definitions());
    let offer = [&Setup::admin().sign(&message), &message[..]].concat();
    assert_eq!(cluster.ask(0, 4, &Request::PutPolicy(offer.into())), Reply::Policy(Some(policy.signed().clone())));
}

#[test]
fn a_client_takes_its_proxies_from_the_nearest_data_centre() {
    let mut cluster = Cluster::new(4, None);
    cluster.policy = Arc::new(signed(Draft::after(&cluster.policy).with_sites(sites("a b b c"), true)));
    let mut client = cluster.client(OTHER);
    for (node, millis) in [(0, 60), (1, 30), (2, 1)] {
        client.on_round_trip(NodeId(node), Micros::from_millis(millis));
    }
    let mut proxies = NodeSet::new();
    for partition in PARTITIONS {
        let mut read =
            client.read(cluster.now, &cluster.key(partition), Query::of_name(b"row"), [0; 16], false).unwrap();
        proxies.insert(client.attempt(cluster.now, &mut read).proxy);
    }
    assert_eq!(proxies, [1, 2].map(NodeId).into_iter().collect());
}

#[test]
fn the_placement_is_pinned() {
    let mut draft = draft_at("a a a a b/2", true);
    draft.ddl(&keyspace("CREATE", "k", "'a': 4")).unwrap();
    let pinned = concat!(
        r"\x93\x85\x00\x92\xa1a\xa1r\x01\x92\xa1a\xa1r\x02\x92\xa1a\xa1r\x03\x92\xa1a\xa1r\x04\x92\xa1b\xa12",
        r"\x81\x0c\x91\x93\xcf\x7f\xff\xff\xff\xff\xff\xff\xff\x94\x00\x01\x02\x03\x94\x00\x01\x02\x03\x90"
    );
    let text = signed(draft).signed().escape_ascii().to_string();
    assert!(text.ends_with(pinned), "{}", &text[text.len() - 300..]);
}
