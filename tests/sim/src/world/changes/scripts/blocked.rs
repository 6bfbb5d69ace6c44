//! Garbage collection beside a keyspace that has no quorum without a fenced node.

use super::super::Purpose;
use super::{Outage, Outcome, Scene, with_small_journals};
use crate::list_append::Operation;
use crate::reshape::simple;
use crate::script::Ruling;
use protocol::message::{Message, Request, Verb};
use protocol::{Key, NodeId, TxnKind};

#[test]
fn a_transaction_that_spans_a_blocked_keyspace_keeps_no_garbage_of_another() -> Outcome {
    let mut scene = Scene::new(with_small_journals(3), None);
    for text in [&format!("CREATE KEYSPACE side WITH {}", simple(2)), "CREATE TABLE side.probe (k int PRIMARY KEY)"] {
        scene.world.run_ddl(NodeId(1), text);
        scene.run_for(1000)?;
    }
    let side = &scene.world.hosts[0].published.keyspaces["side"];
    let topology = &scene.world.nodes[0].topology;
    let mut keys = Vec::from_iter([false, true].map(|is_blocked| {
        let mut keys = (0..=u8::MAX).map(|nth| Key::new(side.replication.group(), side.tables["probe"].id, &[0, nth]));
        keys.find(|key| topology.replicates(NodeId(3), key) == is_blocked).expect("a key in each shard")
    }));
    keys.sort();
    // The transaction commits, but its outcome never reaches a quorum of the shard with node 3.
    scene.world.network.rule = Some(Box::new(|_, to, message| match message {
        Message::Request(Request { verb: Verb::Apply(_), .. }) if to == NodeId(3) => Ruling::Hold,
        _ => Ruling::Pass,
    }));
    let body = Operation { number: u32::MAX / 2, reads: 1, appends: 1 }.to_body();
    scene.world.start(NodeId(1), Purpose::Probe(keys[0].table, false), (TxnKind::Write, keys, body));
    scene.until_world("the outcome", |world| !world.network.held.is_empty())?;
    scene.world.network.rule = None;
    scene.world.network.held.clear();
    scene.fence(3, Outage::Dead, 1)?;
    scene.write(1)?;
    let mut ids = scene.world.ghost.txns.keys().copied();
    let last = ids.rfind(|id| id.kind() == TxnKind::Write).expect("the last write");
    scene.until_world("the collection of the last write", |world| {
        world.nodes[0].stores.iter().all(|store| store.machine.survivors([last].into_iter()).is_empty())
    })?;
    let report = scene.world.nodes[0].stores[0].machine.report();
    assert!(report.gc_before < Some(last.hlc()), "the transaction holds back the shard of nodes 1 and 2");
    scene.world.end_outage(NodeId(3));
    scene.finish()
}
