//! Lets time pass every TTL and every retention of a deletion, and compares the replicas again (T-CONV).
//!
//! Until then a tombstone hides the rows that a replica has failed to purge. The stores run their real checkpoints and
//! sweeps, on copies of their files.

use crate::ghost::Ghost;
use crate::node::SimNode;
use crate::options::Options;
use protocol::{Hlc, Key, MemoryPartition, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Horizons above every expiry. What the first checkpoint stores is due only at a later one.
const END: [Hlc; 2] = [Hlc(u64::MAX / 4), Hlc(u64::MAX / 2)];

pub(crate) fn check_aged_rows(options: &Options, nodes: &[SimNode], ghost: &mut Ghost) {
    if ghost.violation.is_some() {
        return;
    }
    let writes = ghost.txns.values().filter_map(|txn| txn.outcome.as_ref()).flat_map(|outcome| outcome.writes.iter());
    // These have neither deletions nor TTLs.
    let lasting = [crate::list_append::table(), cql_txn::SCHEMA_TABLE, cluster::METADATA_TABLE];
    let keys = writes.map(|(key, _)| key).filter(|key| !lasting.contains(&key.table)).collect();
    if let Err(verdict) = compare(options, nodes, &keys) {
        ghost.violate("T-CONV", format!("after every TTL and retention, {verdict}"));
    }
}

fn compare(options: &Options, nodes: &[SimNode], keys: &BTreeSet<&Key>) -> Result<(), String> {
    let mut first_seen: BTreeMap<&Key, (NodeId, MemoryPartition)> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.is_up) {
        let mut aged_stores = BTreeMap::new();
        for key in keys.iter().filter(|key| options.topology.replicates(node.id, key)) {
            let store = usize::from(options.slices().store_of(key.routing).0);
            let rows = &node.stores[store].rows;
            let aged = aged_stores.entry(store).or_insert_with(|| rows.aged(&END));
            let found = aged.partition(key);
            let expected = rows.partition(key);
            if found != expected {
                return Err(format!("{key:?} is {found:?} at {}, where only {expected:?} was to last", node.id));
            }
            if let Some(name) = aged.garbage(key, END[0]) {
                return Err(format!("{} has not purged the entry {name:?} of {key:?}", node.id));
            }
            let (other, known) = first_seen.entry(key).or_insert((node.id, expected));
            if found != *known {
                return Err(format!("{key:?} is {found:?} at {} and {known:?} at {other}", node.id));
            }
        }
    }
    Ok(())
}
