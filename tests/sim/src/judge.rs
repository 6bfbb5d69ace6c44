//! The checks that run at the end of a simulation, after faults have stopped and the cluster is quiescent.

mod ageing;
mod dependencies;

pub(crate) use ageing::check_aged_rows;

use crate::checker::{Op, check_per_key, check_serializable};
use crate::cql::{Cql, oracle};
use crate::ghost::{Decision, Ghost, conflict};
use crate::list_append::{number_of, observations, stored_list};
use crate::node::{SimNode, replay};
use crate::options::{Language, Options};
use crate::report::Counters;
use crate::workload::Workload;
use protocol::{ClientOutcome, Key, Micros, Semantics, Timestamp, TxnId};
use std::collections::{BTreeMap, BTreeSet};

/// The final state of a run.
#[derive(Clone, Copy)]
pub(crate) struct End<'e> {
    pub(crate) options: &'e Options,
    pub(crate) nodes: &'e [SimNode],
    pub(crate) workload: &'e Workload,
    pub(crate) ids: &'e BTreeMap<u32, TxnId>,
    pub(crate) answers: &'e BTreeMap<u32, ClientOutcome>,
    /// The single-key reads that make up the range reads.
    pub(crate) range_reads: &'e [Op],
    pub(crate) lookups: &'e [crate::cql::indexes::Lookup],
}

/// Runs the final checks and records any violation in `ghost`.
pub(crate) fn judge(end: &End<'_>, ghost: &mut Ghost, counters: &mut Counters) {
    let End { options, nodes, workload, .. } = end;
    check_finished(nodes, ghost);
    dependencies::check(options, ghost);
    if let Language::Cql(cql) = &options.language {
        check_restart_equivalence(options, nodes, ghost);
        return judge_cql(end, cql, ghost, counters);
    }
    check_reads(ghost, &*options.language.semantics());
    let finals = check_convergence(nodes, ghost, options);
    check_restart_equivalence(options, nodes, ghost);
    if ghost.violation.is_some() {
        return;
    }
    let mut history = workload.history(finals);
    let mut range_reads = end.range_reads.to_vec();
    // A key whose only replica has lost its disk has no final list, and has left `options.keys`.
    let may_lose_keys = options.layout == crate::Layout::PairAndSingle;
    let is_kept = |key: u32| !may_lose_keys || options.keys >> key & 1 == 1;
    for op in history.ops.iter_mut().chain(&mut range_reads) {
        op.appends.retain(|key| is_kept(*key));
        op.reads.retain(|read| is_kept(read.key));
    }
    if let Err(anomaly) = check_serializable(&history) {
        ghost.violate("T-DSG", anomaly.to_string());
    } else if let Err(anomaly) = check_per_key(&history, &range_reads) {
        ghost.violate("T-RANGE", anomaly.to_string());
    }
}

fn judge_cql(end: &End<'_>, cql: &Cql, ghost: &mut Ghost, counters: &mut Counters) {
    if ghost.violation.is_some() {
        return;
    }
    let End { options, nodes, workload, ids, answers, .. } = *end;
    let case = oracle::Case { cql, options, nodes, sent: &workload.sent, ops: &workload.ops, ids, answers };
    oracle::judge(&case, ghost, counters);
    crate::cql::indexes::judge(&case, end.lookups, ghost, counters);
}

/// L1: on every live node, all transactions are applied or invalidated and no coordination or progress check remains.
fn check_finished(nodes: &[SimNode], ghost: &mut Ghost) {
    for node in nodes.iter().filter(|node| node.is_up) {
        if node.coordination_count() > 0 {
            ghost.violate("L1", format!("{} still coordinates {} transactions", node.id, node.coordination_count()));
        }
        for store in &node.stores {
            let is_open =
                |id: &TxnId| store.machine.command(*id).is_some_and(|command| !command.status().is_terminal());
            if let Some(open) = store.machine.txn_ids().into_iter().find(is_open) {
                let status = store.machine.command(open).map(|command| command.status());
                ghost.violate("L1", format!("{open} is stuck in {status:?} at {}", node.id));
            }
            if store.machine.watched_count() > 0 {
                ghost.violate(
                    "L1",
                    format!("{} still has {} transactions in its progress log", node.id, store.machine.watched_count()),
                );
            }
        }
    }
}

/// I19: every read saw exactly the committed writes with a lower execution time.
fn check_reads(ghost: &mut Ghost, language: &dyn Semantics) {
    let mut writers: BTreeMap<u32, Vec<(Timestamp, Vec<u32>)>> = BTreeMap::new();
    let mut reads: Vec<(TxnId, Timestamp, bool, u32, Vec<u32>)> = Vec::new();
    let is_list = |key: &Key| key.table == crate::list_append::table();
    let has_list = |route: &protocol::Route| route.keys().iter().any(is_list);
    for (id, txn) in ghost.txns.iter().filter(|(_, txn)| txn.route.as_ref().is_none_or(has_list)) {
        // A split bundle never gets a whole outcome if its only replica loses its disk.
        let outcome = txn.known_outcome(*id, language);
        let (Some(Decision::Commit(at)), Some(outcome)) = (txn.decided, outcome) else { continue };
        for (key, write) in outcome.writes.iter().filter(|(key, _)| is_list(key)) {
            writers.entry(number_of(key)).or_default().push((at, crate::list_append::decode_list(write)));
        }
        // A result names no tables, so only T-DSG checks the reads of a bundle that has members on another one.
        if txn.route.as_ref().is_some_and(|route| !route.keys().iter().all(is_list)) {
            continue;
        }
        for (key, list) in observations(&outcome.result) {
            reads.push((*id, at, outcome.result.kind == protocol::bundle::KIND, key, list));
        }
    }
    writers.values_mut().for_each(|list| list.sort_unstable());
    for (id, at, is_bundle, key, seen) in reads {
        let written = |is_wanted: &dyn Fn(Timestamp) -> bool| -> Vec<u32> {
            let writes = writers.get(&key).into_iter().flatten().filter(|(time, _)| is_wanted(*time));
            writes.flat_map(|(_, numbers)| numbers).copied().collect()
        };
        let expected = written(&|time| time < at);
        // A member of a bundle also sees the earlier members, whose order T-DSG checks.
        let own = if is_bundle { written(&|time| time == at) } else { Vec::new() };
        if !seen.strip_prefix(&expected[..]).is_some_and(|rest| own.starts_with(rest)) {
            ghost.violate("I19", format!("{id} read {seen:?} on key {key}, and {expected:?} execute before it"));
        }
    }
}

/// T-CONV: all live replicas of a key hold the same list, and other nodes none. Returns the final lists.
fn check_convergence(nodes: &[SimNode], ghost: &mut Ghost, options: &Options) -> BTreeMap<u32, Vec<u32>> {
    let mut finals: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    let mut differ = None;
    for key in (0..8).filter(|key| options.keys >> key & 1 == 1) {
        let routed = crate::list_append::key_of(key, options);
        for node in nodes.iter().filter(|node| node.is_up) {
            let store = options.slices().store_of(routed.routing);
            let list = stored_list(&node.stores[usize::from(store.0)].rows.partition(&routed));
            if !options.topology.replicates(node.id, &routed) {
                differ = differ
                    .or((!list.is_empty()).then(|| format!("{} keeps key {key}, of which it is no replica", node.id)));
                continue;
            }
            let known = finals.entry(key).or_insert_with(|| list.clone());
            if *known != list {
                differ = Some(format!("key {key} is {list:?} at {} and {known:?} elsewhere", node.id));
            }
        }
    }
    if let Some(differ) = differ {
        ghost.violate("T-CONV", differ);
    }
    finals
}

/// T-JRN: replaying a store's journal reproduces its commands and rows.
pub(crate) fn check_restart_equivalence(options: &Options, nodes: &[SimNode], ghost: &mut Ghost) {
    let outcomes = ghost.txns.values().filter_map(|txn| txn.outcome.as_ref());
    let written: BTreeSet<Key> =
        outcomes.flat_map(|outcome| outcome.writes.iter().map(|(key, _)| key.clone())).collect();
    for node in nodes.iter().filter(|node| node.is_up && node.synced == node.log.len()) {
        for (live, again) in node.stores.iter().zip(replay(node, options, Micros(0))) {
            for id in live.machine.txn_ids() {
                let (command, replayed) = (live.machine.command(id), again.machine.command(id));
                if replayed.is_some() && command != replayed {
                    ghost.violate(
                        "T-JRN",
                        format!("{id} at {} is {command:?} in memory but {replayed:?} after replay", node.id),
                    );
                }
            }
            let mut partitions = written.iter().map(|key| (key, live.rows.partition(key), again.rows.partition(key)));
            if let Some((key, was, is)) = partitions.find(|(_, was, is)| was != is) {
                ghost.violate("T-JRN", format!("{key:?} at {} is {was:?} in memory but {is:?} after replay", node.id));
            }
        }
    }
}

/// Returns two conflicting committed transactions that share an execution timestamp, which violates I3.
pub(crate) fn times_are_unique(ghost: &Ghost) -> Option<(TxnId, TxnId)> {
    let mut seen: BTreeMap<Timestamp, TxnId> = BTreeMap::new();
    for (id, txn) in &ghost.txns {
        if let Some(Decision::Commit(at)) = txn.decided
            && let Some(other) = seen.insert(at, *id)
            && conflict(*id, other)
        {
            return Some((other, *id));
        }
    }
    None
}
