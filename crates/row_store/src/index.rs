//! Secondary indexes: for each term of a stored entry, a key that points back at the entry.
//!
//! The keys change in the same atomic write as their entries. A new index is built in steps, in the order of the table.

use crate::terms::{self, OVERFLOW};
use crate::update::Update;
use crate::{Change, Error, Snapshot, Summary, key};
use protocol::{Bytes, Indexer, RowFormat, Span, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The least that one entry or index key counts against a step's budget, in bytes.
const KEY_COST: usize = 64;

/// The state of an index in the tree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredIndex {
    /// The indexed table.
    pub table: TableId,
    /// See [`RowFormat::indexer`].
    pub definition: Bytes,
    /// While the index is being built, the key below which the table's entries are indexed.
    pub built_below: Option<Bytes>,
}

impl StoredIndex {
    /// The share of the ring that is indexed, rounded down. Only a built index has 100.
    pub fn percent(&self) -> u8 {
        let Some(next) = &self.built_below else { return 100 };
        let token = key::decode_entry(next).map_or(i64::MIN, |(key, _)| key.routing.token.0);
        ((u128::from(token.abs_diff(i64::MIN)) * 100) >> 64) as u8
    }
}

/// An index that should exist: its id, the id of its table, and its definition.
pub type WantedIndex = (TableId, TableId, Bytes);

/// The changes to index keys in one atomic write.
#[derive(Default)]
pub(crate) struct IndexChanges {
    /// By table: the id and indexer of each index. Filled on first use.
    indexers: BTreeMap<TableId, Vec<(TableId, Indexer)>>,
    changes: BTreeMap<Bytes, Option<Bytes>>,
    /// Estimated memory of the changes that [`Self::replace`] has made, in bytes.
    memory: usize,
}

impl IndexChanges {
    /// Updates the indexes of `table` for the entry with the key `stored`, whose value changes from `old` to `new`.
    pub(crate) fn replace(
        &mut self,
        format: &dyn RowFormat,
        snapshot: &dyn Snapshot,
        summary: &mut Summary,
        table: TableId,
        stored: &[u8],
        values: [Option<&[u8]>; 2],
    ) -> Result<(), Error> {
        if summary.indexes.is_empty() {
            return Ok(());
        }
        if let std::collections::btree_map::Entry::Vacant(vacant) = self.indexers.entry(table) {
            let own = summary.indexes.iter().filter(|(_, index)| index.table == table);
            vacant.insert(own.map(|(id, index)| Ok((*id, indexer(format, index)?))).collect::<Result<_, Error>>()?);
        }
        for (id, indexer) in &self.indexers[&table] {
            // The build indexes the later entries when it reaches them, with the values that they have then.
            if summary.indexes[id].built_below.as_ref().is_none_or(|end| stored < &end[..]) {
                self.memory += reindex(&mut self.changes, snapshot, summary, (*id, indexer), stored, values)?;
            }
        }
        Ok(())
    }

    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    pub(crate) fn take(&mut self) -> BTreeMap<Bytes, Option<Bytes>> {
        self.memory = 0;
        std::mem::take(&mut self.changes)
    }
}

pub(crate) fn indexer(format: &dyn RowFormat, index: &StoredIndex) -> Result<Indexer, Error> {
    format.indexer(&index.definition).ok_or_else(|| Error::unknown("the definition of an index"))
}

/// Returns the size of the keys that change.
fn reindex(
    changes: &mut BTreeMap<Bytes, Option<Bytes>>,
    snapshot: &dyn Snapshot,
    summary: &mut Summary,
    (id, indexer): (TableId, &Indexer),
    stored: &[u8],
    values: [Option<&[u8]>; 2],
) -> Result<usize, Error> {
    let (partition, name) = key::decode_entry(stored)?;
    let [mut old, mut new] =
        values.map(|value| value.map(|value| terms::of(indexer, &partition, name, value)).unwrap_or_default());
    let all_terms = |value: Option<&[u8]>| indexer(&partition, name, value.unwrap_or_default(), usize::MAX);
    if old == [OVERFLOW] {
        let marker = key::indexed(id, OVERFLOW, stored);
        let is_marked = match changes.get(&marker) {
            Some(change) => change.is_some(),
            None => snapshot.get(&marker)?.is_some(),
        };
        // Without the mark, a stored entry is listed under each of its terms.
        if !is_marked {
            old = all_terms(values[0]);
        }
    }
    if new == [OVERFLOW] && old != new && !summary.limits_terms {
        new = all_terms(values[1]);
    }
    let [old, new] = [old, new].map(BTreeSet::from_iter);
    let mut bytes = 0;
    for term in old.symmetric_difference(&new) {
        let key = key::indexed(id, term, stored);
        let [before, after] = [&old, &new].map(|terms| terms.contains(term).then_some(&[][..]));
        summary.replace(id, &key, before, after);
        bytes += KEY_COST + key.len();
        changes.insert(key, after.map(Bytes::copy_of));
    }
    Ok(bytes)
}

/// One step of building the `wanted` indexes, which handles about `budget` bytes. Returns the changes to store atomically
/// in key order; `None` if all are built.
pub fn build_indexes(
    format: &dyn RowFormat,
    snapshot: &dyn Snapshot,
    mut summary: Summary,
    wanted: &[WantedIndex],
    mut budget: usize,
) -> Result<Option<Vec<Change>>, Error> {
    for (id, table, definition) in wanted.iter().filter(|(.., definition)| format.indexer(definition).is_some()) {
        let built_below = Some(key::table_prefix(*table).into());
        summary.indexes.entry(*id).or_insert_with(|| StoredIndex {
            table: *table,
            definition: definition.clone(),
            built_below,
        });
    }
    let unbuilt: Vec<_> = summary
        .indexes
        .iter()
        .filter(|(_, index)| index.built_below.is_some())
        .map(|(id, index)| (*id, index.clone()))
        .collect();
    if unbuilt.is_empty() {
        return Ok(None);
    }
    let mut update = Update::new(format, snapshot, summary);
    for (id, mut index) in unbuilt {
        let indexer = indexer(format, &index)?;
        let start = index.built_below.take().unwrap_or_default();
        for entry in snapshot.scan(&Span { start, ..key::with_prefix(&key::table_prefix(index.table)) }, false) {
            let (stored, value) = entry?;
            if budget == 0 {
                index.built_below = Some(stored);
                break;
            }
            let written = reindex(
                &mut update.indexes.changes,
                snapshot,
                &mut update.summary,
                (id, &indexer),
                &stored,
                [None, Some(&value)],
            )?;
            budget = budget.saturating_sub(KEY_COST + value.len() + written);
        }
        update.summary.indexes.insert(id, index);
    }
    Ok(Some(update.complete([])))
}
