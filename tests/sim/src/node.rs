//! One simulated node: state machines, inboxes, a journal with a synced prefix, rows and a skewed clock.

use crate::faults::{ClockError, Tail};
use crate::hooks::SimHooks;
use crate::options::{Language, Options};
use crate::rows::{SimRows, files_of};
use crate::worker::{Switch, Worker};
use cluster::time::Timekeeper;
use command_store::{CommandStore, Replay, StoreInput};
use protocol::Topology;
use protocol::message::Reply;
use protocol::shared_record::Appended;
use protocol::{
    BatchNumber, Command, CommandDiff, Hlc, Hooks, Key, Micros, Mutant, NodeClock, NodeId, Now, Status, StoreId,
    Ticket, TxnId,
};
use row_store::MemoryFiles;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A record in the node's journal.
#[derive(Clone, Debug)]
pub(crate) enum Record {
    /// A command delta, with its store and the position of its batch.
    Delta(StoreId, BatchNumber, TxnId, Box<CommandDiff>),
    /// A definition or an outcome to which the deltas of several stores refer.
    Shared(TxnId, Box<CommandDiff>),
    /// A reservation of the node's clock.
    Reserved(Hlc),
    /// The later reservations come from the cluster time.
    Steered,
}

/// A reply that is waiting for a journal sync.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub(crate) store: StoreId,
    pub(crate) after: BatchNumber,
    pub(crate) to: NodeId,
    pub(crate) ticket: Ticket,
    pub(crate) reply: Reply,
}

pub(crate) struct SimStore {
    pub(crate) machine: CommandStore<SimHooks>,
    pub(crate) inbox: Vec<StoreInput>,
    pub(crate) rows: SimRows,
    pub(crate) durable: BatchNumber,
    pub(crate) wake_at: Option<Micros>,
    pub(crate) is_turn_queued: bool,
}

/// A period in which a node is paused or slow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stall {
    /// Virtual time at which the stall ends.
    pub(crate) until: u64,
    /// Maximum extra delay per step, in ticks. `None` means that the node is paused.
    pub(crate) step: Option<u64>,
}

pub(crate) struct SimNode {
    pub(crate) id: NodeId,
    pub(crate) is_up: bool,
    pub(crate) is_lost: bool,
    pub(crate) incarnation: u32,
    /// The clock of the first worker.
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) clock_error: ClockError,
    /// `None` in a run without the cluster time.
    pub(crate) keeper: Option<Timekeeper<SimHooks>>,
    /// The true time at the start of the run.
    wall_start: u64,
    pub(crate) stall: Stall,
    /// The end of the last stall of the journal, or of the last pause that a slowness has replaced.
    pub(crate) delayed_until: u64,
    /// The end of the last pause that a slowness has replaced. Its events stay deferred until then.
    pub(crate) paused_until: u64,
    /// No sync completes before this time.
    pub(crate) hung_until: u64,
    /// If set, the next sync fails. Holds the effect on unsynced records and the ticks until restart.
    pub(crate) next_sync_fails: Option<(Tail, u64)>,
    /// Index of the first record that is not durable despite a completed sync. Only set by a mutant.
    pub(crate) not_durable_from: Option<usize>,
    pub(crate) stores: Vec<SimStore>,
    pub(crate) workers: Vec<Worker>,
    pub(crate) switch: Switch,
    pub(crate) log: Vec<Record>,
    pub(crate) shared: Appended,
    pub(crate) synced: usize,
    /// The number of records in the checkpoint that preceded the last erasure or pruning.
    pub(crate) erased_after: usize,
    pub(crate) is_syncing: bool,
    /// While set, syncs never complete.
    pub(crate) is_stalled: bool,
    /// Whether the running sync would have completed by now, and so must start again after the stall.
    pub(crate) has_stalled_sync: bool,
    pub(crate) held: Vec<Held>,
    /// Whether journal compaction is in progress.
    pub(crate) is_compacting: bool,
    /// The topology of the state machines. A restart keeps it.
    pub(crate) topology: Arc<Topology>,
}

impl SimNode {
    pub(crate) fn new(id: NodeId, options: &Options, clock_error: ClockError) -> Self {
        let stores: Vec<SimStore> =
            (0..options.store_count).map(|store| empty_store(options, id, StoreId(store))).collect();
        let wall_start = if options.storm.keeps_time { LEAP_MARGIN + WALL_START } else { WALL_START };
        // USING EXPIRY takes no time before 1990, so only a later clock can have passed one.
        let has_expiries = options.has_bundles && matches!(options.language, Language::Cql(_));
        let wall_start = wall_start + if has_expiries { crate::cql::EXPIRY_START * 1_000_000 } else { 0 };
        let resume_at = Hlc(wall_start - WALL_START);
        let workers = Worker::start_all(options, id, 0, resume_at);
        // A node that resumes from an earlier run has that reservation in its journal, also after a crash.
        let log = if options.storm.keeps_time { vec![Record::Reserved(resume_at)] } else { Vec::new() };
        let node = Self {
            id,
            is_up: true,
            is_lost: false,
            incarnation: 0,
            clock: Arc::clone(&workers[0].clock),
            clock_error,
            keeper: None,
            wall_start,
            stall: Stall::default(),
            delayed_until: 0,
            paused_until: 0,
            hung_until: 0,
            next_sync_fails: None,
            not_durable_from: None,
            workers,
            switch: Switch::default(),
            log: Vec::new(),
            shared: Appended::default(),
            synced: 0,
            erased_after: 0,
            is_syncing: false,
            is_stalled: false,
            has_stalled_sync: false,
            held: Vec::new(),
            is_compacting: false,
            topology: Arc::clone(&options.topology),
            stores,
        };
        // The first clock reservation must be durable before the node serves requests.
        node.with_keeper(options, 0, false).reserve_at_start(log)
    }

    fn with_keeper(mut self, options: &Options, time: u64, is_steered: bool) -> Self {
        if options.storm.keeps_time {
            let config = cluster::time::Config {
                node: self.id,
                max_clock_skew: options.max_clock_skew(),
                interval: PROBE_INTERVAL,
                jump_max: Micros::from_secs(4 * 86_400),
                accepts_clock: false,
            };
            let hooks = SimHooks::with_mutant(options.mutant);
            self.keeper = Some(Timekeeper::new(config, hooks, self.system(time), &self.clock, is_steered));
        }
        self
    }

    fn reserve_at_start(mut self, mut log: Vec<Record>) -> Self {
        let now = self.now(0);
        if let Some(upto) = self.clock.reservation_due(now) {
            log.push(Record::Reserved(upto));
            self.clock.reserved(upto);
        }
        self.synced = log.len();
        self.log = log;
        self
    }

    /// When the last pause or stall of the journal ends, which keeps requests in their queues. Zero if there was none.
    pub(crate) fn delay_end(&self) -> u64 {
        if self.stall.step.is_none() { self.stall.until.max(self.delayed_until) } else { self.delayed_until }
    }

    /// What the state machines of this node get at virtual time `time`.
    pub(crate) fn now(&self, time: u64) -> Now {
        let offsets = self.keeper.as_ref().map(Timekeeper::offsets);
        offsets.unwrap_or_default().now(self.system(time))
    }

    /// Whether the journal has recorded that it takes its timestamps from the cluster time.
    pub(crate) fn is_steered(&self) -> bool {
        self.log.iter().any(|record| matches!(record, Record::Steered))
    }

    /// What a correct clock shows at virtual time `time`.
    pub(crate) fn true_time(&self, time: u64) -> u64 {
        self.wall_start + time
    }

    /// The node's own clocks at virtual time `time`, in microseconds.
    pub(crate) fn system(&self, time: u64) -> Now {
        let ClockError { offset, drift } = self.clock_error;
        let error = offset + time as i64 / 1_000_000 * drift;
        Now { mono: Micros(time), wall: Micros(self.true_time(time).saturating_add_signed(error)) }
    }

    /// The active and queued coordinations of all workers.
    pub(crate) fn coordination_count(&self) -> usize {
        self.workers.iter().map(|worker| worker.coordinator.len()).sum()
    }

    /// The worker that coordinates, recovers and reports on `id`.
    pub(crate) fn worker_for(&mut self, id: TxnId) -> &mut Worker {
        let index = NodeClock::worker_of(id, self.workers.len());
        &mut self.workers[index]
    }

    /// Moves the held replies whose journal records are durable to `free`.
    pub(crate) fn release(&mut self, free: &mut Vec<Held>) {
        let stores = &self.stores;
        free.extend(self.held.extract_if(.., |held| held.after <= stores[usize::from(held.store.0)].durable));
    }

    /// Marks the first `upto` journal records as durable.
    pub(crate) fn sync_upto(&mut self, upto: usize) {
        for record in &self.log[self.synced..upto] {
            match record {
                Record::Delta(store, lsn, ..) => self.stores[usize::from(store.0)].durable = *lsn,
                Record::Reserved(upto) => self.clock.reserved(*upto),
                Record::Steered | Record::Shared(..) => {}
            }
        }
        self.synced = upto;
    }

    /// Like [`Self::load`], but with the durability that is recorded under other ids, as a replay finds it.
    pub(crate) fn logged(&self, store: StoreId, id: TxnId) -> Command {
        let mut command = self.load(store, id);
        for record in &self.log {
            if let Record::Delta(at, _, _, diff) = record
                && *at == store
                && diff.also_durable.as_ref().is_some_and(|ids| ids.contains(&id))
            {
                command.fold(diff);
            }
        }
        command
    }

    /// Rebuilds a command from all its deltas, including unsynced ones.
    pub(crate) fn load(&self, store: StoreId, id: TxnId) -> Command {
        let mut command = Command::default();
        for record in &self.log {
            match record {
                Record::Delta(at, _, of, diff) if *at == store && *of == id => command.fold(&self.resolved(id, diff)),
                _ => {}
            }
        }
        command
    }

    /// A delta of the journal, completed from its shared records.
    pub(crate) fn resolved<'d>(&self, id: TxnId, diff: &'d CommandDiff) -> Cow<'d, CommandDiff> {
        let mut diff = Cow::Borrowed(diff);
        if !diff.lacking().is_empty() {
            let shared = self.log.iter().filter_map(|record| match record {
                Record::Shared(of, shared) if *of == id => Some(CommandDiff::clone(shared)),
                _ => None,
            });
            diff.to_mut().resolve(&Vec::from_iter(shared));
        }
        diff
    }

    /// Checkpoints the rows if the whole journal is synced. Returns whether it did.
    pub(crate) fn write_rows(&mut self) -> bool {
        let is_synced = self.synced == self.log.len();
        if is_synced {
            self.stores.iter_mut().for_each(|store| store.rows.checkpoint(store.machine.horizon()));
        }
        is_synced
    }

    /// Returns, per store, the commands that must be rewritten before the first `end` records are deleted.
    pub(crate) fn survivors(&self, end: usize, mutant: Option<Mutant>) -> BTreeMap<StoreId, Vec<TxnId>> {
        let mut began: BTreeMap<StoreId, BTreeSet<TxnId>> = BTreeMap::new();
        for record in &self.log[..end] {
            if let Record::Delta(store, _, id, _) = record {
                began.entry(*store).or_default().insert(*id);
            } else if let Record::Shared(id, _) = record {
                for store in 0..self.stores.len() {
                    began.entry(StoreId(store as u16)).or_default().insert(*id);
                }
            }
        }
        let survivors = |(store, ids): (StoreId, BTreeSet<TxnId>)| {
            let machine = &self.stores[usize::from(store.0)].machine;
            let is_open = |id: &TxnId| machine.command(*id).is_some_and(|it| it.status() < Status::PreCommitted);
            let mut ids = machine.survivors(ids.into_iter());
            ids.retain(|id| mutant != Some(Mutant::CompactionForgetsPromises) || !is_open(id));
            (store, ids)
        };
        began.into_iter().map(survivors).collect()
    }

    /// Deletes the first `end` records, except those of the clock, which a real node also preserves.
    pub(crate) fn delete_prefix(&mut self, end: usize) {
        let kept: Vec<Record> =
            self.log.drain(..end).filter(|it| !matches!(it, Record::Delta(..) | Record::Shared(..))).collect();
        self.synced -= end - kept.len();
        self.erased_after = self.erased_after.saturating_sub(end - kept.len());
        self.log.splice(..0, kept);
        self.is_compacting = false;
    }

    /// Crashes the node. Returns the number of unsynced records that survive.
    pub(crate) fn crash(&mut self, tail: Tail) -> usize {
        self.is_up = false;
        self.incarnation += 1;
        let unsynced = self.log.len() - self.synced;
        let kept = match tail {
            Tail::Kept => unsynced,
            Tail::Torn(written) => unsynced.min(written.trailing_ones() as usize),
        };
        self.log.truncate(self.synced + kept);
        self.is_syncing = false;
        self.has_stalled_sync = false;
        self.held.clear();
        for worker in &mut self.workers {
            worker.inbox.clear();
        }
        for store in &mut self.stores {
            store.inbox.clear();
        }
        kept
    }

    /// Returns the node's state after a restart from its checkpoint and journal.
    pub(crate) fn restarted(&self, options: &Options, time: u64) -> Self {
        let (now, options) = (self.now(time), &Options { topology: Arc::clone(&self.topology), ..options.clone() });
        let reserved = self.log.iter().map(|record| match record {
            Record::Reserved(upto) => *upto,
            Record::Steered | Record::Shared(..) => Hlc(0),
            Record::Delta(_, _, _, diff) => own_reading(self.id, diff),
        });
        let resume_at = reserved.max().unwrap_or_default();
        let from_wall = SimHooks::with_mutant(options.mutant).mutant(Mutant::ClockFromWall);
        let resume_at = if from_wall { Hlc(0) } else { resume_at };
        let workers = Worker::start_all(options, self.id, self.incarnation, resume_at);
        let node = Self {
            incarnation: self.incarnation,
            erased_after: self.erased_after.min(self.log.len()),
            clock: Arc::clone(&workers[0].clock),
            workers,
            stores: replay(self, options, now.mono),
            ..Self::new(self.id, options, self.clock_error)
        };
        node.with_keeper(options, time, self.is_steered()).reserve_at_start(self.log.clone())
    }
}

/// Wall-clock time at the start of a run. It is non-zero so that clock offsets can be negative.
pub(crate) const WALL_START: u64 = 1_000_000_000;

/// A run with leaps of the clocks starts ten days later.
const LEAP_MARGIN: u64 = 864_000_000_000;

/// The interval between a timekeeper's probes. Simulated clients and faults are briefer than real ones, and so is this.
const PROBE_INTERVAL: Micros = Micros::from_millis(150);

/// Returns the highest clock value in `diff` that `node` issued.
fn own_reading(node: NodeId, diff: &CommandDiff) -> Hlc {
    let times = [diff.execute_at, diff.promised.map(|ballot| ballot.as_timestamp())];
    times.into_iter().flatten().filter(|time| time.node() == node).map(|time| time.hlc()).max().unwrap_or_default()
}

fn empty_store(options: &Options, id: NodeId, store: StoreId) -> SimStore {
    let machine = CommandStore::new(
        options.store_config(id, store),
        options.language.semantics(),
        SimHooks::with_mutant(options.mutant),
    );
    stored(machine, SimRows::open(options, store, initial_files(options, id, store)))
}

/// Returns the rows that a store holds at the start of the run.
fn initial_files(options: &Options, id: NodeId, store: StoreId) -> MemoryFiles {
    let owns = |key: &Key| options.slices().store_of(key.routing) == store && options.topology.replicates(id, key);
    match &options.language {
        Language::ListAppend => MemoryFiles::default(),
        Language::Reshape(founding) => {
            let key = cql_txn::schema_key(founding.schema.largest_group);
            let entry = (protocol::Bytes::copy_of(protocol::SOLE_ENTRY), founding.schema.encode().into());
            files_of(&*options.language.format(), owns(&key).then_some((key, entry)))
        }
        Language::Cql(cql) => {
            let owned = cql.initial_rows().iter().filter(|(key, _)| owns(key));
            let entries =
                owned.flat_map(|(key, partition)| partition.0.clone().into_iter().map(|entry| (key.clone(), entry)));
            files_of(&*options.language.format(), entries)
        }
    }
}

fn stored(machine: CommandStore<SimHooks>, rows: SimRows) -> SimStore {
    SimStore { machine, inbox: Vec::new(), rows, durable: BatchNumber::default(), wake_at: None, is_turn_queued: false }
}

/// Rebuilds a node's stores by replaying its journal over the checkpoint.
pub(crate) fn replay(node: &SimNode, options: &Options, now: Micros) -> Vec<SimStore> {
    let hooks = SimHooks::with_mutant(options.mutant);
    let fold = |store: StoreId| {
        let config =
            command_store::StoreConfig { topology: Arc::clone(&node.topology), ..options.store_config(node.id, store) };
        let mut replay = Replay::new(config, options.language.semantics(), hooks);
        let mut rows = SimRows::open(options, store, node.stores[usize::from(store.0)].rows.files.clone());
        for record in &node.log {
            if let Record::Delta(at, _, of, diff) = record
                && *at == store
            {
                replay.foresee(*of, diff);
            }
        }
        for (position, record) in node.log.iter().enumerate() {
            // A node skips all writes up to its checkpoint. Repeating them must be harmless, unless rows were erased.
            let mut apply = |at, writes: &[_]| {
                if position >= node.erased_after {
                    rows.replay(at, writes);
                }
                Ok(())
            };
            match record {
                Record::Delta(at, _, of, diff) if *at == store => {
                    replay.fold(*of, &node.resolved(*of, diff), &mut apply).expect("a known format")
                }
                _ => {}
            }
        }
        stored(replay.finish(now), rows)
    };
    (0..options.store_count).map(|store| fold(StoreId(store))).collect()
}
