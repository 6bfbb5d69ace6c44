//! Searches the default seeds for the bugs that wrong clocks, lost disks, moves and backups expose.
//!
//! Each search runs the default seeds in order, with nothing overridden but the bug. To be short, it skips the seeds whose
//! options cannot reach the bug, and the long ones that change the cluster unless the bug needs that.

use crate::faults::{Fault, FaultClass, Leftover};
use crate::features::Feature;
use crate::hardened;
use crate::mutants::Search;
use crate::options::{Language, Options, Overrides};
use crate::run_seed;
use crate::world::World;
use protocol::Mutant;
use quorum::hardened::Mutant as QuorumMutant;

/// Every bug must be detected by one of this many default seeds.
const SEEDS_MAX: u64 = 100_000;

/// Panics unless a seed that `may_reach` the bug fails one of `checkers` with it, and passes without it. The verdict must
/// contain `symptom`.
fn search(name: &str, overrides: &Overrides, (checkers, symptom): (&[&str], &str), may_reach: impl Fn(u64) -> bool) {
    for (count, seed) in (1..).zip((1..=SEEDS_MAX).filter(|seed| may_reach(*seed))) {
        let Some(found) = run_seed(seed, overrides, None).violation else { continue };
        assert_eq!(run_seed(seed, &Overrides::default(), None).violation, None, "seed {seed} without {name}");
        if checkers.contains(&found.checker) && found.verdict.contains(symptom) {
            return println!("{name}: seed {seed}, {}, after {count} runs", found.checker);
        }
    }
    panic!("none of {SEEDS_MAX} default seeds detects {name}");
}

/// Panics unless a default seed of quorum or hardened tables that `may_reach` the bug detects it.
pub fn search_quorum_tables(mutant: QuorumMutant, may_reach: impl Fn(&hardened::Options) -> bool) {
    let default = Overrides::default();
    let may_reach = |seed| default.quorum_options(seed).is_some_and(|options| may_reach(&options));
    let overrides = Overrides { quorum_mutant: Some(mutant), ..default };
    search(&format!("{mutant:?}"), &overrides, (&["Q-DURABLE", "Q-FRESH", "Q-SERIAL"], ""), may_reach);
}

/// Panics unless a mixed default seed with the `needed` feature detects the bug by the `checker`, with the `symptom`.
pub fn search_mixed(mutant: QuorumMutant, needed: Feature, checker: &str, symptom: &str) {
    let default = Overrides::default();
    let may_reach = |seed| default.mixed_features(seed).is_some_and(|features| features.has(needed));
    search(
        &format!("{mutant:?}"),
        &Overrides { quorum_mutant: Some(mutant), ..default },
        (&[checker], symptom),
        may_reach,
    );
}

/// Panics unless a default seed of transactions detects the bug.
pub fn search_transactions(mutant: Mutant) {
    let default = Overrides::default();
    let overrides = Overrides { mutant: Some(mutant), ..default };
    let may_reach = |seed| default.quorum_options(seed).is_none() && may_reach(mutant, seed);
    search(&format!("{mutant:?}"), &overrides, (Search::of(mutant).checkers, ""), may_reach);
}

fn may_reach(mutant: Mutant, seed: u64) -> bool {
    let options = Options::of_seed(seed, &Overrides::default());
    let founding = if let Language::Reshape(founding) = &options.language { Some(founding) } else { None };
    if founding.is_some() != mutant.is_of_topology() || !options.features.is_empty() {
        return false;
    }
    let faults = || options.storm.planned.iter().map(|planned| planned.fault);
    let leaves = |wanted| faults().any(|fault| matches!(fault, Fault::Leftover(kind, _) if kind == wanted));
    let backups = || World::new(seed, options.clone(), None).planned_backups();
    match mutant {
        Mutant::HorizonNeverFalls | Mutant::TimeFollowsJumps => options.storm.keeps_time,
        Mutant::ForeignSweepTrusted => options.extremes.wide_cells.is_some(),
        Mutant::IdFromStaleReservation => {
            options.storm.has(FaultClass::Freeze) || options.storm.has(FaultClass::HungSync)
        }
        Mutant::BallotBoundByClock => leaves(Leftover::Promise),
        Mutant::InvalidatedIdsAwaited => leaves(Leftover::Invalidation),
        // A larger cluster mostly has its quorums without a joining node.
        Mutant::JoinerVotesAtOnce => founding.is_some_and(|founding| founding.cluster.metadata.members.len() <= 2),
        Mutant::FencedNodeErasesAtOnce | Mutant::ProposesWithoutQuorum | Mutant::OnlySilenceFences => {
            // Fencing needs three replicas, which a smaller cluster rarely reaches.
            founding.is_some_and(|founding| founding.cluster.metadata.members.len() > 2)
        }
        Mutant::BundleWaitsWhole => options.has_bundles && options.has_holds && options.can_lose_one_shard(),
        Mutant::MemberReadsExpired => options.has_bundles && matches!(options.language, Language::Cql(_)),
        Mutant::BackupTrustsClocks => backups().0,
        Mutant::SalvageTakesOnlyRows => backups().1,
        Mutant::RestoreResumesAtHighestMark => backups() != (false, false),
        _ => options.generator == Search::of(mutant).generator,
    }
}
