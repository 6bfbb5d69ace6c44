//! Stores the identity records that replace those in the node's files, and answers `accordd keys`.
//!
//! The key files are often read-only, so the records go into the data directory. That is only a copy: a node that
//! loses it gets them from its peers again.

mod expiry;

pub use expiry::{Expiries, NOTICE_SECONDS};

use crate::lock::lock;
use auth::{Identity, PublicKeys};
use protocol::{Bytes, NodeId, NodeSet};
use quorum::hardened::Policy;
use quorum::hardened::identity_report::{PREFIX, Reply, Report};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;
use transport::Endpoint;

pub(crate) const FILE: &str = "identities";

/// Each request costs a signature, and needs no login.
const REQUESTS_PER_SECOND: u32 = 100;

/// Seconds since 1970 by the system clock, against which identities are checked.
pub fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

pub(crate) struct Identities {
    endpoint: Arc<Endpoint>,
    file: PathBuf,
    /// What this process has last written to the file.
    saved: Mutex<Vec<u8>>,
    /// A second, and the number of requests in it.
    requests: Mutex<(u64, u32)>,
    /// For the metrics.
    pub(crate) expiries: Mutex<Expiries>,
}

impl Identities {
    pub(crate) fn new(endpoint: Arc<Endpoint>, data_dir: &Path) -> Self {
        let expiries = Mutex::new(Expiries::new(&endpoint.ring().identities(), None, unix_seconds()));
        Self { endpoint, file: data_dir.join(FILE), saved: Mutex::default(), requests: Mutex::default(), expiries }
    }

    /// Makes the records that the node has learned durable.
    pub(crate) fn save(&self) -> Result<(), String> {
        let mut saved = lock(&self.saved);
        let records = self.endpoint.ring().successors();
        if records != *saved {
            let written = files::replace(&self.file, |file| file.write_all(&records));
            written.map_err(|error| format!("cannot store the renewed identities in the data directory: {error}"))?;
            *saved = records;
        }
        Ok(())
    }

    /// The members of `policy` whose newest known identity has another key than the policy.
    pub(crate) fn differing_from(&self, policy: &Policy) -> NodeSet {
        let identities = self.endpoint.ring().identities();
        let differs = |identity: &&Identity| {
            policy.member_keys(NodeId(identity.id())).is_some_and(|keys| *keys != PublicKeys::from(identity.claims()))
        };
        identities.iter().filter(differs).map(|identity| NodeId(identity.id())).collect()
    }

    pub(crate) fn answer(&self, request: &[u8], has_policy: bool) -> Reply {
        let parts = request.strip_prefix(&PREFIX).and_then(|rest| rest.split_first_chunk::<16>());
        let (nonce, records) = parts.ok_or("the request is malformed")?;
        let ring = self.endpoint.ring();
        let secrets = ring.secrets().ok_or("the node has no keys, because [security] mac is off")?;
        self.admit()?;
        self.endpoint.learn(records);
        let serials = ring.identities().iter().map(|identity| (identity.id(), identity.claims().serial)).collect();
        self.save()?;
        let report = Report { successors: ring.successors().into(), serials, has_policy };
        let signature = Bytes::copy_of(&secrets.sign(&report.message(nonce)));
        Ok((report, signature))
    }

    fn admit(&self) -> Result<(), &'static str> {
        let now = unix_seconds();
        let mut requests = lock(&self.requests);
        let count = if requests.0 == now { requests.1 } else { 0 };
        if count == REQUESTS_PER_SECOND {
            return Err("too many requests about identities; try again");
        }
        *requests = (now, count + 1);
        Ok(())
    }
}
