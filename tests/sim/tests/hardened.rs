//! Runs of quorum and hardened tables with fixed seeds.

use quorum::hardened::{self, Mode, Mutant, Resolver, Unit};
use sim::hardened::{Check, Convergence, Misbehaviour, Options, Report, run};

fn table(mode: Mode) -> hardened::Options {
    hardened::Options { mode, ..hardened::Options::default() }
}

/// A run without faults or lies.
fn quiet(seed: u64, replicas: usize, table: hardened::Options, operations: u64) -> Options {
    let (misbehaviours, convergence) = (Vec::new(), Convergence::Repair);
    let drawn = Options::of_seed(seed, Some(replicas));
    let calm = Options { disk_losses: 0, moves: 0, ..drawn };
    Options {
        table: Some(table),
        misbehaviours,
        has_faults: false,
        convergence,
        operations,
        serial_operations: 0,
        ..calm
    }
}

fn passing(runs: impl IntoIterator<Item = Options>) -> Report {
    passing_until(runs, |_| false)
}

/// Stops before the end of `runs` once their sum `is_enough`.
fn passing_until(runs: impl IntoIterator<Item = Options>, is_enough: impl Fn(&Report) -> bool) -> Report {
    let mut sum = Report::default();
    for options in runs {
        let report = run(&options);
        assert_eq!(report.violations, [], "{options:?}");
        assert!(report.operations >= options.operations, "{options:?}");
        sum.merge(report);
        if is_enough(&sum) {
            break;
        }
    }
    sum
}

/// How many of its runs a test makes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Until they have reached all that the test is about.
    UntilCovered,
    All,
}

fn assert_reach(runs: impl IntoIterator<Item = Options>, paths: &[&str], extent: Extent) {
    let is_covered = |report: &Report| paths.iter().all(|path| report.count(path) > 0);
    let report = passing_until(runs, |report| extent == Extent::UntilCovered && is_covered(report));
    assert!(is_covered(&report), "one of {paths:?} is missing: {report}");
}

#[test]
fn each_misbehaviour_acts_alone_and_does_no_harm() {
    assert_each_misbehaviour_is_harmless(Extent::UntilCovered);
}

fn assert_each_misbehaviour_is_harmless(extent: Extent) {
    const SHORT: [(usize, Mode, u64); 2] = [(4, Mode::FullSym, 200), (4, Mode::HalfSym, 30)];
    const LONG: [(usize, Mode, u64); 4] =
        [(4, Mode::FullSym, 600), (7, Mode::FullSym, 200), (4, Mode::HalfSym, 150), (4, Mode::PublicKey, 30)];
    for (index, &lie) in (0..).zip(Misbehaviour::ALL) {
        let options = |(seed, (replicas, mode, operations)): (u64, _)| Options {
            misbehaviours: vec![lie],
            has_faults: seed % 2 == 0,
            ..quiet(seed, replicas, table(mode), operations)
        };
        let mut report = passing((4 * index..).zip(SHORT).map(options));
        if extent == Extent::All || report.acted.is_empty() {
            let is_enough = |report: &Report| extent == Extent::UntilCovered && !report.acted.is_empty();
            report.merge(passing_until((4 * index..).zip(LONG).map(options), is_enough));
        }
        assert_eq!(report.acted.keys().collect::<Vec<_>>(), [&lie]);
    }
}

fn assert_drawn_seeds_reach_the_slow_paths() {
    let paths = ["crashes", "read repairs", "hints delivered", "entries repaired", "further queries", "MAC fallbacks"];
    let shared = ["shared reads", "shared reads repeated", "lies about shared reads"];
    let all = [&paths[..], &["nodes caught", "clients caught", "proven reads"], &shared].concat();
    assert_reach((0..30).map(|seed| Options::of_seed(seed, None)), &all, Extent::All);
}

#[test]
fn scans_survive_liars_schema_changes_and_a_shifted_clock() {
    let report = passing((0..6).map(|seed| Options {
        misbehaviours: vec![Misbehaviour::StaleValue, Misbehaviour::Resurrection],
        has_faults: true,
        schema_changes: 4,
        has_shifted_clock: true,
        ..quiet(seed, 4, table(Mode::FullSym), 500)
    }));
    let paths = ["further pages of scans", "listings with invented partitions", "schema changes", "clocks corrected"];
    for path in paths {
        assert!(report.count(path) > 0, "{path}: {report}");
    }
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    let options = Options {
        misbehaviours: Misbehaviour::ALL.to_vec(),
        has_faults: true,
        ..quiet(1, 4, table(Mode::FullSym), 300)
    };
    assert_eq!(run(&options), run(&options));
}

#[test]
fn full_sym_verifies_no_signature_without_faults() {
    let report = passing([4, 7].map(|replicas| quiet(1, replicas, table(Mode::FullSym), 1000)));
    assert_eq!((report.count("verifications"), report.count("full reads")), (0, 0));
    assert!(report.count("shared reads") > 10 * report.count("shared reads repeated"), "{report}");
}

#[test]
fn one_more_liar_than_tolerated_causes_stale_reads() {
    for replicas in [4, 7] {
        let tolerated = |seed| Options {
            misbehaviours: vec![Misbehaviour::StaleCollusion],
            ..quiet(seed, replicas, table(Mode::FullSym), 300)
        };
        passing((0..3).map(tolerated));
        let runs = (0..3).map(tolerated).map(|options| run(&Options { liars: options.liars + 1, ..options }));
        let checks: Vec<Check> = runs.flat_map(|report| report.violations).map(|violation| violation.check).collect();
        assert!(checks.contains(&Check::Freshness), "{replicas} replicas: {checks:?}");
    }
}

#[test]
fn the_forger_is_caught_in_every_mode() {
    for mode in [Mode::FullSym, Mode::HalfSym, Mode::PublicKey] {
        let options = |seed| Options { misbehaviours: vec![Misbehaviour::Forger], ..quiet(seed, 4, table(mode), 100) };
        assert!(passing((0..2).map(options)).count("nodes caught") > 0, "{mode:?}");
    }
}

#[test]
fn a_revocation_loses_no_write_and_lets_none_in() {
    assert_revocations_are_safe(&[0, 1, 12, 13, 14, 16]);
}

fn assert_revocations_are_safe(seeds: &[u64]) {
    let report = passing(seeds.iter().map(|&seed| Options {
        misbehaviours: [Misbehaviour::Revoked, Misbehaviour::StaleValue][..1 + seed as usize / 12].to_vec(),
        has_faults: seed % 2 == 0,
        ..quiet(seed, 4, table(Mode::FullSym), 800)
    }));
    assert_eq!(report.count("revocations"), seeds.len() as u64);
    let paths = ["writes countersigned", "revocations interrupted", "attestations forged", "listings forged"];
    for path in paths.into_iter().chain(["policies confirmed"]) {
        assert!(report.count(path) > 0, "{path}: {report}");
    }
}

#[test]
fn a_quorum_table_converges_by_each_mechanism_alone() {
    let mechanisms = [
        (Convergence::Hints, "hints delivered"),
        (Convergence::Reads, "read repairs"),
        (Convergence::Repair, "entries repaired"),
    ];
    for (convergence, counter) in mechanisms {
        let report = passing((0..20).map(|seed| Options {
            table: None,
            has_faults: true,
            convergence,
            ..quiet(seed, 4 + seed as usize % 4, table(Mode::FullSym), 500)
        }));
        assert!(report.count(counter) > 0 && report.count("crashes") > 0, "{report}");
    }
}

/// The default seeds in which disks are lost or tables move.
fn disrupted(is_hardened: bool) -> impl Iterator<Item = Options> {
    let drawn = (0..).map(|seed| Options::of_seed(seed, None));
    drawn.filter(move |options| options.is_disrupted() && options.table.is_some() == is_hardened)
}

#[test]
fn drawn_seeds_lose_disks_and_move_tables_without_losing_a_write() {
    assert_disrupted_seeds_pass(Extent::UntilCovered);
}

fn assert_disrupted_seeds_pass(extent: Extent) {
    let of_quorum_tables = ["refills", "moves of quorum tables", "factors lowered", "moves by agents", "nodes fenced"];
    assert_reach(disrupted(false).take(40), &of_quorum_tables, extent);
    assert_reach(disrupted(true).take(8), &["refills", "moves of hardened tables"], extent);
}

fn assert_drawn_seeds_find_the_bugs_of_moves_and_refills() {
    for (mutant, is_hardened) in [
        (Mutant::StayingReplicaSkipsMerge, false),
        (Mutant::WriteIgnoresMove, false),
        (Mutant::RefillSkipped, false),
        (Mutant::RefillSkipped, true),
        (Mutant::RefillingReplicaReads, false),
    ] {
        let runs = disrupted(is_hardened).take(200).map(|options| run(&Options { mutant: Some(mutant), ..options }));
        let check = runs.flat_map(|report| report.violations).map(|violation| violation.check).next();
        assert!(matches!(check, Some(Check::Durability | Check::Freshness)), "{mutant:?}: {check:?}");
    }
}

mod exhaustive {
    use super::*;

    #[test]
    #[ignore = "needs an optimised build"]
    fn each_misbehaviour_in_long_runs() {
        assert_each_misbehaviour_is_harmless(Extent::All);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn drawn_seeds_pass_and_reach_the_slow_paths() {
        assert_drawn_seeds_reach_the_slow_paths();
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_revocations() {
        assert_revocations_are_safe(&Vec::from_iter(0..24));
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_lost_disks_and_moves() {
        assert_disrupted_seeds_pass(Extent::All);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn drawn_seeds_find_the_bugs_of_moves_and_refills() {
        // In CI, scripts and the default seeds detect the same bugs.
        assert_drawn_seeds_find_the_bugs_of_moves_and_refills();
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn each_variant_survives_all_misbehaviours_at_once() {
        let mut runs = Vec::new();
        for (mode, proxy_verifies) in
            [(Mode::FullSym, false), (Mode::HalfSym, false), (Mode::PublicKey, false), (Mode::PublicKey, true)]
        {
            for resolver in [Resolver::Proxy, Resolver::Client] {
                for unit in [Unit::Row, Unit::Column] {
                    let (seed, table) =
                        (runs.len() as u64, hardened::Options { proxy_verifies, resolver, unit, ..table(mode) });
                    let options = quiet(seed, if seed % 3 == 0 { 7 } else { 4 }, table, 60);
                    runs.push(Options { misbehaviours: Misbehaviour::ALL.to_vec(), has_faults: true, ..options });
                }
            }
        }
        passing(runs);
    }
}
