//! Sends identity records to the nodes, and finds out which ones they use.

use crate::Administrator;
use crate::links::Answered;
use auth::keygen::parse_identity;
use auth::{Identity, PublicKeys};
use node::{Error, read_key};
use protocol::NodeId;
use quorum::hardened::identity_report::Report;
use quorum::hardened::{IdentityReports, Policy};
use std::collections::BTreeMap;

/// The identities of the nodes of the configuration.
pub struct IdentitySurvey {
    /// Each node's identity from its file, or a later one that some node has.
    pub newest: BTreeMap<NodeId, Identity>,
    /// What each node has answered.
    pub answers: BTreeMap<NodeId, IdentityAnswer>,
}

/// The answer of one node.
pub enum IdentityAnswer {
    /// The node has signed this report with the key of its newest identity.
    Signed(Report),
    /// The node has signed with another key.
    OtherKey,
    /// The node has refused, or has not understood the request.
    Refused(String),
    /// The node has not answered.
    Silent(String),
}

impl Administrator<'_> {
    /// Sends the encoded `records` to the nodes of the configuration, and to the members of `policy`.
    pub(crate) async fn ask_identities(
        &self,
        records: &[u8],
        policy: Option<&Policy>,
    ) -> Result<IdentityReports, Error> {
        let files = self.nodes().iter().map(|node| (node, self.read_identity(node))).collect();
        let mut reports = IdentityReports::new(self.trust(), crate::administrator::random()?, files);
        let (mut links, nodes) = self.links_to_members(policy);
        for node in nodes.iter() {
            links.ask(0, node, reports.request(records));
        }
        while let Some(Answered { node, reply, .. }) = links.next().await {
            reports.on_reply(node, reply.as_deref().map_err(String::clone));
        }
        Ok(reports)
    }

    fn read_identity(&self, node: NodeId) -> Result<Identity, String> {
        let file = self.config.paths_of(node).identity_file;
        let verify =
            |text: &str| parse_identity(text)?.verify_signature(&self.secret.public(), self.config.cluster_id());
        let identity = read_key(&file, verify).map_err(|error| error.to_string())?;
        if identity.id() != node.0 {
            return Err(format!("{}: this is the identity of node {}", file.display(), identity.id()));
        }
        Ok(identity)
    }

    /// Sends the encoded `records` to all nodes.
    pub async fn survey_identities(&self, records: &[u8]) -> Result<IdentitySurvey, Error> {
        let mut reports = self.ask_identities(records, None).await?;
        let mut survey = IdentitySurvey { newest: BTreeMap::new(), answers: BTreeMap::new() };
        for node in self.nodes().iter() {
            let identity = reports.newest(node).map_err(Error::Config)?;
            let is_signed = reports.signed(node, &PublicKeys::from(identity.claims())).is_some();
            let answer = match reports.take_reply(node) {
                Ok(Some(Ok((report, _)))) if is_signed => IdentityAnswer::Signed(report),
                Ok(Some(Ok(_))) => IdentityAnswer::OtherKey,
                Ok(Some(Err(why))) => IdentityAnswer::Refused(why.replace(char::is_control, " ")),
                Ok(None) => IdentityAnswer::Refused("it runs a release without `accordd keys`; upgrade it".to_owned()),
                Err(why) => IdentityAnswer::Silent(why.replace(char::is_control, " ")),
            };
            survey.newest.insert(node, identity);
            survey.answers.insert(node, answer);
        }
        Ok(survey)
    }
}

impl IdentitySurvey {
    /// The report of `node`, if it runs with its newest key.
    pub fn report(&self, node: NodeId) -> Option<&Report> {
        match self.answers.get(&node)? {
            IdentityAnswer::Signed(report) => Some(report),
            _ => None,
        }
    }

    /// Why `node` is not known to use the newest identities of itself and of all its peers.
    pub fn problem(&self, node: NodeId) -> Option<String> {
        let report = match self.answers.get(&node)? {
            IdentityAnswer::Signed(report) => report,
            IdentityAnswer::OtherKey => return Some("it does not run with the key of its newest identity".to_owned()),
            IdentityAnswer::Refused(why) | IdentityAnswer::Silent(why) => return Some(why.clone()),
        };
        report.serials.iter().find_map(|(peer, serial)| match self.newest.get(&NodeId(*peer)) {
            Some(newest) if newest.claims().serial == *serial => None,
            Some(_) => Some(format!("it has another identity of node {peer}")),
            None => Some(format!("its peer {peer} is missing from this configuration")),
        })
    }
}
