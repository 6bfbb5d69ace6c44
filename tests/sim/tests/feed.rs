//! Random runs with a consumer of the feed.

use sim::{Generator, Overrides, run_seed};

#[test]
fn the_feed_equals_the_history_under_each_kind_of_fault() {
    let mut during_faults = 0;
    for (generator, seeds) in [(None, 150), (Some(Generator::Reshape), 10), (Some(Generator::LostDisk), 50)] {
        let overrides = Overrides { generator, has_feed: true, ..Overrides::default() };
        let mut changes = 0;
        for seed in 1..=seeds {
            let report = run_seed(seed, &overrides, None);
            assert_eq!(report.violation, None, "{generator:?}, seed {seed}");
            changes += report.counters.get("feed change");
            during_faults += report.counters.get("feed change during faults");
        }
        assert!(changes > seeds, "{generator:?} read only {changes} changes");
    }
    assert!(during_faults > 100, "only {during_faults} changes were read during faults");
}
