//! The state machine of node admission.
//!
//! The cluster version rises in two steps, so that a node can be rolled back until the last one has been upgraded:
//!
//! 1. When the build of every member supports a version, a node persists it as `required`. An older build cannot open
//!    its journal now.
//! 2. When every member reports a durable `required`, or any peer reports the version as active, a node activates it.
//!
//! A new cluster skips both steps; see `NodeAdmission::join`. A node accepts no frames from a build that lacks its active
//! version, and every frame carries the sender's version, so a node activates a version before it receives its formats.
//!
//! A node that holds the version presents itself as a build of that version, so no member takes the first step.

use super::metadata::{NodeMetadata, reconcile, witnesses};
use super::{history, journal_id, placement};
use protocol::handshake::{Candidate, FrameStatus, Introduction, LinkState, Profile, Refusal, RefusalKind, Versions};
use protocol::{ClusterVersion, Epoch, Hlc, Micros, NodeId, NodeSet, Now, Token, invariant};
use std::collections::BTreeMap;
use std::time::Duration;

/// A peer that sends no frame for this long is unresponsive. Idle links carry two heartbeats per second.
pub(super) const SILENCE_MAX: Micros = Micros::from_secs(3);

/// How long a starting node waits for the verdicts of peers that neither answer nor refuse the connection.
pub(super) const VERDICT_WAIT: Micros = Micros::from_secs(2);

/// How long a starting node retries while it is refused as a duplicate. After a host failure, peers take
/// [`SILENCE_MAX`] to notice that the previous process is gone.
pub(super) const DUPLICATE_RETRY: Duration = Duration::from_micros(2 * SILENCE_MAX.0);

/// The most recently admitted process of a peer.
struct Peer {
    incarnation: u64,
    versions: Versions,
    /// When its last frame arrived; `None` once its connection has closed.
    heard_at: Option<Micros>,
    /// The highest timestamp of a transaction that the node coordinated, in any of its runs.
    latest_txn: Hlc,
}

impl Peer {
    fn is_sending(&self, now: Micros) -> bool {
        self.heard_at.is_some_and(|at| now < at + SILENCE_MAX)
    }
}

/// What is fixed for one run of a node's process.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionConfig {
    /// This node.
    pub node: NodeId,
    /// A random id, which this run records before it votes.
    pub run: u64,
    /// The end of the journal when this run started.
    pub run_start: u64,
}

/// An input that may change the [`NodeMetadata`].
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The journal's durable position or a peer's versions may have changed.
    Poll,
    /// A peer has dialled this node and waits for [`Output::verdict`].
    Dialled(&'a Candidate),
    /// The verdicts on this node so far.
    Verdicts {
        /// One entry for each peer that has tokens.
        links: &'a [LinkState],
        /// The time since the links started to dial.
        waited: Micros,
    },
    /// The journal is written under this epoch of the cluster's metadata from now on, which has these members.
    Adopted(Epoch, &'a NodeSet),
    /// The journal is being rebuilt, and has this id from now on; see `journal_id.rs`.
    Rebuilding(Hlc),
    /// The journal takes its timestamps from the cluster time from now on.
    Steered,
}

/// The result of one step.
#[derive(Debug)]
#[must_use]
pub struct Output {
    /// The answer to [`Input::Dialled`], and otherwise `Ok`. The host sends an admission only once the journal is
    /// durable up to [`NodeAdmission::peers_written_at`].
    pub verdict: Result<(), Refusal>,
    /// Present if the metadata has changed.
    pub write: Option<MetadataWrite>,
}

/// Asks the host to append [`NodeAdmission::metadata`] to the journal and to call [`NodeAdmission::on_appended`], before
/// the next step. The records then precede every vote that depends on them, and are durable whenever such a vote is.
#[derive(Debug)]
pub struct MetadataWrite {
    changes_peers: bool,
    changes_required: bool,
}

/// One node's knowledge of itself and its peers. Positions are byte positions in the node's journal.
pub struct NodeAdmission {
    pub(super) config: AdmissionConfig,
    pub(super) metadata: NodeMetadata,
    peers: BTreeMap<NodeId, Peer>,
    /// The members of the adopted epoch, and before that the founders.
    members: NodeSet,
    /// The version that the build supports, for each peer that serves only hardened tables.
    hardened_only: BTreeMap<NodeId, u8>,
    /// See [`Self::hold`].
    held_at: Option<ClusterVersion>,
    has_joined: bool,
    /// The position after the latest change to a peer's journal identity.
    peers_written_at: u64,
    /// The position after the latest change to the required cluster version.
    required_written_at: u64,
}

impl NodeAdmission {
    /// Starts a run from the replayed metadata. If that changes the metadata, the host must append it to the journal
    /// before any other record.
    pub fn new(mut config: AdmissionConfig, mut metadata: NodeMetadata) -> Self {
        // The id 0 marks a run that has not voted.
        config.run = config.run.max(1);
        history::start_run(&mut metadata.runs, config.run_start);
        Self {
            config,
            members: metadata.ring.iter().map(|(node, _)| *node).collect(),
            metadata,
            peers: BTreeMap::new(),
            hardened_only: BTreeMap::new(),
            held_at: None,
            has_joined: false,
            peers_written_at: 0,
            required_written_at: 0,
        }
    }

    /// Keeps the cluster from rising above `version`, or with `None` lets it rise at the next step. A run that holds the
    /// version must say so before its first step.
    pub fn hold(&mut self, version: Option<ClusterVersion>) {
        self.held_at = version;
    }

    /// The newest version to which this node consents. A hold that comes too late is void, because the peers would
    /// refuse the node as an older build.
    pub fn supported(&self) -> ClusterVersion {
        self.held_at.unwrap_or(ClusterVersion::LATEST).max(self.metadata.required)
    }

    /// Processes `input` while the journal is durable up to `durable`.
    pub fn step(&mut self, now: Now, durable: u64, input: Input<'_>) -> Output {
        let durable_required = self.durable_required(durable);
        let before = self.metadata.clone();
        let mut verdict = Ok(());
        match input {
            Input::Poll => {}
            Input::Dialled(candidate) => verdict = self.admit(candidate, now.mono),
            Input::Verdicts { links, waited } => self.join(links, waited),
            Input::Adopted(epoch, members) => self.adopt(epoch, members),
            Input::Steered => self.metadata.is_steered = true,
            Input::Rebuilding(Hlc(journal)) => {
                self.metadata.own = Some(Introduction { journal, is_admitted: true, is_rebuilt: true, clock: 0 });
            }
        }
        self.advance(durable_required);

        let after = &self.metadata;
        invariant!(after.required >= before.required, "the required cluster version never falls");
        invariant!(after.active >= before.active, "the active cluster version never falls");
        invariant!(after.active <= after.required, "a build that opens the journal can read the active formats");
        invariant!(!(self.has_joined && self.is_new()), "a node votes only with an admitted journal");
        let write = MetadataWrite {
            changes_peers: after.peers != before.peers,
            changes_required: after.required != before.required,
        };
        Output { verdict, write: (*after != before).then_some(write) }
    }

    /// Records that the records of `write` end at position `end`.
    pub fn on_appended(&mut self, write: MetadataWrite, end: u64) {
        if write.changes_peers {
            self.peers_written_at = end;
        }
        if write.changes_required {
            self.required_written_at = end;
        }
    }

    /// What the node persists.
    pub fn metadata(&self) -> &NodeMetadata {
        &self.metadata
    }

    /// The position that must be durable before a peer learns that it is admitted.
    pub fn peers_written_at(&self) -> u64 {
        self.peers_written_at
    }

    /// Records that compaction is about to delete the journal below `position`. The host must append the metadata, and
    /// wait until it is durable.
    pub fn set_journal_start(&mut self, position: u64) {
        self.metadata.begins_at = position;
    }

    /// The required cluster version that a crash cannot take back.
    fn durable_required(&self, durable: u64) -> ClusterVersion {
        if durable >= self.required_written_at { self.metadata.required } else { ClusterVersion::FLOOR }
    }

    /// Whether this node may vote.
    pub fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// Whether this node's journal has never been admitted to the cluster, and so holds no votes.
    pub fn is_new(&self) -> bool {
        !self.metadata.own.is_some_and(|own| own.is_admitted)
    }

    /// The id of this run, once it is in the metadata.
    pub fn recorded_run(&self) -> Option<u64> {
        self.metadata.runs.last().map(|last| last.run).filter(|run| *run == self.config.run)
    }

    /// What this node tells its peers while its journal is durable up to `durable`.
    pub fn profile(&self, durable: u64) -> Profile {
        let versions = Versions {
            supported: self.supported() as u8,
            required: self.durable_required(durable) as u8,
            active: self.metadata.active as u8,
            is_founding: self.is_new(),
            is_hardened_only: false,
        };
        let mut ring = Vec::new();
        if self.metadata.epoch == 1 {
            ring.extend(self.metadata.ring.iter().map(|(node, token)| (node.0, token.0)));
        }
        Profile { versions, ring, runs: self.metadata.runs.clone() }
    }

    /// Admits or refuses a peer that dialled this node. A refusal changes nothing.
    fn admit(&mut self, candidate: &Candidate, now: Micros) -> Result<(), Refusal> {
        let Candidate { node, incarnation, .. } = *candidate;
        self.check_build(node, candidate.profile.versions)?;
        self.check_placement(node, &candidate.profile)?;
        if self.peers.get(&node).is_some_and(|peer| peer.incarnation != incarnation && peer.is_sending(now)) {
            let reason = format!("another process is already running as node {}", node.0);
            return Err(Refusal { kind: RefusalKind::Duplicate, reason });
        }
        let journal = self.check_journal(candidate).ok_or_else(|| Refusal::other_journal(node.0))?;
        let replaced = self.metadata.peers.insert(node, journal);
        if replaced.is_some_and(|known| known.journal != journal.journal) {
            // The watermark is a position in the replaced journal.
            self.metadata.watermarks.remove(&node);
        }
        let versions = candidate.profile.versions;
        let latest_txn = self.peers.get(&node).map_or(Hlc(0), |peer| peer.latest_txn);
        self.peers.insert(node, Peer { incarnation, versions, heard_at: Some(now), latest_txn });
        Ok(())
    }

    fn check_build(&self, node: NodeId, versions: Versions) -> Result<(), Refusal> {
        let active = self.metadata.active as u8;
        if versions.supported >= active {
            return Ok(());
        }
        let reason = format!("the build of node {} is too old for cluster version {active}; upgrade it", node.0);
        Err(Refusal { kind: RefusalKind::Unavailable, reason })
    }

    /// Founders must derive the same first epoch. A later one is stored, and replaces whatever a node has derived.
    fn check_placement(&self, node: NodeId, profile: &Profile) -> Result<(), Refusal> {
        if self.metadata.epoch > 1 || profile.ring.is_empty() {
            return Ok(());
        }
        let theirs: Vec<_> = profile.ring.iter().map(|(node, token)| (NodeId(*node), Token(*token))).collect();
        let [here, there] = [self.config.node, node].map(|node| format!("on node {}", node.0));
        let Some(difference) = placement::difference([(&self.metadata.ring, &here), (&theirs, &there)]) else {
            return Ok(());
        };
        let reason = format!(
            "the nodes disagree on data placement: {difference}; use the same [cluster] nodes, in the same order, on \
             every node"
        );
        Err(Refusal { kind: RefusalKind::Placement, reason })
    }

    /// Returns the journal identity to record for the candidate, or `None` if its journal may lack votes.
    fn check_journal(&self, candidate: &Candidate) -> Option<Introduction> {
        let Candidate { node, incarnation, introduction, ref profile } = *candidate;
        let known = self.metadata.peers.get(&node).copied();
        if journal_id::is_provisional(candidate) {
            return Some(journal_id::superseding(known));
        }
        if let Some(known) = known.filter(|known| known.journal == introduction.journal)
            && let Some(watermark) = self.metadata.watermarks.get(&node)
        {
            let is_admitted = known.is_admitted || introduction.is_admitted;
            return (!history::lacks(&profile.runs, *watermark))
                .then_some(Introduction { is_admitted, ..introduction });
        }
        // Without a watermark, compare clocks: a journal reserves every timestamp before its node uses it.
        let previous = self.peers.get(&node).filter(|peer| peer.incarnation != incarnation);
        let is_behind = previous.is_some_and(|peer| (1..peer.latest_txn.0).contains(&introduction.clock));
        reconcile(known, introduction).filter(|_| introduction.is_rebuilt || !is_behind)
    }

    fn peer_mut(&mut self, node: NodeId, incarnation: u64) -> Option<&mut Peer> {
        self.peers.get_mut(&node).filter(|peer| peer.incarnation == incarnation)
    }

    /// Records a frame from a process of `node`. Returns true if its versions changed, which calls for [`Input::Poll`].
    pub fn on_frame(&mut self, node: NodeId, incarnation: u64, status: FrameStatus, now: Micros) -> bool {
        let Some(peer) = self.peer_mut(node, incarnation) else { return false };
        peer.heard_at = Some(now);
        let before = std::mem::replace(&mut peer.versions, status.versions);
        if status.synced.run != 0 {
            self.metadata.watermarks.insert(node, status.synced);
        }
        before != status.versions
    }

    /// Records that the connection from a process of `node` has closed.
    pub fn on_closed(&mut self, node: NodeId, incarnation: u64) {
        if let Some(peer) = self.peer_mut(node, incarnation) {
            peer.heard_at = None;
        }
    }

    /// Records the version that the build of `node` supports if it serves only hardened tables, and `None` if it votes.
    pub fn set_hardened_only(&mut self, node: NodeId, supported: Option<u8>) {
        match supported {
            Some(supported) => self.hardened_only.insert(node, supported),
            None => self.hardened_only.remove(&node),
        };
    }

    /// Records that `node` coordinated a transaction with timestamp `id`.
    pub fn on_txn(&mut self, node: NodeId, id: Hlc) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.latest_txn = peer.latest_txn.max(id);
        }
    }

    /// Whether `node` has sent a frame recently.
    pub fn is_responsive(&self, node: NodeId, now: Micros) -> bool {
        node == self.config.node || self.peers.get(&node).is_some_and(|peer| peer.is_sending(now))
    }

    /// Lets this node vote once every reachable peer has had time to refuse it. `links` has one entry per peer,
    /// and `waited` is the time since they started to dial. A new node also needs a majority of its peers to admit it.
    ///
    /// If that majority is new too, the cluster has never had a quorum, and it starts at the newest version that
    /// all known builds support.
    fn join(&mut self, links: &[LinkState], waited: Micros) {
        let blocks = |link: &LinkState| match &link.refusal {
            Some(refusal) => matches!(refusal.kind, RefusalKind::Journal | RefusalKind::Duplicate),
            None => !link.has_tried && waited < VERDICT_WAIT,
        };
        if self.has_joined || links.iter().any(blocks) {
            return;
        }
        let admitted_by: Vec<Versions> = links.iter().filter_map(|link| link.admitted_by).collect();
        if self.is_new() && admitted_by.len() < witnesses(links.len()) {
            return;
        }
        let is_new_cluster = self.is_new() && admitted_by.iter().all(|peer| peer.is_founding);
        if is_new_cluster || links.is_empty() {
            let known = admitted_by.iter().copied().chain(self.peers.values().map(|peer| peer.versions));
            self.activate(known.map(|peer| peer.supported).fold(self.supported() as u8, u8::min));
        }
        for peer in &admitted_by {
            self.activate(peer.active);
        }
        self.metadata.own.get_or_insert_default().is_admitted = true;
        self.has_joined = true;
    }

    /// The number of peers that must admit a new node, and the number of `links` on which one has.
    pub fn witnesses(links: &[LinkState]) -> (usize, usize) {
        (witnesses(links.len()), links.iter().filter(|link| link.admitted_by.is_some()).count())
    }

    /// Raises the cluster version if possible, and records this run once it may vote.
    /// `required` is the durable value of `metadata.required`.
    fn advance(&mut self, required: ClusterVersion) {
        let mut all_support = self.supported() as u8;
        let mut all_require = required as u8;
        for member in self.members.iter().filter(|member| *member != self.config.node) {
            let versions = self.versions_of(member);
            all_support = all_support.min(versions.supported);
            all_require = all_require.min(versions.required);
        }
        self.metadata.required = self.metadata.required.max(ClusterVersion::at_most(all_support));
        self.activate(self.peers.values().map(|peer| peer.versions.active).fold(all_require, u8::max));
        if self.has_joined && self.recorded_run().is_none() {
            history::start_run(&mut self.metadata.runs, self.config.run_start);
            if let Some(last) = self.metadata.runs.last_mut() {
                last.run = self.config.run;
            }
            invariant!(self.recorded_run().is_some(), "a run that may vote is in the metadata");
        }
    }

    /// What `peer` has reported in this run. A peer that has not dialled may run the last release.
    fn versions_of(&self, peer: NodeId) -> Versions {
        if let Some(&supported) = self.hardened_only.get(&peer) {
            // It writes no journal of votes, so it has nothing to persist.
            return Versions { supported, required: supported, ..Versions::default() };
        }
        self.peers.get(&peer).map(|peer| peer.versions).unwrap_or_default()
    }

    /// Records the epoch of the cluster's metadata.
    fn adopt(&mut self, Epoch(epoch): Epoch, members: &NodeSet) {
        self.metadata.epoch = epoch;
        self.members.clone_from(members);
    }

    /// Raises the active version to `number`, unless it is already higher.
    fn activate(&mut self, number: u8) {
        let version = ClusterVersion::at_most(number);
        self.metadata.required = self.metadata.required.max(version);
        self.metadata.active = self.metadata.active.max(version);
    }

    /// Whether the refusal on `link` means that this process must exit. Of two processes with one node id, the one
    /// that already votes keeps running.
    pub fn must_exit(&self, link: &LinkState) -> bool {
        link.refusal.as_ref().is_some_and(|refusal| match refusal.kind {
            RefusalKind::Journal => true,
            RefusalKind::Duplicate => !self.has_joined && link.refused_for >= DUPLICATE_RETRY,
            RefusalKind::Placement | RefusalKind::Unavailable => false,
        })
    }
}
