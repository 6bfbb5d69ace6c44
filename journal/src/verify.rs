//! The read-only phase of opening a log: verifies all segments and builds the index.

use crate::disk::{Disk, OpenMode, read_whole};
use crate::hlc::HlcReservation;
use crate::log::{IndexEntry, RetainedRecords};
use crate::record::{Head, Kind, known_kind};
use crate::scan::{Item, Scan};
use crate::segment::{self, BadHeader, Mark, SEGMENT_HEADER_SIZE, SegmentHeader};
use crate::shutdown_marker::ShutdownMarker;
use crate::spare::check_newest;
use crate::{BytePosition, Error, Index, Options, RecordReader, Replay, SyncMode, Warning};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A log that has been read and checked but not modified. [`crate::Journal::start`] opens it for writing.
pub struct VerifiedLog {
    pub(crate) dir: PathBuf,
    pub(crate) options: Options,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) contents: LogContents,
}

impl VerifiedLog {
    /// Checks every record in `dir`. A missing directory is an empty log.
    ///
    /// # Errors
    /// `Corrupt` for damage other than a torn tail, `Foreign`, `Unknown` (newer format), `Setting`, `Io`.
    pub fn read(dir: &Path, options: &Options, disk: Arc<dyn Disk>) -> Result<Self, Error> {
        options.validate()?;
        let mut contents = LogContents::read(dir, options, &*disk)?;
        if let SyncMode::Periodic { interval } = options.sync {
            contents.warnings.push(Warning::PeriodicSync { interval });
        }
        Ok(Self { dir: dir.to_path_buf(), options: options.clone(), disk, contents })
    }

    /// The stores that have indexed records, in ascending order.
    pub fn stores(&self) -> impl Iterator<Item = u16> {
        self.contents.stores.iter().copied()
    }

    /// Where the records of each (store, id) are.
    pub fn index(&self) -> &Index {
        &self.contents.index
    }

    /// A reader for the records in [`Self::index`].
    pub fn record_reader(&self) -> RecordReader {
        RecordReader::new(&self.dir, self.disk.clone())
    }

    /// All records before the torn tail, if any. They are only known to be durable once the log is opened for writing.
    pub fn replay(&self) -> Replay {
        let LogContents { extents, end, hlc, warnings, .. } = &self.contents;
        Replay::new(self.dir.clone(), self.disk.clone(), extents, *end, *hlc, warnings.clone())
    }
}

/// The number, start position and size of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) number: u64,
    pub(crate) base: BytePosition,
    /// File size in bytes, excluding padding and any torn tail.
    pub(crate) size: u64,
}

/// The last segment, which may need repair.
pub(crate) struct Last {
    pub(crate) bytes: Vec<u8>,
    pub(crate) salt: u64,
    /// File offset from which no batch mark records the bytes as synced.
    pub(crate) suspect_from: usize,
    pub(crate) is_torn: bool,
}

/// Everything found by reading all segments once.
#[derive(Default)]
pub(crate) struct LogContents {
    pub(crate) extents: Vec<Extent>,
    pub(crate) last: Option<Last>,
    /// A last segment whose creation never finished; to be removed.
    pub(crate) unfinished: Option<u64>,
    pub(crate) end: BytePosition,
    pub(crate) index: Index,
    stores: BTreeSet<u16>,
    pub(crate) retained: RetainedRecords,
    pub(crate) hlc: Option<u64>,
    pub(crate) warnings: Vec<Warning>,
}

impl LogContents {
    pub(crate) fn read(dir: &Path, options: &Options, disk: &dyn Disk) -> Result<Self, Error> {
        let names = match disk.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(Error::io("list", dir))?,
        };
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::number_of(name)).collect();
        numbers.sort_unstable();
        let mut contents = Self::default();
        for (nth, number) in numbers.iter().enumerate() {
            contents.read_segment(dir, options, disk, *number, nth + 1 == numbers.len())?;
        }
        check_newest(dir, &names, contents.extents.last().map(|extent| extent.number), contents.end)?;
        if let Some(shutdown_marker) = ShutdownMarker::read(dir, disk)? {
            shutdown_marker.check(dir, contents.end)?;
        }
        Ok(contents)
    }

    fn read_segment(
        &mut self,
        dir: &Path,
        options: &Options,
        disk: &dyn Disk,
        number: u64,
        is_last: bool,
    ) -> Result<(), Error> {
        let path = segment::path(dir, number);
        // Use the largest allowed segment size, since the setting may have been lowered after the file was written.
        let bytes = disk
            .open(&path, OpenMode::Read)
            .and_then(|file| read_whole(&*file, 1 << 30))
            .map_err(Error::io("read", &path))?;
        let may_be_unfinished = number == 1 || !self.extents.is_empty();
        let header = match SegmentHeader::decode(&bytes) {
            Ok(header) => header,
            Err(BadHeader::Damaged(_)) if is_last && may_be_unfinished && bytes.len() <= SEGMENT_HEADER_SIZE => {
                // No record is lost: records are only written after the header is synced, and the previous segment is
                // kept until then.
                self.unfinished = Some(number);
                self.warnings.push(Warning::UnfinishedSegment { path });
                return Ok(());
            }
            Err(bad) => return Err(bad.into_error(&path, self.end)),
        };
        header.check(&path, number, &options.owner)?;
        self.check_follows(&path, &header)?;
        self.read_items(path, &header, bytes, is_last)
    }

    fn check_follows(&mut self, path: &Path, header: &SegmentHeader) -> Result<(), Error> {
        let Some(before) = self.extents.last() else {
            self.end = header.base;
            self.index.purge_below(header.number);
            return Ok(());
        };
        let reason = if header.number != before.number + 1 {
            format!("segment {:06} is missing before it", before.number + 1)
        } else if header.base != self.end {
            format!("segment begins at position {}, the one before ends at {}", header.base, self.end)
        } else {
            return Ok(());
        };
        Err(Error::Corrupt { path: path.to_path_buf(), offset: 0, position: self.end.0, reason })
    }

    fn read_items(
        &mut self,
        path: PathBuf,
        header: &SegmentHeader,
        bytes: Vec<u8>,
        is_last: bool,
    ) -> Result<(), Error> {
        let mut scan = Scan::start(header);
        let mut marks: Vec<(usize, Mark)> = Vec::new();
        let mut is_torn = false;
        loop {
            match scan.step(&bytes) {
                Ok(None) => break,
                Ok(Some(Item::Mark { offset, mark })) => marks.push((offset, mark)),
                Ok(Some(Item::Record { offset, head, payload })) => {
                    self.take(&path, header.number, offset, &head, payload)?;
                }
                Err(reason) => {
                    self.classify_damage(&path, header, &scan, &bytes, &reason, is_last)?;
                    is_torn = true;
                    break;
                }
            }
        }
        self.end = scan.position();
        self.extents.push(Extent { number: header.number, base: header.base, size: scan.offset() as u64 });
        if is_last {
            let synced = marks.iter().map(|(_, mark)| mark.synced).max().unwrap_or_default();
            // Start at the first mark at the synced position. It may precede the mark that reports that position, and
            // may not be durable itself.
            let suspect_from = marks.iter().find(|(_, mark)| mark.start >= synced).map_or(0, |(offset, _)| *offset);
            self.last = Some(Last { bytes, salt: header.salt, suspect_from, is_torn });
        }
        Ok(())
    }

    fn take(&mut self, path: &Path, number: u64, offset: usize, head: &Head, payload: &[u8]) -> Result<(), Error> {
        let kind = known_kind(head, path)?;
        if kind == Kind::HLC_RESERVATION {
            let refuse = Error::Unknown {
                path: path.to_path_buf(),
                what: "clock reservation version",
                found: u64::from(head.version),
                known: "1",
            };
            let reservation = HlcReservation::decode(head.version, payload).ok_or(refuse)?;
            self.hlc = self.hlc.max(Some(reservation.upto));
        }
        if kind.is_indexed() {
            let entry = IndexEntry { store: head.store, id: head.id, segment: number, offset: offset as u32 };
            self.index.insert(&entry);
            self.stores.insert(head.store);
        } else {
            self.retained.note(kind, head, payload, number);
        }
        Ok(())
    }

    fn classify_damage(
        &mut self,
        path: &Path,
        header: &SegmentHeader,
        scan: &Scan,
        bytes: &[u8],
        reason: &str,
        is_last: bool,
    ) -> Result<(), Error> {
        let offset = scan.offset();
        let position = scan.position();
        let tail = bytes.get(offset..).unwrap_or_default();
        let Some(reason) = corruption_reason(reason, tail, header.salt, position, is_last) else {
            let path = path.to_path_buf();
            let offset = offset as u64;
            let lost = tail.len() as u64;
            self.warnings.push(Warning::TornTail { path, offset, lost, reason: reason.to_owned() });
            return Ok(());
        };
        Err(Error::Corrupt { path: path.to_path_buf(), offset: offset as u64, position: position.0, reason })
    }
}

/// Distinguishes corruption from a torn tail. `tail` starts with bytes that are invalid for `reason`. They are corrupt
/// if a later segment exists or a later batch mark records them as synced. Returns the explanation, or `None` for a
/// torn tail.
pub(crate) fn corruption_reason(
    reason: &str,
    tail: &[u8],
    salt: u64,
    position: BytePosition,
    is_last: bool,
) -> Option<String> {
    if !is_last {
        return Some(format!("{reason}; later segments exist"));
    }
    // A power cut may keep any sectors of the unsynced writes, so valid records after the damage prove nothing. Only a
    // batch mark does that was written after the damaged position had been synced.
    let synced = Mark::highest_synced(tail, salt).filter(|synced| *synced > position)?;
    Some(format!("{reason}; a later batch shows that the journal was durable up to position {synced}"))
}
