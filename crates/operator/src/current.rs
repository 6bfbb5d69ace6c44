//! Learns the current policy and identities, on which the next policy builds.
//!
//! The administrator's identity files may be older than the keys of the nodes, and so may the policy. A key therefore
//! enters a policy only after all but f members have reported which keys were replaced.

use crate::Administrator;
use crate::identities::Reports;
use crate::links::Answered;
use auth::{Identity, PublicKeys};
use node::Error;
use protocol::{ClusterVersion, NodeId};
use quorum::hardened::{Draft, Member, Policy, Survey, faults_tolerated};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the members have said about their policy and identities.
pub struct Current<'a> {
    admin: &'a Administrator<'a>,
    /// Its newest policy is the current one.
    pub survey: Survey,
    reports: Reports,
}

impl Administrator<'_> {
    /// Finds the last published policy, or `saved` if that is newer, and the newest identities.
    pub async fn fetch(&self, saved: Option<Arc<Policy>>) -> Result<Current<'_>, Error> {
        let mut known = saved;
        loop {
            let (reports, survey) =
                tokio::join!(self.ask_identities(&[], known.as_deref()), self.survey(known.clone(), BTreeMap::new()));
            let mut current = Current { admin: self, survey: survey?, reports: reports? };
            if current.survey.newest().is_none() {
                // The identity files are needed only now. They may be absent where a policy exists.
                current.survey = self.survey(None, current.first_members()?).await?;
            }
            let (_, asked) = self.links_to_members(known.as_deref());
            if current.survey.members().keys().any(|node| !asked.contains(*node)) {
                known = current.survey.newest().cloned();
                continue;
            }
            for (node, identity) in current.replaced_keys() {
                current.survey.accept_keys(node, PublicKeys::from(identity.claims()));
            }
            current.survey.check_current().map_err(|why| Error::Failed(format!("nothing was changed: {why}")))?;
            return Ok(current);
        }
    }

    /// Asks for a policy above `known`. If there is none at all, the answers are checked against `first`.
    async fn survey(&self, known: Option<Arc<Policy>>, first: BTreeMap<NodeId, Member>) -> Result<Survey, Error> {
        let (mut links, nodes) = self.links_to_members(known.as_deref());
        let nonce = crate::administrator::random()?;
        let mut survey = match known {
            Some(policy) => Survey::after(self.trust(), nonce, policy),
            None => Survey::first(self.trust(), nonce, first),
        };
        for node in nodes.iter() {
            links.ask(node.0.into(), node, survey.request().to_vec());
        }
        while let Some(Answered { id, node, reply }) = links.next().await {
            if let Some(further) = survey.on_reply(node, reply.as_deref().map_err(String::clone)) {
                links.ask(id, node, further);
            }
        }
        Ok(survey)
    }
}

impl Current<'_> {
    /// The next policy, or the first one. It has the keys that members have taken since the current one was signed.
    pub fn draft(&self) -> Result<Draft, Error> {
        let Some(policy) = self.survey.newest() else { return self.first_draft() };
        let mut draft = Draft::after(policy);
        for (node, identity) in self.replaced_keys() {
            let member = &policy.members()[&node];
            let until = if policy.is_revoked(node) { 0 } else { identity.claims().not_after };
            let keys = PublicKeys::from(identity.claims()).encode().into();
            draft.set_member(node, Member { keys, until, ..member.clone() }).map_err(Error::Config)?;
        }
        Ok(draft)
    }

    /// A policy without tables, whose members are the nodes of the configuration.
    pub fn first_draft(&self) -> Result<Draft, Error> {
        let members = self.first_members()?;
        self.check_reports()?;
        Ok(Draft::new(self.admin.config.cluster_id(), members))
    }

    /// The policy's entry for the newest identity of a node of the configuration.
    pub fn member(&self, node: NodeId) -> Result<Member, Error> {
        let member = self.unconfirmed_member(node)?;
        if self.survey.members().get(&node).is_none_or(|known| known.keys != member.keys) {
            self.check_reports()?;
        }
        Ok(member)
    }

    /// The members that run with a later key than the current policy has, each with its identity.
    pub fn replaced_keys(&self) -> Vec<(NodeId, Identity)> {
        let Some(policy) = self.survey.newest() else { return Vec::new() };
        let mut replaced = Vec::new();
        for (node, identity) in &self.reports.newest {
            let (Ok(identity), Some(listed)) = (identity, policy.member_keys(*node)) else { continue };
            let keys = PublicKeys::from(identity.claims());
            // Nothing tells which of two original keys is the later one.
            if identity.claims().key_number() > 0 && keys != *listed && self.reports.is_signed(*node, &keys) {
                replaced.push((*node, identity.clone()));
            }
        }
        if !replaced.is_empty() && self.check_reports().is_err() {
            replaced.clear();
        }
        replaced
    }

    fn first_members(&self) -> Result<BTreeMap<NodeId, Member>, Error> {
        self.reports.newest.keys().map(|node| Ok((*node, self.unconfirmed_member(*node)?))).collect()
    }

    fn unconfirmed_member(&self, node: NodeId) -> Result<Member, Error> {
        let unlisted = || Error::Config(format!("node {} is not among [cluster] nodes", node.0));
        let identity = self.reports.newest.get(&node).ok_or_else(unlisted)?.clone().map_err(Error::Config)?;
        self.admin.member(&identity)
    }

    /// Fails if the members that have not reported could hide the replacement of a key.
    fn check_reports(&self) -> Result<(), Error> {
        if self.reports.is_empty() && !self.survey.has_version(ClusterVersion::V5) {
            // No key can have been replaced.
            return Ok(());
        }
        let members = self.survey.members();
        let mut silent = Vec::new();
        for (node, member) in members.iter().filter(|(_, member)| member.until > 0) {
            let newest = self.reports.newest.get(node).and_then(|identity| identity.as_ref().ok());
            let newest = newest.map(|identity| PublicKeys::from(identity.claims()));
            let mut keys = PublicKeys::decode(&member.keys).into_iter().chain(newest);
            if !keys.any(|keys| self.reports.is_signed(*node, &keys)) {
                silent.push(node.0.to_string());
            }
        }
        if silent.len() <= faults_tolerated(members.len()) {
            return Ok(());
        }
        Err(Error::Failed(format!(
            "nothing was changed: the identity files may be outdated, and nodes {} have not confirmed them; \
             `accordd keys show` says why",
            silent.join(", ")
        )))
    }
}
