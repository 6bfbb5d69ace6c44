//! One node's part in the cluster's metadata: it keeps its copies current, reports its progress, and takes steps.

mod agreement;
mod comparison;
mod difference;
mod distances;
mod erasure;
mod interface;
mod lease;
mod liveness;
mod outage;
mod overdue;
mod parity;
mod peers;
mod proposer;
mod purging;
mod reach;
mod saved_drops;
mod stranded;
mod stream;
mod transition;
mod watch;

pub use interface::{AwaitedDrops, Config, Effect, Input, Job, Local, Outdated, Progress, Stored};
pub use lease::SchemaTrust;
pub use outage::Outage;
pub use saved_drops::PendingDrops;

use crate::{Cluster, Message, Register, Status};
use agreement::{Agreement, Versions};
use comparison::Comparison;
use cql_txn::{Schema, SchemaLog};
use erasure::Erasure;
use interface::Outbox;
use lease::Leases;
use liveness::Liveness;
use overdue::OverdueSearch;
use peers::Peers;
use proposer::Proposer;
use protocol::message::ReplyVerb;
use protocol::{
    Bytes, Distances, Epoch, Hlc, Hooks, Micros, Mutant, NodeClock, NodeId, NodeSet, Now, StoreReport, invariant,
};
use reach::Reach;
use saved_drops::SavedDrops;
use std::collections::BTreeMap;
use std::sync::Arc;
use stream::Stream;
use watch::Watch;

/// This node's copy of a register.
#[derive(Default)]
struct LocalCopy {
    /// The persisted metadata; of the schema, the log of all that this node has received.
    value: Bytes,
    /// The persisted version.
    version: u64,
    /// Whether this agent has persisted a value. Until then the file may be older than `version`, because a node also
    /// starts from its rows.
    has_saved: bool,
    /// The highest version that this node has received in full.
    newest: u64,
    /// A newer value that waits to be persisted, and the one that is being persisted.
    unsaved: Option<Bytes>,
    saving: Option<(Job, Bytes)>,
    /// Whether the last attempt to persist has failed.
    is_failing: bool,
    /// When the next fetch, and the next attempt to persist, may start.
    fetch_at: Micros,
    save_at: Micros,
}

impl LocalCopy {
    /// What takes a schema of version `above` to the newest.
    fn schema_above(&self, above: u64) -> Bytes {
        let changes = SchemaLog::open(&self.value).and_then(|log| log.between(above, self.newest));
        changes.expect("the agent has replayed its log").into()
    }
}

/// The state machine.
pub struct Agent<H> {
    config: Config,
    hooks: H,
    cluster: Arc<Cluster>,
    /// The newest schema. Clients use it once its keyspaces have shards.
    schema: Arc<Schema>,
    published: u64,
    /// By [`Register`].
    copies: [LocalCopy; 2],
    local: Local,
    /// See [`Status::work`].
    work: Option<u64>,
    liveness: Liveness,
    erasure: Erasure,
    /// The last status that was sent.
    announced: Status,
    /// When the next status is due.
    announce_at: Micros,
    peers: Peers,
    reach: Reach,
    /// What each node, including this one, has last measured.
    distances: BTreeMap<NodeId, Distances>,
    distances_due: Micros,
    leases: Leases,
    watch: Watch,
    stream: Stream,
    /// Whether this node has ever received rows in a move.
    has_received: bool,
    proposer: Proposer,
    comparison: Comparison,
    /// See `parity.rs`.
    parity: Comparison,
    /// The comparison for a change of electorates, and the nodes that it leaves out.
    election: (Comparison, NodeSet),
    overdue: OverdueSearch,
    agreement: Agreement,
    saved_drops: SavedDrops,
    out: Outbox,
}

impl<H: Hooks> Agent<H> {
    /// Starts from what the node has persisted. The stores and the coordinator must already have that topology.
    pub fn new(config: Config, Stored { cluster, schema, progress, drops }: Stored, hooks: H) -> Self {
        let copy = |value: Vec<u8>, version| LocalCopy {
            value: value.into(),
            version,
            newest: version,
            ..LocalCopy::default()
        };
        let mut stream = Stream::new(progress);
        let has_received = stream.has_received();
        let mut out = Outbox::default();
        stream.adopt(&cluster);
        out.push(Effect::Drop(schema.dropped_tables()));

        Self {
            copies: [copy(cluster.metadata.encode(), cluster.epoch().0), copy(schema.encode(), schema.version)],
            erasure: Erasure::new(cluster.epoch() == Epoch(1)),
            published: schema.version,
            agreement: Agreement::new(&schema, &drops),
            saved_drops: SavedDrops::new(drops),
            peers: Peers::new(config.heartbeat),
            reach: Reach::default(),
            distances: BTreeMap::new(),
            distances_due: Micros(0),
            leases: Leases::default(),
            config,
            hooks,
            cluster,
            schema,
            local: Local::default(),
            work: None,
            liveness: Liveness::default(),
            announced: Status::default(),
            announce_at: Micros(0),
            watch: Watch::default(),
            stream,
            has_received,
            proposer: Proposer::default(),
            comparison: Comparison::default(),
            parity: Comparison::default(),
            election: Default::default(),
            overdue: OverdueSearch::default(),
            out,
        }
    }

    /// Changes [`Config::stream_rate`].
    pub fn set_stream_rate(&mut self, rate: u64) {
        self.config.stream_rate = rate;
    }

    /// The adopted metadata.
    pub fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    /// The newest schema that the node knows.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Whether this node cannot store an epoch that half of the nodes use. It holds back their messages, so its clients
    /// should go to them. If most nodes cannot store the epoch, they serve in the old one.
    pub fn is_left_behind(&self, now: Now) -> bool {
        if !self.copies[Register::Metadata as usize].is_failing {
            return false;
        }
        let up = self.statuses(now);
        2 * up.values().filter(|status| status.epoch > self.cluster.epoch()).count() >= up.len()
    }

    /// See [`Status::is_clean`].
    pub fn is_clean(&self) -> bool {
        self.erasure.is_clean
    }

    /// The statuses of the members that are up, including this node.
    pub fn statuses(&self, now: Now) -> BTreeMap<NodeId, Status> {
        let status = |node| match node == self.config.node {
            true => Some(self.status(now)),
            false => self.peers.status(node, now.mono).copied(),
        };
        self.cluster.metadata.nodes().filter_map(|(node, _)| Some((node, status(node)?))).collect()
    }

    fn status(&self, now: Now) -> Status {
        let cluster = &*self.cluster;
        let node = self.config.node;
        let Local { mut stores, is_able, is_behind, pressure, others_streamed, .. } = self.local;
        if stores.unmarked_loss.take().is_some() {
            // No placement may retire before the mark is set, or other replicas would inherit the watermark without it.
            stores.gc_before = Some(Hlc(0));
        }
        let stage = cluster.move_stage();
        let has_streamed = others_streamed == stage && self.are_rows_readable();
        let rejoin = self.stream.rejoin(now, cluster, node);
        Status {
            epoch: cluster.epoch(),
            schema: self.copies[Register::Schema as usize].version,
            is_clean: self.erasure.is_clean,
            streamed: if has_streamed { stage } else { Epoch(0) },
            streaming: self.stream.counts(cluster, node),
            stores,
            is_able: is_able && !self.liveness.is_stalled(now.mono, self.peers.timeout()),
            is_behind,
            pressure,
            // The fields are encoded by their position.
            work: self.work.or(rejoin.map(|_| 0)),
            rejoin,
        }
    }

    /// Handles a batch of inputs, and returns the effects.
    pub fn step(&mut self, now: Now, clock: &NodeClock, inputs: impl IntoIterator<Item = Input>) -> Vec<Effect> {
        self.peers.listen(now.mono);
        for input in inputs {
            self.take(now, input);
        }
        // The feed has a schema before the writes that were bound with it, whatever the clocks.
        clock.hear(self.schema.feed.changed_at);
        // A client's transaction on a new keyspace would find no replicas before the keyspace has shards.
        if self.published < self.schema.version && self.cluster.has_placed(&self.schema) {
            self.published = self.schema.version;
            self.out.push(Effect::Publish(Arc::clone(&self.schema)));
        }
        self.follow_leases(now.mono);
        if self.local.is_enabled {
            self.advance(now, clock);
        }
        std::mem::take(&mut self.out.effects)
    }

    fn advance(&mut self, now: Now, clock: &NodeClock) {
        for (register, copy) in Register::ALL.into_iter().zip(&mut self.copies) {
            if copy.saving.is_none()
                && now.mono >= copy.save_at
                && let Some(value) = copy.unsaved.take()
            {
                let value = match register {
                    Register::Metadata => value,
                    Register::Schema => copy.schema_above(if copy.has_saved { copy.version } else { 0 }),
                };
                let job = self.out.start(|job| Effect::Persist(job, register, value.clone()));
                copy.saving = Some((job, value));
            }
        }
        self.erase(now);
        self.announce_distances(now);
        self.stream.advance((now, clock), &self.config, &self.cluster, &self.hooks, &mut self.out);
        self.check_parity(now, clock);
        let reached = self.follow_links(now, clock);
        self.watch(now, &reached);
        self.propose(now, clock, &reached);
        let awaits_drops = !self.hooks.mutant(Mutant::DropNotAwaited);
        let versions = Versions { published: self.published, in_use: self.schema_in_use(now.mono) };
        self.agreement.answer(now.mono, (&self.cluster, versions), &reached, awaits_drops, &mut self.out);
        self.saved_drops.save(now.mono, self.agreement.drops(), &mut self.out);
        let status = self.status(now).for_sending();
        let last = self.announced;
        // What changes all the time waits for the next heartbeat.
        let StoreReport { gc_before, supported, .. } = last.stores;
        let stores = StoreReport { gc_before, supported, ..status.stores };
        let steady = Status { stores, streaming: last.streaming, work: last.work, rejoin: last.rejoin, ..status };
        if now.mono >= self.announce_at || last != steady || self.has_lease_news(now.mono, &reached) {
            self.announced = status;
            self.announce_at = now.mono + self.config.heartbeat;
            let peers = self.cluster.metadata.nodes().map(|(node, _)| node).filter(|node| *node != self.config.node);
            let peers: NodeSet = peers.collect();
            self.send_heartbeats(now, &peers, status);
        }
    }

    fn take(&mut self, now: Now, input: Input) {
        match input {
            Input::Local(local) => {
                self.liveness.on_report(local.awaited_sync, now.mono);
                self.local = local;
            }
            Input::Worked(work) => self.work = Some(work),
            Input::Message(from, Message::Status(status)) => self.on_status(now, from, status),
            Input::Message(from, Message::Heartbeat(status, lease)) => {
                self.on_lease(now.mono, from, status.epoch, lease);
                self.on_status(now, from, status);
            }
            Input::Distances(distances) => {
                self.stream.distances = distances.clone();
                self.distances.insert(self.config.node, distances);
                self.distances_due = now.mono;
            }
            Input::Message(from, Message::Distances(distances)) => drop(self.distances.insert(from, distances)),
            Input::Message(from, Message::Links(links)) => self.on_links(now.mono, from, links),
            Input::Message(from, Message::Fetch(register, above)) => self.serve(from, register, above),
            Input::Message(_, Message::Value(register, value)) | Input::Written(register, value) => {
                self.learn(register, value)
            }
            Input::Ahead(peer) => self.fetch(now, peer, Register::Metadata),
            Input::Link(peer, is_open) => {
                self.peers.on_link(peer, is_open, now.mono);
                self.announce_at = now.mono;
            }
            Input::Reply(from, reply) if matches!(reply.verb, ReplyVerb::Settled(_)) => {
                let (_, period) = self.config.sync_point;
                self.comparison.on_reply(from, &reply, period);
                self.parity.on_reply(from, &reply, period);
                self.election.0.on_reply(from, &reply, period);
                self.overdue.comparison.on_reply(from, &reply, period);
                self.check_stranded(reply);
            }
            Input::Reply(from, reply) => {
                let blames = self.cluster.topology.blames();
                self.stream.on_reply(now, (&self.config, blames), (from, reply), &self.hooks, &mut self.out);
                self.has_received |= self.stream.has_received();
            }
            Input::Done(job, has_succeeded) => self.on_done(now, job, has_succeeded),
            Input::Proposed(job, result) => self.on_proposed(now, job, result.as_ref()),
            Input::Change(ticket, change) => self.on_change(now, ticket, change),
            Input::AwaitSchema(ticket, version, drops) => self.agreement.wait(ticket, version, drops, now.mono),
        }
    }

    fn on_status(&mut self, now: Now, from: NodeId, status: Status) {
        self.peers.on_status(from, status, now.mono);
        for register in Register::ALL {
            if status.version(register) > self.copies[register as usize].newest {
                self.fetch(now, from, register);
            }
        }
        // A node that has left gets no statuses.
        if status.epoch < self.cluster.epoch() && !self.cluster.metadata.nodes().any(|(node, _)| node == from) {
            self.serve(from, Register::Metadata, status.epoch.0);
        }
    }

    fn fetch(&mut self, now: Now, from: NodeId, register: Register) {
        let copy = &mut self.copies[register as usize];
        if now.mono >= copy.fetch_at {
            copy.fetch_at = now.mono + Micros(self.config.heartbeat.0 / 4);
            self.out.push(Effect::Send(NodeSet::from_iter([from]), Message::Fetch(register, copy.newest)));
        }
    }

    fn serve(&mut self, to: NodeId, register: Register, above: u64) {
        let copy = &self.copies[register as usize];
        if copy.version > above {
            let value = match register {
                Register::Metadata => copy.value.clone(),
                Register::Schema => copy.schema_above(above),
            };
            self.out.push(Effect::Send(NodeSet::from_iter([to]), Message::Value(register, value)));
        }
    }

    /// Takes a committed value.
    fn learn(&mut self, register: Register, value: Bytes) {
        let version = Register::version_of(&value);
        if version <= self.copies[register as usize].newest {
            return;
        }
        let decoded = match register {
            Register::Metadata => Cluster::decode(&value).map(|_| version),
            Register::Schema => self.learn_schema(&value),
        };
        let copy = &mut self.copies[register as usize];
        match decoded {
            // An earlier change is missing. The log keeps this one until a peer has sent that.
            Ok(version) if version == copy.newest => {}
            Ok(version) => {
                copy.newest = version;
                copy.unsaved = Some(value);
                copy.fetch_at = Micros(0);
            }
            Err(why) => self.out.push(Effect::Stuck(why)),
        }
    }

    /// Returns the newest version that the node now has in full.
    fn learn_schema(&mut self, value: &[u8]) -> Result<u64, String> {
        let copy = &mut self.copies[Register::Schema as usize];
        let log = SchemaLog::merge(&copy.value, value).ok_or("the changes of the schema cannot be read")?;
        let newest = Schema::newest(Some(&self.schema), &log).map_err(|error| error.to_string())?;
        copy.value = log.into();
        let Some(schema) = newest.filter(|schema| schema.version > copy.newest) else { return Ok(copy.newest) };
        self.agreement.on_schema(&self.schema, &schema);
        // The stores refuse dropped tables at once. That is safe before this node has persisted the schema, because
        // the schema's replicas have committed it.
        self.out.push(Effect::Drop(self.agreement.dropped().clone()));
        self.schema = Arc::new(schema);
        Ok(self.schema.version)
    }

    fn on_done(&mut self, now: Now, job: Job, has_succeeded: bool) {
        let retry_at = now.mono + self.config.heartbeat;
        self.stream.on_done(job, has_succeeded, &mut self.out);
        self.saved_drops.on_done(job, has_succeeded, retry_at);
        self.erasure.on_done(job, has_succeeded, retry_at);
        for register in Register::ALL {
            let copy = &mut self.copies[register as usize];
            let Some((_, value)) = copy.saving.take_if(|(known, _)| *known == job) else { continue };
            copy.is_failing = !has_succeeded;
            if !has_succeeded {
                // A newer value that has arrived meanwhile supersedes the one that failed.
                copy.unsaved = copy.unsaved.take().or(Some(value));
                copy.save_at = retry_at;
                continue;
            }
            let version = Register::version_of(&value);
            invariant!(version > copy.version, "the persisted version of {register:?} only rises");
            invariant!(version <= copy.newest, "a node persists only a {register:?} that it has received");
            copy.version = version;
            copy.has_saved = true;
            // The node uses an epoch only once it is durable, so that a restart cannot take back what it has reported.
            if register == Register::Metadata
                && let Ok(cluster) = Cluster::decode(&value)
            {
                copy.value = value;
                self.adopt(now, Arc::new(cluster));
            }
        }
    }

    fn adopt(&mut self, now: Now, cluster: Arc<Cluster>) {
        invariant!(cluster.epoch() > self.cluster.epoch(), "a node adopts epochs in ascending order");
        let is_reshaped = cluster.topology.reshaped() != self.cluster.topology.reshaped();
        self.erasure.on_adopt(is_reshaped);
        if is_reshaped {
            self.comparison = Comparison::default();
            self.parity = Comparison::default();
            self.election = Default::default();
            self.overdue = OverdueSearch::default();
        }
        if !self.cluster.metadata.members.contains_key(&self.config.node) {
            self.peers.restart(now.mono);
        }
        self.proposer.planned_at = now.mono;
        self.stream.adopt(&cluster);
        // The host closes the link to a node that has left, so this is its last message.
        let is_gone = |node: &NodeId| !cluster.metadata.nodes().any(|(member, _)| member == *node);
        for node in Vec::from_iter(self.cluster.metadata.nodes().map(|(node, _)| node).filter(is_gone)) {
            self.serve(node, Register::Metadata, 0);
        }
        self.cluster = Arc::clone(&cluster);
        self.out.push(Effect::Adopt(cluster));
    }
}
