//! The log as plain calls: write, sync, forget. The journal's thread drives it, and so does the simulator.

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::ending::Ending;
use crate::poison::Poison;
use crate::record::{Head, Kind, RECORD_HEADER_SIZE, RecordId};
use crate::segment::{self, MARK_SIZE, Mark, SEGMENT_HEADER_SIZE, SegmentHeader};
use crate::spare::Spares;
use crate::survey::{Extent, Last, Survey};
use crate::{Batch, Error, Index, Lsn, Options, Replay, VerifiedLog};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Written ahead of the records. A file that grows with every group costs a sync about half as much again, since its size
/// and its extents are to be made durable too.
static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

/// Where an indexed record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The command store.
    pub store: u16,
    /// The transaction.
    pub id: RecordId,
    /// Number of the segment.
    pub segment: u64,
    /// Byte of the record in the segment file.
    pub offset: u32,
}

/// The newest clock reservation, marker and node facts, which no forgetting may take away.
#[derive(Debug, Default)]
pub(crate) struct Keepers(BTreeMap<(Kind, u16, RecordId), Keeper>);

#[derive(Debug)]
struct Keeper {
    segment: u64,
    version: u8,
    payload: Vec<u8>,
}

impl Keepers {
    pub(crate) fn note(&mut self, kind: Kind, head: &Head, payload: &[u8], segment: u64) {
        let keeper = Keeper { segment, version: head.version, payload: payload.to_vec() };
        self.0.insert((kind, head.store, head.id), keeper);
    }

    /// Those that stand in segments before `segment`, to be appended again.
    fn before(&self, segment: u64, options: &Options) -> Batch {
        let mut batch = Batch::new(options);
        for ((kind, store, id), keeper) in self.0.iter().filter(|(_, keeper)| keeper.segment < segment) {
            // it fitted once, and a segment holds far more than it
            let _ = batch.push(*kind, keeper.version, *store, id, &keeper.payload);
        }
        batch
    }
}

/// What [`Log::open`] found.
pub struct Opened {
    /// The log, ready to append.
    pub log: Log,
    /// Where the records of each (store, id) are.
    pub index: Index,
    /// All records.
    pub replay: Replay,
}

/// The outcome of a [`Log::forget_below`].
#[derive(Clone, Debug)]
pub struct Forgotten {
    /// Number of the lowest segment that is kept.
    pub first_segment: u64,
    /// Segments given up; their files are to be removed in this order.
    pub segments: Vec<u64>,
    /// The newest reservation, marker and node facts, if nothing was given up because of them: append them, then forget again.
    pub held: Batch,
}

/// An open log directory. All errors of writes and syncs but `NoRoom` are final ([`Error::Poisoned`]).
pub struct Log {
    dir: PathBuf,
    options: Options,
    disk: Arc<dyn Disk>,
    file: Box<dyn DiskFile>,
    salt: u64,
    segments: VecDeque<Extent>,
    spares: Spares,
    buffer: Vec<u8>,
    /// The current file has zeros from its last record up to here.
    zeroed: u64,
    appended: Lsn,
    synced: Lsn,
    /// Highest synced position that a mark on disk attests.
    attested: Lsn,
    keepers: Keepers,
    poison: Poison,
}

impl Log {
    /// Opens or creates a log: checks every record, cuts a torn tail, makes all that is found durable.
    ///
    /// # Errors
    /// `Corrupt` for damage that is no torn tail, `Foreign`, `Unknown` (newer format), `Setting`, `NoRoom`, `Io`.
    pub fn open(dir: &Path, options: &Options, disk: Arc<dyn Disk>) -> Result<Opened, Error> {
        Self::open_verified(VerifiedLog::read(dir, options, disk)?)
    }

    pub(crate) fn open_verified(verified: VerifiedLog) -> Result<Opened, Error> {
        let replay = verified.replay();
        let VerifiedLog { ref dir, ref options, disk, mut survey } = verified;
        let needed = u64::from(options.segment_size);
        let refuse = |error: io::Error| Error::NoRoom { dir: dir.clone(), needed, refusal: error.to_string() };
        disk.make_dir(dir).map_err(Error::io("create", dir))?;
        if let Some(number) = survey.unfinished {
            let path = segment::path(dir, number);
            disk.remove(&path).map_err(Error::io("remove", &path))?;
        }
        let mut spares = Spares::default();
        let (mut file, salt) = match (&survey.last, survey.extents.last()) {
            (Some(last), Some(extent)) => {
                let path = segment::path(dir, extent.number);
                let mut file = disk.open(&path, OpenMode::Write).map_err(Error::io("open", &path))?;
                // A full disk must fail the open before the repair changes the file.
                file.reserve(needed).map_err(refuse)?;
                repair(&mut *file, &path, extent, last)?;
                (file, last.salt)
            }
            _ => Self::begin(dir, options, &*disk, &mut survey, &mut spares)?,
        };
        // Truncating a torn tail releases the preallocated space.
        file.reserve(needed).map_err(refuse)?;
        // durably gone before the first append, like the torn tail
        Ending::remove(dir, &*disk)?;
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        let Survey { extents, end, index, keepers, .. } = survey;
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
            attested: Lsn::ZERO,
            keepers,
            poison: Poison::default(),
        };
        Ok(Opened { log, index, replay })
    }

    /// No last segment to repair: the directory is empty, or its last segment was unfinished.
    fn begin(
        dir: &Path,
        options: &Options,
        disk: &dyn Disk,
        survey: &mut Survey,
        spares: &mut Spares,
    ) -> Result<(Box<dyn DiskFile>, u64), Error> {
        // The number of the removed file is free again; a sealed segment before it stays sealed.
        let number = survey.unfinished.or_else(|| Some(survey.extents.last()?.number + 1)).unwrap_or(1);
        let header = SegmentHeader { number, base: survey.end, salt: options.salt, owner: options.owner };
        spares.fill(1, number, dir, (u64::from(options.segment_size), 0), disk)?;
        let file = spares.take(dir, &header, disk)?;
        survey.extents.push(Extent { number, base: survey.end, size: SEGMENT_HEADER_SIZE as u64 });
        Ok((file, options.salt))
    }

    /// Writes batches behind each other, one write per segment touched; durable only after [`sync`](Self::sync).
    ///
    /// Returns where the records that reads can find were put.
    ///
    /// # Errors
    /// `RecordTooLarge` and `NoRoom` (nothing is written, try again), `Poisoned`, `Io` (final).
    pub fn write(&mut self, batches: &[Batch]) -> Result<Vec<Placement>, Error> {
        self.poison.check()?;
        let (size, max) = (batches.iter().map(Batch::largest).max().unwrap_or(0), self.options.record_max());
        if size > max {
            return Err(Error::RecordTooLarge { size, max });
        }
        self.fill_spares(self.rolls(batches), 0)?;
        let written = self.write_records(batches);
        self.poison_on_error(written)
    }

    /// Sets room aside for `count` more segments, if `left_free` bytes are left to others then.
    ///
    /// # Errors
    /// `NoRoom`: nothing is harmed, try again; `Poisoned`, `Io` (final).
    pub fn set_aside(&mut self, count: usize, left_free: u64) -> Result<(), Error> {
        self.fill_spares(count, left_free)
    }

    fn fill_spares(&mut self, count: usize, left_free: u64) -> Result<(), Error> {
        self.poison.check()?;
        let (next, size) = (self.current().number + 1, u64::from(self.options.segment_size));
        let filled = self.spares.fill(count, next, &self.dir, (size, left_free), &*self.disk);
        if let Err(Error::NoRoom { .. }) = filled { filled } else { self.poison_on_error(filled) }
    }

    /// How many segments the batches will begin.
    fn rolls(&self, batches: &[Batch]) -> usize {
        let (mut rolls, mut used) = (0, self.current().size as usize + MARK_SIZE);
        for size in batches.iter().flat_map(|batch| Head::sizes(batch.as_bytes())) {
            if used + size > self.options.segment_size as usize {
                (rolls, used) = (rolls + 1, SEGMENT_HEADER_SIZE + MARK_SIZE);
            }
            used += size;
        }
        rolls
    }

    fn write_records(&mut self, batches: &[Batch]) -> Result<Vec<Placement>, Error> {
        let mut placements = Vec::new();
        for batch in batches {
            let mut rest = batch.as_bytes();
            while let Some(head) = Head::peek(rest) {
                let Some((record, after)) = rest.split_at_checked(head.size()) else { break };
                let (segment, offset) = self.make_room(head.size())?;
                match Kind::from_byte(head.kind) {
                    Some(kind) if !kind.is_indexed() => {
                        self.keepers.note(kind, &head, record.get(RECORD_HEADER_SIZE..).unwrap_or_default(), segment);
                    }
                    _ => placements.push(Placement { store: head.store, id: head.id, segment, offset }),
                }
                self.buffer.extend_from_slice(record);
                self.appended = self.appended.plus(record.len());
                rest = after;
            }
        }
        self.flush()?;
        Ok(placements)
    }

    /// Goes to a new segment if a record of this size does not fit; returns where it will stand.
    fn make_room(&mut self, size: usize) -> Result<(u64, u32), Error> {
        let mark = if self.buffer.is_empty() { MARK_SIZE } else { 0 };
        if self.current().size as usize + self.buffer.len() + mark + size > self.options.segment_size as usize {
            self.flush()?;
            self.roll()?;
        }
        if self.buffer.is_empty() {
            Mark { synced: self.synced, start: self.appended }.encode(self.salt, &mut self.buffer);
        }
        let extent = self.current();
        Ok((extent.number, extent.size as u32 + self.buffer.len() as u32))
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let path = segment::path(&self.dir, self.current().number);
        let (size, written) = (self.current().size, self.buffer.len() as u64);
        self.file.write_at(size, &self.buffer).map_err(Error::io("write", &path))?;
        self.write_zeros(size + written).map_err(Error::io("write", &path))?;
        self.buffer.clear();
        if let Some(extent) = self.segments.back_mut() {
            extent.size += written;
        }
        self.attested = self.attested.max(self.synced);
        Ok(())
    }

    /// Zeros behind the records, which end at `end`, once those of before are used up. Where there is no room for them it goes without.
    fn write_zeros(&mut self, end: u64) -> io::Result<()> {
        if end <= self.zeroed {
            return Ok(());
        }
        let room = u64::from(self.options.segment_size).saturating_sub(end).min(ZEROS.len() as u64);
        self.zeroed = end + room;
        match self.file.write_at(end, &ZEROS[..room as usize]) {
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => Ok(()),
            written => written,
        }
    }

    /// Takes away the zeros behind the last record, and the room that was reserved there.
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

    /// Makes all that was written durable and returns the position.
    ///
    /// # Errors
    /// `Poisoned`, `Io` (final).
    pub fn sync(&mut self) -> Result<Lsn, Error> {
        self.poison.check()?;
        let synced = if self.synced < self.appended { self.sync_file() } else { Ok(()) };
        self.poison_on_error(synced)?;
        Ok(self.synced)
    }

    fn sync_file(&mut self) -> Result<(), Error> {
        let path = segment::path(&self.dir, self.current().number);
        self.file.sync_data().map_err(Error::io("sync", &path))?;
        self.synced = self.appended;
        Ok(())
    }

    /// Writes down what is known synced, if no mark says so yet: rot in the last batch is then told from a torn tail.
    ///
    /// # Errors
    /// `Poisoned`, `Io` (final).
    pub fn attest(&mut self) -> Result<(), Error> {
        self.poison.check()?;
        let has_room = self.current().size as usize + MARK_SIZE <= self.options.segment_size as usize;
        if !self.needs_attest() {
            return Ok(());
        }
        if !has_room {
            // The next segment's first mark will say it.
            self.attested = self.synced;
            return Ok(());
        }
        Mark { synced: self.synced, start: self.appended }.encode(self.salt, &mut self.buffer);
        let written = self.flush();
        self.poison_on_error(written)
    }

    /// Whether [`attest`](Self::attest) has something to say.
    pub fn needs_attest(&self) -> bool {
        self.attested < self.synced && self.synced > Lsn::ZERO
    }

    /// Gives up the leading segments that lie wholly below `position`; the caller vouches that nothing in them is needed.
    ///
    /// Only the bookkeeping: drop the index entries below `first_segment`, then remove the files with
    /// [`remove`](Self::remove). A crash in between leaves files that the next open reads again.
    pub fn forget_below(&mut self, position: Lsn) -> Forgotten {
        let first_segment = self.segments.front().map_or(0, |extent| extent.number);
        let count = self.segments.iter().skip(1).take_while(|next| next.base <= position).count();
        let held = self.keepers.before(first_segment + count as u64, &self.options);
        let mut forgotten = Forgotten { first_segment, segments: Vec::new(), held };
        if !forgotten.held.is_empty() {
            return forgotten;
        }
        for _ in 0..count {
            forgotten.segments.extend(self.segments.pop_front().map(|extent| extent.number));
        }
        forgotten.first_segment = self.segments.front().map_or(0, |extent| extent.number);
        forgotten
    }

    /// Removes segment files, lowest first and each durably, so that a power cut leaves no gap.
    ///
    /// # Errors
    /// `Io`; the files not yet removed stay.
    pub fn remove(dir: &Path, disk: &dyn Disk, segments: &[u64]) -> Result<(), Error> {
        for number in segments {
            let path = segment::path(dir, *number);
            disk.remove(&path).map_err(Error::io("remove", &path))?;
            disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        }
        Ok(())
    }

    /// Makes all that was written durable and leaves the mark of an orderly end.
    ///
    /// # Errors
    /// `Poisoned`, `Io`. A mark that cannot be left is no error: the next open takes the stop for a hard one.
    pub fn close(mut self) -> Result<(), Error> {
        let position = self.sync()?;
        self.attest()?;
        self.sync_file()?;
        let _ = Ending { position, segment: self.current().number }.write(&self.dir, &*self.disk);
        Ok(())
    }

    /// How many segments could begin without asking the disk for room.
    pub fn spare_count(&self) -> usize {
        self.spares.len()
    }

    /// Bytes that the current segment still takes.
    pub fn left_in_segment(&self) -> u64 {
        u64::from(self.options.segment_size).saturating_sub(self.current().size)
    }

    /// Position after the last record written.
    pub fn appended(&self) -> Lsn {
        self.appended
    }

    /// Position known durable.
    pub fn synced(&self) -> Lsn {
        self.synced
    }

    /// Bytes in live segments.
    pub fn live_bytes(&self) -> u64 {
        self.segments.iter().map(|extent| extent.size).sum()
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
        // Never empty: open creates the first segment and forgetting keeps the last.
        self.segments.back().cloned().unwrap_or(Extent { number: 0, base: self.appended, size: 0 })
    }

    fn poison_on_error<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.inspect_err(|error| {
            self.poison.set(error);
        })
    }
}

/// Cuts the torn tail of the last segment and makes the rest of it durable.
///
/// The bytes that no mark attests are written again: if an earlier process died of a failed sync, the system's cache may
/// show them and call them clean, and a sync alone would not bring them to the disk.
fn repair(file: &mut dyn DiskFile, path: &Path, extent: &Extent, last: &Last) -> Result<(), Error> {
    if last.is_torn {
        file.truncate(extent.size).map_err(Error::io("cut the torn tail of", path))?;
    }
    let suspect = last.bytes.get(last.suspect_from..extent.size as usize).unwrap_or_default();
    if !suspect.is_empty() {
        file.write_at(last.suspect_from as u64, suspect).map_err(Error::io("rewrite", path))?;
    }
    file.sync_data().map_err(Error::io("sync", path))
}
