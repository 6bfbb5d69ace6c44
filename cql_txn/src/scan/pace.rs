//! Sizes the listings and reads of a page, so that their cost is in proportion to the page.

use super::PAGE_BYTES;

/// The most partition keys requested in one listing. The first requests at most [`LISTED_FIRST`], because the number of
/// rows in a partition is unknown.
const LISTED_MAX: usize = 4096;
const LISTED_FIRST: usize = 256;

/// The most partitions read concurrently. The first round reads only [`READ_FIRST`], because their size is unknown.
const READ_MAX: usize = 32;
const READ_FIRST: usize = 4;

/// The same if the reads share their requests.
const SHARED_READ_MAX: usize = 256;

/// The smallest byte budget of a read.
const BUDGET_MIN: usize = 4 << 10;

/// The largest byte budget of a read whose rows are filtered or aggregated.
const SEARCH_BUDGET_MAX: usize = 1 << 20;

/// The assumed size of a row when a filtered read gets its first budget.
const ROW_BYTES: usize = 64;

/// What the reads of one page have found so far.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Pace {
    /// The most bytes and the most rows that one read of the previous round returned.
    largest: Option<(usize, usize)>,
    /// The number of reads in the previous round. It doubles while they find no rows.
    concurrent: usize,
    /// The keys that have been listed.
    pub(super) listed: usize,
    /// The reads that ended inside their partition.
    unfinished: u32,
    /// Whether each round reads one partition.
    pub(super) is_serial: bool,
    /// See [`super::Scan::share_reads`].
    pub(super) shares_reads: bool,
    /// See [`super::Scan::limit_steps`].
    pub(super) step_cost_max: Option<u64>,
}

impl Pace {
    /// How many keys to list if `found` rows came from the keys listed so far and `wanted` are missing.
    pub(super) fn listing(&self, found: usize, wanted: usize) -> usize {
        // One more key shows whether another page follows.
        let wanted = wanted.saturating_add(1);
        match self.listed {
            0 => wanted.min(LISTED_FIRST),
            listed if found == 0 => listed.saturating_mul(4).max(wanted).min(LISTED_MAX),
            listed => wanted.saturating_mul(listed).div_ceil(found).min(LISTED_MAX),
        }
    }

    pub(super) fn record_listing(&mut self, keys: usize) {
        self.listed += keys;
    }

    /// Starts a round of concurrent reads for `wanted` rows, and returns how many partitions it may read.
    pub(super) fn round(&mut self, wanted: usize) -> usize {
        let count = match self.largest.take() {
            None => READ_FIRST.min(wanted),
            Some((_, 0)) => self.concurrent * 2,
            Some((bytes, rows)) => (PAGE_BYTES / bytes.max(1)).min(wanted.div_ceil(rows)),
        };
        let most = if self.shares_reads { (2 * self.concurrent).clamp(READ_MAX, SHARED_READ_MAX) } else { READ_MAX };
        self.concurrent = if self.is_serial { 1 } else { count.clamp(1, most) };
        self.concurrent
    }

    pub(super) fn record_read(&mut self, bytes: usize, rows: usize, is_unfinished: bool) {
        let (most_bytes, most_rows) = self.largest.unwrap_or_default();
        self.largest = Some((most_bytes.max(bytes), most_rows.max(rows)));
        self.unfinished += u32::from(is_unfinished);
    }

    /// The budget of each of `reads` concurrent reads whose rows all go to a page that has `free` bytes left.
    pub(super) fn budget(free: usize, reads: usize) -> usize {
        (free.min(PAGE_BYTES) / reads).max(BUDGET_MIN)
    }

    /// The budget of each of `reads` concurrent reads that search for `wanted` rows. It doubles while they are not found.
    pub(super) fn search_budget(&self, wanted: usize, reads: usize) -> usize {
        let first = wanted.saturating_mul(ROW_BYTES).max(BUDGET_MIN);
        first.saturating_mul(1 << self.unfinished.min(16)).min(SEARCH_BUDGET_MAX).min(PAGE_BYTES / reads)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_partitions_reduce_read_concurrency() {
        let round = |largest| Pace { largest, concurrent: 5, ..Pace::default() }.round(1000);
        let sizes = [None, Some((0, 0)), Some((PAGE_BYTES / 8, 1)), Some((PAGE_BYTES * 2, 1)), Some((100, 400))];
        assert_eq!(sizes.map(round), [READ_FIRST, 10, 8, 1, 3]);
    }

    #[test]
    fn shared_reads_of_small_partitions_grow_to_larger_rounds() {
        let rounds = |shares_reads| {
            let mut pace = Pace { shares_reads, ..Pace::default() };
            [(); 6].map(|()| {
                let count = pace.round(1000);
                pace.record_read(100, 1, false);
                count
            })
        };
        assert_eq!(rounds(false), [4, 32, 32, 32, 32, 32]);
        assert_eq!(rounds(true), [4, 32, 64, 128, 256, 256]);
    }

    #[test]
    fn a_listing_follows_the_page_size_and_the_rows_per_key() {
        let mut pace = Pace::default();
        assert_eq!([pace.listing(0, 10), pace.listing(0, usize::MAX)], [11, LISTED_FIRST]);
        pace.record_listing(100);
        assert_eq!([pace.listing(100, 10), pace.listing(1000, 999), pace.listing(0, 10)], [11, 100, 400]);
        assert_eq!(pace.listing(1, usize::MAX), LISTED_MAX);
    }
}
