//! Reads the partitions of a scan by token ranges, and takes what the replicas have found in order.

use super::combine::Combined;
use super::{Row, Scan, ScanStep, unexpected};
use crate::bind::Prepared;
use crate::projection::Projection;
use crate::result::run::{self, RunItem};
use crate::result::{Portion, response_size};
use cql_value::encoding::Reader;
use cql_value::error::Error;
use protocol::message::{IndexLookup, ListKeys, RangeRead};
use protocol::{Key, Range, Token};
use std::cmp::Reverse;
use std::collections::VecDeque;

/// The most range reads of one scan that run at once.
const PARALLEL_MAX: u128 = 3;

/// A range is chosen to have this cost, so that few reads end before their range does.
const COST_AIMED: u128 = RangeRead::COST_MAX as u128 * 3 / 4;

/// The most bytes that a range read takes from one partition.
const BUDGET_MAX: usize = 128 << 10;

/// The partitions that each index lists in its trial.
const TRIED_MAX: u32 = 6;

/// The most partitions that one step takes.
const TAKEN_MAX: usize = 1024;

/// A partition that a range read has passed, or the aggregates of several.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Found {
    Rows(Key, Portion),
    Aggregates(Row),
    /// It is next in [`Scan::keys`], or is being read.
    Unread,
}

/// The range reads of one page.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Ranges {
    /// What follows [`Scan::position`], in order.
    pub(super) found: VecDeque<Found>,
    /// The ranges in flight whose results will follow without a gap.
    asked: VecDeque<Range>,
    /// The results so far of the round that tries each index.
    trials: Vec<RangeRead>,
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
        let planned = self
            .ranges
            .plan(self.rows.len(), self.wanted(), self.pace.step_cost_max)
            .filter(|_| self.lookups.is_empty());
        let mut asked = VecDeque::from([range]);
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
        let is_trial = self.lookups.len() > 1;
        let most = if is_trial { most.min(TRIED_MAX) } else { most };
        let list = |range: Range, index: Option<&IndexLookup>| ListKeys {
            range,
            table: self.table,
            after: self.listed_after.clone(),
            most: if planned.is_some() { u32::MAX } else { most },
            index: index.cloned(),
        };
        let lists = match &self.lookups[..] {
            [] => asked.iter().map(|range| list(*range, None)).collect(),
            lookups => lookups.iter().map(|lookup| list(range, Some(lookup))).collect(),
        };
        self.ranges = Ranges { asked, tokens: self.ranges.tokens, rows_before: self.rows.len(), ..Ranges::default() };
        self.pace.record_listing(most as usize);
        let any = [Key::new(range.group, self.table, &[0])];
        let read = self.page_read(prepared, &any, 1, BUDGET_MAX);
        let body = prepared.bind_page(&self.values.get(), &read)?.body;
        let ranked = self.projection.as_mut().and_then(Projection::ranking).map(|ranking| ranking.attach(&body));
        Ok(ScanStep::ReadRanges(lists, ranked.unwrap_or(body)))
    }

    /// Returns the best read once each index has been tried, and keeps only its index.
    ///
    /// Each read is right by itself. Tokens are hashes, so the one that has come farthest has the fewest partitions left.
    /// Replicas cannot choose for themselves: each may lack another of the writes that make a row match.
    fn choose_index(&mut self, read: RangeRead) -> Option<RangeRead> {
        if self.lookups.len() < 2 {
            return Some(read);
        }
        self.ranges.trials.push(read);
        if self.ranges.trials.len() < self.lookups.len() {
            return None;
        }
        let trials = std::mem::take(&mut self.ranges.trials).into_iter().zip(std::mem::take(&mut self.lookups));
        let (read, lookup) = trials.min_by_key(|(read, _)| {
            let cost = read.parts.iter().map(|part| part.cost).fold(0, u64::saturating_add);
            (read.through.clone().map(Reverse), cost)
        })?;
        self.lookups.push(lookup);
        Some(read)
    }

    /// Accepts the result of the next list of [`ScanStep::ReadRanges`].
    pub fn range_read(&mut self, read: RangeRead) -> Result<(), Error> {
        let Some(read) = self.choose_index(read) else { return Ok(()) };
        let (Some(asked), Some(range)) = (self.ranges.asked.pop_front(), self.range) else { return Ok(()) };
        let start = self.start_in(asked);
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
                self.ranges.found.push_back(match run::take_item(&mut from).ok_or_else(unexpected)? {
                    RunItem::Rows(partition, rows) => Found::Rows(Key::new(range.group, self.table, partition), rows),
                    RunItem::Aggregates(values) => Found::Aggregates(values),
                });
            }
        }
        Ok(())
    }

    /// The step that takes the next partitions that were found, if any is ready.
    pub(super) fn next_taking(&self) -> Option<ScanStep> {
        let ready = || self.ranges.found.iter().take_while(|found| **found != Found::Unread);
        let is_costly = |count: usize| {
            let portions = ready().take(count).filter_map(|found| match found {
                Found::Rows(_, portion) => Some(portion),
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
            if self.inside().is_some() || self.wanted() == 0 {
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
                Some(Found::Aggregates(values)) => {
                    Combined::add_part(self.combined.as_mut().ok_or_else(unexpected)?, &values)?
                }
                Some(Found::Unread) | None => return Err(unexpected()),
            }
        }
        Ok(())
    }
}
