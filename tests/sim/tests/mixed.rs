//! Random runs in which the same nodes serve every kind of table.

use sim::{Feature, Features, Generator, Overrides, Summary, run_seed};

fn mixed(features: &[Feature]) -> Overrides {
    let features = Features::from_iter(features.iter().copied());
    Overrides { generator: Some(Generator::Mixed), features, ..Overrides::default() }
}

/// Runs `seeds` until `unmet` finds nothing, and fails if they do not suffice.
fn assert_met(overrides: &Overrides, mut seeds: impl Iterator<Item = u64>, unmet: impl Fn(&Summary) -> Vec<String>) {
    let mut summary = Summary::default();
    while !unmet(&summary).is_empty() {
        let seed = seeds.next().unwrap_or_else(|| panic!("{} seeds never reach {:?}", summary.seeds, unmet(&summary)));
        summary.take(run_seed(seed, overrides, None));
        assert_eq!(summary.failures, []);
        println!("unmet after seed {seed}: {:?}", unmet(&summary));
    }
}

fn uncounted(summary: &Summary, names: &[&str]) -> Vec<String> {
    names.iter().filter(|name| summary.counters.get(name) == 0).map(|name| (*name).to_owned()).collect()
}

/// This generator adds a capture only on request, so those pairs have a test of their own.
fn unmet_pairs(summary: &Summary, has_capture: bool) -> Vec<String> {
    let pairs = summary
        .unmet_pairs()
        .into_iter()
        .filter(|(one, other)| [one, other].contains(&&Feature::Capture) == has_capture);
    pairs.map(|pair| format!("{pair:?}")).collect()
}

#[test]
fn every_pair_of_features_meets() {
    // Some pairs are rare. Starting with seeds that have many only shortens the search.
    let seeds = [35, 19, 52, 54, 25, 5, 27, 12, 4, 44].into_iter().chain(1..=100);
    assert_met(&mixed(&[]), seeds, |summary| unmet_pairs(summary, false));
}

#[test]
fn conditions_are_linearizable_and_batches_stay_whole_under_faults() {
    let expected = [
        "batches that were whole or absent",
        "conditions that applied",
        "conditions that were false",
        "conditions with an unknown outcome",
        "disk rebuilt",
        "episodes beside batches",
        "quorum: batches that were replayed",
        "quorum: moves by agents",
        "reads at a level per data centre",
        "serial reads",
    ];
    assert_met(&mixed(&[Feature::Conditions, Feature::BatchLog]), 1..=40, |summary| uncounted(summary, &expected));
}

#[test]
fn a_change_of_mode_keeps_every_write_under_faults() {
    let expected = [
        "batches in several legs",
        "conditions that Accord applied during a change of mode",
        "conditions that quorums applied during a change of mode",
        "disk rebuilt",
        "listings of a quorum table",
        "quorum: moves by agents",
        "ranges converted",
        "ranges converted in part",
        "ranges thawed",
        "statements routed to Accord",
        "steps of a copier with an unknown outcome",
        "waits for a frozen range",
        "writes of logged batches through Accord",
    ];
    // A copier's unknown outcome is rare. Starting with a seed that has one only shortens the search.
    let seeds = [70].into_iter().chain(1..=100);
    let overrides = Overrides { has_programs: Some(false), ..mixed(&[Feature::ModeChange]) };
    assert_met(&overrides, seeds, |summary| uncounted(summary, &expected));
}

#[test]
fn views_follow_replayed_batches_and_changes_of_mode_under_faults() {
    let expected = [
        "programs: rows of q.events_by_v compared",
        "programs: rows of q.lists_by_v compared",
        "programs: write of the batch log",
    ];
    let overrides = mixed(&[Feature::Programs, Feature::BatchLog, Feature::ModeChange]);
    assert_met(&overrides, 1..=40, |summary| uncounted(summary, &expected));
}

#[test]
fn a_seed_gives_the_same_mixed_run_twice() {
    let all = mixed(&Feature::ALL);
    let first = run_seed(1, &all, None);
    assert_eq!(first.violation, None);
    assert_eq!(first, run_seed(1, &all, None));
}

#[test]
fn a_capture_meets_every_other_feature() {
    assert_met(&mixed(&Feature::ALL), 1..=40, |summary| unmet_pairs(summary, true));
}

mod exhaustive {
    use super::*;

    #[test]
    fn every_pair_of_features_meets_in_consecutive_seeds() {
        assert_met(&mixed(&[]), 1..=100, |summary| unmet_pairs(summary, false));
    }
}
