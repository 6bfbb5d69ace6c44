//! Raises the feed's floor when this node exceeds a limit, and removes the changes below it.

use super::Feeds;
use crate::clock::micros;
use cluster::Change;
use feed::retention::Limits;
use protocol::{CHANGES_TABLE, Hlc};
use row_store::disk::RowStore;
use row_store::{JobRunner, Trimmer, change_after};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, warn};

const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Runs until the task is cancelled.
pub(crate) async fn keep_retention(feeds: Rc<Feeds>, rows: Arc<RowStore>) {
    // The floor of the last removal, and the size that it has left.
    let mut trimmed = (Hlc(0), 0);
    loop {
        sleep(CHECK_PERIOD).await;
        let config = feeds.view.reloaded.load().feed.clone();
        let limits = Limits { time: micros(config.retention), bytes: config.max_bytes };
        let stored = rows.table_size(CHANGES_TABLE).bytes;
        feeds.state.stored_bytes.set(stored);
        let floor = feeds.view.cluster.load().metadata.feed_floor.unwrap_or_default();
        // A stream or a catch-up may bring changes from below the floor.
        if floor > Hlc(0) && (floor > trimmed.0 || (stored > limits.bytes && stored != trimmed.1)) {
            let (done, finished) = oneshot::channel();
            rows.trim(Trimmer::new(floor), move || done.send(()).unwrap_or(()));
            if finished.await.is_err() {
                continue;
            }
            trimmed = (floor, rows.table_size(CHANGES_TABLE).bytes);
        }
        let stored = rows.table_size(CHANGES_TABLE).bytes;
        if stored == 0 {
            continue;
        }
        let snapshot = rows.snapshot();
        let excess = limits.excess(stored);
        let times = spawn_blocking(move || {
            change_after(&*snapshot, floor, 0).ok()?.zip(change_after(&*snapshot, floor, excess).ok()?)
        });
        let Ok(Some((oldest, after_excess))) = times.await else { continue };
        // A clock that has jumped ahead must not remove changes early.
        let now = Hlc(feeds.view.time.now().wall.0.min(feeds.view.time.calendar().wall.0));
        let Some(wanted) = limits.floor(now, oldest, after_excess) else { continue };
        if excess > 0 {
            warn!("the feed has reached [feed] max_bytes, so changes are removed before the end of their retention");
        }
        if let Err(why) = feeds.topology.change(Change::TrimFeed(wanted)).await {
            debug!("the feed's floor was not raised: {why}");
        }
    }
}
