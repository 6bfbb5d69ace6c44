//! Mutants of programs, which check that the simulator detects such bugs. Each alters the body, the data or the
//! outcome of the real implementation.

use super::fetch::Fetch;
use super::run::Run;
use super::{Head, Step, Work, WorkingSet, decode, encode, open};
use crate::row::{RowWrite, clustering_of};
use crate::semantics::mutants::relax;
use crate::{CqlSemantics, MutantSemantics, REQUESTS_TABLE, result};
use cql_schema::QUOTED_DUPLICATES;
use protocol::{Blob, Bytes, Execution, Key, MemoryPartition, Mutant, Semantics, Timestamp, TxnId};

/// Executes a program with the bug. Returns `None` if the bug does not concern this execution.
pub(crate) fn execute(mutant: Mutant, body: &Blob, at: Timestamp, data: &[(Key, Bytes)]) -> Option<Execution> {
    let (head, encoded) = open(body)?;
    let mut work: Work = decode(encoded).filter(|work: &Work| work.commits)?;
    let execute = |work: &Work, data: &[(Key, Bytes)]| {
        let bytes = [&body.bytes[..body.bytes.len() - encoded.len()], &encode(work)[..]].concat();
        CqlSemantics.execute(&Blob { bytes: bytes.into(), ..body.clone() }, TxnId::NONE, at, data)
    };
    let mut right = execute(&work, data);
    let has_missed = result::missed_footprint(&right.result).is_some();
    let is_fill = matches!(work.steps[..], [Step::Fill(_)]);
    match mutant {
        Mutant::WrongGuessApplied if has_missed => run_unchecked(&work, working_set_of(&head, at, data)?, data),
        Mutant::MissUsesRequestId if has_missed => {
            let (key, _) = data.iter().find(|(key, _)| key.table == REQUESTS_TABLE)?;
            right.writes.push((key.clone(), head.once?.write(at, &result::void(&[]))));
            Some(right)
        }
        Mutant::ViewKeepsOldRow if !is_fill => {
            work.views_and_images.set_only_removes(true);
            let mut removals = execute(&work, data).writes;
            removals.retain(|(key, _)| work.views_and_images.views().any(|view| view == (key.table, false)));
            right.writes.retain(|write| !removals.contains(write));
            Some(right)
        }
        Mutant::UniquenessUnchecked => Some(execute(&work, &without_entries(body, &work, at, data))),
        Mutant::OwnEntryFailsBuild if is_fill && without_entries(body, &work, at, data) != data => {
            Some(CqlSemantics.refuse(&format!("{QUOTED_DUPLICATES}: 0")))
        }
        Mutant::CommitSkipsDigests => {
            for step in &mut work.steps {
                if let Step::Statement(statement) = step {
                    statement.digest = None;
                }
            }
            Some(execute(&work, data))
        }
        Mutant::StrictTableWraps => {
            for step in &mut work.steps {
                if let Step::Statement(statement) = step {
                    statement.plan = MutantSemantics(mutant).mutated(&statement.plan, relax)?;
                }
            }
            Some(execute(&work, data))
        }
        Mutant::ImageLacksOldRow if !right.writes.is_empty() && head.once.is_none() => {
            let mut working_set = working_set_of(&head, at, data)?;
            for (key, fetches) in &head.fetches {
                let has_images = work.views_and_images.of_table(key.table).is_some_and(|base| base.has_images);
                if let Some(Fetch::Row(name)) = fetches.first().filter(|_| has_images) {
                    let clustering = Bytes::copy_of(clustering_of(name)?);
                    working_set.keep_before(key, name, &RowWrite { clustering, ..RowWrite::default() });
                }
            }
            run_unchecked(&work, working_set, data)
        }
        Mutant::BuildSkipsAnnouncement => {
            work.views_and_images.set_only_removes(false);
            Some(execute(&work, data))
        }
        _ => None,
    }
}

fn working_set_of(head: &Head, at: Timestamp, data: &[(Key, Bytes)]) -> Option<WorkingSet> {
    let mut working_set = WorkingSet::new(at);
    for (key, data) in data {
        working_set.load(key, head.fetches_of(key), data)?;
    }
    Some(working_set)
}

/// Runs the steps without regard to misses, and keeps the writes to the keys of the transaction.
fn run_unchecked(work: &Work, working_set: WorkingSet, data: &[(Key, Bytes)]) -> Option<Execution> {
    let mut run = Run::new(work, None, working_set);
    let result = run.steps().ok()?;
    let mut writes = run.working_set.into_writes(work.is_captured).ok()?;
    writes.retain(|(key, _)| data.iter().any(|(declared, _)| declared == key));
    Some(Execution { writes, result })
}

/// `data` as it would be if all unique indexes were empty.
fn without_entries(body: &Blob, work: &Work, at: Timestamp, data: &[(Key, Bytes)]) -> Vec<(Key, Bytes)> {
    let mut data = data.to_vec();
    for (key, read) in
        data.iter_mut().filter(|(key, _)| work.views_and_images.views().any(|view| view == (key.table, true)))
    {
        *read = CqlSemantics.read(body, key, &mut &MemoryPartition::default(), at).into();
    }
    data
}
