//! The state of the nodes, the clients and the liars, and their events.

use super::acknowledged::Acknowledged;
use super::administrator::Administrator;
use super::beside_accord::Surroundings;
use super::clients::{Client, Session};
use super::history::History;
use super::host::Host;
use super::losses::Losses;
use super::lying_proxy::Plot;
use super::moves::Moves;
use super::serial::Serial;
use super::setup::{CLUSTER, KEYS, LYING_CLIENT};
use super::sharing::SharedReads;
use super::statement::Planner;
use super::{Check, Convergence, Misbehaviour, Options, Report, Setup, Store, Violation};
use crate::checker::Rng;
use protocol::{Blob, Bytes, Entry, Epoch, Key, Micros, NodeId, NodeSet, Now, TableId};
use quorum::hardened::{Crypto, Policy, envelope};
use quorum::message::{Response, Write};
use quorum::{Effect, Outcome, Replay, Sealed, Submission, Verification};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const MILLISECOND: u64 = 1000;
pub(super) const SECOND: u64 = 1_000_000;

/// The wall clock at the start of a run.
const START: u64 = 1_800_000_000 * SECOND;

/// The partitions of the workload are numbered from zero to below this.
pub(super) const PARTITIONS: i32 = 6;

pub(crate) enum Event {
    /// An encoded message arrives, from the first node at the second, with the sender's epoch.
    Message(NodeId, NodeId, Epoch, Vec<u8>),
    /// A request with its ticket arrives at a node.
    Request(NodeId, u64, Submission),
    /// The outcome of a request, or its timeout, arrives at the client.
    Outcome(u64, Option<Outcome>),
    /// The store of this incarnation of a node performs an effect.
    Disk(NodeId, u64, Effect, Option<Sealed>),
    /// The worker of a slice takes its inputs.
    Turn(NodeId, usize),
    /// This incarnation of a node has verified some writes of its backlog.
    Verification(NodeId, u64, Verification),
    Tick,
    /// A session begins a statement or ends a pause.
    Resume(usize),
    /// A client signs its waiting writes.
    Sign(usize),
    /// A client sends its waiting reads.
    Share(usize),
    Fault,
    /// A disk may be lost, and a move may take a step.
    Disrupt,
    Restart(NodeId),
    /// A liar acts of its own accord.
    Attack,
    /// A lying proxy stops waiting for the replicas.
    Plot(u64),
    /// The administrator begins a revocation.
    Revoke,
}

impl Event {
    /// The node whose process handles the event.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self {
            Self::Message(_, node, ..)
            | Self::Request(node, ..)
            | Self::Disk(node, ..)
            | Self::Turn(node, _)
            | Self::Verification(node, ..) => Some(*node),
            _ => None,
        }
    }
}

/// Something for the rest of the world to do.
pub(crate) enum Output {
    /// Pass this event back at this time.
    Schedule(u64, Event),
    /// Add a line to the trace.
    Say(String),
    /// Deliver an [`Event::Message`] with these fields over the network that Accord uses.
    Send(NodeId, NodeId, Epoch, Vec<u8>),
    /// A node has answered a submission of the rest of the world.
    Answer(u64, Outcome),
    /// Perform this node's [`Effect::Transact`].
    Transact(NodeId, u64, Vec<Key>, Blob),
}

/// What the liars share.
#[derive(Default)]
pub(super) struct Adversary {
    pub(super) nodes: NodeSet,
    /// The percentage of opportunities that they use.
    pub(super) intensity: u32,
    /// By node. A key is used only for a liar, or for a partition that its node does not replicate.
    pub(super) keys: Vec<Crypto>,
    /// The first value of each entry, and the merge of all writes but the deletions.
    pub(super) oldest: Store,
    pub(super) undeleted: Store,
    /// Some writes of correct clients.
    pub(super) writes: Vec<Write>,
    /// Earlier responses, by client, partition and query.
    pub(super) replies: BTreeMap<(u32, Key, Bytes), Vec<Response>>,
    pub(super) plots: BTreeMap<u64, Plot>,
}

pub(crate) struct Tables {
    pub(super) options: Options,
    pub(super) setup: Setup,
    /// The newest policy that the administrator has signed.
    pub(super) policy: Arc<Policy>,
    /// All that the administrator has signed.
    pub(super) signed_policies: Vec<Bytes>,
    pub(super) table: TableId,
    /// The replication group of that table.
    pub(super) group: u8,
    pub(super) planner: Planner,
    pub(super) rng: Rng,
    pub(crate) time: u64,
    /// The true time at the start of the run.
    pub(super) wall_start: u64,
    pub(crate) outputs: Vec<Output>,
    /// `None` in a run of these tables alone.
    pub(super) surroundings: Option<Surroundings>,
    last_number: u64,
    /// In the order of their ids, from that of the `first_node`.
    pub(super) hosts: Vec<Host>,
    pub(super) first_node: u32,
    /// When the last message on each link arrives.
    pub(super) links: BTreeMap<(NodeId, NodeId), u64>,
    /// The percentage of messages that are lost, and the node that is cut off from its peers.
    pub(super) loss: u32,
    pub(super) isolated: Option<NodeId>,
    pub(super) has_faults: bool,
    pub(super) hint_window: Micros,
    pub(super) moves: Moves,
    pub(super) losses: Losses,
    pub(super) administrator: Administrator,
    /// The lying client comes last, and has no sessions.
    pub(super) clients: Vec<Client>,
    pub(super) sessions: Vec<Session>,
    pub(super) serial: Serial,
    pub(super) shared: SharedReads,
    /// The session that waits for each ticket.
    pub(super) waiting: BTreeMap<u64, usize>,
    pub(super) begun: u64,
    pub(super) adversary: Adversary,
    pub(super) history: History,
    pub(super) acknowledged: Vec<Acknowledged>,
    /// The hashes of the signed writes that a correct replica may store.
    permitted: BTreeSet<i64>,
    /// Tells which journalled writes a restart would keep.
    pub(super) replay: Option<Replay>,
    pub(crate) report: Report,
    pub(crate) is_traced: bool,
}

fn hashes(key: &Key, entries: &[Entry]) -> Vec<i64> {
    let all = entries.iter().flat_map(|(name, value)| envelope::envelopes(value).map(move |of| (name, of)));
    let table = key.table.0.to_be_bytes();
    all.map(|(name, of)| protocol::murmur3(&[&table[..], &key.partition, name, of.body, of.proof].concat())).collect()
}

impl Tables {
    pub(super) fn new(options: Options) -> Self {
        let mut rng = Rng::from_seed(options.seed);
        let has_spare = options.has(Misbehaviour::OutsiderAck) || rng.percent(10) || options.is_disrupted();
        let nodes = options.replicas + usize::from(has_spare);
        let setup = Setup::new(nodes, options.replicas, options.table.unwrap_or_default());
        Self::with_setup(options, setup, rng)
    }

    pub(super) fn with_setup(options: Options, setup: Setup, mut rng: Rng) -> Self {
        auth::cache_verifications_on_this_thread();
        let nodes = setup.policy.members();
        let (schema, keyspace) =
            if options.table.is_some() { (setup.policy.definitions(), "h") } else { (&setup.schema, "q") };
        let hint_window = match options.convergence {
            Convergence::Reads => 0,
            // Most crashes and partitions outlast the short windows.
            _ if options.is_disrupted() => [0, 50 * MILLISECOND, 3600 * SECOND][rng.index(3)],
            _ => 3600 * SECOND,
        };
        Self {
            policy: Arc::clone(&setup.policy),
            signed_policies: vec![setup.policy.signed().clone()],
            hint_window: Micros(hint_window),
            moves: Moves::new(Arc::clone(&setup.topology)),
            losses: Losses::default(),
            administrator: Administrator::default(),
            acknowledged: Vec::new(),
            table: schema.table(keyspace, "t").expect("the table of the workload").id,
            group: schema.keyspaces[keyspace].replication.group(),
            planner: Planner::new(schema, keyspace),
            time: 0,
            wall_start: START,
            outputs: Vec::new(),
            surroundings: None,
            last_number: 0,
            serial: Serial::default(),
            shared: SharedReads::default(),
            hosts: nodes.keys().map(|_| Host::new(&mut rng, &setup)).collect(),
            first_node: nodes.keys().next().expect("a policy has members").0,
            links: BTreeMap::new(),
            loss: 0,
            isolated: None,
            has_faults: options.has_faults,
            clients: (1..=LYING_CLIENT).map(|id| Client::new(setup.verifier(id), &mut rng)).collect(),
            sessions: Vec::new(),
            waiting: BTreeMap::new(),
            begun: 0,
            adversary: Adversary::default(),
            history: History::default(),
            permitted: BTreeSet::new(),
            replay: None,
            report: Report { seeds: 1, ..Report::default() },
            is_traced: false,
            options,
            setup,
            rng,
        }
    }

    pub(super) fn start(&mut self) {
        self.choose_liars();
        if self.options.is_disrupted() {
            if self.options.table.is_none() {
                self.draw_first_placement();
            }
            self.schedule(0, Event::Disrupt);
        }
        self.nodes().for_each(|node| self.restart(node));
        self.start_clients();
    }

    pub(super) fn start_clients(&mut self) {
        self.start_sessions();
        self.start_serial_sessions();
        self.schedule(0, Event::Tick);
        if self.surroundings.is_none() {
            self.schedule(0, Event::Fault);
        }
        self.schedule(0, Event::Attack);
        if self.options.has(Misbehaviour::Revoked) {
            let delay = self.rng.below(self.options.operations * MILLISECOND);
            self.schedule(delay, Event::Revoke);
        }
    }

    pub(super) fn choose_liars(&mut self) {
        let lies = &self.options.misbehaviours;
        if lies.iter().any(|lie| !Misbehaviour::OF_CLIENT.contains(lie)) {
            // The first replica of a partition is its preferred proxy.
            let mut replicas = self.policy.replicas(&self.key(0), Micros(self.wall_start));
            let turns = self.rng.index(replicas.len() - 1);
            replicas[1..].rotate_left(turns);
            let liars = self.options.liars.saturating_sub(usize::from(self.options.is_disrupted()));
            self.adversary.nodes = replicas.into_iter().take(liars).collect();
        }
        self.adversary.intensity = [30, 70, 100][self.rng.index(3)];
        self.adversary.keys = KEYS.nodes.iter().map(|secrets| Crypto::new(CLUSTER, Some(secrets.clone()))).collect();
        if let Some(node) = self.adversary.nodes.iter().last().filter(|_| self.options.has(Misbehaviour::WrongClock)) {
            self.host_mut(node).clock_error = if self.rng.percent(50) { 600_000_000 } else { -600_000_000 };
        }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (self.first_node..).take(self.hosts.len()).map(NodeId)
    }

    pub(super) fn is_liar(&self, node: NodeId) -> bool {
        self.adversary.nodes.contains(node)
    }

    pub(super) fn any_correct_node(&mut self) -> NodeId {
        let correct: Vec<NodeId> = self.nodes().filter(|node| !self.is_liar(*node)).collect();
        correct[self.rng.index(correct.len())]
    }

    pub(super) fn correct_replicas(&self, key: &Key) -> Vec<NodeId> {
        self.nodes().filter(|node| !self.is_liar(*node) && self.placement().replicates(*node, key)).collect()
    }

    pub(super) fn key(&self, partition: i32) -> Key {
        Key::new(self.group, self.table, &partition.to_be_bytes())
    }

    /// The time on a clock that is off by `error` microseconds.
    pub(super) fn now(&self, error: i64) -> Now {
        Now { mono: Micros(self.time), wall: Micros((self.wall_start + self.time).saturating_add_signed(error)) }
    }

    /// A number that no other call returns. It is never zero.
    pub(super) fn unique(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn schedule(&mut self, delay: u64, event: Event) {
        // Clients take their values and nonces from these numbers too, so they spread over the run.
        self.last_number += 1;
        self.outputs.push(Output::Schedule(self.time + delay, event));
    }

    pub(crate) fn handle(&mut self, event: Event) {
        match event {
            Event::Message(from, to, epoch, bytes) => self.on_message(from, to, epoch, &bytes),
            Event::Request(node, ticket, submission) => self.on_request(node, ticket, submission),
            Event::Outcome(ticket, outcome) if self.serial.waits_for(ticket) => self.on_serial_outcome(ticket, outcome),
            Event::Outcome(ticket, outcome) if self.shared.waits_for(ticket) => self.on_shared_outcome(ticket, outcome),
            Event::Outcome(ticket, outcome) => self.on_outcome(ticket, outcome),
            Event::Disk(node, incarnation, effect, sealed) => self.on_disk(node, incarnation, effect, sealed),
            Event::Turn(node, slice) => self.take_turn(node, slice),
            Event::Verification(node, incarnation, verification) => {
                self.on_verification(node, incarnation, verification)
            }
            Event::Tick => self.tick(),
            Event::Resume(session) => self.resume(session),
            Event::Sign(client) => self.sign(client),
            Event::Share(client) => self.share(client),
            Event::Fault => self.inject_fault(),
            Event::Disrupt => self.disrupt(),
            Event::Restart(node) => self.restart(node),
            Event::Attack => self.attack(),
            Event::Plot(id) => self.finish_plot(id),
            Event::Revoke => self.revoke(),
        }
    }

    /// Chooses one of the run's misbehaviours from `candidates`, unless the liars let the opportunity pass.
    pub(super) fn choose_lie(&mut self, candidates: &[Misbehaviour]) -> Option<Misbehaviour> {
        let mut enabled = candidates.iter().copied().filter(|lie| self.options.has(*lie));
        let index = self.rng.index(enabled.clone().count());
        enabled.nth(index).filter(|_| self.rng.percent(self.adversary.intensity))
    }

    pub(super) fn acted(&mut self, lie: Misbehaviour) {
        *self.report.acted.entry(lie).or_default() += 1;
    }

    /// Allows correct replicas to store these signed writes.
    pub(super) fn permit(&mut self, key: &Key, entries: &[Entry]) {
        self.permitted.extend(hashes(key, entries));
    }

    pub(super) fn is_permitted(&self, key: &Key, entries: &[Entry]) -> bool {
        hashes(key, entries).iter().all(|hash| self.permitted.contains(hash))
    }

    pub(super) fn say(&mut self, text: impl FnOnce(&Self) -> String) {
        if self.is_traced {
            self.outputs.push(Output::Say(text(self)));
        }
    }

    pub(super) fn fail(&mut self, check: Check, what: String) {
        if self.report.violations.is_empty() {
            self.say(|_| format!("VIOLATION {check:?}: {what}"));
            let what = format!("at {} ms: {what}", self.time / MILLISECOND);
            self.report.violations.push(Violation { seed: self.options.seed, check, what });
        }
    }

    /// Stops the nodes, and runs the last checks.
    pub(super) fn finish(&mut self) {
        for node in self.nodes() {
            self.check_replay(node);
            self.stop(node);
        }
        for Client { verifier, .. } in &self.clients {
            self.report.add("signatures", verifier.crypto.signatures);
            self.report.add("verifications", verifier.crypto.verifications);
        }
        let verifications = self.report.count("verifications");
        let is_full_sym = self.options.mode() == Some(quorum::hardened::Mode::FullSym);
        if is_full_sym && self.options.is_fault_free() && verifications > 0 {
            self.fail(Check::Cost, format!("{verifications} signatures were verified"));
        }
    }
}
