//! Runs the statement of a job on one row at a time. `bind/job.rs` describes its plan.

use super::{Step, selection_of};
use crate::plan::{EXPIRIES, Filter, Plan, Returning, Slice, Slices};
use crate::program::{Statement, ViewsAndImages, WorkingSet, damaged};
use crate::row::{Selection, seconds_of};
use crate::semantics::size::Failure;
use crate::semantics::slots::Slots;
use crate::semantics::{collect, returned};
use protocol::{Bytes, Key};

/// A job's statement, decoded once for all rows of a batch.
pub(crate) struct EachRow<'s> {
    statement: &'s Statement,
    plan: Plan<'s>,
    filters: Vec<Filter<'s>>,
    /// The cells of the walked table that any of its reads uses.
    pub(crate) selection: Selection,
}

/// When the values that a statement writes for one row expire, in seconds since 1970.
#[derive(Default)]
pub(crate) struct Expiries {
    /// For all of them.
    pub(crate) row: Option<u64>,
    /// By their id, the columns whose values expire sooner.
    pub(crate) columns: Vec<(u16, u64)>,
    /// Whether the default TTL of the written table applies too.
    pub(crate) keeps_default: bool,
}

impl<'s> EachRow<'s> {
    pub(crate) fn of(statement: &'s Statement) -> Option<Self> {
        let mut plan = statement.decode()?;
        let Returning::Rows { filters, .. } = std::mem::replace(&mut plan.steps.returning, Returning::Nothing) else {
            return None;
        };
        let table_of = |key: usize| plan.steps.keys[key].table;
        let walked = table_of(plan.steps.reads.first()?.key);
        let mut selection = Selection::default();
        for read in plan.steps.reads.iter().filter(|read| table_of(read.key) == walked) {
            selection.extend(&selection_of(&plan, read));
        }
        Some(Self { statement, plan, filters, selection })
    }

    pub(crate) fn has_filters(&self) -> bool {
        !self.filters.is_empty()
    }

    /// Turns to a row. Returns whether it passes the filters, or `None` if it does not exist.
    pub(crate) fn test(
        &mut self,
        key: &Key,
        clustering: &[u8],
        working_set: &mut WorkingSet,
    ) -> Result<Option<bool>, Failure> {
        let steps = &mut self.plan.steps;
        steps.keys[steps.reads[0].key].partition = key.partition.to_vec().into();
        steps.reads[0].slices = Slices::One(Slice::Prefix(clustering.to_vec().into()));
        let at = working_set.at;
        let mut reader = working_set.reader(key, self.selection.clone(), None, false);
        let data =
            [collect::collect_one(&self.plan, &self.plan.steps.reads[0], key, &mut reader, at).ok_or_else(damaged)?];
        let slots = Slots::of_reads(&self.plan, &data, at, working_set.meter.clone());
        let row = slots.rows(0).next();
        let passes = row.map(|row| self.filters.iter().all(|filter| returned::passes(&slots, 0, row, filter)));
        working_set.meter = slots.meter;
        working_set.meter.check()?;
        Ok(passes)
    }

    /// The writes for the row of the last [`Self::test`]. Without `expiries`, the statement sets its own TTL.
    pub(crate) fn writes(
        &self,
        expiries: Option<Expiries>,
        views_and_images: &ViewsAndImages,
        working_set: &mut WorkingSet,
    ) -> Result<Vec<(Key, Bytes)>, Failure> {
        let mut step = Step { copies_empty: true, ..Step::new(self.statement, self.plan.clone()) };
        if let Some(expiries) = expiries {
            let now = seconds_of(working_set.at);
            for write in &mut step.plan.steps.writes {
                let end = write.expiry(now).filter(|_| expiries.keeps_default).into_iter().chain(expiries.row).min();
                write.ttl = end.map(|end| match u32::try_from(end) {
                    Ok(second) if EXPIRIES.contains(&second) => second,
                    _ => end.saturating_sub(now).clamp(1, u64::from(EXPIRIES.start) - 1) as u32,
                });
            }
            step.expiries = expiries.columns;
        }
        Ok(step.run(views_and_images, working_set, true)?.writes)
    }
}
