//! Formats the status report as text.

use super::Report;
use super::query::{Metrics, ModeChange, NodeStatus, ViewBuild};
use node::identities::{NOTICE_SECONDS, unix_seconds};
use node::verdict::Condition;
use std::fmt::Write;

/// Length in seconds of the window of the last-minute counters.
const MINUTE_S: f64 = 60.0;

/// The summary, and the load of all nodes together.
pub(super) fn brief(report: &Report) -> String {
    let figures = || report.nodes.iter().filter_map(|node| node.figures.as_ref());
    let applied: i64 = figures().flat_map(|figures| figures.last_minute.values()).sum();
    let failed: i64 = figures().map(|figures| figures.last_minute_failed).sum();
    let mut text = summary(report);
    let _ = write!(text, "last minute: {:.1} transactions a second, {failed} failed", applied as f64 / MINUTE_S);
    if let Some(p99) = figures().filter_map(|figures| figures.p99_us).max() {
        let _ = write!(text, ", p99 {} on the slowest node", time(Some(p99)));
    }
    text + "\n`accordd status --wide` shows each node\n"
}

/// The summary, and the tables with the figures of each node.
pub(super) fn screen(report: &Report) -> String {
    summary(report) + &tables(report)
}

fn summary(report: &Report) -> String {
    let Report { cluster, nodes, up, down, level, .. } = report;
    let mut text = format!("cluster {cluster:?}: {up} up, {down} down; {}\n", level.name());
    let _ = writeln!(text, "writes: {}", report.writes.text);
    for site in &report.critical_sites {
        let _ = writeln!(text, "  {}", site.describe());
    }
    if let Some(capture) = report.continuous_backup {
        let _ = writeln!(text, "continuous backup: {}", capture.describe());
        text += "  any quorum and hardened tables are as old as that full backup\n";
    }
    for ModeChange { keyspace, table, percent, rows, waits_for } in &report.mode_changes {
        let obstacle = waits_for.as_ref().map(|obstacle| format!("; it waits for {obstacle}")).unwrap_or_default();
        let _ = writeln!(text, "{keyspace}.{table} is changing to 'full': {percent} %, {rows} rows{obstacle}");
    }
    for ViewBuild { keyspace, name, kind, percent, rows } in &report.view_builds {
        let _ = writeln!(text, "{kind} {keyspace}.{name} is being built: {percent} %, {rows} rows");
    }
    // This is no problem yet, so it must not block a rolling restart.
    if let Some(at) = nodes.iter().filter_map(|node| node.key_expiry).min()
        && at < unix_seconds() + NOTICE_SECONDS
    {
        let _ = writeln!(
            text,
            "warning: an identity or grant is valid only until {}; see `accordd keys show`",
            tls::date(at)
        );
    }
    for problem in &report.problems {
        let _ = writeln!(text, "  ! {problem}");
    }
    for warning in &report.warnings {
        let _ = writeln!(text, "warning: {warning}");
    }
    text
}

fn tables(report: &Report) -> String {
    let nodes = &report.nodes;
    let mut text = String::new();
    let _ = writeln!(
        text,
        "\n{:>4}  {:<9} {:>7} {:>6} {:>6} {:>6} {:>6} {:>9} {:>9} {:>7} {:>6} {:>7} {:>7} {:>9}",
        "node",
        "state",
        "tx/s",
        "fast%",
        "med%",
        "slow%",
        "failed",
        "p50",
        "p99",
        "flight",
        "recov",
        "backlog",
        "blocked",
        "clock"
    );
    for node in nodes {
        let _ = writeln!(text, "{}", work(node, report.clock_offset_us(node.id)));
    }
    let _ = writeln!(
        text,
        "\n{:>4}  {:<22} {:>19} {:>9} {:>8} {:>8} {:>19} {:>9}  {:<8}  version",
        "node", "address", "journal", "pending", "files", "rows", "row memory", "commands", "links"
    );
    for node in nodes {
        let _ = writeln!(text, "{}", holdings(node));
    }
    let headings = ["node", "cpu%", "memory", "free disk", "sync", "read", "votes from each node"];
    let _ = writeln!(text, "\n{}", machine_row(headings.map(str::to_owned)));
    for node in nodes {
        let _ = writeln!(text, "{}", machine(node));
    }
    text
}

fn machine(node: &NodeStatus) -> String {
    let vitals = node.figures.as_ref().map(|figures| figures.vitals.clone()).unwrap_or_default();
    let absent = || "-".to_owned();
    let votes = Vec::from_iter(vitals.vote_us.iter().map(|(replica, us)| format!("{replica}: {}", time(Some(*us)))));
    machine_row([
        node.id.to_string(),
        vitals.cpu_us_per_second.map_or_else(absent, |us| format!("{:.1}", us as f64 / 1e4)),
        vitals.memory_bytes.map_or_else(absent, size),
        vitals.disk_free_bytes.map_or_else(absent, size),
        time(vitals.sync_us),
        time(vitals.read_us),
        if votes.is_empty() { absent() } else { votes.join(", ") },
    ])
}

fn machine_row([node, cpu, memory, disk, sync, read, votes]: [String; 7]) -> String {
    format!("{node:>4}  {cpu:>7} {memory:>9} {disk:>10} {sync:>9} {read:>9}  {votes}")
}

fn work(node: &NodeStatus, clock_us: Option<i64>) -> String {
    let state = match (node.up, node.ready) {
        (false, _) if node.refused => "refused",
        (false, _) => "down",
        (true, false) => "not ready",
        (true, true) => "ready",
    };
    let start = format!("{:>4}  {state:<9}", node.id);
    let Some(figures) = &node.figures else { return start };
    let applied: i64 = figures.last_minute.values().sum();
    let share = |path: &str| {
        let count = figures.last_minute.get(path).copied().unwrap_or(0);
        if applied == 0 { "-".to_owned() } else { format!("{:.1}", count as f64 * 100.0 / applied as f64) }
    };
    let Metrics { last_minute_failed, in_flight, recoveries_running, backlog, blocked, .. } = figures;
    let rate = format!("{:.1}", applied as f64 / MINUTE_S);
    let clock = clock_us.map_or("-".to_owned(), |us| format!("{:+.1}ms", us as f64 / 1e3));
    format!(
        "{start} {rate:>7} {:>6} {:>6} {:>6} {last_minute_failed:>6} {:>9} {:>9} {in_flight:>7} {recoveries_running:>6} {backlog:>7} \
         {blocked:>7} {clock:>9}",
        share("fast"),
        share("medium"),
        share("slow"),
        time(figures.p50_us),
        time(figures.p99_us),
    )
}

fn holdings(node: &NodeStatus) -> String {
    let start = format!("{:>4}  {:<22}", node.id, node.address);
    let Some(figures) = &node.figures else { return start };
    let of = |bytes, max| format!("{}/{}", size(bytes), size(max));
    // A connection stays open for a while after its packets have stopped.
    let is_silent = |id| node.problems.iter().any(|of| of.is(Condition::NodeDown) && of.node == Some(id));
    let connected = node.peers.iter().filter(|peer| peer.connected && !is_silent(peer.id)).count();
    let links = format!("{connected} of {}", node.peers.len());
    format!(
        "{start} {:>19} {:>9} {:>8} {:>8} {:>19} {:>9}  {links:<8}  {}",
        of(figures.journal_bytes, figures.journal_max_bytes),
        size(figures.journal_pending_bytes),
        figures.journal_segments,
        figures.rows,
        of(figures.row_bytes, figures.row_max_bytes),
        figures.commands,
        node.version.as_deref().unwrap_or("-"),
    )
}

fn time(us: Option<i64>) -> String {
    match us {
        None => "-".to_owned(),
        Some(us) if us < 1_000 => format!("{us}us"),
        Some(us) if us < 1_000_000 => format!("{:.1}ms", us as f64 / 1e3),
        Some(us) => format!("{:.2}s", us as f64 / 1e6),
    }
}

fn size(bytes: i64) -> String {
    let mut value = bytes as f64;
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut at = 0;
    while value >= 1024.0 && at + 1 < units.len() {
        value /= 1024.0;
        at += 1;
    }
    if at == 0 { format!("{bytes}B") } else { format!("{value:.1}{}", units[at]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_are_short() {
        assert_eq!(
            [time(None), time(Some(999)), time(Some(1_500)), time(Some(2_000_000))],
            ["-", "999us", "1.5ms", "2.00s"]
        );
        assert_eq!([size(1023), size(8 << 30), size(1536)], ["1023B", "8.0GiB", "1.5KiB"]);
    }

    #[test]
    fn down_node_has_a_line_without_metrics() {
        let node = NodeStatus { id: 2, address: "127.0.0.1:9043".into(), ..NodeStatus::default() };
        assert_eq!(work(&node, None).trim(), "2  down");
        assert_eq!(holdings(&node).trim(), "2  127.0.0.1:9043");
    }
}
