//! Reserves memory for what a transaction reads and returns, before the transaction starts.
//!
//! Most transactions fit the smallest [`Allowance`], which the limits on their number cover. They start at once. One
//! that needs more has no effect, and runs again when a larger allowance has been reserved.

use crate::backend::{Answer, Form, NewTxn, QuorumOptions, Reason};
use crate::claims::Passed;
use crate::guessing::micros;
use crate::limits::heavy::{self, until};
use crate::outbox::Outbox;
use crate::requests::Ticket;
use crate::server::Server;
use crate::snapshots::SnapshotUse;
use crate::statement::Statement;
use cql_txn::{Allowance, CqlSemantics};
use protocol::stamp::Objection;
use protocol::{Blob, Key, Semantics, TxnKind, TxnTrace};
use smallvec::SmallVec;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};

/// A driver that speculates reports the first response, so the refusal of one attempt must not overtake the other's result.
const REPEAT_ERROR_DELAY: Duration = Duration::from_secs(1);

/// The same for the request to send a write again. If that comes first, it costs only a further attempt.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(10);

/// The first allowance has at least this much for each partition.
const KEY_BYTES: usize = 512;

/// A statement tries the next smaller allowance after this many results that would have fitted it.
const SMALLER_RESULTS: usize = 8;

/// The allowance that the recent executions of a statement have needed.
#[derive(Default)]
pub(crate) struct RecentAllowance(AtomicUsize);

impl RecentAllowance {
    fn get(&self) -> Allowance {
        Allowance::ALL[self.0.load(Relaxed).div_ceil(SMALLER_RESULTS)]
    }

    fn raise(&self, needed: Allowance) {
        self.0.fetch_max(needed as usize * SMALLER_RESULTS, Relaxed);
    }

    fn record(&self, result_bytes: usize) {
        self.0.store(self.0.load(Relaxed).saturating_sub(1), Relaxed);
        self.raise(Allowance::covering(result_bytes));
    }
}

/// The request for which a transaction runs.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) server: Rc<Server>,
    pub(crate) outbox: Rc<Outbox>,
    pub(crate) statement: Arc<Statement>,
    /// How long the request has waited to be admitted. A driver times out if all waits together are too long.
    pub(crate) waited: Duration,
    /// Whether a scan runs it. That holds permits which other clients need, so it must not wait for its own client.
    pub(crate) is_of_scan: bool,
    pub(crate) ticket: Ticket,
    pub(crate) snapshot: Option<Rc<SnapshotUse>>,
}

/// The result in `answer`, if it has one.
pub(crate) fn result_of(answer: &Answer) -> Option<&Blob> {
    match answer {
        Answer::Applied { result, .. } | Answer::Quorum(Ok(result)) => Some(result),
        _ => None,
    }
}

pub(crate) fn result_bytes(answer: &Answer) -> u64 {
    result_of(answer).map_or(0, |result| result.bytes.len() as u64)
}

impl Origin {
    /// Runs `txn`, and calls `answered` once.
    pub(crate) fn submit(self, txn: NewTxn, answered: impl FnOnce(Answer, Option<Box<TxnTrace>>) + 'static) {
        if let Some(snapshot) = self.snapshot.clone() {
            return self.read_snapshot(snapshot, txn, Box::new(answered));
        }
        if txn.kind != TxnKind::Write {
            return self.start(txn, answered);
        }
        let (_, bound_at) = self.statement.generation();
        let refusal = self.server.closed_columns().refusal(&txn.body, bound_at);
        if let Some(refusal) = refusal {
            return answered(refusal, None);
        }
        let server = Rc::clone(&self.server);
        let body = txn.body.clone();
        self.start(txn, move |answer, txn_trace| {
            let delay = match answer {
                Answer::NotApplied { reason: Reason::Objected(Objection::Repeated), .. } => Some(REPEAT_ERROR_DELAY),
                Answer::NotApplied { reason: Reason::Objected(Objection::Unconfirmed), .. } => Some(CONFIRMATION_DELAY),
                _ => None,
            };
            if let Some(delay) = delay {
                return drop(spawn_local(async move {
                    tokio::time::sleep(delay).await;
                    answered(answer, txn_trace);
                }));
            }
            let correction = server.closed_columns().correction(&body, bound_at, &answer);
            answered(correction.unwrap_or(answer), txn_trace);
        });
    }

    #[cold]
    fn read_snapshot(self, snapshot: Rc<SnapshotUse>, txn: NewTxn, answered: crate::Answered) {
        if !txn.ephemeral_candidate {
            snapshot.widen();
        }
        drop(spawn_local(async move {
            match snapshot.point().await {
                // A scan starts again as a whole.
                Ok(Some(point)) if point.id.is_moment() && !self.is_of_scan => {
                    let again = self.clone();
                    self.start(
                        NewTxn { snapshot: Some(point), ..txn.clone() },
                        move |answer, txn_trace| match &answer {
                            Answer::Quorum(Err(error)) if snapshot.falls_back(error) => again.submit(txn, answered),
                            _ => answered(answer, txn_trace),
                        },
                    );
                }
                Ok(snapshot) => self.start(NewTxn { snapshot, ..txn }, answered),
                Err(error) => answered(Answer::Quorum(Err(error)), None),
            }
        }));
    }

    fn start(self, mut txn: NewTxn, answered: impl FnOnce(Answer, Option<Box<TxnTrace>>) + 'static) {
        let allowance = self.first_allowance(&txn);
        if allowance > Some(Allowance::Small) || heavy::is_large(&txn) {
            return Waiting::new(self, txn, allowance, Box::new(answered)).spawn();
        }
        self.server.group().turns.note_small();
        if allowance.is_none() {
            return self.server.backend().submit(txn, Box::new(answered));
        }
        Allowance::Small.grant(&mut txn.body);
        // This copy needs no allocation.
        let keys: SmallVec<Key, 4> = txn.keys.iter().cloned().collect();
        let again = NewTxn { keys: Vec::new(), body: txn.body.clone(), stamp: txn.stamp.clone(), ..txn };
        let server = Rc::clone(&self.server);
        let conclude = move |answer, txn_trace| {
            if result_of(&answer) != Some(Allowance::exceeded()) {
                return answered(answer, txn_trace);
            }
            Waiting::new(self, NewTxn { keys: keys.into_vec(), ..again }, allowance, Box::new(answered))
                .conclude(answer, txn_trace);
        };
        server.backend().submit(txn, Box::new(conclude));
    }

    /// `None` if the transaction runs without one.
    fn first_allowance(&self, txn: &NewTxn) -> Option<Allowance> {
        if !Allowance::applies_to(&txn.body) {
            return None;
        }
        let least = Allowance::covering(2 * txn.body.bytes.len() + KEY_BYTES * txn.keys.len());
        let allowance = least.max(self.statement.recent_allowance.get());
        // The outcome of a blind write is in proportion to its body, which is counted already.
        (allowance == Allowance::Small || !CqlSemantics.is_blind(&txn.body)).then_some(allowance)
    }
}

/// A transaction that needs memory or a turn.
struct Waiting {
    origin: Origin,
    txn: NewTxn,
    allowance: Option<Allowance>,
    answered: crate::Answered,
    deadline: Instant,
    passed: Option<Passed>,
}

impl Waiting {
    fn new(origin: Origin, txn: NewTxn, allowance: Option<Allowance>, answered: crate::Answered) -> Self {
        let deadline = Instant::now() + origin.server.config().wait_max.saturating_sub(origin.waited);
        Self { origin, txn, allowance, answered, deadline, passed: None }
    }

    fn spawn(self) {
        drop(spawn_local(self.run()));
    }

    async fn run(mut self) {
        let server = Rc::clone(&self.origin.server);
        let ticket = self.origin.ticket;
        let waited = server.requests().unless_stopped(ticket, self.wait(&server)).await;
        let (turn, reserved) = match waited {
            Ok(Ok(granted)) => granted,
            Ok(Err(text)) => {
                return (self.answered)(Answer::NotApplied { reason: Reason::Overloaded, text, txn_id: None }, None);
            }
            Err(stop) => return (self.answered)(Answer::Quorum(Err(stop)), None),
        };
        let txn = self.txn.clone();
        let conclude = move |answer, txn_trace| {
            self.conclude(answer, txn_trace);
            // The rows now count as output, or as those of a scan.
            drop(reserved);
        };
        turn.submit(&server, txn, conclude).await;
    }

    /// Returns its turn and the memory for its rows, or the text of its refusal.
    async fn wait<'s>(
        &mut self,
        server: &'s Server,
    ) -> Result<(heavy::Turn<'s>, Option<OwnedSemaphorePermit>), String> {
        if let Some(claims) = server.claims().filter(|_| self.passed.is_none()) {
            let most = self.deadline.saturating_duration_since(Instant::now());
            self.passed = claims.pass(&mut self.txn, micros(most)).await;
        }
        let mut reserved = None;
        if let Some(allowance) = self.allowance {
            allowance.grant(&mut self.txn.body);
            reserved = self.reserve(allowance.bytes()).await;
            if reserved.is_none() {
                return Err(self.refusal("memory for its rows", "[client_port] in_flight_memory_max"));
            }
        }
        let turn = timeout_at(self.deadline, heavy::Turn::take(server, &self.txn)).await;
        let Some(turn) = turn.ok().filter(|_| !self.is_useless()) else {
            return Err(self.refusal("other large ones", "[peer_port] queue_max"));
        };
        Ok((turn, reserved))
    }

    /// Whether it is a read whose client has left.
    fn is_useless(&self) -> bool {
        self.txn.kind != TxnKind::Write && self.origin.outbox.is_closed()
    }

    /// Returns `None` at the deadline. One request of each connection waits at a time, so connections take turns.
    async fn reserve(&mut self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let Origin { server, outbox, .. } = &self.origin;
        let config = server.config();
        let first_of_connection = async {
            let first = outbox.reserving.lock().await;
            outbox.drained_to(config.output_pause_bytes).await;
            first
        };
        let _first = if self.origin.is_of_scan {
            None
        } else if self.txn.kind == TxnKind::Write {
            Some(timeout_at(self.deadline, first_of_connection).await.ok()?)
        } else {
            // A read can wait for its own client as it would have in the socket.
            let first = first_of_connection.await;
            self.deadline = Instant::now() + config.wait_max;
            Some(first)
        };
        if self.is_useless() {
            return None;
        }
        let group = server.group();
        let reserve = async {
            // A node that is short of memory runs one at a time.
            let reserved = group.turns.reserve(if group.is_short_of_memory() { usize::MAX } else { bytes }).await;
            until(|| group.unsent.bytes() <= config.output_total_max_bytes / 2).await;
            reserved
        };
        timeout_at(self.deadline, reserve).await.ok().flatten()
    }

    /// Passes `answer` on, or runs the transaction again if it has exceeded its allowance.
    fn conclude(mut self, answer: Answer, txn_trace: Option<Box<TxnTrace>>) {
        let recent = &self.origin.statement.recent_allowance;
        match result_of(&answer) {
            Some(result) if result != Allowance::exceeded() => recent.record(result.bytes.len()),
            Some(_) => {
                if let Some(larger) = self.larger_allowance() {
                    recent.raise(larger);
                    self.allowance = Some(larger);
                    return self.spawn();
                }
            }
            None => {}
        }
        (self.answered)(answer, txn_trace);
    }

    fn larger_allowance(&self) -> Option<Allowance> {
        let allowance = self.allowance?;
        // Such a SELECT is no snapshot, so its scan loses nothing by reading the partitions one by one.
        let has_separate_reads = self.txn.kind != TxnKind::Write
            && self.txn.keys.len() > 1
            && matches!(self.txn.quorum, Some(QuorumOptions { form: Form::Plain, .. }));
        if has_separate_reads && allowance > Allowance::Small {
            return None;
        }
        Allowance::ALL.into_iter().find(|larger| *larger > allowance)
    }

    fn refusal(&self, awaited: &str, setting: &str) -> String {
        let time = self.origin.server.config().wait_max;
        format!(
            "this attempt had no effect: it has waited {time:?} for {awaited}; send fewer at once, or raise {setting}"
        )
    }
}
