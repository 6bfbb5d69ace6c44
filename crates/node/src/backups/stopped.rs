//! Reads the data directory of a stopped node for `accordd backup salvage`. It opens no file for writing.

use crate::quorum_service::completeness::is_incomplete;
use crate::quorum_service::replay;
use crate::storage::deltas::DeltaReader;
use crate::storage::layout::Layout;
use crate::storage::row_check::{JournalRange, RowState, check_rows};
use crate::topology::Files;
use crate::{Error, LANGUAGE};
use backup::Stage;
use backup::salvage::{Completion, Salvage, Survivor};
use cluster::Cluster;
use cluster::admission::NodeMetadata;
use command_store::{Replay, StoreConfig};
use cql_txn::Schema;
use journal::{BytePosition, Inspection, Kind, RealDisk, VerifiedLog};
use protocol::message::{EntriesFetched, FetchEntries};
use protocol::{
    Bytes, CommandDiff, Hlc, Key, Micros, NoHooks, NodeId, RowFormat, Semantics, StoreId, Timestamp, Token, TxnId,
};
use quorum::hardened::Policy;
use row_store::disk::{Tables, Verify};
use row_store::{MemoryFiles, Migration, Rows, RowsConfig, Snapshot, Summary};
use settings::Config;
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Row files, and in memory the journalled writes that they lack.
struct Store {
    files: Arc<dyn Snapshot>,
    rows: Rows,
    /// Whether a store of quorum or hardened tables has lost rows, and has not fetched them again.
    is_refilling: bool,
}

/// The state that a node would have after a restart.
pub struct StoppedNode {
    /// The node.
    pub id: NodeId,
    /// The last metadata that it has stored.
    pub cluster: Cluster,
    /// The last schema that it has stored outside its rows.
    pub schema: Option<Schema>,
    /// The signed policy of the hardened tables, which is not verified.
    pub policy: Option<Vec<u8>>,
    /// Its transactional ranges.
    pub survivor: Survivor,
    /// The latest execution time of the writes in its journal.
    pub last_write: Option<Hlc>,
    /// The id of the first journal of each admitted node, unless this node knows of a rebuild.
    first_journals: BTreeMap<NodeId, u64>,
    dir: PathBuf,
    journal: CommandJournal,
    stores: BTreeMap<Stage, Store>,
    /// Keeps the node from starting.
    _lock: Option<File>,
}

/// The journal of the command stores.
struct CommandJournal {
    log: VerifiedLog,
    layout: Layout,
}

/// The messages of a start advise a rebuild, which cannot succeed without a quorum.
fn text(error: impl ToString) -> String {
    let text = error.to_string();
    text.split(". No file was changed").next().unwrap_or_default().to_owned()
}

fn unusable(dir: &Path) -> impl Fn(String) -> Error {
    move |why| Error::Failed(format!("the data directory {} cannot be used: {why}", dir.display()))
}

impl StoppedNode {
    /// Verifies and replays `dir`, with its hardened tables only if `with_hardened` is set.
    ///
    /// # Errors
    /// The node runs, or the directory is damaged, incomplete or of another cluster than `config`.
    pub fn open(config: &Config, dir: &Path, with_hardened: bool) -> Result<Self, Error> {
        if !dir.join("journal").is_dir() {
            if config.quorum.hardened_only {
                return Err(Error::Config("hardened_only nodes cannot be salvaged; restore a backup".to_owned()));
            }
            let is_missing = dir.try_exists().is_ok_and(|exists| !exists);
            let why = if is_missing { "it does not exist" } else { "it has no journal" };
            return Err(Error::Config(format!("{} is not a data directory: {why}", dir.display())));
        }
        Self::read(config, dir, with_hardened).map_err(unusable(dir))
    }

    /// Whether the two nodes are of different clusters that had the same configuration.
    pub fn is_foreign_to(&self, other: &Self) -> bool {
        if let Some((own, others)) = self.cluster.metadata.identity.zip(other.cluster.metadata.identity) {
            return own != others;
        }
        // A cluster admits only one journal of each node, apart from rebuilt ones.
        self.first_journals.iter().any(|(node, own)| other.first_journals.get(node).is_some_and(|others| own != others))
    }

    fn read(config: &Config, dir: &Path, with_hardened: bool) -> Result<Self, String> {
        let lock = lock(dir)?;
        if dir.join("rebuilding").exists() {
            return Err("its rebuild has not finished".to_owned());
        }
        let journal_dir = dir.join("journal");
        let owner = Inspection::of(&journal_dir, &RealDisk).map_err(text)?.owner.ok_or("its journal is empty")?;
        if owner[..16] != config.cluster_id().0 {
            return Err("it is of another cluster than --config".to_owned());
        }
        let id = NodeId(u32::from_be_bytes([owner[16], owner[17], owner[18], owner[19]]));
        let log =
            VerifiedLog::read(&journal_dir, &config.journal_options(owner, 0), Arc::new(RealDisk)).map_err(text)?;
        let metadata = node_metadata(&log, &journal_dir)?;
        if metadata.own.is_some_and(|own| !own.is_admitted) {
            return Err("the cluster has never admitted it, so it has no data".to_owned());
        }
        let files = Files::new(dir);
        let cluster = match files.cluster().map_err(text)? {
            Some(stored) => stored,
            None => config.founding(|_| Bytes::default()).map_err(text)?,
        };
        if cluster.epoch().0 < metadata.epoch {
            return Err("the file metadata/cluster is missing or older than the journal".to_owned());
        }
        let has_foreign_rows = metadata.own.is_some_and(|own| own.is_rebuilt)
            || files.progress().map_err(text)?.is_some()
            || files.restore_mark().map_err(text)?.is_some();
        let first = log.replay().first();
        let is_synced = config.journal.sync == settings::Sync::Group;
        let range = JournalRange { first, end: log.replay().end(), is_synced };
        let (tables, checkpointed): (Arc<dyn Snapshot>, _) = match check_rows(&config.row_options(dir, owner), range)
            .map_err(text)?
        {
            RowState::Checkpointed(tables, position) => (Arc::new(tables), position),
            _ if has_foreign_rows => return Err("its rows are lost, and its journal cannot restore them".to_owned()),
            RowState::Unmarked(tables) => (Arc::new(tables), BytePosition::ZERO),
            RowState::Unusable(_) => (Arc::new(MemoryFiles::default()), BytePosition::ZERO),
        };
        let layout = Layout::of(metadata.stores.unwrap_or(config.node.stores), log.stores());
        let has_whole_journal = first == BytePosition::ZERO && !has_foreign_rows;
        let mut journals = metadata.peers.clone();
        journals.extend(metadata.own.map(|own| (id, own)));
        journals.retain(|_, known| known.is_admitted && !known.is_rebuilt);
        let mut node = Self {
            id,
            schema: files.schema().map_err(text)?,
            policy: None,
            survivor: Survivor { topology: Arc::clone(&cluster.topology), held: Vec::new(), has_whole_journal },
            cluster,
            last_write: None,
            first_journals: journals.into_iter().map(|(node, known)| (node, known.journal)).collect(),
            dir: dir.to_path_buf(),
            journal: CommandJournal { log, layout },
            stores: BTreeMap::new(),
            _lock: lock,
        };
        node.replay(config, tables, checkpointed)?;
        node.stores.insert(Stage::Quorum, entry_store(config, &dir.join("quorum"), owner, None)?);
        if with_hardened {
            node.policy = optional(fs::read(dir.join("hardened/policy")))?;
            let policy = node.policy.as_deref().and_then(|signed| verified_policy(config, signed));
            node.stores.insert(Stage::Hardened, entry_store(config, &dir.join("hardened"), owner, policy.as_ref())?);
        }
        Ok(node)
    }

    /// Restores the transactional rows and their watermarks.
    fn replay(&mut self, config: &Config, files: Arc<dyn Snapshot>, checkpointed: BytePosition) -> Result<(), String> {
        let summary = Summary::read(&*files).map_err(text)?;
        if Migration::default().step(&LANGUAGE, &*files, summary.clone(), 1).map_err(text)?.is_some() {
            return Err(
                "its rows have the first release's format; start a copy of it once with this accordd".to_owned()
            );
        }
        let slices = self.journal.layout.slices();
        let replay = |store| {
            let config = StoreConfig {
                node: self.id,
                store: StoreId(store),
                slices,
                topology: Arc::clone(&self.cluster.topology),
                pre_accept_timeout: config.pre_accept_timeout(),
                max_clock_skew: config.max_clock_skew(),
                reorder_window: Micros(0),
                elide: config.paths.elide_deps,
                backlog: config.backlog_limits(),
                evict: true,
                progress: config.progress_config(),
                period: protocol::message::PERIOD,
            };
            Replay::new(config, Arc::new(LANGUAGE), NoHooks)
        };
        let mut replays = Vec::from_iter((0..slices.count()).map(replay));
        let mut rows = buffer(LANGUAGE);
        let mut last_write = None;
        self.journal.visit(|position, store, id, diff| {
            let mut apply = |at: Timestamp, writes: &[(Key, Bytes)]| {
                if !writes.is_empty() {
                    last_write = last_write.max(Some(at.hlc()));
                }
                if position <= checkpointed { Ok(()) } else { rows.apply(at, &summary.replayable(at, writes)) }
            };
            replays[usize::from(store.0)].fold(id, diff, &mut apply).map_err(text)
        })?;
        self.survivor.held = replays.into_iter().flat_map(|replay| replay.finish(Micros(0)).held_ranges()).collect();
        self.last_write = last_write;
        self.stores.insert(Stage::Transactional, Store { files, rows, is_refilling: false });
        Ok(())
    }

    /// Passes the journal to `salvage`.
    ///
    /// # Errors
    /// A read fails.
    pub fn read_journal(&self, salvage: &mut Salvage) -> Result<(), Error> {
        let visit = |_, store, id, diff: &CommandDiff| {
            salvage.read(self.id, store, id, diff);
            Ok(())
        };
        self.journal.visit(visit).map_err(unusable(&self.dir))
    }

    /// Adds a write to the transactional rows in memory.
    ///
    /// # Errors
    /// The write has an unknown format.
    pub fn complete(&mut self, completion: &Completion) -> Result<(), Error> {
        let Some(store) = self.stores.get_mut(&Stage::Transactional) else { return Ok(()) };
        let applied = store.rows.apply(completion.at, std::slice::from_ref(&completion.write));
        applied.map_err(|error| Error::Failed(error.to_string()))
    }

    /// Whether the node was fetching the rows of these tables again, after it had lost them.
    pub fn is_refilling(&self, stage: Stage) -> bool {
        self.stores.get(&stage).is_some_and(|store| store.is_refilling)
    }

    /// Reads a page of entries with their tombstones.
    ///
    /// # Errors
    /// A row file is damaged.
    pub fn page(&self, stage: Stage, fetch: FetchEntries) -> Result<EntriesFetched, Error> {
        let Some(Store { files, rows, .. }) = self.stores.get(&stage) else { return Ok(EntriesFetched::default()) };
        rows.pager(fetch, Hlc(0), Arc::clone(files))().map_err(text).map_err(unusable(&self.dir))
    }
}

impl CommandJournal {
    /// Passes each delta to `visit`, once for each store that reads it.
    fn visit(
        &self,
        mut visit: impl FnMut(BytePosition, StoreId, TxnId, &CommandDiff) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut deltas = DeltaReader::new(&self.log);
        for record in self.log.replay() {
            let record = record.map_err(text)?;
            if record.kind == Kind::NODE_META || record.kind == Kind::HLC_RESERVATION {
                continue;
            }
            let bad = |what: &str| format!("journal segment {}, byte {}: {what}", record.segment, record.offset);
            let Some((id, diff)) = deltas.read(&record).map_err(|why| bad(&why))? else { continue };
            for store in self.layout.readers(record.store).ok_or_else(|| bad("a command delta has an unknown store"))? {
                visit(record.position, StoreId(store as u16), id, &diff)?;
            }
        }
        Ok(())
    }
}

fn optional<T>(result: io::Result<T>) -> Result<Option<T>, String> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(text),
    }
}

/// A shared lock needs no write access, so the directory may be on a read-only mount.
fn lock(dir: &Path) -> Result<Option<File>, String> {
    let Some(file) = optional(File::open(dir.join("LOCK")))? else { return Ok(None) };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err("its node is running; stop all nodes of the cluster first".to_owned()),
        Err(TryLockError::Error(error)) => Err(format!("cannot lock it: {error}")),
    }
}

/// Also checks the version of every record.
fn node_metadata(log: &VerifiedLog, dir: &Path) -> Result<NodeMetadata, String> {
    let mut metadata = NodeMetadata::default();
    for record in log.replay() {
        let record = record.map_err(text)?;
        record.kind.check_version(record.version, dir).map_err(text)?;
        if record.kind == Kind::NODE_META {
            crate::storage::metadata::replay(&mut metadata, &record)?;
        }
    }
    if log.replay().first().0 > metadata.begins_at {
        return Err("the oldest journal segment is missing".to_owned());
    }
    Ok(metadata)
}

fn buffer<F: RowFormat + Semantics>(format: F) -> Rows {
    let format = Arc::new(format);
    let tokens = Token(i64::MIN)..=Token(i64::MAX);
    Rows::new(RowsConfig { format: format.clone(), semantics: format, tokens, cache_bytes: 0 })
}

/// The caller reports a missing key of the administrator, or that no node has a valid policy.
fn verified_policy(config: &Config, signed: &[u8]) -> Option<Policy> {
    let admin =
        crate::setup::read_key(&config.paths_of(NodeId(0)).admin_public_file, auth::keygen::parse_admin_public).ok()?;
    Policy::open(signed, &admin, Some(config.cluster_id())).ok()
}

/// Reads the store of quorum or hardened tables. A missing directory is empty.
fn entry_store(config: &Config, dir: &Path, owner: [u8; 32], policy: Option<&Policy>) -> Result<Store, String> {
    let journal_dir = dir.join("journal");
    let log = VerifiedLog::read(&journal_dir, &config.journal_options(owner, 0), Arc::new(RealDisk)).map_err(text)?;
    let tables = Tables::read(&config.row_options(dir, owner).rows_dir(), Verify::Newest).map_err(text)?;
    let stored = tables.position().map_err(text)?;
    let mut rows = buffer(quorum::Format);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    replay(&log, stored, policy, threads, |key, entries| rows.merge(key, entries).map_err(text))
        .map_err(|why| format!("{}: {why}", dir.display()))?;
    Ok(Store { files: Arc::new(tables), rows, is_refilling: is_incomplete(dir) })
}
