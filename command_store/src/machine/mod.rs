//! The replica as a pure machine: one command store, the owner of its keys and the unit of atomicity.
//!
//! One file per family of requests; each handler reads the record, asks the transition table of [SPEC 2.4] and ends in
//! [`CommandStore::update`], the only place where a record changes.

mod accept;
mod apply;
mod catch_up;
mod check_status;
mod commit;
mod ephemeral;
mod execute;
mod invalidate;
mod list;
mod load;
mod look;
mod orphans;
mod pre_accept;
mod progress;
mod recover;
mod replay;
mod rewrite;
mod sync_point;
mod update;
mod wait;

use crate::backlog::BacklogLimits;
use crate::bounds::Bounds;
use crate::cfk::{CommandsForKey, EntryStatus};
use crate::ledger::Ledger;
use crate::progress_log::{ProgressConfig, ProgressLog};
use crate::stores::Slices;
pub use look::{Blocked, StoreLook, Unfinished};
pub use replay::Replay;

use catch_up::Lag;
use ephemeral::EphemeralReads;
use load::Loading;
use protocol::message::{
    InformDurable, KeysListed, ListKeys, Reply, ReplyVerb, Request, RowsFetched, Unavailable, Verb,
};
use protocol::{
    Ballot, Bytes, Command, Effect, Effects, Hlc, Hooks, Inbox, Key, Lsn, Machine, Micros, Mutant, NodeClock, NodeId,
    Now, Participants, Propagate, Range, Scope, Semantics, StoreId, Ticket, Topology, TxnId, TxnKind,
};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use wait::Waiter;

/// How a store behaves.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The node it belongs to.
    pub node: NodeId,
    /// Which of the node's stores it is.
    pub store: StoreId,
    /// How the node's stores split the ring.
    pub slices: Slices,
    /// Who replicates what.
    pub topology: Arc<Topology>,
    /// A PreAccept older than this is refused: bounds how long a lost one can linger.
    pub pre_accept_timeout: Micros,
    /// A PreAccept from further in the future than this is refused.
    pub max_clock_skew: Micros,
    /// Leave durably committed transactions out of dependencies where a later write covers them.
    pub elide: bool,
    /// When a vote asks to be spared.
    pub backlog: BacklogLimits,
    /// Forget finished commands; they are loaded from the log when somebody asks.
    pub evict: bool,
    /// Timers of the progress log.
    pub progress: ProgressConfig,
    /// Length of the periods in which replicas compare what is over before they forget it; the same at every node.
    pub period: Micros,
}

/// What a store takes in.
#[derive(Clone, Debug)]
pub enum StoreInput {
    /// A request of a node, the own one included.
    Request {
        /// Who asks.
        from: NodeId,
        /// Comes back with the answer.
        ticket: Ticket,
        /// What is asked.
        request: Request,
    },
    /// Outcomes that are stored at enough replicas.
    InformDurable(InformDurable),
    /// The answer to [`Effect::ReadRows`].
    Rows {
        /// The transaction it was asked for.
        txn_id: TxnId,
        /// What each partition holds.
        rows: Vec<(Key, Option<Bytes>)>,
    },
    /// The answer to [`Effect::ListRows`].
    RowsListed {
        /// Who asked for the keys.
        to: NodeId,
        /// Comes back with the answer.
        ticket: Ticket,
        /// The question.
        txn_id: TxnId,
        /// What was asked.
        list: ListKeys,
        /// The partitions that hold rows.
        rows: KeysListed,
    },
    /// The answer to [`Effect::FetchRows`].
    RowsFetched {
        /// Who asked for the rows.
        to: NodeId,
        /// Comes back with the answer.
        ticket: Ticket,
        /// The question.
        txn_id: TxnId,
        /// Which shards.
        ranges: Vec<Range>,
        /// The page.
        rows: RowsFetched,
    },
    /// The part of the log that this transaction began in is about to be given up: its whole record is appended again.
    Rewrite {
        /// The transaction.
        txn_id: TxnId,
    },
    /// The same for the bounds of settled and closed time.
    RewriteBounds,
    /// The answer to [`Effect::Load`].
    Loaded {
        /// The transaction.
        txn_id: TxnId,
        /// The fold of its deltas.
        command: Box<Command>,
    },
    /// Decided facts that the node's coordinator has found elsewhere.
    Propagate(Box<Propagate>),
    /// The link to a peer broke or is new: its process may have ended. Only a hint, and may be missing.
    PeerChanged(NodeId),
}

/// A command in memory, and what waits for it here.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Tracked {
    command: Command,
    /// Own keys at which earlier conflicts are not done; meaningful from Stable on.
    waiting_on: SmallVec<[Key; 2]>,
    /// Its dependencies are final and `waiting_on` has been computed.
    is_scheduled: bool,
    /// Who wants the data of its keys.
    readers: Vec<Reader>,
    /// The rows have been asked for.
    rows_asked: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Reader {
    from: NodeId,
    ticket: Ticket,
    ballot: Ballot,
}

/// A turn's clocks and effects.
pub(crate) struct Turn<'a> {
    now: Now,
    hlc: &'a NodeClock,
    out: &'a mut Effects,
}

/// A request being answered.
#[derive(Clone, Copy)]
pub(crate) struct Asked {
    from: NodeId,
    ticket: Ticket,
    txn_id: TxnId,
    ballot: Ballot,
}

/// One command store.
pub struct CommandStore<H> {
    config: StoreConfig,
    semantics: Arc<dyn Semantics>,
    hooks: H,
    commands: FxHashMap<TxnId, Tracked>,
    /// What is known of a transaction that was never heard of.
    unheard: Command,
    keys: FxHashMap<Key, CommandsForKey>,
    /// Keys at which a transaction is known only from somebody's dependencies, whatever is known of where it takes part.
    named: BTreeMap<TxnId, SmallVec<[Key; 2]>>,
    /// Nothing left to wait for: to be read or applied.
    runnable: VecDeque<TxnId>,
    /// RecoverAwait requests, by the transaction they wait for.
    waiters: BTreeMap<TxnId, Vec<Waiter>>,
    ephemeral_reads: EphemeralReads,
    progress: ProgressLog,
    loading: Loading,
    lag: Lag,
    bounds: Bounds,
    /// The latest time at which anything applied here executed.
    latest_write: Hlc,
    ledger: Ledger,
    /// Keys with something on record that is settled.
    forgettable: VecDeque<Key>,
    /// Transactions with an id below a settled bound that are still on record, and the keys where they are.
    lingering: FxHashMap<TxnId, SmallVec<[Key; 1]>>,
    appended: Lsn,
}

/// Commands run or applied in one turn; the rest goes on in the next.
const RUN_MAX: usize = 64;

/// Keys cleared of settled conflicts in one turn.
const FORGET_MAX: usize = 256;

impl<H: Hooks> CommandStore<H> {
    /// An empty store.
    pub fn new(config: StoreConfig, semantics: Arc<dyn Semantics>, hooks: H) -> Self {
        Self {
            progress: ProgressLog::new(config.progress),
            bounds: Bounds::new(Arc::clone(&config.topology)),
            latest_write: Hlc(0),
            ledger: Ledger::new(config.period),
            forgettable: VecDeque::new(),
            lingering: FxHashMap::default(),
            config,
            semantics,
            hooks,
            commands: FxHashMap::default(),
            unheard: Command::default(),
            keys: FxHashMap::default(),
            named: BTreeMap::new(),
            runnable: VecDeque::new(),
            waiters: BTreeMap::new(),
            ephemeral_reads: EphemeralReads::default(),
            loading: Loading::default(),
            lag: Lag::default(),
            appended: Lsn::default(),
        }
    }

    /// The last batch this store has appended.
    pub fn appended(&self) -> Lsn {
        self.appended
    }

    /// The record of `id`, if it is in memory.
    pub fn command(&self, id: TxnId) -> Option<&Command> {
        self.commands.get(&id).map(|tracked| &tracked.command)
    }

    /// The conflicts at `key`.
    pub fn commands_for_key(&self, key: &Key) -> Option<&CommandsForKey> {
        self.keys.get(key)
    }

    /// How many commands are in memory.
    pub fn command_count(&self) -> usize {
        self.commands.len()
    }

    /// How many transactions are on record at some key, counted once a key.
    pub fn entry_count(&self) -> usize {
        self.keys.values().map(|cfk| cfk.entries().len()).sum()
    }

    /// Everything below this is over at every replica of what this node has.
    pub fn lowest_settled(&self) -> Hlc {
        self.bounds.lowest_settled(self.config.node)
    }

    /// Whether `id` was settled at one of its `keys` and is on record nowhere here.
    pub fn has_forgotten(&self, id: TxnId, keys: &[Key]) -> bool {
        self.is_forgotten(id, &Scope::Part(Participants::of_keys(keys.to_vec())))
    }

    /// How many transactions the progress log watches.
    pub fn watched_count(&self) -> usize {
        self.progress.len()
    }

    /// The ids in memory, ascending; for checks.
    pub fn txn_ids(&self) -> Vec<TxnId> {
        let mut ids: Vec<TxnId> = self.commands.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Every transaction applied here, in memory or not, ascending; for checks.
    pub fn applied_ids(&self) -> Vec<TxnId> {
        let entries = self.keys.values().flat_map(|cfk| cfk.entries());
        let mut ids: Vec<TxnId> =
            entries.filter(|entry| entry.status == EntryStatus::Applied).map(|entry| entry.id).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Whether this store votes for `key`.
    pub(crate) fn owns(&self, key: &Key) -> bool {
        self.config.slices.store_of(key.routing) == self.config.store
            && self.config.topology.replicates(self.config.node, key)
    }

    pub(crate) fn own_keys(&self, keys: &[Key]) -> SmallVec<[Key; 2]> {
        keys.iter().filter(|key| self.owns(key)).cloned().collect()
    }

    fn take(&mut self, turn: &mut Turn<'_>, input: StoreInput) {
        match input {
            StoreInput::Request { from, ticket, request } => self.on_request(turn, from, ticket, request),
            StoreInput::InformDurable(inform) => self.on_inform_durable(turn, &inform),
            StoreInput::Rows { txn_id, rows } if txn_id.kind() == TxnKind::EphemeralRead => {
                self.on_ephemeral_rows(turn, txn_id, rows);
            }
            StoreInput::Rows { txn_id, rows } => self.on_rows(turn, txn_id, rows),
            StoreInput::RowsListed { to, ticket, txn_id, list, rows } => {
                let asked = Asked { from: to, ticket, txn_id, ballot: Ballot::ZERO };
                self.on_rows_listed(turn, asked, &list, rows);
            }
            StoreInput::RowsFetched { to, ticket, txn_id, ranges, rows } => {
                let asked = Asked { from: to, ticket, txn_id, ballot: Ballot::ZERO };
                self.on_rows_fetched(turn, asked, &ranges, rows);
            }
            StoreInput::Rewrite { txn_id } => self.on_rewrite(turn, txn_id),
            StoreInput::RewriteBounds => self.on_rewrite_bounds(turn),
            StoreInput::Loaded { txn_id, command } => self.on_loaded(turn, txn_id, *command),
            StoreInput::Propagate(propagate) => self.on_propagate(turn, *propagate),
            StoreInput::PeerChanged(peer) => self.on_peer_changed(turn.now.mono, peer),
        }
    }

    fn on_request(&mut self, turn: &mut Turn<'_>, from: NodeId, ticket: Ticket, request: Request) {
        let is_about_one = !matches!(request.verb, Verb::RecoverAwait(_)) && !request.verb.is_about_shards();
        if is_about_one && self.is_forgotten(request.txn_id, &request.scope) {
            let asked = Asked { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
            return self.answer_forgotten(turn, asked, &request);
        }
        if is_about_one && self.must_load(request.txn_id, &request.scope) {
            return self.load_first(turn, StoreInput::Request { from, ticket, request });
        }
        if !self.admit(&request, turn.now.mono) {
            let asked = Asked { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
            return self.refuse(turn, asked, "the replica is catching up");
        }
        self.serve(turn, from, ticket, request);
    }

    /// Answers by what is in memory.
    fn serve(&mut self, turn: &mut Turn<'_>, from: NodeId, ticket: Ticket, request: Request) {
        let asked = Asked { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
        let scope = request.scope;
        match request.verb {
            Verb::PreAccept(pre_accept) => self.on_pre_accept(turn, asked, scope, pre_accept),
            Verb::Accept(accept) => self.on_accept(turn, asked, scope, accept),
            Verb::NotAccept(not_accept) => self.on_not_accept(turn, asked, scope, not_accept),
            Verb::Commit(commit) => self.on_commit(turn, asked, scope, commit),
            Verb::Stable(stable) => self.on_stable(turn, asked, scope, stable),
            Verb::Apply(apply) => self.on_apply(turn, asked, scope, apply),
            Verb::CommitInvalidate(_) => self.on_commit_invalidate(turn, asked.txn_id, &scope),
            Verb::BeginRecovery(begin) => self.on_begin_recovery(turn, asked, scope, begin),
            Verb::BeginInvalidation(begin) => self.on_begin_invalidation(turn, asked, scope, begin),
            Verb::RecoverAwait(wait) => self.on_recover_await(turn, asked, &scope, wait),
            Verb::CheckStatus(_) => self.on_check_status(turn, asked, &scope),
            Verb::GetEphemeralReadDeps(get) => self.on_get_ephemeral_read_deps(turn, asked, &scope, get),
            Verb::ReadEphemeral(read) => self.on_read_ephemeral(turn, asked, &scope, read),
            Verb::ListKeys(list) => {
                turn.out.push(Effect::ListRows { to: asked.from, ticket, txn_id: asked.txn_id, list });
            }
            Verb::FetchRows(fetch) => {
                turn.out.push(Effect::FetchRows { to: asked.from, ticket, txn_id: asked.txn_id, fetch });
            }
            Verb::Close(close) => self.on_close(turn, asked, &close),
            Verb::Settle(settle) => self.on_settle(turn, asked, &settle),
            Verb::Forget(forget) => self.on_forget(turn, asked.txn_id, &forget),
            Verb::Recount(recount) => self.on_recount(turn, asked, &recount, scope.keys().first()),
            Verb::Missed(missed) => self.on_missed(turn, &missed),
        }
    }

    /// Answers; `is_repeated` tells an answer that made no record of its own.
    fn answer(&self, turn: &mut Turn<'_>, asked: Asked, verb: ReplyVerb, is_repeated: bool) {
        let reply = Reply { txn_id: asked.txn_id, ballot: asked.ballot, verb };
        let is_early =
            self.hooks.mutant(Mutant::ReplyBeforeSync) || (is_repeated && self.hooks.mutant(Mutant::ReackBeforeSync));
        if is_early {
            let after = Lsn::default();
            turn.out.push(Effect::Reply { to: asked.from, ticket: asked.ticket, reply, after });
        } else {
            turn.out.reply(asked.from, asked.ticket, reply);
        }
    }

    fn refuse(&self, turn: &mut Turn<'_>, asked: Asked, why: &str) {
        self.answer(turn, asked, ReplyVerb::Unavailable(Unavailable { why: why.to_owned() }), false);
    }

    /// A message contradicts what is decided here: agreement is broken, and going on would spread it.
    fn violation(&self, turn: &mut Turn<'_>, id: TxnId, what: &str) {
        let why = format!("{} {}: {id}: {what}", self.config.node, self.config.store);
        turn.out.push(Effect::Fatal { why });
    }
}

impl<H: Hooks> Machine for CommandStore<H> {
    type Input = StoreInput;

    fn turn(&mut self, now: Now, hlc: &NodeClock, inbox: Inbox<StoreInput>, out: &mut Effects) {
        let mut turn = Turn { now, hlc, out };
        for input in inbox {
            self.take(&mut turn, input);
            self.run(&mut turn, RUN_MAX);
            self.forget_finished();
        }
        self.run(&mut turn, RUN_MAX);
        self.forget_finished();
        self.forget_some(FORGET_MAX);
        self.start_progress_checks(&mut turn);
        self.appended = turn.out.appended();
    }

    fn next_wakeup(&self) -> Option<Micros> {
        let is_idle = self.runnable.is_empty() && self.forgettable.is_empty();
        if is_idle { self.progress.next_due() } else { Some(Micros(0)) }
    }
}
