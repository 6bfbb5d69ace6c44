//! The snapshots that a node's stores hold, with their memory and disk space.

use crate::workers::Workers;
use command_store::PinnedSnapshot;
use command_store::actor::{GetPins, PinStatus};
use row_store::disk::RowStore;
use row_store::{JobRunner, Snapshot};
use rustc_hash::FxHashSet;
use snapshot::HeldFiles;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One snapshot in all stores.
pub(crate) struct HeldSnapshot {
    pub(crate) pin: PinnedSnapshot,
    /// The memory that it holds; `None` if a store has had to drop its rows.
    pub(crate) bytes: Option<usize>,
    /// See [`HeldFiles::replaced`].
    pub(crate) replaced: BTreeMap<u64, u64>,
    /// The versions of the row files. Stores pin at slightly different times.
    versions: Vec<Arc<dyn Snapshot>>,
}

/// The snapshots by number. There are none during shutdown.
pub(crate) async fn list(workers: &Workers, rows: &RowStore) -> BTreeMap<u64, HeldSnapshot> {
    let mut all = BTreeMap::new();
    for store in &workers.stores {
        for PinStatus { number, pin, rows } in store.send(GetPins).await.unwrap_or_default() {
            let new = HeldSnapshot { pin, bytes: Some(0), replaced: BTreeMap::new(), versions: Vec::new() };
            let held = all.entry(number).or_insert(new);
            let Some((bytes, version)) = rows else {
                held.bytes = None;
                continue;
            };
            held.bytes = held.bytes.map(|sum| sum + bytes);
            if !held.versions.iter().any(|known| Arc::ptr_eq(known, &version)) {
                held.versions.push(version);
            }
        }
    }
    if all.is_empty() {
        return all;
    }
    let current = FxHashSet::from_iter(rows.snapshot().files().into_iter().map(|(file, _)| file));
    for held in all.values_mut() {
        for version in std::mem::take(&mut held.versions) {
            held.replaced.extend(version.files().into_iter().filter(|(file, _)| !current.contains(file)));
        }
    }
    all
}

/// The numbers of the snapshots that must end to free `bytes` of the disk.
pub(crate) async fn evictions(workers: &Workers, rows: &RowStore, bytes: u64) -> Vec<u64> {
    let all = list(workers, rows).await;
    let files = all.iter().map(|(number, held)| HeldFiles {
        number: *number,
        is_open: held.pin.retained_as().is_none(),
        pinned: held.pin.pinned,
        replaced: &held.replaced,
    });
    snapshot::evictions(files.collect(), bytes)
}
