//! Runs the steps of a program, to execute it or to guess its footprint.

use super::fetch::Fetch;
use super::job::Action;
use super::maintain::Maintenance;
use super::working_set::WorkingSet;
use super::{Head, Step, Work, conflict, damaged, fill};
use crate::allowance::{self, Allowance};
use crate::row::captured;
use crate::semantics::size::{self, Failure};
use crate::semantics::{reject, step, unreadable};
use crate::{CqlSemantics, REQUESTS_TABLE, once, result};
use cql_value::error::Error;
use protocol::{Blob, Bytes, Execution, Key, Semantics, SizeLimits, Timestamp, TxnId, invariant, paranoid};
use sha2::{Digest, Sha256};

/// See [`super::Statement::digest`].
pub(crate) fn digest_of(result: &Blob) -> [u8; 16] {
    *Sha256::digest(&*result.bytes).first_chunk().expect("the digest has 32 bytes")
}

/// One run of a program.
pub(super) struct Run<'r> {
    work: &'r Work,
    native: Option<&'r Blob>,
    pub(super) working_set: WorkingSet,
    is_captured: bool,
    warnings: Vec<String>,
}

impl<'r> Run<'r> {
    pub(super) fn new(work: &'r Work, native: Option<&'r Blob>, mut working_set: WorkingSet) -> Self {
        working_set.begin(work);
        Self { work, native, working_set, is_captured: work.is_captured, warnings: Vec::new() }
    }

    /// Returns the result, which counts only if the working set has not missed. After a miss the run goes on through
    /// errors, to find the rest of the footprint.
    pub(super) fn steps(&mut self) -> Result<Blob, Failure> {
        let mut last = Blob::default();
        let mut is_guess = self.working_set.is_guess;
        for (index, step) in self.work.steps.iter().enumerate() {
            match self.step(step, index + 1 < self.work.steps.len()) {
                Ok(result) => last = result,
                Err(_) if is_guess || self.working_set.has_missed_read() => is_guess = true,
                Err(failure) => return Err(failure),
            }
        }
        Ok(if self.work.returns_last { last } else { result::void(&self.warnings) })
    }

    pub(super) fn step(&mut self, step: &Step, is_read_later: bool) -> Result<Blob, Failure> {
        let views_and_images = &self.work.views_and_images;
        let (Execution { writes, result }, digest) = match step {
            Step::Statement(statement) => {
                (step::run(statement, views_and_images, &mut self.working_set, is_read_later)?, statement.digest)
            }
            Step::Native(keys) => (self.run_native(keys)?, None),
            // It is the only step of its program, which needs no run.
            Step::Fill(_) => return Err(damaged().into()),
            Step::Job(batch) => {
                self.is_captured &= !batch.action().is_some_and(Action::bypasses_feed);
                return column_of([&batch.run(views_and_images, &mut self.working_set)?[..]].into_iter());
            }
            Step::FillPiece(key, name, start) => {
                let next = Maintenance::new(views_and_images, &mut self.working_set, is_read_later)
                    .fill_piece(key, name, start)?;
                return column_of([&super::encode(&next)[..]].into_iter());
            }
        };
        let statement = if let Step::Statement(statement) = step { Some(statement) } else { None };
        let applied = Maintenance::new(views_and_images, &mut self.working_set, is_read_later).apply(writes, statement);
        if let Some(statement) = statement.filter(|_| !self.working_set.is_guess)
            && digest.is_some_and(|digest| digest != digest_of(&result))
        {
            return Err(conflict::error(statement).into());
        }
        if digest.is_none() && !self.work.returns_last {
            for warning in result::decode_result(&result)?.warnings {
                if !self.warnings.contains(&warning) {
                    self.warnings.push(warning);
                }
            }
        }
        applied.map(|()| result)
    }

    fn run_native(&mut self, keys: &[Key]) -> Result<Execution, Error> {
        let data =
            keys.iter().map(|key| (key.clone(), self.working_set.need(key, Fetch::Native, true).unwrap_or_default()));
        let data = Vec::from_iter(data);
        let mut execution =
            CqlSemantics.execute(self.native.ok_or_else(damaged)?, TxnId::NONE, self.working_set.at, &data);
        for (_, write) in execution.writes.iter_mut().filter(|(key, _)| key.table != REQUESTS_TABLE) {
            self.is_captured |= captured::is_captured(write);
            *write = Bytes::copy_of(captured::effective(write).ok_or_else(damaged)?);
        }
        Ok(execution)
    }
}

/// A result with one column.
pub(super) fn column_of<'v>(values: impl ExactSizeIterator<Item = &'v [u8]>) -> Result<Blob, Failure> {
    let mut out = result::begin(&[]);
    result::put_rows_head(&mut out, 1, values.len());
    for value in values {
        size::put_value(&mut out, Some(value))?;
    }
    Ok(result::blob(out))
}

fn outcome(head: &Head, work: &Work, at: Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Failure> {
    if work.steps.is_empty() {
        return Ok(Execution { writes: Vec::new(), result: column_of(data.iter().map(|(_, data)| &**data))? });
    }
    if work.commits && matches!(work.steps[..], [Step::Fill(_)]) {
        return fill::execute(work, at, data);
    }
    let mut working_set = WorkingSet::new(at);
    for (key, data) in data {
        working_set.load(key, head.fetches_of(key), data).ok_or_else(damaged)?;
    }
    let mut run = Run::new(work, head.native.as_ref(), working_set);
    invariant!(
        !run.working_set.is_guess && !run.working_set.prefetches_all_rows,
        "an execution checks its digests and its keys"
    );
    let result = run.steps()?;
    if run.working_set.has_missed_read() || work.commits && run.working_set.has_undeclared_write() {
        let result = result::missed(&super::encode(&run.working_set.into_footprint()));
        return Ok(Execution { writes: Vec::new(), result });
    }
    let writes = if work.commits { run.working_set.into_writes(run.is_captured)? } else { Vec::new() };
    paranoid!(writes.is_sorted_by(|(one, _), (next, _)| one < next), "each key has one write");
    let mut declared = data.iter().map(|(key, _)| key);
    paranoid!(writes.iter().all(|(key, _)| declared.any(|other| other == key)), "only declared keys are written");
    Ok(Execution { writes, result })
}

/// See [`Semantics::execute`]. An error leaves the request id unused, and so does a miss.
pub(crate) fn execute(body: &Blob, at: Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Error> {
    let (head, work) = super::open(body).ok_or_else(|| unreadable(body))?;
    let work: Work = super::decode(work).ok_or_else(|| unreadable(body))?;
    let limit = Allowance::limit_of(body);
    let mut missed = None;
    let mut run = |_: &[u8], data: &[(Key, Bytes)]| match outcome(&head, &work, at, data) {
        Ok(execution) if limit.is_some_and(|limit| allowance::is_above(&execution, limit)) => Err(Allowance::error()),
        Ok(execution) if result::missed_footprint(&execution.result).is_some() => {
            invariant!(execution.writes.is_empty(), "a miss has no effect");
            missed = Some(execution);
            Err(Error::server("the program has missed"))
        }
        Ok(execution) => Ok(execution),
        Err(Failure::Rejected(error)) => Ok(reject(&error)),
        Err(too_large @ Failure::TooLarge) => Err(too_large.into_error(SizeLimits::LARGE)),
    };
    let execution = match head.once {
        Some(once) => once::execute((once, &[]), at, data, run),
        None => run(&[], data),
    };
    missed.map_or(execution, Ok)
}
