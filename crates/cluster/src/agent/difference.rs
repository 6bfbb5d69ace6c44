//! Narrows a transfer to the entries that differ, for a replica that was fenced and has kept its rows.
//!
//! The replica hashes a page of its own entries. A source answers with the entries whose hashes it was not sent, and
//! says which of the hashes it has found. The replica's other entries are *outdated*.
//!
//! Merging is not enough for those, because the source may have purged a deletion. Nor can the source's value replace
//! them, because the replica applies new writes meanwhile, which the source may still lack. The shards' GC *floor*
//! separates the two cases:
//!
//! - Every source has all writes below it. So an outdated entry drops those, and gets back the ones that still count.
//! - No replica has purged above it, since it was set after all had stopped purging for the move. So later writes merge.
//!
//! Both sides purge at the floor before they hash. A page therefore holds by itself, whichever source has sent it.
//!
//! A fenced node keeps its stale rows, and compares a hash of each with another replica. That serves an absence of any
//! length, and the others can purge meanwhile. Hashes of ranges would save little, because scattered changes touch most
//! ranges.

use super::interface::{Config, Effect, Outbox, Outdated};
use coordinator::Transfer;
use protocol::message::{
    CompareEntries, EntriesCompared, EntriesHashed, EntryPosition, FetchEntries, HashEntries, Message, Request, Verb,
};
use protocol::{Hlc, Micros, NodeClock, NodeSet, Now, Scope, Size, TxnId, invariant};
use std::collections::VecDeque;

/// The most bytes and entries of the replica's own that one request covers.
const PAGE_BYTES: u64 = 8 << 20;
const PAGE_HASHES: Size = Size::new("page of hashes", 32_768, 1);

/// The replica hashes its next page while a source compares the one before.
const PAGES_MAX: usize = 2;

/// An overloaded store drops a request for hashes, which is repeated after this many heartbeats.
const RETRY_BEATS: u64 = 10;

pub(super) struct Difference {
    /// The request for the next page of hashes.
    request: HashEntries,
    /// Its id once it was sent, and when to send it again.
    asked: Option<(TxnId, Micros)>,
    /// The hashes from the transfer's position on.
    pages: VecDeque<EntriesHashed>,
}

impl Difference {
    /// Starts where `transfer` stands. The stores must have flushed their rows since the node has learned `floor`.
    pub(super) fn new(transfer: &Transfer, floor: Hlc, config: &Config, now: Now) -> Self {
        let fetch = FetchEntries { ranges: transfer.ranges().to_vec(), from: transfer.next().cloned() };
        // The stale rows were written before the seed was chosen, so no client can have made their hashes collide.
        let seed = now.wall.0 ^ now.mono.0.rotate_left(32);
        let request = HashEntries { fetch, floor, seed, bytes: PAGE_BYTES.min(config.stream_flush) };
        Self { request, asked: None, pages: VecDeque::new() }
    }

    /// Asks the node's own stores for the next page of hashes, if one is needed.
    pub(super) fn hash_ahead(&mut self, (now, clock): (Now, &NodeClock), config: &Config, out: &mut Outbox) {
        let has_enough = self.pages.len() >= PAGES_MAX || self.pages.back().is_some_and(|page| page.next.is_none());
        if has_enough || self.asked.is_some_and(|(_, retry_at)| now.mono < retry_at) {
            return;
        }
        let Some(txn_id) = self.asked.map(|(id, _)| id).or_else(|| Transfer::request_id(now, clock)) else { return };
        self.asked = Some((txn_id, now.mono + Micros(config.heartbeat.0 * RETRY_BEATS)));
        let request = Request { txn_id, scope: Scope::nowhere(), verb: Verb::HashEntries(self.request.clone()) };
        out.push(Effect::Request(NodeSet::from_iter([config.node]), Message::Request(request)));
    }

    pub(super) fn on_hashed(&mut self, id: TxnId, mut page: EntriesHashed) {
        if self.asked.take_if(|(asked, _)| *asked == id).is_none() {
            return;
        }
        if let Some((first_excess, _)) = page.hashes.get(PAGE_HASHES.get()) {
            page.next = Some(first_excess.clone());
            page.hashes.truncate(PAGE_HASHES.get());
        }
        self.request.fetch.from.clone_from(&page.next);
        self.pages.push_back(page);
    }

    /// The number of hashes in the next request to a source; `None` until they are known.
    pub(super) fn hash_count(&self) -> Option<usize> {
        self.pages.front().map(|page| page.hashes.len())
    }

    /// The request that replaces the transfer's `fetch`.
    pub(super) fn narrow(&self, fetch: FetchEntries) -> Verb {
        let own = self.pages.front().expect("a source is asked only once the hashes are known");
        // The source may have somewhat more entries in the same span.
        let page = HashEntries { fetch, bytes: 2 * self.request.bytes, ..self.request };
        let hashes = own.hashes.iter().map(|(_, hash)| *hash).collect();
        Verb::CompareEntries(CompareEntries { page, until: own.next.clone(), hashes })
    }

    /// The own entries that `reply` shows to be outdated. It has taken the transfer to `next`, or else to its end.
    pub(super) fn on_compared(&mut self, reply: &EntriesCompared, next: Option<&EntryPosition>) -> Outdated {
        let own = self.pages.front_mut().expect("a source is asked only once the hashes are known");
        invariant!(
            own.next.as_ref().is_none_or(|end| next.is_some_and(|next| next <= end)),
            "a source's page ends within the hashes that it was sent"
        );
        // A hash is used up here. If it were sent again, it could stand for writes that have been dropped.
        let passed = own.hashes.partition_point(|(at, _)| next.is_none_or(|next| at < next));
        let unmatched = own.hashes.drain(..passed).enumerate().filter(|(nth, _)| !reply.has_found(*nth));
        // A change for the feed stays true, also if the source has removed it for its age.
        let entries = unmatched.map(|(_, (at, _))| at).filter(|at| at.change().is_none());
        let outdated = Outdated { floor: self.request.floor, entries: entries.map(|at| (at.key, at.name)).collect() };
        if own.next.as_ref() == next {
            self.pages.pop_front();
        }
        outdated
    }
}
