//! T-OUTCOME: clients without a definite outcome query it by transaction id. The result must be correct and eventually
//! definite.
//!
//! A definite result enters the history as the transaction's response, so the other checkers verify it too.

use super::{Event, World};
use crate::checker::Rng;
use coordinator::CoordinatorInput;
use protocol::{ClientOutcome, NodeId, RequestId, TxnId};

/// Request id flag for outcome queries. The low 32 bits hold the operation number.
const ASKS: u64 = 1 << 32;
/// Request id flag for a query that began before the decision, and so may rest on replies from before it.
const EARLY: u64 = 1 << 35;

/// Limits on final outcome queries for a decided and an undecided transaction. An undecided one may stay unknown,
/// because only a lost node may have seen it.
const QUERIES_MAX: u32 = 20;
const UNDECIDED_QUERIES_MAX: u32 = 2;

/// Chooses the time and node of each outcome query.
pub(super) struct OutcomeQueries {
    rng: Rng,
}

impl OutcomeQueries {
    pub(super) fn new(rng: Rng) -> Self {
        Self { rng }
    }
}

impl World<'_> {
    /// Schedules an outcome query for operation `number`.
    pub(super) fn ask_later(&mut self, number: u32) {
        let delay = self.outcome_queries.rng.below(400);
        self.after(delay, Event::Ask(number));
    }

    /// Sends an outcome query to a random running node.
    pub(super) fn ask(&mut self, number: u32) {
        let up: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_up).map(|node| node.id).collect();
        if up.is_empty() || !self.ids.contains_key(&number) || self.has_definite_outcome(number) {
            return;
        }
        let node = up[self.outcome_queries.rng.index(up.len())];
        self.ask_at(node, number);
    }

    pub(crate) fn ask_at(&mut self, node: NodeId, number: u32) {
        let Some(txn_id) = self.ids.get(&number).copied() else { return };
        self.counters.add("outcome asked", 1);
        self.trace.say(self.time, || format!("** outcome query for {txn_id} at {node}"));
        let early = if self.ghost.is_decided(txn_id) { 0 } else { EARLY };
        let request = RequestId(ASKS | early | u64::from(number));
        self.give_coordinator(node, CoordinatorInput::Ask { request, txn_id });
    }

    /// Handles the response to an outcome query. Returns false for any other request.
    pub(super) fn take_outcome(&mut self, request: RequestId, id: Option<TxnId>, outcome: &ClientOutcome) -> bool {
        if request.0 & ASKS == 0 {
            return false;
        }
        let number = request.0 as u32;
        match outcome {
            ClientOutcome::Applied { .. } | ClientOutcome::NotApplied(_) => {
                self.counters.add("outcome told", 1);
                self.client_answer(RequestId(u64::from(number)), id, outcome);
            }
            ClientOutcome::Unknown => self.counters.add("outcome unknown yet", 1),
            ClientOutcome::Forgotten => {
                self.counters.add("outcome forgotten", 1);
                let is_early = request.0 & EARLY != 0;
                if !id.is_some_and(|id| self.ghost.may_be_forgotten(id, is_early)) {
                    self.ghost.violate(
                        "T-OUTCOME",
                        format!("the outcome of op {number} was discarded above the GC watermark"),
                    );
                }
            }
        }
        true
    }

    pub(super) fn has_definite_outcome(&self, number: u32) -> bool {
        matches!(self.answers.get(&number), Some(ClientOutcome::Applied { .. } | ClientOutcome::NotApplied(_)))
    }

    /// Checks that `outcome` does not contradict the definite outcome reported earlier.
    pub(super) fn check_same_outcome(&mut self, number: u32, outcome: &ClientOutcome) {
        let before = &self.answers[&number];
        let is_same = match (before, outcome) {
            (ClientOutcome::Applied { result: one, .. }, ClientOutcome::Applied { result: other, .. }) => one == other,
            (ClientOutcome::Applied { .. }, ClientOutcome::NotApplied(_)) => false,
            (ClientOutcome::NotApplied(_), ClientOutcome::Applied { .. }) => false,
            _ => true,
        };
        if !is_same {
            let verdict = format!("op {number} was reported as {before:?} and later as {outcome:?}");
            self.ghost.violate("T-OUTCOME", verdict);
        }
    }

    /// Checks, after faults have stopped, that the outcome of every decided transaction can be queried.
    pub(super) fn ask_all(&mut self) {
        let numbers: Vec<u32> = self.ids.keys().copied().collect();
        for number in numbers {
            let mut queries = 0;
            while !self.has_definite_outcome(number) && self.ghost.violation.is_none() {
                self.ask(number);
                self.run();
                queries += 1;
                let is_decided = self.ghost.is_decided(self.ids[&number]);
                // Outcomes below the garbage-collection watermark need not be retained.
                let is_open =
                    !self.has_definite_outcome(number) && !self.ghost.may_be_forgotten(self.ids[&number], false);
                if is_decided && queries >= QUERIES_MAX && is_open {
                    self.ghost.violate("T-OUTCOME", format!("op {number} is decided, but no node reports its outcome"));
                }
                if !(is_decided && is_open) && queries >= UNDECIDED_QUERIES_MAX {
                    break;
                }
            }
        }
    }
}
