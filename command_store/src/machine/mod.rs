//! The command store state machine. A store owns a set of keys and processes each request for them atomically.
//!
//! Each module handles one family of requests. A handler checks the command's state and calls [`CommandStore::update`],
//! the only function that changes a command. See `docs/internals/protocol.md`.

mod accept;
mod apply;
mod catch_up;
mod check_status;
mod commit;
mod cut;
mod early_read;
mod electorate;
mod ephemeral;
mod execute;
mod feed;
mod floor;
mod held;
mod hot_keys;
mod invalidate;
mod list;
mod load;
mod memory;
mod orphans;
mod ownership;
mod pause;
mod pins;
mod pre_accept;
mod progress;
mod range;
mod recover;
mod reorder;
mod replay;
mod rewrite;
mod snapshot;
mod split;
mod stamps;
mod stuck;
mod sync_point;
mod update;
mod views;
mod wait;
mod withdraw;

use crate::backlog::BacklogLimits;
use crate::cfk::{CommandsForKey, EntryStatus};
use crate::ledger::Ledger;
use crate::progress_log::{ProgressConfig, ProgressLog};
use crate::stores::Slices;
use crate::watermarks::Watermarks;
pub use cut::Cut;
pub use held::HeldRange;
pub use hot_keys::HotKey;
use ownership::Drain;
pub use pause::PauseStep;
pub use pins::PinnedSnapshot;
use protocol::DroppedTables;
pub use replay::Replay;
pub use snapshot::{Blocked, StoreSnapshot, Unfinished};

use catch_up::Lag;
use ephemeral::EphemeralReads;
use load::Loading;
use protocol::message::{InformDurable, Reply, ReplyVerb, Request, SnapshotLoss, Unavailable, Verb};
use protocol::{
    Ballot, BatchNumber, Command, Effect, Effects, Hlc, Hooks, Inbox, Key, ListableMap, Machine, Micros, Mutant,
    NodeClock, NodeId, Now, Participants, Propagate, Requester, RowAnswer, Scope, Semantics, Size, StoreId, Suspicions,
    Ticket, Topology, TxnId, TxnKind, paranoid,
};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use wait::Waiter;

/// The settings of a command store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// This node's id.
    pub node: NodeId,
    /// The store's index within the node.
    pub store: StoreId,
    /// How the node's stores split the ring.
    pub slices: Slices,
    /// The shards and their replicas.
    pub topology: Arc<Topology>,
    /// A PreAccept older than this is rejected, which bounds how late a delayed transaction can start.
    pub pre_accept_timeout: Micros,
    /// A PreAccept from further in the future than this is refused.
    pub max_clock_skew: Micros,
    /// A PreAccept waits until its id is this old, so that ids are voted on in order. Zero turns that off.
    pub reorder_window: Micros,
    /// Omits durably committed transactions from deps when a later write covers them.
    pub elide: bool,
    /// The limits above which a vote is a soft reject.
    pub backlog: BacklogLimits,
    /// Evicts finished commands from memory. They are reloaded from the journal on demand.
    pub evict: bool,
    /// Timers of the progress log.
    pub progress: ProgressConfig,
    /// Length of the periods over which replicas compare applied transactions. Must be equal on all nodes.
    pub period: Micros,
}

/// An input to a command store.
#[derive(Clone, Debug)]
pub enum StoreInput {
    /// A request from a coordinator, which may be the local one.
    Request {
        /// The requesting node.
        from: NodeId,
        /// Identifies the request to the fan-in.
        ticket: Ticket,
        /// The request.
        request: Request,
    },
    /// Reports outcomes that a quorum of every shard has stored.
    InformDurable(InformDurable),
    /// The result of [`Effect::QueryRows`].
    Rows(RowAnswer),
    /// Appends a transaction's full state again, because compaction is about to delete its first records.
    Rewrite {
        /// The transaction.
        txn_id: TxnId,
    },
    /// Appends the watermarks again, before compaction deletes their records.
    RewriteBounds,
    /// The result of [`Effect::Load`].
    Loaded {
        /// The transaction.
        txn_id: TxnId,
        /// The command rebuilt from its journal deltas.
        command: Box<Command>,
    },
    /// A decision that the local coordinator learned from other replicas, or a catch-up notice.
    Propagate(Box<Propagate>),
    /// The link to a peer closed or reopened, so the peer may have crashed. This is only a hint and may be omitted.
    PeerChanged(NodeId),
    /// The failure detector's new advice.
    Suspicions(Arc<Suspicions>),
    /// A newer topology. The node must have persisted it, and deliver no message of its epoch before it.
    Topology(Arc<Topology>),
    /// The tables that a newer schema has dropped. The node must have persisted that schema.
    Dropped(DroppedTables),
    /// Ends the snapshots of clients, because the node is short of memory or disk space.
    EvictSnapshots,
    /// Ends the snapshot with this number, because the node will soon need its disk space.
    EvictSnapshot(u64),
    /// Newer roles. The snapshots of those that were dropped end.
    Roles {
        /// The version of the catalog. A role with a higher id was created later.
        version: u64,
        /// The id of each role, by name.
        ids: Arc<BTreeMap<String, u64>>,
    },
}

/// A command in memory, with its execution state.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Tracked {
    command: Command,
    /// The local keys at which the command is blocked. Valid once `is_scheduled` is set.
    waiting_on: BTreeSet<Key>,
    /// Whether the deps are stable and `waiting_on` has been computed.
    is_scheduled: bool,
    /// The coordinators waiting for read data.
    readers: SmallVec<ReadRequest, 1>,
    /// Whether a row read is in flight.
    rows_asked: bool,
    /// The coordinators that read a split bundle key by key.
    split_reads: Option<Box<split::SplitReads>>,
    /// Whether the command is in `late_outcomes`.
    is_late_outcome: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct ReadRequest {
    from: NodeId,
    ticket: Ticket,
    ballot: Ballot,
}

/// The clocks and effect list of one turn.
pub(crate) struct Turn<'a> {
    now: Now,
    hlc: &'a NodeClock,
    out: &'a mut Effects,
}

/// The fields of a request that are needed to address its reply.
#[derive(Clone, Copy)]
pub(crate) struct ReplyTo {
    from: NodeId,
    ticket: Ticket,
    txn_id: TxnId,
    ballot: Ballot,
}

/// The replica state for one token slice of a node.
pub struct CommandStore<H> {
    config: StoreConfig,
    semantics: Arc<dyn Semantics>,
    hooks: H,
    commands: FxHashMap<TxnId, Tracked>,
    /// The empty command that stands in for an unknown transaction.
    unknown: Command,
    keys: ListableMap<CommandsForKey>,
    /// The keys at which each transaction was first seen as a dependency. They may lie outside its known scope.
    transitive_keys: BTreeMap<TxnId, SmallVec<Key, 2>>,
    /// Unblocked transactions that are waiting to be read or applied.
    runnable: VecDeque<TxnId>,
    /// The bundles that have an outcome and are blocked, each once, with the time at which they are split.
    late_outcomes: VecDeque<(Micros, TxnId)>,
    /// RecoverAwait requests, by the transaction they wait for.
    waiters: BTreeMap<TxnId, Vec<Waiter>>,
    ephemeral_reads: EphemeralReads,
    early_reads: early_read::EarlyReads,
    progress: ProgressLog,
    loading: Loading,
    reorder: reorder::ReorderBuffer,
    stamps: stamps::Stamps,
    pauses: pause::Pauses,
    pins: pins::Pins,
    capture: feed::Capture,
    view_fence: views::ViewFence,
    lag: Lag,
    memory: memory::Memory,
    watermarks: Watermarks,
    /// The highest execution time applied at this store.
    latest_write: Hlc,
    ledger: Ledger,
    drain: Drain,
    /// Keys queued for garbage collection.
    gc_queue: VecDeque<Key>,
    /// Transactions that have entries below the GC watermark, and their keys. While a shard is blocked, all entries count.
    lingering: FxHashMap<TxnId, BTreeSet<Key>>,
    appended: BatchNumber,
}

/// Maximum commands read or applied after each input. The rest stay queued.
const RUN_MAX: Size = Size::new("commands of a turn", 64, 1);

/// Maximum keys garbage-collected in one turn.
const GC_KEYS_MAX: Size = Size::new("collected keys", 256, 1);

impl<H: Hooks> CommandStore<H> {
    /// Creates an empty store.
    pub fn new(config: StoreConfig, semantics: Arc<dyn Semantics>, hooks: H) -> Self {
        let mut watermarks = Watermarks::default();
        watermarks.adopt(&config.topology);
        Self {
            progress: ProgressLog::new(config.progress),
            watermarks,
            capture: feed::Capture::default(),
            view_fence: views::ViewFence::default(),
            drain: Drain::default(),
            latest_write: Hlc(0),
            ledger: Ledger::new(config.period),
            gc_queue: VecDeque::new(),
            lingering: FxHashMap::default(),
            config,
            semantics,
            hooks,
            commands: FxHashMap::default(),
            unknown: Command::default(),
            keys: ListableMap::default(),
            transitive_keys: BTreeMap::new(),
            runnable: VecDeque::new(),
            late_outcomes: VecDeque::new(),
            waiters: BTreeMap::new(),
            ephemeral_reads: EphemeralReads::default(),
            early_reads: early_read::EarlyReads::default(),
            loading: Loading::default(),
            reorder: reorder::ReorderBuffer::default(),
            stamps: stamps::Stamps::default(),
            pauses: pause::Pauses::default(),
            pins: pins::Pins::default(),
            lag: Lag::default(),
            memory: memory::Memory::default(),
            appended: BatchNumber::default(),
        }
    }

    /// The sequence number of the last batch that this store appended.
    pub fn appended(&self) -> BatchNumber {
        self.appended
    }

    /// The command of `id`, if it is in memory.
    pub fn command(&self, id: TxnId) -> Option<&Command> {
        self.commands.get(&id).map(|tracked| &tracked.command)
    }

    /// The index of the transactions at `key`.
    pub fn commands_for_key(&self, key: &Key) -> Option<&CommandsForKey> {
        self.keys.get(key)
    }

    /// Number of commands in memory.
    pub fn command_count(&self) -> usize {
        self.commands.len()
    }

    /// Total number of CommandsForKey entries.
    pub fn entry_count(&self) -> usize {
        self.keys.values().map(|cfk| cfk.entries().len()).sum()
    }

    /// Whether `id` is below the GC watermark at one of `keys` and has no command or entry left.
    pub fn has_truncated(&self, id: TxnId, keys: &[Key]) -> bool {
        self.is_truncated(id, &Scope::Part(Participants::of_keys(keys.to_vec())))
    }

    /// Number of transactions in the progress log.
    pub fn watched_count(&self) -> usize {
        self.progress.len()
    }

    /// The ids of the commands in memory, in ascending order.
    pub fn txn_ids(&self) -> Vec<TxnId> {
        let mut ids: Vec<TxnId> = self.commands.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// The ids of all applied entries in ascending order, including evicted commands. Used by checkers.
    pub fn applied_ids(&self) -> Vec<TxnId> {
        let entries = self.keys.values().flat_map(|cfk| cfk.entries());
        let mut ids: Vec<TxnId> = entries
            .filter(|entry| entry.status == EntryStatus::Applied && !entry.is_applied_early)
            .map(|entry| entry.id)
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// The lists of keys whose entries `input` is going to read or change.
    fn keys_in<'a>(&'a self, input: &'a StoreInput) -> impl Iterator<Item = &'a [Key]> {
        let (named, ids) = match input {
            StoreInput::Request { request, .. } => (Some(&request.scope), &[][..]),
            StoreInput::InformDurable(inform) => (None, &inform.ids[..]),
            _ => (None, &[][..]),
        };
        let scopes = named.into_iter().chain(ids.iter().filter_map(|id| self.command(*id)?.scope()));
        scopes.map(|scope| self.config.keys_near(scope))
    }

    fn take(&mut self, turn: &mut Turn<'_>, input: StoreInput) {
        match input {
            StoreInput::Request { from, ticket, request } => self.on_request(turn, from, ticket, request),
            StoreInput::InformDurable(inform) => self.learn_durable(turn, &inform.ids, inform.durability),
            StoreInput::Rows(RowAnswer::Data { id, data }) if id.txn_id.kind() == TxnKind::EphemeralRead => {
                self.on_ephemeral_data(turn, id, data);
            }
            StoreInput::Rows(RowAnswer::Data { id, data }) if id.serial == split::READ_SERIAL => {
                self.on_split_data(turn, id.txn_id, data);
            }
            StoreInput::Rows(RowAnswer::Data { id, data }) if id.serial == early_read::READ_SERIAL => {
                self.on_early_data(turn, id.txn_id, data);
            }
            StoreInput::Rows(RowAnswer::Data { id, data }) => self.on_data(turn, id.txn_id, data),
            StoreInput::Rows(RowAnswer::Reply { requester: Requester { node, ticket, txn_id }, verb }) => {
                let reply_to = ReplyTo { from: node, ticket, txn_id, ballot: Ballot::ZERO };
                match verb {
                    ReplyVerb::ListedWithDeps(reply) => self.name_listed_writes(turn, reply_to, reply.listed),
                    verb => self.answer(turn, reply_to, verb, false),
                }
            }
            StoreInput::Rows(RowAnswer::Done) => {}
            StoreInput::EvictSnapshots => {
                self.pins.end(turn, |_, _| Some(SnapshotLoss::Evicted));
            }
            StoreInput::EvictSnapshot(number) => {
                self.pins.end(turn, |id, _| (id.number == number).then_some(SnapshotLoss::Evicted));
            }
            StoreInput::Roles { version, ids } => self.pins.on_roles(turn, version, ids),
            StoreInput::Rewrite { txn_id } => self.on_rewrite(turn, txn_id),
            StoreInput::RewriteBounds => self.on_rewrite_bounds(turn),
            StoreInput::Loaded { txn_id, command } => self.on_loaded(turn, txn_id, *command),
            StoreInput::Propagate(propagate) => self.on_propagate(turn, *propagate),
            StoreInput::PeerChanged(peer) => self.on_peer_changed(turn.now.mono, peer),
            StoreInput::Suspicions(suspicions) => self.on_suspicions(turn.now.mono, &suspicions),
            StoreInput::Topology(topology) => {
                self.note_moves(turn.now.mono, &topology);
                self.on_topology(topology);
            }
            StoreInput::Dropped(dropped) => {
                self.learn_captured(turn.now.mono, &dropped);
                self.learn_views(turn.now.mono, &dropped);
                self.on_dropped(dropped);
            }
        }
    }

    fn on_request(&mut self, turn: &mut Turn<'_>, from: NodeId, ticket: Ticket, request: Request) {
        self.end_hold(turn, request.txn_id);
        let is_about_one =
            !matches!(request.verb, Verb::RecoverAwait(_) | Verb::Withdraw(_)) && !request.verb.is_about_shards();
        if let Some(why) = self.refusal(&request) {
            let reply_to = ReplyTo { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
            return self.refuse(turn, reply_to, why);
        }
        let is_absent = is_about_one && !self.commands.contains_key(&request.txn_id);
        if is_absent && self.is_truncated(request.txn_id, &request.scope) {
            let reply_to = ReplyTo { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
            return self.answer_truncated(turn, reply_to, &request);
        }
        if is_absent && self.must_load(request.txn_id, &request.scope) {
            return self.load_first(turn, StoreInput::Request { from, ticket, request });
        }
        if !self.admit(&request, turn.now.mono) {
            let reply_to = ReplyTo { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
            return self.refuse(turn, reply_to, "the replica is catching up");
        }
        self.serve(turn, from, ticket, request);
    }

    /// Dispatches a request whose command is in memory or unknown.
    fn serve(&mut self, turn: &mut Turn<'_>, from: NodeId, ticket: Ticket, request: Request) {
        if self.pauses.must_hold(&request) {
            return self.pauses.hold(from, ticket, request);
        }
        let reply_to = ReplyTo { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
        if self.asks_below_floor(&request) {
            return self.answer_truncated(turn, reply_to, &request);
        }
        let scope = request.scope;
        match request.verb {
            Verb::PreAccept(pre_accept) => self.on_pre_accept(turn, reply_to, scope, pre_accept),
            Verb::Accept(accept) => self.on_accept(turn, reply_to, scope, accept),
            Verb::NotAccept(not_accept) => self.on_not_accept(turn, reply_to, scope, not_accept),
            Verb::Commit(commit) => self.on_commit(turn, reply_to, scope, commit),
            Verb::Stable(stable) => self.on_stable(turn, reply_to, scope, stable),
            Verb::Split(split) => self.on_split(turn, reply_to, &scope, split),
            Verb::Apply(apply) => self.on_apply(turn, reply_to, scope, apply),
            Verb::CommitInvalidate(_) => self.on_commit_invalidate(turn, reply_to.txn_id, &scope),
            Verb::BeginRecovery(begin) => self.on_begin_recovery(turn, reply_to, scope, begin),
            Verb::BeginInvalidation(begin) => self.on_begin_invalidation(turn, reply_to, scope, begin),
            Verb::RecoverAwait(wait) => self.on_recover_await(turn, reply_to, &scope, wait),
            Verb::CheckStatus(_) => self.on_check_status(turn, reply_to, &scope),
            Verb::Withdraw(withdraw) => self.on_withdraw(turn, reply_to, scope, withdraw),
            Verb::GetEphemeralReadDeps(get) => self.on_get_ephemeral_read_deps(turn, reply_to, &scope, get),
            Verb::ReadEphemeral(read) => self.on_read_ephemeral(turn, reply_to, &scope, read),
            Verb::ListKeys(list) => self.on_list_keys(turn, reply_to, list, false),
            Verb::ListWithDeps(list) => self.on_list_keys(turn, reply_to, *list.0, true),
            Verb::GetRangeDeps(get) => self.on_get_range_deps(turn, reply_to, get),
            Verb::ReadRange(read) => self.on_read_range(turn, reply_to, read),
            Verb::FetchEntries(fetch) => self.on_fetch_entries(turn, reply_to, fetch),
            Verb::HashEntries(request) => Self::on_hash_entries(turn, reply_to, request),
            Verb::CompareEntries(request) => self.on_compare_entries(turn, reply_to, request),
            Verb::InspectEntries(request) => self.on_inspect_entries(turn, reply_to, request),
            Verb::ReadResolved(read) => self.on_read_resolved(turn, reply_to, read),
            Verb::UseSnapshot(request) => self.on_use_snapshot(turn, reply_to, request),
            Verb::Close(close) => self.on_close(turn, reply_to, &close),
            Verb::Settle(settle) => self.on_settle(turn, reply_to, &settle),
            Verb::Forget(forget) => self.on_forget(turn, reply_to.txn_id, &forget),
            Verb::Recount(recount) => self.on_recount(turn, reply_to, &recount, scope.keys().first()),
            Verb::Missed(missed) => self.on_missed(turn, &missed),
        }
    }

    /// Queues a reply. `is_repeated` marks a reply that appended no record, and matters only to an injected bug.
    fn answer(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, verb: ReplyVerb, is_repeated: bool) {
        let reply = Reply { txn_id: reply_to.txn_id, ballot: reply_to.ballot, verb };
        let is_early =
            self.hooks.mutant(Mutant::ReplyBeforeSync) || (is_repeated && self.hooks.mutant(Mutant::ReackBeforeSync));
        if is_early {
            let after = BatchNumber::default();
            turn.out.push(Effect::Reply { to: reply_to.from, ticket: reply_to.ticket, reply, after });
        } else {
            turn.out.reply(reply_to.from, reply_to.ticket, reply);
        }
    }

    fn refuse(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, why: &str) {
        self.answer(turn, reply_to, ReplyVerb::Unavailable(Unavailable { why: why.to_owned() }), false);
    }

    /// Stops the node because a message contradicts a local decision. Continuing could spread the inconsistency.
    fn violation(&self, turn: &mut Turn<'_>, id: TxnId, what: &str) {
        let why = format!(
            "consensus violation at {} {}, transaction {id}: {what}; keep the data directories and report this bug",
            self.config.node, self.config.store
        );
        turn.out.push(Effect::Fatal { why });
    }
}

impl<H: Hooks> CommandStore<H> {
    /// Like [`Machine::turn`], but empties `inbox`, so that the caller can reuse its memory.
    pub fn drain_inbox(&mut self, now: Now, hlc: &NodeClock, inbox: &mut Inbox<StoreInput>, out: &mut Effects) {
        let mut turn = Turn { now, hlc, out };
        self.enforce_captured(now.mono);
        if self.view_fence.next_due().is_some() {
            self.enforce_views(now.mono);
        }
        if !self.pins.is_empty() {
            self.pins.expire(&mut turn);
        }
        self.pin_due_moment(&mut turn);
        self.count_memory(now.mono);
        protocol::prefetch(&self.keys, inbox.iter().flat_map(|input| self.keys_in(input)).flatten());
        for input in inbox.drain(..) {
            match input {
                StoreInput::Request { from, ticket, request } => self.on_arrival(&mut turn, from, ticket, request),
                input => self.take(&mut turn, input),
            }
            self.run(&mut turn, RUN_MAX.get());
            self.serve_released(&mut turn);
            self.evict_finished();
        }
        self.serve_due(&mut turn);
        self.serve_paused(&mut turn);
        self.split_late_outcomes(&mut turn);
        self.run(&mut turn, RUN_MAX.get());
        self.serve_released(&mut turn);
        self.evict_finished();
        self.collect_queued_keys(GC_KEYS_MAX.get());
        self.start_progress_checks(&mut turn);
        paranoid!(turn.out.appended() >= self.appended, "the effects of a turn continue the store's batch numbers");
        self.appended = turn.out.appended();
    }
}

impl<H: Hooks> Machine for CommandStore<H> {
    type Input = StoreInput;

    fn turn(&mut self, now: Now, hlc: &NodeClock, mut inbox: Inbox<StoreInput>, out: &mut Effects) {
        self.drain_inbox(now, hlc, &mut inbox, out);
    }

    fn next_wakeup(&self) -> Option<Micros> {
        let is_idle = self.runnable.is_empty() && self.gc_queue.is_empty() && !self.stamps.has_released;
        if is_idle {
            let late_outcome = self.late_outcomes.front().map(|(due, _)| *due);
            let timers = [self.progress.next_due(), self.reorder.next_due(), self.pauses.next_due(), late_outcome];
            timers.into_iter().flatten().chain(self.view_fence.next_due()).chain(self.pins.next_due()).min()
        } else {
            Some(Micros(0))
        }
    }
}
