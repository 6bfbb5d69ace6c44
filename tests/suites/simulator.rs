//! The simulator's commands.

use super::{ROOT, run};
use crate::e2e::cluster::TempDir;
use crate::e2e::cluster::processes::SIMULATOR;
use std::fs;
use std::process::Command;

fn sim(arguments: &[&str]) {
    run(Command::new(SIMULATOR).args(arguments));
}

/// The other tests use the other cores.
fn sim_run(arguments: &[&str]) {
    sim(&[&["run", "--jobs", "1"], arguments].concat());
}

/// Declares a test for each call. A test that ran all seeds would exceed its time limit on busy cores.
macro_rules! parts {
    ($($name:ident = $call:expr,)*) => {$(
        #[test]
        #[ignore = "needs an optimised build with --features simulator"]
        fn $name() {
            $call;
        }
    )*};
}

parts! {
    first_seeds = sim_run(&["--from", "1", "--seeds", "100"]),
    further_seeds_from_101 = sim_run(&["--from", "101", "--seeds", "100"]),
    further_seeds_from_201 = sim_run(&["--from", "201", "--seeds", "100"]),
    further_seeds_from_301 = sim_run(&["--from", "301", "--seeds", "100"]),
    further_seeds_from_401 = sim_run(&["--from", "401", "--seeds", "100"]),
    regression_seeds_0 = eighth_of_regressions(0),
    regression_seeds_1 = eighth_of_regressions(1),
    regression_seeds_2 = eighth_of_regressions(2),
    regression_seeds_3 = eighth_of_regressions(3),
    regression_seeds_4 = eighth_of_regressions(4),
    regression_seeds_5 = eighth_of_regressions(5),
    regression_seeds_6 = eighth_of_regressions(6),
    regression_seeds_7 = eighth_of_regressions(7),
}

fn regressions() -> String {
    fs::read_to_string(format!("{ROOT}/tests/sim/seeds/regressions.txt")).expect("readable")
}

/// Whether `FILE::FUNCTION` is a test without further attributes, so not an ignored one.
fn is_test(name: &str) -> bool {
    let Some((file, function)) = name.split_once("::") else { return false };
    let source = fs::read_to_string(format!("{ROOT}/{file}")).unwrap_or_default();
    let signature = format!("fn {function}(");
    source
        .lines()
        .zip(source.lines().skip(1))
        .any(|(above, line)| above.trim() == "#[test]" && line.contains(&signature))
}

#[test]
fn regression_seeds_name_tests_that_exist() {
    for line in regressions().lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [_, _, tests] = Vec::from_iter(line.split(" # "))[..] else {
            panic!("write `SEED FLAGS # the bug # FILE::TEST`, not `{line}`");
        };
        for test in tests.split(' ') {
            assert!(is_test(test), "`{test}` is no test, but regressions.txt names it");
        }
    }
}

fn eighth_of_regressions(index: usize) {
    let all = regressions();
    let dir = TempDir::new("seeds");
    let file = dir.path().join("regressions.txt");
    fs::write(&file, String::from_iter(all.split_inclusive('\n').skip(index).step_by(8))).expect("writable");
    sim(&["run", "--file", &file.to_string_lossy()]);
}

#[test]
#[ignore = "needs an optimised build with --features simulator"]
fn determinism() {
    sim(&["determinism", "--from", "1", "--seeds", "50"]);
}

#[test]
#[ignore = "needs an optimised build with --features simulator"]
fn checkers_against_brute_force() {
    sim(&["selftest", "--seed", "1", "--histories", "20000"]);
}

mod exhaustive {
    use super::sim;

    #[test]
    #[ignore = "needs an optimised build with --features simulator"]
    fn fixed_seeds() {
        sim(&["run", "--from", "501", "--seeds", "1500"]);
    }

    /// The command takes its first seed from the clock, and prints it.
    #[test]
    #[ignore = "needs an optimised build with --features simulator"]
    fn fresh_seeds() {
        sim(&["run", "--seeds", &std::env::var("SIM_SEEDS").unwrap_or_else(|_| "20000".to_owned())]);
    }

    #[test]
    #[ignore = "needs an optimised build with --features simulator"]
    fn a_crash_at_every_protocol_step() {
        sim(&["exhaustive", "--seed", "1"]);
    }
}
