//! The state machine of one page of a SELECT: it finds partitions, reads them and combines the rows.
//!
//! The first page of a SELECT that names its partitions starts with one transaction over all of them, which usually is
//! the whole answer. Everything else is read with separate reads of one partition each, and [`Isolation`] says when the
//! caller must run those in a snapshot. A SELECT that does not name its partitions lists them first, and the replicas
//! read most of them on the way.

mod access;
mod combine;
mod gather;
mod isolation;
mod pace;
mod page;
mod page_rows;
mod range;
mod ranges;
mod start;
mod values;

pub(crate) use access::Access;
pub(crate) use combine::{Combined, Running, Summed};
pub use isolation::Isolation;
pub use page::{Page, Paging};
pub use page_rows::PageRows;
pub(crate) use start::Partitions;
pub use values::HeldValues;

use crate::BodyKind;
use crate::bind::{Bound, Prepared};
use crate::grouping::Grouping;
use crate::overflow::{self, Warnings};
use crate::plan::PageLimit;
use crate::projection::Projection;
use crate::result::{Outcome, Partial, Portion, PortionRow, response_size};
use crate::template::{PLAN_BYTES_MAX, PageRead, ReturningUse};
use access::Choice;
use cql_schema::{Schema, Storage};
use cql_value::error::Error;
use pace::Pace;
use page::{Inside, PagingState, Position};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Blob, ClusterVersion, Key, Range, SizeLimits, TableId};
use ranges::{Found, Ranges};
use std::collections::VecDeque;

/// The most bytes that the rows of a page take in a response, unless the page has only one row.
pub const PAGE_BYTES: usize = 4 << 20;

/// The total of the byte budgets in the transaction over all named partitions. Reads exceed their budgets by a row.
pub(crate) const WHOLE_READ_BYTES: usize = SizeLimits::STANDARD.read - (1 << 20);

/// The most bytes that this transaction returns to a request without a page size.
const WHOLE_RESULT_BYTES: usize = SizeLimits::STANDARD.outcome - (16 << 10);

/// What a value of a [`Row`] takes in memory besides its bytes.
pub const CELL_BYTES: usize = 32;

/// One value per result column; `None` is null.
pub type Row = Vec<Option<Vec<u8>>>;

/// What a scan needs next.
#[derive(Clone, PartialEq, Debug)]
pub enum ScanStep {
    /// Run this transaction over all named partitions. If its outcome is [`Outcome::Rows`], that is the whole result,
    /// after its [`Bound::projection`].
    /// Otherwise pass the outcome to [`Scan::attempted`].
    Attempt(Bound),
    /// List keys, and pass the reply to [`Scan::listed`].
    List(ListKeys),
    /// List these ranges with this body, possibly concurrently, and pass each result to [`Scan::range_read`] in this order.
    ReadRanges(Vec<ListKeys>, Blob),
    /// Like [`Self::ReadRanges`], but only list the keys.
    ListRanges(Vec<ListKeys>),
    /// Call [`Scan::take_found`].
    Take {
        /// Its argument.
        count: usize,
        /// Whether that may take more than a few milliseconds.
        is_costly: bool,
    },
    /// Run these reads, possibly concurrently, and pass the outcome of each to [`Scan::read`] in this order.
    Read(Vec<Bound>),
    /// The page is complete; call [`Scan::finish`].
    Done,
}

/// One page of a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scanned {
    /// The rows in result order.
    pub rows: PageRows,
    /// The paging state, if there may be more rows.
    pub next: Option<Vec<u8>>,
    /// For the client: the overflows in the statement's constants, and in the selectors and sums of this page.
    pub warnings: Vec<String>,
}

/// The reads of one page.
#[derive(Clone, PartialEq, Debug)]
pub struct Scan {
    /// The bound values, followed by the computed ones.
    values: HeldValues,
    table: TableId,
    version: ClusterVersion,
    choice: Choice,
    /// While the result may still come from one transaction, the byte budget of each of its reads.
    whole_budget: Option<u32>,
    /// The most bytes of that transaction's body.
    attempt_bytes_max: usize,
    /// The token range to list; `None` if no keys are left in it.
    range: Option<Range>,
    /// The key after which the next listing starts.
    listed_after: Option<Key>,
    /// The partitions that have not been read yet.
    keys: VecDeque<Key>,
    /// The partitions whose reads are in flight.
    asked: VecDeque<Key>,
    /// The first rows of partitions that were read ahead of `position`.
    ready: VecDeque<(Key, Portion)>,
    ranges: Ranges,
    /// The end of the rows taken so far.
    position: Option<Position>,
    /// The rows that LIMIT still allows.
    left: Option<u32>,
    per_partition: Option<u32>,
    /// The page ends once it has this many rows.
    page_size: Option<u32>,
    /// The page ends before its rows exceed this size.
    page_bytes: Option<usize>,
    rows: PageRows,
    /// Whether the next row did not fit `page_bytes`.
    is_byte_bound: bool,
    pace: Pace,
    combined: Option<Combined>,
    projection: Option<Projection>,
    warnings: Warnings,
    /// See [`Self::take_rows_read`].
    rows_read: u64,
}

impl Scan {
    /// Limits the body of a [`ScanStep::Attempt`] as [`Prepared::bind_within`] does.
    #[must_use]
    pub fn within(self, bytes_max: usize) -> Self {
        Self { attempt_bytes_max: bytes_max, ..self }
    }

    /// Reads one partition at a time, so that large rows after small ones take little memory.
    pub fn read_serially(&mut self) {
        self.pace.is_serial = true;
    }

    /// See [`Projection::interrupt`]. `None` if it computes no selectors.
    pub fn interrupt(&mut self) -> Option<crate::Interrupt> {
        self.projection.as_mut().map(Projection::interrupt)
    }

    /// Aims the range reads of each further step at this total cost, so that they hold up a replica only briefly.
    pub fn limit_steps(&mut self, cost_max: Option<u64>) {
        self.pace.step_cost_max = cost_max;
    }

    /// Lets it read more partitions at once, while the caller can send many reads in one request.
    pub fn share_reads(&mut self, is_shared: bool) {
        self.pace.shares_reads = is_shared;
    }

    /// About the memory of the rows and keys that the scan holds.
    pub fn memory(&self) -> usize {
        let of_key = |key: &Key| size_of::<Key>() + key.partition.len();
        let ready = self.ready.iter().map(|(key, portion)| of_key(key) + portion.rows.len());
        let found = self.ranges.found.iter().map(|found| match found {
            Found::Rows(key, portion) | Found::Groups(key, portion) | Found::Rest(key, portion) => {
                of_key(key) + portion.rows.len()
            }
            Found::Aggregates(_) | Found::Unread => size_of::<Found>(),
        });
        let keys = self.keys.len() * self.keys.front().map_or(0, of_key);
        let gathered = self.projection.as_ref().map_or(0, Projection::gathered_bytes);
        self.rows.memory() + gathered + keys + ready.chain(found).sum::<usize>()
    }

    /// Takes the warnings so far, which a whole result of [`ScanStep::Attempt`] would lack.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings.0)
    }

    /// Takes the number of rows, including deleted ones, that the range reads so far have stepped through. The result of
    /// any other read has its own count.
    pub fn take_rows_read(&mut self) -> u64 {
        std::mem::take(&mut self.rows_read)
    }

    pub(crate) fn access(&self) -> &Access {
        &self.choice.access
    }

    /// Whether the next step is [`ScanStep::Attempt`].
    pub fn is_attempting(&self) -> bool {
        self.whole_budget.is_some()
    }

    /// Returns the next step. `prepared` must be the statement that started the scan. Fails if the table was dropped.
    pub fn step(&mut self, prepared: &Prepared, schema: &Schema) -> Result<ScanStep, Error> {
        let wanted = self.wanted();
        if wanted == 0 || self.is_exhausted() {
            return self.flush().map(|()| ScanStep::Done);
        }
        prepared.tables_are_still_there(schema)?;
        if let Some(budget) = self.whole_budget {
            return self.attempt(prepared, budget).map(ScanStep::Attempt);
        }
        if self.inside().is_some() && !self.has_rest() {
            if let Some(step) = self.read_rest(prepared)? {
                return Ok(step);
            }
            self.asked.extend(self.position.as_ref().map(|position| position.key.clone()));
        } else if let Some(step) = self.next_taking() {
            return Ok(step);
        } else if let Some(range) = self.range.filter(|_| self.keys.is_empty()) {
            let most = self.pace.listing(self.rows.len(), wanted) as u32;
            if prepared.storage() != Storage::Hardened {
                return self.read_ranges(prepared, range, most);
            }
            return Ok(ScanStep::List(ListKeys {
                range,
                table: self.table,
                after: self.listed_after.clone(),
                most,
                index: self.choice.index().cloned(),
            }));
        } else {
            let count = self.pace.round(wanted).min(self.keys.len());
            self.asked.extend(self.keys.drain(..count));
        }
        self.reads(prepared).map(ScanStep::Read)
    }

    /// The transaction over all named partitions.
    fn attempt(&mut self, prepared: &Prepared, budget: u32) -> Result<Bound, Error> {
        let bytes = self.page_bytes.unwrap_or(if self.combined.is_some() || self.gathers() {
            PAGE_BYTES
        } else {
            WHOLE_RESULT_BYTES
        });
        // Groups can need several pages, which take the positions of their rows.
        let may_complete = !self.gathers() || self.page_size.is_none();
        let page = PageLimit {
            rows: self.page_size.filter(|_| may_complete).unwrap_or(u32::MAX),
            bytes: bytes as u32,
            may_complete,
            counts_rows: true,
        };
        let left = self.left.filter(|_| !self.gathers());
        let keys = self.keys.make_contiguous();
        let bytes_max = self.attempt_bytes_max;
        let read = PageRead { keys, after: None, left, partition_left: self.per_partition, budget, page, bytes_max };
        let mut bound = prepared.bind_page(&self.values.get(), &read)?;
        if bound.body.kind == BodyKind::Plan.tag()
            && let Some(grouping) = self.aggregates_at_replica(prepared)
        {
            bound.body = grouping.attach(&bound.body);
        }
        bound.projection = self.projection.clone().map(Box::new);
        Ok(bound)
    }

    /// The aggregates of a statement that names one partition, if its replica can compute them.
    fn aggregates_at_replica(&self, prepared: &Prepared) -> Option<Grouping> {
        if self.keys.len() != 1 || self.version < ClusterVersion::V7 || prepared.storage() != Storage::Accord {
            return None;
        }
        match (&self.projection, &prepared.template().returning) {
            (Some(projection), _) => projection.grouping.clone().filter(|_| projection.form().is_one_group()),
            (None, ReturningUse::Rows { items, .. }) if self.combined.is_some() => {
                Some(Grouping::of_items(items, prepared.result_columns()?))
            }
            (None, _) => None,
        }
    }

    /// One read for each partition in `asked`.
    fn reads(&self, prepared: &Prepared) -> Result<Vec<Bound>, Error> {
        let (values, keys) = (self.values.get(), self.asked.iter().map(std::slice::from_ref));
        keys.map(|key| prepared.bind_page(&values, &self.page_read(prepared, key, self.asked.len(), usize::MAX)))
            .collect()
    }

    /// One of `concurrent` reads of a partition for this page.
    fn page_read<'r>(
        &'r self,
        prepared: &Prepared,
        keys: &'r [Key],
        concurrent: usize,
        budget_max: usize,
    ) -> PageRead<'r> {
        let budget = match self.combined.is_some() || self.gathers() || prepared.template().has_filters() {
            true => self.pace.search_budget(self.wanted(), concurrent),
            false => Pace::budget(
                self.page_bytes.map_or(usize::MAX, |max| max.saturating_sub(self.rows.encoded().len())),
                concurrent,
            ),
        };
        let budget = budget.min(budget_max);
        let page = PageLimit {
            rows: self.page_size.filter(|_| !self.gathers()).map_or(u32::MAX, |size| size - self.rows.len() as u32),
            // A row takes more bytes in a response than in the data that a replica reads.
            bytes: (4 * budget).min(PAGE_BYTES + PAGE_BYTES / 4) as u32,
            may_complete: false,
            counts_rows: true,
        };
        PageRead {
            keys,
            after: self.inside().map(|inside| &*inside.clustering),
            left: self.left.filter(|_| !self.gathers()),
            partition_left: self.partition_left(),
            budget: budget as u32,
            page,
            bytes_max: PLAN_BYTES_MAX,
        }
    }

    /// Whether accepting `outcome` may take more than a few milliseconds, because of the functions in the select list.
    pub fn is_costly(&self, outcome: &Outcome) -> bool {
        let (Some(projection), Outcome::Partial(partial)) = (&self.projection, outcome) else { return false };
        let portions = partial.portions.iter().chain(self.ready.iter().map(|(_, portion)| portion));
        let sizes = portions.flat_map(Portion::rows).map(|row| row.values().map(response_size).sum());
        projection.is_costly_for(sizes)
    }

    /// Accepts the outcome of [`ScanStep::Attempt`]. Fails if a sum cannot be represented.
    pub fn attempted(&mut self, outcome: Outcome) -> Result<(), Error> {
        self.whole_budget = None;
        match outcome {
            Outcome::Partial(Partial { retry_budget, portions }) => {
                self.whole_budget = retry_budget;
                for portion in portions {
                    self.ready.push_back((self.keys.pop_front().ok_or_else(unexpected)?, portion));
                }
                self.take_ready()
            }
            // Separate reads would not be a snapshot, so they might find a sum that never existed.
            Outcome::Rejected(error) if overflow::has_caused(&error) => Err(error),
            // The transaction may have read too much. Any other error recurs when the partitions are read one by one.
            Outcome::Rejected(_) => Ok(()),
            _ => Err(unexpected()),
        }
    }

    /// Accepts the reply to [`ScanStep::List`]. Fails if it is empty but not final, because the scan could not advance.
    pub fn listed(&mut self, listed: KeysListed) -> Result<(), Error> {
        if listed.keys.is_empty() && !listed.is_all {
            return Err(Error::server("the table's partition keys cannot be listed at the moment; try again"));
        }
        self.range = self.range.filter(|_| !listed.is_all);
        self.listed_after = listed.keys.last().cloned();
        self.pace.record_listing(listed.keys.len());
        self.keys = listed.keys.into();
        Ok(())
    }

    /// Accepts the outcome of one read. Fails if the read was rejected or a sum cannot be represented.
    pub fn read(&mut self, outcome: Outcome) -> Result<(), Error> {
        let key = self.asked.pop_front().ok_or_else(unexpected)?;
        if let Some(projection) = &mut self.projection {
            projection.next_read();
        }
        match outcome {
            Outcome::Partial(Partial { mut portions, .. }) => {
                let portion = portions.pop().ok_or_else(unexpected)?;
                self.pace.record_read(portion.rows.len(), portion.rows().count(), portion.resume.is_some());
                if self.position.as_ref().is_some_and(|position| position.key == key) {
                    self.take(&key, &portion)?;
                } else if let Some(place) = self.ranges.found.iter_mut().find(|found| **found == Found::Unread) {
                    *place = Found::Rows(key, portion);
                } else {
                    self.ready.push_back((key, portion));
                }
                self.take_ready()
            }
            Outcome::Rejected(error) => Err(error),
            _ => Err(unexpected()),
        }
    }

    /// Takes the partitions that were read ahead, until one of them is incomplete or the page is full.
    fn take_ready(&mut self) -> Result<(), Error> {
        while self.inside().is_none()
            && let Some((key, portion)) = self.ready.pop_front()
        {
            self.take(&key, &portion)?;
            if self.position.as_ref().is_none_or(|position| position.key != key) {
                self.ready.push_front((key, portion));
                break;
            }
        }
        Ok(())
    }

    /// Takes the rows that follow `position`, as far as they fit the page, and advances `position` past them.
    fn take(&mut self, key: &Key, portion: &Portion) -> Result<(), Error> {
        if self.gathers()
            && let Some(mut projection) = self.projection.take()
        {
            let taken = self.gather(&mut projection, key, portion);
            self.projection = Some(projection);
            return taken;
        }
        let mut left = self.partition_left();
        let (mut last, mut resume) = (None, portion.resume.as_deref());
        for row in portion.rows() {
            if let Some(combined) = &mut self.combined {
                combined.take_row(row.values())?;
            } else if !self.take_row(row)? {
                let Some(last) = last else { return Ok(()) };
                resume = Some(last);
                break;
            }
            (last, left) = (Some(row.clustering), left.map(|left| left.saturating_sub(1)));
        }
        let inside = |clustering: &[u8]| Inside { clustering: clustering.to_vec(), left: left.unwrap_or(u32::MAX) };
        self.position = Some(Position { key: key.clone(), inside: resume.filter(|_| left != Some(0)).map(inside) });
        Ok(())
    }

    /// Adds `row` to the page. Returns false if the page is full.
    fn take_row(&mut self, row: PortionRow<'_>) -> Result<bool, Error> {
        if self.wanted() == 0 {
            return Ok(false);
        }
        let fits = match &mut self.projection {
            Some(projection) => {
                let (_, values) = projection.output(&row.values().collect::<Vec<_>>(), &[])?;
                self.rows.push(values.iter().map(Option::as_deref), self.page_bytes)
            }
            None => self.rows.push(row.values(), self.page_bytes),
        };
        self.is_byte_bound = !fits;
        self.left = self.left.map(|left| left - u32::from(fits));
        Ok(fits)
    }

    fn inside(&self) -> Option<&Inside> {
        self.position.as_ref()?.inside.as_ref()
    }

    /// The rows that PER PARTITION LIMIT allows after `position`.
    fn partition_left(&self) -> Option<u32> {
        self.per_partition.map(|limit| self.inside().map_or(limit, |inside| limit.min(inside.left)))
    }

    /// How many more rows the page takes.
    fn wanted(&self) -> usize {
        let free = self.page_size.map_or(usize::MAX, |size| (size as usize).saturating_sub(self.rows.len()));
        if self.is_byte_bound { 0 } else { self.left.map_or(free, |left| free.min(left as usize)) }
    }

    /// Whether no rows follow `position`.
    fn is_exhausted(&self) -> bool {
        self.inside().is_none()
            && self.ready.is_empty()
            && self.ranges.found.is_empty()
            && self.keys.is_empty()
            && self.range.is_none()
    }

    /// The bytes found so far, as the limit on a result counts them: with length prefixes only for named partitions.
    pub fn size(&self) -> usize {
        let held = self.projection.as_ref().map_or(0, Projection::gathered_bytes);
        held + if self.choice.access == Access::Partitions {
            self.rows.encoded().len()
        } else {
            self.rows.value_bytes()
        }
    }

    /// Returns the page's rows and the paging state. `prepared` and `text` must be those that started the scan.
    pub fn finish(self, prepared: &Prepared, text: &str) -> Scanned {
        let is_over = self.left == Some(0) || (self.is_exhausted() && !self.fills_page(self.rows.len()));
        let position = self.position.clone().filter(|_| !is_over);
        let next = position.map(|position| self.paging_state(prepared, text, position, self.left));
        Scanned { rows: self.rows, next, warnings: self.warnings.0 }
    }

    /// The paging state after a [`ScanStep::Attempt`] whose `rows` are the whole result. It leads to an empty page.
    pub fn state_after_whole(&self, prepared: &Prepared, text: &str, rows: usize) -> Option<Vec<u8>> {
        let left = self.left.map(|left| left.saturating_sub(rows as u32));
        let key = self.keys.back().filter(|_| self.fills_page(rows) && left != Some(0))?.clone();
        Some(self.paging_state(prepared, text, Position { key, inside: None }, left))
    }

    /// A full page has a paging state even if no row follows, because some clients go on until a page is short.
    fn fills_page(&self, rows: usize) -> bool {
        self.page_size.is_some_and(|size| rows == size as usize)
    }

    fn paging_state(&self, prepared: &Prepared, text: &str, position: Position, left: Option<u32>) -> Vec<u8> {
        let values = &self.values.get()[..prepared.variables().len()];
        let fingerprint = Some(page::fingerprint(prepared, text, self.table, values, self.version));
        PagingState { fingerprint, left: left.unwrap_or(u32::MAX), position }.encode()
    }
}

fn unexpected() -> Error {
    Error::server("internal error: a read of a paged SELECT returned an unexpected result")
}
