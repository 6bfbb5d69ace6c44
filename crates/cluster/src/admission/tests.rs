use super::machine::{DUPLICATE_RETRY, SILENCE_MAX, VERDICT_WAIT};
use super::*;
use protocol::ClusterVersion;
use protocol::handshake::{
    Candidate, FrameStatus, Introduction, LinkState, Refusal, RefusalKind, RunPosition, Versions,
};
use protocol::{Epoch, Hlc, NodeId, NodeSet, Now, Token};
use std::time::Duration;

const LATEST: ClusterVersion = ClusterVersion::LATEST;
const FLOOR: ClusterVersion = ClusterVersion::FLOOR;
const START: Micros = Micros(0);
const SKEW: Micros = Micros::from_secs(1);

/// The position at which every append ends.
const END: u64 = 10;

/// Node `id` of `count`, at the floor.
fn node(id: u32, count: u32, has_voted: bool) -> NodeAdmission {
    let ring = (1..=count).map(|id| (NodeId(id), Token(id.into()))).collect();
    let own = Some(Introduction { journal: id.into(), is_admitted: has_voted, ..Introduction::default() });
    let config = AdmissionConfig { node: NodeId(id), run: 1, run_start: 0 };
    NodeAdmission::new(config, NodeMetadata { ring, own, ..NodeMetadata::default() })
}

/// The next run of `node`, from a journal that ends at `run_start`.
fn restart(node: &NodeAdmission, run_start: u64) -> NodeAdmission {
    NodeAdmission::new(AdmissionConfig { run: node.config.run + 1, run_start, ..node.config }, node.metadata.clone())
}

/// Steps `node` as a host does.
fn step(node: &mut NodeAdmission, now: Micros, durable: u64, input: Input<'_>) -> Result<(), RefusalKind> {
    let Output { verdict, write } = node.step(Now { mono: now, wall: now }, durable, input);
    if let Some(write) = write {
        node.on_appended(write, END);
    }
    verdict.map_err(|refusal| refusal.kind)
}

fn join(node: &mut NodeAdmission, links: &[LinkState], waited: Micros) {
    step(node, waited, END, Input::Verdicts { links, waited }).unwrap();
}

fn admit(node: &mut NodeAdmission, candidate: &Candidate) {
    step(node, START, END, Input::Dialled(candidate)).unwrap();
}

fn candidate(node: &NodeAdmission) -> Candidate {
    Candidate {
        node: node.config.node,
        incarnation: node.config.run,
        introduction: node.metadata.own.unwrap(),
        profile: node.profile(END),
    }
}

/// `node` as the last release presents itself.
fn old_build(node: &NodeAdmission) -> Candidate {
    let mut candidate = candidate(node);
    candidate.profile.versions = Versions::default();
    candidate
}

fn members(ids: &[u32]) -> NodeSet {
    ids.iter().copied().map(NodeId).collect()
}

fn down() -> LinkState {
    LinkState { has_tried: true, ..LinkState::default() }
}

fn admitted_by(peer: &NodeAdmission) -> LinkState {
    LinkState { admitted_by: Some(peer.profile(END).versions), ..down() }
}

fn refused(kind: RefusalKind, refused_for: Duration) -> LinkState {
    LinkState { refusal: Some(Refusal { kind, reason: String::new() }), refused_for, ..down() }
}

fn verdict(acceptor: &mut NodeAdmission, dialler: &NodeAdmission, now: Micros) -> Result<(), RefusalKind> {
    step(acceptor, now, END, Input::Dialled(&candidate(dialler)))
}

#[test]
fn the_version_rises_only_when_no_node_can_be_rolled_back() {
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| node(id, 3, true));
    let mut after = |candidate, durable| {
        step(&mut one, START, durable, Input::Dialled(&candidate)).unwrap();
        (one.metadata.required, one.metadata.active)
    };
    assert_eq!(after(candidate(&two), 0), (FLOOR, FLOOR), "node 3 is down");
    assert_eq!(after(old_build(&three), 0), (FLOOR, FLOOR));
    assert_eq!(after(candidate(&three), 0), (LATEST, FLOOR));
    two.metadata.required = LATEST;
    assert_eq!(after(candidate(&two), END), (LATEST, FLOOR), "node 3 can still be rolled back");
    assert_eq!(after(old_build(&three), END), (LATEST, FLOOR));
    three.metadata.required = LATEST;
    assert_eq!(after(candidate(&three), 0), (LATEST, FLOOR), "the local record is not durable yet");
    assert_eq!(after(candidate(&three), END), (LATEST, LATEST));

    admit(&mut two, &candidate(&restart(&one, 10)));
    assert_eq!(two.metadata.active, LATEST, "one peer at that version is enough");
}

#[test]
fn the_version_waits_for_every_current_member_and_no_former_one() {
    let [mut one, mut two, three] = [1, 2, 3].map(|id| node(id, 3, true));
    two.metadata.required = LATEST;
    admit(&mut one, &candidate(&two));
    admit(&mut one, &old_build(&three));
    assert_eq!((one.metadata.required, one.metadata.active), (FLOOR, FLOOR));
    step(&mut one, START, END, Input::Adopted(Epoch(2), &members(&[1, 2, 4]))).unwrap();
    assert_eq!((one.metadata.required, one.metadata.active), (FLOOR, FLOOR), "node 4 has not dialled");
    for (supported, active) in [(FLOOR as u8, FLOOR), (LATEST as u8, LATEST)] {
        one.set_hardened_only(NodeId(4), Some(supported));
        for _ in 0..2 {
            step(&mut one, START, END, Input::Poll).unwrap();
        }
        assert_eq!(one.metadata.active, active);
    }
    let refusal = step(&mut one, START, END, Input::Dialled(&old_build(&three)));
    assert_eq!(refusal, Err(RefusalKind::Unavailable));
}

#[test]
fn a_cluster_that_is_founded_with_an_older_build_starts_at_its_version() {
    let mut one = node(1, 2, false);
    let versions = Versions { is_founding: true, ..Versions::default() };
    join(&mut one, &[LinkState { admitted_by: Some(versions), ..down() }], START);
    assert_eq!((one.metadata.required, one.metadata.active), (FLOOR, FLOOR));
}

#[test]
fn only_a_new_cluster_starts_at_the_latest_version() {
    let joined = |links: &[LinkState]| {
        let mut one = node(1, links.len() as u32 + 1, false);
        join(&mut one, links, START);
        one.has_joined().then_some(one.metadata.active)
    };
    let new = || admitted_by(&node(2, 4, false));
    assert_eq!(joined(&[]), Some(LATEST));
    assert_eq!(joined(&[new(), new(), down()]), Some(LATEST));
    assert_eq!(joined(&[new(), down(), down()]), None);
    assert_eq!(joined(&[new(), admitted_by(&node(3, 4, true)), down()]), Some(FLOOR));
}

#[test]
fn a_restarted_node_waits_for_the_verdicts_of_reachable_peers() {
    let joins = |link, waited| {
        let mut one = node(1, 3, true);
        join(&mut one, &[admitted_by(&node(2, 3, true)), link], waited);
        one.has_joined()
    };
    assert!(joins(down(), START));
    assert!(!joins(LinkState::default(), START) && joins(LinkState::default(), VERDICT_WAIT));
    assert!(!joins(refused(RefusalKind::Journal, Duration::ZERO), VERDICT_WAIT));
    assert!(!joins(refused(RefusalKind::Duplicate, Duration::ZERO), VERDICT_WAIT));
    assert!(joins(refused(RefusalKind::Placement, Duration::ZERO), START));
}

#[test]
fn a_peer_with_another_ring_is_refused_and_not_recorded() {
    let mut one = node(1, 3, true);
    assert_eq!(verdict(&mut one, &node(2, 4, false), START), Err(RefusalKind::Placement));
    assert!(one.metadata.peers.is_empty());
}

#[test]
fn a_second_process_is_refused_until_the_first_disconnects_or_falls_silent() {
    let (mut one, two) = (node(1, 3, true), node(2, 3, true));
    let second = restart(&two, 0);
    assert_eq!(verdict(&mut one, &two, START), Ok(()));
    assert_eq!(verdict(&mut one, &second, START), Err(RefusalKind::Duplicate));
    assert_eq!(verdict(&mut one, &two, START), Ok(()), "the original reconnects");
    one.on_closed(NodeId(2), two.config.run);
    assert_eq!(verdict(&mut one, &second, START), Ok(()));
    assert_eq!(verdict(&mut one, &restart(&second, 0), SILENCE_MAX), Ok(()));
}

#[test]
fn only_the_duplicate_that_has_not_joined_exits() {
    let mut one = node(1, 2, true);
    assert!(!one.must_exit(&refused(RefusalKind::Duplicate, Duration::from_micros(SILENCE_MAX.0))));
    assert!(one.must_exit(&refused(RefusalKind::Duplicate, DUPLICATE_RETRY)));
    join(&mut one, &[down()], START);
    assert!(!one.must_exit(&refused(RefusalKind::Duplicate, DUPLICATE_RETRY)));
}

#[test]
fn a_watermark_survives_a_restart_and_is_dropped_after_a_rebuild() {
    let (mut one, mut two) = (node(1, 2, false), node(2, 2, false));
    join(&mut two, &[admitted_by(&one)], START);
    admit(&mut one, &candidate(&two));
    let synced = RunPosition { run: two.recorded_run().unwrap(), position: 100 };
    one.on_frame(NodeId(2), two.config.run, FrameStatus { versions: two.profile(END).versions, synced }, START);
    let mut one = restart(&one, 0);
    assert_eq!(verdict(&mut one, &restart(&two, 99), START), Err(RefusalKind::Journal));
    assert_eq!(verdict(&mut one, &restart(&two, 100), START), Ok(()));

    let mut rebuilt = node(2, 2, true);
    step(&mut rebuilt, START, END, Input::Rebuilding(Hlc(9))).unwrap();
    assert_eq!(verdict(&mut one, &rebuilt, SILENCE_MAX), Ok(()));
    assert!(one.metadata.watermarks.is_empty());
}

#[test]
fn a_silent_peer_is_unresponsive() {
    let [mut one, two, three] = [1, 2, 3].map(|id| node(id, 3, true));
    admit(&mut one, &candidate(&two));
    admit(&mut one, &old_build(&three));
    let responsive = |now| [1, 2, 3].map(|id| one.is_responsive(NodeId(id), now));
    assert_eq!((responsive(START), responsive(SILENCE_MAX)), ([true; 3], [true, false, false]));
}

#[test]
fn an_admission_waits_for_the_record_of_the_peers_journal() {
    let mut one = node(1, 3, true);
    let two = candidate(&node(2, 3, true));
    assert_eq!(one.peers_written_at(), 0);
    admit(&mut one, &two);
    assert_eq!(one.peers_written_at(), END);
    let again = one.step(Now { mono: START, wall: START }, END, Input::Dialled(&two));
    assert!(again.verdict.is_ok() && again.write.is_none());
}

#[test]
fn peers_learn_of_a_required_version_only_once_it_is_durable() {
    let mut one = node(1, 2, true);
    step(&mut one, START, 0, Input::Dialled(&candidate(&node(2, 2, true)))).unwrap();
    assert_eq!([END - 1, END].map(|durable| one.profile(durable).versions.required), [FLOOR as u8, LATEST as u8]);
}

/// Node 2 while it is being rebuilt with the journal id `id`.
fn rebuilding(id: Hlc) -> NodeAdmission {
    let mut node = node(2, 2, false);
    step(&mut node, START, END, Input::Rebuilding(id)).unwrap();
    node
}

/// Node 2 when it starts after a rebuild with this bound.
fn rebuilt(bound: Hlc) -> NodeAdmission {
    let mut node = rebuilding(rebuilt_journal_id(bound, SKEW));
    node.metadata.own.as_mut().unwrap().clock = bound.0;
    node
}

#[test]
fn rebuilds_supersede_each_other_in_order_whatever_their_clocks() {
    let mut one = node(1, 2, true);
    let mut previous = node(2, 2, true);
    // The id of a first journal is a random number.
    previous.metadata.own.as_mut().unwrap().journal = u64::MAX / 3;
    admit(&mut one, &candidate(&previous));
    for (nth, wall) in (1..).zip([86_400, 0, 3600, 0].map(Micros::from_secs)) {
        let running = rebuilding(provisional_journal_id(wall, SKEW));
        let next = rebuilt(Hlc(Micros::from_secs(20 * nth).0));
        for _reconnection in 0..2 {
            assert_eq!(verdict(&mut one, &running, START), Ok(()));
            assert_eq!(verdict(&mut one, &previous, START), Err(RefusalKind::Journal));
        }
        assert_eq!(verdict(&mut one, &next, START), Ok(()));
        assert_eq!(verdict(&mut one, &previous, START), Err(RefusalKind::Journal));
        previous = next;
    }
}
