//! What the administrator and the clients believe about the nodes' policies.

use super::script::{Cluster, LIAR, OTHER, START, assert_only_the_mutant_fails, encoded};
use protocol::{Bytes, Micros, NodeId};
use quorum::hardened::{Attestation, Command, Draft, Mutant, Order, Policy, Progress, Survey};
use quorum::message::{MALFORMED, Reply, Request};
use sim::hardened::Setup;
use std::sync::Arc;

fn add_table(draft: &mut Draft) {
    draft.ddl("CREATE TABLE h.new (p int PRIMARY KEY) WITH hardened = true").unwrap();
}

/// The liar's signature of the claim that `node` has `policy`, and its rows for the move.
fn forged(policy: &Policy, node: NodeId, request: &[u8]) -> Option<Reply> {
    let Some(Request::Attest { nonce, .. }) = quorum::decode(request) else { return None };
    let received = policy.moving().map_or(0, |moving| moving.since);
    let attestation =
        Attestation { epoch: policy.epoch(), digest: Attestation::digest_of(policy), received, wall: 0, version: 3 };
    let signature = Setup::node_secrets(NodeId(LIAR)).sign(&attestation.message(policy.cluster(), node, &nonce));
    Some(Reply::Attested { attestation, signature: Bytes::copy_of(&signature), policy: None })
}

#[test]
fn a_relay_cannot_answer_for_the_nodes() {
    assert_only_the_mutant_fails(Mutant::AttestationUnchecked, |mutant| {
        let mut cluster = Cluster::new(4, mutant);
        cluster.sign(add_table);
        let relay = |cluster: &mut Cluster, command: &Command| match command {
            Command::Ask(_, node, request) => forged(&cluster.policy, *node, request),
            _ => None,
        };
        cluster.roll_out(relay).is_ok()
    });
}

#[test]
fn a_relay_cannot_pass_for_nodes_that_do_not_sign() {
    let mut cluster = Cluster::new(4, None);
    cluster.sign(add_table);
    let echo = |_: &mut Cluster, command: &Command| match command {
        Command::Ask(_, _, request) => Some(match quorum::decode(request) {
            Some(Request::PutPolicy(policy)) => Reply::Policy(Some(policy)),
            _ => Reply::Refused(MALFORMED.to_owned()),
        }),
        _ => None,
    };
    assert!(cluster.roll_out(echo).unwrap_err().contains("of the 4 nodes are needed"));
}

#[test]
fn a_move_does_not_end_while_a_relay_answers_for_a_dead_replica() {
    assert_only_the_mutant_fails(Mutant::AttestationUnchecked, |mutant| {
        let mut cluster = Cluster::new(5, mutant);
        cluster.run_only(&[0, 1, 2, 4]);
        cluster.sign(|draft| draft.begin_move(None, Some(NodeId(4))).unwrap());
        let mut has_ended_early = false;
        let relay = |cluster: &mut Cluster, command: &Command| {
            let is_dead = cluster.now.mono < Micros::from_secs(20);
            match command {
                Command::Ask(_, NodeId(3), request) if is_dead => return forged(&cluster.policy, NodeId(3), request),
                Command::Ask(_, NodeId(3), _) => cluster.run_only(&[0, 1, 2, 3, 4]),
                Command::Save(policy) => has_ended_early |= is_dead && policy.moving().is_none(),
                _ => {}
            }
            None
        };
        cluster.roll_out(relay).unwrap();
        has_ended_early
    });
}

/// Five of seven nodes are all but f, but two neighbours are half of a shard.
#[test]
fn a_policy_needs_a_quorum_of_each_shard() {
    assert_only_the_mutant_fails(Mutant::ShardsUncounted, |mutant| {
        let mut cluster = Cluster::new(7, mutant);
        cluster.run_only(&[0, 1, 2, 3, 4]);
        cluster.sign(add_table);
        cluster.roll_out(|_, _| None).is_ok()
    });
}

#[test]
fn an_older_policy_is_not_current_until_all_but_f_members_say_so() {
    let mut cluster = Cluster::new(4, None);
    let first = Arc::clone(&cluster.policy);
    cluster.gossips = false;
    cluster.run_only(&[0, 1, 2]);
    cluster.sign(add_table);
    cluster.roll_out(|_, _| None).unwrap();
    cluster.run_only(&[0, 1, 2, 3]);
    let mut survey = Survey::after(Setup::trust(None), [1; 16], Arc::clone(&first));
    let request = survey.request().to_vec();
    survey.on_reply(NodeId(LIAR), Ok(&encoded(&forged(&first, NodeId(LIAR), &request).unwrap())));
    for (node, is_enough) in [(NodeId(3), false), (NodeId(1), true)] {
        survey.on_reply(node, Ok(&cluster.ask_on(0, node, request.clone()).unwrap()));
        assert_eq!(survey.check_current().is_ok(), is_enough);
    }
    assert_eq!(survey.newest().unwrap().epoch(), first.epoch() + 1);
    assert_eq!(survey.time(), Some(cluster.now.wall), "the liar's clock does not count");
}

#[test]
fn a_flood_of_policies_does_not_keep_the_administrator_out() {
    let mut cluster = Cluster::new(4, None);
    cluster.sign(add_table);
    let mut damaged = cluster.policy.signed().to_vec();
    damaged[0] ^= 1;
    for node in 0..4 {
        for offer in [vec![0], damaged.clone()].iter().cycle().take(100) {
            cluster.ask(7, node, &Request::PutPolicy(Bytes::copy_of(offer)));
        }
    }
    let attest = Request::Attest { nonce: Bytes::default(), above: 0, offered: None };
    assert!(matches!(cluster.ask(7, 1, &attest), Reply::Refused(why) if why.contains("too many")));
    assert_eq!(cluster.roll_out(|_, _| None), Ok(0));
}

#[test]
fn hints_survive_a_change_of_the_policy_and_are_verified() {
    let mut cluster = Cluster::new(4, None);
    cluster.run_only(&[0, 1, 2]);
    for partition in 0..50 {
        assert_eq!(cluster.write(OTHER, partition, 0, Some(1)), Progress::Written);
    }
    cluster.sign(|draft| draft.grant("client2", "h", true, (Micros(0), Micros(u64::MAX))).unwrap());
    cluster.roll_out(|_, _| None).unwrap();
    cluster.run_only(&[0, 1, 2, 3]);
    cluster.pass_seconds(5);
    let delivered: u64 = cluster.nodes.iter().map(|(node, _)| node.counts().hints_delivered).sum();
    assert_eq!((delivered, cluster.nodes[3].0.counts().verifications, cluster.hints.len()), (50, 50, 0));
}

#[test]
fn an_order_holds_once_and_for_one_node() {
    let mut cluster = Cluster::new(4, None);
    let id = cluster.policy.cluster();
    let repair = encoded(&Request::Repair(Vec::new()));
    let order = |at| Request::Order(Order::new(Setup::admin(), (id, NodeId(1)), Micros(at), &repair));
    for (node, at, is_served) in
        [(2, START, false), (1, START - 60_000_000, false), (1, START, true), (1, START, false)]
    {
        assert_eq!(matches!(cluster.ask(0, node, &order(at)), Reply::Repair(_)), is_served);
    }
}

#[test]
fn an_order_holds_once_after_the_clocks_were_set_back() {
    let mut cluster = Cluster::new(4, None);
    let id = cluster.policy.cluster();
    let repair = encoded(&Request::Repair(Vec::new()));
    let order = |at| Request::Order(Order::new(Setup::admin(), (id, NodeId(1)), Micros(at), &repair));
    let wrong = START + 3_600_000_000;
    for (clock, at, is_served) in
        [(wrong, wrong, true), (START, wrong, false), (START, START, true), (START, START, false)]
    {
        cluster.now.wall = Micros(clock);
        assert_eq!(matches!(cluster.ask(0, 1, &order(at)), Reply::Repair(_)), is_served, "{clock} {at}");
    }
}
