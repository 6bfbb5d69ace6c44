//! Leaves a long execution to the host, which runs it on another thread.
//!
//! An execution is a pure function of the decision and the data. To the rest of the protocol, the wait for it is like a
//! late reply to the read.

use super::execute::{Decision, outcome_of};
use super::subject::Subject;
use super::{CoordinationId, Coordinator, CoordinatorInput, Env, Phase, Transition};
use protocol::{Blob, Bytes, Hooks, Key, Micros, Outcome, Semantics, Timestamp};
use std::collections::VecDeque;
use std::sync::Arc;

/// The most bytes of bodies and data that wait. The coordinator runs further executions itself, which slows its clients.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The executions that the host has not taken, oldest first, each with its size.
pub(super) type Waiting = VecDeque<(CoordinationId, usize)>;

/// One execution, for any thread.
pub struct Computation {
    semantics: Arc<dyn Semantics>,
    id: CoordinationId,
    body: Blob,
    at: Timestamp,
    data: Vec<(Key, Bytes)>,
}

impl Computation {
    /// Returns the input that continues the transaction.
    pub fn run(self) -> CoordinatorInput {
        let (txn_id, ballot) = self.id;
        let outcome = Arc::new(outcome_of(&*self.semantics, &self.body, txn_id, self.at, &self.data));
        CoordinatorInput::Executed { txn_id, ballot, outcome }
    }
}

/// The phase that waits for the host.
#[derive(Debug)]
pub(super) struct Computing {
    /// `None` for an ephemeral read.
    pub(super) decision: Option<Decision>,
    at: Timestamp,
    /// `None` once the host has taken them.
    data: Option<Vec<(Key, Bytes)>>,
    pub(super) due: Micros,
}

impl Computing {
    /// Queues the execution of `body` on `data`, if it is long. The caller must then [enter](Self::enter) this phase.
    pub(super) fn queue<H>(subject: &Subject, env: &mut Env<'_, H>, body: &Blob, data: &[(Key, Bytes)]) -> bool {
        let Some(waiting) = env.computations else { return false };
        let bytes = data.iter().map(|(_, bytes)| bytes.len()).sum();
        let is_queued = env.semantics.is_costly(body, bytes)
            && waiting.iter().map(|(_, bytes)| bytes).sum::<usize>() < WAITING_BYTES_MAX;
        if is_queued {
            waiting.push_back(((subject.txn_id, subject.ballot), body.bytes.len() + bytes));
        }
        is_queued
    }

    pub(super) fn enter<H>(
        env: &Env<'_, H>,
        decision: Option<Decision>,
        at: Timestamp,
        data: Vec<(Key, Bytes)>,
    ) -> Transition {
        let due = env.now.mono + env.config.rpc_timeout;
        Transition::Enter(Phase::Compute(Self { decision, at, data: Some(data), due }))
    }

    pub(super) fn on_executed<H: Hooks>(
        &self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        outcome: Arc<Outcome>,
    ) -> Transition {
        match &self.decision {
            Some(decision) => decision.announce(subject, env, outcome, true),
            None => super::ephemeral::answer(subject, env, outcome.result.clone(), self.at),
        }
    }

    pub(super) fn on_timer<H>(&mut self, subject: &Subject, env: &Env<'_, H>) -> Transition {
        self.due = env.now.mono + env.config.rpc_timeout;
        if self.decision.is_none() && subject.client.is_none() { Transition::End } else { Transition::Stay }
    }
}

impl<H: Hooks> Coordinator<H> {
    /// From now on the host runs the long executions, which it gets from [`Self::next_computation`].
    pub fn offload_computations(&mut self) {
        self.computations.get_or_insert_default();
    }

    /// The oldest execution that a transaction still waits for.
    pub fn next_computation(&mut self) -> Option<Computation> {
        loop {
            let (id, _) = self.computations.as_mut()?.pop_front()?;
            if let Some(work) = self.coordinations.get_mut(&id.0).filter(|work| work.subject.ballot == id.1)
                && let (Phase::Compute(phase), Some(txn)) = (&mut work.phase, &work.subject.txn)
                && let Some(data) = phase.data.take()
            {
                return Some(Computation {
                    semantics: Arc::clone(&self.semantics),
                    id,
                    body: txn.body.clone(),
                    at: phase.at,
                    data,
                });
            }
        }
    }
}
