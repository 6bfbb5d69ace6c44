//! How a SELECT finds its partitions, and how each page chooses that by listing a few keys in each possible way.
//!
//! Tokens are hashes, so of two listings with equally many keys, the one that reaches farther has fewer matches in all.
//! That needs no statistics. Replicas can neither choose nor intersect indexes by themselves, because each may lack another
//! of the writes that make a row match. The listing of a quorum lacks none.

use protocol::Key;
use protocol::message::{IndexLookup, RangePart, RangeRead};
use std::cmp::Reverse;

/// The keys that each index lists before the first read of a page.
const TRIED_KEYS: u32 = 6;

/// Once a page has listed this many keys through one index, it compares the alternatives with [`COMPARED_KEYS`] of each.
const KEYS_BEFORE_COMPARISON: usize = 128;
const COMPARED_KEYS: u32 = 64;

/// The keys that each index lists in one round of an intersection.
const INTERSECTED_KEYS: u32 = 1024;

/// Two indexes are intersected while one has at most this many times the matches of the other. Listing more keys costs
/// more than the reads that it saves.
const IMBALANCE_MAX: u128 = 4;

/// The partitions of an intersection are read one by one, which costs this many times as much as in a range read.
const SINGLE_READ_COST: usize = 8;

/// How a SELECT finds its partitions.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Access {
    /// The statement names them.
    Partitions,
    /// The scan reads all partitions of its token range.
    TokenRange,
    /// Any of these indexes can list them, and the page has not chosen yet.
    Candidates(Vec<IndexLookup>),
    /// One index lists them.
    Index(IndexLookup),
    /// The scan reads the partitions that both indexes list.
    Intersection([IndexLookup; 2]),
}

/// The access of one page, and its alternatives.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Choice {
    pub(super) access: Access,
    /// Whether the candidates with one term have been tried. Listing a range of terms costs more, so it comes second.
    has_tried_terms: bool,
    /// The second-best index, until it has been compared with the best.
    runner_up: Option<IndexLookup>,
    /// Until it has been compared: reading the whole token range is cheaper than an index that lists more than one in this
    /// many partitions.
    scan_from: Option<u128>,
    /// The listings of the round in flight, where `None` uses no index, and their results so far.
    asked: Vec<Option<IndexLookup>>,
    listed: Vec<RangeRead>,
}

impl Choice {
    /// See [`Self::scan_from`].
    pub(super) fn new(is_named: bool, mut lookups: Vec<IndexLookup>, scan_from: u128) -> Self {
        let access = match lookups.len() {
            _ if is_named => Access::Partitions,
            0 => Access::TokenRange,
            1 => Access::Index(lookups.remove(0)),
            _ => Access::Candidates(lookups),
        };
        let scan_from = Some(scan_from);
        Self { access, has_tried_terms: false, runner_up: None, scan_from, asked: Vec::new(), listed: Vec::new() }
    }

    /// The index for a listing that is not one of [`Self::next_round`].
    pub(super) fn index(&self) -> Option<&IndexLookup> {
        match &self.access {
            Access::Partitions | Access::TokenRange => None,
            Access::Candidates(lookups) => lookups.first(),
            Access::Index(lookup) | Access::Intersection([lookup, _]) => Some(lookup),
        }
    }

    /// The indexes with which the next round only lists keys, and how many keys. `None` if it reads with [`Self::index`].
    /// The page has asked for `listed` keys so far.
    pub(super) fn next_round(&mut self, listed: usize) -> Option<(&[Option<IndexLookup>], u32)> {
        let has_alternative = self.runner_up.is_some() || self.scan_from.is_some();
        let most = match &self.access {
            Access::Candidates(all) => {
                let tries_terms = !self.has_tried_terms && all.iter().any(IndexLookup::is_one_term);
                self.asked.extend(all.iter().filter(|lookup| !tries_terms || lookup.is_one_term()).cloned().map(Some));
                TRIED_KEYS
            }
            Access::Index(best) if has_alternative && listed >= KEYS_BEFORE_COMPARISON => {
                self.asked.push(Some(best.clone()));
                self.asked.extend(self.runner_up.clone().map(Some));
                self.asked.extend(self.scan_from.map(|_| None));
                COMPARED_KEYS
            }
            Access::Intersection(both) => {
                self.asked.extend(both.clone().map(Some));
                INTERSECTED_KEYS
            }
            Access::Partitions | Access::TokenRange | Access::Index(_) => return None,
        };
        Some((&self.asked, most))
    }

    /// Accepts the next result of a round that starts after the token `start`. Returns what the scan goes on with. That is
    /// nothing while results are missing, and if the scan should ask again from the same place.
    pub(super) fn accept(&mut self, read: RangeRead, start: i128) -> Option<RangeRead> {
        if self.asked.is_empty() {
            return Some(read);
        }
        self.listed.push(read);
        if self.listed.len() < self.asked.len() {
            return None;
        }
        let mut indexes = Vec::new();
        let mut table = None;
        for (lookup, read) in self.asked.drain(..).zip(self.listed.drain(..)) {
            match lookup {
                Some(lookup) => indexes.push(Listing { lookup, read }),
                None => table = Some(read),
            }
        }
        indexes.sort_by_key(|listing| (listing.read.through.clone().map(Reverse), listing.read.parts.len()));
        match &self.access {
            Access::Candidates(all) => {
                self.has_tried_terms = true;
                let is_final = indexes.len() == all.len() || indexes[0].read.through.is_none();
                is_final.then(|| self.choose(&indexes))
            }
            Access::Intersection(_) => self.intersect(&indexes, start),
            _ => self.compare(&indexes, table.as_ref(), start),
        }
    }

    /// Takes the first of the `listings`, which has come farthest.
    fn choose(&mut self, listings: &[Listing]) -> RangeRead {
        self.access = Access::Index(listings[0].lookup.clone());
        self.runner_up = listings.get(1).map(|second| second.lookup.clone());
        common(listings)
    }

    fn compare(&mut self, listings: &[Listing], table: Option<&RangeRead>, start: i128) -> Option<RangeRead> {
        let best = &listings[0];
        self.access = Access::Index(best.lookup.clone());
        self.runner_up = None;
        let scan_from = self.scan_from.take();
        if best.read.through.is_none() {
            return Some(common(listings));
        }
        if let Some(common) = self.intersect(listings, start) {
            return Some(common);
        }
        if table.zip(scan_from).is_some_and(|(table, share)| width(table, start) * share > width(&best.read, start)) {
            self.access = Access::TokenRange;
        }
        None
    }

    /// Returns the keys that both `listings` have, unless it is cheaper to read those of the first.
    fn intersect(&mut self, listings: &[Listing], start: i128) -> Option<RangeRead> {
        let [best, second] = listings else { return None };
        let end = second.read.through.clone();
        let common = common(listings).up_to(end.clone());
        let is_balanced = width(&best.read, start) <= IMBALANCE_MAX * width(&second.read, start);
        if is_balanced && SINGLE_READ_COST * common.parts.len() <= best.read.clone().up_to(end).parts.len() {
            self.access = Access::Intersection([best.lookup.clone(), second.lookup.clone()]);
            return Some(common);
        }
        self.access = Access::Index(best.lookup.clone());
        None
    }
}

struct Listing {
    lookup: IndexLookup,
    /// Each part is one key.
    read: RangeRead,
}

impl Listing {
    fn rules_out(&self, key: &Key) -> bool {
        self.read.through.as_ref().is_none_or(|last| key <= last)
            && self.read.parts.binary_search_by(|part| part.last.cmp(key)).is_err()
    }
}

/// The first of the `listings`, without the keys that another rules out.
fn common(listings: &[Listing]) -> RangeRead {
    let RangeRead { parts, through } = &listings[0].read;
    let is_kept = |part: &&RangePart| !listings[1..].iter().any(|other| other.rules_out(&part.last));
    RangeRead { parts: parts.iter().filter(is_kept).cloned().collect(), through: through.clone() }
}

/// The tokens after `start` that a listing covers.
fn width(read: &RangeRead, start: i128) -> u128 {
    let end = read.through.as_ref().map_or(i64::MAX, |last| last.routing.token.0);
    (i128::from(end) - start).max(1) as u128
}
