//! The row checkpoint: rows behind a thread, and the marker that says up to where they hold.
//!
//! ```text
//! rows.marker  | magic 8| format 4| position 8| owner 32| crc32 4|      beside the directory `rows`
//! ```

use crate::disk::{Disk, OpenMode, read_whole, remove_if_there};
use crate::row_thread::{CheckpointDone, RowOrder, RowThread, Shared};
use crate::{Error, Lsn, RowChange, Rows};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};

const MAGIC: &[u8; 8] = b"accordM\n";
/// Format 1 stood for rows on sled, format 2 for rows on fjall.
const FORMAT: u32 = 3;
const MARKER_SIZE: usize = 56;

/// What a checkpoint may write beside the changes themselves, and per byte of them: once as a table, and again to merge tables.
const ROOM_MIN: u64 = 8 << 20;
const ROOM_PER_BYTE: u64 = 4;

/// What the disk must have free for a checkpoint with changes of this size. *Units*: bytes.
pub fn room_for_rows(size: u64) -> u64 {
    ROOM_MIN.saturating_add(size.saturating_mul(ROOM_PER_BYTE))
}

/// Settings of the row checkpoint.
#[derive(Clone, Debug)]
pub struct RowOptions {
    /// Directory that holds the directory `rows` and the marker.
    pub dir: PathBuf,
    /// Digest of cluster and node; a marker with another one is refused.
    pub owner: [u8; 32],
    /// Cache in bytes, default 16 MiB: rows are served from memory above it.
    pub cache_bytes: u64,
    /// Bytes of changes that may wait for the thread, default 64 MiB.
    pub pending_max: usize,
}

impl RowOptions {
    /// Defaults for this directory and node.
    pub fn new(dir: &Path, owner: [u8; 32]) -> Self {
        Self { dir: dir.to_path_buf(), owner, cache_bytes: 16 << 20, pending_max: 64 << 20 }
    }

    /// That of the rows.
    pub fn rows_dir(&self) -> PathBuf {
        self.dir.join("rows")
    }

    pub(crate) fn marker(&self) -> PathBuf {
        self.dir.join("rows.marker")
    }

    /// Removes the marker durably: the rows do not count any more.
    pub(crate) fn remove_marker(&self, disk: &dyn Disk) -> Result<(), Error> {
        remove_if_there(disk, &self.marker())?;
        disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))
    }
}

pub(crate) fn encode_marker(position: Lsn, owner: &[u8; 32]) -> Vec<u8> {
    let mut out = Vec::with_capacity(MARKER_SIZE);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&FORMAT.to_be_bytes());
    out.extend_from_slice(&position.0.to_be_bytes());
    out.extend_from_slice(owner);
    let crc = crc32fast::hash(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out
}

fn decode_marker(bytes: &[u8], path: &Path, owner: &[u8; 32]) -> Result<Lsn, Error> {
    let refuse = |reason: &str| Error::Marker { path: path.to_path_buf(), reason: reason.to_owned() };
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or(refuse("it is too short"))?;
    if crc32fast::hash(body).to_be_bytes() != *crc {
        return Err(refuse("its checksum does not match"));
    }
    let rest = body.strip_prefix(MAGIC).ok_or(refuse("it does not start with the marker's magic"))?;
    let (format, rest) = rest.split_first_chunk::<4>().ok_or(refuse("it is too short"))?;
    let found = u64::from(u32::from_be_bytes(*format));
    if (1..u64::from(FORMAT)).contains(&found) {
        return Err(refuse("it stands for rows as an earlier accordd kept them"));
    }
    if found != u64::from(FORMAT) {
        return Err(Error::Unknown { path: path.to_path_buf(), what: "marker format", found, known: "3" });
    }
    let (position, of) = rest.split_first_chunk::<8>().ok_or(refuse("it is too short"))?;
    if of != owner {
        return Err(refuse("it was written by another cluster or node"));
    }
    Ok(Lsn(u64::from_be_bytes(*position)))
}

/// The handle of the row thread. Dropping it applies what is queued and waits for the thread.
pub struct RowCheckpoint {
    orders: Option<Sender<RowOrder>>,
    shared: Shared,
    pending_max: usize,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    rows: Rows,
    thread: Option<JoinHandle<()>>,
}

impl RowCheckpoint {
    /// The journal position up to which the rows hold (they may hold more), without opening them; `None`: there is no checkpoint.
    ///
    /// # Errors
    /// `Marker` if it is damaged, `Unknown` (newer format), `Io`.
    pub fn marker(options: &RowOptions, disk: &dyn Disk) -> Result<Option<Lsn>, Error> {
        let path = options.marker();
        let bytes = match disk.open(&path, OpenMode::Read).and_then(|file| read_whole(&*file, 4096)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(Error::io("read", &path))?,
        };
        decode_marker(&bytes, &path, &options.owner).map(Some)
    }

    /// Opens the rows and starts the thread. Read the marker and probe first.
    ///
    /// # Errors
    /// `Rows`, `Io`.
    pub fn open(options: &RowOptions, disk: Arc<dyn Disk>) -> Result<Self, Error> {
        disk.make_dir(&options.dir).map_err(Error::io("create", &options.dir))?;
        let rows = Rows::open(&options.rows_dir(), options.cache_bytes)?;
        let (orders, inbox) = mpsc::channel();
        let shared = Shared::default();
        let work =
            RowThread { rows: rows.clone(), options: options.clone(), disk: disk.clone(), shared: shared.clone() };
        let thread = thread::Builder::new()
            .name("rows".to_owned())
            .spawn(move || work.run(&inbox))
            .map_err(Error::io("start a thread for", &options.dir))?;
        let (orders, thread) = (Some(orders), Some(thread));
        let (dir, pending_max) = (options.dir.clone(), options.pending_max);
        Ok(Self { orders, shared, pending_max, dir, disk, rows, thread })
    }

    /// Sets the size of the live rows, from [`crate::RowSnapshot::load_all`]. It determines the disk space kept for merges.
    pub fn set_live_bytes(&self, bytes: u64) {
        self.rows.set_live_bytes(bytes);
    }

    /// Hands over changes; applied in order. Never blocks.
    ///
    /// # Errors
    /// `RowsFull` (nothing is taken), `Poisoned`, `Closed`.
    pub fn apply(&self, changes: Vec<RowChange>) -> Result<(), Error> {
        self.send(RowOrder::Apply(changes))
    }

    /// Makes all changes handed over so far durable, then the marker; `position` is the journal position they reflect,
    /// which must be durable in the journal. Only after `done(Ok)` may the journal forget below it.
    ///
    /// # Errors
    /// Those of [`apply`](Self::apply).
    pub fn checkpoint(&self, position: Lsn, done: CheckpointDone) -> Result<(), Error> {
        self.send(RowOrder::Checkpoint(position, done))
    }

    fn send(&self, order: RowOrder) -> Result<(), Error> {
        self.check()?;
        let (more, max) = (order.cost(), self.pending_max);
        let pending = self.shared.pending.fetch_add(more, Ordering::Relaxed);
        let closed = || Error::Closed("row checkpoint");
        // one order alone is taken whatever its size, since it could never go otherwise; and a checkpoint, which is small and ends the matter
        let is_exempt = pending == 0 || matches!(order, RowOrder::Checkpoint(..));
        let sent = if !is_exempt && pending.saturating_add(more) > max {
            Err(Error::RowsFull { pending, more, max })
        } else {
            self.orders.as_ref().ok_or_else(closed).and_then(|orders| orders.send(order).map_err(|_| closed()))
        };
        if sent.is_err() {
            self.shared.pending.fetch_sub(more, Ordering::Relaxed);
        }
        sent
    }

    /// Bytes handed over that no disk has yet.
    pub fn unwritten(&self) -> u64 {
        let Shared { pending, held, .. } = &self.shared;
        (pending.load(Ordering::Relaxed) + held.load(Ordering::Relaxed)) as u64
    }

    /// Whether the disk has room for changes of this size, in bytes.
    pub fn has_room(&self, size: u64) -> bool {
        // a disk that does not tell is taken at its word when it refuses
        self.disk.free(&self.dir).is_ok_and(|free| free >= room_for_rows(size))
    }

    /// What the disk should have free for changes of this size, and for merging the tables that there are. *Units*: bytes.
    pub fn room_wanted(&self, size: u64) -> u64 {
        room_for_rows(size).saturating_add(self.rows.merge_room())
    }

    /// Fails once rows may be gone that the disk had taken: whoever goes on reads what no disk has.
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
        self.orders = None;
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
            write(Lsn(7)).expect("first");
            if seed % 2 == 0 {
                disk.fail_write(1);
                write(Lsn(8)).expect_err("no space");
            }
            disk.cut_power();
            let found = RowCheckpoint::marker(&options, &*disk.mount()).expect("readable");
            assert_eq!(found, Some(Lsn(7)));
            // A rename whose directory was not synced: either name is right, a mixture is not.
            let mount = disk.mount();
            let fresh = options.marker().with_extension("new");
            remove_if_there(&*mount, &fresh).expect("remove");
            let mut file = mount.open(&fresh, OpenMode::CreateNew).expect("create");
            file.write_at(0, &encode_marker(Lsn(9), &options.owner)).expect("write");
            file.sync_data().expect("sync");
            mount.rename(&fresh, &options.marker()).expect("rename");
            disk.cut_power();
            let found = RowCheckpoint::marker(&options, &*disk.mount()).expect("readable");
            seen.insert(found);
        }
        assert!(seen.contains(&Some(Lsn(7))) && seen.contains(&Some(Lsn(9))), "{seen:?}");
        assert!(seen.iter().all(|found| [Some(Lsn(7)), Some(Lsn(9))].contains(found)), "{seen:?}");
    }

    #[test]
    fn a_damaged_or_foreign_marker_is_refused() {
        let options = RowOptions::new(Path::new("data"), [3; 32]);
        let good = encode_marker(Lsn(7), &options.owner);
        assert_eq!(good.len(), MARKER_SIZE);
        let read = |bytes: &[u8]| decode_marker(bytes, &options.marker(), &options.owner);
        assert_eq!(read(&good).expect("good"), Lsn(7));
        for size in 0..good.len() {
            assert!(read(&good[..size]).is_err(), "{size} bytes were believed");
        }
        assert!(read(&encode_marker(Lsn(7), &[4; 32])).is_err());
    }
}
