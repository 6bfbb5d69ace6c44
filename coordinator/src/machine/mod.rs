//! The coordinator state machine. It holds all coordinations of one node and routes replies and timers to them.

mod answer;
mod arrivals;
mod await_conflicts;
mod begin;
mod bundles;
mod catch_up;
mod compute;
mod config;
mod contended_keys;
mod delegation;
mod durable_notices;
mod early_read;
mod ephemeral;
mod evidence;
mod execute;
mod failure_domain;
mod filling;
mod first_voters;
mod input;
mod inquire;
mod invalidate;
mod laggards;
mod list;
mod locate;
pub(crate) mod lost;
mod near_read;
mod outcomes;
mod persist;
mod phase;
mod pool;
mod pre_accept;
mod privileged;
mod progress_checks;
mod propose;
mod queues;
mod range;
mod recover;
mod reshape;
mod slow_keys;
mod snapshot;
mod split;
mod stabilise;
mod stopwatch;
mod subject;
mod suspects;
mod sync_point;

use arrivals::Arrivals;
use catch_up::CatchUp;
use durable_notices::DurableNotices;
use ephemeral::Reading;
use laggards::Laggards;
use list::ListingKeys;
use locate::{Closure, Lookup};
use outcomes::RetainedOutcomes;
use phase::{Phase, Transition};
use pool::Pool;
use progress_checks::ProgressChecks;
use queues::{Arrival, Queues};
use range::ReadingRange;
use slow_keys::SlowKeys;
use subject::Subject;

pub use catch_up::CatchUpStatus;
pub use compute::Computation;
pub use config::{CoordinatorConfig, Privileged};
pub use execute::outcome_of;
pub use input::{CoordinatorInput, Submission};
pub use snapshot::{ActiveCoordination, CoordinatorSnapshot};

use protocol::message::{CheckStatusReply, ListKeys, Message, ReplyVerb};
use protocol::{
    Ballot, Blob, Cardinality, Domain, Effect, Effects, Hooks, Inbox, Machine, Micros, Mutant, NodeClock, NodeId,
    NodeSet, NotApplied, Note, Now, RequestId, Route, Scope, Semantics, Status, TimerWheel, TxnId, TxnKind, TxnShape,
    invariant, paranoid,
};
use std::sync::Arc;

#[derive(Debug)]
struct Coordination {
    subject: Subject,
    phase: Phase,
    /// When the timer fires. This may be earlier than the phase needs.
    due: Micros,
}

type CoordinationId = (TxnId, Ballot);

/// The clocks, effect list, settings and shared state that a phase uses during one turn.
struct Env<'a, H> {
    now: Now,
    hlc: &'a NodeClock,
    out: &'a mut Effects,
    config: &'a CoordinatorConfig,
    semantics: &'a dyn Semantics,
    hooks: &'a H,
    durable: &'a mut DurableNotices,
    outcomes: &'a mut RetainedOutcomes,
    laggards: &'a mut Laggards,
    slow_keys: &'a mut SlowKeys,
    retries: &'a mut Vec<Arrival>,
    closure: &'a mut Closure,
    computations: &'a mut Option<compute::Waiting>,
}

impl<H> Env<'_, H> {
    fn send(&mut self, to: NodeSet, message: Message) {
        if !to.is_empty() {
            self.out.push(Effect::Send { to, message });
        }
    }

    fn note(&mut self, note: Note) {
        self.out.push(Effect::Note(note));
    }

    /// A new ballot that outbids `above`; `None` while the clock waits for a reservation.
    fn ballot_above(&self, above: Ballot) -> Option<Ballot>
    where
        H: Hooks,
    {
        if self.hooks.mutant(Mutant::BallotBoundByClock)
            && above.as_timestamp().hlc().0 > (self.now.wall + Micros::from_secs(60)).0
        {
            return None;
        }
        self.hlc.ballot(self.now, above)
    }

    fn learn_route(&self, subject: &mut Subject, route: &Route)
    where
        H: Hooks,
    {
        if subject.scope.route().is_none() {
            subject.groups = reshape::groups(self.config, self.hooks, subject.txn_id.epoch(), route.keys());
            subject.scope = Scope::Full(route.clone());
        }
    }
}

/// The state machine for all coordinations of one node.
pub struct Coordinator<H> {
    config: CoordinatorConfig,
    semantics: Arc<dyn Semantics>,
    hooks: H,
    /// A node runs at most one coordination per transaction.
    coordinations: Pool<Coordination>,
    due: TimerWheel<TxnId>,
    /// Number of coordinations whose client has not been answered.
    live_count: usize,
    arrivals: Arrivals,
    queues: Queues,
    /// The bundles that have not begun.
    forming: Vec<bundles::Forming>,
    filling: filling::Filling,
    progress_checks: ProgressChecks,
    catch_up: CatchUp,
    durable: DurableNotices,
    outcomes: RetainedOutcomes,
    laggards: Laggards,
    slow_keys: SlowKeys,
    /// Client transactions that another node invalidated, to be retried under a new id.
    retries: Vec<Arrival>,
    /// Outcome lookups that wait for a local coordination of the same transaction to end.
    lookups: Vec<Lookup>,
    closure: Closure,
    /// `None` unless the host runs long executions.
    computations: Option<compute::Waiting>,
}

impl<H: Hooks> Coordinator<H> {
    /// Creates an idle coordinator.
    pub fn new(config: CoordinatorConfig, semantics: Arc<dyn Semantics>, hooks: H) -> Self {
        Self {
            queues: Self::queues(&config),
            forming: Vec::new(),
            filling: filling::Filling::default(),
            config,
            semantics,
            hooks,
            coordinations: Pool::new(),
            due: TimerWheel::default(),
            live_count: 0,
            arrivals: Arrivals::default(),
            progress_checks: ProgressChecks::default(),
            catch_up: CatchUp::default(),
            durable: DurableNotices::default(),
            outcomes: RetainedOutcomes::default(),
            laggards: Laggards::default(),
            slow_keys: SlowKeys::default(),
            retries: Vec::new(),
            lookups: Vec::new(),
            closure: Closure::default(),
            computations: None,
        }
    }

    /// Number of active and queued coordinations.
    pub fn len(&self) -> usize {
        let queued = self.queues.len() + self.retries.len() + self.forming.len();
        self.coordinations.len() + queued
    }

    /// Whether no coordination is active or queued.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether this node has applied what its peers had applied at the last comparison.
    pub fn catch_up_status(&self) -> CatchUpStatus {
        self.catch_up.status()
    }

    /// Whether `asker` can leave `id` to this node. If both are only checking its status, the lower node id proceeds,
    /// unless it is cut off from a quorum. It would then keep the nodes that reach one from recovering for ever.
    pub fn is_coordinating(&self, id: TxnId, asker: NodeId) -> bool {
        self.coordinations.get(&id).is_some_and(|work| match &work.phase {
            Phase::Execute(phase) => !phase.is_observing,
            Phase::Locate(_) => false,
            Phase::Inquire(phase) => self.config.node < asker && phase.can_finish_without(&self.laggards.missing()),
            _ => true,
        })
    }

    /// Completes the stores' status reply with whether this node is coordinating `id`, and with the retained outcome if
    /// the stores have none.
    pub fn complete_status(&self, id: TxnId, asker: NodeId, status: &mut CheckStatusReply) {
        status.is_coordinating = self.is_coordinating(id, asker);
        if !status.slices.iter().any(|slice| slice.outcome.is_some() || slice.status == Status::Invalidated) {
            status.slices.extend(self.outcomes.report(id));
        }
    }

    /// For simulation: drops a coordination as a crash would. Returns the client requests that are left unanswered.
    pub fn kill(&mut self, id: TxnId, ballot: Ballot) -> Vec<RequestId> {
        self.remove((id, ballot)).unwrap_or_default()
    }

    fn list(
        &mut self,
        turn: (Now, &NodeClock),
        out: &mut Effects,
        request: RequestId,
        list: ListKeys,
        body: Option<Blob>,
        names_deps: bool,
    ) {
        let shape = TxnShape {
            domain: Domain::Range,
            kind: TxnKind::EphemeralRead,
            cardinality: Cardinality::Any,
            ..TxnShape::default()
        };
        let groups = self.config.topology.voting_groups_of_range(&list.range);
        let id = match self.config.current_id(turn, shape) {
            _ if groups.is_empty() => return out.push(Effect::Listed { request, listed: Err(NotApplied::Misplaced) }),
            Some(id) if self.live_count < self.config.in_flight_max => id,
            _ => return out.push(Effect::Listed { request, listed: Err(NotApplied::Overloaded) }),
        };
        self.live_count += 1;
        let subject = Subject::range(id, groups.into(), Some(request), turn.0.mono + self.config.client_deadline);
        self.open(turn, out, subject, |subject, env| match body {
            Some(body) if list.index.is_none() => ReadingRange::start(subject, env, list, body, None),
            _ => ListingKeys::start(subject, env, list, body, names_deps),
        });
    }

    fn open(
        &mut self,
        (now, hlc): (Now, &NodeClock),
        out: &mut Effects,
        subject: Subject,
        start: impl FnOnce(&mut Subject, &mut Env<'_, H>) -> Phase,
    ) {
        invariant!(!self.coordinations.contains_key(&subject.txn_id), "{} already has a coordination", subject.txn_id);
        let mut subject = subject;
        let mut env = Env {
            now,
            hlc,
            out,
            config: &self.config,
            semantics: &*self.semantics,
            hooks: &self.hooks,
            durable: &mut self.durable,
            outcomes: &mut self.outcomes,
            laggards: &mut self.laggards,
            slow_keys: &mut self.slow_keys,
            retries: &mut self.retries,
            closure: &mut self.closure,
            computations: &mut self.computations,
        };
        let phase = start(&mut subject, &mut env);
        subject.enter(&phase, now.mono);
        let due = phase.due().min(subject.client_timeout());
        self.progress_checks.enter(&phase);
        self.due.set(due, subject.txn_id);
        self.coordinations.insert(subject.txn_id, Coordination { subject, phase, due });
    }

    /// Advances a coordination by calling `with`, unless it has ended or changed its ballot.
    fn step(
        &mut self,
        (now, hlc): (Now, &NodeClock),
        out: &mut Effects,
        id: CoordinationId,
        with: impl FnOnce(&mut Phase, &mut Subject, &mut Env<'_, H>) -> Transition,
    ) {
        let found = self.coordinations.get_mut(&id.0).filter(|coordination| coordination.subject.ballot == id.1);
        let Some(Coordination { subject, phase, due }) = found else { return };
        let mut env = Env {
            now,
            hlc,
            out,
            config: &self.config,
            semantics: &*self.semantics,
            hooks: &self.hooks,
            durable: &mut self.durable,
            outcomes: &mut self.outcomes,
            laggards: &mut self.laggards,
            slow_keys: &mut self.slow_keys,
            retries: &mut self.retries,
            closure: &mut self.closure,
            computations: &mut self.computations,
        };
        let was_waited_for = subject.client.is_some();
        self.progress_checks.leave(phase);
        let step = with(phase, subject, &mut env);
        invariant!(subject.ballot >= id.1, "the ballot of {} never falls", id.0);
        invariant!(
            subject.ballot == id.1 || !matches!(step, Transition::Stay),
            "a phase counts the replies of one ballot only"
        );
        let is_over = matches!(step, Transition::End);
        if let Transition::Enter(next) = step {
            subject.enter(&next, now.mono);
            *phase = next;
        }
        if subject.ballot != id.1 {
            // No reply to an earlier request matches the new ballot.
            subject.heard = NodeSet::new();
            subject.distrusted = NodeSet::new();
        }
        let is_waited_for = subject.client.is_some() && !is_over;
        if was_waited_for && !is_waited_for {
            self.live_count -= 1;
            subject.release_slots(&mut self.queues);
        }
        subject.release_answered(&mut self.queues);
        invariant!(is_waited_for || !subject.holds_slots, "{} holds admission slots only for a waiting client", id.0);
        if is_over {
            self.due.cancel(*due, id.0);
            self.coordinations.remove(&id.0);
            return;
        }
        self.progress_checks.enter(phase);
        let next = phase.due().min(subject.client_timeout());
        // A timer is not moved later until it fires, because most coordinations end before then.
        if next < *due || *due <= now.mono || subject.ballot != id.1 {
            self.due.cancel(*due, id.0);
            self.due.set(next, id.0);
            *due = next;
        }
    }

    fn remove(&mut self, id: CoordinationId) -> Option<Vec<RequestId>> {
        let coordination = self.coordinations.get_mut(&id.0).filter(|found| found.subject.ballot == id.1)?;
        self.due.cancel(coordination.due, id.0);
        if coordination.subject.client.is_some() {
            self.live_count -= 1;
        }
        let alone = coordination.subject.client.filter(|_| coordination.subject.members.is_empty());
        let members = coordination.subject.waiting_members().map(|(_, member)| member.request);
        let clients = alone.into_iter().chain(members).collect();
        coordination.subject.release_slots(&mut self.queues);
        self.progress_checks.leave(&coordination.phase);
        self.coordinations.remove(&id.0);
        Some(clients)
    }

    /// The coordination whose timer is due first, if one is due at `now`.
    fn first_due(&mut self, now: Micros) -> Option<CoordinationId> {
        let (_, id) =
            self.due.first_due(now, |due, id| self.coordinations.get(&id).is_some_and(|one| one.due == due))?;
        Some((id, self.coordinations.get(&id)?.subject.ballot))
    }
}

impl<H: Hooks> Machine for Coordinator<H> {
    type Input = CoordinatorInput;

    fn turn(&mut self, now: Now, hlc: &NodeClock, inbox: Inbox<CoordinatorInput>, out: &mut Effects) {
        self.slow_keys.expire(now.mono);
        // A client request may first have to wait for a clock reservation.
        let timeout = Micros(self.config.client_deadline.0 / 2);
        for input in self.arrivals.admit((now, hlc), inbox, timeout) {
            match input {
                CoordinatorInput::Begin { request, kind, keys, body, is_traced, stamp } => {
                    let arrival = self.arrival(now, request, Submission { kind, keys, body, is_traced, stamp });
                    self.arrive((now, hlc), out, arrival);
                }
                CoordinatorInput::BeginNear(request, submission) => {
                    self.arrive_near((now, hlc), out, self.arrival(now, request, submission));
                }
                CoordinatorInput::Delegate(request) => delegation::decline((now, hlc), out, request),
                CoordinatorInput::Ask { request, txn_id } => {
                    // A lookup is safe to repeat, and drivers may use a shorter timeout for it than for a write.
                    let deadline = now.mono + Micros(self.config.client_deadline.0 / 2);
                    self.lookups.push(Lookup { request, txn_id, deadline });
                }
                CoordinatorInput::List { request, list, body, names_deps } => {
                    self.list((now, hlc), out, request, list, body, names_deps)
                }
                CoordinatorInput::CatchUp => {
                    self.catch_up.tick(&mut catch_up::CatchUpEnv { now, hlc, config: &self.config, out })
                }
                CoordinatorInput::Reply { from, reply } if CatchUp::expects(&reply) => {
                    self.catch_up.on_reply(
                        &mut catch_up::CatchUpEnv { now, hlc, config: &self.config, out },
                        from,
                        reply,
                    );
                }
                CoordinatorInput::Reply { from, reply } => {
                    self.laggards.note_reply(from);
                    // A replica holds the request of a contended transaction, so its vote is late on purpose.
                    let is_held = !self.slow_keys.contended.is_empty()
                        && self.coordinations.get(&reply.txn_id).is_some_and(|one| one.subject.is_contended);
                    if self.config.spares_laggards && !is_held {
                        self.laggards.heard((now, hlc), from, &reply, self.config.slow_pre_accept);
                    }
                    let id = (reply.txn_id, reply.ballot);
                    self.step((now, hlc), out, id, |phase, subject, env| {
                        if subject.distrusted.contains(from) {
                            return Transition::Stay;
                        }
                        if !matches!(reply.verb, ReplyVerb::Unavailable(_)) {
                            subject.heard.insert(from);
                        }
                        phase.on_reply(subject, env, from, reply.verb)
                    });
                }
                CoordinatorInput::Executed { txn_id, ballot, outcome } => {
                    self.step((now, hlc), out, (txn_id, ballot), |phase, subject, env| match phase {
                        Phase::Compute(phase) => phase.on_executed(subject, env, outcome),
                        _ => Transition::Stay,
                    });
                }
                CoordinatorInput::ProgressCheck(check) => self.start_check((now, hlc), out, check),
                CoordinatorInput::SyncPoint => self.sync_own_shards((now, hlc), out),
                CoordinatorInput::SyncPointFor(ranges) => self.sync_for_peer((now, hlc), out, &ranges),
                CoordinatorInput::SyncPointWithout { bound, ranges } => {
                    self.sync_without_self((now, hlc), out, bound, &ranges)
                }
                CoordinatorInput::Suspicions(suspicions) => self.on_suspicions((now, hlc), out, suspicions),
                CoordinatorInput::Topology(topology) => self.adopt((now, hlc), out, topology),
            }
        }
        while let Some(id) = self.first_due(now.mono) {
            self.step((now, hlc), out, id, |phase, subject, env| {
                subject.time_out_client(env);
                if phase.due() <= now.mono { phase.on_timer(subject, env) } else { Transition::Stay }
            });
        }
        self.start_retries((now, hlc), out);
        self.begin_waiting((now, hlc), out);
        for check in self.outcomes.polls_due(now.mono, self.config.outcome_retention) {
            self.start_check((now, hlc), out, check);
        }
        if !self.lookups.is_empty() {
            self.start_queued_lookups((now, hlc), out);
        }
        if let Some(id) = self.closure.wanted.take() {
            self.close_everywhere((now, hlc), out, id);
        }
        self.start_queued_checks((now, hlc), out);
        if !self.retries.is_empty() || self.queues.has_freed() {
            self.arrivals.wait_for_clock(now.mono);
        }
        self.durable.flush_due(now.mono, out);
        invariant!(self.due.count() == self.coordinations.len(), "each coordination must have exactly one timer");
        paranoid!(
            self.live_count == self.coordinations.values().filter(|one| one.subject.client.is_some()).count(),
            "the count of waiting clients is wrong"
        );
        paranoid!(
            self.queues.active_count() - self.forming_count()
                == self
                    .coordinations
                    .values()
                    .filter(|one| one.subject.holds_slots)
                    .map(|one| one.subject.client_count())
                    .sum::<usize>(),
            "each admission slot of the node belongs to one coordination"
        );
        paranoid!(
            self.progress_checks.running_count()
                == self.coordinations.values().filter(|one| matches!(one.phase, Phase::Inquire(_))).count(),
            "each running progress check is one coordination"
        );
    }

    fn next_wakeup(&self) -> Option<Micros> {
        let timer = self.due.next_due();
        let lookup = self.lookups.iter().map(|lookup| lookup.deadline).min();
        let others = [self.arrivals.due(), self.queue_due(), self.durable.due(), self.outcomes.due()];
        others.into_iter().chain([timer, lookup, self.forming_due()]).flatten().min()
    }
}
