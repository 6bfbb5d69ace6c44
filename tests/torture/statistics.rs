//! Statistics of a torture run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;
use workload::list_append::{History, Op, Outcome};

/// A node that stopped answering.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Crash {
    /// Time of the crash, on the history's clock.
    pub(crate) at: u64,
    pub(crate) node: usize,
}

/// The interval during which a crashed node's transaction blocked a list, in nanoseconds on the history's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wait {
    key: u32,
    crashed: u64,
    freed: u64,
}

impl Wait {
    pub(crate) fn since_crash(&self) -> Duration {
        Duration::from_nanos(self.freed - self.crashed)
    }

    /// Measures from the latest crash, since the node that was recovering the transaction may have crashed too.
    pub(crate) fn since_last_death(&self, deaths: &[u64]) -> Duration {
        let last = deaths.iter().copied().filter(|death| *death <= self.freed).max().unwrap_or(self.crashed);
        Duration::from_nanos(self.freed - last.max(self.crashed))
    }
}

/// Prints the times in seconds.
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [crashed, freed] = [self.crashed, self.freed].map(|at| Duration::from_nanos(at).as_secs_f64());
        write!(f, "list {} from {crashed:.3} to {freed:.3}", self.key)
    }
}

/// Returns the number of acknowledged appends missing from the final lists, and the number of all acknowledged appends.
pub(crate) fn lost(history: &History) -> (usize, usize) {
    let kept: BTreeSet<(u32, u32)> =
        history.finals.iter().flat_map(|(key, list)| list.iter().map(|id| (*key, *id))).collect();
    let applied = history.ops.iter().filter(|op| op.outcome == Outcome::Applied);
    let appends: Vec<_> = applied.flat_map(|op| op.appends.iter().map(|key| (*key, op.id))).collect();
    (appends.iter().filter(|append| !kept.contains(append)).count(), appends.len())
}

/// If no client requests a list for this long, the time at which it became available is unknown.
const WANTED_NS: u64 = 1_000_000_000;

/// For each list that a node was writing when it crashed, the time until a later transaction on the list succeeded.
/// Only continuously requested lists are included.
pub(crate) fn blocked(history: &History, crashes: &[Crash]) -> Vec<Wait> {
    let mut by_key: BTreeMap<u32, Vec<&Op>> = BTreeMap::new();
    history.ops.iter().for_each(|op| keys(op).for_each(|key| by_key.entry(key).or_default().push(op)));
    by_key.values_mut().for_each(|ops| ops.sort_unstable_by_key(|op| op.invoke));
    let mut waits = Vec::new();
    for crash in crashes {
        let is_held = |op: &&Op| {
            op.node as usize == crash.node
                && op.outcome == Outcome::Unknown
                && (op.invoke..op.complete).contains(&crash.at)
        };
        let held: BTreeSet<u32> = history.ops.iter().filter(is_held).flat_map(keys).collect();
        let freed = held.iter().filter_map(|key| Some((*key, first_success(&by_key[key], crash.at)?)));
        waits.extend(freed.map(|(key, freed)| Wait { key, crashed: crash.at, freed }));
    }
    waits
}

/// The earliest successful completion of a transaction that started at or after `from`, or `None` if requests paused
/// before it.
fn first_success(ops: &[&Op], from: u64) -> Option<u64> {
    let (mut freed, mut wanted_until) = (None, from + WANTED_NS);
    for op in &ops[ops.partition_point(|op| op.invoke < from)..] {
        if op.invoke > freed.unwrap_or(wanted_until) {
            break;
        }
        if op.outcome == Outcome::Applied {
            freed = Some(freed.map_or(op.complete, |freed: u64| freed.min(op.complete)));
        }
        wanted_until = wanted_until.max(op.complete + WANTED_NS);
    }
    freed
}

/// The keys of a transaction. If it got no reply, only the keys of its appends are known.
fn keys(op: &Op) -> impl Iterator<Item = u32> {
    let read = op.reads.iter().map(|(key, _)| *key).filter(|key| !op.appends.contains(key));
    op.appends.iter().copied().chain(read)
}

/// The value that `percent` of the sorted values do not exceed.
pub(crate) fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let at = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(at).copied().unwrap_or_default()
}

#[test]
fn statistics_of_a_small_history() {
    let op = |id, node, (invoke, complete), outcome| {
        let reads = Vec::new();
        Op { id, client: 0, node, invoke, complete, outcome, reads, appends: vec![4], error: None }
    };
    let ops = vec![
        op(1, 0, (0, 100), Outcome::Unknown),
        op(2, 1, (40, 60), Outcome::Applied),
        op(3, 1, (55, 90), Outcome::Applied),
    ];
    let history = History { ops, finals: BTreeMap::from([(4, vec![3])]) };
    assert_eq!(lost(&history), (1, 2));
    assert_eq!(blocked(&history, &[Crash { at: 50, node: 0 }]), [Wait { key: 4, crashed: 50, freed: 90 }]);
    let wait = Wait { key: 4, crashed: 50, freed: 90 };
    assert_eq!(wait.since_crash(), Duration::from_nanos(40));
    assert_eq!(wait.since_last_death(&[50, 70, 95]), Duration::from_nanos(20));
    assert_eq!(blocked(&history, &[Crash { at: 50, node: 1 }]), []);
    let late = |id, invoke| op(id, 1, (invoke, invoke + 10), Outcome::Applied);
    let wanted = [late(4, WANTED_NS), late(5, 3 * WANTED_NS)];
    assert_eq!(first_success(&wanted.each_ref(), 50), Some(WANTED_NS + 10));
    assert_eq!(first_success(&[&wanted[1]], 50), None, "no client requested the list in between");
    let sorted: Vec<_> = (1..=200).map(Duration::from_secs).collect();
    assert_eq!([50, 99, 100].map(|percent| percentile(&sorted, percent).as_secs()), [100, 198, 200]);
}
