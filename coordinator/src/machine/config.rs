//! Coordinator settings and their defaults.

use protocol::message::PERIOD;
use protocol::{Micros, NodeId, Topology};
use protocol::{NodeClock, Now, TxnId, TxnShape};
use std::sync::Arc;

/// When to use the privileged-coordinator fast path, in which the local replica votes before the others are asked. It
/// needs one vote fewer, but adds a journal sync before and after the PreAccept round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Privileged {
    /// Always use the ordinary fast path.
    Never,
    /// Only while too many replicas are slow for the ordinary fast path, or if the saved vote is a distant one.
    AsNeeded,
    /// Whenever it makes the fast quorum smaller.
    Always,
}

/// The settings of a node's coordinator.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// This node's id.
    pub node: NodeId,
    /// The shards and their replicas.
    pub topology: Arc<Topology>,
    /// Only tests turn it off, to recover bundles in their first format.
    pub splits_bundles: bool,
    /// Minimum time after which a replica that has not voted counts as slow.
    pub slow_pre_accept: Micros,
    /// Minimum time after which a read is also sent to another replica, and a bundle is split.
    pub slow_read: Micros,
    /// Base interval for resending unanswered requests. It grows with each attempt. The coordinator adds the longest
    /// round trip to a peer.
    pub rpc_timeout: Micros,
    /// Maximum number of times that a round is sent.
    pub attempts_max: u32,
    /// Time after which the client is told that the outcome is unknown.
    pub client_deadline: Micros,
    /// Maximum active client transactions. Further ones are queued.
    pub active_max: usize,
    /// Maximum active plus queued client transactions. Further ones are rejected.
    pub in_flight_max: usize,
    /// Maximum active transactions per key. Further ones are queued, since conflicting transactions execute serially
    /// anyway.
    pub key_in_flight_max: usize,
    /// Maximum members of a bundle. With 1, every transaction runs alone.
    pub bundle_max: usize,
    /// The longest that a bundle of a busy worker waits for more members.
    pub bundle_wait: Micros,
    /// Maximum queued transactions per key. Further ones are rejected.
    pub key_waiting_max: usize,
    /// Maximum concurrent progress checks.
    pub inquiries_max: usize,
    /// Enables the fast path, which decides after the PreAccept round.
    pub fast_path: bool,
    /// When the local replica votes first.
    pub privileged: Privileged,
    /// Lets a privileged coordinator send its deps with its vote, which shrinks the fast quorum with five or more
    /// replicas.
    pub privileged_with_deps: bool,
    /// Enables the medium path, which skips the Commit round if a slow quorum voted to execute at the id.
    pub medium_path: bool,
    /// A transaction is aborted if at least this share of its votes are soft rejects, in thousandths.
    pub shed_permille: u32,
    /// Enables single-key reads that replicas do not record.
    pub ephemeral_reads: bool,
    /// If the replicas disagree on a listing with fewer partitions, each gets an ephemeral read, which takes one round less than a range read.
    pub range_keys_min: usize,
    /// Sends Stable only to the replicas that serve the read. The others learn the decision from Apply.
    pub thrifty_stable: bool,
    /// Apply leaves out the values of about this size or more that the body has too.
    pub omitted_bytes_min: usize,
    /// Stops waiting for a replica whose last vote was late.
    pub spares_laggards: bool,
    /// For simulation: recovers even if another coordinator is active, and skips the status check on every second
    /// attempt.
    pub eager_recovery: bool,
    /// Maximum time for which `InformDurable` messages are held for batching, if a transaction has one replica set.
    pub inform_delay: Micros,
    /// A vote further in the future than this counts as a failure, so that one fast clock cannot advance the others.
    pub max_clock_skew: Micros,
    /// How far the ids of a fenced node that does not answer may be ahead of all other clocks. A rebuild waits for this long.
    pub fenced_lead: Micros,
    /// Sync points cover only transactions older than this. Their clients have been answered by then.
    pub sync_point_lag: Micros,
    /// Length of the periods over which replicas compare applied transactions. Must be equal on all nodes.
    pub period: Micros,
    /// Age beyond which no replica votes for a new transaction, allowing for clock skew.
    pub unheard_after: Micros,
    /// How long to retain an outcome that could not be delivered to its client.
    pub outcome_retention: Micros,
}

impl CoordinatorConfig {
    /// A new id in the epoch of the topology. `None` while the clock waits for a reservation.
    pub(crate) fn new_id(&self, (now, hlc): (Now, &NodeClock), shape: TxnShape) -> Option<TxnId> {
        hlc.txn_id(now, shape).map(|id| id.in_epoch(self.topology.epoch()))
    }

    /// Like [`Self::new_id`], but never in the past. TTLs start and end by the time of a client's transaction.
    pub(super) fn current_id(&self, (now, hlc): (Now, &NodeClock), shape: TxnShape) -> Option<TxnId> {
        self.new_id((now, hlc), shape).filter(|id| id.hlc().0 >= now.wall.0)
    }

    /// Returns the default settings for `node` in `topology`.
    pub fn new(node: NodeId, topology: Arc<Topology>) -> Self {
        Self {
            node,
            topology,
            splits_bundles: true,
            slow_pre_accept: Micros::from_millis(50),
            slow_read: Micros::from_millis(100),
            rpc_timeout: Micros::from_millis(500),
            attempts_max: 4,
            client_deadline: Micros::from_secs(10),
            active_max: 256,
            in_flight_max: 16_384,
            key_in_flight_max: 8,
            bundle_max: protocol::bundle::MEMBERS_MAX,
            bundle_wait: Micros::from_millis(8),
            key_waiting_max: 1000,
            inquiries_max: 256,
            range_keys_min: 16,
            fast_path: true,
            privileged: Privileged::AsNeeded,
            privileged_with_deps: false,
            medium_path: true,
            shed_permille: 500,
            ephemeral_reads: true,
            thrifty_stable: true,
            omitted_bytes_min: 2048,
            spares_laggards: true,
            eager_recovery: false,
            inform_delay: Micros::from_millis(25),
            max_clock_skew: Micros::from_secs(10),
            fenced_lead: Micros::from_secs(10),
            sync_point_lag: Micros::from_secs(12),
            period: PERIOD,
            unheard_after: Micros::from_secs(20),
            outcome_retention: Micros::from_secs(600),
        }
    }
}
