//! Verifies the signatures of entries that come from a repair or a backup.

use protocol::message::EntryPosition;
use protocol::{Bytes, Key, Micros};
use quorum_protocol::hardened::envelope::{self, Envelope, envelopes};
use quorum_protocol::hardened::screen::{Judge, Verdict};
use quorum_protocol::hardened::{Crypto, Policy, WriteValidity};
use std::sync::Arc;

/// Entries of a repair whose signatures must be verified. It takes long, so the host runs it on another thread.
#[derive(Debug)]
pub struct Audit {
    /// The policy to verify against.
    pub policy: Arc<Policy>,
    /// The node's wall-clock time.
    pub wall: Micros,
    /// The entries that a peer has sent.
    pub entries: Vec<(EntryPosition, Bytes)>,
    /// Whether the entries come from a peer, which has verified them itself unless it lies.
    pub stops_at_forgery: bool,
    /// Whether the writes of frozen clients are kept. A replica takes those only to become complete.
    pub takes_frozen: bool,
}

/// The result of an [`Audit`].
#[derive(Debug)]
pub struct Audited {
    /// That of the policy.
    pub epoch: u64,
    /// The entries with only their valid writes.
    pub valid: Vec<(EntryPosition, Bytes)>,
    /// The first entry with a forged write, and the client that the write names.
    pub forged: Option<(EntryPosition, Bytes, u32)>,
    /// The highest timestamp of the writes that were left out because they are ahead of the clock.
    pub future: Option<u64>,
    /// The number of signatures that were verified.
    pub verifications: u64,
}

impl Audit {
    /// Keeps the writes that are valid.
    pub fn run(self) -> Audited {
        let policy = &*self.policy;
        let mut crypto = Crypto::new(self.policy.cluster(), None);
        let mut valid = Vec::new();
        let mut forged = None;
        let mut future = None;
        for (at, value) in &self.entries {
            let Some(rules) = policy.rules_of(&at.key) else { continue };
            let is_valid = |of: &Envelope<'_>| {
                let is_left_out = !self.takes_frozen && envelope::write_validity(rules, of) == WriteValidity::Frozen;
                if is_left_out || (self.stops_at_forgery && forged.is_some()) {
                    return false;
                }
                let verdict = Judge { policy, rules, wall: self.wall }.verdict(&mut crypto, (&at.key, &at.name), *of);
                if verdict == Verdict::Forged {
                    forged.get_or_insert_with(|| (at.clone(), value.clone(), of.open().map_or(0, |body| body.client)));
                }
                if verdict == Verdict::Future {
                    future = future.max(of.open().map(|body| body.timestamp));
                }
                verdict == Verdict::Valid
            };
            let kept: Vec<Envelope<'_>> = envelopes(value).filter(is_valid).collect();
            valid.extend(envelope::entry(kept.into_iter()).map(|value| (at.clone(), value)));
        }
        Audited { epoch: policy.epoch(), valid, forged, future, verifications: crypto.verifications }
    }
}

/// Verifies stored entries one by one, for a backup or a restore.
pub struct Auditor {
    policy: Arc<Policy>,
    crypto: Crypto,
}

impl Auditor {
    /// Accepts the writes that `policy` allows.
    pub fn new(policy: Arc<Policy>) -> Self {
        Self { crypto: Crypto::new(policy.cluster(), None), policy }
    }

    /// The valid writes of an entry; `None` if it has none, or is malformed.
    pub fn valid(&mut self, wall: Micros, key: &Key, name: &[u8], value: &[u8]) -> Option<Bytes> {
        let rules = self.policy.rules_of(key)?;
        if !envelope::is_valid(name, value) {
            return None;
        }
        let judge = Judge { policy: &self.policy, rules, wall };
        let is_valid = |of: &Envelope<'_>| judge.verdict(&mut self.crypto, (key, name), *of) == Verdict::Valid;
        envelope::entry(Vec::from_iter(envelopes(value).filter(is_valid)).into_iter())
    }
}
