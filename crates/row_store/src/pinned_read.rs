//! Reads the rows of a snapshot. The cache has only current rows, so each read is a job.

use crate::buffer::Deltas;
use crate::cached_partition::CachedPartition;
use crate::fetch::Buffered;
use crate::layers::Layers;
use crate::matching::Matching;
use crate::pins::Pin;
use crate::reader::{DiskReader, FillBudget};
use crate::{Buffer, Error, RowsConfig, Snapshot, list, range};
use protocol::message::{KeysListed, ReadOk, SnapshotRead, SnapshotReply};
use protocol::{Blob, Bytes, Key, RowFormat, TableId, Timestamp};
use std::sync::Arc;

/// What a job needs of a pin besides its files.
#[derive(Default)]
pub(crate) struct PinnedRead {
    sealed: Option<Arc<Buffer>>,
    /// The changes that follow the sealed buffer.
    buffered: Buffered,
    /// For a listing: the keys in the buffers that may still change, and the pin's other buffer.
    listed: KeysListed,
    base: Option<Arc<Buffer>>,
}

impl PinnedRead {
    /// Runs on the store's thread.
    pub(crate) fn capture(format: &dyn RowFormat, pin: &Pin, active: &mut Buffer, read: &SnapshotRead) -> Self {
        let mut captured = Self { sealed: pin.sealed.clone(), ..Self::default() };
        match read {
            SnapshotRead::Keys(keys, _) => captured.buffered = of_keys(pin, active, keys),
            SnapshotRead::Range(read) if !read.keys.is_empty() => captured.buffered = of_keys(pin, active, &read.keys),
            SnapshotRead::Range(read) => {
                let partitions = pin.partitions(active, read);
                captured.buffered = Buffered::first(partitions.into_iter(), read.list.keys_max());
            }
            // A listing may have too many keys, so those of later writes need not be taken out.
            SnapshotRead::List(_, list) => {
                captured.listed = list::buffered(format, &pin.copies, list);
                captured.base = pin.base.clone();
                if pin.base.is_none() {
                    if let Some(lookup) = &list.index {
                        active.keep_index(format, list.table, lookup);
                    }
                    captured.listed = captured.listed.join(list::buffered(format, active, list));
                }
            }
        }
        captured
    }

    /// Blocks on the disk. A range read sets `scanned` as in [`crate::JobResult`].
    pub(crate) fn run(
        self,
        config: &RowsConfig,
        files: &dyn Snapshot,
        read: SnapshotRead,
        at: Timestamp,
        scanned: &mut Option<(TableId, u64)>,
    ) -> Result<SnapshotReply, Error> {
        match read {
            SnapshotRead::Keys(keys, body) => self.read_keys(config, files, keys, &body, at),
            SnapshotRead::List(_, list) => {
                let mut listed = list::stored(config, files, &list)?.join(self.listed);
                for buffer in self.sealed.iter().chain(&self.base) {
                    listed = listed.join(list::buffered(&*config.format, buffer, &list));
                }
                Ok(SnapshotReply::Listed(listed))
            }
            SnapshotRead::Range(read) => {
                let sealed = self.sealed.map(|sealed| range::buffered(&sealed, &read)).unwrap_or_default();
                let (found, count) = range::read(config, files, &[sealed, self.buffered], &read, (at, &[]))?;
                *scanned = Some((read.list.table, count));
                Ok(SnapshotReply::Range(found))
            }
        }
    }

    fn read_keys(
        &self,
        config: &RowsConfig,
        files: &dyn Snapshot,
        keys: Vec<Key>,
        body: &Blob,
        at: Timestamp,
    ) -> Result<SnapshotReply, Error> {
        let read = config.semantics.reader(body, at);
        let uncached = CachedPartition::default();
        let unchanged = Deltas::default();
        let sealed = self.sealed.as_deref();
        let mut data = Vec::with_capacity(keys.len());
        let mut bytes = 0;
        for key in keys {
            let mut found = Bytes::default();
            // Beyond this size the coordinator refuses the read whatever the other partitions hold.
            if bytes <= ReadOk::BYTES_MAX {
                let buffered = sealed.and_then(|sealed| sealed.get(&key)).into_iter().chain(self.buffered.get(&key));
                let layers = Layers::new(&*config.format, files, &key, buffered);
                let unindexed = Some(self.buffered.get(&key).unwrap_or(&unchanged));
                let matching = Matching { key: &key, sealed, active: &[], unindexed };
                let mut reader = DiskReader::new(&uncached, layers, matching, FillBudget::default())?;
                found = read(&key, &mut reader).into();
                reader.finish()?;
            }
            bytes += ReadOk::weight(&found);
            data.push((key, found));
        }
        Ok(SnapshotReply::Data(ReadOk::of(data).data))
    }
}

fn of_keys(pin: &Pin, active: &Buffer, keys: &[Key]) -> Buffered {
    Buffered::first(keys.iter().filter_map(|key| Some((key, pin.get(active, key)?))), usize::MAX)
}
