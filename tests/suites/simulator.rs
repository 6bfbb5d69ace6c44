//! The simulator's commands.

use super::{PROGRAM, run};
use std::process::Command;

fn sim(arguments: &[&str]) {
    run(Command::new(PROGRAM).arg("sim").args(arguments));
}

/// The other tests use the other cores.
fn sim_run(arguments: &[&str]) {
    sim(&[&["run", "--jobs", "1"], arguments].concat());
}

#[test]
#[ignore = "needs an optimised build"]
fn first_seeds() {
    sim_run(&["--from", "1", "--seeds", "100"]);
}

#[test]
#[ignore = "needs an optimised build"]
fn further_seeds() {
    sim_run(&["--from", "101", "--seeds", "400"]);
}

#[test]
#[ignore = "needs an optimised build"]
fn regression_seeds() {
    sim(&["run", "--file", "tests/sim/seeds/regressions.txt"]);
}

#[test]
#[ignore = "needs an optimised build"]
fn determinism() {
    sim(&["determinism", "--from", "1", "--seeds", "50"]);
}

#[test]
#[ignore = "needs an optimised build"]
fn checkers_against_brute_force() {
    sim(&["selftest", "--seed", "1", "--histories", "20000"]);
}

mod exhaustive {
    use super::sim;

    #[test]
    #[ignore = "needs an optimised build"]
    fn fixed_seeds() {
        sim(&["run", "--from", "501", "--seeds", "1500"]);
    }

    /// The command takes its first seed from the clock, and prints it.
    #[test]
    #[ignore = "needs an optimised build"]
    fn fresh_seeds() {
        sim(&["run", "--seeds", &std::env::var("SIM_SEEDS").unwrap_or_else(|_| "20000".to_owned())]);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn a_crash_at_every_protocol_step() {
        sim(&["exhaustive", "--seed", "1"]);
    }
}
