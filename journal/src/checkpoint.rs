//! The row checkpoint: the handle of the thread that writes rows, and the marker file that records which journal
//! position they cover.
//!
//! ```text
//! rows.marker  | magic 8| format 4| position 8| owner 32| crc32 4|
//! ```

use crate::disk::{Disk, OpenMode, read_whole, remove_if_there};
use crate::row_thread::{CheckpointDone, RowRequest, RowThread, Shared};
use crate::{BytePosition, Error, RowChange, Rows};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};

const MAGIC: &[u8; 8] = b"accordM\n";
/// Formats 1 and 2 belong to row stores that this build cannot read (sled and fjall).
const FORMAT: u32 = 3;
const MARKER_SIZE: usize = 56;

/// Disk space for a checkpoint: a fixed overhead, plus a multiple of the changed bytes for the new table and later
/// merges.
const SPACE_MIN: u64 = 8 << 20;
const SPACE_PER_BYTE: u64 = 4;

/// Free disk space, in bytes, needed to checkpoint `size` bytes of changes.
pub fn space_for_rows(size: u64) -> u64 {
    SPACE_MIN.saturating_add(size.saturating_mul(SPACE_PER_BYTE))
}

/// Settings of the row checkpoint.
#[derive(Clone, Debug)]
pub struct RowOptions {
    /// Directory that holds the directory `rows` and the marker.
    pub dir: PathBuf,
    /// Identifies the cluster and node. A marker with a different owner is rejected.
    pub owner: [u8; 32],
    /// Block cache size in bytes, default 16 MiB. Queries do not use it, because the command stores keep all rows in
    /// memory.
    pub cache_bytes: u64,
    /// Maximum bytes of changes queued for the row thread, default 64 MiB.
    pub pending_max: usize,
}

impl RowOptions {
    /// Defaults for this directory and node.
    pub fn new(dir: &Path, owner: [u8; 32]) -> Self {
        Self { dir: dir.to_path_buf(), owner, cache_bytes: 16 << 20, pending_max: 64 << 20 }
    }

    /// Path of the row directory.
    pub fn rows_dir(&self) -> PathBuf {
        self.dir.join("rows")
    }

    pub(crate) fn marker(&self) -> PathBuf {
        self.dir.join("rows.marker")
    }

    /// Durably removes the marker, which invalidates the checkpoint.
    pub(crate) fn remove_marker(&self, disk: &dyn Disk) -> Result<(), Error> {
        remove_if_there(disk, &self.marker())?;
        disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))
    }
}

pub(crate) fn encode_marker(position: BytePosition, owner: &[u8; 32]) -> Vec<u8> {
    let mut out = Vec::with_capacity(MARKER_SIZE);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&FORMAT.to_be_bytes());
    out.extend_from_slice(&position.0.to_be_bytes());
    out.extend_from_slice(owner);
    let crc = crc32fast::hash(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out
}

fn decode_marker(bytes: &[u8], path: &Path, owner: &[u8; 32]) -> Result<BytePosition, Error> {
    let refuse = |reason: &str| Error::Marker { path: path.to_path_buf(), reason: reason.to_owned() };
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or(refuse("the file is truncated"))?;
    if crc32fast::hash(body).to_be_bytes() != *crc {
        return Err(refuse("its checksum does not match"));
    }
    let rest = body.strip_prefix(MAGIC).ok_or(refuse("the magic number is wrong"))?;
    let (format, rest) = rest.split_first_chunk::<4>().ok_or(refuse("the file is truncated"))?;
    let found = u64::from(u32::from_be_bytes(*format));
    if (1..u64::from(FORMAT)).contains(&found) {
        return Err(refuse("it belongs to an older row store format"));
    }
    if found != u64::from(FORMAT) {
        return Err(Error::Unknown { path: path.to_path_buf(), what: "marker format", found, known: "3" });
    }
    let (position, of) = rest.split_first_chunk::<8>().ok_or(refuse("the file is truncated"))?;
    if of != owner {
        return Err(refuse("it was written by another cluster or node"));
    }
    Ok(BytePosition(u64::from_be_bytes(*position)))
}

/// The handle of the row thread. Dropping it applies what is queued and waits for the thread.
pub struct RowCheckpoint {
    requests: Option<Sender<RowRequest>>,
    shared: Shared,
    pending_max: usize,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    rows: Rows,
    thread: Option<JoinHandle<()>>,
}

impl RowCheckpoint {
    /// Reads the marker: the journal position that the rows cover at least, or `None` if there is no checkpoint.
    ///
    /// # Errors
    /// `Marker` if the file is damaged, `Unknown` (newer format), `Io`.
    pub fn marker(options: &RowOptions, disk: &dyn Disk) -> Result<Option<BytePosition>, Error> {
        let path = options.marker();
        let bytes = match disk.open(&path, OpenMode::Read).and_then(|file| read_whole(&*file, 4096)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(Error::io("read", &path))?,
        };
        decode_marker(&bytes, &path, &options.owner).map(Some)
    }

    /// Opens the rows for writing and starts the row thread. Verify them with [`crate::RowSnapshot`] first.
    ///
    /// # Errors
    /// Those of [`Rows::open`].
    pub fn open(options: &RowOptions, disk: Arc<dyn Disk>) -> Result<Self, Error> {
        disk.make_dir(&options.dir).map_err(Error::io("create", &options.dir))?;
        let rows = Rows::open(&options.rows_dir(), options.cache_bytes)?;
        let (requests, inbox) = mpsc::channel();
        let shared = Shared::default();
        let work =
            RowThread { rows: rows.clone(), options: options.clone(), disk: disk.clone(), shared: shared.clone() };
        let thread = thread::Builder::new()
            .name("rows".to_owned())
            .spawn(move || work.run(&inbox))
            .map_err(Error::io("start a thread for", &options.dir))?;
        let (requests, thread) = (Some(requests), Some(thread));
        let (dir, pending_max) = (options.dir.clone(), options.pending_max);
        Ok(Self { requests, shared, pending_max, dir, disk, rows, thread })
    }

    /// Sets the size of the live rows, from [`crate::RowSnapshot::load_all`]. It determines the disk space kept for merges.
    pub fn set_live_bytes(&self, bytes: u64) {
        self.rows.set_live_bytes(bytes);
    }

    /// Queues changes, which the row thread applies in order. Never blocks.
    ///
    /// # Errors
    /// `RowsFull` (no change is queued), `Poisoned`, `Closed`.
    pub fn apply(&self, changes: Vec<RowChange>) -> Result<(), Error> {
        self.send(RowRequest::Apply(changes))
    }

    /// Makes all queued changes durable, then writes the marker. `position` is the journal position that they cover,
    /// and must already be durable. Segments below it may be deleted only after `done(Ok)`.
    ///
    /// # Errors
    /// Those of [`apply`](Self::apply).
    pub fn checkpoint(&self, position: BytePosition, done: CheckpointDone) -> Result<(), Error> {
        self.send(RowRequest::Checkpoint(position, done))
    }

    fn send(&self, request: RowRequest) -> Result<(), Error> {
        self.check()?;
        let (more, max) = (request.cost(), self.pending_max);
        let pending = self.shared.pending.fetch_add(more, Ordering::Relaxed);
        let closed = || Error::Closed("row checkpoint");
        // An empty queue accepts a request of any size, or a large one could never succeed. Checkpoint requests are
        // small and always accepted.
        let is_exempt = pending == 0 || matches!(request, RowRequest::Checkpoint(..));
        let sent = if !is_exempt && pending.saturating_add(more) > max {
            Err(Error::RowsFull { pending, more, max })
        } else {
            self.requests.as_ref().ok_or_else(closed).and_then(|requests| requests.send(request).map_err(|_| closed()))
        };
        if sent.is_err() {
            self.shared.pending.fetch_sub(more, Ordering::Relaxed);
        }
        sent
    }

    /// Bytes of accepted changes that are not on disk yet.
    pub fn unwritten(&self) -> u64 {
        let Shared { pending, held, .. } = &self.shared;
        (pending.load(Ordering::Relaxed) + held.load(Ordering::Relaxed)) as u64
    }

    /// Whether the disk has enough free space for `size` bytes of changes.
    pub fn has_space(&self, size: u64) -> bool {
        // A disk whose free space cannot be queried counts as full.
        self.disk.free(&self.dir).is_ok_and(|free| free >= space_for_rows(size))
    }

    /// Free disk space, in bytes, needed for `size` bytes of changes and for merging the existing tables.
    pub fn space_needed(&self, size: u64) -> u64 {
        space_for_rows(size).saturating_add(self.rows.merge_space())
    }

    /// Checks that no write or sync has failed. After a failure, rows that appear written may not be on disk.
    ///
    /// # Errors
    /// `Poisoned`.
    pub fn check(&self) -> Result<(), Error> {
        self.shared.poison.check()
    }

    /// Size of the rows' files, in bytes.
    pub fn size_on_disk(&self) -> u64 {
        self.rows.size_on_disk()
    }

    /// Applies what is queued and ends the thread.
    ///
    /// # Errors
    /// `Poisoned` if anything failed; `Closed` if the thread panicked.
    pub fn close(mut self) -> Result<(), Error> {
        self.stop()?;
        self.check()
    }

    fn stop(&mut self) -> Result<(), Error> {
        self.requests = None;
        let joined = self.thread.take().map_or(Ok(()), JoinHandle::join);
        joined.map_err(|_| Error::Closed("row checkpoint"))
    }
}

impl Drop for RowCheckpoint {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultDisk;
    use crate::disk::replace_durably;

    #[test]
    fn the_marker_is_the_old_or_the_new_one_after_any_power_cut() {
        let options = RowOptions::new(Path::new("data"), [3; 32]);
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..64 {
            let disk = FaultDisk::new(seed);
            let mount = disk.mount();
            let write = |position| {
                let marker = encode_marker(position, &options.owner);
                replace_durably(&*mount, &options.dir, &options.marker(), &marker)
            };
            write(BytePosition(7)).expect("the first write succeeds");
            if seed % 2 == 0 {
                disk.fail_write(1);
                write(BytePosition(8)).expect_err("no space");
            }
            disk.cut_power();
            let found = RowCheckpoint::marker(&options, &*disk.mount()).expect("the read succeeds");
            assert_eq!(found, Some(BytePosition(7)));
            // After a rename without a directory sync, a power cut may leave either marker, but never a mixture.
            let mount = disk.mount();
            let fresh = options.marker().with_extension("new");
            remove_if_there(&*mount, &fresh).expect("remove");
            let mut file = mount.open(&fresh, OpenMode::CreateNew).expect("create");
            file.write_at(0, &encode_marker(BytePosition(9), &options.owner)).expect("write");
            file.sync_data().expect("sync");
            mount.rename(&fresh, &options.marker()).expect("rename");
            disk.cut_power();
            let found = RowCheckpoint::marker(&options, &*disk.mount()).expect("the read succeeds");
            seen.insert(found);
        }
        assert!(seen.contains(&Some(BytePosition(7))) && seen.contains(&Some(BytePosition(9))), "{seen:?}");
        assert!(seen.iter().all(|found| [Some(BytePosition(7)), Some(BytePosition(9))].contains(found)), "{seen:?}");
    }

    #[test]
    fn a_damaged_or_foreign_marker_is_refused() {
        let options = RowOptions::new(Path::new("data"), [3; 32]);
        let good = encode_marker(BytePosition(7), &options.owner);
        assert_eq!(good.len(), MARKER_SIZE);
        let read = |bytes: &[u8]| decode_marker(bytes, &options.marker(), &options.owner);
        assert_eq!(read(&good).expect("the marker is valid"), BytePosition(7));
        for size in 0..good.len() {
            assert!(read(&good[..size]).is_err(), "a marker truncated to {size} bytes was accepted");
        }
        assert!(read(&encode_marker(BytePosition(7), &[4; 32])).is_err());
    }
}
