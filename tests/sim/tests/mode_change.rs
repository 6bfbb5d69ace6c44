//! Random runs of a change of mode.

use sim::mode_change::{Report, run};

#[test]
fn a_change_keeps_every_write_under_faults() {
    let mut sum = Report::default();
    for seed in 0..12 {
        let report = run(seed);
        assert_eq!(report.violation, None, "seed {seed}");
        sum.add(&report);
    }
    let expected = [
        "batches in several legs",
        "changes that ended under faults",
        "conditions applied by Accord during the change",
        "conditions applied by quorums during the change",
        "conditions that were false",
        "conditions with an unknown outcome",
        "copies that the guard refused",
        "crashes",
        "listings",
        "lost disks",
        "moves",
        "ranges converted",
        "ranges converted in part",
        "ranges thawed",
        "serial reads",
        "statements routed to Accord",
        "waits for a frozen range",
        "writes of logged batches through Accord",
    ];
    assert!(expected.iter().all(|what| sum.counts.contains_key(what)), "{:?}", sum.counts);
}

#[test]
fn a_seed_determines_its_run() {
    assert_eq!(run(100), run(100));
}
