//! Polls the nodes' journal segment counts during a run. Continuous growth means that the load is not sustainable.

use client::{Connection, Error, ErrorCode, RequestOptions, Session};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Polling interval.
const PAUSE: Duration = Duration::from_secs(1);

/// Stored when a node did not report a count because it is down or is not accordd.
const UNKNOWN: u64 = u64::MAX;

/// A background polling task, aborted on drop.
pub(crate) struct Journals {
    segments: Arc<AtomicU64>,
    watcher: JoinHandle<()>,
}

impl Journals {
    /// Must be called inside a tokio runtime.
    pub(crate) fn watch(session: Session) -> Self {
        let segments = Arc::new(AtomicU64::new(UNKNOWN));
        let seen = Arc::clone(&segments);
        let watcher = tokio::spawn(async move {
            loop {
                let sum = sum(&session.connections()).await;
                // Each denied poll would add a line to the node's audit log.
                let is_denied = matches!(&sum, Err(Error::Server(error)) if error.code == ErrorCode::Unauthorized);
                seen.store(sum.ok().flatten().unwrap_or(UNKNOWN), Ordering::Relaxed);
                if is_denied {
                    return;
                }
                sleep(PAUSE).await;
            }
        });
        Self { segments, watcher }
    }

    /// Returns the latest segment count, summed over the connected nodes.
    pub(crate) fn segments(&self) -> Option<u64> {
        Some(self.segments.load(Ordering::Relaxed)).filter(|segments| *segments != UNKNOWN)
    }
}

impl Drop for Journals {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

/// Sums the segment counts of `nodes`. Returns `None` if a node reports none.
async fn sum(nodes: &[Connection]) -> Result<Option<u64>, Error> {
    let mut sum = 0;
    for node in nodes {
        let reported = node.query("SELECT segments FROM accord.journal", &[], &RequestOptions::default()).await?;
        let count = reported.rows().and_then(|rows| u64::try_from(rows.row(0)?.bigint(0).ok()??).ok());
        let Some(count) = count else { return Ok(None) };
        sum += count;
    }
    Ok((!nodes.is_empty()).then_some(sum))
}
