//! A link change or a suspicion brings forward the progress checks of that peer's transactions.

use crate::rules::stage::*;
use protocol::*;

const X: u64 = 9_000;
const SOON: Option<Micros> = Some(Micros::from_millis(250));

#[test]
fn losing_the_coordinator_triggers_an_early_check() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    assert!(replica.delay_after_link_change(NodeId(3)) > SOON, "the coordinator is node 2");
    assert!(replica.delay_after_link_change(NodeId(2)) <= SOON);
}

#[test]
fn losing_the_recovering_node_triggers_an_early_check() {
    let mut replica = Replica::new();
    replica.recovery_reply(id(X), ballot(X + 1));
    assert!(replica.delay_after_link_change(NodeId(2)) > SOON, "node 3 is recovering the transaction");
    assert!(replica.delay_after_link_change(NodeId(3)) <= SOON);
}

#[test]
fn a_flapping_peer_does_not_shorten_the_backoff() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    while !replica.wake().iter().any(|effect| matches!(effect, Effect::ProgressCheck(_))) {}
    let due = replica.store.next_wakeup();
    for peer in [2, 3].map(NodeId) {
        replica.turn(command_store::StoreInput::PeerChanged(peer));
        assert_eq!(replica.store.next_wakeup(), due);
    }
}

/// A flapping node would otherwise preempt the recoveries of its peers each time that it returns.
#[test]
fn a_restarted_node_does_not_check_its_own_transactions_early() {
    let mut replica = Replica::new();
    replica.vote(TxnId::new(Epoch(1), Hlc(X), NodeId(1), id(X).shape()));
    replica.restart();
    assert!(replica.delay_after_link_change(NodeId(2)) > SOON);
}

/// The early checks of a transaction of `bytes`, while its coordinator is suspected again and again.
fn early_check_count(bytes: usize) -> usize {
    let mut replica = Replica::new();
    let txn = Txn { body: Blob { bytes: vec![0; bytes].into(), ..txn().body } };
    let pre_accept = message::PreAccept { txn, ..Default::default() };
    replica.effects(id(X), message::Verb::PreAccept(pre_accept));
    let failed = Suspicions { failed: [NodeId(2)].into_iter().collect(), ..Suspicions::default() };
    let mut count = 0;
    for suspicions in [failed, Suspicions::default()].into_iter().cycle().take(40) {
        let effects = replica.turn(command_store::StoreInput::Suspicions(suspicions.into()));
        count += effects.iter().filter(|one| matches!(one, Effect::ProgressCheck(check) if check.is_early)).count();
    }
    count
}

#[test]
fn suspicions_cause_few_checks_of_a_transaction_and_none_of_a_large_one() {
    assert_eq!([100, 16 << 20].map(early_check_count), [16, 0]);
}
