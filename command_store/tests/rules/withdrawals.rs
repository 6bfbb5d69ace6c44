//! A peer of the previous release asks what has become of a transaction that it has delegated.

use super::stage::{Replica, id, key, pre_accept};
use protocol::bundle::{KIND, member_id};
use protocol::message::{PreAccept, ReplyVerb, Verb, Withdraw, Withdrawn};
use protocol::{Blob, Effect, Hlc, NodeId, Participants, Scope, Txn, TxnId};

const START: u64 = 9000;
const END: u64 = 9500;

fn withdraw(replica: &mut Replica) -> Option<TxnId> {
    let verb = Verb::Withdraw(Withdraw { delegate: NodeId(2), after: id(START), end: Hlc(END) });
    let effects = replica.effects_over(id(START), Scope::Part(Participants::of_keys(vec![key(1)])), verb);
    let answer = effects.into_iter().find_map(|effect| match effect {
        Effect::Reply { reply, .. } => Some(reply.verb),
        _ => None,
    });
    let Some(ReplyVerb::Withdrawn(Withdrawn { member })) = answer else { panic!("{answer:?}") };
    member
}

#[test]
fn a_replica_finds_the_bundle_for_which_it_has_voted() {
    let head = [1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 1, 1, 0, 1, 2, 1, 0, 0, 0, 2];
    let bytes = [&head[..], &START.to_be_bytes(), &500_u32.to_be_bytes(), b"\0\0\0\x04\x40\0\0\0\0"].concat();
    let txn = Txn { body: Blob { kind: KIND, version: 3, bytes: bytes.into() } };
    let mut replica = Replica::new();
    replica.effects(id(START + 1), pre_accept());
    replica.effects(id(START + 2), Verb::PreAccept(PreAccept { txn, ..Default::default() }));
    assert_eq!(withdraw(&mut replica), Some(member_id(id(START + 2), 0)));
}

#[test]
fn a_replica_that_finds_no_bundle_votes_for_no_time_inside_the_window() {
    let mut replica = Replica::new();
    assert_eq!(withdraw(&mut replica), None);
    assert!(replica.vote(id(START + 1)).witnessed_at.hlc() >= Hlc(END));
}
