//! Asks all members for their policies and clocks, and decides what their signed answers prove.
//!
//! A published policy is on all but f members. So if all but f attest to none above the newest one seen, that is current.

use auth::{AdminPublic, ClusterId, PublicKeys};
use protocol::{Bytes, ClusterVersion, Micros, NodeId, NodeSet};
use quorum_protocol::codec::encoded;
use quorum_protocol::hardened::{Attestation, Member, Mutant, Policy, faults_tolerated, quorum_size};
use quorum_protocol::message::{RefusedFor, Reply, Request};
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
    /// Whether a node counts that claims to be of release 0.2.0, which signs nothing. A relay can forge that claim, so it
    /// is ignored once the cluster is known to be past that release.
    pub accepts_unsigned: bool,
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
    /// The node has refused to attest, and is asked in the old way.
    Older,
    Unsigned(Attestation),
    Signed(Attestation, Bytes),
    Failed(String),
}

/// One round of requests.
#[derive(Debug)]
pub struct Survey {
    trust: Trust,
    nonce: [u8; 16],
    request: Vec<u8>,
    /// The request for a node of release 0.2.0.
    older_request: Request,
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
            older_request: Request::GetPolicy(0),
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
        let older_request = Request::PutPolicy(policy.signed().clone());
        Self { request, older_request, ..Self::after(trust, nonce, Arc::clone(policy)) }
    }

    /// Asks for the progress of a move.
    pub(super) fn of_move(trust: Trust, nonce: [u8; 16], policy: &Arc<Policy>) -> Self {
        Self { older_request: Request::Received, ..Self::after(trust, nonce, Arc::clone(policy)) }
    }

    /// The encoded request for every node.
    pub fn request(&self) -> &[u8] {
        &self.request
    }

    /// Takes the reply from the address of `node`, or the reason why there is none. May return a further request for it.
    pub fn on_reply(&mut self, node: NodeId, reply: Result<&[u8], String>) -> Option<Vec<u8>> {
        let is_older = matches!(self.claims.get(&node), Some(Claim::Older));
        let claim = match reply.map(quorum_protocol::decode) {
            Ok(Some(Reply::Refused(why))) if RefusedFor::of(&why) == Some(RefusedFor::Malformed) && !is_older => {
                Ok(Claim::Older)
            }
            Ok(Some(Reply::Attested { attestation, signature, policy })) => {
                self.take_policy(policy).map(|_| Claim::Signed(attestation, signature))
            }
            Ok(Some(Reply::Policy(policy))) if is_older => self.take_policy(policy).map(Claim::Unsigned),
            Ok(Some(Reply::Received(received))) if is_older => {
                Ok(Claim::Unsigned(Attestation { received, ..Attestation::default() }))
            }
            Ok(Some(Reply::Refused(why))) | Err(why) => Err(why),
            Ok(_) => Err("the reply is malformed".to_owned()),
        };
        let printable = |why: String| why.replace(char::is_control, " ").chars().take(REASON_MAX).collect();
        let claim = claim.unwrap_or_else(|why| Claim::Failed(printable(why)));
        let further = matches!(claim, Claim::Older).then(|| encoded(&self.older_request));
        self.claims.insert(node, claim);
        self.check_signature(node);
        further
    }

    /// Returns what a node that has this policy would attest.
    fn take_policy(&mut self, signed: Option<Bytes>) -> Result<Attestation, String> {
        let Some(signed) = signed else { return Ok(Attestation::default()) };
        let policy = match self.newest.clone().filter(|newest| *newest.signed() == signed) {
            Some(known) => known,
            None => Arc::new(Policy::open(&signed, &self.trust.admin, Some(self.trust.cluster))?),
        };
        let held = Attestation { epoch: policy.epoch(), digest: Attestation::digest_of(&policy), ..Default::default() };
        if policy.epoch() > self.epoch() {
            self.members = policy.members().clone();
            self.newest = Some(policy);
            for node in Vec::from_iter(self.claims.keys().copied()) {
                self.check_signature(node);
            }
        }
        Ok(held)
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

    /// Whether a correct member attests to this cluster version or a later one.
    pub fn has_version(&self, version: ClusterVersion) -> bool {
        self.signed().filter(|of| of.version >= version as u8).count() > self.faults()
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

    fn has_policy_of_version_3(&self) -> bool {
        self.newest.as_ref().is_some_and(|policy| policy.needs_version_3())
    }

    /// Whether no member can be of release 0.2.0 any more.
    pub fn has_version_3(&self) -> bool {
        self.has_policy_of_version_3() || self.has_version(ClusterVersion::V3)
    }

    /// Whether a revocation may freeze its client.
    pub fn allows_freezing(&self) -> bool {
        self.allows_version_3()
    }

    /// Whether the formats of cluster version 3 may be written. It takes more than f members to deny that, so that liars
    /// cannot.
    pub fn allows_version_3(&self) -> bool {
        let earlier = self.signed().filter(|of| (1..ClusterVersion::V3 as u8).contains(&of.version)).count();
        let silent: NodeSet = self.members.keys().copied().filter(|node| !self.signers.contains(*node)).collect();
        self.has_policy_of_version_3() || (self.can_spare(&silent, self.faults()) && earlier <= self.faults())
    }

    /// Whether all but f members attest to cluster version 6, so that keyspaces may follow data centres.
    pub fn allows_placement(&self) -> bool {
        let has_version_6 = |node: &NodeId| {
            self.signers.contains(*node)
                && self.attestation(*node).is_ok_and(|of| of.version >= ClusterVersion::V6 as u8)
        };
        let lacking: NodeSet = self.members.keys().copied().filter(|node| !has_version_6(node)).collect();
        lacking.len() < self.members.len() && self.can_spare(&lacking, self.faults())
    }

    /// The members that count without a signature.
    pub fn unsigned(&self) -> NodeSet {
        let is_unsigned = |node: &NodeId| matches!(self.claims.get(node), Some(Claim::Unsigned(_)));
        self.members.keys().copied().filter(is_unsigned).filter(|node| self.attestation(*node).is_ok()).collect()
    }

    /// What `node` says, if that can be relied on. A node that is no member has no keys, and decides nothing.
    pub(super) fn attestation(&self, node: NodeId) -> Result<&Attestation, String> {
        let is_member = self.members.contains_key(&node);
        match self.claims.get(&node) {
            Some(Claim::Signed(attestation, _)) if self.signers.contains(node) || !is_member => Ok(attestation),
            Some(Claim::Signed(..)) => Err("the reply lacks the signature of this node's key in the policy".to_owned()),
            Some(Claim::Unsigned(_)) if self.has_version_3() => Err("the reply is not signed".to_owned()),
            Some(Claim::Unsigned(attestation)) if self.trust.accepts_unsigned || !is_member => Ok(attestation),
            Some(Claim::Unsigned(_)) => {
                Err("the reply is not signed; if the node runs 0.2.0, upgrade it or pass --allow-unsigned".to_owned())
            }
            Some(Claim::Failed(why)) => Err(why.clone()),
            Some(Claim::Older) | None => Err("no reply".to_owned()),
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
