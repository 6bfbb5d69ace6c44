//! An attempt of a write that arrives after its shard has moved.

use super::{Outcome, Scene, check};
use crate::Driver;
use crate::reshape::Founding;
use crate::script::Ruling;
use protocol::stamp::Change;
use protocol::{ClientOutcome, Mutant, NodeId, NotApplied};

/// The newer write has no vote of the node `missed`. The lists then go from one replication factor to another.
fn late_attempt(missed: u32, [before, after]: [u32; 2], mutant: Option<Mutant>) -> Outcome {
    let mut scene = Scene::new(Founding::new(3, before), mutant);
    let [older, newer] = [(); 2].map(|()| scene.world.draft_scripted(Driver::Python, 0b1, Change::Assigns));
    let is_lost = move |to: NodeId, name: &str| before > 1 && to.0 == missed && name == "PreAccept";
    scene.world.network.rule =
        Some(Box::new(move |_, to, message| if is_lost(to, message.name()) { Ruling::Drop } else { Ruling::Pass }));
    let newer = scene.world.attempt_scripted(newer, NodeId(missed % 3 + 1));
    scene.until_world("the answer", |world| world.workload.is_ok(newer))?;
    scene.world.network.rule = None;
    scene.alter(1, after.into());
    scene.until("the move", |cluster| cluster.metadata.moving.is_some())?;
    scene.settle()?;
    let older = scene.world.attempt_scripted(older, NodeId(1));
    scene.until_world("the objection", |world| world.answers.contains_key(&older))?;
    let answer = scene.world.answers[&older].clone();
    scene.finish()?;
    assert!(matches!(answer, ClientOutcome::NotApplied(NotApplied::Objected(_))), "{answer:?}");
    Ok(())
}

#[test]
fn a_write_from_before_a_move_does_not_undo_one_that_the_remaining_replica_has_missed() {
    for missed in 1..=3 {
        check(|mutant| late_attempt(missed, [3, 1], mutant), &[]);
    }
}

#[test]
fn new_replicas_do_not_vote_for_a_write_from_before_their_move() {
    check(|mutant| late_attempt(1, [1, 3], mutant), &[(Mutant::AppliedRivalIgnored, "T-RESEND")]);
}
