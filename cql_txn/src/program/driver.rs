//! Runs one program to its end. The client port, the node's own writes and the simulator only perform its actions.

use super::claimant::{Claimant, Interactive};
use super::contention::{Owner, SharedClaims};
use super::{Guesser, Program, Verdict};
use crate::Bound;
use cql_schema::{Pause, Schema};
use cql_value::error::Error;
use protocol::{Blob, Micros, TxnKind, invariant};
use std::fmt;

/// How long a refused attempt waits for the schema that may explain the refusal.
const SCHEMA_WAIT: Micros = Micros::from_millis(50);
/// How often a paused write looks for a newer schema.
const PAUSE_POLL: Micros = Micros::from_millis(10);

/// What a [`Driver`] knows of its request.
#[derive(Clone, Copy, Debug)]
pub struct DriverOptions {
    /// The version of the schema for which the program was bound.
    pub schema_version: u64,
    /// The most keys of a transaction.
    pub keys_max: usize,
    /// How long the client waits.
    pub timeout: Micros,
    /// Spreads the pauses of programs that miss together.
    pub seed: u64,
    /// Present for a statement or the COMMIT of an interactive transaction.
    pub transaction: Option<Interactive>,
}

/// What the caller of [`Driver::next_action`] must do.
#[derive(Debug)]
pub enum DriverAction {
    /// Run this transaction for the [`Driver::owner`], and call [`Driver::on_answer`].
    Submit(Bound),
    /// Ask again after this time, which may be zero.
    Sleep(Micros),
    /// Ask again once the claims wake this owner, or after this time.
    Wait(Owner, Micros),
    /// Give the client the answer of the last transaction.
    Report,
    /// Give the client this result, which has needed no transaction.
    Return(Blob),
}

/// How a transaction of the program has ended.
#[derive(Clone, Copy, Debug)]
pub enum TxnAnswer<'a> {
    /// The transaction has executed, with this result.
    Applied(&'a Blob),
    /// Its replicas have not accepted it, perhaps because they have a newer schema.
    Refused,
    /// The transaction had no effect for another reason.
    Failed,
    /// The transaction may still execute.
    Unknown,
}

/// Why a program has ended without any effect. All but [`Self::Invalid`] are worth a retry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Aborted {
    /// The program exceeds a limit, or its rows cannot be read.
    Invalid(Error),
    /// The writes to one of its tables were paused until the deadline.
    Paused(Pause),
    /// A scouting read had no answer.
    ScoutLost,
    /// The program has waited for a claim until the deadline.
    Crowded,
    /// The deadline has passed, after this many misses.
    OutOfTime(u32),
}

impl From<Error> for Aborted {
    fn from(error: Error) -> Self {
        Self::Invalid(error)
    }
}

impl fmt::Display for Aborted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(error) => f.write_str(&error.message),
            Self::Paused(pause) => f.write_str(pause.reason()),
            Self::ScoutLost => f.write_str("the read of the transaction's keys timed out"),
            Self::Crowded => f.write_str("the time ran out while waiting for other transactions on the same rows"),
            Self::OutOfTime(misses) => {
                write!(f, "the time ran out while looking for the transaction's keys (wrong guesses: {misses})")
            }
        }
    }
}

fn is_rejection(result: &Blob) -> bool {
    crate::decode_result(result).is_ok_and(|result| matches!(result.outcome, crate::Outcome::Rejected(_)))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Guessing,
    AwaitingClaim,
    InFlight,
    /// The next guess follows after a random time up to this one.
    BackingOff(Micros),
    Refused,
    AwaitingSchema,
    /// The last transaction may have had an effect, or has failed for good. No other may follow it.
    Answered,
    Ended,
}

/// The state machine. Its times count from its creation.
#[derive(Debug)]
pub struct Driver<C: SharedClaims> {
    guesser: Guesser,
    claimant: Option<Claimant<C>>,
    stage: Stage,
    /// No transaction but the first starts after it.
    deadline: Micros,
    seed: u64,
    scouts: u32,
    attempts: u32,
    /// See [`Interactive::may_read_near`].
    may_try_near: bool,
    /// Whether the last transaction may be a near read.
    is_near: bool,
}

impl<C: SharedClaims> Driver<C> {
    /// A driver that has not run any transaction. Without `claims`, only random pauses help against contention.
    pub fn new(program: Program, options: DriverOptions, claims: Option<C>) -> Self {
        Self {
            claimant: claims.map(|claims| Claimant::new(claims, options.transaction, program.kind(), options.timeout)),
            guesser: Guesser::new(program, options.schema_version, options.keys_max),
            stage: Stage::Guessing,
            // The last transaction needs time too.
            deadline: Micros(options.timeout.0 / 4 * 3),
            seed: options.seed,
            scouts: 0,
            attempts: 0,
            may_try_near: options.transaction.is_some_and(|transaction| transaction.may_read_near),
            is_near: false,
        }
    }

    /// The state of its guess.
    pub fn guesser(&self) -> &Guesser {
        &self.guesser
    }

    /// See [`super::contention::Claims::enter`].
    pub fn owner(&self) -> Option<Owner> {
        self.claimant.as_ref()?.owner()
    }

    /// The claims for which it may wait.
    pub fn claims(&self) -> Option<&C> {
        self.claimant.as_ref().map(Claimant::claims)
    }

    /// Whether the nearest replicas may serve the transaction of the last [`DriverAction::Submit`] without a quorum.
    pub fn may_read_near(&self) -> bool {
        self.is_near
    }

    /// How many reads have looked for the program's keys.
    pub fn scouts(&self) -> u32 {
        self.scouts
    }

    /// Whether [`Self::next_action`] may take more than a few milliseconds.
    pub fn is_costly(&self) -> bool {
        self.stage == Stage::Guessing && self.guesser.is_costly()
    }

    /// Decides what follows. `schema` is the node's newest.
    pub fn next_action(&mut self, now: Micros, schema: &Schema) -> Result<DriverAction, Aborted> {
        // An error leaves the driver ended.
        let (stage, action) = match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Guessing => self.guess(now, schema)?,
            Stage::AwaitingClaim => self.await_claim(now)?,
            Stage::BackingOff(most) => (Stage::Guessing, DriverAction::Sleep(self.random_below(most))),
            // Replicas refuse the keys of a view that they know to be dropped.
            Stage::Refused => (Stage::AwaitingSchema, DriverAction::Sleep(SCHEMA_WAIT)),
            Stage::AwaitingSchema if self.guesser.follow(schema)? => (Stage::Guessing, DriverAction::Sleep(Micros(0))),
            Stage::AwaitingSchema | Stage::Answered => (Stage::Ended, DriverAction::Report),
            Stage::InFlight => unreachable!("a program has one transaction in flight at a time"),
            Stage::Ended => unreachable!("a program ends once"),
        };
        self.stage = stage;
        Ok(action)
    }

    fn guess(&mut self, now: Micros, schema: &Schema) -> Result<(Stage, DriverAction), Aborted> {
        self.guesser.follow(schema)?;
        let is_late = now >= self.deadline;
        match self.guesser.pause() {
            Some(pause) if is_late => return Err(Aborted::Paused(pause)),
            Some(_) => return Ok((Stage::Guessing, DriverAction::Sleep(PAUSE_POLL))),
            None if is_late && self.scouts + self.attempts > 0 => {
                return Err(Aborted::OutOfTime(self.guesser.misses()));
            }
            None => {}
        }
        if let Some(claimant) = &mut self.claimant
            && claimant.before_guess(now, &self.guesser)?
        {
            return self.await_claim(now);
        }
        let bound = self.guesser.next_txn()?;
        if let Some(claimant) = &mut self.claimant {
            if let Some(footprints) = self.guesser.take_shares() {
                claimant.share(footprints);
            }
            if claimant.before_submit(&bound, &self.guesser)? {
                return self.await_claim(now);
            }
        }
        Ok(self.submit(bound))
    }

    fn await_claim(&mut self, now: Micros) -> Result<(Stage, DriverAction), Aborted> {
        let claimant = self.claimant.as_mut().expect("only a claimant waits");
        // A trial is of use even without a claim.
        let deadline = if claimant.is_dry_run() { Micros(self.deadline.0 / 3 * 2) } else { self.deadline };
        match claimant.take_admission(now) {
            Some(admission) => self.guesser.restart(admission, !claimant.is_dry_run()),
            None if now < deadline => {
                let owner = claimant.owner().expect("it has asked");
                return Ok((Stage::AwaitingClaim, DriverAction::Wait(owner, deadline - now)));
            }
            None if claimant.is_dry_run() => self.claimant = None,
            None => return Err(Aborted::Crowded),
        }
        // The caller may want the guess on another thread.
        Ok((Stage::Guessing, DriverAction::Sleep(Micros(0))))
    }

    fn submit(&mut self, bound: Bound) -> (Stage, DriverAction) {
        if let Some(result) = bound.immediate_result {
            return (Stage::Ended, DriverAction::Return(result));
        }
        invariant!(!bound.keys.is_empty(), "a transaction has a key");
        invariant!(self.guesser.pause().is_none(), "no transaction starts while its table is paused");
        // After a miss, or under a claim, the guess must see the latest writes. Near reads of several keys are not atomic.
        let is_first = self.attempts == 0 && !self.claimant.as_ref().is_some_and(Claimant::has_joined);
        let is_simple_read = self.may_try_near && bound.kind == TxnKind::Read && bound.keys.len() == 1;
        self.is_near = is_first && (self.guesser.is_scouting() || is_simple_read);
        if self.guesser.is_scouting() {
            invariant!(bound.kind == TxnKind::Read, "a scout has no effect");
            self.scouts += 1;
        } else {
            self.attempts += 1;
        }
        (Stage::InFlight, DriverAction::Submit(bound))
    }

    /// Takes the answer to [`DriverAction::Submit`].
    pub fn on_answer(&mut self, answer: TxnAnswer<'_>) -> Result<(), Aborted> {
        let stage = std::mem::replace(&mut self.stage, Stage::Ended);
        invariant!(stage == Stage::InFlight, "a transaction is answered once");
        let was_scout = self.guesser.is_scouting();
        self.stage = match answer {
            // No COMMIT checks an error.
            TxnAnswer::Applied(result) if self.is_near && !was_scout && is_rejection(result) => Stage::Guessing,
            TxnAnswer::Applied(result) => match self.guesser.on_result(result)? {
                Verdict::Done => {
                    invariant!(!was_scout, "the rows of a scout never reach the client");
                    Stage::Answered
                }
                Verdict::Again(_) if was_scout => Stage::Guessing,
                Verdict::Again(pause) => self.on_miss(pause),
            },
            // The partitions of another member may be to blame.
            _ if self.guesser.dismiss_claim_group() => {
                invariant!(was_scout, "a leader's attempt follows the guess of its claim group");
                Stage::Guessing
            }
            TxnAnswer::Refused => Stage::Refused,
            TxnAnswer::Unknown if was_scout => return Err(Aborted::ScoutLost),
            TxnAnswer::Unknown | TxnAnswer::Failed => Stage::Answered,
        };
        invariant!(self.guesser.misses() <= self.attempts, "only an attempt can miss");
        Ok(())
    }

    fn on_miss(&mut self, pause: Micros) -> Stage {
        match &mut self.claimant {
            // A first guess without any rows is wrong for every INSERT over an existing row.
            Some(claimant) if claimant.has_joined() || self.scouts + self.attempts > 1 => claimant.on_loss(),
            None if pause > Micros(0) => return Stage::BackingOff(pause),
            _ => {}
        }
        Stage::Guessing
    }

    fn random_below(&mut self, most: Micros) -> Micros {
        self.seed = self.seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Micros((self.seed >> 32) % most.0)
    }
}
