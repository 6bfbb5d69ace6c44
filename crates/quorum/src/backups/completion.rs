//! Decides which writes of logged batches a restore adds to the rows of its backup.
//!
//! A write to a quorum table can be repeated, so all of them are added. A write to a transactional table is added only if
//! the backup has no receipt for it. The restored cluster cannot decide that, because the receipt may have expired since.
//!
//! The changes may hold millions of batches. The first pass over them therefore drops each write as soon as it has also
//! seen its receipt. Either may occur twice, so a second pass checks the few that remain.

use super::LATE;
use crate::node::batch_log::{self, Terms, Writes};
use cql_txn::by_timestamp::{self, Receipt, Trail, Undecodable};
use cql_txn::{REQUESTS_TABLE, Schema, Storage, Table};
use protocol::{Blob, Entry, Key, TableId, Timestamp};
use quorum_protocol::hardened::Mutant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An interrupted restore that is repeated within this many seconds adds no write twice.
const RESTORED_RETENTION: u32 = 365 * 24 * 3600;

/// A batch's name in the upper 96 bits, and the index of one of its writes.
type WriteId = u128;

fn batch_of(write: WriteId) -> u128 {
    write >> 32
}

#[derive(Debug)]
struct Batch {
    name: u128,
    is_late: bool,
    writes: Writes,
    terms: Option<Terms>,
}

impl Batch {
    fn ids(&self) -> impl Iterator<Item = WriteId> {
        (0..self.writes.len()).map(|index| self.name << 32 | index as u128)
    }
}

#[derive(Debug)]
enum Found {
    Batch(Batch),
    /// A receipt in the full backup, which also has those of batches that were finished long before.
    StoredReceipt(WriteId),
    CapturedReceipt(WriteId),
}

/// A batch or a receipt in a backup.
#[derive(Debug)]
pub struct Finding(Found);

impl Finding {
    /// Reads any entry of a full backup.
    pub fn of_entry(key: &Key, (name, value): &Entry) -> Result<Option<Self>, Undecodable> {
        if key.table == batch_log::TABLE {
            return Self::of_batch(batch_log::name_of(key), **name == *LATE, value);
        }
        Ok(Receipt::stored_in(key, value).map(|id| Self(Found::StoredReceipt(WriteId::from_be_bytes(id)))))
    }

    /// Reads any captured write that has executed between the full backup's point and the moment to restore.
    pub fn of_change(table: TableId, write: &[u8]) -> Result<Option<Self>, Undecodable> {
        if table != REQUESTS_TABLE {
            return Ok(None);
        }
        match Trail::of_write(write) {
            Some(Trail::Receipt(id)) => Ok(Some(Self(Found::CapturedReceipt(WriteId::from_be_bytes(id))))),
            Some(Trail::Copy(id, row)) => Self::of_batch(batch_of(WriteId::from_be_bytes(id)), false, row),
            None => Ok(None),
        }
    }

    fn of_batch(name: u128, is_late: bool, row: &[u8]) -> Result<Option<Self>, Undecodable> {
        let opened = batch_log::open_row(row)?;
        Ok(opened.map(|(writes, terms)| Self(Found::Batch(Batch { name, is_late, writes, terms }))))
    }
}

/// A batch's write to a transactional partition that the backup lacks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MissingWrite {
    /// The partition.
    pub key: Key,
    /// The write, in the form that it has for a quorum table.
    pub entries: Vec<Entry>,
    id: [u8; 16],
    /// The fields of [`by_timestamp::Replay`]. A stored batch may lack them.
    replay: Option<(Timestamp, i64, bool)>,
}

impl MissingWrite {
    /// The keys and the body of the transaction that adds it to `table`. A repeated one changes nothing.
    pub fn transaction(self, table: &Table) -> (Vec<Key>, Blob) {
        let Some((began, timestamp, was_transactional)) = self.replay else {
            return (vec![self.key], by_timestamp::late_write(table, &self.entries, None));
        };
        // A table may be restored beside the original, which has the batch's own receipt by now.
        let id = xxhash_rust::xxh3::xxh3_128_with_seed(&self.id, table.id.0.into()).to_be_bytes();
        let replay = by_timestamp::Replay { began, timestamp, was_transactional };
        Receipt { id, retention: RESTORED_RETENTION }.restore(self.key, table, &self.entries, replay)
    }
}

/// The decisions of one restore. Give it all findings with [`Self::first_pass`], and then with [`Self::second_pass`] if it
/// [needs that](Self::needs_second_pass). Their order does not matter.
#[derive(Debug, Default)]
pub struct Completion {
    /// The tables that are restored.
    tables: BTreeMap<TableId, Storage>,
    /// The writes to transactional tables without a receipt.
    missing: BTreeSet<WriteId>,
    /// The captured receipts without a batch.
    orphans: BTreeSet<WriteId>,
    /// The late batches without any receipt.
    absent: BTreeSet<u128>,
    mutant: Option<Mutant>,
}

impl Completion {
    /// For a restore of the tables of `schema`.
    pub fn new(schema: &Schema, mutant: Option<Mutant>) -> Self {
        let tables = schema.tables().map(|(_, table)| (table.id, table.storage())).collect();
        Self { tables, mutant, ..Self::default() }
    }

    fn has(&self, mutant: Mutant) -> bool {
        cfg!(feature = "mutants") && self.mutant == Some(mutant)
    }

    fn restores(&self, key: &Key, storage: Storage) -> bool {
        self.tables.get(&key.table) == Some(&storage)
    }

    /// Matches batches with their captured receipts. This pass does not need the transactional entries of the full
    /// backup.
    pub fn first_pass(&mut self, finding: &Finding) {
        match &finding.0 {
            Found::Batch(batch) => {
                if batch.is_late && !self.has(Mutant::RestoreAddsLaterBatch) {
                    self.absent.insert(batch.name);
                }
                for (index, id) in batch.ids().enumerate() {
                    let gets_receipt = batch.terms.as_ref().is_some_and(|terms| terms.is_transactional[index])
                        || self.restores(&batch.writes[index].0, Storage::Accord);
                    if gets_receipt && !self.orphans.remove(&id) {
                        self.missing.insert(id);
                    }
                }
            }
            Found::CapturedReceipt(id) => {
                if !self.missing.remove(id) {
                    self.orphans.insert(*id);
                }
            }
            Found::StoredReceipt(_) => {}
        }
    }

    /// Whether further findings can change a decision.
    pub fn needs_second_pass(&self) -> bool {
        !(self.missing.is_empty() && self.orphans.is_empty() && self.absent.is_empty())
    }

    /// Checks what the first pass has left.
    pub fn second_pass(&mut self, finding: &Finding) {
        match &finding.0 {
            Found::Batch(batch) => {
                for id in batch.ids() {
                    self.orphans.remove(&id);
                }
            }
            Found::CapturedReceipt(id) | Found::StoredReceipt(id) => {
                self.absent.remove(&batch_of(*id));
                if !self.has(Mutant::RestoreIgnoresReceipts) {
                    self.missing.remove(id);
                }
            }
        }
    }

    /// The number of batches of which the changes have a write but no copy, so that they cannot be completed.
    pub fn cut_batches(&self) -> usize {
        BTreeSet::from_iter(self.orphans.iter().copied().map(batch_of)).len()
    }

    /// Whether any finding may have [`Self::missing_writes`].
    pub fn has_missing_writes(&self) -> bool {
        !self.missing.is_empty()
    }

    fn batch_to_complete<'f>(&self, finding: &'f Finding) -> Option<&'f Batch> {
        let Found::Batch(batch) = &finding.0 else { return None };
        let is_absent = self.absent.contains(&batch.name) || self.has(Mutant::RestoreSkipsLateBatch);
        if batch.is_late && is_absent { None } else { Some(batch) }
    }

    /// What to merge into the quorum tables. The nodes must purge no tombstone until they have all entries.
    pub fn quorum_entries(&self, finding: &Finding) -> Vec<(Key, Entry)> {
        let Some(batch) = self.batch_to_complete(finding) else { return Vec::new() };
        let writes = batch.writes.iter().filter(|(key, _)| self.restores(key, Storage::Quorum));
        writes.flat_map(|(key, entries)| entries.iter().map(|entry| (key.clone(), entry.clone()))).collect()
    }

    /// What to write to the transactional tables once those have all their rows.
    pub fn missing_writes(&self, finding: &Finding) -> Vec<MissingWrite> {
        let Some(batch) = self.batch_to_complete(finding) else { return Vec::new() };
        let mut missing = Vec::new();
        for (index, id) in batch.ids().enumerate() {
            let (key, entries) = &batch.writes[index];
            if self.missing.contains(&id) && self.restores(key, Storage::Accord) {
                let replay = batch.terms.as_ref().map(|of| (of.began, of.timestamp, of.is_transactional[index]));
                missing.push(MissingWrite { key: key.clone(), entries: entries.clone(), id: id.to_be_bytes(), replay });
            }
        }
        missing
    }
}
