//! Decides which signed writes from untrusted replicas count.

use super::envelope::{self, Envelope, envelopes};
use super::policy::WriteValidity;
use super::{Crypto, ENVELOPES_MAX, Mutant, Policy, Rules};
use crate::message::{Digest, Response, Status};
use crate::query::{Answer, Query};
use protocol::{Bytes, Entry, Key, Micros, NodeId, NodeSet, TableId, paranoid};
use std::collections::{BTreeMap, BTreeSet};

/// An answer with more invalid writes is discarded, because each costs a verification.
pub const IGNORED_MAX: usize = 8;

/// What a verifier finds about one write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The write counts.
    Valid,
    /// Its client may not write the table at that timestamp.
    Unauthorized,
    /// Its timestamp is too far ahead of the verifier's clock.
    Future,
    /// Its signature is wrong.
    Forged,
}

/// The table whose writes are verified, and the verifier's clock.
#[derive(Clone, Copy)]
pub struct Judge<'p> {
    /// The policy that has the clients' keys.
    pub policy: &'p Policy,
    /// The table's entry in that policy.
    pub rules: &'p Rules,
    /// The verifier's wall-clock time.
    pub wall: Micros,
}

/// The party that merges answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merger {
    /// A verifying client or its proxy. The replicas have the same version of the rules.
    Verifying,
    /// A coordinator of a trusting client. The replicas may have writes that only a newer policy allows.
    Trusting,
    /// The administrator, who countersigns the frozen writes of the result.
    Custodian {
        /// Whether a frozen client's wrong signatures discard no answer. That client could otherwise keep its revocation
        /// from ending.
        is_lenient: bool,
    },
}

/// The merge of differing answers.
pub struct Screened {
    /// The valid writes of the answers that were not discarded.
    pub answer: Answer,
    /// Those of them that are not frozen and that too few replicas have, up to [`ENVELOPES_MAX`].
    pub unconfirmed: Vec<Entry>,
    /// Whether `unconfirmed` is complete.
    pub is_complete: bool,
    /// The replicas whose answers do not count.
    pub discarded: NodeSet,
    /// The replicas that have a forged write, with the name of its entry.
    pub forged: Vec<(NodeId, Bytes)>,
}

impl Judge<'_> {
    /// The checks that need no signature.
    pub fn permits(self, envelope: Envelope<'_>) -> Verdict {
        match envelope.open() {
            None => Verdict::Forged,
            Some(body) if !self.rules.may_have_written(body.client, body.timestamp) => Verdict::Unauthorized,
            Some(body) if self.rules.is_future(body.timestamp, self.wall) => Verdict::Future,
            Some(_) => Verdict::Valid,
        }
    }

    /// Checks the permissions and the signature of one write to `entry`, which is a partition and an entry's name.
    pub fn verdict(self, crypto: &mut Crypto, entry: (&Key, &[u8]), envelope: Envelope<'_>) -> Verdict {
        match (self.permits(envelope), envelope.open()) {
            (Verdict::Valid, Some(body))
                if !crypto.is_authentic((self.policy, self.rules), entry, body.client, envelope) =>
            {
                Verdict::Forged
            }
            (verdict, _) => verdict,
        }
    }

    /// Merges authenticated answers. A write that `confirming` of them have, which is at least a quorum, needs no
    /// verification, because a correct replica accepted it.
    ///
    /// A write that only seems to be in the future may have completed, so it is never ignored: its answer is discarded.
    pub fn screen(
        self,
        crypto: &mut Crypto,
        (key, query): (&Key, &Query),
        answers: &[(NodeId, Answer)],
        confirming: usize,
        merger: Merger,
    ) -> Screened {
        paranoid!(
            NodeSet::from_iter(answers.iter().map(|(node, _)| *node)).len() == answers.len()
                || crypto.has(Mutant::SignerCountedTwice),
            "a replica counts once towards confirming a write"
        );
        let mut holders: BTreeMap<(&[u8], &[u8]), usize> = BTreeMap::new();
        for (name, value) in answers.iter().flat_map(|(_, answer)| &answer.entries) {
            for of in envelopes(value) {
                *holders.entry((name, of.body)).or_default() += 1;
            }
        }
        let is_confirmed = |name: &[u8], of: &Envelope<'_>| holders[&(name, of.body)] >= confirming;
        let is_frozen = |of: &Envelope<'_>| envelope::write_validity(self.rules, of) == WriteValidity::Frozen;
        let mut usable = Vec::new();
        let mut discarded = NodeSet::new();
        let mut forged = Vec::new();
        for (node, answer) in answers {
            // Invalid writes could fill an answer, so that it is cut before it reaches any real row.
            let mut allowed = Some(if answer.cut.is_some() { 0 } else { IGNORED_MAX });
            let mut entries = Vec::with_capacity(answer.entries.len());
            for (name, value) in &answer.entries {
                let is_valid = |of: &Envelope<'_>| {
                    if allowed.is_none() || is_confirmed(name, of) {
                        return true;
                    }
                    let verdict = self.verdict(crypto, (key, name), *of);
                    if verdict == Verdict::Forged {
                        forged.push((*node, name.clone()));
                    }
                    allowed = match verdict {
                        Verdict::Valid => allowed,
                        Verdict::Future => None,
                        Verdict::Unauthorized if merger == Merger::Trusting => None,
                        _ if merger == (Merger::Custodian { is_lenient: true }) && is_frozen(of) => allowed,
                        Verdict::Forged | Verdict::Unauthorized => allowed.and_then(|left| left.checked_sub(1)),
                    };
                    verdict == Verdict::Valid
                };
                let valid: Vec<Envelope<'_>> = envelopes(value).filter(is_valid).collect();
                entries.extend(envelope::entry(valid.into_iter()).map(|value| (name.clone(), value)));
            }
            if allowed.is_some() {
                usable.push((*node, Answer { entries, cut: answer.cut.clone() }));
            } else {
                discarded.insert(*node);
            }
        }
        let merge = |usable: &[(NodeId, Answer)]| Answer::merge(key.table, query, usable.iter().map(|(_, of)| of));
        let mut answer = merge(&usable);
        let may_take_frozen = matches!(merger, Merger::Custodian { .. }) || crypto.has(Mutant::FrozenWriteCounts);
        // A frozen write on less than a quorum may have completed, or may never be countersigned. It can be neither
        // returned nor ignored, so the answers that have it do not count.
        while !may_take_frozen && self.rules.has_frozen() {
            let is_doubtful = |write: &(&[u8], Envelope<'_>)| {
                is_frozen(&write.1) && holders[&(write.0, write.1.body)] < self.rules.quorum()
            };
            let doubtful: BTreeSet<_> = writes(&answer).filter(is_doubtful).map(|(name, of)| (name, of.body)).collect();
            if doubtful.is_empty() {
                break;
            }
            usable.retain(|(node, own)| {
                let has_doubtful = writes(own).any(|(name, of)| doubtful.contains(&(name, of.body)));
                !(has_doubtful && discarded.insert(*node))
            });
            answer = merge(&usable);
        }
        let mut unconfirmed = Vec::new();
        let mut count = 0;
        for (name, value) in &answer.entries {
            let lacking = envelopes(value).filter(|of| !is_confirmed(name, of) && !is_frozen(of));
            let left = ENVELOPES_MAX.saturating_sub(count);
            count += lacking.clone().count();
            unconfirmed.extend(envelope::entry(lacking.take(left)).map(|value| (name.clone(), value)));
        }
        paranoid!(
            unconfirmed.iter().flat_map(|(_, value)| envelopes(value)).count() <= ENVELOPES_MAX,
            "a write-back has no more writes than replicas accept"
        );
        Screened { answer, unconfirmed, is_complete: count <= ENVELOPES_MAX, discarded, forged }
    }
}

/// The writes of an answer, each with the name of its entry.
pub fn writes(answer: &Answer) -> impl Iterator<Item = (&[u8], Envelope<'_>)> {
    answer.entries.iter().flat_map(|(name, value)| envelopes(value).map(move |of| (&**name, of)))
}

/// An encoded answer without its signatures.
pub fn stripped(data: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(data.len());
    let mut from = protocol::Reader(data);
    out.extend([from.u8().unwrap_or_default()]);
    while let Some((name, value)) = from.u32_prefixed().zip(from.u32_prefixed()) {
        crate::codec::put_bytes(&mut out, name);
        envelope::put_stripped(&mut out, value);
    }
    out
}

/// The answer in a response, if it is well formed and has the digests of its statement.
pub fn answer_of(table: TableId, query: &Query, response: &Response) -> Option<Answer> {
    let data = response.data.as_ref()?;
    let statement = &response.statement;
    let is_intact = match statement.full_digest {
        Some(full) => {
            full == Crypto::answer_digest(data) && statement.digest == Some(Crypto::answer_digest(&stripped(data)))
        }
        None => statement.digest == Some(Crypto::answer_digest(data)),
    };
    if !is_intact || statement.status != Status::Ok {
        return None;
    }
    Answer::decode(table, query, data)
}

/// A digest that at least `needed` of the responses have.
pub fn agreed<'r>(responses: impl Iterator<Item = &'r Response> + Clone, needed: usize) -> Option<Digest> {
    let digests = responses.filter(|of| of.statement.status == Status::Ok).filter_map(|of| of.statement.digest);
    digests.clone().find(|digest| digests.clone().filter(|other| other == digest).count() >= needed)
}
