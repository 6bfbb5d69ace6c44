//! Performs the steps of a statement on a serial table.

use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use hardened_client::{SerialError, SerialRun, SerialStep};
use protocol::{Blob, Key};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout_at};

use super::operations::{Live, definite, take_while};
use super::{Hardened, invalid};
use crate::error::Error;

/// A lock for each partition that this client is writing, so that its statements do not preempt each other.
pub(super) type Turns = std::collections::BTreeMap<Key, Weak<Mutex<()>>>;

const CONTENDED: &str = "other writes kept the partition busy until the timeout";

/// Frees the lock of a partition once no statement holds it or waits for it.
struct Turn {
    client: Hardened,
    key: Key,
    lock: Arc<Mutex<()>>,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Turn {
    fn new(client: &Hardened, key: &Key) -> Self {
        let mut turns = client.inner.turns.lock().unwrap_or_else(PoisonError::into_inner);
        let known = turns.entry(key.clone()).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        Self { client: client.clone(), key: key.clone(), lock, guard: None }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut turns = self.client.inner.turns.lock().unwrap_or_else(PoisonError::into_inner);
        self.guard = None;
        if Arc::into_inner(std::mem::take(&mut self.lock)).is_some() {
            turns.remove(&self.key);
        }
    }
}

fn error_of(error: SerialError) -> Error {
    match error {
        SerialError::Invalid(error) => invalid(error),
        SerialError::Overtaken => Error::Unverified { reason: error.to_string() },
    }
}

fn contended() -> Error {
    Error::NotSent { reason: CONTENDED.to_owned() }
}

impl Live {
    pub(super) async fn run_serial(&self, body: Blob, keys: Vec<Key>) -> Result<Blob, Error> {
        let id = u128::from_be_bytes(self.client.inner.random.next()?) as u64;
        let mut run = SerialRun::new(self.client.now(), body, keys, id, None).map_err(error_of)?;
        let mut turn = run.is_write().then(|| Turn::new(&self.client, run.key(0)));
        if let Some(turn) = &mut turn {
            let waited = timeout_at(self.deadline, Arc::clone(&turn.lock).lock_owned()).await;
            turn.guard = Some(waited.map_err(|_| contended())?);
        }
        match self.perform(&mut run).await {
            Err(error @ Error::Unverified { .. }) => Err(error),
            // Another writer may still commit the proposal, whatever has stopped this one.
            Err(error) if run.is_in_doubt() => Err(Error::Unverified { reason: error.to_string() }),
            result => result,
        }
    }

    async fn perform(&self, run: &mut SerialRun) -> Result<Blob, Error> {
        loop {
            match run.step(self.client.now()).map_err(error_of)? {
                SerialStep::Read(queries) => {
                    let mut reads = Vec::with_capacity(queries.len());
                    for (index, query) in queries {
                        let live = self.clone();
                        let key = run.key(index).clone();
                        reads.push(async move { live.read(&key, &query).await.map(|answer| (index, query, answer)) });
                    }
                    let take = |(index, query, answer)| {
                        run.found(index, query, answer);
                        true
                    };
                    take_while(reads, take).await?;
                }
                SerialStep::Prepare(change) => {
                    let unsigned = self.admit(run.key(0), change).await?;
                    run.prepared(unsigned);
                }
                SerialStep::Write(bodies) => {
                    let unsigned = self.client.verifier().adopt(run.key(0), bodies).map_err(definite)?;
                    self.clone().write(run.key(0).clone(), unsigned).await?;
                }
                SerialStep::Pause(pause) => {
                    let pause = Duration::from_micros(pause.0);
                    if Instant::now() + pause >= self.deadline {
                        return Err(contended());
                    }
                    sleep(pause).await;
                }
                SerialStep::Done(result) => return Ok(result),
            }
        }
    }
}
