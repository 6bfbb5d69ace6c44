//! Random runs with a consumer of the feed.

use sim::{Counters, Generator, Overrides, run_seed};

/// Checks that the consumer has read more changes during the faults than there are seeds, and returns the sums.
fn run(generator: Option<Generator>, seeds: u64) -> Counters {
    let overrides = Overrides { generator, has_feed: true, ..Overrides::default() };
    let mut sums = Counters::default();
    // A seed of quorum tables has no feed, so its run would repeat that of the default seed.
    for seed in (1..=seeds).filter(|seed| overrides.quorum_options(*seed).is_none()) {
        let report = run_seed(seed, &overrides, None);
        assert_eq!(report.violation, None, "seed {seed}");
        sums.merge(&report.counters);
    }
    let during_faults = sums.get("feed change during faults");
    assert!(during_faults > seeds, "only {during_faults} changes were read during faults");
    sums
}

#[test]
fn the_feed_equals_the_history_under_the_default_faults() {
    run(None, 150);
}

#[test]
fn the_feed_equals_the_history_while_nodes_join_and_leave() {
    run(Some(Generator::Reshape), 5);
}

#[test]
fn the_feed_equals_the_history_during_a_rebuild_or_reports_a_gap() {
    let sums = run(Some(Generator::LostDisk), 50);
    assert!(sums.get("feed change during a rebuild") > 50, "{sums:?}");
    assert!(sums.get("feed gap") > 0, "{sums:?}");
}

mod exhaustive {
    use super::*;

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_joins_and_departures() {
        run(Some(Generator::Reshape), 25);
    }
}
