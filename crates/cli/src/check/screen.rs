//! Formats the progress and the report of a check as text.

use ::check::{Difference, Kind, Progress, Report};

/// The clustering keys that are shown for each partition.
const ROWS_SHOWN: usize = 3;

/// Keeps users' names and values from controlling the terminal.
pub(super) fn plain(line: &str) -> String {
    line.replace(char::is_control, " ")
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn names<'n>(nodes: impl IntoIterator<Item = &'n u32>) -> String {
    let ids = Vec::from_iter(nodes.into_iter().map(u32::to_string));
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

pub(super) fn progress(progress: &Progress) -> String {
    let Progress { tables, tables_done, current, rows, undecided_rows, differing_rows, obstacle } = progress;
    let mut line = match current {
        Some((table, percent)) => format!("table {} of {tables}, {table}, is at {percent} %", tables_done + 1),
        None => "finishing".to_owned(),
    };
    line += &format!("; {} compared, {differing_rows} different", count(*rows, "row"));
    if *undecided_rows > 0 {
        line += &format!(", {undecided_rows} to compare again after the writes in flight");
    }
    if let Some(obstacle) = obstacle {
        line += &format!("; waiting for {obstacle}");
    }
    plain(&line)
}

fn difference(difference: &Difference) -> String {
    let Difference { table, partition, kind, nodes, index, rows, clustering, .. } = difference;
    let noun = match kind {
        Kind::Missing => "missing row",
        Kind::Changed => "changed row",
        Kind::Extra => "extra row",
        Kind::Disputed => "disputed row",
        Kind::Undecodable => "undecodable row",
    };
    let mut line = format!("{table} ({partition}): {}", count(*rows, noun));
    if let Some(index) = index {
        line += &format!(" in {index}");
    }
    if !nodes.is_empty() {
        line += &format!(" on {}", names(nodes));
    }
    let shown = &clustering[..clustering.len().min(ROWS_SHOWN)];
    if !shown.is_empty() {
        line += &format!(": ({}){}", shown.join("), ("), if *rows > shown.len() as u64 { ", ..." } else { "" });
    }
    line
}

fn cures(report: &Report) -> Vec<String> {
    let mut cures = Vec::new();
    let differs_between_nodes = report.is_disputed || !report.damaged_nodes.is_empty();
    if differs_between_nodes && !report.gaps.is_empty() {
        cures.push("First get a complete check, because a node that was not compared may differ too.".to_owned());
    } else if let Some(node) = report.node_to_rebuild() {
        cures.push(format!(
            "Rebuild node {node}, if a check of all tables names no other node: stop it, move its data directory away, run \
             `accordd rebuild` with its configuration, and start it."
        ));
    } else if differs_between_nodes {
        let steps = [
            "Do not rebuild a node, because it may have the only right copy of a row.",
            "SELECT each of these rows through every node that stores it, with `accordd cql --contact`, and save the \
             right version; --json lists their keys. A node answers from its own copy, unless a check has blamed that.",
            "Only then DELETE each row, and INSERT the saved version if the row should exist.",
        ];
        cures.extend(steps.map(str::to_owned));
    }
    for index in &report.damaged_indexes {
        // The comparison with a view reads one replica, which may be the damaged one.
        let start = if differs_between_nodes { "If it still differs after that, drop" } else { "Drop" };
        cures.push(format!("{start} {index} and create it again."));
    }
    cures
}

pub(super) fn report(report: &Report) -> String {
    let mut lines = Vec::from_iter(report.differences.iter().map(difference));
    let unlisted = report.differing_rows.saturating_sub(report.differences.iter().map(|listed| listed.rows).sum());
    if unlisted > 0 {
        lines.push(format!("and {} in other partitions", count(unlisted, "row")));
    }
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(report.gaps.iter().map(|gap| format!("incomplete: {gap}")));
    let verdict = match report.differing_rows {
        0 if report.gaps.is_empty() => "no difference".to_owned(),
        0 => "the check is incomplete".to_owned(),
        rows => count(rows, "difference"),
    };
    lines.push(format!("compared {} of {}: {verdict}", count(report.rows, "row"), count(report.tables, "table")));
    if report.differing_rows > 0 {
        lines.extend([String::new(), "To cure this:".to_owned()]);
        lines.extend(cures(report).iter().map(|cure| format!("- {cure}")));
        lines.push("- Run the check again, which also clears the health condition.".to_owned());
    }
    lines.iter().map(|line| plain(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebuild_is_offered_only_if_all_other_nodes_are_known_to_be_right() {
        let one = Report { differing_rows: 1, damaged_nodes: [3].into(), ..Report::default() };
        assert!(report(&one).contains("- Rebuild node 3"));
        let mut forbidden = one.clone();
        forbidden.forbid_rebuild("node 3 has the only replica");
        for (unsafe_report, advice) in [
            (forbidden, "note: a rebuild is unsafe, because node 3"),
            (Report { damaged_nodes: [2, 3].into(), ..one.clone() }, "DELETE each"),
            (Report { is_disputed: true, ..one.clone() }, "DELETE each"),
            (Report { gaps: ["node 5 is fenced".to_owned()].into(), ..one }, "complete check"),
        ] {
            let text = report(&unsafe_report);
            assert!(text.contains(advice) && !text.contains("- Rebuild"), "{text}");
        }
    }

    #[test]
    fn names_cannot_control_the_terminal() {
        let text = report(&Report { gaps: ["a\u{1b}[2J\nb".to_owned()].into(), ..Report::default() });
        assert_eq!(text, "incomplete: a [2J b\ncompared 0 rows of 0 tables: the check is incomplete\n");
    }
}
