//! Admission of peers and client transactions. Performs the effects of the [`NodeAdmission`] state machine, and refuses
//! writes for which the journal or the write buffer has no space.

use crate::Error;
use crate::clock::Clock;
use crate::links::Links;
use crate::lock::lock;
use crate::setup::NodeSetup;
use crate::storage::buffers::{Buffers, Fill};
use crate::storage::durability::{Durability, wait_for};
use crate::storage::log::NodeLog;
use auth::Party;
use cluster::JournalSpace;
use cluster::admission::{
    AdmissionConfig, Input, NodeAdmission, NodeMetadata, Output, Relief, ReplicaState, reported_watermark,
};
use command_store::actor::Position;
use cql_server::Reason;
use cql_txn::BodyKind;
use journal::BytePosition;
use protocol::{Blob, ClusterVersion, Hlc, Micros, NodeId, TxnKind};
use settings::Sync;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tracing::{info, warn};
use transport::{Candidate, Endpoint, FrameStatus, LinkState, Refusal, RefusalKind};

/// Interval between repeated warnings about low disk space.
const ALARM_PERIOD: Micros = Micros(60_000_000);

/// Interval at which link states are polled and changed watermarks are written to the journal.
const POLL_PERIOD: Duration = Duration::from_millis(50);

const EMPTY_DIRECTORY: &str = "has no data. If the node's directory is only elsewhere or not mounted, put it there, but \
    never a copy. If it is lost, run `accordd rebuild`";

/// Whether the fatal error `why` is that a peer has refused an empty data directory, because it knows an earlier one.
pub fn is_lost_directory(why: &str) -> bool {
    why.ends_with(EMPTY_DIRECTORY)
}

fn journal_inode(data_dir: &Path) -> Option<(u64, u64)> {
    let found = std::fs::metadata(data_dir.join("journal")).ok()?;
    Some((found.dev(), found.ino()))
}

/// The node's admission state, connected to its journal and links.
pub(crate) struct Admission {
    data_dir: PathBuf,
    /// Device and inode of the journal directory at startup.
    inode: Option<(u64, u64)>,
    log: Arc<NodeLog>,
    /// `[journal] pending_max`. The node stops at a multiple of it, so it takes no outcomes beyond it and catches up later.
    pending_max: u64,
    buffers: Arc<Buffers>,
    durability: watch::Receiver<Durability>,
    machine: Mutex<NodeAdmission>,
    /// Messages, and so possibly votes, have arrived since the watermarks were last written.
    has_new_messages: AtomicBool,
    /// Set once the state machine has joined, which is final, so that requests need no lock to find that out.
    has_joined: AtomicBool,
    /// The peers that serve only hardened tables. They are not admitted to Accord.
    hardened_only: Mutex<protocol::NodeSet>,
    /// Durable positions are fsynced. With periodic sync they are not, and the node reports no watermark.
    is_synced: bool,
    version: watch::Sender<ClusterVersion>,
    /// The peers that have tokens. Only they count as witnesses of a new journal.
    owners: Mutex<protocol::NodeSet>,
    network: OnceLock<Network>,
    time: Clock,
}

/// The connections through which the node introduces itself.
struct Network {
    endpoint: Arc<Endpoint>,
    links: Links,
    /// When the links started to dial.
    since: Micros,
}

impl Admission {
    /// Records the start of this run. Call it before the run appends to the journal.
    pub(crate) fn new(
        setup: &NodeSetup,
        log: Arc<NodeLog>,
        buffers: Arc<Buffers>,
        durability: watch::Receiver<Durability>,
        metadata: NodeMetadata,
    ) -> Result<Arc<Self>, Error> {
        let config = AdmissionConfig { node: setup.id, run: crate::entropy::number()?, run_start: log.appended().0 };
        let mut machine = NodeAdmission::new(config, metadata.clone());
        machine.hold(setup.config.held_version());
        if *machine.metadata() != metadata {
            log.append_metadata(machine.metadata()).map_err(Error::Failed)?;
        }
        Ok(Arc::new(Self {
            data_dir: setup.data_dir.clone(),
            inode: journal_inode(&setup.data_dir),
            log,
            buffers,
            durability,
            machine: Mutex::new(machine),
            has_new_messages: AtomicBool::new(false),
            has_joined: AtomicBool::new(false),
            hardened_only: Mutex::default(),
            pending_max: setup.config.journal.pending_max,
            is_synced: setup.config.journal.sync == Sync::Group,
            version: watch::Sender::new(metadata.active),
            network: OnceLock::new(),
            owners: Mutex::default(),
            time: setup.clock,
        }))
    }

    /// Sets the endpoint and links through which the node introduces itself. Called once, at startup.
    pub(crate) fn introduce(&self, endpoint: Arc<Endpoint>, links: Links) {
        self.network.get_or_init(|| Network { endpoint, links, since: self.time.now().mono });
        self.announce(&lock(&self.machine));
    }

    /// Records that the journal is written under `cluster` from now on. Fails if the journal has failed.
    pub(crate) fn adopt(&self, cluster: &cluster::Cluster) -> Result<(), String> {
        *lock(&self.owners) = cluster.topology.nodes().iter().map(|(node, _)| *node).collect();
        let members = cluster.metadata.nodes().map(|(node, _)| node).collect();
        self.give(Input::Adopted(cluster.epoch(), &members))
    }

    /// Records that the journal takes its timestamps from the cluster time. Fails if the journal has failed.
    pub(crate) fn mark_steered(&self) -> Result<(), String> {
        self.give(Input::Steered)
    }

    /// The states of the links to the peers that have tokens.
    fn witness_links(&self) -> Vec<LinkState> {
        let Some(network) = self.network.get() else { return Vec::new() };
        let links = network.links.all();
        let owners = lock(&self.owners);
        links.iter().filter(|(peer, _)| owners.contains(**peer)).map(|(_, link)| link.state()).collect()
    }

    /// The active cluster version, readable on any thread.
    pub(crate) fn cluster_version(&self) -> watch::Receiver<ClusterVersion> {
        self.version.subscribe()
    }

    /// See [`NodeAdmission::hold`]. The next poll tells the peers.
    pub(crate) fn hold(&self, version: Option<ClusterVersion>) {
        lock(&self.machine).hold(version);
    }

    /// See [`NodeAdmission::supported`].
    pub(crate) fn supported_version(&self) -> ClusterVersion {
        lock(&self.machine).supported()
    }

    /// Whether this node is a founder that its peers have not admitted yet.
    pub(crate) fn awaits_founding(&self) -> bool {
        let machine = lock(&self.machine);
        machine.is_new() && machine.metadata().epoch == 1
    }

    /// The cluster version that a build needs to open this node's journal.
    pub(crate) fn required_version(&self) -> ClusterVersion {
        lock(&self.machine).metadata().required
    }

    /// The rebuilds of this node, and of the peers that have connected to it.
    pub(crate) fn rebuilds(&self, own: NodeId) -> protocol::Rebuilds {
        let machine = lock(&self.machine);
        let metadata = machine.metadata();
        let journals = metadata.peers.iter().chain(metadata.own.as_ref().map(|journal| (&own, journal)));
        journals.filter(|(_, known)| known.is_rebuilt).map(|(node, known)| (*node, known.journal)).collect()
    }

    /// Steps the state machine, journals the metadata if it changed, and announces the new state. Returns the verdict on
    /// a peer that dialled. Fails if the journal has failed.
    fn step(&self, input: Input<'_>) -> Result<Result<(), Refusal>, String> {
        let mut machine = lock(&self.machine);
        let Output { verdict, write } = machine.step(self.time.system(), self.durable(), input);
        if let Some(write) = write {
            let appended = self.log.append_metadata(machine.metadata());
            // A failed append never becomes durable, so nothing that depends on it is reported to a peer.
            let end = appended.as_ref().map_or(u64::MAX, |position| position.0);
            machine.on_appended(write, end);
            if let Some(run) = machine.recorded_run() {
                self.report_synced(run, end);
            }
            appended?;
        }
        self.announce(&machine);
        self.has_joined.store(machine.has_joined(), Ordering::Release);
        Ok(verdict)
    }

    /// Like [`Self::step`], for the inputs that have no verdict.
    fn give(&self, input: Input<'_>) -> Result<(), String> {
        self.step(input).map(drop)
    }

    fn durable(&self) -> u64 {
        self.durability.borrow().upto.0
    }

    fn announce(&self, machine: &NodeAdmission) {
        let Some(network) = self.network.get() else { return };
        let NodeMetadata { own, active, .. } = *machine.metadata();
        // The endpoint must stop sending to older builds before a client thread can use the new formats.
        network.endpoint.introduce_as(own.unwrap_or_default(), machine.profile(self.durable()));
        if self.version.send_replace(active) != active {
            info!("cluster version {} is active", active as u8);
        }
    }

    /// Makes frames carry the watermark of `run`, whose record ends at `recorded_at`.
    fn report_synced(&self, run: u64, recorded_at: u64) {
        if self.is_synced
            && let Some(network) = self.network.get()
        {
            let durability = self.durability.clone();
            network.endpoint.report_synced(move || reported_watermark(run, recorded_at, durability.borrow().upto.0));
        }
    }

    /// Whether this node may vote. Joins the cluster first if the peers' verdicts allow it.
    pub(crate) fn is_admitted(&self) -> bool {
        if self.has_joined.load(Ordering::Acquire) {
            return true;
        }
        let Some(network) = self.network.get() else { return false };
        let links = self.witness_links();
        let waited = Micros(self.time.now().mono.0.saturating_sub(network.since.0));
        self.give(Input::Verdicts { links: &links, waited }).is_ok() && lock(&self.machine).has_joined()
    }

    /// Drives the state machine and persists watermarks. Returns the error if the journal fails.
    pub(crate) async fn run(&self) -> Result<(), String> {
        loop {
            if self.is_admitted() {
                self.give(Input::Poll)?;
            }
            self.write_watermarks()?;
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    /// Journals the peers' watermarks if they may cover new votes, unless disk space is low.
    pub(crate) fn write_watermarks(&self) -> Result<(), String> {
        let machine = lock(&self.machine);
        if self.log.space() == JournalSpace::Ample && self.has_new_messages.swap(false, Ordering::Relaxed) {
            self.log.append_metadata(&machine.metadata().watermarks_only())?;
        }
        Ok(())
    }

    /// Marks the journal as that of a rebuild, and gives it this `id`. Fails if the journal has failed.
    pub(crate) fn mark_rebuilt(&self, id: Hlc) -> Result<(), String> {
        self.give(Input::Rebuilding(id))
    }

    /// Rewrites all metadata with `end` as the start of the journal. Returns the position that must be durable before the
    /// segments below `end` are deleted. Fails if the journal has failed.
    pub(crate) fn record_journal_start(&self, end: BytePosition) -> Result<Position, String> {
        let mut machine = lock(&self.machine);
        machine.set_journal_start(end.0);
        self.log.append_metadata(machine.metadata())
    }

    /// Records that messages from `node` arrived. `latest` is the newest of their transactions that `node` coordinates.
    pub(crate) fn on_messages(&self, node: NodeId, latest: Option<Hlc>) {
        self.has_new_messages.store(true, Ordering::Relaxed);
        if let Some(latest) = latest {
            lock(&self.machine).on_txn(node, latest);
        }
    }

    pub(crate) fn on_frame(&self, from: Party, status: FrameStatus) {
        let has_new_versions =
            lock(&self.machine).on_frame(NodeId(from.node), from.incarnation, status, self.time.now().mono);
        if has_new_versions && let Err(error) = self.give(Input::Poll) {
            warn!("cannot record the cluster version: {error}");
        }
    }

    pub(crate) fn on_closed(&self, from: Party) {
        lock(&self.machine).on_closed(NodeId(from.node), from.incarnation);
    }

    /// Records whether the process that `node` runs now serves only hardened tables. If so, `supported` is the
    /// cluster version of its build.
    pub(crate) fn set_hardened_only(&self, node: NodeId, supported: Option<u8>) {
        lock(&self.machine).set_hardened_only(node, supported);
        let mut nodes = lock(&self.hardened_only);
        if supported.is_some() {
            nodes.insert(node)
        } else {
            nodes.remove(node)
        };
    }

    pub(crate) fn is_hardened_only(&self, node: NodeId) -> bool {
        lock(&self.hardened_only).contains(node)
    }

    /// Whether `node` has sent a frame recently. A frozen peer keeps its connections open but is not responsive.
    pub(crate) fn is_responsive(&self, node: NodeId) -> bool {
        lock(&self.machine).is_responsive(node, self.time.now().mono)
    }

    /// Admits or refuses a peer. An admitted peer's journal identity is durable when this returns.
    pub(crate) async fn admit(&self, candidate: Candidate) -> Result<(), Refusal> {
        let unavailable = |reason| Refusal { kind: RefusalKind::Unavailable, reason };
        self.step(Input::Dialled(&candidate)).map_err(unavailable)??;
        let written_at = Position(lock(&self.machine).peers_written_at());
        wait_for(&mut self.durability.clone(), written_at).await.map_err(unavailable)
    }

    /// A peer that has refused this process permanently, and its refusal.
    pub(crate) fn permanent_refusal(&self) -> Option<(NodeId, Refusal)> {
        let links = self.network.get()?.links.all();
        let mut states = links.iter().map(|(peer, link)| (*peer, link.state()));
        let (peer, state) = states.find(|(_, state)| lock(&self.machine).must_exit(state))?;
        Some((peer, state.refusal?))
    }

    /// The peers that have seen a later or another journal of this node.
    pub(crate) fn witnesses_of_other_journal(&self) -> protocol::NodeSet {
        let Some(network) = self.network.get() else { return protocol::NodeSet::new() };
        let has_seen = |state: LinkState| state.refusal.is_some_and(|refusal| refusal.kind == RefusalKind::Journal);
        network.links.all().iter().filter(|(_, link)| has_seen(link.state())).map(|(peer, _)| *peer).collect()
    }

    /// Returns the reason to exit if a peer has refused this process permanently.
    pub(crate) fn fatal_refusal(&self) -> Option<String> {
        let (peer, refusal) = self.permanent_refusal()?;
        let dir = self.data_dir.display();
        let remedy = match refusal.kind {
            RefusalKind::Duplicate => "Check --node and [node] id, or stop the other process first".to_owned(),
            _ if lock(&self.machine).is_new() => format!("{dir} {EMPTY_DIRECTORY}"),
            _ => format!(
                "Put the directory with which the node last ran at {dir}, but never a copy. If that is lost, move this \
                 directory away and run `accordd rebuild`"
            ),
        };
        Some(format!("refused by node {}: {refusal}. {remedy}", peer.0))
    }

    /// Returns the reason to exit if the data directory has been moved or deleted, because further writes would be
    /// lost.
    pub(crate) fn data_dir_moved(&self) -> Option<String> {
        (journal_inode(&self.data_dir) != self.inode).then(|| {
            format!(
                "{} was removed or replaced while this node ran; restore it, or run `accordd rebuild`",
                self.data_dir.display()
            )
        })
    }

    /// Reads what decides about a batch of requests.
    pub(crate) fn replica_state(&self) -> ReplicaState {
        let space = self.log.space();
        ReplicaState {
            is_admitted: self.is_admitted(),
            is_buffer_overfull: self.buffers.fill() == Fill::Overfull
                || self.log.pending_bytes() as u64 > self.pending_max,
            space,
            // Without space for a checkpoint, the node could store neither the tombstones nor the schema.
            reserve: if space == JournalSpace::Scarce && !self.buffers.lacks_space() {
                self.log.reserve_share()
            } else {
                0.0
            },
        }
    }

    /// Returns the reason if this node cannot coordinate a transaction of this kind. Reads need no local disk space,
    /// because other replicas can serve them. Without a `body`, it answers for one that frees no space.
    pub(crate) fn refuses_client(&self, kind: TxnKind, body: Option<&Blob>) -> Option<(Reason, String)> {
        if let Some(why) = self.not_joined() {
            let (needed, known) = NodeAdmission::witnesses(&self.witness_links());
            return Some((Reason::Unavailable { required: needed as u32 + 1, alive: known as u32 + 1 }, why));
        }
        if let Some(why) = self.time.refusal() {
            return Some((Reason::Unavailable { required: 1, alive: 0 }, why));
        }
        if matches!(kind, TxnKind::Read | TxnKind::EphemeralRead) {
            return None;
        }
        let why = self.shortage()?;
        let frees_space =
            self.buffers.shortage().is_none() && self.replica_state().has_reserve_for(body.and_then(relief_of));
        (!frees_space).then_some((Reason::Overloaded, why))
    }

    /// See [`Buffers::slows_writes`].
    pub(crate) fn slows_writes(&self) -> bool {
        self.buffers.slows_writes(std::time::Instant::now())
    }

    /// Why the node has not joined yet. It must not join here: that could raise the cluster version after the client's
    /// statement was bound.
    pub(crate) fn not_joined(&self) -> Option<String> {
        let machine = lock(&self.machine);
        if machine.has_joined() {
            return None;
        }
        if !machine.is_new() {
            return Some("this node has just started and is waiting for its peers to admit it".to_owned());
        }
        let (needed, known) = NodeAdmission::witnesses(&self.witness_links());
        Some(format!(
            "this node is new and must be admitted by {needed} peers, but only {known} have done so; start the other nodes"
        ))
    }

    pub(crate) fn shortage(&self) -> Option<String> {
        let shortage = self.log.shortage().map(|why| why.to_string());
        shortage.as_deref().or(self.buffers.shortage()).map(|why| format!("this node takes no writes: {why}"))
    }
}

/// How a transaction with this body can free disk space, if it can.
pub(crate) fn relief_of(body: &Blob) -> Option<Relief> {
    // A DROP is a command on the roles, because it ends the grants too.
    if matches!(BodyKind::of(body), Some(BodyKind::Ddl | BodyKind::Roles)) {
        return Some(Relief::Schema);
    }
    cql_txn::only_deletes(body).then_some(Relief::Deletion)
}

/// Logs low disk space at most once a minute, and logs the recovery.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    warned_at: Option<Micros>,
}

impl Alarm {
    /// Checks disk space and logs if necessary. Call it periodically.
    pub(crate) fn poll(&mut self, admission: &Admission, now: Micros) {
        match (admission.shortage(), self.warned_at) {
            (Some(_), Some(warned_at)) if now < warned_at + ALARM_PERIOD => {}
            (Some(why), _) => {
                warn!("{why}");
                self.warned_at = Some(now);
            }
            (None, Some(_)) => {
                info!("the journal has disk space again; this node accepts writes");
                self.warned_at = None;
            }
            (None, None) => {}
        }
    }
}
