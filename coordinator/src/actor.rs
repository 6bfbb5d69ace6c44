//! The actor around a [`Coordinator`]. It feeds the state machine one batch at a time and performs its effects in
//! order.
//!
//! The actor makes no protocol decisions. New transactions arrive through a [`RequestQueue`] instead of the mailbox, because
//! their completion callbacks are not `Send`.

mod load;

pub use crate::Submission;
use crate::{CatchUpStatus, Coordinator, CoordinatorConfig, CoordinatorInput, CoordinatorSnapshot};
use actix::{Actor, AsyncContext, Context, Handler, Message, MessageResult, SpawnHandle};
use load::LoadMeter;
use protocol::message::{ListKeys, Message as PeerMessage, RangeRead, Reply, ReplyVerb};
use protocol::{
    BatchNumber, Blob, Budget, ClientOutcome, Effect, Effects, Inbox, Machine, Micros, NoHooks, NodeClock, NodeId,
    NodeSet, NotApplied, Note, Now, Propagate, RequestId, Tell, TxnId, TxnTrace,
};
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Receives a transaction's outcome, and its trace if one was requested. Called once, on the actor's thread.
pub type Completion = Box<dyn FnOnce(Option<TxnId>, ClientOutcome, Option<Box<TxnTrace>>)>;

/// The arguments of a [`Completion`].
type CompletionArgs = (Option<TxnId>, ClientOutcome, Option<Box<TxnTrace>>);

/// Receives the listed partitions, or the reason why listing failed. Called once, on the actor's thread.
pub type Listed = Box<dyn FnOnce(Result<RangeRead, NotApplied>)>;

/// The queue of client requests and their completion callbacks. The client port and the actor share it on one thread.
///
/// Its size is bounded by the client port's permits: each permit has at most one request here.
#[derive(Default)]
pub struct RequestQueue {
    inner: RefCell<RequestQueueInner>,
}

#[derive(Default)]
struct RequestQueueInner {
    last: u64,
    begins: Inbox<CoordinatorInput>,
    completions: FxHashMap<RequestId, Completion>,
    listings: FxHashMap<RequestId, Listed>,
}

impl RequestQueue {
    /// Queues a transaction. Returns true if the queue was empty; the caller must then send [`Submitted`] to the actor.
    pub fn submit(
        &self,
        Submission { kind, keys, body, is_traced, stamp }: Submission,
        completion: Completion,
    ) -> bool {
        let mut request_queue = self.inner.borrow_mut();
        let request = request_queue.next();
        request_queue.completions.insert(request, completion);
        request_queue.begins.push(CoordinatorInput::Begin { request, kind, keys, body, is_traced, stamp });
        request_queue.begins.len() == 1
    }

    /// Like [`RequestQueue::submit`], for [`CoordinatorInput::BeginNear`].
    pub fn submit_near(&self, submission: Submission, completion: Completion) -> bool {
        let mut request_queue = self.inner.borrow_mut();
        let request = request_queue.next();
        request_queue.completions.insert(request, completion);
        request_queue.begins.push(CoordinatorInput::BeginNear(request, submission));
        request_queue.begins.len() == 1
    }

    /// Queues a key listing. The return value is as for [`RequestQueue::submit`].
    pub fn list(&self, list: ListKeys, body: Option<Blob>, names_deps: bool, listed: Listed) -> bool {
        let mut request_queue = self.inner.borrow_mut();
        let request = request_queue.next();
        request_queue.listings.insert(request, listed);
        request_queue.begins.push(CoordinatorInput::List { request, list, body, names_deps });
        request_queue.begins.len() == 1
    }

    /// Queues a lookup of a transaction's outcome. The return value is as for [`RequestQueue::submit`].
    pub fn ask(&self, txn_id: TxnId, completion: Completion) -> bool {
        let mut request_queue = self.inner.borrow_mut();
        let request = request_queue.next();
        request_queue.completions.insert(request, completion);
        request_queue.begins.push(CoordinatorInput::Ask { request, txn_id });
        request_queue.begins.len() == 1
    }

    /// Number of requests that are waiting for an outcome.
    pub fn waiting(&self) -> usize {
        self.inner.borrow().completions.len()
    }

    fn take_begins(&self) -> Inbox<CoordinatorInput> {
        std::mem::take(&mut self.inner.borrow_mut().begins)
    }

    fn take_completion(&self, request: RequestId) -> Option<Completion> {
        self.inner.borrow_mut().completions.remove(&request)
    }

    fn take_listing(&self, request: RequestId) -> Option<Listed> {
        self.inner.borrow_mut().listings.remove(&request)
    }
}

impl RequestQueueInner {
    fn next(&mut self) -> RequestId {
        self.last += 1;
        RequestId(self.last)
    }
}

/// Notifies the actor that the [`RequestQueue`] has queued requests.
#[derive(Clone, Copy, Debug)]
pub struct Submitted;

/// The coordinator's outgoing messages to other nodes and to the local stores.
#[derive(Debug, Default)]
pub struct Output {
    /// Messages with their recipients, which may include this node.
    pub sends: Vec<(NodeSet, PeerMessage)>,
    /// Decisions learned from other replicas, for the local stores.
    pub propagates: Vec<Box<Propagate>>,
    /// This node's `CheckStatus` replies, completed with the coordinator's state.
    pub statuses: Statuses,
}

/// Outgoing `CheckStatus` replies with their recipients. They pass through the coordinator, which adds its own state.
pub type Statuses = Vec<(NodeId, Reply)>;

/// Requests the number of active and queued coordinations.
#[derive(Clone, Copy, Debug)]
pub struct CountCoordinations;

impl Message for CountCoordinations {
    type Result = usize;
}

/// Asks whether this node has caught up with its peers.
#[derive(Clone, Copy, Debug)]
pub struct GetCatchUpStatus;

impl Message for GetCatchUpStatus {
    type Result = CatchUpStatus;
}

/// Requests a status snapshot for monitoring. No protocol decision may depend on it.
#[derive(Clone, Copy, Debug)]
pub struct GetSnapshot {
    /// Maximum number of coordinations to list.
    pub most: usize,
}

impl Message for GetSnapshot {
    type Result = CoordinatorSnapshot;
}

/// The callbacks through which the coordinator reaches the rest of the node.
pub struct CoordinatorCallbacks {
    /// Receives outgoing messages synchronously.
    pub output: Box<dyn Fn(Output)>,
    /// Reads the clocks.
    pub now: Rc<dyn Fn() -> Now>,
    /// Receives events for metrics.
    pub note: Rc<dyn Fn(Note)>,
    /// Called after each turn with the remaining admission capacity, and the error for requests beyond it.
    pub capacity: Box<dyn Fn(usize, NotApplied)>,
    /// Stops the node after an unrecoverable error.
    pub fatal: Rc<dyn Fn(String)>,
}

/// The actor that runs the coordinations of one worker.
pub struct CoordinatorActor {
    machine: Coordinator<NoHooks>,
    request_queue: Rc<RequestQueue>,
    clock: Arc<NodeClock>,
    callbacks: CoordinatorCallbacks,
    effects: Effects,
    output: Output,
    answers: Vec<(RequestId, CompletionArgs)>,
    listings: Vec<(RequestId, Result<RangeRead, NotApplied>)>,
    armed: Option<(Micros, SpawnHandle)>,
    budget: Budget,
    /// Whether another thread runs an execution.
    is_computing: bool,
    load: LoadMeter,
}

impl CoordinatorActor {
    /// Creates an actor that runs `machine` and takes client requests from `request_queue`.
    pub fn new(
        mut machine: Coordinator<NoHooks>,
        request_queue: Rc<RequestQueue>,
        clock: Arc<NodeClock>,
        callbacks: CoordinatorCallbacks,
    ) -> Self {
        machine.offload_computations();
        Self {
            machine,
            request_queue,
            clock,
            callbacks,
            effects: Effects::default(),
            output: Output::default(),
            answers: Vec::new(),
            listings: Vec::new(),
            armed: None,
            budget: Budget::default(),
            is_computing: false,
            load: LoadMeter::default(),
        }
    }

    fn process(&mut self, inbox: Inbox<CoordinatorInput>, ctx: &mut Context<Self>) {
        let mut effects = std::mem::take(&mut self.effects);
        effects.restart(BatchNumber::default());
        let now = (self.callbacks.now)();
        if let Some((busy, elapsed)) = self.load.report(now.mono) {
            self.machine.observe_load(busy, elapsed);
        }
        self.machine.turn(now, &self.clock, inbox, &mut effects);
        for effect in effects.drain() {
            self.perform(effect);
        }
        self.effects = effects;
        let (capacity, why) = self.machine.capacity(now);
        (self.callbacks.capacity)(capacity, why);
        self.flush();
        self.answer();
        if !self.is_computing
            && let Some(computation) = self.machine.next_computation()
        {
            self.is_computing = true;
            let own = ctx.address();
            tokio::task::spawn_blocking(move || own.do_send(Tell(Computed(computation.run()))));
        }
        self.arm(ctx);
        self.budget.spend(ctx);
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Send { to, message } => self.output.sends.push((to, message)),
            Effect::Propagate(propagate) => self.output.propagates.push(propagate),
            Effect::Answer { request, txn_id, outcome, txn_trace } => {
                self.answers.push((request, (txn_id, outcome, txn_trace)));
            }
            Effect::Listed { request, listed } => self.listings.push((request, listed)),
            Effect::Note(note) => (self.callbacks.note)(note),
            Effect::Fatal { why } => (self.callbacks.fatal)(why),
            // The actor tracks requests by request id, which a retry does not change.
            Effect::Again { .. } => {}
            Effect::Append { .. }
            | Effect::Reply { .. }
            | Effect::Load { .. }
            | Effect::QueryRows(_)
            | Effect::WriteRows { .. }
            | Effect::ProgressCheck(_) => (self.callbacks.fatal)(
                "internal error: the coordinator emitted a command store effect; please report this bug".to_owned(),
            ),
        }
    }

    fn flush(&mut self) {
        let Output { sends, propagates, statuses } = &self.output;
        if !(sends.is_empty() && propagates.is_empty() && statuses.is_empty()) {
            (self.callbacks.output)(std::mem::take(&mut self.output));
        }
    }

    /// Runs the completion callbacks. This comes last, so that a client's next request cannot overtake the messages
    /// sent for its previous one.
    fn answer(&mut self) {
        for (request, (txn_id, outcome, txn_trace)) in std::mem::take(&mut self.answers) {
            if let Some(complete) = self.request_queue.take_completion(request) {
                complete(txn_id, outcome, txn_trace);
            }
        }
        for (request, listed) in std::mem::take(&mut self.listings) {
            if let Some(complete) = self.request_queue.take_listing(request) {
                complete(listed);
            }
        }
    }

    /// Sets the single timer to the earliest wake-up. A timer that fires early only costs an empty turn.
    fn arm(&mut self, ctx: &mut Context<Self>) {
        let Some(due) = self.machine.next_wakeup() else { return };
        if self.armed.is_some_and(|(armed, _)| armed <= due) {
            return;
        }
        if let Some((_, handle)) = self.armed.take() {
            ctx.cancel_future(handle);
        }
        let wait = due - (self.callbacks.now)().mono;
        let handle = ctx.run_later(Duration::from_micros(wait.0), |coordinator, ctx| {
            coordinator.armed = None;
            coordinator.process(Vec::new(), ctx);
        });
        self.armed = Some((due, handle));
    }
}

impl Actor for CoordinatorActor {
    type Context = Context<Self>;
}

impl Handler<Tell<Inbox<CoordinatorInput>>> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, Tell(inbox): Tell<Inbox<CoordinatorInput>>, ctx: &mut Context<Self>) {
        self.process(inbox, ctx);
    }
}

impl Handler<Tell<CoordinatorConfig>> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, Tell(config): Tell<CoordinatorConfig>, ctx: &mut Context<Self>) {
        self.machine.reconfigure(&config);
        self.process(Vec::new(), ctx);
    }
}

/// The result of the execution that another thread has run.
struct Computed(CoordinatorInput);

impl Handler<Tell<Computed>> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, Tell(Computed(input)): Tell<Computed>, ctx: &mut Context<Self>) {
        self.is_computing = false;
        self.process(vec![input], ctx);
    }
}

impl Handler<Tell<Submitted>> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, _: Tell<Submitted>, ctx: &mut Context<Self>) {
        let begins = self.request_queue.take_begins();
        self.process(begins, ctx);
    }
}

impl Handler<Tell<Statuses>> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, Tell(statuses): Tell<Statuses>, _: &mut Context<Self>) {
        for (to, mut reply) in statuses {
            if let ReplyVerb::CheckStatusReply(status) = &mut reply.verb {
                self.machine.complete_status(reply.txn_id, to, status);
            }
            self.output.statuses.push((to, reply));
        }
        self.flush();
    }
}

impl Handler<CountCoordinations> for CoordinatorActor {
    type Result = usize;

    fn handle(&mut self, _: CountCoordinations, _: &mut Context<Self>) -> usize {
        self.machine.len()
    }
}

impl Handler<GetCatchUpStatus> for CoordinatorActor {
    type Result = MessageResult<GetCatchUpStatus>;

    fn handle(&mut self, _: GetCatchUpStatus, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.machine.catch_up_status())
    }
}

impl Handler<GetSnapshot> for CoordinatorActor {
    type Result = MessageResult<GetSnapshot>;

    fn handle(&mut self, GetSnapshot { most }: GetSnapshot, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.machine.snapshot(most))
    }
}
