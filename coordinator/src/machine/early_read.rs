//! Gets a transaction's data in its PreAccept round, which saves the round trip of Stable to a remote reader.
//!
//! A reader reads when it votes, before the deps are final. Its data count only if the transaction takes the fast path,
//! and the reader had applied every transaction that any voter has named or garbage-collected.

use super::Env;
use super::subject::Subject;
use protocol::message::{EarlyRead, GcWatermarks, PreAcceptOk};
use protocol::{Bytes, Deps, Hooks, Key, Mutant, NodeId, NodeSet};

/// The early reads of one transaction.
#[derive(Debug, Default)]
pub(super) struct EarlyReads {
    /// Until the decision, the replicas that are asked to read. Then those whose data are expected to be valid.
    pub(super) readers: NodeSet,
    /// The replies that have arrived before the decision.
    received: Vec<(NodeId, EarlyRead)>,
    /// The deps and the watermarks of each vote. A repeated vote has no watermarks, which makes all data at its keys invalid.
    votes: Vec<(Deps, GcWatermarks)>,
}

impl EarlyReads {
    /// Chooses the readers. Returns `None` if they would save no round trip.
    pub(super) fn plan<H>(subject: &Subject, env: &Env<'_, H>) -> Option<Box<Self>> {
        let config = env.config;
        if subject.groups.iter().all(|group| group.readers.is_empty() || group.readers.contains(config.node)) {
            return None;
        }
        let is_enabled = config.fast_path && config.thrifty_stable;
        // The coordinator does not wait for a late vote, so the fast path is unlikely.
        let has_laggard = subject.groups.iter().any(|group| env.laggards.nodes().count_in(&group.electorate) > 0);
        if !is_enabled || has_laggard || env.semantics.is_blind(&subject.txn.as_ref()?.body) {
            return None;
        }
        // A reader returns all its keys, including any for which it is blamed.
        if !config.topology.blames().at(subject.scope.keys()).is_empty() {
            return None;
        }
        let mut readers = NodeSet::new();
        for group in subject.groups.iter() {
            // A reader reads all its keys.
            if group.readers.count_in(&readers) == 0
                && let Some(node) = env.by_preference(&group.readers, &group.keys, subject.txn_id).first()
            {
                readers.insert(*node);
            }
        }
        Some(Box::new(Self { readers, ..Self::default() }))
    }

    /// Keeps a reply until the decision, unless its store has replied before.
    pub(super) fn keep(&mut self, from: NodeId, read: EarlyRead) {
        let first_key = read.data.first().map(|(key, _)| key);
        let is_repeated = self
            .received
            .iter()
            .any(|(node, known)| *node == from && known.data.first().map(|(key, _)| key) == first_key);
        if !is_repeated {
            self.received.push((from, read));
        }
    }

    /// Takes the votes of a fast-path decision. Returns the valid data so far, sorted and with each key once.
    pub(super) fn decide(&mut self, votes: &mut [(NodeId, PreAcceptOk)], hooks: &impl Hooks) -> Vec<(Key, Bytes)> {
        self.readers = NodeSet::new();
        self.votes.reserve(votes.len());
        for (node, vote) in votes {
            let status = vote.early_read.take();
            if status.as_ref().is_some_and(|status| status.is_reading) {
                self.readers.insert(*node);
            }
            self.votes.push((vote.deps.clone(), status.map(|status| status.gc_before).unwrap_or_default()));
        }
        let mut data: Vec<(Key, Bytes)> = Vec::new();
        for (node, read) in std::mem::take(&mut self.received) {
            if self.is_valid(&read, hooks) {
                data.extend(read.data);
            } else {
                self.readers.remove(node);
            }
        }
        data.sort_by(|one, next| one.0.cmp(&next.0));
        data.dedup_by(|next, kept| next.0 == kept.0);
        data
    }

    /// Whether a read after the decision would return the same data. A reply counts as a whole, because too much data at
    /// one key cuts off the others.
    pub(super) fn is_valid(&self, read: &EarlyRead, hooks: &impl Hooks) -> bool {
        for (deps, watermarks) in &self.votes {
            let mut named_at = deps.cursor();
            for (key, applied) in read.deps.sets() {
                let Some(named) = named_at(key) else { continue };
                let (Some(of_reader), Some(of_voter)) = (read.gc_before.at(key), watermarks.at(key)) else {
                    return false;
                };
                if of_voter > of_reader && !hooks.mutant(Mutant::VoterReadMissesCollected) {
                    return false;
                }
                let has_all = named.iter().all(|dep| dep.id.hlc() < of_reader || applied.contains(dep.id));
                if !has_all && !hooks.mutant(Mutant::VoterReadIgnoresDeps) {
                    return false;
                }
            }
        }
        true
    }
}
