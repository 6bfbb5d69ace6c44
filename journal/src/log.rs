//! The blocking log interface: write, sync and purge segments. The journal's writer thread drives it.
//!
//! The journal writes 1 MiB of zeros ahead of its end. Syncing a growing file also syncs its metadata, which is slower.
//! Reusing old segments instead would need a format that tells old records from new.

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::poison::Poison;
use crate::record::{Head, Kind, RECORD_HEADER_SIZE, RecordId};
use crate::segment::{self, MARK_SIZE, Mark, SEGMENT_HEADER_SIZE, SegmentHeader};
use crate::shutdown_marker::ShutdownMarker;
use crate::spare::Spares;
use crate::verify::{Extent, Last, LogContents};
use crate::{Batch, BytePosition, Error, Index, Options, Replay, VerifiedLog};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The buffer of a larger write is freed afterwards.
const BUFFER_KEPT_MAX: usize = 8 << 20;

/// Zero padding written ahead of the records. Growing the file on every write makes each sync about 50% slower, because
/// the size and extents must be synced too.
static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

/// Where an indexed record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The command store.
    pub store: u16,
    /// The transaction.
    pub id: RecordId,
    /// Number of the segment.
    pub segment: u64,
    /// Byte offset of the record in the segment file.
    pub offset: u32,
}

/// The newest record of each unindexed kind and id, such as clock reservations and node metadata. They must survive the
/// deletion of their segments.
#[derive(Debug, Default)]
pub(crate) struct RetainedRecords(BTreeMap<(Kind, u16, RecordId), RetainedRecord>);

#[derive(Debug)]
struct RetainedRecord {
    segment: u64,
    version: u8,
    payload: Vec<u8>,
}

impl RetainedRecords {
    pub(crate) fn note(&mut self, kind: Kind, head: &Head, payload: &[u8], segment: u64) {
        let record = RetainedRecord { segment, version: head.version, payload: payload.to_vec() };
        self.0.insert((kind, head.store, head.id), record);
    }

    /// The retained records in segments below `segment`, as a batch to append again.
    fn before(&self, segment: u64, options: &Options) -> Batch {
        let mut batch = Batch::new(options);
        for ((kind, store, id), record) in self.0.iter().filter(|(_, record)| record.segment < segment) {
            // Cannot fail: these records are far smaller than a segment.
            let _ = batch.push(*kind, record.version, *store, id, &record.payload);
        }
        batch
    }
}

/// The result of [`Log::open`].
pub struct Opened {
    /// The log, ready to append.
    pub log: Log,
    /// Where the records of each (store, id) are.
    pub index: Index,
    /// All records.
    pub replay: Replay,
}

/// The outcome of a [`Log::purge_below`].
#[derive(Clone, Debug)]
pub struct Purged {
    /// Number of the lowest segment that is kept.
    pub first_segment: u64,
    /// The purged segments. Their files must be deleted in this order.
    pub segments: Vec<u64>,
    /// Retained records that prevented the purge. If there are any, append them and purge again.
    pub held: Batch,
}

/// An open log directory. Any write or sync error other than `DiskFull` makes all later calls fail with
/// [`Error::Poisoned`].
pub struct Log {
    dir: PathBuf,
    options: Options,
    disk: Arc<dyn Disk>,
    file: Box<dyn DiskFile>,
    salt: u64,
    segments: VecDeque<Extent>,
    spares: Spares,
    buffer: Vec<u8>,
    /// File offset at which the current segment's zero padding ends.
    zeroed: u64,
    appended: BytePosition,
    synced: BytePosition,
    /// Highest synced position recorded in a batch mark.
    attested: BytePosition,
    retained: RetainedRecords,
    poison: Poison,
}

impl Log {
    /// Opens or creates a log: verifies every record, truncates a torn tail and makes the rest durable.
    ///
    /// # Errors
    /// Those of [`VerifiedLog::read`], and `DiskFull`.
    pub fn open(dir: &Path, options: &Options, disk: Arc<dyn Disk>) -> Result<Opened, Error> {
        Self::open_verified(VerifiedLog::read(dir, options, disk)?)
    }

    pub(crate) fn open_verified(verified: VerifiedLog) -> Result<Opened, Error> {
        let replay = verified.replay();
        let VerifiedLog { ref dir, ref options, disk, mut contents } = verified;
        let needed = u64::from(options.segment_size);
        let refuse = |error: io::Error| Error::DiskFull { dir: dir.clone(), needed, refusal: error.to_string() };
        disk.make_dir(dir).map_err(Error::io("create", dir))?;
        if let Some(number) = contents.unfinished {
            let path = segment::path(dir, number);
            disk.remove(&path).map_err(Error::io("remove", &path))?;
        }
        let mut spares = Spares::default();
        let (mut file, salt) = match (&contents.last, contents.extents.last()) {
            (Some(last), Some(extent)) => {
                let path = segment::path(dir, extent.number);
                let mut file = disk.open(&path, OpenMode::Write).map_err(Error::io("open", &path))?;
                // A full disk must fail the open before the repair changes the file.
                file.reserve(needed).map_err(refuse)?;
                repair(&mut *file, &path, extent, last)?;
                (file, last.salt)
            }
            _ => Self::begin(dir, options, &*disk, &mut contents, &mut spares)?,
        };
        // Truncating a torn tail releases the preallocated space.
        file.reserve(needed).map_err(refuse)?;
        // The shutdown marker must be durably removed before the first append.
        ShutdownMarker::remove(dir, &*disk)?;
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        let LogContents { extents, end, index, retained, .. } = contents;
        let log = Self {
            dir: dir.to_path_buf(),
            options: options.clone(),
            disk,
            file,
            salt,
            segments: extents.into(),
            spares,
            buffer: Vec::new(),
            zeroed: 0,
            appended: end,
            synced: end,
            attested: BytePosition::ZERO,
            retained,
            poison: Poison::default(),
        };
        Ok(Opened { log, index, replay })
    }

    /// Creates a segment to append to, when the directory is empty or its last segment was only partly created.
    fn begin(
        dir: &Path,
        options: &Options,
        disk: &dyn Disk,
        contents: &mut LogContents,
        spares: &mut Spares,
    ) -> Result<(Box<dyn DiskFile>, u64), Error> {
        // Reuse the number of the removed partial segment. The segment before it stays sealed.
        let number = contents.unfinished.or_else(|| Some(contents.extents.last()?.number + 1)).unwrap_or(1);
        let header = SegmentHeader { number, base: contents.end, salt: options.salt, owner: options.owner };
        spares.fill(1, number, dir, (u64::from(options.segment_size), 0), disk)?;
        let file = spares.take(dir, &header, disk)?;
        contents.extents.push(Extent { number, base: contents.end, size: SEGMENT_HEADER_SIZE as u64 });
        Ok((file, options.salt))
    }

    /// Appends the batches, with one write per segment. They are durable only after [`sync`](Self::sync).
    ///
    /// Returns the locations of the indexed records.
    ///
    /// # Errors
    /// `RecordTooLarge` and `DiskFull` write nothing and leave the log usable. `Poisoned` and `Io` are permanent.
    pub fn write(&mut self, batches: &[Batch]) -> Result<Vec<IndexEntry>, Error> {
        self.poison.check()?;
        let size = batches.iter().map(Batch::largest).max().unwrap_or(0);
        let max = self.options.record_max();
        if size > max {
            return Err(Error::RecordTooLarge { size, max });
        }
        assert!(self.buffer.is_empty(), "a write that has not poisoned the log leaves nothing buffered");
        // All new segments are allocated first, so that a full disk refuses the write whole and poisons nothing.
        let (rolls, oversized) = self.plan_segments(batches);
        self.fill_spares(rolls, 0)?;
        for (roll, size) in oversized {
            self.enlarge(roll, size)?;
        }
        let segments_before = self.segments.len();
        let written = self.write_records(batches);
        let entries = self.poison_on_error(written)?;
        assert_eq!(self.segments.len(), segments_before + rolls, "a write uses the segments allocated for it");
        Ok(entries)
    }

    /// Preallocates up to `count` spare segments, provided that `left_free` bytes of the disk remain free.
    ///
    /// # Errors
    /// `DiskFull` can be retried. `Poisoned` and `Io` are permanent.
    pub fn preallocate(&mut self, count: usize, left_free: u64) -> Result<(), Error> {
        self.fill_spares(count, left_free)
    }

    /// Seals the current segment before it is full, unless it has no record. A new one must leave `left_free` bytes of
    /// the disk free.
    ///
    /// # Errors
    /// `DiskFull` can be retried. `Poisoned` and `Io` are permanent.
    pub fn roll_early(&mut self, left_free: u64) -> Result<(), Error> {
        if self.appended == self.current().base {
            return Ok(());
        }
        self.fill_spares(1, left_free)?;
        let rolled = self.roll();
        self.poison_on_error(rolled)
    }

    fn fill_spares(&mut self, count: usize, left_free: u64) -> Result<(), Error> {
        self.poison.check()?;
        let next = self.current().number + 1;
        let size = u64::from(self.options.segment_size);
        let filled = self.spares.fill(count, next, &self.dir, (size, left_free), &*self.disk);
        if let Err(Error::DiskFull { .. }) = filled { filled } else { self.poison_on_error(filled) }
    }

    /// Whether a record of `size` bytes needs a new segment if it would start at `offset`. An empty segment takes any.
    fn needs_roll(&self, offset: usize, size: usize) -> bool {
        offset + size > self.options.segment_size as usize && offset > SEGMENT_HEADER_SIZE + MARK_SIZE
    }

    /// Preallocates `size` bytes for the segment that is current after this many rolls.
    fn enlarge(&mut self, rolls: usize, size: u64) -> Result<(), Error> {
        let file = match rolls.checked_sub(1) {
            Some(spare) => self.spares.file(spare),
            None => &mut *self.file,
        };
        let reserved = file.reserve(size);
        reserved.map_err(|source| Error::DiskFull { dir: self.dir.clone(), needed: size, refusal: source.to_string() })
    }

    /// The number of new segments that writing the batches requires, and the segments that become oversized, each as
    /// the rolls before it and its size.
    fn plan_segments(&self, batches: &[Batch]) -> (usize, Vec<(usize, u64)>) {
        let mut rolls = 0;
        let mut oversized = Vec::new();
        let mut used = self.current().size as usize + MARK_SIZE;
        for size in batches.iter().flat_map(|batch| Head::sizes(batch.as_bytes())) {
            if self.needs_roll(used, size) {
                rolls += 1;
                used = SEGMENT_HEADER_SIZE + MARK_SIZE;
            }
            used += size;
            if used > self.options.segment_size as usize {
                oversized.push((rolls, used as u64));
            }
        }
        (rolls, oversized)
    }

    fn write_records(&mut self, batches: &[Batch]) -> Result<Vec<IndexEntry>, Error> {
        let mut entries = Vec::with_capacity(batches.iter().map(Batch::count).sum());
        for batch in batches {
            let mut rest = batch.as_bytes();
            while let Some(head) = Head::peek(rest) {
                let Some((record, after)) = rest.split_at_checked(head.size()) else { break };
                let (segment, offset) = self.roll_if_needed(head.size())?;
                match Kind::from_byte(head.kind) {
                    Some(kind) if !kind.is_indexed() => {
                        self.retained.note(kind, &head, record.get(RECORD_HEADER_SIZE..).unwrap_or_default(), segment);
                    }
                    _ => entries.push(IndexEntry { store: head.store, id: head.id, segment, offset }),
                }
                self.buffer.extend_from_slice(record);
                self.appended = self.appended.plus(record.len());
                rest = after;
            }
            assert!(rest.is_empty(), "a batch holds whole records");
        }
        self.flush()?;
        Ok(entries)
    }

    /// Rolls to a new segment if a record of `size` bytes does not fit. Returns the record's segment and offset.
    fn roll_if_needed(&mut self, size: usize) -> Result<(u64, u32), Error> {
        let mark = if self.buffer.is_empty() { MARK_SIZE } else { 0 };
        if self.needs_roll(self.current().size as usize + self.buffer.len() + mark, size) {
            self.flush()?;
            self.roll()?;
        }
        if self.buffer.is_empty() {
            Mark { synced: self.synced, start: self.appended }.encode(self.salt, &mut self.buffer);
        }
        let extent = self.current();
        let offset = extent.size as usize + self.buffer.len();
        assert!(!self.needs_roll(offset, size), "a record ends within its segment, or is the only one there");
        Ok((extent.number, offset as u32))
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let path = segment::path(&self.dir, self.current().number);
        let size = self.current().size;
        let written = self.buffer.len() as u64;
        self.file.write_at(size, &self.buffer).map_err(Error::io("write", &path))?;
        self.write_zeros(size + written).map_err(Error::io("write", &path))?;
        self.buffer.clear();
        if self.buffer.capacity() > BUFFER_KEPT_MAX {
            self.buffer = Vec::new();
        }
        if let Some(extent) = self.segments.back_mut() {
            extent.size += written;
        }
        assert!(self.attested <= self.synced, "no batch mark attests more than is durable");
        self.attested = self.attested.max(self.synced);
        Ok(())
    }

    /// Extends the zero padding once the records, which end at offset `end`, have used it up. Skips it on a full disk.
    fn write_zeros(&mut self, end: u64) -> io::Result<()> {
        if end <= self.zeroed {
            return Ok(());
        }
        let space = u64::from(self.options.segment_size).saturating_sub(end).min(ZEROS.len() as u64);
        self.zeroed = end + space;
        match self.file.write_at(end, &ZEROS[..space as usize]) {
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => Ok(()),
            written => written,
        }
    }

    /// Truncates the zero padding, which also releases the preallocated space.
    fn trim(&mut self) -> Result<(), Error> {
        let extent = self.current();
        if self.zeroed > extent.size {
            let path = segment::path(&self.dir, extent.number);
            self.file.truncate(extent.size).map_err(Error::io("trim", &path))?;
        }
        self.zeroed = 0;
        Ok(())
    }

    /// Seals the current segment (durably, so that only the last one can have a torn tail) and starts the next.
    fn roll(&mut self) -> Result<(), Error> {
        self.trim()?;
        self.sync_file()?;
        let number = self.current().number + 1;
        let salt = self.salt.rotate_left(7) ^ self.options.salt.wrapping_add(number);
        let header = SegmentHeader { number, base: self.appended, salt, owner: self.options.owner };
        self.file = self.spares.take(&self.dir, &header, &*self.disk)?;
        self.salt = salt;
        self.segments.push_back(Extent { number, base: self.appended, size: SEGMENT_HEADER_SIZE as u64 });
        Ok(())
    }

    /// Makes all written records durable and returns the position after them.
    ///
    /// # Errors
    /// `Poisoned` and `Io`, both permanent.
    pub fn sync(&mut self) -> Result<BytePosition, Error> {
        self.poison.check()?;
        assert!(self.synced <= self.appended, "the durable position never passes the written one");
        let synced = if self.synced < self.appended { self.sync_file() } else { Ok(()) };
        self.poison_on_error(synced)?;
        Ok(self.synced)
    }

    fn sync_file(&mut self) -> Result<(), Error> {
        assert!(self.buffer.is_empty(), "every appended record is in the file before a sync counts it as durable");
        let path = segment::path(&self.dir, self.current().number);
        self.file.sync_data().map_err(Error::io("sync", &path))?;
        self.synced = self.appended;
        Ok(())
    }

    /// Records the synced position in a batch mark, unless one already has it. Corruption of the last batch can then be
    /// distinguished from a torn tail.
    ///
    /// # Errors
    /// `Poisoned` and `Io`, both permanent.
    pub fn attest(&mut self) -> Result<(), Error> {
        self.poison.check()?;
        let has_space = self.current().size as usize + MARK_SIZE <= self.options.segment_size as usize;
        if !self.needs_attest() {
            return Ok(());
        }
        if !has_space {
            // The first batch mark of the next segment will record the position.
            self.attested = self.synced;
            return Ok(());
        }
        Mark { synced: self.synced, start: self.appended }.encode(self.salt, &mut self.buffer);
        let written = self.flush();
        self.poison_on_error(written)
    }

    /// Whether the synced position is newer than the last one recorded in a batch mark.
    pub fn needs_attest(&self) -> bool {
        self.attested < self.synced && self.synced > BytePosition::ZERO
    }

    /// Purges the leading segments that end at or before `position`. The caller guarantees that their records are no
    /// longer needed.
    ///
    /// This only updates bookkeeping. The caller then drops the index entries below `first_segment` and calls
    /// [`remove`](Self::remove). After a crash in between, the next open reads the files again.
    pub fn purge_below(&mut self, position: BytePosition) -> Purged {
        let first_segment = self.segments.front().map_or(0, |extent| extent.number);
        let count = self.segments.iter().skip(1).take_while(|next| next.base <= position).count();
        // The newest clock reservation and node metadata may be in these segments, and no store copies them forward.
        let held = self.retained.before(first_segment + count as u64, &self.options);
        let mut purged = Purged { first_segment, segments: Vec::new(), held };
        if !purged.held.is_empty() {
            return purged;
        }
        purged.segments.extend(self.segments.drain(..count).map(|extent| extent.number));
        let keeps_later_records = self.segments.front().is_some_and(|kept| count == 0 || kept.base <= position);
        assert!(keeps_later_records, "a purge keeps the last segment and every record above its position");
        purged.first_segment = self.segments.front().map_or(0, |extent| extent.number);
        purged
    }

    /// Removes segment files, lowest first and each durably, so that a power cut leaves no gap.
    ///
    /// # Errors
    /// `Io`; the files not yet removed stay.
    pub fn remove(dir: &Path, disk: &dyn Disk, segments: &[u64]) -> Result<(), Error> {
        debug_assert!(segments.is_sorted(), "segments are removed lowest first");
        for number in segments {
            let path = segment::path(dir, *number);
            disk.remove(&path).map_err(Error::io("remove", &path))?;
            disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        }
        Ok(())
    }

    /// Syncs the log and writes the clean-shutdown marker.
    ///
    /// # Errors
    /// `Poisoned`, `Io`. Failure to write the marker is ignored: the next open treats the stop as a crash.
    pub fn close(mut self) -> Result<(), Error> {
        let position = self.sync()?;
        self.attest()?;
        self.sync_file()?;
        let _ = ShutdownMarker { position, segment: self.current().number }.write(&self.dir, &*self.disk);
        Ok(())
    }

    /// Number of preallocated spare segments.
    pub fn spare_count(&self) -> usize {
        self.spares.len()
    }

    /// Unused bytes in the current segment.
    pub fn left_in_segment(&self) -> u64 {
        u64::from(self.options.segment_size).saturating_sub(self.current().size)
    }

    /// Position after the last record written.
    pub fn appended(&self) -> BytePosition {
        self.appended
    }

    /// Position known durable.
    pub fn synced(&self) -> BytePosition {
        self.synced
    }

    /// Bytes in live segments.
    pub fn live_bytes(&self) -> u64 {
        self.segments.iter().map(|extent| extent.size).sum()
    }

    /// Number of the segment that takes the appends.
    pub(crate) fn current_number(&self) -> u64 {
        self.current().number
    }

    /// Number of live segments.
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn poison(&self) -> Poison {
        self.poison.clone()
    }

    fn current(&self) -> Extent {
        self.segments.back().cloned().expect("`open` creates the first segment, and purging keeps the last")
    }

    fn poison_on_error<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.inspect_err(|error| {
            self.poison.set(error);
        })
    }
}

/// Truncates the torn tail of the last segment and makes the rest durable.
///
/// Bytes that no batch mark records as synced are rewritten. If the previous process exited after a failed sync, the
/// page cache may hold them as clean pages, which a sync alone would not write.
fn repair(file: &mut dyn DiskFile, path: &Path, extent: &Extent, last: &Last) -> Result<(), Error> {
    assert!(extent.size as usize <= last.bytes.len(), "the valid records lie within the file that was read");
    if last.is_torn {
        file.truncate(extent.size).map_err(Error::io("cut the torn tail of", path))?;
    }
    let suspect = last.bytes.get(last.suspect_from..extent.size as usize).unwrap_or_default();
    if !suspect.is_empty() {
        file.write_at(last.suspect_from as u64, suspect).map_err(Error::io("rewrite", path))?;
    }
    file.sync_data().map_err(Error::io("sync", path))
}
