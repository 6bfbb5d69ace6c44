//! Seeds that are known to reach the rare branches of recovery, and their variations.
//!
//! A random seed reaches each of these branches once in several thousand runs. The directed seeds run first and are
//! counted separately, so that a short run covers every branch too. The test below fails if a seed no longer reaches
//! its branch.

use super::choice::{Choice, GeneratorName, LayoutName, WorkName};
use sim::{Counters, SeedReport, run_seed};
use std::collections::BTreeSet;

/// Maximum number of variations tried per seed.
const VARIATIONS_MAX: u32 = 2000;

/// Each seed with its layout and the branch that it reaches. All use the `island` generator and the list-append
/// workload.
const SEEDS: [(u64, LayoutName, &str); 5] = [
    (3166, LayoutName::Five, "recovery AwaitedThenRejected"),
    (1519, LayoutName::Five, "recovery AwaitedUnknown"),
    (94, LayoutName::Five, "recovery RejectedByWitness"),
    (382, LayoutName::Five, "recovery AwaitedThenProposed"),
    (6701, LayoutName::FourOverlapping, "recovery AwaitedBareKeys"),
];

/// Runs each seed, then its variations until the branch has been taken `visits` times. Runs with the same event order
/// count once. Returns each report with its replay flags.
pub(super) fn run(visits: u64) -> Vec<(Choice, SeedReport)> {
    let mut reports = Vec::new();
    for (seed, layout, branch) in SEEDS {
        let (mut seen, mut shapes) = (0, BTreeSet::new());
        for variation in std::iter::once(None).chain((0..VARIATIONS_MAX).map(Some)) {
            let choice = choice(layout, variation);
            let report = run_seed(seed, &choice.overrides(), None);
            if shapes.insert(report.shape_hash) || report.violation.is_some() {
                seen += report.counters.get(branch);
                reports.push((choice, report));
            }
            if seen >= visits {
                break;
            }
        }
    }
    reports
}

fn choice(layout: LayoutName, variation: Option<u32>) -> Choice {
    Choice {
        generator: Some(GeneratorName::Island),
        layout: Some(layout),
        work: Some(WorkName::ListAppend),
        privileged: Some(false),
        shedding: Some(false),
        workers: Some(1),
        bundles: Some(false),
        extremes: Some(false),
        drivers: Some(false),
        variation,
        ..Choice::default()
    }
}

/// Whether `branch` is one of the rare branches that the directed seeds cover.
pub(super) fn is_rare(branch: &str) -> bool {
    SEEDS.iter().any(|(.., rare)| *rare == branch)
}

/// Formats how often the directed runs took each rare branch.
pub(super) fn describe(directed: &Counters) -> String {
    SEEDS.map(|(.., branch)| format!("{branch} {}", directed.get(branch))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_reaches_its_branch_and_is_clean() {
        for ((seed, _, branch), (_, report)) in SEEDS.into_iter().zip(run(1)) {
            assert_eq!(report.violation, None, "seed {seed}");
            assert!(report.counters.get(branch) > 0, "seed {seed} does not reach {branch}");
        }
    }
}
