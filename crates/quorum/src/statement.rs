//! Runs a statement without IF on quorum tables: its time, its reads and then its writes.

use crate::row_pool::Claim;
use crate::{Failure, Outcome, RowPool, Submission};
use protocol::{Blob, Micros, invariant};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::{Consistency, Query, Run, RunStep};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The most by which the time of a statement is ahead of the calendar time.
pub const LEAD_MAX: Micros = Micros::from_secs(1);

/// The partitions that a statement reads at first. Each answer starts one more read, and a small answer starts several.
const FIRST_READS: usize = 16;
const SMALL_ANSWER_BYTES: usize = 16 << 10;
const READS_PER_SMALL_ANSWER: usize = 8;

/// Gives each statement of a node its own time. All workers share it.
///
/// The times rise, so that a write wins over the one before it even if the calendar time has stepped back a little.
/// After a larger correction they follow the calendar. Otherwise this node's writes would win over all later ones of
/// other nodes, and its reads would hide values that have not expired.
#[derive(Debug, Default)]
pub struct StatementClock {
    last: AtomicU64,
    mutant: Option<Mutant>,
}

impl StatementClock {
    /// Turns on a deliberate bug.
    pub fn set_mutant(&mut self, mutant: Option<Mutant>) {
        self.mutant = mutant;
    }

    /// The time of a statement that starts at the `calendar` time.
    pub fn next(&self, calendar: Micros) -> Micros {
        let never_falls = cfg!(feature = "mutants") && self.mutant == Some(Mutant::StatementTimeNeverFalls);
        let after = |last: u64| {
            let is_near = last < calendar.0 + LEAD_MAX.0 || never_falls;
            if is_near { calendar.0.max(last + 1) } else { calendar.0 }
        };
        let (Ok(last) | Err(last)) = self.last.try_update(Relaxed, Relaxed, |last| Some(after(last)));
        Micros(after(last))
    }
}

/// What a statement does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The statement only reads.
    Read,
    /// The statement writes each partition by itself.
    Write,
    /// The statement writes through the batch log.
    LoggedBatch,
}

/// How a statement was writing when it failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writing {
    /// To one partition.
    Partition,
    /// To several partitions, each by itself.
    Partitions,
    /// Through the batch log.
    Batch,
}

/// Why a statement has failed.
#[derive(Clone, PartialEq, Debug)]
pub enum Error {
    /// The plan has failed, and nothing was written.
    Rejected(cql_txn::Error),
    /// A read has failed, or with the second field a write.
    Replicas(Failure, Option<Writing>),
}

/// Names a submission of a statement. The host passes it back with the outcome.
#[derive(Debug)]
pub struct Part(Option<(usize, Query)>);

/// Passes a submission to the [`crate::Node`]. It must not call the statement.
pub type Submit<'s> = &'s mut dyn FnMut(Part, Submission);

/// One statement. Each method returns the answer if the statement has just ended.
#[derive(Debug)]
pub struct Statement {
    run: Run,
    kind: Kind,
    level: Consistency,
    /// The reads or writes of the current step that have not ended.
    pending: usize,
    /// Those of the reads that have not been submitted.
    unsent: std::vec::IntoIter<(usize, Query)>,
    /// The replicas required and alive for a partition whose write was not sent.
    unavailable: Option<(usize, usize)>,
    /// Whether the write of some partition has succeeded.
    has_written: bool,
    /// Present once the statement writes.
    writing: Option<(Writing, Blob)>,
    has_ended: bool,
    claim: Claim,
}

impl Statement {
    /// A statement whose replicas are counted at `level`. Call [`Self::start`] next.
    pub fn new(run: Run, kind: Kind, level: Consistency) -> Self {
        Self {
            // A SELECT goes on partition by partition beyond the bound, but a write could only be refused.
            run: if kind == Kind::Read { run.bounded() } else { run },
            kind,
            level,
            pending: 0,
            unsent: Vec::new().into_iter(),
            unavailable: None,
            has_written: false,
            writing: None,
            has_ended: false,
            claim: Claim::default(),
        }
    }

    /// Limits the rows and elements that the statement holds to `pool`. An allowance limits only the rows.
    pub fn limit_to(&mut self, pool: &Arc<RowPool>) {
        if self.run.share().is_none() || self.run.element_bytes() > 0 {
            self.claim = Claim::on(pool);
        }
    }

    /// Submits the first reads or writes.
    pub fn start(&mut self, submit: Submit<'_>) -> Option<Result<Blob, Error>> {
        let answer = match self.claim.set(self.run.element_bytes()) {
            Ok(()) => self.advance(submit),
            Err(failure) => Some(Err(Error::Replicas(failure, None))),
        };
        self.has_ended = answer.is_some();
        answer
    }

    /// Whether the start, or taking `outcome`, may need more than a few milliseconds. No other outcome is due then.
    pub fn is_costly(&self, outcome: Option<&Outcome>) -> bool {
        match outcome {
            None => self.run.is_costly(0),
            Some(Outcome::Found(answer)) => !self.has_ended && self.pending == 1 && self.run.is_costly(answer.size()),
            Some(_) => false,
        }
    }

    /// Takes the outcome of one submission.
    pub fn on_outcome(&mut self, part: Part, outcome: Outcome, submit: Submit<'_>) -> Option<Result<Blob, Error>> {
        if self.has_ended {
            return None;
        }
        invariant!(self.pending > 0, "each submission of a statement has one outcome");
        self.pending -= 1;
        let is_small = matches!(&outcome, Outcome::Found(answer) if answer.size() <= SMALL_ANSWER_BYTES);
        let answer = match self.take(part, outcome) {
            Err(failure) => Some(Err(Error::Replicas(failure, self.writing.as_ref().map(|(writing, _)| *writing)))),
            Ok(()) if self.pending > 0 && !self.run.is_exceeded() => {
                self.read(if is_small { READS_PER_SMALL_ANSWER } else { 1 }, submit);
                None
            }
            Ok(()) => match self.writing.take() {
                Some((_, result)) => Some(Ok(result)),
                None => self.advance(submit),
            },
        };
        self.has_ended = answer.is_some();
        answer
    }

    fn take(&mut self, Part(read): Part, outcome: Outcome) -> Result<(), Failure> {
        match (read, outcome) {
            (None, Outcome::Failed(Failure::Unavailable { required, alive })) => {
                self.unavailable = Some((required, alive));
            }
            (Some(_), Outcome::Failed(Failure::Withheld)) => self.run.exceed(),
            (_, Outcome::Failed(failure)) => return Err(failure),
            (Some((index, query)), Outcome::Found(answer)) => {
                self.run.found(index, query, answer);
                if self.kind != Kind::Read {
                    self.run.release_rows();
                }
                self.claim.set(self.run.held() + self.run.element_bytes())?;
            }
            (read, _) => self.has_written |= read.is_none(),
        }
        match self.unavailable.filter(|_| self.pending == 0) {
            None => Ok(()),
            // Unavailable tells the client that nothing was written.
            Some((required, _)) if self.has_written => Err(Failure::Timeout { required, received: 0 }),
            Some((required, alive)) => Err(Failure::Unavailable { required, alive }),
        }
    }

    fn advance(&mut self, submit: Submit<'_>) -> Option<Result<Blob, Error>> {
        let executed = match self.run.step() {
            Err(error) => return Some(Err(Error::Rejected(error))),
            Ok(RunStep::Read(queries)) => {
                invariant!(!queries.is_empty(), "a plan that is not done lacks some entries");
                self.pending = queries.len();
                self.unsent = queries.into_iter();
                self.read(FIRST_READS, submit);
                return None;
            }
            Ok(RunStep::Done(executed)) => executed,
        };
        let count = executed.changes.len();
        if count == 0 {
            return Some(Ok(executed.result));
        }
        let changes = executed.changes.into_iter();
        let writes = changes.map(|(index, change)| (self.run.key(index).clone(), change.into_entries()));
        let writing = if self.kind == Kind::LoggedBatch {
            submit(Part(None), Submission::Batch(writes.collect(), self.level, executed.origin));
            self.pending = 1;
            Writing::Batch
        } else {
            for (key, entries) in writes {
                submit(Part(None), Submission::Write(key, entries, self.level));
            }
            self.pending = count;
            if count > 1 { Writing::Partitions } else { Writing::Partition }
        };
        self.writing = Some((writing, executed.result));
        None
    }

    /// Submits up to `count` more reads.
    fn read(&mut self, count: usize, submit: Submit<'_>) {
        // A write that reads first does so at its own level, except that ANY cannot read.
        let level = if self.kind != Kind::Read && self.level.0 == 0 { Consistency::ONE } else { self.level };
        for (index, query) in self.unsent.by_ref().take(count) {
            let key = self.run.key(index).clone();
            let read = match self.run.share() {
                Some(share) => Submission::ReadWithin(key, query.clone(), level, share),
                None => Submission::Read(key, query.clone(), level),
            };
            submit(Part(Some((index, query))), read);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_statements_rises_over_a_small_step_back_and_follows_a_correction() {
        let clock = StatementClock::default();
        let now = 5_000_000_000;
        let calendar = [now, now, now - 900_000, now + 3_600_000_000, now + 10, now + 10];
        let expected = [now, now + 1, now + 2, now + 3_600_000_000, now + 10, now + 11];
        assert_eq!(calendar.map(|time| clock.next(Micros(time)).0), expected);
    }
}
