//! Messages of sync points, which advance the garbage collection (GC) watermark.
//!
//! A sync point covers all shards with the same replicas and needs every replica. First, each replica stops voting for
//! new ids below a bound. Then each reports, per period, its number of unfinished transactions and a checksum of the
//! applied ones. If no replica has unfinished transactions and all checksums match, every committed transaction of the
//! period is applied everywhere and no other can commit. See `docs/internals/protocol.md`.

use crate::key::{Key, Range};
use crate::paranoid;
use crate::time::Micros;
use crate::timestamp::Epoch;
use crate::timestamp::{Hlc, TxnId};
use serde::{Deserialize, Serialize, Serializer};

/// The length of the periods for which replicas compare checksums. It must be the same on all nodes.
pub const PERIOD: Micros = Micros::from_secs(1);

/// Asks a replica to reject new transactions with an id below `bound`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Close {
    /// The shards, all with the same replicas. Without any, the reply has a time above all ids that the node has issued.
    pub ranges: Vec<Range>,
    /// The lowest clock reading that new ids may have.
    pub bound: Hlc,
}

/// Reply to [`Close`]. Sent after fsync.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Closed {
    /// The bound in effect: the requested one, or the replica's clock if that is lower.
    pub bound: Hlc,
}

/// Asks for the replica's summary of each period below `bound`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settle {
    /// The shards.
    pub ranges: Vec<Range>,
    /// A multiple of the length of a period.
    pub bound: Hlc,
    /// It needs cluster version 7, and is not encoded if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub except: Option<Box<Except>>,
}

impl Settle {
    /// Asks about all keys.
    pub fn new(ranges: Vec<Range>, bound: Hlc) -> Self {
        Self { ranges, bound, except: None }
    }
}

/// Leaves some keys out of the summaries, and asks at which others a transaction is unfinished.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Except {
    /// The keys that are left out, sorted and unique.
    pub keys: Vec<Key>,
    /// [`Settled::open`] is about the transactions of the generations before this one.
    pub before: Epoch,
    /// Whether to fill [`Settled::oldest`].
    pub wants_ids: bool,
}

impl Except {
    /// Cuts `keys` to what one message may carry: 4,096 keys, and 256 KiB of them.
    pub fn limit(keys: &mut Vec<Key>) {
        keys.truncate(fitting(keys.iter().take(4096)));
    }
}

/// How many of the first `keys` fit into 256 KiB.
fn fitting<'k>(keys: impl Iterator<Item = &'k Key>) -> usize {
    let mut bytes = 0;
    let fits = |key: &&Key| {
        bytes += key.partition.len();
        bytes <= 256 << 10
    };
    keys.take_while(fits).count()
}

/// One replica's summary of the transactions whose ids fall in one period.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Period {
    /// The clock reading divided by the period length.
    pub number: u64,
    /// Unfinished transactions, counted once per key.
    pub open: u64,
    /// Applied transactions, counted once per key.
    pub applied: u64,
    /// The sum of the applied transactions' fingerprints. Replicas that applied the same transactions have the same
    /// sum.
    pub sum: u64,
    /// The [`crate::Shard::generation`] of the transactions. The first release knows only zero, which is not encoded.
    #[serde(default, skip_serializing_if = "is_first")]
    pub generation: Epoch,
}

fn is_first(generation: &Epoch) -> bool {
    generation.0 == 0
}

impl Period {
    /// What a [`Settled`] sorts its periods by.
    pub fn key(&self) -> (u64, Epoch) {
        (self.number, self.generation)
    }

    /// Combines the summaries of two stores of one node.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self {
            number: self.number,
            open: self.open + other.open,
            applied: self.applied + other.applied,
            sum: self.sum.wrapping_add(other.sum),
            generation: self.generation,
        }
    }
}

/// Reply to [`Settle`]. Sent after fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Settled {
    /// The replica's GC watermark, exclusive.
    pub gc_before: Hlc,
    /// The non-empty periods above the watermark, ascending.
    pub periods: Vec<Period>,
    /// The ranges that have a higher watermark, because they belonged to another replica set. Not encoded if empty.
    #[serde(default)]
    pub ahead: Vec<(Range, Hlc)>,
    /// The keys that [`Except`] asks for, as far as they fit. Not encoded if empty.
    #[serde(default)]
    pub open: Vec<Key>,
    /// If [`Except`] asks for them: the oldest transactions at those keys, each with one key. Not encoded if empty.
    #[serde(default)]
    pub oldest: Vec<(TxnId, Key)>,
}

impl Serialize for Settled {
    /// The fields are encoded by their position, so only the empty ones at the end can be left out.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { gc_before, periods, ahead, open, oldest } = self;
        if !oldest.is_empty() {
            (gc_before, periods, ahead, open, oldest).serialize(serializer)
        } else if !open.is_empty() {
            (gc_before, periods, ahead, open).serialize(serializer)
        } else if !ahead.is_empty() {
            (gc_before, periods, ahead).serialize(serializer)
        } else {
            (gc_before, periods).serialize(serializer)
        }
    }
}

impl Settled {
    /// Combines the replies of two stores of one node. The higher watermark is valid for both: the other store may have
    /// lost it in a crash and will receive it again.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let mut periods = self.periods;
        periods.extend(other.periods);
        periods.sort_by_key(Period::key);
        let mut joined: Vec<Period> = Vec::with_capacity(periods.len());
        for period in periods {
            match joined.last_mut().filter(|last| last.key() == period.key()) {
                Some(last) => *last = last.join(period),
                None => joined.push(period),
            }
        }
        paranoid!(joined.is_sorted_by(|one, next| one.key() < next.key()), "`at` finds a period by binary search");
        let mut ahead = [self.ahead, other.ahead].concat();
        ahead.sort_unstable();
        ahead.dedup();
        let mut open = [self.open, other.open].concat();
        Except::limit(&mut open);
        let oldest = [self.oldest, other.oldest].concat();
        let mut both = Self { gc_before: self.gc_before.max(other.gc_before), periods: joined, ahead, open, oldest };
        both.limit_oldest();
        both
    }

    /// Cuts [`Self::oldest`] to what one message may carry: 64 transactions, and 256 KiB of keys.
    pub fn limit_oldest(&mut self) {
        self.oldest.sort_unstable();
        self.oldest.dedup_by_key(|(id, _)| *id);
        let count = fitting(self.oldest.iter().map(|(_, key)| key).take(64));
        self.oldest.truncate(count);
    }

    /// The summary at a [`Period::key`], which is empty if the reply has none.
    pub fn at(&self, (number, generation): (u64, Epoch)) -> Period {
        let index = self.periods.binary_search_by_key(&(number, generation), Period::key);
        index.map_or(Period { number, generation, ..Period::default() }, |index| self.periods[index])
    }
}

/// Advances the GC watermark to `bound`. Has no reply; the next sync point repeats a lost message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Forget {
    /// The shards.
    pub ranges: Vec<Range>,
    /// A multiple of the length of a period.
    pub bound: Hlc,
}

/// Asks for the ids applied in periods whose checksums differ between replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recount {
    /// The shards.
    pub ranges: Vec<Range>,
    /// The period numbers, ascending.
    pub periods: Vec<u64>,
}

/// Reply to [`Recount`]. If there are too many ids, it covers only the oldest periods.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Recounted {
    /// Unique pairs of key and transaction, in any order.
    pub applied: Vec<(Key, TxnId)>,
}

/// Lists transactions that other replicas have applied and the recipient has not. Has no reply; the recipient fetches
/// their outcomes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Missed {
    /// Each transaction with one of its keys that the recipient replicates.
    pub applied: Vec<(Key, TxnId)>,
}
