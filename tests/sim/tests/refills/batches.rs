//! A unique index that is created while a logged batch on its table is unfinished.

use super::script::{Script, assert_only_the_mutant_fails, nodes};
use quorum::hardened::Mutant;
use quorum::{Failure, Outcome};

const INDEX: &str = "CREATE UNIQUE INDEX by_v ON q.u (v)";

/// A batch has written the quorum table, and three nodes keep failing to write the transactional one.
fn with_an_unfinished_batch(mutant: Option<Mutant>) -> Script {
    let mut script = Script::latest(&[0, 1, 2], mutant);
    script.alter(
        "CREATE TABLE q.u (p int PRIMARY KEY, v int) WITH transactional_mode = 'full' AND keep_deletions = true",
    );
    script.stop(3);
    assert!(matches!(script.try_batch_on(0, &["t", "u"], 1), Some(Outcome::Failed(Failure::Timeout { .. }))));
    script.start(3);
    script
}

fn may_build(script: &Script, version: u64) -> bool {
    script.node(3).holders_of_batches_before(version).is_empty()
}

#[test]
fn a_build_waits_for_a_batch_that_is_being_replayed() {
    assert_only_the_mutant_fails(Mutant::IndexOvertakesBatch, |mutant| {
        let mut script = with_an_unfinished_batch(mutant);
        let version = script.alter(INDEX);
        script.wait();
        may_build(&script, version)
    });
}

#[test]
fn a_build_waits_for_holders_that_are_down() {
    assert_only_the_mutant_fails(Mutant::IndexIgnoresAbsentHolder, |mutant| {
        let mut script = with_an_unfinished_batch(mutant);
        for node in 0..3 {
            script.stop(node);
        }
        let version = script.alter(INDEX);
        script.wait();
        may_build(&script, version)
    });
}

#[test]
fn a_build_goes_on_once_a_stored_batch_has_ended_and_no_other_begins() {
    let mut script = with_an_unfinished_batch(None);
    let version = script.alter(INDEX);
    assert!(matches!(script.try_batch_on(3, &["t", "u"], 2), Some(Outcome::Failed(Failure::Invalid(_)))));
    for node in 0..3 {
        script.stop(node);
        script.start(node);
    }
    script.wait();
    // Their replays have passed the batch to the fourth node.
    assert_eq!(script.node(3).holders_of_batches_before(version), nodes(&[0, 1, 2, 3]));
    for host in &mut script.hosts {
        host.reaches_accord = true;
    }
    script.wait();
    assert!(may_build(&script, version));
}
