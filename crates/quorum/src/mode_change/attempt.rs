//! Copies one frozen range into Accord.

use super::copier::{Target, Task, TaskResult, View};
use cql_txn::mode_change::{Batch, Converter};
use cql_txn::{Outcome, decode_result};
use protocol::message::{EntryPosition, ListKeys};
use protocol::{Key, Micros, NodeSet, Range, Size, Token};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::merkle::Page;
use quorum_protocol::message::PageRequest;
use std::collections::VecDeque;

/// After this long, an attempt ends as soon as it has copied a partition, unless its first page was slow to come.
const FREEZE_TIME: Micros = Micros::from_millis(500);

/// For this long, an attempt also waits for the coordinators that are no replicas to learn of it.
const ANNOUNCE_TIME: Micros = Micros::from_millis(100);

const RETRY_PAUSE: Micros = Micros::from_millis(20);

/// The size of the writes of one transaction.
const BATCH_BYTES: Size = Size::new("batch of a change of mode", 256 << 10, 200);

/// The most partitions that one transaction deletes.
const WIPED_MAX: u32 = 256;

pub(super) fn size_of_entry(at: &EntryPosition, value: &[u8]) -> u64 {
    (at.key.partition.len() + at.name.len() + value.len()) as u64
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Stage {
    /// The attempt waits for the replicas to persist the freeze, and then raises the guard.
    Claiming,
    /// The attempt deletes the partitions after this one that earlier attempts have written. Their quorum rows may have
    /// been deleted and purged since.
    Wiping(Option<Key>),
    /// The attempt reads the page at this position next.
    Reading(EntryPosition),
    /// The attempt has read the whole range.
    Read,
}

#[derive(Debug)]
pub(super) struct Attempt {
    /// With the step that has frozen the range.
    pub(super) target: Target,
    range: Range,
    /// The version of the schema with that step.
    version: u64,
    mutant: Option<Mutant>,
    stage: Stage,
    converter: Converter,
    /// The batch that must be written before anything else happens.
    unwritten: Option<Batch>,
    /// The tokens that were read but may not be written whole, each with its number of rows.
    open_rows: VecDeque<(Token, u64)>,
    /// The last token whose partitions are all written, and the rows up to there.
    copied: Option<Token>,
    rows: u64,
    /// Whether a partition is written whole. A huge one would otherwise never be.
    has_advanced: bool,
    /// The size of the entries that were read.
    pub(super) bytes: u64,
    pub(super) began: Micros,
    /// When its time is up. The first page sets it.
    due_at: Option<Micros>,
    progressed_at: Micros,
    /// The attempt ends if it fails or waits for this long, so that the range thaws.
    stall_max: Micros,
    retry_at: Micros,
    is_over: bool,
    /// What the change waits for, if the attempt has ended for want of it.
    pub(super) failure: Option<String>,
}

impl Attempt {
    pub(super) fn new(
        now: Micros,
        target: Target,
        version: u64,
        range_bytes: usize,
        stall_max: Micros,
        mutant: Option<Mutant>,
    ) -> Self {
        let frozen = target.change.frozen.expect("an attempt has frozen a range");
        Self {
            range: target.range(frozen.through),
            copied: target.change.converted,
            target,
            version,
            mutant,
            stage: Stage::Claiming,
            converter: Converter::new(BATCH_BYTES.get().min(range_bytes)),
            unwritten: None,
            open_rows: VecDeque::new(),
            rows: 0,
            has_advanced: false,
            bytes: 0,
            began: now,
            due_at: None,
            progressed_at: now,
            stall_max,
            retry_at: now,
            is_over: false,
            failure: None,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Ends the attempt with what it has copied so far.
    pub(super) fn interrupt(&mut self) {
        self.is_over = true;
    }

    pub(super) fn is_late(&self, now: Micros) -> bool {
        self.due_at.is_some_and(|due_at| now >= due_at)
    }

    /// The last token up to which Accord has all rows, and how many of those the attempt has copied.
    pub(super) fn copied(&self) -> (Option<Token>, u64) {
        (self.copied, self.rows)
    }

    /// The next task, unless the attempt waits or is over.
    pub(super) fn poll(&mut self, now: Micros, view: &View) -> Option<Task> {
        self.is_over |= self.copied == Some(self.range.end) || self.has_advanced && self.is_late(now);
        if self.is_over || now < self.retry_at {
            return None;
        }
        let Target { table, group, change, .. } = self.target;
        if self.stage == Stage::Claiming && self.unwritten.is_none() {
            self.fenceable(now, view, self.range)?;
            // A write that meets a fence times out, whereas one that its coordinator holds is only delayed.
            if now < self.began + ANNOUNCE_TIME && view.persisted.values().any(|version| *version < self.version) {
                return None;
            }
            self.unwritten = Some(Batch::default());
        }
        if let Some(batch) = &self.unwritten {
            let step = if self.mutant == Some(Mutant::LateCopyApplies) { 0 } else { change.step };
            let (keys, body) = batch.transaction(group, table, step);
            return Some(Task::Transact(keys, body));
        }
        match self.stage.clone() {
            Stage::Wiping(after) => {
                Some(Task::List(ListKeys { range: self.range, table, after, most: WIPED_MAX, index: None }))
            }
            Stage::Reading(from) => {
                let range = Range { start: before(from.key.routing.token), ..self.range };
                let replicas = self.fenceable(now, view, range)?;
                let request = PageRequest { from, range, reshaped: view.topology.reshaped(), step: Some(change.step) };
                Some(Task::Pages(replicas, request))
            }
            Stage::Claiming | Stage::Read => unreachable!("these stages end with their last batch"),
        }
    }

    /// The replicas of `range`, once none of them can restart without knowing of the freeze.
    fn fenceable(&mut self, now: Micros, view: &View, range: Range) -> Option<NodeSet> {
        let mut replicas = match view.replicas(range) {
            Ok(replicas) => replicas,
            Err(obstacle) => {
                self.abort(obstacle);
                return None;
            }
        };
        let late = replicas.iter().find(|node| view.persisted[node] < self.version);
        if let Some(node) = late.filter(|_| self.mutant != Some(Mutant::FenceNotPersisted)) {
            self.stall(now, format!("node {} to store the schema", node.0));
            return None;
        }
        if self.mutant == Some(Mutant::CopyReadsMajority) {
            replicas = replicas.iter().take(replicas.len() / 2 + 1).collect();
        }
        Some(replicas)
    }

    fn abort(&mut self, obstacle: String) {
        self.failure = Some(obstacle);
        self.is_over = true;
    }

    fn stall(&mut self, now: Micros, obstacle: String) {
        if now >= self.progressed_at + self.stall_max {
            self.abort(obstacle);
        }
    }

    pub(super) fn on_result(&mut self, now: Micros, result: TaskResult) {
        match result {
            TaskResult::Failed(_) => {
                self.retry_at = now + RETRY_PAUSE;
                return self.stall(now, result.into_obstacle());
            }
            // The transaction could execute after those that follow it. Only the guard of a later step prevents that.
            TaskResult::Unknown if self.mutant == Some(Mutant::UnknownCopyRepeated) => return,
            TaskResult::Unknown => return self.abort(result.into_obstacle()),
            TaskResult::Executed(result) => match decode_result(&result).map(|result| result.outcome) {
                Ok(Outcome::Rejected(error)) | Err(error) => {
                    return self.abort(TaskResult::Failed(error.message).into_obstacle());
                }
                Ok(_) => self.on_written(),
            },
            TaskResult::Listed(listed) => {
                self.unwritten = (!listed.keys.is_empty()).then(|| Batch::deleting(&listed.keys));
                self.stage = match listed.is_all {
                    true => Stage::Reading(self.target.start()),
                    false => Stage::Wiping(listed.keys.last().cloned()),
                };
            }
            TaskResult::Page(page) => self.on_page(now, page),
        }
        self.progressed_at = now;
    }

    fn on_written(&mut self) {
        self.unwritten = self.converter.pop();
        match self.stage {
            Stage::Claiming if self.mutant == Some(Mutant::EarlierCopyKept) => {
                self.stage = Stage::Reading(self.target.start());
            }
            Stage::Claiming => self.stage = Stage::Wiping(None),
            _ => self.note_copied(),
        }
    }

    fn on_page(&mut self, now: Micros, page: Page) {
        // It copies for at least as long as it has prepared. A slow cluster would otherwise convert one batch per step.
        let prepared = now - self.began;
        self.due_at.get_or_insert((self.began + FREEZE_TIME).max(now + prepared));
        for (at, value) in &page.entries {
            self.bytes += size_of_entry(at, value);
            let Ok(rows) = self.converter.add(&at.key, &at.name, value).map(u64::from) else {
                let token = at.key.routing.token.0;
                return self.abort(format!("the refill of a replica whose row at token {token} cannot be decoded"));
            };
            match self.open_rows.back_mut() {
                Some((token, count)) if *token == at.key.routing.token => *count += rows,
                _ => self.open_rows.push_back((at.key.routing.token, rows)),
            }
        }
        self.stage = page.next.filter(|next| self.range.contains(next.key.routing)).map_or(Stage::Read, Stage::Reading);
        self.unwritten = self.converter.pop();
        self.note_copied();
    }

    fn note_copied(&mut self) {
        self.copied = match (self.unwritten.as_ref().and_then(Batch::first_key), &self.stage) {
            (_, Stage::Claiming | Stage::Wiping(_)) => return,
            (Some(key), _) | (None, Stage::Reading(EntryPosition { key, .. })) => before(key.routing.token),
            (None, Stage::Read) => Some(self.range.end),
        };
        while let Some((_, rows)) = self.open_rows.front().filter(|(token, _)| Some(*token) <= self.copied) {
            self.rows += rows;
            self.has_advanced = true;
            self.open_rows.pop_front();
        }
    }
}

/// The token below `token`, if there is one.
fn before(token: Token) -> Option<Token> {
    token.0.checked_sub(1).map(Token)
}
