//! Random runs have no violations, and a seed determines its run.

use sim::{FaultClass, Generator, Overrides, Summary, run_seed};

fn clean(generator: Generator, seeds: u64) -> Summary {
    let overrides = Overrides { generator: Some(generator), ..Overrides::default() };
    let mut summary = Summary::default();
    for seed in 1..=seeds {
        summary.take(run_seed(seed, &overrides, None));
    }
    assert_eq!(summary.failures, [], "{generator:?}");
    summary
}

#[test]
fn topology_and_schema_change_safely_under_faults() {
    assert_reshaping_is_safe(10);
}

fn assert_reshaping_is_safe(seeds: u64) {
    let (overrides, mut summary) =
        (Overrides { generator: Some(Generator::Reshape), ..Overrides::default() }, Summary::default());
    for seed in 1..=seeds {
        summary.take(run_seed(seed, &overrides, None));
    }
    let changes = ["node fenced", "node left", "epoch with learners", "entries streamed", "cells outdated"];
    let mut further = seeds + 1..=seeds + 40;
    for name in changes.into_iter().chain(["job failed", "dropped table refused", "message held for its epoch"]) {
        while summary.counters.get(name) == 0 {
            let seed = further.next().unwrap_or_else(|| panic!("no run has covered: {name}"));
            summary.take(run_seed(seed, &overrides, None));
        }
    }
    assert!(summary.failures.is_empty(), "{:?}", summary.failures);
}

#[test]
fn runs_with_a_reorder_buffer_are_clean() {
    assert_reordering_is_safe(60);
}

fn assert_reordering_is_safe(seeds: u64) {
    let (overrides, mut summary) = (Overrides { reorder: 12, ..Overrides::default() }, Summary::default());
    for seed in 1..=seeds {
        summary.take(run_seed(seed, &overrides, None));
    }
    assert_eq!(summary.failures, []);
}

#[test]
fn sim_swarm_is_clean() {
    assert_swarms_are_clean(100);
}

fn assert_swarms_are_clean(seeds: u64) {
    let summary = clean(Generator::Swarm, seeds);
    assert!(summary.counters.get("crash") > 0 && summary.counters.get("eviction reload") > 0);
    assert_eq!(summary.distinct_traces() as u64, seeds);
}

/// Every fault class occurs, and a quorum finishes its work while the other nodes are dead, cannot send or cannot
/// receive.
#[test]
fn sim_storm_is_clean_and_complete() {
    assert_storms_are_clean_and_complete(200);
}

fn assert_storms_are_clean_and_complete(seeds: u64) {
    let summary = clean(Generator::Storm, seeds);
    for class in FaultClass::ALL {
        assert!(summary.counters.get(&class.counter()) > 0, "{class:?}");
    }
    for counted in ["log torn", "unsynced log kept", "unsynced log lost", "healed Dead", "healed Mute", "healed Deaf"] {
        assert!(summary.counters.get(counted) > 0, "{counted}");
    }
    for counted in ["progress checked beside faulty nodes", "store called directly", "restore continued"] {
        assert!(summary.counters.get(counted) > 0, "{counted}");
    }
    assert!(summary.counters.get("clock outvoted") > 0, "the timekeepers compare their clocks");
    assert!(summary.rests().is_some_and(|[_, _, most]| most > 0));
}

#[test]
fn lost_disks_are_rebuilt_with_every_replication_factor() {
    assert_lost_disks_are_rebuilt(80);
}

fn assert_lost_disks_are_rebuilt(seeds: u64) {
    let summary = clean(Generator::LostDisk, seeds);
    for factor in [1, 2, 3, 5] {
        assert!(summary.counters.get(&format!("disk lost with factor {factor}")) > 0, "{factor}");
    }
}

#[test]
fn sim_island_is_clean_and_recovers() {
    let summary = clean(Generator::Island, 300);
    for branch in ["FoundAccepted", "FoundCommitted", "FoundStable", "FoundApplied", "ProposedAtId", "RejectedByVotes"]
    {
        assert!(summary.counters.get(&format!("recovery {branch}")) > 0, "{branch}");
    }
}

#[test]
fn sim_duel_is_clean() {
    clean(Generator::Duel, 300);
}

#[test]
fn sim_orphan_is_clean() {
    clean(Generator::Orphan, 300);
}

/// Without faults, the fast path dominates and no message is lost.
#[test]
fn sim_calm_takes_the_fast_path() {
    let summary = clean(Generator::Calm, 300);
    assert!(summary.counters.get("path fast") > summary.counters.get("path slow"));
    assert_eq!(summary.counters.get("message lost"), 0);
}

#[test]
fn same_seed_same_trace() {
    assert_seeds_repeat(20);
}

fn assert_seeds_repeat(seeds: u64) {
    for seed in 1..=seeds {
        let overrides = Overrides::default();
        let (one, other) = (run_seed(seed, &overrides, None), run_seed(seed, &overrides, None));
        assert_eq!(one, other, "seed {seed}");
    }
}

#[test]
fn printing_a_trace_changes_nothing() {
    let mut lines = 0;
    let mut print = |_: &str| lines += 1;
    let printed = run_seed(11, &Overrides::default(), Some(&mut print));
    assert_eq!(printed, run_seed(11, &Overrides::default(), None));
    assert!(lines > 10);
}

mod exhaustive {
    use super::*;

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_reshaping() {
        assert_reshaping_is_safe(40);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_reordering() {
        assert_reordering_is_safe(300);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_storms() {
        assert_storms_are_clean_and_complete(500);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_repeated_seeds() {
        assert_seeds_repeat(100);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_swarms() {
        assert_swarms_are_clean(300);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_lost_disks() {
        assert_lost_disks_are_rebuilt(200);
    }
}
