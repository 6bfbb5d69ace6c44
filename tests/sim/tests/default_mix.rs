//! The default seeds detect the bugs that wrong clocks, lost disks, moves and backups expose. Needs the `mutants` feature.
#![cfg(feature = "mutants")]

use quorum::hardened::Mutant;
use sim::default_mix::{search_mixed, search_quorum_tables, search_transactions};
use sim::mutants::OF_DEFAULT_SEEDS;
use sim::{Feature, Overrides, run_seed};

/// Whether a default seed that once detected a rare bug still does. That only saves the search.
fn still_detects(seed: u64, with_bug: Overrides, checker: &str, symptom: &str) -> bool {
    let found = run_seed(seed, &with_bug, None).violation;
    found.is_some_and(|found| found.checker == checker && found.verdict.contains(symptom))
        && run_seed(seed, &Overrides::default(), None).violation.is_none()
}

/// One test for all would exceed its time limit on busy cores.
mod default_seeds_detect_the_bugs_of_clocks_rebuilds_and_backups {
    use super::*;

    fn search_third(index: usize) {
        for mutant in OF_DEFAULT_SEEDS.into_iter().filter(|mutant| !mutant.is_of_topology()).skip(index).step_by(3) {
            let with_bug = Overrides { mutant: Some(mutant), ..Overrides::default() };
            if mutant != protocol::Mutant::BackupTrustsClocks || !still_detects(5711, with_bug, "T-BACKUP", "") {
                search_transactions(mutant);
            }
        }
    }

    #[test]
    fn first_third() {
        search_third(0);
    }

    #[test]
    fn second_third() {
        search_third(1);
    }

    #[test]
    fn last_third() {
        search_third(2);
    }
}

#[test]
fn default_seeds_detect_the_bugs_of_moves_that_have_no_script() {
    let scripts = include_str!("../src/world/changes/scripts.rs");
    for mutant in OF_DEFAULT_SEEDS.into_iter().filter(|mutant| mutant.is_of_topology()) {
        if !scripts.contains(&format!("(Mutant::{mutant:?}, ")) {
            search_transactions(mutant);
        }
    }
}

#[test]
fn default_seeds_detect_the_bugs_where_features_meet() {
    search_mixed(Mutant::StatementTimeNeverFalls, Feature::QuorumTables, "Q-ROWS", "");
    for (seed, symptom) in [(1486, "the list of"), (2994, "the value of")] {
        let with_bug = Overrides { quorum_mutant: Some(Mutant::BatchWritesByTimestamp), ..Overrides::default() };
        if !still_detects(seed, with_bug, "Q-BATCH", symptom) {
            search_mixed(Mutant::BatchWritesByTimestamp, Feature::BatchLog, "Q-BATCH", symptom);
        }
    }
    search_quorum_tables(Mutant::SerialDeletionHidesInsert, |options| options.serial_operations > 0);
}

mod exhaustive {
    use super::*;

    /// Scripts kill these too.
    #[test]
    #[ignore = "needs an optimised build"]
    fn default_seeds_detect_the_bugs_of_stalls_and_of_many_pages() {
        for mutant in sim::mutants::OF_EXTREMES {
            search_transactions(mutant);
        }
    }

    /// The scripts in `refills` kill these too.
    #[test]
    #[ignore = "needs an optimised build"]
    fn default_seeds_detect_the_bugs_of_quorum_and_hardened_tables() {
        for mutant in [Mutant::StayingReplicaSkipsMerge, Mutant::WriteIgnoresMove] {
            search_quorum_tables(mutant, |options| options.table.is_none() && options.moves > 0);
        }
        for mutant in [Mutant::RefillSkipped, Mutant::RefillingReplicaReads] {
            search_quorum_tables(mutant, |options| options.table.is_none() && options.disk_losses > 0);
        }
        search_quorum_tables(Mutant::RefillSkipped, |options| options.table.is_some() && options.disk_losses > 0);
    }

    /// Scripts kill these too. This shows that the checks of the random runs can fail.
    #[test]
    #[ignore = "needs an optimised build"]
    fn default_seeds_detect_bugs_of_conditions_and_levels() {
        search_mixed(Mutant::PendingWriteSkipped, Feature::Conditions, "Q-SERIAL", "");
        search_mixed(Mutant::RemoteReplicaCounts, Feature::QuorumTables, "Q-ROWS", "");
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn default_seeds_detect_the_bugs_of_moves() {
        for mutant in OF_DEFAULT_SEEDS.into_iter().filter(|mutant| mutant.is_of_topology()) {
            search_transactions(mutant);
        }
    }
}
