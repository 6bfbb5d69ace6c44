//! Configuration of the client port.

use crate::statistics::StatisticsConfig;
use cql_txn::TransactionalMode;
use std::time::Duration;

/// The limits, timeouts and defaults of one client port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PortConfig {
    /// Maximum requests in flight on all connections. Further requests get Overloaded.
    pub in_flight_max: usize,
    /// Maximum requests in flight on one connection. At the limit the socket is not read, or requests get Overloaded if
    /// the client set THROW_ON_OVERLOAD.
    pub connection_in_flight_max: usize,
    /// Maximum size of the transactions in flight on all connections. A further large one waits. Reads may reserve as
    /// much, and scans may hold as much.
    pub in_flight_max_bytes: usize,
    /// Size of a connection's transactions in flight, and of the rows expected for them, at which its socket is not read.
    pub connection_in_flight_max_bytes: usize,
    /// Maximum size of the large transactions that run at once. Further ones wait.
    pub large_in_flight_max_bytes: usize,
    /// How long a request waits for memory or for its turn before it gets Overloaded.
    pub wait_max: Duration,
    /// Maximum concurrent partition reads of all scans. Further reads wait.
    pub scan_reads_max: usize,
    /// The running requests for each thread that roles share while several are active. `None` turns sharing off.
    pub shared_in_flight_max: Option<usize>,
    /// Maximum open connections; further ones are closed at once. The open-file limit may lower it.
    pub connections_max: usize,
    /// Maximum connections from one address; further ones are closed at once.
    pub connections_per_address_max: usize,
    /// Maximum keys in a transaction. A larger transaction gets Invalid.
    pub txn_keys_max: usize,
    /// Maximum size of a transaction, including its values. A larger transaction gets Invalid.
    pub txn_max_bytes: usize,
    /// Maximum size of the rows that a read returns. A larger read gets Invalid.
    pub result_max_bytes: usize,
    /// Maximum memory of the rows of a scan that runs alone. A scan that needs more gets Invalid.
    pub scan_max_bytes: usize,
    /// Maximum size of a request body. A larger request gets Invalid.
    pub envelope_max_bytes: usize,
    /// Maximum size of a request body during the handshake. A larger request closes the connection.
    pub handshake_max_bytes: usize,
    /// Size of the partially received and the waiting requests above which large ones are received one at a time.
    pub input_max_bytes: usize,
    /// Time allowed between connecting and STARTUP.
    pub login_timeout: Duration,
    /// Time allowed between the first and last byte of a request, after which the connection is closed.
    pub request_timeout: Duration,
    /// How long a client may read none of its pending responses before its connection is closed.
    pub write_timeout: Duration,
    /// Size of a connection's unsent responses above which its requests are not read.
    pub output_pause_bytes: usize,
    /// Size of a connection's unsent responses above which it is closed.
    pub output_max_bytes: usize,
    /// Maximum size of the unsent responses of all connections. The connection that exceeds it is closed.
    pub output_total_max_bytes: usize,
    /// Maximum number of cached prepared statements.
    pub prepared_max: usize,
    /// Maximum estimated size of the cached prepared statements.
    pub prepared_max_bytes: usize,
    /// How long a DDL statement waits for all live nodes to have the new schema.
    pub schema_agreement_timeout: Duration,
    /// How long the outcome of a request with a request id is retained.
    pub outcome_retention: Duration,
    /// The mode of a table whose CREATE TABLE names none.
    pub default_transactional_mode: TransactionalMode,
    /// Whether a keyspace may ask for more nodes or other data centres than the cluster has.
    pub allows_missing_replicas: bool,
    /// Whether only verifying clients are served, because logins are on and the node has no roles.
    pub takes_only_keys: bool,
    /// The options that the port drops from a CREATE TABLE.
    pub ignored_table_options: &'static [&'static str],
    /// The limits of snapshots.
    pub snapshots: crate::SnapshotLimits,
    /// The statement statistics.
    pub statistics: StatisticsConfig,
}

impl Default for PortConfig {
    fn default() -> Self {
        Self {
            in_flight_max: 16_384,
            connection_in_flight_max: 2_048,
            in_flight_max_bytes: 256 << 20,
            connection_in_flight_max_bytes: 32 << 20,
            large_in_flight_max_bytes: 2 << 20,
            wait_max: Duration::from_secs(8),
            scan_reads_max: 64,
            shared_in_flight_max: Some(256),
            connections_max: 4_096,
            connections_per_address_max: 2_048,
            txn_keys_max: 16_384,
            txn_max_bytes: 16 << 20,
            result_max_bytes: 16 << 20,
            scan_max_bytes: 2 << 30,
            envelope_max_bytes: 16 << 20,
            handshake_max_bytes: 64 << 10,
            input_max_bytes: 512 << 20,
            login_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(60),
            write_timeout: Duration::from_secs(30),
            output_pause_bytes: 1 << 20,
            output_max_bytes: 256 << 20,
            output_total_max_bytes: 1 << 30,
            prepared_max: 10_000,
            prepared_max_bytes: 16 << 20,
            schema_agreement_timeout: Duration::from_secs(10),
            outcome_retention: Duration::from_secs(600),
            default_transactional_mode: TransactionalMode::Full,
            allows_missing_replicas: false,
            snapshots: crate::SnapshotLimits::default(),
            takes_only_keys: false,
            ignored_table_options: &[],
            statistics: StatisticsConfig::default(),
        }
    }
}
