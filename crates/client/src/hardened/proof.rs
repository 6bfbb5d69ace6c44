//! A SELECT with the replicas' signatures, which can be checked without the cluster.
//!
//! ```text
//! proof   "AHC1.proof" 1 | MessagePack: policy, statement, keyspace, time, reads, and for a scan its listings
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::AdminPublic;
use hardened_client::{ProvenListing, ProvenRead};
use protocol::{Bytes, Key};
use quorum_protocol::hardened::{Mode, Policy};
use quorum_protocol::{Answer, Query};
use serde::{Deserialize, Serialize};

use super::operations::Source;
use super::partitions::{Partitions, encoded};
use super::statement::Plan;
use crate::bind::Binds;
use crate::error::Error;
use crate::request::Page;
use crate::response::Response;

const PREFIX: &[u8] = b"AHC1.proof\x01";

/// Shows that a quorum of replicas held the rows of a result at some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    policy: Bytes,
    text: String,
    keyspace: Option<String>,
    at: u64,
    reads: Vec<ProvenRead>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    listings: Vec<ProvenListing>,
}

/// The verified answers of a proof, by key and encoded query.
pub(super) struct Saved {
    pub(super) at: u64,
    answers: BTreeMap<(Key, Bytes), Answer>,
}

pub(super) fn wrong(why: &str) -> Error {
    Error::Key { reason: format!("the proof is not valid: {why}") }
}

impl Saved {
    pub(super) fn answer(&self, key: &Key, query: &Query) -> Result<Answer, Error> {
        self.answers
            .get(&(key.clone(), query.encode()))
            .cloned()
            .ok_or_else(|| wrong("its reads do not answer its statement"))
    }
}

impl Proof {
    pub(super) fn new(
        policy: &Policy,
        plan: &Plan,
        at: u64,
        reads: Vec<ProvenRead>,
        listings: Vec<ProvenListing>,
    ) -> Self {
        Self {
            policy: policy.signed().clone(),
            text: plan.text.clone(),
            keyspace: plan.keyspace.clone(),
            at,
            reads,
            listings,
        }
    }

    pub(super) fn check_provable(policy: &Policy, prepared: &cql_txn::Prepared) -> Result<(), &'static str> {
        let [access] = prepared.accesses() else { return Err("only a SELECT has a proof") };
        let rules =
            policy.definitions().table(&access.keyspace, &access.table).and_then(|table| policy.rules(table.id));
        if access.is_written {
            Err("only a SELECT has a proof")
        } else if rules.is_none_or(|rules| rules.options.mode != Mode::PublicKey) {
            Err("a proof needs a table with hardened_options = {'mode': 'pk'}; only the client can check a MAC")
        } else {
            Ok(())
        }
    }

    /// The contents of a proof file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = PREFIX.to_vec();
        quorum_protocol::encode(self, &mut out);
        out
    }

    /// Reads a proof file without verifying it.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        bytes
            .strip_prefix(PREFIX)
            .and_then(quorum_protocol::decode)
            .ok_or_else(|| wrong("the file is damaged, or is not a proof"))
    }

    /// The SELECT.
    pub fn statement(&self) -> &str {
        &self.text
    }

    /// The keyspace that was in use.
    pub fn keyspace(&self) -> Option<&str> {
        self.keyspace.as_deref()
    }

    /// When the client says it read, in microseconds since 1970. It decides which TTLs have expired, and is not signed.
    pub fn claimed_time(&self) -> u64 {
        self.at
    }

    /// Verifies the policy and every signature, and computes the result from the signed rows.
    pub async fn verify(&self, admin: &AdminPublic) -> Result<Response, Error> {
        let policy = Arc::new(Policy::open(&self.policy, admin, None).map_err(wrong)?);
        let plan =
            Plan::new(&self.text, self.keyspace(), policy.definitions()).map_err(|error| wrong(&error.to_string()))?;
        Self::check_provable(&policy, plan.prepared()).map_err(wrong)?;
        let verified = |of: &ProvenRead| Ok(((of.read.key.clone(), of.read.query.clone()), of.verify(&policy)?));
        let answers = self.reads.iter().map(verified).collect::<Result<_, _>>().map_err(wrong)?;
        let source = Source::Saved(Arc::new(Saved { at: self.at, answers }));
        let page = |of: &ProvenListing| Ok((encoded(&of.list), of.verify(&policy)?));
        let pages = self.listings.iter().map(page).collect::<Result<_, _>>().map_err(wrong)?;
        plan.execute(&source, &Partitions::Saved(&policy, pages), Binds::Values(&[]), Page::default(), [0; 16]).await
    }
}
