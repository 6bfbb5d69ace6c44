//! A test fixture that sends requests to one command store.

use command_store::{BacklogLimits, CommandStore, ProgressConfig, Replay, Slices, StoreConfig, StoreInput};
use protocol::message::*;
use protocol::*;
use std::sync::Arc;

/// The replica's fixed wall clock, in microseconds.
const WALL: u64 = 10_000;
/// A PreAccept this old is refused.
const PRE_ACCEPT_TIMEOUT: u64 = 5_000;

/// Semantics that read and write nothing.
struct Plain;

impl Semantics for Plain {
    fn read(&self, _: &Blob, _: &Key, _: &mut dyn PartitionReader, _: Timestamp) -> Vec<u8> {
        Vec::new()
    }

    fn execute(&self, _: &Blob, _: TxnId, _: Timestamp, _: &[(Key, Bytes)]) -> Execution {
        Execution::default()
    }
}

pub(crate) fn key(number: u8) -> Key {
    Key::with_token(3, Token(i64::from(number)), TableId(1), &[number])
}

/// The id of a write coordinated by node 2.
pub(crate) fn id(hlc: u64) -> TxnId {
    shaped(hlc, TxnShape { kind: TxnKind::Write, medium_path: true, ..TxnShape::default() })
}

pub(crate) fn shaped(hlc: u64, shape: TxnShape) -> TxnId {
    TxnId::new(Epoch(1), Hlc(hlc), NodeId(2), shape)
}

/// The id of a write that is too old to start.
pub(crate) fn expired() -> TxnId {
    id(WALL - PRE_ACCEPT_TIMEOUT)
}

pub(crate) fn time(hlc: u64) -> Timestamp {
    Timestamp::new(Epoch(1), Hlc(hlc), 0, NodeId(3))
}

pub(crate) fn ballot(hlc: u64) -> Ballot {
    Ballot::new(Epoch(1), Hlc(hlc), NodeId(3))
}

pub(crate) fn txn() -> Txn {
    Txn { body: Blob::default() }
}

/// Deps on `ids` at key 1.
pub(crate) fn deps(ids: &[TxnId]) -> Deps {
    Deps::from_sets([(key(1), DepSet::stable(ids.iter().copied()))])
}

pub(crate) fn pre_accept() -> Verb {
    Verb::PreAccept(PreAccept { txn: txn(), ..Default::default() })
}

pub(crate) fn accept(ballot: Ballot, execute_at: Timestamp, deps: Deps) -> Verb {
    Verb::Accept(Accept { kind: AcceptKind::Slow, ballot, execute_at, deps })
}

pub(crate) fn not_accept(ballot: Ballot) -> Verb {
    Verb::NotAccept(NotAccept { ballot })
}

pub(crate) fn commit(ballot: Ballot, execute_at: Timestamp, deps: Deps) -> Verb {
    Verb::Commit(Commit { ballot, execute_at, deps, txn: None })
}

/// A Stable request with the body and without readers.
pub(crate) fn stable(kind: StableKind, ballot: Ballot, execute_at: Timestamp, deps: Deps) -> Verb {
    Verb::Stable(Stable { kind, ballot, execute_at, deps, txn: Some(txn()), readers: NodeSet::new() })
}

pub(crate) fn apply(ballot: Ballot, execute_at: Timestamp, deps: Deps) -> Verb {
    Verb::Apply(Apply { ballot, execute_at, deps, outcome: Arc::default(), txn: Some(txn()), omitted: None })
}

pub(crate) fn recover(ballot: Ballot) -> Verb {
    Verb::BeginRecovery(BeginRecovery { ballot, txn: txn() })
}

pub(crate) fn invalidate(ballot: Ballot) -> Verb {
    Verb::BeginInvalidation(BeginInvalidation { ballot })
}

pub(crate) fn commit_invalidate() -> Verb {
    Verb::CommitInvalidate(CommitInvalidate {})
}

/// Node 1 of a three-node cluster.
pub(crate) struct Replica {
    pub(crate) store: CommandStore<NoHooks>,
    hlc: NodeClock,
    pub(crate) mono: Micros,
    pub(crate) log: Vec<(TxnId, CommandDiff)>,
    topology: Arc<Topology>,
}

impl Replica {
    pub(crate) fn new() -> Self {
        let hlc = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
        let store = CommandStore::new(Self::config(), Arc::new(Plain), NoHooks);
        Self { store, hlc, mono: Micros(WALL), log: Vec::new(), topology: Self::config().topology }
    }

    /// A replica that evicts finished commands.
    pub(crate) fn evicting() -> Self {
        let config = StoreConfig { evict: true, ..Self::config() };
        Self { store: CommandStore::new(config, Arc::new(Plain), NoHooks), ..Self::new() }
    }

    pub(crate) fn with_memory(unfinished_bytes_max: usize) -> Self {
        let backlog = BacklogLimits { unfinished_bytes_max, ..BacklogLimits::default() };
        Self {
            store: CommandStore::new(StoreConfig { backlog, ..Self::config() }, Arc::new(Plain), NoHooks),
            ..Self::new()
        }
    }

    /// A replica that votes on an id once it is `window` old.
    pub(crate) fn reordering(window: u64) -> Self {
        let config = StoreConfig { reorder_window: Micros(window), ..Self::config() };
        Self { store: CommandStore::new(config, Arc::new(Plain), NoHooks), ..Self::new() }
    }

    /// The effects of the turn for which the store's timer is set.
    pub(crate) fn wake(&mut self) -> Vec<Effect> {
        let (at, mut out) = (self.store.next_wakeup().expect("a timer"), Effects::after(self.store.appended()));
        self.store.turn(Now { mono: at, wall: at }, &self.hlc, Vec::new(), &mut out);
        out.drain().collect()
    }

    /// The command of `id`, rebuilt from the journal.
    pub(crate) fn logged(&self, id: TxnId) -> Command {
        let mut command = Command::default();
        self.log.iter().filter(|(of, _)| *of == id).for_each(|(_, diff)| command.fold(diff));
        command
    }

    /// Restarts the store by replaying its journal.
    pub(crate) fn restart(&mut self) {
        let config = StoreConfig { topology: Arc::clone(&self.topology), ..Self::config() };
        self.store = self.replay(config).finish(Micros(WALL));
    }

    /// Restarts with a replay that evicts finished commands as it reads them.
    pub(crate) fn restart_evicting(&mut self) {
        self.store = self.replay(StoreConfig { evict: true, ..Self::config() }).finish(Micros(WALL));
    }

    /// The keys that a replay has indexed before it finishes.
    pub(crate) fn replayed_keys(&self) -> usize {
        self.replay(StoreConfig { evict: true, ..Self::config() }).key_count()
    }

    /// Copies `id` forward, as compaction does.
    pub(crate) fn rewrite(&mut self, id: TxnId) -> Vec<Effect> {
        self.turn(StoreInput::Rewrite { txn_id: id })
    }

    /// The execution times of the writes that a replay applies after a checkpoint of the first `records`.
    pub(crate) fn replayed_writes(&self, records: usize) -> Vec<Timestamp> {
        let mut replay = Replay::new(Self::config(), Arc::new(Plain), NoHooks);
        let mut times = Vec::new();
        for (position, (id, diff)) in self.log.iter().enumerate() {
            let mut apply = |at, _: &[_]| {
                times.extend((position >= records).then_some(at));
                Ok(())
            };
            replay.fold(*id, diff, &mut apply).expect("a known format");
        }
        times
    }

    /// Adopts epoch 2, in which the same nodes also replicate `group`.
    pub(crate) fn gain_group(&mut self, group: u8) {
        let mut shards = self.topology.shards().to_vec();
        shards.push(Shard { range: Range::whole(group), ..shards[0].clone() });
        self.topology = Arc::new(Topology::of_shards(Epoch(2), shards).expect("the topology is valid"));
        self.turn(StoreInput::Topology(Arc::clone(&self.topology)));
    }

    /// Adopts epoch 3, in which `group` has this GC floor.
    pub(crate) fn raise_floor(&mut self, group: u8, floor: Hlc) {
        let mut shards = self.topology.shards().to_vec();
        for shard in shards.iter_mut().filter(|shard| shard.range.group == group) {
            shard.gc_floor = floor;
        }
        self.topology = Arc::new(Topology::of_shards(Epoch(3), shards).expect("the topology is valid"));
        self.turn(StoreInput::Topology(Arc::clone(&self.topology)));
    }

    /// The stores of the negative and the other tokens, restarted from this store's journal, if that is allowed.
    pub(crate) fn split(&self) -> Option<[Self; 2]> {
        let halves = [0, 1]
            .map(|store| self.replay(StoreConfig { store: StoreId(store), slices: Slices::new(2), ..Self::config() }));
        let restarted =
            |replay: Replay<NoHooks>| Self { store: replay.finish(Micros(WALL)), log: self.log.clone(), ..Self::new() };
        halves.iter().all(Replay::may_split).then(|| halves.map(restarted))
    }

    fn replay(&self, config: StoreConfig) -> Replay<NoHooks> {
        let mut replay = Replay::new(config, Arc::new(Plain), NoHooks);
        for (id, diff) in &self.log {
            replay.foresee(*id, diff);
        }
        for (id, diff) in &self.log {
            replay.fold(*id, diff, &mut |_, _| Ok(())).expect("a known format");
        }
        replay
    }

    fn config() -> StoreConfig {
        let nodes: NodeSet = [1, 2, 3].into_iter().map(NodeId).collect();
        let range = Range { group: 3, start: None, end: Token(i64::MAX) };
        let shard = Shard::new(range, Replicas::of(nodes));
        StoreConfig {
            node: NodeId(1),
            store: StoreId(0),
            slices: Slices::new(1),
            topology: Arc::new(Topology::of_shards(Epoch(1), vec![shard]).expect("the topology is valid")),
            pre_accept_timeout: Micros(PRE_ACCEPT_TIMEOUT),
            max_clock_skew: Micros(PRE_ACCEPT_TIMEOUT),
            reorder_window: Micros(0),
            elide: true,
            backlog: BacklogLimits::default(),
            evict: false,
            progress: ProgressConfig::default(),
            period: PERIOD,
        }
    }

    /// Sends a request for key 1 and returns its effects.
    pub(crate) fn effects(&mut self, id: TxnId, verb: Verb) -> Vec<Effect> {
        self.effects_over(id, Scope::Full(Route::of_keys(vec![key(1)], &key(1))), verb)
    }

    pub(crate) fn effects_over(&mut self, id: TxnId, scope: Scope, verb: Verb) -> Vec<Effect> {
        let request = Request { txn_id: id, scope, verb };
        self.turn(StoreInput::Request { from: NodeId(2), ticket: Ticket(0), request })
    }

    pub(crate) fn turn(&mut self, input: StoreInput) -> Vec<Effect> {
        let mut out = Effects::after(self.store.appended());
        let now = Now { mono: self.mono, wall: Micros(WALL) };
        self.store.turn(now, &self.hlc, vec![input], &mut out);
        let effects: Vec<Effect> = out.drain().collect();
        self.log.extend(effects.iter().filter_map(|effect| match effect {
            Effect::Append { txn_id, diff } => Some((*txn_id, diff.clone())),
            _ => None,
        }));
        effects
    }

    /// Tells the store that a quorum has stored the outcome of `id`.
    pub(crate) fn inform_durable(&mut self, id: TxnId) {
        self.inform_all_durable(vec![id]);
    }

    pub(crate) fn inform_all_durable(&mut self, ids: Vec<TxnId>) -> Vec<Effect> {
        self.turn(StoreInput::InformDurable(InformDurable { durability: Durability::Majority, ids: ids.into() }))
    }

    /// Reports a link change for `peer`, and returns the time until the next progress check.
    pub(crate) fn delay_after_link_change(&mut self, peer: NodeId) -> Option<Micros> {
        self.turn(StoreInput::PeerChanged(peer));
        self.store.next_wakeup().map(|due| due - Micros(WALL))
    }

    /// Completes a load with `command`, and returns the replies that were waiting for it.
    pub(crate) fn read_back(&mut self, id: TxnId, command: Command) -> Vec<ReplyVerb> {
        let input = StoreInput::Loaded { txn_id: id, command: Box::new(command) };
        let mut out = Effects::after(self.store.appended());
        let now = Now { mono: self.mono, wall: Micros(WALL) };
        self.store.turn(now, &self.hlc, vec![input], &mut out);
        let replies = out.drain().filter_map(|effect| match effect {
            Effect::Reply { reply, .. } => Some(reply.verb),
            _ => None,
        });
        replies.collect()
    }

    /// Completes a load, and returns the statuses in the resulting CheckStatus replies.
    pub(crate) fn loaded(&mut self, id: TxnId, command: Command) -> Vec<Status> {
        let told = self.read_back(id, command).into_iter().filter_map(|reply| match reply {
            ReplyVerb::CheckStatusReply(status) => Some(status.slices),
            _ => None,
        });
        told.flatten().map(|slice| slice.status).collect()
    }

    /// Sends a request for key 1 and returns its only reply.
    pub(crate) fn ask(&mut self, id: TxnId, verb: Verb) -> ReplyVerb {
        let effects = self.effects(id, verb);
        assert!(!effects.iter().any(|effect| matches!(effect, Effect::Fatal { .. })), "{effects:?}");
        let mut replies = effects.into_iter().filter_map(|effect| match effect {
            Effect::Reply { reply, .. } => Some(reply.verb),
            _ => None,
        });
        let reply = replies.next().expect("the store replies");
        assert_eq!(replies.next(), None, "the store replied twice");
        reply
    }

    /// Sends a request and returns whether it stops the node.
    pub(crate) fn is_fatal(&mut self, id: TxnId, verb: Verb) -> bool {
        self.effects(id, verb).iter().any(|effect| matches!(effect, Effect::Fatal { .. }))
    }

    pub(crate) fn command(&self, id: TxnId) -> Command {
        self.store.command(id).cloned().unwrap_or_default()
    }

    pub(crate) fn status(&self, id: TxnId) -> Status {
        self.command(id).status()
    }

    pub(crate) fn vote(&mut self, id: TxnId) -> PreAcceptOk {
        match self.ask(id, pre_accept()) {
            ReplyVerb::PreAcceptOk(ok) => ok,
            other => panic!("expected PreAcceptOk, got {other:?}"),
        }
    }

    pub(crate) fn recovery_reply(&mut self, id: TxnId, ballot: Ballot) -> RecoverOk {
        match self.ask(id, recover(ballot)) {
            ReplyVerb::RecoverOk(ok) => ok,
            other => panic!("expected RecoverOk, got {other:?}"),
        }
    }

    pub(crate) fn proposal(&mut self, id: TxnId, verb: Verb) -> AcceptReply {
        match self.ask(id, verb) {
            ReplyVerb::AcceptReply(reply) => reply,
            other => panic!("expected AcceptReply, got {other:?}"),
        }
    }

    pub(crate) fn committed(&mut self, id: TxnId, verb: Verb) -> CommitOutcome {
        match self.ask(id, verb) {
            ReplyVerb::CommitReply(reply) => reply.outcome,
            ReplyVerb::StableReply(reply) => reply.outcome,
            other => panic!("expected CommitReply or StableReply, got {other:?}"),
        }
    }

    pub(crate) fn applied(&mut self, id: TxnId, verb: Verb) -> ApplyReply {
        match self.ask(id, verb) {
            ReplyVerb::ApplyReply(reply) => reply,
            other => panic!("expected ApplyReply, got {other:?}"),
        }
    }
}
