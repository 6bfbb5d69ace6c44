//! What the oldest segment of a running log still holds: read from the files alone, so that neither writer nor reader waits for it.

use crate::disk::{Disk, OpenMode};
use crate::record::{RecordId, known_kind};
use crate::scan::{Item, Scan};
use crate::segment::{self, SEGMENT_HEADER_SIZE, SegmentHeader};
use crate::window::Window;
use crate::{Error, Lsn};
use std::path::{Path, PathBuf};

/// A segment behind which others follow: it does not change any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oldest {
    /// Position after its last record.
    pub end: Lsn,
    /// Whose records it holds, each once, in order, and their bytes.
    holds: Vec<(Owner, usize)>,
}

/// Store and id.
type Owner = (u16, RecordId);

impl Oldest {
    /// Reads the oldest one that begins at `from` or later; `None` if there is none but the last, which is still written to.
    ///
    /// # Errors
    /// `Corrupt` for a record that does not match its checksum, `Io`.
    pub fn read(dir: &Path, disk: &dyn Disk, from: Lsn) -> Result<Option<Self>, Error> {
        let names = disk.list(dir).map_err(Error::io("list", dir))?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::number_of(name)).collect();
        numbers.sort_unstable();
        for pair in numbers.windows(2) {
            let path = segment::path(dir, pair[0]);
            let header = header(disk, &path)?;
            if header.base >= from {
                let end = self::header(disk, &segment::path(dir, pair[1]))?.base;
                return Self::scan(disk, path, &header, end).map(Some);
            }
        }
        Ok(None)
    }

    /// The ids of a store's records, in order.
    pub fn ids(&self, store: u16) -> impl Iterator<Item = &RecordId> {
        let from = self.holds.partition_point(|((other, _), _)| *other < store);
        self.holds[from..].iter().take_while(move |((other, _), _)| *other == store).map(|((_, id), _)| id)
    }

    /// Bytes of the records of one id, without their headers.
    pub fn size_of(&self, store: u16, id: &RecordId) -> usize {
        let found = self.holds.binary_search_by_key(&(store, id), |((store, id), _)| (*store, id));
        found.map_or(0, |at| self.holds[at].1)
    }

    /// Bytes of all records, without their headers.
    pub fn size(&self) -> usize {
        self.holds.iter().map(|(_, bytes)| bytes).sum()
    }

    fn scan(disk: &dyn Disk, path: PathBuf, header: &SegmentHeader, end: Lsn) -> Result<Self, Error> {
        let mut window = disk.open(&path, OpenMode::Read).and_then(Window::new).map_err(Error::io("open", &path))?;
        let mut scan = Scan::start(header);
        let mut holds: Vec<(Owner, usize)> = Vec::new();
        loop {
            let (offset, position) = (scan.offset() as u64, scan.position());
            let rest = window.rest(scan.offset()).map_err(Error::io("read", &path))?;
            match scan.step_on(rest) {
                Ok(Some(Item::Record { head, payload, .. })) => {
                    if known_kind(&head, &path)?.is_indexed() {
                        holds.push(((head.store, head.id), payload.len()));
                    }
                }
                Ok(Some(Item::Mark { .. })) => {}
                Ok(None) if position == end => return Ok(Self { end, holds: merged(holds) }),
                Ok(None) => {
                    let reason = format!("its records end here, the next segment begins at position {end}");
                    return Err(Error::Corrupt { path, offset, position: position.0, reason });
                }
                Err(reason) => return Err(Error::Corrupt { path, offset, position: position.0, reason }),
            }
        }
    }
}

/// Each owner once. A sort of what is nearly in order costs less than a look-up for each record.
fn merged(mut holds: Vec<(Owner, usize)>) -> Vec<(Owner, usize)> {
    holds.sort_unstable_by_key(|(owner, _)| order(owner));
    holds.dedup_by(|next, kept| {
        let is_same = next.0 == kept.0;
        if is_same {
            kept.1 += next.1;
        }
        is_same
    });
    holds
}

/// Sorts as the owner does, and numbers are compared faster than bytes.
fn order((store, id): &Owner) -> (u16, u64, u64, u32) {
    let number = |from: usize| id[from..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    (*store, number(0), number(8), id.last_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes)))
}

fn header(disk: &dyn Disk, path: &Path) -> Result<SegmentHeader, Error> {
    let file = disk.open(path, OpenMode::Read).map_err(Error::io("open", path))?;
    let mut bytes = [0; SEGMENT_HEADER_SIZE];
    let read = file.read_at(0, &mut bytes).map_err(Error::io("read", path))?;
    SegmentHeader::decode(&bytes[..read]).map_err(|bad| bad.into_error(path, Lsn::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_is_that_of_the_owners() {
        let owner = |store, at: usize, byte| {
            let mut id = [5; 20];
            id[at] = byte;
            (store, id)
        };
        let mut owners: Vec<Owner> =
            (0..20).flat_map(|at| [owner(1, at, 0), owner(0, at, 9), owner(0, at, 200)]).collect();
        let mut sorted = owners.clone();
        sorted.sort();
        owners.sort_by_key(order);
        assert_eq!(owners, sorted);
    }

    #[test]
    fn owners_come_once_and_in_order() {
        let id = |byte| [byte; 20];
        let records = [(1, 7, 10), (0, 9, 1), (1, 3, 5), (1, 7, 20), (0, 9, 2)];
        let holds = merged(records.map(|(store, byte, bytes)| ((store, id(byte)), bytes)).to_vec());
        let oldest = Oldest { end: Lsn(100), holds };
        assert_eq!(oldest.ids(1).collect::<Vec<_>>(), [&id(3), &id(7)]);
        assert_eq!(oldest.ids(2).count(), 0);
        assert_eq!([oldest.size_of(1, &id(7)), oldest.size_of(0, &id(9)), oldest.size_of(0, &id(7))], [30, 3, 0]);
        assert_eq!(oldest.size(), 38);
    }
}
