//! Collects concurrent writes, so that they share a signature.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use hardened_client::{Unsigned, Verifier};
use protocol::Entry;
use tokio::sync::oneshot;

use super::Hardened;
use crate::error::Error;

/// With this many operations in flight, a write waits [`WINDOW`] for others.
const BUSY: usize = 16;
const WINDOW: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Queue {
    /// One element for each caller that waits.
    writes: Vec<(Unsigned, oneshot::Sender<Vec<Entry>>)>,
    /// Idle copies of the client's verifier, at most one for each thread. Signing with that itself would hold up all reads.
    signers: Vec<Verifier>,
}

impl Hardened {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.inner.unsigned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn sign(&self, unsigned: Unsigned) -> Result<Vec<Entry>, Error> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut queue = self.queue();
            queue.writes.push((unsigned, sender));
            if queue.writes.len() == 1 {
                // A task of its own, so that the others are signed even if this caller is cancelled.
                tokio::spawn(self.clone().sign_queue());
            }
        }
        receiver.await.map_err(|_| Error::NotSent { reason: "the runtime is shutting down".to_owned() })
    }

    async fn sign_queue(self) {
        let per_signature = self.inner.options.writes_per_signature;
        if per_signature > 1 && self.inner.in_flight.load(Relaxed) >= BUSY {
            tokio::time::sleep(WINDOW).await;
        }
        let writes = std::mem::take(&mut self.queue().writes);
        let (batch, senders): (Vec<Unsigned>, Vec<_>) = writes.into_iter().unzip();
        let idle = self.queue().signers.pop();
        let signed = match idle.or_else(|| Verifier::new(&self.inner.key, self.policy()).ok()) {
            Some(mut signer) => {
                let signed = signer.sign(&batch, per_signature);
                self.verifier().crypto.signatures += std::mem::take(&mut signer.crypto.signatures);
                self.queue().signers.push(signer);
                signed
            }
            // The policy no longer has this key. The replicas will say so.
            None => self.verifier().sign(&batch, per_signature),
        };
        for (sender, entries) in senders.into_iter().zip(signed) {
            // The caller may have been cancelled.
            let _ = sender.send(entries);
        }
    }
}
