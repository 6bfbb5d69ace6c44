//! The rules that the simulator's check of latency does not reach.

use super::message::Opinion;
use super::*;
use protocol::{NodeId, NodeSet, Suspicions};

/// Detectors whose probes arrive at once. The nodes count from 0, and each three of them are neighbours.
struct Cluster<const N: usize = 3> {
    now: Micros,
    detectors: [Detector; N],
    locals: [Local; N],
    connected: NodeSet,
    deaf: NodeSet,
    /// The probes from the first node to the second are lost.
    stalled: Option<(u32, u32)>,
    probe_count: usize,
}

fn nodes(ids: &[u32]) -> NodeSet {
    ids.iter().copied().map(NodeId).collect()
}

impl Cluster {
    fn new() -> Self {
        Self::of_sets()
    }
}

impl<const N: usize> Cluster<N> {
    fn of_sets() -> Self {
        let all = || (0..N as u32).map(NodeId);
        let detector = |index: usize| {
            let mut detector = Detector::new(NodeId(index as u32));
            detector.set_non_neighbours(all().filter(|peer| peer.0 as usize / 3 != index / 3).collect());
            detector
        };
        let mut cluster = Self {
            now: Micros::from_secs(100),
            detectors: std::array::from_fn(detector),
            locals: [Local::default(); N],
            connected: all().collect(),
            deaf: NodeSet::new(),
            stalled: None,
            probe_count: 0,
        };
        cluster.run(1000, &[]);
        cluster
    }

    /// An operation that is in flight stays so.
    fn run(&mut self, millis: u64, frozen: &[u32]) {
        for _ in 0..millis * 1000 / TICK.0 {
            self.now = self.now + TICK;
            let members: NodeSet = (0..N as u32).map(NodeId).collect();
            for from in members.without(&nodes(frozen)).iter() {
                let local = &mut self.locals[from.0 as usize];
                for operations in [&mut local.syncs, &mut local.workers].into_iter().filter(|one| one.oldest.0 > 0) {
                    operations.oldest = operations.oldest + TICK;
                }
                let detector = &mut self.detectors[from.0 as usize];
                for (to, probe) in detector.tick(self.now, &members, &self.connected, *local) {
                    self.probe_count += 1;
                    if !self.deaf.contains(to) && self.stalled != Some((from.0, to.0)) {
                        self.detectors[to.0 as usize].on_probe(self.now, from, probe);
                    }
                }
            }
        }
    }

    fn findings(&self) -> Vec<(u32, Trouble)> {
        self.detectors[0].findings().iter().map(|finding| (finding.node.0, finding.trouble)).collect()
    }

    fn refusals(&self) -> [Option<Trouble>; N] {
        self.detectors.each_ref().map(Detector::cannot_serve)
    }

    fn is_calm(&self) -> bool {
        self.detectors.iter().all(|one| *one.suspicions() == Suspicions::default() && one.findings().is_empty())
    }
}

#[test]
fn a_frozen_node_fails_then_is_lost_then_is_reported_and_blames_no_peer_when_it_resumes() {
    let mut cluster = Cluster::new();
    cluster.run(200, &[2]);
    assert_eq!(cluster.detectors[0].suspicions().failed, nodes(&[2]));
    assert!(cluster.detectors[0].lost().is_empty());
    cluster.run(1000, &[2]);
    assert_eq!((cluster.detectors[0].lost(), cluster.findings()), (&nodes(&[2]), vec![]));
    cluster.run(2100, &[2]);
    assert_eq!(cluster.findings(), [(2, Trouble::Silent)]);
    cluster.run(25, &[]);
    assert!(cluster.detectors[2].suspicions().unreachable.is_empty());
    cluster.run(50, &[]);
    assert!(cluster.is_calm());
}

#[test]
fn two_frozen_peers_count_as_down_after_a_second_and_a_single_one_after_three() {
    for (frozen, millis) in [(&[1, 2][..], 1200), (&[2], 3300)] {
        let mut cluster = Cluster::new();
        cluster.run(millis - 400, frozen);
        assert!(cluster.detectors[0].silent().is_empty());
        cluster.run(400, frozen);
        assert_eq!(cluster.detectors[0].silent(), nodes(frozen));
        cluster.run(75, &[]);
        assert!(cluster.detectors[0].silent().is_empty());
    }
}

#[test]
fn a_deaf_node_stays_failed_while_its_observer_pauses() {
    let mut cluster = Cluster::new();
    cluster.deaf = nodes(&[2]);
    cluster.run(300, &[]);
    for _ in 0..5 {
        assert_eq!(cluster.detectors[0].suspicions().failed, nodes(&[2]));
        cluster.run(300, &[0, 1]);
        cluster.run(25, &[]);
    }
}

#[test]
fn the_pauses_of_a_peer_are_not_blamed_on_its_link() {
    let mut cluster = Cluster::new();
    for _ in 0..8 {
        cluster.run(400, &[2]);
        cluster.run(200, &[]);
    }
    assert_eq!(cluster.findings(), [(2, Trouble::Pauses)]);
    let all = nodes(&[0, 1, 2]);
    let probes = cluster.detectors[0].tick(cluster.now + TICK + TICK, &all, &all, Local::default());
    assert_eq!(probes[0].1.opinion.lasting, []);
}

#[test]
fn a_closed_link_needs_no_timeout() {
    let mut cluster = Cluster::new();
    cluster.connected = nodes(&[0, 1]);
    cluster.run(50, &[2]);
    assert_eq!(cluster.detectors[0].suspicions().failed, nodes(&[2]));
}

#[test]
fn pauses_that_all_nodes_share_or_take_in_turns_are_no_trouble() {
    let mut cluster = Cluster::new();
    for frozen in [&[0, 1, 2][..]; 8].into_iter().chain([&[0][..], &[1], &[2]].repeat(10)) {
        cluster.run(400, frozen);
        assert!(cluster.is_calm());
        cluster.run(100, &[]);
    }
}

#[test]
fn a_hung_node_refuses_only_while_a_majority_is_well() {
    let mut cluster = Cluster::new();
    cluster.locals[2].workers.oldest = TICK;
    cluster.run(3100, &[]);
    assert_eq!(cluster.refusals(), [None, None, Some(Trouble::WorkerHung)]);
    assert_eq!(cluster.detectors[0].suspicions().failed, nodes(&[2]));
    cluster.locals[1].syncs.oldest = TICK;
    cluster.run(5100, &[]);
    assert_eq!(cluster.refusals(), [None; 3]);
    assert_eq!(cluster.findings(), [(1, Trouble::DiskHung), (2, Trouble::WorkerHung)]);
    cluster.locals = Default::default();
    cluster.run(1000, &[]);
    assert!(cluster.is_calm());
}

#[test]
fn a_hung_node_stays_hung_while_links_stall() {
    let mut cluster = Cluster::new();
    cluster.locals[2].syncs.oldest = TICK;
    cluster.run(3100, &[]);
    for stalled in [Some((2, 0)), Some((1, 2)), None] {
        cluster.stalled = stalled;
        for _ in 0..10 {
            cluster.run(50, &[]);
            assert_eq!(cluster.detectors[0].hung(), nodes(&[2]), "{stalled:?}");
        }
    }
    cluster.locals = Default::default();
    cluster.run(1000, &[]);
    assert!(cluster.detectors[0].hung().is_empty());
}

#[test]
fn a_hang_is_found_and_stays_although_the_process_keeps_pausing() {
    let mut cluster = Cluster::new();
    cluster.locals[2].syncs.oldest = TICK;
    for round in 0..10 {
        cluster.run(200, &[0, 1, 2]);
        cluster.locals[2].syncs.oldest = cluster.locals[2].syncs.oldest + Micros::from_millis(200);
        cluster.run(300, &[]);
        let expected = if round < 3 { nodes(&[]) } else { nodes(&[2]) };
        assert_eq!(cluster.detectors[0].hung(), expected, "round {round}");
    }
}

#[test]
fn a_hung_node_stays_hung_while_it_has_no_peer_to_compare_with() {
    let mut cluster = Cluster::new();
    cluster.locals[2].syncs.oldest = TICK;
    cluster.run(1200, &[]);
    cluster.deaf = nodes(&[2]);
    for _ in 0..10 {
        cluster.run(50, &[]);
        assert_eq!(cluster.detectors[0].hung(), nodes(&[2]));
    }
}

#[test]
fn lost_peers_stay_lost_when_the_timeout_grows() {
    let mut cluster = Cluster::new();
    cluster.run(1200, &[1, 2]);
    cluster.run(400, &[0, 1, 2]);
    cluster.run(25, &[1, 2]);
    assert_eq!(cluster.detectors[0].silent(), nodes(&[1, 2]));
}

#[test]
fn a_node_refuses_although_its_hung_worker_has_cut_a_link() {
    let mut cluster = Cluster::new();
    cluster.locals[2].workers.oldest = TICK;
    cluster.stalled = Some((1, 2));
    cluster.run(8000, &[]);
    assert!(cluster.detectors[2].findings().iter().all(|finding| finding.node == NodeId(2)), "it blames no peer");
    assert_eq!(cluster.refusals(), [None, None, Some(Trouble::WorkerHung)]);
}

#[test]
fn a_node_whose_links_stall_in_turns_has_failed_but_not_one_with_a_single_bad_link() {
    for (first, pause, failed) in [(1, 500, nodes(&[2])), (0, 500, nodes(&[])), (1, 4000, nodes(&[]))] {
        let mut cluster = Cluster::new();
        for (stalled, millis) in [(Some((2, first)), 250), (None, pause), (Some((2, 0)), 250)] {
            cluster.stalled = stalled;
            cluster.run(millis, &[]);
        }
        assert_eq!(cluster.detectors[0].suspicions().failed, failed);
    }
}

#[test]
fn one_slow_read_is_no_finding() {
    let mut cluster = Cluster::new();
    cluster.locals[1].reads = Operations { count: 1, total: Micros::from_millis(900), oldest: Micros(0) };
    cluster.run(50, &[]);
    assert_eq!(*cluster.detectors[0].suspicions(), Suspicions { slow_readers: nodes(&[1]), ..Suspicions::default() });
    for _ in 0..10 {
        cluster.run(500, &[]);
        assert_eq!(cluster.findings(), []);
    }
    assert!(cluster.is_calm());
}

#[test]
fn cached_reads_do_not_hide_a_slow_disk() {
    let mut cluster = Cluster::new();
    for millis in [100, 0].repeat(3) {
        let reads = &mut cluster.locals[1].reads;
        reads.count += 1;
        reads.total = reads.total + Micros::from_millis(millis);
        cluster.run(100, &[]);
        assert_eq!(cluster.detectors[0].suspicions().slow_readers, nodes(&[1]));
        cluster.run(800, &[]);
    }
    assert_eq!(cluster.findings(), [(1, Trouble::SlowReads)]);
    cluster.run(12_000, &[]);
    assert!(cluster.is_calm());
}

#[test]
fn extreme_numbers_in_a_probe_do_no_lasting_harm() {
    let mut cluster = Cluster::new();
    let most = u64::MAX;
    let delays = Delays { sync: most, read: most, work: most };
    let probe =
        Probe { next_in: None, sent_at: most, echo: Some(most), overdue: most, delays, opinion: Opinion::default() };
    for from in [1, 77] {
        cluster.detectors[0].on_probe(cluster.now, NodeId(from), probe.clone());
    }
    cluster.run(200, &[]);
    assert!(cluster.is_calm());
}

#[test]
fn the_probe_has_a_pinned_format() {
    let opinion = Opinion {
        trouble: Some(Trouble::Pauses),
        cannot_serve: false,
        unreachable: nodes(&[7]),
        lasting: vec![(NodeId(7), Trouble::Deaf)],
    };
    let probe = Probe {
        next_in: None,
        sent_at: 1,
        echo: Some(2),
        overdue: 3,
        delays: Delays { sync: 4, read: 5, work: 6 },
        opinion,
    };
    let bytes = b"\xd5\x01\x95\x01\x02\x03\x93\x04\x05\x06\x94\xa6Pauses\xc2\x91\x07\x91\x92\x07\xa4Deaf";
    assert_eq!(probe.encode(), bytes);
    assert_eq!(Probe::decode(bytes), Some(probe));
    assert!((0..bytes.len()).all(|len| Probe::decode(&bytes[..len]).is_none()));
}

#[test]
fn no_damaged_probe_stops_the_detector() {
    let mut cluster = Cluster::new();
    cluster.run(4000, &[2]);
    let all = nodes(&[0, 1, 2]);
    let probes = cluster.detectors[1].tick(cluster.now + LASTING, &all, &all, Local::default());
    let intact = probes[0].1.encode();
    let mut accepted = 0;
    for at in 0..intact.len() {
        let largest = [&[0xcf][..], &[0xff; 8]].concat();
        for other in (0..=u8::MAX).map(|byte| vec![byte]).chain([largest]) {
            let Some(probe) = Probe::decode(&[&intact[..at], &other, &intact[at + 1..]].concat()) else { continue };
            cluster.detectors[0].on_probe(cluster.now, NodeId(1), probe);
            cluster.run(25, &[1]);
            accepted += 1;
        }
    }
    cluster.run(20_000, &[]);
    assert!(accepted > 100 && cluster.is_calm());
}

#[test]
fn a_peer_that_is_not_trusted_can_blame_only_itself() {
    let lasting = Vec::from_iter((0..3).map(|node| (NodeId(node), Trouble::DiskHung)));
    let opinion =
        Opinion { trouble: Some(Trouble::DiskHung), cannot_serve: true, unreachable: nodes(&[0, 1]), lasting };
    let lie = Probe { next_in: None, sent_at: 0, echo: None, overdue: 0, delays: Delays::default(), opinion }
        .only_about(NodeId(2));
    let mut cluster = Cluster::new();
    cluster.stalled = Some((2, 0));
    for _ in 0..100 {
        cluster.detectors[0].on_probe(cluster.now, NodeId(2), lie.clone());
        cluster.run(50, &[]);
        assert_eq!((cluster.findings(), cluster.refusals()), (vec![(2, Trouble::DiskHung)], [None; 3]));
        assert_eq!(cluster.detectors[0].suspicions().slow_readers, nodes(&[2]));
    }
}

/// Twelve nodes that have gone quiet, `phase` ms before.
fn quiet_dozen(phase: u64) -> Cluster<12> {
    let mut cluster = Cluster::of_sets();
    cluster.run(2000 + phase, &[]);
    cluster
}

#[test]
fn a_calm_node_rarely_probes_the_peers_with_which_it_shares_no_shard() {
    let mut cluster = quiet_dozen(0);
    cluster.probe_count = 0;
    cluster.run(10_000, &[]);
    assert_eq!(cluster.probe_count, 12 * 10 * (2 * 20 + 9 * 2));
    assert!(cluster.is_calm() && cluster.detectors[0].complete_distances().is_some());
}

#[test]
fn all_nodes_find_a_frozen_one_as_soon_as_its_neighbours_do() {
    for phase in (0..500).step_by(25) {
        for (frozen, millis) in [(&[11][..], 225), (&[10, 11], 350), (&[9, 10, 11], 650)] {
            let mut cluster = quiet_dozen(phase);
            cluster.run(millis, frozen);
            for detector in &cluster.detectors[..9] {
                assert_eq!(detector.suspicions().unreachable, nodes(frozen), "{phase}");
            }
            cluster.run(50, frozen);
            assert_eq!(cluster.detectors[0].suspicions().failed, nodes(frozen), "{phase}");
            cluster.run(150, &[]);
            assert!(cluster.is_calm(), "{phase}");
        }
    }
}

#[test]
fn a_cut_link_is_blamed_on_no_other_node_whether_its_ends_are_neighbours_or_not() {
    for phase in (0..500).step_by(25) {
        for (end, millis) in [(1, 225), (11, 675)] {
            let mut cluster = quiet_dozen(phase);
            cluster.stalled = Some((0, end));
            for _ in 0..millis / 25 {
                cluster.run(25, &[]);
                assert!(cluster.detectors[2..11].iter().all(|one| one.suspicions().unreachable.is_empty()), "{phase}");
            }
            assert_eq!(cluster.detectors[end as usize].suspicions().unreachable, nodes(&[0]), "{phase}");
        }
    }
}
