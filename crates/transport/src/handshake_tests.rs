use std::future::Future;
use std::sync::Arc;

use auth::{ClusterId, KeyRing, Suite};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::Settings;
use crate::test_rings::{CLUSTER, TestCluster, entropy};

/// Sizes of the four handshake messages in wire version 4, with an empty profile.
const LENGTHS: [usize; 4] = [HELLO_LEN, HELLO_LEN + MAC_LEN, 2 * PROOF_LEN + Introduction::LEN + 6, 7 + MAC_LEN];

type Outcome = (Result<Dialled, HandshakeFailure>, Result<Accepted, HandshakeFailure>);

fn endpoint(ring: KeyRing, settings: Settings) -> Arc<Endpoint> {
    let incarnation = 100 + u64::from(ring.own());
    Endpoint::new(ring, incarnation, settings, entropy).unwrap()
}

fn node(nodes: &TestCluster, id: u32) -> Arc<Endpoint> {
    endpoint(nodes.ring(id), Settings::default())
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

async fn admit_all(_: Candidate) -> Result<(), Refusal> {
    Ok(())
}

/// Runs both sides of a handshake over a pipe. Each side closes its end when it finishes.
fn handshake(dialler: &Endpoint, acceptor: &Endpoint, peer: u32) -> Outcome {
    handshake_with(dialler, acceptor, peer, admit_all)
}

fn handshake_with(
    dialler: &Endpoint,
    acceptor: &Endpoint,
    peer: u32,
    admit: impl AsyncFnOnce(Candidate) -> Result<(), Refusal>,
) -> Outcome {
    let (mut one, mut two) = duplex(1024);
    run(async {
        tokio::join!(
            async {
                let outcome = dial(&mut one, dialler, peer).await;
                drop(one);
                outcome
            },
            async {
                let outcome = accept(&mut two, acceptor, admit).await;
                drop(two);
                outcome
            }
        )
    })
}

fn causes(outcome: &Outcome) -> (&'static str, &'static str) {
    let label = |failure: Option<&HandshakeFailure>| failure.map_or("ok", HandshakeFailure::cause);
    (label(outcome.0.as_ref().err()), label(outcome.1.as_ref().err()))
}

#[test]
fn an_offer_of_identities_is_pinned() {
    let endpoint = node(&TestCluster::new(2), 1);
    let mut sent = Vec::new();
    run(successors::offer(&mut tokio::io::join(&[0u8; 4][..], &mut sent), &endpoint));
    // The padding is followed by the length of no records.
    assert_eq!(sent, [&b"ACID"[..], &endpoint.ring.digest().0, &[0; 37], &[0; 4]].concat());
}

#[test]
fn members_agree_and_the_next_frame_opens() {
    let nodes = TestCluster::new(2);
    let (dialled, accepted) = handshake(&node(&nodes, 1), &node(&nodes, 2), 2);
    let mut dialled = dialled.unwrap();
    let mut accepted = accepted.unwrap();
    assert_eq!(dialled.wire, 5);
    assert_eq!(dialled.peer, Party { node: 2, incarnation: 102 });
    assert_eq!(accepted.peer, Party { node: 1, incarnation: 101 });
    let mut frame = Vec::new();
    dialled.sealer.seal(b"first", 1, &mut frame).unwrap();
    assert_eq!(accepted.opener.open(&frame).unwrap().get().bytes, b"first");
}

#[test]
fn nodes_that_prefer_different_mac_suites_connect() {
    let nodes = TestCluster::new(2);
    let with = |id, suite| endpoint(nodes.ring(id).offering(suite), Settings::default());
    let both = [Suite::HmacSha256, Suite::HmacSha512];
    for (one, two) in both.into_iter().flat_map(|one| both.map(|two| (one, two))) {
        let (dialled, accepted) = handshake(&with(1, one), &with(2, two), 2);
        let mut frame = Vec::new();
        dialled.unwrap().sealer.seal(b"first", 1, &mut frame).unwrap();
        assert_eq!(accepted.unwrap().opener.open(&frame).unwrap().get().bytes, b"first", "{one:?}, {two:?}");
    }
}

#[test]
fn each_handshake_derives_a_new_key() {
    let nodes = TestCluster::new(2);
    let one = node(&nodes, 1);
    let two = node(&nodes, 2);
    let mut earlier = handshake(&one, &two, 2).0.unwrap();
    let mut later = handshake(&one, &two, 2).1.unwrap();
    let mut frame = Vec::new();
    earlier.sealer.seal(b"old", 1, &mut frame).unwrap();
    assert_eq!(later.opener.open(&frame), Err(Refused::BadTag));
}

#[test]
fn wrong_key_is_named_at_both_ends() {
    let mut nodes = TestCluster::new(2);
    let impostor = nodes.member(2);
    let impostor = endpoint(nodes.ring_of(&impostor, CLUSTER), Settings::default());
    let honest = node(&nodes, 1);
    assert_eq!(causes(&handshake(&honest, &impostor, 2)), ("wrong_key", "wrong_key"));
    assert_eq!(causes(&handshake(&impostor, &honest, 1)), ("wrong_key", "wrong_key"));
}

#[test]
fn unconfigured_nodes_get_no_reply() {
    let mut nodes = TestCluster::new(2);
    let unconfigured = nodes.member(9);
    let unconfigured = endpoint(nodes.ring_of(&unconfigured, CLUSTER), Settings::default());
    assert_eq!(causes(&handshake(&unconfigured, &node(&nodes, 2), 2)), ("closed", "not_configured"));

    let foreign = KeyRing::without_keys(ClusterId([8; 16]), 1, [2]);
    let foreign = endpoint(foreign, Settings::default());
    assert_eq!(causes(&handshake(&foreign, &node(&nodes, 2), 2)), ("closed", "wrong_cluster"));
}

#[test]
fn unprotected_node_is_refused_by_a_protected_one() {
    let nodes = TestCluster::new(2);
    let bare = endpoint(KeyRing::without_keys(CLUSTER, 1, [2]), Settings::default());
    assert_eq!(causes(&handshake(&bare, &node(&nodes, 2), 2)), ("closed", "suite_mismatch"));
    assert_eq!(causes(&handshake(&node(&nodes, 2), &bare, 1)), ("closed", "suite_mismatch"));
}

#[test]
fn nodes_without_macs_connect() {
    let bare = |own| endpoint(KeyRing::without_keys(CLUSTER, own, [1, 2]), Settings::default());
    assert_eq!(causes(&handshake(&bare(1), &bare(2), 2)), ("ok", "ok"));
}

#[test]
fn misdirected_connections_are_named() {
    let nodes = TestCluster::new(3);
    assert_eq!(causes(&handshake(&node(&nodes, 1), &node(&nodes, 1), 2)), ("closed", "own_id"));
    assert_eq!(causes(&handshake(&node(&nodes, 1), &node(&nodes, 3), 2)), ("closed", "wrong_addressee"));
}

#[test]
fn versions_without_overlap_are_named_at_both_ends() {
    let nodes = TestCluster::new(2);
    let with = |id, wire| endpoint(nodes.ring(id), Settings { wire, ..Settings::default() });
    let outcome = handshake(&with(1, 1..=2), &with(2, 3..=4), 2);
    assert_eq!(causes(&outcome), ("no_common_version", "no_common_version"));
    let text = outcome.0.unwrap_err().to_string();
    assert_eq!(
        text,
        "node 2 speaks wire versions 3 to 4, this node 1 to 2; upgrade the node that runs the older build"
    );
    assert!(outcome.1.unwrap_err().to_string().starts_with("node 1 runs an earlier release; a rolling upgrade"));
    assert_eq!(handshake(&with(1, 1..=4), &node(&nodes, 2), 2).0.unwrap().wire, 4);
}

/// Forwards `count` bytes with bit `flip` inverted. Returns false if either side has closed.
async fn relay(from: &mut DuplexStream, to: &mut DuplexStream, count: usize, flip: Option<usize>) -> bool {
    let mut bytes = vec![0; count];
    if from.read_exact(&mut bytes).await.is_err() {
        return false;
    }
    if let Some(bit) = flip {
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    to.write_all(&bytes).await.is_ok()
}

/// Runs a handshake through a relay that flips one bit of message `part` (hello, reply, proof or verdict).
fn tampered(one: &Endpoint, two: &Endpoint, part: usize, bit: usize) -> (bool, bool) {
    let (mut dialler, mut near) = duplex(1024);
    let (mut far, mut acceptor) = duplex(1024);
    let flip = |at| (at == part).then_some(bit);
    let middle = async {
        let _ = relay(&mut near, &mut far, HELLO_LEN, flip(0)).await
            && relay(&mut far, &mut near, HELLO_LEN + MAC_LEN, flip(1)).await
            && relay(&mut near, &mut far, LENGTHS[2], flip(2)).await
            && far.shutdown().await.is_ok()
            && relay(&mut far, &mut near, LENGTHS[3], flip(3)).await;
        drop((near, far));
    };
    run(async {
        let (dialled, accepted, ()) = tokio::join!(
            async {
                let outcome = dial(&mut dialler, one, 2).await;
                drop(dialler);
                outcome
            },
            async {
                let outcome = accept(&mut acceptor, two, admit_all).await;
                drop(acceptor);
                outcome
            },
            middle
        );
        (dialled.is_ok(), accepted.is_ok())
    })
}

#[test]
fn any_flipped_bit_fails_the_handshake() {
    let nodes = TestCluster::new(2);
    let one = node(&nodes, 1);
    let two = node(&nodes, 2);
    assert_eq!(tampered(&one, &two, 4, 0), (true, true), "untouched");
    for (part, len) in LENGTHS.into_iter().enumerate() {
        for bit in 0..len * 8 {
            // The acceptor has already finished when the dialler detects a corrupted verdict.
            let expected = (false, part == 3);
            assert_eq!(tampered(&one, &two, part, bit), expected, "bit {bit} of message {part}");
        }
    }
}

#[test]
fn garbage_is_refused_as_a_hello() {
    let nodes = TestCluster::new(2);
    let (mut one, mut two) = duplex(1024);
    let node = node(&nodes, 2);
    let failure = run(async {
        one.write_all(&[b'G'; HELLO_LEN]).await.unwrap();
        accept(&mut two, &node, admit_all).await.unwrap_err()
    });
    assert_eq!(failure.cause(), "not_a_peer");
}

#[test]
fn proof_that_claims_a_payload_is_refused() {
    let nodes = TestCluster::new(2);
    let (mut one, mut two) = duplex(1024);
    let honest = node(&nodes, 1);
    let node = node(&nodes, 2);
    let failure = run(async {
        one.write_all(&new_hello(&honest, 2).encode()).await.unwrap();
        let mut proof = [0; PROOF_LEN + Introduction::LEN];
        proof[HEADER_LEN - 4..HEADER_LEN].fill(0xff);
        one.write_all(&proof).await.unwrap();
        accept(&mut two, &node, admit_all).await.unwrap_err()
    });
    assert!(matches!(failure, HandshakeFailure::BadProof { node: 1, refused: Refused::Length { .. } }), "{failure}");
}

#[test]
fn both_ends_learn_the_reason_for_a_refusal() {
    let nodes = TestCluster::new(2);
    let one = node(&nodes, 1);
    let two = node(&nodes, 2);
    for (kind, at_dialler, at_acceptor) in [
        (RefusalKind::Journal, "disowned", "other_journal"),
        (RefusalKind::Placement, "placement", "placement"),
        (RefusalKind::Duplicate, "duplicate", "duplicate"),
        (RefusalKind::Unavailable, "unavailable", "unavailable"),
    ] {
        let refuse = async |_| Err(Refusal { kind, reason: "the reason".to_owned() });
        let outcome = handshake_with(&one, &two, 2, refuse);
        assert_eq!(causes(&outcome), (at_dialler, at_acceptor));
        assert_eq!(outcome.0.unwrap_err().to_string(), "handshake refused: the reason");
    }
}

#[test]
fn a_build_below_the_floor_is_told_what_to_do_in_both_directions() {
    let nodes = TestCluster::new(2);
    let (old, new) = (node(&nodes, 1), node(&nodes, 2));
    let versions = Versions { supported: ClusterVersion::FLOOR as u8 - 1, ..Versions::default() };
    old.introduce_as(Introduction::default(), Profile { versions, ..Profile::default() });
    let (dialled, accepted) = handshake(&old, &new, 2);
    for failure in [dialled.unwrap_err(), accepted.unwrap_err(), handshake(&new, &old, 1).0.unwrap_err()] {
        assert!(failure.to_string().ends_with(ClusterVersion::BELOW_FLOOR), "{failure}");
    }
}

/// Runs a handshake with fixed keys and nonces. Returns each of its four messages as a line of hex digits.
fn transcript(wire: u16, verdict: Result<(), Refusal>) -> String {
    let nodes = TestCluster::new(2);
    let [one, two] = [1, 2].map(|id| {
        let settings = Settings { wire: 1..=wire, ..Settings::default() };
        let ring = nodes.ring(id).offering(Suite::HmacSha256);
        Endpoint::new(ring, id.into(), settings, |bytes: &mut [u8]| bytes.fill(0xaa)).unwrap()
    });
    let introduction = Introduction { journal: 77, is_admitted: true, is_rebuilt: false, clock: 5 };
    let profile = Profile { ring: vec![(1, -1), (2, 9)], ..Profile::default() };
    one.introduce_as(introduction, profile.clone());
    let admit = async |candidate| {
        assert_eq!(
            candidate,
            Candidate { node: NodeId(one.own()), incarnation: one.incarnation, introduction, profile }
        );
        verdict
    };
    let (mut dialler, mut from) = duplex(1024);
    let (mut to, mut acceptor) = duplex(1024);
    let record = async {
        let mut lines = String::new();
        let mut buffer = [0; 1024];
        for _ in 0..4 {
            let len = from.read(&mut buffer).await.unwrap();
            to.write_all(&buffer[..len]).await.unwrap();
            lines += &(auth::keygen::to_hex(&buffer[..len]) + "\n");
            std::mem::swap(&mut from, &mut to);
        }
        lines
    };
    run(async { tokio::join!(record, dial(&mut dialler, &one, 2), accept(&mut acceptor, &two, admit)).0 })
}

#[test]
fn handshake_bytes_are_pinned() {
    let refused = |kind| Err(Refusal { kind, reason: "no".to_owned() });
    let cases = [
        (4, Ok(())),
        (4, refused(RefusalKind::Journal)),
        (4, refused(RefusalKind::Placement)),
        (4, refused(RefusalKind::Duplicate)),
        (4, refused(RefusalKind::Unavailable)),
    ];
    let found = cases.map(|(wire, verdict)| transcript(wire, verdict)).join("\n");
    assert_eq!(found, include_str!("../tests/golden/handshakes.hex"));
}
