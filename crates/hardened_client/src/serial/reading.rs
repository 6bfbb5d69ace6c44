//! Reads the rows of a partition as of one commit.
//!
//! The reader gets the newest commit first. The rows of all earlier ones are then on a quorum, and the commit has its own.
//! If the rows that it reads next show a later commit, it starts again.

use super::registers::{self, COMMITTED, Commit, Registers, unproven};
use super::{SerialError, SerialStep};
use protocol::{Blob, Epoch, Hlc, Key, NodeId, Now, TableId, Timestamp};
use quorum_protocol::format::Format;
use quorum_protocol::hardened::Mutant;
use quorum_protocol::hardened::screen::writes;
use quorum_protocol::query::{Answer, Query};
use quorum_protocol::run::{Run, RunStep};

/// The commit as of which a partition is read.
#[derive(Clone, Debug, Default)]
pub(super) struct Base {
    pub(super) commit: Commit,
    /// Whether a read has met a row that is newer than `commit`.
    has_met_newer: bool,
    /// Whether such rows belong to no commit. A restored backup or a faulty writer can leave them.
    takes_newer: bool,
}

impl Base {
    /// Follows the commit that was read last.
    pub(super) fn renew(&mut self, commit: Commit) {
        // Rows are written only after their commit is on a quorum, so the read would have found that.
        self.has_met_newer &= commit.timestamp == self.commit.timestamp;
        self.takes_newer = self.has_met_newer;
        self.commit = commit;
    }

    /// Adds the commit's writes to an answer. Returns `None` if the answer shows a later commit.
    pub(super) fn complete(
        &mut self,
        table: TableId,
        query: &Query,
        mut answer: Answer,
        mutant: Option<Mutant>,
    ) -> Option<Answer> {
        let is_newer = writes(&answer).filter_map(|(_, of)| of.open()).any(|of| of.timestamp >= self.commit.timestamp);
        if is_newer && !self.takes_newer && mutant != Some(Mutant::NewerRowsTaken) {
            self.has_met_newer = true;
            return None;
        }
        for (name, body) in self.commit.writes() {
            let is_covered = name.is_empty() || query.contains(name) && query.reaches(answer.cut.as_ref(), name);
            if !is_covered || mutant == Some(Mutant::CommitNotOverlaid) {
                continue;
            }
            match answer.entries.binary_search_by(|(other, _)| other.cmp(name)) {
                Ok(at) => answer.entries[at].1 = Format::merged(table, name, &answer.entries[at].1, &unproven(body)),
                Err(at) => answer.entries.insert(at, (name.clone(), unproven(body))),
            }
        }
        Some(answer)
    }
}

/// A statement that only reads. Each of its partitions is a snapshot of its own.
pub(super) struct Reading {
    run: Run,
    /// By the index of the key, with whether the partition's commit must be read.
    bases: Vec<(Base, bool)>,
    mutant: Option<Mutant>,
}

pub(super) fn time_of(micros: u64) -> Timestamp {
    Timestamp::new(Epoch(0), Hlc(micros), 0, NodeId(0))
}

impl Reading {
    pub(super) fn new(now: Now, body: Blob, keys: Vec<Key>, mutant: Option<Mutant>) -> Self {
        let bases = vec![(Base::default(), true); keys.len()];
        Self { run: Run::new(body, keys, time_of(now.wall.0), 0), bases, mutant }
    }

    pub(super) fn step(&mut self) -> Result<SerialStep, SerialError> {
        let stale = self.bases.iter().enumerate().filter(|(_, (_, is_stale))| *is_stale);
        let queries = Vec::from_iter(stale.map(|(index, _)| (index, registers::query(&[COMMITTED]))));
        if !queries.is_empty() {
            return Ok(SerialStep::Read(queries));
        }
        Ok(match self.run.step()? {
            RunStep::Read(queries) => SerialStep::Read(queries),
            RunStep::Done(executed) => SerialStep::Done(executed.result),
        })
    }

    pub(super) fn found(&mut self, index: usize, query: Query, answer: Answer) {
        let (base, is_stale) = &mut self.bases[index];
        if std::mem::take(is_stale) {
            return base.renew(Registers::of(&answer).committed);
        }
        match base.complete(self.run.key(index).table, &query, answer, self.mutant) {
            Some(answer) => self.run.found(index, query, answer),
            None => {
                *is_stale = true;
                self.run.restart(index);
            }
        }
    }
}
