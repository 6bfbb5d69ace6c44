//! Random runs with keys from references, views, unique indexes, row images and interactive transactions.

use sim::{Case, Generator, Mutant, Overrides, Summary, run_seed};

fn programs() -> Overrides {
    Overrides { generator: Some(Generator::Programs), ..Overrides::default() }
}

/// Runs at least `seeds`, and further ones until each kind of event has occurred.
fn assert_programs_are_clean(seeds: u64) {
    let mut missing = vec![
        "check: complete",
        "check: read of a view",
        "check: write in flight",
        "disk rebuilt",
        "ledger: column renamed",
        "ledger: column widened",
        "ledger: keyspace returned",
        "ledger: required value compared",
        "ledger: row of a view compared",
        "ledger: rows of a job that is done",
        "ledger: rows that a job has left",
        "ledger: table renamed",
        "ledger: table returned",
        "outcome told",
        "programs: TRUNCATE sent",
        "programs: build during a move",
        "programs: build failed",
        "programs: build task failed",
        "programs: column dropped",
        "programs: commit replayed",
        "programs: composite keys",
        "programs: conflict",
        "programs: duplicate refused",
        "programs: image compared",
        "programs: index built",
        "programs: many keys",
        "programs: members share a key of a view",
        "programs: miss with a request id",
        "programs: null key refused",
        "programs: refused by a strict table",
        "programs: request repeated",
        "programs: stale writer refused",
        "programs: trial replayed",
        "programs: two builders at once",
        "programs: view built",
        "programs: view compared",
        "programs: view dropped",
        "programs: write paused",
    ];
    let mut summary = Summary::default();
    while summary.seeds < seeds || !missing.is_empty() {
        assert!(summary.seeds < seeds + 200, "no run has covered {missing:?}");
        summary.take(run_seed(summary.seeds + 1, &programs(), None));
        assert_eq!(summary.failures, []);
        missing.retain(|name| summary.counters.get(name) == 0);
    }
    let unfinished = summary.counters.get("programs: replay ended by an excused write");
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

#[test]
fn the_case_file_of_a_failing_run_replays_it() {
    let overrides = Overrides { mutant: Some(Mutant::MissForgotten), ..programs() };
    let case = (1..=20).find_map(|seed| Case::record(seed, &overrides)).expect("a random run exposes the bug");
    let stored: Case = toml::from_str(&toml::to_string(&case).expect("a case is TOML")).expect("it parses");
    let replayed = stored.replay(None).expect("it is valid").violation;
    assert_eq!(replayed.map(|found| found.verdict), Some(case.verdict));
}

mod exhaustive {
    #[test]
    #[ignore = "needs an optimised build"]
    fn more_programs() {
        super::assert_programs_are_clean(2000);
    }
}
