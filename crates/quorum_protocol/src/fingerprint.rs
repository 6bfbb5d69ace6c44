//! What a replica of a quorum table does in a range read: it takes fingerprints of partitions, or runs a plan on them.
//!
//! ```text
//! fingerprints   (partition key | fingerprint u64)*           in key order; byte strings have a u32 length
//! ```

use crate::codec::{encoded, length, put_bytes};
use crate::format::Format;
use cql_txn::CqlSemantics;
use protocol::message::{RangeRead, ReadRange};
use protocol::{
    Blob, Bytes, HEADER, Hlc, Key, PartitionReader, RangeReader, Reader, RowFormat, Semantics, Span, Timestamp,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

/// A partition with more entries has no fingerprint, because the plan may want few of its rows.
const ENTRIES_MAX: usize = 128;

/// Stands for a partition that is wide, or on which replicas differ. It equals no fingerprint.
pub const UNKNOWN: u64 = 0;

/// Partitions with their fingerprints, in key order.
pub type Fingerprints = Vec<(Key, u64)>;

/// The condition of a [`protocol::message::ReadRange`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Condition {
    /// The coordinator's time. All replicas judge by it what has expired.
    pub at: Timestamp,
    /// What the replica does.
    pub task: Task,
}

/// A replica's part in a range read.
#[derive(Debug, Serialize, Deserialize)]
pub enum Task {
    /// Return the fingerprints of the partitions that have entries.
    Fingerprint,
    /// Run the body on every partition.
    ReadAll,
    /// Run the body on the partitions that have these fingerprints. Any other that has entries stays unread. So does the
    /// partition after one that the replica lacks, which shows the coordinator where to add the missing key.
    ReadEqual(Fingerprints),
}

/// See [`Semantics::conditional_range_reader`].
pub(crate) fn reader<'a>(body: &'a Blob, condition: &[u8]) -> Option<Box<dyn RangeReader + 'a>> {
    let Condition { at, task } = crate::decode(condition)?;
    let now = at.hlc();
    Some(match task {
        Task::Fingerprint => Box::new(Witness { now, out: Vec::new() }),
        Task::ReadAll => CqlSemantics.range_reader(body, at)?,
        Task::ReadEqual(expected) => {
            Box::new(EqualReader { now, expected, passed: 0, plan: CqlSemantics.range_reader(body, at)? })
        }
    })
}

/// Prepares `read` for a replica's next slice of the ring, after the earlier ones have `found` this. The next one then reads
/// as if the same pass went on, and does not take the partitions of the earlier ones for lacking.
pub fn continue_range_read(read: &mut ReadRange, found: &RangeRead) {
    let condition = read.condition.as_deref().and_then(crate::decode);
    if let (Some(Condition { at, task: Task::ReadEqual(mut expected) }), Some(part)) = (condition, found.parts.last()) {
        expected.retain(|(key, _)| *key > part.last);
        read.condition = Some(encoded(&Condition { at, task: Task::ReadEqual(expected) }).into());
    }
}

/// The fingerprints in a reply to [`Task::Fingerprint`]; `None` if it is malformed.
pub fn decode(found: &RangeRead) -> Option<Fingerprints> {
    let mut all = Vec::new();
    for part in &found.parts {
        let Some(data) = &part.data else {
            all.push((part.last.clone(), UNKNOWN));
            continue;
        };
        let mut from = Reader(data);
        while !from.is_empty() {
            let key = Key::new(part.last.routing.group, part.last.table, from.u32_prefixed()?);
            all.push((key, from.u64()?));
        }
    }
    Some(all)
}

/// `None` if the partition has no entry. What can be purged is left out, so that it does not matter whether it has been.
fn fingerprint(key: &Key, rows: &mut dyn PartitionReader, now: Hlc) -> Option<u64> {
    let header = rows.get(HEADER);
    let purge = Format.purge(key.table, header.as_deref(), now);
    let mut hash = Xxh3Default::new();
    let mut visited = 0;
    let mut has_entries = false;
    rows.scan(&Span::default(), false, &mut |name, value: &Bytes| {
        if let Some(value) = purge(name, value) {
            for field in [name, &value] {
                hash.update(&length(field));
                hash.update(field);
            }
            has_entries = true;
        }
        visited += 1;
        visited <= ENTRIES_MAX
    });
    if visited > ENTRIES_MAX {
        return Some(UNKNOWN);
    }
    has_entries.then(|| hash.digest().max(UNKNOWN + 1))
}

struct Witness {
    now: Hlc,
    out: Vec<u8>,
}

impl RangeReader for Witness {
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool {
        if let Some(fingerprint) = fingerprint(key, rows, self.now) {
            put_bytes(&mut self.out, &key.partition);
            self.out.extend_from_slice(&fingerprint.to_be_bytes());
        }
        true
    }

    fn size(&self) -> usize {
        self.out.len()
    }

    fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }
}

struct EqualReader<'a> {
    now: Hlc,
    expected: Fingerprints,
    /// How many of `expected` are at or before the last partition.
    passed: usize,
    plan: Box<dyn RangeReader + 'a>,
}

impl RangeReader for EqualReader<'_> {
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool {
        let lacking = self.expected[self.passed..].iter().take_while(|(other, _)| other < key).count();
        let expected = self.expected.get(self.passed + lacking).filter(|(other, _)| other == key);
        let expected = expected.map(|(_, fingerprint)| *fingerprint);
        self.passed += lacking + usize::from(expected.is_some());
        if lacking > 0 || expected == Some(UNKNOWN) || fingerprint(key, rows, self.now) != expected {
            return false;
        }
        self.plan.read(key, rows)
    }

    fn size(&self) -> usize {
        self.plan.size()
    }

    fn is_satisfied(&self) -> bool {
        self.plan.is_satisfied()
    }

    fn uses_row_index(&self) -> bool {
        self.plan.uses_row_index()
    }

    fn take(&mut self) -> Vec<u8> {
        self.plan.take()
    }
}
