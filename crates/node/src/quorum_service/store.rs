//! The journal and the row files of each kind of table, which all workers share.

use super::snapshots::Snapshots;
use super::{QuorumSetup, completeness, replay};
use crate::lock::lock;
use crate::storage::buffers::Buffers;
use crate::storage::durability::{self, Durability};
use crate::storage::log::NodeLog;
use arc_swap::ArcSwapOption;
use cql_txn::Storage;
use journal::{BytePosition, Journal, RealDisk, VerifiedLog};
use protocol::{Micros, TableId};
use quorum::Slices;
use quorum::hardened::{Policy, PolicyFormat};
use row_store::disk::{RowOptions, RowStore, Tables, Verify};
use row_store::{Rows, RowsConfig};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::watch;
use tracing::warn;

/// The directories of the two stores, by [`store_of`].
pub(super) const DIRS: [&str; 2] = ["quorum", "hardened"];

/// After a store could not be created, the next attempt waits this long.
const OPEN_PAUSE: Micros = Micros::from_secs(5);

pub(super) fn store_of(table: TableId) -> usize {
    usize::from(Storage::is_hardened(table))
}

/// A policy by which hardened entries are merged, on any thread.
pub(super) type SharedPolicy = Arc<ArcSwapOption<Policy>>;

pub(super) struct Store {
    pub(super) log: Arc<NodeLog>,
    pub(super) durable_rx: watch::Receiver<Durability>,
    pub(super) files: Arc<RowStore>,
    pub(super) buffers: Arc<Buffers>,
    /// The replayed rows of each slice, until its worker takes them.
    unclaimed: Mutex<Vec<Option<Rows>>>,
}

#[derive(Default)]
struct Directory {
    store: Option<Arc<Store>>,
    /// Whether the store may lack acknowledged writes.
    is_incomplete: bool,
    open_after: Micros,
}

/// Both stores. Any worker may be the first to use one, so a lock guards each with the files that mark its state.
pub(super) struct Stores {
    pub(super) setup: QuorumSetup,
    slices: Slices,
    dirs: [Mutex<Directory>; 2],
    /// The stores without their locks, which a worker holds while it waits for the disk.
    pub(super) opened: [OnceLock<Weak<Store>>; 2],
    /// That of the row files. It changes once the new one is in the queue of every slice.
    pub(super) policy: SharedPolicy,
    /// That of each slice's buffer and cache. It changes with the slice's state machine.
    pub(super) slice_policies: Vec<SharedPolicy>,
    pub(super) snapshots: Arc<Snapshots>,
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

impl Stores {
    /// Opens no store yet.
    pub(super) fn new(setup: QuorumSetup, slices: Slices, policy: Option<&Arc<Policy>>) -> Self {
        let directory = |name| {
            let is_incomplete = completeness::is_incomplete(&setup.data_dir.join(name));
            Mutex::new(Directory { is_incomplete, ..Directory::default() })
        };
        let shared = || Arc::new(ArcSwapOption::new(policy.cloned()));
        Self {
            dirs: DIRS.map(directory),
            opened: Default::default(),
            setup,
            slices,
            snapshots: Arc::default(),
            policy: shared(),
            slice_policies: (0..slices.count()).map(|_| shared()).collect(),
        }
    }

    pub(super) fn dir(&self, index: usize) -> PathBuf {
        self.setup.data_dir.join(DIRS[index])
    }

    /// The store, if it is open.
    pub(super) fn get(&self, index: usize) -> Option<Arc<Store>> {
        lock(&self.dirs[index]).store.clone()
    }

    pub(super) fn is_incomplete(&self, index: usize) -> bool {
        lock(&self.dirs[index]).is_incomplete
    }

    /// Opens the store if it exists.
    pub(super) fn open_existing(&self, index: usize) -> Result<(), String> {
        if !completeness::has_store(&self.dir(index)) {
            return Ok(());
        }
        self.open(index, &mut lock(&self.dirs[index]))
    }

    /// Creates the store unless it is open, or an attempt has just failed.
    pub(super) fn create(&self, index: usize, now: Micros) {
        let mut directory = lock(&self.dirs[index]);
        if directory.store.is_none()
            && now >= directory.open_after
            && let Err(why) = self.open(index, &mut directory)
        {
            warn!("cannot create the store of {} tables: {why}", DIRS[index]);
            directory.open_after = now + OPEN_PAUSE;
        }
    }

    fn open(&self, index: usize, directory: &mut Directory) -> Result<(), String> {
        let dir = self.dir(index);
        let is_stored = completeness::has_store(&dir);
        if directory.is_incomplete {
            completeness::mark_refilling(&dir).map_err(text)?;
        }
        let store = self.recover(index, &dir)?;
        if is_stored && completeness::is_old_copy(&dir, store.log.appended().0) {
            warn!("{} lacks writes that this node has stored, like an old copy; the node refills it", dir.display());
            completeness::mark_refilling(&dir).map_err(text)?;
            directory.is_incomplete = true;
        }
        completeness::mark_used(&dir).map_err(text)?;
        let store = directory.store.insert(Arc::new(store));
        self.opened[index].get_or_init(|| Arc::downgrade(store));
        Ok(())
    }

    /// Opens or creates the store in `dir`, and replays its journal.
    fn recover(&self, index: usize, dir: &Path) -> Result<Store, String> {
        let QuorumSetup { config, owner, .. } = &self.setup;
        let memory = config.quorum_rows().memory();
        let journal_dir = dir.join("journal");
        let mut options = config.journal_options(*owner, crate::entropy::number().map_err(text)?);
        // A row that a repair or a restore brings is one record, so that a crash leaves all of it or none. It must leave
        // the journal the space to go on, and each slice may append one after it has found the queue short.
        let share = usize::try_from(options.max_bytes / 4).unwrap_or(usize::MAX);
        options.oversized_max = options.oversized_max.max(transport::MESSAGE_MAX.min(share));
        let appended_at_once = self.slices.count().saturating_mul(options.oversized_max);
        options.pending_max = options.pending_max.saturating_add(appended_at_once);
        let row_options = RowOptions { block_cache_bytes: memory.block_cache, ..config.row_options(dir, *owner) };
        journal::Disk::make_dir(&RealDisk, dir).map_err(text)?;
        let log = VerifiedLog::read(&journal_dir, &options, Arc::new(RealDisk)).map_err(|error| match error {
            // The error's own advice, a rebuild of the whole node, is for the journal of Accord.
            journal::Error::Corrupt { path, offset, reason, .. } => {
                format!("{}: damage at byte {offset}: {reason}", path.display())
            }
            other => text(other),
        })?;
        let stored =
            Tables::read(&row_options.rows_dir(), Verify::Newest).and_then(|tables| tables.position()).map_err(text)?;
        if stored > BytePosition::ZERO && !journal_dir.exists() {
            return Err("the journal is missing".to_owned());
        }
        let format = |policy: &SharedPolicy| {
            // The store of quorum tables does not look at the policy.
            let policy = (index == 1).then(|| Arc::clone(policy));
            Arc::new(PolicyFormat(move || policy.as_ref()?.load_full()))
        };
        let count = self.slices.count();
        let sizes = self.setup.row_limit.rows.of_tree(index as u8);
        let mut rows = Vec::from_iter(self.slice_policies.iter().enumerate().map(|(slice, policy)| {
            Rows::new(RowsConfig {
                format: format(policy),
                semantics: format(policy),
                tokens: self.slices.tokens(slice),
                cache_bytes: memory.row_cache / count,
            })
            .reporting_to(sizes.clone())
        }));
        let policy = self.policy.load_full().filter(|_| index == 1);
        replay(&log, stored, policy.as_deref(), count, |key, entries| {
            rows[self.slices.of_key(key)].merge(key, entries).map_err(text)
        })?;
        let (on_durable, durable_rx) = durability::channel_from(log.replay().end());
        let (journal, _) = Journal::start(log, on_durable).map_err(text)?;
        let files = RowStore::open(&row_options, format(&self.policy), Arc::new(RealDisk)).map_err(text)?;
        files.report_to(sizes);
        Ok(Store {
            log: Arc::new(NodeLog::new(journal)),
            durable_rx,
            files: Arc::new(files),
            buffers: Arc::new(Buffers::new(count as u16, memory.flush_at)),
            unclaimed: Mutex::new(rows.into_iter().map(Some).collect()),
        })
    }

    /// Ends a refill. Returns the journal position that must be durable before [`Self::mark_complete`], if there is a store.
    pub(super) fn end_refill(&self, index: usize) -> Option<u64> {
        let mut directory = lock(&self.dirs[index]);
        directory.is_incomplete = false;
        directory.store.as_ref().map(|store| store.log.appended().0)
    }

    pub(super) fn mark_complete(&self, index: usize) {
        let _directory = lock(&self.dirs[index]);
        let dir = self.dir(index);
        if let Err(error) = completeness::mark_complete(&dir) {
            warn!("{}: {error}; the node will refill these tables at its next start", dir.display());
        }
    }

    /// Lets go of both stores, and opens none again.
    pub(super) fn close(&self) {
        self.snapshots.close();
        for directory in &self.dirs {
            let mut directory = lock(directory);
            directory.open_after = Micros(u64::MAX);
            directory.store = None;
        }
    }
}

impl Store {
    /// The rows of `slice`, the first time.
    pub(super) fn claim(&self, slice: usize) -> Option<Rows> {
        lock(&self.unclaimed)[slice].take()
    }

    /// The position up to which the journal is durable.
    pub(super) fn durable(&self) -> u64 {
        self.durable_rx.borrow().upto.0
    }
}
