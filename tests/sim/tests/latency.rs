//! With one sick node, a request through a healthy one ends within a bound. All times are virtual milliseconds.

use cluster::detector::Trouble;
use sim::Layout;
use sim::latency::Sickness::{self, *};
use sim::latency::{Measurement, Request, measure};

/// The longest that a request through a healthy node may take.
const STALL_MAX: u64 = 350;

/// By this factor a cut link may raise the median, and a bad disk the 99th percentile.
const SLOWDOWN_MAX: u64 = 5;

/// Each of three nodes is the sick one once. Then a shard has five replicas, and then coordinators read remotely.
const RUNS: [(Layout, u64); 5] =
    [(Layout::Three, 1), (Layout::Three, 2), (Layout::Three, 3), (Layout::Five, 4), (Layout::FourOverlapping, 5)];

/// A failed request counts as infinitely slow.
fn percentile(run: &Measurement, percent: usize, counts: impl Fn(&Request) -> bool) -> u64 {
    let requests = run.requests.iter().filter(|request| counts(request));
    let mut latencies: Vec<u64> = requests.map(|request| request.latency.unwrap_or(u64::MAX)).collect();
    latencies.sort_unstable();
    latencies[(latencies.len() - 1) * percent / 100]
}

fn longest_stall(run: &Measurement) -> u64 {
    percentile(run, 100, |request| request.node != run.sick)
}

/// Checks the bound, that the operator learns of the `trouble`, and that only a node that cannot serve refuses.
fn check(sickness: Sickness, trouble: Trouble) -> [Measurement; 5] {
    RUNS.map(|(layout, seed)| {
        let run = measure(sickness, layout, true, seed);
        let name = format!("{sickness:?} with seed {seed}");
        assert!(longest_stall(&run) <= STALL_MAX, "{name}: a request took {} ms", longest_stall(&run));
        let is_named = run.findings.iter().any(|finding| (finding.node, finding.trouble) == (run.sick, trouble));
        let named_count = if matches!(sickness, CutLink | FlappingLink) { 2 } else { 1 };
        assert!(is_named && run.findings.len() == named_count, "{name}: {:?}", run.findings);
        let refusing = matches!(sickness, Deaf | Mute | HungDisk).then_some(run.sick);
        assert_eq!(run.refusing, refusing.into_iter().collect(), "{name}");
        run
    })
}

#[test]
fn a_stopped_coordinator_blocks_its_keys_only_briefly() {
    for (sickness, trouble) in [(Killed, Trouble::Silent), (Frozen, Trouble::Silent), (Pausing, Trouble::Pauses)] {
        assert!(check(sickness, trouble).iter().any(|run| run.counters.get("RecoveryStarted") > 0));
    }
}

#[test]
fn without_the_detector_a_frozen_coordinator_breaks_the_bound() {
    assert!(RUNS.iter().any(|(layout, seed)| longest_stall(&measure(Frozen, *layout, false, *seed)) > 3 * STALL_MAX));
}

#[test]
fn a_node_that_cannot_send_or_receive_refuses_its_clients() {
    check(Deaf, Trouble::Deaf);
    check(Mute, Trouble::Silent);
}

#[test]
fn overlapping_recoveries_do_not_fall_back_to_the_regular_timers() {
    for (layout, seed) in RUNS {
        let stall = longest_stall(&measure(DeafAndDistant, layout, true, seed));
        assert!(stall <= 1000, "with seed {seed}, a request took {stall} ms");
    }
}

#[test]
fn a_bad_link_slows_hot_keys_little_and_fails_no_request() {
    let median = |run: &Measurement| percentile(run, 50, |request| request.is_hot);
    let healthy = median(&measure(Healthy, Layout::Three, true, 1));
    for (sickness, trouble) in [(CutLink, Trouble::Silent), (FlappingLink, Trouble::Unsteady)] {
        for run in check(sickness, trouble) {
            assert!(median(&run) <= SLOWDOWN_MAX * healthy, "{sickness:?}: {} against {healthy}", median(&run));
            assert!(percentile(&run, 100, |_| true) <= STALL_MAX, "{sickness:?}");
        }
    }
}

#[test]
fn a_node_that_loses_packets_is_named() {
    check(LossyLinks, Trouble::Unsteady);
}

#[test]
fn no_node_waits_for_a_bad_disk() {
    let tail = |run: &Measurement| percentile(run, 99, |request| request.sent_at > 2000);
    let healthy = tail(&measure(Healthy, Layout::Three, true, 1));
    let disks = [(HungDisk, Trouble::DiskHung), (SlowSyncs, Trouble::SlowSyncs), (SlowReads, Trouble::SlowReads)];
    for (sickness, trouble) in disks {
        for run in check(sickness, trouble) {
            assert!(tail(&run) <= SLOWDOWN_MAX * healthy, "{sickness:?}: {} against {healthy}", tail(&run));
        }
    }
}

#[test]
fn an_evenly_busy_or_distant_cluster_suspects_no_node() {
    for sickness in [Healthy, AllDistant, AllBusy] {
        for (layout, seed) in &RUNS[2..4] {
            let run = measure(sickness, *layout, true, *seed);
            assert_eq!(run.counters.get("suspicions changed"), 0, "{sickness:?} with seed {seed}");
            // Under overload, the regular timers recover some transactions with or without the detector.
            let recoveries = |run: &Measurement| run.counters.get("RecoveryStarted");
            let regular = if sickness == AllBusy { recoveries(&measure(sickness, *layout, false, *seed)) } else { 0 };
            assert_eq!(recoveries(&run), regular, "{sickness:?} with seed {seed}");
            assert_eq!((run.findings, run.refusing.len()), (Vec::new(), 0));
        }
    }
}

#[test]
fn if_all_disks_hang_all_are_named_and_no_node_refuses() {
    let run = measure(AllDisksHung, Layout::Three, true, 1);
    assert_eq!(Vec::from_iter(run.findings.iter().map(|finding| finding.trouble)), [Trouble::DiskHung; 3]);
    assert!(run.refusing.is_empty());
}
