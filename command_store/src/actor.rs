//! The actor around a [`CommandStore`]. It feeds the state machine one batch at a time and performs its effects in
//! order.
//!
//! The actor makes no protocol decisions, but must keep three ordering rules:
//! 1. Deltas are appended before any reply that depends on them, and votes and promises are sent only after fsync.
//!    Otherwise a restarted node could contradict its replies.
//! 2. A query captures the rows before any later write effect. Otherwise a read could see a later transaction.
//! 3. Rows are checkpointed only after their journal records are durable; see [`Seal`].
//!
//! Records of decisions and outcomes wait up to 2 ms, to share the sync of a vote. No client waits for them, and a sync
//! of their own would delay the next vote.

mod direct;
mod moves;
mod pause;
mod recording;
mod rewrite;
mod rows;
mod snapshot;

pub use direct::{DirectStore, QueuedBatches};
pub use moves::{EvictErased, GetReport, Ingest, Outdate};
pub use pause::Pause;
pub use recording::{ProbeRecording, Recorded, StartRecording, TakeRecording};
pub use rewrite::{RewritesLeft, Survivors};
pub use rows::{DropTables, Release, Seal, StoreRows};
pub use snapshot::{ActorSnapshot, FindStuck, GetHotKeys, GetPins, GetSnapshot, PinStatus};

use crate::{CommandStore, StoreInput};
use actix::{Actor, Addr, AsyncContext, Context, Handler, SpawnHandle};
use protocol::message::Reply;
use protocol::{
    BatchNumber, Budget, Bytes, Command, CommandDiff, Effect, Effects, Inbox, Key, Machine, Micros, NoHooks, NodeClock,
    NodeId, Note, Now, ProgressCheck, StoreId, Tell, Ticket, TxnId, invariant, paranoid,
};
use row_store::RowsUsage;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// A position in the node's journal. It grows with every append.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Position(pub u64);

/// Notifies a store that the journal is durable up to this position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Durable(pub Position);

/// Receives a command rebuilt from its journal deltas, or a read error. May be called on any thread.
pub type Loaded = Box<dyn FnOnce(Result<Command, String>) + Send>;

/// A store's interface to the journal.
pub trait Log: Unpin + 'static {
    /// Adds a delta to the batch that the next [`Log::commit`] appends. It may refer to the transaction's `body`.
    ///
    /// # Errors
    /// The delta is too large for the journal. This is fatal for the store.
    fn push(&mut self, store: StoreId, txn_id: TxnId, diff: &CommandDiff, body: &[u8]) -> Result<(), String>;

    /// Like [`Log::push`], for a delta of a transaction that other stores of the node journal too. It may also refer
    /// to the keys of the route.
    ///
    /// # Errors
    /// Those of [`Log::push`] and [`Log::commit`].
    fn push_shared(
        &mut self,
        store: StoreId,
        txn_id: TxnId,
        diff: &CommandDiff,
        body: &[u8],
        _route: &[Key],
    ) -> Result<(), String> {
        self.push(store, txn_id, diff, body)
    }

    /// Appends the pushed deltas as one batch and returns the position after it. Does not wait for the disk.
    /// Unless it `is_urgent`, the batch may wait a moment to share the sync of a later one.
    ///
    /// # Errors
    /// The journal is full or has failed. This is fatal, because the store's memory has already changed.
    fn commit(&mut self, is_urgent: bool) -> Result<Position, String>;

    /// Makes the committed batches urgent.
    fn hasten(&mut self);

    /// Starts loading a command from all its committed deltas. Returns false if the read queue is full; retry later.
    ///
    /// # Errors
    /// The journal has failed.
    fn load(&mut self, store: StoreId, txn_id: TxnId, answer: Loaded) -> Result<bool, String>;
}

/// A store's reply that is ready to send.
#[derive(Clone, PartialEq, Debug)]
pub struct StoreReply {
    /// The requesting node.
    pub to: NodeId,
    /// Identifies the request to the fan-in.
    pub ticket: Ticket,
    /// The reply.
    pub reply: Reply,
}

/// The replies of one store, in order.
pub type StoreReplies = Vec<StoreReply>;

/// Called with each write to a watched partition. After a restart or a rebuild, a write may be older than the last.
pub type Watcher = Box<dyn Fn(&Bytes)>;

/// The callbacks through which a store reaches the rest of the node.
pub struct StoreCallbacks {
    /// Receives outgoing replies synchronously.
    pub replies: Box<dyn Fn(StoreReplies)>,
    /// Receives requests for progress checks.
    pub progress_checks: Box<dyn Fn(Vec<ProgressCheck>)>,
    /// Keys whose writes are reported to a callback.
    pub watched: Vec<(Key, Watcher)>,
    /// Receives the memory of the rows whenever the write buffer has changed.
    pub buffered: Box<dyn Fn(RowsUsage)>,
    /// Reads the clocks.
    pub now: Rc<dyn Fn() -> Now>,
    /// Receives events for metrics.
    pub note: Rc<dyn Fn(Note)>,
    /// Stops the node after an unrecoverable error.
    pub fatal: Rc<dyn Fn(String)>,
}

/// Maximum consecutive turns before yielding to other actors.
const TURNS_MAX: usize = 16;

/// Delay before retrying a load when the journal's read queue is full.
const LOAD_PAUSE: Duration = Duration::from_millis(5);

/// While loaded commands of this size wait in the mailbox, further ones are dropped and loaded again. A peer that catches
/// up asks for many at once, and their size is unknown until the journal has read them.
const LOADED_BYTES_MAX: usize = 16 << 20;

struct HeldReply {
    after: BatchNumber,
    reply: StoreReply,
}

/// The actor that runs one command store.
pub struct CommandStoreActor<L>(Rc<RefCell<Runner<L>>>);

/// The actor's state, which a [`DirectStore`] shares.
struct Runner<L> {
    store: StoreId,
    machine: CommandStore<NoHooks>,
    rows: StoreRows,
    log: L,
    clock: Arc<NodeClock>,
    callbacks: StoreCallbacks,
    effects: Effects,
    /// The answers of the row cache, for the next turn.
    answers: Inbox<StoreInput>,
    /// Replies waiting for fsync. Requesters wait for them, so the cluster's in-flight transactions bound their number.
    held: VecDeque<HeldReply>,
    /// The journal end position of each batch that is not yet durable.
    batches: VecDeque<(BatchNumber, Position)>,
    durable: BatchNumber,
    free: StoreReplies,
    progress_checks: Vec<ProgressCheck>,
    loads: Vec<TxnId>,
    /// The size of the loaded commands in the mailbox.
    loaded_bytes: Arc<AtomicUsize>,
    armed: Option<(Micros, SpawnHandle)>,
    budget: Budget,
    recordings: recording::Recordings,
    has_failed: bool,
}

impl<L: Log> CommandStoreActor<L> {
    /// Creates the actor for a replayed store and its rows.
    pub fn new(
        store: StoreId,
        machine: CommandStore<NoHooks>,
        rows: StoreRows,
        log: L,
        clock: Arc<NodeClock>,
        callbacks: StoreCallbacks,
    ) -> Self {
        Self(Rc::new(RefCell::new(Runner {
            store,
            durable: machine.appended(),
            machine,
            rows,
            log,
            clock,
            callbacks,
            effects: Effects::default(),
            answers: Vec::new(),
            held: VecDeque::new(),
            batches: VecDeque::new(),
            free: Vec::new(),
            progress_checks: Vec::new(),
            loads: Vec::new(),
            loaded_bytes: Arc::default(),
            armed: None,
            budget: Budget::default(),
            recordings: recording::Recordings::default(),
            has_failed: false,
        })))
    }

    fn process(&self, mut inbox: Inbox<StoreInput>, ctx: &mut Context<Self>) {
        let runner = &mut *self.0.borrow_mut();
        runner.process(&mut inbox, || ctx.address());
        if runner.has_failed {
            return;
        }
        runner.ask_loads(ctx);
        if runner.answers.is_empty() {
            runner.arm(ctx);
            runner.budget.spend(ctx);
        } else {
            ctx.notify(Tell(inbox));
            runner.budget.exhaust(ctx);
        }
    }
}

type Address<L> = Addr<CommandStoreActor<L>>;

impl<L: Log> Runner<L> {
    /// Steps the state machine up to `TURNS_MAX` times, appends one journal batch, and sends the replies that are not
    /// waiting for fsync. Leaves `inbox` empty.
    fn process(&mut self, inbox: &mut Inbox<StoreInput>, address: impl Fn() -> Address<L>) {
        if self.has_failed {
            return inbox.clear();
        }
        let before = self.machine.appended();
        let held_before = self.held.len();
        for _ in 0..TURNS_MAX {
            inbox.append(&mut self.answers);
            self.turn(inbox);
            if self.has_failed || (self.answers.is_empty() && self.machine.next_wakeup() != Some(Micros(0))) {
                break;
            }
        }
        let is_urgent = crate::needs_prompt_sync(self.held.range(held_before..).map(|held| &held.reply.reply.verb));
        // A failed turn must not be persisted: it may mark a write as applied that never reached the rows.
        if !self.has_failed && self.machine.appended() > before {
            self.commit(is_urgent);
        } else if is_urgent {
            self.log.hasten();
        }
        if self.has_failed {
            return;
        }
        self.flush_rows(address);
        self.flush();
    }

    fn turn(&mut self, inbox: &mut Inbox<StoreInput>) {
        let mut effects = std::mem::take(&mut self.effects);
        effects.restart(self.machine.appended());
        self.machine.drain_inbox((self.callbacks.now)(), &self.clock, inbox, &mut effects);
        for effect in effects.drain() {
            self.perform(effect);
        }
        self.effects = effects;
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Append { txn_id, diff } => {
                let body = self.machine.journalled_body(txn_id, &diff);
                let pushed = if self.machine.is_shared(txn_id, &diff) {
                    let route = self.machine.journalled_route(txn_id, &diff);
                    self.log.push_shared(self.store, txn_id, &diff, body, route)
                } else {
                    self.log.push(self.store, txn_id, &diff, body)
                };
                self.check(pushed);
            }
            Effect::Reply { to, ticket, reply, after } => {
                invariant!(after <= self.machine.appended(), "a reply waits only for a batch that has been appended");
                let reply = StoreReply { to, ticket, reply };
                // A vote or a promise that left before its record was durable could be contradicted after a crash.
                if after <= self.durable {
                    self.free.push(reply)
                } else {
                    self.held.push_back(HeldReply { after, reply })
                }
            }
            Effect::QueryRows(query) => match self.rows.query(query) {
                Some(Ok(answer)) => self.answers.push(StoreInput::Rows(answer)),
                Some(Err(error)) => self.check(Err(error.fatal_message())),
                None => {}
            },
            Effect::WriteRows { at, writes } => self.write(at, &writes),
            Effect::Load { txn_id } => self.loads.push(txn_id),
            Effect::ProgressCheck(progress_check) => self.progress_checks.push(progress_check),
            Effect::Note(note) => (self.callbacks.note)(note),
            Effect::Fatal { why } => self.check(Err(why)),
            Effect::Send { .. }
            | Effect::Answer { .. }
            | Effect::Again { .. }
            | Effect::Listed { .. }
            | Effect::Propagate(_) => {
                self.check(Err(format!(
                    "internal error: command store {} emitted a coordinator effect; please report this bug",
                    self.store
                )));
            }
        }
    }

    fn commit(&mut self, is_urgent: bool) {
        let committed = self.log.commit(is_urgent);
        match committed {
            Ok(position) => {
                paranoid!(
                    self.batches.back().is_none_or(|(_, last)| *last <= position),
                    "batches become durable in the order of their appends"
                );
                self.batches.push_back((self.machine.appended(), position));
            }
            Err(why) => self.check(Err(why)),
        }
    }

    /// Stops the node on the first error. The store is then ahead of its journal and must send no more replies.
    fn check(&mut self, done: Result<(), String>) {
        if let Err(why) = done
            && !self.has_failed
        {
            self.has_failed = true;
            (self.callbacks.fatal)(why);
        }
    }

    fn on_durable(&mut self, upto: Position) {
        while let Some(&(batch, position)) = self.batches.front()
            && position <= upto
        {
            invariant!(batch > self.durable, "the durable batch number only rises");
            self.durable = batch;
            self.batches.pop_front();
        }
        paranoid!(self.held.iter().is_sorted_by_key(|held| held.after), "held replies are not in journal order");
        let count = self.held.partition_point(|held| held.after <= self.durable);
        self.free.extend(self.held.drain(..count).map(|held| held.reply));
        invariant!(
            self.held.is_empty() || !self.batches.is_empty(),
            "a held reply waits for a batch that is not durable"
        );
    }

    fn flush(&mut self) {
        if !self.free.is_empty() {
            (self.callbacks.replies)(self.free.split_off(0));
        }
        if !self.progress_checks.is_empty() {
            (self.callbacks.progress_checks)(std::mem::take(&mut self.progress_checks));
        }
    }

    fn ask_loads(&mut self, ctx: &mut Context<CommandStoreActor<L>>) {
        while let Some(txn_id) = self.loads.pop() {
            let to = ctx.address();
            let loaded_bytes = Arc::clone(&self.loaded_bytes);
            let answer = Box::new(move |found: Result<Command, String>| {
                let found = found.map(|command| count_loaded(&loaded_bytes, command));
                to.do_send(Tell(LoadAnswer { txn_id, found }));
            });
            let asked = self.log.load(self.store, txn_id, answer);
            match asked {
                Ok(true) => {}
                Ok(false) => {
                    self.loads.push(txn_id);
                    ctx.run_later(LOAD_PAUSE, |store, ctx| store.0.borrow_mut().ask_loads(ctx));
                    return;
                }
                Err(why) => return self.check(Err(why)),
            }
        }
    }

    /// The next wake-up, unless the timer fires by then.
    fn unarmed_wakeup(&self) -> Option<Micros> {
        self.machine.next_wakeup().filter(|due| self.armed.is_none_or(|(armed, _)| *due < armed))
    }

    /// Sets the single timer to the earliest wake-up. A timer that fires early only costs an empty turn.
    fn arm(&mut self, ctx: &mut Context<CommandStoreActor<L>>) {
        let Some(due) = self.unarmed_wakeup() else { return };
        if let Some((_, handle)) = self.armed.take() {
            ctx.cancel_future(handle);
        }
        let wait = due - (self.callbacks.now)().mono;
        let handle = ctx.run_later(Duration::from_micros(wait.0), |store, ctx| {
            store.0.borrow_mut().armed = None;
            store.process(Vec::new(), ctx);
        });
        self.armed = Some((due, handle));
    }
}

impl<L: Log> Actor for CommandStoreActor<L> {
    type Context = Context<Self>;
}

impl<L: Log> Handler<Tell<Inbox<StoreInput>>> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Tell(inbox): Tell<Inbox<StoreInput>>, ctx: &mut Context<Self>) {
        self.process(inbox, ctx);
    }
}

impl<L: Log> Handler<Tell<Durable>> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Tell(Durable(upto)): Tell<Durable>, _: &mut Context<Self>) {
        let runner = &mut *self.0.borrow_mut();
        if !runner.has_failed {
            runner.on_durable(upto);
            runner.flush();
        }
    }
}

/// A command loaded from the journal.
struct LoadAnswer {
    txn_id: TxnId,
    /// With its size; `None` if the mailbox had no space for it.
    found: Result<Option<(Command, usize)>, String>,
}

/// Adds the size of `command` to `loaded_bytes`, unless those are at their limit.
fn count_loaded(loaded_bytes: &AtomicUsize, command: Command) -> Option<(Command, usize)> {
    let bytes = command.txn().map_or(0, |txn| txn.body.bytes.len()) + command.outcome().map_or(0, |of| of.len_bytes());
    loaded_bytes.try_update(Relaxed, Relaxed, |held| (held < LOADED_BYTES_MAX).then_some(held + bytes)).ok()?;
    Some((command, bytes))
}

impl<L: Log> Handler<Tell<LoadAnswer>> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Tell(LoadAnswer { txn_id, found }): Tell<LoadAnswer>, ctx: &mut Context<Self>) {
        match found {
            Ok(Some((command, bytes))) => {
                self.0.borrow().loaded_bytes.fetch_sub(bytes, Relaxed);
                self.process(vec![StoreInput::Loaded { txn_id, command: Box::new(command) }], ctx);
            }
            Ok(None) => {
                self.0.borrow_mut().loads.push(txn_id);
                self.process(Vec::new(), ctx);
            }
            Err(why) => self.0.borrow_mut().check(Err(why)),
        }
    }
}
