# The keys of accordd.toml that a running node applies; see docs/reference/configuration.md.
node: [log_level]
cluster: [hold_version, stream_rate]
client_port: [in_flight_max, connection_in_flight_max, connection_memory_max, connections_max, connections_per_address_max,
  login_timeout, request_timeout, write_timeout, schema_agreement_timeout]
limits: [under_way_max, in_flight_max, attempts_max, txn_keys_max, result_max, fair_sharing]
backlog: [key_in_flight_max, key_waiting_max]
timeouts: [slow_pre_accept, slow_read, rpc_timeout, inform_delay, bundle_wait, drain]
feed: [retention, max_bytes, delay]
check: [period, rate]
snapshots: [count_max, idle_max, age_max]
auth: [ignore_roles]
statistics: [slow_threshold]
