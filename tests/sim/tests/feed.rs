//! Random runs with a consumer of the feed.

use sim::{Generator, Overrides, run_seed};

#[test]
fn the_feed_equals_the_history_under_each_kind_of_fault() {
    for (generator, seeds) in [(None, 150), (Some(Generator::Reshape), 25), (Some(Generator::LostDisk), 25)] {
        let overrides = Overrides { generator, has_feed: true, ..Overrides::default() };
        let mut during_faults = 0;
        for seed in 1..=seeds {
            let report = run_seed(seed, &overrides, None);
            assert_eq!(report.violation, None, "{generator:?}, seed {seed}");
            during_faults += report.counters.get("feed change during faults");
        }
        assert!(during_faults > seeds, "{generator:?} read only {during_faults} changes during its faults");
    }
}
