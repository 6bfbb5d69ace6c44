//! Puts into words what a salvaged backup may lack.

use super::salvage::Remnant;
use backup::Stage;
use backup::salvage::{Loss, LossKind, Remains};
use backup_commands::text::{counted, date, plain};
use cluster::{METADATA_TABLE, State};
use cql_txn::register::REGISTERS_TABLE;
use cql_txn::roles::ROLES_TABLE;
use cql_txn::{REQUESTS_TABLE, SCHEMA_TABLE};
use protocol::{Key, NodeId, Range, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The file of a salvaged backup that lists its incomplete transactions.
pub(super) const LOSSES_FILE: &str = "losses.txt";

/// The most transactions that are shown before the confirmation, and the most characters of each.
const PREVIEW_MAX: usize = 10;
const PREVIEW_WIDTH: usize = 160;

/// The most bytes of [`LOSSES_FILE`].
const LIST_BYTES_MAX: usize = 256 << 20;

/// What may be lost, one statement a line.
pub(super) fn statements(remnant: &Remnant) -> Vec<String> {
    let mut lines = Vec::new();
    for (id, node) in &remnant.nodes {
        let last = node.last_write.map(|at| format!("; the last write in its journal is from {}", date(at.0)));
        let has_left = remnant.cluster.metadata.members.get(id).is_some_and(|member| member.state == State::Left);
        let removed = if has_left { ", although it was removed from the cluster" } else { "" };
        lines.push(format!("node {} was read{removed}{}", id.0, last.unwrap_or_default()));
    }
    let members = remnant.cluster.metadata.nodes().map(|(node, _)| node);
    for NodeId(id) in members.filter(|node| !remnant.nodes.contains_key(node)) {
        lines.push(format!("node {id} is missing"));
    }
    let registers = cql_txn::schema_key(remnant.cluster.metadata.group).routing;
    lines.push(format!("schema and roles: {}", transactional(remnant, |range| range.contains(registers), false)));
    let mut used_groups = BTreeSet::new();
    for stage in Stage::OF_TABLES {
        let Some((schema, topology)) = remnant.tables(stage) else { continue };
        let tables = schema.tables().filter(|(_, table)| stage.has(table));
        for (name, group) in BTreeSet::from_iter(tables.map(|(of, table)| (&of.name, of.group_of(table)))) {
            let state = if stage == Stage::Transactional {
                used_groups.insert(group);
                transactional(remnant, |range| range.group == group, true)
            } else {
                let shards = topology.shards_in(Range::whole(group)).map(|(_, shard)| shard);
                let counts =
                    shards.map(|shard| (shard.range, remnant.replicas(stage, shard).len(), shard.nodes().len()));
                eventual(counts.collect())
            };
            lines.push(format!("keyspace {}, {} tables: {state}", plain(name), stage.name()));
        }
    }
    if remnant.schema.tables().any(|(_, table)| table.view().is_some()) {
        lines.push("views and unique indexes: a restore builds them again from their tables".to_owned());
    }
    for (kind, what) in [
        (LossKind::Partial, "may be only partly in the backup"),
        (LossKind::Dependent, "whole in the backup, but earlier writes to the same partitions may be lost"),
        (LossKind::Omitted, "not in the backup, and may have been acknowledged"),
    ] {
        let count = remnant.salvaged.losses.iter().filter(|loss| loss.kind == kind).count() as u64;
        if count > 0 {
            lines.push(format!("{}: {what} (\"{}\" in {LOSSES_FILE})", counted(count, "transaction"), label(kind)));
        }
    }
    match remnant.salvaged.sources.unlisted(|range| used_groups.contains(&range.group)) {
        Some((first, last)) => lines.push(format!(
            "transactions on several shards that executed from {} to {} may be incomplete without being listed",
            date(first.0),
            date(last.0)
        )),
        None if remnant.salvaged.losses.is_empty() => {
            lines.push("these nodes know of no transaction that is incomplete in the backup".to_owned());
        }
        None => {}
    }
    lines
}

fn share(ranges: impl Iterator<Item = Range>) -> String {
    let width = |range: Range| range.end.0 as f64 - range.start.map_or(i64::MIN, |start| start.0) as f64;
    format!("{:.0} % of the partitions", (ranges.map(width).sum::<f64>() / u64::MAX as f64 * 100.0).max(1.0))
}

/// The state of the worst of some transactional shards.
fn transactional(remnant: &Remnant, is_wanted: impl Fn(Range) -> bool, has_partitions: bool) -> String {
    let shards = || remnant.salvaged.sources.shards().iter().filter(|shard| is_wanted(shard.range));
    let Some(worst) = shards().min_by_key(|shard| (shard.remains, shard.nodes.len())) else {
        return "these nodes know no replicas; ALL ROWS ARE LOST".to_owned();
    };
    let alike = shards().filter(|shard| shard.remains == worst.remains).map(|shard| shard.range);
    let part = if has_partitions { format!(" of {}", share(alike)) } else { String::new() };
    let count = format!("{} of {}", worst.nodes.len(), counted(worst.replicas as u64, "replica"));
    match worst.remains {
        Remains::Fragments => format!(
            "NO REPLICA{part} REMAINS; the backup has only what is left of them, and transactions that wrote there \
             are incomplete"
        ),
        Remains::OutdatedCopy => format!("only an OUTDATED COPY{part} remains; all later writes are lost"),
        Remains::Minority => format!("{count}; if only the missing nodes had an acknowledged write, it is LOST"),
        Remains::EveryQuorum => format!("{count}; every acknowledged transaction is in the backup or is listed"),
    }
}

/// The state of quorum or hardened tables, from the remaining and the total replicas of each shard.
fn eventual(counts: Vec<(Range, usize, usize)>) -> String {
    let lost = counts.iter().filter(|(_, remaining, _)| *remaining == 0).map(|(range, ..)| *range);
    match counts.iter().min_by_key(|(_, remaining, _)| *remaining) {
        None => "these nodes know no replicas; ALL ROWS ARE LOST".to_owned(),
        Some((_, 0, _)) => format!("NO REPLICA of {} REMAINS; the backup has only what is left of them", share(lost)),
        Some((_, remaining, total)) => {
            let count = format!("{remaining} of {}", counted(*total as u64, "replica"));
            if remaining == total {
                count
            } else {
                format!("{count}; if only the missing nodes had a write, it is LOST")
            }
        }
    }
}

fn label(kind: LossKind) -> &'static str {
    match kind {
        LossKind::Partial => "partial",
        LossKind::Dependent => "dependent",
        LossKind::Omitted => "omitted",
    }
}

/// One line for each listed transaction: its kind, its id, when it began and its partitions, separated by tabs.
fn transactions(remnant: &Remnant) -> impl Iterator<Item = String> {
    let tables: BTreeMap<TableId, _> = remnant.schema.tables().map(|(of, table)| (table.id, (of, table))).collect();
    let name = move |key: &Key| match tables.get(&key.table) {
        Some((of, table)) if table.is_hidden() => {
            plain(String::from_iter(table.view().map(|index| index.title(&of.name))))
        }
        Some((of, table)) => plain(format!("{}.{} ({})", of.name, table.name, table.partition_text(&key.partition))),
        None if key.table == SCHEMA_TABLE => "the schema".to_owned(),
        None if key.table == ROLES_TABLE => "the roles".to_owned(),
        None if key.table == METADATA_TABLE => "the cluster's metadata".to_owned(),
        None if key.table == REGISTERS_TABLE => "a condition on a quorum table".to_owned(),
        None if key.table == REQUESTS_TABLE => "a request id".to_owned(),
        None => format!("unknown table {}", key.table.0),
    };
    remnant.salvaged.losses.iter().map(move |Loss { kind, id, keys }| {
        let partitions = Vec::from_iter(keys.iter().map(&name)).join("\t");
        format!("{}\t{id}\t{}\t{partitions}", label(*kind), date(id.hlc().0))
    })
}

/// The first lines of [`list`].
pub(super) fn preview(remnant: &Remnant) -> String {
    let shorten = |line: String| format!("  {}\n", String::from_iter(line.chars().take(PREVIEW_WIDTH)));
    transactions(remnant).take(PREVIEW_MAX).map(shorten).collect()
}

/// The contents of [`LOSSES_FILE`].
pub(super) fn list(remnant: &Remnant) -> String {
    let mut text = String::new();
    for (index, line) in transactions(remnant).enumerate() {
        if text.len() + line.len() > LIST_BYTES_MAX {
            return format!("{text}and {} more\n", remnant.salvaged.losses.len() - index);
        }
        text += &line;
        text.push('\n');
    }
    text
}
