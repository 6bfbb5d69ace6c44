//! Validates value ranges and the constraints between keys.

use super::problem::Problem;
use super::{Config, NodeEntry, Sync};
use protocol::SizeLimits;
use std::collections::BTreeMap;
use std::time::Duration;

const NODES_MAX: usize = cluster::MEMBERS_MAX;

/// Maximum number of command stores. A larger value is probably a typo.
pub const STORES_MAX: u16 = 256;

/// Each worker has its share of a million transaction ids a second.
pub(super) const WORKERS_MAX: u16 = 64;

type Checked = Result<(), Problem>;

/// Maximum size of the keys and dependencies in a message or journal record.
const KEYS_AND_DEPS: u64 = 4 << 20;

/// Maximum size of a journal record apart from the transaction body, unless the transaction is large.
const RECORD_BESIDE_BODY: u64 = SizeLimits::STANDARD.outcome as u64 + KEYS_AND_DEPS;

/// Every node stores and passes on a transaction of this size, whatever its configuration.
pub(crate) const TXN_MAX: u64 = 16 << 20;

impl Config {
    /// The largest transaction that fits the send queue and an ordinary frame.
    fn txn_max_in_one_frame(&self) -> u64 {
        let beside_outcome = self.peer_port.frame_max.saturating_sub(RECORD_BESIDE_BODY).max(1 << 10);
        self.limits.txn_max.min(self.peer_port.queue_max / 2).min(beside_outcome)
    }

    /// The largest message or journal record: a body with its outcome, keys and dependencies.
    pub(crate) fn oversized_max(&self) -> u64 {
        self.limits.txn_max.max(TXN_MAX) + SizeLimits::LARGE.outcome as u64 + KEYS_AND_DEPS
    }

    pub(crate) fn validate(&self) -> Checked {
        self.check_cluster()?;
        self.check_nodes()?;
        self.check_tokens()?;
        self.check_node()?;
        self.auth.validate()?;
        self.check_journal()?;
        self.check_client_port()?;
        self.check_peer_port()?;
        self.tls.validate()?;
        self.quorum.validate()?;
        self.statistics.validate()?;
        self.check.validate()?;
        self.snapshots.validate()?;
        self.check_limits()?;
        self.check_timeouts()?;
        self.check_metrics()
    }

    fn check_cluster(&self) -> Checked {
        let example = "32 hexadecimal digits, chosen once and the same on every node";
        match &self.cluster.id {
            None => return Err(Problem::new("cluster", "id", format!("missing; give the cluster {example}"))),
            Some(id) if id.parse::<auth::ClusterId>().is_err() => {
                return Err(Problem::new("cluster", "id", format!("{id:?} is not a valid cluster id; use {example}")));
            }
            Some(_) => {}
        }
        let count = self.cluster.nodes.len();
        if count == 0 {
            let text = "no nodes are listed; list each as { id = 1, peer_addr = \"127.0.0.1:7001\" }";
            return Err(Problem::new("cluster", "nodes", text));
        }
        if count > NODES_MAX {
            let text = format!("{count} nodes are listed; this version supports at most {NODES_MAX}");
            return Err(Problem::new("cluster", "nodes", text));
        }
        if !(1..=cluster::TOKENS_MAX).contains(&self.cluster.num_tokens) {
            return Err(Problem::new("cluster", "num_tokens", format!("choose 1 to {}", cluster::TOKENS_MAX)));
        }
        if self.cluster.fence_after < Duration::from_secs(3) {
            return Err(Problem::new(
                "cluster",
                "fence_after",
                "choose 3s or more, which a node needs to notice a failure",
            ));
        }
        let latest = protocol::ClusterVersion::LATEST as u8;
        if self.cluster.hold_version.is_some_and(|version| !(4..=latest).contains(&version)) {
            return Err(Problem::new(
                "cluster",
                "hold_version",
                format!("choose a cluster version from 4 to {latest}"),
            ));
        }
        if self.cluster.stream_rate < 64 << 10 {
            return Err(Problem::new("cluster", "stream_rate", "choose 64KiB or more"));
        }
        let names =
            [("name", &self.cluster.name), ("data_centre", &self.cluster.data_centre), ("rack", &self.cluster.rack)];
        let empty = names.iter().find(|(_, name)| name.is_empty());
        empty.map_or(Ok(()), |(key, _)| Err(Problem::new("cluster", key, "must not be empty")))
    }

    fn check_nodes(&self) -> Checked {
        let mut ids = BTreeMap::new();
        let mut addresses = BTreeMap::new();
        for (at, node) in self.cluster.nodes.iter().enumerate() {
            if node.id == 0 {
                return Err(Problem::of_entry(at, "id", "must be at least 1"));
            }
            if ids.insert(node.id, at).is_some() {
                return Err(Problem::of_entry(at, "id", format!("{} is given twice; ids must be unique", node.id)));
            }
            for (key, name) in [("data_centre", &node.data_centre), ("rack", &node.rack)] {
                if name.as_ref().is_some_and(String::is_empty) {
                    return Err(Problem::of_entry(at, key, "must not be empty"));
                }
            }
            let both = [("peer_addr", node.peer_addr.clone()), ("client_addr", node.client_address())];
            for (key, address) in both {
                if address.is_unconnectable() {
                    let text = format!(
                        "{address} cannot be connected to; use the address at which other hosts reach the node"
                    );
                    return Err(Problem::of_entry(at, key, text));
                }
                if let Some(other) = addresses.insert(address.clone(), node.id) {
                    let text = format!("{address} is taken by node {other}; addresses must be unique");
                    return Err(Problem::of_entry(at, key, text));
                }
            }
        }
        Ok(())
    }

    fn check_tokens(&self) -> Checked {
        let nodes = &self.cluster.nodes;
        if nodes.iter().all(|node| node.token.is_none()) {
            return Ok(());
        }
        if self.cluster.num_tokens > 1 {
            return Err(Problem::new(
                "cluster",
                "num_tokens",
                "the nodes list their tokens; remove those, or this key",
            ));
        }
        let mut seen = BTreeMap::new();
        for (at, NodeEntry { id, token, .. }) in nodes.iter().enumerate() {
            let Some(token) = token else {
                let text = "missing; give every node a token, or omit all tokens to space them evenly";
                return Err(Problem::of_entry(at, "token", text));
            };
            if let Some(other) = seen.insert(*token, id) {
                return Err(Problem::of_entry(
                    at,
                    "token",
                    format!("{token} is already used by node {other}; tokens must be unique"),
                ));
            }
        }
        self.topology().map(drop).map_err(|error| Problem::new("cluster", "nodes", error.to_string()))
    }

    fn check_node(&self) -> Checked {
        if let Some(id) = self.node.id
            && !self.cluster.nodes.iter().any(|node| node.id == id)
        {
            return Err(Problem::new("node", "id", format!("{id} is not among [cluster] nodes; add it there")));
        }
        let arbiters = self.node.arbiters;
        let stores = self.node.stores;
        if !(1..=2).contains(&arbiters) {
            let text = format!("{arbiters}; choose 1, or 2, or set [node] workers instead");
            return Err(Problem::new("node", "arbiters", text));
        }
        if let Some(workers) = self.node.workers.filter(|workers| !(1..=WORKERS_MAX).contains(workers)) {
            return Err(Problem::new("node", "workers", format!("{workers}; choose 1 to {WORKERS_MAX}")));
        }
        if !(1..=STORES_MAX).contains(&stores) {
            return Err(Problem::new("node", "stores", format!("{stores}; choose 1 to {STORES_MAX}")));
        }
        if self.node.memory_max.is_some_and(|bytes| bytes < super::memory::MEMORY_MIN) {
            return Err(Problem::new("node", "memory_max", "choose 256MiB or more"));
        }
        let shared = !self.node.data_dir.to_string_lossy().contains("{id}");
        if shared && self.node.id.is_none() && self.cluster.nodes.len() > 1 {
            let text = "every node would use the same directory; put {id} into the path, or set [node] id";
            return Err(Problem::new("node", "data_dir", text));
        }
        Ok(())
    }

    fn check_journal(&self) -> Checked {
        let journal = &self.journal;
        if !(1 << 10..=1 << 30).contains(&journal.segment_size) {
            return Err(Problem::new("journal", "segment_size", "choose 1KiB to 1GiB"));
        }
        let one_record = self.client_port.envelope_max.saturating_add(RECORD_BESIDE_BODY);
        if journal.segment_size < one_record {
            let text = format!(
                "cannot hold one transaction; choose at least {one_record} bytes, which is [client_port] envelope_max \
                 and {RECORD_BESIDE_BODY} more"
            );
            return Err(Problem::new("journal", "segment_size", text));
        }
        if journal.pending_max < journal.segment_size {
            return Err(Problem::new("journal", "pending_max", "cannot hold one record; choose segment_size or more"));
        }
        if journal.max_bytes < 2 * journal.segment_size {
            return Err(Problem::new("journal", "max_bytes", "choose at least two times segment_size"));
        }
        if journal.max_bytes / journal.segment_size >= u64::from(u16::MAX / 2) {
            return Err(Problem::new(
                "journal",
                "segment_size",
                "max_bytes needs more than 32766 segments; choose larger ones",
            ));
        }
        if journal.sync_window > Duration::from_millis(100) {
            return Err(Problem::new("journal", "sync_window", "must be at most 100ms, because it delays every reply"));
        }
        if journal.sync == Sync::Periodic {
            nonzero("journal", "sync_interval", journal.sync_interval)?;
        }
        at_least_one("journal", "reads_max", journal.reads_max)?;
        nonzero("rows", "checkpoint_period", self.rows.checkpoint_period)?;
        nonzero("rows", "scrub_period", self.rows.scrub_period)?;
        nonzero("rows", "erase_period", self.rows.erase_period)?;
        nonzero("feed", "retention", self.feed.retention)?;
        if self.feed.max_bytes == 0 {
            return Err(Problem::new("feed", "max_bytes", "must be above zero"));
        }
        if !(1..=256).contains(&self.rows.read_threads) {
            return Err(Problem::new("rows", "read_threads", "must be between 1 and 256"));
        }
        if self.rows.memory_max < 64 << 10 {
            return Err(Problem::new("rows", "memory_max", "must not be less than 64KiB"));
        }
        Ok(())
    }

    fn check_client_port(&self) -> Checked {
        let port = &self.client_port;
        at_least_one("client_port", "in_flight_max", port.in_flight_max)?;
        at_least_one("client_port", "connection_in_flight_max", port.connection_in_flight_max)?;
        at_least_one("client_port", "connections_max", port.connections_max)?;
        at_least_one("client_port", "connections_per_address_max", port.connections_per_address_max)?;
        at_least_one("client_port", "prepared_max", port.prepared_max)?;
        nonzero("client_port", "login_timeout", port.login_timeout)?;
        if !(1 << 10..=256 << 20).contains(&port.envelope_max) {
            return Err(Problem::new("client_port", "envelope_max", "choose 1KiB to 256MiB"));
        }
        if port.greeting_max < 1 << 10 {
            return Err(Problem::new("client_port", "greeting_max", "choose 1KiB or more"));
        }
        if port.input_max < port.envelope_max {
            return Err(Problem::new(
                "client_port",
                "input_max",
                "cannot hold one request; choose envelope_max or more",
            ));
        }
        for (key, bytes) in
            [("in_flight_memory_max", port.in_flight_memory_max), ("connection_memory_max", port.connection_memory_max)]
        {
            if bytes < 1 << 20 {
                return Err(Problem::new("client_port", key, "choose 1MiB or more"));
            }
        }
        if port.output_pause == 0 || port.output_max <= port.output_pause {
            return Err(Problem::new("client_port", "output_max", "must exceed output_pause, which must exceed 0B"));
        }
        if port.output_total_max < port.output_max {
            return Err(Problem::new("client_port", "output_total_max", "choose output_max or more"));
        }
        nonzero("client_port", "request_timeout", port.request_timeout)?;
        nonzero("client_port", "write_timeout", port.write_timeout)
    }

    /// Repeats the checks of `transport::Settings`, so that errors can name the line in the file.
    fn check_peer_port(&self) -> Checked {
        let port = &self.peer_port;
        if port.frame_max > u64::from(u32::MAX) || port.frame_max < 64 << 10 {
            return Err(Problem::new("peer_port", "frame_max", "choose 64KiB to 4095MiB"));
        }
        if port.queue_max == 0 || port.queue_max > port.frame_max - (1 << 10) {
            return Err(Problem::new(
                "peer_port",
                "queue_max",
                "choose 1B or more and at least 1KiB less than frame_max",
            ));
        }
        at_least_one("peer_port", "unauthenticated_max", port.unauthenticated_max)?;
        nonzero("peer_port", "connect_timeout", port.connect_timeout)?;
        nonzero("peer_port", "handshake_timeout", port.handshake_timeout)?;
        nonzero("peer_port", "write_timeout", port.write_timeout)?;
        nonzero("peer_port", "backoff_min", port.backoff_min)?;
        not_below("peer_port", "backoff_max", port.backoff_max, "backoff_min", port.backoff_min)
    }

    fn check_metrics(&self) -> Checked {
        let address = &self.metrics.address;
        if address.is_empty() || address.parse::<std::net::IpAddr>().is_ok() {
            return Ok(());
        }
        let text = format!(
            "{address:?} is not a valid IP address; use one such as \"127.0.0.1\", or \"\" to disable the endpoint"
        );
        Err(Problem::new("metrics", "address", text))
    }

    fn check_limits(&self) -> Checked {
        let limits = &self.limits;
        nonzero("limits", "max_clock_skew", limits.max_clock_skew)?;
        if limits.clock_jump_max < Duration::from_secs(60) {
            return Err(Problem::new("limits", "clock_jump_max", "must be at least 1m".to_owned()));
        }
        nonzero("limits", "pre_accept_timeout", limits.pre_accept_timeout)?;
        at_least_one("limits", "under_way_max", limits.under_way_max)?;
        at_least_one("limits", "in_flight_max", limits.in_flight_max)?;
        at_least_one("backlog", "key_in_flight_max", self.backlog.key_in_flight_max)?;
        at_least_one("limits", "attempts_max", limits.attempts_max as usize)?;
        if !(1..=protocol::bundle::MEMBERS_MAX).contains(&limits.bundle_max) {
            return Err(Problem::new("limits", "bundle_max", "choose 1 to 32"));
        }
        at_least_one("limits", "txn_keys_max", limits.txn_keys_max)?;
        if limits.txn_max < 1 << 10 || limits.txn_max > TXN_MAX.max(self.peer_port.queue_max / 2) {
            let text = "choose 1KiB to 16MiB, or to half of [peer_port] queue_max if that is more";
            return Err(Problem::new("limits", "txn_max", text));
        }
        // The largest message holds a transaction's body and outcome, or all the rows that it read.
        let body = if limits.txn_max > TXN_MAX { limits.txn_max } else { self.txn_max_in_one_frame() };
        let one_message = body + RECORD_BESIDE_BODY;
        if self.peer_port.frame_max < one_message {
            let text = format!(
                "cannot hold one transaction; choose {one_message} bytes or more, 12MiB above [limits] txn_max"
            );
            return Err(Problem::new("peer_port", "frame_max", text));
        }
        if limits.row_max.is_some_and(|bytes| bytes < 1 << 20) {
            return Err(Problem::new("limits", "row_max", "choose 1MiB or more"));
        }
        if limits.result_max < 1 << 10 {
            return Err(Problem::new("limits", "result_max", "choose 1KiB or more"));
        }
        Ok(())
    }

    fn check_timeouts(&self) -> Checked {
        let times = &self.timeouts;
        let section = "timeouts";
        if !self.paths.reorder_window.is_zero() && self.paths.reorder_window >= times.slow_pre_accept {
            let text = "the coordinator would not wait for the votes; raise [timeouts] slow_pre_accept above this window plus a round trip";
            return Err(Problem::new("paths", "reorder_window", text));
        }
        nonzero(section, "slow_pre_accept", times.slow_pre_accept)?;
        nonzero(section, "slow_read", times.slow_read)?;
        nonzero(section, "gc_margin", times.gc_margin)?;
        if times.bundle_wait > Duration::from_millis(100) {
            return Err(Problem::new(
                section,
                "bundle_wait",
                "a transaction may be delayed by this much; choose 100ms or less",
            ));
        }
        nonzero(section, "progress_delay", times.progress_delay)?;
        nonzero(section, "progress_blocked_delay", times.progress_blocked_delay)?;
        not_below(section, "rpc_timeout", times.rpc_timeout, "slow_pre_accept", times.slow_pre_accept)?;
        not_below(section, "rpc_timeout", times.rpc_timeout, "slow_read", times.slow_read)?;
        not_below(section, "client_deadline", times.client_deadline, "rpc_timeout", times.rpc_timeout)?;
        not_below(section, "progress_delay_max", times.progress_delay_max, "progress_delay", times.progress_delay)
    }
}

fn nonzero(section: &'static str, key: &'static str, time: Duration) -> Checked {
    if time.is_zero() { Err(Problem::new(section, key, "must be greater than 0")) } else { Ok(()) }
}

fn at_least_one(section: &'static str, key: &'static str, count: usize) -> Checked {
    if count == 0 { Err(Problem::new(section, key, "0 would refuse everything; choose 1 or more")) } else { Ok(()) }
}

fn not_below(section: &'static str, key: &'static str, time: Duration, other_key: &str, other: Duration) -> Checked {
    if time >= other {
        return Ok(());
    }
    let time = super::units::duration::print(time);
    let other = super::units::duration::print(other);
    Err(Problem::new(section, key, format!("{time} is shorter than {other_key} = {other}; choose at least that")))
}
