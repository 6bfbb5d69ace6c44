//! Compares the rows of both clusters while the application writes to them.
//!
//! Scans only find suspects. Reads of single keys decide, so the verdict does not depend on the order of either scan.

use crate::Error;
use crate::output::say;
use crate::progress::{Counts, Cursor};
use crate::ranges;
use crate::repair::{Impact, Repairer};
use crate::rows::{Key, Layout, Record, Rules, Suspect, differs};
use crate::run::Work;
use crate::scan::{IN_FLIGHT, Scan, find};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The looks that must all find a difference, and the time between them.
const LOOKS: usize = 3;
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// The suspects that a range collects before it looks at them, and the size of their records.
const SUSPECTS_MAX: usize = 1000;
const SUSPECT_BYTES_MAX: usize = 4 << 20;

/// How a range is compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pass {
    /// Both clusters return it in the same order.
    Both,
    /// The partitioners differ. Each row of the source is looked up at the target.
    Source,
    /// The partitioners differ. Each row of the target is looked up at the source, only to see that it exists.
    Target,
}

pub(crate) struct Verifier<'v> {
    work: &'v Work<'v>,
    rules: Rules,
    repairer: Option<&'v Repairer<'v>>,
    findings: RefCell<Findings>,
}

#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) rows: u64,
    pub(crate) differing: u64,
    /// The number of repaired rows, without the deleted ones.
    pub(crate) repaired: u64,
    /// What a repair of the differing rows would do.
    pub(crate) impact: Impact,
    /// The table and number of each range that has a differing row.
    ranges: BTreeSet<(String, usize)>,
}

#[derive(Default)]
struct Suspects {
    /// The number of their range.
    range: usize,
    keys: BTreeSet<Key>,
    bytes: usize,
}

impl<'v> Verifier<'v> {
    pub(crate) fn new(work: &'v Work<'v>, repairer: Option<&'v Repairer<'v>>) -> Self {
        let expiry_tolerance = i64::try_from(work.args.expiry_tolerance.as_secs()).unwrap_or(i64::MAX);
        let rules = Rules { compares_write_times: !work.args.ignore_write_times, expiry_tolerance };
        Self { work, rules, repairer, findings: RefCell::default() }
    }

    /// Compares all ranges of `tables`, or only those in which a `preview` has found differences.
    pub(crate) async fn compare(&self, tables: &[&Layout], preview: Option<&Findings>) -> Result<Findings, Error> {
        let Work { args, source, target, progress, .. } = self.work;
        let mut ranges = ranges::split(&source.cluster, args.splits.into());
        let source_count = ranges.len();
        let is_same_order = source.cluster.partitioner == ranges::MURMUR3;
        if !is_same_order {
            ranges.extend(ranges::split(&target.cluster, args.splits.into()));
        }
        let names = Vec::from_iter(tables.iter().map(|layout| layout.name.as_str()));
        for name in &names {
            progress.borrow_mut().keep_if(name, None);
        }
        let tables = Vec::from_iter(tables.iter().map(|layout| (*layout, String::new())));
        let compared = self.work.each_range(&tables, &ranges, None, |layout, number, cursor| async move {
            if preview.is_some_and(|preview| !preview.ranges.contains(&(layout.name.clone(), number))) {
                progress.borrow_mut().advance(&layout.name, number, None, &[], Counts::default());
                return Ok(());
            }
            let pass = match is_same_order {
                true => Pass::Both,
                false if number < source_count => Pass::Source,
                false => Pass::Target,
            };
            self.range(layout, number, cursor, pass).await
        });
        compared.await?;
        let rows = preview.map_or_else(|| progress.borrow().total(&names).rows, |preview| preview.rows);
        Ok(Findings { rows, ..self.findings.take() })
    }

    async fn range(&self, layout: &Layout, number: usize, cursor: Cursor, pass: Pass) -> Result<(), Error> {
        let mut suspects = Suspects { range: number, ..Suspects::default() };
        match pass {
            Pass::Both => self.merge(layout, number, &cursor, &mut suspects).await?,
            Pass::Source | Pass::Target => self.look_up(layout, number, &cursor, pass, &mut suspects).await?,
        }
        self.settle(layout, &mut suspects).await
    }

    async fn merge(
        &self,
        layout: &Layout,
        number: usize,
        cursor: &Cursor,
        suspects: &mut Suspects,
    ) -> Result<(), Error> {
        let Work { source, target, args, progress, .. } = self.work;
        let mut source_scan = Scan::new(source, layout, cursor, args.page_rows());
        let mut target_scan = Scan::new(target, layout, cursor, args.page_rows());
        let mut source_records = VecDeque::new();
        let mut target_records = VecDeque::new();
        loop {
            while source_records.is_empty()
                && let Some(page) = source_scan.next().await?
            {
                let counts = Counts { rows: page.rows, ..Counts::default() };
                progress.borrow_mut().advance(
                    &layout.name,
                    number,
                    source_scan.state.as_deref(),
                    page.last_token(),
                    counts,
                );
                source_records = page.records.into();
            }
            while target_records.is_empty()
                && let Some(page) = target_scan.next().await?
            {
                target_records = page.records.into();
            }
            let order = match (source_records.front(), target_records.front()) {
                (None, None) => return Ok(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(one), Some(other)) => layout.order(one, other),
            };
            let one = if order.is_le() { source_records.pop_front() } else { None };
            let other = if order.is_ge() { target_records.pop_front() } else { None };
            self.examine(layout, one, other, suspects).await?;
        }
    }

    async fn look_up(
        &self,
        layout: &Layout,
        number: usize,
        cursor: &Cursor,
        pass: Pass,
        suspects: &mut Suspects,
    ) -> Result<(), Error> {
        let Work { source, target, args, progress, .. } = self.work;
        let (scanned, asked) = if pass == Pass::Source { (source, target) } else { (target, source) };
        let mut scan = Scan::new(scanned, layout, cursor, args.page_rows());
        while let Some(page) = scan.next().await? {
            let counts = Counts { rows: if pass == Pass::Source { page.rows } else { 0 }, ..Counts::default() };
            progress.borrow_mut().advance(&layout.name, number, scan.state.as_deref(), page.last_token(), counts);
            // No request may be in flight while suspects are settled, because nothing would take its response in time.
            for records in page.records.chunks(IN_FLIGHT) {
                asked.await_throttle().await;
                let reads = stream::iter(records).map(|record| find(asked, layout, &record.key));
                let others: Vec<Option<Record>> = reads.buffered(IN_FLIGHT).try_collect().await?;
                for (record, other) in records.iter().zip(others) {
                    match (pass, other) {
                        (Pass::Source, other) => self.examine(layout, Some(record.clone()), other, suspects).await?,
                        (_, None) => self.examine(layout, None, Some(record.clone()), suspects).await?,
                        (_, Some(_)) => {}
                    }
                }
            }
        }
        Ok(())
    }

    async fn examine(
        &self,
        layout: &Layout,
        source: Option<Record>,
        target: Option<Record>,
        suspects: &mut Suspects,
    ) -> Result<(), Error> {
        if !differs(layout, self.rules, source.as_ref(), target.as_ref(), self.work.source.now()) {
            return Ok(());
        }
        suspects.bytes += source.iter().chain(&target).map(Record::bytes).sum::<usize>();
        suspects.keys.extend(source.or(target).map(|record| record.key));
        if suspects.keys.len() >= SUSPECTS_MAX || suspects.bytes >= SUSPECT_BYTES_MAX {
            self.settle(layout, suspects).await?;
        }
        Ok(())
    }

    /// Counts and prints the suspects that do differ, after an attempt to repair them if that is asked for.
    async fn settle(&self, layout: &Layout, suspects: &mut Suspects) -> Result<(), Error> {
        suspects.bytes = 0;
        let mut differing = self.confirm(layout, std::mem::take(&mut suspects.keys)).await?;
        if let Some(repairer) = self.repairer {
            repairer.repair(layout, &differing).await?;
            let found = differing;
            differing = self.confirm(layout, found.iter().map(|suspect| suspect.key.clone())).await?;
            let left: BTreeSet<&Key> = differing.iter().map(|suspect| &suspect.key).collect();
            for suspect in found.iter().filter(|suspect| !left.contains(&suspect.key)) {
                if suspect.repair(layout).deletes_row {
                    self.list("deleted", layout, suspect);
                } else {
                    self.findings.borrow_mut().repaired += 1;
                    self.list("repaired", layout, suspect);
                }
            }
        }
        let mut findings = self.findings.borrow_mut();
        for suspect in &differing {
            findings.differing += 1;
            findings.impact.add(self.work, layout, suspect);
            findings.ranges.insert((layout.name.clone(), suspects.range));
            self.list("differs", layout, suspect);
        }
        Ok(())
    }

    fn list(&self, verdict: &str, layout: &Layout, suspect: &Suspect) {
        for line in suspect.lines(layout).take_while(|_| self.work.listing.admits()) {
            say(&format!("{verdict}: {line}"));
        }
    }

    async fn confirm(&self, layout: &Layout, keys: impl IntoIterator<Item = Key>) -> Result<Vec<Suspect>, Error> {
        let mut suspects: Vec<Suspect> = keys.into_iter().map(Suspect::new).collect();
        for look in 0..LOOKS {
            if look > 0 && !suspects.is_empty() {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
            let looks = stream::iter(&mut suspects).map(Ok);
            looks.try_for_each_concurrent(IN_FLIGHT, |suspect| self.look(layout, suspect)).await?;
            suspects.retain(Suspect::differs);
        }
        Ok(suspects)
    }

    async fn look(&self, layout: &Layout, suspect: &mut Suspect) -> Result<(), Error> {
        self.work.source.await_throttle().await;
        let now = self.work.source.now();
        let target = find(self.work.target, layout, &suspect.key).await?;
        let source = find(self.work.source, layout, &suspect.key).await?;
        suspect.observe(layout, self.rules, source, target, now);
        Ok(())
    }
}
