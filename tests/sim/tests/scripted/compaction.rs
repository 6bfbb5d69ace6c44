//! A restart right after a compaction, which must have checkpointed the rows.

use crate::scripted::kit::*;
use sim::{Mutant, Script, Setting};

/// Node 3 deletes the records of the first of two writes, and restarts. Returns whether it still has both.
fn keeps_both_writes(is_collected: bool, mutant: Option<Mutant>) -> bool {
    let mut script = Script::new(Setting { mutant, ..quiet() });
    let first = script.begin(1, 0, 0b1);
    script.run_for(300);
    let records = script.journal_len(3);
    if is_collected {
        for _ in 0..4 {
            script.sync_point(1);
            script.run_for(30);
        }
    }
    assert_eq!(script.commands(3, first).is_empty(), is_collected);
    let second = script.begin(1, 0, 0b1);
    script.run_for(100);
    script.compact(3, records);
    run_until(&mut script, 100, |script| script.counters().get("log compacted") == 1).expect("compaction ends");
    script.kill(3);
    script.start(3);
    script.list(3, 0) == [first, second]
}

#[test]
fn a_collected_write_outlives_its_records() {
    assert!(keeps_both_writes(true, None));
    assert!(!keeps_both_writes(true, Some(Mutant::LogGoesBeforeRows)));
}

#[test]
fn a_write_that_is_copied_behind_a_later_one_survives_a_restart() {
    assert!(keeps_both_writes(false, None));
    assert!(!keeps_both_writes(false, Some(Mutant::LogGoesBeforeRows)));
}
