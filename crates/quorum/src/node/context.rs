//! What the parts of a node share: its view of the cluster, and the effects of the current step.

use super::batch_log::BatchLog;
use super::fence::Fences;
use super::handover::Handover;
use super::older_batches::OlderBatches;
use super::purging::{Floor, Purging};
use super::refill::Refills;
use super::slices::{Content, Internal, Slices};
use super::sources::{Comparison, Merges};
use super::{Config, Counts, Culprit, Effect, Evidence};
use auth::{ClusterId, NodeSecrets};
use cql_txn::mode_change::ModeChange;
use cql_txn::{Build, Schema, Storage};
use protocol::{Bytes, ClusterVersion, Distances, Micros, NodeId, NodeSet, Now, TableId, Topology};
use quorum_protocol::hardened::{Crypto, Policy, Rules};
use quorum_protocol::message::{Interval, Message};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(super) const NO_KEYS: &str =
    "hardened tables need node keys; remove [security] mac = \"off\" and run accordd keygen";

/// Evidence against one party is stored at most this often, with this many bytes of what it sent.
const EVIDENCE_PAUSE: Micros = Micros::from_secs(1);
const SAMPLE_MAX: usize = 1024;

/// The sender of a request, and the id for the reply.
pub(super) type Origin = (NodeId, u64);

/// A table of the schema that Accord stores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plain {
    pub(super) is_quorum: bool,
    pub(super) gc_grace: Micros,
    pub(super) change: Option<ModeChange>,
    /// See [`cql_txn::Table::has_views_or_images`].
    pub(super) has_views: bool,
}

pub(super) struct Context {
    pub(super) config: Config,
    pub(super) slices: Slices,
    pub(super) slice: usize,
    /// Whether the host signs and verifies responses, and verifies sealed writes, on other threads.
    pub(super) offloads: bool,
    /// Whether the other slices must get a new view.
    pub(super) has_new_view: bool,
    pub(super) now: Now,
    pub(super) live: NodeSet,
    /// See [`super::Input::Suspects`].
    pub(super) suspects: NodeSet,
    pub(super) distances: Distances,
    /// See [`super::Input::Abandoned`].
    pub(super) abandoned: NodeSet,
    /// The epoch of the policy that each peer has announced.
    pub(super) epochs: BTreeMap<NodeId, u64>,
    /// See [`super::Input::Version`].
    pub(super) version: Option<ClusterVersion>,
    pub(super) policy: Option<Arc<Policy>>,
    pub(super) schema: Option<Arc<Schema>>,
    pub(super) tables: BTreeMap<TableId, Plain>,
    pub(super) fences: Fences,
    /// See [`super::Input::DataCentres`].
    pub(super) data_centres: Vec<NodeSet>,
    /// The replication groups of the keyspaces with NetworkTopologyStrategy.
    pub(super) groups_per_data_centre: BTreeSet<u8>,
    pub(super) batch_log: BatchLog,
    pub(super) older_batches: OlderBatches,
    pub(super) purging: Purging,
    pub(super) floor: Floor,
    pub(super) crypto: Crypto,
    pub(super) counts: Counts,
    pub(super) handover: Handover,
    pub(super) refills: Refills,
    pub(super) merges: Merges,
    /// What the refills and the moves waited for at the last review.
    pub(super) refill_wait: Option<String>,
    pub(super) move_wait: Option<String>,
    pub(super) out: Vec<Effect>,
    /// Messages to this node itself.
    pub(super) local: VecDeque<Message>,
    /// Entries on which a replica differs, to be fetched from it and verified.
    pub(super) to_challenge: Vec<(NodeId, Interval)>,
    /// The keys that replace those of `config`, while the policy still names those.
    pub(super) next_secrets: Option<NodeSecrets>,
    accused_at: BTreeMap<Culprit, Micros>,
    last_id: u64,
}

impl Context {
    pub(super) fn new(config: Config) -> Self {
        let cluster = config.keys.as_ref().map_or(ClusterId([0; 16]), |keys| keys.cluster);
        Self {
            crypto: Crypto::new(cluster, config.keys.as_ref().map(|keys| keys.secrets.clone())),
            last_id: config.first_id,
            refills: Refills::new(config.is_incomplete),
            config,
            slices: Slices::new(1),
            slice: 0,
            offloads: false,
            has_new_view: false,
            now: Now::default(),
            live: NodeSet::new(),
            suspects: NodeSet::new(),
            distances: Distances::default(),
            abandoned: NodeSet::new(),
            epochs: BTreeMap::new(),
            version: None,
            policy: None,
            schema: None,
            tables: BTreeMap::new(),
            fences: Fences::new(),
            data_centres: Vec::new(),
            groups_per_data_centre: BTreeSet::new(),
            batch_log: BatchLog::default(),
            older_batches: OlderBatches::default(),
            purging: Purging::default(),
            floor: Floor::default(),
            counts: Counts::default(),
            handover: Handover::default(),
            merges: Merges::default(),
            refill_wait: None,
            move_wait: None,
            out: Vec::new(),
            local: VecDeque::new(),
            to_challenge: Vec::new(),
            next_secrets: None,
            accused_at: BTreeMap::new(),
        }
    }

    /// A new id for a request or a ticket.
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id = self.slices.next_id(self.slice, self.last_id);
        self.last_id
    }

    /// Whether this slice keeps the policy, the hints, repair, refills and moves.
    pub(super) fn is_first(&self) -> bool {
        self.slice == 0
    }

    pub(super) fn pass_to_first(&mut self, content: Content) {
        self.out.push(Effect::Pass(0, Internal(content)));
    }

    pub(super) fn open_policy(&self, signed: &[u8]) -> Result<Policy, &'static str> {
        let keys = self.config.keys.as_ref().ok_or(NO_KEYS)?;
        Policy::open(signed, &keys.admin, Some(keys.cluster))
    }

    /// Switches to the node's new keys together with the policy, because clients verify its answers by the policy.
    pub(super) fn follow_own_keys(&mut self) {
        let named = self.policy.as_ref().and_then(|policy| policy.member_keys(self.config.id));
        if let Some(keys) = &mut self.config.keys
            && let Some(next) = self.next_secrets.take_if(|_| named != Some(&keys.secrets.public_keys()))
        {
            self.crypto.set_secrets(next.clone());
            keys.secrets = next;
        }
    }

    /// The epoch of the policy, or zero.
    pub(super) fn epoch(&self) -> u64 {
        self.policy.as_ref().map_or(0, |policy| policy.epoch())
    }

    pub(super) fn rules(&self, table: TableId) -> Option<&Rules> {
        self.policy.as_ref()?.rules(table)
    }

    pub(super) fn set_schema(&mut self, schema: Arc<Schema>) {
        let plain = |table: &cql_txn::Table| Plain {
            is_quorum: table.storage() == Storage::Quorum,
            gc_grace: Micros::from_secs(table.gc_grace().into()),
            change: table.mode_change(),
            has_views: table.has_views_or_images(),
        };
        let is_starting = self.schema.is_none() || self.refills.is_unconfirmed(false);
        let old = self.schema.take().unwrap_or_else(|| Arc::new(Schema::new(schema.largest_group)));
        let changed = schema.changed_tables(&old);
        for (_, table) in changed.old {
            self.tables.remove(&table.id);
            self.older_batches.indexes.remove(&table.id);
        }
        let announced = changed.new.iter().filter(|table| table.is_hidden() && table.build() == Build::Announced);
        self.older_batches.indexes.extend(announced.map(|index| index.id));
        self.tables.extend(changed.new.into_iter().map(|table| (table.id, plain(table))));
        let replications = schema.keyspaces.values().map(|keyspace| &keyspace.replication);
        self.groups_per_data_centre = replications.filter(|of| of.is_per_data_centre()).map(|of| of.group()).collect();
        self.schema = Some(schema);
        if is_starting {
            self.fence_frozen_ranges();
        }
    }

    /// Advances the refills and the moves, and returns the comparisons that they need and that can start.
    pub(super) fn review(&mut self) -> Vec<Comparison> {
        let mut work = Vec::new();
        self.has_new_view = true;
        let [quorum, hardened] = [false, true].map(|is_hardened| self.review_refill(is_hardened, &mut work));
        self.refill_wait = quorum.or(hardened);
        let [quorum, hardened] = [false, true].map(|is_hardened| self.review_move(is_hardened, &mut work));
        self.move_wait = quorum.or(hardened);
        work
    }

    /// Whether this replica serves `table` as a quorum table. It may not have learned of a new table yet.
    pub(super) fn serves_plain(&self, table: TableId) -> bool {
        let is_new = || self.schema.as_ref().is_some_and(|schema| !schema.has_dropped(table));
        !Storage::is_hardened(table) && self.tables.get(&table).map_or_else(is_new, |table| table.is_quorum)
    }

    /// The placement of `table`.
    pub(super) fn topology(&self, table: TableId) -> &Topology {
        match &self.policy {
            Some(policy) if Storage::is_hardened(table) => policy.topology(),
            _ => &self.config.topology,
        }
    }

    pub(super) fn members(&self) -> NodeSet {
        self.config.topology.nodes().iter().map(|(node, _)| *node).collect()
    }

    pub(super) fn is_live(&self, node: NodeId) -> bool {
        node == self.config.id || self.live.contains(node)
    }

    pub(super) fn send(&mut self, mut to: NodeSet, message: Message) {
        if to.remove(self.config.id) {
            if to.is_empty() {
                return self.local.push_back(message);
            }
            self.local.push_back(message.clone());
        }
        if !to.is_empty() {
            self.out.push(Effect::Send(to, message));
        }
    }

    pub(super) fn send_to(&mut self, to: NodeId, message: Message) {
        self.send([to].into_iter().collect(), message);
    }

    /// Records that `culprit` itself sent something that no correct party sends.
    pub(super) fn accuse(&mut self, culprit: Culprit, what: &str, sample: &[u8]) {
        *self.counts.caught.entry(culprit).or_default() += 1;
        if self.takes_evidence(culprit) {
            let sample = Bytes::copy_of(&sample[..sample.len().min(SAMPLE_MAX)]);
            self.store_evidence(Evidence { culprit, at: self.now.wall.0, what: what.to_owned(), sample });
        }
    }

    fn takes_evidence(&self, culprit: Culprit) -> bool {
        self.accused_at.get(&culprit).is_none_or(|at| self.now.mono >= *at + EVIDENCE_PAUSE)
    }

    pub(super) fn store_evidence(&mut self, evidence: Evidence) {
        if !self.takes_evidence(evidence.culprit) {
            return;
        }
        self.accused_at.insert(evidence.culprit, self.now.mono);
        if self.is_first() {
            self.out.push(Effect::Accuse(evidence));
        } else {
            self.pass_to_first(Content::Evidence(evidence));
        }
    }
}

/// Limits how much work each party may cause: a leaky bucket that holds one second.
#[derive(Debug)]
pub(super) struct Budgets<Party> {
    empty_at: BTreeMap<Party, Micros>,
}

impl<Party> Default for Budgets<Party> {
    fn default() -> Self {
        Self { empty_at: BTreeMap::new() }
    }
}

impl<Party: Ord> Budgets<Party> {
    pub(super) fn allows(&self, party: &Party, now: Now) -> bool {
        self.empty_at.get(party).is_none_or(|at| *at < now.mono + Micros::from_secs(1))
    }

    /// Removes the parties whose buckets are empty.
    pub(super) fn prune(&mut self, now: Now) {
        self.empty_at.retain(|_, at| *at > now.mono);
    }

    pub(super) fn charge(&mut self, party: Party, now: Now, cost: Micros) {
        let empty_at = self.empty_at.entry(party).or_default();
        *empty_at = now.mono.max(*empty_at) + cost;
    }
}
