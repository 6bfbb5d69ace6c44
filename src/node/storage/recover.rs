//! Recovers a node's state from its data directory: first read-only, then opening the files for writing.

use super::durability::{self, Durability, wait_for};
use super::row_check::{JournalRange, RowState, check_rows};
use crate::Error;
use crate::clock::Clock;
use crate::config::Sync;
use crate::node::LANGUAGE;
use crate::node::NodeSetup;
use crate::node::peers::metadata::NodeMetadata;
use crate::node::startup::failpoint;
use command_store::actor::Position;
use command_store::{CommandStore, Replay, Slices, StoreConfig};
use journal::{BytePosition, DirLock, Journal, Kind, RealDisk, Replayed, VerifiedLog};
use protocol::{
    Bytes, CommandDiff, Hlc, Key, NoHooks, NodeId, SOLE_ENTRY, StoreId, Timestamp, Token, Topology, TxnId, codec,
};
use row_store::disk::{RowOptions, RowStore, set_aside};
use row_store::{MemoryFiles, Rows, RowsConfig, Snapshot, Summary};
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
    /// Metadata about this node and its peers.
    pub(crate) metadata: NodeMetadata,
}

/// A node's state, loaded from a data directory that is locked and still unmodified.
pub(crate) struct Verified {
    stores: Vec<(CommandStore<NoHooks>, Rows)>,
    /// The node's clock must resume above this value.
    pub(crate) resume_at: Hlc,
    metadata: NodeMetadata,
    /// Whether `metadata` has entries that the journal lacks.
    has_new_metadata: bool,
    log: VerifiedLog,
    row_options: RowOptions,
    row_state: RowState,
    lock: DirLock,
}

impl Verified {
    /// The value of a partition that is stored as one entry, such as the schema.
    ///
    /// # Errors
    /// The row store is damaged or has an unknown format.
    pub(crate) fn stored(&self, key: &Key) -> Result<Option<Bytes>, Error> {
        let store = Slices::new(self.stores.len() as u16).store_of(key.routing);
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
        let Self { stores, metadata, row_options, mut lock, .. } = self;
        let (on_durable, mut durable_rx) = durability::channel();
        let (mut journal, replay) = Journal::start(self.log, on_durable).map_err(failed)?;
        lock.record_pid();
        for warning in replay.warnings() {
            warn!("{warning}");
        }
        if self.has_new_metadata {
            let mut batch = journal.batch();
            let end = metadata.push(&mut batch).and_then(|()| journal.append(&mut batch)).map_err(failed)?;
            // The first records must precede the row directory, or a crash here would look like a lost journal.
            if replay.end() == BytePosition::ZERO {
                wait_for(&mut durable_rx, Position(end.0)).await.map_err(Error::Failed)?;
            }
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
        Ok(Recovered { lock, journal, durable_rx, rows, stores, metadata })
    }
}

/// Locks and verifies the data directory, and replays the journal, without changing any file.
///
/// # Errors
/// The directory is locked or damaged, belongs to another node, has an unknown format or does not match the configuration.
pub(crate) fn recover(setup: &NodeSetup, topology: &Arc<Topology>, has_streamed: bool) -> Result<Verified, Error> {
    let dir = &setup.data_dir;
    std::fs::create_dir_all(dir)
        .map_err(|error| Error::Failed(format!("{}: cannot create the data directory: {error}", dir.display())))?;
    let lock = DirLock::acquire(dir).map_err(failed)?;
    let owner = owner(setup);
    let options = setup.config.journal_options(owner, crate::entropy::number()?);
    let journal_dir = dir.join("journal");
    let log = VerifiedLog::read(&journal_dir, &options, Arc::new(RealDisk)).map_err(failed)?;
    let replay = log.replay();
    let (first, has_records) = (replay.first(), replay.end() > BytePosition::ZERO);
    let has_rows = dir.join("rows.marker").exists() || dir.join("rows").exists();
    let row_options = setup.config.row_options(dir, owner);
    let is_synced = setup.config.journal.sync == Sync::Group;
    let row_state = check_rows(&row_options, JournalRange { first, end: replay.end(), is_synced })?;
    let has_checkpoint = matches!(row_state, RowState::Checkpointed(..));
    let mut replayer = Replayer::new(setup, topology);
    if let RowState::Checkpointed(tables, _) | RowState::Unmarked(tables) = &row_state {
        replayer.horizon = Summary::read(tables).map_err(failed)?.horizon;
    }
    if let RowState::Checkpointed(_, position) = &row_state {
        replayer.checkpointed = *position;
    }
    replayer.resume_at = Hlc(replay.hlc_reserved().unwrap_or(0));
    let is_new = !has_records;
    let mut count = 0u64;
    for record in replay {
        count += 1;
        let record = record.map_err(failed)?;
        record.kind.check_version(record.version, &journal_dir).map_err(failed)?;
        replayer.take(&record)?;
    }
    is_whole(dir, has_records || !has_rows, first <= replayer.metadata.begins_at)?;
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
        info!(records = count, "replayed the journal");
    }
    let (resume_at, mut metadata) = (replayer.resume_at, std::mem::take(&mut replayer.metadata));
    if metadata.own.is_none() {
        // A journal from before journal ids existed may contain votes, so its node counts as admitted.
        metadata.own =
            Some(Introduction { journal: crate::entropy::number()?, is_admitted: !is_new, ..Introduction::default() });
        metadata.stores = Some(setup.config.node.stores);
    }
    let is_founder = topology.epoch().0 == 1;
    let has_new_metadata = is_new || is_founder && metadata.ring != founders(setup);
    if is_founder {
        metadata.ring = founders(setup);
    }
    if let Some(own) = &mut metadata.own {
        own.clock = resume_at.0;
    }
    let stores = replayer.finish(setup.clock);
    Ok(Verified { stores, resume_at, metadata, has_new_metadata, log, row_options, row_state, lock })
}

/// One token of each node of the configuration, as a founder derives it.
fn founders(setup: &NodeSetup) -> Vec<(NodeId, Token)> {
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

pub(super) fn failed(error: impl std::error::Error) -> Error {
    Error::Failed(error.to_string())
}

/// Configuration of store `store` of a node.
fn store_config(setup: &NodeSetup, topology: &Arc<Topology>, store: StoreId) -> StoreConfig {
    let config = &setup.config;
    StoreConfig {
        node: setup.id,
        store,
        slices: Slices::new(config.node.stores),
        topology: Arc::clone(topology),
        pre_accept_timeout: config.pre_accept_timeout(),
        max_clock_skew: config.max_clock_skew(),
        elide: config.paths.elide_deps,
        backlog: config.backlog_limits(),
        evict: config.limits.evict_finished,
        progress: config.progress_config(),
        period: protocol::message::PERIOD,
    }
}

/// The state of the command stores during replay.
struct Replayer {
    node: NodeId,
    ring: Vec<(NodeId, Token)>,
    /// Whether the ring comes from the configuration, and not from stored metadata.
    is_founding: bool,
    slices: Slices,
    stores: Vec<(Replay<NoHooks>, Rows)>,
    /// The row store holds the writes of the records up to this position, and all that executed below `horizon`.
    checkpointed: BytePosition,
    horizon: Hlc,
    resume_at: Hlc,
    metadata: NodeMetadata,
}

impl Replayer {
    fn new(setup: &NodeSetup, topology: &Arc<Topology>) -> Self {
        let slices = Slices::new(setup.config.node.stores);
        let store = |store| {
            let config = store_config(setup, topology, StoreId(store));
            let rows = Rows::new(RowsConfig {
                format: Arc::new(LANGUAGE),
                semantics: Arc::new(LANGUAGE),
                tokens: slices.tokens_of(StoreId(store)),
                cache_bytes: setup.config.rows.memory().row_cache / usize::from(slices.count()),
            });
            (Replay::new(config, Arc::new(LANGUAGE), NoHooks), rows)
        };
        let stores = (0..slices.count()).map(store).collect();
        let (ring, is_founding) = (founders(setup), topology.epoch().0 == 1);
        let (checkpointed, metadata) = (BytePosition::ZERO, NodeMetadata::default());
        Self {
            node: setup.id,
            ring,
            is_founding,
            slices,
            stores,
            checkpointed,
            horizon: Hlc(0),
            resume_at: Hlc(0),
            metadata,
        }
    }

    fn take(&mut self, record: &Replayed) -> Result<(), Error> {
        let bad = |what: &str| {
            Error::Failed(format!(
                "journal segment {}, byte {}: {what}; if a newer accordd wrote this journal, start that version; \
                 otherwise move the data directory away and run `accordd rebuild`",
                record.segment, record.offset
            ))
        };
        if record.kind == Kind::NODE_META {
            self.metadata.take(record).map_err(Error::Failed)?;
            return self.check_shape();
        }
        if record.kind == Kind::HLC_RESERVATION {
            // `resume_at` already starts at the highest reservation.
            return Ok(());
        }
        let id = Timestamp::from_bytes(&record.id).ok().and_then(TxnId::from_timestamp);
        let id = id.ok_or_else(|| bad("a command delta has an invalid transaction id"))?;
        let diff = codec::decode_diff(&record.payload).map_err(|error| bad(&error.to_string()))?;
        let store = self.stores.get_mut(usize::from(record.store));
        let (replay, rows) = store.ok_or_else(|| more_stores(self.slices.count(), record.store))?;
        failpoint::hit("replay");
        let mut apply = |at: Timestamp, writes: &[(Key, Bytes)]| {
            let is_stored = record.position <= self.checkpointed || at.hlc() < self.horizon;
            if is_stored { Ok(()) } else { rows.apply(at, writes) }
        };
        replay.fold(id, &diff, &mut apply).map_err(|error| {
            Error::Failed(format!("journal segment {}, byte {}: {error}", record.segment, record.offset))
        })?;
        self.resume_at = self.resume_at.max(highest_own_hlc(self.node, &diff));
        Ok(())
    }

    fn check_shape(&self) -> Result<(), Error> {
        let ids = |ring: &[(NodeId, Token)]| ring.iter().map(|(node, _)| *node).collect::<protocol::NodeSet>();
        // Later, a list of other nodes is expected. Other tokens for the same nodes would be ignored, which misleads.
        if self.is_founding || ids(&self.ring) == ids(&self.metadata.ring) {
            self.metadata.check_ring(&self.ring).map_err(Error::Config)?;
        }
        let Some(stored) = self.metadata.stores.filter(|stored| *stored != self.slices.count()) else { return Ok(()) };
        Err(Error::Config(format!(
            "[node] stores = {}: this data directory was written with {stored}, and the number cannot change; set \
             it back to {stored}",
            self.slices.count()
        )))
    }

    fn finish(self, clock: Clock) -> Vec<(CommandStore<NoHooks>, Rows)> {
        let now = clock.now().mono;
        self.stores.into_iter().map(|(replay, rows)| (replay.finish(now), rows)).collect()
    }
}

/// The error for a delta of a store that is not configured. After compaction, a delta can precede the record of the
/// store count.
fn more_stores(count: u16, found: u16) -> Error {
    Error::Config(format!(
        "[node] stores = {count}: this data directory was written with {} or more, and the number cannot change; \
         set it back (earlier versions defaulted to 2)",
        found + 1
    ))
}

/// The highest timestamp in a delta that this node issued.
fn highest_own_hlc(node: NodeId, diff: &CommandDiff) -> Hlc {
    let times = [diff.execute_at, diff.promised.map(|ballot| ballot.as_timestamp())];
    times.into_iter().flatten().filter(|time| time.node() == node).map(|time| time.hlc()).max().unwrap_or_default()
}
