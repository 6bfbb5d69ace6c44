//! Recovers a node's state from its data directory: first read-only, then opening the files for writing.

use super::durability::{self, Durability, wait_for};
use super::layout::Layout;
use super::replayer::Replayer;
use super::row_check::{JournalRange, RowState, check_rows};
use crate::Error;
use crate::LANGUAGE;
use crate::setup::NodeSetup;
use cluster::admission::NodeMetadata;
use command_store::CommandStore;
use command_store::actor::Position;
use journal::{BytePosition, DirLock, Journal, Kind, RealDisk, VerifiedLog};
use protocol::{Bytes, Hlc, Key, NoHooks, NodeId, SOLE_ENTRY, Token, Topology};
use row_store::disk::{RowOptions, RowStore, set_aside};
use row_store::{MemoryFiles, Rows, Snapshot};
use settings::Sync;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::{info, warn};
use transport::Introduction;

/// A node's recovered state, with its storage open for writing.
pub(crate) struct Recovered {
    pub(crate) lock: DirLock,
    pub(crate) journal: Journal,
    pub(crate) durable_rx: watch::Receiver<Durability>,
    pub(crate) rows: RowStore,
    pub(crate) stores: Vec<(CommandStore<NoHooks>, Rows)>,
    pub(crate) layout: Layout,
    /// Metadata about this node and its peers.
    pub(crate) metadata: NodeMetadata,
}

/// A node's state, loaded from a data directory that is locked and still unmodified.
pub(crate) struct ReplayedState {
    stores: Vec<(CommandStore<NoHooks>, Rows)>,
    layout: Layout,
    /// The node's clock must resume above this value.
    pub(crate) resume_at: Hlc,
    metadata: NodeMetadata,
    /// Whether a release before the floor can still open the journal.
    pub(crate) is_below_floor: bool,
    /// Whether `metadata` has entries that the journal lacks.
    has_new_metadata: bool,
    log: VerifiedLog,
    row_options: RowOptions,
    row_state: RowState,
    lock: DirLock,
}

impl ReplayedState {
    /// The value of a partition that is stored as one entry, such as the schema.
    ///
    /// # Errors
    /// The row store is damaged or has an unknown format.
    pub(crate) fn stored(&self, key: &Key) -> Result<Option<Bytes>, Error> {
        let store = self.layout.slices().store_of(key.routing);
        let empty = MemoryFiles::default();
        let snapshot: &dyn Snapshot = match &self.row_state {
            RowState::Checkpointed(tables, _) | RowState::Unmarked(tables) => tables,
            RowState::Unusable(_) => &empty,
        };
        Ok(self.stores[usize::from(store.0)].1.partition(snapshot, key).map_err(failed)?.0.remove(SOLE_ENTRY))
    }

    /// Opens the journal and the row store for writing. This is a start's first change to the data directory, so all
    /// checks that can refuse the start belong before it.
    ///
    /// # Errors
    /// An I/O error or a full disk.
    pub(crate) async fn open(self) -> Result<Recovered, Error> {
        let Self { stores, layout, metadata, row_options, mut lock, .. } = self;
        let (on_durable, mut durable_rx) = durability::channel();
        let (mut journal, replay) = Journal::start(self.log, on_durable).map_err(failed)?;
        lock.record_pid();
        for warning in replay.warnings() {
            warn!("{warning}");
        }
        if self.has_new_metadata {
            let mut batch = journal.batch();
            crate::storage::metadata::append(&metadata, &mut batch).map_err(failed)?;
            let end = journal.append(&mut batch).map_err(failed)?;
            // The first records must precede the row directory, or a crash here would look like a lost journal.
            // An earlier release must refuse the directory before any other file has a format that it lacks.
            if replay.end() == BytePosition::ZERO || self.is_below_floor {
                wait_for(&mut durable_rx, Position(end.0)).await.map_err(Error::Failed)?;
            }
        }
        if self.is_below_floor {
            crate::failpoint::hit("floor-recorded");
        }
        if let RowState::Unusable(reason) = &self.row_state {
            warn!("{reason}; the rows were restored from the journal");
            if let Some(path) = set_aside(&row_options, &RealDisk).map_err(failed)? {
                warn!("the old row store was set aside as {} and can be deleted", path.display());
            }
        }
        // Open files would keep the space of the tables that a migration replaces.
        drop(self.row_state);
        let rows = RowStore::open(&row_options, Arc::new(LANGUAGE), Arc::new(RealDisk)).map_err(failed)?;
        Ok(Recovered { lock, journal, durable_rx, rows, stores, layout, metadata })
    }
}

/// Locks and verifies the data directory, and replays the journal, without changing any file.
///
/// # Errors
/// The directory is locked or damaged, belongs to another node, has an unknown format or does not match the configuration.
pub(crate) fn recover(
    setup: &NodeSetup,
    topology: &Arc<Topology>,
    has_streamed: bool,
    workers: u16,
) -> Result<ReplayedState, Error> {
    let dir = &setup.data_dir;
    files::create_private_dir(dir).map_err(|error| {
        Error::Failed(format!(
            "{}: cannot create the data directory, or close it to other users: {error}",
            dir.display()
        ))
    })?;
    let lock = DirLock::acquire(dir).map_err(failed)?;
    let owner = owner(setup);
    let options = setup.config.journal_options(owner, crate::entropy::number()?);
    let journal_dir = dir.join("journal");
    let log = VerifiedLog::read(&journal_dir, &options, Arc::new(RealDisk)).map_err(failed)?;
    let replay = log.replay();
    let first = replay.first();
    let has_records = replay.end() > BytePosition::ZERO;
    let has_rows = has_rows(dir);
    let row_options = setup.config.row_options(dir, owner);
    let is_synced = setup.config.journal.sync == Sync::Group;
    let row_state = check_rows(&row_options, JournalRange { first, end: replay.end(), is_synced })?;
    let has_checkpoint = matches!(row_state, RowState::Checkpointed(..));
    let is_new = !has_records;
    let stored = Layout::of(setup.config.node.stores, log.stores());
    let replay = |layout| Replayer::new(setup, topology, layout).run(&log, &row_state, &journal_dir);
    let mut replayer = replay(stored.split_for(workers))?;
    if replayer.layout != stored && !replayer.may_split() {
        info!("a later start will split the command stores; until then, some workers have none");
        drop(replayer);
        replayer = replay(stored)?;
    }
    is_whole(dir, has_records || !has_rows, first.0 <= replayer.metadata.begins_at)?;
    if !has_checkpoint && replayer.metadata.own.is_some_and(|own| own.is_rebuilt) {
        return Err(needs_rebuild(dir, "the rows are lost, and the journal of a rebuilt node cannot restore them"));
    }
    if !has_checkpoint && has_streamed {
        return Err(needs_rebuild(dir, "the rows are lost, and the journal cannot restore those that were streamed"));
    }
    if replayer.metadata.epoch > topology.epoch().0 {
        return Err(needs_rebuild(dir, "the file metadata/cluster is missing or older than the journal"));
    }
    if !is_new {
        info!(records = replayer.records, "replayed the journal");
    }
    let resume_at = replayer.resume_at;
    let mut metadata = std::mem::take(&mut replayer.metadata);
    if metadata.own.is_none() {
        // A journal from before journal ids existed may contain votes, so its node counts as admitted.
        metadata.own =
            Some(Introduction { journal: crate::entropy::number()?, is_admitted: !is_new, ..Introduction::default() });
        metadata.stores = Some(setup.config.node.stores);
    }
    let is_founder = topology.epoch().0 == 1;
    let is_below_floor = !is_new && !replayer.requires_floor;
    let has_new_metadata = is_new || is_below_floor || is_founder && metadata.ring != founders(setup);
    if is_founder {
        metadata.ring = founders(setup);
    }
    if let Some(own) = &mut metadata.own {
        own.clock = resume_at.0;
    }
    let layout = replayer.layout.clone();
    let stores = replayer.finish(setup.clock);
    Ok(ReplayedState {
        stores,
        layout,
        resume_at,
        metadata,
        is_below_floor,
        has_new_metadata,
        log,
        row_options,
        row_state,
        lock,
    })
}

/// Whether the locked data directory may hold a vote or a row.
///
/// A start on an empty directory creates its files before the peers refuse it. They hold neither, because a node
/// records its admission before its first vote.
pub(crate) fn has_data(setup: &NodeSetup) -> bool {
    let dir = &setup.data_dir;
    let options = setup.config.journal_options(owner(setup), 0);
    let Ok(log) = VerifiedLog::read(&dir.join("journal"), &options, Arc::new(RealDisk)) else { return true };
    let replay = log.replay();
    if replay.end() == BytePosition::ZERO {
        return has_rows(dir);
    }
    if replay.first() > BytePosition::ZERO {
        return true;
    }
    let mut metadata = NodeMetadata::default();
    for record in replay {
        match record {
            Ok(record) if record.kind == Kind::HLC_RESERVATION => {}
            Ok(record) if record.kind == Kind::NODE_META => {
                if crate::storage::metadata::replay(&mut metadata, &record).is_err() {
                    return true;
                }
            }
            _ => return true,
        }
    }
    metadata.own.map_or_else(|| has_rows(dir), |own| own.is_admitted)
}

fn has_rows(dir: &Path) -> bool {
    dir.join("rows.marker").exists() || dir.join("rows").exists()
}

/// One token of each node of the configuration, as a founder derives it.
pub(super) fn founders(setup: &NodeSetup) -> Vec<(NodeId, Token)> {
    setup.config.founding_ring().into_iter().take(setup.config.cluster.nodes.len()).collect()
}

/// Fails if the journal or its first segments are missing. A node that has lost votes must not vote again.
fn is_whole(dir: &Path, has_log: bool, has_beginning: bool) -> Result<(), Error> {
    let lost = if !has_log {
        "the row store exists but the journal is missing"
    } else if !has_beginning {
        "the oldest journal segment is missing"
    } else {
        return Ok(());
    };
    Err(needs_rebuild(dir, &format!("{lost}, so this node may have lost votes")))
}

pub(super) fn needs_rebuild(dir: &Path, what: &str) -> Error {
    Error::Failed(format!(
        "{}: {what}. No file was changed. Move the data directory away and run `accordd rebuild` while all other \
         nodes are up",
        dir.display()
    ))
}

/// The owner field of this node's files: the cluster id, then the node id.
pub(crate) fn owner(setup: &NodeSetup) -> [u8; 32] {
    let mut owner = [0; 32];
    owner[..16].copy_from_slice(&setup.config.cluster_id().0);
    owner[16..20].copy_from_slice(&setup.id.0.to_be_bytes());
    owner
}

pub(crate) fn failed(error: impl std::error::Error) -> Error {
    Error::Failed(error.to_string())
}
