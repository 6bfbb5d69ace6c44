//! The metrics exposed through `accord.metrics`, Prometheus and `accordd status`.
//!
//! All values are integers, and the unit is part of the metric name.

use super::exposition::{Kind, List};
use super::observer::Snapshot;
use crate::counters::ENDS;
use crate::health::verdict::{Condition, Facts, Level, Verdict};
use row_store::RowsUsage;
use std::sync::atomic::Ordering::Relaxed;

/// Upper bounds of the latency buckets exported to Prometheus, in microseconds.
const LATENCY_LE_US: [u64; 14] =
    [127, 255, 511, 1_023, 2_047, 4_095, 8_191, 16_383, 32_767, 65_535, 262_143, 1_048_575, 4_194_303, 16_777_215];

/// Returns all metrics of a node.
pub(super) fn samples(snapshot: &Snapshot) -> List {
    let mut list = List::new();
    add_health(&mut list, snapshot);
    add_process(&mut list);
    super::vitals::add_disk_space(&mut list, &snapshot.sources.quorum.data_dir);
    super::vitals::add_samples(&mut list, snapshot);
    add_transactions(&mut list, snapshot);
    add_coordination(&mut list, snapshot);
    add_replica(&mut list, snapshot);
    add_rows(&mut list, snapshot);
    add_tls(&mut list, snapshot);
    super::access::add_samples(&mut list, snapshot);
    add_journal(&mut list, snapshot);
    add_links(&mut list, snapshot);
    super::quorum::add_samples(&mut list, &snapshot.sources.quorum);
    add_requests(&mut list, &snapshot.sources.worker.port.counts);
    let statistics = snapshot.sources.worker.port.statistics();
    list.counter(
        "accordd_slow_statements_total",
        statistics.slow_count(),
        "Statements that took [statistics] slow_threshold or longer",
    );
    list.counter(
        "accordd_statements_evicted_total",
        statistics.evicted_count(),
        "Entries evicted from the statement statistics",
    );
    let help = "Interactive transactions that have failed with a conflict";
    list.counter("accordd_interactive_conflicts_total", statistics.conflict_count(), help);
    let changing = snapshot.sources.schema.current().mode_changes().count() as u64;
    list.gauge("accordd_mode_changes", changing, "Tables that are changing from 'off' to 'full'");
    let building = snapshot.sources.schema.current().views().filter(|(_, table, _)| table.build().is_active()).count();
    list.gauge("accordd_view_builds", building as u64, "Materialized views and unique indexes that are being built");
    add_cluster(&mut list, snapshot);
    list
}

fn add_requests(list: &mut List, counts: &cql_server::RequestCounts) {
    for (name, count, help) in [
        (
            "accordd_requests_stopped_total",
            &counts.stopped,
            "Requests that were cancelled, timed out or lost their role",
        ),
        ("accordd_requests_over_limit_total", &counts.over_limit, "Requests refused by a limit of their role"),
        ("accordd_requests_queued_total", &counts.queued, "Requests that waited for their role's share of the node"),
        ("accordd_requests_over_share_total", &counts.over_share, "Requests refused because that share was used up"),
    ] {
        list.counter(name, count.load(Relaxed), help);
    }
}

fn add_health(list: &mut List, snapshot: &Snapshot) {
    let version = *snapshot.sources.view.cluster_version.borrow();
    list.gauge("accordd_cluster_version", version as u64, "Cluster version that this node uses");
    let sources = &snapshot.sources;
    let help = "cluster version that a build must support to start on this node's data";
    list.gauge("accordd_required_cluster_version", sources.admission.required_version() as u64, help);
    let facts = snapshot.facts();
    add_verdict(list, &facts);
    let cluster = sources.view.cluster.load_full();
    let schema = sources.schema.current();
    let policy = sources.quorum.status().policy;
    let contents = super::sites::Contents { cluster: &cluster, schema: Some(&schema), policy: policy.as_deref() };
    super::sites::add_sites(list, contents, &facts.unable);
    add_capture(list, &facts);
    list.gauge("accordd_gc_watermark_age_microseconds", facts.gc_age.0, "age of this node's lowest GC watermark");
    let help = "time since a move last made progress, or 0 if no data has to move";
    list.gauge("accordd_move_idle_microseconds", facts.move_idle.0, help);
    let help = "time since a check last compared all replicas, or since the schedule began; 0 without either";
    list.gauge("accordd_check_age_microseconds", facts.check_age.0, help);
    let help = "missed transactions that this node has yet to apply, counted once per partition";
    list.gauge("accordd_catch_up_remaining", sources.health.catch_up_remaining(), help);
    let is_fatal = sources.health.fatal().is_some() || snapshot.durability.failed.is_some();
    list.gauge("accordd_fatal", u64::from(is_fatal), "1 if the node has had a fatal error");
    list.gauge("accordd_uptime_seconds", snapshot.now.mono.0 / 1_000_000, "time since the node started");
    list.gauge("accordd_schema_version", sources.schema.current().version, "schema version in use on this node");
}

/// The ages are 0 while the capture is off. They count from its start while there is nothing to measure, so that an alert
/// on an age also fires for a backup that has never worked.
fn add_capture(list: &mut List, facts: &Facts) {
    list.gauge("accordd_backup_continuous", facts.capture.is_some().into(), "1 while the capture of all tables is on");
    let capture = facts.capture.clone().unwrap_or_default();
    let help = "1 if the continuous backup has reported a moment at which it can restore all tables";
    list.gauge("accordd_backup_has_restorable", capture.restorable().is_some().into(), help);
    let help = "1 if the continuous backup has reported a full backup of all tables";
    list.gauge("accordd_backup_has_full", capture.full().is_some().into(), help);
    let help = "age of the last moment at which the continuous backup can restore all tables";
    list.gauge("accordd_backup_restorable_age_microseconds", capture.restorable_age.0, help);
    let help = "age of the continuous backup's last full backup of all tables";
    list.gauge("accordd_backup_full_age_microseconds", capture.full_age.0, help);
    let help = "time since the continuous backup last reported to this node";
    list.gauge("accordd_backup_report_age_microseconds", capture.report_age.0, help);
}

/// Adds the verdict on `facts`. Every condition has a series, so that an alert rule can tell zero from absent.
pub(super) fn add_verdict(list: &mut List, facts: &Facts) {
    let verdict = Verdict::of(facts);
    list.gauge("accordd_ready", u64::from(verdict.level() != Level::NotReady), "1 if clients should use this node");
    list.gauge("accordd_healthy", u64::from(verdict.level() == Level::Well), "1 if this node knows of no problem");
    for condition in Condition::ALL {
        let count = verdict.problems.iter().filter(|problem| problem.condition == *condition).count();
        let help = "problems that this node knows of; the table accord.health describes them";
        let level = condition.level().name();
        list.add(Kind::Gauge, "accordd_problems", &[("condition", &condition.name()), ("level", &level)], count, help);
    }
    for finding in &facts.findings {
        let reason = crate::health::sickness::reason(finding.trouble);
        let help = "1 for each node with lasting trouble of its disk, process or links";
        list.add(Kind::Gauge, "accordd_sick_node", &[("node", &finding.node.0), ("reason", &reason)], 1, help);
    }
    for node in facts.tolerance.critical.iter() {
        let help = "1 for each node whose failure would stop writes to some partitions";
        list.add(Kind::Gauge, "accordd_critical_node", &[("node", &node.0)], 1, help);
    }
}

/// Adds the process's CPU time and memory, if the operating system reports them.
pub(super) fn add_process(list: &mut List) {
    if let Some(worked) = super::vitals::cpu_time() {
        list.counter("accordd_cpu_microseconds_total", worked.0, "CPU time used by all threads");
    }
    if let Some(bytes) = crate::memory::host::resident() {
        list.gauge("accordd_memory_bytes", bytes, "resident memory of the process");
    }
}

fn add_transactions(list: &mut List, snapshot: &Snapshot) {
    let ends = &snapshot.counters.ends;
    for ((outcome, path), count) in ENDS.iter().zip(ends.counts()) {
        let help = "client transactions on this node, by outcome and by path or reason";
        list.add(Kind::Counter, "accordd_transactions_total", &[("outcome", outcome), ("path", path)], count, help);
    }
    let (counts, minute) = ends.last_minute(snapshot.now.mono);
    for ((outcome, path), count) in ENDS.iter().zip(counts) {
        let help = "client transactions on this node in the last minute";
        list.add(Kind::Gauge, "accordd_last_minute_transactions", &[("outcome", outcome), ("path", path)], count, help);
    }
    for quantile in [0.5, 0.99] {
        if let Some(us) = minute.quantile(quantile) {
            let help = "latency of applied transactions in the last minute";
            list.add(Kind::Gauge, "accordd_last_minute_latency_microseconds", &[("quantile", &quantile)], us, help);
        }
    }
    add_latencies(list, snapshot);
}

fn add_latencies(list: &mut List, snapshot: &Snapshot) {
    let help = "latency of applied transactions, from request to response";
    let (times, sum) = snapshot.counters.ends.latencies();
    let buckets = LATENCY_LE_US.map(|bound| (bound, times.count_up_to(bound)));
    list.histogram("accordd_latency_microseconds", &buckets, sum, times.count(), help);
}

fn add_coordination(list: &mut List, snapshot: &Snapshot) {
    let (coordinator, figures) = (&snapshot.coordinator, snapshot.counters.figures());
    let decided = [("fast", figures.fast), ("medium", figures.medium), ("slow", figures.slow)];
    for (path, count) in decided {
        let help = "decided transactions coordinated by this node, by path, including those whose client disconnected";
        list.add(Kind::Counter, "accordd_paths_total", &[("path", &path)], count, help);
    }
    list.gauge("accordd_coordinations", coordinator.count as u64, "active coordinations on this node");
    list.gauge(
        "accordd_coordinations_live",
        coordinator.live_count as u64,
        "active coordinations with a waiting client",
    );
    list.gauge(
        "accordd_coordinations_waiting",
        coordinator.waiting_count as u64,
        "transactions queued by admission control",
    );
    list.gauge("accordd_recoveries_running", coordinator.recovering_count as u64, "active recoveries on this node");
    list.counter("accordd_recoveries_total", figures.recoveries, "recoveries started by this node");
    list.counter("accordd_invalidations_total", figures.invalidations, "invalidations started by this node");
    list.counter("accordd_preempted_total", figures.preempted, "coordinations preempted by a higher ballot");
    list.counter("accordd_rejected_total", figures.rejected, "transactions that a replica rejected at PreAccept");
    list.counter("accordd_clock_skew_total", figures.clock_skew, "messages rejected because of clock skew");
    list.counter("accordd_soft_rejects_total", figures.soft_rejects, "votes that reported an excessive key backlog");
    list.counter("accordd_shed_total", figures.shed, "transactions aborted because of an excessive key backlog");
    list.counter("accordd_another_reader_total", figures.another_reader, "reads retried on another replica");
    list.counter("accordd_bundles_total", figures.bundles, "bundles of client transactions that began");
    list.counter("accordd_bundled_total", figures.bundled, "client transactions that began in a bundle");
    list.counter(
        "accordd_near_reads_total",
        figures.near_reads,
        "reads that needed no quorum, because a later transaction checks them",
    );
    list.counter("accordd_unbundled_total", figures.unbundled, "members of bundles that ran again alone");
    list.counter("accordd_bundles_split_total", figures.bundles_split, "times that a bundle went on without some keys");
    list.counter("accordd_early_reads_total", figures.early_reads, "transactions that read remote keys in one round");
    list.counter("accordd_bad_messages_total", figures.bad_messages, "peer messages that could not be decoded");
    list.counter(
        "accordd_unsent_messages_total",
        figures.unsent_messages,
        "messages that could not be queued for a peer",
    );
}

fn add_replica(list: &mut List, snapshot: &Snapshot) {
    let watched = snapshot.sum(|store| store.machine.watched_count);
    list.gauge("accordd_progress_backlog", watched, "unfinished transactions in the progress logs");
    let blocked = snapshot.sum(|store| store.machine.blocked_count);
    list.gauge("accordd_blocked", blocked, "transactions waiting for their dependencies");
    let age = snapshot.oldest_blocked().map_or(0, |id| snapshot.age_us(id));
    list.gauge("accordd_oldest_blocked_microseconds", age, "age of the oldest blocked transaction, or 0 if none");
    let held = snapshot.sum(|store| store.held_count);
    list.gauge("accordd_held_answers", held, "replica replies waiting for a journal sync");
    list.gauge("accordd_commands", snapshot.sum(|store| store.machine.command_count), "commands in memory");
    list.gauge("accordd_conflict_keys", snapshot.sum(|store| store.machine.key_count), "keys in the conflict index");
}

fn add_rows(list: &mut List, snapshot: &Snapshot) {
    list.gauge(
        "accordd_rows",
        snapshot.sum(|store| store.rows.partitions()),
        "partitions in the write buffers, plus those in the row cache",
    );
    list.gauge(
        "accordd_row_bytes",
        snapshot.sum(|store| store.rows.memory()),
        "memory of the write buffers and the row cache",
    );
    list.gauge(
        "accordd_row_max_bytes",
        snapshot.sources.view.config.rows.memory_max,
        "limit on the memory of the write buffers and the caches",
    );
    let dirty = snapshot.sum(|store| store.rows.buffered_partitions);
    list.gauge("accordd_rows_not_checkpointed", dirty, "partitions changed since the last checkpoint");
    let buffered = snapshot.sum(|store| store.rows.active_bytes + store.rows.sealed_bytes);
    list.gauge("accordd_row_buffer_bytes", buffered, "memory of the write buffers");
    let count = |of: fn(&RowsUsage) -> u64| snapshot.stores.iter().map(|store| of(&store.rows)).sum();
    list.counter("accordd_row_cache_hits_total", count(|rows| rows.hits), "partition reads served from memory");
    list.counter(
        "accordd_row_cache_misses_total",
        count(|rows| rows.misses),
        "partition reads that needed the row files",
    );
    let files = snapshot.row_files;
    list.gauge("accordd_row_stored_bytes", files.live.bytes, "size of the checkpointed rows before compression");
    list.gauge("accordd_row_file_bytes", files.file_bytes, "size of the row files");
    list.gauge("accordd_row_files", files.files as u64, "row files");
    list.gauge("accordd_row_index_bytes", files.index_bytes, "memory of the row files' top-level indexes and filters");
    let since_erasure = if files.files == 0 { 0 } else { files.since_erasure.as_secs() };
    list.gauge("accordd_row_erasure_age_seconds", since_erasure, "time since the row files lost all purged values");
    list.counter(
        "accordd_row_scrubbed_bytes_total",
        files.scrubbed_bytes,
        "bytes of row files verified in the background",
    );
}

fn add_tls(list: &mut List, snapshot: &Snapshot) {
    let Some(tls) = &snapshot.sources.view.tls else { return };
    type Of = fn(tls::PortStats) -> u64;
    let figures: [(Kind, &str, Of, &str); 3] = [
        (Kind::Gauge, "accordd_tls_connections", |port| port.encrypted, "open inbound connections with TLS"),
        (Kind::Gauge, "accordd_tls_plain_connections", |port| port.plain, "open inbound connections without TLS"),
        (Kind::Counter, "accordd_tls_handshake_failures_total", |port| port.failures, "failed inbound TLS handshakes"),
    ];
    for (kind, name, of, help) in figures {
        for (label, port) in [("client", &tls.clients), ("peer", &tls.peers)] {
            if let Some(port) = port {
                list.add(kind, name, &[("port", &label)], of(port.stats()), help);
            }
        }
    }
    list.counter("accordd_tls_reloads_total", tls.reloads(), "times that changed TLS files were loaded");
    list.counter("accordd_tls_reload_failures_total", tls.failed_reloads(), "checks that found unusable TLS files");
    let expiry = tls.expiry();
    list.gauge("accordd_tls_certificate_expiry_seconds", expiry.node, "Unix time at which the certificate expires");
    if let Some(at) = expiry.ca {
        list.gauge("accordd_tls_ca_expiry_seconds", at, "Unix time at which the first trusted CA expires");
    }
}

fn add_journal(list: &mut List, snapshot: &Snapshot) {
    let log = &snapshot.sources.log;
    let config = &snapshot.sources.view.config.journal;
    if let Some(stats) = log.stats() {
        list.gauge("accordd_journal_live_bytes", stats.live_bytes, "total size of the journal segments");
        list.gauge("accordd_journal_segments", stats.segment_count as u64, "number of journal segments");
        list.gauge("accordd_journal_pending_bytes", stats.pending_bytes as u64, "journal bytes not yet on disk");
        list.gauge("accordd_journal_index_bytes", stats.index_bytes as u64, "memory used by the journal index");
        list.counter("accordd_journal_batches_total", stats.batch_count, "batches written");
        list.counter(
            "accordd_journal_syncs_total",
            stats.sync_count,
            "journal syncs that advanced the durable position",
        );
    }
    list.gauge("accordd_journal_max_bytes", config.max_bytes, "journal size at which new transactions are rejected");
    list.gauge("accordd_journal_pending_max_bytes", config.pending_max, "limit on journal bytes not yet on disk");
}

fn add_links(list: &mut List, snapshot: &Snapshot) {
    type Of = fn(&transport::Link) -> u64;
    let figures: [(Kind, &str, Of, &str); 7] = [
        (
            Kind::Gauge,
            "accordd_link_connected",
            |link| u64::from(link.connected_to().is_some()),
            "1 if the link to the peer is connected",
        ),
        (Kind::Gauge, "accordd_link_queued_bytes", |link| link.queued_bytes() as u64, "bytes queued for the peer"),
        (Kind::Counter, "accordd_link_sent_bytes_total", |link| link.counters().bytes.get(), "bytes sent to the peer"),
        (
            Kind::Counter,
            "accordd_link_sent_messages_total",
            |link| link.counters().messages.get(),
            "messages written to the peer",
        ),
        (
            Kind::Counter,
            "accordd_link_dropped_messages_total",
            |link| link.counters().dropped_messages.get(),
            "messages dropped because the peer was unreachable",
        ),
        (
            Kind::Counter,
            "accordd_link_refused_messages_total",
            |link| link.counters().refused_full.get() + link.counters().refused_new.get(),
            "messages rejected because the send queue was full",
        ),
        (
            Kind::Counter,
            "accordd_link_losses_total",
            |link| link.counters().losses.get(),
            "connections to the peer that were lost",
        ),
    ];
    let links = snapshot.sources.view.links.all();
    for (kind, name, of, help) in figures {
        for (peer, link) in links.iter() {
            list.add(kind, name, &[("peer", &peer.0)], of(link), help);
        }
    }
    for (kind, count) in snapshot.counters.received() {
        list.add(
            Kind::Counter,
            "accordd_peer_messages_total",
            &[("kind", &kind)],
            count,
            "messages received from peers",
        );
    }
    let suspicions = snapshot.sources.view.suspicions.load();
    for peer in links.keys() {
        let help = "the round trip to the peer; 0 below 5 ms";
        list.add(
            Kind::Gauge,
            "accordd_peer_distance_microseconds",
            &[("peer", &peer.0)],
            suspicions.distances.to(*peer).0,
            help,
        );
        if let Some(lead) = snapshot.counters.lead_of(*peer, snapshot.now.mono) {
            let help = "how far the peer's clock is ahead, minus network delay; maximum of the last 30 to 60 seconds";
            list.add(Kind::Gauge, "accordd_peer_clock_lead_microseconds", &[("peer", &peer.0)], lead, help);
        }
    }
}

fn add_cluster(list: &mut List, snapshot: &Snapshot) {
    let (view, statuses) = (&snapshot.sources.view, snapshot.sources.topology.statuses());
    let (cluster, (received, total, bytes)) =
        (view.cluster.load(), statuses.get(&view.node).map(|own| own.streaming).unwrap_or_default());
    list.gauge("accordd_cluster_epoch", cluster.epoch().0, "Epoch of the cluster's metadata");
    list.gauge(
        "accordd_cluster_fenced_nodes",
        cluster.metadata.map.fenced.len() as u64,
        "Nodes that count as failed until they return",
    );
    let help = "Data centres that the default electorates are confined to; 0 for all";
    list.gauge("accordd_cluster_core_data_centres", cluster.metadata.core.len() as u64, help);
    list.gauge("accordd_cluster_absent_nodes", cluster.absent().len() as u64, "Nodes that an electorate does without");
    list.gauge(
        "accordd_cluster_moving",
        cluster.metadata.moving.is_some().into(),
        "1 while shards move to other replicas",
    );
    list.gauge("accordd_streaming_shards", (total - received).into(), "Shards that this node has yet to receive");
    list.gauge(
        "accordd_backup_snapshots",
        snapshot.sources.backups.pins.count() as u64,
        "Backups for which this node keeps row files",
    );
    let feeds = &snapshot.sources.feeds.state;
    list.gauge("accordd_feed_stored_bytes", feeds.stored_bytes.get(), "Size of the feed's changes in the row files");
    list.counter("accordd_feed_events_total", feeds.events.get(), "Events of the feed that this node has sent");
    list.gauge("accordd_streamed_bytes", bytes, "Rows that this node has received for the move in progress");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counters::latency::Histogram;

    #[test]
    fn the_process_reports_its_time_and_memory() {
        let mut list = List::new();
        add_process(&mut list);
        let text = list.encode();
        assert!(text.contains("\naccordd_cpu_microseconds_total ") && !text.contains(" 0\n"), "{text}");
    }

    #[test]
    fn the_exported_buckets_are_exact() {
        for bound in LATENCY_LE_US {
            let times = Histogram::default();
            times.record(bound);
            times.record(bound + 1);
            assert_eq!(times.count_up_to(bound), 1, "{bound}");
        }
    }
}
