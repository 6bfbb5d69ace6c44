//! Scans: a client lists or reads a range, and then reads each key that was left unread.
//!
//! The result must include every key with an acknowledged write. The read of each key must be linearizable, but together
//! they need not form a snapshot.

use super::{Event, World, stream};
use crate::checker::{Observed, Op, Outcome, Read, Rng};
use crate::list_append::{Operation, key_of, number_of, observations, table};
use crate::options::{Language, Options};
use coordinator::CoordinatorInput;
use protocol::message::{IndexLookup, KeysListed, ListKeys, RangeRead};
use protocol::{Blob, Bytes, ClientOutcome, Key, NodeId, NotApplied, Range, RequestId, Token, TxnKind};
use std::collections::{BTreeMap, BTreeSet};

/// Request id flag for reads of listed keys. The low 32 bits hold the index of the read.
const READS: u64 = 1 << 33;

/// An outstanding listing and the keys that its result must include.
struct PendingListing {
    node: NodeId,
    list: ListKeys,
    written: BTreeSet<Key>,
    /// The number of the event at which it began.
    invoke: u64,
    has_body: bool,
}

/// The key listings of one run.
pub(super) struct Listings {
    rng: Rng,
    /// Percentage of runs that list keys.
    share: u32,
    last: u64,
    open: BTreeMap<RequestId, PendingListing>,
    /// Whether listed keys are then read. Only list-append runs do so.
    is_reading: bool,
    reads: Vec<Op>,
    /// The listings of a CQL run, which go through an index.
    pub(super) lookups: Vec<crate::cql::indexes::Lookup>,
}

impl Listings {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        // The first value of stream 7 chose the workload. It is biased in list-append runs, so they use another stream.
        let is_cql = matches!(options.language, Language::Cql(_));
        let (purpose, share) = if is_cql { (7, 30) } else { (18, 10) };
        let is_reading = !is_cql && options.is_ephemeral;
        Self {
            rng: stream(seed, purpose),
            share,
            last: 0,
            open: BTreeMap::new(),
            is_reading,
            reads: Vec::new(),
            lookups: Vec::new(),
        }
    }

    /// Returns the single-key reads and their outcomes so far.
    pub(super) fn reads(&self) -> &[Op] {
        &self.reads
    }

    /// Records a read of one key that began at the event `invoke`.
    fn add_read(&mut self, invoke: u64) -> &mut Op {
        let number = self.reads.len();
        // Count down from the maximum to avoid the ids of client operations.
        let id = u32::MAX - number as u32;
        let outcome = Outcome::Unknown;
        self.reads.push(Op {
            id,
            client: u32::MAX,
            invoke,
            complete: None,
            outcome,
            reads: Vec::new(),
            appends: Vec::new(),
        });
        &mut self.reads[number]
    }

    /// Returns the number of listings started.
    pub(super) fn count(&self) -> usize {
        self.last as usize
    }

    /// Chooses the start times of the listings, in ticks.
    pub(super) fn times(&mut self, fault_end: u64) -> Vec<u64> {
        let count = if self.rng.percent(self.share) { 1 + self.rng.below(6) } else { 0 };
        (0..count).map(|_| self.rng.below(fault_end.max(100) * 3 / 2)).collect()
    }
}

impl World<'_> {
    pub(super) fn list(&mut self) {
        let up: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_up).map(|node| node.id).collect();
        if up.is_empty() {
            return;
        }
        let (rng, group) = (&mut self.listings.rng, self.options.group());
        let mut place = || Token(rng.next_u64() as i64);
        let (one, other) = (place(), place());
        let range = match rng.below(4) {
            0 => Range { group, start: Some(one.min(other)), end: one.max(other) },
            1 => Range { group, start: None, end: one },
            _ => Range { group, start: None, end: Token(i64::MAX) },
        };
        let after = (rng.below(4) == 0).then(|| key_of(1, &self.options));
        let list = ListKeys { range, table: table(), after, most: 1 + rng.below(4) as u32, index: None };
        let node = up[rng.index(up.len())];
        let list = if let Language::Cql(cql) = &self.options.language {
            let lookup = cql.draw_lookup(rng, self.events);
            let list = lookup.list.clone();
            self.listings.lookups.push(lookup);
            list
        } else {
            list
        };
        // This choice draws nothing, so that a seed keeps its other choices.
        match (self.listings.last + u64::from(list.most)) % 3 {
            1 if self.listings.is_reading => self.read_range(node, list),
            // A replica lists every partition for an index that it does not know.
            2 if self.listings.is_reading => {
                let index =
                    IndexLookup { id: table(), definition: Bytes::default(), start: Bytes::default(), end: None };
                self.read_range(node, ListKeys { index: Some(index), ..list });
            }
            _ => self.begin_listing(node, list, None),
        }
    }

    /// Starts a range read of the lists.
    pub(crate) fn read_range(&mut self, node: NodeId, list: ListKeys) {
        self.begin_listing(node, list, Some(Operation { number: 0, reads: u8::MAX, appends: 0 }.to_body()));
    }

    fn begin_listing(&mut self, node: NodeId, list: ListKeys, body: Option<Blob>) {
        let keys = (0..8).filter(|key| self.workload.is_written(*key)).map(|key| key_of(key, &self.options));
        let has_body = body.is_some();
        let written = keys.filter(|key| (has_body || list.index.is_none()) && list.takes(key)).collect();
        self.listings.last += 1;
        let request = RequestId(self.listings.last);
        let pending = PendingListing { node, list: list.clone(), written, invoke: self.events, has_body };
        self.listings.open.insert(request, pending);
        self.trace.say(self.time, || format!("** list {list:?} at {node}"));
        let names_deps = !self.listings.last.is_multiple_of(4);
        self.give_coordinator(node, CoordinatorInput::List { request, list, body, names_deps });
    }

    pub(super) fn listed(&mut self, request: RequestId, listed: Result<RangeRead, NotApplied>) {
        self.trace.say(self.time, || format!("** list is {listed:?}"));
        let Some(pending) = self.listings.open.remove(&request) else { return };
        let Ok(RangeRead { parts, through }) = listed else { return };
        self.counters.add("keys listed", 1);
        let unread = Vec::from_iter(parts.iter().filter(|part| part.data.is_none()).map(|part| part.last.clone()));
        if let Some(lookup) = self.listings.lookups.get_mut(request.0 as usize - 1) {
            lookup.answer = Some((self.events, KeysListed { keys: unread.clone(), is_all: through.is_none() }));
        }
        let data = parts.into_iter().filter_map(|part| part.data);
        let found: BTreeMap<u32, Vec<u32>> =
            data.flat_map(|bytes| observations(&Blob { bytes, ..Blob::default() })).collect();
        self.counters.add("partition read in a range", found.len() as u64);
        let keys = Vec::from_iter(unread.iter().cloned().chain(found.keys().map(|key| key_of(*key, &self.options))));
        let list = &pending.list;
        let is_covered = |key: &Key| list.takes(key) && through.as_ref().is_none_or(|last| key <= last);
        if let Some(missing) = pending.written.iter().find(|key| is_covered(key) && !keys.contains(key)) {
            let verdict =
                format!("{missing:?} was written before the listing {list:?} but is missing from its result {keys:?}");
            self.ghost.violate("T-RANGE", verdict);
        }
        if let Some(stray) = keys.iter().find(|key| !is_covered(key)) {
            self.ghost.violate("T-RANGE", format!("the listing returned {stray:?}, which is outside {list:?}"));
        }
        if BTreeSet::from_iter(&keys).len() < keys.len() {
            self.ghost.violate("T-RANGE", format!("the listing {list:?} returned a key twice: {keys:?}"));
        }
        // A range read also claims that the keys which it has left out are empty.
        for number in
            (0..8).filter(|number| pending.has_body && self.options.keys >> number & 1 == 1).collect::<Vec<_>>()
        {
            let key = key_of(number, &self.options);
            if is_covered(&key) && !unread.contains(&key) {
                let list = Observed::List(found.get(&number).cloned().unwrap_or_default());
                let complete = Some(self.events);
                let read = self.listings.add_read(pending.invoke);
                read.outcome = Outcome::Ok;
                read.complete = complete;
                read.reads.push(Read { key: number, list });
            }
        }
        if self.listings.is_reading {
            for key in unread {
                self.read_listed(pending.node, key);
            }
        }
    }

    fn read_listed(&mut self, node: NodeId, key: Key) {
        let number = self.listings.reads.len() as u32;
        let id = self.listings.add_read(self.events).id;
        let body = Operation { number: id, reads: 1 << number_of(&key), appends: 0 }.to_body();
        let request = RequestId(READS | u64::from(number));
        let (kind, keys) = (TxnKind::EphemeralRead, vec![key]);
        self.give_coordinator(
            node,
            CoordinatorInput::Begin { request, kind, keys, body, is_traced: false, stamp: None },
        );
    }

    /// Records the response to a read of a listed key. Returns false for any other request.
    pub(super) fn take_listed_read(&mut self, request: RequestId, outcome: &ClientOutcome) -> bool {
        if request.0 & READS == 0 {
            return false;
        }
        if let ClientOutcome::Applied { result, .. } = outcome {
            self.counters.add("range reads", 1);
            let events = self.events;
            let read = &mut self.listings.reads[request.0 as u32 as usize];
            (read.outcome, read.complete) = (Outcome::Ok, Some(events));
            let seen = observations(result).into_iter();
            read.reads = seen.map(|(key, list)| Read { key, list: Observed::List(list) }).collect();
        }
        true
    }

    pub(super) fn plan_listings(&mut self) {
        for delay in self.listings.times(self.options.fault_end) {
            if self.tape.keeps(|| format!("list {delay}")) {
                self.after(delay, Event::List);
            }
        }
    }
}
