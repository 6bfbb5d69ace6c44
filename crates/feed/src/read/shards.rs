//! Finds the shards that hold the changes of a selection.

use crate::history::Version;
use crate::{Context, Error, Selection};
use cql_txn::{Schema, quote_name};
use protocol::{Hlc, Range, TableId, Timestamp, Topology, first_time_at};
use std::collections::{BTreeMap, BTreeSet};

/// The ranges of the selected tables that `schema` has.
pub(super) fn current(selection: &Selection, schema: &Schema) -> Vec<Range> {
    let groups = BTreeSet::from_iter(selection.tables(schema).iter().map(|(of, _)| of.replication.group()));
    groups.into_iter().map(Range::whole).collect()
}

/// The ranges and the sorted tables that may have selected changes from `from` to before `until`. Fails if the cluster has
/// removed the shards of some, unless it `skips_lost` ones.
pub(super) fn of_interval(
    selection: &Selection,
    context: &Context<'_>,
    (from, until): (Timestamp, Hlc),
    topology: &Topology,
    skips_lost: bool,
) -> Result<(Vec<Range>, Vec<TableId>), Error> {
    let history = &*context.history;
    let all = history.since(from);
    let mut ids = BTreeSet::new();
    // The first version in which each group is needed, and a keyspace of that group.
    let mut groups = BTreeMap::new();
    for (index, version) in history.between(from, first_time_at(until).max(from)).iter().enumerate() {
        for (keyspace, table) in selection.tables(&version.schema) {
            ids.insert(table.id);
            groups.entry(keyspace.replication.group()).or_insert((index, &keyspace.name));
        }
    }
    let mut ranges = Vec::new();
    for (group, (index, keyspace)) in groups {
        let is_lost = is_lost(group, &all[index..], context.schema, topology);
        match topology.shards_in(Range::whole(group)).next() {
            _ if is_lost && !skips_lost => return Err(Error::KeyspaceDropped(quote_name(keyspace).to_string())),
            _ if is_lost && is_closed(group, topology) => {}
            None if is_lost => {}
            None => return Err(Error::Unavailable(format!("keyspace {} has no replicas", quote_name(keyspace)))),
            Some(_) => ranges.push(Range::whole(group)),
        }
    }
    Ok((ranges, ids.into_iter().collect()))
}

fn is_closed(group: u8, topology: &Topology) -> bool {
    topology.shards_in(Range::whole(group)).any(|(_, shard)| shard.is_closed)
}

/// Whether the shards that `group` had in the first of `versions` can no longer be read. `current` is the node's schema.
pub(crate) fn is_lost(group: u8, versions: &[Version], current: &Schema, topology: &Topology) -> bool {
    let is_unused = |of: &Version| of.schema.keyspaces.values().all(|of| of.replication.group() != group);
    let Some(dropped) = versions.iter().position(is_unused) else { return false };
    let shards = || topology.shards_in(Range::whole(group)).map(|(_, shard)| shard);
    // Closed shards stay while another shard is blocked, and their floors go on rising. One that is blocked itself would
    // hold up the reader until the moment of its removal.
    if is_closed(group, topology) && !shards().any(|shard| topology.is_blocked(shard)) {
        let knows_all = versions.last().is_some_and(|last| last.schema.next_keyspace() >= current.next_keyspace());
        if knows_all && versions[dropped..].iter().all(is_unused) {
            return false;
        }
    }
    // Unused shards are removed once the GC watermark has passed their transactions. Those of a later keyspace in the
    // same group start from that watermark, and may have other replicas.
    shards().map(|shard| shard.gc_floor).max().is_none_or(|floor| floor > versions[dropped].at.hlc())
}
