//! Finds the identities and the grants that expire soon.

use auth::Identity;
use quorum::hardened::{CUSTODIAN, Policy};
use std::collections::BTreeMap;

/// The warnings start this many seconds before an expiry.
pub const NOTICE_SECONDS: u64 = 30 * 86_400;

/// Times in seconds since 1970.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Expiries {
    /// When each node's identity ends, or its entry in the policy if that is earlier.
    pub nodes: BTreeMap<u32, u64>,
    /// When the next grant of each client ends. Those that have ended are left out, because that may be intended.
    pub clients: BTreeMap<String, u64>,
}

impl Expiries {
    /// Collects the times as of `now`.
    pub fn new<'a>(identities: impl IntoIterator<Item = &'a Identity>, policy: Option<&Policy>, now: u64) -> Self {
        let nodes = identities.into_iter().map(|identity| (identity.id(), identity.claims().not_after)).collect();
        let mut expiries = Self { nodes, clients: BTreeMap::new() };
        let Some(policy) = policy else { return expiries };
        for (node, member) in policy.members().iter().filter(|(node, _)| !policy.is_revoked(**node)) {
            keep_earlier(&mut expiries.nodes, node.0, member.until);
        }
        for (id, grant) in policy.body().tables.values().flat_map(|rules| &rules.grants) {
            let end = grant.read_until / 1_000_000;
            if let Some(client) = policy.clients().get(id).filter(|_| *id != CUSTODIAN && end > now) {
                keep_earlier(&mut expiries.clients, client.name.clone(), end);
            }
        }
        expiries
    }

    /// One for each node or client whose time is near or has passed.
    pub fn warnings(&self, now: u64) -> Vec<String> {
        let mut warnings = Vec::new();
        for (node, end) in self.nodes.iter().filter(|(_, end)| **end < now + NOTICE_SECONDS) {
            let verb = if *end < now { "expired" } else { "expires" };
            warnings
                .push(format!("the identity of node {node} {verb} at {}; run `accordd keys renew`", tls::date(*end)));
        }
        for (name, end) in self.clients.iter().filter(|(_, end)| **end < now + NOTICE_SECONDS) {
            warnings
                .push(format!("a grant of client {name} expires at {}; run `accordd hardened grant`", tls::date(*end)));
        }
        warnings
    }
}

fn keep_earlier<K: Ord>(times: &mut BTreeMap<K, u64>, key: K, time: u64) {
    let known = times.entry(key).or_insert(time);
    *known = time.min(*known);
}
