//! Follows the sizes of large rows, so that the node can stop admitting writes to those above its limit.
//!
//! A write never reads the disk, so a row counts for its stored size and all its buffered changes. That overstates a row
//! whose changes replace each other, until the next checkpoint. Nothing here is persisted: after a start, the stored size
//! of a row is known from the first checkpoint that changes it.

use crate::{Checkpoint, key};
use protocol::{Bytes, HEADER, Key, TableId, Token};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use xxhash_rust::xxh3::xxh3_128;

/// The most rows that are followed. Beyond it the smallest is dropped.
pub const LARGE_ROWS_MAX: usize = 1 << 16;

/// A buffered or stored size counts from the limit divided by this.
const COUNTED_SHARE: usize = 16;

/// What is above the limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Excess {
    /// The row with its buffered changes. The next checkpoint may end that.
    Buffered,
    /// The stored row alone.
    Stored,
}

/// The rows above the limit, each with its [`row_hash`].
pub type FullRows = BTreeMap<(TableId, Token, u128), Excess>;

/// Identifies the entry `name` of a partition. Nodes exchange it.
pub fn row_hash(key: &Key, name: &[u8]) -> u128 {
    xxh3_128(&[&key::partition_prefix(key)[..], name].concat())
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RowId {
    table: TableId,
    token: Token,
    /// A table that is changing its mode has rows in two trees.
    tree: u8,
    hash: u128,
}

#[derive(Default)]
struct Sizes {
    /// Kept once the stored row is above the limit.
    stored_key: Option<Bytes>,
    stored: usize,
    sealed: usize,
    active: usize,
}

impl Sizes {
    fn total(&self) -> usize {
        self.stored + self.sealed + self.active
    }

    fn excess(&self, row_max: usize) -> Option<Excess> {
        if self.stored > row_max { Some(Excess::Stored) } else { (self.total() > row_max).then_some(Excess::Buffered) }
    }
}

/// The large rows in all trees of a node.
pub struct LargeRows {
    row_max: usize,
    rows: Mutex<BTreeMap<RowId, Sizes>>,
    /// While it is false, no row is above the limit, and a small write takes no lock.
    may_have_full: AtomicBool,
    on_change: Box<dyn Fn() + Send + Sync>,
}

impl LargeRows {
    /// `on_change` is called on any thread when the result of [`Self::full`] may have changed.
    pub fn new(row_max: usize, on_change: Box<dyn Fn() + Send + Sync>) -> Arc<Self> {
        Arc::new(Self { row_max, rows: Mutex::default(), may_have_full: AtomicBool::new(false), on_change })
    }

    /// The handle for the tree with this number, and for its write buffers.
    pub fn of_tree(self: &Arc<Self>, tree: u8) -> RowSizes {
        RowSizes { all: Arc::clone(self), tree, active: BTreeSet::new(), sealed: BTreeSet::new() }
    }

    /// The rows that should take no further data.
    pub fn full(&self) -> FullRows {
        let mut full = FullRows::new();
        let rows = self.rows();
        for (id, sizes) in rows.iter() {
            if let Some(excess) = sizes.excess(self.row_max) {
                let worst = full.entry((id.table, id.token, id.hash)).or_insert(excess);
                *worst = excess.max(*worst);
            }
        }
        self.may_have_full.store(!full.is_empty(), Relaxed);
        full
    }

    fn rows(&self) -> MutexGuard<'_, BTreeMap<RowId, Sizes>> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, id: RowId, change: impl FnOnce(&mut Sizes)) {
        let mut rows = self.rows();
        let mut sizes = rows.remove(&id).unwrap_or_default();
        let before = sizes.excess(self.row_max);
        change(&mut sizes);
        let after = sizes.excess(self.row_max);
        if sizes.total() > 0 {
            rows.insert(id, sizes);
        }
        if rows.len() > LARGE_ROWS_MAX
            && let Some((_, smallest)) = rows.iter().map(|(id, sizes)| (sizes.total(), *id)).min()
        {
            rows.remove(&smallest);
        }
        if after != before {
            self.may_have_full.store(true, Relaxed);
            drop(rows);
            (self.on_change)();
        }
    }
}

/// Reports the sizes in one tree, or in one store's buffers.
#[derive(Clone)]
pub struct RowSizes {
    all: Arc<LargeRows>,
    tree: u8,
    /// The rows that this handle has reported for each buffer.
    active: BTreeSet<RowId>,
    sealed: BTreeSet<RowId>,
}

impl RowSizes {
    fn is_counted(&self, table: TableId, bytes: usize) -> bool {
        bytes >= self.all.row_max / COUNTED_SHARE && !table.is_reserved()
    }

    fn id(&self, key: &Key, name: &[u8]) -> RowId {
        RowId { table: key.table, token: key.routing.token, tree: self.tree, hash: row_hash(key, name) }
    }

    fn ids_in(&self, key: &Key) -> std::ops::RangeInclusive<RowId> {
        let first = RowId { table: key.table, token: key.routing.token, tree: self.tree, hash: 0 };
        first..=RowId { hash: u128::MAX, ..first }
    }

    /// The stored keys of all rows above the limit whose partitions `checkpoint` has deleted from.
    pub fn deleted_by(&self, checkpoint: &Checkpoint) -> Vec<Bytes> {
        let has_deletion = |stored_key: &Bytes| {
            let Ok((key, name)) = key::decode_entry(stored_key) else { return false };
            let mut deltas = checkpoint.buffers.iter().filter_map(|buffer| buffer.get(&key));
            name != HEADER && deltas.any(|deltas| deltas.get(HEADER).is_some())
        };
        let rows = self.all.rows();
        let own = rows.iter().filter(|(id, _)| id.tree == self.tree);
        own.filter_map(|(_, sizes)| sizes.stored_key.clone()).filter(has_deletion).collect()
    }

    /// Takes the size of a row's changes in the active buffer. Returns whether they may change a row above the limit.
    pub(crate) fn on_buffered(&mut self, key: &Key, name: &[u8], bytes: usize) -> bool {
        if self.is_counted(key.table, bytes) {
            let id = self.id(key, name);
            self.all.change(id, |sizes| sizes.active = bytes);
            self.active.insert(id);
        }
        let is_changed = |id: &RowId| name == HEADER || id.hash == row_hash(key, name);
        self.all.may_have_full.load(Relaxed)
            && self
                .all
                .rows()
                .range(self.ids_in(key))
                .any(|(id, sizes)| sizes.total() > self.all.row_max && is_changed(id))
    }

    pub(crate) fn on_sealed(&mut self) {
        self.sealed = std::mem::take(&mut self.active);
        for id in &self.sealed {
            self.all.change(*id, |sizes| sizes.sealed = std::mem::take(&mut sizes.active));
        }
    }

    pub(crate) fn on_released(&mut self) {
        for id in std::mem::take(&mut self.sealed) {
            self.all.change(id, |sizes| sizes.sealed = 0);
        }
    }
}

#[cfg(feature = "disk")]
impl RowSizes {
    /// Returns what takes the changes of one write to the tree. Those of a checkpoint include the sealed buffers.
    pub(crate) fn of_write(&self, is_checkpoint: bool) -> impl Fn(&crate::Change) {
        let tables = BTreeSet::from_iter(self.all.rows().keys().map(|id| id.table));
        move |(stored_key, value)| {
            let Some(table) = key::table_of(stored_key).filter(|_| stored_key[0] == key::ENTRY) else { return };
            let bytes = value.as_ref().map(|value| value.len()).filter(|bytes| self.is_counted(table, *bytes));
            if (bytes.is_some() || tables.contains(&table))
                && let Ok((key, name)) = key::decode_entry(stored_key)
            {
                self.all.change(self.id(&key, name), |sizes| {
                    sizes.stored = bytes.unwrap_or(0);
                    sizes.stored_key = (sizes.stored > self.all.row_max).then(|| stored_key.clone());
                    if is_checkpoint {
                        sizes.sealed = 0;
                    }
                });
            }
        }
    }

    pub(crate) fn on_dropped(&self, tables: &BTreeSet<TableId>) {
        if !tables.is_empty() {
            self.all.rows().retain(|id, _| id.tree != self.tree || !tables.contains(&id.table));
            (self.all.on_change)();
        }
    }
}
