//! Looks at a log without touching it: also beside the node that writes it, and whatever is wrong with it.

use crate::disk::{Disk, OpenMode, read_whole};
use crate::ending::Ending;
use crate::hlc::HlcReservation;
use crate::record::{Kind, known_kind};
use crate::scan::{Item, Scan};
use crate::segment::{self, BadHeader, SEGMENT_HEADER_SIZE, SegmentHeader};
use crate::spare::check_newest;
use crate::survey::rot;
use crate::{Error, Lsn};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// One segment of a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentLook {
    /// Its number.
    pub number: u64,
    /// Position before its first record.
    pub begin: Lsn,
    /// Position after its last good record.
    pub end: Lsn,
    /// Size of its good part, in bytes.
    pub bytes: u64,
    /// Good records.
    pub records: u64,
}

/// Records of one kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KindLook {
    /// How many.
    pub count: u64,
    /// Their size with headers, in bytes.
    pub bytes: u64,
}

/// What a log directory holds.
#[derive(Debug, Default)]
pub struct Inspection {
    /// In order; a damaged one up to its first damage.
    pub segments: Vec<SegmentLook>,
    /// By kind.
    pub kinds: BTreeMap<Kind, KindLook>,
    /// The highest clock reservation.
    pub hlc_reserved: Option<u64>,
    /// Whose log it is: digest of cluster and node.
    pub owner: Option<[u8; 32]>,
    /// The log was closed in order, and nobody has opened it since.
    pub is_closed: bool,
    /// Bytes behind the last record: a write that goes on just now, or the torn tail of a hard stop. Harmless.
    pub unfinished: u64,
    /// Damage, each with its place and what to do: a node does not start from such a log.
    pub damage: Vec<Error>,
}

impl Inspection {
    /// Reads all segments once.
    ///
    /// # Errors
    /// `Io` if the directory or a file in it cannot be read at all.
    pub fn of(dir: &Path, disk: &dyn Disk) -> Result<Self, Error> {
        let mut names = disk.list(dir).map_err(Error::io("list", dir))?;
        if check_newest(dir, &names, newest(&names), Lsn::ZERO).is_err() {
            // a segment that began while the names were read may be missing among them, but not twice
            names = disk.list(dir).map_err(Error::io("list", dir))?;
        }
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::number_of(name)).collect();
        numbers.sort_unstable();
        let mut seen = Self::default();
        let ending = Ending::read(dir, disk).unwrap_or_else(|error| {
            seen.damage.push(error);
            None
        });
        seen.is_closed = ending.is_some();
        for number in &numbers {
            seen.read_segment(dir, disk, *number, Some(number) == numbers.last())?;
        }
        let end = seen.end();
        seen.damage.extend(check_newest(dir, &names, newest(&names), end).err());
        if seen.damage.is_empty() {
            seen.damage.extend(ending.and_then(|ending| ending.check(dir, end).err()));
        }
        Ok(seen)
    }

    /// Position after the last good record.
    pub fn end(&self) -> Lsn {
        self.segments.last().map_or(Lsn::ZERO, |segment| segment.end)
    }

    fn read_segment(&mut self, dir: &Path, disk: &dyn Disk, number: u64, is_last: bool) -> Result<(), Error> {
        let path = segment::path(dir, number);
        let read = || disk.open(&path, OpenMode::Read).and_then(|file| read_whole(&*file, 1 << 30));
        let bytes = match read() {
            // forgotten by the running node since the directory was listed
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.segments.is_empty() => return Ok(()),
            read => read.map_err(Error::io("read", &path))?,
        };
        let header = match SegmentHeader::decode(&bytes) {
            Err(BadHeader::Damaged(_)) if is_last && bytes.len() <= SEGMENT_HEADER_SIZE => {
                self.unfinished = bytes.len() as u64;
                return Ok(());
            }
            Err(bad) => {
                self.damage.push(bad.into_error(&path, self.end()));
                return Ok(());
            }
            Ok(header) => header,
        };
        let owner = *self.owner.get_or_insert(header.owner);
        self.damage.extend(header.check(&path, number, &owner).err());
        if let Some(before) = self.segments.last().filter(|before| before.end != header.base) {
            let reason =
                format!("it begins at position {}, what is left before it ends at {}", header.base, before.end);
            self.damage.push(Error::Corrupt { path: path.clone(), offset: 0, position: before.end.0, reason });
        }
        // beside a running node, what is read first may be older than what is read last
        self.read_records(&path, &header, bytes, || read().ok().filter(|_| is_last), is_last);
        Ok(())
    }

    /// What seems to be damaged is read once more with `again`, if that has an answer.
    fn read_records(
        &mut self,
        path: &Path,
        header: &SegmentHeader,
        mut bytes: Vec<u8>,
        again: impl FnOnce() -> Option<Vec<u8>>,
        is_last: bool,
    ) {
        let (mut scan, mut records, mut again) = (Scan::start(header), 0, Some(again));
        loop {
            match scan.step(&bytes) {
                Ok(None) => break,
                Ok(Some(Item::Mark { .. })) => {}
                Ok(Some(Item::Record { head, payload, .. })) => {
                    records += 1;
                    match known_kind(&head, path).and_then(|kind| kind.check_version(head.version, path).map(|()| kind))
                    {
                        Ok(kind) => self.count(kind, head.size(), head.version, payload),
                        // A newer journal may hold millions of such records, so only the first is reported.
                        Err(_) if matches!(self.damage.last(), Some(Error::Unknown { .. })) => {}
                        Err(unknown) => self.damage.push(unknown),
                    }
                }
                Err(reason) => {
                    if let Some(newer) = again.take().and_then(|again| again()) {
                        bytes = newer;
                        continue;
                    }
                    let tail = bytes.get(scan.offset()..).unwrap_or_default();
                    match rot(&reason, tail, header.salt, scan.position(), is_last) {
                        None => self.unfinished = tail.len() as u64,
                        Some(reason) => {
                            let (offset, position) = (scan.offset() as u64, scan.position().0);
                            self.damage.push(Error::Corrupt { path: path.to_path_buf(), offset, position, reason });
                        }
                    }
                    break;
                }
            }
        }
        let (end, bytes) = (scan.position(), scan.offset() as u64);
        self.segments.push(SegmentLook { number: header.number, begin: header.base, end, bytes, records });
    }

    fn count(&mut self, kind: Kind, size: usize, version: u8, payload: &[u8]) {
        let look = self.kinds.entry(kind).or_default();
        look.count += 1;
        look.bytes += size as u64;
        if kind == Kind::HLC_RESERVATION {
            let reserved = HlcReservation::decode(version, payload).map(|reservation| reservation.upto);
            self.hlc_reserved = self.hlc_reserved.max(reserved);
        }
    }
}

fn newest(names: &[String]) -> Option<u64> {
    names.iter().filter_map(|name| segment::number_of(name)).max()
}
