//! Metrics and the virtual table of quorum and hardened tables.

use super::exposition::{Kind, List};
use super::facts::hardened_only_facts;
use super::metrics::{add_process, add_verdict};
use super::sites::{Contents, add_sites};
use super::tables::{big, text};
use crate::backups::HardenedBackups;
use crate::health::verdict::Verdict;
use crate::lock::lock;
use crate::peers::detection::Detection;
use crate::quorum_service::QuorumService;
use cluster::Cluster;
use cql_server::VirtualRow;
use quorum::Culprit;
use std::fmt::Display;
use std::rc::Rc;

/// What a node that serves only hardened tables reports on.
#[derive(Clone)]
pub(crate) struct HardenedSources {
    pub(crate) service: Rc<QuorumService>,
    pub(crate) backups: Rc<HardenedBackups>,
    pub(crate) detection: Rc<Detection>,
    /// The nodes of its configuration.
    pub(crate) cluster: Rc<Cluster>,
    /// Why the node does not serve transactions, unless it was configured so.
    pub(crate) trouble: Option<String>,
}

/// Why such a node is not ready.
pub(crate) fn not_ready(sources: &HardenedSources) -> Option<String> {
    Verdict::of(&hardened_only_facts(sources)).not_ready()
}

/// The rows of `accord.health` on such a node.
pub(crate) fn health_rows(sources: &HardenedSources) -> Vec<VirtualRow> {
    super::tables::health_rows(&hardened_only_facts(sources))
}

/// All samples of such a node.
pub(crate) fn samples(sources: &HardenedSources) -> List {
    let mut list = List::new();
    let facts = hardened_only_facts(sources);
    add_verdict(&mut list, &facts);
    let policy = sources.service.status().policy;
    add_sites(
        &mut list,
        Contents { cluster: &sources.cluster, schema: None, policy: policy.as_deref() },
        &facts.unable,
    );
    add_process(&mut list);
    super::vitals::add_disk_space(&mut list, &sources.service.data_dir);
    add_samples(&mut list, &sources.service);
    list
}

fn add_expiries(list: &mut List, service: &QuorumService) {
    let expiries = lock(&service.identities.expiries);
    let help = "Unix time at which the first node identity, or the next grant of a hardened table, expires";
    for (kind, first) in [("identity", expiries.nodes.values().min()), ("grant", expiries.clients.values().min())] {
        if let Some(at) = first {
            list.add(Kind::Gauge, "accordd_key_expiry_seconds", &[("kind", &kind)], *at, help);
        }
    }
}

pub(super) fn add_samples(list: &mut List, service: &QuorumService) {
    add_expiries(list, service);
    let status = service.status();
    let counts = &status.counts;
    let counters = [
        (
            "accordd_quorum_writes_total",
            counts.writes,
            "Writes to quorum and hardened tables that this node coordinated",
        ),
        ("accordd_quorum_reads_total", counts.reads, "Reads of quorum and hardened tables that this node coordinated"),
        ("accordd_quorum_failures_total", counts.failures, "Requests for which too few replicas answered"),
        ("accordd_quorum_full_reads_total", counts.full_reads, "Reads that needed the entries of all replicas"),
        ("accordd_quorum_read_repairs_total", counts.read_repairs, "Reads that wrote entries back"),
        (
            "accordd_quorum_range_reads_total",
            counts.range_reads,
            "Token ranges that replicas read for this node's scans",
        ),
        ("accordd_quorum_refusals_total", counts.refusals, "Requests that this replica refused"),
        ("accordd_quorum_dropped_messages_total", status.dropped, "Messages to and from peers that this node dropped"),
        (
            "accordd_quorum_conditional_writes_total",
            counts.conditional_writes,
            "Writes with IF to quorum tables that this node has decided",
        ),
        ("accordd_batches_logged_total", counts.batches_logged, "Batches that this node has sent to the batch log"),
        ("accordd_batches_replayed_total", counts.batches_replayed, "Batches that this node has finished from its log"),
        ("accordd_hints_saved_total", counts.hints_saved, "Writes kept for a replica that missed them"),
        ("accordd_hints_delivered_total", counts.hints_delivered, "Hints that their replica has stored"),
        ("accordd_repaired_entries_total", counts.entries_repaired, "Entries that repair has fetched"),
        (
            "accordd_hardened_mac_fallbacks_total",
            counts.mac_fallbacks,
            "Writes verified by signature after a wrong MAC",
        ),
        ("accordd_hardened_signatures_total", counts.signatures, "Signatures made"),
        ("accordd_hardened_verifications_total", counts.verifications, "Signatures verified for a request or a repair"),
        (
            "accordd_hardened_background_verifications_total",
            counts.background_verifications,
            "Signatures verified for writes whose acknowledgements did not wait for that",
        ),
    ];
    for (name, value, help) in counters {
        list.counter(name, value, help);
    }
    for (worker, served) in status.served.iter().enumerate() {
        let help = "Requests on quorum and hardened tables that a worker has served as a replica";
        list.add(Kind::Counter, "accordd_quorum_served_total", &[("worker", &worker)], *served, help);
    }
    list.gauge(
        "accordd_repair_remaining",
        status.repair.remaining,
        "Pairs of a table and a peer that repair has yet to compare",
    );
    list.gauge("accordd_batch_log_entries", counts.batches_held, "Unfinished batches in this node's batch log");
    list.gauge("accordd_hint_bytes", status.hint_bytes, "Size of the stored hints");
    list.gauge("accordd_quorum_file_bytes", status.file_bytes, "Size of the row files of quorum and hardened tables");
    list.gauge("accordd_hardened_policy_epoch", status.epoch, "Epoch of the policy of hardened tables; 0 without one");
    for (culprit, count) in &status.caught {
        let label: (&str, &dyn Display) = match culprit {
            Culprit::Node(node) => ("node", &node.0),
            Culprit::Client(client) => ("client", client),
        };
        list.add(Kind::Gauge, "accordd_caught_lying", &[label], *count, "Stored records of evidence against a party");
    }
}

pub(crate) fn evidence_rows(service: &QuorumService) -> Vec<VirtualRow> {
    let row = |evidence: quorum::Evidence| {
        let sample = auth::keygen::to_hex(&evidence.sample);
        vec![
            ("culprit", text(evidence.culprit)),
            ("at_us", big(evidence.at)),
            ("sample", text(sample)),
            ("what", text(evidence.what)),
        ]
    };
    service.evidence().into_iter().map(row).collect()
}
