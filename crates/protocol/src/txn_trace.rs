//! The trace of a transaction, for a client that requested one.

use crate::deps::Deps;
use crate::node_set::NodeSet;
use crate::time::Micros;
use crate::timestamp::{Timestamp, TxnId};
use std::collections::BTreeSet;
use std::fmt;

/// The phases and votes of one transaction, as seen by its coordinator. Times are relative to its arrival.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnTrace {
    /// Arrival time on the node's monotonic clock.
    began: Micros,
    /// Name and start time of each phase, in order.
    pub phases: Vec<(&'static str, Micros)>,
    /// Time from arrival to the client's response.
    pub took: Micros,
    /// Replicas that voted against the fast path because they had seen a later conflicting transaction.
    pub against: NodeSet,
    /// Replicas that had not voted when the coordinator chose the path.
    pub silent: NodeSet,
    /// The execution timestamp, if the coordinator has decided it.
    pub execute_at: Option<Timestamp>,
    /// Number of dependencies.
    pub dep_count: usize,
    /// The dependency with the highest id.
    pub latest_dep: Option<TxnId>,
    /// Whether any dependency was unapplied when the replicas voted.
    pub is_blocked: bool,
    /// Number of partitions that the transaction touches.
    pub key_count: usize,
}

impl TxnTrace {
    /// Starts the trace of a transaction on `key_count` partitions.
    pub fn begin(now: Micros, key_count: usize) -> Self {
        Self {
            began: now,
            phases: Vec::new(),
            took: Micros(0),
            against: NodeSet::new(),
            silent: NodeSet::new(),
            execute_at: None,
            dep_count: 0,
            latest_dep: None,
            is_blocked: false,
            key_count,
        }
    }

    /// Continues the trace for a retry under a new id. Keeps the phases and clears votes and dependencies.
    pub fn begin_again(self) -> Self {
        let Self { began, phases, key_count, .. } = self;
        Self { phases, ..Self::begin(began, key_count) }
    }

    /// Continues the trace of a member with that of its bundle.
    #[must_use]
    pub fn within(self, bundle: &Self) -> Self {
        let Self { began, mut phases, key_count, .. } = self;
        let waited = bundle.began - began;
        phases.extend(bundle.phases.iter().map(|(phase, start)| (*phase, waited + *start)));
        Self { began, phases, key_count, ..bundle.clone() }
    }

    /// Records the start of a phase.
    pub fn enter(&mut self, phase: &'static str, now: Micros) {
        self.phases.push((phase, now - self.began));
    }

    /// Records the final dependencies.
    pub fn follows(&mut self, deps: &Deps) {
        self.dep_count = deps.ids().collect::<BTreeSet<_>>().len();
        self.latest_dep = deps.max_id();
    }

    /// Records the time of the client's response.
    pub fn end(&mut self, now: Micros) {
        self.took = now - self.began;
    }

    /// Each phase and its duration.
    pub fn legs(&self) -> impl Iterator<Item = (&'static str, Micros)> + '_ {
        let ends = self.phases.iter().skip(1).map(|(_, begin)| *begin).chain([self.took]);
        self.phases.iter().zip(ends).map(|((phase, begin), end)| (*phase, end - *begin))
    }

    /// Explains why the transaction missed the fast path; `None` if all replicas voted for it.
    pub fn fast_path_obstacle(&self) -> Option<String> {
        let named = |nodes: &NodeSet| nodes.iter().map(|node| node.to_string()).collect::<Vec<_>>().join(", ");
        let against = (!self.against.is_empty())
            .then(|| format!("{} had seen a conflicting transaction of a later time", named(&self.against)));
        let silent = (!self.silent.is_empty()).then(|| format!("{} did not vote in time", named(&self.silent)));
        let parts: Vec<String> = against.into_iter().chain(silent).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

/// Prints the phases, for example `pre-accept 412 us, execute 230 us`.
impl fmt::Display for TxnTrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, (phase, took)) in self.legs().enumerate() {
            write!(f, "{}{phase} {} us", if nth > 0 { ", " } else { "" }, took.0)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;

    #[test]
    fn a_phase_lasts_until_the_next_phase_or_the_response() {
        let mut txn_trace = TxnTrace::begin(Micros(1000), 2);
        txn_trace.enter("pre-accept", Micros(1000));
        txn_trace.enter("execute", Micros(1400));
        txn_trace.end(Micros(1650));
        assert_eq!(txn_trace.to_string(), "pre-accept 400 us, execute 250 us");
        assert_eq!(txn_trace.took, Micros(650));
    }

    #[test]
    fn replicas_that_prevented_the_fast_path_are_named() {
        let mut txn_trace = TxnTrace::begin(Micros(0), 1);
        assert_eq!(txn_trace.fast_path_obstacle(), None);
        txn_trace.against = [NodeId(3)].into_iter().collect();
        txn_trace.silent = [NodeId(1), NodeId(2)].into_iter().collect();
        let text = txn_trace.fast_path_obstacle().expect("two reasons");
        assert_eq!(text, "n3 had seen a conflicting transaction of a later time; n1, n2 did not vote in time");
    }
}
