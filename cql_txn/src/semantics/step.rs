//! Runs one statement of a [`crate::program`] on the program's working set.

mod each_row;

pub(crate) use each_row::{EachRow, Expiries};

use super::derive::{self, NoKey, Rows};
use super::size::{self, Failure};
use super::slots::Slots;
use super::{collect, execute, unreadable};
use crate::expr::{Builtin, Evaluator, Expr};
use crate::overflow::{self, OnOverflow, Warnings};
use crate::plan::{Derived, Fetched, Op, Plan, PlanWrite, Read, ReadMode, Value, fetched_of};
use crate::program::{Statement, ViewsAndImages, WorkingSet};
use crate::row::{Depth, Selection};
use cql_value::encoding::put_nullable;
use cql_value::error::Error;
use protocol::{Bytes, Execution, Key};
use std::collections::{BTreeMap, BTreeSet};

struct Step<'s> {
    statement: &'s Statement,
    plan: Plan<'s>,
    /// For each key of the plan. A placeholder stays one if its statement has no key.
    keys: Vec<(Key, Bytes)>,
    /// The derived keys so far, by their index.
    derived: BTreeMap<usize, Result<Rows, NoKey>>,
    /// For each read, its rows.
    data: Vec<Vec<u8>>,
    /// The overflows in the derived keys.
    wrapped: Warnings,
    /// See [`Expiries::columns`].
    expiries: Vec<(u16, u64)>,
    /// See [`Slots::copies_empty`].
    copies_empty: bool,
}

/// Returns the statement's result, and its writes, which are not applied yet.
pub(crate) fn run(
    statement: &Statement,
    views_and_images: &ViewsAndImages,
    working_set: &mut WorkingSet,
    is_read_later: bool,
) -> Result<Execution, Failure> {
    let plan = statement.decode().ok_or_else(|| unreadable(&statement.plan))?;
    Step::new(statement, plan).run(views_and_images, working_set, is_read_later)
}

/// The cells that `read` uses.
fn selection_of(plan: &Plan<'_>, read: &Read<'_>) -> Selection {
    let table = &plan.tables[plan.steps.keys[read.key].table];
    let key_count = table.partition_count + table.clustering_count;
    let mut selection = Selection::default();
    // Every copy has the times of the row itself, and its clustering values as written.
    for (what, column) in read.columns.iter().map(fetched_of).filter(|(_, column)| *column >= key_count) {
        let depth = match what {
            Fetched::Cells => Depth::WHOLE,
            _ if read.mode == ReadMode::Stored => Depth::OWN_VALUE,
            Fetched::Value => Depth::WHOLE,
            Fetched::WriteTime | Fetched::TimeToLive => Depth::TIMES,
        };
        selection.add(table.columns[column].id, depth);
    }
    selection
}

/// The error for a write whose row does not exist, if it calculates a number or text of a strict table.
/// Dropping such a write would commit the other half of a transfer.
fn strict_arithmetic(plan: &Plan<'_>, write: &PlanWrite<'_>) -> Option<Error> {
    let table = &plan.tables[plan.steps.keys[write.key].table];
    if table.on_overflow != OnOverflow::Fail {
        return None;
    }
    let is_arithmetic = |expr: &Expr| match expr {
        Expr::Call(Builtin::Convert(..), _) => false,
        Expr::Call(function, _) => function.operation().is_some(),
        _ => false,
    };
    write.assignments.iter().find_map(|assignment| {
        let column = &table.columns[assignment.column];
        let operation = match (assignment.op, &assignment.value) {
            (Op::Add | Op::Subtract, _) if !column.ty.is_open() => assignment.op.sign(),
            (_, Value::Computed(index)) if plan.steps.logic.as_ref()?.values[*index].has(&is_arithmetic) => {
                "the assignment"
            }
            _ => return None,
        };
        Some(overflow::missing_value(&format!("{}.{}", table.name, column.name), operation))
    })
}

impl<'s> Step<'s> {
    fn new(statement: &'s Statement, plan: Plan<'s>) -> Self {
        let keys = plan.steps.keys.iter().map(|key| (statement.key(&plan, key), Bytes::default())).collect();
        let data = vec![Vec::new(); plan.steps.reads.len()];
        Self {
            statement,
            plan,
            keys,
            derived: BTreeMap::new(),
            data,
            wrapped: Warnings::default(),
            expiries: Vec::new(),
            copies_empty: false,
        }
    }

    fn run(
        mut self,
        views_and_images: &ViewsAndImages,
        working_set: &mut WorkingSet,
        is_read_later: bool,
    ) -> Result<Execution, Failure> {
        self.read(working_set)?;
        self.skip_unmatched(working_set);
        self.aim_writes();
        for write in self.plan.steps.writes.iter().filter(|write| self.failure(write.key).is_none()) {
            views_and_images.declare_rows(&self.plan, write, &self.keys[write.key].0, working_set);
        }
        // A statement without reads has now declared every row that it needs, and the guess starts again once it has them.
        if !is_read_later && self.plan.steps.reads.is_empty() && working_set.awaits_scout() {
            return Ok(Execution { writes: Vec::new(), result: crate::result::void(&[]) });
        }
        self.execute(working_set)
    }

    fn failure(&self, key: usize) -> Option<&NoKey> {
        self.derived.get(&key)?.as_ref().err()
    }

    /// For each read, whether its rows decide what else the program must declare. The clustering key of a write that
    /// reads nothing does not.
    fn decisive_reads(&self) -> Vec<bool> {
        let mut is_read = vec![false; self.keys.len()];
        for read in self.plan.steps.reads.iter().filter(|read| !read.slices.is_empty()) {
            is_read[read.key] = true;
        }
        let mut is_decisive = vec![false; self.data.len()];
        let guessed =
            self.statement.derived.iter().filter(|key| is_read[key.key] || key.partition.iter().any(Expr::has_input));
        for (read, _) in guessed.flat_map(|key| &key.inputs) {
            is_decisive[*read] = true;
        }
        is_decisive
    }

    /// Makes the reads, each once its key is known.
    fn read(&mut self, working_set: &mut WorkingSet) -> Result<(), Failure> {
        let mut depths = vec![0; self.keys.len()];
        for derived in &self.statement.derived {
            depths[derived.key] = derived.depth;
        }
        let is_decisive = if self.data.is_empty() { Vec::new() } else { self.decisive_reads() };
        let mut evaluator = Evaluator::of_plan(working_set.meter.left());
        let mut bytes = 0;
        for depth in 0..=depths.iter().copied().max().unwrap_or(0) {
            if depth > 0 {
                self.derive(depth, &mut evaluator, working_set);
            }
            for (index, is_decisive) in is_decisive.iter().enumerate() {
                if depths[self.plan.steps.reads[index].key] == depth {
                    self.data[index] = self.rows_of(index, *is_decisive, working_set)?;
                    bytes += self.data[index].len();
                    size::check(bytes)?;
                    working_set.meter.check()?;
                }
            }
        }
        self.wrapped = evaluator.warnings;
        for write in &self.plan.steps.writes {
            let (key, _) = &self.keys[write.key];
            if !key.partition.is_empty() {
                working_set.declare(key, None);
            }
        }
        Ok(())
    }

    fn derive(&mut self, depth: u8, evaluator: &mut Evaluator, working_set: &mut WorkingSet) {
        let slots = Slots::of_reads(&self.plan, &self.data, working_set.at, working_set.meter.clone());
        let due = self.statement.derived.iter().filter(|derived| derived.depth == depth);
        let computed =
            Vec::from_iter(due.map(|derived| (derived.key, derive::compute(&self.plan, derived, &slots, evaluator))));
        working_set.meter = slots.meter;
        for (index, computed) in computed {
            if let Some(partition) = computed.partition {
                self.plan.steps.keys[index].partition = partition.into();
                self.keys[index].0 = self.statement.key(&self.plan, &self.plan.steps.keys[index]);
            }
            self.derived.insert(index, computed.rows);
        }
    }

    fn rows_of(&mut self, index: usize, is_decisive: bool, working_set: &mut WorkingSet) -> Result<Vec<u8>, Error> {
        let read = &mut self.plan.steps.reads[index];
        match self.derived.get(&read.key) {
            Some(Ok(rows)) => rows.aim_read(read),
            Some(Err(_)) => return Ok(Vec::new()),
            None => {}
        }
        let read = &self.plan.steps.reads[index];
        let (key, _) = &self.keys[read.key];
        if read.mode == ReadMode::Retained {
            let Some(newest) = working_set.newest_if_full(key) else { return Ok(Vec::new()) };
            // One row, with an empty clustering key.
            let mut out = vec![1, 0];
            put_nullable(&mut out, Some(&newest));
            return Ok(out);
        }
        let at = working_set.at;
        let mut reader = working_set.reader(key, selection_of(&self.plan, read), read.limit, is_decisive);
        let rows = collect::collect_one(&self.plan, read, key, &mut reader, at);
        rows.ok_or_else(crate::program::damaged)
    }

    /// Drops each UPDATE or DELETE by a unique value that no row has. Only such a write takes its key directly from an index.
    fn skip_unmatched(&mut self, working_set: &WorkingSet) {
        let keys = &self.statement.derived;
        if keys.is_empty() {
            return;
        }
        let entries = BTreeSet::from_iter(
            keys.iter().filter(|key| key.indexed.is_some() || !key.index_columns.is_empty()).map(|key| key.key),
        );
        let is_lookup =
            |key: &&Derived| key.inputs.iter().any(|(read, _)| entries.contains(&self.plan.steps.reads[*read].key));
        let mut lookups = BTreeSet::from_iter(keys.iter().filter(is_lookup).map(|key| key.key));
        let mut unmatched = BTreeSet::new();
        // The entry of an index may name a row that has ended with a dropped column, so the row itself is read.
        for (read, rows) in self.plan.steps.reads.iter().zip(&self.data).filter(|(read, _)| lookups.remove(&read.key)) {
            let has_row = rows.first().is_some_and(|count| *count > 0);
            if !has_row && !working_set.has_missed(&self.keys[read.key].0) {
                unmatched.insert(read.key);
            }
        }
        unmatched.retain(|key| !matches!(self.failure(*key), Some(NoKey::Failed(_))));
        for write in &self.plan.steps.writes {
            if unmatched.contains(&write.key)
                && let Some(error) = strict_arithmetic(&self.plan, write)
            {
                // The write stays, so that it fails if its branch is taken.
                unmatched.remove(&write.key);
                self.derived.insert(write.key, Err(NoKey::Impossible(error)));
            }
        }
        if unmatched.is_empty() {
            return;
        }
        let steps = &mut self.plan.steps;
        let mut writes = steps.writes.iter();
        for statement in steps.logic.iter_mut().flat_map(|logic| &mut logic.statements) {
            let own = writes.by_ref().take(statement.writes as usize);
            statement.writes = own.filter(|write| !unmatched.contains(&write.key)).count() as u32;
        }
        steps.writes.retain(|write| !unmatched.contains(&write.key));
    }

    /// Gives the writes their rows, and one index to the keys that have turned out equal.
    fn aim_writes(&mut self) {
        if self.derived.is_empty() {
            return;
        }
        let mut first = BTreeMap::new();
        let mut same = Vec::with_capacity(self.keys.len());
        for (index, (key, _)) in self.keys.iter().enumerate() {
            same.push(if self.failure(index).is_some() { index } else { *first.entry(key).or_insert(index) });
        }
        let Plan { tables, steps } = &mut self.plan;
        for write in &mut steps.writes {
            if let Some(Ok(rows)) = self.derived.get(&write.key) {
                rows.aim_write(write, &tables[steps.keys[write.key].table]);
            }
            write.key = same[write.key];
        }
        for read in &mut steps.reads {
            read.key = same[read.key];
        }
    }

    fn execute(&self, working_set: &mut WorkingSet) -> Result<Execution, Failure> {
        let mut of_reads = BTreeMap::from_iter(self.derived.iter().filter_map(|(key, rows)| match rows {
            Err(NoKey::Failed(error)) => Some((*key, error)),
            _ => None,
        }));
        for write in &self.plan.steps.writes {
            of_reads.remove(&write.key);
        }
        if let Some((_, error)) = of_reads.pop_first() {
            return Err(error.clone().into());
        }
        // The statements of a batch may assign the same cell.
        let is_batch = self.plan.steps.header.as_ref().is_some_and(|header| !header.is_transaction);
        let check = |applying: &Plan<'_>| match applying.steps.writes.iter().find_map(|write| self.failure(write.key)) {
            Some(NoKey::Impossible(error) | NoKey::Failed(error)) => Err(error.clone()),
            None if self.derived.is_empty() || is_batch => Ok(()),
            None => derive::refuse_overlap(applying),
        };
        let mut slots = Slots::of_reads(&self.plan, &self.data, working_set.at, working_set.meter.clone());
        // Each element takes more than a byte, and the writes are limited to megabytes.
        slots.list_offset = working_set.written_bytes() as i32;
        slots.expiries = &self.expiries;
        slots.copies_empty = self.copies_empty;
        let version = self.statement.plan.version & !crate::PLAN_CAPTURED;
        let execution = execute::run_on(
            &self.plan,
            version,
            &slots,
            working_set.at,
            &self.keys,
            Some(&check),
            self.wrapped.clone(),
        );
        working_set.meter = slots.meter;
        working_set.meter.check()?;
        execution
    }
}
