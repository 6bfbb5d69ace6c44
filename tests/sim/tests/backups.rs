//! Backups under skew and faults, and salvages after a lost quorum.

use backup::salvage::LossKind;
use protocol::message::Message;
use sim::{Layout, Mutant, Overrides, Ruling, Script, Setting, Summary, run_seed};

/// In the layouts with two shards, the key numbered 0 is in the first and that numbered 2 in the second.
const FIRST: u8 = 0b001;
const SECOND: u8 = 0b100;

fn checker(script: &Script) -> Option<&'static str> {
    script.violation().map(|violation| violation.checker)
}

fn run_until(script: &mut Script, is_done: impl Fn(&Script) -> bool) {
    for _ in 0..20_000 {
        if is_done(script) || script.violation().is_some() {
            return;
        }
        script.run_for(1);
    }
    panic!("the script is stuck: {:?}", script.counters());
}

fn write(script: &mut Script, node: u32, keys: u8) -> u32 {
    let txn = script.begin(node, keys, keys);
    run_until(script, |script| script.is_applied(txn));
    txn
}

/// One client writes in turn through a node with a fast clock and through another, to keys that share nothing.
fn back_up_a_sequence(layout: Layout, mutant: Option<Mutant>) -> Script {
    let mut script = Script::new(Setting { layout, mutant, ..Setting::default() });
    script.shift_clock(1, 200);
    let last = if layout == Layout::SixDisjoint { 6 } else { 3 };
    for turn in 0..150 {
        if turn == 5 {
            script.begin_backup(&Vec::from_iter(1..=last));
        }
        write(&mut script, 1, FIRST);
        write(&mut script, last, SECOND);
    }
    run_until(&mut script, |script| script.counters().get("backup taken") == 1);
    script
}

#[test]
fn a_backup_is_a_prefix_of_real_time_under_skew() {
    for layout in [Layout::ThreeTwoShards, Layout::SixDisjoint] {
        back_up_a_sequence(layout, None).finish();
    }
}

#[test]
#[cfg(feature = "mutants")]
fn a_point_from_the_clocks_is_no_prefix() {
    let script = back_up_a_sequence(Layout::SixDisjoint, Some(Mutant::BackupTrustsClocks));
    assert_eq!(checker(&script), Some("T-BACKUP"));
}

/// Node 5 has a slow clock, and the backup reaches neither it nor node 4. Their two votes make a recovery that also hears
/// node 3 commit a late transaction below the point.
#[test]
fn a_recovery_below_the_point_makes_the_backup_start_again() {
    let mut script = Script::new(Setting { layout: Layout::Five, progress: 20_000, ..Setting::default() });
    // Sync points would reject an id that is further behind.
    script.shift_clock(5, -100);
    script.begin_backup(&[1, 2, 3]);
    run_until(&mut script, |script| script.counters().get("backup point chosen") == 1);
    script.run_for(2);
    write(&mut script, 1, FIRST);
    script.rule(|from, to, message| {
        let is_lost = match message.name() {
            "PreAccept" | "BeginRecovery" => to.0 < 3,
            _ => from.0 == 5 && message.name() == "Accept" || to.0 == 5 && message.name() == "PreAcceptOk",
        };
        if is_lost { Ruling::Drop } else { Ruling::Pass }
    });
    let late = script.begin(5, 0, SECOND);
    script.run_for(5);
    script.kill_coordination(late);
    script.progress_check(4, late);
    run_until(&mut script, |script| script.counters().get("backup taken") == 1);
    assert_eq!(checker(&script), None);
    assert_eq!(script.counters().get("recovery ProposedAtId"), 1, "{:?}", script.counters());
    assert_eq!(script.counters().get("backup attempt failed"), 1);
    script.finish();
}

/// Shards {1, 2, 3} and {3, 4, 5}, of which nodes 1 and 4 will survive. Node 4 misses the messages that `is_lost` names.
fn two_shards(mutant: Option<Mutant>, is_lost: fn(&Message) -> bool) -> Script {
    let setting =
        Setting { layout: Layout::FiveOverlapping, is_thrifty: false, progress: 20_000, ..Setting::default() };
    let mut script = Script::new(Setting { mutant, ..setting });
    script.rule(move |_, to, message| if to.0 == 4 && is_lost(message) { Ruling::Drop } else { Ruling::Pass });
    script
}

fn is_apply(message: &Message) -> bool {
    message.name() == "Apply"
}

#[test]
fn a_salvage_completes_a_transaction_from_the_journal_of_another_shard() {
    let mut script = two_shards(None, is_apply);
    let both = write(&mut script, 2, FIRST | SECOND);
    script.run_for(20);
    assert_eq!((script.list(1, 0), script.list(4, 2)), (vec![both], vec![]));
    assert_eq!(script.salvage(&[1, 4]), ([(0, vec![both]), (2, vec![both])].into(), vec![]));
    script.finish();
}

#[test]
#[cfg(feature = "mutants")]
fn a_salvage_of_the_rows_alone_tears_a_transaction() {
    let mut script = two_shards(Some(Mutant::SalvageTakesOnlyRows), is_apply);
    write(&mut script, 2, FIRST | SECOND);
    script.run_for(20);
    script.salvage(&[1, 4]);
    assert_eq!(checker(&script), Some("T-SALVAGE"));
}

#[test]
fn a_salvage_lists_a_transaction_without_an_outcome_and_one_that_follows_it() {
    let mut script = two_shards(None, is_apply);
    let lost = write(&mut script, 5, SECOND);
    let both = write(&mut script, 2, FIRST | SECOND);
    script.run_for(20);
    let listed = vec![(both, LossKind::Dependent), (lost, LossKind::Omitted)];
    assert_eq!(script.salvage(&[1, 4]), ([(0, vec![both]), (2, vec![both])].into(), listed));
    script.finish();
}

#[test]
fn a_salvage_leaves_out_an_outcome_whose_dependency_is_lost() {
    let mut script = two_shards(None, is_apply);
    let lost = write(&mut script, 5, SECOND);
    script.run_for(20);
    script.rule(|_, to, message| {
        if to.0 == 4 && is_apply(message) && message.subject().is_some_and(|id| id.node().0 == 5) {
            Ruling::Drop
        } else {
            Ruling::Pass
        }
    });
    let blocked = write(&mut script, 3, SECOND);
    script.run_for(20);
    assert_eq!(script.salvage(&[4]), ([].into(), vec![(lost, LossKind::Omitted), (blocked, LossKind::Omitted)]));
    script.finish();
}

#[test]
fn a_salvage_lists_a_transaction_that_wrote_to_a_shard_without_a_survivor() {
    let mut script = two_shards(None, |_| false);
    let both = write(&mut script, 2, FIRST | SECOND);
    script.run_for(20);
    assert_eq!(script.salvage(&[1]), ([(0, vec![both])].into(), vec![(both, LossKind::Partial)]));
    script.finish();
}

#[test]
fn default_seeds_take_backups_and_salvages() {
    // `suites::simulator` runs all of these seeds, so this test needs only those that show the coverage.
    let of_transactions = (1..=120).filter(|seed| Overrides::default().quorum_options(*seed).is_none());
    assert_default_seeds_take_backups(of_transactions, 0);
}

/// Runs at least `count_min` of `seeds`, and further ones until each kind of event has occurred.
fn assert_default_seeds_take_backups(mut seeds: impl Iterator<Item = u64>, count_min: u64) {
    let mut missing = vec!["backup taken", "backup attempt failed", "salvage", "salvage lists Omitted"];
    let mut summary = Summary::default();
    while summary.seeds < count_min || !missing.is_empty() {
        let seed = seeds.next().unwrap_or_else(|| panic!("no run has covered {missing:?}"));
        summary.take(run_seed(seed, &Overrides::default(), None));
        assert_eq!(summary.failures, []);
        missing.retain(|name| summary.counters.get(name) == 0);
    }
}

mod exhaustive {
    use super::*;

    #[test]
    #[ignore = "needs an optimised build"]
    fn more_default_seeds() {
        assert_default_seeds_take_backups(1..=400, 400);
    }
}
