//! Hands the long steps of a plan to the host, which runs them on another thread.
//!
//! That only delays a statement between its reads and the check of its register, as a slow replica does.

use super::{Active, Conditions, Effect, Phase};
use crate::RowPool;
use protocol::{Now, invariant};
use quorum_protocol::{Run, RunStep};
use std::sync::Arc;

/// A step of a plan that may take more than a few milliseconds. A statement has at most one at a time.
#[derive(Debug)]
pub struct Computation {
    number: u64,
    run: Box<Run>,
}

/// The result of a [`Computation`].
#[derive(Debug)]
pub struct Computed {
    number: u64,
    pub(super) run: Box<Run>,
    pub(super) step: Result<RunStep, cql_txn::Error>,
}

impl Computation {
    /// Takes the step, on any thread.
    pub fn run(self) -> Computed {
        let Self { number, mut run } = self;
        Computed { number, step: run.step(), run }
    }
}

impl Conditions {
    /// Limits the rows of the statements to `pool`, and leaves their long steps to the host, which must then call
    /// [`Self::take_computation`] after each input.
    #[must_use]
    pub fn within(self, pool: Arc<RowPool>) -> Self {
        Self { pool: Some(pool), computations: Some(Vec::new()), ..self }
    }

    /// The next step that the host must run and pass to [`Self::on_computed`].
    pub fn take_computation(&mut self) -> Option<Computation> {
        self.computations.as_mut()?.pop()
    }

    /// Like [`Self::step`].
    pub fn on_computed(&mut self, now: Now, computed: Computed) -> Vec<Effect> {
        self.now = now;
        let active = self.active.get_mut(&computed.number).expect("no other input can end a statement that computes");
        invariant!(matches!(active.phase, Phase::Computing) && active.waiting == 1, "it waits only for its step");
        self.ready.push(computed.number);
        active.waiting = 0;
        active.phase = Phase::Computed(Box::new(computed));
        self.advance_ready()
    }

    /// Takes the next step of `run`, or leaves it to the host.
    pub(super) fn compute(&mut self, number: u64, active: &mut Active, run: Box<Run>) -> Phase {
        let computation = Computation { number, run };
        match &mut self.computations {
            Some(computations) if computation.run.is_costly(0) => {
                computations.push(computation);
                active.waiting += 1;
                Phase::Computing
            }
            _ => self.follow(number, active, computation.run()),
        }
    }
}
