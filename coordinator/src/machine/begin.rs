//! Admits a client transaction and starts it, immediately or after it has waited in a queue.

use super::pre_accept::PreAccepting;
use super::privileged::FastPaths;
use super::queues::{Admission, Arrival, Crowd, Limits, Queues};
use super::stopwatch::Stopwatch;
use super::{Coordinator, CoordinatorConfig, Phase, Reading, Subject};
use crate::Submission;
use protocol::{
    Cardinality, ClientOutcome, Domain, Effect, Effects, Hooks, Key, Micros, Mutant, NodeClock, NotApplied, Note, Now,
    RequestId, Route, Shed, Txn, TxnId, TxnKind, TxnShape, TxnTrace, invariant,
};

use smallvec::SmallVec;

/// A request may be queued for the client deadline divided by this. The remaining time is needed to run it.
const QUEUE_SHARE: u64 = 2;
/// A request is rejected on arrival if its estimated wait in one queue exceeds the client deadline divided by this.
const WAIT_SHARE: u64 = 8;

impl CoordinatorConfig {
    /// How long a request may be queued. A retry needs at least this much time before its deadline.
    pub(super) fn queue_timeout(&self) -> Micros {
        Micros(self.client_deadline.0 / QUEUE_SHARE)
    }

    /// The time that a member of a bundle needs before its deadline to run again. It is less than a retry needs, because
    /// the member has not failed by itself.
    pub(super) fn rerun_time(&self) -> Micros {
        self.rpc_timeout.min(self.queue_timeout())
    }
}

impl<H: Hooks> Coordinator<H> {
    /// The arrival of a new request.
    pub(super) fn arrival(&self, now: Now, request: RequestId, submission: Submission) -> Arrival {
        let Submission { kind, keys, body, is_traced, stamp } = submission;
        Arrival {
            request,
            kind,
            txn_trace: is_traced.then(|| Box::new(TxnTrace::begin(now.mono, keys.len()))),
            keys,
            body,
            stamp,
            arrived_at: now.mono,
            deadline: now.mono + self.config.client_deadline,
            is_retry: false,
            was_bundled: false,
            is_ephemeral: false,
            class: None,
            held: 0,
        }
    }

    /// Starts, queues or rejects a new client transaction.
    pub(super) fn arrive(&mut self, turn: (Now, &NodeClock), out: &mut Effects, mut arrival: Arrival) {
        let in_flight = self.live_count.max(self.queues.active_count()) + self.queues.len();
        if in_flight >= self.config.in_flight_max && !arrival.was_bundled {
            return refuse(out, arrival.request, NotApplied::Overloaded);
        }
        if arrival.keys.is_empty() {
            return refuse(out, arrival.request, NotApplied::Misplaced);
        }
        arrival.keys.sort_unstable();
        arrival.keys.dedup();
        arrival.is_ephemeral = self.is_ephemeral(&arrival);
        arrival.class = self.class_of(&arrival);
        match self.queues.enter(arrival) {
            Admission::Now(arrival) => self.begin_or_join(turn, out, arrival),
            Admission::Later => {}
            Admission::Never(arrival, crowd) => self.shed(out, arrival.request, crowd),
        }
    }

    /// Rejects queued transactions that have timed out, and starts those for which there is capacity.
    pub(super) fn begin_waiting(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        while let Some((arrival, crowd)) = self.queues.expire(self.config.queue_timeout(), turn.0.mono) {
            self.shed(out, arrival.request, crowd);
        }
        while turn.1.can_issue(turn.0)
            && let Some(arrival) = self.queues.next(turn.0.mono)
        {
            self.begin_or_join(turn, out, arrival);
        }
        self.begin_bundles(turn, out);
        if self.queues.has_freed() {
            self.arrivals.wait_for_clock(turn.0.mono);
        }
    }

    /// Retries transactions that another node invalidated. After a process pause, this may have to wait for a clock
    /// reservation.
    pub(super) fn start_retries(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        let can_issue = turn.1.can_issue(turn.0);
        for arrival in std::mem::take(&mut self.retries) {
            if can_issue {
                self.arrive(turn, out, arrival);
            } else if self.has_time_to_retry(&arrival, turn.0) {
                self.retries.push(arrival);
            } else {
                refuse(out, arrival.request, NotApplied::Invalidated);
            }
        }
        if !self.retries.is_empty() {
            self.arrivals.wait_for_clock(turn.0.mono);
        }
    }

    /// Whether a retry has enough time left. If not, the client gets a definite "not applied" instead of risking a
    /// timeout.
    fn has_time_to_retry(&self, arrival: &Arrival, now: Now) -> bool {
        if arrival.was_bundled {
            return now.mono + self.config.rerun_time() < arrival.deadline;
        }
        !arrival.is_retry || now.mono + self.config.queue_timeout() < arrival.deadline
    }

    /// Creates the admission queues for `config`.
    pub(super) fn queues(config: &CoordinatorConfig) -> Queues {
        Queues::new(Self::queue_limits(config))
    }

    /// Takes the timeouts and the limits of admission from `new`. No agreement depends on them. Transactions that have
    /// arrived keep their deadlines and their slots.
    pub fn reconfigure(&mut self, new: &CoordinatorConfig) {
        self.config.slow_pre_accept = new.slow_pre_accept;
        self.config.slow_read = new.slow_read;
        self.config.rpc_timeout = new.rpc_timeout + self.laggards.distances().farthest();
        self.config.client_deadline = new.client_deadline;
        self.config.inform_delay = new.inform_delay;
        self.config.bundle_wait = new.bundle_wait;
        self.config.attempts_max = new.attempts_max;
        self.config.active_max = new.active_max;
        self.config.in_flight_max = new.in_flight_max;
        self.config.key_in_flight_max = new.key_in_flight_max;
        self.config.key_waiting_max = new.key_waiting_max;
        self.queues.set_limits(Self::queue_limits(&self.config));
    }

    fn queue_limits(config: &CoordinatorConfig) -> Limits {
        Limits {
            key_active_max: config.key_in_flight_max,
            key_shared_max: config.key_in_flight_max.max(config.bundle_max),
            key_waiting_max: config.key_waiting_max,
            active_max: config.active_max,
            wait_max: Micros(config.client_deadline.0 / WAIT_SHARE),
        }
    }

    /// When the oldest queued transaction times out.
    pub(super) fn queue_due(&self) -> Option<Micros> {
        self.queues.oldest_arrival().map(|arrived_at| arrived_at + self.config.queue_timeout())
    }

    /// The number of transactions that can be admitted before the next turn, and the error for any beyond that.
    pub fn capacity(&self, now: Now) -> (usize, NotApplied) {
        let (capacity, backlog) = self.queues.capacity(now.mono);
        (capacity, self.shed_error(Crowd { backlog, is_of_worker: true }))
    }

    fn shed(&self, out: &mut Effects, request: RequestId, crowd: Crowd) {
        refuse(out, request, self.shed_error(crowd));
    }

    /// The error for a transaction shed by this node. No replica has seen it, so it cannot take effect.
    fn shed_error(&self, Crowd { backlog, is_of_worker }: Crowd) -> NotApplied {
        NotApplied::Shed(Shed { backlog, nodes: [self.config.node].into_iter().collect(), is_of_worker })
    }

    pub(super) fn is_placed(&self, keys: &[Key]) -> bool {
        keys.iter().all(|key| self.config.topology.shard_of(key.routing).is_some_and(|shard| !shard.is_closed))
    }

    fn is_ephemeral(&self, arrival: &Arrival) -> bool {
        arrival.kind == TxnKind::EphemeralRead && self.config.ephemeral_reads && arrival.keys.len() == 1
    }

    /// Refuses a transaction that holds its slots, or the `members` of a bundle.
    fn refuse_admitted(&mut self, out: &mut Effects, arrival: &Arrival, members: &[Arrival], why: &NotApplied) {
        for one in if members.is_empty() { std::slice::from_ref(arrival) } else { members } {
            self.queues.leave(one.counted());
            refuse(out, one.request, why.clone());
        }
    }

    /// Starts `arrival`. If it is a bundle, its `members` hold the slots.
    pub(super) fn begin(
        &mut self,
        turn: (Now, &NodeClock),
        out: &mut Effects,
        arrival: Arrival,
        mut members: Vec<Arrival>,
    ) {
        invariant!(arrival.held == arrival.counted().len(), "a transaction starts with a slot at each of its keys");
        if !self.has_time_to_retry(&arrival, turn.0) {
            return self.refuse_admitted(out, &arrival, &members, &NotApplied::Invalidated);
        }
        let Arrival { request, kind, arrived_at, deadline, is_retry, is_ephemeral, .. } = arrival;
        let is_placed = self.is_placed(&arrival.keys);
        if !is_placed && members.is_empty() {
            return self.refuse_admitted(out, &arrival, &[], &NotApplied::Misplaced);
        }
        let groups = super::reshape::groups(&self.config, &self.hooks, self.config.topology.epoch(), &arrival.keys);
        // While the members were queued, a keyspace may have been dropped or their replicas may have come to differ.
        let is_outdated = |member: &Arrival| member.class.is_some_and(|of| of.epoch != self.config.topology.epoch());
        let needs_two_readers = || groups.iter().any(|group| group.keys.len() < arrival.keys.len());
        if members.first().is_some_and(|first| is_outdated(first) || !is_placed || is_ephemeral && needs_two_readers())
        {
            for member in members {
                self.begin(turn, out, member, Vec::new());
            }
            return;
        }
        // A privileged coordinator waits for its own vote and read.
        let is_slow = self.laggards.suspicions().slow_readers.contains(self.config.node);
        let is_contended = !is_ephemeral && self.slow_keys.contended.first_of(&arrival.keys, turn.0.mono).is_some();
        // With more than three replicas, the recovery of a privileged bundle could have to wait for a blocked conflict.
        let may_be_privileged = !is_ephemeral
            && !is_slow
            // Its own vote would not wait for the lower ids of other regions.
            && !is_contended
            && (!protocol::bundle::can_split(&arrival.body) || groups.iter().all(|group| group.replica_count() == 3));
        let is_stamped = (arrival.stamp.is_some() || members.iter().any(|member| member.stamp.is_some()))
            && !self.hooks.mutant(Mutant::StampedWriteTakesFastQuorum);
        let paths = FastPaths { config: &self.config, groups: &groups, is_stamped };
        let shape = TxnShape {
            domain: Domain::Key,
            kind: if kind == TxnKind::EphemeralRead && !is_ephemeral { TxnKind::Read } else { kind },
            cardinality: if arrival.keys.len() == 1 { Cardinality::One } else { Cardinality::Any },
            medium_path: self.config.medium_path,
            fast_path: if may_be_privileged { paths.choose(&self.laggards) } else { paths.plain() },
        };
        let Some(id) = self.config.current_id(turn, shape) else {
            return self.refuse_admitted(out, &arrival, &members, &NotApplied::Overloaded);
        };
        if let Some(class) = members.first().unwrap_or(&arrival).class {
            self.filling.began(class, id, turn.0.mono);
        }
        let Arrival { keys, body, stamp, mut txn_trace, .. } = arrival;
        let home = self.home(id, &keys);
        let route = Route::of_keys(keys, &home);
        if let Some(txn_trace) = &mut txn_trace
            && arrived_at < turn.0.mono
        {
            txn_trace.enter("queue", arrived_at);
        }
        for member in &mut members {
            out.push(Effect::Note(Note::Bundled));
            if let Some(txn_trace) = member.txn_trace.as_mut().filter(|_| member.arrived_at < turn.0.mono) {
                txn_trace.enter("queue", member.arrived_at);
            }
        }
        if !members.is_empty() {
            out.push(Effect::Note(Note::Bundle));
        }
        let mut subject = Subject::live(id, route, Txn { body }, groups, request, deadline);
        subject.txn_trace = txn_trace;
        subject.stopwatch = Stopwatch::start(arrived_at, turn.0.mono);
        subject.first_deadline = members.iter().map(|member| member.deadline).min().unwrap_or(deadline);
        subject.stamp = stamp;
        subject.members = members;
        subject.holds_slots = true;
        subject.is_retry = is_retry;
        subject.is_contended = is_contended;
        self.live_count += 1;
        self.open(turn, out, subject, |subject, env| match is_ephemeral {
            true => Phase::Read(Reading::start(subject, env)),
            false => Phase::PreAccept(PreAccepting::start(subject, env)),
        });
    }

    /// Chooses the home key. Prefers a key that this node replicates, so that the local progress log watches the
    /// transaction.
    fn home(&self, id: TxnId, keys: &[Key]) -> Key {
        let is_own = |key: &&Key| self.config.topology.replicates(self.config.node, key);
        let own: SmallVec<&Key, 4> = keys.iter().filter(is_own).collect();
        let candidates = if own.is_empty() { keys.iter().collect() } else { own };
        candidates[(id.hlc().0 % candidates.len() as u64) as usize].clone()
    }
}

fn refuse(out: &mut Effects, request: RequestId, why: NotApplied) {
    out.push(Effect::Answer { request, txn_id: None, outcome: ClientOutcome::NotApplied(why), txn_trace: None });
}
