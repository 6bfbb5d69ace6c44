//! Writes the row, range and partition tombstones of a version 2 plan.

use super::candidate::{Deleted, Stamp, Time};
use super::stored::{RowId, Stored};
use super::{Building, invalid};
use crate::plan::{FEW_ROWS, Header, Plan, PlanWrite, RETAINED_MAX, Slice, WriteKind};
use crate::row::{RangeWrite, Retention};
use cql_value::error::Error;
use std::collections::BTreeMap;

/// The timestamp of a deletion in BEGIN TRANSACTION, which precedes the transaction's assignments.
const BEFORE_ASSIGNMENTS: Time = Time::MIN;

/// The deletions of a plan.
#[derive(Default)]
pub(in crate::semantics) struct Deletions<'p> {
    partitions: BTreeMap<usize, Deleted>,
    rows: BTreeMap<RowId<'p>, Deleted>,
    ranges: BTreeMap<usize, Vec<(&'p [Slice<'p>], Deleted)>>,
}

impl<'p> Deletions<'p> {
    /// Which rows the plan deletes, whatever the timestamps.
    pub(in crate::semantics) fn of(plan: &'p Plan<'p>) -> Self {
        let mut deletions = Self::default();
        for write in &plan.steps.writes {
            deletions.add(plan, write, Deleted { own: Some(Time::MAX), stored: Some(Time::MAX) });
        }
        deletions
    }

    /// Whether a deletion covers a row that is not the static one.
    pub(in crate::semantics) fn has(&self, row: RowId<'_>) -> bool {
        self.covering(row, false).own.is_some()
    }

    fn add(&mut self, plan: &'p Plan<'p>, write: &'p PlanWrite<'p>, deleted: Deleted) {
        let add = |known: &mut Deleted| *known = known.and(deleted);
        match write.kind {
            WriteKind::Update | WriteKind::Insert => {}
            WriteKind::DeleteRow => add(self.rows.entry((write.key, &write.clustering)).or_default()),
            WriteKind::DeletePartition => add(self.partitions.entry(write.key).or_default()),
            WriteKind::DeleteFound(read) => {
                self.ranges.entry(write.key).or_default().push((&plan.steps.reads[read].slices, deleted));
            }
        }
    }

    /// What the deletions remove from a row. Only a partition deletion covers the static row.
    pub(super) fn covering(&self, row @ (key, clustering): RowId<'_>, is_static: bool) -> Deleted {
        let partition = self.partitions.get(&key).copied().unwrap_or_default();
        if is_static {
            return partition;
        }
        let covers = |slices: &[Slice<'_>]| {
            let started = slices.partition_point(|slice| slice.start() <= clustering);
            slices[..started].last().is_some_and(|slice| slice.reaches(clustering))
        };
        let ranges = self.ranges.get(&key).into_iter().flatten().filter(|(slices, _)| covers(slices));
        ranges.map(|(_, deleted)| deleted).chain(self.rows.get(&row)).copied().fold(partition, Deleted::and)
    }
}

impl<'p> Building<'p> {
    /// Writes the tombstones of all DELETEs of rows. Fails if a partition has too many retained tombstones.
    pub(super) fn tombstones(&mut self, header: &Header, stored: &Stored<'_>) -> Result<Deletions<'p>, Error> {
        let mut deletions = Deletions::default();
        for write in &self.plan.steps.writes {
            if matches!(write.kind, WriteKind::Update | WriteKind::Insert) {
                continue;
            }
            let stamp = self.stamp(write);
            let deleted = Deleted { own: Some(self.deletion_time(header, write, stamp)), stored: Some(stamp.reach()) };
            deletions.add(self.plan, write, deleted);
            let retention = write.shown.map(|timestamp| Retention { timestamp, until: stamp.until });
            self.check_retained(write, stored)?;
            self.tombstone(write, retention);
            if write.keeps_deletions {
                self.keep(write, stamp, stored);
            }
        }
        Ok(deletions)
    }

    /// Adds a retained tombstone at the executeAt. The plain one is needed too, for values with a later write time.
    fn keep(&mut self, write: &PlanWrite<'p>, stamp: Stamp, stored: &Stored<'_>) {
        if matches!(write.kind, WriteKind::DeleteFound(_)) && stored.full.contains_key(&write.key) {
            let table = &self.plan.tables[self.plan.steps.keys[write.key].table].name;
            let warning = format!(
                "the rows are deleted, but the deletion is not kept: this partition of {table} already retains \
                 {RETAINED_MAX} range deletions"
            );
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
            return;
        }
        self.tombstone(write, Some(Retention { timestamp: self.at.hlc().0.cast_signed(), until: stamp.until }));
    }

    fn tombstone(&mut self, write: &PlanWrite<'p>, retention: Option<Retention>) {
        match write.kind {
            WriteKind::DeleteRow if retention.is_some() => {
                let row = self.row(write.key, &write.clustering);
                row.retention = row.retention.max(retention);
            }
            WriteKind::DeletePartition if retention.is_some() => {
                self.partition(write.key).ranges.push(RangeWrite { start: Vec::new(), end: None, retention });
            }
            // A few row tombstones cost less than a range tombstone, which every read of the partition must search.
            WriteKind::DeleteFound(read) if retention.is_some() || self.slots.rows(read).len() > FEW_ROWS as usize => {
                let ranges = self.plan.steps.reads[read].slices.iter().map(Slice::deleted_range);
                let ranges = ranges.map(|(start, end)| RangeWrite { start, end, retention });
                self.partition(write.key).ranges.extend(ranges);
            }
            _ => self.deletion(write),
        }
    }

    /// Refuses a further retained tombstone in a full header, unless it supersedes all others.
    fn check_retained(&self, write: &PlanWrite<'_>, stored: &Stored<'_>) -> Result<(), Error> {
        let Some(newest) = stored.full.get(&write.key) else { return Ok(()) };
        let table = &self.plan.tables[self.plan.steps.keys[write.key].table].name;
        if write.needs_retention {
            return Err(invalid(format!(
                "this partition of {table} already retains {RETAINED_MAX} range deletions; delete rows by their full \
                 key, wait for the table's gc_grace_seconds, or set keep_deletions = false"
            )));
        }
        let Some(timestamp) = write.shown else { return Ok(()) };
        if write.kind == WriteKind::DeleteRow || write.kind == WriteKind::DeletePartition && timestamp >= *newest {
            return Ok(());
        }
        Err(invalid(format!(
            "this partition of {table} already retains {RETAINED_MAX} range deletions with USING TIMESTAMP; \
             delete without the timestamp, or wait for the table's gc_grace_seconds"
        )))
    }

    /// The timestamp up to which a DELETE of rows covers the plan's other writes.
    fn deletion_time(&self, header: &Header, write: &PlanWrite<'_>, stamp: Stamp) -> Time {
        if header.is_transaction {
            BEFORE_ASSIGNMENTS
        } else if self.plan.steps.is_dated_before_writes(write) {
            BEFORE_ASSIGNMENTS + 1
        } else {
            stamp.time
        }
    }
}
