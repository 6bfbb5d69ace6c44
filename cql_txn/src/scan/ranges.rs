//! Reads the partitions of a scan by token ranges, and takes what the replicas have found in order.

use super::combine::Combined;
use super::{Access, Row, Scan, ScanStep, unexpected};
use crate::bind::Prepared;
use crate::result::run::{self, RunItem};
use crate::result::{Portion, response_size};
use cql_schema::Storage;
use cql_value::encoding::Reader;
use cql_value::error::Error;
use protocol::message::{IndexLookup, ListKeys, RangePart, RangeRead};
use protocol::{Blob, Key, Range, RoutingKey, Token};
use std::collections::VecDeque;

/// The most range reads of one scan that run at once.
const PARALLEL_MAX: u128 = 3;

/// A range is chosen to have this cost, so that few reads end before their range does.
const COST_AIMED: u128 = RangeRead::COST_MAX as u128 * 3 / 4;

/// The most bytes that a range read takes from one partition.
const BUDGET_MAX: usize = 256 << 10;

/// The most partitions that one step takes.
const TAKEN_MAX: usize = 1024;

/// A partition that a range read has passed, or the aggregates of several.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Found {
    Rows(Key, Portion),
    Aggregates(Row),
    /// See [`crate::grouping`].
    Groups(Key, Portion),
    /// The rows that follow [`Scan::position`] in its partition.
    Rest(Key, Portion),
    /// A partition that is next in [`Scan::keys`], or is being read.
    Unread,
}

/// The range reads of one page.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Ranges {
    /// What follows [`Scan::position`], in order.
    pub(super) found: VecDeque<Found>,
    /// The ranges in flight whose results will follow without a gap.
    asked: VecDeque<Range>,
    /// The partition whose rest is being read.
    continued: Option<Key>,
    /// Whether a replica has declined that, so that transactions read the rests of this page.
    has_declined: bool,
    /// The tokens that all rounds have covered.
    tokens: u128,
    /// The tokens and the cost of the last round, and the rows that the page had before it.
    last_tokens: u128,
    last_cost: u128,
    rows_before: usize,
}

impl Ranges {
    /// The width of the next ranges and their number, if the page has `rows` and lacks `wanted`. Tokens are hashes, so the
    /// last ranges predict the next. Returns `None` if they had no partition.
    fn plan(&self, rows: usize, wanted: usize, cost_max: Option<u64>) -> Option<(u128, u128)> {
        let cost_max = cost_max.map_or(u128::MAX, u128::from);
        let full = (self.last_tokens * COST_AIMED.min(cost_max)).checked_div(self.last_cost)?.max(1);
        let with_margin = wanted as u128 + wanted as u128 / 8 + 4;
        let mut needed = self.tokens.saturating_mul(with_margin).checked_div(rows as u128).unwrap_or(0);
        if rows == self.rows_before {
            needed = needed.max(4 * self.last_tokens);
        }
        if wanted == usize::MAX {
            needed = u128::MAX;
        }
        let count = needed.div_ceil(full).min(cost_max / COST_AIMED).clamp(1, PARALLEL_MAX);
        Some((full.min(needed / count).max(1), count))
    }
}

impl Scan {
    /// The token after which the unlisted part of `range` begins.
    fn start_in(&self, range: Range) -> i128 {
        let start = range.start.map_or(i128::from(i64::MIN) - 1, |start| start.0.into());
        // Other partitions may share the token of the last one.
        self.listed_after.as_ref().map_or(start, |after| start.max(i128::from(after.routing.token.0) - 1))
    }

    /// The next range reads within `range`, which is the rest of the scan. `most` is the size of a plain listing.
    pub(super) fn read_ranges(&mut self, prepared: &Prepared, range: Range, most: u32) -> Result<ScanStep, Error> {
        let mut asked = VecDeque::from([range]);
        let next = Ranges {
            tokens: self.ranges.tokens,
            rows_before: self.rows.len(),
            has_declined: self.ranges.has_declined,
            ..Ranges::default()
        };
        let list = |range: Range, most: u32, index: Option<&IndexLookup>| ListKeys {
            range,
            table: self.table,
            after: self.listed_after.clone(),
            most,
            index: index.cloned(),
        };
        if let Some((lookups, most)) = self.choice.next_round(self.pace.listed) {
            let lists = lookups.iter().map(|lookup| list(range, most, lookup.as_ref())).collect();
            self.ranges = Ranges { asked, ..next };
            return Ok(ScanStep::ListRanges(lists));
        }
        let planned = self
            .ranges
            .plan(self.rows.len(), self.wanted(), self.pace.step_cost_max)
            .filter(|_| self.choice.index().is_none());
        if let Some((width, count)) = planned {
            let start = self.start_in(range);
            for nth in 1..=count {
                let end = i64::try_from(start + (width * nth).min(1 << 65) as i128).map(Token);
                let (Some(rest), Ok(end)) = (asked.back_mut(), end) else { break };
                if end >= rest.end {
                    break;
                }
                rest.end = end;
                if nth < count {
                    asked.push_back(Range { start: Some(end), ..range });
                }
            }
        }
        let keys_max = if planned.is_some() { u32::MAX } else { most };
        let lists = asked.iter().map(|range| list(*range, keys_max, self.choice.index())).collect();
        self.ranges = Ranges { asked, ..next };
        self.pace.record_listing(most as usize);
        let any = [Key::new(range.group, self.table, &[0])];
        let read = self.page_read(prepared, &any, 1, BUDGET_MAX);
        let body = prepared.bind_page(&self.values.get(), &read)?.body;
        Ok(ScanStep::ReadRanges(lists, self.reducing(&body).unwrap_or(body)))
    }

    /// The range read that goes on inside the last partition, if that is cheaper than a transaction. It neither fills the
    /// cache nor encodes the rows twice, but has no use for an index.
    pub(super) fn read_rest(&mut self, prepared: &Prepared) -> Result<Option<ScanStep>, Error> {
        let aggregates_named = self.choice.access == Access::Partitions && self.combined.is_some();
        let is_cheaper = (self.choice.access == Access::TokenRange || aggregates_named)
            && prepared.storage() == Storage::Accord
            && !self.ranges.has_declined;
        let Some(key) = self.position.as_ref().map(|position| position.key.clone()).filter(|_| is_cheaper) else {
            return Ok(None);
        };
        let RoutingKey { group, token } = key.routing;
        let range = Range { group, start: token.0.checked_sub(1).map(Token), end: token };
        let list = ListKeys { range, table: self.table, after: None, most: 1, index: None };
        let read = self.page_read(prepared, std::slice::from_ref(&key), 1, BUDGET_MAX);
        let body = prepared.bind_page(&self.values.get(), &read)?.body;
        self.ranges.continued = Some(key);
        Ok(Some(ScanStep::ReadRanges(vec![list], body)))
    }

    /// Accepts the result of [`Self::read_rest`]. Another partition may have the same token, or `key` may be gone.
    fn rest_read(&mut self, key: Key, read: RangeRead) -> Result<(), Error> {
        let data = match &read.parts[..] {
            [RangePart { last, data: Some(data), .. }] if *last == key && read.through.is_none() => data,
            _ => {
                self.ranges.has_declined = true;
                return Ok(());
            }
        };
        let mut rest = Portion { columns: 0, rows: Vec::new(), resume: None };
        let mut from = Reader(data);
        while !from.is_empty() {
            match run::take_item(&mut from).ok_or_else(unexpected)? {
                RunItem::Rows(_, rows) => rest = rows,
                RunItem::Aggregates(values) => self.combined.as_mut().ok_or_else(unexpected)?.add_part(&values)?,
                RunItem::RowsRead(count) => self.rows_read += count as u64,
                RunItem::Groups(..) => return Err(unexpected()),
            }
        }
        self.pace.record_read(rest.rows.len(), 0, rest.resume.is_some());
        self.ranges.found.push_front(Found::Rest(key, rest));
        Ok(())
    }

    /// The `body` of a range read with what lets a replica rank or group its rows, if anything does.
    fn reducing(&mut self, body: &Blob) -> Option<Blob> {
        let wanted = u32::try_from(self.wanted()).unwrap_or(u32::MAX).saturating_add(1);
        let projection = self.projection.as_mut()?;
        if let Some(ranking) = projection.ranking() {
            return Some(ranking.attach(body));
        }
        let is_limited = projection.per_partition.or(self.per_partition).is_some();
        if is_limited || projection.form().needs_all_rows() {
            return None;
        }
        let mut grouping = projection.grouping.clone()?;
        grouping.wanted = wanted;
        Some(grouping.attach(body))
    }

    /// Accepts the result of the next list of [`ScanStep::ReadRanges`] or [`ScanStep::ListRanges`].
    pub fn range_read(&mut self, read: RangeRead) -> Result<(), Error> {
        if let Some(key) = self.ranges.continued.take() {
            return self.rest_read(key, read);
        }
        let (Some(&asked), Some(range)) = (self.ranges.asked.front(), self.range) else { return Ok(()) };
        let start = self.start_in(asked);
        let Some(read) = self.choice.accept(read, start) else { return Ok(()) };
        self.ranges.asked.pop_front();
        let end = read.through.as_ref().map_or(asked.end, |last| last.routing.token);
        let tokens = (i128::from(end.0) - start).max(1) as u128;
        self.ranges.tokens += tokens;
        self.ranges.last_tokens += tokens;
        if let Some(last) = read.through {
            if self.listed_after.as_ref().is_some_and(|after| *after >= last) {
                return Err(unexpected());
            }
            self.listed_after = Some(last);
            // The results of the later ranges would follow a gap.
            self.ranges.asked.clear();
        } else {
            self.range = (asked.end < range.end).then_some(Range { start: Some(asked.end), ..range });
        }
        for part in read.parts {
            self.ranges.last_cost += u128::from(part.cost);
            let Some(data) = part.data else {
                self.keys.push_back(part.last);
                self.ranges.found.push_back(Found::Unread);
                continue;
            };
            let mut from = Reader(&data);
            while !from.is_empty() {
                let key_of = |partition| Key::new(range.group, self.table, partition);
                match run::take_item(&mut from).ok_or_else(unexpected)? {
                    RunItem::Rows(partition, rows) => self.ranges.found.push_back(Found::Rows(key_of(partition), rows)),
                    RunItem::Aggregates(values) => self.ranges.found.push_back(Found::Aggregates(values)),
                    RunItem::Groups(partition, groups) => {
                        self.ranges.found.push_back(Found::Groups(key_of(partition), groups))
                    }
                    RunItem::RowsRead(count) => self.rows_read += count as u64,
                }
            }
        }
        Ok(())
    }

    pub(super) fn has_rest(&self) -> bool {
        matches!(self.ranges.found.front(), Some(Found::Rest(..)))
    }

    /// The step that takes the next partitions that were found, if any is ready.
    pub(super) fn next_taking(&self) -> Option<ScanStep> {
        let ready = || self.ranges.found.iter().take_while(|found| **found != Found::Unread);
        let is_costly = |count: usize| {
            let portions = ready().take(count).filter_map(|found| match found {
                Found::Rows(_, portion) | Found::Groups(_, portion) | Found::Rest(_, portion) => Some(portion),
                _ => None,
            });
            let sizes = portions.flat_map(Portion::rows).map(|row| row.values().map(response_size).sum());
            self.projection.as_ref().is_some_and(|projection| projection.is_costly_for(sizes))
        };
        let mut count = ready().take(TAKEN_MAX).count();
        while count > 1 && is_costly(count) {
            count /= 2;
        }
        (count > 0).then(|| ScanStep::Take { count, is_costly: count == 1 && is_costly(1) })
    }

    /// Performs [`ScanStep::Take`]. Fails if a selector or a sum cannot be computed.
    pub fn take_found(&mut self, count: usize) -> Result<(), Error> {
        for _ in 0..count {
            if self.inside().is_some() && !self.has_rest() || self.wanted() == 0 {
                break;
            }
            match self.ranges.found.pop_front() {
                Some(Found::Rows(key, portion)) => {
                    if let Some(projection) = &mut self.projection {
                        projection.next_read();
                    }
                    self.take(&key, &portion)?;
                    if self.position.as_ref().is_none_or(|position| position.key != key) {
                        self.ranges.found.push_front(Found::Rows(key, portion));
                        break;
                    }
                }
                Some(Found::Rest(key, portion)) => {
                    if let Some(projection) = &mut self.projection {
                        projection.next_read();
                    }
                    self.take(&key, &portion)?;
                    self.take_ready()?;
                }
                Some(Found::Groups(key, groups)) => self.take_groups(key, &groups)?,
                Some(Found::Aggregates(values)) => {
                    Combined::add_part(self.combined.as_mut().ok_or_else(unexpected)?, &values)?
                }
                Some(Found::Unread) | None => return Err(unexpected()),
            }
        }
        Ok(())
    }
}
