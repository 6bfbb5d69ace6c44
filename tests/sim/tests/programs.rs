//! Random runs with keys from references, views, unique indexes, row images and interactive transactions.

use sim::{Generator, Overrides, Summary, run_seed};

fn programs() -> Overrides {
    Overrides { generator: Some(Generator::Programs), ..Overrides::default() }
}

/// Runs at least `seeds`, and further ones until each kind of event has occurred.
fn assert_programs_are_clean(seeds: u64) {
    let mut missing = vec![
        "TRUNCATE sent",
        "build during a move",
        "build failed",
        "build task failed",
        "commit replayed",
        "conflict",
        "duplicate refused",
        "image compared",
        "index built",
        "members share a key of a view",
        "miss with a request id",
        "null key refused",
        "request repeated",
        "stale writer refused",
        "trial replayed",
        "two builders at once",
        "view built",
        "view compared",
        "view dropped",
    ];
    let mut summary = Summary::default();
    while summary.seeds < seeds || !missing.is_empty() {
        assert!(summary.seeds < seeds + 200, "no run has covered {missing:?}");
        summary.take(run_seed(summary.seeds + 1, &programs(), None));
        assert_eq!(summary.failures, []);
        missing.retain(|name| summary.counters.get(&format!("programs: {name}")) == 0);
    }
    for name in ["outcome told", "disk rebuilt"] {
        assert!(summary.counters.get(name) > 0, "no run has covered {name}");
    }
    let unfinished = summary.counters.get("programs: replay ended by a write that read an unwatched view");
    assert!(unfinished * 20 <= summary.seeds, "{unfinished} runs were replayed only in part");
}

#[test]
fn programs_and_builds_match_the_reference_under_faults() {
    assert_programs_are_clean(40);
}

#[test]
fn a_seed_gives_the_same_programs_twice() {
    for seed in 1..=3 {
        assert_eq!(run_seed(seed, &programs(), None), run_seed(seed, &programs(), Some(&mut |_| ())));
    }
}

mod exhaustive {
    #[test]
    #[ignore = "needs an optimised build"]
    fn more_programs() {
        super::assert_programs_are_clean(2000);
    }
}
