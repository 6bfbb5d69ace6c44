//! Writes that a driver sends twice, or that arrive after its newer ones.

use crate::scripted::bundles::{block_key_0, two_shards};
use crate::scripted::kit::*;
use protocol::stamp::Change::{Adjusts, Assigns};
use protocol::stamp::Objection;
use protocol::{ClientOutcome, NotApplied};
use sim::Driver::{Node, Python};
use sim::Script;

/// Waits for the answer to `op`. Returns `None` if it is applied.
fn objection_to(script: &mut Script, op: u32) -> Option<Objection> {
    run_until(script, 1400, |script| script.answer(op).is_some()).expect("the attempt is answered");
    match script.answer(op) {
        Some(ClientOutcome::NotApplied(NotApplied::Objected(objection))) => Some(objection),
        Some(ClientOutcome::Applied { .. }) => None,
        other => panic!("op {op} is {other:?}"),
    }
}

fn send(script: &mut Script, write: usize, node: u32) -> Option<Objection> {
    let op = script.attempt(write, node);
    objection_to(script, op)
}

/// Node 3 misses both the repeated write and the newer one, and then reads the first attempt from its socket.
#[test]
pub(crate) fn attempt_from_a_frozen_node_does_not_undo_a_newer_write() {
    for (driver, ticks, objection) in
        [(Python, 1, Objection::Overtaken), (Node, 1, Objection::Replaced), (Node, 5000, Objection::Overtaken)]
    {
        let mut script = Script::new(setting());
        rule(&mut script, |m| hold_if(m.to == 3));
        let first = script.draft(driver, 0b1, Assigns);
        script.run_for(ticks);
        for _ in 0..2 {
            let newer = script.draft(driver, 0b1, Assigns);
            assert_eq!(send(&mut script, newer, 1), None);
        }
        script.release();
        assert_eq!(send(&mut script, first, 3), Some(objection));
        script.finish();
    }
}

/// Node 3 is killed at each tick of the first attempt, and the driver resends at once or much later.
#[test]
pub(crate) fn resent_transfer_is_applied_once() {
    for (ticks, pause) in (0..10).flat_map(|ticks| [(ticks, 0), (ticks, 3000)]) {
        let mut script = Script::new(sim::Setting { progress: 50, ..setting() });
        let transfer = script.draft(Python, 0b11, Adjusts);
        script.attempt(transfer, 3);
        script.run_for(ticks);
        script.kill(3);
        script.run_for(pause);
        let objection = send(&mut script, transfer, 1);
        assert!(matches!(objection, None | Some(Objection::Repeated)), "{objection:?}");
        script.run_for(3000);
        assert_eq!([0, 1].map(|key| script.list(1, key).len()), [1, 1]);
        script.finish();
    }
}

#[test]
pub(crate) fn restarted_replicas_refuse_an_attempt_from_before() {
    let mut script = Script::new(setting());
    let transfer = script.draft(Python, 0b1, Adjusts);
    assert_eq!(send(&mut script, transfer, 1), None);
    script.run_for(100);
    for node in [1, 2] {
        script.kill(node);
        script.start(node);
    }
    rule(&mut script, |m| hold_if(m.to == 3));
    assert_eq!(send(&mut script, transfer, 1), Some(Objection::TooOld));
    let next = script.draft(Python, 0b1, Adjusts);
    assert_eq!(send(&mut script, next, 1), None);
    script.finish();
}

/// Only node 2 has voted for the older write when it restarts. A vote of node 1 that comes after the newer write
/// would place the older one behind it.
#[test]
pub(crate) fn restarted_replica_holds_a_newer_write_for_an_unfinished_one() {
    let mut script = Script::new(sim::Setting { timeout: 200, deadline: 5000, ..quiet() });
    rule(&mut script, |m| hold_if(m.is(&["PreAccept"]) && (m.owner, m.to) != (1, 2)));
    let older = script.draft(Python, 0b1, Assigns);
    let older = script.attempt(older, 1);
    script.run_for(10);
    script.kill(2);
    script.start(2);
    script.run_for(1);
    let newer = script.draft(Python, 0b1, Assigns);
    let newer = script.attempt(newer, 3);
    script.run_for(5);
    release(&mut script, |m| m.owner == 3 && m.to != 1);
    script.run_for(20);
    assert_eq!(count(&script, 2, id_of(&script, newer), "PreAcceptOk"), 0);
    release(&mut script, |m| m.owner == 1 && m.to == 1);
    script.run_for(300);
    script.release();
    assert_eq!([older, newer].map(|op| objection_to(&mut script, op)), [None, None]);
    script.finish();
}

/// The third increment of key 1 is deferred, and runs again with its stamp while key 0 still blocks the bundle.
#[test]
fn split_bundle_tells_its_applied_members_from_the_deferred_one() {
    let mut script = Script::new(two_shards());
    block_key_0(&mut script);
    let writes = [0b1, 0b10, 0b10, 0b10].map(|keys| script.draft(Python, keys, Adjusts));
    let [stuck, free @ ..] = writes.map(|write| script.attempt(write, 1));
    assert_eq!(free.map(|op| objection_to(&mut script, op)), [None; 3]);
    assert_eq!(send(&mut script, writes[1], 2), Some(Objection::Repeated));
    assert_eq!((script.answer(stuck), script.list(1, 1)), (None, free.to_vec()));
    assert_eq!(["BundleSplit", "Unbundled"].map(|name| script.counters().get(name)), [1, 1]);
    script.finish();
}
