//! The queues of the workers' actors. All that reaches an actor from outside passes through its queue, in one order.

use super::actor::{QuorumActor, Wake};
use super::part::Part;
use crate::lock::lock;
use actix::Addr;
use protocol::{Epoch, NodeId};
use quorum::message::Message;
use quorum::{Counts, Effect, Evidence, Input, Outcome, Sealed, Slices, Verified};
use row_store::JobResult;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::oneshot;

/// A peer's message is dropped while this many bytes of them wait for a worker. All other jobs belong to a request that
/// the client port or a state machine has admitted.
const MESSAGE_BYTES_MAX: usize = 128 << 20;

/// The limit for the notices of dropped messages, which come when the queue is full.
const NOTICE_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (16 << 20);

/// What a message counts for besides its bytes.
const MESSAGE_COST: usize = 256;

/// Work for an actor. A `usize` is the index of a store.
pub(super) enum Job {
    Input(Input),
    /// A peer's message, and the epoch in which it was sent.
    Message(NodeId, Epoch, Message),
    /// The outcome of a submission of this worker.
    Answer(u64, Outcome),
    /// Another slice's read or write of a partition of this one.
    Perform(Effect, Option<Sealed>),
    Read(usize, Vec<JobResult>),
    Verified(usize, Verified),
    /// The responses that were signed or verified.
    Computed(Vec<Input>),
    /// The stored evidence.
    Evidence(Vec<Evidence>),
    Failed(String),
    Visit(Box<dyn FnOnce(&mut QuorumActor) + Send>),
}

#[derive(Default)]
struct Queue {
    jobs: Vec<Job>,
    message_bytes: usize,
    /// Set once the actor has ended.
    is_closed: bool,
}

#[repr(align(128))]
struct Inbox {
    queue: Mutex<Queue>,
    actor: Addr<QuorumActor>,
    counts: Mutex<Counts>,
}

/// The queues and counters of all slices, usable on any thread.
pub(super) struct Inboxes {
    pub(super) slices: Slices,
    inboxes: Vec<Inbox>,
    dropped: AtomicU64,
}

impl Inboxes {
    pub(super) fn new(actors: Vec<Addr<QuorumActor>>) -> Self {
        let inbox = |actor| Inbox { queue: Mutex::default(), actor, counts: Mutex::default() };
        let slices = Slices::new(actors.len());
        Self { slices, inboxes: actors.into_iter().map(inbox).collect(), dropped: AtomicU64::new(0) }
    }

    pub(super) fn push(&self, slice: usize, job: Job) {
        self.push_sized(slice, job, 0, usize::MAX);
    }

    /// Queues `input` for the slices that it concerns.
    pub(super) fn give(&self, input: Input) {
        self.slices.distribute(input, |slice, input| self.push(slice, Job::Input(input)));
    }

    /// Queues a message of `size` bytes. Returns false if the queue is full.
    pub(super) fn deliver(&self, from: NodeId, epoch: Epoch, message: Message, size: usize) -> bool {
        let slice = self.slices.of_message(&message);
        let limit = if matches!(message, Message::Dropped { .. }) { NOTICE_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        self.push_sized(slice, Job::Message(from, epoch, message), size + MESSAGE_COST, limit)
    }

    /// Returns false if `limit` bytes of messages are waiting.
    fn push_sized(&self, slice: usize, job: Job, message_bytes: usize, limit: usize) -> bool {
        let mut queue = lock(&self.inboxes[slice].queue);
        if queue.is_closed {
            return true;
        }
        if queue.message_bytes >= limit {
            return false;
        }
        queue.message_bytes += message_bytes;
        queue.jobs.push(job);
        let is_first = queue.jobs.len() == 1;
        drop(queue);
        if is_first {
            self.wake(slice);
        }
        true
    }

    pub(super) fn count_dropped(&self) {
        self.dropped.fetch_add(1, Relaxed);
    }

    /// The messages to and from peers that the node has dropped.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    /// Makes the actor of `slice` take a turn.
    pub(super) fn wake(&self, slice: usize) {
        self.inboxes[slice].actor.do_send(Wake);
    }

    /// Exchanges the empty `jobs` for those of `slice`.
    pub(super) fn take(&self, slice: usize, jobs: &mut Vec<Job>) {
        let mut queue = lock(&self.inboxes[slice].queue);
        queue.message_bytes = 0;
        std::mem::swap(&mut queue.jobs, jobs);
    }

    /// Drops the jobs of `slice` from now on, so that no visit waits for ever.
    pub(super) fn close(&self, slice: usize) {
        let closed = Queue { is_closed: true, ..Queue::default() };
        let old = std::mem::replace(&mut *lock(&self.inboxes[slice].queue), closed);
        drop(old);
    }

    /// Queues `visit` at once. The result is `None` if the actor has ended.
    pub(super) fn visit<T: Send + 'static, F: FnOnce(&mut QuorumActor) -> T + Send + 'static>(
        &self,
        slice: usize,
        visit: F,
    ) -> impl Future<Output = Option<T>> + use<T, F> {
        let (sender, receiver) = oneshot::channel();
        // The waiting task may have been cancelled.
        self.push(slice, Job::Visit(Box::new(move |actor| drop(sender.send(visit(actor))))));
        async { receiver.await.ok() }
    }

    /// Like [`Self::visit`], for a slice's part of an open store once its rows have all earlier writes.
    pub(super) fn visit_part<T: Send + 'static, F: FnOnce(&mut Part) -> T + Send + 'static>(
        &self,
        slice: usize,
        index: usize,
        visit: F,
    ) -> impl Future<Output = Option<T>> + use<T, F> {
        let (sender, receiver) = oneshot::channel();
        let visit = Box::new(move |part: &mut Part| drop(sender.send(visit(part))));
        self.push(slice, Job::Visit(Box::new(move |actor| actor.visit_part(index, visit))));
        async { receiver.await.ok() }
    }

    pub(super) fn set_counts(&self, slice: usize, counts: Counts) {
        *lock(&self.inboxes[slice].counts) = counts;
    }

    /// The counters of each slice.
    pub(super) fn counts(&self) -> Vec<Counts> {
        self.inboxes.iter().map(|inbox| lock(&inbox.counts).clone()).collect()
    }
}
