//! Finds out whether the application has switched to the target, so that a copy or repair would destroy its data.
//!
//! Until the switch, every write goes to the source first. A table whose newest write is at the target therefore shows it.

use crate::Error;
use crate::progress::Cursor;
use crate::ranges::{self, Range};
use crate::rows::{Key, Layout, Record};
use crate::run::Work;
use crate::scan::{IN_FLIGHT, Scan, find};
use crate::verify::LOOK_PAUSE;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The target's newest rows that are examined. The application may delete some meanwhile.
const CANDIDATES_MAX: usize = 16;

/// A write time that is this far ahead, in microseconds, is no time of a clock. It would hide all later writes.
const AHEAD_MAX: i64 = 60_000_000;

struct Search<'s> {
    work: &'s Work<'s>,
    layout: Layout,
    /// How much later than the source the target may date the same write, in microseconds.
    margin: i64,
    /// The target's newest rows, by their write times.
    candidates: RefCell<BTreeSet<(i64, Key)>>,
    newest_at_source: Cell<Option<i64>>,
}

/// Describes a row of the target that is newer than all rows of the table at the source, if there is one.
pub(crate) async fn newer_row(work: &Work<'_>, layout: &Layout) -> Result<Option<String>, Error> {
    let is_dated_apart = layout.has_counters() || work.args.ignore_write_times;
    let tolerance = i64::try_from(work.args.expiry_tolerance.as_micros()).unwrap_or(i64::MAX);
    let search = Search {
        work,
        layout: layout.with_timed_counters(),
        margin: if is_dated_apart { tolerance } else { 0 },
        candidates: RefCell::default(),
        newest_at_source: Cell::new(None),
    };
    let parallel = usize::from(work.args.parallel);
    let ranges = stream::iter(ranges::split(&work.target.cluster, work.args.splits.into())).map(Ok);
    ranges.try_for_each_concurrent(parallel, |range| search.scan_target(range)).await?;

    // Usually the source has the same write in the same row, and is not scanned.
    let candidates = search.candidates.take();
    let Some((newest, key)) = candidates.last() else { return Ok(None) };
    search.note_source(find(work.source, &search.layout, key).await?.as_slice());
    let ranges = stream::iter(ranges::split(&work.source.cluster, work.args.splits.into())).map(Ok);
    ranges.try_for_each_concurrent(parallel, |range| search.scan_source(range, *newest)).await?;
    search.confirm(candidates).await
}

impl Search<'_> {
    fn write_time(&self, record: &Record) -> Option<i64> {
        record.write_time(self.work.target.now().saturating_add(AHEAD_MAX))
    }

    fn is_newer(&self, time: i64) -> bool {
        Some(time.saturating_sub(self.margin)) > self.newest_at_source.get()
    }

    fn note_source(&self, records: &[Record]) {
        let newest = records.iter().filter_map(|record| self.write_time(record)).max();
        self.newest_at_source.update(|known| known.max(newest));
    }

    async fn scan_target(&self, range: Range) -> Result<(), Error> {
        let mut scan = Scan::new(self.work.target, &self.layout, &Cursor::at_start(range), self.work.args.page_rows());
        while let Some(page) = scan.next().await? {
            let records = stream::iter(page.records).map(Ok);
            records.try_for_each_concurrent(IN_FLIGHT, |record| self.consider(record)).await?;
        }
        Ok(())
    }

    async fn consider(&self, record: Record) -> Result<(), Error> {
        let Some(time) = self.write_time(&record) else { return Ok(()) };
        // The import dates each counter that it sets, so only one that differs can be the application's.
        if self.layout.has_counters() {
            self.work.source.await_throttle().await;
            let source = find(self.work.source, &self.layout, &record.key).await?;
            self.note_source(source.as_slice());
            if source.is_some_and(|source| source.has_values_of(&record)) {
                return Ok(());
            }
        }
        let mut candidates = self.candidates.borrow_mut();
        candidates.insert((time, record.key));
        if candidates.len() > CANDIDATES_MAX {
            candidates.pop_first();
        }
        Ok(())
    }

    /// Reads until the source has a write that is as new as `wanted`.
    async fn scan_source(&self, range: Range, wanted: i64) -> Result<(), Error> {
        let mut scan = Scan::new(self.work.source, &self.layout, &Cursor::at_start(range), self.work.args.page_rows());
        while self.is_newer(wanted)
            && let Some(page) = scan.next().await?
        {
            self.note_source(&page.records);
        }
        Ok(())
    }

    /// A row that the application has deleted at the source is gone from the target too after a moment.
    async fn confirm(&self, mut candidates: BTreeSet<(i64, Key)>) -> Result<Option<String>, Error> {
        candidates.retain(|(time, _)| self.is_newer(*time));
        if !candidates.is_empty() {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
        for (_, key) in candidates.iter().rev() {
            let target = find(self.work.target, &self.layout, key).await?;
            self.note_source(find(self.work.source, &self.layout, key).await?.as_slice());
            if let Some(time) = target.and_then(|row| self.write_time(&row)).filter(|time| self.is_newer(*time)) {
                let source = match self.newest_at_source.get() {
                    Some(newest) => format!("the source's last write to the table is from {newest}"),
                    None => "the source has no write to the table".to_owned(),
                };
                return Ok(Some(format!(
                    "{}: the target has a write from {time}, and {source}",
                    self.layout.place(key)
                )));
            }
        }
        Ok(None)
    }
}
