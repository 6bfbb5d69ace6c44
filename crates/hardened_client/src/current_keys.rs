//! Decides which keys of the members the next policy has.
//!
//! The administrator's identity files may be older than the keys of the nodes, and so may the policy. Two rules keep a
//! replaced key from returning. A key that replaces another enters a policy only once all but f members store its record.
//! And any key enters only after all but f members have reported their records. The two sets share a correct member.

use super::{Draft, IdentityReports, Survey};
use auth::identity::Claims;
use auth::{Identity, PublicKeys, Successors};
use protocol::NodeId;
use quorum_protocol::hardened::identity_report::Report;
use quorum_protocol::hardened::{Member, Mutant, faults_tolerated};

/// What the members have said about their policy and their identities.
#[derive(Debug)]
pub struct CurrentKeys {
    /// Its newest policy is the current one.
    pub survey: Survey,
    /// The newest identities.
    pub reports: IdentityReports,
}

impl CurrentKeys {
    /// Takes two finished rounds. Fails unless they show the current policy.
    pub fn new(survey: Survey, reports: IdentityReports) -> Result<Self, String> {
        let mut current = Self { survey, reports };
        for (node, identity) in current.replaced_keys() {
            current.survey.accept_keys(node, PublicKeys::from(identity.claims()));
        }
        current.survey.check_current()?;
        Ok(current)
    }

    /// The policy after the current one, with the keys that members have taken since. `None` if there is no policy.
    pub fn next_draft(&self) -> Option<Draft> {
        let mut draft = Draft::after(self.survey.newest()?);
        for (_, identity) in self.replaced_keys() {
            self.put(&mut draft, identity.claims());
        }
        Some(draft)
    }

    /// Gives a member of `draft` the key and the period of `claims`. A revoked member stays revoked.
    pub fn take_in(&self, draft: &mut Draft, claims: &Claims) -> Result<(), String> {
        if draft.members().contains_key(&NodeId(claims.id)) {
            self.check_key(claims)?;
            self.put(draft, claims);
        }
        Ok(())
    }

    fn put(&self, draft: &mut Draft, claims: &Claims) {
        let node = NodeId(claims.id);
        let member = draft.members()[&node].clone();
        let until = if member.until == 0 { 0 } else { claims.not_after };
        let keys = PublicKeys::from(claims).encode().into();
        draft.set_member(node, Member { keys, until, ..member }).expect("the node is a member");
    }

    /// The members that run with a later key than the current policy has, each with its identity.
    pub fn replaced_keys(&self) -> Vec<(NodeId, Identity)> {
        let Some(policy) = self.survey.newest() else { return Vec::new() };
        let mut replaced = Vec::new();
        for node in self.reports.nodes() {
            let (Ok(identity), Some(listed)) = (self.reports.newest(node), policy.member_keys(node)) else { continue };
            let claims = identity.claims();
            let keys = PublicKeys::from(claims);
            // Nothing tells which of two original keys is the later one.
            let is_later = claims.key_number() > 0 && keys != *listed;
            if is_later && self.reports.signed(node, &keys).is_some() && self.check_key(claims).is_ok() {
                replaced.push((node, identity));
            }
        }
        replaced
    }

    /// Fails if the key of `claims` is new to the policy, and may have been replaced, or its predecessor could return.
    pub fn check_key(&self, claims: &Claims) -> Result<(), String> {
        let node = NodeId(claims.id);
        let keys = PublicKeys::from(claims);
        let listed = self.survey.newest().and_then(|policy| policy.member_keys(node));
        if listed == Some(&keys) || self.survey.has(Mutant::IdentityFilesTrusted) {
            return Ok(());
        }
        self.check_reports()?;
        if self.reports.newest(node).is_ok_and(|newest| PublicKeys::from(newest.claims()) != keys) {
            return Err(format!("node {} has a newer key than this one", node.0));
        }
        if claims.key_number() == 0 || listed.is_none() || self.survey.has(Mutant::NewKeyUnconfirmed) {
            return Ok(());
        }
        self.all_but_f(|report| Successors::has_key(&report.successors, claims)).map_err(|nodes| {
            format!("nodes {nodes} do not know the new key of node {0}; run `accordd keys replace {0}`", node.0)
        })
    }

    /// The members that report no identity of `node`, and so have no link to it.
    pub fn lacking_link_to(&self, node: NodeId) -> Vec<NodeId> {
        let lacks = |(id, member): (&NodeId, &Member)| {
            let report = self.reports.signed(*id, &PublicKeys::decode(&member.keys).ok()?)?;
            (!report.serials.contains_key(&node.0)).then_some(*id)
        };
        self.survey.members().iter().filter_map(lacks).collect()
    }

    /// Fails if the members that have not reported could hide the replacement of a key.
    pub fn check_reports(&self) -> Result<(), String> {
        if self.reports.is_empty() {
            // If the nodes are down, the survey says that more clearly.
            self.survey.check_current()?;
        }
        self.all_but_f(|_| true).map_err(|nodes| {
            format!(
                "the identity files may be outdated, and nodes {nodes} have not confirmed them; `accordd keys show` says why"
            )
        })
    }

    /// Fails, with their ids, if more than f members that are not revoked lack a signed report that `suffices`.
    fn all_but_f(&self, suffices: impl Fn(&Report) -> bool) -> Result<(), String> {
        let members = self.survey.members();
        let mut lacking = Vec::new();
        for (node, member) in members.iter().filter(|(_, member)| member.until > 0) {
            let newest = self.reports.newest(*node).ok().map(|identity| PublicKeys::from(identity.claims()));
            let mut keys = PublicKeys::decode(&member.keys).into_iter().chain(newest);
            if !keys.any(|keys| self.reports.signed(*node, &keys).is_some_and(&suffices)) {
                lacking.push(node.0.to_string());
            }
        }
        // However many are revoked, any two sets of the others must overlap.
        let valid = members.values().filter(|member| member.until > 0).count();
        let spare = faults_tolerated(members.len()).min(valid.saturating_sub(1) / 2);
        if lacking.len() <= spare { Ok(()) } else { Err(lacking.join(", ")) }
    }
}
