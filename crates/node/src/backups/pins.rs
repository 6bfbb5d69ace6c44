//! The snapshots of the backups in progress: pinned row files, and the writes that those lack.

use super::{Backups, STOPPING, off_thread};
use crate::LANGUAGE;
use crate::quorum_service::Pager;
use backup::BackupId;
use backup::wire::{PAUSE_MAX, Probe};
use command_store::PauseStep;
use command_store::actor::{Pause, ProbeRecording, StartRecording, TakeRecording};
use protocol::message::FetchEntries;
use protocol::{Hlc, Token, TxnId};
use row_store::{JobRunner, Rows, RowsConfig, Snapshot};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// The most snapshots of a node.
const PINS_MAX: usize = 4;

/// How long a snapshot outlasts its last request, before and after it is frozen.
const RECORDING_IDLE_MAX: Duration = Duration::from_secs(90);
const FROZEN_IDLE_MAX: Duration = Duration::from_secs(600);

const IDLE_CHECK_PERIOD: Duration = Duration::from_secs(5);

const GONE: &str = "the node has no snapshot for this backup; it has restarted, or the snapshot has expired";
const ABANDONED: &str = "the node has applied too many writes while the backup began";

struct Pin {
    /// `None` until the checkpoint has ended.
    files: Option<Arc<dyn Snapshot>>,
    /// `None` while the stores record.
    writes: Option<Rc<Rows>>,
    used_at: Instant,
}

/// A node's snapshots.
#[derive(Default)]
pub(crate) struct Pins {
    pins: RefCell<BTreeMap<BackupId, Pin>>,
    pub(super) intake: super::intake::Intake,
    /// Held while a restore replaces the file with the mark.
    pub(super) marking: tokio::sync::Mutex<()>,
}

impl Pins {
    pub(crate) fn count(&self) -> usize {
        self.pins.borrow().len()
    }

    /// Counts as a use.
    fn with<T>(&self, id: BackupId, visit: impl FnOnce(&mut Pin) -> Option<T>) -> Result<T, String> {
        let mut pins = self.pins.borrow_mut();
        let pin = pins.get_mut(&id).ok_or(GONE)?;
        pin.used_at = Instant::now();
        visit(pin).ok_or_else(|| GONE.to_owned())
    }

    /// The recording starts before the checkpoint, so each write is in the files or in the recording, or in both.
    pub(super) async fn pin(&self, backups: &Rc<Backups>, id: BackupId, omitted: BTreeSet<u8>) -> Result<(), String> {
        if !backups.admission.is_admitted() {
            return Err("the other nodes have not admitted this node".to_owned());
        }
        if self.count() >= PINS_MAX || self.pins.borrow().contains_key(&id) {
            return Err(format!(
                "the node has {} backups in progress; an interrupted one expires after {} minutes",
                self.count(),
                FROZEN_IDLE_MAX.as_secs() / 60
            ));
        }
        self.pins.borrow_mut().insert(id, Pin { files: None, writes: None, used_at: Instant::now() });
        spawn_local(expire(Rc::downgrade(backups), id));
        let is_awaited = backup::serve::awaited_keys(omitted, backups.view.cluster.load().metadata.group);
        for store in &backups.rows.stores {
            store.send(StartRecording(id.0, Box::new(is_awaited.clone()))).await.map_err(|_| STOPPING)?;
        }
        backups.rows.checkpointer.flush_all().await.ok_or(STOPPING)?;
        let pinned = self.with(id, |pin| pin.files.replace(backups.rows.rows.snapshot()).is_none().then_some(()));
        if pinned.is_err() {
            // It was released while the recordings started.
            self.release(backups, id).await?;
        }
        pinned.inspect(|()| info!("pinned the row files for backup {id}"))
    }

    pub(super) async fn probe(&self, backups: &Backups, id: BackupId, point: Option<Hlc>) -> Result<Probe, String> {
        self.probe_without(backups, id, point, None).await
    }

    pub(super) async fn probe_without(
        &self,
        backups: &Backups,
        id: BackupId,
        point: Option<Hlc>,
        left_out: Option<Vec<TxnId>>,
    ) -> Result<Probe, String> {
        self.with(id, |pin| pin.files.as_ref().map(drop))?;
        let mut probe = Probe::default();
        // The stores work at the same time, because they may be paused.
        let stores = backups.rows.stores.iter();
        for answer in Vec::from_iter(stores.map(|store| store.send(ProbeRecording(id.0, point, left_out.clone())))) {
            let (writes, cut) = answer.await.map_err(|_| STOPPING)?.ok_or(ABANDONED)?;
            probe.add(cut.epoch, cut.highest, cut.unfinished, writes);
            if let Some(by_id) = cut.by_id {
                probe.by_id.get_or_insert_default().extend(by_id);
            }
        }
        step_stores(backups, id, PauseStep::Check).await.map(|()| probe)
    }

    pub(super) async fn pause(&self, backups: &Backups, id: BackupId) -> Result<Probe, String> {
        self.with(id, |pin| (pin.files.is_some() && pin.writes.is_none()).then_some(()))?;
        step_stores(backups, id, PauseStep::Begin(PAUSE_MAX)).await?;
        let probed = self.probe(backups, id, None).await;
        if probed.is_err() {
            // A release may have overtaken the pause.
            self.release(backups, id).await?;
        }
        probed
    }

    pub(super) async fn resume(&self, backups: &Backups, id: BackupId, point: Hlc) -> Result<Probe, String> {
        step_stores(backups, id, PauseStep::Resume(point)).await?;
        self.probe(backups, id, Some(point)).await
    }

    pub(super) async fn freeze(&self, backups: &Backups, id: BackupId, counts: Vec<u64>) -> Result<(), String> {
        self.with(id, |pin| (pin.files.is_some() && counts.len() == backups.rows.stores.len()).then_some(()))?;
        step_stores(backups, id, PauseStep::End).await?;
        let mut recorded = Vec::new();
        for (store, count) in backups.rows.stores.iter().zip(counts) {
            let writes = store.send(TakeRecording(id.0)).await.map_err(|_| STOPPING)?.ok_or(ABANDONED)?;
            recorded.push((writes, usize::try_from(count).unwrap_or(usize::MAX)));
        }
        let rows = off_thread(move || {
            let format = Arc::new(LANGUAGE);
            let tokens = Token(i64::MIN)..=Token(i64::MAX);
            let mut rows = Rows::new(RowsConfig { format: format.clone(), semantics: format, tokens, cache_bytes: 0 });
            for (at, writes) in recorded.into_iter().flat_map(|(writes, count)| writes.into_iter().take(count)) {
                rows.apply(at, &writes).map_err(|error| error.to_string())?;
            }
            Ok(rows)
        });
        let rows = Rc::new(rows.await?);
        self.with(id, |pin| pin.writes.replace(rows).is_none().then_some(()))
    }

    pub(super) fn frozen(&self, id: BackupId) -> Result<(Arc<dyn Snapshot>, Rc<Rows>), String> {
        self.with(id, |pin| pin.files.clone().zip(pin.writes.clone()))
    }

    /// The page is not purged, because another replica may lack one of its tombstones.
    pub(super) fn pager(&self, id: BackupId, fetch: FetchEntries) -> Result<Pager, String> {
        let (files, writes) = self.frozen(id)?;
        Ok(Box::new(writes.pager(fetch, Hlc(0), files)))
    }

    pub(super) async fn release(&self, backups: &Backups, id: BackupId) -> Result<(), String> {
        let files = self.pins.borrow_mut().remove(&id).and_then(|pin| pin.files);
        step_stores(backups, id, PauseStep::End).await?;
        for store in &backups.rows.stores {
            store.send(TakeRecording(id.0)).await.map_err(|_| STOPPING)?;
        }
        // The last handle of a replaced file deletes it.
        off_thread(move || files.map_or(Ok(()), |_files| Ok(()))).await
    }
}

/// Has every store take the step, also if one of them fails.
async fn step_stores(backups: &Backups, id: BackupId, step: PauseStep) -> Result<(), String> {
    let mut result = Ok(());
    for answer in Vec::from_iter(backups.rows.stores.iter().map(|store| store.send(Pause(id.0, step)))) {
        result = result.and(answer.await.unwrap_or(Err(STOPPING)));
    }
    result.map_err(str::to_owned)
}

/// Releases a snapshot once it has been idle for too long.
async fn expire(backups: Weak<Backups>, id: BackupId) {
    loop {
        sleep(IDLE_CHECK_PERIOD).await;
        let Some(backups) = backups.upgrade() else { return };
        let idle_max = |pin: &Pin| if pin.writes.is_some() { FROZEN_IDLE_MAX } else { RECORDING_IDLE_MAX };
        let is_over = backups.pins.pins.borrow().get(&id).map(|pin| pin.used_at.elapsed() > idle_max(pin));
        match is_over {
            None => return,
            Some(false) => {}
            Some(true) => {
                warn!("backup {id} was not continued, so its snapshot is released");
                return drop(backups.pins.release(&backups, id).await);
            }
        }
    }
}
