//! The batches that were in one node's log while a backup began.

use super::{EARLY, LATE};
use crate::node::batch_log;
use cql_txn::by_timestamp::first_value;
use protocol::message::{EntriesFetched, EntryPosition, Piece};
use protocol::{Bytes, Key};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The most memory of a recording. Above it, the node has none for this backup.
const BYTES_MAX: usize = 256 << 20;
const TOO_LARGE: &str = "the node has logged over 256 MiB of batches while the backup began";

/// A page ends once it has this many bytes.
const PAGE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum Phase {
    #[default]
    Early,
    Late,
    Stopped,
    Abandoned,
}

/// See the [module](super).
#[derive(Debug, Default)]
pub struct Recording {
    phase: Phase,
    batches: BTreeMap<EntryPosition, Bytes>,
    bytes: usize,
}

fn weight(row: &Bytes) -> usize {
    size_of::<Piece>() + row.len()
}

/// A damaged batch may have any writes.
fn has_only_quorum_writes(row: &[u8]) -> bool {
    matches!(batch_log::open_row(row), Ok(Some((_, Some(terms)))) if !terms.is_transactional.contains(&true))
}

impl Recording {
    /// Takes a row that the store of quorum tables has, or is about to merge. It ignores all but batches.
    pub fn add(&mut self, key: &Key, row: &Bytes) {
        if key.table != batch_log::TABLE || first_value(row) == Ok(None) {
            return;
        }
        let name = match self.phase {
            Phase::Early => EARLY,
            Phase::Late if !has_only_quorum_writes(row) => LATE,
            _ => return,
        };
        let position = EntryPosition { key: key.clone(), name: Bytes::copy_of(name), offset: 0 };
        if self.batches.insert(position, row.clone()).is_none() {
            self.bytes += weight(row);
        }
        if self.bytes > BYTES_MAX {
            *self = Self { phase: Phase::Abandoned, ..Self::default() };
        }
    }

    /// Call it once all nodes have their snapshots of the quorum tables.
    pub fn seal(&mut self) {
        self.phase = self.phase.max(Phase::Late);
    }

    /// Call it once the backup has its point. Fails if the recording is incomplete.
    pub fn stop(&mut self) -> Result<(), &'static str> {
        self.phase = self.phase.max(Phase::Stopped);
        if self.phase == Phase::Stopped { Ok(()) } else { Err(TOO_LARGE) }
    }

    /// The batches from a position on; `None` unless [`Self::stop`] has succeeded.
    pub fn page(&self, from: Option<&EntryPosition>) -> Option<EntriesFetched> {
        if self.phase != Phase::Stopped {
            return None;
        }
        let mut page = EntriesFetched::default();
        let mut bytes = 0;
        for (at, row) in self.batches.range((from.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded)) {
            if bytes >= PAGE_BYTES {
                page.next = Some(at.clone());
                break;
            }
            bytes += weight(row);
            page.pieces.push(Piece { at: at.clone(), bytes: row.clone(), whole: None });
        }
        Some(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_txn::by_timestamp::{CellChange, Grace, RowChange};

    /// A recording of `count` batches of half a page each.
    fn recorded(count: u32) -> Recording {
        let value = Some(vec![0; PAGE_BYTES / 2].into());
        let cells = vec![CellChange { column: 0, path: None, timestamp: 0, expiry: None, value }];
        let row = RowChange { deleted: None, cells }.encode(Grace { now: 0, seconds: 0 });
        let mut recording = Recording::default();
        for number in 0..count {
            recording.add(&Key::new(0, batch_log::TABLE, &number.to_be_bytes()), &row);
        }
        recording
    }

    #[test]
    fn a_stopped_recording_is_read_in_pages() {
        let mut recording = recorded(3);
        assert!(recording.page(None).is_none());
        assert_eq!(recording.stop(), Ok(()));
        let first = recording.page(None).unwrap();
        let second = recording.page(first.next.as_ref()).unwrap();
        assert_eq!((first.pieces.len(), second.pieces.len(), second.next), (2, 1, None));
        assert_eq!(*first.pieces[0].at.name, [1, 0]);
    }

    #[test]
    fn a_recording_above_256_mib_is_freed_and_never_taken_for_complete() {
        assert_eq!(recorded(511).stop(), Ok(()));
        let mut recording = recorded(513);
        recording.seal();
        assert_eq!(recording.stop(), Err(TOO_LARGE));
        assert!(recording.batches.is_empty() && recording.page(None).is_none());
    }
}
