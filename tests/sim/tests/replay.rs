//! CQL runs have no violations under any generator, and cover the features that the replay oracle checks.

use sim::{Generator, Overrides, Summary, Work, run_seed};

fn clean(generator: Generator, seeds: u64) -> Summary {
    let overrides = Overrides { generator: Some(generator), work: Some(Work::Cql), ..Overrides::default() };
    let mut summary = Summary::default();
    (1..=seeds).for_each(|seed| summary.take(run_seed(seed, &overrides, None)));
    for (seed, found) in &summary.failures {
        println!("{generator:?} seed {seed}: {}: {}\n", found.checker, found.verdict);
    }
    assert!(summary.failures.is_empty(), "{generator:?}: {} fail", summary.failures.len());
    summary
}

#[test]
fn replay_swarm_is_clean_and_misses_nothing() {
    let missing = clean(Generator::Swarm, 300).counters.missing();
    assert!(!missing.iter().any(|name| name.starts_with("cql")), "{missing:?}");
}

#[test]
fn replay_calm_is_clean() {
    clean(Generator::Calm, 60);
}

#[test]
fn replay_island_is_clean() {
    clean(Generator::Island, 300);
}

#[test]
fn replay_duel_and_orphan_are_clean() {
    clean(Generator::Duel, 150);
    clean(Generator::Orphan, 150);
}

/// The workload is chosen from a separate random stream, so forcing list-append does not change a run that chose it
/// anyway.
#[test]
fn forcing_list_append_does_not_change_list_append_runs() {
    assert!(cql_runs_among(20) < 15, "too few runs were compared");
}

/// Compares the other runs of transactions with their forced twins.
fn cql_runs_among(seeds: u64) -> u64 {
    let lists = Overrides { work: Some(Work::ListAppend), ..Overrides::default() };
    let mut cql = 0;
    for seed in 1..=seeds {
        let drawn = run_seed(seed, &Overrides::default(), None);
        if drawn.counters.get("cql seeds") > 0 {
            cql += 1;
        } else if Overrides::default().quorum_options(seed).is_none() && drawn.counters.get("programs: seeds") == 0 {
            assert_eq!(drawn, run_seed(seed, &lists, None), "seed {seed}");
        }
    }
    cql
}

mod exhaustive {
    use super::*;

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_calm_runs() {
        clean(Generator::Calm, 300);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_forced_runs() {
        let cql = cql_runs_among(100);
        assert!((15..=45).contains(&cql), "{cql} of 100 runs use CQL");
    }
}
