//! Keeps the last report of a continuous backup for the node's health, also through a restart.

use super::{Backups, off_thread};
use crate::health::capture::{CaptureFacts, CaptureRecord};
use backup::BackupId;
use backup::wire::CaptureReport;
use protocol::Hlc;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{debug, warn};

/// The record is written at most this often.
const PERIOD: Duration = Duration::from_secs(1);

fn expects_reports(backups: &Backups) -> bool {
    backups.schema.current().feed.captures_all
}

fn now(backups: &Backups) -> Hlc {
    Hlc(backups.view.time.now().wall.0)
}

pub(super) fn take(backups: &Backups, location: Option<(BackupId, String)>, report: CaptureReport) {
    if expects_reports(backups) {
        let now = now(backups);
        let mut record = backups.health.capture.borrow_mut();
        let record = record.get_or_insert_with(|| CaptureRecord::new(now));
        match location {
            Some((id, name)) => record.hear_of(id, &name, report, now),
            None => record.hear(report, now),
        }
    }
}

/// Returns whether the node has expected reports about this location.
pub(super) fn retire(backups: &Backups, id: BackupId) -> bool {
    backups.health.capture.borrow_mut().as_mut().is_some_and(|record| record.retire(id))
}

/// `None` while the capture is off.
pub(crate) fn facts(backups: &Backups) -> Option<CaptureFacts> {
    let record = backups.health.capture.borrow();
    expects_reports(backups).then(|| record.as_ref().map(|record| record.facts(now(backups))).unwrap_or_default())
}

/// Runs until the task is cancelled.
pub(crate) async fn keep(backups: Rc<Backups>) {
    let files = &backups.files;
    let mut stored = files.capture_record().unwrap_or_else(|_| {
        warn!("cannot read metadata/capture, so the age of the continuous backup is unknown until its next report");
        None
    });
    backups.health.capture.replace(stored.clone());
    loop {
        sleep(PERIOD).await;
        // Until then, the node's schema and its time may be outdated.
        if !backups.health.has_schema() {
            continue;
        }
        let known = backups.health.capture.take();
        let record = expects_reports(&backups).then(|| known.unwrap_or_else(|| CaptureRecord::new(now(&backups))));
        backups.health.capture.replace(record.clone());
        if record == stored {
            continue;
        }
        let files = files.clone();
        let write = move || files.write_capture_record(record.as_ref()).map(|()| record).map_err(|why| why.to_string());
        match off_thread(write).await {
            Ok(record) => stored = record,
            Err(why) => debug!("cannot store the report of the continuous backup yet: {why}"),
        }
    }
}
