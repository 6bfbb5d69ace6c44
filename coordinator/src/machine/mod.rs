//! All coordinations of one node, live and recovering, keyed by transaction and ballot.

mod answer;
mod arrivals;
mod await_conflicts;
mod begin;
mod catch_up;
mod chases;
mod config;
mod endings;
mod ephemeral;
mod execute;
mod inquire;
mod invalidate;
mod laggards;
mod list;
mod locate;
mod look;
mod persist;
mod pre_accept;
mod privileged;
mod propose;
mod queues;
mod recover;
mod stabilise;
mod subject;
mod sync_point;
mod testimonies;

use arrivals::Arrivals;
use await_conflicts::Awaiting;
use catch_up::CatchUp;
use chases::Chases;
use endings::Endings;
use ephemeral::Reading;
use execute::Executing;
use inquire::Inquiring;
use invalidate::{Invalidating, NotAccepting};
use laggards::Laggards;
use list::Listing;
use locate::{Locating, Question};
use persist::{DurableTellings, Persisting};
use pre_accept::PreAccepting;
use propose::Proposing;
use queues::{Arrival, Queues};
use recover::Recovering;
use stabilise::Stabilising;
use subject::Subject;
use sync_point::Settling;

pub use catch_up::CatchUpStatus;
pub use config::{CoordinatorConfig, Privileged};
pub use look::{CoordinatorLook, UnderWay};

use protocol::message::{CheckStatusReply, ListKeys, Message, Reply, ReplyVerb};
use protocol::{
    Ballot, Blob, Cardinality, Chase, Domain, Effect, Effects, Hlc, Hooks, Inbox, Journey, Key, Machine, Micros,
    NodeClock, NodeId, NodeSet, NotApplied, Note, Now, Range, RequestId, Route, Scope, Semantics, Status, TxnId,
    TxnKind, TxnShape, VotingGroup, invariant, paranoid,
};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::sync::Arc;

/// What the coordinator takes in.
#[derive(Clone, Debug)]
pub enum CoordinatorInput {
    /// A client's transaction.
    Begin {
        /// Comes back with the answer.
        request: RequestId,
        /// Read or write; a read that may do without a record is an ephemeral one.
        kind: TxnKind,
        /// Everything it touches.
        keys: Vec<Key>,
        /// What it does.
        body: Blob,
        /// The client wants to know how it went.
        is_traced: bool,
    },
    /// A client's question what became of a transaction.
    Ask {
        /// Comes back with the answer.
        request: RequestId,
        /// Which one.
        txn_id: TxnId,
    },
    /// A client's question which keys there are.
    List {
        /// Comes back with the answer.
        request: RequestId,
        /// Where, and of what.
        list: ListKeys,
    },
    /// An answer of a node, the own one included.
    Reply {
        /// Who answers.
        from: NodeId,
        /// The answer.
        reply: Reply,
    },
    /// A store of this node wants a transaction looked after.
    Chase(Chase),
    /// Periodic tick: compares this node with its peers and fetches the transactions that it missed.
    CatchUp,
    /// Time for a sync point.
    Settle,
    /// This node has lost its disk: the others settle without it what it may have voted for, as far as their clocks have passed `bound`.
    SettleWithout {
        /// Behind everything it can have voted for.
        bound: Hlc,
    },
}

/// The phase of a coordination, with what it has gathered.
#[derive(Debug)]
enum Phase {
    PreAccept(PreAccepting),
    Read(Reading),
    Propose(Proposing),
    Stabilise(Stabilising),
    Execute(Executing),
    Persist(Persisting),
    NotAccept(NotAccepting),
    Recover(Recovering),
    Await(Awaiting),
    Invalidate(Invalidating),
    Inquire(Inquiring),
    List(Listing),
    Settle(Settling),
    Locate(Locating),
}

/// What a phase makes of an input.
#[expect(clippy::large_enum_variant, reason = "it is looked at once and never kept")]
enum Step {
    /// Goes on.
    Stay,
    /// The next phase has begun.
    Enter(Phase),
    /// Nothing is left to do.
    End,
}

#[derive(Debug)]
struct Coordination {
    subject: Subject,
    phase: Phase,
    /// When it is looked at, at the latest: its phase may be due later.
    due: Micros,
}

type CoordinationId = (TxnId, Ballot);

/// A turn's clocks, effects and settings, as phases see them.
struct Env<'a, H> {
    now: Now,
    hlc: &'a NodeClock,
    out: &'a mut Effects,
    config: &'a CoordinatorConfig,
    semantics: &'a dyn Semantics,
    hooks: &'a H,
    durable: &'a mut DurableTellings,
    endings: &'a mut Endings,
    laggards: &'a mut Laggards,
    again: &'a mut Vec<Arrival>,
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

    /// Whom of `group` to ask for data: this node first, if it is one of them; the others take turns, and who was late comes last.
    fn readers(&self, group: &VotingGroup, id: TxnId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = group.nodes.iter().collect();
        nodes.rotate_left(id.hlc().0 as usize % group.nodes.len().max(1));
        nodes.sort_by_key(|node| (*node != self.config.node, self.laggards.nodes().contains(*node)));
        nodes
    }
}

/// The coordinations of one node.
pub struct Coordinator<H> {
    config: CoordinatorConfig,
    semantics: Arc<dyn Semantics>,
    hooks: H,
    /// At most one of a transaction runs at a node.
    coordinations: FxHashMap<TxnId, Box<Coordination>>,
    due: BTreeSet<(Micros, CoordinationId)>,
    /// Coordinations a client waits for; spreading an outcome counts no more.
    live_count: usize,
    arrivals: Arrivals,
    queues: Queues,
    chases: Chases,
    catch_up: CatchUp,
    durable: DurableTellings,
    endings: Endings,
    laggards: Laggards,
    /// Clients' transactions that others have ended without effect, to be begun anew.
    again: Vec<Arrival>,
    /// Questions about transactions that are under way here, until those have come to their end.
    questions: Vec<Question>,
}

impl<H: Hooks> Coordinator<H> {
    /// No coordination yet.
    pub fn new(config: CoordinatorConfig, semantics: Arc<dyn Semantics>, hooks: H) -> Self {
        Self {
            queues: Self::queues(&config),
            config,
            semantics,
            hooks,
            coordinations: FxHashMap::default(),
            due: BTreeSet::new(),
            live_count: 0,
            arrivals: Arrivals::default(),
            chases: Chases::default(),
            catch_up: CatchUp::default(),
            durable: DurableTellings::default(),
            endings: Endings::default(),
            laggards: Laggards::default(),
            again: Vec::new(),
            questions: Vec::new(),
        }
    }

    /// How many coordinations run here or wait for their turn.
    pub fn len(&self) -> usize {
        self.coordinations.len() + self.queues.len() + self.again.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether this node has applied what its peers had applied at the last comparison.
    pub fn catch_up_status(&self) -> CatchUpStatus {
        self.catch_up.status()
    }

    /// Whether `asker` may leave `id` to this node: somebody here is at work on it. Of two nodes that merely ask around, the lower
    /// goes on.
    pub fn is_coordinating(&self, id: TxnId, asker: NodeId) -> bool {
        self.coordinations.get(&id).is_some_and(|work| match work.phase {
            Phase::Locate(_) => false,
            Phase::Inquire(_) => self.config.node < asker,
            _ => true,
        })
    }

    /// Adds this node's word to what its stores know of `id`: whether somebody here is at work on it, and how it ended, if they have
    /// forgotten that.
    pub fn add_word(&self, id: TxnId, asker: NodeId, status: &mut CheckStatusReply) {
        status.is_coordinating = self.is_coordinating(id, asker);
        if !status.slices.iter().any(|slice| slice.outcome.is_some() || slice.status == Status::Invalidated) {
            status.slices.extend(self.endings.report(id));
        }
    }

    /// The coordination of `id` at `ballot` dies without a trace, as with its node; for simulations. Returns whose client waits in vain.
    pub fn kill(&mut self, id: TxnId, ballot: Ballot) -> Option<RequestId> {
        self.remove((id, ballot))
    }

    fn list(&mut self, turn: (Now, &NodeClock), out: &mut Effects, request: RequestId, list: ListKeys) {
        let shape = TxnShape {
            domain: Domain::Range,
            kind: TxnKind::EphemeralRead,
            cardinality: Cardinality::Any,
            ..TxnShape::default()
        };
        let groups = self.config.topology.voting_groups_of_range(&list.range);
        let id = turn.1.txn_id(turn.0, shape).filter(|_| self.live_count < self.config.in_flight_max);
        let refused = if groups.is_empty() { NotApplied::Misplaced } else { NotApplied::Overloaded };
        let Some(id) = id.filter(|_| !groups.is_empty()) else {
            return out.push(Effect::Listed { request, listed: Err(refused) });
        };
        self.live_count += 1;
        let subject = Subject::range(id, groups.into(), Some(request), turn.0.mono + self.config.client_deadline);
        self.open(turn, out, subject, |subject, env| Phase::List(Listing::start(subject, env, list)));
    }

    /// One sync point for each set of replicas whose lowest node this is: none of them can be missing, so the others need not step in.
    fn settle(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        let node = self.config.node;
        let own = self.config.topology.territories().into_iter().filter(|(nodes, _)| nodes.iter().next() == Some(node));
        let past = turn.1.read(turn.0).0.saturating_sub(self.config.sync_point_lag.0);
        self.settle_below(turn, out, own.collect(), Hlc(past));
    }

    /// The same for the shards of this node, which is left out. Its clock is ahead of the others', so it goes by its wall.
    fn settle_without(&mut self, turn: (Now, &NodeClock), out: &mut Effects, bound: Hlc) {
        let node = self.config.node;
        let past = Hlc(turn.0.wall.0.saturating_sub(self.config.sync_point_lag.0));
        let shared = self.config.topology.territories().into_iter().filter(|(nodes, _)| nodes.contains(node));
        let others = shared.map(|(nodes, ranges)| (nodes.iter().filter(|other| *other != node).collect(), ranges));
        let others: Vec<(NodeSet, Vec<Range>)> = others.filter(|(nodes, _): &(NodeSet, _)| !nodes.is_empty()).collect();
        self.settle_below(turn, out, others, bound.min(past));
    }

    fn settle_below(
        &mut self,
        turn: (Now, &NodeClock),
        out: &mut Effects,
        territories: Vec<(NodeSet, Vec<Range>)>,
        bound: Hlc,
    ) {
        let shape = TxnShape {
            domain: Domain::Range,
            kind: TxnKind::ExclusiveSyncPoint,
            cardinality: Cardinality::Any,
            ..TxnShape::default()
        };
        let bound = Hlc(bound.0 - bound.0 % self.config.period.0);
        for (nodes, ranges) in territories {
            let Some(id) = turn.1.txn_id(turn.0, shape) else { return };
            let group = VotingGroup { electorate: nodes.clone(), nodes, keys: Vec::new() };
            let subject = Subject::range(id, [group].into(), None, Micros(u64::MAX));
            self.open(turn, out, subject, |subject, env| Phase::Settle(Settling::start(subject, env, ranges, bound)));
        }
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
            endings: &mut self.endings,
            laggards: &mut self.laggards,
            again: &mut self.again,
        };
        let phase = start(&mut subject, &mut env);
        subject.enter(&phase, now.mono);
        let id = (subject.txn_id, subject.ballot);
        let due = phase.due().min(subject.patience());
        self.chases.enter(&phase);
        self.due.insert((due, id));
        self.coordinations.insert(id.0, Box::new(Coordination { subject, phase, due }));
    }

    /// Lets `with` move a coordination, if it is still at this ballot.
    fn step(
        &mut self,
        (now, hlc): (Now, &NodeClock),
        out: &mut Effects,
        id: CoordinationId,
        with: impl FnOnce(&mut Phase, &mut Subject, &mut Env<'_, H>) -> Step,
    ) {
        let found = self.coordinations.get_mut(&id.0).filter(|coordination| coordination.subject.ballot == id.1);
        let Some(Coordination { subject, phase, due }) = found.map(|boxed| &mut **boxed) else { return };
        let mut env = Env {
            now,
            hlc,
            out,
            config: &self.config,
            semantics: &*self.semantics,
            hooks: &self.hooks,
            durable: &mut self.durable,
            endings: &mut self.endings,
            laggards: &mut self.laggards,
            again: &mut self.again,
        };
        let was_waited_for = subject.client.is_some();
        self.chases.leave(phase);
        let step = with(phase, subject, &mut env);
        let is_over = matches!(step, Step::End);
        if let Step::Enter(next) = step {
            subject.enter(&next, now.mono);
            *phase = next;
        }
        let is_waited_for = subject.client.is_some() && !is_over;
        if was_waited_for && !is_waited_for {
            self.live_count -= 1;
            subject.take_place().into_iter().for_each(|keys| self.queues.leave(keys));
        }
        if is_over {
            self.due.remove(&(*due, id));
            self.coordinations.remove(&id.0);
            return;
        }
        self.chases.enter(phase);
        let next = phase.due().min(subject.patience());
        // a later time waits until the earlier one has come: mostly the end is sooner
        if next < *due || *due <= now.mono || subject.ballot != id.1 {
            self.due.remove(&(*due, id));
            self.due.insert((next, (id.0, subject.ballot)));
            *due = next;
        }
    }

    fn remove(&mut self, id: CoordinationId) -> Option<RequestId> {
        let Entry::Occupied(found) = self.coordinations.entry(id.0) else { return None };
        if found.get().subject.ballot != id.1 {
            return None;
        }
        let mut coordination = found.remove();
        self.due.remove(&(coordination.due, id));
        self.live_count -= usize::from(coordination.subject.client.is_some());
        coordination.subject.take_place().into_iter().for_each(|keys| self.queues.leave(keys));
        self.chases.leave(&coordination.phase);
        coordination.subject.client
    }
}

impl Phase {
    fn due(&self) -> Micros {
        match self {
            Self::PreAccept(phase) => phase.due,
            Self::Read(phase) => phase.due,
            Self::Propose(phase) => phase.round.due,
            Self::Stabilise(phase) => phase.round.due,
            Self::Execute(phase) => phase.due,
            Self::Persist(phase) => phase.round.due,
            Self::NotAccept(phase) => phase.round.due,
            Self::Recover(phase) => phase.round.due,
            Self::Await(phase) => phase.due,
            Self::Invalidate(phase) => phase.round.due,
            Self::Inquire(phase) => phase.due,
            Self::List(phase) => phase.due(),
            Self::Settle(phase) => phase.due(),
            Self::Locate(phase) => phase.due,
        }
    }

    fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Step {
        match (self, verb) {
            (Self::PreAccept(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Read(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Propose(phase), ReplyVerb::AcceptReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Stabilise(phase), ReplyVerb::CommitReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Execute(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Persist(phase), ReplyVerb::ApplyReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::NotAccept(phase), ReplyVerb::AcceptReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Recover(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Await(phase), ReplyVerb::RecoverAwaitReply(reply)) => phase.on_reply(subject, env, reply),
            (Self::Invalidate(phase), ReplyVerb::InvalidateReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::List(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Settle(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Inquire(phase), ReplyVerb::CheckStatusReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Inquire(phase), ReplyVerb::Unavailable(_)) => phase.on_unavailable(subject, env, from),
            (Self::Locate(phase), ReplyVerb::CheckStatusReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Locate(phase), ReplyVerb::Unavailable(_)) => phase.on_unavailable(subject, env, from),
            // a late answer to an earlier phase
            _ => Step::Stay,
        }
    }

    fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Step {
        match self {
            Self::PreAccept(phase) => phase.on_timer(subject, env),
            Self::Read(phase) => phase.on_timer(subject, env),
            Self::Propose(phase) => phase.on_timer(subject, env),
            Self::Stabilise(phase) => phase.on_timer(subject, env),
            Self::Execute(phase) => phase.on_timer(subject, env),
            Self::Persist(phase) => phase.on_timer(subject, env),
            Self::NotAccept(phase) => phase.on_timer(subject, env),
            Self::Recover(phase) => phase.on_timer(subject, env),
            Self::Await(phase) => phase.on_timer(subject, env),
            Self::Invalidate(phase) => phase.on_timer(subject, env),
            Self::Inquire(phase) => phase.on_timer(subject, env),
            Self::List(phase) => phase.on_timer(subject, env),
            Self::Settle(phase) => phase.on_timer(subject, env),
            Self::Locate(phase) => phase.on_timer(subject, env),
        }
    }
}

impl<H: Hooks> Machine for Coordinator<H> {
    type Input = CoordinatorInput;

    fn turn(&mut self, now: Now, hlc: &NodeClock, inbox: Inbox<CoordinatorInput>, out: &mut Effects) {
        // who waits for his answer may have to wait for the clock first
        let patience = Micros(self.config.client_deadline.0 / 2);
        for input in self.arrivals.admit((now, hlc), inbox, patience) {
            match input {
                CoordinatorInput::Begin { request, kind, keys, body, is_traced } => {
                    let journey = is_traced.then(|| Box::new(Journey::begin(now.mono, keys.len())));
                    let deadline = now.mono + self.config.client_deadline;
                    let (came, is_again, is_ephemeral, held) = (now.mono, false, false, 0);
                    let arrival =
                        Arrival { request, kind, keys, body, journey, came, deadline, is_again, is_ephemeral, held };
                    self.arrive((now, hlc), out, arrival);
                }
                CoordinatorInput::Ask { request, txn_id } => {
                    // who asks can ask again, and his driver may be less patient than one that writes
                    let deadline = now.mono + Micros(self.config.client_deadline.0 / 2);
                    self.questions.push(Question { request, txn_id, deadline });
                }
                CoordinatorInput::List { request, list } => self.list((now, hlc), out, request, list),
                CoordinatorInput::CatchUp => {
                    self.catch_up.tick(&mut catch_up::Context { now, hlc, config: &self.config, out })
                }
                CoordinatorInput::Reply { from, reply } if CatchUp::expects(&reply) => {
                    self.catch_up.on_reply(&mut catch_up::Context { now, hlc, config: &self.config, out }, from, reply);
                }
                CoordinatorInput::Reply { from, reply } => {
                    if self.config.spares_laggards {
                        self.laggards.heard((now, hlc), from, &reply, self.config.slow_pre_accept);
                    }
                    let id = (reply.txn_id, reply.ballot);
                    self.step((now, hlc), out, id, |phase, subject, env| {
                        phase.on_reply(subject, env, from, reply.verb)
                    });
                }
                CoordinatorInput::Chase(chase) => self.chase((now, hlc), out, chase),
                CoordinatorInput::Settle => self.settle((now, hlc), out),
                CoordinatorInput::SettleWithout { bound } => self.settle_without((now, hlc), out, bound),
            }
        }
        while let Some((_, id)) = self.due.first().copied().filter(|(due, _)| *due <= now.mono) {
            self.step((now, hlc), out, id, |phase, subject, env| {
                subject.give_up_client(env);
                if phase.due() <= now.mono { phase.on_timer(subject, env) } else { Step::Stay }
            });
        }
        self.begin_again((now, hlc), out);
        self.begin_waiting((now, hlc), out);
        for chase in self.endings.doubts_due(now.mono, self.config.outcome_retention) {
            self.chase((now, hlc), out, chase);
        }
        if !self.questions.is_empty() {
            self.ask_waiting((now, hlc), out);
        }
        self.chase_waiting((now, hlc), out);
        self.durable.flush_due(now.mono, out);
        invariant!(self.due.len() == self.coordinations.len(), "each coordination must have exactly one timer");
        paranoid!(
            self.live_count == self.coordinations.values().filter(|one| one.subject.client.is_some()).count(),
            "the count of waiting clients is wrong"
        );
    }

    fn next_wakeup(&self) -> Option<Micros> {
        let timer = self.due.first().map(|(due, _)| *due);
        let question = self.questions.iter().map(|question| question.deadline).min();
        let others = [self.arrivals.due(), self.queue_due(), self.durable.due(), self.endings.due()];
        others.into_iter().chain([timer, question]).flatten().min()
    }
}

/// The scope of a message about a transaction whose route is known.
fn full(route: &Route) -> Scope {
    Scope::Full(route.clone())
}
