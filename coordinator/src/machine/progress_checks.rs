//! Runs the progress checks that the stores request, in FIFO order and with limited concurrency.
//!
//! The limit keeps a node with many unfinished transactions from overloading its peers.

use super::inquire::Inquiring;
use super::recover::Recovering;
use super::subject::Subject;
use super::{Coordinator, Phase};
use protocol::{Ballot, Effects, Hooks, NodeClock, Now, ProgressCheck, TxnId, invariant};
use rustc_hash::FxHashSet;
use std::collections::VecDeque;

/// Maximum concurrent checks while the node is far behind. Replies are slow then, and the retries of many checks would
/// crowd out the catch-up that makes most of them unnecessary.
const LAGGING_CHECKS_MAX: usize = 16;

/// The running and queued progress checks.
#[derive(Debug, Default)]
pub(super) struct ProgressChecks {
    /// Number of coordinations in the `Inquire` phase.
    running: usize,
    /// At most one entry per watched transaction. There are no priorities, because any of them may be blocking all
    /// others.
    waiting: VecDeque<ProgressCheck>,
    waiting_ids: FxHashSet<TxnId>,
}

impl ProgressChecks {
    /// Records that a coordination is about to leave `phase`.
    pub(super) fn leave(&mut self, phase: &Phase) {
        if matches!(phase, Phase::Inquire(_)) {
            self.running -= 1;
        }
    }

    /// Records that a coordination has entered `phase`.
    pub(super) fn enter(&mut self, phase: &Phase) {
        if matches!(phase, Phase::Inquire(_)) {
            self.running += 1;
        }
    }

    pub(super) fn running_count(&self) -> usize {
        self.running
    }

    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }
}

impl<H: Hooks> Coordinator<H> {
    fn checks_max(&self) -> usize {
        let configured = self.config.inquiries_max;
        if self.catch_up.is_far_behind() { configured.min(LAGGING_CHECKS_MAX) } else { configured }
    }

    /// Starts a progress check, or queues it if the concurrency limit is reached.
    pub(super) fn start_check(&mut self, turn: (Now, &NodeClock), out: &mut Effects, check: ProgressCheck) {
        if let Some(running) = self.coordinations.get_mut(&check.txn_id) {
            running.subject.is_early_check &= check.is_early;
            return;
        }
        if self.progress_checks.running >= self.checks_max() {
            if self.progress_checks.waiting_ids.insert(check.txn_id) {
                self.progress_checks.waiting.push_back(check);
            }
            return;
        }
        let Some(ballot) = turn.1.ballot(turn.0, Ballot::ZERO) else { return };
        let groups = super::reshape::groups(&self.config, &self.hooks, check.txn_id.epoch(), check.scope.keys());
        let unreachable = &self.laggards.suspicions().unreachable;
        if check.is_early && groups.iter().any(|group| unreachable.count_in(&group.nodes) > group.max_failures()) {
            // A node that receives nothing suspects all others, and would flood them with checks.
            return;
        }
        let mut subject = Subject::seeking(check.txn_id, ballot, check.scope, groups);
        subject.txn = check.txn;
        subject.is_early_check = check.is_early;
        subject.is_for_peers = check.is_for_peers;
        let is_known = subject.txn.is_some() && subject.scope.route().is_some();
        let recovers_at_once = self.config.eager_recovery && check.attempt % 2 == 1 && is_known;
        self.open(turn, out, subject, |subject, env| {
            if recovers_at_once {
                Phase::Recover(Recovering::start(subject, env))
            } else if !is_known {
                Phase::Inquire(Inquiring::start_with_one(subject, env))
            } else {
                Phase::Inquire(Inquiring::start(subject, env))
            }
        });
    }

    /// Starts queued progress checks up to the concurrency limit.
    pub(super) fn start_queued_checks(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        while self.progress_checks.running < self.checks_max()
            && let Some(check) = self.progress_checks.waiting.pop_front()
        {
            self.progress_checks.waiting_ids.remove(&check.txn_id);
            invariant!(
                self.progress_checks.waiting.len() == self.progress_checks.waiting_ids.len(),
                "a transaction has at most one queued progress check"
            );
            self.start_check(turn, out, check);
        }
    }
}
