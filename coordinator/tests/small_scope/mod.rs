//! Model-checks the quorum and recovery rules for conflicting transactions on one key, with any votes, coordinator
//! failures and recovery quorums. The search is exhaustive for up to three transactions on three replicas, and random
//! for five replicas or three transactions of mixed fast-path variants.
//!
//! Rounds are atomic and messages are never lost. The model checks that quorum sizes and recovery rules agree; the
//! simulator checks the implementation.

mod rules;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use protocol::FastPathKind::{self, PrivilegedWithDeps, PrivilegedWithoutDeps, Unoptimised};
use rules::{Flaw, State, World};
use rustc_hash::{FxBuildHasher, FxHashSet};
use std::hash::BuildHasher;

/// Random walks per test. A flaw typically appears within a few thousand.
const WALKS: u32 = 100_000;

/// Visits every reachable state. Returns their number, or a description of the first violation.
///
/// States are identified by a 64-bit hash. With 30 million states, the probability of a collision is 1 in 40,000.
fn explore(world: &World) -> Result<usize, String> {
    let mut seen = FxHashSet::default();
    let mut open = vec![State::default()];
    while let Some(state) = open.pop() {
        let next = world.steps(&state)?;
        if next.is_empty() {
            world.check_end(&state)?;
        }
        for mut state in next {
            world.normalise(&mut state);
            if seen.insert(FxBuildHasher.hash_one(&state)) {
                open.push(state);
            }
        }
    }
    Ok(seen.len())
}

/// Follows one path through the state space. Each choice selects a successor.
fn walk(world: &World, choices: &[u16]) -> Result<(), String> {
    let mut state = State::default();
    for choice in choices {
        let mut next = world.steps(&state)?;
        if next.is_empty() {
            return world.check_end(&state);
        }
        state = next.swap_remove(usize::from(*choice) % next.len());
    }
    Ok(())
}

fn kind() -> impl Strategy<Value = FastPathKind> {
    select(vec![Unoptimised, PrivilegedWithoutDeps, PrivilegedWithDeps])
}

fn drawn(flaw: Option<Flaw>) -> impl Strategy<Value = (World, Vec<u16>)> {
    // This flaw almost never appears unless the later transaction's coordinator sends its deps.
    let is_later = flaw == Some(Flaw::LaterCoordinatorsUnheeded);
    let (replicas, txns) = if is_later { (vec![5], 2..=2) } else { (vec![3, 5], 2..=3usize) };
    let second = if is_later { Just(PrivilegedWithDeps).boxed() } else { kind().boxed() };
    let world = (select(replicas), txns, [0..3usize, 0..3, 0..3], (kind(), second, kind())).prop_map(
        move |(replicas, txns, coordinators, (first, second, third))| World {
            replicas,
            txns,
            coordinators,
            kinds: [first, second, third],
            flaw,
        },
    );
    (world, vec(any::<u16>(), 60))
}

fn draw(flaw: Option<Flaw>) -> Result<(), String> {
    // The rarest flaw appears once in 15,000 walks. The search stops at the first failure.
    let cases = if flaw.is_some() { 10 * WALKS } else { WALKS };
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let judge = |(world, choices): (World, Vec<u16>)| walk(&world, &choices).map_err(TestCaseError::fail);
    TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::XorShift))
        .run(&drawn(flaw), judge)
        .map_err(|found| found.to_string())
}

#[test]
fn all_orders_of_two_transactions_are_safe() {
    let mut count = 0;
    for coordinators in [[0, 1, 2], [1, 0, 2], [0, 0, 2]] {
        for kinds in [[Unoptimised; 3], [PrivilegedWithoutDeps; 3], [Unoptimised, PrivilegedWithoutDeps, Unoptimised]] {
            let world = World { replicas: 3, txns: 2, coordinators, kinds, flaw: None };
            count += explore(&world).unwrap_or_else(|found| panic!("{world:?}: {found}"));
        }
    }
    assert!(count > 10_000, "{count} states");
}

/// Explores three transactions with distinct coordinators.
fn every_order_of_three(kind: FastPathKind) {
    let world = World { replicas: 3, txns: 3, coordinators: [0, 1, 2], kinds: [kind; 3], flaw: None };
    let count = explore(&world).unwrap_or_else(|found| panic!("{world:?}: {found}"));
    println!("{kind:?}: {count} states");
    assert!(count > 4_000_000, "{count} states");
}

#[test]
fn random_orders_with_mixed_variants_or_five_replicas_are_safe() {
    draw(None).expect("no walk violates safety");
}

#[test]
fn omitting_any_rule_violates_safety() {
    for flaw in Flaw::ALL {
        assert!(draw(Some(flaw)).is_err(), "{flaw:?} was not detected");
    }
}

mod exhaustive {
    use super::*;

    #[test]
    #[ignore = "needs an optimised build"]
    fn all_orders_of_three_transactions_are_safe() {
        every_order_of_three(Unoptimised);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn all_orders_of_three_privileged_transactions_are_safe() {
        every_order_of_three(PrivilegedWithoutDeps);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn all_orders_of_three_privileged_transactions_with_deps_are_safe() {
        every_order_of_three(PrivilegedWithDeps);
    }
}
