//! Sends identity records to the nodes, and finds out which ones they use.

use crate::Administrator;
use crate::links::{Answered, Links};
use auth::keygen::parse_identity;
use auth::{Identity, PublicKeys, Successors};
use node::identities::wire::{PREFIX, Reply, Report};
use node::{Error, read_key};
use protocol::NodeId;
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
    /// It has signed this with the key of its newest identity.
    Signed(Report),
    /// It has signed with another key.
    OtherKey,
    /// It has refused, or has not understood the request.
    Refused(String),
    /// It has not answered.
    Silent(String),
}

impl Administrator<'_> {
    /// Sends the encoded `records` to all nodes.
    pub async fn survey_identities(&self, records: &[u8]) -> Result<IdentitySurvey, Error> {
        let public = self.secret.public();
        let cluster = self.config.cluster_id();
        let mut nonce = [0; 16];
        node::entropy::fill(&mut nonce)?;
        let mut links = Links::new(self.config, &self.tls);
        for entry in &self.config.cluster.nodes {
            links.ask(0, NodeId(entry.id), [&PREFIX[..], &nonce, records].concat());
        }
        let mut successors = Successors::new(public, cluster);
        let mut replies = Vec::new();
        while let Some(Answered { node, reply, .. }) = links.next().await {
            let reply: Result<Option<Reply>, String> = reply.map(|bytes| quorum::decode(&bytes));
            if let Ok(Some(Ok((report, _)))) = &reply {
                successors.learn(&report.successors);
            }
            replies.push((node, reply));
        }
        let mut survey = IdentitySurvey { newest: BTreeMap::new(), answers: BTreeMap::new() };
        for (node, reply) in replies {
            let file = self.config.paths_of(node).identity_file;
            let identity =
                successors.newest(read_key(&file, |text| parse_identity(text)?.verify_signature(&public, cluster))?);
            if identity.id() != node.0 {
                return Err(Error::Config(format!(
                    "{}: this is the identity of node {}",
                    file.display(),
                    identity.id()
                )));
            }
            let keys = PublicKeys::from(identity.claims());
            let answer = match reply {
                Ok(Some(Ok((report, signature)))) if keys.has_signed(&report.message(&nonce), &signature) => {
                    IdentityAnswer::Signed(report)
                }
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
