//! The description of every key, printed by `accordd config` and quoted in errors.

use super::Config;
use std::fmt::Write;

struct Key {
    section: &'static str,
    name: &'static str,
    /// For a key without a default, a value to show commented out.
    example: Option<&'static str>,
    comment: &'static str,
}

const fn key(section: &'static str, name: &'static str, comment: &'static str) -> Key {
    Key { section, name, example: None, comment }
}

const fn optional(section: &'static str, name: &'static str, example: &'static str, comment: &'static str) -> Key {
    Key { section, name, example: Some(example), comment }
}

/// Keys of an entry of `[cluster] nodes`.
const ENTRY_KEYS: [&str; 7] = ["id", "peer_addr", "client_addr", "identity", "token", "data_centre", "rack"];

const KEYS: &[Key] = &[
    optional("node", "id", "1", "Id of this node in [cluster] nodes; --node and ACCORDD_NODE override it"),
    key(
        "node",
        "data_dir",
        "Directory for the journal and rows; {id} is the node id, and a relative path starts at this file's directory",
    ),
    optional(
        "node",
        "workers",
        "8",
        "Worker threads, 1 to 64; by default the cores, divided by the nodes that share this host",
    ),
    key("node", "arbiters", "The fewest workers if workers is not set, 1 or 2"),
    key(
        "node",
        "stores",
        "Command stores at the first start, 1 to 256, which cannot change; they are split to give each worker one",
    ),
    optional(
        "node",
        "memory_max",
        "\"8GiB\"",
        "Memory that the node divides among its caches and queues; by default that of the host or cgroup, per node on it",
    ),
    optional(
        "node",
        "log_level",
        "\"info\"",
        "Level of the log of `serve`: error, warn, info or debug; it overrides RUST_LOG",
    ),
    key("cluster", "name", "Cluster name reported to drivers"),
    optional(
        "cluster",
        "id",
        "\"00112233445566778899aabbccddeeff\"",
        "Required: 32 hexadecimal digits, identical on every node and never changed",
    ),
    key("cluster", "data_centre", "Data centre of the nodes whose entry names none"),
    key("cluster", "rack", "Rack of the nodes whose entry names none"),
    key(
        "cluster",
        "default_transactional_mode",
        "Default mode of tables created through this node: full, or off (a quorum table)",
    ),
    optional(
        "cluster",
        "allow_missing_replicas",
        "true",
        "Accept keyspaces with more replicas than nodes, or with unknown data centres, and warn; by default only `accordd dev` does",
    ),
    optional(
        "cluster",
        "hold_version",
        "6",
        "Keeps the cluster at this cluster version after an upgrade, so that it can be rolled back",
    ),
    key("cluster", "num_tokens", "Tokens of each founding node, 1 to 32; fixed at first start"),
    optional(
        "cluster",
        "copysets",
        "true",
        "Place six or more nodes in disjoint sets of three; true also moves an existing cluster; by default only when nodes found, join or leave, and no tokens are configured",
    ),
    key(
        "cluster",
        "seeds",
        "Peer addresses from which a node without data learns the cluster; it then founds none, unless it is a seed itself",
    ),
    key(
        "cluster",
        "fence_after",
        "Least silence after which a node is fenced, once the journal of another is half full",
    ),
    key(
        "cluster",
        "stream_rate",
        "Maximum size of the rows that this node receives per second as a new replica, or copies when a table changes its mode",
    ),
    optional(
        "cluster",
        "nodes",
        "[{ id = 1, peer_addr = \"10.0.0.1:7000\", client_addr = \"10.0.0.1:9042\", token = 0 }]",
        "Required: the founding nodes, at most 64, in the same order everywhere, or this node if it joins later; an entry may set data_centre and rack; client_addr defaults to the peer_addr host with port 9042, identity to [security] identity_file, and tokens are evenly spaced by default",
    ),
    optional(
        "client_port",
        "listen",
        "\"0.0.0.0:9042\"",
        "IP address and port to bind; defaults to this node's client_addr",
    ),
    key(
        "client_port",
        "in_flight_max",
        "Maximum requests in flight over all connections; further ones get an Overloaded error",
    ),
    key(
        "client_port",
        "connection_in_flight_max",
        "Maximum requests in flight per connection; at the limit the node stops reading the socket",
    ),
    key(
        "client_port",
        "in_flight_memory_max",
        "Maximum size of the requests of 4KiB or more in flight over all connections, and of the memory that reads reserve; further ones wait",
    ),
    key(
        "client_port",
        "connection_memory_max",
        "Size of a connection's requests in flight and their expected results at which the node stops reading the socket",
    ),
    key(
        "client_port",
        "connections_max",
        "Maximum client connections, reduced to fit the open file limit; further ones are closed",
    ),
    key(
        "client_port",
        "connections_per_address_max",
        "Maximum connections per client IP address; further ones are closed",
    ),
    key("client_port", "envelope_max", "Maximum request size, 1KiB to 256MiB; a larger request gets an Invalid error"),
    key("client_port", "greeting_max", "Maximum request size before the handshake completes"),
    key(
        "client_port",
        "input_max",
        "Total size of partly received and waiting requests above which large ones are received one at a time",
    ),
    key(
        "client_port",
        "output_pause",
        "Size of unsent responses on a connection above which the node stops reading its requests",
    ),
    key("client_port", "output_max", "Size of unsent responses on a connection above which it is closed"),
    key(
        "client_port",
        "output_total_max",
        "Maximum size of unsent responses over all connections; a connection that exceeds it is closed",
    ),
    key("client_port", "prepared_max", "Maximum number of cached prepared statements"),
    key("client_port", "prepared_memory_max", "Maximum total text size of cached prepared statements"),
    key("client_port", "login_timeout", "Time allowed between connecting and sending STARTUP"),
    key("client_port", "request_timeout", "Time allowed between the first and last byte of a request"),
    key(
        "client_port",
        "write_timeout",
        "Time after which a client that reads none of its pending responses is disconnected",
    ),
    key(
        "client_port",
        "schema_agreement_timeout",
        "Maximum time that a schema change waits for all connected nodes to apply it",
    ),
    optional(
        "peer_port",
        "listen",
        "\"0.0.0.0:7000\"",
        "IP address and port to bind; defaults to this node's peer_addr",
    ),
    key("peer_port", "queue_max", "Size of the send queue to one peer above which new work is refused"),
    key(
        "peer_port",
        "frame_max",
        "Maximum size of a frame of several messages: above 12MiB and queue_max + 1KiB, at most 4095MiB",
    ),
    key("peer_port", "unauthenticated_max", "Maximum inbound connections that have not completed the handshake"),
    key("peer_port", "connect_timeout", "Timeout for opening a TCP connection to a peer"),
    key("peer_port", "handshake_timeout", "Timeout for the peer handshake"),
    key("peer_port", "write_timeout", "Timeout for writing one frame to a peer"),
    key("peer_port", "backoff_min", "Initial delay between connection attempts"),
    key("peer_port", "backoff_max", "Maximum delay between connection attempts"),
    key(
        "security",
        "identity_file",
        "Admin-signed identity record of node {id}; each node reads the records of all nodes",
    ),
    key("security", "key_file", "Secret signing key of node {id}; use mode 0600"),
    key("security", "ecdh_key_file", "Secret ECDH key of node {id}, from which link keys are derived; use mode 0600"),
    key("security", "admin_public_file", "Public key of the administrator, used to verify identity records"),
    key(
        "security",
        "mac",
        "\"hmac\" authenticates peer frames; \"off\" is for benchmarks and lets any host impersonate a node",
    ),
    key(
        "journal",
        "sync",
        "\"group\" replies after fsync; \"periodic\" replies before it, so a power cut can lose acknowledged writes",
    ),
    key("journal", "sync_window", "Group commit: minimum time between two fsyncs under load, at most 100ms"),
    key("journal", "sync_interval", "Time between fsyncs with sync = \"periodic\""),
    key("journal", "segment_size", "Size of a journal segment file: [client_port] envelope_max + 12MiB to 1GiB"),
    key("journal", "max_bytes", "Total size of journal segments above which new writes are refused"),
    key(
        "journal",
        "pending_max",
        "Budget for unsynced journal data: new transactions are refused at a quarter of it, and the node stops at 16 times it",
    ),
    key("journal", "reads_max", "Maximum queued journal reads"),
    key("rows", "memory_max", "Memory for the write buffers, the row cache and the block cache together"),
    key("rows", "checkpoint_period", "Maximum time between row checkpoints"),
    key(
        "rows",
        "cache",
        "Raises the block cache from an eighth of memory_max, up to a quarter; a smaller value has no effect",
    ),
    key("rows", "pending_max", "Size at which the write buffer is flushed; at most a quarter of memory_max is used"),
    key("rows", "read_threads", "Threads that read rows from the disk"),
    key("rows", "scrub_period", "Pause between two background verifications of all row files"),
    key(
        "rows",
        "erase_period",
        "Interval at which files are rewritten to erase deleted data; row files only up to 128GiB in all",
    ),
    key("feed", "retention", "How long the changes of captured tables are kept; the lowest value of any node applies"),
    key("feed", "max_bytes", "Size of a node's changes, before compression, above which all nodes remove the oldest"),
    key("feed", "delay", "Least age of a change in the feed; a write that reaches a replica later takes the slow path"),
    key(
        "check",
        "period",
        "Pause between two scheduled checks of all replicas, views and indexes; with \"0s\" none runs",
    ),
    key("check", "rate", "Bytes that each replica reads in a second for a check, at least 64KiB"),
    key("snapshots", "count_max", "Most snapshots that are open in the cluster, up to 1024"),
    key("snapshots", "idle_max", "A snapshot that is not read for this long expires"),
    key("snapshots", "age_max", "A snapshot expires at this age"),
    key(
        "quorum",
        "memory_max",
        "Like [rows] memory_max, for quorum tables and again for hardened tables, once they are used",
    ),
    key("quorum", "timeout", "How long a coordinator waits for the replicas of a quorum or hardened table"),
    key("quorum", "hint_window", "How long a write is kept for a replica that missed it; 0s turns hints off"),
    key("quorum", "hints_max", "Maximum size of the stored hints; further ones are dropped"),
    key("quorum", "repair_period", "Pause between two scheduled repairs; 0s turns them off"),
    key("quorum", "hardened_only", "Serve only hardened tables, and ignore every Accord message"),
    key("paths", "fast_path", "Decide a transaction in one round trip when a fast quorum agrees"),
    key(
        "paths",
        "medium_path",
        "Save one round after a missed fast path when a quorum voted for the proposed timestamp",
    ),
    key(
        "paths",
        "privileged",
        "When the coordinator's replica votes first, making 2 of 3 a fast quorum: \"as_needed\" (while a replica is slow), \"always\" or \"never\"",
    ),
    key(
        "paths",
        "privileged_with_deps",
        "A coordinator that votes first also sends its dependencies, which can save a vote with five or more replicas",
    ),
    key(
        "paths",
        "ephemeral_reads",
        "Serve single-partition reads without journal records; they remain strictly serializable",
    ),
    key(
        "paths",
        "thrifty_stable",
        "Send Stable only to the replicas that are read; the others learn the decision from Apply",
    ),
    key("paths", "elide_deps", "Omit dependencies that a later dependency implies"),
    key(
        "paths",
        "reorder_window",
        "Vote on a transaction only once its id is this old, in id order; the clock skew plus the longest one-way delay keeps the fast path",
    ),
    key(
        "backlog",
        "min_soft_reject_count",
        "A replica never reports overload for up to this many unapplied transactions on a new transaction's keys",
    ),
    key(
        "backlog",
        "max_soft_reject_count",
        "A replica always reports overload above this many unapplied transactions on those keys",
    ),
    key(
        "backlog",
        "soft_reject_age",
        "Between the two counts, age of the oldest unapplied transaction at which a replica reports overload",
    ),
    key(
        "backlog",
        "soft_reject_cumulative_age",
        "Between the two counts, summed age of the unapplied transactions at which a replica reports overload",
    ),
    key(
        "backlog",
        "hard_reject_ratio",
        "Fraction of votes that must report overload to abort the new transaction with an Overloaded error",
    ),
    key(
        "backlog",
        "key_in_flight_max",
        "Maximum transactions per partition that one worker coordinates at once; further ones are queued",
    ),
    key(
        "backlog",
        "key_waiting_max",
        "Maximum queued transactions per partition and worker; further ones get an Overloaded error",
    ),
    key(
        "limits",
        "max_clock_skew",
        "Maximum lead of another node's clock; transactions with later timestamps are rejected",
    ),
    key(
        "limits",
        "clock_jump_max",
        "Longest downtime of the cluster, or forward jump of all clocks, that needs no --accept-clock",
    ),
    key(
        "limits",
        "allow_stale_timestamps",
        "Run writes with USING TIMESTAMP while the cluster time is ahead, where they can lose silently",
    ),
    key("limits", "pre_accept_timeout", "Age of a transaction after which replicas reject its PreAccept"),
    key(
        "limits",
        "outcome_retention",
        "How long request ids are remembered, and recovered or timed-out outcomes are cached",
    ),
    key("limits", "under_way_max", "Maximum transactions that one worker coordinates at once; further ones are queued"),
    key(
        "limits",
        "in_flight_max",
        "Maximum active and queued transactions per worker; further ones get an Overloaded error",
    ),
    key(
        "limits",
        "bundle_max",
        "Maximum waiting transactions that run as one bundle, 1 to 32; with 1, each runs alone",
    ),
    key(
        "limits",
        "fair_sharing",
        "Whether roles that use a node at the same time get equal shares of under_way_max, and scan in smaller steps",
    ),
    key("limits", "attempts_max", "Maximum attempts to send each round of protocol messages"),
    key("limits", "txn_keys_max", "Maximum partitions per transaction; exceeding it gives an Invalid error"),
    key(
        "limits",
        "txn_max",
        "Maximum size of a transaction with its values; above 16MiB, at most half of [peer_port] queue_max on every node",
    ),
    key("limits", "result_max", "Maximum size of the rows that one read returns; exceeding it gives an Invalid error"),
    optional(
        "limits",
        "row_max",
        "\"256MiB\"",
        "Size of a row above which it takes only deletions; by default 1/32 of [node] memory_max, at least 48MiB",
    ),
    key(
        "limits",
        "evict_finished",
        "Evict finished transactions from memory and reload them from the journal on demand",
    ),
    key("timeouts", "slow_pre_accept", "Time after which a replica that has not answered PreAccept counts as slow"),
    key("timeouts", "slow_read", "Minimum time after which a replica that has not answered a read counts as slow"),
    key("timeouts", "rpc_timeout", "Time after which unanswered messages are resent"),
    key(
        "timeouts",
        "client_deadline",
        "Time after which a client is told that the outcome is unknown; keep it below the driver's request timeout",
    ),
    key(
        "timeouts",
        "gc_margin",
        "Garbage collection and each step of a move wait for client_deadline plus this margin; with too little, replicas reject late transactions",
    ),
    key(
        "timeouts",
        "inform_delay",
        "Delay for batching notifications that outcomes are durable; up to four times as long across replica sets",
    ),
    key(
        "timeouts",
        "bundle_wait",
        "The longest that a busy worker holds transactions back to fill a bundle, times four if transactions span replica sets; 0ms turns that off",
    ),
    key("timeouts", "progress_delay", "Time without progress after which a replica checks on a transaction"),
    key(
        "timeouts",
        "progress_blocked_delay",
        "Time after which a replica checks on an unknown transaction that blocks another",
    ),
    key(
        "timeouts",
        "progress_stagger",
        "Extra delay per replica, so that replicas do not start progress checks together",
    ),
    key("timeouts", "progress_delay_max", "Maximum backoff between progress checks"),
    key("timeouts", "drain", "Time that a stopping node waits for transactions in flight"),
    key("auth", "enabled", "Require clients to log in, and check their permissions"),
    key("auth", "allow_anonymous", "Without logins, start although the client port is not on loopback"),
    key("auth", "allow_cleartext", "With logins, start without TLS although the client port is not on loopback"),
    key("auth", "ignore_roles", "Without logins, serve anyone although the cluster has roles"),
    optional(
        "auth",
        "superuser_password_file",
        "\"keys/admin.password\"",
        "File with the password of the role admin; read only while the node has no roles, or for --reset-admin-password",
    ),
    key(
        "auth",
        "max_staleness",
        "How long a node that cannot reach a quorum keeps accepting logins and requests with the roles that it has",
    ),
    key(
        "auth",
        "unconfirmed_roles",
        "After that time: \"refuse\" logins and requests, or \"serve\" them, also to roles that were revoked meanwhile",
    ),
    key(
        "auth",
        "hash_cost",
        "bcrypt cost of new password hashes, 4 to 14; each step doubles the time of a first login",
    ),
    key("auth", "hash_threads", "Maximum login passwords that are hashed at once"),
    optional(
        "auth",
        "audit_file",
        "\"audit-{id}.jsonl\"",
        "The audit log; by default audit.jsonl in the data directory if logins are enabled, and none otherwise",
    ),
    key("auth", "audit_max", "Maximum size of the audit log with its three rotated files"),
    key(
        "metrics",
        "address",
        "IP address for the console, and for /metrics and /health, which have no authentication; \"\" disables them",
    ),
    key("metrics", "port", "TCP port for the console, /metrics and /health; 0 means the client port + 1000"),
    key("statistics", "enabled", "Whether the node keeps statement statistics and the log of slow statements"),
    key(
        "statistics",
        "statements_max",
        "Maximum pairs of a statement and a role per worker, 1 to 10000; each takes 4 to 6 KiB",
    ),
    key("statistics", "slow_threshold", "A statement that takes this long is slow; with \"0s\" none is"),
    key("statistics", "slow_max", "Number of slow statements that accord.slow_statements keeps, 1 to 10000"),
    key("tls", "clients", "TLS on the client port: \"off\", \"optional\" (with or without TLS) or \"required\""),
    key("tls", "peers", "Mutual TLS between nodes: \"off\", \"optional\" (for a rolling restart) or \"required\""),
    key(
        "tls",
        "client_certificates",
        "Certificates of clients: \"off\", \"optional\" (verified if sent) or \"required\"",
    ),
    key("tls", "cert_file", "PEM certificate of node {id}, followed by any intermediate certificates"),
    key("tls", "key_file", "Unencrypted PEM private key of node {id}; use mode 0600"),
    key("tls", "ca_file", "PEM certificates of the CAs that sign node certificates"),
    optional(
        "tls",
        "client_ca_file",
        "\"keys/client-ca.crt\"",
        "CAs that sign client certificates; defaults to ca_file",
    ),
    key("tls", "extra_names", "More host names or IP addresses that keygen puts in the certificate of node {id}"),
    key("tls", "reload_period", "Interval between checks for changed TLS files; \"0s\" reloads only on SIGHUP"),
];

pub(super) fn sections() -> Vec<&'static str> {
    let mut sections: Vec<&str> = KEYS.iter().map(|key| key.section).collect();
    sections.dedup();
    sections
}

pub(super) fn section_keys(section: &str) -> Option<Vec<&'static str>> {
    let keys: Vec<_> = KEYS.iter().filter(|key| key.section == section).map(|key| key.name).collect();
    (!keys.is_empty()).then_some(keys)
}

pub(super) fn entry_keys() -> &'static [&'static str] {
    &ENTRY_KEYS
}

/// The section that a key of this name belongs to.
pub(super) fn section_of(name: &str) -> Option<&'static str> {
    KEYS.iter().find(|key| key.name == name).map(|key| key.section)
}

pub(super) fn comment_of(section: &str, name: &str) -> Option<&'static str> {
    KEYS.iter().find(|key| key.section == section && key.name == name).map(|key| key.comment)
}

/// Renders every key with its description and default. Keys without a default are commented out.
pub fn reference_text() -> String {
    let mut text = String::from(
        "# Every key of an accordd configuration with its default; printed by `accordd config`.\n\
         # Durations are a whole number and us, ms, s, m or h; sizes a number and a unit such as KiB, MiB, GiB or GB.\n",
    );
    let defaults = toml::Table::try_from(Config::default()).unwrap_or_default();
    for section in sections() {
        let _ = writeln!(text, "\n[{section}]");
        let values = defaults.get(section).and_then(|values| values.as_table());
        for key in KEYS.iter().filter(|key| key.section == section) {
            let _ = writeln!(text, "# {}", key.comment);
            let value = values.and_then(|values| values.get(key.name));
            let _ = match (key.example, value) {
                (Some(example), _) => writeln!(text, "# {} = {example}", key.name),
                (None, Some(value)) => writeln!(text, "{} = {value}", key.name),
                (None, None) => writeln!(text, "# {}", key.name),
            };
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn exactly_the_existing_keys_are_described() {
        let defaults = toml::Table::try_from(Config::default()).expect("serialises");
        let with_default = defaults.iter().flat_map(|(section, keys)| {
            keys.as_table().expect("table").keys().map(move |key| (section.as_str(), key.as_str()))
        });
        let without = KEYS.iter().filter(|key| key.example.is_some()).map(|key| (key.section, key.name));
        let in_code: BTreeSet<_> = with_default.chain(without).collect();
        let explained: BTreeSet<_> = KEYS.iter().map(|key| (key.section, key.name)).collect();
        assert_eq!(explained, in_code);
        assert_eq!(explained.len(), KEYS.len(), "a key is explained twice");
    }

    #[test]
    fn the_reference_parses_to_the_defaults() {
        let read: Config = toml::from_str(&reference_text()).expect("valid TOML");
        assert_eq!(read, Config::default());
    }

    #[test]
    fn examples_are_accepted_too() {
        let uncommented = |line: &str| {
            let key = KEYS.iter().find(|key| line.starts_with(&format!("# {} = ", key.name)) && key.example.is_some());
            key.map_or(line.to_owned(), |_| line[2..].to_owned())
        };
        let text: Vec<String> = reference_text().lines().map(uncommented).collect();
        let config = Config::from_text("reference", &text.join("\n")).expect("valid");
        assert_eq!(config.node.id, Some(1));
        assert_eq!(config.cluster.nodes.len(), 1);
        assert!(config.client_port.listen.is_some() && config.peer_port.listen.is_some());
    }
}
