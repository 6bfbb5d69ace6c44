//! Runs a node and performs its effects.

mod workers;

use super::beside_accord::FIRST_TICKET;
use super::moves::Metadata;
use super::setup::LYING_CLIENT;
use super::tables::{Event, MILLISECOND, Output, Tables};
use super::{Check, Forger, Misbehaviour, Setup, Store};
use crate::checker::Rng;
use cql_txn::Storage;
use protocol::message::ListKeys;
use protocol::{Bytes, Entry, Epoch, Key, Micros, NodeId};
use quorum::message::Message;
use quorum::{Config, Culprit, Done, Effect, Evidence, Input, Interceptor, Node, Outcome, Sealed, Slices, Submission};
use std::collections::BTreeMap;
use std::sync::Arc;
use workers::Workers;

/// The ticket of the operator's requests, which do not cross the network.
pub(super) const OPERATOR: u64 = 0;

const HINTS_PER_LOAD: usize = 16;

const TICK_PERIOD: u64 = 10 * MILLISECOND;

/// A node and its disk.
pub(super) struct Host {
    /// Its first slice; `None` while it is down.
    pub(super) node: Option<Node>,
    workers: Option<Workers>,
    pub(super) incarnation: u64,
    /// The rows on the disk, with the writes that a replay of the journal would add.
    pub(super) store: Store,
    /// By target and number.
    pub(super) hints: BTreeMap<(NodeId, u64), Bytes>,
    /// The signed policy on the disk; empty if it was lost.
    pub(super) policy: Bytes,
    pub(super) metadata: Metadata,
    /// See [`Config::is_incomplete`].
    pub(super) is_incomplete: [bool; 2],
    /// The store performs effects in order, and a crash loses those that it has not performed.
    disk_idle_at: u64,
    page_size: usize,
    pub(super) clock_error: i64,
    forger: Forger,
    /// The outcome of the operator's last request.
    pub(super) told: Option<Outcome>,
}

impl Host {
    pub(super) fn new(rng: &mut Rng, setup: &Setup) -> Self {
        Self {
            node: None,
            workers: None,
            incarnation: 0,
            store: Store::default(),
            hints: BTreeMap::new(),
            policy: setup.policy.signed().clone(),
            metadata: Metadata { topology: Arc::clone(&setup.topology), moving: Epoch(0) },
            is_incomplete: [false; 2],
            disk_idle_at: 0,
            page_size: [12, 30, 1000, 1000][rng.index(4)],
            clock_error: rng.below(4 * MILLISECOND) as i64 - 2000,
            forger: Forger::default(),
            told: None,
        }
    }

    /// The batches in the log of a node that runs.
    pub(super) fn batches_held(&self) -> u64 {
        let others = self.workers.as_ref().map_or(0, |workers| workers.counts().batches_held);
        self.node.as_ref().map_or(0, |first| first.counts().batches_held) + others
    }

    /// The rows on the disk, and those in memory.
    fn stores(&mut self) -> impl Iterator<Item = &mut Store> {
        std::iter::once(&mut self.store).chain(self.workers.as_mut().map(|workers| &mut workers.rows))
    }
}

impl Tables {
    pub(super) fn host(&self, node: NodeId) -> &Host {
        &self.hosts[(node.0 - self.first_node) as usize]
    }

    pub(super) fn host_mut(&mut self, node: NodeId) -> &mut Host {
        &mut self.hosts[(node.0 - self.first_node) as usize]
    }

    /// Starts a node unless it is running.
    pub(super) fn restart(&mut self, node: NodeId) {
        if self.host(node).node.is_some() {
            return;
        }
        self.boot(node);
        let Metadata { topology, moving } = self.host(node).metadata.clone();
        self.step(node, Input::Topology(topology, moving));
        self.step(node, Input::Schema(Arc::clone(&self.setup.schema)));
        self.step(node, Input::SchemaConfirmed);
        self.announce_links();
    }

    /// Makes the state machines of a node from its disk.
    pub(super) fn boot(&mut self, node: NodeId) {
        self.say(|_| format!("^^ {node} starts"));
        let first_id = self.rng.next_u64() >> 1;
        let host = self.host(node);
        let config = Config {
            first_id,
            topology: Arc::clone(&host.metadata.topology),
            hint_window: self.hint_window,
            repair_period: self.surroundings.as_ref().map_or(Micros(0), |of| of.repair_period),
            is_incomplete: host.is_incomplete,
            ..self.setup.config(node)
        };
        let policy = Some(&*host.policy).filter(|signed| !signed.is_empty());
        let mut machine = Node::new(config, policy).expect("the stored policy is valid");
        machine.set_mutant(self.options.mutant);
        if let Some(policy) = machine.policy() {
            self.host_mut(node).store.follow(policy);
        }
        // The number of workers may change with each start.
        let slices = Slices::new([1, 2, 3, 8][self.rng.index(4)]);
        let host = self.host_mut(node);
        let (first, workers) = Workers::start(machine, slices, &host.store);
        host.node = Some(first);
        host.workers = Some(workers);
    }

    pub(super) fn stop(&mut self, node: NodeId) {
        let host = self.host_mut(node);
        host.incarnation += 1;
        let Some((first, workers)) = host.node.take().zip(host.workers.take()) else { return };
        let mut counts = workers.counts();
        self.report.add("requests served by further workers", counts.served);
        counts.add(&first.counts());
        self.say(|_| format!("!! {node} stops"));
        for (name, count) in [
            ("full reads", counts.full_reads),
            ("read repairs", counts.read_repairs),
            ("hints delivered", counts.hints_delivered),
            ("entries repaired", counts.entries_repaired),
            ("MAC fallbacks", counts.mac_fallbacks),
            ("batches that were replayed", counts.batches_replayed),
            ("refusals", counts.refusals),
            ("signatures", counts.signatures),
            ("verifications", counts.verifications),
            ("background verifications", counts.background_verifications),
        ] {
            self.report.add(name, count);
        }
    }

    pub(super) fn tick(&mut self) {
        let is_periodic = self.time % (1000 * MILLISECOND) < TICK_PERIOD;
        for node in self.nodes() {
            let Host { node: first, workers, .. } = self.host(node);
            let is_busy = first.as_ref().is_some_and(Node::is_busy) || workers.as_ref().is_some_and(Workers::is_busy);
            let is_paused = self.surroundings.as_ref().is_some_and(|of| of.paused.contains(node));
            if (is_periodic || is_busy) && !is_paused {
                self.step(node, Input::Tick);
            }
        }
        self.poll_administrator();
        self.schedule(TICK_PERIOD, Event::Tick);
    }

    pub(super) fn on_message(&mut self, from: NodeId, to: NodeId, epoch: Epoch, bytes: &[u8]) {
        let message = Message::decode(bytes).filter(|_| self.host(to).node.is_some());
        let message = message.filter(|message| !(message.depends_on_topology() && self.is_outdated(to, epoch)));
        let message = if self.is_liar(to) { message.and_then(|of| self.lie_on_message(from, to, of)) } else { message };
        if let Some(message) = message {
            self.step(to, Input::Message(from, message));
        }
    }

    pub(super) fn on_request(&mut self, node: NodeId, ticket: u64, submission: Submission) {
        if self.host(node).node.is_none() {
            self.send_outcome(ticket, Outcome::Failed(quorum::Failure::Overloaded));
        } else if !(self.is_liar(node) && self.lie_as_proxy(node, ticket, &submission)) {
            self.step(node, Input::Submit(ticket, submission));
        }
    }

    fn step_slice(&mut self, node: NodeId, slice: usize, mut input: Input) {
        let (now, is_liar) = (self.now(self.host(node).clock_error), self.is_liar(node));
        if let (Input::Topology(topology, stage), 0) = (&input, slice) {
            self.say(|_| format!("== {node} has {:?}, in the move of {stage:?}", topology.epoch()));
        }
        let is_forger = is_liar && self.adversary.intensity > 0 && self.options.has(Misbehaviour::Forger);
        let is_write_back = matches!(&input, Input::Message(_, Message::Write { write, .. }) if write.is_relayed);
        let Host { node: Some(first), workers: Some(workers), forger, .. } = self.host_mut(node) else { return };
        let machine = if slice == 0 { first } else { workers.machine(slice) };
        let (mut effects, mut is_forged) = (Vec::new(), false);
        if is_forger {
            let data =
                |input: &Input| if let Input::Done(_, Done::Read(data)) = input { Some(data.clone()) } else { None };
            let before = data(&input);
            forger.input(&mut input);
            is_forged = before != data(&input);
        }
        machine.step(now, input, &mut effects);
        if is_forger {
            effects.iter_mut().for_each(|effect| forger.effect(effect));
        }
        let sealed =
            |effect: &Effect| if let Effect::Write(ticket, ..) = effect { machine.sealed(*ticket) } else { None };
        let sealed = Vec::from_iter(effects.iter().map(sealed));
        if is_forged {
            self.acted(Misbehaviour::Forger);
        }
        for (mut effect, sealed) in effects.into_iter().zip(sealed) {
            if !is_liar || self.lie_on_effect(node, &mut effect, is_write_back) {
                self.pass_queues(node, slice, &effect);
                self.perform(node, effect, sealed);
            }
        }
    }

    fn perform(&mut self, node: NodeId, effect: Effect, sealed: Option<Sealed>) {
        match effect {
            Effect::Send(to, message) => {
                let mut bytes = Vec::new();
                message.encode(&mut bytes);
                to.iter().for_each(|to| self.send_bytes(node, to, &bytes));
            }
            Effect::Answer(OPERATOR, outcome) => self.host_mut(node).told = Some(outcome),
            Effect::Answer(ticket @ FIRST_TICKET.., outcome) => self.outputs.push(Output::Answer(ticket, outcome)),
            Effect::Transact(ticket, keys, body) if self.surroundings.is_some() => {
                self.outputs.push(Output::Transact(node, ticket, keys, body));
            }
            Effect::Answer(ticket, outcome) => {
                self.say(|_| format!("   {node} answers request {ticket}: {outcome:?}"));
                self.send_outcome(ticket, outcome);
            }
            Effect::SavePolicy(policy) => {
                if !self.signed_policies.contains(policy.signed()) {
                    self.fail(Check::Authenticity, format!("node {} installed a forged policy", node.0));
                }
                self.say(|_| format!("== {node} has the policy of epoch {}", policy.epoch()));
                let host = self.host_mut(node);
                host.policy = policy.signed().clone();
                for store in host.stores() {
                    store.follow(&policy);
                }
            }
            Effect::Pass(slice, internal) => self.queue(node, slice, Input::Internal(internal)),
            Effect::Accuse(evidence) => self.check_evidence(node, &evidence),
            effect => {
                let (time, duration) = (self.time, self.rng.below(200));
                let host = self.host_mut(node);
                host.disk_idle_at = host.disk_idle_at.max(time) + duration;
                let (delay, incarnation) = (host.disk_idle_at - time, host.incarnation);
                self.schedule(delay, Event::Disk(node, incarnation, effect, sealed));
            }
        }
    }

    pub(super) fn on_disk(&mut self, node: NodeId, incarnation: u64, effect: Effect, sealed: Option<Sealed>) {
        if self.host(node).incarnation != incarnation {
            return;
        }
        let input = match effect {
            Effect::Retain { is_hardened, kept } => {
                for store in self.host_mut(node).stores() {
                    store.retain(is_hardened, &kept);
                }
                return;
            }
            Effect::Refilled { is_hardened, .. } => return self.on_refilled(node, is_hardened),
            Effect::Write(ticket, ..) | Effect::Read(ticket, ..) if self.rng.percent(self.loss / 4) => {
                Input::Done(ticket, Done::Refused)
            }
            Effect::Write(..) | Effect::Read(..) | Effect::Scan(..) | Effect::List(..) => {
                if let Effect::Write(_, key, entries) = &effect {
                    self.say(|_| format!("   {node} stores {entries:?} at {:?}", key.routing.token));
                }
                return self.enter_backlog(node, effect, sealed);
            }
            Effect::Audit(ticket, audit) => Input::Done(ticket, Done::Audited(audit.run())),
            Effect::ReadRange(ticket, _) | Effect::Transact(ticket, ..) => Input::Done(ticket, Done::Refused),
            Effect::Sign(signing) => signing.run(),
            Effect::Check(checking) => checking.run(),
            Effect::SaveHint(to, hint) => {
                let number = self.unique();
                self.host_mut(node).hints.insert((to, number), hint.into());
                return;
            }
            Effect::LoadHints(to) => {
                let hints = self.host(node).hints.range((to, 0)..=(to, u64::MAX)).take(HINTS_PER_LOAD);
                Input::Hints(to, hints.map(|((_, number), hint)| (*number, hint.clone())).collect())
            }
            Effect::DropHints(to, numbers) => {
                return numbers.into_iter().for_each(|number| _ = self.host_mut(node).hints.remove(&(to, number)));
            }
            Effect::Send(..) | Effect::Answer(..) | Effect::SavePolicy(_) | Effect::Accuse(_) | Effect::Pass(..) => {
                return;
            }
        };
        self.step(node, input);
    }

    /// Performs a read, a scan or a listing.
    fn read_rows(&mut self, node: NodeId, effect: Effect) {
        let wall = self.now(self.host(node).clock_error).wall;
        let page_size = self.host(node).page_size;
        // Only the nodes beside Accord learn the cluster version, on which the purging depends.
        let machine = self.host(node).node.as_ref().filter(|_| self.surroundings.is_some());
        let horizon = |table| machine.map_or(wall, |machine| Micros(machine.horizon(table, wall).0));
        let wall = match &effect {
            Effect::Read(_, key, _) => horizon(key.table),
            Effect::Scan(_, table, _) => horizon(*table),
            _ => wall,
        };
        let input = match effect {
            Effect::Read(ticket, key, query) => {
                let data = self.rows(node).read(&key, &query, wall);
                let data = if self.is_liar(node) { self.lie_in_answer(&key, &query, data) } else { data };
                Input::Done(ticket, Done::Read(data))
            }
            Effect::Scan(ticket, table, fetch) => {
                Input::Done(ticket, Done::Scanned(self.rows(node).scan(table, &fetch, page_size, wall)))
            }
            Effect::List(ticket, list) if Storage::is_hardened(list.table) => {
                let page =
                    self.rows(node).list(&ListKeys { most: list.most.min(page_size as u32 / 8), ..list.clone() });
                let page = if self.is_liar(node) { self.lie_in_listing(&list, page) } else { page };
                Input::Done(ticket, Done::Listed(page))
            }
            Effect::List(ticket, list) => Input::Done(ticket, Done::Listed(self.rows(node).list(&list))),
            other => unreachable!("{other:?} reads no rows"),
        };
        self.step(node, input);
    }

    pub(super) fn check_stored(&mut self, node: NodeId, key: &Key, entries: &[Entry]) {
        // A liar's damage may turn the table's id into that of a quorum table, whose replicas trust their peers.
        if Storage::is_hardened(key.table) && !self.is_liar(node) && !self.is_permitted(key, entries) {
            self.fail(Check::Authenticity, format!("node {} stored {entries:?} in {key:?}", node.0));
        }
    }

    fn check_evidence(&mut self, witness: NodeId, Evidence { culprit, what, .. }: &Evidence) {
        let lies = &self.options.misbehaviours;
        let is_guilty = match *culprit {
            Culprit::Node(node) => self.is_liar(node) && lies != &[Misbehaviour::WrongClock],
            Culprit::Client(id) => id == LYING_CLIENT && lies.iter().any(|lie| Misbehaviour::OF_CLIENT.contains(lie)),
        };
        if self.is_liar(witness) {
            return;
        }
        self.report.add(if matches!(culprit, Culprit::Node(_)) { "nodes caught" } else { "clients caught" }, 1);
        if !is_guilty {
            self.fail(Check::Accusation, format!("node {} claims that {culprit} {what}", witness.0));
        }
    }
}
