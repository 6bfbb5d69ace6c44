//! Random runs with a continuous backup.

use sim::{Generator, Overrides, Summary, run_seed};

fn capture() -> Overrides {
    Overrides { generator: Some(Generator::Capture), ..Overrides::default() }
}

/// Runs at least `seeds`, and further ones until each kind of event has occurred.
fn assert_captures_are_clean(seeds: u64) {
    let mut missing = vec![
        "changes trimmed",
        "cluster restored",
        "command killed",
        "consumer too old",
        "gap",
        "graft continued",
        "graft restored",
        "keyspace hindered",
        "late write",
        "moment lost",
        "pruned",
        "restore continued",
        "rival refused",
        "snapshot consumed",
        "snapshot without a keyspace",
        "went on without a node",
    ];
    let mut summary = Summary::default();
    while summary.seeds < seeds || !missing.is_empty() {
        assert!(summary.seeds < seeds + 200, "no run has covered {missing:?}");
        summary.take(run_seed(summary.seeds + 1, &capture(), None));
        assert_eq!(summary.failures, []);
        missing.retain(|name| summary.counters.get(&format!("capture: {name}")) == 0);
    }
}

#[test]
fn a_capture_restores_what_it_offers_under_faults() {
    assert_captures_are_clean(40);
}

#[test]
fn a_seed_gives_the_same_capture_twice() {
    for seed in 1..=3 {
        assert_eq!(run_seed(seed, &capture(), None), run_seed(seed, &capture(), Some(&mut |_| ())));
    }
}

mod exhaustive {
    #[test]
    #[ignore = "needs an optimised build"]
    fn more_captures() {
        super::assert_captures_are_clean(1000);
    }
}
