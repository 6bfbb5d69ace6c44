//! The store actor sends replies only after the journal is durable, and shares its thread.

use actix::{Actor, AsyncContext, Context, Handler, System};
use command_store::actor::{
    CommandStoreActor, DirectStore, Durable, Loaded, Log, Position, QueuedBatches, StoreCallbacks, StoreReplies,
    StoreRows,
};
use command_store::{BacklogLimits, CommandStore, ProgressConfig, Slices, StoreConfig, StoreInput};
use protocol::message::{CheckStatus, PreAccept, ReadEphemeral, Request, Verb};
use protocol::{
    Ballot, Blob, Budget, Bytes, Command, CommandDiff, Deps, Entry, Epoch, Execution, Hlc, Inbox, Key, Micros, NoHooks,
    NodeClock, NodeId, Now, PartitionReader, ProgressCheck, Route, RowFormat, Scope, Semantics, StoreId, TableId, Tell,
    Ticket, Timestamp, Token, Topology, Txn, TxnId, TxnKind, TxnShape, UnknownFormat,
};
use row_store::{Job, JobResult, JobRunner, MemoryFiles, Rows, RowsConfig, Snapshot};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// An in-memory journal that can be made to fail.
#[derive(Default)]
struct FakeLog {
    pushed: Vec<TxnId>,
    committed: u64,
    hastened: usize,
    fails: bool,
    /// What every load finds.
    stored: Command,
    loads: usize,
}

struct SharedLog(Rc<RefCell<FakeLog>>);

impl Log for SharedLog {
    fn push(&mut self, _: StoreId, txn_id: TxnId, _: &CommandDiff, _: &[u8]) -> Result<(), String> {
        self.0.borrow_mut().pushed.push(txn_id);
        Ok(())
    }

    fn commit(&mut self, _: bool) -> Result<Position, String> {
        let mut log = self.0.borrow_mut();
        log.committed += 1;
        if log.fails { Err("no space".to_owned()) } else { Ok(Position(log.committed * 100)) }
    }

    fn hasten(&mut self) {
        self.0.borrow_mut().hastened += 1;
    }

    fn load(&mut self, _: StoreId, _: TxnId, answer: Loaded) -> Result<bool, String> {
        let mut log = self.0.borrow_mut();
        log.loads += 1;
        answer(Ok(log.stored.clone()));
        Ok(true)
    }
}

struct Nothing;

impl Semantics for Nothing {
    fn read(&self, _: &Blob, _: &Key, rows: &mut dyn PartitionReader, _: Timestamp) -> Vec<u8> {
        rows.get(b"row").unwrap_or_default().to_vec()
    }

    fn execute(&self, _: &Blob, _: TxnId, _: Timestamp, _: &[(Key, Bytes)]) -> Execution {
        Execution::default()
    }
}

impl RowFormat for Nothing {
    fn entries(&self, _: TableId, _: Timestamp, _: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Ok(Vec::new())
    }

    fn split(&self, _: TableId, _: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Ok(Vec::new())
    }

    fn merge(&self, _: TableId, _: &[u8], _: &[u8], _: &[u8]) -> Result<Bytes, UnknownFormat> {
        Ok(Bytes::default())
    }
}

thread_local! {
    /// How long each job has waited when it runs.
    static DISK_QUEUE: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

impl JobRunner for Nothing {
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::new(MemoryFiles::default())
    }

    fn run(&self, jobs: Vec<Job>, done: Box<dyn FnOnce(Vec<JobResult>) + Send>) {
        done(jobs.into_iter().map(|job| job.run_after(DISK_QUEUE.get())).collect());
    }
}

struct Stage {
    store: DirectStore<SharedLog>,
    heard: Rc<RefCell<StoreReplies>>,
    log: Rc<RefCell<FakeLog>>,
    failures: Rc<RefCell<Vec<String>>>,
    checks: UnboundedReceiver<Vec<ProgressCheck>>,
    mono: Rc<Cell<Micros>>,
}

const WALL: u64 = 1_000_000_000;

fn stage(log: FakeLog) -> Stage {
    let topology = Topology::ring(Epoch(1), &[(NodeId(1), Token(i64::MAX))]).expect("the topology is valid");
    let config = StoreConfig {
        node: NodeId(1),
        store: StoreId(0),
        slices: Slices::new(1),
        topology: Arc::new(topology),
        pre_accept_timeout: Micros::from_secs(10),
        max_clock_skew: Micros::from_secs(10),
        reorder_window: Micros(0),
        elide: true,
        backlog: BacklogLimits::default(),
        evict: true,
        progress: ProgressConfig::default(),
        period: protocol::message::PERIOD,
    };
    let heard: Rc<RefCell<StoreReplies>> = Rc::default();
    let sink = Rc::clone(&heard);
    let log = Rc::new(RefCell::new(log));
    let failures: Rc<RefCell<Vec<String>>> = Rc::default();
    let told = Rc::clone(&failures);
    let ((checked, checks), mono) = (unbounded_channel(), Rc::new(Cell::new(Micros(5))));
    let time = Rc::clone(&mono);
    let callbacks = StoreCallbacks {
        replies: Box::new(move |replies| sink.borrow_mut().extend(replies)),
        progress_checks: Box::new(move |batch| drop(checked.send(batch))),
        watched: Vec::new(),
        buffered: Box::new(|_| ()),
        now: Rc::new(move || Now { mono: time.get(), wall: Micros(WALL) }),
        note: Rc::new(|_| ()),
        fatal: Rc::new(move |why| told.borrow_mut().push(why)),
    };
    let machine = CommandStore::new(config, Arc::new(Nothing), NoHooks);
    let clock = Arc::new(NodeClock::new(NodeId(1), Epoch(1), Hlc(0)));
    let store = StoreId(0);
    let (format, semantics, tokens) = (Arc::new(Nothing), Arc::new(Nothing), Slices::new(1).tokens_of(store));
    let rows = StoreRows::new(Rows::new(RowsConfig { format, semantics, tokens, cache_bytes: 0 }), Arc::new(Nothing));
    let actor = CommandStoreActor::new(store, machine, rows, SharedLog(Rc::clone(&log)), clock, callbacks);
    Stage { store: actor.run_direct(Context::new()), heard, log, failures, checks, mono }
}

fn pre_accept(hlc: u64) -> StoreInput {
    let shape = TxnShape { kind: TxnKind::Write, ..TxnShape::default() };
    let txn_id = TxnId::new(Epoch(1), Hlc(WALL + hlc), NodeId(1), shape);
    let key = Key::new(1, TableId(70), b"k");
    let verb = Verb::PreAccept(PreAccept { txn: Txn { body: Blob::default() }, ..PreAccept::default() });
    let scope = Scope::Full(Route::of_keys(vec![key.clone()], &key));
    StoreInput::Request { from: NodeId(1), ticket: Ticket(7), request: Request { txn_id, scope, verb } }
}

impl Stage {
    async fn tell(&self, inputs: Inbox<StoreInput>) -> usize {
        self.store.address().send(Tell(inputs)).await.expect("the store is running");
        self.heard.borrow().len()
    }

    async fn durable(&self, upto: u64) -> usize {
        self.store.address().send(Tell(Durable(Position(upto)))).await.expect("the store is running");
        self.heard.borrow().len()
    }
}

#[test]
fn vote_is_sent_only_after_its_batch_is_durable() {
    System::new().block_on(async {
        let stage = stage(FakeLog::default());
        assert_eq!(stage.tell(vec![pre_accept(1)]).await, 0);
        assert_eq!(stage.tell(vec![pre_accept(2), pre_accept(3)]).await, 0);
        assert_eq!(stage.log.borrow().committed, 2, "each inbox is appended as one batch");
        assert_eq!(stage.durable(99).await, 0);
        assert_eq!(stage.durable(100).await, 1);
        assert_eq!(stage.log.borrow().hastened, 0);
        // A repeated vote appends nothing, but waits for all earlier appends.
        assert_eq!(stage.tell(vec![pre_accept(1)]).await, 1);
        assert_eq!(stage.log.borrow().hastened, 1, "those appends may be lazy");
        assert_eq!(stage.durable(200).await, 4);
    });
}

#[test]
fn direct_call_appends_at_once_and_holds_the_vote_until_it_is_durable() {
    System::new().block_on(async {
        let (stage, mut inbox) = (stage(FakeLog::default()), vec![pre_accept(1), pre_accept(2)]);
        stage.store.call(&mut inbox);
        assert_eq!((inbox.len(), stage.log.borrow().committed, stage.heard.borrow().len()), (0, 1, 0));
        assert_eq!(stage.durable(100).await, 2);
    });
}

#[test]
fn direct_call_sets_the_timer_of_the_progress_log() {
    System::new().block_on(async {
        let mut stage = stage(FakeLog::default());
        stage.store.call(&mut vec![pre_accept(1)]);
        stage.mono.set(Micros::from_secs(60));
        assert_eq!(stage.checks.recv().await.expect("the store is running")[0].txn_id.hlc(), Hlc(WALL + 1));
    });
}

#[test]
fn batch_counts_as_queued_until_the_store_has_processed_it() {
    System::new().block_on(async {
        let (stage, queued) = (stage(FakeLog::default()), QueuedBatches::default());
        queued.send(stage.store.address(), vec![pre_accept(1)]);
        assert_eq!((queued.is_empty(), stage.log.borrow().committed), (false, 0));
        stage.durable(0).await;
        assert_eq!((queued.is_empty(), stage.log.borrow().committed), (true, 1));
    });
}

#[test]
fn journal_failure_suppresses_replies_and_stops_the_node_once() {
    System::new().block_on(async {
        let stage = stage(FakeLog { fails: true, ..FakeLog::default() });
        stage.tell(vec![pre_accept(1)]).await;
        stage.tell(vec![pre_accept(2)]).await;
        assert_eq!(stage.durable(1000).await, 0);
        assert_eq!(*stage.failures.borrow(), ["no space".to_owned()]);
        assert_eq!(stage.log.borrow().pushed.len(), 1);
    });
}

#[test]
fn a_command_that_finds_the_mailbox_full_of_loaded_ones_is_loaded_again() {
    System::new().block_on(async {
        let mut stored = Command::default();
        let body = Blob { bytes: vec![0; 8 << 20].into(), ..Blob::default() };
        stored.fold(&CommandDiff { txn: Some(Txn { body }), ..CommandDiff::default() });
        let stage = stage(FakeLog { stored, ..FakeLog::default() });
        let check = |hlc| {
            let txn_id = TxnId::new(Epoch(1), Hlc(WALL + hlc), NodeId(1), TxnShape::default());
            let verb = Verb::CheckStatus(CheckStatus { ballot: Ballot::MAX });
            let request = Request { txn_id, scope: Scope::nowhere(), verb };
            StoreInput::Request { from: NodeId(1), ticket: Ticket(7), request }
        };
        stage.tell((1..=3).map(check).collect()).await;
        stage.tell(Vec::new()).await;
        assert_eq!((stage.tell(Vec::new()).await, stage.log.borrow().loads), (3, 4));
    });
}

#[test]
fn a_read_that_has_waited_too_long_for_the_disk_is_dropped_and_served_when_it_is_resent() {
    System::new().block_on(async {
        let stage = stage(FakeLog::default());
        let shape = TxnShape { kind: TxnKind::EphemeralRead, ..TxnShape::default() };
        let key = Key::new(1, TableId(70), b"k");
        let request = Request {
            txn_id: TxnId::new(Epoch(1), Hlc(WALL), NodeId(1), shape),
            scope: Scope::Full(Route::of_keys(vec![key.clone()], &key)),
            verb: Verb::ReadEphemeral(ReadEphemeral { txn: Txn { body: Blob::default() }, deps: Deps::NONE }),
        };
        let read = StoreInput::Request { from: NodeId(1), ticket: Ticket(7), request };
        for (seconds, replies) in [(3, 0), (1, 1)] {
            DISK_QUEUE.set(Duration::from_secs(seconds));
            stage.tell(vec![read.clone()]).await;
            assert_eq!(stage.tell(Vec::new()).await, replies);
        }
        assert!(stage.failures.borrow().is_empty());
    });
}

/// The most that `count` rises between two turns of another task, until it reaches `end`.
async fn longest_stretch(count: impl Fn() -> u64, end: u64) -> u64 {
    let mut longest = 0;
    let mut seen = 0;
    while seen < end {
        // Like a heartbeat, this task runs again only after the runtime has polled its timers and sockets.
        tokio::task::yield_now().await;
        longest = longest.max(count() - seen);
        seen = count();
    }
    longest
}

#[test]
fn a_full_mailbox_lets_the_other_tasks_of_the_worker_run() {
    System::new().block_on(async {
        let stage = stage(FakeLog::default());
        for hlc in 1..=200 {
            stage.store.address().do_send(Tell(vec![pre_accept(hlc)]));
        }
        let longest = longest_stretch(|| stage.log.borrow().committed, 200).await;
        assert!(longest <= 2 * u64::from(Budget::BATCHES), "{longest} batches in a row");
    });
}

/// Continues its work with a message to itself, as a store does after its limit of turns.
struct Continuing(Rc<Cell<u64>>, Budget);

impl Actor for Continuing {
    type Context = Context<Self>;
}

impl Handler<Tell<()>> for Continuing {
    type Result = ();

    fn handle(&mut self, _: Tell<()>, ctx: &mut Context<Self>) {
        self.0.set(self.0.get() + 1);
        if self.0.get() < 200 {
            ctx.notify(Tell(()));
            self.1.exhaust(ctx);
        }
    }
}

#[test]
fn an_actor_that_notifies_itself_lets_the_other_tasks_of_the_worker_run() {
    System::new().block_on(async {
        let steps = Rc::new(Cell::new(0));
        let actor = Continuing(Rc::clone(&steps), Budget::default()).start();
        actor.do_send(Tell(()));
        let longest = longest_stretch(|| steps.get(), 200).await;
        assert!(longest <= 2, "{longest} steps in a row");
    });
}
