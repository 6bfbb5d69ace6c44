//! The records that the stores of a node share.

use crate::scripted::kit::*;
use sim::{Script, Setting};

/// Two transactions on all four stores. Node 3 has applied the first, and has only voted on the second.
fn with_two_transactions() -> (Script, [u32; 2]) {
    let mut script = Script::new(Setting { store_count: 4, ..quiet() });
    script.use_encodings();
    rule(&mut script, |m| hold_if(m.owner == 2 && m.name == "Apply"));
    let txns = [1, 2].map(|node| {
        let txn = script.begin(node, 0b1111, 0b1111);
        script.run_for(30);
        txn
    });
    (script, txns)
}

#[test]
fn only_one_store_journals_a_body_or_an_outcome() {
    let (script, _) = with_two_transactions();
    // On each of three nodes, three stores refer to two definitions and one outcome.
    assert_eq!(script.counters().get("record shared"), 27);
    assert!(script.counters().get("deps refer to their route") >= 12, "each store has applied the first");
    script.finish();
}

#[test]
pub(crate) fn commands_survive_the_compaction_of_any_prefix_of_the_journal() {
    for count in 1..=with_two_transactions().0.journal_len(3) {
        let (mut script, txns) = with_two_transactions();
        let before = txns.map(|txn| script.commands(3, txn));
        script.compact(3, count);
        run_until(&mut script, 100, |script| script.counters().get("log compacted") == 1).expect("compaction ends");
        script.kill(3);
        script.start(3);
        assert_eq!(txns.map(|txn| script.commands(3, txn)), before, "without {count} records");
        script.finish();
    }
}
