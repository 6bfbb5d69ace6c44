//! Long executions, which the host runs on another thread.

use crate::rules::stage::*;
use protocol::message::{EphemeralReadDeps, ReplyVerb};
use protocol::*;

fn decided(offloads: bool) -> Stage {
    let mut stage = Stage::write(3);
    if offloads {
        stage.coordinator.offload_computations();
    }
    for node in 1..=3 {
        stage.vote(node, deps(&[]));
    }
    stage
}

#[test]
fn an_execution_by_the_host_has_the_same_effects_once() {
    let inline = decided(false).data(1, &[key(1)]);
    let mut stage = decided(true);
    assert!(stage.data(1, &[key(1)]).nothing());
    assert!(stage.data(2, &[key(1)]).nothing());
    let executed = stage.coordinator.next_computation().expect("queued").run();
    assert!(stage.coordinator.next_computation().is_none());
    let done = stage.turn(vec![executed.clone()]);
    assert!(done.sends("Apply"));
    assert_eq!((done.answer(), done.verb()), (inline.answer(), inline.verb()));
    assert!(stage.turn(vec![executed]).nothing());
}

#[test]
fn a_write_is_applied_although_its_execution_outlasts_its_client() {
    let mut stage = decided(true);
    stage.data(1, &[key(1)]);
    assert_eq!(stage.wait(stage.config.client_deadline).answer(), Some(&ClientOutcome::Unknown));
    let executed = stage.coordinator.next_computation().expect("queued").run();
    assert!(stage.turn(vec![executed]).sends("Apply"));
}

#[test]
fn a_read_is_executed_only_while_its_client_waits() {
    for is_late in [false, true] {
        let (mut stage, _) = Stage::read(1);
        stage.coordinator.offload_computations();
        let named =
            EphemeralReadDeps { deps: Deps::NONE, data: Some(vec![(key(1), Bytes::default())]), gc_before: None };
        assert!(stage.reply(1, ReplyVerb::EphemeralReadDeps(named)).nothing());
        if is_late {
            stage.wait(stage.config.client_deadline);
            assert!(stage.coordinator.next_computation().is_none());
        } else {
            let executed = stage.coordinator.next_computation().expect("queued").run();
            assert!(matches!(stage.turn(vec![executed]).answer(), Some(ClientOutcome::Applied { .. })));
        }
        assert!(stage.coordinator.is_empty());
    }
}
