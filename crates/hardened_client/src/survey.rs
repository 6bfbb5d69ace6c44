//! Asks all members for their policies and clocks, and decides what their signed answers prove.
//!
//! A published policy is on all but f members. So if all but f attest to none above the newest one seen, that is current.

use auth::{AdminPublic, ClusterId, PublicKeys};
use protocol::{Bytes, Micros, NodeId, NodeSet};
use quorum_protocol::codec::encoded;
use quorum_protocol::hardened::{Attestation, Member, Mutant, Policy, faults_tolerated, quorum_size};
use quorum_protocol::message::{Reply, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most characters of an unverified reason that are shown.
const REASON_MAX: usize = 300;

/// What a survey relies on.
#[derive(Clone, Copy, Debug)]
pub struct Trust {
    /// The cluster.
    pub cluster: ClusterId,
    /// The key that signs its policy.
    pub admin: AdminPublic,
    /// A deliberate bug.
    pub mutant: Option<Mutant>,
}

impl Trust {
    pub(super) fn has(&self, mutant: Mutant) -> bool {
        cfg!(feature = "mutants") && self.mutant == Some(mutant)
    }
}

#[derive(Clone, Debug)]
enum Claim {
    Signed(Attestation, Bytes),
    Failed(String),
}

/// One round of requests.
#[derive(Debug)]
pub struct Survey {
    trust: Trust,
    nonce: [u8; 16],
    request: Vec<u8>,
    newest: Option<Arc<Policy>>,
    /// The members of `newest`, or those that the first policy will have.
    members: BTreeMap<NodeId, Member>,
    claims: BTreeMap<NodeId, Claim>,
    /// See [`Self::accept_keys`].
    newer_keys: BTreeMap<NodeId, PublicKeys>,
    /// The nodes whose signatures are right for the keys in `members` or in `newer_keys`.
    signers: NodeSet,
}

impl Survey {
    /// Asks for a policy above `known`. `nonce` must be unpredictable.
    pub fn after(trust: Trust, nonce: [u8; 16], known: Arc<Policy>) -> Self {
        let request = encoded(&Request::Attest { nonce: Bytes::copy_of(&nonce), above: known.epoch(), offered: None });
        Self {
            request,
            members: known.members().clone(),
            newest: Some(known),
            ..Self::first(trust, nonce, BTreeMap::new())
        }
    }

    /// Asks for any policy. If no node has one, the answers are checked against `members`.
    pub fn first(trust: Trust, nonce: [u8; 16], members: BTreeMap<NodeId, Member>) -> Self {
        Self {
            trust,
            nonce,
            request: encoded(&Request::Attest { nonce: Bytes::copy_of(&nonce), above: 0, offered: None }),
            newest: None,
            members,
            claims: BTreeMap::new(),
            newer_keys: BTreeMap::new(),
            signers: NodeSet::new(),
        }
    }

    /// Sends `policy` to the nodes.
    pub(super) fn offering(trust: Trust, nonce: [u8; 16], policy: &Arc<Policy>) -> Self {
        let offered = Some(policy.signed().clone());
        let request = encoded(&Request::Attest { nonce: Bytes::copy_of(&nonce), above: policy.epoch(), offered });
        Self { request, ..Self::after(trust, nonce, Arc::clone(policy)) }
    }

    /// The encoded request for every node.
    pub fn request(&self) -> &[u8] {
        &self.request
    }

    /// Takes the reply from the address of `node`, or the reason why there is none.
    pub fn on_reply(&mut self, node: NodeId, reply: Result<&[u8], String>) {
        let claim = match reply.map(quorum_protocol::decode) {
            Ok(Some(Reply::Attested { attestation, signature, policy })) => {
                self.take_policy(policy).map(|()| Claim::Signed(attestation, signature))
            }
            Ok(Some(Reply::Refused(why))) | Err(why) => Err(why),
            Ok(_) => Err("the reply is malformed".to_owned()),
        };
        let printable = |why: String| why.replace(char::is_control, " ").chars().take(REASON_MAX).collect();
        let claim = claim.unwrap_or_else(|why| Claim::Failed(printable(why)));
        self.claims.insert(node, claim);
        self.check_signature(node);
    }

    fn take_policy(&mut self, signed: Option<Bytes>) -> Result<(), String> {
        let Some(signed) = signed else { return Ok(()) };
        let policy = match self.newest.clone().filter(|newest| *newest.signed() == signed) {
            Some(known) => known,
            None => Arc::new(Policy::open(&signed, &self.trust.admin, Some(self.trust.cluster))?),
        };
        if policy.epoch() > self.epoch() {
            self.members = policy.members().clone();
            self.newest = Some(policy);
            for node in Vec::from_iter(self.claims.keys().copied()) {
                self.check_signature(node);
            }
        }
        Ok(())
    }

    fn check_signature(&mut self, node: NodeId) {
        self.signers.remove(node);
        let Some(Claim::Signed(attestation, signature)) = self.claims.get(&node) else { return };
        let Some(keys) = self.members.get(&node).and_then(|member| PublicKeys::decode(&member.keys).ok()) else {
            return;
        };
        let message = attestation.message(self.trust.cluster, node, &self.nonce);
        let has_signed = |keys: &PublicKeys| keys.has_signed(&message, signature);
        if has_signed(&keys)
            || self.newer_keys.get(&node).is_some_and(has_signed)
            || self.trust.has(Mutant::AttestationUnchecked)
        {
            self.signers.insert(node);
        }
    }

    /// Also accepts the signature of `node` by `keys`, which the administrator has issued to replace those in the policy.
    pub fn accept_keys(&mut self, node: NodeId, keys: PublicKeys) {
        self.newer_keys.insert(node, keys);
        self.check_signature(node);
    }

    /// The members of [`Self::newest`], or those that the first policy will have.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// The newest policy that the administrator has signed, among the known one and those in the replies.
    pub fn newest(&self) -> Option<&Arc<Policy>> {
        self.newest.as_ref()
    }

    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.trust.has(mutant)
    }

    fn epoch(&self) -> u64 {
        self.newest.as_ref().map_or(0, |policy| policy.epoch())
    }

    fn signed(&self) -> impl Iterator<Item = &Attestation> {
        self.signers.iter().filter_map(|node| match self.claims.get(&node)? {
            Claim::Signed(attestation, _) => Some(attestation),
            _ => None,
        })
    }

    fn faults(&self) -> usize {
        faults_tolerated(self.members.len())
    }

    /// Whether at most `spare` nodes are `lacking`, or only revoked ones, of which there may be more.
    fn can_spare(&self, lacking: &NodeSet, spare: usize) -> bool {
        lacking.len() <= spare || lacking.iter().all(|node| self.members.get(&node).is_some_and(|of| of.until == 0))
    }

    /// What `node` says, if that can be relied on. A node that is no member has no keys, and decides nothing.
    pub(super) fn attestation(&self, node: NodeId) -> Result<&Attestation, String> {
        let is_member = self.members.contains_key(&node);
        match self.claims.get(&node) {
            Some(Claim::Signed(attestation, _)) if self.signers.contains(node) || !is_member => Ok(attestation),
            Some(Claim::Signed(..)) => Err("the reply lacks the signature of this node's key in the policy".to_owned()),
            Some(Claim::Failed(why)) => Err(why.clone()),
            None => Err("no reply".to_owned()),
        }
    }

    /// Fails, with a line about each member that has a `trouble`, unless all but f have none.
    fn all_but_f(&self, trouble: impl Fn(NodeId) -> Result<(), String>) -> Result<(), String> {
        let troubles = BTreeMap::from_iter(self.members.keys().filter_map(|node| Some((*node, trouble(*node).err()?))));
        let count = self.members.len();
        if troubles.len() < count && self.can_spare(&troubles.keys().copied().collect(), self.faults()) {
            return Ok(());
        }
        let lines = Vec::from_iter(troubles.iter().map(|(node, why)| format!("node {}: {why}", node.0)));
        Err(format!("{} of the {count} nodes are needed\n  {}", count - self.faults(), lines.join("\n  ")))
    }

    /// Succeeds if no policy above [`Self::newest`] was published before the survey began.
    pub fn check_current(&self) -> Result<(), String> {
        self.all_but_f(|node| match self.attestation(node)?.epoch {
            epoch if epoch > self.epoch() => Err(format!("has epoch {epoch}, but has not sent that policy")),
            _ => Ok(()),
        })
    }

    /// Succeeds if `node` has `policy`.
    pub(super) fn check_holds(&self, node: NodeId, policy: &Policy) -> Result<(), String> {
        let held = self.attestation(node)?;
        if held.epoch < policy.epoch() {
            Err("has not accepted it".to_owned())
        } else if held.digest != Attestation::digest_of(policy) {
            Err(format!("has another policy with epoch {}", held.epoch))
        } else {
            Ok(())
        }
    }

    /// Succeeds if `policy` is on all but f members, and no operation can find a quorum under an older one.
    pub(super) fn check_published(&self, policy: &Policy) -> Result<(), String> {
        self.all_but_f(|node| self.check_holds(node, policy))?;
        let groups: BTreeSet<u8> = policy.body().tables.values().map(|rules| rules.group).collect();
        for shard in policy.topology().shards().iter().filter(|shard| groups.contains(&shard.range.group)) {
            let lacking: NodeSet =
                shard.nodes().iter().filter(|node| self.check_holds(*node, policy).is_err()).collect();
            let spare = shard.nodes().len() - quorum_size(shard.nodes().len());
            if !self.can_spare(&lacking, spare) && !self.trust.has(Mutant::ShardsUncounted) {
                let lacking = Vec::from_iter(lacking.iter().map(|node| node.0));
                return Err(format!("nodes {lacking:?} lack it, and some partitions have no quorum without them"));
            }
        }
        Ok(())
    }

    /// A time between those of two correct members, if enough have signed theirs.
    pub fn time(&self) -> Option<Micros> {
        let mut walls = Vec::from_iter(self.signed().map(|of| of.wall));
        walls.sort_unstable();
        let chosen = || if self.trust.has(Mutant::LatestClockTrusted) { walls.len() - 1 } else { walls.len() / 2 };
        (walls.len() > 2 * self.faults()).then(|| Micros(walls[chosen()]))
    }
}
