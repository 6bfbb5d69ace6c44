//! One round of requests that gives the nodes identity records, and finds out which ones they have.

use super::Trust;
use auth::{Identity, PublicKeys, Successors};
use protocol::NodeId;
use quorum_protocol::hardened::identity_report::{PREFIX, Reply, Report};
use std::collections::BTreeMap;

/// The unverified replies of the nodes, and the identities that follow from them.
#[derive(Debug)]
pub struct IdentityReports {
    nonce: [u8; 16],
    /// For each node of the configuration: the identity in the administrator's file, or why that is unusable.
    files: BTreeMap<NodeId, Result<Identity, String>>,
    successors: Successors,
    /// `None` if the node has not understood the request.
    replies: BTreeMap<NodeId, Result<Option<Reply>, String>>,
}

impl IdentityReports {
    /// `nonce` must be unpredictable.
    pub fn new(trust: Trust, nonce: [u8; 16], files: BTreeMap<NodeId, Result<Identity, String>>) -> Self {
        Self { nonce, files, successors: Successors::new(trust.admin, trust.cluster), replies: BTreeMap::new() }
    }

    /// The request for every node, with the encoded `records` that it is to store.
    pub fn request(&self, records: &[u8]) -> Vec<u8> {
        [&PREFIX[..], &self.nonce, records].concat()
    }

    /// Takes the reply from the address of `node`, or the reason why there is none.
    pub fn on_reply(&mut self, node: NodeId, reply: Result<&[u8], String>) {
        let reply: Result<Option<Reply>, String> = reply.map(quorum_protocol::decode);
        if let Ok(Some(Ok((report, _)))) = &reply {
            self.successors.learn(&report.successors);
        }
        self.replies.insert(node, reply);
    }

    /// The nodes of the configuration.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.files.keys().copied()
    }

    /// The identity in the file of `node`, or a later one that some node has.
    pub fn newest(&self, node: NodeId) -> Result<Identity, String> {
        let file = self.files.get(&node).ok_or_else(|| format!("node {} is not among [cluster] nodes", node.0))?;
        file.clone().map(|identity| self.successors.newest(identity))
    }

    /// The report of `node`, if it has signed that with `keys`.
    pub fn signed(&self, node: NodeId, keys: &PublicKeys) -> Option<&Report> {
        let Ok(Some(Ok((report, signature)))) = self.replies.get(&node)? else { return None };
        keys.has_signed(&report.message(&self.nonce), signature).then_some(report)
    }

    /// Whether no node has sent a report.
    pub(super) fn is_empty(&self) -> bool {
        !self.replies.values().any(|reply| matches!(reply, Ok(Some(Ok(_)))))
    }

    /// Removes what `node` has answered, which is `None` if it has not understood the request.
    pub fn take_reply(&mut self, node: NodeId) -> Result<Option<Reply>, String> {
        self.replies.remove(&node).unwrap_or_else(|| Err("no reply".to_owned()))
    }
}
