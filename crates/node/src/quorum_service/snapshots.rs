//! The snapshots of the quorum tables, and the recordings of the batch log, for the backups in progress.
//! [`quorum::backups`] explains their steps.

use super::transfer::STOPPING;
use super::{Pager, QuorumService};
use crate::lock::lock;
use backup::wire::QuorumStep;
use backup::{BackupId, Stage};
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries};
use protocol::{Entry, Hlc, Key, Token};
use quorum::backups::{LOG, Recording};
use row_store::{JobRunner, Rows, RowsConfig, Snapshot};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::Instant;

/// The most snapshots of a node. A further one replaces the one that has been idle for longest.
const PINS_MAX: usize = 4;

/// How long a snapshot outlasts its last request.
const IDLE_MAX: Duration = Duration::from_secs(600);

const GONE: &str = "the node has no snapshot of its quorum tables; it has restarted, or the snapshot has expired";

#[derive(Clone)]
enum Files {
    Pending,
    /// The node had no store of quorum tables.
    Empty,
    Pinned(Arc<dyn Snapshot>),
}

struct Pin {
    files: Files,
    /// `None` once the backup has stored it.
    recording: Option<Recording>,
    used_at: Instant,
}

/// All workers share them.
#[derive(Default)]
pub(super) struct Snapshots(Mutex<BTreeMap<BackupId, Pin>>);

impl Snapshots {
    /// Call it before each write to a store.
    pub(super) fn on_write(&self, key: &Key, entries: &[Entry]) {
        if key.table == LOG.0
            && let Some((_, row)) = entries.first()
        {
            for recording in lock(&self.0).values_mut().filter_map(|pin| pin.recording.as_mut()) {
                recording.add(key, row);
            }
        }
    }

    pub(super) fn expire(&self) {
        if let Some((id, _)) = self.idlest().filter(|(_, used_at)| used_at.elapsed() > IDLE_MAX) {
            self.release(id);
        }
    }

    pub(super) fn close(&self) {
        lock(&self.0).clear();
    }

    fn idlest(&self) -> Option<(BackupId, Instant)> {
        lock(&self.0).iter().map(|(id, pin)| (*id, pin.used_at)).min_by_key(|(_, used_at)| *used_at)
    }

    fn begin(&self, id: BackupId) {
        let is_full = lock(&self.0).len() >= PINS_MAX;
        if is_full && let Some((idlest, _)) = self.idlest() {
            self.release(idlest);
        }
        let pin = Pin { files: Files::Pending, recording: Some(Recording::default()), used_at: Instant::now() };
        lock(&self.0).insert(id, pin);
    }

    fn release(&self, id: BackupId) {
        let pin = lock(&self.0).remove(&id);
        // The last handle of a replaced file deletes it.
        spawn_blocking(move || drop(pin));
    }

    /// Counts as a use.
    fn with<T>(&self, id: BackupId, visit: impl FnOnce(&mut Pin) -> T) -> Result<T, String> {
        let mut pins = lock(&self.0);
        let pin = pins.get_mut(&id).ok_or(GONE)?;
        pin.used_at = Instant::now();
        Ok(visit(pin))
    }

    fn with_recording<T>(&self, id: BackupId, visit: impl FnOnce(&mut Recording) -> T) -> Result<T, String> {
        self.with(id, |pin| pin.recording.as_mut().map(visit))?.ok_or_else(|| GONE.to_owned())
    }
}

impl QuorumService {
    async fn snapshots(&self) -> Result<Arc<Snapshots>, String> {
        self.visit(0, |actor| Arc::clone(&actor.stores.snapshots)).await
    }

    /// Takes one step of a backup.
    pub(crate) async fn step_snapshot(&self, id: BackupId, step: QuorumStep) -> Result<(), String> {
        let snapshots = self.snapshots().await?;
        match step {
            QuorumStep::Record => {
                snapshots.begin(id);
                self.record_log(&snapshots, id).await.inspect_err(|_| snapshots.release(id))?;
            }
            QuorumStep::Pin(_) => {
                let files = self.pin_files().await?;
                snapshots.with(id, |pin| pin.files = files)?;
            }
            QuorumStep::Seal => snapshots.with_recording(id, Recording::seal)?,
            QuorumStep::Stop => snapshots.with_recording(id, Recording::stop)??,
            QuorumStep::Discard => drop(snapshots.with(id, |pin| pin.recording.take())?),
            QuorumStep::Renew => snapshots.with(id, |_| ())?,
            QuorumStep::Release => snapshots.release(id),
        }
        Ok(())
    }

    /// Adds the stored batches to a recording. Fails while the store is being refilled.
    async fn record_log(&self, snapshots: &Snapshots, id: BackupId) -> Result<(), String> {
        let (table, range) = LOG;
        let mut from = Some(EntryPosition::start_of(Key::with_token(range.group, Token(i64::MIN), table, &[])));
        while from.is_some() {
            let pager = self.pager(Stage::Quorum, FetchEntries { ranges: vec![range], from }).await?;
            let page = spawn_blocking(pager).await.map_err(|_| STOPPING)?.map_err(|error| error.to_string())?;
            for piece in &page.pieces {
                snapshots.with_recording(id, |recording| recording.add(&piece.at.key, &piece.bytes))?;
            }
            from = page.next.filter(|next| next.key.table == table);
        }
        Ok(())
    }

    async fn pin_files(&self) -> Result<Files, String> {
        let flushing = self.visit(0, |actor| {
            let (checkpointer, files) = actor.first.as_mut()?.quorum_files()?;
            Some(spawn_local(async move { checkpointer.flush_all().await.map(|()| files.snapshot()) }))
        });
        let Some(flushing) = flushing.await? else { return Ok(Files::Empty) };
        Ok(Files::Pinned(flushing.await.ok().flatten().ok_or(STOPPING)?))
    }

    /// Captures a page of a backup's batches, or of its snapshot with all tombstones.
    pub(crate) async fn pinned_pager(&self, id: BackupId, stage: Stage, fetch: FetchEntries) -> Result<Pager, String> {
        let snapshots = self.snapshots().await?;
        if stage == Stage::Batches {
            let page = snapshots.with_recording(id, |recording| recording.page(fetch.from.as_ref()))?.ok_or(GONE)?;
            return Ok(Box::new(|| Ok(page)));
        }
        match snapshots.with(id, |pin| pin.files.clone())? {
            Files::Pending => Err(GONE.to_owned()),
            Files::Empty => Ok(Box::new(|| Ok(EntriesFetched::default()))),
            Files::Pinned(files) => {
                let format = Arc::new(quorum::hardened::PolicyFormat(|| None));
                let tokens = Token(i64::MIN)..=Token(i64::MAX);
                let rows = Rows::new(RowsConfig { format: format.clone(), semantics: format, tokens, cache_bytes: 0 });
                Ok(Box::new(rows.pager(fetch, Hlc(0), files)))
            }
        }
    }
}
