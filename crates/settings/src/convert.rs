//! Converts the configuration to the settings types of the other crates.

use super::sections::RowsSection;
use super::{Address, Config, METRICS_PORT_STEP, NodeEntry, Sync, VotesFirst};
use auth::ClusterId;
use command_store::{BacklogLimits, ProgressConfig};
use coordinator::{CoordinatorConfig, Privileged};
use cql_server::PortConfig;
use journal::{Options, SyncMode};
use protocol::{ClusterVersion, Micros, NodeId, Topology};
use row_store::disk::{RowOptions, space_for_rows};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The smallest write buffer, in bytes. Each flush costs several fsyncs.
const FLUSH_MIN: u64 = 64 << 10;

/// How `[rows] memory_max` is divided, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RowMemory {
    /// The size at which the write buffer is flushed. A second buffer fills meanwhile.
    pub flush_at: usize,
    pub block_cache: u64,
    pub row_cache: usize,
}

impl RowsSection {
    pub fn memory(&self) -> RowMemory {
        let flush_at = self.pending_max.max(FLUSH_MIN).min(self.memory_max / 4);
        let block_cache = self.cache.clamp(self.memory_max / 8, self.memory_max / 4);
        RowMemory {
            flush_at: bytes(flush_at),
            block_cache,
            row_cache: bytes(self.memory_max - 2 * flush_at - block_cache),
        }
    }
}

/// Transactions in flight may queue this multiple of `[journal] pending_max` before the node must stop.
const IN_FLIGHT_FACTOR: usize = 16;

/// Bytes of changed rows for which the journal leaves disk space free, capped at one segment.
const ROWS_LEFT: u64 = 32 << 20;

/// Multi-partition scans may use `[limits] under_way_max` divided by this.
const SCAN_SHARE: usize = 4;

impl Config {
    /// The cluster id, or all zeros if an unvalidated configuration has no valid one.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster.id.as_deref().and_then(|text| text.parse().ok()).unwrap_or(ClusterId([0; 16]))
    }

    /// Where the client port of a node listens.
    pub fn client_listen(&self, node: NodeId) -> Option<Address> {
        self.client_port.listen.map(Address::from).or_else(|| self.entry(node).map(NodeEntry::client_address))
    }

    /// Where the peer port of a node listens.
    pub fn peer_listen(&self, node: NodeId) -> Option<Address> {
        self.peer_port.listen.map(Address::from).or_else(|| self.entry(node).map(|entry| entry.peer_addr.clone()))
    }

    /// Whether this node's host name `own` resolved to a loopback address although other nodes run on other hosts. Many
    /// systems map their own host name to a loopback address, which those nodes cannot reach.
    pub fn is_found_by_itself_only(&self, own: &Address, found: SocketAddr) -> bool {
        let is_local = matches!(own, Address::Name(name, _) if name == "localhost");
        let has_remote_peer = || self.cluster.nodes.iter().any(|entry| !entry.peer_addr.has_same_host(own));
        matches!(own, Address::Name(..)) && !is_local && found.ip().is_loopback() && has_remote_peer()
    }

    /// The address of a node's metrics and health endpoint, or `None` if it is disabled.
    pub fn metrics_listen(&self, node: NodeId) -> Option<SocketAddr> {
        let address = self.metrics.address.parse().ok()?;
        let client = self.client_listen(node)?.port();
        let port = if self.metrics.port == 0 { client.checked_add(METRICS_PORT_STEP)? } else { self.metrics.port };
        Some(SocketAddr::new(address, port))
    }

    pub fn port_config(&self) -> PortConfig {
        let port = &self.client_port;
        PortConfig {
            in_flight_max: port.in_flight_max,
            scan_reads_max: (self.limits.under_way_max / SCAN_SHARE).max(1),
            shared_in_flight_max: self.limits.fair_sharing.then_some(self.limits.under_way_max),
            connection_in_flight_max: port.connection_in_flight_max,
            in_flight_max_bytes: bytes(port.in_flight_memory_max),
            connection_in_flight_max_bytes: bytes(port.connection_memory_max),
            // A write is in the queue to each replica twice: as its body, and as its outcome.
            large_in_flight_max_bytes: bytes(self.peer_port.queue_max / 2),
            wait_max: self.timeouts.client_deadline,
            snapshots: self.snapshots.limits(),
            connections_max: port.connections_max,
            connections_per_address_max: port.connections_per_address_max,
            txn_keys_max: self.limits.txn_keys_max,
            txn_max_bytes: bytes(self.limits.txn_max),
            result_max_bytes: bytes(self.limits.result_max),
            scan_max_bytes: self.planned_memory() / 4,
            envelope_max_bytes: bytes(port.envelope_max),
            handshake_max_bytes: bytes(port.greeting_max),
            input_max_bytes: bytes(port.input_max),
            login_timeout: port.login_timeout,
            request_timeout: port.request_timeout,
            write_timeout: port.write_timeout,
            output_pause_bytes: bytes(port.output_pause),
            output_max_bytes: bytes(port.output_max),
            output_total_max_bytes: bytes(port.output_total_max),
            prepared_max: port.prepared_max,
            prepared_max_bytes: bytes(port.prepared_memory_max),
            takes_only_keys: false,
            ignored_table_options: &[],
            allows_missing_replicas: self.allows_missing_replicas(),
            statistics: self.statistics.config(),
            default_transactional_mode: match self.cluster.default_transactional_mode {
                super::TableMode::Off => cql_txn::TransactionalMode::Off,
                super::TableMode::Full => cql_txn::TransactionalMode::Full,
            },
            schema_agreement_timeout: port.schema_agreement_timeout,
            outcome_retention: self.limits.outcome_retention,
        }
    }

    pub fn transport_settings(&self, tls: Option<&tls::NodeTls>) -> transport::Settings {
        let port = &self.peer_port;
        transport::Settings {
            queue_max: bytes(port.queue_max),
            frame_max: bytes(port.frame_max),
            oversized_max: bytes(self.oversized_max()),
            unauthenticated_max: port.unauthenticated_max,
            connect_timeout: port.connect_timeout,
            handshake_timeout: port.handshake_timeout,
            write_timeout: port.write_timeout,
            backoff: port.backoff_min..=port.backoff_max,
            tls: tls.and_then(|tls| tls.peers.clone()),
            ..transport::Settings::default()
        }
    }

    /// Journal options. `owner` identifies the cluster and node, and `salt` is a new random number.
    pub fn journal_options(&self, owner: [u8; 32], salt: u64) -> Options {
        let journal = &self.journal;
        let defaults = Options::new(owner, salt);
        Options {
            segment_age_max: self.rows.erase_period.min(defaults.segment_age_max),
            segment_size: u32::try_from(journal.segment_size).unwrap_or(u32::MAX),
            oversized_max: bytes(self.oversized_max()),
            // Transactions that have been admitted cannot be refused later, so the hard limit is higher.
            pending_max: bytes(journal.pending_max).saturating_mul(IN_FLIGHT_FACTOR),
            max_bytes: journal.max_bytes,
            left_free: space_for_rows(journal.segment_size.min(ROWS_LEFT)),
            reads_max: journal.reads_max,
            sync_window: journal.sync_window,
            sync: match journal.sync {
                Sync::Group => SyncMode::Group,
                Sync::Periodic => SyncMode::Periodic { interval: journal.sync_interval },
            },
            ..defaults
        }
    }

    /// Options for the row checkpoint under `dir`.
    pub fn row_options(&self, dir: &Path, owner: [u8; 32]) -> RowOptions {
        let rows = &self.rows;
        let read_threads = rows.read_threads;
        let scrub_period = rows.scrub_period;
        RowOptions {
            block_cache_bytes: rows.memory().block_cache,
            read_threads,
            scrub_period,
            erase_period: rows.erase_period,
            ..RowOptions::new(dir, owner)
        }
    }

    pub fn coordinator_config(&self, node: NodeId, topology: Arc<Topology>) -> CoordinatorConfig {
        let timeouts = &self.timeouts;
        let paths = &self.paths;
        let limits = &self.limits;
        CoordinatorConfig {
            slow_pre_accept: micros(timeouts.slow_pre_accept),
            slow_read: micros(timeouts.slow_read),
            rpc_timeout: micros(timeouts.rpc_timeout),
            client_deadline: micros(timeouts.client_deadline),
            inform_delay: micros(timeouts.inform_delay),
            bundle_wait: micros(timeouts.bundle_wait),
            max_clock_skew: self.max_clock_skew(),
            fenced_lead: self.max_clock_skew(),
            unheard_after: self.pre_accept_timeout() + self.max_clock_skew(),
            outcome_retention: micros(limits.outcome_retention),
            attempts_max: limits.attempts_max,
            active_max: limits.under_way_max,
            in_flight_max: limits.in_flight_max,
            fast_path: paths.fast_path,
            medium_path: paths.medium_path,
            privileged: match paths.privileged {
                VotesFirst::Never => Privileged::Never,
                VotesFirst::AsNeeded => Privileged::AsNeeded,
                VotesFirst::Always => Privileged::Always,
            },
            privileged_with_deps: paths.privileged_with_deps,
            shed_permille: self.backlog.hard_reject_ratio,
            bundle_max: self.limits.bundle_max,
            key_in_flight_max: self.backlog.key_in_flight_max,
            key_waiting_max: self.backlog.key_waiting_max,
            ephemeral_reads: paths.ephemeral_reads,
            thrifty_stable: paths.thrifty_stable,
            sync_point_lag: self.sync_point_lag(),
            ..CoordinatorConfig::new(node, topology)
        }
    }

    pub fn backlog_limits(&self) -> BacklogLimits {
        let backlog = &self.backlog;
        BacklogLimits {
            count_min: backlog.min_soft_reject_count,
            count_max: backlog.max_soft_reject_count,
            age_max: micros(backlog.soft_reject_age),
            age_sum_max: micros(backlog.soft_reject_cumulative_age),
            lagging_bytes_max: BacklogLimits::default().lagging_bytes_max.min(self.planned_memory() / 32),
            unfinished_bytes_max: BacklogLimits::default().unfinished_bytes_max.min(self.planned_memory() / 16),
        }
    }

    pub fn progress_config(&self) -> ProgressConfig {
        let timeouts = &self.timeouts;
        ProgressConfig {
            delay: micros(timeouts.progress_delay),
            blocked_delay: micros(timeouts.progress_blocked_delay),
            stagger: micros(timeouts.progress_stagger),
            delay_max: micros(timeouts.progress_delay_max),
        }
    }

    /// The settings of the node's part in the cluster's metadata.
    pub fn agent_config(&self, node: NodeId) -> cluster::Config {
        let has_tokens = self.cluster.num_tokens > 1 || self.cluster.nodes.iter().any(|entry| entry.token.is_some());
        let copysets =
            cluster::Copysets { workers: self.workers(node), is_requested: self.cluster.copysets == Some(true) };
        cluster::Config {
            node,
            heartbeat: Micros::from_millis(500),
            fence_after: micros(self.cluster.fence_after),
            stream_rate: self.cluster.stream_rate,
            stream_flush: 64 << 20,
            sync_point: (self.sync_point_lag(), protocol::message::PERIOD),
            copysets: self.cluster.copysets.unwrap_or(!has_tokens).then_some(copysets),
        }
    }

    /// How far the sync points, and so the GC watermark, trail the clock.
    fn sync_point_lag(&self) -> Micros {
        micros(self.timeouts.client_deadline.saturating_add(self.timeouts.gc_margin))
    }

    /// `[cluster] hold_version`.
    pub fn held_version(&self) -> Option<ClusterVersion> {
        self.cluster.hold_version.map(ClusterVersion::at_most)
    }

    pub fn max_clock_skew(&self) -> Micros {
        micros(self.limits.max_clock_skew)
    }

    pub fn pre_accept_timeout(&self) -> Micros {
        micros(self.limits.pre_accept_timeout)
    }
}

fn micros(time: Duration) -> Micros {
    Micros(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

fn bytes(size: u64) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}
