//! The stamped writes that a store has voted for lately, by client and partition.
//!
//! Two writes of one client are *rivals* if one repeats the other, or if the older could undo the newer ([`rivalry`]).
//! A store votes for a write only if each rival that it has voted for is finished, and none of those that took effect is
//! newer or a repeat. That suffices:
//!
//! 1. A write executes only with the votes of a majority of each shard, so some store has voted for both rivals. Its
//!    coordinator chooses a fast quorum with which that also holds for a recovery.
//! 2. That store had applied the first when it voted for the second, so the second executes later.
//! 3. It has then checked that the second is the newer one, and no repeat.
//!
//! The records are kept in memory only. A store that may lack one which matters casts no vote either, so the argument
//! holds through restarts and evictions: it objects to a write that is no newer than one that it has lost ([`clients`]), and
//! takes an unfinished write without records for a rival of every write to its keys. An objection changes no state, and to
//! consensus it is a lost message.

mod attempts;
mod clients;
mod rivalry;
#[cfg(test)]
mod tests;

use crate::cfk;
use clients::Clients;
pub(crate) use clients::IDLE_AFTER;
use protocol::stamp::{Doubts, Objection, Stamp, Touches};
use protocol::{Bytes, Micros, Size, TxnId, invariant};
use rivalry::{Rivalry, Written};
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// How long a record is kept. Drivers give up on a request well before that.
const RETENTION: Micros = Micros::from_secs(20);

/// The most records, and the most bytes of their touches. Together they take about 20 MiB.
const RECORDS_MAX: Size = Size::new("recent writes", 1 << 17, 8);
const TOUCH_BYTES_MAX: usize = 4 << 20;

/// What has become of a recorded write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    Unfinished,
    /// The write was invalidated, deferred or rejected.
    NoEffect,
    /// The write has executed, but the store does not know its result.
    MaybeApplied,
    Applied,
}

/// One write at one partition.
#[derive(Debug)]
struct Record {
    client: u64,
    partition: u64,
    timestamp: i64,
    /// The highest timestamp in the chain up to this record. It ends a search early.
    newest: i64,
    /// The number of the chain's previous record, which may be evicted. The first one has its own number.
    previous: u64,
    /// In cluster time.
    voted_at: Micros,
    /// A cluster time at which it was certainly not acknowledged yet.
    began_at: Micros,
    /// From its sending to its end at this store. Until then, the time of its sending.
    took: Micros,
    touches: Bytes,
    digest: u32,
    flags: u8,
    /// Its position in its bundle.
    member: u8,
    outcome: Outcome,
    doubts: Doubts,
}

impl Record {
    fn written(&self) -> Written {
        Written { timestamp: self.timestamp, digest: self.digest, flags: self.flags }
    }
}

/// The records of one client at one partition.
#[derive(Debug)]
struct Chain {
    last: u64,
    unfinished: u32,
}

/// Why a write gets no vote now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// A rival in this transaction is unfinished.
    Awaits(TxnId),
    Objection(Objection),
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites {
    /// In the order of the votes.
    records: VecDeque<Record>,
    /// The number of the first of them.
    first: u64,
    touch_bytes: usize,
    chains: FxHashMap<(u64, u64), Chain>,
    /// The numbers of the records of each unfinished transaction.
    unfinished: FxHashMap<TxnId, Range<u64>>,
    /// The same for all transactions of the last [`attempts::SPECULATION_MAX`].
    latest: BTreeMap<TxnId, Range<u64>>,
    /// The unfinished writes whose records a restart or an eviction may have taken.
    pub(crate) unrecorded: FxHashSet<TxnId>,
    pub(crate) clients: Clients,
}

impl RecentWrites {
    /// Whether `id` is recorded and unfinished.
    pub(crate) fn is_unfinished(&self, id: TxnId) -> bool {
        !self.unfinished.is_empty() && self.unfinished.contains_key(&id)
    }

    /// Records the writes of the transaction `id` to the partitions that the store `owns`, or none of them. `known_at`
    /// returns the transactions at one of those.
    pub(crate) fn admit<'k>(
        &mut self,
        id: TxnId,
        stamps: &[(u8, Stamp)],
        owns: impl Fn(u64) -> bool,
        known_at: impl Fn(u64) -> &'k [cfk::Entry],
        now: Micros,
    ) -> Result<(), Obstacle> {
        invariant!(!self.unfinished.contains_key(&id), "a store admits {id} once");
        let start = self.end();
        for (member, stamp) in stamps {
            for (partition, touches) in stamp.partitions.iter().filter(|(partition, _)| owns(*partition)) {
                let judged = self.judge(stamp, (*partition, touches), &known_at, start, now);
                let doubts = judged.inspect_err(|_| self.take_back(start))?;
                self.push((id, *member), stamp, (*partition, touches), doubts, now);
            }
        }
        if self.end() > start {
            self.unfinished.insert(id, start..self.end());
            self.latest.insert(id, start..self.end());
        }
        Ok(())
    }

    /// Sets the outcome of the unfinished records of `id`. `outcome_of` gets the member and the partition.
    pub(crate) fn finish(&mut self, id: TxnId, now: Micros, outcome_of: impl Fn(u8, u64) -> Outcome) {
        let Some(numbers) = self.unfinished.get(&id).cloned() else { return };
        let mut is_finished = true;
        for number in numbers.start.max(self.first)..numbers.end {
            let record = &mut self.records[(number - self.first) as usize];
            if record.outcome != Outcome::Unfinished {
                continue;
            }
            record.outcome = outcome_of(record.member, record.partition);
            if record.outcome == Outcome::Unfinished {
                is_finished = false;
                continue;
            }
            record.took = now - record.took;
            if let Some(chain) = self.chains.get_mut(&(record.client, record.partition)) {
                chain.unfinished -= 1;
            }
        }
        if is_finished {
            self.unfinished.remove(&id);
        }
    }

    fn end(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    fn record(&self, number: u64) -> Option<&Record> {
        self.records.get(number.checked_sub(self.first)? as usize)
    }

    /// The records of a chain with their numbers, newest first.
    fn walk(&self, chain: &Chain) -> impl Iterator<Item = (u64, &Record)> {
        let at = |number: u64| Some((number, self.record(number)?));
        std::iter::successors(
            at(chain.last),
            move |(number, record)| {
                if record.previous == *number { None } else { at(record.previous) }
            },
        )
    }

    /// Checks one partition of a write. The records from the number `own` on are of earlier members of its bundle.
    fn judge<'k>(
        &self,
        stamp: &Stamp,
        (partition, touches): (u64, &[u8]),
        known_at: impl Fn(u64) -> &'k [cfk::Entry],
        own: u64,
        now: Micros,
    ) -> Result<Doubts, Obstacle> {
        if self.clients.may_have_lost_rival(stamp) {
            return Err(Obstacle::Objection(Objection::TooOld));
        }
        let chain = self.chains.get(&(stamp.client, partition));
        if let Some(chain) = chain {
            self.check_rivals(chain, stamp, touches, own, now)?;
        }
        if stamp.flags & Stamp::RENEWS == 0 {
            return Ok(Doubts::default());
        }
        self.doubt_attempt(chain, stamp, (partition, touches), (known_at(partition), own), now)
    }

    /// Compares a write with the other writes of its client to the partition.
    fn check_rivals(
        &self,
        chain: &Chain,
        stamp: &Stamp,
        touches: &[u8],
        own: u64,
        now: Micros,
    ) -> Result<(), Obstacle> {
        if self.is_late_attempt(chain, stamp, touches, now) {
            return Err(Obstacle::Objection(Objection::Repeated));
        }
        let mut decoded = None;
        let mut unfinished = chain.unfinished;
        let mut awaited = None;
        let mut objection = None;
        for (number, record) in self.walk(chain) {
            if unfinished == 0 && record.newest < stamp.timestamp {
                break;
            }
            let is_unfinished = record.outcome == Outcome::Unfinished;
            unfinished -= u32::from(is_unfinished);
            let is_older = record.timestamp < stamp.timestamp;
            // An older write that has finished, or that runs earlier in the same bundle, is in the right order.
            let is_in_order = is_older && (!is_unfinished || number >= own);
            if is_in_order || record.outcome == Outcome::NoEffect || is_of_another_clock(stamp, record) {
                continue;
            }
            let is_concurrent = Micros(stamp.sent_by) <= record.began_at;
            let flags = if is_concurrent { stamp.flags } else { stamp.flags & !Stamp::REPLACEABLE };
            let write = Written { timestamp: stamp.timestamp, digest: stamp.digest, flags };
            let touches = decoded.get_or_insert_with(|| Touches::of(touches));
            let Some(rivalry) = rivalry::between((write, touches), (record.written(), &record.touches)) else {
                continue;
            };
            if is_unfinished {
                awaited = awaited.or(Some(number));
                continue;
            }
            objection = objection.max(match rivalry {
                Rivalry::Repeats => Some(Objection::Repeated),
                Rivalry::Concurrent if self.other_attempt(chain, stamp).is_none() => None,
                Rivalry::Replaces if record.outcome == Outcome::Applied => return Err(self.replaced(chain, stamp)),
                _ => Some(Objection::Overtaken),
            });
        }
        match (objection, awaited) {
            (Some(objection), _) => Err(Obstacle::Objection(objection)),
            (None, Some(number)) => Err(self.awaiting(number)),
            (None, None) => Ok(()),
        }
    }

    /// A write with the timestamp of one that has been applied may be a new one from a clock that stands still.
    fn replaced(&self, chain: &Chain, stamp: &Stamp) -> Obstacle {
        let mut recent = self.walk(chain).take_while(|(_, record)| record.newest >= stamp.timestamp);
        let is_repeated = recent.any(|(_, record)| {
            record.timestamp == stamp.timestamp && record.digest == stamp.digest && record.outcome != Outcome::NoEffect
        });
        Obstacle::Objection(if is_repeated { Objection::Repeated } else { Objection::Replaced })
    }

    fn awaiting(&self, number: u64) -> Obstacle {
        // At most one transaction has the record, so the order of the map does not matter.
        match self.unfinished.iter().find(|(_, numbers)| numbers.contains(&number)) {
            Some((id, _)) => Obstacle::Awaits(*id),
            // The rival is in the same bundle, whose members then run alone.
            None => Obstacle::Objection(Objection::Unfinished),
        }
    }

    fn push(
        &mut self,
        (id, member): (TxnId, u8),
        stamp: &Stamp,
        (partition, touches): (u64, &Bytes),
        doubts: Doubts,
        now: Micros,
    ) {
        let number = self.end();
        let chain = self.chains.entry((stamp.client, partition)).or_insert(Chain { last: number, unfinished: 0 });
        let previous = std::mem::replace(&mut chain.last, number);
        chain.unfinished += 1;
        let newest = self.records.get((previous - self.first) as usize).map_or(i64::MIN, |record| record.newest);
        self.touch_bytes += touches.len();
        self.records.push_back(Record {
            client: stamp.client,
            partition,
            timestamp: stamp.timestamp,
            newest: newest.max(stamp.timestamp),
            previous,
            voted_at: now,
            // After a restart, ids are ahead of the time.
            began_at: now.min(Micros(id.hlc().0)),
            took: now.min(Micros(stamp.sent_at)),
            touches: touches.clone(),
            digest: stamp.digest,
            flags: stamp.flags,
            member,
            outcome: Outcome::Unfinished,
            doubts,
        });
    }

    /// Removes the records from the number `start` on, which were just added.
    fn take_back(&mut self, start: u64) {
        while self.end() > start
            && let Some(record) = self.records.pop_back()
        {
            self.touch_bytes -= record.touches.len();
            let is_first = record.previous == self.end();
            let Entry::Occupied(mut chain) = self.chains.entry((record.client, record.partition)) else { continue };
            if is_first {
                chain.remove();
            } else {
                *chain.get_mut() = Chain { last: record.previous, unfinished: chain.get().unfinished - 1 };
            }
        }
    }

    /// Removes the records that are too old or too many. Call it before [`Self::admit`].
    pub(crate) fn evict(&mut self, now: Micros) {
        let mut had_unfinished = false;
        while let Some(oldest) = self.records.front()
            && (oldest.voted_at + RETENTION < now
                || self.records.len() > RECORDS_MAX.get()
                || self.touch_bytes > TOUCH_BYTES_MAX)
            && let Some(record) = self.records.pop_front()
        {
            let is_unfinished = record.outcome == Outcome::Unfinished;
            had_unfinished |= is_unfinished;
            if let Entry::Occupied(mut chain) = self.chains.entry((record.client, record.partition)) {
                chain.get_mut().unfinished -= u32::from(is_unfinished);
                if chain.get().last == self.first {
                    chain.remove();
                }
            }
            self.first += 1;
            self.touch_bytes -= record.touches.len();
            if record.outcome != Outcome::NoEffect {
                self.clients.lose(record.client, record.latest_attempt(now), record.voted_at);
            }
        }
        if had_unfinished {
            let evicted = self.unfinished.iter().filter(|(_, numbers)| numbers.start < self.first);
            self.unrecorded.extend(evicted.map(|(id, _)| *id));
            self.unfinished.retain(|_, numbers| numbers.end > self.first);
        }
        while let Some(oldest) = self.latest.first_entry()
            && (oldest.get().start < self.first || Micros(oldest.key().hlc().0) + attempts::SPECULATION_MAX < now)
        {
            oldest.remove();
        }
        self.clients.tidy(now);
        invariant!(self.chains.len() <= self.records.len(), "each chain has a record");
    }
}

/// Whether the record's timestamp is too far ahead for the time that has passed since the write was sent. The record then
/// comes from another host behind the same address, or from before the client's clock was set back.
fn is_of_another_clock(stamp: &Stamp, record: &Record) -> bool {
    let plausible = record.voted_at - Micros(stamp.sent_at) + RETENTION;
    record.timestamp > stamp.timestamp && record.timestamp.abs_diff(stamp.timestamp) > plausible.0
}
