//! Turns a statement's changes into signed writes. Concurrent writes share one signature, of their Merkle root.

use super::Verifier;
use crate::Bodies;
use cql_txn::by_timestamp::PartitionChange;
use protocol::{Bytes, Entry, Key, invariant};
use quorum_protocol::hardened::bodies::bodies;
use quorum_protocol::hardened::crypto::BATCH_MAX;
use quorum_protocol::hardened::envelope::{self, Envelope};
use quorum_protocol::hardened::screen::writes;
use quorum_protocol::hardened::{ENVELOPES_MAX, Mutant, Refusal, Scheme, WriteValidity};
use quorum_protocol::message::Digest;
use quorum_protocol::query::Answer;

/// The most bytes of one partition's changes.
const CHANGE_MAX: usize = 4 << 20;

/// The changes to one partition, ready to be signed.
#[derive(Clone, Debug)]
pub struct Unsigned {
    scheme: Scheme,
    /// The entry name, body and leaf of each write, sorted.
    writes: Vec<(Bytes, Vec<u8>, Digest)>,
}

impl Unsigned {
    /// The number of signed writes that it makes.
    pub(crate) fn count(&self) -> usize {
        self.writes.len()
    }

    pub(crate) fn into_bodies(self) -> Bodies {
        self.writes.into_iter().map(|(name, body, _)| (name, body.into())).collect()
    }
}

impl Verifier {
    /// Encodes the changes to a partition.
    pub fn prepare(&self, key: &Key, mut change: PartitionChange) -> Result<Unsigned, Refusal> {
        let options = self.policy.rules(key.table).ok_or(Refusal::UnknownTable)?.options;
        let open = self.policy.columns_with_elements(key.table);
        if cfg!(feature = "mutants") {
            self.damage(open, &mut change);
        }
        let mut writes = Vec::new();
        for (name, body) in bodies(self.id, options.unit, |column| open.binary_search(&column).is_ok(), change)? {
            let leaf = self.crypto.leaf(key, &name, &body);
            writes.push((name, body, leaf));
        }
        let bytes: usize = writes.iter().map(|(name, body, _)| name.len() + body.len()).sum();
        if writes.len() > ENVELOPES_MAX || bytes > CHANGE_MAX {
            return Err(Refusal::Invalid(
                "a statement may make 1,024 signed writes or 4 MiB in one hardened partition",
            ));
        }
        Ok(Unsigned { scheme: options.scheme, writes })
    }

    /// The writes of a [`crate::SerialStep`] in this client's name.
    pub fn adopt(&self, key: &Key, bodies: Bodies) -> Result<Unsigned, Refusal> {
        let scheme = self.policy.rules(key.table).ok_or(Refusal::UnknownTable)?.options.scheme;
        let mut writes = Vec::with_capacity(bodies.len());
        for (name, body) in bodies {
            let body = [&self.id.to_be_bytes()[..], body.get(4..).unwrap_or_default()].concat();
            let leaf = self.crypto.leaf(key, &name, &body);
            writes.push((name, body, leaf));
        }
        writes.sort_unstable();
        writes.dedup();
        Ok(Unsigned { scheme, writes })
    }

    /// Applies the mutants that sign something other than the statement's changes.
    fn damage(&self, open: &[u16], change: &mut PartitionChange) {
        for range in &mut change.ranges {
            if self.crypto.has(Mutant::RangeEndDropped) {
                range.end = None;
            }
            if self.crypto.has(Mutant::RangeDeletesStatics) && range.start == [0] {
                range.start.clear();
                range.end = None;
            }
        }
        for row in change.rows.values_mut() {
            if self.crypto.has(Mutant::ClearingDropped) {
                row.cells.retain(|cell| cell.path.is_some() || !open.contains(&cell.column));
            }
            for cell in row.cells.iter_mut().filter(|_| self.crypto.has(Mutant::ExpiryDropped)) {
                cell.expiry = None;
            }
        }
    }

    /// The frozen writes of `answer` in the administrator's name, in as many changes as the limits require.
    pub(crate) fn copies(&self, key: &Key, answer: &Answer) -> Vec<Unsigned> {
        let Some(rules) = self.policy.rules(key.table) else { return Vec::new() };
        let mut changes: Vec<Unsigned> = Vec::new();
        let mut bytes = 0;
        for (name, original) in
            writes(answer).filter(|(_, of)| envelope::write_validity(rules, of) == WriteValidity::Frozen)
        {
            let body = envelope::countersigned(original);
            let size = name.len() + body.len();
            if changes.last().is_none_or(|last| last.writes.len() == ENVELOPES_MAX || bytes + size > CHANGE_MAX) {
                changes.push(Unsigned { scheme: rules.options.scheme, writes: Vec::new() });
                bytes = 0;
            }
            bytes += size;
            let leaf = self.crypto.leaf(key, name, &body);
            changes.last_mut().expect("a change was added").writes.push((Bytes::copy_of(name), body, leaf));
        }
        // Two frozen clients may have written the same.
        for change in &mut changes {
            change.writes.sort_unstable();
            change.writes.dedup();
        }
        changes
    }

    /// Signs a batch, with one signature for up to `per_signature` writes, and returns the entries of each change.
    pub fn sign(&mut self, batch: &[Unsigned], per_signature: usize) -> Vec<Vec<Entry>> {
        let mut proofs = Vec::new();
        for same in batch.chunk_by(|one, next| one.scheme == next.scheme) {
            let leaves: Vec<Digest> = same.iter().flat_map(|of| &of.writes).map(|(_, _, leaf)| *leaf).collect();
            for leaves in leaves.chunks(per_signature.clamp(1, BATCH_MAX)) {
                proofs.extend(self.crypto.sign_leaves(same[0].scheme, leaves));
            }
        }
        let mut rest = &proofs[..];
        let mut entry = |writes: &[(Bytes, Vec<u8>, Digest)]| {
            let own = rest.split_off(..writes.len())?;
            let value = envelope::entry(writes.iter().zip(own).map(|((_, body, _), proof)| Envelope { body, proof }))?;
            // Merging drops the writes that others of the same statement supersede.
            Some((writes[0].0.clone(), if writes.len() > 1 { envelope::merge(&value, &[])? } else { value }))
        };
        let entries =
            batch.iter().map(|of| of.writes.chunk_by(|a, b| a.0 == b.0).filter_map(&mut entry).collect()).collect();
        invariant!(rest.is_empty(), "each proof goes to the write whose leaf it proves");
        entries
    }
}
