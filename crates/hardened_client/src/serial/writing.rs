//! Decides and applies one statement that writes a partition.
//!
//! 1. The writer reads the registers, and runs the plan as of the newest commit. If a condition fails, that was a read.
//! 2. It stores a ballot above all that it has seen, and reads the registers again. If a proposal is waiting for the next
//!    place, it may have been chosen, so the writer finishes that one instead of its own.
//! 3. It stores the proposal with its ballot, together with the rows of the last commit, and reads the promise again.
//! 4. If its ballot is still the highest, the proposal is chosen: the writer of any higher ballot reads later, and finds it.
//!    It stores the commit, and then the rows.
//!
//! Progress needs one writer at a time, so a writer waits while another is at work, and backs off when it was preempted.

use super::reading::{Base, time_of};
use super::registers::{self, ACCEPTED, Ballot, COMMITTED, PROMISED, Proposal, Registers, SPACING, TOO_LARGE};
use super::{Bodies, SerialError, SerialStep, invalid};
use protocol::{Blob, Key, Micros, Now, invariant};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::query::{Answer, Query};
use quorum_protocol::run::{Run, RunStep};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How long a writer waits for another's ballot before it preempts that. It doubles each time the writer is preempted.
const WAIT_MIN: Micros = Micros::from_millis(100);
const WAIT_DOUBLINGS_MAX: u32 = 4;

/// The first pause is up to this long. The bound doubles with each further one.
const PAUSE_MIN: Micros = Micros::from_millis(2);
const PAUSE_DOUBLINGS_MAX: u32 = 6;

/// What the writer has asked for last.
enum Phase {
    Start,
    Survey,
    Rows(Box<Run>),
    /// The encoding of the changes, for a proposal with this timestamp and result.
    Prepare(u64, Blob),
    Promise,
    Check,
    Accept(Proposal),
    Confirm(Proposal),
    Commit(Proposal),
    Apply(Proposal),
}

/// The statement's proposal for the place after one commit.
struct Own {
    proposal: Proposal,
    result: Blob,
    /// Whether a replica may have it, so that another writer may commit it.
    is_sent: bool,
}

pub(super) struct Writing {
    body: Blob,
    key: Key,
    id: u64,
    mutant: Option<Mutant>,
    phase: Phase,
    /// As they were read last.
    registers: Registers,
    base: Base,
    prepared: Bodies,
    own: Option<Own>,
    ballot: Ballot,
    /// The ballot of an accepted proposal that follows a commit which the writer has not seen.
    ahead: Option<Ballot>,
    /// The other writer's ballot for which this one waits, and since when.
    awaited: (Ballot, Micros),
    pauses: u32,
    preemptions: u32,
}

fn read(names: &[&[u8]]) -> SerialStep {
    SerialStep::Read(vec![(0, registers::query(names))])
}

impl Writing {
    pub(super) fn new(body: Blob, key: Key, id: u64, mutant: Option<Mutant>) -> Self {
        Self {
            body,
            key,
            id,
            mutant,
            phase: Phase::Start,
            registers: Registers::default(),
            base: Base::default(),
            prepared: Bodies::new(),
            own: None,
            ballot: Ballot::default(),
            ahead: None,
            awaited: Default::default(),
            pauses: 0,
            preemptions: 0,
        }
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.is_sent)
    }

    pub(super) fn prepared(&mut self, writes: Bodies) {
        self.prepared = writes;
    }

    pub(super) fn found(&mut self, query: Query, answer: Answer) {
        match &mut self.phase {
            Phase::Rows(run) => match self.base.complete(self.key.table, &query, answer, self.mutant) {
                Some(answer) => run.found(0, query, answer),
                None => self.phase = Phase::Start,
            },
            Phase::Confirm(_) => self.registers.promised = Registers::of(&answer).promised,
            _ => self.registers = Registers::of(&answer),
        }
    }

    pub(super) fn step(&mut self, now: Now) -> Result<SerialStep, SerialError> {
        // Unless a step sets another phase, the writer starts again.
        Ok(match std::mem::replace(&mut self.phase, Phase::Start) {
            Phase::Start => self.enter(Phase::Survey, read(&[PROMISED, COMMITTED, ACCEPTED])),
            Phase::Survey => self.follow_commit(now)?,
            Phase::Rows(run) => self.evaluate(run)?,
            Phase::Prepare(timestamp, result) => {
                let writes = std::mem::take(&mut self.prepared);
                if !registers::is_within_limits(&writes) {
                    return Err(invalid(TOO_LARGE));
                }
                let proposal = Proposal::new(&self.base.commit, timestamp, self.id, writes);
                self.own = Some(Own { proposal, result, is_sent: false });
                self.promise(now)
            }
            Phase::Promise => self.enter(Phase::Check, read(&[PROMISED, COMMITTED, ACCEPTED])),
            Phase::Check => self.propose(now)?,
            Phase::Accept(proposal) => self.enter(Phase::Confirm(proposal), read(&[PROMISED])),
            Phase::Confirm(_) if self.registers.promised != self.ballot && !self.has(Mutant::ChoiceUnconfirmed) => {
                self.back_off()
            }
            Phase::Confirm(proposal) => {
                let commit = registers::commit(&proposal);
                self.enter(Phase::Commit(proposal), SerialStep::Write(vec![commit]))
            }
            Phase::Commit(proposal) => {
                // Replicas refuse a write without a register, which comes from a client that ignores this protocol.
                let writes = [&proposal.writes[..], &[registers::promise(self.ballot)]].concat();
                self.enter(Phase::Apply(proposal), SerialStep::Write(writes))
            }
            Phase::Apply(proposal) => match self.own.take_if(|own| own.proposal == proposal) {
                Some(own) => SerialStep::Done(own.result),
                None => self.step(now)?,
            },
        })
    }

    fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn enter(&mut self, phase: Phase, step: SerialStep) -> SerialStep {
        self.phase = phase;
        step
    }

    /// Learns what has become of the own proposal, and makes a new one if that has lost its place.
    fn follow_commit(&mut self, now: Now) -> Result<SerialStep, SerialError> {
        let commit = &self.registers.committed;
        if let Some(own) = &self.own {
            if own.proposal.after == commit.timestamp {
                return Ok(self.promise(now));
            }
            let is_checked = own.is_sent && !self.has(Mutant::OutcomeUnchecked);
            if is_checked && commit.follows(&own.proposal).ok_or(SerialError::Overtaken)? {
                return Ok(SerialStep::Done(own.result.clone()));
            }
        }
        self.own = None;
        let timestamp = now.wall.0.max(commit.timestamp.saturating_add(SPACING));
        self.base.renew(commit.clone());
        let written_at = (timestamp - 1).cast_signed();
        self.evaluate(Box::new(Run::new(self.body.clone(), vec![self.key.clone()], time_of(timestamp), written_at)))
    }

    fn evaluate(&mut self, mut run: Box<Run>) -> Result<SerialStep, SerialError> {
        Ok(match run.step()? {
            RunStep::Read(queries) => self.enter(Phase::Rows(run), SerialStep::Read(queries)),
            RunStep::Done(mut executed) => match executed.changes.remove(&0) {
                Some(mut change) => {
                    if self.has(Mutant::SerialDeletionHidesInsert) {
                        for range in &mut change.ranges {
                            range.timestamp = run.timestamp();
                        }
                    }
                    self.enter(Phase::Prepare(run.at().hlc().0, executed.result), SerialStep::Prepare(change))
                }
                None => SerialStep::Done(executed.result),
            },
        })
    }

    fn promise(&mut self, now: Now) -> SerialStep {
        if self.waits_for_other(now) {
            return self.pause();
        }
        let own = self.own.as_ref().expect("a writer asks for a promise once it has a proposal");
        let seen = self.registers.promised.max(self.registers.accepted).max(self.ballot);
        let timestamp = now.wall.0.max(seen.timestamp.saturating_add(1)).max(own.proposal.timestamp);
        self.ballot = Ballot { timestamp, id: self.id };
        self.enter(Phase::Promise, SerialStep::Write(vec![registers::promise(self.ballot)]))
    }

    /// Whether another writer seems to be at work. This concerns only progress.
    fn waits_for_other(&mut self, now: Now) -> bool {
        let Registers { promised, accepted, proposal, committed } = &self.registers;
        let is_pending = proposal.as_ref().is_some_and(|proposal| proposal.timestamp > committed.timestamp);
        if promised.id == self.id || promised == accepted && !is_pending {
            return false;
        }
        if self.awaited.0 != *promised {
            self.awaited = (*promised, now.mono);
        }
        let wait = Micros(WAIT_MIN.0 << self.preemptions.min(WAIT_DOUBLINGS_MAX));
        now.mono < self.awaited.1 + wait && now.wall.0 < promised.timestamp.saturating_add(wait.0)
    }

    fn propose(&mut self, now: Now) -> Result<SerialStep, SerialError> {
        let Registers { promised, accepted, proposal: pending, committed } = &self.registers;
        if *promised != self.ballot || *accepted > self.ballot {
            return Ok(self.back_off());
        }
        // The commit that it follows was on a quorum before it was signed. If a later read lacks that too, it is invalid.
        let is_ahead = pending.as_ref().is_some_and(|pending| pending.after > committed.timestamp);
        if is_ahead && self.ahead.replace(*accepted) != Some(*accepted) && !self.has(Mutant::LaterProposalIgnored) {
            return Ok(self.enter(Phase::Check, read(&[PROMISED, COMMITTED, ACCEPTED])));
        }
        let pending = pending.as_ref().filter(|pending| pending.after == committed.timestamp);
        let pending = pending.filter(|_| !self.has(Mutant::PendingProposalIgnored));
        let own = self.own.as_mut().expect("a writer that has a promise has a proposal");
        let proposal = match pending {
            Some(pending) => pending.clone(),
            None if own.proposal.after == committed.timestamp => own.proposal.clone(),
            None => return self.follow_commit(now),
        };
        invariant!(proposal.timestamp <= self.ballot.timestamp, "other writers take the proposal for valid");
        own.is_sent |= own.proposal == proposal;
        // Readers rely on the rows of all commits but the newest.
        let earlier = if self.has(Mutant::EarlierRowsSkipped) { &[] } else { committed.writes() };
        let writes = [earlier, &[registers::accept(self.ballot, &proposal)]].concat();
        Ok(self.enter(Phase::Accept(proposal), SerialStep::Write(writes)))
    }

    fn back_off(&mut self) -> SerialStep {
        self.preemptions += 1;
        self.pause()
    }

    fn pause(&mut self) -> SerialStep {
        let bound = PAUSE_MIN.0 << self.pauses.min(PAUSE_DOUBLINGS_MAX);
        self.pauses += 1;
        SerialStep::Pause(Micros(xxh3_64_with_seed(&self.pauses.to_be_bytes(), self.id) % bound))
    }
}
