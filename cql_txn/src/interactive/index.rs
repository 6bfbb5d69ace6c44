//! Lists the rows that each statement of a transaction touches, so that a request compiles, binds and runs only the earlier
//! statements that its own may see.
//!
//! ```text
//! record     statement u16 | flags u8 | table u32 | hash of the partition u32 | hash of the row u32
//! ```
//!
//! The index only speeds up trials. COMMIT runs all statements, so a wrong index leads at worst to a conflict.

use super::{Context, Recorded, Transaction, damaged};
use crate::plan::{Fetched, Plan, Slice, WriteKind, fetched_of};
use crate::program::Program;
use crate::semantics::collect::is_whole_key;
use cql_value::error::Error;
use protocol::{Bytes, TableId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A shorter transaction gains nothing from an index.
const INDEXED_FROM: usize = 5;
/// A statement with more records lists only its tables.
const RECORDS_MAX: usize = 256;
const RECORD_BYTES: usize = 15;

/// The statement's result or writes may depend on these rows.
const USED: u8 = 1;
const WRITTEN: u8 = 2;
/// The statement may give a row this value of a unique index.
const CLAIMED: u8 = 4;

/// A table, a partition and a row. The last one or two may be [`ANY`].
type Rows = [u32; 3];
const ANY: u32 = 0;

/// The records of the first statements, in their order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Index {
    /// With another schema, a statement may touch other rows.
    schema_version: u64,
    statements: usize,
    records: Bytes,
}

/// The records of the [`Transaction::unindexed`] statements.
pub struct Indexed {
    schema_version: u64,
    statements: Vec<BTreeMap<Rows, u8>>,
}

/// The last statement of a transaction, after the earlier writes that it may see.
pub struct Excerpt {
    /// Its [`Transaction::trial`] stands for that of the whole.
    pub transaction: Transaction,
    /// Whether it leaves out a write that may free a unique value. If its trial is rejected, that of the whole decides.
    pub may_fail_falsely: bool,
}

/// An empty key is computed by the execution, or is that of a whole partition.
fn rows_of(table: TableId, partition: &[u8], clustering: &[u8]) -> Rows {
    let hash = |key: &[u8]| if key.is_empty() { ANY } else { (protocol::murmur3(key) as u32).max(1) };
    [table.0, hash(partition), if partition.is_empty() { ANY } else { hash(clustering) }]
}

fn overlaps(set: &BTreeSet<Rows>, rows @ [table, partition, row]: Rows) -> bool {
    let last = [table, if partition == ANY { u32::MAX } else { partition }, if row == ANY { u32::MAX } else { row }];
    set.contains(&[table, ANY, ANY])
        || set.contains(&[table, partition, ANY])
        || set.range(rows..=last).next().is_some()
}

/// `clustering` is the key of a row, or empty for the whole partition. All rows share the static columns.
fn rows_in(plan: &Plan<'_>, key: usize, clustering: &[u8]) -> Rows {
    let key = &plan.steps.keys[key];
    let table = &plan.tables[key.table];
    let has_statics = table.columns.iter().any(|column| column.is_static);
    rows_of(table.id, &key.partition, if has_statics { &[] } else { clustering })
}

fn records_of(program: &Program) -> Option<BTreeMap<Rows, u8>> {
    let plan = program.work.statements().next()?.decode()?;
    let mut records = BTreeMap::<Rows, u8>::new();
    let mut add = |rows, flags| *records.entry(rows).or_default() |= flags;
    for read in &plan.steps.reads {
        let table = &plan.tables[plan.steps.keys[read.key].table];
        // The rules for writetime() concern whole partitions.
        let has_only_values = read.columns.iter().all(|column| fetched_of(column).0 == Fetched::Value);
        for slice in &read.slices {
            match slice {
                Slice::Prefix(row) if has_only_values && is_whole_key(table, row) => {
                    add(rows_in(&plan, read.key, row), USED)
                }
                _ => add(rows_in(&plan, read.key, &[]), USED),
            }
        }
    }
    for write in &plan.steps.writes {
        let row = match write.kind {
            WriteKind::Insert | WriteKind::Update | WriteKind::DeleteRow => &*write.clustering,
            WriteKind::DeletePartition | WriteKind::DeleteFound(_) => &[],
        };
        add(rows_in(&plan, write.key, row), USED | WRITTEN);
        for (index, entry) in program.work.views_and_images.claims(&plan, write) {
            add(rows_of(index, &entry, &[]), CLAIMED);
        }
    }
    for (view, _) in program.work.views_and_images.views() {
        add([view.0, ANY, ANY], WRITTEN);
    }
    if records.len() > RECORDS_MAX {
        for ([table, ..], flags) in std::mem::take(&mut records) {
            *records.entry([table, ANY, ANY]).or_default() |= flags;
        }
    }
    Some(records)
}

/// The rows of those `records` that have `flag`.
fn flagged(records: &[[u8; RECORD_BYTES]], flag: u8) -> impl Iterator<Item = Rows> {
    records.iter().filter(move |record| record[2] & flag != 0).map(|record| {
        let (numbers, _) = record[3..].as_chunks();
        [numbers[0], numbers[1], numbers[2]].map(u32::from_be_bytes)
    })
}

fn statement_of(record: &[u8; RECORD_BYTES]) -> usize {
    u16::from_be_bytes([record[0], record[1]]).into()
}

impl Index {
    /// Whether it fits a transaction with this many statements.
    pub(super) fn is_sound(&self, statements: usize) -> bool {
        let (records, rest) = self.records.as_chunks::<RECORD_BYTES>();
        self.statements <= statements
            && rest.is_empty()
            && records.is_sorted_by_key(statement_of)
            && records.last().is_none_or(|last| statement_of(last) < self.statements)
    }
}

impl Transaction {
    /// A transaction of only these statements.
    fn with_only(&self, numbers: impl Iterator<Item = usize>) -> Self {
        let mut part = Self::start(self.id);
        let mut texts = BTreeMap::new();
        for statement in numbers.map(|number| &self.statements[number]) {
            let text = *texts.entry(statement.text).or_insert_with(|| {
                part.texts.push(self.texts[statement.text].clone());
                part.texts.len() - 1
            });
            part.statements.push(Recorded { text, ..statement.clone() });
        }
        part
    }

    /// The statements that the index lacks for this schema, which usually is only the last. `None` if it needs no index.
    pub fn unindexed(&self, schema_version: u64) -> Option<Self> {
        let index = self.index.as_ref().filter(|index| index.schema_version == schema_version);
        let lacking = index.map_or(0, |index| index.statements)..self.statements.len();
        (INDEXED_FROM..=super::STATEMENTS_MAX).contains(&lacking.end).then(|| self.with_only(lacking))
    }

    /// Binds and checks each of those statements.
    pub fn index(&self, context: Context<'_>) -> Result<Indexed, Error> {
        let mut statements = Vec::with_capacity(self.statements.len());
        let mut left = context;
        for statement in &self.statements {
            statements.push(records_of(&statement.bind(&mut left)?.program).ok_or_else(damaged)?);
        }
        Ok(Indexed { schema_version: context.schema.version, statements })
    }

    /// Adds their records.
    pub fn extend_index(&mut self, Indexed { schema_version, statements }: Indexed) {
        let known = self.index.take().filter(|index| index.schema_version == schema_version);
        let first = known.as_ref().map_or(0, |index| index.statements);
        protocol::invariant!(first + statements.len() == self.statements.len(), "each statement is indexed once");
        let mut records = known.map_or_else(Vec::new, |index| index.records.to_vec());
        for (number, own) in (first..).zip(statements) {
            for (rows, flags) in own {
                records.extend_from_slice(&(number as u16).to_be_bytes());
                records.push(flags);
                records.extend_from_slice(rows.map(u32::to_be_bytes).as_flattened());
            }
        }
        self.index = Some(Index { schema_version, statements: self.statements.len(), records: records.into() });
    }

    /// What the trial of the last statement needs. [`Self::extend_index`] must precede.
    pub fn excerpt(&self) -> Excerpt {
        let index = self.index.as_ref().filter(|index| index.statements == self.statements.len());
        let (records, _) = index.expect("all statements are indexed").records.as_chunks::<RECORD_BYTES>();
        let last = self.statements.len() - 1;
        let mut needed = BTreeSet::from([last]);
        let mut used = BTreeSet::new();
        let mut claimed = BTreeSet::new();
        let mut may_fail_falsely = false;
        for own in records.chunk_by(|one, next| statement_of(one) == statement_of(next)).rev() {
            let number = statement_of(&own[0]);
            let meets = |flag, set: &BTreeSet<Rows>| flagged(own, flag).any(|rows| overlaps(set, rows));
            if number == last || meets(WRITTEN, &used) || meets(CLAIMED, &claimed) {
                needed.insert(number);
                used.extend(flagged(own, USED));
                claimed.extend(flagged(own, CLAIMED));
            } else if !may_fail_falsely {
                // Only the stored row tells which unique value a write frees.
                may_fail_falsely = meets(WRITTEN, &claimed);
            }
        }
        Excerpt { transaction: self.with_only(needed.into_iter()), may_fail_falsely }
    }
}
