//! Digests, MACs and signatures. Every input starts with a domain tag, and every variable field has a length.

use super::envelope::Envelope;
use super::{Mode, Mutant, Policy, Rules, Scheme};
use crate::codec::{encoded, length};
use crate::message::{Auth, Digest, Read, SharedRead, Statement, Status, Write};
use auth::{ClusterId, NodeSecrets, PublicKeys};
use hmac::{Hmac, KeyInit, Mac};
use protocol::message::ListKeys;
use protocol::{Bytes, Key, NodeId, Reader, invariant};
use rustc_hash::{FxHashMap, FxHashSet};
use sha2::{Digest as _, Sha256};
use smallvec::SmallVec;
use std::sync::Arc;

/// HMAC-SHA256 is truncated to this many bytes.
const MAC_BYTES: usize = 16;

/// The most writes under one signature, and the length of their Merkle paths.
pub const BATCH_MAX: usize = 1 << STEPS_MAX;
const STEPS_MAX: u8 = 6;

/// Verified roots are remembered in two generations of this size.
const ROOTS_MAX: usize = 1 << 15;

/// The purpose of a MAC. Each has its own key for each pair of a client and a node.
#[derive(Clone, Copy)]
enum Direction {
    Seal,
    Statement,
}

/// The keys of one party, and its counts of public-key operations.
#[derive(Clone)]
pub struct Crypto {
    cluster: ClusterId,
    secrets: Option<NodeSecrets>,
    /// By client and node, indexed by [`Direction`]. At most one for each party of the policy.
    macs: FxHashMap<(u32, NodeId), [Hmac<Sha256>; 2]>,
    roots: [FxHashSet<Digest>; 2],
    /// Takes the place of `roots`.
    shared_roots: Option<Arc<dyn Roots>>,
    mutant: Option<Mutant>,
    /// Signatures made.
    pub signatures: u64,
    /// Signatures verified.
    pub verifications: u64,
}

fn finish(hash: Sha256) -> Digest {
    Digest(hash.finalize().into())
}

fn put(hash: &mut Sha256, bytes: &[u8]) {
    hash.update(length(bytes));
    hash.update(bytes);
}

fn parent(left: &Digest, right: &Digest) -> Digest {
    finish(Sha256::new_with_prefix(b"AHC1.node").chain_update(left.0).chain_update(right.0))
}

impl Crypto {
    /// Without `secrets`, only signatures can be verified.
    pub fn new(cluster: ClusterId, secrets: Option<NodeSecrets>) -> Self {
        Self {
            cluster,
            secrets,
            macs: FxHashMap::default(),
            roots: Default::default(),
            shared_roots: None,
            mutant: None,
            signatures: 0,
            verifications: 0,
        }
    }

    /// Turns on a deliberate bug.
    pub fn set_mutant(&mut self, mutant: Option<Mutant>) {
        self.mutant = mutant;
    }

    /// Uses the verdicts that the node's other threads have reached.
    pub fn share_roots(&mut self, roots: Option<Arc<dyn Roots>>) {
        self.shared_roots = roots;
    }

    /// The same party for another thread, without its caches and counts.
    pub fn detached(&self) -> Self {
        let shared_roots = self.shared_roots.clone();
        Self { shared_roots, mutant: self.mutant, ..Self::new(self.cluster, self.secrets.clone()) }
    }

    /// Whether the deliberate bug `mutant` is on.
    pub fn has(&self, mutant: Mutant) -> bool {
        cfg!(feature = "mutants") && self.mutant == Some(mutant)
    }

    /// Call it when the policy changes, because a member may have new keys.
    pub fn clear_keys(&mut self) {
        self.macs.clear();
    }

    /// Signs and authenticates with `secrets` from now on.
    pub fn set_secrets(&mut self, secrets: NodeSecrets) {
        self.secrets = Some(secrets);
        self.clear_keys();
    }

    /// The digest of an encoded answer.
    pub fn answer_digest(data: &[u8]) -> Digest {
        finish(Sha256::new_with_prefix(b"AHC1.answer").chain_update(data))
    }

    fn begin(&self, domain: &[u8; 10], key: &Key) -> Sha256 {
        let mut hash = Sha256::new_with_prefix(domain).chain_update(self.cluster.0);
        hash.update(key.table.0.to_be_bytes());
        put(&mut hash, &key.partition);
        hash
    }

    fn begin_request(&self, domain: &[u8; 10], key: &Key, auth: &Auth) -> Sha256 {
        let hash =
            self.begin(domain, key).chain_update([key.routing.group]).chain_update(key.routing.token.0.to_be_bytes());
        hash.chain_update(auth.client.to_be_bytes()).chain_update(auth.version.to_be_bytes())
    }

    /// The digest that the seals and statements of a write cover. It includes the signatures.
    pub fn write_digest(&self, write: &Write, auth: &Auth) -> Digest {
        let mut hash = self.begin_request(b"AHC1.write", &write.key, auth).chain_update([u8::from(write.is_relayed)]);
        for (name, value) in &write.entries {
            put(&mut hash, name);
            put(&mut hash, value);
        }
        finish(hash)
    }

    /// The digest that the seals and statements of a read cover.
    pub fn read_digest(&self, read: &Read, auth: &Auth) -> Digest {
        let mut hash = self.begin_request(b"AHC1.query", &read.key, auth);
        put(&mut hash, &read.query);
        put(&mut hash, if self.has(Mutant::NonceUnchecked) { &[] } else { &read.nonce });
        finish(hash)
    }

    /// The digest that the seals and statements of a shared read cover.
    pub fn shared_read_digest(&self, read: &SharedRead) -> Digest {
        let mut hash = Sha256::new_with_prefix(b"AHC1.reads").chain_update(self.cluster.0);
        hash.update(read.auth.client.to_be_bytes());
        hash.update(read.auth.version.to_be_bytes());
        put(&mut hash, if self.has(Mutant::NonceUnchecked) { &[] } else { &read.nonce });
        // A replica serves a key only if its token and group follow from the table and the partition.
        for (key, query) in &read.queries {
            hash.update(key.table.0.to_be_bytes());
            put(&mut hash, &key.partition);
            put(&mut hash, query);
        }
        finish(hash)
    }

    /// The digest that the seals and statements of a listing cover.
    pub fn list_digest(&self, list: &ListKeys, nonce: &[u8], auth: &Auth) -> Digest {
        let mut hash = Sha256::new_with_prefix(b"AHC1.range").chain_update(self.cluster.0);
        hash.update(auth.client.to_be_bytes());
        hash.update(auth.version.to_be_bytes());
        // Each party encodes the decoded request itself, so the bytes are canonical.
        put(&mut hash, &encoded(list));
        put(&mut hash, nonce);
        finish(hash)
    }

    /// The Merkle leaf of a write to the entry `name`.
    pub fn leaf(&self, key: &Key, name: &[u8], body: &[u8]) -> Digest {
        let mut hash = self.begin(b"AHC1.entry", key);
        put(&mut hash, name);
        put(&mut hash, body);
        finish(hash)
    }

    fn sign(&mut self, scheme: Scheme, message: &[u8]) -> Vec<u8> {
        self.signatures += 1;
        match (scheme, &self.secrets) {
            (Scheme::Ecdsa, Some(secrets)) => secrets.sign(message).to_vec(),
            #[cfg(feature = "bench")]
            (Scheme::Rsa | Scheme::Unsigned, _) => super::bench::sign(scheme, message),
            _ => Vec::new(),
        }
    }

    fn has_signed(&mut self, scheme: Scheme, signer: &PublicKeys, message: &[u8], signature: &[u8]) -> bool {
        self.verifications += 1;
        match scheme {
            Scheme::Ecdsa => signer.has_signed(message, signature),
            #[cfg(feature = "bench")]
            _ => super::bench::verify(scheme, message, signature),
            #[cfg(not(feature = "bench"))]
            _ => false,
        }
    }

    /// Signs the Merkle root of up to [`BATCH_MAX`] leaves, and returns the proof of each.
    pub fn sign_leaves(&mut self, scheme: Scheme, leaves: &[Digest]) -> Vec<Vec<u8>> {
        let mut proofs: Vec<Vec<u8>> = leaves.iter().map(|_| vec![0]).collect();
        let mut level = leaves.to_vec();
        let mut height = 0;
        while level.len() > 1 {
            for (leaf, proof) in proofs.iter_mut().enumerate() {
                let index = leaf >> height;
                if let Some(sibling) = level.get(index ^ 1) {
                    proof[0] += 1;
                    proof.push((index & 1) as u8);
                    proof.extend_from_slice(&sibling.0);
                }
            }
            level = level.chunks(2).map(|pair| pair.get(1).map_or(pair[0], |right| parent(&pair[0], right))).collect();
            height += 1;
        }
        invariant!(height <= STEPS_MAX, "a Merkle path is no longer than replicas accept");
        let Some(root) = level.first() else { return proofs };
        let signature = self.sign(scheme, &[b"AHC1.root", &root.0[..]].concat());
        for proof in &mut proofs {
            proof.extend_from_slice(&signature);
        }
        proofs
    }

    /// Whether `client` signed `envelope` for the entry `name`. A root that was verified recently is not verified
    /// again.
    pub fn is_authentic(
        &mut self,
        (policy, rules): (&Policy, &Rules),
        (key, name): (&Key, &[u8]),
        client: u32,
        envelope: Envelope<'_>,
    ) -> bool {
        let mut from = Reader(envelope.proof);
        let mut climb = || {
            let steps = from.u8().filter(|steps| *steps <= STEPS_MAX)?;
            (0..steps).try_fold(self.leaf(key, name, envelope.body), |node, _| {
                let is_left = from.flag()?;
                let sibling = Digest(*from.array()?);
                Some(if is_left { parent(&sibling, &node) } else { parent(&node, &sibling) })
            })
        };
        let (Some(root), Some(signer)) = (climb(), policy.client_keys(client)) else { return false };
        // The cache key covers the signer and the signature, so that a known root cannot excuse a wrong one of either.
        let seen = finish(Sha256::new_with_prefix(root.0).chain_update(client.to_be_bytes()).chain_update(from.0));
        if self.roots.iter().any(|roots| roots.contains(&seen)) {
            return true;
        }
        let shared_roots = self.shared_roots.clone();
        let mut verify =
            || self.has_signed(rules.options.scheme, signer, &[b"AHC1.root", &root.0[..]].concat(), from.0);
        if let Some(roots) = shared_roots {
            return roots.verdict(seen, &mut verify);
        }
        let is_valid = verify();
        if is_valid {
            if self.roots[0].len() == ROOTS_MAX {
                self.roots[1] = std::mem::take(&mut self.roots[0]);
            }
            self.roots[0].insert(seen);
        }
        is_valid
    }

    /// The bytes that a statement's proof covers. A seal covers those of an empty statement, in another domain.
    fn message(&self, direction: Direction, request: &Digest, statement: &Statement) -> SmallVec<u8, 112> {
        let mut out = SmallVec::inline([0; 112]);
        if !self.has(Mutant::DomainTagDropped) {
            out[..9].copy_from_slice([b"AHC1.seal", b"AHC1.stmt"][direction as usize]);
        }
        out[9..13].copy_from_slice(&statement.node.0.to_be_bytes());
        out[13] = statement.status as u8;
        out[14..46].copy_from_slice(&request.0);
        for (field, digest) in out[46..].chunks_mut(33).zip([statement.digest, statement.full_digest]) {
            field[0] = u8::from(digest.is_some());
            field[1..].copy_from_slice(&digest.unwrap_or_default().0);
        }
        // Without digests, a message fits one block of SHA-256.
        out.truncate(if statement.digest.or(statement.full_digest).is_none() { 46 } else { 112 });
        out
    }

    /// The MAC state after the statement. `other` are the keys of the party that this one is not.
    fn mac(
        &mut self,
        direction: Direction,
        (client, other): (u32, &PublicKeys),
        request: &Digest,
        statement: &Statement,
    ) -> Option<Hmac<Sha256>> {
        let message = self.message(direction, request, statement);
        let node = statement.node;
        let index = if self.has(Mutant::DomainTagDropped) { 0 } else { direction as usize };
        let secrets = self.secrets.as_ref()?;
        let cluster = self.cluster;
        let macs = self.macs.entry((client, node)).or_insert_with(|| {
            let shared = secrets.shared_with(cluster, other);
            [0, 1].map(|direction| {
                let info =
                    [&b"AHC1.kdf.client"[..], &[direction], &client.to_be_bytes(), &node.0.to_be_bytes()].concat();
                let mut key = [0; 64];
                shared.expand(&info, &mut key).expect("HKDF can derive 64 bytes");
                Hmac::new(&key.into())
            })
        });
        Some(macs[index].clone().chain_update(message))
    }

    fn is_mac(&self, mac: Option<Hmac<Sha256>>, received: &[u8]) -> bool {
        if received.len() != MAC_BYTES {
            return self.has(Mutant::FailOpen);
        }
        mac.is_some_and(|mac| mac.verify_truncated_left(received).is_ok())
    }

    /// A client's MAC of a request for `node`.
    pub fn seal(&mut self, policy: &Policy, client: u32, node: NodeId, request: &Digest) -> Bytes {
        let empty = Statement::bare(node, Status::Ok);
        truncated(policy.member_keys(node).and_then(|keys| self.mac(Direction::Seal, (client, keys), request, &empty)))
    }

    /// Whether the client of `auth` has sealed the request for this `node`.
    pub fn is_sealed(&mut self, policy: &Policy, auth: &Auth, node: NodeId, request: &Digest) -> bool {
        let seal = auth.seals.iter().find(|(target, _)| *target == node);
        let Some(((_, seal), keys)) = seal.zip(policy.client_keys(auth.client)) else { return false };
        let mac = self.mac(Direction::Seal, (auth.client, keys), request, &Statement::bare(node, Status::Ok));
        self.is_mac(mac, seal)
    }

    /// Whether the proof of `statement` is a signature and not a MAC.
    pub fn needs_signature(rules: &Rules, statement: &Statement) -> bool {
        is_signed(rules, statement)
    }

    /// A replica's proof of its statement to `client`. A refusal always has a MAC, so that it costs no signature.
    pub fn prove(
        &mut self,
        policy: &Policy,
        rules: Option<&Rules>,
        client: u32,
        request: &Digest,
        of: &Statement,
    ) -> Bytes {
        match rules.filter(|rules| is_signed(rules, of)) {
            Some(rules) => self.sign(rules.options.scheme, &self.message(Direction::Statement, request, of)).into(),
            None => truncated(
                policy.client_keys(client).and_then(|keys| self.mac(Direction::Statement, (client, keys), request, of)),
            ),
        }
    }

    /// Whether the node that `statement` names has made it for this request. Only `client` can verify a MAC.
    pub fn is_proven(
        &mut self,
        (policy, rules): (&Policy, &Rules),
        client: u32,
        request: &Digest,
        statement: &Statement,
    ) -> bool {
        let Some(keys) = policy.member_keys(statement.node) else { return false };
        if is_signed(rules, statement) {
            let message = self.message(Direction::Statement, request, statement);
            return self.has_signed(rules.options.scheme, keys, &message, &statement.proof);
        }
        let mac = self.mac(Direction::Statement, (client, keys), request, statement);
        self.is_mac(mac, &statement.proof)
    }
}

fn is_signed(rules: &Rules, statement: &Statement) -> bool {
    rules.options.mode == Mode::PublicKey && statement.status == Status::Ok
}

fn truncated(mac: Option<Hmac<Sha256>>) -> Bytes {
    mac.map_or_else(Bytes::default, |mac| Bytes::copy_of(&mac.finalize().into_bytes()[..MAC_BYTES]))
}

/// Remembers the verdicts on signed Merkle roots for all threads of a node.
pub trait Roots: Send + Sync {
    /// The verdict on the root, signer and signature that have this `digest`. Calls `verify` if it is not known.
    fn verdict(&self, digest: Digest, verify: &mut dyn FnMut() -> bool) -> bool;
}
