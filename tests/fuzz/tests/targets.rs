//! Replays each target's seeds and corpus, and a fixed number of their variants.

use fuzz::{Target, directory, measure_memory, replay, targets};
use std::collections::BTreeSet;
use std::fs;

/// Each `variant_count` keeps its test to a few seconds in a debug build.
fn check(target: &Target, variant_count: usize) {
    let outcomes = replay(target, variant_count).unwrap_or_else(|failure| {
        panic!("{} failed on an input from {}: b\"{}\"", target.name, failure.origin, failure.input.escape_ascii())
    });
    assert!(outcomes.len() > 10, "{}: the inputs do not exercise the target: {outcomes:?}", target.name);
}

#[test]
fn client_frames() {
    check(&targets::client_frames::TARGET, 7_000);
}

#[test]
fn cql() {
    check(&targets::cql::TARGET, 20_000);
}

#[test]
fn peer_messages() {
    check(&targets::peer_messages::TARGET, 20_000);
}

#[test]
fn journal() {
    check(&targets::journal::TARGET, 3_000);
}

#[test]
fn snapshots() {
    check(&targets::snapshots::TARGET, 10_000);
}

#[test]
fn config() {
    check(&targets::config::TARGET, 3_000);
}

#[test]
fn operations() {
    check(&targets::operations::TARGET, 400);
}

#[test]
fn paging() {
    check(&targets::paging::TARGET, 10_000);
}

#[test]
fn sets() {
    check(&targets::sets::TARGET, 2_000);
}

#[test]
fn stamps() {
    check(&targets::stamps::TARGET, 60_000);
}

#[test]
fn hardened() {
    check(&targets::hardened::TARGET, 5_000);
}

#[test]
fn programs() {
    check(&targets::programs::TARGET, 6_000);
}

#[test]
fn interactive() {
    check(&targets::interactive::TARGET, 2_000);
}

mod exhaustive {
    use super::*;

    #[test]
    fn every_edit_of_programs_and_states() {
        check(&targets::programs::TARGET, 1_000_000);
        check(&targets::interactive::TARGET, 1_000_000);
    }
}

/// A renamed target would otherwise lose its corpus unnoticed.
#[test]
fn every_corpus_directory_belongs_to_a_target() {
    let known: BTreeSet<_> = targets::all().into_iter().map(directory).collect();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/corpus")).expect("open the corpus") {
        let path = entry.expect("list the corpus").path();
        assert!(known.contains(&path), "{} belongs to no target", path.display());
    }
}

#[test]
fn allocator_reports_peak_and_total_memory() {
    let (_, memory) = measure_memory(|| {
        let first = vec![0u8; 100_000];
        drop(first);
        vec![0u8; 50_000]
    });
    assert!((100_000..110_000).contains(&memory.peak) && memory.total >= 150_000, "{memory:?}");
}
