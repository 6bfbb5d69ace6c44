//! Runs the plan of a page on each partition of a range, at the replica. [`crate::result::run`] describes the data.

use super::collect::Reads;
use super::direct::{Direct, End, Pass};
use super::meter::Meter;
use super::returned;
use super::slots::Slots;
use crate::BodyKind;
use crate::grouping::{Grouping, Groups, Values};
use crate::index::RowTerms;
use crate::nearest::{Leaders, Ranking};
use crate::plan::{Part, Plan, Returning};
use crate::result::{Portion, run};
use crate::row::seconds_of;
use crate::scan::Combined;
use cql_value::encoding::{put_bytes, put_nullable};
use protocol::{Blob, Key, PartitionReader, RangeReader, Ranked, Timestamp, VectorQuery, invariant};

/// A partition whose selected rows are larger is left to a read of its own, so that a reply stays small.
const PORTION_BYTES_MAX: usize = 512 << 10;

/// What a replica makes of the selected rows.
enum Reduction {
    /// The replica returns the rows as they are.
    None,
    /// The aggregates of the rows that are not in the data yet.
    Aggregates(Combined),
    Groups(Grouping),
    Nearest(Leaders),
}

pub(super) struct PageReader<'a> {
    selector: Selector<'a>,
    reduction: Reduction,
    /// How many more rows or groups the page can use. One beyond it shows that another page follows.
    wanted: usize,
    counts_rows: bool,
    out: Vec<u8>,
}

/// Runs the plan on any partition.
struct Selector<'a> {
    reads: Reads<'a>,
    direct: Option<Direct>,
    is_metered: bool,
    at: Timestamp,
    /// The number of values in a selected row.
    columns: usize,
    /// The most rows of one partition that the page can use, and the bytes after which a portion takes no further one.
    rows_max: usize,
    budget: usize,
}

impl Selector<'_> {
    /// The first selected rows of a partition; `None` if the plan fails. The partition's own read then reports why.
    fn select(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> Option<Portion> {
        let mut selected = Vec::new();
        let mut count = 0;
        let end = self.select_directly(key, rows, |clustering, values| {
            let size: usize = values.iter().flatten().map(|value| value.len()).sum();
            if count == self.rows_max || selected.len() >= self.budget || selected.len() + size > PORTION_BYTES_MAX {
                return false;
            }
            put_bytes(&mut selected, clustering);
            for value in values {
                put_nullable(&mut selected, *value);
            }
            count += 1;
            true
        });
        match end {
            End::Complete => Some(Portion { columns: self.columns, rows: selected, resume: None }),
            End::After(last) => Some(Portion { columns: self.columns, rows: selected, resume: Some(last) }),
            End::Declined => self.execute(key, rows),
        }
    }

    /// Passes as many selected rows as it can to `take`. It declines only if the plan fails.
    fn select_each(
        &mut self,
        key: &Key,
        rows: &mut dyn PartitionReader,
        mut take: impl FnMut(&[u8], &[Option<&[u8]>]) -> bool,
    ) -> End {
        let end = self.select_directly(key, rows, &mut take);
        if !matches!(end, End::Declined) {
            return end;
        }
        let Some(portion) = self.execute(key, rows) else { return End::Declined };
        let mut last = None;
        for row in portion.rows() {
            if !take(row.clustering, &row.values().collect::<Values<'_>>()) {
                return last.map_or(End::Declined, |last: &[u8]| End::After(last.to_vec()));
            }
            last = Some(row.clustering);
        }
        portion.resume.map_or(End::Complete, End::After)
    }

    fn select_directly(
        &self,
        key: &Key,
        rows: &mut dyn PartitionReader,
        take: impl FnMut(&[u8], &[Option<&[u8]>]) -> bool,
    ) -> End {
        let Self { reads, at, .. } = self;
        let pass = Pass {
            plan: reads.plan(),
            terms: reads.term.as_ref(),
            key,
            now: seconds_of(*at),
            visited: &reads.visited,
            live: None,
        };
        self.direct.as_ref().map_or(End::Declined, |direct| direct.select(&pass, rows, take))
    }

    /// Runs the plan as a transaction would.
    fn execute(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> Option<Portion> {
        self.reads.aim_at(key);
        let data = self.reads.collect(key, rows, self.at);
        let mut slots = Slots::of_one_key(self.reads.plan(), &data, self.at)?;
        slots.meter = Meter::new(self.is_metered);
        let portion = returned::portion(self.reads.plan(), &slots)?;
        (slots.meter.check().is_ok() && portion.rows.len() <= PORTION_BYTES_MAX).then_some(portion)
    }

    /// Whether the plan limits the rows of each partition. The coordinator must then count them.
    fn limits_partitions(&self) -> bool {
        let steps = &self.reads.plan().steps;
        steps.reads[0].limit.is_some() || matches!(steps.returning, Returning::Rows { per_partition: Some(_), .. })
    }

    /// The id of the column whose values the plan returns at `position`, if each row stores its own.
    fn regular_column(&self, position: usize) -> Option<u16> {
        let Plan { tables, steps } = self.reads.plan();
        let Returning::Rows { items, .. } = &steps.returning else { return None };
        let item = items.get(position).filter(|item| item.function.is_none() && item.part == Part::Whole)?;
        let table = &tables[steps.keys[0].table];
        let column =
            table.columns.get(item.column.filter(|at| *at >= table.partition_count + table.clustering_count)?)?;
        (!column.is_static).then_some(column.id)
    }
}

impl<'a> PageReader<'a> {
    /// Returns `None` unless `body` is the read of one partition for a page.
    pub(super) fn of(body: &'a Blob, at: Timestamp) -> Option<Self> {
        let (mut reduction, kind, bytes) = if body.kind == BodyKind::Ranked.tag() {
            let (ranking, kind, bytes) = Ranking::open(&body.bytes)?;
            (Reduction::Nearest(Leaders::new(ranking)), kind, bytes)
        } else if body.kind == BodyKind::Grouped.tag() {
            let (grouping, kind, bytes) = Grouping::open(&body.bytes)?;
            (Reduction::Groups(grouping), kind, bytes)
        } else {
            (Reduction::None, body.kind, &body.bytes[..])
        };
        let (term, bytes) = if kind == BodyKind::Plan.tag() {
            (None, bytes)
        } else {
            RowTerms::open(kind, bytes).map(|(term, bytes)| (Some(term), bytes))?
        };
        let plan = Plan::decode(bytes, body.version)?;
        let ([key], [read], Returning::Rows { items, limit, page: Some(page), .. }) =
            (&*plan.steps.keys, &*plan.steps.reads, &plan.steps.returning)
        else {
            return None;
        };
        if let Some(aggregates) = Combined::in_parts(items, &plan.tables[key.table]) {
            reduction = Reduction::Aggregates(aggregates);
        }
        let wanted = match &reduction {
            Reduction::Groups(grouping) => grouping.wanted,
            _ => limit.unwrap_or(u32::MAX).min(page.rows.saturating_add(1)),
        };
        let counts_rows = page.counts_rows;
        let selector = Selector {
            direct: Direct::of(&plan),
            is_metered: body.version & crate::PLAN_METERED != 0,
            at,
            columns: items.len(),
            rows_max: limit.unwrap_or(u32::MAX).min(page.rows) as usize,
            budget: read.budget.map_or(usize::MAX, |budget| budget as usize),
            reads: Reads::of(plan, term, None),
        };
        Some(Self { selector, reduction, wanted: wanted as usize, counts_rows, out: Vec::new() })
    }

    fn put_aggregates(&mut self) {
        if let Reduction::Aggregates(aggregates) = &mut self.reduction
            && let Some(values) = aggregates.take_part()
        {
            run::put_aggregates(&mut self.out, &values);
        }
    }

    fn put_rows(&mut self, key: &Key, portion: &Portion) {
        if portion.rows.is_empty() && portion.resume.is_none() {
            return;
        }
        self.put_aggregates();
        self.wanted = self.wanted.saturating_sub(portion.rows().count());
        run::put_rows(&mut self.out, &key.partition, portion);
    }
}

impl RangeReader for PageReader<'_> {
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool {
        let columns = self.selector.columns;
        let portion = match &mut self.reduction {
            Reduction::Aggregates(aggregates) if !self.selector.limits_partitions() => {
                let end = self.selector.select_each(key, rows, |_, values| {
                    add_row(aggregates, values.iter().copied());
                    true
                });
                match end {
                    End::Complete => return true,
                    End::After(last) => Portion { columns, rows: Vec::new(), resume: Some(last) },
                    End::Declined => return false,
                }
            }
            Reduction::Groups(grouping) => {
                let mut groups = Groups::new(grouping, columns, self.wanted);
                let end = self.selector.select_each(key, rows, |clustering, values| groups.add(clustering, values));
                let Some(groups) = groups.finish(matches!(end, End::Complete)) else { return false };
                if !groups.rows.is_empty() {
                    self.wanted = self.wanted.saturating_sub(groups.rows().count());
                    run::put_groups(&mut self.out, &key.partition, &groups);
                }
                return true;
            }
            reduction => {
                let Some(mut portion) = self.selector.select(key, rows) else { return false };
                match reduction {
                    Reduction::Nearest(leaders) => leaders.prune(&mut portion),
                    Reduction::Aggregates(aggregates) if portion.resume.is_none() => {
                        for row in portion.rows() {
                            add_row(aggregates, row.values());
                        }
                        return true;
                    }
                    _ => {}
                }
                portion
            }
        };
        self.put_rows(key, &portion);
        true
    }

    fn size(&self) -> usize {
        self.out.len()
    }

    fn is_satisfied(&self) -> bool {
        self.wanted == 0
    }

    fn uses_row_index(&self) -> bool {
        self.selector.reads.term.is_some()
    }

    fn take(&mut self) -> Vec<u8> {
        self.put_aggregates();
        if let Reduction::Nearest(leaders) = &mut self.reduction {
            leaders.restart();
        }
        if self.counts_rows {
            run::put_rows_read(&mut self.out, self.selector.reads.visited.take());
        }
        std::mem::take(&mut self.out)
    }

    fn vector_query(&self) -> Option<VectorQuery> {
        let Reduction::Nearest(Leaders { ranking, .. }) = &self.reduction else { return None };
        Some(ranking.query(self.selector.regular_column(ranking.position)?))
    }

    fn rank(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> Ranked {
        let (Reduction::Nearest(leaders), Some(portion)) = (&self.reduction, self.selector.select(key, rows)) else {
            return Ranked::Unknown;
        };
        let rank = portion.rows().next().and_then(|row| leaders.ranking.rank(row.values()));
        rank.map_or(Ranked::Rejected, Ranked::Selected)
    }
}

fn add_row<'v>(aggregates: &mut Combined, values: impl Iterator<Item = Option<&'v [u8]>>) {
    let added = aggregates.take_row(values);
    invariant!(added.is_ok(), "the sums that are computed in parts wrap around");
}
