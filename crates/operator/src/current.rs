//! Asks the members for the current policy and identities, on which the next policy builds. [`CurrentKeys`] decides.

use crate::Administrator;
use crate::links::Answered;
use node::Error;
use protocol::NodeId;
use quorum::hardened::{CurrentKeys, Draft, IdentityReports, Member, Policy, Survey};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the members have said about their policy and identities.
pub struct Current<'a> {
    admin: &'a Administrator<'a>,
    /// Their answers.
    pub keys: CurrentKeys,
}

fn unchanged(why: String) -> Error {
    Error::Failed(format!("nothing was changed: {why}"))
}

impl Administrator<'_> {
    /// Finds the last published policy, or `saved` if that is newer, and the newest identities.
    pub async fn fetch(&self, saved: Option<Arc<Policy>>) -> Result<Current<'_>, Error> {
        let mut known = saved;
        loop {
            let (reports, survey) =
                tokio::join!(self.ask_identities(&[], known.as_deref()), self.survey(known.clone(), BTreeMap::new()));
            let reports = reports?;
            let mut survey = survey?;
            if survey.newest().is_none() {
                // The identity files are needed only now. They may be absent where a policy exists.
                survey = self.survey(None, self.first_members(&reports)?).await?;
            }
            let (_, asked) = self.links_to_members(known.as_deref());
            if survey.members().keys().any(|node| !asked.contains(*node)) {
                known = survey.newest().cloned();
                continue;
            }
            return Ok(Current { admin: self, keys: CurrentKeys::new(survey, reports).map_err(unchanged)? });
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
        while let Some(Answered { node, reply, .. }) = links.next().await {
            survey.on_reply(node, reply.as_deref().map_err(String::clone));
        }
        Ok(survey)
    }

    fn first_members(&self, reports: &IdentityReports) -> Result<BTreeMap<NodeId, Member>, Error> {
        reports.nodes().map(|node| Ok((node, self.member(&reports.newest(node).map_err(Error::Config)?)?))).collect()
    }
}

impl Current<'_> {
    /// The next policy, or the first one. It has the keys that members have taken since the current one was signed.
    pub fn draft(&self) -> Result<Draft, Error> {
        match self.keys.next_draft() {
            Some(draft) => Ok(self.with_sites(draft)),
            None => self.first_draft(),
        }
    }

    /// A policy without tables, whose members are the nodes of the configuration.
    pub fn first_draft(&self) -> Result<Draft, Error> {
        let members = self.admin.first_members(&self.keys.reports)?;
        self.keys.check_reports().map_err(unchanged)?;
        Ok(self.with_sites(Draft::new(self.admin.config.cluster_id(), members)))
    }

    /// The sites come from the administrator's configuration, because a lying node can forge the cluster's metadata.
    fn with_sites(&self, draft: Draft) -> Draft {
        draft.with_sites(node::configured_sites(self.admin.config), true)
    }

    /// The policy's entry for the newest identity of a node of the configuration.
    pub fn member(&self, node: NodeId) -> Result<Member, Error> {
        let identity = self.keys.reports.newest(node).map_err(Error::Config)?;
        let member = self.admin.member(&identity)?;
        self.keys.check_key(identity.claims()).map_err(unchanged)?;
        Ok(member)
    }
}
