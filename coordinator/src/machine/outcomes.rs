//! Retains outcomes that could not be delivered to a client, and tracks those that are still unknown.
//!
//! Replicas garbage-collect a transaction once all of them have applied it, but a client that was told "unknown" may
//! ask later. The node that gave that answer therefore polls until it knows the outcome, and every node retains the
//! outcomes that it recovered. Nothing here is persisted; after a restart only the replicas' records remain.

use super::subject::Subject;
use protocol::message::SliceReport;
use protocol::{
    Ballot, Deps, DepsKnown, Durability, Micros, Outcome, Participants, ProgressCheck, Scope, Size, Status, Timestamp,
    Txn, TxnId, invariant,
};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Maximum bytes of retained outcomes. The oldest are evicted first.
const BYTES_MAX: Size = Size::new("retained outcomes", 16 << 20, 200);

/// Bytes of overhead charged for each retained outcome.
const OVERHEAD_BYTES: usize = 128;

/// Maximum unresolved transactions. Beyond it, the oldest are left to the replicas' progress logs.
const UNRESOLVED_MAX: usize = 4096;

/// Delay between polls of an unresolved transaction, multiplied by the attempt number.
const POLL_DELAY: Micros = Micros::from_secs(1);
const POLL_BACKOFF_MAX: u64 = 20;

/// The final outcome of a transaction.
#[derive(Clone, Debug)]
pub(super) enum FinalOutcome {
    Applied(Timestamp, Arc<Outcome>),
    Invalidated,
}

#[derive(Clone, Debug)]
struct Unresolved {
    scope: Scope,
    txn: Option<Txn>,
    since: Micros,
    due: Micros,
    attempt: u32,
}

/// The retained outcomes and the unresolved transactions.
#[derive(Debug, Default)]
pub(super) struct RetainedOutcomes {
    known: BTreeMap<TxnId, FinalOutcome>,
    /// The retained ids in insertion order, each with its insertion time.
    order: VecDeque<(Micros, TxnId)>,
    bytes: usize,
    unresolved: BTreeMap<TxnId, Unresolved>,
    /// No unresolved transaction is due for a poll before this time.
    due: Option<Micros>,
}

impl RetainedOutcomes {
    /// Retains the outcome of `id`, and evicts outcomes beyond the size and age limits.
    pub(super) fn keep(&mut self, id: TxnId, retained: FinalOutcome, now: Micros, retention: Micros) {
        self.unresolved.remove(&id);
        let more = retained.size();
        if self.known.insert(id, retained).is_none() {
            self.bytes += more;
            self.order.push_back((now, id));
        }
        while let Some((since, oldest)) = self.order.front().copied()
            && (self.bytes > BYTES_MAX.get() || since + retention < now)
        {
            self.order.pop_front();
            self.bytes -= self.known.remove(&oldest).map_or(0, |retained| retained.size());
        }
        invariant!(self.known.len() == self.order.len(), "each retained outcome is queued for eviction once");
    }

    /// Starts polling for the outcome of a transaction whose client was told "unknown".
    pub(super) fn track_unresolved(&mut self, subject: &Subject, now: Micros) {
        let scope = subject.scope.clone();
        let txn = subject.txn.clone();
        if scope.route().is_none() || txn.is_none() {
            return;
        }
        let due = now + POLL_DELAY;
        self.unresolved.insert(subject.txn_id, Unresolved { scope, txn, since: now, due, attempt: 0 });
        self.due = Some(self.due.map_or(due, |other| other.min(due)));
        if self.unresolved.len() > UNRESOLVED_MAX {
            self.unresolved.pop_first();
        }
    }

    /// Returns the progress checks that are due, and schedules the next attempt of each.
    pub(super) fn polls_due(&mut self, now: Micros, retention: Micros) -> Vec<ProgressCheck> {
        if self.due.is_none_or(|due| due > now) {
            return Vec::new();
        }
        self.unresolved.retain(|_, entry| entry.since + retention > now);
        let due = self.unresolved.iter_mut().filter(|(_, entry)| entry.due <= now);
        let check = |(id, entry): (&TxnId, &mut Unresolved)| {
            let attempt = entry.attempt;
            entry.attempt += 1;
            entry.due = now + Micros(POLL_DELAY.0 * u64::from(entry.attempt).min(POLL_BACKOFF_MAX));
            ProgressCheck {
                txn_id: *id,
                scope: entry.scope.clone(),
                txn: entry.txn.clone(),
                attempt,
                is_early: false,
                is_for_peers: false,
            }
        };
        let progress_checks = due.map(check).collect();
        self.due = self.unresolved.values().map(|entry| entry.due).min();
        progress_checks
    }

    pub(super) fn due(&self) -> Option<Micros> {
        self.due
    }

    /// Whether this node answered "unknown" for `id` and has not learned the outcome since.
    pub(super) fn is_unresolved(&self, id: TxnId) -> bool {
        self.unresolved.contains_key(&id)
    }

    /// The retained outcome of `id`, in the form of a store's status report.
    pub(super) fn report(&self, id: TxnId) -> Option<SliceReport> {
        let (status, execute_at, outcome) = match self.known.get(&id)? {
            FinalOutcome::Applied(at, outcome) => (Status::Applied, Some(*at), Some(outcome.clone())),
            FinalOutcome::Invalidated => (Status::Invalidated, None, None),
        };
        Some(SliceReport {
            keys: Participants::of_keys(Vec::new()),
            status,
            promised: Ballot::ZERO,
            accepted: Ballot::ZERO,
            durability: Durability::NotDurable,
            route: None,
            txn: None,
            execute_at,
            deps_known: DepsKnown::Unknown,
            deps: Deps::NONE,
            outcome,
        })
    }
}

impl FinalOutcome {
    fn size(&self) -> usize {
        match self {
            Self::Applied(_, outcome) => OVERHEAD_BYTES + outcome.len_bytes(),
            Self::Invalidated => OVERHEAD_BYTES,
        }
    }
}
