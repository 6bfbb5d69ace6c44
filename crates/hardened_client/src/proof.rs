//! A read that anyone with the policy can verify. Only tables in public-key mode give one.

use protocol::NodeSet;
use quorum_protocol::hardened::screen::{agreed, answer_of};
use quorum_protocol::hardened::{Crypto, Mode, Policy};
use quorum_protocol::message::{Read, Response};
use quorum_protocol::query::{Answer, Query};
use serde::{Deserialize, Serialize};

/// A request, and the statements of a quorum that agree on its answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProvenRead {
    /// The request, without its seals.
    pub read: Read,
    /// One of them has the answer.
    pub responses: Vec<Response>,
}

impl ProvenRead {
    /// Verifies the signatures, and returns the answer.
    pub fn verify(&self, policy: &Policy) -> Result<Answer, &'static str> {
        let Self { read, responses } = self;
        let rules = policy.rules_of(&read.key).filter(|rules| rules.options.mode == Mode::PublicKey);
        let rules = rules.ok_or("the policy has no such table in public-key mode")?;
        let auth = read.auth.as_ref().filter(|auth| auth.version == rules.version);
        let auth = auth.ok_or("the read was made under another policy")?;
        let query = Query::decode(&read.query).ok_or("the query is malformed")?;
        let mut crypto = Crypto::new(policy.cluster(), None);
        let request = crypto.read_digest(read, auth);
        let mut signers = NodeSet::new();
        let replicas = policy.replicas(&read.key, protocol::Micros(0));
        for Response { statement, .. } in responses {
            if !replicas.contains(&statement.node) || !signers.insert(statement.node) {
                return Err("a statement is not from a further replica of the partition");
            }
            if !crypto.is_proven((policy, rules), auth.client, &request, statement) {
                return Err("a replica's signature is wrong");
            }
        }
        let digest = agreed(responses.iter(), rules.quorum()).ok_or("too few replicas agree")?;
        let mut agreeing = responses.iter().filter(|response| response.statement.digest == Some(digest));
        agreeing.find_map(|of| answer_of(read.key.table, &query, of)).ok_or("the rows are not those that were signed")
    }
}
