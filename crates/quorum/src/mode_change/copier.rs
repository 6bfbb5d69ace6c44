//! Decides which node copies which range, and when a range thaws.
//!
//! Every node runs a copier. The lowest that is up freezes ranges, and the others take [turns](Turn) if it makes no
//! progress. Any thaws a range whose owner is late or not heard. Two nodes that copy at once only void each other's steps.
//!
//! No range is copied during a restore. That installs its tables before it has loaded their rows, and it ends by replacing
//! the schema that it has last seen. A restore may be paused for any time, so a range that is frozen when it begins thaws.

use super::attempt::{Attempt, size_of_entry};
use super::turn::Turn;
use cql_txn::mode_change::{Frozen, ModeChange, step_body};
use cql_txn::{ChangeKind, Keyspace, Outcome, Schema, decode_result, schema_key};
use protocol::message::{EntryPosition, KeysListed, ListKeys};
use protocol::{Blob, Key, Micros, NodeId, NodeSet, Range, TableId, Token, Topology, invariant};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::merkle::Page;
use quorum_protocol::message::PageRequest;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of the first range, and of the largest. A range grows while it takes less than its time.
const FIRST_RANGE_BYTES: u64 = 256 << 10;
const RANGE_BYTES_MAX: u64 = 16 << 20;

/// A range has at most the bytes that the rate allows in this part of a second.
const RANGES_PER_SECOND: u64 = 4;

/// A range is at most this many times as wide as the page from which its size is estimated.
const PAGES_MAX: u64 = 16;

/// A frozen range thaws once its owner has not been heard for this long.
const OWNER_TIMEOUT: Micros = Micros::from_millis(500);

/// The least time for which a frozen range waits for a replica that is up.
const STALL_MIN: Micros = Micros::from_secs(1);

/// The pause after a failed step doubles between these two.
const PAUSE_MIN: Micros = Micros::from_millis(100);
const PAUSE_MAX: Micros = Micros::from_secs(5);

/// What a node knows of the cluster.
#[derive(Clone, Debug)]
pub struct View {
    /// The schema that its clients use.
    pub schema: Arc<Schema>,
    /// The placement.
    pub topology: Arc<Topology>,
    /// The members that are up and can vote, including this node, each with the version of its persisted schema.
    pub persisted: BTreeMap<NodeId, u64>,
}

impl View {
    /// The replicas of `range`, or what must happen before they can be read.
    pub(super) fn replicas(&self, range: Range) -> Result<NodeSet, String> {
        let mut replicas = NodeSet::new();
        for (_, shard) in self.topology.shards_in(range) {
            // Rows may then pass from a replica that is read later to one that was read earlier.
            if shard.is_moving() || shard.has_moved() {
                return Err("a move of the table's replicas".to_owned());
            }
            replicas = replicas.union(shard.nodes());
        }
        let missing = replicas.iter().find(|node| !self.persisted.contains_key(node));
        match missing {
            Some(NodeId(id)) => Err(format!("node {id}, which may have the only copy of a write; start or remove it")),
            None if replicas.is_empty() => Err("the table's placement".to_owned()),
            None => Ok(replicas),
        }
    }
}

/// Work for the host, which answers each task with one call of [`Copier::on_result`].
#[derive(Clone, PartialEq, Debug)]
pub enum Task {
    /// Submit [`crate::Submission::Pages`].
    Pages(NodeSet, PageRequest),
    /// List keys through Accord.
    List(ListKeys),
    /// Run a write transaction on these keys.
    Transact(Vec<Key>, Blob),
}

/// The result of a [`Task`].
#[derive(Clone, PartialEq, Debug)]
pub enum TaskResult {
    /// The merged pages.
    Page(Page),
    /// The keys.
    Listed(KeysListed),
    /// The result of the transaction.
    Executed(Blob),
    /// The task has had no effect, for this reason.
    Failed(String),
    /// The transaction may execute at any later time.
    Unknown,
}

/// A table that is changing its mode, at one step.
#[derive(Clone, Debug)]
pub(super) struct Target {
    keyspace: String,
    name: String,
    pub(super) table: TableId,
    pub(super) group: u8,
    pub(super) change: ModeChange,
}

impl Target {
    /// The tokens after the converted ones, up to `end`.
    pub(super) fn range(&self, end: Token) -> Range {
        Range { group: self.group, start: self.change.converted, end }
    }

    /// The position before the first entry that is not converted.
    pub(super) fn start(&self) -> EntryPosition {
        let first = self.change.converted.map_or(i64::MIN, |last| last.0.saturating_add(1));
        EntryPosition::start_of(Key::with_token(self.group, Token(first), self.table, &[]))
    }

    /// The range from which the next one is chosen. The first may be the whole ring, so that an empty table takes one step.
    fn horizon(&self, view: &View) -> Range {
        let shard = view.topology.shard_of(self.start().key.routing).filter(|_| self.change.converted.is_some());
        self.range(shard.map_or(Token(i64::MAX), |shard| shard.range.end))
    }

    fn at_next_step(&self, change: ModeChange) -> Self {
        Self { change: ModeChange { step: self.change.step + 1, ..change }, ..self.clone() }
    }

    /// The transaction that stores this step; `None` if the table is gone.
    fn store(&self, schema: &Schema) -> Option<Task> {
        let table = schema.table(&self.keyspace, &self.name).filter(|table| table.id == self.table)?;
        let body = step_body(schema, &self.keyspace, table, self.change).ok()?;
        Some(Task::Transact(vec![schema_key(schema.largest_group)], body))
    }
}

#[derive(Debug)]
enum Phase {
    Idle,
    /// The copier reads a page of this range, to choose where the frozen one ends.
    Probing(Target, Range),
    /// The copier stores a step that freezes a range.
    Freezing(Target),
    Copying(Box<Attempt>),
    /// The copier stores a step that ends a freeze.
    Ending,
}

/// The state machine. It has at most one task in flight, and holds one page of each replica.
#[derive(Debug)]
pub struct Copier {
    node: NodeId,
    /// Bytes per second.
    rate: u64,
    mutant: Option<Mutant>,
    phase: Phase,
    turn: Turn,
    /// The changes in the schema of `listed_version`, by table id.
    targets: Vec<Target>,
    listed_version: u64,
    /// Whether that schema has an unfinished restore.
    is_restoring: bool,
    /// The newest version of the schema that a transaction has seen. The copier decides nothing by an older one.
    seen_version: u64,
    range_bytes: u64,
    /// No range is frozen before this time.
    resume_at: Micros,
    /// Nor is one thawed before this one.
    thaw_at: Micros,
    pause: Micros,
    /// When the owners of all frozen ranges were last heard.
    owners_heard_at: Micros,
    /// The table of the last failure, and what it waits for.
    failure: Option<(TableId, String)>,
}

impl Copier {
    /// The copier of `node`, which reads at most `rate` bytes per second of each replica.
    pub fn new(node: NodeId, rate: u64, now: Micros) -> Self {
        let mut copier = Self {
            node,
            rate: rate.max(1),
            mutant: None,
            phase: Phase::Idle,
            turn: Turn::default(),
            targets: Vec::new(),
            listed_version: 0,
            is_restoring: false,
            seen_version: 0,
            range_bytes: 0,
            resume_at: now,
            thaw_at: now,
            pause: PAUSE_MIN,
            owners_heard_at: now,
            failure: None,
        };
        copier.resize(FIRST_RANGE_BYTES);
        copier
    }

    /// Changes the most bytes per second.
    pub fn set_rate(&mut self, rate: u64) {
        self.rate = rate.max(1);
    }

    /// Turns on a deliberate bug.
    pub fn set_mutant(&mut self, mutant: Option<Mutant>) {
        self.mutant = mutant.filter(|_| cfg!(feature = "mutants"));
    }

    /// Whether a table is changing its mode. [`Self::poll`] is then due every few milliseconds.
    pub fn is_busy(&self) -> bool {
        !self.targets.is_empty()
    }

    /// Completes "the change of `table` waits for ...", if this node knows of an obstacle.
    pub fn waits_for(&self, view: &View, table: TableId) -> Option<String> {
        let target = self.targets.iter().find(|target| target.table == table)?;
        if self.is_restoring {
            return Some("the end of a restore".to_owned());
        }
        let failure = self.failure.as_ref().filter(|(of, _)| *of == table).map(|(_, why)| why.clone());
        view.replicas(target.horizon(view)).err().or(failure)
    }

    /// The next task, if one is due. No task may be in flight.
    pub fn poll(&mut self, now: Micros, view: &View) -> Option<Task> {
        self.list_targets(now, &view.schema);
        let (phase, task) = match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Idle if view.schema.version < self.seen_version => return None,
            Phase::Idle => self.thaw(now, view).or_else(|| self.probe(now, view))?,
            Phase::Freezing(_) if self.is_restoring => return None,
            Phase::Freezing(target) => {
                let task = target.store(&view.schema)?;
                (Phase::Freezing(target), task)
            }
            Phase::Copying(mut attempt) => {
                if self.is_restoring {
                    attempt.interrupt();
                }
                let task = attempt.poll(now, view);
                if !attempt.is_over() {
                    self.phase = Phase::Copying(attempt);
                    return task;
                }
                (Phase::Ending, self.conclude(now, &attempt).store(&view.schema)?)
            }
            Phase::Probing(..) | Phase::Ending => unreachable!("the copier is polled while a task is in flight"),
        };
        self.phase = phase;
        Some(task)
    }

    fn list_targets(&mut self, now: Micros, schema: &Schema) {
        if std::mem::replace(&mut self.listed_version, schema.version) == schema.version {
            return;
        }
        self.is_restoring = schema.unfinished_restore().is_some();
        let targets = schema.mode_changes().map(|(keyspace, table, change)| Target {
            keyspace: keyspace.name.clone(),
            name: table.name.clone(),
            table: table.id,
            group: keyspace.group_of(table),
            change,
        });
        self.targets = targets.collect();
        self.targets.sort_by_key(|target| target.table);
        self.turn.observe(now, &self.targets);
    }

    /// Ends the freeze of a range that no node copies: its owner is late or not heard, or is this node, which is idle.
    fn thaw(&mut self, now: Micros, view: &View) -> Option<(Phase, Task)> {
        let is_late = self.turn.is_owner_late(now);
        let is_absent = |owner: NodeId| is_late || owner == self.node || !view.persisted.contains_key(&owner);
        // A table that is being restored has no clients, and its restore fails if it changes.
        let mut served = self.targets.iter().filter(|target| Keyspace::staged_by(&target.keyspace).is_none());
        let abandoned = served.find_map(|target| {
            Some((target, target.change.frozen.map(|frozen| frozen.owner).filter(|owner| is_absent(*owner))?))
        });
        let Some((target, owner)) = abandoned.filter(|_| self.mutant != Some(Mutant::AbandonedRangeStaysFrozen)) else {
            self.owners_heard_at = now;
            return None;
        };
        if now < self.thaw_at || owner != self.node && now < self.owners_heard_at + OWNER_TIMEOUT {
            return None;
        }
        self.thaw_at = now + PAUSE_MIN;
        let thawed = target.at_next_step(ModeChange { frozen: None, ..target.change });
        Some((Phase::Ending, thawed.store(&view.schema)?))
    }

    /// Begins a step of the first table whose next replicas are all up. The table of the last failure comes last.
    fn probe(&self, now: Micros, view: &View) -> Option<(Phase, Task)> {
        let rank = view.persisted.keys().position(|node| *node == self.node)?;
        if self.is_restoring || now < self.resume_at || !self.turn.is_of(rank, view.persisted.len(), now) {
            return None;
        }
        let failed = self.failure.as_ref().map(|(table, _)| *table);
        let (earlier, later) = self.targets.split_at(self.targets.partition_point(|of| Some(of.table) <= failed));
        later.iter().chain(earlier).filter(|target| target.change.frozen.is_none()).find_map(|target| {
            let range = target.horizon(view);
            let replicas = view.replicas(range).ok()?;
            let request = PageRequest { from: target.start(), range, reshaped: view.topology.reshaped(), step: None };
            Some((Phase::Probing(target.clone(), range), Task::Pages(replicas, request)))
        })
    }

    /// Takes the result of the task in flight.
    pub fn on_result(&mut self, now: Micros, result: TaskResult) {
        match (std::mem::replace(&mut self.phase, Phase::Idle), result) {
            (Phase::Probing(target, range), TaskResult::Page(page)) => {
                let frozen = Some(Frozen { through: end_of_range(range, &page, self.range_bytes), owner: self.node });
                self.phase = Phase::Freezing(target.at_next_step(ModeChange { frozen, ..target.change }));
            }
            (Phase::Freezing(target), TaskResult::Executed(result)) => match self.has_stored(&result) {
                true => {
                    let bytes = self.range_bytes as usize;
                    // The time grows with each failure, so that a slow replica delays the change but does not prevent it.
                    let stall_max = STALL_MIN + self.pause;
                    let attempt = Attempt::new(now, target, self.seen_version, bytes, stall_max, self.mutant);
                    self.phase = Phase::Copying(Box::new(attempt));
                }
                false => self.resume_at = now + PAUSE_MIN,
            },
            (Phase::Probing(target, _) | Phase::Freezing(target), failed) => {
                self.fail(now, target.table, failed.into_obstacle());
            }
            (Phase::Copying(mut attempt), result) => {
                attempt.on_result(now, result);
                self.phase = Phase::Copying(attempt);
            }
            (Phase::Ending, TaskResult::Executed(result)) => {
                self.has_stored(&result);
            }
            // If the range stays frozen, the copier thaws it.
            (Phase::Ending, _) => self.thaw_at = now + PAUSE_MIN,
            (Phase::Idle, _) => unreachable!("the copier gets a result without a task"),
        }
    }

    /// Whether the transaction of a step has replaced the one before.
    fn has_stored(&mut self, result: &Blob) -> bool {
        let Ok(Outcome::Schema(change, version)) = decode_result(result).map(|result| result.outcome) else {
            return false;
        };
        self.seen_version = self.seen_version.max(version);
        change.kind != ChangeKind::Nothing
    }

    /// The step that ends `attempt`.
    fn conclude(&mut self, now: Micros, attempt: &Attempt) -> Target {
        let target = &attempt.target;
        let (converted, rows) = attempt.copied();
        invariant!(converted >= target.change.converted, "a converted range stays converted");
        invariant!(converted <= target.change.frozen.map(|frozen| frozen.through), "only a frozen range is converted");
        if converted > target.change.converted {
            self.turn.on_attempt((target.table, converted));
        }
        self.resume_at = attempt.began + Micros(attempt.bytes.saturating_mul(1_000_000) / self.rate);
        let was_too_large = attempt.is_late(now) || attempt.failure.is_some();
        self.resize(if was_too_large { self.range_bytes / 2 } else { self.range_bytes * 2 });
        match &attempt.failure {
            Some(why) => self.fail(now, target.table, why.clone()),
            None => {
                self.failure = None;
                self.pause = PAUSE_MIN;
            }
        }
        target.at_next_step(ModeChange { rows: target.change.rows + rows, converted, frozen: None, ..target.change })
    }

    /// However slow the cluster is, a range stays large enough for its copy to outweigh the rounds around it.
    fn resize(&mut self, bytes: u64) {
        let bytes = bytes.clamp(FIRST_RANGE_BYTES / 4, RANGE_BYTES_MAX);
        self.range_bytes = bytes.min(self.rate.div_ceil(RANGES_PER_SECOND));
    }

    fn fail(&mut self, now: Micros, table: TableId, obstacle: String) {
        self.failure = Some((table, obstacle));
        self.resume_at = self.resume_at.max(now + self.pause);
        self.pause = PAUSE_MAX.min(self.pause + self.pause);
    }
}

impl TaskResult {
    /// Completes "the change waits for ...", for the result of a task that has not succeeded.
    pub(super) fn into_obstacle(self) -> String {
        match self {
            Self::Failed(why) => format!("another attempt, because the last one failed: {why}"),
            _ => "another attempt, because a transaction of the last one timed out".to_owned(),
        }
    }
}

/// The token up to which `range` has about `bytes`. Tokens are hashes, so its first `page` predicts the rest.
fn end_of_range(range: Range, page: &Page, bytes: u64) -> Token {
    let mut found = 0;
    for (at, value) in &page.entries {
        found += size_of_entry(at, value);
        if found >= bytes {
            return at.key.routing.token;
        }
    }
    let Some(next) = &page.next else { return range.end };
    let start = range.start.map_or(i128::from(i64::MIN) - 1, |start| start.0.into());
    let pages = (bytes / found.max(1)).clamp(1, PAGES_MAX);
    let end = start + (i128::from(next.key.routing.token.0) - start) * i128::from(pages);
    i64::try_from(end).map_or(range.end, |end| Token(end).min(range.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many milliseconds an attempt may take if its first page comes after `millis`.
    fn time_allowed(millis: u64) -> Option<u64> {
        let frozen = Some(Frozen { through: Token(0), owner: NodeId(1) });
        let change = ModeChange { step: 1, rows: 0, converted: None, frozen };
        let target = Target { keyspace: "k".to_owned(), name: "t".to_owned(), table: TableId(64), group: 3, change };
        let page = Page { entries: Vec::new(), next: Some(target.start()) };
        let mut attempt = Attempt::new(Micros(0), target, 1, 1 << 20, STALL_MIN, None);
        attempt.on_result(Micros::from_millis(millis), TaskResult::Page(page.clone()));
        attempt.on_result(Micros::from_millis(millis + 100), TaskResult::Page(page));
        (0..10_000).find(|millis| attempt.is_late(Micros::from_millis(*millis)))
    }

    #[test]
    fn an_attempt_copies_for_at_least_as_long_as_it_has_prepared() {
        assert_eq!([20, 250, 900].map(time_allowed), [Some(500), Some(500), Some(1800)]);
    }
}
