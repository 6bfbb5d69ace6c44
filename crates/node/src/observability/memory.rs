//! The table `accord.memory`: what each part of the node holds, and its bound.

use super::observer::Snapshot;
use super::tables::{big, row, text};
use cql_server::VirtualRow;

/// A part's name and bytes, and its bound with the setting behind it.
type Part = (&'static str, u64, Option<(u64, &'static str)>);

pub(super) fn rows(snapshot: &Snapshot) -> Vec<VirtualRow> {
    let mut parts = parts(snapshot);
    if let Some(resident) = crate::memory::host::resident() {
        let counted: u64 = parts.iter().map(|(_, bytes, _)| bytes).sum();
        let limit = snapshot.sources.view.config.node.memory_max;
        parts.push(("other", resident.saturating_sub(counted), None));
        parts.push(("total", resident, limit.map(|bytes| (bytes, "[node] memory_max"))));
    }
    let row_of = |(name, bytes, bound): Part| {
        row([
            ("name", Some(text(name))),
            ("bytes", Some(big(bytes))),
            ("max_bytes", bound.map(|(bytes, _)| big(bytes))),
            ("setting", bound.map(|(_, setting)| text(setting))),
        ])
    };
    parts.into_iter().map(row_of).collect()
}

fn parts(snapshot: &Snapshot) -> Vec<Part> {
    let sources = &snapshot.sources;
    let config = &sources.view.config;
    let port = &config.client_port;
    let held = sources.worker.port.memory();
    let journal = sources.log.stats();
    let queued: usize = sources.view.links.all().values().map(|link| link.queued_bytes()).sum();
    vec![
        ("journal index", journal.map_or(0, |stats| stats.index_bytes as u64), None),
        ("journal queue", journal.map_or(0, |stats| stats.pending_bytes as u64), None),
        ("partial requests", held.input_bytes as u64, Some((port.input_max, "[client_port] input_max"))),
        ("peer queues", queued as u64, None),
        ("quorum rows", sources.quorum.status().row_bytes, Some((config.quorum_memory_max(), "[quorum] memory_max"))),
        (
            "reads",
            held.read_bytes as u64,
            Some((port.in_flight_memory_max.saturating_mul(2), "[client_port] in_flight_memory_max")),
        ),
        (
            "requests in flight",
            held.in_flight_bytes as u64,
            Some((port.in_flight_memory_max, "[client_port] in_flight_memory_max")),
        ),
        ("row file blocks", snapshot.row_files.block_cache_bytes, None),
        ("row file indexes", snapshot.row_files.index_bytes, None),
        ("rows", snapshot.sum(|store| store.rows.memory()), Some((config.rows.memory_max, "[rows] memory_max"))),
        ("transactions", snapshot.sum(|store| store.machine.estimated_memory()), None),
        ("unsent responses", held.output_bytes as u64, Some((port.output_total_max, "[client_port] output_total_max"))),
    ]
}
