//! Collects concurrent reads, so that those for one proxy share a request. No read waits for another to begin.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{MutexGuard, PoisonError};

use hardened_client::{Attempt, Sharing};
use protocol::Key;
use quorum_protocol::{Answer, Query};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Hardened;

/// A reader whose sender is dropped sends a request of its own.
type Reader = oneshot::Sender<Answer>;

/// One element for each caller that waits.
pub(super) type Queue = Vec<(Key, Query, Reader)>;

impl Hardened {
    fn unsent(&self) -> MutexGuard<'_, Queue> {
        self.inner.unsent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the caller must read alone. That is then still possible before `deadline`.
    pub(super) async fn read_shared(&self, key: &Key, query: &Query, deadline: Instant) -> Option<Answer> {
        let has_company = self.inner.in_flight.load(Relaxed) > 1;
        if !has_company || deadline < Instant::now() + 2 * self.slow_reply() {
            return None;
        }
        if !self.verifier().may_share(key.table, query) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        {
            let mut unsent = self.unsent();
            unsent.push((key.clone(), query.clone(), sender));
            if unsent.len() == 1 {
                // A task of its own, so that the others are sent even if this caller is cancelled.
                tokio::spawn(self.clone().send_queue());
            }
        }
        receiver.await.ok()
    }

    async fn send_queue(self) {
        // The tasks that can already run add their reads first.
        tokio::task::yield_now().await;
        let reads = std::mem::take(&mut *self.unsent());
        let Ok(nonce) = self.inner.random.next() else { return };
        let grouped = self.verifier().share(self.now(), reads, nonce);
        for (attempt, sharing) in grouped.shared {
            tokio::spawn(self.clone().send_shared(attempt, sharing));
        }
    }

    async fn send_shared(self, attempt: Attempt, sharing: Sharing<Reader>) {
        self.inner.requests.fetch_add(1, Relaxed);
        let reply = self.ask(attempt, self.slow_reply()).await;
        let results = self.verifier().on_shared_reply(self.now(), sharing, reply.as_deref().ok());
        for (reader, answer) in results {
            if let Some(answer) = answer {
                // The caller may have been cancelled.
                let _ = reader.send(answer);
            }
        }
    }
}
