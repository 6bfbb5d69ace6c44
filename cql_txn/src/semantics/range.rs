//! Runs the plan of a page on each partition of a range, at the replica. [`crate::result::run`] describes the data.

use super::collect::Reads;
use super::meter::Meter;
use super::returned;
use super::slots::Slots;
use crate::BodyKind;
use crate::index::RowTerms;
use crate::nearest::{Leaders, Ranking};
use crate::plan::{Plan, Returning};
use crate::result::{Portion, run};
use crate::scan::Combined;
use protocol::{Blob, Key, PartitionReader, RangeReader, Timestamp};

/// A partition whose selected rows are larger is left to a read of its own, so that a reply stays small.
const PORTION_BYTES_MAX: usize = 512 << 10;

pub(super) struct PageReader<'a> {
    reads: Reads<'a>,
    /// Present for a vector search.
    leaders: Option<Leaders>,
    is_metered: bool,
    at: Timestamp,
    /// The aggregates of the rows that are not in `out` yet, if they can be computed in parts.
    aggregates: Option<Combined>,
    /// How many more rows the page can use. One beyond it shows that another page follows.
    wanted: usize,
    out: Vec<u8>,
}

impl<'a> PageReader<'a> {
    /// Returns `None` unless `body` is the read of one partition for a page.
    pub(super) fn of(body: &'a Blob, at: Timestamp) -> Option<Self> {
        let (ranking, kind, bytes) = if body.kind == BodyKind::Ranked.tag() {
            Ranking::open(&body.bytes).map(|(ranking, kind, bytes)| (Some(ranking), kind, bytes))?
        } else {
            (None, body.kind, &body.bytes[..])
        };
        let (term, bytes) = if kind == BodyKind::Plan.tag() {
            (None, bytes)
        } else {
            RowTerms::open(kind, bytes).map(|(term, bytes)| (Some(term), bytes))?
        };
        let plan = Plan::decode(bytes, body.version)?;
        let ([key], Returning::Rows { items, limit, page: Some(page), .. }) =
            (&*plan.steps.keys, &plan.steps.returning)
        else {
            return None;
        };
        let aggregates = Combined::in_parts(items, &plan.tables[key.table]);
        let wanted = limit.unwrap_or(u32::MAX).min(page.rows.saturating_add(1)) as usize;
        Some(Self {
            reads: Reads::of(plan, term, None),
            leaders: ranking.map(Leaders::new),
            is_metered: body.version & crate::PLAN_METERED != 0,
            at,
            aggregates,
            wanted,
            out: Vec::new(),
        })
    }

    /// Returns `None` if the plan fails. The partition's own read then reports why.
    fn select(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> Option<Portion> {
        self.reads.aim_at(key);
        let data = [(key.clone(), self.reads.collect(key, rows, self.at).into())];
        let mut slots = Slots::open(self.reads.plan(), &data, self.at).ok()?;
        slots.meter = Meter::new(self.is_metered);
        let portion = returned::portion(self.reads.plan(), &slots)?;
        (slots.meter.check().is_ok() && portion.rows.len() <= PORTION_BYTES_MAX).then_some(portion)
    }

    fn put_aggregates(&mut self) {
        if let Some(values) = self.aggregates.as_mut().and_then(Combined::take_part) {
            run::put_aggregates(&mut self.out, &values);
        }
    }
}

impl RangeReader for PageReader<'_> {
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool {
        let Some(mut portion) = self.select(key, rows) else { return false };
        if let Some(leaders) = &mut self.leaders {
            leaders.prune(&mut portion);
        }
        match &mut self.aggregates {
            Some(aggregates) if portion.resume.is_none() => {
                for row in portion.rows() {
                    let added = aggregates.take_row(row.values());
                    protocol::invariant!(added.is_ok(), "the sums that are computed in parts wrap around");
                }
            }
            _ if portion.rows.is_empty() && portion.resume.is_none() => {}
            _ => {
                self.put_aggregates();
                self.wanted = self.wanted.saturating_sub(portion.rows().count());
                run::put_rows(&mut self.out, &key.partition, &portion);
            }
        }
        true
    }

    fn size(&self) -> usize {
        self.out.len()
    }

    fn is_satisfied(&self) -> bool {
        self.wanted == 0
    }

    fn take(&mut self) -> Vec<u8> {
        self.put_aggregates();
        if let Some(leaders) = &mut self.leaders {
            leaders.restart();
        }
        std::mem::take(&mut self.out)
    }
}
