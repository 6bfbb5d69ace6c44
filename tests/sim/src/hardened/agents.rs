//! Runs each node's real [`cluster::Agent`], which then decides the moves of the quorum table and fences nodes.
//!
//! These runs have no transactions. One register stands for the replicas of the metadata and the schema, and the stores
//! report at once that they have finished everything, so each step of a move comes as early as it can.

use super::Check;
use super::moves::Metadata;
use super::setup::after_ddl;
use super::world::{Event, MILLISECOND, World};
use crate::hooks::SimHooks;
use crate::reshape::{member, simple};
use cluster::{Agent, Change, Cluster, Effect, Input, Job, Local, Member, Proposal, Register, State, Stored};
use cql_txn::{CqlSemantics, Schema};
use protocol::message::{EntriesFetched, Message, Reply, ReplyVerb, Settled, Verb};
use protocol::{
    Ballot, Bytes, Epoch, Hlc, Micros, NodeClock, NodeId, Semantics, StoreReport, Timestamp, Topology, TxnId,
};
use std::sync::Arc;

/// The interval between an agent's steps, and between its statuses.
pub(super) const STEP: u64 = 20 * MILLISECOND;
const HEARTBEAT: Micros = Micros::from_millis(60);

/// A node that holds up a move is fenced after ten times this, which the longer outages reach.
const FENCE_AFTER: Micros = Micros::from_millis(40);

/// The GC watermark that every store reports. It is above all their transactions.
const GC_BEFORE: Hlc = Hlc(1);

pub(super) struct Agents {
    /// The committed metadata, its stored form, and the committed schema.
    cluster: Arc<Cluster>,
    value: Bytes,
    schema: Arc<Schema>,
    hosts: Vec<AgentHost>,
    /// Set once the cluster is stable for good.
    pub(super) is_over: bool,
}

struct AgentHost {
    /// `None` until the node starts.
    agent: Option<Agent<SimHooks>>,
    stored: Stored,
    clock: NodeClock,
}

pub(super) enum AgentEvent {
    Input(Box<Input>),
    /// An effect of this incarnation reaches the disk or the register.
    Effect(u64, Box<Effect>),
}

impl Agents {
    /// Whether the replicas are those that the members and the schema call for.
    pub(super) fn is_stable(&self) -> bool {
        self.cluster.metadata.map.fenced.is_empty() && !self.cluster.has_work(&self.schema)
    }
}

fn metadata_of(cluster: &Cluster) -> Metadata {
    Metadata { topology: Arc::clone(&cluster.topology), moving: cluster.move_stage() }
}

impl World {
    fn agents(&mut self) -> &mut Agents {
        self.agents.as_mut().expect("this run has agents")
    }

    /// Founds a cluster of all nodes but the last.
    pub(super) fn found_cluster(&mut self) {
        let founders = Vec::from_iter(self.nodes().take(self.options.replicas));
        let ring = Vec::from_iter(founders.iter().copied().zip(Topology::even_tokens(founders.len())));
        let members = founders.iter().map(|node| (*node, member(*node))).collect();
        let cluster = Arc::new(cluster::Metadata::first(members, &ring).and_then(Cluster::new).expect("a valid ring"));
        let mut schema = Schema::clone(&self.setup.schema);
        schema.largest_group = cluster.metadata.group;
        let schema = Arc::new(schema);
        let stored =
            Stored { cluster: Arc::clone(&cluster), schema: Arc::clone(&schema), progress: Default::default() };
        let host = |node| {
            let clock = NodeClock::new(node, Epoch(1), Hlc(0));
            clock.reserved(Hlc(u64::MAX / 4));
            AgentHost { agent: None, stored: stored.clone(), clock }
        };
        self.moves.newest = metadata_of(&cluster);
        for host in &mut self.hosts {
            host.metadata = self.moves.newest.clone();
        }
        let hosts = self.nodes().map(host).collect();
        self.agents = Some(Agents { cluster, value: Bytes::default(), schema, hosts, is_over: false });
    }

    /// Starts the agent of a node that has just started, if the run has agents.
    pub(super) fn start_agent(&mut self, node: NodeId) {
        let Some(agents) = &mut self.agents else { return };
        let config = cluster::Config {
            node,
            heartbeat: HEARTBEAT,
            fence_after: FENCE_AFTER,
            stream_rate: 1 << 20,
            stream_flush: 1 << 20,
            sync_point: (Micros(0), Micros(1)),
        };
        let host = &mut agents.hosts[node.0 as usize];
        host.agent = Some(Agent::new(config, host.stored.clone(), SimHooks::default()));
        let cluster = Arc::clone(&host.stored.cluster);
        self.tell_abandoned(node, &cluster);
    }

    /// Tells `node` of the fenced nodes that the operator removes or replaces.
    fn tell_abandoned(&mut self, node: NodeId, cluster: &Cluster) {
        let unwanted = cluster.metadata.nodes().filter_map(|(node, member)| match member.state {
            State::Leaving => Some(node),
            State::Replacing(old) => Some(old),
            _ => None,
        });
        let abandoned = unwanted.filter(|node| cluster.metadata.map.fenced.contains(*node)).collect();
        self.step(node, quorum::Input::Abandoned(abandoned));
    }

    /// Whether `node` drops the requests that were sent in `epoch`, because it has retired their placement.
    pub(super) fn is_outdated(&self, node: NodeId, epoch: Epoch) -> bool {
        let shards = self.host(node).metadata.topology.shards();
        self.agents.is_some() && shards.iter().any(|shard| epoch < shard.placements[0].since)
    }

    pub(super) fn step_agent(&mut self, node: NodeId, input: Option<Input>) {
        let now = self.now(self.host(node).clock_error);
        let Some(machine) = &self.hosts[node.0 as usize].node else { return };
        let Some(agents) = self.agents.as_mut().filter(|agents| !agents.is_over) else { return };
        let AgentHost { agent: Some(agent), clock, .. } = &mut agents.hosts[node.0 as usize] else { return };
        let epoch = agent.cluster().epoch();
        let local = Local {
            stores: StoreReport { epoch, gc_before: Some(GC_BEFORE), ..StoreReport::default() },
            is_enabled: true,
            allows_learners: true,
            is_able: true,
            others_streamed: machine.streamed().map(|(stage, _)| stage).unwrap_or_default(),
            ..Local::default()
        };
        for effect in agent.step(now, clock, std::iter::once(Input::Local(local)).chain(input)) {
            self.perform_agent(node, effect);
        }
    }

    fn perform_agent(&mut self, node: NodeId, effect: Effect) {
        match effect {
            Effect::Send(to, message) => {
                for to in to.iter() {
                    self.send_agent((node, to), &Input::Message(node, message.clone()));
                }
            }
            // A replica has no transactions and no transactional rows.
            Effect::Request(to, message) => {
                let Message::Request(request) = message else { return };
                let verb = match request.verb {
                    Verb::Settle(_) => ReplyVerb::Settled(Settled::default()),
                    _ => {
                        ReplyVerb::EntriesFetched(EntriesFetched { gc_before: GC_BEFORE, ..EntriesFetched::default() })
                    }
                };
                let reply = Reply { txn_id: request.txn_id, ballot: Ballot::ZERO, verb };
                for from in to.iter() {
                    if self.host(from).node.is_some() {
                        self.send_agent((from, node), &Input::Reply(from, reply.clone()));
                    }
                }
            }
            Effect::Adopt(cluster) => {
                self.host_mut(node).metadata = metadata_of(&cluster);
                self.tell_abandoned(node, &cluster);
                self.step(node, quorum::Input::Topology(Arc::clone(&cluster.topology), cluster.move_stage()));
            }
            Effect::Stuck(why) => self.fail(Check::Liveness, format!("the agent of node {} is stuck: {why}", node.0)),
            Effect::Drop(_) | Effect::Publish(_) | Effect::Answer(..) | Effect::Agreed(_) => {}
            job => {
                let delay = self.rng.below(10 * MILLISECOND);
                let event = AgentEvent::Effect(self.host(node).incarnation, Box::new(job));
                self.schedule(delay, Event::Agent(node, event));
            }
        }
    }

    fn send_agent(&mut self, (from, to): (NodeId, NodeId), input: &Input) {
        if self.isolated.is_some_and(|node| node == from || node == to) {
            return;
        }
        for delay in self.deliveries() {
            self.schedule(delay, Event::Agent(to, AgentEvent::Input(Box::new(input.clone()))));
        }
    }

    pub(super) fn on_agent_event(&mut self, node: NodeId, event: AgentEvent) {
        let effect = match event {
            AgentEvent::Input(input) => return self.step_agent(node, Some(*input)),
            AgentEvent::Effect(incarnation, _) if incarnation != self.host(node).incarnation => return,
            AgentEvent::Effect(..) if self.agents().is_over => return,
            AgentEvent::Effect(_, effect) => *effect,
        };
        let stored = &mut self.agents().hosts[node.0 as usize].stored;
        let job = match effect {
            Effect::Propose(job, proposal) => return self.propose(node, job, proposal),
            Effect::Persist(job, Register::Metadata, value) => {
                stored.cluster = Arc::new(Cluster::decode(&value).expect("valid metadata"));
                job
            }
            Effect::Persist(job, Register::Schema, value) => {
                stored.schema = crate::reshape::persisted_schema(&stored.schema, &value);
                job
            }
            Effect::SaveProgress(job, progress) => {
                stored.progress = progress;
                job
            }
            Effect::Ingest(job, _) | Effect::Flush(job) | Effect::Erase(job, _) => job,
            other => unreachable!("{other:?} is no job"),
        };
        self.step_agent(node, Some(Input::Done(job, true)));
    }

    fn propose(&mut self, node: NodeId, job: Job, Proposal { keys, body }: Proposal) {
        if self.isolated == Some(node) {
            return self.step_agent(node, Some(Input::Proposed(job, None)));
        }
        let agents = self.agents();
        let data = Vec::from_iter(keys.into_iter().zip([agents.schema.encode().into(), agents.value.clone()]));
        let execution = cluster::WithMetadata(CqlSemantics).execute(&body, TxnId::NONE, Timestamp::NONE, &data);
        for (_, value) in execution.writes {
            self.commit(value);
        }
        let is_lost = self.rng.percent(self.loss);
        self.step_agent(node, Some(Input::Proposed(job, (!is_lost).then_some(execution.result))));
    }

    fn commit(&mut self, value: Bytes) {
        let new = Arc::new(Cluster::decode(&value).expect("valid metadata"));
        self.agents().value = value;
        let old = std::mem::replace(&mut self.agents().cluster, Arc::clone(&new));
        self.moves.newest = metadata_of(&new);
        self.say(|_| format!("== committed: {:?}", new.metadata));
        self.report.add("nodes fenced", new.metadata.map.fenced.without(&old.metadata.map.fenced).len() as u64);
        if old.metadata.moving.is_some() && new.metadata.moving.is_none() {
            self.report.add("moves by agents", 1);
            self.check_acknowledged(&format!("the move that ends in {:?}", new.epoch()));
        }
    }

    /// Lets `node` apply the committed writes to the registers, as their replicas do sooner or later.
    pub(super) fn apply_registers(&mut self, node: NodeId) {
        let Agents { cluster, value, schema, hosts, .. } = self.agents();
        let Some(agent) = &hosts[node.0 as usize].agent else { return };
        let metadata = (agent.cluster().epoch() < cluster.epoch()).then(|| (Register::Metadata, value.clone()));
        let schema = (agent.schema().version < schema.version).then(|| (Register::Schema, schema.encode().into()));
        for (register, value) in metadata.into_iter().chain(schema) {
            self.step_agent(node, Some(Input::Written(register, value)));
        }
    }

    /// Changes the factor, or asks an agent to add, replace or remove a node.
    pub(super) fn request_change(&mut self) {
        let members = Vec::from_iter(self.agents().cluster.metadata.nodes().map(|(node, _)| node));
        let [at, other] = [(); 2].map(|()| members[self.rng.index(members.len())]);
        let spare = NodeId(self.options.replicas as u32);
        let add = |state| Change::Add(spare, Member { state, ..member(spare) });
        let change = match self.rng.below(8) {
            0 => add(State::Joining(2)),
            1 => add(State::Replacing(other)),
            2 => Change::Remove(other),
            _ => {
                let factor = [1, 2, 2, 3, 3, 3, 5][self.rng.index(7)].min(members.len() as u64);
                let schema = &mut self.agents().schema;
                *schema = Arc::new(after_ddl(schema, &format!("ALTER KEYSPACE q WITH {}", simple(factor))));
                return;
            }
        };
        self.step_agent(at, Some(Input::Change(0, change)));
    }
}
