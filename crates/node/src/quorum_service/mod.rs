//! Runs the `quorum` crate's state machine: an actor on each worker, the stores, and the clients' statements.
//!
//! ```text
//! data directory ─ quorum/     journal and rows of quorum tables
//!                ├ hardened/   journal and rows of hardened tables, and the signed policy
//!                └ hints/      hints and evidence, in sled
//! ```
//!
//! Each store is created on first use. None shares a file or a limit with Accord, so a lying member cannot reach hardened
//! tables by filling another store.

mod actor;
pub(crate) mod completeness;
mod conditions;
mod delivery;
mod first;
mod gather;
mod hint_files;
mod inbox;
mod part;
mod policy_file;
mod replay;
mod roots;
mod side_store;
mod snapshots;
mod start;
mod statement;
mod store;
mod transfer;
mod upkeep;

pub(crate) use conditions::Transactor;
pub(crate) use gather::Pager;
pub(crate) use policy_file::exists as has_policy;
pub(crate) use replay::replay;
pub(crate) use side_store::contain_panic;
pub use side_store::probe_hints;
pub(crate) use start::QuorumWorker;

use crate::Error;
use crate::clock::Clock;
use crate::identities::Identities;
use crate::links::Links;
use crate::setup::NodeSetup;
use crate::storage::row_limit::RowLimit;
use arc_swap::ArcSwap;
use conditions::ConditionHost;
use cql_server::Caller;
use cql_txn::Schema;
use inbox::Inboxes;
use journal::Timings;
use protocol::{Micros, NodeId};
use quorum::statement::StatementClock;
use quorum::{Counts, Culprit, Evidence, Input, Interceptor, NodeKeys, Outcome, Submission};
use row_store::disk::RowStore;
use rustc_hash::FxHashMap;
use settings::Config;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::spawn_local;

/// What the service takes from the node's setup.
pub(crate) struct QuorumSetup {
    config: Arc<Config>,
    id: NodeId,
    data_dir: PathBuf,
    owner: [u8; 32],
    clock: Clock,
    keys: Option<NodeKeys>,
    interceptor: Option<Mutex<Box<dyn Interceptor>>>,
    probe: Option<PathBuf>,
    row_limit: Arc<RowLimit>,
    identities: Arc<Identities>,
    /// The schema of the policy. The first worker stores it for all.
    hardened: Arc<ArcSwap<Schema>>,
}

impl QuorumSetup {
    pub(crate) fn take_from(setup: &mut NodeSetup) -> Self {
        let keys = |(admin, secrets)| NodeKeys { cluster: setup.endpoint.ring().cluster(), admin, secrets };
        Self {
            config: Arc::clone(&setup.config),
            id: setup.id,
            data_dir: setup.data_dir.clone(),
            owner: crate::storage::recover::owner(setup),
            clock: setup.clock,
            keys: setup.admin.zip(setup.endpoint.ring().secrets()).map(keys),
            interceptor: setup.interceptor.take().map(Mutex::new),
            probe: setup.probe.clone(),
            identities: Arc::new(Identities::new(Arc::clone(&setup.endpoint), &setup.data_dir)),
            row_limit: Arc::new(RowLimit::new(setup.id, setup.config.row_max())),
            hardened: Arc::new(ArcSwap::from_pointee(Schema::hardened(1))),
        }
    }

    fn machine_config(
        &self,
        topology: Arc<protocol::Topology>,
        is_incomplete: [bool; 2],
    ) -> Result<quorum::Config, Error> {
        let section = &self.config.quorum;
        Ok(quorum::Config {
            id: self.id,
            topology,
            stream_rate: self.config.cluster.stream_rate,
            keys: self.keys.clone(),
            timeout: micros(section.timeout),
            hint_window: micros(section.hint_window),
            repair_period: micros(section.repair_period),
            first_id: crate::entropy::number()? >> 1,
            is_incomplete,
        })
    }
}

fn micros(time: Duration) -> Micros {
    Micros(time.as_micros().try_into().unwrap_or(u64::MAX))
}

/// What the metrics show.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuorumStatus {
    pub(crate) counts: Counts,
    /// The requests that each worker has served as a replica.
    pub(crate) served: Vec<u64>,
    /// The messages to and from peers that the node has dropped.
    pub(crate) dropped: u64,
    pub(crate) epoch: u64,
    pub(crate) repair: quorum::message::RepairProgress,
    merged_pages: u64,
    pub(crate) hint_bytes: u64,
    pub(crate) file_bytes: u64,
    /// The memory of the row caches and write buffers.
    pub(crate) row_bytes: u64,
    pub(crate) policy: Option<Arc<quorum::hardened::Policy>>,
    /// Why a store takes no writes.
    pub(crate) shortage: Option<String>,
    /// Whether the checkpoints of a store have been slowing writes for a while.
    pub(crate) slows_writes: bool,
    /// The number of stored records against each party.
    pub(crate) caught: BTreeMap<Culprit, u64>,
}

/// The fenced nodes that the operator removes or replaces.
fn abandoned(metadata: &cluster::Metadata) -> protocol::NodeSet {
    let unwanted = metadata.nodes().filter_map(|(node, member)| match member.state {
        cluster::State::Leaving => Some(node),
        cluster::State::Replacing(old) => Some(old),
        _ => None,
    });
    unwanted.filter(|node| metadata.map.fenced.contains(*node)).collect()
}

/// The members of each data centre.
fn data_centres(metadata: &cluster::Metadata) -> Vec<protocol::NodeSet> {
    let mut members: BTreeMap<&str, protocol::NodeSet> = BTreeMap::new();
    for (node, member) in &metadata.members {
        members.entry(&member.site.data_centre).or_default().insert(*node);
    }
    members.into_values().collect()
}

type Answered = Box<dyn FnOnce(Outcome)>;

/// One worker's handle of the service. Each takes requests and messages; only the first has the state from `hardened` on.
pub(crate) struct QuorumService {
    /// That of all kinds of table. It is here because every kind of node has this service.
    pub(crate) row_limit: Arc<RowLimit>,
    /// The nodes' identities. They are here because a node that serves only hardened tables has no other service.
    pub(crate) identities: Arc<Identities>,
    /// The result of the last reload, which is here for the same reason.
    pub(crate) file_state: RefCell<crate::setup::FileState>,
    pub(crate) id: NodeId,
    pub(crate) clock: Clock,
    pub(crate) data_dir: PathBuf,
    stores: std::sync::Weak<store::Stores>,
    links: Links,
    /// The worker's slice.
    slice: usize,
    inboxes: Arc<Inboxes>,
    /// How many of the peers' messages this worker has not handled, and how many rows were too large for it to send.
    unhandled: Cell<u64>,
    oversized: Cell<u64>,
    waiting: RefCell<FxHashMap<u64, Answered>>,
    last_number: Cell<u64>,
    statement_clock: Arc<StatementClock>,
    row_pool: Arc<quorum::RowPool>,
    /// Held while another thread runs a long step of a statement.
    computing: tokio::sync::Mutex<()>,
    /// Coordinates the transactions. A node that serves only hardened tables has none.
    worker: OnceCell<Weak<dyn Transactor>>,
    conditions: RefCell<ConditionHost>,
    hardened: Arc<ArcSwap<Schema>>,
    on_new_policy: OnceCell<Box<dyn Fn()>>,
    status: RefCell<QuorumStatus>,
    policy_members: RefCell<protocol::NodeSet>,
    /// The move for which this node has the rows of all quorum tables, and the version of the schema that lists them.
    streamed: Cell<Option<(protocol::Epoch, u64)>>,
    version: Cell<Option<protocol::ClusterVersion>>,
    /// What the node's refill, and its part in a move, wait for.
    refill_wait: RefCell<Option<String>>,
    move_wait: RefCell<Option<String>>,
    /// The newest records against each party.
    evidence: RefCell<BTreeMap<Culprit, VecDeque<Evidence>>>,
}

impl QuorumService {
    /// The hardened tables of the current policy, readable on any thread.
    pub(crate) fn hardened_schema(&self) -> Arc<ArcSwap<Schema>> {
        Arc::clone(&self.hardened)
    }

    /// Sets what to call after each change of the policy.
    pub(crate) fn on_new_policy(&self, changed: impl Fn() + 'static) {
        self.on_new_policy.get_or_init(|| Box::new(changed));
    }

    /// Sets the worker on this thread.
    pub(crate) fn set_worker(&self, worker: &Rc<dyn Transactor>) {
        self.worker.get_or_init(|| Rc::downgrade(worker));
    }

    fn push(&self, input: Input) {
        self.inboxes.give(input);
    }

    /// Places quorum tables by `cluster` from now on.
    pub(crate) fn adopt(&self, cluster: &cluster::Cluster) {
        self.push(Input::Abandoned(abandoned(&cluster.metadata)));
        self.push(Input::DataCentres(data_centres(&cluster.metadata)));
        self.push(Input::Topology(Arc::clone(&cluster.topology), cluster.move_stage()));
    }

    /// See [`Input::Suspects`].
    pub(crate) fn suspect(&self, nodes: protocol::NodeSet) {
        self.push(Input::Suspects(nodes));
    }

    pub(crate) fn set_distances(&self, distances: protocol::Distances) {
        self.push(Input::Distances(distances));
    }

    pub(crate) fn set_stream_rate(&self, rate: u64) {
        for slice in 0..self.inboxes.slices.count() {
            drop(self.inboxes.visit(slice, move |actor| actor.machine.set_stream_rate(rate)));
        }
    }

    /// Treats `peers` as disconnected until the next call.
    pub(crate) fn cut_off(&self, peers: &protocol::NodeSet) {
        for slice in 0..self.inboxes.slices.count() {
            let peers = peers.clone();
            drop(self.inboxes.visit(slice, |actor| actor.cut_off = peers));
        }
    }

    /// The times of the syncs and of the row reads of both stores.
    pub(crate) fn disk_timings(&self) -> (Timings, Timings) {
        let Some(stores) = self.stores.upgrade() else { return Default::default() };
        let open = stores.opened.iter().filter_map(|store| store.get()?.upgrade());
        open.fold(Default::default(), |(syncs, reads), store| {
            (syncs + store.log.sync_timings(), reads + store.files.read_timings())
        })
    }

    /// The free disk space that the open stores need for twice their buffered changes, and for a journal `segment` each.
    pub(crate) fn space_needed(&self, segment: u64) -> u64 {
        let Some(stores) = self.stores.upgrade() else { return 0 };
        let open = stores.opened.iter().filter_map(|store| store.get()?.upgrade());
        open.map(|store| store.files.space_needed(2 * store.buffers.unwritten()) + segment).sum()
    }

    /// See [`row_store::disk::RowStore::start_trial_read`].
    pub(crate) fn start_trial_reads(&self, random: u64) {
        let Some(stores) = self.stores.upgrade() else { return };
        for store in stores.opened.iter().filter_map(|store| store.get()?.upgrade()) {
            store.files.start_trial_read(random);
        }
    }

    /// Lets the first worker take a new schema at once.
    pub(crate) fn on_new_schema(&self) {
        self.inboxes.wake(0);
    }

    /// Call it once a quorum has confirmed that the node's schema is current.
    pub(crate) fn on_schema_confirmed(&self) {
        self.push(Input::SchemaConfirmed);
    }

    /// Sets the cluster version to which the node attests, and whose formats its batches and messages have.
    pub(crate) fn follow_version(&self, active: protocol::ClusterVersion) {
        if self.version.replace(Some(active)) != Some(active) {
            self.push(Input::Version(active));
        }
    }

    /// Why the node is not ready, while it may lack rows of quorum or hardened tables that it has acknowledged.
    pub(crate) fn refill_wait(&self) -> Option<String> {
        self.refill_wait.borrow().clone()
    }

    /// What this node waits for before it has its rows of quorum or hardened tables for a move.
    pub(crate) fn move_wait(&self) -> Option<String> {
        self.move_wait.borrow().clone()
    }

    /// See [`quorum::Node::merged_pages`].
    pub(crate) fn merged_pages(&self) -> u64 {
        self.status.borrow().merged_pages
    }

    /// The move for which this node has the rows of all quorum tables of this version of the schema.
    pub(crate) fn streamed(&self, schema_version: u64) -> Option<protocol::Epoch> {
        self.streamed.get().filter(|(_, version)| *version >= schema_version).map(|(since, _)| since)
    }

    /// See [`quorum::Node::holders_of_batches_before`]. `None` if the node is stopping.
    pub(crate) async fn holders_of_batches_before(&self, version: u64) -> Option<protocol::NodeSet> {
        self.inboxes.visit(0, move |actor| actor.machine.holders_of_batches_before(version)).await
    }

    /// Makes the next start refill the hardened tables, if more `witnesses` than can lie have found the node's data outdated.
    /// A single liar could otherwise stop the reads of every replica. Returns false if it needs more witnesses.
    pub(crate) fn refill_hardened_at_start(&self, witnesses: &protocol::NodeSet) -> bool {
        let members = self.policy_members();
        if members.is_empty() {
            return true;
        }
        if witnesses.count_in(&members) <= quorum::hardened::faults_tolerated(members.len()) {
            return false;
        }
        if let Err(error) = completeness::mark_refilling(&self.data_dir.join(store::DIRS[1])) {
            tracing::warn!("cannot record that the hardened tables are outdated: {error}; move their directory away");
        }
        true
    }

    /// Whether `node` is this node, or a connected peer that serves these tables.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        node == self.id || self.links.with(node, transport::Link::reaches_quorum_tables) == Some(true)
    }

    /// See [`quorum::Node::add_secrets`].
    pub(crate) fn add_secrets(&self, secrets: &auth::NodeSecrets) {
        for slice in 0..self.inboxes.slices.count() {
            let secrets = secrets.clone();
            drop(self.inboxes.visit(slice, |actor| actor.machine.add_secrets(secrets)));
        }
    }

    /// See [`quorum::Node::secrets`].
    pub(crate) async fn secrets(&self) -> Option<auth::NodeSecrets> {
        self.inboxes.visit(0, |actor| actor.machine.secrets().cloned()).await?
    }

    /// The nodes that store hardened tables.
    pub(crate) fn policy_members(&self) -> protocol::NodeSet {
        self.policy_members.borrow().clone()
    }

    /// Calls `answer` once on this worker with the outcome, unless the node stops first.
    fn submit(&self, submission: Submission, answer: impl FnOnce(Outcome) + 'static) {
        self.last_number.set(self.inboxes.slices.next_id(self.slice, self.last_number.get()));
        self.waiting.borrow_mut().insert(self.last_number.get(), Box::new(answer));
        self.push(Input::Submit(self.last_number.get(), submission));
    }

    fn answer(&self, number: u64, outcome: Outcome) {
        let waiting = self.waiting.borrow_mut().remove(&number);
        if let Some(answer) = waiting {
            answer(outcome);
        }
    }

    /// Serves a request of a verifying client or an administrator.
    pub(crate) fn relay(&self, request: Vec<u8>, caller: &Caller, answer: impl FnOnce(Vec<u8>) + 'static) {
        if request.first() == quorum::hardened::identity_report::PREFIX.first() {
            let reply = self.identities.answer(&request, has_policy(&self.data_dir));
            return answer(cluster::encode(&[], &reply));
        }
        if let Some(why) = self.row_limit.refusal_to_relay(&self.hardened, &request) {
            let mut reply = Vec::new();
            quorum::encode(&quorum::message::Reply::Refused(why), &mut reply);
            return answer(reply);
        }
        self.submit(
            Submission::Relay { request, is_operator: caller.is_operator, connection: caller.connection },
            |outcome| {
                answer(if let Outcome::Relayed(reply) = outcome { reply } else { Vec::new() });
            },
        );
    }

    /// Waits until the slices have handled all that is in their queues now.
    pub(crate) async fn processed(&self) {
        let visits = Vec::from_iter((0..self.inboxes.slices.count()).map(|slice| self.inboxes.visit(slice, |_| ())));
        for visit in visits {
            visit.await;
        }
    }

    pub(crate) fn status(&self) -> QuorumStatus {
        let caught = self.evidence.borrow().iter().map(|(culprit, records)| (*culprit, records.len() as u64)).collect();
        let mut status = QuorumStatus { caught, dropped: self.inboxes.dropped(), ..self.status.borrow().clone() };
        for counts in self.inboxes.counts() {
            status.counts.add(&counts);
            status.served.push(counts.served);
        }
        status
    }

    pub(crate) fn evidence(&self) -> Vec<Evidence> {
        self.evidence.borrow().values().flatten().cloned().collect()
    }

    /// Calls `read` on the row files of the hardened or the quorum tables, if that store exists.
    pub(crate) async fn read_files<T: Send + 'static>(&self, is_hardened: bool, read: fn(&RowStore) -> T) -> Option<T> {
        let index = usize::from(is_hardened);
        self.inboxes.visit(0, move |actor| Some(read(&actor.stores.get(index)?.files))).await?
    }

    /// Stops all slices and closes the stores.
    pub(crate) async fn close(&self) -> Result<(), Error> {
        let slices = 0..self.inboxes.slices.count();
        for slice in slices.clone() {
            self.inboxes.visit(slice, |actor| actor.is_stopped = true).await;
        }
        let closing = self.inboxes.visit(0, |actor| actor.first.as_mut().map(|first| spawn_local(first.close())));
        let Some(closing) = closing.await.flatten() else { return Ok(()) };
        let closed = closing.await.unwrap_or(Ok(()));
        // The threads of the row files must end before the data directory is unlocked.
        for slice in slices {
            let release = |actor: &mut actor::QuorumActor| {
                actor.stores.close();
                actor.parts = [None, None];
            };
            self.inboxes.visit(slice, release).await;
        }
        closed
    }
}
