//! The mutual authentication handshake that starts every peer connection. With TLS, it runs inside the TLS session.
//!
//! 1. The dialler sends a hello: wire versions, cluster, node id, incarnation and a nonce.
//! 2. The acceptor replies with its own hello and a MAC over both, under a key that only these two nodes can derive. It
//!    sends nothing to a node that is not configured.
//! 3. The dialler checks the MAC and proves its own key with a sealed frame, which holds an [`Introduction`]. A second
//!    frame holds a [`Profile`].
//! 4. The acceptor admits or refuses the dialler; see `verdict.rs`.
//!
//! Each side refuses a peer whose build is below [`ClusterVersion::FLOOR`].
//!
//! Every derived key depends on both hellos, so a replayed or modified handshake fails. A dialler that receives a wrong
//! MAC still sends its proof, which reveals nothing and lets the acceptor log the same cause.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use auth::frame::{HEADER_LEN, MAC_LEN, Tag, claimed_len};
use auth::{ClusterDigest, Opener, Party, Refused, Sealer, Session, Suite};
use protocol::{ClusterVersion, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::hello::{HELLO_LEN, Hello, common_version};
use crate::{Candidate, Endpoint, Introduction, Profile, Refusal, RefusalKind, Versions, successors, verdict};

const PROOF_LEN: usize = HEADER_LEN + MAC_LEN;

/// Size limit of the frame that carries a [`Profile`].
const PROFILE_FRAME_MAX: u64 = 4096;

/// Why a handshake failed. The message is logged for the operator.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeFailure {
    #[error("handshake timed out after {0:?}; check that the address belongs to a running node of this cluster")]
    Timeout(Duration),
    #[error("the peer closed the connection during the handshake; see its log for the reason")]
    Closed,
    #[error("connection failed during the handshake: {0}")]
    Io(io::Error),
    #[error("received an invalid handshake message; check whether another program uses the peer port")]
    NotAPeer,
    #[error("node {node} belongs to cluster {found}, but this node to {expected}; compare their [cluster] id")]
    WrongCluster { node: u32, found: ClusterDigest, expected: ClusterDigest },
    #[error("node {node} uses MAC suite {found}, but this node uses {expected}; set the same [security] mac on both")]
    SuiteMismatch { node: u32, found: u8, expected: u8 },
    #[error(
        "node {0} is not a member of this cluster; if it is new, run `accordd node add {0}` or `accordd node replace OLD {0}`"
    )]
    NotConfigured(u32),
    #[error("the peer has this node's id {0}; either two nodes share an id or a peer_addr points to this node")]
    OwnId(u32),
    #[error("the peer dialled node {found} but reached node {own}; check peer_addr in both configurations")]
    WrongAddressee { found: u32, own: u32 },
    #[error("dialled node {expected} but reached node {found}; check peer_addr in the configuration")]
    WrongNode { found: u32, expected: u32 },
    #[error(
        "node {node} speaks wire versions {theirs_min} to {theirs_max}, this node {ours_min} to {ours_max}; upgrade the node that runs the older build"
    )]
    NoCommonVersion { node: u32, theirs_min: u16, theirs_max: u16, ours_min: u16, ours_max: u16 },
    #[error("node {0} runs an earlier release; {advice}", advice = ClusterVersion::BELOW_FLOOR)]
    BelowFloor(u32),
    #[error(
        "node {0} does not hold the key of its identity record; check that both nodes have the same identity files"
    )]
    WrongKey(u32),
    #[error("invalid authentication frame from node {node}: {refused}")]
    BadProof { node: u32, refused: Refused },
    #[error("no link key for node {node}: {problem}")]
    NoKey { node: u32, problem: auth::Error },
    /// This node refused the dialler.
    #[error("{0}")]
    PeerRefused(Refusal),
    /// The acceptor refused this node.
    #[error("handshake refused: {0}")]
    RefusedByPeer(Refusal),
    #[error("TLS handshake failed: {0}")]
    Tls(#[from] tls::HandshakeError),
    #[error("the peer connected without TLS, but [tls] peers is \"required\" on this node; turn TLS on there")]
    TlsRequired,
    #[error(
        "the peer tried TLS, but [tls] peers is \"off\" on this node; this is expected while TLS is being turned on"
    )]
    TlsOff,
    /// The listener neither counts nor logs it.
    #[error("the peer has only asked for the cluster's metadata or for renewed identities")]
    Directory,
}

impl HandshakeFailure {
    /// Labels of the causes, in the order of [`HandshakeFailure::index`].
    pub const CAUSES: [&'static str; 22] = [
        "timeout",
        "closed",
        "io",
        "not_a_peer",
        "wrong_cluster",
        "suite_mismatch",
        "not_configured",
        "own_id",
        "wrong_addressee",
        "wrong_node",
        "no_common_version",
        "wrong_key",
        "bad_proof",
        "no_key",
        "other_journal",
        "disowned",
        "placement",
        "duplicate",
        "unavailable",
        "tls",
        "tls_required",
        "tls_off",
    ];

    /// Position of the cause in [`HandshakeFailure::CAUSES`], for counters.
    pub const fn index(&self) -> usize {
        match self {
            Self::Timeout(_) => 0,
            Self::Closed | Self::Directory => 1,
            Self::Io(_) => 2,
            Self::NotAPeer => 3,
            Self::WrongCluster { .. } => 4,
            Self::SuiteMismatch { .. } => 5,
            Self::NotConfigured(_) => 6,
            Self::OwnId(_) => 7,
            Self::WrongAddressee { .. } => 8,
            Self::WrongNode { .. } => 9,
            Self::NoCommonVersion { .. } | Self::BelowFloor(_) => 10,
            Self::WrongKey(_) => 11,
            Self::BadProof { .. } => 12,
            Self::NoKey { .. } => 13,
            Self::PeerRefused(refusal) | Self::RefusedByPeer(refusal) => match refusal.kind {
                RefusalKind::Journal if matches!(self, Self::PeerRefused(_)) => 14,
                RefusalKind::Journal => 15,
                RefusalKind::Placement => 16,
                RefusalKind::Duplicate => 17,
                RefusalKind::Unavailable => 18,
            },
            Self::Tls(_) => 19,
            Self::TlsRequired => 20,
            Self::TlsOff => 21,
        }
    }

    /// Label of the cause.
    pub const fn cause(&self) -> &'static str {
        Self::CAUSES[self.index()]
    }
}

impl From<io::Error> for HandshakeFailure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => Self::Closed,
            _ => Self::Io(error),
        }
    }
}

/// A completed handshake on the dialler's side, with the key for sending frames.
#[derive(Debug)]
pub(crate) struct Dialled {
    pub(crate) sealer: Sealer,
    /// See [`auth::KeyRing::key_numbers`].
    pub(crate) key_numbers: [Option<u16>; 2],
    /// The acceptor's versions.
    pub(crate) admitted_by: Versions,
    pub(crate) peer: Party,
    pub(crate) wire: u16,
}

/// A completed handshake on the acceptor's side, with the key for verifying frames.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) opener: Opener,
    /// See [`auth::KeyRing::key_numbers`].
    pub(crate) key_numbers: [Option<u16>; 2],
    pub(crate) peer: Party,
}

/// Runs the dialler's side of the handshake with node `peer`.
pub(crate) async fn dial(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    endpoint: &Endpoint,
    peer: u32,
) -> Result<Dialled, HandshakeFailure> {
    let key_numbers = endpoint.ring.key_numbers(peer);
    let ours = new_hello(endpoint, peer);
    tls::send(stream, &ours.encode()).await?;
    let their_bytes = read_first(stream).await?;
    let theirs = Hello::decode(&their_bytes).ok_or(HandshakeFailure::NotAPeer)?;
    let mut mac: Tag = [0; MAC_LEN];
    stream.read_exact(&mut mac).await?;
    let suite = check_cluster(endpoint, &theirs)?;
    if theirs.from.node != peer {
        return Err(HandshakeFailure::WrongNode { found: theirs.from.node, expected: peer });
    }
    check_addressee(endpoint, &theirs)?;
    let transcript = Session::transcript_of(&ours.encode(), &their_bytes);
    let wire = common_version(&ours.wire, &theirs.wire);
    let session = Session { wire, from: ours.from, to: theirs.from, suite, transcript };
    let no_key = |problem| HandshakeFailure::NoKey { node: peer, problem };
    let proven = endpoint.ring.check_handshake_mac(&session, &mac).map_err(no_key)?;
    if proven && wire == 0 {
        return Err(no_common_version(&ours, &theirs));
    }
    let mut sealer = endpoint.ring.sealer(&session).map_err(no_key)?;
    sealer.set_epoch(endpoint.epoch());
    let (introduction, profile) = endpoint.introduction();
    let mut proof = Vec::with_capacity(PROOF_LEN + Introduction::LEN);
    sealer.seal(&introduction.encode(), 0, &mut proof).map_err(no_key)?;
    if proven {
        sealer.seal(&profile.encode(), 0, &mut proof).map_err(no_key)?;
    }
    tls::send(stream, &proof).await?;
    if !proven {
        return Err(HandshakeFailure::WrongKey(peer));
    }
    let admitted_by = verdict::read(stream, endpoint, &session).await?;
    check_floor(peer, admitted_by)?;
    Ok(Dialled { sealer, key_numbers, admitted_by, peer: theirs.from, wire })
}

/// Runs the acceptor's side of the handshake. `admit` decides on the dialler once it is authenticated.
pub(crate) async fn accept(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    endpoint: &Endpoint,
    admit: impl AsyncFnOnce(Candidate) -> Result<(), Refusal>,
) -> Result<Accepted, HandshakeFailure> {
    let their_bytes = read_first(stream).await?;
    if let Some(request) = crate::directory::request(endpoint, &their_bytes) {
        crate::directory::answer(stream, endpoint, request).await?;
        return Err(HandshakeFailure::Directory);
    }
    if successors::is_offer(endpoint, &their_bytes) {
        successors::answer(stream, endpoint).await?;
        return Err(HandshakeFailure::Directory);
    }
    let theirs = Hello::decode(&their_bytes).ok_or(HandshakeFailure::NotAPeer)?;
    let suite = check_cluster(endpoint, &theirs)?;
    let node = theirs.from.node;
    if node == endpoint.own() {
        return Err(HandshakeFailure::OwnId(node));
    }
    if !endpoint.ring.is_peer(node) {
        return Err(HandshakeFailure::NotConfigured(node));
    }
    check_addressee(endpoint, &theirs)?;
    let key_numbers = endpoint.ring.key_numbers(node);
    let ours = new_hello(endpoint, node);
    let our_bytes = ours.encode();
    let wire = common_version(&ours.wire, &theirs.wire);
    let transcript = Session::transcript_of(&their_bytes, &our_bytes);
    let session = Session { wire, from: theirs.from, to: ours.from, suite, transcript };
    let no_key = |problem| HandshakeFailure::NoKey { node, problem };
    let mac = endpoint.ring.handshake_mac(&session).map_err(no_key)?;
    tls::send(stream, &[&our_bytes[..], &mac].concat()).await?;
    if wire == 0 {
        return Err(no_common_version(&ours, &theirs));
    }
    let mut opener = endpoint.ring.opener(&session).map_err(no_key)?;
    opener.set_epoch_floor(endpoint.epoch_floor());
    let introduction = read_proof(stream, &mut opener).await?;
    let profile = read_profile(stream, &mut opener).await?;
    if let Err(failure) = check_floor(node, profile.versions) {
        let refusal = Refusal { kind: RefusalKind::Unavailable, reason: failure.to_string() };
        verdict::write(stream, endpoint, &session, Some(&refusal)).await?;
        return Err(failure);
    }
    let candidate = Candidate { node: NodeId(node), incarnation: theirs.from.incarnation, introduction, profile };
    let admitted = admit(candidate).await;
    verdict::write(stream, endpoint, &session, admitted.as_ref().err()).await?;
    admitted.map_err(HandshakeFailure::PeerRefused)?;
    Ok(Accepted { opener, key_numbers, peer: theirs.from })
}

/// Whether node `peer` answers at `address` with a release before this one. It stops after the hellos, so the peer
/// records nothing.
pub async fn runs_earlier_release(endpoint: Arc<Endpoint>, peer: u32, address: String) -> bool {
    let (_link, task) = crate::link::unchecked_link(Arc::clone(&endpoint), peer, address);
    let Ok(mut stream) = task.open_stream().await else { return false };
    let ours = new_hello(&endpoint, peer);
    let exchange = async {
        tls::send(&mut stream, &ours.encode()).await.ok()?;
        Hello::decode(&read_first(&mut stream).await.ok()?)
    };
    let theirs = tokio::time::timeout(endpoint.settings.handshake_timeout, exchange).await.ok().flatten();
    theirs.is_some_and(|theirs| theirs.wire.end() < ours.wire.end())
}

fn check_floor(node: u32, versions: Versions) -> Result<(), HandshakeFailure> {
    if versions.supported < ClusterVersion::FLOOR as u8 { Err(HandshakeFailure::BelowFloor(node)) } else { Ok(()) }
}

fn new_hello(endpoint: &Endpoint, to: u32) -> Hello {
    Hello {
        wire: endpoint.settings.wire.clone(),
        suite: endpoint.ring.suite() as u8,
        cluster: endpoint.ring.digest(),
        from: endpoint.party(),
        to,
        nonce: endpoint.random(),
    }
}

async fn read_first(stream: &mut (impl AsyncRead + Unpin)) -> Result<[u8; HELLO_LEN], HandshakeFailure> {
    let mut bytes = [0; HELLO_LEN];
    stream.read_exact(&mut bytes).await?;
    if tls::starts_handshake(&bytes) {
        return Err(HandshakeFailure::TlsOff);
    }
    Ok(bytes)
}

async fn read_profile(stream: &mut (impl AsyncRead + Unpin), opener: &mut Opener) -> Result<Profile, HandshakeFailure> {
    let mut header = [0; HEADER_LEN];
    stream.read_exact(&mut header).await?;
    let len = claimed_len(&header);
    if len > PROFILE_FRAME_MAX {
        return Err(HandshakeFailure::NotAPeer);
    }
    let mut frame = header.to_vec();
    frame.resize(len as usize, 0);
    stream.read_exact(&mut frame[HEADER_LEN..]).await?;
    let payload = opener.open(&frame).map_err(|refused| HandshakeFailure::BadProof { node: opener.from(), refused })?;
    Profile::decode(payload.get().bytes).ok_or(HandshakeFailure::NotAPeer)
}

/// Reads the dialler's authentication frame. Its size is fixed, so an unauthenticated peer cannot cause more buffering.
async fn read_proof(
    stream: &mut (impl AsyncRead + Unpin),
    opener: &mut Opener,
) -> Result<Introduction, HandshakeFailure> {
    let node = opener.from();
    let mut proof = [0; PROOF_LEN + Introduction::LEN];
    stream.read_exact(&mut proof).await?;
    let claimed = proof.first_chunk().map_or(0, claimed_len);
    let found = proof.len();
    if claimed != found as u64 {
        return Err(HandshakeFailure::BadProof { node, refused: Refused::Length { claimed, found } });
    }
    match opener.open(&proof) {
        Ok(payload) => Introduction::decode(payload.get().bytes).ok_or(HandshakeFailure::NotAPeer),
        Err(Refused::BadTag) => Err(HandshakeFailure::WrongKey(node)),
        Err(refused) => Err(HandshakeFailure::BadProof { node, refused }),
    }
}

/// Checks that the peer belongs to this cluster and returns the MAC suite to use.
fn check_cluster(endpoint: &Endpoint, theirs: &Hello) -> Result<Suite, HandshakeFailure> {
    let node = theirs.from.node;
    let found = theirs.cluster;
    let expected = endpoint.ring.digest();
    if found != expected {
        return Err(HandshakeFailure::WrongCluster { node, found, expected });
    }
    let found = theirs.suite;
    let own = endpoint.ring.suite();
    let common = Suite::from_byte(found).and_then(|suite| suite.common(own));
    common.ok_or(HandshakeFailure::SuiteMismatch { node, found, expected: own as u8 })
}

fn check_addressee(endpoint: &Endpoint, theirs: &Hello) -> Result<(), HandshakeFailure> {
    let found = theirs.to;
    let own = endpoint.own();
    if found == own { Ok(()) } else { Err(HandshakeFailure::WrongAddressee { found, own }) }
}

fn no_common_version(ours: &Hello, theirs: &Hello) -> HandshakeFailure {
    if theirs.wire.end() < ours.wire.start() {
        return HandshakeFailure::BelowFloor(theirs.from.node);
    }
    HandshakeFailure::NoCommonVersion {
        node: theirs.from.node,
        theirs_min: *theirs.wire.start(),
        theirs_max: *theirs.wire.end(),
        ours_min: *ours.wire.start(),
        ours_max: *ours.wire.end(),
    }
}

#[cfg(test)]
#[path = "handshake_tests.rs"]
mod tests;
