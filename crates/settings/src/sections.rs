//! The sections of the configuration file and their defaults. `reference.rs` describes each key.

use super::Address;
use super::units::{duration, optional_size, ratio, size};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Default for the waits that delay an answer. It is below the 10 s request timeout of cqlsh and the Python driver, so
/// that they receive the server's answer, with the transaction id, before they time out.
const ANSWER_WITHIN: Duration = Duration::from_secs(8);

/// `[node]`: settings of this process.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeSection {
    pub id: Option<u32>,
    pub data_dir: PathBuf,
    pub workers: Option<u16>,
    pub arbiters: u16,
    pub stores: u16,
    #[serde(with = "optional_size", skip_serializing_if = "Option::is_none")]
    pub memory_max: Option<u64>,
    pub log_level: Option<LogLevel>,
}

/// The least severe events that a node logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
}

impl Default for NodeSection {
    fn default() -> Self {
        Self {
            id: None,
            data_dir: "data/node-{id}".into(),
            workers: None,
            arbiters: 1,
            stores: 1,
            memory_max: None,
            log_level: None,
        }
    }
}

/// `[cluster]`: the cluster's identity and members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSection {
    pub name: String,
    /// 32 hexadecimal digits, once validated.
    pub id: Option<String>,
    pub data_centre: String,
    pub rack: String,
    pub default_transactional_mode: TableMode,
    /// This key and the next are retired.
    #[serde(skip_serializing)]
    pub default_strict: Retired,
    #[serde(skip_serializing)]
    pub null_inequality: Retired,
    /// Unset means false, except in `accordd dev`.
    pub allow_missing_replicas: Option<bool>,
    pub num_tokens: u16,
    /// Unset means only when the nodes change, and not with configured tokens.
    pub copysets: Option<bool>,
    pub seeds: Vec<Address>,
    #[serde(with = "duration")]
    pub fence_after: Duration,
    #[serde(with = "size")]
    pub stream_rate: u64,
    pub hold_version: Option<u8>,
    pub nodes: Vec<NodeEntry>,
}

/// A value of the `transactional_mode` table option.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableMode {
    Off,
    Full,
}

/// The keys that have no effect, each with its section. `accordd config` of the previous release printed them, so many
/// files have them.
pub(crate) const RETIRED_KEYS: [(&str, &str); 3] =
    [("cluster", "default_strict"), ("cluster", "null_inequality"), ("limits", "delegate_max")];

/// The ignored value of a retired key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retired;

impl<'de> Deserialize<'de> for Retired {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        serde::de::IgnoredAny::deserialize(from).map(|_| Self)
    }
}

impl Default for ClusterSection {
    fn default() -> Self {
        Self {
            name: "accordd".into(),
            id: None,
            data_centre: "datacenter1".into(),
            rack: "rack1".into(),
            default_transactional_mode: TableMode::Full,
            default_strict: Retired,
            null_inequality: Retired,
            allow_missing_replicas: None,
            num_tokens: 1,
            copysets: None,
            seeds: Vec::new(),
            fence_after: Duration::from_secs(20),
            stream_rate: 32 << 20,
            hold_version: None,
            nodes: Vec::new(),
        }
    }
}

/// One entry of `[cluster] nodes`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeEntry {
    pub id: u32,
    pub peer_addr: Address,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_addr: Option<Address>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_centre: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
}

/// `[client_port]`: the native protocol.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClientPortSection {
    pub listen: Option<SocketAddr>,
    pub in_flight_max: usize,
    pub connection_in_flight_max: usize,
    #[serde(with = "size")]
    pub in_flight_memory_max: u64,
    #[serde(with = "size")]
    pub connection_memory_max: u64,
    pub connections_max: usize,
    pub connections_per_address_max: usize,
    #[serde(with = "size")]
    pub envelope_max: u64,
    #[serde(with = "size")]
    pub greeting_max: u64,
    #[serde(with = "size")]
    pub input_max: u64,
    #[serde(with = "size")]
    pub output_pause: u64,
    #[serde(with = "size")]
    pub output_max: u64,
    #[serde(with = "size")]
    pub output_total_max: u64,
    pub prepared_max: usize,
    #[serde(with = "size")]
    pub prepared_memory_max: u64,
    #[serde(with = "duration")]
    pub login_timeout: Duration,
    #[serde(with = "duration")]
    pub request_timeout: Duration,
    #[serde(with = "duration")]
    pub write_timeout: Duration,
    #[serde(with = "duration")]
    pub schema_agreement_timeout: Duration,
}

impl Default for ClientPortSection {
    fn default() -> Self {
        Self {
            listen: None,
            in_flight_max: 16_384,
            connection_in_flight_max: 2_048,
            connections_max: 4_096,
            connections_per_address_max: 2_048,
            envelope_max: 16 << 20,
            greeting_max: 64 << 10,
            input_max: 512 << 20,
            in_flight_memory_max: 256 << 20,
            connection_memory_max: 32 << 20,
            output_pause: 1 << 20,
            output_max: 256 << 20,
            output_total_max: 1 << 30,
            prepared_max: 10_000,
            prepared_memory_max: 16 << 20,
            login_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(60),
            write_timeout: Duration::from_secs(30),
            schema_agreement_timeout: ANSWER_WITHIN,
        }
    }
}

/// `[peer_port]`: links between nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PeerPortSection {
    pub listen: Option<SocketAddr>,
    #[serde(with = "size")]
    pub queue_max: u64,
    #[serde(with = "size")]
    pub frame_max: u64,
    pub unauthenticated_max: usize,
    #[serde(with = "duration")]
    pub connect_timeout: Duration,
    #[serde(with = "duration")]
    pub handshake_timeout: Duration,
    #[serde(with = "duration")]
    pub write_timeout: Duration,
    #[serde(with = "duration")]
    pub backoff_min: Duration,
    #[serde(with = "duration")]
    pub backoff_max: Duration,
}

impl Default for PeerPortSection {
    fn default() -> Self {
        Self {
            listen: None,
            queue_max: 4 << 20,
            frame_max: 16 << 20,
            unauthenticated_max: 64,
            connect_timeout: Duration::from_secs(2),
            handshake_timeout: Duration::from_secs(5),
            write_timeout: Duration::from_secs(10),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(2),
        }
    }
}

/// Whether peer frames are authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mac {
    Hmac,
    Off,
}

/// `[security]`: key files and peer authentication.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SecuritySection {
    pub identity_file: PathBuf,
    pub key_file: PathBuf,
    pub ecdh_key_file: PathBuf,
    pub admin_public_file: PathBuf,
    pub mac: Mac,
}

impl Default for SecuritySection {
    fn default() -> Self {
        Self {
            identity_file: "keys/node-{id}.identity".into(),
            key_file: "keys/node-{id}.key".into(),
            ecdh_key_file: "keys/node-{id}.ecdh.key".into(),
            admin_public_file: "keys/admin.public".into(),
            mac: Mac::Hmac,
        }
    }
}

/// Whether replies wait for fsync.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sync {
    Group,
    Periodic,
}

/// `[journal]`: the write-ahead log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct JournalSection {
    pub sync: Sync,
    #[serde(with = "duration")]
    pub sync_window: Duration,
    #[serde(with = "duration")]
    pub sync_interval: Duration,
    #[serde(with = "size")]
    pub segment_size: u64,
    #[serde(with = "size")]
    pub max_bytes: u64,
    #[serde(with = "size")]
    pub pending_max: u64,
    pub reads_max: usize,
}

impl Default for JournalSection {
    fn default() -> Self {
        Self {
            sync: Sync::Group,
            sync_window: Duration::from_micros(1500),
            sync_interval: Duration::from_secs(10),
            segment_size: 32 << 20,
            max_bytes: 8 << 30,
            pending_max: 64 << 20,
            reads_max: 1024,
        }
    }
}

/// `[rows]`: the row store and its memory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RowsSection {
    #[serde(with = "size")]
    pub memory_max: u64,
    #[serde(with = "duration")]
    pub checkpoint_period: Duration,
    #[serde(with = "size")]
    pub cache: u64,
    #[serde(with = "size")]
    pub pending_max: u64,
    pub read_threads: usize,
    #[serde(with = "duration")]
    pub scrub_period: Duration,
    #[serde(with = "duration")]
    pub erase_period: Duration,
}

impl Default for RowsSection {
    fn default() -> Self {
        Self {
            memory_max: 2 << 30,
            checkpoint_period: Duration::from_secs(60),
            cache: 16 << 20,
            pending_max: 64 << 20,
            read_threads: 4,
            scrub_period: Duration::from_secs(24 * 3600),
            erase_period: Duration::from_secs(24 * 3600),
        }
    }
}

/// `[feed]`: the changes of captured tables.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct FeedSection {
    #[serde(with = "duration")]
    pub retention: Duration,
    #[serde(with = "size")]
    pub max_bytes: u64,
    #[serde(with = "duration")]
    pub delay: Duration,
}

impl Default for FeedSection {
    fn default() -> Self {
        Self { retention: Duration::from_secs(24 * 3600), max_bytes: 4 << 30, delay: Duration::from_millis(250) }
    }
}

/// When a coordinator's own replica votes before the others are asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VotesFirst {
    Never,
    AsNeeded,
    Always,
}

/// `[paths]`: optional protocol optimisations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PathsSection {
    pub fast_path: bool,
    pub medium_path: bool,
    pub privileged: VotesFirst,
    pub privileged_with_deps: bool,
    pub ephemeral_reads: bool,
    pub thrifty_stable: bool,
    pub elide_deps: bool,
    #[serde(with = "duration")]
    pub reorder_window: Duration,
}

impl Default for PathsSection {
    fn default() -> Self {
        Self {
            fast_path: true,
            medium_path: true,
            privileged: VotesFirst::AsNeeded,
            privileged_with_deps: false,
            ephemeral_reads: true,
            thrifty_stable: true,
            elide_deps: true,
            reorder_window: Duration::ZERO,
        }
    }
}

/// `[backlog]`: admission control for contended keys. The names and defaults of the reject settings follow Cassandra.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BacklogSection {
    pub min_soft_reject_count: u64,
    pub max_soft_reject_count: u64,
    #[serde(with = "duration")]
    pub soft_reject_age: Duration,
    #[serde(with = "duration")]
    pub soft_reject_cumulative_age: Duration,
    #[serde(with = "ratio")]
    pub hard_reject_ratio: u32,
    pub key_in_flight_max: usize,
    pub key_waiting_max: usize,
}

impl Default for BacklogSection {
    fn default() -> Self {
        Self {
            min_soft_reject_count: 100,
            max_soft_reject_count: 1000,
            soft_reject_age: Duration::from_secs(10),
            soft_reject_cumulative_age: Duration::from_secs(60),
            hard_reject_ratio: 500,
            key_in_flight_max: 8,
            key_waiting_max: 1000,
        }
    }
}

/// `[limits]`: limits on transactions and clock skew.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSection {
    #[serde(with = "duration")]
    pub max_clock_skew: Duration,
    #[serde(with = "duration")]
    pub clock_jump_max: Duration,
    /// Set by `--accept-clock`. It is not a key, because a key would accept any clock at every start.
    #[serde(skip)]
    pub accepts_clock: bool,
    pub allow_stale_timestamps: bool,
    #[serde(with = "duration")]
    pub pre_accept_timeout: Duration,
    #[serde(with = "duration")]
    pub outcome_retention: Duration,
    pub under_way_max: usize,
    pub in_flight_max: usize,
    pub bundle_max: usize,
    #[serde(skip_serializing)]
    pub delegate_max: Retired,
    pub fair_sharing: bool,
    pub attempts_max: u32,
    pub txn_keys_max: usize,
    #[serde(with = "size")]
    pub txn_max: u64,
    #[serde(with = "size")]
    pub result_max: u64,
    #[serde(with = "optional_size", skip_serializing_if = "Option::is_none")]
    pub row_max: Option<u64>,
    pub evict_finished: bool,
}

impl Default for LimitsSection {
    fn default() -> Self {
        Self {
            max_clock_skew: Duration::from_secs(10),
            // A long weekend.
            clock_jump_max: Duration::from_secs(5 * 86_400),
            accepts_clock: false,
            allow_stale_timestamps: false,
            pre_accept_timeout: Duration::from_secs(10),
            outcome_retention: Duration::from_secs(600),
            under_way_max: 256,
            in_flight_max: 16_384,
            bundle_max: protocol::bundle::MEMBERS_MAX,
            delegate_max: Retired,
            fair_sharing: true,
            attempts_max: 4,
            txn_keys_max: 16_384,
            txn_max: crate::validate::TXN_MAX,
            result_max: 16 << 20,
            row_max: None,
            evict_finished: true,
        }
    }
}

/// `[timeouts]`: timers of coordinators and replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TimeoutsSection {
    #[serde(with = "duration")]
    pub slow_pre_accept: Duration,
    #[serde(with = "duration")]
    pub slow_read: Duration,
    #[serde(with = "duration")]
    pub rpc_timeout: Duration,
    #[serde(with = "duration")]
    pub client_deadline: Duration,
    #[serde(with = "duration")]
    pub gc_margin: Duration,
    #[serde(with = "duration")]
    pub inform_delay: Duration,
    #[serde(with = "duration")]
    pub bundle_wait: Duration,
    #[serde(with = "duration")]
    pub progress_delay: Duration,
    #[serde(with = "duration")]
    pub progress_blocked_delay: Duration,
    #[serde(with = "duration")]
    pub progress_stagger: Duration,
    #[serde(with = "duration")]
    pub progress_delay_max: Duration,
    #[serde(with = "duration")]
    pub drain: Duration,
}

impl Default for TimeoutsSection {
    fn default() -> Self {
        Self {
            slow_pre_accept: Duration::from_millis(50),
            slow_read: Duration::from_millis(100),
            rpc_timeout: Duration::from_millis(500),
            client_deadline: ANSWER_WITHIN,
            gc_margin: Duration::from_secs(4),
            inform_delay: Duration::from_millis(25),
            bundle_wait: Duration::from_millis(8),
            progress_delay: Duration::from_secs(1),
            progress_blocked_delay: Duration::from_millis(500),
            progress_stagger: Duration::from_millis(250),
            progress_delay_max: Duration::from_secs(20),
            drain: Duration::from_secs(10),
        }
    }
}

/// `[metrics]`: the HTTP endpoint for metrics and health checks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MetricsSection {
    /// An IP address, or empty to disable the endpoint.
    pub address: String,
    /// 0 selects the client port plus [`METRICS_PORT_STEP`].
    pub port: u16,
}

/// Offset of the default metrics port from the client port.
pub const METRICS_PORT_STEP: u16 = 1000;

impl Default for MetricsSection {
    fn default() -> Self {
        Self { address: "127.0.0.1".into(), port: 0 }
    }
}
