//! Catch-up with transactions that are larger than the simulator's, and on an idle cluster.

use super::*;
use protocol::message::{CheckStatusReply, SliceReport};
use protocol::{Blob, Deps, DepsKnown, Epoch, Key, Participants, Route, Status, TableId, Token, Topology, Txn};
use std::sync::Arc;

const PEER: NodeId = NodeId(2);

fn report(key: &Key, body: Blob) -> ReplyVerb {
    let slice = SliceReport {
        keys: Participants::of_keys(vec![key.clone()]),
        status: Status::Invalidated,
        promised: Ballot::ZERO,
        accepted: Ballot::ZERO,
        durability: Durability::NotDurable,
        route: Some(Route::of_keys(vec![key.clone()], key)),
        txn: Some(Txn { body }),
        execute_at: None,
        deps_known: DepsKnown::Unknown,
        deps: Deps::NONE,
        outcome: None,
    };
    ReplyVerb::CheckStatusReply(CheckStatusReply { is_coordinating: false, slices: vec![slice] })
}

#[test]
fn large_transactions_after_many_small_ones_arrive_in_order_and_few_at_a_time() {
    let topology = Topology::ring(Epoch(1), &[(NodeId(1), Token(0)), (PEER, Token(i64::MAX))]).unwrap();
    let config = CoordinatorConfig::new(NodeId(1), Arc::new(topology));
    let hlc = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
    hlc.reserved(Hlc(10_000_000));
    let now = Now { mono: Micros(1), wall: Micros(1_000_000) };
    let cx = &mut CatchUpEnv { now, hlc: &hlc, config: &config, out: &mut Effects::default() };
    let key = Key::new(2, TableId(70), b"k");
    let ids = Vec::from_iter((1..600).map(|hlc| TxnId::new(Epoch(1), Hlc(hlc), PEER, TxnShape::default())));
    let is_large = |id: TxnId| (200..300).contains(&id.hlc().0);
    let large = Blob { bytes: vec![0; 10 << 20].into(), ..Blob::default() };
    let missing = |id: &TxnId| Missing { id: *id, keys: vec![key.clone()], sources: NodeSet::from_iter([PEER]) };
    let mut catch_up = CatchUp { queue: ids.iter().map(missing).collect(), ..CatchUp::default() };
    catch_up.fetch_next(cx);

    let mut requests = VecDeque::new();
    let mut propagated = Vec::new();
    loop {
        let before = propagated.len();
        for effect in cx.out.drain() {
            match effect {
                Effect::Send { message: Message::Request(request), .. } => requests.push_back(request),
                Effect::Propagate(propagate) => propagated.push(propagate.txn_id),
                other => panic!("{other:?}"),
            }
        }
        assert!(propagated[before..].iter().filter(|id| is_large(**id)).count() <= 5);
        let Some(Request { txn_id, verb, .. }) = requests.pop_front() else { break };
        let verb = match verb {
            Verb::CheckStatus(_) => report(&key, if is_large(txn_id) { large.clone() } else { Blob::default() }),
            _ => ReplyVerb::Settled(Default::default()),
        };
        catch_up.on_reply(cx, PEER, Reply { txn_id, ballot: Ballot::MAX, verb });
    }
    assert_eq!(propagated, ids);
}

#[test]
fn an_idle_node_asks_its_large_replica_sets_in_every_fourth_survey() {
    let ring = Vec::from_iter((1..=4).map(NodeId).zip(Topology::even_tokens(4)));
    let config = CoordinatorConfig::new(NodeId(1), Arc::new(Topology::ring(Epoch(1), &ring).unwrap()));
    let hlc = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
    hlc.reserved(Hlc(10_000_000));
    let now = Now { mono: Micros(1), wall: Micros(1_000_000) };
    let cx = &mut CatchUpEnv { now, hlc: &hlc, config: &config, out: &mut Effects::default() };
    let mut catch_up = CatchUp::default();
    let largest_asked = [(); 9].map(|()| {
        catch_up.tick(cx);
        let mut largest = 0;
        for effect in Vec::from_iter(cx.out.drain()) {
            let Effect::Send { to, message: Message::Request(Request { txn_id, .. }) } = effect else { continue };
            largest = largest.max(to.len());
            for from in to.iter() {
                let verb = ReplyVerb::Settled(Default::default());
                catch_up.on_reply(cx, from, Reply { txn_id, ballot: Ballot::ZERO, verb });
            }
        }
        largest
    });
    assert_eq!(largest_asked, [4, 2, 2, 2, 4, 2, 2, 2, 4]);
}
