//! A test fixture that feeds client requests and replies to one coordinator.

use coordinator::{Coordinator, CoordinatorConfig, CoordinatorInput, Privileged};
use protocol::message::*;
use protocol::*;
use std::sync::Arc;

const WALL: u64 = 1_000_000;

/// Semantics that write back every key that was read.
struct WriteAll;

impl Semantics for WriteAll {
    fn check_format(&self, body: &Blob) -> Result<(), UnknownFormat> {
        if body.version == u8::MAX { Err(UnknownFormat("the body".to_owned())) } else { Ok(()) }
    }

    fn read(&self, _: &Blob, _: &Key, _: &mut dyn PartitionReader, _: Timestamp) -> Vec<u8> {
        Vec::new()
    }

    fn is_costly(&self, _: &Blob, _: usize) -> bool {
        true
    }

    fn bundling(&self, body: &Blob) -> bundle::Bundling {
        if *body == member_body() { bundle::Bundling::Shared } else { bundle::Bundling::Never }
    }

    fn is_blind(&self, body: &Blob) -> bool {
        *body == blind_body()
    }

    fn execute(&self, body: &Blob, _: TxnId, _: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        Execution { writes: data.to_vec(), result: body.clone() }
    }
}

/// Numbers below 128 lie in the lower half of the ring.
pub(crate) fn key(number: u8) -> Key {
    Key::with_token(3, Token(i64::from(number) - 128), TableId(1), &[number])
}

/// The id of a write coordinated by node 2.
pub(crate) fn id(hlc: u64) -> TxnId {
    let shape = TxnShape { kind: TxnKind::Write, medium_path: true, ..TxnShape::default() };
    TxnId::new(Epoch(1), Hlc(hlc), NodeId(2), shape)
}

pub(crate) fn ballot(hlc: u64) -> Ballot {
    Ballot::new(Epoch(1), Hlc(hlc), NodeId(3))
}

/// The only body that joins bundles.
pub(crate) fn member_body() -> Blob {
    Blob { bytes: Bytes::copy_of(b"member"), ..body() }
}

pub(crate) fn body() -> Blob {
    Blob { kind: 1, version: 1, bytes: Bytes::copy_of(b"body") }
}

/// The body of a write that reads nothing.
pub(crate) fn blind_body() -> Blob {
    Blob { kind: 2, ..body() }
}

pub(crate) fn set(ids: &[TxnId]) -> DepSet {
    DepSet::stable(ids.iter().copied())
}

/// Deps on `ids` at key 1.
pub(crate) fn deps(ids: &[TxnId]) -> Deps {
    Deps::from_sets([(key(1), set(ids))])
}

pub(crate) fn nodes(numbers: std::ops::RangeInclusive<u32>) -> NodeSet {
    numbers.map(NodeId).collect()
}

/// A store's report that contains only a status.
pub(crate) fn slice(status: Status) -> SliceReport {
    SliceReport {
        keys: Participants::of_keys(Vec::new()),
        status,
        promised: Ballot::ZERO,
        accepted: Ballot::ZERO,
        durability: Durability::NotDurable,
        route: None,
        txn: None,
        execute_at: None,
        deps_known: DepsKnown::Unknown,
        deps: Deps::NONE,
        outcome: None,
    }
}

pub(crate) fn report_status(stage: &mut Stage, from: u32, slice: SliceReport) -> Done {
    let reply = CheckStatusReply { is_coordinating: false, slices: vec![slice] };
    stage.reply(from, ReplyVerb::CheckStatusReply(reply))
}

fn shard(start: Option<Token>, end: i64, nodes: NodeSet) -> Shard {
    Shard::new(Range { group: 3, start, end: Token(end) }, Replicas::of(nodes))
}

/// The effects of one turn.
#[derive(Debug)]
pub(crate) struct Done(pub(crate) Vec<Effect>);

impl Done {
    pub(crate) fn nothing(&self) -> bool {
        self.0.is_empty()
    }

    /// The requests sent, with their recipients.
    pub(crate) fn sent(&self) -> Vec<(&NodeSet, &Request)> {
        let request = |effect| match effect {
            &Effect::Send { ref to, message: Message::Request(ref request) } => Some((to, request)),
            _ => None,
        };
        self.0.iter().filter_map(request).collect()
    }

    /// The only request sent. Panics unless there is exactly one.
    pub(crate) fn verb(&self) -> &Verb {
        let sent = self.sent();
        assert_eq!(sent.len(), 1, "{self:?}");
        &sent[0].1.verb
    }

    pub(crate) fn sends(&self, name: &str) -> bool {
        self.sent().iter().any(|(_, request)| request.verb.name() == name)
    }

    /// Whether a decision was passed to the local stores.
    pub(crate) fn learned(&self) -> bool {
        self.0.iter().any(|effect| matches!(effect, Effect::Propagate(_)))
    }

    pub(crate) fn accept(&self) -> &Accept {
        match self.verb() {
            Verb::Accept(accept) => accept,
            other => panic!("expected Accept, got {other:?}"),
        }
    }

    pub(crate) fn commit(&self) -> &Commit {
        match self.verb() {
            Verb::Commit(commit) => commit,
            other => panic!("expected Commit, got {other:?}"),
        }
    }

    pub(crate) fn stable(&self) -> &Stable {
        match self.verb() {
            Verb::Stable(stable) => stable,
            other => panic!("expected Stable, got {other:?}"),
        }
    }

    pub(crate) fn answer(&self) -> Option<&ClientOutcome> {
        self.0.iter().find_map(|effect| match effect {
            Effect::Answer { outcome, .. } => Some(outcome),
            _ => None,
        })
    }

    pub(crate) fn notes(&self, note: Note) -> bool {
        self.0.contains(&Effect::Note(note))
    }

    pub(crate) fn informed(&self) -> Option<&NodeSet> {
        self.0.iter().find_map(|effect| match effect {
            Effect::Send { to, message: Message::InformDurable(_) } => Some(to),
            _ => None,
        })
    }
}

/// The coordinator of node 1, and the transaction that replies refer to.
pub(crate) struct Stage {
    pub(crate) coordinator: Coordinator<NoHooks>,
    hlc: NodeClock,
    mono: Micros,
    wall: Micros,
    pub(crate) config: CoordinatorConfig,
    pub(crate) id: TxnId,
    pub(crate) ballot: Ballot,
}

impl Stage {
    fn on(shards: Vec<Shard>, tune: impl FnOnce(&mut CoordinatorConfig)) -> Self {
        let topology = Topology::of_shards(Epoch(1), shards).expect("the topology is valid");
        let mut config = CoordinatorConfig {
            privileged: Privileged::Never,
            ..CoordinatorConfig::new(NodeId(1), Arc::new(topology))
        };
        tune(&mut config);
        let hlc = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
        hlc.reserved(Hlc(10 * WALL));
        let coordinator = Coordinator::new(config.clone(), Arc::new(WriteAll), NoHooks);
        Self { coordinator, hlc, mono: Micros(0), wall: Micros(WALL), config, id: TxnId::NONE, ballot: Ballot::ZERO }
    }

    pub(crate) fn turn(&mut self, inbox: Vec<CoordinatorInput>) -> Done {
        let now = Now { mono: self.mono, wall: self.wall };
        let mut out = Effects::default();
        self.coordinator.turn(now, &self.hlc, inbox, &mut out);
        Done(out.drain().collect())
    }

    /// A write that has sent PreAccept to one shard of `n` nodes.
    pub(crate) fn write(n: u32) -> Self {
        Self::write_tuned(n, |_| {})
    }

    pub(crate) fn write_tuned(n: u32, tune: impl FnOnce(&mut CoordinatorConfig)) -> Self {
        Self::on(vec![shard(None, i64::MAX, nodes(1..=n))], tune).begun(vec![key(1)])
    }

    /// Like [`Stage::write`], for a write that reads nothing.
    pub(crate) fn blind_write(n: u32) -> Self {
        let mut stage = Self::on(vec![shard(None, i64::MAX, nodes(1..=n))], |_| {});
        stage.id = stage.begin_with(vec![key(1)], blind_body()).sent()[0].1.txn_id;
        stage
    }

    /// A write to two shards, on nodes 1 to 3 and nodes 3 to 5.
    pub(crate) fn write_over_two_shards() -> Self {
        let shards = vec![shard(None, -1, nodes(1..=3)), shard(Some(Token(-1)), i64::MAX, nodes(3..=5))];
        Self::on(shards, |_| {}).begun(vec![key(1), key(200)])
    }

    fn begun(mut self, keys: Vec<Key>) -> Self {
        let done = self.begin_at(keys);
        assert_eq!(done.verb().name(), "PreAccept");
        self.id = done.sent()[0].1.txn_id;
        self
    }

    pub(crate) fn begin_at(&mut self, keys: Vec<Key>) -> Done {
        self.begin_with(keys, body())
    }

    pub(crate) fn begin_with(&mut self, keys: Vec<Key>, body: Blob) -> Done {
        let (request, kind) = (RequestId(7), TxnKind::Write);
        self.turn(vec![CoordinatorInput::Begin { request, kind, keys, body, is_traced: false, stamp: None }])
    }

    /// Starts another write. Later replies refer to it.
    pub(crate) fn begin(&mut self) -> Done {
        let done = self.begin_at(vec![key(1)]);
        self.id = done.sent().first().map_or(self.id, |(_, request)| request.txn_id);
        done
    }

    /// Asserts that the write was retried under a new id. Later replies refer to that id.
    pub(crate) fn follow_retry(&mut self, done: &Done) {
        let before = std::mem::replace(&mut self.id, TxnId::NONE);
        assert!(done.notes(Note::BegunAgain) && done.answer().is_none(), "{done:?}");
        let again = Effect::Again { request: RequestId(7), txn_id: before, body: body() };
        assert!(done.0.contains(&again), "{done:?}");
        let next = done.sent().into_iter().find(|(_, request)| request.verb.name() == "PreAccept");
        self.id = next.expect("the retry sends PreAccept").1.txn_id;
        assert_ne!(self.id, before);
    }

    /// Advances the clock past its reservation, and returns a reservation that would unblock it.
    pub(crate) fn run_ahead(&mut self) -> Hlc {
        let ahead = Timestamp::new(Epoch(1), Hlc(self.hlc.last().0 + 100 * WALL), 0, NodeId(9));
        let now = Now { mono: self.mono, wall: Micros(WALL) };
        Hlc(self.hlc.unique_after(now, ahead).hlc().0 + WALL)
    }

    pub(crate) fn reserve(&self, upto: Hlc) {
        self.hlc.reserved(upto);
    }

    /// Starts an ephemeral read on `n` nodes, and returns its first requests.
    pub(crate) fn read(n: u32) -> (Self, Done) {
        let mut stage = Self::on(vec![shard(None, i64::MAX, nodes(1..=n))], |_| {});
        let (request, kind) = (RequestId(7), TxnKind::EphemeralRead);
        let done = stage.turn(vec![CoordinatorInput::Begin {
            request,
            kind,
            keys: vec![key(1)],
            body: body(),
            is_traced: false,
            stamp: None,
        }]);
        stage.id = done.sent()[0].1.txn_id;
        (stage, done)
    }

    /// A recovery of another node's write that has sent BeginRecovery to three nodes.
    pub(crate) fn recovery(id: TxnId, keys: Vec<Key>) -> Self {
        Self::recovery_among(3, id, keys)
    }

    /// Like [`Stage::recovery`], with `n` nodes.
    pub(crate) fn recovery_among(n: u32, id: TxnId, keys: Vec<Key>) -> Self {
        let one = vec![shard(None, i64::MAX, nodes(1..=n))];
        let mut stage = Self::on(one, |config| config.eager_recovery = true);
        let scope = Scope::Full(Route::of_keys(keys.clone(), &keys[0]));
        let progress_check = ProgressCheck {
            txn_id: id,
            scope,
            txn: Some(Txn { body: body() }),
            attempt: 1,
            is_early: false,
            is_for_peers: false,
        };
        let done = stage.turn(vec![CoordinatorInput::ProgressCheck(progress_check)]);
        assert_eq!(done.verb().name(), "BeginRecovery");
        (stage.id, stage.ballot) = (id, done.verb().ballot());
        stage
    }

    /// A progress check of a transaction known only by id, which has sent CheckStatus to the original coordinator.
    pub(crate) fn named(id: TxnId, keys: Vec<Key>) -> Self {
        let mut stage = Self::on(vec![shard(None, i64::MAX, nodes(1..=3))], |_| {});
        let scope = Scope::Part(Participants::of_keys(keys));
        let done = stage.turn(vec![CoordinatorInput::ProgressCheck(ProgressCheck {
            is_early: false,
            is_for_peers: false,
            txn_id: id,
            scope,
            txn: None,
            attempt: 0,
        })]);
        assert_eq!((done.verb().name(), done.sent()[0].0), ("CheckStatus", &[id.node()].into_iter().collect()));
        (stage.id, stage.ballot) = (id, done.verb().ballot());
        stage
    }

    /// A progress check that found no record on any node and has sent BeginInvalidation.
    pub(crate) fn invalidation(id: TxnId, keys: Vec<Key>) -> Self {
        let mut stage = Self::named(id, keys);
        let unheard = || ReplyVerb::CheckStatusReply(CheckStatusReply { is_coordinating: false, slices: Vec::new() });
        let (began, others) = (id.node().0, (1..=3).filter(|node| *node != id.node().0));
        assert!(stage.reply(began, unheard()).sends("CheckStatus"), "now the others are asked");
        let mut done = Done(Vec::new());
        for other in others {
            assert!(done.nothing());
            done = stage.reply(other, unheard());
        }
        assert_eq!(done.verb().name(), "BeginInvalidation");
        stage.ballot = done.verb().ballot();
        stage
    }

    /// An outcome lookup for `id` that has been sent to three nodes.
    pub(crate) fn question(id: TxnId, tune: impl FnOnce(&mut CoordinatorConfig)) -> Self {
        let mut stage = Self::on(vec![shard(None, i64::MAX, nodes(1..=3))], tune);
        let done = stage.turn(vec![CoordinatorInput::Ask { request: RequestId(7), txn_id: id }]);
        assert_eq!((done.verb().name(), done.sent()[0].0), ("CheckStatus", &nodes(1..=3)));
        assert!(done.sent()[0].1.scope.is_nowhere());
        (stage.id, stage.ballot) = (id, done.verb().ballot());
        stage
    }

    /// Adds the coordinator's state to a status reply.
    pub(crate) fn complete_status(&self, status: &mut CheckStatusReply) {
        self.coordinator.complete_status(self.id, NodeId(3), status);
    }

    pub(crate) fn at_id(&self) -> Timestamp {
        self.id.as_timestamp()
    }

    /// Another node's timestamp, `by` microseconds after the id.
    pub(crate) fn later(&self, by: u64) -> Timestamp {
        Timestamp::new(Epoch(1), Hlc(self.id.hlc().0 + by), 0, NodeId(9))
    }

    pub(crate) fn reply(&mut self, from: u32, verb: ReplyVerb) -> Done {
        let reply = Reply { txn_id: self.id, ballot: self.ballot, verb };
        self.turn(vec![CoordinatorInput::Reply { from: NodeId(from), reply }])
    }

    /// Advances time by `span` and runs a turn without input.
    pub(crate) fn wait(&mut self, span: Micros) -> Done {
        self.mono = self.mono + span;
        self.turn(Vec::new())
    }

    /// Like [`Stage::wait`], but the wall clock advances too, by which the latency of a vote is measured.
    pub(crate) fn age(&mut self, span: Micros) {
        self.wall = self.wall + span;
        self.wait(span);
    }

    /// Delivers a fast-path vote.
    pub(crate) fn vote(&mut self, from: u32, deps: Deps) -> Done {
        let at = self.at_id();
        self.vote_at(from, at, deps)
    }

    pub(crate) fn vote_at(&mut self, from: u32, witnessed_at: Timestamp, deps: Deps) -> Done {
        let ok = PreAcceptOk {
            witnessed_at,
            rejected: false,
            soft_reject: None,
            deps,
            deps_applied: false,
            ..PreAcceptOk::default()
        };
        self.reply(from, ReplyVerb::PreAcceptOk(ok))
    }

    /// Delivers a fast-path vote from a replica that has applied all of `deps`.
    pub(crate) fn vote_ready(&mut self, from: u32, deps: Deps) -> Done {
        let witnessed_at = self.at_id();
        let ok = PreAcceptOk {
            witnessed_at,
            rejected: false,
            soft_reject: None,
            deps,
            deps_applied: true,
            ..PreAcceptOk::default()
        };
        self.reply(from, ReplyVerb::PreAcceptOk(ok))
    }

    /// Delivers a fast-path vote with a soft reject for a backlog of `count`.
    pub(crate) fn vote_soft_reject(&mut self, from: u32, count: u64) -> Done {
        let soft_reject = Some(Backlog { count, max_age: 3_000_000, sum_age: count * 20_000 });
        let witnessed_at = self.at_id();
        let ok = PreAcceptOk {
            witnessed_at,
            rejected: false,
            soft_reject,
            deps: Deps::NONE,
            deps_applied: false,
            ..PreAcceptOk::default()
        };
        self.reply(from, ReplyVerb::PreAcceptOk(ok))
    }

    pub(crate) fn refuse_to_start(&mut self, from: u32) -> Done {
        let witnessed_at = self.later(1);
        let ok = PreAcceptOk {
            witnessed_at,
            rejected: true,
            soft_reject: None,
            deps: Deps::NONE,
            deps_applied: false,
            ..PreAcceptOk::default()
        };
        self.reply(from, ReplyVerb::PreAcceptOk(ok))
    }

    pub(crate) fn unavailable(&mut self, from: u32) -> Done {
        self.reply(from, ReplyVerb::Unavailable(Unavailable { why: String::new() }))
    }

    pub(crate) fn proposal(&mut self, from: u32, outcome: AcceptOutcome, deps: Deps) -> Done {
        let promised = (outcome == AcceptOutcome::RejectedBallot).then(|| ballot(99));
        self.reply(from, ReplyVerb::AcceptReply(AcceptReply { outcome, promised, deps, committed_at: None }))
    }

    pub(crate) fn accepted(&mut self, from: u32) -> Done {
        self.proposal(from, AcceptOutcome::Success, Deps::NONE)
    }

    pub(crate) fn committed(&mut self, from: u32, outcome: CommitOutcome) -> Done {
        self.reply(from, ReplyVerb::CommitReply(CommitReply { outcome, promised: Ballot::ZERO }))
    }

    pub(crate) fn data(&mut self, from: u32, keys: &[Key]) -> Done {
        let data = keys.iter().map(|key| (key.clone(), Bytes::default())).collect();
        self.reply(from, ReplyVerb::ReadOk(ReadOk { data, moved_to: None }))
    }

    pub(crate) fn applied(&mut self, from: u32, race: bool) -> Done {
        self.reply(from, ReplyVerb::ApplyReply(ApplyReply { outcome: ApplyOutcome::Applied, race }))
    }
}
