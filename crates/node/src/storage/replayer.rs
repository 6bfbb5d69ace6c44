//! Restores the command stores and their write buffers from the journal.

use super::deltas::{DeltaReader, txn_id};
use super::layout::Layout;
use super::recover::{failed, founders};
use super::row_check::RowState;
use crate::Error;
use crate::LANGUAGE;
use crate::clock::Clock;
use crate::failpoint;
use crate::setup::NodeSetup;
use cluster::admission::NodeMetadata;
use command_store::{CommandStore, Replay, Slices, StoreConfig};
use journal::{BytePosition, Kind, Replayed, VerifiedLog};

use protocol::{Bytes, CommandDiff, Hlc, Key, NoHooks, NodeId, StoreId, Timestamp, Token, Topology};
use row_store::{HeldBudget, PinBudget, Rows, RowsConfig, Summary};
use std::path::Path;
use std::sync::Arc;

/// Configuration of store `store` of a node.
fn store_config(setup: &NodeSetup, topology: &Arc<Topology>, slices: Slices, store: StoreId) -> StoreConfig {
    let config = &setup.config;
    StoreConfig {
        node: setup.id,
        store,
        slices,
        topology: Arc::clone(topology),
        pre_accept_timeout: config.pre_accept_timeout(),
        max_clock_skew: config.max_clock_skew(),
        reorder_window: protocol::Micros(config.paths.reorder_window.as_micros() as u64),
        elide: config.paths.elide_deps,
        backlog: config.backlog_limits(),
        evict: config.limits.evict_finished,
        progress: config.progress_config(),
        period: protocol::message::PERIOD,
    }
}

/// The state of the command stores during replay.
pub(super) struct Replayer {
    node: NodeId,
    ring: Vec<(NodeId, Token)>,
    /// Whether the ring comes from the configuration, and not from stored metadata.
    is_founding: bool,
    /// `[node] stores`.
    first_count: u16,
    pub(super) layout: Layout,
    pub(super) records: u64,
    /// Whether a release before the floor would refuse the journal.
    pub(super) requires_floor: bool,
    stores: Vec<(Replay<NoHooks>, Rows)>,
    /// The row store holds the writes of the records up to this position, and all that executed below its horizons.
    checkpointed: BytePosition,
    summary: Summary,
    pub(super) resume_at: Hlc,
    pub(super) metadata: NodeMetadata,
}

impl Replayer {
    pub(super) fn new(setup: &NodeSetup, topology: &Arc<Topology>, layout: Layout) -> Self {
        let slices = layout.slices();
        // One snapshot holds at most two write buffers, and a copy of one.
        let held = Arc::new(HeldBudget::new(setup.config.rows.memory().flush_at));
        let pins = Arc::new(PinBudget::new(4 * setup.config.rows.memory().flush_at));
        let store = |store| {
            let config = store_config(setup, topology, slices, StoreId(store));
            let rows = Rows::new(RowsConfig {
                format: Arc::new(LANGUAGE),
                semantics: Arc::new(LANGUAGE),
                tokens: slices.tokens_of(StoreId(store)),
                cache_bytes: setup.config.rows.memory().row_cache / usize::from(slices.count()),
            })
            .holding_within(Arc::clone(&held))
            .pinning_within(Arc::clone(&pins));
            (Replay::new(config, Arc::new(LANGUAGE), NoHooks), rows)
        };
        let stores = (0..slices.count()).map(store).collect();
        let ring = founders(setup);
        let is_founding = topology.epoch().0 == 1;
        let checkpointed = BytePosition::ZERO;
        let metadata = NodeMetadata::default();
        Self {
            node: setup.id,
            ring,
            is_founding,
            first_count: setup.config.node.stores,
            layout,
            records: 0,
            requires_floor: false,
            stores,
            checkpointed,
            summary: Summary::default(),
            resume_at: Hlc(0),
            metadata,
        }
    }

    pub(super) fn run(mut self, log: &VerifiedLog, row_state: &RowState, dir: &Path) -> Result<Self, Error> {
        if let RowState::Checkpointed(tables, _) | RowState::Unmarked(tables) = row_state {
            self.summary = Summary::read(tables).map_err(failed)?;
        }
        if let RowState::Checkpointed(_, position) = row_state {
            self.checkpointed = *position;
        }
        self.resume_at = Hlc(log.replay().hlc_reserved().unwrap_or(0));
        let mut deltas = DeltaReader::new(log);
        for record in log.replay() {
            self.foresee(&record.map_err(failed)?, &mut deltas);
        }
        for record in log.replay() {
            self.records += 1;
            let record = record.map_err(failed)?;
            record.kind.check_version(record.version, dir).map_err(failed)?;
            self.take(&record, &mut deltas)?;
        }
        Ok(self)
    }

    /// See [`Replay::may_split`].
    pub(super) fn may_split(&self) -> bool {
        self.stores.iter().all(|(replay, _)| replay.may_split())
    }

    /// See [`Replay::foresee`]. [`Self::take`] reports the records that cannot be read.
    fn foresee(&mut self, record: &Replayed, deltas: &mut DeltaReader<'_>) {
        if record.kind == Kind::COMMAND_DELTA
            && txn_id(&record.id).is_some_and(|id| id.kind().is_sync_point())
            && let Ok(Some((id, diff))) = deltas.read(record)
            && let Some(readers) = self.layout.readers(record.store)
        {
            for (replay, _) in &mut self.stores[readers] {
                replay.foresee(id, &diff);
            }
        }
    }

    fn take(&mut self, record: &Replayed, deltas: &mut DeltaReader<'_>) -> Result<(), Error> {
        let bad = |what: &str| {
            Error::Failed(format!(
                "journal segment {}, byte {}: {what}; if a newer accordd wrote this journal, start that version; \
                 otherwise move the data directory away and run `accordd rebuild`",
                record.segment, record.offset
            ))
        };
        if record.kind == Kind::NODE_META {
            crate::storage::metadata::replay(&mut self.metadata, record).map_err(Error::Failed)?;
            self.requires_floor |= crate::storage::metadata::requires_floor(record);
            return self.check_shape();
        }
        if record.kind == Kind::HLC_RESERVATION {
            // `resume_at` already starts at the highest reservation.
            return Ok(());
        }
        let Some((id, diff)) = deltas.read(record).map_err(|why| bad(&why))? else { return Ok(()) };
        let readers = self.layout.readers(record.store).ok_or_else(|| other_stores(self.first_count))?;
        failpoint::hit("replay");
        for (replay, rows) in &mut self.stores[readers] {
            let mut apply = |at: Timestamp, writes: &[(Key, Bytes)]| {
                let is_stored = record.position <= self.checkpointed;
                if is_stored { Ok(()) } else { rows.apply(at, &self.summary.replayable(at, writes)) }
            };
            replay.fold(id, &diff, &mut apply).map_err(|error| {
                Error::Failed(format!("journal segment {}, byte {}: {error}", record.segment, record.offset))
            })?;
        }
        self.resume_at = self.resume_at.max(highest_own_hlc(self.node, &diff));
        Ok(())
    }

    fn check_shape(&self) -> Result<(), Error> {
        let ids = |ring: &[(NodeId, Token)]| ring.iter().map(|(node, _)| *node).collect::<protocol::NodeSet>();
        // Later, a list of other nodes is expected. Other tokens for the same nodes would be ignored, which misleads.
        if self.is_founding || ids(&self.ring) == ids(&self.metadata.ring) {
            self.metadata.check_ring(&self.ring).map_err(Error::Config)?;
        }
        let Some(stored) = self.metadata.stores.filter(|stored| *stored != self.first_count) else { return Ok(()) };
        Err(Error::Config(format!(
            "[node] stores = {}: this data directory was written with {stored}, and the number cannot change; set \
             it back to {stored}",
            self.first_count
        )))
    }

    pub(super) fn finish(self, clock: Clock) -> Vec<(CommandStore<NoHooks>, Rows)> {
        let now = clock.now().mono;
        self.stores.into_iter().map(|(replay, rows)| (replay.finish(now), rows)).collect()
    }
}

/// The error for a delta of a store that is not configured. After compaction, a delta can precede the record of the
/// store count.
fn other_stores(count: u16) -> Error {
    Error::Config(format!(
        "[node] stores = {count}: this data directory was written with another number, which cannot change; \
             set it back (earlier versions defaulted to 2)"
    ))
}

/// The highest timestamp in a delta that this node issued.
fn highest_own_hlc(node: NodeId, diff: &CommandDiff) -> Hlc {
    let times = [diff.execute_at, diff.promised.map(|ballot| ballot.as_timestamp())];
    times.into_iter().flatten().filter(|time| time.node() == node).map(|time| time.hlc()).max().unwrap_or_default()
}
