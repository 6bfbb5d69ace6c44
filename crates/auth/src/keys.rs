//! A node's keys and the link keys derived from them.
//!
//! Static ECDH gives each pair of nodes a shared secret. HKDF derives a key from it per direction and pair of
//! incarnations, so a frame is valid only on the link, in the direction and between the processes it was sealed for.

#![expect(clippy::disallowed_types, reason = "the threads of all links share one ring, to which new members are added")]

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use p256::ecdh::diffie_hellman;
use p256::ecdsa::SigningKey;
use p256::elliptic_curve::Generate;
use p256::elliptic_curve::zeroize::Zeroizing;
use p256::{PublicKey, SecretKey};
use sha2::{Digest, Sha256};

use crate::frame::{LinkKey, MAC_LEN, Opener, Sealer, Tag};
use crate::hkdf::Prk;
use crate::identity::{Claims, Identity, IdentityRecord, Role};
use crate::rand_core::CryptoRng;
use crate::sign::{SignatureBytes, sign};
use crate::{ClusterDigest, ClusterId, Error, Successors, Suite, Verified};

/// One end of a link. `incarnation` is a random id that the node's process chooses at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Party {
    pub node: u32,
    pub incarnation: u64,
}

/// The parameters of one directed link. The link key depends on every field, and on `suite` through the transcript.
///
/// `transcript` is a hash of both handshake hellos, including their nonces. It is zero where there is no handshake, as
/// in the simulator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session {
    pub wire: u16,
    pub from: Party,
    pub to: Party,
    pub suite: Suite,
    pub transcript: [u8; 32],
}

/// The use of a derived key. Each use gets a separate key.
#[derive(Clone, Copy)]
#[repr(u8)]
enum Purpose {
    Frames = 1,
    Handshake = 2,
}

impl Session {
    /// Hashes the handshake messages of the dialler and the acceptor.
    pub fn transcript_of(dialler: &[u8], acceptor: &[u8]) -> [u8; 32] {
        let mut hash = Sha256::new().chain_update(b"AHC1.hello");
        for hello in [dialler, acceptor] {
            hash.update((hello.len() as u64).to_be_bytes());
            hash.update(hello);
        }
        hash.finalize().into()
    }

    fn info(&self, purpose: Purpose) -> Vec<u8> {
        let mut info = Vec::with_capacity(80);
        info.extend_from_slice(b"AHC1.kdf.link");
        info.push(purpose as u8);
        info.extend_from_slice(&self.wire.to_be_bytes());
        for party in [self.from, self.to] {
            info.extend_from_slice(&party.node.to_be_bytes());
            info.extend_from_slice(&party.incarnation.to_be_bytes());
        }
        info.extend_from_slice(&self.transcript);
        info
    }

    const fn reversed(self) -> Self {
        Self { from: self.to, to: self.from, ..self }
    }
}

/// The secret ECDSA and ECDH keys of one node or client.
#[derive(Clone)]
pub struct NodeSecrets {
    pub(crate) signing: SigningKey,
    pub(crate) agreement: SecretKey,
}

impl NodeSecrets {
    pub fn generate(rng: &mut impl CryptoRng) -> Self {
        Self { signing: SecretKey::generate_from_rng(rng).into(), agreement: SecretKey::generate_from_rng(rng) }
    }

    /// The claims for the admin to sign for these keys. Validity bounds are inclusive Unix seconds.
    pub fn claims(
        &self,
        cluster: ClusterId,
        id: u32,
        role: Role,
        not_before: u64,
        not_after: u64,
        serial: u64,
    ) -> Claims {
        let verifying = *self.signing.verifying_key();
        let agreement = self.agreement.public_key();
        Claims { cluster, id, role, verifying, agreement, not_before, not_after, serial }
    }

    /// Signs `message`, which must begin with its own domain prefix.
    pub fn sign(&self, message: &[u8]) -> SignatureBytes {
        sign(&self.signing, message)
    }

    fn check(&self, identity: &Identity) -> Result<(), Error> {
        let claims = identity.claims();
        let mismatch = |which| Error::KeyMismatch { id: claims.id, which };
        if *self.signing.verifying_key() != claims.verifying {
            return Err(mismatch("signing"));
        }
        if self.agreement.public_key() != claims.agreement {
            return Err(mismatch("ECDH"));
        }
        Ok(())
    }
}

impl std::fmt::Debug for NodeSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeSecrets([redacted])")
    }
}

/// A node's secret keys and the secret that it shares with each peer.
#[derive(Debug)]
pub struct KeyRing {
    cluster: ClusterId,
    digest: ClusterDigest,
    own: u32,
    suite: Suite,
    /// `None` if the identities never change. The three locks are taken in this order.
    successors: RwLock<Option<Successors>>,
    /// `None` if MACs are off.
    keys: RwLock<Option<OwnKeys>>,
    peers: RwLock<BTreeMap<u32, Peer>>,
}

#[derive(Debug)]
struct OwnKeys {
    secrets: NodeSecrets,
    identity: Identity,
}

#[derive(Debug)]
struct Peer {
    keyed: Option<Keyed>,
}

#[derive(Debug)]
struct Keyed {
    identity: Identity,
    shared: Prk,
}

impl KeyRing {
    /// Derives a shared secret with each peer (one ECDH each, about 0.1 ms). Fails if `secrets` do not match
    /// `identity`, an identity is not a node's, or two identities share an id or a key.
    pub fn new(
        cluster: ClusterId,
        secrets: NodeSecrets,
        identity: &Identity,
        peers: impl IntoIterator<Item = Identity>,
    ) -> Result<Self, Error> {
        secrets.check(identity)?;
        must_be_node(identity)?;
        let own = identity.id();
        let mut known: BTreeMap<u32, Identity> = BTreeMap::new();
        known.insert(own, identity.clone());
        for peer in peers {
            must_be_node(&peer)?;
            must_be_new(&known, &peer)?;
            known.insert(peer.id(), peer);
        }
        known.remove(&own);
        let peers = known.into_iter().map(|(id, identity)| {
            let shared = agree(cluster, &secrets.agreement, &identity.claims().agreement);
            (id, Peer { keyed: Some(Keyed { identity, shared }) })
        });
        let (peers, suite) = (RwLock::new(peers.collect()), Suite::quickest());
        let keys = RwLock::new(Some(OwnKeys { secrets, identity: identity.clone() }));
        Ok(Self { cluster, digest: cluster.digest(), own, suite, successors: RwLock::default(), keys, peers })
    }

    /// A key ring for `mac = "off"`. Any host that reaches the peer port can then impersonate a node.
    pub fn without_keys(cluster: ClusterId, own: u32, peers: impl IntoIterator<Item = u32>) -> Self {
        let peers = peers.into_iter().filter(|id| *id != own).map(|id| (id, Peer { keyed: None })).collect();
        Self {
            cluster,
            digest: cluster.digest(),
            own,
            suite: Suite::Off,
            successors: RwLock::default(),
            keys: RwLock::default(),
            peers: RwLock::new(peers),
        }
    }

    pub const fn own(&self) -> u32 {
        self.own
    }

    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub const fn digest(&self) -> ClusterDigest {
        self.digest
    }

    /// The MAC suite that this node offers in handshakes.
    pub const fn suite(&self) -> Suite {
        self.suite
    }

    /// Overrides the offered MAC suite. A ring without keys keeps [`Suite::Off`].
    #[must_use]
    pub fn offering(self, suite: Suite) -> Self {
        let suite = if read(&self.keys).is_some() { suite } else { Suite::Off };
        Self { suite, ..self }
    }

    /// This node's secret keys, or `None` if MACs are off.
    pub fn secrets(&self) -> Option<NodeSecrets> {
        read(&self.keys).as_ref().map(|own| own.secrets.clone())
    }

    /// The identity of [`Self::secrets`].
    pub fn own_identity(&self) -> Option<Identity> {
        read(&self.keys).as_ref().map(|own| own.identity.clone())
    }

    /// The identities of this node and of its peers.
    pub fn identities(&self) -> Vec<Identity> {
        self.own_identity().into_iter().chain(self.peers().filter_map(|peer| self.identity(peer))).collect()
    }

    /// Lets the ring learn the records that replace its identities, starting with `successors`.
    #[must_use]
    pub fn with_successors(self, successors: Successors) -> Self {
        self.follow(&successors, None);
        Self { successors: RwLock::new(Some(successors)), ..self }
    }

    /// The encoded records that it has learned.
    pub fn successors(&self) -> Vec<u8> {
        read(&self.successors).as_ref().map(Successors::encode).unwrap_or_default()
    }

    /// See [`Successors::newest`].
    pub fn newest(&self, identity: Identity) -> Identity {
        newest(read(&self.successors).as_ref(), identity)
    }

    /// See [`Successors::learn`]. Later handshakes use the peers' new keys.
    pub fn learn(&self, records: &[u8]) -> bool {
        let mut successors = write(&self.successors);
        let Some(successors) = successors.as_mut() else { return false };
        let has_learned = successors.learn(records);
        if has_learned {
            self.follow(successors, None);
        }
        has_learned
    }

    /// Replaces this node's identity and keys. Fails unless the administrator has signed `record` for `secrets`.
    pub fn adopt(&self, record: &IdentityRecord, secrets: NodeSecrets) -> Result<(), Error> {
        let mut successors = write(&self.successors);
        let successors = successors.as_mut().ok_or(Error::Layout("the keys of this node cannot change"))?;
        let identity = successors.verify(record)?;
        secrets.check(&identity)?;
        must_be_node(&identity)?;
        successors.learn(&record.encode());
        self.follow(successors, Some(OwnKeys { secrets, identity }));
        Ok(())
    }

    /// Moves each identity on to its successor, and derives the shared secrets of the keys that change.
    fn follow(&self, successors: &Successors, adopted: Option<OwnKeys>) {
        let mut keys = write(&self.keys);
        let Some(own) = keys.as_mut() else { return };
        let old_key = own.identity.claims().agreement;
        if let Some(adopted) = adopted {
            *own = adopted;
        }
        let renewed = successors.newest(own.identity.clone());
        if own.secrets.check(&renewed).is_ok() {
            own.identity = renewed;
        }
        for keyed in write(&self.peers).values_mut().filter_map(|peer| peer.keyed.as_mut()) {
            let identity = successors.newest(keyed.identity.clone());
            let key = identity.claims().agreement;
            if key != keyed.identity.claims().agreement || own.identity.claims().agreement != old_key {
                keyed.shared = agree(self.cluster, &own.secrets.agreement, &key);
            }
            keyed.identity = identity;
        }
    }

    /// Changes when the key of this node or of `peer` is replaced.
    pub fn key_numbers(&self, peer: u32) -> [Option<u16>; 2] {
        [self.own_identity(), self.identity(peer)].map(|identity| Some(identity?.claims().key_number()))
    }

    fn known(&self) -> RwLockReadGuard<'_, BTreeMap<u32, Peer>> {
        read(&self.peers)
    }

    /// Ids of the peers, ascending, without this node.
    pub fn peers(&self) -> impl Iterator<Item = u32> + use<> {
        Vec::from_iter(self.known().keys().copied()).into_iter()
    }

    pub fn is_peer(&self, node: u32) -> bool {
        self.known().contains_key(&node)
    }

    /// The verified identity of a peer, or `None` if MACs are off.
    pub fn identity(&self, node: u32) -> Option<Identity> {
        self.known().get(&node)?.keyed.as_ref().map(|keyed| keyed.identity.clone())
    }

    /// Adds a peer or replaces its keys. Unless MACs are off, fails if `identity` is not that of the node `node`.
    pub fn set_peer(&self, node: u32, identity: Option<Identity>) -> Result<(), Error> {
        let successors = read(&self.successors);
        let identity = identity.map(|identity| newest(successors.as_ref(), identity));
        let keys = read(&self.keys);
        let keyed = keys.as_ref().map(|OwnKeys { secrets, .. }| {
            let identity = identity.filter(|identity| identity.id() == node).ok_or(Error::UnknownPeer(node))?;
            must_be_node(&identity)?;
            Ok::<_, Error>(Keyed {
                shared: agree(self.cluster, &secrets.agreement, &identity.claims().agreement),
                identity,
            })
        });
        let peer = Peer { keyed: keyed.transpose()? };
        write(&self.peers).insert(node, peer);
        Ok(())
    }

    /// Refuses later handshakes of `node`.
    pub fn remove_peer(&self, node: u32) {
        write(&self.peers).remove(&node);
    }

    /// Creates the sending side of `session`. This node must be `session.from`.
    pub fn sealer(&self, session: &Session) -> Result<Sealer, Error> {
        self.must_be(session.from.node, session, "seal frames it sends")?;
        Ok(Sealer::new(self.digest, session, self.key(session.to.node, session, Purpose::Frames)?))
    }

    /// Creates the receiving side of `session`. This node must be `session.to`.
    pub fn opener(&self, session: &Session) -> Result<Opener, Error> {
        self.must_be(session.to.node, session, "open frames sent to it")?;
        Ok(Opener::new(self.digest, session, self.key(session.from.node, session, Purpose::Frames)?))
    }

    /// The MAC with which the acceptor of `session` authenticates itself in the handshake.
    pub fn handshake_mac(&self, session: &Session) -> Result<[u8; MAC_LEN], Error> {
        self.must_be(session.to.node, session, "create the handshake MAC as the acceptor")?;
        Ok(self.handshake_key(session, session.from.node)?.tag(&[]))
    }

    /// Verifies the acceptor's [`KeyRing::handshake_mac`] in constant time.
    pub fn check_handshake_mac(&self, session: &Session, tag: &Tag) -> Result<bool, Error> {
        self.must_be(session.from.node, session, "verify the handshake MAC as the dialler")?;
        Ok(self.handshake_key(session, session.to.node)?.verify_mac(&[], tag))
    }

    /// The MAC that shows `peer` that this node has made `message`, whichever node passes it on.
    pub fn origin_mac(&self, peer: u32, message: &[u8]) -> Result<Tag, Error> {
        Ok(self.origin_key(peer, [self.own, peer])?.tag(message))
    }

    /// Verifies the [`KeyRing::origin_mac`] of `peer` in constant time.
    pub fn check_origin_mac(&self, peer: u32, message: &[u8], tag: &Tag) -> bool {
        self.origin_key(peer, [peer, self.own]).is_ok_and(|key| key.verify_mac(message, tag))
    }

    fn origin_key(&self, peer: u32, direction: [u32; 2]) -> Result<LinkKey, Error> {
        let known = self.known();
        let Some(keyed) = &known.get(&peer).ok_or(Error::UnknownPeer(peer))?.keyed else {
            return Ok(LinkKey::off());
        };
        let info = [b"accordd forwarded message", direction.map(u32::to_be_bytes).as_flattened()].concat();
        let mut key = Zeroizing::new([0; 32]);
        keyed.shared.expand(&info, &mut *key)?;
        Ok(LinkKey::new(&key))
    }

    /// Marks a locally created value as verified.
    pub const fn own_word<T>(&self, value: T, epoch: u64) -> Verified<T> {
        Verified::new(value, self.own, epoch)
    }

    fn handshake_key(&self, session: &Session, peer: u32) -> Result<LinkKey, Error> {
        self.key(peer, &session.reversed(), Purpose::Handshake)
    }

    fn key(&self, peer: u32, session: &Session, purpose: Purpose) -> Result<LinkKey, Error> {
        let known = self.known();
        let Some(keyed) = &known.get(&peer).ok_or(Error::UnknownPeer(peer))?.keyed else {
            return Ok(LinkKey::off());
        };
        let mut key = Zeroizing::new([0; 32]);
        keyed.shared.expand(&session.info(purpose), &mut *key)?;
        // Handshake MACs always use SHA-256, because they precede agreement on the suite.
        let is_wide = matches!((purpose, session.suite), (Purpose::Frames, Suite::HmacSha512));
        Ok(if is_wide { LinkKey::wide(&key) } else { LinkKey::new(&key) })
    }

    const fn must_be(&self, end: u32, session: &Session, action: &'static str) -> Result<(), Error> {
        if end == self.own {
            return Ok(());
        }
        Err(Error::WrongSide { own: self.own, from: session.from.node, to: session.to.node, action })
    }
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

fn newest(successors: Option<&Successors>, identity: Identity) -> Identity {
    match successors {
        Some(successors) => successors.newest(identity),
        None => identity,
    }
}

pub(crate) fn agree(cluster: ClusterId, secret: &SecretKey, public: &PublicKey) -> Prk {
    let shared = diffie_hellman(secret.to_nonzero_scalar(), public.as_affine());
    Prk::extract(&cluster.0, shared.raw_secret_bytes())
}

fn must_be_node(identity: &Identity) -> Result<(), Error> {
    match identity.role() {
        Role::Node => Ok(()),
        other => Err(Error::NotANode { id: identity.id(), role: other.name() }),
    }
}

fn must_be_new(known: &BTreeMap<u32, Identity>, peer: &Identity) -> Result<(), Error> {
    if known.contains_key(&peer.id()) {
        return Err(Error::DuplicateNode(peer.id()));
    }
    let same = |a: &Claims, b: &Claims| a.agreement == b.agreement || a.verifying == b.verifying;
    match known.values().find(|other| same(other.claims(), peer.claims())) {
        Some(other) => Err(Error::SharedKey { first: other.id(), second: peer.id() }),
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "keys_tests.rs"]
mod tests;
